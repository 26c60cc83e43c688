//! What the controller checks before it takes a slow follower out of an ISR.

use coreline_metadata::ConfigResource;
use coreline_metadata::feature::BALANCE;
use coreline_metadata::node::DRAINED_KEY;
use coreline_metadata::objective::{EVICTION_KEY, OBJECTIVE_KEY};
use coreline_metadata::record::MetadataRecord;

use super::node_tests::{reassign, set_isr, state};
use super::testing::{World, broker_ids};
use crate::api::{ControllerRequest, ControllerResponse};

/// Six nodes with an objective, and the topic `t` on these.
fn with_objective(replicas: &[i32]) -> World {
    let mut world = World::cluster(6);
    world.create_with_assignment("t", vec![replicas.to_vec()]);
    world.set(ConfigResource::broker_default(), OBJECTIVE_KEY, Some("10")).unwrap();
    world
}

/// True if the controller accepts. Either way the partition epoch moves, so that the leader sees its request settled.
fn evict(world: &mut World, staying: &[i32]) -> bool {
    let before = world.partition("t").clone();
    let ControllerRequest::AlterPartitions { broker, broker_epoch, changes } = world.isr_request(world.first_of("t"), &broker_ids(staying))
    else {
        panic!("another request")
    };
    let answer = world.submit(&ControllerRequest::EvictFollowers { broker, broker_epoch, changes });
    let is_accepted = answer == ControllerResponse::AlterPartitions(vec![Ok(())]);
    assert_eq!(world.partition("t").partition_epoch, before.partition_epoch + 1);
    assert_eq!(world.partition("t").isr != before.isr, is_accepted);
    is_accepted
}

#[test]
fn an_evicted_follower_is_not_eligible_and_the_isr_keeps_two_and_a_majority() {
    let mut world = with_objective(&[1, 2, 3]);
    world.set(ConfigResource::topic("t"), "min.insync.replicas", Some("1")).unwrap();
    assert!(!evict(&mut world, &[1]) && evict(&mut world, &[1, 2]));
    assert_eq!(state(&world), (1, vec![1, 2], vec![]));
    assert!(!evict(&mut world, &[1]) && !evict(&mut world, &[1, 3]) && !evict(&mut world, &[1, 2, 3]));
    assert_eq!(set_isr(&mut world, &[1]), Ok(()), "a follower that lags leaves as before");

    let mut world = with_objective(&[1, 2, 3, 4, 5]);
    assert!(!evict(&mut world, &[1, 2]) && evict(&mut world, &[1, 2, 3]));
}

#[test]
fn an_eviction_is_refused_after_a_change_that_the_leader_did_not_know() {
    let changes: [fn(&mut World); 6] = [
        |world| world.set(ConfigResource::topic("t"), "min.insync.replicas", Some("3")).unwrap(),
        |world| world.set(ConfigResource::topic("t"), EVICTION_KEY, Some("false")).unwrap(),
        |world| world.set(ConfigResource::broker_default(), OBJECTIVE_KEY, None).unwrap(),
        |world| world.set(ConfigResource::broker(2.into()), DRAINED_KEY, Some("true")).unwrap(),
        |world| reassign(world, Some(&[1, 2, 4])).unwrap(),
        |world| _ = world.apply(&[MetadataRecord::FeatureLevel { name: BALANCE.to_owned(), level: 0 }]),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut world = with_objective(&[1, 2, 3]);
        change(&mut world);
        assert!(!evict(&mut world, &[1, 2]), "change {number}");
    }
}

#[test]
fn a_single_node_cannot_have_an_objective_of_its_own() {
    assert!(with_objective(&[1]).set(ConfigResource::broker(1.into()), OBJECTIVE_KEY, Some("5")).is_err());
}
