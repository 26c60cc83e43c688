//! `Comparison`: decides whether a replica that is elected while its partition has a slack has all committed records. Pure.
//!
//! The other members answer by their subscriptions in the new leader epoch, after which they acknowledge nothing of an earlier leader.
//! The replica leads once so many have no more than it that they cannot all lack a committed record. Until then it gives the lead to
//! one that has more. Unlike a `Doubt`, this does not end with time. Caller: `succession.rs`.

use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};

use super::doubt::{Run, Surroundings};
use crate::metadata::PartitionImage;
use crate::partition::replica::divergence::LogPosition;
use crate::planted::planted;

/// The answers of one leader epoch.
#[derive(Debug)]
pub(in crate::partition) struct Comparison {
    epoch: LeaderEpoch,
    /// Each member once, with the end of its log if that is longer.
    answers: Vec<(Run, Option<Offset>)>,
    since_us: u64,
    has_waited: bool,
    is_over: bool,
}

impl Comparison {
    /// The comparison that `image` asks of the replica on `broker`, which may be the one from `before`.
    pub(super) fn due(before: Option<Box<Comparison>>, image: &PartitionImage, broker: BrokerId, now_us: u64) -> Option<Box<Comparison>> {
        if image.leader != broker || !image.may_lack(broker) {
            return before.filter(|_| planted!(OldAnswerCounts));
        }
        let new =
            || Box::new(Comparison { epoch: image.leader_epoch, answers: Vec::new(), since_us: now_us, has_waited: false, is_over: false });
        let mut comparison = before.filter(|before| before.epoch == image.leader_epoch || planted!(OldAnswerCounts)).unwrap_or_else(new);
        comparison.epoch = image.leader_epoch;
        comparison.conclude(image);
        Some(comparison)
    }

    /// True while the replica must not act as the leader.
    pub(super) fn is_open(&self) -> bool {
        !self.is_over
    }

    /// Takes the subscription of a member of the ISR or the ELR whose node has lost nothing.
    pub(super) fn hear(&mut self, run: Run, epoch: LeaderEpoch, own: LogPosition, other: LogPosition) {
        // A later epoch begins above all that is committed. An empty log has no epoch.
        let is_overtaken = other.last_epoch < own.last_epoch && other.last_epoch != LeaderEpoch::NONE;
        if epoch == self.epoch {
            self.answers.retain(|((id, _), _)| *id != run.0);
            self.answers.push((run, Some(other.ack_end).filter(|end| *end > own.end && !is_overtaken)));
        }
    }

    /// The replica that is to be the whole ISR: the one with the longest log, or after a vain wait this one. Members that cannot reach
    /// it are then in the ELR, from where they can take over.
    pub(super) fn review(&mut self, image: &PartitionImage, around: &Surroundings<'_>) -> Option<Run> {
        self.has_waited |= around.now_us.saturating_sub(self.since_us) >= around.patience_us;
        self.conclude(image);
        let longer =
            self.answers.iter().filter_map(|&((id, epoch), end)| Some((end?, (id, epoch))).filter(|_| (around.able)(id) == Some(epoch)));
        let alone = || Some((image.leader, (around.able)(image.leader)?)).filter(|_| self.has_waited && image.isr.len() > 1);
        longer.max().map(|(_, run)| run).or_else(alone).filter(|_| self.is_open())
    }

    fn conclude(&mut self, image: &PartitionImage) {
        let Some(slack) = &image.slack else { return };
        let no_longer = || self.answers.iter().filter(|(_, end)| end.is_none()).map(|(run, _)| *run);
        let have_all_agreed = image.isr.iter().chain(&*image.elr).all(|id| *id == image.leader || no_longer().any(|run| run.0 == *id));
        // A node that has started since may have a snapshot that looks like a crash, so the others get some time to contradict it.
        let counts = |(_, broker_epoch): &Run| *broker_epoch <= slack.broker_epoch || have_all_agreed || self.has_waited;
        let is_certain = !slack.allows(no_longer().filter(counts).map(|(id, _)| id).chain([image.leader]));
        self.is_over |= is_certain;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::metadata::slack::Slack;

    const PATIENCE_US: u64 = 100;

    /// Node 2, which has ten records of epoch 4, follows node 1 as the leader. Returns whether it leads, and whom it asks for.
    fn outcome(answers: &[(i32, i64, i32, i64)], now_us: u64) -> (bool, Option<i32>) {
        let [first, second, third] = [1, 2, 3].map(BrokerId::new);
        let slack = Some(Arc::new(Slack { members: vec![second, third], count: 1, broker_epoch: 7 }));
        let plain = PartitionImage::new(&[first, second, third], &[second, third], second, LeaderEpoch::new(9));
        let image = PartitionImage { elr: Arc::from([first]), slack, ..plain };
        let at = |epoch, end: i64| LogPosition {
            start: Offset::ZERO,
            ack_end: end.into(),
            end: end.into(),
            last_epoch: LeaderEpoch::new(epoch),
        };
        let mut comparison = Comparison::due(None, &image, second, 0).unwrap();
        for &(node, broker_epoch, last_epoch, end) in answers {
            comparison.hear((node.into(), broker_epoch), image.leader_epoch, at(4, 10), at(last_epoch, end));
        }
        let asked = comparison.review(&image, &Surroundings { able: &|_| Some(7), now_us, patience_us: PATIENCE_US });
        (!comparison.is_open(), asked.map(|(id, _)| id.get()))
    }

    #[test]
    fn it_leads_after_one_answer_without_more_and_never_by_time_alone() {
        assert_eq!([outcome(&[], 0), outcome(&[], u64::MAX)], [(false, None), (false, Some(2))]);
        assert_eq!([outcome(&[(3, 7, 4, 10)], 0), outcome(&[(3, 7, 3, 20)], 0)], [(true, None); 2]);
        assert_eq!([outcome(&[(3, 7, 4, 11)], 0), outcome(&[(3, 7, -1, 11)], u64::MAX)], [(false, Some(3)); 2]);
        assert_eq!(outcome(&[(3, 7, 4, 11), (1, 7, 4, 12)], 0), (false, Some(1)));
    }

    #[test]
    fn a_node_that_has_started_since_decides_only_with_all_others_or_after_the_wait() {
        assert_eq!([outcome(&[(3, 8, 4, 5)], 0), outcome(&[(3, 8, 4, 5)], PATIENCE_US)], [(false, None), (true, None)]);
        assert_eq!(outcome(&[(3, 8, 4, 5), (1, 8, 4, 10)], 0), (true, None));
    }
}
