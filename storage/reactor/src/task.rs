//! Tasks and their queues. A future runs in a slot: a task of the scheduler that is never cancelled and serves one future after another.
//!
//! So a warm shard starts a task without allocating, and a cancelled one leaves nothing behind, which is not so with glommio's own. A slot
//! gets its next future only when the last one has ended and its handle is gone, so a handle never reaches another task.

use std::any::{Any, TypeId};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};

use hashbrown::HashMap;

use crate::reactor::Reactor;
use crate::readings;
use crate::ready::RootPolled;

/// Most idle slots for one type of future in one queue; further ones end.
pub(crate) const IDLE_SLOTS_MAX: usize = 512;

/// Slots without a future, by its type and their queue.
pub(crate) type IdleSlots = HashMap<(TypeId, TaskQueue), Vec<Rc<dyn Any>>>;

/// A queue of this thread's executor. Queues with ready tasks get the CPU in proportion to their shares.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct TaskQueue(usize);

impl TaskQueue {
    /// Creates a queue with 1 to 1,000 shares. It lasts as long as the executor.
    pub fn new(shares: usize, name: &str) -> TaskQueue {
        TaskQueue(Reactor::current().scheduler.add_queue(shares, name))
    }

    /// Starts a task. It first runs after the caller has yielded. A panic in it ends the executor.
    pub fn spawn<F: Future + 'static>(self, future: F) -> Task<F::Output> {
        let reserved = self.reserve();
        reserved.slot.wake();
        reserved.fill(future)
    }

    /// Sets a task aside whose future comes later.
    pub fn reserve<F: Future + 'static>(self) -> Reserved<F> {
        let reactor = Reactor::current();
        let idle = reactor.idle_slots.borrow_mut().get_mut(&(TypeId::of::<F>(), self)).and_then(Vec::pop);
        let slot = idle.map_or_else(|| Slot::<F>::new(reactor, self), |slot| slot.downcast().expect("slots are kept by type"));
        assert_eq!((slot.state.get(), slot.has_handle.replace(true)), (State::Ended, false));
        Reserved { handle: Detached(slot.clone()), slot }
    }
}

/// A task without a future yet. Dropping it frees its slot.
///
/// The caller polls a future itself, with this task's waker. If the future has to wait, it becomes the task's, which then needs no poll
/// just to register its own waker.
pub struct Reserved<F: Future> {
    slot: Rc<Slot<F>>,
    handle: Detached<F::Output>,
}

impl<F: Future> Reserved<F> {
    /// The waker of the task. A wake-up counts for the future if `fill` follows before the caller yields.
    pub fn waker(&self) -> &Waker {
        &self.slot.waker
    }

    /// Gives the task its future, which is not polled before the task is woken.
    pub fn fill(self, future: F) -> Task<F::Output> {
        assert_eq!(self.slot.state.replace(State::Running), State::Ended);
        self.slot.future.borrow_mut().set(Some(future));
        Task(Some(self.handle))
    }
}

/// Starts a task in the queue of the current one, see [`TaskQueue::spawn`].
pub fn spawn<F: Future + 'static>(future: F) -> Task<F::Output> {
    let reactor = Reactor::current();
    // The scheduler charges each sleep to the root task's queue, so no other task may be in it.
    reactor.current_queue.get().unwrap_or(reactor.main_queue.get()).spawn(future)
}

/// A task. Awaiting it returns its result. Dropping it cancels it: its future is not polled again, and is dropped in its next turn.
#[must_use = "dropping a task cancels it: keep it, or `detach` it"]
pub struct Task<T>(Option<Detached<T>>);

impl<T> Task<T> {
    /// Cancels the task and waits until its future is dropped. Returns its result if it was complete.
    pub async fn cancel(self) -> Option<T> {
        let detached = self.detach();
        detached.0.cancel();
        detached.await
    }

    /// Lets the task run on without an owner.
    pub fn detach(mut self) -> Detached<T> {
        self.0.take().expect("only detaching takes it")
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let ended = self.0.as_ref().expect("only detaching takes it").0.poll_end(cx);
        ended.map(|output| output.expect("a task is awaited once, and while its executor runs"))
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.iter().for_each(|task| task.0.cancel());
    }
}

/// A task that goes on when this is dropped. Awaiting it returns its result, or `None` if the executor ended first.
pub struct Detached<T>(Rc<dyn Handle<T>>);

impl<T> Future for Detached<T> {
    type Output = Option<T>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.poll_end(cx)
    }
}

impl<T> Drop for Detached<T> {
    fn drop(&mut self) {
        Rc::clone(&self.0).let_go();
    }
}

