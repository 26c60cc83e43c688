//! The rules for the ISR, the ELR, the leader and the reassignment of one partition. Pure.
//!
//! They keep one promise: every member of the ISR and the ELR has all records below the high watermark. It holds because a leader moves
//! the high watermark only while the ISR has at least min ISR members, in enough racks. A leader from outside both sets is noted as an
//! unclean election.
//!
//! A slack (`metadata/src/slack.rs`) weakens the promise: some members may lack records. Then the ELR is not emptied, and a replica is
//! elected only while enough members are live for it to find the longest log.

use std::collections::BTreeSet;
use std::sync::Arc;

use coreline_storage::config::DurabilityClass;
use coreline_wire::ids::{BrokerId, TopicPartition};

use coreline_metadata::config::promise::Promise;
use coreline_metadata::disks::Disks;
use coreline_metadata::partition::min_isr;
use coreline_metadata::planted::planted;
use coreline_metadata::racks::RackRules;
use coreline_metadata::{MetadataImage, PartitionImage};

use super::repair_notes::{self, Repairs, Spared};

/// The nodes as a decision sees them, including its own changes.
pub(super) struct Nodes {
    /// The nodes that may be elected, each with the first broker epoch of its directory.
    active: Vec<(BrokerId, i64)>,
    /// The nodes that lead only if no other can.
    drained: Vec<BrokerId>,
    /// The node whose disk is slow.
    slow: Option<BrokerId>,
    /// The nodes that are on probation, or drained with `--now`.
    pub(super) set_aside: Vec<BrokerId>,
    /// The nodes that are being decommissioned.
    leaving: Vec<BrokerId>,
    /// All leaders know how to hand over to a successor.
    hand_over: bool,
    pub(super) disks: Disks,
    pub(super) repairs: Repairs,
    pub(super) spared: Spared,
    /// The replicas that may be empty, because their records are in a directory that their node no longer has.
    left_behind: BTreeSet<(BrokerId, TopicPartition)>,
}

/// How well a replica can lead, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fitness {
    Welcome,
    Slow,
    Drained,
    SetAside,
    Damaged,
    Full,
}

impl Nodes {
    pub(super) fn of(image: &MetadataImage) -> Nodes {
        let active = image.brokers().filter(|broker| broker.is_active()).map(|broker| (broker.id, broker.directory_epochs.first));
        let drained = image.brokers().map(|broker| broker.id).filter(|id| image.is_drained(*id));
        Nodes {
            active: active.collect(),
            drained: drained.collect(),
            slow: image.brokers().map(|broker| broker.id).find(|id| image.is_slow(*id)),
            set_aside: image.set_aside(),
            leaving: image.brokers().map(|broker| broker.id).filter(|id| image.is_decommissioning(*id)).collect(),
            hand_over: image.has_balance() && !planted!(LeadMovedAtOnce),
            disks: Disks::of(image),
            repairs: repair_notes::repairs(image),
            spared: repair_notes::spared(image),
            left_behind: super::former::left_behind(image),
        }
    }

    pub(super) fn without(mut self, id: BrokerId) -> Nodes {
        self.active.retain(|(known, _)| *known != id);
        self
    }

    pub(super) fn with(mut self, id: BrokerId, first_epoch: i64) -> Nodes {
        self.active.push((id, first_epoch));
        self
    }

    pub(super) fn is_active(&self, id: BrokerId) -> bool {
        self.first_epoch(id).is_some()
    }

    pub(super) fn can_lead(&self, tp: TopicPartition, id: BrokerId) -> bool {
        self.is_active(id) && !self.disks.is_offline(id, tp)
    }

    pub(super) fn fitness(&self, tp: TopicPartition, id: BrokerId) -> Fitness {
        match id {
            _ if self.disks.refuses(id, tp) => Fitness::Full,
            _ if self.disks.damaged.contains(&(id, tp)) => Fitness::Damaged,
            _ if self.set_aside.contains(&id) => Fitness::SetAside,
            _ if self.drained.contains(&id) => Fitness::Drained,
            _ if self.slow == Some(id) => Fitness::Slow,
            _ => Fitness::Welcome,
        }
    }

