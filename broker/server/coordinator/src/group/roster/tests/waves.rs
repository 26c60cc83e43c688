//! Members that join, leave or expire together share one assignment, in consumer groups, share groups and streams groups.

use std::collections::BTreeMap;

use coreline_wire::TopicId;
use coreline_wire::message::streams_group_heartbeat::TaskIds;

use super::streams::{heartbeat, join, report};
use super::{GROUP, World};
use crate::group::Event;
use crate::group::roster::{Entry, RosterRecord};
use crate::machine::{LogRecord, Token};
use crate::messages::{ConsumerHeartbeat, GroupRequest, GroupResponse, ShareHeartbeat};
use crate::record::Record;
use crate::{GroupConfig, GroupCoordinator};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Consumer,
    Share,
    Streams,
}

const KINDS: [Kind; 3] = [Kind::Consumer, Kind::Share, Kind::Streams];

/// What a member was last told.
#[derive(Clone, Default)]
struct Told {
    epoch: i32,
    /// Its partitions of the topic `a`.
    partitions: Vec<i32>,
    heartbeat_interval_ms: i32,
    /// What a thread reports as its own.
    tasks: (Vec<TaskIds>, Vec<TaskIds>),
}

struct Group {
    world: World,
    kind: Kind,
    members: BTreeMap<usize, Told>,
}

impl Group {
    fn new(kind: Kind, partitions: i32) -> Group {
        let mut world = World::with_tasks(partitions, 1);
        world.machine = GroupCoordinator::new(GroupConfig::default());
        world.apply(Event::TopicFound { partitions: 1 });
        world.publish();
        world.reload();
        Group { world, kind, members: BTreeMap::new() }
    }

    fn send(&mut self, member: usize, member_epoch: i32) -> Token {
        let told = self.members.entry(member).or_default().clone();
        let group_id = GROUP.to_owned();
        let member_id = member.to_string();
        let topics = (member_epoch == 0).then(|| ["a".to_owned()].into());
        self.world.send(match self.kind {
            Kind::Consumer => {
                let owned =
                    Some(told.partitions).filter(|owned| !owned.is_empty()).map(|owned| (TopicId([b'a'; 16]), owned.into_iter().collect()));
                let request = ConsumerHeartbeat { group_id, member_id, member_epoch, topics, ..Default::default() };
                let request = ConsumerHeartbeat { owned: Some(owned.into_iter().collect()), rebalance_timeout_ms: 300_000, ..request };
                GroupRequest::ConsumerHeartbeat(request.into())
            }
            Kind::Share => {
                GroupRequest::ShareHeartbeat(ShareHeartbeat { group_id, member_id, member_epoch, topics, ..Default::default() }.into())
            }
            Kind::Streams if member_epoch == 0 => heartbeat(join(&member_id)),
            Kind::Streams => heartbeat(report(&member_id, member_epoch, Some(told.tasks))),
        })
    }

    /// These members send a request at once. Each write takes 10 ms, so a large wave lasts longer than the interval.
    fn wave(&mut self, members: impl IntoIterator<Item = usize>, epoch: Option<i32>) {
        let mut sent = Vec::new();
        for member in members {
            let epoch = epoch.unwrap_or_else(|| self.members[&member].epoch);
            sent.push((member, self.send(member, epoch)));
        }
        while self.world.end_write(true) {
            self.world.pass(10);
        }
        for (member, token) in sent {
            let told = self.members.get_mut(&member).unwrap();
            match self.world.answers.remove(&token).unwrap() {
                GroupResponse::ConsumerHeartbeat(answer) => {
                    assert!(answer.error.is_ok(), "{answer:?}");
                    told.epoch = answer.member_epoch;
                    told.heartbeat_interval_ms = answer.heartbeat_interval_ms;
                    told.partitions = answer.assignment.map_or(told.partitions.clone(), |all| all.into_values().flatten().collect());
                }
                GroupResponse::StreamsHeartbeat(answer) => {
                    assert!(answer.response.error.is_ok(), "{answer:?}");
                    told.epoch = answer.response.member_epoch;
                    told.heartbeat_interval_ms = answer.response.heartbeat_interval_ms;
                    told.tasks = answer.response.active_tasks.zip(answer.response.standby_tasks).unwrap_or(told.tasks.clone());
                    told.partitions =
                        told.tasks.0.iter().filter(|ids| ids.subtopology == "0").flat_map(|ids| ids.partitions.clone()).collect();
                }
                other => panic!("{other:?}"),
            }
        }
        self.members.retain(|_, told| told.epoch >= 0);
    }

