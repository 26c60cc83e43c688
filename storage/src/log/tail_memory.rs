//! The memory that the logs of a shard share for their newest batches: chunks by age, and the number of unflushed bytes.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};
use std::time::Duration;

use coreline_wire::ids::Offset;

use super::LogInner;
use crate::io::slabs::SLAB_BYTES;
use crate::io::{ChunkPool, Disk};
use crate::notify::Notify;

/// This part of the budget keeps flushed records for readers.
pub(crate) const CACHED_PART: usize = 4;
/// A shard is busy if it gets this much in a round of `spare.rs`.
pub(super) const BUSY_BYTES: u64 = 1 << 20;
/// Producers are held back while more than this part of the budget is unflushed: by default twice what makes a checkpoint due.
const HELD_BACK_PART: u64 = 4;
/// The delay when all of it is.
const HELD_BACK_MAX: Duration = Duration::from_millis(20);

/// A checkpoint is due when this part of the budget has settled and cannot leave.
const PINNED_PART: usize = 16;
/// Chunks of spare memory that are looked at when bytes settle.
const TRIMMED_AT_ONCE: usize = 64;
/// Chunks that are looked at to free a slab. If that is not enough, a new one is mapped.
const REUSE_SCAN_MAX: usize = 256;

/// Placed bytes that stay in memory for readers.
struct Cached<D: Disk> {
    log: Weak<LogInner<D>>,
    /// The segment and the position up to which the log has settled.
    up_to: (Offset, u32),
    bytes: usize,
}

/// See the module documentation.
pub(crate) struct TailMemory<D: Disk> {
    pool: ChunkPool,
    chunks: RefCell<BTreeMap<u64, Weak<LogInner<D>>>>,
    /// The chunks that were set aside in spare memory.
    spare: RefCell<BTreeMap<u64, Weak<LogInner<D>>>>,
    /// The most bytes of those, and the bytes of free slabs that new records need before any are kept.
    spare_limits: Cell<(usize, usize)>,
    /// Oldest first, and their sum, which is at most `cached_max`.
    cached: RefCell<VecDeque<Cached<D>>>,
    cached_bytes: Cell<usize>,
    /// The most flushed bytes that stay in the budget.
    cached_max: Cell<usize>,
    /// Settled bytes that could not leave since the last checkpoint, because an earlier segment is not finished.
    pinned_bytes: Cell<usize>,
    /// The most unflushed bytes since `spare.rs` last asked.
    peak: Cell<u64>,
    /// Bytes appended since `spare.rs` last asked.
    arrived: Cell<u64>,
    /// Bytes that readers have got from files since then.
    read_from_files: Cell<usize>,
    busy: Notify,
    next_chunk: Cell<u64>,
    /// The value of `next_chunk` when a slab last ran out.
    first_young_chunk: Cell<u64>,
    unflushed: Cell<u64>,
    /// The flusher is woken when `unflushed` reaches this.
    wake_at: Cell<u64>,
}

impl<D: Disk> TailMemory<D> {
    /// At most `budget_bytes`, a multiple of the smallest alignment.
    pub(crate) fn new(budget_bytes: usize) -> TailMemory<D> {
        TailMemory {
            pool: ChunkPool::new(budget_bytes),
            chunks: RefCell::default(),
            spare: RefCell::default(),
            spare_limits: Cell::default(),
            cached: RefCell::default(),
            cached_bytes: Cell::new(0),
            cached_max: Cell::new(budget_bytes / CACHED_PART),
            pinned_bytes: Cell::new(0),
            peak: Cell::new(0),
            arrived: Cell::new(0),
            read_from_files: Cell::new(0),
            busy: Notify::default(),
            next_chunk: Cell::new(0),
            first_young_chunk: Cell::new(0),
            unflushed: Cell::new(0),
            wake_at: Cell::new(0),
        }
    }

    /// Where chunks come from.
    pub(crate) fn pool(&self) -> &ChunkPool {
        &self.pool
    }

    /// Bytes of batches that are not flushed to segments.
    pub(crate) fn unflushed(&self) -> u64 {
        self.unflushed.get()
    }

    /// If producers are faster than the device: how long the write may be put off that their acknowledgements then wait for. It grows
    /// with the square of the excess, so that they slow down evenly before there is no memory left, and a short excess costs little.
    pub(crate) fn held_back(&self) -> Option<Duration> {
        let budget = self.pool.budget_bytes() as u64;
        let free = budget / HELD_BACK_PART;
        let excess = self.unflushed.get().checked_sub(free)? as f64 / (budget - free) as f64;
        Some(HELD_BACK_MAX.mul_f64((excess * excess).min(1.0)))
    }

