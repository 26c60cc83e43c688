//! The archives in a release's folder `filled/`, which it has left after `kill -9`. They have no file of their state: the tests compute it
//! from how they were filled, which is the same for each release.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use coreline_testkit::{Broker, cli, dir};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::state::{self, ask};
use super::{AGELESS, nodes};
use crate::CORELINE;

/// Unpacks an archive, and gives its folders the names that [`nodes::start`] knows.
fn unpacked(release: &str, name: &str, kind: &str, folders: &[&str]) -> TempDir {
    let data = dir();
    state::unpack(&Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("testdata/releases/{release}/filled/{name}.tar.zst")), data.path());
    for (number, folder) in (1..).zip(folders) {
        fs::rename(data.path().join(folder), data.path().join(format!("{kind}-{number}"))).unwrap();
    }
    data
}

/// Checks the data as it was left behind, and as today's program leaves it. `check` gets a broker, and its listener for logins.
fn open_twice(data: &Path, args: &[&str], check: impl Fn(&Broker, &str)) {
    for shards in ["2", "1"] {
        let (brokers, login) = nodes::start(data, &[&["--shards", shards], args, &AGELESS[..]].concat());
        ask(&brokers[0], &["cluster", "health", "--wait"]);
        check(&brokers[0], &login);
        brokers.into_iter().for_each(Broker::stop);
    }
}

fn run(broker: &Broker, args: &[&str]) -> String {
    cli::run(CORELINE, broker.addr, args, "").ok()
}

/// Checks that a command prints exactly these lines `KEY=VALUE`, and those of each key in this order.
#[track_caller]
fn prints(broker: &Broker, args: &[&str], expected: impl Iterator<Item = String>) {
    fn by_key<'a>(lines: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, Vec<&'a str>> {
        let mut values = BTreeMap::<_, Vec<_>>::new();
        for (key, value) in lines.map(|line| line.split_once('=').unwrap()) {
            values.entry(key).or_default().push(value);
        }
        values
    }
    let (printed, expected) = (run(broker, args), Vec::from_iter(expected));
    let is_same = by_key(printed.lines()) == by_key(expected.iter().map(String::as_str));
    assert!(is_same, "{args:?} printed {} records, which are not the {} stored ones", printed.lines().count(), expected.len());
}

#[track_caller]
fn has_records(broker: &Broker, topic: &str, expected: impl Iterator<Item = String>) {
    prints(broker, &["consume", topic, "-e", "-K", "="], expected);
}

fn padded(number: u32, bytes: usize) -> String {
    format!("{}={number} {}", number % 97, "x".repeat(bytes))
}

fn check_cluster(release: &str) {
    let data = unpacked(release, "cluster", "node", &["n0", "n1", "n2"]);
    open_twice(data.path(), &[], |broker, login| {
        nodes::wait_for_features(broker);
        has_records(broker, "plain", (0..20_000).step_by(2).map(|number| padded(number, 500)));
        has_records(broker, "weak", (1..20_000).step_by(2).map(|number| padded(number, 500)));
        assert_eq!(run(broker, &["config", "get", "topic", "weak", "durability.class"]), "replicated\n");

        // Every third transaction was aborted.
        for (isolation, shows_aborted) in [("committed", false), ("uncommitted", true)] {
            let shown = (0..30).filter(|number| shows_aborted || number % 3 != 0);
            let entries = shown.flat_map(|number| [0, 1, 2].map(|partition| format!("{partition}=entry {number}")));
            prints(broker, &["consume", "transactions", "-e", "--isolation", isolation, "-f", "%p=%v\n"], entries);
        }

        let offsets = ask(broker, &["offsets", "get", "-g", "readers"]);
        let offsets: Value = offsets.iter().map(|one| json!([one["topic"], one["partition"], one["offset"]])).collect();
        assert_eq!(offsets, json!([["plain", 0, 100], ["plain", 1, 101], ["plain", 2, 102]]));

        let password = data.path().join("password");
        fs::write(&password, "not-a-secret").unwrap();
        let location = format!("sasl.password.location={}", password.display());
        cli::run(CORELINE, login, &["topic", "describe", "plain", "--user", "reader", "-X", &location], "").ok();
        let acls = ask(broker, &["acl", "list"]);
        for name in ["plain", "readers"] {
            assert!(acls.iter().any(|acl| acl["principal"] == "User:reader" && acl["name"] == name), "{name}: {acls:?}");
        }
    });
}

