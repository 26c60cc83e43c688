//! Decides which logs are written behind, from the arena, and how producers slow down when it fills. Pure.

use std::time::Duration;

use super::gather::{BEHIND_MAX, BEHIND_MIN};
use super::pace::{LONG_BYTES, SHORT_BYTES};

/// A log gathers a short run with so many bytes in the longest wait for a round. The half more is for the rounds that come sooner.
const GATHERED_BYTES: usize = SHORT_BYTES * 3 / 2;
/// While the device keeps up, one round is written and the next one collects, each a quarter of the arena.
pub(super) const FREE_SHARE: f64 = 0.5;
/// Halfway from there to a full arena, producers get the rate of the last round, and at most this one. They get nine times as much at
/// 55 %, and a ninth at 95 %.
const HALFWAY_BYTES_PER_S_MAX: f64 = 400e6;
/// The time of a smaller round says more about the device's latency than about its rate.
const TIMED_ROUND_BYTES_MIN: usize = 1 << 20;
/// The longest delay. When the arena is full, an acknowledgement waits for the flush.
const BRAKE_MAX: Duration = Duration::from_millis(50);

/// The recent appends of one log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Intake {
    long: Window,
    short: Window,
}

impl Intake {
    /// Counts a batch, and says whether the log gets a long run in the shortest wait for a round.
    #[inline]
    pub(crate) fn is_busy_with(&mut self, bytes: usize, now_ms: i64) -> bool {
        self.long.reaches(LONG_BYTES, bytes, now_ms / BEHIND_MIN.as_millis() as i64)
    }

    /// The same for a short run in the longest wait.
    #[inline]
    pub(crate) fn gathers_with(&mut self, bytes: usize, now_ms: i64) -> bool {
        self.short.reaches(GATHERED_BYTES, bytes, now_ms / BEHIND_MAX.as_millis() as i64)
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    number: i64,
    bytes: usize,
    has_reached_before: bool,
}

impl Window {
    /// Counts bytes in the window with this number, and says whether that or the one before has `least`.
    #[inline]
    fn reaches(&mut self, least: usize, bytes: usize, number: i64) -> bool {
        if number != self.number {
            *self = Window { number, bytes: 0, has_reached_before: number - self.number == 1 && self.bytes >= least };
        }
        self.bytes = self.bytes.saturating_add(bytes);
        self.has_reached_before || self.bytes >= least
    }
}

/// Spaces the acknowledgements of a shard's batches in the arena, so that producers settle at the rate of the device instead of stopping.
///
/// It limits bytes per second. A fixed delay would be too long for producers with few requests in flight, and too short for many. A fixed
/// rate would be too high for a shard that shares its device with many others.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Brake {
    /// When the last of them is due.
    until: Duration,
    halfway_bytes_per_s: f64,
}

impl Default for Brake {
    fn default() -> Brake {
        Brake { until: Duration::ZERO, halfway_bytes_per_s: HALFWAY_BYTES_PER_S_MAX }
    }
}

impl Brake {
    /// A round has taken so long to write so many bytes from the arena.
    pub(crate) fn note_round(&mut self, bytes: usize, took: Duration) {
        if bytes >= TIMED_ROUND_BYTES_MIN {
            self.halfway_bytes_per_s = (bytes as f64 / took.as_secs_f64()).min(HALFWAY_BYTES_PER_S_MAX);
        }
    }

