//! Tests of the analysis on made-up samples.

use super::samples::{Band, Interval, ShardSamples, SlowRequest, StageTimes, Standstill, StandstillCause};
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
fn a_saturated_disk_is_named_only_if_requests_have_waited_for_it() {
    let verdict = |stage, share| {
        let mut samples = two_nodes();
        add(&mut samples, (1, 0), 1_000, "c", &[(stage, 80_000)]);
        samples.nodes[1].shards[0].saturated = Some(samples::Saturated { share, bytes_per_s: 39.6e6, amplification: 1.137 });
        analyze(&samples, Api::Produce).verdict.unwrap()
    };
    let full = verdict("journal_wait", 0.9);
    let wanted = "The bandwidth of that node's disk was used up 90 % of the time: it took 40 MB/s, 1.14 bytes for each byte of records.";
    assert!(full.sentence.ends_with(wanted) && full.next.contains("add disks or nodes"), "{full:?}");
    for other in [verdict("journal_wait", 0.01), verdict("replica_wait", 0.9)] {
        assert!(!other.sentence.contains("bandwidth") && !other.next.contains("add disks"), "{other:?}");
    }
}

#[test]
fn one_hiccup_does_not_hide_a_lasting_cause() {
    let mut samples = two_nodes();
    add(&mut samples, (0, 0), 99, "c", &[("replica_wait", 50_000)]);
    add(&mut samples, (0, 0), 1, "c", &[("flush", 300_000)]);
    let sentence = analyze(&samples, Api::Produce).verdict.unwrap().sentence;
    assert!(sentence.ends_with("The rest of the slowest 10 % took 50 ms, mostly waiting for a follower."), "{sentence}");
}

/// Two nodes of this release, of which one has stood still so often for so long, within 5 s of requests.
fn with_standstills(node: usize, cause: StandstillCause, count: u32, each_us: u64) -> Samples {
    let mut samples = two_nodes();
    samples.nodes.iter_mut().for_each(|node| node.standstills = Some(Vec::new()));
    samples.nodes[node].standstills =
        Some(vec![Standstill { shard: 0, cause, count, total_us: u64::from(count) * each_us, longest_us: each_us }]);
    samples
}

/// As a node tells them: one for each interval.
fn report_of(mut samples: Samples) -> Report {
    samples.nodes.iter_mut().for_each(|node| node.intervals.truncate(1));
    analyze(&samples, Api::Produce)
}

#[test]
fn a_standstill_comes_first_with_its_cause_and_few_requests_stand_for_many() {
    let mut samples = with_standstills(1, StandstillCause::Stop, 2, 500_000);
    add(&mut samples, (1, 0), 4_000, "c", &[("flush", 900)]);
    add(&mut samples, (1, 0), 10, "c", &[("socket_wait", 499_000), ("flush", 900)]);
    let report = report_of(samples);
    let verdict = report.verdict.unwrap();
    let wanted = "Node 1 stood still in 2 pauses of up to 500 ms, 20 % of the time: a signal had stopped its process. The slowest 1 % took";
    assert!(verdict.sentence.starts_with(wanted) && !verdict.sentence.contains("disk"), "{}", verdict.sentence);
    assert_eq!((verdict.cause, &*verdict.stage, report.percentiles.p99_us), (Cause::Standstill, "socket_wait", Some(1_000)));
    let longest = |shard: &ShardRow| shard.pauses.first().map(|pause| pause.longest_us);
    assert_eq!(report.shards.iter().map(longest).collect::<Vec<_>>(), [None, None, Some(500_000), None], "the table agrees");
    let [note] = &report.notes[..] else { panic!("{:?}", report.notes) };
    assert!(note.starts_with("Few requests stand for many: node 1 was slow 20 %") && note.ends_with("up to 500 ms."), "{note}");
}

#[test]
fn a_standstill_is_the_verdict_only_if_it_explains_the_slowest_requests_or_outweighs_them() {
    use StandstillCause::{CpuQuota, Hypervisor, OtherProgram, Stop};
    let cases = [
        // A paused virtual machine gets its packets late, so no request shows the pause.
        ((0, Hypervisor, 1, 300_000), ("flush", 5_000), (Cause::Standstill, true)),
        ((0, CpuQuota, 40, 80_000), ("shard_wait", 79_000), (Cause::Standstill, true)),
        ((0, OtherProgram, 40, 20_000), ("shard_wait", 19_000), (Cause::BusyShard, true)),
        ((0, OtherProgram, 1, 12_000), ("validate", 20_000), (Cause::BusyShard, false)),
        ((0, OtherProgram, 40, 20_000), ("flush", 60_000), (Cause::SlowDisk, false)),
        ((0, Stop, 1, 40_000), ("flush", 5_000), (Cause::SlowDisk, false)),
        // That node has no requests.
        ((1, Stop, 1, 900_000), ("flush", 5_000), (Cause::SlowDisk, false)),
    ];
    for ((node, cause, count, each_us), stage, wanted) in cases {
        let mut samples = with_standstills(node, cause, count, each_us);
        add(&mut samples, (0, 0), 1_000, "c", &[stage]);
        let verdict = report_of(samples).verdict.unwrap();
        assert_eq!((verdict.cause, verdict.standstill.is_some()), wanted, "{}", verdict.sentence);
        assert_eq!(verdict.sentence.starts_with("The slowest"), !wanted.1);
    }
}

