//! Streams groups in single situations: topics, statuses, refusals, commits, static members, and changes of kind.

use coreline_wire::ErrorCode;
use coreline_wire::message::streams_group_heartbeat::{
    CopartitionGroup, Endpoint, InternalTopic, KeyValue, Status, StreamsGroupHeartbeatRequest as Request,
    StreamsGroupHeartbeatResponse as Response, Subtopology, TaskIds, Topology,
};

use super::{GROUP, World};
use crate::group::streams::TASKS_MAX;
use crate::group::streams::record::Target;
use crate::messages::{
    GroupRequest, GroupResponse, JoinGroup, OffsetCommit, PartitionCommit, StreamsAnswer, StreamsHeartbeat, TopicCommit,
};

/// A join in a process of its own. Subtopology 0 repartitions `a` into `r`; 1 joins that with `b` and has the changelog `c`.
pub(super) fn join(member: &str) -> Request {
    let internal = |name: &str| vec![InternalTopic { name: name.into(), ..Default::default() }];
    let part = |id: &str, source: &str| Subtopology { id: id.into(), source_topics: vec![source.into()], ..Default::default() };
    let copartition_groups = vec![CopartitionGroup { source_topics: vec![0], repartition_source_topics: vec![0], ..Default::default() }];
    let subtopologies = vec![
        Subtopology { repartition_sink_topics: vec!["r".into()], ..part("0", "a") },
        Subtopology { repartition_source_topics: internal("r"), changelog_topics: internal("c"), copartition_groups, ..part("1", "b") },
    ];
    Request {
        topology: Some(Topology { epoch: 0, subtopologies }),
        rebalance_timeout_ms: 60_000,
        ..report(member, 0, Some(Default::default()))
    }
}

pub(super) fn report(member: &str, member_epoch: i32, tasks: Option<(Vec<TaskIds>, Vec<TaskIds>)>) -> Request {
    let (warmup_tasks, (active_tasks, standby_tasks)) = (tasks.is_some().then(Vec::new), tasks.unzip());
    Request {
        group_id: GROUP.into(),
        member_id: member.into(),
        member_epoch,
        active_tasks,
        standby_tasks,
        warmup_tasks,
        ..Default::default()
    }
}

fn confirm(told: &Response) -> Request {
    report(&told.member_id, told.member_epoch, told.active_tasks.clone().zip(told.standby_tasks.clone()))
}

pub(super) fn heartbeat(request: Request) -> GroupRequest {
    GroupRequest::StreamsHeartbeat(StreamsHeartbeat { request, ..Default::default() }.into())
}

fn part(request: &mut Request, index: usize) -> &mut Subtopology {
    &mut request.topology.as_mut().unwrap().subtopologies[index]
}

fn codes(response: &Response) -> Vec<i8> {
    response.status.iter().flatten().map(|status| status.code).collect()
}

impl World {
    pub(super) fn with_tasks(stateless: i32, stateful: i32) -> World {
        World::new(&[("a", stateless), ("b", stateful), ("r", stateful), ("c", stateful)])
    }

    fn answer(&mut self, request: Request) -> StreamsAnswer {
        let GroupResponse::StreamsHeartbeat(answer) = self.call(heartbeat(request)) else { panic!() };
        *answer
    }

    fn beat(&mut self, request: Request) -> Response {
        self.answer(request).response
    }

    fn target(&self, member: &str) -> Target {
        (*self.machine.images().next().unwrap().streams[GROUP].target_of(member)).clone()
    }

    fn commit(&mut self, member: &str, generation_id: i32, partition: i32) -> ErrorCode {
        let partitions = vec![PartitionCommit { partition, ..Default::default() }];
        let (group_id, topics) = (GROUP.into(), vec![TopicCommit { name: "b".into(), partitions, ..Default::default() }]);
        let request = OffsetCommit { group_id, member_id: member.into(), generation_id, topics, ..Default::default() };
        let request = GroupRequest::Commit(OffsetCommit { reports_missing_group: true, retention_ms: -1, ..request });
        let GroupResponse::Commit(answer) = self.call(request) else { panic!() };
        answer.topics[0].1[0].1
    }
}

