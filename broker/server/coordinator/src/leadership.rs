//! Derives from each metadata publication which partitions of a coordinator's topic this node coordinates. Pure.

use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, LeaderEpoch};

use coreline_metadata::Publication;

/// A change of the partitions that this node coordinates.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leadership {
    /// The topic exists. Its partition count never changes (`controller/src/partitions.rs`), and it is never deleted
    /// (`controller/src/topic.rs`).
    TopicFound {
        /// Its partition count.
        partitions: i32,
    },
    /// This node leads a partition.
    Elected {
        /// The partition.
        partition: i32,
        /// The epoch in which it leads.
        epoch: LeaderEpoch,
    },
    /// Another node leads the partition, or none does.
    Resigned {
        /// The partition.
        partition: i32,
    },
}

impl Leadership {
    /// The changes to the partitions of `topic` for `node`. May repeat known facts, because partitions also change in other ways.
    pub fn changes(publication: &Publication, topic: &str, node: BrokerId) -> Vec<Leadership> {
        let (image, delta) = (&publication.image, &publication.delta);
        let Some(topic) = image.topic_by_name(topic) else { return Vec::new() };
        let partitions = topic.partitions.len() as i32;
        let of_topic = TopicPartition { topic: topic.id, partition: 0 }..TopicPartition { topic: topic.id, partition: partitions };
        let found = delta.topics_created.contains(&topic.id).then_some(Leadership::TopicFound { partitions });
        let changed = delta.partitions_created.range(of_topic.clone()).chain(delta.partitions_changed.range(of_topic));
        let changed = changed.filter_map(|id| {
            let partition = id.partition;
            let now = topic.partition(partition)?;
            let leads = now.leader == node;
            Some(if leads { Leadership::Elected { partition, epoch: now.leader_epoch } } else { Leadership::Resigned { partition } })
        });
        found.into_iter().chain(changed).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coreline_metadata::restore::Restore;
    use coreline_metadata::{MetadataDelta, MetadataImage, PartitionImage, TopicImage};
    use coreline_wire::TopicId;

    use super::*;

    fn image(leaders: &[(i32, i32)]) -> MetadataImage {
        let mut image = MetadataImage::empty();
        for (name, id) in [("other", TopicId([1; 16])), ("topic", TopicId([2; 16])), ("third", TopicId([3; 16]))] {
            let both: Arc<[BrokerId]> = Arc::from([1, 2].map(BrokerId::new));
            let partition = |(leader, leader_epoch): &(i32, i32)| {
                PartitionImage::new(&both, &both, BrokerId::new(*leader), LeaderEpoch::new(*leader_epoch))
            };
            let topic = TopicImage { id, name: Arc::from(name), partitions: leaders.iter().map(partition).collect() };
            assert!(Restore(&mut image).add_topic(topic));
        }
        image
    }

    fn changes(delta: MetadataDelta, image: MetadataImage) -> Vec<Leadership> {
        Leadership::changes(&Publication { image: Arc::new(image), delta: Arc::new(delta) }, "topic", BrokerId::new(1))
    }

    #[test]
    fn a_node_hears_of_the_partitions_that_it_gets_and_loses() {
        let (first, then) = (image(&[(1, 0), (2, 0), (1, 3)]), image(&[(2, 1), (2, 0), (1, 4)]));
        let full = MetadataDelta::full(&first);
        let delta = MetadataDelta::between(&first, &then);
        let (found, elected) = (Leadership::TopicFound { partitions: 3 }, |partition, epoch| Leadership::Elected {
            partition,
            epoch: LeaderEpoch::new(epoch),
        });
        let resigned = |partition| Leadership::Resigned { partition };
        assert_eq!(changes(full, first), [found, elected(0, 0), resigned(1), elected(2, 3)]);
        assert_eq!(changes(delta, then.clone()), [resigned(0), elected(2, 4)]);
        assert_eq!(changes(MetadataDelta::default(), then), []);
        assert_eq!(changes(MetadataDelta::default(), MetadataImage::empty()), []);
    }
}
