//! The reads and writes of a `DirectDiskFile`.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use coreline_reactor::DmaBuffer;
use futures_util::StreamExt;

use super::{DirectDiskFile, FileInner, READ_BYTES_MAX, READS_AT_ONCE};
use crate::io::in_flight::Work;
use crate::io::write_threads::Written;
use crate::io::{Chunk, DiskFile, Gathered, IoError, IoOp, IoResult, Piece, block_sums, descriptors, partial, probe};

impl FileInner {
    fn error(&self, op: IoOp, position: Option<u64>, source: io::Error) -> IoError {
        IoError::new(op, &self.path, position, source)
    }

    fn check_aligned(&self, op: IoOp, position: u64, len: usize) -> IoResult<()> {
        let alignment = self.disk.probe.alignment;
        if position.is_multiple_of(alignment as u64) && len.is_multiple_of(alignment) {
            return Ok(());
        }
        let why = format!("{len} bytes at {position} are not aligned to {alignment}");
        Err(self.error(op, Some(position), io::Error::new(io::ErrorKind::InvalidInput, why)))
    }

    /// What is left of a write that ended after `done` bytes.
    async fn write_rest(&self, all: &[u8], position: u64, done: usize) -> IoResult<()> {
        // Short writes are rare (a nearly full device, a signal), so the rest may be copied.
        let write = async |from: usize| {
            let mut rest = coreline_reactor::allocate_dma_buffer(all.len() - from);
            rest.as_bytes_mut().copy_from_slice(&all[from..]);
            self.file.write_at(Rc::new(rest), position + from as u64).await
        };
        let finished = partial::write_on(done..all.len(), self.disk.probe.alignment, write).await;
        finished.map_err(|failed| self.error(IoOp::Write, Some(position + failed.at as u64), failed.error))
    }

    /// One read on the ring, which may stop anywhere.
    async fn read_once(&self, position: u64, len: usize) -> io::Result<DmaBuffer> {
        #[cfg(test)]
        let len = crate::io::direct_tests::until_end_of_extent(position, len);
        self.file.read_at(position, len).await
    }

    /// Reads an aligned range. The result is shorter only at the end of the file.
    async fn read_piece(&self, position: u64, len: usize) -> io::Result<DmaBuffer> {
        let first = self.read_once(position, len).await?;
        if first.len() == len {
            return Ok(first);
        }
        // The size tells the end of the file from a read that has stopped early, as at the end of an extent.
        let existing = || Ok(usize::try_from(self.file.size()?.saturating_sub(position)).map_or(len, |rest| rest.min(len)));
        if first.len() >= existing()? {
            return Ok(first);
        }
        let mut whole = coreline_reactor::allocate_dma_buffer(len);
        whole.as_bytes_mut()[..first.len()].copy_from_slice(first.as_bytes());
        let read = async |from: usize| {
            let rest = self.read_once(position + from as u64, len - from).await?;
            whole.as_bytes_mut()[from..from + rest.len()].copy_from_slice(rest.as_bytes());
            Ok(rest.len())
        };
        let done = partial::read_on(first.len(), self.disk.probe.alignment, existing, read).await?;
        whole.trim_to_size(done);
        Ok(whole)
    }

    async fn read_some(&self, position: u64, len: usize) -> IoResult<Vec<u8>> {
        let alignment = self.disk.probe.alignment as u64;
        let (start, end) = (position - position % alignment, (position + len as u64).next_multiple_of(alignment));
        // Allocate for the bytes that exist, not for the requested length.
        let mut bytes = Vec::with_capacity(len.min(READS_AT_ONCE * READ_BYTES_MAX));
        let pieces = (start..end).step_by(READ_BYTES_MAX).map(async |at| {
            let want = READ_BYTES_MAX.min((end - at) as usize);
            (at, want, self.read_piece(at, want).await)
        });
        let mut reads = std::pin::pin!(futures_util::stream::iter(pieces).buffered(READS_AT_ONCE));
        while let Some((at, want, read)) = reads.next().await {
            let read = read.map_err(|e| self.error(IoOp::Read, Some(at), e))?;
            let skip = position.saturating_sub(at) as usize;
            if read.len() <= skip {
                break;
            }
            let take = (read.len() - skip).min(len - bytes.len());
            bytes.extend_from_slice(&read.as_bytes()[skip..skip + take]);
            if read.len() < want {
                break;
            }
        }
        Ok(bytes)
    }
}

