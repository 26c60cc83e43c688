//! Dates and times of the calendar as text, to and from milliseconds since 1970.

use jiff::SignedDuration;
use jiff::civil::{self, Date, DateTime, Time};
use jiff::fmt::strtime;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

/// Times are counted from here, because jiff's `Timestamp` ends before 9999-12-31, which records often have for "never".
const EPOCH: DateTime = civil::datetime(1970, 1, 1, 0, 0, 0, 0);

/// Formats a time in UTC with the directives of `strftime`; `None` beyond the year 9999.
pub fn utc(unix_ms: i64, format: &str) -> Option<String> {
    Some(EPOCH.checked_add(SignedDuration::from_millis(unix_ms)).ok()?.strftime(format).to_string())
}

/// The same in the form of RFC 3339: `2026-11-22T10:00:00.000Z`. A time outside the calendar's range is printed as a number.
pub fn show_time(unix_ms: i64) -> String {
    utc(unix_ms, "%FT%T%.3fZ").unwrap_or_else(|| unix_ms.to_string())
}

/// A date as somebody has written it, perhaps with a time and a zone: `2026-11-22`, `2026-11-22T10:00:00+01:00`, `2026-11-22 9:30 local`.
#[derive(Clone, Copy, Debug)]
pub struct CalendarTime {
    time: DateTime,
    zone: Option<Zone>,
}

#[derive(Clone, Copy, Debug)]
enum Zone {
    Fixed(Offset),
    Local,
}

impl CalendarTime {
    /// Parses part by part. jiff's parser of whole times takes `T10` and `+01:00:30`, whose colons are ambiguous in a range of offsets.
    pub fn parse(text: &str) -> Option<CalendarTime> {
        let (date, rest) = text.split_at_checked(10).filter(|(date, _)| date.bytes().all(|b| b.is_ascii_digit() || b == b'-'))?;
        let (rest, zone) = match (rest.strip_suffix("local"), rest.strip_suffix(['Z', 'z']), rest.rfind(['+', '-'])) {
            (Some(rest), _, _) => (rest.trim_end(), Some(Zone::Local)),
            (_, Some(rest), _) => (rest, Some(Zone::Fixed(Offset::UTC))),
            (_, _, Some(at)) if rest.len() - at <= "+01:00".len() => {
                let offset = ["%:z", "%z"].into_iter().find_map(|format| strtime::parse(format, &rest[at..]).ok()?.offset())?;
                (&rest[..at], Some(Zone::Fixed(offset)))
            }
            _ => (rest, None),
        };
        let time = match rest.strip_prefix(['T', 't', ' ']) {
            Some(time) => ["%H:%M:%S%.f", "%H:%M"].into_iter().find_map(|format| Time::strptime(format, time).ok())?,
            None => rest.is_empty().then_some(Time::MIN)?,
        };
        Some(CalendarTime { time: date.parse::<Date>().ok()?.to_datetime(time), zone })
    }

    /// Whether it names a zone. Without one it is in UTC.
    pub fn has_zone(self) -> bool {
        self.zone.is_some()
    }

    /// Milliseconds since 1970. The error follows the text of the time.
    pub fn unix_ms(self) -> Result<i64, String> {
        let offset = match self.zone {
            None => Offset::UTC,
            Some(Zone::Fixed(offset)) => offset,
            Some(Zone::Local) => match local_zone()?.to_ambiguous_timestamp(self.time).offset() {
                // When clocks are set back, a time occurs twice: take the first.
                AmbiguousOffset::Unambiguous { offset } | AmbiguousOffset::Fold { before: offset, .. } => offset,
                AmbiguousOffset::Gap { .. } => return Err("does not exist: clocks are set forward at that time".to_owned()),
            },
        };
        // The calendar has 20,000 years, so that fits.
        Ok(self.time.duration_since(EPOCH).as_millis() as i64 - i64::from(offset.seconds()) * 1_000)
    }
}

/// A host that names no zone at all, such as a bare container, is in UTC.
fn local_zone() -> Result<TimeZone, String> {
    let how = "set TZ to a name such as Europe/Berlin, or write the offset, such as +01:00";
    TimeZone::try_system().or_else(|_| match std::env::var_os("TZ").filter(|name| !name.is_empty()) {
        Some(name) => Err(format!("is a local time, but the zone TZ={} is not known here; {how}", name.display())),
        None if std::fs::symlink_metadata("/etc/localtime").is_ok() => {
            Err(format!("is a local time, but /etc/localtime is no zone; {how}"))
        }
        None => Ok(TimeZone::UTC),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unix_ms(text: &str) -> Option<i64> {
        CalendarTime::parse(text)?.unix_ms().ok()
    }

    #[test]
    fn a_local_time_is_in_the_zone_of_the_host() {
        let wanted = TimeZone::system().to_timestamp(civil::datetime(2025, 11, 22, 9, 30, 0, 0)).expect("a time");
        assert_eq!(unix_ms("2025-11-22 9:30 local"), Some(wanted.as_millisecond()));
    }

    #[test]
    fn the_calendar_ends_with_the_year_9999() {
        let last = unix_ms("9999-12-31T23:59:59.999Z").expect("a time");
        assert_eq!([0, last, last + 1].map(show_time), ["1970-01-01T00:00:00.000Z", "9999-12-31T23:59:59.999Z", "253402300800000"]);
    }

    #[test]
    fn a_colon_that_may_end_the_time_is_no_part_of_it() {
        assert_eq!(["2025-11-22T10", "2025-11-22T10:00+01:00:30", "2025-11-22T10:00+01"].map(unix_ms), [None; 3]);
        assert_eq!(unix_ms("1970-01-02+01:00"), Some(23 * 3_600_000));
    }
}
