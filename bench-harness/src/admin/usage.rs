//! Requests about how a node is used: the space on its disks, its rates and its groups.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use coreline_client::topic_name;
use coreline_health::activity::{NodeActivity, Subject, TAG};
use coreline_wire::{ApiKey, ErrorCode};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::describe_log_dirs_response::{DescribeLogDirsResult, DescribeLogDirsTopic};
use kafka_protocol::messages::{DescribeClusterRequest, DescribeConfigsRequest, DescribeLogDirsRequest, ListGroupsRequest};

use super::{Admin, check};

/// The kind of resource in DescribeConfigs.
const BROKER: i8 = 4;
const RESERVES: [&str; 2] = ["log.dir.free.min.bytes", "log.dir.free.resume.bytes"];
/// The first version of DescribeLogDirs that tells a refusal from an empty list.
const REFUSAL_FROM: i16 = 3;
const NEEDS_RIGHT: &str = "the user needs Describe on the cluster";

/// Topics, each with its number of partitions.
pub(crate) type Partitions = Vec<(String, u32)>;

/// A data directory that works.
#[derive(Debug)]
pub(crate) struct DirUsage {
    pub(crate) path: String,
    /// Bytes of its file system, if the server tells them (KIP-827).
    pub(crate) total_and_free: Option<(u64, u64)>,
    /// Bytes of each topic.
    pub(crate) topics: BTreeMap<String, u64>,
}

impl DirUsage {
    fn of(dir: DescribeLogDirsResult) -> DirUsage {
        let size = |topic: &DescribeLogDirsTopic| {
            (topic.name.to_string(), topic.partitions.iter().map(|partition| partition.partition_size).fold(0, u64::saturating_add_signed))
        };
        let total_and_free = u64::try_from(dir.total_bytes).ok().zip(u64::try_from(dir.usable_bytes).ok());
        DirUsage { path: dir.log_dir.to_string(), total_and_free, topics: dir.topics.iter().map(size).collect() }
    }
}

impl Admin {
    /// The node's data directories with these topics, or with all.
    pub(crate) fn usage(&mut self, topics: Option<&Partitions>) -> io::Result<Vec<DirUsage>> {
        let version = self.version(ApiKey::DescribeLogDirs).map_err(|error| io::Error::new(ErrorKind::Unsupported, error))?;
        let ask = |(topic, count): &(String, u32)| {
            DescribableLogDirTopic::default().with_topic(topic_name(topic)).with_partitions((0..*count as i32).collect())
        };
        let request = DescribeLogDirsRequest::default().with_topics(topics.map(|topics| topics.iter().map(ask).collect()));
        let answer = self.call(ApiKey::DescribeLogDirs, &request)?;
        let is_refused = version < REFUSAL_FROM && answer.results.is_empty();
        check(NEEDS_RIGHT, if is_refused { ErrorCode::ClusterAuthorizationFailed.code() } else { answer.error_code })?;
        Ok(answer.results.into_iter().filter(|dir| dir.error_code == 0).map(DirUsage::of).collect())
    }

    /// The free space below which a Coreline node refuses records, if that is set and this user may read it.
    pub(crate) fn reserve(&mut self, node: i32) -> Option<u64> {
        let resource = DescribeConfigsResource::default().with_resource_type(BROKER).with_resource_name(node.to_string().into());
        let resource = resource.with_configuration_keys(Some(RESERVES.map(Into::into).to_vec()));
        let answer = self.call(ApiKey::DescribeConfigs, &DescribeConfigsRequest::default().with_resources(vec![resource])).ok()?;
        let configs = answer.results.iter().flat_map(|result| &result.configs).filter(|config| RESERVES.contains(&config.name.as_str()));
        configs.filter_map(|config| config.value.as_deref()?.parse().ok()).max()
    }

    /// The rates of the last seconds. `None` from a server that keeps none: it ignores the tagged field.
    pub(crate) fn activity(&mut self, subject: &Subject) -> io::Result<Option<NodeActivity>> {
        if self.versions().of(ApiKey::DescribeCluster).is_none() {
            return Ok(None);
        }
        let request = DescribeClusterRequest::default().with_unknown_tagged_field(TAG, serde_json::to_vec(subject)?.into());
        let answer = self.call(ApiKey::DescribeCluster, &request)?;
        check(answer.error_message.as_deref().unwrap_or(NEEDS_RIGHT), answer.error_code)?;
        Ok(answer.unknown_tagged_fields.get(&TAG).map(|json| serde_json::from_slice(json)).transpose()?)
    }

    /// Of the groups that the node coordinates. Kafka tells them from release 2.6 on.
    pub(crate) fn groups_with_members(&mut self) -> io::Result<Vec<String>> {
        let answer = self.call(ApiKey::ListGroups, &ListGroupsRequest::default())?;
        check("listing groups", answer.error_code)?;
        let groups = answer.groups.iter().filter(|group| !["Empty", "Dead"].contains(&group.group_state.as_str()));
        Ok(groups.map(|group| group.group_id.to_string()).collect())
    }
}
