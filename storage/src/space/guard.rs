//! `SpaceGuard`: how much room is left on the device, and when clients' appends are refused because it is little: hysteresis between two
//! marks.
//!
//! What is free counts without what any store of the data directory has accepted and not written yet (`budget.rs`), so that everything
//! accepted can be written. Only clients are refused; group commits, the metadata, retention and deletion use the reserve. Asked for often
//! while data is written or room is short, and seldom while nothing happens; between two looks a store accepts what it has taken of the
//! room that the last one found.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::time::Duration;

use crate::config::StoreConfig;
use crate::error::{IoError, IoOp, StorageError, StorageResult};
use crate::io::{Disk, DiskSpace};
use crate::space::budget::Claims;

/// Coordinators, which may use the reserve, leave this part of it to what frees space.
const LAST_PART: u64 = 4;

/// The marks in force, bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Marks {
    min: u64,
    resume: u64,
}

impl Marks {
    /// `None` stands for what suits a file system of this size.
    fn new(min: Option<u64>, resume: Option<u64>, total: u64) -> Marks {
        let min = min.unwrap_or_else(|| (total / 50).clamp(AUTO_MIN_BYTES, AUTO_MAX_BYTES).min(total / 4));
        Marks { min, resume: resume.unwrap_or(min.saturating_add(min / 4)).max(min) }
    }

    /// Whether clients are refused, when they were (or not) until now.
    fn refuses(&self, refused: bool, free: u64) -> bool {
        free < if refused { self.resume } else { self.min }
    }
}

/// What a store has accepted and written so far.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    /// Bytes accepted and not written to segments yet.
    pub(crate) unflushed: u64,
    /// Bytes written to segments.
    pub(crate) written: u64,
    /// Appends wait for space.
    pub(crate) waited_for: bool,
    /// No log has anything left to write.
    pub(crate) all_written: bool,
}

/// What a store knows of the space on its device.
#[derive(Debug, Default)]
pub(crate) struct SpaceGuard {
    space: Cell<Option<DiskSpace>>,
    refused: Cell<bool>,
    /// Nothing is to be left alone.
    without_reserve: Cell<bool>,
    pub(crate) claims: Claims,
    /// What of the claims is this store's.
    claimed: Cell<u64>,
    /// What of it may still be accepted.
    budget: Cell<u64>,
    /// The budget at the last pass of the flusher.
    budget_before: Cell<u64>,
    /// An append was refused because nothing was left to take.
    starved: Cell<bool>,
    /// One of the two has happened, and the upper mark was not reached since.
    short: Cell<bool>,
    /// A write failed for lack of space, and this was logged.
    full_told: Cell<bool>,
    /// None has succeeded since, whatever the file system says of its space: there are quotas, and inodes.
    full: Cell<bool>,
    /// The lower mark as of the last look, bytes.
    min: Cell<u64>,
    asked_at: Cell<Option<Duration>>,
    asked_written: Cell<u64>,
    failure: RefCell<Option<String>>,
}

impl SpaceGuard {
    /// Of one of the stores that share `claims`.
    pub(crate) fn new(claims: Claims, without_reserve: bool) -> SpaceGuard {
        claims.join();
        let mut room = SpaceGuard::default();
        room.claims = claims;
        room.without_reserve.set(without_reserve);
        room
    }

    /// Clients' appends are refused.
    pub(crate) fn is_low(&self) -> bool {
        self.refused.get() || self.starved.get()
    }

