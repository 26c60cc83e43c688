//! Quantities with units: `12s`, `1m30s`, `500 ms`, `64KiB`, `10k/s`; a number alone has the default unit. Pure.

use std::ops::RangeInclusive;

use coreline_text::units::{duration, quantity, size};

/// The unit of a number without one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Times, in seconds.
    Seconds,
    /// Times, in milliseconds.
    Millis,
    /// Times, in microseconds.
    Micros,
    /// Sizes, in bytes.
    Bytes,
    /// Records per second.
    Rate,
}

impl Unit {
    /// The unit at the end of a scenario key's name.
    pub fn of_key(key: &str) -> Option<Unit> {
        let name = key.rsplit('.').next().unwrap_or(key);
        match name.rsplit('_').next()? {
            "s" => Some(Unit::Seconds),
            "ms" => Some(Unit::Millis),
            "us" => Some(Unit::Micros),
            "bytes" => Some(Unit::Bytes),
            _ => None,
        }
    }

    fn wanted(self) -> &'static str {
        match self {
            Unit::Seconds => "a time: a number of seconds, or with a unit such as 500ms, 12s, 1m30s or 2h",
            Unit::Millis => "a time: a number of milliseconds, or with a unit such as 500ms, 12s or 1m",
            Unit::Micros => "a time: a number of microseconds, or with a unit such as 50us or 1ms",
            Unit::Bytes => "a size: a number of bytes, or with a unit such as 64k, 512MiB (powers of 1024) or 10MB (of 1000)",
            Unit::Rate => "a rate: records per second, such as 5000, 10k or 1.5M/s",
        }
    }

    /// Parses a quantity and returns it in this unit. The error names the allowed forms.
    pub fn parse(self, text: &str) -> Result<f64, String> {
        let refuse = || {
            let comma = if text.contains(',') { " (commas are not allowed; use a point for decimals)" } else { "" };
            format!("`{text}` is not {}{comma}", self.wanted())
        };
        let plain = text.replace('_', "");
        let (amount, unit) = quantity(&plain);
        let time = |own_ns: f64| duration(&plain).ok().map(|time| time.as_nanos() as f64 / own_ns);
        let value = match (self, unit.to_lowercase().as_str()) {
            (_, "") | (Unit::Rate, "/s") => amount.parse().ok(),
            (Unit::Rate, "k" | "k/s") => format!("{amount}e3").parse().ok(),
            (Unit::Rate, "m" | "m/s") => format!("{amount}e6").parse().ok(),
            (Unit::Rate, _) => None,
            (Unit::Seconds, _) => time(1e9),
            (Unit::Millis, _) => time(1e6),
            (Unit::Micros, _) => time(1e3),
            (Unit::Bytes, _) => size(&plain).map(|bytes| bytes as f64),
        };
        value.ok_or_else(refuse)
    }
}

/// Whole seconds, for the command line.
pub fn seconds(text: &str) -> Result<u32, String> {
    let seconds = Unit::Seconds.parse(text)?;
    match seconds.fract() == 0.0 && seconds <= f64::from(u32::MAX) {
        true => Ok(seconds as u32),
        false => Err(format!("`{text}` is not a whole number of seconds")),
    }
}

/// The same within a range.
pub(crate) fn seconds_within(range: RangeInclusive<u32>) -> impl Fn(&str) -> Result<u32, String> + Clone + Send + Sync + 'static {
    move |text| match seconds(text)? {
        seconds if range.contains(&seconds) => Ok(seconds),
        _ => Err(format!("must be {} to {} seconds", range.start(), range.end())),
    }
}

/// Records per second, from a rate in records or in bytes: `10k/s`, `10MB/s`. `10M` is records, because only bytes have a B.
pub(crate) fn record_rate(text: &str, record_bytes: u32) -> Result<f64, String> {
    let amount = text.trim().trim_end_matches("/s");
    if amount.ends_with("bit") || amount.ends_with("bps") || ["Kb", "Mb", "Gb"].iter().any(|unit| amount.ends_with(unit)) {
        return Err(format!("`{text}` looks like bits; write bytes per second, such as 10MB/s"));
    }
    match amount.ends_with(['B', 'b']) {
        true => Ok(Unit::Bytes.parse(amount)? / f64::from(record_bytes)),
        false => Unit::Rate.parse(text).map_err(|why| format!("{why}, or bytes such as 10MB/s")),
    }
}

