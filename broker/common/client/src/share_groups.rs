//! Share groups (KIP-932) for administrators: members, start offsets with lag, and setting and deleting those.

use std::collections::BTreeMap;

use coreline_wire::ErrorCode;
use coreline_wire::message::describe_share_group_offsets::{AskedGroup, DescribeShareGroupOffsetsRequest};
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::share_group_describe_response::Member;
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, GroupId, ShareGroupDescribeRequest};

use super::flexible::Own;
use super::groups::{Described, DescribedMember, ids, is_found};
use super::many::{Results, only};
use super::offsets::{Committed, by_topic};
use super::{ClientError, Cluster, Partition, To, text, topic_name};

/// What a coordinator says about each partition of a share group.
type Progresses = Vec<(Partition, Result<ShareProgress, ClientError>)>;

/// How far a share group is in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareProgress {
    /// Every record below is finished.
    pub start_offset: i64,
    /// Offsets from there on that are not finished, if the broker says.
    pub lag: Option<i64>,
}

/// What is known of a share group in a partition of its topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareStanding {
    /// It has a start offset.
    Started(ShareProgress),
    /// The first fetch will choose its start offset.
    NotStarted,
    /// Its state cannot be read now.
    Unavailable,
}

impl Cluster {
    /// Those groups of one coordinator that are share groups.
    pub(super) fn describe_share_groups(&mut self, node: i32, groups: &[&str]) -> Result<Vec<Described>, ClientError> {
        let (to, mut all) = (To::Node(node), Vec::new());
        if !self.supports::<ShareGroupDescribeRequest>(&to)? {
            return Ok(all);
        }
        for found in self.call(&to, |_| ShareGroupDescribeRequest::default().with_group_ids(ids(groups)))?.groups {
            if is_found(&found.group_id, found.error_code, found.error_message.as_deref())? {
                all.push(Described {
                    group: found.group_id.to_string(),
                    state: found.group_state.to_string(),
                    kind: "share",
                    assignor: found.assignor_name.to_string(),
                    coordinator: node,
                    members: found.members.iter().map(member).collect(),
                });
            }
        }
        Ok(all)
    }

    /// Whether a group exists and is a share group.
    pub fn is_share_group(&mut self, group: &str) -> Result<bool, ClientError> {
        self.retry(|cluster| cluster.coordinator(group).and_then(|node| cluster.describe_share_groups(node, &[group])))
            .map(|found| !found.is_empty())
    }

    /// The partitions in which a share group has started.
    pub fn share_offsets(&mut self, group: &str) -> Result<BTreeMap<Partition, ShareProgress>, ClientError> {
        let started = |all: Progresses| {
            let started = all.into_iter().filter(|(_, found)| !found.as_ref().is_ok_and(|at| at.start_offset < 0));
            started.map(|(partition, found)| Ok((partition, found?))).collect()
        };
        only(self.share_progresses(&[group], started))
    }

    /// All partitions that each of these distinct share groups lists, for display.
    pub fn share_standings(&mut self, groups: &[&str]) -> Results<BTreeMap<Partition, ShareStanding>> {
        let standing = |found: Result<ShareProgress, ClientError>| match found {
            Ok(at) if at.start_offset >= 0 => ShareStanding::Started(at),
            Ok(_) => ShareStanding::NotStarted,
            Err(_) => ShareStanding::Unavailable,
        };
        self.share_progresses(groups, |all| Ok(all.into_iter().map(|(partition, found)| (partition, standing(found))).collect()))
    }

