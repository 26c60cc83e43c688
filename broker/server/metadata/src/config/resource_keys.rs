//! The settings of groups and of client metrics subscriptions (KIP-714), declared once, with Kafka's checks beyond types and bounds.
//!
//! Names, defaults, messages and error codes match Apache Kafka 4.3.1. Values are records of the metadata log and take effect immediately.
//! Callers: `alter`, `describe`, the group coordinator and telemetry.

use coreline_wire::error_code::ErrorCode;
use regex::bytes::{Regex, RegexBuilder};

use super::ConfigMap;
use super::alter::AlterError;
pub use super::group::{ShareStart, check_group};
use super::group::{check_dead_letter_topic, check_share_start};
use super::key::{Spec, Unit, settings};

settings! {
    /// The effective settings of one group.
    pub struct GroupSettings from GROUP_KEYS {
        /// Heartbeat interval of the group's members, for consumer groups (KIP-848).
        consumer_heartbeat_interval_ms: i32 = "consumer.heartbeat.interval.ms" =>
            Spec::new("5000").at_least(1).unit(Unit::Ms).dynamic().synonym("group.consumer.heartbeat.interval.ms");
        /// A member of a consumer group (KIP-848) that sends no heartbeat for this long is removed.
        consumer_session_timeout_ms: i32 = "consumer.session.timeout.ms" =>
            Spec::new("45000").at_least(1).unit(Unit::Ms).dynamic().synonym("group.consumer.session.timeout.ms");
        /// A large consumer group assigns further changes together, once it has had none for this long.
        consumer_assignment_interval_ms: i32 = "consumer.assignment.interval.ms" =>
            Spec::new("1000").range(0, 15_000).unit(Unit::Ms).dynamic().synonym("group.consumer.assignment.interval.ms");
        /// Heartbeat interval in a share group.
        share_heartbeat_interval_ms: i32 = "share.heartbeat.interval.ms" =>
            Spec::new("5000").at_least(1).unit(Unit::Ms).dynamic().synonym("group.share.heartbeat.interval.ms");
        /// A share group removes a member that is silent for this long.
        share_session_timeout_ms: i32 = "share.session.timeout.ms" =>
            Spec::new("45000").at_least(1).unit(Unit::Ms).dynamic().synonym("group.share.session.timeout.ms");
        /// A large share group assigns further changes together, once it has had none for this long.
        share_assignment_interval_ms: i32 = "share.assignment.interval.ms" =>
            Spec::new("1000").range(0, 15_000).unit(Unit::Ms).dynamic().synonym("group.share.assignment.interval.ms");
        /// Where a share group starts in a topic that is new to it: `latest`, `earliest`, or a time ago, such as `by_duration:P1DT12H`.
        share_auto_offset_reset: String = "share.auto.offset.reset" => Spec::new("latest").check(check_share_start).dynamic();
        /// Whether a share group gets records of open and aborted transactions.
        share_isolation_level: String = "share.isolation.level" =>
            Spec::new("read_committed").one_of(&["read_committed", "read_uncommitted"]).dynamic();
        /// A record that is not acknowledged for this long is delivered again.
        share_record_lock_duration_ms: i32 = "share.record.lock.duration.ms" =>
            Spec::new("30000").at_least(1000).unit(Unit::Ms).dynamic().synonym("group.share.record.lock.duration.ms");
        /// Most deliveries of a record to a share group.
        share_delivery_count_limit: i32 = "share.delivery.count.limit" =>
            Spec::new("5").at_least(2).dynamic().synonym("group.share.delivery.count.limit");
        /// Most records in flight per share group and partition.
        share_partition_max_record_locks: i32 = "share.partition.max.record.locks" =>
            Spec::new("2000").at_least(100).dynamic().synonym("group.share.partition.max.record.locks");
        /// Whether consumers may renew their locks.
        share_renew_acknowledge_enable: bool = "share.renew.acknowledge.enable" => Spec::new("true").dynamic();
        /// Topic for the records that a share group rejects or gives up on; empty for none.
        errors_deadletterqueue_topic_name: String = "errors.deadletterqueue.topic.name" =>
            Spec::new("").check(check_dead_letter_topic).dynamic();
        /// Whether a dead letter has the key and value of its record.
        errors_deadletterqueue_copy_record_enable: bool = "errors.deadletterqueue.copy.record.enable" => Spec::new("false").dynamic();
        /// Heartbeat interval in a streams group.
        streams_heartbeat_interval_ms: i32 = "streams.heartbeat.interval.ms" =>
            Spec::new("5000").at_least(1).unit(Unit::Ms).dynamic().synonym("group.streams.heartbeat.interval.ms");
        /// A streams group removes a member that is silent for this long.
        streams_session_timeout_ms: i32 = "streams.session.timeout.ms" =>
            Spec::new("45000").at_least(1).unit(Unit::Ms).dynamic().synonym("group.streams.session.timeout.ms");
        /// A large streams group assigns further changes together, once it has had none for this long.
        streams_assignment_interval_ms: i32 = "streams.assignment.interval.ms" =>
            Spec::new("1000").range(0, 15_000).unit(Unit::Ms).dynamic().synonym("group.streams.assignment.interval.ms");
        /// How long an empty streams group waits for more members.
        streams_initial_rebalance_delay_ms: i32 = "streams.initial.rebalance.delay.ms" =>
            Spec::new("3000").at_least(0).unit(Unit::Ms).dynamic().synonym("group.streams.initial.rebalance.delay.ms");
        /// Standby copies of each task with state.
        streams_num_standby_replicas: i32 = "streams.num.standby.replicas" =>
            Spec::new("0").at_least(0).dynamic().synonym("group.streams.num.standby.replicas");
        /// Client tags in which the copies of a task should differ.
        streams_rack_aware_assignment_tags: Vec<String> = "streams.rack.aware.assignment.tags" =>
            Spec::new("").dynamic().synonym("group.streams.rack.aware.assignment.tags");
        /// Accepted, has no effect: there is one assignor.
        streams_assignor_name: String = "streams.assignor.name" => Spec::new("sticky").one_of(&["sticky"]).dynamic();
    }
}

