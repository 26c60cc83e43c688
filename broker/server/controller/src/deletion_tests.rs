//! Tests of deleted topics that are kept: what a deletion hides, what a return restores, and who may ask for it.

use coreline_metadata::claim::{Cause, Marker, Producer};
use coreline_metadata::deleted::hidden_name_of;
use coreline_metadata::deleted::legacy::STAND_IN;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::{ConfigResource, MetadataDelta, feature};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, TopicId};

use crate::api::{FeatureUpdate, UpgradeType};
use crate::deletion::{DeletionRequest, Ending};
use crate::testing::World;
use crate::{ControllerRequest, ControllerResponse, NewTopic, TopicSelector};

impl World {
    fn delete(&mut self, name: &str) -> Result<TopicId, ErrorCode> {
        let request = DeletionRequest::Delete { topics: vec![TopicSelector::Name(name.to_owned())], at_once: Vec::new(), now_ms: 7 };
        let ControllerResponse::DeleteTopics(mut deleted) = self.submit(&ControllerRequest::Deletion(request)) else { panic!() };
        let deleted = deleted.remove(0);
        deleted.result.map(|()| deleted.id).map_err(|error| error.code)
    }

    fn ask(&mut self, request: DeletionRequest) -> Result<(), ErrorCode> {
        let ControllerResponse::Deletion(outcome) = self.submit(&ControllerRequest::Deletion(request)) else { panic!() };
        outcome.map_err(|error| error.code)
    }

    fn undelete(&mut self, id: TopicId, name: &str, replaces: bool) -> Result<(), ErrorCode> {
        self.ask(DeletionRequest::Undelete { id, name: name.to_owned(), replaces, now_ms: 8 })
    }

    fn set_safety(&mut self, is_on: bool) {
        self.apply(&[MetadataRecord::FeatureLevel { name: feature::SAFETY.to_owned(), level: if is_on { 1 } else { -1 } }]);
    }

    fn endings(&self) -> Vec<Ending> {
        self.image.deletions().map(|(name, note)| Ending { hidden_name: hidden_name_of(name, note.id), position: note.position }).collect()
    }
}

#[test]
fn a_deletion_and_its_undoing_leave_the_topic_as_it_was_in_either_form() {
    delete_and_undo(true);
    delete_and_undo(false);
}

fn delete_and_undo(has_old_nodes: bool) {
    let mut world = World::with_topics(&["a.b", "a"]);
    world.set_safety(!has_old_nodes);
    world.set(ConfigResource::topic("a.b"), "retention.ms", Some("5")).expect("set");
    let before = world.image.clone();
    let id = world.delete("a.b").expect("deleted");
    let hidden_name = world.image.topic_name(id).expect("kept").to_string();
    assert!(["a.b", &hidden_name].iter().all(|name| world.image.topic_by_name(name).is_none()) && world.image.live_topic(id).is_none());
    assert_eq!((world.topic_config("a.b"), world.image.colliding_topic("a_b")), (vec![], None));
    assert_eq!([world.image.deletions_of("a.b").len(), world.image.deletions_of("a").len()], [1, 0]);
    assert_eq!(world.delete(&hidden_name), Err(ErrorCode::UnknownTopicOrPartition));
    let delta = MetadataDelta::between(&before, &world.image);
    assert!(delta.topics_deleted.is_empty() && delta.configs_changed.contains(&ConfigResource::topic("a.b")));
    for _repeated in 0..2 {
        assert_eq!(world.undelete(id, "a.b", false), Ok(()));
    }
    assert_eq!((world.image.content() == before.content(), world.image.has_deletion_records()), (has_old_nodes, !has_old_nodes));
    assert_eq!(
        (world.image.topic_config("a.b"), world.image.colliding_topic("a_b")),
        (before.topic_config("a.b"), before.colliding_topic("a_b"))
    );
    assert!(!world.image.may_have_had(STAND_IN) && world.image.topic_id("a.b") == Some(id) && world.image.deletions().next().is_none());
}

#[test]
fn the_leader_epoch_under_a_name_outlasts_its_topic() {
    let mut world = World::with_topics(&["t", "other"]);
    world.set_safety(true);
    let epoch = |world: &World, name| world.image.topic_by_name(name).expect("it exists").partitions[0].leader_epoch;
    let [id, other] = ["t", "other"].map(|name| world.delete(name).expect("deleted"));
    assert_eq!(world.image.retired_epoch("t"), None);
    assert_eq!(world.undelete(id, "t", false), Ok(()));
    let seen = epoch(&world, "t");
    world.delete("t").expect("deleted");
    assert_eq!(world.ask(DeletionRequest::Purge(vec![id])), Ok(()));
    world.create(NewTopic::with_defaults("t")).expect("created");
    assert_eq!((world.image.retired_epoch("t"), epoch(&world, "t").get()), (Some(seen), 0));
    for _ in 0..2 {
        assert_eq!(world.ask(DeletionRequest::Outgrow(Vec::from_iter(world.image.topic_id("t")))), Ok(()));
        assert_eq!(epoch(&world, "t"), seen.next());
    }
    assert_eq!(world.undelete(other, "t", true), Ok(()));
    assert!(epoch(&world, "t") > seen.next());
}

