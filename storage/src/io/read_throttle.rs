//! Makes reads of old records wait for journal writes to their disk, as long as their thread is ahead of the minimum rate that
//! consumers of old records
//! are guaranteed. That rate grows with the producers', so that a consumer which has fallen behind can catch up.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::{Journals, in_flight, read_rate};
use crate::limits::{
    READ_ALONE_AFTER, READ_GIVES_WAY_MAX, READ_GIVES_WAY_STEP, READ_PIECE_ALONE_BYTES, READ_PIECE_BYTES, READ_PIECE_EVERY,
};

/// Locked a few times a second by each busy shard, and for each piece by the threads that read.
static BUSIEST: Mutex<Busiest> = Mutex::new(Busiest(None));

/// The bytes per second that the busiest shard has lately appended, and when.
#[derive(Debug)]
struct Busiest(Option<(u64, Instant)>);

impl Busiest {
    const KEPT: Duration = Duration::from_secs(1);

    fn note(&mut self, rate: u64, now: Instant) {
        if rate >= self.rate(now) {
            self.0 = Some((rate, now));
        }
    }

    fn rate(&self, now: Instant) -> u64 {
        self.0.filter(|(_, at)| now < *at + Busiest::KEPT).map_or(0, |(rate, _)| rate)
    }
}

/// A shard has appended so many bytes in this time.
pub(crate) fn note_appended(bytes: u64, time: Duration) {
    BUSIEST.lock().unwrap_or_else(PoisonError::into_inner).note((bytes as f64 / time.as_secs_f64()) as u64, Instant::now());
}

/// See [`Busiest`].
pub(super) fn producers_rate(now: Instant) -> u64 {
    BUSIEST.lock().unwrap_or_else(PoisonError::into_inner).rate(now)
}

/// Beside producers of this rate: one and a half times what they write between two pieces, within the usual sizes.
fn piece_beside(rate: u64) -> u64 {
    let written = (rate as f64 * READ_PIECE_EVERY.as_secs_f64()) as u64 * 3 / 2;
    (written - written % READ_PIECE_BYTES).clamp(READ_PIECE_BYTES, READ_PIECE_ALONE_BYTES)
}

/// The waiting time of one thread. Every piece it reads earns some waiting time for the next ones. So a single slow write is waited for,
/// while a producer that never pauses still leaves the thread one piece per [`READ_PIECE_EVERY`].
#[derive(Clone, Copy, Debug)]
pub struct ReadThrottle {
    /// Latest start of the next piece.
    due: Instant,
}

impl ReadThrottle {
    /// Starts without earned waiting time.
    pub fn new(now: Instant) -> ReadThrottle {
        ReadThrottle { due: now }
    }

    /// Starts a new window. Idle time neither earns nor costs waiting time.
    pub fn window(&mut self, now: Instant) {
        self.due = self.due.max(now + READ_PIECE_EVERY);
    }

    /// Size of the next piece on the disk of these journals. It is larger while nobody produces there.
    pub fn piece_bytes(journals: &Journals) -> usize {
        let is_alone = journals.has_rested(READ_ALONE_AFTER, in_flight::now_ms());
        (if is_alone { READ_PIECE_ALONE_BYTES } else { piece_beside(producers_rate(Instant::now())) }) as usize
    }

    /// How long the next piece may still wait.
    pub fn left(&self, now: Instant) -> Duration {
        self.due.saturating_duration_since(now)
    }

    /// Records the start of a piece. Starting it early earns waiting time, up to [`READ_GIVES_WAY_MAX`].
    pub fn begun(&mut self, now: Instant) {
        self.due = (self.due.max(now) + READ_PIECE_EVERY).min(now + READ_GIVES_WAY_MAX);
    }

    /// Starts a piece of `bytes` bytes. Waits first while these journals have writes or flushes in flight, as long as the thread may,
    /// because producers wait for them and the device would complete requests that it already has before them.
    #[allow(clippy::disallowed_methods, reason = "on a thread of its own, never on a shard")]
    pub fn give_way(&mut self, journals: &Journals, bytes: u64) {
        std::thread::sleep(read_rate::turn(bytes).saturating_duration_since(Instant::now()));
        self.give_way_to(|| journals.in_flight());
    }

