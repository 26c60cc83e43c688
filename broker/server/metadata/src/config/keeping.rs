//! The defaults that decide which records stay. While the nodes of a cluster differ in one, the value that keeps most applies to all. Pure.
//!
//! Followers delete what their leader has deleted, so a single node with a shorter default would delete for the whole cluster. Each node
//! therefore reports the values of its file to the metadata. A report counts for as long as its node is registered, also while it is down.
//!
//! The report is also the memory of a node, in a cluster or alone. If a line is missing from its file, the value that it has reported
//! before stays, unless the built-in default keeps at least as much.

use std::collections::BTreeMap;

use coreline_wire::ids::BrokerId;

use super::promise::CLUSTER_WIDE_KEYS;
use super::topic::{ConfigMap, ConfigSource, Resolved, Synonym};
use super::{Config, Key, MS_PER_HOUR, Value, agreement, registry};
use crate::planted::planted;
use crate::{ConfigResource, MetadataImage};

/// The setting of a node that holds its report: `NAME=VALUE;NAME=VALUE`, then `;|` and what [is written](agreement::written) in its file.
/// Release 0.2.0 writes and reads only the first part, and earlier ones ignore both.
pub const REPORT_KEY: &str = "broker.file.defaults";
const WRITTEN_MARK: &str = ";|";
/// Stands for the same setting in minutes and hours too.
pub const RETENTION_KEY: &str = "log.retention.ms";
/// How long the offsets of an empty group stay.
pub const OFFSETS_KEY: &str = "offsets.retention.minutes";
const CLEANER_KEY: &str = "log.cleaner.enable";

const KEYS: [(&str, KeepsMost); 10] = [
    (RETENTION_KEY, KeepsMost::Largest),
    ("log.retention.bytes", KeepsMost::Largest),
    ("log.cleanup.policy", KeepsMost::CommonItems),
    ("log.cleaner.delete.retention.ms", KeepsMost::Largest),
    ("log.cleaner.min.compaction.lag.ms", KeepsMost::Largest),
    ("log.cleaner.max.compaction.lag.ms", KeepsMost::Largest),
    ("log.segment.delete.delay.ms", KeepsMost::Largest),
    // With the producer's timestamp, a record may have expired when it arrives.
    ("log.message.timestamp.type", KeepsMost::Only("LogAppendTime")),
    (CLEANER_KEY, KeepsMost::Only("false")),
    (OFFSETS_KEY, KeepsMost::Largest),
];

/// The defaults that only decide how soon records go. Each node applies its own, and reports them if its file has them.
pub(super) const PACE_KEYS: [&str; 5] =
    ["log.roll.ms", "log.roll.jitter.ms", "log.segment.bytes", "log.index.size.max.bytes", "log.cleaner.min.cleanable.ratio"];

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

/// What the node with this configuration reports. `None` for one that runs alone and has nothing to remember.
pub fn report(config: &Config, image: &MetadataImage) -> Option<String> {
    let previous = reported(image, config.broker_id());
    let own = |key: &'static Key| config.written(key.name).map(|(value, _)| value).or_else(|| remembered(config, key, previous));
    let is_due = image.is_cluster() || previous.is_some() || keys().any(|(key, _)| own(key).is_some_and(|own| is_above_default(key, &own)));
    is_due.then(|| text(own, &agreement::written(config, KEYS.into_iter().map(|(name, _)| name).chain(CLUSTER_WIDE_KEYS).chain(PACE_KEYS))))
}

fn text(value: impl Fn(&'static Key) -> Option<Value>, written: &str) -> String {
    let pairs = keys().map(|(key, _)| format!("{}={}", key.name, in_normal_form(value(key).unwrap_or_else(|| built_in(key)))));
    format!("{}{WRITTEN_MARK}{written}", Vec::from_iter(pairs).join(";"))
}

/// Equal values must give equal texts.
pub(super) fn in_normal_form(value: Value) -> Value {
    match value {
        Value::Int(number) => Value::Int(number.max(-1)),
        Value::List(mut items) => {
            items.sort_unstable();
            Value::List(items)
        }
        value => value,
    }
}

/// The second part of a report.
pub(super) fn written_part(report: &str) -> Option<&str> {
    Some(report.split_once(WRITTEN_MARK)?.1)
}

/// A value in the first part.
fn in_report(report: &str, key: &Key) -> Option<Value> {
    key.parse(report.split(';').find_map(|pair| pair.strip_prefix(key.name)?.strip_prefix('='))?).ok()
}

/// The value of a node that was never given one.
pub(super) fn built_in(key: &Key) -> Value {
    match (key.name == RETENTION_KEY).then(|| registry::broker_key("log.retention.hours").map(Key::default_value)) {
        Some(Some(Value::Int(hours))) => Value::Int(hours * MS_PER_HOUR),
        _ => key.default_value(),
    }
}

/// True if the built-in default would remove a record that this value keeps.
fn is_above_default(key: &Key, value: &Value) -> bool {
    rule_of(key.name).is_some_and(|rule| rule.of(built_in(key), value.clone()) != built_in(key))
}

fn rule_of(name: &str) -> Option<KeepsMost> {
    KEYS.into_iter().find(|(known, _)| *known == name).map(|(_, rule)| rule)
}

/// The value from a node's report that stands in for a line which is missing from its file.
pub(super) fn remembered(config: &Config, key: &Key, report: Option<&str>) -> Option<Value> {
    let report = report.filter(|_| rule_of(key.name).is_some() && config.written(key.name).is_none())?;
    in_report(report, key).filter(|value| is_above_default(key, value))
}

/// The report of a node once another, which had reported `left`, is removed. Where only that one kept more than the built-in default, and
/// this one has no line, the value goes on here. `None` for a node of an earlier release.
pub fn inherit(image: &MetadataImage, heir: BrokerId, left: &str) -> Option<String> {
    let own = reported(image, heir)?;
    let written = written_part(own)?;
    let value = |key: &'static Key| {
        let stays =
            |value: &Value| image.brokers().any(|node| reported(image, node.id).and_then(|of| in_report(of, key)).as_ref() == Some(value));
        let ending = in_report(left, key).filter(|value| is_above_default(key, value) && !stays(value));
        match (ending.filter(|_| agreement::find(written, key.name).is_none()), in_report(own, key)) {
            (Some(ending), Some(own)) if is_above_default(key, &own) => Some(rule_of(key.name)?.of(own, ending)),
            (ending, own) => ending.or(own),
        }
    };
    Some(text(value, written))
}

