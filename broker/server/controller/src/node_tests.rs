//! What the controller decides in the life of a cluster: failures, restarts, lost disks, moves and decommissions.

use std::collections::BTreeMap;

use coreline_metadata::ConfigResource;
use coreline_metadata::image::GROUP_OFFSETS_TOPIC;
use coreline_metadata::node::{DECOMMISSION_KEY, DRAINED_KEY};
use coreline_metadata::record::MetadataRecord;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, LeaderEpoch};

use super::reassign::MOVES_PER_NODE_MAX;
use super::testing::{World, broker_ids};
use crate::api::*;

/// Three nodes and the topic `t` on all of them.
pub(super) fn three() -> World {
    let mut world = World::cluster(3);
    world.create_with_assignment("t", vec![vec![1, 2, 3]]);
    world
}

fn numbers(ids: &[BrokerId]) -> Vec<i32> {
    ids.iter().map(|id| id.get()).collect()
}

/// Leader, ISR and ELR of `t`.
pub(super) fn state(world: &World) -> (i32, Vec<i32>, Vec<i32>) {
    let now = world.partition("t");
    (now.leader.get(), numbers(&now.isr), numbers(&now.elr))
}

pub(super) fn alter_isr(world: &mut World, request: &ControllerRequest) -> Result<(), ErrorCode> {
    let ControllerResponse::AlterPartitions(mut results) = world.submit(request) else { panic!("another answer") };
    world.hand_over();
    results.remove(0).map_err(|error| error.code)
}

pub(super) fn set_isr(world: &mut World, isr: &[i32]) -> Result<(), ErrorCode> {
    alter_isr(world, &world.isr_request(world.first_of("t"), &broker_ids(isr)))
}

pub(super) fn reassign(world: &mut World, target: Option<&[i32]>) -> Result<(), ErrorCode> {
    let partitions = vec![Reassignment { topic: "t".to_owned(), partition: 0, replicas: target.map(broker_ids) }];
    let ControllerResponse::Reassign(mut results) = world.submit(&ControllerRequest::Reassign { partitions, factor_may_change: true })
    else {
        panic!("another answer")
    };
    world.hand_over();
    results.remove(0).map_err(|error| error.code)
}

pub(super) fn maintain(world: &mut World, steady: &[i32], voters: &[u64]) -> usize {
    world.submit(&ControllerRequest::Maintain { steady: broker_ids(steady), voters: voters.to_vec() });
    let records = world.history.last().map_or(0, Vec::len);
    world.hand_over();
    records
}

/// All live replicas catch up.
fn catch_up(world: &mut World) {
    for (tp, partition) in world.image.clone().partitions().filter(|(_, partition)| partition.isr.len() < partition.replicas.len()) {
        let live: Vec<BrokerId> = partition.replicas.iter().copied().filter(|id| world.image.is_active(*id)).collect();
        assert_eq!(alter_isr(world, &world.isr_request(tp, &live)), Ok(()));
    }
}

fn after_power_cut(world: &mut World, id: i32) -> NodeRegistration {
    let mut node = NodeRegistration { clean: false, ..world.registration(id) };
    node.facts.boot_id[0] += 1;
    node
}

pub(super) fn empty_disk(world: &mut World, id: i32) -> NodeRegistration {
    let mut node = NodeRegistration { id: None, last_epoch: -1, clean: false, ..world.registration(id) };
    node.facts.directory[0] ^= 0xff;
    node
}

#[test]
fn who_leaves_a_small_isr_stays_eligible() {
    let mut world = three();
    world.fence(1);
    assert_eq!(state(&world), (2, vec![2, 3], vec![]));
    world.fence(2);
    assert_eq!(state(&world), (3, vec![3], vec![2]));
    world.fence(3);
    world.join(1);
    assert_eq!(state(&world), (-1, vec![], vec![2, 3]), "node 1 lacks what was acknowledged after it left");
    world.join(2);
    assert_eq!(state(&world), (2, vec![2], vec![3]));
    assert_eq!(set_isr(&mut world, &[1, 2]), Ok(()));
    assert_eq!((state(&world), world.partition("t").unclean_epoch), ((2, vec![1, 2], vec![]), LeaderEpoch::NONE));
}

