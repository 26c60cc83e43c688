//! `Connection`: a client's end of a simulated connection to a broker.

use std::io::{self, IoSlice};

use bytes::{Buf, Bytes, BytesMut};
use coreline_dataplane::net::transport::Transport;

pub(crate) struct Connection {
    transport: Transport,
    received: BytesMut,
}

impl Connection {
    pub(crate) fn new(transport: Transport) -> Connection {
        Connection { transport, received: BytesMut::new() }
    }

    /// Sends a request with its length and receives the answer to it; `None` when the connection ends first.
    pub(crate) async fn exchange(&mut self, frame: &[u8]) -> Option<Bytes> {
        let length = (frame.len() as u32).to_be_bytes();
        let mut left = [&length[..], frame].concat();
        while !left.is_empty() {
            match self.transport.send(&[IoSlice::new(&left)], false) {
                Ok(sent) => drop(left.drain(..sent)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.transport.writable().await.ok()?,
                Err(_) => return None,
            }
        }
        loop {
            if let Some(length) = self.received.first_chunk().map(|length| u32::from_be_bytes(*length) as usize)
                && self.received.len() >= 4 + length
            {
                self.received.advance(4);
                return Some(self.received.split_to(length).freeze());
            }
            self.received.reserve(64 * 1024);
            match self.transport.receive(&mut self.received, 64 * 1024) {
                Ok(0) => return None,
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.transport.readable().await.ok()?,
                Err(_) => return None,
            }
        }
    }
}
