//! `Absences`: since when the quorum's leader has seen nodes fenced and replicas offline. Pure; nothing of it is stored.
//!
//! A new leader counts from its election, because it cannot know what it has missed. Nodes are counted by id, so neither another address
//! nor a process that starts and never serves begins the time anew.

use std::collections::BTreeMap;
use std::time::Instant;

use coreline_metadata::MetadataImage;
use coreline_metadata::config::balance::BalanceSettings;
use coreline_metadata::disks::{Disks, Hindrance};
use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;

use crate::controller::repair::Overdue;

/// See the head of the file.
#[derive(Debug, Default)]
pub(super) struct Absences {
    nodes: BTreeMap<BrokerId, Instant>,
    replicas: BTreeMap<(BrokerId, TopicPartition), Instant>,
    /// The nodes that could be replaced at the last review.
    lost: Vec<BrokerId>,
}

impl Absences {
    /// Notes what is absent now. Returns what has been so for `balance.repair.after.ms`, whether or not it may be replaced.
    pub(super) fn review(&mut self, image: &MetadataImage, now: Instant) -> Overdue {
        let offline = Disks::of(image).hindered.into_iter().filter(|(_, why)| *why == Hindrance::Offline);
        keep_since(&mut self.nodes, image.brokers().filter(|node| node.fenced).map(|node| node.id), now);
        keep_since(&mut self.replicas, offline.map(|(replica, _)| replica), now);
        let limit = BalanceSettings::of(image).repair_after;
        let is_overdue = |since: &Instant| limit.is_some_and(|limit| now.saturating_duration_since(*since) >= limit);
        let overdue = Overdue {
            nodes: self.nodes.iter().filter(|(_, since)| is_overdue(since)).map(|(id, _)| *id).collect(),
            replicas: self.replicas.iter().filter(|(_, since)| is_overdue(since)).map(|(replica, _)| *replica).collect(),
        };
        self.lost = Overdue { nodes: overdue.nodes.clone(), ..Overdue::default() }.replaceable(image).nodes.into_iter().collect();
        overdue
    }

    /// The nodes whose vote goes to another one.
    pub(super) fn lost(&self) -> &[BrokerId] {
        &self.lost
    }
}

fn keep_since<K: Ord>(known: &mut BTreeMap<K, Instant>, absent: impl Iterator<Item = K>, now: Instant) {
    let before = std::mem::take(known);
    for key in absent {
        let since = before.get(&key).copied().unwrap_or(now);
        known.insert(key, since);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use coreline_metadata::ConfigResource;
    use coreline_metadata::config::balance::{MODE_KEY, REPAIR_AFTER_KEY};

    use super::*;
    use crate::controller::ControllerRequest;
    use crate::controller::testing::World;

    #[test]
    fn time_counts_from_the_first_look_and_by_node_id_until_the_node_serves_again() {
        let (mut world, mut absences, start) = (World::cluster(4), Absences::default(), coreline_dataplane::time::now());
        let mut overdue_at =
            |world: &World, minute: u64| absences.review(&world.image, start + Duration::from_secs(60 * minute)).nodes.len();
        world.fence(4);
        assert_eq!((overdue_at(&world, 100), overdue_at(&world, 114)), (0, 0));
        let mut moved = world.registration(4);
        moved.facts.address = "elsewhere:9093".to_owned();
        world.submit(&ControllerRequest::RegisterNode(moved));
        assert_eq!(overdue_at(&world, 115), 1);
        for (key, value) in [(REPAIR_AFTER_KEY, "-1"), (MODE_KEY, "leaders")] {
            world.set(ConfigResource::broker_default(), key, Some(value)).unwrap();
            assert_eq!(overdue_at(&world, 116), 0, "{key}");
            world.set(ConfigResource::broker_default(), key, None).unwrap();
        }
        world.join(4);
        assert_eq!(overdue_at(&world, 117), 0);
        world.fence(4);
        assert_eq!((overdue_at(&world, 118), overdue_at(&world, 132), overdue_at(&world, 133)), (0, 0, 1));
    }
}
