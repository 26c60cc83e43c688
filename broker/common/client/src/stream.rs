//! `Stream`: the blocking socket of a connection, with or without TLS.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_auth::explain;
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, ClientConfig, ClientConnection, Error};

use super::{ClientError, Stop};

/// A connected socket.
#[derive(Debug)]
pub(super) struct Stream {
    socket: TcpStream,
    tls: Option<Box<ClientConnection>>,
}

impl Stream {
    /// Completes the handshake with the broker at `HOST:PORT`, if there is to be one. It may take `wait`.
    pub(super) fn open(
        mut socket: TcpStream,
        at: &str,
        tls: Option<&Arc<ClientConfig>>,
        stop: &Stop,
        wait: Duration,
    ) -> Result<Stream, ClientError> {
        let Some(config) = tls else { return Ok(Stream { socket, tls: None }) };
        let refused = |why: String| ClientError::Tls { at: at.to_owned(), why };
        let host = at.rsplit_once(':').map_or(at, |(host, _)| host).trim_matches(['[', ']']);
        let host = ServerName::try_from(host.to_owned()).map_err(|_| refused("a certificate cannot name this host".into()))?;
        let mut tls = ClientConnection::new(Arc::clone(config), host).map_err(|error| refused(error.to_string()))?;
        socket.set_read_timeout(Some(wait.min(stop.look_up()))).map_err(|error| failure(at, error))?;
        let began = Instant::now();
        while tls.is_handshaking() {
            let Err(error) = tls.complete_io(&mut socket) else { continue };
            return Err(match error.kind() {
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => {
                    failure(at, io::Error::other("the broker closed the connection in the TLS handshake; does this listener have TLS?"))
                }
                ErrorKind::WouldBlock if stop.ends_wait() => ClientError::Interrupted,
                ErrorKind::WouldBlock if began.elapsed() < wait => continue,
                ErrorKind::WouldBlock => ClientError::Timeout { at: at.to_owned(), api: "the TLS handshake".into(), after: wait },
                _ => failure(at, error),
            });
        }
        Ok(Stream { socket, tls: Some(Box::new(tls)) })
    }

    /// The operator socket. Reading, writing and their timeouts are the same calls as for TCP.
    pub(super) fn local(socket: UnixStream) -> Stream {
        Stream { socket: OwnedFd::from(socket).into(), tls: None }
    }

    /// Makes all further calls fail.
    pub(super) fn close(&self) {
        let _ = self.socket.shutdown(std::net::Shutdown::Both);
    }

    pub(super) fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    pub(super) fn has_unread_bytes(&self, wait: Duration) -> bool {
        self.socket.set_read_timeout(Some(wait)).and_then(|()| self.socket.peek(&mut [0])).is_ok_and(|bytes| bytes > 0)
    }

    pub(super) fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return self.socket.write_all(bytes) };
        let mut stream = rustls::Stream::new(&mut **tls, &mut self.socket);
        stream.write_all(bytes).and_then(|()| stream.flush())
    }

    /// Reads some bytes. Fails with `WouldBlock` if none arrive within `wait`.
    pub(super) fn read(&mut self, buffer: &mut [u8], wait: Duration) -> io::Result<usize> {
        self.socket.set_read_timeout(Some(wait))?;
        match &mut self.tls {
            Some(tls) => rustls::Stream::new(&mut **tls, &mut self.socket).read(buffer),
            None => self.socket.read(buffer),
        }
    }
}

/// The error for a failed call. One of TLS is not retried, and says what to change.
pub(super) fn failure(at: &str, error: io::Error) -> ClientError {
    let Some(tls) = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) else {
        return ClientError::Io { at: at.to_owned(), error };
    };
    ClientError::Tls { at: at.to_owned(), why: explain_tls(tls) }
}

/// An error of TLS in words, with the setting that mends it.
pub fn explain_tls(tls: &Error) -> String {
    let advice = match tls {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => "; name its authority with -X ssl.truststore.location=FILE",
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }) => {
            "; use one of its names, also in advertised.listeners"
        }
        Error::AlertReceived(AlertDescription::CertificateRequired) => "; name yours with -X ssl.keystore.location=FILE",
        Error::InvalidMessage(_) => "; does this listener have TLS?",
        _ => "",
    };
    explain(tls, "the broker") + advice
}
