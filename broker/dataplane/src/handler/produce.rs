//! Produce (key 0, v3-13): appends record batches. Versions 0 to 2 are advertised for librdkafka but rejected, see `wire/src/api.rs`.
//!
//! Resolves topics and passes each batch to its owner shard in the order of the request (the ordered part), then waits until they are
//! acknowledged. With acks=0 there is no response, and an error closes the connection, so that the client refreshes its metadata.
//! The first batch of a transaction in a partition is verified with the coordinator; from v12 on it adds the partition (KIP-890).
//!
//! A request is a [`Producing`], not a future. `net/connection/producing.rs` keeps those that wait.

mod shares;
mod topics;

use std::future::poll_fn;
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

use self::shares::Shares;
use super::listed::{Cursor, Listed};
use super::other_replicas::NamedLeaders;
use crate::error::HandlerError;
use crate::partition::append::{Stored, Terms};
use crate::partition::appending::Appends;
use crate::partition::claim::Claim;
use crate::partition::messages::{Acks, Appender, ProducePart, Produced};
use crate::request::handles::Writable;
use crate::request::reply::Reply;
use crate::request::{Begun, RequestContext};
use crate::runtime::yield_budget::PolledPace;
use crate::runtime::{busy, clock, planted_delay};
use crate::shard::Shard;
use crate::spare::BoxedFuture;
use crate::stage::Stage;
use crate::time::monotonic_us;

/// First version with zstd compression (KIP-110).
const ZSTD_VERSION_MIN: i16 = 7;
/// First version whose batches add their partitions to the transaction.
const ADDING_VERSION_MIN: i16 = 12;
/// Enough for a topic of a response without its name, or for a partition without an error message.
const ROW_BYTES: usize = 40;

/// One request after another: [`Producing::decode`], [`Producing::poll`] until it is ready, [`Producing::reply`], [`Producing::clear`].
pub(crate) struct Producing {
    step: Step,
    terms: Terms,
    /// The answer for all its partitions.
    refusal: Option<ErrorCode>,
    body: Option<Bytes>,
    listed: Listed<Row>,
    /// How far the present step has come.
    cursor: Cursor,
    /// The topic at the cursor.
    resolved: Result<Writable, Batch>,
    #[allow(clippy::vec_box, reason = "they come in boxes")]
    refusals: Vec<Box<Produced>>,
    pace: PolledPace,
    here: Box<dyn Appends>,
    /// The batches that this shard owns, and whether they have no answers yet.
    batches_here: usize,
    waits_here: bool,
    shares: Shares,
    /// How long its messages have waited behind earlier ones.
    unsent_us: u64,
    /// Set while it is being written.
    reply: Option<Box<Reply>>,
    leaders: NamedLeaders,
    delay: Option<BoxedFuture<()>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Resolving,
    Sending,
    Waiting,
    Answering,
}

struct Row {
    index: i32,
    /// Until the row is resolved.
    records: Option<Bytes>,
    batch: Batch,
}

/// Where the batch of a row is.
#[derive(Clone, Copy)]
enum Batch {
    Unresolved,
    /// At this place among the refusals.
    Refused(usize),
    /// At this place among those of this shard.
    Here(usize),
    /// In the share with this number.
    There(usize),
}

impl ListingInPlace<ProducePartition> for Listed<Row> {
    #[inline]
    fn next_topic(&mut self, _: &Bytes, name: Range<usize>, id: TopicId, partitions: usize) {
        self.add_topic(name, id, partitions);
    }

    #[inline]
    fn next_partition(&mut self, partition: ProducePartition) {
        self.rows.push(Row { index: partition.index, records: partition.records, batch: Batch::Unresolved });
    }
}

impl Producing {
    pub(crate) fn new(shard: &Shard) -> Producing {
        Producing {
            step: Step::Resolving,
            terms: Terms { acks: Acks::All, timeout_ms: 0, appender: Appender::Client { zstd_allowed: false }, claim: None },
            refusal: None,
            body: None,
            listed: Listed::default(),
            cursor: Cursor::default(),
            resolved: Err(Batch::Unresolved),
            refusals: Vec::new(),
            pace: PolledPace::default(),
            here: Rc::clone(&shard.partitions).appends(),
            batches_here: 0,
            waits_here: false,
            shares: Shares::default(),
            unsent_us: 0,
            reply: None,
            leaders: NamedLeaders::default(),
            delay: None,
        }
    }

