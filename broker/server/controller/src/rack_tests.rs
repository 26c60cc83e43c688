//! Tests of `min.insync.racks` and `leader.racks`: what is refused, who stays eligible, where replicas go, and who leads.

use coreline_metadata::feature::RACK;
use coreline_metadata::node::DECOMMISSION_KEY;
use coreline_metadata::objective::OBJECTIVE_KEY;
use coreline_metadata::racks::{LEADER_RACKS_KEY, MIN_RACKS_KEY, RackRules};
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::{ConfigResource, MetadataImage};
use coreline_wire::ids::BrokerId;

use crate::api::{ApiError, ControllerRequest, ControllerResponse, FeatureUpdate, NewTopic, NodeRegistration, Reassignment, UpgradeType};
use crate::repair::Overdue;
use crate::testing::{World, broker_ids};

/// Nodes from 1 in these racks, and the topic `t` with one partition.
fn world(racks: &[&str], replicas: &[i32]) -> World {
    let mut world = World { image: MetadataImage::empty(), history: Vec::new(), ..World::new() };
    for (id, rack) in (1..).zip(racks) {
        let registration = NodeRegistration { rack: Some((*rack).to_owned()), ..world.registration(id) };
        world.start(registration).unwrap();
    }
    world.create_with_assignment("t", vec![replicas.to_vec()]);
    world
}

fn set(world: &mut World, key: &str, value: &str) -> Result<(), ApiError> {
    world.set(ConfigResource::topic("t"), key, Some(value))
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, ApiError>, words: &str) {
    let message = result.unwrap_err().message.unwrap_or_default();
    assert!(message.contains(words), "{message}");
}

fn reassign(world: &mut World, target: &[i32]) -> Result<(), ApiError> {
    let partitions = vec![Reassignment { topic: "t".to_owned(), partition: 0, replicas: Some(broker_ids(target)) }];
    let answer = world.submit(&ControllerRequest::Reassign { partitions, factor_may_change: true });
    let ControllerResponse::Reassign(mut results) = answer else { panic!("{answer:?}") };
    results.remove(0)
}

fn set_isr(world: &mut World, isr: &[i32]) {
    world.submit(&world.isr_request(world.first_of("t"), &broker_ids(isr)));
}

/// One round in which all nodes are steady, and its handovers.
fn maintain(world: &mut World) {
    let steady = world.image.brokers().map(|node| node.id).collect();
    world.submit(&ControllerRequest::Maintain { steady, voters: Vec::new() });
    world.hand_over();
}

fn topic(name: &str, factor: i16, key: &str, value: &str) -> NewTopic {
    let configs = vec![(key.to_owned(), Some(value.to_owned()))];
    NewTopic { partitions: 12, replication_factor: factor, configs, ..NewTopic::with_defaults(name) }
}

#[test]
fn a_minimum_that_cannot_be_met_is_refused_with_its_reason() {
    let mut world = world(&["a", "a", "b"], &[1, 2]);
    assert_refused(set(&mut world, MIN_RACKS_KEY, "3"), "are in 2 rack(s): a, b");
    assert_refused(set(&mut world, MIN_RACKS_KEY, "2"), "the replicas of t:0 are in 1 rack(s)");
    assert_refused(world.set(ConfigResource::broker_default(), MIN_RACKS_KEY, Some("2")), "t:0");
    assert_refused(world.set(ConfigResource::broker(1.into()), MIN_RACKS_KEY, Some("2")), "the same on all nodes");
    assert_refused(world.create(topic("u", 1, MIN_RACKS_KEY, "2")), "min.insync.racks is 2");
    assert_eq!(world.topic_config("t"), []);
    set(&mut world, MIN_RACKS_KEY, "1").unwrap();
    world.set(ConfigResource::broker_default(), MIN_RACKS_KEY, Some("2")).unwrap();
    assert_refused(world.set(ConfigResource::topic("t"), MIN_RACKS_KEY, None), "t:0");
    let by_hand = NewTopic { assignments: vec![(0, broker_ids(&[1, 2]))], ..NewTopic::with_defaults("u") };
    assert_refused(world.create(by_hand), "would be in 1 rack(s)");
    assert_refused(World::with_topics(&["t"]).set(ConfigResource::topic("t"), MIN_RACKS_KEY, Some("2")), "runs alone");
}

#[test]
fn no_older_node_meets_a_minimum() {
    let mut world = world(&["a", "b"], &[1, 2]);
    set(&mut world, MIN_RACKS_KEY, "2").unwrap();
    let updates = [FeatureUpdate { name: RACK.to_owned(), level: 0, direction: UpgradeType::SafeDowngrade }];
    assert_refused(crate::features::update_features(&world.image, &updates, false, 1.into()).answer, "would ignore");
    set(&mut world, MIN_RACKS_KEY, "1").unwrap();
    world.apply(&[MetadataRecord::FeatureLevel { name: RACK.to_owned(), level: 0 }]);
    assert_refused(set(&mut world, MIN_RACKS_KEY, "2"), "rack.version");
    assert_refused(set(&mut world, LEADER_RACKS_KEY, "a"), "rack.version");
}

