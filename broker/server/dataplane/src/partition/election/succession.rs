//! The changes of the leader that replicas ask for: a leader hands over to a follower that has more records, and an eligible follower
//! takes over from a leader that it cannot reach. One that is not eligible names a follower in sync instead.
//!
//! `comparison.rs` and then `doubt.rs` decide on the first, and `controller/src/isr.rs` grants them all. Callers: `replication/`.

use coreline_storage::io::Disk;
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};

use super::comparison::Comparison;
use super::doubt::{Doubt, EPOCHS_MAX, History, Run, Surroundings};
use crate::controller::IsrChange;
use crate::metadata::{MetadataImage, PartitionImage};
use crate::partition::Partition;
use crate::partition::replica::divergence::{LogPosition, LogShape};
use crate::partition::replica::leader::Subscriber;
use crate::partition::role::Role;
use crate::planted::planted;
use crate::time::monotonic_us;

/// What is known of a replica's log.
#[derive(Debug)]
pub(in crate::partition) enum Trust {
    /// It has been in sync in this run, and eligible ever since.
    Proven,
    /// The same, and it went from the lead straight to the ELR.
    Replaced,
    /// It comes from the disk, or has fallen behind.
    Unproven,
    /// It was elected while unproven.
    InDoubt(Box<Doubt>),
}

impl Trust {
    /// Of a replica that is being opened. A registration takes its node out of every ISR, so only a new partition has it in sync,
    /// or one that has rested. That one is not `proven` unless it was when it came to rest.
    pub(in crate::partition) fn at_opening(image: &PartitionImage, broker: BrokerId, is_proven: bool) -> Trust {
        if image.isr.contains(&broker) && (is_proven || image.replicas.len() == 1) || planted!(RestartedLogTrusted) {
            Trust::Proven
        } else {
            Trust::Unproven
        }
    }
}

impl<D: Disk> Partition<D> {
    /// Follows the metadata. True if this replica is elected and must not act as the leader yet.
    pub(in crate::partition) fn update_trust(&self, assigned: &PartitionImage, role: &Role) -> bool {
        if role.epoch() != assigned.leader_epoch {
            self.lone_election_us.set((assigned.isr.len() == 1).then(monotonic_us));
        }
        let has_open_request =
            role.leader().is_some_and(|leader| leader.proposal.is_some() && leader.partition_epoch == assigned.partition_epoch);
        let (trust, is_elected) = (&mut *self.trust.borrow_mut(), assigned.leader == self.broker);
        match trust {
            Trust::InDoubt(_) if is_elected => {}
            Trust::Unproven if is_elected && assigned.isr.len() == 1 => {
                *trust = Trust::InDoubt(Box::new(Doubt::new(self.log.position(), assigned.leader_epoch, monotonic_us())));
            }
            _ if assigned.isr.contains(&self.broker) => *trust = Trust::Proven,
            _ if !assigned.elr.contains(&self.broker) => *trust = Trust::Unproven,
            Trust::Proven if role.leader().is_some() => *trust = Trust::Replaced,
            Trust::Proven | Trust::Replaced => {}
            _ => *trust = Trust::Unproven,
        }
        let Trust::InDoubt(doubt) = trust else { return false };
        doubt.apply(assigned);
        if !doubt.is_over(assigned, self.high_watermark.get(), self.log.log_end_offset()) {
            return doubt.holds_back(has_open_request);
        }
        *trust = Trust::Proven;
        false
    }

    /// The same for a partition with a slack.
    pub(in crate::partition) fn update_comparison(&self, assigned: &PartitionImage) -> bool {
        self.comparison.replace(Comparison::due(self.comparison.take(), assigned, self.broker, monotonic_us()));
        self.is_comparing()
    }

    /// True while a comparison keeps it from leading.
    pub(crate) fn is_comparing(&self) -> bool {
        self.comparison.borrow().as_ref().is_some_and(|comparison| comparison.is_open()) && self.assigned.borrow().leader == self.broker
    }

    /// Takes the subscription of a follower as its answer to a comparison. True if that is still open.
    pub(crate) fn compare_with(&self, who: Subscriber, epoch: LeaderEpoch, at: LogPosition, image: &MetadataImage) -> bool {
        if !self.is_comparing() {
            return false;
        }
        // The registration of a node that has lost records takes it out of the ISR and the ELR, so both must be read in one image.
        let is_current = image.broker(who.replica).is_some_and(|node| node.epoch == who.broker_epoch);
        let is_member = image.partition(self.id).is_some_and(|known| known.isr.iter().chain(&*known.elr).any(|id| *id == who.replica));
        if let Some(comparison) = self.comparison.borrow_mut().as_mut().filter(|_| is_current && is_member || planted!(LostLogAnswers)) {
            comparison.hear((who.replica, who.broker_epoch), epoch, self.log.position(), at);
        }
        self.take_role();
        self.is_comparing()
    }

