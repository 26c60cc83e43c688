//! Produce (key 0, v3-13): appends record batches. Versions 0 to 2 are advertised for librdkafka but rejected, see `wire/src/api.rs`.
//!
//! Resolves topics and sends each batch to its owner shard in the order of the request (the ordered part), then waits until the batches are
//! acknowledged. With acks=0 there is no response, and an error closes the connection, so that the client refreshes its metadata.
//! The first batch of a transaction in a partition is verified with the coordinator; from v12 on it adds the partition (KIP-890).

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use coreline_wire::TopicPartition;
use coreline_wire::acl::ResourceType;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::produce::{ProduceEncoder, ProducePartition, ProducePartitionResponse, ProduceRequest, RecordError};
use coreline_wire::primitive::WireString;
use coreline_wire::record::BatchHeader;

use super::listed::Listed;
use super::other_replicas::NamedLeaders;
use crate::error::HandlerError;
use crate::metadata::MetadataImage;
use crate::metadata::image::GROUP_OFFSETS_TOPIC;
use crate::partition::claim::Claim;
use crate::partition::messages::{Acks, Appender, PartitionReply, PartitionRequest, ProducePart, Produced};
use crate::request::{Begun, HandlerResult, RequestContext, Response};
use crate::runtime::busy;
use crate::runtime::yield_budget::Pace;
use crate::security::gate::Gate;
use crate::shard::{Shard, ask, route};
use crate::spare::{self, BoxedFuture, List};
use crate::stage::Stage;

/// The client id that may write to internal topics: Kafka's admin client.
const ADMIN_CLIENT_ID: &str = "__admin_client";
/// First version with zstd compression (KIP-110).
const ZSTD_VERSION_MIN: i16 = 7;
/// First version whose batches add their partitions to the transaction.
const ADDING_VERSION_MIN: i16 = 12;
/// First version with topic ids (KIP-516).
const TOPIC_ID_VERSION_MIN: i16 = 13;
/// Enough for a topic of a response without its name, or for a partition without an error message.
const ROW_BYTES: usize = 40;

/// The topics and partitions of a request, with the results that are already known.
struct Places {
    /// Without their records.
    listed: Listed<ProducePartition>,
    outcomes: List<Option<Produced>>,
}

/// Runs the ordered part, which appends every batch, and returns the rest as a future.
pub async fn begin(shard: &Rc<Shard>, ctx: RequestContext, body: Bytes) -> Begun {
    match start(shard, &ctx, body).await {
        Err(error) => Begun::Done(Err(error)),
        Ok(begun) => begun,
    }
}

