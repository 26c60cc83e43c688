//! `Quorum`: who leads the metadata quorum, who votes, and how far behind each member is.

use coreline_wire::ErrorCode;
use kafka_protocol::messages::DescribeQuorumRequest;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use serde::Serialize;

use crate::client::{ClientError, Cluster, To, topic_name};
use crate::coding::kafka_id;

/// A member that has not answered the leader for this many milliseconds does not follow it.
const SILENT_MS: i64 = 1_000;

#[derive(Serialize)]
#[allow(missing_docs)]
pub struct ReplicaRow {
    pub node: i32,
    /// `leader`, `voter` or `observer`.
    pub role: &'static str,
    directory: Option<String>,
    pub log_end_offset: i64,
    /// Number of records behind the leader.
    pub lag: i64,
    pub last_caught_up: Option<i64>,
}

#[derive(Serialize)]
#[allow(missing_docs)]
pub struct Quorum {
    pub leader: i32,
    pub leader_epoch: i32,
    pub high_watermark: i64,
    pub replicas: Vec<ReplicaRow>,
}

impl Quorum {
    /// True if the node has all entries and answers the leader. A fenced node that does so is starting.
    pub(crate) fn is_followed_by(&self, node: i32) -> bool {
        let caught_up = |node: i32| self.replicas.iter().find(|member| member.node == node)?.last_caught_up;
        caught_up(node).zip(caught_up(self.leader)).is_some_and(|(own, leaders)| leaders - own < SILENT_MS)
    }

    /// The node ids of the voters.
    pub fn voters(&self) -> Vec<i32> {
        self.replicas.iter().filter(|member| member.role != "observer").map(|member| member.node).collect()
    }
}

/// Reads the quorum, without retries. A quorum without a leader is an error.
pub fn read(cluster: &mut Cluster) -> Result<Quorum, ClientError> {
    const METADATA_TOPIC: &str = "__cluster_metadata";
    let make = |_| {
        let topic = TopicData::default()
            .with_topic_name(topic_name(METADATA_TOPIC))
            .with_partitions(vec![PartitionData::default().with_partition_index(0)]);
        DescribeQuorumRequest::default().with_topics(vec![topic])
    };
    let partition = cluster.call(&To::Any, make).and_then(|answer| {
        ClientError::check(answer.error_code, answer.error_message.as_deref(), || "the metadata quorum".into())?;
        let partition = answer.topics.into_iter().flat_map(|t| t.partitions).next();
        let partition =
            partition.ok_or_else(|| ClientError::Protocol { at: "DescribeQuorum".into(), why: "the response has no partition".into() })?;
        ClientError::check(partition.error_code, partition.error_message.as_deref(), || "the metadata quorum".into())?;
        if *partition.leader_id < 0 {
            return Err(ClientError::kafka(ErrorCode::LeaderNotAvailable.code(), None, "the metadata quorum".into()));
        }
        Ok(partition)
    })?;
    let end = partition.current_voters.iter().find(|r| r.replica_id == partition.leader_id).map_or(0, |r| r.log_end_offset);
    let voters = partition.current_voters.iter().map(|r| (r, "voter"));
    let replicas = voters.chain(partition.observers.iter().map(|r| (r, "observer"))).map(|(r, role)| ReplicaRow {
        node: *r.replica_id,
        role: if r.replica_id == partition.leader_id { "leader" } else { role },
        directory: Some(r.replica_directory_id).filter(|id| !id.is_nil()).map(|id| kafka_id(&id)),
        log_end_offset: r.log_end_offset,
        lag: (end - r.log_end_offset).max(0),
        last_caught_up: Some(r.last_caught_up_timestamp).filter(|t| *t >= 0),
    });
    Ok(Quorum {
        leader: *partition.leader_id,
        leader_epoch: partition.leader_epoch,
        high_watermark: partition.high_watermark,
        replicas: replicas.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_that_has_everything_and_answers_follows() {
        let row = |(node, last_caught_up)| ReplicaRow { node, role: "voter", directory: None, log_end_offset: 0, lag: 0, last_caught_up };
        let replicas = [(1, Some(9_000)), (2, Some(8_900)), (3, Some(5_000)), (4, None)].map(row).into();
        let quorum = Quorum { leader: 1, leader_epoch: 1, high_watermark: 0, replicas };
        assert_eq!([2, 3, 4, 5].map(|node| quorum.is_followed_by(node)), [true, false, false, false]);
    }
}
