//! Requests to the controller and its answers. All types are owned and `Send`, because requests cross shards, and
//! serializable, because they cross nodes. Variants are only added at the end.
//!
//! Answers keep the order of the request's elements. Callers: handlers, the coordinator, start-up.

use coreline_metadata::access::authorizer::Caller;
use coreline_metadata::{ConfigResource, Endpoint, NodeFacts};
use coreline_wire::ids::{BrokerId, LeaderEpoch, PartitionIndex, ProducerId, TopicId, TopicPartition};
use coreline_wire::message::import::{Control, Imports};
use serde::{Deserialize, Serialize};

pub use super::api_error::{ApiError, ControllerError};
use super::balance::BalanceMove;
use super::repair::{Overdue, RepairRound};
use super::schemas::{SchemaRequest, SchemaResponse};
use super::security::{SecurityRequest, SecurityResponse};
use super::tiers::TierRequest;

/// A request to the controller.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ControllerRequest {
    /// Create topics.
    CreateTopics {
        /// The topics, in the client's order.
        topics: Vec<NewTopic>,
        /// Decide and answer, but change nothing.
        validate_only: bool,
    },
    /// Delete topics and their configuration for good.
    DeleteTopics {
        /// By name or by id.
        topics: Vec<TopicSelector>,
    },
    /// Add partitions to topics.
    CreatePartitions {
        /// The topics and their new totals.
        topics: Vec<NewPartitions>,
        /// Decide and answer, but change nothing.
        validate_only: bool,
    },
    /// Set and remove configuration overrides. The caller has validated keys and values.
    AlterConfigs {
        /// One per resource.
        resources: Vec<ConfigAlteration>,
        /// Decide and answer, but change nothing.
        validate_only: bool,
    },
    /// Set and remove client quotas.
    AlterClientQuotas {
        /// One per entity.
        entries: Vec<QuotaAlteration>,
        /// Decide and answer, but change nothing.
        validate_only: bool,
    },
    /// Allocate the next block of producer ids.
    AllocateProducerIds {
        /// The broker that will hand them out.
        broker: BrokerId,
    },
    /// Register and unfence a broker that runs alone.
    RegisterBroker(BrokerRegistration),
    /// Fence a broker that has stopped or does not answer.
    FenceBroker {
        /// Its node id.
        id: BrokerId,
        /// The broker epoch from its registration. A request with another epoch changes nothing.
        epoch: i64,
    },
    /// Elect leaders.
    ElectLeaders {
        /// The replica to elect.
        kind: ElectionType,
        /// The partitions; `None` means all.
        topics: Option<Vec<TopicPartitions>>,
    },
    /// Reassign the replicas of partitions, or cancel a reassignment.
    Reassign {
        /// The reassignments, in the client's order.
        partitions: Vec<Reassignment>,
        /// Whether the replication factor of a partition may change.
        factor_may_change: bool,
    },
    /// Change the finalized levels of features, either all or none.
    UpdateFeatures {
        /// The levels.
        updates: Vec<FeatureUpdate>,
        /// Decide and answer, but change nothing.
        validate_only: bool,
        /// The node that received the request. Error messages name it.
        node: BrokerId,
    },
    /// Remove the registration of a broker that is not running.
    UnregisterBroker {
        /// Its node id.
        id: BrokerId,
    },
    /// Register a node of a cluster that has started. It stays fenced. A repeated request changes nothing, unless it names
    /// damaged replicas.
    RegisterNode(NodeRegistration),
    /// Let a registered node serve clients, and elect it where a partition waits for it.
    UnfenceBroker {
        /// Its node id.
        id: BrokerId,
        /// The broker epoch from its registration. A request with another epoch changes nothing.
        epoch: i64,
    },
    /// Begin the controlled stop of a node: move its leaders and take it out of the ISRs. May be repeated.
    LeaveBroker {
        /// Its node id.
        id: BrokerId,
        /// The broker epoch from its registration. A request with another epoch changes nothing.
        epoch: i64,
    },
    /// Change the ISR of partitions, on behalf of their leader.
    AlterPartitions {
        /// The leader.
        broker: BrokerId,
        /// Its broker epoch.
        broker_epoch: i64,
        /// The changes.
        changes: Vec<IsrChange>,
    },
    /// Do a bounded amount of the work that is due: leaders, moves, decommissions. Submitted about once a second.
    Maintain {
        /// The nodes that have been live for 30 s or more.
        steady: Vec<BrokerId>,
        /// The members of the quorum that vote.
        voters: Vec<u64>,
    },
    /// Note whether a node's disk is full, and move its leaders if it is.
    ReportRoom {
        /// Its node id.
        id: BrokerId,
        /// The broker epoch from its registration. A request with another epoch changes nothing.
        epoch: i64,
        /// It refuses records for lack of room.
        full: bool,
    },
    /// Note which replicas of a node cannot be read completely, and move their leaders.
    ReportDamage {
        /// Its node id.
        id: BrokerId,
        /// The broker epoch from its registration. A request with another epoch changes nothing.
        epoch: i64,
        /// Replicas in which it has found damage.
        damaged: Vec<TopicPartition>,
        /// Replicas that it has reported before, and has emptied or removed since.
        mended: Vec<TopicPartition>,
    },
    /// Change users, tokens or rights.
    Security(SecurityRequest),
    /// What a client asks for. The controller authorizes it again and answers as to `request`, or with `Refused`.
    OnBehalf {
        /// The client.
        caller: Caller,
        /// Its request.
        #[serde(deserialize_with = "not_nested")]
        request: Box<ControllerRequest>,
    },
    /// Switch on the features that all nodes have now. The answer is `Maintained`.
    FinishUpgrade {
        /// The ids and broker epochs of the nodes that are known to have them.
        upgraded: Vec<(BrokerId, i64)>,
    },
    /// Note which replicas of a node are on a disk that does not work, and move their leaders. The answer is `DiskReported`.
    ReportHindered {
        /// Its node id.
        id: BrokerId,
        /// The broker epoch from its registration. A request with another epoch changes nothing.
        epoch: i64,
        /// `None` for a replica that works again, or has left.
        changes: Vec<(TopicPartition, Option<coreline_metadata::disks::Hindrance>)>,
    },
    /// A step of an import or a shrink.
    Import(Control),
    /// Let reborn topics take batches. The answer is `Maintained`.
    LogsEmptied {
        /// Entries of `ImportImage::reborn` of whose earlier lives no node has anything left.
        topics: Vec<(TopicId, u64)>,
    },
    /// The same, and note their lives. Sent only if all nodes stamp their data directories, so the controller knows this request.
    LogsStamped {
        /// As in `LogsEmptied`.
        topics: Vec<(TopicId, u64)>,
        /// The ids and broker epochs of the nodes that have stamped theirs.
        stamped: Vec<(BrokerId, i64)>,
    },
    /// Change the schema registry. It needs `schema.version` 1.
    Schemas(SchemaRequest),
    /// Let the successors of a leader's partitions lead. The answer is `Maintained`.
    HandOver {
        /// The leader.
        leader: BrokerId,
        /// The partitions whose successor has every acknowledged record.
        ready: Vec<Handover>,
    },
    /// Note whether a node's disk is slow. The answer is `DiskReported`.
    ReportSlow {
        /// Its node id.
        id: BrokerId,
        /// The broker epoch from its registration. A request with another epoch changes nothing.
        epoch: i64,
        /// Its disk makes producers miss the latency objective.
        slow: bool,
    },
    /// Replace a bounded number of lost replicas, and end the repairs that are no longer needed. Submitted about once a second.
    Repair(Overdue),
    /// Make or cancel the balancer's moves, as far as they still fit.
    Balance(Vec<BalanceMove>),
    /// Let the balancer move what operators have placed: drop these notes if they still have these values. The answer is `Maintained`.
    ReleasePlacements(Vec<(TopicId, String)>),
    /// Note whether all data directories of a node are cordoned. The answer is `DiskReported`.
    ReportCordon {
        /// Its node id.
        id: BrokerId,
        /// If they are, the setting that this is about; see `coreline_metadata::cordon`.
        report: Option<String>,
    },
    /// `AlterPartitions` as nodes of release 0.2.0 send it for slow followers.
    EvictFollowers {
        /// The leader.
        broker: BrokerId,
        /// Its broker epoch.
        broker_epoch: i64,
        /// The changes.
        changes: Vec<IsrChange>,
    },
    /// Change tiered storage. Sent only at `tier.version` 1.
    Tier(TierRequest),
    /// Make the balancer's moves between the shards of a node, as far as they still fit. The answer is `Balanced`.
    MoveShards(Vec<super::shard_moves::ShardMove>),
    /// Note what a node's file says of retention and cluster-wide settings. The answer is `Maintained`.
    ReportDefaults {
        /// Its node id.
        id: BrokerId,
        /// The broker epoch from its registration. A request with another epoch changes nothing.
        epoch: i64,
        /// See `coreline_metadata::config::keeping`.
        report: String,
    },
    /// Note a verdict on a node, or forget the last one. Only the quorum's leader submits it. The answer is `Maintained`.
    Judge(super::set_aside::Ruling),
    /// Delete topics and keep them, bring one back, or remove kept ones.
    Deletion(super::deletion::DeletionRequest),
    /// Begin, widen or end the slack of partitions, on behalf of their leader. The answer is `AlterPartitions`.
    AlterSlacks {
        /// The leader.
        broker: BrokerId,
        /// Its broker epoch.
        broker_epoch: i64,
        /// Each ISR, which loses no member, with its slack.
        changes: Vec<(IsrChange, Option<coreline_metadata::slack::Slack>)>,
    },
}

