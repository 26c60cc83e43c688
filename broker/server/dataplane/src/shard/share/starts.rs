//! Fixes where a share group starts in a topic, before a member is given its partitions (`coordinator/src/share/origin.rs` decides).
//!
//! Only steps that every release knows are sent. A write with the stamp that was read fails if anybody has chosen a start since.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::Offset;
use coreline_wire::{TopicId, TopicPartition};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::admin::{CALLS_AT_ONCE, log_range, partitions_of, persist};
use super::calls::Backoff;
use super::{serve, terms};
use crate::config::resource_keys::ShareStart;
use crate::coordinator::share::origin::{Origin, Start, shows_use};
use crate::coordinator::share::record::{Key, Snapshot, Stamp, Value};
use crate::coordinator::share::state::Step;
use crate::runtime::ShardId;
use crate::shard::Shard;
use crate::time;

/// Time for the origin of one topic, and again for its start offsets.
const PATIENCE: Duration = Duration::from_secs(5);
/// Time for the leaders of a topic to report their log ends. The others choose later, by the origin.
const ENDS_WITHIN: Duration = Duration::from_secs(2);

/// The partitions of a member, by topic.
pub type Assignment = BTreeMap<TopicId, BTreeSet<i32>>;

/// How a group comes to a topic that it has not met before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// A member names a topic that exists.
    Subscription,
    /// The topic has appeared since a member named it, so none of its records is from before the group's time.
    Creation,
}

/// A topic, and the partitions of it that a member is to get.
pub type Wanted = (TopicId, Arrival, BTreeSet<i32>);

/// The origin of a group in a topic.
pub(super) struct Met {
    pub(super) origin: Origin,
    /// This very call has applied `latest`, so the present log ends are those of the origin.
    pub(super) is_at_end: bool,
}

/// Fixes the starts in an assignment. After an error the member must not get it, because its first fetch would choose too late.
///
/// `named` are the existing topics that this heartbeat adds to a subscription. Any other one either got its origin at an earlier heartbeat,
/// or was created since.
pub async fn fix(shard: &Shard, group: &str, mut assignment: Assignment, named: &[TopicId]) -> Result<(), ErrorCode> {
    // Also if a large group puts the assignment off.
    let mut topics = Vec::from_iter(named.iter().map(|id| (*id, Arrival::Subscription, assignment.remove(id).unwrap_or_default())));
    topics.extend(assignment.into_iter().map(|(id, partitions)| (id, Arrival::Creation, partitions)));
    if topics.is_empty() {
        return Ok(());
    }
    // All members of a group use one node. On one shard of it, they wait for the first of them.
    match serve::ask(shard, ShardId::METADATA, serve::Request::FixStarts(group.into(), topics)).await {
        Ok(serve::Reply::StartsFixed(outcome)) => outcome,
        _ => Err(ErrorCode::CoordinatorNotAvailable),
    }
}

/// Carries out [`fix`].
pub(super) async fn fix_here(shard: &Rc<Shard>, group: &Arc<str>, topics: &[Wanted]) -> Result<(), ErrorCode> {
    let fixes = stream::iter(topics).map(|topic| fix_topic(shard, group, topic));
    fixes.buffer_unordered(CALLS_AT_ONCE).try_collect().await
}

async fn fix_topic(shard: &Rc<Shard>, group: &Arc<str>, &(topic, arrival, ref assigned): &Wanted) -> Result<(), ErrorCode> {
    let origin = match meet(shard, group, topic, arrival, async |partitions| store_ends(shard, group, partitions).await).await {
        Ok(met) => met.origin,
        // The member's next assignment is without this topic.
        Err(ErrorCode::UnknownTopicId) => return Ok(()),
        Err(error) => return Err(error),
    };
    let deadline = time::now() + PATIENCE;
    let partitions = stream::iter(assigned).map(|partition| TopicPartition { topic, partition: *partition });
    partitions.for_each_concurrent(CALLS_AT_ONCE, |id| store_start(shard, group, id, origin, deadline)).await;
    Ok(())
}

/// The origin of a group in a topic, which is created if there is none. If that applies `latest`, the other callers on this shard wait
/// until `at_end` has dealt with the partitions.
pub(super) async fn meet(
    shard: &Rc<Shard>,
    group: &Arc<str>,
    topic: TopicId,
    arrival: Arrival,
    at_end: impl AsyncFnOnce(&[TopicPartition]),
) -> Result<Met, ErrorCode> {
    let deadline = time::now() + PATIENCE;
    let key = Key::new(group, Origin::place(topic));
    let mut backoff = Backoff::default();
    let _meeting = loop {
        let stored = read_origin(shard, &key, deadline).await?;
        if !shard.share.meeting.borrow().contains(&key) {
            match stored {
                Some(origin) => return Ok(Met { origin, is_at_end: false }),
                None => break Meeting::begin(shard, &key),
            }
        }
        backoff.wait().await;
    };
    let partitions = partitions_of(&shard.image(), topic);
    if partitions.is_empty() {
        return Err(ErrorCode::UnknownTopicId);
    }
    let setting = match terms(shard, group).settings.share_start() {
        ShareStart::Latest if arrival == Arrival::Creation => ShareStart::Earliest,
        setting => setting,
    };
    let fresh = Origin::new(setting, partitions.len() as i32, time::now_ms());
    let origin = if is_in_use(shard, group, &partitions, deadline).await? { Origin::EVERYTHING } else { fresh };
    match persist(shard, key.clone(), Step::Write(Stamp::NONE, Arc::new(origin.to_snapshot())), deadline).await {
        Ok(_) => {}
        // Another shard was first, or an earlier attempt of this write.
        Err(ErrorCode::FencedStateEpoch) => match read_origin(shard, &key, deadline).await? {
            Some(stored) if stored == origin => {}
            Some(origin) => return Ok(Met { origin, is_at_end: false }),
            None => return Err(ErrorCode::CoordinatorNotAvailable),
        },
        Err(error) => return Err(error),
    }
    let is_at_end = setting == ShareStart::Latest && origin == fresh;
    if is_at_end {
        at_end(&partitions).await;
    }
    Ok(Met { origin, is_at_end })
}

