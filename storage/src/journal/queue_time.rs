//! `QueueTime`: for how long a store has stood in the queue of its disk, which is the sign of a saturated one. Pure.

use std::time::Duration;

/// A shorter wait shows no queue, whatever the disk.
const LONG_MIN: Duration = Duration::from_millis(5);
/// A longer one always does.
const LONG_MAX: Duration = Duration::from_millis(50);
/// Between them a wait is long from so many durable writes of the idle disk on.
const LONG_IN_WRITES: u32 = 8;

/// A cap lets writes through in bursts. The share is a mean over several of them, or that of a burst would stand for all its bytes.
const MEAN_OVER: Duration = Duration::from_millis(200);

/// The time that long waits have covered.
#[derive(Debug)]
pub(super) struct QueueTime {
    long: Duration,
    counted_until: Duration,
    untaken: Duration,
    share: f64,
}

impl QueueTime {
    /// `write` is the time of a durable write, if one was measured.
    pub(super) fn new(write: Option<Duration>) -> QueueTime {
        let mut time = QueueTime { long: LONG_MAX, counted_until: Duration::ZERO, untaken: Duration::ZERO, share: 0.0 };
        write.inspect(|took| time.note_durable_write(*took));
        time
    }

    /// The fastest of them is that of the idle disk.
    #[inline]
    pub(super) fn note_durable_write(&mut self, took: Duration) {
        if self.long > LONG_MIN {
            self.long = self.long.min(took.saturating_mul(LONG_IN_WRITES)).max(LONG_MIN);
        }
    }

    /// A wait for the disk has just ended. Waits may overlap.
    #[inline]
    pub(super) fn note_wait(&mut self, took: Duration, now: impl FnOnce() -> Duration) {
        if took >= self.long {
            let now = now();
            self.untaken += took.min(now.saturating_sub(self.counted_until));
            self.counted_until = now;
        }
    }

    /// The recent share of the time. `elapsed` has passed since the last call.
    pub(super) fn take_share(&mut self, elapsed: Duration) -> f64 {
        let kept = (-elapsed.div_duration_f64(MEAN_OVER)).exp();
        self.share = self.share * kept + self.take(elapsed) * (1.0 - kept);
        self.share
    }

    /// The share of `elapsed`. A wait counts when it ends, so what does not fit is left to the next call.
    fn take(&mut self, elapsed: Duration) -> f64 {
        let taken = self.untaken.min(elapsed);
        self.untaken -= taken;
        taken.div_duration_f64(elapsed.max(Duration::from_nanos(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share(write_us: Option<u64>, waits_ms: &[(u64, u64)]) -> [f64; 2] {
        let mut time = QueueTime::new(write_us.map(Duration::from_micros));
        for (began, ended) in waits_ms {
            time.note_wait(Duration::from_millis(ended - began), || Duration::from_millis(*ended));
        }
        [(); 2].map(|()| time.take(Duration::from_millis(100)))
    }

    #[test]
    fn only_waits_that_are_long_for_this_disk_count() {
        let waits = [(0, 4), (10, 20), (30, 80)];
        assert_eq!([Some(100), Some(2_000), Some(30_000), None].map(|write_us| share(write_us, &waits)[0]), [0.6, 0.5, 0.5, 0.5]);
    }

    #[test]
    fn the_share_stays_during_a_burst() {
        let (mut time, half) = (QueueTime::new(Some(Duration::ZERO)), Duration::from_millis(50));
        let mut after_burst = 0.0;
        for period in 1..=10 {
            time.note_wait(half, || half * 2 * period);
            time.take_share(half);
            after_burst = time.take_share(half);
        }
        assert!((0.4..0.5).contains(&after_burst), "{after_burst}");
    }

    #[test]
    fn overlapping_waits_count_once_and_a_long_one_is_spread_out() {
        assert_eq!(share(Some(100), &[(0, 30), (10, 40), (0, 50)]), [0.5, 0.0]);
        assert_eq!(share(Some(100), &[(0, 150)]), [1.0, 0.5]);
    }
}
