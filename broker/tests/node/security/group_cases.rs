//! The rights of share groups and streams groups: their requests for the matrix, and the creation of internal topics.

use std::fmt::Debug;
use std::net::Ipv4Addr;

use coreline_cli::Own;
use coreline_wire::ErrorCode;
use coreline_wire::acl::Operation::{self, Create, Delete, Describe, Read};
use coreline_wire::acl::Permission::Allow;
use coreline_wire::acl::ResourceType::{self, Group, Topic};
use coreline_wire::message::describe_share_group_offsets::{AskedGroup, DescribeShareGroupOffsetsRequest};
use coreline_wire::message::flexible::{Flexible, FlexibleRequest};
use coreline_wire::message::streams_group_describe::StreamsGroupDescribeRequest;
use coreline_wire::message::streams_group_heartbeat::{
    InternalTopic, NamedPartitions, StreamsGroupHeartbeatRequest, Subtopology, Topology,
};
use kafka_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, FindCoordinatorRequest, ShareGroupDescribeRequest,
    ShareGroupHeartbeatRequest,
};

use super::asking::{Client, ok, protected, rule, s, until, with};
use super::matrix_cases::{Case, Names, case};

const JOINS: &[(ResourceType, Operation)] = &[(Group, Read), (Topic, Describe)];
const LOOKS: &[(ResourceType, Operation)] = &[(Group, Describe), (Topic, Describe)];

pub(super) fn all() -> Vec<Case> {
    let sharing = |admin: &mut Client, n: &mut Names| {
        until("an assignment", || admin.call(1, &share(*n)).assignment.filter(|assignment| !assignment.topic_partitions.is_empty()));
    };
    let streaming = |admin: &mut Client, n: &mut Names| {
        until("a join", || admin.call(0, &Own(streams(n.group, n.topic, &[]))).0.error.is_ok().then_some(()))
    };
    let idle = |admin: &mut Client, n: &mut Names| {
        until("offsets", || (admin.call(0, &alter(*n)).responses.first()?.partitions[0].error_code == 0).then_some(()))
    };
    let describe_share =
        |n: Names, _| with!(ShareGroupDescribeRequest { group_ids: vec![s(n.group)], include_authorized_operations: true });
    let describe_streams = |n: Names| StreamsGroupDescribeRequest {
        group_ids: vec![n.group.into()],
        include_authorized_operations: true,
        ..Default::default()
    };
    let offsets = |n: Names| {
        let topics = Some(vec![NamedPartitions { topic: n.topic.into(), partitions: vec![0] }]);
        DescribeShareGroupOffsetsRequest { groups: vec![AskedGroup { group_id: n.group.into(), topics, wants_finished: false }] }
    };
    let delete = |n: Names, _| {
        let topic = with!(DeleteShareGroupOffsetsRequestTopic { topic_name: s(n.topic) });
        with!(DeleteShareGroupOffsetsRequest { group_id: s(n.group), topics: vec![topic] })
    };
    vec![
        case("", JOINS, |n, _| share(n).with_member_epoch(-9)),
        own(JOINS, |n| StreamsGroupHeartbeatRequest { rebalance_timeout_ms: -1, ..streams(n.group, n.topic, &[]) }),
        Case { group: "m-sharing", prepare: sharing, ..case("", LOOKS, describe_share) },
        Case { group: "m-streaming", prepare: streaming, ..own(LOOKS, describe_streams) },
        Case { group: "m-idle", prepare: idle, ..own(LOOKS, offsets) },
        Case { group: "m-idle", prepare: idle, ..case("", &[(Group, Read), (Topic, Read)], |n, _| alter(n)) },
        Case { group: "m-idle", prepare: idle, ..case("", &[(Group, Delete), (Topic, Read)], delete) },
    ]
}

/// A case with a codec of the wire crate. Its errors are written as those of the others.
fn own<R: FlexibleRequest<Response: Debug> + Debug + 'static>(
    needs: &'static [(ResourceType, Operation)],
    request: fn(Names) -> R,
) -> Case {
    let ask = Box::new(move |client: &mut Client, names, version| {
        client.send_body(R::API.code(), version, &request(names).encoded(version));
        let text = format!("{:?}", R::Response::decode(&client.receive_body(R::API.code(), version), version).unwrap());
        ErrorCode::ALL
            .iter()
            .fold(text, |text, error| text.replace(&format!("error: {error:?},"), &format!("error_code: {},", error.code())))
    });
    Case { ask, ..case("", needs, move |names, _| Own(request(names))) }
}

fn share(n: Names) -> ShareGroupHeartbeatRequest {
    with!(ShareGroupHeartbeatRequest {
        group_id: s(n.group),
        member_id: s("MkU3OEVBNTcwNTJENDM2Qg"),
        subscribed_topic_names: Some(vec![s(n.topic)])
    })
}

fn alter(n: Names) -> AlterShareGroupOffsetsRequest {
    let topic = with!(AlterShareGroupOffsetsRequestTopic { topic_name: s(n.topic), partitions: vec![Default::default()] });
    with!(AlterShareGroupOffsetsRequest { group_id: s(n.group), topics: vec![topic] })
}

fn streams(group: &str, source: &str, changelogs: &[&str]) -> StreamsGroupHeartbeatRequest {
    let changelog_topics = changelogs.iter().map(|name| InternalTopic { name: name.to_string(), ..Default::default() }).collect();
    let part = Subtopology { id: "0".into(), source_topics: vec![source.into()], changelog_topics, ..Default::default() };
    StreamsGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: "thread".into(),
        process_id: Some("process".into()),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![part] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        client_tags: Some(Vec::new()),
        ..Default::default()
    }
}

#[test]
fn internal_topics_are_created_with_the_rights_of_the_member() {
    let (data, host) = (coreline_testkit::dir(), Ipv4Addr::new(127, 0, 0, 2));
    let (broker, mut admin) = protected(data.path(), &["group.streams.initial.rebalance.delay.ms=0"]);
    admin.topic("in");
    admin.add_acls(&[rule(host, Allow, Read, Group, "app"), rule(host, Allow, Describe, Topic, "*")]);
    admin.call(3, &with!(FindCoordinatorRequest { key: s("app") }));
    let (mut app, join) = (Client::new(broker.addr, host), Own(streams("app", "in", &["app-log"])));
    let status = until("a status", || app.call(1, &join).0.status?.pop());
    assert!(status.detail.contains("Cannot create app-log: Not authorized") && admin.topic_id("app-log").is_none(), "{status:?}");
    admin.add_acls(&[rule(host, Allow, Create, Topic, "app-*")]);
    until("a task", || app.call(1, &join).0.active_tasks?.pop());
    assert!(admin.topic_id("app-log").is_some() && ok(broker.addr, "group members app").contains("0_0"));
}
