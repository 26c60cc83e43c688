//! The loop of a connection's reader: receives bytes, cuts them into frames, and holds each request back until it may start.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use coreline_reactor::RingSocket;
use coreline_wire::api::ApiKey;
use coreline_wire::header;

use super::{Closing, Reader};
use crate::dispatch;
use crate::limits;
use crate::metrics::slow_log::Muted;
use crate::metrics::{Counter, Gauge};
use crate::net::receive_buffer::ReceiveBuffer;
use crate::net::transport::Arrival;
use crate::request::order::RequestKind;
use crate::runtime::parked::parked;
use crate::runtime::{busy, clock, gap, stall, task_queue};
use crate::spare::rarely;
use crate::time::{self, monotonic_us};

impl Reader {
    /// Returns when no further request is to start.
    pub(super) async fn run(&mut self, mut buffer: ReceiveBuffer) -> Closing {
        buffer.takes_tickets = self.takes_tickets();
        let mut started = 0;
        let mut arriving = self.memory.arriving();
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
                if !self.connection.may_start(kind) || self.shard.unread_responses.is_full() {
                    self.hold_back(api, frame.len()).await;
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
                // A fetch changes nothing, and nobody would read its response.
                if api == Some(ApiKey::Fetch) && self.connection.is_client_gone() {
                    continue;
                }
                let outcome = match self.sasl_step_of(&frame) {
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
                // Let some requests end first. The client is not responsible for this wait.
                self.connection.progress.frame_at.set(None);
                let closing = self.connection.room.wait_until(|| self.connection.is_closing());
                futures_lite::future::or(rarely(|| arriving.wait(&mut buffer)), closing).await;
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

    /// Waits until a request of this API and size may start, the connection is closing, or the broker is stopping.
    async fn hold_back(&mut self, api: Option<ApiKey>, bytes: usize) {
        let kind = dispatch::request_kind(api);
        if kind == RequestKind::Append {
            return self.wait_for_earlier(kind).await;
        }
        let needs_room =
            |reader: &Reader| reader.shard.unread_responses.is_full() && api.is_some_and(|api| dispatch::may_answer_at_length(api, bytes));
        if self.connection.may_start(kind) && !needs_room(self) {
            return;
        }
        let mut held = self.memory.hold(bytes);
        held.park_whole();
        self.connection.progress.held_up.set(Some((time::now(), bytes)));
        self.wait_for_earlier(kind).await;
        if needs_room(self) {
            rarely(|| self.wait_for_response_memory()).await;
        }
        self.connection.progress.held_up.set(None);
        drop(held);
        // The metrics count the request from here: the wait was caused by other requests.
        self.frame_us = monotonic_us();
        self.backlog = None;
    }

    async fn wait_for_earlier(&mut self, kind: RequestKind) {
        loop {
            let connection = &self.connection;
            let is_over = || connection.may_start(kind) || connection.is_closing() || connection.draining.get();
            let waits_in_vain = || connection.is_client_gone() && connection.pipeline.borrow().has_long_poll();
            if is_over() {
                return;
            }
            if waits_in_vain() {
                rarely(|| self.cancel_long_poll()).await;
                continue;
            }
            // Once the request may start, the shard must not sleep before running it.
            parked(Arc::clone(&self.shard.pulse), connection.room.wait_until(|| is_over() || waits_in_vain())).await;
        }
    }

    async fn wait_for_response_memory(&self) {
        let connection = &self.connection;
        let ending = connection.room.wait_until(|| connection.is_closing() || connection.draining.get());
        futures_lite::future::or(async { drop(self.shard.unread_responses.room().await) }, ending).await;
    }

    pub(super) async fn end_waiting(&mut self) {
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
        let (muted, from_us) = (self.net.metrics.held(Gauge::MutedConnections), monotonic_us());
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
        connection.last_muted.set(Some(Muted { from_us, until_us: monotonic_us() }));
        connection.progress.active_at.set(time::tick());
    }

    /// Waits until all requests are answered, or one has failed.
    async fn drained(&self) -> Closing {
        let connection = &self.connection;
        let is_over = || connection.pipeline.borrow().is_empty() || connection.is_closing() || connection.failure().is_some();
        connection.room.wait_until(is_over).await;
        connection.failure().unwrap_or(Closing::Drained)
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
