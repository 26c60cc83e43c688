//! Wake-ups from other threads: a list of woken tasks that neither locks nor allocates, and an eventfd for a shard that sleeps.
//!
//! A waker adds its task to the list and then reads `asleep`. The shard sets `asleep` and then reads the list. All four accesses are
//! sequentially consistent, so at least one side sees the other. A task is in the list at most once, which bounds it.

#![allow(unsafe_code)]

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicPtr};
use std::sync::{Arc, Weak};
use std::task::{Wake, Waker};
use std::{io, ptr};

use nix::sys::eventfd::{EfdFlags, EventFd};

use crate::reactor::Reactor;

/// What other threads share with a shard.
pub(crate) struct Bell {
    /// Never read: the ring or epoll reports each write, and the counter has 64 bits.
    event: EventFd,
    asleep: AtomicBool,
    /// The task that was woken last. The list owns one reference to each member.
    woken: AtomicPtr<Signal>,
}

/// The waker of one task.
struct Signal {
    bell: Weak<Bell>,
    task: usize,
    listed: AtomicBool,
    /// Belongs to the thread that has set `listed`, and from the list to the shard.
    next: AtomicPtr<Signal>,
}

impl Bell {
    pub(crate) fn new() -> io::Result<Arc<Bell>> {
        let event = EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?;
        Ok(Arc::new(Bell { event, asleep: AtomicBool::new(false), woken: AtomicPtr::default() }))
    }

    pub(crate) fn fd(&self) -> RawFd {
        self.event.as_raw_fd()
    }

    pub(crate) fn alarm(self: &Arc<Bell>) -> Alarm {
        Alarm(Arc::downgrade(self))
    }

    /// A waker for the task with this key. It works on any thread, and does nothing once the executor has ended.
    pub(crate) fn waker(self: &Arc<Bell>, task: usize) -> Waker {
        Waker::from(Arc::new(Signal { bell: Arc::downgrade(self), task, listed: AtomicBool::new(false), next: AtomicPtr::default() }))
    }

    /// Calls `sleep`, which must return after a write to the eventfd, unless a task has been woken.
    pub(crate) fn unless_woken(&self, sleep: impl FnOnce()) {
        self.asleep.store(true, SeqCst);
        if !self.has_woken() {
            sleep();
        }
        self.asleep.store(false, Relaxed);
    }

    fn has_woken(&self) -> bool {
        !self.woken.load(SeqCst).is_null()
    }

    /// Empties the list, oldest first.
    pub(crate) fn take_woken(&self, mut each: impl FnMut(usize)) {
        if !self.has_woken() {
            return;
        }
        let (mut newest, mut oldest) = (self.woken.swap(ptr::null_mut(), SeqCst), ptr::null_mut());
        // SAFETY: each pointer in the list is from `Arc::into_raw`, and its reference is not released before the second loop.
        while let Some(signal) = unsafe { newest.as_ref() } {
            (newest, oldest) = (signal.next.swap(oldest, Relaxed), newest);
        }
        while !oldest.is_null() {
            // SAFETY: this takes over the list's reference, once: the swap above has made the list this thread's alone.
            let signal = unsafe { Arc::from_raw(oldest) };
            oldest = signal.next.load(Relaxed);
            // A swap, so that the task sees the writes of a waker that found it listed already.
            signal.listed.swap(false, SeqCst);
            each(signal.task);
        }
    }

    fn add(&self, signal: &Arc<Signal>) {
        let member = Arc::into_raw(Arc::clone(signal)).cast_mut();
        let mut newest = self.woken.load(Relaxed);
        loop {
            signal.next.store(newest, Relaxed);
            match self.woken.compare_exchange_weak(newest, member, SeqCst, Relaxed) {
                Ok(_) => break,
                Err(now) => newest = now,
            }
        }
        if self.asleep.swap(false, SeqCst) {
            self.ring();
        }
    }

    fn ring(&self) {
        self.event.write(1).expect("the eventfd is open and its counter never fills");
    }

    /// Makes the next waker take a sleeping shard for awake; false if it is.
    #[cfg(test)]
    pub(crate) fn lose_next_wake_up(&self) -> bool {
        self.asleep.swap(false, SeqCst)
    }
}

impl AsFd for Bell {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.event.as_fd()
    }
}

impl Drop for Bell {
    fn drop(&mut self) {
        self.take_woken(drop);
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let here = |reactor: &Reactor| ptr::eq(Arc::as_ptr(&reactor.bell), self.bell.as_ptr()).then(|| reactor.ready.wake(self.task));
        if Reactor::with_current(here).is_none() && !self.listed.swap(true, SeqCst) {
            self.bell.upgrade().into_iter().for_each(|bell| bell.add(self));
        }
    }
}

/// Lets a watchdog on another thread find and end a sleep that should have ended.
#[derive(Clone, Debug)]
pub struct Alarm(Weak<Bell>);

impl Alarm {
    /// For the executor of this thread, if it has one.
    pub fn of_this_thread() -> Option<Alarm> {
        Reactor::try_current().map(|reactor| reactor.bell.alarm())
    }

    /// Whether another thread has woken a task and the executor has not noticed yet.
    pub fn has_woken_tasks(&self) -> bool {
        self.0.upgrade().is_some_and(|bell| bell.has_woken())
    }

    /// Ends the executor's sleep, whether or not it has announced one.
    pub fn ring(&self) {
        self.0.upgrade().into_iter().for_each(|bell| bell.ring());
    }
}
