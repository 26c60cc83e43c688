//! Tests of the balancer's moves against the other things that change partitions, and of cordoned nodes.

use coreline_metadata::config::balance::{CORDONED_KEY, ENABLE_KEY, MODE_KEY};
use coreline_metadata::feature::BALANCE;
use coreline_metadata::image::GROUP_OFFSETS_TOPIC;
use coreline_metadata::node::{DECOMMISSION_KEY, DRAINED_KEY};
use coreline_metadata::placed::Placed;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::{ConfigResource, cordon};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, TopicId, TopicPartition};

use super::balance::BalanceMove;
use crate::api::{ApiError, ControllerRequest, ControllerResponse, NewPartitions, NewTopic, Reassignment, TopicSelector};
use crate::repair_tests::measure;
use crate::testing::{World, broker_ids};

/// Four nodes, and the topic `t` on nodes 1 to 3, whose placement is no longer noted.
fn world() -> World {
    let mut world = World::cluster(4);
    world.create_with_assignment("t", vec![vec![1, 2, 3], vec![2, 3, 1]]);
    release(&mut world);
    world
}

fn notes(world: &World) -> Vec<(TopicId, String)> {
    world.image.placement_notes().map(|(topic, value)| (topic, value.to_owned())).collect()
}

fn release(world: &mut World) {
    world.submit(&ControllerRequest::ReleasePlacements(notes(world)));
}

fn step(world: &World, replicas: &[i32]) -> BalanceMove {
    let partition_epoch = world.partition("t").partition_epoch;
    BalanceMove { partition: world.first_of("t"), partition_epoch, replicas: broker_ids(replicas), is_cancel: false }
}

fn submit(world: &mut World, step: BalanceMove) -> bool {
    world.submit(&ControllerRequest::Balance(vec![step])) == ControllerResponse::Balanced(vec![true])
}

fn moves(world: &mut World, replicas: &[i32]) -> bool {
    submit(world, step(world, replicas))
}

fn reassign(world: &mut World, replicas: Option<&[i32]>) -> Result<(), ApiError> {
    let partitions = vec![Reassignment { topic: "t".to_owned(), partition: 0, replicas: replicas.map(broker_ids) }];
    let ControllerResponse::Reassign(mut results) = world.submit(&ControllerRequest::Reassign { partitions, factor_may_change: true })
    else {
        panic!("another answer")
    };
    results.remove(0)
}

fn set_on_node(world: &mut World, id: i32, key: &str, value: &str) {
    world.set(ConfigResource::broker(BrokerId::new(id)), key, Some(value)).unwrap();
}

fn maintain(world: &mut World) {
    world.submit(&ControllerRequest::Maintain { steady: broker_ids(&[1, 2, 3, 4]), voters: Vec::new() });
    world.hand_over();
}

#[test]
fn a_new_order_moves_the_lead_for_good() {
    let mut world = world();
    assert!(moves(&mut world, &[2, 1, 3]));
    assert_eq!(world.partition("t").leader.get(), 1, "the leader hands over first");
    for _ in 0..2 {
        maintain(&mut world);
        assert_eq!(world.partition("t").leader.get(), 2);
    }
    assert_eq!(notes(&world), []);
}

