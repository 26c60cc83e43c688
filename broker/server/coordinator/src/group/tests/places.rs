//! A group keeps its place: in partitions that are added, and through a long rest.

use std::collections::VecDeque;
use std::rc::Rc;

use coreline_metadata::import::ImportRecord;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::restore::Restore;
use coreline_metadata::{MetadataImage, PartitionImage, TopicImage};
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset, TopicId, TopicPartition};
use coreline_wire::message::import::{Closure, Purpose};

use crate::cluster::{Cluster, ClusterChange};
use crate::group::record::{Interruption, Record};
use crate::group::{Action, Event, GroupEvent, Timer};
use crate::machine::{LogRecord, Machine, Token};
use crate::messages::{
    ConsumerHeartbeat, GroupRequest, GroupResponse, Implied, OffsetCommit, OffsetDelete, OffsetFetch, PartitionCommit, TopicCommit,
    client_key,
};
use crate::{GroupConfig, GroupCoordinator, Now};

const ID: TopicId = TopicId([1; 16]);
const DAY_MS: i64 = 86_400_000;

/// A coordinator whose writes succeed at once, and the topic `t`.
struct World {
    machine: GroupCoordinator,
    config: GroupConfig,
    now: Now,
    log: Vec<Record>,
    partitions: usize,
}

impl World {
    fn new(config: GroupConfig, partitions: usize) -> World {
        let mut world = World { machine: GroupCoordinator::new(config.clone()), config, now: Now::default(), log: Vec::new(), partitions };
        world.fail_over(partitions);
        world
    }

    /// Another coordinator loads the bytes of the log. The topic has so many partitions by then.
    fn fail_over(&mut self, partitions: usize) {
        self.machine = GroupCoordinator::new(self.config.clone());
        self.grow(partitions);
        self.apply(Event::TopicFound { partitions: 1 });
        self.apply(Event::Elected { partition: 0, epoch: LeaderEpoch::ZERO });
        for (key, value) in self.log.iter().map(|record| record.encode().unwrap()) {
            self.machine.replay(0, &Record::decode(&key, value.as_deref()).unwrap().unwrap());
        }
        self.apply(Event::Loaded { partition: 0 });
    }

    fn image(&self) -> MetadataImage {
        let (mut image, partition) = (MetadataImage::empty(), PartitionImage::new(&[], &[], BrokerId::NONE, LeaderEpoch::ZERO));
        assert!(Restore(&mut image).add_topic(TopicImage { id: ID, name: "t".into(), partitions: vec![partition; self.partitions] }));
        image
    }

    fn grow(&mut self, partitions: usize) {
        self.partitions = partitions;
        let (cluster, topics) = (Cluster::new(self.image().into()), ["t".to_owned()].into());
        let change = ClusterChange { cluster, topics, deleted: Rc::new([]), names_changed: false, rights_changed: false };
        self.apply(Event::Own(GroupEvent::Published(change)));
    }

    fn apply(&mut self, event: Event) -> Option<GroupResponse> {
        let (mut events, mut answer) = (VecDeque::from([event]), None);
        while let Some(event) = events.pop_front() {
            for action in self.machine.apply(event, self.now) {
                match action {
                    Action::Answer(_, response) => answer = Some(response),
                    Action::Append { write, records, .. } => {
                        self.log.extend(records.iter().cloned());
                        events.push_back(Event::Appended(write));
                    }
                    Action::Later(event) => events.push_back(Event::Own(event)),
                    Action::SetTimer { .. } | Action::ClearTimer { .. } => {}
                }
            }
        }
        answer
    }

    fn send(&mut self, request: GroupRequest) -> Option<GroupResponse> {
        self.apply(Event::Request { token: Token(0), request, nonce: [0; 16] })
    }

    fn commit(&mut self, group: &str, partition: i32, offset: i64) {
        let partitions = vec![PartitionCommit { partition, offset: Offset::new(offset), ..Default::default() }];
        let topics = vec![TopicCommit { name: "t".into(), id: ID, partitions }];
        self.send(GroupRequest::Commit(OffsetCommit {
            group_id: group.into(),
            generation_id: -1,
            retention_ms: -1,
            topics,
            ..Default::default()
        }));
    }

