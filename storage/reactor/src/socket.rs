//! A connected socket whose receives and short sends share the reactor's system call.
//!
//! At most one receive and one send are under way at a time.

#![allow(unsafe_code)]

use std::cell::Cell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use io_uring::{opcode, squeue};

use crate::driver::{Driver, Kind, Outcome};
use crate::pollable::PollableFd;
use crate::reactor::Reactor;
use crate::socket_buffers::{BUFFER_BYTES, BUFFER_GROUP};

/// `IORING_RECVSEND_POLL_FIRST`: the socket is known to be empty.
const POLL_FIRST: u16 = 1;

/// See the module documentation.
pub struct RingSocket {
    fd: PollableFd,
    reactor: Rc<Reactor>,
    /// The keys of its operations. Kept here and not in a future, so that no bytes are lost if a task stops waiting.
    receive: Cell<Option<(usize, Kind)>>,
    send: Cell<Option<usize>>,
}

impl RingSocket {
    /// Most bytes of one `poll_receive`.
    pub const RECEIVE_BYTES: usize = BUFFER_BYTES;

    /// Takes a connected socket, which belongs to this thread's executor from now on.
    pub fn new(fd: OwnedFd) -> RingSocket {
        RingSocket { fd: PollableFd::new(fd), reactor: Reactor::current(), receive: Cell::new(None), send: Cell::new(None) }
    }

    /// Waits for bytes, passes them to `take` and returns their number, 0 at the end of the stream. `None`: the socket is readable, and the
    /// caller has to read it. If a task stops polling, the next call gets its bytes.
    #[inline]
    pub fn poll_receive(&self, cx: &mut Context<'_>, take: impl FnOnce(&[u8])) -> Poll<io::Result<Option<usize>>> {
        let Some((key, kind)) = self.receive.get() else {
            self.start_receive(cx.waker());
            return Poll::Pending;
        };
        let (outcome, start) = ready!(self.poll_received(key, cx.waker()));
        if let Some((buffer, start)) = outcome.buffer.zip(start) {
            // SAFETY: the kernel has filled the buffer this far, and does not touch it before it is provided again.
            take(unsafe { std::slice::from_raw_parts(start, outcome.result().unwrap_or(0)) });
            self.driver().buffers.iter_mut().for_each(|buffers| buffers.provide(buffer));
        }
        match outcome.result() {
            result if kind == Kind::Poll => Poll::Ready(result.map(|_| None)),
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOBUFS | libc::EAGAIN | libc::EINTR | libc::ECANCELED)) => {
                self.start_poll(cx.waker());
                Poll::Pending
            }
            result => Poll::Ready(result.map(Some)),
        }
    }

    /// Has the next `poll_receive` only wait until the socket is readable, unless a receive is under way.
    pub fn expect_readable(&self, waker: &Waker) {
        if self.receive.get().is_none() {
            self.start_poll(waker);
        }
    }

    fn start_receive(&self, waker: &Waker) {
        let mut driver = self.driver();
        if driver.buffers.is_none() {
            drop(driver);
            return self.start_poll(waker);
        }
        let receive = opcode::Recv::new(self.fd.0.number(), std::ptr::null_mut(), BUFFER_BYTES as u32);
        let entry = receive.buf_group(BUFFER_GROUP).ioprio(POLL_FIRST).build().flags(squeue::Flags::BUFFER_SELECT);
        // SAFETY: the descriptor is held, and the kernel chooses one of the ring's own buffers.
        let key = unsafe { driver.start_with_buffers(Kind::Receive, entry, self.fd.held(), Some(waker.clone())) };
        self.receive.set(Some((key, Kind::Receive)));
    }

    fn start_poll(&self, waker: &Waker) {
        let key = self.driver().start_poll(&self.fd.0, libc::POLLIN, Some(waker.clone()));
        self.receive.set(Some((key, Kind::Poll)));
    }

    /// The outcome, and the address of its buffer.
    #[inline(always)]
    fn poll_received(&self, key: usize, waker: &Waker) -> Poll<(Outcome, Option<*const u8>)> {
        let mut driver = self.driver();
        let outcome = ready!(driver.poll(key, waker));
        self.receive.set(None);
        Poll::Ready((outcome, driver.buffers.as_ref().zip(outcome.buffer).map(|(buffers, buffer)| buffers.address(buffer))))
    }

    /// Sends a copy of the bytes in the reactor's next turn, if it is busy and they are few. `sent` must follow if this returns true.
    #[inline]
    pub fn send_with_others(&self, slices: &[IoSlice<'_>]) -> bool {
        let mut driver = self.driver();
        let Some((start, len)) = driver.buffers.as_mut().and_then(|buffers| buffers.collect(slices)) else { return false };
        // It never waits, so a client that does not read holds none of the shard's memory.
        let entry = opcode::Send::new(self.fd.0.number(), start, len).flags(libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL).build();
        // SAFETY: the descriptor is held, and the ring's buffers keep the bytes until the send has completed.
        let key = unsafe { driver.start_with_buffers(Kind::Send, entry, self.fd.held(), None) };
        if let Some(unawaited) = self.send.replace(Some(key)) {
            driver.abandon(unawaited);
        }
        true
    }

    /// The result of `send_with_others`, as that of a `send` that does not block.
    pub async fn sent(&self) -> io::Result<usize> {
        poll_fn(|cx| self.poll_sent(cx)).await
    }

    /// The same without a future.
    #[inline(always)]
    pub fn poll_sent(&self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let key = self.send.get().expect("one task waits for what it has started");
        let outcome = ready!(self.reactor.driver.borrow_mut().poll(key, cx.waker()));
        self.send.set(None);
        Poll::Ready(outcome.result())
    }

    /// Waits for bytes, the end of the stream, or an error.
    pub async fn readable(&self) -> io::Result<()> {
        self.fd.readable().await
    }

    /// Waits for room to send, or an error.
    pub async fn writable(&self) -> io::Result<()> {
        self.fd.writable().await
    }

    #[inline]
    fn driver(&self) -> std::cell::RefMut<'_, Driver> {
        assert!(!self.reactor.is_closing(), "a socket is used after the end of its executor");
        self.reactor.driver.borrow_mut()
    }
}

impl Drop for RingSocket {
    fn drop(&mut self) {
        for key in self.receive.get().map(|(key, _)| key).into_iter().chain(self.send.get()) {
            self.reactor.driver.borrow_mut().abandon(key);
        }
    }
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
