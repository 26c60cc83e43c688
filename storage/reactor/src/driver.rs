//! The io_uring of a shard and its operations in flight.
//!
//! An operation keeps its descriptor and memory here until the kernel has completed it, whether or not a task still waits. A task awaits
//! what it starts, so the tasks bound the operations; completions beyond the ring's size wait in the kernel.

#![allow(unsafe_code)]

use std::any::Any;
use std::collections::VecDeque;
use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::{FromRawFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use io_uring::types::{Fd, SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring, cqueue, opcode, squeue};
use slab::Slab;

use crate::bell::Bell;
use crate::pages;
use crate::socket_buffers::SocketBuffers;

/// User data that is no key of an operation.
const OF_BELL: u64 = u64::MAX;
const OF_CANCELLATION: u64 = u64::MAX - 1;
const COMPLETIONS_PER_ENTRY: u32 = 4;
/// Threads of the kernel for operations on files that have to wait. Further ones queue.
const WORKERS_MAX: u32 = 8;

/// What is asked of the kernel. If it refuses, the ring does without. Tests ask for less.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Kernel {
    /// Linux 6.1: completions are processed when the shard asks for them, instead of interrupting it.
    pub(crate) defers_completions: bool,
    /// Linux 5.19: a receive takes its buffer when the bytes arrive.
    pub(crate) provides_buffers: bool,
    pub(crate) page_bytes: usize,
}

impl Kernel {
    pub(crate) fn newest() -> Kernel {
        Kernel { defers_completions: true, provides_buffers: true, page_bytes: pages::page_bytes() }
    }
}

/// How long a call waits for a completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    No,
    AtMost(Duration),
    ForEver,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Poll,
    Receive,
    Send,
    /// Its result is a descriptor.
    Open,
    File,
}

impl Kind {
    fn is_on_file(self) -> bool {
        matches!(self, Kind::Open | Kind::File)
    }

    /// Whether it may never end by itself. Only these are cancelled; the others run to their end.
    fn waits_for_peer(self) -> bool {
        matches!(self, Kind::Poll | Kind::Receive)
    }
}

/// The owners of an operation's descriptor and memory.
pub(crate) type Held = [Option<Rc<dyn Any>>; 2];

/// What the kernel has answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outcome {
    result: i32,
    /// The buffer that a receive has taken. It must be provided again.
    pub(crate) buffer: Option<u16>,
}

impl Outcome {
    #[inline]
    pub(crate) fn result(self) -> io::Result<usize> {
        usize::try_from(self.result).map_err(|_| io::Error::from_raw_os_error(-self.result))
    }
}

struct InFlight {
    kind: Kind,
    held: Held,
    state: State,
}

enum State {
    Awaited(Option<Waker>),
    Abandoned,
    Complete(Outcome),
}

pub(crate) struct Ring {
    uring: IoUring,
    operations: Slab<InFlight>,
    /// Entries for the next call. They keep their order, so a cancellation never meets a later operation with the same key.
    queued: VecDeque<squeue::Entry>,
    has_file_operations: bool,
    /// Operations on files that the kernel has not completed.
    on_files: usize,
    bell: Arc<Bell>,
    /// `None` before Linux 5.19.
    pub(crate) buffers: Option<SocketBuffers>,
    #[cfg(test)]
    pub(crate) calls: usize,
    /// Errors that the next operations on files end with, without being submitted.
    #[cfg(test)]
    pub(crate) refusals: VecDeque<i32>,
}

/// Locked memory of a ring: its entries, its two queues with their heads, and the list of provided buffers.
pub(crate) fn locked_bytes(entries: u32, page_bytes: usize) -> usize {
    let queues = entries as usize * (size_of::<u32>() + COMPLETIONS_PER_ENTRY as usize * size_of::<cqueue::Entry>()) + 512;
    [entries as usize * size_of::<squeue::Entry>(), queues, 1].iter().map(|bytes| bytes.next_multiple_of(page_bytes)).sum()
}

