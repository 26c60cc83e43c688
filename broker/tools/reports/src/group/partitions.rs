//! The partitions of a group's topics, and which of them can be asked for their offsets.

use std::collections::BTreeMap;

use crate::client::metadata::Topics;
use crate::client::{ClientError, Cluster, Partition};

/// Some topics as the cluster has them now. Those that are missing or hidden have no partitions.
pub struct Partitions {
    /// By topic and number: whether the partition has a leader.
    is_led: BTreeMap<String, BTreeMap<i32, bool>>,
}

impl Partitions {
    /// Asks the cluster.
    pub fn of<'a>(cluster: &mut Cluster, topics: impl IntoIterator<Item = &'a String>) -> Result<Partitions, ClientError> {
        let mut is_led: BTreeMap<_, _> = topics.into_iter().map(|name| (name.clone(), BTreeMap::new())).collect();
        for topic in cluster.metadata(Topics::Named(&Vec::from_iter(is_led.keys().cloned())))?.topics {
            is_led.insert(topic.name, topic.partitions.iter().map(|partition| (partition.index, partition.leader >= 0)).collect());
        }
        Ok(Partitions { is_led })
    }

    /// The partitions of one topic, in order.
    pub fn of_topic<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = Partition> + 'a {
        self.is_led.get(topic).into_iter().flatten().map(|(index, _)| (topic.to_owned(), *index))
    }

    /// The partitions of all topics, in order.
    pub fn all(&self) -> impl Iterator<Item = Partition> {
        self.is_led.keys().flat_map(|topic| self.of_topic(topic))
    }

    /// Whether the cluster has the partition.
    pub fn exists(&self, (topic, index): &Partition) -> bool {
        self.is_led.get(topic).is_some_and(|partitions| partitions.contains_key(index))
    }

    /// Whether it has a leader.
    pub fn is_led(&self, (topic, index): &Partition) -> bool {
        self.is_led.get(topic).is_some_and(|partitions| partitions.get(index) == Some(&true))
    }
}
