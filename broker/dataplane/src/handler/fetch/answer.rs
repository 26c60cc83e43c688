//! Writes the response to a fetch, and tells its session what the client knows now.

use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coreline_storage::log::aborted::Aborted;
use coreline_wire::TopicId;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::fetch::{AbortedTransaction, EpochEndOffset, FetchFields, FetchPartitionResponse};

use super::asked::topic_name;
use super::subscription::Entry;
use super::{Fetching, Step, TOPIC_ID_VERSION_MIN};
use crate::fetch_session::{self, FetchContext, FetchOutcome, TopicKey};
use crate::handler::other_replicas::NamedLeaders;
use crate::partition::messages::Fetched;
use crate::request::reply::Reply;
use crate::request::{Chunk, RequestContext};
use crate::shard::Shard;
use crate::time;

/// Enough for the fields of a response, or of a partition without an error.
const ROW_BYTES: usize = 48;

/// A response that is being written.
#[derive(Default)]
pub(super) struct Answering {
    /// The session's id, or 0.
    session_id: i32,
    /// The position in the listing at which the present topic ends.
    topic_ends_at: usize,
    /// What that topic counts for in the metrics.
    topic: Option<TopicId>,
    partitions: u64,
    bytes: u64,
    leaders: NamedLeaders,
}

impl Fetching {
    /// Begins the session that the request asks for, and returns the next step.
    #[inline]
    pub(super) fn begin_telling(&mut self, shard: &Shard, ctx: &RequestContext) -> Step {
        let listing = &mut self.subscription.listing;
        self.answering.session_id = match self.context {
            FetchContext::Sessionless => {
                self.answering.session_id = 0;
                return Step::Encoding;
            }
            FetchContext::Full => {
                let (sessions, by_id) = (&mut *shard.sessions.borrow_mut(), ctx.api_version >= TOPIC_ID_VERSION_MIN);
                let session_id = sessions.establish(shard.random_i32(), by_id, listing.len(), time::now_ms());
                if !shard.gate(ctx).is_off() {
                    sessions.reserve(session_id, ctx.principal().name());
                }
                session_id
            }
            FetchContext::Incremental { session_id } => {
                listing.clear();
                // Nobody may read this answer any more, so the session's news stays for its newest fetch.
                if shard.sessions.borrow().has_gone_past(session_id, self.epoch) {
                    listing.extend(self.rows.all.iter().map(|row| row.slot));
                    self.answering.session_id = session_id;
                    return Step::Encoding;
                }
                session_id
            }
        };
        Step::Telling
    }

    /// Fills or updates the session, and leaves the partitions of the response in the listing.
    #[inline(never)]
    pub(super) fn tell_session(&mut self, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<()> {
        let (session_id, subscription, rows) = (self.answering.session_id, &mut self.subscription, &self.rows.all);
        if let Some(image) = &self.first_image {
            while let Some(entry) = subscription.listing.get(self.at).map(|slot| &subscription.entries[*slot]) {
                ready!(self.pace.poll(cx));
                let told = entry.row.map_or_else(|| outcome(&presumed(entry)), |row| outcome(&rows[row].fetched));
                shard.sessions.borrow_mut().remember(session_id, &entry.key, entry.want, told, topic_name(image, &entry.key));
                self.at += 1;
                self.pace.add(2);
            }
            subscription.session = (!subscription.has_doubles()).then_some((session_id, fetch_session::next_epoch(self.epoch)));
        } else {
            while let Some(row) = rows.get(self.at) {
                ready!(self.pace.poll(cx));
                if shard.sessions.borrow_mut().must_send(session_id, &subscription.entries[row.slot].key, outcome(&row.fetched)) {
                    subscription.listing.push(row.slot);
                }
                self.at += 1;
                self.pace.add(2);
            }
        }
        if shard.count > 1 {
            shard.sessions.borrow_mut().set_connection(session_id, ctx.connection.id);
        }
        Poll::Ready(())
    }

    /// Writes the response with the partitions of the listing. It takes the records out of the rows.
    #[inline]
    pub(super) fn encode(&mut self, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<()> {
        let (version, answering) = (ctx.api_version, &mut self.answering);
        let (listing, entries, committed_only) =
            (&self.subscription.listing, &self.subscription.entries, self.subscription.basis.committed_only);
        let is_same_topic = |a: &usize, b: &usize| entries[*a].key.0 == entries[*b].key.0;
        let reply = self.reply.get_or_insert_with(|| {
            let (mut reply, topics) =
                (Reply::empty(), listing.len() - listing.windows(2).filter(|pair| is_same_topic(&pair[0], &pair[1])).count());
            reply.begin(ApiKey::Fetch, ctx, (1 + topics + listing.len()) * ROW_BYTES);
            FetchFields::new(&mut reply.fields, version).head(0, ErrorCode::None, answering.session_id, topics);
            answering.topic_ends_at = 0;
            self.pace.add(listing.len() / 16);
            reply
        });
        while let Some(entry) = listing.get(self.at).map(|slot| &entries[*slot]) {
            ready!(self.pace.poll(cx));
            if self.at == answering.topic_ends_at {
                let (name, id) = name_and_id(&entry.key.0);
                let partitions = 1 + listing[self.at + 1..].iter().take_while(|slot| entries[**slot].key.0 == entry.key.0).count();
                FetchFields::new(&mut reply.fields, version).topic(name, id, partitions);
                answering.topic_ends_at += partitions;
            }
            let mut without_row = None;
            let (target, fetched) = match entry.row.map(|row| &mut self.rows.all[row]) {
                Some(row) => (row.target, &mut row.fetched),
                None => (entry.target, without_row.insert(presumed(entry))),
            };
            if let Ok(partition) = target {
                answering.topic = Some(partition.topic);
                answering.partitions += 1;
                answering.bytes += fetched.bytes;
            }
            shard.metrics.error(fetched.error.code());
            let fields = partition_answer(entry.key.1, fetched, committed_only, version, &mut answering.leaders);
            FetchFields::new(&mut reply.fields, version).before_records(&fields, fetched.records.iter().map(Chunk::len).sum());
            if !fetched.records.is_empty() {
                std::mem::take(&mut fetched.records).into_iter().for_each(|chunk| reply.insert(chunk));
            }
            FetchFields::new(&mut reply.fields, version).after_records(&fields);
            self.at += 1;
            self.pace.add(1);
            if self.at == answering.topic_ends_at {
                FetchFields::new(&mut reply.fields, version).topic_end();
                if let Some(topic) = answering.topic.take() {
                    shard.metrics.fetched_from(topic, std::mem::take(&mut answering.partitions), std::mem::take(&mut answering.bytes));
                }
            }
        }
        answering.leaders.with_endpoints(shard, ctx, |endpoints| FetchFields::new(&mut reply.fields, version).end(endpoints));
        answering.leaders.clear();
        Poll::Ready(())
    }

    #[cold]
    pub(super) fn answer_without_topics(&mut self, ctx: &RequestContext, error: ErrorCode, session_id: i32) {
        let reply = self.reply.insert(Reply::empty());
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
fn partition_answer(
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
        current_leader: f.leader.filter(|_| version >= 16).map(|leader| leaders.name(leader)),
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