impl AsFd for DirectDiskFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.file.as_fd()
    }
}

impl DirectDiskFile {
    fn reserved(&self, result: io::Result<()>, position: u64) -> IoResult<()> {
        match result {
            // Some file systems, for example NFS, cannot reserve space; then there is no reservation.
            Err(e) if probe::is_lacking(&e) => Ok(()),
            other => other.map_err(|e| self.0.error(IoOp::Allocate, Some(position), e)),
        }
    }

    /// Does what a thread has left of a write and its flush; how long the flush took.
    async fn finish_write(&self, written: io::Result<Written>, all: &[u8], position: u64, sync: bool) -> IoResult<Duration> {
        let Written { bytes, flush } = written.map_err(|e| self.0.error(IoOp::Write, Some(position), e))?;
        self.0.write_rest(all, position, bytes).await?;
        match flush {
            None if sync => self.timed_sync().await,
            flush => Ok(flush.unwrap_or_default()),
        }
    }

    async fn timed_sync(&self) -> IoResult<Duration> {
        let began = Instant::now();
        self.sync().await?;
        Ok(began.elapsed())
    }
}

impl DiskFile for DirectDiskFile {
    type Buffer = DmaBuffer;

    async fn write_at(&self, buffer: Rc<DmaBuffer>, position: u64) -> IoResult<()> {
        let _watched = self.0.disk.calls.begin(Work::Write);
        self.0.check_aligned(IoOp::Write, position, buffer.len())?;
        let written = self.0.file.write_at(buffer.clone(), position).await;
        let done = written.map_err(|e| self.0.error(IoOp::Write, Some(position), e))?;
        self.0.write_rest(buffer.as_bytes(), position, done).await
    }

    async fn write_gathered(&self, bytes: Rc<Gathered<DmaBuffer>>, position: u64) -> IoResult<()> {
        let _watched = self.0.disk.calls.begin(Work::Write);
        self.0.check_aligned(IoOp::Write, position, bytes.buffer.len())?;
        let written = self.0.file.write_parts_at(bytes.clone(), position).await;
        let done = written.map_err(|e| self.0.error(IoOp::Write, Some(position), e))?;
        if done < bytes.buffer.len() { self.0.write_rest(&bytes.to_vec(), position, done).await } else { Ok(()) }
    }

    async fn write_gathered_durably(&self, bytes: Rc<Gathered<DmaBuffer>>, position: u64) -> IoResult<()> {
        /// The platform has refused a write that flushes itself, as gVisor does. Such a call has written nothing.
        static IS_LACKING: AtomicBool = AtomicBool::new(false);
        if IS_LACKING.load(Ordering::Relaxed) {
            self.write_gathered(bytes, position).await?;
            return self.sync().await;
        }
        let _watched = self.0.disk.calls.begin(Work::Write);
        self.0.check_aligned(IoOp::Write, position, bytes.buffer.len())?;
        let written = self.0.file.write_parts_durably_at(bytes.clone(), position).await;
        if let Some(error) = written.as_ref().err().filter(|error| probe::is_lacking(error)) {
            // If it was the disk after all, this fails too.
            self.write_gathered(bytes, position).await?;
            if !IS_LACKING.swap(true, Ordering::Relaxed) {
                tracing::info!(%error, "this platform has no writes with RWF_DSYNC: bulk loads are written and then flushed");
            }
            return self.sync().await;
        }
        let done = written.map_err(|e| self.0.error(IoOp::Write, Some(position), e))?;
        if done < bytes.buffer.len() {
            self.0.write_rest(&bytes.to_vec(), position, done).await?;
            self.sync().await?;
        }
        Ok(())
    }

