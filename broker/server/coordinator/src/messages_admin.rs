//! Requests of administrators to the group coordinator: list, describe and delete groups, delete offsets. Part of
//! [`crate::messages`].

use bytes::Bytes;
use coreline_wire::error_code::ErrorCode;

/// ListGroups: filters for the groups.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ListGroups {
    /// States to include, case-insensitive; empty for all.
    pub states: Vec<String>,
    /// Types to include, case-insensitive (`classic`, `consumer`); empty for all. Unknown types match nothing.
    pub types: Vec<String>,
}

/// The groups of this coordinator.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ListAnswer {
    /// Outcome; `COORDINATOR_LOAD_IN_PROGRESS` while any partition is being loaded.
    pub error: ErrorCode,
    /// The groups, unordered.
    pub groups: Vec<ListedGroup>,
}

/// A group in a list.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ListedGroup {
    /// Its name.
    pub group_id: String,
    /// `consumer`, `connect`, ...; empty for a group that never had a member.
    pub protocol_type: String,
    /// The name of its state.
    pub state: &'static str,
    /// `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
}

/// Description of a classic group, or an error.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DescribeAnswer {
    /// Outcome. Versions that do not have `GROUP_ID_NOT_FOUND` report a dead group instead.
    pub error: ErrorCode,
    /// Description of the error.
    pub message: Option<String>,
    /// The name of its state.
    pub state: &'static str,
    /// `consumer`, `connect`, ...
    pub protocol_type: String,
    /// The assignor; only for a stable generation.
    pub protocol: String,
    /// Members in the order of their ids.
    pub members: Vec<DescribedMember>,
}

/// Description of a member.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DescribedMember {
    /// Its id.
    pub member_id: String,
    /// Its static name.
    pub instance_id: Option<String>,
    /// The client's name for itself.
    pub client_id: String,
    /// Its address.
    pub client_host: String,
    /// Its metadata for the group's protocol; only for a stable generation.
    pub metadata: Bytes,
    /// Its assignment, as sent by the leader.
    pub assignment: Bytes,
}

/// OffsetDelete: offsets to delete.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OffsetDelete {
    /// The group.
    pub group_id: String,
    /// Partitions by topic. The handler has already answered for those that do not exist.
    pub topics: Vec<(String, Vec<i32>)>,
}

/// Outcome per partition, in the order of the request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OffsetDeleteAnswer {
    /// Outcome for the group; with an error there are no topics.
    pub error: ErrorCode,
    /// Topics by name.
    pub topics: Vec<(String, Vec<(i32, ErrorCode)>)>,
}
