//! The mesh: typed requests and responses between shards, in order and with limits.
//!
//! One lane (a single-producer single-consumer ring) per ordered pair of shards carries requests, cancellations and responses. The requests
//! of a lane start in the order in which they were sent: each runs up to its first wait before the next one starts, then they run
//! concurrently. Dropping a call cancels its request. A caller needs a credit to open a request, so a shard queues at most its own credits
//! plus the other shard's open requests, and responses never have to wait for space. A request that waits for other nodes may return its
//! credit early (`credits::waits_for_nodes`); the limits of the connections bound their number.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::FutureExt;
use hashbrown::HashMap;

use crate::error::HandlerError;
use crate::limits;
use crate::runtime::ShardId;
pub use crate::runtime::credits::Kind;
use crate::runtime::credits::{self, Credits, WakerCell};
use crate::runtime::link::{self, NotSent, Receiver, ReceiverEnd, Sender, SenderEnd};
use crate::runtime::parked::parked;
use crate::runtime::stall;
use crate::runtime::task_queue::{self, Queue, Task};
use crate::runtime::watchdog::{LaneCount, Pulse};
use crate::runtime::work::{self, Account};
use crate::spare::{BoxedFuture, HeapList};

/// Why a call to another shard failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MeshError {
    /// The other shard is stopping or gone; the process is ending.
    #[error("the owner shard is gone")]
    Gone,
    /// The request panicked on the other shard.
    #[error("the request failed on the owner shard")]
    Panicked,
}

impl From<MeshError> for HandlerError {
    fn from(_: MeshError) -> Self {
        HandlerError::Stopping
    }
}

/// A request between shards.
pub trait MeshRequest: Send + 'static {
    /// The kind of credit that it needs.
    fn kind(&self) -> Kind {
        Kind::Ordinary
    }

    /// The queue that runs it on the receiving shard after its first wait.
    fn queue(&self) -> Queue;
}

/// Handles requests on the receiving shard. `from` is the sender.
pub type Service<Q, R> = Rc<dyn Fn(ShardId, Q) -> BoxedFuture<R>>;

/// One shard's end of the mesh. Clones share it.
pub struct Mesh<Q: MeshRequest, R: Send + 'static> {
    inner: Rc<Inner<Q, R>>,
}

impl<Q: MeshRequest, R: Send + 'static> Clone for Mesh<Q, R> {
    fn clone(&self) -> Self {
        Mesh { inner: Rc::clone(&self.inner) }
    }
}

struct Inner<Q: MeshRequest, R: Send + 'static> {
    id: ShardId,
    /// Lanes by peer; `None` for this shard.
    lanes: Vec<Option<Rc<Lane<Q, R>>>>,
    service: RefCell<Option<Service<Q, R>>>,
    receivers: RefCell<Vec<Task<()>>>,
}

/// Creates the ends of a mesh before the shards run, one per pulse: `ends[i]` is for shard `i`.
pub fn ends<Q: MeshRequest, R: Send + 'static>(pulses: &[Arc<Pulse>]) -> Vec<MeshEnd<Q, R>> {
    let count = pulses.len();
    let mut ends: Vec<MeshEnd<Q, R>> =
        pulses.iter().enumerate().map(|(i, pulse)| MeshEnd::new(ShardId(i as u16), Arc::clone(pulse), count)).collect();
    for from in 0..count {
        for to in (0..count).filter(|to| *to != from) {
            let (sender, receiver) = link::new(limits::MESH_LANE_MESSAGES);
            let lane = pulses[to].inbound_lane();
            ends[from].senders[to] = Some((sender, Arc::clone(&lane)));
            ends[to].receivers[from] = Some((receiver, lane));
        }
    }
    ends
}

/// One shard's end before its executor runs.
pub struct MeshEnd<Q: MeshRequest, R: Send + 'static> {
    id: ShardId,
    pulse: Arc<Pulse>,
    senders: Vec<Option<(SenderEnd<Envelope<Q, R>>, Arc<LaneCount>)>>,
    receivers: Vec<Option<(ReceiverEnd<Envelope<Q, R>>, Arc<LaneCount>)>>,
}

