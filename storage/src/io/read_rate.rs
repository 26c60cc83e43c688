//! Limits the rate at which old records are read from the disk while producers are active, to the CPU time that the machine grants.
//!
//! A virtual machine or container that uses more CPU than it is granted is stopped for 3 to 30 ms at a time, which delays all waiting
//! producers. Reading old records can use less. All threads of the process that read old records share this limit; `lost_cpu` measures the
//! lost time. It also tells journals and senders when a backlog is being read beside producers.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::{JournalIo, lost_cpu};
use crate::limits::{
    READ_BUSY_BYTES, READ_BUSY_FOR, READ_RATE_CHECK_EVERY, READ_RATE_GROWTH, READ_RATE_KEPT, READ_RATE_LEAST, READ_RATE_LEAST_PER_CPU,
    READ_RATE_LOST_MAX, READ_RATE_LOST_PART, READ_RATE_MOST, READ_RATE_SETTLES,
};

static RATE: Mutex<Option<ReadRate>> = Mutex::new(None);
static START: LazyLock<Instant> = LazyLock::new(Instant::now);
/// In milliseconds since `START`.
static BUSY_UNTIL: AtomicU64 = AtomicU64::new(0);

/// Whether the process has lately read many old records while producers were active. Takes no lock.
pub fn backlog_meets_producers() -> bool {
    (START.elapsed().as_millis() as u64) < BUSY_UNTIL.load(Ordering::Relaxed)
}

/// Returns when the process may read the next `bytes` bytes of old records, and counts them as read.
pub(super) fn turn(bytes: u64) -> Instant {
    let now = Instant::now();
    let mut rate = RATE.lock().unwrap_or_else(PoisonError::into_inner);
    let rate = rate.get_or_insert_with(|| ReadRate::new(now, lost_cpu::so_far(), JournalIo::begun()).for_cpus(lost_cpu::cpus()));
    if rate.needs_check(now) {
        rate.check(now, lost_cpu::so_far(), JournalIo::begun());
    }
    if rate.meets_first_write(JournalIo::begun()) || rate.becomes_busy_with(bytes) {
        BUSY_UNTIL.store((START.elapsed() + READ_BUSY_FOR).as_millis() as u64, Ordering::Relaxed);
    }
    // Below the producers' rate no consumer could catch up.
    rate.limit = rate.limit.map(|limit| limit.max(2 * super::read_throttle::producers_rate(now)));
    rate.turn(now, bytes)
}

/// The limit and the measurements behind it.
#[derive(Debug)]
struct ReadRate {
    /// Bytes per second; `None` until CPU time was lost. Kept while no producer is active, and during pauses of up to [`READ_RATE_KEPT`],
    /// because a measured limit stays valid for a while.
    limit: Option<u64>,
    /// The lowest limit.
    least: u64,
    /// Lost time beyond the part that is allowed. It adds up over checks, because the kernel counts steal in steps of 10 ms.
    excess: Duration,
    /// A producer was active since the last check but one, so the limit applies.
    produced: bool,
    /// Earliest start of the next piece.
    next: Instant,
    /// The last check: its time, and the total lost CPU time and journal writes and flushes at that time.
    last_check: (Instant, Duration, u64),
    /// When the limit was last lowered. The effect is visible only after a while.
    lowered: Instant,
    /// Bytes read since the last check.
    read: u64,
    /// Bytes read between the last two checks.
    read_before: u64,
}

impl ReadRate {
    fn new(now: Instant, lost: Duration, journal: u64) -> ReadRate {
        ReadRate {
            limit: None,
            least: READ_RATE_LEAST,
            excess: Duration::ZERO,
            produced: false,
            next: now,
            last_check: (now, lost, journal),
            lowered: now,
            read: 0,
            read_before: 0,
        }
    }

    fn for_cpus(self, cpus: u64) -> ReadRate {
        ReadRate { least: self.least.max(cpus * READ_RATE_LEAST_PER_CPU), ..self }
    }

