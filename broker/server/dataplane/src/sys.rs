//! Calls without a safe wrapper: reading and decrypting into uninitialised memory, scheduling, the allocator.
//!
//! One of the few files of this crate that may use `unsafe`. Each function is a thin, checked call.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use aws_lc_rs::aead::{Aad, LessSafeKey, Nonce};
use aws_lc_rs::error::Unspecified;
use bytes::{BufMut, BytesMut};
use mimalloc::MiMalloc;
use nix::sys::time::TimeSpec;
use nix::time::ClockId;

/// Reads at most `len_max` bytes from a socket into the spare capacity of `buffer`, without blocking. Returns 0 at the end of the stream.
pub fn recv(socket: BorrowedFd<'_>, buffer: &mut BytesMut, len_max: usize) -> io::Result<usize> {
    let spare = buffer.spare_capacity_mut();
    let len = spare.len().min(len_max);
    debug_assert!(len > 0, "a read of no bytes would look like the end of the stream");
    // SAFETY: the pointer and length describe spare capacity that this buffer owns exclusively during the call.
    let read = unsafe { libc::recv(socket.as_raw_fd(), spare.as_mut_ptr().cast(), len, libc::MSG_DONTWAIT) };
    if read < 0 {
        return Err(io::Error::last_os_error());
    }
    let read = read as usize;
    // SAFETY: the kernel has initialised the first `read` bytes of the spare capacity, and `read <= len`.
    unsafe { buffer.advance_mut(read) };
    Ok(read)
}

/// Lets a TCP socket count as readable only from this many bytes on (`SO_RCVLOWAT`), or when its buffer is full or its stream has ended.
pub(crate) fn set_readable_from(socket: BorrowedFd<'_>, bytes: usize) -> io::Result<()> {
    set_option(socket, libc::SO_RCVLOWAT, libc::c_int::try_from(bytes).unwrap_or(libc::c_int::MAX))
}

/// Whether a TCP socket holds bytes that the other side or the network has had no room for.
pub(crate) fn has_unsent_bytes(socket: BorrowedFd<'_>) -> bool {
    queued_bytes(socket, libc::SIOCOUTQNSD as _).is_some_and(|bytes| bytes > 0)
}

/// The bytes that a socket has taken and the other host has not acknowledged; `None` if the kernel does not tell.
pub(crate) fn unacknowledged_bytes(socket: BorrowedFd<'_>) -> Option<u64> {
    queued_bytes(socket, libc::TIOCOUTQ)
}

/// The bytes that a socket has received and nobody has read; 0 if the kernel does not tell.
pub(crate) fn unread_bytes(socket: BorrowedFd<'_>) -> usize {
    queued_bytes(socket, libc::FIONREAD).unwrap_or(0) as usize
}

fn queued_bytes(socket: BorrowedFd<'_>, request: libc::Ioctl) -> Option<u64> {
    let mut bytes: libc::c_int = 0;
    // SAFETY: each of the three requests above writes one integer, and the pointer is that of a live one.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), request, &raw mut bytes) };
    u64::try_from(bytes).ok().filter(|_| result == 0)
}

/// How long ago the last data of a TCP socket reached this host, in microseconds. The kernel counts that in steps of [`tick_us`].
pub(crate) fn last_arrival_age_us(socket: BorrowedFd<'_>) -> Option<u64> {
    // SAFETY: zeroed memory is a valid `tcp_info` (integers only).
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut size = size_of_val(&info) as libc::socklen_t;
    // SAFETY: the pointer and size describe a live struct, and the kernel writes no more than that size.
    let result = unsafe { libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, (&raw mut info).cast(), &raw mut size) };
    (result == 0).then(|| u64::from(info.tcpi_last_data_recv) * 1000)
}

/// Counters of a TCP connection. Those that an old kernel lacks are 0.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpCounts {
    /// Bytes that the other host has acknowledged.
    pub acknowledged: u64,
    /// Packets with data that were sent.
    pub packets: u32,
    /// Those that were sent again, without the ones that the other host has reported as duplicates.
    pub sent_again: u32,
    /// Time since the other host has last acknowledged anything.
    pub silent_ms: u32,
    /// Bytes that have arrived.
    pub(crate) received: u64,
    /// The smoothed round trip, which includes the queues of the network.
    pub(crate) round_trip_us: u32,
    /// The shortest one of the last minutes.
    pub(crate) least_round_trip_us: u32,
}

