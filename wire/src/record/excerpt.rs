//! Cuts many small excerpts out of one batch. An excerpt is uncompressed and looks like a compacted batch: the same header, fewer records.
//!
//! The batch is unpacked and indexed once, so that an excerpt costs only its own bytes. Caller: the broker's share groups.

use std::ops::{Range, RangeInclusive};

use bytes::{Bytes, BytesMut};

use super::batch::HEADER_BYTES;
use super::{BatchHeader, Compression, Origin, RawBatch, Record, Records, compression};

/// The records of a batch, with the position of each.
#[derive(Debug)]
pub struct IndexedBatch {
    header: BatchHeader,
    payload: Bytes,
    /// Offset delta and position in the payload.
    index: Vec<(i32, u32)>,
}

impl IndexedBatch {
    /// `None` if the batch unpacks to more than `bytes_max` or is damaged, which the new checksum of an excerpt would hide.
    pub fn new(batch: Bytes, bytes_max: usize) -> Option<IndexedBatch> {
        let batch = RawBatch::new(batch).validate(Origin::Log).ok()?;
        let header = *batch.header();
        let payload = match header.compression()? {
            Compression::None => batch.bytes().slice(HEADER_BYTES..),
            codec => {
                let mut unpacked = Vec::new();
                compression::decompress(codec, batch.payload(), bytes_max, &mut unpacked).ok()?;
                unpacked.into()
            }
        };
        let mut records = Records::new(&payload, header.record_count).ok()?;
        let mut index = Vec::with_capacity(header.record_count as usize);
        for _ in 0..header.record_count {
            let position = u32::try_from(records.position()).ok()?;
            index.push((records.next()?.ok()?.offset_delta, position));
        }
        index.is_sorted().then_some(IndexedBatch { header, payload, index })
    }

    /// The memory that it holds.
    pub fn size_bytes(&self) -> usize {
        self.payload.len() + size_of_val(&self.index[..])
    }

    /// The record with this offset.
    pub fn record(&self, offset: i64) -> Option<Record<'_>> {
        Records::new(&self.payload[self.locate(offset..=offset).1], 1).ok()?.next()?.ok()
    }

    /// A batch of the records in these ascending ranges of offsets; `None` if there are none, or if it is no smaller than the original.
    pub fn excerpt(&self, offsets: impl Iterator<Item = RangeInclusive<i64>> + Clone) -> Option<Bytes> {
        let parts = offsets.map(|offsets| self.locate(offsets));
        let (count, bytes) = parts.clone().fold((0, HEADER_BYTES), |sum, (count, bytes)| (sum.0 + count, sum.1 + bytes.len()));
        if count == 0 || bytes >= self.header.size_bytes() {
            return None;
        }
        let mut out = BytesMut::with_capacity(bytes);
        out.resize(HEADER_BYTES, 0);
        parts.for_each(|(_, bytes)| out.extend_from_slice(&self.payload[bytes]));
        let attributes = self.header.attributes.with_compression(Compression::None);
        BatchHeader { attributes, record_count: count as i32, ..self.header }.seal(&mut out);
        Some(out.freeze())
    }

    /// The number of records with these offsets, and their bytes in the payload.
    fn locate(&self, offsets: RangeInclusive<i64>) -> (usize, Range<usize>) {
        let below = |offset: i64| self.index.partition_point(|(delta, _)| self.header.base_offset + i64::from(*delta) < offset);
        let position = |at: usize| self.index.get(at).map_or(self.payload.len(), |(_, position)| *position as usize);
        let (from, to) = (below(*offsets.start()), below(offsets.end() + 1));
        (to - from, position(from)..position(to))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::BatchBuilder;

    #[test]
    fn an_excerpt_is_a_valid_batch_of_exactly_the_chosen_records() {
        for codec in Compression::ALL {
            let mut builder = BatchBuilder::new().base_offset(100).compression(codec, None);
            (0..300).for_each(|n: i32| builder.push_at(2 * n, n.into(), None, Some(&n.to_be_bytes()), &[]));
            let bytes = builder.build().unwrap();
            let whole = IndexedBatch::new(bytes.clone(), 1 << 20).unwrap();
            let part = IndexedBatch::new(whole.excerpt([0..=102, 105..=107, 698..=900].into_iter()).unwrap(), 0).unwrap();
            for offset in 90..710 {
                assert_eq!(part.record(offset), [100, 102, 106, 698].contains(&offset).then(|| whole.record(offset).unwrap()), "{codec}");
            }
            assert_eq!([101..=101, 0..=900].map(|offsets| whole.excerpt(std::iter::once(offsets))), [None, None]);
            let mut damaged = bytes.to_vec();
            damaged[bytes.len() - 2] ^= 1;
            assert!(IndexedBatch::new(damaged.into(), 1 << 20).is_none());
        }
    }
}
