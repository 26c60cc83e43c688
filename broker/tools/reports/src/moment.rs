//! Parses and prints times and durations: `2026-11-22T10:00:00Z`, `1763805600000`, `-2h`, `30s`. The current time is an argument.

use std::time::Duration;

pub use coreline_text::dates::show_time;
use coreline_text::dates::{self, CalendarTime};
pub use coreline_text::figures::show_bytes;
use coreline_text::units::{self, DurationError};

const DAY_MS: i64 = 86_400_000;

/// Parses a duration with units, or in the form of Kafka's tools, `P1DT2H`. A number without a unit is in seconds.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let (_, unit) = units::quantity(text.strip_prefix("PT").unwrap_or(text));
    let implied = if unit.is_empty() { "s" } else { "" };
    units::duration(&format!("{text}{implied}")).map_err(|error| match error {
        DurationError::Malformed => format!("'{text}' is not a duration; use a number with ms, s, min, h, d or w, such as 30s or 1h30m"),
        DurationError::TooLong => format!("'{text}' is too long"),
    })
}

/// Parses a point in time into milliseconds since 1970: milliseconds (11 digits or more), seconds (fewer), a date, a date with time (UTC
/// without a zone, see [`zone_note`]), or a duration before now (`-2h`).
pub fn parse_time(text: &str, now_ms: i64) -> Result<i64, String> {
    let wrong = || {
        format!(
            "'{text}' is not a time; use 2026-11-22, 2026-11-22T10:00:00Z, '2026-11-22 10:00 local', milliseconds since 1970, or -2h for two \
             hours ago"
        )
    };
    if let Some(ago) = text.strip_prefix('-') {
        let ago = parse_duration(ago).map_err(|_| wrong())?;
        return Ok(now_ms - i64::try_from(ago.as_millis()).map_err(|_| wrong())?);
    }
    if text.bytes().all(|b| b.is_ascii_digit()) && !text.is_empty() {
        let number: i64 = text.parse().map_err(|_| wrong())?;
        return if text.len() >= 11 { Ok(number) } else { Ok(number * 1000) };
    }
    CalendarTime::parse(text).ok_or_else(wrong)?.unix_ms().map_err(|why| format!("'{text}' {why}"))
}

/// The same for a question about the past, in which a time of day without a date is the last such time. Says if it is read as UTC.
pub fn parse_past_time(text: &str, now_ms: i64) -> Result<i64, String> {
    let on_day = |days: i64| CalendarTime::parse(&format!("{}T{text}", dates::utc(now_ms + days * DAY_MS, "%F")?));
    let Some(today) = on_day(0) else {
        say_zone(text);
        return parse_time(text, now_ms);
    };
    // The date in another zone may be ahead, and so may a clock by a little.
    let at_ms = (-2..=1).filter_map(|days| on_day(days)?.unix_ms().ok()).filter(|ms| *ms <= now_ms + 60_000).max();
    let at_ms = at_ms.ok_or_else(|| format!("'{text}' {}", today.unix_ms().err().unwrap_or_else(|| "needs a date".to_owned())))?;
    if !today.has_zone() {
        crate::notes::note(format!("'{text}' is read as {}; use '{text} local' for local time", show_time(at_ms)));
    }
    Ok(at_ms)
}

/// The note for a time without a zone, alone or in a range of offsets (`@2026-11-22:end`).
pub fn zone_note(text: &str) -> Option<String> {
    let note = |part: &str| {
        // A colon may separate the time from the end of the range.
        let ends = std::iter::once(part.len()).chain(part.rmatch_indices(':').map(|(at, _)| at));
        let found = ends.filter_map(|end| CalendarTime::parse(&part[..end]).map(|time| (&part[..end], time.has_zone()))).next();
        let (time, _) = found.filter(|(_, has_zone)| !has_zone)?;
        Some(format!("'{time}' is read as UTC; use '{time} local' for local time, or append a zone such as Z or +01:00"))
    };
    text.split('@').find_map(note)
}

/// Prints that note to standard error.
pub fn say_zone(text: &str) {
    if let Some(note) = zone_note(text) {
        crate::notes::note(note);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        let now = 1_763_805_600_000;
        for (text, wanted) in [
            ("1763805600000", 1_763_805_600_000),
            ("1763805600", 1_763_805_600_000),
            ("0", 0),
            ("2025-11-22T10:00:00Z", 1_763_805_600_000),
            ("2025-11-22 10:00:00.25", 1_763_805_600_250),
            ("2025-11-22T11:30:00+01:30", 1_763_805_600_000),
            ("1970-01-02", 86_400_000),
            ("2025-11-22T04:30-0530", now),
            ("2025-11-22 10:00", now),
            ("2024-02-29", 1_709_164_800_000),
            ("-1h", now - 3_600_000),
        ] {
            assert_eq!(parse_time(text, now), Ok(wanted), "{text}");
        }
        for text in [
            "",
            "x",
            "2025-13-01",
            "2025-02-29",
            "2025-11-22T25:00:00Z",
            "2025-11-22T10:00:00x",
            "-5y",
            "2025-11-22T10:00:00.Z",
            "2025-1é-02",
        ] {
            assert!(parse_time(text, now).is_err(), "{text}");
        }
    }

    #[test]
    fn a_time_without_zone_is_spoken_of() {
        for (text, wanted) in [
            ("2025-11-22", Some("2025-11-22")),
            ("@2025-11-22T10:00:00", Some("2025-11-22T10:00:00")),
            ("@2025-11-22T10:00:00:end", Some("2025-11-22T10:00:00")),
            ("@2025-11-22T10:00Z:@2025-11-23 11:00", Some("2025-11-23 11:00")),
            ("@2025-11-22T10:00:00+01:00", None),
            ("@2025-11-22T10:00:00Z:end", None),
            ("@2025-11-22 10:00 local", None),
            ("@-2h", None),
            ("@1763805600000:42", None),
            ("earliest", None),
        ] {
            let note = zone_note(text);
            assert_eq!(note.is_some(), wanted.is_some(), "{text}: {note:?}");
            assert!(note.is_none_or(|note| note.contains(&format!("'{} local'", wanted.unwrap_or_default()))), "{text}");
        }
    }

    #[test]
    fn a_time_of_day_is_the_last_one() {
        let now = 1_763_805_600_000;
        for (text, minutes_ago) in [("09:30:00Z", 30), ("10:00", 0), ("10:30", 1_410), ("23:30+14:00", 30), ("-5m", 5)] {
            assert_eq!(parse_past_time(text, now), Ok(now - minutes_ago * 60_000), "{text}");
        }
        assert!(parse_past_time("25:00", now).is_err());
    }

    #[test]
    fn durations_are_read() {
        let millis = |text| parse_duration(text).map(|d| d.as_millis());
        assert_eq!((millis("30"), millis("1.5s"), millis("2m"), millis("250ms")), (Ok(30_000), Ok(1500), Ok(120_000), Ok(250)));
        assert_eq!((millis("PT1H30M"), millis("P1DT0.5S")), (Ok(5_400_000), Ok(86_400_500)));
        assert!(millis("P1M").is_err() && millis("PT1").is_ok());
        assert!(millis("x").is_err() && millis("3y").is_err() && millis("").is_err());
    }

    proptest! {
        #[test]
        fn a_time_that_is_written_reads_back(ms in -60_000_000_000_000i64..250_000_000_000_000) {
            prop_assert_eq!(parse_time(&show_time(ms), 0), Ok(ms));
        }
    }
}
