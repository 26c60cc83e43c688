//! `Scene`: a small simulated cluster with one partition, for tests that play one situation step by step.

use std::rc::Rc;
use std::time::Duration;

use coreline_dataplane::metrics::{Counter, Gauge};
use coreline_dataplane::partition::Partition;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::{SimulatedTask, Simulation, spawn_on};
use coreline_dataplane::runtime::yield_budget::in_one_turn;
use coreline_dataplane::shard::Shard;
use coreline_metadata::PartitionImage;
use coreline_metadata::planted::bugs::{Bug, PLANTED};
use coreline_storage::io::SimDisk;
use coreline_wire::ErrorCode;
use coreline_wire::record::BatchBuilder;
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, CreateTopicsRequest, FetchRequest, FetchResponse, IncrementalAlterConfigsRequest, ProduceRequest,
    ProduceResponse,
};
use kafka_protocol::protocol::Request;

use super::client::{Client, Network, text};
use super::nodes::Nodes;
use super::replicas::{self, newest_image};
use super::wait_for;

pub(super) const TOPIC: &str = "scene";
/// Longer than any request of a scene takes.
const PATIENCE: Duration = Duration::from_secs(60);

/// Five nodes, whose ids are their indexes.
#[derive(Clone)]
pub(super) struct Scene {
    pub(super) nodes: Nodes,
    /// The replicas in their order. The first two do not vote, so that the quorum works without them.
    pub(super) replicas: [usize; 3],
    /// The leader of the quorum, which has no replica.
    pub(super) outsider: usize,
}

/// Plays a scene with the seeds that the environment asks for, by default one. `{n}` in a setting is the node's id.
pub(super) fn play(settings: &'static [&str], configs: &'static [(&str, &str)], scene: impl AsyncFn(Scene) + Copy + 'static) {
    for seed in crate::seeds::seeds(1) {
        let simulation = Simulation::new(seed);
        let playing = async move {
            let nodes = Nodes::fixed(5, settings, seed);
            if settings.contains(&"log.dirs=/data,/more") {
                nodes.all().for_each(|node| nodes.add_disk(node));
            }
            let set = Scene::set(nodes, configs).await;
            scene(set.clone()).await;
            set.nodes.end();
        };
        simulation.run(spawn_on(0, playing)).expect("all tasks wait, but no timer is left");
    }
}

/// Checks that a scene fails with these words if the bug is planted. A release build has no planted bugs.
pub(super) fn finds(bug: Bug, words: &str, scene: impl Fn()) {
    if !cfg!(debug_assertions) {
        return;
    }
    PLANTED.set(Some(bug));
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(scene));
    PLANTED.set(None);
    let failure = outcome.err().and_then(|panic| panic.downcast::<String>().ok());
    assert!(failure.as_ref().is_some_and(|text| text.contains(words)), "{bug:?} is not found: {failure:?}");
}

pub(super) async fn sleep_ms(ms: u64) {
    clock::sleep(Duration::from_millis(ms)).await;
}

async fn wait_until_whole(nodes: &Nodes) {
    let mut client = Client::new(nodes);
    wait_for("a whole cluster", async || client.whole(&nodes.addresses()).await).await;
}

impl Scene {
    pub(super) async fn set(nodes: Nodes, configs: &[(&str, &str)]) -> Scene {
        let scene = Scene::without_topic(nodes).await;
        scene.create_topic(configs).await;
        scene
    }

    /// The same with a partition that the balancer may move. It leaves alone what was placed by hand while it was on.
    pub(super) async fn set_movable(nodes: Nodes, configs: &[(&str, &str)]) -> Scene {
        let scene = Scene::without_topic(nodes).await;
        scene.set_cluster_config("balance.mode", "off").await;
        scene.create_topic(configs).await;
        scene.set_cluster_config("balance.mode", "all").await;
        scene
    }