fn check_node(release: &str) {
    let has_backed_up_topics = |broker: &Broker| {
        has_records(broker, "shrunk", (0..3_000).map(|number| format!("{}={number}", number % 31)));
        prints(broker, &["consume", "jobs", "-e", "-f", "%p=%v\n"], (0..100).map(|number| format!("0={number}")));
    };
    let data = unpacked(release, "node", "disk", &["a", "b"]);
    open_twice(data.path(), &[], |broker, _| {
        has_records(broker, "bulk", (0..6_000).map(|number| padded(number, 4_000)));
        has_backed_up_topics(broker);
        assert_eq!(ask(broker, &["group", "describe", "workers"])[0]["total_lag"], 40);
    });

    let (brokers, _) = nodes::start(data.path(), &AGELESS);
    let take_jobs = ["consume", "jobs", "--share", "-g", "workers", "-n", "40", "-f", "%v=\n"];
    prints(&brokers[0], &take_jobs, (60..100).map(|number| format!("{number}=")));
    brokers.into_iter().for_each(Broker::stop);

    let empty = dir();
    let restored = Broker::start(CORELINE, empty.path(), &AGELESS);
    ask(&restored, &["backup", "restore", data.path().join("backup").to_str().unwrap()]);
    has_backed_up_topics(&restored);
    restored.stop();
}

fn check_tier(release: &str) {
    let data = unpacked(release, "tier", "disk", &["data"]);
    let store = format!("remote.log.storage.url={}", data.path().join("store").display());
    open_twice(data.path(), &["--set", "remote.log.storage.system.enable=true", "--set", &store], |broker, _| {
        // The first segments are only in the store.
        has_records(broker, "events", (0..8_000).map(|number| padded(number, 2_000)));
        for (id, format) in (1..).zip(["AVRO", "PROTOBUF", "JSON"]) {
            let found = &ask(broker, &["schema", "get", &format!("{format}-value")])[0];
            assert_eq!([&found["id"], &found["version"]], [id, 1], "{found}");
            assert!(found["schema"].as_str().unwrap().contains("total"), "{found}");
        }
    });
}

#[test]
fn a_deleted_topic_of_7cef745_comes_back_beside_its_successor() {
    let data = unpacked("7cef745", "deleted", "node", &["data"]);
    let has_values = |broker: &Broker, topic: &str, word: &str, count: u32| {
        prints(broker, &["consume", topic, "-e", "-f", "%o=%v\n"], (0..count).map(|number| format!("{number}={word} {number}")));
    };
    // The second round finds it deleted by today's program.
    open_twice(data.path(), &["--set", "broker.rack=east"], |broker, _| {
        let name = ask(broker, &["topic", "list", "--deleted"])[0]["name"].as_str().unwrap().to_owned();
        run(broker, &["topic", "undelete", &name, "--as", "orders-old"]);
        has_values(broker, "orders-old", "old", 500);
        has_values(broker, "orders", "new", 40);
        let offsets = ask(broker, &["offsets", "get", "-g", "billing"]);
        assert_eq!(Value::from_iter(offsets.iter().map(|one| json!([one["topic"], one["offset"]]))), json!([["orders-old", 120]]));
        cli::run(CORELINE, broker.addr, &["topic", "delete", "orders"], "").fails(1, "delete.protection.enable");
        assert_eq!(run(broker, &["config", "get", "topic", "orders", "leader.racks"]), "east\n");
        run(broker, &["topic", "delete", "orders-old"]);
    });
}

#[test]
fn a_cluster_of_4f4e90a_keeps_records_transactions_offsets_and_rights() {
    check_cluster("4f4e90a");
}

#[test]
fn a_cluster_of_83d87a4_keeps_records_transactions_offsets_and_rights() {
    check_cluster("83d87a4");
}

#[test]
fn a_cluster_of_7cef745_keeps_records_transactions_offsets_and_rights() {
    check_cluster("7cef745");
}

#[test]
fn a_node_of_4f4e90a_keeps_a_bulk_load_a_shrunk_topic_a_queue_and_its_backup() {
    check_node("4f4e90a");
}

#[test]
fn a_node_of_83d87a4_keeps_a_bulk_load_a_shrunk_topic_a_queue_and_its_backup() {
    check_node("83d87a4");
}

#[test]
fn a_node_of_7cef745_keeps_a_bulk_load_a_shrunk_topic_a_queue_and_its_backup() {
    check_node("7cef745");
}

#[test]
fn a_tier_of_4f4e90a_keeps_its_records_and_each_schema_its_id() {
    check_tier("4f4e90a");
}

#[test]
fn a_tier_of_83d87a4_keeps_its_records_and_each_schema_its_id() {
    check_tier("83d87a4");
}

#[test]
fn a_tier_of_7cef745_keeps_its_records_and_each_schema_its_id() {
    check_tier("7cef745");
}
