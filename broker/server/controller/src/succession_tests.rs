//! The changes of leader that replicas ask for: handovers to a longer log, and nominations.

use coreline_metadata::ConfigResource;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, LeaderEpoch};

use super::node_tests::{alter_isr, set_isr, state, three};
use super::testing::{World, broker_ids};
use crate::api::{ControllerRequest, ElectionType};

/// `sender` asks that `nominee` lead the topic `t`.
fn nominate(world: &mut World, sender: i32, nominee: i32) -> Result<(), ErrorCode> {
    let ControllerRequest::AlterPartitions { changes, .. } = world.isr_request(world.first_of("t"), &broker_ids(&[nominee])) else {
        panic!("another request")
    };
    alter_isr(world, &ControllerRequest::AlterPartitions { broker: BrokerId::new(sender), broker_epoch: world.epoch(sender), changes })
}

#[test]
fn a_handover_after_a_clean_election_keeps_the_old_isr_eligible() {
    let mut world = three();
    assert_eq!(set_isr(&mut world, &[1, 2]), Ok(()));
    assert_eq!(set_isr(&mut world, &[3]), Ok(()));
    assert_eq!(state(&world), (3, vec![3], vec![1, 2]));
    assert_eq!(world.partition("t").unclean_epoch, LeaderEpoch::NONE);
}

#[test]
fn handovers_after_an_unclean_election_leave_only_the_successor_eligible() {
    let mut world = three();
    (1..=3).for_each(|id| world.fence(id));
    world.join(1);
    world.submit(&ControllerRequest::ElectLeaders { kind: ElectionType::Unclean, topics: None });
    (2..=3).for_each(|id| world.join(id));
    for (isr, successor) in [([1, 2], 3), ([1, 3], 2)] {
        assert_eq!(set_isr(&mut world, &isr), Ok(()));
        assert_eq!(set_isr(&mut world, &[successor]), Ok(()));
        assert_eq!(state(&world), (successor, vec![successor], vec![]));
    }
}

#[test]
fn a_follower_in_sync_is_nominated_only_if_that_can_bring_writes_back() {
    let refused = Err(ErrorCode::FencedLeaderEpoch);
    let mut world = World::cluster(5);
    world.create_with_assignment("t", vec![vec![1, 2, 3, 4]]);
    assert_eq!(set_isr(&mut world, &[1, 2]), Ok(()));
    assert_eq!(nominate(&mut world, 3, 2), refused, "the leader has enough followers");
    world.set(ConfigResource::topic("t"), "min.insync.replicas", Some("3")).expect("set");
    assert_eq!(nominate(&mut world, 5, 2), refused, "the sender has no replica");
    assert_eq!(nominate(&mut world, 2, 2), refused, "the sender is in sync");
    assert_eq!(nominate(&mut world, 3, 4), refused, "the nominee is not in sync");
    assert_eq!(nominate(&mut world, 3, 1), refused, "the nominee is the leader");
    world.fence(4);
    assert_eq!(nominate(&mut world, 3, 2), refused, "too few replicas are live");
    world.join(4);
    assert_eq!(nominate(&mut world, 3, 2), Ok(()));
    assert_eq!(state(&world), (2, vec![2], vec![1]));
}
