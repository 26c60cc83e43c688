//! `Stream`: the bytes of a connection, with or without TLS. Reading and writing drive the handshake.

use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ClientConnection, RootCertStore};

/// The ciphers of TLS 1.3 that can be chosen; the first is the default.
pub const CIPHERS: [&str; 3] = ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];
/// Encrypted bytes that are read at a time; rustls by itself would read 4 KiB.
const READ_BYTES: usize = 128 << 10;

/// How a server with TLS is reached.
#[derive(Clone, Debug)]
pub struct Tls(Arc<ClientConfig>);

impl Tls {
    /// Trusts one certificate and offers one of [`CIPHERS`], so that every server uses the same.
    pub fn new(certificate: CertificateDer<'static>, cipher: &str) -> Result<Tls, rustls::Error> {
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        provider.cipher_suites.retain(|suite| suite.suite().as_str().is_some_and(|name| name.replace("TLS13_", "TLS_") == cipher));
        let mut roots = RootCertStore::empty();
        roots.add(certificate)?;
        let builder = ClientConfig::builder_with_provider(Arc::new(provider)).with_protocol_versions(&[&rustls::version::TLS13])?;
        Ok(Tls(Arc::new(builder.with_root_certificates(roots).with_no_client_auth())))
    }
}

/// A socket that may still be connecting.
#[derive(Debug)]
pub struct Stream {
    socket: BufReader<TcpStream>,
    tls: Option<Box<ClientConnection>>,
}

impl Stream {
    /// Sends nothing yet.
    pub fn new(socket: TcpStream, address: SocketAddr, tls: Option<&Tls>) -> io::Result<Stream> {
        let Some(Tls(config)) = tls else { return Ok(Stream { socket: BufReader::with_capacity(0, socket), tls: None }) };
        let mut tls = ClientConnection::new(Arc::clone(config), address.ip().into()).map_err(io::Error::other)?;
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
        tls.process_new_packets().map_err(|error| io::Error::new(ErrorKind::InvalidData, format!("TLS: {error}")))?;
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
