//! Finds the groups that have offsets in an open transaction. Those would be committed after a shrink or a cutover, to the old topic.
//!
//! A transaction names only the coordinator's partition, so the groups are asked. Each partition is named, since a group may have no
//! committed offset in it yet.

use std::collections::BTreeSet;

use coreline_client::metadata::Topic;
use coreline_client::{ClientError, Cluster, To, text, topic_name};
use coreline_wire::ErrorCode;
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use kafka_protocol::messages::{GroupId, OffsetFetchRequest};

use super::{check_read, list};
use crate::AT_ONCE;

/// Pairs of group and partition in one request, unless the topics alone have more.
const PAIRS_AT_ONCE: usize = 20_000;

/// The groups with such offsets in one of these topics.
pub(crate) fn groups(cluster: &mut Cluster, topics: &[String]) -> Result<BTreeSet<String>, ClientError> {
    let topics = cluster.topics(topics, false)?;
    let partitions: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    let groups_at_once = (PAIRS_AT_ONCE / partitions.max(1)).clamp(1, AT_ONCE);
    let asked = Vec::from_iter(topics.iter().map(all_partitions));
    let mut listed = list(cluster)?;
    listed.retain(|group| group.kind != "share");
    listed.sort_by_key(|group| group.coordinator);
    let mut found = BTreeSet::new();
    for some in listed.chunk_by(|a, b| a.coordinator == b.coordinator).flat_map(|alike| alike.chunks(groups_at_once)) {
        let ask = |name: &str| OffsetFetchRequestGroup::default().with_group_id(GroupId(text(name))).with_topics(Some(asked.clone()));
        let request = OffsetFetchRequest::default().with_require_stable(true).with_groups(some.iter().map(|one| ask(&one.group)).collect());
        for group in cluster.call(&To::Node(some[0].coordinator), |_| request)?.groups {
            check_read(group.error_code, &group.group_id)?;
            for code in group.topics.iter().flat_map(|topic| &topic.partitions).map(|p| p.error_code) {
                match ErrorCode::from_code(code) {
                    ErrorCode::UnstableOffsetCommit => _ = found.insert(group.group_id.to_string()),
                    _ => check_read(code, &group.group_id)?,
                }
            }
        }
    }
    Ok(found)
}

fn all_partitions(topic: &Topic) -> OffsetFetchRequestTopics {
    let indexes = topic.partitions.iter().map(|partition| partition.index).collect();
    OffsetFetchRequestTopics::default().with_name(topic_name(&topic.name)).with_partition_indexes(indexes)
}
