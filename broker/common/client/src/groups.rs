//! Lists the groups of all brokers and describes single groups, of every type.

use coreline_wire::ErrorCode;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, GroupId, ListGroupsRequest, consumer_group_describe_response,
    describe_groups_response,
};

use super::assign::read_assignment;
use super::metadata::Topics;
use super::partial::Partial;
use super::{ClientError, Cluster, Partition, To, text};

/// A group in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Listed {
    pub group: String,
    /// Empty if the broker is too old to report it.
    pub state: String,
    /// `classic`, `consumer`, ...; empty if the broker is too old to report it.
    pub kind: String,
    pub protocol: String,
    pub coordinator: i32,
}

/// A group with its members.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Described {
    pub group: String,
    pub state: String,
    /// `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
    /// Empty until one is chosen.
    pub assignor: String,
    pub coordinator: i32,
    pub members: Vec<DescribedMember>,
}

impl Described {
    /// True for a share group, whose offsets have requests of their own.
    pub fn is_share(&self) -> bool {
        self.kind == "share"
    }

    /// True if the group has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct DescribedMember {
    pub id: String,
    pub instance: Option<String>,
    pub client_id: String,
    pub host: String,
    /// Sorted.
    pub partitions: Vec<Partition>,
    /// Only in a streams group.
    pub tasks: Option<Tasks>,
}

/// What a thread of a Streams application runs. Tasks have the names that it logs, such as `0_3`.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[allow(missing_docs)]
pub struct Tasks {
    pub process: String,
    pub active: Vec<String>,
    pub standby: Vec<String>,
}

impl Cluster {
    /// The groups of all brokers, sorted by name.
    pub fn list_groups(&mut self) -> Result<Vec<Listed>, ClientError> {
        // If one broker fails, all are asked again, because its groups move to the others.
        let mut all = self.retry(|cluster| {
            let mut all = Vec::new();
            for node in cluster.metadata(Topics::None)?.brokers.iter().map(|b| b.id) {
                all.extend(cluster.groups_of(node)?);
            }
            Ok(all)
        })?;
        sort(&mut all);
        Ok(all)
    }

    /// The same of the brokers that answer.
    pub fn reachable_groups(&mut self) -> Result<Partial<Listed>, ClientError> {
        let mut all = self.ask_each(Cluster::groups_of)?;
        sort(&mut all.found);
        Ok(all)
    }

    fn groups_of(&mut self, node: i32) -> Result<Vec<Listed>, ClientError> {
        let answer = self.call(&To::Node(node), |_| ListGroupsRequest::default())?;
        ClientError::check(answer.error_code, None, || format!("groups of broker {node}"))?;
        let listed = answer.groups.iter().map(|g| Listed {
            group: g.group_id.to_string(),
            state: g.group_state.to_string(),
            kind: g.group_type.to_string().to_lowercase(),
            protocol: g.protocol_type.to_string(),
            coordinator: node,
        });
        Ok(listed.collect())
    }

    /// A group with its members; `None` if it does not exist.
    pub fn describe_group(&mut self, group: &str) -> Result<Option<Described>, ClientError> {
        self.retry(|cluster| cluster.describe_group_once(group))
    }

    fn describe_group_once(&mut self, group: &str) -> Result<Option<Described>, ClientError> {
        let node = self.coordinator(group)?;
        let (to, ids) = (To::Node(node), || vec![GroupId(text(group))]);
        if self.supports::<ConsumerGroupDescribeRequest>(&to)?
            && let Some(found) = self.call(&to, |_| ConsumerGroupDescribeRequest::default().with_group_ids(ids()))?.groups.pop()
        {
            match ErrorCode::from_code(found.error_code) {
                // The group uses the other protocol, or this one is disabled: try the other one.
                ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion => {}
                ErrorCode::None => return Ok(Some(of_consumer(group, node, found))),
                code => return Err(ClientError::kafka(code.code(), None, format!("group '{group}'"))),
            }
        }
        let Some(found) = self.call(&to, |_| DescribeGroupsRequest::default().with_groups(ids()))?.groups.pop() else { return Ok(None) };
        match ErrorCode::from_code(found.error_code) {
            // KIP-1043. Older brokers report missing groups as dead.
            ErrorCode::GroupIdNotFound => match self.describe_share_groups(node, &[group])?.pop() {
                None => Ok(self.describe_streams_groups(node, &[group])?.pop()),
                found => Ok(found),
            },
            ErrorCode::None if *found.group_state == *"Dead" => Ok(None),
            ErrorCode::None => Ok(Some(of_classic(group, node, found))),
            code => Err(ClientError::kafka(code.code(), found.error_message.as_deref(), format!("group '{group}'"))),
        }
    }

    /// Deletes a group; returns the error code.
    pub fn delete_group(&mut self, group: &str) -> Result<ErrorCode, ClientError> {
        let make = |_| DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(group))]);
        self.ask(&To::Coordinator(group.to_string()), make, |answer| {
            let code = answer.results.first().map_or(ErrorCode::None, |r| ErrorCode::from_code(r.error_code));
            if code.is_retriable() { Err(ClientError::kafka(code.code(), None, format!("group '{group}'"))) } else { Ok(code) }
        })
    }
}

fn sort(all: &mut Vec<Listed>) {
    all.sort_by(|a, b| a.group.cmp(&b.group));
    // A group that moves meanwhile may be listed by two brokers.
    all.dedup_by(|a, b| a.group == b.group);
}

/// False if the group is missing or of another type, or if its type is disabled.
pub(super) fn is_found(group: &str, code: i16, message: Option<&str>) -> Result<bool, ClientError> {
    match ErrorCode::from_code(code) {
        ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion | ErrorCode::InvalidGroupId => Ok(false),
        _ => ClientError::check(code, message, || format!("group '{group}'")).map(|()| true),
    }
}

pub(super) fn of_consumer(group: &str, node: i32, found: consumer_group_describe_response::DescribedGroup) -> Described {
    let member = |m: &consumer_group_describe_response::Member| {
        let each = |t: &consumer_group_describe_response::TopicPartitions| {
            t.partitions.iter().map(|p| (t.topic_name.to_string(), *p)).collect::<Vec<_>>()
        };
        let mut partitions: Vec<Partition> = m.assignment.topic_partitions.iter().flat_map(each).collect();
        partitions.sort();
        DescribedMember {
            id: m.member_id.to_string(),
            instance: m.instance_id.as_ref().map(|i| i.to_string()),
            client_id: m.client_id.to_string(),
            host: m.client_host.to_string(),
            partitions,
            tasks: None,
        }
    };
    Described {
        group: group.to_string(),
        state: found.group_state.to_string(),
        kind: "consumer",
        assignor: found.assignor_name.to_string(),
        coordinator: node,
        members: found.members.iter().map(member).collect(),
    }
}

pub(super) fn of_classic(group: &str, node: i32, found: describe_groups_response::DescribedGroup) -> Described {
    let member = |m: &describe_groups_response::DescribedGroupMember| DescribedMember {
        id: m.member_id.to_string(),
        instance: m.group_instance_id.as_ref().map(|i| i.to_string()),
        client_id: m.client_id.to_string(),
        host: m.client_host.to_string(),
        // Groups of another protocol type have their own assignment format.
        partitions: read_assignment(&m.member_assignment).filter(|_| *found.protocol_type == *"consumer").unwrap_or_default(),
        tasks: None,
    };
    Described {
        group: group.to_string(),
        state: found.group_state.to_string(),
        kind: "classic",
        assignor: found.protocol_data.to_string(),
        coordinator: node,
        members: found.members.iter().map(member).collect(),
    }
}