    async fn write_now(&self, buffer: Rc<DmaBuffer>, position: u64, sync: bool) -> IoResult<Duration> {
        let _watched = self.0.disk.calls.begin(Work::Write);
        self.0.check_aligned(IoOp::Write, position, buffer.as_bytes().len())?;
        let Some(written) = self.0.disk.write_threads.write(self, &buffer, position, sync).await else {
            self.write_at(buffer, position).await?;
            return if sync { self.timed_sync().await } else { Ok(Duration::ZERO) };
        };
        self.finish_write(written, buffer.as_bytes(), position, sync).await
    }

    async fn write_piece_now(&self, piece: Rc<Piece>, position: u64, sync: bool) -> IoResult<Duration> {
        let _watched = self.0.disk.calls.begin_if_apart(Work::Write);
        self.0.check_aligned(IoOp::Write, position, piece.len())?;
        if let Some(written) = self.0.disk.write_threads.write(self, &piece, position, sync).await {
            return self.finish_write(written, piece.bytes(), position, sync).await;
        }
        self.write_piece_at(piece, position).await?;
        if sync { self.timed_sync().await } else { Ok(Duration::ZERO) }
    }

    async fn write_piece_at(&self, piece: Rc<Piece>, position: u64) -> IoResult<()> {
        let _watched = self.0.disk.calls.begin(Work::Write);
        self.0.check_aligned(IoOp::Write, position, piece.len())?;
        let written = self.0.file.write_bytes_at(Rc::clone(&piece), Piece::bytes, position).await;
        let done = written.map_err(|e| self.0.error(IoOp::Write, Some(position), e))?;
        self.0.write_rest(piece.bytes(), position, done).await
    }

    async fn read_at(&self, position: u64, len: usize) -> IoResult<Vec<u8>> {
        self.0.disk.calls.begin(Work::Read).during(self.0.read_some(position, len)).await
    }

    async fn read_summed(&self, range: Range<u64>, block: u32, memory: Chunk) -> IoResult<(Chunk, Vec<u32>)> {
        let (disk, start) = (&self.0.disk, range.start);
        let failed = |e| self.0.error(IoOp::Read, Some(start), e);
        // The thread needs a descriptor of its own, because it goes on if nobody waits for it any more.
        let (file, alignment) = (self.as_fd().try_clone_to_owned().map_err(failed)?, disk.probe.alignment);
        if descriptors::is_reserved(&file) {
            return Err(failed(io::Error::from_raw_os_error(libc::EMFILE)));
        }
        let _watched = disk.calls.begin_if_apart(Work::Read);
        let read = disk.check_threads.run(move |throttle| block_sums::read_direct(&file, range, (block, alignment), memory, throttle));
        read.await.map_err(failed)
    }

    async fn sync(&self) -> IoResult<()> {
        let _watched = self.0.disk.calls.begin(Work::Write);
        self.0.file.sync_data().await.map_err(|e| self.0.error(IoOp::Sync, None, e))
    }

    async fn size(&self) -> IoResult<u64> {
        self.0.file.size().map_err(|e| self.0.error(IoOp::List, None, e))
    }

    async fn allocate(&self, position: u64, len: u64) -> IoResult<()> {
        let _watched = self.0.disk.calls.begin(Work::Write);
        self.reserved(self.0.file.reserve(position + len).await, position)
    }

    async fn extend(&self, position: u64, len: u64) -> IoResult<()> {
        let _watched = self.0.disk.calls.begin(Work::Write);
        self.reserved(self.0.file.extend(position, len).await, position)
    }

    async fn truncate(&self, size: u64) -> IoResult<()> {
        let _watched = self.0.disk.calls.begin(Work::Write);
        if self.0.disk.calls.0.get().is_some()
            && let Ok(copy) = self.as_fd().try_clone_to_owned()
        {
            // The executor's pool serves the other disks too.
            return self.0.disk.calls.blocking(IoOp::Truncate, self.path(), move || File::from(copy).set_len(size)).await;
        }
        self.0.file.truncate(size).await.map_err(|e| self.0.error(IoOp::Truncate, Some(size), e))
    }

    fn path(&self) -> &Path {
        &self.0.path
    }

    fn will_be_removed(&self) {
        self.0.removed.set(true);
    }
}
