//! Seeded histories of all requests over the pure controller, with a model of which replicas have every acknowledged record.
//!
//! `CORELINE_SEEDS=N` runs more seeds.

use std::collections::{BTreeMap, BTreeSet};

use coreline_metadata::config::promise::Promise;
use coreline_metadata::node::{DECOMMISSION_KEY, DRAINED_KEY};
use coreline_metadata::record::{decode_batch, encode_batch};
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{ConfigResource, MetadataDelta, MetadataImage, PartitionImage};
use coreline_storage::config::DurabilityClass;
use coreline_wire::ids::{BrokerId, TopicPartition};

use super::testing::{Seeded, World};
use crate::controller::api::*;
use crate::controller::repair::Overdue;
use crate::quorum::snapshot::SnapshotContent;
use crate::quorum::stored::StoredMembershipConfig;

const TOPICS: [&str; 4] = ["a", "b", "c", "__consumer_offsets"];

struct History {
    world: World,
    random: Seeded,
    /// The replicas that have every acknowledged record, each with the weakest class under which it took records since its start.
    complete: BTreeMap<(TopicPartition, BrokerId), DurabilityClass>,
    /// The partitions that have acknowledged records.
    written: BTreeSet<TopicPartition>,
    /// Requests of leaders that are still on their way.
    delayed: Vec<ControllerRequest>,
    /// The kinds of states that occurred.
    seen: BTreeSet<&'static str>,
}

