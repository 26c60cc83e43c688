//! `Logs`: the rules for the replicas of one partition: their leaders, high watermarks and ends.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use coreline_dataplane::partition::Partition;
use coreline_dataplane::runtime::simulation::spawn_on;
use coreline_metadata::PartitionImage;
use coreline_storage::io::SimDisk;
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};

use super::super::DURABLE;
use super::super::late_followers::{COMPARISONS, SKIPS};
use super::super::moments::Moment;
use super::super::nodes::{Nodes, number};

/// One replica at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Look {
    start: Offset,
    high_watermark: Offset,
    settled: Offset,
    end: Offset,
    epoch: LeaderEpoch,
    /// On the leader: the size of its ISR, and whether that is below the minimum.
    led: Option<(usize, bool)>,
}

impl Look {
    pub(super) fn at(partition: &Partition<SimDisk>) -> Look {
        let (log, epoch) = (&partition.log, partition.leader_epoch());
        let led = partition.as_leader(|leader| (leader.in_sync_count(), leader.in_sync_count() < leader.min_isr()));
        let (start, settled, end) = (log.log_start_offset(), log.ack_end_offset(), log.log_end_offset());
        Look { start, high_watermark: partition.high_watermark.get(), settled, end, epoch, led }
    }
}

/// The last look at a replica, which may be from an earlier life of its node.
#[derive(Clone, Copy, Debug)]
struct Last {
    look: Look,
    /// The epoch of its last batch.
    last_epoch: LeaderEpoch,
    life: u64,
    disks: u64,
}

pub(super) struct Logs {
    name: String,
    /// The partition in the newest metadata of any node.
    newest: PartitionImage,
    leaders: BTreeMap<LeaderEpoch, BrokerId>,
    /// How far the log of each epoch's leader has come.
    led_ends: BTreeMap<LeaderEpoch, Offset>,
    /// The highest high watermark of a leader since the last unclean election.
    committed: Offset,
    /// Leader epochs of records below a high watermark.
    epochs: BTreeMap<Offset, LeaderEpoch>,
    /// How far the replica of each node id was last settled.
    settled: BTreeMap<BrokerId, Offset>,
    /// Replicas that have returned from a snapshot and have not caught up. The controller cannot know it, so they may stay eligible.
    rewound: BTreeSet<BrokerId>,
    /// By machine.
    last: BTreeMap<usize, Last>,
    /// By machine: how far it has settled records. It may have lost its disk since, but has not cut them.
    stored: BTreeMap<usize, Offset>,
}

impl Logs {
    pub(super) fn new(name: String, newest: &PartitionImage) -> Logs {
        let (leaders, led_ends, epochs, settled, rewound, last, stored) = Default::default();
        Logs { name, newest: newest.clone(), leaders, led_ends, committed: Offset::ZERO, epochs, settled, rewound, last, stored }
    }

    pub(super) fn metadata_changed(&mut self, nodes: &Nodes, newest: &PartitionImage) {
        let is_elected = newest.leader != self.newest.leader && newest.may_lack(newest.leader);
        nodes.add(COMPARISONS, (is_elected && self.lacks_records(newest.leader)).into());
        if newest.unclean_epoch != self.newest.unclean_epoch {
            self.committed = Offset::ZERO;
        }
        self.newest = newest.clone();
        self.check_eligible();
    }

    pub(super) fn replica_removed(&mut self, node: usize) {
        self.last.remove(&node);
    }

