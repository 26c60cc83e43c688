//! Fetch (key 1, v4-18): consumers read record batches.
//!
//! Reads all partitions of the request or of its session (KIP-227), waits up to `max_wait_ms` for `min_bytes` (long poll), and responds
//! with references to memory and files, without copying records. Errors, diverging epochs and partitions that cannot return more data end
//! the wait. Exceptions are unknown topics next to known ones, and unreadable logs: clients would otherwise retry immediately and forever.
//! A consumer that names its rack may read from a follower there (KIP-392). Fetches with a replica id return NOT_LEADER_OR_FOLLOWER,
//! because followers use the port between nodes.
//! With `read_committed` a partition ends at its last stable offset and lists the aborted transactions, which the client leaves out.
//!
//! A request is a [`Fetching`], not a future. `net/connection/fetching.rs` keeps one that waits.

mod answer;
mod asked;
mod budget;
mod owners;
mod parking;
mod rights;
mod rows;
mod subscription;

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::fetch::FetchRequest;

use self::answer::Answering;
use self::asked::Asked;
use self::owners::{Gathering, Terms};
pub(crate) use self::parking::Parking;
use self::rows::{Row, Rows};
use self::subscription::Subscription;
use crate::config::authorization::Mode;
use crate::error::HandlerError;
use crate::fetch_session::{FINAL_EPOCH, FetchContext, SessionError};
use crate::limits;
use crate::metadata::MetadataImage;
use crate::partition::own_watch::OwnWatch;
use crate::partition::unreadable::Waited;
use crate::request::reply::Reply;
use crate::request::{HandlerResult, RequestContext};
use crate::runtime::yield_budget::PolledPace;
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
    subscription: Subscription,
    own_watch: Box<dyn OwnWatch>,
    step: Step,
    /// How far the present step has come.
    at: usize,
    pace: PolledPace,
    asked: Asked,
    context: FetchContext,
    /// That of the session in the request.
    epoch: i32,
    /// The metadata when a request for a new session came, in which its topics have their names.
    first_image: Option<Arc<MetadataImage>>,
    terms: Terms,
    rows: Rows,
    gathering: Gathering,
    answering: Answering,
    /// Set from the time that the outcome is known.
    reply: Option<Box<Reply>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// `asked.rs`
    Asking,
    /// `rights.rs`
    Authorizing,
    /// `owners.rs`
    Gathering,
    Gathered,
    /// A right may have ended during the wait: all partitions get a row, and are authorized again.
    Widening,
    Reauthorizing,
    /// `answer.rs`
    Telling,
    Encoding,
    Settling {
        was_told: bool,
    },
    /// With `is_kept` the subscription serves the next fetch.
    Done {
        is_kept: bool,
    },
}

impl Fetching {
    /// What the last fetch of a connection has left. Only one that runs to its end puts it back, so it is never found half changed.
    #[inline]
    pub(crate) fn of(shard: &Shard, ctx: &RequestContext) -> Box<Fetching> {
        ctx.connection.fetched.take().and_then(|(_, kept)| kept.downcast().ok()).unwrap_or_else(|| Fetching::new(shard))
    }

    #[cold]
    fn new(shard: &Shard) -> Box<Fetching> {
        Box::new(Fetching {
            subscription: Subscription::new(shard.id, shard.consumers.enter()),
            own_watch: Rc::clone(&shard.partitions).own_watch(),
            step: Step::Asking,
            at: 0,
            pace: PolledPace::default(),
            asked: Asked::default(),
            context: FetchContext::Sessionless,
            epoch: FINAL_EPOCH,
            first_image: None,
            terms: Terms::default(),
            rows: Rows::default(),
            gathering: Gathering::default(),
            answering: Answering::default(),
            reply: None,
        })
    }

