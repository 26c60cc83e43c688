//! ListOffsets (key 2, v1-11): offsets by timestamp, exact to the record, or by special value such as earliest and latest.
//!
//! - v2: `read_committed`, with which a log ends at its last stable offset
//! - v4: leader epochs (KIP-320)
//! - v5: OFFSET_NOT_AVAILABLE while a new leader's high watermark is below its predecessor's (KIP-207)
//! - v7: record with the largest timestamp (KIP-734)
//! - v8: earliest local offset (KIP-405)
//! - v9: latest tiered offset (KIP-1005)
//! - v11: earliest offset pending upload (KIP-1023)
//!
//! As in Kafka, a special value unknown to the version returns UNSUPPORTED_VERSION, and a duplicate partition INVALID_REQUEST. If no record
//! is that recent, the offset is -1 without an error. The special values of tiered storage return -1 for a partition
//! without uploaded records.
//!
//! Diverges: tagged fields of Coreline's own ask when records have arrived, and where takeovers have left gaps.

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::partition::messages::{OffsetFound, OffsetQuery, PartitionReply, PartitionRequest};
use coreline_dataplane::partition::read::lookup::marker;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::shard::{Shard, ask, route};
use coreline_wire::TopicPartition;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::LeaderEpoch;
use coreline_wire::message::{gaps, import};
use hashbrown::HashSet;
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use super::codec;

/// First version with this special (negative) timestamp; `None` if there is none.
fn marker_version_min(timestamp: i64) -> Option<i16> {
    match timestamp {
        marker::LATEST | marker::EARLIEST => Some(1),
        marker::MAX_TIMESTAMP => Some(7),
        marker::EARLIEST_LOCAL => Some(8),
        marker::LATEST_TIERED => Some(9),
        marker::EARLIEST_PENDING_UPLOAD => Some(11),
        t if t >= 0 => Some(1),
        _ => None,
    }
}

/// Handles offset queries.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: ListOffsetsRequest = codec::decode(ctx, body)?;
    let version = ctx.api_version;
    let committed_only = request.isolation_level == super::fetch::READ_COMMITTED;
    let (image, gate) = (shard.image(), shard.gate(ctx));
    let has_epochs = ctx.api_version >= 4 && !super::standby_gate::takes_any_epoch(shard, ctx);
    let mut pace = Pace::new();
    let asks_arrival = request.unknown_tagged_fields.contains_key(&import::ARRIVAL_TAG);
    let mut seen = HashSet::new();
    let mut twice = HashSet::new();
    for topic in &request.topics {
        for p in &topic.partitions {
            let key = (topic.name.as_str(), p.partition_index);
            if !seen.insert(key) {
                twice.insert(key);
            }
            pace.step().await;
        }
    }
    let mut outcomes: Vec<Option<OffsetFound>> = Vec::new();
    let mut parts = Vec::new();
    for topic in &request.topics {
        let (found, is_allowed) = (image.topic_by_name(&topic.name), gate.topic(&topic.name));
        for p in &topic.partitions {
            pace.step().await;
            let place = outcomes.len();
            let supported = marker_version_min(p.timestamp).is_some_and(|min| version >= min);
            let located = found.filter(|t| t.partition(p.partition_index).is_some());
            let refused = match located {
                _ if !is_allowed => Some(ErrorCode::TopicAuthorizationFailed),
                _ if twice.contains(&(topic.name.as_str(), p.partition_index)) => Some(ErrorCode::InvalidRequest),
                _ if !supported => Some(ErrorCode::UnsupportedVersion),
                None => Some(ErrorCode::UnknownTopicOrPartition),
                Some(topic) => {
                    let partition = TopicPartition { topic: topic.id, partition: p.partition_index };
                    let current_leader_epoch = LeaderEpoch::new(if has_epochs { p.current_leader_epoch } else { -1 });
                    let timestamp = if asks_arrival { marker::arrival_of(p.timestamp) } else { p.timestamp };
                    parts.push((place, partition, OffsetQuery { partition, timestamp, current_leader_epoch, committed_only }));
                    None
                }
            };
            outcomes.push(refused.map(OffsetFound::failed));
        }
    }
    drop(seen);
    let shares = route::split_among(parts, &shard.owners);
    pace.steps(outcomes.len() / 2).await;
    for (places, reply) in ask::send(shard, shares, PartitionRequest::ListOffsets).await?.answers().await? {
        if let PartitionReply::Offsets(found) = reply {
            route::gather(&mut outcomes, &places, found);
            pace.steps(places.len() / 2).await;
        }
    }
    let outcomes_len = outcomes.len();
    let mut outcomes = outcomes.into_iter();
    // A duplicate partition has one result.
    let mut answered = HashSet::new();
    let mut response = ListOffsetsResponse::default();
    let (client, now_ms) = (super::offset_fetch::client_key(ctx), coreline_dataplane::time::monotonic_ms());
    for topic in &request.topics {
        let id = image.topic_id(&topic.name);
        let mut out = ListOffsetsTopicResponse::default().with_name(topic.name.clone());
        for p in &topic.partitions {
            pace.step().await;
            let found = outcomes.next().flatten().unwrap_or(OffsetFound::failed(ErrorCode::UnknownServerError));
            let key = (topic.name.as_str(), p.partition_index);
            if twice.contains(&key) && !answered.insert(key) {
                continue;
            }
            if let Some(topic) = id.filter(|_| found.error.is_ok() && found.offset.get() >= 0 && !asks_arrival) {
                shard.lifecycle.told.note(TopicPartition { topic, partition: p.partition_index }, client, found.offset, now_ms);
            }
            out.partitions.push(
                ListOffsetsPartitionResponse::default()
                    .with_partition_index(p.partition_index)
                    .with_error_code(found.error.for_version(ApiKey::ListOffsets, version).code())
                    .with_timestamp(found.timestamp)
                    .with_offset(found.offset.get())
                    .with_leader_epoch(if has_epochs { found.leader_epoch.get() } else { -1 }),
            );
        }
        response.topics.push(out);
    }
    if request.unknown_tagged_fields.contains_key(&gaps::TAG) {
        let (mut all, mut named) = (gaps::Answer::new(), HashSet::new());
        for topic in request.topics.iter().filter(|topic| named.insert(&topic.name) && gate.topic(&topic.name)) {
            let own = image.topic_id(&topic.name).and_then(|id| image.imports.gaps.get(&id));
            all.extend(own.iter().flat_map(|own| own.iter()).map(|(partition, gaps)| ((topic.name.to_string(), *partition), *gaps)));
            pace.steps(1 + own.map_or(0, |own| own.len())).await;
        }
        response.unknown_tagged_fields.insert(gaps::TAG, import::encode(&all));
    }
    pace.steps(outcomes_len / 2).await;
    codec::encode(ctx, &response)
}
