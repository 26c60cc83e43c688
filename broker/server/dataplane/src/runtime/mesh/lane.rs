//! One shard's side of its connection to another: open calls, the requests that it serves, and the tasks that move their messages.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::panic::AssertUnwindSafe;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::FutureExt;
use hashbrown::HashMap;

use super::{Inner, MeshError, MeshRequest, Service};
use crate::limits;
use crate::runtime::credits::{self, Credits, Kind, WakerCell};
use crate::runtime::link::{NotSent, Receiver, Sender};
use crate::runtime::parked::parked;
use crate::runtime::task_queue::{self, Standby, Task};
use crate::runtime::watchdog::{LaneCount, Pulse};
use crate::runtime::work::{self, Account};
use crate::runtime::{clock, stall};
use crate::spare::HeapList;

/// A message in a lane. Payloads are on the heap, so that rings stay small.
pub(super) enum Envelope<Q: 'static, R: 'static> {
    /// With `timed`, the response has the time that the shard worked on it.
    Request {
        id: u64,
        request: HeapList<Q>,
        timed: bool,
    },
    Cancel {
        id: u64,
    },
    /// The request goes on without its credit.
    Release {
        id: u64,
    },
    Reply {
        id: u64,
        reply: Option<HeapList<R>>,
        worked_ns: u64,
    },
}

/// The state of an open call on the calling side.
pub(super) enum CallState<R> {
    Waiting {
        waker: Option<Waker>,
        /// `None` once the credit is returned.
        kind: Option<Kind>,
        /// The account that is charged for the other shard's work.
        account: Option<Rc<dyn Account>>,
    },
    Answered(Result<R, MeshError>),
    /// The caller dropped the call; the entry stays until the response arrives, because it holds the credit.
    Abandoned {
        kind: Option<Kind>,
    },
}

/// This shard's side of the pair of lanes between it and one other shard.
pub(super) struct Lane<Q: MeshRequest, R: Send + 'static> {
    pub(super) sender: Sender<Envelope<Q, R>>,
    /// Counts messages for the other shard, for the watchdog.
    count: Arc<LaneCount>,
    pulse: Arc<Pulse>,
    /// Messages that did not fit into the ring, oldest first. Limited by the credits of both sides.
    overflow: RefCell<VecDeque<Envelope<Q, R>>>,
    overflow_waker: WakerCell,
    /// True while the pump holds the oldest overflow message; no other message may overtake it.
    pumping: Cell<bool>,
    pub(super) calls: RefCell<HashMap<u64, CallState<R>>>,
    /// Long polls whose cancellation is not sent yet. Each holds a credit.
    cancelled: RefCell<Vec<u64>>,
    cancelled_waker: WakerCell,
    next_id: Cell<u64>,
    ordinary: Credits,
    appends: Credits,
    parked: Credits,
    /// Requests from the other shard that run here.
    pub(super) running: RefCell<HashMap<u64, Task<()>>>,
    /// Each of them that waits for other nodes and keeps its credit holds a clone.
    lingering: Rc<()>,
    pub(super) serving: WakerCell,
    gone: Cell<bool>,
}

