//! The effective value of a setting. Order of precedence for topics: topic, dynamic broker, dynamic default of all brokers, static broker,
//! default.
//!
//! Dynamic values come from the metadata image and were validated when written. If another version wrote a value that is invalid here, it
//! is ignored and the next level applies.

use super::key::Key;
use super::value::Value;
use super::{Config, Entry, Source, TOPIC_KEYS, TopicSettings, agreement, keeping, promise, registry};
use crate::MetadataImage;
use crate::partition::{MIN_ISR_BY_REPLICAS, min_isr};

pub use crate::image::ConfigMap;

/// The source of an effective value, with its code in DescribeConfigs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigSource {
    /// Set on the topic.
    Topic = 1,
    /// Set on this broker while it runs.
    DynamicBroker = 2,
    /// Set on all brokers while they run.
    DynamicDefaultBroker = 3,
    /// From the file or the command line.
    StaticBroker = 4,
    /// Not set.
    Default = 5,
    /// Set on the client metrics subscription.
    ClientMetrics = 7,
    /// Set on the group.
    Group = 8,
}

impl ConfigSource {
    /// Code of the source in DescribeConfigs v1+.
    pub fn code(self) -> i8 {
        self as i8
    }
}

/// The dynamic settings that apply to one topic, or, without `topic`, to one broker.
#[derive(Clone, Copy, Debug, Default)]
pub struct Overrides<'a> {
    /// Of the topic.
    pub topic: Option<&'a ConfigMap>,
    /// Of this broker.
    pub broker: Option<&'a ConfigMap>,
    /// Of all brokers (resource name empty).
    pub cluster: Option<&'a ConfigMap>,
    /// In a cluster: the topic's replication factor, or the number of nodes without a topic. See `promise.rs` for what differs there.
    pub replicas_in_cluster: Option<usize>,
    /// In a cluster: the metadata, which have the defaults of the other nodes. See `keeping.rs`.
    pub other_nodes: Option<&'a MetadataImage>,
}

/// One of the levels at which a setting has a value, in order of precedence.
#[derive(Clone, Debug, PartialEq)]
pub struct Synonym {
    /// The key it is set under.
    pub name: &'static str,
    /// The value there.
    pub value: Value,
    /// The level.
    pub source: ConfigSource,
}

/// The effective value, its source, and every level that has a value.
#[derive(Clone, Debug, PartialEq)]
pub struct Resolved {
    /// The key.
    pub key: &'static Key,
    /// The effective value.
    pub value: Value,
    /// The level it comes from.
    pub source: ConfigSource,
    /// All levels that have a value, the effective one first.
    pub synonyms: Vec<Synonym>,
}

impl Config {
    /// The effective settings of a topic.
    pub fn topic_settings(&self, overrides: &Overrides<'_>) -> TopicSettings {
        let values: Vec<Value> = TOPIC_KEYS.iter().map(|key| self.resolve_topic_key(key, overrides).value).collect();
        let settings = TopicSettings::from_values(&values);
        // For the broker's setting, any negative number means never; for a topic's, only -1 is valid.
        TopicSettings { retention_ms: settings.retention_ms.max(-1), ..settings }
    }

    /// One topic setting with its source and synonyms.
    pub(crate) fn resolve_topic_key(&self, key: &'static Key, overrides: &Overrides<'_>) -> Resolved {
        let mut synonyms = Vec::new();
        push_dynamic(&mut synonyms, key, overrides.topic, ConfigSource::Topic);
        if let Some(broker) = key.synonym().and_then(registry::broker_key) {
            self.push_broker_levels(&mut synonyms, broker, overrides);
        }
        let own = match synonyms.first() {
            Some(first) if first.source != ConfigSource::Default => {
                Resolved { key, value: first.value.clone(), source: first.source, synonyms }
            }
            _ => {
                let (value, source) = self.other_unit(key).unwrap_or((default_value(key, overrides), ConfigSource::Default));
                Resolved { key, value, source, synonyms }
            }
        };
        match overrides.other_nodes {
            Some(image) => keeping::widen(image, self.broker_id(), own),
            None => own,
        }
    }

    /// One setting of a group with its source and synonyms; `own` has the settings of the group itself.
    pub(crate) fn resolve_group_key(&self, key: &'static Key, own: Option<&ConfigMap>, overrides: &Overrides<'_>) -> Resolved {
        let mut synonyms = Vec::new();
        push_dynamic(&mut synonyms, key, own, ConfigSource::Group);
        match key.synonym().and_then(registry::broker_key) {
            Some(broker) => self.push_broker_levels(&mut synonyms, broker, overrides),
            None => {
                let name = key.synonym().unwrap_or(key.name);
                synonyms.push(Synonym { name, value: key.default_value(), source: ConfigSource::Default });
            }
        }
        let (value, source) = synonyms.first().map_or((Value::Unset, ConfigSource::Default), |first| (first.value.clone(), first.source));
        Resolved { key, value, source, synonyms }
    }

