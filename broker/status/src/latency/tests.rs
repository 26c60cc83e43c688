//! Tests of the analysis on made-up samples.

use super::samples::{Band, Interval, ShardSamples, SlowRequest, StageTimes};
use super::*;

/// Adds so many equal requests to a shard of a node.
fn add(samples: &mut Samples, (node, shard): (usize, u16), requests: u32, client: &str, stages: &[(&str, u64)]) {
    let times = |factor: u32| -> StageTimes { stages.iter().map(|(stage, us)| (stage.to_string(), us * u64::from(factor))).collect() };
    let (node, api, total_us) = (&mut samples.nodes[node], Api::Produce, times(1).values().sum());
    let band = BOUNDS_US.partition_point(|bound| *bound < total_us);
    node.shards[usize::from(shard)].bands.push(Band { api, band: band as u8, requests, stage_us: times(requests) });
    node.intervals.push(Interval { at_ms: 10_000, api, requests: [vec![0; band], vec![requests]].concat() });
    node.slowest.push(SlowRequest {
        api,
        at_ms: 10_001,
        shard,
        total_us,
        stage_us: times(1),
        topic: Some(format!("of-{client}")),
        partition: Some(0),
        follower: Some(7),
        client: Some(client.into()),
        user: None,
        address: None,
    });
}

fn two_nodes() -> Samples {
    let node = |node| NodeSamples { node, until_ms: 20_000, shards: vec![ShardSamples::default(); 2], ..NodeSamples::default() };
    Samples { nodes: vec![node(0), node(1)], missing: Vec::new() }
}

#[test]
fn the_tail_has_its_own_cause_and_the_stages_of_one_cause_count_together() {
    let mut samples = two_nodes();
    add(&mut samples, (0, 0), 9_900, "quick", &[("replica_wait", 900)]);
    add(&mut samples, (1, 1), 100, "slow", &[("replica_wait", 4_000), ("flush", 3_500), ("journal_wait", 2_500)]);
    let report = analyze(&samples, Api::Produce);
    assert_eq!(
        report.verdict.unwrap().sentence,
        "The slowest 1 % took 10 ms and spent 60 % waiting for the disk (flush), mostly on node 1, shard 1. \
         Most affected: topic 'of-slow', client 'slow'."
    );
    assert_eq!(report.stacks.iter().map(|s| (s.requests, s.mean_us)).collect::<Vec<_>>(), [(10_000, 991), (100, 10_000), (10, 10_000)]);
    assert_eq!((report.percentiles.p99_us, report.percentiles.p999_us), (Some(1_000), Some(10_000)));
    assert_eq!(report.shards.iter().map(|shard| shard.rate).collect::<Vec<_>>(), [495.0, 0.0, 0.0, 5.0]);
    assert_eq!(analyze(&samples, Api::Fetch).verdict, None);
}

#[test]
fn few_requests_have_no_high_percentiles_and_a_queue_does_not_hide_its_cause() {
    let mut samples = two_nodes();
    add(&mut samples, (0, 1), 99, "c", &[("order_wait", 50_000), ("replica_wait", 10_000)]);
    let report = analyze(&samples, Api::Produce);
    assert_eq!((report.percentiles.p99_us, report.percentiles.p999_us, report.stacks.len()), (None, None, 1));
    assert_eq!(report.verdict.map(|verdict| (verdict.cause, verdict.follower)), Some((Cause::SlowFollower, Some(7))));
}

#[test]
fn one_hiccup_does_not_hide_a_lasting_cause() {
    let mut samples = two_nodes();
    add(&mut samples, (0, 0), 99, "c", &[("replica_wait", 50_000)]);
    add(&mut samples, (0, 0), 1, "c", &[("flush", 300_000)]);
    let sentence = analyze(&samples, Api::Produce).verdict.unwrap().sentence;
    assert!(sentence.ends_with("The rest of the slowest 10 % took 50 ms, mostly waiting for a follower."), "{sentence}");
}

#[test]
fn the_heat_map_adds_up_the_nodes_and_has_a_gap_before_a_restart() {
    let mut samples = two_nodes();
    samples.nodes[1].started_ms = 7_000;
    for (node, requests, us) in [(0, 3, 100), (1, 4, 100), (1, 1, 200)] {
        add(&mut samples, (node, 0), requests, "c", &[("flush", us)]);
    }
    let map = analyze(&samples, Api::Produce).heat_map;
    assert_eq!(map.bounds_us, [Some(100), Some(150), Some(200)]);
    assert_eq!(map.columns.iter().map(|column| column.gap).collect::<Vec<_>>(), [true, false, false, false]);
    assert_eq!((&map.columns[2].requests[..], &map.columns[3].requests[..]), (&[7, 0, 1][..], &[0; 3][..]));
}

#[test]
fn an_answer_with_absurd_numbers_gives_a_bounded_report() {
    let mut samples = two_nodes();
    add(&mut samples, (0, 0), 1, "c", &[("new", u64::MAX)]);
    let node = &mut samples.nodes[0];
    (node.from_ms, node.until_ms, node.shards[0].bands[0].band) = (i64::MIN, i64::MAX, u8::MAX);
    let report = analyze(&samples, Api::Produce);
    assert_eq!((report.heat_map.columns.len(), report.verdict.unwrap().cause), (181, Cause::Other));
}
