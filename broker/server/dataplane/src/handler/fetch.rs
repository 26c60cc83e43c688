//! Fetch (key 1, v4-18): consumers read record batches.
//!
//! Reads all partitions of the request or of its session (KIP-227), waits up to `max_wait_ms` for `min_bytes` (long poll), and responds
//! with references to memory and files, without copying records. Errors, diverging epochs and partitions that cannot return more data end
//! the wait. Exceptions are unknown topics next to known ones, and unreadable logs: clients would otherwise retry immediately and forever.
//! A change of leader interrupts a parked fetch: `Partition::take_role` wakes all who wait for the high watermark, and the partition is
//! read again. Its error then ends the wait, so that the client finds the new leader before `max_wait_ms` is over.
//! A consumer that names its rack may read from a follower there (KIP-392). Fetches with a replica id return NOT_LEADER_OR_FOLLOWER,
//! because followers use the port between nodes.
//! With `read_committed` a partition ends at its last stable offset and lists the aborted transactions, which the client leaves out.
//!
//! A request is not a future: it is a [`Fetching`] that passes through the stages below, and `net/connection/fetching.rs` keeps one that
//! waits. Each stage may yield, and carries what it needs to resume. Stages in brackets are skipped when they have nothing to do.
//!
//! ```text
//!  decode
//!    │
//!  ApplyRequest      apply.rs       request ─► session and subscription; a row for each partition to read
//!    │
//!  [Authorize]       authorize.rs
//!    │
//!  Read              read.rs        Begin ─► [ReadUnread ─► Confirm ─► Grant] ─► Decide ─► enough bytes, or no time left
//!    │               watches.rs           ▲                                        │
//!    │               budget.rs            └─────────── Parked ◄─── Release ◄───────┘ too few bytes
//!  Review
//!    │
//!  [Widen]           authorize.rs   only if the metadata have changed since decode
//!  [Reauthorize]                    back to ReadUnread if refused records have crowded others out
//!    │
//!  [UpdateSession]   response.rs
//!    │
//!  Encode            response.rs    skipped if a quota withholds the records
//!    │
//!  [Settle]          watches.rs     rows ─► subscription; watches stay for the next fetch
//!    │
//!  Done                             a session error comes straight here
//!    │
//!  reply
//! ```

mod apply;
mod authorize;
mod budget;
mod parking;
mod read;
mod response;
mod rows;
mod state;
mod subscription;
mod watches;

use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::fetch::FetchRequest;

use self::apply::{RequestBody, RequestPass};
pub(crate) use self::parking::Parking;
use self::read::ReadStage;
use self::response::Encoding;
use self::rows::Row;
use self::state::{Buffers, FetchLimits, RequestState};
use self::subscription::Subscription;
use crate::config::authorization::Mode;
use crate::error::HandlerError;
use crate::fetch_session::{FINAL_EPOCH, FetchContext};
use crate::limits;
use crate::partition::read::own_watch::OwnWatch;
use crate::partition::read::read_delay::Waited;
use crate::request::RequestContext;
use crate::request::reply::Reply;
use crate::shard::Shard;
use crate::stage::Stage;
use crate::time;

/// First version with topic ids (KIP-516).
const TOPIC_ID_VERSION_MIN: i16 = 13;
/// First version with sessions (KIP-227).
const SESSION_VERSION_MIN: i16 = 7;
/// The isolation level that hides open and aborted transactions.
pub const READ_COMMITTED: i8 = 1;

/// The fetches of one connection: [`Fetching::of`], [`Fetching::decode`], [`Fetching::poll`] until it is ready, [`Fetching::reply`].
pub(crate) struct Fetching {
    /// Apart from `fetch`, so that a stage can borrow both its own state and all the rest.
    stage: FetchStage,
    fetch: Fetch,
}

/// What the stages work on, divided by how long it lasts.
struct Fetch {
    /// The consumer's partitions, which carry over from one request to the next.
    subscription: Subscription,
    /// The watch list for those of them that this shard owns. It lasts as long as the subscription.
    own_watch: Box<dyn OwnWatch>,
    /// Empty between two requests. Only their memory is reused.
    buffers: Buffers,
    /// Replaced whole by each request.
    request: RequestState,
}

