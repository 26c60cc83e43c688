//! HTTP on one thread: accepts connections, reads requests within their bounds, and hands each to a thread that may block.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use coreline_view::embed::Room;
use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Body, Incoming};
use hyper::header::HeaderValue;
use hyper::server::conn::http1;
use hyper::{Method, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{sleep, timeout};

use crate::guard::Claims;
use crate::limits::{
    BODY_BYTES_MAX, CLIENT_REST_MAX, CONNECTION_LIFE, CONNECTIONS_MAX, DOWNLOADS_MAX, HEAD_BYTES_MAX, QUEUE_MAX, QUEUED_FOR_MAX,
    RECEIVED_WITHIN, SEARCHES_MAX, WORKERS,
};
use crate::memory::Lease;
use crate::outlet::{Chunks, Deadline, Outlet};
use crate::params::Params;
use crate::reply::{Reply, Trouble};
use crate::site::{Request, Site};
use crate::stream::{open, until};
use crate::{Work, layout};

const HEADERS: [(&str, &str); 5] = [
    ("content-security-policy", "default-src 'self'; frame-ancestors 'none'; form-action 'self'; base-uri 'none'"),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cache-control", "no-store"),
];
/// A body is held as bytes, as fields, as a command, as a batch and in the form that is shown again.
const COPIES_OF_BODY: usize = 8;

struct Server {
    site: Arc<Site>,
    connections: Arc<Semaphore>,
    /// Connections beyond the bound that are being told so.
    refusals: Arc<Semaphore>,
    queue: Semaphore,
    workers: Arc<Semaphore>,
    searches: Arc<Semaphore>,
    downloads: Arc<Semaphore>,
}

pub(crate) fn run(port: std::net::TcpListener, site: Arc<Site>) -> io::Result<()> {
    let first = port.accept();
    port.set_nonblocking(true)?;
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().max_blocking_threads(WORKERS).thread_name("console-page");
    let runtime = loop {
        match builder.build() {
            // ENOMEM, ENFILE and EMFILE: the first visitor may come while the process has no descriptor left.
            #[allow(clippy::disallowed_methods, reason = "this thread has nothing else to do")]
            Err(error) if matches!(error.raw_os_error(), Some(12 | 23 | 24)) => std::thread::sleep(Duration::from_millis(100)),
            built => break built?,
        }
    };
    let [connections, refusals, workers, searches] =
        [CONNECTIONS_MAX, CONNECTIONS_MAX, WORKERS, SEARCHES_MAX].map(|count| Arc::new(Semaphore::new(count)));
    let downloads = Arc::new(Semaphore::new(DOWNLOADS_MAX));
    let server = Arc::new(Server { site, connections, refusals, queue: Semaphore::new(QUEUE_MAX), workers, searches, downloads });
    runtime.block_on(async {
        let port = TcpListener::from_std(port)?;
        if let Ok((socket, peer)) = first {
            socket.set_nonblocking(true)?;
            server.take(TcpStream::from_std(socket)?, peer.ip());
        }
        loop {
            match timeout(CLIENT_REST_MAX, port.accept()).await {
                Ok(Ok((socket, peer))) => server.take(socket, peer.ip()),
                // Most likely the process has no descriptor left.
                Ok(Err(_)) => sleep(Duration::from_millis(100)).await,
                Err(_) => {}
            }
            server.site.sweep(Instant::now());
        }
    })
}

impl Server {
    fn take(self: &Arc<Self>, socket: TcpStream, peer: IpAddr) {
        let (place, refusal, life) = match Arc::clone(&self.connections).try_acquire_owned() {
            Ok(place) => (place, None, 3 * CONNECTION_LIFE),
            Err(_) => {
                let Ok(place) = Arc::clone(&self.refusals).try_acquire_owned() else { return };
                let why = format!("The console has {CONNECTIONS_MAX} connections already. Try again in a moment.");
                (place, Some(Trouble::new(503, why)), Duration::from_secs(2))
            }
        };
        let server = Arc::clone(self);
        tokio::spawn(async move {
            let deadline: Deadline = Arc::new(Mutex::new(Instant::now() + life));
            until(&deadline, server.converse(socket, peer, refusal, &deadline)).await;
            drop(place);
        });
    }

    async fn converse(&self, socket: TcpStream, peer: IpAddr, mut refusal: Option<Trouble>, deadline: &Deadline) -> io::Result<()> {
        let began = Instant::now();
        let (stream, lacks_tls) = open(socket, &*self.site.process, RECEIVED_WITHIN).await?;
        refusal = refusal.or(lacks_tls.then(|| Trouble::input("This console has TLS. Begin its address with https://.")));
        let refusal = &refusal;
        let service = hyper::service::service_fn(|request| async move {
            let answer = if let Some(trouble) = refusal { Err(trouble.clone()) } else { self.answer(request, peer, deadline).await };
            let is_last = answer.is_err() || began.elapsed() > CONNECTION_LIFE;
            let reply = answer.unwrap_or_else(|trouble| layout::refusal(&trouble));
            Ok::<_, Infallible>(self.response(if is_last { reply.with("connection", "close".into()) } else { reply }))
        });
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(RECEIVED_WITHIN).max_buf_size(HEAD_BYTES_MAX);
        http.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
    }

    async fn answer(&self, request: hyper::Request<Incoming>, peer: IpAddr, deadline: &Deadline) -> Result<Reply, Trouble> {
        let (head, body) = request.into_parts();
        // Other programs on this host may have set cookies that are not ASCII.
        let header = |name: &str| head.headers.get(name).map_or("", |value| str::from_utf8(value.as_bytes()).unwrap_or("?"));
        let (is_post, origin) = (head.method == Method::POST, header("origin"));
        self.site.admit(Claims {
            is_post,
            host: header("host"),
            origin,
            fetch_site: header("sec-fetch-site"),
            fetch_dest: header("sec-fetch-dest"),
        })?;
        if !is_post && head.method != Method::GET && head.method != Method::HEAD {
            return Err(Trouble::new(405, "The console takes only GET, HEAD and POST."));
        }
        if let Some(asset) = layout::asset(head.uri.path()) {
            return Ok(asset);
        }
        let is_refresh = !header("x-refresh").is_empty();
        let cookie_name = self.site.cookie_name(header("host"));
        let session = self.site.session(header("cookie"), &cookie_name, is_refresh);
        let lease = self.site.memory.lease(0)?;
        // Strangers send only logins, and must not use up the memory of users.
        let reading = read(body, if session.is_some() { BODY_BYTES_MAX } else { HEAD_BYTES_MAX }, &lease);
        let form = timeout(RECEIVED_WITHIN, reading).await.map_err(|_| Trouble::new(408, "The form did not arrive in time."))??;
        let params = Params::parse(if is_post { &form } else { &[] }, head.uri.query().unwrap_or_default());
        let path = head.uri.path().to_owned();
        let request = Request { is_post, is_refresh, is_https: origin.starts_with("https:"), path, params, session, peer, cookie_name };
        self.work(request, lease, deadline).await
    }

    /// The place and the memory stay taken until the work ends, also if the browser leaves.
    async fn work(&self, request: Request, lease: Lease, deadline: &Deadline) -> Result<Reply, Trouble> {
        let busy = || Trouble::new(503, "The console is busy with other requests. Try again in a moment.");
        let (_queued, work) = (self.queue.try_acquire().map_err(|_| busy())?, request.work());
        let mut download_place = None;
        if work == Work::Pages && request.is_download() {
            let waited = timeout(QUEUED_FOR_MAX, Arc::clone(&self.downloads).acquire_owned()).await;
            let full = || Trouble::new(503, format!("{DOWNLOADS_MAX} downloads are running already. Try again when one has ended."));
            download_place = Some(waited.ok().and_then(Result::ok).ok_or_else(full)?);
        }
        let place = match work {
            Work::Pages => {
                timeout(QUEUED_FOR_MAX, Arc::clone(&self.workers).acquire_owned()).await.ok().and_then(Result::ok).ok_or_else(busy)?
            }
            Work::Search => Arc::clone(&self.searches).try_acquire_owned().map_err(|_| {
                Trouble::new(
                    503,
                    format!("{SEARCHES_MAX} searches or downloads of all records are running already. Try again in a few seconds."),
                )
            })?,
        };
        let (site, (done, result)) = (Arc::clone(&self.site), oneshot::channel());
        let outlet = Outlet::new(done, Arc::clone(deadline));
        let job = move || {
            let reply = site.answer(&request, &outlet);
            drop((place, download_place, lease));
            outlet.finish(reply);
        };
        match work {
            Work::Pages => drop(tokio::task::spawn_blocking(job)),
            // A long search lowers the priority of its thread, which cannot be raised again.
            Work::Search => drop(std::thread::Builder::new().name("console-search".into()).spawn(job).map_err(|_| busy())?),
        }
        result.await.map_err(|_| Trouble::new(500, "The console has failed on this page. The broker's log says where."))?
    }

    fn response(&self, mut reply: Reply) -> Response<Either<Full<Bytes>, Chunks>> {
        reply.body.shrink_to_fit();
        let lease = self.site.memory.lease(reply.body.len()).inspect_err(|trouble| reply = layout::refusal(trouble));
        let mut response = Response::new(match reply.chunks {
            Some(chunks) => Either::Right(chunks),
            None => Either::Left(Full::new(Bytes::from_owner(Unsent { body: reply.body, _lease: lease.ok() }))),
        });
        *response.status_mut() = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let of_status = match reply.status {
            405 => Some(("allow", "GET, HEAD, POST")),
            429 => Some(("retry-after", "60")),
            503 => Some(("retry-after", "2")),
            _ => None,
        };
        for (name, value) in HEADERS.into_iter().chain(of_status).chain(reply.headers.iter().map(|(name, value)| (*name, value.as_str()))) {
            if let Ok(value) = HeaderValue::from_str(value) {
                response.headers_mut().insert(name, value);
            }
        }
        response
    }
}

/// A page counts as used memory until the browser has taken it.
struct Unsent {
    body: Vec<u8>,
    _lease: Option<Lease>,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

async fn read(mut body: Incoming, bytes_max: usize, lease: &Lease) -> Result<Vec<u8>, Trouble> {
    let mut bytes = Vec::new();
    let trouble = loop {
        if body.size_hint().lower().saturating_add(bytes.len() as u64) > bytes_max as u64 {
            break Trouble::new(
                413,
                "A form may have at most 2 MiB, and 64 KiB before a login. Send larger records with `coreline produce`.",
            );
        }
        if !lease.admit(bytes.len() * COPIES_OF_BODY) {
            break Trouble::no_memory();
        }
        let Some(frame) = body.frame().await else { return Ok(bytes) };
        let frame = frame.map_err(|error| Trouble::input(format!("The form is incomplete: {error}.")))?;
        bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
    };
    drop(bytes);
    lease.release();
    // A browser that is cut off while it sends shows no page.
    let _ = timeout(Duration::from_millis(500), async { while let Some(Ok(_)) = body.frame().await {} }).await;
    Err(trouble)
}
