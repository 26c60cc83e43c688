//! What nodes and tools make of the settings that the controller has stored.

use coreline_metadata::config::alter::{self, Scope};
use coreline_metadata::config::effective::{self, broker_settings, stored_notes};
use coreline_metadata::config::promise::{CLUSTER_WIDE_KEYS, MIN_ISR_KEY, Promise};
use coreline_metadata::config::{Config, Overrides, Value, agreement, describe, durability, keeping, registry};
use coreline_metadata::{ConfigResource, feature};
use coreline_storage::config::DurabilityClass;
use coreline_wire::ids::BrokerId;

use crate::api::{FeatureUpdate, UpgradeType};
use crate::testing::World;
use crate::{ConfigAlteration, ControllerLimits, ControllerRequest};

#[test]
fn nodes_with_different_files_agree_with_the_controller() {
    let odd = ["min.insync.replicas=3", "log.durability.class=memory", "unclean.leader.election.enable=true"];
    let configs = [Config::default(), Config::with(&odd).expect("valid")];
    let mut world = World::cluster(3);
    world.create_with_assignment("t", vec![vec![1, 2, 3]]);
    let (topic, all) = (ConfigResource::topic("t"), ConfigResource::broker_default());
    let steps = [
        (&topic, "retention.ms", "5", (2, DurabilityClass::Durable)),
        (&all, "log.durability.class", "replicated", (2, DurabilityClass::Replicated)),
        (&all, MIN_ISR_KEY, "1", (1, DurabilityClass::Replicated)),
        (&topic, MIN_ISR_KEY, "7", (3, DurabilityClass::Replicated)),
        (&topic, "durability.class", "memory", (3, DurabilityClass::Memory)),
        (&all, "log.flush.interval.ms", "0", (3, DurabilityClass::Durable)),
    ];
    for (resource, key, value, expected) in steps {
        world.set(resource.clone(), key, Some(value)).expect("set");
        let promise = Promise::of(&world.image, "t");
        assert_eq!((world.partition("t").min_isr(promise.min_insync_replicas), promise.class), expected, "{key}");
        for config in &configs {
            let settings = effective::topic_settings(config, &world.image, "t");
            let seen = Promise {
                min_insync_replicas: settings.min_insync_replicas,
                class: durability::in_force("t", &settings),
                unclean_leader_election_enable: settings.unclean_leader_election_enable,
            };
            assert_eq!(seen, promise, "{key}");
        }
    }
}

#[test]
fn tools_see_the_default_that_applies() {
    let mut world = World::cluster(3);
    world.create_with_assignment("three", vec![vec![1, 2, 3]]);
    world.create_with_assignment("two", vec![vec![1, 2]]);
    let config = Config::default();
    let shown = |topic| {
        let describe = |overrides: &Overrides<'_>| describe::topic(&config, topic, overrides, Some(&[MIN_ISR_KEY])).remove(0);
        effective::with_topic_overrides(&config, &world.image, topic, describe).value
    };
    assert_eq!([shown("three"), shown("two")], [Some("2".to_owned()), Some("1".to_owned())]);
}

#[test]
fn the_founders_values_become_the_clusters() {
    let config = Config::with(&["min.insync.replicas=3", "log.durability.class=memory"]).expect("valid");
    let mut world = World::with_topics(&["t"]);
    world.limits = ControllerLimits::from_config(&config);
    let own = ConfigResource::broker(BrokerId::new(1));
    world.set(own.clone(), "log.durability.class", Some("replicated")).expect("a node that runs alone may have it");
    world.join(1);
    let promise = Promise::of(&world.image, "t");
    assert_eq!((promise.min_insync_replicas, promise.class), (3, DurabilityClass::Replicated));
    assert_eq!(world.image.config(&own), None);
    let stored = |overrides: &Overrides<'_>| describe::cluster_default(&config, overrides, None);
    let stored = effective::with_topic_overrides(&config, &world.image, "", stored);
    assert_eq!(Vec::from_iter(stored.iter().map(|row| row.key.name)), ["log.durability.class"], "the file is no operator");
    let refused = world.set(own, MIN_ISR_KEY, Some("1")).expect_err("refused");
    assert!(refused.message.is_some_and(|message| message.contains("must be the same on all nodes")));
    let other = Config::with(&["unclean.leader.election.enable=true"]).expect("valid");
    let notes = effective::stored_notes(&other, &world.image);
    assert_eq!(notes, [""; 0], "the file of the only node is about to apply");
}

