//! Looks into the running nodes again and again, and checks what must always hold for their images and their replicas.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coreline_broker::metadata::MetadataImage;
use coreline_broker::runtime::clock;
use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};

use super::client::OFFSETS_TOPIC;
use super::load::Load;
use super::nodes::{Nodes, State};
use super::replicas::{Replica, replicas};
use super::{DURABLE, WEAK};

const EVERY: Duration = Duration::from_millis(20);

/// Everything that was seen of one partition.
#[derive(Default)]
struct Seen {
    leaders: BTreeMap<LeaderEpoch, BrokerId>,
    /// The highest high watermark of a leader, by the partition epoch that it had.
    high_watermarks: BTreeMap<i32, Offset>,
    /// The high watermark of each leader epoch.
    of_epochs: BTreeMap<LeaderEpoch, Offset>,
    /// Leader epochs of records below a high watermark.
    committed: BTreeMap<Offset, LeaderEpoch>,
}

#[derive(Default)]
struct Watch {
    images: BTreeMap<u64, Arc<MetadataImage>>,
    /// The image that was last checked of each node and shard.
    checked: BTreeMap<(usize, usize), Arc<MetadataImage>>,
    partitions: BTreeMap<TopicPartition, Seen>,
}

/// Runs until it is dropped. Panics if an invariant is broken.
pub(super) async fn watch(nodes: Nodes, weak: Arc<Load>) {
    let mut watch = Watch::default();
    loop {
        clock::sleep(EVERY).await;
        let is_excused = weak.history().is_excused();
        for node in nodes.all().filter(|node| nodes.state(*node) != State::Down) {
            for (i, shard) in nodes.broker(node).iter().flat_map(|broker| broker.shards()).enumerate() {
                let image = shard.image();
                if watch.checked.insert((node, i), Arc::clone(&image)).is_none_or(|before| !Arc::ptr_eq(&before, &image)) {
                    watch.image(&image, is_excused);
                }
            }
            replicas(&nodes, node).iter().filter(|r| !(is_excused && *r.partition.topic == *WEAK)).for_each(|r| watch.replica(r));
        }
    }
}

impl Watch {
    /// Equal log index, equal image; epochs never go back; no unclean election.
    fn image(&mut self, image: &Arc<MetadataImage>, is_excused: bool) {
        let index = image.position.index;
        if let Some(other) = self.images.insert(index, Arc::clone(image)) {
            let other = MetadataImage::clone(&other);
            let mut own = MetadataImage::clone(image);
            own.controller_id = other.controller_id;
            assert_eq!(own, other, "two images at index {index} differ");
            return;
        }
        let before = self.images.range(..index).next_back().map(|(_, before)| (before, image));
        let after = self.images.range(index + 1..).next().map(|(_, after)| (image, after));
        for (older, newer) in before.into_iter().chain(after) {
            for (id, (was, is)) in older.partitions().filter_map(|(id, was)| Some((id, (was, newer.partition(id)?)))) {
                assert!(was.leader_epoch <= is.leader_epoch && was.partition_epoch <= is.partition_epoch, "{id}: {was:?}, later {is:?}");
                assert!(was.leader_epoch < is.leader_epoch || was.leader == is.leader, "{id}: {was:?}, later {is:?}");
            }
        }
        for topic in [DURABLE, OFFSETS_TOPIC].into_iter().chain((!is_excused).then_some(WEAK)).filter_map(|name| image.topic_by_name(name))
        {
            for partition in &topic.partitions {
                assert_eq!(partition.unclean_epoch, LeaderEpoch::NONE, "topic {} had an unclean election: {partition:?}", topic.name);
            }
        }
    }

    fn replica(&mut self, replica: &Replica) {
        let Replica { node_id, partition, image } = replica;
        let name = || format!("node {node_id}, {}-{}", partition.topic, partition.id.partition);
        let seen = self.partitions.entry(partition.id).or_default();
        let (epoch, high_watermark) = (partition.leader_epoch(), partition.high_watermark.get());
        if let Some(partition_epoch) = partition.led_partition_epoch() {
            assert_eq!(*seen.leaders.entry(epoch).or_insert(*node_id), *node_id, "{}: two leaders in epoch {epoch}", name());
            let before = seen.of_epochs.insert(epoch, high_watermark).unwrap_or(Offset::ZERO);
            assert!(before <= high_watermark, "{}: the high watermark falls from {before} to {high_watermark} in epoch {epoch}", name());
            seen.high_watermarks.insert(partition_epoch, high_watermark);
        }
        if let Some(image) = image.as_ref().filter(|image| image.isr.contains(node_id) || image.elr.contains(node_id)) {
            let committed = seen.high_watermarks.range(..=image.partition_epoch).map(|(_, offset)| *offset).max().unwrap_or(Offset::ZERO);
            let end = partition.log.ack_end_offset();
            assert!(
                end >= committed,
                "{}: it may be elected, but its log ends at {end}, below the watermark {committed}: {image:?}",
                name()
            );
        }
        // Compaction may remove the record before the high watermark, and its epoch.
        if high_watermark > partition.log.log_start_offset() && *partition.topic != *OFFSETS_TOPIC {
            let last = Offset::new(high_watermark.get() - 1);
            let epoch = partition.log.leader_epoch_at(last);
            let below = seen.committed.range(..=last).next_back().is_none_or(|(_, other)| *other <= epoch);
            let above = seen.committed.range(last..).next().is_none_or(|(_, other)| epoch <= *other);
            assert!(below && above, "{}: offset {last} is committed in epoch {epoch}, but others have {:?}", name(), seen.committed);
            seen.committed.insert(last, epoch);
        }
    }
}