/// True if a node does not set the retention of offsets, so that they last as long as their records.
pub fn keeps_idle_offsets(config: &Config) -> bool {
    config.written(OFFSETS_KEY).is_none()
}

/// True if any node has reported that.
pub fn has_node_with_idle_offsets(image: &MetadataImage) -> bool {
    let mut files = image.brokers().filter_map(|node| written_part(reported(image, node.id)?));
    files.any(|written| agreement::find(written, OFFSETS_KEY).is_none())
}

/// The report that the metadata have of a node.
pub fn reported(image: &MetadataImage, id: BrokerId) -> Option<&str> {
    image.config(&ConfigResource::broker(id))?.get(REPORT_KEY).map(|text| &**text)
}

/// Raises a topic's default on this node to what the other nodes keep.
pub(super) fn widen(image: &MetadataImage, own: BrokerId, mut resolved: Resolved) -> Resolved {
    let synonym = resolved.key.synonym().filter(|_| resolved.source != ConfigSource::Topic && !planted!(OwnDefaultDeletes));
    let Some((rule, key)) = synonym.and_then(|name| Some((rule_of(name)?, registry::broker_key(name)?))) else { return resolved };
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
    let (rule, key) = (rule_of(name)?, registry::broker_key(name)?);
    let values = image.brokers().filter_map(|node| of_node(image, node.id, key));
    values.map(|(value, _)| value).reduce(|one, other| rule.of(one, other))
}

/// A default that would keep less without this node, with its value now, if any single node has a stored value for it. Nothing has
/// counted the records that such a value deletes.
pub fn held_by(image: &MetadataImage, id: BrokerId) -> Option<(&'static str, Value)> {
    keys().find_map(|(key, rule)| {
        let values = || image.brokers().filter_map(|node| Some((node.id, of_node(image, node.id, key)?)));
        let staying = values().filter(|(node, _)| *node != id && !image.is_decommissioning(*node)).map(|(_, (value, _))| value);
        let (then, (own, _)) = (staying.reduce(|one, other| rule.of(one, other))?, of_node(image, id, key)?);
        let now = rule.of(then.clone(), own);
        (now != then && values().any(|(_, (_, source))| source == ConfigSource::DynamicBroker)).then_some((key.name, now))
    })
}

/// True if a node has switched compaction off.
pub(crate) fn has_node_without_cleaner(image: &MetadataImage) -> bool {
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

/// Those of [`PACE_KEYS`] that a node has a value for, stored or in its file.
pub(super) fn pace_of(image: &MetadataImage, id: BrokerId) -> ConfigMap {
    let value = |name: &str| {
        let stored = |resource: ConfigResource| image.config(&resource)?.get(name).cloned();
        let of_file = || Some(agreement::find(written_part(reported(image, id)?)?, name)?.into());
        stored(ConfigResource::broker(id)).or_else(|| stored(ConfigResource::broker_default())).or_else(of_file)
    };
    PACE_KEYS.into_iter().filter_map(|name| Some((name.into(), value(name)?))).collect()
}

/// The value that a node would apply by itself.
fn of_node(image: &MetadataImage, id: BrokerId, key: &'static Key) -> Option<(Value, ConfigSource)> {
    let stored = |resource: ConfigResource, source| Some((key.parse(image.config(&resource)?.get(key.name)?).ok()?, source));
    let of_file = || Some((in_report(reported(image, id)?, key)?, ConfigSource::StaticBroker));
    stored(ConfigResource::broker(id), ConfigSource::DynamicBroker)
        .or_else(|| stored(ConfigResource::broker_default(), ConfigSource::DynamicDefaultBroker))
        .or_else(of_file)
}
