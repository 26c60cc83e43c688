//! AddPartitionsToTxn (key 24, v0-5): adds partitions to a transaction, which begins with the first.
//!
//! - v2: PRODUCER_FENCED
//! - v4: for brokers: several transactions, each of which may only be verified (KIP-890). Nodes of this cluster use their own port.
//!
//! If a partition is unknown or forbidden, the others return OPERATION_NOT_ATTEMPTED and none is added.

use std::rc::Rc;

use bytes::Bytes;
use coreline_coordinator::transaction::messages::{Request, Step};
use coreline_coordinator::transaction::record::Named;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::{Shard, transaction};
use coreline_metadata::image::is_internal_topic;
use coreline_wire::acl::ResourceType;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

use super::codec;
use super::transactions::producer;

/// First version for brokers.
const BROKER_VERSION: i16 = 4;

/// Adds or verifies partitions.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: AddPartitionsToTxnRequest = codec::decode(ctx, body)?;
    let mut response = AddPartitionsToTxnResponse::default();
    if ctx.api_version < BROKER_VERSION {
        let asked = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(request.v3_and_below_transactional_id)
            .with_producer_id(request.v3_and_below_producer_id)
            .with_producer_epoch(request.v3_and_below_producer_epoch)
            .with_topics(request.v3_and_below_topics);
        response.results_by_topic_v3_and_below = add(shard, ctx, &asked).await;
    } else if shard.gate(ctx).cluster() {
        for asked in request.transactions {
            let result = AddPartitionsToTxnResult::default().with_topic_results(add(shard, ctx, &asked).await);
            response.results_by_transaction.push(result.with_transactional_id(asked.transactional_id));
        }
    } else {
        response.error_code = ErrorCode::ClusterAuthorizationFailed.code();
    }
    codec::encode(ctx, &response)
}

async fn add(shard: &Rc<Shard>, ctx: &RequestContext, asked: &AddPartitionsToTxnTransaction) -> Vec<AddPartitionsToTxnTopicResult> {
    let (image, gate, is_client) = (shard.image(), shard.gate(ctx), ctx.api_version < BROKER_VERSION);
    let of_id = if is_client { gate.refusal(ResourceType::TransactionalId, &asked.transactional_id) } else { None };
    let mut checked: Vec<Result<Named, ErrorCode>> = Vec::new();
    for topic in &asked.topics {
        let is_forbidden = || is_client && (is_internal_topic(&topic.name) || !gate.topic(&topic.name));
        let refusal = of_id.or_else(|| is_forbidden().then_some(ErrorCode::TopicAuthorizationFailed));
        let found = image.topic_by_name(&topic.name);
        let find = |index: i32| found.filter(|found| found.partition(index).is_some()).map(|found| (found.name.clone(), index));
        checked.extend(
            topic.partitions.iter().map(|index| refusal.map_or_else(|| find(*index).ok_or(ErrorCode::UnknownTopicOrPartition), Err)),
        );
    }
    let errors = match checked.iter().cloned().collect::<Result<Vec<Named>, _>>() {
        Ok(partitions) if of_id.is_none() => {
            let step =
                Step::Add { producer: producer(asked.producer_id, asked.producer_epoch), partitions, verify_only: asked.verify_only };
            transaction::call(shard, Request::Step(asked.transactional_id.as_str().into(), step)).await.membership(checked.len()).errors
        }
        _ => checked.into_iter().map(|checked| checked.err().unwrap_or(ErrorCode::OperationNotAttempted)).collect(),
    };
    let mut errors = errors.into_iter().map(|error| error.for_version(ApiKey::AddPartitionsToTxn, ctx.api_version).code());
    let topics = asked.topics.iter().filter(|topic| !topic.partitions.is_empty()).map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut errors).map(|(index, error)| {
            AddPartitionsToTxnPartitionResult::default().with_partition_index(*index).with_partition_error_code(error)
        });
        AddPartitionsToTxnTopicResult::default().with_name(topic.name.clone()).with_results_by_partition(partitions.collect())
    });
    topics.collect()
}
