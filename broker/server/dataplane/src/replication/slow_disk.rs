//! `DiskProbe`: finds out whether this node's own disk makes its producers miss the latency objective, and tells the controller.
//!
//! Each shard times one append at a time. The disk is to blame if the objective passes before it has stored the append, while a follower
//! in sync has. The node is judged like a follower, by `slow_state.rs`. Once it has given up its leads, the appends that it copies show
//! whether the disk is still slow. Without an objective nothing is timed.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::ids::Offset;

use super::Replicas;
use super::slow_state::{MISSED_MIN, SlowState, silence_us};
use crate::controller::ControllerRequest;
use crate::partition::Partition;
use crate::partition::isr::lateness::Report;
use crate::quota::objective::DiskCount;
use crate::runtime::credits::WakerCell;
use crate::runtime::{ShardId, clock};
use crate::time::monotonic_us;

/// Time between two judgements of the node.
const JUDGED_EVERY: Duration = Duration::from_millis(250);
/// A report without an answer is repeated after this time.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// See the head of the file.
#[derive(Default)]
pub(super) struct DiskProbe {
    timed: Cell<Option<Timed>>,
    /// The timed append and those since. They wait for the same disk, so they share its fate.
    appends: Cell<u64>,
    measuring: WakerCell,
    judging: WakerCell,
}

#[derive(Clone, Copy)]
struct Timed {
    partition: TopicPartition,
    end: Offset,
    began_us: u64,
}

impl DiskProbe {
    /// Notes the append that a leader has just made, in a cluster with an objective.
    pub(super) fn appended<D: Disk>(&self, partition: &Partition<D>) {
        if self.timed.get().is_none() && partition.replica_count() > 1 {
            self.timed.set(Some(Timed { partition: partition.id, end: partition.log.log_end_offset(), began_us: monotonic_us() }));
            self.measuring.wake();
        }
        self.appends.set(self.appends.get() + u64::from(self.timed.get().is_some()));
    }

    /// To be called when the metadata have changed.
    pub(super) fn look_again(&self) {
        self.judging.wake();
    }
}

/// Runs until it is cancelled.
pub(super) async fn run<D: Disk>(replicas: Rc<Replicas<D>>) {
    match replicas.shard.id {
        ShardId::METADATA => futures_lite::future::or(measure(&replicas), judge(&replicas)).await,
        _ => measure(&replicas).await,
    }
}

async fn measure<D: Disk>(replicas: &Replicas<D>) {
    let probe = &replicas.disk_probe;
    loop {
        probe.measuring.wait_until(|| probe.timed.get().is_some()).await;
        if let Some((timed, objective_us)) = probe.timed.get().zip(replicas.slow.limits().objective_us) {
            let left = |limit_us: u64| Duration::from_micros((timed.began_us + limit_us).saturating_sub(monotonic_us()));
            clock::sleep(left(objective_us)).await;
            let appends = probe.appends.get();
            let mut count = DiskCount { all: appends, ..DiskCount::default() };
            match replicas.partitions.get(timed.partition).ok().filter(|partition| partition.ack_end.get() < timed.end) {
                None => {}
                Some(partition) if !partition.is_stored_by_follower(timed.end) => count.missed_anyway = appends,
                Some(partition) => {
                    let stored = clock::within(left(silence_us(objective_us)), partition.ack_end.at_least(timed.end)).await;
                    // So few requests get through a disk that stalls that their number alone would never accuse it.
                    count.missed = if stored.is_some() { appends } else { appends.max(MISSED_MIN) };
                }
            }
            replicas.shard.quotas.objective.count_own_disk(count);
        }
        probe.timed.set(None);
        probe.appends.set(0);
    }
}

async fn judge<D: Disk>(replicas: &Replicas<D>) {
    let (id, objective) = (replicas.shard.node_id(), &replicas.shard.quotas.objective);
    let (mut state, mut counted) = (SlowState::default(), objective.own_disk());
    loop {
        // The metadata may have the verdict of an earlier run.
        let has_work = || replicas.slow.limits().objective_us.is_some() || state.is_slow(id) || replicas.partitions.image().is_slow(id);
        replicas.disk_probe.judging.wait_until(has_work).await;
        clock::sleep(JUDGED_EVERY).await;
        let (was_slow, now_us) = (state.is_slow(id), monotonic_us());
        let before = std::mem::replace(&mut counted, objective.own_disk());
        // A follower's appends have nothing to be compared with, so they can keep a verdict but not begin one.
        let kinds = counted.into_iter().zip(before).take(if was_slow { 2 } else { 1 });
        for (now, before) in kinds {
            let report = Report {
                follower: id,
                is_in_sync: true,
                batches: now.all - before.all,
                missed: now.missed - before.missed,
                missed_anyway: now.missed_anyway - before.missed_anyway,
                overdue_since_us: None,
            };
            state.report(report, now_us);
        }
        state.look(replicas.slow.limits(), |_| Some(0), now_us);
        report(replicas, state.is_slow(id)).await;
    }
}

/// Reports a verdict that differs from the metadata. The next call sees the outcome there.
async fn report<D: Disk>(replicas: &Replicas<D>, slow: bool) {
    let (id, image) = (replicas.shard.node_id(), replicas.partitions.image());
    // The controller believes one node at a time.
    let has_slow_node = image.brokers().any(|node| image.is_slow(node.id));
    let is_due = if slow { !has_slow_node && image.is_active(id) } else { image.is_slow(id) };
    if !is_due {
        return;
    }
    let request = ControllerRequest::ReportSlow { id, epoch: replicas.peers.identity().get().broker_epoch, slow };
    clock::within(ANSWER_WITHIN, replicas.shard.controller.submit(request)).await;
    match (slow, replicas.partitions.image().is_slow(id)) {
        (true, true) => {
            tracing::warn!("this node's disk makes producers miss the latency objective: other replicas take over its leadership")
        }
        (false, false) => tracing::info!("this node's disk no longer counts as slow, and it may lead again"),
        _ => {}
    }
}
