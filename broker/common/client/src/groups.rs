//! Lists the groups of all brokers and describes single groups, of every type.

use coreline_wire::ErrorCode;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, GroupId, ListGroupsRequest, consumer_group_describe_response,
    describe_groups_response,
};

use super::assign::read_assignment;
use super::many::{Results, only};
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

/// Describes those groups of one coordinator that are of one type.
type Describer = fn(&mut Cluster, i32, &[&str]) -> Result<Vec<Described>, ClientError>;

/// Each with the values of [`Listed::kind`] that it is for. Brokers too old to report the type of a group are asked for both types.
pub(super) const DESCRIBERS: [(&[&str], Describer); 4] = [
    (&["", "consumer"], Cluster::describe_consumer_groups),
    (&["", "classic"], Cluster::describe_classic_groups),
    (&["share"], Cluster::describe_share_groups),
    (&["streams"], Cluster::describe_streams_groups),
];

impl Cluster {
    /// The groups of all brokers, sorted by name.
    pub fn list_groups(&mut self) -> Result<Vec<Listed>, ClientError> {
        // If one broker fails, all are asked again, because its groups move to the others.
        let mut all = self.retry(|cluster| cluster.ask_all(Cluster::groups_of))?;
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
        self.retry(|cluster| {
            let node = cluster.coordinator(group)?;
            // A request for another type of group does not find it (KIP-1043).
            for (_, describe) in DESCRIBERS {
                if let Some(found) = describe(cluster, node, &[group])?.pop() {
                    return Ok(Some(found));
                }
            }
            Ok(None)
        })
    }

    fn describe_consumer_groups(&mut self, node: i32, groups: &[&str]) -> Result<Vec<Described>, ClientError> {
        let (to, mut all) = (To::Node(node), Vec::new());
        if !self.supports::<ConsumerGroupDescribeRequest>(&to)? {
            return Ok(all);
        }
        for found in self.call(&to, |_| ConsumerGroupDescribeRequest::default().with_group_ids(ids(groups)))?.groups {
            match ErrorCode::from_code(found.error_code) {
                ErrorCode::None => all.push(of_consumer(node, found)),
                // The group uses the other protocol, or this one is disabled.
                ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion => {}
                code => return Err(ClientError::kafka(code.code(), None, format!("group '{}'", found.group_id.as_str()))),
            }
        }
        Ok(all)
    }

    fn describe_classic_groups(&mut self, node: i32, groups: &[&str]) -> Result<Vec<Described>, ClientError> {
        let mut all = Vec::new();
        for found in self.call(&To::Node(node), |_| DescribeGroupsRequest::default().with_groups(ids(groups)))?.groups {
            let what = format!("group '{}'", found.group_id.as_str());
            match ErrorCode::from_code(found.error_code) {
                // Older brokers report missing groups as dead.
                ErrorCode::None if *found.group_state != *"Dead" => all.push(of_classic(node, found)),
                ErrorCode::None | ErrorCode::GroupIdNotFound => {}
                code => return Err(ClientError::kafka(code.code(), found.error_message.as_deref(), what)),
            }
        }
        Ok(all)
    }

    /// Deletes a group; returns the error code.
    pub fn delete_group(&mut self, group: &str) -> Result<ErrorCode, ClientError> {
        only(self.delete_groups(&[group]))
    }

    /// The same for distinct groups.
    pub fn delete_groups(&mut self, groups: &[&str]) -> Results<ErrorCode> {
        let result = |group: &str, code: ErrorCode| {
            if code.is_retriable() { Err(ClientError::kafka(code.code(), None, format!("group '{group}'"))) } else { Ok(code) }
        };
        self.ask_coordinators(
            groups,
            |groups| DeleteGroupsRequest::default().with_groups_names(ids(groups)),
            |answer| {
                answer.results.iter().map(|r| (r.group_id.to_string(), result(&r.group_id, ErrorCode::from_code(r.error_code)))).collect()
            },
        )
    }
}

pub(super) fn ids(groups: &[&str]) -> Vec<GroupId> {
    groups.iter().map(|group| GroupId(text(group))).collect()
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

fn of_consumer(node: i32, found: consumer_group_describe_response::DescribedGroup) -> Described {
    let member = |m: &consumer_group_describe_response::Member| {
        let topics = m.assignment.topic_partitions.iter();
        let mut partitions = Vec::from_iter(topics.flat_map(|t| t.partitions.iter().map(|p| (t.topic_name.to_string(), *p))));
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
        group: found.group_id.to_string(),
        state: found.group_state.to_string(),
        kind: "consumer",
        assignor: found.assignor_name.to_string(),
        coordinator: node,
        members: found.members.iter().map(member).collect(),
    }
}

fn of_classic(node: i32, found: describe_groups_response::DescribedGroup) -> Described {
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
        group: found.group_id.to_string(),
        state: found.group_state.to_string(),
        kind: "classic",
        assignor: found.protocol_data.to_string(),
        coordinator: node,
        members: found.members.iter().map(member).collect(),
    }
}