#[test]
fn a_pause_without_such_requests_is_no_verdict_and_a_quota_hides_none() {
    let mut samples = with_standstills(0, StandstillCause::Stop, 1, 600_000);
    add(&mut samples, (0, 0), 1_000, "bulk", &[("throttle", 2_000_000)]);
    add(&mut samples, (0, 0), 1, "shop", &[("socket_wait", 600_000)]);
    let report = report_of(samples.clone());
    assert_eq!((report.verdict.unwrap().cause, report.slowest[0].request.client.as_deref()), (Cause::Standstill, Some("shop")));
    samples.nodes[0].felt_standstills = Some([(Api::Produce, Vec::new())].into());
    let report = report_of(samples);
    assert_eq!(report.verdict.unwrap().cause, Cause::Quota);
    assert!(report.notes.concat().contains("Apart from quotas, the slowest request took 600 ms"), "{:?}", report.notes);
}

#[test]
fn a_window_is_of_whole_intervals_and_an_older_time_has_no_samples() {
    let window = Window { last_ms: 1_000, until_ms: Some(11_000) }.rounded();
    assert_eq!((window, window.rounded()), (Window { last_ms: 5_000, until_ms: Some(15_000) }, window));
    let mut samples = two_nodes();
    add(&mut samples, (1, 0), 1, "c", &[("flush", 900)]);
    samples.nodes[1].from_ms = 10_000;
    samples.keep_to(0, 5_000);
    assert_eq!(samples.not_known(), [NotKnown { node: 1, before_ms: 10_000, is_whole: true }]);
    assert_eq!(analyze(&samples, Api::Produce).requests, 0);
}

#[test]
fn a_follower_that_stood_still_is_named_before_the_wait_for_it() {
    let mut samples = with_standstills(1, StandstillCause::Stop, 1, 900_000);
    samples.nodes[1].node = 7;
    add(&mut samples, (0, 0), 100, "c", &[("replica_wait", 900_000)]);
    let verdict = report_of(samples).verdict.unwrap();
    assert!(verdict.sentence.starts_with("Node 7 stood still in a pause of 900 ms"), "{}", verdict.sentence);
    assert_eq!((verdict.cause, verdict.node, verdict.follower), (Cause::SlowFollower, 0, Some(7)));
}

#[test]
fn requests_that_waited_together_cover_their_time_once() {
    for (flush_us, share) in [(1_001_500, Some(0.2)), (41_500, None)] {
        let mut samples = with_standstills(0, StandstillCause::Stop, 0, 0);
        add(&mut samples, (0, 0), 4_000, "c", &[("flush", 900)]);
        (0..5).for_each(|_| add(&mut samples, (0, 0), 1, "c", &[("flush", flush_us)]));
        assert_eq!(report_of(samples).held_back.map(|held| held.share), share);
    }
}

#[test]
fn nodes_of_other_releases_are_read_and_an_older_one_is_named() {
    let node =
        |more: &str| format!(r#"{{"node":4,"started_ms":0,"from_ms":0,"until_ms":1,"intervals":[],"shards":[],"slowest":[]{more}}}"#);
    let newer = node(r#","standstills":[{"shard":0,"cause":"moon","count":1,"total_us":9,"longest_us":9}],"more":1"#);
    assert_eq!(serde_json::from_str::<NodeSamples>(&newer).unwrap().standstills.unwrap()[0].cause, StandstillCause::Unknown);
    let mut samples = with_standstills(0, StandstillCause::Stop, 0, 0);
    samples.nodes.push(serde_json::from_str(&node("")).unwrap());
    add(&mut samples, (0, 0), 1, "c", &[("flush", 900)]);
    assert!(report_of(samples).notes.concat().starts_with("Node 4 runs an older release"));

    let window = Window { last_ms: 7, until_ms: None };
    let question = serde_json::to_string(&samples::Question { window, with_host_check: true }).unwrap();
    assert_eq!(serde_json::from_str::<Window>(&question).unwrap(), window);
    assert!(!serde_json::from_str::<samples::Question>(&serde_json::to_string(&window).unwrap()).unwrap().with_host_check);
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
