//! Tests of share groups and streams groups: a coordinator with its log, clock and topics in memory.

mod model;
mod share;
mod streams;
mod waves;

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use coreline_metadata::restore::Restore;
use coreline_metadata::{ConfigResource, ConfigResourceKind, MetadataImage, PartitionImage, TopicImage};
use coreline_wire::ids::{BrokerId, LeaderEpoch};
use coreline_wire::{ErrorCode, TopicId};

use crate::cluster::{Cluster, ClusterChange};
use crate::group::{Action, Event, GroupEvent, Timer};
use crate::machine::{Encoded, LogRecord, Machine, Token, WriteId};
use crate::messages::{GroupRequest, GroupResponse, ListGroups};
use crate::record::Record;
use crate::{GroupConfig, GroupCoordinator, Now};

const GROUP: &str = "g";

struct World {
    machine: GroupCoordinator,
    now: Now,
    /// A topic's id comes from the first letter of its name.
    topics: BTreeMap<&'static str, i32>,
    settings: BTreeMap<&'static str, String>,
    log: Vec<Encoded>,
    writes: VecDeque<(WriteId, Rc<Vec<Record>>)>,
    timers: BTreeMap<Timer, i64>,
    answers: BTreeMap<Token, GroupResponse>,
    sent: u64,
}

impl World {
    fn new(topics: &[(&'static str, i32)]) -> World {
        let (now, log, writes, timers, answers) = Default::default();
        let machine = GroupCoordinator::new(GroupConfig { share_max_size: 12, streams_max_size: 12, ..GroupConfig::default() });
        let settings = [("streams.initial.rebalance.delay.ms", "0".into())].into();
        let mut world = World { machine, now, topics: topics.iter().copied().collect(), settings, log, writes, timers, answers, sent: 0 };
        world.apply(Event::TopicFound { partitions: 1 });
        world.publish();
        world.reload();
        world
    }

    fn set(&mut self, key: &'static str, value: impl ToString) {
        self.settings.insert(key, value.to_string());
        self.publish();
    }

    fn resize(&mut self, topic: &'static str, partitions: i32) {
        self.topics.insert(topic, partitions);
        self.publish();
    }

    fn publish(&mut self) {
        let (mut image, one): (_, Arc<[BrokerId]>) = (MetadataImage::empty(), Arc::from([BrokerId::new(1)]));
        for (name, count) in self.topics.iter().filter(|(_, count)| **count > 0) {
            let partitions = (0..*count).map(|_| PartitionImage::new(&one, &one, one[0], LeaderEpoch::new(0))).collect();
            assert!(Restore(&mut image).add_topic(TopicImage { id: TopicId([name.as_bytes()[0]; 16]), name: (*name).into(), partitions }));
        }
        let settings = self.settings.iter().map(|(key, value)| ((*key).into(), value.as_str().into())).collect();
        Restore(&mut image).add_config(ConfigResource { kind: ConfigResourceKind::Group, name: GROUP.into() }, settings);
        let (cluster, (topics, deleted)) = (Cluster::new(image.into()), Default::default());
        self.apply(Event::Own(GroupEvent::Published(ClusterChange {
            cluster,
            topics,
            deleted,
            names_changed: true,
            rights_changed: false,
        })));
    }

    /// Loses what is in flight, compacts the first half of the log with its tombstones, and loads it.
    fn reload(&mut self) {
        let before = self.machine.images().next().cloned();
        self.apply(Event::Resigned { partition: 0 });
        (self.writes, self.timers) = Default::default();
        let last: BTreeMap<_, _> = self.log.iter().enumerate().map(|(at, (key, _))| (key.clone(), at)).collect();
        let stays = |(at, (key, value)): &(usize, Encoded)| *at >= self.log.len() / 2 || last[key] == *at && value.is_some();
        self.log = self.log.iter().cloned().enumerate().filter(stays).map(|(_, record)| record).collect();
        self.apply(Event::Elected { partition: 0, epoch: LeaderEpoch::new(0) });
        for (key, value) in &self.log {
            self.machine.replay(0, &Record::decode(key, value.as_deref()).unwrap().unwrap());
        }
        self.apply(Event::Loaded { partition: 0 });
        assert_eq!(self.machine.images().next(), before.as_ref());
    }

    fn apply(&mut self, event: Event) {
        for action in self.machine.apply(event, self.now) {
            match action {
                Action::Answer(token, response) => _ = self.answers.entry(token).or_insert(response),
                Action::Append { write, records, .. } => self.writes.push_back((write, records)),
                Action::SetTimer { timer, at_ms, .. } => _ = self.timers.insert(timer, at_ms),
                Action::ClearTimer { timer, .. } => _ = self.timers.remove(&timer),
                Action::Later(event) => self.apply(Event::Own(event)),
            }
        }
        self.machine.check_against_images();
    }

    /// Ends the oldest write; false if there is none.
    fn end_write(&mut self, succeeds: bool) -> bool {
        let Some((write, records)) = self.writes.pop_front() else { return false };
        let encoded: Vec<Encoded> = records.iter().map(|record| record.encode().unwrap()).collect();
        assert!(encoded.iter().map(crate::batch::size_bytes).sum::<usize>() < 1 << 20, "a write must fit into a batch");
        self.log.extend(encoded.into_iter().filter(|_| succeeds));
        self.apply(if succeeds { Event::Appended(write) } else { Event::AppendFailed(write, ErrorCode::NotEnoughReplicas) });
        true
    }

    fn pass(&mut self, ms: i64) {
        self.now = Now { ticks_ms: self.now.ticks_ms + ms, wall_ms: self.now.wall_ms + ms, doubt_ms: 0 };
        while let Some(timer) = self.timers.iter().find(|(_, at_ms)| **at_ms <= self.now.ticks_ms).map(|(timer, _)| timer.clone()) {
            self.timers.remove(&timer);
            self.apply(Event::Expired(timer));
        }
    }

    fn send(&mut self, request: GroupRequest) -> Token {
        self.sent += 1;
        self.apply(Event::Request { token: Token(self.sent), request, nonce: [7; 16] });
        Token(self.sent)
    }

    fn call(&mut self, request: GroupRequest) -> GroupResponse {
        while self.end_write(true) {}
        let token = self.send(request);
        while self.end_write(true) {}
        self.answers.remove(&token).unwrap()
    }

    /// Type and state of the group.
    fn listed(&mut self) -> Option<(&'static str, &'static str)> {
        while self.end_write(true) {}
        self.machine.list(&ListGroups::default()).groups.pop().map(|group| (group.kind, group.state))
    }
}
