//! The settings that decide what an acknowledgement promises. In a cluster they come from the metadata log alone.
//!
//! Leaders, followers and the controller must agree on them, or a replica that lacks acknowledged records could be elected. So a value
//! counts per topic or for all nodes. A node's own dynamic settings are ignored, and its file counts only through `agreement.rs`.

use coreline_storage::config::DurabilityClass;

use super::{Value, balance, durability, registry};
use crate::partition::MIN_ISR_BY_REPLICAS;
use crate::{MetadataImage, objective, racks, slack};

/// Name of the setting, for topics and brokers.
pub const MIN_ISR_KEY: &str = "min.insync.replicas";

/// The broker settings that no single node of a cluster can have.
pub const CLUSTER_WIDE_KEYS: [&str; 13] = [
    MIN_ISR_KEY,
    racks::MIN_RACKS_KEY,
    racks::LEADER_RACKS_KEY,
    "unclean.leader.election.enable",
    "log.durability.class",
    "log.flush.interval.messages",
    "log.flush.interval.ms",
    balance::MODE_KEY,
    balance::REPAIR_AFTER_KEY,
    balance::WINDOW_KEY,
    objective::OBJECTIVE_KEY,
    objective::RETURN_KEY,
    slack::COMMIT_WAIT_KEY,
];

/// What a topic of a cluster promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promise {
    /// The argument of `PartitionImage::min_isr`.
    pub min_insync_replicas: i32,
    /// The durability class in force.
    pub class: DurabilityClass,
    /// A replica that lacks acknowledged records may be elected without an operator.
    pub unclean_leader_election_enable: bool,
}

impl MetadataImage {
    /// A topic's own value of a setting, or else the cluster-wide one.
    pub(crate) fn topic_value(&self, topic: &str, name: &str) -> Option<Value> {
        let key = registry::topic_key(name)?;
        self.topic_config(topic).and_then(|own| key.parse(own.get(name)?).ok()).or_else(|| self.cluster_value(key.synonym()?))
    }
}

impl Promise {
    /// The promise of the topic with this name.
    pub fn of(image: &MetadataImage, topic: &str) -> Promise {
        let value = |name: &str| image.topic_value(topic, name);
        let number = |name: &str| if let Some(Value::Int(number)) = value(name) { Some(number) } else { None };
        let class = value(durability::KEY).and_then(|class| class.text()).unwrap_or_default();
        Promise {
            min_insync_replicas: number(MIN_ISR_KEY).and_then(|number| i32::try_from(number).ok()).unwrap_or(MIN_ISR_BY_REPLICAS),
            class: durability::of(topic, &class, number("flush.messages") == Some(1) || number("flush.ms") == Some(0)),
            unclean_leader_election_enable: value("unclean.leader.election.enable") == Some(Value::Bool(true)),
        }
    }
}
