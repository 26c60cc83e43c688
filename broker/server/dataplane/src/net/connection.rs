//! A connection, and its life on one shard. One task reads frames and starts the requests in order (`reading.rs`, `starting.rs`), and
//! `writer.rs` sends the responses in order. A request that has to wait runs in a task of its own, except for Produce (`producing.rs`) and
//! Fetch (`fetching.rs`). `request/order.rs` decides which may overlap, and `ending.rs` what happens to them at the connection's end.
//!
//! The frame limit, the connection's in-flight slots and the shard's request memory bound every request. While a request waits for earlier
//! ones, the connection is not read. A protocol error, a panicking handler or a missed deadline closes the connection with one log line.

mod backlog;
mod ending;
mod fetching;
mod login;
pub(super) mod moving;
pub(super) mod producing;
mod reading;
pub(super) mod ring_sends;
mod slow;
mod starting;
mod sweep;
mod unread;
mod writer;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::Shutdown;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_util::FutureExt;

use super::accept::Net;
use super::lend::Borrower;
use super::pipeline::{Pipeline, Slot};
use super::quota::ConnectionPermit;
use super::receive_buffer::ReceiveBuffer;
use super::request_memory::Account;
use super::strangers::Stranger;
use super::throttle;
use super::transport::Transport;
use crate::dispatch;
use crate::error::{HandlerError, panic_text};
use crate::metrics::slow_log::Muted;
use crate::metrics::{Counter, ShardMetrics};
use crate::quota::ShardQuotas;
use crate::request::order::RequestKind;
use crate::request::reply::Reply;
use crate::request::response_memory::UnreadResponses;
use crate::request::{ConnectionState, HandlerResult, RequestContext};
use crate::runtime::credits::WakerCell;
use crate::runtime::task_queue::Task;
use crate::runtime::{busy, work};
use crate::shard::{Shard, share};
use crate::spare::rarely;
use crate::stage::StageStamps;
use crate::time::{self, Tick, monotonic_us};

/// A connection, shared by its tasks and the shard's sweeper.
pub struct Connection {
    state: Rc<ConnectionState>,
    transport: Transport,
    pipeline: RefCell<Pipeline<Task<()>, Box<Reply>>>,
    unread_responses: UnreadResponses,
    writer: writer::Writer,
    ring_sends: Rc<ring_sends::RingSends>,
    /// Wakes the reader when the next request may start, or when all requests are answered while draining.
    room: WakerCell,
    progress: sweep::Progress,
    quotas: Rc<ShardQuotas>,
    metrics: Rc<ShardMetrics>,
    /// Counts the connection for `max.connections`.
    permit: RefCell<Option<ConnectionPermit>>,
    /// The limits that hold until the client has logged in.
    stranger: Stranger,
    /// Only on a listener with SASL.
    login: Option<Box<login::Login>>,
    /// Until then the connection is not read, because of a quota.
    muted_until: Cell<Option<Instant>>,
    last_muted: Cell<Option<Muted>>,
    /// The client id of the last request.
    client_id: RefCell<Option<Rc<str>>>,
    /// A large fetch response that the client may not have taken yet.
    unread: Cell<Option<StageStamps>>,
    borrower: Borrower,
    buffers: RefCell<super::socket_buffers::Buffers>,
    /// The last activity when it last may have borrowed.
    sent_in_steps_at: Cell<Tick>,
    /// The writer has responses that it has not counted yet.
    is_sending: Cell<bool>,
    draining: Cell<bool>,
    ending: ending::Ending,
    /// The reason for closing the connection; the first one is kept.
    closing: RefCell<Option<Closing>>,
}

/// Why a connection ends.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Closing {
    /// The client closed it, or the network did.
    Peer,
    /// The broker is stopping or the connection moves, and all requests are answered.
    Drained,
    /// No request for `connections.max.idle.ms`.
    Idle,
    /// `max.connections` was lowered, and this connection was idle for longest.
    TooMany,
    /// A login has failed, which is reported already.
    Refused,
    /// The client violated the protocol or missed a deadline, or a handler panicked. Logged as a warning.
    Fault { request: Option<String>, reason: String },
}

