//! What the controller decides when a lead moves by plan, and when a node calls its disk slow.

use coreline_metadata::ConfigResource;
use coreline_metadata::disks::SLOW_KEY;
use coreline_metadata::feature::BALANCE;
use coreline_metadata::node::DRAINED_KEY;
use coreline_metadata::record::MetadataRecord;
use coreline_wire::ids::BrokerId;

use super::node_tests::{maintain, reassign, set_isr, three};
use super::testing::{World, broker_ids};
use crate::api::*;

/// The leader of `t` and its successor.
fn lead(world: &World) -> (i32, Option<i32>) {
    let now = world.partition("t");
    (now.leader.get(), now.successor().map(BrokerId::get))
}

/// A round after which no leader has answered yet.
fn round(world: &mut World) {
    world.submit(&ControllerRequest::Maintain { steady: broker_ids(&[1, 2, 3]), voters: Vec::new() });
}

fn drain(world: &mut World, id: i32, value: Option<&str>) {
    world.set(ConfigResource::broker(BrokerId::new(id)), DRAINED_KEY, value).expect("set");
}

fn move_to(world: &mut World, target: Option<&[i32]>) {
    let partitions = vec![Reassignment { topic: "t".to_owned(), partition: 0, replicas: target.map(broker_ids) }];
    let answer = world.submit(&ControllerRequest::Reassign { partitions, factor_may_change: true });
    assert_eq!(answer, ControllerResponse::Reassign(vec![Ok(())]));
}

fn set_slow(world: &mut World, id: i32, slow: bool) {
    world.submit(&ControllerRequest::ReportSlow { id: BrokerId::new(id), epoch: world.epoch(id), slow });
}

#[test]
fn every_planned_change_waits_for_the_leaders_word() {
    let plans: [fn(&mut World); 4] = [
        |world| {
            move_to(world, Some(&[2, 1, 3]));
            round(world);
        },
        |world| {
            move_to(world, Some(&[2, 1, 3]));
            world.submit(&ControllerRequest::ElectLeaders { kind: ElectionType::Preferred, topics: None });
        },
        |world| {
            drain(world, 1, Some("true"));
            round(world);
        },
        |world| move_to(world, Some(&[2, 3])),
    ];
    for plan in plans {
        let mut world = three();
        let epoch = world.partition("t").leader_epoch;
        plan(&mut world);
        assert_eq!((lead(&world), world.partition("t").last_holder()), ((1, Some(2)), None));
        round(&mut world);
        assert_eq!(world.history.last(), Some(&vec![]), "a successor is named once");
        world.hand_over();
        assert_eq!((lead(&world), world.partition("t").leader_epoch, world.partition("t").is_moving()), ((2, None), epoch.next(), false));

        let mut older = three();
        older.apply(&[MetadataRecord::FeatureLevel { name: BALANCE.to_owned(), level: 0 }]);
        plan(&mut older);
        assert_eq!(lead(&older), (2, None), "the leader may be of a release that knows no successor");
    }
}

#[test]
fn a_late_request_cannot_elect_a_successor_that_has_restarted_or_is_no_longer_wanted() {
    let mut world = three();
    drain(&mut world, 1, Some("true"));
    round(&mut world);
    let late = world.handovers().remove(0);
    world.join(2);
    assert_eq!(lead(&world), (1, None));
    assert_eq!(set_isr(&mut world, &[1, 2, 3]), Ok(()));
    round(&mut world);
    world.submit(&late);
    assert_eq!(lead(&world), (1, Some(2)));
    drain(&mut world, 1, None);
    world.hand_over();
    assert_eq!(lead(&world), (1, None));
}

#[test]
fn a_leader_that_fails_or_fills_up_is_not_waited_for() {
    let faults: [fn(&mut World); 2] = [
        |world| world.fence(1),
        |world| drop(world.submit(&ControllerRequest::ReportRoom { id: BrokerId::new(1), epoch: world.epoch(1), full: true })),
    ];
    for fault in faults {
        let mut world = three();
        move_to(&mut world, Some(&[2, 3]));
        fault(&mut world);
        assert_eq!((lead(&world), world.partition("t").replicas.to_vec()), ((2, None), broker_ids(&[2, 3])));
    }
}

#[test]
fn a_downgrade_moves_the_leads_that_still_wait() {
    let mut world = three();
    move_to(&mut world, Some(&[2, 3]));
    world.apply(&[MetadataRecord::FeatureLevel { name: BALANCE.to_owned(), level: -1 }]);
    round(&mut world);
    assert_eq!((lead(&world), world.partition("t").is_moving()), ((2, None), false));
}

#[test]
fn a_cancelled_move_keeps_an_added_leader_until_it_has_handed_over() {
    let mut world = three();
    [4, 5].into_iter().for_each(|id| world.join(id));
    assert_eq!((reassign(&mut world, Some(&[4, 5, 1])), set_isr(&mut world, &[1, 2, 3, 4])), (Ok(()), Ok(())));
    maintain(&mut world, &[4], &[]);
    move_to(&mut world, None);
    assert_eq!(lead(&world), (4, Some(1)));
    world.hand_over();
    assert_eq!((lead(&world), world.partition("t").replicas.to_vec()), ((1, None), broker_ids(&[1, 2, 3])));
}

#[test]
fn one_slow_node_gives_up_its_leads_and_keeps_its_replicas() {
    let mut world = three();
    [1, 2].into_iter().for_each(|id| set_slow(&mut world, id, true));
    maintain(&mut world, &[1, 2, 3], &[]);
    assert_eq!((lead(&world), world.partition("t").isr.len()), ((2, None), 3), "node 2 is not believed while node 1 is slow");
    assert!(world.set(ConfigResource::broker(BrokerId::new(1)), SLOW_KEY, None).is_err());
    [2, 3].into_iter().for_each(|id| drain(&mut world, id, Some("true")));
    maintain(&mut world, &[1, 2, 3], &[]);
    assert_eq!(lead(&world), (1, None), "a drained node is about to stop");
    [2, 3].into_iter().for_each(|id| drain(&mut world, id, None));
    world.fence(1);
    set_slow(&mut world, 2, true);
    world.join(1);
    maintain(&mut world, &[1, 2, 3], &[]);
    assert_eq!((lead(&world), world.image.is_slow(BrokerId::new(1))), ((3, None), false));
}
