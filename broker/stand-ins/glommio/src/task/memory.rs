//! Keeps the memory of ended tasks for the next ones, so that a task per waiting request allocates nothing.

use std::{alloc::Layout, cell::RefCell};

/// Tasks up to this layout share blocks of it.
// SAFETY: the alignment is a power of two and the size is small.
const BLOCK: Layout = unsafe { Layout::from_size_align_unchecked(256, 64) };
/// Further blocks are freed.
const KEPT_MAX: usize = 1024;

struct Kept(Vec<*mut u8>);

impl Drop for Kept {
    fn drop(&mut self) {
        // SAFETY: each block was allocated with this layout and has no other owner.
        self.0.drain(..).for_each(|block| unsafe { std::alloc::dealloc(block, BLOCK) });
    }
}

thread_local! {
    static KEPT: RefCell<Kept> = const { RefCell::new(Kept(Vec::new())) };
}

fn fits(layout: Layout) -> bool {
    layout.size() <= BLOCK.size() && layout.align() <= BLOCK.align()
}

/// # Safety
/// As for `std::alloc::alloc`.
pub(super) unsafe fn take(layout: Layout) -> *mut u8 {
    if !fits(layout) {
        return std::alloc::alloc(layout);
    }
    let kept = KEPT.try_with(|kept| kept.borrow_mut().0.pop());
    kept.ok().flatten().unwrap_or_else(|| std::alloc::alloc(BLOCK))
}

/// # Safety
/// `block` came from `take` with this layout and is not used again.
pub(super) unsafe fn give_back(block: *mut u8, layout: Layout) {
    if !fits(layout) {
        return std::alloc::dealloc(block, layout);
    }
    let kept = KEPT.try_with(|kept| {
        let kept = &mut kept.borrow_mut().0;
        (kept.len() < KEPT_MAX).then(|| kept.push(block))
    });
    if kept != Ok(Some(())) {
        std::alloc::dealloc(block, BLOCK);
    }
}