/// The counters of a TCP socket.
pub(crate) fn tcp_counts(socket: BorrowedFd<'_>) -> Option<TcpCounts> {
    // The kernel's `tcp_info`, of which that of libc is only the beginning.
    let mut info = [0u8; 224];
    let mut size = info.len() as libc::socklen_t;
    // SAFETY: the pointer and size describe a live array, and the kernel writes no more than that size.
    let result =
        unsafe { libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, info.as_mut_ptr().cast(), &raw mut size) };
    let field = |at: usize| info[at..].first_chunk().copied().map_or(0, u32::from_ne_bytes);
    let (last_ack_recv, total_retrans, bytes_acked, data_segs_out, dsack_dups) = (56, 100, 120, 156, 216);
    let long_field = |at: usize| info[at..].first_chunk().copied().map_or(0, u64::from_ne_bytes);
    let (rtt, bytes_received, min_rtt) = (68, 128, 148);
    (result == 0).then(|| TcpCounts {
        acknowledged: long_field(bytes_acked),
        received: long_field(bytes_received),
        round_trip_us: field(rtt),
        least_round_trip_us: field(min_rtt),
        packets: field(data_segs_out),
        sent_again: field(total_retrans).saturating_sub(field(dsack_dups)),
        silent_ms: field(last_ack_recv),
    })
}

/// Leaves the buffers of a socket to the kernel again, after their sizes were set. Needs Linux 5.15.
pub(crate) fn unlock_buffers(socket: BorrowedFd<'_>) -> io::Result<()> {
    const SO_BUF_LOCK: libc::c_int = 72;
    set_option(socket, SO_BUF_LOCK, 0)
}

fn set_option(socket: BorrowedFd<'_>, name: libc::c_int, value: libc::c_int) -> io::Result<()> {
    let size = size_of_val(&value) as libc::socklen_t;
    // SAFETY: the pointer and size describe a live integer, which the kernel only reads.
    let result = unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, name, (&raw const value).cast(), size) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Shows `look` each descriptor that this process has open. Its owner may close it meanwhile, so calls on it may fail or meet its heir.
pub(crate) fn each_descriptor(mut look: impl FnMut(BorrowedFd<'_>)) {
    let entries = std::fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    for number in entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()) {
        // SAFETY: the kernel lists no negative number. The callers make only calls on sockets, which touch no memory of the owner.
        look(unsafe { BorrowedFd::borrow_raw(number) });
    }
}

/// The time between two ticks of the kernel, in microseconds: 1 to 10 ms.
pub(crate) fn tick_us() -> u64 {
    static TICK_US: std::sync::OnceLock<u64> = std::sync::OnceLock::new();
    // Rounded up to what TCP reports: whole milliseconds.
    let rounded_us = |step: TimeSpec| (step.tv_nsec() as u64).div_ceil(1_000_000) * 1000;
    *TICK_US.get_or_init(|| ClockId::CLOCK_MONOTONIC_COARSE.res().map_or(10_000, rounded_us))
}

/// Reads at most `len_max` bytes of a file into the spare capacity of `buffer`. On a shard they must be in the page cache.
pub fn read_at(file: BorrowedFd<'_>, position: i64, buffer: &mut BytesMut, len_max: usize) -> io::Result<usize> {
    let spare = buffer.spare_capacity_mut();
    // SAFETY: the pointer and length describe spare capacity that this buffer owns exclusively during the call.
    let read = unsafe { libc::pread(file.as_raw_fd(), spare.as_mut_ptr().cast(), spare.len().min(len_max), position) };
    let read = usize::try_from(read).map_err(|_| io::Error::last_os_error())?;
    // SAFETY: the kernel has initialised the first `read` bytes of the spare capacity.
    unsafe { buffer.advance_mut(read) };
    Ok(read)
}

/// Decrypts `sealed` to the end of `buffer`, which grows only if `tag` proves them and the `covered` bytes to be unchanged.
pub fn decrypt(
    key: &LessSafeKey,
    nonce: Nonce,
    covered: &[u8],
    (sealed, tag): (&[u8], &[u8]),
    buffer: &mut BytesMut,
) -> Result<(), Unspecified> {
    let spare = buffer.spare_capacity_mut().get_mut(..sealed.len()).ok_or(Unspecified)?;
    // SAFETY: spare capacity that this buffer owns exclusively. The library passes its address to AWS-LC, which reads no byte of it that
    // it has not written.
    let out = unsafe { std::slice::from_raw_parts_mut(spare.as_mut_ptr().cast(), spare.len()) };
    key.open_separate_gather(nonce, Aad::from(covered), sealed, tag, out)?;
    // SAFETY: all of `out` is written.
    unsafe { buffer.advance_mut(sealed.len()) };
    Ok(())
}

