//! Walks the batch headers of a segment: from the file below the flushed mark, from memory above it.

use std::os::fd::AsFd;

use bytes::Bytes;
use coreline_wire::record::BatchHeader;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::control::EndTransactionMarker;

use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, DiskFile, IoOp, page_cache};
use crate::log::segment_ref::SegmentRef;
use crate::log::write::segment_writer::segment_file;
use crate::segment::sums::SUM_BLOCK_BYTES;

/// A batch found by a scan.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScannedBatch {
    /// Its position in the segment.
    pub position: u32,
    /// Position after it.
    pub end: u32,
    /// Its header.
    pub header: BatchHeader,
    /// Its content, if it is a marker that can be read.
    pub marker: Option<EndTransactionMarker>,
}

impl<D: Disk> SegmentRef<'_, D> {
    /// Reads bytes `from..to` of a segment, which are what was written there: without `uses_cache`, whatever was found before. `None` when
    /// the segment is gone or was cut below `to`.
    pub(crate) async fn read_range(&self, from: u32, to: u32) -> StorageResult<Option<Bytes>> {
        self.read(true, from, to).await
    }

    /// Reads bytes `from..to` of a segment, unchecked. `None` when the segment is gone or was cut below `to`.
    pub(crate) async fn read_raw(&self, from: u32, to: u32) -> StorageResult<Option<Bytes>> {
        self.read(false, from, to).await
    }

    async fn read(&self, checked: bool, from: u32, to: u32) -> StorageResult<Option<Bytes>> {
        let SegmentRef { store, log, base, .. } = *self;
        let alignment = store.disk.alignment() as u32;
        // The caller's positions are of this generation: no other task ran in between.
        let (wanted, swaps) = (self.generation(), log.swaps.get());
        crate::log::load::load_head_for(store, log, base, to).await?;
        let (mark, memory) = {
            let state = log.state.borrow();
            let Some(segment) = state.segments.get(base).filter(|s| !state.deleted && Some(s.generation) == wanted && to <= s.size) else {
                return Ok(None);
            };
            let mark = segment.send_mark(alignment);
            (mark, state.memory_slices(base, from.max(mark), to, mark))
        };
        if from >= mark {
            return Ok(Some(concat(memory)));
        }
        let file_end = to.min(mark);
        let is_gone = || self.generation() != wanted || log.swaps.get() != swaps || log.state.borrow().is_without(base);
        if checked && self.uses_cache {
            if let Some(bytes) = Box::pin(self.read_through_cache(from, file_end)).await {
                return Ok(Some(followed_by(bytes, &memory)));
            }
            if is_gone() {
                return Ok(None);
            }
        }
        let file = match segment_file(store, log, base).await {
            // Removed between the look and the open.
            Err(error) if error.is_not_found() && is_gone() => return Ok(None),
            file => file?,
        };
        if self.generation() != wanted {
            return Ok(None);
        }
        let read = match checked {
            true => Box::pin(self.read_checked(&file, from, file_end)).await?,
            false => Some(file.read_at(u64::from(from), (file_end - from) as usize).await?),
        };
        let Some(bytes) = read else { return Ok(None) };
        if bytes.len() != (file_end - from) as usize {
            return Err(self.corrupt(u64::from(from) + bytes.len() as u64, format!("the file ends before position {file_end}")));
        }
        Ok(Some(followed_by(bytes, &memory)))
    }

    /// Bytes `from..to` of the file, below its send mark. Their blocks are checked when they enter the page cache, and serve the next reads
    /// from there. `None` if a read from the disk has to answer, which also reports damage. The log may have changed then.
    pub(super) async fn read_through_cache(&self, from: u32, to: u32) -> Option<Vec<u8>> {
        let version = || (self.generation(), self.log.swaps.get());
        let begun = version();
        self.ensure_verified(from, to).await.ok()?;
        let file = self.send_file().await.ok()??;
        // Nothing is checked of a segment that is gone.
        let is_same = version() == begun && !self.log.state.borrow().is_without(self.base);
        if !is_same || !page_cache::has_pages(file.as_fd(), from.into(), to.into()) {
            return None;
        }
        let mut bytes = vec![0; (to - from) as usize];
        nix::sys::uio::pread(file.as_fd(), &mut bytes, from.into()).ok().filter(|read| *read == bytes.len())?;
        Some(bytes)
    }

    /// Walks batches from `from` (a batch's start) up to `to`, calling `visit` for each; it says whether to continue. Stops at `to` even
    /// within a batch. Damage ends it with an error, once everything before that was visited.
    pub(crate) async fn scan(&self, from: u32, to: u32, mut visit: impl FnMut(&ScannedBatch) -> bool) -> StorageResult<()> {
        let begun = self.generation();
        let mut position = from;
        let mut window_bytes = WINDOW_BYTES_MIN;
        while position < to {
            let window_end = to.min(position.saturating_add(window_bytes));
            if self.generation() != begun {
                // Compaction has put another file in its place: positions mean nothing any more. Callers look at `LogInner::swaps`.
                return Ok(());
            }
            let Some(window) = self.read_sound(position, window_end).await? else { return Ok(()) };
            window_bytes = (window_bytes * 4).min(WINDOW_BYTES_MAX);
            let start = position;
            // Headers that lie wholly in the window.
            while position < to && (position - start) as usize + HEADER_BYTES <= window.len() {
                let header = BatchHeader::parse(&window[(position - start) as usize..]);
                let header = header.map_err(|error| self.corrupt(position, error.to_string()))?;
                let size = u32::try_from(header.size_bytes()).ok().filter(|size| position.checked_add(*size).is_some());
                let size = size.ok_or_else(|| self.corrupt(position, "the batch is longer than a segment"))?;
                let bytes = &window[(position - start) as usize..];
                if header.attributes.is_control() && bytes.len() < size as usize && position > start {
                    // The next window has all of the marker.
                    break;
                }
                let batch = ScannedBatch { position, end: position + size, header, marker: EndTransactionMarker::of_batch(&header, bytes) };
                if !visit(&batch) {
                    return Ok(());
                }
                position = batch.end;
            }
            if position == start {
                return Err(self.corrupt(position, format!("{} bytes are left, too few for a batch", to - position)));
            }
        }
        Ok(())
    }

    /// As [`Self::read_range`]; of a range with damage what lies before that, if it is enough for a header.
    pub(in crate::log) async fn read_sound(&self, from: u32, to: u32) -> StorageResult<Option<Bytes>> {
        let after_header = u64::from(from) + HEADER_BYTES as u64..u64::from(to);
        match self.read_range(from, to).await {
            Err(StorageError::Corrupt { position: Some(at), .. }) if after_header.contains(&at) => self.read_range(from, at as u32).await,
            // The device does not give back all of it: as much as surely does not touch what is further on.
            Err(StorageError::Io(error)) if error.op == IoOp::Read && next_block(from) < to => {
                self.read_range(from, next_block(from)).await
            }
            read => read,
        }
    }
}

fn followed_by(mut of_file: Vec<u8>, memory: &[Bytes]) -> Bytes {
    memory.iter().for_each(|slice| of_file.extend_from_slice(slice));
    of_file.into()
}

fn concat(mut slices: Vec<Bytes>) -> Bytes {
    match slices.len() {
        0 => Bytes::new(),
        1 => slices.swap_remove(0),
        _ => slices.concat().into(),
    }
}

fn next_block(position: u32) -> u32 {
    (position.saturating_add(HEADER_BYTES as u32) / SUM_BLOCK_BYTES + 1).saturating_mul(SUM_BLOCK_BYTES)
}

const WINDOW_BYTES_MIN: u32 = 16 << 10;
const WINDOW_BYTES_MAX: u32 = 256 << 10;
