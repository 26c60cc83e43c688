//! Durations and sizes with a unit, the same in settings, in options and in the load tester: `1m30s`, `PT5M`, `1.5 GiB`.
//!
//! A number without a unit is refused here, because each caller has its own meaning for it.

use std::time::Duration;

use jiff::{SignedDuration, Span, SpanRelativeTo};

/// Why a text is not a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DurationError {
    /// It has none of the forms, or has months or years, which vary in length.
    Malformed,
    /// Its milliseconds do not fit an `i64`.
    TooLong,
}

/// Parses a duration with units from `ns` to `w`, the largest first, or one in the form of ISO 8601. A day has 24 hours.
pub fn duration(text: &str) -> Result<Duration, DurationError> {
    let text = text.trim();
    // Outside ISO 8601, `M` is also a month or a million.
    let is_ambiguous = !text.starts_with(['P', 'p']) && text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M");
    // jiff would read `1,500ms` as 1.5 ms, and `1:30:00` where the colon separates the ends of a range.
    if is_ambiguous || text.contains([',', ':', '+', '-']) {
        return Err(DurationError::Malformed);
    }
    let text = if text.starts_with('.') { format!("0{text}") } else { text.to_owned() }.to_lowercase();
    // jiff takes a fraction of an hour, but none of a day or a week.
    let hours = |amount: &str| format!("{amount}h").parse::<SignedDuration>();
    let (parsed, factor) = match quantity(&text) {
        (amount, "d" | "day" | "days") => (hours(amount), 24),
        (amount, "w" | "week" | "weeks") => (hours(amount), 7 * 24),
        _ => (text.parse::<Span>().and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours())), 1),
    };
    let parsed = parsed.and_then(Duration::try_from).map_err(|_| DurationError::Malformed)?;
    parsed.checked_mul(factor).filter(|whole| i64::try_from(whole.as_millis()).is_ok()).ok_or(DurationError::TooLong)
}

/// Parses a size, and rounds it to whole bytes.
pub fn size(text: &str) -> Option<u128> {
    let (amount, unit) = quantity(text);
    let (_, unit_bytes) = SIZES.iter().find(|(names, _)| names.iter().any(|name| name.eq_ignore_ascii_case(unit)))?;
    let (whole, fraction) = amount.split_once('.').unwrap_or((amount, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let scale = 10u128.checked_pow(fraction.len().try_into().ok()?)?;
    Some(digits.checked_mul(*unit_bytes)?.checked_add(scale / 2)? / scale)
}

/// The digits and points with which a text begins, and the rest, without the spaces around them.
pub fn quantity(text: &str) -> (&str, &str) {
    let text = text.trim();
    let (amount, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    (amount, unit.trim_start())
}

const SIZES: &[(&[&str], u128)] = &[
    (&["b", "byte", "bytes"], 1),
    (&["k", "ki", "kib"], 1 << 10),
    (&["m", "mi", "mib"], 1 << 20),
    (&["g", "gi", "gib"], 1 << 30),
    (&["t", "ti", "tib"], 1 << 40),
    (&["pib"], 1 << 50),
    (&["kb"], 1_000),
    (&["mb"], 1_000_000),
    (&["gb"], 1_000_000_000),
    (&["tb"], 1_000_000_000_000),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_exact_or_refused() {
        for (text, ms) in [(".5s", 500), ("1.5 Days", 129_600_000), ("365.1d", 31_544_640_000), ("1w2d", 777_600_000), ("pt1m", 60_000)] {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in ["", "5", "d", "5M", "1h30M", "1,500ms", "1:30:00", "-5s", "+5s", "5s ago", "1mo", "P1M", "1y", "1.5d2h"] {
            assert_eq!(duration(text), Err(DurationError::Malformed), "{text}");
        }
        assert_eq!(duration("999999999999d"), Err(DurationError::TooLong));
    }

    #[test]
    fn a_size_is_rounded_or_refused() {
        assert_eq!(["1.1KiB", " .5 m ", "10MB"].map(size), [Some(1_126), Some(1 << 19), Some(10_000_000)]);
        assert_eq!(["", "5", "k", "1.2.3k", "1,500 GB", "1m 5k", "-1k"].map(size), [None; 7]);
        assert_eq!(size(&format!("{}PiB", "9".repeat(30))), None);
    }
}