    /// Takes the body of a request.
    pub(crate) fn decode(&mut self, shard: &Shard, ctx: &RequestContext, body: Bytes) -> Result<(), HandlerError> {
        let version = ctx.api_version;
        let request = ProduceRequest::decode_into(&body, version, &mut self.listed);
        let request = request.map_err(|error| HandlerError::close(format!("malformed Produce: {error}")))?;
        ctx.mark(Stage::Decode);
        let acks = match request.acks {
            0 => Ok(Acks::None),
            1 => Ok(Acks::Leader),
            -1 => Ok(Acks::All),
            _ => Err(ErrorCode::InvalidRequiredAcks),
        };
        let id = request.transactional_id.as_deref();
        let batches = self.listed.rows.iter().filter_map(|row| row.records.as_ref());
        self.refusal = topics::transaction_refusal(shard, ctx, id, batches).or(acks.err());
        self.body = Some(body);
        self.terms = Terms {
            acks: acks.unwrap_or(Acks::All),
            timeout_ms: request.timeout_ms,
            appender: Appender::Client { zstd_allowed: version >= ZSTD_VERSION_MIN },
            claim: id.map(|id| Arc::new(Claim::Client { transactional_id: id.into(), adds: version >= ADDING_VERSION_MIN })),
        };
        if planted_delay::is_planned() {
            let ctx = ctx.clone();
            self.delay = Some(BoxedFuture::new(async move { ctx.planted(Stage::Decode).await }));
        }
        Ok(())
    }

    /// Whether its ordered part is over, so that the next request of its connection may start.
    pub(crate) fn is_in_order(&self) -> bool {
        self.step >= Step::Waiting
    }

    /// When it has to be polled without a wake-up, on the clock of `monotonic_us`.
    pub(crate) fn deadline_us(&self) -> u64 {
        if self.waits_here { self.here.deadline_us() } else { u64::MAX }
    }

