//! `Probe`: tries whether a partition takes a write and serves all that was acknowledged. Callers: `health.rs`, `liveness.rs`.
//!
//! The partitions of the coordinators are written through them, with a committed offset or a new producer epoch.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use coreline_coordinator::partition::partition_of;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::shard::share::admin;
use coreline_metadata::image::{SHARE_STATE_TOPIC, TRANSACTION_STATE_TOPIC};
use coreline_wire::TopicPartition;
use coreline_wire::record::BatchBuilder;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{InitProducerIdRequest, OffsetCommitRequest, ProduceRequest};

use super::DURABLE;
use super::client::{Client, Failed, Network, OFFSETS_TOPIC, TIMEOUT, checked, text};
use super::history::{CheckResult, value};
use super::load::Load;
use super::nodes::Nodes;
use super::replicas::newest_image;
use super::requests::EARLIEST;
use super::share_load::on_node;

/// The key of its records.
pub(super) const KEY: &[u8] = b"probe";

#[derive(Clone)]
pub(super) struct Probe {
    pub(super) nodes: Nodes,
    loads: [Arc<Load>; 2],
    /// Each record is sent once, and counts in the history as the only one of its producer.
    next_producer: Rc<Cell<u32>>,
    reads: bool,
}

/// The partitions that have not passed yet, each with its name and last failure.
pub(super) type Open = Vec<(TopicPartition, String)>;

impl Probe {
    pub(super) fn new(nodes: &Nodes, loads: [&Arc<Load>; 2]) -> Probe {
        Probe { nodes: nodes.clone(), loads: loads.map(Arc::clone), next_producer: Rc::new(Cell::new(1_000)), reads: true }
    }

    /// A probe that passes with the acknowledgement of its write.
    pub(super) fn of_writes(&self) -> Probe {
        Probe { reads: false, ..self.clone() }
    }

    pub(super) fn all_partitions(&self) -> Open {
        newest_image(&self.nodes).map_or_else(Vec::new, |image| image.partitions().map(|(id, _)| (id, String::new())).collect())
    }

    /// Tries the open partitions once, with the routes that the node `via` gives. It ends at the first that fails, after a pause.
    pub(super) async fn attempt(&self, client: &mut Client<Nodes>, via: usize, open: &mut Open) {
        let _ = client.metadata(&self.nodes.addresses()[via]).await;
        while let Some((id, failure)) = open.last_mut() {
            let Some(image) = newest_image(&self.nodes) else { return self.nodes.sleep(Nodes::BACK_OFF).await };
            if let Some(topic) = image.topic(id.topic)
                && let Err(failed) = self.try_partition(client, &topic.name, id.partition, topic.partitions.len() as i32).await
            {
                *failure = format!("{}-{}: {failed:?}, {:?}", topic.name, id.partition, image.partition(*id));
                return self.nodes.sleep(Nodes::BACK_OFF).await;
            }
            open.pop();
        }
    }

    async fn try_partition(&self, client: &mut Client<Nodes>, topic: &str, partition: i32, partitions: i32) -> Result<(), Failed> {
        let (leader, _) = client.leader(topic, partition)?;
        let id = || text(&(0..1_000).map(|n| format!("probe-{n}")).find(|id| partition_of(id, partitions) == partition).unwrap());
        match topic {
            OFFSETS_TOPIC => {
                let partitions = vec![OffsetCommitRequestPartition::default()];
                let topics = vec![OffsetCommitRequestTopic::default().with_name(text(DURABLE).into()).with_partitions(partitions)];
                let request = OffsetCommitRequest::default().with_group_id(id().into()).with_topics(topics);
                checked(client.call(&leader, 7, &request, TIMEOUT).await?.topics[0].partitions[0].error_code)
            }
            TRANSACTION_STATE_TOPIC => {
                let request = InitProducerIdRequest::default().with_transactional_id(Some(id().into())).with_transaction_timeout_ms(1_000);
                checked(client.call(&leader, 4, &request, TIMEOUT).await?.error_code)
            }
            // It has one partition, and only brokers write to it.
            SHARE_STATE_TOPIC => {
                let node = self.nodes.addresses().iter().position(|address| *address == leader).unwrap();
                let write = on_node(&self.nodes, node, async |shard| admin::delete(&shard, "probe", &[Default::default()]).await[0]);
                checked(clock::within(TIMEOUT, write).await.flatten().ok_or(Failed::TimedOut)?.code())
            }
            _ => self.write_and_read(client, &leader, topic, partition).await,
        }
    }

    /// A topic with a history is read from its start and compared with that. Of the others, the new record is read.
    async fn write_and_read(&self, client: &mut Client<Nodes>, leader: &str, topic: &str, partition: i32) -> Result<(), Failed> {
        let load = self.loads.iter().find(|load| load.topic == topic);
        let end = load.map_or(0, |load| load.history().end(partition));
        let (record, mut batch) = (value((self.next_producer.replace(self.next_producer.get() + 1), 0), 0), BatchBuilder::new());
        batch.push(coreline_dataplane::time::now_ms(), Some(KEY), Some(&record), &[]);
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch.build().unwrap()));
        let data = TopicProduceData::default().with_name(text(topic).into()).with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(TIMEOUT.as_millis() as i32).with_topic_data(vec![data]);
        let written = client.call(leader, 9, &request, TIMEOUT).await?.responses.remove(0).partition_responses.remove(0);
        checked(written.error_code)?;
        let (offset, keep) =
            (written.base_offset, |verdict: CheckResult| verdict.unwrap_or_else(|broken| panic!("topic {topic}: {broken}")));
        let Some(load) = load else {
            return if !self.reads || client.fetch(topic, partition, offset).await?.high_watermark > offset {
                Ok(())
            } else {
                Err(Failed::Closed)
            };
        };
        keep(load.history().latest(partition, end, offset));
        keep(load.history().read(partition, offset, offset + 1, &[(offset, record.into())]));
        if !self.reads {
            return Ok(());
        }
        let mut next = client.offset_of(topic, partition, EARLIEST).await?;
        keep(load.history().start(partition, next));
        while next <= offset {
            let fetched = client.fetch(topic, partition, next).await?;
            keep(load.history().read(partition, next, fetched.high_watermark, &fetched.records));
            next = fetched.records.last().ok_or(Failed::Closed)?.0 + 1;
        }
        Ok(())
    }
}