    /// One setting of a client metrics subscription. As in Kafka, its default is not listed as a synonym.
    pub(crate) fn resolve_client_metrics_key(&self, key: &'static Key, own: Option<&ConfigMap>) -> Resolved {
        let mut synonyms = Vec::new();
        push_dynamic(&mut synonyms, key, own, ConfigSource::ClientMetrics);
        match synonyms.first() {
            Some(first) => Resolved { key, value: first.value.clone(), source: first.source, synonyms },
            None => Resolved { key, value: key.default_value(), source: ConfigSource::Default, synonyms },
        }
    }

    /// One broker setting with its source and synonyms.
    pub fn resolve_broker_key(&self, key: &'static Key, overrides: &Overrides<'_>) -> Resolved {
        let mut synonyms = Vec::new();
        self.push_broker_levels(&mut synonyms, key, overrides);
        match synonyms.first() {
            Some(first) => Resolved { key, value: first.value.clone(), source: first.source, synonyms },
            None => Resolved { key, value: Value::Unset, source: ConfigSource::Default, synonyms },
        }
    }

    fn push_broker_levels(&self, synonyms: &mut Vec<Synonym>, key: &'static Key, overrides: &Overrides<'_>) {
        let own_counts = overrides.replicas_in_cluster.is_none() || !promise::CLUSTER_WIDE_KEYS.contains(&key.name);
        push_dynamic(synonyms, key, overrides.broker.filter(|_| own_counts), ConfigSource::DynamicBroker);
        push_dynamic(synonyms, key, overrides.cluster, ConfigSource::DynamicDefaultBroker);
        let of_file = match own_counts {
            true => self.given(key.name).map(|entry| entry.value.clone()).or_else(|| {
                keeping::remembered(self, key, overrides.broker.and_then(|own| own.get(keeping::REPORT_KEY)).map(|report| &**report))
            }),
            false => agreement::agreed(overrides.cluster, key.name).and_then(|text| key.parse(text).ok()),
        };
        synonyms.extend(of_file.map(|value| Synonym { name: key.name, value, source: ConfigSource::StaticBroker }));
        let default = self.lowered(key.name).cloned().unwrap_or_else(|| default_value(key, overrides));
        if default != Value::Unset {
            synonyms.push(Synonym { name: key.name, value: default, source: ConfigSource::Default });
        }
    }

    fn given(&self, name: &str) -> Option<&Entry> {
        self.entry(name).map(|(_, entry)| entry).filter(|entry| entry.source != Source::Default && entry.value != Value::Unset)
    }

    /// The value that the file or the command line gives to a broker setting, also in minutes or hours, and where.
    pub(super) fn written(&self, name: &str) -> Option<(Value, &Source)> {
        match self.in_any_unit(name) {
            Some((ms, others)) => {
                let entry = self.given(name).or_else(|| others.iter().find_map(|other| self.given(other)))?;
                Some((Value::Int(ms), &entry.source))
            }
            None => self.given(name).map(|entry| (entry.value.clone(), &entry.source)),
        }
    }

    /// The value of a broker setting in milliseconds, and its names in other units.
    fn in_any_unit(&self, name: &str) -> Option<(i64, &'static [&'static str])> {
        match name {
            keeping::RETENTION_KEY => Some((self.retention_ms(), &["log.retention.minutes", "log.retention.hours"])),
            "log.roll.ms" => Some((self.roll_ms(), &["log.roll.hours"])),
            "log.roll.jitter.ms" => Some((self.roll_jitter_ms(), &["log.roll.jitter.hours"])),
            _ => None,
        }
    }

    /// Values that the configuration file has in minutes or hours. They are not synonyms, because synonyms have the key's unit.
    fn other_unit(&self, key: &Key) -> Option<(Value, ConfigSource)> {
        let name = key.synonym()?;
        let (ms, _) = self.in_any_unit(name)?;
        Some((Value::Int(ms), if self.written(name).is_some() { ConfigSource::StaticBroker } else { ConfigSource::Default }))
    }
}

fn default_value(key: &Key, overrides: &Overrides<'_>) -> Value {
    match overrides.replicas_in_cluster {
        Some(replicas) if key.name == promise::MIN_ISR_KEY => Value::Int(min_isr(MIN_ISR_BY_REPLICAS, replicas) as i64),
        _ => key.default_value(),
    }
}

fn push_dynamic(synonyms: &mut Vec<Synonym>, key: &'static Key, map: Option<&ConfigMap>, source: ConfigSource) {
    if let Some(text) = map.and_then(|m| m.get(key.name))
        && let Ok(value) = key.parse(text)
    {
        synonyms.push(Synonym { name: key.name, value, source });
    }
}
