//! An operator who deletes old records, moves partitions, elects leaders, and creates and deletes a topic, whatever faults there are.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coreline_storage::io::sim::Rng;
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, DeleteRecordsRequest, DeleteTopicsRequest, ElectLeadersRequest,
};

use super::client::{Client, Network, OFFSETS_TOPIC, TIMEOUT, text};
use super::history::Verdict;
use super::load::Load;
use super::nodes::Nodes;
use super::replicas::newest_image;

const SHORT_LIVED: &str = "short-lived";

/// Asks for an unclean election of partition 0, if it waits for one: no replica is eligible, and the disk of its last leader is gone.
pub(super) async fn give_up_lost_records(client: &mut Client<Nodes>, topic: &str) {
    let image = newest_image(&client.network);
    let partition = image.as_ref().and_then(|image| image.topic_by_name(topic)?.partition(0));
    if partition.is_some_and(|partition| partition.isr.is_empty() && partition.elr.is_empty() && partition.last_leader.get() < 0) {
        let partitions = vec![TopicPartitions::default().with_topic(text(topic).into()).with_partitions(vec![0])];
        let request = ElectLeadersRequest::default().with_election_type(1).with_topic_partitions(Some(partitions));
        let _ = client.call_any(2, &request, TIMEOUT).await;
    }
}

/// Runs until the producers end. Any of the requests may fail.
pub(super) async fn operate(nodes: Nodes, load: Arc<Load>, seed: u64) -> Verdict {
    let (mut rng, mut client) = (Rng::new(seed), Client::new(&nodes));
    let timeout_ms = TIMEOUT.as_millis() as i32;
    loop {
        nodes.sleep(Duration::from_millis(rng.below(3_000))).await;
        let address = nodes.addresses().swap_remove(rng.below(nodes.all().len() as u64) as usize);
        let metadata = client.metadata(&address).await;
        if load.is_written.load(Ordering::Relaxed) {
            return Ok(());
        }
        let Ok(metadata) = metadata else { continue };
        let partition = rng.below(load.partitions as u64) as i32;
        match rng.below(6) {
            0 | 1 => {
                let Ok((leader, _)) = client.leader(load.topic, partition) else { continue };
                let end = load.history().end(partition);
                let before = load.history().delete_before(partition, rng.below(2 * end as u64 + 1) as i64);
                let part = DeleteRecordsPartition::default().with_partition_index(partition).with_offset(before);
                let topic = DeleteRecordsTopic::default().with_name(text(load.topic).into()).with_partitions(vec![part]);
                let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(timeout_ms);
                let _ = client.call(&leader, 2, &request, TIMEOUT).await;
            }
            2 | 3 if metadata.brokers.len() >= 3 => {
                let mut brokers: Vec<BrokerId> = metadata.brokers.iter().map(|broker| broker.node_id).collect();
                let target: Vec<BrokerId> = (0..3).map(|_| brokers.swap_remove(rng.below(brokers.len() as u64) as usize)).collect();
                let (topic, partition) = if rng.percent(70) { (load.topic, partition) } else { (OFFSETS_TOPIC, partition % 2) };
                let target = Some(target).filter(|_| rng.percent(85));
                tracing::info!(topic, partition, ?target, "FAULT: a move begins or is cancelled");
                let part = ReassignablePartition::default().with_partition_index(partition).with_replicas(target);
                let topic = ReassignableTopic::default().with_name(text(topic).into()).with_partitions(vec![part]);
                let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]).with_timeout_ms(timeout_ms);
                let _ = client.call(&address, 0, &request, TIMEOUT).await;
            }
            4 => {
                let request = ElectLeadersRequest::default().with_topic_partitions(None).with_timeout_ms(timeout_ms);
                let _ = client.call(&address, 2, &request, TIMEOUT).await;
            }
            _ if metadata.topics.iter().any(|topic| topic.name.as_ref().is_some_and(|name| name.as_str() == SHORT_LIVED)) => {
                let request = DeleteTopicsRequest::default().with_topic_names(vec![text(SHORT_LIVED).into()]).with_timeout_ms(timeout_ms);
                let _ = client.call(&address, 5, &request, TIMEOUT).await;
            }
            _ => drop(client.create_topic(SHORT_LIVED, 2, 3, &[]).await),
        }
    }
}
