//! `Doubt`: decides whether an elected replica whose log nobody has compared may lead, or has to hand over to a follower. Pure.
//!
//! The controller knows which replicas had all records, not what their disks hold after a start: a snapshot can look like a crash. So a
//! replica first listens to the subscriptions of the others, and gives the lead to one that has more. After a limited time it leads, and
//! still gives way to a late follower until it has committed a record. Caller: `succession.rs`.
//!
//! Outside the ELR, a later leader epoch is no reason: its records may never have been committed, while older ones at their offsets were.
//! A follower whose log starts earlier would bring deleted records back, so it has to delete them before it gets the lead.

use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};

use crate::metadata::PartitionImage;
use crate::partition::relations::are_distinct;
use crate::partition::replica::divergence::LogPosition;
use crate::partition::replica::leader::Subscriber;

/// Most epochs in a [`History`]. A leader that is further behind is known by the committed records that it lacks.
pub(in crate::partition) const EPOCHS_MAX: usize = 16;
/// After so many refusals the replica leads as it is. A controller of an earlier release refuses every handover.
const REFUSALS_MAX: u32 = 5;

/// What a follower says of its log beyond its position. Part of the messages between nodes.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct History {
    /// The epoch of the last record below its high watermark, and that watermark.
    pub committed: (LeaderEpoch, Offset),
    /// Its newest epochs, each with its end.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

/// A follower's node and broker epoch.
pub(in crate::partition) type Run = (BrokerId, i64);

/// The other nodes and the time, as a review sees them.
pub struct Surroundings<'a> {
    /// The broker epoch of a node whose replica could lead now.
    pub able: &'a dyn Fn(BrokerId) -> Option<i64>,
    /// The monotonic clock in microseconds.
    pub now_us: u64,
    /// How long other replicas are waited for.
    pub patience_us: u64,
}

/// The log of a follower that should lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct More {
    /// Its last epoch and its end.
    rank: (LeaderEpoch, Offset),
    /// It still has deleted records below this offset.
    start_owed: Option<Offset>,
}

/// The comparison, from an election until the first commit.
#[derive(Clone, Debug)]
pub(in crate::partition) struct Doubt {
    /// This replica's log at its election, with its present start.
    own: LogPosition,
    epoch: LeaderEpoch,
    /// The followers that have subscribed in this epoch.
    heard: Vec<(Run, Option<More>)>,
    waits_since_us: Option<u64>,
    /// The successor that was asked for, and in which partition epoch. The controller may accept it until that epoch has passed.
    proposal: Option<(Run, i32)>,
    refusals: u32,
}

impl Doubt {
    pub(in crate::partition) fn new(own: LogPosition, epoch: LeaderEpoch, now_us: u64) -> Doubt {
        Doubt { own, epoch, heard: Vec::new(), waits_since_us: Some(now_us), proposal: None, refusals: 0 }
    }

    /// Follows metadata in which this replica is still the leader.
    pub(in crate::partition) fn apply(&mut self, image: &PartitionImage) {
        self.refusals += u32::from(self.proposal.take_if(|(_, epoch)| *epoch != image.partition_epoch).is_some());
        if std::mem::replace(&mut self.epoch, image.leader_epoch) != image.leader_epoch {
            self.heard.clear();
        }
        self.stop_waiting_if_best(image);
    }

    /// True while the replica must not act as the leader. One that has asked for another ISR must remember that until the partition epoch
    /// has moved, which a mere wait does not ensure.
    pub(in crate::partition) fn holds_back(&self, has_open_request: bool) -> bool {
        self.waits_since_us.is_some() && !has_open_request || self.proposal.is_some()
    }

    /// True if a review may change something.
    pub(in crate::partition) fn is_open(&self) -> bool {
        self.holds_back(false) || self.better().next().is_some()
    }

    /// True once no follower can take over any more: this log has new records that are committed, or that follow an unclean election.
    pub(in crate::partition) fn is_over(&self, image: &PartitionImage, high_watermark: Offset, log_end: Offset) -> bool {
        let binding = if image.unclean_epoch > self.own.last_epoch { log_end } else { high_watermark };
        self.proposal.is_none() && (binding > self.own.end || self.refusals >= REFUSALS_MAX)
    }

    /// Notes this replica's log start, which retention and DeleteRecords move meanwhile.
    pub(in crate::partition) fn starts_at(&mut self, start: Offset) {
        self.own.start = start;
    }

    /// The log start that a follower with more records has to take before it can lead.
    pub(in crate::partition) fn start_owed_by(&self, replica: BrokerId) -> Option<Offset> {
        self.better().find(|(_, (id, _))| *id == replica)?.0.start_owed
    }

