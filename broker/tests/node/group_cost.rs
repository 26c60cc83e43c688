//! A join or a leave costs no more in a large group than in a small one, counted by the allocator of a real process.

use std::ops::Range;

use coreline_testkit::heartbeat::{Heartbeats, Protocol};
use coreline_testkit::{Broker, cli, dir};

use crate::CORELINE;

/// The long intervals make each series one wave, however slow the machine is. The metrics of groups would allocate by their size.
const SETTINGS: [&str; 7] = [
    "offsets.topic.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
    "group.streams.initial.rebalance.delay.ms=0",
    "group.consumer.assignment.interval.ms=15000",
    "group.streams.assignment.interval.ms=15000",
    "metrics.group.lags.max=0",
    "metrics.topics.max=0",
];

#[test]
fn joins_and_leaves_allocate_no_more_among_two_hundred_members_than_among_twenty() {
    let data = dir();
    let arguments = Vec::from_iter(SETTINGS.iter().flat_map(|setting| ["--set", *setting]).chain(["--shards", "1"]));
    let broker = Broker::start(CORELINE, data.path(), &arguments);
    cli::run(CORELINE, broker.addr, &["topic", "create", "t", "-p", "40"], "").ok();
    cli::run(CORELINE, broker.addr, &["config", "set", "broker", "1", "group.share.assignment.interval.ms=15000"], "").ok();
    for protocol in [Protocol::Consumer, Protocol::Share, Protocol::Streams] {
        let mut group = Heartbeats { stream: broker.connect(), protocol, group: format!("{protocol:?}"), topic: "t".into() };
        let mut cost = |members: Range<usize>, step: fn(&mut Heartbeats, &str)| {
            let before = broker.metric("coreline_foreground_allocations_total");
            members.for_each(|member| step(&mut group, &format!("member-{member:03}")));
            broker.metric("coreline_foreground_allocations_total") - before
        };
        let [_, early_joins, _, late_joins] = [0..20, 20..60, 60..160, 160..200].map(|members| cost(members, Heartbeats::join));
        let [early_leaves, _, late_leaves] = [160..200, 60..160, 20..60].map(|members| cost(members, Heartbeats::leave));
        assert!(late_joins < 1.5 * early_joins, "{protocol:?}: joins allocate {early_joins} times at first, and then {late_joins} times");
        assert!(
            early_leaves < 1.5 * late_leaves,
            "{protocol:?}: leaves allocate {early_leaves} times at first, and then {late_leaves} times"
        );
    }
}
