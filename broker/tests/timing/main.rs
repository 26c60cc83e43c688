//! Tests that measure time or load the CPUs. Each begins with `turn::alone()`, so they run singly with any number of test threads.
#![allow(clippy::unwrap_used)]
#![allow(clippy::disallowed_methods, reason = "a test process has no shards: it sleeps while it waits for its brokers")]

mod allocations;
mod causes;
mod contention;
mod counts;
mod latency;
mod quotas;
mod storm;

/// The program under test.
const CORELINE: &str = env!("CARGO_BIN_EXE_coreline");

#[test]
fn every_test_here_runs_alone() {
    let _turn = coreline_testkit::turn::alone();
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/timing")).unwrap() {
        for test in std::fs::read_to_string(file.unwrap().path()).unwrap().split("\n#[test]\n").skip(1) {
            let (name, body) = test.split_once(" {\n").unwrap();
            assert!(body.lines().next().unwrap().ends_with("turn::alone();"), "{name} must begin with `let _turn = turn::alone();`");
        }
    }
}
