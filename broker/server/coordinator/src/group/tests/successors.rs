//! The offsets of a deleted topic go, and those of the topic that follows it stay, whatever is open or in flight.

use std::collections::VecDeque;
use std::rc::Rc;

use coreline_metadata::claim::{Cause, Marker, Permit, Producer};
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::restore::Restore;
use coreline_metadata::{MetadataImage, TopicImage, deleted};
use coreline_wire::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use coreline_wire::{ErrorCode, TopicId};

use crate::cluster::{Cluster, ClusterChange, DeletedTopic};
use crate::group::{Action, Event, GroupEvent, Timer};
use crate::machine::{Machine, Token, WriteId};
use crate::messages::{GroupRequest, GroupResponse, OffsetCommit, OffsetFetch, PartitionCommit, TopicCommit};
use crate::{GroupConfig, GroupCoordinator, Now};

const OLD: TopicId = TopicId([1; 16]);
const NEW: TopicId = TopicId([2; 16]);
const EPOCH: LeaderEpoch = LeaderEpoch::new(0);
const PRODUCER: Producer = Producer { id: ProducerId::new(7), epoch: ProducerEpoch::new(0) };

/// A coordinator with the group `g`, which commits in partition 0 of the topic `t`.
struct World {
    machine: GroupCoordinator,
    now: Now,
    writes: VecDeque<WriteId>,
    answer: Option<GroupResponse>,
    /// The metadata come from a snapshot that does not name the deleted topics.
    forgets: bool,
    /// What each commit asks for; -1 for the broker's own.
    retention_ms: i64,
}

impl World {
    fn new() -> World {
        let machine = GroupCoordinator::new(GroupConfig::default());
        let mut world = World { machine, now: Now::default(), writes: VecDeque::new(), answer: None, forgets: false, retention_ms: -1 };
        world.apply(Event::TopicFound { partitions: 1 });
        world.apply(Event::Elected { partition: 0, epoch: EPOCH });
        world.apply(Event::Loaded { partition: 0 });
        world.publish(&[("t", OLD)], false);
        world
    }

    fn apply(&mut self, event: Event) {
        self.now.wall_ms += 1;
        for action in self.machine.apply(event, self.now) {
            match action {
                Action::Answer(_, response) => self.answer = Some(response),
                Action::Append { write, .. } => self.writes.push_back(write),
                Action::Later(event) => self.apply(Event::Own(event)),
                Action::SetTimer { .. } | Action::ClearTimer { .. } => {}
            }
        }
    }

    /// These topics exist from now on. With `deletes_old`, the change includes the deletion of the old one.
    fn publish(&mut self, topics: &[(&str, TopicId)], deletes_old: bool) {
        let mut image = MetadataImage::empty();
        let topic = |name: &str, id| TopicImage { id, name: name.into(), partitions: Vec::new() };
        assert!(Restore(&mut image).add_topic(topic("t", OLD)));
        replay_batch(&mut image, &mut Default::default(), &[MetadataRecord::RemoveTopic { id: OLD.0 }]);
        topics.iter().for_each(|(name, id)| assert!(Restore(&mut image).add_topic(topic(name, *id))));
        if self.forgets {
            image.forget_removed();
        }
        let deleted = Rc::from_iter(deletes_old.then(|| DeletedTopic { name: "t".into(), id: OLD }));
        let cluster = Cluster::new(image.into());
        let change = ClusterChange { cluster, topics: Default::default(), deleted, names_changed: true, rights_changed: false };
        self.apply(Event::Own(GroupEvent::Published(change)));
    }

    fn send(&mut self, request: GroupRequest) {
        self.apply(Event::Request { token: Token(0), request, nonce: [0; 16] });
    }

    fn commit(&mut self, id: TopicId, offset: i64, in_transaction: bool) {
        let partitions = vec![PartitionCommit { offset: Offset::new(offset), ..Default::default() }];
        self.send(GroupRequest::Commit(OffsetCommit {
            group_id: "g".into(),
            generation_id: -1,
            retention_ms: self.retention_ms,
            topics: vec![TopicCommit { name: "t".into(), id, partitions }],
            transaction: in_transaction.then_some((PRODUCER, Permit { moment: Default::default(), leader_epoch: EPOCH })),
            ..Default::default()
        }));
    }

    fn end_transaction(&mut self, committed: bool) {
        let marker = Marker { producer: PRODUCER, committed, coordinator_epoch: 0, raises_epoch: false, cause: Cause::Coordinator(0) };
        self.send(GroupRequest::EndTransaction { partition: 0, leader_epoch: EPOCH, marker });
        self.flush();
    }

