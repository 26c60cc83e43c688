//! Fetch (key 1, v4-18): consumers read record batches.
//!
//! Reads all partitions of the request or of its session (KIP-227), waits up to `max_wait_ms` for `min_bytes` (long poll), and responds
//! with references to memory and files, without copying records. Errors, diverging epochs and partitions that cannot return more data end
//! the wait. Exceptions are unknown topics next to known ones, and unreadable logs: clients would otherwise retry immediately and forever.
//! A consumer that names its rack may read from a follower there (KIP-392). Fetches with a replica id return NOT_LEADER_OR_FOLLOWER,
//! because followers use the port between nodes.
//! With `read_committed` a partition ends at its last stable offset and lists the aborted transactions, which the client leaves out.

mod budget;
mod owners;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coreline_storage::log::Reader;
use coreline_storage::log::aborted::Aborted;
use coreline_wire::acl::ResourceType;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::message::fetch::{
    AbortedTransaction, EpochEndOffset, FetchEncoder, FetchPartition, FetchPartitionResponse, FetchRequest,
};
use coreline_wire::{TopicId, TopicPartition};

use super::listed::Listed;
use super::other_replicas::{self, NamedLeaders};
use crate::error::HandlerError;
use crate::fetch_session::{FetchContext, FetchKey, FetchOutcome, FetchWant, SessionError, TopicKey};
use crate::limits;
use crate::metadata::MetadataImage;
use crate::partition::messages::{FetchPart, Fetched, Grant, Source};
use crate::request::{Chunk, HandlerResult, RequestContext, Response};
use crate::runtime::ShardId;
use crate::runtime::yield_budget::{Pace, STEPS_PER_TURN};
use crate::security::gate::Gate;
use crate::shard::Shard;
use crate::spare::{self, List};
use crate::stage::Stage;
use crate::time;

/// First version with topic ids (KIP-516).
const TOPIC_ID_VERSION_MIN: i16 = 13;
/// First version with sessions (KIP-227).
const SESSION_VERSION_MIN: i16 = 7;
/// The isolation level that hides open and aborted transactions.
pub const READ_COMMITTED: i8 = 1;
/// Fetches of at least this size may get old records past the page cache.
const DIRECT_FETCH_BYTES_MIN: i32 = 64 << 10;
/// Enough for the fields of a response, of a topic without its name, or of a partition without an error.
const ROW_BYTES: usize = 48;

/// One partition of the response.
struct Row {
    key: FetchKey,
    want: FetchWant,
    /// The partition, or why it cannot be read.
    target: Result<TopicPartition, ErrorCode>,
    owner: ShardId,
    /// Set while it is about to be read, with the most bytes.
    grant: Option<(Grant, i32)>,
    source: Source,
    committed_only: bool,
    reader: Reader,
    fetched: Fetched,
    /// False if the session makes it unnecessary in the response.
    is_sent: bool,
}

