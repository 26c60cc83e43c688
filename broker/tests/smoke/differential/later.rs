//! Versions that are newer than the protocol crate: OffsetCommit and OffsetFetch v10 and TxnOffsetCommit v6 (topics by id), DescribeLogDirs
//! v5 (cordoned directories), ApiVersions v5 and DeleteGroups v3.

use bytes::{Buf, Bytes};
use coreline_wire::api::ApiKey;
use coreline_wire::message::flexible::Flexible;
use coreline_wire::message::offset_commit::{OffsetCommitPartition, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic};
use coreline_wire::message::offset_fetch::{OffsetFetchGroup, OffsetFetchRequest, OffsetFetchResponse};
use coreline_wire::message::{api_versions, delete_groups, txn_offset_commit};
use coreline_wire::{Decoder, TopicId};
use kafka_protocol::messages::{
    DeleteGroupsRequest, DeleteTopicsRequest, DescribeLogDirsRequest, DescribeLogDirsResponse, MetadataRequest, TxnOffsetCommitRequest,
    delete_topics_request as dt, describe_log_dirs_response as dl,
};
use kafka_protocol::protocol::{Decodable, Encodable};

use super::session::Session;

/// The answer in version 5: as in version 4, with one more field at the end of each directory. There it reads as the number of tags.
fn read_dirs(mut body: Bytes) -> DescribeLogDirsResponse {
    let mut response = DescribeLogDirsResponse::default().with_throttle_time_ms(body.get_i32()).with_error_code(body.get_i16());
    for _ in 1..body.get_u8() {
        // A true would be read as one tag, and fail.
        response.results.push(dl::DescribeLogDirsResult::decode(&mut body, 4).expect("not cordoned"));
        assert_eq!(body.get_u8(), 0, "no tags");
    }
    assert!(body.get_u8() == 0 && body.is_empty(), "no tags, and the end");
    response
}

/// Asks for log directories in version 5; none is cordoned.
pub fn ask_dirs(
    session: &mut Session,
    case: &str,
    request: &DescribeLogDirsRequest,
    tell: impl FnOnce(&Session, &DescribeLogDirsResponse) -> String,
) {
    let write = |out: &mut Vec<u8>| request.encode(out, 4).expect("as version 4");
    session.ask_own(case, ApiKey::DescribeLogDirs, 5, write, |session, body| tell(session, &read_dirs(body)));
}

fn ask_commit(session: &mut Session, case: &str, request: &OffsetCommitRequest) {
    session.ask_own(&format!("by id: {case}"), ApiKey::OffsetCommit, 10, |out| request.write(out, 10), |_, body| tell_commit(body));
}

fn ask_fetch(session: &mut Session, case: &str, groups: Vec<OffsetFetchGroup>, require_stable: bool) {
    let request = OffsetFetchRequest { groups, require_stable };
    session.ask_own(&format!("by id: {case}"), ApiKey::OffsetFetch, 10, |out| request.write(out, 10), |_, body| tell_fetch(body));
}

/// All of this file but log directories.
pub fn cases(session: &mut Session) {
    let id = TopicId(session.create("by-id", 2, &[]).into_bytes());
    commits(session, id);
    fetches(session, id);
    let request = commit(session, "leaving", vec![topic(id, 0, 1, None)]);
    ask_commit(session, "before the deletion", &request);
    let names = [request.group_id.clone().into()].map(kafka_protocol::messages::GroupId);
    for case in ["a group", "again"] {
        let write = |out: &mut Vec<u8>| DeleteGroupsRequest::default().with_groups_names(names.to_vec()).encode(out, 2).expect("as v2");
        session.ask_own(case, ApiKey::DeleteGroups, 3, write, |_, body| {
            format!("{:?}", delete_groups::DeleteGroupsResponse::decode(&body, 3).map(|answer| answer.results))
        });
    }
    deleted(session, id);
    addressed(session);
}

fn addressed(session: &mut Session) {
    let here = session.call(12, &MetadataRequest::default()).expect("an answer");
    for (cluster, cluster_id) in [("this", here.cluster_id.as_deref()), ("another", Some("other")), ("no", None)] {
        for (node, node_id) in [("this", here.brokers[0].node_id.0), ("another", 77), ("no", -1)] {
            let request = api_versions::ApiVersionsRequest {
                software_name: "a".into(),
                software_version: "1".into(),
                cluster_id: cluster_id.map(Into::into),
                node_id,
            };
            let tell = |_: &Session, mut body: Bytes| format!("{}, with APIs: {}", body.get_i16(), body.get_u8() > 1);
            session.ask_own(&format!("{cluster} cluster, {node} node"), ApiKey::ApiVersions, 5, |out| request.write(out, 5), tell);
        }
    }
}

