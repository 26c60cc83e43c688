//! `Majority`: a leader's commits without a late follower, and the changes of the slack that it asks for. Pure.
//!
//! ```text
//!  none --asked for at the first append--> in use --a member leaves, or the settings change--> ending --the ISR has caught up--> none
//! ```
//! Only a slack that is in use lets a commit leave out a member of the ISR. A slack of an earlier leader stops all commits until it has
//! ended. So the logs that a successor compares all agree on what is committed, and their lengths decide. `metadata/src/slack.rs` has the
//! rule. Callers: `leader.rs`, `replication/commit_waits.rs`, `replication/isr_keeper.rs`.

use std::collections::VecDeque;
use std::sync::Arc;

use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, Offset};

use super::leader::{Follower, LeaderState};
use super::skips::{SkipReport, Skips};
use crate::controller::IsrChange;
use crate::metadata::PartitionImage;
use crate::metadata::slack::{CommitRule, Slack};
use crate::partition::isr::Registration;
use crate::planted::planted;

/// Most appends whose times are kept. Further ones join the last, which then waits anew.
const WAITING_MAX: usize = 1024;
/// A follower that is no further behind may join the ISR as a late member. Beyond this, probation would soon remove it again.
const JOINS_WITHIN_US: u64 = 200_000;

/// What a leader keeps while its topic has a [`CommitRule`] or its partition a slack.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::partition) struct Majority {
    published: Option<Arc<Slack>>,
    /// The published slack is from before this leader epoch.
    is_inherited: bool,
    /// The ELR. Its members count among those that lack a commit.
    absent: Arc<[BrokerId]>,
    /// The slack that the settings allow for the published ISR.
    wanted: Option<Slack>,
    /// What the open proposal asks for, if it is about the slack.
    proposed: Option<Option<Slack>>,
    wait_us: u64,
    /// The appends above the high watermark, the oldest first.
    waiting: VecDeque<Appends>,
    /// The records below this offset have waited long enough.
    due_end: Offset,
    skips: Skips,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Appends {
    end: Offset,
    at_us: u64,
    batches: u64,
}

impl Majority {
    /// For a leader that begins its epoch in `image`.
    pub(super) fn inherited(image: &PartitionImage) -> Option<Box<Majority>> {
        image.slack.as_ref().map(|_| Box::new(Majority { is_inherited: true, ..Majority::default() }))
    }

    /// The slack, while commits may make use of it.
    fn in_use(&self) -> Option<&Slack> {
        let is_ending = self.is_inherited || self.proposed == Some(None);
        let published = if planted!(SlackUnannounced) { self.wanted.as_ref() } else { self.published.as_deref() };
        published.filter(|slack| !is_ending && self.wanted.as_ref().is_some_and(|wanted| wanted.covers(slack)))
    }

    pub(super) fn appended(&mut self, end: Offset, now_us: u64) {
        let joined = if self.waiting.len() == WAITING_MAX { self.waiting.pop_back() } else { None };
        self.waiting.push_back(Appends { end, at_us: now_us, batches: 1 + joined.map_or(0, |last| last.batches) });
        if self.wait_us == 0 {
            self.due_end = end;
        }
    }

    pub(super) fn stored(&mut self, follower: BrokerId, ack_end: Offset, now_us: u64) {
        self.skips.stored(follower, ack_end, now_us);
    }
}

impl LeaderState {
    /// Takes the slack and the ELR of `image`. No slack is in use until [`LeaderState::want_slack`] has confirmed it for this image.
    pub(super) fn follow_slack(&mut self, image: &PartitionImage) {
        if self.majority.is_some() || image.slack.is_some() {
            let majority = self.majority.get_or_insert_default();
            (majority.published, majority.absent, majority.wanted) = (image.slack.clone(), Arc::clone(&image.elr), None);
            majority.is_inherited &= image.slack.is_some();
            majority.proposed.take_if(|_| self.proposal.is_none());
        }
    }

