//! `Allowed`: what a client may do with the cluster, a topic or a group (KIP-430). Asking puts no refusal into the audit log.

use coreline_wire::acl::Operation;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeClusterRequest, DescribeGroupsRequest, GroupId, MetadataRequest, ShareGroupDescribeRequest,
};

use crate::client::groups::Described;
use crate::client::{Cluster, To, text, topic_name};

/// One bit for each operation. If the broker does not tell, everything seems allowed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Allowed(Option<i32>);

impl Allowed {
    fn of(bits: Option<i32>) -> Allowed {
        Allowed(bits.filter(|bits| *bits >= 0))
    }

    /// Nothing for a client that may not describe the cluster, even if it may read or change settings.
    pub fn on_cluster(cluster: &mut Cluster) -> Allowed {
        let answer = cluster.call(&To::Any, |_| DescribeClusterRequest::default().with_include_cluster_authorized_operations(true));
        Allowed::of(answer.ok().map(|answer| answer.cluster_authorized_operations))
    }

    /// For a topic that the client may describe.
    pub fn on_topic(cluster: &mut Cluster, topic: &str) -> Allowed {
        let asked = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        let request = MetadataRequest::default().with_topics(Some(vec![asked])).with_allow_auto_topic_creation(false);
        let answer = cluster.call(&To::Any, |_| request.with_include_topic_authorized_operations(true));
        Allowed::of(answer.ok().and_then(|answer| Some(answer.topics.first()?.topic_authorized_operations)))
    }

    /// Not known for a streams group.
    pub fn on_group(cluster: &mut Cluster, group: &Described) -> Allowed {
        let (to, ids) = (To::Node(group.coordinator), vec![GroupId(text(&group.group))]);
        Allowed::of(match group.kind {
            "classic" => {
                let request = DescribeGroupsRequest::default().with_groups(ids).with_include_authorized_operations(true);
                cluster.call(&to, |_| request).ok().and_then(|answer| Some(answer.groups.first()?.authorized_operations))
            }
            "consumer" => {
                let request = ConsumerGroupDescribeRequest::default().with_group_ids(ids).with_include_authorized_operations(true);
                cluster.call(&to, |_| request).ok().and_then(|answer| Some(answer.groups.first()?.authorized_operations))
            }
            "share" => {
                let request = ShareGroupDescribeRequest::default().with_group_ids(ids).with_include_authorized_operations(true);
                cluster.call(&to, |_| request).ok().and_then(|answer| Some(answer.groups.first()?.authorized_operations))
            }
            _ => None,
        })
    }

    /// False only if the broker would refuse the operation.
    pub fn has(self, operation: Operation) -> bool {
        self.0.is_none_or(|bits| bits & (1 << operation.code()) != 0)
    }
}
