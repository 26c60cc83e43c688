//! Decides which logs are written behind, from the arena, and how producers slow down when it fills. Pure.

use std::time::Duration;

/// A log is busy with so many bytes in a window. That is one round of the binder, and its run is then worth placing.
const BUSY_BYTES: usize = 128 << 10;
const WINDOW_MS: i64 = 100;
/// While the device keeps up, one round is written and the next one collects, each a quarter of the arena.
const FREE_SHARE: f64 = 0.5;
/// Halfway from there to a full arena, producers get the rate of the last rounds, and at most this one. They get nine times as much at
/// 55 %, and a ninth at 95 %.
const HALFWAY_BYTES_PER_S_MAX: f64 = 400e6;
/// While the device is the limit, producers may fill so much during one round. The arena then has three: the last one's entries wait
/// for the device too.
const ROUND_SHARE: f64 = 0.2;
/// Each run costs a flush. So rounds with shorter runs than this set no pace, and grow instead.
const PACED_RUN_BYTES_MIN: f64 = 1e6;
/// Single rounds differ by three times, depending on what other shards write meanwhile.
const NEWEST_ROUND_WEIGHT: f64 = 0.25;
/// The time of a smaller round says more about the device's latency than about its rate.
const TIMED_ROUND_BYTES_MIN: usize = 1 << 20;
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
/// It limits bytes per second. A fixed delay would be too long for producers with few requests in flight, and too short for many. A fixed
/// rate would be too high for a shard that shares its device with many others.
///
/// Each round sets an even pace. The arena's level alone would not do: it falls by a whole round at once, so producers would race and
/// then stand. The level only brakes what the pace has not foreseen.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Brake {
    /// When the last of them is due.
    until: Duration,
    /// The seconds that the last rounds have taken for each byte; 0 before the first.
    device_pace: f64,
    /// When the last round has ended.
    idle_since: Duration,
    /// Seconds for each byte until this round ends.
    pace: f64,
}

impl Brake {
    /// A round begins to write so many bytes of the arena. It sets no pace if the device has rested for as long as the round should take.
    pub(crate) fn begin_round(&mut self, bytes: usize, runs: usize, arena_bytes: usize, now: Duration) {
        let seconds = bytes as f64 * self.device_pace - now.saturating_sub(self.idle_since).as_secs_f64();
        let next_bytes = arena_bytes as f64 * ROUND_SHARE;
        self.pace = if next_bytes >= runs as f64 * PACED_RUN_BYTES_MIN { seconds.max(0.0) / next_bytes } else { 0.0 };
    }

    /// Whether the present round has set a pace. Then the next one must not wait for a quarter of the arena.
    pub(crate) fn has_pace(&self) -> bool {
        self.pace > 0.0
    }

    /// It has written them.
    pub(crate) fn end_round(&mut self, bytes: usize, began: Duration, now: Duration) {
        (self.idle_since, self.pace) = (now, 0.0);
        if bytes >= TIMED_ROUND_BYTES_MIN {
            let timed = now.saturating_sub(began).as_secs_f64() / bytes as f64;
            let weight = if self.device_pace > 0.0 { NEWEST_ROUND_WEIGHT } else { 1.0 };
            self.device_pace += (timed - self.device_pace) * weight;
        }
    }