    /// True if the replica is in sync and nothing speaks against its lead.
    pub(super) fn is_welcome(&self, tp: TopicPartition, partition: &PartitionImage, id: BrokerId) -> bool {
        partition.isr.contains(&id) && self.is_active(id) && self.fitness(tp, id) == Fitness::Welcome
    }

    /// A replica in sync that is fitter than the leader.
    pub(super) fn relief(&self, tp: TopicPartition, partition: &PartitionImage, racks: &RackRules) -> Option<BrokerId> {
        let present = Some(self.fitness(tp, partition.leader)).filter(|fitness| *fitness != Fitness::Welcome)?;
        self.best(tp, partition, racks, &partition.isr).filter(|id| self.fitness(tp, *id) < present)
    }

    /// True if a follower is to get the lead although the leader is fit: it is in a better rack, or the first replica of one as good.
    pub(super) fn is_preferred(&self, tp: TopicPartition, partition: &PartitionImage, racks: &RackRules, id: BrokerId) -> bool {
        let (rank, present) = (racks.rank(id), racks.rank(partition.leader));
        let first = partition.replicas.iter().copied().find(|replica| racks.rank(*replica) == present);
        id != partition.leader && (rank < present || first == Some(id)) && self.is_welcome(tp, partition, id)
    }

    /// The best leader among `candidates`: of the fittest active ones those in the best rack, and of these the first replica.
    fn best(&self, tp: TopicPartition, partition: &PartitionImage, racks: &RackRules, candidates: &[BrokerId]) -> Option<BrokerId> {
        let able = partition.replicas.iter().copied().filter(|id| candidates.contains(id) && self.can_lead(tp, *id));
        able.min_by_key(|id| (self.fitness(tp, *id), racks.rank(*id)))
    }

    fn first_epoch(&self, id: BrokerId) -> Option<i64> {
        self.active.iter().find(|(known, _)| *known == id).map(|(_, epoch)| *epoch)
    }
}

/// A partition while a decision changes it.
pub(super) struct ReplicaState<'a> {
    pub(super) id: TopicPartition,
    pub(super) now: PartitionImage,
    pub(super) promise: Promise,
    pub(super) racks: &'a RackRules,
    pub(super) nodes: &'a Nodes,
    /// The leader epoch rises even if the leader stays.
    new_epoch: bool,
    unclean: bool,
    /// It is not in `now` until [`ReplicaState::finish`], which checks that it is still wanted.
    successor: Option<BrokerId>,
}

impl<'a> ReplicaState<'a> {
    pub(super) fn new(
        id: TopicPartition,
        before: &PartitionImage,
        (promise, racks): (Promise, &'a RackRules),
        nodes: &'a Nodes,
    ) -> ReplicaState<'a> {
        let (mut now, successor) = (before.clone(), before.successor());
        if successor.is_some() {
            now.last_leader = BrokerId::NONE;
        }
        ReplicaState { id, now, promise, racks, nodes, new_epoch: false, unclean: false, successor }
    }

    /// The size that an ISR with these members needs for the high watermark to move.
    pub(super) fn needed(&self, members: &[BrokerId]) -> usize {
        self.racks.needed(members, self.now.min_isr(self.promise.min_insync_replicas))
    }

    /// True if they are enough.
    pub(super) fn suffice(&self, members: &[BrokerId]) -> bool {
        members.len() >= self.needed(members)
    }

    /// A replica in sync that is fitter than the leader.
    pub(super) fn relief(&self) -> Option<BrokerId> {
        self.nodes.relief(self.id, &self.now, self.racks)
    }

    /// Replaces the ISR. Those who leave it stay eligible, unless [`ReplicaState::finish`] finds it large enough.
    pub(super) fn set_isr(&mut self, isr: &[BrokerId]) {
        let now = &mut self.now;
        now.elr = select(&now.replicas, |id| !isr.contains(&id) && (now.isr.contains(&id) || now.elr.contains(&id)));
        now.isr = select(&now.replicas, |id| isr.contains(&id));
        if now.leader != BrokerId::NONE && !isr.contains(&now.leader) {
            (now.last_leader, now.leader, self.new_epoch) = (now.leader, BrokerId::NONE, true);
        }
    }