    /// A batch was appended. True when the flusher has to be woken.
    pub(crate) fn appended(&self, bytes: u64) -> bool {
        self.unflushed.set(self.unflushed.get() + bytes);
        self.peak.set(self.peak.get().max(self.unflushed.get()));
        if self.arrived.replace(self.arrived.get() + bytes) < BUSY_BYTES && self.arrived.get() >= BUSY_BYTES {
            self.busy.notify();
        }
        let wake = self.unflushed.get() >= self.wake_at.get();
        if wake {
            self.wake_at.set(u64::MAX);
        }
        wake
    }

    /// This many bytes are flushed, or were of a log that is gone.
    pub(crate) fn flushed(&self, bytes: u64) {
        self.unflushed.set(self.unflushed.get().saturating_sub(bytes));
    }

    /// A log has settled so many more bytes, and the oldest settled ones leave for them. True if a checkpoint has to help with that.
    pub(crate) fn note_settled(&self, log: &Rc<LogInner<D>>, up_to: (Offset, u32), bytes: usize) -> bool {
        let mut cached = self.cached.borrow_mut();
        cached.push_back(Cached { log: Rc::downgrade(log), up_to, bytes });
        self.cached_bytes.set(self.cached_bytes.get() + bytes);
        while let Some(oldest) = cached.pop_front_if(|_| self.cached_bytes.get() > self.cached_max.get()) {
            self.cached_bytes.set(self.cached_bytes.get() - oldest.bytes);
            if oldest.log.upgrade().is_some_and(|log| !self.release_up_to(&log, oldest.up_to)) {
                self.pinned_bytes.set(self.pinned_bytes.get() + oldest.bytes);
            }
        }
        self.trim_spare(self.spare_limits.get().1.min(self.pool.room_bytes()), TRIMMED_AT_ONCE);
        self.is_pinned()
    }

    /// False if one of the chunks has to stay.
    fn release_up_to(&self, log: &Rc<LogInner<D>>, up_to: (Offset, u32)) -> bool {
        loop {
            let Some(id) = log.state.borrow().tail.oldest_in_budget(up_to) else { return true };
            if self.release(log, id).is_none() {
                return false;
            }
            self.chunks.borrow_mut().remove(&id);
        }
    }

    /// Whether much has settled that only a checkpoint can free.
    pub(crate) fn is_pinned(&self) -> bool {
        self.pinned_bytes.get() >= self.pool.budget_bytes() / PINNED_PART
    }

    /// A checkpoint is written: the room that it should make. The rest keeps flushed records for readers.
    pub(crate) fn room_after_checkpoint(&self) -> usize {
        self.pinned_bytes.set(0);
        let budget = self.pool.budget_bytes();
        budget - (self.cached_max.get() + self.unflushed.get() as usize).min(budget / CACHED_PART)
    }

    /// The flusher wants to be woken after this many bytes more.
    pub(crate) fn wake_after(&self, bytes: u64) {
        self.wake_at.set(self.unflushed.get() + bytes);
    }

    /// Age for a new chunk.
    pub(crate) fn next_chunk_id(&self) -> u64 {
        let id = self.next_chunk.get();
        self.next_chunk.set(id + 1);
        id
    }

    /// Registers a chunk for eviction.
    pub(crate) fn note_chunk(&self, id: u64, log: &Rc<LogInner<D>>) {
        self.chunks.borrow_mut().insert(id, Rc::downgrade(log));
    }

    /// A chunk left in another way than by eviction.
    pub(crate) fn forget_chunk(&self, id: u64) {
        self.chunks.borrow_mut().remove(&id).or_else(|| self.spare.borrow_mut().remove(&id));
    }

    /// Bytes appended since the last call.
    pub(super) fn take_arrived(&self) -> u64 {
        self.arrived.take()
    }

    /// A reader has got so many bytes that the memory did not have.
    pub(super) fn note_read_from_files(&self, bytes: usize) {
        self.read_from_files.set(self.read_from_files.get().saturating_add(bytes));
    }

    /// Those since the last call.
    pub(super) fn take_read_from_files(&self) -> usize {
        self.read_from_files.take()
    }

    /// The most unflushed bytes since the last call.
    pub(super) fn take_peak(&self) -> u64 {
        self.peak.replace(self.unflushed.get())
    }

    /// So many flushed bytes stay in the budget from now on.
    pub(super) fn set_cached_max(&self, bytes: usize) {
        self.cached_max.set(bytes);
    }

    /// Waits until they reach `BUSY_BYTES`.
    pub(super) async fn until_busy_bytes(&self) {
        self.busy.changed(self.busy.generation()).await;
    }

