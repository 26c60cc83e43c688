//! The operations that a shard has in flight, on its ring or on the fallback.
//!
//! An operation keeps its descriptor and memory here until the kernel or a thread has completed it, whether or not a task still waits. A
//! task awaits what it starts, so the tasks bound the operations; completions beyond the ring's size wait in the kernel.

#![allow(unsafe_code)]

use std::any::Any;
#[cfg(test)]
use std::collections::VecDeque;
use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::{FromRawFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use io_uring::{opcode, squeue};
use nix::sched::CpuSet;
use slab::Slab;

use crate::bell::Bell;
use crate::fallback::Fallback;
use crate::file::Lane;
use crate::file_call::FileCall;
use crate::mode::IoMode;
use crate::pages;
use crate::pollable::Descriptor;
use crate::ring::Ring;
use crate::socket_buffers::SocketBuffers;

/// What is asked of the kernel. If it refuses a feature, the ring does without. Tests ask for less.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Kernel {
    pub(crate) mode: IoMode,
    /// Linux 6.1: completions are processed when the shard asks for them, instead of interrupting it.
    pub(crate) defers_completions: bool,
    /// Linux 5.19: a receive takes its buffer when the bytes arrive.
    pub(crate) provides_buffers: bool,
    pub(crate) page_bytes: usize,
}

