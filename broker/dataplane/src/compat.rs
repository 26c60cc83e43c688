//! Released public items that the broker itself no longer calls. No request passes through this file.
//!
//! Each is exported at its released path, which its section names. Add nothing here that the broker needs.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use coreline_storage::Store;
use coreline_storage::io::Disk;
use coreline_wire::api::ApiKey;
use coreline_wire::ids::Offset;
use coreline_wire::message::flexible::Flexible;

use self::wake_on_any::WakeOnAny;
use crate::dispatch;
use crate::fetch_session::{FetchKey, SessionCache};
use crate::handler::fetch::{Fetching, Parking};
use crate::handler::produce::Producing;
use crate::net::quota::{ConnectionPermit, ConnectionQuota};
use crate::partition::append::ProduceOptions;
use crate::partition::append_order::Sender;
use crate::partition::appending::Appending;
use crate::partition::claim::Claim;
use crate::partition::fetch::{self, check_source, inspected};
use crate::partition::messages::{Acks, Appender, Ends, FetchPart, Fetched, Grant, ProducePart, Produced};
use crate::partition::watch::{Signal, Watching};
use crate::partition::watch_list::{Change, current_watermark, watermark};
use crate::partition::{Partition, PartitionManager};
use crate::request::{Begun, HandlerResult, RequestContext, Response};
use crate::runtime::clock::Alarm;
use crate::runtime::yield_budget::Pace;
use crate::shard::Shard;
use crate::spare::List;
use crate::stage::StageStamps;

// `dispatch::begin`

/// Starts a request; when this returns, its ordered part is complete. Only Produce has one.
pub async fn begin_request(shard: &Rc<Shard>, api: ApiKey, ctx: RequestContext, body: Bytes) -> Begun {
    let shard = Rc::clone(shard);
    match api {
        ApiKey::Produce => begin_produce(&shard, ctx, body).await,
        ApiKey::Fetch => Begun::pending(async move { handle_fetch(&shard, &ctx, body).await }),
        _ => dispatch::begin_other(&shard, api, ctx, body),
    }
}

// `handler::produce::begin`

/// Runs the ordered part of a Produce request, and returns the rest as a future. It is for callers without a connection.
pub async fn begin_produce(shard: &Rc<Shard>, ctx: RequestContext, body: Bytes) -> Begun {
    let (shard, mut producing) = (Rc::clone(shard), Box::new(Producing::new(shard)));
    if let Err(error) = producing.decode(&shard, &ctx, body, false) {
        return Begun::Done(Err(error));
    }
    let ordered = poll_fn(|cx| match producing.poll(&shard, &ctx, cx) {
        Poll::Pending if producing.is_in_order() => Poll::Ready(Ok(())),
        polled => polled,
    });
    if let Err(error) = ordered.await {
        return Begun::Done(Err(error));
    }
    Begun::pending(async move {
        let mut alarm = Alarm::default();
        let rest = poll_fn(|cx| {
            let polled = producing.poll(&shard, &ctx, cx);
            alarm.wake_by(producing.deadline_us(), cx.waker());
            polled
        });
        rest.await?;
        Ok(producing.reply(&shard, &ctx, 0)?.into_body(ApiKey::Produce, &ctx))
    })
}

// `partition::append`

/// The earlier name of [`ProduceOptions`].
#[deprecated(note = "use `ProduceOptions`")]
pub type Terms = ProduceOptions;

/// Appends each part and waits as `acks` requires. The answers have the order of the parts.
#[deprecated(note = "send `PartitionRequest::Produce`")]
pub async fn produce<D: Disk>(
    partitions: &PartitionManager<D>,
    parts: List<ProducePart>,
    acks: Acks,
    timeout_ms: i32,
    appender: Appender,
    claim: Option<&Claim>,
    stamps: &mut StageStamps,
) -> List<Produced> {
    let options = ProduceOptions { acks, timeout_ms, appender, claim: claim.cloned().map(Arc::new) };
    let (produced, after) = Appending::of(options, Sender::Broker, stamps, parts).run(partitions, None).await;
    *stamps = after;
    produced
}

// `net::quota`

/// The earlier name of [`ConnectionPermit`].
#[deprecated(note = "use `ConnectionPermit`")]
pub type ConnectionPlace = ConnectionPermit;

