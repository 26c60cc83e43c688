//! Counts the page cache that sockets may hold after `sendfile`, and keeps it within a limit for the process.
//!
//! The kernel cannot reclaim a page while a socket refers to it, so stalled readers could take all the memory of a node. Beyond the limit
//! their records are copied. As with a loan of the tail, the end of a pin is an estimate: see `Borrower::settle`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::request::FileSpan;

/// A socket keeps the whole folio of each byte. The kernel does not tell how large that is, so each counts as the largest.
const FOLIO_BYTES: u64 = 2 << 20;
/// Most folios of a connection. That suffices for a response of 55 MiB from as many partitions.
const FOLIOS_MAX: usize = 128;

static FREE_FOLIOS: AtomicU64 = AtomicU64::new(u64::MAX);

/// Sets the limit. Call it once, before the first connection. Without it there is none.
pub fn limit(bytes: u64) {
    FREE_FOLIOS.store(bytes / FOLIO_BYTES, Relaxed);
}

/// An open file, by its address, and a place in it.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Folio {
    file: usize,
    index: u64,
}

struct Pin {
    folio: Folio,
    /// The position in the connection's stream after the last byte from this folio.
    end: u64,
}

/// The pins of one connection.
pub(super) struct Pins {
    free_folios: &'static AtomicU64,
    /// Oldest first.
    held: VecDeque<Pin>,
}

impl Default for Pins {
    fn default() -> Pins {
        Pins { free_folios: &FREE_FOLIOS, held: VecDeque::new() }
    }
}

impl Pins {
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Pins the first `bytes` of the span, at least one, which end at `end` of the stream. False, and no change, if there is no room.
    pub(super) fn take(&mut self, span: &FileSpan, bytes: u64, end: u64) -> bool {
        let file = Arc::as_ptr(&span.file).cast::<()>() as usize;
        let first = span.position / FOLIO_BYTES;
        let last = (span.position + bytes - 1) / FOLIO_BYTES;
        // A step that the socket has not taken whole begins again, perhaps in the folio before the newest.
        let is_held = |index: &u64| self.held.iter().rev().take(2).any(|pin| pin.folio == Folio { file, index: *index });
        let held = (first..=last).take_while(is_held).count();
        let more = last + 1 - first - held as u64;
        if self.held.len() + more as usize > FOLIOS_MAX {
            return false;
        }
        if more > 0 && self.free_folios.fetch_update(Relaxed, Relaxed, |free| free.checked_sub(more)).is_err() {
            return false;
        }
        let again = self.held.iter_mut().rev().take(2).filter(|pin| pin.folio.file == file && (first..=last).contains(&pin.folio.index));
        again.for_each(|pin| pin.end = end);
        self.held.extend((first + held as u64..=last).map(|index| Pin { folio: Folio { file, index }, end }));
        true
    }

    /// Ends the oldest pins whose bytes lie before this position of the stream.
    pub(super) fn release(&mut self, taken: u64) {
        let ended = self.held.iter().take_while(|pin| pin.end <= taken).count();
        if ended > 0 {
            self.held.drain(..ended);
            self.free_folios.fetch_add(ended as u64, Relaxed);
        }
    }
}

impl Drop for Pins {
    fn drop(&mut self) {
        self.release(u64::MAX);
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;

    use super::*;

    fn span() -> FileSpan {
        FileSpan { file: Arc::new(OwnedFd::from(tempfile::tempfile().unwrap())), position: 0, len: u32::MAX, ahead: 0 }
    }

    fn at(span: &FileSpan, position: u64) -> FileSpan {
        FileSpan { file: Arc::clone(&span.file), position, len: span.len, ahead: 0 }
    }

    #[test]
    fn connections_share_the_limit_and_give_back_what_was_taken_or_closed() {
        static FREE: AtomicU64 = AtomicU64::new(3);
        let [mut stalled, mut other] = [(); 2].map(|()| Pins { free_folios: &FREE, held: VecDeque::new() });
        let (one, two) = (span(), span());
        assert!(stalled.take(&one, 100, 100));
        assert!(stalled.take(&at(&one, FOLIO_BYTES - 50), 100, 200));
        assert!(stalled.take(&at(&one, FOLIO_BYTES - 40), 100, 210));
        assert_eq!(FREE.load(Relaxed), 1, "a folio counts once for all its steps");
        assert!(!other.take(&at(&two, FOLIO_BYTES - 1), 2, 2), "it needs two");
        assert!(other.take(&two, 1, 1));
        assert!(!stalled.take(&two, 1, 211), "the same place in another file");
        stalled.release(209);
        assert_eq!(FREE.load(Relaxed), 0, "the last step is from both folios");
        stalled.release(210);
        assert_eq!(FREE.load(Relaxed), 2);
        drop(other);
        assert_eq!(FREE.load(Relaxed), 3);
    }

    #[test]
    fn one_connection_cannot_take_all() {
        static FREE: AtomicU64 = AtomicU64::new(1000);
        let mut pins = Pins { free_folios: &FREE, held: VecDeque::new() };
        let file = span();
        let pinned = (0..1000).filter(|index| pins.take(&at(&file, index * FOLIO_BYTES), 1, index + 1)).count();
        assert_eq!(pinned, FOLIOS_MAX);
    }
}