    fn flush(&mut self) {
        while let Some(write) = self.writes.pop_front() {
            self.apply(Event::Appended(write));
        }
    }

    fn fail_write(&mut self) {
        let write = self.writes.pop_front().unwrap();
        self.apply(Event::AppendFailed(write, ErrorCode::NotEnoughReplicas));
    }

    /// The offset in the log, after the removal was tried again.
    fn stored_at_last(&mut self) -> Option<i64> {
        self.flush();
        self.apply(Event::Expired(Timer::Retention(0)));
        self.flush();
        self.machine.images().next().unwrap().offset("g", "t", 0).map(|value| value.offset.get())
    }

    fn fetched(&mut self) -> Option<i64> {
        self.send(GroupRequest::Fetch(OffsetFetch { group_id: "g".into(), member_epoch: -1, ..Default::default() }));
        let Some(GroupResponse::Fetch(answer)) = self.answer.take() else { panic!() };
        answer.topics.first().map(|(_, offsets)| offsets[0].offset.get())
    }
}

#[test]
fn a_moved_offset_outlasts_an_open_transaction_of_the_old_topic() {
    for commits in [true, false] {
        let mut world = World::new();
        world.commit(OLD, 10, false);
        world.commit(OLD, 50, true);
        world.publish(&[("t", NEW), ("hidden", OLD)], false);
        world.commit(NEW, 110, false);
        world.flush();
        world.publish(&[("t", NEW)], true);
        assert_eq!(world.stored_at_last(), Some(110));
        world.end_transaction(commits);
        assert_eq!((world.stored_at_last(), world.fetched()), (Some(110), Some(110)), "commits: {commits}");
    }
}

#[test]
fn an_offset_of_the_successor_that_is_in_flight_or_open_decides_by_its_outcome() {
    for (in_transaction, succeeds) in [(false, true), (false, false), (true, true), (true, false)] {
        let mut world = World::new();
        world.commit(OLD, 10, false);
        world.flush();
        // The handler knows the new topic before the coordinator does.
        world.commit(NEW, 3, in_transaction);
        world.publish(&[("t", NEW)], true);
        assert_eq!(world.fetched(), None, "the old offset is not one of the new topic");
        match (in_transaction, succeeds) {
            (true, _) => world.end_transaction(succeeds),
            (false, true) => world.flush(),
            (false, false) => world.fail_write(),
        }
        assert_eq!(world.stored_at_last(), succeeds.then_some(3), "in a transaction: {in_transaction}");
    }
}

#[test]
fn a_repeated_removal_spares_later_offsets_without_an_id_or_with_the_same_one() {
    for (successor, committed_as) in [(NEW, TopicId::ZERO), (OLD, OLD)] {
        for commits_again in [true, false] {
            let mut world = World::new();
            world.commit(committed_as, 10, false);
            world.flush();
            world.publish(&[], true);
            world.fail_write();
            world.publish(&[("t", successor)], false);
            if commits_again {
                world.commit(committed_as, 4, false);
            }
            assert_eq!(world.stored_at_last(), commits_again.then_some(4), "successor {successor}");
        }
    }
}

#[test]
fn a_late_commit_for_the_old_topic_does_not_overwrite_the_moved_offset() {
    for topics in [&[("t", NEW), ("hidden", OLD)][..], &[("t", NEW)]] {
        let mut world = World::new();
        world.publish(topics, false);
        world.commit(NEW, 110, false);
        world.commit(OLD, 50, false);
        let Some(GroupResponse::Commit(answer)) = world.answer.take() else { panic!("it is written") };
        assert_eq!((answer.topics[0].1[0].1, world.stored_at_last()), (ErrorCode::CoordinatorLoadInProgress, Some(110)));
    }
}

#[test]
fn an_offset_goes_although_its_coordinator_never_saw_the_deletion() {
    let successor = &[("t", NEW)][..];
    for (forgets, topics, retention_ms) in [(false, successor, -1), (true, successor, -1), (true, &[], -1), (true, successor, 86_400_000)] {
        let mut world = World { forgets, retention_ms, ..World::new() };
        world.commit(OLD, 100, false);
        world.flush();
        let value = world.machine.images().next().unwrap().offset("g", "t", 0).cloned();
        world.publish(topics, false);
        assert_eq!(world.fetched(), None);
        world.apply(Event::Resigned { partition: 0 });
        world.apply(Event::Elected { partition: 0, epoch: EPOCH.next() });
        world.machine.replay(0, &crate::record::Record::Offset { group: "g".into(), topic: "t".into(), partition: 0, value });
        world.apply(Event::Loaded { partition: 0 });
        assert_eq!((world.fetched(), world.stored_at_last()), (None, None), "{forgets} {topics:?} {retention_ms}");
    }
}

