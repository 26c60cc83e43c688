//! Decides changes of configuration overrides. The handlers have validated keys and values against the registry.
//!
//! In a cluster, a change of what a topic promises takes effect on its partitions in the same entry: an ELR that a lower min ISR would let
//! fall behind is dropped, and a weaker durability class is remembered for the nodes that ran under it.

use std::collections::BTreeSet;

use coreline_metadata::config::authorization::{INHERITED_KEY, MODE_KEY};
use coreline_metadata::config::promise::{CLUSTER_WIDE_KEYS, Promise};
use coreline_metadata::config::shortening::{PROTECTION_KEY, Shortening, advice, is_guarded};
use coreline_metadata::config::{Config, agreement, balance, keeping};
use coreline_metadata::disks::{DAMAGED_KEY, FULL_KEY, Hindrance, SLOW_KEY};
use coreline_metadata::moved_shards::MOVED_SHARDS_KEY;
use coreline_metadata::node::{DECOMMISSION_KEY, DRAINED_KEY, FormerDurability, VOTERS_KEY};
use coreline_metadata::placement::LAYOUT_KEY;
use coreline_metadata::probation::PROBATION_KEY;
use coreline_metadata::racks::RackRules;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{ConfigResource, ConfigResourceKind, MetadataDelta, MetadataImage, TopicImage, cordon};
use coreline_storage::config::DurabilityClass;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, TopicPartition};

use super::addresses::MOVED_KEY;
use super::changes::Changes;
use super::decision::Decision;
use super::former::FORMER_KEY;
use super::registration::highest_epoch;
use super::repair_notes::{REPAIRS_KEY, SPARED_KEY};
use super::replica_state::Nodes;
use crate::api::{ApiError, ConfigAlteration};

/// The settings that hold the reports of nodes. No client changes them.
const REPORTED_KEYS: [&str; 15] = [
    PROBATION_KEY,
    keeping::REPORT_KEY,
    agreement::AGREED_KEY,
    cordon::REPORT_KEY,
    FULL_KEY,
    SLOW_KEY,
    REPAIRS_KEY,
    SPARED_KEY,
    DAMAGED_KEY,
    LAYOUT_KEY,
    MOVED_SHARDS_KEY,
    FORMER_KEY,
    MOVED_KEY,
    Hindrance::Blocked.key(),
    Hindrance::Offline.key(),
];

/// Returns one result per resource. A refused resource does not affect the others. `config` is that of this node.
pub fn alter_configs(
    image: &MetadataImage,
    config: &Config,
    resources: &[ConfigAlteration],
    validate_only: bool,
) -> Decision<Vec<Result<(), ApiError>>> {
    let (mut records, mut after, mut delta) = (Vec::new(), image.clone(), MetadataDelta::default());
    let one = |alteration: &ConfigAlteration| {
        let mut own = Vec::new();
        check_node(&after, alteration)?;
        super::security_acls::check_mode(alteration)?;
        super::tiers::check_alteration(&after, alteration)?;
        alter_resource(&after, alteration, &mut own)?;
        super::racks::check_alteration(&after, &alteration.resource, &own)?;
        check_protection(&after, config, &alteration.resource, &own)?;
        replay_batch(&mut after, &mut delta, &own);
        records.extend(own);
        Ok(())
    };
    let answer = resources.iter().map(one).collect();
    if validate_only {
        records.clear();
    } else if image.is_cluster() {
        records.extend(follow_promises(image, &after, &delta));
    }
    Decision { records, answer }
}

/// The metadata with the settings that an alteration would give, whether or not it would be accepted.
pub fn image_after(image: &MetadataImage, alteration: &ConfigAlteration) -> MetadataImage {
    let (mut after, mut records) = (image.clone(), Vec::new());
    if alter_resource(image, alteration, &mut records).is_ok() {
        replay_batch(&mut after, &mut MetadataDelta::default(), &records);
    }
    after
}

