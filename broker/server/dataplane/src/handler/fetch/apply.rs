//! The stage `ApplyRequest`: brings session and subscription to what a fetch asks for, and finds the partitions that it has to read.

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
use super::{Fetch, READ_COMMITTED, watches};
use crate::fetch_session::{self, FetchContext, FetchKey, FetchWant, TopicKey};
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

/// The passes of the stage, in order. A request takes either the first, or the next three, and then the last two.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub(super) enum RequestPass {
    /// The request names all its partitions: list them in the subscription.
    ListAll(Cursor),
    /// The request is incremental: add or change the partitions that it names, in the session and in the subscription,
    Want { session_id: i32, cursor: Cursor },
    /// and remove those that it forgets.
    Forget { session_id: i32, cursor: Cursor },
    /// Only if the subscription cannot be trusted: list all partitions of the session, in its order, starting at `from`.
    ListSession { session_id: i32, from: u64 },
    /// After a listing: remove the entries that it has not named, starting at the slot `next`.
    RemoveUnlisted { next: usize },
    /// Give a row to each unsettled entry.
    AddRows,
}

/// The bytes of a request, in which its topics have their names.
#[derive(Default)]
pub(super) struct RequestBody {
    /// Only until the subscription has its partitions: a long poll must not keep the receive buffer.
    bytes: Option<Bytes>,
    /// Its version identifies topics by id.
    pub(super) has_topic_ids: bool,
    /// The key of the topic at the cursor, once it was needed.
    topic: Option<TopicKey>,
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

impl RequestBody {
    #[inline]
    pub(super) fn new(bytes: Bytes, has_topic_ids: bool) -> RequestBody {
        RequestBody { bytes: Some(bytes), has_topic_ids, topic: None }
    }

    pub(super) fn is_released(&self) -> bool {
        self.bytes.is_none() && self.topic.is_none()
    }

    /// The key of a partition of the topic at the cursor. It uses the image's copy of the name if possible, which saves memory in sessions.
    fn key(&mut self, shard: &Shard, topic: &ListedTopic, partition: PartitionIndex) -> FetchKey {
        let topic = self.topic.get_or_insert_with(|| {
            if self.has_topic_ids {
                return TopicKey::Id(topic.id);
            }
            let name = readable(&self.bytes.as_deref().unwrap_or_default()[topic.name.clone()]);
            TopicKey::Name(shard.image.borrow().topic_by_name(&name).map_or_else(|| name.as_ref().into(), |known| Arc::clone(&known.name)))
        });
        (topic.clone(), partition)
    }

    /// Whether [`RequestBody::key`] would return `key`. It needs no lookup.
    #[inline]
    fn is_key(&self, key: &FetchKey, topic: &ListedTopic, partition: PartitionIndex) -> bool {
        key.1 == partition
            && match &key.0 {
                TopicKey::Id(id) => self.has_topic_ids && *id == topic.id,
                TopicKey::Name(name) => {
                    !self.has_topic_ids && self.bytes.as_ref().is_some_and(|bytes| bytes[topic.name.clone()] == *name.as_bytes())
                }
            }
    }

    /// Moves the cursor past a partition of `topic`.
    #[inline]
    fn advance(&mut self, cursor: &mut Cursor, topic: &ListedTopic) {
        if cursor.advance(topic.partitions) {
            self.topic = None;
        }
    }
}

impl Fetch {
    /// Decides whether the subscription can be trusted, and where the stage begins.
    #[inline]
    pub(super) fn first_pass(&mut self, shard: &Shard, ctx: &RequestContext, request: &FetchRequest) -> RequestPass {
        let has_same_basis = self.follow_basis(shard, ctx, request);
        // Without credits no watch has outlasted the last fetch, so nothing vouches for the partitions.
        self.request.doubts_all = !has_same_basis || !watches::has_credits(shard);
        if let FetchContext::Incremental { session_id } = self.request.context {
            // The session may have gone on through another connection.
            self.request.doubts_all |= self.subscription.session != Some((session_id, self.request.session_epoch));
            RequestPass::Want { session_id, cursor: Cursor::default() }
        } else {
            self.subscription.begin_listing();
            RequestPass::ListAll(Cursor::default())
        }
    }

