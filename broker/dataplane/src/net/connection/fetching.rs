//! The Fetch requests of a connection, which run one at a time. One that has to wait is the entry of the connection's fetcher.
//!
//! Its task, its timer and its watch for the broker's stop outlast each fetch.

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

/// See the head of the file. Dropping it cancels the fetch.
pub(super) struct Fetcher {
    place: Rc<RefCell<Place>>,
    task: Task<()>,
}

struct Place {
    waiting: Option<Request>,
    /// That of the task. Until its first poll, which is due then, one that does nothing.
    waker: Waker,
    parking: Parking,
}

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
        let mut place = self.fetcher.get_or_insert_with(|| Fetcher::start(shard, connection)).place.borrow_mut();
        let Place { waiting, waker, parking } = &mut *place;
        assert!(waiting.is_none(), "a fetch starts before the last one is answered");
        let mut fetching = Fetching::of(shard, &ctx);
        let polled = connection.step(&ctx, || {
            fetching.decode(shard, &ctx, body)?;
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
        drop(place);
        refused.or_else(|(ctx, error)| self.refuse_request(slot, &ctx, error))
    }
}

impl Fetcher {
    #[cold]
    fn start(shard: &Rc<Shard>, connection: &Rc<Connection>) -> Fetcher {
        let place = Rc::new(RefCell::new(Place { waiting: None, waker: Waker::noop().clone(), parking: Parking::new(shard) }));
        let (shard, connection, served) = (Rc::clone(shard), Rc::clone(connection), Rc::clone(&place));
        let serving = poll_fn(move |cx| {
            if served.borrow_mut().serve(&shard, &connection, cx) {
                connection.send_after_wait();
            }
            Poll::Pending
        });
        Fetcher { place, task: task_queue::spawn(Queue::Fetch, ApiKey::Fetch.spec().name, serving) }
    }

    /// Cancels the fetch, and waits until the task has let go of the connection.
    pub(super) async fn end(self) {
        drop(self.place.borrow_mut().waiting.take());
        self.task.cancel().await;
    }
}

impl Place {
    /// True if the fetch has ended.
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
