//! The requests for a standby that a broker answers by itself: what the site is, credentials, forks, files for `lost/tails/`, and the pause of commits.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use coreline_auth::secret::Secret;
use coreline_coordinator::transaction::messages::{Request as ToCoordinator, Response as FromCoordinator};
use coreline_coordinator::transaction::record::State;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::clock;
use coreline_dataplane::shard::{Shard, transaction};
use coreline_dataplane::time;
use coreline_metadata::security_users::{Credential, ScramMechanism};
use coreline_storage::data_dir::tails::Tail;
use coreline_storage::log::KeepError;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset, TopicId, TopicPartition};
use coreline_wire::message::import::{self, Imports, Refusal};
use coreline_wire::message::site::Look;
use coreline_wire::message::standby::{CredentialsResponse, ForkResponse, Keys, Login, TOPIC, TailKind};
use coreline_wire::record::Batches;
use coreline_wire::record::crc32c::crc32c;

use super::admin::{announce, submit, wrong_answer};
use super::import_control::{answer, respond};
use crate::controller::security::{SecurityRequest, SecurityResponse};
use crate::controller::security_users::CredentialChange;
use crate::controller::{ApiError, ControllerRequest, ControllerResponse};

/// Time between two looks at the commits that are under way.
const DRAIN_POLL: Duration = Duration::from_millis(1);

/// Whoever has the keys can guess passwords without the broker, so this needs as much as setting them does.
pub(super) async fn credentials(shard: &Shard, ctx: &RequestContext, known: Option<u32>) -> HandlerResult {
    let (image, gate) = (shard.image(), shard.gate(ctx));
    if gate.has_unchecked_logins() && !gate.is_administrator() {
        return answer(Err(ApiError::new(ErrorCode::ClusterAuthorizationFailed, "Only an administrator copies credentials.")));
    }
    let keys = |Credential { salt, iterations, stored_key, server_key }: &Credential| {
        let [salt, stored_key, server_key] = [salt, stored_key, server_key].map(|secret| secret.expose().to_vec());
        Keys { salt, iterations: *iterations, stored_key, server_key }
    };
    let mut all = Vec::new();
    for (name, user) in image.security.users.iter() {
        all.extend(user.credentials().map(|(mechanism, credential)| ((name.to_string(), mechanism as i8), keys(credential))));
    }
    let is_news = known != Some(crc32c(&import::encode(&all)));
    if is_news {
        announce(ctx, "copy-credentials", "all users", || format!("{} credentials", all.len())).await;
    }
    respond(&CredentialsResponse::Ok(is_news.then_some(all)))
}

pub(super) async fn set_credentials(shard: &Shard, ctx: &RequestContext, all: Vec<(Login, Option<Keys>)>) -> Result<Imports, ApiError> {
    if shard.image().standby().is_none() {
        return Err(ApiError::new(ErrorCode::ProducerFenced, "This cluster is no standby any more."));
    }
    let credential = |Keys { salt, iterations, stored_key, server_key }| {
        let [salt, stored_key, server_key] = [salt, stored_key, server_key].map(Secret::new);
        Credential { salt, iterations, stored_key, server_key }
    };
    let change = |((user, code), keys): (Login, Option<Keys>)| CredentialChange {
        user,
        mechanism: ScramMechanism::from_code(code),
        credential: keys.map(credential),
    };
    let request = ControllerRequest::Security(SecurityRequest::AlterCredentials(all.into_iter().map(change).collect()));
    let ControllerResponse::Security(SecurityResponse::AlterCredentials(results)) = submit(shard, ctx, request).await? else {
        return Err(wrong_answer());
    };
    let named = |user: String, error: ApiError| ApiError::new(error.code, format!("user '{user}': {}", error.message.unwrap_or_default()));
    results.into_iter().try_for_each(|(user, result)| result.map_err(|error| named(user, error))).map(|()| Imports::default())
}