/// Refuses what lets records of a protected topic go sooner. Only the controller sees all changes in their order, and two that are
/// harmless alone may delete together. The handler adds what only the logs can tell.
fn check_protection(image: &MetadataImage, config: &Config, resource: &ConfigResource, records: &[MetadataRecord]) -> Result<(), ApiError> {
    let mut topics = match resource.kind {
        ConfigResourceKind::Topic => vec![resource],
        ConfigResourceKind::Broker => image.configs().map(|(of, _)| of).filter(|of| of.kind == ConfigResourceKind::Topic).collect(),
        ConfigResourceKind::Group | ConfigResourceKind::ClientMetrics => Vec::new(),
    };
    topics.retain(|topic| is_guarded(image, &topic.name));
    if topics.is_empty() || records.is_empty() {
        return Ok(());
    }
    topics.sort_unstable_by_key(|topic| &topic.name);
    let (mut after, mut seen) = (image.clone(), BTreeSet::new());
    replay_batch(&mut after, &mut MetadataDelta::default(), records);
    // Many topics have the same settings, and working them out takes long.
    let mut distinct = topics.iter().map(|topic| &*topic.name).filter(|name| seen.insert(image.topic_config(name)));
    let Some(shortening) = distinct.find_map(|name| Shortening::of(config, image, &after, name).filter(Shortening::concerns_all)) else {
        return Ok(());
    };
    // Who may change the brokers' settings need not see every topic.
    let is_of_brokers = resource.kind == ConfigResourceKind::Broker;
    let (topic, name) =
        if is_of_brokers { ("a topic".to_owned(), "TOPIC") } else { (format!("topic '{}'", resource.name), &*resource.name) };
    let (cause, advice) = (shortening.cause(), advice(name, is_of_brokers));
    let why = format!("The change lets records of {topic} go that it would have kept, by {cause}. {advice}");
    Err(ApiError::new(ErrorCode::PolicyViolation, why))
}

/// Checks the settings of a single node against the cluster.
fn check_node(image: &MetadataImage, alteration: &ConfigAlteration) -> Result<(), ApiError> {
    let resource = &alteration.resource;
    if resource.kind != ConfigResourceKind::Broker {
        return Ok(());
    }
    let refuse = |message: String| Err(ApiError::new(ErrorCode::InvalidRequest, message));
    let stored = |key: &str| image.config(resource).and_then(|settings| settings.get(key)).map(|value| &**value);
    if let Some((key, _)) =
        alteration.entries.iter().find(|(key, value)| REPORTED_KEYS.contains(&&**key) && stored(key) != value.as_deref())
    {
        return refuse(format!("{key} is reported by the node and cannot be changed; see `coreline cluster health`."));
    }
    let Ok(id) = resource.name.parse().map(BrokerId::new) else { return Ok(()) };
    for (key, value) in alteration.entries.iter().filter_map(|(key, value)| Some((key.as_str(), value.as_deref()?))) {
        match key {
            DRAINED_KEY | DECOMMISSION_KEY if value == "true" && !image.is_cluster() => {
                return refuse(format!("Node {id} runs alone: there is no other node to take over its partitions."));
            }
            _ if image.is_cluster() && image.broker(id).is_none() => return refuse(format!("Node {id} is not part of the cluster.")),
            _ if image.is_cluster() && CLUSTER_WIDE_KEYS.contains(&key) => {
                return refuse(format!("{key} must be the same on all nodes: set it for all brokers, or for single topics."));
            }
            VOTERS_KEY => return refuse(format!("{key} counts for the whole cluster: use `coreline cluster quorum voters`.")),
            DECOMMISSION_KEY if value == "true" => check_decommission(image, id).or_else(refuse)?,
            _ => {}
        }
    }
    Ok(())
}

/// Checks that the other nodes are enough for all replicas. Internal topics shrink with the cluster.
fn check_decommission(image: &MetadataImage, id: BrokerId) -> Result<(), String> {
    let others = image.brokers().filter(|broker| broker.id != id && !image.is_decommissioning(broker.id)).count();
    if let Some((name, value)) = keeping::held_by(image, id) {
        return Err(format!(
            "Only node {id} has {name}={value}, so the cluster would delete records without it. Run `coreline config set broker all \
             {name}=VALUE`, and `coreline config unset broker ID {name}` for each node that has a value of its own."
        ));
    }
    let too_wide = |topic: &TopicImage| topic.partitions.iter().map(|partition| partition.target().len()).find(|factor| *factor > others);
    match image.topics().filter(|topic| !topic.is_internal() && !topic.is_deleted()).find_map(|topic| Some((&topic.name, too_wide(topic)?)))
    {
        _ if others == 0 => Err(format!("Node {id} is the last node of the cluster.")),
        Some((name, factor)) => Err(format!(
            "Topic {name} has {factor} replicas, but only {others} node(s) would remain. Add a node first, or keep fewer copies with \
             `coreline topic replicas {name} {others}`."
        )),
        None => super::racks::check_decommission(image, id),
    }
}