#[test]
fn a_restart_keeps_a_replica_eligible_if_its_class_survives_it() {
    for (class, killed, power_cut) in [("durable", true, true), ("replicated", true, false), ("memory", false, false)] {
        for (stop, expected) in [("clean", true), ("killed", killed), ("power cut", power_cut), ("restored", false), ("damaged", false)] {
            let mut world = three();
            world.set(ConfigResource::topic("t"), "durability.class", Some(class)).expect("set");
            (1..=3).for_each(|id| world.fence(id));
            let usual = world.registration(2);
            let node = match stop {
                "killed" => NodeRegistration { clean: false, ..usual },
                "power cut" => after_power_cut(&mut world, 2),
                "restored" => NodeRegistration { last_epoch: usual.last_epoch - 1, ..usual },
                "damaged" => NodeRegistration { damaged: vec![world.first_of("t")], ..usual },
                _ => usual,
            };
            assert_eq!(world.start(node), Ok(2));
            assert_eq!(state(&world), (if expected { (2, vec![2], vec![3]) } else { (-1, vec![], vec![3]) }), "{class}, {stop}");
        }
    }
}

#[test]
fn a_class_that_got_stronger_counts_from_the_next_start() {
    let mut world = World::cluster(1);
    world.create_with_assignment("t", vec![vec![1]]);
    world.set(ConfigResource::topic("t"), "durability.class", Some("memory")).expect("set");
    world.set(ConfigResource::topic("t"), "durability.class", None).expect("unset");
    let mut unclean = Vec::new();
    for _ in 0..2 {
        let node = after_power_cut(&mut world, 1);
        assert_eq!((world.start(node), state(&world)), (Ok(1), (1, vec![1], vec![])), "the last leader returns by itself");
        unclean.push(world.partition("t").unclean_epoch == world.partition("t").leader_epoch);
    }
    assert_eq!(unclean, [true, false]);
}

#[test]
fn an_empty_disk_takes_over_a_dead_node_but_none_of_its_partitions() {
    let mut world = three();
    assert_eq!(set_isr(&mut world, &[1, 2]), Ok(()));
    let (mut old, new) = (world.registration(1), empty_disk(&mut world, 1));
    old.facts.address = "elsewhere:9093".to_owned();
    assert_eq!(world.start(new.clone()).map_err(|error| error.code), Err(ErrorCode::DuplicateBrokerRegistration));
    world.fence(2);
    world.fence(1);
    assert_eq!((world.start(new), state(&world)), (Ok(1), (-1, vec![], vec![2])));
    let answer = world.decide(&ControllerRequest::RegisterNode(old.clone())).answer;
    assert!(matches!(answer, ControllerResponse::NodeRegistered(Ok(_))), "the old disk need not wait for node 2: {answer:?}");
    world.submit(&ControllerRequest::ElectLeaders { kind: ElectionType::Unclean, topics: None });
    assert!(world.start(old).is_err_and(|error| error.message.is_some_and(|why| why.contains("has replaced this one as node 1"))));
    assert_eq!(state(&world), (3, vec![3], vec![]), "an outdated replica is better than an empty one");
    assert_eq!(world.partition("t").unclean_epoch, world.partition("t").leader_epoch);
}

#[test]
fn a_directory_gets_one_id_and_an_id_is_given_once() {
    let mut world = World::cluster(2);
    let node = NodeRegistration { id: None, ..world.registration(9) };
    assert_eq!(world.start(node.clone()), Ok(3));
    assert_eq!(world.decide(&ControllerRequest::RegisterNode(node.clone())).records, [], "the answer was lost");
    let mut copy = NodeRegistration { id: None, ..world.registration(3) };
    copy.facts.address = "elsewhere:9093".to_owned();
    let code = |world: &mut World, node| world.start(node).map_err(|error| error.code);
    assert_eq!(code(&mut world, copy.clone()), Err(ErrorCode::DuplicateBrokerRegistration));
    world.fence(3);
    assert_eq!(code(&mut world, NodeRegistration { id: Some(BrokerId::new(2)), ..copy.clone() }), Err(ErrorCode::InvalidRequest));
    assert_eq!(
        code(&mut world, NodeRegistration { cluster_id: "other".to_owned(), ..copy.clone() }),
        Err(ErrorCode::InconsistentClusterId)
    );
    assert_eq!(code(&mut world, copy), Ok(3), "it has moved");
    let removed = world.registration(3);
    world.fence(3);
    assert_eq!(world.submit(&ControllerRequest::UnregisterBroker { id: BrokerId::new(3) }), ControllerResponse::UnregisterBroker(Ok(())));
    assert_eq!(code(&mut world, removed), Err(ErrorCode::BrokerIdNotRegistered));
    assert_eq!(code(&mut world, node), Ok(4));
}

