//! Gathers the facts of health through Kafka's requests, for a cluster that gives no verdict of its own, such as Kafka.

use coreline_wire::ErrorCode;
use coreline_wire::acl::Operation;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{DescribeClusterRequest, MetadataRequest};

use super::state::{self, Placed};
use crate::client::{ClientError, Cluster, To, topic_name};
use crate::health::{Condition, Facts, Health, Report, judge};

/// No rule names this topic, so only a user who may describe all topics is told that it does not exist.
const ANY_TOPIC: &str = "-any-topic-for-cluster-health";

pub(crate) fn judge_from_outside(cluster: &mut Cluster) -> Result<Health, ClientError> {
    match cluster.retry(missing_right)? {
        Some(right) => Ok(Health::without_right(right)),
        None => Ok(judge(&gather(cluster)?)),
    }
}

/// Brokers silently leave out of their lists what a user may not see.
fn missing_right(cluster: &mut Cluster) -> Result<Option<&'static str>, ClientError> {
    if cluster.supports::<DescribeClusterRequest>(&To::Any)? {
        let answer = cluster.call(&To::Any, |_| DescribeClusterRequest::default().with_include_cluster_authorized_operations(true))?;
        let (allowed, needed) =
            (answer.cluster_authorized_operations, 1 << Operation::Describe.code() | 1 << Operation::DescribeConfigs.code());
        if allowed >= 0 && allowed & needed != needed {
            return Ok(Some("describe the cluster and its settings"));
        }
    }
    let answer = cluster.call(&To::Any, |version| {
        // Before version 4 the question would create the topic.
        let topic = (version >= 4).then(|| MetadataRequestTopic::default().with_name(Some(topic_name(ANY_TOPIC))));
        MetadataRequest::default().with_topics(Some(Vec::from_iter(topic))).with_allow_auto_topic_creation(version < 4)
    })?;
    Ok(answer.topics.iter().any(|topic| topic.error_code == ErrorCode::TopicAuthorizationFailed.code()).then_some("describe all topics"))
}

fn gather(cluster: &mut Cluster) -> Result<Facts, ClientError> {
    let (state, mut facts) = (state::read(cluster)?, Facts::default());
    let short = state.partitions.iter().filter(|p| p.leader.is_none() || p.in_sync.len() < p.replicas.len());
    let (led, leaderless): (Vec<&Placed>, Vec<&Placed>) = short.partition(|p| p.leader.is_some());
    (facts.min_isr, facts.awaited) = (state::min_isr(cluster, &led)?, state::awaited(cluster, &leaderless)?);
    for node in state.nodes.iter().filter(|node| !node.fenced) {
        facts.reports.insert(node.id, Report::Given(Condition::default()));
        facts.advertised.entry(node.address.clone()).or_default().insert(node.id);
    }
    Ok(Facts { partitions: state.partitions.len(), state, ..facts })
}
