//! Brings a connection's subscription to what a fetch asks for, and finds the partitions that the fetch has to read.

use std::rc::Rc;
use std::sync::Arc;

use coreline_storage::log::Reader;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::message::fetch::{FetchPartition, FetchRequest};
use coreline_wire::{TopicId, TopicPartition};

use super::rows::Rows;
use super::subscription::{Basis, Location, Subscription};
use super::{READ_COMMITTED, TOPIC_ID_VERSION_MIN, owners};
use crate::fetch_session::{self, FetchContext, FetchKey, FetchWant, SessionError, TopicKey};
use crate::handler::listed::Listed;
use crate::handler::other_replicas;
use crate::metadata::MetadataImage;
use crate::request::RequestContext;
use crate::runtime::yield_budget::{Pace, STEPS_PER_TURN};
use crate::security::gate::Gate;
use crate::shard::Shard;
use crate::spare::List;

/// Fetches of at least this size may get old records past the page cache.
const DIRECT_FETCH_BYTES_MIN: i32 = 64 << 10;

/// A request on its way into a subscription.
pub(super) struct Asking<'a> {
    shard: &'a Shard,
    image: &'a MetadataImage,
    subscription: &'a mut Subscription,
    by_id: bool,
    /// Nothing that the subscription knows of its partitions counts any more.
    doubts_all: bool,
    pace: Pace,
}