impl ConnectionQuota {
    /// The earlier name of [`ConnectionQuota::free_permit`].
    #[deprecated(note = "use `free_permit`")]
    pub fn free_place(self: &Arc<Self>) -> Option<ConnectionPermit> {
        self.free_permit()
    }

    /// The earlier name of [`ConnectionQuota::permit`].
    #[deprecated(note = "use `permit`")]
    pub async fn place(self: &Arc<Self>) -> ConnectionPermit {
        self.permit().await
    }
}

// `request`

/// The earlier name of [`crate::request::order`].
pub mod turn {
    pub use crate::request::order::{RequestKind, Unanswered};
}

// `limits`

/// Most bytes of requests in flight per shard on a large host.
#[deprecated(note = "this is the setting `request.memory.bytes`")]
pub const SHARD_REQUEST_BYTES_MAX: usize = 512 * 1024 * 1024;

// `handler::fetch::handle`

/// Handles a fetch request for a caller without a connection.
pub async fn handle_fetch(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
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

// `handler::codec`

/// Encodes a response body in the version of its request, with a codec of the wire crate.
pub fn encode_flexible(ctx: &RequestContext, response: &impl Flexible) -> Response {
    Response::Frame(Bytes::from(response.encoded(ctx.api_version)).into())
}

// `partition::watch`

/// Waits for news, and returns the records of all parts that are in memory. Never ends if the news come between two fetches.
pub async fn watch<D: Disk>(
    partitions: &PartitionManager<D>,
    parts: &[(FetchPart, Ends)],
    signal: &Arc<Signal>,
    max_bytes: i32,
) -> List<Fetched> {
    let changes = parts.iter().enumerate().map(|(place, entry)| Change { place, entry: Some(*entry) }).collect();
    let mut watching = Watching::begin(partitions, Arc::default(), changes, Arc::clone(signal));
    poll_fn(|cx| watching.poll_news(partitions, cx)).await;
    fetch::read_granted(partitions, parts.iter().map(|(part, _)| (part, Grant::Memory)), max_bytes).await
}

impl Signal {
    /// Marks the start or the end of a fetch. False if the watch is of no more use.
    pub fn set_awaited(&self, is_awaited: bool) -> bool {
        if is_awaited { self.mark_awaited() } else { self.mark_idle() }
    }
}

// `partition::fetch`

/// True if a read would bring records, an error, another place to read from, or offsets that the client was not told. Reads nothing.
#[deprecated(note = "the owner shards watch the partitions of a consumer")]
pub async fn has_news<D: Disk>(partitions: &PartitionManager<D>, parts: &[(FetchPart, Told)]) -> bool {
    parts.iter().any(|(part, told)| {
        let Ok(f) = partitions.get(part.partition).map(|partition| inspected(&partition, part)) else { return true };
        let end = if part.committed_only { f.last_stable_offset } else { f.high_watermark };
        let is_quiet = f.error.is_ok() && part.want.fetch_offset >= end && f.diverging.is_none() && f.preferred_replica.is_none();
        !is_quiet || *told != (Told { high_watermark: f.high_watermark, log_start_offset: f.log_start_offset })
    })
}

/// Waits until one of the partitions reaches the high watermark given for it, gets another leader or is deleted. A reader of
/// committed records sleeps on while only records of open transactions come.
#[deprecated(note = "a consumer waits in a watch list")]
pub async fn wait<D: Disk>(partitions: &PartitionManager<D>, parts: impl Iterator<Item = (FetchPart, Offset)>) {
    let mut pace = Pace::new();
    let moved = WakeOnAny::default();
    let mut watched = List::default();
    for (part, at_least) in parts {
        match partitions.get(part.partition) {
            Ok(partition) if partition.high_watermark.get() < at_least && check_source(&partition, &part).is_ok() => {
                let mark = current_watermark(&partition, part.committed_only);
                // The last stable offset has not moved since the reader's last look, because the high watermark has not.
                let key = mark.watch(if part.committed_only { mark.get().next() } else { at_least }, moved.waker());
                watched.push(Watched { partition, committed_only: part.committed_only, key });
            }
            _ => moved.waker().wake(),
        }
        if moved.has_come() {
            break;
        }
        pace.step().await;
    }
    moved.come().await;
    for _ in watched {
        pace.step().await;
    }
}

/// A wait for the high watermark or the last stable offset of a partition. Dropping it ends the wait.
struct Watched<D: Disk> {
    partition: Rc<Partition<D>>,
    committed_only: bool,
    key: u64,
}

impl<D: Disk> Drop for Watched<D> {
    fn drop(&mut self) {
        watermark(&self.partition, self.committed_only).unwatch(self.key);
    }
}

// `partition::manager`

impl<D: Disk> PartitionManager<D> {
    /// The shard's store on the first disk.
    #[deprecated(note = "a partition may be on another disk: use `stores`")]
    pub fn store(&self) -> &Store<D> {
        self.stores().first()
    }
}

// `fetch_session`

/// Each so many requests of a session read all its partitions, so that a quick shard cannot keep the records of a slow one waiting.
const READS_ALL_EVERY: i32 = 32;

/// What the responses of a session have said about a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Told {
    /// `Offset::NONE` before the first response and after an error.
    pub high_watermark: Offset,
    /// Log start offset.
    pub log_start_offset: Offset,
}

