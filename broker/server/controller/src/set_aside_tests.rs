//! What the controller decides about the partitions of a node that is set aside.

use coreline_metadata::ConfigResource;
use coreline_metadata::node::DRAINED_KEY;
use coreline_metadata::objective::EVICTION_KEY;
use coreline_metadata::probation::{DRAINED_NOW_KEY, Effect, PROBATION_KEY, Verdict};

use super::node_tests::{reassign, state};
use super::testing::{World, broker_ids};
use crate::{ControllerRequest, Ruling};

fn cluster(replicas: &[i32]) -> World {
    let mut world = World::cluster(5);
    world.create_with_assignment("t", vec![replicas.to_vec()]);
    world
}

fn judge(world: &mut World, id: i32, effect: Effect, is_helpless: bool) {
    let verdict = Verdict { effect, epoch: world.epoch(id), count: 1, reason: "it is slow".to_owned() };
    world.submit(&ControllerRequest::Judge(Ruling { id: id.into(), verdict: Some(verdict), is_helpless }));
}

fn round(world: &mut World) {
    world.submit(&ControllerRequest::Maintain { steady: broker_ids(&[1, 2, 3]), voters: Vec::new() });
}

#[test]
fn a_sick_leader_hands_over_if_it_can_and_is_replaced_if_it_cannot() {
    let mut world = cluster(&[1, 2, 3]);
    judge(&mut world, 1, Effect::Enforced, false);
    assert_eq!((state(&world), world.partition("t").successor()), ((1, vec![1, 2, 3], vec![]), Some(2.into())));
    world.hand_over();
    assert_eq!(state(&world), (2, vec![2, 3], vec![]));

    let mut world = cluster(&[1, 2, 3]);
    judge(&mut world, 1, Effect::Enforced, true);
    assert_eq!(state(&world), (2, vec![2, 3], vec![]));
}

#[test]
fn an_isr_that_cannot_spare_a_sick_node_keeps_it_but_not_as_its_leader() {
    let needs: [(&[i32], fn(&mut World)); 5] = [
        (&[1, 2], |world| world.set(ConfigResource::topic("t"), "min.insync.replicas", Some("1")).unwrap()),
        (&[1, 2, 3], |world| world.set(ConfigResource::topic("t"), "min.insync.replicas", Some("3")).unwrap()),
        (&[1, 2, 3], |world| world.set(ConfigResource::topic("t"), EVICTION_KEY, Some("false")).unwrap()),
        (&[1, 2, 3], |world| world.fence(3)),
        (&[1, 2, 3], |world| reassign(world, Some(&[1, 2, 4])).unwrap()),
    ];
    for (number, (replicas, need)) in needs.into_iter().enumerate() {
        let mut world = cluster(replicas);
        need(&mut world);
        judge(&mut world, 1, Effect::Enforced, true);
        round(&mut world);
        world.hand_over();
        let (leader, isr, _) = state(&world);
        assert!(leader == 2 && isr.contains(&1), "case {number}: {leader} leads {isr:?}");
    }
    let mut world = cluster(&[1]);
    judge(&mut world, 1, Effect::Enforced, true);
    assert_eq!(state(&world), (1, vec![1], vec![]));
}

#[test]
fn advice_moves_nothing_and_a_restart_leaves_only_the_memory() {
    let mut world = cluster(&[1, 2, 3]);
    judge(&mut world, 1, Effect::Advised, true);
    round(&mut world);
    assert_eq!((state(&world), world.partition("t").successor()), ((1, vec![1, 2, 3], vec![]), None));
    assert!(world.set(ConfigResource::broker(1.into()), PROBATION_KEY, None).is_err(), "no client changes it");
    judge(&mut world, 1, Effect::Enforced, true);
    world.join(1);
    assert!(!world.image.is_set_aside(1.into()) && world.image.verdict(1.into()).is_some());
}

#[test]
fn a_drain_with_now_needs_no_word_from_the_node() {
    let mut world = cluster(&[1, 2, 3]);
    for key in [DRAINED_KEY, DRAINED_NOW_KEY] {
        world.set(ConfigResource::broker(1.into()), key, Some("true")).unwrap();
    }
    round(&mut world);
    assert_eq!(state(&world), (2, vec![2, 3], vec![]));
}