    pub(super) fn replica_changed(&mut self, nodes: &Nodes, node: usize, partition: &Rc<Partition<SimDisk>>, look: Look) {
        let (id, last_epoch) = (nodes.id(node).expect("it has partitions"), partition.log.latest_epoch());
        let now = Last { look, last_epoch, life: nodes.life(node), disks: nodes.disks(node) };
        let last = self.last.insert(node, now).filter(|last| last.disks == now.disks);
        let (before, name) = (last.filter(|last| last.life == now.life).map(|last| last.look), &self.name);
        if let Some(last) = last.filter(|_| before.is_none() && look.start < look.end) {
            let is_prefix = look.end <= last.look.end && last_epoch <= last.last_epoch;
            assert!(is_prefix, "{name} on node {id}: records that were cut have returned: {last:?}, after a restart {now:?}");
        }
        assert!(look.settled <= look.end, "{name} on node {id}: more is settled than the log has: {look:?}");
        assert!(last_epoch <= look.epoch, "{name} on node {id}: it has records of epoch {last_epoch}, which it does not know: {look:?}");
        let stored = self.stored.entry(node).or_insert(look.settled);
        *stored = if before.is_some_and(|before| look.end < before.end) { look.settled } else { look.settled.max(*stored) };
        let leading = before.filter(|before| before.led.is_some() && before.epoch == look.epoch);
        if let Some((in_sync, is_below_min)) = look.led {
            assert!(look.start <= look.high_watermark, "{name}: the leader has deleted records above its high watermark: {look:?}");
            assert_eq!(*self.leaders.entry(look.epoch).or_insert(id), id, "{name}: two leaders in epoch {}", look.epoch);
            self.led_ends.entry(look.epoch).and_modify(|end| *end = look.end.max(*end)).or_insert(look.end);
            match leading {
                None => {
                    let is_current = look.epoch == self.newest.leader_epoch && self.newest.slack.is_some() && !self.rewound.contains(&id);
                    assert!(!is_current || look.end >= self.committed, "{name}: node {id} leads without {}: {look:?}", self.committed);
                    note(nodes, Moment::Elected, node, "elections of partitions");
                }
                Some(before) => {
                    assert!(before.high_watermark <= look.high_watermark, "{name}: the high watermark falls: {before:?}, then {look:?}");
                    let stands = is_below_min && before.led == look.led;
                    assert!(!stands || before.high_watermark == look.high_watermark, "{name}: the high watermark moves below min ISR");
                    if before.high_watermark < look.high_watermark {
                        self.check_racks(nodes, &partition.topic, look.high_watermark);
                        self.check_majority(nodes, partition, look.high_watermark);
                    }
                    if before.led.is_some_and(|(was, _)| was != in_sync) {
                        note(nodes, Moment::IsrChanged, node, "changes of an ISR");
                    }
                }
            }
            // After an unclean election the lead may pass through replicas with ever more records. These count once min ISR have them.
            if look.epoch >= self.newest.unclean_epoch && !(is_below_min && self.newest.unclean_epoch != LeaderEpoch::NONE) {
                self.committed = self.committed.max(look.high_watermark);
            }
        }
        if before.is_some_and(|before| look.end < before.end) && self.newest.replicas.contains(&id) {
            note(nodes, Moment::Truncated, node, "truncations");
            if *partition.topic == *DURABLE {
                spawn_on(number(node), check_producers(Rc::clone(partition))).detach();
            }
        } else if before.is_some_and(|before| look.end > before.end) {
            nodes.moments().note(Moment::Appended, node);
            let is_copied = last_epoch != look.epoch || self.led_ends.get(&look.epoch).is_some_and(|end| look.end <= *end);
            assert!(is_copied || look.start == look.end, "{name} on node {id}: it has records that its leader never had: {look:?}");
        }
        if look.settled >= self.committed {
            self.rewound.remove(&id);
        } else if last.is_none() && nodes.is_rewound(node) && self.rewound.insert(id) {
            nodes.count("snapshots that lack committed records");
        }
        if !self.rewound.contains(&id) {
            self.settled.insert(id, look.settled);
        }
        self.check_eligible();
        if before.is_none_or(|before| before.high_watermark != look.high_watermark) {
            self.check_agreement(id, partition, look);
        }
    }

