//! A connection inside this process: one bounded queue of bytes per direction.
//!
//! It connects a client to a broker in the same thread, for example in a simulation of a whole node. Each end behaves like a TCP socket: it
//! takes the bytes that fit and refuses the rest with `WouldBlock`, and bytes sent before the end of the stream can still be read.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::rc::Rc;

use bytes::{BufMut, BytesMut};

use crate::runtime::credits::WakerCell;

/// The bytes in flight in one direction.
#[derive(Default)]
struct Pipe {
    bytes: RefCell<VecDeque<u8>>,
    bytes_max: usize,
    /// The sender has closed this direction.
    sent_all: Cell<bool>,
    /// The receiver has closed this direction; it reads the remaining bytes, then the end of the stream.
    reads_no_more: Cell<bool>,
    /// The receiving end was dropped.
    broken: Cell<bool>,
    receiver: WakerCell,
    sender: WakerCell,
}

impl Pipe {
    fn has_ended(&self) -> bool {
        self.sent_all.get() || self.reads_no_more.get()
    }

    fn room(&self) -> usize {
        self.bytes_max - self.bytes.borrow().len()
    }
}

/// One end of a connection. Dropping it ends both directions.
pub struct MemorySocket {
    incoming: Rc<Pipe>,
    outgoing: Rc<Pipe>,
}

impl MemorySocket {
    /// Creates both ends of a connection. Each direction holds at most `bytes_max` bytes that are sent but not received.
    pub fn pair(bytes_max: usize) -> (MemorySocket, MemorySocket) {
        assert!(bytes_max > 0, "a connection without room carries nothing");
        let pipe = || Rc::new(Pipe { bytes_max, ..Pipe::default() });
        let (one, other) = (pipe(), pipe());
        (MemorySocket { incoming: Rc::clone(&one), outgoing: Rc::clone(&other) }, MemorySocket { incoming: other, outgoing: one })
    }

    /// See [`Transport::receive`](super::transport::Transport::receive).
    pub fn receive(&self, buffer: &mut BytesMut, len_max: usize) -> io::Result<usize> {
        let mut bytes = self.incoming.bytes.borrow_mut();
        if bytes.is_empty() {
            return if self.incoming.has_ended() { Ok(0) } else { Err(io::ErrorKind::WouldBlock.into()) };
        }
        let len = bytes.len().min(len_max).min(buffer.capacity() - buffer.len());
        debug_assert!(len > 0, "a read of no bytes would look like the end of the stream");
        let (front, back) = bytes.as_slices();
        let of_front = len.min(front.len());
        buffer.put_slice(&front[..of_front]);
        buffer.put_slice(&back[..len - of_front]);
        bytes.drain(..len);
        drop(bytes);
        self.incoming.sender.wake();
        Ok(len)
    }

    /// See [`Transport::send`](super::transport::Transport::send).
    pub fn send(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        if self.outgoing.broken.get() || self.outgoing.sent_all.get() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let room = self.outgoing.room();
        if room == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let mut sent = 0;
        for slice in slices {
            let taken = slice.len().min(room - sent);
            self.outgoing.bytes.borrow_mut().extend(&slice[..taken]);
            sent += taken;
        }
        self.outgoing.receiver.wake();
        Ok(sent)
    }

    /// Waits for bytes to receive or the end of the stream.
    pub async fn readable(&self) {
        let incoming = &self.incoming;
        incoming.receiver.wait_until(|| !incoming.bytes.borrow().is_empty() || incoming.has_ended()).await;
    }

    /// Waits until bytes can be sent, or until no more can ever be sent.
    pub async fn writable(&self) {
        let outgoing = &self.outgoing;
        outgoing.sender.wait_until(|| outgoing.room() > 0 || outgoing.broken.get() || outgoing.sent_all.get()).await;
    }

    /// Closes one direction or both.
    pub fn shutdown(&self, how: Shutdown) {
        if matches!(how, Shutdown::Read | Shutdown::Both) {
            self.incoming.reads_no_more.set(true);
            self.incoming.receiver.wake();
        }
        if matches!(how, Shutdown::Write | Shutdown::Both) {
            self.outgoing.sent_all.set(true);
            self.outgoing.receiver.wake();
            self.outgoing.sender.wake();
        }
    }

    /// Whether the other end has stopped sending. Bytes sent before may still be unread.
    pub fn is_closed_by_peer(&self) -> bool {
        self.incoming.sent_all.get()
    }
}

impl Drop for MemorySocket {
    fn drop(&mut self) {
        self.shutdown(Shutdown::Both);
        self.incoming.broken.set(true);
        self.incoming.sender.wake();
    }
}
