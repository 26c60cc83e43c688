//! What the controller of a standby takes, and from whom.

use coreline_metadata::access::Principal;
use coreline_metadata::access::authorizer::Caller;
use coreline_metadata::planted::bugs::{Bug, PLANTED};
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::{ConfigResource, feature};
use coreline_wire::api::ApiKey;
use coreline_wire::message::import::Control;
use coreline_wire::message::standby::{Claim, Request, SOURCE, TOPIC};

use crate::deletion::DeletionRequest;
use crate::testing::World;
use crate::{ConfigAlteration, ControllerRequest, ControllerResponse, NewTopic, TopicSelector, standby_gate};

fn standby() -> World {
    let mut world = World::with_topics(&["t", "u"]);
    let on = |name: &str| MetadataRecord::FeatureLevel { name: name.into(), level: 1 };
    world.apply(&[feature::CORELINE, feature::DELETION, feature::SAFETY, feature::STANDBY].map(on));
    world.set(ConfigResource::broker_default(), "log.retention.ms", Some("5")).expect("set");
    let take = Request::Take { claim: Claim::Lock { now_ms: 1 }, source: format!("{SOURCE}x"), note: String::new() };
    let answer = world.submit(&ControllerRequest::Import(Control::Standby(take)));
    assert!(world.image.standby().is_some(), "{answer:?}");
    world
}

fn by(api: ApiKey, request: ControllerRequest) -> ControllerRequest {
    let caller = Caller { principal: Principal::OPERATOR, address: [127, 0, 0, 1].into(), listener: String::new(), api_key: api.code() };
    ControllerRequest::OnBehalf { caller, request: Box::new(request) }
}

fn delete(name: &str) -> ControllerRequest {
    ControllerRequest::Deletion(DeletionRequest::Delete { topics: vec![TopicSelector::Name(name.into())], at_once: Vec::new(), now_ms: 1 })
}

fn is_refused(world: &mut World, request: &ControllerRequest) -> bool {
    let decision = world.decide(request);
    decision.answer == ControllerResponse::Refused(standby_gate::refusal()) && decision.records.is_empty()
}

#[test]
fn a_change_that_a_node_has_passed_on_before_the_lock_is_refused_after_it() {
    let world = &mut standby();
    assert!(is_refused(world, &delete("t")) && is_refused(world, &by(ApiKey::DeleteTopics, delete("t"))));
    assert!(!is_refused(world, &by(ApiKey::ImportControl, delete("t"))));
    let create = ControllerRequest::CreateTopics { topics: vec![NewTopic::with_defaults("new")], validate_only: false };
    assert!([create, delete(TOPIC)].into_iter().all(|request| is_refused(world, &by(ApiKey::ImportControl, request))));
    PLANTED.set(Some(Bug::StandbyGateOpen));
    assert!(!is_refused(world, &delete("t")));
    PLANTED.set(None);
    // While older nodes are admitted, one of them may not say that a request is of `follow`.
    world.apply(&[MetadataRecord::FeatureLevel { name: feature::CORELINE.into(), level: 0 }]);
    assert!(!is_refused(world, &delete("t")));
}

#[test]
fn a_topic_that_was_undeleted_here_can_be_deleted_and_replaces_no_copy() {
    let world = &mut standby();
    let id = world.first_of("t").topic;
    world.submit(&by(ApiKey::ImportControl, delete("t")));
    let undelete = |name: &str| ControllerRequest::Deletion(DeletionRequest::Undelete { id, name: name.into(), replaces: true, now_ms: 2 });
    assert!(is_refused(world, &undelete("u")) && is_refused(world, &ControllerRequest::Deletion(DeletionRequest::Purge(vec![id]))));
    assert_eq!(world.submit(&undelete("t")), ControllerResponse::Deletion(Ok(())));
    world.submit(&delete("t"));
    assert!(world.image.deleted_topic(id).is_some());
}

#[test]
fn only_the_settings_that_are_followed_are_refused() {
    let world = &mut standby();
    let (all, topic) = (ConfigResource::broker_default, ConfigResource::topic);
    for (resource, replace_all, keys, refused) in [
        (all(), false, &["log.retention.ms"][..], true),
        (all(), false, &["authorization.mode"], true),
        (all(), false, &["log.dir.lost.max.bytes"], false),
        (all(), true, &["log.dir.lost.max.bytes"], true),
        (all(), true, &["log.dir.lost.max.bytes", "log.retention.ms"], false),
        (topic("t"), false, &["retention.ms"], true),
        (topic("t"), false, &["leader.replication.throttled.replicas"], false),
    ] {
        let entries = keys.iter().map(|key| (key.to_string(), Some("5".to_owned()))).collect();
        let request =
            ControllerRequest::AlterConfigs { resources: vec![ConfigAlteration { resource, replace_all, entries }], validate_only: true };
        assert_eq!(is_refused(world, &request), refused, "{request:?}");
    }
}

#[test]
fn no_client_takes_a_name_that_a_standby_needs() {
    let mut world = World::new();
    for name in [TOPIC, "__coreline-standby-1", "..coreline-standby"] {
        let refusal = world.create(NewTopic::with_defaults(name)).expect_err(name);
        assert!(refusal.message.is_some_and(|why| why.contains("reserved")), "{name}");
    }
    world.create(NewTopic::with_defaults("__coreline-standbys")).expect("it is another name");
}
