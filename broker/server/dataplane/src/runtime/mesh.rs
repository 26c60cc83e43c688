//! The mesh: typed requests and responses between shards, in order and with limits.
//!
//! One lane (a single-producer single-consumer ring) per ordered pair of shards carries requests, cancellations and responses. The requests
//! of a lane start in the order in which they were sent: each runs up to its first wait before the next one starts, then they run
//! concurrently. Dropping a call cancels its request. A caller needs a credit to open a request, so a shard queues at most its own credits
//! plus the other shard's open requests, and responses never have to wait for space. A request that waits for other nodes or in a
//! queue may return its credit early (`credits::waits_for_nodes`); the limits of the connections bound their number. The cancellation of a
//! long poll is not worth a wake-up of the other shard: it leaves with the next request.

mod lane;

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::FutureExt;

use self::lane::{Envelope, Lane, cancel_in_time, pump, receive};
use crate::error::HandlerError;
use crate::limits;
use crate::runtime::ShardId;
pub use crate::runtime::credits::Kind;
use crate::runtime::link::{self, Receiver, Sender};
use crate::runtime::task_queue::{self, Queue, Task};
use crate::runtime::watchdog::{LaneCount, Pulse};
use crate::spare::BoxedFuture;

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

/// Handles requests on the receiving shard.
pub type Service<Q, R> = Rc<dyn Fn(Q) -> BoxedFuture<R>>;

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
    let messages = (limits::MESH_SHARD_MESSAGES / count.next_power_of_two()).clamp(16, limits::MESH_LANE_MESSAGES);
    for from in 0..count {
        for to in (0..count).filter(|to| *to != from) {
            let (sender, receiver) = link::new(messages);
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
    senders: Vec<Option<(Sender<Envelope<Q, R>>, Arc<LaneCount>)>>,
    receivers: Vec<Option<(Receiver<Envelope<Q, R>>, Arc<LaneCount>)>>,
}

impl<Q: MeshRequest, R: Send + 'static> MeshEnd<Q, R> {
    fn new(id: ShardId, pulse: Arc<Pulse>, count: usize) -> Self {
        MeshEnd { id, pulse, senders: (0..count).map(|_| None).collect(), receivers: (0..count).map(|_| None).collect() }
    }

    /// Joins the mesh. Messages to a shard that has not joined yet wait in their lane. Call on the shard's executor.
    pub async fn join(self) -> Mesh<Q, R> {
        let lanes: Vec<Option<Rc<Lane<Q, R>>>> =
            self.senders.into_iter().map(|s| s.map(|(s, count)| Rc::new(Lane::new(s, count, Arc::clone(&self.pulse))))).collect();
        let inner = Rc::new(Inner { id: self.id, lanes, service: RefCell::new(None), receivers: RefCell::new(Vec::new()) });
        let mut tasks = Vec::new();
        for (peer, receiver) in self.receivers.into_iter().enumerate() {
            if let (Some((receiver, count)), Some(lane)) = (receiver, inner.lanes[peer].clone()) {
                tasks.push(task_queue::spawn(Queue::Net, "mesh", pump(lane.clone())));
                tasks.push(task_queue::spawn(Queue::Net, "mesh", cancel_in_time(lane.clone())));
                tasks.push(task_queue::spawn(Queue::Net, "mesh", receive(Rc::downgrade(&inner), lane, receiver, count)));
            }
        }
        *inner.receivers.borrow_mut() = tasks;
        Mesh { inner }
    }
}

impl<Q: MeshRequest, R: Send + 'static> Mesh<Q, R> {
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
            let mut future = service(request);
            return Ok(match futures_util::poll!(&mut future) {
                Poll::Ready(reply) => Call(CallKind::Done(Some(reply))),
                Poll::Pending => Call(CallKind::Local(future)),
            });
        }
        let lane = self.inner.lanes.get(to.index()).and_then(Option::as_ref).ok_or(MeshError::Gone)?;
        let kind = request.kind();
        lane.post_cancellations();
        lane.credits(kind).take().await;
        lane.open(request, kind).map(|id| Call(CallKind::Remote { lane: Rc::clone(lane), id }))
    }

    /// Sends a request to another shard if there is a credit for it at once. Otherwise `request` is not called.
    pub(crate) fn send_at_once(&self, to: ShardId, kind: Kind, request: impl FnOnce() -> Q) -> Option<Result<Call<Q, R>, MeshError>> {
        let Some(lane) = self.inner.lanes.get(to.index()).and_then(Option::as_ref) else { return Some(Err(MeshError::Gone)) };
        lane.post_cancellations();
        lane.credits(kind).try_take().then(|| lane.open(request(), kind).map(|id| Call(CallKind::Remote { lane: Rc::clone(lane), id })))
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

impl<Q: MeshRequest, R: Send + 'static> Call<Q, R> {
    /// Lets go of the account of the request that has made this call, which outlasts it.
    pub(crate) fn stop_charging(&self) {
        if let CallKind::Remote { lane, id } = &self.0
            && let Some(lane::CallState::Waiting { account, .. }) = lane.calls.borrow_mut().get_mut(id)
        {
            *account = None;
        }
    }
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
