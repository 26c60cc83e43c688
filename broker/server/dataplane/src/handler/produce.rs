//! Produce (key 0, v3-13): appends record batches. Versions 0 to 2 are advertised for librdkafka but rejected, see `wire/src/api.rs`.
//!
//! ```text
//! decode ──► Resolve ──► Send ──────────► Wait ─────────────► Answer ──► reply
//!            topics.rs   remote.rs        partition/          rows of the response
//!                                         append/driver.rs
//! └──── the connection starts ────┘       └──── later requests of the connection overlap ────┘
//!       no other request
//! ```
//!
//! With acks=0 there is no response, and an error closes the connection, so that the client refreshes its metadata.
//! The first batch of a transaction in a partition is verified with the coordinator; from v12 on it adds the partition (KIP-890).
//!
//! A request is a [`Producing`], not a future. `net/connection/producing.rs` keeps those that wait.

mod remote;
mod topics;

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::ListingInPlace;
use coreline_wire::message::produce::{ProduceEncoder, ProducePartition, ProducePartitionResponse, ProduceRequest, RecordError};
use coreline_wire::primitive::WireString;
use coreline_wire::{TopicId, TopicPartition};
use futures_util::FutureExt;

use self::remote::{Heading, RemoteBatches};
use super::listed::{Cursor, Listed, ListedTopic};
use super::other_replicas::NamedLeaders;
use crate::error::HandlerError;
use crate::limits::SPARE_LIST_BYTES;
use crate::partition::append::driver::Appends;
use crate::partition::append::order::Sender;
use crate::partition::append::refusals::{BatchIdentity, Topic};
use crate::partition::append::{ProduceOptions, Stored};
use crate::partition::claim::Claim;
use crate::partition::messages::{Acks, Appender, ProducePart, Produced};
use crate::request::RequestContext;
use crate::request::handles::Writable;
use crate::request::reply::Reply;
use crate::runtime::yield_budget::PolledPace;
use crate::runtime::{busy, planted_delay};
use crate::shard::Shard;
use crate::spare::BoxedFuture;
use crate::stage::Stage;
use crate::time::monotonic_us;

/// First version with zstd compression (KIP-110).
const ZSTD_VERSION_MIN: i16 = 7;
/// First version whose batches add their partitions to the transaction.
const ADDING_VERSION_MIN: i16 = 12;
/// The position of that field in the header of a batch.
const LAST_OFFSET_DELTA_AT: usize = 23;
/// Enough for a topic of a response without its name, or for a partition without an error message.
const ROW_BYTES: usize = 40;
/// About the memory that a batch takes while it waits for its acknowledgement.
const WAITING_ROW_BYTES: usize = 256;

/// One request after another: [`Producing::decode`], [`Producing::poll`] until it is ready, [`Producing::reply`], [`Producing::clear`].
///
/// It then serves any connection of the shard, so all that belongs to a request is in `request` or in one of the lists.
pub(crate) struct Producing {
    listed: Listed<Row>,
    /// Has the names of the topics once the body is gone.
    names: Vec<u8>,
    /// The batches that this shard owns.
    local: Box<dyn Appends>,
    remote: RemoteBatches,
    request: Request,
}

/// The state of one request. It is replaced whole.
struct Request {
    stage: ProduceStage,
    options: ProduceOptions,
    /// The answer for all its partitions.
    refusal: Option<ErrorCode>,
    /// Until it only waits for acknowledgements.
    body: Option<Bytes>,
    /// Memory is short, so other shards are to say when they are done with the records.
    is_memory_short: bool,
    #[allow(clippy::vec_box, reason = "they come in boxes")]
    refusals: Vec<Box<Produced>>,
    local_batches: usize,
    pace: PolledPace,
    leaders: NamedLeaders,
    /// A planted delay.
    delay: Option<BoxedFuture<()>>,
}

/// The stages of a Produce request, in order.
enum ProduceStage {
    /// Give each batch to its owner, or refuse it. `topic` is the verdict on the topic at the cursor.
    Resolve { cursor: Cursor, topic: Result<Writable, Batch> },
    /// Send the other shards their batches. This may wait for credits of the mesh.
    Send,
    /// Wait until all owners have appended and acknowledged their batches.
    Wait(Waiting),
    /// Write the rows of the response.
    Answer { cursor: Cursor, reply: Box<Reply> },
    /// The response has been taken.
    Done,
}

