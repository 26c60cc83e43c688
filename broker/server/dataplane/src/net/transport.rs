//! The byte stream of a connection. Framing and sending use this type instead of a socket.
//!
//! Calls never block. After `WouldBlock` the caller waits for [`Transport::readable`] or [`Transport::writable`] and tries again. At most
//! one receive and one send are under way at a time.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::pin;
use std::task::{Context, Poll};

use bytes::BytesMut;
use coreline_reactor::RingSocket;
use nix::sys::sendfile::sendfile64;
use socket2::SockRef;

use super::memory::MemorySocket;
use super::tls::{Session, TlsSocket};
use crate::sys;

/// See the module documentation.
pub enum Transport {
    /// A socket without encryption.
    Plain(RingSocket),
    /// A socket with TLS.
    Tls(TlsSocket),
    /// A queue in this process.
    Memory(MemorySocket),
}

/// The result of `Transport::poll_next_bytes`.
pub enum Arrival {
    /// Bytes were passed on.
    Taken {
        /// Their number; 0 is the end of the stream.
        bytes: usize,
        /// The stream had no more.
        emptied: bool,
    },
    /// The caller has to call [`Transport::receive`].
    Readable,
}

impl Transport {
    /// Wraps a connected socket. It belongs to the executor of the current thread from then on.
    pub fn plain(socket: OwnedFd) -> Transport {
        Transport::Plain(RingSocket::new(socket))
    }

    /// The same socket with the session that a handshake on it has made.
    pub(crate) fn with_tls(self, session: Box<Session>) -> Transport {
        let Transport::Plain(socket) = self else { unreachable!("a handshake succeeds only on a plain socket") };
        Transport::Tls(TlsSocket { socket, session: RefCell::new(session) })
    }

    /// What another thread needs to go on with the connection: a second descriptor, and the session if it has TLS.
    pub fn into_parts(self) -> Option<(OwnedFd, Option<Box<Session>>)> {
        Some((self.second_descriptor()?, self.into_session()))
    }

    /// Another descriptor of the socket, if it is one and the process has one left.
    pub(crate) fn second_descriptor(&self) -> Option<OwnedFd> {
        self.socket()?.try_clone_to_owned().ok()
    }

    /// Gives up this descriptor without ending the connection, and returns the session if it has TLS.
    pub(crate) fn into_session(self) -> Option<Box<Session>> {
        if let Transport::Tls(tls) = self { Some(tls.session.into_inner()) } else { None }
    }

    /// Whether it has TLS.
    pub fn is_tls(&self) -> bool {
        matches!(self, Transport::Tls(_))
    }

    /// What `read` makes of the verified certificate of the other end, if it has shown one.
    pub fn certificate<T>(&self, read: impl FnOnce(&[u8]) -> T) -> Option<T> {
        let Transport::Tls(tls) = self else { return None };
        tls.session.borrow().certificate().map(read)
    }

    /// Receives at most `len_max` bytes into the spare capacity of `buffer`. 0 is the end of the stream.
    pub fn receive(&self, buffer: &mut BytesMut, len_max: usize) -> io::Result<usize> {
        match self {
            Transport::Plain(socket) => sys::recv(socket.as_fd(), buffer, len_max),
            Transport::Tls(tls) => tls.receive(buffer, len_max),
            Transport::Memory(socket) => socket.receive(buffer, len_max),
        }
    }

    /// Waits for the next bytes of an empty stream and passes them to `take`, with whether they were all. Needs no system call of its own.
    #[inline]
    pub(crate) fn poll_next_bytes(&self, cx: &mut Context<'_>, take: impl FnOnce(&[u8], bool)) -> Poll<io::Result<Arrival>> {
        let socket = match self {
            Transport::Plain(socket) => socket,
            Transport::Tls(tls) => return tls.poll_next_bytes(cx).map_ok(|()| Arrival::Readable),
            Transport::Memory(socket) => return pin!(socket.readable()).poll(cx).map(|()| Ok(Arrival::Readable)),
        };
        let is_all = |bytes| bytes < RingSocket::RECEIVE_BYTES;
        let received = socket.poll_receive(cx, |bytes| take(bytes, is_all(bytes.len())));
        received.map_ok(|received| received.map_or(Arrival::Readable, |bytes| Arrival::Taken { bytes, emptied: is_all(bytes) }))
    }

    /// Has the next wait of a plain socket take no bytes. The ring would take only the first ones of a large frame, into memory from which
    /// they have to be copied.
    pub(crate) fn expect_many_bytes(&self, cx: &Context<'_>) {
        if let Transport::Plain(socket) = self {
            socket.expect_readable(cx.waker());
        }
    }

    /// From now on, also in a wait that has begun, nobody needs to be woken before [`Transport::receive`] may have this many bytes.
    pub(crate) fn wake_from(&self, bytes: usize) -> io::Result<()> {
        match self {
            Transport::Plain(socket) => sys::set_readable_from(socket.as_fd(), bytes),
            // Records are longer than their data, so at least this much still has to arrive.
            Transport::Tls(tls) => sys::set_readable_from(tls.socket.as_fd(), bytes.saturating_sub(tls.held_bytes()).max(1)),
            Transport::Memory(_) => Ok(()),
        }
    }