    /// Evicted chunks stay up to `bytes_max`, if free slabs of `ready_bytes` are left.
    pub(super) fn set_spare(&self, bytes_max: usize, ready_bytes: usize) {
        self.spare_limits.set((bytes_max, ready_bytes));
    }

    /// Drops the oldest chunks in spare memory while there are too many, or less than `ready_bytes` of free slabs. True if `scan_max` of
    /// them were not enough.
    pub(super) fn trim_spare(&self, ready_bytes: usize, scan_max: usize) -> bool {
        let (mut spare, mut from) = (self.spare.borrow_mut(), 0);
        let before = spare.len();
        for _ in 0..scan_max {
            let Some((&id, log)) = spare.range(from..).next() else { return false };
            if self.pool.spare_bytes() <= self.spare_limits.get().0 && self.pool.slabs().free_bytes() >= ready_bytes {
                return false;
            }
            // The newest chunk of a log may have taken further batches.
            let log = log.upgrade().filter(|log| !log.state.borrow().deleted);
            if log.is_none_or(|log| log.state.borrow_mut().evict_front(id).is_some()) {
                spare.remove(&id);
            }
            from = id + 1;
        }
        spare.len() < before
    }

    /// Takes a flushed chunk out of the budget, and returns its capacity. A tail has no gaps, so one that is not set aside takes the older
    /// ones along.
    fn release(&self, log: &Rc<LogInner<D>>, id: u64) -> Option<usize> {
        let (mut state, mut spare) = (log.state.borrow_mut(), self.spare.borrow_mut());
        let chunk = state.tail.chunk(id).filter(|chunk| state.is_evictable(chunk))?;
        // Trimming cannot free what readers still hold there.
        let bytes_max = self.spare_limits.get().0;
        if bytes_max > 0 && self.pool.spare_bytes() < bytes_max.saturating_add(self.pool.budget_bytes()) && chunk.set_aside() {
            spare.insert(id, Rc::downgrade(log));
            return Some(chunk.capacity());
        }
        while let Some(older) = state.tail.front().map(|front| front.id).filter(|older| spare.contains_key(older)) {
            state.evict_front(older)?;
            spare.remove(&older);
        }
        state.evict_front(id)
    }

    /// If appends are about to map a slab, lets the oldest flushed chunks go until one is free. No log's state may be borrowed.
    ///
    /// The first use of a huge page can hold the shard for milliseconds. The newest slab's worth of chunks stays for readers in any case.
    pub(crate) fn reuse_a_slab(&self) {
        let slabs = self.pool.slabs();
        if !slabs.take_running_out() {
            return;
        }
        let young = self.first_young_chunk.replace(self.next_chunk.get());
        // A slab that was lent needs time for its new pages.
        let wanted = if slabs.lender().begins_slabs() { 2 * SLAB_BYTES } else { SLAB_BYTES };
        self.trim_spare(wanted, REUSE_SCAN_MAX);
        let mut from = 0;
        for _ in 0..REUSE_SCAN_MAX {
            if slabs.free_bytes() >= wanted {
                return;
            }
            let oldest = self.chunks.borrow().range(from..young).next().map(|(id, log)| (*id, log.upgrade()));
            let Some((id, log)) = oldest else { return };
            if log.is_some_and(|log| !log.state.borrow().deleted && self.release(&log, id).is_some()) {
                self.chunks.borrow_mut().remove(&id);
                // It may only have moved to spare memory.
                self.trim_spare(wanted, TRIMMED_AT_ONCE);
            }
            from = id + 1;
        }
    }

    /// Lets flushed chunks go, oldest first over all partitions, until `bytes` of memory would be free. Looks at no more than `scan_max`
    /// chunks. No log's state may be borrowed.
    pub(crate) fn evict(&self, bytes: usize, scan_max: usize) -> bool {
        let mut chunks = self.chunks.borrow_mut();
        let mut gone: Vec<u64> = Vec::new();
        let mut held_by_readers = 0;
        for (&id, log) in chunks.iter().take(scan_max) {
            if self.pool.room_bytes() + held_by_readers >= bytes {
                break;
            }
            // A deleted log may still be in use.
            let Some(log) = log.upgrade().filter(|log| !log.state.borrow().deleted) else {
                gone.push(id);
                continue;
            };
            let before = self.pool.room_bytes();
            if let Some(capacity) = self.release(&log, id) {
                gone.push(id);
                // What readers hold beyond what may be lent is free later; it counts as free here, so that slow readers do not empty the
                // cache.
                held_by_readers += capacity - self.pool.room_bytes().saturating_sub(before).min(capacity);
            }
        }
        for id in gone {
            chunks.remove(&id);
        }
        self.trim_spare(self.spare_limits.get().1.min(self.pool.room_bytes()), scan_max);
        self.pool.room_bytes() >= bytes
    }
}
