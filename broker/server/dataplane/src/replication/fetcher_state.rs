//! `FetcherState`: the follower's side of one replica connection. It decides what the next fetch says, and when it is due. Pure.
//!
//! A partition is either subscribed or waits for its next attempt, so no error can leave it out for ever. Caller: `fetcher.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use coreline_wire::TopicPartition;
use coreline_wire::ids::{LeaderEpoch, Offset};

use super::messages::{ANSWERS_AHEAD_MAX, Change, ENTRIES_MAX, Fetch, HEARTBEAT_US};
use crate::partition::replica::changes::{Changes, Number};
use crate::partition::replica::divergence::LogPosition;
use crate::planted::planted;

/// Pause before a partition is subscribed again. It doubles with each failure, up to the second value. After a leader's wait for
/// absent replicas, producers wait up to that much longer.
const RETRY_US: (u64, u64) = (4_000, 500_000);
/// Answers with so many bytes are confirmed at once.
const CONFIRMED_BYTES: usize = 64 << 10;

/// The partitions of the follower's shard; see `partition/replica/follower.rs`.
pub(super) trait FollowedPartitions {
    fn position(&self, id: TopicPartition, epoch: LeaderEpoch) -> Option<LogPosition>;
    fn report_to(&self, id: TopicPartition, number: Number, changes: &Rc<Changes>);
}

struct Followed {
    epoch: LeaderEpoch,
    phase: Phase,
    failures: u32,
    /// The log end after the last records of this subscription.
    copied_to: Option<Offset>,
}

#[derive(Clone, Copy)]
enum Phase {
    Waiting {
        until_us: u64,
    },
    /// With the acknowledged end and the log start offset that the leader knows.
    Subscribed {
        number: Number,
        told: (Offset, Offset),
    },
}

/// See the head of the file.
#[derive(Default)]
pub(super) struct FetcherState {
    partitions: BTreeMap<TopicPartition, Followed>,
    waiting: BTreeSet<(u64, TopicPartition)>,
    subscribed: BTreeMap<Number, (TopicPartition, LeaderEpoch)>,
    forgotten: Vec<Number>,
    changes: Rc<Changes>,
    last_number: Number,
    taken: u64,
    /// Answers and their bytes since the last fetch.
    unconfirmed: (u64, usize),
    heartbeat_us: u64,
    looks_unconnected: u32,
}

impl FetcherState {
    pub(super) fn changes(&self) -> &Rc<Changes> {
        &self.changes
    }

    /// True if it follows no partition.
    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Subscribes a partition with the next fetch, unless it is subscribed in this epoch.
    pub(super) fn follow(&mut self, id: TopicPartition, epoch: LeaderEpoch) {
        if self.partitions.get(&id).is_some_and(|known| known.epoch == epoch && matches!(known.phase, Phase::Subscribed { .. })) {
            return;
        }
        self.unfollow(id);
        self.wait(id, epoch, 0, 0);
    }

    /// Ends everything about a partition. News for it that are on their way will be ignored.
    pub(super) fn unfollow(&mut self, id: TopicPartition) {
        match self.partitions.remove(&id).map(|followed| followed.phase) {
            Some(Phase::Waiting { until_us }) => drop(self.waiting.remove(&(until_us, id))),
            Some(Phase::Subscribed { number, .. }) => {
                self.subscribed.remove(&number);
                self.forgotten.push(number);
                self.changes.task.wake();
            }
            None => {}
        }
        self.check();
    }

    /// The partition and the leader epoch of a subscription that has not ended.
    pub(super) fn resolve(&self, number: Number) -> Option<(TopicPartition, LeaderEpoch)> {
        self.subscribed.get(&number).copied()
    }

    /// Notes that news of a subscription were applied.
    pub(super) fn succeeded(&mut self, number: Number) {
        if let Some(followed) = self.subscribed.get(&number).and_then(|(id, _)| self.partitions.get_mut(id)) {
            followed.failures = 0;
        }
    }

    /// Notes the log end after a subscription's records were appended.
    pub(super) fn copied(&mut self, id: TopicPartition, end: Offset) {
        if let Some(followed) = self.partitions.get_mut(&id) {
            followed.copied_to = Some(end);
        }
    }

    /// Whether a read of the leader from `from` continues a log. The log accepts gaps, so it would not notice lost records. An empty one
    /// may skip to the leader's start, and a read may end after offsets that compaction has removed, where the next one then begins.
    pub(super) fn continues(&self, id: TopicPartition, own: LogPosition, from: Offset) -> bool {
        let has_last_read = || self.partitions.get(&id).is_some_and(|followed| followed.copied_to == Some(own.end));
        from == own.end || from > own.end && (own.start == own.end || has_last_read())
    }

