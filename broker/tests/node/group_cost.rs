//! A join or a leave costs no more in a large group than in a small one, counted by the allocator of a real process.

use std::net::TcpStream;
use std::ops::Range;

use bytes::Bytes;
use coreline_testkit::client::text;
use coreline_testkit::frames::{ask_bytes, receive, send};
use coreline_testkit::heartbeat::{Heartbeats, Protocol};
use coreline_testkit::{Broker, cli, dir};
use coreline_wire::message::flexible::Flexible;
use coreline_wire::message::streams_group_heartbeat::{
    Endpoint, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, Topology,
};
use coreline_wire::{ApiKey, ErrorCode};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest};
use kafka_protocol::protocol::{Request, StrBytes};
use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::CORELINE;

/// The long intervals make each series one wave, however slow the machine is. The metrics of groups would allocate by their size.
const SETTINGS: [&str; 8] = [
    "group.initial.rebalance.delay.ms=500",
    "offsets.topic.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
    "group.streams.initial.rebalance.delay.ms=0",
    "group.consumer.assignment.interval.ms=15000",
    "group.streams.assignment.interval.ms=15000",
    "metrics.group.lags.max=0",
    "metrics.topics.max=0",
];

/// The sizes that are compared. Ten times the members may cost 15 times as much.
const SIZES: [usize; 2] = [30, 300];

fn start() -> (Broker, TempDir) {
    let data = dir();
    let arguments = Vec::from_iter(SETTINGS.iter().flat_map(|setting| ["--set", *setting]).chain(["--shards", "1"]));
    (Broker::start(CORELINE, data.path(), &arguments), data)
}

fn allocations(broker: &Broker, work: impl FnOnce()) -> f64 {
    let before = broker.metric("coreline_foreground_allocations_total");
    work();
    broker.metric("coreline_foreground_allocations_total") - before
}

#[test]
fn joins_and_leaves_allocate_no_more_among_two_hundred_members_than_among_twenty() {
    let (broker, _data) = start();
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

/// A classic group with a connection for each member.
struct Classic<'a> {
    broker: &'a Broker,
    name: StrBytes,
    is_static: bool,
    streams: Vec<TcpStream>,
    /// Empty for a member that has none.
    ids: Vec<StrBytes>,
    generation: i32,
}

impl Classic<'_> {
    fn instance(&self, member: usize) -> Option<StrBytes> {
        self.is_static.then(|| text(&format!("instance-{member}")))
    }

    /// The requests arrive at once, however slow the machine is.
    fn all_ask<R: Request>(&mut self, members: Range<usize>, version: i16, make: impl Fn(&Self, usize) -> R) -> Vec<R::Response> {
        self.broker.signal(Signal::SIGSTOP);
        for member in members.clone() {
            let request = make(self, member);
            send(&mut self.streams[member], version, &request);
        }
        self.broker.signal(Signal::SIGCONT);
        self.streams[members].iter_mut().map(|stream| receive::<R>(stream, version)).collect()
    }

    fn join(&mut self) -> Vec<JoinGroupResponse> {
        let answers = self.all_ask(0..self.ids.len(), 5, |group, member| {
            // A subscription of version 0 to the topic `t`.
            let subscription = Bytes::from_static(b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff");
            JoinGroupRequest::default()
                .with_group_id(group.name.clone().into())
                .with_member_id(group.ids[member].clone())
                .with_group_instance_id(group.instance(member))
                .with_session_timeout_ms(300_000)
                .with_rebalance_timeout_ms(300_000)
                .with_protocol_type(text("consumer"))
                .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text("range")).with_metadata(subscription)])
        });
        self.ids = answers.iter().map(|answer| answer.member_id.clone()).collect();
        answers
    }

    /// All join and sync, and each must get the assignment of its place. Returns the generation.
    fn settle(&mut self) -> i32 {
        let joined = self.join();
        self.generation = joined[0].generation_id;
        assert!(joined.iter().all(|answer| answer.error_code == 0 && answer.generation_id == self.generation), "{joined:?}");
        let part = |member: usize| Bytes::from(member.to_string());
        let synced = self.all_ask(0..self.ids.len(), 3, |group, member| {
            let assigned = group.ids.iter().enumerate().filter(|_| joined[member].leader == group.ids[member]);
            let assignment = |(place, id): (usize, &StrBytes)| {
                SyncGroupRequestAssignment::default().with_member_id(id.clone()).with_assignment(part(place))
            };
            SyncGroupRequest::default()
                .with_group_id(group.name.clone().into())
                .with_generation_id(group.generation)
                .with_member_id(group.ids[member].clone())
                .with_group_instance_id(group.instance(member))
                .with_assignments(assigned.map(assignment).collect())
        });
        assert!(synced.iter().enumerate().all(|(member, answer)| answer.assignment == part(member)), "{synced:?}");
        self.generation
    }

    fn beat(&mut self, expected: ErrorCode) {
        let answers = self.all_ask(0..self.ids.len(), 3, |group, member| {
            HeartbeatRequest::default()
                .with_group_id(group.name.clone().into())
                .with_generation_id(group.generation)
                .with_member_id(group.ids[member].clone())
                .with_group_instance_id(group.instance(member))
        });
        assert!(answers.iter().all(|answer| answer.error_code == expected.code()), "{answers:?}");
    }

    fn leave_from(&mut self, first: usize) {
        let answers = self.all_ask(first..self.ids.len(), 3, |group, member| {
            let identity = MemberIdentity::default().with_member_id(group.ids[member].clone());
            LeaveGroupRequest::default().with_group_id(group.name.clone().into()).with_members(vec![identity])
        });
        assert!(answers.iter().all(|answer| answer.members[0].error_code == 0), "{answers:?}");
        self.ids.truncate(first);
    }
}

