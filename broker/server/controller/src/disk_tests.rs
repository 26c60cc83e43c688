//! What the controller decides when disks are full or damaged, and when a data directory returns after another one had its place.

use coreline_metadata::ConfigResource;
use coreline_metadata::disks::{DAMAGED_KEY, Disks};
use coreline_metadata::image::GROUP_OFFSETS_TOPIC;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::BrokerId;

use super::node_tests::{empty_disk, maintain, reassign, set_isr, state, three};
use super::testing::World;
use crate::api::*;

fn set_full(world: &mut World, id: i32, full: bool) {
    world.submit(&ControllerRequest::ReportRoom { id: BrokerId::new(id), epoch: world.epoch(id), full });
}

fn set_damaged(world: &mut World, id: i32, is_damaged: bool) {
    let (damaged, mended) = Some(world.first_of("t")).into_iter().partition(|_| is_damaged);
    world.submit(&ControllerRequest::ReportDamage { id: BrokerId::new(id), epoch: world.epoch(id), damaged, mended });
}

/// Neither the cluster nor an operator gives the lead to the preferred replica.
fn assert_at_rest(world: &mut World) {
    let before = state(world);
    world.submit(&ControllerRequest::ElectLeaders { kind: ElectionType::Preferred, topics: None });
    assert_eq!((maintain(world, &[1, 2, 3], &[]), state(world)), (0, before));
}

#[test]
fn full_disks_leave_one_after_the_other_and_the_last_one_stays() {
    let mut world = three();
    world.create_with_assignment(GROUP_OFFSETS_TOPIC, vec![vec![1, 2, 3]]);
    for (id, expected) in [(1, (2, vec![2, 3], vec![])), (2, (3, vec![3], vec![2])), (3, (3, vec![3], vec![2]))] {
        set_full(&mut world, id, true);
        assert_eq!(state(&world), expected);
        assert_at_rest(&mut world);
    }
    assert_eq!(world.partition(GROUP_OFFSETS_TOPIC).isr.len(), 2, "offset commits go on from the reserve");
    assert_eq!(set_isr(&mut world, &[1, 2, 3]), Ok(()));
    assert_at_rest(&mut world);
    set_full(&mut world, 2, false);
    assert_eq!(state(&world), (2, vec![2], vec![1, 3]));
    world.create_with_assignment("new", vec![vec![1, 2]]);
    assert_eq!(world.partition("new").leader.get(), 2);
}

#[test]
fn a_full_leader_that_is_alone_in_sync_gives_way_to_an_eligible_replica() {
    let mut world = three();
    assert_eq!((set_isr(&mut world, &[1, 3]), set_isr(&mut world, &[1])), (Ok(()), Ok(())));
    set_full(&mut world, 1, true);
    assert_eq!(state(&world), (3, vec![3], vec![1]));
    assert_at_rest(&mut world);
}

#[test]
fn a_damaged_replica_leaves_when_the_others_suffice_and_returns_in_a_new_epoch() {
    let mut world = three();
    assert_eq!(set_isr(&mut world, &[1, 2]), Ok(()));
    set_damaged(&mut world, 1, true);
    assert_eq!(state(&world), (2, vec![1, 2], vec![]), "acks=all needs it");
    assert_at_rest(&mut world);
    assert_eq!((set_isr(&mut world, &[1, 2, 3]), maintain(&mut world, &[], &[]), state(&world)), (Ok(()), 1, (2, vec![2, 3], vec![])));
    assert_eq!(set_isr(&mut world, &[1, 2, 3]), Err(ErrorCode::IneligibleReplica));

    let resource = ConfigResource::broker(BrokerId::new(1));
    assert!(world.set(resource.clone(), DAMAGED_KEY, None).is_err());
    assert_eq!(world.alter(ConfigAlteration { resource, replace_all: true, entries: Vec::new() }), Ok(()));
    assert!(!Disks::of(&world.image).are_well(), "no client changes the report");

    let before = world.partition("t").leader_epoch;
    set_damaged(&mut world, 1, false);
    assert_eq!((world.partition("t").leader_epoch, set_isr(&mut world, &[1, 2, 3])), (before.next(), Ok(())));
}

#[test]
fn where_all_replicas_are_damaged_nothing_moves_and_a_restart_forgets_it() {
    let mut world = three();
    (1..=3).for_each(|id| set_damaged(&mut world, id, true));
    assert_eq!(state(&world), (3, vec![2, 3], vec![]));
    assert_at_rest(&mut world);
    (1..=3).for_each(|id| world.join(id));
    assert!(Disks::of(&world.image).are_well());
}

/// Stops node 1 and starts it with another directory. Returns what the one before would register with.
fn swap(world: &mut World, directory: NodeRegistration) -> NodeRegistration {
    let before = world.registration(1);
    world.fence(1);
    assert_eq!(world.start(directory), Ok(1));
    before
}

#[test]
fn each_directory_gets_back_what_only_it_has() {
    let mut world = three();
    world.create_with_assignment("old", vec![vec![1]]);
    let empty = empty_disk(&mut world, 1);
    let real = swap(&mut world, empty);
    world.create_with_assignment("new", vec![vec![1]]);
    assert_eq!(set_isr(&mut world, &[1, 2, 3]), Ok(()));
    assert_eq!(world.start(real.clone()).map_err(|error| error.code), Err(ErrorCode::DuplicateBrokerRegistration), "never two at once");
    let leaders = |world: &World| ["old", "new"].map(|topic| world.partition(topic).leader.get());
    let mut third = empty_disk(&mut world, 1);
    third.facts.directory[1] ^= 1;
    let stand_in = swap(&mut world, third);
    assert_eq!(leaders(&world), [-1, -1]);
    swap(&mut world, real);
    assert_eq!((leaders(&world), state(&world)), ([1, -1], (2, vec![2, 3], vec![])));
    swap(&mut world, stand_in);
    assert_eq!(leaders(&world), [-1, 1]);
}

#[test]
fn among_several_replicas_only_the_last_leader_as_it_was_returns_by_itself() {
    for (is_older_copy, is_given_up, leader) in [(false, false, 1), (true, false, -1), (false, true, -1)] {
        let mut world = World::cluster(3);
        world.create_with_assignment("t", vec![vec![1, 2]]);
        world.fence(2);
        let empty = empty_disk(&mut world, 1);
        let mut real = swap(&mut world, empty);
        assert_eq!(reassign(&mut world, Some(&[1, 2])), Ok(()));
        real.last_epoch -= i64::from(is_older_copy);
        if is_given_up {
            world.submit(&ControllerRequest::ElectLeaders { kind: ElectionType::Unclean, topics: None });
        }
        swap(&mut world, real);
        assert_eq!(state(&world).0, leader, "{is_older_copy} {is_given_up}");
    }
}

#[test]
fn a_copy_of_the_last_leader_waits_for_all_replicas_or_for_the_operator() {
    for (replicas, is_given_up) in [(vec![1], false), (vec![1, 2], false), (vec![1, 2], true)] {
        let mut world = World::cluster(3);
        world.create_with_assignment("t", vec![replicas.clone()]);
        world.fence(2);
        let copy = NodeRegistration { clean: false, damaged: vec![NodeRegistration::COPY], ..world.registration(1) };
        assert_eq!(world.start(copy), Ok(1));
        world.join(1);
        assert_eq!(state(&world).0, if replicas.len() == 1 { 1 } else { -1 });
        match is_given_up {
            true => drop(world.submit(&ControllerRequest::ElectLeaders { kind: ElectionType::Unclean, topics: None })),
            false => world.join(2),
        }
        assert_eq!(state(&world).0, 1);
    }
}
