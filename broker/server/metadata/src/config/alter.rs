//! The logic of AlterConfigs and IncrementalAlterConfigs: computes the new settings of a resource from the current ones and the request, or
//! returns Kafka's error.
//!
//! CreateTopics also validates its configs here. Nothing is written: the controller adds the result to the metadata log.

use std::collections::BTreeSet;
use std::sync::Arc;

use coreline_wire::error_code::ErrorCode;

use super::effective::with_topic_overrides;
use super::key::{Applies, Key, Kind};
use super::topic::{ConfigMap, Overrides};
use super::value::{Value, parse_list};
use super::{Config, TOPIC_KEYS, kafka_absent, kerberos, registry, resource_keys};
use crate::{ConfigResource, ConfigResourceKind, MetadataImage, objective, protocol_text};

/// The operation of an IncrementalAlterConfigs entry (KIP-339).
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "UPPERCASE")]
pub enum AlterOp {
    /// Sets the value.
    Set,
    /// Removes the value, so that the next level applies.
    Delete,
    /// Adds items to a list.
    Append,
    /// Removes items from a list.
    Subtract,
}

impl AlterOp {
    /// The operation with this protocol code.
    pub fn from_code(code: i8) -> Option<AlterOp> {
        [AlterOp::Set, AlterOp::Delete, AlterOp::Append, AlterOp::Subtract].get(usize::try_from(code).ok()?).copied()
    }
}

/// One entry of IncrementalAlterConfigs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterEntry {
    /// The key.
    pub name: String,
    /// The operation.
    pub op: AlterOp,
    /// The value; `None` is valid only for [`AlterOp::Delete`].
    pub value: Option<String>,
}

/// The kind of resource that dynamic settings belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// A topic.
    Topic,
    /// One broker.
    Broker,
    /// All brokers.
    Brokers,
    /// A group.
    Group,
    /// A client metrics subscription.
    ClientMetrics,
}

impl Scope {
    fn key(self, name: &str) -> Option<&'static Key> {
        match self {
            Scope::Topic => registry::topic_key(name),
            Scope::Broker | Scope::Brokers => registry::altered_broker_key(name),
            Scope::Group => registry::group_key(name),
            Scope::ClientMetrics => registry::client_metrics_key(name),
        }
    }

    /// The error for an unknown key, with Kafka's code.
    fn unknown(self, name: &str) -> AlterError {
        let (code, what) = match self {
            Scope::Topic => (ErrorCode::InvalidConfig, "topics"),
            // Diverges: Kafka stores unknown broker configs; here, nothing would read them.
            Scope::Broker | Scope::Brokers => (ErrorCode::InvalidConfig, "brokers"),
            Scope::Group => (ErrorCode::InvalidConfig, "groups"),
            Scope::ClientMetrics => (ErrorCode::InvalidRequest, "client metrics"),
        };
        AlterError::new(code, format!("{name} is not a setting of {what}"))
    }

    /// Whether a key supports APPEND and SUBTRACT. In Kafka, groups and subscriptions have no list settings.
    fn is_list(self, key: &Key) -> bool {
        key.kind == Kind::List && matches!(self, Scope::Topic | Scope::Broker | Scope::Brokers)
    }
}

/// Why an alteration is rejected, as returned to the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterError {
    /// The error code.
    pub code: ErrorCode,
    /// The message.
    pub message: String,
}

impl AlterError {
    /// An error with its message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> AlterError {
        AlterError { code, message: message.into() }
    }
}

/// AlterConfigs (legacy): the entries replace all settings.
pub fn replace<'a>(scope: Scope, entries: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> Result<ConfigMap, AlterError> {
    let mut result = ConfigMap::new();
    for (name, value) in entries {
        let Some(value) = value else {
            return Err(AlterError::new(ErrorCode::InvalidRequest, protocol_text::null_setting(name)));
        };
        if result.insert(name.into(), value.into()).is_some() {
            return Err(AlterError::new(ErrorCode::InvalidRequest, protocol_text::setting_twice()));
        }
    }
    canonical(scope, result)
}

/// Checks one topic setting; returns the error message for the client.
pub fn validate_topic_config(name: &str, value: &str) -> Result<(), String> {
    let replaced = replace(Scope::Topic, [(name, Some(value))]);
    replaced.map(|_| ()).map_err(|error| error.message.trim_end_matches('.').to_owned())
}

