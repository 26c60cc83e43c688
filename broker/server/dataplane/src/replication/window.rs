//! `Window`: the answers of a replica connection that the follower has not confirmed, and whether another may follow them. Pure.
//!
//! A few answers may always be open. That is enough on a short link, where a lower number lets a slow follower get fewer and larger ones.
//! On a long link the window counts bytes: a multiple of what was confirmed in the last round trip. Caller: `session_state.rs`.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

use super::messages::ANSWERS_AHEAD_MAX;

/// A link with a shorter round trip is short.
const LONG_FROM_US: u64 = 500;
/// Time between two questions to the kernel.
const MEASURED_EVERY_US: u64 = 100_000;
/// TCP doubles its own window in each round trip, and a count over whole round trips lags behind that.
const GROWTH: u64 = 3;
/// Replicas in sync get this many bytes per second without having shown that they need them, so that a burst waits only once.
const PRESUMED_RATE: u64 = 16_000_000;
/// What an answer counts besides its records, so that the number of small ones has a bound too.
const ANSWER_OVERHEAD_BYTES: u64 = 1 << 10;

/// The unconfirmed bytes of all connections of a shard, which lie in the kernel's buffers. At the limit, no window is wider than that of a
/// short link.
#[derive(Debug, Default)]
pub(super) struct ShardWindows {
    open_bytes: Cell<u64>,
    open_bytes_max: u64,
}

impl ShardWindows {
    pub(super) fn new(open_bytes_max: u64) -> Rc<ShardWindows> {
        Rc::new(ShardWindows { open_bytes: Cell::new(0), open_bytes_max })
    }
}

/// See the head of the file.
#[derive(Debug, Default)]
pub(super) struct Window {
    shard: Rc<ShardWindows>,
    /// The bytes of each open answer, oldest first, and their sum.
    open: VecDeque<u64>,
    open_bytes: u64,
    /// 0 for a short link.
    round_trip_us: u64,
    measure_at_us: u64,
    /// Bytes that were confirmed since `period_began_us`, and in the round trip before that.
    confirmed: u64,
    confirmed_before: u64,
    period_began_us: u64,
}

impl Window {
    pub(super) fn new(shard: Rc<ShardWindows>) -> Window {
        let mut window = Window::default();
        window.shard = shard;
        window
    }

    pub(super) fn round_trip_us(&self) -> u64 {
        self.round_trip_us
    }

    /// Asks for the round trip, if the window is filling. It has to be that of the network alone: one that includes the follower's queue
    /// would grow with the window.
    pub(super) fn measure(&mut self, round_trip_us: impl FnOnce() -> Option<u64>, now_us: u64) {
        if self.open.len() as u64 >= ANSWERS_AHEAD_MAX / 2 && now_us >= self.measure_at_us {
            self.measure_at_us = now_us + MEASURED_EVERY_US;
            self.round_trip_us = round_trip_us().filter(|us| *us >= LONG_FROM_US).unwrap_or(0);
        }
    }

    /// True if an answer for replicas in sync may be sent.
    pub(super) fn has_room(&self) -> bool {
        (self.open.len() as u64) < ANSWERS_AHEAD_MAX || self.has_room_for(PRESUMED_RATE * self.round_trip_us / 1_000_000)
    }

    /// The same for replicas that catch up, which leave some to the others.
    pub(super) fn has_room_to_catch_up(&self) -> bool {
        (self.open.len() as u64) < ANSWERS_AHEAD_MAX / 2 || self.has_room_for(0)
    }

    fn has_room_for(&self, presumed_bytes: u64) -> bool {
        let bytes_max = presumed_bytes + GROWTH * self.confirmed.max(self.confirmed_before);
        self.round_trip_us > 0 && self.open_bytes < bytes_max && self.shard.open_bytes.get() < self.shard.open_bytes_max
    }

    /// Counts an answer with so many bytes of records.
    pub(super) fn sent(&mut self, record_bytes: u64) {
        let bytes = record_bytes + ANSWER_OVERHEAD_BYTES;
        self.open.push_back(bytes);
        self.open_bytes += bytes;
        self.shard.open_bytes.update(|open| open + bytes);
    }

    /// Takes the confirmation of so many open answers.
    pub(super) fn confirm(&mut self, answers: usize, now_us: u64) {
        let bytes: u64 = self.open.drain(..answers).sum();
        self.open_bytes -= bytes;
        self.shard.open_bytes.update(|open| open - bytes);
        let period_us = now_us.saturating_sub(self.period_began_us);
        if period_us >= self.round_trip_us {
            // After a pause the old rate says nothing, and a throttled replica would get it as one burst.
            self.confirmed_before = if period_us < 3 * self.round_trip_us { self.confirmed } else { 0 };
            self.confirmed = 0;
            self.period_began_us = now_us;
        }
        self.confirmed += bytes;
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        self.shard.open_bytes.update(|open| open - self.open_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The answers of this size that a copy has open in each of its first round trips.
    fn copy(window: &mut Window, round_trip_us: u64, answer_bytes: u64) -> [usize; 6] {
        std::array::from_fn(|trip| {
            while window.has_room_to_catch_up() {
                window.sent(answer_bytes - ANSWER_OVERHEAD_BYTES);
            }
            let (open, now_us) = (window.open.len(), (trip as u64 + 1) * round_trip_us);
            window.measure(|| Some(round_trip_us), now_us);
            window.confirm(open, now_us);
            open
        })
    }

    #[test]
    fn a_copy_widens_its_window_only_on_a_long_link_and_within_the_memory_of_its_shard() {
        let shard = ShardWindows::new(64 * MIB);
        assert_eq!(copy(&mut Window::new(Rc::clone(&shard)), 100, MIB), [4; 6]);
        assert_eq!(copy(&mut Window::new(Rc::clone(&shard)), 80_000, MIB), [4, 12, 36, 64, 64, 64]);
        let mut other = Window::new(Rc::clone(&shard));
        other.sent(64 * MIB);
        assert_eq!(copy(&mut Window::new(Rc::clone(&shard)), 80_000, MIB), [4; 6]);
        drop(other);
        assert_eq!(shard.open_bytes.get(), 0);
    }

    #[test]
    fn small_answers_on_a_long_link_wait_for_no_confirmation() {
        let mut window = Window::new(ShardWindows::new(64 * MIB));
        (0..ANSWERS_AHEAD_MAX).for_each(|_| window.sent(100));
        assert!(!window.has_room());
        window.measure(|| Some(30_000), 0);
        let more = std::iter::from_fn(|| window.has_room().then(|| window.sent(100))).count();
        assert_eq!((more, window.has_room_to_catch_up()), (420, false));
    }

    #[test]
    fn the_window_closes_when_the_follower_slows_down_or_pauses() {
        for pause_us in [80_000, 1_000_000] {
            let mut window = Window::new(ShardWindows::new(64 * MIB));
            copy(&mut window, 80_000, MIB);
            for step in 1..=2 {
                window.confirm(0, 480_000 + step * pause_us);
            }
            (0..4).for_each(|_| window.sent(MIB));
            assert!(!window.has_room_to_catch_up(), "{window:?}");
        }
    }
}
