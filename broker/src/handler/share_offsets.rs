//! Changes of a share group's delivery state, between the coordinator's hold on the group and its release.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coreline_coordinator::group::share::StateTopic;
use coreline_coordinator::messages::{HOLD_MS, ShareStep, ShareTopics};
use coreline_coordinator::share::record::Snapshot;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::share::admin;
use coreline_wire::{ErrorCode, TopicId, TopicPartition};

/// Sets start offsets, and creates the group if it is missing. `topics` must list their partitions.
pub(super) async fn reset(
    shard: &Rc<Shard>,
    group: &str,
    topics: Vec<StateTopic>,
    offsets: &[(TopicPartition, Arc<Snapshot>)],
) -> Result<(), ErrorCode> {
    let hold = shard.groups.share_admin(group, ShareStep::Hold { add: Some(topics) }).await?.hold;
    finish(shard, group, hold, admin::reset_to(shard, group, offsets), ShareStep::Release { hold, forget: Vec::new() }).await
}

/// Deletes the state of these topics. Returns those that the group had.
pub(super) async fn delete_topics(shard: &Rc<Shard>, group: &str, names: &BTreeSet<&str>) -> Result<BTreeMap<String, TopicId>, ErrorCode> {
    let ShareTopics { hold, mut topics } = shard.groups.share_admin(group, ShareStep::Hold { add: None }).await?;
    topics.retain(|topic| names.contains(topic.name.as_str()) && shard.image().topic_id(&topic.name) == Some(topic.id));
    let release = ShareStep::Release { hold, forget: topics.iter().map(|topic| topic.id).collect() };
    finish(shard, group, hold, admin::delete(shard, group, &partitions(shard, &topics)), release).await?;
    Ok(topics.into_iter().map(|topic| (topic.name, topic.id)).collect())
}

/// Deletes a group of any type.
pub(super) async fn delete_group(shard: &Rc<Shard>, group: &str) -> ErrorCode {
    let Ok(ShareTopics { hold, topics }) = shard.groups.share_admin(group, ShareStep::Hold { add: None }).await else {
        return shard.groups.delete(group.to_owned()).await;
    };
    finish(shard, group, hold, admin::delete(shard, group, &partitions(shard, &topics)), ShareStep::Delete { hold })
        .await
        .err()
        .unwrap_or_default()
}

/// Makes a change well within the hold, and takes the last step if all of it has succeeded.
async fn finish(
    shard: &Shard,
    group: &str,
    hold: i64,
    change: impl Future<Output = Vec<ErrorCode>>,
    last: ShareStep,
) -> Result<(), ErrorCode> {
    // After a timeout the change may still be under way, so the hold stays.
    let errors = clock::within(Duration::from_millis((HOLD_MS / 2).into()), change).await.ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let failure = errors.into_iter().find(|error| !error.is_ok());
    shard.groups.share_admin(group, if failure.is_some() { ShareStep::Release { hold, forget: Vec::new() } } else { last }).await?;
    // Admin clients only retry the errors of coordinators.
    failure.map_or(Ok(()), |error| Err(if error.is_retriable() { ErrorCode::CoordinatorNotAvailable } else { error }))
}

/// The partitions of those topics that still exist.
fn partitions(shard: &Shard, topics: &[StateTopic]) -> Vec<TopicPartition> {
    let image = shard.image();
    topics.iter().flat_map(|topic| admin::partitions_of(&image, topic.id)).collect()
}
