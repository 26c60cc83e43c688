//! What the controller decides when nodes and disks stay away.

use coreline_metadata::ConfigResource;
use coreline_metadata::config::balance::{CORDONED_KEY, MODE_KEY, REPAIR_AFTER_KEY};
use coreline_metadata::disks::Hindrance;
use coreline_metadata::node::{DECOMMISSION_KEY, DRAINED_KEY};
use coreline_wire::ids::BrokerId;

use super::node_tests::{reassign, set_isr};
use super::reassign::MOVES_PER_NODE_MAX;
use super::repair::{Overdue, RepairRound, is_due};
use super::room::{Room, Space};
use super::testing::{World, broker_ids};
use crate::api::*;

fn with(nodes: i32, replicas: &[i32]) -> World {
    let mut world = World::cluster(nodes);
    world.create_with_assignment("t", vec![replicas.to_vec()]);
    world
}

fn round_of(world: &mut World, overdue: Overdue) -> RepairRound {
    let ControllerResponse::Repair(round) = world.submit(&ControllerRequest::Repair(overdue)) else { panic!("another answer") };
    round
}

fn round(world: &mut World, overdue: &[i32]) -> RepairRound {
    round_of(world, Overdue { nodes: broker_ids(overdue).into_iter().collect(), ..Overdue::default() })
}

fn replicas(world: &World) -> Vec<i32> {
    world.partition("t").replicas.iter().map(|id| id.get()).collect()
}

fn node(id: i32) -> ConfigResource {
    ConfigResource::broker(BrokerId::new(id))
}

#[test]
fn an_absent_replica_goes_when_its_replacement_is_in_sync_and_its_node_stays_a_member() {
    let mut world = with(4, &[1, 2, 3]);
    assert_eq!(round(&mut world, &[2]), RepairRound::default(), "it has returned since the request");
    world.fence(2);
    assert_eq!((round(&mut world, &[2]).started, replicas(&world)), (1, vec![1, 4, 3, 2]));
    assert_eq!((round(&mut world, &[2]), world.history.last()), (RepairRound::default(), Some(&vec![])));
    assert_eq!((set_isr(&mut world, &[1, 3, 4]), replicas(&world)), (Ok(()), vec![1, 4, 3]));
    round(&mut world, &[2]);
    assert!(!is_due(&world.image, &Overdue::default()), "nothing is left to remember");
    world.join(2);
}

#[test]
fn each_of_these_stops_a_repair() {
    let all = ConfigResource::broker_default;
    let cases = [
        (all(), MODE_KEY, "leaders"),
        (all(), REPAIR_AFTER_KEY, "-1"),
        (node(2), DRAINED_KEY, "true"),
        (node(4), DRAINED_KEY, "true"),
        (node(4), CORDONED_KEY, "*"),
    ];
    for (resource, key, value) in cases {
        let mut world = with(4, &[1, 2, 3]);
        world.set(resource.clone(), key, Some(value)).expect("set");
        world.fence(2);
        let done = round(&mut world, &[2]);
        assert_eq!((replicas(&world), done.without_node), (vec![1, 2, 3], usize::from(resource == node(4))), "{key} of {resource:?}");
    }
    let mut world = with(5, &[1, 2, 3]);
    [2, 5].into_iter().for_each(|id| world.fence(id));
    assert_eq!(round(&mut world, &[2]).started, 0, "two of five are absent");
    world.join(6);
    assert_eq!(round(&mut world, &[2]).started, 1, "two of six");
}

#[test]
fn a_node_that_returns_cancels_the_repair_once_it_is_in_sync_unless_an_operator_has_taken_it_over() {
    for is_taken_over in [false, true] {
        let mut world = with(4, &[2, 1, 3]);
        world.fence(2);
        round(&mut world, &[2]);
        if is_taken_over {
            assert_eq!(reassign(&mut world, Some(&[4, 1, 3])), Ok(()));
        }
        world.join(2);
        assert_eq!((round(&mut world, &[]).cancelled, set_isr(&mut world, &[1, 2, 3])), (0, Ok(())));
        round(&mut world, &[]);
        assert_eq!(replicas(&world), if is_taken_over { vec![4, 1, 3, 2] } else { vec![2, 1, 3] });
        assert!(!is_due(&world.image, &Overdue::default()));
    }
}

