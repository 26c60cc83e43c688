//! The effective settings of a group: its own values within the broker's bounds, or else the broker's defaults.

use std::ops::RangeInclusive;

use coreline_wire::error_code::ErrorCode;

use super::alter::AlterError;
use super::{Config, ConfigMap, GROUP_KEYS, GroupSettings, Key, Overrides, Value, registry};
use crate::{ConfigResource, ConfigResourceKind, MetadataImage, protocol_text, topic_name};

/// The broker's default and bounds for each of [`GROUP_KEYS`].
#[derive(Clone, Debug, PartialEq)]
pub struct GroupDefaults {
    values: Vec<(Value, RangeInclusive<i64>)>,
    /// Where the dynamic settings of this broker are stored.
    broker: Option<ConfigResource>,
}

// No setting of groups is a floating point number.
impl Eq for GroupDefaults {}

impl GroupDefaults {
    /// Those of a broker with these settings.
    pub fn of(config: &Config) -> Self {
        let range = |key: &Key| BOUNDED.iter().find(|bounded| bounded.key == key.name).map_or(ANY, |bounded| bounded.range(config));
        let values = GROUP_KEYS.iter().map(|key| (config.resolve_group_key(key, None, &Overrides::default()).value, range(key))).collect();
        GroupDefaults { values, broker: Some(ConfigResource::broker(config.broker_id())) }
    }

    /// The settings of a group. Its own values are clamped, because the bounds may have changed since they were stored.
    pub fn settings(&self, image: &MetadataImage, group: &str) -> GroupSettings {
        let own = image.config(&ConfigResource { kind: ConfigResourceKind::Group, name: group.into() });
        let of_brokers = [self.broker.as_ref().and_then(|broker| image.config(broker)), image.config(&ConfigResource::broker_default())];
        let stored = |key: &Key| {
            let dynamic_default = || of_brokers.iter().flatten().find_map(|set| set.get(key.synonym()?));
            key.parse(own.and_then(|own| own.get(key.name)).or_else(dynamic_default)?).ok()
        };
        let values = GROUP_KEYS.iter().zip(&self.values).map(|(key, (default, range))| match stored(key) {
            Some(Value::Int(n)) => Value::Int(n.min(*range.end()).max(*range.start())),
            Some(value) => value,
            None => default.clone(),
        });
        GroupSettings::from_values(&values.collect::<Vec<_>>())
    }
}

impl Default for GroupDefaults {
    fn default() -> Self {
        GroupDefaults { values: GROUP_KEYS.iter().map(|key| (key.default_value(), ANY)).collect(), broker: None }
    }
}

impl GroupSettings {
    /// The effective settings of a group.
    pub fn of(config: &Config, image: &MetadataImage, group: &str) -> GroupSettings {
        GroupDefaults::of(config).settings(image, group)
    }

    /// The meaning of `share.auto.offset.reset`.
    pub fn share_start(&self) -> ShareStart {
        ShareStart::parse(&self.share_auto_offset_reset).unwrap_or(ShareStart::Latest)
    }
}

/// Where a share group starts in a topic that is new to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareStart {
    /// At the log start offset.
    Earliest,
    /// At the end.
    Latest,
    /// At the first record that is at most this old.
    Ago {
        /// The age in milliseconds.
        ms: i64,
    },
}

impl ShareStart {
    fn parse(text: &str) -> Option<ShareStart> {
        match text {
            "earliest" => Some(ShareStart::Earliest),
            "latest" => Some(ShareStart::Latest),
            _ => duration_ms(&text.strip_prefix("by_duration:")?.to_ascii_uppercase()).map(|ms| ShareStart::Ago { ms }),
        }
    }
}

/// Reads an ISO 8601 duration of the form `PnDTnHnMn.nS`, as Java does. jiff also takes `P1W` and `PT1.5H`, which Kafka refuses, and
/// refuses values that may be stored, such as `PT1.S`.
fn duration_ms(text: &str) -> Option<i64> {
    let rest = text.strip_prefix('P').filter(|rest| !rest.is_empty() && !rest.ends_with('T'))?;
    let (days, time) = rest.split_once('T').unwrap_or((rest, ""));
    let mut total_ms = 0.0;
    for (mut rest, units) in [(days, &[('D', 86_400e3)][..]), (time, &[('H', 3_600e3), ('M', 60e3), ('S', 1e3)])] {
        for (unit, unit_ms) in units {
            let Some((number, tail)) = rest.split_once(*unit) else { continue };
            let is_plain = number.chars().all(|c| c.is_ascii_digit() || c == '.' && *unit == 'S');
            total_ms += number.parse::<f64>().ok().filter(|_| is_plain)? * unit_ms;
            rest = tail;
        }
        if !rest.is_empty() {
            return None;
        }
    }
    (total_ms < i64::MAX as f64).then(|| total_ms.round() as i64)
}

pub(super) fn check_share_start(text: &str) -> Result<(), String> {
    ShareStart::parse(text).map(drop).ok_or_else(|| "It takes latest, earliest, or a duration such as by_duration:P1DT12H".into())
}

pub(super) fn check_dead_letter_topic(name: &str) -> Result<(), String> {
    match name {
        "" => Ok(()),
        name if name.starts_with("__") => Err("Names that start with __ are for internal topics".into()),
        name => topic_name::validate(name),
    }
}

