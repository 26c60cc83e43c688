//! `Raw`: JSON that is checked once and then read as text, without a tree and without copies.

use std::borrow::Cow;
use std::str::FromStr;

use serde::de::IgnoredAny;

use super::token::{string_length, tokens};

/// Whether the bytes are one JSON value.
pub fn is_valid(bytes: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(bytes).is_ok()
}

/// Valid JSON without white space around it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Raw<'a>(&'a str);

impl<'a> Raw<'a> {
    /// Checks a text. The check does not recurse, so any depth is safe.
    pub fn parse(text: &'a str) -> Result<Raw<'a>, serde_json::Error> {
        serde_json::from_str::<IgnoredAny>(text).map(|_| Raw(text.trim_ascii()))
    }

    /// The same for bytes. The error names the place.
    pub fn of_bytes(bytes: &'a [u8]) -> Result<Raw<'a>, String> {
        let text = str::from_utf8(bytes).map_err(|error| format!("invalid UTF-8 at byte {}", error.valid_up_to()))?;
        Raw::parse(text).map_err(|error| error.to_string())
    }

    /// The value as it was written.
    pub fn text(self) -> &'a str {
        self.0
    }

    /// Whether it is `null`.
    pub fn is_null(self) -> bool {
        self.0 == "null"
    }

    /// `None` for anything but a string, and for a string with half of a surrogate pair.
    pub fn string(self) -> Option<Cow<'a, str>> {
        let inner = self.0.strip_prefix('"')?.strip_suffix('"')?;
        if inner.contains('\\') { serde_json::from_str(self.0).ok().map(Cow::Owned) } else { Some(Cow::Borrowed(inner)) }
    }

    /// A whole number, also in a string, as Confluent's servers take it.
    pub fn number<T: FromStr>(self) -> Option<T> {
        self.0.trim_matches('"').parse().ok()
    }

    /// `None` for anything but an array.
    pub fn elements(self) -> Option<Parts<'a>> {
        self.0.strip_prefix('[')?.strip_suffix(']').map(Parts)
    }

    /// Names and values in turns; `None` for anything but an object.
    pub fn names_and_values(self) -> Option<Parts<'a>> {
        self.0.strip_prefix('{')?.strip_suffix('}').map(Parts)
    }

    /// `None` for anything but an object.
    pub fn members(self) -> Option<impl Iterator<Item = (Cow<'a, str>, Raw<'a>)>> {
        let mut parts = self.names_and_values()?;
        Some(std::iter::from_fn(move || Some((parts.next()?.string().unwrap_or_default(), parts.next()?))))
    }

    /// The same value without white space between its tokens.
    pub fn compact(self) -> Vec<u8> {
        let mut compact = Vec::with_capacity(self.0.len());
        tokens(self.0.as_bytes()).for_each(|token| compact.extend_from_slice(token));
        compact
    }
}

/// The values between two brackets; in an object, names and values in turns.
#[derive(Clone, Debug)]
pub struct Parts<'a>(&'a str);

impl<'a> Iterator for Parts<'a> {
    type Item = Raw<'a>;

    fn next(&mut self) -> Option<Raw<'a>> {
        let bytes = self.0.as_bytes();
        let mut at = 0;
        let mut depth = 0usize;
        while let Some(byte) = bytes.get(at) {
            match byte {
                b'"' => at += string_length(&bytes[at..]) - 1,
                b'[' | b'{' => depth += 1,
                b']' | b'}' => depth -= 1,
                b',' | b':' if depth == 0 => break,
                _ => {}
            }
            at += 1;
        }
        let part = self.0[..at].trim_ascii();
        self.0 = self.0.get(at + 1..).unwrap_or_default();
        (!part.is_empty()).then_some(Raw(part))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_as_they_were_written() {
        let text = r#" { "z\"}" : [ 1e999 , "a, \\", { "é": [ ] } ], "a":12345678901234567890.10 } "#;
        let members: Vec<_> = Raw::parse(text).unwrap().members().unwrap().collect();
        assert_eq!(members.iter().map(|(name, _)| &**name).collect::<Vec<_>>(), ["z\"}", "a"]);
        assert_eq!(members[0].1.elements().unwrap().map(Raw::text).collect::<Vec<_>>(), ["1e999", r#""a, \\""#, r#"{ "é": [ ] }"#]);
        assert_eq!(members[0].1.compact(), r#"[1e999,"a, \\",{"é":[]}]"#.as_bytes());
        assert_eq!(members[1].1.text(), "12345678901234567890.10");
        assert_eq!(Raw::parse("[ ]").unwrap().elements().unwrap().count(), 0);
    }

    #[test]
    fn only_valid_json_is_taken_at_any_depth() {
        for bad in [&b""[..], b"{", b"[1,]", b"\"\xff\"", b"1 2"] {
            assert!(Raw::of_bytes(bad).is_err(), "{bad:?}");
        }
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        assert_eq!(Raw::parse(&deep).unwrap().elements().unwrap().count(), 1);
    }
}
