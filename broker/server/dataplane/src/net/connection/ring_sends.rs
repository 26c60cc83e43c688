//! The connections of a shard whose responses the ring is sending. One task goes on with all of them, because they complete in one turn.

use std::cell::{OnceCell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll};

use super::Connection;
use crate::runtime::credits::WakerCell;
use crate::runtime::stall;
use crate::runtime::task_queue::{self, Queue, Task};

/// After so many connections the task looks at the clock.
const CONNECTIONS_PER_LOOK: usize = 32;

/// The connections of a shard whose responses the ring is sending.
#[derive(Default)]
pub(in crate::net) struct RingSends {
    /// Oldest first, each at most once. They are kept until the reactor's next turn, so that the send that wakes the task is not abandoned.
    waiting: RefCell<VecDeque<Rc<Connection>>>,
    /// Has the waker of the task while no connection waits.
    idle: WakerCell,
    task: OnceCell<Task<()>>,
}

impl RingSends {
    /// Has [`Connection::poll_ring_send`] called until it is ready.
    #[inline]
    pub(super) fn add(self: &Rc<Self>, connection: &Rc<Connection>) {
        self.waiting.borrow_mut().push_back(Rc::clone(connection));
        // The first send wakes the task for all.
        if let Some(waker) = self.idle.take() {
            let polled = connection.transport.poll_sent(&mut Context::from_waker(&waker));
            assert!(polled.is_pending(), "a send completes before the reactor's turn");
        }
        self.task.get_or_init(|| self.start());
    }

    #[cold]
    fn start(self: &Rc<Self>) -> Task<()> {
        let sends = Rc::downgrade(self);
        task_queue::spawn(Queue::Net, "send", poll_fn(move |cx| sends.upgrade().map_or(Poll::Ready(()), |sends| sends.poll(cx))))
    }

    fn poll(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut served = 0;
        while let Some(next) = { self.waiting.borrow_mut().pop_front() } {
            if next.poll_ring_send(cx).is_pending() {
                self.waiting.borrow_mut().push_front(next);
                return Poll::Pending;
            }
            served += 1;
            if served % CONNECTIONS_PER_LOOK == 0 && stall::is_turn_used_up() {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
        }
        self.idle.set(cx.waker());
        Poll::Pending
    }
}
