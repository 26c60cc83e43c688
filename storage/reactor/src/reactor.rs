//! The state of one executor, and its turn: submit operations, sleep if there is nothing to do, wake the tasks that have news.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use nix::sched::CpuSet;

use crate::bell::Bell;
use crate::crew::Crew;
use crate::driver::{Driver, Kernel, Wait};
use crate::executor::Executor;
use crate::pool::Pool;
use crate::readings;
use crate::ready::Ready;
use crate::scheduler::Scheduler;
use crate::task::{IdleSlots, TaskQueue};
use crate::tick::Tick;
use crate::timer::Timers;

/// A busy executor reads the clock after so many polls.
const POLLS_PER_LOOK: u32 = 16;
/// How long the end of an executor waits for operations that cannot be cancelled. Their memory is then left to the kernel.
const DRAIN_MAX: Duration = Duration::from_secs(5);

thread_local! {
    static CURRENT: RefCell<Option<Rc<Reactor>>> = const { RefCell::new(None) };
}

/// No borrow of a field is held while a task's waker is called or a task's value is dropped: either may come back here.
pub(crate) struct Reactor {
    pub(crate) driver: RefCell<Driver>,
    pub(crate) scheduler: Scheduler,
    pub(crate) bell: Arc<Bell>,
    pub(crate) ready: Ready,
    pub(crate) timers: Timers,
    pub(crate) pool: Arc<Pool<()>>,
    pub(crate) pool_threads: usize,
    pub(crate) crew: Option<Arc<Crew>>,
    pub(crate) idle_slots: RefCell<IdleSlots>,
    /// For tasks that the main future starts.
    pub(crate) main_queue: Cell<TaskQueue>,
    /// That of the task that is being polled.
    pub(crate) current_queue: Cell<Option<TaskQueue>>,
    /// One waker for each poll of [`turn`] since the last turn.
    yielded: RefCell<VecDeque<Waker>>,
    turns: Cell<u64>,
    last_turn: Cell<Tick>,
    /// How the last turn waited.
    last_wait: Cell<Wait>,
    polls_since_look: Cell<u32>,
    spin: Duration,
    busy_max: Duration,
    around_submissions: Cell<fn(&mut dyn FnMut())>,
    after_turns: Cell<fn(Tick, Tick)>,
    closing: Cell<bool>,
    panic: RefCell<Option<Box<dyn Any + Send>>>,
}

/// Yields until the other ready tasks have run and the reactor has looked for events. All tasks that yield so share one system call.
pub async fn turn() {
    let reactor = Reactor::current();
    let began = reactor.turns.get();
    poll_fn(|cx| {
        if reactor.turns.get() != began {
            return Poll::Ready(());
        }
        reactor.yielded.borrow_mut().push_back(cx.waker().clone());
        Poll::Pending
    })
    .await;
}

/// The kernel may hold the thread while it takes operations on files. This executor submits them inside `around`, which can time that.
pub fn around_submissions(around: fn(&mut dyn FnMut())) {
    Reactor::current().around_submissions.set(around);
}

/// This executor calls `after` with the start and the end of each of its turns. Between two turns it runs tasks and notices no event.
pub fn after_each_turn(after: fn(Tick, Tick)) {
    Reactor::current().after_turns.set(after);
}

/// For how long the last turn meant to sleep at most. `None` if it did not sleep, or had no limit.
pub fn last_sleep_limit() -> Option<Duration> {
    if let Wait::AtMost(limit) = Reactor::current().last_wait.get() { Some(limit) } else { None }
}

impl Reactor {
    /// Creates the reactor of this thread. `finish` must follow.
    pub(crate) fn start(settings: &Executor, kernel: Kernel, pool: Arc<Pool<()>>, helper_cpus: Option<CpuSet>) -> io::Result<Rc<Reactor>> {
        assert!(Reactor::try_current().is_none(), "this thread has an executor already");
        let (bell, now) = (Bell::new()?, Tick::now());
        let reactor = Rc::new(Reactor {
            scheduler: Scheduler::new(kernel.mode, settings.io_memory)?,
            driver: RefCell::new(Driver::new(settings.ring_entries, kernel, Arc::clone(&bell), helper_cpus)?),
            bell,
            ready: Ready::default(),
            timers: Timers::new(now),
            pool,
            pool_threads: settings.pool_threads,
            crew: settings.crew.clone(),
            idle_slots: RefCell::default(),
            main_queue: Cell::default(),
            current_queue: Cell::new(None),
            yielded: RefCell::default(),
            turns: Cell::new(0),
            last_turn: Cell::new(now),
            last_wait: Cell::new(Wait::No),
            polls_since_look: Cell::new(0),
            spin: settings.spin,
            busy_max: settings.busy_max,
            around_submissions: Cell::new(|submit| submit()),
            after_turns: Cell::new(|_, _| ()),
            closing: Cell::new(false),
            panic: RefCell::new(None),
        });
        CURRENT.set(Some(Rc::clone(&reactor)));
        Ok(reactor)
    }