impl<Q: MeshRequest, R: Send + 'static> MeshEnd<Q, R> {
    fn new(id: ShardId, pulse: Arc<Pulse>, count: usize) -> Self {
        MeshEnd { id, pulse, senders: (0..count).map(|_| None).collect(), receivers: (0..count).map(|_| None).collect() }
    }

    /// Joins the mesh; returns when all other shards have joined too. Call on the shard's executor.
    pub async fn join(self) -> Mesh<Q, R> {
        // Connect all lanes in both directions concurrently: each waits for its other end, so a fixed order could deadlock.
        let senders = futures_util::future::join_all(self.senders.into_iter().map(|end| async move {
            match end {
                Some((end, lane)) => Some((end.connect().await, lane)),
                None => None,
            }
        }));
        let receivers = futures_util::future::join_all(self.receivers.into_iter().map(|end| async move {
            match end {
                Some((end, lane)) => Some((end.connect().await, lane)),
                None => None,
            }
        }));
        let (senders, receivers) = futures_util::future::join(senders, receivers).await;
        let lanes: Vec<Option<Rc<Lane<Q, R>>>> =
            senders.into_iter().map(|s| s.map(|(s, count)| Rc::new(Lane::new(s, count, Arc::clone(&self.pulse))))).collect();
        let inner = Rc::new(Inner { id: self.id, lanes, service: RefCell::new(None), receivers: RefCell::new(Vec::new()) });
        let mut tasks = Vec::new();
        for (peer, receiver) in receivers.into_iter().enumerate() {
            if let (Some((receiver, count)), Some(lane)) = (receiver, inner.lanes[peer].clone()) {
                let peer = ShardId(peer as u16);
                tasks.push(task_queue::spawn(Queue::Net, "mesh", pump(lane.clone())));
                tasks.push(task_queue::spawn(Queue::Net, "mesh", receive(Rc::downgrade(&inner), lane, peer, receiver, count)));
            }
        }
        *inner.receivers.borrow_mut() = tasks;
        Mesh { inner }
    }
}

impl<Q: MeshRequest, R: Send + 'static> Mesh<Q, R> {
    /// This shard.
    pub fn id(&self) -> ShardId {
        self.inner.id
    }

    /// Number of shards.
    pub fn count(&self) -> u16 {
        self.inner.lanes.len() as u16
    }

    /// All shards, including this one.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> + use<Q, R> {
        (0..self.count()).map(ShardId)
    }

    /// Starts serving requests; earlier ones have waited in their lanes.
    pub fn serve(&self, service: Service<Q, R>) {
        *self.inner.service.borrow_mut() = Some(service);
        for lane in self.inner.lanes.iter().flatten() {
            lane.serving.wake();
        }
    }

    /// Sends a request and waits for its response.
    pub async fn call(&self, to: ShardId, request: Q) -> Result<R, MeshError> {
        self.send(to, request).await?.await
    }

    /// Sends a request; returns once it has its place in the lane, so that calls of one task keep their order. Waits for a credit. A
    /// request to this shard itself runs directly up to its first wait, and continues only while its [`Call`] is polled, so poll several
    /// calls together. Dropping the [`Call`] cancels the request.
    pub async fn send(&self, to: ShardId, request: Q) -> Result<Call<Q, R>, MeshError> {
        if to == self.inner.id {
            let service = self.inner.service.borrow().clone().ok_or(MeshError::Gone)?;
            let mut future = service(to, request);
            return Ok(match futures_util::poll!(&mut future) {
                Poll::Ready(reply) => Call(CallKind::Done(Some(reply))),
                Poll::Pending => Call(CallKind::Local(future)),
            });
        }
        let lane = self.inner.lanes.get(to.index()).and_then(Option::as_ref).ok_or(MeshError::Gone)?;
        let kind = request.kind();
        lane.credits(kind).take().await;
        lane.open(request, kind).map(|id| Call(CallKind::Remote { lane: Rc::clone(lane), id }))
    }

    /// Number of open requests to other shards, and of requests that this shard is serving: (sent, serving).
    pub fn open_requests(&self) -> (usize, usize) {
        self.inner
            .lanes
            .iter()
            .flatten()
            .fold((0, 0), |(sent, serving), lane| (sent + lane.calls.borrow().len(), serving + lane.running.borrow().len()))
    }

    /// Leaves the mesh: open calls fail with `Gone`, and requests from others are dropped.
    pub async fn close(&self) {
        self.inner.service.borrow_mut().take();
        for lane in self.inner.lanes.iter().flatten() {
            lane.fail_all();
            lane.sender.close();
            let running: Vec<_> = lane.running.borrow_mut().drain().map(|(_, task)| task).collect();
            for task in running {
                task.cancel().await;
            }
        }
        let tasks = std::mem::take(&mut *self.inner.receivers.borrow_mut());
        for task in tasks {
            task.cancel().await;
        }
    }
}

/// An open request. Dropping it cancels the request.
#[must_use = "dropping a call cancels it"]
pub struct Call<Q: MeshRequest, R: Send + 'static>(CallKind<Q, R>);

enum CallKind<Q: MeshRequest, R: Send + 'static> {
    Done(Option<R>),
    Local(BoxedFuture<R>),
    Remote { lane: Rc<Lane<Q, R>>, id: u64 },
}

impl<Q: MeshRequest, R: Send + 'static> Unpin for Call<Q, R> {}

impl<Q: MeshRequest, R: Send + 'static> Future for Call<Q, R> {
    type Output = Result<R, MeshError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            CallKind::Done(reply) => Poll::Ready(reply.take().ok_or(MeshError::Gone)),
            CallKind::Local(future) => future.poll_unpin(cx).map(Ok),
            CallKind::Remote { lane, id } => lane.poll_call(*id, cx),
        }
    }
}

