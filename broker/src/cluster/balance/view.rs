//! `View`: a metadata image as the balancer reads it. `Placements`: since when the controller knows what operators have placed. Pure.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coreline_balancer::{Assignment, Member, Metadata, Standing};
use coreline_dataplane::partition::load::PLACED_FOR;
use coreline_dataplane::runtime::placement::Layout;
use coreline_metadata::image::is_coordinator_topic;
use coreline_metadata::moved_shards::MovedShards;
use coreline_metadata::placed::Placed;
use coreline_metadata::racks::RackRules;
use coreline_metadata::{BrokerImage, MetadataImage, PartitionImage, TopicImage};
use coreline_wire::ids::BrokerId;
use coreline_wire::{TopicId, TopicPartition};

/// Most notes that are dropped at once. The others follow at the next look.
const RELEASED_MAX: usize = 5_000;

/// An image with its nodes.
pub(super) struct View {
    pub(super) image: Arc<MetadataImage>,
    members: Vec<Member>,
    layouts: Vec<Layout>,
    moved: Vec<MovedShards>,
    /// The rules of the topic that was asked for last. The planner asks for the same one many times in a row.
    racks: RefCell<(TopicId, RackRules)>,
}

impl View {
    /// `steady` are the nodes that have been live for a while.
    pub(super) fn new(image: Arc<MetadataImage>, steady: &[BrokerId]) -> View {
        let member = |node: &Arc<BrokerImage>| Member {
            id: node.id,
            epoch: node.epoch,
            rack: node.rack.as_deref().map(str::to_owned),
            standing: standing(&image, node.id, steady),
        };
        let members = image.brokers().map(member).collect();
        let layouts = image.brokers().map(|node| image.layout(node.id).unwrap_or(Layout::round_robin(1))).collect();
        let moved = image.brokers().map(|node| image.moved_shards(node.id)).collect();
        View { image, members, layouts, moved, racks: RefCell::default() }
    }

    /// The partitions of a topic that have to stay where they are.
    fn pinned(&self, topic: &TopicImage) -> Placed {
        if self.image.closure(topic.id).is_some() || topic.is_deleted() || self.image.is_pinned(&topic.name) {
            Placed::All
        } else {
            self.image.placed(topic.id)
        }
    }
}

fn standing(image: &MetadataImage, id: BrokerId, steady: &[BrokerId]) -> Standing {
    match id {
        _ if image.is_decommissioning(id) => Standing::Leaving,
        _ if !image.is_active(id) => Standing::Absent,
        _ if image.is_full(id) => Standing::Full,
        _ if image.is_drained(id) => Standing::Drained,
        _ if image.is_slow(id) || image.is_set_aside(id) => Standing::Slow,
        _ if image.is_cordoned(id) => Standing::Cordoned,
        _ if !steady.contains(&id) => Standing::Returned,
        _ => Standing::Ready,
    }
}

fn assignment<'a>(id: TopicPartition, now: &'a PartitionImage, pinned: &Placed) -> Assignment<'a> {
    Assignment {
        id,
        epoch: now.partition_epoch,
        leader: now.leader,
        replicas: &now.replicas,
        target: now.target(),
        adding: &now.adding,
        isr: &now.isr,
        is_moving: now.is_moving() || !now.planned.is_empty(),
        is_pinned: pinned.contains(id.partition),
    }
}

impl Metadata for View {
    fn version(&self) -> u64 {
        self.image.position.index
    }

    fn members(&self) -> &[Member] {
        &self.members
    }

