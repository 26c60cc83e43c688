//! Starts a connection's request: reads its header, runs its ordered part, and gives it a task if it has to wait.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::task::Poll;

use bytes::{Buf, Bytes};
use coreline_wire::api::ApiKey;
use coreline_wire::header;
use coreline_wire::primitive::readable;
use futures_util::FutureExt;

use super::producing::Request;
use super::{Closing, Reader};
use crate::dispatch::{self, Route};
use crate::error::HandlerError;
use crate::limits;
use crate::net::pipeline::Slot;
use crate::net::request_memory::HeldMemory;
use crate::request::order::RequestKind;
use crate::request::reply::Reply;
use crate::request::{Begun, RequestContext, Track};
use crate::runtime::task_queue::Standby;
use crate::runtime::{busy, stall, work};
use crate::spare::BoxedFuture;
use crate::stage::{LONG_WAIT_US, Stage, StageStamps};
use crate::time;

impl Reader {
    /// Takes the header off a frame, and returns the context of its request.
    #[inline(always)]
    pub(super) fn context(&mut self, frame: &mut Bytes) -> Result<RequestContext, Closing> {
        let header = header::read_request(frame)
            .map_err(|error| Closing::Fault { request: None, reason: format!("malformed request header: {error}") })?;
        if header.len > limits::REQUEST_HEADER_BYTES_MAX {
            return Err(Closing::Fault { request: None, reason: format!("a request header of {} bytes", { header.len }) });
        }
        let client_id = header.client_id.map(|range| &frame[range]);
        if self.client_id.as_deref().map(str::as_bytes) != client_id {
            self.rename_client(client_id);
        }
        self.connection.state.meter.request(size_of::<i32>() + frame.len());
        let (socket_stage, arrived_us) = self.arrival(frame.len());
        let now = self.just_read.take().filter(|read| *read == busy::resumed()).unwrap_or_else(time::tick);
        let ctx = RequestContext {
            api_key: header.api_key,
            api_version: header.api_version,
            correlation_id: header.correlation_id,
            client_id: self.client_id.clone(),
            peer: self.connection.state.peer,
            connection: Rc::clone(&self.connection.state),
            received_at: now.instant(),
            track: Track::start(arrived_us, Some(self.shard.pulse.work())),
        };
        self.mark_received(&mut ctx.stamps_mut(), socket_stage, time::us_at(now));
        if self.frame_us != self.received_us {
            (self.frame_us, self.unnoticed_us) = (self.received_us, 0);
        }
        frame.advance(header.len);
        Ok(ctx)
    }

    #[cold]
    fn rename_client(&mut self, sent: Option<&[u8]>) {
        let client_id = sent.map(readable);
        if self.client_id.as_deref() != client_id.as_deref() {
            self.net.client_is_named(&self.connection.state, client_id.as_deref().unwrap_or_default());
            self.client_id = client_id.map(Rc::from);
            self.connection.client_id.replace(self.client_id.clone());
        }
    }

    /// Divides the time until a request starts among the shard, earlier requests and the client.
    #[inline(always)]
    fn mark_received(&self, stamps: &mut StageStamps, socket_stage: Stage, now_us: u64) {
        stamps.mark(socket_stage, self.frame_us);
        if now_us >= self.frame_us + LONG_WAIT_US {
            busy::mark(stamps, Stage::OrderWait, self.held_until_us);
            busy::mark(stamps, Stage::Receive, self.received_us);
            busy::mark(stamps, Stage::OrderWait, busy::resumed_us());
            // The rest was work for this connection, or a wait for the CPU.
            stamps.mark(Stage::Decode, now_us);
        }
        stamps.mark(Stage::Receive, now_us);
    }

