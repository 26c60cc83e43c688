//! The pace at which a leader sends old records to replicas that catch up, so that its producers hardly notice them. Pure.
//!
//! While nothing is copied, [`Waits`] learns the 99th percentile of the producers' waits. During a copy, [`Rate`] rises as long as fewer
//! than one request in a hundred waits clearly longer than that, and falls otherwise. This covers whatever the copy competes for, on this
//! node or another: CPU, disk or network. [`Allowance`] turns the rate into pieces for one connection.

/// Bytes per second of a connection: at the beginning, at least, and at most. New records of the same partitions come on top.
const RATE: (f64, f64, f64) = (8e6, 2e6, 1e9);
/// A node has the rate of so many connections, however many shards it has. If more catch up, they share it.
pub(super) const NODE_CONNECTIONS: u64 = 2;
/// Without slow requests the rate doubles in this time.
const DOUBLES_IN_US: f64 = 3e6;
/// The part of the requests that may be slow.
const SLOW_PART: f64 = 0.01;
/// Shortest time between two changes of the rate.
const STEP_US: u64 = 100_000;
/// After this time without a copy, the rate begins anew and waits are learned again. After it without producers, there is no limit.
pub(super) const IDLE_US: u64 = 5_000_000;
/// If even the least rate seems to harm for this long, the load has changed, and waits are learned again.
const STUCK_US: u64 = 60_000_000;
/// The percentile is that of the last two periods of at least this time and this number of requests.
const PERIOD: (u64, u32) = (5_000_000, 100);
/// No shorter wait is slow.
const SLOW_MIN_US: u64 = 1_000;
/// Waits are counted in steps of an eighth, up to 2^30 microseconds.
const BUCKETS: usize = 8 * 28;

/// Smallest piece that is sent, unless less is missing.
pub(super) const PACED_BYTES: u32 = 128 << 10;
/// Most bytes that a connection saves up from its rate, and from new records.
const SAVED_MAX: (i64, i64) = (512 << 10, 64 << 20);

/// Numbers of produce requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Requests {
    pub(super) all: u64,
    pub(super) slow: u64,
}

/// How long the produce requests of a shard usually wait.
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

/// The rate of a shard's connections.
#[derive(Default)]
pub(super) struct Rate {
    /// It may fall below the least rate, so that a burst of slow requests is remembered for a while.
    level: f64,
    /// The time of the last change, and the node's requests until then.
    changed: Option<(u64, Requests)>,
    above_least_us: u64,
}

impl Rate {
    /// Bytes per second. `requests` are all that the node has had.
    pub(super) fn get(&mut self, requests: Requests, now_us: u64) -> u64 {
        match self.changed {
            Some((at_us, _)) if now_us - at_us < STEP_US => return self.level.max(RATE.1) as u64,
            Some((at_us, before)) if now_us - at_us < IDLE_US => {
                let slow_part = (requests.slow - before.slow) as f64 / (requests.all - before.all).max(1) as f64;
                let doublings = (now_us - at_us) as f64 / DOUBLES_IN_US * (1.0 - slow_part / SLOW_PART);
                self.level = (self.level * doublings.max(-3.0).exp2()).clamp(RATE.1 / 4.0, RATE.2);
            }
            _ => self.level = RATE.0,
        }
        assert!((RATE.1 / 4.0..=RATE.2).contains(&self.level), "replicas catch up at {} bytes per second", self.level);
        self.changed = Some((now_us, requests));
        if self.level > RATE.1 {
            self.above_least_us = now_us;
        }
        self.level.max(RATE.1) as u64
    }

    /// True if the waits that were learned no longer fit.
    pub(super) fn is_stuck(&self, now_us: u64) -> bool {
        now_us - self.above_least_us >= STUCK_US
    }
}

/// The bytes that one connection may send to replicas that catch up.
#[derive(Default)]
pub(super) struct Allowance {
    /// Bytes per second; `None` for no limit.
    rate: Option<u64>,
    bytes: i64,
    at_us: u64,
}