    /// Notices a producer that begins between two checks. True if a backlog is being read then.
    fn meets_first_write(&mut self, journal: u64) -> bool {
        let is_first = !self.produced && journal > self.last_check.2;
        self.produced |= is_first;
        is_first && self.read.max(self.read_before) > READ_BUSY_BYTES
    }

    /// True at most once between two checks.
    fn becomes_busy_with(&self, bytes: u64) -> bool {
        self.produced && (self.read..self.read + bytes).contains(&READ_BUSY_BYTES)
    }

    fn needs_check(&self, now: Instant) -> bool {
        now.duration_since(self.last_check.0) >= READ_RATE_CHECK_EVERY
    }

    /// Adjusts the limit to the CPU time lost since the last check. If that was too long ago, the limit is dropped.
    fn check(&mut self, now: Instant, lost: Duration, journal: u64) {
        let (before, lost_before, journal_before) = self.last_check;
        let took = now.duration_since(before);
        self.produced = journal > journal_before;
        let since_lowered = now.duration_since(self.lowered);
        let counts = self.produced && took < READ_RATE_SETTLES && (self.limit.is_none() || since_lowered >= READ_RATE_SETTLES);
        let excess = self.excess.saturating_sub(took / READ_RATE_LOST_PART) + lost.saturating_sub(lost_before);
        self.excess = if counts { excess } else { Duration::ZERO };
        if self.excess > READ_RATE_LOST_MAX {
            let rate = (self.read as f64 / took.as_secs_f64()) as u64;
            let lower = self.limit.map_or(rate / 2, |limit| limit.min(rate) / 4 * 3);
            (self.limit, self.lowered, self.excess) = (Some(lower.max(self.least)), now, Duration::ZERO);
        } else if took > READ_RATE_KEPT {
            self.limit = None;
        } else {
            // A long pause does not prove that the machine grants more.
            let tried = took.min(READ_RATE_SETTLES).as_secs_f64();
            let grown = self.limit.map(|limit| limit + (limit as f64 * READ_RATE_GROWTH * tried) as u64);
            self.limit = grown.filter(|limit| *limit < READ_RATE_MOST);
        }
        (self.last_check, self.read_before, self.read) = ((now, lost, journal), self.read, 0);
    }

    fn turn(&mut self, now: Instant, bytes: u64) -> Instant {
        self.read += bytes;
        let Some(limit) = self.limit.filter(|_| self.produced) else { return now };
        let at = self.next.max(now);
        self.next = at + Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / limit);
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fast_reader_beside_producers_makes_the_process_busy() {
        let times_busy = |journal_writes, pieces| {
            let now = Instant::now();
            let mut rate = ReadRate::new(now, Duration::ZERO, 0);
            rate.check(now, Duration::ZERO, journal_writes);
            (0..pieces).filter(|_| (rate.becomes_busy_with(100_000), rate.turn(now, 100_000)).0).count()
        };
        assert_eq!([times_busy(1, 500), times_busy(1, 30), times_busy(0, 500)], [1, 0, 0]);
    }

    #[test]
    fn a_producer_that_begins_beside_a_reader_does_not_wait_for_the_next_check() {
        for (read, is_backlog) in [(50_000_000, true), (100_000, false)] {
            let now = Instant::now();
            let mut rate = ReadRate { limit: Some(READ_RATE_LEAST), read, ..ReadRate::new(now, Duration::ZERO, 7) };
            rate.check(now, Duration::ZERO, 7);
            let steps = [7, 7, 8, 9].map(|journal| (rate.meets_first_write(journal), rate.turn(now, PIECE) > now));
            assert_eq!(steps, [(false, false), (false, false), (is_backlog, false), (false, true)]);
        }
    }

    const PIECE: u64 = 128 * 1024;

