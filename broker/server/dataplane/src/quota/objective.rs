//! `Objective`: a shard's view of `latency.objective.ms`. It counts requests against it, and hands out the node's budget (`budget.rs`).
//!
//! Without an objective, only replicas that catch up are paced, by the learned p99 (`waits.rs`). A request takes no lock: each shard adds
//! its numbers to the node's a few times a second.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coreline_health::latency::samples;
use coreline_storage::cleaner::pace::{Pacer, Work};

use super::budget::{Budget, IDLE_US, Requests};
use super::waits::Waits;
use crate::metrics::{Counter, Gauge, ShardMetrics};
use crate::time::monotonic_us;

/// What the shards of a node share.
#[derive(Debug, Default)]
pub struct NodeObjective {
    budget: Mutex<Budget>,
    produced: SharedRequests,
    copied: SharedRequests,
    /// The appends of its leaders.
    own_disk: Mutex<DiskCount>,
    /// Until this time in microseconds, the node has requests.
    active_until_us: AtomicU64,
    /// Until this time, their waits are not the usual ones, because of background work.
    disturbed_until_us: AtomicU64,
    /// [`Budget::is_out_of_reach`], for requests.
    is_out_of_reach: AtomicBool,
    /// The connections on which replicas catch up.
    connections: AtomicU64,
    /// By shard, the nodes that it finds slow.
    slow_followers: Mutex<BTreeMap<u16, BTreeSet<i32>>>,
}

/// Appends, as they judge the node's own disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskCount {
    /// All of them.
    pub all: u64,
    /// Those that have missed the objective because of this disk.
    pub missed: u64,
    /// Those that no follower has stored in time either.
    pub missed_anyway: u64,
}

/// [`Requests`] of all shards.
#[derive(Debug, Default)]
struct SharedRequests {
    all: AtomicU64,
    slow: AtomicU64,
    missed: AtomicU64,
}

/// See the head of the file.
pub struct Objective {
    node: Arc<NodeObjective>,
    metrics: Rc<ShardMetrics>,
    objective_us: Cell<Option<u64>>,
    produced: RefCell<ShardRequests>,
    copied: RefCell<ShardRequests>,
}

/// A shard's requests of one kind.
struct ShardRequests {
    waits: Waits,
    /// Those that the other shards do not know yet.
    unshared: Requests,
    share_at_us: u64,
}

impl Objective {
    /// No objective yet.
    pub fn new(node: Arc<NodeObjective>, metrics: Rc<ShardMetrics>) -> Objective {
        let requests = || RefCell::new(ShardRequests { waits: Waits::new(), unshared: Requests::default(), share_at_us: 0 });
        Objective { node, metrics, objective_us: Cell::new(None), produced: requests(), copied: requests() }
    }

    /// Applies the setting.
    pub fn set(&self, objective_us: Option<u64>) {
        if self.objective_us.replace(objective_us) != objective_us {
            // What was found out about the old objective says nothing of the new one.
            *self.budget() = Budget::default();
            self.node.is_out_of_reach.store(false, Relaxed);
        }
    }

    /// The objective in microseconds.
    pub fn us(&self) -> Option<u64> {
        self.objective_us.get()
    }

    /// Counts a client's produce request that has its answer now.
    pub fn produced(&self, began_us: u64, now_us: u64) {
        self.count(&mut self.produced.borrow_mut(), &self.node.produced, 1, now_us - began_us, now_us);
    }

    /// Counts a miss by the whole time of a Produce request, with its wait in the socket. The budget cannot shorten that one.
    pub fn answered(&self, total_us: u64) {
        if self.us().is_some_and(|objective_us| total_us > objective_us) {
            self.metrics.inc(Counter::ObjectiveMisses);
        }
    }

    /// Counts appends of a follower that are stored now. Background work here delays the producers of other nodes through them.
    pub fn copied(&self, appends: u64, began_us: u64, now_us: u64) {
        self.count(&mut self.copied.borrow_mut(), &self.node.copied, appends, now_us - began_us, now_us);
    }

    fn count(&self, own: &mut ShardRequests, shared: &SharedRequests, count: u64, wait_us: u64, now_us: u64) {
        let is_unusual = own.waits.note(wait_us, now_us >= self.node.disturbed_until_us.load(Relaxed), now_us);
        let has_missed = self.us().is_some_and(|objective_us| wait_us > objective_us);
        let is_slow = match self.us() {
            None => is_unusual,
            // The p99 of a single second is often twice the usual one, so the budget must stop growing well below the objective.
            Some(objective_us) if is_unusual => 2 * wait_us > objective_us,
            Some(_) => has_missed && !self.node.is_out_of_reach.load(Relaxed),
        };
        own.unshared.all += count;
        own.unshared.slow += count * u64::from(is_slow);
        own.unshared.missed += count * u64::from(has_missed);
        if now_us >= own.share_at_us {
            shared.add(std::mem::take(&mut own.unshared));
            self.node.active_until_us.store(now_us + IDLE_US, Relaxed);
            own.share_at_us = now_us + SHARED_EVERY_US;
        }
    }

