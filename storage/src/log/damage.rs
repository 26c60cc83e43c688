//! Damaged blocks of segments, each reported once, and counters of the checks.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use coreline_wire::ids::{Offset, TopicPartition};

use super::Log;
use crate::error::StorageError;
use crate::io::Disk;

/// Counters of a store.
#[derive(Default)]
pub(crate) struct Damage {
    known: RefCell<BTreeSet<(TopicPartition, Offset, u32)>>,
    /// Open logs of which something could not be read.
    logs: RefCell<BTreeSet<TopicPartition>>,
    /// Damaged blocks.
    pub(crate) blocks: Cell<u64>,
    /// Bytes that were read and compared with their checksums.
    pub(crate) checked_bytes: Cell<u64>,
    /// Sidecars of checksums that could not be used and were rebuilt.
    pub(crate) sidecars_rebuilt: Cell<u64>,
}

impl Damage {
    /// Counts a damaged block of a segment; true when it was not known before.
    pub(crate) fn note_block(&self, tp: TopicPartition, base: Offset, block: u32) -> bool {
        self.note_log(tp);
        let mut known = self.known.borrow_mut();
        let new = known.len() < KNOWN_MAX && known.insert((tp, base, block));
        self.blocks.set(self.blocks.get() + u64::from(new));
        new
    }

    /// Something of a log is damaged or cannot be read.
    pub(crate) fn note_log(&self, tp: TopicPartition) {
        self.logs.borrow_mut().insert(tp);
    }

    /// The files of a log are removed.
    pub(crate) fn forget_log(&self, tp: TopicPartition) {
        if self.logs.borrow_mut().remove(&tp) {
            self.known.borrow_mut().retain(|(of, ..)| *of != tp);
        }
    }

    /// The logs with damage.
    pub(crate) fn logs(&self) -> BTreeSet<TopicPartition> {
        self.logs.borrow().clone()
    }
}

impl<D: Disk> Log<D> {
    pub(super) fn note_failed_read(&self, error: &StorageError) {
        if let Ok(store) = self.0.store()
            && error.is_unreadable()
            && !self.0.state.borrow().deleted
        {
            store.damage.note_log(self.0.tp);
        }
    }

    pub(super) fn note_read_error(&self, error: &super::ReadError) {
        if let super::ReadError::Storage(error) = error {
            self.note_failed_read(error);
        }
    }
}

/// Damaged blocks that are reported one by one; more are refused anyway, but neither reported nor counted.
const KNOWN_MAX: usize = 10_000;