#[test]
fn a_name_that_is_taken_or_invalid_changes_nothing_and_a_replaced_topic_is_kept() {
    let mut world = World::with_topics(&["t", "a.b"]);
    let old = world.delete("t").expect("deleted");
    let new = world.create(NewTopic::with_defaults("t")).expect("created").id;
    world.set(ConfigResource::topic("t"), "delete.protection.enable", Some("true")).expect("set");
    let before = world.image.content();
    assert_eq!(world.undelete(old, "t", false), Err(ErrorCode::TopicAlreadyExists));
    assert_eq!(world.undelete(old, "t", true), Err(ErrorCode::TopicDeletionDisabled));
    assert_eq!(world.delete("t"), Err(ErrorCode::TopicDeletionDisabled));
    for name in ["a_b", "", "no name", "__consumer_offsets"] {
        assert_eq!(world.undelete(old, name, true), Err(ErrorCode::InvalidTopicException), "{name}");
    }
    assert_eq!(world.undelete(new, "other", false), Err(ErrorCode::InvalidTopicException));
    assert_eq!(world.ask(DeletionRequest::Purge(vec![new])), Ok(()));
    assert_eq!(world.image.content(), before);
    world.set(ConfigResource::topic("t"), "delete.protection.enable", None).expect("set");
    assert_eq!(world.undelete(old, "t", true), Ok(()));
    assert!(world.image.topic_id("t") == Some(old) && world.image.deleted_topic(new).is_some());
}

#[test]
fn a_late_ending_takes_neither_a_topic_that_is_back_nor_one_that_was_deleted_again() {
    let mut world = World::with_topics(&["t"]);
    let id = world.delete("t").expect("deleted");
    let late = DeletionRequest::End(world.endings());
    world.image.position.index += 1;
    world.undelete(id, "t", false).expect("undeleted");
    world.ask(late.clone()).expect("answered");
    world.delete("t").expect("deleted again");
    world.ask(late).expect("answered");
    world.undelete(id, "u", false).expect("still kept");
    // Only the note for open transactions is left.
    world.ask(DeletionRequest::End(world.endings())).expect("answered");
    assert!(world.image.topic_id("u") == Some(id) && world.image.deletions().next().is_none());
    world.delete("u").expect("deleted");
    world.ask(DeletionRequest::End(world.endings())).expect("answered");
    assert!(world.image.was_removed(id) && world.image.configs().all(|(resource, _)| !resource.name.contains("deleted")));
}

#[test]
fn deleted_topics_do_not_count_for_the_limit_of_partitions() {
    let mut world = World::with_topics(&["t"]);
    world.limits.partitions_max = 1;
    world.delete("t").expect("deleted");
    assert!(world.create(NewTopic::with_defaults("t")).is_ok() && world.create(NewTopic::with_defaults("u")).is_err());
}

#[test]
fn older_nodes_never_meet_a_kept_topic() {
    let mut world = World::cluster(2);
    world.set_safety(false);
    ["t", "u"].iter().for_each(|name| world.create_with_assignment(name, vec![vec![1]]));
    let id = world.delete("t").expect("deleted");
    let updates = [FeatureUpdate { name: feature::DELETION.to_owned(), level: 0, direction: UpgradeType::SafeDowngrade }];
    let downgrade = |world: &World| crate::features::update_features(&world.image, &updates, false, BrokerId::new(1));
    assert!(downgrade(&world).answer.is_err());
    world.ask(DeletionRequest::Purge(vec![id, id])).expect("purged");
    let records: Vec<MetadataRecord> = downgrade(&world).records;
    world.apply(&records);
    let id = world.delete("u").expect("deleted");
    assert!(world.image.was_removed(id));
}

#[test]
fn a_topic_that_was_deleted_beside_old_nodes_rests_after_the_upgrade_and_comes_back() {
    let mut world = World::cluster(3);
    world.set_safety(false);
    world.create_with_assignment("t", vec![vec![1, 2, 3]]);
    let id = world.delete("t").expect("deleted");
    assert_eq!((world.image.partitions().count(), world.image.has_deletion_records()), (1, false));
    world.set_safety(true);
    assert_eq!(world.image.partitions().count(), 0);
    world.undelete(id, "u", false).expect("undeleted");
    let updates = [FeatureUpdate { name: feature::SAFETY.to_owned(), level: 0, direction: UpgradeType::SafeDowngrade }];
    assert!(crate::features::update_features(&world.image, &updates, false, BrokerId::new(1)).answer.is_err());
}

