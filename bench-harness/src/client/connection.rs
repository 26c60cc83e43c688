//! `Connection`: a non-blocking socket with buffers for unsent and unread data.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;

use super::login::Login;
use super::stream::{Stream, Tls};
use crate::clock::now_ns;

/// Bytes of the length before each frame.
const SIZE_PREFIX_BYTES: usize = 4;

/// First size of the read buffer.
const READ_BYTES_FIRST: usize = 16 << 10;
/// Largest accepted response.
const FRAME_BYTES_MAX: usize = 300 << 20;

/// A connection.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    login: Option<Box<Login>>,
    /// Requests that wait for a login: no more than may be in flight.
    held: Vec<u8>,
    connected: bool,
    out: Vec<u8>,
    out_at: usize,
    read: Vec<u8>,
    head: usize,
    tail: usize,
    next_correlation: i32,
}

impl Connection {
    /// Begins to connect; a write event signals the end.
    pub fn open(address: SocketAddr, tls: Option<&Tls>) -> io::Result<Connection> {
        Ok(Connection {
            stream: Stream::new(super::names::begin_to_connect(address)?, address, tls)?,
            login: tls.and_then(|access| Login::of(access, address)),
            held: Vec::new(),
            connected: false,
            out: Vec::new(),
            out_at: 0,
            read: Vec::new(),
            head: 0,
            tail: 0,
            next_correlation: 0,
        })
    }

    /// The socket, for the poll.
    pub fn socket(&self) -> &TcpStream {
        self.stream.socket()
    }

    /// Whether it is connected; checks it after a write event.
    pub(crate) fn check_connected(&mut self) -> io::Result<bool> {
        if !self.connected {
            if let Some(error) = self.socket().take_error()? {
                return Err(error);
            }
            match self.socket().peer_addr() {
                Ok(_) => self.connected = true,
                Err(e) if e.kind() == ErrorKind::NotConnected => {}
                Err(e) => return Err(e),
            }
        }
        Ok(self.connected)
    }

    /// True once connected.
    pub fn is_connected(&self) -> bool {
        self.connected
    }

    /// True if everything was written.
    pub fn is_flushed(&self) -> bool {
        self.held.is_empty() && self.is_written()
    }

    fn is_written(&self) -> bool {
        self.out_at == self.out.len() && self.stream.is_flushed()
    }

    /// The correlation id of the next request.
    pub fn next_correlation(&mut self) -> i32 {
        self.next_correlation = self.next_correlation.wrapping_add(1) & i32::MAX;
        self.next_correlation
    }

    /// Sends whole requests. Data that the kernel does not accept now is buffered for [`Connection::flush`].
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(login) = &mut self.login else { return self.write(bytes) };
        let handshake = login.begin_if_due(now_ns())?;
        if !login.is_under_way() {
            return self.write(bytes);
        }
        self.held.extend_from_slice(bytes);
        self.write(&handshake.unwrap_or_default())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut at = 0;
        while self.is_written() && at < bytes.len() {
            match self.stream.write(&bytes[at..]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(n) => at += n,
                Err(e) if e.kind() == ErrorKind::WouldBlock => break,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        if at < bytes.len() {
            self.out.extend_from_slice(&bytes[at..]);
        }
        Ok(())
    }

    /// Writes buffered data; true if nothing is left.
    pub fn flush(&mut self) -> io::Result<bool> {
        while !self.is_written() {
            let rest = &self.out[self.out_at..];
            match if rest.is_empty() { self.stream.flush().map(|()| 0) } else { self.stream.write(rest) } {
                Ok(0) if !rest.is_empty() => return Err(ErrorKind::WriteZero.into()),
                Ok(n) => self.out_at += n,
                Err(e) if e.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        self.out.clear();
        self.out_at = 0;
        Ok(true)
    }

    /// Reads available data into the buffer; true if there may be more. The end of the stream is an error.
    pub fn fill(&mut self) -> io::Result<bool> {
        self.make_room();
        loop {
            match self.stream.read(&mut self.read[self.tail..]) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(n) => {
                    self.tail += n;
                    return Ok(self.tail == self.read.len());
                }
                Err(e) if e.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
    }

    /// Makes room after `tail`: moves unread data to the front or doubles the buffer.
    fn make_room(&mut self) {
        if self.head == self.tail {
            self.head = 0;
            self.tail = 0;
        }
        if self.tail < self.read.len() {
            return;
        }
        if self.head > 0 {
            self.read.copy_within(self.head..self.tail, 0);
            self.tail -= self.head;
            self.head = 0;
            // Half full with one incomplete response: the next one is probably as large.
            if self.tail < self.read.len() / 2 {
                return;
            }
        }
        let size = (self.read.len() * 2).clamp(READ_BYTES_FIRST, FRAME_BYTES_MAX + SIZE_PREFIX_BYTES);
        self.read.resize(size, 0);
    }

    /// The next complete response without its size, if there is one; read it with [`Connection::frame`] before the next `fill`.
    pub fn next_frame(&mut self) -> io::Result<Option<Range<usize>>> {
        while let Some(range) = self.split_frame()? {
            let frame = &self.read[range.clone()];
            let Some(login) = self.login.as_mut().filter(|login| login.awaits(frame)) else { return Ok(Some(range)) };
            let next = login.take(frame)?.map_or_else(|| std::mem::take(&mut self.held), Vec::from);
            self.write(&next)?;
        }
        Ok(None)
    }

    fn split_frame(&mut self) -> io::Result<Option<Range<usize>>> {
        let Some(prefix) = self.read[self.head..self.tail].first_chunk::<SIZE_PREFIX_BYTES>() else { return Ok(None) };
        let size = i32::from_be_bytes(*prefix);
        let Some(size) = usize::try_from(size).ok().filter(|s| *s <= FRAME_BYTES_MAX) else {
            return Err(io::Error::new(ErrorKind::InvalidData, format!("response of {size} bytes")));
        };
        let from = self.head + SIZE_PREFIX_BYTES;
        if self.tail < from + size {
            return Ok(None);
        }
        self.head = from + size;
        Ok(Some(from..from + size))
    }

    /// Frees the read buffer while no response is expected.
    pub fn shrink(&mut self) {
        if self.head == self.tail {
            self.read = Vec::new();
            (self.head, self.tail) = (0, 0);
        }
    }

    /// The bytes of a response.
    pub fn frame(&self, range: Range<usize>) -> &[u8] {
        &self.read[range]
    }
}