    /// The offset of each partition. A request for all offsets must list the same ones.
    fn offsets(&mut self, group: &str) -> Vec<i64> {
        let [named, all] = [Some(vec![("t".to_owned(), Vec::from_iter(0..self.partitions as i32))]), None].map(|topics| {
            let asked = OffsetFetch { group_id: group.into(), member_epoch: -1, topics, ..Default::default() };
            let Some(GroupResponse::Fetch(answer)) = self.send(GroupRequest::Fetch(asked)) else { panic!("no answer") };
            Vec::from_iter(answer.topics.into_iter().flat_map(|(_, offsets)| offsets))
        });
        assert!(
            named.iter().filter(|fetched| fetched.offset != Offset::NONE).eq(all.iter().filter(|fetched| fetched.offset != Offset::NONE))
        );
        named.iter().map(|fetched| fetched.offset.get()).collect()
    }

    /// A member with the client id `c` joins, and gets all partitions.
    fn join(&mut self, group: &str) {
        let request = ConsumerHeartbeat {
            group_id: group.into(),
            member_id: "m".into(),
            rebalance_timeout_ms: 1_000,
            topics: Some(["t".to_owned()].into()),
            owned: Some(Default::default()),
            client_id: "c".into(),
            ..Default::default()
        };
        self.send(GroupRequest::ConsumerHeartbeat(Box::new(request)));
    }

    fn ask_as(&mut self, group: &str, client_id: &str) {
        let (topics, client) = (Some(vec![("t".to_owned(), vec![0, 1])]), Some(client_key(client_id, "")));
        self.send(GroupRequest::Fetch(OffsetFetch { group_id: group.into(), member_epoch: -1, topics, client, ..Default::default() }));
    }

    /// The partitions whose places a switch would ask the leaders for.
    fn places_at_a_switch(&mut self, group: &str) -> Vec<(i32, Interruption)> {
        let (mut image, closure) =
            (self.image(), Closure { run: 1, purpose: Purpose::Handover, source: String::new(), note: String::new() });
        replay_batch(&mut image, &mut Default::default(), &[MetadataRecord::Import(ImportRecord::Close(ID, closure))]);
        let asked =
            OffsetFetch { group_id: group.into(), member_epoch: -1, locked: Some(Cluster::new(image.into())), ..Default::default() };
        let Some(GroupResponse::Fetch(answer)) = self.send(GroupRequest::Fetch(asked)) else { panic!("no answer") };
        let all = answer.topics.into_iter().flat_map(|(_, offsets)| offsets);
        all.filter_map(|one| if let Some(Implied::Running(note)) = one.implied { Some((one.partition, note)) } else { None }).collect()
    }

    fn rest(&mut self, days: i64) {
        self.now.wall_ms += days * DAY_MS;
        self.now.ticks_ms += days * DAY_MS;
        self.apply(Event::Expired(Timer::Retention(0)));
    }

    fn groups_with_lag(&self) -> Vec<&str> {
        self.machine.readings(0, None, self.now.wall_ms).filter(|(_, readings)| !readings.is_empty()).map(|(group, _)| group).collect()
    }
}

#[test]
fn only_partitions_that_came_after_the_first_offset_start_at_their_first_record() {
    let mut world = World::new(GroupConfig::default(), 2);
    world.commit("early", 0, 5);
    world.commit("none", 0, -1);
    world.grow(3);
    world.commit("early", 0, 6);
    world.commit("late", 0, 7);
    assert_eq!(["early", "late", "none"].map(|group| world.offsets(group)), [[6, -1, 0], [7, -1, -1], [-1, -1, -1]]);
    world.commit("early", 2, 9);
    world.fail_over(4);
    assert_eq!(["early", "late", "new"].map(|group| world.offsets(group)), [[6, -1, 9, 0], [7, -1, -1, 0], [-1; 4]]);
}

#[test]
fn an_offset_that_is_deleted_in_an_added_partition_is_none_for_as_long_as_the_others_last() {
    let mut world = World::new(GroupConfig::default(), 1);
    world.commit("g", 0, 5);
    world.grow(4);
    world.commit("g", 1, 7);
    world.send(GroupRequest::DeleteOffsets(OffsetDelete { group_id: "g".into(), topics: vec![("t".into(), vec![1, 2])] }));
    world.fail_over(4);
    world.rest(8);
    assert_eq!(world.offsets("g"), [5, -1, -1, 0]);
    let all = OffsetFetch { group_id: "g".into(), member_epoch: -1, ..Default::default() };
    let Some(GroupResponse::Fetch(listed)) = world.send(GroupRequest::Fetch(all)) else { panic!("no answer") };
    assert_eq!(Vec::from_iter(listed.topics[0].1.iter().map(|fetched| fetched.partition)), [0, 3]);
    world.send(GroupRequest::DeleteOffsets(OffsetDelete { group_id: "g".into(), topics: vec![("t".into(), vec![0])] }));
    world.rest(8);
    assert_eq!((world.offsets("g"), world.machine.group_count()), (vec![-1; 4], 0));
}

