//! Reads a file sequentially in pieces. The next piece is read while the caller processes the current one, so that device and CPU work in
//! parallel.
//!
//! Bytes are returned without copying, except for a range that spans two pieces. Returned bytes keep their whole piece in memory.

use std::future::{Future, poll_fn};
use std::pin::Pin;

use bytes::{Bytes, BytesMut};
use futures_util::future::{MaybeDone, maybe_done};

use crate::io::{DiskFile, IoResult};

/// The start of a file is read in small pieces. Most starts read no more, and fresh memory for large ones would take most of their time.
const SMALL_PIECES_UNTIL: u64 = 10 << 20;
const SMALL_PIECE_BYTES: usize = 256 << 10;

/// A file with the current piece and the next one.
pub(super) struct ReadAhead<F> {
    file: F,
    size: u64,
    /// Usual bytes per read.
    piece: usize,
    /// Position and bytes of the current piece.
    current: (u64, Bytes),
    /// The read of the piece after the current one.
    next: Option<Reading>,
}

type Read = Pin<Box<dyn Future<Output = IoResult<Vec<u8>>>>>;

/// A read that is sent to the device when it is first polled.
struct Reading {
    start: u64,
    len: usize,
    read: Pin<Box<MaybeDone<Read>>>,
}

impl<F: DiskFile> ReadAhead<F> {
    /// Reads `file`, which has `size` bytes, usually `piece` bytes at a time.
    pub(super) fn new(file: F, size: u64, piece: usize) -> ReadAhead<F> {
        ReadAhead { file, size, piece, current: (0, Bytes::new()), next: None }
    }

    /// Returns `len` bytes at `position`; `None` if the file ends earlier.
    pub(super) async fn bytes(&mut self, position: u64, len: usize) -> IoResult<Option<Bytes>> {
        if position + len as u64 > self.size {
            return Ok(None);
        }
        if let Some(held) = self.held(position, len) {
            return Ok(Some(held));
        }
        let head = self.rest_from(position);
        let (behind, wanted) = (position + head.len() as u64, len - head.len());
        match self.next.take().filter(|next| next.start == behind && next.len >= wanted) {
            None => self.advance(self.begin(position, len.max(self.piece_at(position)))).await?,
            Some(next) => {
                self.advance(next).await?;
                if !head.is_empty() {
                    return Ok(self.held(behind, wanted).map(|rest| joined(&head, &rest)));
                }
            }
        }
        Ok(self.held(position, len))
    }

    /// Reads up to `len` bytes at `position`, without reading ahead.
    pub(super) async fn alone(&self, position: u64, len: usize) -> IoResult<Vec<u8>> {
        self.file.read_at(position, len).await
    }

    /// Frees the memory of both pieces, as there may be thousands of files.
    pub(super) fn close(&mut self) {
        (self.current, self.next) = ((0, Bytes::new()), None);
    }

    /// The bytes at `position`, if the current piece has all of them.
    fn held(&self, position: u64, len: usize) -> Option<Bytes> {
        let rest = self.rest_from(position);
        (rest.len() >= len).then(|| rest.slice(..len))
    }

    /// The current piece from `position` on; empty if `position` is outside of it.
    fn rest_from(&self, position: u64) -> Bytes {
        let (start, bytes) = &self.current;
        let inside = position.checked_sub(*start).filter(|at| *at < bytes.len() as u64);
        inside.map_or_else(Bytes::new, |at| bytes.slice(at as usize..))
    }

    fn piece_at(&self, position: u64) -> usize {
        if position < SMALL_PIECES_UNTIL { self.piece.min(SMALL_PIECE_BYTES) } else { self.piece }
    }

    fn begin(&self, start: u64, len: usize) -> Reading {
        let file = self.file.clone();
        let len = len.min((self.size - start) as usize);
        let read: Read = Box::pin(async move { file.read_at(start, len).await });
        Reading { start, len, read: Box::pin(maybe_done(read)) }
    }

    /// Waits for a piece and makes it the current one. The read of the next piece is sent to the device before this returns.
    async fn advance(&mut self, mut reading: Reading) -> IoResult<()> {
        let behind = reading.start + reading.len as u64;
        self.current = (0, Bytes::new());
        self.next = (behind < self.size).then(|| self.begin(behind, self.piece_at(behind)));
        poll_fn(|cx| {
            if let Some(next) = &mut self.next {
                let _ = next.read.as_mut().poll(cx);
            }
            reading.read.as_mut().poll(cx)
        })
        .await;
        let read = reading.read.as_mut().take_output().expect("it was waited for")?;
        self.current = (reading.start, Bytes::from(read));
        Ok(())
    }
}

fn joined(head: &[u8], rest: &[u8]) -> Bytes {
    let mut joined = BytesMut::with_capacity(head.len() + rest.len());
    joined.extend_from_slice(head);
    joined.extend_from_slice(rest);
    joined.freeze()
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::rc::Rc;

    use futures_lite::future::block_on;
    use proptest::prelude::*;

    use super::*;
    use crate::io::{Disk, DiskBuffer, OpenMode, SimDisk};

    const FILE_BYTES: usize = 40 * 4096;

    proptest! {
        #[test]
        fn every_range_is_what_the_file_holds(
            pieces in 1usize..12,
            ranges in proptest::collection::vec((0..FILE_BYTES + 5000, 0usize..30_000, any::<bool>()), 1..40),
        ) {
            let disk = SimDisk::new(1);
            disk.mkdir("/d");
            let mut buffer = disk.buffer(FILE_BYTES);
            buffer.bytes_mut().iter_mut().enumerate().for_each(|(at, byte)| *byte = (at * 7 / 512 + at) as u8);
            let content = buffer.bytes().to_vec();
            block_on(async {
                let file = disk.open(Path::new("/d/f"), OpenMode::CreateNew).await.unwrap();
                file.write_at(Rc::new(buffer), 0).await.unwrap();
                let mut ahead = ReadAhead::new(file, FILE_BYTES as u64, pieces * 4096);
                let mut behind = 0;
                for (anywhere, len, follows) in ranges {
                    // Mostly sequential, like frames.
                    let at = if follows { behind } else { anywhere };
                    let read = ahead.bytes(at as u64, len).await.unwrap();
                    assert_eq!(read.as_deref(), content.get(at..at + len), "{len} bytes at {at}");
                    behind = at + len;
                }
            });
        }
    }
}