/// Reads the request inside `OnBehalf`, and refuses one more inside that: a deep nest would overflow the stack.
fn not_nested<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Box<ControllerRequest>, D::Error> {
    // serde has no argument that could carry the depth.
    thread_local!(static IS_INSIDE: std::cell::Cell<bool> = const { std::cell::Cell::new(false) });
    if IS_INSIDE.replace(true) {
        return Err(serde::de::Error::custom("a client's request holds another one"));
    }
    let request = Box::deserialize(deserializer);
    IS_INSIDE.set(false);
    request
}

/// The answer to a [`ControllerRequest`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ControllerResponse {
    /// To `CreateTopics`.
    CreateTopics(Vec<Result<CreatedTopic, ApiError>>),
    /// To `DeleteTopics`: one result per topic.
    DeleteTopics(Vec<DeletedTopic>),
    /// To `CreatePartitions`.
    CreatePartitions(Vec<Result<(), ApiError>>),
    /// To `AlterConfigs`.
    AlterConfigs(Vec<Result<(), ApiError>>),
    /// To `AlterClientQuotas`: one result per distinct entity.
    AlterClientQuotas(Vec<AlteredQuotas>),
    /// To `AllocateProducerIds`: ids `first .. first + len` belong to the caller alone.
    ProducerIds {
        /// First id of the block.
        first: ProducerId,
        /// Number of ids.
        len: i32,
    },
    /// To `RegisterBroker`.
    BrokerRegistered {
        /// The broker epoch of this run of the broker.
        epoch: i64,
    },
    /// To `FenceBroker`.
    BrokerFenced,
    /// To `ElectLeaders`.
    ElectLeaders(Vec<Elections>),
    /// To `Reassign`.
    Reassign(Vec<Result<(), ApiError>>),
    /// To `UpdateFeatures`.
    UpdateFeatures(Result<(), ApiError>),
    /// To `UnregisterBroker`.
    UnregisterBroker(Result<(), ApiError>),
    /// To `RegisterNode`: node id and broker epoch. After DUPLICATE_BROKER_REGISTRATION the node tries again; other errors are final.
    NodeRegistered(Result<(BrokerId, i64), ApiError>),
    /// To `UnfenceBroker`.
    BrokerUnfenced,
    /// To `LeaveBroker`.
    BrokerLeft {
        /// The partitions that the node still leads, because no other replica is in sync.
        dark: Vec<TopicPartition>,
    },
    /// To `AlterPartitions`: one result per change.
    AlterPartitions(Vec<Result<(), ApiError>>),
    /// To `Maintain`.
    Maintained,
    /// To `ReportRoom` and `ReportDamage`.
    DiskReported,
    /// To `Security`.
    Security(SecurityResponse),
    /// To `OnBehalf`, and to what a standby refuses: nothing was done.
    Refused(ApiError),
    /// To `Import`.
    Import(Result<Imports, ApiError>),
    /// To `Schemas`.
    Schemas(SchemaResponse),
    /// To `Repair`.
    Repair(RepairRound),
    /// To `Balance`: whether each move was made.
    Balanced(Vec<bool>),
    /// To `Tier`: whether each part is granted.
    Tier(Vec<bool>),
    /// To `Deletion`.
    Deletion(Result<(), ApiError>),
}

