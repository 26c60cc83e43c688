//! Brings a connection's subscription to what a fetch asks for, and finds the partitions that the fetch has to read.

use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coreline_storage::log::Reader;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset, PartitionIndex};
use coreline_wire::message::ListingInPlace;
use coreline_wire::message::fetch::{FetchPartition, FetchRequest};
use coreline_wire::primitive::readable;
use coreline_wire::{TopicId, TopicPartition};

use super::subscription::{Basis, Location};
use super::{Fetching, READ_COMMITTED, TOPIC_ID_VERSION_MIN, owners};
use crate::fetch_session::{self, FetchContext, FetchKey, FetchWant, SessionError, TopicKey};
use crate::handler::listed::{Cursor, Listed, ListedTopic};
use crate::handler::other_replicas;
use crate::metadata::MetadataImage;
use crate::request::RequestContext;
use crate::runtime::yield_budget::STEPS_PER_TURN;
use crate::security::gate::Gate;
use crate::shard::Shard;
use crate::spare::List;

/// Fetches of at least this size may get old records past the page cache.
const DIRECT_FETCH_BYTES_MIN: i32 = 64 << 10;

/// A request on its way into a subscription.
#[derive(Default)]
pub(super) struct Asked {
    /// Only until its partitions are taken over: a long poll does not keep the receive buffer.
    body: Option<Bytes>,
    pub(super) wanted: Listed<(PartitionIndex, FetchWant)>,
    pub(super) forgotten: Listed<PartitionIndex>,
    by_id: bool,
    /// Nothing that the subscription knows of its partitions counts any more.
    doubts_all: bool,
    pass: Pass,
    cursor: Cursor,
    /// The topic at the cursor, once it was needed.
    topic: Option<TopicKey>,
}

#[derive(Clone, Copy, Default)]
enum Pass {
    /// Over a request that names all its partitions.
    #[default]
    All,
    /// Over the changes of an incremental request, for its session and for the subscription.
    Wanted(i32),
    Forgotten(i32),
    /// Over the partitions of the session, from a position on.
    Session(i32, u64),
    /// Over the entries, to remove those that were not named.
    Unlisted,
    /// Over the unsettled entries.
    Unsettled,
}

impl ListingInPlace<FetchPartition> for Listed<(PartitionIndex, FetchWant)> {
    #[inline]
    fn next_topic(&mut self, _: &Bytes, name: Range<usize>, id: TopicId, partitions: usize) {
        self.add_topic(name, id, partitions);
    }

    #[inline]
    fn next_partition(&mut self, partition: FetchPartition) {
        self.rows.push((partition.partition, want_of(&partition)));
    }
}

impl ListingInPlace<PartitionIndex> for Listed<PartitionIndex> {
    fn next_topic(&mut self, _: &Bytes, name: Range<usize>, id: TopicId, partitions: usize) {
        self.add_topic(name, id, partitions);
    }

    fn next_partition(&mut self, partition: PartitionIndex) {
        self.rows.push(partition);
    }
}

impl Asked {
    #[inline]
    pub(super) fn clear(&mut self) {
        self.body = None;
        self.wanted.clear();
        if !self.forgotten.rows.is_empty() {
            self.forgotten.clear();
        }
        self.cursor = Cursor::default();
    }

    /// The key of a partition of the topic at the cursor. Its name is that of the image if possible, so that sessions share it.
    fn key(&mut self, shard: &Shard, topic: &ListedTopic, partition: PartitionIndex) -> FetchKey {
        let topic = self.topic.get_or_insert_with(|| {
            if self.by_id {
                return TopicKey::Id(topic.id);
            }
            let name = readable(&self.body.as_deref().unwrap_or_default()[topic.name.clone()]);
            TopicKey::Name(shard.image.borrow().topic_by_name(&name).map_or_else(|| name.as_ref().into(), |known| Arc::clone(&known.name)))
        });
        (topic.clone(), partition)
    }

    #[inline]
    fn is_key(&self, key: &FetchKey, topic: &ListedTopic, partition: PartitionIndex) -> bool {
        key.1 == partition
            && match &key.0 {
                TopicKey::Id(id) => self.by_id && *id == topic.id,
                TopicKey::Name(name) => !self.by_id && self.body.as_ref().is_some_and(|body| body[topic.name.clone()] == *name.as_bytes()),
            }
    }

    #[inline]
    fn advance(&mut self, topic: &ListedTopic) {
        if self.cursor.advance(topic.partitions) {
            self.topic = None;
        }
    }
}