    /// Takes the topic's rule, and the slack that it allows for the published ISR.
    pub(in crate::partition) fn want_slack(&mut self, rule: Option<&CommitRule>, wanted: Option<Slack>) {
        let Some(rule) = rule else {
            self.majority.take_if(|majority| majority.published.is_none() && majority.proposed.is_none());
            return;
        };
        let majority = self.majority.get_or_insert_default();
        (majority.wanted, majority.wait_us, majority.skips.late_us) = (wanted, rule.wait_us, rule.late_us);
        self.advance();
    }

    /// Moves the high watermark. All replicas that count have the records below `lowest`.
    #[inline(never)]
    pub(super) fn advance_by_majority(&mut self, lowest: Offset) {
        let end = self.majority.as_ref().map_or(lowest, |majority| self.committable(majority, lowest));
        self.high_watermark = self.high_watermark.max(end);
        let Some(majority) = &mut self.majority else { return };
        while let Some(appends) = majority.waiting.pop_front_if(|appends| appends.end <= self.high_watermark) {
            for follower in self.followers.iter().filter(|follower| self.isr.contains(&follower.id)) {
                let lacks = (follower.ack_end < appends.end).then_some((appends.end, appends.at_us));
                majority.skips.committed(follower.id, appends.batches, lacks);
            }
        }
    }

    fn committable(&self, majority: &Majority, lowest: Offset) -> Offset {
        let absent = majority.absent.iter().copied().filter(|id| !self.counts(*id));
        if majority.is_inherited || majority.published.as_ref().is_some_and(|slack| !slack.allows(absent)) {
            return Offset::NONE;
        }
        let Some(slack) = majority.in_use() else { return lowest };
        let counted = || self.followers.iter().filter(|follower| self.counts(follower.id));
        let is_allowed = |end: &Offset| slack.allows(counted().filter(|follower| follower.ack_end < *end).map(|follower| follower.id));
        let ends = counted().map(|follower| follower.ack_end.min(self.ack_end).min(majority.due_end));
        ends.filter(is_allowed).fold(lowest, Offset::max)
    }

    /// When the next append will have waited long enough.
    #[inline]
    pub(crate) fn next_due_us(&self) -> Option<u64> {
        let Majority { waiting, due_end, wait_us, wanted: Some(_), .. } = self.majority.as_deref()? else { return None };
        Some(waiting.get(waiting.partition_point(|appends| appends.end <= *due_end))?.at_us + wait_us)
    }

    /// Ends the waits that have lasted long enough.
    pub(crate) fn end_waits(&mut self, now_us: u64) {
        let Some(Majority { waiting, due_end, wait_us, .. }) = self.majority.as_deref_mut() else { return };
        let due = waiting.partition_point(|appends| appends.at_us + *wait_us <= now_us);
        *due_end = waiting.range(..due).next_back().map_or(*due_end, |appends| appends.end);
        self.advance();
    }

    /// The published slack.
    pub fn slack(&self) -> Option<&Slack> {
        self.majority.as_ref()?.published.as_deref()
    }

    /// True if records can be committed without these followers.
    pub(in crate::partition) fn can_skip(&self, mut followers: impl Iterator<Item = BrokerId>) -> bool {
        match self.majority.as_ref().and_then(|majority| majority.in_use()) {
            Some(slack) => slack.allows(followers),
            None => followers.next().is_none(),
        }
    }

    /// Hands over what was counted for each follower since the last call.
    pub(crate) fn report_skips(&mut self, now_us: u64, take: impl FnMut(SkipReport)) {
        if let Some(majority) = &mut self.majority {
            majority.skips.report(now_us, take);
        }
    }

    /// The slack that the open proposal asks for, if it is about the slack.
    pub(crate) fn proposed_slack(&self) -> Option<Option<Slack>> {
        self.majority.as_ref()?.proposed.clone()
    }

    /// True if the slack has to end, and has not yet.
    pub(in crate::partition) fn is_slack_ending(&self) -> bool {
        self.majority.as_ref().is_some_and(|majority| majority.published.is_some() && majority.in_use().is_none())
    }

