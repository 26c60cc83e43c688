//! The settings in which a node does not do what its file says, each with the way to change that. For its log and for health. Pure.

use std::collections::BTreeMap;

use coreline_text::figures::list;

use super::agreement::{self, Line};
use super::effective::with_topic_overrides;
use super::promise::CLUSTER_WIDE_KEYS;
use super::{BROKER_KEYS, Config, ConfigSource, Key, Resolved, authorization, keeping};
use crate::{ConfigResource, MetadataImage, feature};

/// One such setting.
#[derive(Debug, PartialEq, Eq)]
pub struct Unapplied {
    /// What applies instead, and why.
    pub what: String,
    /// The step after which the file applies.
    pub next: String,
}

/// All of them on the node with this configuration.
pub fn of(config: &Config, image: &MetadataImage) -> Vec<Unapplied> {
    let is_shared = |key: &Key| image.is_cluster() && CLUSTER_WIDE_KEYS.contains(&key.name);
    let of_key = |key: &'static Key| {
        let remembered = keeping::remembered(config, key, keeping::reported(image, config.broker_id()));
        if config.written(key.name).is_none() && remembered.is_none() && !is_shared(key) {
            return None;
        }
        let resolved = with_topic_overrides(config, image, "", |overrides| config.resolve_broker_key(key, overrides));
        match resolved.source {
            ConfigSource::DynamicBroker | ConfigSource::DynamicDefaultBroker => overridden(config, image, &resolved, is_shared(key)),
            _ if is_shared(key) => not_agreed(config, image, key.name),
            _ => remembered.map(|value| Unapplied {
                what: format!("{} is not in the file, and stays '{value}' because the built-in default would delete more", key.name),
                next: format!("write the value that you want into the file; the built-in default is '{}'", keeping::built_in(key)),
            }),
        }
    };
    // Authorization has a note of its own.
    BROKER_KEYS.iter().filter(|key| key.name != authorization::MODE_KEY && !key.is_sensitive()).filter_map(of_key).collect()
}

fn overridden(config: &Config, image: &MetadataImage, resolved: &Resolved, is_shared: bool) -> Option<Unapplied> {
    let (name, stored) = (resolved.key.name, &resolved.value);
    let (value, source) = config.written(name)?;
    if *stored == value || !is_shared && keeping::in_normal_form(stored.clone()) == keeping::in_normal_form(value.clone()) {
        return None;
    }
    let what = format!("{name} is {stored}, a dynamic value that overrides {value} from {source}");
    // Without the stored value, the one on which the files agreed last would apply.
    let text = value.to_string();
    if is_shared && !Line::Written(&text).means(in_force(image, name), name) {
        return Some(Unapplied { what, next: format!("apply it with `coreline config set broker all {name}={value}`") });
    }
    let commands = resolved.synonyms.iter().filter_map(|level| match level.source {
        ConfigSource::DynamicBroker => Some(format!("`coreline config unset broker {} {name}`", config.node_id)),
        ConfigSource::DynamicDefaultBroker if level.value != value => Some(format!("`coreline config unset broker all {name}`")),
        _ => None,
    });
    let offline = if image.is_cluster() { "" } else { ", adding --data-dir if the broker is stopped" };
    Some(Unapplied { what, next: format!("remove it with {}{offline}", Vec::from_iter(commands).join(" and ")) })
}

fn not_agreed(config: &Config, image: &MetadataImage, name: &str) -> Option<Unapplied> {
    let text = config.written(name).map(|(value, _)| value.to_string());
    let (own, applied) = (Line::of(text.as_deref()), in_force(image, name));
    if own.means(applied, name) {
        return None;
    }
    let mut nodes: BTreeMap<Line<'_>, Vec<i32>> = BTreeMap::new();
    for node in image.brokers() {
        // After a start or a reload, the node's own report is still on its way.
        let line = if node.id == config.broker_id() { own } else { Line::of_node(image, node.id, name) };
        nodes.entry(line).or_default().push(node.id.get());
    }
    let is_upgraded = image.has_level(feature::SAFETY, 1);
    if is_upgraded && nodes.keys().all(|line| line.means(own, name)) {
        return None;
    }
    let shown = |line: Line<'_>| match line {
        Line::Written(text) => format!("'{text}'"),
        Line::Missing => "the default".to_owned(),
        Line::Unknown => "not known".to_owned(),
    };
    let files = Vec::from_iter(nodes.iter().map(|(line, ids)| format!("{} on node {}", shown(*line), list(ids)))).join("; ");
    let next = match is_upgraded {
        true => "give every node's file the same value, and restart or reload that node; a node counts until it is decommissioned",
        false => "finish the upgrade, which switches safety.version on, with the same value in every node's file",
    };
    Some(Unapplied { what: format!("{name} stays {} until the files of all nodes agree ({files})", shown(applied)), next: next.to_owned() })
}

fn in_force<'a>(image: &'a MetadataImage, name: &str) -> Line<'a> {
    Line::of(agreement::agreed(image.config(&ConfigResource::broker_default()).map(AsRef::as_ref), name))
}
