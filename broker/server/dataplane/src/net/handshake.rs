//! The TLS handshake. The shard receives and sends; each step in between runs on a pool thread, because a signature takes up to a
//! millisecond. Few steps run at a time, so that storage always finds a free thread, and the clients' addresses take turns.

use std::io::{self, ErrorKind, IoSlice};
use std::net::{IpAddr, Shutdown};
use std::os::fd::AsFd;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use coreline_auth::explain;
use coreline_reactor::RingSocket;

use super::receive_buffer::TLS_HANDSHAKE;
use super::strangers::Stranger;
use super::tls::{Negotiation, Session};
use super::transport::{Transport, send_now};
use crate::limits::{HANDSHAKE_STEPS_AT_ONCE, HANDSHAKE_STEPS_MAX, LAST_ANSWERS};
use crate::runtime::fair_queue::FairQueue;
use crate::runtime::{blocking, clock};
use crate::sys;
use crate::time;
use crate::tls::TlsContext;

const READ_BYTES: usize = 4096;

/// Who is at the other end. Each kind has its own queue, so that a crowd of clients does not keep nodes apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Other {
    /// A client that has connected.
    Client,
    /// A client of the admin listener, or a node that has connected.
    Caller,
    /// A node that this one has dialled.
    Dialled,
}

/// Why there is no session.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// Its first byte is not that of a handshake.
    #[error("the client does not speak TLS, but this listener does: check its security.protocol and the port")]
    NotTls,
    /// The connection has ended, as those of health checks do.
    #[error("the connection was closed in the TLS handshake")]
    Closed,
    /// One end does not accept the other, or it took too long.
    #[error("{0}")]
    Failed(String),
}

impl From<io::Error> for HandshakeError {
    fn from(_: io::Error) -> HandshakeError {
        HandshakeError::Closed
    }
}

/// Runs the handshake on a plain socket, within the stranger's time. `Transport::with_tls` takes the result.
pub async fn run(transport: &Transport, context: &TlsContext, other: Other, stranger: &Stranger) -> Result<Box<Session>, HandshakeError> {
    let Transport::Plain(socket) = transport else { return Err(HandshakeError::Failed("TLS needs a socket".into())) };
    let failed = |error| HandshakeError::Failed(explain(&error, if other == Other::Client { "the client" } else { "the other end" }));
    let beginning = if other == Other::Dialled { context.dialling() } else { context.accepting() };
    let mut negotiation = beginning.and_then(Negotiation::new).map_err(failed)?;
    for step in 0..HANDSHAKE_STEPS_MAX {
        let exchange = exchange(socket, &mut negotiation, step == 0 && other != Other::Dialled);
        let left = stranger.time_left(time::now());
        let exchanged = clock::within(left.unwrap_or(Duration::from_secs(60)), exchange).await;
        exchanged.ok_or_else(|| HandshakeError::Failed("the TLS handshake took too long".into()))??;
        if negotiation.is_done() {
            return negotiation.into_session().map_err(failed);
        }
        let outcome;
        (negotiation, outcome) = stranger.excused(compute(negotiation, other, stranger.address())).await;
        if let Err(error) = outcome {
            let _ = flush(socket, &mut negotiation);
            linger(transport).await;
            return Err(failed(error));
        }
    }
    Err(HandshakeError::Failed("the TLS handshake has too many steps".into()))
}

/// Ends a connection so that its last bytes arrive: closing it with unread ones would reset it.
pub async fn linger(transport: &Transport) {
    transport.shutdown(Shutdown::Write);
    let read_on = async {
        for _ in 0..HANDSHAKE_STEPS_MAX {
            let _ = transport.readable().await;
            if !transport.receive(&mut BytesMut::with_capacity(READ_BYTES), READ_BYTES).is_ok_and(|len| len > 0) {
                break;
            }
        }
    };
    clock::within(LAST_ANSWERS, read_on).await;
}

fn flush(socket: &RingSocket, negotiation: &mut Negotiation) -> io::Result<()> {
    while !negotiation.outgoing.is_empty() {
        let sent = send_now(socket, &[IoSlice::new(&negotiation.outgoing)], false)?;
        negotiation.outgoing.advance(sent);
    }
    Ok(())
}

/// Sends what is to be sent, and receives until there is a whole record, unless the handshake is over.
async fn exchange(socket: &RingSocket, negotiation: &mut Negotiation, awaits_hello: bool) -> Result<(), HandshakeError> {
    while let Err(error) = flush(socket, negotiation) {
        if error.kind() != ErrorKind::WouldBlock {
            return Err(error.into());
        }
        socket.writable().await?;
    }
    while !negotiation.is_done() {
        if awaits_hello && negotiation.incoming.first().is_some_and(|kind| *kind != TLS_HANDSHAKE[0]) {
            return Err(HandshakeError::NotTls);
        }
        if negotiation.has_record() {
            break;
        }
        socket.readable().await?;
        negotiation.incoming.reserve(READ_BYTES);
        match sys::recv(socket.as_fd(), &mut negotiation.incoming, READ_BYTES) {
            Ok(0) => return Err(HandshakeError::Closed),
            Err(error) if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

/// Processes the whole records on a pool thread, after at most one step of each other address.
async fn compute(mut negotiation: Box<Negotiation>, other: Other, from: Option<IpAddr>) -> (Box<Negotiation>, Result<(), rustls::Error>) {
    thread_local! {
        static QUEUES: [FairQueue<Option<IpAddr>>; 3] = [HANDSHAKE_STEPS_AT_ONCE, 1, 1].map(|at_once| FairQueue::new(at_once, at_once));
    }
    let queue = QUEUES.with(|queues| queues[other as usize].clone());
    let _job = queue.start(from).await;
    blocking::compute(move || {
        let outcome = negotiation.process();
        (negotiation, outcome)
    })
    .await
}
