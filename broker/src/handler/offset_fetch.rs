//! OffsetFetch (key 9, v1-10): the committed offsets of groups.
//!
//! - v2: null for all topics; an error for the whole request
//! - v5: leader epochs (KIP-320)
//! - v6: flexible
//! - v7: RequireStable (KIP-447): UNSTABLE_OFFSET_COMMIT for a partition with an offset of an open transaction
//! - v8: several groups (KIP-709)
//! - v9: member epochs (KIP-848); consumer groups check them and return STALE_MEMBER_EPOCH
//! - v10: topic ids; unknown ones return UNKNOWN_TOPIC_ID
//!
//! Partitions without a committed offset return offset -1 without an error, even if the group does not exist. Diverges: one that was
//! added after the group's first offset in its topic returns its log start offset, and after an undelete or a switch, one that a member
//! was reading returns the offset at which that member had begun.

use std::rc::Rc;

use bytes::Bytes;
use coreline_coordinator::cluster::Cluster;
use coreline_coordinator::messages::{FetchAnswer, FetchedOffset, OffsetFetch};
use coreline_coordinator::partition::partition_of;
use coreline_dataplane::request::{HandlerResult, RequestContext, Response};
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::Shard;
use coreline_metadata::MetadataImage;
use coreline_metadata::image::GROUP_OFFSETS_TOPIC;
use coreline_wire::TopicId;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::flexible::Flexible;
use coreline_wire::message::offset_fetch as by_id;
use hashbrown::HashSet;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{GroupId, OffsetFetchRequest, OffsetFetchResponse, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::codec;

/// First version with several groups.
const BATCHED_VERSION: i16 = 8;
/// First version with an error for the whole request.
const TOP_ERROR_VERSION: i16 = 2;

/// Returns committed offsets.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    if ctx.api_version >= by_id::VERSION {
        return handle_by_id(shard, ctx, body).await;
    }
    let request: OffsetFetchRequest = codec::decode(ctx, body)?;
    let (gate, forbidden) = (shard.gate(ctx), ErrorCode::TopicAuthorizationFailed.code());
    if ctx.api_version < BATCHED_VERSION {
        let asked = one_group(request);
        let answer = fetch(shard, ctx, &gate, asked.clone()).await;
        let is_ok = answer.error.is_ok();
        let mut response = respond_one(asked, answer, ctx.api_version);
        for topic in response.topics.iter_mut().filter(|topic| is_ok && !gate.topic(&topic.name)) {
            topic.partitions.iter_mut().for_each(|partition| partition.error_code = forbidden);
        }
        return codec::encode(ctx, &response);
    }
    let mut groups = Vec::new();
    for asked in several_groups(request) {
        let group_id = asked.group_id.clone();
        groups.push((group_id, fetch(shard, ctx, &gate, asked).await));
    }
    let mut response = respond_several(groups);
    for topic in response.groups.iter_mut().flat_map(|group| &mut group.topics).filter(|topic| !gate.topic(&topic.name)) {
        topic.partitions.iter_mut().for_each(|partition| partition.error_code = forbidden);
    }
    codec::encode(ctx, &response)
}

/// Asks the coordinator. Topics that the client may not describe have no offsets, and are left out unless the request names them.
async fn fetch(shard: &Rc<Shard>, ctx: &RequestContext, gate: &Gate<'_>, asked: OffsetFetch) -> FetchAnswer {
    if let Some(error) = gate.refusal(ResourceType::Group, &asked.group_id) {
        return FetchAnswer { error, topics: Vec::new() };
    }
    let (is_named, gate) = (asked.topics.is_some(), gate.quiet());
    // A consumer that came early would take a missing or outdated offset for its position. Tools that list all offsets get them.
    let names_closed = asked.topics.iter().flatten().any(|(name, _)| shard.image().is_closed(name) && gate.topic(name));
    // A standby can be read by groups too, which only cannot commit.
    if names_closed && shard.image().standby().is_none() && !shard.is_importer(ctx) {
        return FetchAnswer { error: ErrorCode::CoordinatorLoadInProgress, topics: Vec::new() };
    }
    let group_id = asked.group_id.clone();
    let client = is_named.then(|| client_key(ctx));
    let locked = Some(shard.image()).filter(|image| !is_named && image.standby().is_some()).map(Cluster::new);
    let mut answer = shard.groups.fetch(OffsetFetch { client, locked, ..asked }).await;
    // After NOT_COORDINATOR, librdkafka never asks for these offsets again, and its consumer reads nothing. It retries the other code.
    // Other clients keep NOT_COORDINATOR, so that they look for another coordinator if this node is cut off.
    if answer.error == ErrorCode::NotCoordinator && ctx.uses_librdkafka() && is_named_as_coordinator(shard, &group_id) {
        answer.error = ErrorCode::CoordinatorLoadInProgress;
    }
    answer.topics.retain(|(name, _)| is_named || gate.topic(name));
    for (_, partitions) in answer.topics.iter_mut().filter(|(name, _)| is_named && !gate.topic(name)) {
        partitions.iter_mut().for_each(|offset| *offset = FetchedOffset::none(offset.partition));
    }
    coreline_dataplane::shard::group::log_starts::fill_in(shard, &group_id, &mut answer).await;
    answer
}