#[test]
fn ten_times_the_members_of_a_classic_group_allocate_at_most_fifteen_times_as_much() {
    let (broker, _data) = start();
    cli::run(CORELINE, broker.addr, &["topic", "create", "t"], "").ok();
    cli::run(CORELINE, broker.addr, &["offsets", "commit", "first", "t:0=0"], "").ok();
    for is_static in [false, true] {
        let [small, large] = SIZES.map(|size| {
            let name = text(&format!("{is_static}-{size}"));
            let streams = (0..size).map(|_| broker.connect()).collect();
            let mut group = Classic { broker: &broker, name, is_static, streams, ids: vec![StrBytes::default(); size], generation: 0 };
            let joins = allocations(&broker, || {
                if !is_static {
                    assert!(group.join().iter().all(|answer| answer.error_code == ErrorCode::MemberIdRequired.code()));
                }
                group.settle();
            });
            let all_return = |_| {
                let generation = group.generation;
                let old_ids = std::mem::replace(&mut group.ids, vec![StrBytes::default(); size]);
                let cost = allocations(&broker, || assert_eq!(group.settle(), generation, "no rebalance"));
                let new_ids = std::mem::replace(&mut group.ids, old_ids);
                group.beat(ErrorCode::FencedInstanceId);
                group.ids = new_ids;
                cost
            };
            // A shard that loses its CPU among the joins shares fewer writes.
            let returns = is_static.then(|| (0..3).map(all_return).fold(f64::INFINITY, f64::min));
            let beats = allocations(&broker, || group.beat(ErrorCode::None));
            let leaves = allocations(&broker, || {
                group.leave_from(size / 2);
                group.settle();
            });
            [("joins", joins), ("returns", returns.unwrap_or_default()), ("heartbeats", beats), ("leaves", leaves)]
        });
        for ((step, few), (_, many)) in small.into_iter().zip(large) {
            println!("static: {is_static}, {step}: {few} and {many} allocations");
            assert!(many <= 15.0 * few, "static: {is_static}, {step}: {few} allocations, and {many} with ten times the members");
        }
    }
}

/// Sends the heartbeat of a thread with its own endpoint, which has the tasks of its last answer.
fn streams_beat(stream: &mut TcpStream, group: &str, member: usize, last: &mut StreamsGroupHeartbeatResponse) {
    let part = Subtopology { id: "0".into(), source_topics: vec![group.to_owned()], ..Default::default() };
    let request = StreamsGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: member.to_string(),
        member_epoch: last.member_epoch,
        endpoint_information_epoch: last.endpoint_information_epoch,
        rebalance_timeout_ms: 300_000,
        topology: (last.member_epoch == 0).then(|| Topology { epoch: 0, subtopologies: vec![part] }),
        user_endpoint: Some(Endpoint { host: "host".into(), port: member as u16 }),
        active_tasks: Some(last.active_tasks.clone().unwrap_or_default()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };
    // Both headers end with an empty list of tagged fields.
    let version = (member % 2) as i16;
    let body = [vec![0], request.encoded(version)].concat();
    let answer = ask_bytes(stream, ApiKey::StreamsGroupHeartbeat.code(), version, &body).split_off(1);
    let mut answer = StreamsGroupHeartbeatResponse::decode(&answer.into(), version).unwrap();
    assert_eq!(answer.error, ErrorCode::None, "{:?}", answer.message);
    answer.active_tasks = answer.active_tasks.or(last.active_tasks.take());
    answer.partitions_by_user_endpoint = answer.partitions_by_user_endpoint.or(last.partitions_by_user_endpoint.take());
    *last = answer;
}

#[test]
fn ten_times_the_endpoints_of_a_streams_group_allocate_at_most_fifteen_times_as_much() {
    let (broker, _data) = start();
    let run = |line: String| cli::run(CORELINE, broker.addr, &Vec::from_iter(line.split(' ')), "").ok();
    let [few, many] = [20, 200].map(|size| {
        let group = format!("app-{size}");
        run(format!("topic create {group} -p {size}"));
        run(format!("offsets commit first {group}:0=0"));
        let mut stream = broker.connect();
        let mut threads = vec![StreamsGroupHeartbeatResponse::default(); size];
        let mut round = |interval_ms: i32, members: usize| {
            run(format!("config set group {group} streams.assignment.interval.ms={interval_ms}"));
            let some = threads.iter_mut().enumerate().take(members);
            allocations(&broker, || some.for_each(|(member, last)| streams_beat(&mut stream, &group, member, last)))
        };
        // An interval of 0 stands for the passing of time. The threads join, get an assignment, give up tasks, take tasks, and learn of it.
        let rounds = [(15_000, size), (0, 1), (15_000, size), (15_000, size), (15_000, size), (0, size)];
        let cost: f64 = rounds.into_iter().map(|(interval_ms, members)| round(interval_ms, members)).sum();
        let tasks = Vec::from_iter(threads.iter().map(|thread| &thread.active_tasks.as_ref().unwrap()[0].partitions));
        for thread in &threads {
            let table = thread.partitions_by_user_endpoint.as_ref().unwrap();
            assert_eq!(Vec::from_iter(table.iter().map(|entry| &entry.active[0].partitions)), tasks);
        }
        cost
    });
    println!("{few} and {many} allocations");
    assert!(many <= 15.0 * few, "{few} allocations, and {many} with ten times the endpoints");
}