    /// A group is asked about again if `read` returns a retriable error.
    fn share_progresses<T>(&mut self, groups: &[&str], read: impl Fn(Progresses) -> Result<T, ClientError>) -> Results<T> {
        let asked = |group: &&str| AskedGroup { group_id: (*group).to_owned(), ..AskedGroup::default() };
        let make = |groups: &[&str]| Own(DescribeShareGroupOffsetsRequest { groups: groups.iter().map(asked).collect() });
        self.ask_coordinators(groups, make, |answer| {
            let results = answer.0.groups.into_iter().map(|found| {
                let group = found.group_id;
                let all = found.topics.iter().flat_map(|topic| topic.partitions.iter().map(|p| (&topic.name, p))).map(|(topic, p)| {
                    let what = || format!("offset of topic '{topic}' partition {} in group '{group}'", p.partition);
                    let progress = ShareProgress { start_offset: p.start_offset, lag: Some(p.lag).filter(|lag| *lag >= 0) };
                    ((topic.clone(), p.partition), ClientError::check(p.error.code(), p.message.as_deref(), what).map(|()| progress))
                });
                let result = is_found(&group, found.error.code(), found.message.as_deref()).and_then(|_| read(all.collect()));
                (group, result)
            });
            results.collect()
        })
    }

    /// Where a group goes on: the start offsets of a share group, or else the committed offsets.
    pub fn positions(&mut self, group: &str, is_share: bool) -> Result<BTreeMap<Partition, Committed>, ClientError> {
        if !is_share {
            return self.committed(group);
        }
        let position = |at: ShareProgress| Committed { offset: at.start_offset, metadata: String::new() };
        Ok(self.share_offsets(group)?.into_iter().map(|(partition, at)| (partition, position(at))).collect())
    }

    /// Changes them for a group without members, which is created if it is missing.
    pub fn set_positions(&mut self, group: &str, is_share: bool, offsets: &BTreeMap<Partition, Committed>) -> Result<(), ClientError> {
        if !is_share {
            return self.commit(group, offsets);
        }
        let request = AlterShareGroupOffsetsRequest::default().with_group_id(GroupId(text(group))).with_topics(by_topic(
            &Vec::from_iter(offsets.keys().cloned()),
            |p| AlterShareGroupOffsetsRequestPartition::default().with_partition_index(p.1).with_start_offset(offsets[p].offset),
            |name, partitions| AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name)).with_partitions(partitions),
        ));
        self.retry(|cluster| {
            let answer = cluster.call(&To::Coordinator(group.to_owned()), |_| request.clone())?;
            ClientError::check(answer.error_code, answer.error_message.as_deref(), || format!("cannot set offsets of group '{group}'"))?;
            answer.responses.iter().flat_map(|topic| topic.partitions.iter().map(|p| (topic.topic_name.as_str(), p))).try_for_each(
                |(topic, p)| {
                    let what = || format!("cannot set the offset of topic '{topic}' partition {} for group '{group}'", p.partition_index);
                    ClientError::check(p.error_code, p.error_message.as_deref(), what)
                },
            )
        })
    }

    /// Makes a share group forget the whole topics of these sorted partitions; returns the error code of each partition.
    pub fn delete_share_offsets(&mut self, group: &str, partitions: &[Partition]) -> Result<BTreeMap<Partition, ErrorCode>, ClientError> {
        let topics =
            by_topic(partitions, |p| p.1, |name, _| DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name)));
        let make = |_| DeleteShareGroupOffsetsRequest::default().with_group_id(GroupId(text(group))).with_topics(topics.clone());
        self.ask(&To::Coordinator(group.to_owned()), make, |answer| {
            ClientError::check(answer.error_code, answer.error_message.as_deref(), || format!("cannot delete offsets of group '{group}'"))?;
            let code =
                |name: &str| answer.responses.iter().find(|topic| topic.topic_name.as_str() == name).map_or(-1, |topic| topic.error_code);
            Ok(partitions.iter().map(|p| (p.clone(), ErrorCode::from_code(code(&p.0)))).collect())
        })
    }
}

fn member(member: &Member) -> DescribedMember {
    let topics = member.assignment.topic_partitions.iter();
    let mut partitions: Vec<Partition> =
        topics.flat_map(|topic| topic.partitions.iter().map(|p| (topic.topic_name.to_string(), *p))).collect();
    partitions.sort();
    let (id, client_id, host) = (member.member_id.to_string(), member.client_id.to_string(), member.client_host.to_string());
    DescribedMember { id, instance: None, client_id, host, partitions, tasks: None }
}
