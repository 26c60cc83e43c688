//! TxnOffsetCommit (key 28, v0-6): commits offsets of a group as a part of a transaction.
//!
//! - v2: leader epochs (KIP-320)
//! - v3: generation, member and instance, so that a consumer that has lost its partitions is fenced (KIP-447)
//! - v4: TRANSACTION_ABORTABLE
//! - v5: adds the group's partition to the transaction; before, AddOffsetsToTxn must have done that (KIP-890)
//! - v6: topics by id; GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH (KIP-1319)
//!
//! The transaction coordinator is asked here and not in the group's write queue, where the marker that it waits for could stand behind.

use std::rc::Rc;

use bytes::Bytes;
use coreline_coordinator::messages::{OffsetCommit, PartitionCommit};
use coreline_coordinator::partition::partition_of;
use coreline_dataplane::partition::claim::{Permit, Producer, Question};
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::transaction::relay;
use coreline_metadata::image::GROUP_OFFSETS_TOPIC;
use coreline_wire::TopicPartition;
use coreline_wire::acl::ResourceType;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::message::flexible::Flexible;
use coreline_wire::message::txn_offset_commit as by_id;
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestPartition;
use kafka_protocol::messages::txn_offset_commit_response::{TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic};
use kafka_protocol::messages::{TopicName, TxnOffsetCommitRequest, TxnOffsetCommitResponse};

use super::codec;
use super::offset_commit::{self, Asked, Outcomes};
use super::transactions::producer;

/// First version that adds the partition.
const ADDING_VERSION: i16 = 5;

/// A transactional id and its producer.
type Writer<'a> = (&'a str, Producer);

/// Commits the offsets. They count when the transaction is committed.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    if ctx.api_version >= by_id::VERSION {
        let request = codec::decode_own(ctx, &body, by_id::TxnOffsetCommitRequest::decode)?;
        let (group, topics) = offset_commit::asked_by_id(request.commit, &shard.image());
        let writer = (&*request.transactional_id, producer(request.producer_id.into(), request.producer_epoch));
        return Ok(offset_commit::respond_by_id(ctx, commit(shard, ctx, writer, group, topics).await));
    }
    let request: TxnOffsetCommitRequest = codec::decode(ctx, body)?;
    let topics = request.topics.iter().map(|topic| Asked {
        key: topic.name.clone(),
        name: Some(topic.name.to_string()),
        partitions: topic.partitions.iter().map(partition).collect(),
    });
    let group = OffsetCommit {
        group_id: request.group_id.to_string(),
        generation_id: request.generation_id,
        member_id: request.member_id.to_string(),
        instance_id: request.group_instance_id.as_ref().map(|id| id.to_string()),
        retention_ms: -1,
        ..OffsetCommit::default()
    };
    let writer = (&**request.transactional_id, producer(request.producer_id, request.producer_epoch));
    codec::encode(ctx, &respond(commit(shard, ctx, writer, group, topics.collect()).await))
}

async fn commit<K>(shard: &Rc<Shard>, ctx: &RequestContext, writer: Writer<'_>, group: OffsetCommit, topics: Vec<Asked<K>>) -> Outcomes<K> {
    if let Some(error) = shard.gate(ctx).refusal(ResourceType::TransactionalId, writer.0) {
        return topics.into_iter().map(|topic| (topic.key, topic.partitions.iter().map(|p| (p.partition, error)).collect())).collect();
    }
    let send = |commit: OffsetCommit| async move {
        match permit(shard, &commit.group_id, writer, ctx.api_version >= ADDING_VERSION).await {
            Ok(permit) => shard.groups.commit(OffsetCommit { transaction: Some((writer.1, permit)), ..commit }).await,
            Err(error) => commit.refuse(error),
        }
    };
    let mut outcomes = offset_commit::commit(shard, ctx, group, topics, send).await;
    for (_, error) in outcomes.iter_mut().flat_map(|(_, partitions)| partitions) {
        *error = error.for_version(ApiKey::TxnOffsetCommit, ctx.api_version);
    }
    outcomes
}

/// The transaction coordinator's word that the group's partition is part of the transaction.
async fn permit(shard: &Rc<Shard>, group_id: &str, (transactional_id, producer): Writer<'_>, adds: bool) -> Result<Permit, ErrorCode> {
    if group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let image = shard.image();
    let topic = image.topic_by_name(GROUP_OFFSETS_TOPIC).ok_or(ErrorCode::NotCoordinator)?;
    let id = TopicPartition { topic: topic.id, partition: partition_of(group_id, topic.partitions.len() as i32) };
    let led = image.partition(id).filter(|partition| partition.leader == shard.node_id()).ok_or(ErrorCode::NotCoordinator)?;
    let question = Question { transactional_id: transactional_id.to_owned(), producer, adds, partitions: vec![id] };
    // After this code a client tries again without looking for the group's coordinator.
    let moment = relay::ask(shard, question).await.of(0, ErrorCode::CoordinatorLoadInProgress)?;
    Ok(Permit { moment, leader_epoch: led.leader_epoch })
}

fn partition(p: &TxnOffsetCommitRequestPartition) -> PartitionCommit {
    PartitionCommit {
        partition: p.partition_index,
        offset: Offset::new(p.committed_offset),
        leader_epoch: LeaderEpoch::new(p.committed_leader_epoch),
        metadata: p.committed_metadata.as_ref().map(|text| text.to_string()),
        refused: ErrorCode::None,
    }
}

fn respond(outcomes: Outcomes<TopicName>) -> TxnOffsetCommitResponse {
    let partition = |(partition, error): (i32, ErrorCode)| {
        TxnOffsetCommitResponsePartition::default().with_partition_index(partition).with_error_code(error.code())
    };
    let topic = |(name, partitions): (TopicName, Vec<(i32, ErrorCode)>)| {
        TxnOffsetCommitResponseTopic::default().with_name(name).with_partitions(partitions.into_iter().map(partition).collect())
    };
    TxnOffsetCommitResponse::default().with_topics(outcomes.into_iter().map(topic).collect())
}
