//! The loop in which the quorum's leader has lost replicas replaced, and logs what it does and why it cannot.
//!
//! `absences.rs` keeps the time, and `controller/src/repair.rs` decides.

use std::collections::BTreeSet;
use std::time::Duration;

use coreline_dataplane::metrics::Counter;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::security::audit::{self, Change};
use coreline_dataplane::time;
use coreline_metadata::image::ImagePosition;
use coreline_storage::io::Disk;
use coreline_text::figures::count;
use coreline_wire::ids::BrokerId;

use crate::cluster::Node;
use crate::controller::repair::{self, Overdue, RepairRound};
use crate::controller::{ControllerRequest, ControllerResponse};
use crate::quorum::MetadataLog;

/// Time between two rounds.
const EVERY: Duration = Duration::from_secs(1);

impl<D: Disk> Node<D> {
    /// A round may read all partitions. It is left out if the last one had the same input, and so has found nothing to do.
    pub(super) async fn repair(&self) {
        let (mut done, mut last, mut was_held_back) = (None::<((ImagePosition, _), Overdue)>, RepairRound::default(), false);
        loop {
            clock::sleep(EVERY).await;
            let Some((member, _)) = self.leadership() else {
                self.measurements.without_room.set(0);
                continue;
            };
            let image = member.quorum.image();
            let overdue = self.sessions.borrow_mut().absences.review(&image, time::now());
            let is_held_back = !overdue.is_empty() && repair::too_many_absent(&image);
            if is_held_back && !was_held_back {
                tracing::warn!("no replicas are replaced while over a third of the nodes are absent: check the network");
            }
            was_held_back = is_held_back;
            let overdue = overdue.replaceable(&image);
            let is_due = repair::is_due(&image, &overdue);
            // A round that has only found obstacles other than space needs no new figures.
            let is_idle = done.as_ref().is_some_and(|((position, _), known)| *position == image.position && *known == overdue)
                && last.without_room == 0
                && !repair::is_running(&image);
            if is_due && is_idle {
                continue;
            }
            let measured_at = if is_due { self.measure_replicas(&member).await } else { None };
            let input = ((image.position, measured_at), overdue);
            if !is_due {
                last = RepairRound::default();
            } else if done.as_ref() != Some(&input)
                && let Ok(ControllerResponse::Repair(round)) =
                    member.controller.client().submit(ControllerRequest::Repair(input.1.clone())).await
            {
                log(&input.1, round, last);
                self.record_repairs(&input.1, round);
                (done, last) = (Some(input), round);
            }
            self.measurements.without_room.set(last.without_room);
        }
    }

    /// Writes a round to the audit log and the metrics. Unlike balancing, repair does not wait for room in the audit log.
    fn record_repairs(&self, overdue: &Overdue, round: RepairRound) {
        if let Some(shard) = self.shard() {
            shard.metrics.add(Counter::RepairsStarted, round.started as u64);
            shard.metrics.add(Counter::RepairsCancelled, round.cancelled as u64);
        }
        for change in changes(overdue, round) {
            audit::balanced(&change, "done");
        }
    }
}

/// The lines of a round for the audit log.
fn changes(overdue: &Overdue, round: RepairRound) -> impl Iterator<Item = Change> {
    let absent: BTreeSet<BrokerId> = overdue.nodes.iter().copied().chain(overdue.replicas.iter().map(|(id, _)| *id)).collect();
    let started = (round.started > 0).then(|| Change {
        action: "repair",
        name: absent.iter().map(BrokerId::to_string).collect::<Vec<_>>().join(","),
        detail: format!("replacing absent replicas of {}", count(round.started, "partition")),
    });
    let cancelled = (round.cancelled > 0).then(|| Change {
        action: "cancel-repair",
        name: String::new(),
        detail: format!("keeping the replicas of {}", count(round.cancelled, "partition")),
    });
    started.into_iter().chain(cancelled)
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
        tracing::info!(
            partitions = round.cancelled,
            "cancelled the replacement of replicas that are back in sync or have to be kept, or whose copies lack room"
        );
    }
    let obstacles = [
        (round.leaderless, before.leaderless, "there is no sound leader to copy from"),
        (round.unclean, before.unclean, "they may have records that an unclean election has passed over"),
        (round.without_node, before.without_node, "no other node can take them"),
        (round.without_room, before.without_room, "no other node has room for them"),
    ];
    for (partitions, _, why) in obstacles.into_iter().filter(|(now, before, _)| *now > 0 && *before == 0) {
        tracing::warn!(?nodes, ?failed_disks_on, partitions, "absent replicas are not replaced: {why}");
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::TopicPartition;

    use super::*;

    #[test]
    fn a_round_is_audited_with_the_absent_nodes_unless_it_has_changed_nothing() {
        let overdue = Overdue { nodes: [BrokerId::new(4)].into(), replicas: [(BrokerId::new(2), TopicPartition::default())].into() };
        let lines = |round| changes(&overdue, round).map(|one| format!("{}|{}|{}", one.action, one.name, one.detail)).collect::<Vec<_>>();
        assert!(lines(RepairRound { leaderless: 1, ..RepairRound::default() }).is_empty());
        assert_eq!(
            lines(RepairRound { started: 3, cancelled: 1, ..RepairRound::default() }),
            ["repair|2,4|replacing absent replicas of 3 partitions", "cancel-repair||keeping the replicas of 1 partition"]
        );
    }
}
