//! Tables of requests and answers for topics and partitions. Error codes and messages are those of Apache Kafka 4.3.1.

use coreline_metadata::ConfigResource;
use coreline_wire::error_code::ErrorCode::{
    self, InvalidConfig, InvalidPartitions, InvalidReplicaAssignment, InvalidReplicationFactor, InvalidRequest, InvalidTopicException,
    PolicyViolation, TopicAlreadyExists, UnknownTopicId, UnknownTopicOrPartition,
};
use coreline_wire::ids::{LeaderEpoch, TopicId};

use super::testing::{Seeded, World, broker_ids};
use crate::api::*;

fn topic(name: &str, partitions: i32, replication_factor: i16) -> NewTopic {
    NewTopic { name: name.to_owned(), partitions, replication_factor, ..NewTopic::default() }
}

fn assigned(name: &str, assignments: &[(i32, &[i32])]) -> NewTopic {
    let assignments = assignments.iter().map(|(index, replicas)| (*index, broker_ids(replicas))).collect();
    NewTopic { assignments, ..NewTopic::with_defaults(name) }
}

fn configured(name: &str, configs: &[(&str, Option<&str>)]) -> NewTopic {
    let configs = configs.iter().map(|(key, value)| ((*key).to_owned(), value.map(str::to_owned))).collect();
    NewTopic { configs, ..topic(name, 1, 1) }
}

fn create_all(world: &mut World, topics: Vec<NewTopic>) -> Vec<Result<CreatedTopic, ApiError>> {
    match world.submit(&ControllerRequest::CreateTopics { topics, validate_only: false }) {
        ControllerResponse::CreateTopics(results) => results,
        other => panic!("create topics answered {other:?}"),
    }
}

fn grow(world: &mut World, name: &str, count: i32, assignments: Option<&[&[i32]]>) -> Result<(), (ErrorCode, String)> {
    let assignments = assignments.map(|all| all.iter().map(|replicas| broker_ids(replicas)).collect());
    let topics = vec![NewPartitions { name: name.to_owned(), count, assignments }];
    match world.submit(&ControllerRequest::CreatePartitions { topics, validate_only: false }) {
        ControllerResponse::CreatePartitions(mut results) => results.remove(0).map_err(plain),
        other => panic!("create partitions answered {other:?}"),
    }
}

fn delete_all(world: &mut World, topics: Vec<TopicSelector>) -> Vec<DeletedTopic> {
    match world.submit(&ControllerRequest::DeleteTopics { topics }) {
        ControllerResponse::DeleteTopics(results) => results,
        other => panic!("delete topics answered {other:?}"),
    }
}

fn plain(error: ApiError) -> (ErrorCode, String) {
    (error.code, error.message.unwrap_or_default())
}

#[test]
fn bad_topics_are_refused_as_in_kafka() {
    let mut world = World::with_topics(&["ok", "v.o"]);
    let cases: Vec<(NewTopic, ErrorCode, &str)> = vec![
        (topic("ok", 2, 1), TopicAlreadyExists, "A topic named 'ok' already exists."),
        (topic("ok", 0, 0), TopicAlreadyExists, "A topic named 'ok' already exists."),
        (topic("v_o", 1, 1), InvalidTopicException, "The name 'v_o' collides with 'v.o': '.' and '_' count as the same"),
        (topic("", 1, 1), InvalidTopicException, "A topic needs a name"),
        (topic("__cluster_metadata", 1, 1), InvalidRequest, "The name __cluster_metadata is reserved."),
        (topic("a", 0, 1), InvalidPartitions, "A topic needs 1 or more partitions; -1 takes the default."),
        (topic("a", -2, 1), InvalidPartitions, "A topic needs 1 or more partitions; -1 takes the default."),
        (topic("a", 1, 0), InvalidReplicationFactor, "A topic needs 1 or more replicas; -1 takes the default."),
        (topic("a", 1, -2), InvalidReplicationFactor, "A topic needs 1 or more replicas; -1 takes the default."),
        (topic("a", 1, 3), InvalidReplicationFactor, "Replication factor 3 is not possible: the cluster has 1 broker(s)."),
        (topic("a", 10_001, 1), PolicyViolation, "These are more partitions than one request may add or the cluster may have."),
        (topic("a", i32::MAX, 1), PolicyViolation, "These are more partitions than one request may add or the cluster may have."),
        (configured("a", &[("nope", Some("1"))]), InvalidConfig, "nope is not a setting of topics"),
        (
            configured("a", &[("retention.ms", Some("abc"))]),
            InvalidConfig,
            "Invalid value abc for configuration retention.ms: It takes a 64-bit integer",
        ),
        (configured("a", &[("retention.ms", None)]), InvalidConfig, "Null value not supported for topic configs: retention.ms"),
        // The configuration is checked before the numbers.
        (NewTopic { configs: vec![("x".into(), Some("y".into()))], ..topic("a", 0, 9) }, InvalidConfig, "x is not a setting of topics"),
    ];
    for (request, code, message) in cases {
        assert_eq!(world.create(request.clone()).map_err(plain), Err((code, message.to_owned())), "{request:?}");
    }
    assert_eq!(world.image.topic_count(), 2, "a refused topic leaves nothing in the image");
}