    /// Gives the subscription the basis of this request. True if it had the same one before.
    #[inline]
    fn follow_basis(&mut self, shard: &Shard, ctx: &RequestContext, request: &FetchRequest) -> bool {
        let is_follower = request.replica_id >= 0;
        let committed_only = request.isolation_level == READ_COMMITTED;
        // A client that asks for little gains nothing from large reads, unless the bytes pass through memory anyway.
        let reads_much = ctx.connection.copies_files || request.max_bytes >= DIRECT_FETCH_BYTES_MIN;
        let reader = if reads_much { Reader::Copying } else { Reader::Sendfile };
        let metadata_generation = shard.metadata_generation.get();
        let basis = &mut self.subscription.basis;
        // Without `..`, so that a new field does not compile until it is named here.
        let Basis {
            metadata_generation: old_generation,
            rack,
            is_follower: was_follower,
            committed_only: was_committed_only,
            reader: old_reader,
        } = &*basis;
        let is_same = *old_generation == metadata_generation
            && (*was_follower, *was_committed_only, *old_reader) == (is_follower, committed_only, reader)
            // Most consumers name no rack, and the first test saves them a call of `memcmp`.
            && (request.rack_id.as_bytes().is_empty() && rack.is_empty() || request.rack_id == **rack);
        if !is_same {
            let rack = request.rack_id.as_str().to_owned();
            *basis = Basis { metadata_generation, rack, is_follower, committed_only, reader };
        }
        is_same
    }

    /// Takes over the partitions of the request, and gives a row to each that has to be read.
    #[inline]
    pub(super) fn apply_request(
        &mut self,
        pass: &mut RequestPass,
        shard: &Shard,
        ctx: &RequestContext,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), ErrorCode>> {
        if let RequestPass::ListAll(cursor) = pass {
            ready!(self.list_all(cursor, shard, cx));
            *pass = RequestPass::RemoveUnlisted { next: 0 };
        }
        if let RequestPass::Want { session_id, cursor } = pass {
            ready!(self.want_in(*session_id, cursor, shard, cx))?;
            *pass = RequestPass::Forget { session_id: *session_id, cursor: Cursor::default() };
        }
        if let RequestPass::Forget { session_id, cursor } = pass {
            *pass = ready!(self.forget_in(*session_id, cursor, shard, cx));
        }
        while let RequestPass::ListSession { session_id, from } = *pass {
            ready!(self.request.pace.poll(cx));
            *pass = self.list_session(session_id, from, shard);
        }
        if let RequestPass::RemoveUnlisted { next } = pass {
            ready!(self.remove_unlisted(next, cx));
            self.end_applying();
            *pass = RequestPass::AddRows;
        }
        debug_assert!(matches!(pass, RequestPass::AddRows), "rows are added at {pass:?}");
        self.add_rows(shard, ctx, cx).map(Ok)
    }

    #[inline]
    fn list_all(&mut self, cursor: &mut Cursor, shard: &Shard, cx: &mut Context<'_>) -> Poll<()> {
        while let Some(topic) = self.buffers.wanted.topics.get(cursor.topic).cloned() {
            ready!(self.request.pace.poll(cx));
            let (partition, want) = self.buffers.wanted.rows[cursor.row];
            // Most consumers name their partitions in the same order each time.
            let slot = match self.subscription.list_again(|key| self.request.body.is_key(key, &topic, partition), want) {
                Some(slot) => slot,
                None => self.subscription.list(&self.request.body.key(shard, &topic, partition), want),
            };
            if self.request.doubts_all {
                self.subscription.doubt(slot);
            }
            self.request.body.advance(cursor, &topic);
            self.request.pace.add(1);
        }
        Poll::Ready(())
    }

    #[inline(never)]
    fn want_in(&mut self, session_id: i32, cursor: &mut Cursor, shard: &Shard, cx: &mut Context<'_>) -> Poll<Result<(), ErrorCode>> {
        while let Some(topic) = self.buffers.wanted.topics.get(cursor.topic).cloned() {
            ready!(self.request.pace.poll(cx));
            let (partition, want) = self.buffers.wanted.rows[cursor.row];
            let key = self.request.body.key(shard, &topic, partition);
            shard.sessions.borrow_mut().want(session_id, key.clone(), want, topic_name(&shard.image.borrow(), &key))?;
            self.subscription.want(&key, want);
            self.request.body.advance(cursor, &topic);
            self.request.pace.add(2);
        }
        Poll::Ready(Ok(()))
    }