    /// Hardly anything is left of the reserve either.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.refused.get() && self.space.get().is_some_and(|space| space.free < self.min.get() / LAST_PART)
    }

    /// Whether a client's append of this many bytes may be taken, beside `unflushed` bytes that were.
    #[inline]
    pub(crate) fn admits(&self, bytes: u64, unflushed: u64) -> bool {
        if self.refused.get() {
            return false;
        }
        let budget = self.budget.get();
        if budget >= bytes || self.without_reserve.get() {
            return true;
        }
        let taken = self.claims.take_share(bytes - budget, BUDGET_BYTES);
        self.starved.set(taken == 0);
        if taken == 0 {
            self.set_short(true);
        }
        self.budget.set(budget + taken);
        self.publish(unflushed);
        taken > 0
    }

    /// An append was taken.
    #[inline]
    pub(crate) fn accepted(&self, bytes: u64) {
        self.budget.set(self.budget.get().saturating_sub(bytes));
    }

    /// Whether this many bytes may be reserved for a segment before they are needed.
    pub(crate) fn may_reserve(&self, bytes: u64) -> bool {
        !self.is_low() && self.claims.take(bytes, 3 * bytes)
    }

    /// Notes that room is short, until a look finds enough; or that it is not.
    pub(crate) fn set_short(&self, short: bool) {
        self.claims.note_short(self.short.replace(short), short);
    }

    fn publish(&self, unflushed: u64) {
        let now = unflushed + self.budget.get();
        self.claims.claim(self.claimed.replace(now), now);
    }

    /// Each pass of the flusher: tells the others what was written, and gives back what nobody uses.
    fn pass(&self, unflushed: u64) {
        let budget = self.budget.get();
        if self.budget_before.replace(budget) == budget && budget > 0 {
            self.claims.give(self.budget.take());
        }
        self.publish(unflushed);
    }

    /// As of the last look, bytes; 0 before the first, and while writes find no room.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.space.get().filter(|_| !self.full.get()).map_or(0, |space| space.free)
    }

    /// The file system at the last look.
    pub(crate) fn last_seen(&self) -> Option<DiskSpace> {
        self.space.get()
    }

    /// Everything that waited for room is written.
    pub(crate) fn note_written(&self) {
        self.full.set(false);
    }

    /// The device had no room for a write that can be repeated: nothing is lost, it waits in the journal.
    pub(crate) fn note_full(&self, error: &StorageError) {
        self.refused.set(true);
        self.full.set(true);
        self.set_short(true);
        if !self.full_told.replace(true) {
            tracing::error!(%error, "disk full: produce requests are rejected until space is freed; acknowledged records are kept in the journal");
        }
    }

    /// Updates the free space if it may have changed.
    pub(crate) async fn refresh<D: Disk>(&self, disk: &D, config: &StoreConfig, usage: impl Fn() -> Usage) {
        let before = usage();
        self.pass(before.unflushed);
        let is_only_shown = self.without_reserve.get() && !self.refused.get();
        let now = disk.now();
        let grown = before.written - self.asked_written.get();
        let since = self.asked_at.get().map(|at| now.saturating_sub(at));
        let due = match since {
            None => true,
            Some(since) if since >= CHECK_WHILE_IDLE => true,
            Some(_) if is_only_shown => false,
            Some(since) if self.is_low() => since >= CHECK_WHILE_REFUSING,
            Some(since) if self.short.get() && since >= CHECK_WHILE_SHORT => true,
            Some(since) => grown >= CHECK_BYTES || ((grown > 0 || before.waited_for) && since >= CHECK_EVERY),
        };
        if !due {
            return;
        }
        self.asked_at.set(Some(now));
        self.asked_written.set(before.written);
        let space = match disk.space().await {
            Ok(space) => space,
            Err(error) => {
                let text = error.to_string();
                if self.failure.replace(Some(text.clone())).as_ref() != Some(&text) {
                    tracing::warn!(%error, "cannot determine free disk space");
                }
                return;
            }
        };
        self.space.set(Some(space));
        if is_only_shown {
            return;
        }
        let marks = Marks::new(config.free_bytes_min, config.free_bytes_resume, space.total);
        self.min.set(marks.min);
        let usage = usage();
        self.publish(usage.unflushed);
        let free = space.free.saturating_sub(self.claims.claimed());
        if !self.without_reserve.get() {
            self.claims.set_left(free.saturating_sub(marks.min));
            self.claims.note_tight(free < marks.resume);
        }
        self.starved.set(false);
        if usage.all_written {
            // What could not be written was deleted.
            self.note_written();
        }
        let refused = self.full.get() || marks.refuses(self.refused.get(), free);
        self.set_short(refused || marks.refuses(self.short.get(), free));
        if refused && !self.refused.replace(true) {
            tracing::warn!(
                free_bytes = free,
                resume_bytes = marks.resume,
                "low disk space: produce requests are rejected until space is freed; fetches, deletion and retention continue"
            );
        } else if !refused && self.refused.replace(false) {
            self.full_told.set(false);
            tracing::info!(free_bytes = free, "disk space is available again: produce requests are accepted");
        }
    }

    /// An error of a full disk when there is no room for `bytes` beside what was accepted and not written yet. For what takes room to free
    /// more of it: it leaves the reserve alone while clients are served, and once they are refused only a file of the journal.
    pub(crate) async fn check_for<D: Disk>(&self, disk: &D, config: &StoreConfig, dir: &Path, bytes: u64) -> StorageResult<()> {
        match self.room_for(disk, config).await {
            Some(room) if room < bytes.max(1) => Err(IoError::os(IoOp::Write, dir, libc::ENOSPC).into()),
            // Where it is not known, the write finds out.
            _ => Ok(()),
        }
    }

    /// The most bytes that [`Self::check_for`] allows.
    pub(crate) async fn room_for<D: Disk>(&self, disk: &D, config: &StoreConfig) -> Option<u64> {
        let space = disk.space().await.ok()?;
        let reserve = match self.is_low() || self.without_reserve.get() {
            true => config.journal_file_bytes,
            false => Marks::new(config.free_bytes_min, None, space.total).min.max(config.journal_file_bytes),
        };
        Some(space.free.saturating_sub(self.claims.claimed()).saturating_sub(reserve))
    }
}

