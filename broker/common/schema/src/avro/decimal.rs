//! Avro's decimals as JSON numbers, with every digit.

use super::{Properties, property};
use crate::job::TWO_READINGS;
use crate::json::Json;
use crate::json::number::Exact;
use crate::misfit::Misfit;

/// The logical type: an integer in two's complement, big-endian, that is to be divided by ten to the power of `scale`.
#[derive(Clone, Copy)]
pub(super) struct Decimal {
    precision: usize,
    pub(super) scale: usize,
}

impl Decimal {
    /// The specification has an invalid logical type ignored.
    pub(super) fn of(properties: &Properties) -> Option<Decimal> {
        property(properties, "logicalType").filter(|name| name.as_str() == Some("decimal"))?;
        let precision = property(properties, "precision")?.as_i64()?;
        let scale = property(properties, "scale").map_or(Some(0), Json::as_i64)?;
        let is_valid = (1..=DIGITS_MAX).contains(&precision) && (0..=precision).contains(&scale);
        is_valid.then_some(Decimal { precision: precision as usize, scale: scale as usize })
    }

    pub(super) fn text(self, bytes: &[u8]) -> Option<String> {
        let is_negative = *bytes.first().filter(|_| bytes.len() <= DIGITS_MAX as usize)? >= 0x80;
        let mut magnitude = bytes.to_vec();
        if is_negative {
            negate(&mut magnitude);
        }
        let mut digits = Vec::new();
        while digits.len() <= self.scale || magnitude.iter().any(|byte| *byte != 0) {
            let mut remainder = 0;
            for byte in &mut magnitude {
                let dividend = remainder * 256 + u32::from(*byte);
                *byte = (dividend / 10) as u8;
                remainder = dividend % 10;
            }
            digits.push(char::from(b'0' + remainder as u8));
        }
        if self.scale > 0 {
            digits.insert(self.scale, '.');
        }
        digits.extend(is_negative.then_some('-'));
        Some(digits.into_iter().rev().collect())
    }

    /// The shortest bytes of a JSON number, or `size` of them. Nothing is rounded.
    pub(super) fn bytes(self, number: &str, size: Option<usize>) -> Result<Vec<u8>, String> {
        let misfit = || format!("{number} does not fit a decimal of precision {} and scale {}", self.precision, self.scale);
        let exact = Exact::parse(number).ok_or_else(misfit)?;
        let digits = exact.scaled(self.scale, self.precision).ok_or_else(misfit)?;
        let mut bytes = vec![0u8; (digits.len() / 2 + 2).max(size.unwrap_or(0).min(DIGITS_MAX as usize))];
        for digit in digits.bytes() {
            let mut carry = u32::from(digit - b'0');
            for byte in bytes.iter_mut().rev() {
                carry += u32::from(*byte) * 10;
                *byte = carry as u8;
                carry >>= 8;
            }
        }
        if exact.is_negative {
            negate(&mut bytes);
        }
        let only_sign = bytes.windows(2).take_while(|pair| matches!(pair, [0, 0..0x80] | [0xff, 0x80..=0xff])).count();
        let shortest = bytes.len() - only_sign;
        let length = size.unwrap_or(shortest);
        if !(shortest..=bytes.len()).contains(&length) {
            return Err(misfit());
        }
        Ok(bytes.split_off(bytes.len() - length))
    }

    /// In Avro's JSON encoding a string is the raw bytes, but most who send `"12.50"` mean that amount.
    pub(super) fn check_raw(self, json: &Json, bytes: &[u8]) -> Result<(), Misfit> {
        let text = json.as_str().unwrap_or_default().trim_matches(' ');
        let as_bytes = self.text(bytes);
        let shown = as_bytes.as_deref().unwrap_or("another number");
        if Exact::parse(&text.replace(',', "")).is_some() {
            return Err(Misfit::doubt(format!(
                "{} {TWO_READINGS}: the number {text}, and the raw bytes of {shown}. A number is expected, without quotes",
                json.excerpt()
            )));
        }
        if bytes.is_empty() || as_bytes.as_ref().is_some_and(|number| self.bytes(number, None).is_ok()) {
            return Ok(());
        }
        let precision = self.precision;
        Err(format!("{} is the raw bytes of {shown}, which has more than {precision} digits. A number is expected", json.excerpt()).into())
    }
}

fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(u8::from(carry));
    }
}

/// The conversions take quadratic time. Longer decimals are shown as bytes.
const DIGITS_MAX: i64 = 1000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_agree_with_the_machines_integers() {
        let decimal = Decimal { precision: 39, scale: 0 };
        for number in [0, 1, -1, 127, 128, -128, -129, 255, 256, 1000, i128::MAX, i128::MIN] {
            assert_eq!(decimal.text(&number.to_be_bytes()), Some(number.to_string()));
            assert_eq!(decimal.bytes(&number.to_string(), Some(16)), Ok(number.to_be_bytes().to_vec()));
        }
        assert_eq!(decimal.bytes("128", None), Ok(vec![0, 128]));
        assert_eq!(decimal.bytes("-128", None), Ok(vec![128]));
        assert!(decimal.bytes("128", Some(1)).is_err());
    }

    #[test]
    fn the_scale_is_applied_and_nothing_is_rounded() {
        let decimal = Decimal { precision: 4, scale: 2 };
        for (number, shown) in [("-0.05", "-0.05"), ("12", "12.00"), ("1.500", "1.50"), ("25e-2", "0.25"), ("-0", "0.00")] {
            assert_eq!(decimal.text(&decimal.bytes(number, None).unwrap()).unwrap(), shown);
        }
        for number in ["0.001", "100", "1e999999999", "1e99999999999"] {
            assert!(decimal.bytes(number, None).is_err(), "{number}");
        }
    }
}