    pub(crate) fn current() -> Rc<Reactor> {
        Reactor::try_current().expect("this thread runs no executor")
    }

    /// Calls `using` with this thread's reactor, if it has one.
    #[inline]
    pub(crate) fn with_current<T>(using: impl FnOnce(&Reactor) -> Option<T>) -> Option<T> {
        CURRENT.try_with(|current| current.borrow().as_deref().and_then(using)).ok().flatten()
    }

    pub(crate) fn try_current() -> Option<Rc<Reactor>> {
        CURRENT.try_with(|current| current.borrow().clone()).ok().flatten()
    }

    /// Takes turns until a task is ready.
    pub(crate) fn wait(&self) {
        let mut now = readings::between_polls();
        let spin_until = now + self.spin;
        while self.ready.is_empty() {
            let may_sleep = now >= spin_until && self.yielded.borrow().is_empty();
            self.turn(now, if may_sleep { self.timers.wait_from(now) } else { Wait::No });
            now = self.last_turn.get();
        }
    }

    /// Call after each poll. Tasks that keep each other ready would otherwise never let the root task run.
    #[inline]
    pub(crate) fn turn_if_overdue(&self) {
        self.polls_since_look.set((self.polls_since_look.get() + 1) % POLLS_PER_LOOK);
        if self.polls_since_look.get() == 0 {
            self.look_at_clock();
        }
    }

    fn look_at_clock(&self) {
        let now = readings::between_polls();
        if now >= self.last_turn.get() + self.busy_max && !self.is_closing() {
            self.turn(now, Wait::No);
            self.scheduler.leave_queue();
        }
    }

    fn turn(&self, began: Tick, wait: Wait) {
        let mut entered = false;
        self.last_wait.set(Wait::No);
        if self.driver.borrow().has_file_operations() {
            readings::poll_begins();
            self.around_submissions.get()(&mut || self.driver.borrow_mut().enter(Wait::No));
            entered = true;
        } else if wait != Wait::No {
            self.bell.unless_woken(|| {
                self.driver.borrow_mut().enter(wait);
                self.last_wait.set(wait);
                entered = true;
            });
        }
        // Also with wake-ups waiting, because other shards could otherwise keep this one from its sockets.
        if !entered {
            self.driver.borrow_mut().enter(Wait::No);
        }
        let now = readings::poll_ends();
        self.last_turn.set(now);
        self.after_turns.get()(began, now);
        self.polls_since_look.set(0);
        self.turns.set(self.turns.get() + 1);
        self.take_completions();
        self.bell.take_woken(|task| self.ready.wake(task));
        self.timers.wake_due(now);
        while let Some(waker) = { self.yielded.borrow_mut().pop_front() } {
            waker.wake();
        }
    }

    fn take_completions(&self) {
        while let Some((waker, held)) = { self.driver.borrow_mut().next_completion() } {
            drop(held);
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    /// From now on each task is dropped instead of polled.
    pub(crate) fn close(&self) {
        self.closing.set(true);
        drop(self.idle_slots.take());
        self.ready.wake_all();
    }

    #[inline]
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.get()
    }

    /// A panic must not pass through glommio, which would leave the other tasks and their descriptors behind.
    #[inline(always)]
    pub(crate) fn close_on_panic(&self, work: impl FnOnce()) {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(work)) {
            self.panic.borrow_mut().get_or_insert(panic);
            self.close();
        }
    }

    /// Waits until the kernel has given back what the dropped tasks had lent it. Returns the first panic of a task.
    pub(crate) fn finish(&self) -> Option<Box<dyn Any + Send>> {
        let until = Instant::now() + DRAIN_MAX;
        self.driver.borrow_mut().cancel_waits();
        while !self.driver.borrow().is_drained()
            && let Some(left) = until.checked_duration_since(Instant::now())
        {
            self.driver.borrow_mut().enter(Wait::AtMost(left));
            self.take_completions();
        }
        CURRENT.set(None);
        self.panic.take()
    }
}
