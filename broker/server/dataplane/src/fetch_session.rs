//! Fetch sessions (KIP-227): the partitions that a client fetches through this shard, and those that an incremental response can omit.
//!
//! The current time and the random session id are arguments. A session belongs to the shard of its connection. A client that
//! reconnects to another shard gets FETCH_SESSION_ID_NOT_FOUND and starts a new session, as after a broker restart. Caller:
//! `handler/fetch.rs`.

use std::sync::Arc;

use coreline_wire::ErrorCode;
use coreline_wire::TopicId;
use coreline_wire::ids::{LeaderEpoch, Offset, PartitionIndex};
use hashbrown::HashMap;

/// Session epoch that requests a full fetch and a new session.
pub(crate) const INITIAL_EPOCH: i32 = 0;
/// Session epoch that closes the session, or fetches without one.
pub(crate) const FINAL_EPOCH: i32 = -1;
/// A session that was not used for this long can be evicted when all slots are taken (a fixed value in Kafka).
pub(crate) const EVICTION_IDLE_MS: i64 = 120_000;
/// Most partitions of one session; a larger full fetch gets no session.
pub(crate) const SESSION_PARTITIONS_MAX: usize = 100_000;

/// How a request identifies a topic: by name up to version 12, by id from version 13 (KIP-516).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TopicKey {
    /// By name.
    Name(Arc<str>),
    /// By id.
    Id(TopicId),
}

/// Key of a partition within a session.
pub type FetchKey = (TopicKey, PartitionIndex);

/// A client's fetch parameters for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchWant {
    /// First offset to read.
    pub fetch_offset: Offset,
    /// Most bytes for this partition.
    pub max_bytes: i32,
    /// The leader epoch known to the client, -1 for none (KIP-320).
    pub current_leader_epoch: LeaderEpoch,
    /// Epoch of the last record fetched, -1 for none (KIP-595).
    pub last_fetched_epoch: LeaderEpoch,
}

/// The values of a partition in a response that the next incremental response depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchOutcome {
    /// High watermark.
    pub high_watermark: Offset,
    /// Log start offset.
    pub log_start_offset: Offset,
    /// Error code, 0 for none.
    pub error: i16,
    /// Bytes of records.
    pub bytes: u64,
    /// True if the response has a diverging epoch or a preferred replica.
    pub must_send: bool,
}

/// The kind of response to a fetch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum FetchContext {
    /// All requested partitions, with session id 0.
    #[default]
    Sessionless,
    /// All requested partitions; [`SessionCache::establish`] may create a session for them.
    Full,
    /// All partitions of the session are read; the response omits unchanged ones.
    Incremental {
        /// The session.
        session_id: i32,
    },
}

/// A partition of a session, with the offsets that the client was told last.
#[derive(Debug)]
pub(crate) struct Entry {
    /// Its number in `Session::order`.
    order: u64,
    want: FetchWant,
    /// Name of the topic when it was added to the session.
    topic: Option<Arc<str>>,
    pub(crate) high_watermark: Offset,
    pub(crate) log_start_offset: Offset,
}

#[derive(Debug, Default)]
struct Session {
    /// The epoch that its next request must have.
    epoch: i32,
    uses_topic_ids: bool,
    /// The only user who may use it; anybody while authorization is off.
    user: Option<Box<str>>,
    last_used_ms: i64,
    /// The connection that it moves with.
    connection: u64,
    next_order: u64,
    entries: HashMap<FetchKey, Entry>,
    /// Sorted. A partition that moves or leaves makes a gap; gaps are removed when they are the majority.
    order: Vec<(u64, Option<FetchKey>)>,
}

/// The sessions of a shard, at most `slots`.
#[derive(Debug)]
pub struct SessionCache {
    slots: usize,
    sessions: HashMap<i32, Session>,
}

/// The sessions of a connection between two shards.
#[derive(Debug)]
pub struct MovingSessions(Vec<(i32, Session)>);

/// The epoch of the request after one with this epoch.
pub(crate) fn next_epoch(epoch: i32) -> i32 {
    match epoch {
        ..0 => FINAL_EPOCH,
        i32::MAX => 1,
        _ => epoch + 1,
    }
}

