//! What a release promised: all that it offered is still there, and data directories that it wrote are read whole.
//!
//! Each folder of `testdata/releases/` is a release: `NAME.tar.zst` is a data directory that it left behind, and `NAME.state.zst`
//! everything in it. The last one also has `*.surface`, which lists what it offered. `docs/internals/testing.md` says how to add a release.

mod backup;
mod filled;
mod nodes;
mod state;

use std::collections::BTreeSet;

use coreline_dataplane::metrics::registry;
use coreline_metadata::config::node_keys::NODE_KEYS;
use coreline_metadata::config::{BROKER_KEYS, CLIENT_METRICS_KEYS, GROUP_KEYS, TOPIC_KEYS};
use coreline_testkit::{Broker, dir, surface};
use coreline_wire::api;

/// Everything that scripts, configurations, clients and dashboards may rely on.
fn offered() -> BTreeSet<String> {
    let mut lines = surface::of_command(coreline_broker::start::cli::definition());
    for (scope, keys) in [
        ("broker", BROKER_KEYS),
        ("node", NODE_KEYS),
        ("topic", TOPIC_KEYS),
        ("group", GROUP_KEYS),
        ("client-metrics", CLIENT_METRICS_KEYS),
    ] {
        for key in keys {
            lines.insert(format!("setting {scope} {}", key.name));
            let valid = key.valid_text();
            let names = valid.strip_prefix("one of ").or(valid.strip_prefix("any of ")).unwrap_or("");
            lines.extend(names.split(", ").filter(|name| !name.is_empty()).map(|name| format!("value {scope} {} {name}", key.name)));
        }
    }
    lines.extend(api::ALL.iter().flat_map(|spec| (spec.min..=spec.max).map(|version| format!("api {} v{version}", spec.name))));
    lines.extend(registry::all().iter().map(|metric| format!("metric {} {}", metric.kind.name(), metric.name)));
    lines
}

#[test]
fn nothing_that_a_release_had_is_gone() {
    let mut today = offered();
    surface::check("coreline.surface", &today);
    // The comparison sees what is missing.
    let promised: String = today.iter().map(|line| format!("{line}\n")).collect();
    for line in ["flag coreline consume -e", "setting topic retention.ms", "api Produce v3", "metric counter coreline_requests_total"] {
        assert!(today.remove(line), "{line}");
        assert_eq!(surface::gone(&promised, &today), [line]);
        today.insert(line.to_owned());
    }
}

/// Nothing of a fixture may be over because of its age, and nothing is to be compacted before it is read.
const AGELESS: [&str; 12] = [
    "--set",
    "group.streams.session.timeout.ms=3600000",
    "--set",
    "group.streams.max.session.timeout.ms=3600000",
    "--set",
    "log.retention.ms=-1",
    "--set",
    "offsets.retention.minutes=2147483647",
    "--set",
    "log.cleaner.enable=false",
    "--set",
    "log.retention.check.interval.ms=2147483647",
];

#[test]
fn data_that_a_release_wrote_on_one_node_is_read_whole() {
    assert!(read_archives(false) >= 6, "the releases have left so many");
}

#[test]
fn data_that_a_release_wrote_in_a_cluster_is_read_whole() {
    assert!(read_archives(true) >= 2, "the releases have left so many");
}

/// Opens the archives of clusters, or the others. Returns their number.
fn read_archives(of_clusters: bool) -> usize {
    let mut seen = 0;
    for release in surface::releases() {
        for archive in std::fs::read_dir(&release).unwrap().map(|entry| entry.unwrap().path()) {
            let Some(name) = archive.to_str().and_then(|path| path.strip_suffix(".tar.zst")) else { continue };
            let data = dir();
            state::unpack(&archive, data.path());
            if data.path().join("node-1").exists() != of_clusters {
                continue;
            }
            seen += 1;
            let expected = std::path::PathBuf::from(format!("{name}.state.zst"));
            let memory = nodes::lay_out_memory(data.path());
            let memory_dir = format!("journal.memory.dir={}", memory.path().display());
            // Once as it was left behind, and once as today's program leaves it.
            let mut rounds = Vec::new();
            let mut jobs = String::new();
            for shards in ["2", "1"] {
                let (brokers, login) = nodes::start(data.path(), &[&["--shards", shards, "--set", &memory_dir], &AGELESS[..]].concat());
                rounds.push((shards, state::of(&brokers[0], &login)));
                if shards == "1" {
                    jobs = state::finish_jobs(&brokers[0]);
                }
                // The release's own program, which writes the state, lacks today's features.
                if shards == "1" && brokers.len() > 1 && std::env::var_os("CORELINE_WRITE_RELEASE").is_none() {
                    nodes::wait_for_features(&brokers[0]);
                }
                brokers.into_iter().for_each(Broker::stop);
            }
            for (shards, found) in rounds {
                let found = found + &jobs;
                if !expected.exists() && std::env::var_os("CORELINE_WRITE_RELEASE").is_some() {
                    state::write(&expected, &found);
                }
                if let Some(text) = state::differences(&state::file(&expected), &found) {
                    panic!("{}, with {shards} shards: {text}", archive.display());
                }
            }
        }
    }
    seen
}

#[test]
fn a_lost_a_changed_and_a_doubled_record_are_found() {
    let stored = "offset g 7\nrecord 0 a\nrecord 1 b\n";
    assert_eq!(state::differences(stored, stored), None);
    for read in ["offset g 7\nrecord 0 a\n", "offset g 7\nrecord 0 a\nrecord 1 x\n", "offset g 7\nrecord 0 a\nrecord 1 b\nrecord 1 b\n"] {
        assert!(state::differences(stored, read).is_some_and(|text| text.starts_with("3 lines became")), "{read}");
    }
}
