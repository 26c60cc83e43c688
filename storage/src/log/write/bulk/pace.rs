//! `Pace`: decides which batches are worth placing, by the run that their log gathers. Pure.
//!
//! Placing saves a write and costs a flush for each log, so only long runs are worth it on every disk. Batches that wait for their
//! acknowledgement together would be one run. Whether short runs are worth it too is a matter of the disk (`space/bandwidth.rs`).

use std::time::Duration;

use crate::config::{Bypass, DurabilityClass};
use crate::space::bandwidth::ShortRuns;

/// A log turns to placing when so many of its bytes wait. One producer with Java's defaults has 80 KiB in flight on any device.
pub(super) const LONG_BYTES: usize = 128 << 10;
/// So it does for one durable batch of this size. A producer with `batch.size=65536` stops up to a record short of that.
const LARGE_BYTES: usize = 48 << 10;
/// It turns back after a shorter run than this. Placing writes about four blocks besides the records.
pub(super) const PLACED_BYTES_MIN: usize = 32 << 10;
/// The shortest run that saves bytes: its entry has half a block of it, and the file system logs up to a block for it.
pub(super) const SHORT_BYTES: usize = 8 << 10;
/// Runs are a stream from 4 MB/s on. One now and then would also wait for its anchor, and save little.
const GAP_PER_BYTE: Duration = Duration::from_nanos(250);
/// With a fixed setting, smaller batches stay out of the arena, because their producers are not in a hurry.
const ARENA_BYTES_MIN: usize = 8 << 10;

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Pace {
    setting: Bypass,
    /// The last decision for the disk.
    pub(crate) short_runs: ShortRuns,
    /// When any log of the shard last had a long run.
    last_long: Option<Duration>,
    /// The next batch is one of a run of so many bytes, and is judged by that size.
    pub(crate) announced: usize,
}

/// A batch, and what its log has gathered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    pub(crate) class: DurabilityClass,
    pub(crate) bytes: usize,
    /// The bytes before it that are not acknowledged yet.
    pub(crate) waiting_bytes: usize,
}

/// Until when the batches of a log go on where its last run was placed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Streak(Option<Duration>);

impl Streak {
    /// After a run that was placed.
    pub(crate) fn after(bytes: usize, now: Duration) -> Streak {
        Streak(Some(now + gap(bytes)))
    }
}

fn gap(bytes: usize) -> Duration {
    GAP_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX)
}

impl Pace {
    pub(crate) fn new(setting: Bypass) -> Pace {
        Pace { setting, short_runs: ShortRuns::default(), last_long: None, announced: 0 }
    }

    /// Whether a batch is to be loose, although its acknowledgement then waits for the segment's flush.
    #[inline(always)]
    pub(crate) fn is_for_placing(&mut self, batch: Arrival, streak: &mut Streak, now: impl Fn() -> Duration) -> bool {
        let bytes = batch.bytes.max(std::mem::take(&mut self.announced));
        let (run_bytes, is_large) = match (self.setting, batch.class) {
            (Bypass::Never, _) | (_, DurabilityClass::Memory) => return false,
            (Bypass::From(least), _) => return bytes >= least,
            (Bypass::Auto, DurabilityClass::Durable) => (batch.waiting_bytes + bytes, bytes >= LARGE_BYTES),
            // Its producer waits for no flush so far, and gains only if it has to wait for the journal anyway.
            (Bypass::Auto, _) => (batch.waiting_bytes, false),
        };
        streak.0.take_if(|until| batch.class != DurabilityClass::Durable || now() >= *until);
        if run_bytes < LONG_BYTES && !is_large {
            return streak.0.is_some();
        }
        let now = now();
        self.last_long.replace(now).is_some_and(|last| now.saturating_sub(last) < gap(run_bytes)) || streak.0.is_some()
    }

    /// Whether a batch of a weaker class is to wait in the arena. `is_busy`: its log gets enough for a run in each round.
    pub(crate) fn suits_arena(&self, class: DurabilityClass, bytes: usize, is_busy: bool) -> bool {
        match self.setting {
            Bypass::Never => false,
            Bypass::From(least) => class == DurabilityClass::Replicated && bytes >= least.min(ARENA_BYTES_MIN),
            Bypass::Auto => is_busy,
        }
    }

    /// Whether short runs are placed: those in the arena, or those that an acknowledgement waits for.
    #[inline(always)]
    pub(crate) fn places_short(&self, is_in_arena: bool) -> bool {
        let is_wanted = self.short_runs == ShortRuns::Placed || is_in_arena && self.short_runs == ShortRuns::ByClass;
        is_wanted && self.setting == Bypass::Auto
    }

    /// While they are: whether a batch makes one with those that wait before it, or its log's last run was placed. A quiet log keeps the
    /// journal's latency.
    pub(crate) fn makes_short_run(batch: Arrival, was_placed: bool) -> bool {
        batch.class != DurabilityClass::Memory && (was_placed || batch.waiting_bytes + batch.bytes >= SHORT_BYTES)
    }

