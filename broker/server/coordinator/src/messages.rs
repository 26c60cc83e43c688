//! Requests to the group coordinator and its responses. They are owned and `Send`, to cross the mesh, and independent of protocol versions.
//!
//! Handlers convert between them and the versions of the protocol. Strings and blobs are owned copies, so that a member does not keep the
//! receive buffer of a connection alive.

use bytes::Bytes;
use coreline_wire::TopicId;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::message::streams_group_describe::DescribedStreamsGroup;

pub use crate::group::consumer::request::{
    ConsumerDescribeAnswer, ConsumerHeartbeat, ConsumerHeartbeatAnswer, DescribedConsumer, TopicShare,
};
pub use crate::messages_admin::{DescribeAnswer, DescribedMember, ListAnswer, ListGroups, ListedGroup, OffsetDelete, OffsetDeleteAnswer};
pub use crate::messages_roster::{HOLD_MS, ShareHeartbeat, ShareStep, ShareTopics, StreamsAnswer, StreamsHeartbeat};
use coreline_metadata::claim::{Marker, Permit, Producer};

/// A request to the group coordinator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GroupRequest {
    /// Checks whether the group coordinator is available. Creates `__consumer_offsets` if needed. Answered by the driver.
    Locate,
    /// JoinGroup. May be parked until the join phase ends.
    Join(JoinGroup),
    /// SyncGroup. Parked until the leader's assignment is durable.
    Sync(SyncGroup),
    /// Heartbeat.
    Heartbeat(Heartbeat),
    /// LeaveGroup.
    Leave(LeaveGroup),
    /// OffsetCommit of one group. Parked until durable.
    Commit(OffsetCommit),
    /// OffsetFetch of one group.
    Fetch(OffsetFetch),
    /// ListGroups, of all partitions of this coordinator.
    List(ListGroups),
    /// DescribeGroups, one group by its name.
    Describe(String),
    /// DeleteGroups, one group by its name. Parked until durable.
    Delete(String),
    /// OffsetDelete. Parked until durable.
    DeleteOffsets(OffsetDelete),
    /// ConsumerGroupHeartbeat (KIP-848). Parked until durable.
    ConsumerHeartbeat(Box<ConsumerHeartbeat>),
    /// ConsumerGroupDescribe, one group by its name.
    ConsumerDescribe(String),
    /// The marker of a transaction for a partition of `__consumer_offsets`. Parked until durable.
    EndTransaction {
        /// The partition.
        partition: i32,
        /// The only leader epoch in which it may be written.
        leader_epoch: LeaderEpoch,
        /// The marker.
        marker: Marker,
    },
    /// ShareGroupHeartbeat (KIP-932). Parked until durable.
    ShareHeartbeat(Box<ShareHeartbeat>),
    /// ShareGroupDescribe, one group by its name.
    ShareDescribe(String),
    /// A step of an administrator on the share group of this name. Parked until durable.
    ShareAdmin(String, ShareStep),
    /// StreamsGroupHeartbeat (KIP-1071). Parked until durable.
    StreamsHeartbeat(Box<StreamsHeartbeat>),
    /// StreamsGroupDescribe, one group by its name.
    StreamsDescribe(String),
}

/// The response to a [`GroupRequest`], variant by variant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GroupResponse {
    /// To `Locate`.
    Located(ErrorCode),
    /// To `Join`.
    Join(JoinAnswer),
    /// To `Sync`.
    Sync(SyncAnswer),
    /// To `Heartbeat`.
    Heartbeat(ErrorCode),
    /// To `Leave`.
    Leave(LeaveAnswer),
    /// To `Commit`.
    Commit(CommitAnswer),
    /// To `Fetch`.
    Fetch(FetchAnswer),
    /// To `List`.
    Listed(ListAnswer),
    /// To `Describe`.
    Described(DescribeAnswer),
    /// To `Delete`.
    Deleted(ErrorCode),
    /// To `DeleteOffsets`.
    DeletedOffsets(OffsetDeleteAnswer),
    /// To `ConsumerHeartbeat` and `ShareHeartbeat`.
    ConsumerHeartbeat(ConsumerHeartbeatAnswer),
    /// To `ConsumerDescribe` and `ShareDescribe`.
    ConsumerDescribe(Box<ConsumerDescribeAnswer>),
    /// To `EndTransaction`.
    TransactionEnded(ErrorCode),
    /// To `ShareAdmin`.
    ShareAdmin(Result<ShareTopics, ErrorCode>),
    /// To `StreamsHeartbeat`.
    StreamsHeartbeat(Box<StreamsAnswer>),
    /// To `StreamsDescribe`.
    StreamsDescribe(Box<DescribedStreamsGroup>),
}

