//! Lets a topic id return only when nothing that may hold its earlier life is out of reach: no node, no disk, no log of a coordinator.
//!
//! Logs, offsets and delivery state do not say which life they are of. Any node may have some, also one without a replica of the new
//! topic, which it may get later. Copies of data directories are out of anybody's reach, so the directories are stamped, and the metadata
//! note the new life (`metadata/src/life.rs`). Callers: `handler/import_control.rs`, `health.rs`.

use std::time::Duration;

use coreline_health::health::{Facts, Report};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::BrokerId;
use coreline_wire::message::import::{Begin, Imports};

use crate::controller::{ApiError, ControllerRequest};
use crate::metadata::MetadataImage;
use crate::metadata::image::{GROUP_OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use crate::planted::planted;
use crate::runtime::{ShardId, clock};
use crate::shard::{Shard, ShardReply, ShardRequest};

/// Time for stamping the directories. A node has three seconds for its whole report.
const STAMPED_WITHIN: Duration = Duration::from_secs(2);

/// Refuses before anything is created, and so in a dry run too, what [`confirm_emptied`] would refuse afterwards.
pub async fn check_reach(shard: &Shard, begin: &Begin) -> Result<(), ApiError> {
    let image = shard.image();
    let was_deleted = |id| image.may_have_had(id) || image.deleted_topic(id).is_some();
    let Some(topic) = begin.topics.iter().find(|topic| topic.id.is_some_and(was_deleted)) else { return Ok(()) };
    if planted!(OldLogsKept) {
        return Ok(());
    }
    let facts = facts(shard).await?;
    check_all_present(&image, &facts, &topic.name)
}

/// Tells the controller if all nodes have cleared away the earlier lives of the reborn ones among these topics.
pub async fn confirm_emptied(shard: &Shard, imports: &Imports) -> Result<(), ApiError> {
    let image = shard.image();
    let reborn = imports.topics.iter().filter_map(|topic| Some((topic, *image.imports.reborn.get(&topic.id)?)));
    let Some((newest, since)) = reborn.clone().max_by_key(|(_, since)| *since) else { return Ok(()) };
    let facts = facts(shard).await?;
    check_all_present(&image, &facts, &newest.name)?;
    for node in image.brokers().map(|broker| broker.id) {
        if !matches!(facts.reports.get(&node.get()), Some(Report::Given(own)) if own.emptied_to >= Some(since)) {
            let why = format!("Node {node} has not cleared away a deleted topic with the id of '{}' yet: see its log.", newest.name);
            return Err(ApiError::new(ErrorCode::NotEnoughReplicas, why));
        }
    }
    let topics = reborn.map(|(topic, since)| (topic.id, since)).collect();
    let is_stamped = |node: BrokerId| matches!(facts.reports.get(&node.get()), Some(Report::Given(own)) if own.is_stamped);
    let request = if image.brokers().all(|broker| is_stamped(broker.id)) {
        ControllerRequest::LogsStamped { topics, stamped: image.brokers().map(|broker| (broker.id, broker.epoch)).collect() }
    } else {
        ControllerRequest::LogsEmptied { topics }
    };
    shard.controller.submit(request).await.map(drop).map_err(|error| ApiError::from(&error))
}

/// On the metadata shard, when all shards have cleared away the earlier lives up to this position. After a failure the import asks again.
pub(in crate::shard) async fn stamp(shard: &Shard, position: u64) -> bool {
    let why = match clock::within(STAMPED_WITHIN, shard.partitions.stamp(position)).await {
        Some(Ok(())) => return true,
        Some(Err(error)) => error.to_string(),
        None => "a disk is slow".to_owned(),
    };
    tracing::warn!("cannot note in the data directories that a topic id has returned, so its import waits: {why}");
    false
}

async fn facts(shard: &Shard) -> Result<Box<Facts>, ApiError> {
    match shard.mesh.call(ShardId::METADATA, ShardRequest::Health(String::new())).await {
        Ok(ShardReply::Health(facts)) => Ok(facts),
        _ => Err(ApiError::new(ErrorCode::NotController, "This node is stopping.")),
    }
}

/// Clients try again after the error for a node or a leader, which may be back in a moment. A disk needs an operator.
fn check_all_present(image: &MetadataImage, facts: &Facts, topic: &str) -> Result<(), ApiError> {
    for node in image.brokers().map(|broker| broker.id) {
        let Some(Report::Given(own)) = facts.reports.get(&node.get()) else {
            let why =
                format!("Node {node} has to run, or be decommissioned: it may have files of a deleted topic with the id of '{topic}'.");
            return Err(ApiError::new(ErrorCode::NotEnoughReplicas, why));
        };
        if let Some(path) = &own.offline_directory {
            let why = format!(
                "The data directory {path} of node {node} is offline, and may have records or offsets of a deleted topic with the id of \
                 '{topic}'. Bring it back, or give it up with `coreline log give-up`."
            );
            return Err(ApiError::new(ErrorCode::PolicyViolation, why));
        }
    }
    for name in [GROUP_OFFSETS_TOPIC, SHARE_STATE_TOPIC] {
        let partitions = image.topic_by_name(name).map_or(&[][..], |topic| &topic.partitions);
        if let Some(index) = partitions.iter().position(|partition| partition.leader.get() < 0) {
            let why =
                format!("Partition {index} of '{name}' has no leader, and may have offsets of a deleted topic with the id of '{topic}'.");
            return Err(ApiError::new(ErrorCode::NotEnoughReplicas, why));
        }
    }
    Ok(())
}
