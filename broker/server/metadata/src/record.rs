//! The records of the metadata log. `metadata/src/replay.rs` defines their effect.
//!
//! A batch of records is one log entry and takes effect as a whole. It is encoded as one byte of format version followed by postcard. To
//! keep logs readable, variants are only added at the end, and a record whose fields change becomes a new variant. A reader rejects a log
//! with an unknown version or variant. A node that runs alone writes no variant from `RegisterNode` on, except `Security` and
//! those of imports, schemas, tiers and deletions.

use coreline_wire::ids::{BrokerId, LeaderEpoch, PartitionIndex, ProducerId, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::client_quota::QuotaEntityType;
use crate::deleted::DeletionRecord;
use crate::import::ImportRecord;
use crate::node::FormerDurability;
use crate::schemas::SchemaRecord;
use crate::security::SecurityRecord;
use crate::slack::Slack;
use crate::tiers::TierRecord;
use crate::{ConfigResourceKind, Endpoint, NodeFacts, PartitionImage};

/// Version byte of the batch encoding written by this build.
pub const FORMAT_VERSION: u8 = 1;

/// One fact about the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetadataRecord {
    /// The cluster id; the first record of a cluster, which never changes.
    ClusterId {
        /// 22 characters of url-safe base64.
        id: String,
    },
    /// The finalized level of a feature; 0 removes it.
    FeatureLevel {
        /// Kafka's name of the feature.
        name: String,
        /// The level.
        level: i16,
    },
    /// Registration of a broker; replaces an earlier one. The broker is fenced until an `UnfenceBroker` record.
    RegisterBroker {
        /// Node id.
        id: BrokerId,
        /// Random id of this run of the broker.
        incarnation: [u8; 16],
        /// Broker epoch.
        epoch: i64,
        /// Advertised listeners.
        endpoints: Vec<Endpoint>,
        /// Rack.
        rack: Option<String>,
    },
    /// The broker may lead partitions and is visible to clients.
    UnfenceBroker {
        /// Node id.
        id: BrokerId,
        /// Broker epoch of the registration; the record is ignored if it is not the current one.
        epoch: i64,
    },
    /// The broker leads no partitions and is not visible to clients.
    FenceBroker {
        /// Node id.
        id: BrokerId,
        /// Broker epoch of the registration; the record is ignored if it is not the current one.
        epoch: i64,
    },
    /// A new topic, without partitions.
    Topic {
        /// Topic id.
        id: [u8; 16],
        /// Name.
        name: String,
    },
    /// A new partition of a topic.
    Partition {
        /// Topic id.
        topic: [u8; 16],
        /// Its number: the number of partitions before.
        partition: PartitionIndex,
        /// Replicas, the preferred leader first.
        replicas: Vec<BrokerId>,
        /// In-sync replicas.
        isr: Vec<BrokerId>,
        /// Leader, -1 for none.
        leader: BrokerId,
        /// Leader epoch.
        leader_epoch: LeaderEpoch,
    },
    /// Change of a partition. Increases the partition epoch, and with `leader` also the leader epoch.
    PartitionChange {
        /// Topic id.
        topic: [u8; 16],
        /// Number.
        partition: PartitionIndex,
        /// The new leader, possibly the previous one; -1 for none.
        leader: Option<BrokerId>,
        /// The new in-sync replicas.
        isr: Option<Vec<BrokerId>>,
        /// The new replicas.
        replicas: Option<Vec<BrokerId>>,
    },
    /// Removal of a topic with its partitions and settings.
    RemoveTopic {
        /// Topic id.
        id: [u8; 16],
    },
    /// A setting of a configuration resource.
    Config {
        /// Kind of the resource.
        kind: ConfigResourceKind,
        /// Name of the resource.
        resource: String,
        /// Key.
        key: String,
        /// Value; `None` removes the setting.
        value: Option<String>,
    },
    /// Allocation of a block of producer ids.
    ProducerIdBlock {
        /// Broker that received the block.
        broker: BrokerId,
        /// First id that is still free.
        next_producer_id: ProducerId,
    },
    /// A quota of an entity.
    ClientQuota {
        /// Type and name of each part; `None` for the default.
        entity: Vec<(QuotaEntityType, Option<String>)>,
        /// Key.
        key: String,
        /// The bits of the value, which is a 64-bit float; `None` removes the quota.
        value: Option<u64>,
    },
    /// Removal of a broker's registration.
    UnregisterBroker {
        /// Node id.
        id: BrokerId,
        /// Broker epoch of the registration; the record is ignored if it is not the current one.
        epoch: i64,
    },
    /// Registration of a node of a cluster; replaces an earlier one. The node is fenced until an `UnfenceBroker` record.
    RegisterNode {
        /// Node id.
        id: BrokerId,
        /// Random id of this run of the node.
        incarnation: [u8; 16],
        /// Broker epoch.
        epoch: i64,
        /// Advertised listeners.
        endpoints: Vec<Endpoint>,
        /// Rack.
        rack: Option<String>,
        /// Its directory, machine and address.
        facts: Box<NodeFacts>,
    },
    /// The node has begun a controlled stop. This holds until it registers again.
    LeaveBroker {
        /// Node id.
        id: BrokerId,
        /// Broker epoch of the registration; the record is ignored if it is not the current one.
        epoch: i64,
    },
    /// The whole new state of a partition, for changes that `PartitionChange` cannot express.
    PartitionState {
        /// The partition.
        partition: TopicPartition,
        /// Its state, with the new epochs.
        state: Box<PartitionImage>,
    },
    /// A topic got a stronger durability class.
    FormerDurability {
        /// Topic id.
        topic: TopicId,
        /// The class that still counts for nodes that ran at the time.
        former: FormerDurability,
    },
    /// A change of users, tokens or rights.
    Security(SecurityRecord),
    /// A step of an import or a shrink. Needs `coreline.version` 1.
    Import(ImportRecord),
    /// A change of the schema registry. Needs `schema.version` 1.
    Schema(SchemaRecord),
    /// A change of tiered storage. Needs `tier.version` 1.
    Tier(TierRecord),
    /// A change of a deleted topic. Needs `safety.version` 1.
    Deletion(DeletionRecord),
    /// `PartitionState` for a partition that has a slack. Needs `safety.version` 1.
    SlackPartition {
        /// The partition.
        partition: TopicPartition,
        /// Its state, with the new epochs.
        state: Box<PartitionImage>,
        /// The slack.
        slack: Slack,
    },
}

