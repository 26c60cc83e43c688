//! `Waits`: learns the 99th percentile of the waits of a shard's requests, which stands in for a latency objective. Pure.

/// The part of the requests that may be slow.
pub(super) const SLOW_PART: f64 = 0.01;
/// The percentile is that of the last two periods of at least this time and this number of requests.
const PERIOD: (u64, u32) = (5_000_000, 100);
/// No shorter wait is slow.
const SLOW_MIN_US: u64 = 1_000;
/// Waits are counted in steps of an eighth, up to 2^30 microseconds.
const BUCKETS: usize = 8 * 28;

/// How long the requests of a shard usually wait.
pub(super) struct Waits {
    /// Of the current period and of the one before.
    counts: [[u32; BUCKETS]; 2],
    in_period: u32,
    period_began_us: u64,
    slow_above_us: Option<u64>,
}

impl Waits {
    pub(super) fn new() -> Waits {
        Waits { counts: [[0; BUCKETS]; 2], in_period: 0, period_began_us: 0, slow_above_us: None }
    }

    /// True if this wait is slow. It counts as a usual one if `learns` is set, or while too few are known.
    pub(super) fn note(&mut self, wait_us: u64, learns: bool, now_us: u64) -> bool {
        if learns || self.slow_above_us.is_none() {
            let wait_us = wait_us.clamp(8, (1 << 30) - 1);
            let shift = wait_us.ilog2() - 3;
            self.counts[0][8 * shift as usize + (wait_us >> shift) as usize - 8] += 1;
            self.in_period += 1;
            if self.in_period >= PERIOD.1 && now_us - self.period_began_us >= PERIOD.0 {
                self.slow_above_us = Some((self.percentile_us() * 9 / 8).max(SLOW_MIN_US));
                (self.counts, self.in_period, self.period_began_us) = ([[0; BUCKETS], self.counts[0]], 0, now_us);
            }
        }
        self.slow_above_us.is_some_and(|limit| wait_us > limit)
    }

    fn percentile_us(&self) -> u64 {
        let count = |bucket: usize| u64::from(self.counts[0][bucket]) + u64::from(self.counts[1][bucket]);
        let (all, mut above) = ((0..BUCKETS).map(count).sum::<u64>(), 0);
        let bucket = (0..BUCKETS).rev().find(|bucket| {
            above += count(*bucket);
            above as f64 > all as f64 * SLOW_PART
        });
        bucket.map_or(0, |bucket| (bucket as u64 % 8 + 9) << (bucket / 8))
    }
}
