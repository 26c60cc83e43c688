//! The task of a queue: loads its state, stores each change with one write at a time, ends locks, and watches the log for waiting fetches.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};
use futures_lite::future::or;

use super::calls::{self, Backoff};
use super::queue::{LEASE_MS, ShareQueue};
use super::{dead_letters, starts};
use crate::config::resource_keys::ShareStart;
use crate::coordinator::share::delivery::Delivery;
use crate::coordinator::share::origin::Start;
use crate::coordinator::share::record::{Snapshot, Stamp, Value};
use crate::coordinator::share::state::Step;
use crate::limits;
use crate::metrics::Counter;
use crate::partition::led::Bounds;
use crate::partition::messages::{OffsetQuery, PartitionReply, PartitionRequest};
use crate::runtime::clock;
use crate::shard::{Shard, ShardReply};
use crate::spare::List;
use crate::time;

/// No lock is shorter, so one that starts during such a sleep ends after it.
const TICK_MS: i64 = 1_000;
/// A predecessor's lease, with room for clocks that run at different rates.
const LEASE_OVER: Duration = Duration::from_millis(LEASE_MS as u64 * 5 / 4);

/// Runs until the queue is retired. `found` is the log at the first fetch.
pub(super) async fn run(shard: Rc<Shard>, queue: Rc<ShareQueue>, found: Bounds) {
    let storing = async {
        let why = match Box::pin(load(&shard, &queue, found)).await {
            Ok(stamp) => store(&shard, &queue, stamp).await,
            Err(error) => error,
        };
        queue.retire(if why == ErrorCode::FencedLeaderEpoch { ErrorCode::NotLeaderOrFollower } else { why });
    };
    let chores =
        or(or(watch_log(&queue), watch_time(&queue)), or(dead_letters::run(&shard, &queue), dead_letters::log_given_up(&shard, &queue)));
    or(queue.keeper.wait_until(|| queue.is_retired()), or(storing, chores)).await;
    queue.retire(ErrorCode::FencedStateEpoch);
    shard.share.remove(&queue);
}

/// Takes the state over from earlier leaders, and returns the right to write it.
async fn load(shard: &Rc<Shard>, queue: &ShareQueue, found: Bounds) -> Result<Stamp, ErrorCode> {
    let mut backoff = Backoff::default();
    let value = loop {
        match calls::state(shard, &queue.key, Step::Load(queue.epoch, shard.share.next_number())).await {
            Ok(Some(value)) => break value,
            Err(error @ ErrorCode::FencedLeaderEpoch) => return Err(error),
            other => failed(shard, queue, other.err().unwrap_or(ErrorCode::UnknownServerError), &mut backoff).await,
        }
    };
    shard.share.sequence.set(shard.share.sequence.get().max(value.stamp.sequence));
    let mut snapshot = Arc::clone(&value.snapshot);
    if snapshot.start < Offset::ZERO {
        snapshot = Arc::new(Snapshot::at(first_offset(shard, queue, &value, found).await?));
    }
    if ![LeaderEpoch::NONE, queue.epoch].contains(&snapshot.log_epoch) && shard.share.other_nodes.get().is_some() {
        clock::sleep(LEASE_OVER).await;
    }
    queue.delivery.replace(Some(Delivery::load(&snapshot, queue.partition.agrees_below(snapshot.log_epoch), queue.terms().rules)));
    Ok(value.stamp)
}

/// Where a group starts whose state has no start offset.
async fn first_offset(shard: &Rc<Shard>, queue: &ShareQueue, state: &Value, found: Bounds) -> Result<Offset, ErrorCode> {
    let group = Arc::from(queue.key.group());
    let id = queue.key.partition;
    let mut backoff = Backoff::default();
    // A group needs no heartbeat before its first fetch, so it may meet the topic here.
    let met = loop {
        match starts::meet(shard, &group, id.topic, starts::Arrival::Subscription, async |_| {}).await {
            Ok(met) => break met,
            Err(error) => failed(shard, queue, error, &mut backoff).await,
        }
    };
    match (Start::of(Some(met.origin), id.partition, Some(state)), queue.terms().settings.share_start()) {
        (Start::Stored, _) => Ok(state.snapshot.start),
        (Start::First, _) | (Start::Open, ShareStart::Earliest) => Ok(found.start),
        (Start::Open, ShareStart::Latest) => Ok(found.end),
        (Start::Open, ShareStart::Ago { ms }) => offset_at(shard, queue, time::now_ms().saturating_sub(ms).max(0), found).await,
        (Start::Since(_), _) if met.is_at_end => Ok(found.end),
        (Start::Since(timestamp), _) => {
            let by_time = offset_at(shard, queue, timestamp, found).await?;
            // The records of later leaders came after the join, whatever their timestamps say.
            let epoch_at_join = Some(state.snapshot.log_epoch).filter(|epoch| *epoch != LeaderEpoch::NONE);
            Ok(epoch_at_join.map_or(by_time, |epoch| by_time.min(queue.partition.agrees_below(epoch))))
        }
    }
}

