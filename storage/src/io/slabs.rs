//! `Slabs`: large mappings, mostly with huge pages, from which a busy `ChunkPool` cuts its chunks one after the other.
//!
//! A slab is used again when all of its chunks are gone, which suits chunks that leave in the order of their age. Direct I/O pins and
//! submits a huge page as one piece. The pool's owner decides how many slabs there are, and whether one is mapped when none is
//! free. Otherwise chunks come from the allocator. A slab that has lent pages to a socket (`loans.rs`) comes back as a `LentSlab`.

#![allow(unsafe_code)]

use std::ptr::NonNull;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Poll;

use futures_util::task::AtomicWaker;

use super::loans::{Account, Lender, Loan};
use crate::limits::ALIGNMENT_MIN;

/// Size of a slab.
pub(crate) const SLAB_BYTES: usize = 8 << 20;
pub(super) const HUGE_PAGE_BYTES: usize = 2 << 20;
/// With room to align the slab. The rest is never touched; it stays mapped so that the kernel can merge neighbours into one entry.
const MAPPED_BYTES: usize = SLAB_BYTES + HUGE_PAGE_BYTES - ALIGNMENT_MIN;
/// Larger chunks would leave too much of a slab unused.
const CUT_BYTES_MAX: usize = SLAB_BYTES / 4;

/// The size of a slab's pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pages {
    /// Where the host allows them.
    Huge,
    Small,
}

/// One mapping that no chunk uses.
pub(crate) struct Slab(NonNull<u8>);

// SAFETY: the sole owner of its mapping, which any thread may write or unmap.
unsafe impl Send for Slab {}
// SAFETY: a shared reference only gives the address.
unsafe impl Sync for Slab {}

impl Slab {
    /// Maps one without touching it. `None` if the kernel refuses.
    pub(crate) fn map() -> Option<Slab> {
        Slab::map_with(Pages::Huge)
    }

    /// The same with these pages.
    pub(crate) fn map_with(pages: Pages) -> Option<Slab> {
        let (rights, kind) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
        // SAFETY: a new anonymous mapping at an address that the kernel chooses.
        let mapped = unsafe { libc::mmap(std::ptr::null_mut(), MAPPED_BYTES, rights, kind, -1, 0) };
        let slab = Slab(NonNull::new(mapped.cast()).filter(|_| mapped != libc::MAP_FAILED)?);
        let advice = if pages == Pages::Huge { libc::MADV_HUGEPAGE } else { libc::MADV_NOHUGEPAGE };
        // SAFETY: advice on that mapping, which changes no content. Without huge pages it fails, and small ones serve.
        unsafe { libc::madvise(mapped, MAPPED_BYTES, advice) };
        Some(slab)
    }

    /// Makes the kernel provide all pages, which takes milliseconds.
    pub(crate) fn touched(self) -> Slab {
        for at in (0..SLAB_BYTES).step_by(ALIGNMENT_MIN) {
            // SAFETY: within the mapping, to which nobody else has a reference.
            unsafe { self.address(at).write_volatile(0) };
        }
        self
    }

    pub(super) fn address(&self, at: usize) -> NonNull<u8> {
        assert!(at < SLAB_BYTES, "byte {at} of a slab");
        // SAFETY: the mapping begins at a page, so the next huge page and a whole slab after it lie within `MAPPED_BYTES`.
        unsafe { self.0.add(self.0.addr().get().wrapping_neg() % HUGE_PAGE_BYTES + at) }
    }
}

impl Drop for Slab {
    fn drop(&mut self) {
        // SAFETY: mapped by `map` with this length. Each chunk of it holds a `Lease`, so none is left.
        unsafe { libc::munmap(self.0.as_ptr().cast(), MAPPED_BYTES) };
    }
}

/// A slab whose pages a socket may still refer to. It gives no access to them.
pub(crate) struct LentSlab(Slab);

impl LentSlab {
    /// Leaves the pages to the kernel, which frees each when nothing refers to it, and gets new ones. Takes milliseconds.
    pub(crate) fn renewed(self) -> Option<Slab> {
        let LentSlab(slab) = self;
        // SAFETY: whole pages of a private mapping to which nobody else in this process has a reference.
        let result = unsafe { libc::madvise(slab.address(0).as_ptr().cast(), SLAB_BYTES, libc::MADV_DONTNEED) };
        // Locked memory refuses that advice, and is unmapped instead.
        Some(if result == 0 { slab } else { Slab::map()? }.touched())
    }
}

/// A slab that chunks use. It returns to its stock with the last of them, on any thread.
pub(super) struct Lease {
    /// `None` only while dropping.
    slab: Option<Slab>,
    stock: Weak<Slabs>,
    account: Account,
}

