//! What nodes and tools make of the settings that the controller has stored.

use coreline_metadata::ConfigResource;
use coreline_metadata::config::effective::{self, broker_settings, stored_notes};
use coreline_metadata::config::promise::{MIN_ISR_KEY, Promise};
use coreline_metadata::config::{Config, Overrides, describe, durability};
use coreline_storage::config::DurabilityClass;
use coreline_wire::ids::BrokerId;

use crate::testing::World;
use crate::{ConfigAlteration, ControllerLimits};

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
    let refused = world.set(own, MIN_ISR_KEY, Some("1")).expect_err("refused");
    assert!(refused.message.is_some_and(|message| message.contains("must be the same on all nodes")));
    let other = Config::with(&["unclean.leader.election.enable=true"]).expect("valid");
    let notes = effective::stored_notes(&other, &world.image);
    assert!(notes.len() == 1 && notes[0].starts_with("ignored unclean.leader.election.enable=true from --set"), "{notes:?}");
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
