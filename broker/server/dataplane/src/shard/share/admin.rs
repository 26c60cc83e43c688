//! Reads, resets and deletes the state of a share group for the APIs of its offsets, from any shard of any node.
//!
//! The caller keeps members out during a change. A leader that still has the old state notices when the next session comes to it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::Offset;
use coreline_wire::message::describe_share_group_offsets::FinishedRange;
use coreline_wire::{TopicId, TopicPartition};
use futures_util::{StreamExt, stream};

use super::calls::{self, Backoff, Done, Errand};
use super::starts;
use crate::coordinator::share::origin::{Origin, Start};
use crate::coordinator::share::record::{Key, Snapshot, Stamp, Value};
use crate::coordinator::share::state::{Response, Step};
use crate::metadata::MetadataImage;
use crate::runtime::clock;
use crate::shard::Shard;
use crate::time;

/// Time for all partitions of a request, with their retries.
const PATIENCE: Duration = Duration::from_secs(10);
pub(in crate::shard) const CALLS_AT_ONCE: usize = 256;

/// How far a group has come in a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    /// All records below it are finished.
    pub start_offset: i64,
    /// Of the last leader that has delivered; 0 if none has, as in Kafka.
    pub leader_epoch: i32,
    /// Offsets of the log that are not finished; -1 if the partition's leader does not answer.
    pub lag: i64,
}

/// The same with what a copy of the partition needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Standing {
    /// Start offset and lag.
    pub progress: Progress,
    /// The offsets above the start offset that are finished.
    pub finished: Vec<FinishedRange>,
}

/// All partitions of a topic. A group that knows the topic has a claim to each, also to those added since its last heartbeat.
pub fn partitions_of(image: &MetadataImage, topic: TopicId) -> Vec<TopicPartition> {
    let count = image.topic(topic).map_or(0, |topic| topic.partitions.len() as i32);
    (0..count).map(|partition| TopicPartition { topic, partition }).collect()
}

/// The progress in each partition; `None` where the start offset is not known before the first fetch.
pub async fn offsets(shard: &Rc<Shard>, group: &str, partitions: &[TopicPartition]) -> Vec<Result<Option<Progress>, ErrorCode>> {
    let all = standings(shard, group, partitions).await.into_iter();
    all.map(|found| Ok(found?.map(|standing| standing.progress))).collect()
}

/// The same with the finished offsets.
pub async fn standings(shard: &Rc<Shard>, group: &str, partitions: &[TopicPartition]) -> Vec<Result<Option<Standing>, ErrorCode>> {
    let deadline = time::now() + PATIENCE;
    let reads = stream::iter(partitions).map(|id| persist(shard, Key::new(group, *id), Step::Read, deadline));
    let states: Vec<Response> = reads.buffered(CALLS_AT_ONCE).collect().await;
    let mut origins = BTreeMap::new();
    for (id, state) in partitions.iter().zip(&states) {
        let has_no_start = state.as_ref().is_ok_and(|state| Start::of(None, id.partition, state.as_ref()) != Start::Stored);
        if has_no_start && !origins.contains_key(&id.topic) {
            origins.insert(id.topic, starts::find_origin(shard, group, id.topic, deadline).await);
        }
    }
    let one = async |(id, state): (&TopicPartition, Response)| {
        let state = state?;
        let origin = match Start::of(None, id.partition, state.as_ref()) {
            Start::Stored => None,
            _ => origins[&id.topic]?,
        };
        Ok(standing(shard, *id, origin, state, deadline).await)
    };
    stream::iter(partitions.iter().zip(states)).map(one).buffered(CALLS_AT_ONCE).collect().await
}

async fn standing(
    shard: &Rc<Shard>,
    id: TopicPartition,
    origin: Option<Origin>,
    state: Option<Value>,
    deadline: Instant,
) -> Option<Standing> {
    let stored = match Start::of(origin, id.partition, state.as_ref()) {
        Start::Stored => state,
        Start::First => None,
        Start::Since(_) | Start::Open => return None,
    };
    let log = log_range(shard, id, deadline).await;
    let from_first = Snapshot::at(log.as_ref().map_or(Offset::ZERO, |log| log.start));
    let snapshot = stored.as_ref().map_or(&from_first, |value| &*value.snapshot);
    let gaps = shard.image().imports.gaps.get(&id.topic).and_then(|all| all.get(&id.partition).copied()).unwrap_or_default();
    let in_gaps = |log: &Range<Offset>| -> i64 {
        gaps.within(log.start.get()..log.end.get()).map(|gap| snapshot.lag(gap.start.into(), gap.end.into())).sum()
    };
    let progress = Progress {
        start_offset: snapshot.start.get(),
        leader_epoch: stored.as_ref().map_or(0, |value| value.stamp.leader_epoch.get().max(0)),
        lag: log.map_or(-1, |log| snapshot.lag(log.start, log.end) - in_gaps(&log)),
    };
    Some(Standing { progress, finished: snapshot.finished_ranges() })
}

