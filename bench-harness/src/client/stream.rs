//! `Stream`: the bytes of a connection, with or without TLS. Reading and writing drive the handshake.

use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};

use rustls::ClientConnection;

use super::access;
pub use super::access::{Access as Tls, CIPHERS};

/// Encrypted bytes that are read at a time; rustls by itself would read 4 KiB.
const READ_BYTES: usize = 128 << 10;

/// A socket that may still be connecting.
#[derive(Debug)]
pub struct Stream {
    socket: BufReader<TcpStream>,
    tls: Option<Box<ClientConnection>>,
}

impl Stream {
    /// Sends nothing yet.
    pub fn new(socket: TcpStream, address: SocketAddr, tls: Option<&Tls>) -> io::Result<Stream> {
        let Some(mut tls) = tls.map_or(Ok(None), |access| access.session(address))? else {
            return Ok(Stream { socket: BufReader::with_capacity(0, socket), tls: None });
        };
        // `write` takes nothing while records wait, and no more requests are written than may be in flight.
        tls.set_buffer_limit(None);
        Ok(Stream { socket: BufReader::with_capacity(READ_BYTES, socket), tls: Some(Box::new(tls)) })
    }

    /// The socket.
    pub fn socket(&self) -> &TcpStream {
        self.socket.get_ref()
    }

    /// False while encrypted bytes wait for [`Write::flush`].
    pub fn is_flushed(&self) -> bool {
        self.tls.as_ref().is_none_or(|tls| !tls.wants_write())
    }

    /// Sends what the socket takes now.
    fn push(&mut self) -> io::Result<()> {
        match self.flush() {
            Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(()),
            other => other,
        }
    }

    /// At most one read from the socket. `None` if that has not completed a record with data.
    fn read_step(&mut self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        let Some(tls) = &mut self.tls else { return self.socket.get_mut().read(buffer).map(Some) };
        match tls.reader().read(buffer) {
            Err(e) if e.kind() == ErrorKind::WouldBlock => {}
            other => return other.map(Some),
        }
        tls.read_tls(&mut self.socket)?;
        tls.process_new_packets().map_err(|error| access::tls_failure(&coreline_client::explain_tls(&error)))?;
        self.push().map(|()| None)
    }
}

impl Read for Stream {
    /// Returns less than `buffer` takes only if nothing more has arrived, which an edge-triggered poll needs.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut read = 0;
        while read < buffer.len() {
            match self.read_step(&mut buffer[read..]) {
                Ok(None) => {}
                Ok(Some(len)) if len == 0 || self.tls.is_none() => return Ok(read + len),
                Ok(Some(len)) => read += len,
                Err(_) if read > 0 => break,
                Err(e) => return Err(e),
            }
        }
        Ok(read)
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.flush()?;
        let Some(tls) = &mut self.tls else { return self.socket.get_mut().write(bytes) };
        tls.writer().write_all(bytes)?;
        self.push().map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            tls.write_tls(self.socket.get_mut())?;
        }
        Ok(())
    }
}
