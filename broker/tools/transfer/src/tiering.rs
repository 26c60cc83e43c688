//! What becomes of a tiered topic on the target of a copy: whether it stays tiered, and how much of it lies on the target's disks.

use std::ops::Range;

use coreline_client::{ClientError, Cluster};

use crate::settings::{Defaults, Fitted, Settings, Values};

/// The topic's switch.
pub(crate) const ENABLE: &str = "remote.storage.enable";
/// How the names of all its settings of tiered storage begin.
const PREFIXES: [&str; 2] = ["remote.", "local.retention."];
/// A local limit with this value is the total one.
const AS_TOTAL: i64 = -2;

/// Whether a value of a switch is on.
pub(crate) fn is_on(value: Option<&str>) -> bool {
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// As [`Defaults::for_target`]. With `keeps_local`, a tiered topic loses the settings of tiered storage.
pub(crate) fn fit(defaults: &mut Defaults, target: &mut Cluster, settings: &Settings, keeps_local: bool) -> Result<Fitted, ClientError> {
    if !settings.is_tiered() {
        return defaults.for_target(target, settings);
    }
    let mut wanted = settings.clone();
    if keeps_local {
        for values in [&mut wanted.topic, &mut wanted.broker, &mut wanted.default] {
            values.retain(|name, _| !PREFIXES.iter().any(|prefix| name.starts_with(prefix)));
        }
    }
    let mut fitted = defaults.for_target(target, &wanted)?;
    if !fitted.is_tiered() {
        // With it, a copy that is tiered already would lose its tier, only because the target has refused the switch this once.
        fitted.values.remove("remote.log.delete.on.disable");
    }
    Ok(fitted)
}

/// Why a topic is not copied: the target would keep all of it on its disks, and nobody has asked for that. A tiered topic of Kafka gets
/// only a warning, since scripts that move one to a cluster without a store must go on working.
pub(crate) fn obstacle(name: &str, settings: &Settings, fitted: &Fitted) -> Option<String> {
    let refused = fitted.unsupported.iter().find(|what| what.starts_with(ENABLE));
    let refused = refused.filter(|_| settings.is_tiered() && settings.is_of_coreline())?;
    Some(format!("topic '{name}' is tiered, and this cluster refuses {refused}; --keep-local keeps all its records on the nodes' disks"))
}

/// About how many of a log's `bytes` stay on each replica's disk under these effective settings. `ages` are the timestamps of its oldest
/// and newest records, and the others are taken to lie evenly between them.
pub(crate) fn local_bytes(effective: &Values, bytes: u64, ages: Range<i64>, now_ms: i64) -> u64 {
    let text = |name: &str| effective.get(name).map(String::as_str);
    if !is_on(text(ENABLE)) || is_on(text("remote.log.copy.disable")) {
        return bytes;
    }
    let number = |name: &str| text(name)?.trim().parse::<i64>().ok();
    let limit = |unit: &str| {
        let local = number(&format!("local.retention.{unit}")).filter(|limit| *limit != AS_TOTAL);
        local.or_else(|| number(&format!("retention.{unit}"))).filter(|limit| *limit >= 0)
    };
    let by_size = limit("bytes").map(i64::unsigned_abs);
    let by_age = limit("ms").filter(|_| ages.start <= ages.end).map(|ms| {
        let young_ms = ages.end.saturating_sub(now_ms.saturating_sub(ms));
        let share = young_ms as f64 / ages.end.saturating_sub(ages.start).max(1) as f64;
        (bytes as f64 * share.clamp(0.0, 1.0)) as u64
    });
    // Only whole segments are removed, and never the active one.
    let segments = number("segment.bytes").map_or(bytes, |size| size.unsigned_abs().saturating_mul(2));
    by_size.into_iter().chain(by_age).min().map_or(bytes, |kept| kept.saturating_add(segments).min(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> Values {
        text.split_whitespace().map(|pair| pair.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).unwrap()).collect()
    }

    #[test]
    fn only_what_local_retention_keeps_needs_disk_space() {
        for (settings, expected) in [
            ("", 1000),
            ("local.retention.bytes=100", 120),
            ("local.retention.bytes=-2 retention.bytes=300", 320),
            ("local.retention.ms=150", 520),
            ("local.retention.ms=150 local.retention.bytes=100", 120),
            ("local.retention.ms=50", 20),
            ("local.retention.ms=-2 retention.ms=-1", 1000),
            ("local.retention.ms=9999", 1000),
            ("local.retention.bytes=100 remote.storage.enable=false", 1000),
            ("retention.bytes=100 remote.log.copy.disable=true", 1000),
        ] {
            let effective = values(&format!("remote.storage.enable=true segment.bytes=10 {settings}"));
            assert_eq!(local_bytes(&effective, 1000, 0..100, 200), expected, "{settings}");
        }
    }

    #[test]
    fn a_target_without_a_store_stops_only_a_topic_of_coreline() {
        let fitted = Fitted { unsupported: vec![format!("{ENABLE}=true (it needs a store)")], ..Fitted::default() };
        let of_kafka = Settings { topic: values("remote.storage.enable=true"), ..Settings::default() };
        let of_coreline = Settings { default: values("durability.class=durable"), ..of_kafka.clone() };
        assert_eq!(obstacle("t", &of_kafka, &fitted), None);
        assert!(obstacle("t", &of_coreline, &fitted).unwrap().contains("--keep-local"));
        assert_eq!(obstacle("t", &of_coreline, &Fitted::default()), None);
    }
}