impl Drop for SpaceGuard {
    fn drop(&mut self) {
        self.set_short(false);
        self.claims.leave(self.claimed.get());
    }
}

/// Looks at most this often until the upper mark is reached again.
const CHECK_WHILE_SHORT: Duration = Duration::from_millis(500);
/// The same while clients are refused.
const CHECK_WHILE_REFUSING: Duration = Duration::from_millis(50);
/// Looks at least this often while data is written.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The same while nothing is, because other programs may fill the file system.
const CHECK_WHILE_IDLE: Duration = Duration::from_secs(10);
/// Looks after this many bytes were written.
const CHECK_BYTES: u64 = 8 << 20;
/// Most that a store takes at once for the appends of clients; it is given back when they stop.
const BUDGET_BYTES: u64 = 16 << 20;
/// Bounds of what is kept free when the configuration does not say.
const AUTO_MIN_BYTES: u64 = 64 << 20;
const AUTO_MAX_BYTES: u64 = 512 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_are_refused_below_the_lower_mark_until_the_upper_one() {
        let marks = Marks::new(Some(100), Some(150), 1 << 40);
        for (refused, free, expected) in [(false, 100, false), (false, 99, true), (true, 120, true), (true, 149, true), (true, 150, false)]
        {
            assert_eq!(marks.refuses(refused, free), expected, "{refused} {free}");
        }
        assert_eq!(Marks::new(Some(100), Some(50), 0).resume, 100, "never below the lower one");
    }

    #[test]
    fn the_reserve_suits_the_file_system() {
        const MIB: u64 = 1 << 20;
        for (total, min) in [(64 * MIB, 16 * MIB), (512 * MIB, 64 * MIB), (10 << 30, (10 << 30) / 50), (1 << 40, 512 * MIB)] {
            assert_eq!(Marks::new(None, None, total), Marks { min, resume: min + min / 4 }, "{total}");
        }
    }
}