    /// Counts appends of a leader.
    pub(crate) fn count_own_disk(&self, more: DiskCount) {
        let mut count = self.node.own_disk.lock().unwrap_or_else(PoisonError::into_inner);
        count.all += more.all;
        count.missed += more.missed;
        count.missed_anyway += more.missed_anyway;
    }

    /// All appends of the node so far: first as a leader, then as a follower.
    pub fn own_disk(&self) -> [DiskCount; 2] {
        let (led, copied) = (*self.node.own_disk.lock().unwrap_or_else(PoisonError::into_inner), self.node.copied.get());
        [led, DiskCount { all: copied.all, missed: copied.missed, missed_anyway: 0 }]
    }

    /// Counts a connection among those that share the budget, until the result is dropped.
    pub(crate) fn share_pace(&self) -> Paced<'_> {
        self.node.connections.fetch_add(1, Relaxed);
        Paced(&self.node)
    }

    /// Bytes per second for a connection on which replicas catch up; `None` if the node has no requests.
    pub(crate) fn catch_up_rate(&self, now_us: u64) -> Option<u64> {
        Some(self.budget_in_use(now_us)?.connection_rate(self.node.connections.load(Relaxed)))
    }

    /// Counts bytes of replicas that catch up, which other work then does not get.
    pub fn caught_up(&self, bytes: u64) {
        if bytes > 0 && self.us().is_some() {
            self.budget().caught_up(bytes, monotonic_us());
        }
    }

    /// The budget as of now; `None` if there is no request to spare.
    fn budget_in_use(&self, now_us: u64) -> Option<MutexGuard<'_, Budget>> {
        let node = &self.node;
        if now_us >= node.active_until_us.load(Relaxed) {
            return None;
        }
        let mut budget = self.budget();
        // Read under the lock, so that the numbers never go back.
        budget.step([node.produced.get(), node.copied.get()], self.us().is_some(), now_us);
        // These two are not written at every call, because all shards read them for each request.
        if !budget.is_stuck(now_us) && node.disturbed_until_us.load(Relaxed) < now_us + IDLE_US / 2 {
            node.disturbed_until_us.store(now_us + IDLE_US, Relaxed);
        }
        if node.is_out_of_reach.load(Relaxed) != budget.is_out_of_reach() {
            node.is_out_of_reach.store(budget.is_out_of_reach(), Relaxed);
        }
        Some(budget)
    }

    fn budget(&self) -> MutexGuard<'_, Budget> {
        self.node.budget.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the nodes that this shard finds slow.
    pub(crate) fn set_slow_followers(&self, nodes: BTreeSet<i32>) {
        self.node.slow_followers.lock().unwrap_or_else(PoisonError::into_inner).insert(self.metrics.shard(), nodes);
    }

    /// The nodes that any shard finds slow.
    pub fn slow_followers(&self) -> BTreeSet<i32> {
        self.node.slow_followers.lock().unwrap_or_else(PoisonError::into_inner).values().flatten().copied().collect()
    }

    /// The state of the whole node; `None` without an objective and without a late follower.
    pub fn describe(&self, now_us: u64) -> Option<samples::NodeObjective> {
        let (budget_bytes_per_s, slow_followers) = (self.budget().bytes_per_s(now_us), self.slow_followers());
        Some(samples::NodeObjective {
            objective_us: self.us().or((!slow_followers.is_empty()).then_some(0))?,
            budget_bytes_per_s,
            is_out_of_reach: budget_bytes_per_s.is_some() && self.node.is_out_of_reach.load(Relaxed),
            slow_followers,
        })
    }

    /// Updates the metrics before they are read.
    pub fn observe(&self) {
        self.metrics.set(Gauge::BackgroundBudget, self.budget().bytes_per_s(monotonic_us()).unwrap_or(0) as i64);
    }
}

impl Pacer for Objective {
    fn take(&self, work: Work, bytes: u64) -> Result<(), Duration> {
        if self.us().is_none() {
            return Ok(());
        }
        let now_us = monotonic_us();
        self.budget_in_use(now_us).map_or(Ok(()), |mut budget| budget.take(work, bytes, now_us))
    }

    fn has_objective(&self) -> bool {
        self.us().is_some()
    }
}

impl SharedRequests {
    fn add(&self, more: Requests) {
        self.all.fetch_add(more.all, Relaxed);
        self.slow.fetch_add(more.slow, Relaxed);
        self.missed.fetch_add(more.missed, Relaxed);
    }

    fn get(&self) -> Requests {
        Requests { all: self.all.load(Relaxed), slow: self.slow.load(Relaxed), missed: self.missed.load(Relaxed) }
    }
}

/// See [`Objective::share_pace`].
pub struct Paced<'a>(&'a NodeObjective);

