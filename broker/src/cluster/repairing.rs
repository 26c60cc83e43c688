//! The loop in which the quorum's leader has lost replicas replaced, and logs what it does and why it cannot.
//!
//! `absences.rs` keeps the time, and `controller/src/repair.rs` decides.

use std::collections::BTreeSet;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_wire::ids::BrokerId;

use super::Node;
use crate::controller::repair::{self, Overdue, RepairRound};
use crate::controller::{ControllerRequest, ControllerResponse};
use crate::quorum::MetadataLog;
use crate::runtime::clock;
use crate::time;

/// Time between two rounds.
const EVERY: Duration = Duration::from_secs(1);

impl<D: Disk> Node<D> {
    /// A round may read all partitions. It is left out if the last one had the same input, and so has found nothing to do.
    pub(super) async fn repair(&self) {
        let (mut done, mut last, mut was_held_back) = (None, RepairRound::default(), false);
        loop {
            clock::sleep(EVERY).await;
            let Some((member, _)) = self.leading() else { continue };
            let image = member.quorum.image();
            let overdue = self.sessions.borrow_mut().absences.review(&image, time::now());
            let is_held_back = !overdue.is_empty() && repair::too_many_absent(&image);
            if is_held_back && !was_held_back {
                tracing::warn!("no replicas are replaced while over a third of the nodes are absent: check the network");
            }
            was_held_back = is_held_back;
            let input = (image.position, overdue.replaceable(&image));
            if !repair::is_due(&image, &input.1) {
                last = RepairRound::default();
            } else if done.as_ref() != Some(&input)
                && let Ok(ControllerResponse::Repair(round)) =
                    member.controller.client().submit(ControllerRequest::Repair(input.1.clone())).await
            {
                log(&input.1, round, last);
                (done, last) = (Some(input), round);
            }
        }
    }
}

fn log(overdue: &Overdue, round: RepairRound, before: RepairRound) {
    let (nodes, failed_disks_on) = (&overdue.nodes, overdue.replicas.iter().map(|(id, _)| *id).collect::<BTreeSet<BrokerId>>());
    if round.started > 0 {
        tracing::warn!(
            ?nodes,
            ?failed_disks_on,
            partitions = round.started,
            "replacing replicas that are absent for balance.repair.after.ms"
        );
    }
    if round.cancelled > 0 {
        tracing::info!(partitions = round.cancelled, "cancelled the replacement of replicas that are back in sync or have to be kept");
    }
    let obstacles = [
        (round.leaderless, before.leaderless, "there is no sound leader to copy from"),
        (round.unclean, before.unclean, "they may have records that an unclean election has passed over"),
        (round.without_node, before.without_node, "no other node can take them"),
    ];
    for (partitions, _, why) in obstacles.into_iter().filter(|(now, before, _)| *now > 0 && *before == 0) {
        tracing::warn!(?nodes, ?failed_disks_on, partitions, "absent replicas are not replaced: {why}");
    }
}