    /// The slack to ask for now, if another one is due.
    #[inline]
    pub(crate) fn due_slack(&self) -> Option<Option<&Slack>> {
        let majority = self.majority.as_ref().filter(|_| self.proposal.is_none() && self.isr.len() >= self.min_isr())?;
        if self.is_slack_ending() {
            // An earlier leader may have committed all that this one had at its election.
            let needed = if planted!(SlackEndedEarly) { Offset::ZERO } else { self.high_watermark.max(self.epoch_start) };
            return (self.ack_end >= needed && self.members_have(needed)).then_some(None);
        }
        let is_wider = |wanted: &&Slack| !majority.published.as_ref().is_some_and(|published| published.covers(wanted));
        // An idle partition gets none, which spares it the record and its successor the comparison.
        let has_appended = self.ack_end > self.epoch_start;
        majority.wanted.as_ref().filter(is_wider).filter(|_| has_appended && self.members_have(Offset::ZERO)).map(Some)
    }

    /// True if each follower in sync has had its log accepted in this epoch, and has the records below `end`.
    fn members_have(&self, end: Offset) -> bool {
        self.followers.iter().all(|follower| follower.ack_end >= end || !self.isr.contains(&follower.id))
    }

    /// Requests another slack, unless a request is open. `slack_with` gives the slack that the settings allow for another ISR.
    pub(crate) fn slack_change(
        &mut self,
        partition: TopicPartition,
        now_us: u64,
        registration: impl Fn(BrokerId) -> Option<Registration>,
        slack_with: impl Fn(&[BrokerId]) -> Option<Slack>,
    ) -> Option<IsrChange> {
        let due = self.due_slack().map(|slack| (self.isr.to_vec(), slack.cloned()));
        let (isr, slack) = due.or_else(|| self.late_admission(now_us, &registration, slack_with))?;
        self.proposal = Some(isr.into_iter().map(|id| Some((id, registration(id)?.epoch))).collect::<Option<_>>()?);
        self.majority.get_or_insert_default().proposed = Some(slack);
        self.check();
        self.open_request(partition)
    }

