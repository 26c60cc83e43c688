//! DescribeShareGroupOffsets (key 90, v0-1): the start offsets of share groups, below which every record is finished.
//!
//! - v1: lag, the number of offsets from there to the end that are not finished (KIP-1226)
//!
//! As in Kafka, a missing group has no topics, and a missing topic or partition has offset -1. Diverges: a partition that was added to one
//! of the group's topics has its start offset at once, also while the group has no members.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use coreline_coordinator::messages::ShareStep;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::share::admin::{self, Standing};
use coreline_metadata::feature;
use coreline_wire::acl::ResourceType;
use coreline_wire::message::describe_share_group_offsets::{
    AskedGroup, DescribeShareGroupOffsetsRequest, GroupOffsets, PartitionOffset, TopicOffsets,
};
use coreline_wire::message::flexible::Flexible;
use coreline_wire::message::streams_group_heartbeat::NamedPartitions;
use coreline_wire::{ErrorCode, TopicId, TopicPartition};

use super::admin::check_group;
use super::codec::{self, ArrayAnswer};

/// Describes the offsets of groups.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request = codec::decode_own(ctx, &body, DescribeShareGroupOffsetsRequest::decode)?;
    let (gate, mut groups) = (shard.gate(ctx), ArrayAnswer::begin(ctx, request.groups.len()));
    for AskedGroup { group_id, topics, wants_finished } in request.groups {
        let group = match describe(shard, &gate, &group_id, topics, wants_finished).await {
            Ok(topics) => GroupOffsets { group_id, topics, ..Default::default() },
            Err(error) => GroupOffsets { group_id, error, ..Default::default() },
        };
        groups.push_flexible(ctx, GroupOffsets { tells_finished: wants_finished, ..group }).await?;
    }
    Ok(groups.end())
}

async fn describe(
    shard: &Rc<Shard>,
    gate: &Gate<'_>,
    group: &str,
    asked: Option<Vec<NamedPartitions>>,
    wants_finished: bool,
) -> Result<Vec<TopicOffsets>, ErrorCode> {
    check_group(shard, gate, feature::SHARE, group)?;
    let asked = match asked {
        Some(asked) => asked,
        None => own_topics(shard, gate, group).await?,
    };
    let (image, mut topics, mut existing) = (shard.image(), Vec::new(), BTreeSet::new());
    for NamedPartitions { topic: name, partitions } in asked {
        let error = gate.refusal(ResourceType::Topic, &name).unwrap_or_default();
        let found = image.topic_by_name(&name).filter(|_| error.is_ok());
        let id = found.map_or(TopicId::ZERO, |topic| topic.id);
        existing.extend(
            partitions.iter().filter_map(|&partition| found?.partition(partition).map(|_| TopicPartition { topic: id, partition })),
        );
        let partitions = partitions.into_iter().map(|partition| PartitionOffset { partition, error, ..Default::default() }).collect();
        topics.push(TopicOffsets { name, id, partitions });
    }
    let existing = Vec::from_iter(existing);
    let known: BTreeMap<_, _> = existing.iter().zip(admin::standings(shard, group, &existing).await).collect();
    for topic in &mut topics {
        for offset in &mut topic.partitions {
            match known.get(&TopicPartition { topic: topic.id, partition: offset.partition }) {
                Some(Ok(Some(Standing { progress: found, finished }))) => {
                    (offset.start_offset, offset.leader_epoch, offset.lag) = (found.start_offset, found.leader_epoch, found.lag);
                    if wants_finished {
                        offset.finished.clone_from(finished);
                    }
                }
                Some(Err(error)) => offset.error = *error,
                Some(Ok(None)) | None => {}
            }
        }
    }
    Ok(topics)
}

/// The topics of a group that exist and that the client may see.
async fn own_topics(shard: &Shard, gate: &Gate<'_>, group: &str) -> Result<Vec<NamedPartitions>, ErrorCode> {
    let mut topics = match shard.groups.share_admin(group, ShareStep::List).await {
        Err(ErrorCode::GroupIdNotFound) => Vec::new(),
        listed => listed?.topics,
    };
    let image = shard.image();
    topics.retain_mut(|topic| {
        // It may have been brought back under another name.
        let Some(now) = image.live_topic(topic.id).filter(|now| !image.is_hidden(now)) else { return false };
        topic.name = now.name.to_string();
        gate.sees(ResourceType::Topic, &topic.name)
    });
    let numbers = |topic| admin::partitions_of(&shard.image(), topic).iter().map(|id| id.partition).collect();
    Ok(topics.into_iter().map(|topic| NamedPartitions { partitions: numbers(topic.id), topic: topic.name }).collect())
}
