//! The deadlines of a connection, which the shard's sweeper checks once a second, and the low-water mark that lasts until its next check.

use std::cell::Cell;
use std::io;
use std::time::{Duration, Instant};

use super::{Closing, Connection};
use crate::limits;
use crate::time::{self, Tick};

/// The state that the sweeper checks.
pub(super) struct Progress {
    /// Time of the last byte received or sent, or of the last response.
    pub(super) active_at: Cell<Tick>,
    /// Start of the current deadline of a partial frame, and the bytes that must have arrived by its end.
    pub(super) frame_at: Cell<Option<Instant>>,
    pub(super) frame_due_bytes: Cell<usize>,
    /// The reader is woken only for many bytes, so fewer may have arrived unnoticed.
    pub(super) awaits_many: Cell<bool>,
    /// A request that waits for earlier responses: since when, and its size in bytes.
    pub(super) held_up: Cell<Option<(Instant, usize)>>,
}

impl Progress {
    pub(super) fn new() -> Progress {
        Progress {
            active_at: Cell::new(time::tick()),
            frame_at: Cell::new(None),
            frame_due_bytes: Cell::new(0),
            awaits_many: Cell::new(false),
            held_up: Cell::new(None),
        }
    }
}

impl Connection {
    /// Closes the connection if it has been idle or stuck for too long; a negative `idle_ms` disables the idle limit. Called by the shard's
    /// sweeper.
    pub fn sweep(&self, now: Instant, idle_ms: i64) {
        self.sweep_held_up(now);
        self.sweep_stranger(now);
        self.sweep_session();
        self.sweep_loans();
        if let Some(socket) = self.transport.socket() {
            let is_active = now.saturating_duration_since(self.active_at()) < Duration::from_secs(1);
            self.buffers.borrow_mut().review(socket, is_active);
        }
        self.state.fetched.borrow_mut().take_if(|(began, _)| now.saturating_duration_since(*began) >= limits::WATCHES_KEPT);
        // A slow client has until the next sweep to show what it has sent.
        let is_unread = self.progress.awaits_many.get() && self.wake_from(1).is_ok();
        // The reader of a mute that has just ended may not have run yet.
        let active_at = self.active_at();
        let quiet = now.saturating_duration_since(self.muted_until.get().map_or(active_at, |until| until.max(active_at)));
        let is_idle = idle_ms >= 0 && quiet.as_millis() as i64 >= idle_ms && !is_unread;
        if let Some(since) = self.progress.frame_at.get()
            && now.saturating_duration_since(since).as_secs() >= limits::FRAME_PROGRESS_SECONDS
        {
            let reason = format!("a request did not arrive within {} s", limits::FRAME_PROGRESS_SECONDS);
            self.close(Closing::Fault { request: None, reason });
        } else if is_idle && self.muted_until.get().is_none_or(|until| until <= now) {
            let pipeline = self.pipeline.borrow();
            // A long poll in flight is not idle, but a response that the client does not read is.
            let stuck = pipeline.in_flight() == 0 || pipeline.pending_bytes() > 0;
            drop(pipeline);
            if stuck {
                self.close(Closing::Idle);
            }
        }
    }

    /// Closes the connection of a node that cannot serve, which has logged why.
    pub(crate) fn shut_out(&self) {
        self.close(Closing::Refused);
    }

    /// While producers wait for the memory of responses: closes the connection if its client has stopped reading.
    pub(crate) fn take_back_responses(&self, now: Instant) {
        self.close_if_unread(now, "producers need the memory (tail.memory.bytes)");
    }

    /// The same while unread responses without records exceed their limit.
    pub(in crate::net) fn take_back_long_responses(&self, now: Instant) {
        // Otherwise they wait for an earlier request, not for the client.
        if self.unread_responses.exceed_allowance() && self.is_sending.get() {
            self.close_if_unread(now, "other clients need the memory (request.memory.bytes)");
        }
    }

    fn close_if_unread(&self, now: Instant, need: &str) {
        let (bytes, seconds) = (self.pipeline.borrow().pending_bytes(), now.saturating_duration_since(self.active_at()).as_secs());
        if bytes > 0 && seconds >= limits::UNREAD_SECONDS {
            let reason = format!("{bytes} bytes of responses were not read for {seconds} s, and {need}");
            self.close(Closing::Fault { request: None, reason });
        }
    }

    /// Has the reader woken only for this many bytes, at most until the next sweep. Costs nothing as long as that is 1.
    #[inline]
    pub(super) fn wake_from(&self, bytes: usize) -> io::Result<()> {
        let awaited_many = self.progress.awaits_many.replace(bytes > 1);
        if awaited_many || bytes > 1 { self.transport.wake_from(bytes) } else { Ok(()) }
    }

    /// Checks a request that waits for earlier ones. Meanwhile the connection is not read, so nothing else detects that the client has
    /// closed it, and the request keeps its memory.
    fn sweep_held_up(&self, now: Instant) {
        let Some((since, bytes)) = self.progress.held_up.get() else { return };
        if now.saturating_duration_since(since).as_secs() < limits::HELD_UP_SECONDS {
            return;
        }
        if self.transport.is_closed_by_peer() {
            self.lose_client();
        } else if bytes > limits::HELD_UP_BYTES_MAX {
            let reason = format!("a request of {bytes} bytes waited {} s for the answers before it", limits::HELD_UP_SECONDS);
            self.close(Closing::Fault { request: None, reason });
        }
    }

    /// Ends the loans and pins of a client that has only had short responses since. One that is silent may not have read its last response.
    fn sweep_loans(&self) {
        let has_gone_on = !self.is_sending.get() && self.progress.active_at.get() != self.sent_in_steps_at.get();
        if let Some(socket) = self.transport.socket().filter(|_| self.borrower.holds_pages() && has_gone_on) {
            self.borrower.settle(socket);
        }
    }

    /// Closes a connection whose client has not logged in within its time, unless the broker owes it an answer.
    fn sweep_stranger(&self, now: Instant) {
        let is_owed = || self.in_flight() > 0 && self.pipeline.borrow().pending_bytes() == 0;
        if self.stranger.time_left(now).is_some_and(|left| left.is_zero()) && !is_owed() {
            let reason = format!("the client did not log in within {} s", limits::STRANGER_TIME.as_secs());
            self.close(Closing::Fault { request: None, reason });
        }
    }
}
