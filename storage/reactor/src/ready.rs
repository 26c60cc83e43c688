//! Which tasks are ready to run. glommio does not tell when it runs out of tasks, so they are counted here.
//!
//! Standing relation: each entry that is ready is either the `lone` one, or among the `count` whose tasks glommio has in a queue. There is
//! never both. At a count of zero the root task is woken, so glommio never parks.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::task::Waker;

use slab::Slab;

/// The key of the future that `Executor::run` was given. The root task polls it.
pub(crate) const MAIN: usize = usize::MAX;

/// A task as the root task sees it.
pub(crate) trait Lone {
    /// Polls it outside glommio's queues.
    fn run_alone(self: Rc<Self>);
}

#[derive(Default)]
pub(crate) struct Ready {
    tasks: RefCell<Slab<Entry>>,
    count: Cell<usize>,
    /// The only ready task. The root task polls it, unless another becomes ready first.
    lone: Cell<Option<usize>>,
    main: Cell<bool>,
    /// Set while the root task waits for the others.
    root: Cell<Option<Waker>>,
}

struct Entry {
    is_ready: bool,
    /// glommio's waker, from the first poll on. It must not leave this thread.
    in_glommio: Option<Waker>,
    task: Weak<dyn Lone>,
}

impl Ready {
    /// Adds a task that glommio is about to poll, and returns its key.
    pub(crate) fn add(&self, task: Weak<dyn Lone>) -> usize {
        let tasks = &mut *self.tasks.borrow_mut();
        self.queue_lone(tasks);
        self.count.set(self.count.get() + 1);
        tasks.insert(Entry { is_ready: true, in_glommio: None, task })
    }

    /// An old waker may name a key that is free or has another task by now. That costs at most a needless poll.
    pub(crate) fn wake(&self, task: usize) {
        if task == MAIN {
            self.main.set(true);
            self.wake_root();
            return;
        }
        let tasks = &mut *self.tasks.borrow_mut();
        if tasks.get_mut(task).is_none_or(|entry| std::mem::replace(&mut entry.is_ready, true)) {
            return;
        }
        if self.count.get() == 0 && self.lone.get().is_none() {
            self.lone.set(Some(task));
        } else {
            self.queue_lone(tasks);
            self.queue(&tasks[task]);
        }
    }

    /// Has glommio poll every task.
    pub(crate) fn wake_all(&self) {
        let tasks = &mut *self.tasks.borrow_mut();
        self.queue_lone(tasks);
        for (_, entry) in tasks.iter_mut().filter(|(_, entry)| !entry.is_ready) {
            entry.is_ready = true;
            self.queue(entry);
        }
        self.main.set(true);
        self.wake_root();
    }

    fn queue_lone(&self, tasks: &Slab<Entry>) {
        if let Some(lone) = self.lone.take() {
            self.queue(&tasks[lone]);
        }
    }

    fn queue(&self, entry: &Entry) {
        self.count.set(self.count.get() + 1);
        entry.in_glommio.as_ref().expect("a task is ready until its first poll").wake_by_ref();
    }

    /// The task that is ready alone. It counts as polled from now on.
    pub(crate) fn take_lone(&self) -> Option<Rc<dyn Lone>> {
        let entry = &mut self.tasks.borrow_mut()[self.lone.take()?];
        entry.is_ready = false;
        entry.task.upgrade()
    }

    /// Has glommio poll a task, also if it is ready alone.
    pub(crate) fn wake_in_queue(&self, task: usize) {
        self.wake(task);
        self.queue_lone(&self.tasks.borrow());
    }

    pub(crate) fn poll_begins(&self, task: usize, in_glommio: &Waker) {
        let entry = &mut self.tasks.borrow_mut()[task];
        entry.in_glommio.get_or_insert_with(|| in_glommio.clone());
        assert!(std::mem::take(&mut entry.is_ready), "task {task} is polled without having been woken");
        self.count.set(self.count.get() - 1);
    }

    pub(crate) fn poll_ends(&self, task: usize, is_last: bool) {
        if is_last && self.tasks.borrow_mut().remove(task).is_ready {
            match self.lone.get() {
                Some(_) => self.lone.set(None),
                None => self.count.set(self.count.get() - 1),
            }
        }
        if self.count.get() == 0 {
            self.wake_root();
        }
    }

    pub(crate) fn take_main(&self) -> bool {
        self.main.take()
    }

    /// Whether nothing can run.
    pub(crate) fn is_empty(&self) -> bool {
        self.count.get() == 0 && self.lone.get().is_none() && !self.main.get()
    }

    /// Has the root task polled again when the main future is ready, or no other task is.
    pub(crate) fn root_waits(&self, in_glommio: &Waker) {
        assert!(self.count.get() > 0 || self.main.get(), "nothing would wake the root task");
        if self.main.get() { in_glommio.wake_by_ref() } else { self.root.set(Some(in_glommio.clone())) }
    }

    fn wake_root(&self) {
        self.root.take().into_iter().for_each(Waker::wake);
    }

    #[cfg(test)]
    pub(crate) fn tasks(&self) -> usize {
        self.tasks.borrow().len()
    }
}
