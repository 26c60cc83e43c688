//! The bytes of a pack: a header, the index, the batches in extents, and the producers at its end. Pure; see `storage/FORMAT.md`.

use std::ops::Range;

use bytes::Bytes;
use coreline_wire::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use coreline_wire::record::BatchHeader;
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Pack};
use crate::name::{Folder, PackName};

/// A pack is full with so many bytes of batches. One larger batch is a pack of its own.
pub const PACK_BYTES: u32 = 32 << 20;
/// The same for an extent, which is what one request reads.
pub const EXTENT_BYTES: u32 = 1 << 20;
/// Magic, version, and the length and checksum of the index.
pub const HEADER_BYTES: usize = 16;
/// No part of a pack is read that claims to be larger.
pub(crate) const PART_BYTES_MAX: u32 = 512 << 20;
const MAGIC: [u8; 4] = *b"CLTP";
const VERSION: u32 = 1;

/// The index of a pack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// Says whose it is.
    pub label: Label,
    /// The extents, in order.
    pub extents: Vec<Extent>,
    /// The producers' state at the pack's end, which follows the extents. Only a broker reads it.
    pub producers: Part,
    /// The rest.
    pub context: Context,
}

/// Where a pack belongs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    /// Its folder.
    pub folder: Folder,
    /// Its name.
    pub name: PackName,
    /// See [`Pack::from`].
    pub from: Offset,
    /// See [`Pack::position`].
    pub position: u64,
    /// See [`Pack::written_ms`].
    pub written_ms: i64,
}

/// What a pack knows besides its batches, so that a store can be read without the metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Context {
    /// The topic's name.
    pub topic: String,
    /// Its id.
    pub topic_id: [u8; 16],
    /// Its number of partitions.
    pub partitions: i32,
    /// Its own settings.
    pub settings: Vec<(String, String)>,
    /// The log start when the pack was written.
    pub log_start: Offset,
    /// The leader epochs up to the pack's end, each with its first offset.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The aborted transactions that touch it, wherever their markers are.
    pub aborted: Vec<Aborted>,
    /// The transactions whose markers follow it.
    pub open: Vec<Open>,
    /// The packs before it.
    pub earlier: Catalog,
}

/// Bytes of a pack that are read and checked together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// Counted from the end of the index.
    pub position: u32,
    /// Their number.
    pub bytes: u32,
    /// Their CRC-32.
    pub crc: u32,
}

/// Whole batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// The end of the extent before it.
    pub from: Offset,
    /// The offset after its last batch.
    pub to: Offset,
    /// The largest timestamp of its records.
    pub newest_ms: i64,
    /// Its bytes.
    pub part: Part,
}

/// An aborted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Aborted {
    /// The offset of its marker.
    pub last_offset: Offset,
    /// Its first offset.
    pub first_offset: Offset,
    /// Its producer.
    pub producer_id: ProducerId,
}

/// A transaction that has ended after the pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Open {
    /// Its producer.
    pub producer_id: ProducerId,
    /// The epoch of its batches.
    pub epoch: ProducerEpoch,
    /// How it has ended.
    pub is_committed: bool,
}

impl Index {
    /// The pack as a catalog lists it.
    pub fn pack(&self, index_bytes: u32) -> Pack {
        let Label { name, from, position, written_ms, .. } = self.label;
        let newest_ms = self.extents.iter().map(|extent| extent.newest_ms).fold(-1, i64::max);
        Pack { name, from, position, bytes: self.producers.position, index_bytes, newest_ms, written_ms }
    }

    /// The extents from the one with this offset on.
    pub fn extents_from(&self, offset: Offset) -> &[Extent] {
        &self.extents[self.extents.partition_point(|extent| extent.to <= offset)..]
    }

    /// What has to be sound for these offsets: their extents, and with the pack's last offset its producers.
    pub(crate) fn parts_for(&self, offsets: Range<Offset>) -> impl Iterator<Item = Part> {
        let producers = Some(self.producers).filter(|part| part.bytes > 0 && offsets.end >= self.label.name.end);
        let extents = self.extents_from(offsets.start).iter().take_while(move |extent| extent.from < offsets.end);
        extents.map(|extent| extent.part).chain(producers)
    }

