//! One connection of the console or of the HTTP API: its TLS handshake, and the deadline that ends it.

use std::io;
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{timeout, timeout_at};

use crate::outlet::Deadline;
use crate::{Process, locked};

/// With or without TLS, so that hyper is compiled once.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Also says whether the port has TLS and the client has none. `within` limits the first byte and the handshake, each.
pub(crate) async fn open(socket: TcpStream, process: &dyn Process, within: Duration) -> io::Result<(Box<dyn Stream>, bool)> {
    /// The first byte of a TLS handshake.
    const HANDSHAKE: u8 = 22;
    socket.set_nodelay(true)?;
    let mut first = [0];
    timeout(within, socket.peek(&mut first)).await??;
    Ok(match process.tls() {
        Some(tls) if first == [HANDSHAKE] => {
            (Box::new(timeout(within, tokio_rustls::TlsAcceptor::from(tls).accept(socket)).await??), false)
        }
        tls => (Box::new(socket), tls.is_some()),
    })
}

/// Runs a conversation to its end, or to a deadline that it may put off.
pub(crate) async fn until(deadline: &Deadline, conversation: impl Future) {
    let mut conversation = std::pin::pin!(conversation);
    loop {
        let until = *locked(deadline);
        if until <= Instant::now() || timeout_at(until.into(), &mut conversation).await.is_ok() {
            break;
        }
    }
}