impl SessionCache {
    /// True if the current request of a session will probably have to wait for records.
    #[deprecated(note = "the owner shards watch the partitions of a consumer")]
    pub fn is_at_end(&self, session_id: i32) -> bool {
        self.sessions.get(&session_id).is_some_and(|session| session.is_at_end && session.epoch % READS_ALL_EVERY != 0)
    }

    /// Notes whether the current request of a session has found no records at first.
    #[deprecated(note = "the owner shards watch the partitions of a consumer")]
    pub fn set_at_end(&mut self, session_id: i32, is_at_end: bool) {
        self.sessions.get_mut(&session_id).into_iter().for_each(|session| session.is_at_end = is_at_end);
    }

    /// What the client knows of a partition.
    #[deprecated(note = "the owner shards watch the partitions of a consumer")]
    pub fn told(&self, session_id: i32, key: &FetchKey) -> Told {
        let entry = self.sessions.get(&session_id).and_then(|session| session.entries.get(key));
        let (high_watermark, log_start_offset) = entry.map_or((Offset::NONE, Offset::NONE), |e| (e.high_watermark, e.log_start_offset));
        Told { high_watermark, log_start_offset }
    }
}

// `purgatory`

/// Waits until any of very many events. They share one waker, so the cost of a wake-up does not depend on their number.
pub mod wake_on_any {
    use std::future::poll_fn;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::{Poll, Wake, Waker};

    use futures_util::task::AtomicWaker;

    use crate::spare;

    /// An event that any of its wakers triggers once.
    #[derive(Debug)]
    pub struct WakeOnAny(Arc<Event>);

    #[derive(Debug, Default)]
    struct Event {
        come: AtomicBool,
        task: AtomicWaker,
    }

    impl Default for WakeOnAny {
        fn default() -> Self {
            let event = spare::take::<Arc<Event>>().filter(|event| Arc::strong_count(event) == 1).unwrap_or_default();
            event.come.store(false, Ordering::Release);
            WakeOnAny(event)
        }
    }

    impl WakeOnAny {
        /// A waker that triggers the event.
        pub fn waker(&self) -> Waker {
            Waker::from(Arc::clone(&self.0))
        }

        /// Whether the event was triggered.
        pub fn has_come(&self) -> bool {
            self.0.come.load(Ordering::Acquire)
        }

        /// Waits for the event.
        pub async fn come(&self) {
            poll_fn(|cx| {
                self.0.task.register(cx.waker());
                if self.has_come() { Poll::Ready(()) } else { Poll::Pending }
            })
            .await;
        }
    }

    impl Drop for WakeOnAny {
        fn drop(&mut self) {
            self.0.task.take();
            spare::keep(Arc::clone(&self.0));
        }
    }

    impl Wake for Event {
        fn wake(self: Arc<Self>) {
            self.come.store(true, Ordering::Release);
            self.task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use crate::purgatory::WakeOnAny;

    #[test]
    fn any_of_its_own_wakers_ends_the_wait_and_none_of_an_earlier_one() {
        let earlier = WakeOnAny::default().waker();
        let event = WakeOnAny::default();
        let wakers = [event.waker(), event.waker()];
        earlier.wake();
        assert_eq!(event.come().now_or_never(), None);
        wakers[1].wake_by_ref();
        assert_eq!(event.come().now_or_never(), Some(()));
        drop((wakers, event));
        assert!(!WakeOnAny::default().has_come());
    }
}
