//! Turns settings with a unit, such as `retention.ms=7d` or `segment.bytes=1 GiB`, into the plain numbers that brokers take. Pure.
//!
//! A setting's name tells its unit, so this also works with Kafka. Everything that the console shows beside a value is understood.

use coreline_text::units::{self, DurationError};

use crate::failure::Failure;

/// Parses `NAME=VALUE`. A value without a unit, or of a setting without one, stays as it is.
pub(crate) fn setting(text: &str) -> Result<(String, String), Failure> {
    let (name, value) = crate::key_value(text)?;
    let plain = plain(&name, value.trim()).map_err(|why| Failure::Usage(format!("{name}: {why}")))?;
    Ok((name, plain.unwrap_or(value)))
}

fn plain(name: &str, value: &str) -> Result<Option<String>, String> {
    if ["no limit", "unlimited", "infinite", "forever"].iter().any(|word| value.eq_ignore_ascii_case(word)) {
        return Ok(no_limit(name).map(|number| number.to_string()));
    }
    let own_ms = match name.rsplit('.').next() {
        Some("ms") => Some(1),
        Some("seconds") => Some(SECOND),
        Some("minutes") => Some(MINUTE),
        Some("hours") => Some(HOUR),
        _ => None,
    };
    let is_iso = own_ms.is_some() && value.starts_with(['P', 'p']);
    let has_unit = value.starts_with(|c: char| c.is_ascii_digit()) && value.parse::<f64>().is_err();
    if !is_iso && !has_unit {
        return Ok(None);
    }
    let is_rate = [".bytes.per.second", ".throttled.rate", "_byte_rate"].iter().any(|end| name.ends_with(end));
    let number = match own_ms {
        Some(own_ms) => time(value, own_ms)?,
        None if is_rate => size(value.strip_suffix("/s").unwrap_or(value))?,
        None if name.split('.').any(|word| word == "bytes") || name.ends_with(".buffer.size") => size(value)?,
        None => return Ok(None),
    };
    i64::try_from(number).map(|number| Some(number.to_string())).map_err(|_| format!("'{value}' is too large"))
}

/// Kafka has two numbers for it. Where it has none, the broker refuses the words.
fn no_limit(name: &str) -> Option<i64> {
    let name = name.strip_prefix("log.").unwrap_or(name);
    let is_longest = ["max.compaction.lag.ms", "flush.ms", "flush.interval.ms", "segment.ms", "roll.ms", "delete.retention.ms"]
        .iter()
        .any(|end| name.ends_with(end));
    match name {
        _ if name.starts_with("retention.") || name.starts_with("local.retention.") => Some(-1),
        _ if is_longest || name.starts_with("message.timestamp.") && name.ends_with(".ms") => Some(i64::MAX),
        _ => None,
    }
}

/// A duration in units of `own_ms`.
fn time(text: &str, own_ms: u128) -> Result<u128, String> {
    // The console groups the digits of days. Elsewhere a comma may be a decimal comma.
    let is_grouped = |days: &str| !days.starts_with('0') && days.trim_end().split(',').skip(1).all(|group| group.len() == 3);
    let plain = if text.strip_suffix("days").is_some_and(is_grouped) { text.replace(',', "") } else { text.to_owned() };
    let duration = units::duration(&plain).map_err(|error| match error {
        DurationError::Malformed => format!("'{text}' is not a time; use a number with ms, s, min, h, d or w, such as 7d or 1h30m"),
        DurationError::TooLong => format!("'{text}' is too large"),
    })?;
    match duration.as_nanos() % (own_ms * 1_000_000) {
        0 => Ok(duration.as_millis() / own_ms),
        _ => Err(format!("'{text}' is not a whole number in the unit of this setting")),
    }
}

fn size(text: &str) -> Result<u128, String> {
    let wrong =
        || format!("'{text}' is not a size; use a number with KiB, MiB, GiB, TiB (powers of 1024) or kB, MB, GB, TB, such as 1.5GiB");
    units::size(text).ok_or_else(wrong)
}

const SECOND: u128 = 1_000;
const MINUTE: u128 = 60 * SECOND;
const HOUR: u128 = 60 * MINUTE;

#[cfg(test)]
mod tests {
    use super::*;

    fn value(text: &str) -> Result<String, String> {
        setting(text).map(|(_, value)| value).map_err(|failure| failure.sentence().unwrap_or_default().to_owned())
    }

    #[test]
    fn units_become_the_unit_of_the_setting() {
        for (text, wanted) in [
            ("retention.ms=7d", "604800000"),
            ("retention.ms=7 days", "604800000"),
            ("retention.ms=1,000 days", "86400000000"),
            ("segment.ms=1h 30min", "5400000"),
            ("segment.ms=1.1s", "1100"),
            ("log.retention.hours=2w", "336"),
            ("segment.bytes=1.0 GiB", "1073741824"),
            ("retention.bytes=1.1KiB", "1126"),
            ("max.message.bytes=10MB", "10000000"),
            ("socket.request.max.bytes=64m", "67108864"),
            ("producer_byte_rate=1.0 MiB/s", "1048576"),
            ("retention.bytes=no limit", "-1"),
            ("log.cleaner.max.compaction.lag.ms=no limit", "9223372036854775807"),
        ] {
            assert_eq!(value(text).as_deref(), Ok(wanted), "{text}");
        }
    }

    #[test]
    fn other_values_reach_the_broker_unchanged() {
        for text in ["retention.ms=-1", "retention.ms=9223372036854775807", "retention.ms=", "a.ms=1e3", "match=7d", "x.bytes=no limit"] {
            assert_eq!(value(text).as_deref(), Ok(text.split_once('=').unwrap().1), "{text}");
        }
    }

    #[test]
    fn a_unit_that_is_wrong_or_ambiguous_is_refused() {
        for (text, words) in [
            ("retention.ms=1M", "retention.ms: '1M' is not a time"),
            ("retention.ms=1GiB", "not a time"),
            ("retention.ms=1,5 days", "not a time"),
            ("retention.ms=1h30", "not a time"),
            ("retention.ms=999999999999999w", "too large"),
            ("retention.bytes=7d", "not a size"),
            ("retention.bytes=1,500 GB", "not a size"),
            ("log.retention.hours=90min", "not a whole number"),
        ] {
            assert!(value(text).is_err_and(|why| why.contains(words)), "{text}: {:?}", value(text));
        }
    }
}