    /// Takes a subscription. True if the follower has more, so that it must not be told to truncate.
    pub(in crate::partition) fn hear(
        &mut self,
        image: &PartitionImage,
        who: Subscriber,
        at: LogPosition,
        history: Option<&History>,
        now_us: u64,
    ) -> bool {
        let more = compare(self.own, at, history, image.elr.contains(&who.replica), image.unclean_epoch)
            .filter(|_| at.last_epoch < self.epoch && !image.isr.contains(&who.replica));
        let (is_better, report) = (more.is_some(), ((who.replica, who.broker_epoch), more));
        if is_better && !self.heard.contains(&report) {
            // A node subscribes before it is unfenced. A commit in between would make the loss final.
            self.waits_since_us = Some(now_us);
        }
        self.heard.retain(|((id, _), _)| *id != who.replica);
        self.heard.push(report);
        assert!(are_distinct(&self.heard, |((id, _), _)| *id), "a replica is heard twice: {self:?}");
        self.stop_waiting_if_best(image);
        is_better
    }

    /// Returns the successor that the controller has to be asked for.
    pub(in crate::partition) fn review(&mut self, image: &PartitionImage, around: &Surroundings<'_>) -> Option<Run> {
        if self.proposal.is_none() {
            // The successor compares in its turn, so the best of those that are here will do.
            let able = self.better().filter(|(more, (id, epoch))| more.start_owed.is_none() && (around.able)(*id) == Some(*epoch));
            self.proposal = able.max_by_key(|(more, run)| (more.rank, *run)).map(|(_, run)| (run, image.partition_epoch));
        }
        // An unclean election is the decision not to wait for absent nodes.
        let is_awaited = |id| image.unclean_epoch != image.leader_epoch || (around.able)(id).is_some();
        let has_reason = self.unheard(image).any(is_awaited) || self.better().next().is_some();
        self.waits_since_us.take_if(|since_us| !has_reason || around.now_us.saturating_sub(*since_us) >= around.patience_us);
        assert!(self.proposal.is_none_or(|(_, epoch)| epoch == image.partition_epoch), "{self:?} repeats a settled handover: {image:?}");
        self.proposal.map(|(run, _)| run)
    }

    fn stop_waiting_if_best(&mut self, image: &PartitionImage) {
        if self.unheard(image).next().is_none() && self.better().next().is_none() {
            self.waits_since_us = None;
        }
    }

    fn unheard(&self, image: &PartitionImage) -> impl Iterator<Item = BrokerId> {
        image.replicas.iter().copied().filter(|id| *id != image.leader && self.heard.iter().all(|((heard, _), _)| heard != id))
    }

    fn better(&self) -> impl Iterator<Item = (More, Run)> {
        self.heard.iter().filter_map(|(run, more)| Some(((*more)?, *run)))
    }
}

