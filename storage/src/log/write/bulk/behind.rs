//! Decides which logs are written behind, from the arena, and how producers slow down when it fills. Pure.

use std::time::Duration;

/// A log is busy with so many bytes in a window. That is one round of the binder, and its run is then worth placing.
const BUSY_BYTES: usize = 128 << 10;
const WINDOW_MS: i64 = 100;
/// While the device keeps up, one round is written and the next one collects, each a quarter of the arena.
const FREE_SHARE: f64 = 0.5;
/// The delay when the arena is full. Beyond that an acknowledgement waits for the flush.
const DELAY_MAX: Duration = Duration::from_millis(8);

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

/// How long an acknowledgement is put off while this share of the arena is in use. It grows with the square of the excess, so that
/// producers settle at the rate of the device instead of stopping, and a short excess costs little.
pub(crate) fn delay(used_share: f64) -> Option<Duration> {
    let excess = (used_share - FREE_SHARE) / (1.0 - FREE_SHARE);
    (excess > 0.0).then(|| DELAY_MAX.mul_f64(excess * excess))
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
    fn the_delay_begins_at_half_and_grows_without_a_step() {
        let micros = [0.0, 0.5, 0.625, 0.75, 1.0].map(|share| delay(share).map(|delay| delay.as_micros()));
        assert_eq!(micros, [None, None, Some(500), Some(2000), Some(8000)]);
    }
}
