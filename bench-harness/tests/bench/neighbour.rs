//! A neighbour: it writes to a topic of its own, stays out of the measured figures, and makes a run invalid if it falls short.

use std::fs;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use coreline_bench::result::{Metric, RunResult};
use coreline_bench::run::run;
use coreline_bench::scenario::{Overrides, load};
use coreline_bench::target::Address;
use coreline_testkit::PATIENCE;
use coreline_testkit::{process, turn};
use coreline_wire::record::BatchHeader;
use serde_json::Value;

use crate::fake::{Fake, Fault};
use crate::schema_check;

/// Tests share their CPUs, so neither load has to be on time.
const LENIENT: [&str; 8] = [
    "load.rate=200",
    "neighbour.rate=500",
    "neighbour.share_min=0",
    "warmup_s=0",
    "drain_s=60",
    "generator.spin_us=0",
    "generator.late_limit_us=10000000",
    "generator.sent_share_min=0",
];

fn measure(fake: &Fake, set: &[&str]) -> RunResult {
    let set = LENIENT.iter().chain(set).map(ToString::to_string).collect();
    let scenario = load("neighbour", &Overrides { duration_s: Some(2), set, ..Overrides::default() }).expect("a sound scenario");
    run(&scenario, &mut Address(fake.address()), &Arc::new(AtomicBool::new(false)), &mut |_| {}).expect("measured")
}

/// By partition.
fn records(fake: &Fake, topic: &str) -> Vec<i64> {
    let next_offset = |batch: &bytes::Bytes| BatchHeader::parse(batch).expect("a batch").next_offset();
    fake.batches(topic).iter().map(|batches| batches.last().map_or(0, next_offset)).collect()
}

#[test]
fn its_records_go_to_its_own_topic_and_only_the_others_are_measured() {
    let _turn = turn::shared();
    let fake = Fake::start(Fault::None);
    let result = measure(&fake, &["topic.keep=true", "neighbour.partitions=3", "consumers.tail.latency=true"]);
    assert!(result.verdict.valid && result.delivery.verified, "{:?}", result.verdict);
    assert_eq!(result.latency(Metric::ProduceResponse).map(|all| all.count()), Some(400));
    let topic = |end: &str| records(&fake, &format!("coreline-bench-{:08x}-{end}", result.run_id));
    assert_eq!(topic("0"), [400]);
    assert_eq!((topic("neighbour").len(), topic("neighbour").iter().sum()), (3, 1_000));
    let (records_per_s, mb_per_s) = (result.figures["neighbour.records_per_s"], result.figures["neighbour.mb_per_s"]);
    assert!(records_per_s > 0.0 && records_per_s <= 500.0 && (mb_per_s - records_per_s * 1024e-6).abs() < 1e-9, "{:?}", result.figures);
    schema_check::hold("run", &serde_json::to_value(&result).expect("JSON"));
}

#[test]
fn a_run_whose_neighbour_falls_short_is_invalid_and_leaves_only_the_existing_topic() {
    let _turn = turn::shared();
    let fake = Fake::start(Fault::Stall("-neighbour"));
    fake.add_topic("orders", 1);
    let result = measure(&fake, &["topic.existing=orders", "neighbour.share_min=0.95", "drain_s=0"]);
    let wanted = "the neighbour fell short: 0 MB/s were acknowledged, 95 % of 0.512 MB/s are required";
    assert!(!result.verdict.valid && result.verdict.reasons.iter().any(|reason| reason == wanted), "{:?}", result.verdict);
    assert_eq!(fake.topics(), ["orders"]);
}

#[test]
fn a_comparison_of_kept_servers_has_its_rate() {
    let _turn = turn::shared();
    let dir = tempfile::tempdir().expect("a directory");
    let line =
        "compare neighbour --a floor --b floor:behind --keep 1 --keep-max 1 --pairs 1 --noise-pairs 0 --duration 2 --no-probe --quiet";
    let mut command = Command::new(env!("CARGO_BIN_EXE_coreline-bench"));
    command.args(line.split(' ')).args(["--json", "r.json"]).args(LENIENT.map(|key| format!("--set={key}"))).current_dir(&dir);
    let out = process::run(&mut command, PATIENCE).expect("it ends");
    assert!(out.status.success(), "{out:?}");
    let result: Value = serde_json::from_slice(&fs::read(dir.path().join("r.json")).expect("a result")).expect("JSON");
    schema_check::hold("compare", &result);
    let row = result["rows"].as_array().expect("rows").iter().find(|row| row["figure"] == "neighbour.mb_per_s").expect("its row");
    assert!(["a", "b"].iter().all(|side| row[side].as_f64().is_some_and(|rate| rate > 0.0 && rate < 0.52)), "{row}");
}
