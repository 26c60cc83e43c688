//! WriteTxnMarkers (key 27, v1-2): lets an operator end a hanging transaction in partitions that this node leads (KIP-664).
//!
//! - v2: the transaction version, with which a marker of the open transaction's own epoch is refused (KIP-1228)
//!
//! Coordinators do not use it: their markers go over the port between nodes. Diverges: a tool's marker is refused for a transaction that a
//! coordinator may know. In Kafka it ends that transaction in one partition, and the others then commit.

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::partition::claim::{Cause, Marker};
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::transaction::{hanging, markers};
use coreline_metadata::image::TRANSACTION_STATE_TOPIC;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::WriteTxnMarkersRequest;
use coreline_wire::message::flexible::Flexible;
use coreline_wire::message::write_txn_markers::WritableMarker;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{TopicName, WriteTxnMarkersResponse};

use super::codec;
use super::transactions::producer;

/// The first transaction version in which an end raises the epoch.
const RAISING_VERSION: i8 = 2;

/// Writes the markers, one transaction after the other.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request = codec::decode_own(ctx, &body, WriteTxnMarkersRequest::decode)?;
    let refusal =
        if shard.gate(ctx).cluster() { super::standby_gate::refusal(shard, ctx) } else { Some(ErrorCode::ClusterAuthorizationFailed) };
    let mut response = WriteTxnMarkersResponse::default();
    for asked in request.markers {
        let mut result = WritableTxnMarkerResult::default().with_producer_id(asked.producer_id.into());
        for (name, indexes) in &asked.topics {
            let mut topic = WritableTxnMarkerTopicResult::default().with_name(TopicName(name.to_string().into()));
            for &index in indexes {
                let error = if let Some(error) = refusal { error } else { write(shard, &asked, name, index).await };
                topic
                    .partitions
                    .push(WritableTxnMarkerPartitionResult::default().with_partition_index(index).with_error_code(error.code()));
            }
            result.topics.push(topic);
        }
        response.markers.push(result);
    }
    codec::encode(ctx, &response)
}

async fn write(shard: &Rc<Shard>, asked: &WritableMarker, topic: &str, index: i32) -> ErrorCode {
    let image = shard.image();
    let found = image.topic_by_name(topic).and_then(|topic| Some((topic.id, topic.partition(index)?.leader_epoch)));
    let Some((id, leader_epoch)) = found else { return ErrorCode::UnknownTopicOrPartition };
    if asked.producer_id < 0 || asked.producer_epoch < 0 {
        return ErrorCode::InvalidRequest;
    }
    let partition = TopicPartition { topic: id, partition: index };
    // Only Kafka's coordinators name a transaction version.
    let may_be_running = asked.transaction_version == 0 && image.topic_id(TRANSACTION_STATE_TOPIC).is_some();
    if may_be_running && !hanging::is_unknown(shard, asked.producer_id.into(), partition).await {
        tracing::warn!(
            topic,
            partition = index,
            producer_id = asked.producer_id,
            "refused a marker for a transaction that a coordinator may know: `coreline transaction abort ID` aborts all of it"
        );
        return ErrorCode::InvalidTxnState;
    }
    let marker = Marker {
        producer: producer(asked.producer_id.into(), asked.producer_epoch),
        committed: asked.committed,
        coordinator_epoch: asked.coordinator_epoch,
        raises_epoch: asked.transaction_version >= RAISING_VERSION,
        cause: Cause::Operator,
    };
    markers::write(shard, marker, partition, leader_epoch).await
}
