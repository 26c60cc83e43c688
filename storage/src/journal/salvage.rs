//! Reads every intact frame of a journal, whatever is missing around it, for `repair/`. Released frames count too: in a copy of a running
//! broker, the segments may lack their records.

use std::path::Path;

use bytes::Bytes;

use super::frame::{self, FRAME_HEADER_BYTES, FrameHeader};
use super::state::JournalState;
use super::{EntryHeader, FrameId, Ticket, arena, recycle, shared};
use crate::error::StorageResult;
use crate::io::{Disk, DiskFile, OfflineDisk, OpenMode, shared_memory};
use crate::limits::ALIGNMENT_MIN;

/// An entry, or the part of it that one frame holds.
pub(crate) struct Part<'a> {
    pub(crate) frame: FrameId,
    pub(crate) header: EntryHeader,
    /// Position of `data` in the entry's data.
    pub(crate) at: u32,
    pub(crate) data: &'a [u8],
    /// The file with `data`, and the position there; `None` for shared memory.
    pub(crate) place: Option<(&'a <OfflineDisk as Disk>::File, u64)>,
}

/// The sequence of the table `base` after which the journal was last opened, if its state can be read.
pub(crate) async fn opened_after(dir: &Path) -> Option<u64> {
    Some(JournalState::read(&OfflineDisk, dir).await.ok()?.1?.0.base)
}

/// Visits the parts of the newest generation in their order.
pub(crate) async fn read(dir: &Path, journal: u64, memory_dir: &Path, visit: &mut dyn FnMut(Part<'_>)) -> StorageResult<()> {
    let state = JournalState::read(&OfflineDisk, dir).await.ok().and_then(|(_, state)| state);
    let (mut generation, mut frames) = (state.map_or(0, |(state, _)| state.generation), Vec::new());
    for (_, path, size) in recycle::list(&OfflineDisk, dir).await? {
        let (file, mut position) = (OfflineDisk.open(&path, OpenMode::Read).await?, 0);
        while position < size {
            let header = frame_at(&file, position).await.map(|(header, _)| header).filter(|header| header.journal == journal);
            if let Some(header) = header {
                generation = generation.max(header.generation);
                frames.push((header.generation, header.sequence, file.clone(), position));
            }
            position += header.map_or(ALIGNMENT_MIN as u64, |header| u64::from(header.len));
        }
    }
    frames.retain(|(of, ..)| *of == generation);
    frames.sort_by_key(|(_, sequence, ..)| *sequence);
    let mut take = |of: &FrameHeader, bytes: &[u8], place: Option<(&<OfflineDisk as Disk>::File, u64)>| {
        for (header, fragment, data) in frame::entries(bytes, of).flatten() {
            let place = place.map(|(file, position)| (file, position + (data.as_ptr().addr() - bytes.as_ptr().addr()) as u64));
            visit(Part { frame: FrameId { generation, sequence: Ticket(of.sequence) }, header, at: fragment.at, data, place });
        }
    };
    for (.., file, position) in &frames {
        if let Some((header, bytes)) = frame_at(file, *position).await {
            take(&header, &bytes, Some((file, *position)));
        }
    }
    let Some(memory) = memory(dir, memory_dir).await else { return Ok(()) };
    let Some(left) = shared::left(&memory, journal, generation, frames.last().map_or(0, |(_, sequence, ..)| *sequence)) else {
        return Ok(());
    };
    left.for_each(|(header, bytes)| take(&header, &bytes, None));
    for (sequence, header, data) in arena::left(&memory) {
        visit(Part { frame: FrameId { generation, sequence }, header, at: 0, data: &data, place: None });
    }
    Ok(())
}

async fn frame_at(file: &impl DiskFile, position: u64) -> Option<(FrameHeader, Vec<u8>)> {
    let header = frame::peek(&file.read_at(position, FRAME_HEADER_BYTES).await.ok()?)?;
    let bytes = file.read_at(position, header.len as usize).await.ok()?;
    Some((frame::check(&bytes)?, bytes))
}

/// What a killed broker has left in shared memory, or the copy that a start has made of it.
async fn memory(dir: &Path, memory_dir: &Path) -> Option<Bytes> {
    let left = shared_memory::find_left(memory_dir, dir).ok().flatten().and_then(|file| shared_memory::read_left(&file).ok()?);
    match left {
        Some(memory) => Some(memory),
        None => shared::saved(&OfflineDisk, dir).await.ok()?,
    }
}