#[test]
fn a_move_is_refused_once_its_reasons_no_longer_hold() {
    type Change = fn(&mut World);
    // What has changed, and whether the lead may still move to node 2.
    let cases: [(&str, Change, bool); 11] = [
        ("a node is absent", |world| world.fence(4), false),
        ("a node is leaving", |world| set_on_node(world, 3, DECOMMISSION_KEY, "true"), false),
        ("the target is drained", |world| set_on_node(world, 4, DRAINED_KEY, "true"), true),
        ("the target is cordoned", |world| set_on_node(world, 4, CORDONED_KEY, "*"), true),
        (
            "the target is slow",
            |world| _ = world.submit(&ControllerRequest::ReportSlow { id: 4.into(), epoch: world.epoch(4), slow: true }),
            true,
        ),
        ("only leaders move", |world| world.set(ConfigResource::broker_default(), MODE_KEY, Some("leaders")).unwrap(), true),
        ("nothing moves", |world| world.set(ConfigResource::broker_default(), MODE_KEY, Some("advise")).unwrap(), false),
        ("the topic is pinned", |world| world.set(ConfigResource::topic("t"), ENABLE_KEY, Some("false")).unwrap(), false),
        ("a replica is out of sync", |world| _ = world.submit(&world.isr_request(world.first_of("t"), &broker_ids(&[1, 2]))), false),
        ("an operator has placed it", |world| reassign(world, Some(&[1, 3, 2])).unwrap(), false),
        ("the feature is off", |world| _ = world.apply(&[MetadataRecord::FeatureLevel { name: BALANCE.to_owned(), level: 0 }]), false),
    ];
    assert!(moves(&mut world(), &[1, 2, 4]));
    for (case, change, lead_moves) in cases {
        let mut world = world();
        change(&mut world);
        assert_eq!((moves(&mut world, &[1, 2, 4]), moves(&mut world, &[2, 1, 3])), (false, lead_moves), "{case}");
    }
}

#[test]
fn a_stale_or_malformed_move_changes_nothing() {
    let mut world = world();
    let stale = step(&world, &[1, 2, 4]);
    assert!(moves(&mut world, &[1, 3, 2]));
    assert!(!submit(&mut world, stale));
    for replicas in [&[][..], &[1, 2], &[1, 2, 2], &[1, 2, 9], &[1, 2, 3, 4]] {
        assert!(!moves(&mut world, replicas), "{replicas:?}");
    }
}

#[test]
fn a_cancelled_move_restores_the_order_unless_an_operator_has_taken_over() {
    let cancel = |world: &mut World| submit(world, BalanceMove { is_cancel: true, ..step(world, &[1, 2, 3]) });
    let mut world = world();
    assert!(!cancel(&mut world) && moves(&mut world, &[4, 2, 3]));
    world.fence(4);
    assert!(cancel(&mut world));
    assert_eq!(world.partition("t").replicas.to_vec(), broker_ids(&[1, 2, 3]));
    world.join(4);
    assert!(moves(&mut world, &[4, 2, 3]));
    reassign(&mut world, Some(&[1, 2, 4])).unwrap();
    assert!(!cancel(&mut world));
    assert_eq!(world.partition("t").target(), broker_ids(&[1, 2, 4]));
}

#[test]
fn what_an_operator_places_is_noted_until_it_is_released() {
    let mut world = world();
    let (topic, placed) = (world.first_of("t").topic, |listed: &[i32]| Placed::Some(listed.iter().copied().collect()));
    let grow = |count, assignments| {
        let topics = vec![NewPartitions { name: "t".to_owned(), count, assignments }];
        ControllerRequest::CreatePartitions { topics, validate_only: false }
    };
    world.submit(&grow(3, None));
    world.create(NewTopic::with_defaults("spread")).unwrap();
    assert!(reassign(&mut world, Some(&[9, 2, 3])).is_err());
    assert_eq!(notes(&world), []);
    world.submit(&grow(4, Some(vec![broker_ids(&[1, 2, 3])])));
    let earlier = notes(&world);
    reassign(&mut world, Some(&[1, 2, 4])).unwrap();
    release(&mut world);
    assert_eq!(world.image.placed(topic), placed(&[0, 3]), "the reassignment has not ended");
    reassign(&mut world, None).unwrap();
    world.submit(&ControllerRequest::ReleasePlacements(earlier));
    assert_eq!(world.image.placed(topic), placed(&[0, 3]), "the day has begun anew");
    world.submit(&ControllerRequest::DeleteTopics { topics: vec![TopicSelector::Id(topic)] });
    release(&mut world);
    assert_eq!(notes(&world), []);

    world.create_with_assignment("large", vec![vec![1]; 1_001]);
    assert_eq!(world.image.placed(world.first_of("large").topic), Placed::All);
}

