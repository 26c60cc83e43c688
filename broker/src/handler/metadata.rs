//! Metadata (key 3, v0-13): brokers, controller, and topics with their partitions. Creates missing topics if that is allowed.
//!
//! - v0: an empty list of topics means all, and offline replicas are left out; from v1 null means all and empty means none
//! - v4: the client says whether missing topics may be created (before, they may)
//! - v5: offline replicas; v6: LISTENER_NOT_FOUND; v7: leader epochs; v8: authorized operations, flexible from v9
//! - v10: topic ids in the answer; v12: topics asked for by id; v13: an error of the whole answer
//!
//! Diverges: the response includes topics created by this request, ready for use. Kafka first returns UNKNOWN_TOPIC_OR_PARTITION, and
//! clients retry.
//!
//! Diverges: Apache Kafka's Java client gets no entry for an unknown topic id.
//!
//! A standby sends producers back to their bootstrap name (KIP-1102), and all clients just after it was the live site.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coreline_controller::deletion::DeletionRequest;
use coreline_dataplane::request::{HandlerResult, RequestContext, Response};
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::runtime::{clock, compute};
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::Shard;
use coreline_metadata::disks::Disks;
use coreline_metadata::image::{PartitionImage, is_internal_topic};
use coreline_metadata::{MetadataImage, TopicImage, topic_name};
use coreline_wire::acl::ResourceType;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{self, TopicId};
use coreline_wire::message::standby;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic};
use kafka_protocol::messages::{BrokerId, MetadataRequest, MetadataResponse, TopicName};

use super::admin::{OPERATIONS_NOT_ASKED, submit, topic_id, uuid};
use super::codec;
use crate::controller::{ControllerRequest, NewTopic};

/// First version with requests by topic id.
const BY_ID_VERSION: i16 = 12;
/// First version with an error of the whole answer.
const ERROR_VERSION: i16 = 13;
/// How long a response waits for the topics that it creates. After that they are returned as unknown, which clients retry.
const CREATE_WITHIN: Duration = Duration::from_secs(5);
/// A response with more topics and partitions is made on a compute thread. So many take the shard about a quarter of a millisecond.
const ROWS_ON_SHARD_MAX: usize = 1024;
/// Longest wait for the controller to raise leader epochs.
const OUTGROW_WITHIN: Duration = Duration::from_secs(1);
/// How Apache Kafka's own client names itself in ApiVersions.
const JAVA_CLIENT: &str = "apache-kafka-java";

