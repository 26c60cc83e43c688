//! Reads, resets and deletes the state of a share group for the APIs of its offsets, from any shard of any node.
//!
//! The caller keeps members out during a change. A leader that still has the old state notices when the next session comes to it.

use std::rc::Rc;
use std::time::{Duration, Instant};

use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::Offset;
use futures_util::{StreamExt, stream};

use super::calls::{self, Backoff, Done, Errand};
use crate::coordinator::share::record::Key;
use crate::coordinator::share::state::{Response, Step};
use crate::runtime::clock;
use crate::shard::Shard;
use crate::time;

/// Time for all partitions of a request, with their retries.
const PATIENCE: Duration = Duration::from_secs(10);
const CALLS_AT_ONCE: usize = 256;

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

/// The progress in each partition; `None` where the group has no start offset.
pub async fn offsets(shard: &Rc<Shard>, group: &str, partitions: &[TopicPartition]) -> Vec<Result<Option<Progress>, ErrorCode>> {
    let deadline = time::now() + PATIENCE;
    let one = |id: TopicPartition| async move {
        let value = persist(shard, Key::new(group, id), Step::Read, deadline).await?;
        let Some(value) = value.filter(|value| value.snapshot.start >= Offset::ZERO) else { return Ok(None) };
        let lag = match clock::within(deadline.saturating_duration_since(time::now()), calls::call(shard, id, Errand::Bounds)).await {
            Some(Ok(Done::Bounds(start, end))) => value.snapshot.lag(start, end),
            _ => -1,
        };
        Ok(Some(Progress { start_offset: value.snapshot.start.get(), leader_epoch: value.stamp.leader_epoch.get().max(0), lag }))
    };
    stream::iter(partitions.iter().copied()).map(one).buffered(CALLS_AT_ONCE).collect().await
}

/// Lets the group start anew at these offsets. A negative one leaves the choice to `share.auto.offset.reset`.
pub async fn reset(shard: &Rc<Shard>, group: &str, starts: &[(TopicPartition, Offset)]) -> Vec<ErrorCode> {
    change(shard, group, starts.iter().map(|(id, start)| (*id, Step::Reset(*start))).collect()).await
}

/// Removes the group's state of these partitions, if it has any.
pub async fn delete(shard: &Rc<Shard>, group: &str, partitions: &[TopicPartition]) -> Vec<ErrorCode> {
    change(shard, group, partitions.iter().map(|id| (*id, Step::Delete)).collect()).await
}

async fn change(shard: &Rc<Shard>, group: &str, steps: Vec<(TopicPartition, Step)>) -> Vec<ErrorCode> {
    let deadline = time::now() + PATIENCE;
    let outcomes = stream::iter(steps).map(|(id, step)| persist(shard, Key::new(group, id), step, deadline)).buffered(CALLS_AT_ONCE);
    outcomes.map(|outcome| outcome.err().unwrap_or(ErrorCode::None)).collect().await
}

/// Repeats a step until its coordinator is there.
async fn persist(shard: &Rc<Shard>, key: Key, step: Step, deadline: Instant) -> Response {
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
