//! The sending side of a connection: sends finished responses in order, and counts their requests.
//!
//! It has a task, but the task that has finished a response sends it in its own turn, with the waker of the writer's task. So a response
//! that the socket takes at once wakes nobody. After a send by the ring, `ring_sends.rs` goes on; other waits wake the writer's task.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use coreline_wire::api::ApiKey;
use futures_util::FutureExt;

use super::{Closing, Connection};
use crate::metrics::Counter;
use crate::net::send::{self, AtOnce, Waits};
use crate::request::Chunk;
use crate::request::reply::Reply;
use crate::runtime::credits::WakerCell;
use crate::runtime::task_queue::{self, Queue, Task};
use crate::runtime::{busy, stall};
use crate::spare::BoxedFuture;
use crate::stage::{LONG_WAIT_US, Stage};
use crate::time::monotonic_us;

/// The state of one connection's sending side.
#[derive(Default)]
pub(super) struct Writer {
    sending: RefCell<Sending>,
    /// Has the waker of its task while it waits for the next response.
    idle: WakerCell,
}

/// The responses that are sent together.
#[derive(Default)]
struct Sending {
    #[allow(clippy::vec_box, reason = "a reply is large, and keeps its box")]
    replies: Vec<Box<Reply>>,
    bytes: usize,
    /// What they count as unread responses.
    own_bytes: usize,
    /// Empty; keeps its memory for those that take several steps.
    parts: VecDeque<Chunk>,
    state: State,
}

#[derive(Default)]
enum State {
    #[default]
    Idle,
    /// The reactor sends them with those of other connections, and `ring_sends.rs` goes on. This is the waker of the writer's task.
    InRing(Waker),
    /// They take several calls, or wait for the socket or the disk. The future has the parts and the connection until it ends.
    InSteps(BoxedFuture<(VecDeque<Chunk>, Waits, io::Result<()>)>),
    Ended,
}

/// Ends the writer with its task, also if that is cancelled before its first poll.
struct EndsWriter(Rc<Connection>);

impl Drop for EndsWriter {
    fn drop(&mut self) {
        self.0.writer.sending.replace(Sending { state: State::Ended, ..Sending::default() });
    }
}

/// Starts the task, which runs until sending fails or it is cancelled.
pub(super) fn start(connection: &Rc<Connection>) -> Task<()> {
    let owner = EndsWriter(Rc::clone(connection));
    task_queue::spawn(Queue::Net, "send", poll_fn(move |context| owner.0.poll_writer(context)))
}

impl Connection {
    /// Sends the responses that are next in order: in the caller's turn, unless that is used up.
    #[inline(always)]
    pub(super) fn send_finished(self: &Rc<Self>) {
        let Some(ended_us) = self.pipeline.borrow().front().map(|reply| reply.stamps.last_us()) else { return };
        // Without a waker the writer is under way, and comes to these responses by itself.
        let Some(waker) = self.writer.idle.take() else { return };
        // A response that is alone has just been finished, so its last stage has read the clock.
        let is_used_up = if self.in_flight() == 1 { stall::was_turn_used_up_at(ended_us) } else { stall::is_turn_used_up() };
        if is_used_up || self.poll_writer(&mut Context::from_waker(&waker)).is_ready() {
            waker.wake();
        }
    }

    /// The same for a request that has waited in a task of its own.
    #[inline]
    pub(super) fn send_after_wait(self: &Rc<Self>) {
        if self.in_flight() == 1 {
            self.send_finished();
        } else if self.pipeline.borrow().front_is_done() {
            // The waits of others may have ended too. They run before the writer's task, which sends for all at once.
            self.writer.idle.wake();
        }
    }

    /// Ready when nothing can be sent any more.
    fn poll_writer(self: &Rc<Self>, cx: &mut Context<'_>) -> Poll<()> {
        let sending = &mut *self.writer.sending.borrow_mut();
        loop {
            match &mut sending.state {
                State::Ended => return Poll::Ready(()),
                State::Idle if !self.pipeline.borrow().front_is_done() => {
                    self.writer.idle.set(cx.waker());
                    return Poll::Pending;
                }
                State::Idle => {
                    self.take_finished(sending);
                    match send::at_once(&self.transport, &sending.replies) {
                        AtOnce::Called(result) => self.go_on_after(sending, result, monotonic_us()),
                        AtOnce::Unsuited => self.go_on_after(sending, Ok(0), monotonic_us()),
                        AtOnce::InRing => {
                            sending.state = State::InRing(cx.waker().clone());
                            self.ring_sends.add(self);
                            return Poll::Pending;
                        }
                    }
                }
                State::InRing(_) => return Poll::Pending,
                State::InSteps(steps) => {
                    let (parts, waits, result) = ready!(steps.poll_unpin(cx));
                    sending.parts = parts;
                    self.end_sending(sending, &waits, result, monotonic_us());
                }
            }
        }
    }

    /// Ready when the ring has sent. What is left then wakes the writer's task, not the caller's.
    #[inline]
    pub(super) fn poll_ring_send(self: &Rc<Self>, cx: &mut Context<'_>) -> Poll<()> {
        let result = ready!(self.transport.poll_sent(cx));
        let mut sending = self.writer.sending.borrow_mut();
        // Otherwise the writer has ended meanwhile.
        if let State::InRing(waker) = std::mem::replace(&mut sending.state, State::Ended) {
            self.go_on_after(&mut sending, result, busy::resumed_us());
            if matches!(sending.state, State::Idle) && !self.pipeline.borrow().front_is_done() {
                self.writer.idle.put(waker);
                return Poll::Ready(());
            }
            drop(sending);
            if self.poll_writer(&mut Context::from_waker(&waker)).is_ready() {
                waker.wake();
            }
        }
        Poll::Ready(())
    }