impl Drop for Paced<'_> {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Relaxed);
    }
}

/// Shortest time between two additions of a shard to the node's numbers of requests.
const SHARED_EVERY_US: u64 = 50_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn shard(node: &Arc<NodeObjective>) -> Objective {
        Objective::new(Arc::clone(node), Rc::new(ShardMetrics::new(0)))
    }

    /// Copies in these `seconds` beside 1,000 requests a second, each of which waits as `wait_us` says for its number and the rate.
    /// Returns the megabytes that were copied and the 99th percentile.
    fn run(shard: &Objective, seconds: std::ops::Range<u64>, copies: bool, wait_us: impl Fn(u64, u64) -> u64) -> (u64, u64) {
        let (mut bytes, mut seen) = (0, Vec::new());
        for ms in seconds.start * 1_000..seconds.end * 1_000 {
            let now_us = 1_000_000 + ms * 1_000;
            let bytes_per_second = if copies { shard.catch_up_rate(now_us).unwrap() } else { 0 };
            let wait_us = wait_us(ms.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32, bytes_per_second);
            shard.produced(now_us - wait_us, now_us);
            shard.budget().caught_up(bytes_per_second / 1_000, now_us);
            bytes += bytes_per_second / 1_000;
            seen.push(wait_us);
        }
        seen.sort_unstable();
        (bytes / 1_000_000, seen[seen.len() * 99 / 100])
    }

    /// A copy of 100 s after 20 quiet ones.
    fn copy(objective_us: Option<u64>, wait_us: impl Fn(u64, u64) -> u64) -> (u64, u64) {
        let shard = shard(&Arc::default());
        shard.set(objective_us);
        run(&shard, 0..20, false, &wait_us);
        run(&shard, 20..120, true, &wait_us)
    }

    fn usual(number: u64) -> u64 {
        2_000 + number % 2_000
    }

    #[test]
    fn the_rate_finds_what_the_producers_can_bear() {
        assert!(copy(None, |number, _| usual(number)).0 > 70_000, "a copy that harms nobody");
        // Each 50 MB/s delay one more request in a hundred.
        let (megabytes, p99) =
            copy(None, |number, rate| usual(number) + if number / 2_000 % 5_000 < rate / 1_000_000 { 20_000 } else { 0 });
        assert!((3_500..5_500).contains(&megabytes) && p99 < 6_000, "{megabytes} MB, {p99} us");
    }

    #[test]
    fn a_copy_that_always_harms_goes_on_at_its_floor_until_the_waits_are_learned_again() {
        let (shard, wait_us) = (shard(&Arc::default()), |number, rate: u64| usual(number) + rate.min(50_000));
        run(&shard, 0..20, false, wait_us);
        let at_floor = run(&shard, 20..80, true, wait_us).0;
        assert!((120..150).contains(&at_floor), "{at_floor} MB in a minute");
        assert!(run(&shard, 80..120, true, wait_us).0 > 1_000);
    }

    #[test]
    fn an_objective_gives_a_copy_the_room_from_the_usual_waits_to_half_of_it() {
        // Each 10 MB/s delay all requests by a millisecond.
        let wait_us = |number, rate| usual(number) + rate / 10_000;
        let (learned, (megabytes, p99)) = (copy(None, wait_us).0, copy(Some(18_000), wait_us));
        assert!(megabytes > 5 * learned && p99 < 9_200, "{megabytes} MB against {learned}, {p99} us");
    }

    #[test]
    fn an_objective_that_the_floors_do_not_reach_gives_way_to_the_learned_p99_until_it_is_met_again() {
        let shard = shard(&Arc::default());
        let is_out_of_reach = |second: u64| shard.describe((1 + second) * 1_000_000).unwrap().is_out_of_reach;
        shard.set(Some(1_000));
        run(&shard, 0..10, false, |number, _| usual(number));
        assert!(run(&shard, 10..69, true, |number, _| usual(number)).0 < 130 && !is_out_of_reach(69));
        assert!(run(&shard, 69..110, true, |number, _| usual(number)).0 > 5_000 && is_out_of_reach(110));
        run(&shard, 110..135, true, |_, _| 500);
        assert!(!is_out_of_reach(135));
    }

    #[test]
    fn the_pace_of_a_node_does_not_grow_with_its_shards() {
        let node = Arc::default();
        let of_all = |count| {
            let shards: Vec<_> = (0..count).map(|_| shard(&node)).collect();
            let _copying: Vec<_> = shards.iter().map(Objective::share_pace).collect();
            shards[0].produced(0, 100);
            shards.iter().filter_map(|shard| shard.catch_up_rate(200)).sum::<u64>()
        };
        assert_eq!([64, 2, 1].map(of_all), [16_000_000, 16_000_000, 8_000_000]);
        assert_eq!(shard(&node).catch_up_rate(100 + IDLE_US), None, "no producer, no limit");
    }
}
