//! HTTP clients: `ureq` over connections that trust certificates by the same rules as all others here. Blocks.

use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use ureq::config::Config;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, TcpConnector, Transport, TransportAdapter,
};
use ureq::{Agent, Error};

/// The status and the body of a GET without TLS. `within` limits the connection, the head and the body, each.
///
/// An answer that is not HTTP, is cut off or has more than `bytes_max` gives an error of the kind `InvalidData`.
pub fn get(address: SocketAddr, path: &str, within: Duration, bytes_max: u64) -> io::Result<(u16, String)> {
    let failed = |error: Error| match error {
        Error::Timeout(_) => io::Error::from(ErrorKind::TimedOut),
        // A listener of another protocol may close or reset the connection.
        Error::Io(error) if !matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => error,
        Error::ConnectionFailed => error.into_io(),
        error => io::Error::new(ErrorKind::InvalidData, error),
    };
    let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false);
    let config = config.timeout_connect(Some(within)).timeout_recv_response(Some(within)).timeout_recv_body(Some(within));
    let mut answer = agent(config.build(), None).get(format!("http://{address}{path}")).call().map_err(failed)?;
    let body = answer.body_mut().with_config().limit(bytes_max).read_to_vec().map_err(failed)?;
    Ok((answer.status().as_u16(), String::from_utf8_lossy(&body).into_owned()))
}

/// An agent for one host, which is reached with TLS if `tls` is given.
pub fn agent(config: Config, tls: Option<(Arc<ClientConfig>, ServerName<'static>)>) -> Agent {
    with_reuse(config, tls, false)
}

/// The same. With `is_reused` a TLS connection serves further requests, so the caller must repeat one that finds it closed.
pub(crate) fn with_reuse(config: Config, tls: Option<(Arc<ClientConfig>, ServerName<'static>)>, is_reused: bool) -> Agent {
    let plain = ().chain(TcpConnector::default());
    match tls {
        Some((trust, host)) => Agent::with_parts(config, plain.chain(Tls { config: trust, host, is_reused }), DefaultResolver::default()),
        None => Agent::with_parts(config, plain, DefaultResolver::default()),
    }
}

#[derive(Debug)]
struct Tls {
    config: Arc<ClientConfig>,
    host: ServerName<'static>,
    is_reused: bool,
}

impl<Socket: Transport> Connector<Socket> for Tls {
    type Out = Encrypted;

    /// The handshake comes with the first write, under its deadline.
    fn connect(&self, details: &ConnectionDetails<'_>, socket: Option<Socket>) -> Result<Option<Encrypted>, Error> {
        let session = ClientConnection::new(Arc::clone(&self.config), self.host.clone()).map_err(io::Error::other)?;
        Ok(socket.map(|socket| Encrypted {
            stream: StreamOwned::new(session, TransportAdapter::new(socket.boxed(), Arc::clone(&details.current_time))),
            plain: LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size()),
            is_reused: self.is_reused,
        }))
    }
}

struct Encrypted {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    plain: LazyBuffers,
    is_reused: bool,
}

impl Transport for Encrypted {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.plain
    }

    fn transmit_output(&mut self, len: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        Ok(self.stream.write_all(&self.plain.output()[..len]).and_then(|()| self.stream.flush())?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let len = match self.stream.read(self.plain.input_append_buf()) {
            // Many servers close without TLS's notice. A body that is cut off fails to parse, or fails its checksum.
            Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => 0,
            read => read?,
        };
        self.plain.input_appended(len);
        Ok(len > 0)
    }

    /// Whether it may serve another request: not if the server has closed it, or has sent more than its answer.
    fn is_open(&mut self) -> bool {
        let socket = self.stream.sock.get_mut();
        self.is_reused && self.stream.conn.wants_read() && socket.buffers().input().is_empty() && socket.is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl std::fmt::Debug for Encrypted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TLS")
    }
}
