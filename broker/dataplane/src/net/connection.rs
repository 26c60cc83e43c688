//! A connection: one task reads frames and starts the requests in order, and `writer.rs` sends the responses in order. A request that has
//! to wait runs in a task of its own, except for Produce (`producing.rs`) and Fetch (`fetching.rs`). `turn` decides which may overlap.
//!
//! The frame limit, the connection's in-flight slots and the shard's request memory bound every request. While a request waits for its
//! turn, the connection is not read. A protocol error, a panicking handler or a missed deadline closes the connection with one log line.

mod backlog;
mod fetching;
mod login;
pub(super) mod moving;
pub(super) mod producing;
pub(super) mod ring_sends;
mod starting;
mod sweep;
mod unread;
mod writer;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::net::Shutdown;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use coreline_reactor::RingSocket;
use coreline_wire::header;
use futures_util::FutureExt;

use super::accept::Net;
use super::pipeline::{Pipeline, Slot};
use super::quota::ConnectionPlace;
use super::receive_buffer::ReceiveBuffer;
use super::strangers::Stranger;
use super::throttle;
use super::transport::{Arrival, Transport};
use crate::dispatch;
use crate::error::HandlerError;
use crate::limits;
use crate::metrics::{Counter, Gauge, ShardMetrics};
use crate::quota::ShardQuotas;
use crate::request::reply::Reply;
use crate::request::turn::RequestKind;
use crate::request::{ConnectionState, HandlerResult, RequestContext};
use crate::runtime::credits::WakerCell;
use crate::runtime::parked::parked;
use crate::runtime::task_queue::{self, Task};
use crate::runtime::{busy, clock, gap, stall, work};
use crate::shard::{Shard, share};
use crate::spare::rarely;
use crate::stage::StageStamps;
use crate::time::{self, Tick, monotonic_us};

