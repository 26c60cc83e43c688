//! Whole pages of memory that the kernel and a shard share. No reference covers them all, since the kernel writes to parts at any time.

#![allow(unsafe_code)]

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};

/// The host's page size: 4 KiB on x86-64, and 4, 16 or 64 KiB on arm64.
pub(crate) fn page_bytes() -> usize {
    // SAFETY: the call has no pointers.
    usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).expect("Linux knows its page size")
}

pub(crate) struct Pages {
    start: *mut u8,
    layout: Layout,
}

impl Pages {
    /// At least `bytes`, not initialised, so that unused pages cost nothing.
    pub(crate) fn new(bytes: usize, page_bytes: usize) -> Pages {
        let layout = Layout::from_size_align(bytes.max(1), page_bytes).expect("a page size is a power of two").pad_to_align();
        // SAFETY: the size is not zero.
        let start = unsafe { alloc(layout) };
        if start.is_null() {
            handle_alloc_error(layout);
        }
        Pages { start, layout }
    }

    /// The address of `len` bytes at `position`, which must lie within the pages.
    #[inline]
    pub(crate) fn at(&self, position: usize, len: usize) -> *mut u8 {
        assert!(position + len <= self.layout.size(), "{len} bytes at {position} are outside of {}", self.layout.size());
        self.start.wrapping_add(position)
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        // SAFETY: allocated with this layout, and freed only here.
        unsafe { dealloc(self.start, self.layout) };
    }
}
