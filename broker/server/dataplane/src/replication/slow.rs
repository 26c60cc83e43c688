//! `SlowFollowers`: gathers the lateness of a shard's partitions, has `slow_state.rs` judge it, and tells the ISR keeper.
//!
//! Only partitions with recent appends are looked at. Without a latency objective nothing is timed, and the task sleeps.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;

use super::Replicas;
use super::slow_state::{Limits, SlowState, silence_us};
use crate::metadata::MetadataImage;
use crate::metadata::disks::Disks;
use crate::partition::Partition;
use crate::partition::isr::eviction::{Findings, Stance};
use crate::runtime::clock;
use crate::runtime::credits::WakerCell;
use crate::runtime::yield_budget::Pace;
use crate::time::monotonic_us;

/// Time between two looks.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Producers wait at most about this long for a follower that is not needed, while it joins.
const REACH_MAX_US: u64 = 1_000_000;

/// See the head of the file.
#[derive(Default)]
pub(super) struct SlowFollowers {
    /// `None` also until all nodes know evictions.
    objective_us: Cell<Option<u64>>,
    return_us: Cell<u64>,
    state: RefCell<SlowState>,
    /// The partitions of the next look, each once.
    listed: RefCell<Vec<TopicPartition>>,
    task: WakerCell,
}

impl SlowFollowers {
    /// Takes the objective of a new image.
    pub(super) fn follow(&self, image: &MetadataImage) {
        self.objective_us.set(image.latency_objective_us().filter(|_| image.has_balance()));
    }

    pub(super) fn set_return_ms(&self, return_ms: i64) {
        self.return_us.set(return_ms.unsigned_abs() * 1_000);
    }

    /// Times the append that a partition has just made, if an eviction could help it.
    pub(super) fn time<D: Disk>(&self, partition: &Partition<D>, is_of_client: bool) {
        if let Some(objective_us) = self.objective_us.get()
            && partition.may_evict()
            && partition.time_append(is_of_client, objective_us)
        {
            self.listed.borrow_mut().push(partition.id);
            self.task.wake();
        }
    }

    pub(super) fn limits(&self) -> Limits {
        Limits { objective_us: self.objective_us.get(), return_us: self.return_us.get() }
    }

    pub(super) fn is_slow(&self, follower: BrokerId) -> bool {
        self.state.borrow().is_slow(follower)
    }

    /// What the verdicts mean for the ISR of a partition.
    pub(super) fn stance<D: Disk>(&self, partition: &Partition<D>, image: &MetadataImage, disks: &Disks) -> Stance {
        let (state, objective_us) = (self.state.borrow(), self.objective_us.get());
        let suspected: Vec<BrokerId> = state.suspected().collect();
        if objective_us.is_none() && suspected.is_empty() {
            return Stance::default();
        }
        let reach_us = objective_us.map(|objective_us| silence_us(objective_us).min(REACH_MAX_US));
        partition.stance(&Findings { slow: &state.slow(), suspected: &suspected, reach_us }, image, disks, monotonic_us())
    }

    fn has_work(&self) -> bool {
        !self.listed.borrow().is_empty() || self.state.borrow().suspected().next().is_some()
    }
}

/// Runs until it is cancelled.
pub(super) async fn run<D: Disk>(replicas: Rc<Replicas<D>>) {
    let (slow, mut pace) = (&replicas.slow, Pace::new());
    loop {
        slow.task.wait_until(|| slow.has_work()).await;
        clock::sleep(LOOK_EVERY).await;
        let mut delayed = Vec::new();
        for partition in slow.listed.take().into_iter().filter_map(|id| replicas.partitions.get(id).ok()) {
            let now_us = monotonic_us();
            let has_more = partition.report_lateness(now_us, |report| {
                // Such a replica gets no records. Its silence would keep the node's other replicas out for as long as that lasts.
                if !report.is_in_sync && replicas.disks.borrow().refuses(report.follower, partition.id) {
                    return;
                }
                slow.state.borrow_mut().report(report, now_us);
                let holds_up = report.is_in_sync && (report.missed > 0 || report.overdue_since_us.is_some());
                delayed.extend(holds_up.then_some((partition.id, report.follower)));
            });
            slow.listed.borrow_mut().extend(has_more.then_some(partition.id));
            pace.step().await;
        }
        judge(&replicas);
        delayed.into_iter().filter(|(_, follower)| slow.is_slow(*follower)).for_each(|(id, _)| replicas.keeper.look_at(id));
    }
}

/// Renews the verdicts, and tells the operator of those that have changed.
fn judge<D: Disk>(replicas: &Replicas<D>) {
    let (slow, image) = (&replicas.slow, replicas.partitions.image());
    let limits = slow.limits();
    let mut state = slow.state.borrow_mut();
    let before = state.slow();
    state.look(limits, |id| image.broker(id).map(|broker| broker.epoch), monotonic_us());
    let after = state.slow();
    if after == before {
        return;
    }
    for node in after.iter().filter(|node| !before.contains(node)) {
        tracing::warn!(%node, "a follower misses the latency objective: removing it from the ISRs that it delays and that can spare it");
    }
    for node in before.iter().filter(|node| !after.contains(node)) {
        tracing::info!(%node, "a follower no longer counts as slow, and may return to the ISR");
    }
    replicas.shard.quotas.objective.set_slow_followers(after.iter().map(|node| node.get()).collect());
}
