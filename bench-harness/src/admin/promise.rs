//! Requests about what a topic promises and where it lies: its replicas and settings, the server's version, and a leader on every node.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use coreline_client::topic_name;
use coreline_health::latency::{NodeSamples, Scope};
use coreline_text::visible::harmless;
use coreline_wire::{ApiKey, ErrorCode, TopicId};
use kafka_protocol::messages::create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{CreatePartitionsRequest, DescribeConfigsRequest, ElectLeadersRequest};

use super::samples::NOW;
use super::{Admin, check};

/// The kind of resource in DescribeConfigs.
const TOPIC: i8 = 2;
/// The settings of a topic that a latency must be quoted with.
const PROMISING: [&str; 4] = ["durability.class", "min.insync.replicas", "flush.messages", CLEANUP];
/// It is only listed if it has `compact`.
pub(crate) const CLEANUP: &str = "cleanup.policy";
/// Most topics that are described.
const TOPICS_MAX: usize = 100;

/// The brokers that are up, and where a topic lies.
#[derive(Clone, Debug, Default)]
pub(crate) struct Layout {
    pub(crate) brokers: Vec<i32>,
    /// `None` from a server that tells none.
    pub(crate) cluster_id: Option<String>,
    /// `None` if the server says that there is no such topic.
    pub(crate) id: Option<TopicId>,
    /// By index.
    pub(crate) partitions: Vec<Replicas>,
}

/// The nodes of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Replicas {
    pub(crate) leader: i32,
    pub(crate) all: Vec<i32>,
    pub(crate) in_sync: Vec<i32>,
}

impl Layout {
    /// The brokers that lead no partition.
    pub(crate) fn idle(&self) -> impl Iterator<Item = i32> + '_ {
        self.brokers.iter().copied().filter(|node| self.partitions.iter().all(|partition| partition.leader != *node))
    }

    /// The replicas of a new partition that this node leads. They are those of one that the server has placed, so that racks still count.
    pub(crate) fn led_by(&self, node: i32) -> Vec<i32> {
        let up = || self.partitions.iter().filter(|partition| partition.all.iter().all(|replica| self.brokers.contains(replica)));
        let model = up().find(|partition| partition.all.contains(&node)).or(up().next()).or(self.partitions.first());
        let model = model.map_or(&[][..], |partition| &partition.all);
        let others = model.iter().chain(&self.brokers).copied().filter(|replica| self.brokers.contains(replica));
        let mut seen = BTreeSet::new();
        std::iter::once(node).chain(others).filter(|replica| seen.insert(*replica)).take(model.len().max(1)).collect()
    }
}

impl Admin {
    /// It creates no topic.
    pub(crate) fn layout(&mut self, topic: &str) -> io::Result<Layout> {
        let answer = self.metadata(&[topic])?;
        let mut layout = Layout { brokers: answer.brokers.iter().map(|broker| *broker.node_id).collect(), ..Layout::default() };
        layout.cluster_id = answer.cluster_id.map(|id| id.to_string()).filter(|id| !id.is_empty());
        if let Some(mut found) = answer.topics.into_iter().find(|found| found.error_code != ErrorCode::UnknownTopicOrPartition.code()) {
            check(&format!("describing topic {topic}"), found.error_code)?;
            found.partitions.sort_by_key(|partition| partition.partition_index);
            layout.id = Some(TopicId(*found.topic_id.as_bytes()));
            layout.partitions.extend(found.partitions.iter().map(|partition| Replicas {
                leader: *partition.leader_id,
                all: partition.replica_nodes.iter().map(|node| **node).collect(),
                in_sync: partition.isr_nodes.iter().map(|node| **node).collect(),
            }));
        }
        Ok(layout)
    }

    /// Adds a partition to a topic, which this node leads.
    pub(crate) fn add_partition(&mut self, topic: &str, layout: &Layout, node: i32) -> io::Result<()> {
        let replicas = CreatePartitionsAssignment::default().with_broker_ids(layout.led_by(node).into_iter().map(Into::into).collect());
        let grown = CreatePartitionsTopic::default().with_name(topic_name(topic)).with_count(layout.partitions.len() as i32 + 1);
        let request =
            CreatePartitionsRequest::default().with_timeout_ms(10_000).with_topics(vec![grown.with_assignments(Some(vec![replicas]))]);
        self.call(ApiKey::CreatePartitions, &request)?
            .results
            .iter()
            .try_for_each(|result| check(&harmless(result.error_message.as_deref().unwrap_or("adding a partition")), result.error_code))
    }