#[test]
fn stored_settings_that_matter_at_a_start_are_named() {
    let mut world = World::new();
    let mut store = |resource, name: &str, value: &str| {
        let entries = vec![(name.to_owned(), Some(value.to_owned()))];
        world.alter(ConfigAlteration { resource, replace_all: false, entries }).expect("stored");
    };
    store(ConfigResource::broker(BrokerId::new(1)), "log.retention.ms", "5");
    store(ConfigResource::broker_default(), "message.max.bytes", "6");
    store(ConfigResource::broker_default(), "max.connections", "0");
    let config = Config::with(&["log.retention.ms=7", "message.max.bytes=6"]).expect("valid");
    let notes = stored_notes(&config, &world.image);
    assert_eq!(notes.len(), 2, "{notes:?}");
    assert!(
        notes[0].starts_with("log.retention.ms is 5, ")
            && notes[0].contains("overrides 7 from --set: remove it with `coreline config unset broker 1 "),
        "{notes:?}"
    );
    assert!(notes[1].starts_with("ignored max.connections=0, stored by an earlier version"), "{notes:?}");
    assert_eq!(broker_settings(&config, &world.image).max_connections, 20_000, "nobody is kept out");
}

/// A cluster whose nodes have these files, and have reported them.
fn with_files(files: &[&str]) -> (World, Vec<Config>) {
    let mut world = World::cluster(files.len() as i32);
    world.create_with_assignment("t", vec![vec![1]]);
    let configs = Vec::from_iter((1..).zip(files).map(|(id, file)| report(&mut world, id, file)));
    (world, configs)
}

fn file_of(id: i32, file: &str) -> Config {
    Config::with(&Vec::from_iter(file.split_whitespace())).expect("valid").with_node_id(BrokerId::new(id))
}

fn report(world: &mut World, id: i32, file: &str) -> Config {
    let config = file_of(id, file);
    if let Some(report) = keeping::report(&config, &world.image) {
        world.submit(&ControllerRequest::ReportDefaults { id: id.into(), epoch: world.epoch(id), report });
    }
    config
}

/// The value of a setting of topic `t` that each node shows.
fn shown(world: &World, configs: &[Config], name: &str) -> Vec<String> {
    let of_node = |config: &Config| {
        let describe = |overrides: &Overrides<'_>| describe::topic(config, "t", overrides, Some(&[name])).remove(0);
        effective::with_topic_overrides(config, &world.image, "t", describe).value.expect("it has a value")
    };
    configs.iter().map(of_node).collect()
}

#[test]
fn of_unequal_defaults_every_node_applies_the_one_that_keeps_most() {
    for (files, name, expected) in [
        (["log.retention.hours=-1", "", "log.retention.ms=5"], "retention.ms", "-1"),
        (["log.retention.minutes=1", "log.retention.hours=2", "log.retention.ms=5"], "retention.ms", "7200000"),
        (["log.retention.hours=1", "log.retention.hours=1", ""], "retention.ms", "604800000"),
        (["log.retention.bytes=7", "log.retention.bytes=9", "log.retention.bytes=0"], "retention.bytes", "9"),
        (["log.retention.bytes=7", "", ""], "retention.bytes", "-1"),
        (["log.cleanup.policy=compact", "log.cleanup.policy=compact", ""], "cleanup.policy", ""),
        (["log.cleanup.policy=delete,compact", "log.cleanup.policy=compact", "log.cleanup.policy=compact"], "cleanup.policy", "compact"),
        (["", "log.cleaner.delete.retention.ms=0", ""], "delete.retention.ms", "86400000"),
        (["", "", "log.cleaner.min.compaction.lag.ms=8"], "min.compaction.lag.ms", "8"),
        (["log.message.timestamp.type=LogAppendTime", "", ""], "message.timestamp.type", "LogAppendTime"),
    ] {
        let (world, configs) = with_files(&files);
        assert_eq!(shown(&world, &configs, name), [expected; 3], "{files:?}");
        let differences = keeping::differences(&world.image);
        assert!(differences.len() == 1 && differences[0].applied == expected, "{files:?}: {differences:?}");
    }
    let (world, configs) = with_files(&["log.cleaner.enable=false offsets.retention.minutes=99999", ""]);
    let lag = |topic| effective::topic_settings(&configs[1], &world.image, topic).min_compaction_lag_ms;
    assert_eq!([lag("t"), lag("__consumer_offsets")], [i64::MAX, 0]);
    assert_eq!(keeping::of_cluster(&world.image, keeping::OFFSETS_KEY), Some(Value::Int(99_999)));
    assert!(keeping::has_node_with_idle_offsets(&world.image));
    assert!(!keeping::has_node_with_idle_offsets(&with_files(&["offsets.retention.minutes=10080"; 2]).0.image));
    let (world, _) = with_files(&[
        "log.retention.hours=1 log.cleanup.policy=compact,delete",
        "log.retention.minutes=60 log.cleanup.policy=delete,compact",
    ]);
    assert_eq!(keeping::differences(&world.image), []);
}