impl History {
    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.random.below(all.len() as u64) as usize].clone()
    }

    fn nodes(&self) -> Vec<BrokerId> {
        self.world.image.brokers().map(|broker| broker.id).collect()
    }

    fn submit(&mut self, request: ControllerRequest) -> ControllerResponse {
        let before = self.world.image.clone();
        let sent: ControllerRequest = postcard::from_bytes(&postcard::to_stdvec(&request).expect("encoded")).expect("decoded");
        let answer = self.world.submit(&sent);
        assert_eq!(postcard::from_bytes(&postcard::to_stdvec(&answer).expect("encoded")), Ok(answer.clone()));
        let after = self.world.image.clone();
        self.complete.retain(|(tp, id), _| after.partition(*tp).is_some_and(|partition| partition.replicas.contains(id)));
        let asked_unclean = matches!(request, ControllerRequest::ElectLeaders { kind: ElectionType::Unclean, .. });
        for (tp, now) in after.partitions() {
            let promise = Promise::of(&after, after.topic_name(tp.topic).expect("its topic"));
            let context = || format!("{request:?}\nbefore {:?}\nafter {now:?}", before.partition(tp));
            if let Some(was) = before.partition(tp) {
                let has_restarted = |id: &BrokerId| before.broker(*id).map(|node| node.epoch) != after.broker(*id).map(|node| node.epoch);
                let is_last_resort = was.last_leader == now.leader && was.elr.iter().all(has_restarted);
                if now.unclean_epoch != was.unclean_epoch {
                    assert!(
                        asked_unclean || promise.unclean_leader_election_enable || is_last_resort,
                        "an unclean election by itself: {}",
                        context()
                    );
                    self.seen.insert(if is_last_resort { "last leader" } else { "unclean" });
                }
                self.check_change(tp, was, now, &context);
            }
            self.check_state(tp, now, promise, &context);
        }
        answer
    }

    fn check_change(&mut self, tp: TopicPartition, was: &PartitionImage, now: &PartitionImage, context: &dyn Fn() -> String) {
        assert!(now == was || now.partition_epoch > was.partition_epoch, "{}", context());
        let needs_epoch = now.leader != was.leader || was.replicas.iter().any(|id| !now.replicas.contains(id));
        assert!(now.leader_epoch.get() >= was.leader_epoch.get() + i32::from(needs_epoch), "{}", context());
        if now.unclean_epoch != was.unclean_epoch {
            // The new leader's log is the truth from now on.
            self.complete.retain(|(of, id), _| *of != tp || *id == now.leader);
            self.complete.entry((tp, now.leader)).or_default();
        } else if now.leader != was.leader && was.elr.contains(&now.leader) {
            self.seen.insert("from the ELR");
        }
        if was.is_moving() && !now.is_moving() && *now.replicas == *was.target() {
            self.seen.insert("moved");
        }
    }

    fn check_state(&self, tp: TopicPartition, now: &PartitionImage, promise: Promise, context: &dyn Fn() -> String) {
        let image = &self.world.image;
        let check = |holds: bool, rule: &str| assert!(holds, "{rule}: {}", context());
        let trusted = || now.isr.iter().chain(&*now.elr);
        let has_all = |id: &BrokerId| !self.written.contains(&tp) || self.complete.contains_key(&(tp, *id));
        check(trusted().all(has_all), "ISR and ELR have every acknowledged record");
        check(trusted().chain(&*now.adding).chain(&*now.removing).all(|id| now.replicas.contains(id)), "only replicas have a role");
        check(trusted().collect::<BTreeSet<_>>().len() == trusted().count(), "ISR and ELR are disjoint");
        check(now.replicas.iter().all(|id| image.broker(*id).is_some()), "replicas are on registered nodes");
        check(now.replicas.ends_with(&now.removing), "removed replicas come last");
        check(!now.origin().is_empty() && !now.target().is_empty(), "there are replicas before and after a move");
        check(now.isr.iter().all(|id| image.broker(*id).is_some_and(|broker| !broker.fenced)), "a fenced node is in no ISR");
        check(now.elr.is_empty() || now.isr.len() < now.min_isr(promise.min_insync_replicas), "no ELR while the high watermark moves");
        check(now.leader == BrokerId::NONE || now.last_leader == now.successor().unwrap_or(BrokerId::NONE), "a successor is in sync");
        match now.leader {
            BrokerId::NONE => check(now.isr.is_empty() && !now.elr.iter().any(|id| image.is_active(*id)), "whoever can lead does"),
            leader => check(now.isr.contains(&leader), "the leader is in sync"),
        }
    }

    /// Every leader that may acknowledges a record.
    fn produce(&mut self) {
        for (tp, partition) in self.world.image.partitions() {
            let promise = Promise::of(&self.world.image, self.world.image.topic_name(tp.topic).expect("its topic"));
            if partition.isr.len() >= partition.min_isr(promise.min_insync_replicas) {
                self.written.insert(tp);
                self.complete.retain(|(of, id), _| *of != tp || partition.isr.contains(id));
                for id in &*partition.isr {
                    let class = self.complete.entry((tp, *id)).or_default();
                    *class = promise.class.max(*class);
                }
            }
        }
        // A leader waits for the replicas that it has asked to admit, as long as its request can still succeed.
        for request in &self.delayed {
            let ControllerRequest::AlterPartitions { changes, .. } = request else { continue };
            let (change, image) = (&changes[0], &self.world.image);
            let tp = change.partition;
            if image.partition(tp).is_some_and(|now| now.partition_epoch == change.partition_epoch) {
                let class = Promise::of(image, image.topic_name(tp.topic).expect("its topic")).class;
                for (id, _) in change.isr.iter().filter(|(id, epoch)| self.world.epoch(id.get()) == *epoch) {
                    let known = self.complete.entry((tp, *id)).or_default();
                    *known = class.max(*known);
                }
            }
        }
    }

    /// The request of a leader after these followers have caught up.
    fn catch_up(&mut self, tp: TopicPartition, isr: &[BrokerId]) -> ControllerRequest {
        let class = Promise::of(&self.world.image, self.world.image.topic_name(tp.topic).expect("its topic")).class;
        for id in isr {
            let known = self.complete.entry((tp, *id)).or_default();
            *known = class.max(*known);
        }
        self.world.isr_request(tp, isr)
    }

    fn restart(&mut self, id: BrokerId) {
        let mut node = self.world.registration(id.get());
        let damaged: Vec<_> = self.world.image.partitions().map(|(tp, _)| tp).filter(|_| self.random.below(3) == 0).collect();
        // The weakest class whose records are still there.
        let survives = match self.random.below(8) {
            0 | 1 => Some(DurabilityClass::Memory),
            2 | 3 => Some(DurabilityClass::Replicated),
            4 => {
                node.facts.boot_id = [self.random.next_u64().to_le_bytes(); 2].concat().try_into().expect("16 bytes");
                Some(DurabilityClass::Durable)
            }
            5 => {
                node.damaged = damaged;
                Some(DurabilityClass::Replicated)
            }
            6 if self.world.image.broker(id).is_some_and(|broker| broker.directory_epochs.served > 0) => {
                node.last_epoch = self.world.image.broker(id).map_or(0, |broker| broker.directory_epochs.served - 1);
                None
            }
            _ => {
                self.submit(ControllerRequest::FenceBroker { id, epoch: self.world.epoch(id.get()) });
                node.facts.directory = [self.random.next_u64().to_le_bytes(); 2].concat().try_into().expect("16 bytes");
                (node.id, node.last_epoch) = (None, -1);
                None
            }
        };
        node.clean = survives == Some(DurabilityClass::Memory) || survives.is_none() && self.random.below(2) == 0;
        self.complete.retain(|(tp, of), class| *of != id || survives >= Some(*class) && !node.damaged.contains(tp));
        self.complete.iter_mut().filter(|((_, of), _)| *of == id).for_each(|(_, class)| *class = DurabilityClass::Durable);
        let before = self.world.epoch(id.get());
        let answer = self.submit(ControllerRequest::RegisterNode(node));
        assert!(matches!(answer, ControllerResponse::NodeRegistered(Ok((given, epoch))) if given == id && epoch > before), "{answer:?}");
        assert!(self.world.image.partitions().all(|(_, partition)| partition.leader != id), "the previous run leads nothing");
    }

    fn set(&mut self, resource: ConfigResource, key: &str, values: &[&str]) {
        let value = Some(self.pick(values).to_owned()).filter(|value| !value.is_empty());
        let resources = vec![ConfigAlteration { resource, replace_all: false, entries: vec![(key.to_owned(), value)] }];
        self.submit(ControllerRequest::AlterConfigs { resources, validate_only: false });
    }

    fn step(&mut self) {
        let (nodes, name) = (self.nodes(), self.pick(&TOPICS));
        let id = self.pick(&nodes);
        let epoch = self.world.epoch(id.get()) - i64::from(self.random.below(10) == 0);
        let led: Vec<_> =
            self.world.image.partitions().filter(|(_, now)| now.leader != BrokerId::NONE).map(|(tp, now)| (tp, now.clone())).collect();
        let request = match self.random.below(30) {
            0 | 1 => {
                let replication_factor = self.pick(&[-1, -1, 1, 2, 4]);
                ControllerRequest::CreateTopics {
                    topics: vec![NewTopic { partitions: 2, replication_factor, ..NewTopic::with_defaults(name) }],
                    validate_only: false,
                }
            }
            2 if self.random.below(4) == 0 => ControllerRequest::DeleteTopics { topics: vec![TopicSelector::Name(name.to_owned())] },
            2 => {
                let topics = vec![NewPartitions { name: name.to_owned(), count: 3, assignments: None }];
                ControllerRequest::CreatePartitions { topics, validate_only: false }
            }
            3 | 4 => ControllerRequest::FenceBroker { id, epoch },
            5..=9 => ControllerRequest::UnfenceBroker { id, epoch },
            10 => ControllerRequest::LeaveBroker { id, epoch },
            11..=13 => return self.restart(id),
            14..=19 if !led.is_empty() => {
                let (tp, now) = self.pick(&led);
                let isr: Vec<_> = now.replicas.iter().copied().filter(|id| *id == now.leader || self.random.below(5) > 0).collect();
                let request = self.catch_up(tp, &isr);
                if self.random.below(4) == 0 {
                    return self.delayed.push(request);
                }
                request
            }
            20 if !self.delayed.is_empty() => self.delayed.swap_remove(self.random.below(self.delayed.len() as u64) as usize),
            21 | 22 => {
                let mut one = || {
                    let target: BTreeSet<_> = (0..self.random.below(5)).map(|_| self.pick(&nodes)).collect();
                    let replicas = (!target.is_empty()).then(|| target.into_iter().rev().collect());
                    Reassignment { topic: name.to_owned(), partition: self.random.below(2) as i32, replicas }
                };
                ControllerRequest::Reassign { partitions: vec![one(), one()], factor_may_change: true }
            }
            23 => {
                let kind = self.pick(&[ElectionType::Preferred, ElectionType::Preferred, ElectionType::Unclean]);
                ControllerRequest::ElectLeaders { kind, topics: Some(vec![(name.to_owned(), vec![0, 1, 0])]) }
            }
            24..=26 => {
                let (topic, all) = (ConfigResource::topic(name), ConfigResource::broker_default());
                return match self.random.below(9) {
                    0 | 1 => self.set(topic, "min.insync.replicas", &["", "1", "2", "3"]),
                    2 => self.set(all, "min.insync.replicas", &["", "1", "3"]),
                    3 | 4 => self.set(topic, "durability.class", &["", "durable", "replicated", "memory"]),
                    5 => self.set(all, "log.durability.class", &["", "replicated", "memory"]),
                    6 => self.set(topic, "unclean.leader.election.enable", &["", "", "true"]),
                    7 => self.set(ConfigResource::broker(id), DRAINED_KEY, &["", "true"]),
                    _ => self.set(ConfigResource::broker(id), DECOMMISSION_KEY, &["", "true"]),
                };
            }
            27 if nodes.len() < 5 => {
                let address = 1000 + self.world.history.len() as i32;
                ControllerRequest::RegisterNode(NodeRegistration { id: None, ..self.world.registration(address) })
            }
            27 => ControllerRequest::UnregisterBroker { id },
            _ => ControllerRequest::Maintain { steady: nodes, voters: vec![101] },
        };
        self.submit(request);
    }

    fn hand_over(&mut self) {
        for request in self.world.handovers() {
            self.submit(request);
            self.seen.insert("handed over");
        }
    }

    /// Repairs as if everything that is absent had been so for long.
    fn repair(&mut self) {
        let nodes = self.nodes().into_iter().collect();
        let before = self.world.image.clone();
        let ControllerResponse::Repair(round) = self.submit(ControllerRequest::Repair(Overdue { nodes, ..Overdue::default() })) else {
            panic!("another answer")
        };
        self.seen.extend((round.started > 0).then_some("repaired"));
        for (tp, now) in self.world.image.partitions() {
            assert_eq!(before.partition(tp).map(|was| was.target().len()), Some(now.target().len()), "a repair keeps the number: {now:?}");
        }
    }

    /// With all nodes back, leaders and the controller reach a state in which nothing is left to do.
    fn heal(&mut self) {
        for id in self.nodes() {
            self.set(ConfigResource::broker(id), DRAINED_KEY, &[""]);
            self.set(ConfigResource::broker(id), DECOMMISSION_KEY, &[""]);
            let node = self.world.registration(id.get());
            self.submit(ControllerRequest::RegisterNode(node));
            self.submit(ControllerRequest::UnfenceBroker { id, epoch: self.world.epoch(id.get()) });
        }
        self.submit(ControllerRequest::ElectLeaders { kind: ElectionType::Unclean, topics: None });
        let maintain = ControllerRequest::Maintain { steady: self.nodes(), voters: Vec::new() };
        for _ in 0..3 {
            for (tp, partition) in self.world.image.clone().partitions() {
                let request = self.catch_up(tp, &partition.replicas);
                assert_eq!(self.submit(request), ControllerResponse::AlterPartitions(vec![Ok(())]));
            }
            self.submit(maintain.clone());
            self.hand_over();
        }
        for (_, now) in self.world.image.partitions() {
            assert!(now.leader == now.replicas[0] && now.isr.len() == now.replicas.len() && !now.is_moving(), "not at rest: {now:?}");
        }
        assert_eq!(self.world.decide(&maintain).records, []);
    }
}

