//! Log offsets from all leaders (ListOffsets), and reading, committing and deleting a group's offsets.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::ErrorCode;
use coreline_wire::message::gaps::{self, Gaps};
use coreline_wire::message::{import, site};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::offset_fetch_response::{OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics};
use kafka_protocol::messages::{
    ApiKey, GroupId, ListOffsetsRequest, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest, OffsetFetchResponse,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
};

use super::{ClientError, Cluster, Partition, To, named, text, topic_name};

/// Timestamp in ListOffsets that requests the first offset.
pub const EARLIEST: i64 = -2;
/// Timestamp in ListOffsets that requests the end offset.
pub const LATEST: i64 = -1;

/// The result of ListOffsets for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetAt {
    /// -1 if no record is that recent.
    pub offset: i64,
    /// Milliseconds since 1970; -1 unless requested by time.
    pub timestamp: i64,
}

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The next offset that the group reads.
    pub offset: i64,
    /// The text that was committed with it.
    pub metadata: String,
}

impl Cluster {
    /// Offsets of partitions by time (milliseconds, or a constant such as [`EARLIEST`]). With `committed`, only committed records count.
    pub fn offsets_at(
        &mut self,
        partitions: &[Partition],
        time: i64,
        committed: bool,
    ) -> Result<BTreeMap<Partition, OffsetAt>, ClientError> {
        let mut found = BTreeMap::new();
        self.retry(|cluster| {
            let open: BTreeSet<Partition> = partitions.iter().filter(|p| !found.contains_key(*p)).cloned().collect();
            let mut failed = None;
            let (by_leader, timeout_ms) = (cluster.by_leader(&Vec::from_iter(open))?, cluster.timeout_ms());
            let make = |node, version| {
                let one = |p: &Partition| ListOffsetsPartition::default().with_partition_index(p.1).with_timestamp(time);
                let topic = |name: &str, all| ListOffsetsTopic::default().with_name(topic_name(name)).with_partitions(all);
                // The timeout is that of KIP-1075.
                let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_timeout_ms(timeout_ms);
                // Version 1 has no isolation level.
                request.with_topics(by_topic(&by_leader[&node], one, topic)).with_isolation_level(i8::from(committed && version >= 2))
            };
            for answer in cluster.call_each(&Vec::from_iter(by_leader.keys().copied()), make) {
                for topic in answer?.topics {
                    for p in topic.partitions {
                        let partition = (topic.name.to_string(), p.partition_index);
                        match ClientError::check(p.error_code, None, || format!("offsets of {}", named(&partition))) {
                            Ok(()) => _ = found.insert(partition, OffsetAt { offset: p.offset, timestamp: p.timestamp }),
                            Err(error) if error.is_retriable() => failed = Some(error),
                            Err(error) => return Err(error),
                        }
                    }
                }
            }
            failed.map_or(Ok(()), Err)
        })?;
        Ok(found)
    }

    /// For the record at each offset a time by which it had come to the cluster, with the offset up to which that holds. One try, which
    /// leaves out what is not known. Only a Coreline tells.
    pub fn arrivals(&mut self, offsets: &BTreeMap<Partition, i64>) -> BTreeMap<Partition, OffsetAt> {
        let tells = !offsets.is_empty() && self.has_feature(site::FEATURE).unwrap_or(false);
        let by_leader = if tells { self.by_leader(&Vec::from_iter(offsets.keys().cloned())).unwrap_or_default() } else { BTreeMap::new() };
        let make = |node, _| {
            let one = |p: &Partition| ListOffsetsPartition::default().with_partition_index(p.1).with_timestamp(offsets[p]);
            let topic = |name: &str, all| ListOffsetsTopic::default().with_name(topic_name(name)).with_partitions(all);
            let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(by_topic(&by_leader[&node], one, topic));
            request.with_unknown_tagged_field(import::ARRIVAL_TAG, Default::default())
        };
        let mut found = BTreeMap::new();
        for topic in self.call_each(&Vec::from_iter(by_leader.keys().copied()), make).into_iter().flatten().flat_map(|answer| answer.topics)
        {
            let known = topic.partitions.iter().filter(|p| p.error_code == 0 && p.timestamp >= 0);
            found.extend(
                known.map(|p| ((topic.name.to_string(), p.partition_index), OffsetAt { offset: p.offset, timestamp: p.timestamp })),
            );
        }
        if tells && found.len() < offsets.len() {
            self.forget_routes();
        }
        found
    }

