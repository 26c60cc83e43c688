//! Which cause and which node a latency gets, for samples that are made up.

use coreline_health::latency::Missing;
use coreline_health::latency::samples::{Band, Interval, SlowRequest, Standstill};

use super::*;
use crate::conclusion::decide::tests::{histogram, run};
use crate::stages::measured::tests::{band, node};

const P99: Figure = Figure::Quantile(Latency::E2e, 0.99);

fn cluster(of_second_node: Vec<Band>) -> Sampled {
    let nodes = vec![node(1, vec![band(100, "send", 50)]), node(2, of_second_node)];
    Sampled { samples: Samples { nodes, missing: Vec::new() }, ..Sampled::default() }
}

/// All records went through node 2, and their acknowledgements took as long as their delivery.
fn far(times: &[(u64, u64)]) -> RunResult {
    let mut result = run(times, &[(10_000, 20)]);
    result.measured.nodes = [(2, [Metric::ProduceService, Metric::E2eResponse].map(|metric| (metric, histogram(times))).into())].into();
    result
}

fn said(client_us: u64, figure: Figure, sampled: Sampled) -> String {
    explain(&far(&[(10_000, client_us)]), figure, &Ok(sampled)).sentences.join(" ")
}

#[test]
fn a_stage_is_blamed_only_if_the_broker_saw_the_time() {
    let slow_disk = || cluster(vec![band(9_000, "send", 100), band(1_000, "flush", 4_500)]);
    let seen = explain(&far(&[(9_000, 300), (1_000, 6_000)]), P99, &Ok(slow_disk())).sentences.join(" ");
    assert!(seen.contains("the disk (flush), mostly on node 2") && !seen.contains("outside"), "{seen}");
    let frozen = said(455_000, P99, slow_disk());
    assert!(frozen.contains("outside what the broker measures") && !frozen.contains("disk") && !frozen.contains("flush"), "{frozen}");
}

/// Node 2 has been stopped twice for this long within 4 s, which five requests show.
fn stopped_for(us: u64) -> Sampled {
    let mut sampled = cluster(vec![band(9_000, "flush", 900), band(5, "socket_wait", us)]);
    sampled.samples.nodes[0].standstills = Some(Vec::new());
    let node = &mut sampled.samples.nodes[1];
    node.standstills = Some(vec![Standstill { shard: 0, cause: StandstillCause::Stop, count: 2, total_us: 2 * us, longest_us: us }]);
    node.intervals.push(Interval { at_ms: 10_000, api: Api::Produce, requests: Vec::new() });
    sampled
}

#[test]
fn a_standstill_is_named_first_if_it_can_have_made_the_figure() {
    let said = |times, us| explain(&far(times), P99, &Ok(stopped_for(us))).sentences;
    let frozen = said(&[(9_000, 1_000), (1_000, 455_000)], 500_000);
    assert!(frozen[0].starts_with("Node 2 stood still in 2 pauses") && frozen[3].starts_with("Few requests stand for many"), "{frozen:?}");
    let too_short = said(&[(9_000, 1_000), (1_000, 455_000)], 40_000);
    let all_records_slow = said(&[(10_000, 455_000)], 300_000);
    for sentences in [too_short, all_records_slow] {
        assert!(sentences[0].starts_with("Most of the time was spent outside the broker"), "{sentences:?}");
    }
}

#[test]
fn a_wait_that_the_settings_ask_for_is_named_first_and_is_not_outside() {
    let said = |settings: &[(&str, &str)]| {
        let mut result = far(&[(10_000, 455_000)]);
        result.measured.counts.acked_bytes = 1_000_000;
        let all = [("producers.count", "1"), ("consumers.a.latency", "true"), ("consumers.a.max_wait_ms", "500")];
        result.settings.extend(all.iter().chain(settings).map(|(key, value)| (key.to_string(), value.to_string())));
        explain(&result, P99, &Ok(cluster(vec![band(9_000, "send", 100)]))).sentences.join(" ")
    };
    let committed = ("consumers.a.isolation", "read_committed");
    for (settings, reason) in [
        (&[("producers.linger_ms", "450")][..], "450 ms for their batch"),
        (&[("producers.transaction_ms", "400"), committed], "400 ms for the commit"),
        (&[("producers.transaction_records", "301"), committed], "300 ms for the commit"),
        (&[("consumers.a.min_bytes", "1000000")], "500 ms until a fetch"),
    ] {
        let text = said(settings);
        assert!(text.starts_with("The run's own settings") && text.contains(reason) && !text.contains("outside"), "{text}");
    }
    for harmless in [("producers.linger_ms", "5"), ("producers.transaction_ms", "400"), ("consumers.a.min_bytes", "1000")] {
        assert!(said(&[harmless]).starts_with("Most of the time was spent outside"), "{harmless:?}");
    }
}