/// A connection, shared by its tasks and the shard's sweeper.
pub struct Connection {
    state: Rc<ConnectionState>,
    transport: Transport,
    pipeline: RefCell<Pipeline<Task<()>, Box<Reply>>>,
    writer: writer::Writer,
    ring_sends: Rc<ring_sends::RingSends>,
    /// Wakes the reader when the next request may start, or when all requests are answered while draining.
    room: WakerCell,
    progress: sweep::Progress,
    quotas: Rc<ShardQuotas>,
    metrics: Rc<ShardMetrics>,
    /// The connection's share of `max.connections`.
    place: RefCell<Option<ConnectionPlace>>,
    /// The limits that hold until the client has logged in.
    stranger: Stranger,
    /// Only on a listener with SASL.
    login: Option<Box<login::Login>>,
    /// Until then the connection is not read, because of a quota.
    muted_until: Cell<Option<Instant>>,
    /// The client id of the last request.
    client_id: RefCell<Option<Rc<str>>>,
    /// A large fetch response that the client may not have taken yet.
    unread: Cell<Option<StageStamps>>,
    /// The writer has responses that it has not counted yet.
    is_sending: Cell<bool>,
    draining: Cell<bool>,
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
        place: ConnectionPlace,
        stranger: Stranger,
    ) -> Rc<Connection> {
        Rc::new(Connection {
            transport,
            pipeline: RefCell::default(),
            writer: writer::Writer::default(),
            ring_sends: Rc::clone(&net.ring_sends),
            room: WakerCell::default(),
            progress: sweep::Progress::new(),
            quotas: Rc::clone(&shard.quotas),
            metrics: Rc::clone(&shard.metrics),
            place: RefCell::new(Some(place)),
            stranger,
            login: state.protocol.is_sasl().then(|| login::Login::new(shard)),
            state: Rc::new(state),
            is_sending: Cell::new(false),
            muted_until: Cell::new(None),
            client_id: RefCell::default(),
            unread: Cell::new(None),
            draining: Cell::new(false),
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

    fn is_closing(&self) -> bool {
        self.closing.borrow().is_some()
    }

    /// After the client has closed or violated the protocol, gives earlier requests a short time to be answered.
    async fn last_answers(&self, why: &Closing) {
        if matches!(why, Closing::Peer | Closing::Refused | Closing::Fault { .. }) {
            let answered = self.room.wait_until(|| self.pipeline.borrow().is_empty() || self.is_closing());
            let _ = clock::within(limits::LAST_ANSWERS, answered).await;
        }
        if self.transport.is_encrypted_by_kernel() && !self.is_closing() {
            let _ = clock::within(limits::LAST_ANSWERS, self.transport.writable()).await;
        }
    }

    /// Time of the last byte received or sent, or of the last response.
    pub fn active_at(&self) -> Instant {
        self.progress.active_at.get().instant()
    }

    /// Closes the connection because there are too many, and frees its place in `max.connections` at once.
    pub fn make_room(&self) {
        self.close(Closing::TooMany);
        self.give_up_place();
    }

    fn give_up_place(&self) {
        let place = self.place.borrow_mut().take();
        drop(place);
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
        let kept = self.pipeline.borrow_mut().finish_with(slot, reply.len(), reply);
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
        if ms > 0 {
            let until = time::now() + Duration::from_millis(ms);
            self.muted_until.set(self.muted_until.get().max(Some(until)));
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
        catch_unwind(AssertUnwindSafe(step)).unwrap_or_else(|panic| {
            self.metrics.inc(Counter::HandlerPanics);
            Poll::Ready(Err(HandlerError::close(format!("panic: {}", panic_text(&*panic)))))
        })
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
            Err(error) => self.fail(ctx, error),
        }
    }

    /// Closes the connection because a request gets no response.
    fn fail(&self, ctx: &RequestContext, error: HandlerError) {
        match error {
            HandlerError::Stopping => self.close(Closing::Drained),
            HandlerError::Close(reason) => self.close(Closing::Fault { request: Some(dispatch::describe(ctx)), reason }),
        }
    }
}

/// Serves a connection until it ends. The acceptor runs this in a task of its own.
pub async fn serve(
    shard: Rc<Shard>,
    net: Rc<Net>,
    transport: Transport,
    state: ConnectionState,
    place: ConnectionPlace,
    stranger: Stranger,
) {
    net.metrics.inc(Counter::ConnectionsAccepted);
    let (connection, buffer) =
        (Connection::new(&shard, &net, transport, state, place, stranger), ReceiveBuffer::new(net.request_bytes_max));
    run(shard, net, connection, buffer).await;
}

/// Serves a connection until it ends or moves to another shard.
async fn run(shard: Rc<Shard>, net: Rc<Net>, connection: Rc<Connection>, buffer: ReceiveBuffer) {
    let (state, now_us) = (Rc::clone(&connection.state), monotonic_us());
    net.connections.borrow_mut().insert(state.id, Rc::clone(&connection));
    let writer = writer::start(&connection);

    let mut reader = Reader {
        shard,
        net: Rc::clone(&net),
        connection: Rc::clone(&connection),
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
            connection.last_answers(&why).await;
            connection.close(why);
        }
        Err(panic) => {
            net.metrics.inc(Counter::HandlerPanics);
            connection.close(Closing::Fault { request: None, reason: format!("panic: {}", panic_text(&*panic)) });
        }
    }

    // Nobody reads the responses any more: cancel the requests that still run, including long polls.
    let running = connection.pipeline.borrow_mut().abandon();
    drop(running);
    reader.end_waiting().await;
    share::session::disconnected(&reader.shard, state.id);
    writer.cancel().await;
    net.connections.borrow_mut().remove(&state.id);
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
    connection.give_up_place();
    net.ended.wake();
}

/// The reading side of a connection.
struct Reader {
    shard: Rc<Shard>,
    net: Rc<Net>,
    connection: Rc<Connection>,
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

impl Reader {
    async fn run(&mut self, mut buffer: ReceiveBuffer) -> Closing {
        let mut started = 0;
        let mut arriving = self.net.memory.arriving();
        loop {
            loop {
                buffer.is_of_stranger = !self.connection.stranger.is_known();
                let frame = match buffer.next_frame() {
                    Ok(Some(frame)) => frame,
                    Ok(None) => break,
                    Err(error) => return Closing::Fault { request: None, reason: error.to_string() },
                };
                self.connection.progress.frame_at.set(None);
                let api = header::api_of(&frame);
                let kind = dispatch::request_kind(api);
                if !self.connection.pipeline.borrow().may_start(kind) {
                    self.turn(kind, frame.len()).await;
                }
                if let Some(to) = self.better_shard(api)
                    && let Some(departure) = rarely(|| self.prepare_move(to)).await
                {
                    buffer.put_back = Some(frame);
                    self.departure = Some((departure, buffer));
                    return Closing::Drained;
                }
                if self.is_muted() {
                    self.muted().await;
                }
                if self.connection.is_closing() || self.connection.draining.get() {
                    return self.drained().await;
                }
                arriving.end();
                let outcome = match self.sasl_turn(&frame) {
                    None => match self.start(kind, frame) {
                        Ok(None) => Ok(()),
                        Ok(Some(unordered)) => rarely(|| self.order_produce(unordered)).await,
                        Err(fault) => return fault,
                    },
                    Some(next) => rarely(|| self.sasl(next, frame)).await,
                };
                if let Err(fault) = outcome {
                    return fault;
                }
                started += 1;
                // Otherwise the wait for the next bytes lets others run.
                let has_more = buffer.pending_bytes() > 0 || !self.emptied.get();
                if has_more && (started >= limits::REQUESTS_PER_TURN || stall::is_turn_used_up()) {
                    started = 0;
                    task_queue::reactor_turn().await;
                }
            }
            if !arriving.may_read(&mut buffer) {
                // Let some requests of this shard end first. The client is not responsible for this wait.
                self.connection.progress.frame_at.set(None);
                let closing = self.connection.room.wait_until(|| self.connection.is_closing());
                futures_lite::future::or(rarely(|| arriving.wait(&buffer)), closing).await;
            }
            if self.is_muted() {
                self.muted().await;
            }
            self.expect_progress(&buffer);
            if self.emptied.get() {
                // The wait that follows lets others run.
                started = 0;
            }
            let partial = buffer.pending_bytes() > 0;
            let resumed_us = busy::resumed_us();
            if partial && resumed_us > self.received_us {
                self.held_until_us = resumed_us;
            }
            if !partial && self.emptied.get() {
                self.backlog = None;
            }
            let mut is_waiting = false;
            match poll_fn(|cx| self.poll_receive(&mut buffer, &mut is_waiting, cx)).await {
                Ok(0) if self.connection.draining.get() => return self.drained().await,
                Ok(0) => return Closing::Peer,
                Ok(read) => {
                    self.net.metrics.add(Counter::BytesReceived, read as u64);
                    let now = self.just_read.unwrap_or_else(time::tick);
                    self.connection.progress.active_at.set(now);
                    let before_us = std::mem::replace(&mut self.received_us, time::us_at(now));
                    if !partial {
                        self.unnoticed_us = busy::unnoticed_us(before_us, self.received_us);
                        self.frame_us = self.received_us;
                        if self.received_us >= before_us + gap::GAP_MIN_US {
                            self.look_for_backlog(before_us, resumed_us, read);
                        }
                    }
                }
                Err(fault) => return fault,
            }
        }
    }

    /// Waits until a request of this kind and size may start, the connection is closing, or the broker is stopping.
    async fn turn(&mut self, kind: RequestKind, bytes: usize) {
        let connection = &self.connection;
        let over = || connection.pipeline.borrow().may_start(kind) || connection.is_closing() || connection.draining.get();
        if over() {
            return;
        }
        // Once the request may start, the shard must not sleep before running it.
        let pulse = Arc::clone(&self.shard.pulse);
        let turn = parked(pulse, connection.room.wait_until(over));
        if kind == RequestKind::Append {
            return turn.await;
        }
        let held = self.net.memory.hold(bytes);
        connection.progress.held_up.set(Some((time::now(), bytes)));
        turn.await;
        connection.progress.held_up.set(None);
        drop(held);
        // The metrics count the request from here: the wait was caused by other requests.
        self.frame_us = monotonic_us();
        self.backlog = None;
    }

    async fn end_waiting(&mut self) {
        if let Some(waiting) = self.waiting.take() {
            waiting.end().await;
        }
        if let Some(fetcher) = self.fetcher.take() {
            fetcher.end().await;
        }
    }

    fn is_muted(&self) -> bool {
        self.connection.muted_until.get().is_some()
    }

    /// Waits while the connection is muted, unless it is closing or the broker is stopping.
    async fn muted(&self) {
        let connection = &self.connection;
        let muted = self.net.metrics.held(Gauge::MutedConnections);
        while let Some(until) = connection.muted_until.get() {
            let left = until.saturating_duration_since(time::now());
            if left.is_zero() {
                connection.muted_until.set(None);
                break;
            }
            // The client is not responsible for this wait.
            connection.progress.frame_at.set(None);
            let over = connection.room.wait_until(|| connection.is_closing() || connection.draining.get());
            if clock::within(left, over).await.is_some() {
                break;
            }
        }
        drop(muted);
        connection.progress.active_at.set(time::tick());
    }

    /// Waits until all requests are answered.
    async fn drained(&self) -> Closing {
        let connection = &self.connection;
        connection.room.wait_until(|| connection.pipeline.borrow().is_empty() || connection.is_closing()).await;
        Closing::Drained
    }

    /// Sets or renews the deadline of a partial frame. A big frame must arrive at a steady rate.
    #[inline]
    fn expect_progress(&self, buffer: &ReceiveBuffer) {
        let progress = &self.connection.progress;
        let have = buffer.pending_bytes();
        if have == 0 {
            progress.frame_at.set(None);
        } else if progress.frame_at.get().is_none() || have >= progress.frame_due_bytes.get() {
            let stretch = match buffer.frame_bytes() {
                Ok(Some(size)) => (size / limits::FRAME_PROGRESS_PARTS).max(limits::BIG_FRAME_BYTES),
                _ => limits::BIG_FRAME_BYTES,
            };
            progress.frame_at.set(Some(time::now()));
            progress.frame_due_bytes.set(have + stretch);
        }
    }

    /// Receives some bytes; returns 0 at the end of the stream. `is_waiting` begins as false and is kept until then.
    #[inline]
    fn poll_receive(&mut self, buffer: &mut ReceiveBuffer, is_waiting: &mut bool, cx: &mut Context<'_>) -> Poll<Result<usize, Closing>> {
        let transport = &self.connection.transport;
        self.just_read = None;
        loop {
            if self.emptied.replace(false) {
                *is_waiting = true;
                buffer.shrink();
                self.connection.wake_from(buffer.awaited_bytes()).map_err(|_| Closing::Peer)?;
                if buffer.expects_more_than(RingSocket::RECEIVE_BYTES) {
                    transport.expect_many_bytes(cx);
                }
            }
            if *is_waiting {
                let arrival = ready!(transport.poll_next_bytes(cx, |bytes, emptied| buffer.put(bytes, emptied)));
                *is_waiting = false;
                if let Arrival::Taken { bytes, emptied } = arrival.map_err(|_| Closing::Peer)? {
                    self.emptied.set(emptied);
                    self.just_read = Some(busy::resumed());
                    return Poll::Ready(Ok(bytes));
                }
            }
            if let Some(read) = self.read_now(buffer)? {
                return Poll::Ready(Ok(read));
            }
        }
    }

    /// `None` if there was nothing to read.
    fn read_now(&self, buffer: &mut ReceiveBuffer) -> Result<Option<usize>, Closing> {
        let (bytes, most) = buffer.room().map_err(|error| Closing::Fault { request: None, reason: error.to_string() })?;
        match self.connection.transport.receive(bytes, most) {
            Ok(read) => {
                self.emptied.set(read < most);
                return Ok(Some(read));
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.emptied.set(true),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Err(Closing::Fault { request: None, reason: format!("TLS: {error}") });
            }
            Err(_) => return Err(Closing::Peer),
        }
        Ok(None)
    }
}

/// The text of a panic, if it has one.
pub fn panic_text(panic: &(dyn std::any::Any + Send)) -> &str {
    panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&'static str>().copied()).unwrap_or("no text")
}