    async fn without_topic(nodes: Nodes) -> Scene {
        nodes.all().for_each(|node| nodes.start(node));
        wait_until_whole(&nodes).await;
        let quorum = Client::new(&nodes).quorum(&nodes.addresses()[0]).await.unwrap();
        let voter = quorum.current_voters.iter().find(|voter| voter.replica_id != quorum.leader_id).unwrap();
        let replicas = [&quorum.observers[0], &quorum.observers[1], voter].map(|member| *member.replica_id as usize);
        Scene { nodes, replicas, outsider: *quorum.leader_id as usize }
    }

    pub(super) async fn create_topic(&self, configs: &[(&str, &str)]) {
        let config = |(name, value): &(&str, &str)| CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)));
        let topic = CreatableTopic::default()
            .with_name(text(TOPIC).into())
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(vec![
                CreatableReplicaAssignment::default().with_broker_ids(self.replicas.map(|node| (node as i32).into()).to_vec()),
            ])
            .with_configs(configs.iter().map(config).collect());
        let created = self.call(self.outsider, 5, CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(10_000)).await;
        assert_eq!(created.topics[0].error_code, 0, "{created:?}");
        sleep_ms(200).await;
    }

    /// Sends a request at once; the task has its response.
    pub(super) fn send<R: Request + 'static>(&self, node: usize, version: i16, request: R) -> SimulatedTask<R::Response> {
        let (mut client, address) = (Client::new(&self.nodes), self.nodes.addresses().swap_remove(node));
        spawn_on(0, async move { client.call(&address, version, &request, PATIENCE).await.unwrap() })
    }

    pub(super) async fn call<R: Request + 'static>(&self, node: usize, version: i16, request: R) -> R::Response {
        self.send(node, version, request).await.unwrap()
    }

    /// Sends one batch with these keys and values.
    pub(super) fn send_batch(&self, node: usize, acks: i16, records: &[(&str, Option<&[u8]>)]) -> SimulatedTask<ProduceResponse> {
        let mut batch = BatchBuilder::new();
        records.iter().for_each(|(key, value)| batch.push(coreline_dataplane::time::now_ms(), Some(key.as_bytes()), *value, &[]));
        self.send_built(node, acks, batch.build().unwrap())
    }

    pub(super) fn send_built(&self, node: usize, acks: i16, batch: bytes::Bytes) -> SimulatedTask<ProduceResponse> {
        let data = PartitionProduceData::default().with_records(Some(batch));
        let topic = TopicProduceData::default().with_name(text(TOPIC).into()).with_partition_data(vec![data]);
        self.send(node, 11, ProduceRequest::default().with_acks(acks).with_timeout_ms(50_000).with_topic_data(vec![topic]))
    }

    /// Produces one record of this size, and returns its offset.
    pub(super) async fn produce(&self, node: usize, acks: i16, bytes: usize) -> Result<i64, ErrorCode> {
        produced(&self.send_batch(node, acks, &[("key", Some(&vec![node as u8; bytes]))]).await.unwrap())
    }

    /// Fetches as a consumer in `rack`, and waits up to 30 s for a record.
    pub(super) fn send_fetch(&self, node: usize, offset: i64, rack: &str) -> SimulatedTask<FetchResponse> {
        let id = newest_image(&self.nodes).unwrap().topic_id(TOPIC).unwrap();
        let part = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 18);
        let topic = FetchTopic::default().with_topic_id(uuid::Uuid::from_bytes(id.0)).with_partitions(vec![part]);
        let request = FetchRequest::default().with_max_bytes(1 << 18).with_min_bytes(1).with_max_wait_ms(30_000).with_rack_id(text(rack));
        self.send(node, 16, request.with_topics(vec![topic]))
    }

    /// Sets a setting of the topic, or of a node.
    pub(super) async fn set_config(&self, node: Option<usize>, name: &str, value: &str) {
        let (kind, resource) = node.map_or((2, TOPIC.to_owned()), |node| (4, node.to_string()));
        self.alter(node.unwrap_or(self.outsider), (kind, &resource), name, value).await;
    }

    /// Sets a setting of another topic.
    pub(super) async fn set_topic_config(&self, topic: &str, name: &str, value: &str) {
        self.alter(self.outsider, (2, topic), name, value).await;
    }

    /// Sets a setting of all brokers.
    pub(super) async fn set_cluster_config(&self, name: &str, value: &str) {
        self.alter(self.outsider, (4, ""), name, value).await;
    }

    pub(super) async fn alter(&self, through: usize, (kind, resource): (i8, &str), name: &str, value: &str) {
        let config = AlterableConfig::default().with_name(text(name)).with_value(Some(text(value)));
        let resource =
            AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(resource)).with_configs(vec![config]);
        let altered = self.call(through, 1, IncrementalAlterConfigsRequest::default().with_resources(vec![resource])).await;
        assert_eq!(altered.responses[0].error_code, 0, "{altered:?}");
    }

    /// Begins to move the partition.
    pub(super) async fn reassign(&self, to: &[usize]) {
        let part = ReassignablePartition::default().with_replicas(Some(to.iter().map(|node| (*node as i32).into()).collect()));
        let topic = ReassignableTopic::default().with_name(text(TOPIC).into()).with_partitions(vec![part]);
        let moved = self.call(self.outsider, 0, AlterPartitionReassignmentsRequest::default().with_topics(vec![topic])).await;
        assert_eq!(moved.responses[0].partitions[0].error_code, 0, "{moved:?}");
    }

    /// The partition in the newest metadata of any node.
    pub(super) fn partition(&self) -> PartitionImage {
        newest_image(&self.nodes).unwrap().topic_by_name(TOPIC).unwrap().partitions[0].clone()
    }

    /// A node's replica.
    pub(super) fn replica(&self, node: usize) -> Option<Rc<Partition<SimDisk>>> {
        replicas::replicas(&self.nodes, node).into_iter().map(|replica| replica.partition).find(|partition| *partition.topic == *TOPIC)
    }

    /// Waits until the ISR has exactly these nodes and a leader that knows it. Returns the leader.
    pub(super) async fn wait_for_isr(&self, isr: &[usize]) -> usize {
        for _ in 0..6_000 {
            let image = newest_image(&self.nodes).unwrap();
            let partition = &image.topic_by_name(TOPIC).unwrap().partitions[0];
            let is_equal = partition.isr.len() == isr.len() && partition.isr.iter().all(|id| isr.contains(&(id.get() as usize)));
            let knows =
                |node: &usize| self.replica(*node).and_then(|replica| replica.led_partition_epoch()) == Some(partition.partition_epoch);
            if let Some(leader) = isr.iter().copied().find(knows).filter(|_| is_equal) {
                return leader;
            }
            sleep_ms(10).await;
        }
        panic!("the ISR does not become {isr:?}: {:?}", newest_image(&self.nodes).unwrap().topic_by_name(TOPIC));
    }

    /// Waits until all replicas are in sync, and compares their records.
    pub(super) async fn come_to_rest(&self) {
        wait_until_whole(&self.nodes).await;
        wait_for("equal replicas", async || replicas::are_at_rest(&self.nodes)).await;
        replicas::compare(&self.nodes, &Default::default()).await;
    }

    pub(super) fn counter(&self, node: usize, counter: Counter) -> u64 {
        self.observed(node).iter().map(|shard| shard.metrics.counter(counter)).sum()
    }

    pub(super) fn gauge(&self, node: usize, gauge: Gauge) -> i64 {
        self.observed(node).iter().map(|shard| shard.metrics.gauge(gauge)).sum()
    }

    fn observed(&self, node: usize) -> Vec<Rc<Shard>> {
        let shards = self.nodes.broker(node).unwrap().shards();
        shards.iter().for_each(|shard| in_one_turn(shard.partitions.observe()));
        shards
    }
}

/// The offset or the error of a response.
pub(super) fn produced(response: &ProduceResponse) -> Result<i64, ErrorCode> {
    let part = &response.responses[0].partition_responses[0];
    if part.error_code == 0 { Ok(part.base_offset) } else { Err(ErrorCode::from_code(part.error_code)) }
}
