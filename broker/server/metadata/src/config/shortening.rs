//! `Shortening`: in what a topic keeps less after a change of settings, and whether the topic is protected from that. Pure.

use coreline_storage::cleaner::retention::Limits;
use serde::{Deserialize, Serialize};

use super::effective::topic_settings;
use super::tiering::{ENABLE_KEY, is_on};
use super::{Config, TopicSettings};
use crate::MetadataImage;

/// The setting of a topic that forbids its deletion, a trim, and a change of settings that deletes records.
pub(crate) const PROTECTION_KEY: &str = "delete.protection.enable";

/// Whether the topic has [`PROTECTION_KEY`].
pub fn is_protected(image: &MetadataImage, topic: &str) -> bool {
    is_on(image.topic_config(topic).and_then(|own| own.get(PROTECTION_KEY)).map(|value| &**value))
}

/// The advice in a refusal.
pub fn how_to_unprotect(topic: &str) -> String {
    format!("first run `coreline topic alter {topic} --unset {PROTECTION_KEY}`")
}

/// Has only the limits that are tighter than before, so records that are about to go anyway do not count against another change. It is
/// part of a message between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortening {
    retention_ms: Option<i64>,
    retention_bytes: Option<i64>,
    /// Compaction begins, or reaches younger records.
    pub compaction: Option<Compaction>,
    /// The tier is switched off.
    pub drops_tier: bool,
}

/// The records that compaction reaches only after the change, by their age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compaction {
    /// `min.compaction.lag.ms` afterwards.
    pub lag_ms: i64,
    /// The same before; `None` if the topic was not compacted.
    pub former_lag_ms: Option<i64>,
    /// The age at which the active segment is rolled, and so can be compacted.
    pub roll_ms: i64,
}

impl Shortening {
    /// `None` if the topic keeps no less than before.
    pub fn of(config: &Config, before: &MetadataImage, after: &MetadataImage, topic: &str) -> Option<Shortening> {
        let has_own_age = |image: &MetadataImage| image.topic_config(topic).is_some_and(|own| own.contains_key("retention.ms"));
        let (was, is) = (topic_settings(config, before, topic), topic_settings(config, after, topic));
        Shortening::between(&was, &is, has_own_age(after) && !has_own_age(before))
    }

    /// A first `retention.ms` of the topic's own counts whatever its value: records that were old when they arrived then age by their
    /// timestamps.
    fn between(was: &TopicSettings, is: &TopicSettings, gets_own_age: bool) -> Option<Shortening> {
        let tighter = |old: i64, new: i64| (is.is_deleted() && new >= 0 && (!was.is_deleted() || old < 0 || new < old)).then_some(new);
        let former_lag_ms = was.is_compacted().then_some(was.min_compaction_lag_ms);
        let compaction =
            Compaction { lag_ms: is.min_compaction_lag_ms, former_lag_ms, roll_ms: is.segment_ms.min(is.max_compaction_lag_ms) };
        let shortening = Shortening {
            retention_ms: tighter(if gets_own_age { -1 } else { was.retention_ms }, is.retention_ms),
            retention_bytes: tighter(was.retention_bytes, is.retention_bytes),
            compaction: Some(compaction).filter(|new| is.is_compacted() && new.lag_ms < former_lag_ms.unwrap_or(i64::MAX)),
            drops_tier: was.remote_storage_enable && !is.remote_storage_enable,
        };
        (shortening != Shortening::default()).then_some(shortening)
    }

    /// The tighter limits of retention.
    pub fn limits(&self) -> Limits {
        Limits { ms: self.retention_ms.unwrap_or(-1), bytes: self.retention_bytes.unwrap_or(-1) }
    }

    /// The settings that would delete, for a person.
    pub fn cause(&self) -> String {
        let causes = [
            self.retention_ms.map(|ms| format!("retention.ms={ms}")),
            self.retention_bytes.map(|bytes| format!("retention.bytes={bytes}")),
            self.compaction.map(|_| "compaction, which keeps only the last record of each key".to_owned()),
            self.drops_tier.then(|| format!("{ENABLE_KEY}=false")),
        ];
        Vec::from_iter(causes.into_iter().flatten()).join(" and ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ConfigMap, Overrides};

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
            ("remote.storage.enable=true", "", "remote.storage.enable=false"),
            ("remote.storage.enable=true", "remote.storage.enable=true local.retention.ms=1", ""),
        ] {
            let found = Shortening::between(&settings(was), &settings(is), false).map(|found| found.cause()).unwrap_or_default();
            assert_eq!(found.split(',').next(), Some(cause), "from '{was}' to '{is}'");
        }
    }
}
