//! Decides which batches of a Produce request a client may send, and keeps that verdict for the next requests of its connection.

use bytes::Bytes;
use coreline_wire::TopicId;
use coreline_wire::acl::ResourceType;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::primitive::readable;
use coreline_wire::record::BatchHeader;

use crate::config::authorization::Mode;
use crate::handler::listed::ListedTopic;
use crate::metadata::image::GROUP_OFFSETS_TOPIC;
use crate::metrics::clients::TopicRef;
use crate::partition::messages::Produced;
use crate::request::RequestContext;
use crate::request::handles::{Handles, Writable};
use crate::security::gate::Gate;
use crate::shard::Shard;

/// The client id that may write to internal topics: Kafka's admin client.
const ADMIN_CLIENT_ID: &str = "__admin_client";
/// First version with topic ids (KIP-516).
const TOPIC_ID_VERSION_MIN: i16 = 13;

/// The topic of a request, or the answer for all its partitions.
#[inline]
pub(super) fn resolve(shard: &Shard, ctx: &RequestContext, body: &[u8], topic: &ListedTopic) -> Result<Writable, Box<Produced>> {
    let mut handles = ctx.connection.written.borrow_mut();
    handles.follow(shard.metadata_generation.get());
    let by_id = ctx.api_version >= TOPIC_ID_VERSION_MIN;
    let sent = &body[topic.name.clone()];
    match handles.find(|name, id| if by_id { id == topic.id } else { sent == name.as_bytes() }) {
        Some(known) => Ok(known),
        None => look_up(shard, ctx, (&readable(sent), topic.id), &mut handles),
    }
}

#[inline(never)]
fn look_up(shard: &Shard, ctx: &RequestContext, (name, id): (&str, TopicId), handles: &mut Handles) -> Result<Writable, Box<Produced>> {
    let (image, gate, by_id) = (shard.image(), shard.gate(ctx), ctx.api_version >= TOPIC_ID_VERSION_MIN);
    let refuse = |code| Box::new(Produced::failed(code, None));
    let found = if by_id { image.live_topic(id) } else { image.topic_by_name(name) };
    let name = if by_id { &*found.ok_or_else(|| refuse(ErrorCode::UnknownTopicId))?.name } else { name };
    if let Some(code) = gate.topic_refusal(name, by_id) {
        return Err(refuse(code));
    }
    let found = found.ok_or_else(|| refuse(ErrorCode::UnknownTopicOrPartition))?;
    let writable = Writable { id: found.id, partitions: found.partitions.len() };
    if found.is_internal() {
        let why = || Some(format!("Only the broker writes to the internal topic {}", found.name));
        let may_write = may_write_internal(&gate, &found.name, ctx.client_id.as_deref()) && image.standby().is_none();
        return if may_write { Ok(writable) } else { Err(Box::new(Produced::failed(ErrorCode::InvalidTopicException, why()))) };
    }
    // The third mode lets a request pass that the ACLs deny, and has to report it each time.
    if gate.is_off() || gate.is_on() {
        handles.keep(&found.name, writable);
    }
    Ok(writable)
}

/// A transactional batch needs the right on the transactional id, whatever the rest of the request says. A partition takes one batch.
#[inline]
pub(super) fn transaction_refusal<'a>(
    shard: &Shard,
    ctx: &RequestContext,
    id: Option<&str>,
    mut batches: impl Iterator<Item = &'a Bytes>,
) -> Option<ErrorCode> {
    let is_transactional = |records: &Bytes| BatchHeader::parse(records).is_ok_and(|header| header.attributes.is_transactional());
    if shard.authorizer.borrow().mode == Mode::Off || !batches.any(is_transactional) {
        return None;
    }
    let gate = shard.gate(ctx);
    match id {
        Some(id) => gate.refusal(ResourceType::TransactionalId, id),
        None => gate.is_on().then_some(ErrorCode::TransactionalIdAuthorizationFailed),
    }
}

/// Counts a refused batch by its error, its topic and its client. `names` has the name of the topic.
#[cold]
pub(super) fn count_refusal(shard: &Shard, ctx: &RequestContext, code: ErrorCode, names: &[u8], topic: &ListedTopic) {
    let (image, name) = (shard.image(), readable(&names[topic.name.clone()]));
    shard.metrics.error(code.code());
    if let Some(found) = image.live_topic(topic.id).or_else(|| image.topic_by_name(&name)) {
        shard.metrics.refused_for(found.id);
    }
    ctx.connection.meter.refused(ApiKey::Produce, code, Some(TopicRef::of(&name, topic.id)));
}

/// Whether a client may append to an internal topic. A forged state of transactions would commit or abort those of others.
fn may_write_internal(gate: &Gate<'_>, topic: &str, client_id: Option<&str>) -> bool {
    client_id == Some(ADMIN_CLIENT_ID) && topic == GROUP_OFFSETS_TOPIC && gate.cluster()
}
