//! `Frame`: what one commit writes to the journal. No I/O.
//!
//! Numbers are big-endian. A journal file has frames with consecutive numbers from its start on; what follows them is left from earlier.
//!
//! ```text
//! frame   number u64, entries u32, each entry, zeros up to a block's boundary, the whole blocks of each entry
//! entry   topic u64, partition u32, position u64, bytes of head u32, whole blocks u32, bytes of rest u32, head, rest
//! ```
//!
//! At `position` the partition has the head, the whole blocks and the rest. Whole blocks are not copied: the write takes them from the log.

use bytes::Bytes;

use super::LogId;
use super::blocks::{Pool, Tail};
use super::log::Run;

pub(super) struct Frame<'a> {
    pool: &'a Pool,
    front: Tail,
    whole: Vec<Bytes>,
}

impl<'a> Frame<'a> {
    pub(super) fn new(number: u64, entries: usize, pool: &'a Pool) -> Frame<'a> {
        let mut front = Tail::default();
        front.push(&number.to_be_bytes(), pool);
        front.push(&(entries as u32).to_be_bytes(), pool);
        Frame { pool, front, whole: Vec::new() }
    }

    pub(super) fn add(&mut self, id: LogId, run: Run<'_>) {
        let [head, blocks, rest] = [run.head.len(), run.blocks.len(), run.rest.len()].map(|count| (count as u32).to_be_bytes());
        let fields: [&[u8]; 8] =
            [&id.topic.to_be_bytes(), &id.partition.to_be_bytes(), &run.position.to_be_bytes(), &head, &blocks, &rest, run.head, run.rest];
        for field in fields {
            self.front.push(field, self.pool);
        }
        self.whole.extend(run.blocks);
    }

    pub(super) fn into_blocks(mut self) -> Vec<Bytes> {
        let mut blocks = self.front.into_blocks();
        blocks.append(&mut self.whole);
        blocks
    }
}
