//! The times in which this thread's shard could notice no event, so that a request's wait is not blamed on the disk or a follower.
//!
//! A hold is a long run of tasks between two turns of the reactor, a long wait for the CPU, or a standstill that `gap.rs` has found. Nobody
//! knows when an event happened during a hold, so `shard_wait` is an estimate: a wait passes the shard a few times, and the last few holds
//! within it count. Without holds, as in a simulation, that stage stays empty.

use std::cell::Cell;
use std::time::Duration;

use super::stall;
use crate::stage::{LONG_WAIT_US, Stage, StageStamps};
use crate::time::{self, Tick, us_at};

/// The shortest hold.
pub(super) const HOLD_MIN: Duration = Duration::from_micros(LONG_WAIT_US);
/// An append passes its shard to submit and to complete its frame, and as often for the frame before.
const HOLDS_KEPT: usize = 4;
/// After a longer turn the reactor has slept, so nothing had arrived during the hold before it.
const SLEEPLESS_US: u64 = 300;

thread_local! {
    static LAST_TURN: Cell<Option<Tick>> = const { Cell::new(None) };
    static HOLDS: Cell<Holds> = const { Cell::new(Holds::NONE) };
    /// The last wait for the CPU since the last turn. Among tasks it is part of their hold; inside the next turn it is one of its own.
    static PREEMPTED: Cell<Option<(u64, u64)>> = const { Cell::new(None) };
    static WORKED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static WITHOUT_CPU: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Notes a turn of the reactor, and returns the end of the one before.
pub(super) fn turned(began: Tick, ended: Tick) -> Option<Tick> {
    let before = LAST_TURN.replace(Some(ended))?;
    let worked = began.since(before);
    WORKED.set(WORKED.get() + worked);
    if worked >= HOLD_MIN {
        HOLDS.set(HOLDS.get().and(us_at(before), us_at(began)));
    }
    if let Some((from_us, to_us)) = PREEMPTED.take() {
        HOLDS.set(HOLDS.get().and(from_us, to_us));
    }
    Some(before)
}

/// Notes that the shard stood still, which may be found out after shorter holds within that time.
pub(super) fn stood_still(from_us: u64, to_us: u64) {
    HOLDS.set(HOLDS.get().with(from_us, to_us));
}

/// The start of the holds that lasted without a break until `to_us`, or `to_us` itself.
pub(super) fn held_since_us(to_us: u64) -> u64 {
    HOLDS.get().unbroken_since_us(to_us)
}

/// Notes a wait for the CPU, with its end if that is known.
pub(super) fn waited_for_cpu(time: Duration, ended: Option<Tick>) {
    WITHOUT_CPU.set(WITHOUT_CPU.get() + time);
    let Some(ended_us) = ended.filter(|_| time >= HOLD_MIN).map(us_at) else { return };
    let began_us = ended_us.saturating_sub(time.as_micros() as u64);
    if LAST_TURN.get().is_some_and(|turn| began_us < us_at(turn)) {
        HOLDS.set(HOLDS.get().and(began_us, ended_us));
    } else {
        PREEMPTED.set(Some((began_us, ended_us)));
    }
}

/// How long the shard has had tasks to run, and how long it has waited for its CPU.
pub fn totals() -> (Duration, Duration) {
    (WORKED.get(), WITHOUT_CPU.get())
}

/// When the running task was last resumed. On a shard this reads no clock.
#[inline]
pub(crate) fn resumed_us() -> u64 {
    us_at(resumed())
}

/// As [`resumed_us`], but as a tick.
#[inline]
pub(crate) fn resumed() -> Tick {
    stall::turn_began().unwrap_or_else(time::tick)
}

/// How long the running task has waited since `from_us`, without the holds.
pub(crate) fn waited_us(from_us: u64) -> u64 {
    let to_us = resumed_us();
    to_us.saturating_sub(from_us) - held_us(from_us, to_us)
}

/// Runs a future and adds its [`waited_us`] to a sum. It is made here, because one that is passed in would take its memory twice.
pub async fn timed<F: Future>(sum_us: &mut u64, future: impl FnOnce() -> F) -> F::Output {
    let from_us = resumed_us();
    let output = future().await;
    *sum_us += waited_us(from_us);
    output
}

/// Ends a stage that may have waited; the holds in it count as `shard_wait`.
#[inline]
pub fn mark(stamps: &mut StageStamps, stage: Stage, now_us: u64) {
    mark_holds(stamps, now_us);
    stamps.mark(stage, now_us);
}

/// Charges only the holds since the last mark.
#[inline]
pub(crate) fn mark_holds(stamps: &mut StageStamps, now_us: u64) {
    if now_us >= stamps.last_us() + LONG_WAIT_US {
        stamps.spend(Stage::ShardWait, held_us(stamps.last_us(), now_us), now_us);
    }
}

/// How long bytes that are received now have probably lain in their socket, which was last read at `read_us`.
#[inline]
pub(crate) fn unnoticed_us(read_us: u64, now_us: u64) -> u64 {
    let Some(turn_us) = LAST_TURN.get().filter(|_| now_us >= read_us + LONG_WAIT_US).map(us_at) else { return 0 };
    held_us(HOLDS.get().arrival_us(turn_us).max(read_us), now_us)
}

/// How much of that time the shard was held.
pub(super) fn held_us(from_us: u64, to_us: u64) -> u64 {
    let Some(turn) = LAST_TURN.get().filter(|_| to_us >= from_us + LONG_WAIT_US) else { return 0 };
    // The tasks that have run since the last turn hold it too, but not the running one: its work has a stage of its own.
    let resumed_us = resumed_us();
    HOLDS.get().and(us_at(turn), resumed_us).within(from_us, to_us.min(resumed_us))
}

/// Start and end of the last holds, the newest first. They do not overlap.
#[derive(Clone, Copy, Debug)]
struct Holds([(u64, u64); HOLDS_KEPT]);

impl Holds {
    const NONE: Holds = Holds([(0, 0); HOLDS_KEPT]);

    /// With one more, if that is long enough.
    fn and(mut self, from_us: u64, to_us: u64) -> Holds {
        let from_us = from_us.max(self.0[0].1);
        if to_us >= from_us + LONG_WAIT_US {
            self.0.rotate_right(1);
            self.0[0] = (from_us, to_us);
        }
        self
    }

    /// With one more, which may be older than others and takes in those that it overlaps.
    fn with(self, mut from_us: u64, mut to_us: u64) -> Holds {
        let mut all = [(0, 0); HOLDS_KEPT + 1];
        for (place, (start, end)) in all.iter_mut().zip(self.0) {
            if start < to_us && from_us < end {
                from_us = from_us.min(start);
                to_us = to_us.max(end);
            } else {
                *place = (start, end);
            }
        }
        all[HOLDS_KEPT] = (from_us, to_us);
        all.sort_unstable_by_key(|hold| std::cmp::Reverse(*hold));
        Holds(std::array::from_fn(|place| all[place]))
    }

    fn unbroken_since_us(&self, to_us: u64) -> u64 {
        self.0
            .iter()
            .fold(to_us, |since_us, &(start, end)| if end > 0 && end + SLEEPLESS_US >= since_us { since_us.min(start) } else { since_us })
    }

    fn within(&self, from_us: u64, to_us: u64) -> u64 {
        self.0.iter().map(|(start, end)| to_us.min(*end).saturating_sub(from_us.max(*start))).sum()
    }

    /// The likely time of an event that the turn which ended at `turn_us` has found.
    fn arrival_us(&self, turn_us: u64) -> u64 {
        match self.0.into_iter().find(|(start, _)| *start < turn_us) {
            // The event woke the thread, which then waited for its CPU.
            Some((start, end)) if end >= turn_us => start,
            Some((start, end)) if end + SLEEPLESS_US >= turn_us => start.midpoint(end),
            _ => turn_us,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_wait_on_a_busy_shard_keeps_its_cause() {
        let holds = (0..1_000).fold(Holds::NONE, |holds, ms| holds.and(ms * 1_000, (ms + 1) * 1_000));
        assert_eq!((holds.within(0, 1_000_000), holds.within(997_500, 1_000_000)), (4_000, 2_500));
    }

    #[test]
    fn waits_for_the_cpu_count_once_among_tasks_in_a_submission_and_after_a_wake_up() {
        let (_origin, start, ms) = (Tick::origin(), Tick::now(), Duration::from_millis);
        turned(start, start);
        (1..10).for_each(|n| waited_for_cpu(ms(1), Some(start + ms(2 * n))));
        waited_for_cpu(ms(5), Some(start + ms(27)));
        turned(start + ms(20), start + ms(27));
        turned(start + ms(27), start + ms(90));
        waited_for_cpu(ms(3), Some(start + ms(90)));
        assert_eq!(HOLDS.get().0.map(|(from_us, to_us)| to_us - from_us), [3_000, 5_000, 20_000, 0]);
    }

    #[test]
    fn short_holds_and_overlaps_do_not_count() {
        assert_eq!(Holds::NONE.and(0, 499).and(1_000, 3_000).and(2_000, 4_000).within(0, 9_000), 3_000);
    }

    #[test]
    fn a_standstill_takes_in_the_holds_within_it_and_a_sleep_breaks_a_run_of_holds() {
        let holds = Holds::NONE.and(1_000, 2_000).and(5_000, 6_000).and(97_000, 99_000).and(99_100, 103_000).with(5_500, 98_000);
        assert_eq!(holds.0, [(99_100, 103_000), (5_000, 99_000), (1_000, 2_000), (0, 0)]);
        assert_eq!([103_000, 104_000].map(|to_us| holds.unbroken_since_us(to_us)), [5_000, 104_000]);
    }

    #[test]
    fn an_event_has_waited_only_if_the_reactor_did_not_sleep_after_the_hold() {
        let holds = Holds::NONE.and(1_000, 5_000);
        assert_eq!([4_990, 5_020, 9_000].map(|turn_us| holds.arrival_us(turn_us)), [1_000, 3_000, 9_000]);
    }
}