    /// On a busy shard, sends a short response with the same system call as those of other connections. The future has the result, as of
    /// [`Transport::send`]. `None` if nothing was sent.
    pub fn send_with_others(&self, slices: &[IoSlice<'_>]) -> Option<impl Future<Output = io::Result<usize>> + use<'_>> {
        match self {
            Transport::Plain(socket) => socket.send_with_others(slices).then(|| socket.sent()),
            Transport::Tls(_) | Transport::Memory(_) => None,
        }
    }

    /// The result of [`Transport::send_with_others`], for a caller that has dropped the future.
    #[inline]
    pub(super) fn poll_sent(&self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let Transport::Plain(socket) = self else { unreachable!("only a plain socket sends with others") };
        socket.poll_sent(cx)
    }

    /// Sends from the start of the slices and returns the number of bytes taken. `more_follows` announces further bytes of the same
    /// response, so that the last packet may wait for them. After `WouldBlock` the next call must begin with the same bytes.
    #[inline]
    pub fn send(&self, slices: &[IoSlice<'_>], more_follows: bool) -> io::Result<usize> {
        match self {
            Transport::Plain(socket) => send_now(socket, slices, more_follows),
            Transport::Tls(tls) => tls.send(slices, more_follows),
            Transport::Memory(socket) => socket.send(slices),
        }
    }

    /// The socket, unless it has TLS.
    pub(crate) fn plain_socket(&self) -> Option<BorrowedFd<'_>> {
        if let Transport::Plain(socket) = self { Some(socket.as_fd()) } else { None }
    }

    /// The socket below, with or without TLS.
    pub fn socket(&self) -> Option<BorrowedFd<'_>> {
        match self {
            Transport::Plain(socket) | Transport::Tls(TlsSocket { socket, .. }) => Some(socket.as_fd()),
            Transport::Memory(_) => None,
        }
    }

    /// Whether it has [`Transport::sendfile`]. If not, file ranges are read and sent as bytes.
    pub(crate) fn has_sendfile(&self) -> bool {
        matches!(self, Transport::Plain(_))
    }

    /// Sends at most `len` bytes of a file, which must be in the page cache, and returns their number.
    pub fn sendfile(&self, file: BorrowedFd<'_>, mut position: i64, len: usize) -> io::Result<usize> {
        let Transport::Plain(socket) = self else { return Err(io::ErrorKind::Unsupported.into()) };
        Ok(sendfile64(socket, file, Some(&mut position), len)?)
    }

    /// Whether the connection should end between two responses, because its key is due for a change that TLS 1.2 cannot make.
    pub fn is_spent(&self) -> bool {
        matches!(self, Transport::Tls(tls) if tls.is_spent())
    }

    /// Waits until there may be something to receive, the end of the stream or an error.
    pub async fn readable(&self) -> io::Result<()> {
        match self {
            Transport::Plain(socket) => socket.readable().await,
            Transport::Tls(tls) => tls.readable().await,
            Transport::Memory(socket) => {
                socket.readable().await;
                Ok(())
            }
        }
    }

    /// Waits until bytes can be sent or an error occurs.
    pub async fn writable(&self) -> io::Result<()> {
        match self {
            Transport::Plain(socket) | Transport::Tls(TlsSocket { socket, .. }) => socket.writable().await,
            Transport::Memory(socket) => {
                socket.writable().await;
                Ok(())
            }
        }
    }

    /// Closes one direction or both and wakes the waiting tasks. The transport itself is closed when it is dropped.
    pub fn shutdown(&self, how: Shutdown) {
        if let Transport::Tls(tls) = self {
            tls.say_goodbye(how);
        }
        match self {
            // An error means that the other side has already closed the connection.
            Transport::Plain(socket) | Transport::Tls(TlsSocket { socket, .. }) => drop(SockRef::from(socket).shutdown(how)),
            Transport::Memory(socket) => socket.shutdown(how),
        }
    }

    /// Whether bytes that it has taken still wait for room at the other side.
    pub(crate) fn has_unsent_bytes(&self) -> bool {
        self.socket().is_some_and(sys::has_unsent_bytes)
    }

    /// How long ago its last bytes reached this host, in microseconds; `None` without TCP. It is a system call.
    pub(crate) fn last_arrival_age_us(&self) -> Option<u64> {
        sys::last_arrival_age_us(self.socket()?)
    }

    /// The bytes that have reached this host and were not received yet. With TLS the records' headers and tags count too.
    pub(crate) fn unread_bytes(&self) -> usize {
        match self {
            Transport::Plain(socket) => sys::unread_bytes(socket.as_fd()),
            Transport::Tls(tls) => sys::unread_bytes(tls.socket.as_fd()) + tls.held_bytes(),
            Transport::Memory(_) => 0,
        }
    }

    /// Whether the other side has stopped sending, even if received bytes are still unread.
    pub fn is_closed_by_peer(&self) -> bool {
        match self {
            Transport::Plain(socket) | Transport::Tls(TlsSocket { socket, .. }) => sys::is_closed_by_peer(socket.as_fd()),
            Transport::Memory(socket) => socket.is_closed_by_peer(),
        }
    }
}

/// Sends without blocking, see [`Transport::send`].
#[inline]
pub(super) fn send_now(socket: &RingSocket, slices: &[IoSlice<'_>], more_follows: bool) -> io::Result<usize> {
    let more = if more_follows { libc::MSG_MORE } else { 0 };
    SockRef::from(socket).send_vectored_with_flags(slices, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL | more)
}
