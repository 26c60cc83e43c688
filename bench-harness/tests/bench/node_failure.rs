//! The scenario `node-failure`: one node of a cluster that the load tester has started goes down and comes back.

use coreline_bench::result::{Metric, RunResult};
use coreline_testkit::turn;

use crate::fake::{Fake, Fault};
use crate::{beside, uneven};

#[test]
fn one_node_is_killed_stopped_or_frozen_and_no_record_is_lost() {
    let _turn = turn::shared();
    let Some(_) = beside::bench() else { return };
    for (how, signal) in [("kill", "SIGKILL"), ("stop", "SIGTERM"), ("freeze", "SIGSTOP")] {
        let failure = format!("--set restart.how={how} --set restart.node=2 --set restart.at_s=2 --set restart.down_ms=1s");
        let (result, said) = uneven::run(&format!(
            "node-failure --target coreline,nodes=3,shards=1 --rate 50 --warmup 0 --duration 7 --set drain_s=200 {failure}"
        ));
        let (failure, read) = (&result["failure"], &result["delivery"]["consumers"][0]);
        assert!(failure["node"] == 2 && failure["signal"] == signal && failure["pause_s"].is_number(), "{said}");
        let seconds = ["before", "during", "after"].map(|part| failure[part]["seconds"].as_u64().expect("seconds"));
        assert!(seconds[0] >= 2 && seconds.iter().sum::<u64>() == 7, "{said}");
        assert!(read["lost"] == 0 && read["caught_up"] == true && read["received"] == result["delivery"]["acked"], "{said}");
        // Only a process that has ended breaks connections.
        assert!(how == "freeze" || result["errors"].as_object().is_some_and(|errors| !errors.is_empty()), "{said}");
    }
}

#[test]
fn followers_pause_in_turn_and_a_producer_that_needs_both_waits_for_them() {
    let _turn = turn::shared();
    let Some(_) = beside::bench() else { return };
    let (result, said) = uneven::run("late-followers --target coreline,nodes=3,shards=1 --rate 100 --warmup 0 --duration 3");
    assert_eq!(result["delivery"]["consumers"][0]["received"], result["delivery"]["acked"], "{said}");
    let result: RunResult = serde_json::from_value(result).unwrap();
    assert!(result.latency(Metric::ProduceResponse).and_then(|times| times.max()) > Some(90_000_000), "{said}");
}

#[test]
fn each_loss_is_listed() {
    let _turn = turn::shared();
    let fake = Fake::start(Fault::Lose(3)).address();
    let (result, said) = uneven::run(&format!("end-to-end --rate 100 --duration 2 --warmup 0 --set warmup_max_s=0 -b {fake}"));
    let read = &result["delivery"]["consumers"][0];
    assert!(read["lost"] != 0 && read["losses"][0]["records"] == read["lost"] && said.contains("partition 0: records "), "{said}");
}
