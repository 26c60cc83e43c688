//! Bytes that are not UTF-8, where only a string can stand: `@bytes:` and their base64.
//!
//! A text that reads like such an escape is escaped too, so each string has one reading.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

const PREFIX: &str = "@bytes:";

/// The string for any bytes. Ordinary text is itself.
pub(crate) fn escaped(bytes: &[u8]) -> Cow<'_, str> {
    as_ordinary(bytes).map_or_else(|| format!("{PREFIX}{}", STANDARD.encode(bytes)).into(), Cow::Borrowed)
}

/// The bytes that a string stands for.
pub(crate) fn unescaped(text: &str) -> Cow<'_, [u8]> {
    content(text).map_or(text.as_bytes().into(), Cow::Owned)
}

fn as_ordinary(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok().filter(|text| content(text).is_none())
}

/// Each level of the recursion is a quarter shorter than the one before.
fn content(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text.strip_prefix(PREFIX)?).ok().filter(|bytes| as_ordinary(bytes).is_none())
}
