//! ShareFetch (key 78, v1-2): a member of a share group acknowledges records and acquires new ones (KIP-932).
//!
//! - v2: `record_limit` (KIP-1206), and renewal of locks, with which a request fetches nothing (KIP-1222)
//!
//! The acknowledgements are stored while the fetch runs, and the response waits for both. It lists the partitions that have records, errors
//! or acknowledgements. As in Kafka, membership is not checked. Diverges: a group needs no heartbeat before its first fetch, and records
//! that a quota withholds are available again at once.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::BrokerId;
use coreline_wire::message::share::{
    Acknowledgement, CLOSING_EPOCH, FetchLimits, OPENING_EPOCH, Outcome, RECORD_LIMIT, SharePartition, ShareRequest, ShareResponse,
};
use coreline_wire::primitive::MAX_STRING_BYTES;
use coreline_wire::{TopicId, TopicPartition};

use super::other_replicas::NamedLeaders;
use crate::coordinator::share::acknowledge::Verdicts;
use crate::coordinator::share::session::{Change, PARTITIONS_MAX, Turn};
use crate::error::HandlerError;
use crate::limits;
use crate::metadata::{MetadataImage, feature};
use crate::metrics::clients::TopicRef;
use crate::partition::messages::CurrentLeader;
use crate::planted::planted;
use crate::request::{Chunk, HandlerResult, RequestContext, Response};
use crate::runtime::clock;
use crate::security::gate::Gate;
use crate::shard::Shard;
use crate::shard::share::fetch::Visit;
use crate::shard::share::{self, session};
use crate::spare::{self, List};
use crate::stage::Stage;

/// As in Kafka: a UUID with its hyphens.
const MEMBER_ID_CHARS_MAX: usize = 36;
/// How long a response with nothing but errors is held back, because clients retry at once.
const ERROR_PAUSE_MS: i32 = 50;
/// Enough for the fields of a response, or of a partition with one range.
const ROW_BYTES: usize = 64;

/// Handles a ShareFetch.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    serve(ApiKey::ShareFetch, shard, ctx, body).await
}

/// Handles a ShareFetch or a ShareAcknowledge.
pub(super) async fn serve(api: ApiKey, shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let mut request =
        ShareRequest::decode(api, &body, ctx.api_version).map_err(|e| HandlerError::close(format!("malformed {api}: {e}")))?;
    if body.len() > limits::PATIENT_FETCH_BYTES_MAX {
        request.limits.max_wait_ms = request.limits.max_wait_ms.min(500);
    }
    drop(body);
    ctx.mark(Stage::Decode);
    let response = match enter(api, shard, ctx, &request).await {
        Ok(turn) => in_session(api, &Visit { shard, ctx, member: &turn.member }, request, &turn).await?,
        Err(refusal) => {
            if refusal.error == ErrorCode::ShareSessionLimitReached {
                pause(shard, ctx, request.limits.max_wait_ms).await;
            }
            shard.metrics.error(refusal.error.code());
            ctx.connection.meter.refused(api, refusal.error, None);
            ShareResponse::of(refusal)
        }
    };
    let (mut chunks, fields) = (List::default(), spare::buffer(ROW_BYTES * (1 + response.partitions.len())));
    response.encode(api, ctx.api_version, fields, |bytes| chunks.push(Chunk::Bytes(bytes)));
    Ok(Response::Chunks(chunks))
}

/// Checks the request as a whole, and takes its turn in its session.
async fn enter(api: ApiKey, shard: &Shard, ctx: &RequestContext, request: &ShareRequest) -> Result<Turn, Outcome> {
    let invalid = |why: &str| Outcome::new(ErrorCode::InvalidRequest, why);
    if !shard.image().has_level(feature::SHARE, 1) {
        return Err(Outcome::new(ErrorCode::UnsupportedVersion, "share groups need the feature share.version, and all nodes upgraded"));
    }
    let group = request.group_id.as_deref().filter(|group| (1..=MAX_STRING_BYTES).contains(&group.len()));
    let group = group.ok_or_else(|| invalid("the group id must have 1 to 32767 bytes"))?;
    if !shard.gate(ctx).group(group) {
        return Err(ErrorCode::GroupAuthorizationFailed.into());
    }
    let member = request.member_id.as_deref().filter(|member| (1..=MEMBER_ID_CHARS_MAX).contains(&member.chars().count()));
    let name = (group, member.ok_or_else(|| invalid("the member id must have 1 to 36 characters"))?);
    let (limits, epoch, is_fetch) = (request.limits, request.session_epoch, api == ApiKey::ShareFetch);
    if request.renews && [limits.max_wait_ms, limits.min_bytes, limits.max_bytes, limits.max_records] != [0; 4] {
        return Err(invalid("with IsRenewAck, MaxWaitMs, MinBytes, MaxBytes and MaxRecords must be 0"));
    }
    if !(0..=RECORD_LIMIT).contains(&limits.acquire_mode) {
        return Err(invalid("ShareAcquireMode must be 0 or 1"));
    }
    if request.partitions.len().max(request.forgotten.len()) > PARTITIONS_MAX {
        return Err(invalid(&format!("a request may name at most {PARTITIONS_MAX} partitions")));
    }
    let wanted = request.partitions.iter().filter(|_| is_fetch).map(|(id, _)| *id).collect();
    let change = Change { epoch, wanted, forgotten: forgotten(ctx, request), fetches: limits.max_records > 0 };
    match epoch {
        OPENING_EPOCH if !is_fetch => Err(Outcome::new(ErrorCode::InvalidShareSessionEpoch, "only a ShareFetch opens a share session")),
        OPENING_EPOCH if request.partitions.iter().any(|(_, list)| !list.is_empty()) => {
            Err(invalid("the request that opens a share session cannot acknowledge records"))
        }
        OPENING_EPOCH => Box::pin(session::open(shard, name, ctx.connection.id, &change)).await,
        _ => session::resume(shard, name, &change).await,
    }
}

