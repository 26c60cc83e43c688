//! The requests for a standby that a broker answers by itself: its state, credentials, forks, lost tails, and the pause of commits.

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
use futures_util::{StreamExt, stream};

use super::admin::{announce, submit, wrong_answer};
use super::import_control::{answer, respond};
use crate::controller::security::{SecurityRequest, SecurityResponse};
use crate::controller::security_users::CredentialChange;
use crate::controller::{ApiError, ControllerRequest, ControllerResponse};

/// Time between two looks at the commits that are under way.
const DRAIN_POLL: Duration = Duration::from_millis(1);

/// Users that the controller is asked to replace side by side.
const USERS_AT_ONCE: usize = 16;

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
    let (image, mut others, mut requests) = (shard.image(), Vec::new(), Vec::new());
    for change in all.into_iter().map(change) {
        match replacement(image.security.users.get(change.user.as_str()).into_iter().flat_map(|user| user.credentials()), &change) {
            Some(whole) => requests.push(SecurityRequest::ReplaceUser(whole)),
            None => others.push(change),
        }
    }
    requests.extend((!others.is_empty()).then_some(SecurityRequest::AlterCredentials(others)));
    let answers = stream::iter(requests).map(|request| submit(shard, ctx, ControllerRequest::Security(request))).buffered(USERS_AT_ONCE);
    let mut results = Vec::new();
    for answer in answers.collect::<Vec<_>>().await {
        let ControllerResponse::Security(SecurityResponse::AlterCredentials(some)) = answer? else { return Err(wrong_answer()) };
        results.extend(some);
    }
    let named = |user: String, error: ApiError| ApiError::new(error.code, format!("user '{user}': {}", error.message.unwrap_or_default()));
    results.into_iter().try_for_each(|(user, result)| result.map_err(|error| named(user, error))).map(|()| Imports::default())
}

/// All credentials of a user after a change that takes one of its `present` ones away, which has to end its sessions and tokens. `None` if
/// the change only adds one, or removes the last: that ends them too, and leaves the user's ACLs to the copy.
fn replacement<'a>(
    present: impl Iterator<Item = (ScramMechanism, &'a Credential)>,
    change: &CredentialChange,
) -> Option<Vec<CredentialChange>> {
    let (changed, kept): (Vec<_>, Vec<_>) = present.partition(|(mechanism, _)| Some(*mechanism) == change.mechanism);
    let keep = |(mechanism, credential): (_, &Credential)| CredentialChange {
        user: change.user.clone(),
        mechanism: Some(mechanism),
        credential: Some(credential.clone()),
    };
    let is_taken = changed.first().is_some_and(|(_, old)| Some(*old) != change.credential.as_ref());
    let whole = Vec::from_iter(kept.into_iter().map(keep).chain(change.credential.is_some().then(|| change.clone())));
    (is_taken && !whole.is_empty()).then_some(whole)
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

pub(super) async fn room(shard: &Shard) -> HandlerResult {
    let room = shard.partitions.room_to_keep(shard.config.log_dir_lost_max_bytes.unsigned_abs()).await;
    let why = |error| format!("Node {} cannot write to lost/tails/: {error}", shard.node_id());
    respond(&room.map_err(|error| Refusal::new(ErrorCode::KafkaStorageError, why(error))))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_that_ends_replaces_the_user_unless_it_is_the_last() {
        let key = |iterations| {
            let [salt, stored_key, server_key] = [Vec::new(), Vec::new(), Vec::new()].map(Secret::new);
            Credential { salt, iterations, stored_key, server_key }
        };
        for (present, new, expected) in [
            ([None, None], Some(1), None),
            ([None, Some(2)], Some(1), None),
            ([Some(1), Some(2)], Some(1), None),
            ([Some(1), None], None, None),
            ([Some(1), None], Some(3), Some(vec![3])),
            ([Some(1), Some(2)], Some(3), Some(vec![2, 3])),
            ([Some(1), Some(2)], None, Some(vec![2])),
        ] {
            let keys = present.map(|iterations| iterations.map(key));
            let own = ScramMechanism::ALL.into_iter().zip(&keys).filter_map(|(mechanism, key)| Some((mechanism, key.as_ref()?)));
            let change = CredentialChange { user: "ann".into(), mechanism: Some(ScramMechanism::ALL[0]), credential: new.map(key) };
            let whole =
                replacement(own, &change).map(|all| Vec::from_iter(all.into_iter().filter_map(|one| Some(one.credential?.iterations))));
            assert_eq!(whole, expected, "{present:?} {new:?}");
        }
    }
}