    /// Records are committed only when machines in as many racks as the topic asks for have them.
    fn check_racks(&self, nodes: &Nodes, topic: &str, high_watermark: Offset) {
        let (racks, Logs { name, stored, .. }) = (nodes.racks(), self);
        let holders = stored.iter().filter(|(_, end)| **end >= high_watermark);
        let found = BTreeSet::from_iter(holders.filter_map(|(node, _)| racks.of_nodes.get(*node)));
        assert!(
            found.len() >= racks.asked_by(topic) || racks.of_nodes.is_empty(),
            "{name}: {high_watermark} is committed only in {found:?}"
        );
    }

    /// Records are committed without a member of the ISR only when a majority of the replicas, min ISR and two have them.
    fn check_majority(&self, nodes: &Nodes, leader: &Partition<SimDisk>, high_watermark: Offset) {
        let holders = self.stored.values().filter(|end| **end >= high_watermark).count();
        let (in_sync, min_isr) = leader.as_leader(|leader| (leader.in_sync_count(), leader.min_isr())).unwrap();
        if holders < in_sync && leader.as_leader(|leader| leader.slack().is_some()) == Some(true) {
            nodes.count(SKIPS);
            let replicas = leader.replica_count().min(in_sync);
            assert!(holders >= min_isr.max(2) && 2 * holders > replicas, "{}: {holders} of {replicas} have {high_watermark}", self.name);
        }
    }

    /// Every member of the ISR and the ELR has settled everything below the high watermark, even one that is down. A slack excuses some.
    fn check_eligible(&self) {
        let Logs { name, committed, newest, settled, .. } = self;
        let lacking = Vec::from_iter(newest.isr.iter().chain(&*newest.elr).copied().filter(|id| self.lacks_records(*id)));
        let is_excused = lacking.is_empty() || newest.slack.as_ref().is_some_and(|slack| slack.allows(lacking.iter().copied()));
        assert!(is_excused, "{name}: nodes {lacking:?} may be elected, but have {settled:?} of {committed} committed records: {newest:?}");
    }

    fn lacks_records(&self, id: BrokerId) -> bool {
        self.settled.get(&id).copied().unwrap_or(Offset::ZERO) < self.committed
    }

    /// Replicas have the same epochs below their high watermarks.
    fn check_agreement(&mut self, id: BrokerId, partition: &Partition<SimDisk>, look: Look) {
        // Compaction may remove the record before the high watermark, and its epoch.
        let may_differ = self.newest.unclean_epoch != LeaderEpoch::NONE || partition.config().log.cleanup_policy.compact;
        if may_differ || look.high_watermark <= look.start || look.high_watermark > look.end {
            return;
        }
        let last = Offset::new(look.high_watermark.get() - 1);
        let (epoch, Logs { name, epochs, .. }) = (partition.log.leader_epoch_at(last), self);
        // An empty replica takes its first batch after a gap.
        if epoch == LeaderEpoch::NONE {
            return;
        }
        let below = epochs.range(..=last).next_back().is_none_or(|(_, other)| *other <= epoch);
        let above = epochs.range(last..).next().is_none_or(|(_, other)| epoch <= *other);
        assert!(below && above, "{name} on node {id}: offset {last} is committed in epoch {epoch}, but others have {epochs:?}");
        epochs.insert(last, epoch);
    }
}

fn note(nodes: &Nodes, moment: Moment, node: usize, counted: &'static str) {
    nodes.count(counted);
    nodes.moments().note(moment, node);
}

/// Each sequence number of each producer has an offset of its own, so a log knows no more of them than it has offsets.
async fn check_producers(partition: Rc<Partition<SimDisk>>) {
    let Ok(producers) = partition.log.producers().await else { return };
    let (sent, end) = (producers.iter().map(|known| i64::from(known.last_sequence) + 1).sum::<i64>(), partition.log.log_end_offset());
    assert!(sent <= end.get(), "{partition:?} ends at {end}, but its producers have records that were cut: {producers:?}");
}
