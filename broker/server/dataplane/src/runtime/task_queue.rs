//! The task queues of a shard with their CPU weights, and the ways to start tasks on them: at once, or when a request has to wait.
//!
//! Each poll of a task is counted for the watchdog. On other threads (in tests), tasks run on the executor's default queue.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use coreline_reactor::{Reserved, TaskQueue};

pub use crate::runtime::task::Task;

use crate::metrics::Counter;
use crate::runtime::clock;
use crate::runtime::simulation;
use crate::runtime::stall::{self, StallDetector};
use crate::runtime::watchdog::Pulse;
use crate::spare::BoxedFuture;
use crate::sys;

/// The queue of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Queue {
    /// Connections, the mesh, and handlers that run in the connection's task.
    Net,
    /// Produce requests from other shards, and the journal.
    Produce,
    /// Fetch requests from other shards.
    Fetch,
    /// Work that no client waits for: flushing, retention, the control plane.
    Background,
}

/// Queues with their CPU weights on a busy shard: equal for all foreground queues, an eighth of that for background work.
const QUEUES: [(Queue, usize, &str); 4] =
    [(Queue::Net, 800, "net"), (Queue::Produce, 800, "produce"), (Queue::Fetch, 800, "fetch"), (Queue::Background, 100, "background")];

impl Queue {
    /// Its index in [`QUEUES`].
    fn index(self) -> usize {
        QUEUES.iter().position(|(queue, ..)| *queue == self).unwrap_or(0)
    }
}

struct Local {
    handles: [TaskQueue; 4],
    /// For each queue the task that the last [`Standby`] did not need.
    standing_by: [Cell<Option<Reserved<Counted<()>>>>; 4],
    pulse: Arc<Pulse>,
    stalls: Rc<StallDetector>,
}

thread_local! {
    static LOCAL: RefCell<Option<Local>> = const { RefCell::new(None) };
}

/// Creates the queues of this shard's executor; `pulse` counts its polls.
pub fn create(pulse: Arc<Pulse>) {
    pulse.on_this_thread();
    coreline_reactor::around_submissions(|submit| {
        let stalls = stalls();
        let began = stalls.poll_begins(stall::SUBMISSION);
        submit();
        stalls.poll_ends(began);
    });
    coreline_reactor::after_each_turn(super::gap::turned);
    let handles = QUEUES.map(|(_, weight, name)| TaskQueue::new(weight, name));
    LOCAL.with(|local| *local.borrow_mut() = Some(Local { handles, standing_by: Default::default(), pulse, stalls: Rc::default() }));
}

/// Removes the queues before the executor of this thread ends.
pub fn forget() {
    LOCAL.with(|local| local.borrow_mut().take());
}

/// This shard's pulse; `None` on other threads.
pub fn pulse() -> Option<Arc<Pulse>> {
    LOCAL.with(|local| local.borrow().as_ref().map(|local| Arc::clone(&local.pulse)))
}

/// This shard's stall detector; on other threads, one that counts nothing.
pub fn stalls() -> Rc<StallDetector> {
    LOCAL.with(|local| local.borrow().as_ref().map(|local| Rc::clone(&local.stalls))).unwrap_or_default()
}

/// Adds to a counter of this shard; no effect on other threads and during start-up.
pub fn count(counter: Counter, n: u64) {
    LOCAL.with(|local| {
        if let Some(local) = local.borrow().as_ref() {
            local.stalls.count(counter, n);
        }
    });
}

/// Starts a task of this shard; its pauses are reported under `name`. Dropping the handle cancels it: keep it, or `detach` it.
pub fn spawn<T: 'static>(queue: Queue, name: &'static str, future: impl Future<Output = T> + 'static) -> Task<T> {
    let index = queue.index();
    let local =
        LOCAL.with(|local| local.borrow().as_ref().map(|local| (local.handles[index], Arc::clone(&local.pulse), Rc::clone(&local.stalls))));
    match local {
        None => spawn_beside(name, future),
        Some((handle, pulse, stalls)) => {
            stalls.expect(name);
            let counted = Counted { pulse, stalls, name, queue, future: BoxedFuture::new(future) };
            Task::Executor(handle.spawn(counted))
        }
    }
}

