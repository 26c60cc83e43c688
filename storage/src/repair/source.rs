//! `Source`: all that is left of a segment, which is its file with the journals' bytes laid over it. What is missing reads as zeros.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures_lite::future::block_on;

use super::journaled::Piece;
use crate::error::StorageResult;
use crate::io::{DirEntry, Disk, DiskFile, OfflineDisk, OpenMode, list_if_present};
use crate::limits::ALIGNMENT_MIN;

/// Bytes per read.
pub(super) const WINDOW_BYTES: usize = 4 << 20;

/// A segment's file.
#[derive(Clone, Debug)]
pub(super) struct SegmentFile {
    pub(super) path: PathBuf,
    /// The bytes of it that count; 0 if it is missing.
    pub(super) size: u64,
}

pub(super) struct Source<'a> {
    file: Option<<OfflineDisk as Disk>::File>,
    file_size: u64,
    pieces: &'a [Piece],
    pub(super) size: u64,
    /// The last read, with its position.
    window: (u64, Bytes),
}

impl<'a> Source<'a> {
    pub(super) fn open(file: &SegmentFile, pieces: &'a [Piece]) -> StorageResult<Source<'a>> {
        let opened = (file.size > 0).then(|| block_on(OfflineDisk.open(&file.path, OpenMode::Read))).transpose()?;
        let size = pieces.iter().map(Piece::end).fold(file.size, u64::max).min(i32::MAX as u64);
        Ok(Source { file: opened, file_size: file.size, pieces, size, window: (0, Bytes::new()) })
    }

    /// Up to `len` bytes; fewer only at the end.
    pub(super) fn read(&mut self, position: u64, len: usize) -> StorageResult<Bytes> {
        let left = self.size.saturating_sub(position) as usize;
        let len = len.min(left);
        if position < self.window.0 || position + len as u64 > self.window.0 + self.window.1.len() as u64 {
            let wanted = len.max(WINDOW_BYTES).min(left);
            let mut bytes = self.read_file(position, wanted.min(self.file_size.saturating_sub(position) as usize));
            bytes.resize(wanted, 0);
            self.pieces.iter().try_for_each(|piece| piece.lay_over(&mut bytes, position))?;
            self.window = (position, bytes.into());
        }
        let from = (position - self.window.0) as usize;
        Ok(self.window.1.slice(from..from + len))
    }

    /// A bad sector costs only its surroundings.
    fn read_file(&self, position: u64, len: usize) -> Vec<u8> {
        let Some(file) = &self.file else { return Vec::new() };
        block_on(file.read_at(position, len)).unwrap_or_else(|_| {
            let mut bytes = vec![0; len];
            for (at, block) in (position..).step_by(ALIGNMENT_MIN).zip(bytes.chunks_mut(ALIGNMENT_MIN)) {
                let read = block_on(file.read_at(at, block.len())).unwrap_or_default();
                block[..read.len()].copy_from_slice(&read);
            }
            bytes
        })
    }
}

/// The entries of a directory that may be missing.
pub(super) fn list(dir: &Path) -> StorageResult<Vec<DirEntry>> {
    Ok(block_on(list_if_present(&OfflineDisk, dir))?)
}
