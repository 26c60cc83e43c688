//! Checks rights and disk space before a copy changes anything.
//!
//! Brokers silently leave out of their lists what a user may not describe. So a right to all topics or groups is tried on a name that no
//! ACL has, and on the name of every ACL: no other name can be decided differently.

use std::collections::{BTreeMap, BTreeSet};

use coreline_client::configs::{self as rows, Resource};
use coreline_client::metadata::Topics;
use coreline_client::{ClientError, Cluster, Partition, To, text, topic_name};
use coreline_reports::failure::Failure;
use coreline_reports::moment::show_bytes;
use coreline_wire::ErrorCode;
use coreline_wire::acl::{Operation, PatternType, ResourceType, WILDCARD};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    DescribeClusterRequest, DescribeConfigsRequest, DescribeGroupsRequest, DescribeLogDirsRequest, DescribeTransactionsRequest,
    FetchRequest, GroupId, HeartbeatRequest, IncrementalAlterConfigsRequest, TransactionalId,
};

use crate::{AT_ONCE, UNUSED_NAME, rules};

/// A right. Any operation on the cluster can be checked; Describe, Read, DescribeConfigs and AlterConfigs on topics and groups; and
/// Describe on transactional ids.
pub(crate) type Right = (ResourceType, Operation);

/// The rights to read all that a copy has.
pub(crate) const TO_READ: &[Right] = &[
    (ResourceType::Cluster, Operation::Describe),
    (ResourceType::Cluster, Operation::DescribeConfigs),
    (ResourceType::Topic, Operation::Describe),
    (ResourceType::Topic, Operation::Read),
    (ResourceType::Topic, Operation::DescribeConfigs),
    (ResourceType::Group, Operation::Describe),
    (ResourceType::Group, Operation::DescribeConfigs),
    (ResourceType::TransactionalId, Operation::Describe),
];

/// The rights to write it. An offset commit takes Read.
pub(crate) const TO_WRITE: &[Right] = &[
    (ResourceType::Cluster, Operation::Describe),
    (ResourceType::Cluster, Operation::DescribeConfigs),
    (ResourceType::Cluster, Operation::Create),
    (ResourceType::Cluster, Operation::Alter),
    (ResourceType::Cluster, Operation::AlterConfigs),
    (ResourceType::Topic, Operation::Read),
    (ResourceType::Topic, Operation::AlterConfigs),
    (ResourceType::Group, Operation::Read),
    (ResourceType::Group, Operation::AlterConfigs),
];

