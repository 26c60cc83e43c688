//! `Poll`: epoll with a nanosecond timer that sleeps or spins until a deadline.
//!
//! Sleeping until a deadline costs no CPU time, but the wake-up is 5 to 60 us late, more if the CPU is in a deep idle state. Spinning
//! (epoll without waiting, about 0.3 us per turn) is exact but uses the whole CPU. Spinning begins at least `spin_us` before each deadline.
//! If wake-ups are later than that, it begins earlier, so that only one in 200 is late, but at most ten times `spin_us` and four fifths of
//! the wait.

use std::io;
use std::os::fd::AsFd;

use nix::errno::Errno;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::time::{TimeSpec, TimeValLike};
use nix::sys::timer::{Expiration, TimerSetTimeFlags};
use nix::sys::timerfd::{ClockId, TimerFd, TimerFlags};

use crate::clock::now_ns;

use super::standstill::Standstill;

/// Events handled at once; few, so that deadlines are checked between them.
const EVENTS: usize = 32;
const TIMER: u64 = u64::MAX;
/// Shortest pause that counts as waiting for the CPU, nanoseconds; a turn of spinning takes a few hundred.
const HELD_UP_NS: u64 = 5_000;
/// Longest spinning time, as a multiple of `spin_us`.
const MARGIN_MAX: u64 = 10;
/// Largest part of a wait that is spent spinning, unless `spin_us` asks for more. In the rest other threads can use the CPU. The kernel
/// stops a thread with real-time priority for 50 ms of each second if it leaves less than a twentieth of the CPU.
const SPIN_SHARE: (u64, u64) = (4, 5);
/// One of this many wake-ups may be too late for spinning.
const MISSED_OF: u64 = 200;

/// How long before a deadline to wake up: adapts to the lateness of wake-ups, so that only one in [`MISSED_OF`] is too late. Pure.
#[derive(Clone, Copy, Debug)]
struct Margin {
    least_ns: u64,
    now_ns: u64,
}

impl Margin {
    fn new(least_ns: u64) -> Margin {
        Margin { least_ns, now_ns: least_ns }
    }

    /// For a deadline in `wait_ns`: never the whole wait, so that the thread does not keep its CPU all the time.
    fn before(self, wait_ns: u64) -> u64 {
        self.now_ns.min(self.least_ns.max(wait_ns / SPIN_SHARE.1 * SPIN_SHARE.0))
    }

    /// A wake-up was `late_ns` late. The steps up and down balance at the intended share of late ones.
    fn learn(&mut self, late_ns: u64) {
        let step = self.least_ns / 2;
        self.now_ns = if late_ns > self.now_ns {
            (self.now_ns + step).min(self.least_ns.saturating_mul(MARGIN_MAX))
        } else {
            self.now_ns.saturating_sub(step / MISSED_OF).max(self.least_ns)
        };
    }
}

/// What happened on a connection.
#[derive(Clone, Copy, Debug)]
pub struct Ready {
    /// Its token.
    pub token: u64,
    /// Readable, or closed.
    pub readable: bool,
    /// Connected, or writable.
    pub writable: bool,
}

/// A thread's poll.
#[derive(Debug)]
pub struct Poll {
    epoll: Epoll,
    timer: TimerFd,
    armed_for: u64,
    margin: Margin,
    /// The current deadline, and when to wake up for it.
    aim: (u64, u64),
    /// The last pause without a CPU (from and to), and the sum of all pauses.
    held_up: (u64, u64),
    held_up_ns: u64,
    /// When the last wait ended.
    woken_ns: Option<u64>,
    standstill: Standstill,
    events: Vec<EpollEvent>,
}

