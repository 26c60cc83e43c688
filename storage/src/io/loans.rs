//! `Loan`: the permission to give pages of a slab to a socket, and the count of the pages that sockets may still hold.
//!
//! The kernel does not tell when it has let go of such a page. So a slab that was lent once is never written again: it gets new pages
//! before its next use (`slabs.rs`). The end of a loan is only an estimate, and it only bounds the memory that the old pages take.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use super::slabs::{HUGE_PAGE_BYTES, SLAB_BYTES};

/// The terms on which one stock of slabs lends. It lends nothing until they are set.
#[derive(Default)]
pub(crate) struct Lender {
    /// Slabs that were not lent yet may be.
    begins_slabs: AtomicBool,
    bytes_max: AtomicUsize,
    /// A socket keeps a whole huge page for any byte of it.
    held_pages: AtomicUsize,
    asked_bytes: AtomicU64,
}

impl Lender {
    pub(crate) fn set_terms(&self, begins_slabs: bool, bytes_max: usize) {
        self.begins_slabs.store(begins_slabs, Relaxed);
        self.bytes_max.store(bytes_max, Relaxed);
    }

    pub(crate) fn begins_slabs(&self) -> bool {
        self.begins_slabs.load(Relaxed)
    }

    /// The bytes that senders have asked for since the last call, whether they got them or not.
    pub(crate) fn take_asked(&self) -> u64 {
        self.asked_bytes.swap(0, Relaxed)
    }

    /// The memory of the pages that have a loan.
    pub(crate) fn held_bytes(&self) -> usize {
        self.held_pages.load(Relaxed) * HUGE_PAGE_BYTES
    }
}

/// The loans of one use of a slab.
pub(super) struct Account {
    lender: Arc<Lender>,
    /// Exists from the first loan on.
    book: OnceLock<Arc<Book>>,
}

/// Outlasts the use of the slab, as its old pages do.
struct Book {
    lender: Arc<Lender>,
    loans_by_page: [AtomicU32; SLAB_BYTES / HUGE_PAGE_BYTES],
}

impl Account {
    pub(super) fn new(lender: &Arc<Lender>) -> Account {
        Account { lender: Arc::clone(lender), book: OnceLock::new() }
    }

    /// Whether a socket may refer to the slab's pages.
    pub(super) fn was_lent(&self) -> bool {
        self.book.get().is_some()
    }

    /// For at least one byte from this position of the slab on. `taken_bytes` count against the same limit.
    pub(super) fn lend(&self, at: usize, bytes: usize, taken_bytes: usize) -> Option<Loan> {
        let lender = &self.lender;
        lender.asked_bytes.fetch_add(bytes as u64, Relaxed);
        let pages = at / HUGE_PAGE_BYTES..=(at + bytes - 1) / HUGE_PAGE_BYTES;
        let is_held = |page: &usize| self.book.get().is_some_and(|book| book.loans_by_page[*page].load(Relaxed) > 0);
        let more_bytes = pages.clone().filter(|page| !is_held(page)).count() * HUGE_PAGE_BYTES;
        let has_room = more_bytes == 0 || lender.held_bytes() + more_bytes + taken_bytes <= lender.bytes_max.load(Relaxed);
        if !has_room || !(self.was_lent() || lender.begins_slabs()) {
            return None;
        }
        let book = self.book.get_or_init(|| Arc::new(Book { lender: Arc::clone(lender), loans_by_page: Default::default() }));
        for page in pages.clone() {
            if book.loans_by_page[page].fetch_add(1, Relaxed) == 0 {
                lender.held_pages.fetch_add(1, Relaxed);
            }
        }
        Some(Loan { book: Arc::clone(book), pages })
    }
}

/// Proves that some bytes never change, also after their slice is gone. Keep it until their reader has probably read them.
pub struct Loan {
    book: Arc<Book>,
    pages: RangeInclusive<usize>,
}

impl Drop for Loan {
    fn drop(&mut self) {
        for page in self.pages.clone() {
            if self.book.loans_by_page[page].fetch_sub(1, Relaxed) == 1 {
                self.book.lender.held_pages.fetch_sub(1, Relaxed);
            }
        }
    }
}

#[cfg(test)]
#[path = "loans_tests.rs"]
mod tests;
