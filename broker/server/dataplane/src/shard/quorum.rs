//! What a shard may ask about the metadata quorum and the other nodes of a cluster. `cluster/` answers on the metadata shard.

use std::time::Duration;

use coreline_balancer::Status;
use coreline_health::health::Facts;
use coreline_health::health::links::Link;
use coreline_health::self_test::Outcome;
use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, LeaderEpoch};
use futures_util::future::LocalBoxFuture;
use serde::{Deserialize, Serialize};

use crate::metrics::ShardMetrics;
use crate::metrics::topics::TopicShare;

/// The source of the quorum's state.
pub trait QuorumSource {
    /// Asks the leader. If none answers within two seconds, the result has no leader, and the members that this node knows.
    fn describe(&self) -> LocalBoxFuture<'_, QuorumView>;
    /// The facts of health that the quorum and the other nodes know.
    fn survey(&self) -> LocalBoxFuture<'_, Facts>;
    /// The high watermarks of the partitions that the other nodes lead, as far as they answer.
    fn ends(&self) -> LocalBoxFuture<'_, Vec<TopicShare>>;
    /// The records that another node's partitions would lose by a change of settings; `None` if it does not answer.
    fn losses(
        &self,
        node: BrokerId,
        parts: Vec<super::topic::losses::Part>,
    ) -> LocalBoxFuture<'_, Option<Vec<Option<super::topic::losses::Forecast>>>>;
    /// The status of the controller's balancer; `None` if the controller does not answer.
    fn balance(&self) -> LocalBoxFuture<'_, Option<Status>>;
    /// Why an orchestrator must not count on this node now, if it must not.
    fn not_ready(&self) -> Option<String>;
    /// True if the controller has answered so recently that this node still leads what its metadata say.
    fn has_lease(&self) -> bool;
    /// Asks the other replicas whether this node still leads a partition. Unless `afresh`, an answer of the last second will do.
    fn is_confirmed(&self, partition: TopicPartition, afresh: bool) -> LocalBoxFuture<'_, bool>;
    /// True if all of these nodes answer now, and know no later leader epoch of the partition.
    fn is_newest_epoch(&self, partition: TopicPartition, epoch: LeaderEpoch, nodes: Vec<BrokerId>) -> LocalBoxFuture<'_, bool>;
    /// Updates the metrics of the quorum before they are read.
    fn observe(&self, metrics: &ShardMetrics);
    /// This node's links to the others.
    fn links(&self) -> Vec<Link>;
    /// Measures the link to another node, under load.
    fn test_link(&self, peer: BrokerId) -> LocalBoxFuture<'_, Outcome>;
    /// On the quorum's leader: for how long it has had entries to commit, and has committed none.
    fn uncommitted_for(&self) -> Duration;
}

/// The state of the quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumView {
    /// The node that leads with a majority.
    pub leader: Option<BrokerId>,
    /// The quorum epoch.
    pub epoch: u64,
    /// Number of committed entries.
    pub committed: u64,
    /// Voters and observers, by node id.
    pub members: Vec<QuorumMember>,
}

/// A voter or an observer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumMember {
    /// Its node; `NONE` for a log that was replaced and is still a member.
    pub node: BrokerId,
    /// The id of its node's data directory.
    pub directory: [u8; 16],
    /// Whether it is a voter.
    pub votes: bool,
    /// Number of entries that it has, if that is known.
    pub entries: Option<u64>,
    /// Milliseconds since it has answered the leader, if it has.
    pub silent_ms: Option<u64>,
}