#[test]
fn the_last_replica_of_a_rack_stays_eligible_until_the_minimum_is_lowered() {
    for is_lowered in [false, true] {
        let mut world = world(&["a", "a", "b"], &[1, 2, 3]);
        set(&mut world, MIN_RACKS_KEY, "2").unwrap();
        set_isr(&mut world, &[1, 2]);
        assert_eq!(*world.partition("t").elr, broker_ids(&[3]));
        if is_lowered {
            set(&mut world, MIN_RACKS_KEY, "1").unwrap();
        }
        world.fence(1);
        world.fence(2);
        assert_eq!(world.partition("t").leader.get(), if is_lowered { -1 } else { 3 });
    }
}

#[test]
fn no_commit_leaves_out_the_last_replica_outside_the_leaders_rack() {
    for (racks, min, members) in [(["a", "a", "b"], "1", &[2][..]), (["a", "b", "c"], "2", &[2, 3]), (["a", "b", "c"], "3", &[])] {
        let mut world = world(&racks, &[1, 2, 3]);
        set(&mut world, MIN_RACKS_KEY, min).unwrap();
        world.set(ConfigResource::broker_default(), OBJECTIVE_KEY, Some("10")).unwrap();
        let (rule, partition) = (coreline_metadata::slack::CommitRule::of(&world.image, "t").unwrap(), world.partition("t"));
        let slack = rule.slack(partition, &partition.isr, 2, &coreline_metadata::racks::RackRules::of(&world.image, "t"));
        assert_eq!(slack.map_or(Vec::new(), |slack| slack.members), broker_ids(members), "{racks:?}, {min}");
    }
}

#[test]
fn no_move_repair_or_decommission_gives_up_a_rack_that_is_needed() {
    for (min, is_repaired) in [("1", true), ("2", false)] {
        let mut world = world(&["a", "a", "b", "a"], &[1, 2, 3]);
        set(&mut world, MIN_RACKS_KEY, min).unwrap();
        world.fence(3);
        world.submit(&ControllerRequest::Repair(Overdue { nodes: [BrokerId::new(3)].into(), ..Overdue::default() }));
        assert_eq!(world.partition("t").is_moving(), is_repaired);
    }
    let mut world = world(&["a", "a", "b", "a"], &[1, 2, 3]);
    set(&mut world, MIN_RACKS_KEY, "2").unwrap();
    assert_refused(reassign(&mut world, &[1, 2, 4]), "would be in 1 rack(s)");
    assert_refused(world.set(ConfigResource::broker(3.into()), DECOMMISSION_KEY, Some("true")), "too few racks would remain");
    world.set(ConfigResource::broker(2.into()), DECOMMISSION_KEY, Some("true")).unwrap();
}

#[test]
fn a_move_keeps_the_old_replica_until_those_that_stay_are_in_enough_racks() {
    let mut world = world(&["a", "a", "b", "b"], &[1, 2, 3, 4]);
    set(&mut world, MIN_RACKS_KEY, "2").unwrap();
    set_isr(&mut world, &[1, 2]);
    reassign(&mut world, &[1, 2, 3]).unwrap();
    assert_eq!(*world.partition("t").removing, broker_ids(&[4]));
    set_isr(&mut world, &[1, 2, 3]);
    assert_eq!(*world.partition("t").replicas, broker_ids(&[1, 2, 3]));
}

#[test]
fn new_partitions_get_their_racks_also_while_one_is_down() {
    let mut world = world(&["a", "a", "a", "b"], &[1]);
    world.fence(4);
    world.create(topic("u", 3, MIN_RACKS_KEY, "2")).unwrap();
    for partition in &world.image.topic_by_name("u").unwrap().partitions {
        assert!(RackRules::of(&world.image, "u").are_met_by(&partition.replicas) && partition.replicas.len() == 3, "{partition:?}");
        assert_eq!((partition.leader, &*partition.elr), (partition.replicas[0], &*broker_ids(&[4])));
    }
}

#[test]
fn new_partitions_are_led_evenly_in_the_first_rack() {
    let mut world = world(&["a", "a", "b", "b", "c"], &[1]);
    world.create(topic("u", 2, LEADER_RACKS_KEY, "nowhere, b,a")).unwrap();
    let partitions = &world.image.topic_by_name("u").unwrap().partitions;
    assert_eq!([3, 4].map(|id| partitions.iter().filter(|partition| partition.leader.get() == id).count()), [6, 6]);
}

#[test]
fn the_lead_is_in_the_first_rack_that_has_a_replica_in_sync_and_returns_by_a_handover() {
    let mut world = world(&["a", "b", "c"], &[1, 2, 3]);
    world.limits.leaders_return = false;
    let leader = |world: &World| world.partition("t").leader.get();
    set(&mut world, LEADER_RACKS_KEY, "c,b").unwrap();
    assert_eq!((world.partition("t").replicas.to_vec(), leader(&world)), (broker_ids(&[3, 1, 2]), 1));
    maintain(&mut world);
    assert_eq!(leader(&world), 3);
    world.fence(3);
    assert_eq!(leader(&world), 2);
    world.fence(2);
    assert_eq!(leader(&world), 1, "it never costs availability");
    for (id, isr) in [(2, &[1, 2][..]), (3, &[1, 2, 3])] {
        world.join(id);
        maintain(&mut world);
        assert_ne!(leader(&world), id, "it is not in sync yet");
        set_isr(&mut world, isr);
        maintain(&mut world);
        assert_eq!(leader(&world), id);
    }
    let before = world.partition("t").clone();
    maintain(&mut world);
    assert_eq!(*world.partition("t"), before);
}
