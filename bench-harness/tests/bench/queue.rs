//! A share group as the load, against the real broker.

use std::process::Command;

use coreline_testkit::PATIENCE;
use coreline_testkit::{process, turn};
use serde_json::Value;

use crate::beside;

#[test]
fn a_share_group_gets_every_record_once_and_little_else() {
    let Some(bench) = beside::bench() else { return };
    let (_turn, dir) = (turn::shared(), tempfile::tempdir().expect("a directory"));
    let line = "run queue-small-polls --target coreline --duration 1 --warmup 0 --rate 500 --no-probe --quiet --json r.json";
    let out = process::run(Command::new(bench).args(line.split(' ')).current_dir(&dir), PATIENCE).expect("it ends");
    let said = String::from_utf8_lossy(&out.stderr);
    let result: Value = serde_json::from_slice(&std::fs::read(dir.path().join("r.json")).expect(&said)).expect("JSON");
    let workers = &result["delivery"]["consumers"][0];
    assert!(workers["caught_up"] == true && workers["lost"] == 0 && workers["received"] == workers["expected"], "{workers}");
    let sent = result["figures"]["consumer.workers.bytes_per_payload_byte"].as_f64();
    assert!(sent.is_some_and(|bytes| (1.0..2.0).contains(&bytes)), "{sent:?}");
}
