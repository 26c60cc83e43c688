//! Requests about a cluster's nodes: those that are down, spared or in use, and the replicas that a topic gets on them.

use std::collections::BTreeSet;
use std::io;

use coreline_client::topic_name;
use coreline_health::health::{ASK_SPARED, Spared, TAG};
use coreline_text::visible::harmless;
use coreline_wire::ApiKey;
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, CreateTopicsRequest, DescribeClusterRequest, MetadataRequest};

use super::{Admin, check};

/// The first version of DescribeCluster that lists fenced brokers (KIP-1073).
const FENCED_FROM: i16 = 2;
/// The first version of CreateTopics whose response has the replication factor (KIP-525).
const FACTOR_FROM: i16 = 5;
const TIMEOUT_MS: i32 = 10_000;

/// What Metadata does not tell of the nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Members {
    /// Those that are down too. `None` from a server that lists only those that are up.
    pub(crate) registered: Option<BTreeSet<i32>>,
    /// Only Coreline tells them.
    pub(crate) spared: Spared,
}

impl Admin {
    pub(crate) fn members(&mut self) -> io::Result<Members> {
        if self.versions().of(ApiKey::DescribeCluster) < Some(FENCED_FROM) {
            return Ok(Members::default());
        }
        let request = DescribeClusterRequest::default().with_include_fenced_brokers(true).with_unknown_tagged_field(TAG, ASK_SPARED.into());
        let answer = self.call(ApiKey::DescribeCluster, &request)?;
        let registered = (answer.error_code == 0).then(|| answer.brokers.iter().map(|broker| *broker.broker_id).collect());
        let spared = answer.unknown_tagged_fields.get(&TAG).map(|json| serde_json::from_slice(json)).transpose()?;
        Ok(Members { registered, spared: spared.unwrap_or_default() })
    }

    /// The first request after the greeting, which a listener that wants a login does not answer.
    pub(crate) fn check_admission(&mut self) -> io::Result<()> {
        self.call(ApiKey::Metadata, &MetadataRequest::default().with_topics(Some(Vec::new()))).map(drop)
    }

    /// The nodes that lead a partition of any topic that this user may describe.
    pub(crate) fn leading_nodes(&mut self) -> io::Result<BTreeSet<i32>> {
        let answer = self.call(ApiKey::Metadata, &MetadataRequest::default().with_topics(None))?;
        Ok(answer.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| *partition.leader_id).collect())
    }

    /// The replicas that the server would give this new topic; 1 if it does not tell. It creates nothing.
    pub(crate) fn default_replication(&mut self, topic: &str) -> io::Result<usize> {
        if self.versions().of(ApiKey::CreateTopics) < Some(FACTOR_FROM) {
            return Ok(1);
        }
        let topic = CreatableTopic::default().with_name(topic_name(topic)).with_num_partitions(1).with_replication_factor(-1);
        let request = CreateTopicsRequest::default().with_timeout_ms(TIMEOUT_MS).with_validate_only(true).with_topics(vec![topic]);
        let answer = self.call(ApiKey::CreateTopics, &request)?;
        Ok(answer.topics.first().map_or(1, |topic| topic.replication_factor.max(1) as usize))
    }

    /// Gives partitions of a topic these replicas.
    pub(crate) fn reassign(&mut self, topic: &str, partitions: &[(i32, Vec<i32>)]) -> io::Result<()> {
        let partition = |(index, replicas): &(i32, Vec<i32>)| {
            let replicas = replicas.iter().map(|id| (*id).into()).collect();
            ReassignablePartition::default().with_partition_index(*index).with_replicas(Some(replicas))
        };
        let topic = ReassignableTopic::default().with_name(topic_name(topic)).with_partitions(partitions.iter().map(partition).collect());
        let request = AlterPartitionReassignmentsRequest::default().with_timeout_ms(TIMEOUT_MS).with_topics(vec![topic]);
        let answer = self.call(ApiKey::AlterPartitionReassignments, &request)?;
        check("reassigning", answer.error_code)?;
        let mut results = answer.responses.iter().flat_map(|topic| &topic.partitions);
        results.try_for_each(|result| check(&harmless(result.error_message.as_deref().unwrap_or("reassigning")), result.error_code))
    }
}

/// The replicas of partitions that the `leaders` lead in turn. Their followers are the next of all `nodes`. Pure.
pub(crate) fn place(partitions: u32, replication: usize, leaders: &[i32], nodes: &[i32]) -> Vec<Vec<i32>> {
    let led_by = |leader: &i32| {
        let first = nodes.iter().position(|node| node == leader).unwrap_or(0);
        nodes.iter().cycle().skip(first).take(replication.min(nodes.len())).copied().collect()
    };
    leaders.iter().cycle().take(partitions as usize).map(led_by).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_must_not_lead_still_follows() {
        assert_eq!(place(3, 2, &[1, 3], &[1, 2, 3]), [[1, 2], [3, 1], [1, 2]]);
    }
}
