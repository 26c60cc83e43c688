//! Decides the balancer's moves of partitions between the shards of one node. The node carries them out when it sees the metadata.

use std::collections::BTreeMap;

use coreline_metadata::config::balance::{BalanceMode, BalanceSettings};
use coreline_metadata::image::is_coordinator_topic;
use coreline_metadata::moved_shards::{MOVED_SHARDS_KEY, MovedShards};
use coreline_metadata::placement::ShardId;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::{MetadataImage, PartitionImage};
use coreline_wire::ids::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::changes::Changes;
use super::decision::Decision;
use super::replica_state::{Fitness, Nodes};
use super::{balance, disks};

/// A move of one replica to another shard of its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardMove {
    /// The partition.
    pub partition: TopicPartition,
    /// The partition epoch that the move was planned on. In any other it is refused.
    pub partition_epoch: i32,
    /// The node.
    pub node: BrokerId,
    /// The new shard.
    pub shard: u16,
}

/// Answers for each move whether it was made.
pub(super) fn move_shards(image: &MetadataImage, moves: &[ShardMove]) -> Decision<Vec<bool>> {
    let nodes = Nodes::of(image);
    let (mut changes, mut moved) = (Changes::new(image, &nodes), BTreeMap::<BrokerId, MovedShards>::new());
    let is_on = image.has_shard_moves() && BalanceSettings::of(image).mode == BalanceMode::All && balance::is_whole(image);
    let one = |asked: &ShardMove| {
        let (partition, shard) = (asked.partition, ShardId(asked.shard));
        let is_allowed = is_on && changes.get(partition).is_some_and(|now| may_move(image, &nodes, now, asked));
        let Some(layout) = image.layout(asked.node).filter(|_| is_allowed) else { return false };
        let moved = moved.entry(asked.node).or_insert_with(|| image.moved_shards(asked.node));
        let (before, after) = (moved.get(partition), Some(shard).filter(|shard| *shard != layout.owner(partition)));
        if shard.0 >= layout.shards() || !layout.carries_data(shard) || before == after || before.is_none() && moved.room() == 0 {
            return false;
        }
        moved.set(partition, after);
        raise_epoch(&mut changes, partition);
        true
    };
    let answer = moves.iter().map(one).collect();
    let store =
        |(id, moved): (&BrokerId, &MovedShards)| disks::set(image, *id, MOVED_SHARDS_KEY, moved.setting(image.broker(*id)?.incarnation));
    Decision { records: moved.iter().filter_map(store).chain(changes.into_records()).collect(), answer }
}

fn may_move(image: &MetadataImage, nodes: &Nodes, now: &PartitionImage, asked: &ShardMove) -> bool {
    let (partition, topic) = (asked.partition, asked.partition.topic);
    // A coordinator runs on the shard that the layout gives its partition.
    let has_coordinator = image.topic_name(topic).is_none_or(|name| is_coordinator_topic(name));
    let is_free = balance::is_free(image, topic) && !image.placed(topic).contains(partition.partition) && !has_coordinator;
    let is_settled = balance::is_at_rest(now) && now.leader != BrokerId::NONE && now.successor().is_none();
    let is_sound = now.isr.contains(&asked.node) && nodes.fitness(partition, asked.node) == Fitness::Welcome;
    now.partition_epoch == asked.partition_epoch && is_free && is_settled && is_sound
}

/// The records that give every partition the shard of its node's layout again, for nodes that know no other.
pub(super) fn move_all_back(image: &MetadataImage) -> Vec<MetadataRecord> {
    let nodes = Nodes::of(image);
    let (mut changes, mut records) = (Changes::new(image, &nodes), Vec::new());
    for id in image.brokers().map(|node| node.id) {
        records.extend(disks::set(image, id, MOVED_SHARDS_KEY, None));
        image.moved_shards(id).partitions().for_each(|partition| raise_epoch(&mut changes, partition));
    }
    records.extend(changes.into_records());
    records
}

/// Voids what the leader's old shard has asked for. A partition without a leader gets a new epoch with its election.
fn raise_epoch(changes: &mut Changes<'_>, partition: TopicPartition) {
    changes.edit(partition, |state| match state.now.leader {
        BrokerId::NONE => {}
        leader => state.lead(leader),
    });
}

#[cfg(test)]
mod tests {
    use coreline_metadata::ConfigResource;
    use coreline_metadata::config::balance::{ENABLE_KEY, MODE_KEY};
    use coreline_metadata::feature::{CORELINE, SHARD};
    use coreline_metadata::image::GROUP_OFFSETS_TOPIC;
    use coreline_metadata::moved_shards::MOVED_SHARDS_MAX;
    use coreline_metadata::node::DRAINED_KEY;

    use super::*;
    use crate::api::{ControllerRequest, ControllerResponse, FeatureUpdate, NewTopic, UpgradeType};
    use crate::testing::World;

    const NODE: BrokerId = BrokerId::new(1);

