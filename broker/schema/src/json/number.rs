//! `Exact`: the value of a decimal number, whatever its spelling.

use std::fmt;

/// `digits` times ten to the power of `exponent`. Equal values are equal here, so `0.00`, `-0` and `0e5` are one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Exact {
    pub(crate) is_negative: bool,
    /// Without zeros at either end; empty for zero.
    digits: String,
    exponent: i64,
}

impl Exact {
    /// Reads digits with an optional sign, point and exponent.
    pub(crate) fn parse(text: &str) -> Option<Exact> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let exponent = i64::from(exponent.parse::<i32>().ok()?);
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = format!("{whole}{fraction}");
        if all.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let digits = all.trim_matches('0').to_string();
        if digits.is_empty() {
            return Some(Exact::default());
        }
        let trailing_zeros = all.len() - all.trim_end_matches('0').len();
        Some(Exact { is_negative: text.starts_with('-'), digits, exponent: exponent + trailing_zeros as i64 - fraction.len() as i64 })
    }

    /// The digits of the magnitude times ten to the power of `scale`, if that is a whole number with at most `digits_max` of them.
    pub(crate) fn scaled(&self, scale: usize, digits_max: usize) -> Option<String> {
        if self.digits.is_empty() {
            return Some("0".to_string());
        }
        let zeros = usize::try_from(self.exponent + scale as i64).ok().filter(|zeros| self.digits.len() + zeros <= digits_max)?;
        Some(format!("{}{}", self.digits, "0".repeat(zeros)))
    }
}

impl fmt::Display for Exact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}0{}e{}", if self.is_negative { "-" } else { "" }, self.digits, self.exponent)
    }
}

/// The integer that a number is, also if it is spelled `1200.0` or `1.2e3`. Nothing is rounded.
pub(crate) fn whole<T: TryFrom<i128>>(text: &str) -> Option<T> {
    let spelled_otherwise = || {
        let exact = Exact::parse(text)?;
        let magnitude: i128 = exact.scaled(0, 38)?.parse().ok()?;
        Some(if exact.is_negative { -magnitude } else { magnitude })
    };
    T::try_from(text.parse().ok().or_else(spelled_otherwise)?).ok()
}

/// A float from a number within its range, or from the words that both formats have for the others.
pub(crate) fn float<T: std::str::FromStr + Into<f64> + Copy>(text: &str) -> Option<T> {
    text.parse::<T>().ok().filter(|number| (*number).into().is_finite() || NOT_FINITE.contains(&text))
}

pub(crate) const NOT_FINITE: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spelling_does_not_count_and_nothing_is_rounded() {
        assert_eq!(Exact::parse("0.0001"), Exact::parse("1.0E-4"));
        assert_ne!(Exact::parse("0.10000000000000000001"), Exact::parse("0.1"));
        assert_eq!(["1200.0", "-1.2e3", "9007199254740993.0"].map(whole::<i64>), [Some(1200), Some(-1200), Some(9_007_199_254_740_993)]);
        assert_eq!(["1200.5", "1e19", "1e999999999", "", "-", "0x1"].map(whole::<i64>), [None; 6]);
    }
}
