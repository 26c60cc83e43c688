//! What the controller does with a partition whose members may lack committed records.

use coreline_metadata::ConfigResource;
use coreline_metadata::feature::SAFETY;
use coreline_metadata::objective::OBJECTIVE_KEY;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::slack::{COMMIT_WAIT_KEY, Slack};
use coreline_wire::error_code::ErrorCode;

use super::node_tests::{alter_isr, reassign, set_isr, state, three};
use super::testing::{World, broker_ids};
use crate::api::{ControllerRequest, ElectionType};

/// The leader asks for this ISR, of which one of the `late` may lack records.
fn set_slack(world: &mut World, isr: &[i32], late: &[i32]) -> Result<(), ErrorCode> {
    let request = world.isr_request(world.first_of("t"), &broker_ids(isr));
    let ControllerRequest::AlterPartitions { broker, broker_epoch, mut changes } = request else { panic!("{request:?}") };
    let slack = (!late.is_empty()).then(|| Slack { members: broker_ids(late), count: 1, broker_epoch: 0 });
    alter_isr(world, &ControllerRequest::AlterSlacks { broker, broker_epoch, changes: vec![(changes.remove(0), slack)] })
}

fn with_slack() -> World {
    let mut world = three();
    set_slack(&mut world, &[1, 2, 3], &[2, 3]).unwrap();
    world
}

fn awaited(world: &World) -> Vec<i32> {
    world.partition("t").awaited(|id| world.image.is_active(id)).iter().map(|id| id.get()).collect()
}

#[test]
fn a_member_that_leaves_stays_eligible_and_the_election_waits_for_it() {
    let mut world = with_slack();
    world.fence(2);
    assert_eq!(state(&world), (1, vec![1, 3], vec![2]));
    world.fence(1);
    assert_eq!((state(&world), awaited(&world)), ((-1, vec![], vec![1, 2, 3]), vec![1, 2]));
    world.join(2);
    assert_eq!(state(&world), (2, vec![2], vec![1, 3]));
    world.fence(3);
    assert_eq!(state(&world).0, -1, "the elected replica has nobody to compare with");
    world.fence(2);
    world.join(1);
    assert_eq!(state(&world).0, 1, "the old leader has all records");
}

#[test]
fn the_leader_ends_the_slack_and_with_it_the_elr() {
    let mut world = with_slack();
    assert!(set_slack(&mut world, &[1, 2], &[]).is_err() && set_slack(&mut world, &[1, 2, 3], &[2]).is_err());
    world.fence(2);
    set_slack(&mut world, &[1, 3], &[]).unwrap();
    world.fence(1);
    assert_eq!(state(&world), (3, vec![3], vec![1]));

    let mut world = with_slack();
    set_isr(&mut world, &[1]).unwrap();
    assert!(set_slack(&mut world, &[1], &[]).is_err(), "the members of the ELR would count as complete");
}

#[test]
fn an_elected_replica_passes_the_lead_on_within_the_isr() {
    let mut world = with_slack();
    world.fence(1);
    set_isr(&mut world, &[3]).unwrap();
    assert_eq!(state(&world), (3, vec![2, 3], vec![1]));
}

#[test]
fn a_lost_disk_does_not_count_and_only_an_operator_goes_on_without_two() {
    let mut world = with_slack();
    for id in [2, 1] {
        world.fence(id);
        let mut empty = world.registration(id);
        (empty.facts.directory, empty.last_epoch) = ([0xe0 + id as u8; 16], -1);
        world.start(empty).unwrap();
    }
    assert_eq!((state(&world), awaited(&world)), ((-1, vec![], vec![3]), vec![]));
    world.submit(&ControllerRequest::ElectLeaders { kind: ElectionType::Unclean, topics: None });
    let now = world.partition("t");
    assert_eq!((now.leader.get(), now.unclean_epoch, &now.slack), (3, now.leader_epoch, &None));
}

#[test]
fn a_move_drops_no_replica_while_one_that_stays_may_lack_records() {
    let mut world = with_slack();
    reassign(&mut world, Some(&[1, 2])).unwrap();
    assert_eq!(world.partition("t").replicas.len(), 3);
    set_slack(&mut world, &[1, 2, 3], &[]).unwrap();
    assert_eq!(world.partition("t").replicas.len(), 2);
}

#[test]
fn a_slack_needs_all_nodes_upgraded_and_no_node_has_settings_of_its_own_for_it() {
    let mut world = three();
    for key in [OBJECTIVE_KEY, COMMIT_WAIT_KEY] {
        assert!(world.set(ConfigResource::broker(1.into()), key, Some("5")).is_err());
    }
    world.apply(&[MetadataRecord::FeatureLevel { name: SAFETY.to_owned(), level: 0 }]);
    assert!(set_slack(&mut world, &[1, 2, 3], &[2, 3]).is_err());
}
