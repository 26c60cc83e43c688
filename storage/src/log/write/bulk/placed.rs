//! `Placed`: what the journal has of batches that are durable in their segment. Pure; the layout is in `FORMAT.md`.
//!
//! It has all that recovery wants to know of them, so a start reads hardly any placed bytes, and damage to them shows when they are read.

use bytes::{Buf, BufMut, Bytes};
use coreline_wire::record::BatchHeader;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::control::EndTransactionMarker;

use super::loose::Run;
use crate::limits::ALIGNMENT_MIN;
use crate::log::tail::Tail;
use crate::segment::sums::{PrefixSum, SUM_BLOCK_BYTES, extend_sum};

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Placed {
    /// The end of the last batch, with the checksum of its unfinished 64 KiB.
    pub(crate) end: PrefixSum,
    /// The checksums of the 64 KiB blocks that end in the batches.
    pub(crate) sums: Vec<u32>,
    /// The bytes of the partly filled last block, which the segment lacks.
    pub(crate) rest: Bytes,
    pub(crate) batches: Vec<(BatchHeader, Option<EndTransactionMarker>)>,
}

impl Placed {
    /// The entry for a run that crosses a block boundary. The segment is hashed up to `hashed`, and the tail has everything after that.
    pub(super) fn encode(tail: &Tail, run: &Run, hashed: PrefixSum, alignment: u32) -> Vec<u8> {
        let (base, rest) = (run.segment_base, run.to % alignment);
        assert!(hashed.at <= run.from && run.from < run.to - rest, "{run:?} after {hashed:?}");
        let mut out = Vec::with_capacity(rest as usize + ALIGNMENT_MIN);
        out.put_u32_le(run.to);
        out.put_u32_le(rest);
        for block in run.from / SUM_BLOCK_BYTES..=run.to / SUM_BLOCK_BYTES {
            let (from, to) = (block * SUM_BLOCK_BYTES, (block + 1) * SUM_BLOCK_BYTES);
            let begun = if hashed.at > from { hashed } else { PrefixSum { at: from, sum: 0 } };
            let end = to.min(run.to);
            let hash = || {
                let known = tail.early_prefix(base, begun.at, end).unwrap_or(begun);
                tail.shares(base, known.at, end).fold(known.sum, |sum, bytes| extend_sum(sum, bytes.as_ref()))
            };
            let early = if end == to { tail.early_sum(base, block) } else { None };
            out.put_u32_le(early.unwrap_or_else(hash));
        }
        tail.shares(base, run.to - rest, run.to).for_each(|bytes| out.put_slice(bytes.as_ref()));
        for (_, header, bytes) in tail.whole_batches(base, run.from, run.to) {
            out.put_slice(&bytes.as_ref()[..kept_bytes(&header)]);
        }
        tally!(copied, out.len());
        out
    }

    /// Reads the entry of batches that begin at position `from`.
    pub(crate) fn decode(from: u32, mut data: Bytes) -> Result<Placed, String> {
        const SHORT: &str = "the entry is cut short";
        let mut number = || data.try_get_u32_le().map_err(|_| SHORT);
        let (to, rest) = (number()?, number()?);
        let whole = to.saturating_sub(rest);
        if to > i32::MAX as u32 || whole <= from || !whole.is_multiple_of(ALIGNMENT_MIN as u32) {
            return Err(format!("batches up to position {to} cannot end with {rest} bytes of a block"));
        }
        let sums = (from / SUM_BLOCK_BYTES..to / SUM_BLOCK_BYTES).map(|_| number()).collect::<Result<_, _>>()?;
        let end = PrefixSum { at: to, sum: number()? };
        let (rest, mut headers) = data.split_at_checked(rest as usize).ok_or(SHORT)?;
        let (mut batches, mut position) = (Vec::new(), u64::from(from));
        while !headers.is_empty() {
            let header = BatchHeader::parse(headers).map_err(|error| error.to_string())?;
            if header.last_offset_delta < 0 || header.base_offset.checked_add(i64::from(header.last_offset_delta) + 1).is_none() {
                return Err(format!("the batch at position {position} has impossible offsets"));
            }
            batches.push((header, EndTransactionMarker::of_batch(&header, headers)));
            headers = headers.get(kept_bytes(&header)..).ok_or(SHORT)?;
            position += header.size_bytes() as u64;
        }
        if position != u64::from(to) {
            return Err(format!("the batches end at position {position}, the entry says {to}"));
        }
        Ok(Placed { end, sums, rest: data.slice_ref(rest), batches })
    }

    /// Below this position the segment's file has everything.
    pub(crate) fn file_end(&self) -> u32 {
        self.end.at - self.rest.len() as u32
    }
}

/// How much of a batch the entry has.
fn kept_bytes(header: &BatchHeader) -> usize {
    if header.attributes.is_control() { header.size_bytes() } else { HEADER_BYTES }
}