impl Connection {
    fn new(
        shard: &Rc<Shard>,
        net: &Net,
        transport: Transport,
        state: ConnectionState,
        permit: ConnectionPermit,
        stranger: Stranger,
    ) -> Rc<Connection> {
        Rc::new(Connection {
            buffers: RefCell::new(super::socket_buffers::Buffers::of(transport.socket())),
            transport,
            pipeline: RefCell::default(),
            unread_responses: UnreadResponses::new(&shard.unread_responses),
            writer: writer::Writer::default(),
            ring_sends: Rc::clone(&net.ring_sends),
            room: WakerCell::default(),
            progress: sweep::Progress::new(),
            quotas: Rc::clone(&shard.quotas),
            metrics: Rc::clone(&shard.metrics),
            permit: RefCell::new(Some(permit)),
            stranger,
            login: state.protocol.is_sasl().then(|| login::Login::new(shard)),
            state: Rc::new(state),
            is_sending: Cell::new(false),
            muted_until: Cell::new(None),
            last_muted: Cell::new(None),
            client_id: RefCell::default(),
            unread: Cell::new(None),
            borrower: Borrower::new(&shard.config),
            sent_in_steps_at: Cell::new(time::tick()),
            draining: Cell::new(false),
            ending: ending::Ending::new(),
            closing: RefCell::new(None),
        })
    }

    fn close(&self, why: Closing) {
        let mut closing = self.closing.borrow_mut();
        if closing.is_none() {
            *closing = Some(why);
            // Wakes the reader and a waiting writer. The transport itself is closed when the last task drops it.
            self.transport.shutdown(Shutdown::Both);
        }
        drop(closing);
        self.room.wake();
    }

    pub(super) fn state(&self) -> &ConnectionState {
        &self.state
    }

    fn is_closing(&self) -> bool {
        self.closing.borrow().is_some()
    }

    /// Whether the next request may start, if it is of this kind.
    #[inline]
    fn may_start(&self, kind: RequestKind) -> bool {
        self.pipeline.borrow().may_start(kind) && !self.unread_responses.must_be_read()
    }

    /// Time of the last byte received or sent, or of the last response.
    pub(crate) fn active_at(&self) -> Instant {
        self.progress.active_at.get().instant()
    }

    /// Closes the connection because there are too many, and frees its permit in `max.connections` at once.
    pub fn make_room(&self) {
        self.close(Closing::TooMany);
        drop(self.permit.take());
    }

    /// Stops reading. The connection closes when all requests in flight are answered.
    pub fn drain(&self) {
        self.draining.set(true);
        self.transport.shutdown(Shutdown::Read);
        self.room.wake();
    }

    /// Requests that are not answered yet.
    pub fn in_flight(&self) -> usize {
        self.pipeline.borrow().in_flight()
    }

    /// Puts a response into its slot. The caller's task has it sent before its turn ends.
    #[inline(always)]
    fn finish(&self, slot: Slot, reply: Box<Reply>) {
        self.unread_responses.add(reply.own_bytes());
        let kept = self.pipeline.borrow_mut().finish(slot, reply.len(), reply);
        if let Some(task) = kept {
            // The request's own task calls this; dropping its handle would cancel it.
            task.detach();
        }
        self.progress.active_at.set(busy::resumed());
        self.room.wake();
    }

    /// Stops reading for the throttle time of a request.
    fn throttle(&self, ctx: &RequestContext, ms: u64) {
        ctx.stamp(|stamps| stamps.throttle(ms));
        self.mute(ms);
    }

    #[inline]
    fn mute(&self, ms: u64) {
        if ms > 0 {
            let now = time::now();
            let (before, until) = (self.muted_until.get().map_or(now, |before| before.max(now)), now + Duration::from_millis(ms));
            self.state.meter.throttled(until.saturating_duration_since(before).as_millis() as u64);
            self.muted_until.set(Some(before.max(until)));
        }
    }

    /// Charges a request's time to its quota, and returns the throttle time for its response.
    #[inline]
    fn charge(&self, ctx: &RequestContext) -> u64 {
        if !self.quotas.active() {
            return 0;
        }
        let ms = throttle::charge(&self.quotas, ctx);
        self.throttle(ctx, ms);
        ms
    }

    /// One step of a request that is no future. A panic in it closes only the connection.
    #[inline]
    fn step<T>(&self, ctx: &RequestContext, step: impl FnOnce() -> Poll<Result<T, HandlerError>>) -> Poll<Result<T, HandlerError>> {
        let _account = self.quotas.times_requests().then(|| work::Charging::begin(Rc::clone(&ctx.track) as _));
        catch_unwind(AssertUnwindSafe(step)).unwrap_or_else(|panic| Poll::Ready(Err(HandlerError::Close(self.panicked(&*panic)))))
    }

    /// Counts a panic, and returns the reason for closing the connection.
    #[cold]
    fn panicked(&self, panic: &(dyn std::any::Any + Send)) -> String {
        self.metrics.inc(Counter::HandlerPanics);
        format!("panic: {}", panic_text(panic))
    }

    /// Puts a handler's response into its slot, or closes the connection.
    fn conclude(&self, slot: Slot, ctx: &RequestContext, mut result: HandlerResult) {
        if self.quotas.active()
            && let Ok(response) = &mut result
        {
            self.throttle(ctx, throttle::settle(&self.quotas, ctx, response));
        }
        match result.and_then(|response| dispatch::outgoing(ctx, response)) {
            Ok(outgoing) => self.finish(slot, Reply::of(outgoing)),
            Err(error) => self.fail(slot, ctx, error),
        }
    }
}