/// Whether the peer has closed its side of a socket, even if there are unread bytes. Does not block.
pub fn is_closed_by_peer(socket: BorrowedFd<'_>) -> bool {
    let mut asked = libc::pollfd { fd: socket.as_raw_fd(), events: libc::POLLRDHUP, revents: 0 };
    // SAFETY: one live `pollfd` for a descriptor that is open; with a timeout of 0 the call returns at once.
    unsafe { libc::poll(&raw mut asked, 1, 0) > 0 }
}

/// The allocator of the broker: mimalloc, with a count for each thread.
pub struct Allocator;

thread_local! {
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
}

/// How often this thread has allocated or grown memory, outside of [`uncounted`].
pub fn allocations() -> u64 {
    ALLOCATIONS.get()
}

/// Leaves the allocations of some work out of the count.
pub(crate) fn uncounted<T>(work: impl FnOnce() -> T) -> T {
    let before = ALLOCATIONS.get();
    let result = work();
    ALLOCATIONS.set(before);
    result
}

/// The same for each poll of a future, which is on the heap.
pub(crate) fn uncounted_polls<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let mut work = uncounted(|| Box::pin(work));
    std::future::poll_fn(move |context| uncounted(|| work.as_mut().poll(context)))
}

fn counted() -> MiMalloc {
    ALLOCATIONS.set(ALLOCATIONS.get() + 1);
    MiMalloc
}

// SAFETY: each call is passed on unchanged; the counter has no destructor and never allocates.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { counted().alloc(layout) }
    }

    // SAFETY: as above.
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { counted().alloc_zeroed(layout) }
    }

    // SAFETY: as above.
    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        unsafe { counted().realloc(memory, layout, size) }
    }

    // SAFETY: as above.
    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        unsafe { MiMalloc.dealloc(memory, layout) }
    }
}

/// Returns memory that this thread has freed to the system, after the start, which needs more than normal operation.
pub fn give_back_memory() {
    // SAFETY: collects the calling thread's own heap, which is allowed at any time.
    unsafe { libmimalloc_sys::mi_collect(true) };
}

/// Lets go of this thread's empty pages. The allocator does that only after many allocations, so idle threads would hold megabytes.
pub fn release_empty_pages() {
    /// An empty page outlasts so many collections. A forced one would also unmap what the shards are about to use again.
    const ROUNDS: usize = 16;
    for _ in 0..ROUNDS {
        // SAFETY: as in `give_back_memory`.
        unsafe { libmimalloc_sys::mi_collect(false) };
    }
}

/// Keeps the allocator from asking for huge pages for what it maps from now on. Many threads each touch a little of much address space.
pub fn keep_heap_in_small_pages() {
    /// `mi_option_allow_thp`, which the bindings do not name.
    const ALLOW_HUGE_PAGES: libmimalloc_sys::mi_option_t = 43;
    const _: () = assert!(libmimalloc_sys::_mi_option_last == 47, "mimalloc's options have changed: look this one up again");
    // SAFETY: stores one integer, which the allocator reads only when it maps memory; no shard runs yet.
    unsafe { libmimalloc_sys::mi_option_set_enabled(ALLOW_HUGE_PAGES, false) };
}

/// Asks the kernel not to use huge pages for these addresses. A failure only costs memory.
pub fn advise_small_pages(addresses: std::ops::Range<usize>) {
    // SAFETY: this advice changes no content and no mapping, and the kernel checks the addresses.
    unsafe { libc::madvise(std::ptr::without_provenance_mut(addresses.start), addresses.len(), libc::MADV_NOHUGEPAGE) };
}

/// Gives this process huge pages only where it asks for them, whatever the host's default is. False before Linux 6.18.
pub fn allow_only_advised_huge_pages() -> bool {
    const EXCEPT_ADVISED: libc::c_ulong = 2;
    // SAFETY: no pointers.
    unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, 1usize, EXCEPT_ADVISED, 0usize, 0usize) == 0 }
}