    /// Simulates a machine that loses 30 ms in every 100 ms in which more than `granted` bytes per second are read, at most one GB/s.
    /// Returns the bytes read in each second, and the number of 100 ms intervals with losses.
    fn reads(seconds: u64, granted: u64, produces: impl Fn(u64) -> bool) -> (Vec<u64>, u32) {
        let start = Instant::now();
        let (mut now, mut rate) = (start, ReadRate::new(start, Duration::ZERO, 0));
        let (mut lost, mut journal, mut lossy) = (Duration::ZERO, 0, 0);
        let mut read = vec![0; seconds as usize];
        let (mut period, mut in_period) = (0, 0);
        loop {
            let at = now.duration_since(start);
            if at.as_secs() >= seconds {
                return (read, lossy);
            }
            if at.as_millis() / 100 != period {
                if in_period > granted / 10 {
                    (lost, lossy) = (lost + Duration::from_millis(30), lossy + 1);
                }
                (period, in_period) = (at.as_millis() / 100, 0);
            }
            if produces(at.as_secs()) {
                journal += 1;
            }
            if rate.needs_check(now) {
                rate.check(now, lost, journal);
            }
            now = rate.turn(now, PIECE) + Duration::from_nanos(PIECE);
            (read[at.as_secs() as usize], in_period) = (read[at.as_secs() as usize] + PIECE, in_period + PIECE);
        }
    }

    #[test]
    fn beside_producers_no_more_is_read_than_the_machine_gives_cpu_time_for() {
        let (read, lossy) = reads(60, 500_000_000, |_| true);
        assert!(lossy <= 20, "lost in {lossy} of 600 periods");
        assert!(read[5..].iter().all(|bytes| (280_000_000..520_000_000).contains(bytes)), "{read:?}");
        let (read, _) = reads(20, 0, |_| true);
        assert!(read[2..].iter().all(|bytes| *bytes > READ_RATE_LEAST * 9 / 10), "whatever is lost: {read:?}");
    }

    #[test]
    fn where_nothing_is_lost_or_nobody_produces_there_is_no_limit() {
        let (read, _) = reads(5, u64::MAX, |_| true);
        assert!(read.iter().all(|bytes| *bytes > 990_000_000), "{read:?}");
        let (read, _) = reads(15, 500_000_000, |second| (5..10).contains(&second));
        assert!(read[1..5].iter().chain(&read[11..]).all(|bytes| *bytes > 990_000_000), "{read:?}");
        assert!(read[6..10].iter().all(|bytes| *bytes < 520_000_000), "{read:?}");
    }

    /// The limit in MB/s after each check, for a reader that could read 1,600. Every so many checks one step of steal on two CPUs is lost.
    fn limits(cpus: u64, lossy_every: u32) -> Vec<Option<u64>> {
        let start = Instant::now();
        let mut rate = ReadRate::new(start, Duration::ZERO, 0).for_cpus(cpus);
        let check = |number: u32| {
            rate.read = 80_000_000;
            rate.check(start + READ_RATE_CHECK_EVERY * number, Duration::from_millis(5) * (number / lossy_every), number.into());
            rate.limit.map(|limit| limit / 100_000_000 * 100)
        };
        (1..=200).map(check).collect()
    }

    #[test]
    fn small_losses_add_up_unless_they_are_rare() {
        let often = limits(2, 2);
        assert_eq!([often[2], often[3], often[9], often[15], often[199]], [None, Some(800), Some(600), Some(400), Some(200)]);
        assert_eq!(limits(2, 11), [None; 200]);
    }

    #[test]
    fn a_larger_host_keeps_a_higher_rate_whatever_it_loses() {
        assert_eq!(limits(32, 1).into_iter().flatten().min(), Some(3_200));
    }

    #[test]
    fn what_was_lost_during_a_pause_is_not_laid_to_reading() {
        let start = Instant::now();
        let mut rate = ReadRate::new(start, Duration::ZERO, 0);
        rate.check(start + Duration::from_secs(5), Duration::from_secs(1), 100);
        assert_eq!(rate.limit, None);
        rate.check(start + Duration::from_millis(5_050), Duration::from_millis(1_030), 200);
        assert_eq!(rate.limit, Some(READ_RATE_LEAST));
        rate.check(start + Duration::from_secs(30), Duration::from_secs(9), 300);
        assert!(rate.limit.is_some_and(|limit| limit < READ_RATE_LEAST * 101 / 100), "a pause is no proof either way: {rate:?}");
        rate.check(start + Duration::from_secs(120), Duration::from_secs(9), 400);
        assert_eq!(rate.limit, None);
    }
}