/// The partitions that leave the session.
///
/// After an undelete, librdkafka forgets its old handle of a partition and adds the new one in the same request. By Kafka's rule the
/// partition would leave, and the consumer would get no more records. librdkafka adds with an entry that has no acknowledgements.
fn forgotten(ctx: &RequestContext, request: &ShareRequest) -> Vec<TopicPartition> {
    if request.forgotten.is_empty() || !ctx.uses_librdkafka() {
        return request.forgotten.clone();
    }
    let added = BTreeSet::from_iter(request.partitions.iter().filter(|(_, list)| list.is_empty()).map(|(id, _)| id));
    request.forgotten.iter().filter(|id| !added.contains(id)).copied().collect()
}

async fn in_session(api: ApiKey, visit: &Visit<'_>, request: ShareRequest, turn: &Turn) -> Result<ShareResponse, HandlerError> {
    let (shard, ctx, limits, epoch) = (visit.shard, visit.ctx, request.limits, request.session_epoch);
    let (mut rows, mut access) = (Rows::default(), Access::new(shard, ctx));
    let acknowledged = visit.acknowledge(verdicts(api, request, &mut access, &mut rows)).await?;
    if epoch == CLOSING_EPOCH {
        session::release(shard, Arc::clone(visit.member)).await;
    }
    if !turn.added.is_empty() {
        let added: Vec<_> = turn.added.iter().copied().filter(|id| access.check(rows.of(*id).id).is_ok()).collect();
        visit.join(&added).await?;
    }
    if limits.max_records > 0 && limits.max_bytes > 0 {
        fetch(visit, turn, limits, &mut access, &mut rows).await?;
    }
    ctx.mark(Stage::Validate);
    for (id, outcome) in acknowledged.await? {
        rows.of(id).acknowledged = outcome;
    }
    ctx.mark(Stage::CoordinatorWait);
    let (mut partitions, mut leaders, image) = (Vec::from_iter(rows.0.into_values()), NamedLeaders::default(), shard.image());
    for row in &mut partitions {
        let errors = [row.fetched.error, row.acknowledged.error];
        for error in errors.into_iter().filter(|error| !error.is_ok()) {
            shard.metrics.error(error.code());
            ctx.connection.meter.refused(api, error, Some(TopicRef::Id(row.id.topic)));
        }
        if !row.records.is_empty() {
            let bytes = row.record_bytes() as u64;
            shard.metrics.fetched(row.id.topic, bytes);
            ctx.connection.meter.fetched(row.id.topic, bytes);
        }
        if errors.iter().any(|error| matches!(error, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch))
            && image.standby().is_none()
            && let Some(now) = image.partition(row.id).filter(|now| ![BrokerId::NONE, shard.node_id()].contains(&now.leader))
        {
            row.current_leader = leaders.name(CurrentLeader { id: now.leader, epoch: now.leader_epoch });
        }
    }
    let lock_timeout_ms = share::terms(shard, &visit.member.group).rules.lock_ms;
    Ok(ShareResponse { lock_timeout_ms, partitions, node_endpoints: leaders.endpoints(shard, ctx), ..ShareResponse::of(Outcome::OK) })
}

