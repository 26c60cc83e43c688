//! Decides whether a checkpoint that is due by the clock can wait, because many logs have only a few records each. Pure.
//!
//! A checkpoint writes a whole block and an inode for each log, and the next append puts that block into the journal again. With one
//! record for each log that is over ten times the records. They are safe in the journal, so they stay there until they fill two blocks.
//!
//! Placed runs are in their segments already, so for them those blocks are all that a checkpoint writes. They wait until that is little.

use std::time::Duration;

/// Up to so many logs a checkpoint costs little, whatever they have.
const FEW_LOGS: usize = 256;
/// On average. A checkpoint leaves half a block in each log, so with one block the next would be due after only half a block more.
const BLOCKS_PER_LOG: u64 = 2;
/// The same for placed bytes.
const PLACED_BLOCKS_PER_LOG: u64 = 256;
/// It waits for at most so many flush intervals. That bounds the time for which the logs hold memory, and a start has to redo them.
const INTERVALS_MAX: u32 = 30;

/// What the next checkpoint would have to save.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unsaved {
    pub(super) logs: usize,
    pub(super) bytes: u64,
    /// The bytes that were placed since the last checkpoint, if they are more than those that took the journal.
    pub(super) mostly_placed: Option<u64>,
    /// Nothing but appends has happened to them. Other changes are awaited, for example to remove segments.
    pub(super) is_only_appends: bool,
    /// Half of the tail's memory is in use. Each of them holds a chunk, which may be much larger than its records.
    pub(super) is_short_of_memory: bool,
    /// Since the last checkpoint.
    pub(super) age: Duration,
    /// Since the last append. When the records have stopped, no block gets fuller.
    pub(super) silence: Duration,
}

impl Unsaved {
    /// Whether these are so many logs that looking at each takes a while.
    pub(super) fn has_many_logs(&self) -> bool {
        self.logs > FEW_LOGS
    }

    /// See the head of the file.
    pub(super) fn can_wait(&self, flush_interval: Duration, block_bytes: usize) -> bool {
        let block_of_each = (self.logs * block_bytes) as u64;
        let is_thin = self.has_many_logs() && self.bytes < BLOCKS_PER_LOG * block_of_each
            || self.mostly_placed.is_some_and(|bytes| bytes < PLACED_BLOCKS_PER_LOG * block_of_each);
        let is_recent = self.age < flush_interval * INTERVALS_MAX && self.silence < flush_interval;
        is_thin && is_recent && self.is_only_appends && !(self.is_short_of_memory && self.has_many_logs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_logs_with_less_than_two_blocks_each_wait_and_not_for_ever() {
        let thin = Unsaved {
            logs: 1_000,
            bytes: 8_191_999,
            mostly_placed: None,
            is_only_appends: true,
            is_short_of_memory: false,
            age: Duration::from_secs(59),
            silence: Duration::from_secs(1),
        };
        let can_wait = |unsaved: Unsaved| unsaved.can_wait(Duration::from_secs(2), 4096);
        assert!(can_wait(thin));
        assert!(!can_wait(Unsaved { logs: 256, bytes: 100, ..thin }));
        assert!(can_wait(Unsaved { bytes: 4_096_000, ..thin }));
        assert!(!can_wait(Unsaved { bytes: 8_192_000, ..thin }));
        assert!(!can_wait(Unsaved { is_only_appends: false, ..thin }));
        assert!(!can_wait(Unsaved { is_short_of_memory: true, ..thin }));
        assert!(!can_wait(Unsaved { silence: Duration::from_secs(2), ..thin }));
        assert!(!can_wait(Unsaved { age: Duration::from_secs(60), ..thin }));

        let placed = |mib: u64| Unsaved { logs: 100, mostly_placed: Some(mib << 20), is_short_of_memory: true, ..thin };
        assert_eq!([99, 100].map(placed).map(can_wait), [true, false]);
        assert!(!can_wait(Unsaved { silence: Duration::from_secs(2), ..placed(1) }));
    }
}
