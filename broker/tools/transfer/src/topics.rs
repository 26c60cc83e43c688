//! What every copy asks a cluster about its topics: which there are, which are closed, and where their logs start and end.

use std::collections::{BTreeMap, BTreeSet};

use coreline_client::metadata::{Metadata, Topic, Topics};
use coreline_client::offsets::{LATEST, by_topic};
use coreline_client::{ClientError, Cluster, Partition, To, named, topic_name};
use coreline_wire::ErrorCode;
use coreline_wire::ids::TopicId;
use coreline_wire::message::import::{ClosedTopic, Control};
use kafka_protocol::messages::OffsetForLeaderEpochRequest;
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::offset_for_leader_epoch_response::EpochEndOffset;

/// An offset for each partition.
pub(crate) type Offsets = BTreeMap<Partition, i64>;

/// The metadata of all topics, with retries.
pub(crate) fn all(cluster: &mut Cluster) -> Result<Metadata, ClientError> {
    cluster.retry(|cluster| cluster.metadata(Topics::All))
}

/// Those of these topics that exist, without retries.
pub(crate) fn existing(cluster: &mut Cluster, names: &[String]) -> Result<Vec<Topic>, ClientError> {
    let mut topics = if names.is_empty() { Vec::new() } else { cluster.metadata(Topics::Named(names))?.topics };
    topics.retain(|topic| topic.error != ErrorCode::UnknownTopicOrPartition);
    topics.iter().try_for_each(|topic| ClientError::check(topic.error.code(), None, || format!("topic '{}'", topic.name)))?;
    Ok(topics)
}

pub(crate) fn closed(cluster: &mut Cluster) -> Result<Vec<ClosedTopic>, ClientError> {
    Ok(cluster.import_control(&Control::List)?.topics)
}

pub(crate) fn id_of(topic: &Topic) -> TopicId {
    TopicId(topic.id.into_bytes())
}

/// A partition that is being moved has more for a while.
pub(crate) fn replicas(topic: &Topic) -> usize {
    topic.partitions.iter().map(|p| p.replicas.len()).min().unwrap_or(1)
}

pub(crate) fn partitions(topics: &[Topic]) -> Vec<Partition> {
    topics.iter().flat_map(|topic| topic.partitions.iter().map(|p| (topic.name.clone(), p.index))).collect()
}

/// The result of ListOffsets, which has all these partitions.
pub(crate) fn offsets(cluster: &mut Cluster, partitions: &[Partition], time: i64, committed: bool) -> Result<Offsets, ClientError> {
    let found = cluster.offsets_at(partitions, time, committed)?;
    let missing = |partition| ClientError::kafka(ErrorCode::OffsetNotAvailable.code(), None, named(partition));
    partitions.iter().map(|partition| Ok((partition.clone(), found.get(partition).ok_or_else(|| missing(partition))?.offset))).collect()
}

/// Where an earlier command has left the logs of closed topics.
pub(crate) fn closed_ends(cluster: &mut Cluster, topics: &[ClosedTopic]) -> Result<Offsets, ClientError> {
    let partitions = topics.iter().flat_map(|topic| (0..topic.leaders.len() as i32).map(|index| (topic.name.clone(), index)));
    offsets(cluster, &Vec::from_iter(partitions), LATEST, false)
}

/// Where the logs of the leaders end, with the records that are not yet replicated. It leaves out partitions without a leader.
pub fn log_ends(cluster: &mut Cluster, is_wanted: &dyn Fn(&str) -> bool) -> Result<Offsets, ClientError> {
    let (mut ends, mut epochs) = (Offsets::new(), BTreeMap::<i32, BTreeMap<Partition, i32>>::new());
    for topic in cluster.metadata(Topics::All)?.topics.iter().filter(|topic| !topic.internal && is_wanted(&topic.name)) {
        for p in topic.partitions.iter().filter(|p| p.leader >= 0) {
            epochs.entry(p.leader).or_default().insert((topic.name.clone(), p.index), p.leader_epoch);
        }
    }
    for (node, led) in epochs {
        for (partition, found) in epoch_ends(cluster, node, &Vec::from_iter(led.keys().cloned()), |p| (led[p], led[p]))? {
            let hint = "an unfinished shrink or import of the topic can be the cause; see `coreline cluster health`";
            let hint = (found.error_code == ErrorCode::NotLeaderOrFollower.code()).then_some(hint);
            ClientError::check(found.error_code, hint, || format!("the end of {}", named(&partition)))?;
            ends.insert(partition, found.end_offset);
        }
    }
    Ok(ends)
}

/// Asks a leader where leader epochs end. `epochs` gives the epoch in question and the leader's own, or -1.
pub(crate) fn epoch_ends(
    cluster: &mut Cluster,
    node: i32,
    partitions: &[Partition],
    epochs: impl Fn(&Partition) -> (i32, i32),
) -> Result<Vec<(Partition, EpochEndOffset)>, ClientError> {
    if partitions.is_empty() {
        return Ok(Vec::new());
    }
    let one = |partition: &Partition| {
        let (asked, current) = epochs(partition);
        OffsetForLeaderPartition::default().with_partition(partition.1).with_leader_epoch(asked).with_current_leader_epoch(current)
    };
    let topics = by_topic(partitions, one, |name, all| OffsetForLeaderTopic::default().with_topic(topic_name(name)).with_partitions(all));
    let answer =
        cluster.call(&To::Node(node), |_| OffsetForLeaderEpochRequest::default().with_replica_id((-1).into()).with_topics(topics))?;
    let asked: BTreeSet<_> = partitions.iter().collect();
    let all = answer.topics.iter().flat_map(|topic| topic.partitions.iter().map(|p| ((topic.topic.to_string(), p.partition), p.clone())));
    Ok(all.filter(|(partition, _)| asked.contains(partition)).collect())
}
