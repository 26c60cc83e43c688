//! Strings, byte strings and arrays in both dress codes: classic (fixed-width length) and compact (KIP-482, varint of length + 1).
//!
//! `flexible` selects compact. Lengths follow the protocol guide's primitive types: a string holds at most 32,767 bytes, -1 (compact: 0)
//! stands for null. Callers: `header`, `fence`, `message/*`.

use std::borrow::Cow;
use std::fmt;
use std::ops::{Deref, Range};

use bytes::Bytes;

use crate::decode::{DecodeError, DecodeErrorKind, Decoder};
use crate::encode::Sink;

/// The most bytes a protocol string may hold.
pub const MAX_STRING_BYTES: usize = i16::MAX as usize;

/// A string that shares the bytes of the frame it came in, when they are UTF-8; cloning does not copy.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct WireString(Bytes);

impl WireString {
    /// The empty string.
    pub const EMPTY: WireString = WireString(Bytes::new());

    /// A string without a copy or an allocation.
    pub const fn from_static(s: &'static str) -> WireString {
        WireString(Bytes::from_static(s.as_bytes()))
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("only built from UTF-8")
    }

    /// The text's bytes, shared.
    #[inline]
    pub fn as_bytes(&self) -> &Bytes {
        &self.0
    }

    /// The text of a peer: shared when it is UTF-8, else with what is not readable replaced.
    pub(crate) fn of_peer(bytes: Bytes) -> WireString {
        if bytes.is_ascii() {
            return WireString(bytes);
        }
        match readable(&bytes) {
            Cow::Borrowed(_) => WireString(bytes),
            Cow::Owned(text) => WireString::from(text),
        }
    }
}

impl Deref for WireString {
    type Target = str;
    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl fmt::Debug for WireString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl fmt::Display for WireString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl From<&str> for WireString {
    fn from(s: &str) -> Self {
        WireString(Bytes::copy_from_slice(s.as_bytes()))
    }
}

impl From<String> for WireString {
    fn from(s: String) -> Self {
        WireString(Bytes::from(s.into_bytes()))
    }
}

impl TryFrom<Bytes> for WireString {
    type Error = std::str::Utf8Error;
    fn try_from(bytes: Bytes) -> Result<Self, Self::Error> {
        std::str::from_utf8(&bytes)?;
        Ok(WireString(bytes))
    }
}

impl PartialEq<str> for WireString {
    fn eq(&self, other: &str) -> bool {
        *self.0 == *other.as_bytes()
    }
}

impl PartialEq<&str> for WireString {
    fn eq(&self, other: &&str) -> bool {
        *self.0 == *other.as_bytes()
    }
}

/// What Kafka reads from the bytes of a string: U+FFFD stands for each beginning of a character that does not go on, and once for a
/// surrogate in three bytes, which Java takes for one character.
pub fn readable(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = std::str::from_utf8(bytes) {
        return Cow::Borrowed(text);
    }
    let mut text = String::with_capacity(bytes.len());
    let mut of_surrogate = 0;
    for chunk in bytes.utf8_chunks() {
        if !chunk.valid().is_empty() {
            of_surrogate = 0;
            text.push_str(chunk.valid());
        }
        match chunk.invalid() {
            [] => {}
            [0x80..=0xbf] if of_surrogate > 0 => of_surrogate -= 1,
            unreadable => {
                of_surrogate = if unreadable == [0xed] { 2 } else { 0 };
                text.push(char::REPLACEMENT_CHARACTER);
            }
        }
    }
    Cow::Owned(text)
}

impl Decoder<'_> {
    /// Reads a string of the message `whole`, on which this decoder was made; null allowed.
    #[inline]
    pub(crate) fn nullable_string(&mut self, whole: &Bytes, flexible: bool) -> Result<Option<WireString>, DecodeError> {
        Ok(self.nullable_text(flexible)?.map(|range| WireString::of_peer(whole.slice(range))))
    }

    /// Reads a string of the message `whole`, on which this decoder was made.
    #[inline]
    pub fn string(&mut self, whole: &Bytes, flexible: bool) -> Result<WireString, DecodeError> {
        match self.nullable_string(whole, flexible)? {
            Some(s) => Ok(s),
            None => Err(self.error(DecodeErrorKind::UnexpectedNull)),
        }
    }

