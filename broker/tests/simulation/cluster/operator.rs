//! An operator who deletes records, moves partitions, elects leaders, changes topics and settings and asks questions, during the faults.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coreline_metadata::PartitionImage;
use coreline_metadata::node::{DECOMMISSION_KEY, DRAINED_KEY, VOTERS_KEY};
use coreline_storage::io::sim::Rng;
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    self, AlterPartitionReassignmentsRequest, BrokerId, DeleteRecordsRequest, DeleteTopicsRequest, ElectLeadersRequest,
};

use super::client::{Client, Network, OFFSETS_TOPIC, TIMEOUT, text};
use super::history::CheckResult;
use super::load::Load;
use super::member::GROUPS;
use super::nodes::Nodes;
use super::replicas::newest_image;
use super::shape::pick;

pub(super) const SHORT_LIVED: &str = "short-lived";
/// Lets a run see the wait of a deleted topic, and also its removal.
pub(super) const BRIEFLY_KEPT: (&str, &str) = ("file.delete.delay.ms", "1000");

/// Asks for an unclean election of partition 0, if it waits for one: no replica is eligible, and the disk of its last leader is gone.
pub(super) async fn give_up_lost_records(client: &mut Client<Nodes>, topic: &str) {
    let image = newest_image(&client.network);
    let partition = image.as_ref().and_then(|image| image.topic_by_name(topic)?.partition(0));
    let has_no_eligible = |partition: &PartitionImage| partition.elr.is_empty() || !partition.is_complete_among(partition.elr.to_vec());
    if partition.is_some_and(|partition| partition.isr.is_empty() && has_no_eligible(partition) && partition.last_leader.get() < 0) {
        elect_unclean(client, topic).await;
    }
}

/// Asks once for an unclean election of partition 0.
pub(super) async fn elect_unclean(client: &mut Client<Nodes>, topic: &str) {
    let partitions = vec![TopicPartitions::default().with_topic(text(topic).into()).with_partitions(vec![0])];
    let request = ElectLeadersRequest::default().with_election_type(1).with_topic_partitions(Some(partitions));
    let _ = client.call_any(2, &request, TIMEOUT).await;
}

/// Resource types of settings.
const OF_TOPIC: i8 = 2;
const OF_NODE: i8 = 4;

async fn set(client: &mut Client<Nodes>, address: &str, (kind, resource): (i8, &str), name: &str, value: &str) {
    tracing::info!("FAULT: {name} of {resource} becomes {value}");
    let config = AlterableConfig::default().with_name(text(name)).with_value(Some(text(value)));
    let resource = AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(resource)).with_configs(vec![config]);
    let _ = client.call(address, 1, &messages::IncrementalAlterConfigsRequest::default().with_resources(vec![resource]), TIMEOUT).await;
}

/// Asks once, through the node `via`, for the decommission of a node.
pub(super) async fn decommission(nodes: Nodes, via: usize, id: coreline_wire::ids::BrokerId) {
    set(&mut Client::new(&nodes), &nodes.addresses()[via], (OF_NODE, &id.to_string()), DECOMMISSION_KEY, "true").await;
}

/// Resumes the drained nodes while one is being decommissioned, because they take none of its replicas.
pub(super) async fn resume_for_decommission(client: &mut Client<Nodes>) {
    let Some(image) = newest_image(&client.network) else { return };
    let ids = || image.brokers().map(|node| node.id);
    if ids().any(|id| image.is_decommissioning(id)) {
        let address = client.network.addresses().swap_remove(0);
        for id in ids().filter(|id| image.is_drained(*id)) {
            set(client, &address, (OF_NODE, &id.to_string()), DRAINED_KEY, "false").await;
        }
    }
}

/// Asks once, through the node `via`, to move the first durable partition.
pub(super) async fn reassign(nodes: Nodes, via: usize, target: Vec<coreline_wire::ids::BrokerId>) {
    let target = target.into_iter().map(|id| id.get().into()).collect();
    send_move(&mut Client::new(&nodes), &nodes.addresses()[via], super::DURABLE, 0, Some(target)).await;
}

/// Begins a move, or cancels it.
async fn send_move(client: &mut Client<Nodes>, address: &str, topic: &str, partition: i32, target: Option<Vec<BrokerId>>) {
    tracing::info!(topic, partition, ?target, "FAULT: a move begins or is cancelled");
    let part = ReassignablePartition::default().with_partition_index(partition).with_replicas(target);
    let topic = ReassignableTopic::default().with_name(text(topic).into()).with_partitions(vec![part]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT.as_millis() as i32);
    let _ = client.call(address, 0, &request, TIMEOUT).await;
}

