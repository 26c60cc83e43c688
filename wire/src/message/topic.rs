//! How topics are named: Produce and Fetch by name up to v12 and by id from v13 on (KIP-516); and the tag section behind most structures.

use std::ops::Range;

use bytes::Bytes;

use crate::decode::{DecodeError, DecodeErrorKind, Decoder};
use crate::encode::Sink;
use crate::ids::TopicId;
use crate::primitive::{MAX_STRING_BYTES, WireString, put_string, readable};
use crate::tagged_field;

/// First version of either API that names topics by id.
const FIRST_WITH_ID: i16 = 13;

/// Reads the name or the id of a topic, whichever the version carries; the other is empty.
pub(super) fn read_topic(d: &mut Decoder<'_>, body: &Bytes, version: i16, flexible: bool) -> Result<(WireString, TopicId), DecodeError> {
    if version >= FIRST_WITH_ID { Ok((WireString::EMPTY, TopicId(d.uuid()?))) } else { Ok((d.string(body, flexible)?, TopicId::ZERO)) }
}

/// Receives the topics of a request while it is decoded, so that the caller decides where they are stored.
pub trait ListingInPlace<P> {
    /// The next topic, by id or by a name at this place of the body; so many partitions follow. The name need not be UTF-8.
    fn next_topic(&mut self, body: &Bytes, name: Range<usize>, topic_id: TopicId, partitions: usize);
    /// The next partition of the last topic.
    fn next_partition(&mut self, partition: P);
}

/// Implements [`ListingInPlace`] for a vector of topics that each hold their partitions.
macro_rules! nested_listing {
    ($topic:ident, $partition:ty) => {
        impl ListingInPlace<$partition> for Vec<$topic> {
            fn next_topic(&mut self, body: &Bytes, name: std::ops::Range<usize>, topic_id: TopicId, partitions: usize) {
                let name = WireString::of_peer(body.slice(name));
                // The count was checked against the bytes that are left and against the element budget.
                self.push($topic { name, topic_id, partitions: Vec::with_capacity(partitions) });
            }

            fn next_partition(&mut self, partition: $partition) {
                self.last_mut().expect("a topic comes first").partitions.push(partition);
            }
        }
    };
}
pub(super) use nested_listing;

/// Reads an array of topics whose partitions have at least `min_size` bytes each.
#[inline]
pub(super) fn read_listing<'a, P>(
    d: &mut Decoder<'a>,
    body: &Bytes,
    (version, flexible): (i16, bool),
    min_size: usize,
    into: &mut impl ListingInPlace<P>,
    mut partition: impl FnMut(&mut Decoder<'a>) -> Result<P, DecodeError>,
) -> Result<(), DecodeError> {
    let count = |d: &mut Decoder<'a>, size| d.nullable_array(flexible, size)?.ok_or_else(|| d.error(DecodeErrorKind::UnexpectedNull));
    for _ in 0..count(d, min_topic_size(version, flexible))? {
        let (name, topic_id) = if version >= FIRST_WITH_ID {
            (0..0, TopicId(d.uuid()?))
        } else {
            (d.nullable_text(flexible)?.ok_or_else(|| d.error(DecodeErrorKind::UnexpectedNull))?, TopicId::ZERO)
        };
        let partitions = count(d, min_size)?;
        into.next_topic(body, name, topic_id, partitions);
        for _ in 0..partitions {
            into.next_partition(partition(d)?);
        }
        skip_tags(d, flexible)?;
    }
    Ok(())
}

/// Writes the name or the id of a topic, whichever the version carries.
#[inline]
pub(super) fn write_topic<W: Sink>(w: &mut W, name: &str, topic_id: TopicId, version: i16, flexible: bool) {
    if version >= FIRST_WITH_ID {
        w.put(&topic_id.0);
    } else {
        put_string(w, name, flexible);
    }
}

/// The same for a name as a peer has sent it.
#[inline]
pub(super) fn write_asked_topic<W: Sink>(w: &mut W, bytes: &[u8], topic_id: TopicId, version: i16, flexible: bool) {
    if version >= FIRST_WITH_ID {
        return w.put(&topic_id.0);
    }
    if !bytes.is_ascii() || bytes.len() > MAX_STRING_BYTES {
        return put_string(w, &readable(bytes), flexible);
    }
    if flexible {
        w.unsigned_varint(bytes.len() as u32 + 1)
    } else {
        w.i16(bytes.len() as i16)
    }
    w.put(bytes);
}

/// Smallest encoding of a topic in bytes: name or id, an empty array, tags.
#[inline]
pub(super) fn min_topic_size(version: i16, flexible: bool) -> usize {
    match (version >= FIRST_WITH_ID, flexible) {
        (true, _) => 16 + 1 + 1,
        (false, true) => 1 + 1 + 1,
        (false, false) => 2 + 4,
    }
}

/// Skips the tag section where there is one.
#[inline]
pub(super) fn skip_tags(d: &mut Decoder<'_>, flexible: bool) -> Result<(), DecodeError> {
    if flexible { tagged_field::skip(d) } else { Ok(()) }
}

/// Writes an empty tag section where there is one.
#[inline]
pub(super) fn write_no_tags<W: Sink>(w: &mut W, flexible: bool) {
    if flexible {
        tagged_field::write_none(w);
    }
}