/// Asks the same in version 6.
pub fn ask_txn_commit(session: &mut Session, case: &str, named: &TxnOffsetCommitRequest) {
    let known = session.call(12, &MetadataRequest::default().with_topics(None)).expect("an answer").topics;
    let topics = named.topics.iter().map(|asked| {
        let id = known.iter().find(|t| t.name.as_ref() == Some(&asked.name)).map_or(NOBODY, |t| TopicId(t.topic_id.into_bytes()));
        let partitions = asked
            .partitions
            .iter()
            .flat_map(|p| topic(id, p.partition_index, p.committed_offset, p.committed_metadata.as_deref()).partitions);
        OffsetCommitTopic { topic_id: id, partitions: partitions.collect() }
    });
    let request = txn_offset_commit::TxnOffsetCommitRequest {
        transactional_id: named.transactional_id.to_string(),
        producer_id: named.producer_id.0,
        producer_epoch: named.producer_epoch,
        commit: OffsetCommitRequest {
            group_id: named.group_id.to_string(),
            generation_id_or_member_epoch: named.generation_id,
            member_id: named.member_id.to_string(),
            group_instance_id: named.group_instance_id.as_deref().map(Into::into),
            topics: topics.collect(),
        },
    };
    let id = request.commit.topics.first().map_or(NOBODY, |topic| topic.topic_id).to_string();
    session.ask_own(case, ApiKey::TxnOffsetCommit, 6, |out| request.write(out, 6), |_, body| tell_commit(body).replace(&id, "asked"));
}

const NOBODY: TopicId = TopicId([0x5a; 16]);

fn topic(id: TopicId, partition: i32, offset: i64, metadata: Option<&str>) -> OffsetCommitTopic {
    let partition = OffsetCommitPartition { index: partition, offset, leader_epoch: -1, metadata: metadata.map(Into::into) };
    OffsetCommitTopic { topic_id: id, partitions: vec![partition] }
}

fn commit(session: &Session, group: &str, topics: Vec<OffsetCommitTopic>) -> OffsetCommitRequest {
    OffsetCommitRequest { group_id: session.group_name(group), generation_id_or_member_epoch: -1, topics, ..Default::default() }
}

/// Topics by whether they are known and partitions by number: Kafka's order is that of a hash map.
fn tell_commit(body: Bytes) -> String {
    let mut response: OffsetCommitResponse = whole(&body);
    response.topics.iter_mut().for_each(|t| t.partitions.sort_by_key(|(partition, _)| *partition));
    response.topics.sort_by_key(|t| (t.topic_id == NOBODY, t.topic_id.is_zero()));
    shown(format!("{response:?}"))
}

/// Reads an answer in version 10 to its last byte.
fn whole<T: Flexible>(body: &[u8]) -> T {
    let mut decoder = Decoder::new(body);
    let answer = T::read(&mut decoder, 10).expect("an answer");
    decoder.finish().expect("nothing follows it");
    answer
}

fn shown(text: String) -> String {
    text.replace(&format!("{NOBODY}"), "nobody").replace(&format!("{}", TopicId::ZERO), "zero")
}