/// The offset of the first record from this time on, but none beyond the end at the first fetch.
async fn offset_at(shard: &Shard, queue: &ShareQueue, timestamp: i64, found: Bounds) -> Result<Offset, ErrorCode> {
    let query = OffsetQuery { partition: queue.key.partition, timestamp, current_leader_epoch: queue.epoch, committed_only: false };
    match Rc::clone(&shard.partitions).serve(PartitionRequest::ListOffsets(List::of(query))).await {
        ShardReply::Partition(PartitionReply::Offsets(answers)) => match answers[..] {
            [answer] if !answer.error.is_ok() => Err(answer.error),
            [answer] if answer.offset >= Offset::ZERO => Ok(answer.offset.min(found.end)),
            // Diverges: Kafka fails each fetch until there is a record that is young enough.
            _ => Ok(found.end),
        },
        _ => Err(ErrorCode::UnknownServerError),
    }
}

/// Writes the newest state whenever it is not stored, until the coordinator fences this queue.
async fn store(shard: &Rc<Shard>, queue: &ShareQueue, stamp: Stamp) -> ErrorCode {
    let mut backoff = Backoff::default();
    loop {
        queue.keeper.wait_until(|| queue.wanted.get() > queue.stored.get()).await;
        let (version, began_ms) = (queue.wanted.get(), time::monotonic_ms());
        let snapshot = queue.delivery.borrow().as_ref().expect("the queue is loaded").snapshot(queue.epoch);
        let step = Step::Write(Stamp { sequence: shard.share.next_number(), ..stamp }, Arc::new(snapshot));
        match calls::state(shard, &queue.key, step).await {
            Ok(_) => {
                queue.leased_ms.set(Some(began_ms));
                queue.stored.advance(version);
                queue.wake_oldest();
                backoff = Backoff::default();
            }
            Err(error @ (ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch)) => return error,
            Err(error) => {
                queue.leased_ms.set(None);
                queue.stored.interrupt();
                failed(shard, queue, error, &mut backoff).await;
            }
        }
    }
}

async fn failed(shard: &Shard, queue: &ShareQueue, error: ErrorCode, backoff: &mut Backoff) {
    shard.metrics.inc(Counter::ShareStateRetries);
    if backoff.wait().await {
        let (group, partition) = (queue.key.group(), queue.key.partition);
        tracing::warn!(group, %partition, %error, "cannot write __share_group_state; the share group gets no records of this partition");
    }
}

/// Wakes a waiting fetch when the log grows. Returns when the lead is lost.
async fn watch_log(queue: &ShareQueue) {
    loop {
        queue.keeper.wait_until(|| queue.has_waiters()).await;
        if queue.bounds().is_err() {
            return;
        }
        queue.wake_oldest();
        let committed_only = queue.terms().committed_only;
        let mark = queue.partition.end_mark(committed_only);
        let other_level = queue.keeper.wait_until(|| queue.terms().committed_only != committed_only);
        or(async { _ = mark.at_least(mark.get().next()).await }, other_level).await;
    }
}

/// Ends locks and drops cached batches. Returns when the queue has been idle for long.
async fn watch_time(queue: &ShareQueue) {
    loop {
        if clock::within(limits::SHARE_IDLE, queue.keeper.wait_until(|| queue.is_active())).await.is_none() {
            let is_stored = queue.stored.get() == queue.wanted.get() || queue.stored.get() == 0;
            let is_unused = time::monotonic_ms() - queue.used_ms.get() >= limits::SHARE_IDLE.as_millis() as i64 && !queue.has_waiters();
            if is_stored && is_unused && !dead_letters::are_due(queue) {
                return;
            }
        }
        let deadline_ms = queue.delivery.borrow().as_ref().and_then(Delivery::deadline_ms);
        clock::sleep(Duration::from_millis(deadline_ms.map_or(TICK_MS, |at_ms| (at_ms - time::monotonic_ms()).clamp(1, TICK_MS)) as u64))
            .await;
        let Ok(bounds) = queue.bounds() else { return };
        queue.change(|delivery| {
            delivery.follow(bounds.start);
            delivery.expire(time::monotonic_ms());
        });
        // Cached batches may hold much more memory of the log than their own bytes, and compaction may have outdated them.
        queue.cache(None);
    }
}