    /// Reads a string, null allowed: where its bytes lie in the decoder's input. They need not be UTF-8.
    #[inline(always)]
    pub(crate) fn nullable_text(&mut self, flexible: bool) -> Result<Option<Range<usize>>, DecodeError> {
        let len = if flexible { self.unsigned_varint()? as i64 - 1 } else { self.i16()? as i64 };
        if len == -1 {
            return Ok(None);
        }
        if !(0..=MAX_STRING_BYTES as i64).contains(&len) {
            return Err(self.error(DecodeErrorKind::BadLength(len)));
        }
        let start = self.position();
        self.bytes(len as usize)?;
        Ok(Some(start..self.position()))
    }

    /// Reads a byte string, null allowed: where its bytes lie in the decoder's input. Record sets are read like this too.
    #[inline]
    pub(crate) fn nullable_bytes(&mut self, flexible: bool) -> Result<Option<Range<usize>>, DecodeError> {
        let len = if flexible { self.unsigned_varint()? as i64 - 1 } else { self.i32()? as i64 };
        if len == -1 {
            return Ok(None);
        }
        if !(0..=i32::MAX as i64).contains(&len) {
            return Err(self.error(DecodeErrorKind::BadLength(len)));
        }
        let start = self.position();
        self.bytes(len as usize)?;
        Ok(Some(start..self.position()))
    }

    /// Reads the count of an array whose elements take at least `min_size` bytes each, null allowed.
    #[inline]
    pub fn nullable_array(&mut self, flexible: bool, min_size: usize) -> Result<Option<usize>, DecodeError> {
        let count = if flexible { self.unsigned_varint()? as i64 - 1 } else { self.i32()? as i64 };
        match count {
            -1 => Ok(None),
            n if n < 0 => Err(self.error(DecodeErrorKind::BadLength(n))),
            n => self.check_count(n as u64, min_size).map(Some),
        }
    }

    /// Reads the count of an array whose elements take at least `min_size` bytes each.
    pub fn array(&mut self, flexible: bool, min_size: usize) -> Result<usize, DecodeError> {
        match self.nullable_array(flexible, min_size)? {
            Some(count) => Ok(count),
            None => Err(self.error(DecodeErrorKind::UnexpectedNull)),
        }
    }
}

/// Writes a string. One beyond [`MAX_STRING_BYTES`] is cut at a character so that the message stays well-formed.
pub fn put_string<W: Sink + ?Sized>(w: &mut W, s: &str, flexible: bool) {
    let s = &s[..s.floor_char_boundary(MAX_STRING_BYTES)];
    if flexible {
        w.unsigned_varint(s.len() as u32 + 1);
    } else {
        w.i16(s.len() as i16);
    }
    w.put(s.as_bytes());
}

/// Writes a string or null.
#[inline]
pub fn put_nullable_string<W: Sink + ?Sized>(w: &mut W, s: Option<&str>, flexible: bool) {
    match s {
        Some(s) => put_string(w, s, flexible),
        None if flexible => w.unsigned_varint(0),
        None => w.i16(-1),
    }
}

/// Writes the length of a byte string; the bytes follow by other means.
#[inline]
pub fn put_bytes_len<W: Sink + ?Sized>(w: &mut W, len: usize, flexible: bool) {
    debug_assert!(len <= i32::MAX as usize, "{len} bytes do not fit a protocol byte string");
    if flexible {
        w.unsigned_varint(len as u32 + 1);
    } else {
        w.i32(len as i32);
    }
}

/// Writes a byte string or null.
pub(crate) fn put_nullable_bytes<W: Sink + ?Sized>(w: &mut W, bytes: Option<&[u8]>, flexible: bool) {
    match bytes {
        Some(bytes) => {
            put_bytes_len(w, bytes.len(), flexible);
            w.put(bytes);
        }
        None => put_null_array(w, flexible),
    }
}