impl MetadataRecord {
    /// The record that gives a partition this whole state.
    pub fn partition_state(partition: TopicPartition, mut state: PartitionImage) -> MetadataRecord {
        match state.slack.take() {
            Some(slack) => MetadataRecord::SlackPartition { partition, state: Box::new(state), slack: Slack::clone(&slack) },
            None => MetadataRecord::PartitionState { partition, state: Box::new(state) },
        }
    }

    /// For how many ordinary records it counts where their number bounds the size of an entry or a message. A schema can have 1 MiB.
    pub fn weight(&self) -> usize {
        /// About the size of an ordinary record.
        const RECORD_BYTES: usize = 50;
        match self {
            MetadataRecord::Schema(record) => 1 + record.size_bytes() / RECORD_BYTES,
            MetadataRecord::Tier(TierRecord::Entry(_, entry)) => 4 + entry.epochs.len() / 8,
            _ => 1,
        }
    }
}

/// Why a batch of records cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// A newer version wrote it.
    #[error("metadata records have format {found}, this version supports {FORMAT_VERSION}")]
    UnknownFormat {
        /// The version byte.
        found: u8,
    },
    /// It is invalid in its format.
    #[error("cannot decode metadata records: {0}")]
    Malformed(String),
}

/// Encodes a batch.
pub fn encode_batch(records: &[MetadataRecord]) -> Vec<u8> {
    let head = vec![FORMAT_VERSION];
    postcard::to_extend(records, head).expect("records are plain data and a vector grows")
}