impl Session {
    fn upsert(&mut self, key: FetchKey, want: FetchWant, name: impl FnOnce() -> Option<Arc<str>>) {
        match self.entries.get_mut(&key) {
            Some(entry) => entry.want = want,
            None => {
                let order = self.next_order;
                self.next_order += 1;
                self.push_order(order, key.clone());
                self.entries
                    .insert(key, Entry { order, want, topic: name(), high_watermark: Offset::NONE, log_start_offset: Offset::NONE });
            }
        }
    }

    fn remove(&mut self, key: &FetchKey) {
        if let Some(entry) = self.entries.remove(key) {
            self.vacate(entry.order);
        }
    }

    fn vacate(&mut self, order: u64) {
        if let Ok(at) = self.order.binary_search_by_key(&order, |(order, _)| *order) {
            self.order[at].1 = None;
        }
        if self.order.len() > 2 * self.entries.len() {
            self.order.retain(|(_, key)| key.is_some());
        }
    }

    fn move_last(&mut self, key: &FetchKey) {
        let order = self.next_order;
        self.next_order += 1;
        if let Some(entry) = self.entries.get_mut(key) {
            let before = std::mem::replace(&mut entry.order, order);
            self.vacate(before);
            self.push_order(order, key.clone());
        }
    }

    fn push_order(&mut self, order: u64, key: FetchKey) {
        debug_assert!(self.order.last().is_none_or(|(last, _)| *last < order), "{order} would leave the order unsorted");
        self.order.push((order, Some(key)));
    }
}

impl SessionCache {
    /// Creates a cache for at most `slots` sessions; with 0, every fetch is sessionless.
    pub fn new(slots: usize) -> SessionCache {
        SessionCache { slots, sessions: HashMap::new() }
    }

    /// Number of sessions.
    pub(crate) fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Number of sessions that a new one cannot replace.
    pub fn in_use(&self, now_ms: i64) -> usize {
        self.sessions.values().filter(|session| now_ms - session.last_used_ms < EVICTION_IDLE_MS).count()
    }

    /// True if a later fetch of the session has begun than the one with this epoch.
    pub(crate) fn has_gone_past(&self, session_id: i32, epoch: i32) -> bool {
        self.sessions.get(&session_id).is_some_and(|session| session.epoch != next_epoch(epoch))
    }

    /// A number that sorts a partition among those of its session. One that is not there comes last.
    pub(crate) fn order_of(&self, session_id: i32, key: &FetchKey) -> u64 {
        self.sessions.get(&session_id).and_then(|session| session.entries.get(key)).map_or(u64::MAX, |entry| entry.order)
    }

