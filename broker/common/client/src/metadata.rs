//! Cluster metadata: brokers, topics, partitions and their leaders.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::world;
use coreline_wire::ErrorCode;
use kafka_protocol::messages::metadata_response::{MetadataResponseBroker, MetadataResponseTopic};
use kafka_protocol::messages::{BrokerId, MetadataRequest, MetadataResponse, metadata_request::MetadataRequestTopic};
use uuid::Uuid;

use super::backoff::Backoff;
use super::{ClientError, Cluster, Partition, To, address, topic_name};

/// How the name of the topic begins in which `coreline migrate` keeps its marks between waves. It has no records, and counts as internal.
pub const LEDGER_PREFIX: &str = "__coreline-migration-";

/// How long the metadata of one broker may lag behind another's.
const BEHIND_MAX: Duration = Duration::from_millis(500);

/// A broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The node id.
    pub id: i32,
    /// The advertised host.
    pub host: String,
    /// The advertised port.
    pub port: i32,
    /// Its `broker.rack`.
    pub rack: Option<String>,
}

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Topic {
    pub name: String,
    /// All zeros if the cluster has no topic ids.
    pub id: Uuid,
    pub internal: bool,
    pub error: ErrorCode,
    /// Sorted by number.
    pub partitions: Vec<TopicPartition>,
}

impl Topic {
    /// The leader of each partition, by its number; -1 for none.
    pub fn leaders(&self) -> Arc<[i32]> {
        // A response with gaps in the numbers must not lead to the leader of another partition.
        (0..).zip(&self.partitions).map(|(index, p)| if p.index == index { p.leader } else { -1 }).collect()
    }
}

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct TopicPartition {
    pub index: i32,
    /// -1 for none.
    pub leader: i32,
    /// -1 if unknown.
    pub leader_epoch: i32,
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
    pub offline: Vec<i32>,
}

/// Metadata of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Metadata {
    /// The id, if the cluster tells it.
    pub cluster_id: Option<String>,
    /// The node that the cluster names as its controller.
    pub controller: Option<i32>,
    /// The live brokers.
    pub brokers: Vec<Broker>,
    /// Sorted by name.
    pub topics: Vec<Topic>,
}

impl Metadata {
    /// The topic of this name.
    pub fn topic(&self, name: &str) -> Option<&Topic> {
        self.topics.iter().find(|t| t.name == name)
    }
}