fn through_snapshot(image: &MetadataImage) -> Result<MetadataImage, String> {
    let members = StoredMembershipConfig { configs: vec![vec![1]], nodes: vec![(1, String::new())] };
    SnapshotContent::from_bytes(&SnapshotContent::of(image, None, None, members).to_bytes())?.to_image()
}

#[test]
fn no_history_elects_a_replica_that_lacks_acknowledged_records_unnoticed() {
    let mut seen = BTreeSet::new();
    for seed in coreline_testkit::seeds::seeds(40) {
        println!("seed {seed}");
        let world = World::cluster(3 + seed as i32 % 2);
        let mut history =
            History { world, random: Seeded::new(seed), complete: BTreeMap::new(), written: BTreeSet::new(), delayed: Vec::new(), seen };
        for step in 0..300 {
            history.step();
            match step % 5 {
                1 | 3 => history.hand_over(),
                4 => history.repair(),
                _ => {}
            }
            if history.random.below(2) == 0 {
                history.produce();
            }
            if step % 25 == 0 {
                assert_eq!(through_snapshot(&history.world.image).as_ref(), Ok(&history.world.image));
            }
        }
        history.heal();
        let mut replayed = MetadataImage::empty();
        for batch in &history.world.history {
            replay_batch(&mut replayed, &mut MetadataDelta::default(), &decode_batch(&encode_batch(batch)).expect("decoded"));
        }
        assert_eq!(replayed, history.world.image);
        seen = history.seen;
    }
    assert_eq!(seen, BTreeSet::from(["from the ELR", "handed over", "last leader", "moved", "repaired", "unclean"]));
}
