//! The memory that the logs of a shard share for their newest batches: chunks by age, and the number of unflushed bytes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use super::LogInner;
use crate::io::{ChunkPool, Disk};

/// Producers are held back while more than this part of the budget is unflushed: by default twice what makes a checkpoint due.
const HELD_BACK_PART: u64 = 4;
/// The delay when all of it is.
const HELD_BACK_MAX: Duration = Duration::from_millis(20);

/// See the module documentation.
pub(crate) struct TailMemory<D: Disk> {
    pool: ChunkPool,
    chunks: RefCell<BTreeMap<u64, Weak<LogInner<D>>>>,
    next_chunk: Cell<u64>,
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
            next_chunk: Cell::new(0),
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
        self.chunks.borrow_mut().remove(&id);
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
            if let Some(capacity) = log.state.borrow_mut().evict_front(id) {
                gone.push(id);
                // What readers hold beyond what may be lent is free later; it counts as free here, so that slow readers do not empty the
                // cache.
                held_by_readers += capacity - self.pool.room_bytes().saturating_sub(before).min(capacity);
            }
        }
        for id in gone {
            chunks.remove(&id);
        }
        self.pool.room_bytes() >= bytes
    }
}