    /// The first call has had this result.
    #[inline(always)]
    fn go_on_after(self: &Rc<Self>, sending: &mut Sending, first_call: io::Result<usize>, now_us: u64) {
        let bytes = match first_call {
            Ok(bytes) => bytes,
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => 0,
            Err(error) => return self.end_sending(sending, &Waits::default(), Err(error), now_us),
        };
        if bytes > 0 {
            self.metrics.add(Counter::CopiedBytesSent, bytes as u64);
            self.count_sent(bytes);
        }
        if bytes == sending.bytes {
            self.end_sending(sending, &Waits::default(), Ok(()), now_us);
        } else {
            self.send_the_rest(sending, bytes);
        }
    }

    #[inline(never)]
    fn send_the_rest(self: &Rc<Self>, sending: &mut Sending, sent: usize) {
        let mut parts = std::mem::take(&mut sending.parts);
        sending.replies.iter_mut().for_each(|reply| reply.move_into(&mut parts));
        send::remove_sent(&mut parts, sent);
        sending.state = State::InSteps(Rc::clone(self).send_in_steps(parts));
    }

    #[inline]
    fn take_finished(&self, sending: &mut Sending) {
        self.is_sending.set(true);
        sending.bytes = 0;
        let resumed_us = busy::resumed_us();
        let pipeline = &mut *self.pipeline.borrow_mut();
        while let (slot, Some(mut reply)) = (pipeline.front_slot(), pipeline.take_ready()) {
            sending.own_bytes += reply.own_bytes();
            if !self.ending.is_sent(slot) {
                self.log_if_slow(&reply);
                pipeline.sent(reply.len());
                continue;
            }
            if let Some(api) = reply.api {
                if resumed_us >= reply.stamps.last_us() + LONG_WAIT_US {
                    busy::mark(&mut reply.stamps, Stage::OrderWait, resumed_us);
                }
                self.watch_reader(api, &reply.stamps, reply.len());
            }
            sending.bytes += reply.len();
            sending.replies.push(reply);
        }
    }

    fn send_in_steps(self: Rc<Self>, mut parts: VecDeque<Chunk>) -> BoxedFuture<(VecDeque<Chunk>, Waits, io::Result<()>)> {
        BoxedFuture::made_by(|| async move {
            let mut waits = Waits::default();
            let progress = |bytes| self.count_sent(bytes);
            let result = send::send_all(&self.transport, &self.borrower, &mut parts, &mut waits, progress).await;
            self.sent_in_steps_at.set(self.progress.active_at.get());
            (parts, waits, result)
        })
    }

    #[inline(always)]
    fn count_sent(&self, bytes: usize) {
        self.metrics.add(Counter::BytesSent, bytes as u64);
        self.state.meter.sent(bytes);
        self.pipeline.borrow_mut().sent(bytes);
        self.progress.active_at.set(busy::resumed());
        self.room.wake();
    }

    fn end_sending(&self, sending: &mut Sending, waits: &Waits, result: io::Result<()>, now_us: u64) {
        while let Some(mut reply) = sending.replies.pop() {
            if let Reply { api: Some(api), stamps, .. } = &mut *reply {
                if waits.reader_us > 0 || waits.disk_us > 0 {
                    stamps.spend(Stage::ReaderWait, waits.reader_us, now_us);
                    stamps.spend(Stage::DiskRead, waits.disk_us, now_us);
                }
                busy::mark(stamps, Stage::Send, now_us);
                if *api == ApiKey::Produce {
                    self.quotas.objective.answered(stamps.total_us());
                }
                match self.last_muted.get() {
                    None => self.metrics.answered(*api, stamps, || self.sender()),
                    Some(muted) => self.count_after_muting(*api, &muted.charge(stamps)),
                }
            }
            self.log_if_slow(&reply);
            reply.recycle();
        }
        self.unread_responses.remove(std::mem::take(&mut sending.own_bytes));
        self.is_sending.set(false);
        // A request without a response frees its slot too.
        self.room.wake();
        sending.state = State::Idle;
        match result {
            Err(error) => self.end_after_error(sending, &error),
            Ok(()) if self.transport.is_spent() && !self.draining.get() => {
                tracing::info!(peer = %self.state.peer, "closing a connection after its answers, because TLS 1.2 cannot change its key");
                self.drain();
            }
            Ok(()) => {}
        }
    }

    #[cold]
    fn end_after_error(&self, sending: &mut Sending, error: &io::Error) {
        if is_gone(error) && !self.is_closing() {
            // The writer goes on and drops the responses, which frees their slots for the requests that have arrived.
            sending.parts.clear();
            self.pipeline.borrow_mut().give_up_taken(|reply| reply.len());
            self.lose_client();
        } else {
            sending.state = State::Ended;
            self.close(Closing::Fault { request: None, reason: format!("sending an answer: {error}") });
        }
    }
}

fn is_gone(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionAborted)
}