/// Responds from this shard's metadata image, after creating missing topics if that is allowed.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: MetadataRequest = codec::decode(ctx, body)?;
    let (gate, mut not_creatable) = (shard.gate(ctx), BTreeSet::new());
    if request.allow_auto_topic_creation && shard.config.auto_create_topics_enable {
        let (describing, creating) = (gate.quiet(), gate.as_for(ApiKey::CreateTopics));
        let mut missing = missing_topics(&shard.image(), &request);
        missing.retain(|name| describing.topic(name));
        not_creatable.extend(missing.extract_if(.., |name| !creating.topic(name)));
        if !missing.is_empty() {
            create(shard, ctx, missing).await;
        }
    }
    if ctx.uses_librdkafka() {
        outgrow_namesakes(shard, &request).await;
    }
    let rows = rows_of_answer(&shard.image(), &request, ctx.api_version);
    let is_long = rows > ROWS_ON_SHARD_MAX;
    // One long response at a time, so that a flood of them takes neither the shard nor its memory.
    let _first = if is_long { Some(ctx.parked(shard.unread_responses.room()).await) } else { None };
    // Rights may have changed during the waits.
    let (image, gate) = (shard.image(), shard.gate(ctx));
    let mut answer = without_partitions(&image, &request, ctx.api_version, &gate);
    if ctx.principal().is_operator() {
        // The operator socket has no address and leads to this node alone.
        answer.controller_id = BrokerId(shard.node_id().get());
        answer.brokers = vec![MetadataResponseBroker::default().with_node_id(answer.controller_id).with_host("localhost".into())];
    }
    if ctx.connection.client_software.borrow().as_ref().is_some_and(|(name, _)| name == JAVA_CLIENT) {
        // A consumer that subscribes an expression asks by id. An entry without a name throws in its network thread, which then drops
        // the other answers of that moment, a heartbeat's too, and takes no metadata any more. The admin client calls a missing id unknown.
        answer.topics.retain(|topic| topic.name.is_some());
    }
    for topic in &mut answer.topics {
        if let Some(name) = topic.name.as_ref().and_then(|name| not_creatable.get(name.as_str())) {
            *topic = forbidden(name);
        }
    }
    let is_standby = image.standby().is_some() && !shard.is_importer(ctx);
    let is_stray = || ctx.connection.has_produced() || image.has_just_become_standby(coreline_dataplane::time::now_ms());
    if is_standby && ctx.api_version >= ERROR_VERSION && is_stray() {
        answer.error_code = ErrorCode::RebootstrapRequired.code();
    }
    let (version, listener) = (ctx.api_version, Arc::clone(&ctx.connection.listener));
    if is_long {
        let finish = move || {
            add_partitions(&mut answer, &image, version, &listener);
            hide_epochs(&mut answer, is_standby);
            codec::encode_body(ApiKey::Metadata, version, &answer)
        };
        return compute::thread_for(ctx.connection.id).await.run(finish).await.map(Response::Frame);
    }
    add_partitions(&mut answer, &image, version, &listener);
    hide_epochs(&mut answer, is_standby);
    // Made in one turn, encoded in another.
    Pace::new().steps(rows).await;
    codec::encode(ctx, &answer)
}

/// A standby's leader epochs are above those of the live site. A client that has seen them would ignore the leaders there.
fn hide_epochs(answer: &mut MetadataResponse, is_standby: bool) {
    if is_standby {
        answer.topics.iter_mut().flat_map(|topic| &mut topic.partitions).for_each(|partition| partition.leader_epoch = -1);
    }
}

/// Diverges: librdkafka ignores a leader with a lower epoch than it has seen under the name, also of a deleted topic, and would send to
/// the old leader for ever. For all other programs, a new topic stays at Kafka's epoch 0.
async fn outgrow_namesakes(shard: &Shard, request: &MetadataRequest) {
    let image = shard.image();
    let find =
        |asked: &MetadataRequestTopic| image.live_topic(topic_id(asked.topic_id)).or_else(|| image.topic_by_name(asked.name.as_ref()?));
    let low = request.topics.iter().flatten().filter_map(find).filter(|topic| image.epoch_to_outgrow(topic).is_some());
    let ids = BTreeSet::from_iter(low.map(|topic| topic.id));
    if !ids.is_empty() {
        let request = ControllerRequest::Deletion(DeletionRequest::Outgrow(Vec::from_iter(ids)));
        // If this fails, the client's next request repeats it.
        drop(clock::within(OUTGROW_WITHIN, shard.controller.submit(request)).await);
    }
}

fn asks_for_all(request: &MetadataRequest, version: i16) -> bool {
    request.topics.as_ref().is_none_or(|topics| version == 0 && topics.is_empty())
}

/// The most topics and partitions that the response has.
fn rows_of_answer(image: &MetadataImage, request: &MetadataRequest, version: i16) -> usize {
    if asks_for_all(request, version) {
        return image.topic_count() + image.partition_count();
    }
    let find =
        |asked: &MetadataRequestTopic| image.live_topic(topic_id(asked.topic_id)).or_else(|| image.topic_by_name(asked.name.as_ref()?));
    request.topics.iter().flatten().map(|asked| 1 + find(asked).map_or(0, |topic| topic.partitions.len())).sum()
}