impl Kernel {
    pub(crate) fn newest() -> Kernel {
        Kernel { mode: IoMode::current(), defers_completions: true, provides_buffers: true, page_bytes: pages::page_bytes() }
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
    /// A count, a descriptor or the events of a poll; or an error's number, negated.
    pub(crate) result: i32,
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

#[allow(clippy::large_enum_variant, reason = "a shard has one, and a box would cost the ring a step in each operation")]
enum Backend {
    Ring(Ring),
    Fallback(Box<Fallback>),
}

pub(crate) struct Driver {
    backend: Backend,
    operations: Slab<InFlight>,
    has_file_operations: bool,
    /// Operations on files that the kernel has not completed.
    on_files: usize,
    /// `None` before Linux 5.19, and on the fallback. Without them, a socket only polls.
    pub(crate) buffers: Option<SocketBuffers>,
    /// Errors that the next operations on files end with, without being submitted.
    #[cfg(test)]
    pub(crate) refusals: VecDeque<i32>,
}

impl Driver {
    /// The fallback's threads run on `helper_cpus`.
    pub(crate) fn new(entries: u32, kernel: Kernel, bell: Arc<Bell>, helper_cpus: Option<CpuSet>) -> io::Result<Driver> {
        let backend = match kernel.mode {
            IoMode::Uring => Backend::Ring(Ring::new(entries, kernel, bell)?),
            IoMode::Epoll => Backend::Fallback(Box::new(Fallback::new(&bell, helper_cpus)?)),
        };
        let buffers = match &backend {
            // SAFETY: `drop` frees the buffers only if no operation is in flight, and after the ring.
            Backend::Ring(ring) if kernel.provides_buffers => unsafe { SocketBuffers::register(&ring.uring, kernel.page_bytes) },
            _ => None,
        };
        Ok(Driver {
            backend,
            operations: Slab::new(),
            has_file_operations: false,
            on_files: 0,
            buffers,
            #[cfg(test)]
            refusals: VecDeque::new(),
        })
    }

    /// The fallback keeps its own limit: its threads also do what a ring needs no worker for.
    pub(crate) fn allow_workers(&self, most: u32) {
        if let Backend::Ring(ring) = &self.backend {
            ring.allow_workers(most);
        }
    }

    /// System calls that have looked for events.
    #[cfg(test)]
    pub(crate) fn calls(&self) -> usize {
        match &self.backend {
            Backend::Ring(ring) => ring.calls,
            Backend::Fallback(fallback) => fallback.calls,
        }
    }

    /// Starts a wait for `events` and returns its key, which is valid until `poll` returns its outcome or `abandon` is called.
    #[inline]
    pub(crate) fn start_poll(&mut self, fd: &Rc<Descriptor>, events: libc::c_short, waker: Option<Waker>) -> usize {
        let key = self.operations.insert(InFlight { kind: Kind::Poll, held: [Some(fd.clone()), None], state: State::Awaited(waker) });
        match &mut self.backend {
            // SAFETY: the entry names only the descriptor, which is held.
            Backend::Ring(ring) => unsafe { ring.queue(key, opcode::PollAdd::new(fd.number(), events as u32).build()) },
            Backend::Fallback(fallback) => fallback.start_poll(key, fd, events),
        }
        key
    }

    /// The same for a receive or a send with [`Driver::buffers`].
    ///
    /// # Safety
    /// `held` keeps the entry's descriptor valid, and it names no memory but that of the buffers.
    #[inline(always)]
    pub(crate) unsafe fn start_with_buffers(&mut self, kind: Kind, entry: squeue::Entry, held: Held, waker: Option<Waker>) -> usize {
        let Backend::Ring(ring) = &mut self.backend else { unreachable!("only a ring has buffers") };
        let key = self.operations.insert(InFlight { kind, held, state: State::Awaited(waker) });
        // SAFETY: the caller has made the same promise.
        unsafe { ring.queue(key, entry) };
        key
    }

    /// The same for an operation on a file.
    ///
    /// # Safety
    /// `held` keeps the call's descriptor and memory valid. Nobody changes that memory meanwhile, or looks at what the call reads into.
    #[inline(always)]
    pub(crate) unsafe fn start_file(&mut self, call: FileCall, lane: Lane, held: Held) -> usize {
        let kind = if matches!(call, FileCall::Open { .. }) { Kind::Open } else { Kind::File };
        #[cfg(test)]
        if let Some(error) = self.refusals.pop_front() {
            return self.operations.insert(InFlight { kind, held, state: State::Complete(Outcome { result: -error, buffer: None }) });
        }
        let key = self.operations.insert(InFlight { kind, held, state: State::Awaited(None) });
        self.on_files += 1;
        match &mut self.backend {
            Backend::Ring(ring) => {
                self.has_file_operations = true;
                // SAFETY: the caller has made the same promise.
                unsafe { ring.queue(key, call.entry()) };
            }
            // SAFETY: the same.
            Backend::Fallback(fallback) => unsafe { fallback.files.start(key, call, lane) },
        }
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
            _ if operation.kind.waits_for_peer() => self.backend.cancel(key),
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

    /// Submits what is queued and looks for completions. May return early.
    pub(crate) fn enter(&mut self, wait: Wait) {
        self.has_file_operations = false;
        self.buffers.iter_mut().for_each(SocketBuffers::turn_begins);
        match &mut self.backend {
            Backend::Ring(ring) => ring.enter(wait, self.on_files > 0),
            Backend::Fallback(fallback) => fallback.enter(wait),
        }
    }

    /// Records the next completion of an operation. Returns whom to wake and what to release.
    #[inline]
    pub(crate) fn next_completion(&mut self) -> Option<(Option<Waker>, Held)> {
        let (key, outcome) = match &mut self.backend {
            Backend::Ring(ring) => ring.next_completion()?,
            Backend::Fallback(fallback) => fallback.next_completion().map(|(key, result)| (key, Outcome { result, buffer: None }))?,
        };
        Some(self.complete(key, outcome))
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
        waits.for_each(|(key, _)| self.backend.cancel(key));
    }

    /// Whether the kernel has completed all operations.
    pub(crate) fn is_drained(&self) -> bool {
        self.operations.iter().all(|(_, operation)| matches!(operation.state, State::Complete(_)))
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if !self.is_drained() {
            // Neither a ring that closes nor a thread in a call can be stopped, so their memory stays until the process ends.
            let _ = ManuallyDrop::new((std::mem::take(&mut self.operations), self.buffers.take()));
        }
    }
}

impl Backend {
    /// The wait completes soon, with ECANCELED unless it has ended already.
    fn cancel(&mut self, key: usize) {
        match self {
            Backend::Ring(ring) => ring.cancel(key),
            Backend::Fallback(fallback) => fallback.cancel(key),
        }
    }
}