    fn start_with_three_shards(world: &mut World) {
        world.fence(1);
        let mut registration = world.registration(1);
        registration.facts.shards = 3;
        world.start(registration).unwrap();
    }

    /// Three nodes, of which the first has three shards, and the topic `t`.
    fn world() -> World {
        let mut world = World::cluster(3);
        start_with_three_shards(&mut world);
        world.create(NewTopic { partitions: 300, ..NewTopic::with_defaults("t") }).unwrap();
        world
    }

    fn to_next_shard(world: &World, partition: TopicPartition) -> ShardMove {
        let (partition_epoch, shard) = (world.image.partition(partition).unwrap().partition_epoch, world.image.shard_of(NODE, partition));
        ShardMove { partition, partition_epoch, node: NODE, shard: (shard.unwrap().0 + 1) % 3 }
    }

    fn submit(world: &mut World, asked: ShardMove) -> bool {
        world.submit(&ControllerRequest::MoveShards(vec![asked])) == ControllerResponse::Balanced(vec![true])
    }

    fn moves(world: &mut World, partition: TopicPartition) -> bool {
        submit(world, to_next_shard(world, partition))
    }

    #[test]
    fn each_move_raises_the_leader_epoch_and_a_return_leaves_no_note() {
        let mut world = world();
        let (partition, before) = (world.first_of("t"), world.partition("t").clone());
        for turn in 1..=3 {
            let asked = to_next_shard(&world, partition);
            assert!(submit(&mut world, asked) && !submit(&mut world, asked));
            assert_eq!(world.image.shard_of(NODE, partition), Some(ShardId(asked.shard)));
            assert_eq!(world.image.moved_shards(NODE).get(partition), (turn < 3).then_some(ShardId(asked.shard)));
            let now = world.partition("t");
            assert_eq!((now.leader, &now.isr, now.leader_epoch.get()), (before.leader, &before.isr, before.leader_epoch.get() + turn));
        }
    }

    #[test]
    fn what_must_stay_is_refused() {
        type Change = fn(&mut World);
        let cases: [(&str, Change); 5] = [
            ("an older node", |world| _ = world.apply(&[MetadataRecord::FeatureLevel { name: SHARD.to_owned(), level: 0 }])),
            ("the mode", |world| world.set(ConfigResource::broker_default(), MODE_KEY, Some("leaders")).unwrap()),
            ("a pin", |world| world.set(ConfigResource::topic("t"), ENABLE_KEY, Some("false")).unwrap()),
            ("a drain", |world| world.set(ConfigResource::broker(NODE), DRAINED_KEY, Some("true")).unwrap()),
            ("an absent node", |world| world.fence(3)),
        ];
        for (why, change) in cases {
            let mut world = world();
            let partition = world.first_of("t");
            change(&mut world);
            assert!(!moves(&mut world, partition), "{why}");
        }
        let mut world = world();
        world.create(NewTopic::with_defaults(GROUP_OFFSETS_TOPIC)).unwrap();
        let (of_groups, asked) = (world.first_of(GROUP_OFFSETS_TOPIC), to_next_shard(&world, world.first_of("t")));
        assert!(!moves(&mut world, of_groups) && !submit(&mut world, ShardMove { shard: 3, ..asked }));
        assert!(world.set(ConfigResource::broker(NODE), MOVED_SHARDS_KEY, Some("run=1")).is_err());
    }

    #[test]
    fn the_notes_have_a_bound_and_end_with_the_run() {
        let mut world = world();
        let topic = world.first_of("t").topic;
        let all: Vec<_> = (0..300).map(|partition| to_next_shard(&world, TopicPartition { topic, partition })).collect();
        let made = (0..300).map(|at| at < MOVED_SHARDS_MAX).collect();
        assert_eq!(world.submit(&ControllerRequest::MoveShards(all.clone())), ControllerResponse::Balanced(made));
        assert!(all[..MOVED_SHARDS_MAX].iter().all(|one| world.image.shard_of(NODE, one.partition) == Some(ShardId(one.shard))));
        assert!(moves(&mut world, all[7].partition), "it has a note already");
        start_with_three_shards(&mut world);
        assert_eq!(world.image.moved_shards(NODE), MovedShards::default());
    }

    #[test]
    fn a_downgrade_moves_all_partitions_back() {
        for name in [SHARD, CORELINE] {
            let mut world = world();
            let partition = world.first_of("t");
            assert!(moves(&mut world, partition));
            let epoch = world.partition("t").leader_epoch;
            let updates = vec![FeatureUpdate { name: name.to_owned(), level: 0, direction: UpgradeType::UnsafeDowngrade }];
            world.submit(&ControllerRequest::UpdateFeatures { updates, validate_only: false, node: NODE });
            assert_eq!((world.image.moved_shards(NODE), world.partition("t").leader_epoch), (MovedShards::default(), epoch.next()));
        }
    }
}
