//! The defaults that decide which records stay. While the nodes of a cluster differ in one, the value that keeps most applies to all. Pure.
//!
//! Followers delete what their leader has deleted, so a single node with a shorter default would delete for the whole cluster. Each node
//! therefore reports the values of its file to the metadata. A report counts for as long as its node is registered, also while it is down.

use std::collections::BTreeMap;

use coreline_wire::ids::BrokerId;

use super::topic::{ConfigSource, Overrides, Resolved, Synonym};
use super::{Config, Key, Value, registry};
use crate::planted::planted;
use crate::{ConfigResource, MetadataImage};

/// The setting of a node that holds its report: `NAME=VALUE;NAME=VALUE`. Earlier releases ignore it.
pub const REPORT_KEY: &str = "broker.file.defaults";
/// Stands for the same setting in minutes and hours too.
pub const RETENTION_KEY: &str = "log.retention.ms";
/// How long the offsets of an empty group stay.
pub const OFFSETS_KEY: &str = "offsets.retention.minutes";
const CLEANER_KEY: &str = "log.cleaner.enable";

const KEYS: [(&str, KeepsMost); 9] = [
    (RETENTION_KEY, KeepsMost::Largest),
    ("log.retention.bytes", KeepsMost::Largest),
    ("log.cleanup.policy", KeepsMost::CommonItems),
    ("log.cleaner.delete.retention.ms", KeepsMost::Largest),
    ("log.cleaner.min.compaction.lag.ms", KeepsMost::Largest),
    ("log.cleaner.max.compaction.lag.ms", KeepsMost::Largest),
    // With the producer's timestamp, a record may have expired when it arrives.
    ("log.message.timestamp.type", KeepsMost::Only("LogAppendTime")),
    (CLEANER_KEY, KeepsMost::Only("false")),
    (OFFSETS_KEY, KeepsMost::Largest),
];

/// Which of two values keeps more records.
#[derive(Clone, Copy)]
enum KeepsMost {
    /// A negative number means no limit.
    Largest,
    /// Each item of the list removes records.
    CommonItems,
    Only(&'static str),
}

/// A default in which the nodes differ.
#[derive(Debug, PartialEq, Eq)]
pub struct Difference {
    /// The broker setting.
    pub name: &'static str,
    /// The value that applies.
    pub applied: String,
    /// The nodes by their values.
    pub nodes: BTreeMap<String, Vec<BrokerId>>,
}

impl KeepsMost {
    fn of(self, one: Value, other: Value) -> Value {
        let reach = |limit: i64| if limit < 0 { u64::MAX } else { limit.unsigned_abs() };
        match (self, one, other) {
            (KeepsMost::Largest, Value::Int(one), Value::Int(other)) if reach(other) > reach(one) => Value::Int(other),
            (KeepsMost::CommonItems, Value::List(mut one), Value::List(other)) => {
                one.retain(|item| other.contains(item));
                Value::List(one)
            }
            (KeepsMost::Only(text), _, other) if other.to_string() == text => other,
            (_, one, _) => one,
        }
    }
}

/// What a node with this configuration reports.
pub fn report(config: &Config) -> String {
    let of_file = |key: &'static Key| match config.resolve_broker_key(key, &Overrides::default()).value {
        _ if key.name == RETENTION_KEY => Value::Int(config.retention_ms()),
        // Equal values must give equal texts.
        Value::Int(number) => Value::Int(number.max(-1)),
        Value::List(mut items) => {
            items.sort_unstable();
            Value::List(items)
        }
        value => value,
    };
    Vec::from_iter(keys().map(|(key, _)| format!("{}={}", key.name, of_file(key)))).join(";")
}

/// The report that the metadata have of a node.
pub fn reported(image: &MetadataImage, id: BrokerId) -> Option<&str> {
    image.config(&ConfigResource::broker(id))?.get(REPORT_KEY).map(|text| &**text)
}

/// Raises a topic's default on this node to what the other nodes keep.
pub(super) fn widen(image: &MetadataImage, own: BrokerId, mut resolved: Resolved) -> Resolved {
    let synonym = resolved.key.synonym().filter(|_| resolved.source != ConfigSource::Topic && !planted!(OwnDefaultDeletes));
    let rule = KEYS.into_iter().find(|(name, _)| Some(*name) == synonym);
    let Some((key, rule)) = rule.and_then(|(name, rule)| Some((registry::broker_key(name)?, rule))) else { return resolved };
    for (value, source) in image.brokers().filter(|node| node.id != own).filter_map(|node| of_node(image, node.id, key)) {
        let value = rule.of(resolved.value.clone(), value);
        if value != resolved.value {
            resolved.synonyms.insert(0, Synonym { name: key.name, value: value.clone(), source });
            resolved.value = value;
            resolved.source = source;
        }
    }
    resolved
}

/// The value of a broker setting that keeps most, among the nodes whose value is known.
pub fn of_cluster(image: &MetadataImage, name: &str) -> Option<Value> {
    let (_, rule) = KEYS.into_iter().find(|(known, _)| *known == name)?;
    let key = registry::broker_key(name)?;
    let values = image.brokers().filter_map(|node| of_node(image, node.id, key));
    values.map(|(value, _)| value).reduce(|one, other| rule.of(one, other))
}

/// True if a node has switched compaction off.
pub fn has_node_without_cleaner(image: &MetadataImage) -> bool {
    of_cluster(image, CLEANER_KEY) == Some(Value::Bool(false))
}

/// The nodes of a cluster whose retention is not known: they run an earlier release, or have only just joined.
pub fn unknown_nodes(image: &MetadataImage) -> impl Iterator<Item = BrokerId> {
    let key = registry::broker_key(RETENTION_KEY).filter(|_| image.is_cluster());
    image.brokers().map(|node| node.id).filter(move |id| key.is_some_and(|key| of_node(image, *id, key).is_none()))
}

/// The defaults in which the nodes differ.
pub fn differences(image: &MetadataImage) -> Vec<Difference> {
    let of_key = |(key, _): (&'static Key, KeepsMost)| {
        let mut nodes: BTreeMap<String, Vec<BrokerId>> = BTreeMap::new();
        for node in image.brokers() {
            if let Some((value, _)) = of_node(image, node.id, key) {
                nodes.entry(value.to_string()).or_default().push(node.id);
            }
        }
        let applied = of_cluster(image, key.name).filter(|_| nodes.len() > 1)?;
        Some(Difference { name: key.name, applied: applied.to_string(), nodes })
    };
    keys().filter_map(of_key).collect()
}

fn keys() -> impl Iterator<Item = (&'static Key, KeepsMost)> {
    KEYS.into_iter().filter_map(|(name, rule)| Some((registry::broker_key(name)?, rule)))
}

/// The value that a node would apply by itself.
fn of_node(image: &MetadataImage, id: BrokerId, key: &'static Key) -> Option<(Value, ConfigSource)> {
    let stored = |resource: ConfigResource, source| Some((key.parse(image.config(&resource)?.get(key.name)?).ok()?, source));
    let of_file = || {
        let text = reported(image, id)?.split(';').find_map(|pair| pair.strip_prefix(key.name)?.strip_prefix('='))?;
        Some((key.parse(text).ok()?, ConfigSource::StaticBroker))
    };
    stored(ConfigResource::broker(id), ConfigSource::DynamicBroker)
        .or_else(|| stored(ConfigResource::broker_default(), ConfigSource::DynamicDefaultBroker))
        .or_else(of_file)
}