/// Whether topics are requested by id. As in Kafka, a single id is enough, and topics without an id are then omitted.
fn asks_by_id(request: &MetadataRequest) -> bool {
    request.topics.iter().flatten().any(|asked| !asked.topic_id.is_nil())
}

/// The requested topics that are missing and may be created automatically. Internal topics are not created here.
fn missing_topics(image: &MetadataImage, request: &MetadataRequest) -> Vec<String> {
    if asks_by_id(request) {
        return Vec::new();
    }
    let names = request.topics.iter().flatten().filter_map(|topic| topic.name.as_ref());
    let missing: BTreeSet<&str> = names
        .map(|name| name.as_str())
        .filter(|name| image.topic_by_name(name).is_none() && topic_name::validate(name).is_ok() && !is_internal_topic(name))
        .collect();
    missing.into_iter().map(str::to_owned).collect()
}

/// Creates topics. As in Kafka, a topic that cannot be created is returned as unknown.
async fn create(shard: &Shard, ctx: &RequestContext, names: Vec<String>) {
    let topics = names.iter().map(|name| NewTopic::with_defaults(name)).collect();
    let request = ControllerRequest::CreateTopics { topics, validate_only: false };
    match clock::within(CREATE_WITHIN, submit(shard, ctx, request)).await {
        Some(Ok(results)) => tracing::debug!(?names, ?results, "created topics on request of a client"),
        Some(Err(error)) => tracing::warn!(?names, error = error.message, "cannot create topics on request of a client"),
        None => tracing::warn!(?names, "creating topics on request of a client takes long"),
    }
}

/// The answer to a client, as a function of the image.
pub fn answer(image: &MetadataImage, request: &MetadataRequest, version: i16, gate: &Gate<'_>) -> MetadataResponse {
    let mut answer = without_partitions(image, request, version, gate);
    add_partitions(&mut answer, image, version, gate.listener());
    answer
}

/// The part of the answer that depends on the client's rights, which only the shard knows.
fn without_partitions(image: &MetadataImage, request: &MetadataRequest, version: i16, gate: &Gate<'_>) -> MetadataResponse {
    let (listener, quiet) = (gate.listener(), gate.quiet());
    let mut topics = Vec::new();
    let by_id_early = |topic: &MetadataRequestTopic| !topic.topic_id.is_nil() || topic.name.is_none();
    if version < BY_ID_VERSION && request.topics.iter().flatten().any(by_id_early) {
        return refused(request);
    }
    if asks_for_all(request, version) {
        topics.extend(
            image
                .topics_sorted()
                .into_iter()
                .filter(|topic| quiet.topic(&topic.name) && !image.is_hidden(topic))
                .map(|topic| describe(topic, version)),
        );
    } else {
        let mut seen = BTreeSet::new();
        let ids_only = asks_by_id(request);
        for asked in request.topics.iter().flatten().filter(|asked| !ids_only || !asked.topic_id.is_nil()) {
            let id = topic_id(asked.topic_id);
            let name = asked.name.as_ref().map_or("", |name| name.as_str());
            // As in Kafka, an id takes precedence over a name.
            if seen.insert(if id.is_zero() { (name, id) } else { ("", id) }) {
                topics.push(if id.is_zero() { by_name(image, name, version, gate) } else { by_id(image, id, version, gate) });
            }
        }
    }
    let without = [ErrorCode::UnknownTopicId.code(), ErrorCode::TopicAuthorizationFailed.code()];
    if request.include_topic_authorized_operations && version >= 8 {
        for topic in topics.iter_mut().filter(|topic| !without.contains(&topic.error_code)) {
            topic.topic_authorized_operations = gate.operations(ResourceType::Topic, topic.name.as_ref().map_or("", |name| name.as_str()));
        }
    }
    let cluster = request.include_cluster_authorized_operations && (8..=10).contains(&version);
    MetadataResponse::default()
        .with_brokers(brokers(image, version, listener))
        .with_cluster_id(Some(image.cluster_id.to_string().into()))
        .with_controller_id(controller(image, listener))
        .with_topics(topics)
        .with_cluster_authorized_operations(if cluster { gate.cluster_operations() } else { OPERATIONS_NOT_ASKED })
}

