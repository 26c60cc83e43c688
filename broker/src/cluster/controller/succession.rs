//! What the quorum's leader does before one data directory takes the place of another.
//!
//! | the directory | the leader |
//! |---|---|
//! | is empty and names no node id | asks who runs where, so that `vacancy` can say which node it replaces |
//! | was replaced, and returns | takes the vote from each log that is about to close, if the majority depends on it |
//!
//! `controller/src/registration.rs` then registers the directory, and decides what becomes of the node's replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use coreline_dataplane::peer::{Hello, Purpose};
use coreline_storage::io::Disk;

use super::vacancy::{self, Census, Vacancy};
use super::voters::{self, Relief};
use crate::cluster::status::node_of;
use crate::cluster::{Member, Node};
use crate::controller::api::NodeRegistration;
use crate::controller::ousted_member;
use crate::join::join_all;
use crate::quorum::MetadataLog;
use crate::quorum::member::MemberChange;

/// While it is held, nobody else changes the quorum's members or gives a directory the place of another.
pub(super) type Turn = Rc<()>;

const BUSY: &str = "the members of the metadata quorum are changing";

impl<D: Disk> Node<D> {
    /// The turn, unless somebody has it.
    pub(super) fn take_turn(&self) -> Option<Turn> {
        (Rc::strong_count(&self.turn) == 1).then(|| Rc::clone(&self.turn))
    }

    /// Prepares a registration, and may choose its node id. The caller keeps the turn until the registration is decided.
    ///
    /// # Errors
    /// Why the node has to ask again.
    pub(in crate::cluster) async fn prepare_succession(
        &self,
        leader: &Member<D>,
        node: &mut NodeRegistration,
    ) -> Result<Option<Turn>, String> {
        let image = leader.quorum.image();
        if image.brokers().any(|broker| broker.node.as_ref().is_some_and(|known| known.directory == node.facts.directory)) {
            return Ok(None);
        }
        if node.last_epoch >= 0 {
            let answering = self.roll_call(leader).await;
            let turn = self.take_turn().ok_or(BUSY)?;
            // Its own log is replaced in any case. It still votes if its successor has not become a voter.
            self.relieve(leader, &answering, node.facts.member).await?;
            if let Some(successor) = ousted_member(&leader.quorum.image(), node) {
                self.relieve(leader, &answering, successor).await?;
            }
            return Ok(Some(turn));
        }
        if node.id.is_some() || !vacancy::is_possible(&image, &node.facts.address) {
            return Ok(None);
        }
        let census = self.take_census(leader).await;
        // Two empty nodes must not both be given the same vacancy.
        let turn = self.take_turn().ok_or(BUSY)?;
        match vacancy::decide(&leader.quorum.image(), node, &census) {
            Vacancy::ByAddress => {}
            Vacancy::Of(id) => node.id = Some(id),
            Vacancy::Unclear(why) => return Err(why),
        }
        Ok(Some(turn))
    }

    /// Returns when the quorum has a majority without this member.
    async fn relieve(&self, leader: &Member<D>, answering: &BTreeSet<u64>, member: u64) -> Result<(), String> {
        let status = leader.quorum.status();
        let image = leader.quorum.image();
        let chosen = match voters::relief(&status, &voters::candidates(&image), answering, member) {
            Relief::Needless => return Ok(()),
            Relief::NotYet => return Err("the metadata quorum needs another node that can vote".to_owned()),
            Relief::Voters(chosen) => chosen,
        };
        let nodes: BTreeSet<i32> = chosen.iter().filter_map(|voter| Some(node_of(&image, *voter)?.id.get())).collect();
        leader.quorum.change(&status, MemberChange::Voters(chosen)).await.map_err(|_| BUSY)?;
        tracing::warn!(?nodes, "a data directory returns while a voter is down: these nodes vote until more can");
        Ok(())
    }

    /// Of the other members that seem to follow, those that accept a connection now.
    async fn roll_call(&self, leader: &Member<D>) -> BTreeSet<u64> {
        let status = leader.quorum.status();
        let others = status.members.iter().copied().filter(|member| Some(*member) != status.leader);
        let following = others.filter(|member| voters::is_present(&status, *member));
        let greet = async |member: u64| self.dial_member(member, Purpose::Control).await.ok().map(|_| member);
        join_all(following.map(greet)).await.into_iter().flatten().collect()
    }

    /// Asks at every address at which a node may be. It takes as long as one attempt to connect.
    async fn take_census(&self, leader: &Member<D>) -> Census {
        let mut addresses = self.known_addresses();
        let image = leader.quorum.image();
        // A node that has moved has named its new address to the quorum, whatever `--join` says here.
        addresses.extend(image.brokers().filter_map(|broker| self.address_of(broker.node.as_ref()?.member)));
        let greet = async |address: String| {
            let link = self.dial(&address, Purpose::Control).await.ok()?;
            Some((address, link.other().clone()))
        };
        let answers: BTreeMap<String, Hello> = join_all(addresses.into_iter().map(greet)).await.into_iter().flatten().collect();
        let status = leader.quorum.status();
        Census {
            join: self.config.join_addresses().into_iter().collect(),
            own: self.peers.identity().get(),
            answers,
            following: status.members.iter().copied().filter(|member| voters::is_present(&status, *member)).collect(),
        }
    }
}
