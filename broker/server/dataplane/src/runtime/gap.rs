//! Gaps: long times between two turns of this thread's reactor. Was the shard idle, did it stand still, and how long did bytes wait for it?
//!
//! A shard that sleeps cannot feel that it is stopped. It finds out afterwards: its timer is overdue, the watchdog is, or the kernel says
//! that bytes arrived long ago. All that is looked at only after a gap, so a shard under load makes no system call for it.

use std::cell::Cell;
use std::time::Duration;

use super::standstill_cause::{Evidence, Suspected};
use super::{busy, task_queue, watchdog};
use crate::stage::Stage;
use crate::sys;
use crate::time::{self, Tick, us_at};

/// The shortest gap. The kernel's time of arrival is too coarse for shorter waits, which `busy.rs` estimates.
pub(crate) const GAP_MIN_US: u64 = 10_000;
const GAP_MIN: Duration = Duration::from_micros(GAP_MIN_US);
/// After a shorter sleep that ended as usual, the kernel is not asked. So at most 20 wake-ups a second pay for that without a reason.
const ALWAYS_ASKED_US: u64 = 50_000;
/// A gap allows one question to the kernel for each such part of it, so that thousands of connections cannot make them costly.
const US_PER_QUESTION: u64 = 200;
/// The turn that a stop interrupts returns without events; the next one finds them.
const TURNS_THAT_FIND: u32 = 2;

thread_local! {
    static LAST: Cell<Gap> = const { Cell::new(Gap::NONE) };
    static TURNS_SINCE: Cell<u32> = const { Cell::new(0) };
    /// The total wait for the CPU at the last turn.
    static WITHOUT_CPU: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// The end of the last long submission of operations on files.
    static SUBMITTED_US: Cell<u64> = const { Cell::new(0) };
}

#[derive(Clone, Copy, Debug)]
struct Gap {
    from_us: u64,
    to_us: u64,
    questions_left: u64,
    /// The shard neither ran nor waited for its CPU, although it should have.
    stood_still: bool,
    /// The end of the last standstill before it. The work that is overdue after one can be a gap of its own, before any socket is read.
    earlier_standstill_us: u64,
    /// It was a sleep that ended without news, as when a signal or the freezer interrupts it.
    was_interrupted: bool,
}

impl Gap {
    const NONE: Gap = Gap { from_us: 0, to_us: 0, questions_left: 0, stood_still: false, earlier_standstill_us: 0, was_interrupted: false };

    /// The gap after this one.
    fn next(&self, from_us: u64, to_us: u64, stood_still: bool) -> Gap {
        let earlier_standstill_us = if self.stood_still { self.to_us } else { self.earlier_standstill_us };
        let questions_left = (to_us - from_us) / US_PER_QUESTION;
        Gap { from_us, to_us, questions_left, stood_still, earlier_standstill_us, was_interrupted: false }
    }

    fn is_in_submission(&self) -> bool {
        (self.from_us..=self.to_us).contains(&SUBMITTED_US.get())
    }

    /// Whether it may have been more than an idle time.
    fn is_suspect(&self) -> bool {
        let is_long = self.to_us >= self.from_us + ALWAYS_ASKED_US;
        is_long || self.stood_still || self.was_interrupted || self.is_in_submission() || busy::held_since_us(self.to_us) < self.to_us
    }
}

/// A read from a socket. All times are of [`time::monotonic_us`].
#[derive(Clone, Copy, Debug)]
pub struct Read {
    /// The read before it.
    pub previous_us: u64,
    /// From when the connection was ready for more.
    pub ready_us: u64,
    /// This read.
    pub now_us: u64,
    /// For how long its bytes seem to have waited, by [`busy::unnoticed_us`].
    pub estimate_us: u64,
}

/// When the bytes in a socket reached this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrivals {
    /// None came earlier.
    pub first_us: u64,
    /// The last one.
    pub last_us: u64,
    /// What they waited for.
    pub stage: Stage,
}

/// Notes a turn of the reactor.
pub(super) fn turned(began: Tick, ended: Tick) {
    TURNS_SINCE.set(TURNS_SINCE.get().saturating_add(1));
    let before = busy::turned(began, ended);
    // No task has run in between.
    if TURNS_SINCE.get() == 1 && before == Some(began) {
        LAST.set(Gap { was_interrupted: true, ..LAST.get() });
    }
    if let Some(before) = before.filter(|before| ended >= *before + GAP_MIN) {
        TURNS_SINCE.set(0);
        let (from_us, to_us) = (us_at(before), us_at(ended));
        let stood_still = look_for_standstill(from_us, began, ended).is_some();
        LAST.set(LAST.get().next(from_us, to_us, stood_still));
    }
    WITHOUT_CPU.set(busy::totals().1);
}

