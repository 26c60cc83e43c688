//! `Raw` and `Object`: JSON that is read and written as text, so that numbers keep every digit and objects the order of their keys. Pure.

use std::borrow::Cow;
use std::str::FromStr;

use serde::Serialize;

use super::answer::Refusal;

/// Valid JSON without white space around it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Raw<'a>(&'a str);

impl<'a> Raw<'a> {
    /// The error names line and column.
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Raw<'a>, String> {
        let text = str::from_utf8(bytes).map_err(|error| format!("invalid UTF-8 at byte {}", error.valid_up_to()))?;
        // This check does not recurse, so any depth is safe.
        serde_json::from_str::<serde::de::IgnoredAny>(text).map_err(|error| error.to_string())?;
        Ok(Raw(text.trim_ascii()))
    }

    /// The members of a request's body, without those that are null.
    pub(super) fn body(bytes: &'a [u8]) -> Result<impl Iterator<Item = (Cow<'a, str>, Raw<'a>)>, Refusal> {
        if bytes.trim_ascii().is_empty() {
            return Err(Refusal::new(422, "The request needs a JSON object as its body."));
        }
        let body = Raw::parse(bytes).map_err(|why| Refusal::new(400, format!("The body is not valid JSON: {why}.")))?;
        let members =
            body.members().ok_or_else(|| Refusal::new(if body.is_null() { 422 } else { 400 }, "The body must be a JSON object."))?;
        Ok(members.filter(|(_, value)| !value.is_null()))
    }

    pub(super) fn text(self) -> &'a str {
        self.0
    }

    pub(super) fn is_null(self) -> bool {
        self.0 == "null"
    }

    /// `None` for anything but a string, and for a string with half of a surrogate pair.
    pub(super) fn string(self) -> Option<Cow<'a, str>> {
        let inner = self.0.strip_prefix('"')?.strip_suffix('"')?;
        if inner.contains('\\') { serde_json::from_str(self.0).ok().map(Cow::Owned) } else { Some(Cow::Borrowed(inner)) }
    }

    /// A whole number, also in a string, as Confluent's servers take it.
    pub(super) fn number<T: FromStr>(self) -> Option<T> {
        self.0.trim_matches('"').parse().ok()
    }

    /// `None` for anything but an array.
    pub(super) fn elements(self) -> Option<Parts<'a>> {
        self.0.strip_prefix('[')?.strip_suffix(']').map(Parts)
    }

    /// `None` for anything but an object.
    pub(super) fn members(self) -> Option<impl Iterator<Item = (Cow<'a, str>, Raw<'a>)>> {
        let mut parts = Parts(self.0.strip_prefix('{')?.strip_suffix('}')?);
        Some(std::iter::from_fn(move || Some((parts.next()?.string().unwrap_or_default(), parts.next()?))))
    }

    /// The same value without white space between its tokens.
    pub(super) fn compact(self) -> Vec<u8> {
        let mut rest = self.0.as_bytes();
        let mut compact = Vec::with_capacity(rest.len());
        while let Some(first) = rest.first() {
            let (token, after) = rest.split_at(if *first == b'"' { string_length(rest) } else { 1 });
            if !first.is_ascii_whitespace() {
                compact.extend_from_slice(token);
            }
            rest = after;
        }
        compact
    }
}

/// The values between two brackets; in an object, keys and values in turns.
pub(super) struct Parts<'a>(&'a str);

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

/// An object that is written member by member.
pub(super) struct Object(Vec<u8>);

impl Object {
    pub(super) fn new() -> Object {
        Object(vec![b'{'])
    }

    pub(super) fn with(self, name: &'static str, value: &impl Serialize) -> Object {
        let mut object = self.with_raw(name, "");
        serde_json::to_writer(&mut object.0, value).expect("all keys are strings");
        object
    }

    /// `None` adds nothing.
    pub(super) fn with_some(self, name: &'static str, value: Option<impl Serialize>) -> Object {
        value.iter().fold(self, |object, value| object.with(name, value))
    }

    /// Adds a value that is JSON already.
    pub(super) fn with_raw(mut self, name: &'static str, json: impl AsRef<[u8]>) -> Object {
        let opening: &[u8] = if self.0.len() > 1 { b",\"" } else { b"\"" };
        [opening, name.as_bytes(), b"\":", json.as_ref()].into_iter().for_each(|part| self.0.extend_from_slice(part));
        self
    }

    pub(super) fn with_some_raw(self, name: &'static str, json: Option<&String>) -> Object {
        json.into_iter().fold(self, |object, json| object.with_raw(name, json))
    }

    pub(super) fn end(mut self) -> Vec<u8> {
        self.0.push(b'}');
        self.0
    }
}

/// An array of objects that is written one by one.
pub(super) struct Array(Vec<u8>);

impl Array {
    pub(super) fn new() -> Array {
        Array(vec![b'['])
    }

    pub(super) fn push(&mut self, object: Object) {
        if !self.is_empty() {
            self.0.push(b',');
        }
        self.0.extend_from_slice(&object.end());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.len() == 1
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.len()
    }

    pub(super) fn end(mut self) -> Vec<u8> {
        self.0.push(b']');
        self.0
    }
}

/// Of the valid string at the start of `bytes`, with both quotes.
fn string_length(bytes: &[u8]) -> usize {
    let mut at = 1;
    while let Some(found) = bytes.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
        if bytes[at + found] == b'"' {
            return at + found + 1;
        }
        at += found + 2;
    }
    bytes.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_as_they_were_written() {
        let text = r#" { "z\"}" : [ 1e999 , "a, \\", { "é": [ ] } ], "a":12345678901234567890.10 } "#;
        let members: Vec<_> = Raw::parse(text.as_bytes()).unwrap().members().unwrap().collect();
        assert_eq!(members.iter().map(|(name, _)| &**name).collect::<Vec<_>>(), ["z\"}", "a"]);
        assert_eq!(members[0].1.elements().unwrap().map(Raw::text).collect::<Vec<_>>(), ["1e999", r#""a, \\""#, r#"{ "é": [ ] }"#]);
        assert_eq!(members[0].1.compact(), r#"[1e999,"a, \\",{"é":[]}]"#.as_bytes());
        assert_eq!(members[1].1.text(), "12345678901234567890.10");
        assert_eq!(Raw::parse(b"[ ]").unwrap().elements().unwrap().count(), 0);
    }

    #[test]
    fn only_valid_json_is_taken_at_any_depth() {
        for bad in [&b""[..], b"{", b"[1,]", b"\"\xff\"", b"1 2"] {
            assert!(Raw::parse(bad).is_err(), "{bad:?}");
        }
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        assert_eq!(Raw::parse(deep.as_bytes()).unwrap().elements().unwrap().count(), 1);
    }
}
