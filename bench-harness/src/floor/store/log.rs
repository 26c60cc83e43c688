//! `Log`: the end of one partition that is not in its file yet. No I/O.
//!
//! `written <= committed <= size`, and `written` is a multiple of the block.

use bytes::Bytes;

use super::blocks::{BLOCK, Pool, Tail};

const BLOCK_BYTES: u64 = BLOCK as u64;

#[derive(Default)]
pub(super) struct Log {
    /// From `written` on.
    tail: Tail,
    /// The blocks below were handed to the disk.
    pub(super) written: u64,
    /// The bytes below need no further commit.
    pub(super) committed: u64,
    pub(super) size: u64,
    /// One write or flush at a time, because a block that was written half full is written again.
    pub(super) is_busy: bool,
    pub(super) is_queued: bool,
    /// It has committed bytes that no checkpoint covers.
    pub(super) is_dirty: bool,
    pub(super) duty: Option<Duty>,
}

/// What a log still owes the running checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Duty {
    Write {
        until: u64,
    },
    Flush,
    /// Only the end of the step that it is busy with.
    Wait,
}

/// The bytes of a log from `position` on.
pub(super) struct Run<'a> {
    pub(super) position: u64,
    /// Up to the first boundary of a block, or to the end.
    pub(super) head: &'a [u8],
    pub(super) blocks: Vec<Bytes>,
    pub(super) rest: &'a [u8],
}

impl Log {
    /// Copies a batch, and returns it in pieces for readers. Only its part in a block that is not full is copied again for them.
    pub(super) fn append(&mut self, base_offset: i64, batch: &[u8], pool: &Pool) -> Vec<Bytes> {
        let mut from = self.tail.rest().len();
        let first = self.tail.full.len();
        let front = base_offset.to_be_bytes();
        self.tail.push(&front, pool);
        self.tail.push(&batch[front.len()..], pool);
        self.size += batch.len() as u64;
        let mut pieces = Vec::with_capacity(self.tail.full.len() - first + 1);
        pieces.extend(self.tail.full.range(first..).map(|block| block.slice(std::mem::take(&mut from)..)));
        pieces.extend(Some(&self.tail.rest()[from..]).filter(|rest| !rest.is_empty()).map(Bytes::copy_from_slice));
        pieces
    }

    /// The bytes that need a commit, and count as committed from now on.
    pub(super) fn commit(&mut self) -> Run<'_> {
        let position = std::mem::replace(&mut self.committed, self.size);
        let first = ((position - self.written) / BLOCK_BYTES) as usize;
        let within = (position % BLOCK_BYTES) as usize;
        match self.tail.full.get(first) {
            None => Run { position, head: &self.tail.rest()[within..], blocks: Vec::new(), rest: &[] },
            Some(block) => Run {
                position,
                head: if within == 0 { &[] } else { &block[within..] },
                blocks: self.tail.full.range(first + usize::from(within > 0)..).cloned().collect(),
                rest: self.tail.rest(),
            },
        }
    }

    /// The full blocks that no commit needs any more.
    pub(super) fn ripe_blocks(&self) -> usize {
        ((self.committed - self.written) / BLOCK_BYTES) as usize
    }

    pub(super) fn full_blocks(&self) -> usize {
        self.tail.full.len()
    }

    /// Hands so many full blocks to the disk. Those that were not committed must be written as a part of a commit.
    pub(super) fn take(&mut self, blocks: usize) -> Vec<Bytes> {
        self.written += (blocks * BLOCK) as u64;
        self.committed = self.committed.max(self.written);
        self.tail.full.drain(..blocks).collect()
    }

    /// The block at `written` as it is now. It stays, and is written again later.
    pub(super) fn next_block(&self, pool: &Pool) -> Option<Bytes> {
        self.tail.full.front().cloned().or_else(|| {
            let mut copy = Tail::default();
            copy.push(self.tail.rest(), pool);
            copy.into_blocks().pop()
        })
    }
}