/// Checks all settings of a group against the broker's bounds and against each other.
pub fn check_group(config: &Config, set: &ConfigMap) -> Result<(), AlterError> {
    let own = |name: &str| set.get(name).and_then(|text| text.parse::<i64>().ok());
    let refuse = |message: String| Err(AlterError::new(ErrorCode::InvalidConfig, message));
    for bounded in BOUNDED {
        let (Some(value), range) = (own(bounded.key), bounded.range(config)) else { continue };
        if let Some(min) = bounded.min.filter(|_| value < *range.start()) {
            return refuse(protocol_text::below_setting(bounded.key, min));
        }
        if value > *range.end() {
            return refuse(format!("{} must be at most {}", bounded.key, bounded.max));
        }
    }
    let effective = |name: &'static str| own(name).or_else(|| number(config, default_key(name)));
    match HEARTBEATS.into_iter().find(|(interval, session)| effective(interval) >= effective(session)) {
        Some((interval, session)) => refuse(format!("{interval} must be shorter than {session}")),
        None => Ok(()),
    }
}

/// The broker's defaults for groups that contradict its other settings, each with the reason.
pub(super) fn contradictions(config: &Config) -> Vec<(&'static str, String)> {
    let default = |name| number(config, default_key(name));
    let outside = BOUNDED.iter().filter(|bounded| default(bounded.key).is_some_and(|value| !bounded.range(config).contains(&value)));
    let outside = outside.map(|Bounded { key, min, max }| (default_key(key), format!("must be between {} and {max}", min.unwrap_or("0"))));
    let late = HEARTBEATS.into_iter().filter(|(interval, session)| default(interval) >= default(session));
    outside
        .chain(late.map(|(interval, session)| (default_key(interval), format!("must be shorter than {}", default_key(session)))))
        .collect()
}

/// Whether a broker setting is the default or a bound of a group setting.
pub fn reaches_groups(name: &str) -> bool {
    GROUP_KEYS.iter().any(|key| key.synonym() == Some(name))
        || BOUNDED.iter().any(|bounded| bounded.min == Some(name) || bounded.max == name)
}

fn default_key(group_key: &'static str) -> &'static str {
    registry::group_key(group_key).and_then(Key::synonym).unwrap_or(group_key)
}

fn number(config: &Config, broker_key: &str) -> Option<i64> {
    if let Value::Int(n) = config.entry(broker_key)?.1.value { Some(n) } else { None }
}

/// A group setting and the broker settings that bound it.
struct Bounded {
    key: &'static str,
    min: Option<&'static str>,
    max: &'static str,
}

impl Bounded {
    fn range(&self, config: &Config) -> RangeInclusive<i64> {
        self.min.and_then(|min| number(config, min)).unwrap_or(0)..=number(config, self.max).unwrap_or(i64::MAX)
    }
}

const fn between(key: &'static str, min: &'static str, max: &'static str) -> Bounded {
    Bounded { key, min: Some(min), max }
}

const ANY: RangeInclusive<i64> = i64::MIN..=i64::MAX;

const BOUNDED: &[Bounded] = &[
    between("consumer.session.timeout.ms", "group.consumer.min.session.timeout.ms", "group.consumer.max.session.timeout.ms"),
    between("consumer.heartbeat.interval.ms", "group.consumer.min.heartbeat.interval.ms", "group.consumer.max.heartbeat.interval.ms"),
    between("share.session.timeout.ms", "group.share.min.session.timeout.ms", "group.share.max.session.timeout.ms"),
    between("share.heartbeat.interval.ms", "group.share.min.heartbeat.interval.ms", "group.share.max.heartbeat.interval.ms"),
    between("streams.session.timeout.ms", "group.streams.min.session.timeout.ms", "group.streams.max.session.timeout.ms"),
    between("streams.heartbeat.interval.ms", "group.streams.min.heartbeat.interval.ms", "group.streams.max.heartbeat.interval.ms"),
    between("share.record.lock.duration.ms", "group.share.min.record.lock.duration.ms", "group.share.max.record.lock.duration.ms"),
    between("share.delivery.count.limit", "group.share.min.delivery.count.limit", "group.share.max.delivery.count.limit"),
    between("share.partition.max.record.locks", "group.share.min.partition.max.record.locks", "group.share.max.partition.max.record.locks"),
    Bounded { key: "streams.num.standby.replicas", min: None, max: "group.streams.max.standby.replicas" },
];

const HEARTBEATS: [(&str, &str); 3] = [
    ("consumer.heartbeat.interval.ms", "consumer.session.timeout.ms"),
    ("share.heartbeat.interval.ms", "share.session.timeout.ms"),
    ("streams.heartbeat.interval.ms", "streams.session.timeout.ms"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_a_word_or_a_duration() {
        for (text, ms) in [("P1DT12H", 129_600_000), ("pt1m0.25s", 60_250), ("PT0S", 0), ("P2D", 172_800_000)] {
            assert_eq!(ShareStart::parse(&format!("by_duration:{text}")), Some(ShareStart::Ago { ms }));
        }
        for text in ["", "P", "PT", "P1DT", "P1H", "PT1S1M", "-PT1S", "PT-1S", "PT1.5H", "PT1e3S", "P99999999999999999D"] {
            assert_eq!(ShareStart::parse(&format!("by_duration:{text}")), None, "{text}");
        }
    }

    #[test]
    fn every_bound_holds_for_groups_and_for_the_default() {
        let config = Config::default();
        for bounded in BOUNDED {
            let check = |value: i64| check_group(&config, &ConfigMap::from([(bounded.key.into(), value.to_string().into())])).is_ok();
            let (min, max) = bounded.range(&config).into_inner();
            assert_eq!([min - 1, min, max, max + 1].map(check), [bounded.min.is_none(), true, true, false], "{}", bounded.key);
            assert!(Config::with(&[&format!("{}={}", default_key(bounded.key), max + 1)]).is_err(), "{}", bounded.key);
        }
    }
}