/// The changes of partitions that follow from changed promises.
pub(super) fn follow_promises(before: &MetadataImage, after: &MetadataImage, delta: &MetadataDelta) -> Vec<MetadataRecord> {
    let topics: Vec<_> = if delta.configs_changed.contains(&ConfigResource::broker_default()) {
        after.topics().collect()
    } else {
        let of_topics = delta.configs_changed.iter().filter(|resource| resource.kind == ConfigResourceKind::Topic);
        of_topics.filter_map(|resource| after.topic_by_name(&resource.name)).collect()
    };
    let nodes = Nodes::of(after);
    let (mut changes, mut records) = (Changes::new(after, &nodes), Vec::new());
    for topic in topics {
        let (was, is) = (Promise::of(before, &topic.name), Promise::of(after, &topic.name));
        // Classes are ordered from the strongest to the weakest.
        if was.class > is.class {
            let counts = |former: &&FormerDurability| after.brokers().any(|broker| broker.epoch <= former.until_epoch);
            let earlier = after.former_durability.get(&topic.id).filter(counts).is_some_and(|former| former.was_memory);
            let former =
                FormerDurability { was_memory: earlier || was.class == DurabilityClass::Memory, until_epoch: highest_epoch(after) };
            records.push(MetadataRecord::FormerDurability { topic: topic.id, former });
        }
        let has_changed = was != is || RackRules::of(before, &topic.name) != RackRules::of(after, &topic.name);
        for partition in (0..topic.partitions.len() as i32).filter(|_| has_changed) {
            changes.edit(TopicPartition { topic: topic.id, partition }, |_| ());
        }
    }
    records.extend(changes.into_records());
    records
}

