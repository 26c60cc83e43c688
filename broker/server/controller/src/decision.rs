//! Input and output of the controller's decisions: `Env` and `Decision`.

use std::collections::BTreeMap;
use std::sync::Arc;

use coreline_wire::ids::TopicId;

use coreline_metadata::MetadataImage;
use coreline_metadata::access::authorizer::Policy;
use coreline_metadata::image::{GROUP_OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTION_STATE_TOPIC};
use coreline_metadata::record::MetadataRecord;

/// Records to commit, and the answer to the request.
#[must_use]
#[derive(Clone, Debug, PartialEq)]
pub struct Decision<T> {
    /// The records, which take effect together and in this order. Empty for a request that changes nothing.
    pub records: Vec<MetadataRecord>,
    /// The answer, sent when the records are committed, applied and published.
    pub answer: T,
}

impl<T> Decision<T> {
    /// The same records with a changed answer.
    pub fn map<U>(self, f: impl FnOnce(T) -> U) -> Decision<U> {
        Decision { records: self.records, answer: f(self.answer) }
    }
}

/// Defaults and bounds of decisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerLimits {
    /// `num.partitions`: for new topics without a number of partitions.
    pub partitions_default: i32,
    /// `default.replication.factor`: for new topics without a replication factor; `None` if it is not set.
    pub replication_factor_default: Option<usize>,
    /// `offsets.topic.replication.factor`; `None` if it is not set.
    pub offsets_replication_factor: Option<usize>,
    /// `transaction.state.log.replication.factor`; `None` if it is not set.
    pub transactions_replication_factor: Option<usize>,
    /// `share.coordinator.state.topic.replication.factor`, if it is set.
    pub share_replication_factor: Option<usize>,
    /// `auto.leader.rebalance.enable`: preferred leaders return by themselves.
    pub leaders_return: bool,
    /// This node's static values of the cluster-wide settings, as `agreement::written` lists them. They apply if it founds a cluster.
    pub cluster_wide: String,
    /// Maximum number of partitions that one request may create. Larger requests get POLICY_VIOLATION, as in Kafka.
    pub partitions_per_request_max: usize,
    /// `cluster.max.partitions`. Requests that would exceed it, or one of the next three, get POLICY_VIOLATION.
    pub partitions_max: usize,
    /// `cluster.max.acls`.
    pub acls_max: usize,
    /// `cluster.max.users`.
    pub users_max: usize,
    /// `cluster.max.delegation.tokens`.
    pub tokens_max: usize,
    /// What this node's settings say about authorization.
    pub policy: Arc<Policy>,
    /// `cluster.founding.id`.
    pub cluster_id: Option<String>,
    /// `schema.registry.max.bytes`.
    pub schema_bytes_max: usize,
    /// The last measurement of the nodes' disks.
    pub room: Arc<crate::room::Room>,
}

impl Default for ControllerLimits {
    fn default() -> Self {
        ControllerLimits {
            partitions_default: 1,
            replication_factor_default: None,
            offsets_replication_factor: None,
            transactions_replication_factor: None,
            share_replication_factor: None,
            leaders_return: true,
            cluster_wide: String::new(),
            partitions_per_request_max: 10_000,
            partitions_max: 1_000_000,
            acls_max: 100_000,
            users_max: crate::limits::USERS_MAX,
            tokens_max: crate::limits::TOKENS_MAX,
            policy: Arc::default(),
            cluster_id: None,
            schema_bytes_max: 64 << 20,
            room: Arc::default(),
        }
    }
}

/// The replication factor where none is set, if the cluster has enough nodes.
const REPLICATION_FACTOR: usize = 3;

impl ControllerLimits {
    /// The default replication factor in a cluster of this many nodes.
    pub fn factor(&self, nodes: usize) -> usize {
        self.replication_factor_default.unwrap_or(nodes.clamp(1, REPLICATION_FACTOR))
    }

    /// The replication factor of a coordinator's topic in a cluster of this many nodes; `None` for other topics.
    pub(crate) fn coordinator_factor(&self, topic: &str, nodes: usize) -> Option<usize> {
        let set = match topic {
            GROUP_OFFSETS_TOPIC => self.offsets_replication_factor,
            TRANSACTION_STATE_TOPIC => self.transactions_replication_factor,
            SHARE_STATE_TOPIC => self.share_replication_factor,
            _ => return None,
        };
        Some(set.unwrap_or(nodes.clamp(1, REPLICATION_FACTOR)))
    }
}

/// Validates topic configurations.
pub trait ConfigValidator {
    /// The configuration of this node.
    fn of_node(&self) -> &coreline_metadata::config::Config;
    /// Checks one override of a topic. The error is the message for the client.
    fn validate_topic_config(&self, key: &str, value: &str) -> Result<(), String>;
    /// Checks that the overrides of a topic, each of them valid, do not conflict.
    fn validate_together(&self, image: &MetadataImage, configs: &BTreeMap<String, String>) -> Result<(), String>;
}

/// Source of random bytes for ids: the operating system in the broker, a seed in tests.
pub trait Randomness {
    /// Sixteen random bytes.
    fn bytes16(&mut self) -> [u8; 16];

    /// Generates a random topic id. It is never one of the two ids that Kafka reserves, and it never starts with a dash, because tools
    /// would take it for an option.
    fn topic_id(&mut self) -> TopicId {
        loop {
            let mut bytes = self.bytes16();
            // A version 4 UUID, as in Kafka.
            bytes[6] = (bytes[6] & 0x0f) | 0x40;
            bytes[8] = (bytes[8] & 0x3f) | 0x80;
            let id = TopicId(bytes);
            if !id.to_string().starts_with('-') {
                return id;
            }
        }
    }
}

/// Input of a decision besides the image and the request.
pub struct Env<'a> {
    /// Defaults and bounds.
    pub limits: &'a ControllerLimits,
    /// Validates topic configurations.
    pub configs: &'a dyn ConfigValidator,
    /// Source of new ids.
    pub random: &'a mut dyn Randomness,
}