    /// Asks that a partition's first replica leads it.
    pub(crate) fn elect_preferred(&mut self, topic: &str, partition: i32) -> io::Result<()> {
        let partitions = vec![TopicPartitions::default().with_topic(topic_name(topic)).with_partitions(vec![partition])];
        let answer = self.call(ApiKey::ElectLeaders, &ElectLeadersRequest::default().with_topic_partitions(Some(partitions)))?;
        let codes = answer.replica_election_results.iter().flat_map(|topic| &topic.partition_result).map(|result| result.error_code);
        codes.chain([answer.error_code]).try_for_each(|code| check("electing a leader", code))
    }

    /// The replicas of the first topic, and the settings that matter. Different values of several topics are joined by "or".
    pub(crate) fn promise(&mut self, topics: &[String]) -> io::Result<BTreeMap<String, String>> {
        let Some(first) = topics.first() else { return Ok(BTreeMap::new()) };
        let mut all: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for partition in self.layout(first)?.partitions {
            all.entry("replicas".to_owned()).or_default().insert(partition.all.len().to_string());
        }
        if self.versions().of(ApiKey::DescribeConfigs).is_some() {
            let resource = |topic: &String| {
                let resource = DescribeConfigsResource::default().with_resource_type(TOPIC).with_resource_name(topic.clone().into());
                resource.with_configuration_keys(Some(PROMISING.map(Into::into).to_vec()))
            };
            let request = DescribeConfigsRequest::default().with_resources(topics.iter().take(TOPICS_MAX).map(resource).collect());
            for config in self.call(ApiKey::DescribeConfigs, &request)?.results.iter().flat_map(|result| &result.configs) {
                let (key, Some(value)) = (config.name.as_str(), config.value.as_deref()) else { continue };
                let value = if value == i64::MAX.to_string() { "never" } else { value };
                if PROMISING.contains(&key) && (key != CLEANUP || value.contains("compact")) {
                    all.entry(key.to_owned()).or_default().insert(harmless(value));
                }
            }
        }
        if all.contains_key(PROMISING[0]) {
            // The class has this setting in it.
            all.retain(|key, values| key != PROMISING[2] || values.iter().any(|value| value != "never"));
        }
        Ok(all.into_iter().map(|(key, values)| (key, Vec::from_iter(values).join(" or "))).collect())
    }

    /// What the server tells of its version and its I/O mode. Call it last: a server may close the connection instead.
    pub(crate) fn server_version(&mut self) -> Option<(String, Option<String>)> {
        if let Ok(Some(described)) = self.latency_samples(NOW, &Scope::default()) {
            return Some((version_of(&described.samples), io_of(&described.samples)));
        }
        let features = &self.connection.about().finalized_features;
        let level = features.iter().find(|feature| feature.name.as_str() == "metadata.version")?.max_version_level;
        Some((format!("it tells no version; metadata.version is at level {level}"), None))
    }
}

/// The version of a Coreline node for people.
pub(crate) fn version_of(node: &NodeSamples) -> String {
    match (&node.version, &node.commit) {
        (None, _) => "coreline, an older release".to_owned(),
        (Some(version), None) => format!("coreline {}", harmless(version)),
        (Some(version), Some(commit)) => format!("coreline {} ({})", harmless(version), harmless(commit)),
    }
}

pub(crate) fn io_of(node: &NodeSamples) -> Option<String> {
    node.io.as_deref().map(harmless)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_node_leads_a_copy_of_a_partition_without_the_nodes_that_are_down() {
        let partition = |all: &[i32]| Replicas { leader: all[0], all: all.to_vec(), in_sync: all.to_vec() };
        let layout = Layout {
            brokers: vec![1, 2, 3, 4],
            partitions: vec![partition(&[1, 9]), partition(&[2, 1]), partition(&[1, 3])],
            ..Layout::default()
        };
        assert_eq!(layout.idle().collect::<Vec<_>>(), [3, 4]);
        assert_eq!([3, 4].map(|node| layout.led_by(node)), [[3, 1], [4, 2]]);
        assert_eq!(Layout { partitions: vec![partition(&[1, 9, 2])], ..layout }.led_by(4), [4, 1, 2]);
    }
}
