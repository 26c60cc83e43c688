//! Reads and writes the offsets of all groups: committed offsets with metadata and leader epoch, and the start offsets of share groups.

use std::collections::BTreeMap;

use coreline_wire::ErrorCode;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, ApiKey, DescribeShareGroupOffsetsRequest, GroupId, OffsetCommitRequest, OffsetFetchRequest,
};
use kafka_protocol::protocol::StrBytes;
use serde::{Deserialize, Serialize};

use super::AT_ONCE;
use crate::client::metadata::Topics;
use crate::client::{ClientError, Cluster, To, text, topic_name};

/// Groups by name.
pub(crate) type Groups = BTreeMap<String, Group>;

/// The offsets of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) is_share: bool,
    /// By topic and partition.
    pub(crate) topics: BTreeMap<String, BTreeMap<i32, Offset>>,
}

/// Where a group continues in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offset {
    /// Of the next record to read.
    pub offset: i64,
    /// -1 for none.
    pub leader_epoch: i32,
    /// The client's own text.
    pub metadata: String,
}

impl Group {
    pub(crate) fn get(&self, topic: &str, index: i32) -> Option<&Offset> {
        self.topics.get(topic)?.get(&index)
    }

    fn add(&mut self, topic: &str, index: i32, offset: i64, leader_epoch: i32, metadata: Option<StrBytes>) {
        if offset >= 0 {
            let metadata = metadata.unwrap_or_default().to_string();
            self.topics.entry(topic.to_owned()).or_default().insert(index, Offset { offset, leader_epoch, metadata });
        }
    }
}

/// Keeps the offsets for which `keep(group, topic, partition, offset)` holds, and the groups that have any. It may change them.
pub(crate) fn retain(groups: &mut Groups, mut keep: impl FnMut(&str, &str, i32, &mut Offset) -> bool) {
    groups.retain(|name, group| {
        group.topics.retain(|topic, offsets| {
            offsets.retain(|index, offset| keep(name, topic, *index, offset));
            !offsets.is_empty()
        });
        !group.topics.is_empty()
    });
}

/// The offsets of all groups in the wanted topics.
pub(crate) fn read(cluster: &mut Cluster, is_wanted: impl Fn(&str) -> bool) -> Result<Groups, ClientError> {
    let mut groups = cluster.retry(|cluster| {
        let before = coordinators(cluster)?;
        let (mut groups, mut listed) = (Groups::new(), cluster.list_groups()?);
        if coordinators(cluster)? != before {
            return Err(ClientError::kafka(ErrorCode::NotCoordinator.code(), Some("they keep moving"), "the group coordinators".into()));
        }
        listed.sort_by_key(|group| (group.coordinator, group.kind == "share"));
        for alike in listed.chunk_by(|a, b| (a.coordinator, a.kind == "share") == (b.coordinator, b.kind == "share")) {
            let (to, names) = (To::Node(alike[0].coordinator), Vec::from_iter(alike.iter().map(|group| GroupId(text(&group.group)))));
            let read = if alike[0].kind == "share" { read_shared } else { read_committed };
            names.chunks(AT_ONCE).try_for_each(|some| read(cluster, &to, some, &mut groups))?;
        }
        Ok(groups)
    })?;
    retain(&mut groups, |_, topic, _, _| is_wanted(topic));
    Ok(groups)
}

/// The leaders of the offsets topic with their epochs. Nobody lists the groups of a partition that has none, or that moves meanwhile.
fn coordinators(cluster: &mut Cluster) -> Result<Vec<(i32, i32)>, ClientError> {
    let topics = cluster.metadata(Topics::Named(&["__consumer_offsets".to_owned()]))?.topics;
    let leaders = Vec::from_iter(topics.iter().flat_map(|topic| &topic.partitions).map(|p| (p.leader, p.leader_epoch)));
    match leaders.iter().any(|(leader, _)| *leader < 0) {
        true => Err(ClientError::kafka(ErrorCode::CoordinatorNotAvailable.code(), None, "the list of groups".into())),
        false => Ok(leaders),
    }
}

/// A group or topic that was deleted since the listing has no offsets.
fn check_read(code: i16, group: &str) -> Result<(), ClientError> {
    match ErrorCode::from_code(code) {
        ErrorCode::GroupIdNotFound | ErrorCode::UnknownTopicOrPartition => Ok(()),
        _ => ClientError::check(code, None, || format!("offsets of group '{group}'")),
    }
}