/// The broker that clients send admin requests to. Every broker forwards them, so another one stands in if the leader of the quorum is
/// not known or not reachable.
pub(super) fn controller(image: &MetadataImage, listener: &str) -> BrokerId {
    let others = image.live_brokers().map(|broker| broker.id);
    let reached = std::iter::once(image.controller_id).chain(others).find(|id| is_reached(image, *id, listener));
    BrokerId(reached.map_or(-1, ids::BrokerId::get))
}

fn is_reached(image: &MetadataImage, id: ids::BrokerId, listener: &str) -> bool {
    image.broker(id).is_some_and(|broker| !broker.fenced && broker.endpoint(listener).is_some())
}

/// The response to ids in versions that have the field but do not support it: an error for each topic.
fn refused(request: &MetadataRequest) -> MetadataResponse {
    let topics = request.topics.iter().flatten().map(|asked| {
        MetadataResponseTopic::default()
            .with_error_code(ErrorCode::InvalidRequest.code())
            .with_name(Some(asked.name.clone().unwrap_or_default()))
            .with_topic_id(asked.topic_id)
    });
    MetadataResponse::default().with_topics(topics.collect())
}

fn brokers(image: &MetadataImage, version: i16, listener: &str) -> Vec<MetadataResponseBroker> {
    let brokers = image.live_brokers().filter_map(|broker| {
        let endpoint = broker.endpoint(listener)?;
        let rack = broker.rack.as_ref().filter(|_| version >= 1).map(|rack| rack.to_string().into());
        Some(
            MetadataResponseBroker::default()
                .with_node_id(BrokerId(broker.id.get()))
                .with_host(endpoint.host.clone().into())
                .with_port(endpoint.port.into())
                .with_rack(rack),
        )
    });
    brokers.collect()
}

fn forbidden(name: &str) -> MetadataResponseTopic {
    MetadataResponseTopic::default()
        .with_error_code(ErrorCode::TopicAuthorizationFailed.code())
        .with_name(Some(TopicName(name.to_owned().into())))
}

fn by_name(image: &MetadataImage, name: &str, version: i16, gate: &Gate<'_>) -> MetadataResponseTopic {
    match image.topic_by_name(name) {
        _ if !gate.topic(name) => forbidden(name),
        Some(topic) => describe(topic, version),
        None => {
            let valid = topic_name::validate(name).is_ok();
            let code = if valid { ErrorCode::UnknownTopicOrPartition } else { ErrorCode::InvalidTopicException };
            MetadataResponseTopic::default()
                .with_error_code(code.code())
                .with_name(Some(TopicName(name.to_owned().into())))
                .with_is_internal(is_internal_topic(name))
        }
    }
}

/// Diverges: the id of a topic that the client may not describe is unknown. Kafka refuses it, and so tells that it exists.
fn by_id(image: &MetadataImage, id: TopicId, version: i16, gate: &Gate<'_>) -> MetadataResponseTopic {
    match image.live_topic(id).filter(|topic| gate.topic(&topic.name)) {
        Some(topic) => describe(topic, version),
        None => MetadataResponseTopic::default()
            .with_error_code(ErrorCode::UnknownTopicId.code())
            .with_topic_id(uuid(id))
            // Null since v12.
            .with_name((version < 12).then(TopicName::default)),
    }
}

fn describe(topic: &TopicImage, version: i16) -> MetadataResponseTopic {
    MetadataResponseTopic::default()
        .with_name(Some(TopicName(topic.name.to_string().into())))
        .with_topic_id(if version >= 10 { uuid(topic.id) } else { uuid(TopicId::ZERO) })
        .with_is_internal(topic.is_internal() || &*topic.name == standby::TOPIC || standby::is_fallback(&topic.name))
}