/// Looks at the two timers, and notes the standstill if one of them shows one.
#[cold]
fn look_for_standstill(from_us: u64, turn_began: Tick, ended: Tick) -> Option<()> {
    let to_us = us_at(ended);
    let timer_us = coreline_reactor::last_sleep_limit().map(|limit| us_at(turn_began + limit));
    let own = timer_us.filter(|due_us| to_us >= due_us + GAP_MIN_US);
    let own = own.map(|due_us| (start_us(us_at(turn_began), due_us, to_us), to_us));
    let of_watchdog = task_queue::pulse()?.standstills().watchdog_overdue(from_us, to_us);
    let of_watchdog = of_watchdog.map(|(due_us, until_us)| (start_us(from_us, due_us, until_us), until_us));
    let (began_us, ended_us) = own.into_iter().chain(of_watchdog).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))?;
    task_queue::stalls().look_at_cpu(ended).then_some(())?;
    // A wait for the CPU is noted already.
    let without_cpu_us = (busy::totals().1 - WITHOUT_CPU.get()).as_micros() as u64;
    let length_us = (ended_us - began_us).checked_sub(without_cpu_us).filter(|us| *us >= GAP_MIN_US)?;
    busy::stood_still(began_us, ended_us);
    note(ended_us, length_us, if own.is_some() { Evidence::Overslept } else { Evidence::Watchdog });
    Some(())
}

/// A standstill began between the shard's last sign of life and the time that was missed. If they are close, the first is the better guess.
fn start_us(alive_us: u64, due_us: u64, ended_us: u64) -> u64 {
    let is_close = due_us.saturating_sub(alive_us) <= (ended_us - due_us).min(watchdog::ROUND.as_micros() as u64);
    if is_close { alive_us } else { due_us }
}

/// Notes a long poll that spent `off_cpu` neither running nor waiting for the CPU. Returns how much of that the whole process stood still.
pub(super) fn long_poll(began: Tick, took: Duration, off_cpu: Duration, is_submission: bool) -> Duration {
    let (from_us, to_us) = (us_at(began), us_at(began + took));
    if is_submission && took >= GAP_MIN / 2 {
        SUBMITTED_US.set(to_us);
    }
    if off_cpu < GAP_MIN {
        return Duration::ZERO;
    }
    if task_queue::pulse().is_some_and(|pulse| pulse.standstills().watchdog_overdue(from_us, to_us).is_some()) {
        // The next turn notes it.
        return off_cpu;
    }
    // A submission often waits for the disk.
    if !is_submission {
        note(to_us, off_cpu.as_micros() as u64, Evidence::OffCpu);
    }
    Duration::ZERO
}

/// Notes a long wait for the CPU.
pub(super) fn waited_for_cpu(time: Duration, ended: Tick) {
    note(us_at(ended), time.as_micros() as u64, Evidence::RunQueue);
}

fn note(ended_us: u64, length_us: u64, evidence: Evidence) {
    let Some(pulse) = task_queue::pulse() else { return };
    let cpu = nix::sched::sched_getcpu().unwrap_or(0);
    pulse.standstills().note(Suspected { shard: pulse.shard(), cpu, ended_us, length_us, evidence });
}

/// When the bytes of a read arrived. `None`, without calling `age_us`, unless they may have waited long. That call asks the kernel how long
/// ago the socket's last bytes came.
pub fn arrivals(read: Read, age_us: impl FnOnce() -> Option<u64>) -> Option<Arrivals> {
    let mut gap = LAST.get();
    let has_just_ended = TURNS_SINCE.get() < TURNS_THAT_FIND;
    // After a long hold, many sockets may take many turns.
    let catches_up = || read.now_us < gap.to_us + (gap.to_us - busy::held_since_us(gap.to_us));
    let is_suspect = || gap.is_suspect() || read.previous_us < gap.earlier_standstill_us;
    let follows_gap = read.previous_us < gap.to_us && gap.questions_left > 0 && (has_just_ended || catches_up()) && is_suspect();
    let was_held_up = read.ready_us >= read.previous_us + GAP_MIN_US;
    if !follows_gap && !was_held_up {
        return None;
    }
    let last_us = read.now_us.saturating_sub(waited_us(age_us()?, read.estimate_us, sys::tick_us()));
    if !follows_gap {
        return Some(Arrivals { first_us: last_us, last_us, stage: stage_of_wait(last_us, read.now_us, Stage::OrderWait) });
    }
    gap.questions_left -= 1;
    if !gap.is_in_submission() {
        gap.stood_still |= note_if_overslept(last_us.max(gap.from_us).max(read.ready_us), gap.to_us);
    }
    LAST.set(gap);
    // The kernel keeps only the last arrival. Any earlier one would have woken the shard, so it came while the shard was held.
    let first_us = if has_just_ended { busy::held_since_us(gap.to_us).max(read.previous_us).min(last_us) } else { last_us };
    let stage = match () {
        () if gap.stood_still || last_us < gap.earlier_standstill_us => Stage::SocketWait,
        () if gap.is_in_submission() => stage_of_wait(first_us, read.now_us, Stage::JournalWait),
        () if was_held_up => stage_of_wait(first_us, read.now_us, Stage::OrderWait),
        () => Stage::ShardWait,
    };
    Some(Arrivals { first_us, last_us, stage })
}