/// Writes the count of an array; the elements follow.
#[inline]
pub fn put_array<W: Sink + ?Sized>(w: &mut W, count: usize, flexible: bool) {
    put_bytes_len(w, count, flexible);
}

/// Writes a null array.
#[inline]
pub fn put_null_array<W: Sink + ?Sized>(w: &mut W, flexible: bool) {
    if flexible {
        w.unsigned_varint(0);
    } else {
        w.i32(-1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_come_back_in_both_dress_codes() {
        for flexible in [false, true] {
            for s in [None, Some(""), Some("topic"), Some("naïve ☃")] {
                let mut out = Vec::new();
                put_nullable_string(&mut out, s, flexible);
                let out = Bytes::from(out);
                let mut d = Decoder::new(&out);
                assert_eq!(d.nullable_string(&out, flexible), Ok(s.map(WireString::from)));
                assert_eq!(d.finish(), Ok(()));
                for cut in 0..out.len() {
                    assert!(Decoder::new(&out[..cut]).nullable_text(flexible).is_err());
                }
            }
        }
    }

    #[test]
    fn an_overlong_string_is_cut_at_a_character() {
        let long = "é".repeat(20_000);
        let mut out = Vec::new();
        put_string(&mut out, &long, true);
        let out = Bytes::from(out);
        let read = Decoder::new(&out).string(&out, true).expect("well-formed");
        assert_eq!(read.len(), MAX_STRING_BYTES - 1);
        assert!(long.starts_with(&*read));
    }

    /// What `new String(bytes, UTF_8)` makes of them, with `?` for U+FFFD.
    #[test]
    fn unreadable_bytes_are_replaced_as_java_does() {
        for (bytes, java) in [
            (&b"caf\xe9"[..], "caf?"),
            (b"\xe9t\xe9", "?t?"),
            (b"\xed\xa0\x80z", "?z"),
            (b"\xed\xa0z", "?z"),
            (b"\xed\xa0A\x80z", "?A?z"),
            (b"\xed\xa0\x80\x80z", "??z"),
            (b"\xed\xa0\xbd\xed\xb8\x80", "??"),
            (b"\xed\x80z", "?z"),
            (b"\xc0\x80z", "??z"),
            (b"\xf0\x9f\x98z", "?z"),
            (b"\xf4\x90\x80\x80z", "????z"),
            ("☃ ok".as_bytes(), "☃ ok"),
        ] {
            assert_eq!(readable(bytes).replace(char::REPLACEMENT_CHARACTER, "?"), java, "{bytes:x?}");
            let body: Bytes = [&[bytes.len() as u8 + 1][..], bytes].concat().into();
            assert_eq!(&*Decoder::new(&body).string(&body, true).expect("a string"), readable(bytes));
        }
    }

    #[test]
    fn lengths_and_counts_are_not_believed() {
        assert_eq!(Decoder::new(&[0x80, 0x00]).nullable_text(false).map_err(|e| e.kind), Err(DecodeErrorKind::BadLength(-32768)));
        assert!(Decoder::new(&[0xff, 0xff, 0xff, 0xff, 0x0f]).nullable_text(true).is_err());
        assert!(Decoder::new(&[0x7f, 0xff, 0xff, 0xff, 0]).nullable_bytes(false).is_err());
        assert_eq!(
            Decoder::new(&[0x7f, 0xff, 0xff, 0xff, 0]).array(false, 1).map_err(|e| e.kind),
            Err(DecodeErrorKind::CountTooLarge { count: i32::MAX as u64, possible: 1 })
        );
        assert_eq!(Decoder::new(&[0xff, 0xff, 0xff, 0xff]).array(false, 1).map_err(|e| e.kind), Err(DecodeErrorKind::UnexpectedNull));
        assert_eq!(Decoder::new(&[0xff, 0xff, 0xff, 0xfe]).array(false, 1).map_err(|e| e.kind), Err(DecodeErrorKind::BadLength(-2)));
        let zeros = vec![0u8; Decoder::MAX_ELEMENTS + 1];
        let mut d = Decoder::new(&zeros);
        assert_eq!(d.check_count(zeros.len() as u64, 1).map_err(|e| e.kind), Err(DecodeErrorKind::TooManyElements));
    }
}