impl Ring {
    pub(crate) fn new(entries: u32, kernel: Kernel, bell: Arc<Bell>) -> io::Result<Ring> {
        let mut plain = IoUring::builder();
        plain.setup_cqsize(entries * COMPLETIONS_PER_ENTRY);
        let deferring = kernel.defers_completions.then(|| plain.clone().setup_single_issuer().setup_defer_taskrun().build(entries));
        let uring = deferring.and_then(Result::ok).map_or_else(|| plain.build(entries), Ok)?;
        // This feature came with the same release as polls that stay armed, which have no flag of their own.
        if !uring.params().is_feature_resource_tagging() {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "this kernel's io_uring is too old: Linux 5.15 or later is needed"));
        }
        // SAFETY: `drop` frees the buffers only if no operation is in flight, and after the ring.
        let buffers = kernel.provides_buffers.then(|| unsafe { SocketBuffers::register(&uring, kernel.page_bytes) }).flatten();
        let mut ring = Ring {
            uring,
            operations: Slab::new(),
            queued: VecDeque::new(),
            has_file_operations: false,
            on_files: 0,
            bell,
            buffers,
            #[cfg(test)]
            calls: 0,
            #[cfg(test)]
            refusals: VecDeque::new(),
        };
        ring.listen_to_bell();
        // The kernel's own limit is the size of the thread's first ring, and glommio probes with one of a single entry.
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

    /// Queues an operation and returns its key, which is valid until `poll` returns its outcome or `abandon` is called.
    ///
    /// # Safety
    /// `held` or this ring's buffers keep the entry's descriptor and memory valid. Only an entry that opens a file has `Kind::Open`.
    #[inline(always)]
    pub(crate) unsafe fn start(&mut self, kind: Kind, entry: squeue::Entry, held: Held, waker: Option<Waker>) -> usize {
        #[cfg(test)]
        if kind.is_on_file()
            && let Some(error) = self.refusals.pop_front()
        {
            return self.operations.insert(InFlight { kind, held, state: State::Complete(Outcome { result: -error, buffer: None }) });
        }
        let key = self.operations.insert(InFlight { kind, held, state: State::Awaited(waker) });
        self.queued.push_back(entry.user_data(key as u64));
        self.has_file_operations |= kind.is_on_file();
        self.on_files += usize::from(kind.is_on_file());
        key
    }

    #[inline(always)]
    pub(crate) fn poll(&mut self, key: usize, waker: &Waker) -> Poll<Outcome> {
        match &mut self.operations[key].state {
            State::Awaited(Some(known)) => known.clone_from(waker),
            State::Awaited(unknown) => *unknown = Some(waker.clone()),
            &mut State::Complete(outcome) => {
                self.operations.remove(key);
                return Poll::Ready(outcome);
            }
            State::Abandoned => unreachable!("operation {key} is polled after it was abandoned"),
        }
        Poll::Pending
    }

    /// Nobody will ask for the outcome.
    pub(crate) fn abandon(&mut self, key: usize) {
        let operation = &mut self.operations[key];
        match std::mem::replace(&mut operation.state, State::Abandoned) {
            State::Complete(outcome) => self.discard(key, outcome),
            _ if operation.kind.waits_for_peer() => self.queued.push_back(cancellation(key)),
            _ => {}
        }
    }

    fn discard(&mut self, key: usize, outcome: Outcome) {
        if self.operations.remove(key).kind == Kind::Open && outcome.result >= 0 {
            // SAFETY: the kernel has made this descriptor for the operation, and nobody else has seen it.
            drop(unsafe { OwnedFd::from_raw_fd(outcome.result) });
        }
        if let Some((buffers, buffer)) = self.buffers.as_mut().zip(outcome.buffer) {
            buffers.provide(buffer);
        }
    }

    /// Whether the next call submits operations on files.
    pub(crate) fn has_file_operations(&self) -> bool {
        self.has_file_operations
    }

    /// Submits what is queued and has the kernel post completions. May return early.
    pub(crate) fn enter(&mut self, wait: Wait) {
        self.has_file_operations = false;
        self.buffers.iter_mut().for_each(SocketBuffers::turn_begins);
        loop {
            let mut submission = self.uring.submission();
            // SAFETY: the callers of `start` have promised that; the other entries name no memory, and only the bell's descriptor.
            while self.queued.front().is_some_and(|entry| unsafe { submission.push(entry) }.is_ok()) {
                self.queued.pop_front();
            }
            drop(submission);
            let is_last = self.queued.is_empty();
            match self.call(if is_last { wait } else { Wait::No }) {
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

    fn call(&mut self, wait: Wait) -> io::Result<usize> {
        #[cfg(test)]
        {
            self.calls += 1;
        }
        let (entries, completions) = (self.uring.submission().len() as u32, u32::from(wait != Wait::No));
        // Deferred completions come only with GETEVENTS, also if the call does not wait.
        let mut flags = EnterFlags::GETEVENTS;
        // Otherwise the host shows every idle shard as a CPU that waits for its disk.
        flags.set(EnterFlags::NO_IOWAIT, self.on_files == 0 && self.uring.params().is_feature_no_iowait());
        if let Wait::AtMost(limit) = wait {
            let (limit, flags) = (Timespec::from(limit), flags | EnterFlags::EXT_ARG);
            // SAFETY: `SubmitArgs` is the argument that this flag announces, and `enter` has vouched for the entries.
            return unsafe { self.uring.submitter().enter(entries, completions, flags.bits(), Some(&SubmitArgs::new().timespec(&limit))) };
        }
        // SAFETY: the call has no argument in memory, and `enter` has vouched for the entries.
        unsafe { self.uring.submitter().enter::<libc::sigset_t>(entries, completions, flags.bits(), None) }
    }

    /// Records the next completion of an operation. Returns whom to wake and what to release.
    #[inline]
    pub(crate) fn next_completion(&mut self) -> Option<(Option<Waker>, Held)> {
        loop {
            let completion = self.uring.completion().next()?;
            match completion.user_data() {
                // The kernel disarms it if the completion queue is full.
                OF_BELL if !cqueue::more(completion.flags()) => self.listen_to_bell(),
                OF_BELL | OF_CANCELLATION => {}
                key => {
                    let outcome = Outcome { result: completion.result(), buffer: cqueue::buffer_select(completion.flags()) };
                    return Some(self.complete(key as usize, outcome));
                }
            }
        }
    }

    #[inline(always)]
    fn complete(&mut self, key: usize, outcome: Outcome) -> (Option<Waker>, Held) {
        let operation = &mut self.operations[key];
        self.on_files -= usize::from(operation.kind.is_on_file());
        match (operation.kind, &mut self.buffers) {
            (Kind::Receive, Some(buffers)) => buffers.receive_completed(),
            (Kind::Send, Some(buffers)) => buffers.send_completed(),
            _ => {}
        }
        let held = std::mem::take(&mut operation.held);
        match std::mem::replace(&mut operation.state, State::Complete(outcome)) {
            State::Awaited(waker) => return (waker, held),
            State::Abandoned => self.discard(key, outcome),
            State::Complete(_) => unreachable!("operation {key} has completed twice"),
        }
        (None, held)
    }

    /// Cancels the waits of sockets that outlive the executor.
    pub(crate) fn cancel_waits(&mut self) {
        let waits = self.operations.iter().filter(|(_, one)| one.kind.waits_for_peer() && matches!(one.state, State::Awaited(_)));
        self.queued.extend(waits.map(|(key, _)| cancellation(key)));
    }

    /// Whether the kernel has completed all operations.
    pub(crate) fn is_drained(&self) -> bool {
        self.operations.iter().all(|(_, operation)| matches!(operation.state, State::Complete(_)))
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        if !self.is_drained() {
            // Closing a ring does not wait for its operations, so their memory stays until the process ends.
            let _ = ManuallyDrop::new((std::mem::take(&mut self.operations), self.buffers.take()));
        }
    }
}

fn cancellation(key: usize) -> squeue::Entry {
    opcode::AsyncCancel::new(key as u64).build().user_data(OF_CANCELLATION)
}
