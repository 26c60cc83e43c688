//! `Exact`: the value of a decimal number, whatever its size and spelling.
//!
//! A float would take 9007199254740993 for 9007199254740992, and ids of that size are common.

use std::cmp::Ordering;
use std::fmt;

/// `digits` times ten to the power of `exponent`. Equal values are equal here, so `0.00`, `-0` and `0e5` are one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exact {
    pub(crate) is_negative: bool,
    /// Without zeros at either end; empty for zero.
    digits: String,
    exponent: i64,
}

impl Exact {
    /// Reads digits with an optional sign, point and exponent: JSON's numbers, and also `+5`, `.5`, `5.` and `007`.
    pub fn parse(text: &str) -> Option<Exact> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let exponent = i64::from(exponent.parse::<i32>().ok()?);
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        if whole.len() + fraction.len() == 0 || !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let all = format!("{whole}{fraction}");
        let digits = all.trim_matches('0').to_string();
        if digits.is_empty() {
            return Some(Exact::default());
        }
        let trailing_zeros = all.len() - all.trim_end_matches('0').len();
        Some(Exact { is_negative: text.starts_with('-'), digits, exponent: exponent + trailing_zeros as i64 - fraction.len() as i64 })
    }

    /// Compares the two values.
    pub fn compare(&self, other: &Exact) -> Ordering {
        // Zero has no first digit, and so the smallest magnitude.
        let first_place = |number: &Exact| (!number.digits.is_empty()).then_some(number.exponent + number.digits.len() as i64);
        let by_magnitude = first_place(self).cmp(&first_place(other)).then_with(|| self.digits.cmp(&other.digits));
        other.is_negative.cmp(&self.is_negative).then(if self.is_negative { by_magnitude.reverse() } else { by_magnitude })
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

    #[test]
    fn numbers_are_ordered_by_value_and_not_by_spelling() {
        let rising: [&[&str]; 9] = [
            &["-1e999"],
            &["-10.5", "-1.050e1"],
            &["-2"],
            &["0", "-0.0", "0e7", "00"],
            &["0.05", ".05", "5E-2"],
            &["10.5", "10.50", "+010.5", "105e-1"],
            &["100", "1e2", "100.", "1E+2"],
            &["9007199254740992"],
            &["9007199254740993", "9.007199254740993e15"],
        ];
        let ranked = || rising.iter().enumerate().flat_map(|(rank, equal)| equal.iter().map(move |text| (rank, *text)));
        let number = |text: &str| Exact::parse(text).unwrap();
        for (left_rank, left) in ranked() {
            for (right_rank, right) in ranked() {
                assert_eq!(number(left).compare(&number(right)), left_rank.cmp(&right_rank), "{left} and {right}");
            }
        }
        for text in ["", "-", ".", "e5", "1e", "1.2.3", "1,5", "0x10", "--1", "NaN", "1e99999999999"] {
            assert_eq!(Exact::parse(text), None, "{text}");
        }
    }
}