#[test]
fn an_operators_reassignment_is_left_alone() {
    let mut world = with(5, &[1, 2, 3]);
    assert_eq!(reassign(&mut world, Some(&[1, 2, 4])), Ok(()));
    world.fence(2);
    assert_eq!((round(&mut world, &[2]).started, set_isr(&mut world, &[1, 3, 4])), (0, Ok(())));
    assert_eq!((round(&mut world, &[2]).started, world.partition("t").target().len()), (1, 3));
}

#[test]
fn a_replacement_that_goes_away_is_replaced_too() {
    let mut world = with(6, &[1, 2, 3]);
    world.fence(2);
    round(&mut world, &[2]);
    let first = replicas(&world)[1];
    world.fence(first);
    assert_eq!((round(&mut world, &[2, first]).started, replicas(&world).contains(&first)), (1, false));
    world.join(2);
    assert_eq!((set_isr(&mut world, &[1, 2, 3]), round(&mut world, &[first]).cancelled, replicas(&world)), (Ok(()), 1, vec![1, 2, 3]));
}

#[test]
fn a_partition_without_a_sound_leader_keeps_its_replicas() {
    let mut world = with(4, &[2]);
    world.create_with_assignment("damaged", vec![vec![1, 2]]);
    world.fence(2);
    let damaged = vec![world.first_of("damaged")];
    world.submit(&ControllerRequest::ReportDamage { id: BrokerId::new(1), epoch: world.epoch(1), damaged, mended: Vec::new() });
    assert_eq!(round(&mut world, &[2]), RepairRound { leaderless: 2, ..RepairRound::default() });
}

#[test]
fn a_replica_that_an_unclean_election_has_passed_over_is_kept_until_it_has_been_in_sync() {
    let mut world = with(4, &[2, 1]);
    assert_eq!(set_isr(&mut world, &[2]), Ok(()));
    world.fence(2);
    world.submit(&ControllerRequest::ElectLeaders { kind: ElectionType::Unclean, topics: None });
    assert_eq!(round(&mut world, &[2]), RepairRound { unclean: 1, ..RepairRound::default() });
    world.join(2);
    assert_eq!(set_isr(&mut world, &[1, 2]), Ok(()));
    round(&mut world, &[]);
    world.fence(2);
    assert_eq!(round(&mut world, &[2]).started, 1, "that election was before this absence");
}

#[test]
fn an_unclean_election_of_the_replacement_does_not_end_the_repair_but_a_decommission_does() {
    let mut world = with(6, &[1, 2]);
    world.fence(2);
    round(&mut world, &[2]);
    let new = replicas(&world)[1];
    world.fence(1);
    world.submit(&ControllerRequest::ElectLeaders { kind: ElectionType::Unclean, topics: None });
    round(&mut world, &[2]);
    assert_eq!((world.partition("t").leader.get(), replicas(&world)), (new, vec![1, new, 2]));
    world.set(node(2), DECOMMISSION_KEY, Some("true")).expect("set");
    round(&mut world, &[2]);
    assert_eq!(replicas(&world), [1, new]);
}

#[test]
fn the_fewest_copies_go_first_and_a_node_copies_a_bounded_number() {
    let mut world = World::cluster(4);
    world.create_with_assignment("many", vec![vec![1, 2, 3]; 2 * MOVES_PER_NODE_MAX]);
    let last = coreline_wire::ids::TopicPartition { partition: 2 * MOVES_PER_NODE_MAX as i32 - 1, ..world.first_of("many") };
    world.fence(2);
    world.submit(&world.isr_request(last, &broker_ids(&[1])));
    assert_eq!((round(&mut world, &[2]).started, round(&mut world, &[2]).started), (MOVES_PER_NODE_MAX, 0));
    assert!(world.image.partition(last).is_some_and(|now| now.is_moving()));
}

#[test]
fn a_rack_gets_a_second_replica_only_if_no_other_is_live() {
    for (absent, expected) in [(&[3][..], &[6][..]), (&[3, 6], &[4, 5])] {
        let mut world = World::cluster(0);
        for id in 1..=6 {
            let registration = NodeRegistration { rack: Some(format!("rack-{}", id % 3)), ..world.registration(id) };
            world.start(registration).expect("registered");
        }
        world.create_with_assignment("t", vec![vec![1, 2, 3]; 10]);
        absent.iter().for_each(|id| world.fence(*id));
        assert_eq!(round(&mut world, &[3]).started, 10);
        assert!(world.image.partitions().all(|(_, now)| expected.contains(&now.adding[0].get())), "without {absent:?}");
    }
}

