//! Decides the replacement of replicas whose node or disk has been absent for `balance.repair.after.ms`. Pure.
//!
//! A repair is an ordinary reassignment, which `repair_notes.rs` remembers as the cluster's own. It never lowers the number of replicas,
//! and it never drops a replica that may have records which no other has. The broker's `cluster/controller/absences.rs` keeps the time.

use std::collections::BTreeSet;
use std::sync::Arc;

use coreline_metadata::config::balance::BalanceSettings;
use coreline_metadata::planted::planted;
use coreline_metadata::{MetadataImage, PartitionImage};
use coreline_wire::ids::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::changes::Changes;
use super::decision::Decision;
use super::reassign::Moves;
use super::repair_notes::{self, Repairs};
use super::replica_state::{Fitness, Nodes};
use super::room::Room;
use super::spread::{Obstacle, Spread};

/// Most partitions whose repair one round starts.
const STARTS_PER_ROUND_MAX: usize = 500;

/// The nodes and the replicas on failed disks that have been absent for too long.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overdue {
    /// Fenced nodes.
    pub nodes: BTreeSet<BrokerId>,
    /// Replicas whose disk has failed or is missing.
    pub replicas: BTreeSet<(BrokerId, TopicPartition)>,
}

/// What a round has done, and what it could not do, as numbers of partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairRound {
    /// A new replica was added.
    pub started: usize,
    /// The repair was taken back.
    pub cancelled: usize,
    /// There is no sound leader to copy from.
    pub leaderless: usize,
    /// There was an unclean election during the absence.
    pub unclean: usize,
    /// No other node can take a replica.
    pub without_node: usize,
    /// The nodes that could take one lack the room.
    pub without_room: usize,
}

impl Overdue {
    /// Those of them that may be replaced now.
    #[must_use]
    pub fn replaceable(mut self, image: &MetadataImage) -> Overdue {
        if BalanceSettings::of(image).repair_after.is_none() || too_many_absent(image) {
            return Overdue::default();
        }
        // A drained node is expected to be away, and `decommission.rs` says how the replicas of one that leaves move.
        self.nodes.retain(|id| image.broker(*id).is_some_and(|node| node.fenced) && !image.is_drained(*id));
        self.replicas.retain(|(id, _)| !image.is_drained(*id));
        self
    }

    /// True if nothing is overdue.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.replicas.is_empty()
    }

    fn has(&self, nodes: &Nodes, id: BrokerId, partition: TopicPartition) -> bool {
        self.nodes.contains(&id) || self.replicas.contains(&(id, partition)) && nodes.disks.is_offline(id, partition)
    }
}

/// True while over a third of the nodes are fenced. The network is then the more likely cause.
pub fn too_many_absent(image: &MetadataImage) -> bool {
    3 * image.brokers().filter(|node| node.fenced).count() > image.brokers().count()
}

/// False if a round would certainly change nothing. It reads no partition.
pub fn is_due(image: &MetadataImage, overdue: &Overdue) -> bool {
    !overdue.is_empty() || repair_notes::exist(image)
}

/// True while replicas are being replaced. It reads only those partitions.
pub fn is_running(image: &MetadataImage) -> bool {
    !repair_notes::repairs(image).is_empty()
}

/// Decides one round.
pub(super) fn repair(image: &MetadataImage, overdue: &Overdue, room: &Arc<Room>) -> Decision<RepairRound> {
    let (nodes, overdue) = (Nodes::of(image), overdue.clone().replaceable(image));
    let mut round = Round { changes: Changes::new(image, &nodes), repairs: nodes.repairs.clone(), counts: RepairRound::default() };
    round.end_needless(room);
    let due = round.due(&overdue);
    if !due.is_empty() {
        round.start(&due, &overdue, room);
    }
    let mut records = round.changes.into_records();
    records.extend(repair_notes::store_repairs(image, &round.repairs));
    records.extend(repair_notes::store_spared(image, &nodes.spared));
    Decision { records, answer: round.counts }
}

struct Round<'a> {
    changes: Changes<'a>,
    /// The repairs that run after the changes so far.
    repairs: Repairs,
    counts: RepairRound,
}