/// A task that stands by for a request, which most often ends in its first poll and needs none.
///
/// That poll registers the waker of this task. So a request that has to wait is next polled when it has news.
pub(crate) struct Standby {
    queue: Queue,
    /// `None` on other threads than a shard's, where a task begins with a poll.
    reserved: Option<Reserved<Counted<()>>>,
}

impl Standby {
    pub(crate) fn on(queue: Queue) -> Standby {
        let index = queue.index();
        let reserve = |local: &Local| local.standing_by[index].take().unwrap_or_else(|| local.handles[index].reserve());
        Standby { queue, reserved: LOCAL.with_borrow(|local| local.as_ref().map(reserve)) }
    }

    /// Polls a future in the caller's turn. If it is pending, [`Standby::take_over`] must follow before the caller yields.
    pub(crate) fn poll<F: Future + Unpin>(&self, future: &mut F) -> Poll<F::Output> {
        Pin::new(future).poll(&mut Context::from_waker(self.waker()))
    }

    pub(crate) fn waker(&self) -> &Waker {
        self.reserved.as_ref().map_or(Waker::noop(), Reserved::waker)
    }

    /// As [`spawn`], for a `rest` that begins by awaiting the polled future. It does not run before that future is woken.
    pub(crate) fn take_over(mut self, name: &'static str, rest: impl Future<Output = ()> + 'static) -> Task<()> {
        let Some((reserved, pulse)) = self.reserved.take().zip(pulse()) else { return spawn_beside(name, rest) };
        Task::Executor(reserved.fill(Counted { pulse, stalls: stalls(), name, queue: self.queue, future: BoxedFuture::new(rest) }))
    }
}

impl Drop for Standby {
    fn drop(&mut self) {
        let Some(reserved) = self.reserved.take() else { return };
        LOCAL.with_borrow(|local| {
            if let Some(local) = local {
                local.standing_by[self.queue.index()].set(Some(reserved));
            }
        });
    }
}

/// Starts background work on the queue of the current task.
pub fn spawn_beside<T: 'static>(name: &'static str, future: impl Future<Output = T> + 'static) -> Task<T> {
    let future = BoxedFuture::new(future);
    match (simulation::current(), pulse()) {
        (Some(world), _) => Task::Simulated(world.spawn(future)),
        (None, None) => Task::Executor(coreline_reactor::spawn(future)),
        (None, Some(pulse)) => {
            let stalls = stalls();
            stalls.expect(name);
            let counted = Counted { pulse, stalls, name, queue: Queue::Background, future };
            Task::Executor(coreline_reactor::spawn(counted))
        }
    }
}

/// Yields until the reactor has checked the ring and the other shards. Long loops must call this regularly: after a plain yield the task is
/// ready at once, and events would wait for `runtime.preempt.timer.ms`.
pub async fn reactor_turn() {
    if LOCAL.with_borrow(Option::is_some) {
        coreline_reactor::turn().await;
    } else if simulation::is_running() {
        futures_lite::future::yield_now().await;
    } else {
        clock::sleep(Duration::from_millis(1)).await;
    }
}

/// Counts and times each poll.
struct Counted<T> {
    pulse: Arc<Pulse>,
    stalls: Rc<StallDetector>,
    name: &'static str,
    queue: Queue,
    future: BoxedFuture<T>,
}

impl<T> Future for Counted<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        self.pulse.turn_begins();
        let began = self.stalls.poll_begins(self.name);
        let polled = match self.queue {
            Queue::Background => sys::uncounted(|| Pin::new(&mut self.future).poll(cx)),
            _ => Pin::new(&mut self.future).poll(cx),
        };
        self.stalls.poll_ends(began);
        self.pulse.turn_ends();
        polled
    }
}
