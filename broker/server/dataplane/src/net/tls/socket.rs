//! `TlsSocket`: a socket after its TLS handshake. Records are sealed and opened on the shard, in steps of [`TLS_STEP_BYTES`].
//!
//! It behaves like the socket itself. Bytes count as sent only when the kernel has their records, so nothing is left to flush: after
//! `WouldBlock` the caller offers the same bytes again. A quiet connection holds no more than the part of a record that it has received.

use std::cell::RefCell;
use std::io::{self, ErrorKind, IoSlice};
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use coreline_reactor::RingSocket;

use super::records::{Records, record_bytes};
use crate::limits::{RECEIVE_STEP_BYTES, SEND_PARTS_MAX, TLS_STEP_BYTES};
use crate::net::transport::send_now;
use crate::spare;
use crate::sys;

/// The state of TLS, apart from the socket. It may move to another thread.
pub struct Session {
    pub(super) records: Records,
    certificate: Option<Vec<u8>>,
    /// Received bytes that are not opened yet.
    pub(super) incoming: BytesMut,
    /// `incoming` lies in the buffer of a whole step.
    holds_step: bool,
    /// Data of the last record that the caller has not taken yet.
    opened: BytesMut,
    /// The last read took all that the socket had.
    socket_is_empty: bool,
    /// Bytes of the first outgoing record that the kernel has.
    sent: usize,
    /// Bytes of the caller whose records are not sent completely.
    unconfirmed: usize,
}

impl Session {
    pub(super) fn new(records: Records, certificate: Option<Vec<u8>>, incoming: BytesMut) -> Box<Session> {
        Box::new(Session {
            records,
            certificate,
            incoming,
            holds_step: false,
            opened: BytesMut::new(),
            socket_is_empty: false,
            sent: 0,
            unconfirmed: 0,
        })
    }

    /// The verified certificate of the other end, if it has shown one.
    pub fn certificate(&self) -> Option<&[u8]> {
        self.certificate.as_deref()
    }

    /// Sends the sealed records.
    fn flush(&mut self, socket: &RingSocket, more_follows: bool) -> io::Result<()> {
        let outgoing = &mut self.records.outgoing;
        while !outgoing.is_empty() {
            let mut slices = [IoSlice::new(&[]); 16];
            let used = slices.iter_mut().zip(&*outgoing).map(|(slice, record)| *slice = IoSlice::new(record)).count();
            slices[0].advance(self.sent);
            self.sent += send_now(socket, &slices[..used], more_follows)?;
            while let Some(len) = outgoing.front().map(Vec::len).filter(|len| *len <= self.sent) {
                self.sent -= len;
                outgoing.pop_front();
            }
        }
        Ok(())
    }

    /// Whether [`TlsSocket::receive`] has something to do without the socket.
    fn has_input(&self) -> bool {
        !self.opened.is_empty() || record_bytes(&self.incoming).is_some() || self.records.is_over()
    }

    /// Moves the incoming bytes to a buffer of at least this size.
    fn move_incoming(&mut self, capacity: usize) {
        let mut moved = if capacity == 0 { BytesMut::new() } else { spare::buffer(capacity) };
        moved.extend_from_slice(&self.incoming);
        (self.incoming, self.holds_step) = (moved, capacity == TLS_STEP_BYTES);
    }

    /// Lets go of the buffers whose records are all taken, so that the next step finds them in the CPU's caches.
    fn release(&mut self) {
        if !self.has_input() {
            self.opened = BytesMut::new();
            if self.holds_step || self.incoming.is_empty() {
                self.move_incoming(self.incoming.len());
            }
        }
    }

