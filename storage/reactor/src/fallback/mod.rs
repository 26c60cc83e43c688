//! What stands in for a ring where the kernel refuses one: the shard sleeps in `epoll_wait`, and threads do its operations on files.
//!
//! Each operation ends exactly once, with the result that a ring would give, so the rest of the crate cannot tell the two apart.

mod file_threads;
pub(crate) mod queues;
mod watches;

use std::collections::VecDeque;
use std::io;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use nix::sched::CpuSet;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};

use self::file_threads::FileThreads;
#[cfg(test)]
pub(crate) use self::file_threads::THREADS_PER_LANE;
pub(crate) use self::watches::Watches;
use crate::bell::Bell;
use crate::driver::Wait;
use crate::pollable::Descriptor;
use crate::tick::Tick;

/// Data of events that is no descriptor's number.
const OF_BELL: u64 = u64::MAX;
const OF_TIMER: u64 = u64::MAX - 1;
/// Events of one turn. The kernel reports further ones first in the next.
const EVENTS_MAX: usize = 256;

/// The key of an operation, and its result.
type Completion = (usize, i32);

pub(crate) struct Fallback {
    watches: Rc<Watches>,
    pub(crate) files: FileThreads,
    /// Ends a sleep. `epoll_wait` itself counts in milliseconds, and `epoll_pwait2` needs Linux 5.11.
    timer: TimerFd,
    timer_ends: Option<Tick>,
    events: Box<[EpollEvent]>,
    /// Waits that have ended.
    ended: VecDeque<Completion>,
    #[cfg(test)]
    pub(crate) calls: usize,
}

impl Fallback {
    pub(crate) fn new(bell: &Arc<Bell>, helper_cpus: Option<CpuSet>) -> io::Result<Fallback> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        let timer = TimerFd::new(ClockId::CLOCK_MONOTONIC, TimerFlags::TFD_CLOEXEC | TimerFlags::TFD_NONBLOCK)?;
        // Each write and each expiry is an edge, so neither descriptor is ever read.
        let edges = EpollFlags::EPOLLIN | EpollFlags::EPOLLET;
        epoll.add(bell.as_fd(), EpollEvent::new(edges, OF_BELL))?;
        epoll.add(&timer, EpollEvent::new(edges, OF_TIMER))?;
        Ok(Fallback {
            watches: Rc::new(Watches::new(epoll)),
            files: FileThreads::new(bell.alarm(), helper_cpus),
            timer,
            timer_ends: None,
            events: vec![EpollEvent::empty(); EVENTS_MAX].into(),
            ended: VecDeque::new(),
            #[cfg(test)]
            calls: 0,
        })
    }

    #[inline(never)]
    pub(crate) fn start_poll(&mut self, key: usize, fd: &Descriptor, events: libc::c_short) {
        match self.watches.add(key, fd, EpollFlags::from_bits_truncate(events.into())) {
            Ok(()) => {}
            // A regular file cannot be watched, and is always ready.
            Err(Errno::EPERM) => self.ended.push_back((key, events.into())),
            Err(error) => self.ended.push_back((key, -(error as i32))),
        }
    }

    pub(crate) fn cancel(&mut self, key: usize) {
        if self.watches.remove(key) {
            self.ended.push_back((key, -libc::ECANCELED));
        }
    }

    /// Looks for events. May return early.
    #[inline(never)]
    pub(crate) fn enter(&mut self, wait: Wait) {
        #[cfg(test)]
        {
            self.calls += 1;
        }
        let timeout = match wait {
            _ if !self.ended.is_empty() || self.files.has_refused() => EpollTimeout::ZERO,
            Wait::No => EpollTimeout::ZERO,
            Wait::AtMost(limit) => {
                self.wake_within(limit);
                EpollTimeout::NONE
            }
            Wait::ForEver => EpollTimeout::NONE,
        };
        let count = match self.watches.epoll.wait(&mut self.events, timeout) {
            Ok(count) => count,
            Err(Errno::EINTR) => 0,
            Err(error) => panic!("epoll_wait failed: {error}"),
        };
        for event in &self.events[..count] {
            match event.data() {
                OF_BELL => {}
                OF_TIMER => self.timer_ends = None,
                number => self.watches.report(number as i32, event.events(), &mut self.ended),
            }
        }
    }

    /// A timer that ends sooner stays: one early wake-up costs less than a system call before each sleep.
    fn wake_within(&mut self, limit: Duration) {
        let wanted = Tick::now() + limit;
        if self.timer_ends.is_some_and(|ends| ends <= wanted) {
            return;
        }
        // Zero would switch the timer off.
        let after = Expiration::OneShot(limit.max(Duration::from_nanos(1)).into());
        self.timer.set(after, TimerSetTimeFlags::empty()).expect("the timer is open, and the time is valid");
        self.timer_ends = Some(wanted);
    }

    #[inline(never)]
    pub(crate) fn next_completion(&mut self) -> Option<Completion> {
        self.ended.pop_front().or_else(|| self.files.next_completion())
    }
}