    /// Changes the doubt, if there still is one, and takes the role that follows from it.
    fn with_doubt<T>(&self, change: impl FnOnce(&mut Doubt, &PartitionImage) -> T) -> Option<T> {
        let outcome = {
            let Trust::InDoubt(doubt) = &mut *self.trust.borrow_mut() else { return None };
            let assigned = self.assigned.borrow();
            (!doubt.is_over(&assigned, self.high_watermark.get(), self.log.log_end_offset())).then(|| change(doubt, &assigned))
        };
        self.take_role();
        outcome
    }

    /// True if [`Partition::handover`] has to be called again and again.
    pub fn is_in_doubt(&self) -> bool {
        self.is_comparing() || matches!(&*self.trust.borrow(), Trust::InDoubt(doubt) if doubt.is_open())
    }

    /// What a follower outside the ISR adds to its subscription.
    pub fn history(&self) -> Option<History> {
        let high_watermark = self.high_watermark.get();
        (!self.assigned.borrow().isr.contains(&self.broker)).then(|| History {
            committed: (self.log.leader_epoch_at(high_watermark.previous()), high_watermark),
            epochs: self.log.newest_epochs(EPOCHS_MAX),
        })
    }

    /// Compares the log of a follower that subscribes. True if it should lead instead of this replica.
    pub(crate) fn is_outdone_by(&self, who: Subscriber, epoch: LeaderEpoch, at: LogPosition, history: Option<&History>) -> bool {
        let hear = |doubt: &mut Doubt, assigned: &PartitionImage| {
            doubt.starts_at(self.log.log_start_offset());
            epoch == assigned.leader_epoch
                && assigned.replicas.contains(&who.replica)
                && doubt.hear(assigned, who, at, history, monotonic_us())
        };
        self.with_doubt(hear) == Some(true)
    }

    /// The log start that a follower which outdoes this replica has to take first.
    pub(crate) fn start_owed_by(&self, replica: BrokerId) -> Option<Offset> {
        if let Trust::InDoubt(doubt) = &*self.trust.borrow() { doubt.start_owed_by(replica) } else { None }
    }

    /// The request for a successor with more records, if there is one. Also ends a wait for the others that has lasted long enough.
    pub fn handover(&self, around: &Surroundings<'_>) -> Option<IsrChange> {
        // A doubt may name any replica whose log continues this one. That is safe only if this one has all committed records.
        if self.is_comparing() {
            let asked = self.comparison.borrow_mut().as_mut()?.review(&self.assigned.borrow(), around);
            self.take_role();
            return asked.map(|run| self.lead_for(run));
        }
        let successor = self.with_doubt(|doubt, assigned| doubt.review(assigned, around))??;
        assert!(self.as_leader(|_| ()).is_none(), "partition {}: it leads while it hands over to {successor:?}", self.id);
        Some(self.lead_for(successor))
    }

    /// True if the leader was elected without a follower in sync less than `time_us` ago, as far as this replica knows.
    pub(crate) fn has_new_lone_leader(&self, time_us: u64) -> bool {
        self.lone_election_us.get().is_some_and(|at_us| monotonic_us().saturating_sub(at_us) < time_us)
    }

    /// The request of this follower for the lead, if it is eligible.
    pub(crate) fn takeover(&self, broker_epoch: i64) -> Option<IsrChange> {
        self.assigned.borrow().elr.contains(&self.broker).then(|| self.lead_for((self.broker, broker_epoch)))
    }

    /// The request of a follower that is not eligible: a follower in sync is to replace a leader that has too few of them. `able` gives the
    /// broker epoch of a node that can lead.
    pub(crate) fn nomination(&self, able: impl Fn(BrokerId) -> Option<i64>) -> Option<IsrChange> {
        let assigned = self.assigned.borrow();
        let config = self.config();
        let needs_all = assigned.replicas.len() <= assigned.min_isr(config.min_insync_replicas);
        if self.is_electable() || assigned.isr.len() >= config.needed_in_sync(&assigned) || needs_all {
            return None;
        }
        let mut in_sync = assigned.isr.iter().copied().filter(|id| *id != assigned.leader);
        in_sync.find_map(|id| Some(self.lead_for((id, able(id)?))))
    }

    /// The other replicas that a clean election can choose, with those whose admission to the ISR this leader has asked for.
    pub(in crate::partition) fn possible_successors(&self) -> Vec<BrokerId> {
        let assigned = self.assigned.borrow();
        let is_eligible = |id: &BrokerId| assigned.elr.contains(id) || self.as_leader(|leader| leader.counts(*id)) != Some(false);
        assigned.replicas.iter().copied().filter(|id| *id != self.broker && is_eligible(id)).collect()
    }

    fn lead_for(&self, successor: Run) -> IsrChange {
        let PartitionImage { leader_epoch, partition_epoch, .. } = *self.assigned.borrow();
        IsrChange { partition: self.id, leader_epoch, partition_epoch, isr: vec![successor] }
    }
}
