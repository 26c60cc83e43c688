//! Passes over the records of a payload that comes piece by piece: every length and count is looked at, and nothing is kept.
//!
//! A record has to fill its length exactly, with header names that are there, as consumers demand it; see `iter` for the layout. Callers:
//! `validate`.

use super::iter::MIN_RECORD_BYTES;
use super::unpack::Source;
use super::validate::{FRONT_BYTES, Field, Watcher};
use crate::decode::{DecodeError, DecodeErrorKind};
use crate::varint::{self, VarintError};

/// What is known of a record that was passed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Passed {
    pub(super) length: i32,
    pub(super) timestamp_delta: i64,
    pub(super) offset_delta: i32,
    pub(super) has_key: bool,
}

/// Where a payload is passed over. After a `None` nothing more can be read; [`Scan::error`] says why, unless the source itself failed.
pub(super) struct Scan<'s, S> {
    source: &'s mut S,
    /// Bytes passed so far.
    at: usize,
    why: DecodeErrorKind,
}

impl<'s, S: Source> Scan<'s, S> {
    pub(super) fn new(source: &'s mut S) -> Scan<'s, S> {
        Scan { source, at: 0, why: DecodeErrorKind::BadVarint }
    }

    /// What was wrong, and where.
    pub(super) fn error(&self) -> DecodeError {
        DecodeError { at: self.at, kind: self.why }
    }

    /// Passes over a record.
    #[inline]
    pub(super) fn record(&mut self, watcher: &mut impl Watcher) -> Option<Passed> {
        let length = self.varint()?;
        if length < MIN_RECORD_BYTES as i32 - 1 {
            return self.fail(DecodeErrorKind::BadLength(length.into()));
        }
        let end = self.at + length as usize;
        self.skip(1, end)?;
        let timestamp_delta = self.varlong()?;
        let offset_delta = self.varint()?;
        let has_key = self.nullable(end, Field::Key, watcher)?;
        self.nullable(end, Field::Value, watcher)?;
        let headers = self.varint()?;
        // A header is at least two lengths.
        let possible = end.saturating_sub(self.at) / 2;
        if headers < 0 {
            return self.fail(DecodeErrorKind::BadLength(headers.into()));
        }
        if headers as usize > possible {
            return self.fail(DecodeErrorKind::CountTooLarge { count: headers as u64, possible });
        }
        for _ in 0..headers {
            if !self.nullable(end, Field::HeaderName, watcher)? {
                return self.fail(DecodeErrorKind::UnexpectedNull);
            }
            self.nullable(end, Field::HeaderValue, watcher)?;
        }
        if self.at < end {
            return self.fail(DecodeErrorKind::TrailingBytes(end - self.at));
        }
        (self.at == end)
            .then_some(Passed { length, timestamp_delta, offset_delta, has_key })
            .or_else(|| self.fail(too_short(self.at - end)))
    }

    /// Whether the payload ends here; for a compressed one, whether its stream ends soundly.
    pub(super) fn end(&mut self) -> Option<()> {
        match self.source.at_hand().len() {
            0 if !self.source.more() && self.source.is_sound() => Some(()),
            _ => self.fail(DecodeErrorKind::TrailingBytes(self.source.at_hand().len())),
        }
    }

    /// Passes over bytes with their length in front; false for null.
    #[inline(always)]
    fn nullable<W: Watcher>(&mut self, end: usize, field: Field, watcher: &mut W) -> Option<bool> {
        match self.varint()? {
            -1 => {
                watcher.field(field, None);
                Some(false)
            }
            length if length < 0 => self.fail(DecodeErrorKind::BadLength(length.into())),
            length => {
                if W::WATCHES {
                    watcher.field(field, Some(self.front(length as usize)));
                }
                self.skip(length as usize, end).map(|()| true)
            }
        }
    }

    /// The first of the next `length` bytes, which are not passed. There are fewer if the payload ends before.
    #[inline(always)]
    fn front(&mut self, length: usize) -> &[u8] {
        let wanted = length.min(FRONT_BYTES);
        while self.source.at_hand().len() < wanted && self.source.more() {}
        let at_hand = self.source.at_hand();
        &at_hand[..wanted.min(at_hand.len())]
    }

    /// Passes over bytes of a record that goes up to `end`.
    #[inline]
    fn skip(&mut self, bytes: usize, end: usize) -> Option<()> {
        let left = end.saturating_sub(self.at);
        if bytes > left {
            return self.fail(DecodeErrorKind::Truncated { needed: bytes, left });
        }
        self.at += bytes;
        let mut rest = bytes;
        loop {
            let at_hand = self.source.at_hand().len();
            if rest <= at_hand {
                self.source.take(rest);
                return Some(());
            }
            self.source.take(at_hand);
            rest -= at_hand;
            if !self.source.more() {
                return self.fail(DecodeErrorKind::Truncated { needed: bytes, left: bytes - rest });
            }
        }
    }

    #[inline(always)]
    fn varint(&mut self) -> Option<i32> {
        self.short().or_else(|| self.integer(5, varint::read_u32)).map(varint::zigzag_i32)
    }

    #[inline]
    fn varlong(&mut self) -> Option<i64> {
        self.short().map(u64::from).or_else(|| self.integer(10, varint::read_u64)).map(varint::zigzag_i64)
    }

    /// Reads an integer of one or two bytes that are at hand, as nearly all are.
    #[inline(always)]
    fn short(&mut self) -> Option<u32> {
        let (value, bytes) = match *self.source.at_hand() {
            [only @ ..0x80, ..] => (u32::from(only), 1),
            [low, high @ ..0x80, ..] => (u32::from(low & 0x7f) | u32::from(high) << 7, 2),
            _ => return None,
        };
        self.source.take(bytes);
        self.at += bytes;
        Some(value)
    }

    /// Reads an integer that takes at most `longest` bytes.
    #[inline(never)]
    fn integer<T>(&mut self, longest: usize, read: impl Fn(&[u8]) -> Result<(T, usize), VarintError>) -> Option<T> {
        while self.source.at_hand().len() < longest && self.source.more() {}
        match read(self.source.at_hand()) {
            Ok((value, bytes)) => {
                self.source.take(bytes);
                self.at += bytes;
                Some(value)
            }
            Err(VarintError::Truncated) => self.fail(too_short(1)),
            Err(VarintError::Overflow) => self.fail(DecodeErrorKind::BadVarint),
        }
    }

    #[cold]
    fn fail<T>(&mut self, why: DecodeErrorKind) -> Option<T> {
        self.why = why;
        None
    }
}

fn too_short(needed: usize) -> DecodeErrorKind {
    DecodeErrorKind::Truncated { needed, left: 0 }
}
