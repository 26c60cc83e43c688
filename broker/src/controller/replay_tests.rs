//! Seeded histories of requests: their records, deltas and snapshots all give the live image.

use coreline_metadata::replay::replay_batch;
use coreline_metadata::{ConfigResource, MetadataDelta, MetadataImage};
use coreline_wire::ids::BrokerId;

use super::testing::{Seeded, World};
use crate::controller::api::*;

fn topic(name: &str, partitions: i32, replication_factor: i16) -> NewTopic {
    NewTopic { name: name.to_owned(), partitions, replication_factor, ..NewTopic::default() }
}

/// For any history, the image built by decisions equals the image built by replay, batch by batch or in one batch. The merged delta is
/// exactly the difference between the first and the last image.
#[test]
fn replaying_any_history_gives_the_live_image() {
    for seed in 0..40u64 {
        let mut random = Seeded::new(seed);
        let mut world = World::new();
        let before = world.image.clone();
        let mut merged = MetadataDelta::default();
        let start = world.history.len();
        for _ in 0..60 {
            let request = random_request(&mut random, &world.image);
            let decision = world.decide(&request);
            let delta = world.apply(&decision.records);
            merged.merge(&delta);
        }
        let mut replayed = MetadataImage::empty();
        for batch in &world.history {
            replay_batch(&mut replayed, &mut MetadataDelta::default(), batch);
        }
        assert_eq!(replayed, world.image, "seed {seed}");
        assert_eq!(through_snapshot(&world.image), Ok(world.image.clone()), "seed {seed}: after a snapshot");

        let mut one = MetadataDelta::default();
        let mut image = before.clone();
        replay_batch(&mut image, &mut one, &world.history[start..].concat());
        assert_eq!(one, merged, "seed {seed}: merged deltas differ from the delta of one run");
        assert_delta_is_the_difference(&before, &world.image, &merged, seed);
    }
}

fn through_snapshot(image: &MetadataImage) -> Result<MetadataImage, String> {
    use crate::quorum::snapshot::SnapshotContent;
    use crate::quorum::stored::StoredMembershipConfig;
    let members = StoredMembershipConfig { configs: vec![vec![1]], nodes: vec![(1, String::new())] };
    let bytes = SnapshotContent::of(image, None, None, members).to_bytes();
    SnapshotContent::from_bytes(&bytes)?.to_image()
}

fn random_request(random: &mut Seeded, image: &MetadataImage) -> ControllerRequest {
    let name = |random: &mut Seeded| ["a", "b.c", "b_c", "d", "e", "f"][random.below(6) as usize].to_owned();
    match random.below(7) {
        0 | 1 => {
            let mut new = topic(&name(random), 1 + random.below(4) as i32, 1);
            if random.below(2) == 0 {
                new.configs.push(("retention.ms".into(), Some(random.below(3).to_string())));
            }
            ControllerRequest::CreateTopics { topics: vec![new, topic(&name(random), 1, 1)], validate_only: random.below(8) == 0 }
        }
        2 => ControllerRequest::DeleteTopics { topics: vec![TopicSelector::Name(name(random))] },
        3 => {
            let count = 1 + random.below(8) as i32;
            ControllerRequest::CreatePartitions {
                topics: vec![NewPartitions { name: name(random), count, assignments: None }],
                validate_only: false,
            }
        }
        4 => {
            let value = (random.below(3) > 0).then(|| random.below(3).to_string());
            let key = ["retention.ms", "segment.ms"][random.below(2) as usize];
            ControllerRequest::AlterConfigs {
                resources: vec![ConfigAlteration {
                    resource: ConfigResource::topic(&name(random)),
                    replace_all: random.below(2) == 0,
                    entries: vec![(key.into(), value)],
                }],
                validate_only: false,
            }
        }
        5 => ControllerRequest::AllocateProducerIds { broker: BrokerId::new(1) },
        _ => {
            let epoch = image.broker(BrokerId::new(1)).map_or(0, |broker| broker.epoch);
            if random.below(2) == 0 {
                ControllerRequest::FenceBroker { id: BrokerId::new(1), epoch }
            } else {
                ControllerRequest::RegisterBroker(BrokerRegistration {
                    id: BrokerId::new(1),
                    incarnation: [0; 16],
                    endpoints: vec![],
                    rack: None,
                })
            }
        }
    }
}

fn assert_delta_is_the_difference(before: &MetadataImage, after: &MetadataImage, delta: &MetadataDelta, seed: u64) {
    for (tp, partition) in after.partitions() {
        let was = before.partition(tp);
        assert_eq!(delta.partitions_created.contains(&tp), was.is_none(), "seed {seed}: {tp} created");
        if was.is_some_and(|was| was != partition) {
            assert!(delta.partitions_changed.contains(&tp), "seed {seed}: {tp} changed");
        }
    }
    for tp in &delta.partitions_created {
        assert!(after.contains(*tp), "seed {seed}: {tp} was created but is missing");
    }
    for topic in after.topics() {
        assert_eq!(delta.topics_created.contains(&topic.id), before.topic(topic.id).is_none(), "seed {seed}: {}", topic.name);
    }
    let gone: Vec<_> = before.topics().filter(|topic| after.topic(topic.id).is_none()).map(|topic| topic.id).collect();
    let mut gone_sorted = gone;
    gone_sorted.sort_unstable();
    assert_eq!(delta.topics_deleted.keys().copied().collect::<Vec<_>>(), gone_sorted, "seed {seed}");
    for (resource, overrides) in after.configs() {
        if before.config(resource) != Some(overrides) {
            assert!(delta.configs_changed.contains(resource), "seed {seed}: {resource:?}");
        }
    }
}
