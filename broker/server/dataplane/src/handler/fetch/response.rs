//! The stages `UpdateSession` and `Encode`: store in the session what the client is about to be told, and write the response.

use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coreline_storage::log::aborted::Aborted;
use coreline_wire::TopicId;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::fetch::{AbortedTransaction, EpochEndOffset, FetchFields, FetchPartitionResponse};

use super::apply::topic_name;
use super::subscription::Entry;
use super::{Fetch, FetchStage};
use crate::fetch_session::{self, FetchContext, FetchOutcome, TopicKey};
use crate::handler::other_replicas::NamedLeaders;
use crate::metrics::clients::TopicRef;
use crate::partition::messages::Fetched;
use crate::request::reply::Reply;
use crate::request::{Chunk, RequestContext};
use crate::shard::Shard;
use crate::time;

/// Enough for the fields of a response, or of a partition without an error.
const ROW_BYTES: usize = 48;
/// First version with the addresses of leaders (KIP-951).
const ENDPOINTS_VERSION_MIN: i16 = 16;

/// How far a response is written. `next <= topic_end <= listing.len()`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Encoding {
    /// The session's id, or 0.
    session_id: i32,
    /// The index in the listing of the next partition to write.
    next: usize,
    /// The index in the listing after the last partition of the present topic.
    topic_end: usize,
    /// For the metrics: the id of that topic if it exists, and its partitions and bytes so far.
    topic: Option<TopicId>,
    partitions: u64,
    bytes: u64,
}

impl Encoding {
    #[inline]
    pub(super) fn new(session_id: i32) -> Encoding {
        Encoding { session_id, next: 0, topic_end: 0, topic: None, partitions: 0, bytes: 0 }
    }
}

impl Fetch {
    /// Creates the session that the request asks for, and returns the next stage.
    #[inline]
    pub(super) fn begin_response(&mut self, shard: &Shard, ctx: &RequestContext) -> FetchStage {
        let listing = &mut self.subscription.listing;
        match self.request.context {
            FetchContext::Sessionless => FetchStage::Encode(Encoding::new(0)),
            FetchContext::Full => {
                let sessions = &mut *shard.sessions.borrow_mut();
                let session_id = sessions.establish(shard.random_i32(), self.request.body.has_topic_ids, listing.len(), time::now_ms());
                if !shard.gate(ctx).is_off() {
                    sessions.reserve(session_id, ctx.principal().name());
                }
                FetchStage::UpdateSession { session_id, next: 0 }
            }
            FetchContext::Incremental { session_id } => {
                listing.clear();
                // The client may never read this response, so the session keeps its news for its newest fetch.
                if shard.sessions.borrow().has_gone_past(session_id, self.request.session_epoch) {
                    listing.extend(self.buffers.rows.all.iter().map(|row| row.slot));
                    return FetchStage::Encode(Encoding::new(session_id));
                }
                FetchStage::UpdateSession { session_id, next: 0 }
            }
        }
    }

    /// Fills or updates the session, and leaves the partitions of the response in the listing.
    #[inline(never)]
    pub(super) fn update_session(
        &mut self,
        session_id: i32,
        next: &mut usize,
        shard: &Shard,
        ctx: &RequestContext,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        let (subscription, rows) = (&mut self.subscription, &self.buffers.rows.all);
        if let Some(image) = &self.request.first_image {
            // A new session gets all partitions, and so does its first response.
            while let Some(entry) = subscription.listing.get(*next).map(|slot| &subscription.entries[*slot]) {
                ready!(self.request.pace.poll(cx));
                let told = entry.row.map_or_else(|| outcome(&presumed(entry)), |row| outcome(&rows[row].fetched));
                shard.sessions.borrow_mut().remember(session_id, &entry.key, entry.want, told, topic_name(image, &entry.key));
                *next += 1;
                self.request.pace.add(2);
            }
            // A session has each partition once, so it differs from a subscription that has one twice.
            subscription.session =
                (!subscription.has_doubles()).then_some((session_id, fetch_session::next_epoch(self.request.session_epoch)));
        } else {
            while let Some(row) = rows.get(*next) {
                ready!(self.request.pace.poll(cx));
                if shard.sessions.borrow_mut().must_send(session_id, &subscription.entries[row.slot].key, outcome(&row.fetched)) {
                    subscription.listing.push(row.slot);
                }
                *next += 1;
                self.request.pace.add(2);
            }
        }
        // The session follows this connection if that moves to another shard.
        if shard.count > 1 {
            shard.sessions.borrow_mut().set_connection(session_id, ctx.connection.id);
        }
        Poll::Ready(())
    }

