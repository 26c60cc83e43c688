//! `DiskProbe`: finds out whether this node's own disk makes its producers miss the latency objective, and tells the controller.
//!
//! Each shard times one append at a time. The disk is to blame if the objective passes before it has stored the append, while a follower
//! in sync has. `slow_state.rs` judges the node. Once it has given up its leads, the appends that it copies show
//! whether the disk is still slow. Without an objective nothing is timed.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::ids::Offset;

use super::Replicas;
use super::slow_state::{MISSED_MIN, SlowDisk};
use crate::controller::ControllerRequest;
use crate::metadata::MetadataImage;
use crate::partition::Partition;
use crate::quota::objective::DiskCount;
use crate::runtime::credits::WakerCell;
use crate::runtime::{ShardId, clock};
use crate::time::monotonic_us;

/// Time between two judgements of the node.
const JUDGED_EVERY: Duration = Duration::from_millis(250);
/// A disk stalls if it takes ten times the objective for an append, and at least this long.
const STALLED_MIN_US: u64 = 200_000;
/// A report without an answer is repeated after this time.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// See the head of the file.
#[derive(Default)]
pub(super) struct DiskProbe {
    objective_us: Cell<Option<u64>>,
    /// `replica.slow.return.ms`.
    pub(super) return_us: Cell<u64>,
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
    /// Notes the append that a leader has just made.
    #[inline]
    pub(super) fn appended<D: Disk>(&self, partition: &Partition<D>) {
        if self.objective_us.get().is_none() {
            return;
        }
        if self.timed.get().is_none() && partition.replica_count() > 1 {
            self.timed.set(Some(Timed { partition: partition.id, end: partition.log.log_end_offset(), began_us: monotonic_us() }));
            self.measuring.wake();
        }
        self.appends.set(self.appends.get() + u64::from(self.timed.get().is_some()));
    }

    /// To be called when the metadata have changed.
    pub(super) fn follow(&self, image: &MetadataImage) {
        self.objective_us.set(image.latency_objective_us().filter(|_| image.has_balance()));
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
        if let Some((timed, objective_us)) = probe.timed.get().zip(probe.objective_us.get()) {
            let left = |limit_us: u64| Duration::from_micros((timed.began_us + limit_us).saturating_sub(monotonic_us()));
            clock::sleep(left(objective_us)).await;
            let appends = probe.appends.get();
            let mut count = DiskCount { all: appends, ..DiskCount::default() };
            match replicas.partitions.get(timed.partition).ok().filter(|partition| partition.ack_end.get() < timed.end) {
                None => {}
                Some(partition) if !partition.is_stored_by_follower(timed.end) => count.missed_anyway = appends,
                Some(partition) => {
                    let stored = clock::within(left((10 * objective_us).max(STALLED_MIN_US)), partition.ack_end.at_least(timed.end)).await;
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
    let (id, objective, probe) = (replicas.shard.node_id(), &replicas.shard.quotas.objective, &replicas.disk_probe);
    let (mut disk, mut counted) = (SlowDisk::default(), objective.own_disk());
    loop {
        // The metadata may have the verdict of an earlier run.
        let has_work = || probe.objective_us.get().is_some() || disk.is_slow() || replicas.partitions.image().is_slow(id);
        probe.judging.wait_until(has_work).await;
        clock::sleep(JUDGED_EVERY).await;
        let before = std::mem::replace(&mut counted, objective.own_disk());
        // A follower's appends have nothing to be compared with, so they can keep a verdict but not begin one.
        for (now, before) in counted.into_iter().zip(before).take(if disk.is_slow() { 2 } else { 1 }) {
            let (all, missed) = (now.all - before.all, now.missed - before.missed);
            disk.seconds.add(DiskCount { all, missed, missed_anyway: now.missed_anyway - before.missed_anyway });
        }
        disk.look(probe.objective_us.get().is_some(), probe.return_us.get(), monotonic_us());
        report(replicas, disk.is_slow()).await;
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