    #[allow(clippy::disallowed_methods, reason = "on a thread of its own, never on a shard")]
    fn give_way_to(&mut self, writes: impl Fn() -> usize) {
        while writes() > 0 && !self.left(Instant::now()).is_zero() {
            std::thread::sleep(READ_GIVES_WAY_STEP);
        }
        self.begun(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts pieces and returns the start times. Each piece starts as late as allowed, but before `busy_from` as soon as the device is
    /// done.
    fn pieces(count: u32, device: Duration, busy_from: u32) -> Vec<Duration> {
        let start = Instant::now();
        let mut now = start;
        let mut throttle = ReadThrottle::new(now);
        throttle.window(now);
        (0..count)
            .map(|n| {
                now += if n < busy_from { Duration::ZERO } else { throttle.left(now) };
                throttle.begun(now);
                let at = now - start;
                now += device;
                at
            })
            .collect()
    }

    #[test]
    fn a_journal_that_never_pauses_leaves_a_piece_in_each_interval() {
        let at = pieces(100, Duration::from_micros(200), 0);
        assert_eq!(at[0], READ_PIECE_EVERY);
        assert!(at.windows(2).all(|pair| pair[1] - pair[0] == READ_PIECE_EVERY), "{at:?}");
    }

    #[test]
    fn pieces_that_did_not_have_to_wait_earn_a_longer_wait_once() {
        let device = Duration::from_micros(200);
        let at = pieces(200, device, 150);
        assert_eq!(at[150] - at[149], READ_GIVES_WAY_MAX, "all that can be earned");
        assert_eq!(at[151] - at[150], READ_PIECE_EVERY, "and it is spent");
        let few = pieces(20, device, 4);
        assert_eq!(few[4], 5 * READ_PIECE_EVERY, "what four pieces earned and the first interval");
    }

    #[test]
    fn a_piece_waits_for_the_journal_but_not_for_ever() {
        let looks = std::cell::Cell::new(3_usize);
        let mut throttle = ReadThrottle::new(Instant::now() + Duration::from_secs(600));
        throttle.give_way_to(|| looks.replace(looks.get().wrapping_sub(1)));
        assert_eq!(looks.get(), usize::MAX, "it goes on as soon as no write is in flight");
        let began = Instant::now();
        ReadThrottle::new(began + Duration::from_millis(5)).give_way_to(|| 1);
        assert!(began.elapsed() >= Duration::from_millis(5));
    }

    #[test]
    fn reads_of_a_disk_whose_journals_rest_take_large_pieces_and_wait_for_no_other_disk() {
        // No real device has these numbers.
        let [busy, idle] = [u64::MAX - 2, u64::MAX - 3].map(Journals::on_device);
        let _writing = busy.begin();
        assert_eq!(ReadThrottle::piece_bytes(idle) as u64, READ_PIECE_ALONE_BYTES);
        let mut throttle = ReadThrottle::new(Instant::now() + Duration::from_secs(600));
        throttle.give_way(idle, 1);
        assert!(!throttle.left(Instant::now() - READ_GIVES_WAY_MAX).is_zero());
    }

    #[test]
    fn a_reader_gets_more_than_the_busiest_shard_takes() {
        assert_eq!([0, 80, 100, 300, 5000].map(|rate| piece_beside(rate * 1_000_000) >> 10), [128, 128, 256, 768, 1280]);
        let (start, mut busiest) = (Instant::now(), Busiest(None));
        let rates = [(700, 0), (5, 100), (600, 999), (5, 1000), (600, 1001)].map(|(rate, ms)| {
            let now = start + Duration::from_millis(ms);
            busiest.note(rate, now);
            busiest.rate(now)
        });
        assert_eq!(rates, [700, 700, 700, 5, 600]);
    }

    #[test]
    fn idle_time_earns_nothing() {
        let start = Instant::now();
        let mut throttle = ReadThrottle::new(start);
        let later = start + Duration::from_secs(60);
        assert_eq!(throttle.left(later), Duration::ZERO);
        throttle.window(later);
        assert_eq!(throttle.left(later), READ_PIECE_EVERY);
        throttle.begun(later);
        throttle.window(later);
        assert_eq!(throttle.left(later), 2 * READ_PIECE_EVERY, "a next window keeps what was earned");
    }
}