/// Fails with all rights that the user lacks on `place`, such as `the source`. Rights on topics are for these topics, or for all.
pub(crate) fn rights(cluster: &mut Cluster, place: &str, needed: &[Right], topics: Option<&[String]>) -> Result<(), Failure> {
    let acls = match rules::acls(cluster) {
        Ok(None) => return Ok(()),
        Err(ClientError::Kafka { code: ErrorCode::ClusterAuthorizationFailed, .. }) => BTreeSet::new(),
        // The rights are tried all the same, on the names that are known.
        Err(error) if rules::is_not_offered(&error) => BTreeSet::new(),
        Err(error) => return Err(Failure::Failed(format!("cannot check the user's permissions on {place}: {error}"))),
        Ok(Some(acls)) => acls,
    };
    let mut missing = Vec::new();
    for &(resource, operation) in needed {
        let named = acls.iter().filter(|acl| acl.resource == resource && acl.name != WILDCARD);
        let named = named.map(|acl| if acl.pattern == PatternType::Prefixed { acl.name.clone() + UNUSED_NAME } else { acl.name.clone() });
        let names = match (resource, topics) {
            (ResourceType::Topic, Some(topics)) => topics.to_vec(),
            _ => std::iter::once(UNUSED_NAME.to_owned()).chain(named.collect::<BTreeSet<_>>()).collect(),
        };
        for some in names.chunks(AT_ONCE) {
            let refused = cluster.retry(|cluster| refused(cluster, (resource, operation), some))?;
            let Some(name) = some.iter().find(|name| refused.contains(name)) else { continue };
            missing.push(match name.strip_suffix(UNUSED_NAME) {
                _ if resource == ResourceType::Cluster => format!("{operation:?} on the cluster"),
                Some("") => format!("{operation:?} on all {resource}s"),
                Some(prefix) => format!("{operation:?} on the {resource}s that begin with '{prefix}'"),
                None => format!("{operation:?} on {resource} '{name}'"),
            });
            break;
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    Err(Failure::Failed(format!("nothing was changed, because the user lacks permissions on {place}: {}", missing.join(", "))))
}

/// The names for which the right is missing, found by requests that have no effect.
pub(crate) fn refused(cluster: &mut Cluster, right: Right, names: &[String]) -> Result<Vec<String>, ClientError> {
    let resources = names.iter().cloned().map(if right.0 == ResourceType::Topic { Resource::Topic } else { Resource::Group });
    let codes: Vec<(String, i16)> = match right {
        (ResourceType::Cluster, operation) => {
            let answer = cluster.call(&To::Any, |_| DescribeClusterRequest::default().with_include_cluster_authorized_operations(true))?;
            return Ok(if answer.cluster_authorized_operations & (1 << operation.code()) == 0 { names.to_vec() } else { Vec::new() });
        }
        (_, Operation::DescribeConfigs) => {
            let one = |of: Resource| DescribeConfigsResource::default().with_resource_type(of.kind()).with_resource_name(text(&of.name()));
            let answer = cluster.call(&To::Any, |_| DescribeConfigsRequest::default().with_resources(resources.map(one).collect()))?;
            answer.results.iter().map(|one| (one.resource_name.to_string(), one.error_code)).collect()
        }
        (_, Operation::AlterConfigs) => {
            let request = IncrementalAlterConfigsRequest::default().with_resources(resources.map(|of| rows::changes(&of, &[])).collect());
            let answer = cluster.call(&To::Any, |_| request.with_validate_only(true))?;
            answer.responses.iter().map(|one| (one.resource_name.to_string(), one.error_code)).collect()
        }
        (ResourceType::Topic, Operation::Read) => {
            let topic = FetchTopic::default().with_partitions(vec![FetchPartition::default().with_partition(i32::MAX)]);
            let topics = names.iter().map(|name| topic.clone().with_topic(topic_name(name))).collect();
            let answer = cluster.call(&To::Any, |_| FetchRequest::default().with_topics(topics))?;
            answer.responses.iter().flat_map(|one| one.partitions.iter().map(|p| (one.topic.to_string(), p.error_code))).collect()
        }
        (ResourceType::Topic, Operation::Describe) => {
            cluster.metadata(Topics::Named(names))?.topics.into_iter().map(|topic| (topic.name, topic.error.code())).collect()
        }
        (ResourceType::Group, Operation::Read) => {
            let request = |name: &str| HeartbeatRequest::default().with_group_id(GroupId(text(name))).with_member_id(text(UNUSED_NAME));
            let answers = names.iter().map(|name| Ok((name.clone(), cluster.call(&To::Any, |_| request(name))?.error_code)));
            answers.collect::<Result<_, ClientError>>()?
        }
        (ResourceType::Group, Operation::Describe) => {
            let request = DescribeGroupsRequest::default().with_groups(names.iter().map(|name| GroupId(text(name))).collect());
            cluster.call(&To::Any, |_| request)?.groups.iter().map(|one| (one.group_id.to_string(), one.error_code)).collect()
        }
        (ResourceType::TransactionalId, Operation::Describe) => {
            let ids = names.iter().map(|name| TransactionalId(text(name))).collect();
            let answer = cluster.call(&To::Any, |_| DescribeTransactionsRequest::default().with_transactional_ids(ids))?;
            answer.transaction_states.iter().map(|one| (one.transactional_id.to_string(), one.error_code)).collect()
        }
        _ => unreachable!("no request tries {right:?}"),
    };
    let refusals =
        [ErrorCode::TopicAuthorizationFailed, ErrorCode::GroupAuthorizationFailed, ErrorCode::TransactionalIdAuthorizationFailed];
    Ok(codes.into_iter().filter(|(_, code)| refusals.contains(&ErrorCode::from_code(*code))).map(|(name, _)| name).collect())
}

/// The disks of a cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sizes {
    /// Bytes of each partition's largest replica.
    pub(crate) partitions: BTreeMap<Partition, u64>,
    /// Free bytes of each broker that reports them.
    pub(crate) free: BTreeMap<i32, u64>,
}

/// Asks every running broker.
pub(crate) fn sizes(cluster: &mut Cluster) -> Result<Sizes, ClientError> {
    cluster.retry(|cluster| {
        let mut sizes = Sizes::default();
        for node in cluster.metadata(Topics::None)?.brokers.iter().map(|broker| broker.id) {
            let answer = cluster.call(&To::Node(node), |_| DescribeLogDirsRequest::default().with_topics(None))?;
            ClientError::check(answer.error_code, None, || format!("the disks of broker {node}"))?;
            // Directories on one file system report the same figures.
            let disks: BTreeSet<_> = answer.results.iter().map(|dir| (dir.total_bytes, dir.usable_bytes)).collect();
            disks.iter().filter_map(|(total, free)| room(*total, *free)).for_each(|free| *sizes.free.entry(node).or_default() += free);
            for topic in answer.results.iter().flat_map(|dir| &dir.topics) {
                for p in &topic.partitions {
                    let size = sizes.partitions.entry((topic.name.to_string(), p.partition_index)).or_default();
                    *size = u64::try_from(p.partition_size).unwrap_or(0).max(*size);
                }
            }
        }
        Ok(sizes)
    })
}

/// The same for a cluster that is only read, whose sizes serve estimates. `None` if it does not tell them, as some managed services do.
pub(crate) fn sizes_if_told(cluster: &mut Cluster) -> Result<Option<Sizes>, ClientError> {
    match sizes(cluster) {
        Err(error) if rules::is_withheld(&error) => Ok(None),
        sizes => sizes.map(Some),
    }
}

/// The free bytes above the default of `log.dir.free.min.bytes`, below which a node refuses the records of all topics.
fn room(total: i64, free: i64) -> Option<u64> {
    let reserve = (total / 50).clamp(64 << 20, 512 << 20).min(total / 4);
    Some(u64::try_from(free).ok()?.saturating_sub(u64::try_from(reserve).unwrap_or(0)))
}

/// Fails unless every broker has room for its even share of `bytes`, which counts all replicas, and for the `largest` partition.
pub(crate) fn space(target: &Sizes, bytes: u64, largest: u64) -> Result<(), Failure> {
    let share = (bytes / target.free.len().max(1) as u64).max(largest);
    // Indexes, and uneven placement.
    let needed = share + share / 10;
    let Some((node, free)) = target.free.iter().find(|(_, free)| **free < needed) else { return Ok(()) };
    let [free, needed] = [*free, needed].map(|bytes| show_bytes(bytes as i64));
    Err(Failure::Failed(format!("nothing was changed, because broker {node} has {free} of free disk space and needs about {needed}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fullest_broker_decides() {
        let target = Sizes { free: [(1, 9000), (2, 110)].into(), ..Sizes::default() };
        assert_eq!(space(&target, 200, 100), Ok(()));
        assert!(space(&target, 220, 10).unwrap_err().sentence().unwrap().contains("broker 2 has 110 B"));
        assert!(space(&target, 150, 150).is_err());
    }
}
