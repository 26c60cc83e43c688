//! A connected socket whose receives and short sends share the executor's system call. One task receives and one task sends.

use std::{
    future::poll_fn,
    io::{self, IoSlice},
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
    rc::{Rc, Weak},
    task::Poll,
};

use io_uring::opcode;

use crate::{
    reactor::Reactor,
    sys::sockets::{Operation, Socket, State, BUFFER_BYTES},
};

pub struct RingSocket {
    socket: Rc<Socket>,
    reactor: Weak<Reactor>,
}

impl RingSocket {
    /// Most bytes of one `receive`.
    pub const RECEIVE_BYTES: usize = BUFFER_BYTES;

    pub fn new(fd: OwnedFd) -> RingSocket {
        let socket = Socket { fd, receive: Operation::default(), send: Operation::default(), abandoned: false.into() };
        RingSocket { socket: Rc::new(socket), reactor: Rc::downgrade(&crate::executor().reactor()) }
    }

    /// Waits for bytes, passes them to `take` and returns their number, 0 at the end of the stream. `None`: the socket is readable, and the
    /// caller has to read it. `take` must not use the executor.
    pub async fn receive(&self, take: impl FnOnce(&[u8])) -> io::Result<Option<usize>> {
        let is_idle = self.socket.receive.state.get() == State::Idle;
        if is_idle && !self.reactor()?.sys.on_sockets(|sockets| Some(sockets.receive(&self.socket))) {
            return self.readable().await.map(|()| None);
        }
        let (result, buffer) = completion(&self.socket.receive).await;
        if let Some(buffer) = buffer {
            self.reactor()?.sys.on_sockets(|sockets| {
                take(sockets.received(buffer, *result.as_ref().unwrap_or(&0)));
                sockets.provide(buffer);
                None
            });
        }
        match result.as_ref().map_err(io::Error::raw_os_error) {
            Err(Some(libc::ENOBUFS | libc::EAGAIN | libc::EINTR | libc::ECANCELED)) => self.readable().await.map(|()| None),
            _ => result.map(Some),
        }
    }

    /// Sends a copy of the bytes with the executor's next system call, if it is busy and they are few. `sent` must follow if this returns
    /// true.
    pub fn send_with_others(&self, slices: &[IoSlice<'_>]) -> bool {
        self.reactor().is_ok_and(|reactor| reactor.sys.on_sockets(|sockets| sockets.send(&self.socket, slices)))
    }

    /// The result of `send_with_others`, as that of a `send` that does not block.
    pub async fn sent(&self) -> io::Result<usize> {
        completion(&self.socket.send).await.0
    }

    pub async fn readable(&self) -> io::Result<()> {
        let source = self.reactor()?.poll_read_ready(self.socket.fd.as_raw_fd());
        source.collect_rw().await.map(drop)
    }

    pub async fn writable(&self) -> io::Result<()> {
        let source = self.reactor()?.poll_write_ready(self.socket.fd.as_raw_fd());
        source.collect_rw().await.map(drop)
    }

    fn reactor(&self) -> io::Result<Rc<Reactor>> {
        self.reactor.upgrade().ok_or_else(|| io::Error::other("the executor of this socket is gone"))
    }
}

async fn completion(operation: &Operation) -> (io::Result<usize>, Option<u16>) {
    poll_fn(|cx| {
        let State::Done { result, buffer } = operation.state.get() else {
            operation.waker.set(Some(cx.waker().clone()));
            return Poll::Pending;
        };
        operation.state.set(State::Idle);
        Poll::Ready((usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result)), buffer))
    })
    .await
}

impl AsFd for RingSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.fd.as_fd()
    }
}

impl std::fmt::Debug for RingSocket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.socket.fd.fmt(f)
    }
}

impl Drop for RingSocket {
    fn drop(&mut self) {
        self.socket.abandoned.set(true);
        let Some(reactor) = self.reactor.upgrade() else { return };
        reactor.sys.on_sockets(|sockets| match self.socket.receive.state.get() {
            // It is queued before any later operation that gets the same user data.
            State::Running { user_data } => Some(opcode::AsyncCancel::new(user_data).build()),
            State::Done { buffer, .. } => {
                buffer.into_iter().for_each(|buffer| sockets.provide(buffer));
                None
            }
            State::Idle => None,
        });
    }
}