#[test]
fn a_partition_that_rests_follows_only_lost_disks_until_it_is_back() {
    let mut world = World::cluster(4);
    world.create_with_assignment("t", vec![vec![1, 2, 3, 4]]);
    world.image.position.index = 1_000;
    let before = world.partition("t").clone();
    let id = world.delete("t").expect("deleted");
    let resting = |world: &World| world.image.topic(id).expect("kept").partitions[0].clone();
    (1..=3).for_each(|node| world.fence(node));
    let restart = world.registration(2);
    world.start(restart).expect("restarted");
    assert_eq!(resting(&world), before);
    let mut emptied = crate::api::NodeRegistration { last_epoch: -1, ..world.registration(3) };
    emptied.facts.directory = [99; 16];
    world.start(emptied).expect("replaced");
    assert_eq!(*resting(&world).isr, [1, 2, 4].map(BrokerId::new));
    world.undelete(id, "t", false).expect("undeleted");
    let back = world.partition("t");
    assert_eq!((back.leader.get(), &*back.isr, &*back.elr), (4, &[BrokerId::new(4)][..], &[1, 2].map(BrokerId::new)[..]));
}

#[test]
fn the_decommission_of_a_node_that_is_down_purges_only_the_deleted_topics_that_cannot_do_without_it() {
    let mut world = World::cluster(4);
    let [stranded, copied] = [("stranded", vec![vec![1], vec![4]]), ("copied", vec![vec![4, 1]])].map(|(name, replicas)| {
        world.create_with_assignment(name, replicas);
        world.delete(name).expect("deleted")
    });
    world.fence(4);
    for is_leaving in [false, true] {
        let value = is_leaving.then_some("true");
        world.set(ConfigResource::broker(4.into()), coreline_metadata::node::DECOMMISSION_KEY, value).expect("set");
        super::node_tests::maintain(&mut world, &[], &[]);
        assert_eq!([stranded, copied].map(|id| world.image.topic(id).is_some()), [!is_leaving, true]);
    }
}

#[test]
fn only_a_deleted_topic_is_owed_a_marker_and_only_the_first_of_a_producer() {
    let mut world = World::with_topics(&["t"]);
    let producer = Producer { id: 7.into(), epoch: 0.into() };
    let first = Marker { producer, committed: true, coordinator_epoch: 0, raises_epoch: false, cause: Cause::FormerName(1) };
    let second = Marker { committed: false, cause: Cause::FormerName(2), ..first };
    let id = world.delete("t").expect("deleted");
    [first, second].into_iter().for_each(|marker| world.ask(DeletionRequest::Owe(id, marker, vec![0, 99])).expect("kept"));
    world.undelete(id, "t", false).expect("undeleted");
    assert!(world.ask(DeletionRequest::Owe(id, second, vec![0])).is_err());
    for (delivered, left) in [(second, vec![(first, vec![0])]), (first, vec![])] {
        world.ask(DeletionRequest::Deliver(id, delivered, vec![0])).expect("answered");
        assert_eq!(world.image.past(id).expect("it was deleted").owed, left);
    }
}

#[test]
fn a_name_has_had_another_holder_also_if_that_is_gone_for_good() {
    let mut world = World::with_topics(&["t"]);
    let old = world.delete("t").expect("deleted");
    let had_other = |world: &World, name| world.image.had_other_holder(name, world.image.topic(old).expect("kept"));
    assert!(!had_other(&world, "t"));
    world.create(NewTopic::with_defaults("t")).expect("created");
    let new = world.delete("t").expect("deleted");
    world.ask(DeletionRequest::Purge(vec![new])).expect("purged");
    assert!(had_other(&world, "t"));
    assert!(had_other(&world, "u"), "nothing is noted of those that had another name");
}

#[test]
fn a_new_topic_does_not_inherit_the_damage_of_a_deleted_one() {
    let mut world = World::cluster(2);
    ["t", "u"].iter().for_each(|name| world.create_with_assignment(name, vec![vec![1, 2]]));
    let (id, damaged) = (BrokerId::new(2), Vec::from_iter(world.image.partitions().map(|(tp, _)| tp)));
    let epoch = world.image.broker(id).expect("registered").epoch;
    let _ = world.submit(&ControllerRequest::ReportDamage { id, epoch, damaged, mended: Vec::new() });
    world.delete("t").expect("deleted");
    world.create_with_assignment("t", vec![vec![1, 2]]);
    let listed = Vec::from_iter(coreline_metadata::disks::Disks::of(&world.image).damaged_on(id).map(|tp| Some(tp.topic)));
    assert_eq!(listed, [world.image.topic_id("u")]);
}