/// The sender of a request, as the coordinator knows its members.
pub(super) fn client_key(ctx: &RequestContext) -> u64 {
    coreline_coordinator::messages::client_key(ctx.client_id.as_deref().unwrap_or_default(), &format!("/{}", ctx.peer.ip()))
}

/// True if this node's metadata gives the group to this node, although the node may doubt it (`shard/group/fence.rs`).
fn is_named_as_coordinator(shard: &Shard, group_id: &str) -> bool {
    let image = shard.image();
    let Some(topic) = image.topic_by_name(GROUP_OFFSETS_TOPIC) else { return false };
    let partition = topic.partition(partition_of(group_id, topic.partitions.len() as i32));
    partition.is_some_and(|partition| partition.leader == shard.node_id())
}

async fn handle_by_id(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request = codec::decode_own(ctx, &body, by_id::OffsetFetchRequest::decode)?;
    let (gate, mut groups) = (shard.gate(ctx), Vec::with_capacity(request.groups.len()));
    for group in request.groups {
        let asked = group_by_id(&group, request.require_stable, &shard.image());
        let mut answer = fetch(shard, ctx, &gate, asked).await;
        // The id of a topic that the client may not describe is unknown.
        answer.topics.retain(|(name, _)| gate.topic(name));
        groups.push(respond_by_id(group, answer, &shard.image()));
    }
    Ok(Response::Frame(Bytes::from(by_id::OffsetFetchResponse { throttle_time_ms: 0, groups }.encoded(by_id::VERSION)).into()))
}

/// The request for the coordinator, without unknown ids.
fn group_by_id(group: &by_id::OffsetFetchGroup, require_stable: bool, image: &MetadataImage) -> OffsetFetch {
    let named = |(id, partitions): &(TopicId, Vec<i32>)| Some((image.live_topic(*id)?.name.to_string(), partitions.clone()));
    OffsetFetch {
        group_id: group.group_id.to_string(),
        member_id: group.member_id.clone(),
        member_epoch: group.member_epoch,
        topics: group.topics.as_ref().map(|topics| topics.iter().filter_map(named).collect()),
        require_stable,
        ..OffsetFetch::default()
    }
}

/// Builds the response by id. Topics deleted meanwhile are unknown too.
fn respond_by_id(group: by_id::OffsetFetchGroup, answer: FetchAnswer, image: &MetadataImage) -> by_id::OffsetFetchGroupResponse {
    let mut response = by_id::OffsetFetchGroupResponse { group_id: group.group_id, error_code: answer.error, ..Default::default() };
    if !answer.error.is_ok() {
        return response;
    }
    let mut topics = Vec::with_capacity(answer.topics.len());
    for (name, partitions) in answer.topics {
        if let Some(topic) = image.topic_by_name(&name) {
            topics.push((topic.id, partitions.into_iter().map(partition_by_id).collect()));
        }
    }
    // Without a list, all topics come from the group and are known.
    let known: HashSet<TopicId> = topics.iter().map(|(id, _)| *id).collect();
    for (id, partitions) in group.topics.into_iter().flatten().filter(|(id, _)| !known.contains(id)) {
        let unknown = |index: i32| by_id::OffsetFetchPartition {
            error_code: ErrorCode::UnknownTopicId,
            ..partition_by_id(FetchedOffset::none(index))
        };
        topics.push((id, partitions.into_iter().map(unknown).collect()));
    }
    response.topics = topics;
    response
}

fn partition_by_id(p: FetchedOffset) -> by_id::OffsetFetchPartition {
    let metadata = Some(p.metadata);
    by_id::OffsetFetchPartition {
        index: p.partition,
        offset: p.offset.get(),
        leader_epoch: p.leader_epoch.get(),
        metadata,
        error_code: p.error,
    }
}

