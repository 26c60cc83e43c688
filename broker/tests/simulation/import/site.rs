//! `Machines`: one or three nodes and a client of them. The power is cut when a step is requested for the first time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use coreline_broker::start::simulated::{Main, SimulatedBroker};
use coreline_dataplane::peer::memory::MemoryNetwork;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::{self, spawn_on};
use coreline_metadata::MetadataImage;
use coreline_metadata::config::Config;
use coreline_storage::io::SimDisk;
use coreline_storage::io::sim::{CrashMode, Rng};
use coreline_transfer::shrink::{Fault, GroupOffsets, Offset, Plan, Site};
use coreline_wire::message::import::{self, Append, AppendResponse, Control, ControlResponse, Imports, LogState, Part, Refusal, Run};
use coreline_wire::{ApiKey, ErrorCode, header};
use futures_util::future::join_all;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    FetchRequest, FetchResponse, FindCoordinatorRequest, OffsetCommitRequest, OffsetFetchRequest, ProduceRequest,
};
use kafka_protocol::protocol::{Decodable, Request, StrBytes};

use crate::connection::Connection;

pub(super) const TOPIC: &str = "orders";
pub(super) const GROUPS: [&str; 2] = ["level", "behind"];
const PATIENCE: Duration = Duration::from_secs(120);

pub(super) struct Machines {
    pub(super) rng: Rng,
    pub(super) counts: BTreeMap<&'static str, u64>,
    pub(super) client_id: &'static str,
    /// The steps at which the power was cut.
    pub(super) steps: BTreeSet<String>,
    /// The clients of the topic do not stop once this many checks have passed.
    pub(super) quiet_checks: u32,
    pub(super) disks: Vec<SimDisk>,
    network: MemoryNetwork,
    nodes: Vec<Option<(SimulatedBroker, Main)>>,
}

pub(super) fn text<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.to_owned()).into()
}

pub(super) fn checked(code: i16) -> Result<(), Fault> {
    if code == 0 { Ok(()) } else { Err(Fault::of("the broker answers", ErrorCode::from_code(code).into())) }
}

impl Machines {
    pub(super) async fn new(seed: u64, count: u64) -> Machines {
        let mut machines = Machines {
            rng: Rng::new(seed),
            counts: BTreeMap::new(),
            client_id: import::CLIENT_ID,
            steps: BTreeSet::new(),
            quiet_checks: u32::MAX,
            disks: (0..count).map(|node| SimDisk::new(seed * 3 + node)).collect(),
            network: MemoryNetwork::new(Duration::from_micros(200)),
            nodes: (0..count).map(|_| None).collect(),
        };
        machines.start().await;
        machines
    }

    /// Starts the nodes that are down.
    pub(super) async fn start(&mut self) {
        let (down, is_alone) = (Vec::from_iter((0..self.nodes.len()).filter(|i| self.nodes[*i].is_none())), self.nodes.len() == 1);
        let starts = Vec::from_iter(down.iter().map(|i| {
            let (host, id) = (format!("listeners=a{i}:9092"), format!("node.id={}", i + 1));
            let own =
                ["transaction.state.log.num.partitions=1", "transaction.max.timeout.ms=1000", "cluster.founding.id=source", &host, &id];
            let config =
                Config::with(&[crate::world::SETTINGS, &own, &["cluster.join=a0,a1,a2"][usize::from(is_alone)..]].concat()).unwrap();
            let (disk, network, boot_id) = (self.disks[*i].clone(), self.network.clone(), u128::from(self.rng.next_u64()).to_le_bytes());
            *self.counts.entry("starts").or_default() += 1;
            spawn_on(*i as u32 + 1, async move {
                if is_alone {
                    return SimulatedBroker::start(config, &disk, 2).await;
                }
                let (broker, mut main) = SimulatedBroker::start_node(config, &disk, 1, &network, boot_id).await?;
                broker.ready(&mut main).await.map(|()| (broker, main))
            })
        }));
        let started = clock::within(PATIENCE, join_all(starts)).await.expect("the nodes get ready");
        down.iter().zip(started).for_each(|(i, node)| self.nodes[*i] = Some(node.unwrap().unwrap()));
    }

