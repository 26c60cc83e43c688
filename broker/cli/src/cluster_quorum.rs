//! `coreline cluster quorum`: who leads the metadata quorum, who votes, and how far behind each member is.

use coreline_wire::ErrorCode;
use kafka_protocol::messages::DescribeQuorumRequest;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use serde::Serialize;

use super::coding::kafka_id;
use super::failure::Failure;
use super::moment::show_time;
use super::out::{Row, or_dash};
use super::remote::Session;
use crate::client::{ClientError, Cluster, To, topic_name};

#[derive(Serialize)]
pub(crate) struct ReplicaRow {
    pub(crate) node: i32,
    /// `leader`, `voter` or `observer`.
    pub(crate) role: &'static str,
    directory: Option<String>,
    log_end_offset: i64,
    /// Number of records behind the leader.
    pub(crate) lag: i64,
    last_caught_up: Option<i64>,
}

impl Row for ReplicaRow {
    const HEAD: &'static [&'static str] = &["NODE", "ROLE", "LOG-END", "LAG", "CAUGHT-UP"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.node.to_string(),
            self.role.to_string(),
            self.log_end_offset.to_string(),
            self.lag.to_string(),
            or_dash(self.last_caught_up.map(show_time)),
        ]
    }
}

#[derive(Serialize)]
pub(crate) struct Quorum {
    pub(crate) leader: i32,
    leader_epoch: i32,
    high_watermark: i64,
    pub(crate) replicas: Vec<ReplicaRow>,
}

impl Quorum {
    /// The node ids of the voters.
    pub(crate) fn voters(&self) -> Vec<i32> {
        self.replicas.iter().filter(|member| member.role != "observer").map(|member| member.node).collect()
    }
}

/// Reads the quorum, without retries. A quorum without a leader is an error.
pub(crate) fn read(cluster: &mut Cluster) -> Result<Quorum, ClientError> {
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

/// Prints the quorum.
pub(crate) fn quorum(session: &mut Session) -> Result<(), Failure> {
    let quorum = session.cluster.retry(read)?;
    if session.out.json {
        return session.out.value(&quorum);
    }
    session.out.line(&format!("leader {}, epoch {}, high watermark {}", quorum.leader, quorum.leader_epoch, quorum.high_watermark))?;
    session.out.table(&quorum.replicas)
}