    /// After a few heartbeats each member has its part of the partitions.
    fn settle(&mut self) {
        for _ in 0..3 {
            self.world.pass(1_000);
            self.wave(Vec::from_iter(self.members.keys().copied()), None);
        }
        let mut all: Vec<i32> = self.members.values().flat_map(|told| told.partitions.clone()).collect();
        all.sort_unstable();
        assert_eq!(all, Vec::from_iter(0..self.world.topics["a"]), "{:?}", self.kind);
        assert!(self.members.values().all(|told| !told.partitions.is_empty() && told.heartbeat_interval_ms == 5_000), "{:?}", self.kind);
    }

    /// The number of assignments since the last call.
    fn assignments(&mut self) -> usize {
        let is_assignment = |record: &Record| {
            matches!(
                record,
                Record::Consumer(RosterRecord { entry: Entry::TargetEpoch(_), .. })
                    | Record::Share(RosterRecord { entry: Entry::TargetEpoch(_), .. })
                    | Record::Streams(RosterRecord { entry: Entry::TargetEpoch(_), .. })
            )
        };
        self.world.log.drain(..).filter(|(key, value)| is_assignment(&Record::decode(key, value.as_deref()).unwrap().unwrap())).count()
    }
}

#[test]
fn a_wave_of_joins_leaves_or_expiries_costs_one_assignment() {
    for kind in KINDS {
        let mut group = Group::new(kind, 450);
        group.wave(0..150, Some(0));
        assert_eq!((group.assignments(), group.members[&0].partitions.len()), (1, 450), "{kind:?}: the first does not wait");
        assert_eq!(group.members[&149].heartbeat_interval_ms, 1_000, "{kind:?}: the others are asked to return soon");
        group.settle();
        assert_eq!(group.assignments(), 1, "{kind:?}: joins");

        for leaving in 100..150 {
            group.wave([leaving], Some(-1));
            group.wave([0], None);
        }
        group.settle();
        assert_eq!(group.assignments(), 1, "{kind:?}: leaves, with heartbeats between them");

        // Their sessions end 10 ms apart.
        for silent in 50..100 {
            group.wave([silent], None);
            group.members.remove(&silent);
            group.world.pass(10);
        }
        group.world.pass(30_000);
        group.wave(0..50, None);
        group.world.pass(14_490);
        for _ in 0..60 {
            group.world.pass(10);
            group.wave([0], None);
        }
        group.settle();
        assert_eq!(group.assignments(), 1, "{kind:?}: expiries");

        group.wave([150], Some(0));
        assert_eq!(group.assignments(), 1, "{kind:?}: a lone join after a quiet time");
    }
}

#[test]
fn a_small_group_and_one_without_an_interval_assign_each_change_at_once() {
    for kind in KINDS {
        let mut small = Group::new(kind, 32);
        small.wave(0..16, Some(0));
        assert_eq!(small.assignments(), 16, "{kind:?}");
        let mut large = Group::new(kind, 300);
        for key in ["consumer.assignment.interval.ms", "share.assignment.interval.ms", "streams.assignment.interval.ms"] {
            large.world.set(key, 0);
        }
        large.wave(0..20, Some(0));
        assert_eq!(large.assignments(), 20, "{kind:?}");
    }
}

#[test]
fn an_assignment_that_is_put_off_is_made_by_the_next_coordinator() {
    for kind in KINDS {
        let mut group = Group::new(kind, 300);
        group.wave(0..30, Some(0));
        group.world.reload();
        group.settle();
    }
}