impl<Q: MeshRequest, R: Send + 'static> Lane<Q, R> {
    pub(super) fn new(sender: Sender<Envelope<Q, R>>, count: Arc<LaneCount>, pulse: Arc<Pulse>) -> Self {
        Lane {
            sender,
            count,
            pulse,
            overflow: RefCell::default(),
            overflow_waker: WakerCell::default(),
            pumping: Cell::new(false),
            calls: RefCell::default(),
            cancelled: RefCell::default(),
            cancelled_waker: WakerCell::default(),
            next_id: Cell::new(0),
            ordinary: Credits::new(limits::MESH_CREDITS),
            appends: Credits::new(limits::MESH_CREDITS),
            parked: Credits::new(limits::MESH_PARKED_CREDITS),
            running: RefCell::default(),
            lingering: Rc::default(),
            serving: WakerCell::default(),
            gone: Cell::new(false),
        }
    }

    pub(super) fn credits(&self, kind: Kind) -> &Credits {
        match kind {
            Kind::Ordinary => &self.ordinary,
            Kind::Append => &self.appends,
            Kind::Parked => &self.parked,
        }
    }

    /// Sends a request that has a credit.
    pub(super) fn open(&self, request: Q, kind: Kind) -> Result<u64, MeshError> {
        if self.gone.get() {
            self.credits(kind).give();
            return Err(MeshError::Gone);
        }
        let id = self.next_id.get();
        self.next_id.set(id + 1);
        let account = work::current();
        let timed = account.is_some();
        self.calls.borrow_mut().insert(id, CallState::Waiting { waker: None, kind: Some(kind), account });
        self.post(Envelope::Request { id, request: HeapList::of(request), timed });
        Ok(id)
    }

    /// Queues a message after all earlier ones. Never waits: the credits bound the overflow.
    fn post(&self, message: Envelope<Q, R>) {
        if self.gone.get() {
            return;
        }
        if self.pumping.get() || !self.overflow.borrow().is_empty() {
            self.overflow.borrow_mut().push_back(message);
            return;
        }
        match self.sender.try_send(message) {
            Ok(()) => self.count.sent(&self.pulse),
            Err(NotSent::Full(message)) => {
                self.overflow.borrow_mut().push_back(message);
                self.overflow_waker.wake();
            }
            Err(NotSent::Gone) => self.fail_all(),
        }
    }

    pub(super) fn poll_call(&self, id: u64, cx: &Context<'_>) -> Poll<Result<R, MeshError>> {
        let mut calls = self.calls.borrow_mut();
        match calls.get_mut(&id) {
            Some(CallState::Waiting { waker, .. }) => {
                match waker {
                    Some(waker) => waker.clone_from(cx.waker()),
                    None => *waker = Some(cx.waker().clone()),
                }
                Poll::Pending
            }
            Some(CallState::Answered(_)) => match calls.remove(&id) {
                Some(CallState::Answered(reply)) => Poll::Ready(reply),
                _ => Poll::Ready(Err(MeshError::Gone)),
            },
            Some(CallState::Abandoned { .. }) | None => Poll::Ready(Err(MeshError::Gone)),
        }
    }

    /// Marks a call as dropped by its caller.
    pub(super) fn abandon(&self, id: u64) {
        let credit = {
            let mut calls = self.calls.borrow_mut();
            match calls.get_mut(&id) {
                Some(state) if let CallState::Waiting { kind, .. } = *state => {
                    *state = CallState::Abandoned { kind };
                    kind
                }
                Some(CallState::Answered(_)) => return drop(calls.remove(&id)),
                _ => return,
            }
        };
        if matches!(credit, Some(Kind::Parked)) {
            self.cancelled.borrow_mut().push(id);
            self.cancelled_waker.wake();
        } else {
            self.post(Envelope::Cancel { id });
        }
    }

    pub(super) fn post_cancellations(&self) {
        while let Some(id) = { self.cancelled.borrow_mut().pop() } {
            self.post(Envelope::Cancel { id });
        }
    }

    /// Handles a response: there is exactly one for each request, even if it was cancelled.
    fn answered(&self, id: u64, reply: Result<R, MeshError>, worked_ns: u64) {
        let mut woken = None;
        let mut over = None;
        {
            let mut calls = self.calls.borrow_mut();
            match calls.get_mut(&id) {
                Some(state @ CallState::Waiting { .. }) => {
                    if let CallState::Waiting { waker, kind, account } = std::mem::replace(state, CallState::Answered(reply)) {
                        account.iter().for_each(|account| account.charge(worked_ns));
                        woken = waker;
                        over = kind;
                    }
                }
                Some(CallState::Abandoned { kind }) => {
                    over = *kind;
                    calls.remove(&id);
                }
                // A response can still be in the ring when the end of the lane has failed its call.
                Some(CallState::Answered(_)) | None => debug_assert!(self.gone.get(), "two answers to call {id}"),
            }
        }
        if let Some(kind) = over {
            self.credits(kind).give();
        }
        if let Some(waker) = woken {
            waker.wake();
        }
    }

    fn released(&self, id: u64) {
        let kind = match self.calls.borrow_mut().get_mut(&id) {
            Some(CallState::Waiting { kind, .. } | CallState::Abandoned { kind }) => kind.take(),
            _ => None,
        };
        kind.into_iter().for_each(|kind| self.credits(kind).give());
    }

    /// A request has begun to wait for other nodes. Up to half of the credits stay with such requests, which saves a message for each.
    fn linger(&self, id: u64) -> Option<Rc<()>> {
        let keeps_credit = Rc::strong_count(&self.lingering) <= limits::MESH_CREDITS / 2;
        if !keeps_credit {
            self.post(Envelope::Release { id });
        }
        keeps_credit.then(|| Rc::clone(&self.lingering))
    }

    /// Ends all open calls and waits for credits after the other shard is gone.
    pub(super) fn fail_all(&self) {
        self.gone.set(true);
        self.overflow.borrow_mut().clear();
        let mut wakers = Vec::new();
        self.calls.borrow_mut().retain(|_, state| match state {
            CallState::Waiting { waker, .. } => {
                wakers.extend(waker.take());
                *state = CallState::Answered(Err(MeshError::Gone));
                true
            }
            CallState::Answered(_) => true,
            CallState::Abandoned { .. } => false,
        });
        wakers.into_iter().for_each(Waker::wake);
        self.ordinary.open_all();
        self.appends.open_all();
        self.parked.open_all();
    }
}

