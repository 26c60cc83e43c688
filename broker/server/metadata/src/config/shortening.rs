//! `Shortening`: in what a topic keeps less after a change of settings, and whether the topic is protected from that. Pure.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use coreline_storage::cleaner::retention::Limits;
use serde::{Deserialize, Serialize};

use super::effective::topic_settings;
use super::tiering::{ENABLE_KEY, is_on};
use super::{Config, ConfigMap, Overrides, TopicSettings, keeping};
use crate::MetadataImage;

/// The setting of a topic that forbids its deletion, a trim, and a change of settings that lets records go sooner.
pub const PROTECTION_KEY: &str = "delete.protection.enable";

/// Whether the topic has [`PROTECTION_KEY`].
pub fn is_protected(image: &MetadataImage, topic: &str) -> bool {
    is_on(image.topic_config(topic).and_then(|own| own.get(PROTECTION_KEY)).map(|value| &**value))
}

/// Whether a change of settings must not shorten the topic. A copy deletes nothing by itself, and has to follow its source.
pub fn is_guarded(image: &MetadataImage, topic: &str) -> bool {
    let is_shrunk = |id| image.shrink_of(id).is_some_and(|(old, _)| old == id);
    is_protected(image, topic) && image.topic_id(topic).is_some_and(|id| image.closure(id).is_none() || is_shrunk(id))
}

/// The advice in a refusal.
pub fn how_to_unprotect(topic: &str) -> String {
    format!("first run `coreline topic alter {topic} --unset {PROTECTION_KEY}`")
}

/// The same with what else helps against the refusal of a change of the brokers' settings.
pub fn advice(topic: &str, is_of_brokers: bool) -> String {
    let or = if is_of_brokers { ", or give it a value of its own" } else { "" };
    format!("That topic is protected: {}{or}", how_to_unprotect(topic))
}

/// A topic's settings on another node, which has these values of [`keeping::PACE_KEYS`]. All else that decides is the cluster's.
fn with_pace(here: &TopicSettings, topic: Option<&ConfigMap>, pace: &ConfigMap) -> TopicSettings {
    static BUILT_IN: LazyLock<Config> = LazyLock::new(Config::default);
    let TopicSettings { segment_ms, segment_jitter_ms, segment_bytes, segment_index_bytes, min_cleanable_dirty_ratio, .. } =
        BUILT_IN.topic_settings(&Overrides { topic, broker: Some(pace), ..Overrides::default() });
    TopicSettings { segment_ms, segment_jitter_ms, segment_bytes, segment_index_bytes, min_cleanable_dirty_ratio, ..here.clone() }
}

/// Has only the limits that are tighter than before, so records that are about to go anyway do not count against another change. It is
/// part of a message between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortening {
    retention_ms: Option<i64>,
    retention_bytes: Option<i64>,
    /// From when a record's age counts afterwards.
    pub ageing: Ageing,
    /// Compaction begins, reaches younger records, or comes sooner.
    pub compaction: Option<Compaction>,
    /// The tier is switched off.
    pub drops_tier: bool,
    /// A segment that is larger than `retention.bytes` stays only until it is rolled: that size, and the age at which it is.
    pub oversize: Option<(i64, i64)>,
    /// The place in [`HASTENERS`] of a setting that lets records go sooner within the same limits.
    hastener: Option<u8>,
}

/// From when the age of a record counts that came late.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ageing {
    /// The topic inherits its `retention.ms`.
    #[default]
    FromArrival,
    /// It has its own.
    FromTimestamp,
    /// It gets its own, which is no shorter. So only records that came late go sooner.
    NewlyFromTimestamp,
}

/// The records that compaction reaches after the change, by their age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compaction {
    /// `min.compaction.lag.ms` afterwards.
    pub lag_ms: i64,
    /// The same before; `None` if the topic was not compacted.
    pub former_lag_ms: Option<i64>,
}

/// Which way of removing records a setting bears on.
#[derive(Clone, Copy, PartialEq)]
enum Removal {
    Compaction,
    /// Both take only whole segments that are closed.
    Any,
    /// Whatever goes by the timestamps.
    ByAge,
}