    /// The partitions that it follows.
    pub(super) fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.partitions.keys().copied()
    }

    /// Returns how often in a row it was called while the leader had not answered on a connection.
    pub(super) fn count_look(&mut self) -> u32 {
        self.looks_unconnected = if self.taken > 0 { 0 } else { self.looks_unconnected.saturating_add(1) };
        self.looks_unconnected
    }

    /// Ends a subscription, and subscribes its partition again after a pause.
    pub(super) fn failed(&mut self, number: Number, now_us: u64) {
        if let Some((id, _)) = self.resolve(number) {
            self.retry(id, now_us);
        }
    }

    /// Notes that an answer with so many bytes of records was processed.
    pub(super) fn took_answer(&mut self, bytes: usize) {
        self.taken += 1;
        self.unconfirmed = (self.unconfirmed.0 + 1, self.unconfirmed.1 + bytes);
        if self.must_confirm() {
            self.changes.task.wake();
        }
    }

    /// Prepares for a new connection, on which all partitions are subscribed anew.
    pub(super) fn disconnected(&mut self) {
        for (_, (id, _)) in std::mem::take(&mut self.subscribed) {
            if let Some(followed) = self.partitions.get_mut(&id) {
                followed.phase = Phase::Waiting { until_us: 0 };
                self.waiting.insert((0, id));
            }
        }
        self.forgotten.clear();
        (self.taken, self.unconfirmed) = (0, (0, 0));
        self.check();
    }

    /// When to call [`FetcherState::fetch`].
    pub(super) fn fetch_due_us(&self) -> u64 {
        if self.must_confirm() || !self.changes.is_empty() || !self.forgotten.is_empty() {
            return 0;
        }
        self.waiting.first().map_or(u64::MAX, |(until_us, _)| *until_us).min(self.heartbeat_us)
    }

    /// The next message, if there is anything to say. `pause_us` is what this node's throttle requires.
    pub(super) fn fetch(&mut self, follower: &impl FollowedPartitions, pause_us: u64, now_us: u64) -> Option<Fetch> {
        let forgotten = self.forgotten.len().min(ENTRIES_MAX);
        let mut changes: Vec<Change> = self.forgotten.drain(..forgotten).map(|number| Change::Forget { number }).collect();
        for _ in forgotten..ENTRIES_MAX {
            if let Some(number) = self.changes.pop() {
                changes.extend(self.progress(number, follower, now_us));
            } else if let Some(&(_, id)) = self.waiting.first().filter(|(until_us, _)| *until_us <= now_us) {
                changes.extend(self.subscribe(id, follower, now_us));
            } else {
                break;
            }
        }
        self.check();
        assert!(changes.len() <= ENTRIES_MAX, "a fetch has {} entries", changes.len());
        if changes.is_empty() && !self.must_confirm() && now_us < self.heartbeat_us {
            return None;
        }
        (self.unconfirmed, self.heartbeat_us) = ((0, 0), now_us + HEARTBEAT_US);
        Some(Fetch { taken: self.taken, pause_us, changes })
    }

    /// The standing relations. None depends on what the leader sends.
    fn check(&self) {
        let (all, waiting, subscribed) = (self.partitions.len(), self.waiting.len(), self.subscribed.len());
        assert_eq!(all, waiting + subscribed, "each partition waits ({waiting}) or is subscribed ({subscribed})");
        let newest = self.subscribed.last_key_value().map_or(0, |(number, _)| *number);
        assert!(newest <= self.last_number, "subscription {newest} exists, and the next one follows {}", self.last_number);
        assert!(self.unconfirmed.0 <= self.taken, "{} of {} answers are unconfirmed", self.unconfirmed.0, self.taken);
    }

    fn must_confirm(&self) -> bool {
        self.unconfirmed.0 >= ANSWERS_AHEAD_MAX / 2 || self.unconfirmed.1 >= CONFIRMED_BYTES
    }

    fn progress(&mut self, number: Number, follower: &impl FollowedPartitions, now_us: u64) -> Option<Change> {
        let (id, epoch) = self.resolve(number)?;
        let Some(position) = follower.position(id, epoch) else {
            self.retry(id, now_us);
            return None;
        };
        let (ack_end, log_start) = (if planted!(WatermarkByArrivedEnd) { position.end } else { position.ack_end }, position.start);
        let Phase::Subscribed { told, .. } = &mut self.partitions.get_mut(&id)?.phase else { return None };
        (std::mem::replace(told, (ack_end, log_start)) != (ack_end, log_start)).then_some(Change::Progress { number, ack_end, log_start })
    }

    fn subscribe(&mut self, id: TopicPartition, follower: &impl FollowedPartitions, now_us: u64) -> Option<Change> {
        let epoch = self.partitions.get(&id)?.epoch;
        let Some(position) = follower.position(id, epoch) else {
            self.retry(id, now_us);
            return None;
        };
        self.last_number += 1;
        let (number, followed) = (self.last_number, self.partitions.get_mut(&id)?);
        followed.copied_to = None;
        let subscribed = Phase::Subscribed { number, told: (position.ack_end, position.start) };
        if let Phase::Waiting { until_us } = std::mem::replace(&mut followed.phase, subscribed) {
            self.waiting.remove(&(until_us, id));
        }
        self.subscribed.insert(number, (id, epoch));
        follower.report_to(id, number, &self.changes);
        Some(Change::Subscribe { number, partition: id, epoch, position })
    }

    fn retry(&mut self, id: TopicPartition, now_us: u64) {
        let Some(&Followed { epoch, failures, .. }) = self.partitions.get(&id) else { return };
        self.unfollow(id);
        self.wait(id, epoch, failures.saturating_add(1), now_us + (RETRY_US.0 << failures.min(16)).min(RETRY_US.1));
    }

    fn wait(&mut self, id: TopicPartition, epoch: LeaderEpoch, failures: u32, until_us: u64) {
        self.partitions.insert(id, Followed { epoch, phase: Phase::Waiting { until_us }, failures, copied_to: None });
        self.waiting.insert((until_us, id));
        self.check();
        self.changes.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Logs that all end at one offset.
    #[derive(Default)]
    struct Logs {
        end: Cell<i64>,
        looks: Cell<usize>,
    }

    impl FollowedPartitions for Logs {
        fn position(&self, _: TopicPartition, _: LeaderEpoch) -> Option<LogPosition> {
            self.looks.set(self.looks.get() + 1);
            let end = Offset::new(self.end.get());
            Some(LogPosition { start: Offset::ZERO, ack_end: end, end, last_epoch: LeaderEpoch::ZERO })
        }
        fn report_to(&self, _: TopicPartition, _: Number, _: &Rc<Changes>) {}
    }

    fn fetcher(partitions: i32, logs: &Logs) -> FetcherState {
        let mut state = FetcherState::default();
        (0..partitions).for_each(|partition| state.follow(TopicPartition { partition, ..TopicPartition::default() }, LeaderEpoch::ZERO));
        let subscribed: usize = std::iter::from_fn(|| state.fetch(logs, 0, 0)).map(|fetch| fetch.changes.len()).sum();
        assert_eq!(subscribed, partitions as usize);
        state
    }

    #[test]
    fn among_ten_thousand_idle_partitions_a_fetch_costs_what_changed() {
        let logs = Logs::default();
        let mut state = fetcher(10_000, &logs);
        assert_eq!((state.fetch_due_us(), logs.looks.replace(0)), (HEARTBEAT_US, 10_000));
        logs.end.set(5);
        state.changes().push(77);
        assert_eq!(state.fetch(&logs, 0, 1).unwrap().changes, [Change::Progress { number: 77, ack_end: 5.into(), log_start: 0.into() }]);
        state.changes().push(77);
        assert_eq!(state.fetch(&logs, 0, 2), None, "the leader knows it");
        assert_eq!((state.fetch(&logs, 0, 1 + HEARTBEAT_US).unwrap().changes, logs.looks.get()), (vec![], 2));
    }

    #[test]
    fn a_failing_partition_is_tried_for_ever_at_least_once_a_second_and_the_other_one_stays() {
        let logs = Logs::default();
        let mut state = fetcher(2, &logs);
        let (mut number, mut now_us, mut pauses) = (2, 0, Vec::new());
        for _ in 0..100 {
            state.failed(number, now_us);
            assert_eq!(state.fetch(&logs, 0, now_us).unwrap().changes, [Change::Forget { number }]);
            assert!(state.resolve(number).is_none() && state.resolve(1).is_some());
            let failed_us = now_us;
            number = loop {
                now_us = state.fetch_due_us();
                if let [Change::Subscribe { number, .. }] = state.fetch(&logs, 0, now_us).unwrap().changes[..] {
                    break number;
                }
            };
            pauses.push(now_us - failed_us);
        }
        assert_eq!((pauses[0], pauses[1], pauses[99]), (4_000, 8_000, 500_000));
    }
}
