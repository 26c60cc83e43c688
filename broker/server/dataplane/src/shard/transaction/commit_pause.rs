//! `CommitPause`: a short time in which this node ends no transaction, so that a backup finds all of them whole in all partitions.
//!
//! EndTxn requests wait meanwhile. The pause ends by itself, in case the backup's process dies.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coreline_wire::message::import::PAUSE_MS_MAX;

use crate::runtime::clock;
use crate::time;

/// The monotonic time at which the pause ends, in microseconds; 0 after its end. It also names the pause.
#[derive(Debug, Default)]
pub struct CommitPause(AtomicU64);

impl CommitPause {
    /// Begins a pause and returns its name; `None` during another one.
    pub fn begin(&self, now_us: u64, ms: u32) -> Option<u64> {
        let (last, until) = (self.0.load(Ordering::SeqCst), now_us + u64::from(ms.min(PAUSE_MS_MAX)) * 1000);
        (last <= now_us && self.0.compare_exchange(last, until, Ordering::SeqCst, Ordering::SeqCst).is_ok()).then_some(until)
    }

    /// Ends a pause. True if it has lasted until now.
    pub fn end(&self, now_us: u64, pause: u64) -> bool {
        self.0.compare_exchange(pause, 0, Ordering::SeqCst, Ordering::SeqCst).is_ok() && now_us < pause
    }

    /// Returns when there is no pause.
    pub async fn passed(&self) {
        while matches!(self.0.load(Ordering::SeqCst), until @ 1.. if until > time::monotonic_us()) {
            clock::sleep(Duration::from_millis(2)).await;
        }
    }
}