    /// The offsets that takeovers have left out in these topics.
    pub fn gaps(&mut self, topics: BTreeSet<&str>) -> Result<BTreeMap<Partition, Gaps>, ClientError> {
        if topics.is_empty() || !self.has_feature(site::FEATURE)? {
            return Ok(BTreeMap::new());
        }
        let topics = topics.into_iter().map(|name| ListOffsetsTopic::default().with_name(topic_name(name))).collect();
        let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(topics);
        let request = request.with_unknown_tagged_field(gaps::TAG, Default::default());
        let field = self.ask(&To::Any, |_| request.clone(), |mut answer| Ok(answer.unknown_tagged_fields.remove(&gaps::TAG)))?;
        Ok(field.and_then(|field| import::decode::<gaps::Answer>(&field).ok()).into_iter().flatten().collect())
    }

    /// The committed offsets of a group, without negative ones, which mean none.
    pub fn committed(&mut self, group: &str) -> Result<BTreeMap<Partition, Committed>, ClientError> {
        self.retry(|cluster| {
            let found = cluster.fetch_offsets(&To::Coordinator(group.to_string()), &[GroupId(text(group))])?.pop();
            read_committed(found.unwrap_or_default(), group)
        })
    }

    /// All offsets of these groups of one coordinator, without retries. Before version 8 each group takes a request of its own.
    pub fn fetch_offsets(&mut self, to: &To, groups: &[GroupId]) -> Result<Vec<OffsetFetchResponseGroup>, ClientError> {
        if self.offers(to, ApiKey::OffsetFetch, 8)? {
            let asked = groups.iter().map(|group| OffsetFetchRequestGroup::default().with_group_id(group.clone()).with_topics(None));
            return Ok(self.call(to, |_| OffsetFetchRequest::default().with_groups(asked.collect()))?.groups);
        }
        let ask = |group: &GroupId| {
            let answer = self.call(to, |_| OffsetFetchRequest::default().with_group_id(group.clone()).with_topics(None))?;
            Ok(as_group(answer).with_group_id(group.clone()))
        };
        groups.iter().map(ask).collect()
    }

    /// Commits offsets of a group from outside it; returns the first error.
    pub fn commit(&mut self, group: &str, offsets: &BTreeMap<Partition, Committed>) -> Result<(), ClientError> {
        if offsets.is_empty() {
            return Ok(());
        }
        let answer = self.retry(|cluster| {
            let answer = cluster.call(&To::Coordinator(group.to_string()), |_| commit_request(group, offsets))?;
            let mut codes = answer.topics.iter().flat_map(|topic| &topic.partitions).map(|p| ErrorCode::from_code(p.error_code));
            use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
            match codes.find(|code| matches!(code, NotCoordinator | CoordinatorNotAvailable | CoordinatorLoadInProgress)) {
                Some(code) => Err(ClientError::kafka(code.code(), None, format!("cannot commit offsets of group '{group}'"))),
                None => Ok(answer),
            }
        })?;
        for topic in answer.topics {
            for p in topic.partitions {
                let partition = named(&(topic.name.to_string(), p.partition_index));
                ClientError::check(p.error_code, None, || format!("cannot commit the offset of {partition} for group '{group}'"))?;
            }
        }
        Ok(())
    }

    /// Deletes committed offsets of a group; returns the error code of each partition.
    pub fn delete_committed(&mut self, group: &str, partitions: &[Partition]) -> Result<BTreeMap<Partition, ErrorCode>, ClientError> {
        let to = To::Coordinator(group.to_string());
        self.ask(
            &to,
            |_| delete_request(group, partitions),
            |answer| {
                ClientError::check(answer.error_code, None, || format!("cannot delete offsets of group '{group}'"))?;
                let mut codes = BTreeMap::new();
                for topic in &answer.topics {
                    for p in &topic.partitions {
                        codes.insert((topic.name.to_string(), p.partition_index), ErrorCode::from_code(p.error_code));
                    }
                }
                Ok(codes)
            },
        )
    }
}

/// The OffsetDelete request for sorted partitions.
pub fn delete_request(group: &str, partitions: &[Partition]) -> OffsetDeleteRequest {
    let one = |p: &Partition| OffsetDeleteRequestPartition::default().with_partition_index(p.1);
    let topics =
        by_topic(partitions, one, |name, all| OffsetDeleteRequestTopic::default().with_name(topic_name(name)).with_partitions(all));
    OffsetDeleteRequest::default().with_group_id(GroupId(text(group))).with_topics(topics)
}

