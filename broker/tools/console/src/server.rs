//! The console's port: reads requests within their bounds, and hands each to a thread that may block.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_http::server::{self, Connection, Deadline, Handler, Limits, Pending, Response};
use http_body_util::BodyExt;
use hyper::Method;
use hyper::body::Incoming;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use crate::limits::{
    BODY_BYTES_MAX, CLIENT_REST_MAX, CONNECTION_LIFE, CONNECTIONS_MAX, DOWNLOADS_MAX, HEAD_BYTES_MAX, QUEUE_MAX, QUEUED_FOR_MAX,
    RECEIVED_WITHIN, SEARCHES_MAX, WORKERS,
};
use crate::memory::Lease;
use crate::message::{self, Unread};
use crate::outlet::Outlet;
use crate::params::Params;
use crate::reply::{Reply, Trouble};
use crate::site::{Request, Site};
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

const LIMITS: Limits = Limits {
    connections: CONNECTIONS_MAX,
    life: CONNECTION_LIFE.saturating_mul(3),
    surplus: CONNECTIONS_MAX,
    surplus_life: Duration::from_secs(2),
    opened_within: RECEIVED_WITHIN,
    head_within: Some(RECEIVED_WITHIN),
    head_bytes: HEAD_BYTES_MAX,
    workers: ("console-page", WORKERS),
    sweep_every: Some(CLIENT_REST_MAX),
    is_for_probes: false,
};

struct Server {
    site: Arc<Site>,
    queue: Semaphore,
    workers: Arc<Semaphore>,
    searches: Arc<Semaphore>,
    downloads: Arc<Semaphore>,
}

pub(crate) fn run(port: std::net::TcpListener, site: Arc<Site>) -> io::Result<()> {
    // Most consoles never have a visitor, and so need no runtime. An error only starts it early.
    let _ = poll(&mut [PollFd::new(port.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE);
    let [workers, searches, downloads] = [WORKERS, SEARCHES_MAX, DOWNLOADS_MAX].map(|count| Arc::new(Semaphore::new(count)));
    server::serve(port, LIMITS, Arc::new(Server { site, queue: Semaphore::new(QUEUE_MAX), workers, searches, downloads }))
}

impl Handler for Server {
    fn respond<'a>(&'a self, request: server::Request, connection: &'a Connection) -> Pending<'a> {
        Box::pin(async move {
            let answer = self.answer(request, connection).await;
            let is_last = answer.is_err() || connection.began.elapsed() > CONNECTION_LIFE;
            let reply = answer.unwrap_or_else(|trouble| layout::refusal(&trouble));
            Some(self.response(if is_last { reply.with("connection", "close".into()) } else { reply }))
        })
    }

    fn tls(&self) -> Option<Arc<rustls::ServerConfig>> {
        self.site.process.tls()
    }

    fn sweep(&self) {
        self.site.sweep(Instant::now());
    }
}

impl Server {
    async fn answer(&self, request: server::Request, connection: &Connection) -> Result<Reply, Trouble> {
        if connection.is_surplus {
            return Err(Trouble::new(503, format!("The console has {CONNECTIONS_MAX} connections already. Try again in a moment.")));
        }
        if connection.lacks_tls {
            return Err(Trouble::input("This console has TLS. Begin its address with https://."));
        }
        let (head, body) = request.into_parts();
        let header = |name: &str| message::header(&head, name);
        let (is_post, origin, peer) = (head.method == Method::POST, header("origin"), connection.peer);
        self.site.admit(message::claims(&head, is_post))?;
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
        self.work(request, lease, &connection.deadline).await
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
        let outlet = Outlet::new(done, deadline.clone());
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

    fn response(&self, mut reply: Reply) -> Response {
        reply.body.shrink_to_fit();
        let lease = self.site.memory.lease(reply.body.len()).inspect_err(|trouble| reply = layout::refusal(trouble));
        let of_status = match reply.status {
            405 => Some(("allow", "GET, HEAD, POST")),
            429 => Some(("retry-after", "60")),
            503 => Some(("retry-after", "2")),
            _ => None,
        };
        let headers = HEADERS.into_iter().chain(of_status).chain(reply.headers.iter().map(|(name, value)| (*name, value.as_str())));
        let mut response = server::response(reply.status, headers, message::leased(reply.body, lease.ok()));
        if let Some(chunks) = reply.chunks {
            *response.body_mut() = chunks.boxed_unsync();
        }
        response
    }
}

async fn read(mut body: Incoming, bytes_max: usize, lease: &Lease) -> Result<Vec<u8>, Trouble> {
    let trouble = match message::read(&mut body, bytes_max, COPIES_OF_BODY, lease).await {
        Ok(bytes) => return Ok(bytes),
        Err(Unread::Incomplete(error)) => return Err(Trouble::input(format!("The form is incomplete: {error}."))),
        Err(Unread::NoMemory) => Trouble::no_memory(),
        Err(Unread::TooLarge) => {
            Trouble::new(413, "A form may have at most 2 MiB, and 64 KiB before a login. Send larger records with `coreline produce`.")
        }
    };
    lease.release();
    message::drain(&mut body, Duration::from_millis(500)).await;
    Err(trouble)
}