#[test]
fn a_group_says_what_it_waits_for() {
    let mut world = World::new(&[("a", 5)]);
    world.set("streams.initial.rebalance.delay.ms", 3_000);
    assert_eq!(codes(&world.beat(join("m"))), [Status::ASSIGNMENT_DELAYED, Status::MISSING_SOURCE_TOPICS]);
    world.pass(3_000);
    world.resize("b", 2);
    let StreamsAnswer { response, missing_topics, .. } = world.answer(report("m", 1, None));
    assert_eq!(missing_topics.iter().map(|topic| (&*topic.name, topic.partitions)).collect::<Vec<_>>(), [("c", 2), ("r", 2)]);
    assert_eq!((codes(&response), world.listed()), (vec![Status::MISSING_INTERNAL_TOPICS], Some(("streams", "NotReady"))));
    world.resize("r", 2);
    world.resize("c", 3);
    let response = world.beat(confirm(&response));
    assert_eq!(codes(&response), [Status::INCORRECTLY_PARTITIONED_TOPICS]);
    world.resize("c", 2);
    let told = world.beat(Request { user_endpoint: Some(Endpoint::default()), ..confirm(&response) });
    let served = told.partitions_by_user_endpoint.as_ref().unwrap()[0].active.iter().map(|topic| (&*topic.topic, topic.partitions.len()));
    assert_eq!((codes(&told), served.collect()), (vec![], vec![("a", 5), ("b", 2), ("r", 2)]));
    let calm = world.beat(Request { endpoint_information_epoch: told.endpoint_information_epoch, ..confirm(&told) });
    assert_eq!((calm.active_tasks, calm.partitions_by_user_endpoint, world.listed()), (None, None, Some(("streams", "Stable"))));

    world.beat(join("n"));
    world.beat(Request { shutdown_application: true, ..report("n", -1, None) });
    assert_eq!(codes(&world.beat(confirm(&told))), [Status::SHUTDOWN_APPLICATION]);
    world.beat(report("m", -1, None));
    let mut other = join("m");
    part(&mut other, 1).repartition_source_topics[0].partitions = 4;
    assert_eq!(codes(&world.beat(other)), [Status::ASSIGNMENT_DELAYED, Status::INCORRECTLY_PARTITIONED_TOPICS]);
}

#[test]
fn refused_heartbeats_change_nothing() {
    use ErrorCode::{FencedMemberEpoch, GroupMaxSizeReached, InvalidRequest, StreamsInvalidTopology, UnknownMemberId};
    let mut world = World::with_tasks(2, 2);
    let flaws: [(fn(&mut Request), ErrorCode); 11] = [
        (|r| r.topology = None, InvalidRequest),
        (|r| r.standby_tasks = None, InvalidRequest),
        (|r| r.rebalance_timeout_ms = -1, InvalidRequest),
        (|r| r.client_tags = Some(vec![KeyValue { key: "k".repeat(30_000), value: String::new() }; 40]), InvalidRequest),
        (|r| part(r, 0).source_topic_regex.push("a.*".into()), InvalidRequest),
        (|r| part(r, 0).id = "1".into(), StreamsInvalidTopology),
        (|r| part(r, 0).source_topics.clear(), StreamsInvalidTopology),
        (|r| part(r, 0).source_topics.push("__consumer_offsets".into()), StreamsInvalidTopology),
        (|r| part(r, 0).repartition_sink_topics.clear(), StreamsInvalidTopology),
        (|r| part(r, 1).copartition_groups[0].source_topics.push(-1), StreamsInvalidTopology),
        (|r| part(r, 1).changelog_topics[0].partitions = 2, StreamsInvalidTopology),
    ];
    for (case, (spoil, error)) in flaws.into_iter().enumerate() {
        let mut request = join("m");
        spoil(&mut request);
        assert_eq!((world.beat(request).error, world.listed(), world.log.len()), (error, None, 0), "case {case}");
    }
    (0..12).for_each(|id| assert!(world.beat(join(&id.to_string())).error.is_ok()));
    let (written, mut changed) = (world.log.len(), join("0"));
    part(&mut changed, 1).changelog_topics.clear();
    let no_task = Some((vec![TaskIds { subtopology: "0".into(), partitions: vec![2] }], vec![]));
    let errors = [join("m"), changed, report("0", 2, no_task), report("0", 3, None), report("m", 2, None)].map(|r| world.beat(r).error);
    assert_eq!(
        (errors, world.log.len()),
        ([GroupMaxSizeReached, InvalidRequest, InvalidRequest, FencedMemberEpoch, UnknownMemberId], written)
    );
}

#[test]
fn the_largest_topology_can_be_written() {
    let mut world = World::with_tasks(2, TASKS_MAX as i32 - 1);
    assert_eq!(world.beat(join("m")).error, ErrorCode::StreamsInvalidTopology);
    world.settings.extend([("streams.num.standby.replicas", "2".into()), ("streams.initial.rebalance.delay.ms", "1".into())]);
    world.resize("a", 1);
    assert_eq!(["m", "n", "o"].map(|member| world.beat(join(member)).member_epoch), [1; 3]);
    world.pass(1);
    assert!(world.beat(report("m", 1, None)).standby_tasks.unwrap()[0].partitions.len() > TASKS_MAX / 2);
}