/// A topic to create.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NewTopic {
    /// Its name, not yet validated.
    pub name: String,
    /// Number of partitions; -1 for the broker's default, or when `assignments` is given.
    pub partitions: i32,
    /// Number of replicas; -1 for the broker's default, or when `assignments` is given.
    pub replication_factor: i16,
    /// Replicas by partition, if the client assigns them.
    pub assignments: Vec<(PartitionIndex, Vec<BrokerId>)>,
    /// Configuration overrides.
    pub configs: Vec<(String, Option<String>)>,
}

impl NewTopic {
    /// A topic with the broker's default number of partitions and replicas.
    pub fn with_defaults(name: &str) -> NewTopic {
        NewTopic { name: name.to_owned(), partitions: -1, replication_factor: -1, ..NewTopic::default() }
    }
}

/// A created topic. With `validate_only`, the topic that would be created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedTopic {
    /// Its name.
    pub name: String,
    /// Its id. With `validate_only` this id is never used.
    pub id: TopicId,
    /// Number of partitions.
    pub partitions: i32,
    /// Number of replicas of each.
    pub replication_factor: i16,
    /// Its overrides, sorted by key.
    pub configs: Vec<(String, String)>,
}

/// A topic to delete.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TopicSelector {
    /// By name.
    Name(String),
    /// By id.
    Id(TopicId),
}

