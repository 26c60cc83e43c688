//! The settings that decide what an acknowledgement promises. In a cluster they come from the metadata log alone.
//!
//! Leaders, followers and the controller must agree on them, or a replica that lacks acknowledged records could be elected. So a value
//! counts per topic or for all nodes, and a node's own file and dynamic settings are ignored. The values of the founding node become those
//! of the cluster.

use coreline_storage::config::DurabilityClass;

use super::topic::{ConfigMap, ConfigSource, Overrides};
use super::{Config, Value, durability, registry};
use crate::metadata::partition::MIN_ISR_BY_REPLICAS;
use crate::metadata::{ConfigResource, MetadataImage};

/// Name of the setting, for topics and brokers.
pub const MIN_ISR_KEY: &str = "min.insync.replicas";

/// The broker settings that no single node of a cluster can have.
pub const CLUSTER_WIDE_KEYS: [&str; 5] =
    [MIN_ISR_KEY, "unclean.leader.election.enable", "log.durability.class", "log.flush.interval.messages", "log.flush.interval.ms"];

/// What a topic of a cluster promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promise {
    /// The argument of `PartitionImage::min_isr`.
    pub min_insync_replicas: i32,
    /// The durability class in force.
    pub class: DurabilityClass,
    /// A replica that lacks acknowledged records may be elected without an operator.
    pub unclean_leader_election_enable: bool,
}

impl Promise {
    /// The promise of the topic with this name.
    pub fn of(image: &MetadataImage, topic: &str) -> Promise {
        let levels = [image.topic_config(topic), image.config(&ConfigResource::broker_default())];
        let [own, cluster] = levels.map(|level| level.map(AsRef::as_ref));
        let value = |name: &str| {
            let key = registry::topic_key(name)?;
            let at = |level: Option<&ConfigMap>, name: &str| key.parse(level?.get(name)?).ok();
            at(own, name).or_else(|| at(cluster, key.synonym()?))
        };
        let number = |name: &str| if let Some(Value::Int(number)) = value(name) { Some(number) } else { None };
        let class = value(durability::KEY).and_then(|class| class.text()).unwrap_or_default();
        Promise {
            min_insync_replicas: number(MIN_ISR_KEY).and_then(|number| i32::try_from(number).ok()).unwrap_or(MIN_ISR_BY_REPLICAS),
            class: durability::of(topic, &class, number("flush.messages") == Some(1) || number("flush.ms") == Some(0)),
            unclean_leader_election_enable: value("unclean.leader.election.enable") == Some(Value::Bool(true)),
        }
    }
}

/// The cluster-wide settings that this node's file or command line gives.
pub fn given(config: &Config) -> Vec<(&'static str, String)> {
    let keys = CLUSTER_WIDE_KEYS.into_iter().filter_map(registry::broker_key);
    let resolved = keys.map(|key| config.resolve_broker_key(key, &Overrides::default()));
    resolved.filter(|set| set.source == ConfigSource::StaticBroker).map(|set| (set.key.name, set.value.to_string())).collect()
}

#[cfg(test)]
mod tests {
    use coreline_wire::ids::BrokerId;

    use super::*;
    use crate::config::{describe, effective};
    use crate::controller::ControllerLimits;
    use crate::controller::testing::World;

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
}
