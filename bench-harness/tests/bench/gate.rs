//! `compare --fail-if-worse` on real brokers: it fails no build for being itself, and does fail one with a planted delay.

use std::path::Path;
use std::process::Command;

use coreline_testkit::broker::{self, Broker};
use coreline_testkit::nodes::report;
use coreline_testkit::turn;
use serde_json::Value;

use crate::beside;

/// Every broker here takes so long for a request. A busy host adds tens of milliseconds at random, beside which the gate could not
/// tell 30 % of a short time in blocks of one second.
const DELAY_US: f64 = 200_000.0;
const COMPARISONS: usize = 20;
/// The load is light, so some comparisons share the brokers.
const AT_ONCE: usize = 4;

fn start(bench: &Path, dir: &Path, delay_us: f64) -> Broker {
    let plant = |command: &mut Command| _ = command.env("CORELINE_PLANTED_DELAY", format!("validate:{delay_us:.0}"));
    Broker::start_with(
        &bench.with_file_name("coreline").to_string_lossy(),
        dir,
        &["--shards", "1", "--set", "log.durability.class=memory"],
        plant,
    )
}

/// The exit code and the result of one comparison of ten pairs.
fn compare(bench: &Path, a: &Broker, b: &Broker) -> (Option<i32>, Value) {
    let dir = tempfile::tempdir().expect("a directory");
    let load = "end-to-end --rate 25 --duration 1 --warmup 0 --set generator.spin_us=0 --set producers.count=10";
    let line = format!("compare {load} --a {} --b {} --noise-pairs 0 --repeat-late 0 --fail-if-worse 10%", a.addr, b.addr);
    let out = Command::new(bench).args(line.split(' ')).args("--yes --no-probe -q --json r.json".split(' ')).current_dir(&dir).output();
    let out = out.expect("it runs");
    let json = std::fs::read(dir.path().join("r.json")).unwrap_or_else(|error| panic!("{error}: {out:?}"));
    (out.status.code(), serde_json::from_slice(&json).expect("JSON"))
}

fn comparisons(bench: &Path, a: &Broker, b: &Broker) -> Vec<(Option<i32>, Value)> {
    let all: Vec<_> = std::thread::scope(|scope| {
        let some = || (0..COMPARISONS / AT_ONCE).map(|_| compare(bench, a, b)).collect::<Vec<_>>();
        let threads: Vec<_> = (0..AT_ONCE).map(|_| scope.spawn(some)).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("compared")).collect()
    });
    all.iter().for_each(|(code, result)| report(&format!("{code:?} {}", result["gate"]["figures"])));
    all
}

#[test]
#[ignore = "measured: 40 comparisons take about eight minutes, and a planted delay needs a debug build"]
fn the_gate_fails_a_delay_of_30_percent_and_never_an_equal_build() {
    let _turn = turn::alone();
    let Some(bench) = beside::bench() else { return };
    let dirs = [(); 3].map(|()| broker::dir());
    let [first, twin] = [0, 1].map(|i| start(bench, dirs[i].path(), DELAY_US));
    let with_itself = comparisons(bench, &first, &twin);
    let median_us = |result: &Value| result["rows"].as_array()?.iter().find(|row| row["figure"] == "produce p50 us")?["a"].as_f64();
    let medians: Vec<f64> = with_itself.iter().filter_map(|(_, result)| median_us(result)).collect();
    let usual_us = coreline_bench::stats::median(&medians).expect("medians");
    let delayed = comparisons(bench, &first, &start(bench, dirs[2].path(), DELAY_US + 0.3 * usual_us));
    let [equal, slower] =
        [with_itself, delayed].map(|all| [0, 4, 1].map(|wanted| all.iter().filter(|(code, _)| *code == Some(wanted)).count()));
    report(&format!("p50 {usual_us:.0} us; passed, cannot tell, failed: with itself {equal:?}, with the delay {slower:?}"));
    assert!(equal[0] + equal[1] == COMPARISONS && slower[0] == 0 && slower[2] >= 18);
}
