//! Requests of members and administrators of consumer groups (KIP-848), and their responses. Owned and `Send`, like all of `messages`.

use std::collections::BTreeSet;

use coreline_metadata::access::authorizer::Sight;
use coreline_wire::TopicId;
use coreline_wire::error_code::ErrorCode;

use crate::group::consumer::record::{OwnedPartitions, Partitions};

/// A heartbeat of a member: reports its changes and requests the changes of its assignment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConsumerHeartbeat {
    /// The group.
    pub group_id: String,
    /// Created by the client from version 1 (KIP-1082). In version 0 it may be empty with epoch 0.
    pub member_id: String,
    /// 0 to join, -1 to leave, -2 to leave temporarily (static members).
    pub member_epoch: i32,
    /// KIP-345: its static name.
    pub instance_id: Option<String>,
    /// Its rack.
    pub rack_id: Option<String>,
    /// Time in which it must give up partitions; -1 if unchanged.
    pub rebalance_timeout_ms: i32,
    /// Subscribed topic names; `None` if unchanged.
    pub topics: Option<BTreeSet<String>>,
    /// The subscribed regular expression; `None` if unchanged, empty to remove it.
    pub regex: Option<String>,
    /// The assignor that it prefers; `None` if unchanged.
    pub assignor: Option<String>,
    /// The partitions that it owns; `None` if unchanged.
    pub owned: Option<Partitions>,
    /// The client's name for itself.
    pub client_id: String,
    /// Its address, `/127.0.0.1`.
    pub client_host: String,
    /// Version 0: the coordinator creates the id of a new member.
    pub may_lack_id: bool,
    /// Decides which matches of regular expressions count.
    pub sight: Sight,
}

/// The response to a heartbeat.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConsumerHeartbeatAnswer {
    /// Outcome.
    pub error: ErrorCode,
    /// Reason of a refusal, for users.
    pub message: Option<String>,
    /// The member's id, possibly a new one.
    pub member_id: Option<String>,
    /// The epoch for the next heartbeat.
    pub member_epoch: i32,
    /// Time until the next heartbeat.
    pub heartbeat_interval_ms: i32,
    /// The new assignment; `None` if unchanged.
    pub assignment: Option<Partitions>,
}

impl ConsumerHeartbeatAnswer {
    /// A refusal.
    pub fn error(error: ErrorCode, message: Option<String>) -> Self {
        ConsumerHeartbeatAnswer { error, message, ..ConsumerHeartbeatAnswer::default() }
    }
}

/// Description of a consumer group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConsumerDescribeAnswer {
    /// Outcome.
    pub error: ErrorCode,
    /// Reason of a refusal, for users.
    pub message: Option<String>,
    /// `Empty`, `Assigning`, `Reconciling` or `Stable`; empty with an error.
    pub state: String,
    /// Its epoch.
    pub epoch: i32,
    /// Epoch of the target assignment.
    pub assignment_epoch: i32,
    /// The assignor in use.
    pub assignor: String,
    /// Its members.
    pub members: Vec<DescribedConsumer>,
}

impl ConsumerDescribeAnswer {
    /// A refusal.
    pub fn error(error: ErrorCode, message: Option<String>) -> Self {
        ConsumerDescribeAnswer { error, message, ..ConsumerDescribeAnswer::default() }
    }
}

/// Description of a member.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DescribedConsumer {
    /// Its id.
    pub member_id: String,
    /// Its static name.
    pub instance_id: Option<String>,
    /// Its rack.
    pub rack_id: Option<String>,
    /// Its epoch.
    pub epoch: i32,
    /// The client's name for itself.
    pub client_id: String,
    /// Its address.
    pub client_host: String,
    /// Topics subscribed by name.
    pub topics: Vec<String>,
    /// The subscribed regular expression.
    pub regex: Option<String>,
    /// Its current partitions.
    pub assignment: Vec<TopicShare>,
    /// Its partitions in the target assignment.
    pub target: Vec<TopicShare>,
    /// Whether it uses the classic protocol.
    pub is_classic: bool,
}

/// Partitions of one topic.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TopicShare {
    /// The topic's id.
    pub id: TopicId,
    /// Its name.
    pub name: String,
    /// The partitions.
    pub partitions: Vec<i32>,
}

/// Removes the epochs in which the partitions were assigned.
pub(crate) fn without_epochs(owned: &OwnedPartitions) -> Partitions {
    owned.iter().map(|(topic, partitions)| (*topic, partitions.keys().copied().collect())).collect()
}