    pub(super) fn cut_power(&mut self, i: usize) {
        if self.nodes[i].take().is_some() {
            simulation::kill(i as u32 + 1);
            self.disks[i] = self.disks[i].crash(self.rng.next_u64(), CrashMode::Mixed);
        }
    }

    /// The newest image of any node.
    pub(super) fn image(&self) -> Arc<MetadataImage> {
        self.nodes.iter().flatten().map(|node| node.0.shards()[0].image()).max_by_key(|image| image.position.index).unwrap()
    }

    pub(super) fn leader(&self, partition: i32) -> i32 {
        self.image().topic_by_name(TOPIC).and_then(|topic| topic.partition(partition)).map_or(-1, |partition| partition.leader.get())
    }

    pub(super) fn any(&mut self) -> i32 {
        1 + self.rng.below(self.nodes.len() as u64) as i32
    }

    /// Repeats a step until it succeeds. A node that is down stays so for some tries.
    pub(super) async fn persist<T>(&mut self, mut step: impl AsyncFnMut(&mut Machines) -> Result<T, Fault>) -> T {
        let mut last = String::new();
        for _ in 0..1_000 {
            match step(self).await {
                Ok(done) => return done,
                Err(Fault::Passing(why)) => last = why,
                Err(Fault::Lasting(why)) => panic!("{why}"),
            }
            tracing::info!("trying again: {last}");
            clock::sleep(Duration::from_millis(200)).await;
            if self.rng.percent(20) {
                self.start().await;
            }
        }
        panic!("no progress: {last}")
    }

    async fn exchange(&mut self, node: i32, (api, version): (ApiKey, i16), body: &[u8], step: Option<String>) -> Result<Bytes, Fault> {
        let lost = || Fault::Passing(format!("no answer to {api} from node {node}"));
        let (broker, _) = self.nodes.get((node - 1) as usize).and_then(Option::as_ref).ok_or_else(lost)?;
        let (mut connection, mut frame) = (Connection::new(broker.connect(self.rng.below(2) as usize)), BytesMut::new());
        header::encode_request(&mut frame, api, version, 1, Some(self.client_id));
        frame.extend_from_slice(body);
        let step = step.filter(|step| self.steps.insert(step.clone()));
        // Before the request has any effect, in the middle of it, or at the moment of its answer.
        let scale = 100 << self.rng.below(11);
        let limit = if step.is_some() { Duration::from_micros(self.rng.below(scale)) } else { PATIENCE };
        let answer = clock::within(limit, connection.exchange(&frame)).await.flatten();
        if let Some(step) = step {
            *self.counts.entry(if answer.is_some() { "cuts after a step" } else { "cuts within a step" }).or_default() += 1;
            let victim = [0, node, node, self.any()][self.rng.below(4) as usize];
            tracing::info!(step, victim, "the power is cut");
            (0..self.nodes.len()).filter(|i| victim == 0 || victim == *i as i32 + 1).for_each(|i| self.cut_power(i));
            if self.nodes.iter().flatten().count() < 2 {
                self.start().await;
            }
        }
        *self.counts.entry("answers").or_default() += u64::from(answer.is_some());
        Ok(header::decode_response(&answer.ok_or_else(lost)?, api, version).unwrap().1)
    }

    pub(super) async fn call<R: Request>(
        &mut self,
        node: i32,
        version: i16,
        request: R,
        step: Option<String>,
    ) -> Result<R::Response, Fault> {
        let mut body = BytesMut::new();
        request.encode(&mut body, version).unwrap();
        let mut answer = self.exchange(node, (ApiKey::from_code(R::KEY).unwrap(), version), &body, step).await?;
        Ok(R::Response::decode(&mut answer, version).unwrap())
    }

    async fn control_at(&mut self, node: i32, control: &Control) -> Result<Imports, Fault> {
        let step = (*control != Control::List).then(|| format!("{control:?}").chars().take_while(char::is_ascii_alphabetic).collect());
        let answer = self.exchange(node, (ApiKey::ImportControl, 0), &import::encode(control), step).await?;
        import::decode::<ControlResponse>(&answer).unwrap().map_err(|refusal| Fault::of("ImportControl", refusal))
    }

