//! Counts how many bytes the write path of this thread copies and checksums, so that tests can hold those counts.
//!
//! Built only with debug assertions. Each place that copies or hashes records on their way to the disk says so with `tally!`.

use std::cell::Cell;

/// Bytes since the last [`take`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Into the tail, the arena, a frame, or the buffer of a write.
    pub copied: usize,
    /// For the checksums of frames and segments.
    pub hashed: usize,
}

thread_local! {
    static TALLY: Cell<Tally> = const { Cell::new(Tally { copied: 0, hashed: 0 }) };
}

/// Returns the counts of this thread, and begins anew.
pub fn take() -> Tally {
    TALLY.take()
}

pub(crate) fn add(count: impl FnOnce(&mut Tally)) {
    let mut tally = TALLY.get();
    count(&mut tally);
    TALLY.set(tally);
}