settings! {
    /// The settings of one client metrics subscription.
    pub struct ClientMetricsSettings from CLIENT_METRICS_KEYS {
        /// How often a subscribed client pushes its metrics.
        interval_ms: i32 = "interval.ms" => Spec::new("300000").unit(Unit::Ms).dynamic();
        /// Which clients are subscribed: patterns `attribute=expression`, all of which must match; an empty list subscribes every client.
        match_patterns: Vec<String> = "match" => Spec::new("").dynamic();
        /// Prefixes of the metrics that clients push; `*` for all metrics.
        metrics: Vec<String> = "metrics" => Spec::new("").dynamic();
    }
}

/// Client attributes that a pattern of `match` can name.
pub(crate) const MATCH_ATTRIBUTES: &[&str] =
    &["client_instance_id", "client_id", "client_software_name", "client_software_version", "client_source_address", "client_source_port"];
/// Bounds of `interval.ms`.
const INTERVAL_MS: std::ops::RangeInclusive<i64> = 100..=3_600_000;
/// Longest expression of a pattern and its largest compiled form, in bytes: each expression is matched against every client.
const EXPRESSION_BYTES_MAX: usize = 1024;
const EXPRESSION_SIZE_MAX: usize = 1 << 20;

impl ClientMetricsSettings {
    /// The settings of a subscription with these overrides; invalid values are treated as unset.
    pub fn of(overrides: &ConfigMap) -> ClientMetricsSettings {
        let value = |key: &super::Key| overrides.get(key.name).and_then(|text| key.parse(text).ok()).unwrap_or_else(|| key.default_value());
        ClientMetricsSettings::from_values(&CLIENT_METRICS_KEYS.iter().map(value).collect::<Vec<_>>())
    }
}

/// Attribute and expression of a `match` pattern; `None` if it is invalid.
pub fn match_pattern(pattern: &str) -> Option<(&'static str, Regex)> {
    // Exactly one `=`, followed by an expression.
    let (attribute, expression) = pattern.trim_end_matches('=').split_once('=').filter(|(_, expression)| !expression.contains('='))?;
    let attribute = MATCH_ATTRIBUTES.iter().find(|known| **known == attribute.trim())?;
    let expression = expression.trim();
    if expression.len() > EXPRESSION_BYTES_MAX {
        return None;
    }
    // Kafka matches the expression against the whole value.
    let whole = format!("^(?:{expression})$");
    Some((attribute, RegexBuilder::new(&whole).unicode(false).size_limit(EXPRESSION_SIZE_MAX).build().ok()?))
}

