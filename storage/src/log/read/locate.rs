//! Finds the batches of a segment, also after a damaged block: it searches for the next batch and reports the range in between as lost.

use coreline_wire::ids::Offset;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::{BatchHeader, Origin, RawBatch};

use crate::error::StorageResult;
use crate::io::Disk;
use crate::log::segment_ref::SegmentRef;
use crate::segment::sums::SUM_BLOCK_BYTES;

/// A batch, or a range that contains damage: reading such a range returns the error.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Located {
    /// Its position in the segment.
    pub position: u32,
    /// Position after it.
    pub end: u32,
    /// Offset after it; `Offset::MAX` for a stretch that goes to the end of what was asked for.
    pub next_offset: Offset,
    /// The batch's header; `None` for a stretch that is lost.
    pub header: Option<BatchHeader>,
    /// The content of a marker that can be read.
    pub marker: Option<EndTransactionMarker>,
}

impl<D: Disk> SegmentRef<'_, D> {
    /// Walks from `from` (a batch's start) up to `to`, calling `visit` for each batch and each lost stretch; it says whether to continue.
    pub(crate) async fn locate(&self, from: u32, to: u32, mut visit: impl FnMut(&Located) -> bool) -> StorageResult<()> {
        let begun = self.generation();
        let (mut position, mut next_offset) = (from, self.base);
        loop {
            let walked = self.scan(position, to, |batch| {
                (position, next_offset) = (batch.end, Offset::new(batch.header.next_offset()));
                visit(&Located { position: batch.position, end: batch.end, next_offset, header: Some(batch.header), marker: batch.marker })
            });
            let (error, at) = match walked.await {
                // Also what the device cannot read is only lost.
                Err(error) if error.is_unreadable() && error.position().is_some_and(|at| at < u64::from(to)) => {
                    let at = error.position().unwrap_or(0) as u32;
                    (error, at.max(position))
                }
                other => return other,
            };
            // Only a block with a checksum mismatch is skipped: reads of it fail anyway.
            if self.read_range(at, at + 1).await.is_ok() {
                return Err(error);
            }
            // Without its checksums it is unknown which blocks of the segment are damaged.
            self.load_sums().await?;
            let behind = (at / SUM_BLOCK_BYTES + 1).saturating_mul(SUM_BLOCK_BYTES);
            let found = self.next_batch(behind, to, next_offset).await?;
            if self.generation() != begun {
                return Ok(());
            }
            let (end, following) = found.unwrap_or((to, Offset::MAX));
            if !visit(&Located { position, end, next_offset: following, header: None, marker: None }) || end == to {
                return Ok(());
            }
            (position, next_offset) = (end, following);
        }
    }

    /// Position and offset of the first whole and sound batch that begins in `from..to`, with offsets that the segment can have from
    /// `lowest` on.
    async fn next_batch(&self, from: u32, to: u32, lowest: Offset) -> StorageResult<Option<(u32, Offset)>> {
        let Some(highest) = self.log.state.borrow().segments.get(self.base).map(|segment| segment.next_offset) else { return Ok(None) };
        let largest = self.log.config.borrow().max_message_bytes.max(BATCH_BYTES_MAX);
        let mut block = from;
        while block < to {
            let block_end = block.saturating_add(SUM_BLOCK_BYTES).min(to);
            // A header may continue in the next block.
            let bytes = match self.read_sound(block, to.min(block_end.saturating_add(HEADER_BYTES as u32))).await {
                Ok(Some(bytes)) => bytes,
                Ok(None) => return Ok(None),
                Err(error) if error.is_unreadable() => {
                    block = block_end;
                    continue;
                }
                Err(error) => return Err(error),
            };
            for at in 0..(block_end - block) as usize {
                let Ok(header) = BatchHeader::parse(&bytes[at.min(bytes.len())..]) else { continue };
                let position = block + at as u32;
                let is_here = header.base_offset >= lowest.get() && header.last_offset_delta >= 0 && header.next_offset() <= highest.get();
                if !is_here || header.size_bytes() > (to - position).min(largest) as usize {
                    continue;
                }
                let end = position + header.size_bytes() as u32;
                // What looks like a batch may be a part of a record: another one must follow, or nothing.
                match self.read_range(position, to.min(end.saturating_add(HEADER_BYTES as u32))).await {
                    Ok(Some(bytes)) => {
                        let (batch, rest) = (bytes.slice(..header.size_bytes()), &bytes[header.size_bytes()..]);
                        let goes_on = end == to || BatchHeader::parse(rest).is_ok_and(|next| next.base_offset >= header.next_offset());
                        if goes_on && RawBatch::new(batch).validate(Origin::Log).is_ok() {
                            return Ok(Some((position, Offset::new(header.base_offset))));
                        }
                    }
                    Err(error) if error.is_unreadable() => {}
                    Ok(None) => return Ok(None),
                    Err(error) => return Err(error),
                }
            }
            block = block_end;
        }
        Ok(None)
    }
}

/// Larger batches are looked for only where the log takes them now.
const BATCH_BYTES_MAX: u32 = 16 << 20;