fn alter_resource(image: &MetadataImage, alteration: &ConfigAlteration, records: &mut Vec<MetadataRecord>) -> Result<(), ApiError> {
    let resource = &alteration.resource;
    if resource.kind == ConfigResourceKind::Topic && image.topic_by_name(&resource.name).is_none() {
        return Err(ApiError::new(
            ErrorCode::UnknownTopicOrPartition,
            format!("Settings cannot be changed: topic '{}' does not exist.", resource.name),
        ));
    }
    let before = image.config(resource);
    let mut record = |key: &str, value: Option<&str>| {
        records.push(MetadataRecord::Config {
            kind: resource.kind,
            resource: resource.name.to_string(),
            key: key.to_owned(),
            value: value.map(str::to_owned),
        });
    };
    if let Some(before) = before.filter(|_| alteration.replace_all) {
        // A client that replaces all settings must not switch authorization or a protection off, or balancing on, by leaving it out.
        let stays = |key: &str| [MODE_KEY, INHERITED_KEY, PROTECTION_KEY, balance::MODE_KEY].contains(&key) || REPORTED_KEYS.contains(&key);
        for key in before.keys().filter(|key| !stays(key) && !alteration.entries.iter().any(|(name, _)| **name == ***key)) {
            record(key, None);
        }
    }
    for (key, value) in &alteration.entries {
        let same = before.and_then(|before| before.get(key.as_str())).map(|value| &**value) == value.as_deref();
        if !same {
            record(key, value.as_deref());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;

    fn alteration(replace_all: bool, entries: &[(&str, Option<&str>)]) -> ConfigAlteration {
        let entries = entries.iter().map(|(key, value)| ((*key).to_owned(), value.map(str::to_owned))).collect();
        ConfigAlteration { resource: ConfigResource::topic("t"), replace_all, entries }
    }

    #[test]
    fn only_what_changes_is_recorded() {
        let mut world = World::with_topics(&["t"]);
        let set = alteration(false, &[("retention.ms", Some("5")), ("cleanup.policy", Some("compact"))]);
        assert_eq!(world.alter(set.clone()), Ok(()));
        assert_eq!(
            alter_configs(&world.image, &Config::default(), &[set], false).records,
            vec![],
            "repeating the same values changes nothing"
        );
        assert_eq!(world.alter(alteration(false, &[("retention.ms", None), ("segment.ms", None)])), Ok(()));
        assert_eq!(world.topic_config("t"), [("cleanup.policy".to_owned(), "compact".to_owned())]);
    }

    #[test]
    fn replacing_removes_what_is_not_named() {
        let mut world = World::with_topics(&["t"]);
        assert_eq!(world.alter(alteration(false, &[("retention.ms", Some("5")), ("segment.ms", Some("6"))])), Ok(()));
        assert_eq!(world.alter(alteration(true, &[("segment.ms", Some("7"))])), Ok(()));
        assert_eq!(world.topic_config("t"), [("segment.ms".to_owned(), "7".to_owned())]);
        assert_eq!(world.alter(alteration(true, &[])), Ok(()));
        assert!(world.image.topic_config("t").is_none(), "a resource without overrides is not kept");
    }

    #[test]
    fn an_unknown_topic_is_refused_and_the_others_take_effect() {
        let mut world = World::with_topics(&["t"]);
        let unknown = ConfigAlteration { resource: ConfigResource::topic("u"), ..alteration(false, &[("a", Some("b"))]) };
        let known = alteration(false, &[("retention.ms", Some("5"))]);
        let decision = alter_configs(&world.image, &Config::default(), &[unknown, known], false);
        assert_eq!(decision.answer[0].as_ref().map_err(|error| error.code), Err(ErrorCode::UnknownTopicOrPartition));
        assert_eq!((decision.answer[1].is_ok(), decision.records.len()), (true, 1));
        world.apply(&decision.records);
    }

    #[test]
    fn validate_only_records_nothing() {
        let world = World::with_topics(&["t"]);
        let decision = alter_configs(&world.image, &Config::default(), &[alteration(false, &[("retention.ms", Some("5"))])], true);
        assert_eq!((decision.records, decision.answer), (vec![], vec![Ok(())]));
    }

    fn protected(nodes: i32) -> World {
        let mut world = World::cluster(nodes);
        world.create_with_assignment("t", vec![vec![1]]);
        let all = Vec::from_iter(world.image.brokers().map(|node| node.id));
        for id in all {
            let file = Config::with(if id.get() == 2 { &["log.roll.hours=1000"][..] } else { &[] }).expect("valid");
            let (epoch, report) = (world.epoch(id.get()), keeping::report(&file, &world.image).expect("it is due"));
            world.submit(&crate::ControllerRequest::ReportDefaults { id, epoch, report });
        }
        assert_eq!(world.alter(alteration(false, &[(PROTECTION_KEY, Some("true"))])), Ok(()));
        world
    }

    fn is_refused(world: &mut World, resource: ConfigResource, key: &str, value: Option<&str>) -> bool {
        let entries = vec![(key.to_owned(), value.map(str::to_owned))];
        let decision =
            alter_configs(&world.image, &Config::default(), &[ConfigAlteration { resource, replace_all: false, entries }], false);
        world.apply(&decision.records);
        decision.answer[0].as_ref().is_err_and(|error| error.code == ErrorCode::PolicyViolation)
    }

    #[test]
    fn a_protected_topic_refuses_the_last_of_changes_that_are_harmless_alone() {
        let mut world = protected(3);
        let mut lower = |id| is_refused(&mut world, ConfigResource::broker(BrokerId::new(id)), "log.retention.ms", Some("1000"));
        assert_eq!([lower(2), lower(1), lower(3)], [false, false, true]);
        assert!(!is_refused(&mut world, ConfigResource::topic("t"), "retention.ms", Some("-1")));
        assert!(!is_refused(&mut world, ConfigResource::broker_default(), "log.retention.ms", Some("1000")));
        assert!(is_refused(&mut world, ConfigResource::topic("t"), "retention.ms", None));
    }

    #[test]
    fn a_protected_topic_refuses_what_is_sooner_on_any_node() {
        let (days, on) = (Some("691200000"), |id| ConfigResource::broker(BrokerId::new(id)));
        let mut world = protected(3);
        assert!(is_refused(&mut world, ConfigResource::topic("t"), "segment.ms", days));
        assert_eq!([2, 3].map(|id| is_refused(&mut world, on(id), "log.roll.ms", days)), [true, false]);
        assert!(is_refused(&mut world, on(3), "log.roll.ms", None));
        assert!(!is_refused(&mut protected(1), ConfigResource::topic("t"), "segment.ms", days));
    }

    #[test]
    fn a_copy_follows_its_source_and_a_protection_outlasts_a_replacement_of_all_settings() {
        use coreline_metadata::import::ImportRecord;
        use coreline_wire::message::import::{Closure, Purpose};
        let mut world = protected(1);
        assert_eq!(world.alter(alteration(true, &[])), Ok(()));
        assert!(is_refused(&mut world, ConfigResource::topic("t"), "retention.ms", Some("1")));
        let closure = Closure { run: 1, purpose: Purpose::Handover, source: String::new(), note: String::new() };
        world.apply(&[MetadataRecord::Import(ImportRecord::Close(world.first_of("t").topic, closure))]);
        assert!(!is_refused(&mut world, ConfigResource::broker_default(), "log.retention.ms", Some("2")));
        assert!(!is_refused(&mut world, ConfigResource::topic("t"), "retention.ms", Some("1")));
    }
}