fn one_group(request: OffsetFetchRequest) -> OffsetFetch {
    OffsetFetch {
        group_id: request.group_id.to_string(),
        member_id: None,
        member_epoch: -1,
        topics: request.topics.map(|topics| topics.into_iter().map(|topic| (topic.name.to_string(), topic.partition_indexes)).collect()),
        require_stable: request.require_stable,
        ..OffsetFetch::default()
    }
}

fn several_groups(request: OffsetFetchRequest) -> impl Iterator<Item = OffsetFetch> {
    let require_stable = request.require_stable;
    request.groups.into_iter().map(move |group| OffsetFetch {
        group_id: group.group_id.to_string(),
        member_id: group.member_id.map(|id| id.to_string()),
        member_epoch: group.member_epoch,
        topics: group.topics.map(|topics| topics.into_iter().map(|topic| (topic.name.to_string(), topic.partition_indexes)).collect()),
        require_stable,
        ..OffsetFetch::default()
    })
}

/// Builds a response for one group. Version 1 can return an error only in the requested partitions.
fn respond_one(asked: OffsetFetch, answer: FetchAnswer, version: i16) -> OffsetFetchResponse {
    let topics = match asked.topics {
        Some(topics) if !answer.error.is_ok() && version < TOP_ERROR_VERSION => {
            topics.into_iter().map(|(name, partitions)| (name, partitions.into_iter().map(FetchedOffset::none).collect())).collect()
        }
        _ => answer.topics,
    };
    let error = answer.error.code();
    let partition = |p: FetchedOffset| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(p.partition)
            .with_committed_offset(p.offset.get())
            .with_committed_leader_epoch(p.leader_epoch.get())
            .with_metadata(Some(StrBytes::from_string(p.metadata)))
            .with_error_code(if p.error.is_ok() { error } else { p.error.code() })
    };
    let topic = |(name, partitions): (String, Vec<FetchedOffset>)| {
        OffsetFetchResponseTopic::default()
            .with_name(TopicName(StrBytes::from_string(name)))
            .with_partitions(partitions.into_iter().map(partition).collect())
    };
    let response = OffsetFetchResponse::default().with_topics(topics.into_iter().map(topic).collect());
    if version < TOP_ERROR_VERSION { response } else { response.with_error_code(error) }
}