impl<'a> Asking<'a> {
    /// `image` must be the shard's present one.
    pub(super) fn new(
        shard: &'a Shard,
        ctx: &RequestContext,
        image: &'a MetadataImage,
        request: &FetchRequest,
        subscription: &'a mut Subscription,
    ) -> Asking<'a> {
        let (is_follower, committed_only) = (request.replica_id >= 0, request.isolation_level == READ_COMMITTED);
        // Who asks for little gains nothing from large reads, unless the bytes pass through memory anyway.
        let reads_much = ctx.connection.copies_files || request.max_bytes >= DIRECT_FETCH_BYTES_MIN;
        let reader = if reads_much { Reader::Copying } else { Reader::Sendfile };
        let (basis, authorizer) = (&mut subscription.basis, shard.authorizer.borrow());
        let is_same = basis.authorizer.as_ptr() == Rc::as_ptr(&authorizer)
            && (basis.is_follower, basis.committed_only, basis.reader) == (is_follower, committed_only, reader)
            && request.rack_id == *basis.rack;
        if !is_same {
            let rack = request.rack_id.as_str().to_owned();
            *basis = Basis { authorizer: Rc::downgrade(&authorizer), rack, is_follower, committed_only, reader };
        }
        let doubts_all = !is_same || !owners::has_credits(shard);
        Asking { shard, image, subscription, by_id: ctx.api_version >= TOPIC_ID_VERSION_MIN, doubts_all, pace: Pace::new() }
    }

    /// Takes a request that names all its partitions.
    pub(super) async fn all(&mut self, topics: &Listed<FetchPartition>) {
        self.subscription.begin_listing();
        for (topic, partitions) in topics.by_topic() {
            let mut key = (topic_key(self.image, self.by_id, &topic.name, topic.id), 0);
            for partition in partitions {
                self.pace.step().await;
                key.1 = partition.partition;
                self.list(&key, want_of(partition));
            }
        }
        self.end_listing().await;
    }

    /// Applies an incremental request to its session and to the subscription. A session without partitions ends.
    pub(super) async fn changes(
        &mut self,
        (session_id, epoch): (i32, i32),
        topics: &Listed<FetchPartition>,
        forgotten: &Listed<i32>,
    ) -> Result<FetchContext, SessionError> {
        // The session may have gone on through another connection.
        self.doubts_all |= self.subscription.session != Some((session_id, epoch));
        let sessions = &self.shard.sessions;
        for (topic, partitions) in topics.by_topic() {
            let mut key = (topic_key(self.image, self.by_id, &topic.name, topic.id), 0);
            for partition in partitions {
                self.pace.steps(2).await;
                key.1 = partition.partition;
                sessions.borrow_mut().want(session_id, key.clone(), want_of(partition), topic_name(self.image, &key))?;
                self.subscription.want(&key, want_of(partition));
            }
        }
        for (topic, partitions) in forgotten.by_topic() {
            let mut key = (topic_key(self.image, self.by_id, &topic.name, topic.id), 0);
            for &partition in partitions {
                self.pace.steps(2).await;
                key.1 = partition;
                sessions.borrow_mut().forget(session_id, &key);
                self.subscription.forget(&key);
            }
        }
        if self.doubts_all {
            Box::pin(self.list_session(session_id)).await;
        }
        if self.subscription.entries.is_empty() {
            self.subscription.begin_listing();
            return Ok(FetchContext::Sessionless);
        }
        self.subscription.session = Some((session_id, fetch_session::next_epoch(epoch)));
        Ok(FetchContext::Incremental { session_id })
    }

    /// Gives a row to each unsettled partition, unless the consumer has reached the end that it was told.
    pub(super) async fn rows(&mut self, gate: &Gate<'_>, context: &FetchContext) -> Rows {
        let mut rows = Rows::new(if let FetchContext::Incremental { session_id } = context { Some(*session_id) } else { None });
        let follower = (self.subscription.basis.is_follower)
            .then(|| if gate.cluster() { ErrorCode::NotLeaderOrFollower } else { ErrorCode::TopicAuthorizationFailed });
        while let Some(slot) = self.subscription.next_unsettled() {
            self.pace.step().await;
            if let Some(ends) = self.subscription.reached_ends(slot) {
                self.subscription.watch(slot, ends);
                continue;
            }
            if self.subscription.entries[slot].ends.is_none() {
                let location = follower.map_or_else(|| self.location(gate, context, &self.subscription.entries[slot].key), Err);
                self.subscription.locate(slot, location);
            }
            rows.add_unread(self.subscription, slot);
        }
        rows.sort(self.shard, self.subscription);
        rows
    }

    async fn list_session(&mut self, session_id: i32) {
        self.subscription.begin_listing();
        let mut from = Some(0);
        while let Some(at) = from {
            let mut some = List::default();
            from = self.shard.sessions.borrow().listed(session_id, at, STEPS_PER_TURN, &mut some);
            some.iter().for_each(|(key, want)| self.list(key, *want));
            self.pace.steps(some.len()).await;
        }
        self.end_listing().await;
    }

    fn list(&mut self, key: &FetchKey, want: FetchWant) {
        let slot = self.subscription.list(key, want);
        if self.doubts_all {
            self.subscription.doubt(slot);
        }
    }

    async fn end_listing(&mut self) {
        let mut slot = 0;
        while self.subscription.has_unlisted() {
            self.pace.step().await;
            self.subscription.remove_unlisted(slot);
            slot += 1;
        }
    }

    fn location(&self, gate: &Gate<'_>, context: &FetchContext, key: &FetchKey) -> Result<Location, ErrorCode> {
        let partition = match locate(self.image, key) {
            Err(ErrorCode::UnknownTopicId) => Err(missing_id(self.shard, gate, self.image, context, key)),
            found => found,
        }?;
        let source = other_replicas::source(self.shard, self.image, partition, &self.subscription.basis.rack);
        Ok(Location { partition, owner: self.shard.owners.of(partition), source })
    }
}

fn want_of(partition: &FetchPartition) -> FetchWant {
    FetchWant {
        fetch_offset: Offset::new(partition.fetch_offset),
        max_bytes: partition.partition_max_bytes,
        // As in Kafka, any negative epoch means none.
        current_leader_epoch: LeaderEpoch::new(partition.current_leader_epoch).max(LeaderEpoch::NONE),
        last_fetched_epoch: LeaderEpoch::new(partition.last_fetched_epoch),
    }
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
