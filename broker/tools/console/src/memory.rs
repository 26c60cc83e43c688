//! `Memory`: the bytes that all requests together may hold, and `Lease`, the share of one holder.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use coreline_reports::embed::Room;

use crate::limits::MEMORY_BYTES_MAX;
use crate::reply::Trouble;

#[derive(Clone, Debug)]
pub(crate) struct Memory {
    held: Arc<AtomicUsize>,
    bytes_max: usize,
}

impl Default for Memory {
    /// The console's.
    fn default() -> Memory {
        Memory::of(MEMORY_BYTES_MAX)
    }
}

/// Grows to the most that its holder has needed at once. One thread uses it at a time.
#[derive(Debug)]
pub(crate) struct Lease {
    memory: Memory,
    held: AtomicUsize,
    was_refused: AtomicBool,
}

impl Memory {
    pub(crate) fn of(bytes_max: usize) -> Memory {
        Memory { held: Arc::default(), bytes_max }
    }

    /// A lease that holds nothing yet.
    pub(crate) fn empty_lease(&self) -> Lease {
        Lease { memory: self.clone(), held: AtomicUsize::new(0), was_refused: AtomicBool::new(false) }
    }

    pub(crate) fn lease(&self, bytes: usize) -> Result<Lease, Trouble> {
        let lease = self.empty_lease();
        if lease.admit(bytes) { Ok(lease) } else { Err(Trouble::no_memory()) }
    }
}

impl Lease {
    /// Whether the allocator should not keep what was used under this lease.
    pub(crate) fn is_large(&self) -> bool {
        self.held.load(Relaxed) > MEMORY_BYTES_MAX / 4
    }

    /// Gives all back, and says whether something was refused since the last time.
    pub(crate) fn release(&self) -> bool {
        let held = self.held.swap(0, Relaxed);
        let before = self.memory.held.fetch_sub(held, Relaxed);
        debug_assert!(held <= before, "a lease held {held} bytes of {before}");
        self.was_refused.swap(false, Relaxed)
    }
}

impl Room for Lease {
    fn admit(&self, bytes: usize) -> bool {
        let more = bytes.saturating_sub(self.held.load(Relaxed));
        let grown = |all: usize| all.checked_add(more).filter(|all| *all <= self.memory.bytes_max);
        let fits = self.memory.held.fetch_update(Relaxed, Relaxed, grown).is_ok();
        self.held.fetch_add(if fits { more } else { 0 }, Relaxed);
        self.was_refused.fetch_or(!fits, Relaxed);
        fits
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_share_one_bound() {
        let memory = Memory::default();
        let (large, small) = (memory.lease(MEMORY_BYTES_MAX - 10).unwrap(), memory.lease(4).unwrap());
        assert!(small.admit(10) && small.admit(3) && !small.admit(11) && !small.admit(usize::MAX) && memory.lease(1).is_err());
        drop(large);
        assert!(small.admit(MEMORY_BYTES_MAX) && small.release() && !small.release() && memory.lease(MEMORY_BYTES_MAX).is_ok());
    }
}