/// Sends a request that changes nothing that other clients rely on.
async fn ask(client: &mut Client<Nodes>, address: &str, topic: &str, rng: &mut Rng) {
    use messages::*;
    let groups = || GROUPS.map(|group| text(group).into()).to_vec();
    macro_rules! call {
        ($version:literal, $request:expr) => {
            drop(client.call(address, $version, &$request, TIMEOUT).await)
        };
    }
    match rng.below(11) {
        0 => call!(2, DescribeLogDirsRequest::default().with_topics(None)),
        1 => call!(0, ListPartitionReassignmentsRequest::default().with_topics(None)),
        2 => call!(1, DescribeClusterRequest::default()),
        3 => call!(0, DescribeTopicPartitionsRequest::default()),
        4 => call!(4, ListGroupsRequest::default()),
        5 => call!(5, DescribeGroupsRequest::default().with_groups(groups())),
        6 => call!(0, ConsumerGroupDescribeRequest::default().with_group_ids(groups())),
        7 => call!(2, DeleteGroupsRequest::default().with_groups_names(vec![text("unused").into()])),
        8 => {
            let topic = describe_producers_request::TopicRequest::default().with_name(text(topic).into()).with_partition_indexes(vec![0]);
            call!(0, DescribeProducersRequest::default().with_topics(vec![topic]));
        }
        9 => {
            let topic = describe_configs_request::DescribeConfigsResource::default().with_resource_name(text(topic));
            call!(4, DescribeConfigsRequest::default().with_resources(vec![topic.with_resource_type(OF_TOPIC)]));
        }
        _ => {
            use alter_client_quotas_request::{EntityData, EntryData, OpData};
            let entity = EntityData::default().with_entity_type(text("client-id")).with_entity_name(Some(text("unused")));
            let rate = OpData::default().with_key(text("producer_byte_rate")).with_value((1 + rng.below(1000)) as f64);
            call!(
                1,
                AlterClientQuotasRequest::default().with_entries(vec![EntryData::default().with_entity(vec![entity]).with_ops(vec![rate])])
            );
        }
    }
}

/// Runs until the producers end. Any of the requests may fail.
pub(super) async fn operate(nodes: Nodes, load: Arc<Load>, pause: Duration, seed: u64) -> CheckResult {
    let (mut rng, mut client) = (Rng::new(seed), Client::new(&nodes));
    let timeout_ms = TIMEOUT.as_millis() as i32;
    loop {
        nodes.sleep(Duration::from_millis(rng.below(pause.as_millis() as u64))).await;
        let address = nodes.addresses().swap_remove(rng.below(nodes.all().len() as u64) as usize);
        let metadata = client.metadata(&address).await;
        if load.is_written.load(Ordering::Relaxed) {
            return Ok(());
        }
        let Ok(metadata) = metadata else { continue };
        let partition = rng.below(load.partitions as u64) as i32;
        let has_topic = metadata.topics.iter().any(|topic| topic.name.as_ref().is_some_and(|name| name.as_str() == SHORT_LIVED));
        nodes.count("admin requests");
        match rng.below(12) {
            0 | 1 => {
                let Ok((leader, _)) = client.leader(load.topic, partition) else { continue };
                let end = load.history().end(partition);
                let before = load.history().delete_before(partition, rng.below(2 * end as u64 + 1) as i64);
                let part = DeleteRecordsPartition::default().with_partition_index(partition).with_offset(before);
                let topic = DeleteRecordsTopic::default().with_name(text(load.topic).into()).with_partitions(vec![part]);
                let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(timeout_ms);
                let _ = client.call(&leader, 2, &request, TIMEOUT).await;
            }
            2..=5 if metadata.brokers.len() >= 3 => {
                let mut brokers: Vec<BrokerId> = metadata.brokers.iter().map(|broker| broker.node_id).collect();
                let (topic, partition, replicas) = match rng.percent(75) {
                    true => (load.topic, partition, pick(&mut rng, &[2, 3, 3, 4]).min(brokers.len())),
                    false => (OFFSETS_TOPIC, 0, 3),
                };
                let target: Vec<BrokerId> = (0..replicas).map(|_| brokers.swap_remove(rng.below(brokers.len() as u64) as usize)).collect();
                send_move(&mut client, &address, topic, partition, Some(target).filter(|_| rng.percent(85))).await;
            }
            6 => {
                let request = ElectLeadersRequest::default().with_topic_partitions(None).with_timeout_ms(timeout_ms);
                let _ = client.call(&address, 2, &request, TIMEOUT).await;
            }
            7 => set(&mut client, &address, (OF_TOPIC, load.topic), "min.insync.replicas", pick(&mut rng, &["2", "3"])).await,
            8 if metadata.brokers.len() >= 5 && rng.percent(60) => {
                set(&mut client, &address, (OF_NODE, ""), VOTERS_KEY, pick(&mut rng, &["5", "5", "3"])).await
            }
            8 => {
                set(&mut client, &address, (OF_NODE, &(1 + rng.below(3)).to_string()), DRAINED_KEY, pick(&mut rng, &["true", "false"]))
                    .await
            }
            9 => ask(&mut client, &address, load.topic, &mut rng).await,
            10 if has_topic => {
                let topic = CreatePartitionsTopic::default().with_name(text(SHORT_LIVED).into()).with_count(2).with_assignments(None);
                let request = messages::CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(timeout_ms);
                let _ = client.call(&address, 2, &request, TIMEOUT).await;
            }
            _ if has_topic => {
                let request = DeleteTopicsRequest::default().with_topic_names(vec![text(SHORT_LIVED).into()]).with_timeout_ms(timeout_ms);
                let _ = client.call(&address, 5, &request, TIMEOUT).await;
            }
            _ => drop(client.create_topic(SHORT_LIVED, 1, 3, &[BRIEFLY_KEPT]).await),
        }
    }
}