    /// When to acknowledge a batch that has filled the arena to this share; `None` means at once.
    pub(crate) fn due(&mut self, used_share: f64, bytes: usize, now: impl FnOnce() -> Duration) -> Option<Duration> {
        if used_share <= FREE_SHARE {
            return None;
        }
        let slowness = (used_share - FREE_SHARE) / (1.0 - used_share).max(f64::EPSILON);
        let seconds = (bytes as f64 / self.halfway_bytes_per_s * slowness).min(BRAKE_MAX.as_secs_f64());
        let now = now();
        self.until = (self.until.max(now) + Duration::from_secs_f64(seconds)).min(now + BRAKE_MAX);
        Some(self.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_trickles_is_never_busy_and_a_busy_one_calms_down() {
        let mut intake = Intake::default();
        assert!((0..1000).all(|step| !intake.is_busy_with(1000, step)), "1 MB/s");
        assert!(!intake.is_busy_with(100_000, 1000));
        assert!(intake.is_busy_with(100_000, 1099));
        assert!(intake.is_busy_with(100, 1100), "the window after a busy one");
        assert!(!intake.is_busy_with(100, 1200));
        assert!(intake.is_busy_with(1_000_000, 1250));
        assert!(!intake.is_busy_with(100, 1400), "after a pause");
        assert!(!intake.is_busy_with(100, 0), "the clock was set back");
    }

    #[test]
    fn a_log_gathers_short_runs_from_12_kib_a_second_on() {
        let gathering = |bytes| {
            let mut intake = Intake::default();
            (0..50).filter(|step| intake.gathers_with(bytes, 100 * step)).count()
        };
        assert_eq!([1_200, 1_250, 16_000].map(gathering), [0, 41, 50]);
    }

    #[test]
    fn the_brake_begins_at_half_and_limits_the_rate_whatever_is_in_flight() {
        let last_due_us = |share, batches| {
            let mut brake = Brake::default();
            let due = (0..batches).map(|_| brake.due(share, 100_000, || Duration::ZERO)).last().flatten();
            due.map(|due| (due.as_secs_f64() * 1e6).round() as u64)
        };
        assert_eq!([0.0, 0.5, 0.55, 0.75, 0.95].map(|share| last_due_us(share, 1)), [None, None, Some(28), Some(250), Some(2250)]);
        assert_eq!([10, 100, 1000].map(|batches| last_due_us(0.75, batches)), [Some(2500), Some(25_000), Some(50_000)]);
        assert_eq!(last_due_us(1.0, 1), Some(50_000));
    }

    /// The fullest arena, and the share of the time in which the device works, with a producer that is as fast as the brake allows.
    fn play(device_bytes_per_s: f64) -> (f64, f64) {
        const ARENA_BYTES: usize = 32 << 20;
        const BATCH_BYTES: usize = 64 << 10;
        let time_for = |bytes: usize| Duration::from_secs_f64(bytes as f64 / device_bytes_per_s);
        let mut brake = Brake::default();
        let mut now = Duration::ZERO;
        let (mut round_bytes, mut round_ends) = (0, now);
        let (mut waiting_bytes, mut written_bytes) = (0, 0);
        let mut fullest = 0f64;
        for batch in 0..20_000 {
            if now >= round_ends {
                brake.note_round(round_bytes, time_for(round_bytes));
                written_bytes += round_bytes;
                round_bytes = if waiting_bytes >= ARENA_BYTES / 4 { std::mem::take(&mut waiting_bytes) } else { 0 };
                round_ends = now + time_for(round_bytes);
            }
            waiting_bytes += BATCH_BYTES;
            let share = (round_bytes + waiting_bytes) as f64 / ARENA_BYTES as f64;
            // The first rounds come before any measurement.
            if batch >= 5_000 {
                fullest = fullest.max(share);
            }
            now = brake.due(share, BATCH_BYTES, || now).unwrap_or(now) + Duration::from_micros(20);
        }
        (fullest, time_for(written_bytes).as_secs_f64() / now.as_secs_f64())
    }

    #[test]
    fn a_shard_with_any_share_of_a_device_keeps_it_busy_without_filling_the_arena() {
        for device_bytes_per_s in [20e6, 100e6, 400e6] {
            let (fullest, busy) = play(device_bytes_per_s);
            assert!(fullest < 0.93 && busy > 0.9, "{device_bytes_per_s} B/s: filled to {fullest}, busy for {busy}");
        }
    }

    #[test]
    fn small_and_instant_rounds_do_not_slow_producers_down() {
        let mut brake = Brake::default();
        brake.note_round(100_000, Duration::from_secs(1));
        assert_eq!(brake.halfway_bytes_per_s, HALFWAY_BYTES_PER_S_MAX);
        brake.note_round(8 << 20, Duration::ZERO);
        assert_eq!(brake.halfway_bytes_per_s, HALFWAY_BYTES_PER_S_MAX);
    }
}
