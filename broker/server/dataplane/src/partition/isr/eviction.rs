//! A partition's side of slow followers: it times their appends, and takes a `Stance` on who leaves its ISR, stays out or is called back.
//!
//! Whether a node is slow is judged over all partitions of a shard. A partition spends a copy only if that node has delayed its own
//! appends. `lateness.rs` measures and `isr/mod.rs` proposes. Caller: `replication/slow.rs`.

use coreline_storage::io::Disk;
use coreline_wire::ids::BrokerId;

use super::lateness::{Lateness, Report};
use super::tombstone_visit::Visit;
use crate::metadata::MetadataImage;
use crate::metadata::disks::Disks;
use crate::metadata::objective::isr_floor;
use crate::partition::Partition;
use crate::partition::replica::leader::LeaderState;
use crate::time::monotonic_us;

/// A slow follower leaves the ISR of the partitions that it has delayed within this time.
const BLAMED_WITHIN_US: u64 = 5_000_000;
/// How far behind a follower may be when the high watermark begins to wait for it, if it is needed or was evicted.
const REACH_MAX_US: u64 = 2_000_000;

/// What a leader keeps for the latency objective.
#[derive(Debug, Default)]
pub(in crate::partition) struct Timing {
    lateness: Lateness,
    visit: Visit,
    /// The shard will ask for a report.
    is_listed: bool,
}

/// What a shard has found out about its followers.
pub struct Findings<'a> {
    /// The nodes that are slow.
    pub slow: &'a [BrokerId],
    /// Those, and the ones that were slow lately.
    pub suspected: &'a [BrokerId],
    /// How far behind any other follower may be when the high watermark begins to wait for it; `None` without an objective.
    pub reach_us: Option<u64>,
}

/// What the latency objective asks of one ISR.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Stance {
    /// Members that are to leave.
    pub evicted: Vec<BrokerId>,
    /// Followers that must not join.
    pub kept_out: Vec<BrokerId>,
    /// The argument of [`LeaderState::recall`].
    pub recalled: Vec<(BrokerId, u64)>,
}

impl<D: Disk> Partition<D> {
    /// True if this node leads, and the topic and its replicas would allow an eviction.
    pub(crate) fn may_evict(&self) -> bool {
        self.has_spare_replica() && !self.assigned.borrow().is_moving()
    }

    fn has_spare_replica(&self) -> bool {
        let replicas = self.replica_count();
        let is_above_floor = |leader: &LeaderState| replicas > isr_floor(replicas, leader.min_isr());
        self.config.borrow().evicts_slow_followers && self.as_leader(is_above_floor) == Some(true)
    }

    /// Times the append that was just made. Returns true if the caller has to begin to ask for [`Partition::report_lateness`].
    pub(crate) fn time_append(&self, is_of_client: bool, objective_us: u64) -> bool {
        let mut timing = self.timing.borrow_mut();
        let timing = timing.get_or_insert_default();
        self.as_leader(|leader| timing.lateness.appended(leader, self.log.log_end_offset(), is_of_client, objective_us, monotonic_us()));
        !std::mem::replace(&mut timing.is_listed, true)
    }

    /// Must run before the leader learns that a replica has stored more.
    #[inline(always)]
    pub(in crate::partition) fn settle_lateness(&self) {
        if self.timing.borrow().is_some() {
            self.settle_timing();
        }
    }

    #[inline(never)]
    fn settle_timing(&self) {
        if let Some(timing) = self.timing.borrow_mut().as_mut().filter(|timing| !timing.lateness.is_settled()) {
            self.as_leader(|leader| timing.lateness.settle(leader, monotonic_us()));
        }
    }

    /// Passes on what was timed. Returns true if the caller has to ask again.
    pub(crate) fn report_lateness(&self, now_us: u64, take: impl FnMut(Report)) -> bool {
        let mut timing = self.timing.borrow_mut();
        let Some(timing) = timing.as_mut() else { return false };
        timing.is_listed = self.as_leader(|leader| timing.lateness.report(leader, now_us, take)) == Some(true);
        timing.is_listed
    }

    /// Decides what the findings mean for this ISR now.
    pub(crate) fn stance(&self, findings: &Findings<'_>, image: &MetadataImage, disks: &Disks, now_us: u64) -> Stance {
        let Some(min_isr) = self.as_leader(LeaderState::min_isr) else { return Stance::default() };
        let assigned = self.assigned.borrow();
        let is_slow = |id: BrokerId| findings.slow.contains(&id);
        let reach_us = findings.reach_us.filter(|_| self.has_spare_replica());
        let has_floor = image.has_floor(disks, (self.id, &assigned), min_isr, |id| !is_slow(id));
        let is_visited = self.is_visited(assigned.replicas.iter().any(|id| is_slow(*id) && !assigned.isr.contains(id)), now_us);
        let shuns_slow = reach_us.is_some() && has_floor && !is_visited;
        let mut stance = Stance::default();
        for &id in assigned.replicas.iter().filter(|id| !assigned.adding.contains(id)) {
            match (assigned.isr.contains(&id), shuns_slow && is_slow(id)) {
                (true, true) if self.blames(id, now_us) => stance.evicted.push(id),
                (true, _) => {}
                (false, true) => stance.kept_out.push(id),
                (false, false) if self.is_throttled_leader() || self.is_throttled_follower(id) => {}
                (false, false) if findings.suspected.contains(&id) => stance.recalled.push((id, REACH_MAX_US)),
                // An earlier leader may have evicted it.
                (false, false) => stance.recalled.extend(reach_us.map(|reach_us| (id, if has_floor { reach_us } else { REACH_MAX_US }))),
            }
        }
        stance
    }

    fn blames(&self, follower: BrokerId, now_us: u64) -> bool {
        let (timing, since_us) = (self.timing.borrow(), now_us.saturating_sub(BLAMED_WITHIN_US));
        timing.as_ref().and_then(|timing| self.as_leader(|leader| timing.lateness.blames(leader, follower, since_us))) == Some(true)
    }

    /// True while compaction needs all replicas in sync.
    fn is_visited(&self, lacks_slow_follower: bool, now_us: u64) -> bool {
        let (config, mut timing) = (self.config.borrow(), self.timing.borrow_mut());
        if !config.log.cleanup_policy.compact || timing.is_none() && !lacks_slow_follower {
            return false;
        }
        let visit = &mut timing.get_or_insert_default().visit;
        let retention_us = config.log.delete_retention_ms.unsigned_abs().saturating_mul(1_000);
        *visit = visit.after(lacks_slow_follower, self.log.deleting_passes(), retention_us, now_us);
        visit.is_running()
    }
}
