//! What the controller decides when an empty node has taken the address of an intact one, and another node's disk is lost for good.

use coreline_metadata::ConfigResource;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, LeaderEpoch};

use super::former::FORMER_KEY;
use super::node_tests::{empty_disk, maintain, set_isr, state};
use super::ousted_member;
use super::testing::World;
use crate::api::*;

/// Five nodes and the topic `t` on these, of which two must be in sync.
fn with_topic(replicas: &[i32]) -> World {
    let mut world = World::cluster(5);
    world.create_with_assignment("t", vec![replicas.to_vec()]);
    world.set(ConfigResource::topic("t"), "min.insync.replicas", Some("2")).expect("set");
    world
}

/// An empty node takes the place of a fenced one. Returns the registration of the old directory at another address.
fn replace(world: &mut World, id: i32) -> NodeRegistration {
    let mut old = world.registration(id);
    old.facts.address = format!("moved-{id}:9093");
    let mut empty = empty_disk(world, id);
    empty.facts.directory = old.incarnation;
    empty.facts.member += 100;
    assert_eq!(world.start(empty), Ok(id));
    old
}

fn elect_unclean(world: &mut World) {
    world.submit(&ControllerRequest::ElectLeaders { kind: ElectionType::Unclean, topics: None });
}

#[test]
fn the_only_replica_returns_while_another_node_is_gone() {
    let mut world = with_topic(&[3]);
    world.fence(3);
    let old = replace(&mut world, 3);
    world.fence(2);
    assert_eq!(ousted_member(&world.image, &old), Some(203));
    assert_eq!(world.start(old), Ok(3));
    assert_eq!(state(&world), (3, vec![3], vec![]));
}

#[test]
fn an_eligible_replica_is_eligible_again_in_any_order() {
    for stops in [[2, 3], [3, 2]] {
        for replaced in [&[3][..], &[3, 3], &[2, 3], &[3, 2]] {
            let mut world = with_topic(&[2, 3]);
            stops.into_iter().for_each(|id| world.fence(id));
            let mut intact = None;
            for id in replaced {
                world.fence(*id);
                let old = replace(&mut world, *id);
                intact = intact.or(Some(old).filter(|_| *id == 3));
                assert_eq!(state(&world).0, -1, "an empty node leads");
                maintain(&mut world, &[], &[]);
            }
            assert_eq!(world.start(intact.expect("node 3 was replaced")), Ok(3), "{stops:?} {replaced:?}");
            assert_eq!(state(&world).0, 3, "{stops:?} {replaced:?}");
            assert_eq!(world.partition("t").unclean_epoch, LeaderEpoch::NONE, "{stops:?} {replaced:?}");
            if replaced.contains(&2) {
                // Its directory stays eligible until the partition can acknowledge records again.
                assert_eq!(set_isr(&mut world, &[2, 3]), Ok(()));
            }
            maintain(&mut world, &[], &[]);
            let mut settings = (1..=5).filter_map(|id| world.image.config(&ConfigResource::broker(BrokerId::new(id))));
            assert!(settings.all(|settings| !settings.contains_key(FORMER_KEY)), "nothing is left to remember");
        }
    }
}

#[test]
fn a_returning_directory_that_may_lack_records_is_not_elected() {
    for (class, fate, is_elected) in [
        ("durable", "power cut", true),
        ("replicated", "killed", true),
        ("replicated", "power cut", false),
        ("memory", "killed", false),
        ("durable", "older copy", false),
        ("durable", "snapshot", false),
        ("durable", "damaged", false),
    ] {
        let mut world = with_topic(&[2, 3]);
        world.set(ConfigResource::topic("t"), "durability.class", Some(class)).expect("set");
        world.fence(3);
        world.fence(2);
        let mut old = NodeRegistration { clean: false, ..replace(&mut world, 3) };
        match fate {
            "power cut" => old.facts.boot_id = [9; 16],
            "older copy" => old.last_epoch -= 1,
            "snapshot" => old.damaged = vec![NodeRegistration::COPY],
            "damaged" => old.damaged = vec![world.first_of("t")],
            _ => {}
        }
        assert_eq!(world.start(old), Ok(3));
        assert_eq!(state(&world).0, if is_elected { 3 } else { -1 }, "{class}, {fate}");
    }
}