#[test]
fn a_shorter_retention_applies_once_it_is_in_every_file_or_set_for_all() {
    let (mut world, mut configs) = with_files(&["log.retention.ms=9"; 3]);
    let set = |world: &mut World, resource, key, value| world.set(resource, key, value).expect("set");
    set(&mut world, ConfigResource::broker(1.into()), keeping::RETENTION_KEY, Some("2"));
    assert_eq!(shown(&world, &configs, "retention.ms"), ["9"; 3]);
    set(&mut world, ConfigResource::broker_default(), keeping::RETENTION_KEY, Some("3"));
    assert_eq!(shown(&world, &configs, "retention.ms"), ["3"; 3]);
    set(&mut world, ConfigResource::broker_default(), keeping::RETENTION_KEY, None);
    configs[1] = report(&mut world, 2, "log.retention.ms=4");
    world.fence(3);
    assert_eq!(shown(&world, &configs, "retention.ms"), ["9"; 3], "a node that is down counts");
    world.join(3);
    configs[2] = report(&mut world, 3, "log.retention.ms=4");
    assert_eq!(shown(&world, &configs, "retention.ms"), ["4"; 3]);
    set(&mut world, ConfigResource::topic("t"), "retention.ms", Some("1"));
    assert_eq!(shown(&world, &configs, "retention.ms"), ["1"; 3]);
    assert!(world.set(ConfigResource::broker(2.into()), keeping::REPORT_KEY, None).is_err());
    let of_earlier_run = ControllerRequest::ReportDefaults { id: 3.into(), epoch: world.epoch(3) - 1, report: String::new() };
    assert_eq!(world.decide(&of_earlier_run).records, []);
}

#[test]
fn a_decommission_does_not_bring_a_shorter_retention_that_single_nodes_have_stored() {
    let (mut world, _) = with_files(&[""; 3]);
    let holders = |world: &World| [1, 2, 3].map(|id| keeping::held_by(&world.image, id.into()).is_some());
    world.set(ConfigResource::broker(1.into()), keeping::RETENTION_KEY, Some("2")).expect("set");
    assert_eq!(holders(&world), [false; 3]);
    world.set(ConfigResource::broker(2.into()), keeping::RETENTION_KEY, Some("2")).expect("set");
    assert_eq!(holders(&world), [false, false, true]);
    let refusal = world.set(ConfigResource::broker(3.into()), coreline_metadata::node::DECOMMISSION_KEY, Some("true"));
    assert!(format!("{refusal:?}").contains("Only node 3 has log.retention.ms=604800000"), "{refusal:?}");
    world.set(ConfigResource::broker(1.into()), keeping::RETENTION_KEY, Some("-1")).expect("set");
    assert_eq!(holders(&world), [true, false, false]);
}

#[test]
fn beside_a_node_of_an_earlier_release_only_a_chosen_retention_applies() {
    let mut world = World::cluster(2);
    world.create_with_assignment("t", vec![vec![1]]);
    let retention = |world: &World, file| effective::topic_settings(&file_of(1, file), &world.image, "t").retention_ms;
    assert_eq!(["", "log.retention.hours=-1", "log.retention.hours=1"].map(|file| retention(&world, file)), [-1, -1, 3_600_000]);
    report(&mut world, 2, "");
    assert_eq!(["", "log.retention.hours=-1"].map(|file| retention(&world, file)), [604_800_000, -1]);
}

