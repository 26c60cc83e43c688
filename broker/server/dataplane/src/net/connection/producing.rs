//! The Produce requests of a connection. Most end in the turn that has read them; one that has to wait is an entry in a table.
//!
//! One task for each connection goes on with the entries that have news or have reached their deadline, and sends their responses together.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use coreline_wire::api::ApiKey;
use futures_util::task::AtomicWaker;

use super::{Closing, Connection, Reader};
use crate::error::HandlerError;
use crate::handler::produce::Producing;
use crate::limits::SPARES_MAX;
use crate::net::accept::Net;
use crate::net::pipeline::Slot;
use crate::net::request_memory::HeldMemory;
use crate::request::RequestContext;
use crate::runtime::clock::Alarm;
use crate::runtime::task_queue::{self, Queue, Task};
use crate::runtime::{busy, stall};
use crate::shard::Shard;

/// What a request needs beside its context. A shard keeps those of ended requests for the next ones.
pub(in crate::net) struct Entry {
    producing: Producing,
    flag: Arc<WakeFlag>,
    /// Wakes `flag`.
    waker: Waker,
}

/// A request that has begun.
pub(super) struct Request {
    entry: Box<Entry>,
    slot: Slot,
    ctx: RequestContext,
    memory: HeldMemory,
}

/// Says which entry of the table a wake-up was for.
#[derive(Default)]
struct WakeFlag {
    is_set: AtomicBool,
    task: AtomicWaker,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_set.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}

/// The requests of a connection that wait, at most as many as it may have in flight. Dropping it cancels them.
pub(super) struct Waiting {
    table: Rc<RefCell<Table>>,
    task: Task<()>,
}

#[derive(Default)]
struct Table {
    requests: VecDeque<Request>,
    /// The waker of the table's task, from its first poll on.
    waker: Option<Waker>,
    alarm: Alarm,
}

impl Request {
    /// Goes on until it has to wait for news.
    #[inline]
    fn advance(&mut self, shard: &Shard, connection: &Connection) -> Poll<Result<(), HandlerError>> {
        let Entry { producing, flag, waker } = &mut *self.entry;
        flag.is_set.store(false, Ordering::SeqCst);
        connection.step(&self.ctx, || producing.poll(shard, &self.ctx, &mut Context::from_waker(waker)))
    }

    /// Gives back the memory of its frame as soon as it only waits for acknowledgements.
    #[inline]
    fn free_memory(&mut self) {
        if let Some(needed_bytes) = self.entry.producing.bytes_without_records() {
            self.memory.park(needed_bytes);
        }
    }

    /// Charges the time that it has taken so far, and mutes the connection if a quota is used up. Returns the throttle time.
    #[inline]
    fn charge(&self, connection: &Connection) -> u64 {
        if !connection.quotas.active() {
            return 0;
        }
        let worked_ns = self.ctx.track.take_worked_ns();
        // Without a response to carry a throttle time, the time is not counted, as in Kafka.
        if worked_ns > 0 && self.entry.producing.is_answered() {
            let throttle_ms = connection.quotas.worked(self.ctx.quota_client(), worked_ns);
            self.ctx.track.throttle(throttle_ms);
            connection.mute(throttle_ms);
        }
        self.ctx.track.throttle_ms()
    }

    /// Has the table's task woken by its news, also by those that have come already.
    fn wake_with(&self, waker: &Waker) {
        self.entry.flag.task.register(waker);
        if self.entry.flag.is_set.load(Ordering::SeqCst) {
            waker.wake_by_ref();
        }
    }

    /// Puts the response of a request that is ready into its slot.
    #[inline]
    fn respond(&mut self, shard: &Shard, connection: &Connection) -> Result<(), HandlerError> {
        let throttle_ms = self.charge(connection);
        if throttle_ms > 0 {
            self.ctx.stamp(|stamps| stamps.throttle(throttle_ms));
        }
        connection.finish(self.slot, self.entry.producing.reply(shard, &self.ctx, throttle_ms)?);
        Ok(())
    }

    /// Leaves the entry of a request that has its response to the next one.
    #[inline(always)]
    fn end(mut self, net: &Net) {
        self.entry.producing.clear();
        let spares = &mut *net.spare_entries.borrow_mut();
        if spares.len() < SPARES_MAX {
            spares.push(self.entry);
        }
    }
}