impl Poll {
    /// A poll that spins for the last `spin_ns` before a deadline, longer if wake-ups are late; 0: never.
    pub fn new(spin_ns: u64) -> io::Result<Poll> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        let timer = TimerFd::new(ClockId::CLOCK_MONOTONIC, TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC)?;
        epoll.add(timer.as_fd(), EpollEvent::new(EpollFlags::EPOLLIN | EpollFlags::EPOLLET, TIMER))?;
        Ok(Poll {
            epoll,
            timer,
            armed_for: 0,
            margin: Margin::new(spin_ns),
            aim: (0, 0),
            held_up: (0, 0),
            held_up_ns: 0,
            woken_ns: None,
            standstill: Standstill::default(),
            events: vec![EpollEvent::empty(); EVENTS],
        })
    }

    /// Watches a socket (edge-triggered: read and write until it would block) until it is closed.
    pub fn watch(&self, socket: impl AsFd, token: u64) -> io::Result<()> {
        let flags = EpollFlags::EPOLLIN | EpollFlags::EPOLLOUT | EpollFlags::EPOLLRDHUP | EpollFlags::EPOLLET;
        Ok(self.epoll.add(socket, EpollEvent::new(flags, token))?)
    }

    /// Waits for events or `deadline_ns` and adds the events to `ready`. True if it slept.
    pub fn wait(&mut self, deadline_ns: u64, ready: &mut Vec<Ready>) -> io::Result<bool> {
        ready.clear();
        let now = now_ns();
        // Decided once per deadline; a new decision for each shorter wait would cause many short sleeps.
        if self.aim.0 != deadline_ns {
            self.aim = (deadline_ns, deadline_ns.saturating_sub(self.margin.before(deadline_ns.saturating_sub(now))));
        }
        let sleep_until = self.aim.1;
        let asleep = sleep_until > now;
        let timeout = if asleep {
            if self.armed_for != sleep_until {
                let at = TimeSpec::nanoseconds(i64::try_from(sleep_until).unwrap_or(i64::MAX));
                self.timer.set(Expiration::OneShot(at), TimerSetTimeFlags::TFD_TIMER_ABSTIME)?;
                self.armed_for = sleep_until;
            }
            EpollTimeout::NONE
        } else {
            EpollTimeout::ZERO
        };
        let n = match self.epoll.wait(&mut self.events, timeout) {
            Ok(n) => n,
            Err(Errno::EINTR) => 0,
            Err(e) => return Err(e.into()),
        };
        let woken = now_ns();
        let due = if asleep { sleep_until } else { now };
        self.note_pause(due, woken);
        // The thread may also have been stopped between two waits.
        self.standstill.note(self.woken_ns.replace(woken).unwrap_or(now), now);
        self.standstill.note(due, woken);
        if asleep && woken >= sleep_until {
            self.margin.learn(woken - sleep_until);
        }
        for event in self.events[..n].iter().filter(|e| e.data() != TIMER) {
            let flags = event.events();
            ready.push(Ready {
                token: event.data(),
                readable: flags.intersects(EpollFlags::EPOLLIN | EpollFlags::EPOLLRDHUP | EpollFlags::EPOLLHUP | EpollFlags::EPOLLERR),
                writable: flags.intersects(EpollFlags::EPOLLOUT | EpollFlags::EPOLLHUP | EpollFlags::EPOLLERR),
            });
        }
        Ok(asleep)
    }

    /// The thread should have continued at `from` and continued at `to`.
    fn note_pause(&mut self, from: u64, to: u64) {
        let length = to.saturating_sub(from);
        if length >= HELD_UP_NS {
            self.held_up = (from, to);
            self.held_up_ns += length;
        }
    }

    /// How long the thread had no CPU between `from` and `to`, because the kernel, other threads or the hypervisor used it. Only the last
    /// pause is known.
    pub fn held_up(&self, from: u64, to: u64) -> u64 {
        self.held_up.1.min(to).saturating_sub(self.held_up.0.max(from))
    }

    /// How much of a wait from `from` to `to` a standstill of this thread can have caused.
    pub(crate) fn stood_still(&self, from: u64, to: u64) -> u64 {
        self.standstill.part_of(from, to)
    }

    /// How long before a deadline it wakes up, nanoseconds.
    pub(crate) fn margin_ns(&self) -> u64 {
        self.margin.now_ns
    }

    /// Time without a CPU since the beginning, nanoseconds.
    pub(crate) fn held_up_ns(&self) -> u64 {
        self.held_up_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spinning_begins_earlier_where_wake_ups_are_late_and_comes_back() {
        let mut margin = Margin::new(50_000);
        assert_eq!((margin.before(200_000), margin.before(1_000_000)), (50_000, 50_000));
        // Three in a hundred wake-ups are 120 us late.
        for i in 0..20_000 {
            margin.learn(if i % 100 < 3 { 120_000 } else { 4_000 });
        }
        assert!((110_000..150_000).contains(&margin.now_ns), "{margin:?}");
        assert_eq!(margin.before(120_000), 96_000, "it sleeps for a fifth of each wait");
        (0..100_000).for_each(|_| margin.learn(4_000));
        assert_eq!(margin.now_ns, 50_000, "no longer than asked for once they come in time");
        (0..100_000).for_each(|_| margin.learn(10_000_000));
        assert_eq!(margin.now_ns, 500_000, "and there is an end to it");
        let mut none = Margin::new(0);
        (0..1_000).for_each(|_| none.learn(10_000_000));
        assert_eq!(none.before(1_000_000), 0, "whoever asked for no spinning gets none");
    }

    #[test]
    fn only_the_part_of_a_pause_that_was_waited_through_counts() {
        let mut poll = Poll::new(0).expect("a poll");
        poll.note_pause(10_000, 10_000 + HELD_UP_NS - 1);
        assert_eq!((poll.held_up(0, 100_000), poll.held_up_ns()), (0, 0), "a turn of the loop is no pause");
        poll.note_pause(100_000, 300_000);
        assert_eq!(poll.held_up(50_000, 310_000), 200_000, "due before it");
        assert_eq!(poll.held_up(250_000, 310_000), 50_000, "due in it");
        assert_eq!(poll.held_up(305_000, 310_000), 0, "due after it");
        assert_eq!(poll.held_up_ns(), 200_000);
        // Woken by an event long before the deadline: nothing was late.
        poll.note_pause(u64::MAX, 400_000);
        assert_eq!(poll.held_up_ns(), 200_000);
    }
}
