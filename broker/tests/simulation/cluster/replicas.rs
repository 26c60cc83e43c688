//! The replicas inside the simulated nodes, and their comparison when the cluster is at rest.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use coreline_dataplane::metrics::Gauge;
use coreline_dataplane::partition::Partition;
use coreline_metadata::MetadataImage;
use coreline_storage::data_dir::DataDir;
use coreline_storage::io::SimDisk;
use coreline_storage::log::ReadSpan;
use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, Offset};
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::{Batches, Records};

use super::history::CheckResult;
use super::keys::{self, Fates};
use super::nodes::{Nodes, State};

/// One copy of a partition.
pub(super) struct Replica {
    pub(super) node_id: BrokerId,
    pub(super) partition: Rc<Partition<SimDisk>>,
}

/// The replicas that a node has opened.
pub(super) fn replicas(nodes: &Nodes, node: usize) -> Vec<Replica> {
    let Some((broker, node_id)) = nodes.broker(node).zip(nodes.id(node)) else { return Vec::new() };
    broker.cores().flat_map(|core| core.partitions.all()).map(|partition| Replica { node_id, partition }).collect()
}

/// The newest image of any node.
pub(super) fn newest_image(nodes: &Nodes) -> Option<Arc<MetadataImage>> {
    nodes.all().filter_map(|node| Some(nodes.broker(node)?.cores().next()?.shard.image())).max_by_key(|image| image.position.index)
}

/// Checks that all nodes are ready and stay, and that all replicas are in sync.
pub(super) fn are_in_sync(nodes: &Nodes) -> CheckResult {
    if let Some(node) = nodes.all().find(|node| nodes.state(*node) != State::Ready) {
        return Err(format!("n{} is {:?}", node + 1, nodes.state(node)));
    }
    let image = newest_image(nodes).ok_or("no node is ready")?;
    if let Some(id) = nodes.all().filter_map(|node| nodes.id(node)).find(|id| image.is_decommissioning(*id) || !image.is_active(*id)) {
        return Err(format!("node {id} is fenced or being decommissioned"));
    }
    let behind = image.partitions().find(|(_, partition)| partition.isr.len() < partition.replicas.len());
    behind.map_or(Ok(()), |(id, partition)| Err(format!("{:?}-{}: {partition:?}", image.topic_name(id.topic), id.partition)))
}

/// Checks that no node has files of a partition that it has not opened, or a connection of the clients, which have all ended.
pub(super) async fn hold_nothing_else(nodes: &Nodes) -> CheckResult {
    for node in nodes.all() {
        let stored = DataDir::new("/data").list_partitions(&nodes.disk(node)).await.map_err(|error| error.to_string())?;
        let open = replicas(nodes, node);
        if let Some(id) = stored.iter().find(|id| open.iter().all(|replica| replica.partition.id != **id)) {
            return Err(format!("n{} still has files of {id}", node + 1));
        }
        for shard in nodes.broker(node).iter().flat_map(|broker| broker.shards()) {
            if shard.metrics.gauge(Gauge::Connections) > 0 {
                return Err(format!("n{} still has a connection of a client", node + 1));
            }
        }
    }
    Ok(())
}

fn by_partition(nodes: &Nodes) -> BTreeMap<TopicPartition, Vec<Replica>> {
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    nodes.all().flat_map(|node| replicas(nodes, node)).for_each(|replica| all.entry(replica.partition.id).or_default().push(replica));
    all
}

/// Checks that exactly the assigned nodes have each partition, that no move is open, and that all replicas end at one high watermark.
pub(super) fn are_at_rest(nodes: &Nodes) -> CheckResult {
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

/// Checks that the first replica of each partition leads it, unless its node is drained.
pub(super) fn are_led_by_preferred(nodes: &Nodes) -> CheckResult {
    let image = newest_image(nodes).ok_or("no node is ready")?;
    let other =
        image.partitions().find(|(_, partition)| partition.leader != partition.replicas[0] && !image.is_drained(partition.replicas[0]));
    other.map_or(Ok(()), |(id, partition)| Err(format!("{id}: {partition:?}")))
}

/// Leader epoch, key and value of a record.
type Stored = (i32, Option<Bytes>, Option<Bytes>);

/// Of a compacted log without markers and aborted records, which each replica removes in its own time.
async fn read(partition: &Partition<SimDisk>, end: Offset) -> BTreeMap<i64, Stored> {
    let (log, mut records) = (&partition.log, BTreeMap::new());
    let (is_compacted, mut open) = (partition.config().log.cleanup_policy.compact, BTreeMap::<i64, Vec<i64>>::new());
    let mut next = log.log_start_offset();
    while next < end {
        let plan = log.read(next, 1 << 20, end, true).await.unwrap_or_else(|error| panic!("{partition:?} at {next}: {error}"));
        assert!(plan.next_offset > next, "{partition:?} has nothing at {next}");
        let mut bytes = BytesMut::new();
        for span in &plan.spans {
            let ReadSpan::Memory(part) = span else { panic!("the simulation has no sendfile") };
            bytes.extend_from_slice(part);
        }
        for (header, batch) in Batches::new(bytes.freeze()).map(Result::unwrap) {
            if is_compacted && header.attributes.is_control() {
                let is_abort = EndTransactionMarker::of_batch(&header, batch.bytes()).is_some_and(|marker| !marker.committed);
                open.remove(&header.producer_id).into_iter().flatten().filter(|_| is_abort).for_each(|offset| _ = records.remove(&offset));
                continue;
            }
            if header.attributes.is_transactional() {
                open.entry(header.producer_id).or_default().extend(header.base_offset..header.next_offset());
            }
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

/// Compares the logs of all replicas record by record. Of compacted logs, the last value of each key counts.
pub(super) async fn compare(nodes: &Nodes, fates: &Fates) {
    for replicas in by_partition(nodes).into_values() {
        let (is_keyed, is_compacted) =
            (*replicas[0].partition.topic == *keys::TOPIC, replicas[0].partition.config().log.cleanup_policy.compact);
        if is_keyed && !is_compacted {
            // Retention removes the records while they are read.
            continue;
        }
        let start = replicas.iter().map(|replica| replica.partition.log.log_start_offset().get()).max().unwrap_or(0);
        // The replicas were equally long, but a coordinator may append while they are read, as when a transaction times out.
        let end = replicas.iter().map(|replica| replica.partition.log.log_end_offset()).min().unwrap_or(Offset::ZERO);
        let mut logs = Vec::new();
        for Replica { node_id, partition } in &replicas {
            let mut log = read(partition, end).await.split_off(&start);
            if is_compacted {
                let last: BTreeMap<_, _> = log.iter().map(|(offset, (_, key, _))| (key.clone(), *offset)).collect();
                log.retain(|offset, (_, key, value)| last[key] == *offset && value.is_some());
            }
            for (key, stays) in fates.iter().filter(|_| is_keyed) {
                let has_it = log.values().any(|(_, known, _)| known.as_deref() == Some(key.as_bytes()));
                assert!(has_it == *stays, "node {node_id}: key {key} {}", if has_it { "was deleted, but has a value" } else { "is lost" });
            }
            for (offset, (epoch, ..)) in log.iter().filter(|_| !is_compacted) {
                assert_eq!(partition.log.leader_epoch_at((*offset).into()).get(), *epoch, "{partition:?}: the epoch of offset {offset}");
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