    /// The bytes after the index that the object needs for that.
    pub fn bytes_for(&self, offsets: Range<Offset>) -> u64 {
        self.parts_for(offsets).map(|part| u64::from(part.position) + u64::from(part.bytes)).max().unwrap_or(0)
    }

    /// The aborted transactions that a reader of these offsets has to know of.
    pub fn aborted_in(&self, offsets: Range<Offset>) -> impl Iterator<Item = Aborted> {
        self.context.aborted.iter().copied().filter(move |one| one.last_offset >= offsets.start && one.first_offset < offsets.end)
    }

    /// Reads an index with its header. The error is the rest of a sentence about the pack.
    pub fn decode(bytes: &[u8]) -> Result<Index, String> {
        let (length, crc) = parse_header(bytes)?;
        let body = bytes.get(HEADER_BYTES..length as usize).ok_or("has an index of another length than its catalog says")?;
        if crc32fast::hash(body) != crc {
            return Err("has a checksum mismatch in its index".to_owned());
        }
        postcard::from_bytes(body).map_err(|error| format!("has an index that cannot be decoded: {error}"))
    }
}

/// The length of a pack's index with the header, and the index's checksum.
pub fn parse_header(bytes: &[u8]) -> Result<(u32, u32), String> {
    let [MAGIC, version, length, crc, ..] = *bytes.as_chunks::<4>().0 else {
        return Err("does not begin like a remote segment".to_owned());
    };
    match [version, length, crc].map(u32::from_le_bytes) {
        [VERSION, length, crc] if (HEADER_BYTES as u32..=PART_BYTES_MAX).contains(&length) => Ok((length, crc)),
        [VERSION, length, _] => Err(format!("claims an index of {length} bytes")),
        [version, ..] => Err(format!("has format {version}, and this release reads {VERSION}")),
    }
}

/// The object with these batches, and its index. `pieces` are whole batches that follow each other; each becomes one extent.
pub fn encode(label: Label, context: Context, pieces: &[Bytes], producers: &[u8]) -> (Vec<u8>, Index, Pack) {
    encode_into(Vec::new(), label, context, pieces, producers)
}

/// The same in the memory of an earlier object.
pub fn encode_into(mut object: Vec<u8>, label: Label, context: Context, pieces: &[Bytes], producers: &[u8]) -> (Vec<u8>, Index, Pack) {
    let (mut extents, mut from, mut position) = (Vec::new(), label.from, 0);
    let mut next_part = |bytes: &[u8]| {
        let part = Part { position, bytes: bytes.len() as u32, crc: crc32fast::hash(bytes) };
        position += part.bytes;
        part
    };
    for piece in pieces {
        let to = batches(piece).last().map_or(from, |(header, _)| Offset::new(header.next_offset()));
        let newest_ms = batches(piece).map(|(header, _)| header.max_timestamp).fold(-1, i64::max);
        extents.push(Extent { from, to, newest_ms, part: next_part(piece) });
        from = to;
    }
    assert_eq!(from, label.name.end, "the batches of {label:?} end elsewhere");
    let index = Index { label, extents, producers: next_part(producers), context };
    let body = postcard::to_stdvec(&index).expect("an index is plain data");
    let index_bytes = (HEADER_BYTES + body.len()) as u32;
    object.clear();
    object.reserve_exact(index_bytes as usize + position as usize);
    push_index(&mut object, &body);
    pieces.iter().for_each(|piece| object.extend_from_slice(piece));
    object.extend_from_slice(producers);
    let pack = index.pack(index_bytes);
    (object, index, pack)
}

/// Adds the header and an encoded index.
pub(crate) fn push_index(object: &mut Vec<u8>, body: &[u8]) {
    object.extend(MAGIC);
    object.extend([VERSION, (HEADER_BYTES + body.len()) as u32, crc32fast::hash(body)].into_iter().flat_map(u32::to_le_bytes));
    object.extend_from_slice(body);
}

/// The whole batches at the beginning of these bytes, each with its positions.
pub fn batches(bytes: &[u8]) -> impl Iterator<Item = (BatchHeader, Range<usize>)> {
    let mut rest = 0..bytes.len();
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(&bytes[rest.clone()]).ok()?;
        let batch = rest.start..rest.start + header.size_bytes();
        rest.start = Some(batch.end).filter(|end| *end <= rest.end)?;
        Some((header, batch))
    })
}
