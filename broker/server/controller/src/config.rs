//! Decides changes of configuration overrides. The handlers have validated keys and values against the registry.
//!
//! In a cluster, a change of what a topic promises takes effect on its partitions in the same entry: an ELR that a lower min ISR would let
//! fall behind is dropped, and a weaker durability class is remembered for the nodes that ran under it.

use coreline_metadata::config::authorization::{INHERITED_KEY, MODE_KEY};
use coreline_metadata::config::promise::{CLUSTER_WIDE_KEYS, Promise};
use coreline_metadata::config::{agreement, balance, keeping};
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

/// Returns one result per resource. A refused resource does not affect the others.
pub fn alter_configs(image: &MetadataImage, resources: &[ConfigAlteration], validate_only: bool) -> Decision<Vec<Result<(), ApiError>>> {
    let (mut records, mut after, mut delta) = (Vec::new(), image.is_cluster().then(|| image.clone()), MetadataDelta::default());
    let one = |alteration: &ConfigAlteration| {
        let (now, start) = (after.as_ref().unwrap_or(image), records.len());
        check_node(now, alteration)?;
        super::security_acls::check_mode(alteration)?;
        super::tiers::check_alteration(now, alteration)?;
        alter_resource(now, alteration, &mut records)?;
        let checked = super::racks::check_alteration(now, &alteration.resource, &records[start..]);
        checked.inspect_err(|_| records.truncate(start))?;
        if let Some(after) = &mut after {
            replay_batch(after, &mut delta, &records[start..]);
        }
        Ok(())
    };
    let answer = resources.iter().map(one).collect();
    if validate_only {
        records.clear();
    } else if let Some(after) = &after {
        records.extend(follow_promises(image, after, &delta));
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
        // A client that replaces all settings must not switch authorization off, or balancing on, by leaving it out.
        let stays = |key: &str| [MODE_KEY, INHERITED_KEY, balance::MODE_KEY].contains(&key) || REPORTED_KEYS.contains(&key);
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
        assert_eq!(alter_configs(&world.image, &[set], false).records, vec![], "repeating the same values changes nothing");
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
        let decision = alter_configs(&world.image, &[unknown, known], false);
        assert_eq!(decision.answer[0].as_ref().map_err(|error| error.code), Err(ErrorCode::UnknownTopicOrPartition));
        assert_eq!((decision.answer[1].is_ok(), decision.records.len()), (true, 1));
        world.apply(&decision.records);
    }

    #[test]
    fn validate_only_records_nothing() {
        let world = World::with_topics(&["t"]);
        let decision = alter_configs(&world.image, &[alteration(false, &[("retention.ms", Some("5"))])], true);
        assert_eq!((decision.records, decision.answer), (vec![], vec![Ok(())]));
    }
}
