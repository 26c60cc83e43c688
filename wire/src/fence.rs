//! The fence: a walk over a request body that checks every count, length and tag before a decoder that trusts them may see it.
//!
//! `kafka-protocol`'s decoders reserve memory by the counts they read, and refuse strings that are not UTF-8. What [`admit`] gives is
//! exactly one request of its API and version: no count above what can follow, no null where the schema has none, strings in UTF-8 and at
//! most 32,767 bytes, at most 64 unknown tagged fields per structure, at most [`Decoder::MAX_ELEMENTS`] array elements in all. Decoding it
//! then takes memory in proportion to those elements. As in Kafka, bytes behind the request are left out and unreadable ones in strings
//! replaced. The walk allocates only for those.
//!
//! Produce and Fetch have decoders of their own and are not in the tables. Callers: the broker's `handler/codec`.

mod admin_requests;
mod group_requests;
mod requests;
mod schema;
mod security_requests;
mod share_requests;
mod transaction_requests;

#[cfg(test)]
mod tests;

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use crate::api::{self, ApiKey};
use crate::decode::{DecodeError, DecodeErrorKind, Decoder};
use crate::encode::Sink;
use crate::primitive::{put_string, readable};
use crate::tagged_field;
use schema::{Fields, Kind};

/// The request that a body begins with, of a served API and version other than Produce and Fetch.
pub fn admit(api_key: i16, version: i16, body: &Bytes) -> Result<Bytes, DecodeError> {
    let mut d = Decoder::new(body);
    let Some(spec) = api::find(api_key) else {
        return Err(d.error(DecodeErrorKind::UnknownApi(api_key)));
    };
    let Some(request) = fields_of(spec.key).filter(|_| spec.serves(version)) else {
        return Err(d.error(DecodeErrorKind::UnsupportedVersion { api_key, version }));
    };
    let mut walk = Walk { version, flexible: spec.is_flexible(version), unreadable: Vec::new() };
    walk.structure(&mut d, request)?;
    let request = body.slice(..d.position());
    Ok(if walk.unreadable.is_empty() { request } else { repaired(&request, &walk.unreadable, walk.flexible) })
}

/// The structure of an API's request; `None` for an API that has a decoder of its own.
fn fields_of(api: ApiKey) -> Option<Fields> {
    requests::request(api)
        .or_else(|| admin_requests::request(api))
        .or_else(|| group_requests::request(api))
        .or_else(|| security_requests::request(api))
        .or_else(|| share_requests::request(api))
        .or_else(|| transaction_requests::request(api))
}

/// A copy of a request with readable text in place of some strings.
fn repaired(request: &Bytes, strings: &[Unreadable], flexible: bool) -> Bytes {
    let mut out = BytesMut::with_capacity(request.len() + request.len() / 8);
    let mut copied = 0;
    for string in strings {
        out.put(&request[copied..string.at]);
        put_string(&mut out, &readable(&request[string.text.clone()]), flexible);
        copied = string.text.end;
    }
    out.put(&request[copied..]);
    out.freeze()
}

/// A string that is not UTF-8: where it begins, with its length, and where its bytes lie.
struct Unreadable {
    at: usize,
    text: Range<usize>,
}

/// One walk: the version decides which fields there are and how they are dressed.
struct Walk {
    version: i16,
    flexible: bool,
    unreadable: Vec<Unreadable>,
}

impl Walk {
    fn structure(&mut self, d: &mut Decoder<'_>, structure: Fields) -> Result<(), DecodeError> {
        for field in structure {
            if field.exists_in(self.version) {
                self.value(d, field.kind, field.is_nullable_in(self.version))?;
            }
        }
        if self.flexible {
            tagged_field::skip(d)?;
        }
        Ok(())
    }

    fn value(&mut self, d: &mut Decoder<'_>, kind: Kind, nullable: bool) -> Result<(), DecodeError> {
        match kind {
            Kind::Fixed(size) => d.bytes(size).map(drop),
            Kind::String => {
                let at = d.position();
                let text = d.nullable_text(self.flexible)?;
                self.require(d, text.is_some() || nullable)?;
                if let Some(text) = text
                    && std::str::from_utf8(d.part(&text)).is_err()
                {
                    self.unreadable.push(Unreadable { at, text });
                }
                Ok(())
            }
            Kind::Bytes => {
                let value = d.nullable_bytes(self.flexible)?;
                self.require(d, value.is_some() || nullable)
            }
            Kind::Array(element) => {
                let Some(count) = d.nullable_array(self.flexible, self.min_size(*element))? else {
                    return self.require(d, nullable);
                };
                for _ in 0..count {
                    self.value(d, *element, false)?;
                }
                Ok(())
            }
            Kind::Struct(structure) => self.structure(d, structure),
            // A nullable structure: 1 and the structure, or -1.
            Kind::Optional(structure) => match d.i8()? {
                1 => self.structure(d, structure),
                -1 => Ok(()),
                other => Err(d.error(DecodeErrorKind::BadLength(other as i64))),
            },
        }
    }

    fn require(&self, d: &Decoder<'_>, present: bool) -> Result<(), DecodeError> {
        if present { Ok(()) } else { Err(d.error(DecodeErrorKind::UnexpectedNull)) }
    }

    /// The smallest encoding of a value in bytes, null included.
    fn min_size(&self, kind: Kind) -> usize {
        let length = |classic| if self.flexible { 1 } else { classic };
        match kind {
            Kind::Fixed(size) => size,
            Kind::String => length(2),
            Kind::Bytes | Kind::Array(_) => length(4),
            Kind::Optional(_) => 1,
            Kind::Struct(structure) => {
                let fields = structure.iter().filter(|field| field.exists_in(self.version));
                fields.map(|field| self.min_size(field.kind)).sum::<usize>() + self.flexible as usize
            }
        }
    }
}