fn commits(session: &mut Session, id: TopicId) {
    session.mask(&id.to_string(), "known");
    for (case, id, partition, offset, metadata) in [
        ("simple", id, 0, 5, Some("note")),
        ("null metadata", id, 1, 6, None),
        ("unknown topic", NOBODY, 0, 5, Some("")),
        ("zero topic", TopicId::ZERO, 0, 5, Some("")),
        ("unknown partition", id, 9, 5, Some("")),
        ("partition -1", id, -1, 5, Some("")),
        ("offset -1", id, 0, -1, Some("")),
        ("offset -2", id, 0, -2, Some("")),
        ("metadata too large", id, 0, 5, Some(&*"x".repeat(4097))),
    ] {
        let request = commit(session, "by-id", vec![topic(id, partition, offset, metadata)]);
        ask_commit(session, case, &request);
        session.reconnect();
    }
    let member = |request: OffsetCommitRequest, epoch| OffsetCommitRequest {
        member_id: "m".into(),
        generation_id_or_member_epoch: epoch,
        ..request
    };
    for (case, group, epoch) in [
        ("unknown member", "by-id", 3),
        ("unknown member of an unknown group", "by-id-none", 3),
        ("member without generation", "by-id", -1),
    ] {
        let request = member(commit(session, group, vec![topic(id, 0, 5, None)]), epoch);
        ask_commit(session, case, &request);
        let request = member(commit(session, group, vec![topic(id, 0, 5, None), topic(NOBODY, 1, 5, None)]), epoch);
        ask_commit(session, &format!("{case}, one topic unknown"), &request);
    }
    for (case, topics) in [("no topics", vec![]), ("empty group", vec![topic(id, 0, 5, None)])] {
        let request = commit(session, if case == "empty group" { "" } else { "by-id" }, topics);
        ask_commit(session, case, &request);
    }
    let mut good = topic(id, 0, 7, Some("seven"));
    good.partitions.push(OffsetCommitPartition { index: 5, ..good.partitions[0].clone() });
    good.partitions[0].leader_epoch = 3;
    let request = commit(session, "by-id", vec![topic(NOBODY, 0, 1, None), good]);
    ask_commit(session, "good and bad", &request);
}

fn asked(session: &Session, group: &str, topics: Option<&[(TopicId, &[i32])]>) -> OffsetFetchGroup {
    let topics = topics.map(|topics| topics.iter().map(|(id, partitions)| (*id, partitions.to_vec())).collect());
    OffsetFetchGroup { group_id: session.group_name(group), member_id: None, member_epoch: -1, topics }
}

/// As [`tell_commit`].
fn tell_fetch(body: Bytes) -> String {
    let mut response: OffsetFetchResponse = whole(&body);
    for group in &mut response.groups {
        group.topics.iter_mut().for_each(|(_, partitions)| partitions.sort_by_key(|p| p.index));
        group.topics.sort_by_key(|(id, _)| (*id == NOBODY, id.is_zero()));
    }
    shown(format!("{response:?}"))
}

fn fetches(session: &mut Session, id: TopicId) {
    let known: &[(TopicId, &[i32])] = &[(id, &[0, 1, 7])];
    let mixed: &[(TopicId, &[i32])] = &[(NOBODY, &[0, 3]), (id, &[1, 0])];
    for (case, groups) in [
        ("known", vec![("by-id", Some(known))]),
        ("known and unknown topic", vec![("by-id", Some(mixed))]),
        ("zero topic", vec![("by-id", Some(&[(TopicId::ZERO, &[0][..])][..]))]),
        ("two groups", vec![("by-id", Some(known)), ("by-id-none", Some(mixed))]),
        ("all topics", vec![("by-id", None), ("by-id-none", None)]),
        ("no topics", vec![("by-id", Some(&[][..]))]),
        ("no groups", vec![]),
        ("empty group", vec![("", Some(mixed))]),
    ] {
        let groups = groups.into_iter().map(|(group, topics)| asked(session, group, topics)).collect();
        ask_fetch(session, case, groups, false);
        session.reconnect();
    }
    let group = OffsetFetchGroup { member_id: Some("m".into()), member_epoch: 4, ..asked(session, "by-id", Some(mixed)) };
    ask_fetch(session, "stable, with member epoch", vec![group], true);
}

/// A topic's offsets are gone with it, its id is unknown, and a new topic of its name has none.
fn deleted(session: &mut Session, id: TopicId) {
    let topic = dt::DeleteTopicState::default().with_name(Some(session.topic("by-id")));
    session.call(6, &DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000));
    session.settle();
    let one: &[(TopicId, &[i32])] = &[(id, &[0])];
    let request = commit(session, "by-id", vec![self::topic(id, 0, 5, None)]);
    ask_commit(session, "deleted topic", &request);
    let group = asked(session, "by-id", Some(one));
    ask_fetch(session, "deleted topic", vec![group], false);
    let group = asked(session, "by-id", None);
    ask_fetch(session, "all topics, one deleted", vec![group], false);
    let next = TopicId(session.create("by-id", 1, &[]).into_bytes());
    session.mask(&next.to_string(), "next");
    let both: &[(TopicId, &[i32])] = &[(next, &[0]), (id, &[0])];
    let group = asked(session, "by-id", Some(both));
    ask_fetch(session, "new topic of the name", vec![group], false);
}
