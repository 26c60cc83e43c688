//! Tests of deleted topics that are kept: what a deletion hides, what a return restores, and who may ask for it.

use coreline_metadata::deleted::STAND_IN;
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

    fn endings(&self) -> Vec<Ending> {
        self.image.deletions().map(|note| Ending { hidden_name: note.hidden_name.to_string(), position: note.position }).collect()
    }
}

#[test]
fn a_deletion_and_its_undoing_leave_the_image_as_it_was() {
    let mut world = World::with_topics(&["a.b", "a"]);
    world.set(ConfigResource::topic("a.b"), "retention.ms", Some("5")).expect("set");
    let before = world.image.clone();
    let id = world.delete("a.b").expect("deleted");
    let hidden_name = world.image.topic_name(id).expect("kept").to_string();
    assert!(["a.b", &hidden_name].iter().all(|name| world.image.topic_by_name(name).is_none()) && world.image.live_topic(id).is_none());
    assert_eq!((world.topic_config("a.b"), world.image.colliding_topic("a_b")), (vec![], None));
    assert_eq!([world.image.deletions_of("a.b").count(), world.image.deletions_of("a").count()], [1, 0]);
    assert_eq!(world.delete(&hidden_name), Err(ErrorCode::UnknownTopicOrPartition));
    let delta = MetadataDelta::between(&before, &world.image);
    assert!(delta.topics_deleted.is_empty() && delta.configs_changed.contains(&ConfigResource::topic("a.b")));
    for _repeated in 0..2 {
        assert_eq!(world.undelete(id, "a.b", false), Ok(()));
    }
    assert_eq!(world.image.content(), before.content());
    assert!(!world.image.may_have_had(STAND_IN));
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
    assert!(world.image.topic_id("u") == Some(id) && world.image.deletion_notes().is_none());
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