#[test]
fn a_missing_line_never_shortens_what_is_kept_and_a_written_one_applies() {
    for nodes in [1, 3] {
        for (line, name, kept, built_in) in [
            ("log.retention.ms=-1", "retention.ms", "-1", "604800000"),
            ("log.retention.hours=169", "retention.ms", "608400000", "604800000"),
            ("log.retention.hours=1", "retention.ms", "604800000", "604800000"),
            ("log.retention.bytes=5", "retention.bytes", "-1", "-1"),
            ("log.cleanup.policy=compact", "cleanup.policy", "compact", "delete"),
            ("log.cleanup.policy=", "cleanup.policy", "", "delete"),
            ("log.cleanup.policy=compact,delete", "cleanup.policy", "delete", "delete"),
            ("log.cleaner.delete.retention.ms=86400001", "delete.retention.ms", "86400001", "86400000"),
            ("log.cleaner.min.compaction.lag.ms=8", "min.compaction.lag.ms", "8", "0"),
            ("log.segment.delete.delay.ms=999999999", "file.delete.delay.ms", "999999999", ""),
            ("log.message.timestamp.type=LogAppendTime", "message.timestamp.type", "LogAppendTime", "CreateTime"),
        ] {
            let mut world = if nodes == 1 { World::new() } else { World::cluster(nodes) };
            world.create_with_assignment("t", vec![vec![1]]);
            let start_all = |world: &mut World, file: &str| Vec::from_iter((1..=nodes).map(|id| report(world, id, file)));
            start_all(&mut world, line);
            assert_eq!(shown(&world, &[file_of(1, "")], name), [kept], "before its report: {line}");
            for _ in 0..2 {
                let configs = start_all(&mut world, "");
                assert!(shown(&world, &configs, name).iter().all(|value| value == kept), "{line}");
                assert_eq!(stored_notes(&configs[0], &world.image).len(), usize::from(kept != built_in), "{line}");
            }
            let key = registry::topic_key(name).expect("declared");
            let configs = start_all(&mut world, &format!("{}={}", key.synonym().expect("it has one"), key.default_value()));
            assert_eq!(shown(&world, &configs[..1], name), [key.default_value().to_string()], "{line}");
            assert_eq!(stored_notes(&configs[0], &world.image), [""; 0], "{line}");
        }
    }
    let mut world = World::new();
    assert_eq!(keeping::report(&file_of(1, "log.retention.ms=5"), &world.image), None, "nothing to remember");
    report(&mut world, 1, "log.cleaner.enable=false");
    assert!(!broker_settings(&file_of(1, ""), &world.image).log_cleaner_enable);
}

#[test]
fn the_value_of_a_removed_node_goes_on_only_where_no_line_has_one() {
    for (others, expected) in [("", "-1"), ("log.retention.ms=5", "5")] {
        let (mut world, _) = with_files(&[others, others, "log.retention.ms=-1"]);
        world.fence(3);
        world.submit(&ControllerRequest::UnregisterBroker { id: 3.into() });
        let configs = [1, 2].map(|id| report(&mut world, id, others));
        assert_eq!(shown(&world, &configs, "retention.ms"), [expected; 2]);
    }
}

#[test]
fn a_cluster_wide_setting_changes_with_the_last_file() {
    let values = ["3", "2", "b,a", "true", "memory", "7", "8", "advise", "9000", "9001", "11", "120", "0"];
    let files = |line: &str| format!("cluster.join=a broker.rack=a {line}");
    for (name, value) in CLUSTER_WIDE_KEYS.into_iter().zip(values) {
        let (mut world, mut configs) = with_files(&[""; 3]);
        let key = registry::broker_key(name).expect("declared");
        let mut applied = None;
        for (line, next) in [(format!("{name}={value}"), Some(value.to_owned())), (String::new(), None)] {
            for id in 1..=3 {
                assert_eq!(world.image.cluster_value(name).map(|value| value.to_string()), applied, "{name} before node {id}");
                configs[id - 1] = report(&mut world, id as i32, &files(&line));
                let notes = stored_notes(&configs[0], &world.image);
                assert_eq!(notes.concat().contains(&format!("{name} stays")), id < 3, "{notes:?}");
            }
            let resolved = effective::with_topic_overrides(&configs[0], &world.image, "", |all| configs[0].resolve_broker_key(key, all));
            assert_eq!(next.is_some(), resolved.value.to_string() == value, "{name}");
            applied = next;
        }
        assert_eq!(world.image.cluster_value(name), None);
    }
}