/// Unlocks the buffers that are registered with an io_uring. The kernel refuses any other descriptor, and nothing happens.
pub fn unregister_ring_buffers(descriptor: i32) {
    const IORING_UNREGISTER_BUFFERS: u32 = 1;
    // SAFETY: no memory is passed, and the kernel keeps a buffer as long as an operation uses it.
    unsafe { libc::syscall(libc::SYS_io_uring_register, descriptor, IORING_UNREGISTER_BUFFERS, 0usize, 0u32) };
}

/// Sets the scheduler time slice of the calling thread. With a short slice, a thread that wakes up preempts threads with longer slices
/// (Linux 6.12 and later, sched(7); earlier kernels ignore it). Its share of the CPU does not change. Threads that it starts inherit the
/// slice, including the kernel's I/O workers. Threads with another scheduling policy are not changed. The kernel accepts 0.1 to 100 ms.
pub fn take_short_slices(slice: std::time::Duration) -> io::Result<()> {
    /// Keeps the current policy.
    const SCHED_FLAG_KEEP_POLICY: u64 = 0x08;
    let size = size_of::<libc::sched_attr>() as u32;
    // SAFETY: zeroed memory is a valid `sched_attr` (integers only).
    let mut attr: libc::sched_attr = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer and size describe a live struct; 0 is the calling thread.
    if unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attr, size, 0) } != 0 {
        return Err(io::Error::last_os_error());
    }
    if attr.sched_policy != libc::SCHED_OTHER as u32 {
        return Ok(());
    }
    attr.size = size;
    attr.sched_flags |= SCHED_FLAG_KEEP_POLICY;
    attr.sched_runtime = u64::try_from(slice.as_nanos()).unwrap_or(u64::MAX);
    // SAFETY: as above.
    if unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attr, 0) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Lets a thread that a shard has started run on all CPUs of the process, and not only on the shard's. A failure only costs speed.
pub(crate) fn leave_shard() {
    if let Ok(all) = nix::sched::sched_getaffinity(nix::unistd::Pid::this()) {
        let _ = nix::sched::sched_setaffinity(nix::unistd::Pid::from_raw(0), &all);
    }
}

/// Lowers the CPU and I/O priority of this thread below the process's other threads, where the kernel allows it.
pub fn lower_this_thread() {
    /// Added to the nice value of the process.
    const NICER: libc::c_int = 5;
    // SAFETY: no pointers; 0 is the calling thread, to which `nice` also applies on Linux. Errors leave the thread unchanged.
    unsafe { libc::nice(NICER) };
    coreline_storage::io::priority::behind_shards();
}

/// Keeps this thread, and those that it starts, from taking a core away from another thread when they wake up. With `only_idle` they get
/// little more than the time that nobody else wants.
pub fn give_way(only_idle: bool) {
    let policy = if only_idle { libc::SCHED_IDLE } else { libc::SCHED_BATCH };
    // SAFETY: zeroed memory is a valid `sched_param`, and it outlives the call; 0 is the calling thread. Errors leave it unchanged.
    unsafe { libc::sched_setscheduler(0, policy, &std::mem::zeroed()) };
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn scheduling() -> libc::sched_attr {
        // SAFETY: zeroed memory is a valid `sched_attr`; the pointer and size describe it; 0 is the calling thread.
        unsafe {
            let mut attr: libc::sched_attr = std::mem::zeroed();
            let size = size_of::<libc::sched_attr>() as u32;
            assert_eq!(libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attr, size, 0), 0);
            attr
        }
    }

    /// Kernels before 6.12 say 0 and keep their own.
    #[test]
    fn a_thread_takes_short_slices_and_hands_them_on_and_keeps_the_rest() {
        std::thread::spawn(|| {
            let before = scheduling();
            take_short_slices(Duration::from_micros(100)).unwrap();
            let after = scheduling();
            assert_eq!((after.sched_policy, after.sched_nice), (before.sched_policy, before.sched_nice));
            assert!(after.sched_runtime == 100_000 || before.sched_runtime == 0, "{}", after.sched_runtime);
            let child = std::thread::spawn(|| scheduling().sched_runtime).join().unwrap();
            assert_eq!(child, after.sched_runtime, "the kernel's workers get them too");
        })
        .join()
        .unwrap();
    }

    #[test]
    fn a_lowered_thread_is_behind_the_others_of_a_process_that_was_started_nice() {
        std::thread::spawn(|| {
            // SAFETY: no pointers; on Linux the calling thread alone is meant.
            let before = unsafe { libc::nice(7) };
            lower_this_thread();
            assert_eq!(scheduling().sched_nice, (before + 5).min(19));
        })
        .join()
        .unwrap();
    }
}