/// Fills in the partitions of each topic that has no error.
fn add_partitions(answer: &mut MetadataResponse, image: &MetadataImage, version: i16, listener: &str) {
    let add_offline = on_offline_disks(image);
    for entry in answer.topics.iter_mut().filter(|entry| entry.error_code == 0) {
        let topic = image.topic(topic_id(entry.topic_id)).or_else(|| image.topic_by_name(entry.name.as_ref()?));
        entry.partitions = topic.map_or_else(Vec::new, |topic| partitions_of(image, topic, version, listener));
        for p in entry.partitions.iter_mut().filter(|p| version >= 5 && p.isr_nodes.len() < p.replica_nodes.len()) {
            add_offline(entry.name.as_ref(), p.partition_index, &mut p.offline_replicas);
        }
    }
}

fn partitions_of(image: &MetadataImage, topic: &TopicImage, version: i16, listener: &str) -> Vec<MetadataResponsePartition> {
    let partitions = topic.partitions.iter().enumerate().map(|(index, partition)| {
        let (leader, error) = leader_and_error(image, partition, listener);
        let error = if error == ErrorCode::ListenerNotFound && version < 6 { ErrorCode::LeaderNotAvailable } else { error };
        let (mut replicas, mut isr) = (protocol_ids(&partition.replicas), protocol_ids(&partition.isr));
        if version == 0 {
            [&mut replicas, &mut isr].into_iter().for_each(|ids| ids.retain(|id| is_reached(image, id.0.into(), listener)));
        }
        let error = if error.is_ok() && replicas.len() < partition.replicas.len() { ErrorCode::ReplicaNotAvailable } else { error };
        MetadataResponsePartition::default()
            .with_error_code(error.code())
            .with_partition_index(index as i32)
            .with_leader_id(BrokerId(leader))
            .with_leader_epoch(if version >= 7 { partition.leader_epoch.get() } else { -1 })
            .with_replica_nodes(replicas)
            .with_isr_nodes(isr)
            .with_offline_replicas(if version >= 5 { offline(image, partition, listener) } else { Vec::new() })
    });
    partitions.collect()
}

/// The leader that a client of this listener can reach, or -1 and an error that it retries: LEADER_NOT_AVAILABLE, or LISTENER_NOT_FOUND
/// when the leader does not advertise the listener.
pub(super) fn leader_and_error(image: &MetadataImage, partition: &PartitionImage, listener: &str) -> (i32, ErrorCode) {
    match image.broker(partition.leader).filter(|broker| !broker.fenced) {
        None => (-1, ErrorCode::LeaderNotAvailable),
        Some(broker) if broker.endpoint(listener).is_none() => (-1, ErrorCode::ListenerNotFound),
        Some(_) => (partition.leader.get(), ErrorCode::None),
    }
}

/// Returns what adds to the offline replicas of a partition those whose disk has failed.
pub(super) fn on_offline_disks(image: &MetadataImage) -> impl Fn(Option<&TopicName>, i32, &mut Vec<BrokerId>) {
    let disks = std::cell::LazyCell::new(move || Disks::of(image));
    move |name, partition, offline| {
        let Some(tp) = name.and_then(|name| image.topic_id(name)).map(|topic| coreline_wire::TopicPartition { topic, partition }) else {
            return;
        };
        for id in image.partition(tp).iter().flat_map(|p| &*p.replicas).filter(|id| disks.is_offline(**id, tp)) {
            if !offline.contains(&BrokerId(id.get())) {
                offline.push(BrokerId(id.get()));
            }
        }
    }
}

/// Replicas on brokers that a client of this listener cannot reach.
pub(super) fn offline(image: &MetadataImage, partition: &PartitionImage, listener: &str) -> Vec<BrokerId> {
    partition.replicas.iter().filter(|id| !is_reached(image, **id, listener)).map(|id| BrokerId(id.get())).collect()
}

