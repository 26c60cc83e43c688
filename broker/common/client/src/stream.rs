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

use super::world::Link;
use super::{ClientError, Stop};

/// A connected socket.
#[derive(Debug)]
pub(super) enum Stream {
    Plain(TcpStream),
    Tls(TcpStream, Box<ClientConnection>),
    Simulated(Box<dyn Link>),
    Closed,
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
        let Some(config) = tls else { return Ok(Stream::Plain(socket)) };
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
        Ok(Stream::Tls(socket, Box::new(tls)))
    }

    /// The operator socket. Reading, writing and their timeouts are the same calls as for TCP.
    pub(super) fn local(socket: UnixStream) -> Stream {
        Stream::Plain(OwnedFd::from(socket).into())
    }

    pub(super) fn is_tls(&self) -> bool {
        matches!(self, Stream::Tls(..))
    }

    pub(super) fn has_unread_bytes(&self, wait: Duration) -> bool {
        let (Stream::Plain(socket) | Stream::Tls(socket, _)) = self else { return false };
        socket.set_read_timeout(Some(wait)).and_then(|()| socket.peek(&mut [0])).is_ok_and(|bytes| bytes > 0)
    }

    pub(super) fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Stream::Plain(socket) => socket.write_all(bytes),
            Stream::Tls(socket, tls) => {
                let mut stream = rustls::Stream::new(&mut **tls, socket);
                stream.write_all(bytes).and_then(|()| stream.flush())
            }
            Stream::Simulated(link) => link.write_all(bytes),
            Stream::Closed => Err(ErrorKind::BrokenPipe.into()),
        }
    }

    /// Reads some bytes. Fails with `WouldBlock` if none arrive within `wait`.
    pub(super) fn read(&mut self, buffer: &mut [u8], wait: Duration) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.set_read_timeout(Some(wait)).and_then(|()| socket.read(buffer)),
            Stream::Tls(socket, tls) => {
                socket.set_read_timeout(Some(wait)).and_then(|()| rustls::Stream::new(&mut **tls, socket).read(buffer))
            }
            Stream::Simulated(link) => link.read(buffer, wait),
            Stream::Closed => Ok(0),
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