/// JoinGroup: a member wants to join the next generation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct JoinGroup {
    /// The group.
    pub group_id: String,
    /// Empty for a member that has no id yet.
    pub member_id: String,
    /// KIP-345: the group instance id, by which a static member is known across restarts.
    pub instance_id: Option<String>,
    /// The client id; a generated member id starts with it.
    pub client_id: String,
    /// Address of the client as Kafka writes it, `/127.0.0.1`.
    pub client_host: String,
    /// The member is removed after this time without a heartbeat.
    pub session_timeout_ms: i32,
    /// Time in which the member must rejoin; in version 0 the session timeout.
    pub rebalance_timeout_ms: i32,
    /// `consumer`, `connect`, ...
    pub protocol_type: String,
    /// The assignors that the member supports, the preferred one first, each with an opaque blob.
    pub protocols: Vec<(String, Bytes)>,
    /// KIP-394 (v4+): a new member first gets an id and must join again with it.
    pub requires_known_member_id: bool,
    /// KIP-814 (v9+): a rejoining static leader can be asked to skip the assignment.
    pub supports_skip_assignment: bool,
    /// In a consumer group: decides which matches of regular expressions count.
    pub sight: coreline_metadata::access::authorizer::Sight,
}

/// The generation that a member has joined, or an error.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct JoinAnswer {
    /// Outcome.
    pub error: ErrorCode,
    /// -1 with an error.
    pub generation_id: i32,
    /// Type of the group.
    pub protocol_type: Option<String>,
    /// The assignor chosen for the generation.
    pub protocol_name: Option<String>,
    /// Member id of the leader; empty with an error.
    pub leader: String,
    /// The leader must not compute an assignment (v9+).
    pub skip_assignment: bool,
    /// The member's id, possibly a new one.
    pub member_id: String,
    /// All members for the leader, none for the others.
    pub members: Vec<JoinedMember>,
}

impl JoinAnswer {
    /// An answer without a generation.
    pub fn error(error: ErrorCode, member_id: &str) -> Self {
        JoinAnswer { error, generation_id: -1, member_id: member_id.to_owned(), ..JoinAnswer::default() }
    }
}

/// A member, as reported to the leader.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct JoinedMember {
    /// Its id.
    pub member_id: String,
    /// Its static name.
    pub instance_id: Option<String>,
    /// Its metadata for the chosen protocol.
    pub metadata: Bytes,
}

/// SyncGroup: a member requests its assignment; the leader sends the assignments of all members.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SyncGroup {
    /// The group.
    pub group_id: String,
    /// The generation that the member joined.
    pub generation_id: i32,
    /// The member.
    pub member_id: String,
    /// Its static name.
    pub instance_id: Option<String>,
    /// KIP-559 (v5+): if present, must match the group's protocol type.
    pub protocol_type: Option<String>,
    /// KIP-559 (v5+): if present, must match the generation's protocol.
    pub protocol_name: Option<String>,
    /// Sent by the leader: member ids with their opaque assignments.
    pub assignments: Vec<(String, Bytes)>,
}

/// A member's assignment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SyncAnswer {
    /// Outcome.
    pub error: ErrorCode,
    /// Type of the group.
    pub protocol_type: Option<String>,
    /// The assignor of the generation.
    pub protocol_name: Option<String>,
    /// Opaque; empty with an error or if the leader assigned nothing to the member.
    pub assignment: Bytes,
}

impl SyncAnswer {
    /// An answer without an assignment.
    pub fn error(error: ErrorCode) -> Self {
        SyncAnswer { error, ..SyncAnswer::default() }
    }
}

/// A heartbeat of a member.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Heartbeat {
    /// The group.
    pub group_id: String,
    /// The generation that the member belongs to.
    pub generation_id: i32,
    /// The member.
    pub member_id: String,
    /// Its static name.
    pub instance_id: Option<String>,
}

/// LeaveGroup: members leave the group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LeaveGroup {
    /// The group.
    pub group_id: String,
    /// One below v3, any number from v3.
    pub members: Vec<LeavingMember>,
}

/// A leaving member, identified by its member id, or only by its instance id if an administrator removes it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LeavingMember {
    /// Its id; empty if identified by its instance id.
    pub member_id: String,
    /// Its static name.
    pub instance_id: Option<String>,
}

/// The outcome per member.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LeaveAnswer {
    /// Outcome for the request as a whole.
    pub error: ErrorCode,
    /// The members of the request, each with its outcome.
    pub members: Vec<(LeavingMember, ErrorCode)>,
}

