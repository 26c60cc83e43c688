//! Tests of the machine with consumer groups: random histories with members of both protocols, and single requests step by step.

mod blobs;
mod clients;
mod history;
mod steps;
mod world;

use std::rc::Rc;
use std::sync::Arc;

use coreline_metadata::restore::Restore;
use coreline_metadata::{MetadataImage, PartitionImage, TopicImage};
use coreline_wire::TopicId;
use coreline_wire::ids::{BrokerId, LeaderEpoch};

use super::cluster::{Cluster, ClusterChange};

/// A cluster with these topics: name, number in the id, partition count.
pub(super) fn cluster(topics: &[(&str, u8, usize)], position: u64) -> Cluster {
    let mut image = MetadataImage::empty();
    image.position.index = position;
    for (name, number, partitions) in topics {
        let id = TopicId([*number; 16]);
        let partition = PartitionImage::new(&[BrokerId::new(1)], &[BrokerId::new(1)], BrokerId::new(1), LeaderEpoch::ZERO);
        let topic = TopicImage { id, name: Arc::from(*name), partitions: vec![partition; *partitions] };
        assert!(Restore(&mut image).add_topic(topic));
    }
    Cluster::new(Arc::new(image))
}

/// A change to this cluster that concerns all of its topics.
pub(super) fn change(cluster: Cluster, names: &[&str]) -> ClusterChange {
    ClusterChange {
        cluster,
        topics: names.iter().map(|name| (*name).to_owned()).collect(),
        deleted: Rc::default(),
        names_changed: true,
        rights_changed: false,
    }
}