fn read_committed(cluster: &mut Cluster, to: &To, names: &[GroupId], groups: &mut Groups) -> Result<(), ClientError> {
    // The two shapes of the response have equal fields and different types.
    macro_rules! take {
        ($name:expr, $found:expr) => {
            check_read($found.error_code, $name)?;
            let group = groups.entry($name.to_string()).or_default();
            for topic in $found.topics {
                for p in topic.partitions {
                    check_read(p.error_code, $name)?;
                    group.add(&topic.name, p.partition_index, p.committed_offset, p.committed_leader_epoch, p.metadata);
                }
            }
        };
    }
    if cluster.about(to)?.api_keys.iter().any(|api| api.api_key == ApiKey::OffsetFetch as i16 && api.max_version >= 8) {
        let asked = names.iter().map(|name| OffsetFetchRequestGroup::default().with_group_id(name.clone()).with_topics(None));
        for found in cluster.call(to, |_| OffsetFetchRequest::default().with_groups(asked.collect()))?.groups {
            take!(&found.group_id, found);
        }
    } else {
        for name in names {
            let found = cluster.call(to, |_| OffsetFetchRequest::default().with_group_id(name.clone()).with_topics(None))?;
            take!(name, found);
        }
    }
    Ok(())
}

fn read_shared(cluster: &mut Cluster, to: &To, names: &[GroupId], groups: &mut Groups) -> Result<(), ClientError> {
    let asked = names.iter().map(|name| DescribeShareGroupOffsetsRequestGroup::default().with_group_id(name.clone()).with_topics(None));
    for found in cluster.call(to, |_| DescribeShareGroupOffsetsRequest::default().with_groups(asked.collect()))?.groups {
        check_read(found.error_code, &found.group_id)?;
        let mut group = Group { is_share: true, ..Group::default() };
        for topic in found.topics {
            for p in topic.partitions {
                check_read(p.error_code, &found.group_id)?;
                group.add(&topic.topic_name, p.partition_index, p.start_offset, -1, None);
            }
        }
        groups.insert(found.group_id.to_string(), group);
    }
    Ok(())
}

/// Sets these offsets and leaves all others. The groups must have no members.
pub(crate) fn write(cluster: &mut Cluster, groups: &Groups) -> Result<(), ClientError> {
    groups.iter().try_for_each(|(name, group)| write_one(cluster, name, group))
}

/// The same for one group.
pub(crate) fn write_one(cluster: &mut Cluster, name: &str, group: &Group) -> Result<(), ClientError> {
    let (to, id) = (To::Coordinator(name.to_owned()), GroupId(text(name)));
    let check = |code| ClientError::check(code, None, || format!("cannot set the offsets of group '{name}'"));
    if group.is_share {
        let partition = |(index, at): (&i32, &Offset)| {
            AlterShareGroupOffsetsRequestPartition::default().with_partition_index(*index).with_start_offset(at.offset)
        };
        let topics = group.topics.iter().map(|(topic, offsets)| {
            let partitions = offsets.iter().map(partition).collect();
            AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(topic)).with_partitions(partitions)
        });
        let request = AlterShareGroupOffsetsRequest::default().with_group_id(id).with_topics(topics.collect());
        return cluster.retry(|cluster| {
            let answer = cluster.call(&to, |_| request.clone())?;
            check(answer.error_code)?;
            answer.responses.iter().flat_map(|topic| &topic.partitions).try_for_each(|p| check(p.error_code))
        });
    }
    let partition = |(index, at): (&i32, &Offset)| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(*index)
            .with_committed_offset(at.offset)
            .with_committed_leader_epoch(at.leader_epoch)
            .with_committed_metadata(Some(text(&at.metadata)))
    };
    let topics = group.topics.iter().map(|(topic, offsets)| {
        OffsetCommitRequestTopic::default().with_name(topic_name(topic)).with_partitions(offsets.iter().map(partition).collect())
    });
    let request = OffsetCommitRequest::default().with_group_id(id).with_generation_id_or_member_epoch(-1).with_topics(topics.collect());
    cluster.ask(&to, |_| request.clone(), |answer| answer.topics.iter().flat_map(|t| &t.partitions).try_for_each(|p| check(p.error_code)))
}
