//! Task queues with CPU shares, in place of glommio's, which do not start without a ring.
//!
//! The queue that has had the least time for its shares runs until it is empty or is told to leave. A queue that was empty saves up no
//! time: it begins just behind the one that is next.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use slab::Slab;

use crate::reactor::Reactor;
use crate::scheduler::{SHARES_MAX, Scheduler};
use crate::tick::Tick;

type Boxed = Pin<Box<dyn Future<Output = ()>>>;

/// No borrow is held during a poll, which may wake and start tasks.
pub(crate) struct Queues {
    queues: RefCell<Vec<Queue>>,
    tasks: RefCell<Slab<Task>>,
    is_leaving: Cell<bool>,
}

struct Queue {
    shares: u64,
    /// Nanoseconds that it has run, weighed by its shares. `None` while it neither runs nor has a ready task.
    used: Option<u64>,
    ready: VecDeque<usize>,
}

struct Task {
    queue: usize,
    is_ready: bool,
    /// `None` during its poll, and for the root task, which `run` keeps.
    parts: Option<(Boxed, Waker)>,
}

/// The waker of the task with this key. It works only on the executor's thread.
struct Key(usize);

impl Queues {
    /// With queue 0, for the root task.
    pub(crate) fn new() -> Queues {
        let queues = Queues { queues: RefCell::default(), tasks: RefCell::default(), is_leaving: Cell::new(false) };
        queues.add_queue(SHARES_MAX);
        queues
    }

    pub(crate) fn add_queue(&self, shares: usize) -> usize {
        let mut queues = self.queues.borrow_mut();
        queues.push(Queue { shares: shares.clamp(1, SHARES_MAX) as u64, used: None, ready: VecDeque::new() });
        queues.len() - 1
    }

    pub(crate) fn spawn(&self, queue: usize, future: Boxed) {
        let (key, waker) = self.add_task(queue);
        self.tasks.borrow_mut()[key].parts = Some((future, waker));
    }

    /// Has the next queue chosen after the current poll.
    pub(crate) fn leave(&self) {
        self.is_leaving.set(true);
    }

    /// Runs tasks until none is ready. The root task must see to it that this is only after its own end.
    pub(crate) fn run(&self, root: impl Future<Output = ()>) {
        let mut root = pin!(root);
        let (_, root_waker) = self.add_task(0);
        let mut root_has_ended = false;
        while let Some((queue, _)) = self.least_used() {
            let began = Tick::now();
            self.is_leaving.set(false);
            while let Some(key) = self.take_ready(queue) {
                let parts = self.tasks.borrow_mut()[key].parts.take();
                match parts {
                    Some((future, waker)) => self.poll(key, future, waker),
                    None if root_has_ended => {}
                    None => root_has_ended = root.as_mut().poll(&mut Context::from_waker(&root_waker)).is_ready(),
                }
            }
            self.charge(queue, Tick::now().ns_since(began));
        }
        assert!(root_has_ended, "no task is ready, and the root task does not sleep");
    }

    fn add_task(&self, queue: usize) -> (usize, Waker) {
        let key = self.tasks.borrow_mut().insert(Task { queue, is_ready: false, parts: None });
        self.wake(key);
        (key, Waker::from(Arc::new(Key(key))))
    }

    fn wake(&self, key: usize) {
        let mut tasks = self.tasks.borrow_mut();
        let task = &mut tasks[key];
        if std::mem::replace(&mut task.is_ready, true) {
            return;
        }
        let behind_next = self.least_used().map_or(0, |(_, used)| used + 1);
        let queue = &mut self.queues.borrow_mut()[task.queue];
        queue.used.get_or_insert(behind_next);
        queue.ready.push_back(key);
    }

    /// That queue, and its time.
    fn least_used(&self) -> Option<(usize, u64)> {
        let queues = self.queues.borrow();
        queues.iter().enumerate().filter_map(|(index, queue)| Some((index, queue.used?))).min_by_key(|(_, used)| *used)
    }

    fn take_ready(&self, queue: usize) -> Option<usize> {
        if self.is_leaving.get() {
            return None;
        }
        let key = self.queues.borrow_mut()[queue].ready.pop_front()?;
        self.tasks.borrow_mut()[key].is_ready = false;
        Some(key)
    }

    fn poll(&self, key: usize, mut future: Boxed, waker: Waker) {
        if future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            self.tasks.borrow_mut()[key].parts = Some((future, waker));
            return;
        }
        let ended = self.tasks.borrow_mut().remove(key);
        if ended.is_ready {
            self.queues.borrow_mut()[ended.queue].ready.retain(|other| *other != key);
        }
    }

    fn charge(&self, queue: usize, ns: u64) {
        let queues = &mut *self.queues.borrow_mut();
        let queue = &mut queues[queue];
        let weighed = ns * SHARES_MAX as u64 / queue.shares;
        queue.used = queue.used.filter(|_| !queue.ready.is_empty()).map(|used| used + weighed);
    }
}

impl Wake for Key {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let Scheduler::Own(queues) = &Reactor::current().scheduler else { unreachable!("the task is of another executor") };
        queues.wake(self.0);
    }
}