/// Serves a connection until it ends. The acceptor runs this in a task of its own.
pub async fn serve(
    shard: Rc<Shard>,
    net: Rc<Net>,
    transport: Transport,
    state: ConnectionState,
    permit: ConnectionPermit,
    stranger: Stranger,
) {
    net.metrics.inc(Counter::ConnectionsAccepted);
    let (connection, buffer) =
        (Connection::new(&shard, &net, transport, state, permit, stranger), ReceiveBuffer::new(net.request_bytes_max));
    run(shard, net, connection, buffer).await;
}

/// Serves a connection until it ends or moves to another shard.
async fn run(shard: Rc<Shard>, net: Rc<Net>, connection: Rc<Connection>, buffer: ReceiveBuffer) {
    let (state, now_us) = (Rc::clone(&connection.state), monotonic_us());
    net.connections.borrow_mut().insert(state.id, Rc::clone(&connection));
    net.client_arrives(&state);
    let writer = writer::start(&connection);

    let mut reader = Reader {
        shard,
        net: Rc::clone(&net),
        connection: Rc::clone(&connection),
        memory: net.memory.account(),
        client_id: None,
        traffic: moving::Traffic::NoRecords,
        departure: None,
        waiting: None,
        fetcher: None,
        just_read: None,
        frame_us: now_us,
        received_us: now_us,
        unnoticed_us: 0,
        backlog: None,
        held_until_us: 0,
        emptied: Cell::new(false),
    };
    let ended = {
        let mut reading = pin!(AssertUnwindSafe(reader.run(buffer)).catch_unwind());
        poll_fn(|context| {
            let polled = reading.poll_unpin(context);
            // Not after each request, so that the responses of one turn share a system call.
            connection.send_finished();
            polled
        })
        .await
    };
    if let Some((departure, buffer)) = reader.departure.take() {
        reader.end_waiting().await;
        writer.cancel().await;
        drop(connection);
        return rarely(|| moving::depart(reader, departure, buffer)).await;
    }
    match ended {
        Ok(why) => {
            // Already here, so that a waiting ShareFetch acquires nothing for a client that is gone.
            share::session::disconnected(&reader.shard, state.id);
            connection.end_after_requests(why).await;
        }
        Err(panic) => connection.close(Closing::Fault { request: None, reason: connection.panicked(&*panic) }),
    }

    // What still runs is a long poll, or belongs to a connection that the broker has closed.
    let running = connection.pipeline.borrow_mut().abandon();
    drop(running);
    reader.end_waiting().await;
    share::session::disconnected(&reader.shard, state.id);
    writer.cancel().await;
    net.connections.borrow_mut().remove(&state.id);
    net.client_leaves(&state, true);
    let client_id = reader.client_id.as_deref().unwrap_or("");
    let why = connection.closing.borrow_mut().take();
    match why {
        Some(Closing::Fault { request, reason }) => {
            net.metrics.inc(Counter::ConnectionsClosed);
            let request = request.unwrap_or_default();
            if connection.stranger.is_known() || net.may_log(state.peer.ip()) {
                tracing::warn!(client_id, peer = %state.peer, request, reason, "closed a connection");
            }
        }
        why => tracing::debug!(client_id, peer = %state.peer, principal = %state.principal(), ?why, "connection ended"),
    }
    drop(connection.permit.take());
    net.ended.wake();
}

/// The reading side of a connection.
struct Reader {
    shard: Rc<Shard>,
    net: Rc<Net>,
    connection: Rc<Connection>,
    memory: Rc<Account>,
    client_id: Option<Rc<str>>,
    traffic: moving::Traffic,
    /// Set if the reader has ended for a move.
    departure: Option<(moving::Departure, ReceiveBuffer)>,
    /// Set from the first Produce request that has to wait.
    waiting: Option<producing::Waiting>,
    /// Set from the first Fetch request.
    fetcher: Option<fetching::Fetcher>,
    /// The start of the poll in which the ring has brought the bytes of the next request, which thus needs no reading of the clock.
    just_read: Option<Tick>,
    /// Arrival time of the first byte of the current frame, and of the last bytes received.
    frame_us: u64,
    received_us: u64,
    /// How long those first bytes had waited for the shard.
    unnoticed_us: u64,
    /// Replaces that estimate after a long wait, for which the kernel was asked.
    backlog: Option<backlog::Backlog>,
    /// Until then, earlier requests kept the rest of the frame from being read.
    held_until_us: u64,
    /// The last call took everything that the transport had: wait before the next one.
    emptied: Cell<bool>,
}