    /// When to acknowledge a batch that has filled the arena to this share; `None` means at once.
    pub(crate) fn due(&mut self, used_share: f64, bytes: usize, now: impl FnOnce() -> Duration) -> Option<Duration> {
        let is_filling = used_share > FREE_SHARE;
        if !is_filling && !self.has_pace() {
            return None;
        }
        let slowness = (used_share - FREE_SHARE) / (1.0 - used_share).max(f64::EPSILON);
        let pace = self.pace.max(slowness * self.device_pace.max(1.0 / HALFWAY_BYTES_PER_S_MAX));
        let now = now();
        let turn = self.until.max(now);
        self.until = (turn + Duration::from_secs_f64((bytes as f64 * pace).min(BRAKE_MAX.as_secs_f64()))).min(now + BRAKE_MAX);
        // Producers that stay below the pace do not wait.
        Some(if is_filling { self.until } else { turn }).filter(|due| *due > now)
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

    /// What one producer and the device come to.
    #[derive(Debug, Default)]
    struct Played {
        fullest_share: f64,
        /// The share of the time in which the device works.
        busy_share: f64,
        /// The longest wait of a batch, in times that the device needs for one.
        longest_wait: f64,
    }

    /// The producer sends a batch when the last one is acknowledged, and at most at its rate.
    fn play(device_bytes_per_s: f64, producer_bytes_per_s: f64) -> Played {
        const ARENA_BYTES: usize = 32 << 20;
        const BATCH_BYTES: usize = 64 << 10;
        let time_for = |bytes: usize| Duration::from_secs_f64(bytes as f64 / device_bytes_per_s);
        let (mut brake, mut played) = (Brake::default(), Played::default());
        let (mut now, mut began) = (Duration::ZERO, Duration::ZERO);
        let (mut round_bytes, mut waiting_bytes, mut written_bytes, mut is_urgent) = (0, 0, 0, false);
        for batch in 0..20_000 {
            if round_bytes > 0 && now >= began + time_for(round_bytes) {
                brake.end_round(round_bytes, began, began + time_for(round_bytes));
                written_bytes += std::mem::take(&mut round_bytes);
            }
            if round_bytes == 0 && (is_urgent || waiting_bytes >= ARENA_BYTES / 4) {
                (round_bytes, began, is_urgent) = (std::mem::take(&mut waiting_bytes), now, false);
                brake.begin_round(round_bytes, 4, ARENA_BYTES, now);
            }
            waiting_bytes += BATCH_BYTES;
            let share = (round_bytes + waiting_bytes) as f64 / ARENA_BYTES as f64;
            let wait = brake.due(share, BATCH_BYTES, || now).map_or(Duration::ZERO, |due| due - now);
            is_urgent |= !wait.is_zero() && brake.has_pace();
            // The first rounds come before any measurement.
            if batch >= 5_000 {
                played.fullest_share = played.fullest_share.max(share);
                played.longest_wait = played.longest_wait.max(wait.div_duration_f64(time_for(BATCH_BYTES)));
            }
            now += wait.max(Duration::from_secs_f64(BATCH_BYTES as f64 / producer_bytes_per_s));
        }
        Played { busy_share: time_for(written_bytes).div_duration_f64(now), ..played }
    }

    #[test]
    fn a_shard_with_any_share_of_a_device_keeps_it_busy_at_an_even_pace() {
        for device_bytes_per_s in [20e6, 100e6, 400e6] {
            let played = play(device_bytes_per_s, 3e9);
            assert!(
                played.fullest_share < 0.5 && played.busy_share > 0.95 && played.longest_wait < 1.5,
                "{device_bytes_per_s}: {played:?}"
            );
        }
    }

    #[test]
    fn a_producer_that_leaves_the_device_a_quarter_of_its_time_never_waits() {
        for producer_bytes_per_s in [10e6, 200e6, 300e6] {
            assert_eq!(play(400e6, producer_bytes_per_s).longest_wait, 0.0, "{producer_bytes_per_s} B/s");
        }
    }

    #[test]
    fn a_round_of_many_logs_sets_no_pace() {
        let has_pace = |runs| {
            let (mut brake, now) = (Brake::default(), Duration::from_millis(50));
            brake.end_round(8 << 20, Duration::ZERO, now);
            brake.begin_round(8 << 20, runs, 32 << 20, now);
            brake.has_pace()
        };
        assert_eq!([1, 6, 7, 100].map(has_pace), [true, true, false, false]);
    }

    #[test]
    fn small_and_instant_rounds_do_not_slow_producers_down() {
        for (bytes, took) in [(100_000, Duration::from_secs(1)), (8 << 20, Duration::ZERO)] {
            let mut brake = Brake::default();
            brake.end_round(bytes, Duration::ZERO, took);
            brake.begin_round(8 << 20, 4, 32 << 20, took);
            assert_eq!(
                [0.4, 0.4, 0.75].map(|share| brake.due(share, 100_000, || took)),
                [None, None, Some(took + Duration::from_micros(250))]
            );
        }
    }
}