fn respond_several(groups: Vec<(String, FetchAnswer)>) -> OffsetFetchResponse {
    let partition = |p: FetchedOffset| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(p.partition)
            .with_committed_offset(p.offset.get())
            .with_committed_leader_epoch(p.leader_epoch.get())
            .with_metadata(Some(StrBytes::from_string(p.metadata)))
            .with_error_code(p.error.code())
    };
    let topic = |(name, partitions): (String, Vec<FetchedOffset>)| {
        OffsetFetchResponseTopics::default()
            .with_name(TopicName(StrBytes::from_string(name)))
            .with_partitions(partitions.into_iter().map(partition).collect())
    };
    let group = |(group_id, answer): (String, FetchAnswer)| {
        OffsetFetchResponseGroup::default()
            .with_group_id(GroupId(StrBytes::from_string(group_id)))
            .with_error_code(answer.error.code())
            .with_topics(answer.topics.into_iter().map(topic).collect())
    };
    OffsetFetchResponse::default().with_groups(groups.into_iter().map(group).collect())
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics};
    use kafka_protocol::protocol::{Decodable, Encodable};

    use super::*;

    fn text(text: &'static str) -> StrBytes {
        StrBytes::from_static_str(text)
    }

    fn answer() -> FetchAnswer {
        let offset = FetchedOffset { offset: 42.into(), leader_epoch: 5.into(), metadata: "note".into(), ..FetchedOffset::none(0) };
        FetchAnswer { error: ErrorCode::None, topics: vec![("t".into(), vec![offset, FetchedOffset::none(1)])] }
    }

    fn through_bytes<T: Encodable + Decodable>(message: &T, version: i16) -> T {
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes, version).unwrap_or_else(|error| panic!("version {version} does not encode: {error}"));
        T::decode(&mut bytes.freeze(), version).unwrap_or_else(|error| panic!("version {version} does not decode: {error}"))
    }

    #[test]
    fn up_to_version_7_one_group_is_asked_and_told() {
        for version in 1..8 {
            let topic = OffsetFetchRequestTopic::default().with_name(TopicName(text("t"))).with_partition_indexes(vec![0, 1]);
            let request = OffsetFetchRequest::default().with_group_id(GroupId(text("g"))).with_topics(Some(vec![topic]));
            let asked = one_group(through_bytes(&request, version));
            assert_eq!((asked.group_id.as_str(), &asked.topics), ("g", &Some(vec![("t".to_owned(), vec![0, 1])])), "version {version}");

            let response = through_bytes(&respond_one(asked.clone(), answer(), version), version);
            let epoch = |epoch| if version >= 5 { epoch } else { -1 };
            let response_topics: Vec<_> = response.topics[0]
                .partitions
                .iter()
                .map(|p| (p.committed_offset, p.committed_leader_epoch, p.metadata.as_ref().map(|m| m.to_string())))
                .collect();
            assert_eq!(response_topics, [(42, epoch(5), Some("note".into())), (-1, -1, Some(String::new()))], "version {version}");

            let refused = FetchAnswer { error: ErrorCode::CoordinatorLoadInProgress, topics: Vec::new() };
            let response = through_bytes(&respond_one(asked, refused, version), version);
            let of_partitions: Vec<i16> = response.topics.iter().flat_map(|t| &t.partitions).map(|p| p.error_code).collect();
            let expected: (i16, &[i16]) = if version < 2 { (0, &[14, 14]) } else { (14, &[]) };
            assert_eq!((response.error_code, &of_partitions[..]), expected, "version {version}");
        }
    }

    #[test]
    fn no_list_of_topics_means_all_from_version_2() {
        for version in 2..8 {
            let request = OffsetFetchRequest::default().with_group_id(GroupId(text("g"))).with_topics(None);
            assert_eq!(one_group(through_bytes(&request, version)).topics, None, "version {version}");
        }
    }

    #[test]
    fn from_version_8_several_groups_are_asked_and_told_each_with_its_error() {
        for version in 8..=9 {
            let topic = OffsetFetchRequestTopics::default().with_name(TopicName(text("t"))).with_partition_indexes(vec![0, 1]);
            let groups = vec![
                OffsetFetchRequestGroup::default().with_group_id(GroupId(text("g"))).with_topics(Some(vec![topic])),
                OffsetFetchRequestGroup::default().with_group_id(GroupId(text("h"))).with_topics(None),
            ];
            let request = OffsetFetchRequest::default().with_groups(groups).with_require_stable(true);
            let asked: Vec<OffsetFetch> = several_groups(through_bytes(&request, version)).collect();
            let shape: Vec<_> = asked.iter().map(|g| (g.group_id.as_str(), g.topics.is_some(), g.require_stable)).collect();
            assert_eq!(shape, [("g", true, true), ("h", false, true)], "version {version}");

            let refused = FetchAnswer { error: ErrorCode::NotCoordinator, topics: Vec::new() };
            let response = through_bytes(&respond_several(vec![("g".into(), answer()), ("h".into(), refused)]), version);
            let response_topics: Vec<_> = response.groups.iter().map(|g| (g.group_id.to_string(), g.error_code, g.topics.len())).collect();
            assert_eq!(response_topics, [("g".into(), 0, 1), ("h".into(), 16, 0)], "version {version}");
            assert_eq!(response.groups[0].topics[0].partitions[0].committed_leader_epoch, 5, "version {version}");
        }
    }

    #[test]
    fn from_version_10_topics_are_named_by_id_and_unknown_ids_are_told() {
        let image = crate::controller::testing::World::with_topics(&["t"]).image;
        let (id, gone) = (image.topic_by_name("t").expect("created").id, TopicId([9; 16]));
        let group = |topics| by_id::OffsetFetchGroup { group_id: "g".into(), member_id: None, member_epoch: -1, topics };
        let some = group(Some(vec![(gone, vec![4]), (id, vec![0, 1])]));
        let asked = group_by_id(&some, true, &image);
        assert_eq!((asked.topics, asked.require_stable), (Some(vec![("t".to_owned(), vec![0, 1])]), true));
        assert_eq!(group_by_id(&group(None), false, &image).topics, None);

        let response_topics = respond_by_id(some.clone(), answer(), &image);
        let shape: Vec<_> = response_topics
            .topics
            .iter()
            .flat_map(|(id, ps)| ps.iter().map(|p| (*id, p.index, p.offset, p.leader_epoch, p.error_code)))
            .collect();
        let none = ErrorCode::None;
        assert_eq!(shape, [(id, 0, 42, 5, none), (id, 1, -1, -1, none), (gone, 4, -1, -1, ErrorCode::UnknownTopicId)]);
        assert_eq!(respond_by_id(group(None), answer(), &image).topics.len(), 1);
        let refused = FetchAnswer { error: ErrorCode::NotCoordinator, topics: Vec::new() };
        let response_topics = respond_by_id(some, refused, &image);
        assert_eq!((response_topics.error_code, response_topics.topics.len()), (ErrorCode::NotCoordinator, 0));
    }
}