impl Row {
    fn part(&self) -> Option<FetchPart> {
        let partition = self.target.ok()?;
        Some(FetchPart { partition, want: self.want, source: self.source, committed_only: self.committed_only, reader: self.reader })
    }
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
    let by_id = version >= TOPIC_ID_VERSION_MIN;
    let (image, gate) = (shard.image(), shard.gate(ctx));
    let mut pace = Pace::new();
    let asked = wants(&image, &topics, by_id, &mut pace).await;
    let epoch = if version >= SESSION_VERSION_MIN { request.session_epoch } else { crate::fetch_session::FINAL_EPOCH };
    // Another user's session does not exist for this one.
    let is_own = gate.is_off() || shard.sessions.borrow().is_open_to(request.session_id, ctx.principal().name());
    let begun = shard.sessions.borrow_mut().begin(if is_own { request.session_id } else { 0 }, epoch, by_id, time::now_ms());
    let begun = match begun {
        Ok(FetchContext::Incremental { session_id }) => in_session(shard, &image, &forgotten, (session_id, by_id), asked, &mut pace).await,
        other => other.map(|context| (context, asked)),
    };
    // A long poll does not keep the receive buffer.
    drop((body, topics, forgotten));
    let (context, wanted) = match begun {
        Ok(begun) => begun,
        Err(error) => {
            let error_code = match error {
                SessionError::IdNotFound => ErrorCode::FetchSessionIdNotFound,
                SessionError::InvalidEpoch => ErrorCode::InvalidFetchSessionEpoch,
                SessionError::TopicIdMix => ErrorCode::FetchSessionTopicIdError,
            };
            return Ok(without_topics(error_code, 0, version));
        }
    };
    let mut rows: List<Row> = List::default();
    let committed_only = request.isolation_level == READ_COMMITTED;
    // Who asks for little gains nothing from large reads, unless the bytes pass through memory anyway.
    let reader =
        if ctx.connection.copies_files || request.max_bytes >= DIRECT_FETCH_BYTES_MIN { Reader::Copying } else { Reader::Sendfile };
    let follower = (request.replica_id >= 0)
        .then(|| if gate.cluster() { ErrorCode::NotLeaderOrFollower } else { ErrorCode::TopicAuthorizationFailed });
    for (key, want) in wanted {
        pace.step().await;
        let target = match follower.map_or_else(|| locate(&image, &key), Err) {
            Err(ErrorCode::UnknownTopicId) => Err(missing_id(shard, &gate, &image, &context, &key)),
            target => target,
        };
        let fetched = Fetched::failed(target.err().unwrap_or(ErrorCode::UnknownServerError));
        let source = target.map_or(Source::Leader, |id| other_replicas::source(shard, &image, id, &request.rack_id));
        let owner = target.map_or(shard.id, |id| shard.owners.of(id));
        rows.push(Row { key, want, target, owner, grant: None, source, committed_only, reader, fetched, is_sent: true });
    }
    if !gate.is_off() && follower.is_none() {
        authorize(&gate, &image, &mut rows, &mut pace).await;
    }
    let mut max_bytes = request.max_bytes.clamp(0, shard.config.fetch_max_bytes);
    if shard.quotas.active() {
        let most = shard.quotas.fetch_bytes_max(ctx.quota_client());
        max_bytes = max_bytes.min(i32::try_from(most).unwrap_or(i32::MAX));
    }
    let deadline = time::now() + Duration::from_millis(request.max_wait_ms.max(0) as u64);
    owners::gather(shard, ctx, &mut rows, owners::Terms { min_bytes: request.min_bytes.min(max_bytes), max_bytes, deadline }).await?;
    locate_time(shard, ctx, &rows);
    // A right may have ended during the wait.
    let now = shard.gate(ctx);
    if now.is_on() && !now.is_same(&gate) && follower.is_none() {
        authorize(&now, &image, &mut rows, &mut pace).await;
    }
    if shard.quotas.active() && throttled(shard, ctx, &rows) {
        // No records and no new session; an existing session is not changed.
        let session_id = if let FetchContext::Incremental { session_id } = context { session_id } else { 0 };
        return Ok(without_topics(ErrorCode::None, session_id, version));
    }
    answer(shard, ctx, &image, &mut rows, (&context, epoch)).await
}

/// Lets the partition whose records have waited longest, or else has most, stand for the request.
fn locate_time(shard: &Shard, ctx: &RequestContext, rows: &[Row]) {
    let read = rows.iter().filter_map(|row| Some((row.target.ok()?, &row.fetched)));
    let waited = |fetched: &Fetched| if fetched.bytes > 0 { fetched.waited } else { Default::default() };
    let weight = |(_, fetched): &(_, &Fetched)| (fetched.disk_us + waited(fetched).total_us(), fetched.bytes);
    let Some((partition, fetched)) = read.clone().max_by_key(weight) else { return };
    let waited = waited(fetched);
    ctx.stamp(|stamps| {
        stamps.locate(partition, shard.owners.of(partition).0, waited.follower.filter(|_| waited.follower_us > 0));
        stamps.shift(Stage::Validate, Stage::DiskRead, read.map(|(_, fetched)| fetched.disk_us).sum());
        stamps.backdate(Stage::JournalWait, waited.disk_us);
        stamps.backdate(Stage::ReplicaWait, waited.follower_us);
        stamps.backdate(Stage::TransactionWait, waited.transaction_us);
    });
}

