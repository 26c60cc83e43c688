//! A connected socket whose receives and short sends share the reactor's system call.
//!
//! At most one receive and one send are under way at a time.

#![allow(unsafe_code)]

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::rc::Rc;

use futures_util::FutureExt;
use io_uring::{opcode, squeue};

use crate::operation::Operation;
use crate::pollable::PollableFd;
use crate::reactor::Reactor;
use crate::ring::{Kind, Outcome};
use crate::socket_buffers::{BUFFER_BYTES, BUFFER_GROUP, SocketBuffers};

/// `IORING_RECVSEND_POLL_FIRST`: the socket is known to be empty.
const POLL_FIRST: u16 = 1;

/// See the module documentation.
pub struct RingSocket {
    fd: PollableFd,
    reactor: Rc<Reactor>,
    /// Kept here and not in the future, so that no bytes are lost if a task stops waiting.
    receive: RefCell<Option<Operation>>,
    send: RefCell<Option<Operation>>,
}

impl RingSocket {
    /// Most bytes of one `receive`.
    pub const RECEIVE_BYTES: usize = BUFFER_BYTES;

    /// Takes a connected socket, which belongs to this thread's executor from now on.
    pub fn new(fd: OwnedFd) -> RingSocket {
        RingSocket { fd: PollableFd::new(fd), reactor: Reactor::current(), receive: RefCell::new(None), send: RefCell::new(None) }
    }

    /// Waits for bytes, passes them to `take` and returns their number, 0 at the end of the stream. `None`: the socket is readable, and the
    /// caller has to read it. If the future is dropped, the next call gets its bytes.
    pub async fn receive(&self, take: impl FnOnce(&[u8])) -> io::Result<Option<usize>> {
        if self.with_buffers(|_| ()).is_none() {
            return self.readable().await.map(|()| None);
        }
        self.receive.borrow_mut().get_or_insert_with(|| {
            let receive = opcode::Recv::new(self.fd.number(), std::ptr::null_mut(), BUFFER_BYTES as u32);
            let entry = receive.buf_group(BUFFER_GROUP).ioprio(POLL_FIRST).build().flags(squeue::Flags::BUFFER_SELECT);
            // SAFETY: the descriptor is held, and the kernel chooses one of the ring's own buffers.
            unsafe { Operation::start(Kind::Receive, entry, self.fd.held()) }
        });
        let outcome = outcome_of(&self.receive).await;
        if let Some(buffer) = outcome.buffer
            && let Some(start) = self.with_buffers(|buffers| buffers.address(buffer))
        {
            // SAFETY: the kernel has filled the buffer this far, and does not touch it before it is provided again.
            take(unsafe { std::slice::from_raw_parts(start, outcome.result().unwrap_or(0)) });
            self.with_buffers(|buffers| buffers.provide(buffer));
        }
        match outcome.result().map_err(|error| error.raw_os_error()) {
            Err(Some(libc::ENOBUFS | libc::EAGAIN | libc::EINTR | libc::ECANCELED)) => self.readable().await.map(|()| None),
            _ => outcome.result().map(Some),
        }
    }

    /// Sends a copy of the bytes in the reactor's next turn, if it is busy and they are few. `sent` must follow if this returns true.
    pub fn send_with_others(&self, slices: &[IoSlice<'_>]) -> bool {
        let Some((start, len)) = self.with_buffers(|buffers| buffers.collect(slices)).flatten() else { return false };
        // It never waits, so a client that does not read holds none of the shard's memory.
        let entry = opcode::Send::new(self.fd.number(), start, len).flags(libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL).build();
        // SAFETY: the descriptor is held, and the ring's buffers keep the bytes until the send has completed.
        self.send.replace(Some(unsafe { Operation::start(Kind::Send, entry, self.fd.held()) }));
        true
    }

    /// The result of `send_with_others`, as that of a `send` that does not block.
    pub async fn sent(&self) -> io::Result<usize> {
        outcome_of(&self.send).await.result()
    }

    /// Waits for bytes, the end of the stream, or an error.
    pub async fn readable(&self) -> io::Result<()> {
        self.fd.readable().await
    }

    /// Waits for room to send, or an error.
    pub async fn writable(&self) -> io::Result<()> {
        self.fd.writable().await
    }

    fn with_buffers<T>(&self, using: impl FnOnce(&mut SocketBuffers) -> T) -> Option<T> {
        // Operations go to the thread's present ring, which must be the one with these buffers.
        assert!(!self.reactor.is_closing(), "a socket is used after the end of its executor");
        self.reactor.ring.borrow_mut().buffers.as_mut().map(using)
    }
}

async fn outcome_of(operation: &RefCell<Option<Operation>>) -> Outcome {
    let outcome = poll_fn(|cx| operation.borrow_mut().as_mut().expect("one task waits for what it has started").poll_unpin(cx)).await;
    operation.take();
    outcome
}

impl AsFd for RingSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl std::fmt::Debug for RingSocket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.fd.fmt(f)
    }
}