impl Round<'_> {
    /// Cancels the repairs of replicas that are back in sync or have to be kept, and those whose target has run short of space. Leaves
    /// others to a decommission.
    fn end_needless(&mut self, room: &Room) {
        let (image, nodes) = (self.changes.image, self.changes.nodes);
        for (&(partition, absent), &new) in &nodes.repairs {
            let Some(now) = self.changes.get(partition).filter(|now| now.removing.contains(&absent)) else { continue };
            if image.is_decommissioning(absent) {
                self.repairs.remove(&(partition, absent));
                // The move may only have waited for the sake of this replica.
                self.changes.edit(partition, |_| ());
            } else if now.isr.contains(&absent)
                || nodes.spared.contains(&(partition, absent))
                || !now.isr.contains(&new) && room.is_endangered(image, new)
            {
                let target: Vec<BrokerId> = now.target().iter().map(|id| if *id == new { absent } else { *id }).collect();
                if self.changes.edit(partition, |state| state.move_to(&target)) == Some(true) {
                    self.repairs.remove(&(partition, absent));
                    self.counts.cancelled += 1;
                }
            }
        }
    }

    /// The partitions to repair, those with the fewest copies first.
    fn due(&mut self, overdue: &Overdue) -> Vec<TopicPartition> {
        let (image, nodes) = (self.changes.image, self.changes.nodes);
        let mut due = Vec::new();
        for (partition, now) in image.partitions().take_while(|_| !overdue.is_empty()) {
            let mut lost = now.target().iter().filter(|id| overdue.has(nodes, **id, partition)).peekable();
            // Another reassignment ends first. So does one that this round has just changed.
            if lost.peek().is_none() || self.is_moved_by_others(partition, now) || self.changes.get(partition) != Some(now) {
                continue;
            }
            let has_sound_leader = nodes.is_active(now.leader) && nodes.fitness(partition, now.leader) <= Fitness::Drained;
            if !has_sound_leader && !planted!(RepairWithoutLeader) {
                self.counts.leaderless += 1;
            } else if lost.all(|id| nodes.spared.contains(&(partition, *id))) {
                self.counts.unclean += 1;
            } else {
                due.push((now.isr.len(), partition));
            }
        }
        due.sort_unstable();
        due.into_iter().map(|(_, partition)| partition).collect()
    }

    fn is_moved_by_others(&self, partition: TopicPartition, now: &PartitionImage) -> bool {
        let is_repair = now.removing.iter().any(|id| self.repairs.contains_key(&(partition, *id)));
        !now.planned.is_empty() || now.is_moving() && !is_repair
    }

    fn start(&mut self, due: &[TopicPartition], overdue: &Overdue, room: &Arc<Room>) {
        let (image, nodes) = (self.changes.image, self.changes.nodes);
        let (mut moves, mut spread, mut topic) = (Moves::of(image), Spread::of(image, room), None);
        let takers: Vec<BrokerId> = image.brokers().map(|node| node.id).filter(|id| takes_replicas(image, *id)).collect();
        for &partition in due {
            let are_all_busy = !takers.is_empty() && takers.iter().all(|id| !moves.has_room(*id));
            if self.counts.started == STARTS_PER_ROUND_MAX || are_all_busy {
                break;
            }
            let Some(now) = image.partition(partition) else { continue };
            if topic.replace(partition.topic) != Some(partition.topic) {
                spread.begin(image, partition.topic);
            }
            let is_lost = |id: BrokerId| overdue.has(nodes, id, partition);
            let (mut target, mut replaced, mut obstacle) = (now.target().to_vec(), Vec::new(), Obstacle::NoNode);
            for (place, &old) in now.target().iter().enumerate() {
                if !is_lost(old) || nodes.spared.contains(&(partition, old)) {
                    continue;
                }
                // The rack of a lost replica counts as free.
                let kept: Vec<BrokerId> = target.iter().copied().filter(|id| !is_lost(*id)).collect();
                match spread.one_more(partition, &kept, &now.replicas) {
                    Ok(new) => {
                        target[place] = new;
                        replaced.push((old, new));
                    }
                    Err(why) => obstacle = why,
                }
            }
            // The absent replica is then the only way back to enough racks.
            let loses_rack = self.changes.rules(partition.topic).is_some_and(|(_, racks)| racks.count(&target) < racks.count(now.target()));
            if replaced.is_empty() && obstacle == Obstacle::NoRoom {
                self.counts.without_room += 1;
            } else if replaced.is_empty() || loses_rack {
                self.counts.without_node += 1;
            } else if moves.admit(now, &target) && self.changes.edit(partition, |state| state.move_to(&target)) == Some(true) {
                self.counts.started += 1;
                replaced.into_iter().for_each(|(old, new)| self.note(partition, now, old, new));
            }
        }
    }

    /// Remembers a repair. `old` may be the new replica of an earlier one, whose node has gone too.
    fn note(&mut self, partition: TopicPartition, before: &PartitionImage, old: BrokerId, new: BrokerId) {
        let earlier = before.removing.iter().copied().find(|id| self.repairs.get(&(partition, *id)) == Some(&old));
        self.repairs.insert((partition, earlier.unwrap_or(old)), new);
    }
}

fn takes_replicas(image: &MetadataImage, id: BrokerId) -> bool {
    image.is_active(id) && !image.is_drained(id) && !image.is_full(id) && !image.is_cordoned(id)
}