#[test]
fn a_single_node_keeps_its_partitions_when_it_becomes_a_cluster() {
    let mut world = World::with_topics(&["t", GROUP_OFFSETS_TOPIC]);
    let cluster_id = world.image.cluster_id.clone();
    world.join(1);
    assert_eq!((state(&world), world.partition("t").unclean_epoch), ((1, vec![1], vec![]), LeaderEpoch::NONE));
    for id in 2..=4 {
        world.join(id);
        maintain(&mut world, &[], &[]);
        catch_up(&mut world);
        assert_eq!(numbers(&world.partition(GROUP_OFFSETS_TOPIC).isr), (1..=id.min(3)).collect::<Vec<_>>());
        let created = world.create(NewTopic::with_defaults(&format!("with-{id}"))).expect("created");
        assert_eq!(i32::from(created.replication_factor), id.min(3));
    }
    assert_eq!((world.partition("t").replicas.len(), &world.image.cluster_id), (1, &cluster_id));
}

#[test]
fn a_node_that_runs_alone_writes_no_record_of_a_cluster() {
    let mut world = World::with_topics(&["t"]);
    world.set(ConfigResource::topic("t"), "durability.class", Some("memory")).expect("set");
    world.set(ConfigResource::topic("t"), "durability.class", None).expect("unset");
    world.fence(1);
    world.submit(&ControllerRequest::ElectLeaders { kind: ElectionType::Unclean, topics: None });
    world.register(1);
    assert_eq!((reassign(&mut world, Some(&[1])), maintain(&mut world, &[1], &[])), (Ok(()), 0));
    use MetadataRecord::{FormerDurability, LeaveBroker, PartitionState, RegisterNode};
    let is_new = |record| matches!(record, RegisterNode { .. } | LeaveBroker { .. } | PartitionState { .. } | FormerDurability { .. });
    assert!(!world.history.concat().into_iter().any(is_new));
}

