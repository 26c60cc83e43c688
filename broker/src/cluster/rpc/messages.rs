//! The calls on connections of the purpose `Control`, and the exchange of one call for its reply. New variants go at the end.

use std::io;
use std::time::Duration;

use coreline_dataplane::peer::Link;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::shard::quorum::QuorumView;
use coreline_dataplane::shard::topic::losses::{Forecast, Part};
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};
use coreline_wire::{TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::cluster::sick::report::Evidence;
use crate::controller::api::NodeRegistration;
use crate::controller::{ControllerError, ControllerRequest, ControllerResponse};
use crate::quorum::stored::Blob;

/// Frame kind of calls and their replies.
pub(in crate::cluster) const CONTROL: u16 = 2;
/// Frame kind of the quorum's messages and their answers.
pub(in crate::cluster) const QUORUM: u16 = 3;

/// What one node asks of another. All but `Ask`, `Inquire` and `Probe` are for the quorum's leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::cluster) enum Call {
    /// Asks where the cluster is.
    Ask,
    /// `old_log` is the generation of the metadata log that the node wants to go on with; `None` if its member id is new.
    Register {
        registration: Box<NodeRegistration>,
        old_log: Option<u64>,
    },
    /// No node sends it. It keeps the numbers of the later variants.
    Reserved2,
    Submit(ControllerRequest),
    DescribeQuorum,
    /// Like `Reserved2`.
    Reserved5,
    Inquire(Inquiry),
    Heartbeat {
        id: BrokerId,
        epoch: i64,
        /// This is no request of its own, because a node with a full disk may be unable to follow the metadata.
        is_full: bool,
        evidence: Evidence,
    },
    /// Its raw part makes it fill whole packets.
    Probe,
}

/// A question that every node answers for itself, with the reply of the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::cluster) enum Inquiry {
    Condition,
    Ends,
    LeaderEpoch(TopicPartition),
    Reaches(BrokerId),
    Load {
        with_replicas: bool,
    },
    /// Has a replica moved to the disk with this index, or created there. The reply is `LogMoves`.
    MoveLog(TopicPartition, usize),
    /// Only the quorum's leader has an answer.
    Balance,
    /// The question about losses of release 0.3.0. It has no answer, so that node cannot tell.
    Reserved7,
    /// Only for a node that [has forecasts](coreline_dataplane::peer::hello::Hello::has_forecasts).
    Losses(Vec<Part>),
}

/// The reply to a [`Call`].
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::cluster) enum Reply {
    /// This node does not lead the quorum, or has no majority. Nothing was done.
    NotLeader,
    /// To `Ask`.
    Whereabouts(Whereabouts),
    /// To `Register`.
    Admission(Admission),
    /// To `Heartbeat`: the broker epoch of the node with that id, if there is one, as of the log's entry `index`.
    Heartbeat { epoch: Option<i64>, index: u64 },
    /// To `Submit`: the answer, which holds from the log's entry `index` on.
    Submitted { answer: Result<ControllerResponse, ControllerError>, index: u64 },
    /// To `DescribeQuorum`.
    Quorum(QuorumView),
    /// The node's `Condition` as JSON.
    Condition(String),
    /// The offsets of the logs that the node leads, as `TopicShare::to_ends` lists them.
    Ends(Vec<(TopicId, Vec<(i32, Offset)>)>),
    /// The leader epoch of a partition in the node's metadata.
    LeaderEpoch(LeaderEpoch),
    /// Whether the node can connect to that other one.
    Reaches(bool),
    /// The node's `LoadReport`. A pool thread encodes and decodes it, so that a shard only copies it.
    Load(Blob),
    /// False if the node refuses.
    LogMoves(bool),
    /// The balancer's `Status` as JSON.
    Balance(String),
    /// To `Heartbeat`, if the node is set aside as of the log's entry `index`.
    SetAside { epoch: Option<i64>, index: u64 },
    /// To `Probe`: the node's time of day.
    Probed { now_ms: i64 },
    /// The records that each partition would lose, where the node can tell.
    Losses(Vec<Option<Forecast>>),
}

/// What a node knows of the way to its cluster's leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::cluster) struct Whereabouts {
    /// The process at the first address of its `--join`, if it has asked and that has answered.
    pub(in crate::cluster) first: Option<[u8; 16]>,
    /// It leads the quorum and has a majority.
    pub(in crate::cluster) leads: bool,
    /// It knows a later run of the asking node than that node's data directory does.
    pub(in crate::cluster) asker_is_old_copy: bool,
    /// The address of the leader that it knows.
    pub(in crate::cluster) leader: Option<String>,
}

/// The outcome of a registration.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::cluster) enum Admission {
    /// The node is registered and fenced, from the log's entry `index` on.
    Registered { id: BrokerId, epoch: i64, cluster_id: String, generation: u64, index: u64 },
    /// The node's metadata log must not take part any more; it has to come back with a new member id.
    NewLog(String),
    /// Not now; the sentence says why.
    Later(String),
    /// Never; the sentence says why.
    Refused(String),
}

impl Call {
    /// Whether the reply grows with the number of partitions.
    pub(in crate::cluster) fn has_long_reply(&self) -> bool {
        matches!(self, Call::Inquire(Inquiry::Load { with_replicas: true }))
    }
}

/// Sends a call and waits for its reply. After an error the link must be dropped.
pub(in crate::cluster) async fn exchange(link: &Link, call: &Call, limit: Duration) -> io::Result<Reply> {
    let exchanging = async {
        link.send(CONTROL, 0, call, &[]).await?;
        if call.has_long_reply() { link.receive_long().await } else { link.receive().await?.decode() }
    };
    clock::within(limit, exchanging).await.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_have_the_numbers_of_the_last_release() {
        let heartbeat = Call::Heartbeat { id: BrokerId::new(1), epoch: 1, is_full: false, evidence: Evidence::default() };
        let calls = [Call::Ask, Call::DescribeQuorum, Call::Inquire(Inquiry::Ends), heartbeat, Call::Probe];
        assert_eq!(calls.map(|call| postcard::to_stdvec(&call).unwrap()[0]), [0, 4, 6, 7, 8]);
    }
}
