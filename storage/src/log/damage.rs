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
    blocks: Cell<u64>,
    checked_bytes: Cell<u64>,
    sidecars_rebuilt: Cell<u64>,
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

    /// Bytes were read and compared with their checksums.
    pub(crate) fn note_checked(&self, bytes: u64) {
        self.checked_bytes.set(self.checked_bytes.get() + bytes);
    }

    /// A sidecar of checksums could not be used and was rebuilt.
    pub(crate) fn note_sidecar_rebuilt(&self) {
        self.sidecars_rebuilt.set(self.sidecars_rebuilt.get() + 1);
    }

    /// Damaged blocks.
    pub(crate) fn blocks(&self) -> u64 {
        self.blocks.get()
    }

    /// Bytes that were compared with their checksums.
    pub(crate) fn checked_bytes(&self) -> u64 {
        self.checked_bytes.get()
    }

    /// Sidecars that were rebuilt.
    pub(crate) fn sidecars_rebuilt(&self) -> u64 {
        self.sidecars_rebuilt.get()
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
