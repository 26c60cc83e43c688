//! What a fetch has besides its stage and the subscription: the state of one request, and the buffers that requests reuse.
//!
//! A new field belongs in [`RequestState`], where it needs no reset. Only what allocates belongs in [`Buffers`].

use std::sync::Arc;

use coreline_wire::ids::PartitionIndex;
use coreline_wire::message::fetch::FetchRequest;

use super::apply::RequestBody;
use super::rows::Rows;
use crate::fetch_session::{FetchContext, FetchWant};
use crate::handler::listed::Listed;
use crate::handler::other_replicas::NamedLeaders;
use crate::limits;
use crate::metadata::MetadataImage;
use crate::metrics::shard::Held;
use crate::request::RequestContext;
use crate::request::reply::Reply;
use crate::runtime::mesh::MeshError;
use crate::runtime::watchdog::Pulse;
use crate::runtime::yield_budget::PolledPace;
use crate::shard::Shard;
use crate::shard::ask::Answers;
use crate::spare::BoxedFuture;

/// Longest wait of a request that is larger than [`limits::PATIENT_FETCH_BYTES_MAX`].
const LARGE_REQUEST_WAIT_MS_MAX: i32 = 500;

/// The state of one request. The next request replaces it whole, so keep it small.
#[derive(Default)]
pub(super) struct RequestState {
    pub(super) limits: FetchLimits,
    pub(super) pace: PolledPace,
    pub(super) body: RequestBody,
    /// The session epoch that the request has sent.
    pub(super) session_epoch: i32,
    /// Whether the request begins a session, continues one, or has none.
    pub(super) context: FetchContext,
    /// For a request that begins a session: the metadata at its arrival, which have the names of its topics.
    pub(super) first_image: Option<Arc<MetadataImage>>,
    /// Nothing that the subscription knows of its partitions counts any more, so all of them are resolved and read again.
    pub(super) doubts_all: bool,
    /// The request will not wait any more.
    pub(super) is_wait_over: bool,
    /// Records that were read have been refused, so their share of `max_bytes` is free again.
    pub(super) has_freed_room: bool,
    /// It has exchanged a message with another shard.
    pub(super) has_crossed: bool,
    /// The read of the rows with a grant, on all their shards at once.
    pub(super) reading: Option<BoxedFuture<Result<Answers, MeshError>>>,
    /// While it is parked: its count among the delayed operations, and what `RequestContext::end_park` needs.
    pub(super) parked: Option<(Held, Option<Arc<Pulse>>)>,
    /// The response, from the time that its first field is written.
    pub(super) reply: Option<Box<Reply>>,
}

/// When a fetch is answered, and with how much. `min_bytes <= max_bytes`.
#[derive(Clone, Copy, Default)]
pub(super) struct FetchLimits {
    pub(super) min_bytes: i32,
    pub(super) max_bytes: i32,
    /// On the clock of `monotonic_us`.
    pub(super) deadline_us: u64,
}

/// The lists that each request fills. The stage that uses one last empties it, and keeps its memory.
#[derive(Default)]
pub(super) struct Buffers {
    /// The partitions that the request names, until `ApplyRequest` ends.
    pub(super) wanted: Listed<(PartitionIndex, FetchWant)>,
    /// The partitions that it removes from its session, equally long.
    pub(super) forgotten: Listed<PartitionIndex>,
    /// The partitions that are read, until the response is taken.
    pub(super) rows: Rows,
    /// The leaders that the response names, until `Encode` ends.
    pub(super) leaders: NamedLeaders,
}

impl RequestState {
    /// Whether it keeps no memory, message or count alive.
    pub(super) fn holds_nothing(&self) -> bool {
        self.body.is_released() && self.first_image.is_none() && self.reading.is_none() && self.parked.is_none() && self.reply.is_none()
    }
}

impl FetchLimits {
    /// What the request asks for, within the broker's settings and the client's quota.
    #[inline]
    pub(super) fn of(shard: &Shard, ctx: &RequestContext, request: &FetchRequest, request_bytes: usize) -> FetchLimits {
        let mut max_bytes = request.max_bytes.clamp(0, shard.config.fetch_max_bytes);
        if shard.quotas.active() {
            let most = shard.quotas.fetch_bytes_max(shard.fetching_client(ctx));
            max_bytes = max_bytes.min(i32::try_from(most).unwrap_or(i32::MAX));
        }
        let is_large = request_bytes > limits::PATIENT_FETCH_BYTES_MAX;
        let wait_ms = if is_large { request.max_wait_ms.min(LARGE_REQUEST_WAIT_MS_MAX) } else { request.max_wait_ms };
        FetchLimits { min_bytes: request.min_bytes.min(max_bytes), max_bytes, deadline_us: ctx.marked_us() + wait_ms.max(0) as u64 * 1000 }
    }
}

impl Buffers {
    /// Asserted at the end of each fetch.
    pub(super) fn are_empty(&self) -> bool {
        // Without `..`, so that a new buffer does not compile until it is checked here.
        let Buffers { wanted, forgotten, rows, leaders } = self;
        is_empty(wanted) && is_empty(forgotten) && rows.all.is_empty() && leaders.is_empty()
    }
}

fn is_empty<R>(Listed { topics, rows }: &Listed<R>) -> bool {
    topics.is_empty() && rows.is_empty()
}