/// Moves overflow messages into the ring, in order, as space becomes available.
pub(super) async fn pump<Q: MeshRequest, R: Send + 'static>(lane: Rc<Lane<Q, R>>) {
    loop {
        lane.overflow_waker.wait_until(|| !lane.overflow.borrow().is_empty()).await;
        lane.pumping.set(true);
        while let Some(message) = { lane.overflow.borrow_mut().pop_front() } {
            match lane.sender.send(message).await {
                true => lane.count.sent(&lane.pulse),
                false => lane.fail_all(),
            }
        }
        lane.pumping.set(false);
    }
}

/// Sends the cancellations that no request has taken along.
pub(super) async fn cancel_in_time<Q: MeshRequest, R: Send + 'static>(lane: Rc<Lane<Q, R>>) {
    loop {
        lane.cancelled_waker.wait_until(|| !lane.cancelled.borrow().is_empty()).await;
        clock::sleep(limits::MESH_CANCEL_WITHIN).await;
        lane.post_cancellations();
    }
}

/// Receives messages from the other shard: starts requests in order, and passes responses to their callers.
pub(super) async fn receive<Q: MeshRequest, R: Send + 'static>(
    inner: Weak<Inner<Q, R>>,
    lane: Rc<Lane<Q, R>>,
    receiver: Receiver<Envelope<Q, R>>,
    count: Arc<LaneCount>,
) {
    let mut taken = 0;
    while let Some(message) = receiver.recv().await {
        count.taken();
        match message {
            Envelope::Reply { id, reply, worked_ns } => {
                lane.answered(id, reply.and_then(|mut reply| reply.next()).ok_or(MeshError::Panicked), worked_ns);
            }
            Envelope::Release { id } => lane.released(id),
            Envelope::Cancel { id } => {
                let cancelled = lane.running.borrow_mut().remove(&id);
                if cancelled.is_some() {
                    drop(cancelled);
                    lane.post(Envelope::Reply { id, reply: None, worked_ns: 0 });
                }
            }
            Envelope::Request { id, request, timed } => {
                let request = { request }.next().expect("an envelope holds one request");
                let service = loop {
                    let Some(inner) = inner.upgrade() else { return };
                    let service = inner.service.borrow().clone();
                    drop(inner);
                    match service {
                        Some(service) => break service,
                        None => lane.serving.wait_once().await,
                    }
                };
                start_request(&lane, &service, id, request, timed);
            }
        }
        taken += 1;
        if taken >= limits::MESH_MESSAGES_PER_TURN || stall::is_turn_used_up() {
            taken = 0;
            task_queue::reactor_turn().await;
        }
    }
    lane.fail_all();
}

/// Runs a request up to its first wait; the rest runs as a separate task.
fn start_request<Q: MeshRequest, R: Send + 'static>(lane: &Rc<Lane<Q, R>>, service: &Service<Q, R>, id: u64, request: Q, timed: bool) {
    let queue = request.queue();
    let parks = request.kind() == Kind::Parked;
    let work = (!parks).then(|| lane.pulse.work());
    let started = std::panic::catch_unwind(AssertUnwindSafe(|| service(request)));
    let Ok(future) = started else {
        lane.post(Envelope::Reply { id, reply: None, worked_ns: 0 });
        return;
    };
    let time = timed.then(Rc::<Cell<u64>>::default);
    let worked_ns = {
        let time = time.clone();
        move || time.as_ref().map_or(0, |time| time.get())
    };
    let owner = Rc::downgrade(lane);
    let future = credits::on_waiting_for_nodes(work::measured(time, future), move || owner.upgrade()?.linger(id));
    let mut future = AssertUnwindSafe(future).catch_unwind();
    // Poll once here, so that the ordered part is complete before the next request starts and a request without waits needs no task.
    let standby = Standby::on(queue);
    match standby.poll(&mut future) {
        Poll::Ready(reply) => lane.post(Envelope::Reply { id, reply: reply.ok().map(HeapList::of), worked_ns: worked_ns() }),
        Poll::Pending => {
            if parks {
                // `parked` has to put its own waker in between, to tell the watchdog of each wake-up.
                standby.waker().wake_by_ref();
            }
            let (owner, pulse) = (Rc::downgrade(lane), Arc::clone(&lane.pulse));
            let task = standby.take_over(stall::FORWARDED, async move {
                let reply = if parks { parked(pulse, future).await } else { future.await };
                drop(work);
                if let Some(lane) = owner.upgrade()
                    && let Some(task) = { lane.running.borrow_mut().remove(&id) }
                {
                    // Dropping the handle would cancel the task, which is just completing.
                    task.detach();
                    lane.post(Envelope::Reply { id, reply: reply.ok().map(HeapList::of), worked_ns: worked_ns() });
                }
            });
            lane.running.borrow_mut().insert(id, task);
        }
    }
}
