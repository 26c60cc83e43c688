//! `Chunk`: an aligned, append-only piece of memory whose published prefix can be read, also on other threads, while more is appended.
//!
//! One writer owns the [`Chunk`] (it is not `Sync` and cannot be cloned) and appends. Readers hold [`Bytes`] slices of bytes published
//! before the slice was made; these never change, so no reader ever waits. Memory comes from a [`ChunkPool`] with a budget and returns to
//! the pool when the chunk and its last slice are dropped. Memory that is only held by slices is *lent*. It has a limit of its own, so that
//! slow readers do not use up the writers' budget. Chunks that are *set aside* in spare memory are outside the budget.

#![allow(unsafe_code)]

use std::alloc::Layout;
use std::cell::Cell;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::ptr::NonNull;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;

use super::loans::Loan;
use super::slabs::{Lease, Slabs};
use super::streaming;
use crate::limits::ALIGNMENT_MIN;

/// Most blocks that a pool keeps for reuse; further ones are freed.
const FREE_BLOCKS_MAX: usize = 1024;
/// Each takes a system call, for which the shard's requests wait.
const FREED_AT_ONCE: usize = 4;
/// Quarters of the budget that are kept for reuse at most: what a checkpoint frees of a full pool.
const FREE_QUARTERS: usize = 3;
/// Divisor of the budget that gives the lent bytes allowed in addition to it. Lent bytes beyond that count towards the budget.
const LENT_BYTES_PART: usize = 2;

static WAITS_FOR_READERS: AtomicUsize = AtomicUsize::new(0);

/// Grows as long as a writer of this process waits for memory that readers hold.
pub fn waits_for_readers() -> usize {
    WAITS_FOR_READERS.load(Ordering::Relaxed)
}

/// Allocates chunks of memory within a budget. Clones share the budget.
#[derive(Clone)]
pub struct ChunkPool(Arc<Shared>);

#[derive(Default)]
struct Shared {
    budget_bytes: AtomicUsize,
    /// Bytes of all live chunks, including those only held by slices, but without the blocks kept for reuse.
    used_bytes: AtomicUsize,
    /// The part of `used_bytes` whose chunk was dropped and that only slices hold.
    lent_bytes: AtomicUsize,
    /// Bytes in `free`; changed under its lock.
    free_bytes: AtomicUsize,
    /// Blocks for reuse. Appends and reads never wait for the lock: if another thread has it, they allocate or free the block.
    free: Mutex<Free>,
    /// Bytes of the chunks that were set aside, until their last slices are gone.
    spare_bytes: AtomicUsize,
    slabs: Arc<Slabs>,
}

#[derive(Default)]
struct Free {
    /// In the order in which they came back. The newest that fits is used first.
    blocks: Vec<Memory>,
    /// So many of the oldest were here when [`ChunkPool::free_unused`] was last done.
    unused: usize,
}

impl ChunkPool {
    /// Creates a pool with at most `budget_bytes` bytes in chunks, plus half as much in slices whose chunks were dropped.
    pub fn new(budget_bytes: usize) -> ChunkPool {
        ChunkPool(Arc::new(Shared { budget_bytes: AtomicUsize::new(budget_bytes), ..Shared::default() }))
    }