/// Turns the rows of topics that the client may not read into errors, and drops what was read for them.
async fn authorize(gate: &Gate<'_>, image: &MetadataImage, rows: &mut [Row], pace: &mut Pace) {
    for rows in rows.chunk_by_mut(|a, b| a.key.0 == b.key.0) {
        pace.steps(2).await;
        let refusal = match &rows[0].key.0 {
            TopicKey::Name(name) => gate.topic_refusal(name, false),
            TopicKey::Id(id) => image.topic_name(*id).and_then(|name| gate.topic_refusal(name, true)),
        };
        if let Some(code) = refusal {
            rows.iter_mut().for_each(|row| (row.target, row.fetched) = (Err(code), Fetched::failed(code)));
        }
    }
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

async fn wants(image: &MetadataImage, topics: &Listed<FetchPartition>, by_id: bool, pace: &mut Pace) -> List<(FetchKey, FetchWant)> {
    let mut wants = List::default();
    for (topic, partitions) in topics.by_topic() {
        let key = topic_key(image, by_id, &topic.name, topic.id);
        for p in partitions {
            pace.step().await;
            let want = FetchWant {
                fetch_offset: Offset::new(p.fetch_offset),
                max_bytes: p.partition_max_bytes,
                // As in Kafka, any negative epoch means none.
                current_leader_epoch: LeaderEpoch::new(p.current_leader_epoch).max(LeaderEpoch::NONE),
                last_fetched_epoch: LeaderEpoch::new(p.last_fetched_epoch),
            };
            wants.push(((key.clone(), p.partition), want));
        }
    }
    wants
}

/// Applies an incremental request to its session and returns the session's partitions. A session without partitions ends.
async fn in_session(
    shard: &Shard,
    image: &MetadataImage,
    forgotten: &Listed<i32>,
    (session_id, by_id): (i32, bool),
    asked: List<(FetchKey, FetchWant)>,
    pace: &mut Pace,
) -> Result<(FetchContext, List<(FetchKey, FetchWant)>), SessionError> {
    for (key, want) in asked {
        pace.step().await;
        let name = topic_name(image, &key);
        shard.sessions.borrow_mut().want(session_id, key, want, name)?;
    }
    for (topic, partitions) in forgotten.by_topic() {
        let key = topic_key(image, by_id, &topic.name, topic.id);
        for &partition in partitions {
            pace.step().await;
            shard.sessions.borrow_mut().forget(session_id, &(key.clone(), partition));
        }
    }
    let (mut wanted, mut from) = (List::default(), Some(0));
    while let Some(at) = from {
        let before = wanted.len();
        from = shard.sessions.borrow().listed(session_id, at, STEPS_PER_TURN, &mut wanted);
        pace.steps(wanted.len() - before).await;
    }
    let context = if wanted.is_empty() { FetchContext::Sessionless } else { FetchContext::Incremental { session_id } };
    Ok((context, wanted))
}

/// Uses the name from the metadata image if possible, so that a session does not keep the memory of the request.
fn topic_key(image: &MetadataImage, by_id: bool, name: &str, id: TopicId) -> TopicKey {
    match by_id {
        true => TopicKey::Id(id),
        false => TopicKey::Name(image.topic_by_name(name).map_or_else(|| name.into(), |t| t.name.clone())),
    }
}

fn locate(image: &MetadataImage, key: &FetchKey) -> Result<TopicPartition, ErrorCode> {
    let topic = match &key.0 {
        TopicKey::Id(id) => image.topic(*id).ok_or(ErrorCode::UnknownTopicId)?,
        TopicKey::Name(name) => image.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?,
    };
    topic.partition(key.1).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok(TopicPartition { topic: topic.id, partition: key.1 })
}

/// Looks up the name of a topic requested by id.
fn topic_name<'a>(image: &'a MetadataImage, key: &FetchKey) -> impl FnOnce() -> Option<Arc<str>> + use<'a> {
    let id = if let TopicKey::Id(id) = key.0 { Some(id) } else { None };
    move || image.topic(id?).map(|topic| Arc::clone(&topic.name))
}

/// The error for an unknown topic id. For a topic of the session, it distinguishes a deleted topic from one recreated with the same name.
fn missing_id(shard: &Shard, gate: &Gate<'_>, image: &MetadataImage, context: &FetchContext, key: &FetchKey) -> ErrorCode {
    let FetchContext::Incremental { session_id } = context else { return ErrorCode::UnknownTopicId };
    match shard.sessions.borrow().topic_name(*session_id, key).filter(|name| gate.sees(ResourceType::Topic, name)) {
        None => ErrorCode::UnknownTopicId,
        Some(name) if image.topic_by_name(name).is_some() => ErrorCode::InconsistentTopicId,
        Some(_) => ErrorCode::UnknownTopicOrPartition,
    }
}

/// True if the consumer has to continue at another offset or on another node.
fn is_redirected(fetched: &Fetched) -> bool {
    fetched.diverging.is_some() || fetched.preferred_replica.is_some()
}