/// Decodes a batch.
pub fn decode_batch(bytes: &[u8]) -> Result<Vec<MetadataRecord>, RecordError> {
    match bytes.split_first() {
        None => Err(RecordError::Malformed("no bytes".to_owned())),
        Some((&FORMAT_VERSION, body)) => {
            let (records, rest) = postcard::take_from_bytes(body).map_err(|error| RecordError::Malformed(error.to_string()))?;
            if !rest.is_empty() {
                return Err(RecordError::Malformed(format!("{} bytes after the last record", rest.len())));
            }
            Ok(records)
        }
        Some((&found, _)) => Err(RecordError::UnknownFormat { found }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Vec<MetadataRecord> {
        vec![
            MetadataRecord::ClusterId { id: "abcdefghijklmnopqrstuv".to_owned() },
            MetadataRecord::FeatureLevel { name: "metadata.version".to_owned(), level: 25 },
            MetadataRecord::RegisterBroker {
                id: BrokerId::new(1),
                incarnation: [7; 16],
                epoch: 3,
                endpoints: vec![Endpoint { name: "PLAINTEXT".to_owned(), host: "h".to_owned(), port: 9092 }],
                rack: None,
            },
            MetadataRecord::UnfenceBroker { id: BrokerId::new(1), epoch: 3 },
            MetadataRecord::Topic { id: [9; 16], name: "t".to_owned() },
            MetadataRecord::Partition {
                topic: [9; 16],
                partition: 0,
                replicas: vec![BrokerId::new(1)],
                isr: vec![BrokerId::new(1)],
                leader: BrokerId::new(1),
                leader_epoch: LeaderEpoch::ZERO,
            },
            MetadataRecord::PartitionChange { topic: [9; 16], partition: 0, leader: Some(BrokerId::NONE), isr: None, replicas: None },
            MetadataRecord::Config {
                kind: ConfigResourceKind::Topic,
                resource: "t".to_owned(),
                key: "retention.ms".to_owned(),
                value: Some("5".to_owned()),
            },
            MetadataRecord::ProducerIdBlock { broker: BrokerId::new(1), next_producer_id: ProducerId::new(1000) },
            MetadataRecord::RemoveTopic { id: [9; 16] },
            MetadataRecord::FenceBroker { id: BrokerId::new(1), epoch: 3 },
        ]
    }

    #[test]
    fn a_batch_survives_its_encoding() {
        let records = sample();
        assert_eq!(decode_batch(&encode_batch(&records)), Ok(records));
        assert_eq!(decode_batch(&encode_batch(&[])), Ok(vec![]));
    }

    #[test]
    fn any_cut_is_an_error() {
        let bytes = encode_batch(&sample());
        for cut in 0..bytes.len() {
            assert!(decode_batch(&bytes[..cut]).is_err(), "a batch cut at {cut} of {} was read", bytes.len());
        }
        let mut longer = bytes.clone();
        longer.push(0);
        assert!(decode_batch(&longer).is_err());
    }

    #[test]
    fn a_newer_format_is_refused_by_name() {
        let mut bytes = encode_batch(&sample());
        bytes[0] = 2;
        assert_eq!(decode_batch(&bytes), Err(RecordError::UnknownFormat { found: 2 }));
    }

    #[test]
    fn the_first_format_stays_readable() {
        // Written by format 1. If this fails, stored logs have become unreadable: do not change the bytes.
        let bytes: Vec<u8> = (0..FORMAT_1_SAMPLE.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&FORMAT_1_SAMPLE[at..at + 2], 16).expect("hexadecimal digits"))
            .collect();
        assert_eq!(decode_batch(&bytes), Ok(sample()));
        assert_eq!(encode_batch(&sample()), bytes);
    }

    const FORMAT_1_SAMPLE: &str = concat!(
        "010b00166162636465666768696a6b6c6d6e6f7071727374757601106d657461646174612e76657273696f6e3202020707070707070707",
        "0707070707070707060109504c41494e544558540168844700030206050909090909090909090909090909090901740609090909090909",
        "0909090909090909090001020102020007090909090909090909090909090909090001010000090001740c726574656e74696f6e2e6d73",
        "0101350a02d00f0809090909090909090909090909090909040206",
    );
}
