//! The Fetch requests of a connection, which run one at a time. One that has to wait becomes the connection's [`ParkedFetch`].
//!
//! The task that polls it, its timer and its wait for the broker's stop outlast each fetch.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use coreline_wire::api::ApiKey;

use super::{Closing, Connection, Reader};
use crate::error::HandlerError;
use crate::handler::fetch::{Fetching, Parking};
use crate::net::pipeline::Slot;
use crate::net::request_memory::HeldMemory;
use crate::request::RequestContext;
use crate::runtime::task_queue::{self, Queue, Task};
use crate::shard::Shard;

/// The task that finishes the fetches of a connection which have to wait. Dropping it cancels the fetch.
pub(super) struct Fetcher {
    /// Shared with the task.
    parked: Rc<RefCell<ParkedFetch>>,
    task: Task<()>,
}

/// The fetch that waits, if there is one, and what wakes it.
struct ParkedFetch {
    waiting: Option<Request>,
    /// Wakes the fetcher's task. Until that task's first poll it does nothing, which loses no wake-up: a new task is polled anyway.
    waker: Waker,
    parking: Parking,
}

/// A fetch with all that its connection keeps until it is answered.
struct Request {
    fetching: Box<Fetching>,
    slot: Slot,
    ctx: RequestContext,
    _memory: HeldMemory,
}

impl Request {
    /// Puts the response of a request that is ready into its slot.
    #[inline(always)]
    fn respond(self, connection: &Connection) -> Result<(), (RequestContext, HandlerError)> {
        match self.fetching.reply(&self.ctx, connection.charge(&self.ctx)) {
            Ok(reply) => connection.finish(self.slot, reply),
            Err(error) => return Err((self.ctx, error)),
        }
        Ok(())
    }
}

impl Reader {
    /// Starts a Fetch request.
    #[inline(always)]
    pub(super) fn start_fetch(&mut self, slot: Slot, ctx: RequestContext, body: Bytes, mut memory: HeldMemory) -> Result<(), Closing> {
        let (shard, connection) = (&self.shard, &self.connection);
        let mut parked = self.fetcher.get_or_insert_with(|| Fetcher::start(shard, connection)).parked.borrow_mut();
        let ParkedFetch { waiting, waker, parking } = &mut *parked;
        assert!(waiting.is_none(), "a fetch starts before the last one is answered");
        let mut fetching = Fetching::of(shard, &ctx);
        let polled = connection.step(&ctx, || {
            fetching.decode(shard, &ctx, body)?;
            // With the fetcher's waker, so that a fetch which has to wait needs no second poll to be woken there.
            fetching.poll(shard, &ctx, &mut Context::from_waker(waker))
        });
        let refused = match polled {
            Poll::Pending => {
                parking.wake_by(fetching.deadline_us(), waker);
                memory.park_whole();
                *waiting = Some(Request { fetching, slot, ctx, _memory: memory });
                return Ok(());
            }
            Poll::Ready(Ok(())) => Request { fetching, slot, ctx, _memory: memory }.respond(connection),
            Poll::Ready(Err(error)) => Err((ctx, error)),
        };
        drop(parked);
        refused.or_else(|(ctx, error)| self.refuse_request(slot, &ctx, error))
    }
}

impl Fetcher {
    #[cold]
    fn start(shard: &Rc<Shard>, connection: &Rc<Connection>) -> Fetcher {
        let parked = Rc::new(RefCell::new(ParkedFetch { waiting: None, waker: Waker::noop().clone(), parking: Parking::new(shard) }));
        let (shard, connection, served) = (Rc::clone(shard), Rc::clone(connection), Rc::clone(&parked));
        let serving = poll_fn(move |cx| {
            if served.borrow_mut().serve(&shard, &connection, cx) {
                connection.send_after_wait();
            }
            Poll::Pending
        });
        Fetcher { parked, task: task_queue::spawn(Queue::Fetch, ApiKey::Fetch.spec().name, serving) }
    }

    /// Cancels the fetch, and waits until the task has let go of the connection.
    pub(super) async fn end(self) {
        drop(self.parked.borrow_mut().waiting.take());
        self.task.cancel().await;
    }
}

impl ParkedFetch {
    /// Polls the fetch that waits. True if it has ended.
    #[inline]
    fn serve(&mut self, shard: &Rc<Shard>, connection: &Connection, cx: &mut Context<'_>) -> bool {
        if !self.waker.will_wake(cx.waker()) {
            self.waker.clone_from(cx.waker());
            self.parking.wake_at_stop(cx.waker());
        }
        let Some(Request { fetching, ctx, .. }) = &mut self.waiting else { return false };
        let Poll::Ready(result) = connection.step(ctx, || fetching.poll(shard, ctx, cx)) else {
            self.parking.wake_by(fetching.deadline_us(), cx.waker());
            return false;
        };
        let request = self.waiting.take().expect("it was just polled");
        let slot = request.slot;
        let refused = match result {
            Ok(()) => request.respond(connection),
            Err(error) => Err((request.ctx, error)),
        };
        if let Err((ctx, error)) = refused {
            connection.fail(slot, &ctx, error);
        }
        true
    }
}