#[test]
fn time_is_not_called_outside_while_a_node_is_missing() {
    let mut sampled = cluster(vec![band(9_000, "send", 100)]);
    sampled.samples.missing.push(Missing { node: 3, why: "timed out".into() });
    let text = explain(&run(&[(10_000, 455_000)], &[(10_000, 20)]), P99, &Ok(sampled)).sentences.join(" ");
    assert!(text.contains("lacks the stages of node 3") && !text.contains("outside"), "{text}");
}

fn named_first(result: &RunResult, sampled: Result<Sampled, Unsampled>) -> (String, Option<i32>) {
    let explanation = explain(result, P99, &sampled);
    (explanation.cause, explanation.node)
}

fn waiting_for(follower: i32, api: Api, us: u64) -> SlowRequest {
    SlowRequest {
        api,
        at_ms: 11_000,
        shard: 0,
        total_us: us,
        stage_us: band(1, "replica_wait", us).stage_us,
        topic: None,
        partition: None,
        follower: Some(follower),
        client: None,
        user: None,
        address: None,
    }
}

#[test]
fn slow_delivery_with_quick_acknowledgements_is_not_outside() {
    let mut result = far(&[(9_000, 1_000), (1_000, 969_000)]);
    result.measured.nodes.get_mut(&2).unwrap().insert(Metric::ProduceService, histogram(&[(10_000, 3_000)]));
    let quick = || cluster(vec![band(9_000, "send", 100)]);
    assert_eq!(named_first(&result, Ok(quick())), (NOT_EXPLAINED.into(), None));

    // One fetch has waited for the follower on node 1, which stood still.
    let mut sampled = quick();
    let [follower, leader] = &mut sampled.samples.nodes[..] else { panic!("two nodes") };
    let stop = Standstill { shard: 0, cause: StandstillCause::Stop, count: 1, total_us: 1_000_000, longest_us: 1_000_000 };
    (follower.standstills, leader.standstills) = (Some(vec![stop]), Some(Vec::new()));
    let waited = Band { api: Api::Fetch, ..band(1, "replica_wait", 990_000) };
    leader.slowest.push(waiting_for(1, Api::Fetch, 990_000));
    leader.shards[0].bands.extend([Band { api: Api::Fetch, ..band(9_000, "send", 100) }, waited]);
    assert_eq!(named_first(&result, Ok(sampled)), ("standstill".into(), Some(1)));
}

#[test]
fn a_far_node_is_named_beside_a_larger_cause_if_its_distance_counts() {
    let said = |far_ms| {
        let mut sampled = cluster(vec![band(10_000, "flush", 900_000)]);
        sampled.round_trips = [(1, far_ms), (2, 1)].map(|(node, ms)| (node, std::time::Duration::from_millis(ms))).into();
        said(1_000_000, P99, sampled)
    };
    assert!(said(300).contains("(flush)") && said(300).contains("A round trip to node 1 takes 300 ms"), "{}", said(300));
    assert!(!said(10).contains("round trip"));
}

#[test]
fn the_only_leader_that_waits_for_followers_is_named_if_the_others_have_the_same_ones() {
    let named = |replicas: &str| {
        let mut result = far(&[(10_000, 455_000)]);
        result.measured.nodes.insert(1, [(Metric::E2eResponse, histogram(&[(10_000, 2_000)]))].into());
        (result.target.brokers, result.target.promise) = (3, [("replicas".to_owned(), replicas.to_owned())].into());
        explain(&result, P99, &Ok(cluster(vec![band(10_000, "replica_wait", 450_000)]))).sentences.join(" ")
    };
    assert!(named("3").contains("the network of node 2 first") && !named("2").contains("The other leaders"), "{}", named("3"));
}

#[test]
fn a_leader_is_not_called_cut_off_if_its_follower_has_stood_still_for_as_long_as_it_waited() {
    let named = |stood_us: u64| {
        let mut result = far(&[(10_000, 7_800_000)]);
        result.measured.seconds = 4.0;
        result.measured.nodes.insert(1, [(Metric::E2eResponse, histogram(&[(10_000, 2_000)]))].into());
        (result.target.brokers, result.target.promise) = (3, [("replicas".to_owned(), "3".to_owned())].into());
        let mut sampled = cluster(vec![band(10_000, "replica_wait", 4_500_000)]);
        let [follower, leader] = &mut sampled.samples.nodes[..] else { panic!("two nodes") };
        let stop = Standstill { shard: 0, cause: StandstillCause::Stop, count: 1, total_us: stood_us, longest_us: stood_us };
        (follower.standstills, leader.standstills) = (Some(vec![stop]), Some(Vec::new()));
        leader.slowest.push(waiting_for(1, Api::Produce, 4_500_000));
        named_first(&result, Ok(sampled)).1
    };
    assert_eq!([named(10_000), named(2_500_000)], [Some(2), Some(1)]);
}

