//! Fetch (key 1, v4-18): consumers read record batches.
//!
//! Reads all partitions of the request or of its session (KIP-227), waits up to `max_wait_ms` for `min_bytes` (long poll), and responds
//! with references to memory and files, without copying records. Errors, diverging epochs and partitions that cannot return more data end
//! the wait. Exceptions are unknown topics next to known ones, and unreadable logs: clients would otherwise retry immediately and forever.
//! A consumer that names its rack may read from a follower there (KIP-392). Fetches with a replica id return NOT_LEADER_OR_FOLLOWER,
//! because followers use the port between nodes.
//! With `read_committed` a partition ends at its last stable offset and lists the aborted transactions, which the client leaves out.

mod answer;
mod asked;
mod budget;
mod owners;
mod parking;
mod rows;
mod subscription;

use std::rc::Rc;

use bytes::Bytes;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::fetch::FetchRequest;

use self::answer::without_topics;
use self::asked::Asking;
use self::owners::{Gathering, Terms};
use self::parking::Parking;
use self::rows::{Row, Rows};
use self::subscription::Subscription;
use super::listed::Listed;
use crate::error::HandlerError;
use crate::fetch_session::{FetchContext, SessionError, TopicKey};
use crate::limits;
use crate::metadata::MetadataImage;
use crate::partition::messages::Fetched;
use crate::request::{HandlerResult, RequestContext, Response};
use crate::runtime::yield_budget::Pace;
use crate::security::gate::Gate;
use crate::shard::Shard;
use crate::stage::Stage;
use crate::time;

/// First version with topic ids (KIP-516).
const TOPIC_ID_VERSION_MIN: i16 = 13;
/// First version with sessions (KIP-227).
const SESSION_VERSION_MIN: i16 = 7;
/// The isolation level that hides open and aborted transactions.
pub const READ_COMMITTED: i8 = 1;

/// What a connection keeps from one fetch to the next.
struct Kept {
    subscription: Subscription,
    parking: Option<Parking>,
}

/// Handles a fetch request.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let version = ctx.api_version;
    let (mut topics, mut forgotten) = (Listed::default(), Listed::default());
    let mut request = FetchRequest::decode_into(&body, version, &mut topics, &mut forgotten)
        .map_err(|e| HandlerError::close(format!("malformed Fetch: {e}")))?;
    if body.len() > limits::PATIENT_FETCH_BYTES_MAX {
        request.max_wait_ms = request.max_wait_ms.min(500);
    }
    ctx.mark(Stage::Decode);
    let (image, gate) = (shard.image(), shard.gate(ctx));
    let epoch = if version >= SESSION_VERSION_MIN { request.session_epoch } else { crate::fetch_session::FINAL_EPOCH };
    // Another user's session does not exist for this one.
    let is_own = gate.is_off() || shard.sessions.borrow().is_open_to(request.session_id, ctx.principal().name());
    let session_id = if is_own { request.session_id } else { 0 };
    let mut context = match shard.sessions.borrow_mut().begin(session_id, epoch, version >= TOPIC_ID_VERSION_MIN, time::now_ms()) {
        Ok(context) => context,
        Err(error) => return Ok(refusal(error, version)),
    };

    // Only a fetch that runs to its end puts it back, so it is never found half changed.
    let kept = ctx.connection.fetched.take().and_then(|(_, kept)| kept.downcast::<Kept>().ok());
    let new = || Box::new(Kept { subscription: Subscription::new(shard.id, Rc::clone(&shard.consumers)), parking: None });
    let mut kept = kept.unwrap_or_else(new);
    let Kept { subscription, parking } = &mut *kept;
    let mut asking = Asking::new(shard, ctx, &image, &request, subscription);
    if let FetchContext::Incremental { session_id } = context {
        context = match asking.changes((session_id, epoch), &topics, &forgotten).await {
            Ok(context) => context,
            Err(error) => return Ok(refusal(error, version)),
        };
    } else {
        asking.all(&topics).await;
    }
    let mut rows = asking.rows(&gate, &context).await;
    let terms = terms(shard, ctx, &request);
    // A long poll does not keep the receive buffer.
    drop((body, request, topics, forgotten));
    let checks_rights = !subscription.basis.is_follower;
    if checks_rights && !gate.is_off() {
        authorize(&gate, &image, subscription, &mut rows.all).await;
    }

    Gathering::new(shard, subscription, &mut rows).long_poll(ctx, terms, parking).await?;
    locate_time(shard, ctx, subscription, &rows.all);
    // A right may have ended during the wait.
    let now = shard.gate(ctx);
    if checks_rights && now.is_on() && !now.is_same(&gate) {
        Box::pin(authorize_all(shard, &now, &image, subscription, &mut rows)).await;
    }
    let is_throttled = shard.quotas.active() && throttled(shard, ctx, &rows.all);
    let response = if is_throttled {
        // No records and no new session; an existing session is not changed.
        without_topics(ErrorCode::None, if let FetchContext::Incremental { session_id } = context { session_id } else { 0 }, version)
    } else {
        let session_id = answer::tell_session(shard, ctx, &image, subscription, &rows.all, (&context, epoch)).await;
        answer::encode(shard, ctx, subscription, &mut rows.all, session_id).await
    };
    let is_bounded = subscription.session.is_some_and(|(id, _)| id != 0) || subscription.entries.len() <= limits::WATCHED_PARTITIONS_MAX;
    if is_bounded && !subscription.is_mostly_empty() {
        Gathering::new(shard, subscription, &mut rows).settle(!is_throttled).await?;
        ctx.connection.fetched.replace(Some((ctx.received_at, kept)));
    }
    Ok(response)
}