/// Topics to request.
#[derive(Clone, Copy, Debug)]
pub enum Topics<'a> {
    /// All of them.
    All,
    /// None: brokers only.
    None,
    /// These; missing ones are returned with an error code.
    Named(&'a [String]),
    /// These, which the broker may create if it is configured to.
    Created(&'a [String]),
}

impl Cluster {
    /// Reads metadata and remembers the leaders.
    pub fn metadata(&mut self, which: Topics<'_>) -> Result<Metadata, ClientError> {
        let metadata = read(self.call(&To::Any, |version| request(which, version))?);
        // A broker that is starting lists nothing, and calls every topic unknown.
        if metadata.brokers.is_empty() && !self.is_local() {
            let why = Some("the broker knows no live broker yet");
            return Err(ClientError::kafka(ErrorCode::LeaderNotAvailable.code(), why, "the cluster's metadata".into()));
        }
        self.nodes = metadata.brokers.iter().map(|b| (b.id, address::join(&b.host, b.port))).collect();
        self.controller = metadata.controller.filter(|c| self.nodes.contains_key(c));
        for topic in &metadata.topics {
            match topic.partitions.is_empty() {
                true => self.leaders.remove(&topic.name),
                false => self.leaders.insert(topic.name.clone(), topic.leaders()),
            };
        }
        Ok(metadata)
    }

    /// The leaders of a topic as of its last metadata, unless the routes were forgotten since.
    pub fn known_leaders(&self, topic: &str) -> Option<Arc<[i32]>> {
        self.leaders.get(topic).cloned()
    }

    fn known_leader(&self, (topic, index): &Partition) -> Option<i32> {
        self.leaders.get(topic)?.get(usize::try_from(*index).ok()?).copied().filter(|leader| *leader >= 0)
    }

    /// The topics with these names. A missing topic is an error, a topic without leaders is requested again. In a cluster with several
    /// brokers, a missing topic is requested again for a moment, since the metadata of the broker may lag.
    pub fn topics(&mut self, names: &[String], create: bool) -> Result<Vec<Topic>, ClientError> {
        let mut backoff = Backoff::until(world::now() + BEHIND_MAX);
        loop {
            match self.topics_now(names, create) {
                Err(ClientError::NoTopic { .. }) if self.nodes.len() > 1 && self.pause(&mut backoff)? => {}
                result => return result,
            }
        }
    }

    fn topics_now(&mut self, names: &[String], create: bool) -> Result<Vec<Topic>, ClientError> {
        self.retry(|cluster| {
            let which = if create { Topics::Created(names) } else { Topics::Named(names) };
            let metadata = cluster.metadata(which)?;
            let mut topics = Vec::with_capacity(names.len());
            for name in names {
                let topic = metadata.topic(name).ok_or_else(|| missing(name, create))?;
                match topic.error {
                    ErrorCode::None => topics.push(topic.clone()),
                    ErrorCode::UnknownTopicOrPartition => return Err(missing(name, create)),
                    error => return Err(ClientError::kafka(error.code(), None, format!("topic '{name}'"))),
                }
                if let Some(p) = topic.partitions.iter().find(|p| p.leader < 0) {
                    let code = ErrorCode::LeaderNotAvailable.code();
                    return Err(ClientError::kafka(code, None, format!("topic '{name}' partition {}", p.index)));
                }
            }
            Ok(topics)
        })
    }

    /// Partitions by leader. A partition without a leader is a retriable error.
    pub fn by_leader(&mut self, partitions: &[Partition]) -> Result<BTreeMap<i32, Vec<Partition>>, ClientError> {
        if partitions.iter().any(|p| self.known_leader(p).is_none()) {
            let mut names: Vec<String> = partitions.iter().map(|(topic, _)| topic.clone()).collect();
            names.dedup();
            let metadata = self.metadata(Topics::Named(&names))?;
            if let Some(gone) = metadata.topics.iter().find(|t| t.error == ErrorCode::UnknownTopicOrPartition) {
                return Err(ClientError::NoTopic { topic: gone.name.clone() });
            }
        }
        let mut by_node: BTreeMap<i32, Vec<Partition>> = BTreeMap::new();
        for p in partitions {
            let leader = self.known_leader(p).ok_or_else(|| {
                ClientError::kafka(ErrorCode::LeaderNotAvailable.code(), None, format!("topic '{}' partition {}", p.0, p.1))
            })?;
            by_node.entry(leader).or_default().push(p.clone());
        }
        Ok(by_node)
    }
}

/// The error for a missing topic; retriable if the topic may be created automatically.
fn missing(name: &str, create: bool) -> ClientError {
    if create {
        ClientError::kafka(ErrorCode::LeaderNotAvailable.code(), None, format!("topic '{name}'"))
    } else {
        ClientError::NoTopic { topic: name.to_string() }
    }
}

fn request(which: Topics<'_>, version: i16) -> MetadataRequest {
    let (names, create) = match which {
        Topics::All => (None, false),
        Topics::None => (Some(&[][..]), false),
        Topics::Named(names) => (Some(names), false),
        Topics::Created(names) => (Some(names), true),
    };
    let topics = names.map(|names| names.iter().map(|n| MetadataRequestTopic::default().with_name(Some(topic_name(n)))).collect());
    // Version 0 has no null; there, an empty list means all topics.
    let topics = if version == 0 { Some(topics.unwrap_or_default()) } else { topics };
    let request = MetadataRequest::default().with_topics(topics);
    // Before version 4, the request cannot control topic creation.
    if version >= 4 { request.with_allow_auto_topic_creation(create) } else { request }
}

fn read(answer: MetadataResponse) -> Metadata {
    let mut topics = Vec::from_iter(answer.topics.iter().map(read_topic));
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    let broker = |b: &MetadataResponseBroker| Broker {
        id: *b.node_id,
        host: b.host.to_string(),
        port: b.port,
        rack: b.rack.as_ref().map(|r| r.to_string()),
    };
    let mut brokers = Vec::from_iter(answer.brokers.iter().map(broker));
    brokers.sort_by_key(|b| b.id);
    Metadata {
        cluster_id: answer.cluster_id.map(|id| id.to_string()),
        controller: Some(*answer.controller_id).filter(|id| *id >= 0),
        brokers,
        topics,
    }
}

fn read_topic(topic: &MetadataResponseTopic) -> Topic {
    let ids = |all: &[BrokerId]| Vec::from_iter(all.iter().map(|id| **id));
    let mut partitions = Vec::from_iter(topic.partitions.iter().map(|p| TopicPartition {
        index: p.partition_index,
        leader: *p.leader_id,
        leader_epoch: p.leader_epoch,
        replicas: ids(&p.replica_nodes),
        in_sync: ids(&p.isr_nodes),
        offline: ids(&p.offline_replicas),
    }));
    partitions.sort_by_key(|p| p.index);
    let name = topic.name.as_ref().map_or(String::new(), |name| name.to_string());
    let internal = topic.is_internal || name.starts_with(LEDGER_PREFIX);
    Topic { name, id: topic.topic_id, internal, error: ErrorCode::from_code(topic.error_code), partitions }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_request_says_which_topics_in_every_version() {
        let names = vec!["a".to_string()];
        for version in [0, 1, 4, 13] {
            let wanted = |which| request(which, version).topics.map(|t| t.len());
            assert_eq!(wanted(Topics::All), if version == 0 { Some(0) } else { None });
            assert_eq!(wanted(Topics::None), Some(0));
            assert_eq!(wanted(Topics::Named(&names)), Some(1));
        }
        assert!(!request(Topics::Named(&names), 13).allow_auto_topic_creation);
        assert!(request(Topics::Created(&names), 13).allow_auto_topic_creation);
    }
}