/// IncrementalAlterConfigs: applies the entries to the current settings. If the resource has no value for a list, APPEND and SUBTRACT start
/// from the effective value in `overrides`.
pub fn incremental(
    config: &Config,
    scope: Scope,
    current: &ConfigMap,
    overrides: &Overrides<'_>,
    entries: &[AlterEntry],
) -> Result<ConfigMap, AlterError> {
    let mut names = BTreeSet::new();
    if !entries.iter().all(|entry| names.insert(entry.name.as_str())) {
        return Err(AlterError::new(ErrorCode::InvalidRequest, protocol_text::setting_twice()));
    }
    let mut result = current.clone();
    for entry in entries {
        match (entry.op, &entry.value) {
            // DELETE accepts keys that are unknown or not set.
            (AlterOp::Delete, _) => {
                result.remove(entry.name.as_str());
            }
            (_, None) => {
                return Err(AlterError::new(ErrorCode::InvalidRequest, protocol_text::null_setting(&entry.name)));
            }
            (AlterOp::Set, Some(value)) => {
                // As in Kafka, which removes duplicates here but not when a topic is created.
                let once = scope.key(&entry.name).is_some_and(Key::has_items_once).then(|| without_repetitions(value));
                result.insert(entry.name.as_str().into(), once.unwrap_or_else(|| value.clone()).into());
            }
            (AlterOp::Append | AlterOp::Subtract, Some(value)) => {
                let key = scope.key(&entry.name).filter(|key| scope.is_list(key));
                let Some(key) = key else {
                    let message = match scope {
                        Scope::Broker | Scope::Brokers => format!("{} needs a list, and {} is not one", entry.op, entry.name),
                        _ => protocol_text::not_a_list(entry.op, &entry.name),
                    };
                    return Err(AlterError::new(ErrorCode::InvalidConfig, message));
                };
                let mut items = match current.get(entry.name.as_str()) {
                    Some(text) => parse_list(text),
                    None => match effective(config, scope, key, overrides) {
                        Value::List(items) => items,
                        _ => Vec::new(),
                    },
                };
                let given = parse_list(value);
                if entry.op == AlterOp::Append {
                    for item in given {
                        if !items.contains(&item) {
                            items.push(item);
                        }
                    }
                } else {
                    items.retain(|item| !given.contains(item));
                }
                result.insert(entry.name.as_str().into(), items.join(",").into());
            }
        }
    }
    let named = |name: &str| entries.iter().any(|entry| entry.name == name);
    let touched = result.iter().filter(|(name, _)| named(name)).map(|(k, v)| (k.clone(), v.clone())).collect();
    result.extend(canonical(scope, touched)?);
    Ok(result)
}

/// Removes duplicate items from a list.
fn without_repetitions(list: &str) -> String {
    let mut seen = BTreeSet::new();
    let items: Vec<&str> = list.split(',').filter(|item| item.trim().is_empty() || seen.insert(item.trim())).collect();
    items.join(",")
}

fn effective(config: &Config, scope: Scope, key: &'static Key, overrides: &Overrides<'_>) -> Value {
    match scope {
        Scope::Topic => config.resolve_topic_key(key, overrides).value,
        _ => config.resolve_broker_key(key, overrides).value,
    }
}

/// Checks all settings and converts each value to its canonical form, so that every reader of the metadata log sees the same text.
fn canonical(scope: Scope, map: ConfigMap) -> Result<ConfigMap, AlterError> {
    refuse_restart_keys(scope, map.keys().map(AsRef::as_ref))?;
    let mut result = ConfigMap::new();
    for (name, text) in map {
        let Some(key) = scope.key(&name) else { return Err(scope.unknown(&name)) };
        match key.parse(&text) {
            Ok(value) => result.insert(name, value.to_string().into()),
            Err(reason) => {
                // Kafka returns error 42 for brokers and 40 for other resources. It has no balancing and no latency objective.
                let is_own = name.starts_with("balance.")
                    || &*name == "slow.request.ms"
                    || [objective::OBJECTIVE_KEY, objective::RETURN_KEY, crate::slack::COMMIT_WAIT_KEY].contains(&&*name);
                let is_of_broker = matches!(scope, Scope::Broker | Scope::Brokers);
                let code = if is_of_broker && !is_own { ErrorCode::InvalidRequest } else { ErrorCode::InvalidConfig };
                return Err(AlterError::new(code, protocol_text::invalid_setting(key.refused_part(&text), name, reason)));
            }
        };
    }
    Ok(result)
}

/// Checks that the resulting settings do not contradict each other or the defaults.
pub fn check_set(config: &Config, image: &MetadataImage, scope: Scope, set: &ConfigMap) -> Result<(), AlterError> {
    match scope {
        Scope::Group => resource_keys::check_group(config, set),
        Scope::ClientMetrics => resource_keys::check_client_metrics(set),
        Scope::Topic => topic_fits(config, image, set),
        Scope::Broker | Scope::Brokers => {
            somebody_may_connect(config, image, scope, set)?;
            kerberos_stays(config, image, set)?;
            topics_still_fit(config, image, scope, set)
        }
    }
}

fn topic_fits(config: &Config, image: &MetadataImage, set: &ConfigMap) -> Result<(), AlterError> {
    compaction_lags_fit(config, image, set)?;
    tiering_fits(config, image, set)
}