/// OffsetCommit: offsets to store for a group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OffsetCommit {
    /// The group; may be empty, as in Kafka.
    pub group_id: String,
    /// The member's generation, or -1 for a consumer without group management.
    pub generation_id: i32,
    /// The member, or empty.
    pub member_id: String,
    /// Its static name.
    pub instance_id: Option<String>,
    /// Versions 2 to 4: retention of these offsets, instead of `offsets.retention.minutes`; -1 to use that setting.
    pub retention_ms: i64,
    /// From v9 a missing group is `GROUP_ID_NOT_FOUND` instead of `ILLEGAL_GENERATION`.
    pub reports_missing_group: bool,
    /// The topics. The handler has already answered for those that do not exist.
    pub topics: Vec<TopicCommit>,
    /// TxnOffsetCommit: the offsets count when this producer commits its transaction.
    pub transaction: Option<(Producer, Permit)>,
    /// All its topics are closed to the members, so it counts whatever the state of the group.
    pub is_import: bool,
    /// No client has sent it: these are the offsets that were found for [`Implied::Interrupted`].
    pub settles_places: bool,
}

/// The offsets of one topic.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TopicCommit {
    /// Its name.
    pub name: String,
    /// Its id; zero when unknown.
    pub id: TopicId,
    /// Its partitions.
    pub partitions: Vec<PartitionCommit>,
}

/// One partition's committed offset.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionCommit {
    /// The partition.
    pub partition: i32,
    /// Offset of the next record to consume.
    pub offset: Offset,
    /// Leader epoch of the record before that offset, or -1 (v6+).
    pub leader_epoch: LeaderEpoch,
    /// Metadata string of the client.
    pub metadata: Option<String>,
    /// Set by the coordinator if the member may not commit this partition (KIP-848: it got it in a later epoch, or has lost it).
    pub refused: ErrorCode,
}

/// Outcome per partition, in the order of the request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CommitAnswer {
    /// Topics by name.
    pub topics: Vec<(String, Vec<(i32, ErrorCode)>)>,
}

impl CommitAnswer {
    /// Sets `error` for every partition that does not have an error yet.
    #[must_use]
    pub fn refuse(mut self, error: ErrorCode) -> CommitAnswer {
        let codes = self.topics.iter_mut().flat_map(|(_, partitions)| partitions).map(|(_, code)| code);
        codes.filter(|code| code.is_ok()).for_each(|code| *code = error);
        self
    }
}

/// OffsetFetch: the committed offsets to return.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OffsetFetch {
    /// The group.
    pub group_id: String,
    /// The requesting member (v9+); `None` for an administrator.
    pub member_id: Option<String>,
    /// Its epoch (v9+), or -1.
    pub member_epoch: i32,
    /// Topics by name, or `None` for all topics of the group.
    pub topics: Option<Vec<(String, Vec<i32>)>>,
    /// KIP-447: `UNSTABLE_OFFSET_COMMIT` for partitions with offsets of an open transaction.
    pub require_stable: bool,
    /// The [`client_key`] of a sender that names its partitions, as a member does.
    pub client: Option<u64>,
    /// The metadata of a site that a switch has locked. The positions of running members then count as offsets.
    pub locked: Option<crate::cluster::Cluster>,
}

/// Stands for a client id on a host, which is all that the connections of one consumer have in common. It is stored: 64-bit FNV-1a.
pub fn client_key(client_id: &str, client_host: &str) -> u64 {
    let bytes = client_host.bytes().chain([0]).chain(client_id.bytes());
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

/// Committed offsets of one group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FetchAnswer {
    /// Outcome for the group.
    pub error: ErrorCode,
    /// Topics by name, in the order of the request; in order of names if all were requested.
    pub topics: Vec<(String, Vec<FetchedOffset>)>,
}

/// One partition's committed offset. If there is none, offset and leader epoch are -1 and the metadata is empty.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedOffset {
    /// The partition.
    pub partition: i32,
    /// Offset of the next record to consume.
    pub offset: Offset,
    /// Leader epoch of the record before that offset.
    pub leader_epoch: LeaderEpoch,
    /// Metadata string of the client.
    pub metadata: String,
    /// Nothing is committed, and the offset stands for a place that only the partition's leader knows.
    pub implied: Option<Implied>,
    /// `UNSTABLE_OFFSET_COMMIT`, or none.
    pub error: ErrorCode,
}

/// The place of a group in a partition in which it has committed nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Implied {
    /// The first record, because the partition was added.
    Start,
    /// Where a member had begun when the topic was deleted (`group/interruption.rs`).
    Interrupted(crate::group::record::Interruption),
    /// Where a member has begun that still runs.
    Running(crate::group::record::Interruption),
}

impl FetchedOffset {
    /// The result for a partition without a committed offset.
    pub fn none(partition: i32) -> Self {
        FetchedOffset {
            partition,
            offset: Offset::NONE,
            leader_epoch: LeaderEpoch::NONE,
            metadata: String::new(),
            implied: None,
            error: ErrorCode::None,
        }
    }
}