/// The acknowledgements that are well-formed and allowed. The others get their error.
fn verdicts(api: ApiKey, request: ShareRequest, access: &mut Access<'_>, rows: &mut Rows) -> Vec<(TopicPartition, Verdicts)> {
    let mut lists: BTreeMap<TopicPartition, Vec<Acknowledgement>> = BTreeMap::new();
    for (id, list) in request.partitions.into_iter().filter(|(_, list)| api == ApiKey::ShareAcknowledge || !list.is_empty()) {
        lists.entry(id).or_default().extend(list);
    }
    let mut parts = Vec::with_capacity(lists.len());
    for (id, list) in lists {
        // Kafka's order of the checks.
        match (access.check(id), Verdicts::parse(&list, request.renews)) {
            (Err(error @ ErrorCode::UnknownTopicId), _) | (Err(error), Ok(_)) => rows.of(id).acknowledged = error.into(),
            (_, Err(malformed)) => rows.of(id).acknowledged = malformed,
            (Ok(()), Ok(_)) if list.is_empty() => _ = rows.of(id),
            (Ok(()), Ok(verdicts)) => parts.push((id, verdicts)),
        }
    }
    parts
}

async fn fetch(
    visit: &Visit<'_>,
    turn: &Turn,
    mut limits: FetchLimits,
    access: &mut Access<'_>,
    rows: &mut Rows,
) -> Result<(), HandlerError> {
    let (shard, ctx) = (visit.shard, visit.ctx);
    let is_readable = |id: &TopicPartition| access.check(*id).map_err(|error| rows.of(*id).fetched = error.into()).is_ok();
    let mut partitions: Vec<_> = turn.partitions.iter().copied().filter(is_readable).collect();
    // Members start at different partitions, too.
    let first = (turn.fetches + (visit.member.holder.0 >> 16) as usize).checked_rem(partitions.len());
    partitions.rotate_left(first.filter(|_| !planted!(FirstSharePartitionFixed)).unwrap_or(0));
    limits.max_bytes = limits.max_bytes.min(shard.config.fetch_max_bytes).min(limits::SHARE_FETCH_BYTES_MAX);
    if shard.quotas.active() {
        limits.max_bytes = limits.max_bytes.min(i32::try_from(shard.quotas.fetch_bytes_max(ctx.quota_client())).unwrap_or(i32::MAX).max(1));
    }
    let mut answers = visit.acquire(&partitions, limits).await?;
    let bytes: usize = answers.iter().map(SharePartition::record_bytes).sum();
    let quota = if shard.quotas.active() { shard.quotas.fetched(ctx.quota_client(), bytes as u64) } else { Default::default() };
    ctx.track.throttle(quota.throttle_ms);
    // A right may have ended during the wait.
    let mut now = Some(Access::new(shard, ctx)).filter(|now| now.gate.is_on() && !now.gate.is_same(&access.gate));
    let is_withheld = quota.withheld || now.as_ref().is_some_and(|now| !now.gate.group(&visit.member.group));
    for answer in &mut answers {
        if is_withheld || now.as_mut().is_some_and(|now| now.check(answer.id).is_err()) {
            visit.undo(answer).await?;
        }
    }
    if bytes == 0 && (!answers.is_empty() || partitions.is_empty() && !turn.partitions.is_empty()) {
        pause(shard, ctx, limits.max_wait_ms.min(ERROR_PAUSE_MS)).await;
    }
    for SharePartition { id, fetched, records, acquired, .. } in answers {
        let row = rows.of(id);
        (row.fetched, row.records, row.acquired) = (fetched, records, acquired);
    }
    Ok(())
}

async fn pause(shard: &Shard, ctx: &RequestContext, ms: i32) {
    ctx.parked(clock::within(Duration::from_millis(ms.max(0) as u64), shard.stopping.at_least(1))).await;
}

/// The partitions of a response.
#[derive(Default)]
struct Rows(BTreeMap<TopicPartition, SharePartition>);

impl Rows {
    fn of(&mut self, id: TopicPartition) -> &mut SharePartition {
        self.0.entry(id).or_insert_with(|| SharePartition::new(id))
    }
}

/// Checks that partitions exist and may be read.
struct Access<'a> {
    gate: Gate<'a>,
    image: Arc<MetadataImage>,
    /// The last topic, with its number of partitions or its error.
    last: Option<(TopicId, Result<usize, ErrorCode>)>,
}

impl<'a> Access<'a> {
    fn new(shard: &Shard, ctx: &'a RequestContext) -> Self {
        Access { gate: shard.gate(ctx), image: shard.image(), last: None }
    }

    fn check(&mut self, id: TopicPartition) -> Result<(), ErrorCode> {
        let look_up = || {
            let topic = self.image.live_topic(id.topic).ok_or(ErrorCode::UnknownTopicId)?;
            self.gate.topic_refusal(&topic.name, true).map_or(Ok(topic.partitions.len()), Err)
        };
        let partitions = self.last.filter(|(topic, _)| *topic == id.topic).map_or_else(look_up, |(_, known)| known);
        self.last = Some((id.topic, partitions));
        if (0..partitions? as i32).contains(&id.partition) { Ok(()) } else { Err(ErrorCode::UnknownTopicOrPartition) }
    }
}