    /// Takes the body of a request.
    pub(crate) fn decode(&mut self, shard: &Shard, ctx: &RequestContext, body: Bytes) -> Result<(), HandlerError> {
        let version = ctx.api_version;
        let request = FetchRequest::decode_into(&body, version, &mut self.asked.wanted, &mut self.asked.forgotten);
        let request = request.as_ref().map_err(|error| HandlerError::close(format!("malformed Fetch: {error}")))?;
        ctx.mark(Stage::Decode);
        self.terms = terms(shard, ctx, request, body.len());
        self.pace = PolledPace::default();
        self.epoch = if version >= SESSION_VERSION_MIN { request.session_epoch } else { FINAL_EPOCH };
        match self.begin_session(shard, ctx, request.session_id) {
            Ok(context) => {
                self.first_image = (context == FetchContext::Full).then(|| shard.image());
                self.context = context;
                self.begin_asking(shard, ctx, request, body);
                self.step = Step::Asking;
            }
            Err(error) => {
                self.asked.clear();
                self.refuse(ctx, error);
                self.step = Step::Done { is_kept: true };
            }
        }
        Ok(())
    }

    #[inline]
    fn begin_session(&self, shard: &Shard, ctx: &RequestContext, session_id: i32) -> Result<FetchContext, SessionError> {
        let sessions = &mut *shard.sessions.borrow_mut();
        // Another user's session does not exist for this one.
        let is_own = shard.authorizer.borrow().mode == Mode::Off || sessions.is_open_to(session_id, ctx.principal().name());
        // Only a session that goes on notes the time.
        let now_ms = if self.epoch > 0 { time::now_ms() } else { 0 };
        sessions.begin(if is_own { session_id } else { 0 }, self.epoch, ctx.api_version >= TOPIC_ID_VERSION_MIN, now_ms)
    }

    /// When it has to be polled without a wake-up, on the clock of `monotonic_us`. It also has to be when the broker stops.
    #[inline]
    pub(crate) fn deadline_us(&self) -> u64 {
        if self.gathering.is_parked() { self.terms.deadline_us } else { u64::MAX }
    }

    /// Goes as far as it can.
    #[inline]
    pub(crate) fn poll(&mut self, shard: &Rc<Shard>, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<Result<(), HandlerError>> {
        if matches!(self.step, Step::Asking | Step::Authorizing) {
            ready!(self.poll_request(shard, ctx, cx));
        }
        if matches!(self.step, Step::Gathering) {
            ready!(self.gather(shard, ctx, cx))?;
            self.step = Step::Gathered;
        }
        self.poll_answer(shard, ctx, cx)
    }

    #[inline(never)]
    fn poll_request(&mut self, shard: &Rc<Shard>, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            self.step = match self.step {
                Step::Asking => match ready!(self.ask(shard, ctx, cx)) {
                    Ok(()) if self.has_rights_to_check(shard) => Step::Authorizing,
                    Ok(()) => Step::Gathering,
                    Err(error) => {
                        self.refuse(ctx, error);
                        Step::Done { is_kept: false }
                    }
                },
                Step::Authorizing => ready!(self.authorize(shard, ctx, cx).map(|()| Step::Gathering)),
                _ => return Poll::Ready(()),
            };
            self.at = 0;
        }
    }