fn refusal(error: SessionError, version: i16) -> Response {
    let code = match error {
        SessionError::IdNotFound => ErrorCode::FetchSessionIdNotFound,
        SessionError::InvalidEpoch => ErrorCode::InvalidFetchSessionEpoch,
        SessionError::TopicIdMix => ErrorCode::FetchSessionTopicIdError,
    };
    without_topics(code, 0, version)
}

fn terms(shard: &Shard, ctx: &RequestContext, request: &FetchRequest) -> Terms {
    let mut max_bytes = request.max_bytes.clamp(0, shard.config.fetch_max_bytes);
    if shard.quotas.active() {
        let most = shard.quotas.fetch_bytes_max(ctx.quota_client());
        max_bytes = max_bytes.min(i32::try_from(most).unwrap_or(i32::MAX));
    }
    let deadline_us = ctx.marked_us() + request.max_wait_ms.max(0) as u64 * 1000;
    Terms { min_bytes: request.min_bytes.min(max_bytes), max_bytes, deadline_us }
}

/// Lets the partition whose records have waited longest, or else has most, stand for the request.
fn locate_time(shard: &Shard, ctx: &RequestContext, subscription: &Subscription, rows: &[Row]) {
    let read = rows.iter().filter_map(|row| Some((row.target.ok()?, &row.fetched)));
    let waited = |fetched: &Fetched| if fetched.bytes > 0 { fetched.waited } else { Default::default() };
    let weight = |(_, fetched): &(_, &Fetched)| (fetched.disk_us + waited(fetched).total_us(), fetched.bytes);
    let heaviest = read.clone().max_by_key(weight).map(|(partition, fetched)| (partition, waited(fetched)));
    let any = || subscription.entries.iter().rev().find_map(|(_, entry)| Some((entry.target.ok()?, Default::default())));
    let Some((partition, waited)) = heaviest.or_else(any) else { return };
    ctx.stamp(|stamps| {
        stamps.locate(partition, shard.owners.of(partition).0, waited.follower.filter(|_| waited.follower_us > 0));
        stamps.shift(Stage::Validate, Stage::DiskRead, read.map(|(_, fetched)| fetched.disk_us).sum());
        stamps.backdate(Stage::JournalWait, waited.disk_us);
        stamps.backdate(Stage::ReplicaWait, waited.follower_us);
        stamps.backdate(Stage::TransactionWait, waited.transaction_us);
    });
}

/// Turns the rows of topics that the client may not read into errors, and drops what was read for them.
async fn authorize(gate: &Gate<'_>, image: &MetadataImage, subscription: &mut Subscription, rows: &mut [Row]) {
    let (mut pace, mut rest) = (Pace::new(), rows);
    while let Some(first) = rest.first() {
        pace.steps(2).await;
        let topic = &subscription.entries[first.slot].key.0;
        let refusal = match topic {
            TopicKey::Name(name) => gate.topic_refusal(name, false),
            TopicKey::Id(id) => image.topic_name(*id).and_then(|name| gate.topic_refusal(name, true)),
        };
        let count = rest.iter().take_while(|row| subscription.entries[row.slot].key.0 == *topic).count();
        let of_topic = rest.split_off_mut(..count).expect("they were just counted");
        let Some(code) = refusal else { continue };
        for row in of_topic {
            (row.target, row.fetched, row.is_unread) = (Err(code), Fetched::failed(code), false);
            subscription.unwatch(row.slot);
            subscription.locate(row.slot, Err(code));
        }
    }
}

/// The same for all partitions, also those without news.
async fn authorize_all(shard: &Shard, gate: &Gate<'_>, image: &MetadataImage, subscription: &mut Subscription, rows: &mut Rows) {
    let mut pace = Pace::new();
    for slot in 0..subscription.entries.capacity() {
        pace.step().await;
        if let Some(fetched) = subscription.entries.get(slot).filter(|entry| entry.row.is_none()).map(answer::presumed) {
            rows.put(subscription, slot, fetched);
        }
    }
    rows.sort(shard, subscription);
    authorize(gate, image, subscription, &mut rows.all).await;
}

/// Counts the bytes of the response and the time of the request; true if the quota requires to withhold the records (KIP-219).
fn throttled(shard: &Shard, ctx: &RequestContext, rows: &[Row]) -> bool {
    let worked_ns = ctx.track.take_worked_ns();
    let worked_ms = if worked_ns > 0 { shard.quotas.worked(ctx.quota_client(), worked_ns) } else { 0 };
    // What is not sent does not count.
    let bytes = if worked_ms > 0 { 0 } else { rows.iter().map(|row| row.fetched.bytes).sum() };
    let fetched = shard.quotas.fetched(ctx.quota_client(), bytes);
    ctx.track.throttle(fetched.throttle_ms.max(worked_ms));
    fetched.withheld || worked_ms > 0
}