#[test]
fn bad_assignments_are_refused_as_in_kafka() {
    let mut world = World::new();
    let manual = "The manual partition assignment includes";
    let cases: Vec<(NewTopic, ErrorCode, String)> = vec![
        (
            NewTopic { partitions: 2, ..assigned("a", &[(0, &[1]), (1, &[1])]) },
            InvalidRequest,
            "Give either lists of replicas or a partition count, not both.".into(),
        ),
        (
            NewTopic { replication_factor: 1, ..assigned("a", &[(0, &[1])]) },
            InvalidRequest,
            "Give either lists of replicas or a replication factor, not both.".into(),
        ),
        (assigned("a", &[(0, &[2])]), InvalidReplicaAssignment, format!("{manual} broker 2, but no such broker is registered.")),
        (assigned("a", &[(1, &[1])]), InvalidReplicaAssignment, "partitions should be a consecutive 0-based integer sequence".into()),
        (
            assigned("a", &[(0, &[1]), (-1, &[1])]),
            InvalidReplicaAssignment,
            "partitions should be a consecutive 0-based integer sequence".into(),
        ),
        (assigned("a", &[(0, &[1]), (0, &[1])]), InvalidReplicaAssignment, "Partition 0 has two lists of replicas".into()),
        (assigned("a", &[(0, &[])]), InvalidReplicaAssignment, "A partition needs at least one replica.".into()),
        (assigned("a", &[(0, &[1, 1])]), InvalidReplicaAssignment, format!("{manual} the broker 1 more than once.")),
        (
            assigned("a", &[(0, &[1]), (1, &[1, 2])]),
            InvalidReplicaAssignment,
            format!("{manual} broker 2, but no such broker is registered."),
        ),
    ];
    for (request, code, message) in cases {
        assert_eq!(world.create(request.clone()).map_err(plain), Err((code, message)), "{request:?}");
    }
    assert_eq!(world.create(assigned("a", &[(1, &[1]), (0, &[1])])).map(|topic| topic.partitions), Ok(2));
}

#[test]
fn good_topics_are_created_with_defaults_filled_in() {
    let mut world = World::new();
    world.limits.partitions_default = 3;
    let created = world.create(NewTopic::with_defaults("def")).expect("created");
    assert_eq!((created.partitions, created.replication_factor), (3, 1));
    let image = world.image.topic(created.id).expect("in the image");
    assert_eq!((&*image.name, image.partitions.len()), ("def", 3));
    let one = broker_ids(&[1]);
    assert!(image.partitions.iter().all(|p| p.leader == one[0] && p.leader_epoch == LeaderEpoch::ZERO));
    assert!(image.partitions.iter().all(|p| *p.replicas == one && *p.isr == one));
    // If a key occurs twice, its last value counts.
    let twice = configured("two", &[("retention.ms", Some("1000")), ("retention.ms", Some("2000"))]);
    assert_eq!(world.create(twice).map(|topic| topic.configs), Ok(vec![("retention.ms".to_owned(), "2000".to_owned())]));
    assert_eq!(world.topic_config("two"), [("retention.ms".to_owned(), "2000".to_owned())]);
}