    fn assignments(&self) -> impl Iterator<Item = Assignment<'_>> {
        self.image.topics().flat_map(|topic| {
            let pinned = self.pinned(topic);
            let is_inert = self.image.is_inert(topic);
            topic.numbered().filter(move |(_, now)| !is_inert || now.is_moving()).map(move |(id, now)| assignment(id, now, &pinned))
        })
    }

    fn assignment(&self, id: TopicPartition) -> Option<Assignment<'_>> {
        let topic = self.image.topic(id.topic).filter(|_| !self.image.is_resting(id))?;
        Some(assignment(id, topic.partition(id.partition)?, &self.pinned(topic)))
    }

    fn shard_of(&self, node: usize, partition: TopicPartition) -> usize {
        self.moved[node].get(partition).unwrap_or_else(|| self.layouts[node].owner(partition)).index()
    }

    fn may_change_shard(&self, node: usize, partition: TopicPartition) -> bool {
        let has_room = self.moved[node].room() > 0 || self.moved[node].get(partition).is_some();
        self.image.has_shard_moves() && has_room && self.image.topic_name(partition.topic).is_some_and(|name| !is_coordinator_topic(name))
    }

    fn leader_rank(&self, node: usize, partition: TopicPartition) -> usize {
        let (topic, rules) = &mut *self.racks.borrow_mut();
        if *topic != partition.topic {
            *topic = partition.topic;
            *rules = self.image.topic_name(partition.topic).map(|name| RackRules::of(&self.image, name)).unwrap_or_default();
        }
        rules.rank(self.members[node].id)
    }

    fn topic_name(&self, partition: TopicPartition) -> Option<&str> {
        Some(self.image.public_name(self.image.topic(partition.topic)?))
    }
}

/// The notes of placements, each with the time at which this controller first saw its value.
#[derive(Debug, Default)]
pub(super) struct Placements(BTreeMap<TopicId, (String, Duration)>);

impl Placements {
    /// Reads the notes. Returns those that have not changed for a day, and those of deleted topics.
    pub(super) fn review(&mut self, image: &MetadataImage, now: Duration) -> Vec<(TopicId, String)> {
        let since = |topic: TopicId, value: &str| self.0.get(&topic).filter(|(known, _)| known == value).map_or(now, |(_, since)| *since);
        self.0 = image.placement_notes().map(|(topic, value)| (topic, (value.to_owned(), since(topic, value)))).collect();
        let due = self.0.iter().filter(|(topic, (_, since))| now >= *since + PLACED_FOR || image.topic(**topic).is_none());
        due.take(RELEASED_MAX).map(|(topic, (value, _))| (*topic, value.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use coreline_metadata::import::ImportRecord;
    use coreline_metadata::record::MetadataRecord;
    use coreline_metadata::{ConfigResource, placed};
    use coreline_wire::message::import::{Closure, Purpose};

    use super::*;
    use crate::controller::NewTopic;
    use crate::controller::testing::{World, broker_ids};

    #[test]
    fn pinned_closed_and_placed_partitions_stay() {
        let mut world = World::cluster(2);
        for name in ["free", "pinned", "closed"] {
            world.create(NewTopic::with_defaults(name)).unwrap();
        }
        world.create_with_assignment("placed", vec![vec![1]]);
        world.set(ConfigResource::topic("pinned"), "balance.enable", Some("false")).unwrap();
        let purpose = Purpose::ShrinkTo(TopicId([9; 16]));
        let closure = Closure { run: Default::default(), purpose, source: String::new(), note: String::new() };
        world.apply(&[MetadataRecord::Import(ImportRecord::Close(world.first_of("closed").topic, closure))]);
        let view = View::new(Arc::new(world.image), &broker_ids(&[1]));
        let free: Vec<_> = view.assignments().filter(|one| !one.is_pinned).map(|one| view.topic_name(one.id)).collect();
        assert_eq!(free, [Some("free")]);
        assert_eq!(view.members().iter().map(|member| member.standing).collect::<Vec<_>>(), [Standing::Ready, Standing::Returned]);
    }

    #[test]
    fn a_placement_is_released_a_day_after_its_last_change() {
        let (mut world, mut placements) = (World::cluster(2), Placements::default());
        world.create_with_assignment("t", vec![vec![1]]);
        assert_eq!(placements.review(&world.image, PLACED_FOR), []);
        world.image.position.index += 1;
        world.apply(&[placed::note(&world.image, world.first_of("t").topic, [0])]);
        assert_eq!(placements.review(&world.image, 2 * PLACED_FOR), []);
        assert_eq!(placements.review(&world.image, 3 * PLACED_FOR - Duration::from_secs(1)), []);
        assert_eq!(placements.review(&world.image, 3 * PLACED_FOR).len(), 1);
    }
}