    /// Creates an empty chunk of at least `capacity` bytes, rounded up to the alignment. `None` if the budget or the memory is exhausted.
    pub fn chunk(&self, capacity: usize) -> Option<Chunk> {
        let capacity = capacity.max(1).checked_next_multiple_of(ALIGNMENT_MIN)?;
        let bound = self.0.budget().saturating_add(self.0.lent_beside());
        self.0
            .used_bytes
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |used| used.checked_add(capacity).filter(|&total| total <= bound))
            .ok()?;
        let memory = Memory::cut(&self.0.slabs, capacity).or_else(|| self.0.take_free(capacity)).or_else(|| Memory::allocate(capacity));
        let Some(memory) = memory else {
            self.0.used_bytes.fetch_sub(capacity, Ordering::Relaxed);
            return None;
        };
        Some(Chunk {
            block: Arc::new(Block {
                memory: Some(memory),
                lent: AtomicBool::new(false),
                spare_bytes: AtomicUsize::new(0),
                pool: self.0.clone(),
            }),
            len: Cell::new(0),
        })
    }

    /// Frees the blocks kept for reuse. Called while nothing is being written.
    pub fn shrink(&self) {
        let mut free = self.0.free.lock().unwrap_or_else(PoisonError::into_inner);
        self.0.free_bytes.store(0, Ordering::Relaxed);
        *free = Free::default();
    }

    /// Frees a few of the blocks that no chunk has needed since this last returned true: what a burst has left, and sizes that are rare.
    /// True if none of them is left.
    pub(crate) fn free_unused(&self) -> bool {
        let Ok(mut free) = self.0.free.try_lock() else { return false };
        let count = free.unused.min(FREED_AT_ONCE);
        for block in free.blocks.drain(..count) {
            self.0.free_bytes.fetch_sub(block.layout.size(), Ordering::Relaxed);
            block.free_with_pages();
        }
        free.unused -= count;
        let is_done = free.unused == 0;
        if is_done {
            free.unused = free.blocks.len();
        }
        is_done
    }

    /// The stock from which chunks are cut first.
    pub(crate) fn slabs(&self) -> &Slabs {
        &self.0.slabs
    }

    /// Bytes that were set aside and are still held.
    pub(crate) fn spare_bytes(&self) -> usize {
        self.0.spare_bytes.load(Ordering::Relaxed)
    }

    /// Bytes that chunks and slices hold within the budget.
    pub fn used_bytes(&self) -> usize {
        self.0.used_bytes.load(Ordering::Relaxed)
    }

    /// The part of `used_bytes` that only slices hold.
    pub fn lent_bytes(&self) -> usize {
        self.0.lent_bytes.load(Ordering::Relaxed)
    }

    /// Bytes available for new chunks.
    pub(crate) fn room_bytes(&self) -> usize {
        (self.0.budget() + self.0.lent_beside()).saturating_sub(self.used_bytes())
    }

    /// Whether readers hold more than half of the lent bytes allowed. New readers should then read from the file if they can.
    pub(crate) fn is_lent_out(&self) -> bool {
        self.lent_bytes() > self.0.budget() / LENT_BYTES_PART / 2
    }

    /// A writer waits for so many bytes. Readers are to blame if they leave it less than that, or less than half of the budget.
    pub(crate) fn note_wait(&self, bytes: usize) {
        let (budget, taken) = (self.0.budget(), self.lent_bytes().saturating_sub(self.0.budget() / LENT_BYTES_PART));
        if taken > budget.saturating_sub(bytes).min(budget / 2) {
            WAITS_FOR_READERS.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Raises the budget to at least `bytes`.
    pub(crate) fn raise_budget(&self, bytes: usize) {
        self.0.budget_bytes.fetch_max(bytes.next_multiple_of(ALIGNMENT_MIN), Ordering::Relaxed);
    }

    /// The budget in bytes.
    #[inline]
    pub(crate) fn budget_bytes(&self) -> usize {
        self.0.budget()
    }
}

impl Shared {
    #[inline]
    fn budget(&self) -> usize {
        self.budget_bytes.load(Ordering::Relaxed)
    }

    /// Lent bytes that do not count towards the budget.
    fn lent_beside(&self) -> usize {
        self.lent_bytes.load(Ordering::Relaxed).min(self.budget() / LENT_BYTES_PART)
    }

    fn take_free(&self, capacity: usize) -> Option<Memory> {
        let mut free = self.free.try_lock().ok()?;
        let at = free.blocks.iter().rposition(|m| m.layout.size() == capacity)?;
        self.free_bytes.fetch_sub(capacity, Ordering::Relaxed);
        free.unused -= usize::from(at < free.unused);
        Some(free.blocks.remove(at))
    }

    fn give_back(&self, memory: Memory) {
        if memory.lease.is_some() {
            return;
        }
        let Ok(mut free) = self.free.try_lock() else { return };
        let kept = self.free_bytes.load(Ordering::Relaxed) + memory.layout.size();
        if free.blocks.len() < FREE_BLOCKS_MAX && kept + self.slabs.bytes() <= self.budget() / 4 * FREE_QUARTERS {
            self.free_bytes.store(kept, Ordering::Relaxed);
            free.blocks.push(memory);
        }
    }
}

/// A piece of aligned memory, uninitialised until written.
struct Memory {
    start: NonNull<u8>,
    layout: Layout,
    /// The slab that it is part of, unless it came from the allocator.
    lease: Option<Arc<Lease>>,
}

// SAFETY: `Memory` is the sole owner of its allocation, which any thread may read, write or free. `Chunk` and `Slice` coordinate the
// accesses: one writer above the published length, readers below it.
unsafe impl Send for Memory {}
// SAFETY: a shared `&Memory` only exposes the address; each access through it has its own justification.
unsafe impl Sync for Memory {}

impl Memory {
    fn allocate(capacity: usize) -> Option<Memory> {
        let layout = Layout::from_size_align(capacity, ALIGNMENT_MIN).ok()?;
        // SAFETY: `capacity` is not zero (callers round up to the alignment), as `alloc` requires.
        let start = NonNull::new(unsafe { std::alloc::alloc(layout) })?;
        Some(Memory { start, layout, lease: None })
    }

    /// The allocator would keep its pages for as long as any neighbour is in use.
    fn free_with_pages(self) {
        let page = super::page_cache::page_bytes() as usize;
        if self.start.addr().get().is_multiple_of(page) && self.layout.size().is_multiple_of(page) {
            // SAFETY: whole pages of an allocation that nobody else has, and whose content is not read again. A failure only keeps them.
            unsafe { libc::madvise(self.start.as_ptr().cast(), self.layout.size(), libc::MADV_DONTNEED) };
        }
    }

    fn cut(slabs: &Arc<Slabs>, capacity: usize) -> Option<Memory> {
        let layout = Layout::from_size_align(capacity, ALIGNMENT_MIN).ok()?;
        slabs.cut(capacity).map(|(start, lease)| Memory { start, layout, lease: Some(lease) })
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        if self.lease.is_some() {
            return;
        }
        // SAFETY: `start` came from `alloc` with this very layout and is freed only here, once.
        unsafe { std::alloc::dealloc(self.start.as_ptr(), self.layout) }
    }
}

/// The memory of one chunk; returns to the pool with the last reference.
struct Block {
    /// `None` only while dropping.
    memory: Option<Memory>,
    /// The chunk was dropped, and its memory counts as lent.
    lent: AtomicBool,
    /// What it counts for in spare memory; 0 unless it was set aside.
    spare_bytes: AtomicUsize,
    pool: Arc<Shared>,
}

impl Block {
    #[inline]
    fn memory(&self) -> &Memory {
        self.memory.as_ref().expect("taken only in drop")
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        if let Some(memory) = self.memory.take() {
            if *self.lent.get_mut() {
                self.pool.lent_bytes.fetch_sub(memory.layout.size(), Ordering::Relaxed);
            }
            match *self.spare_bytes.get_mut() {
                0 => self.pool.used_bytes.fetch_sub(memory.layout.size(), Ordering::Relaxed),
                bytes => self.pool.spare_bytes.fetch_sub(bytes, Ordering::Relaxed),
            };
            self.pool.give_back(memory);
        }
    }
}

/// An append-only piece of aligned memory with one writer. See the module documentation.
pub struct Chunk {
    block: Arc<Block>,
    /// Published length: bytes below are written and never change again. A `Cell` makes the chunk `!Sync`: one writer.
    len: Cell<usize>,
}

impl Chunk {
    /// Copies as much of `data` as fits after the published bytes and publishes it. Returns the number of bytes copied. Many bytes
    /// go past the CPU's caches, so whoever needs them again at once reads `data`.
    #[inline]
    pub fn append(&self, data: &[u8]) -> usize {
        let len = self.len.get();
        let memory = self.block.memory();
        let taken = data.len().min(memory.layout.size() - len);
        tally!(copied, taken);
        // SAFETY: the target range `len..len + taken` lies within the allocation. It is above the published length, so no slice (`bytes`,
        // `Slice`) covers it and no reader on any thread looks at it; this is the only writer, because `Chunk` is neither `Clone` nor
        // `Sync`. `data` cannot overlap it: a `&[u8]` into this memory lies below the published length.
        unsafe {
            streaming::copy_to(memory.start.as_ptr().add(len), &data[..taken]);
        }
        self.len.set(len + taken);
        taken
    }

    /// Reads up to `most` bytes of a file, as far as they fit, after the published bytes and publishes them. Blocks. Returns their number.
    pub(crate) fn append_from(&self, file: BorrowedFd<'_>, position: u64, most: usize) -> io::Result<usize> {
        let position = libc::off_t::try_from(position).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
        let (len, most) = (self.len(), most.min(self.remaining()));
        // SAFETY: the range `len..len + most` lies within the allocation and above the published length, as in `append`. Only what the
        // kernel has written is published.
        let read = unsafe { libc::pread(file.as_raw_fd(), self.block.memory().start.as_ptr().add(len).cast(), most, position) };
        let read = usize::try_from(read).map_err(|_| io::Error::last_os_error())?;
        self.len.set(len + read);
        Ok(read)
    }

    /// Moves it from the budget to spare memory, where it counts with `extra` bytes that describe it. False if that cannot be done.
    pub(crate) fn set_aside(&self, extra: usize) -> bool {
        let bytes = self.capacity() + extra;
        let is_moved = self.block.spare_bytes.compare_exchange(0, bytes, Ordering::Relaxed, Ordering::Relaxed).is_ok();
        if is_moved {
            self.block.pool.used_bytes.fetch_sub(self.capacity(), Ordering::Relaxed);
            self.block.pool.spare_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
        is_moved
    }

    /// Whether it counts as spare memory.
    pub(crate) fn is_set_aside(&self) -> bool {
        self.block.spare_bytes.load(Ordering::Relaxed) > 0
    }

    /// Published bytes.
    #[inline]
    pub fn len(&self) -> usize {
        self.len.get()
    }

    /// Whether nothing was appended yet.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Total size in bytes, a multiple of the alignment.
    #[inline]
    pub fn capacity(&self) -> usize {
        self.block.memory().layout.size()
    }

    /// Bytes that still fit.
    #[inline]
    pub fn remaining(&self) -> usize {
        self.capacity() - self.len()
    }

    /// The published bytes. Appending is allowed while the slice is held, because it writes after it.
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: the first `len` bytes are initialised and never change again; the memory lives as long as `self.block`, which `&self`
        // keeps.
        unsafe { std::slice::from_raw_parts(self.block.memory().start.as_ptr(), self.len.get()) }
    }

    /// A reference-counted slice of published bytes; it may outlive the chunk and be sent to other threads.
    ///
    /// # Panics
    /// When `range` is not within the published bytes.
    #[inline]
    pub fn share(&self, range: Range<usize>) -> Slice {
        assert!(range.start <= range.end && range.end <= self.len(), "slice {range:?} of a chunk with {} published bytes", self.len());
        Slice { block: self.block.clone(), range }
    }

    /// As `share`, at the price of an allocation.
    pub fn slice(&self, range: Range<usize>) -> Bytes {
        let slice = self.share(range);
        if slice.range.is_empty() { Bytes::new() } else { Bytes::from_owner(slice) }
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        // Without slices the block returns to the pool at once.
        if Arc::strong_count(&self.block) > 1 && self.block.spare_bytes.load(Ordering::Relaxed) == 0 {
            self.block.pool.lent_bytes.fetch_add(self.capacity(), Ordering::Relaxed);
            self.block.lent.store(true, Ordering::Relaxed);
        }
    }
}

impl std::fmt::Debug for Chunk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Chunk").field("len", &self.len()).field("capacity", &self.capacity()).finish()
    }
}