    /// Returns the next pass.
    #[inline(never)]
    fn forget_in(&mut self, session_id: i32, cursor: &mut Cursor, shard: &Shard, cx: &mut Context<'_>) -> Poll<RequestPass> {
        while let Some(topic) = self.buffers.forgotten.topics.get(cursor.topic).cloned() {
            ready!(self.request.pace.poll(cx));
            let key = self.request.body.key(shard, &topic, self.buffers.forgotten.rows[cursor.row]);
            shard.sessions.borrow_mut().forget(session_id, &key);
            self.subscription.forget(&key);
            self.request.body.advance(cursor, &topic);
            self.request.pace.add(2);
        }
        if self.request.doubts_all {
            self.subscription.begin_listing();
            return Poll::Ready(RequestPass::ListSession { session_id, from: 0 });
        }
        self.end_applying();
        Poll::Ready(RequestPass::AddRows)
    }

    /// Lists a turn's worth of the session's partitions, and returns the next pass.
    #[cold]
    fn list_session(&mut self, session_id: i32, from: u64, shard: &Shard) -> RequestPass {
        let mut some = List::default();
        let rest = shard.sessions.borrow().listed(session_id, from, STEPS_PER_TURN, &mut some);
        for (key, want) in some.iter() {
            let slot = self.subscription.list(key, *want);
            self.subscription.doubt(slot);
        }
        self.request.pace.add(some.len());
        rest.map_or(RequestPass::RemoveUnlisted { next: 0 }, |from| RequestPass::ListSession { session_id, from })
    }

    #[inline]
    fn remove_unlisted(&mut self, next: &mut usize, cx: &mut Context<'_>) -> Poll<()> {
        self.subscription.end_listing();
        while self.subscription.has_unlisted() {
            ready!(self.request.pace.poll(cx));
            debug_assert!(*next < self.subscription.entries.capacity(), "an entry is neither listed nor found");
            self.subscription.remove_unlisted(*next);
            *next += 1;
            self.request.pace.add(1);
        }
        Poll::Ready(())
    }

    /// Call when the subscription has the partitions of the request.
    #[inline]
    fn end_applying(&mut self) {
        self.release_request();
        match self.request.context {
            // A session without partitions has ended. The empty listing makes the response empty too.
            FetchContext::Incremental { .. } if self.subscription.entries.is_empty() => {
                self.subscription.begin_listing();
                self.subscription.end_listing();
                self.request.context = FetchContext::Sessionless;
            }
            FetchContext::Incremental { session_id } => {
                self.subscription.session = Some((session_id, fetch_session::next_epoch(self.request.session_epoch)));
                self.buffers.rows.session_id = Some(session_id);
            }
            FetchContext::Full | FetchContext::Sessionless => {}
        }
    }

    /// Lets go of the request's bytes and of the lists that point into them.
    #[inline]
    pub(super) fn release_request(&mut self) {
        self.request.body.bytes = None;
        self.buffers.wanted.clear();
        // Most requests forget nothing, and `clear` also checks two capacities.
        if !self.buffers.forgotten.rows.is_empty() {
            self.buffers.forgotten.clear();
        }
    }

    /// Gives a row to each unsettled partition, unless the consumer has reached the end that it was told.
    #[inline]
    fn add_rows(&mut self, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<()> {
        let mut refusal = None;
        loop {
            ready!(self.request.pace.poll(cx));
            let Some(slot) = self.subscription.next_unsettled() else { break };
            self.request.pace.add(1);
            match self.subscription.reached_ends(slot) {
                Some(ends) => self.subscription.watch(slot, ends),
                None => self.add_row(shard, ctx, slot, &mut refusal),
            }
        }
        self.buffers.rows.sort(shard, &mut self.subscription);
        Poll::Ready(())
    }

    /// Resolves an entry if needed, and gives it a row. `refusal` keeps the error for a follower, so that it is authorized only once.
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
        self.buffers.rows.add_unread(&mut self.subscription, slot);
    }

    fn location(&self, shard: &Shard, ctx: &RequestContext, key: &FetchKey) -> Result<Location, ErrorCode> {
        let image = shard.image.borrow();
        let partition = match locate(&image, key) {
            Err(ErrorCode::UnknownTopicId) => Err(missing_id(shard, &shard.gate(ctx), &image, &self.request.context, key)),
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
        TopicKey::Id(id) => image.live_topic(*id).ok_or(ErrorCode::UnknownTopicId)?,
        TopicKey::Name(name) => image.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?,
    };
    topic.partition(key.1).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok(TopicPartition { topic: topic.id, partition: key.1 })
}

/// Looks up the name of a topic requested by id.
pub(super) fn topic_name<'a>(image: &'a MetadataImage, key: &FetchKey) -> impl FnOnce() -> Option<Arc<str>> + use<'a> {
    let id = if let TopicKey::Id(id) = key.0 { Some(id) } else { None };
    move || image.live_topic(id?).map(|topic| Arc::clone(&topic.name))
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
