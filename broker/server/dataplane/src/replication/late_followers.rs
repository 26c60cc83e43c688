//! `LateFollowers`: gathers the commits that a shard's leaders have made without a follower, and names the nodes that are often late.
//!
//! No producer waits for such a node, so nothing else shows it. Nothing is done about it either. Caller: `isr_keeper.rs`.

use std::collections::{BTreeMap, BTreeSet};

use coreline_storage::io::Disk;
use coreline_wire::ids::BrokerId;

use super::slow_state::Seconds;
use crate::partition::Partition;
use crate::quota::objective::DiskCount;
use crate::shard::Shard;
use crate::time::monotonic_us;

/// A node is named while enough of so many last seconds were bad.
const NAMED_FOR_SECONDS: u32 = 30;

/// See the head of the file.
#[derive(Default)]
pub(super) struct LateFollowers {
    seconds: BTreeMap<BrokerId, Seconds>,
    named: BTreeSet<i32>,
}

impl LateFollowers {
    /// Takes what a partition has counted since the last call.
    pub(super) fn gather<D: Disk>(&mut self, shard: &Shard, partition: &Partition<D>) {
        partition.lead(|leader| {
            leader.report_skips(monotonic_us(), |report| {
                shard.metrics.skipped(report.follower.get(), report.skipped);
                let count = DiskCount { all: report.batches, missed: report.late, missed_anyway: 0 };
                self.seconds.entry(report.follower).or_default().add(count);
            });
        });
    }

    /// Renews the verdicts, and tells the operator of those that have changed.
    pub(super) fn judge(&mut self, shard: &Shard) {
        self.seconds.values_mut().for_each(|seconds| _ = seconds.close(monotonic_us()));
        let late = self.seconds.iter().filter(|(_, seconds)| seconds.are_often_bad(NAMED_FOR_SECONDS));
        let late = BTreeSet::from_iter(late.map(|(node, _)| node.get()));
        if late == self.named {
            return;
        }
        late.difference(&self.named).for_each(|node| tracing::warn!(node, "a follower is often late: batches are committed without it"));
        self.named.difference(&late).for_each(|node| tracing::info!(node, "a follower is no longer often late"));
        shard.quotas.objective.set_slow_followers(late.clone());
        self.named = late;
    }
}
