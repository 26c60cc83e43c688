//! The sending side of a connection: a loop that sends finished responses in order.
//!
//! The loop belongs to a task, but the task that has finished a response polls it in its own turn, with the waker of the loop's task. So a
//! response that the socket takes at once wakes nobody, and whatever the loop has to wait for wakes its own task.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll};

use coreline_wire::api::ApiKey;
use futures_util::future::LocalBoxFuture;

use super::{Closing, Connection};
use crate::metrics::{Counter, ShardMetrics};
use crate::net::send;
use crate::request::Chunk;
use crate::runtime::credits::WakerCell;
use crate::runtime::task_queue::{self, Queue, Task};
use crate::runtime::{busy, stall};
use crate::stage::{LONG_WAIT_US, Stage, StageStamps};
use crate::time::monotonic_us;

/// The loop of one connection.
#[derive(Default)]
pub(super) struct Writer {
    /// `None` once it has ended. It holds the connection until then.
    sending: RefCell<Option<LocalBoxFuture<'static, ()>>>,
    /// Has the waker of its task while it waits for the next response.
    idle: WakerCell,
}

impl Writer {
    fn poll(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut sending = self.sending.borrow_mut();
        let polled = sending.as_mut().map_or(Poll::Ready(()), |sending| sending.as_mut().poll(context));
        if polled.is_ready() {
            *sending = None;
        }
        polled
    }
}

/// Ends the loop with its task, also if that is cancelled before its first poll.
struct EndsLoop(Rc<Connection>);

impl Drop for EndsLoop {
    fn drop(&mut self) {
        self.0.writer.sending.take();
    }
}

/// Starts the loop and its task, which runs until sending fails or it is cancelled.
pub(super) fn start(connection: &Rc<Connection>, metrics: Rc<ShardMetrics>) -> Task<()> {
    connection.writer.sending.replace(Some(Box::pin(write_loop(Rc::clone(connection), metrics))));
    let owner = EndsLoop(Rc::clone(connection));
    task_queue::spawn(Queue::Net, "send", poll_fn(move |context| owner.0.writer.poll(context)))
}

impl Connection {
    /// Sends the responses that are next in order: in the caller's turn, unless that is used up.
    pub(super) fn send_finished(&self) {
        if !self.pipeline.borrow().front_is_done() {
            return;
        }
        // Without a waker the loop is under way, and comes to these responses by itself.
        let Some(waker) = self.writer.idle.take() else { return };
        if stall::is_turn_used_up() || self.writer.poll(&mut Context::from_waker(&waker)).is_ready() {
            waker.wake();
        }
    }

    /// The same for a request that has waited in a task of its own.
    pub(super) fn send_after_wait(&self) {
        if self.in_flight() == 1 {
            self.send_finished();
        } else if self.pipeline.borrow().front_is_done() {
            // The same flush may have ended the waits of the others. They run before the loop's task, which sends for all at once.
            self.writer.idle.wake();
        }
    }
}

async fn write_loop(connection: Rc<Connection>, metrics: Rc<ShardMetrics>) {
    let mut parts = VecDeque::new();
    let mut answered: Vec<(ApiKey, StageStamps)> = Vec::new();
    loop {
        {
            let pipeline = &connection.pipeline;
            connection.writer.idle.wait_until(|| pipeline.borrow().front_is_done()).await;
        }
        connection.is_sending.set(true);
        let (resumed_us, mut waits) = (busy::resumed_us(), send::Waits::default());
        while let Some(outgoing) = { connection.pipeline.borrow_mut().take_ready() } {
            parts.push_back(Chunk::Bytes(outgoing.head));
            parts.extend(outgoing.chunks);
            if let Some((api, mut stamps)) = outgoing.request {
                if resumed_us >= stamps.last_us() + LONG_WAIT_US {
                    busy::mark(&mut stamps, Stage::OrderWait, resumed_us);
                }
                connection.watch_reader(api, &stamps, outgoing.bytes);
                answered.push((api, stamps));
            }
        }
        let sent = send::send_timed(&connection.transport, &mut parts, &mut waits, |bytes| {
            metrics.add(Counter::BytesSent, bytes as u64);
            connection.pipeline.borrow_mut().sent(bytes);
            connection.progress.active_at.set(busy::resumed());
            connection.room.wake();
        })
        .await;
        let now_us = monotonic_us();
        for (api, mut stamps) in answered.drain(..) {
            stamps.spend(Stage::ReaderWait, waits.reader_us, now_us);
            stamps.spend(Stage::DiskRead, waits.disk_us, now_us);
            busy::mark(&mut stamps, Stage::Send, now_us);
            metrics.request(api, &stamps);
            if api == ApiKey::Produce {
                connection.quotas.objective.answered(stamps.total_us());
            }
            metrics.sample(api, &stamps, || connection.sender());
        }
        connection.is_sending.set(false);
        // A request without a response frees its slot too.
        connection.room.wake();
        if let Err(error) = sent {
            let gone =
                matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionAborted);
            connection.close(match gone {
                true => Closing::Peer,
                false => Closing::Fault { request: None, reason: format!("sending an answer: {error}") },
            });
            return;
        }
        if connection.transport.is_spent() && !connection.draining.get() {
            tracing::info!(peer = %connection.state.peer, "closing a connection after its answers, because TLS 1.2 or the kernel cannot change its key");
            connection.drain();
        }
    }
}
