//! Decides which logs are written behind, from the arena, and how producers slow down when it fills. Pure.

use std::time::Duration;

/// A log is busy with so many bytes in a window. That is one round of the binder, and its run is then worth placing.
const BUSY_BYTES: usize = 128 << 10;
const WINDOW_MS: i64 = 100;
/// While the device keeps up, one round is written and the next one collects, each a quarter of the arena.
const FREE_SHARE: f64 = 0.5;
/// The rate that is allowed halfway from there to a full arena. It is nine times as high at 55 %, and a ninth at 95 %.
const HALFWAY_BYTES_PER_S: f64 = 400e6;
/// The longest delay. When the arena is full, an acknowledgement waits for the flush.
const BRAKE_MAX: Duration = Duration::from_millis(50);

/// The recent appends of one log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Intake {
    window: i64,
    bytes: usize,
    was_busy: bool,
}

impl Intake {
    /// Counts a batch, and says whether the log is busy in this window or was in the one before.
    pub(crate) fn is_busy_with(&mut self, bytes: usize, now_ms: i64) -> bool {
        let window = now_ms / WINDOW_MS;
        if window != self.window {
            let was_busy = window - self.window == 1 && self.bytes >= BUSY_BYTES;
            *self = Intake { window, bytes: 0, was_busy };
        }
        self.bytes = self.bytes.saturating_add(bytes);
        self.was_busy || self.bytes >= BUSY_BYTES
    }
}

/// Spaces the acknowledgements of a shard's batches in the arena, so that producers settle at the rate of the device instead of stopping.
///
/// It limits bytes per second. A fixed delay would be too long for producers with few requests in flight, and too short for many.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Brake {
    /// When the last of them is due.
    until: Duration,
}

impl Brake {
    /// When to acknowledge a batch that has filled the arena to this share; `None` means at once.
    pub(crate) fn due(&mut self, used_share: f64, bytes: usize, now: impl FnOnce() -> Duration) -> Option<Duration> {
        if used_share <= FREE_SHARE {
            return None;
        }
        let slowness = (used_share - FREE_SHARE) / (1.0 - used_share).max(f64::EPSILON);
        let seconds = (bytes as f64 / HALFWAY_BYTES_PER_S * slowness).min(BRAKE_MAX.as_secs_f64());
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
}