/// Log start offset and high watermark, if the leader answers in time.
pub(in crate::shard) async fn log_range(shard: &Rc<Shard>, id: TopicPartition, deadline: Instant) -> Option<Range<Offset>> {
    match clock::within(deadline.saturating_duration_since(time::now()), calls::call(shard, id, Errand::Bounds)).await {
        Some(Ok(Done::Bounds(start, end))) => Some(start..end),
        _ => None,
    }
}

/// Lets the group start anew at these offsets. A negative one leaves the choice to `share.auto.offset.reset`.
pub async fn reset(shard: &Rc<Shard>, group: &str, starts: &[(TopicPartition, Offset)]) -> Vec<ErrorCode> {
    change(shard, group, starts.iter().map(|(id, start)| (*id, Step::Reset(*start))).collect()).await
}

/// The same with finished offsets. They take a write of their own, because a coordinator of an earlier release cannot reset with them.
pub async fn reset_to(shard: &Rc<Shard>, group: &str, states: &[(TopicPartition, Arc<Snapshot>)]) -> Vec<ErrorCode> {
    let errors = reset(shard, group, &Vec::from_iter(states.iter().map(|(id, snapshot)| (*id, snapshot.start)))).await;
    if errors.iter().any(|error| !error.is_ok()) {
        return errors;
    }
    let deadline = time::now() + PATIENCE;
    let outcomes = stream::iter(states).map(|(id, snapshot)| add_finished(shard, Key::new(group, *id), snapshot, deadline));
    outcomes.buffered(CALLS_AT_ONCE).map(|outcome| outcome.err().unwrap_or(ErrorCode::None)).collect().await
}

async fn add_finished(shard: &Rc<Shard>, key: Key, snapshot: &Arc<Snapshot>, deadline: Instant) -> Response {
    if snapshot.ranges.is_empty() {
        return Ok(None);
    }
    let stored = persist(shard, key.clone(), Step::Read, deadline).await?.ok_or(ErrorCode::CoordinatorNotAvailable)?;
    // As a leader does, it raises the sequence with its write.
    let stamp = Stamp { sequence: stored.stamp.sequence + 1, ..stored.stamp };
    match persist(shard, key, Step::Write(stamp, Arc::clone(snapshot)), deadline).await {
        // An earlier try of the reset has arrived late. The client repeats its request.
        Err(ErrorCode::FencedStateEpoch | ErrorCode::FencedLeaderEpoch) => Err(ErrorCode::CoordinatorNotAvailable),
        outcome => outcome,
    }
}

/// Removes the group's state of these partitions, if it has any, and its origins in their topics.
pub async fn delete(shard: &Rc<Shard>, group: &str, partitions: &[TopicPartition]) -> Vec<ErrorCode> {
    let mut errors = change(shard, group, partitions.iter().map(|id| (*id, Step::Delete)).collect()).await;
    // The origins go last: a state that is left without one would make the other partitions start at their first record.
    if errors.iter().all(|error| error.is_ok()) {
        let origins: BTreeSet<_> = partitions.iter().map(|id| Origin::place(id.topic)).collect();
        errors.extend(change(shard, group, origins.into_iter().map(|id| (id, Step::Delete)).collect()).await);
    }
    errors
}

async fn change(shard: &Rc<Shard>, group: &str, steps: Vec<(TopicPartition, Step)>) -> Vec<ErrorCode> {
    let deadline = time::now() + PATIENCE;
    let outcomes = stream::iter(steps).map(|(id, step)| persist(shard, Key::new(group, id), step, deadline)).buffered(CALLS_AT_ONCE);
    outcomes.map(|outcome| outcome.err().unwrap_or(ErrorCode::None)).collect().await
}

/// Repeats a step until its coordinator is there.
pub(super) async fn persist(shard: &Rc<Shard>, key: Key, step: Step, deadline: Instant) -> Response {
    use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    let mut backoff = Backoff::default();
    while time::now() < deadline && shard.stopping.get() == 0 {
        match calls::state(shard, &key, step.clone()).await {
            Err(CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator) => _ = backoff.wait().await,
            outcome => return outcome,
        }
    }
    Err(CoordinatorNotAvailable)
}