    /// Takes a replica that still has its records out of the ISR and the lead.
    pub(super) fn leave_isr(&mut self, id: BrokerId) {
        if self.now.isr.contains(&id) {
            self.set_isr(&select(&self.now.isr, |member| member != id));
        }
    }

    /// Takes a replica that may have lost records out of the ISR, the ELR and the lead.
    pub(super) fn distrust(&mut self, id: BrokerId) {
        self.leave_isr(id);
        self.now.elr = select(&self.now.elr, |member| member != id);
    }

    /// Ends the rest of a partition that was deleted at this position of the metadata log. The nodes that have stopped or restarted since
    /// leave the ISR now, as they would have then.
    pub(super) fn wake(&mut self, image: &MetadataImage, deleted_in: u64) {
        let has_run_since = |id| image.broker(id).is_some_and(|node| node.is_active() && node.epoch.unsigned_abs() <= deleted_in);
        self.set_isr(&select(&self.now.isr, has_run_since));
    }

    /// Puts a replica back into the ELR of a partition whose high watermark has stood still since the replica left it. If it can move now,
    /// [`ReplicaState::finish`] empties the ELR.
    pub(super) fn trust_again(&mut self, id: BrokerId) {
        self.now.elr = select(&self.now.replicas, |member| member == id || self.now.elr.contains(&member));
    }

    fn best(&self, candidates: &[BrokerId]) -> Option<BrokerId> {
        self.nodes.best(self.id, &self.now, self.racks, candidates)
    }

    /// Makes a member of the ISR the leader.
    pub(super) fn lead(&mut self, id: BrokerId) {
        debug_assert!(self.now.isr.contains(&id), "{id} is elected from outside the ISR {:?}", self.now.isr);
        (self.now.leader, self.now.last_leader, self.new_epoch) = (id, BrokerId::NONE, true);
    }

    /// Moves the lead to a member of the ISR by plan: through the leader if that is able, otherwise at once.
    pub(super) fn pass_lead(&mut self, id: BrokerId) {
        match self.can_hand_over() {
            true => self.successor = Some(id),
            false => self.lead(id),
        }
    }

    /// Lets the successor lead, if it is still wanted.
    pub(super) fn hand_over(&mut self) {
        if let Some(id) = self.successor.filter(|id| self.wanted_successor() == Some(*id)) {
            self.lead(id);
        }
    }

    /// True if the leader can see to it that a successor has its records.
    fn can_hand_over(&self) -> bool {
        let (nodes, leader) = (self.nodes, self.now.leader);
        nodes.hand_over && nodes.is_active(leader) && nodes.fitness(self.id, leader) <= Fitness::SetAside
    }

    /// The successor that a reassignment waits for, or the named one while the reason for it lasts.
    fn wanted_successor(&self) -> Option<BrokerId> {
        let (now, nodes) = (&self.now, self.nodes);
        if !self.can_hand_over() {
            return None;
        }
        if now.removing.contains(&now.leader) && self.is_move_complete() {
            return self.best(&select(&now.isr, |id| !now.removing.contains(&id)));
        }
        self.successor.filter(|id| nodes.is_preferred(self.id, now, self.racks, *id) || self.relief() == Some(*id))
    }