impl Reader {
    /// Starts a Produce request. If it is returned, its ordered part has to wait, and [`Reader::order_produce`] must follow.
    #[inline(always)]
    pub(super) fn start_produce(
        &mut self,
        slot: Slot,
        ctx: RequestContext,
        body: Bytes,
        memory: HeldMemory,
    ) -> Result<Option<Box<Request>>, Closing> {
        let shard = &*self.shard;
        let spare = self.net.spare_entries.borrow_mut().pop();
        let entry = spare.unwrap_or_else(|| {
            let flag = Arc::<WakeFlag>::default();
            Box::new(Entry { producing: Producing::new(shard), waker: Waker::from(Arc::clone(&flag)), flag })
        });
        let mut request = Request { entry, slot, ctx, memory };
        let (Entry { producing, flag, waker }, ctx) = (&mut *request.entry, &request.ctx);
        flag.is_set.store(false, Ordering::SeqCst);
        let polled = self.connection.step(ctx, || {
            producing.decode(shard, ctx, body, shard.count > 1 && self.memory.is_short())?;
            // The quota of bytes is charged by now. No further request starts before it allows that.
            self.connection.mute(ctx.track.throttle_ms());
            producing.poll(shard, ctx, &mut Context::from_waker(waker))
        });
        if polled.is_pending() && !request.entry.producing.is_in_order() {
            return Ok(Some(Box::new(request)));
        }
        self.go_on(request, polled).map(|()| None)
    }

    /// Waits for the end of a request's ordered part.
    pub(super) async fn order_produce(&mut self, mut request: Box<Request>) -> Result<(), Closing> {
        let polled = poll_fn(|cx| match request.advance(&self.shard, &self.connection) {
            Poll::Pending if !request.entry.producing.is_in_order() => {
                request.wake_with(cx.waker());
                Poll::Pending
            }
            polled => Poll::Ready(polled),
        })
        .await;
        self.go_on(*request, polled)
    }

    /// Answers a request whose ordered part is over, or puts it into the table.
    #[inline(always)]
    fn go_on(&mut self, mut request: Request, polled: Poll<Result<(), HandlerError>>) -> Result<(), Closing> {
        let Poll::Ready(result) = polled else {
            request.charge(&self.connection);
            request.free_memory();
            self.waiting.get_or_insert_with(|| Waiting::start(&self.shard, &self.net, &self.connection)).add(request);
            return Ok(());
        };
        match result.and_then(|()| request.respond(&self.shard, &self.connection)) {
            Ok(()) => request.end(&self.net),
            Err(error) => return self.refuse_request(request.slot, &request.ctx, error),
        }
        Ok(())
    }
}

impl Waiting {
    #[cold]
    fn start(shard: &Rc<Shard>, net: &Rc<Net>, connection: &Rc<Connection>) -> Waiting {
        let table = Rc::<RefCell<Table>>::default();
        let (shard, net, connection, served) = (Rc::clone(shard), Rc::clone(net), Rc::clone(connection), Rc::clone(&table));
        let serving = poll_fn(move |cx| {
            served.borrow_mut().serve(&shard, &net, &connection, cx.waker());
            connection.send_finished();
            Poll::Pending
        });
        Waiting { table, task: task_queue::spawn(Queue::Produce, ApiKey::Produce.spec().name, serving) }
    }

    fn add(&self, request: Request) {
        let Table { requests, waker, alarm } = &mut *self.table.borrow_mut();
        match waker {
            Some(waker) => {
                request.wake_with(waker);
                alarm.wake_by(request.entry.producing.deadline_us(), waker);
            }
            None => request.entry.flag.is_set.store(true, Ordering::SeqCst),
        }
        requests.push_back(request);
    }

    /// Cancels the requests, and waits until the task has let go of the connection.
    pub(super) async fn end(self) {
        self.table.borrow_mut().requests.clear();
        self.task.cancel().await;
    }
}

impl Table {
    fn serve(&mut self, shard: &Shard, net: &Net, connection: &Connection, waker: &Waker) {
        self.waker.get_or_insert_with(|| waker.clone()).clone_from(waker);
        let (now_us, mut earliest_us, mut at) = (busy::resumed_us(), u64::MAX, 0);
        while let Some(request) = self.requests.get_mut(at) {
            if request.entry.flag.is_set.load(Ordering::SeqCst) || request.entry.producing.deadline_us() <= now_us {
                if let Poll::Ready(result) = request.advance(shard, connection) {
                    let mut request = self.requests.remove(at).expect("it was just polled");
                    match result.and_then(|()| request.respond(shard, connection)) {
                        Ok(()) => request.end(net),
                        Err(error) => connection.fail(request.slot, &request.ctx, error),
                    }
                    if at < self.requests.len() && stall::is_turn_used_up() {
                        return waker.wake_by_ref();
                    }
                    continue;
                }
                request.free_memory();
                request.wake_with(waker);
            }
            earliest_us = earliest_us.min(request.entry.producing.deadline_us());
            at += 1;
        }
        self.alarm.wake_by(earliest_us, waker);
    }
}