#[test]
fn an_old_epoch_commits_only_for_tasks_that_the_member_has_kept() {
    let mut world = World::with_tasks(1, 2);
    let first = world.beat(join("m"));
    world.beat(join("n"));
    let revoked = world.beat(confirm(&first));
    assert_eq!(world.commit("m", 2, 1), ErrorCode::None, "until it has given the task up");
    let settled = world.beat(confirm(&revoked));
    world.beat(report("n", -1, None));
    assert_eq!(world.beat(confirm(&settled)).member_epoch, 4);
    world.reload();
    let (ok, stale) = (ErrorCode::None, ErrorCode::StaleMemberEpoch);
    assert_eq!([(2, 0), (2, 1), (4, 1), (5, 0)].map(|(epoch, partition)| world.commit("m", epoch, partition)), [ok, stale, ok, stale]);
    assert_eq!([world.commit("n", 3, 1), world.commit("", -1, 0)], [ErrorCode::UnknownMemberId; 2]);
}

#[test]
fn a_member_that_keeps_revoked_tasks_is_removed() {
    let mut world = World::with_tasks(1, 2);
    let first = world.beat(join("m"));
    world.beat(join("n"));
    let errors = [0, 30_000, 30_000].map(|ms| {
        world.pass(ms);
        world.beat(confirm(&first)).error
    });
    assert_eq!(errors, [ErrorCode::None, ErrorCode::None, ErrorCode::UnknownMemberId]);
}

#[test]
fn a_static_member_returns_to_its_tasks() {
    let (mut world, named) = (World::with_tasks(1, 2), |request| Request { instance_id: Some("i".into()), ..request });
    let first = world.beat(named(join("m")));
    assert_eq!(world.beat(named(join("n"))).error, ErrorCode::UnreleasedInstanceId);
    world.beat(named(report("m", -2, None)));
    let again = world.beat(named(join("n")));
    assert_eq!((again.member_epoch, &again.active_tasks), (first.member_epoch, &first.active_tasks));
    assert_eq!(world.beat(named(confirm(&first))).error, ErrorCode::FencedInstanceId);
}

#[test]
fn a_standby_is_in_another_zone_and_takes_over() {
    let mut world = World::with_tasks(1, 4);
    world.set("streams.num.standby.replicas", 1);
    world.set("streams.rack.aware.assignment.tags", "zone");
    let members = ["x1", "x2", "y1", "y2"];
    let tagged = |id: &str| Request { client_tags: Some(vec![KeyValue { key: "zone".into(), value: id[..1].into() }]), ..join(id) };
    members.iter().for_each(|id| drop(world.beat(tagged(id))));
    let before = members.map(|id| world.target(id));
    let standby_of =
        |owner: usize| before.iter().position(|t| t.standby.get("1").is_some_and(|s| s.is_superset(&before[owner].active["1"]))).unwrap();
    assert_eq!([0, 1, 2, 3].map(|owner| standby_of(owner) / 2), [1, 1, 0, 0]);
    world.beat(report("x1", -1, None));
    world.beat(tagged("x2"));
    assert!(world.target(members[standby_of(0)]).active["1"].is_superset(&before[0].active["1"]));
    (1..4).for_each(|at| assert!(world.target(members[at]).active["1"].is_superset(&before[at].active["1"])));
    assert_eq!(codes(&world.beat(join("z"))), [Status::MISSING_CLIENT_TAGS]);
}

#[test]
fn an_empty_group_changes_its_kind_and_keeps_its_offsets() {
    let mut world = World::with_tasks(1, 1);
    let has_offset = |world: &World| world.machine.images().all(|image| image.offset(GROUP, "b", 0).is_some());
    let classic = JoinGroup { group_id: GROUP.into(), session_timeout_ms: 9_000, requires_known_member_id: true, ..Default::default() };
    let classic = GroupRequest::Join(JoinGroup { protocol_type: "consumer".into(), protocols: vec![Default::default()], ..classic });
    world.commit("", -1, 0);
    world.beat(join("m"));
    assert_eq!(world.call(classic.clone()), classic.refuse(ErrorCode::InconsistentGroupProtocol));
    assert_eq!(world.share("s", 0, &["a"]).error, ErrorCode::GroupIdNotFound);
    assert_eq!(world.call(GroupRequest::Delete(GROUP.into())), GroupResponse::Deleted(ErrorCode::NonEmptyGroup));
    world.beat(report("m", -1, None));
    assert!(matches!(world.call(classic), GroupResponse::Join(answer) if answer.error == ErrorCode::MemberIdRequired));
    world.reload();
    assert_eq!((world.listed(), has_offset(&world)), (Some(("classic", "Empty")), true));
    world.beat(join("m"));
    world.beat(report("m", -1, None));
    assert_eq!(world.call(GroupRequest::Delete(GROUP.into())), GroupResponse::Deleted(ErrorCode::None));
    assert_eq!((world.listed(), has_offset(&world)), (None, false));
    world.beat(join("m"));
    world.beat(report("m", -1, None));
    world.pass(1_200_000);
    assert_eq!(world.listed(), None, "without offsets it expires");
}
