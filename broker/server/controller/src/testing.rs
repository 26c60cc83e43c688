//! A controller for tests. It has no log, replays each decision at once, and takes its randomness from a seed.

use std::collections::BTreeMap;

use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{ConfigResource, Endpoint, MetadataDelta, MetadataImage, NodeFacts, PartitionImage};
// The tests of the broker use this module too, so it is part of the library and cannot take the generator of the test kit.
pub use coreline_storage::io::sim::Rng as Seeded;
use coreline_wire::ids::{BrokerId, TopicPartition};

use super::decide::decide;
use super::decision::{ConfigValidator, ControllerLimits, Decision, Env, Randomness};
use crate::api::{
    ApiError, BrokerRegistration, ConfigAlteration, ControllerRequest, ControllerResponse, CreatedTopic, Handover, IsrChange, NewTopic,
    NodeRegistration,
};

impl Randomness for Seeded {
    fn bytes16(&mut self) -> [u8; 16] {
        (u128::from(self.next_u64()) << 64 | u128::from(self.next_u64())).to_be_bytes()
    }
}

/// Accepts a few topic configurations. Its error messages are Kafka's.
pub struct FewConfigs;

impl ConfigValidator for FewConfigs {
    fn of_node(&self) -> &coreline_metadata::config::Config {
        static BUILT_IN: std::sync::LazyLock<coreline_metadata::config::Config> = std::sync::LazyLock::new(Default::default);
        &BUILT_IN
    }

    fn validate_topic_config(&self, key: &str, value: &str) -> Result<(), String> {
        match key {
            "retention.ms" if value.parse::<i64>().is_ok() => Ok(()),
            "retention.ms" => Err(format!("Invalid value {value} for configuration retention.ms: It takes a 64-bit integer")),
            "cleanup.policy" | "segment.ms" | "segment.bytes" | "min.insync.racks" | "leader.racks" => Ok(()),
            _ => Err(format!("{key} is not a setting of topics")),
        }
    }

    fn validate_together(&self, _image: &MetadataImage, _configs: &BTreeMap<String, String>) -> Result<(), String> {
        Ok(())
    }
}

/// Broker ids from plain numbers.
pub fn broker_ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId::new).collect()
}

/// An image that changes only by decisions. Broker 1 is registered.
pub struct World {
    pub image: MetadataImage,
    pub limits: ControllerLimits,
    pub random: Seeded,
    pub history: Vec<Vec<MetadataRecord>>,
}

impl Default for World {
    fn default() -> Self {
        Self::new()
    }
}

impl World {
    pub fn new() -> World {
        let mut world =
            World { image: MetadataImage::empty(), limits: ControllerLimits::default(), random: Seeded::new(7), history: Vec::new() };
        world.register(1);
        world
    }

    pub fn with_topics(names: &[&str]) -> World {
        let mut world = World::new();
        for name in names {
            world
                .create(NewTopic { name: (*name).to_owned(), partitions: 2, replication_factor: 1, ..NewTopic::default() })
                .expect("the topic is created");
        }
        world
    }

    pub fn decide(&mut self, request: &ControllerRequest) -> Decision<ControllerResponse> {
        let mut env = Env { limits: &self.limits, configs: &FewConfigs, random: &mut self.random };
        decide(&self.image, request, &mut env)
    }

    pub fn submit(&mut self, request: &ControllerRequest) -> ControllerResponse {
        let Decision { records, answer } = self.decide(request);
        self.apply(&records);
        answer
    }

    pub fn apply(&mut self, records: &[MetadataRecord]) -> MetadataDelta {
        let mut delta = MetadataDelta::default();
        replay_batch(&mut self.image, &mut delta, records);
        self.history.push(records.to_vec());
        delta
    }

    pub fn register(&mut self, id: i32) {
        let registration = BrokerRegistration {
            id: BrokerId::new(id),
            incarnation: self.random.bytes16(),
            endpoints: vec![Endpoint { name: "PLAINTEXT".to_owned(), host: "127.0.0.1".to_owned(), port: 9091 + id as u16 }],
            rack: None,
        };
        let _ = self.submit(&ControllerRequest::RegisterBroker(registration));
    }

    pub fn create(&mut self, topic: NewTopic) -> Result<CreatedTopic, ApiError> {
        match self.submit(&ControllerRequest::CreateTopics { topics: vec![topic], validate_only: false }) {
            ControllerResponse::CreateTopics(mut results) => results.remove(0),
            other => panic!("create topics answered {other:?}"),
        }
    }

    pub fn create_with_assignment(&mut self, name: &str, assignment: Vec<Vec<i32>>) {
        let assignments = assignment.into_iter().enumerate().map(|(index, replicas)| (index as i32, broker_ids(&replicas))).collect();
        let topic = NewTopic { assignments, ..NewTopic::with_defaults(name) };
        self.create(topic).expect("the topic is created");
    }