/// A new default must not give a topic settings that would be refused for the topic itself.
fn topics_still_fit(config: &Config, image: &MetadataImage, scope: Scope, set: &ConfigMap) -> Result<(), AlterError> {
    let resource = if scope == Scope::Broker { ConfigResource::broker(config.broker_id()) } else { ConfigResource::broker_default() };
    let is_changed = |name: &str| image.config(&resource).and_then(|before| before.get(name)) != set.get(name);
    if !TOPIC_KEYS.iter().filter_map(Key::synonym).any(is_changed) {
        return Ok(());
    }
    let mut after = image.clone();
    after.configs.insert(resource, Arc::new(set.clone()));
    // Many topics have the same settings, and each check takes long.
    let mut checked = BTreeSet::new();
    for (topic, own) in image.configs().filter(|(resource, _)| resource.kind == ConfigResourceKind::Topic) {
        if checked.insert(own)
            && let Err(error) = topic_fits(config, &after, own)
            && topic_fits(config, image, own).is_ok()
        {
            let message =
                format!("the default does not suit topic '{}': {}. Give that topic its own value first", topic.name, error.message);
            return Err(AlterError::new(ErrorCode::InvalidConfig, message));
        }
    }
    Ok(())
}

/// Kafka accepts a limit of 0 connections per address only if there are overrides for single addresses.
fn somebody_may_connect(config: &Config, image: &MetadataImage, scope: Scope, set: &ConfigMap) -> Result<(), AlterError> {
    const PER_ADDRESS: &str = "max.connections.per.ip";
    let value = |name: &str| {
        let key = registry::broker_key(name)?;
        Some(with_topic_overrides(config, image, "", |others| {
            let (broker, cluster) = if scope == Scope::Broker { (Some(set), others.cluster) } else { (others.broker, Some(set)) };
            config.resolve_broker_key(key, &Overrides { broker, cluster, ..*others }).value
        }))
    };
    let overrides = value("max.connections.per.ip.overrides").and_then(|value| value.text()).unwrap_or_default();
    if value(PER_ADDRESS) == Some(Value::Int(0)) && parse_list(&overrides).is_empty() {
        let message =
            format!("{PER_ADDRESS}=0 would lock everybody out: first name the addresses that may connect in {PER_ADDRESS}.overrides");
        return Err(AlterError::new(ErrorCode::InvalidRequest, message));
    }
    Ok(())
}

/// On a node with GSSAPI, a new stored value would seem to change who gets in.
fn kerberos_stays(config: &Config, image: &MetadataImage, set: &ConfigMap) -> Result<(), AlterError> {
    let is_stored = |name: &str| image.configs().any(|(_, stored)| stored.get(name) == set.get(name));
    match kerberos::STATIC_KEYS.into_iter().find(|name| set.contains_key(*name) && config.offers_kerberos() && !is_stored(name)) {
        Some(name) => Err(AlterError::new(ErrorCode::InvalidRequest, protocol_text::needs_restart(name.to_owned()))),
        None => Ok(()),
    }
}

fn compaction_lags_fit(config: &Config, image: &MetadataImage, set: &ConfigMap) -> Result<(), AlterError> {
    const LAGS: [&str; 2] = ["min.compaction.lag.ms", "max.compaction.lag.ms"];
    if !LAGS.iter().any(|name| set.contains_key(*name)) {
        return Ok(());
    }
    let lags = with_topic_overrides(config, image, "", |others| {
        let overrides = Overrides { topic: Some(set), ..*others };
        LAGS.map(|name| match Scope::Topic.key(name).map(|key| effective(config, Scope::Topic, key, &overrides)) {
            Some(Value::Int(lag)) => Some(lag),
            _ => None,
        })
    });
    match lags.into() {
        (Some(min), Some(max)) if min > max => {
            let message = format!("min.compaction.lag.ms ({min}) is above max.compaction.lag.ms ({max})");
            Err(AlterError::new(ErrorCode::InvalidConfig, message))
        }
        _ => Ok(()),
    }
}

fn tiering_fits(config: &Config, image: &MetadataImage, set: &ConfigMap) -> Result<(), AlterError> {
    if !set.contains_key(super::tiering::ENABLE_KEY) {
        return Ok(());
    }
    let settings = with_topic_overrides(config, image, "", |others| config.topic_settings(&Overrides { topic: Some(set), ..*others }));
    super::tiering::check_topic(config, image, &settings).map_err(|why| AlterError::new(ErrorCode::InvalidConfig, why))
}

fn refuse_restart_keys<'a>(scope: Scope, names: impl IntoIterator<Item = &'a str>) -> Result<(), AlterError> {
    let names: Vec<&str> = names.into_iter().collect();
    let refuse = |message: fn(String) -> String, is: &dyn Fn(&str) -> bool| {
        let names: Vec<&str> = names.iter().copied().filter(|name| is(name)).collect();
        match names.is_empty() {
            true => Ok(()),
            false => Err(AlterError::new(ErrorCode::InvalidRequest, message(names.join(", ")))),
        }
    };
    let of_brokers = matches!(scope, Scope::Broker | Scope::Brokers);
    refuse(protocol_text::needs_restart, &|name| match scope.key(name) {
        Some(key) => key.applies() == Applies::Restart,
        None => of_brokers && (kafka_absent::find(name).is_some() || super::per_listener::split(name).is_some()),
    })?;
    refuse(|names| format!("{names} can only be set for one broker; name its id"), &|name| {
        scope == Scope::Brokers && scope.key(name).is_some_and(Key::is_of_one_broker)
    })
}

#[cfg(test)]
mod tests;
