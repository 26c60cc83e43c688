//! Moves the lead of the quorum away from a node that has lost its link to another one, to a voter that reaches both.
//!
//! Otherwise the node behind that link stays fenced, although it could serve with all others. The successor must reach more nodes than
//! the leader, so the lead does not go round.

use std::io;
use std::time::Duration;

use coreline_dataplane::peer::{PeerError, Purpose};
use coreline_dataplane::runtime::clock;
use coreline_metadata::planted::planted;
use coreline_metadata::{BrokerImage, MetadataImage};
use coreline_storage::io::Disk;
use coreline_wire::ids::BrokerId;
use futures_util::future::try_join;

use super::voters;
use crate::cluster::rpc::messages::{Inquiry, Reply};
use crate::cluster::status::node_of;
use crate::cluster::{Node, TICK};
use crate::join::join_all;
use crate::quorum::QuorumHandle;
use crate::quorum::member::QuorumStatus;

/// Pause between two searches. Nothing is sent unless a fenced node is silent.
const EVERY: Duration = Duration::from_millis(500);
/// Time for two connections, one after the other.
const ANSWERED_WITHIN: Duration = Duration::from_secs(4);
/// Time for the connection to the successor, for its own to the voters, and for its election.
const SUCCEEDED_WITHIN: Duration = Duration::from_secs(5);

impl<D: Disk> Node<D> {
    pub(super) async fn lead_from_best_place(&self) {
        loop {
            clock::sleep(EVERY).await;
            let Some((member, status)) = self.leadership() else { continue };
            if let Some((voter, lost)) = self.better_placed(&status, &self.image()).await
                && member.quorum.status().term == status.term
            {
                tracing::warn!("node {lost} runs, but cannot be reached from here: a voter that reaches it takes over the metadata quorum");
                make_way(&member.quorum, voter).await;
            }
        }
    }

    /// A voter that reaches all live nodes and one that this node does not reach, and that node.
    async fn better_placed(&self, status: &QuorumStatus, image: &MetadataImage) -> Option<(u64, BrokerId)> {
        let is_silent = |broker: &BrokerImage| broker.node.as_ref().is_some_and(|node| !voters::is_present(status, node.member));
        let others = status.voters.last()?.iter().filter(|voter| Some(**voter) != status.leader && voters::is_caught_up(status, **voter));
        let able = others.filter_map(|voter| Some((*voter, node_of(image, *voter)?.id)));
        let able = able.filter(|(_, id)| image.is_active(*id) && !image.is_full(*id) && !image.is_set_aside(*id));
        let lost = || image.brokers().filter(|broker| broker.fenced && is_silent(broker)).map(|broker| broker.id);
        let own = self.peers.identity().get().node_id;
        let try_out = async |((voter, id), lost): ((u64, BrokerId), BrokerId)| {
            let reaches =
                async |other| matches!(self.inquire(image, id, Inquiry::Reaches(other), ANSWERED_WITHIN).await, Ok(Reply::Reaches(true)));
            let asking = async {
                if !reaches(lost).await {
                    return Err(());
                }
                // Its heartbeats show that it reaches this node.
                let live = image.live_brokers().filter(|broker| ![id, own].contains(&broker.id));
                Ok(join_all(live.map(|broker| reaches(broker.id))).await)
            };
            let (first, from_there) = try_join(async { Ok(self.probe(lost).await) }, asking).await.ok()?;
            // A node that has refused the connection may just have started.
            let from_here = match first {
                Err(PeerError::Io(error)) if error.kind() == io::ErrorKind::TimedOut => false,
                Err(_) => self.reaches(lost).await,
                Ok(is_it) => is_it,
            };
            (!from_here && !from_there.contains(&false)).then_some((voter, lost))
        };
        join_all(able.flat_map(|voter| lost().map(move |lost| (voter, lost))).map(try_out)).await.into_iter().flatten().next()
    }

    /// True if a node answers at its registered address.
    pub(in crate::cluster) async fn reaches(&self, id: BrokerId) -> bool {
        matches!(self.probe(id).await, Ok(true))
    }

    async fn probe(&self, id: BrokerId) -> Result<bool, PeerError> {
        let Some(address) = self.image().broker(id).and_then(|broker| Some(broker.node.as_ref()?.address.clone())) else {
            return Ok(false);
        };
        Ok(self.dial(&address, Purpose::Control).await?.other().node_id == id)
    }
}

/// Hands the lead over, and does not stand for election until another voter has it.
///
/// The library would stand again after one election timeout. Where connections take longer than that, the old leader would be first to
/// have its own ready, and would win every time.
pub(in crate::cluster) async fn make_way<D: Disk>(quorum: &QuorumHandle<D>, successor: u64) {
    quorum.allow_elections(planted!(QuorumWonBack));
    quorum.hand_over(successor).await;
    if planted!(QuorumWonBack) {
        return;
    }
    let succeeded = async {
        while quorum.leader().is_none_or(|(_, is_here)| is_here) {
            clock::sleep(TICK).await;
        }
    };
    clock::within(SUCCEEDED_WITHIN, succeeded).await;
    quorum.allow_elections(true);
}