    /// Finds a leader if there is none: from the ISR, else from the ELR. Otherwise the partition waits, unless `unclean` allows a loss or
    /// nobody is left to wait for and the last leader, or the holder of a restored copy, is back.
    pub(super) fn elect(&mut self, unclean: bool) {
        let members = self.now.isr.iter().chain(&*self.now.elr).copied();
        let is_decidable = self.now.is_complete_among(members.filter(|id| self.nodes.can_lead(self.id, *id)));
        if self.now.leader != BrokerId::NONE && (is_decidable || !self.now.may_lack(self.now.leader)) {
            return;
        }
        if let Some(id) = self.best(&self.now.isr).filter(|_| is_decidable) {
            return self.lead(id);
        }
        let eligible = self.best(&self.now.elr).filter(|_| is_decidable);
        if let Some(id) = eligible.or_else(|| self.best(&self.now.replicas).filter(|_| planted!(LeaderFromOutside))) {
            self.set_isr(&[id]);
            return self.lead(id);
        }
        // A node that is stopping may still be in the ISR.
        self.set_isr(&[]);
        // In a weak class, power cuts may leave too few members for a comparison, as they may leave none. Otherwise disks are missing.
        let is_beyond_class = self.promise.class != DurabilityClass::Durable && !self.now.is_complete_among(self.now.elr.iter().copied());
        let awaits_nobody = self.now.elr.is_empty() || is_beyond_class;
        let last = Some(self.now.last_leader).filter(|id| self.nodes.can_lead(self.id, *id) && (unclean || awaits_nobody));
        // Any other replica may have more than a copy. The one that is elected compares the logs, so all must be there.
        let can_compare = self.now.elr.is_empty() && self.now.replicas.iter().all(|id| self.nodes.can_lead(self.id, *id));
        let last = last.or(self.now.copy_holder().filter(|id| can_compare || unclean && self.nodes.can_lead(self.id, *id)));
        // The lengths of the logs are unknown here. A replica that is being added, or is on a newer disk, probably has less.
        let active = self.now.replicas.iter().copied().filter(|id| unclean && self.nodes.can_lead(self.id, *id));
        let is_empty = |id: BrokerId| self.nodes.left_behind.contains(&(id, self.id));
        let is_other = |id: &BrokerId| !self.now.elr.contains(id);
        let best_guess =
            || active.min_by_key(|id| (is_other(id), is_empty(*id), self.now.adding.contains(id), self.nodes.first_epoch(*id)));
        if let Some(id) = last.or_else(best_guess) {
            self.lead_unclean(id);
        }
    }

    /// Makes the log of any replica the one that counts. No other replica stays eligible.
    pub(super) fn lead_unclean(&mut self, id: BrokerId) {
        self.now.isr = Arc::from([id]);
        self.now.elr = Arc::default();
        self.now.slack = None;
        self.unclean = true;
        self.lead(id);
    }

    /// Starts a reassignment, or replaces the one that runs. Returns false and changes nothing if that would drop the only replicas that
    /// have all records, which can be those that the replaced reassignment has added. If it would leave fewer of them than min ISR, they
    /// stay until the new reassignment ends. So does a leader that has to hand over first. A target that gives up a rack which the topic
    /// needs is refused too.
    pub(super) fn move_to(&mut self, target: &[BrokerId]) -> bool {
        if self.racks.count(target) < self.racks.count(self.now.target()) {
            return false;
        }
        let reordered = self.reordered(target);
        let target = reordered.as_deref().unwrap_or(target);
        let origin = self.now.origin();
        let stays = |id: &BrokerId| target.contains(id) || origin.contains(id);
        let complete: &[BrokerId] = match (&*self.now.isr, &*self.now.elr) {
            ([], []) if self.now.last_holder().is_none() => &[],
            ([], []) => &[self.now.last_leader],
            ([], elr) => elr,
            (isr, _) => isr,
        };
        if !complete.is_empty() && !complete.iter().any(stays) {
            return false;
        }
        let is_eligible = |id: &BrokerId| self.now.isr.contains(id) || self.now.elr.contains(id);
        let too_few = !self.suffice(&select(&self.now.replicas, |id| stays(&id) && is_eligible(&id)));
        let is_needed = |id: BrokerId| too_few && is_eligible(&id) || id == self.now.leader && self.can_hand_over();
        let removing = select(&self.now.replicas, |id| !target.contains(&id) && (origin.contains(&id) || is_needed(id)));
        self.set_replicas(target.iter().chain(&*removing).copied().collect());
        self.now.adding = select(&self.now.replicas, |id| !origin.contains(&id));
        (self.now.removing, self.now.planned) = (removing, Arc::default());
        true
    }