    pub(super) async fn coordinator(&mut self, key: &str, key_type: i8) -> Result<i32, Fault> {
        let node = self.any();
        let found = self.call(node, 3, FindCoordinatorRequest::default().with_key(text(key)).with_key_type(key_type), None).await?;
        checked(found.error_code).map(|()| *found.node_id)
    }

    /// Returns the base offset.
    pub(super) async fn produce(&mut self, partition: i32, batch: Bytes) -> Result<i64, Fault> {
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch));
        let topic = TopicProduceData::default().with_name(text(TOPIC)).with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(5_000).with_topic_data(vec![topic]);
        let answer = self.call(self.leader(partition), 9, request, None).await?.responses.remove(0).partition_responses.remove(0);
        checked(answer.error_code).map(|()| answer.base_offset)
    }
}

impl Site for Machines {
    async fn control(&mut self, control: Control) -> Result<Imports, Fault> {
        let node = self.any();
        self.control_at(node, &control).await
    }

    async fn control_all(&mut self, control: Control) -> Result<(), Fault> {
        self.control(control.clone()).await?;
        for node in self.image().live_brokers() {
            self.control_at(node.id.get(), &control).await?;
        }
        Ok(())
    }

    async fn append(&mut self, node: i32, run: Run, parts: Vec<Part>) -> Result<Vec<Result<LogState, Refusal>>, Fault> {
        let step = parts[0].expected_end.map(|end| format!("append to {} at {end}", parts[0].partition.partition));
        if step.is_some() {
            let produced = self.produce(0, super::source::lone_record(-1, "late")).await;
            assert!(matches!(produced, Err(Fault::Passing(_))), "a producer of a closed topic gets {produced:?}");
        }
        let answer =
            self.exchange(node, (ApiKey::ImportAppend, 0), &Append { run, timeout_ms: 5_000, parts }.encode().concat(), step).await?;
        Ok(import::decode::<AppendResponse>(&answer).unwrap().unwrap())
    }

    async fn fetch(&mut self, node: i32, request: FetchRequest) -> Result<FetchResponse, Fault> {
        self.call(node, 12, request, None).await
    }

    async fn check_clients(&mut self) -> Result<(), Fault> {
        self.quiet_checks = self.quiet_checks.checked_sub(1).ok_or_else(|| Fault::Lasting("a consumer runs".into()))?;
        Ok(())
    }

    async fn groups(&mut self) -> Result<Vec<GroupOffsets>, Fault> {
        let mut all = Vec::new();
        for name in GROUPS {
            let node = self.coordinator(name, 0).await?;
            let answer = self.call(node, 5, OffsetFetchRequest::default().with_group_id(text(name)).with_topics(None), None).await?;
            checked(answer.error_code)?;
            let offsets = answer
                .topics
                .into_iter()
                .flat_map(|topic| topic.partitions)
                .map(|p| (p.partition_index, Offset::committed(p.committed_offset, p.committed_leader_epoch, String::new())));
            all.push(GroupOffsets { name: name.into(), is_share: false, offsets: offsets.collect() });
        }
        Ok(all)
    }

    async fn commit(&mut self, group: GroupOffsets) -> Result<(), Fault> {
        let partitions = group.offsets.iter().map(|(index, at)| {
            let partition = OffsetCommitRequestPartition::default().with_partition_index(*index);
            partition.with_committed_offset(at.offset).with_committed_leader_epoch(at.leader_epoch)
        });
        let topic = OffsetCommitRequestTopic::default().with_name(text(TOPIC)).with_partitions(partitions.collect());
        let request = OffsetCommitRequest::default().with_group_id(text(&group.name)).with_topics(vec![topic]);
        let node = self.coordinator(&group.name, 0).await?;
        self.call(node, 7, request, Some(group.name)).await?.topics[0].partitions.iter().try_for_each(|p| checked(p.error_code))
    }

    fn progress(&mut self, _: &Plan, _: &[i64]) {}
}
