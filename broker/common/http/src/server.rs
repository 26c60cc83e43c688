//! The HTTP/1.1 server of every port: accepts connections within their bounds, shakes hands, and gives each request to a [`Handler`].
//!
//! A port has one thread. With TLS it still reads plain HTTP, and the handler decides whether such a request gets an answer.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::StatusCode;
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout, timeout_at};

use crate::shared_socket::Shared;

/// A request whose body has not been read.
pub type Request = hyper::Request<Incoming>;
/// All ports have one type of body, so that hyper is compiled once.
pub type Response = hyper::Response<UnsyncBoxBody<Bytes, io::Error>>;
/// A response that is being made. `None` closes the connection without one.
pub type Pending<'a> = Pin<Box<dyn Future<Output = Option<Response>> + Send + 'a>>;

/// What a port does with its requests. It is called on the port's thread, and must not block.
pub trait Handler: Send + Sync {
    /// Answers one request.
    fn respond<'a>(&'a self, request: Request, connection: &'a Connection) -> Pending<'a>;
    /// The present certificate, if the port has TLS.
    fn tls(&self) -> Option<Arc<ServerConfig>> {
        None
    }
    /// Called for each connection within [`Limits::connections`]. The value is dropped when that connection ends.
    fn connected(&self) -> Box<dyn Send> {
        Box::new(())
    }
    /// A connection could not be accepted.
    fn accept_failed(&self, _error: &io::Error) {}
    /// Frees what has expired, every [`Limits::sweep_every`].
    fn sweep(&self) {}
}

/// The bounds of a port.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Most connections that are served.
    pub connections: usize,
    /// A connection ends after this time, unless the handler moves its [`Deadline`].
    pub life: Duration,
    /// Most further connections, which the handler tells that the port is full. Any beyond them are closed at once.
    pub surplus: usize,
    /// The same as `life` for these.
    pub surplus_life: Duration,
    /// For the first byte, and again for the TLS handshake.
    pub opened_within: Duration,
    /// For the head of each request. Without it, only the deadline ends that wait.
    pub head_within: Option<Duration>,
    /// A longer head gets status 431. At least 8 KiB.
    pub head_bytes: usize,
    /// The name and the largest number of the threads of `tokio::task::spawn_blocking`.
    pub workers: (&'static str, usize),
    /// How often [`Handler::sweep`] is called.
    pub sweep_every: Option<Duration>,
    /// A connection has one request, and its client may be as crude as `printf | nc`.
    pub is_for_probes: bool,
}

impl Limits {
    /// Those of a port for health checks and scrapes, which closes connections beyond its bound at once.
    pub const fn for_probes(connections: usize, life: Duration, head_bytes: usize) -> Limits {
        Limits {
            connections,
            life,
            surplus: 0,
            surplus_life: Duration::ZERO,
            opened_within: life,
            head_within: None,
            head_bytes,
            workers: ("probe", 1),
            sweep_every: None,
            is_for_probes: true,
        }
    }
}

/// The connection that a request has come on.
#[derive(Debug)]
pub struct Connection {
    /// The client's address.
    pub peer: IpAddr,
    /// When it was accepted.
    pub began: Instant,
    /// When it is closed.
    pub deadline: Deadline,
    /// It is beyond [`Limits::connections`].
    pub is_surplus: bool,
    /// It is encrypted.
    pub is_tls: bool,
    /// The port has TLS, and the client has none.
    pub lacks_tls: bool,
}

/// When a connection is closed, whatever it is doing.
#[derive(Clone, Debug)]
pub struct Deadline(Arc<Mutex<Instant>>);

impl Deadline {
    /// Moves it to this time from now.
    pub fn set(&self, left: Duration) {
        *self.moment() = Instant::now() + left;
    }

    /// The same, but never to an earlier time.
    pub fn extend(&self, left: Duration) {
        let mut moment = self.moment();
        *moment = (*moment).max(Instant::now() + left);
    }

    /// Runs a conversation to its end or to the deadline.
    async fn limit(&self, conversation: impl Future) {
        let mut conversation = std::pin::pin!(conversation);
        loop {
            let until = *self.moment();
            if until <= Instant::now() || timeout_at(until.into(), &mut conversation).await.is_ok() {
                break;
            }
        }
    }