impl Allowance {
    /// Adds what the rate has allowed until now, and goes on with another one.
    pub(super) fn set_rate(&mut self, rate: Option<u64>, now_us: u64) {
        let earned = self.rate.map_or(0, |rate| rate * (now_us - self.at_us).min(1_000_000) / 1_000_000) as i64;
        (self.rate, self.bytes, self.at_us) = (rate, (self.bytes + earned).min(self.bytes.max(SAVED_MAX.0)), now_us);
        assert!(self.bytes <= SAVED_MAX.1, "a connection has saved up {} bytes", self.bytes);
    }

    /// Counts bytes that were sent, and those by which their log has grown meanwhile. So a copy ends, however much is produced.
    pub(super) fn spend(&mut self, sent: u32, grown: u64) {
        if self.rate.is_some() {
            self.bytes = (self.bytes.saturating_add_unsigned(grown) - i64::from(sent)).min(SAVED_MAX.1);
        }
    }

    pub(super) fn is_limited(&self) -> bool {
        self.rate.is_some()
    }

    /// When the next piece is allowed.
    pub(super) fn due_us(&self) -> u64 {
        match (self.rate, u64::try_from(i64::from(PACED_BYTES) - self.bytes)) {
            (Some(rate), Ok(missing @ 1..)) => self.at_us + (missing * 1_000_000).div_ceil(rate).min(1_000_000),
            _ => 0,
        }
    }

    /// The size of that piece.
    pub(super) fn piece(&self, most: u32) -> u32 {
        self.rate.map_or(most, |_| self.bytes.clamp(PACED_BYTES.into(), most.into()) as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Copies for 100 s beside 1,000 requests a second, each of which waits as `wait_us` says for its number and the rate. Returns the
    /// megabytes that were copied and the 99th percentile.
    fn copy(wait_us: impl Fn(u64, u64) -> u64) -> (u64, u64) {
        let (mut waits, mut rate, mut requests) = (Waits::new(), Rate::default(), Requests::default());
        let (mut bytes, mut seen) = (0, Vec::new());
        for ms in 0..120_000 {
            let (copies, now_us) = (ms >= 20_000, ms * 1_000);
            let bytes_per_second = if copies { rate.get(requests, now_us) } else { 0 };
            let wait_us = wait_us(ms.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32, bytes_per_second);
            requests = Requests { all: requests.all + 1, slow: requests.slow + u64::from(waits.note(wait_us, !copies, now_us)) };
            bytes += bytes_per_second / 1_000;
            seen.extend(copies.then_some(wait_us));
        }
        seen.sort_unstable();
        (bytes / 1_000_000, seen[seen.len() * 99 / 100])
    }

    #[test]
    fn the_rate_finds_what_the_producers_can_bear() {
        let usual = |number: u64| 2_000 + number % 2_000;
        assert!(copy(|number, _| usual(number)).0 > 70_000, "a copy that harms nobody");
        // Each 50 MB/s delay one more request in a hundred.
        let (megabytes, p99) = copy(|number, rate| usual(number) + if number / 2_000 % 5_000 < rate / 1_000_000 { 20_000 } else { 0 });
        assert!((3_500..5_500).contains(&megabytes) && p99 < 6_000, "{megabytes} MB, {p99} us");
        assert!((200..250).contains(&copy(|number, rate| usual(number) + rate.min(50_000)).0), "a copy that always harms goes on");
    }

    #[test]
    fn new_records_come_on_top_of_the_rate() {
        let mut allowance = Allowance::default();
        allowance.set_rate(Some(u64::from(PACED_BYTES) * 10), 0);
        assert_eq!(allowance.due_us(), 100_000);
        allowance.set_rate(Some(u64::from(PACED_BYTES) * 10), 100_000);
        assert_eq!((allowance.due_us(), allowance.piece(1 << 20)), (0, PACED_BYTES));
        allowance.spend(PACED_BYTES, u64::from(PACED_BYTES) * 2);
        assert_eq!((allowance.due_us(), allowance.piece(1 << 20)), (0, 2 * PACED_BYTES));
        allowance.spend(3 * PACED_BYTES, 0);
        assert_eq!(allowance.due_us(), 300_000);
        allowance.set_rate(None, 100_000);
        assert_eq!((allowance.due_us(), allowance.piece(1 << 20)), (0, 1 << 20));
    }
}