    /// The shortest run that is placed. `is_short`: it has become loose as a short one.
    pub(crate) fn run_bytes_min(&self, is_short: bool, is_in_arena: bool) -> usize {
        match self.setting {
            Bypass::Never => usize::MAX,
            Bypass::From(bytes) => bytes,
            Bypass::Auto if self.places_short(is_in_arena) => SHORT_BYTES,
            // However long it has grown, or a log whose batches always follow loose ones would never return to the journal.
            Bypass::Auto if is_short => usize::MAX,
            Bypass::Auto => PLACED_BYTES_MIN,
        }
    }
}

#[cfg(test)]
mod tests {
    use DurabilityClass::{Durable, Memory, Replicated};

    use super::*;

    const KIB: usize = 1 << 10;

    /// The verdicts on batches of a log, each with its time in ms, its KiB and the KiB that wait before it.
    fn verdicts(class: DurabilityClass, mut streak: Streak, batches: &[(u64, usize, usize)]) -> Vec<bool> {
        let mut pace = Pace::new(Bypass::Auto);
        let judge = |&(ms, own, waiting): &(u64, usize, usize)| {
            let batch = Arrival { class, bytes: own * KIB, waiting_bytes: waiting * KIB };
            pace.is_for_placing(batch, &mut streak, || Duration::from_millis(ms))
        };
        batches.iter().map(judge).collect()
    }

    #[test]
    fn small_batches_are_placed_when_they_pile_up_and_large_ones_when_they_are_a_stream() {
        let none = Streak::default();
        assert_eq!(
            verdicts(Durable, none, &[(0, 16, 0), (1, 16, 32), (2, 16, 400), (3, 16, 416), (4, 16, 0)]),
            [false, false, false, true, false]
        );
        assert_eq!(verdicts(Durable, none, &[(0, 1000, 0), (200, 1000, 0), (500, 1000, 0)]), [false, true, false]);
    }

    #[test]
    fn full_batches_of_64_kib_are_placed_and_five_of_16_kib_are_not() {
        let none = Streak::default();
        assert_eq!(verdicts(Durable, none, &[(0, 63, 0), (5, 63, 0), (10, 49, 0), (15, 47, 0)]), [false, true, true, false]);
        assert_eq!(verdicts(Durable, none, &[(0, 16, 64), (1, 16, 64)]), [false, false]);
    }

    #[test]
    fn a_placed_run_draws_the_next_batches_after_it_until_a_pause() {
        let streak = Streak::after(400 * KIB, Duration::ZERO);
        assert_eq!(verdicts(Durable, streak, &[(1, 16, 0), (100, 1, 0), (103, 16, 0), (0, 16, 0)]), [true, true, false, false]);
    }

    #[test]
    fn a_weaker_class_waits_for_a_flush_only_behind_a_backlog() {
        let streak = Streak::after(400 * KIB, Duration::ZERO);
        assert_eq!(verdicts(Replicated, streak, &[(0, 1000, 0), (1, 1000, 0), (2, 16, 1000), (3, 16, 1000)]), [false, false, false, true]);
        assert_eq!(verdicts(Memory, streak, &[(0, 1000, 1000), (1, 1000, 2000)]), [false, false]);
    }

    #[test]
    fn short_runs_are_placed_as_the_disk_says_and_never_against_a_setting() {
        const NEVER: usize = usize::MAX;
        let least = |setting, short_runs| {
            let pace = Pace { short_runs, ..Pace::new(setting) };
            [(false, false), (true, false), (true, true)].map(|(is_short, is_in_arena)| pace.run_bytes_min(is_short, is_in_arena))
        };
        assert_eq!(least(Bypass::Auto, ShortRuns::ByClass), [32 * KIB, NEVER, 8 * KIB]);
        assert_eq!(least(Bypass::Auto, ShortRuns::Journaled), [32 * KIB, NEVER, NEVER]);
        assert_eq!(least(Bypass::Auto, ShortRuns::Placed), [8 * KIB; 3]);
        assert_eq!([Bypass::Never, Bypass::From(99)].map(|setting| least(setting, ShortRuns::Placed)), [[NEVER; 3], [99; 3]]);
    }

    #[test]
    fn a_fixed_size_counts_for_the_batch_or_its_announced_run() {
        let mut pace = Pace::new(Bypass::From(100));
        let mut judge = |bytes, announced| {
            pace.announced = announced;
            pace.is_for_placing(Arrival { class: Durable, bytes, waiting_bytes: 1 << 20 }, &mut Streak::default(), || Duration::ZERO)
        };
        assert_eq!([judge(99, 0), judge(100, 0), judge(1, 100)], [false, true, true]);
    }
}