    /// Processes the session fields of a request and returns the kind of response. For an incremental request, call `want` and `forget` for
    /// its changes, then `listed` for the partitions to read. These are separate steps, since a session may have very many partitions.
    pub fn begin(&mut self, session_id: i32, epoch: i32, uses_topic_ids: bool, now_ms: i64) -> Result<FetchContext, ErrorCode> {
        if epoch == INITIAL_EPOCH || epoch == FINAL_EPOCH {
            if session_id != 0 {
                self.sessions.remove(&session_id);
            }
            return Ok(if epoch == FINAL_EPOCH { FetchContext::Sessionless } else { FetchContext::Full });
        }
        let session = self.sessions.get_mut(&session_id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if session.epoch != epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.uses_topic_ids != uses_topic_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        session.last_used_ms = now_ms;
        session.epoch = next_epoch(epoch);
        Ok(FetchContext::Incremental { session_id })
    }

    /// Adds or changes a partition of a session. A session that would exceed its limit is removed; the client then sends a full fetch,
    /// which gets no session. `name` looks up the topic's name, if it has one.
    pub fn want(
        &mut self,
        session_id: i32,
        key: FetchKey,
        want: FetchWant,
        name: impl FnOnce() -> Option<Arc<str>>,
    ) -> Result<(), ErrorCode> {
        let session = self.sessions.get_mut(&session_id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if session.entries.len() >= SESSION_PARTITIONS_MAX && !session.entries.contains_key(&key) {
            self.sessions.remove(&session_id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        session.upsert(key, want, name);
        Ok(())
    }

    /// Removes a partition from a session; a session without partitions is removed.
    pub fn forget(&mut self, session_id: i32, key: &FetchKey) {
        if let Some(session) = self.sessions.get_mut(&session_id) {
            session.remove(key);
            if session.entries.is_empty() {
                self.sessions.remove(&session_id);
            }
        }
    }

    /// Adds at most `most` partitions of a session to `into`, in its order and starting at the number `from`. Returns the number to go on
    /// from; `None` at the end, or if the session does not exist.
    pub fn listed(&self, session_id: i32, from: u64, most: usize, into: &mut impl Extend<(FetchKey, FetchWant)>) -> Option<u64> {
        let session = self.sessions.get(&session_id)?;
        let rest = &session.order[session.order.partition_point(|(order, _)| *order < from)..];
        let keys = rest.iter().take(most).filter_map(|(_, key)| key.as_ref());
        into.extend(keys.filter_map(|key| session.entries.get(key).map(|entry| (key.clone(), entry.want))));
        rest.get(most).map(|(order, _)| *order)
    }

    /// Notes the connection that has used a session last.
    pub(crate) fn set_connection(&mut self, session_id: i32, connection: u64) {
        self.sessions.get_mut(&session_id).into_iter().for_each(|session| session.connection = connection);
    }

    /// Takes out the sessions of a connection that moves to another shard.
    pub(crate) fn depart(&mut self, connection: u64) -> MovingSessions {
        MovingSessions(self.sessions.extract_if(|_, session| session.connection == connection).collect())
    }

    /// Takes them in. Consumers gather on the shards of their partitions, so each of the shard's `connections` may add a slot. The client
    /// of a session that finds no room, or its id taken, starts a new one.
    pub fn arrive(&mut self, MovingSessions(sessions): MovingSessions, connections: usize) {
        for (id, session) in sessions.into_iter().take((self.slots + connections).saturating_sub(self.sessions.len())) {
            self.sessions.entry(id).or_insert(session);
        }
    }

    /// The name of a partition's topic when it was added to the session.
    pub fn topic_name(&self, session_id: i32, key: &FetchKey) -> Option<&Arc<str>> {
        self.sessions.get(&session_id)?.entries.get(key)?.topic.as_ref()
    }

    /// Creates an empty session for a full fetch, to be filled with `remember`. Returns its id, or 0 if the fetch has no or too many
    /// partitions, or if no slot is free.
    pub(crate) fn establish(&mut self, random: i32, uses_topic_ids: bool, partitions: usize, now_ms: i64) -> i32 {
        if self.slots == 0 || partitions == 0 || partitions > SESSION_PARTITIONS_MAX {
            return 0;
        }
        if self.sessions.len() >= self.slots {
            let oldest = self.sessions.iter().map(|(id, s)| (s.last_used_ms, *id)).min();
            match oldest {
                Some((used, id)) if now_ms - used >= EVICTION_IDLE_MS => drop(self.sessions.remove(&id)),
                _ => return 0,
            }
        }
        // Find the next unused positive id after a random one. There are far fewer sessions than ids.
        let mut id = (random & i32::MAX).max(1);
        while self.sessions.contains_key(&id) {
            id = if id == i32::MAX { 1 } else { id + 1 };
        }
        let session = Session { epoch: next_epoch(INITIAL_EPOCH), uses_topic_ids, last_used_ms: now_ms, ..Session::default() };
        self.sessions.insert(id, session);
        id
    }

    /// Reserves a session for one user, since its responses name its topics.
    pub fn reserve(&mut self, session_id: i32, user: &str) {
        if let Some(session) = self.sessions.get_mut(&session_id) {
            session.user = Some(user.into());
        }
    }

    /// False if the session is reserved for another user.
    pub(crate) fn is_open_to(&self, session_id: i32, user: &str) -> bool {
        self.sessions.get(&session_id).and_then(|session| session.user.as_deref()).is_none_or(|owner| owner == user)
    }

    /// Adds a partition to a new session, with its values in the first response. `name` is as for [`SessionCache::want`].
    pub fn remember(
        &mut self,
        session_id: i32,
        key: &FetchKey,
        want: FetchWant,
        outcome: FetchOutcome,
        name: impl FnOnce() -> Option<Arc<str>>,
    ) {
        let Some(session) = self.sessions.get_mut(&session_id) else { return };
        session.upsert(key.clone(), want, name);
        if let Some(entry) = session.entries.get_mut(key) {
            entry.high_watermark = if outcome.error == 0 { outcome.high_watermark } else { Offset::NONE };
            entry.log_start_offset = outcome.log_start_offset;
        }
    }

    /// Whether an incremental response must include this partition; stores its new values.
    ///
    /// A partition with records moves to the end, so that each partition gets a part of the byte limit over several responses.
    pub(crate) fn must_send(&mut self, session_id: i32, key: &FetchKey, outcome: FetchOutcome) -> bool {
        let Some(session) = self.sessions.get_mut(&session_id) else { return true };
        let Some(entry) = session.entries.get_mut(key) else { return true };
        let mut send = outcome.bytes > 0 || outcome.must_send;
        if outcome.high_watermark != entry.high_watermark {
            entry.high_watermark = outcome.high_watermark;
            send = true;
        }
        if outcome.log_start_offset != entry.log_start_offset {
            entry.log_start_offset = outcome.log_start_offset;
            send = true;
        }
        if outcome.error != 0 {
            // After an error, the next response must include the partition again.
            entry.high_watermark = Offset::NONE;
            send = true;
        }
        if outcome.bytes > 0 {
            session.move_last(key);
        }
        send
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str, p: i32) -> FetchKey {
        (TopicKey::Name(name.into()), p)
    }
    fn want(offset: i64) -> FetchWant {
        FetchWant {
            fetch_offset: Offset::new(offset),
            max_bytes: 1 << 20,
            current_leader_epoch: LeaderEpoch::NONE,
            last_fetched_epoch: LeaderEpoch::NONE,
        }
    }
    fn outcome(high_watermark: i64, bytes: u64) -> FetchOutcome {
        FetchOutcome { high_watermark: Offset::new(high_watermark), log_start_offset: Offset::ZERO, error: 0, bytes, must_send: false }
    }
    type Listed = Vec<(FetchKey, FetchWant)>;

    /// What a handler does with a request.
    fn begin(
        cache: &mut SessionCache,
        id: i32,
        epoch: i32,
        by_id: bool,
        wants: Listed,
        forgotten: &[FetchKey],
        now_ms: i64,
    ) -> Result<(FetchContext, Listed), ErrorCode> {
        let context = cache.begin(id, epoch, by_id, now_ms)?;
        if let FetchContext::Incremental { session_id } = context {
            wants.into_iter().try_for_each(|(key, want)| cache.want(session_id, key, want, || None))?;
            forgotten.iter().for_each(|key| cache.forget(session_id, key));
            let (mut all, mut from) = (Vec::new(), Some(0));
            while let Some(at) = from {
                let mut some = Vec::new();
                let next = cache.listed(session_id, at, 1, &mut some);
                all.extend(some);
                from = next;
            }
            return Ok((context, all));
        }
        Ok((context, wants))
    }
    fn establish<const N: usize>(
        cache: &mut SessionCache,
        random: i32,
        by_id: bool,
        all: [(FetchKey, FetchWant, FetchOutcome); N],
        now: i64,
    ) -> i32 {
        let id = cache.establish(random, by_id, N, now);
        all.iter().for_each(|(key, want, outcome)| cache.remember(id, key, *want, *outcome, || Some("then".into())));
        id
    }
    fn established(slots: usize) -> (SessionCache, i32) {
        let mut cache = SessionCache::new(slots);
        let id = establish(&mut cache, 77, false, [(key("a", 0), want(0), outcome(5, 9)), (key("b", 0), want(3), outcome(3, 0))], 0);
        assert_eq!(id, 77);
        (cache, id)
    }

    #[test]
    fn a_full_fetch_makes_a_session_and_the_next_one_is_incremental() {
        let (mut cache, id) = established(10);
        let (context, wants) = begin(&mut cache, id, 1, false, vec![(key("a", 0), want(5))], &[], 1).expect("epoch 1 follows");
        assert_eq!(context, FetchContext::Incremental { session_id: id });
        assert_eq!(wants, vec![(key("a", 0), want(5)), (key("b", 0), want(3))]);
        assert!(!cache.must_send(id, &key("a", 0), outcome(5, 0)), "nothing new");
        assert!(cache.must_send(id, &key("b", 0), outcome(4, 0)), "the high watermark moved");
        assert!(!cache.must_send(id, &key("b", 0), outcome(4, 0)));
    }

    #[test]
    fn a_session_knows_the_names_that_its_topics_had() {
        let (mut cache, id) = established(10);
        assert_eq!(cache.topic_name(id, &key("a", 0)).map(|name| &**name), Some("then"));
        cache.want(id, key("a", 0), want(1), || Some("now".into())).expect("there is room");
        cache.want(id, key("c", 0), want(1), || Some("now".into())).expect("there is room");
        let names = ["a", "c"].map(|topic| cache.topic_name(id, &key(topic, 0)).map(|name| name.to_string()));
        assert_eq!(names, [Some("then".to_string()), Some("now".to_string())]);
        assert_eq!(cache.topic_name(id, &key("a", 1)), None);
    }

    #[test]
    fn epochs_must_follow_and_unknown_ids_are_refused() {
        let (mut cache, id) = established(10);
        assert_eq!(begin(&mut cache, id, 2, false, vec![], &[], 1), Err(ErrorCode::InvalidFetchSessionEpoch));
        assert_eq!(begin(&mut cache, id + 1, 1, false, vec![], &[], 1), Err(ErrorCode::FetchSessionIdNotFound));
        assert_eq!(begin(&mut cache, id, 1, true, vec![], &[], 1), Err(ErrorCode::FetchSessionTopicIdError));
        assert!(begin(&mut cache, id, 1, false, vec![], &[], 1).is_ok());
        assert_eq!(begin(&mut cache, id, 1, false, vec![], &[], 1), Err(ErrorCode::InvalidFetchSessionEpoch), "an epoch is used once");
        assert_eq!(next_epoch(i32::MAX), 1);
    }

    #[test]
    fn closing_and_emptying_end_a_session() {
        let (mut cache, id) = established(10);
        let (context, wants) = begin(&mut cache, id, FINAL_EPOCH, false, vec![], &[], 1).expect("close");
        assert_eq!((context, wants.len(), cache.len()), (FetchContext::Sessionless, 0, 0));
        let (mut cache, id) = established(10);
        let (context, _) = begin(&mut cache, id, 1, false, vec![], &[key("a", 0), key("b", 0)], 1).expect("forget all");
        assert_eq!((context, cache.len()), (FetchContext::Incremental { session_id: id }, 0));
        let mut listed = Vec::new();
        assert_eq!((cache.listed(id, 0, 10, &mut listed), listed), (None, Vec::new()));
    }

    #[test]
    fn a_partition_with_records_goes_last_and_an_error_is_said_until_it_is_over() {
        let (mut cache, id) = established(10);
        assert!(cache.must_send(id, &key("a", 0), outcome(6, 100)));
        let (_, wants) = begin(&mut cache, id, 1, false, vec![], &[], 1).expect("next");
        assert_eq!(wants[0].0, key("b", 0));
        let error = FetchOutcome { high_watermark: Offset::NONE, log_start_offset: Offset::NONE, error: 3, bytes: 0, must_send: false };
        assert!(cache.must_send(id, &key("b", 0), error));
        assert!(cache.must_send(id, &key("b", 0), error));
        assert!(cache.must_send(id, &key("b", 0), outcome(3, 0)));
    }

    #[test]
    fn slots_are_bounded_and_only_idle_sessions_are_evicted() {
        let (mut cache, first) = established(1);
        let again = |cache: &mut SessionCache, now| establish(cache, 77, false, [(key("c", 0), want(0), outcome(0, 0))], now);
        assert_eq!(again(&mut cache, EVICTION_IDLE_MS - 1), 0, "no slot");
        assert_eq!(again(&mut cache, EVICTION_IDLE_MS), 77, "the idle one went");
        assert_eq!(cache.len(), 1);
        assert_eq!(begin(&mut cache, first, 1, false, vec![], &[], 0).map(|r| r.1.len()), Ok(1));
        assert_eq!(establish(&mut SessionCache::new(0), 1, false, [(key("c", 0), want(0), outcome(0, 0))], 0), 0);
    }

    #[test]
    fn a_fetch_is_overtaken_by_the_next_one_of_its_session() {
        let mut cache = SessionCache::new(1);
        let id = cache.establish(7, false, 1, 0);
        cache.begin(id, 1, false, 0).unwrap();
        assert!(!cache.has_gone_past(id, 1) && cache.begin(id, 5, false, 0).is_err() && !cache.has_gone_past(id, 1));
        cache.begin(id, 2, false, 0).unwrap();
        assert!(cache.has_gone_past(id, 1) && !cache.has_gone_past(id, 2));
        assert_eq!((cache.in_use(0), cache.in_use(EVICTION_IDLE_MS)), (1, 0));
    }
}
