//! A message from its bytes and back, also if its strings are not UTF-8.
//!
//! `proto2` allows such strings, and the library does not. So the strings of a message in memory are in the form of `escape.rs`.

use std::borrow::Cow;

use prost_reflect::prost::Message as _;
use prost_reflect::prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, encode_varint, skip_field};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage};

use crate::escape::{escaped, unescaped};

/// The library reads no deeper record either.
const DEPTH_MAX: usize = 101;

type Change = for<'a> fn(&'a [u8]) -> Cow<'a, [u8]>;

pub(super) fn from_bytes(of: &MessageDescriptor, bytes: &[u8]) -> Result<DynamicMessage, String> {
    let changed = with_strings(of, bytes, |string| Cow::Owned(escaped(string).into_owned().into_bytes()), 0);
    // The library names what is wrong with a malformed record.
    DynamicMessage::decode(of.clone(), changed.as_deref().unwrap_or(bytes)).map_err(|error| error.to_string())
}

pub(super) fn to_bytes(record: &DynamicMessage) -> Result<Vec<u8>, String> {
    let changed =
        with_strings(&record.descriptor(), &record.encode_to_vec(), |string| str::from_utf8(string).map_or(string.into(), unescaped), 0);
    changed.ok_or_else(|| format!("the record has more than {} levels", DEPTH_MAX - 1))
}

/// The same message with each string changed; `None` if it is malformed or too deep.
fn with_strings(of: &MessageDescriptor, mut bytes: &[u8], change: Change, depth: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(bytes.len());
    copy_fields(of, &mut bytes, change, depth, &mut out)?;
    bytes.is_empty().then_some(out)
}

/// Copies up to the end of the bytes, or of a group.
fn copy_fields(of: &MessageDescriptor, rest: &mut &[u8], change: Change, depth: usize, out: &mut Vec<u8>) -> Option<()> {
    if depth > DEPTH_MAX {
        return None;
    }
    while !rest.is_empty() {
        let field = *rest;
        let (number, wire_type) = decode_key(rest).ok()?;
        out.extend_from_slice(&field[..field.len() - rest.len()]);
        let kind = of.get_field(number).map(|known| known.kind()).or_else(|| Some(of.get_extension(number)?.kind()));
        match (wire_type, kind) {
            (WireType::EndGroup, _) => break,
            (WireType::StartGroup, Some(Kind::Message(inner))) => copy_fields(&inner, rest, change, depth + 1, out)?,
            (WireType::LengthDelimited, Some(Kind::String)) => put_sized(&change(take_sized(rest)?), out),
            (WireType::LengthDelimited, Some(Kind::Message(inner))) => {
                put_sized(&with_strings(&inner, take_sized(rest)?, change, depth + 1)?, out);
            }
            _ => {
                let value = *rest;
                skip_field(wire_type, number, rest, DecodeContext::default()).ok()?;
                out.extend_from_slice(&value[..value.len() - rest.len()]);
            }
        }
    }
    Some(())
}

fn take_sized<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
    rest.split_off(..length)
}

fn put_sized(bytes: &[u8], out: &mut Vec<u8>) {
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}