#[test]
fn offsets_of_an_earlier_release_count_from_their_first_load() {
    let mut world = World::new(GroupConfig::default(), 2);
    world.commit("g", 0, 5);
    let [Record::Offset { value: Some(value), .. }] = &mut world.log[..] else { panic!("one record is written") };
    value.first_partitions = None;
    world.fail_over(2);
    world.fail_over(3);
    assert_eq!((world.offsets("g"), world.log.len()), (vec![5, -1, 0], 2));
}

#[test]
fn an_idle_offset_lasts_as_long_as_its_record_and_has_no_lag() {
    let mut world = World::new(GroupConfig::default(), 1);
    world.commit("behind", 0, 4);
    world.commit("level", 0, 5);
    world.rest(6);
    assert!(world.groups_with_lag() == ["behind", "level"] && !world.machine.has_idle_offsets());
    world.rest(2);
    world.commit("fresh", 0, 1);
    assert!(world.groups_with_lag() == ["fresh"] && world.machine.has_idle_offsets());
    assert_eq!(world.offsets("behind"), [4]);
    world.apply(Event::Own(GroupEvent::LogStarts([(TopicPartition { topic: ID, partition: 0 }, Offset::new(5))].into())));
    world.rest(1);
    assert_eq!(["behind", "level", "fresh"].map(|group| world.offsets(group)), [[-1], [5], [1]]);
    assert_eq!(world.machine.group_count(), 2);
    world.grow(2);
    world.rest(8);
    assert_eq!(world.offsets("fresh"), [1, 0], "the place in the added partition is lost");
}

#[test]
fn a_retention_that_is_set_applies() {
    let config = coreline_metadata::config::Config::with(&["offsets.retention.minutes=10080"]).unwrap();
    let mut world = World::new(GroupConfig::from(&config), 1);
    world.commit("g", 0, 4);
    world.rest(8);
    assert_eq!(world.offsets("g"), [-1]);
}

#[test]
fn near_the_limit_the_oldest_idle_groups_go_and_no_others() {
    let mut world = World::new(GroupConfig { max_groups: 10, ..GroupConfig::default() }, 1);
    for group in ["oldest", "idle"] {
        world.commit(group, 0, 4);
        world.rest(8);
    }
    assert_eq!((world.machine.group_count(), world.machine.groups_and_limit()), (2, (0, 10)), "an alert for idle groups would never end");
    let mut count = 0;
    let mut after = |groups| {
        for _ in 0..groups {
            count += 1;
            world.now.ticks_ms += 1_000;
            world.commit(&format!("new-{count}"), 0, 1);
            // The group exists once its commit is written, and any later request makes room.
            world.offsets("other");
        }
        ["oldest", "idle", "new-1"].map(|group| world.offsets(group)[0])
    };
    assert_eq!([after(6), after(1), after(1), after(5)], [[4, 4, 1], [-1, 4, 1], [-1, -1, 1], [-1, -1, 1]]);
}

#[test]
fn a_switch_asks_for_the_first_question_of_each_owner_and_knows_none_from_before_a_failover() {
    let mut world = World::new(GroupConfig::default(), 2);
    world.commit("g", 0, 5);
    world.join("g");
    world.ask_as("g", "admin");
    assert_eq!(world.places_at_a_switch("g"), []);
    for wall_ms in [7, 9] {
        world.now.wall_ms = wall_ms;
        world.ask_as("g", "c");
    }
    assert_eq!(world.places_at_a_switch("g"), [(1, Interruption { since_ms: 7, client: client_key("c", "") })]);
    assert_eq!(world.offsets("g"), [5, -1]);
    world.fail_over(2);
    assert_eq!(world.places_at_a_switch("g"), [(1, Interruption::UNKNOWN)]);
    world.ask_as("g", "c");
    assert_eq!(world.places_at_a_switch("g"), [(1, Interruption::UNKNOWN)]);
}