/// A slot without the type of its future.
trait Handle<T> {
    fn poll_end(&self, cx: &Context<'_>) -> Poll<Option<T>>;
    fn cancel(&self);
    fn let_go(self: Rc<Self>);
}

struct Slot<F: Future> {
    reactor: Rc<Reactor>,
    queue: TaskQueue,
    key: usize,
    waker: Waker,
    state: Cell<State>,
    future: RefCell<Pin<Box<Option<F>>>>,
    output: Cell<Option<F::Output>>,
    has_handle: Cell<bool>,
    awaited_by: Cell<Option<Waker>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Running,
    /// The future is still there. Dropping it at once could run its destructors inside a borrow of the caller, or inside its own poll.
    Cancelled,
    Ended,
    /// Enough slots are idle.
    Retired,
}

impl<F: Future + 'static> Slot<F> {
    fn new(reactor: Rc<Reactor>, queue: TaskQueue) -> Rc<Slot<F>> {
        let slot = Rc::new_cyclic(|slot: &Weak<Slot<F>>| {
            let key = reactor.ready.add(slot.clone(), queue);
            Slot {
                waker: reactor.bell.waker(key),
                reactor,
                queue,
                key,
                state: Cell::new(State::Ended),
                future: RefCell::new(Box::pin(None)),
                output: Cell::new(None),
                has_handle: Cell::new(false),
                awaited_by: Cell::new(None),
            }
        });
        let served = Rc::clone(&slot);
        let serving = poll_fn(move |cx| served.serve(cx.waker()));
        slot.reactor.scheduler.spawn(queue.0, serving);
        slot
    }

    fn wake(&self) {
        self.reactor.ready.wake(self.key);
    }

    /// One poll by the scheduler.
    fn serve(self: &Rc<Self>, in_scheduler: &Waker) -> Poll<()> {
        let is_last = self.is_at_its_end();
        self.reactor.ready.poll_begins(self.key, in_scheduler);
        self.run(is_last);
        self.reactor.ready.poll_ends(self.key, is_last);
        if is_last { Poll::Ready(()) } else { Poll::Pending }
    }

    fn is_at_its_end(&self) -> bool {
        self.reactor.is_closing() || self.state.get() == State::Retired
    }

    #[inline(always)]
    fn run(self: &Rc<Self>, is_last: bool) {
        let reactor = &self.reactor;
        readings::poll_begins();
        reactor.current_queue.set(Some(self.queue));
        reactor.close_on_panic(|| match self.state.get() {
            State::Running if !is_last => {
                let mut context = Context::from_waker(&self.waker);
                let polled = self.future.borrow_mut().as_mut().as_pin_mut().map(|future| future.poll(&mut context));
                if let Some(Poll::Ready(output)) = polled {
                    self.end(Some(output));
                }
            }
            State::Running | State::Cancelled => self.end(None),
            State::Ended | State::Retired => {}
        });
        reactor.current_queue.set(None);
        reactor.turn_if_overdue();
    }

    #[inline(never)]
    fn end(self: &Rc<Self>, output: Option<F::Output>) {
        // First, because the future may own its handle.
        self.future.borrow_mut().set(None);
        self.state.set(State::Ended);
        self.output.set(output);
        self.awaited_by.take().into_iter().for_each(Waker::wake);
        self.free_if_unused();
    }

    fn free_if_unused(self: &Rc<Self>) {
        if self.has_handle.get() || self.state.get() != State::Ended {
            return;
        }
        drop(self.output.take());
        let mut idle_slots = self.reactor.idle_slots.borrow_mut();
        let idle = idle_slots.entry((TypeId::of::<F>(), self.queue)).or_default();
        if idle.len() < IDLE_SLOTS_MAX && !self.reactor.is_closing() {
            idle.push(self.clone());
        } else {
            self.state.set(State::Retired);
            self.wake();
        }
    }
}

impl<F: Future + 'static> RootPolled for Slot<F> {
    fn run_in_root(self: Rc<Self>) {
        // Only the scheduler can end its task.
        if self.is_at_its_end() { self.reactor.ready.wake_in_queue(self.key) } else { self.run(false) }
    }
}

impl<F: Future + 'static> Handle<F::Output> for Slot<F> {
    fn poll_end(&self, cx: &Context<'_>) -> Poll<Option<F::Output>> {
        if self.state.get() == State::Ended {
            return Poll::Ready(self.output.take());
        }
        self.awaited_by.set(Some(cx.waker().clone()));
        Poll::Pending
    }

    fn cancel(&self) {
        if self.state.get() == State::Running {
            self.state.set(State::Cancelled);
            self.wake();
        }
    }

    fn let_go(self: Rc<Self>) {
        self.has_handle.set(false);
        self.awaited_by.set(None);
        self.free_if_unused();
    }
}