#[test]
fn a_request_s_topics_succeed_and_fail_each_for_itself() {
    let mut world = World::new();
    let results =
        create_all(&mut world, vec![topic("two", 1, 1), topic("three", 1, 1), topic("two", 2, 1), topic("x.y", 1, 1), topic("x_y", 1, 1)]);
    let codes: Vec<_> = results.iter().map(|result| result.as_ref().map_or_else(|error| error.code, |_| ErrorCode::None)).collect();
    assert_eq!(codes, [InvalidRequest, ErrorCode::None, InvalidRequest, ErrorCode::None, InvalidTopicException]);
    let names: Vec<_> = world.image.topics_sorted().iter().map(|topic| topic.name.to_string()).collect();
    assert_eq!(names, ["three", "x.y"]);
}

#[test]
fn the_partitions_of_one_request_are_bounded_together() {
    let mut world = World::new();
    let results = create_all(&mut world, vec![topic("a", 6_000, 1), topic("b", 4_000, 1), topic("c", 1, 1)]);
    let codes: Vec<_> = results.iter().map(|result| result.as_ref().map_or_else(|error| error.code, |_| ErrorCode::None)).collect();
    assert_eq!(codes, [PolicyViolation; 3], "if the total is too large, every topic is refused, as in Kafka");
    assert!(create_all(&mut world, vec![topic("a", 6_000, 1), topic("b", 4_000, 1)]).iter().all(Result::is_ok));
    world.limits.partitions_max = 10_001;
    assert!(world.create(topic("d", 1, 1)).is_ok());
    assert_eq!(world.create(topic("e", 1, 1)).map_err(|error| error.code), Err(PolicyViolation));
    assert_eq!(grow(&mut world, "d", 2, None).map_err(|error| error.0), Err(PolicyViolation));
}

#[test]
fn validate_only_answers_and_changes_nothing() {
    let mut world = World::with_topics(&["ok"]);
    let topics = vec![topic("val", 3, 1), topic("ok", 3, 1)];
    let answer = world.submit(&ControllerRequest::CreateTopics { topics, validate_only: true });
    let ControllerResponse::CreateTopics(results) = answer else { panic!("wrong answer") };
    assert_eq!(results[0].as_ref().map(|topic| topic.partitions), Ok(3));
    assert_eq!(results[1].as_ref().map_err(|error| error.code), Err(TopicAlreadyExists));
    let topics = vec![NewPartitions { name: "ok".into(), count: 9, assignments: None }];
    let answer = world.submit(&ControllerRequest::CreatePartitions { topics, validate_only: true });
    assert_eq!(answer, ControllerResponse::CreatePartitions(vec![Ok(())]));
    assert_eq!((world.image.topic_count(), world.image.partition_count()), (1, 2));
}