/// Checks all settings of a subscription together.
pub(crate) fn check_client_metrics(set: &ConfigMap) -> Result<(), AlterError> {
    if let Some(interval) = set.get("interval.ms").and_then(|text| text.parse::<i64>().ok())
        && !INTERVAL_MS.contains(&interval)
    {
        let message = format!("interval.ms takes 100 to 3600000, not {interval}");
        return Err(AlterError::new(ErrorCode::InvalidRequest, message));
    }
    let patterns = set.get("match").map(|text| super::value::parse_list(text)).unwrap_or_default();
    match patterns.iter().find(|pattern| match_pattern(pattern).is_none()) {
        Some(pattern) => {
            Err(AlterError::new(ErrorCode::InvalidConfig, format!("'{pattern}' is not of the form CLIENT_ATTRIBUTE=EXPRESSION")))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    fn map(pairs: &[(&str, &str)]) -> ConfigMap {
        pairs.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect()
    }

    #[test]
    fn patterns_name_an_attribute_and_an_expression() {
        for (pattern, fine) in [
            ("client_id=a.*", true),
            ("client_software_version = 1\\.[0-9]+", true),
            ("client_source_port=", false),
            ("client_id=a=b", false),
            ("x=y", false),
            ("client_id", false),
            ("client_id=(", false),
            ("", false),
        ] {
            assert_eq!(match_pattern(pattern).is_some(), fine, "{pattern:?}");
        }
        let (attribute, expression) = match_pattern("client_id=a|bc").expect("a pattern");
        assert_eq!(attribute, "client_id");
        assert!(expression.is_match(b"a") && expression.is_match(b"bc") && !expression.is_match(b"abc"), "the whole value matches");
        assert!(match_pattern(&format!("client_id={}", "a".repeat(2000))).is_none());
        assert!(match_pattern("client_id=(a{1000}){1000}").is_none(), "an expression has a bound in its compiled form");
    }

    #[test]
    fn subscriptions_are_checked_in_kafkas_words() {
        let check = |pairs: &[(&str, &str)]| check_client_metrics(&map(pairs)).map_err(|e| (e.code, e.message));
        assert_eq!(check(&[("interval.ms", "100"), ("match", "client_id=a,client_id=b"), ("metrics", "")]), Ok(()));
        let words = |n: &str| format!("interval.ms takes 100 to 3600000, not {n}");
        for interval in ["99", "3600001"] {
            assert_eq!(check(&[("interval.ms", interval)]), Err((ErrorCode::InvalidRequest, words(interval))));
        }
        let pattern = Err((ErrorCode::InvalidConfig, "'x' is not of the form CLIENT_ATTRIBUTE=EXPRESSION".to_string()));
        assert_eq!(check(&[("match", "client_id=a,x")]), pattern);
    }

    #[test]
    fn a_subscription_has_defaults() {
        let settings = ClientMetricsSettings::of(&map(&[("metrics", "a.,b.")]));
        assert_eq!((settings.interval_ms, settings.metrics.len(), settings.match_patterns.len()), (300_000, 2, 0));
    }

    #[test]
    fn a_group_keeps_to_the_brokers_bounds() {
        let config = Config::default();
        let check = |name: &str, value: &str| check_group(&config, &map(&[(name, value)])).map_err(|e| e.message);
        assert_eq!(check("consumer.session.timeout.ms", "45000"), Ok(()));
        for (name, value, words) in [
            ("consumer.session.timeout.ms", "1", "greater than or equal to group.consumer.min.session.timeout.ms"),
            ("consumer.session.timeout.ms", "60001", "at most group.consumer.max.session.timeout.ms"),
            ("consumer.heartbeat.interval.ms", "1", "greater than or equal to group.consumer.min.heartbeat.interval.ms"),
            ("consumer.heartbeat.interval.ms", "15001", "at most group.consumer.max.heartbeat.interval.ms"),
        ] {
            assert_eq!(check(name, value), Err(format!("{name} must be {words}")));
        }
    }
}