impl Lease {
    /// See [`Account::lend`]. The bytes lie in this slab.
    pub(super) fn lend(&self, bytes: &[u8], taken_bytes: usize) -> Option<Loan> {
        let at = bytes.first().map(|_| bytes.as_ptr().addr())? - self.slab.as_ref()?.address(0).addr().get();
        self.account.lend(at, bytes.len(), taken_bytes)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let Some(stock) = self.stock.upgrade() else { return };
        if self.account.was_lent() && !planted!(LentPageReused) {
            stock.unrenewed.fetch_add(1, Ordering::Relaxed);
            lock(&stock.lent).extend(self.slab.take().map(LentSlab));
            stock.renewer.wake();
        } else {
            lock(&stock.free).extend(self.slab.take());
        }
    }
}

/// See the module documentation.
#[derive(Default)]
pub(crate) struct Slabs {
    /// Locked for a push or a pop, once per slab.
    free: Mutex<Vec<Slab>>,
    /// The slab that is being cut, and how far. Only the pool's shard takes this lock.
    current: Mutex<(Weak<Lease>, usize)>,
    count: AtomicUsize,
    /// The current slab has just become too full for the largest chunk, and the next one might have to be mapped.
    is_running_out: AtomicBool,
    /// Up to so many bytes, `cut` maps a slab when none is free.
    on_demand_bytes: AtomicUsize,
    on_demand_is_small: AtomicBool,
    lender: Arc<Lender>,
    /// Locked like `free`.
    lent: Mutex<Vec<LentSlab>>,
    /// Those, and the ones that are being renewed.
    unrenewed: AtomicUsize,
    renewer: AtomicWaker,
}

impl Slabs {
    /// Adds one to the stock.
    pub(crate) fn add(&self, slab: Slab) {
        self.count.fetch_add(1, Ordering::Relaxed);
        lock(&self.free).push(slab);
    }

    /// Lets the stock grow on demand up to this size. The pages of such a slab come with their first use.
    pub(crate) fn grow_on_demand(&self, bytes_max: usize, pages: Pages) {
        self.on_demand_bytes.store(bytes_max, Ordering::Relaxed);
        self.on_demand_is_small.store(pages == Pages::Small, Ordering::Relaxed);
    }

    /// Takes free ones of up to this many bytes, rounded up, out of the stock.
    pub(crate) fn remove(&self, bytes: usize) -> Vec<Slab> {
        let mut free = lock(&self.free);
        let count = bytes.div_ceil(SLAB_BYTES).min(free.len());
        self.count.fetch_sub(count, Ordering::Relaxed);
        free.drain(..count).collect()
    }

    /// Bytes of all, free or not.
    pub(crate) fn bytes(&self) -> usize {
        self.count.load(Ordering::Relaxed) * SLAB_BYTES
    }

    /// While the stock grows on demand: true once for each slab, early enough to free another one before it is needed.
    #[inline]
    pub(crate) fn take_running_out(&self) -> bool {
        // Loaded first, because a swap would cost each append a locked instruction.
        self.is_running_out.load(Ordering::Relaxed) && self.is_running_out.swap(false, Ordering::Relaxed)
    }

    /// Bytes of those without a chunk. Some may still wait for new pages.
    pub(crate) fn free_bytes(&self) -> usize {
        lock(&self.free).len() * SLAB_BYTES + self.unrenewed_bytes()
    }

    /// That part of them.
    pub(crate) fn unrenewed_bytes(&self) -> usize {
        self.unrenewed.load(Ordering::Relaxed) * SLAB_BYTES
    }

    pub(crate) fn lender(&self) -> &Lender {
        &self.lender
    }

    /// A slab that needs new pages. [`Slabs::put_renewed`] must follow.
    pub(crate) fn take_lent(&self) -> Option<LentSlab> {
        lock(&self.lent).pop()
    }

    /// Waits for one. Only one task may.
    pub(crate) fn next_lent(&self) -> impl Future<Output = LentSlab> {
        std::future::poll_fn(|cx| {
            self.renewer.register(cx.waker());
            self.take_lent().map_or(Poll::Pending, Poll::Ready)
        })
    }

    /// With `None` the stock has one slab less.
    pub(crate) fn put_renewed(&self, slab: Option<Slab>) {
        self.count.fetch_sub(usize::from(slab.is_none()), Ordering::Relaxed);
        lock(&self.free).extend(slab);
        self.unrenewed.fetch_sub(1, Ordering::Relaxed);
    }