struct Waiting {
    /// This shard's batches have no answers yet.
    for_local: bool,
    /// How long its messages have waited behind earlier ones.
    unsent_us: u64,
}

struct Row {
    index: i32,
    /// Until the row is resolved.
    records: Option<Bytes>,
    batch: Batch,
    /// Once its batch has an owner: its topic, and the offsets that it takes.
    extent: (TopicId, i32),
}

/// Where the batch of a row is.
#[derive(Clone, Copy)]
enum Batch {
    Unresolved,
    /// At this index among the refusals.
    Refused(usize),
    /// At this index among those of this shard.
    Local(usize),
    /// With the owner that has this index.
    Remote(usize),
}

impl ListingInPlace<ProducePartition> for Listed<Row> {
    #[inline]
    fn next_topic(&mut self, _: &Bytes, name: Range<usize>, id: TopicId, partitions: usize) {
        self.add_topic(name, id, partitions);
    }

    #[inline]
    fn next_partition(&mut self, partition: ProducePartition) {
        self.rows.push(Row { index: partition.index, records: partition.records, batch: Batch::Unresolved, extent: (TopicId::ZERO, 0) });
    }
}

impl Request {
    #[inline]
    fn new() -> Request {
        Request {
            stage: ProduceStage::Resolve { cursor: Cursor::default(), topic: Err(Batch::Unresolved) },
            options: ProduceOptions::UNSET,
            refusal: None,
            body: None,
            is_memory_short: false,
            refusals: Vec::new(),
            local_batches: 0,
            pace: PolledPace::default(),
            leaders: NamedLeaders::default(),
            delay: None,
        }
    }
}

impl Producing {
    pub(crate) fn new(shard: &Shard) -> Producing {
        let local = Rc::clone(&shard.partitions).appends();
        Producing { listed: Listed::default(), names: Vec::new(), local, remote: RemoteBatches::default(), request: Request::new() }
    }

    /// Takes the body of a request, and charges it to its client's quota.
    pub(crate) fn decode(&mut self, shard: &Shard, ctx: &RequestContext, body: Bytes, is_memory_short: bool) -> Result<(), HandlerError> {
        debug_assert!(self.listed.topics.is_empty() && self.request.body.is_none(), "the last request was not cleared");
        let version = ctx.api_version;
        let decoded = ProduceRequest::decode_into(&body, version, &mut self.listed);
        let decoded = decoded.map_err(|error| HandlerError::close(format!("malformed Produce: {error}")))?;
        ctx.mark(Stage::Decode);
        if shard.quotas.active() {
            // Now and not at its end, or the connection would be read on meanwhile.
            ctx.track.throttle(shard.quotas.produced(ctx.quota_client(), body.len() as u64));
        }
        let acks = match decoded.acks {
            0 => Ok(Acks::None),
            1 => Ok(Acks::Leader),
            -1 => Ok(Acks::All),
            _ => Err(ErrorCode::InvalidRequiredAcks),
        };
        let id = decoded.transactional_id.as_deref();
        let batches = self.listed.rows.iter().filter_map(|row| row.records.as_ref());
        let request = &mut self.request;
        request.refusal = topics::transaction_refusal(shard, ctx, id, batches).or(acks.err());
        request.body = Some(body);
        request.is_memory_short = is_memory_short;
        request.options = ProduceOptions {
            acks: acks.unwrap_or(Acks::All),
            timeout_ms: decoded.timeout_ms,
            appender: Appender::Client { zstd_allowed: version >= ZSTD_VERSION_MIN },
            claim: id.map(|id| Arc::new(Claim::Client { transactional_id: id.into(), adds: version >= ADDING_VERSION_MIN })),
        };
        if planted_delay::is_planned() {
            let ctx = ctx.clone();
            request.delay = Some(BoxedFuture::new(async move { ctx.planted(Stage::Decode).await }));
        }
        Ok(())
    }

    /// Whether the order of its batches is fixed, so that the next request of its connection may start.
    pub(crate) fn is_in_order(&self) -> bool {
        !matches!(self.request.stage, ProduceStage::Resolve { .. } | ProduceStage::Send)
    }

