//! `Levels`: how busy each shard and how full each disk is, and the marks at which balancing starts and stops.
//!
//! Shards are compared across the cluster, not nodes: a busy node has a busy shard, and nodes may differ in size.

use std::ops::Range;

use super::cluster::Standing;
use super::report::LoadReport;

/// Balancing starts a fifth above the mean, and stops within a tenth. The gap keeps noise from starting it again.
pub(super) const START_RATIO: f64 = 1.2;
pub(super) const STOP_RATIO: f64 = 1.1;
/// No shard below this share of its time starts balancing, and no disk below this share of its size: ratios accuse idle nodes.
pub(super) const BUSY_START: f64 = 0.5;
pub(super) const FULL_START: f64 = 0.7;
/// A shard whose traffic has fallen this far needs no more relief, whatever the mean is.
pub(super) const BUSY_STOP: f64 = 0.2;
/// No step fills a disk beyond this.
pub const TARGET_FULL_MAX: f64 = 0.8;
/// A move is cancelled when its target is this full.
pub const CANCEL_FULL: f64 = 0.9;

/// Where a figure is between the marks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    /// Balancing stops.
    Within,
    /// Balancing goes on, but does not start.
    Between,
    /// Balancing starts if this lasts.
    Over,
}

impl Mark {
    fn of(is_over: bool, is_within: bool) -> Mark {
        match (is_over, is_within) {
            (true, _) => Mark::Over,
            (false, false) => Mark::Between,
            (false, true) => Mark::Within,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ShardLevel {
    pub(super) node: usize,
    pub(super) number: usize,
    /// The share of its time in tasks.
    pub(super) busy: f64,
    /// The time over which that was measured.
    pub(super) span_us: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct DiskLevel {
    pub(super) node: usize,
    pub(super) number: usize,
    pub(super) used_bytes: f64,
    /// 0 if it does not work.
    pub(super) total_bytes: f64,
    /// It may get replicas.
    pub(super) is_open: bool,
}

impl DiskLevel {
    /// The share that is in use with so many more bytes.
    pub(super) fn with(&self, bytes: f64) -> f64 {
        if self.total_bytes > 0.0 { (self.used_bytes + bytes) / self.total_bytes } else { 0.0 }
    }

    pub(super) fn fullness(&self) -> f64 {
        self.with(0.0)
    }
}

/// The shards and disks of all nodes. Each is named by its index here.
#[derive(Clone, Debug, Default)]
pub(super) struct Levels {
    pub(super) shards: Vec<ShardLevel>,
    pub(super) disks: Vec<DiskLevel>,
    /// By node.
    pub(super) shards_of: Vec<Range<usize>>,
    pub(super) disks_of: Vec<Range<usize>>,
    pub(super) busy_mean: f64,
    pub(super) full_mean: f64,
}

impl Levels {
    /// From two checked reports of each node.
    pub(super) fn between(before: &[LoadReport], after: &[LoadReport], standings: &[Standing]) -> Levels {
        let mut levels = Levels::default();
        let mut counted = Vec::new();
        for (node, (before, after)) in before.iter().zip(after).enumerate() {
            levels.shards_of.push(levels.shards.len()..levels.shards.len() + after.shards.len());
            levels.disks_of.push(levels.disks.len()..levels.disks.len() + after.disks.len());
            for (number, (then, now)) in before.shards.iter().zip(&after.shards).enumerate() {
                let span_us = now.at_us.saturating_sub(then.at_us).max(1);
                let busy = (now.busy_us.saturating_sub(then.busy_us) as f64 / span_us as f64).min(1.0);
                levels.shards.push(ShardLevel { node, number, busy, span_us });
                // Their leaders are elsewhere on purpose. With them in the mean, all other nodes would be above it.
                if now.carries_data && !matches!(standings[node], Standing::Drained | Standing::Slow | Standing::Full) {
                    counted.push(busy);
                }
            }
            for (number, disk) in after.disks.iter().enumerate() {
                levels.disks.push(DiskLevel {
                    node,
                    number,
                    used_bytes: disk.total_bytes.saturating_sub(disk.free_bytes) as f64,
                    total_bytes: disk.total_bytes as f64,
                    is_open: disk.total_bytes > 0 && !disk.is_cordoned,
                });
            }
        }
        levels.busy_mean = counted.iter().sum::<f64>() / counted.len().max(1) as f64;
        levels.full_mean = mean_fullness(&levels.disks);
        levels
    }

    pub(super) fn shard_mark(&self, shard: usize) -> Mark {
        let busy = self.shards[shard].busy;
        Mark::of(busy > BUSY_START.max(START_RATIO * self.busy_mean), busy <= BUSY_STOP.max(STOP_RATIO * self.busy_mean))
    }

    /// The mean of one node's disks.
    pub(super) fn node_mean(&self, node: usize) -> f64 {
        mean_fullness(&self.disks[self.disks_of[node].clone()])
    }

    /// What a disk is compared with: the other disks of its node, or those of the cluster if they are emptier.
    pub(super) fn disk_mean(&self, disk: usize) -> f64 {
        self.node_mean(self.disks[disk].node).min(self.full_mean)
    }

    pub(super) fn disk_mark(&self, disk: usize) -> Mark {
        let (full, mean) = (self.disks[disk].fullness(), self.disk_mean(disk));
        Mark::of(full > FULL_START.max(START_RATIO * mean), full <= STOP_RATIO * mean)
    }

    /// The emptiest disk of a node that may get replicas.
    pub(super) fn emptiest(&self, node: usize) -> Option<usize> {
        let open = self.disks_of[node].clone().filter(|disk| self.disks[*disk].is_open);
        open.min_by(|a, b| self.disks[*a].fullness().total_cmp(&self.disks[*b].fullness()))
    }
}

/// An empty disk that is cordoned is no room, so it does not lower the mean.
fn mean_fullness(disks: &[DiskLevel]) -> f64 {
    let has_open = disks.iter().any(|disk| disk.is_open);
    let counted = || disks.iter().filter(|disk| disk.is_open || !has_open);
    counted().map(|disk| disk.used_bytes).sum::<f64>() / counted().map(|disk| disk.total_bytes).sum::<f64>().max(1.0)
}

/// The numbers of replicas, or of leaders, of the nodes that are not cordoned.
#[derive(Clone, Copy, Debug)]
pub(super) struct Counts {
    pub(super) least: usize,
    pub(super) most: usize,
    pub(super) mean: f64,
}

impl Counts {
    pub(super) fn of(by_node: &[usize], standings: &[Standing]) -> Counts {
        let counted = || by_node.iter().zip(standings).filter(|(_, standing)| **standing != Standing::Cordoned).map(|(count, _)| *count);
        let mean = counted().sum::<usize>() as f64 / counted().count().max(1) as f64;
        Counts { least: counted().min().unwrap_or(0), most: counted().max().unwrap_or(0), mean }
    }

    /// The node with the fewest counts too: beside six others, a new node leaves the fullest only a sixth above the mean.
    pub(super) fn are_apart(&self, most: usize, least: usize, ratio: f64) -> bool {
        most >= least + 2 && (most as f64 > ratio * self.mean || (least as f64) < (2.0 - ratio) * self.mean)
    }

    pub(super) fn mark(&self) -> Mark {
        Mark::of(self.are_apart(self.most, self.least, START_RATIO), !self.are_apart(self.most, self.least, STOP_RATIO))
    }
}
