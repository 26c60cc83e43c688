//! `Vitals`: the signs of a node's own health that its threads share. The guard and the shards write them, and heartbeats carry them.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use coreline_wire::ids::BrokerId;

use crate::runtime::ShardId;
use crate::time;

/// A node that copies more bytes a second to or from others is busy. A queue then makes its slowest replica late, which is no sickness.
const BUSY_RATE: f64 = 4e6;
/// It counts as busy for this long, because a full window lets it copy only in bursts.
const BUSY_FOR_US: u64 = 3_000_000;

/// See the head of the file. The guard's part needs no lock, because a stuck shard might hold it.
#[derive(Debug, Default)]
pub struct Vitals {
    /// One more than the number of a shard that is stuck, or 0.
    stuck: AtomicU32,
    stuck_ms: AtomicU64,
    is_ending: AtomicBool,
    has_live_peers: AtomicBool,
    is_cut_off: AtomicBool,
    /// On the monotonic clock.
    busy_until_us: AtomicU64,
    /// The most that each node was late since the last heartbeat.
    late: Mutex<BTreeMap<BrokerId, Duration>>,
}

impl Vitals {
    pub(in crate::shard) fn set_stuck(&self, stuck: Option<(ShardId, Duration)>) {
        self.stuck_ms.store(stuck.map_or(0, |(_, time)| time.as_millis() as u64), Relaxed);
        self.stuck.store(stuck.map_or(0, |(shard, _)| u32::from(shard.0) + 1), Relaxed);
    }

    /// A shard that the guard finds stuck, and for how long it has had no turn.
    pub fn stuck(&self) -> Option<(ShardId, Duration)> {
        let shard = self.stuck.load(Relaxed).checked_sub(1)?;
        Some((ShardId(shard as u16), Duration::from_millis(self.stuck_ms.load(Relaxed))))
    }

    /// Notes that the process has failed, and is on its way out.
    pub fn end(&self) {
        self.is_ending.store(true, Relaxed);
    }

    /// True while the node cannot serve and others can: it then has itself fenced, and shuts its clients out.
    pub fn is_withdrawn(&self) -> bool {
        (self.stuck.load(Relaxed) > 0 || self.is_ending.load(Relaxed)) && self.has_live_peers.load(Relaxed)
    }

    /// Notes whether the metadata have other live nodes, and whether all of them and the controller are silent.
    pub fn set_company(&self, has_live_peers: bool, is_cut_off: bool) {
        self.has_live_peers.store(has_live_peers, Relaxed);
        self.is_cut_off.store(is_cut_off, Relaxed);
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Relaxed)
    }

    /// Notes what replication has carried in some time, if all shards did as much as the caller.
    pub(crate) fn note_copied(&self, bytes: u64, within: Duration) {
        if bytes as f64 > BUSY_RATE * within.as_secs_f64() {
            self.busy_until_us.store(time::monotonic_us() + BUSY_FOR_US, Relaxed);
        }
    }

    pub(crate) fn is_busy(&self) -> bool {
        time::monotonic_us() < self.busy_until_us.load(Relaxed)
    }

    /// Notes that a node, which may be this one, still lacks records that the other replicas have had for so long.
    pub(crate) fn note_late(&self, node: BrokerId, by: Duration) {
        let mut late = self.late.lock().unwrap_or_else(PoisonError::into_inner);
        let most = late.entry(node).or_default();
        *most = by.max(*most);
    }

    /// What the shards have noted since the last call. Nothing while one of them has the lock.
    pub fn take_late(&self) -> BTreeMap<BrokerId, Duration> {
        self.late.try_lock().map(|mut late| std::mem::take(&mut *late)).unwrap_or_default()
    }
}
