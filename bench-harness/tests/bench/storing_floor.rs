//! The storing floor: what it acknowledges is in its files, and `--floor` measures the one with the target's promise.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use coreline_bench::result::RunResult;
use coreline_bench::result::floor::{Promise, Route};
use coreline_testkit::PATIENCE;
use coreline_testkit::process::{self, Ended};
use coreline_testkit::turn;
use coreline_testkit::waiting::wait_until;
use coreline_wire::record::{BatchHeader, Origin, RawBatch};
use nix::sys::signal::Signal;

use crate::fake::{Fake, Fault};
use crate::{floor_files, schema_check};

const BENCH: &str = env!("CARGO_BIN_EXE_coreline-bench");
const SHORT: &str = "--duration 1 --warmup 0 --no-probe --quiet --json r.json --set generator.late_limit_us=10000000 \
    --set generator.sent_share_min=0 --set drain_s=60";

fn bench(dir: &Path, line: &str) -> (Option<i32>, String) {
    let out = process::run(Command::new(BENCH).args(line.split_whitespace()).current_dir(dir), PATIENCE).expect("it ends");
    (out.status.code(), String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned())
}

fn result(dir: &Path) -> RunResult {
    let text = fs::read_to_string(dir.join("r.json")).expect("a result");
    schema_check::hold("run", &serde_json::from_str(&text).expect("JSON"));
    serde_json::from_str(&text).expect("a result")
}

/// The records of the first topic in the files, as far as its batches are sound and have no gap.
fn records_in(data: &Path, partitions: u32) -> u64 {
    let journals = ["journal-0", "journal-1"].map(|name| fs::read(data.join(name)).unwrap_or_default());
    let of_partition = |partition| {
        let own = fs::read(data.join(format!("2-{partition}.log"))).expect("its file");
        let mut bytes = bytes::Bytes::from(floor_files::partition(own, &[&journals[0], &journals[1]], 2, partition));
        let mut next_offset = 0;
        while let Some(header) =
            BatchHeader::parse(&bytes).ok().filter(|it| it.base_offset == next_offset && it.size_bytes() <= bytes.len())
            && RawBatch::new(bytes.split_to(header.size_bytes())).validate(Origin::Log).is_ok()
        {
            next_offset = header.next_offset();
        }
        next_offset as u64
    };
    (0..partitions).map(of_partition).sum()
}

#[test]
fn every_acknowledged_record_is_in_the_files_of_each_route() {
    let _turn = turn::shared();
    for route in [Route::Twice, Route::Placed, Route::Behind] {
        let dir = tempfile::tempdir().expect("a directory");
        let log = dir.path().join("log");
        let mut command = Command::new(BENCH);
        command.args(["floor", "--listen", "127.0.0.1:0", "--dir", "data", "--store", &route.to_string()]).current_dir(&dir);
        let mut floor = Ended::logging_to(&mut command, File::create(&log).expect("a file")).expect("it runs");
        wait_until("the floor", || {
            floor.0.try_wait().is_ok_and(|ended| ended.is_some()) || fs::read(&log).is_ok_and(|said| said.contains(&b';'))
        });
        let said = fs::read_to_string(&log).expect("its log");
        let address = said.strip_prefix("listening on ").and_then(|rest| rest.split(';').next()).unwrap_or_else(|| panic!("{said}"));
        let load = "--rate 400 --set topic.partitions=3 --set topic.keep=true --set producers.value_mix=100:2,9000:1,70000:1";
        let (code, said) = bench(dir.path(), &format!("run throughput -b {address} {load} {SHORT}"));
        let delivery = result(dir.path()).delivery;
        assert!(code == Some(0) && delivery.verified && delivery.acked > 0, "{route}: {said}");
        let data = dir.path().join("data");
        if route == Route::Behind {
            wait_until("the last flush", || records_in(&data, 3) == delivery.acked);
        }
        floor.signal(Signal::SIGKILL);
        floor.wait(Duration::from_secs(60)).expect("it ends");
        assert_eq!(records_in(&data, 3), delivery.acked, "{route}");
        let (code, said) = bench(dir.path(), "floor --listen 127.0.0.1:0 --dir data --store behind");
        assert!(code == Some(3) && said.contains("data: it is not empty"), "{said}");
    }
}

#[test]
fn a_run_and_a_comparison_have_their_distances_from_the_floor_with_their_promise() {
    let _turn = turn::shared();
    let dir = tempfile::tempdir().expect("a directory");
    let fake = Fake::start(Fault::None).address();
    let load = format!("end-to-end --rate 200 --floor --html r.html --set generator.spin_us=0 {SHORT} --set topic.config.durability.class");
    let (code, said) = bench(dir.path(), &format!("run {load}=durable -b {fake}"));
    let floors = result(dir.path()).storing_floor;
    assert!(code == Some(0) && floors.len() == 1 && floors[0].promise == Promise::Flushed, "{said}");
    assert!(floors[0].distances.iter().any(|distance| distance.figure.starts_with("e2e p50") && distance.times > 0.0), "{said}");
    let html = fs::read_to_string(dir.path().join("r.html")).expect("a report");
    assert!(said.contains("storing     flushed (") && html.contains("<h2>Distance from the floors</h2>"), "{said}");
    let (code, said) = bench(dir.path(), &format!("compare {load}=replicated --a floor --b {fake} --pairs 1 --noise-pairs 0"));
    schema_check::hold("compare", &serde_json::from_slice(&fs::read(dir.path().join("r.json")).expect("a result")).expect("JSON"));
    let line = said.lines().find(|line| line.contains("unflushed (behind), e2e p50")).unwrap_or_default();
    assert!(code == Some(0) && line.contains("distance of B") && !line.contains("distance of A"), "{said}");
}