impl Fetching {
    #[inline]
    pub(super) fn begin_asking(&mut self, shard: &Shard, ctx: &RequestContext, request: &FetchRequest, body: Bytes) {
        let (is_follower, committed_only) = (request.replica_id >= 0, request.isolation_level == READ_COMMITTED);
        // Who asks for little gains nothing from large reads, unless the bytes pass through memory anyway.
        let reads_much = ctx.connection.copies_files || request.max_bytes >= DIRECT_FETCH_BYTES_MIN;
        let reader = if reads_much { Reader::Copying } else { Reader::Sendfile };
        let (basis, metadata_generation) = (&mut self.subscription.basis, shard.metadata_generation.get());
        let is_same = basis.metadata_generation == metadata_generation
            && (basis.is_follower, basis.committed_only, basis.reader) == (is_follower, committed_only, reader)
            && (request.rack_id.as_bytes().is_empty() && basis.rack.is_empty() || request.rack_id == *basis.rack);
        if !is_same {
            let rack = request.rack_id.as_str().to_owned();
            *basis = Basis { metadata_generation, rack, is_follower, committed_only, reader };
        }
        self.asked.body = Some(body);
        self.asked.by_id = ctx.api_version >= TOPIC_ID_VERSION_MIN;
        self.asked.doubts_all = !is_same || !owners::has_credits(shard);
        if let FetchContext::Incremental { session_id } = self.context {
            // The session may have gone on through another connection.
            self.asked.doubts_all |= self.subscription.session != Some((session_id, self.epoch));
            self.asked.pass = Pass::Wanted(session_id);
        } else {
            self.subscription.begin_listing();
            self.asked.pass = Pass::All;
        }
    }