/// A setting, and a measure of it that falls when records go sooner.
type Hastener = (&'static str, Removal, fn(&TopicSettings) -> i64);

/// Nodes name them to each other by their places, so new ones go at the end.
const HASTENERS: [Hastener; 8] = [
    ("max.compaction.lag.ms", Removal::Compaction, |topic| topic.max_compaction_lag_ms),
    ("min.cleanable.dirty.ratio", Removal::Compaction, |topic| (topic.min_cleanable_dirty_ratio * 1e6).round() as i64),
    ("delete.retention.ms", Removal::Compaction, |topic| topic.delete_retention_ms),
    ("segment.ms", Removal::Any, |topic| topic.segment_ms),
    ("segment.jitter.ms", Removal::Any, |topic| -topic.segment_jitter_ms),
    ("segment.bytes", Removal::Any, |topic| topic.internal_segment_bytes.unwrap_or(topic.segment_bytes).into()),
    ("segment.index.bytes", Removal::Any, |topic| topic.segment_index_bytes.into()),
    ("message.timestamp.type", Removal::ByAge, |topic| topic.is_log_append_time().into()),
];

impl Shortening {
    /// `None` if the topic keeps no less than before, on any node.
    pub fn of(config: &Config, before: &MetadataImage, after: &MetadataImage, topic: &str) -> Option<Shortening> {
        let has_own_age = |image: &MetadataImage| image.topic_config(topic).is_some_and(|own| own.contains_key("retention.ms"));
        let (was, is) = (topic_settings(config, before, topic), topic_settings(config, after, topic));
        let ages = (has_own_age(before), has_own_age(after));
        let here = Shortening::between(&was, &is, ages);
        if here.is_some_and(|here| here.hastens()) {
            return here;
        }
        let paces = |id| [before, after].map(|image| keeping::pace_of(image, id));
        let mut others = BTreeSet::from_iter(before.brokers().map(|node| paces(node.id)));
        others.remove(&paces(config.broker_id()));
        let [had, has] = [before, after].map(|image| image.topic_config(topic).map(AsRef::as_ref));
        let there = |[old, new]: &[ConfigMap; 2]| Shortening::between(&with_pace(&was, had, old), &with_pace(&is, has, new), ages);
        others.iter().filter(|_| before.is_cluster()).filter_map(there).find(Shortening::hastens).or(here)
    }

    /// A first `retention.ms` of the topic's own counts whatever its value: records that were old when they arrived then age by their
    /// timestamps.
    fn between(was: &TopicSettings, is: &TopicSettings, (had_own_age, has_own_age): (bool, bool)) -> Option<Shortening> {
        let limit = |value: i64| (is.is_deleted() && value >= 0).then_some(value);
        let tighter = |old: i64, new: i64| limit(new).filter(|_| !was.is_deleted() || old < 0 || new < old);
        let (age, size) = (limit(is.retention_ms), limit(is.retention_bytes));
        let (ageing, retention_ms) = match tighter(was.retention_ms, is.retention_ms) {
            None if has_own_age && !had_own_age && age.is_some() => (Ageing::NewlyFromTimestamp, age),
            tighter => (if has_own_age { Ageing::FromTimestamp } else { Ageing::FromArrival }, tighter),
        };
        let applies = |removal: Removal| match removal {
            Removal::Compaction => is.is_compacted(),
            Removal::Any => is.is_compacted() || age.or(size).is_some(),
            Removal::ByAge => age.is_some() || is.is_compacted() && is.min_compaction_lag_ms > 0,
        };
        let hastener = (0..).zip(HASTENERS).find(|(_, (_, removal, measure))| applies(*removal) && measure(is) < measure(was));
        let hastener = hastener.map(|(place, _)| place);
        let compaction =
            Compaction { lag_ms: is.min_compaction_lag_ms, former_lag_ms: was.is_compacted().then_some(was.min_compaction_lag_ms) };
        let retention_bytes = tighter(was.retention_bytes, is.retention_bytes);
        let shortening = Shortening {
            retention_ms,
            retention_bytes,
            ageing,
            compaction: Some(compaction).filter(|new| is.is_compacted() && (new.reaches_further() || hastener.is_some())),
            drops_tier: was.remote_storage_enable && !is.remote_storage_enable,
            oversize: size.filter(|_| retention_bytes.is_some() || hastener.is_some()).map(|bytes| (bytes, is.segment_ms)),
            hastener,
        };
        (shortening.tightens_limits() || hastener.is_some()).then_some(shortening)
    }

    /// False if records only go sooner that the topic had given up before.
    pub fn tightens_limits(&self) -> bool {
        self.limits() != Limits::NONE || self.drops_tier || self.compaction.is_some_and(Compaction::reaches_further)
    }

    /// Whether a setting lets records go sooner within the same limits.
    pub fn hastens(&self) -> bool {
        self.hastener.is_some()
    }

    /// Whether any record may go sooner, also one that is yet to be written. Otherwise only those do that came late.
    pub fn concerns_all(&self) -> bool {
        let rest = Shortening { retention_ms: None, ..*self };
        self.ageing != Ageing::NewlyFromTimestamp || rest.tightens_limits() || self.hastens()
    }

    /// The tighter limits of retention.
    pub fn limits(&self) -> Limits {
        Limits { ms: self.retention_ms.unwrap_or(-1), bytes: self.retention_bytes.unwrap_or(-1) }
    }

    /// The settings that would delete, for a person.
    pub fn cause(&self) -> String {
        let late = if self.ageing == Ageing::NewlyFromTimestamp { ", which ages records that came late by their timestamps" } else { "" };
        let causes = [
            self.retention_ms.map(|ms| format!("retention.ms={ms}{late}")),
            self.retention_bytes.map(|bytes| format!("retention.bytes={bytes}")),
            self.compaction
                .filter(|new| new.reaches_further())
                .map(|_| "compaction, which keeps only the last record of each key".to_owned()),
            self.drops_tier.then(|| format!("{ENABLE_KEY}=false")),
            self.hastener.and_then(|place| HASTENERS.get(usize::from(place))).map(|(name, ..)| format!("the new {name}")),
        ];
        Vec::from_iter(causes.into_iter().flatten()).join(" and ")
    }
}

impl Compaction {
    /// Whether it begins, or reaches younger records than before.
    fn reaches_further(self) -> bool {
        self.former_lag_ms.is_none_or(|former_ms| self.lag_ms < former_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_limits_that_become_tighter_count() {
        let settings = |text: &str| {
            let own: ConfigMap = text.split(' ').filter_map(|pair| pair.split_once('=')).map(|(k, v)| (k.into(), v.into())).collect();
            Config::default().topic_settings(&Overrides { topic: Some(&own), ..Overrides::default() })
        };
        for (was, is, cause) in [
            ("retention.ms=9", "retention.ms=8", "retention.ms=8"),
            ("retention.ms=9", "retention.ms=10", ""),
            ("retention.ms=9", "retention.ms=-1 max.message.bytes=99 segment.ms=1", ""),
            ("retention.ms=-1", "", "retention.ms=604800000"),
            ("retention.ms=9", "retention.ms=9 retention.bytes=0", "retention.bytes=0"),
            ("cleanup.policy=compact", "cleanup.policy=compact,delete", "retention.ms=604800000"),
            ("cleanup.policy=compact", "cleanup.policy=compact retention.ms=1", ""),
            ("cleanup.policy=compact,delete", "cleanup.policy=compact", ""),
            ("", "cleanup.policy=compact", "compaction"),
            ("cleanup.policy=compact min.compaction.lag.ms=5", "cleanup.policy=compact", "compaction"),
            ("", "segment.ms=1", "the new segment.ms"),
            ("", "segment.jitter.ms=1", "the new segment.jitter.ms"),
            ("retention.ms=-1 retention.bytes=9", "retention.ms=-1 retention.bytes=9 segment.bytes=2000000", "the new segment.bytes"),
            ("", "segment.bytes=2000000000 max.compaction.lag.ms=1 delete.retention.ms=0", ""),
            ("cleanup.policy=compact", "cleanup.policy=compact max.compaction.lag.ms=1000", "the new max.compaction.lag.ms"),
            ("cleanup.policy=compact", "cleanup.policy=compact min.cleanable.dirty.ratio=0.4", "the new min.cleanable.dirty.ratio"),
            ("cleanup.policy=compact", "cleanup.policy=compact delete.retention.ms=0", "the new delete.retention.ms"),
            ("message.timestamp.type=LogAppendTime", "", "the new message.timestamp.type"),
            ("", "message.timestamp.type=LogAppendTime", ""),
            ("remote.storage.enable=true", "", "remote.storage.enable=false"),
            ("remote.storage.enable=true", "remote.storage.enable=true local.retention.ms=1", ""),
        ] {
            let found = Shortening::between(&settings(was), &settings(is), (true, true)).map(|found| found.cause()).unwrap_or_default();
            assert_eq!(found.split(',').next(), Some(cause), "from '{was}' to '{is}'");
        }
    }
}
