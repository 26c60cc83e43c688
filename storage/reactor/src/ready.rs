//! Which tasks are ready to run. The scheduler does not tell when it runs out of tasks, so they are counted here.
//!
//! Standing relation: each entry that is ready is either among those `alike`, or among the `count` whose tasks the scheduler has queued.
//! There are never both. At a count of zero the root task is woken, so glommio never parks.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::task::Waker;

use slab::Slab;

use crate::task::TaskQueue;

/// The key of the future that `Executor::run` was given. The root task polls it.
pub(crate) const MAIN: usize = usize::MAX;

/// A task as the root task sees it.
pub(crate) trait RootPolled {
    /// Polls it outside the scheduler's queues.
    fn run_in_root(self: Rc<Self>);
}

#[derive(Default)]
pub(crate) struct Ready {
    tasks: RefCell<Tasks>,
    count: Cell<usize>,
    main: Cell<bool>,
    /// Set while the root task waits for the others.
    root: Cell<Option<Waker>>,
}

#[derive(Default)]
struct Tasks {
    all: Slab<Entry>,
    /// The ready tasks while all are of one queue, oldest first. The root task polls them, until one of another queue becomes ready.
    alike: VecDeque<usize>,
    /// That queue.
    queue: TaskQueue,
}

struct Entry {
    is_ready: bool,
    queue: TaskQueue,
    /// The scheduler's waker, from the first poll on. It must not leave this thread.
    in_scheduler: Option<Waker>,
    task: Weak<dyn RootPolled>,
}

impl Ready {
    /// Adds a task that the scheduler is about to poll, and returns its key.
    pub(crate) fn add(&self, task: Weak<dyn RootPolled>, queue: TaskQueue) -> usize {
        let tasks = &mut *self.tasks.borrow_mut();
        self.queue_alike(tasks);
        self.count.set(self.count.get() + 1);
        tasks.all.insert(Entry { is_ready: true, queue, in_scheduler: None, task })
    }

    /// An old waker may name a key that is free or has another task by now. That costs at most a needless poll.
    #[inline(always)]
    pub(crate) fn wake(&self, task: usize) {
        let tasks = &mut *self.tasks.borrow_mut();
        let Some(entry) = tasks.all.get_mut(task) else { return self.wake_if_main(task) };
        if std::mem::replace(&mut entry.is_ready, true) {
            return;
        }
        if self.count.get() == 0 && (tasks.alike.is_empty() || tasks.queue == entry.queue) {
            tasks.queue = entry.queue;
            tasks.alike.push_back(task);
        } else {
            self.queue_last(tasks, task);
        }
    }

    #[cold]
    fn wake_if_main(&self, task: usize) {
        if task == MAIN {
            self.main.set(true);
            self.wake_root();
        }
    }

    /// Has the scheduler poll every task.
    pub(crate) fn wake_all(&self) {
        let tasks = &mut *self.tasks.borrow_mut();
        self.queue_alike(tasks);
        for (_, entry) in tasks.all.iter_mut().filter(|(_, entry)| !entry.is_ready) {
            entry.is_ready = true;
            self.queue(entry);
        }
        self.wake_if_main(MAIN);
    }

    #[inline(never)]
    fn queue_last(&self, tasks: &mut Tasks, task: usize) {
        self.queue_alike(tasks);
        self.queue(&tasks.all[task]);
    }

    fn queue_alike(&self, tasks: &mut Tasks) {
        while let Some(task) = tasks.alike.pop_front() {
            self.queue(&tasks.all[task]);
        }
    }

    fn queue(&self, entry: &Entry) {
        self.count.set(self.count.get() + 1);
        entry.in_scheduler.as_ref().expect("a task is ready until its first poll").wake_by_ref();
    }

    /// The oldest ready task, if no other queue has one. It counts as polled from now on.
    #[inline]
    pub(crate) fn take_alike(&self) -> Option<Rc<dyn RootPolled>> {
        let tasks = &mut *self.tasks.borrow_mut();
        let entry = &mut tasks.all[tasks.alike.pop_front()?];
        entry.is_ready = false;
        entry.task.upgrade()
    }

    /// Has the scheduler poll a task, also if no other queue has a ready one.
    pub(crate) fn wake_in_queue(&self, task: usize) {
        self.wake(task);
        self.queue_alike(&mut self.tasks.borrow_mut());
    }

    pub(crate) fn poll_begins(&self, task: usize, in_scheduler: &Waker) {
        let entry = &mut self.tasks.borrow_mut().all[task];
        entry.in_scheduler.get_or_insert_with(|| in_scheduler.clone());
        assert!(std::mem::take(&mut entry.is_ready), "task {task} is polled without having been woken");
        self.count.set(self.count.get() - 1);
    }

    pub(crate) fn poll_ends(&self, task: usize, is_last: bool) {
        if is_last {
            self.remove(task);
        }
        if self.count.get() == 0 {
            self.wake_root();
        }
    }

    fn remove(&self, task: usize) {
        let tasks = &mut *self.tasks.borrow_mut();
        if !tasks.all.remove(task).is_ready {
            return;
        }
        if tasks.alike.is_empty() {
            self.count.set(self.count.get() - 1);
        } else {
            tasks.alike.retain(|other| *other != task);
        }
    }

    pub(crate) fn take_main(&self) -> bool {
        self.main.take()
    }

    /// Whether nothing can run.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.count.get() == 0 && self.tasks.borrow().alike.is_empty() && !self.main.get()
    }

    /// Has the root task polled again when the main future is ready, or no other task is.
    pub(crate) fn root_waits(&self, in_scheduler: &Waker) {
        assert!(self.count.get() > 0 || self.main.get(), "nothing would wake the root task");
        if self.main.get() { in_scheduler.wake_by_ref() } else { self.root.set(Some(in_scheduler.clone())) }
    }

    fn wake_root(&self) {
        self.root.take().into_iter().for_each(Waker::wake);
    }

    #[cfg(test)]
    pub(crate) fn tasks(&self) -> usize {
        self.tasks.borrow().all.len()
    }
}