    /// The ISR with one more follower, and a slack that lets it lack records. Under steady load, a follower that is a little slower than
    /// those in sync would otherwise never reach the high watermark.
    fn late_admission(
        &self,
        now_us: u64,
        registration: impl Fn(BrokerId) -> Option<Registration>,
        slack_with: impl Fn(&[BrokerId]) -> Option<Slack>,
    ) -> Option<(Vec<BrokerId>, Option<Slack>)> {
        self.majority.as_ref().filter(|_| self.proposal.is_none() && !self.is_slack_ending() && self.members_have(Offset::ZERO))?;
        let is_close = |follower: &&Follower| {
            let may_join = |epoch| registration(follower.id) == Some(Registration { epoch, may_join: true });
            follower.subscriber.is_some_and(|who| may_join(who.broker_epoch))
                && follower.caught_up_us.is_some_and(|at_us| now_us.saturating_sub(at_us) <= JOINS_WITHIN_US)
                && follower.ack_end >= self.epoch_start
                && follower.log_start >= follower.start_needed
        };
        let late = self.followers.iter().filter(|follower| !self.isr.contains(&follower.id)).find(is_close)?.id;
        let (isr, present) = ([&self.isr[..], &[late]].concat(), self.slack());
        let has_room = |wider: &Slack| present.is_none_or(|present| wider.covers(present) && wider.count > present.count);
        let wider = slack_with(&isr).filter(|wider| wider.members.contains(&late) && has_room(wider))?;
        Some((isr, Some(wider)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::racks::RackRules;
    use crate::partition::replica::leader::tests::{image, leader, subscribe, who};

    const WAIT_US: u64 = 1_000;

    fn slack_for(image: &PartitionImage, isr: &[BrokerId]) -> Option<Slack> {
        CommitRule::with_wait(WAIT_US).slack(image, isr, 2, &RackRules::default())
    }

    fn publish(state: &mut LeaderState, image: &PartitionImage) {
        state.apply(image, 2, 0);
        state.want_slack(Some(&CommitRule::with_wait(WAIT_US)), slack_for(image, &image.isr));
    }

    /// Appends up to `end`, which the leader and follower 2 store at once. Returns the high watermark.
    fn append(state: &mut LeaderState, end: i64, now_us: u64) -> i64 {
        state.appended((end - 1).into(), end.into(), now_us);
        state.own_ack_end(end.into());
        state.progress(who(2), end.into(), Offset::ZERO, end.into(), now_us);
        state.high_watermark().get()
    }

    fn ask(state: &mut LeaderState, image: &PartitionImage, now_us: u64) -> Option<(usize, Option<Slack>)> {
        let live = |_| Some(Registration { epoch: 7, may_join: true });
        let change = state.slack_change(TopicPartition::default(), now_us, live, |isr| slack_for(image, isr))?;
        Some((change.isr.len(), state.proposed_slack()?))
    }

    /// A leader of this ISR whose followers have 100 records.
    fn level(isr: &[i32]) -> LeaderState {
        let mut state = leader(isr);
        publish(&mut state, &image(isr, 0));
        [2, 3].into_iter().for_each(|replica| _ = subscribe(&mut state, who(replica), 100, 0).unwrap());
        state
    }

    #[test]
    fn a_batch_is_committed_without_a_follower_after_its_wait_and_only_with_a_published_slack() {
        let (mut state, plain) = (level(&[1, 2, 3]), image(&[1, 2, 3], 0));
        assert_eq!(ask(&mut state, &plain, 0), None, "it is idle");
        append(&mut state, 101, 0);
        let (_, slack) = ask(&mut state, &plain, 0).unwrap();
        state.end_waits(WAIT_US);
        assert_eq!(state.high_watermark().get(), 100);
        publish(&mut state, &PartitionImage { slack: slack.map(Arc::new), ..image(&[1, 2, 3], 1) });
        assert_eq!((append(&mut state, 102, 5_000), state.next_due_us()), (101, Some(6_000)));
        for (now_us, committed) in [(5_999, 101), (6_000, 102)] {
            state.end_waits(now_us);
            assert_eq!(state.high_watermark().get(), committed);
        }
        let mut counts = Vec::new();
        state.report_skips(20_000, |report| counts.push((report.batches, report.skipped, report.late)));
        assert_eq!(counts, [(2, 0, 0), (2, 2, 2)]);

        state.apply(&PartitionImage { slack: state.slack().cloned().map(Arc::new), ..image(&[1, 2, 3], 1) }, 2, 0);
        state.want_slack(None, None);
        append(&mut state, 103, 7_000);
        state.end_waits(9_000);
        assert_eq!((state.high_watermark().get(), ask(&mut state, &plain, 9_000)), (102, None), "the setting is gone, and 3 is behind");
        state.progress(who(3), 102.into(), Offset::ZERO, 103.into(), 9_000);
        assert_eq!(ask(&mut state, &plain, 9_000), Some((3, None)));
    }

    #[test]
    fn a_leader_is_not_at_rest_while_the_end_of_a_slack_waits_for_its_own_disk() {
        let (mut state, plain) = (level(&[1, 2, 3]), image(&[1, 2, 3], 0));
        publish(&mut state, &PartitionImage { slack: slack_for(&plain, &plain.isr).map(Arc::new), ..image(&[1, 2, 3], 1) });
        assert!(state.is_at_rest(100.into()));
        (state.majority.as_mut().unwrap().is_inherited, state.epoch_start, state.ack_end) = (true, 100.into(), 99.into());
        assert!(state.due_slack().is_none() && !state.is_at_rest(100.into()));
    }

    #[test]
    fn a_follower_that_stays_close_behind_joins_with_a_slack() {
        let (mut state, short) = (level(&[1, 2]), image(&[1, 2], 0));
        assert_eq!(append(&mut state, 101, 0), 101);
        assert_eq!(ask(&mut state.clone(), &short, JOINS_WITHIN_US + 1), None);
        let (members, slack) = ask(&mut state, &short, JOINS_WITHIN_US).unwrap();
        assert_eq!((members, slack.map(|slack| slack.count)), (3, Some(1)));
    }
}
