//! HTTP clients: `ureq` over connections that trust certificates by the same rules as all others here. Blocks.

use std::io::{ErrorKind, Read, Write};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use ureq::config::Config;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, TcpConnector, Transport, TransportAdapter,
};
use ureq::{Agent, Error};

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
        let session = ClientConnection::new(Arc::clone(&self.config), self.host.clone()).map_err(std::io::Error::other)?;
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
