//! `TlsSocket`: a socket after its TLS handshake. rustls encrypts and decrypts on the shard, in steps of [`TLS_STEP_BYTES`].
//!
//! It behaves like the socket itself. Bytes count as sent only when the kernel has their records, so nothing is left to flush: after
//! `WouldBlock` the caller offers the same bytes again. A quiet connection holds no buffer of ours.

use std::cell::RefCell;
use std::io::{self, BufRead, ErrorKind, IoSlice, Write};
use std::net::Shutdown;
use std::os::fd::AsFd;

use bytes::{Buf, BytesMut};
use glommio::io::RingSocket;
use rustls::Connection;

use super::transport::send_now;
use crate::limits::{RECEIVE_STEP_BYTES, TLS_STEP_BYTES};
use crate::spare;
use crate::sys;

/// The state of TLS, apart from the socket. It may move to another thread.
pub struct Session {
    pub(super) connection: Connection,
    /// Received bytes that rustls has not seen yet.
    pub(super) incoming: BytesMut,
    /// The last read took all that the socket had.
    socket_is_empty: bool,
    /// Bytes of the caller whose records are not sent completely.
    unconfirmed: usize,
}

impl Session {
    pub(super) fn new(connection: Connection) -> Box<Session> {
        Box::new(Session { connection, incoming: BytesMut::new(), socket_is_empty: false, unconfirmed: 0 })
    }

    /// The verified certificate of the other end, if it has shown one.
    pub fn certificate(&self) -> Option<&[u8]> {
        self.connection.peer_certificates()?.first().map(|der| &**der)
    }

    /// Passes some of the incoming bytes to rustls, at most `len`, and returns their number.
    pub(super) fn process(&mut self, len: usize) -> Result<usize, rustls::Error> {
        let taken = self.connection.read_tls(&mut &self.incoming[..len]).map_err(|error| rustls::Error::General(error.to_string()))?;
        self.incoming.advance(taken);
        if self.incoming.is_empty() {
            self.incoming = BytesMut::new();
        }
        self.connection.process_new_packets().map(|_| taken)
    }

    /// Sends the records that rustls has made.
    pub(super) fn flush(&mut self, socket: &RingSocket, more_follows: bool) -> io::Result<()> {
        struct Sender<'a>(&'a RingSocket, bool);
        impl Write for Sender<'_> {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                self.write_vectored(&[IoSlice::new(bytes)])
            }
            fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
                send_now(self.0, slices, self.1)
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        while self.connection.wants_write() {
            self.connection.write_tls(&mut Sender(socket, more_follows))?;
        }
        Ok(())
    }

    /// Whether [`TlsSocket::receive`] has something to do without the socket.
    fn has_input(&self) -> bool {
        !self.incoming.is_empty() || !self.connection.wants_read()
    }
}

/// See the module documentation, and `Transport` for the methods.
pub struct TlsSocket {
    pub(super) socket: RingSocket,
    pub(super) session: RefCell<Box<Session>>,
}

impl TlsSocket {
    pub(super) fn receive(&self, buffer: &mut BytesMut, len_max: usize) -> io::Result<usize> {
        let session = &mut **self.session.borrow_mut();
        let most = len_max.min(buffer.capacity() - buffer.len());
        // Counted too, because tiny records take long and yield little.
        let (mut read, mut received) = (0, 0);
        let so_far = |read, otherwise: io::Result<usize>| if read > 0 { Ok(read) } else { otherwise };
        while read < most {
            let mut reader = session.connection.reader();
            match reader.fill_buf() {
                Ok([]) => break,
                Ok(plain) => {
                    let len = plain.len().min(most - read);
                    buffer.extend_from_slice(&plain[..len]);
                    reader.consume(len);
                    read += len;
                }
                Err(error) if error.kind() != ErrorKind::WouldBlock => return so_far(read, Err(error)),
                Err(_) if !session.incoming.is_empty() => {
                    session.process(session.incoming.len()).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
                }
                Err(error) if std::mem::take(&mut session.socket_is_empty) || received > RECEIVE_STEP_BYTES => {
                    return so_far(read, Err(error));
                }
                Err(_) => {
                    let mut incoming = spare::buffer(TLS_STEP_BYTES);
                    match sys::recv(self.socket.as_fd(), &mut incoming, TLS_STEP_BYTES) {
                        // Kafka's frames have their own lengths, so an end without close_notify cuts nothing off unnoticed.
                        ended @ (Ok(0) | Err(_)) => return so_far(read, ended),
                        Ok(len) => (session.incoming, session.socket_is_empty, received) = (incoming, len < TLS_STEP_BYTES, received + len),
                    }
                }
            }
        }
        Ok(read)
    }

    /// Waits for the next bytes, which arrive with the shard's wake-up.
    pub(super) async fn next_bytes(&self) -> io::Result<()> {
        if self.session.borrow().has_input() {
            return Ok(());
        }
        let keep = |bytes: &[u8]| {
            let mut incoming = spare::buffer(bytes.len());
            incoming.extend_from_slice(bytes);
            self.session.borrow_mut().incoming = incoming;
        };
        let received = self.socket.receive(keep).await?;
        self.session.borrow_mut().socket_is_empty = received.is_some_and(|len| (1..RingSocket::RECEIVE_BYTES).contains(&len));
        Ok(())
    }

    pub(super) async fn readable(&self) -> io::Result<()> {
        if self.session.borrow().has_input() {
            return Ok(());
        }
        self.session.borrow_mut().socket_is_empty = false;
        self.socket.readable().await
    }

    pub(super) fn send(&self, slices: &[IoSlice<'_>], more_follows: bool) -> io::Result<usize> {
        let session = &mut **self.session.borrow_mut();
        let offered: usize = slices.iter().map(|slice| slice.len()).sum();
        if session.unconfirmed == 0 {
            // Records of rustls itself, such as a change of keys, would count against its limit of 64 KiB.
            session.flush(&self.socket, true)?;
            session.unconfirmed = session.connection.writer().write_vectored(slices)?;
            if session.unconfirmed == 0 && offered > 0 {
                return Err(ErrorKind::WriteZero.into());
            }
        }
        if session.unconfirmed > offered {
            return Err(io::Error::new(ErrorKind::BrokenPipe, "earlier bytes were not sent completely"));
        }
        session.flush(&self.socket, more_follows || session.unconfirmed < offered)?;
        Ok(std::mem::take(&mut session.unconfirmed))
    }

    /// Tells the other end that nothing more is sent, if the socket has room for that.
    pub(super) fn say_goodbye(&self, how: Shutdown) {
        if how != Shutdown::Read {
            let mut session = self.session.borrow_mut();
            session.connection.send_close_notify();
            let _ = session.flush(&self.socket, false);
        }
    }
}