/// The kernel's age of the bytes, unless the finer estimate agrees with it.
fn waited_us(age_us: u64, estimate_us: u64, tick_us: u64) -> u64 {
    if age_us.abs_diff(estimate_us) <= tick_us { estimate_us } else { age_us }
}

/// `shard_wait` if the shard was held for most of that time.
fn stage_of_wait(from_us: u64, to_us: u64, otherwise: Stage) -> Stage {
    if 2 * busy::held_us(from_us, to_us) >= to_us - from_us { Stage::ShardWait } else { otherwise }
}

/// Whether the shard slept on until `woke_us` although bytes had come, for no reason that is known so far.
fn note_if_overslept(came_us: u64, woke_us: u64) -> bool {
    let unexplained_us = || woke_us.saturating_sub(came_us).saturating_sub(busy::held_us(came_us, woke_us));
    let is_long = || unexplained_us() >= GAP_MIN_US + sys::tick_us();
    // Twice, because a wait for the CPU may explain it.
    let has_overslept = is_long() && task_queue::stalls().look_at_cpu(time::tick()) && is_long();
    if has_overslept {
        note(woke_us, unexplained_us(), Evidence::Overslept);
        busy::stood_still(came_us, woke_us);
    }
    has_overslept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_tick_of_the_kernel_is_no_wait_and_two_are() {
        assert_eq!([0, 4_000, 8_000, 500_000].map(|age_us| waited_us(age_us, 0, 4_000)), [0, 0, 8_000, 500_000]);
        assert_eq!([0, 12_000, 16_000].map(|age_us| waited_us(age_us, 13_100, 4_000)), [0, 13_100, 13_100]);
    }

    #[test]
    fn an_idle_time_before_a_standstill_is_not_counted() {
        assert_eq!([990_000, 300_000].map(|alive_us| start_us(alive_us, 1_000_000, 1_500_000)), [990_000, 1_000_000]);
        assert_eq!(start_us(960_000, 1_000_000, 1_012_000), 1_000_000);
    }

    #[test]
    fn bytes_of_a_standstill_have_waited_in_the_socket_although_another_gap_came_before_their_read() {
        LAST.set(Gap::NONE.next(100_000, 500_000, true).next(500_000, 515_000, false).next(515_000, 530_000, false));
        let read = Read { previous_us: 1_000, ready_us: 1_000, now_us: 530_100, estimate_us: 0 };
        let stage = |age_us| arrivals(read, || Some(age_us)).map(|arrivals| arrivals.stage);
        assert_eq!([200_000, 0].map(stage), [Some(Stage::SocketWait), Some(Stage::ShardWait)]);
    }

    #[test]
    fn the_kernel_is_asked_only_after_a_suspect_gap_or_if_the_connection_was_not_read() {
        let asked = |read: Read| {
            let mut is_asked = false;
            arrivals(read, || {
                is_asked = true;
                Some(0)
            });
            is_asked
        };
        let quiet_connection = Read { previous_us: 1_000, ready_us: 1_000, now_us: 900_000, estimate_us: 0 };
        assert!(!asked(quiet_connection), "the shard has been turning all along");
        assert!(asked(Read { ready_us: 800_000, ..quiet_connection }));
        LAST.set(Gap { from_us: 880_000, to_us: 899_990, questions_left: 2, ..Gap::NONE });
        assert!(!asked(quiet_connection), "a short sleep that the bytes have ended");
        LAST.set(Gap { was_interrupted: true, ..LAST.get() });
        assert_eq!([(); 3].map(|()| asked(quiet_connection)), [true, true, false]);
    }
}
