//! The io_uring of a shard: what is queued for it, the one call that submits and waits, and its completions.

#![allow(unsafe_code)]

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use io_uring::types::{Fd, SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring, Probe, cqueue, opcode, squeue};
use nix::sys::resource::{Resource, getrlimit};

use crate::bell::Bell;
use crate::driver::{Kernel, Outcome, Wait};

/// User data that is no key of an operation.
const OF_BELL: u64 = u64::MAX;
const OF_CANCELLATION: u64 = u64::MAX - 1;
const COMPLETIONS_PER_ENTRY: u32 = 4;
/// Threads of the kernel for operations on files that have to wait. Further ones queue.
const WORKERS_MAX: u32 = 8;
/// glommio does not start below this limit of locked memory.
const LOCKED_BYTES_MIN: u64 = 512 * 1024;

pub(crate) struct Ring {
    pub(crate) uring: IoUring,
    /// Entries for the next call. They keep their order, so a cancellation never meets a later operation with the same key.
    queued: VecDeque<squeue::Entry>,
    bell: Arc<Bell>,
    /// The flags of a call while no operation on a file is in flight.
    idle_flags: EnterFlags,
    #[cfg(test)]
    pub(crate) calls: usize,
}

/// Locked memory of a ring: its entries, its two queues with their heads, and the list of provided buffers.
pub(crate) fn locked_bytes(entries: u32, page_bytes: usize) -> usize {
    let queues = entries as usize * (size_of::<u32>() + COMPLETIONS_PER_ENTRY as usize * size_of::<cqueue::Entry>()) + 512;
    [entries as usize * size_of::<squeue::Entry>(), queues, 1].iter().map(|bytes| bytes.next_multiple_of(page_bytes)).sum()
}

/// Whether this process may have a ring. A filter can refuse each of the three system calls by itself, so all are tried.
pub(crate) fn probe() -> io::Result<()> {
    let uring = IoUring::new(1)?;
    uring.submitter().register_probe(&mut Probe::new())?;
    // SAFETY: the call submits nothing and has no argument in memory.
    unsafe { uring.submitter().enter::<libc::sigset_t>(0, 0, 0, None) }?;
    // This feature came with the same release as polls that stay armed, which have no flag of their own.
    if !uring.params().is_feature_resource_tagging() {
        return Err(io::Error::new(io::ErrorKind::Unsupported, "this kernel's io_uring is too old: Linux 5.15 or later is needed"));
    }
    let (locked_bytes_max, _) = getrlimit(Resource::RLIMIT_MEMLOCK)?;
    if locked_bytes_max < LOCKED_BYTES_MIN {
        return Err(io::Error::from_raw_os_error(libc::ENOMEM));
    }
    Ok(())
}

impl Ring {
    pub(crate) fn new(entries: u32, kernel: Kernel, bell: Arc<Bell>) -> io::Result<Ring> {
        let mut plain = IoUring::builder();
        plain.setup_cqsize(entries * COMPLETIONS_PER_ENTRY);
        let deferring = kernel.defers_completions.then(|| plain.clone().setup_single_issuer().setup_defer_taskrun().build(entries));
        let uring = deferring.and_then(Result::ok).map_or_else(|| plain.build(entries), Ok)?;
        // Deferred completions come only with GETEVENTS, also if the call does not wait.
        let mut idle_flags = EnterFlags::GETEVENTS;
        // Otherwise the host shows every idle shard as a CPU that waits for its disk.
        idle_flags.set(EnterFlags::NO_IOWAIT, uring.params().is_feature_no_iowait());
        let mut ring = Ring {
            uring,
            queued: VecDeque::new(),
            bell,
            idle_flags,
            #[cfg(test)]
            calls: 0,
        };
        ring.listen_to_bell();
        // The kernel's own limit is the size of the thread's first ring, and the probes have a single entry.
        ring.allow_workers(WORKERS_MAX);
        Ok(ring)
    }

    /// If the kernel refuses, its own limit stays.
    pub(crate) fn allow_workers(&self, most: u32) {
        let _ = self.uring.submitter().register_iowq_max_workers(&mut [most, 0]);
    }

    fn listen_to_bell(&mut self) {
        self.queued.push_back(opcode::PollAdd::new(Fd(self.bell.fd()), libc::POLLIN as u32).multi(true).build().user_data(OF_BELL));
    }

    /// # Safety
    /// The entry's descriptor and memory stay valid until its completion is taken.
    #[inline(always)]
    pub(crate) unsafe fn queue(&mut self, key: usize, entry: squeue::Entry) {
        self.queued.push_back(entry.user_data(key as u64));
    }

    pub(crate) fn cancel(&mut self, key: usize) {
        self.queued.push_back(opcode::AsyncCancel::new(key as u64).build().user_data(OF_CANCELLATION));
    }

    /// Submits what is queued and has the kernel post completions. May return early.
    #[inline(always)]
    pub(crate) fn enter(&mut self, wait: Wait, waits_for_files: bool) {
        let flags = if waits_for_files { EnterFlags::GETEVENTS } else { self.idle_flags };
        loop {
            let mut submission = self.uring.submission();
            // SAFETY: the callers of `queue` have promised that; the other entries name no memory, and only the bell's descriptor.
            while self.queued.front().is_some_and(|entry| unsafe { submission.push(entry) }.is_ok()) {
                self.queued.pop_front();
            }
            let entries = submission.len() as u32;
            drop(submission);
            let is_last = self.queued.is_empty();
            match self.call(entries, if is_last { wait } else { Wait::No }, flags) {
                Ok(1..) if !is_last => {}
                Ok(_) => return,
                // The last three: the kernel wants its completions taken first, or is short of memory. The entries stay for the next turn.
                Err(error) => match error.raw_os_error() {
                    Some(libc::ETIME | libc::EINTR | libc::EBUSY | libc::EAGAIN | libc::ENOMEM) => return,
                    _ => panic!("io_uring_enter failed: {error}"),
                },
            }
        }
    }

    #[inline(always)]
    fn call(&mut self, entries: u32, wait: Wait, flags: EnterFlags) -> io::Result<usize> {
        #[cfg(test)]
        {
            self.calls += 1;
        }
        let completions = u32::from(wait != Wait::No);
        if let Wait::AtMost(limit) = wait {
            let (limit, flags) = (Timespec::from(limit), flags | EnterFlags::EXT_ARG);
            // SAFETY: `SubmitArgs` is the argument that this flag announces, and `enter` has vouched for the entries.
            return unsafe { self.uring.submitter().enter(entries, completions, flags.bits(), Some(&SubmitArgs::new().timespec(&limit))) };
        }
        // SAFETY: the call has no argument in memory, and `enter` has vouched for the entries.
        unsafe { self.uring.submitter().enter::<libc::sigset_t>(entries, completions, flags.bits(), None) }
    }

    /// The key and the outcome of the next operation that has ended.
    #[inline(always)]
    pub(crate) fn next_completion(&mut self) -> Option<(usize, Outcome)> {
        loop {
            let completion = self.uring.completion().next()?;
            match completion.user_data() {
                // The kernel disarms it if the completion queue is full.
                OF_BELL if !cqueue::more(completion.flags()) => self.listen_to_bell(),
                OF_BELL | OF_CANCELLATION => {}
                key => {
                    let outcome = Outcome { result: completion.result(), buffer: cqueue::buffer_select(completion.flags()) };
                    return Some((key as usize, outcome));
                }
            }
        }
    }
}
