//! `Number`: a decimal number that is compared exactly, whatever its size and spelling. Pure.
//!
//! A float would take 9007199254740993 for 9007199254740992, and ids of that size are common.

use std::cmp::Ordering;

/// The value is `0.DIGITS` times ten to the power of `exponent`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Number {
    /// -1, 0 or 1.
    sign: i8,
    exponent: i64,
    /// Without leading and trailing zeros.
    digits: Vec<u8>,
}

/// Longer text is not taken for a number, so that no field is copied whole.
const LENGTH_MAX: usize = 2_000;

impl Number {
    /// Reads JSON's numbers, and also `+5`, `.5`, `5.` and `007`.
    pub(super) fn parse(text: &[u8]) -> Option<Number> {
        let text = str::from_utf8(text).ok().filter(|text| text.len() <= LENGTH_MAX)?;
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, power) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let written = || whole.bytes().chain(fraction.bytes());
        if written().next().is_none() || !written().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let power = i64::from(power.parse::<i32>().ok()?);
        let leading_zeros = written().take_while(|digit| *digit == b'0').count();
        let mut digits: Vec<u8> = written().skip(leading_zeros).collect();
        while digits.last() == Some(&b'0') {
            digits.pop();
        }
        if digits.is_empty() {
            return Some(Number { sign: 0, exponent: 0, digits });
        }
        let sign = if text.starts_with('-') { -1 } else { 1 };
        Some(Number { sign, exponent: power + whole.len() as i64 - leading_zeros as i64, digits })
    }

    pub(super) fn compare(&self, other: &Number) -> Ordering {
        let by_size = self.exponent.cmp(&other.exponent).then_with(|| self.digits.cmp(&other.digits));
        self.sign.cmp(&other.sign).then(if self.sign < 0 { by_size.reverse() } else { by_size })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let number = |text: &str| Number::parse(text.as_bytes()).unwrap();
        for (left_rank, left) in ranked() {
            for (right_rank, right) in ranked() {
                assert_eq!(number(left).compare(&number(right)), left_rank.cmp(&right_rank), "{left} and {right}");
            }
        }
        for text in ["", "-", ".", "e5", "1e", "1.2.3", "1,5", "0x10", "--1", "NaN", "1e99999999999"] {
            assert_eq!(Number::parse(text.as_bytes()), None, "{text}");
        }
    }
}
