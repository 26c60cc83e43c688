//! Asks for one topic, for the sizes and ends of partitions, and for the deleted topics that are still kept.

use std::collections::BTreeMap;

use coreline_wire::ErrorCode;
use coreline_wire::message::deleted_topics::{KeptTopic, Request};
use kafka_protocol::messages::DescribeLogDirsRequest;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;

use crate::client::metadata::{Topic, Topics};
use crate::client::offsets::{LATEST, by_topic};
use crate::client::{ClientError, Cluster, Partition, To, topic_name};
use crate::cluster::state;

/// One topic, also if partitions have no leader. It is never created.
pub fn find(cluster: &mut Cluster, name: &str) -> Result<Option<Topic>, ClientError> {
    let found = cluster.metadata(Topics::Named(&[name.to_owned()]))?.topics.pop();
    let Some(topic) = found.filter(|topic| topic.error != ErrorCode::UnknownTopicOrPartition) else { return Ok(None) };
    ClientError::check(topic.error.code(), None, || format!("topic '{name}'"))?;
    Ok(Some(topic))
}

/// The deleted topics that can still be brought back, the oldest first.
pub fn kept(cluster: &mut Cluster) -> Result<Vec<KeptTopic>, ClientError> {
    if cluster.can_undelete()? { cluster.deleted_topics(&Request::List) } else { Ok(Vec::new()) }
}

/// The bytes that sorted partitions have on their leaders.
pub fn sizes(cluster: &mut Cluster, partitions: &[Partition]) -> Result<BTreeMap<Partition, i64>, ClientError> {
    let mut sizes = BTreeMap::new();
    for (node, led) in cluster.by_leader(partitions)? {
        let topics =
            by_topic(&led, |p| p.1, |name, all| DescribableLogDirTopic::default().with_topic(topic_name(name)).with_partitions(all));
        let answer = match cluster.call(&To::Node(node), |_| DescribeLogDirsRequest::default().with_topics(Some(topics))) {
            Err(error) if error.is_retriable() => continue,
            answer => answer?,
        };
        ClientError::check(answer.error_code, None, || format!("log directories of broker {node}"))?;
        for topic in answer.results.iter().flat_map(|directory| &directory.topics) {
            sizes.extend(topic.partitions.iter().map(|p| ((topic.name.to_string(), p.partition_index), p.partition_size)));
        }
    }
    Ok(sizes)
}

/// The end offsets of sorted partitions.
pub fn ends(cluster: &mut Cluster, partitions: &[Partition]) -> Result<BTreeMap<Partition, i64>, ClientError> {
    Ok(cluster.offsets_at(partitions, LATEST, false)?.into_iter().map(|(partition, at)| (partition, at.offset)).collect())
}

/// The bytes of each topic on the nodes that tell them. Deleted topics have their hidden names.
pub fn sizes_with_replicas(cluster: &mut Cluster) -> BTreeMap<String, i64> {
    let disks = state::read(cluster).map(|state| state::disks(&state, cluster)).unwrap_or_default();
    let mut sizes = BTreeMap::new();
    for ((topic, _), bytes) in disks.into_values().flatten().flat_map(|disk| disk.bytes) {
        *sizes.entry(topic).or_default() += bytes;
    }
    sizes
}
