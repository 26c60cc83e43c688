//! Partitions that this node gains, loses and regains, and the coordinator's state afterwards.

use coreline_metadata::MetadataImage;
use coreline_metadata::TopicImage;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::restore::Restore;
use coreline_wire::TopicId;

use super::*;
use crate::cluster::{Cluster, ClusterChange, DeletedTopic};
use crate::consumer_test;
use crate::group::GroupEvent;
use crate::partition::partition_of;

/// The partition of the group `g`.
fn of_g() -> i32 {
    partition_of("g", PARTITIONS)
}

#[test]
fn who_loses_a_partition_refuses_its_groups_and_serves_the_others() {
    let broker = Broker::located();
    let other = ["a", "b", "c", "d"].into_iter().find(|name| partition_of(name, PARTITIONS) != of_g()).expect("another partition");
    let (parked, others) = (broker.start_call(broker.join("g", "")), broker.start_call(broker.join(other, "")));
    broker.driver.lead(Leadership::Resigned { partition: of_g() });
    broker.world.settle();
    assert_eq!(parked.take().map(|answer| answer.error), Some(ErrorCode::NotCoordinator));
    assert_eq!(broker.fetch("g"), Err(ErrorCode::NotCoordinator));
    assert_eq!(broker.now(broker.commit("g", 1)), Some(ErrorCode::NotCoordinator));
    broker.world.advance(3_100);
    assert_eq!(others.take().map(|answer| answer.error), Some(ErrorCode::None));
    assert_eq!(broker.driver.inspect(|machine| machine.list(&Default::default()).groups.len()), 1, "lists have what is here");
}

#[test]
fn an_election_in_a_new_epoch_leaves_nothing_of_writes_that_were_under_way() {
    let broker = Broker::located();
    assert_eq!(broker.now(broker.commit("g", 1)), Some(ErrorCode::None));
    broker.log.0.held.set(true);
    let old: Vec<_> = [2, 3].into_iter().map(|offset| broker.start_call(broker.commit("g", offset))).collect();
    let joined = broker.start_call(broker.join("g", ""));
    broker.driver.lead(Leadership::Resigned { partition: of_g() });
    broker.world.settle();
    let refused = Some(ErrorCode::NotCoordinator);
    assert_eq!((old[0].take(), old[1].take(), joined.take().map(|answer| answer.error)), (refused, refused, refused));

    broker.log.0.epoch.set(LeaderEpoch::new(7));
    broker.log.0.publish();
    broker.world.settle();
    assert_eq!(broker.fetch("g"), Ok(1));
    assert_eq!(broker.driver.inspect(|machine| machine.group("g").map(|group| group.members().len())), Some(0));
    let new = broker.start_call(broker.commit("g", 4));
    broker.log.0.held.set(false);
    broker.world.advance(0);
    assert_eq!((new.take(), broker.fetch("g")), (Some(ErrorCode::None), Ok(4)));
    assert_eq!(broker.log.0.batches(), 2, "the log refused what the old coordinator had decided");
    broker.driver.inspect(GroupCoordinator::check_against_images);
    broker.log.0.publish();
    assert_eq!(broker.fetch("g"), Ok(4), "the same epoch again is no election");
}

#[test]
fn an_append_of_unknown_outcome_loads_the_partition_again() {
    for is_in_log in [false, true] {
        let broker = Broker::located();
        assert_eq!(broker.now(broker.commit("g", 1)), Some(ErrorCode::None));
        broker.log.0.held.set(true);
        broker.log.0.held_reads.set(true);
        let answers: Vec<_> = (2..5).map(|offset| broker.start_call(broker.commit("g", offset))).collect();
        let joined = broker.start_call(broker.join("g", ""));
        broker.log.0.keeps_failed.set(is_in_log);
        broker.log.0.append_errors.borrow_mut().push_back(ErrorCode::NotLeaderOrFollower);
        broker.log.0.held.set(false);
        broker.world.advance(0);
        assert!(answers.iter().all(|answer| answer.take() == Some(ErrorCode::NotCoordinator)));
        assert_eq!(joined.take().map(|answer| answer.error), Some(ErrorCode::NotCoordinator));
        assert_eq!(broker.fetch("g"), Err(ErrorCode::CoordinatorLoadInProgress));
        broker.log.0.held_reads.set(false);
        broker.world.advance(0);
        assert_eq!(broker.fetch("g"), Ok(if is_in_log { 2 } else { 1 }));
        assert_eq!(broker.now(broker.commit("g", 9)), Some(ErrorCode::None));
    }
}

