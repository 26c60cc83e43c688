//! `Pieces`: the ranges of segments that a shard has read past the page cache, or is reading, and that a consumer has yet to get.
//!
//! Their memory is bounded by `uncached_budget_bytes`. A piece goes when its reader has passed it, or has not come for `KEPT`. Caller:
//! `uncached.rs`.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use coreline_wire::ids::{Offset, TopicPartition};
use futures_util::future::{LocalBoxFuture, Shared};

use crate::io::slabs::{SLAB_BYTES, Slab};
use crate::io::{Chunk, ChunkPool};

pub(in crate::log) const KEPT: Duration = Duration::from_secs(5);
/// Buffers have a multiple of this size, so that the next read can use them again. It also bounds the number of pieces.
const BUFFER_STEP_BYTES: usize = 256 << 10;

/// One content of a segment's file. Compaction and cuts make another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::log) struct Source {
    pub(in crate::log) tp: TopicPartition,
    pub(in crate::log) base: Offset,
    pub(in crate::log) generation: u32,
    pub(in crate::log) swaps: u64,
}

/// Whole blocks of a segment.
#[derive(Clone)]
pub(in crate::log) struct Piece {
    pub(in crate::log) source: Source,
    pub(in crate::log) range: Range<u32>,
    /// When its reader has last come.
    pub(in crate::log) used: Duration,
    /// `None` if they cannot be read or are not what was written.
    pub(in crate::log) checked: Shared<LocalBoxFuture<'static, Option<Rc<Chunk>>>>,
}

/// See the module documentation.
pub(crate) struct Pieces {
    memory: ChunkPool,
    all: RefCell<Vec<Piece>>,
    last_begun: Cell<Option<Duration>>,
}

impl Pieces {
    pub(in crate::log) fn new(budget_bytes: usize) -> Pieces {
        Pieces { memory: ChunkPool::new(budget_bytes), all: RefCell::default(), last_begun: Cell::new(None) }
    }

    /// The piece with this position.
    pub(in crate::log) fn find(&self, source: Source, position: u32) -> Option<Piece> {
        self.all.borrow().iter().find(|piece| piece.range.contains(&position) && piece.source == source).cloned()
    }

    /// Memory for a new piece, if the budget has it.
    pub(in crate::log) fn buffer(&self, bytes: usize) -> Option<Chunk> {
        let slabs = self.memory.slabs();
        if slabs.free_bytes() == 0
            && slabs.bytes() + SLAB_BYTES <= self.memory.budget_bytes()
            && let Some(slab) = Slab::map()
        {
            // The thread that reads into it takes the page faults.
            slabs.add(slab);
        }
        self.memory.chunk(bytes.next_multiple_of(BUFFER_STEP_BYTES))
    }

    pub(in crate::log) fn has_room(&self, bytes: usize) -> bool {
        self.memory.room_bytes() >= bytes
    }

    /// Reading ahead leaves a quarter of the budget to reads that are waited for.
    pub(in crate::log) fn may_read_ahead(&self) -> bool {
        self.has_room(self.memory.budget_bytes() / 4)
    }

    pub(in crate::log) fn add(&self, piece: Piece) {
        self.last_begun.set(Some(piece.used));
        self.all.borrow_mut().push(piece);
    }

    /// Drops a partition's pieces up to a segment and position.
    pub(in crate::log) fn pass(&self, tp: TopicPartition, end: (Offset, u32)) {
        self.all.borrow_mut().retain(|piece| piece.source.tp != tp || (piece.source.base, piece.range.end) > end);
    }

    /// Notes that the reader of a segment has come.
    pub(in crate::log) fn keep(&self, source: Source, now: Duration) {
        self.all.borrow_mut().iter_mut().filter(|piece| piece.source == source).for_each(|piece| piece.used = now);
    }

    /// Drops all of a partition's pieces.
    pub(in crate::log) fn forget(&self, tp: TopicPartition) {
        self.pass(tp, (Offset::MAX, u32::MAX));
    }

    /// Drops pieces that nobody came for, and frees the memory once nobody reads.
    pub(crate) fn expire(&self, now: Duration) {
        self.all.borrow_mut().retain(|piece| now < piece.used + KEPT);
        if self.last_begun.get().is_some_and(|at| now >= at + 2 * KEPT) {
            self.memory.shrink();
            self.memory.slabs().remove(SLAB_BYTES);
        }
    }
}
