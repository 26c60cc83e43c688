//! `CommitPause`: a short time in which this node ends no transaction, so that a backup or a standby finds all of them whole.
//!
//! EndTxn requests wait meanwhile. The pause ends by itself, in case the command dies.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use coreline_wire::message::import::PAUSE_MS_MAX;

use crate::runtime::clock;
use crate::time;

/// All shards of a node share it.
#[derive(Debug, Default)]
pub struct CommitPause {
    /// The monotonic time at which the pause ends, in microseconds; 0 after its end. It also names the pause.
    until_us: AtomicU64,
    /// The EndTxn requests that have passed, and are not answered yet.
    passing: AtomicU64,
    /// The markers of a commit have set out since [`CommitPause::begin_watch`].
    is_disturbed: AtomicBool,
}

/// Counts an EndTxn request that has passed.
pub struct Passing<'a>(&'a CommitPause);

impl Drop for Passing<'_> {
    fn drop(&mut self) {
        self.0.passing.fetch_sub(1, Ordering::SeqCst);
    }
}

impl CommitPause {
    /// Begins a pause and returns its name; `None` during another one.
    pub fn begin(&self, now_us: u64, ms: u32) -> Option<u64> {
        let (last, until) = (self.until_us.load(Ordering::SeqCst), now_us + u64::from(ms.min(PAUSE_MS_MAX)) * 1000);
        (last <= now_us && self.until_us.compare_exchange(last, until, Ordering::SeqCst, Ordering::SeqCst).is_ok()).then_some(until)
    }

    /// Ends a pause. True if it has lasted until now.
    pub fn end(&self, now_us: u64, pause: u64) -> bool {
        self.until_us.compare_exchange(pause, 0, Ordering::SeqCst, Ordering::SeqCst).is_ok() && now_us < pause
    }

    /// Returns when there is no pause.
    pub async fn passed(&self) -> Passing<'_> {
        loop {
            // Counted first, so that whoever begins a pause either sees this request or holds it up.
            self.passing.fetch_add(1, Ordering::SeqCst);
            let passing = Passing(self);
            if !matches!(self.until_us.load(Ordering::SeqCst), until @ 1.. if until > time::monotonic_us()) {
                return passing;
            }
            drop(passing);
            clock::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Forgets earlier markers. True if no request that has passed is still being decided.
    pub fn begin_watch(&self) -> bool {
        self.is_disturbed.store(false, Ordering::SeqCst);
        self.passing.load(Ordering::SeqCst) == 0
    }

    /// Comes before the first marker of a commit. A coordinator that has just been elected sends some without any request.
    pub(super) fn disturb(&self) {
        self.is_disturbed.store(true, Ordering::SeqCst);
    }

    /// True if no markers of a commit have set out since [`CommitPause::begin_watch`].
    pub fn is_undisturbed(&self) -> bool {
        !self.is_disturbed.load(Ordering::SeqCst)
    }
}
