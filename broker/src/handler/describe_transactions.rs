//! DescribeTransactions (key 65, v0): the state of transactional ids that this node coordinates (KIP-664).
//!
//! While markers are written, the partitions are those that still lack theirs. Topics that the client may not describe are left out.

use std::rc::Rc;

use bytes::Bytes;
use coreline_coordinator::transaction::messages::{Request, Response};
use coreline_coordinator::transaction::record::{Named, Value};
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::{Shard, transaction};
use coreline_wire::acl::ResourceType;
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::{DescribeTransactionsRequest, TopicName};

use super::codec::{self, ArrayAnswer};

/// Describes each id.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: DescribeTransactionsRequest = codec::decode(ctx, body)?;
    let (gate, mut answer) = (shard.gate(ctx), ArrayAnswer::begin(ctx, request.transactional_ids.len()));
    for id in request.transactional_ids {
        let response = match gate.refusal(ResourceType::TransactionalId, &id) {
            Some(error) => Response::Refused(error),
            None => transaction::call(shard, Request::Describe(id.as_str().into())).await,
        };
        let (state, steps) = match response {
            Response::Described(value) => (described(&value, &gate.quiet()), 1 + value.partitions.len()),
            other => (TransactionState::default().with_error_code(other.error().code()), 1),
        };
        answer.push(state.with_transactional_id(id), steps).await?;
    }
    Ok(answer.end())
}

fn described(value: &Value, gate: &Gate<'_>) -> TransactionState {
    let partitions: Vec<&Named> = value.partitions.iter().collect();
    let topics = partitions.chunk_by(|a, b| a.0 == b.0).filter(|topic| gate.topic(&topic[0].0)).map(|topic| {
        let indexes = topic.iter().map(|(_, index)| *index).collect();
        TopicData::default().with_topic(TopicName(topic[0].0.to_string().into())).with_partitions(indexes)
    });
    TransactionState::default()
        .with_transaction_state(value.state.name().into())
        .with_transaction_timeout_ms(value.timeout_ms)
        .with_transaction_start_time_ms(value.started_ms)
        .with_producer_id(value.producer.id.get().into())
        .with_producer_epoch(value.producer.epoch.get())
        .with_topics(topics.collect())
}