impl<Q: MeshRequest, R: Send + 'static> Drop for Call<Q, R> {
    fn drop(&mut self) {
        if let CallKind::Remote { lane, id } = &self.0 {
            lane.abandon(*id);
        }
    }
}

/// A message in a lane. Payloads are on the heap, so that rings stay small.
enum Envelope<Q: 'static, R: 'static> {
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
enum CallState<R> {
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
struct Lane<Q: MeshRequest, R: Send + 'static> {
    sender: Sender<Envelope<Q, R>>,
    /// Counts messages for the other shard, for the watchdog.
    count: Arc<LaneCount>,
    pulse: Arc<Pulse>,
    /// Messages that did not fit into the ring, oldest first. Limited by the credits of both sides.
    overflow: RefCell<VecDeque<Envelope<Q, R>>>,
    overflow_waker: WakerCell,
    /// True while the pump holds the oldest overflow message; no other message may overtake it.
    pumping: Cell<bool>,
    calls: RefCell<HashMap<u64, CallState<R>>>,
    next_id: Cell<u64>,
    ordinary: Credits,
    appends: Credits,
    parked: Credits,
    /// Requests from the other shard that run here.
    running: RefCell<HashMap<u64, Task<()>>>,
    /// Each of them that waits for other nodes and keeps its credit holds a clone.
    lingering: Rc<()>,
    serving: WakerCell,
    gone: Cell<bool>,
}

impl<Q: MeshRequest, R: Send + 'static> Lane<Q, R> {
    fn new(sender: Sender<Envelope<Q, R>>, count: Arc<LaneCount>, pulse: Arc<Pulse>) -> Self {
        Lane {
            sender,
            count,
            pulse,
            overflow: RefCell::default(),
            overflow_waker: WakerCell::default(),
            pumping: Cell::new(false),
            calls: RefCell::default(),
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

    fn credits(&self, kind: Kind) -> &Credits {
        match kind {
            Kind::Ordinary => &self.ordinary,
            Kind::Append => &self.appends,
            Kind::Parked => &self.parked,
        }
    }

    /// Sends a request that has a credit.
    fn open(&self, request: Q, kind: Kind) -> Result<u64, MeshError> {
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

    /// Queues a message after all earlier ones. Never waits, see the head of the file.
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

    fn poll_call(&self, id: u64, cx: &Context<'_>) -> Poll<Result<R, MeshError>> {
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
    fn abandon(&self, id: u64) {
        let cancelled = {
            let mut calls = self.calls.borrow_mut();
            match calls.get_mut(&id) {
                Some(state) if let CallState::Waiting { kind, .. } = *state => {
                    *state = CallState::Abandoned { kind };
                    true
                }
                Some(CallState::Answered(_)) => {
                    calls.remove(&id);
                    false
                }
                _ => false,
            }
        };
        if cancelled {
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
                Some(CallState::Answered(_)) | None => debug_assert!(false, "two answers to call {id}"),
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
    fn fail_all(&self) {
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
async fn pump<Q: MeshRequest, R: Send + 'static>(lane: Rc<Lane<Q, R>>) {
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

/// Receives messages from the other shard: starts requests in order, and passes responses to their callers.
async fn receive<Q: MeshRequest, R: Send + 'static>(
    inner: Weak<Inner<Q, R>>,
    lane: Rc<Lane<Q, R>>,
    peer: ShardId,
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
                start_request(&lane, peer, &service, id, request, timed).await;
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
async fn start_request<Q: MeshRequest, R: Send + 'static>(
    lane: &Rc<Lane<Q, R>>,
    peer: ShardId,
    service: &Service<Q, R>,
    id: u64,
    request: Q,
    timed: bool,
) {
    let queue = request.queue();
    let parks = request.kind() == Kind::Parked;
    let work = (!parks).then(|| lane.pulse.work());
    let started = std::panic::catch_unwind(AssertUnwindSafe(|| service(peer, request)));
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
    // Poll once here, so that the ordered part is complete before the next request starts and a request without waits needs no task. The
    // task polls it again and registers its own waker.
    match futures_util::poll!(&mut future) {
        Poll::Ready(reply) => lane.post(Envelope::Reply { id, reply: reply.ok().map(HeapList::of), worked_ns: worked_ns() }),
        Poll::Pending => {
            let (owner, pulse) = (Rc::downgrade(lane), Arc::clone(&lane.pulse));
            let task = task_queue::spawn(queue, "forwarded_request", async move {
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

impl<Q: MeshRequest, R: Send + 'static> fmt::Debug for Mesh<Q, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mesh").field("id", &self.inner.id).field("count", &self.count()).finish_non_exhaustive()
    }
}