    /// True if all added replicas are in sync, and if dropping the others leaves the partition as safe as it was.
    fn is_move_complete(&self) -> bool {
        let now = &self.now;
        if !now.is_moving() || !now.adding.iter().all(|id| now.isr.contains(id) || now.removing.contains(id)) {
            return false;
        }
        let target = select(&now.replicas, |id| !now.removing.contains(&id));
        let staying = select(&now.isr, |id| target.contains(&id));
        let as_before = now.isr.iter().filter(|id| !now.adding.contains(id)).count().min(target.len());
        staying.len() >= min_isr(self.promise.min_insync_replicas, target.len()).max(as_before)
            && self.racks.count(&staying) == self.racks.count(&target)
            && self.best(&staying).is_some()
            && !staying.iter().any(|id| now.may_lack(*id))
            && !now.removing.iter().any(|id| self.must_keep(*id))
    }

    /// True for a replica that a repair was replacing when an unclean election happened. Only an operator gives up what it may have.
    fn must_keep(&self, id: BrokerId) -> bool {
        let (nodes, replica) = (self.nodes, (self.id, id));
        let was_passed_over = self.unclean && !planted!(RepairAfterUncleanElection) || nodes.spared.contains(&replica);
        was_passed_over && nodes.repairs.contains_key(&replica) && !self.now.isr.contains(&id) && !nodes.leaving.contains(&id)
    }

    /// Ends the reassignment if it is complete, unless the leader has to hand over first.
    fn complete_move(&mut self) {
        if self.is_move_complete() && !(self.now.removing.contains(&self.now.leader) && self.can_hand_over()) {
            self.set_replicas(select(&self.now.replicas, |id| !self.now.removing.contains(&id)));
            (self.now.adding, self.now.removing) = (Arc::default(), Arc::default());
        }
    }

    /// These replicas in another order, if their first is not in the best rack.
    fn reordered(&self, replicas: &[BrokerId]) -> Option<Vec<BrokerId>> {
        // The topic counts too, or all topics with one partition would prefer the same node.
        let turn = self.id.partition as usize + usize::from(self.id.topic.0[0]);
        self.racks.reordered(replicas, self.now.leader, turn)
    }

    fn set_replicas(&mut self, replicas: Arc<[BrokerId]>) {
        // A new leader epoch ends the fetches of removed replicas.
        self.new_epoch |= self.now.replicas.iter().any(|id| !replicas.contains(id));
        self.now.replicas = replicas;
        self.set_isr(&select(&self.now.isr, |id| self.now.replicas.contains(&id)));
        if self.now.last_holder().is_some_and(|id| !self.now.replicas.contains(&id)) {
            self.now.last_leader = BrokerId::NONE;
        }
    }

    /// Applies the rules that follow every change, and raises the leader epoch where needed. The partition epoch is the caller's.
    pub(super) fn finish(mut self) -> PartitionImage {
        self.elect(self.promise.unclean_leader_election_enable);
        self.complete_move();
        // Tools and the balancer take the first replica for the preferred leader.
        if let Some(replicas) = self.reordered(&self.now.replicas).filter(|_| !self.now.is_moving()) {
            self.set_replicas(replicas.into());
        }
        self.elect(false);
        if planted!(SlackEndsWithLeaver) && !self.now.elr.is_empty() && !self.new_epoch && !self.now.may_lack(self.now.leader) {
            self.now.slack.take_if(|_| self.now.isr.len() > 1);
        }
        if self.suffice(&self.now.isr) && self.now.slack.is_none() && !planted!(ElrKept) {
            self.now.elr = Arc::default();
        }
        if let Some(successor) = self.wanted_successor() {
            self.now.last_leader = successor;
        }
        if self.new_epoch {
            self.now.leader_epoch = self.now.leader_epoch.next();
        }
        if self.unclean {
            self.now.unclean_epoch = self.now.leader_epoch;
        }
        self.now
    }
}

/// The members of a list that pass a test, in its order.
fn select(list: &[BrokerId], keep: impl Fn(BrokerId) -> bool) -> Arc<[BrokerId]> {
    if list.iter().any(|id| keep(*id)) { list.iter().copied().filter(|id| keep(*id)).collect() } else { Arc::default() }
}