/// The stages of a Fetch, in order. `next` is the number of rows or entries that a stage has dealt with.
// `Copy` and a tag of its own make a change of stage a plain store. What has to be dropped belongs in `RequestState`.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
enum FetchStage {
    /// Apply the request to its session and to the subscription, and give a row to each partition that may have records.
    ApplyRequest(RequestPass),
    /// Refuse the rows of topics that the client may not read.
    Authorize { next: usize },
    /// Read the rows, and add those that the watches bring. Wait here for `min_bytes` or the deadline.
    Read(ReadStage),
    /// Check whether the metadata have changed meanwhile.
    Review,
    /// They have, so an ACL may be gone. Give a row to the watched partitions too,
    Widen { next: usize },
    /// and authorize all rows again.
    Reauthorize { next: usize },
    /// Store in the session what this response reports, and leave out the partitions without changes (KIP-227).
    UpdateSession { session_id: i32, next: usize },
    /// Write the response.
    Encode(Encoding),
    /// Hand the rows back to the subscription. Without `was_told` the response was empty, so the next fetch reads them again.
    Settle { was_told: bool, next: usize },
    /// The response is ready. With `is_kept` the subscription serves the next fetch.
    Done { is_kept: bool },
}

impl Fetching {
    /// What the last fetch of a connection has left. Only one that runs to its end puts it back, so it is never found half changed.
    #[inline]
    pub(crate) fn of(shard: &Shard, ctx: &RequestContext) -> Box<Fetching> {
        ctx.connection.fetched.take().and_then(|(_, kept)| kept.downcast().ok()).unwrap_or_else(|| Fetching::new(shard))
    }

    #[cold]
    fn new(shard: &Shard) -> Box<Fetching> {
        let fetch = Fetch {
            subscription: Subscription::new(shard.id, shard.consumers.enter()),
            own_watch: Rc::clone(&shard.partitions).own_watch(),
            buffers: Buffers::default(),
            request: RequestState::default(),
        };
        Box::new(Fetching { stage: FetchStage::Done { is_kept: true }, fetch })
    }

    /// Takes the body of a request.
    pub(crate) fn decode(&mut self, shard: &Shard, ctx: &RequestContext, body: Bytes) -> Result<(), HandlerError> {
        let Fetching { stage, fetch } = self;
        debug_assert!(matches!(stage, FetchStage::Done { is_kept: true }), "a fetch begins while the last one is at {stage:?}");
        let version = ctx.api_version;
        let request = FetchRequest::decode_into(&body, version, &mut fetch.buffers.wanted, &mut fetch.buffers.forgotten);
        let request = request.as_ref().map_err(|error| HandlerError::close(format!("malformed Fetch: {error}")))?;
        ctx.mark(Stage::Decode);
        fetch.request = RequestState {
            limits: FetchLimits::of(shard, ctx, request, body.len()),
            session_epoch: if version >= SESSION_VERSION_MIN { request.session_epoch } else { FINAL_EPOCH },
            body: RequestBody::new(body, version >= TOPIC_ID_VERSION_MIN),
            ..RequestState::default()
        };
        match fetch.begin_session(shard, ctx, request.session_id) {
            Ok(()) => *stage = FetchStage::ApplyRequest(fetch.first_pass(shard, ctx, request)),
            Err(error) => {
                fetch.release_request();
                fetch.respond_without_topics(ctx, error, 0);
                *stage = FetchStage::Done { is_kept: true };
            }
        }
        Ok(())
    }

    /// When it has to be polled without a wake-up, on the clock of `monotonic_us`. It also has to be when the broker stops.
    #[inline]
    pub(crate) fn deadline_us(&self) -> u64 {
        let request = &self.fetch.request;
        if request.parked.is_some() { request.limits.deadline_us } else { u64::MAX }
    }