/// The origin that counts for a group in a topic, without creating one.
pub(super) async fn find_origin(shard: &Rc<Shard>, group: &str, topic: TopicId, deadline: Instant) -> Result<Option<Origin>, ErrorCode> {
    let key = Key::new(group, Origin::place(topic));
    if let Some(origin) = read_origin(shard, &key, deadline).await? {
        return Ok(Some(origin));
    }
    if !is_in_use(shard, group, &partitions_of(&shard.image(), topic), deadline).await? {
        return Ok(None);
    }
    // The state may be that of a first meeting which has begun meanwhile.
    Ok(read_origin(shard, &key, deadline).await?.or(Some(Origin::EVERYTHING)))
}

async fn read_origin(shard: &Rc<Shard>, key: &Key, deadline: Instant) -> Result<Option<Origin>, ErrorCode> {
    Ok(persist(shard, key.clone(), Step::Read, deadline).await?.map(|value| Origin::of(&value.snapshot)))
}

async fn is_in_use(shard: &Rc<Shard>, group: &str, partitions: &[TopicPartition], deadline: Instant) -> Result<bool, ErrorCode> {
    let states = stream::iter(partitions).map(|id| persist(shard, Key::new(group, *id), Step::Read, deadline));
    states.buffer_unordered(CALLS_AT_ONCE).try_any(async |state| state.as_ref().is_some_and(shows_use)).await
}

/// Lets a group without state start at the present log ends. These are exact, whereas producers choose the times of their records.
async fn store_ends(shard: &Rc<Shard>, group: &str, partitions: &[TopicPartition]) {
    let image = shard.image();
    let ends_deadline = time::now() + ENDS_WITHIN;
    let ends = stream::iter(partitions).map(|id| log_range(shard, *id, ends_deadline));
    let ends: Vec<_> = ends.buffered(CALLS_AT_ONCE).collect().await;
    let deadline = time::now() + PATIENCE;
    let store = async |(id, log): (&TopicPartition, Option<std::ops::Range<Offset>>)| {
        let mut snapshot = Snapshot::at(log.map_or(Offset::NONE, |log| log.end));
        if let Some(partition) = image.partition(*id).filter(|_| snapshot.start < Offset::ZERO) {
            // No leader has answered. The next one starts no later than where this epoch ends.
            snapshot.log_epoch = partition.leader_epoch;
        }
        choose(shard, Key::new(group, *id), None, snapshot, deadline).await;
    };
    stream::iter(partitions.iter().zip(ends)).for_each_concurrent(CALLS_AT_ONCE, store).await;
}

/// Stores the start offset of a partition that has none, where that needs no search of the log. A leader of an earlier release knows no
/// origin, and would apply the setting.
async fn store_start(shard: &Rc<Shard>, group: &Arc<str>, id: TopicPartition, origin: Origin, deadline: Instant) {
    let key = Key::new(group, id);
    let Ok(state) = persist(shard, key.clone(), Step::Read, deadline).await else { return };
    let log = async || log_range(shard, id, deadline.min(time::now() + ENDS_WITHIN)).await;
    let start = match (Start::of(Some(origin), id.partition, state.as_ref()), terms(shard, group).settings.share_start()) {
        (Start::First, _) | (Start::Open, ShareStart::Earliest) => Some(log().await.map_or(Offset::ZERO, |log| log.start)),
        (Start::Open, ShareStart::Latest) => log().await.map(|log| log.end),
        (Start::Stored | Start::Since(_), _) | (Start::Open, ShareStart::Ago { .. }) => None,
    };
    if let Some(start) = start {
        choose(shard, key, state.as_ref(), Snapshot::at(start), deadline).await;
    }
}

/// Replaces a state that has no start offset. If that fails, the leader has chosen already or will do so by the origin.
async fn choose(shard: &Rc<Shard>, key: Key, known: Option<&Value>, snapshot: Snapshot, deadline: Instant) {
    let stamp = known.map_or(Stamp::NONE, |known| known.stamp);
    if let Err(error) = persist(shard, key.clone(), Step::Write(stamp, Arc::new(snapshot)), deadline).await {
        tracing::debug!(group = key.group(), partition = %key.partition, %error, "the start offset is left to the partition's leader");
    }
}

/// Marks an origin that this shard is creating, also if the request is cancelled.
struct Meeting<'a> {
    shard: &'a Shard,
    key: &'a Key,
}

impl<'a> Meeting<'a> {
    fn begin(shard: &'a Shard, key: &'a Key) -> Self {
        shard.share.meeting.borrow_mut().insert(key.clone());
        Meeting { shard, key }
    }
}

impl Drop for Meeting<'_> {
    fn drop(&mut self) {
        self.shard.share.meeting.borrow_mut().remove(self.key);
    }
}