async fn start(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> Result<Begun, HandlerError> {
    let version = ctx.api_version;
    let request_bytes = body.len() as u64;
    let mut places = Places { listed: Listed::default(), outcomes: List::default() };
    let request = ProduceRequest::decode_into(&body, version, &mut places.listed)
        .map_err(|e| HandlerError::close(format!("malformed Produce: {e}")))?;
    ctx.mark(Stage::Decode);
    ctx.planted(Stage::Decode).await;
    let (timeout_ms, wire_acks) = (request.timeout_ms, request.acks);
    let acks = match wire_acks {
        0 => Ok(Acks::None),
        1 => Ok(Acks::Leader),
        -1 => Ok(Acks::All),
        _ => Err(ErrorCode::InvalidRequiredAcks),
    };
    // Yielding is safe: the connection starts its next request only after this function.
    let mut pace = Pace::new();
    let gate = shard.gate(ctx);
    let refusal = transaction_refusal(&gate, request.transactional_id.as_deref(), &places.listed.partitions).or(acks.err());
    let parts = resolve(&shard.image(), &gate, &mut places, version, ctx.client_id.as_deref(), refusal, &mut pace).await;
    let acks = acks.unwrap_or(Acks::All);
    let appender = Appender::Client { zstd_allowed: version >= ZSTD_VERSION_MIN };
    let all = parts.len();
    let shares = route::split_among(parts, &shard.owners);
    shard.count_use(ctx, shares.iter().map(|share| share.shard), shares.iter().any(|share| share.shard != shard.id));
    pace.steps(all / 2).await;
    let stamps = ctx.stamps();
    let claim = |id: &str| Arc::new(Claim::Client { transactional_id: id.into(), adds: version >= ADDING_VERSION_MIN });
    let claim = request.transactional_id.as_deref().map(claim);
    let asked =
        ask::send(shard, shares, |parts| PartitionRequest::Produce { acks, timeout_ms, appender, claim: claim.clone(), stamps, parts })
            .await?;
    // Earlier appends may have had all credits of the mesh.
    let unsent_us = busy::waited_us(stamps.last_us());
    let (shard, ctx) = (Rc::clone(shard), ctx.clone());
    let rest = move || async move {
        for (at, reply) in asked.answers().await? {
            if let PartitionReply::Produced(answers, stamps) = reply {
                route::gather(&mut places.outcomes, &at, answers);
                ctx.adopt(&stamps);
                pace.steps(at.len() / 2).await;
            }
        }
        ctx.mark(Stage::ShardHop);
        ctx.stamp(|stamps| stamps.shift(Stage::ShardHop, Stage::OrderWait, unsent_us));
        if shard.quotas.active() {
            ctx.track.throttle(shard.quotas.produced(ctx.quota_client(), request_bytes));
            if acks == Acks::None {
                // There is no response to carry a throttle time, so the time is not counted, as in Kafka.
                ctx.track.take_worked_ns();
            }
        }
        finish(&shard, &ctx, places, acks, &mut pace).await
    };
    Ok(Begun::Pending(BoxedFuture::made_by(rest)))
}

/// A transactional batch needs the right on the transactional id, whatever the rest of the request says. A partition takes one batch.
fn transaction_refusal(gate: &Gate<'_>, id: Option<&str>, partitions: &[ProducePartition]) -> Option<ErrorCode> {
    let is_transactional = |records: &Bytes| BatchHeader::parse(records).is_ok_and(|header| header.attributes.is_transactional());
    if gate.is_off() || !partitions.iter().filter_map(|partition| partition.records.as_ref()).any(is_transactional) {
        return None;
    }
    match id {
        Some(id) => gate.refusal(ResourceType::TransactionalId, id),
        None => gate.is_on().then_some(ErrorCode::TransactionalIdAuthorizationFailed),
    }
}

/// Whether a client may append to an internal topic. A forged state of transactions would commit or abort those of others.
fn may_write_internal(gate: &Gate<'_>, topic: &str, client_id: Option<&str>) -> bool {
    client_id == Some(ADMIN_CLIENT_ID) && topic == GROUP_OFFSETS_TOPIC && gate.cluster()
}

type Part = (usize, TopicPartition, ProducePart);

async fn resolve(
    image: &MetadataImage,
    gate: &Gate<'_>,
    places: &mut Places,
    version: i16,
    client_id: Option<&str>,
    refusal: Option<ErrorCode>,
    pace: &mut Pace,
) -> List<Part> {
    let mut parts = List::default();
    let mut partitions = places.listed.partitions.iter_mut();
    for topic in places.listed.topics.iter() {
        let by_id = version >= TOPIC_ID_VERSION_MIN;
        let found = if by_id { image.topic(topic.id) } else { image.topic_by_name(&topic.name) };
        let name = if by_id { found.map(|found| &*found.name) } else { Some(&*topic.name) };
        let refusal = refusal.or_else(|| gate.topic_refusal(name?, by_id));
        for partition in partitions.by_ref().take(topic.partitions) {
            pace.step().await;
            let records = partition.records.take();
            let place = places.outcomes.len();
            let checked = match (refusal, found) {
                (Some(code), _) => Err((code, None)),
                (None, None) if by_id => Err((ErrorCode::UnknownTopicId, None)),
                (None, None) => Err((ErrorCode::UnknownTopicOrPartition, None)),
                (None, Some(t)) if t.is_internal() && !may_write_internal(gate, &t.name, client_id) => {
                    Err((ErrorCode::InvalidTopicException, Some(format!("Only the broker writes to the internal topic {}", t.name))))
                }
                (None, Some(t)) if t.partition(partition.index).is_none() => Err((ErrorCode::UnknownTopicOrPartition, None)),
                (None, Some(t)) => Ok((TopicPartition { topic: t.id, partition: partition.index }, records)),
            };
            match checked {
                Ok((id, Some(records))) => {
                    places.outcomes.push(None);
                    parts.push((place, id, ProducePart { partition: id, records }));
                }
                Ok((_, None)) => places.outcomes.push(Some(Produced::failed(ErrorCode::InvalidRecord, Some("no record batch".into())))),
                Err((code, message)) => places.outcomes.push(Some(Produced::failed(code, message))),
            }
        }
    }
    parts
}

async fn finish(shard: &Shard, ctx: &RequestContext, places: Places, acks: Acks, pace: &mut Pace) -> HandlerResult {
    let lost = || Produced::failed(ErrorCode::UnknownServerError, None);
    let mut outcomes = places.outcomes.into_iter().map(|o| o.unwrap_or_else(lost)).inspect(|o| shard.metrics.error(o.error.code()));
    if acks == Acks::None {
        return match outcomes.find(|o| o.error != ErrorCode::None) {
            Some(failed) => Err(HandlerError::close(format!("produce with acks=0 failed: {}", failed.error.name()))),
            None => Ok(Response::None),
        };
    }
    let listed = &places.listed;
    let mut out = spare::buffer(listed.topics.iter().map(|topic| topic.name.len() + (1 + topic.partitions) * ROW_BYTES).sum());
    let mut encoder = ProduceEncoder::begin(&mut out, ctx.api_version, listed.topics.len());
    let mut leaders = NamedLeaders::default();
    for (topic, partitions) in listed.by_topic() {
        encoder.topic(&topic.name, topic.id, partitions.len());
        for partition in partitions {
            pace.step().await;
            encoder.partition(&answer(partition.index, outcomes.next().unwrap_or_else(lost), ctx.api_version, &mut leaders));
        }
        encoder.topic_end();
    }
    encoder.end(0, &leaders.endpoints(shard, ctx));
    Ok(Response::Frame(out))
}

fn answer(index: i32, outcome: Produced, version: i16, leaders: &mut NamedLeaders) -> ProducePartitionResponse {
    ProducePartitionResponse {
        index,
        error_code: outcome.error.for_version(ApiKey::Produce, version),
        base_offset: outcome.base_offset.get(),
        log_append_time_ms: outcome.log_append_time_ms,
        log_start_offset: outcome.log_start_offset.get(),
        record_errors: outcome
            .record_errors
            .into_iter()
            .map(|(batch_index, message)| RecordError { batch_index, message: Some(WireString::from(message)) })
            .collect(),
        error_message: outcome.message.map(WireString::from),
        current_leader: outcome.leader.map(|leader| leaders.name(leader)),
    }
}