#[test]
fn nothing_is_told_before_the_end_of_the_log_at_the_election_is_committed() {
    let broker = Broker::located();
    (0..3).for_each(|offset| assert_eq!(broker.now(broker.commit("g", offset)), Some(ErrorCode::None)));
    let log = broker.log.clone();
    log.0.uncommitted.set(1);
    let again = Broker::start(log.clone());
    assert_eq!(again.fetch("g"), Err(ErrorCode::CoordinatorLoadInProgress));
    log.0.uncommitted.set(0);
    again.world.advance(10);
    assert_eq!(again.fetch("g"), Ok(2));
}

#[test]
fn partitions_that_wait_for_their_replicas_do_not_keep_the_others_from_loading() {
    let partitions = 2 * LOADERS as i32;
    let record = Record::Group { group: "g".into(), value: None }.encode().expect("encodes");
    let batch = batch::encode(&[record], None, Compression::None, 0).expect("encodes");
    let log = FakeLog::default();
    *log.0.partitions.borrow_mut() = Some([vec![vec![batch]; LOADERS], vec![Vec::new(); LOADERS]].concat());
    log.0.uncommitted.set(1);
    let broker = Broker::start(log.clone());
    let group = |waits: bool| (0..).map(|n| format!("g{n}")).find(|id| (partition_of(id, partitions) < LOADERS as i32) == waits);
    let (waiting, other) = (group(true).expect("endless"), group(false).expect("endless"));
    broker.world.advance(60_000);
    assert_eq!((broker.fetch(&waiting), broker.fetch(&other)), (Err(ErrorCode::CoordinatorLoadInProgress), Ok(-1)));
    log.0.uncommitted.set(0);
    broker.world.advance(200);
    assert_eq!(broker.fetch(&waiting), Ok(-1));
}

#[test]
fn offsets_of_a_deleted_topic_go_with_it_or_when_their_partition_is_loaded() {
    let id = TopicId([7; 16]);
    let change = |deleted: &[DeletedTopic]| {
        let mut image = MetadataImage::empty();
        assert!(Restore(&mut image).add_topic(TopicImage { id, name: "t".into(), partitions: Vec::new() }));
        replay_batch(&mut image, &mut Default::default(), &[MetadataRecord::RemoveTopic { id: id.0 }]);
        ClusterChange { deleted: deleted.into(), ..consumer_test::change(Cluster::new(Arc::new(image)), &["t"]) }
    };
    let broker = Broker::located();
    assert_eq!(broker.now(broker.commit("g", 1)), Some(ErrorCode::None));
    broker.driver.send_event(GroupEvent::Published(change(&[DeletedTopic { name: "t".into(), id }])));
    broker.world.advance(0);
    assert_eq!(broker.fetch("g"), Ok(-1));

    assert_eq!(broker.now(broker.commit("g", 2)), Some(ErrorCode::CoordinatorLoadInProgress), "the topic is gone");
    broker.driver.send_event(GroupEvent::Published(consumer_test::change(Cluster::default(), &["t"])));
    assert_eq!(broker.now(broker.commit("g", 2)), Some(ErrorCode::None));
    let log = broker.log.clone();
    log.0.held_reads.set(true);
    let again = Broker::start(log.clone());
    again.driver.send_event(GroupEvent::Published(change(&[])));
    log.0.held_reads.set(false);
    again.world.advance(0);
    assert_eq!(again.fetch("g"), Ok(-1));
}