/// The result of deleting one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTopic {
    /// Its name; `None` when the request has an id that does not exist.
    pub name: Option<String>,
    /// Its id; zero when the request has a name and the deletion failed.
    pub id: TopicId,
    /// The error, if the topic was not deleted.
    pub result: Result<(), ApiError>,
}

/// A topic that gets more partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewPartitions {
    /// The topic's name.
    pub name: String,
    /// The new total number of partitions.
    pub count: i32,
    /// Replicas of each added partition, if the client assigns them.
    pub assignments: Option<Vec<Vec<BrokerId>>>,
}

/// The change of one resource's overrides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigAlteration {
    /// The resource.
    pub resource: ConfigResource,
    /// Overrides that are not in `entries` are removed (the non-incremental AlterConfigs).
    pub replace_all: bool,
    /// Key and value; `None` removes the override.
    pub entries: Vec<(String, Option<String>)>,
}

/// The change of one entity's quotas.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QuotaAlteration {
    /// Type and name of each part as on the wire, not yet validated. `None` is the default entity.
    pub entity: Vec<(String, Option<String>)>,
    /// Key and value; `None` removes the quota.
    pub ops: Vec<(String, Option<f64>)>,
}

/// An entity as requested, with each type once, and its result.
pub type AlteredQuotas = (Vec<(String, Option<String>)>, Result<(), ApiError>);

