//! What becomes of a connection's requests when it ends: each one that has arrived whole is carried out.
//!
//! | cause | requests that have not started | responses |
//! |---|---|---|
//! | the client has closed its sending side | are read and started | are sent |
//! | a response cannot be sent, so the client is gone | are read and started, except for fetches | are dropped |
//! | a request has failed, or is malformed | are dropped | are sent for the requests before it |
//!
//! Only a long poll is cancelled. `Connection::close` ends everything at once; the broker uses it for connections that it gives up.

use std::cell::{Cell, RefCell};
use std::net::Shutdown;
use std::time::Duration;

use super::{Closing, Connection, Reader};
use crate::dispatch;
use crate::error::HandlerError;
use crate::limits;
use crate::net::pipeline::Slot;
use crate::request::RequestContext;
use crate::request::reply::Reply;
use crate::runtime::clock;

/// How far a connection is on its way to its end.
pub(super) struct Ending {
    /// The responses from this slot on are dropped.
    unanswered_from: Cell<Slot>,
    is_client_gone: Cell<bool>,
    /// The first request that has failed after a wait.
    failure: RefCell<Option<Closing>>,
}

impl Ending {
    pub(super) fn new() -> Ending {
        Ending { unanswered_from: Cell::new(Slot::NEVER), is_client_gone: Cell::new(false), failure: RefCell::new(None) }
    }

    /// Whether the response in this slot goes to the client.
    #[inline]
    pub(super) fn is_sent(&self, slot: Slot) -> bool {
        slot < self.unanswered_from.get()
    }

    fn drop_responses_from(&self, slot: Slot) {
        self.unanswered_from.set(self.unanswered_from.get().min(slot));
    }
}

impl Connection {
    #[inline]
    pub(super) fn is_client_gone(&self) -> bool {
        self.ending.is_client_gone.get()
    }

    pub(super) fn failure(&self) -> Option<Closing> {
        self.ending.failure.borrow().clone()
    }

    /// Nobody reads the responses any more. The reader goes on with what the socket has received.
    pub(super) fn lose_client(&self) {
        self.ending.is_client_gone.set(true);
        self.ending.drop_responses_from(self.pipeline.borrow().front_slot());
        // Ends a wait of the writer. Bytes that have arrived can still be read, and the end of the stream follows them.
        self.transport.shutdown(Shutdown::Both);
        self.room.wake();
    }

    /// Ends the connection because a request that has waited gets no response.
    #[cold]
    pub(super) fn fail(&self, slot: Slot, ctx: &RequestContext, error: HandlerError) {
        let HandlerError::Close(reason) = error else { return self.close(Closing::Drained) };
        self.ending.failure.borrow_mut().get_or_insert(Closing::Fault { request: Some(dispatch::describe(ctx)), reason });
        self.ending.drop_responses_from(slot);
        self.finish(slot, Reply::empty());
        self.drain();
    }

    /// Closes the connection after its reader has ended: when its requests are carried out, and their responses have had a moment.
    pub(super) async fn end_after_requests(&self, why: Closing) {
        // The rest of a partial frame will never come.
        self.progress.frame_at.set(None);
        if matches!(why, Closing::Peer | Closing::Refused | Closing::Fault { .. }) {
            let unanswered = || self.pipeline.borrow().unanswered();
            let done = self.room.wait_until(|| !unanswered().has_work() || self.is_closing());
            clock::within(Duration::from_secs(limits::HELD_UP_SECONDS), done).await;
            // Appends have their own timeouts. With acks=0 they have none, because the client would never learn of the loss.
            self.room.wait_until(|| !unanswered().has_append() || self.is_closing()).await;
            let answered = self.room.wait_until(|| self.pipeline.borrow().is_empty() || self.is_closing() || self.is_client_gone());
            clock::within(limits::LAST_ANSWERS, answered).await;
        }
        self.close(self.failure().unwrap_or(why));
    }
}

impl Reader {
    /// Ends the long poll of a client that is gone, so that the requests behind it can start.
    pub(super) async fn cancel_long_poll(&mut self) {
        if let Some(fetcher) = self.fetcher.take() {
            fetcher.end().await;
        }
        let Some(slot) = self.connection.pipeline.borrow().long_poll() else { return };
        let task = self.connection.pipeline.borrow_mut().finish(slot, 0, Reply::empty());
        if let Some(task) = task {
            task.cancel().await;
        }
    }
}