    fn moment(&self) -> MutexGuard<'_, Instant> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A response whose body is complete. A later header replaces an earlier one of its name, and one with an invalid value is left out.
pub fn response<'a>(status: u16, headers: impl IntoIterator<Item = (&'static str, &'a str)>, body: Bytes) -> Response {
    let mut response = Response::new(Full::new(body).map_err(|never| -> io::Error { match never {} }).boxed_unsync());
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    for (name, value) in headers {
        if let Ok(value) = HeaderValue::from_str(value) {
            response.headers_mut().insert(name, value);
        }
    }
    response
}

/// Serves a port on the calling thread. It returns only if it cannot begin.
pub fn serve(port: std::net::TcpListener, limits: Limits, handler: Arc<dyn Handler>) -> io::Result<()> {
    port.set_nonblocking(true)?;
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().thread_name(limits.workers.0).max_blocking_threads(limits.workers.1);
    let runtime = loop {
        match builder.build() {
            // ENOMEM, ENFILE and EMFILE: a port that starts with its first visitor may find no descriptor left.
            #[allow(clippy::disallowed_methods, reason = "this thread has nothing else to do")]
            Err(error) if matches!(error.raw_os_error(), Some(12 | 23 | 24)) => std::thread::sleep(RETRY_AFTER),
            built => break built?,
        }
    };
    runtime.block_on(async {
        let port = TcpListener::from_std(port)?;
        if let Some(every) = limits.sweep_every {
            let handler = Arc::clone(&handler);
            tokio::spawn(async move {
                loop {
                    sleep(every).await;
                    handler.sweep();
                }
            });
        }
        let [served, surplus] = [limits.connections, limits.surplus].map(|count| Arc::new(Semaphore::new(count)));
        loop {
            match port.accept().await {
                Ok((socket, peer)) => take(socket, peer.ip(), [&served, &surplus], limits, Arc::clone(&handler)),
                // Most likely the process has no descriptor left.
                Err(error) => {
                    handler.accept_failed(&error);
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    })
}

/// Starts the task of a connection, or closes it if there is no permit left.
fn take(socket: TcpStream, peer: IpAddr, [served, surplus]: [&Arc<Semaphore>; 2], limits: Limits, handler: Arc<dyn Handler>) {
    let permit = Arc::clone(served).try_acquire_owned();
    let is_surplus = permit.is_err();
    let Ok(permit) = permit.or_else(|_| Arc::clone(surplus).try_acquire_owned()) else { return };
    let (began, presence) = (Instant::now(), (!is_surplus).then(|| handler.connected()));
    let deadline = Deadline(Arc::new(Mutex::new(began + if is_surplus { limits.surplus_life } else { limits.life })));
    let connection = Connection { peer, began, deadline: deadline.clone(), is_surplus, is_tls: false, lacks_tls: false };
    tokio::spawn(async move {
        deadline.limit(converse(socket, connection, limits, &*handler)).await;
        drop((permit, presence));
    });
}

async fn converse(socket: TcpStream, mut connection: Connection, limits: Limits, handler: &dyn Handler) -> io::Result<()> {
    /// The first byte of a TLS handshake.
    const HANDSHAKE: u8 = 22;
    socket.set_nodelay(true)?;
    let mut first = [0];
    timeout(limits.opened_within, socket.peek(&mut first)).await??;
    let socket = Shared(Arc::new(Mutex::new(socket)));
    let watched = &socket.clone();
    let stream: Box<dyn Stream> = match handler.tls() {
        Some(tls) if first == [HANDSHAKE] => {
            connection.is_tls = true;
            Box::new(timeout(limits.opened_within, tokio_rustls::TlsAcceptor::from(tls).accept(socket)).await??)
        }
        tls => {
            connection.lacks_tls = tls.is_some();
            Box::new(socket)
        }
    };
    let connection = &connection;
    // A client that has closed its sending side may wait for the answer, or have left. Only a slow request that changes nothing is dropped.
    let service = hyper::service::service_fn(|request: Request| async move {
        let may_drop = request.method().is_safe() && !limits.is_for_probes;
        let mut pending = handler.respond(request, connection);
        loop {
            match timeout(LEFT_AFTER, &mut pending).await {
                Ok(Some(response)) => return Ok(response),
                Err(_) if !(may_drop && watched.has_ended()) => {}
                _ => return Err(io::Error::from(io::ErrorKind::ConnectionAborted)),
            }
        }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(limits.head_within).max_buf_size(limits.head_bytes).half_close(true);
    if limits.is_for_probes {
        http.keep_alive(false).ignore_invalid_headers(true).title_case_headers(true);
    }
    http.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
}

/// With or without TLS, so that hyper is compiled once.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// How often a request that waits looks whether its client has closed.
const LEFT_AFTER: Duration = Duration::from_secs(1);
/// The pause after the kernel has refused a descriptor.
const RETRY_AFTER: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};

    use super::*;

    const HEAD_BYTES: usize = 8 << 10;

    /// Answers with the path.
    struct Echo;

    impl Handler for Echo {
        fn respond<'a>(&'a self, request: Request, _: &'a Connection) -> Pending<'a> {
            Box::pin(std::future::ready(Some(response(200, [], request.uri().path().to_owned().into()))))
        }
    }

    fn start(connections: usize, life: Duration) -> SocketAddr {
        let port = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = port.local_addr().unwrap();
        std::thread::spawn(move || serve(port, Limits::for_probes(connections, life, HEAD_BYTES), Arc::new(Echo)));
        address
    }

    /// What arrives until the server closes the connection.
    fn rest(mut stream: TcpStream) -> String {
        let mut text = String::new();
        let _ = stream.read_to_string(&mut text);
        text
    }

    #[test]
    fn a_probe_gets_one_answer_and_a_wrong_head_is_refused() {
        let address = start(32, Duration::from_secs(600));
        let long = [b'a'; HEAD_BYTES];
        for (head, status, ending) in [
            (&b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n"[..], Some("200"), "\r\n\r\n/metrics"),
            (b"GET /metrics?x=1 HTTP/1.0\r\n\r\n", Some("200"), "\r\n\r\n/metrics"),
            (b"HEAD /ready HTTP/1.1\r\n\r\n", Some("200"), "\r\n\r\n"),
            (b"GET /health HTTP/1.1\n\n", Some("200"), "/health"),
            (b"GET /health HTTP/1.1\r\nno header\r\n\r\n", Some("200"), "/health"),
            (b"GET /metrics\r\n\r\n", Some("400"), ""),
            (b"GET /metrics SMTP/1.1\r\n\r\n", Some("400"), ""),
            (b"\x00\x00\x00\x10\r\n\r\n", Some("400"), ""),
            (b"", None, ""),
            (b"GET /metrics HTTP/1.1\r\n", None, ""),
            (&long[1..], None, ""),
            (&long[..], Some("431"), ""),
        ] {
            let mut stream = TcpStream::connect(address).unwrap();
            stream.write_all(head).unwrap();
            // The server may have closed the connection already.
            let _ = stream.shutdown(Shutdown::Write);
            let answer = rest(stream);
            assert!(answer.split(' ').nth(1) == status && answer.ends_with(ending), "{}: {answer}", String::from_utf8_lossy(head));
        }
    }

    #[test]
    fn a_connection_beyond_the_bound_or_its_life_is_closed() {
        let address = start(1, Duration::from_secs(600));
        let [mut first, second] = [(); 2].map(|()| TcpStream::connect(address).unwrap());
        assert_eq!(rest(second), "");
        first.write_all(b"GET /first HTTP/1.1\r\n\r\n").unwrap();
        assert!(rest(first).ends_with("/first"));

        let mut slow = TcpStream::connect(start(1, Duration::from_millis(50))).unwrap();
        let _ = slow.write_all(b"GET /");
        assert_eq!(rest(slow), "");
    }

    /// Answers after a pause, and a GET of `/waits` never.
    struct Slow;

    impl Handler for Slow {
        fn respond<'a>(&'a self, request: Request, _: &'a Connection) -> Pending<'a> {
            Box::pin(async move {
                match (request.method().is_safe(), request.uri().path()) {
                    (true, "/waits") => std::future::pending().await,
                    (true, _) => tokio::task::yield_now().await,
                    (false, _) => sleep(LEFT_AFTER * 3 / 2).await,
                }
                Some(response(200, [], Bytes::new()))
            })
        }
    }

    #[test]
    fn a_client_that_closes_its_sending_side_gets_its_answer_unless_it_only_waits() {
        let port = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, limits) = (port.local_addr().unwrap(), Limits::for_probes(8, Duration::from_secs(600), HEAD_BYTES));
        std::thread::spawn(move || serve(port, Limits { is_for_probes: false, ..limits }, Arc::new(Slow)));
        let streams = ["POST /", "GET /", "GET /waits"].map(|request| {
            let mut stream = TcpStream::connect(address).unwrap();
            stream.write_all(format!("{request} HTTP/1.1\r\n\r\n").as_bytes()).unwrap();
            stream.shutdown(Shutdown::Write).unwrap();
            stream
        });
        assert_eq!(streams.map(|stream| rest(stream).starts_with("HTTP/1.1 200")), [true, true, false]);
    }
}
