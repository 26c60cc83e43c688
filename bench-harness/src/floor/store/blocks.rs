//! `Pool` and `Tail`: blocks of huge pages, which are filled once and then shared by the disk and the readers.
//!
//! Blocks are handed out in the order of their addresses, so that the kernel can join those of one write into few pieces for the device.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use memmap2::{Advice, MmapMut};

/// The unit of direct writes.
pub(super) const BLOCK: usize = 4096;
const HUGE_PAGE: usize = 2 << 20;

/// It grows by an eighth when less than that is free, which keeps the search for a free block short. Its users bound what they hold.
pub(super) struct Pool(Arc<Mutex<Slots>>);

struct Slots {
    all: Vec<Option<&'static mut [u8]>>,
    free: usize,
    next: usize,
}

/// Goes back to its pool when it is dropped.
struct Block {
    bytes: &'static mut [u8],
    slot: usize,
    home: Arc<Mutex<Slots>>,
}

impl Pool {
    pub(super) fn new(bytes: usize) -> Pool {
        let mut slots = Slots { all: Vec::new(), free: 0, next: 0 };
        slots.grow(bytes);
        Pool(Arc::new(Mutex::new(slots)))
    }

    fn take(&self) -> Block {
        let mut slots = lock(&self.0);
        let count = slots.all.len();
        if slots.free <= count / 8 {
            slots.grow(count / 8 * BLOCK);
        }
        slots.free -= 1;
        loop {
            let slot = slots.next;
            slots.next = if slot + 1 == slots.all.len() { 0 } else { slot + 1 };
            if let Some(bytes) = slots.all[slot].take() {
                return Block { bytes, slot, home: Arc::clone(&self.0) };
            }
        }
    }
}

fn lock(slots: &Mutex<Slots>) -> MutexGuard<'_, Slots> {
    slots.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Slots {
    fn grow(&mut self, bytes: usize) {
        let bytes = bytes.max(1).next_multiple_of(HUGE_PAGE);
        let map = MmapMut::map_anon(bytes + HUGE_PAGE).expect("out of memory for the floor's blocks");
        // A kernel without huge pages only makes it slower.
        let _ = map.advise(Advice::HugePage);
        // The pool lasts as long as the process.
        let memory: &'static mut MmapMut = Box::leak(Box::new(map));
        let from = memory.as_ptr().align_offset(HUGE_PAGE);
        for block in memory[from..from + bytes].chunks_exact_mut(BLOCK) {
            // The first touch of a page is dear, and a request should not pay for it.
            block[0] = 1;
            self.all.push(Some(block));
        }
        self.free += bytes / BLOCK;
    }
}

impl AsRef<[u8]> for Block {
    fn as_ref(&self) -> &[u8] {
        self.bytes
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        let mut slots = lock(&self.home);
        slots.all[self.slot] = Some(std::mem::take(&mut self.bytes));
        slots.free += 1;
    }
}

/// Bytes in blocks: the full ones, and one that is being filled.
#[derive(Default)]
pub(super) struct Tail {
    pub(super) full: VecDeque<Bytes>,
    open: Option<Block>,
    filled: usize,
}

impl Tail {
    pub(super) fn push(&mut self, mut bytes: &[u8], pool: &Pool) {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(BLOCK - self.filled));
            self.open.get_or_insert_with(|| pool.take()).bytes[self.filled..][..now.len()].copy_from_slice(now);
            self.filled = (self.filled + now.len()) % BLOCK;
            if self.filled == 0 {
                self.full.extend(self.open.take().map(Bytes::from_owner));
            }
            bytes = later;
        }
    }

    /// The bytes after the full blocks.
    pub(super) fn rest(&self) -> &[u8] {
        self.open.as_ref().map_or(&[], |block| &block.bytes[..self.filled])
    }

    /// All its blocks, the last one filled up with zeros.
    pub(super) fn into_blocks(mut self) -> Vec<Bytes> {
        if let Some(block) = self.open {
            block.bytes[self.filled..].fill(0);
            self.full.push_back(Bytes::from_owner(block));
        }
        self.full.into()
    }
}
