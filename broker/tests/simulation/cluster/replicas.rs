//! The replicas inside the simulated nodes, and their comparison when the cluster is at rest.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use coreline_broker::metadata::{MetadataImage, PartitionImage};
use coreline_broker::partition::Partition;
use coreline_storage::io::SimDisk;
use coreline_storage::log::ReadSpan;
use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::{Batches, Records};

use super::client::OFFSETS_TOPIC;
use super::history::Verdict;
use super::nodes::Nodes;

/// One copy of a partition.
pub(super) struct Replica {
    pub(super) node_id: BrokerId,
    pub(super) partition: Rc<Partition<SimDisk>>,
    /// The partition in the image of its shard.
    pub(super) image: Option<PartitionImage>,
}

/// The replicas of a node that has become ready.
pub(super) fn replicas(nodes: &Nodes, node: usize) -> Vec<Replica> {
    let Some(broker) = nodes.broker(node) else { return Vec::new() };
    let mut all = Vec::new();
    for (shard, partitions) in broker.shards().into_iter().zip(broker.partitions()) {
        let (node_id, image) = (shard.node_id(), shard.image());
        all.extend(partitions.into_iter().map(|partition| Replica { node_id, image: image.partition(partition.id).cloned(), partition }));
    }
    all.sort_by_key(|replica| replica.partition.id);
    all
}

/// The newest image of any node that is ready.
pub(super) fn newest_image(nodes: &Nodes) -> Option<Arc<MetadataImage>> {
    nodes.all().filter_map(|node| Some(nodes.broker(node)?.shards()[0].image())).max_by_key(|image| image.position.index)
}

fn by_partition(nodes: &Nodes) -> BTreeMap<TopicPartition, Vec<Replica>> {
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    nodes.all().flat_map(|node| replicas(nodes, node)).for_each(|replica| all.entry(replica.partition.id).or_default().push(replica));
    all
}

/// Checks that exactly the assigned nodes have each partition, that no move is open, and that all replicas end at one high watermark.
pub(super) fn are_at_rest(nodes: &Nodes) -> Verdict {
    let (image, mut all) = (newest_image(nodes).ok_or("no node is ready")?, by_partition(nodes));
    for (id, partition) in image.partitions() {
        let replicas = all.remove(&id).unwrap_or_default();
        let ends = |replica: &Replica| (replica.partition.high_watermark.get(), replica.partition.log.log_end_offset());
        let found: Vec<_> = replicas.iter().map(|replica| (replica.node_id, ends(replica))).collect();
        let is_equal =
            found.iter().all(|(id, (watermark, end))| partition.replicas.contains(id) && watermark == end && *end == found[0].1.1);
        if !is_equal || found.len() != partition.replicas.len() || !partition.adding.is_empty() || !partition.removing.is_empty() {
            return Err(format!("{:?}-{}: {partition:?}, high watermarks and ends: {found:?}", image.topic_name(id.topic), id.partition));
        }
    }
    all.keys().next().map_or(Ok(()), |id| Err(format!("the deleted partition {id} is still open")))
}

/// Checks that the first replica of each partition leads it.
pub(super) fn are_led_by_preferred(nodes: &Nodes) -> Verdict {
    let image = newest_image(nodes).ok_or("no node is ready")?;
    let other = image.partitions().find(|(_, partition)| partition.leader != partition.replicas[0]);
    other.map_or(Ok(()), |(id, partition)| Err(format!("{id}: {partition:?}")))
}

/// Leader epoch, key and value of a record.
type Stored = (i32, Option<Bytes>, Option<Bytes>);

async fn read(partition: &Partition<SimDisk>) -> BTreeMap<i64, Stored> {
    let (log, mut records) = (&partition.log, BTreeMap::new());
    let (mut next, end) = (log.log_start_offset(), log.log_end_offset());
    while next < end {
        let plan = log.read(next, 1 << 20, end, true).await.unwrap_or_else(|error| panic!("{partition:?} at {next}: {error}"));
        assert!(plan.next_offset > next, "{partition:?} has nothing at {next}");
        let mut bytes = BytesMut::new();
        for span in &plan.spans {
            let ReadSpan::Memory(part) = span else { panic!("the simulation has no sendfile") };
            bytes.extend_from_slice(part);
        }
        for (header, batch) in Batches::new(bytes.freeze()).map(Result::unwrap) {
            for record in Records::new(&batch.bytes()[HEADER_BYTES..], header.record_count).unwrap().map(Result::unwrap) {
                let stored =
                    (header.partition_leader_epoch, record.key.map(Bytes::copy_from_slice), record.value.map(Bytes::copy_from_slice));
                records.insert(header.base_offset + i64::from(record.offset_delta), stored);
            }
        }
        next = plan.next_offset;
    }
    records
}

/// Compares the logs of all replicas record by record. Of compacted logs, the last record of each key counts.
pub(super) async fn compare(nodes: &Nodes) {
    for replicas in by_partition(nodes).into_values() {
        let start = replicas.iter().map(|replica| replica.partition.log.log_start_offset().get()).max().unwrap_or(0);
        let mut logs = Vec::new();
        for replica in &replicas {
            let mut log = read(&replica.partition).await.split_off(&start);
            if *replica.partition.topic == *OFFSETS_TOPIC {
                let last: BTreeMap<_, _> = log.iter().map(|(offset, (_, key, _))| (key.clone(), *offset)).collect();
                log.retain(|offset, (_, key, _)| last[key] == *offset);
            }
            logs.push(log);
        }
        for (replica, log) in replicas.iter().zip(&logs).skip(1) {
            let differs = log.keys().chain(logs[0].keys()).find(|offset| log.get(offset) != logs[0].get(offset));
            assert_eq!(
                differs, None,
                "{:?}: nodes {} and {} differ at this offset",
                replica.partition, replicas[0].node_id, replica.node_id
            );
        }
    }
}