    fn receive(&mut self, socket: &RingSocket, buffer: &mut BytesMut, most: usize) -> io::Result<usize> {
        // Counted too, because tiny records take long and yield little.
        let (start, mut received) = (buffer.len(), 0);
        let so_far = |read, otherwise: io::Result<usize>| if read > 0 { Ok(read) } else { otherwise };
        loop {
            let len = self.opened.len().min(most - (buffer.len() - start));
            buffer.extend_from_slice(&self.opened[..len]);
            self.opened.advance(len);
            let read = buffer.len() - start;
            if read == most {
                return Ok(read);
            }
            match self.records.open(&mut self.incoming, buffer, most - read) {
                Err(error) => return so_far(read, Err(io::Error::new(ErrorKind::InvalidData, error))),
                Ok(Some(data)) => self.opened = data,
                Ok(None) if self.records.is_over() => return Ok(read),
                Ok(None) if std::mem::take(&mut self.socket_is_empty) || received > RECEIVE_STEP_BYTES => {
                    return so_far(read, Err(ErrorKind::WouldBlock.into()));
                }
                Ok(None) => {
                    self.release();
                    self.move_incoming(TLS_STEP_BYTES);
                    let room = TLS_STEP_BYTES - self.incoming.len();
                    match sys::recv(socket.as_fd(), &mut self.incoming, room) {
                        // Kafka's frames have their own lengths, so an end without close_notify cuts nothing off unnoticed.
                        ended @ (Ok(0) | Err(_)) => return so_far(read, ended),
                        Ok(len) => (self.socket_is_empty, received) = (len < room, received + len),
                    }
                }
            }
        }
    }
}

/// See the module documentation, and `Transport` for the methods.
pub struct TlsSocket {
    pub(in crate::net) socket: RingSocket,
    pub(in crate::net) session: RefCell<Box<Session>>,
}

impl TlsSocket {
    pub(in crate::net) fn receive(&self, buffer: &mut BytesMut, len_max: usize) -> io::Result<usize> {
        let session = &mut **self.session.borrow_mut();
        let most = len_max.min(buffer.capacity() - buffer.len());
        let outcome = session.receive(&self.socket, buffer, most);
        session.release();
        outcome
    }

    /// At most this many bytes of the stream have left the socket and were not passed on yet.
    pub(in crate::net) fn held_bytes(&self) -> usize {
        let session = self.session.borrow();
        session.incoming.len() + session.opened.len()
    }

    /// Waits for the next bytes, which arrive with the shard's wake-up.
    pub(in crate::net) fn poll_next_bytes(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.session.borrow().has_input() {
            return Poll::Ready(Ok(()));
        }
        let keep = |bytes: &[u8]| {
            let session = &mut **self.session.borrow_mut();
            let needed = session.incoming.len() + bytes.len();
            if needed > session.incoming.capacity() {
                session.move_incoming(needed);
            }
            session.incoming.extend_from_slice(bytes);
        };
        let received = ready!(self.socket.poll_receive(cx, keep))?;
        self.session.borrow_mut().socket_is_empty = received.is_some_and(|len| (1..RingSocket::RECEIVE_BYTES).contains(&len));
        Poll::Ready(Ok(()))
    }

    pub(in crate::net) async fn readable(&self) -> io::Result<()> {
        if self.session.borrow().has_input() {
            return Ok(());
        }
        self.session.borrow_mut().socket_is_empty = false;
        self.socket.readable().await
    }

    pub(in crate::net) fn send(&self, slices: &[IoSlice<'_>], more_follows: bool) -> io::Result<usize> {
        let session = &mut **self.session.borrow_mut();
        let offered: usize = slices.iter().map(|slice| slice.len()).sum();
        if session.unconfirmed == 0 {
            let mut parts = [&[][..]; SEND_PARTS_MAX];
            let used = parts.iter_mut().zip(slices.iter().filter(|slice| !slice.is_empty())).map(|(part, slice)| *part = slice).count();
            session.unconfirmed = session.records.seal(&parts[..used]).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        }
        if session.unconfirmed > offered {
            return Err(io::Error::new(ErrorKind::BrokenPipe, "earlier bytes were not sent completely"));
        }
        session.flush(&self.socket, more_follows || session.unconfirmed < offered)?;
        Ok(std::mem::take(&mut session.unconfirmed))
    }

    pub(in crate::net) fn is_spent(&self) -> bool {
        self.session.borrow().records.keys.is_spent()
    }

    /// Tells the other end that nothing more is sent, if the socket has room for that.
    pub(in crate::net) fn say_goodbye(&self, how: Shutdown) {
        if how != Shutdown::Read {
            let mut session = self.session.borrow_mut();
            session.records.say_goodbye();
            let _ = session.flush(&self.socket, false);
        }
    }
}