#[test]
fn a_cordoned_node_keeps_its_replicas_and_gets_no_more() {
    let mut world = world();
    set_on_node(&mut world, 3, CORDONED_KEY, "/a,/b");
    world.submit(&ControllerRequest::ReportCordon { id: 3.into(), report: Some("/a,/b".to_owned()) });
    assert!(world.set(ConfigResource::broker(3.into()), cordon::REPORT_KEY, None).is_err());
    world.create(NewTopic { partitions: 8, ..NewTopic::with_defaults("new") }).unwrap();
    assert!(world.image.topic_by_name("new").unwrap().partitions.iter().all(|now| now.isr.len() == 3 && !now.isr.contains(&3.into())));
    assert_eq!(reassign(&mut world, Some(&[3, 2, 1])), Ok(()));

    set_on_node(&mut world, 4, CORDONED_KEY, "*");
    let refused = reassign(&mut world, Some(&[4, 2, 1])).unwrap_err();
    assert!(refused.code == ErrorCode::InvalidReplicaAssignment && refused.message.unwrap().contains("cordoned"));
    let refused = world.create(NewTopic { replication_factor: 3, ..NewTopic::with_defaults("fewer") }).unwrap_err();
    assert!(refused.code == ErrorCode::InvalidReplicationFactor && refused.message.unwrap().contains("2 of the 4 broker(s) are cordoned"));
    set_on_node(&mut world, 1, DECOMMISSION_KEY, "true");
    maintain(&mut world);
    assert!(!world.partition("t").is_moving(), "only a cordoned node could take the replica");
    set_on_node(&mut world, 4, CORDONED_KEY, "");
    maintain(&mut world);
    assert_eq!(world.partition("t").adding.to_vec(), broker_ids(&[4]));
}

#[test]
fn the_default_factor_leaves_a_cordoned_node_out_and_the_topic_of_groups_grows_afterwards() {
    let mut world = World::cluster(3);
    set_on_node(&mut world, 3, CORDONED_KEY, "*");
    for name in ["t", GROUP_OFFSETS_TOPIC] {
        assert_eq!(world.create(NewTopic::with_defaults(name)).unwrap().replication_factor, 2, "{name}");
    }
    world.create(NewTopic { replication_factor: 2, ..NewTopic::with_defaults("chosen") }).unwrap();
    let min_isr = |name| coreline_metadata::config::promise::Promise::of(&world.image, name).min_insync_replicas;
    assert_eq!(min_isr("t"), 2, "no record of it is acknowledged with one copy");
    assert_eq!(min_isr("chosen"), min_isr(GROUP_OFFSETS_TOPIC));
    assert_ne!(min_isr("chosen"), 2);
    maintain(&mut world);
    assert!(!world.partition(GROUP_OFFSETS_TOPIC).is_moving());
    set_on_node(&mut world, 3, CORDONED_KEY, "");
    maintain(&mut world);
    assert_eq!(world.partition(GROUP_OFFSETS_TOPIC).adding.to_vec(), broker_ids(&[3]));
}

#[test]
fn a_copy_of_the_balancer_needs_the_room_that_a_repair_needs() {
    let mut world = world();
    let second = TopicPartition { partition: 1, ..world.first_of("t") };
    let both = |world: &mut World| {
        let partition_epoch = world.image.partition(second).expect("created").partition_epoch;
        let moves = vec![step(world, &[1, 2, 4]), BalanceMove { partition: second, partition_epoch, ..step(world, &[2, 3, 4]) }];
        world.submit(&ControllerRequest::Balance(moves))
    };
    measure(&mut world, &[(1, 0)], 10_000);
    assert_eq!(both(&mut world), ControllerResponse::Balanced(vec![false, false]), "node 4 has not told its room");
    measure(&mut world, &[(4, 70_000)], 10_000);
    assert_eq!(both(&mut world), ControllerResponse::Balanced(vec![false, false]));
    measure(&mut world, &[(4, 65_000)], 10_000);
    assert_eq!(both(&mut world), ControllerResponse::Balanced(vec![true, false]), "the first copy counts");
    assert_eq!(both(&mut world), ControllerResponse::Balanced(vec![false, false]), "also while it runs");
}