#[test]
fn a_directory_counts_no_more_once_the_partition_has_had_a_leader() {
    let mut world = with_topic(&[2, 3]);
    world.fence(3);
    world.fence(2);
    let old = replace(&mut world, 3);
    world.join(2);
    assert_eq!(set_isr(&mut world, &[2, 3]), Ok(()));
    world.fence(3);
    world.fence(2);
    assert_eq!(world.start(old).map_err(|error| error.code), Err(ErrorCode::InvalidRequest));
}

#[test]
fn an_unclean_election_prefers_the_outdated_replica_to_an_empty_one() {
    let mut world = World::cluster(3);
    world.create_with_assignment("t", vec![vec![2, 3]]);
    world.fence(3);
    world.fence(2);
    replace(&mut world, 2);
    let outdated = replace(&mut world, 3);
    assert_eq!(world.start(outdated), Ok(3));
    assert_eq!(state(&world).0, -1, "only the operator may give up records");
    elect_unclean(&mut world);
    assert_eq!(state(&world).0, 3);
}

#[test]
fn a_successor_stays_while_only_a_dead_node_shares_its_records() {
    let mut world = with_topic(&[3, 2]);
    world.create_with_assignment("single", vec![vec![3]]);
    world.fence(3);
    let old = replace(&mut world, 3);
    assert_eq!(set_isr(&mut world, &[3, 2]), Ok(()));
    world.fence(2);
    assert_eq!(ousted_member(&world.image, &old), None);
    let why = world.start(old).expect_err("it waits").message.expect("a reason");
    assert!(why.contains("when t:0, which only n3:9093 has, is on another node"), "{why}");
}

#[test]
fn two_outdated_directories_do_not_put_each_other_out_in_turn() {
    let mut world = World::cluster(4);
    world.create_with_assignment("first", vec![vec![2, 3]]);
    world.create_with_assignment("t", vec![vec![4, 3]]);
    world.fence(3);
    world.fence(2);
    let outdated = replace(&mut world, 3);
    world.fence(4);
    let why = world.start(outdated).expect_err("it waits").message.expect("a reason");
    assert!(why.contains("when t:0, of which n3:9093 may have more, has a leader"), "{why}");
}

/// Nodes 2 and 3 crash. An empty node takes the place of 3, the follower, while the session of 2 still runs.
fn replaced_under_a_dead_leader(replicas: &[i32]) -> (World, NodeRegistration) {
    let mut world = with_topic(replicas);
    replicas.iter().skip(1).rev().for_each(|id| world.fence(*id));
    let old = replace(&mut world, 3);
    assert_eq!(state(&world), (2, vec![2], vec![]));
    (world, old)
}

#[test]
fn an_eligible_replica_is_elected_whenever_the_session_of_the_dead_leader_ends() {
    for replicas in [&[2, 3][..], &[2, 3, 4]] {
        for steps in ["fence return", "return fence", "round fence round return", "fence lose return", "again fence lose return"] {
            let (mut world, old) = replaced_under_a_dead_leader(replicas);
            for step in steps.split(' ') {
                match step {
                    "fence" => world.fence(2),
                    "lose" => drop(replace(&mut world, 2)),
                    "round" => drop(maintain(&mut world, &[], &[])),
                    "again" => world.join(2),
                    _ => assert_eq!(world.start(old.clone()), Ok(3), "{replicas:?}: {steps}"),
                }
            }
            assert_eq!((state(&world).0, world.partition("t").unclean_epoch), (3, LeaderEpoch::NONE), "{replicas:?}: {steps}");
        }
    }
}

#[test]
fn it_is_not_elected_if_the_leader_could_acknowledge_meanwhile() {
    for cause in ["the successor in sync", "another in sync", "a lower min ISR"] {
        let (mut world, old) = replaced_under_a_dead_leader(&[2, 3, 4]);
        match cause {
            "a lower min ISR" => {
                for min in ["1", "2"] {
                    world.set(ConfigResource::topic("t"), "min.insync.replicas", Some(min)).expect("set");
                }
            }
            _ => {
                world.join(4);
                let other = if cause == "another in sync" { 4 } else { 3 };
                assert_eq!(set_isr(&mut world, &[2, other]), Ok(()));
                world.fence(other);
            }
        }
        world.fence(2);
        let _ = world.start(old);
        assert_eq!(state(&world).0, -1, "{cause}");
    }
}