    pub fn alter(&mut self, alteration: ConfigAlteration) -> Result<(), ApiError> {
        match self.submit(&ControllerRequest::AlterConfigs { resources: vec![alteration], validate_only: false }) {
            ControllerResponse::AlterConfigs(mut results) => results.remove(0),
            other => panic!("alter configs answered {other:?}"),
        }
    }

    pub fn topic_config(&self, name: &str) -> Vec<(String, String)> {
        let overrides = self.image.topic_config(name);
        overrides.map(|map| map.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()).unwrap_or_default()
    }
}

/// The nodes of a cluster. Partitions are named by their topic and are its first one.
impl World {
    /// A cluster of the live nodes 1 to `nodes`.
    pub fn cluster(nodes: i32) -> World {
        let mut world = World { image: MetadataImage::empty(), history: Vec::new(), ..World::new() };
        (1..=nodes).for_each(|id| world.join(id));
        world
    }

    /// What a node registers with after a clean stop, or at its first start.
    pub fn registration(&mut self, id: i32) -> NodeRegistration {
        let known = self.image.broker(BrokerId::new(id)).cloned();
        let (directory, address) = (self.random.bytes16(), format!("n{id}:9093"));
        let new = NodeFacts { member: 100 + id as u64, directory, boot_id: [1; 16], address, shards: 1 };
        NodeRegistration {
            id: Some(BrokerId::new(id)),
            cluster_id: String::new(),
            incarnation: self.random.bytes16(),
            endpoints: vec![Endpoint { name: "PLAINTEXT".to_owned(), host: format!("n{id}"), port: 9092 }],
            rack: known.as_ref().and_then(|known| known.rack.as_deref()).map(str::to_owned),
            facts: known.as_ref().and_then(|known| known.node.clone()).unwrap_or(new),
            last_epoch: known.map_or(-1, |known| known.epoch),
            clean: true,
            damaged: Vec::new(),
        }
    }

    /// Registers a node and unfences it.
    pub fn start(&mut self, registration: NodeRegistration) -> Result<i32, ApiError> {
        let ControllerResponse::NodeRegistered(result) = self.submit(&ControllerRequest::RegisterNode(registration)) else {
            panic!("another answer")
        };
        let (id, epoch) = result?;
        self.submit(&ControllerRequest::UnfenceBroker { id, epoch });
        Ok(id.get())
    }

    pub fn join(&mut self, id: i32) {
        let registration = self.registration(id);
        assert_eq!(self.start(registration), Ok(id));
    }

    pub fn epoch(&self, id: i32) -> i64 {
        self.image.broker(BrokerId::new(id)).map_or(-1, |broker| broker.epoch)
    }

    pub fn fence(&mut self, id: i32) {
        self.submit(&ControllerRequest::FenceBroker { id: BrokerId::new(id), epoch: self.epoch(id) });
    }

    pub fn first_of(&self, topic: &str) -> TopicPartition {
        TopicPartition { topic: self.image.topic_id(topic).expect("the topic exists"), partition: 0 }
    }

    pub fn partition(&self, topic: &str) -> &PartitionImage {
        self.image.partition(self.first_of(topic)).expect("the partition exists")
    }

    /// The request of a partition's leader for this ISR.
    pub fn isr_request(&self, tp: TopicPartition, isr: &[BrokerId]) -> ControllerRequest {
        let now = self.image.partition(tp).expect("the partition exists");
        let isr = isr.iter().map(|id| (*id, self.epoch(id.get()))).collect();
        let change = IsrChange { partition: tp, leader_epoch: now.leader_epoch, partition_epoch: now.partition_epoch, isr };
        ControllerRequest::AlterPartitions { broker: now.leader, broker_epoch: self.epoch(now.leader.get()), changes: vec![change] }
    }

    /// The requests of all leaders that have a successor.
    pub fn handovers(&self) -> Vec<ControllerRequest> {
        let request = |(partition, now): (TopicPartition, &PartitionImage)| {
            let ready = vec![Handover { partition, partition_epoch: now.partition_epoch }];
            ControllerRequest::HandOver { leader: now.leader, ready }
        };
        self.image.partitions().filter(|(_, now)| now.successor().is_some()).map(request).collect()
    }

    /// All these leaders hand over.
    pub fn hand_over(&mut self) {
        for request in self.handovers() {
            self.submit(&request);
        }
    }

    pub fn set(&mut self, resource: ConfigResource, key: &str, value: Option<&str>) -> Result<(), ApiError> {
        self.alter(ConfigAlteration { resource, replace_all: false, entries: vec![(key.to_owned(), value.map(str::to_owned))] })
    }
}