    #[inline(never)]
    fn poll_answer(&mut self, shard: &Rc<Shard>, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<Result<(), HandlerError>> {
        loop {
            self.step = match self.step {
                Step::Asking | Step::Authorizing | Step::Gathering => unreachable!("a fetch is answered at {:?}", self.step),
                Step::Gathered => {
                    self.locate_time(shard, ctx);
                    if self.may_have_lost_rights(shard) { Step::Widening } else { self.first_of_answer(shard, ctx) }
                }
                Step::Widening => ready!(self.widen(shard, cx).map(|()| Step::Reauthorizing)),
                Step::Reauthorizing => {
                    ready!(self.authorize(shard, ctx, cx));
                    self.first_of_answer(shard, ctx)
                }
                Step::Telling => ready!(self.tell_session(shard, ctx, cx).map(|()| Step::Encoding)),
                Step::Encoding => ready!(self.encode(shard, ctx, cx).map(|()| self.first_after_answer(true))),
                Step::Settling { was_told } => ready!(self.settle(shard, was_told, cx)).map(|()| Step::Done { is_kept: true })?,
                Step::Done { .. } => return Poll::Ready(Ok(())),
            };
            self.at = 0;
        }
    }

    #[inline]
    fn first_of_answer(&mut self, shard: &Shard, ctx: &RequestContext) -> Step {
        if shard.quotas.active() && throttled(shard, ctx, &self.rows.all) {
            // No records and no new session; an existing session is not changed.
            self.answer_without_topics(ctx, ErrorCode::None, self.rows.session_id.unwrap_or(0));
            return self.first_after_answer(false);
        }
        self.begin_telling(shard, ctx)
    }

    #[inline]
    fn first_after_answer(&self, was_told: bool) -> Step {
        let subscription = &self.subscription;
        let is_bounded =
            subscription.session.is_some_and(|(id, _)| id != 0) || subscription.entries.len() <= limits::WATCHED_PARTITIONS_MAX;
        if is_bounded && !subscription.is_mostly_empty() { Step::Settling { was_told } } else { Step::Done { is_kept: false } }
    }

    #[cold]
    fn refuse(&mut self, ctx: &RequestContext, error: SessionError) {
        let code = match error {
            SessionError::IdNotFound => ErrorCode::FetchSessionIdNotFound,
            SessionError::InvalidEpoch => ErrorCode::InvalidFetchSessionEpoch,
            SessionError::TopicIdMix => ErrorCode::FetchSessionTopicIdError,
        };
        self.answer_without_topics(ctx, code, 0);
    }

    /// The response of a request that is ready. The rest is left to the connection's next fetch.
    #[inline]
    pub(crate) fn reply(mut self: Box<Self>, ctx: &RequestContext, throttle_ms: u64) -> Result<Box<Reply>, HandlerError> {
        let mut reply = self.reply.take().expect("the request is ready");
        if throttle_ms > 0 {
            // It is the first field.
            let field = i32::try_from(throttle_ms).unwrap_or(i32::MAX).to_be_bytes();
            reply.fields[Reply::head_bytes(ApiKey::Fetch, ctx)..][..field.len()].copy_from_slice(&field);
        }
        reply.seal(ApiKey::Fetch, ctx)?;
        if self.step == (Step::Done { is_kept: true }) {
            self.rows.clear();
            self.first_image = None;
            ctx.connection.fetched.replace(Some((ctx.received_at, self)));
        }
        Ok(reply)
    }

    /// Lets the partition whose records have waited longest, or else has most, stand for the request.
    #[inline]
    fn locate_time(&self, shard: &Shard, ctx: &RequestContext) {
        let (mut heaviest, mut most, mut disk_us) = (None, (0, 0), 0);
        for Row { target, owner, fetched, .. } in &self.rows.all {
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

/// Handles a fetch request for a caller without a connection.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let (mut fetching, mut parking) = (Fetching::of(shard, ctx), Parking::new(shard));
    fetching.decode(shard, ctx, body)?;
    poll_fn(|cx| {
        let polled = fetching.poll(shard, ctx, cx);
        parking.wake_at_stop(cx.waker());
        parking.wake_by(fetching.deadline_us(), cx.waker());
        polled
    })
    .await?;
    Ok(fetching.reply(ctx, 0)?.into_body(ApiKey::Fetch, ctx))
}

#[inline]
fn terms(shard: &Shard, ctx: &RequestContext, request: &FetchRequest, request_bytes: usize) -> Terms {
    let mut max_bytes = request.max_bytes.clamp(0, shard.config.fetch_max_bytes);
    if shard.quotas.active() {
        let most = shard.quotas.fetch_bytes_max(ctx.quota_client());
        max_bytes = max_bytes.min(i32::try_from(most).unwrap_or(i32::MAX));
    }
    let wait_ms = if request_bytes > limits::PATIENT_FETCH_BYTES_MAX { request.max_wait_ms.min(500) } else { request.max_wait_ms };
    Terms { min_bytes: request.min_bytes.min(max_bytes), max_bytes, deadline_us: ctx.marked_us() + wait_ms.max(0) as u64 * 1000 }
}

/// Counts the bytes of the response and the time of the request; true if the quota requires to withhold the records (KIP-219).
fn throttled(shard: &Shard, ctx: &RequestContext, rows: &[Row]) -> bool {
    let worked_ns = ctx.track.take_worked_ns();
    let worked_ms = if worked_ns > 0 { shard.quotas.worked(ctx.quota_client(), worked_ns) } else { 0 };
    // What is not sent does not count.
    let bytes = if worked_ms > 0 { 0 } else { rows.iter().map(|row| row.fetched.bytes).sum() };
    let fetched = shard.quotas.fetched(ctx.quota_client(), bytes);
    ctx.track.throttle(fetched.throttle_ms.max(worked_ms));
    fetched.withheld || worked_ms > 0
}