/// The OffsetCommit request of a client that is not a member.
pub(super) fn commit_request(group: &str, offsets: &BTreeMap<Partition, Committed>) -> OffsetCommitRequest {
    let one = |p: &Partition| {
        let partition = OffsetCommitRequestPartition::default().with_partition_index(p.1);
        partition.with_committed_offset(offsets[p].offset).with_committed_metadata(Some(text(&offsets[p].metadata)))
    };
    let topic = |name: &str, all| OffsetCommitRequestTopic::default().with_name(topic_name(name)).with_partitions(all);
    let topics = by_topic(&Vec::from_iter(offsets.keys().cloned()), one, topic);
    OffsetCommitRequest::default().with_group_id(GroupId(text(group))).with_topics(topics)
}

/// A response from before version 8 in the later shape, which has equal fields and other types.
fn as_group(answer: OffsetFetchResponse) -> OffsetFetchResponseGroup {
    let topics = answer.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|p| {
            let partition = OffsetFetchResponsePartitions::default().with_partition_index(p.partition_index).with_error_code(p.error_code);
            partition
                .with_committed_offset(p.committed_offset)
                .with_committed_leader_epoch(p.committed_leader_epoch)
                .with_metadata(p.metadata)
        });
        OffsetFetchResponseTopics::default().with_name(topic.name).with_partitions(partitions.collect())
    });
    OffsetFetchResponseGroup::default().with_error_code(answer.error_code).with_topics(topics.collect())
}

pub(super) fn read_committed(answer: OffsetFetchResponseGroup, group: &str) -> Result<BTreeMap<Partition, Committed>, ClientError> {
    ClientError::check(answer.error_code, None, || format!("committed offsets of group '{group}'"))?;
    let mut found = BTreeMap::new();
    for topic in answer.topics {
        for p in topic.partitions {
            let partition = (topic.name.to_string(), p.partition_index);
            ClientError::check(p.error_code, None, || format!("committed offset of {} in group '{group}'", named(&partition)))?;
            if p.committed_offset >= 0 {
                found.insert(partition, Committed { offset: p.committed_offset, metadata: p.metadata.unwrap_or_default().to_string() });
            }
        }
    }
    Ok(found)
}

/// Groups sorted partitions by topic, as most messages need them.
pub fn by_topic<P, T>(partitions: &[Partition], one: impl Fn(&Partition) -> P, topic: impl Fn(&str, Vec<P>) -> T) -> Vec<T> {
    partitions.chunk_by(|a, b| a.0 == b.0).map(|run| topic(&run[0].0, run.iter().map(&one).collect())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::offset_fetch_response::{OffsetFetchResponsePartition, OffsetFetchResponseTopic};

    #[test]
    fn committed_offsets_are_read_in_the_old_and_the_new_shape() {
        let old = OffsetFetchResponse::default().with_topics(vec![
            OffsetFetchResponseTopic::default().with_name(topic_name("t")).with_partitions(vec![
                OffsetFetchResponsePartition::default().with_partition_index(1).with_committed_offset(7),
                OffsetFetchResponsePartition::default().with_partition_index(2).with_committed_offset(-1),
            ]),
        ]);
        let wanted = BTreeMap::from([(("t".to_string(), 1), Committed { offset: 7, metadata: String::new() })]);
        assert_eq!(read_committed(as_group(old), "g").expect("no error"), wanted);
        let topic = OffsetFetchResponseTopics::default()
            .with_name(topic_name("t"))
            .with_partitions(vec![OffsetFetchResponsePartitions::default().with_partition_index(1).with_committed_offset(7)]);
        let group = OffsetFetchResponseGroup::default().with_topics(vec![topic]);
        assert_eq!(read_committed(group.clone(), "g").expect("no error"), wanted);
        let failed = group.with_error_code(16);
        assert!(read_committed(failed, "g").is_err_and(|e| e.is_retriable()));
    }

    #[test]
    fn partitions_are_grouped_by_topic() {
        let all = [("a".to_string(), 0), ("a".to_string(), 1), ("b".to_string(), 0)];
        assert_eq!(by_topic(&all, |p| p.1, |name, p| (name.to_string(), p)), [("a".to_string(), vec![0, 1]), ("b".to_string(), vec![0])]);
    }
}