    /// Starts a request. Its ordered part is complete, unless it is returned for [`Reader::order_produce`].
    pub(super) fn start(&mut self, kind: RequestKind, mut frame: Bytes) -> Result<Option<Box<Request>>, Closing> {
        let held = self.memory.hold(frame.len());
        let ctx = self.context(&mut frame)?;
        let slot = self.connection.pipeline.borrow_mut().start(kind);
        let api = match dispatch::route(&ctx) {
            Route::Serve(api) => api,
            Route::Answer(outgoing) => {
                self.connection.finish(slot, Reply::of(outgoing));
                return Ok(None);
            }
            Route::Close(reason) => return Err(self.unanswerable(slot, &ctx, reason)),
        };
        stall::name_turn(api.spec().name);
        match api {
            ApiKey::Produce => self.start_produce(slot, ctx, frame, held),
            ApiKey::Fetch => self.start_fetch(slot, ctx, frame, held).map(|()| None),
            _ => self.start_other(api, slot, ctx, frame, held).map(|()| None),
        }
    }

    #[inline(never)]
    fn start_other(&mut self, api: ApiKey, slot: Slot, ctx: RequestContext, body: Bytes, mut held: HeldMemory) -> Result<(), Closing> {
        if api == ApiKey::Metadata {
            ctx.connection.meter.metadata_request();
        }
        let timed = self.shard.quotas.times_requests();
        let charging = timed.then(|| work::Charging::begin(Rc::clone(&ctx.track) as _));
        let begun = catch_unwind(AssertUnwindSafe(|| dispatch::begin_other(&self.shard, api, ctx.clone(), body)));
        drop(charging);
        let future = match begun {
            Ok(Begun::Pending(future)) if timed => BoxedFuture::new(work::charged(Rc::clone(&ctx.track) as _, future)),
            Ok(Begun::Done(Err(HandlerError::Close(reason)))) => return Err(self.unanswerable(slot, &ctx, reason)),
            Ok(Begun::Done(result)) => {
                self.connection.conclude(slot, &ctx, result);
                return Ok(());
            }
            Ok(Begun::Pending(future)) => future,
            Err(panic) => return Err(self.unanswerable(slot, &ctx, self.connection.panicked(&*panic))),
        };
        // Poll it once here: most requests never wait, so they need no task.
        let mut future = AssertUnwindSafe(future).catch_unwind();
        let standby = Standby::on(dispatch::queue(api));
        match standby.poll(&mut future) {
            Poll::Ready(Ok(Err(HandlerError::Close(reason)))) => return Err(self.unanswerable(slot, &ctx, reason)),
            Poll::Ready(Ok(result)) => self.connection.conclude(slot, &ctx, result),
            Poll::Ready(Err(panic)) => return Err(self.unanswerable(slot, &ctx, self.connection.panicked(&*panic))),
            Poll::Pending => {
                match api {
                    // The coordinator has what they carried, and keeps it as the state of the group.
                    ApiKey::JoinGroup | ApiKey::SyncGroup => held.park(0),
                    _ => held.park_whole(),
                }
                let connection = Rc::clone(&self.connection);
                let task = standby.take_over(api.spec().name, async move {
                    let result = future.await.unwrap_or_else(|panic| Err(HandlerError::Close(connection.panicked(&*panic))));
                    connection.conclude(slot, &ctx, result);
                    drop(held);
                    connection.send_after_wait();
                });
                self.connection.pipeline.borrow_mut().keep(slot, task);
            }
        }
        Ok(())
    }

    /// Handles the error of a request that has ended in the turn in which it was read.
    #[cold]
    pub(super) fn refuse_request(&self, slot: Slot, ctx: &RequestContext, error: HandlerError) -> Result<(), Closing> {
        match error {
            HandlerError::Close(reason) => return Err(self.unanswerable(slot, ctx, reason)),
            error => self.connection.fail(slot, ctx, error),
        }
        Ok(())
    }

    /// Closes the connection because of a request that gets no response. Earlier requests are still answered.
    pub(super) fn unanswerable(&self, slot: Slot, ctx: &RequestContext, reason: String) -> Closing {
        self.connection.pipeline.borrow_mut().withdraw(slot);
        Closing::Fault { request: Some(dispatch::describe(ctx)), reason }
    }
}