/// A rate above 0, for the command line.
pub fn rate(text: &str) -> Result<f64, String> {
    Unit::Rate.parse(text).and_then(|rate| if rate > 0.0 { Ok(rate) } else { Err(format!("{text}: a rate must be above 0")) })
}

/// A factor above 0, such as `3`, `0.5` or `3x`.
pub(crate) fn factor(text: &str) -> Result<f64, String> {
    let factor = text.trim().trim_end_matches(['x', 'X']).parse().ok().filter(|factor: &f64| factor.is_finite() && *factor > 0.0);
    factor.ok_or_else(|| format!("`{text}` is not a factor above 0, such as 3 or 0.5"))
}

/// A share from `10%`. Without the sign nobody could tell whether 0.1 is a tenth or a thousandth.
pub(crate) fn percent(text: &str) -> Result<f64, String> {
    let percent =
        text.trim().strip_suffix('%').and_then(|number| number.trim().parse::<f64>().ok()).filter(|percent| (0.0..=1e4).contains(percent));
    percent.map(|percent| percent / 100.0).ok_or_else(|| format!("`{text}` is not a percentage, such as 10%"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_read_as_people_write_them() {
        for (unit, text, value) in [
            (Unit::Seconds, "12", 12.0),
            (Unit::Seconds, "12s", 12.0),
            (Unit::Seconds, " 12 sec ", 12.0),
            (Unit::Seconds, "1m30s", 90.0),
            (Unit::Seconds, "1h 5 min", 3_900.0),
            (Unit::Seconds, "1.5H", 5_400.0),
            (Unit::Seconds, "500ms", 0.5),
            (Unit::Millis, "5", 5.0),
            (Unit::Millis, "0.5s", 500.0),
            (Unit::Millis, "1.5 ms", 1.5),
            (Unit::Micros, "50µs", 50.0),
            (Unit::Micros, "1ms", 1_000.0),
            (Unit::Bytes, "1_024", 1_024.0),
            (Unit::Bytes, "64k", 65_536.0),
            (Unit::Bytes, "1.5 MiB", 1_572_864.0),
            (Unit::Bytes, "10MB", 1e7),
            (Unit::Rate, "10k", 1e4),
            (Unit::Rate, "1.5M/s", 1.5e6),
            (Unit::Rate, "250/s", 250.0),
        ] {
            assert_eq!(unit.parse(text), Ok(value), "{text}");
        }
    }

    #[test]
    fn what_is_no_quantity_is_refused_with_what_is_wanted() {
        for (unit, text, words) in [
            (Unit::Seconds, "", "such as 500ms, 12s"),
            (Unit::Seconds, "s", "`s` is not a time"),
            (Unit::Seconds, "1,5s", "use a point"),
            (Unit::Seconds, "12 parsecs", "`12 parsecs` is not a time"),
            (Unit::Seconds, "-5s", "not a time"),
            (Unit::Seconds, "1m30", "not a time"),
            (Unit::Seconds, "1.2.3s", "not a time"),
            (Unit::Bytes, "5s", "not a size"),
            (Unit::Bytes, "1m 5k", "not a size"),
            (Unit::Rate, "50MB/s", "records per second"),
            (Unit::Rate, "10,000", "commas are not allowed"),
        ] {
            assert!(unit.parse(text).is_err_and(|why| why.contains(words)), "{text}: {:?}", unit.parse(text));
        }
        assert_eq!(
            (seconds("2m"), seconds("1500ms").is_err(), seconds("200000h").is_ok(), seconds("2000000h").is_err()),
            (Ok(120), true, true, true)
        );
        assert!(rate("0").is_err());
    }

    #[test]
    fn a_key_names_its_unit() {
        let units = ["duration_s", "producers.linger_ms", "generator.spin_us", "preload.bytes", "consumers.a_s.members", "load.factors"];
        let expected = [Some(Unit::Seconds), Some(Unit::Millis), Some(Unit::Micros), Some(Unit::Bytes), None, None];
        assert_eq!(units.map(Unit::of_key), expected);
    }
}