/// The registration that a broker sends when it starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerRegistration {
    /// Its node id.
    pub id: BrokerId,
    /// Random id of this run of the broker.
    pub incarnation: [u8; 16],
    /// Its advertised listeners; at least one.
    pub endpoints: Vec<Endpoint>,
    /// Its rack, if set.
    pub rack: Option<String>,
}

/// The registration that a node of a cluster sends when it starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRegistration {
    /// Its node id; `None` lets the cluster choose.
    pub id: Option<BrokerId>,
    /// The cluster that its directory belongs to; empty if it does not know one.
    pub cluster_id: String,
    /// Random id of this run of the node.
    pub incarnation: [u8; 16],
    /// Its advertised listeners; at least one.
    pub endpoints: Vec<Endpoint>,
    /// Its rack, if set.
    pub rack: Option<String>,
    /// Its directory, machine and address.
    pub facts: NodeFacts,
    /// The last broker epoch that its directory has saved; -1 if there is none.
    pub last_epoch: i64,
    /// Its last run ended with everything flushed.
    pub clean: bool,
    /// Its replicas that may have lost records, whatever their durability class.
    pub damaged: Vec<TopicPartition>,
}

impl NodeRegistration {
    /// Among `damaged`: the directory is a copy that was made while its node ran, or after a crash. Controllers of earlier releases find
    /// no such partition and ignore it.
    pub const COPY: TopicPartition = TopicPartition { topic: TopicId([0; 16]), partition: -1 };
}

/// The ISR that a leader asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IsrChange {
    /// The partition.
    pub partition: TopicPartition,
    /// The leader epoch in which the leader decided.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch of the state that it started from.
    pub partition_epoch: i32,
    /// The whole new ISR. For a replica that enters it, the broker epoch is that of the run which has caught up (KIP-903).
    pub isr: Vec<(BrokerId, i64)>,
}

/// A leader's word that its successor may lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// The partition.
    pub partition: TopicPartition,
    /// The partition epoch of the state that names the successor.
    pub partition_epoch: i32,
}

/// The replica that an election chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ElectionType {
    /// The first replica, if it is in sync.
    Preferred,
    /// For a partition without a leader: any live replica, even if it lacks acknowledged records.
    Unclean,
}

impl ElectionType {
    /// The type with this code in the protocol.
    pub fn from_code(code: i8) -> Option<ElectionType> {
        match code {
            0 => Some(ElectionType::Preferred),
            1 => Some(ElectionType::Unclean),
            _ => None,
        }
    }
}

/// The partitions of one topic, by its name.
pub type TopicPartitions = (String, Vec<PartitionIndex>);
/// The election result of each partition of a topic.
pub type Elections = (String, Vec<(PartitionIndex, Result<(), ApiError>)>);

/// A requested feature level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureUpdate {
    /// The feature.
    pub name: String,
    /// Its new level; 0 disables the feature.
    pub level: i16,
    /// The direction that the client expects.
    pub direction: UpgradeType,
}

/// The expected direction of a level change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpgradeType {
    /// To a higher level.
    Upgrade,
    /// To a lower level, if no metadata is lost.
    SafeDowngrade,
    /// To a lower level, even if metadata is lost.
    UnsafeDowngrade,
    /// A code that this build does not know.
    Unknown,
}

impl UpgradeType {
    /// The type with this code in the protocol (v1 and later).
    pub fn from_code(code: i8) -> UpgradeType {
        match code {
            1 => UpgradeType::Upgrade,
            2 => UpgradeType::SafeDowngrade,
            3 => UpgradeType::UnsafeDowngrade,
            _ => UpgradeType::Unknown,
        }
    }
}

/// The requested replicas of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reassignment {
    /// Name of the topic.
    pub topic: String,
    /// Number of the partition.
    pub partition: PartitionIndex,
    /// The brokers, the preferred leader first; `None` cancels the reassignment in progress.
    pub replicas: Option<Vec<BrokerId>>,
}