impl GroupRequest {
    /// The group that the request concerns; `None` if it is not a single one.
    pub fn group_id(&self) -> Option<&str> {
        match self {
            GroupRequest::Locate | GroupRequest::List(_) | GroupRequest::EndTransaction { .. } => None,
            GroupRequest::Join(request) => Some(&request.group_id),
            GroupRequest::Sync(request) => Some(&request.group_id),
            GroupRequest::Heartbeat(request) => Some(&request.group_id),
            GroupRequest::Leave(request) => Some(&request.group_id),
            GroupRequest::Commit(request) => Some(&request.group_id),
            GroupRequest::Fetch(request) => Some(&request.group_id),
            GroupRequest::Describe(group_id) | GroupRequest::Delete(group_id) => Some(group_id),
            GroupRequest::DeleteOffsets(request) => Some(&request.group_id),
            GroupRequest::ConsumerHeartbeat(request) => Some(&request.group_id),
            GroupRequest::ConsumerDescribe(group_id) => Some(group_id),
            GroupRequest::ShareHeartbeat(request) => Some(&request.group_id),
            GroupRequest::StreamsHeartbeat(asked) => Some(&asked.request.group_id),
            GroupRequest::ShareDescribe(id) | GroupRequest::ShareAdmin(id, _) | GroupRequest::StreamsDescribe(id) => Some(id),
        }
    }

    /// Whether the request may wait for minutes. The mesh then counts it against the credits for parked requests.
    pub fn may_park(&self) -> bool {
        matches!(self, GroupRequest::Join(_) | GroupRequest::Sync(_))
    }

    /// The response that refuses this request with `error`, per member or partition where the protocol requires it.
    pub fn refuse(&self, error: ErrorCode) -> GroupResponse {
        match self {
            GroupRequest::Locate => GroupResponse::Located(error),
            GroupRequest::EndTransaction { .. } => GroupResponse::TransactionEnded(error),
            GroupRequest::Join(request) => GroupResponse::Join(JoinAnswer::error(error, &request.member_id)),
            GroupRequest::Sync(_) => GroupResponse::Sync(SyncAnswer::error(error)),
            GroupRequest::Heartbeat(_) => GroupResponse::Heartbeat(error),
            GroupRequest::Leave(_) => GroupResponse::Leave(LeaveAnswer { error, members: Vec::new() }),
            GroupRequest::Commit(request) => GroupResponse::Commit(request.refuse(error)),
            GroupRequest::Fetch(_) => GroupResponse::Fetch(FetchAnswer { error, topics: Vec::new() }),
            GroupRequest::List(_) => GroupResponse::Listed(ListAnswer { error, groups: Vec::new() }),
            GroupRequest::Describe(_) => GroupResponse::Described(DescribeAnswer { error, ..DescribeAnswer::default() }),
            GroupRequest::Delete(_) => GroupResponse::Deleted(error),
            GroupRequest::DeleteOffsets(_) => GroupResponse::DeletedOffsets(OffsetDeleteAnswer { error, topics: Vec::new() }),
            GroupRequest::ConsumerHeartbeat(_) | GroupRequest::ShareHeartbeat(_) => {
                GroupResponse::ConsumerHeartbeat(ConsumerHeartbeatAnswer::error(error, None))
            }
            GroupRequest::ShareAdmin(..) => GroupResponse::ShareAdmin(Err(error)),
            GroupRequest::StreamsHeartbeat(_) => GroupResponse::StreamsHeartbeat(Box::new(StreamsAnswer::error(error))),
            GroupRequest::StreamsDescribe(_) => {
                GroupResponse::StreamsDescribe(Box::new(DescribedStreamsGroup { error, ..Default::default() }))
            }
            GroupRequest::ConsumerDescribe(_) | GroupRequest::ShareDescribe(_) => {
                GroupResponse::ConsumerDescribe(Box::new(ConsumerDescribeAnswer::error(error, None)))
            }
        }
    }
}

impl OffsetCommit {
    /// Whether it has neither a generation nor a member.
    pub(crate) fn names_no_member(&self) -> bool {
        self.generation_id < 0 && self.member_id.is_empty() && self.instance_id.is_none()
    }

    /// Refuses every partition with `error`.
    pub fn refuse(&self, error: ErrorCode) -> CommitAnswer {
        let outcomes = |topic: &TopicCommit| topic.partitions.iter().map(|p| (p.partition, error)).collect();
        CommitAnswer { topics: self.topics.iter().map(|topic| (topic.name.clone(), outcomes(topic))).collect() }
    }
}