    /// Memory of `bytes`, a multiple of the alignment, that is the caller's alone while it holds the lease.
    pub(super) fn cut(self: &Arc<Slabs>, bytes: usize) -> Option<(NonNull<u8>, Arc<Lease>)> {
        if bytes > CUT_BYTES_MAX || (self.bytes() == 0 && !self.may_grow()) {
            return None;
        }
        let mut current = self.current.try_lock().ok()?;
        let (lease, at) = match current.0.upgrade().filter(|_| current.1 + bytes <= SLAB_BYTES) {
            Some(lease) => (lease, current.1),
            None => {
                (Arc::new(Lease { slab: Some(self.next_slab()?), stock: Arc::downgrade(self), account: Account::new(&self.lender) }), 0)
            }
        };
        *current = (Arc::downgrade(&lease), at + bytes);
        if (at..at + bytes).contains(&(SLAB_BYTES - CUT_BYTES_MAX)) && self.may_grow() {
            self.is_running_out.store(true, Ordering::Relaxed);
        }
        Some((lease.slab.as_ref()?.address(at), lease))
    }

    fn may_grow(&self) -> bool {
        self.bytes() + SLAB_BYTES <= self.on_demand_bytes.load(Ordering::Relaxed)
    }

    fn next_slab(&self) -> Option<Slab> {
        let free = self.free.try_lock().ok()?.pop();
        if free.is_some() || !self.may_grow() {
            return free;
        }
        let slab = Slab::map_with(if self.on_demand_is_small.load(Ordering::Relaxed) { Pages::Small } else { Pages::Huge })?;
        self.count.fetch_add(1, Ordering::Relaxed);
        Some(slab)
    }
}

/// False if the operator has switched huge pages off, or the kernel has none.
pub(super) fn host_allows_huge_pages() -> bool {
    std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled").is_ok_and(|choices| !choices.contains("[never]"))
}

/// The CPU time of the calling thread so far.
pub fn thread_time() -> std::time::Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the kernel writes one live `timespec`.
    unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) };
    nix::sys::time::TimeSpec::from(time).into()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::ChunkPool;

    #[test]
    fn the_stock_grows_on_demand_only_as_far_as_chunks_need_and_it_may() {
        let pool = ChunkPool::new(8 * SLAB_BYTES);
        let slabs_for = |chunks: usize| {
            let _held: Vec<_> = (0..chunks).map(|_| pool.chunk(1 << 20).unwrap()).collect();
            pool.slabs().bytes() / SLAB_BYTES
        };
        assert_eq!(slabs_for(4), 0);
        pool.slabs().grow_on_demand(3 * SLAB_BYTES, Pages::Huge);
        assert_eq!([4, 8, 9, 16, 40].map(slabs_for), [1, 1, 2, 2, 3]);
    }

    #[test]
    fn each_slab_warns_once_before_another_is_mapped() {
        for chunk_bytes in [4096, 300_000, 1 << 20, CUT_BYTES_MAX] {
            let pool = ChunkPool::new(8 * SLAB_BYTES);
            pool.slabs().grow_on_demand(8 * SLAB_BYTES, Pages::Small);
            let mut held = Vec::new();
            let mut slabs_at_warnings = Vec::new();
            while pool.slabs().bytes() <= 3 * SLAB_BYTES {
                held.push(pool.chunk(chunk_bytes).unwrap());
                if pool.slabs().take_running_out() {
                    slabs_at_warnings.push(pool.slabs().bytes() / SLAB_BYTES);
                }
            }
            assert_eq!(slabs_at_warnings, [1, 2, 3], "chunks of {chunk_bytes} bytes");
        }
    }

    #[test]
    fn chunks_of_a_slab_do_not_overlap_and_it_returns_with_the_last_slice() {
        let pool = ChunkPool::new(4 * SLAB_BYTES);
        pool.slabs().add(Slab::map().unwrap().touched());
        let filled = |fill: u8| pool.chunk(1_000_000).inspect(|chunk| _ = chunk.append(&vec![fill; chunk.capacity()])).unwrap();
        // The last two come from the allocator.
        let chunks: Vec<_> = (0..10).map(filled).collect();
        assert!(chunks.iter().zip(0..).all(|(chunk, fill)| chunk.bytes() == vec![fill; chunk.capacity()]));
        let slice = chunks[7].slice(0..100);
        drop(chunks);
        drop((20..30).map(filled).collect::<Vec<_>>());
        assert_eq!((pool.slabs().free_bytes(), pool.slabs().remove(1).len(), &slice[..]), (0, 0, &[7; 100][..]));
        drop(slice);
        assert_eq!((pool.slabs().remove(1).len(), pool.slabs().bytes(), pool.used_bytes()), (1, 0, 0));
    }
}