/// A range of published bytes, which keeps their memory.
#[derive(Clone)]
pub struct Slice {
    block: Arc<Block>,
    range: Range<usize>,
}

impl Slice {
    /// Removes the first `len` bytes, at most all.
    pub fn advance(&mut self, len: usize) {
        self.range.start += len.min(self.range.len());
    }

    /// With a loan, and only then, the pages of these bytes may be given to a socket. `None` if they have to be copied.
    pub fn lend(&self) -> Option<Loan> {
        self.block.memory().lease.as_ref()?.lend(self.as_ref(), self.block.pool.lent_bytes.load(Ordering::Relaxed))
    }

    /// Keeps only the first `len` bytes.
    pub fn truncate(&mut self, len: usize) {
        self.range.end = self.range.start + len.min(self.range.len());
    }
}

impl std::fmt::Debug for Slice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Slice").field(&self.range).finish()
    }
}

impl AsRef<[u8]> for Slice {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        // SAFETY: `range` was within the published bytes when the slice was made. They were written before that by the thread that made it,
        // so whoever received the slice sees them; they never change again: the writer only touches bytes above the published length, which
        // only grows, and the memory is reused only after the last `Arc<Block>` is gone.
        unsafe { std::slice::from_raw_parts(self.block.memory().start.as_ptr().add(self.range.start), self.range.len()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_publish_and_slices_outlive_the_chunk() {
        let pool = ChunkPool::new(3 * 4096);
        let chunk = pool.chunk(5000).unwrap();
        assert_eq!(chunk.capacity(), 8192);
        assert_eq!(chunk.bytes().as_ptr() as usize % 4096, 0);
        assert_eq!(chunk.append(b"hello "), 6);
        let before = chunk.bytes();
        let slice = chunk.slice(1..4);
        assert_eq!(chunk.append(b"world"), 5);
        assert_eq!(before, b"hello ", "what was published stays");
        assert_eq!(chunk.bytes(), b"hello world");
        assert_eq!(chunk.append(&vec![7; 9000]), 8192 - 11, "the rest does not fit");
        assert_eq!((chunk.remaining(), chunk.append(b"x")), (0, 0));
        assert!(pool.chunk(8192).is_none(), "over the budget");
        drop(chunk);
        assert_eq!((pool.used_bytes(), pool.lent_bytes()), (8192, 8192), "a slice keeps the memory");
        assert_eq!(&slice[..], b"ell");
        drop(slice);
        assert_eq!((pool.used_bytes(), pool.lent_bytes()), (0, 0));
        assert!(pool.chunk(8192).is_some());
        assert!(pool.chunk(usize::MAX).is_none());
    }

    #[test]
    fn what_readers_keep_takes_no_room_from_writers_up_to_a_bound() {
        let pool = ChunkPool::new(64 << 10);
        let lend = || {
            let chunk = pool.chunk(16 << 10).unwrap();
            chunk.append(b"kept");
            chunk.slice(0..4)
        };
        let first = lend();
        assert_eq!((pool.room_bytes(), pool.is_lent_out()), (64 << 10, false));
        let others = [lend(), lend()];
        assert!(pool.is_lent_out());
        assert_eq!(pool.room_bytes(), 48 << 10, "half the budget is lent beside it, the third takes from it");
        let writers: Vec<Chunk> = std::iter::from_fn(|| pool.chunk(16 << 10)).collect();
        assert_eq!((writers.len(), pool.used_bytes()), (3, 96 << 10));
        drop(others);
        assert_eq!(pool.room_bytes(), 16 << 10);
        drop((first, writers));
        assert_eq!((pool.used_bytes(), pool.lent_bytes(), pool.room_bytes()), (0, 0, 64 << 10));
    }

    #[test]
    fn memory_is_reused_only_after_the_last_slice() {
        let pool = ChunkPool::new(1 << 20);
        let chunk = pool.chunk(4096).unwrap();
        chunk.append(b"first");
        let slice = chunk.slice(0..5);
        let address = chunk.bytes().as_ptr();
        drop(chunk);
        let other = pool.chunk(4096).unwrap();
        assert_ne!(other.bytes().as_ptr(), address);
        assert_eq!(&slice[..], b"first");
        drop(slice);
        assert_eq!(pool.chunk(4096).unwrap().bytes().as_ptr(), address);
    }

    #[test]
    fn readers_on_other_threads_see_what_was_published() {
        let pool = ChunkPool::new(1 << 20);
        let chunk = pool.chunk(64 * 1024).unwrap();
        let (sender, receiver) = std::sync::mpsc::channel::<(u8, Bytes)>();
        let reader = std::thread::spawn(move || {
            let mut seen = 0;
            for (fill, bytes) in receiver {
                assert!(bytes.iter().all(|&b| b == fill));
                seen += bytes.len();
            }
            seen
        });
        let mut total = 0;
        for fill in 0..100u8 {
            let from = chunk.len();
            total += chunk.append(&[fill; 333]);
            sender.send((fill, chunk.slice(from..chunk.len()))).unwrap();
        }
        drop((sender, chunk));
        assert_eq!(reader.join().unwrap(), total);
        assert_eq!(pool.used_bytes(), 0);
    }

    #[test]
    fn of_the_blocks_of_a_burst_only_those_stay_that_are_used_again() {
        let pool = ChunkPool::new(1 << 20);
        let hold = |sizes: &[usize]| drop(Vec::from_iter(sizes.iter().map(|blocks| pool.chunk(blocks * ALIGNMENT_MIN).unwrap())));
        let kept_after_look = || {
            while !pool.free_unused() {}
            pool.0.free_bytes.load(Ordering::Relaxed) / ALIGNMENT_MIN
        };
        hold(&[1, 1, 7, 1, 2, 1, 1, 1, 1]);
        assert_eq!(kept_after_look(), 16);
        (0..10).for_each(|_| hold(&[1, 2, 1]));
        assert_eq!([kept_after_look(), kept_after_look()], [4, 0]);
    }

    #[test]
    #[should_panic(expected = "published bytes")]
    fn unpublished_bytes_cannot_be_sliced() {
        let chunk = ChunkPool::new(1 << 20).chunk(4096).unwrap();
        chunk.append(b"ab");
        let _ = chunk.slice(0..3);
    }
}
