//! Whether retention would delete a record as soon as a command has written it. Pure.
//!
//! That happens only in a topic with a `retention.ms` of its own. In all others, an old record counts its age from its arrival.

use crate::settings::Settings;

/// The default time between two rounds of retention.
const ROUND_MS: i64 = 300_000;

/// The timestamp below which the records of a topic have expired; `None` if none do.
pub fn expired_before_ms(settings: &Settings, now_ms: i64) -> Option<i64> {
    let deletes = settings.get("cleanup.policy").is_none_or(|policy| policy.contains("delete"));
    let retention_ms = settings.topic.get("retention.ms")?.trim().parse::<i64>().ok().filter(|ms| deletes && *ms >= 0)?;
    Some(now_ms.saturating_sub(retention_ms))
}

/// True if a log with so old a timestamp would lose records in the first round of retention after a restore.
pub(crate) fn is_lost_at_once(settings: &Settings, oldest_ms: i64, now_ms: i64) -> bool {
    expired_before_ms(settings, now_ms + ROUND_MS).is_some_and(|limit_ms| oldest_ms < limit_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_topics_own_retention_deletes_what_is_old_at_its_arrival() {
        let values = |text: &str| {
            text.split_whitespace()
                .filter_map(|pair| pair.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())))
                .collect()
        };
        for (own, of_brokers, expected) in [
            ("retention.ms=100", "", Some(900)),
            ("retention.ms=100 cleanup.policy=compact,delete", "cleanup.policy=compact", Some(900)),
            ("", "retention.ms=100", None),
            ("retention.ms=-1", "retention.ms=100", None),
            ("retention.ms=100", "cleanup.policy=compact", None),
        ] {
            let settings = Settings { topic: values(own), broker: values(of_brokers), ..Settings::default() };
            assert_eq!(expired_before_ms(&settings, 1_000), expected, "{own}; {of_brokers}");
        }
    }
}