#[test]
fn a_failed_disk_loses_only_its_own_replicas() {
    let mut world = with(4, &[1, 2, 3]);
    world.create_with_assignment("beside", vec![vec![1, 2, 3]]);
    let (id, [lost, beside]) = (BrokerId::new(2), ["t", "beside"].map(|topic| world.first_of(topic)));
    world.submit(&ControllerRequest::ReportHindered { id, epoch: world.epoch(2), changes: vec![(lost, Some(Hindrance::Offline))] });
    let overdue = Overdue { replicas: [(id, lost), (id, beside)].into(), ..Overdue::default() };
    assert_eq!((round_of(&mut world, overdue).started, replicas(&world)), (1, vec![1, 4, 3, 2]));
}

/// Gives each node one disk of 100,000 bytes with so many in use, and each replica in sync of `t` this size.
pub(super) fn measure(world: &mut World, used: &[(i32, u64)], size: u64) {
    let disks = used.iter().map(|&(id, used)| (BrokerId::new(id), vec![Space { used, total: 100_000 }])).collect();
    let replicas = world.image.partitions().flat_map(|(tp, now)| now.isr.iter().map(move |id| ((tp, *id), size))).collect();
    world.limits.room = Room::of_disks(disks).with_replicas(&world.image, &replicas).into();
}

fn copies_to(world: &World, id: i32) -> usize {
    world.image.partitions().filter(|(_, now)| now.adding.contains(&BrokerId::new(id))).count()
}

#[test]
fn repair_and_a_decommission_copy_only_what_fits_and_give_up_a_copy_that_endangers_its_target() {
    let maintain = ControllerRequest::Maintain { steady: Vec::new(), voters: Vec::new() };
    for is_repair in [true, false] {
        let mut world = World::cluster(5);
        world.create_with_assignment("t", vec![vec![1, 2, 3]; 6]);
        world.fence(2);
        world.set(node(2), DECOMMISSION_KEY, (!is_repair).then_some("true")).expect("set");
        let step = |world: &mut World| {
            let waiting = round(world, &[2]).without_room;
            world.submit(&maintain);
            ([4, 5].map(|id| copies_to(world, id)), waiting)
        };
        let waiting = |partitions| if is_repair { partitions } else { 0 };
        // Node 5 does not answer.
        measure(&mut world, &[(4, 55_000)], 10_000);
        assert_eq!(step(&mut world), ([2, 0], waiting(4)));
        assert_eq!(step(&mut world), ([2, 0], waiting(4)), "copies that have begun since the measurement count");
        measure(&mut world, &[(4, 55_000), (5, 69_000)], 10_000);
        assert_eq!(step(&mut world), ([2, 1], waiting(3)), "so does what they still have to copy");
        measure(&mut world, &[(4, 90_000), (5, 69_000)], 10_000);
        assert_eq!(step(&mut world).0, [0, 1]);
        assert_eq!(step(&mut world), ([0, 1], waiting(5)));
        measure(&mut world, &[(4, 89_750), (5, 89_850)], 100);
        assert_eq!(step(&mut world), ([2, 1], waiting(3)), "small replicas fit up to the second mark");
    }
}

#[test]
fn a_drained_node_and_one_that_is_short_of_space_are_chosen_last() {
    let mut world = World::cluster(4);
    world.set(node(4), DRAINED_KEY, Some("true")).expect("set");
    measure(&mut world, &[(1, 0), (2, 79_000), (3, 80_000), (4, 0)], 0);
    for (factor, expected) in [(1, &[1, 2][..]), (2, &[1, 2]), (3, &[1, 2, 3]), (4, &[1, 2, 3, 4])] {
        let name = format!("t{factor}");
        world.create(NewTopic { partitions: 8, replication_factor: factor, ..NewTopic::with_defaults(&name) }).expect("created");
        let partitions = &world.image.topic_by_name(&name).expect("created").partitions;
        let used = std::collections::BTreeSet::from_iter(partitions.iter().flat_map(|now| now.replicas.iter().map(|id| id.get())));
        assert_eq!(Vec::from_iter(used), expected, "{factor} replicas");
    }
}