#[test]
fn a_stored_value_goes_before_the_files_and_the_advice_gives_theirs() {
    let (mut world, _) = with_files(&["min.insync.replicas=1"; 3]);
    let all = ConfigResource::broker_default();
    world.set(all.clone(), MIN_ISR_KEY, Some("1")).expect("as a founder of an earlier release has stored it");
    for (id, advice) in
        [(1, "`coreline config set broker all min.insync.replicas=3`"), (2, "config set"), (3, "`coreline config unset broker all ")]
    {
        let notes = stored_notes(&report(&mut world, id, "min.insync.replicas=3"), &world.image);
        assert!(notes.len() == 1 && notes[0].contains(advice), "{notes:?}");
        assert_eq!(Promise::of(&world.image, "t").min_insync_replicas, 1);
    }
    assert!(world.set(all.clone(), agreement::AGREED_KEY, None).is_err());
    world.alter(ConfigAlteration { resource: all, replace_all: true, entries: Vec::new() }).expect("emptied");
    assert_eq!(Promise::of(&world.image, "t").min_insync_replicas, 3);
}

#[test]
fn a_stronger_class_from_the_files_remembers_the_weaker_one_and_waits_for_a_node_that_is_down() {
    let (mut world, _) = with_files(&["log.durability.class=memory"; 3]);
    world.fence(3);
    report(&mut world, 1, "log.durability.class=durable");
    report(&mut world, 2, "");
    assert_eq!(Promise::of(&world.image, "t").class, DurabilityClass::Memory);
    world.submit(&ControllerRequest::UnregisterBroker { id: 3.into() });
    assert_eq!(Promise::of(&world.image, "t").class, DurabilityClass::Durable);
    assert!(world.image.former_durability[&world.first_of("t").topic].was_memory);
}

#[test]
fn for_nodes_of_an_earlier_release_the_value_of_the_files_is_stored() {
    let (mut world, _) = with_files(&["min.insync.replicas=3"; 2]);
    let updates = vec![FeatureUpdate { name: feature::SAFETY.to_owned(), level: 0, direction: UpgradeType::SafeDowngrade }];
    world.submit(&ControllerRequest::UpdateFeatures { updates, validate_only: false, node: 1.into() });
    let configs = [1, 2].map(|id| report(&mut world, id, "min.insync.replicas=3 log.durability.class=memory"));
    let stored = world.image.config(&ConfigResource::broker_default()).expect("stored");
    assert_eq!(Vec::from_iter(stored.iter().map(|(name, value)| format!("{name}={value}"))), ["min.insync.replicas=3"]);
    assert!(stored_notes(&configs[0], &world.image).concat().contains("finish the upgrade"));
}

#[test]
fn a_default_is_refused_if_a_topic_could_not_have_it() {
    let config = Config::with(&["remote.log.storage.system.enable=true", "remote.log.storage.url=/store"]).expect("valid");
    let mut world = World::with_topics(&["tiered", "keys"]);
    for (topic, key, value) in
        [("tiered", "remote.storage.enable", "true"), ("tiered", "local.retention.ms", "50"), ("keys", "min.compaction.lag.ms", "50")]
    {
        world.set(ConfigResource::topic(topic), key, Some(value)).expect("set");
    }
    for scope in [Scope::Broker, Scope::Brokers] {
        for (key, value, refused) in [
            ("log.cleanup.policy", "compact", Some("'tiered'")),
            ("log.retention.ms", "49", Some("'tiered'")),
            ("log.cleaner.max.compaction.lag.ms", "49", Some("'keys'")),
            ("log.retention.ms", "50", None),
        ] {
            let said = alter::check_set(&config, &world.image, scope, &[(key.into(), value.into())].into()).err();
            assert_eq!(said.is_some(), refused.is_some(), "{key}: {said:?}");
            assert!(said.zip(refused).is_none_or(|(said, topic)| said.message.contains(topic)), "{key}");
        }
    }
}
