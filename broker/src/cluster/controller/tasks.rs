//! Starts the loops of the quorum's leader, and has two of them: changes of the voters, and the controller's maintenance.
//!
//! The loops run on every node and act while it leads.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use coreline_dataplane::runtime::clock;
use coreline_dataplane::time;
use coreline_metadata::MetadataImage;
use coreline_storage::io::Disk;

use super::voters;
use crate::cluster::status::node_of;
use crate::cluster::{Member, Node, TICK};
use crate::controller::{ControllerRequest, features};
use crate::quorum::MetadataLog;
use crate::quorum::member::{MemberChange, QuorumStatus};

/// Time between two rounds of the controller's own work.
const MAINTAINED_EVERY: Duration = Duration::from_secs(1);

impl<D: Disk> Node<D> {
    pub(in crate::cluster) fn spawn_controller_tasks(self: &Rc<Self>) {
        self.spawn(async |node| node.watch_sessions().await);
        self.spawn(async |node| node.change_members().await);
        self.spawn(async |node| node.maintain().await);
        self.spawn(async |node| node.repair().await);
        self.spawn(async |node| node.watch_disks().await);
        self.spawn(async |node| node.run_balancer().await);
        self.spawn(async |node| node.lead_from_best_place().await);
    }

    /// The log and its state, if this node leads with a majority.
    pub(in crate::cluster) fn leadership(&self) -> Option<(Rc<Member<D>>, QuorumStatus)> {
        let member = self.member().filter(|member| member.quorum.leader().is_some_and(|(_, is_here)| is_here))?;
        let status = member.quorum.status();
        voters::has_majority(&status).then_some((member, status))
    }

    async fn change_members(&self) {
        loop {
            clock::sleep(TICK / 2).await;
            let Some((member, status)) = self.leadership() else { continue };
            let image = member.quorum.image();
            // An image from before this leader's first entry may lack registrations.
            let is_current = image.position.quorum_epoch == status.term && !self.leaving.get();
            let candidates = voters::candidates_with(&image, self.sessions.borrow().absences.lost());
            let Some(change) = voters::next_change(&status, &candidates, image.wanted_voters()).filter(|_| is_current) else {
                continue;
            };
            let Some(_turn) = self.take_turn() else { continue };
            if let (Ok(()), MemberChange::Voters(voters)) = (member.quorum.change(&status, change.clone()).await, change) {
                let nodes = voters.iter().filter_map(|voter| Some(node_of(&image, *voter)?.id.get()));
                let nodes: BTreeSet<i32> = nodes.collect();
                tracing::info!(?nodes, "the voters of the metadata quorum have changed");
            }
        }
    }

    /// A round reads all partitions. It is left out if the last one had the same input, and so has found nothing to do.
    async fn maintain(&self) {
        let mut done = None;
        loop {
            clock::sleep(MAINTAINED_EVERY).await;
            let Some((member, status)) = self.leadership() else { continue };
            let upgraded = self.sessions.borrow().upgraded();
            if !features::after_upgrade(&member.quorum.image(), &upgraded).is_empty()
                && member.controller.client().submit(ControllerRequest::FinishUpgrade { upgraded }).await.is_ok()
            {
                tracing::info!("all nodes are upgraded: the new features are on");
                continue;
            }
            let (steady, voters) = (self.sessions.borrow().steady(time::now()), status.voters.into_iter().flatten().collect());
            let is_emptying = |image: &MetadataImage| image.brokers().any(|node| image.is_decommissioning(node.id));
            let measured_at = if is_emptying(&member.quorum.image()) { self.measure_replicas(&member).await } else { None };
            let input = ((member.quorum.image().position, measured_at), ControllerRequest::Maintain { steady, voters });
            // What is not done now is due in the next round.
            if done.as_ref() != Some(&input) && member.controller.decide(input.1.clone()).await.is_ok() {
                done = Some(input);
            }
        }
    }
}