    /// Goes as far as it can.
    pub(crate) fn poll(&mut self, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<Result<(), HandlerError>> {
        if let Some(delay) = &mut self.delay {
            ready!(delay.poll_unpin(cx));
            self.delay = None;
        }
        if self.step == Step::Resolving {
            ready!(self.resolve(shard, ctx, cx));
            let used = self.shares.shards().chain((self.batches_here > 0).then_some(shard.id));
            shard.count_use(ctx, used, !self.shares.is_empty());
            self.step = Step::Sending;
        }
        if self.step == Step::Sending {
            if !self.shares.is_empty() {
                let stamps = ctx.stamps();
                ready!(self.shares.poll_sent(shard, &self.terms, stamps, cx))?;
                // Earlier appends may have had all credits of the mesh.
                self.unsent_us = busy::waited_us(stamps.last_us());
            }
            // This shard's batches come last, so that the others work meanwhile.
            self.here.begin(self.terms.clone());
            self.waits_here = self.batches_here > 0;
            self.step = Step::Waiting;
        }
        if self.step == Step::Waiting {
            ready!(self.poll_owners(ctx, cx))?;
            self.begin_response(shard, ctx);
            self.step = Step::Answering;
        }
        self.answer(shard, ctx.api_version, cx)
    }

    /// Gives each batch to its owner, or refuses it. Yielding is safe, because the connection starts no other request meanwhile.
    #[inline]
    fn resolve(&mut self, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<()> {
        let body = self.body.as_deref().unwrap_or_default();
        while let Some(topic) = self.listed.topics.get(self.cursor.topic) {
            ready!(self.pace.poll(cx));
            if self.cursor.done == 0 {
                self.resolved = match self.refusal {
                    Some(code) => Err(refuse(&mut self.refusals, code, None)),
                    None => topics::resolve(shard, ctx, body, topic).map_err(|refusal| keep(&mut self.refusals, refusal)),
                };
            }
            let Row { index, records, batch } = &mut self.listed.rows[self.cursor.row];
            *batch = match (self.resolved, records.take()) {
                (Err(refused), _) => refused,
                (Ok(topic), _) if !usize::try_from(*index).is_ok_and(|index| index < topic.partitions) => {
                    refuse(&mut self.refusals, ErrorCode::UnknownTopicOrPartition, None)
                }
                (Ok(_), None) => refuse(&mut self.refusals, ErrorCode::InvalidRecord, Some("no record batch")),
                (Ok(topic), Some(records)) => {
                    let partition = TopicPartition { topic: topic.id, partition: *index };
                    let owner = if shard.count == 1 { shard.id } else { shard.owners.of(partition) };
                    if owner == shard.id {
                        self.here.add(partition, records);
                        self.batches_here += 1;
                        Batch::Here(self.batches_here - 1)
                    } else {
                        Batch::There(self.shares.add(owner, ProducePart { partition, records }))
                    }
                }
            };
            self.cursor.advance(topic.partitions);
            self.pace.add(1);
        }
        self.cursor = Cursor::default();
        Poll::Ready(())
    }

    #[inline]
    fn poll_owners(&mut self, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<Result<(), HandlerError>> {
        let stamps = &mut *ctx.stamps_mut();
        self.waits_here = self.waits_here && self.here.poll(stamps, cx).is_pending();
        if self.shares.is_empty() {
            return if self.waits_here { Poll::Pending } else { Poll::Ready(Ok(())) };
        }
        if self.shares.poll_answered(stamps, cx)?.is_pending() || self.waits_here {
            return Poll::Pending;
        }
        busy::mark(stamps, Stage::ShardHop, monotonic_us());
        stamps.shift(Stage::ShardHop, Stage::OrderWait, self.unsent_us);
        Poll::Ready(Ok(()))
    }

    #[inline]
    fn begin_response(&mut self, shard: &Shard, ctx: &RequestContext) {
        if shard.quotas.active() {
            ctx.track.throttle(shard.quotas.produced(ctx.quota_client(), self.body.as_ref().map_or(0, Bytes::len) as u64));
        }
        let reply = self.reply.insert(Reply::empty());
        if self.terms.acks != Acks::None {
            let topics = &self.listed.topics;
            let names: usize = topics.iter().map(|topic| topic.name.len()).sum();
            reply.begin(ApiKey::Produce, ctx, names + (1 + topics.len() + self.listed.rows.len()) * ROW_BYTES);
            ProduceEncoder::begin(&mut reply.fields, ctx.api_version, topics.len());
        }
    }

    /// Writes the rows of the response.
    #[inline]
    fn answer(&mut self, shard: &Shard, version: i16, cx: &mut Context<'_>) -> Poll<Result<(), HandlerError>> {
        let mut encoder = ProduceEncoder::resume(&mut self.reply.as_mut().expect("the response is begun").fields, version);
        let body = self.body.as_deref().unwrap_or_default();
        while let Some(topic) = self.listed.topics.get(self.cursor.topic) {
            ready!(self.pace.poll(cx));
            let row = &self.listed.rows[self.cursor.row];
            let outcome = match row.batch {
                Batch::Here(at) => self.here.take_answer(at),
                Batch::There(share) => Stored::of(self.shares.next_answer(share)),
                Batch::Refused(at) => Err(self.refusals[at].clone()),
                Batch::Unresolved => unreachable!("all rows are resolved"),
            };
            let is_first = self.cursor.done == 0;
            let is_last = self.cursor.advance(topic.partitions);
            self.pace.add(1);
            if let Err(refusal) = &outcome {
                shard.metrics.error(refusal.error.code());
            }
            if self.terms.acks == Acks::None {
                let Err(refusal) = outcome else { continue };
                return Poll::Ready(Err(HandlerError::close(format!("produce with acks=0 failed: {}", refusal.error.name()))));
            }
            if is_first {
                encoder.topic_as_asked(&body[topic.name.clone()], topic.id, topic.partitions);
            }
            match outcome {
                Ok(stored) => encoder.partition(&stored_answer(row.index, stored)),
                Err(refusal) => write_refusal(&mut encoder, row.index, *refusal, version, &mut self.leaders),
            }
            if is_last {
                encoder.topic_end();
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Whether the client gets a response.
    pub(crate) fn is_answered(&self) -> bool {
        self.terms.acks != Acks::None
    }

    /// The response; empty if there is none.
    #[inline]
    pub(crate) fn reply(&mut self, shard: &Shard, ctx: &RequestContext, throttle_ms: u64) -> Result<Box<Reply>, HandlerError> {
        let mut reply = self.reply.take().expect("the request is ready");
        if self.is_answered() {
            let throttle_ms = i32::try_from(throttle_ms).unwrap_or(i32::MAX);
            let encoder = ProduceEncoder::resume(&mut reply.fields, ctx.api_version);
            self.leaders.with_endpoints(shard, ctx, |endpoints| encoder.end(throttle_ms, endpoints));
        }
        reply.seal(ApiKey::Produce, ctx)?;
        Ok(reply)
    }

    /// Ends the request at any step, and keeps only memory for the next one.
    #[inline]
    pub(crate) fn clear(&mut self) {
        self.listed.clear();
        self.here.clear();
        if !self.shares.is_empty() {
            self.shares.clear();
        }
        if !self.refusals.is_empty() {
            self.refusals = Vec::new();
        }
        self.leaders.clear();
        self.step = Step::Resolving;
        self.terms.claim = None;
        self.body = None;
        self.cursor = Cursor::default();
        self.pace = PolledPace::default();
        self.batches_here = 0;
        self.waits_here = false;
        self.reply = None;
        self.delay = None;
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

/// Runs the ordered part, which appends every batch, and returns the rest as a future. It is for callers without a connection.
pub async fn begin(shard: &Rc<Shard>, ctx: RequestContext, body: Bytes) -> Begun {
    let (shard, mut producing) = (Rc::clone(shard), Box::new(Producing::new(shard)));
    if let Err(error) = producing.decode(&shard, &ctx, body) {
        return Begun::Done(Err(error));
    }
    let ordered = poll_fn(|cx| match producing.poll(&shard, &ctx, cx) {
        Poll::Pending if producing.is_in_order() => Poll::Ready(Ok(())),
        polled => polled,
    });
    if let Err(error) = ordered.await {
        return Begun::Done(Err(error));
    }
    Begun::pending(async move {
        let mut alarm = clock::Alarm::default();
        let rest = poll_fn(|cx| {
            let polled = producing.poll(&shard, &ctx, cx);
            alarm.wake_by(producing.deadline_us(), cx.waker());
            polled
        });
        rest.await?;
        Ok(producing.reply(&shard, &ctx, 0)?.into_body(ApiKey::Produce, &ctx))
    })
}