#[test]
fn partitions_only_grow() {
    let mut world = World::with_topics(&["ok"]);
    assert_eq!(grow(&mut world, "ok", 3, None), Ok(()));
    let manual = "The manual partition assignment includes";
    let short = |n: usize| format!("Attempted to add 2 additional partition(s), but only {n} assignment(s) were specified.");
    type Case<'a> = (&'a str, i32, Option<&'a [&'a [i32]]>, ErrorCode, String);
    let cases: Vec<Case<'_>> = vec![
        ("ok", 3, None, InvalidPartitions, "Topic already has 3 partition(s).".into()),
        ("ok", 1, None, InvalidPartitions, "The topic ok currently has 3 partition(s); 1 would not be an increase.".into()),
        ("ok", -1, None, InvalidPartitions, "The topic ok currently has 3 partition(s); -1 would not be an increase.".into()),
        ("nope", 3, None, UnknownTopicOrPartition, String::new()),
        ("ok", 5, Some(&[&[1]]), InvalidReplicaAssignment, short(1)),
        ("ok", 5, Some(&[]), InvalidReplicaAssignment, short(0)),
        ("ok", 5, Some(&[&[1], &[1], &[1]]), InvalidReplicaAssignment, short(3)),
        ("ok", 5, Some(&[&[1], &[2]]), InvalidReplicaAssignment, format!("{manual} broker 2, but no such broker is registered.")),
        ("ok", 5, Some(&[&[1], &[]]), InvalidReplicaAssignment, "A partition needs at least one replica.".into()),
        ("ok", 5, Some(&[&[1], &[1, 1]]), InvalidReplicaAssignment, format!("{manual} the broker 1 more than once.")),
        ("ok", i32::MAX, None, PolicyViolation, "These are more partitions than one request may add or the cluster may have.".into()),
    ];
    for (name, count, assignments, code, message) in cases {
        assert_eq!(grow(&mut world, name, count, assignments), Err((code, message)), "{name} {count} {assignments:?}");
    }
    assert_eq!(grow(&mut world, "ok", 5, Some(&[&[1], &[1]])), Ok(()));
    assert_eq!(world.image.topic_by_name("ok").map(|topic| topic.partitions.len()), Some(5));
    assert_eq!(world.image.partition_count(), 5);
    let twice = vec![
        NewPartitions { name: "ok".into(), count: 6, assignments: None },
        NewPartitions { name: "ok".into(), count: 7, assignments: None },
    ];
    let answer = world.submit(&ControllerRequest::CreatePartitions { topics: twice, validate_only: false });
    let ControllerResponse::CreatePartitions(results) = answer else { panic!("wrong answer") };
    assert!(results.iter().all(|result| result.as_ref().map_err(|error| error.code) == Err(InvalidRequest)));
}

#[test]
fn topics_are_deleted_by_name_and_by_id_with_their_configuration() {
    let mut world = World::with_topics(&["a", "b.c", "d"]);
    let alteration = ConfigAlteration {
        resource: ConfigResource::topic("a"),
        replace_all: false,
        entries: vec![("retention.ms".into(), Some("5".into()))],
    };
    assert_eq!(world.alter(alteration), Ok(()));
    let id = world.image.topic_id("b.c").expect("exists");
    let a = world.image.topic_id("a").expect("exists");
    let unknown = TopicId([1; 16]);
    let results = delete_all(
        &mut world,
        vec![
            TopicSelector::Name("a".into()),
            TopicSelector::Id(id),
            TopicSelector::Name("nope".into()),
            TopicSelector::Id(unknown),
            TopicSelector::Name("d".into()),
            TopicSelector::Name("d".into()),
        ],
    );
    let error = |code, message: &str| Err(ApiError::new(code, message));
    let want = vec![
        DeletedTopic { name: Some("a".into()), id: a, result: Ok(()) },
        DeletedTopic { name: Some("b.c".into()), id, result: Ok(()) },
        DeletedTopic { name: Some("nope".into()), id: TopicId::ZERO, result: error(UnknownTopicOrPartition, "The topic does not exist.") },
        DeletedTopic { name: None, id: unknown, result: error(UnknownTopicId, "No topic has this id.") },
        DeletedTopic { name: Some("d".into()), id: TopicId::ZERO, result: error(InvalidRequest, "The request names this topic twice.") },
        DeletedTopic { name: Some("d".into()), id: TopicId::ZERO, result: error(InvalidRequest, "The request names this topic twice.") },
    ];
    assert_eq!(results, want);
    assert!(world.image.topic_config("a").is_none());
    assert_eq!((world.image.topic_count(), world.image.partition_count()), (1, 2));
    // A deletion frees the name and the names that collide with it. Topic ids are never reused.
    assert!(world.create(topic("b_c", 1, 1)).is_ok());
    assert!(world.create(topic("a", 1, 1)).is_ok_and(|topic| topic.id != a));
    assert!(world.topic_config("a").is_empty(), "a new topic does not inherit the old one's configuration");
}

#[test]
fn topic_ids_are_never_taken_for_options() {
    use super::decision::Randomness;
    let mut random = Seeded::new(3);
    for _ in 0..2_000 {
        let id = random.topic_id();
        assert!(!id.is_zero() && !id.to_string().starts_with('-'), "{id}");
    }
}