    /// Writes the response with the partitions of the listing. It takes the records out of the rows.
    #[inline]
    pub(super) fn encode(&mut self, encoding: &mut Encoding, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<()> {
        let version = ctx.api_version;
        let committed_only = self.subscription.basis.committed_only;
        let (listing, entries) = (&self.subscription.listing, &self.subscription.entries);
        let leaders = &mut self.buffers.leaders;
        let is_same_topic = |a: &usize, b: &usize| entries[*a].key.0 == entries[*b].key.0;
        let reply = self.request.reply.get_or_insert_with(|| {
            let mut reply = Reply::empty();
            // Adjacent partitions of a topic are written under one name.
            let topics = listing.len() - listing.windows(2).filter(|pair| is_same_topic(&pair[0], &pair[1])).count();
            reply.begin(ApiKey::Fetch, ctx, (1 + topics + listing.len()) * ROW_BYTES);
            FetchFields::new(&mut reply.fields, version).head(0, ErrorCode::None, encoding.session_id, topics);
            self.request.pace.add(listing.len() / 16);
            reply
        });
        while let Some(entry) = listing.get(encoding.next).map(|slot| &entries[*slot]) {
            ready!(self.request.pace.poll(cx));
            if encoding.next == encoding.topic_end {
                let (name, id) = name_and_id(&entry.key.0);
                let partitions = 1 + listing[encoding.next + 1..].iter().take_while(|slot| entries[**slot].key.0 == entry.key.0).count();
                FetchFields::new(&mut reply.fields, version).topic(name, id, partitions);
                encoding.topic_end += partitions;
            }
            let mut without_row = None;
            let (target, fetched) = match entry.row.map(|row| &mut self.buffers.rows.all[row]) {
                Some(row) => (row.target, &mut row.fetched),
                None => (entry.target, without_row.insert(presumed(entry))),
            };
            if let Ok(partition) = target {
                encoding.topic = Some(partition.topic);
                encoding.partitions += 1;
                encoding.bytes += fetched.bytes;
                // A fetch of one byte is a look at one record, as by `coreline explain`, and not that record's way to a consumer.
                if fetched.bytes > 0 && self.request.limits.max_bytes > 1 {
                    let is_exact = fetched.next_offset.get() >= 0;
                    let end = if is_exact { fetched.next_offset } else { fetched.high_watermark };
                    reply.spans.add(partition, entry.want.fetch_offset.get(), end.get(), is_exact);
                }
            }
            if !fetched.error.is_ok() {
                count_error(shard, ctx, fetched.error, &entry.key.0);
            }
            let fields = partition_response(entry.key.1, fetched, committed_only, version, leaders);
            FetchFields::new(&mut reply.fields, version).before_records(&fields, fetched.records.iter().map(Chunk::len).sum());
            if !fetched.records.is_empty() {
                std::mem::take(&mut fetched.records).into_iter().for_each(|chunk| reply.insert(chunk));
            }
            FetchFields::new(&mut reply.fields, version).after_records(&fields);
            encoding.next += 1;
            self.request.pace.add(1);
            if encoding.next == encoding.topic_end {
                FetchFields::new(&mut reply.fields, version).topic_end();
                if let Some(topic) = encoding.topic.take() {
                    ctx.connection.meter.fetched(topic, encoding.bytes);
                    shard.metrics.fetched_from(topic, std::mem::take(&mut encoding.partitions), std::mem::take(&mut encoding.bytes));
                }
            }
        }
        debug_assert_eq!((encoding.next, encoding.topic_end), (listing.len(), listing.len()), "the response ends inside a topic");
        leaders.with_endpoints(shard, ctx, |endpoints| FetchFields::new(&mut reply.fields, version).end(endpoints));
        leaders.clear();
        Poll::Ready(())
    }

    /// Writes the whole response for a session error, or for a quota that withholds the records.
    #[cold]
    pub(super) fn respond_without_topics(&mut self, ctx: &RequestContext, error: ErrorCode, session_id: i32) {
        let reply = self.request.reply.insert(Reply::empty());
        reply.begin(ApiKey::Fetch, ctx, ROW_BYTES);
        let mut fields = FetchFields::new(&mut reply.fields, ctx.api_version);
        fields.head(0, error, session_id, 0);
        fields.end(&[]);
    }
}

/// What a read would find for an entry without a row.
#[inline]
pub(super) fn presumed(entry: &Entry) -> Fetched {
    Fetched::without_records(entry.ends.expect("a partition without a row is watched"))
}

/// True if the consumer has to continue at another offset or on another node.
#[inline]
pub(super) fn is_redirected(fetched: &Fetched) -> bool {
    fetched.diverging.is_some() || fetched.preferred_replica.is_some()
}

#[inline]
fn name_and_id(topic: &TopicKey) -> (&str, TopicId) {
    match topic {
        TopicKey::Name(name) => (name, TopicId::ZERO),
        TopicKey::Id(id) => ("", *id),
    }
}

#[cold]
fn count_error(shard: &Shard, ctx: &RequestContext, code: ErrorCode, topic: &TopicKey) {
    let (name, id) = name_and_id(topic);
    shard.metrics.error(code.code());
    ctx.connection.meter.refused(ApiKey::Fetch, code, Some(TopicRef::of(name, id)));
}

fn outcome(f: &Fetched) -> FetchOutcome {
    FetchOutcome {
        high_watermark: f.high_watermark,
        log_start_offset: f.log_start_offset,
        error: f.error.code(),
        bytes: f.bytes,
        must_send: is_redirected(f),
    }
}

/// The fields of a partition, without its records.
#[inline(always)]
fn partition_response(
    partition: i32,
    f: &Fetched,
    committed_only: bool,
    version: i16,
    leaders: &mut NamedLeaders,
) -> FetchPartitionResponse<Bytes> {
    let aborted = |one: &Aborted| AbortedTransaction { producer_id: one.producer_id.get(), first_offset: one.first_offset.get() };
    FetchPartitionResponse {
        partition,
        error_code: f.error.for_version(ApiKey::Fetch, version),
        high_watermark: f.high_watermark.get(),
        last_stable_offset: f.last_stable_offset.get(),
        log_start_offset: f.log_start_offset.get(),
        diverging_epoch: f.diverging.map(|(epoch, end)| EpochEndOffset { epoch: epoch.get(), end_offset: end.get() }),
        // As in Kafka. Older versions have no room for the leader's address, and kafka-python fails on a leader that it does not know.
        current_leader: f.leader.filter(|_| version >= ENDPOINTS_VERSION_MIN).map(|leader| leaders.name(leader)),
        snapshot_id: None,
        // With read_committed, an empty list means no aborted transactions; otherwise the field is null. Kafka also returns an empty list
        // for unknown partitions.
        aborted_transactions: match f.error {
            ErrorCode::None => committed_only.then(|| f.aborted.iter().map(aborted).collect()),
            ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId | ErrorCode::TopicAuthorizationFailed => Some(Vec::new()),
            _ => None,
        },
        preferred_read_replica: f.preferred_replica.map_or(-1, i32::from),
        records: Vec::new(),
    }
}