    /// When it has to be polled without a wake-up, on the clock of `monotonic_us`.
    pub(crate) fn deadline_us(&self) -> u64 {
        match self.request.stage {
            ProduceStage::Wait(Waiting { for_local: true, .. }) => self.local.deadline_us(),
            _ => u64::MAX,
        }
    }

    /// The bytes that it still needs, once it has let go of its frame and only waits for acknowledgements.
    #[inline]
    pub(crate) fn bytes_without_records(&self) -> Option<usize> {
        self.request.body.is_none().then(|| self.names.len() + self.listed.rows.len() * WAITING_ROW_BYTES)
    }

    /// Goes as far as it can.
    pub(crate) fn poll(&mut self, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<Result<(), HandlerError>> {
        if let Some(delay) = &mut self.request.delay {
            ready!(delay.poll_unpin(cx));
            self.request.delay = None;
        }
        ready!(self.resolve(shard, ctx, cx));
        ready!(self.send(shard, ctx, cx))?;
        ready!(self.wait(ctx, cx))?;
        self.answer(shard, ctx, cx)
    }

    /// Like the functions of the later stages, it is ready at once if its stage is over. It may yield: no other request starts meanwhile.
    #[inline]
    fn resolve(&mut self, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<()> {
        let Request { stage, refusal, body, refusals, local_batches, pace, .. } = &mut self.request;
        let ProduceStage::Resolve { cursor, topic: verdict } = stage else { return Poll::Ready(()) };
        let body = body.as_deref().unwrap_or_default();
        while let Some(topic) = self.listed.topics.get(cursor.topic) {
            ready!(pace.poll(cx));
            if cursor.done == 0 {
                *verdict = match *refusal {
                    Some(code) => Err(refuse(refusals, code, None)),
                    None => topics::resolve(shard, ctx, body, topic).map_err(|refusal| keep(refusals, refusal)),
                };
            }
            let Row { index, records, batch, extent } = &mut self.listed.rows[cursor.row];
            *batch = match (*verdict, records.take()) {
                (Ok(writable), Some(records)) if has_partition(writable, *index) => {
                    ctx.connection.meter.produced(writable.id, &records);
                    let partition = TopicPartition { topic: writable.id, partition: *index };
                    *extent = (writable.id, offsets_of(&records));
                    let owner = if shard.count == 1 { shard.id } else { shard.owners.of(partition) };
                    if owner == shard.id {
                        self.local.add(partition, records);
                        *local_batches += 1;
                        Batch::Local(*local_batches - 1)
                    } else {
                        Batch::Remote(self.remote.add(owner, ProducePart { partition, records }))
                    }
                }
                (Ok(writable), None) if has_partition(writable, *index) => {
                    refuse(refusals, ErrorCode::InvalidRecord, Some("no record batch"))
                }
                (verdict, records) => {
                    let refused = verdict.err().unwrap_or_else(|| refuse(refusals, ErrorCode::UnknownTopicOrPartition, None));
                    note_refusal(shard, refusals, refused, (body, topic, *index), records);
                    refused
                }
            };
            cursor.advance(topic.partitions);
            pace.add(1);
        }
        let used = self.remote.shards().chain((*local_batches > 0).then_some(shard.id));
        shard.count_use(ctx, used, !self.remote.is_empty());
        *stage = ProduceStage::Send;
        Poll::Ready(())
    }

    #[inline]
    fn send(&mut self, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<Result<(), HandlerError>> {
        let Request { stage, options, is_memory_short, local_batches, .. } = &mut self.request;
        let ProduceStage::Send = stage else { return Poll::Ready(Ok(())) };
        let sender = Sender::of(ctx.connection.id, options.claim.as_deref());
        let mut unsent_us = 0;
        if !self.remote.is_empty() {
            let heading = Heading { options, sender, stamps: ctx.stamps(), is_memory_short: *is_memory_short };
            ready!(self.remote.poll_sent(shard, &heading, cx))?;
            // Earlier appends may have had all credits of the mesh.
            unsent_us = busy::waited_us(heading.stamps.last_us());
        }
        // This shard's batches come last, so that the others work meanwhile.
        self.local.set_options(options.clone(), sender);
        *stage = ProduceStage::Wait(Waiting { for_local: *local_batches > 0, unsent_us });
        Poll::Ready(Ok(()))
    }

    #[inline]
    fn wait(&mut self, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<Result<(), HandlerError>> {
        let Request { stage, options, body, .. } = &mut self.request;
        let ProduceStage::Wait(waiting) = stage else { return Poll::Ready(Ok(())) };
        let mut stamps = ctx.stamps_mut();
        waiting.for_local = waiting.for_local && self.local.poll(&mut stamps, cx).is_pending();
        let for_remote = !self.remote.is_empty() && self.remote.poll_answered(&mut stamps, cx)?.is_pending();
        if waiting.for_local || for_remote {
            if let Some(body) = body.take_if(|_| !self.local.holds_records() && !self.remote.hold_records(cx)) {
                copy_names(&body, &mut self.listed.topics, &mut self.names);
            }
            return Poll::Pending;
        }
        if !self.remote.is_empty() {
            busy::mark(&mut stamps, Stage::ShardHop, monotonic_us());
            stamps.shift(Stage::ShardHop, Stage::OrderWait, waiting.unsent_us);
        }
        let mut reply = Reply::empty();
        if options.acks != Acks::None {
            let topics = &self.listed.topics;
            let names: usize = topics.iter().map(|topic| topic.name.len()).sum();
            reply.begin(ApiKey::Produce, ctx, names + (1 + topics.len() + self.listed.rows.len()) * ROW_BYTES);
            ProduceEncoder::begin(&mut reply.fields, ctx.api_version, topics.len());
        }
        *stage = ProduceStage::Answer { cursor: Cursor::default(), reply };
        Poll::Ready(Ok(()))
    }

    #[inline]
    fn answer(&mut self, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<Result<(), HandlerError>> {
        let version = ctx.api_version;
        let Request { stage, options, body, refusals, pace, leaders, .. } = &mut self.request;
        let ProduceStage::Answer { cursor, reply } = stage else { unreachable!("a request is polled after its response was taken") };
        let mut encoder = ProduceEncoder::resume(&mut reply.fields, version);
        let names = body.as_deref().unwrap_or(&self.names);
        while let Some(topic) = self.listed.topics.get(cursor.topic) {
            ready!(pace.poll(cx));
            let row = &self.listed.rows[cursor.row];
            let outcome = match row.batch {
                Batch::Local(index) => self.local.take_answer(index),
                Batch::Remote(owner) => Stored::of(self.remote.next_answer(owner)),
                Batch::Refused(index) => Err(refusals[index].clone()),
                Batch::Unresolved => unreachable!("all rows are resolved"),
            };
            let is_first = cursor.done == 0;
            let is_last = cursor.advance(topic.partitions);
            pace.add(1);
            let partition = TopicPartition { topic: row.extent.0, partition: row.index };
            match &outcome {
                Ok(Stored { base_offset, .. }) => {
                    reply.spans.add(partition, base_offset.get(), base_offset.get() + i64::from(row.extent.1), true)
                }
                Err(refusal) => {
                    topics::count_refusal(shard, ctx, refusal.error, names, topic);
                    reply.spans.refuse(partition, refusal.error);
                }
            }
            if options.acks == Acks::None {
                let Err(refusal) = outcome else { continue };
                return Poll::Ready(Err(HandlerError::close(format!("produce with acks=0 failed: {}", refusal.error.name()))));
            }
            if is_first {
                encoder.topic_as_asked(&names[topic.name.clone()], topic.id, topic.partitions);
            }
            match outcome {
                Ok(stored) => encoder.partition(&stored_answer(row.index, stored)),
                Err(refusal) => write_refusal(&mut encoder, row.index, *refusal, version, leaders),
            }
            if is_last {
                encoder.topic_end();
            }
        }
        debug_assert_eq!(cursor.row, self.listed.rows.len(), "a row belongs to no topic");
        Poll::Ready(Ok(()))
    }

    /// Whether the client gets a response.
    pub(crate) fn is_answered(&self) -> bool {
        self.request.options.acks != Acks::None
    }

    /// The response; empty if there is none.
    #[inline]
    pub(crate) fn reply(&mut self, shard: &Shard, ctx: &RequestContext, throttle_ms: u64) -> Result<Box<Reply>, HandlerError> {
        let ProduceStage::Answer { mut reply, .. } = std::mem::replace(&mut self.request.stage, ProduceStage::Done) else {
            unreachable!("the response of a request that is not ready")
        };
        if self.is_answered() {
            let throttle_ms = i32::try_from(throttle_ms).unwrap_or(i32::MAX);
            let encoder = ProduceEncoder::resume(&mut reply.fields, ctx.api_version);
            self.request.leaders.with_endpoints(shard, ctx, |endpoints| encoder.end(throttle_ms, endpoints));
        }
        reply.seal(ApiKey::Produce, ctx)?;
        Ok(reply)
    }

    /// Ends the request at any stage, and keeps only memory for the next one.
    #[inline]
    pub(crate) fn clear(&mut self) {
        // Without `..`, so that a new field has to be named here.
        let Producing { listed, names, local, remote, request } = self;
        listed.clear();
        names.clear();
        names.shrink_to(SPARE_LIST_BYTES);
        local.clear();
        if !remote.is_empty() {
            remote.clear();
        }
        *request = Request::new();
    }
}

#[inline]
fn has_partition(topic: Writable, index: i32) -> bool {
    usize::try_from(index).is_ok_and(|index| index < topic.partitions)
}

/// The number of offsets that a batch takes, by its header, which is not validated yet.
#[inline]
fn offsets_of(batch: &[u8]) -> i32 {
    batch.get(LAST_OFFSET_DELTA_AT..).and_then(<[u8]>::first_chunk).map_or(0, |delta| i32::from_be_bytes(*delta).wrapping_add(1))
}

/// Makes the topics refer to a copy of their names, so that the body can be freed.
#[inline]
fn copy_names(body: &[u8], topics: &mut [ListedTopic], names: &mut Vec<u8>) {
    for topic in topics {
        let start = names.len();
        names.extend_from_slice(&body[topic.name.clone()]);
        topic.name = start..names.len();
    }
}

/// Keeps the producer's next batch from overtaking one whose topic or partition does not exist yet.
#[cold]
fn note_refusal(shard: &Shard, refusals: &[Box<Produced>], refused: Batch, row: (&[u8], &ListedTopic, i32), records: Option<Bytes>) {
    let (body, topic, partition) = row;
    if let (Batch::Refused(index), Some(records)) = (refused, records)
        && refusals[index].error.is_retriable()
    {
        let topic = if topic.id.is_zero() { Topic::named(&body[topic.name.clone()]) } else { Topic::Id(topic.id) };
        shard.refused_batches.note(BatchIdentity::of(&records), topic, partition, monotonic_us());
    }
}

#[cold]
#[allow(clippy::vec_box, reason = "they come in boxes")]
fn keep(refusals: &mut Vec<Box<Produced>>, refusal: Box<Produced>) -> Batch {
    refusals.push(refusal);
    Batch::Refused(refusals.len() - 1)
}

#[cold]
#[allow(clippy::vec_box, reason = "they come in boxes")]
fn refuse(refusals: &mut Vec<Box<Produced>>, code: ErrorCode, why: Option<&str>) -> Batch {
    keep(refusals, Box::new(Produced::failed(code, why.map(str::to_owned))))
}

#[inline(always)]
fn stored_answer(index: i32, stored: Stored) -> ProducePartitionResponse {
    ProducePartitionResponse {
        index,
        error_code: ErrorCode::None,
        base_offset: stored.base_offset.get(),
        log_append_time_ms: stored.log_append_time_ms,
        log_start_offset: stored.log_start_offset.get(),
        record_errors: Vec::new(),
        error_message: None,
        current_leader: None,
    }
}

#[cold]
fn write_refusal(encoder: &mut ProduceEncoder<'_, Vec<u8>>, index: i32, refusal: Produced, version: i16, leaders: &mut NamedLeaders) {
    let record_error = |(batch_index, message)| RecordError { batch_index, message: Some(WireString::from(message)) };
    encoder.partition(&ProducePartitionResponse {
        index,
        error_code: refusal.error.for_version(ApiKey::Produce, version),
        base_offset: refusal.base_offset.get(),
        log_append_time_ms: refusal.log_append_time_ms,
        log_start_offset: refusal.log_start_offset.get(),
        record_errors: refusal.record_errors.into_iter().map(record_error).collect(),
        error_message: refusal.message.map(WireString::from),
        current_leader: refusal.leader.map(|leader| leaders.name(leader)),
    });
}