#[test]
fn a_delayed_request_cannot_admit_a_replica_that_has_restarted() {
    let mut world = three();
    assert_eq!(set_isr(&mut world, &[1, 2]), Ok(()));
    let delayed = world.isr_request(world.first_of("t"), &broker_ids(&[1, 2, 3]));
    world.join(3);
    let before = world.partition("t").partition_epoch;
    assert_eq!(alter_isr(&mut world, &delayed), Err(ErrorCode::IneligibleReplica));
    assert_eq!(alter_isr(&mut world, &delayed), Err(ErrorCode::InvalidUpdateVersion));
    assert_eq!((world.partition("t").partition_epoch, state(&world)), (before + 1, (1, vec![1, 2], vec![])));
    for isr in [&[2, 3][..], &[1, 1], &[1, 7]] {
        assert_eq!(set_isr(&mut world, isr), Err(ErrorCode::InvalidRequest), "{isr:?}");
    }
    let of_old_leader = world.isr_request(world.first_of("t"), &broker_ids(&[1]));
    world.fence(1);
    assert_eq!(alter_isr(&mut world, &of_old_leader), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(set_isr(&mut world, &[1, 2]), Err(ErrorCode::IneligibleReplica));
}

#[test]
fn a_lower_min_isr_drops_the_elr_in_the_same_entry() {
    let mut world = three();
    assert_eq!((set_isr(&mut world, &[1]), state(&world)), (Ok(()), (1, vec![1], vec![2, 3])));
    world.set(ConfigResource::broker_default(), "min.insync.replicas", Some("1")).expect("set");
    assert_eq!(state(&world), (1, vec![1], vec![]));
}

#[test]
fn a_controlled_stop_hands_over_what_it_can() {
    let mut world = three();
    world.create_with_assignment("alone", vec![vec![1]]);
    let leave = ControllerRequest::LeaveBroker { id: BrokerId::new(1), epoch: world.epoch(1) };
    for _ in 0..2 {
        assert_eq!(world.submit(&leave), ControllerResponse::BrokerLeft { dark: vec![world.first_of("alone")] });
        assert_eq!((state(&world), world.partition("alone").leader.get()), ((2, vec![2, 3], vec![]), 1));
    }
    assert_eq!(set_isr(&mut world, &[1, 2, 3]), Err(ErrorCode::IneligibleReplica));
    world.join(1);
    assert_eq!(set_isr(&mut world, &[1, 2, 3]), Ok(()));
    assert_eq!((maintain(&mut world, &[2, 3], &[]), state(&world).0), (0, 2), "it has only just returned");
    assert_eq!((maintain(&mut world, &[1, 2, 3], &[]), state(&world).0), (1, 1));
}

#[test]
fn a_drained_node_leads_only_as_a_last_resort() {
    let mut world = three();
    world.set(ConfigResource::broker(BrokerId::new(1)), DRAINED_KEY, Some("true")).expect("set");
    world.create_with_assignment("new", vec![vec![1, 3]]);
    maintain(&mut world, &[1, 2, 3], &[]);
    world.submit(&ControllerRequest::ElectLeaders { kind: ElectionType::Preferred, topics: None });
    assert_eq!((state(&world).0, world.partition("new").leader.get()), (2, 3));
    world.fence(2);
    assert_eq!(state(&world).0, 3);
    world.fence(3);
    assert_eq!(state(&world).0, 1);
}

#[test]
fn a_move_ends_when_the_new_replicas_are_in_sync() {
    let mut world = three();
    world.join(4);
    assert_eq!(reassign(&mut world, Some(&[4, 2, 3])), Ok(()));
    let now = world.partition("t").clone();
    assert_eq!((numbers(&now.replicas), numbers(&now.adding), numbers(&now.removing)), (vec![4, 2, 3, 1], vec![4], vec![1]));
    assert_eq!(set_isr(&mut world, &[1, 4]), Ok(()));
    assert!(world.partition("t").is_moving(), "without node 1 the ISR would be too small");
    assert_eq!(set_isr(&mut world, &[1, 3, 4]), Ok(()));
    assert_eq!((numbers(&world.partition("t").replicas), state(&world)), (vec![4, 2, 3], (4, vec![4, 3], vec![])));
    assert_eq!(reassign(&mut world, None), Err(ErrorCode::NoReassignmentInProgress));
    assert_eq!((reassign(&mut world, Some(&[2])), state(&world).0), (Ok(()), 4), "node 2 is not in sync yet");
}

#[test]
fn a_move_is_not_cancelled_if_only_the_new_replica_is_in_sync() {
    let mut world = World::cluster(3);
    world.create_with_assignment("t", vec![vec![1]]);
    assert_eq!(reassign(&mut world, Some(&[2, 3])), Ok(()));
    assert_eq!(set_isr(&mut world, &[1, 2]), Ok(()));
    world.fence(1);
    assert_eq!(reassign(&mut world, None), Err(ErrorCode::InvalidReplicaAssignment));
    assert_eq!(reassign(&mut world, Some(&[3])), Err(ErrorCode::InvalidReplicaAssignment));
    world.join(1);
    assert_eq!((set_isr(&mut world, &[1, 2]), reassign(&mut world, None)), (Ok(()), Ok(())));
    assert_eq!((numbers(&world.partition("t").replicas), state(&world)), (vec![1], (1, vec![1], vec![])));
}

#[test]
fn a_replaced_move_keeps_its_copies_until_min_isr_is_reached_without_them() {
    for next in [None, Some(&[1, 2, 5][..])] {
        let mut world = three();
        [4, 5].into_iter().for_each(|id| world.join(id));
        assert_eq!((reassign(&mut world, Some(&[1, 4, 5])), set_isr(&mut world, &[1, 4])), (Ok(()), Ok(())));
        assert_eq!((reassign(&mut world, next), state(&world)), (Ok(()), (1, vec![1, 4], vec![])));
        let target = next.unwrap_or(&[1, 2, 3]);
        assert_eq!(set_isr(&mut world, &[target, &[4]].concat()), Ok(()));
        assert_eq!((&numbers(&world.partition("t").replicas)[..], world.partition("t").is_moving()), (target, false));
    }
}

#[test]
fn replicas_that_are_absent_at_the_creation_are_eligible_while_nothing_can_be_committed() {
    let mut world = World::cluster(3);
    world.fence(3);
    world.create_with_assignment("enough", vec![vec![1, 2, 3]]);
    assert!(world.partition("enough").elr.is_empty());
    world.fence(2);
    world.create_with_assignment("t", vec![vec![1, 2, 3]]);
    assert_eq!(state(&world), (1, vec![1], vec![2, 3]));
    world.fence(1);
    world.join(3);
    assert_eq!((state(&world).0, world.partition("t").unclean_epoch), (3, LeaderEpoch::NONE));
}

#[test]
fn a_node_copies_a_bounded_number_of_partitions_at_a_time() {
    let mut world = World::cluster(2);
    world.create_with_assignment("t", vec![vec![1]; 150]);
    let to = |partition| Reassignment { topic: "t".to_owned(), partition, replicas: Some(broker_ids(&[2])) };
    world.submit(&ControllerRequest::Reassign { partitions: (0..150).map(to).collect(), factor_may_change: false });
    for expected in [MOVES_PER_NODE_MAX, MOVES_PER_NODE_MAX, 150 - 2 * MOVES_PER_NODE_MAX, 0] {
        maintain(&mut world, &[], &[]);
        assert_eq!(world.image.partitions().filter(|(_, partition)| partition.is_moving()).count(), expected);
        catch_up(&mut world);
    }
    assert!(world.image.partitions().all(|(_, partition)| numbers(&partition.replicas) == [2]));
}

#[test]
fn a_decommissioned_node_is_emptied_and_forgotten_when_it_no_longer_votes() {
    let mut world = three();
    world.create(NewTopic { partitions: 200, ..NewTopic::with_defaults(GROUP_OFFSETS_TOPIC) }).expect("created");
    let decommission = |world: &mut World, id| world.set(ConfigResource::broker(BrokerId::new(id)), DECOMMISSION_KEY, Some("true"));
    assert!(decommission(&mut world, 1).is_err_and(|error| error.message.is_some_and(|why| why.starts_with("Topic t has 3 replicas"))));
    world.join(4);
    assert_eq!(decommission(&mut world, 1), Ok(()));
    assert!(decommission(&mut world, 2).is_err());
    assert!(world.create(NewTopic { replication_factor: 4, ..NewTopic::with_defaults("wide") }).is_err());
    assert_eq!(reassign(&mut world, Some(&[1, 2, 3, 4])), Err(ErrorCode::InvalidReplicaAssignment), "node 1 could never leave");
    let empty = |world: &mut World, voters: &[u64]| {
        while maintain(world, &[], voters) > 0 {
            catch_up(world);
        }
        world.image.brokers().map(|broker| broker.id.get()).collect::<Vec<_>>()
    };
    assert_eq!((empty(&mut world, &[101]), empty(&mut world, &[102])), (vec![1, 2, 3, 4], vec![2, 3, 4]));
    assert!(world.image.partitions().all(|(_, partition)| partition.isr.len() == 3) && world.image.configs().all(|(of, _)| of.is_note()));
    world.fence(4);
    assert_eq!((reassign(&mut world, Some(&[2, 3])), decommission(&mut world, 4)), (Ok(()), Ok(())));
    assert_eq!(empty(&mut world, &[102]), [2, 3], "the offsets topic shrinks with the cluster");
}

#[test]
fn placement_spreads_over_racks_nodes_and_successors() {
    let mut world = World::cluster(0);
    for id in 1..=6 {
        let node = NodeRegistration { rack: Some(format!("rack-{}", id % 3)), ..world.registration(id) };
        world.start(node).expect("registered");
    }
    for topic in 0..60 {
        world.create(NewTopic::with_defaults(&format!("small-{topic}"))).expect("created");
    }
    world.create(NewTopic { partitions: 60, ..NewTopic::with_defaults("large") }).expect("created");
    let count = |world: &World, places: std::ops::Range<usize>| {
        let mut counts = BTreeMap::new();
        let ids = world.image.partitions().flat_map(|(_, partition)| partition.replicas[places.clone()].to_vec());
        ids.for_each(|id| *counts.entry(id).or_insert(0) += 1);
        counts.into_values().collect::<Vec<i32>>()
    };
    assert_eq!(count(&world, 0..1), [20; 6]);
    assert!(count(&world, 0..3).iter().all(|replicas| (58..=62).contains(replicas)), "{:?}", count(&world, 0..3));
    assert!(world.image.partitions().all(|(_, now)| now.replicas.iter().map(|id| 1 << (id.get() % 3)).sum::<i32>() == 7), "one per rack");
    world.fence(1);
    assert!((2..=6).all(|id| world.image.partitions().filter(|(_, now)| now.leader.get() == id).count() <= 30), "no node takes all");
    world.join(7);
    let id = world.create(NewTopic { partitions: 12, ..NewTopic::with_defaults("later") }).expect("created").id;
    let later = &world.image.topic(id).expect("created").partitions;
    assert_eq!(later.iter().filter(|now| now.leader.get() == 7).count(), 2, "an empty node gets its share, not all");
    assert!(later.iter().all(|now| now.isr.len() == 3), "the fenced node gets none");
}

#[test]
fn a_layout_holds_for_a_run() {
    use coreline_metadata::placement::{LAYOUT_KEY, Layout};
    let mut world = World::cluster(0);
    let start = |world: &mut World, id, shards| {
        let mut node = world.registration(id);
        node.facts.shards = shards;
        world.start(node.clone()).expect("registered");
        (world.image.layout(BrokerId::new(id)).expect("a node"), node)
    };
    assert_eq!(start(&mut world, 1, 64).0, Layout::alone(64));
    let (adapted, mut run) = start(&mut world, 2, 17);
    assert_ne!(adapted, Layout::round_robin(17));
    assert!(world.set(ConfigResource::broker(BrokerId::new(2)), LAYOUT_KEY, None).is_err());
    start(&mut world, 1, 32);
    run.damaged.push(crate::api::NodeRegistration::COPY);
    world.start(run).expect("registered again");
    assert_eq!(world.image.layout(BrokerId::new(2)), Some(adapted));
}

#[test]
fn small_topics_go_where_the_shards_have_least() {
    let mut world = World::cluster(0);
    for (id, shards) in [(1, 2), (2, 2), (3, 8)] {
        let mut node = world.registration(id);
        node.facts.shards = shards;
        world.start(node).expect("registered");
    }
    for topic in 0..240 {
        world.create(NewTopic { replication_factor: 1, ..NewTopic::with_defaults(&format!("small-{topic}")) }).expect("created");
    }
    let mut counts = BTreeMap::new();
    for (tp, partition) in world.image.partitions() {
        *counts.entry((partition.leader, world.image.layout(partition.leader).expect("a node").owner(tp))).or_insert(0) += 1;
    }
    assert!(counts.len() == 12 && counts.values().all(|count| (15..=25).contains(count)), "{counts:?}");
}

#[test]
fn a_leader_hands_over_to_a_live_replica_outside_the_isr_and_stays_eligible() {
    let mut world = three();
    assert_eq!(set_isr(&mut world, &[2]), Err(ErrorCode::InvalidRequest));
    world.fence(3);
    world.fence(2);
    assert_eq!(set_isr(&mut world, &[3]), Err(ErrorCode::IneligibleReplica));
    world.join(3);
    assert_eq!((set_isr(&mut world, &[3]), state(&world)), (Ok(()), (3, vec![3], vec![1, 2])));
}

#[test]
fn only_an_eligible_follower_takes_over_and_only_if_writes_can_go_on_without_the_leader() {
    let take_over = |world: &mut World, id: i32| {
        let mut request = world.isr_request(world.first_of("t"), &broker_ids(&[id]));
        let ControllerRequest::AlterPartitions { broker, broker_epoch, .. } = &mut request else { panic!("another request") };
        (*broker, *broker_epoch) = (BrokerId::new(id), world.epoch(id));
        alter_isr(world, &request).is_ok()
    };
    let mut world = three();
    assert!(!take_over(&mut world, 2), "the leader has its followers");
    world.fence(3);
    assert_eq!(set_isr(&mut world, &[1]), Ok(()));
    assert!(!take_over(&mut world, 2), "it would be as lonely");
    world.join(3);
    assert!(!take_over(&mut world, 3), "it may lack records");
    assert_eq!((take_over(&mut world, 2), state(&world)), (true, (2, vec![2], vec![1])));
}