/// Another log has more if it continues this one, has a committed record that this one lacks, or is eligible and later.
fn compare(own: LogPosition, other: LogPosition, history: Option<&History>, is_eligible: bool, unclean_epoch: LeaderEpoch) -> Option<More> {
    let epochs = history.map_or(&[][..], |history| &history.epochs);
    let contains = own.end == Offset::ZERO
        || own.last_epoch == other.last_epoch
        || epochs.iter().any(|(epoch, end)| *epoch == own.last_epoch && *end >= own.end);
    let continues = contains && other.ack_end > own.end;
    // An eligible replica may lead anyway, and this log may be a snapshot from before its end was cut off.
    let is_later = is_eligible && other.last_epoch > own.last_epoch && other.ack_end >= own.start;
    let has_committed = history.is_some_and(|&History { committed: (epoch, end), .. }| match own.last_epoch.min(epoch) {
        LeaderEpoch::NONE => end > own.end && other.last_epoch >= unclean_epoch,
        _ => (epoch, end) > (own.last_epoch, own.end),
    });
    // An unclean election may have given the deleted offsets to other records.
    let has_same_past = continues || is_later && unclean_epoch <= own.last_epoch;
    let start_owed = Some(own.start).filter(|start| has_same_past && other.start < *start);
    (continues || is_later || has_committed).then_some(More { rank: (other.last_epoch, other.ack_end), start_owed })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::replica::divergence::LogShape;
    use crate::partition::replica::divergence::tests::Shape;
    use crate::partition::replica::leader::tests::{LOG, image, who};

    #[test]
    fn more_is_a_continuation_or_a_committed_record_and_not_a_later_epoch() {
        let own = Shape(10, 50, &[(1, 10), (2, 40)]).position();
        for (why, other, (epoch, committed), expected) in [
            ("equal", Shape(10, 50, &[(1, 10), (2, 40)]), (2, 50), false),
            ("longer", Shape(10, 51, &[(1, 10), (2, 40)]), (1, 20), true),
            ("continued by other leaders", Shape(10, 70, &[(2, 40), (3, 50), (4, 60)]), (2, 45), true),
            ("longer in an earlier epoch", Shape(10, 90, &[(1, 10)]), (1, 40), false),
            ("a later epoch in place of ours", Shape(10, 90, &[(2, 40), (3, 45)]), (2, 45), false),
            ("the same, committed", Shape(10, 47, &[(2, 40), (3, 45)]), (3, 46), true),
            ("with deleted records", Shape(0, 51, &[(1, 0), (2, 40)]), (2, 50), true),
            ("retention has passed our end", Shape(80, 80, &[]), (-1, 80), true),
        ] {
            let epochs = other.2.iter().map(|(epoch, _)| other.epoch_end((*epoch).into(), 9.into())).collect();
            let history = History { committed: (LeaderEpoch::new(epoch), Offset::new(committed)), epochs };
            assert_eq!(compare(own, other.position(), Some(&history), false, LeaderEpoch::NONE).is_some(), expected, "{why}");
        }
    }

    #[test]
    fn a_longer_log_with_deleted_records_leads_once_it_has_deleted_them() {
        let (mut doubt, alone) = (Doubt::new(LOG.position(), 5.into(), 0), image(&[1], 0));
        let around = Surroundings { able: &|_| Some(7), now_us: 0, patience_us: 10 };
        doubt.starts_at(30.into());
        for (start, owed, successor) in [(0, Some(30.into()), None), (30, None, Some((2.into(), 7)))] {
            assert!(doubt.hear(&alone, who(2), Shape(start, 101, &[(4, 0)]).position(), None, 0));
            assert_eq!((doubt.start_owed_by(2.into()), doubt.review(&alone, &around), doubt.holds_back(false)), (owed, successor, true));
        }
    }

    #[test]
    fn a_start_from_before_an_unclean_election_is_not_passed_on() {
        let (own, other) = (Shape(20, 24, &[(1, 20)]).position(), Shape(0, 43, &[(1, 0), (2, 19)]).position());
        let owed = |unclean: i32| compare(own, other, None, true, unclean.into()).unwrap().start_owed;
        assert_eq!([owed(-1), owed(2)], [Some(20.into()), None]);
    }

    #[test]
    fn a_later_epoch_is_enough_for_an_eligible_replica() {
        let (own, other) = (Shape(0, 24, &[(1, 0)]).position(), Shape(0, 43, &[(1, 0), (2, 19)]).position());
        let image = PartitionImage { elr: [BrokerId::new(2)].into(), ..image(&[1], 0) };
        assert_eq!([2, 3].map(|node| Doubt::new(own, 5.into(), 0).hear(&image, who(node), other, None, 0)), [true, false]);
    }

    #[test]
    fn a_handover_holds_the_leader_back_until_it_is_settled_and_is_not_asked_for_ever() {
        let (mut doubt, alone) = (Doubt::new(LOG.position(), 5.into(), 0), image(&[1], 0));
        let at = |now_us| Surroundings { able: &|_| Some(7), now_us, patience_us: 10 };
        assert!(!doubt.hear(&alone, who(2), LOG.position(), None, 0));
        assert_eq!([9, 10].map(|now_us| (doubt.review(&alone, &at(now_us)), doubt.holds_back(false))), [(None, true), (None, false)]);
        assert_eq!([100, 101].map(|committed| doubt.is_over(&alone, committed.into(), 200.into())), [false, true]);
        assert!(
            doubt.hear(&alone, who(3), Shape(0, 101, &[(4, 0)]).position(), None, 20) && doubt.holds_back(false) && !doubt.holds_back(true)
        );
        assert_eq!(doubt.review(&alone, &Surroundings { able: &|_| Some(8), ..at(20) }), None, "it has restarted since");
        for epoch in 0..REFUSALS_MAX as i32 {
            assert!(!doubt.is_over(&alone, 100.into(), 100.into()));
            assert_eq!((doubt.review(&image(&[1], epoch), &at(99)), doubt.holds_back(false)), (Some((3.into(), 7)), true));
            doubt.apply(&image(&[1], epoch + 1));
        }
        assert!(doubt.is_over(&alone, 100.into(), 100.into()));
    }
}