async fn answer(
    shard: &Shard,
    ctx: &RequestContext,
    image: &MetadataImage,
    rows: &mut [Row],
    (context, epoch): (&FetchContext, i32),
) -> HandlerResult {
    let version = ctx.api_version;
    let mut pace = Pace::new();
    let session_id = match context {
        FetchContext::Sessionless => 0,
        FetchContext::Incremental { session_id } => *session_id,
        FetchContext::Full => {
            let by_id = version >= TOPIC_ID_VERSION_MIN;
            let session_id = shard.sessions.borrow_mut().establish(shard.random_i32(), by_id, rows.len(), time::now_ms());
            if !shard.gate(ctx).is_off() {
                shard.sessions.borrow_mut().reserve(session_id, ctx.principal().name());
            }
            session_id
        }
    };
    // Nobody may read this answer any more, so the session's news stays for its newest fetch.
    let is_overtaken = matches!(context, FetchContext::Incremental { .. }) && shard.sessions.borrow().has_gone_past(session_id, epoch);
    if shard.count > 1 && !is_overtaken {
        shard.sessions.borrow_mut().set_connection(session_id, ctx.connection.id);
    }
    // The topics of the response, each with the number of its partitions.
    let mut topics: List<(TopicKey, usize)> = List::default();
    for row in rows.iter_mut() {
        pace.steps(2).await;
        match context {
            FetchContext::Sessionless => {}
            FetchContext::Full => {
                let name = topic_name(image, &row.key);
                shard.sessions.borrow_mut().remember(session_id, &row.key, row.want, outcome(row), name);
            }
            FetchContext::Incremental { .. } if is_overtaken => {}
            FetchContext::Incremental { .. } => row.is_sent = shard.sessions.borrow_mut().must_send(session_id, &row.key, outcome(row)),
        }
        match topics.last_mut() {
            _ if !row.is_sent => {}
            Some((topic, partitions)) if *topic == row.key.0 => *partitions += 1,
            _ => topics.push((row.key.0.clone(), 1)),
        }
    }
    let fields: usize = topics.iter().map(|(topic, partitions)| name_and_id(topic).0.len() + (1 + partitions) * ROW_BYTES).sum();
    let mut encoder = FetchEncoder::begin(spare::buffer(ROW_BYTES + fields), version, 0, ErrorCode::None, session_id, topics.len());
    let (mut chunks, mut leaders) = (List::default(), NamedLeaders::default());
    let mut sent = rows.iter_mut().filter(|row| row.is_sent);
    for (topic, partitions) in topics {
        let (name, id) = name_and_id(&topic);
        encoder.topic(name, id, partitions);
        for row in sent.by_ref().take(partitions) {
            pace.step().await;
            if let Ok(partition) = row.target {
                shard.metrics.fetched(partition.topic, row.fetched.bytes);
            }
            shard.metrics.error(row.fetched.error.code());
            let records = std::mem::take(&mut row.fetched.records);
            let fields = partition_answer(row, version, &mut leaders);
            chunks.extend(encoder.partition(&fields, records.iter().map(Chunk::len).sum()).map(Chunk::Bytes));
            chunks.extend(records);
        }
        encoder.topic_end();
    }
    chunks.extend(encoder.end(&leaders.endpoints(shard, ctx)).map(Chunk::Bytes));
    Ok(Response::Chunks(chunks))
}

fn name_and_id(topic: &TopicKey) -> (&str, TopicId) {
    match topic {
        TopicKey::Name(name) => (name, TopicId::ZERO),
        TopicKey::Id(id) => ("", *id),
    }
}

fn outcome(row: &Row) -> FetchOutcome {
    let f = &row.fetched;
    FetchOutcome {
        high_watermark: f.high_watermark,
        log_start_offset: f.log_start_offset,
        error: f.error.code(),
        bytes: f.bytes,
        must_send: is_redirected(f),
    }
}

/// The fields of a partition, without its records.
fn partition_answer(row: &Row, version: i16, leaders: &mut NamedLeaders) -> FetchPartitionResponse<Bytes> {
    let aborted = |one: &Aborted| AbortedTransaction { producer_id: one.producer_id.get(), first_offset: one.first_offset.get() };
    let f = &row.fetched;
    FetchPartitionResponse {
        partition: row.key.1,
        error_code: f.error.for_version(ApiKey::Fetch, version),
        high_watermark: f.high_watermark.get(),
        last_stable_offset: f.last_stable_offset.get(),
        log_start_offset: f.log_start_offset.get(),
        diverging_epoch: f.diverging.map(|(epoch, end)| EpochEndOffset { epoch: epoch.get(), end_offset: end.get() }),
        // As in Kafka. Older versions have no room for the leader's address, and kafka-python fails on a leader that it does not know.
        current_leader: f.leader.filter(|_| version >= 16).map(|leader| leaders.name(leader)),
        snapshot_id: None,
        // With read_committed, an empty list means no aborted transactions; otherwise the field is null. Kafka also returns an empty list
        // for unknown partitions.
        aborted_transactions: match f.error {
            ErrorCode::None => row.committed_only.then(|| f.aborted.iter().map(aborted).collect()),
            ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId | ErrorCode::TopicAuthorizationFailed => Some(Vec::new()),
            _ => None,
        },
        preferred_read_replica: f.preferred_replica.map_or(-1, i32::from),
        records: Vec::new(),
    }
}

fn without_topics(error: ErrorCode, session_id: i32, version: i16) -> Response {
    let fields = FetchEncoder::begin(spare::buffer(ROW_BYTES), version, 0, error, session_id, 0).end(&[]);
    Response::Chunks(fields.map(Chunk::Bytes).into_iter().collect())
}