#[test]
fn a_raised_limit_lets_new_groups_in() {
    let mut world = World::new();
    for (most, groups) in [(0, 0), (1, 1)] {
        world.apply(Event::Own(GroupEvent::GroupsMax(most)));
        world.commit(OLD, 1, false);
        world.flush();
        assert_eq!(world.machine.groups_and_limit(), (groups, most));
    }
}

impl World {
    /// The old topic is kept or back under this name, and perhaps a new one has the name `t`.
    fn rename_old(&mut self, name: Option<&str>, has_successor: bool) {
        let mut image = MetadataImage::empty();
        let topic = |name: &str, id| TopicImage { id, name: name.into(), partitions: Vec::new() };
        assert!(Restore(&mut image).add_topic(topic("t", OLD)));
        let deletion = deleted::DeletionRecord::Delete { id: OLD, position: 0, deleted_at_ms: self.now.wall_ms };
        let back = name.map(|name| deleted::DeletionRecord::Return { id: OLD, name: name.into(), position: 0, leader_epoch: 1.into() });
        let records = Vec::from_iter([deletion].into_iter().chain(back).map(coreline_metadata::record::MetadataRecord::Deletion));
        replay_batch(&mut image, &mut Default::default(), &records);
        assert!(!has_successor || Restore(&mut image).add_topic(topic("t", NEW)));
        let cluster = Cluster::new(image.into());
        let change =
            ClusterChange { cluster, topics: Default::default(), deleted: Rc::from([]), names_changed: true, rights_changed: false };
        self.apply(Event::Own(GroupEvent::Published(change)));
    }

    /// All offsets that a client gets, with their topics.
    fn listed(&mut self) -> String {
        self.send(GroupRequest::Fetch(OffsetFetch { group_id: "g".into(), member_epoch: -1, ..Default::default() }));
        let Some(GroupResponse::Fetch(answer)) = self.answer.take() else { panic!() };
        Vec::from_iter(answer.topics.iter().map(|(topic, offsets)| format!("{topic}={}", offsets[0].offset))).join(" ")
    }
}

#[test]
fn offsets_follow_a_kept_topic_although_its_successor_commits_and_a_write_fails() {
    for (id, is_in_flight, fails) in [(OLD, false, false), (OLD, true, false), (OLD, false, true), (TopicId::ZERO, false, false)] {
        let mut world = World::new();
        world.commit(id, 10, false);
        if !is_in_flight {
            world.flush();
        }
        world.now.wall_ms += 1;
        world.rename_old(None, true);
        assert_eq!(world.listed(), "");
        if fails {
            world.fail_write();
        }
        world.commit(NEW, 3, false);
        world.flush();
        assert_eq!(world.listed(), "t=3");
        world.rename_old(Some("u"), true);
        assert_eq!(world.listed(), "t=3 u=10", "before the move is durable");
        assert_eq!((world.stored_at_last(), world.listed()), (Some(3), "t=3 u=10".to_owned()));
        assert!(world.machine.images().next().unwrap().offsets["g"].keys().eq(["t", "u"]));
    }
}

#[test]
fn a_transaction_that_is_open_across_a_deletion_decides_about_its_offset() {
    for name in ["t", "u"] {
        for (commits, ends_while_deleted) in [(true, true), (true, false), (false, true), (false, false)] {
            let mut world = World::new();
            world.commit(OLD, 10, false);
            world.commit(OLD, 50, true);
            world.rename_old(None, false);
            world.flush();
            if ends_while_deleted {
                world.end_transaction(commits);
            }
            world.rename_old(Some(name), false);
            world.flush();
            if !ends_while_deleted {
                world.end_transaction(commits);
            }
            let wanted = format!("{name}={}", if commits { 50 } else { 10 });
            assert_eq!(world.listed(), wanted);
            world.stored_at_last();
            assert_eq!(world.listed(), wanted);
            assert!(world.machine.images().next().unwrap().offsets["g"].keys().eq([name]));
        }
    }
}

#[test]
fn the_offset_of_an_open_transaction_outlasts_a_commit_for_the_successor() {
    for (commits, in_same_transaction) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut world = World::new();
        world.commit(OLD, 10, false);
        world.commit(OLD, 50, true);
        world.flush();
        world.rename_old(None, true);
        world.commit(NEW, 3, in_same_transaction);
        world.end_transaction(commits);
        world.rename_old(Some("u"), true);
        world.stored_at_last();
        let wanted = match (commits, in_same_transaction) {
            (true, _) => "t=3 u=50",
            (false, false) => "t=3 u=10",
            (false, true) => "u=10",
        };
        assert_eq!(world.listed(), wanted);
    }
}