pub(super) fn look(shard: &Shard) -> HandlerResult {
    let image = shard.image();
    let own = Vec::from_iter(image.topic_id(TOPIC).filter(|_| image.standby().is_some()));
    let Imports { mut topics, first_producer_id, .. } = coreline_controller::import::describe(&image, 0, &own);
    let (now_ms, age_max_ms, site) = (time::now_ms(), shard.config.effective(&image).standby_age_max_ms, image.imports.site.clone());
    respond(&Ok::<_, Refusal>(Look { now_ms, age_max_ms, site, own: topics.pop(), first_producer_id, digest: image.digest() }))
}

pub(super) fn removed(shard: &Shard, mut topics: Vec<TopicId>) -> HandlerResult {
    let image = shard.image();
    topics.retain(|id| image.was_removed(*id) || image.deleted_topic(*id).is_some());
    respond(&Ok::<_, Refusal>(topics))
}

pub(super) fn fork_of(shard: &Shard, id: TopicPartition) -> HandlerResult {
    let fork = shard.image().imports.standby.bounds.get(&id.topic).and_then(|bounds| bounds.forks.get(&id.partition).copied());
    respond(&ForkResponse::Ok(fork))
}

pub(super) async fn keep(
    shard: &Shard,
    ctx: &RequestContext,
    partition: TopicPartition,
    kind: TailKind,
    batches: Bytes,
) -> Result<Imports, ApiError> {
    let image = shard.image();
    let Some(topic) = image.topic_name(partition.topic).filter(|_| image.standby().is_some() && image.contains(partition)) else {
        return Err(ApiError::new(ErrorCode::NotLeaderOrFollower, "This node knows no such partition of a standby."));
    };
    let (mut tail, mut bytes) = (None::<Tail>, 0);
    for (header, _) in Batches::new(batches.clone()).map_while(Result::ok).filter(|(header, _)| header.base_offset >= 0) {
        let from = tail.map_or(Offset::new(header.base_offset), |tail| tail.from);
        let (last_epoch, end) = (LeaderEpoch::new(header.partition_leader_epoch), header.next_offset().into());
        tail = Some(Tail { partition, last_epoch, from, end, kind });
        bytes += header.size_bytes();
    }
    let Some(tail) = tail.filter(|tail| bytes == batches.len() && tail.from < tail.end) else {
        return Err(ApiError::new(ErrorCode::InvalidRecord, "The records to keep are no whole batches."));
    };
    announce(ctx, "keep-records", topic, || tail.to_string()).await;
    let kept = shard.partitions.keep(topic, tail, &batches, shard.config.log_dir_lost_max_bytes.unsigned_abs()).await;
    let node = shard.node_id();
    kept.map(|()| Imports::default()).map_err(|why| match why {
        KeepError::NoRoom { .. } => {
            ApiError::new(ErrorCode::PolicyViolation, format!("On node {node}, {why}: raise log.dir.lost.max.bytes."))
        }
        KeepError::Storage(_) => ApiError::new(ErrorCode::KafkaStorageError, format!("Node {node} cannot write to lost/tails/: {why}")),
    })
}

/// The answer's run names the pause.
pub(super) async fn drain_commits(shard: &Rc<Shard>, ms: u32) -> Result<Imports, ApiError> {
    let pauses = &shard.lifecycle.commit_pause;
    let busy = || ApiError::new(ErrorCode::ConcurrentTransactions, "A backup or another standby has paused the commits.");
    let run = pauses.begin(time::monotonic_us(), ms).ok_or_else(busy)?;
    while time::monotonic_us() < run {
        if pauses.begin_watch() {
            let FromCoordinator::Listed(all) = transaction::call(shard, ToCoordinator::List).await else { break };
            if !all.iter().any(|one| one.state == State::PrepareCommit) && pauses.is_undisturbed() {
                return Ok(Imports { run, ..Imports::default() });
            }
        }
        clock::sleep(DRAIN_POLL).await;
    }
    pauses.end(time::monotonic_us(), run);
    Err(ApiError::new(ErrorCode::RequestTimedOut, "A commit still lacks markers, or a transaction coordinator is loading."))
}