#[test]
fn records_that_queue_behind_slow_requests_are_not_outside_if_the_node_is_near() {
    let cause = |round_trip_ms| {
        let mut sampled = cluster(vec![band(5_000, "flush", 700_000), band(100, "flush", 3_600_000)]);
        sampled.round_trips.insert(2, std::time::Duration::from_millis(round_trip_ms));
        named_first(&far(&[(8_000, 2_600_000), (2_000, 3_900_000)]), Ok(sampled)).0
    };
    assert_eq!([cause(10), cause(1_900)], ["slow_disk", "outside"]);
}

#[test]
fn a_wait_in_the_socket_is_no_standstill_unless_the_node_has_noticed_one() {
    let sampled = cluster(vec![band(10_000, "socket_wait", 450_000)]);
    assert_eq!(named_first(&far(&[(10_000, 455_000)]), Ok(sampled)).0, NOT_EXPLAINED);
}

#[test]
fn one_far_node_is_named_whatever_the_others_or_a_few_of_its_own_requests_wait_for() {
    let mut result = far(&[(3_000, 300_000)]);
    let near = [Metric::ProduceService, Metric::E2eResponse].map(|metric| (metric, histogram(&[(6_900, 900), (100, 140_000)])));
    result.measured.nodes.insert(1, near.into());
    let mut sampled = cluster(vec![band(95, "send", 100), band(5, "shard_wait", 160_000)]);
    sampled.samples.nodes[0].shards[0].bands.push(band(100, "flush", 140_000));
    assert_eq!(named_first(&result, Ok(sampled)), ("outside".into(), Some(2)));
    assert_eq!(named_first(&result, Err(Unsampled::NotKept)), (NOT_EXPLAINED.into(), Some(2)));
}

#[test]
fn of_two_slow_nodes_the_far_one_is_named_for_time_outside() {
    let mut result = far(&[(3_000, 300_000), (1_000, 1_000)]);
    let queued = [(Metric::ProduceService, histogram(&[(3_000, 900)])), (Metric::E2eResponse, histogram(&[(3_000, 400_000)]))];
    result.measured.nodes.insert(1, queued.into());
    result.measured.nodes.insert(3, [(Metric::E2eResponse, histogram(&[(3_000, 900)]))].into());
    assert_eq!(named_first(&result, Ok(cluster(vec![band(100, "send", 100)]))), ("outside".into(), Some(2)));
}

#[test]
fn stages_with_the_requests_of_others_prove_nothing_but_a_round_trip_and_a_throttle_time_do() {
    let mut result = run(&[(10_000, 300_000)], &[(10_000, 20)]);
    let mixed = || Sampled { is_mixed: true, ..cluster(vec![band(900, "send", 100), band(100, "throttle", 900_000)]) };
    assert_eq!(named_first(&result, Ok(mixed())).0, NOT_EXPLAINED);
    let round_trips = [(2, std::time::Duration::from_millis(150))].into();
    assert_eq!(named_first(&result, Ok(Sampled { round_trips, ..mixed() })).0, "outside");
    result.measured.counts.throttle_ms = 4_000;
    assert_eq!([Ok(mixed()), Err(Unsampled::NotKept)].map(|sampled| named_first(&result, sampled).0), ["quota", "quota"]);
}

#[test]
fn a_missed_median_is_not_blamed_on_the_cause_of_the_tail() {
    let sampled = cluster(vec![band(9_800, "replica_wait", 9_000), band(200, "flush", 40_000)]);
    let text = said(10_000, Figure::Quantile(Latency::E2e, 0.5), sampled);
    assert!(text.contains("replica_wait") && !text.contains("flush"), "{text}");
}

#[test]
fn without_stages_the_client_still_says_what_it_knows() {
    let mut result = run(&[(10_000, 21_000)], &[(10_000, 20)]);
    result.measured.latency.insert(Metric::E2eService, histogram(&[(10_000, 1_000)]));
    let text = explain(&result, P99, &Err(Unsampled::NotKept)).sentences.join(" ");
    assert!(text.contains("only Coreline does") && text.contains("producers.linger_ms"), "{text}");
}