    /// Takes over the partitions of the request, and gives a row to each that has to be read.
    #[inline]
    pub(super) fn ask(&mut self, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<Result<(), SessionError>> {
        loop {
            self.asked.pass = match self.asked.pass {
                Pass::All => ready!(self.list_all(shard, cx).map(|()| Pass::Unlisted)),
                Pass::Wanted(session_id) => ready!(self.want_in(session_id, shard, cx)).map(|()| Pass::Forgotten(session_id))?,
                Pass::Forgotten(session_id) => ready!(self.forget_in(session_id, shard, cx)),
                Pass::Session(session_id, from) => {
                    ready!(self.pace.poll(cx));
                    self.list_session(session_id, from, shard)
                }
                Pass::Unlisted => {
                    ready!(self.remove_unlisted(cx));
                    self.end_naming()
                }
                Pass::Unsettled => return self.add_rows(shard, ctx, cx).map(Ok),
            };
        }
    }

    #[inline]
    fn list_all(&mut self, shard: &Shard, cx: &mut Context<'_>) -> Poll<()> {
        while let Some(topic) = self.asked.wanted.topics.get(self.asked.cursor.topic).cloned() {
            ready!(self.pace.poll(cx));
            let (partition, want) = self.asked.wanted.rows[self.asked.cursor.row];
            let slot = match self.subscription.list_again(|key| self.asked.is_key(key, &topic, partition), want) {
                Some(slot) => slot,
                None => self.subscription.list(&self.asked.key(shard, &topic, partition), want),
            };
            if self.asked.doubts_all {
                self.subscription.doubt(slot);
            }
            self.asked.advance(&topic);
            self.pace.add(1);
        }
        Poll::Ready(())
    }

    #[inline(never)]
    fn want_in(&mut self, session_id: i32, shard: &Shard, cx: &mut Context<'_>) -> Poll<Result<(), SessionError>> {
        while let Some(topic) = self.asked.wanted.topics.get(self.asked.cursor.topic).cloned() {
            ready!(self.pace.poll(cx));
            let (partition, want) = self.asked.wanted.rows[self.asked.cursor.row];
            let key = self.asked.key(shard, &topic, partition);
            shard.sessions.borrow_mut().want(session_id, key.clone(), want, topic_name(&shard.image.borrow(), &key))?;
            self.subscription.want(&key, want);
            self.asked.advance(&topic);
            self.pace.add(2);
        }
        self.asked.cursor = Cursor::default();
        Poll::Ready(Ok(()))
    }

    #[inline(never)]
    fn forget_in(&mut self, session_id: i32, shard: &Shard, cx: &mut Context<'_>) -> Poll<Pass> {
        while let Some(topic) = self.asked.forgotten.topics.get(self.asked.cursor.topic).cloned() {
            ready!(self.pace.poll(cx));
            let key = self.asked.key(shard, &topic, self.asked.forgotten.rows[self.asked.cursor.row]);
            shard.sessions.borrow_mut().forget(session_id, &key);
            self.subscription.forget(&key);
            self.asked.advance(&topic);
            self.pace.add(2);
        }
        if !self.asked.doubts_all {
            return Poll::Ready(self.end_naming());
        }
        self.subscription.begin_listing();
        Poll::Ready(Pass::Session(session_id, 0))
    }

    /// Lists a turn's worth of the session's partitions.
    #[cold]
    fn list_session(&mut self, session_id: i32, from: u64, shard: &Shard) -> Pass {
        let mut some = List::default();
        let next = shard.sessions.borrow().listed(session_id, from, STEPS_PER_TURN, &mut some);
        for (key, want) in some.iter() {
            let slot = self.subscription.list(key, *want);
            self.subscription.doubt(slot);
        }
        self.pace.add(some.len());
        next.map_or(Pass::Unlisted, |from| Pass::Session(session_id, from))
    }

    #[inline]
    fn remove_unlisted(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.subscription.end_listing();
        while self.subscription.has_unlisted() {
            ready!(self.pace.poll(cx));
            self.subscription.remove_unlisted(self.at);
            self.at += 1;
            self.pace.add(1);
        }
        Poll::Ready(())
    }

    /// The subscription has the partitions of the request. A session without any ends.
    #[inline]
    fn end_naming(&mut self) -> Pass {
        self.asked.clear();
        self.rows.session_id = None;
        match self.context {
            FetchContext::Incremental { .. } if self.subscription.entries.is_empty() => {
                self.subscription.begin_listing();
                self.subscription.end_listing();
                self.context = FetchContext::Sessionless;
            }
            FetchContext::Incremental { session_id } => {
                self.subscription.session = Some((session_id, fetch_session::next_epoch(self.epoch)));
                self.rows.session_id = Some(session_id);
            }
            FetchContext::Full | FetchContext::Sessionless => {}
        }
        Pass::Unsettled
    }

    /// Gives a row to each unsettled partition, unless the consumer has reached the end that it was told.
    #[inline]
    fn add_rows(&mut self, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<()> {
        let mut refusal = None;
        loop {
            ready!(self.pace.poll(cx));
            let Some(slot) = self.subscription.next_unsettled() else { break };
            self.pace.add(1);
            match self.subscription.reached_ends(slot) {
                Some(ends) => self.subscription.watch(slot, ends),
                None => self.add_row(shard, ctx, slot, &mut refusal),
            }
        }
        self.rows.sort(shard, &mut self.subscription);
        Poll::Ready(())
    }

    /// `refusal` keeps the answer for a follower.
    #[inline(never)]
    fn add_row(&mut self, shard: &Shard, ctx: &RequestContext, slot: usize, refusal: &mut Option<ErrorCode>) {
        if self.subscription.entries[slot].ends.is_none() {
            let refuse = || if shard.gate(ctx).cluster() { ErrorCode::NotLeaderOrFollower } else { ErrorCode::TopicAuthorizationFailed };
            let location = match self.subscription.basis.is_follower {
                true => Err(*refusal.get_or_insert_with(refuse)),
                false => self.location(shard, ctx, &self.subscription.entries[slot].key),
            };
            self.subscription.locate(slot, location);
        }
        self.rows.add_unread(&mut self.subscription, slot);
    }

    fn location(&self, shard: &Shard, ctx: &RequestContext, key: &FetchKey) -> Result<Location, ErrorCode> {
        let image = shard.image.borrow();
        let partition = match locate(&image, key) {
            Err(ErrorCode::UnknownTopicId) => Err(missing_id(shard, &shard.gate(ctx), &image, &self.context, key)),
            found => found,
        }?;
        let source = other_replicas::source(shard, &image, partition, &self.subscription.basis.rack);
        Ok(Location { partition, owner: shard.owners.of(partition), source })
    }
}

#[inline]
fn want_of(partition: &FetchPartition) -> FetchWant {
    FetchWant {
        fetch_offset: Offset::new(partition.fetch_offset),
        max_bytes: partition.partition_max_bytes,
        // As in Kafka, any negative epoch means none.
        current_leader_epoch: LeaderEpoch::new(partition.current_leader_epoch).max(LeaderEpoch::NONE),
        last_fetched_epoch: LeaderEpoch::new(partition.last_fetched_epoch),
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
pub(super) fn topic_name<'a>(image: &'a MetadataImage, key: &FetchKey) -> impl FnOnce() -> Option<Arc<str>> + use<'a> {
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