    /// Walks through the stages as far as it can. Each is tried once, in order: the only one that leads back yields first.
    #[inline]
    pub(crate) fn poll(&mut self, shard: &Rc<Shard>, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<Result<(), HandlerError>> {
        if matches!(self.stage, FetchStage::ApplyRequest(_) | FetchStage::Authorize { .. }) {
            ready!(self.poll_before_read(shard, ctx, cx));
        }
        if let FetchStage::Read(read_stage) = &mut self.stage {
            ready!(self.fetch.read(read_stage, shard, ctx, cx))?;
            self.stage = FetchStage::Review;
        }
        self.poll_after_read(shard, ctx, cx)
    }

    #[inline(never)]
    fn poll_before_read(&mut self, shard: &Rc<Shard>, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<()> {
        let Fetching { stage, fetch } = self;
        if let FetchStage::ApplyRequest(pass) = stage {
            match ready!(fetch.apply_request(pass, shard, ctx, cx)) {
                Ok(()) if fetch.has_rows_to_authorize(shard) => *stage = FetchStage::Authorize { next: 0 },
                Ok(()) => *stage = FetchStage::Read(ReadStage::Begin),
                Err(error) => {
                    fetch.respond_without_topics(ctx, error, 0);
                    // The subscription has only a part of the request.
                    *stage = FetchStage::Done { is_kept: false };
                }
            }
        }
        if let FetchStage::Authorize { next } = stage {
            ready!(fetch.authorize(next, shard, ctx, cx));
            *stage = FetchStage::Read(ReadStage::Begin);
        }
        Poll::Ready(())
    }

    #[inline(never)]
    fn poll_after_read(&mut self, shard: &Rc<Shard>, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<Result<(), HandlerError>> {
        let Fetching { stage, fetch } = self;
        if let FetchStage::Review = stage {
            *stage = if fetch.must_reauthorize(shard) { FetchStage::Widen { next: 0 } } else { fetch.stage_of_response(shard, ctx) };
        }
        if let FetchStage::Widen { next } = stage {
            ready!(fetch.widen(next, shard, cx));
            *stage = FetchStage::Reauthorize { next: 0 };
        }
        if let FetchStage::Reauthorize { next } = stage {
            ready!(fetch.authorize(next, shard, ctx, cx));
            ready!(fetch.leave_reauthorize(stage, shard, ctx, cx));
        }
        if let FetchStage::UpdateSession { session_id, next } = stage {
            ready!(fetch.update_session(*session_id, next, shard, ctx, cx));
            *stage = FetchStage::Encode(Encoding::new(*session_id));
        }
        if let FetchStage::Encode(encoding) = stage {
            ready!(fetch.encode(encoding, shard, ctx, cx));
            *stage = fetch.stage_after_response(true);
        }
        if let FetchStage::Settle { was_told, next } = stage {
            ready!(fetch.settle(*was_told, next, shard, cx))?;
            *stage = FetchStage::Done { is_kept: true };
        }
        debug_assert!(matches!(stage, FetchStage::Done { .. }), "a fetch ends at {stage:?}");
        Poll::Ready(Ok(()))
    }

    /// The response of a request that is ready. The rest is left to the connection's next fetch.
    #[inline]
    pub(crate) fn reply(mut self: Box<Self>, ctx: &RequestContext, throttle_ms: u64) -> Result<Box<Reply>, HandlerError> {
        let mut reply = self.fetch.request.reply.take().expect("the request is ready");
        if throttle_ms > 0 {
            // The throttle time is the first field of the body in every version.
            let field = i32::try_from(throttle_ms).unwrap_or(i32::MAX).to_be_bytes();
            reply.fields[Reply::head_bytes(ApiKey::Fetch, ctx)..][..field.len()].copy_from_slice(&field);
        }
        reply.seal(ApiKey::Fetch, ctx)?;
        if let FetchStage::Done { is_kept: true } = self.stage {
            self.fetch.rest();
            ctx.connection.fetched.replace(Some((ctx.received_at, self)));
        }
        Ok(reply)
    }
}

impl Fetch {
    /// Checks the session fields of the request, and notes which kind of response it gets.
    #[inline]
    fn begin_session(&mut self, shard: &Shard, ctx: &RequestContext, session_id: i32) -> Result<(), ErrorCode> {
        let epoch = self.request.session_epoch;
        if (session_id, epoch) == (0, FINAL_EPOCH) {
            // It neither uses nor closes a session.
            self.request.context = FetchContext::Sessionless;
            return Ok(());
        }
        let sessions = &mut *shard.sessions.borrow_mut();
        // Another user's session does not exist for this one.
        let is_own = shard.authorizer.borrow().mode == Mode::Off || sessions.is_open_to(session_id, ctx.principal().name());
        // Only an incremental request stores the time, so the others need not read the clock.
        let now_ms = if epoch > 0 { time::now_ms() } else { 0 };
        self.request.context = sessions.begin(if is_own { session_id } else { 0 }, epoch, self.request.body.has_topic_ids, now_ms)?;
        if self.request.context == FetchContext::Full {
            self.request.first_image = Some(shard.image());
        }
        Ok(())
    }

    /// Goes on to the response, or back to the read. The latter refuses a row each time, so it ends.
    #[cold]
    fn leave_reauthorize(&mut self, stage: &mut FetchStage, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<()> {
        if self.reopen_crowded_rows() {
            *stage = FetchStage::Read(ReadStage::ReadUnread);
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        *stage = self.stage_of_response(shard, ctx);
        Poll::Ready(())
    }

    /// Notes where the time went, and returns the stage that follows once the rows are final.
    #[inline(always)]
    fn stage_of_response(&mut self, shard: &Shard, ctx: &RequestContext) -> FetchStage {
        self.locate_time(shard, ctx);
        if shard.quotas.active() && throttled(shard, ctx, &self.buffers.rows.all) {
            // No records and no new session; an existing session is not changed.
            self.respond_without_topics(ctx, ErrorCode::None, self.buffers.rows.session_id.unwrap_or(0));
            return self.stage_after_response(false);
        }
        self.begin_response(shard, ctx)
    }

    /// Decides whether the subscription is worth its memory until the next fetch.
    #[inline]
    fn stage_after_response(&self, was_told: bool) -> FetchStage {
        let subscription = &self.subscription;
        // A session has its own limit of partitions.
        let has_session = subscription.session.is_some_and(|(id, _)| id != 0);
        let is_bounded = has_session || subscription.entries.len() <= limits::WATCHED_PARTITIONS_MAX;
        if is_bounded && !subscription.is_mostly_empty() {
            FetchStage::Settle { was_told, next: 0 }
        } else {
            FetchStage::Done { is_kept: false }
        }
    }

    /// Lets go of what an idle connection must not hold.
    #[inline]
    fn rest(&mut self) {
        let entries = &self.subscription.entries;
        debug_assert!(self.buffers.rows.all.iter().all(|row| entries[row.slot].row.is_none()), "an entry keeps its row beyond the fetch");
        self.buffers.rows.clear();
        self.request.first_image = None;
        debug_assert!(self.buffers.are_empty(), "a buffer carries content into the next fetch");
        debug_assert!(self.request.holds_nothing(), "an idle connection holds memory of its last fetch");
    }

    /// Charges the request's latency to one partition: the one whose records have waited longest, or else the one that has most.
    #[inline(always)]
    fn locate_time(&self, shard: &Shard, ctx: &RequestContext) {
        let (mut heaviest, mut most, mut disk_us) = (None, (0, 0), 0);
        for Row { target, owner, fetched, .. } in &self.buffers.rows.all {
            let Ok(partition) = target else { continue };
            let waited = if fetched.bytes > 0 { fetched.waited } else { Waited::default() };
            let weight = (fetched.disk_us + waited.total_us(), fetched.bytes);
            disk_us += fetched.disk_us;
            if weight >= most {
                heaviest = Some((*partition, *owner, waited));
                most = weight;
            }
        }
        let any = || {
            let partition = self.subscription.entries.iter().rev().find_map(|(_, entry)| entry.target.ok())?;
            Some((partition, shard.owners.of(partition), Waited::default()))
        };
        let Some((partition, owner, waited)) = heaviest.or_else(any) else { return };
        let stamps = &mut *ctx.stamps_mut();
        stamps.locate(partition, owner.0, waited.follower.filter(|_| waited.follower_us > 0));
        if most.0 > 0 {
            stamps.shift(Stage::Validate, Stage::DiskRead, disk_us);
            stamps.backdate(Stage::JournalWait, waited.disk_us);
            stamps.backdate(Stage::ReplicaWait, waited.follower_us);
            stamps.backdate(Stage::TransactionWait, waited.transaction_us);
        }
    }
}

/// Counts the bytes of the response and the time of the request; true if the quota requires to withhold the records (KIP-219).
fn throttled(shard: &Shard, ctx: &RequestContext, rows: &[Row]) -> bool {
    let worked_ns = ctx.track.take_worked_ns();
    let worked_ms = if worked_ns > 0 { shard.quotas.worked(ctx.quota_client(), worked_ns) } else { 0 };
    // What is not sent does not count.
    let bytes = if worked_ms > 0 { 0 } else { rows.iter().map(|row| row.fetched.bytes).sum() };
    let fetched = shard.quotas.fetched(shard.fetching_client(ctx), bytes);
    ctx.track.throttle(fetched.throttle_ms.max(worked_ms));
    fetched.withheld || worked_ms > 0
}