/// Broker ids as the protocol's messages hold them.
pub(super) fn protocol_ids(ids: &[ids::BrokerId]) -> Vec<BrokerId> {
    ids.iter().map(|id| BrokerId(id.get())).collect()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
    use kafka_protocol::protocol::Encodable;

    use super::*;
    use crate::controller::testing::World;
    use crate::handler::testing::open_gate;

    fn world() -> World {
        let mut world = World::with_topics(&["b", "a", "c"]);
        world.image.controller_id = 1.into();
        world
    }

    fn named(name: &str) -> MetadataRequestTopic {
        MetadataRequestTopic::default().with_name(Some(TopicName(name.to_owned().into())))
    }

    fn with_id(id: TopicId) -> MetadataRequestTopic {
        MetadataRequestTopic::default().with_name(None).with_topic_id(uuid(id))
    }

    fn ask(topics: Option<Vec<MetadataRequestTopic>>) -> MetadataRequest {
        MetadataRequest::default().with_topics(topics)
    }

    fn listed(response: &MetadataResponse) -> Vec<(String, i16)> {
        let name = |topic: &MetadataResponseTopic| topic.name.as_ref().map_or("null".to_owned(), |name| name.to_string());
        response.topics.iter().map(|topic| (name(topic), topic.error_code)).collect()
    }

    fn pairs(want: &[(&str, i16)]) -> Vec<(String, i16)> {
        want.iter().map(|(name, code)| ((*name).to_owned(), *code)).collect()
    }

    #[test]
    fn all_topics_is_null_or_in_version_0_empty() {
        let image = world().image;
        let all = pairs(&[("a", 0), ("b", 0), ("c", 0)]);
        assert_eq!(listed(&answer(&image, &ask(Some(vec![])), 0, &open_gate("PLAINTEXT"))), all);
        for version in 1..=13 {
            assert_eq!(listed(&answer(&image, &ask(None), version, &open_gate("PLAINTEXT"))), all, "v{version}");
            assert_eq!(listed(&answer(&image, &ask(Some(vec![])), version, &open_gate("PLAINTEXT"))), [], "v{version}");
        }
    }

    #[test]
    fn every_version_encodes_with_its_own_fields() {
        let mut world = world();
        world.register(2);
        let epoch = world.image.broker(2.into()).expect("registered").epoch;
        world.create_with_assignment("two", vec![vec![2, 1]]);
        let _ = world.submit(&ControllerRequest::FenceBroker { id: 2.into(), epoch });
        let request = ask(Some(vec![named("two"), named("nope"), named("a b")]))
            .with_include_topic_authorized_operations(true)
            .with_include_cluster_authorized_operations(true);
        for version in 0..=13 {
            let response = answer(&world.image, &request, version, &open_gate("PLAINTEXT"));
            response.compute_size(version).unwrap_or_else(|error| panic!("v{version}: {error}"));
            assert_eq!(listed(&response), pairs(&[("two", 0), ("nope", 3), ("a b", 17)]));
            let partition = &response.topics[0].partitions[0];
            let (error, replicas) = if version == 0 { (9, 1) } else { (0, 2) };
            assert_eq!((partition.leader_id.0, partition.error_code, partition.replica_nodes.len()), (1, error, replicas));
            assert_eq!(partition.leader_epoch, if version >= 7 { 1 } else { -1 });
            assert_eq!(partition.offline_replicas.len(), usize::from(version >= 5));
            assert_eq!(response.topics[0].topic_id.is_nil(), version < 10);
            assert_eq!(response.brokers.len(), 1, "a fenced broker is not listed");
            assert_eq!(response.cluster_authorized_operations == 8096, (8..=10).contains(&version));
        }
    }

    #[test]
    fn topics_are_found_by_id_and_told_once() {
        let image = world().image;
        let id = image.topic_id("b").expect("exists");
        let unknown = TopicId([1; 16]);
        let request = ask(Some(vec![named("c"), with_id(id), with_id(unknown), with_id(id), named("c"), named("zz")]))
            .with_include_topic_authorized_operations(true);
        for version in [12, 13] {
            let response = answer(&image, &request, version, &open_gate("PLAINTEXT"));
            assert_eq!(listed(&response), pairs(&[("b", 0), ("null", 100)]), "beside ids names do not count");
            assert_eq!(response.topics[1].topic_id, uuid(unknown));
            let operations = [0b1101_1111_1000, OPERATIONS_NOT_ASKED];
            assert_eq!(response.topics.iter().map(|topic| topic.topic_authorized_operations).collect::<Vec<_>>(), operations);
            assert!(response.compute_size(version).is_ok());
        }
        let both = MetadataRequestTopic::default().with_name(Some(TopicName("a".into()))).with_topic_id(uuid(id));
        assert_eq!(
            listed(&answer(&image, &ask(Some(vec![both])), 12, &open_gate("PLAINTEXT"))),
            pairs(&[("b", 0)]),
            "an id wins over a name"
        );
    }

    #[test]
    fn a_partition_without_a_live_leader_says_so() {
        let mut world = world();
        let epoch = world.image.broker(1.into()).expect("registered").epoch;
        let _ = world.submit(&ControllerRequest::FenceBroker { id: 1.into(), epoch });
        let response = answer(&world.image, &ask(Some(vec![named("a")])), 12, &open_gate("PLAINTEXT"));
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.leader_id.0, partition.error_code, partition.offline_replicas.len()), (-1, 5, 1));
        assert!(response.brokers.is_empty());
    }

    #[test]
    fn the_controller_is_always_a_listed_broker() {
        let mut world = world();
        world.register(2);
        let named = |world: &mut World, leader: i32| {
            world.image.controller_id = leader.into();
            answer(&world.image, &ask(None), 12, &open_gate("PLAINTEXT")).controller_id.0
        };
        assert_eq!((named(&mut world, 2), named(&mut world, -1)), (2, 1));
        let epoch = world.image.broker(1.into()).expect("registered").epoch;
        let _ = world.submit(&ControllerRequest::FenceBroker { id: 1.into(), epoch });
        assert_eq!(named(&mut world, 1), 2);
        assert_eq!(controller(&world.image, "OTHER").0, -1);
    }

    #[test]
    fn a_client_is_told_the_addresses_of_its_own_listener() {
        let image = world().image;
        let asked = |version, listener| {
            let response = answer(&image, &ask(Some(vec![named("a")])), version, &open_gate(listener));
            let partition = &response.topics[0].partitions[0];
            (response.brokers.len(), partition.leader_id.0, partition.error_code, partition.offline_replicas.len())
        };
        assert_eq!(asked(12, "PLAINTEXT"), (1, 1, 0, 0));
        assert_eq!(asked(6, "OTHER"), (0, -1, 72, 1), "the broker does not advertise it");
        assert_eq!(asked(5, "OTHER"), (0, -1, 5, 1), "older clients do not know the error");
    }

    #[test]
    fn operations_are_told_only_when_asked_for() {
        let image = world().image;
        let response = answer(&image, &ask(None), 9, &open_gate("PLAINTEXT"));
        assert!(response.topics.iter().all(|topic| topic.topic_authorized_operations == i32::MIN));
        assert_eq!(response.cluster_authorized_operations, i32::MIN);
    }

    #[test]
    fn only_valid_missing_names_are_created() {
        let image = world().image;
        let topics = vec![named("new"), named("a"), named("x y"), named("new"), named("__consumer_offsets")];
        assert_eq!(missing_topics(&image, &ask(Some(topics))), ["new"]);
        let beside_id = vec![named("new"), with_id(TopicId([1; 16]))];
        assert!(missing_topics(&image, &ask(Some(beside_id))).is_empty());
        assert!(missing_topics(&image, &ask(None)).is_empty());
    }
}
