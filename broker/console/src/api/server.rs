//! HTTP on one thread: accepts connections, checks headers, finds the user, reads the body, and hands it to a thread that may block.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use coreline_view::embed::{Login, Room};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::header::HeaderValue;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::{Method, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{sleep, timeout};

use super::accounts::{Account, Credentials};
use super::answer::{Answer, Refusal, shown};
use super::counts::Counts;
use super::limits::{
    BODY_BYTES_MAX, BODY_WITHIN, CONNECTIONS_MAX, COPIES_OF_BODY, HEAD_BYTES_MAX, IDLE_MAX, LOGINS_MAX, LOOKUPS_MAX, OPENED_WITHIN,
    QUEUED_FOR_MAX, REFUSALS_MAX, REQUEST_MAX, SCHEMA_CHANGES_MAX, THREADS_MAX, TRANSFERS_MAX, WAITING_READS_MAX,
};
use super::media;
use super::query::Query;
use super::route::{self, Lane, Route};
use super::service::{Request, Service};
use crate::guard::{self, Claims};
use crate::locked;
use crate::memory::Lease;
use crate::outlet::Deadline;
use crate::stream::{open, until};

const SWEPT_EVERY: Duration = Duration::from_secs(10);

struct Server {
    service: Arc<Service>,
    counts: Arc<Counts>,
    bound: IpAddr,
    has_tls: bool,
    connections: Arc<Semaphore>,
    refusals: Arc<Semaphore>,
    logins: Arc<Semaphore>,
    lookups: Arc<Semaphore>,
    schema_changes: Arc<Semaphore>,
    transfers: Arc<Semaphore>,
    waiting_reads: Arc<Semaphore>,
}

pub(super) fn run(port: std::net::TcpListener, service: Service, counts: Arc<Counts>) -> io::Result<()> {
    port.set_nonblocking(true)?;
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().max_blocking_threads(THREADS_MAX).thread_name("http-request").build()?;
    let places = |count| Arc::new(Semaphore::new(count));
    let server = Arc::new(Server {
        bound: port.local_addr()?.ip(),
        has_tls: service.process.tls().is_some(),
        service: Arc::new(service),
        counts,
        connections: places(CONNECTIONS_MAX),
        refusals: places(REFUSALS_MAX),
        logins: places(LOGINS_MAX),
        lookups: places(LOOKUPS_MAX),
        schema_changes: places(SCHEMA_CHANGES_MAX),
        transfers: places(TRANSFERS_MAX),
        waiting_reads: places(WAITING_READS_MAX),
    });
    runtime.block_on(async {
        let port = TcpListener::from_std(port)?;
        let service = Arc::clone(&server.service);
        tokio::spawn(async move {
            loop {
                sleep(SWEPT_EVERY).await;
                service.sweep(Instant::now());
            }
        });
        loop {
            match port.accept().await {
                Ok((socket, peer)) => server.take(socket, peer.ip()),
                // Most likely the process has no descriptor left.
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    })
}

impl Server {
    fn take(self: &Arc<Self>, socket: TcpStream, peer: IpAddr) {
        let (place, refusal, life) = match Arc::clone(&self.connections).try_acquire_owned() {
            Ok(place) => (place, None, IDLE_MAX),
            Err(_) => {
                let Ok(place) = Arc::clone(&self.refusals).try_acquire_owned() else { return };
                let why = format!("This port has {CONNECTIONS_MAX} connections already. Try again in a moment, or on another node.");
                (place, Some(Refusal::new(503, why)), Duration::from_secs(5))
            }
        };
        let presence = refusal.is_none().then(|| self.counts.enter(|counted| &mut counted.connections));
        let server = Arc::clone(self);
        tokio::spawn(async move {
            let deadline: Deadline = Arc::new(Mutex::new(Instant::now() + life));
            until(&deadline, server.converse(socket, peer, refusal, &deadline)).await;
            drop((place, presence));
        });
    }

    async fn converse(&self, socket: TcpStream, peer: IpAddr, refusal: Option<Refusal>, deadline: &Deadline) -> io::Result<()> {
        let (stream, lacks_tls) = open(socket, &*self.service.process, OPENED_WITHIN).await?;
        let refusal = &refusal.or(lacks_tls.then(|| Refusal::new(400, "This port has TLS. Begin its address with https://.")));
        let service = hyper::service::service_fn(|request| async move {
            *locked(deadline) = Instant::now() + REQUEST_MAX;
            let response = self.respond(request, peer, refusal.as_ref()).await;
            *locked(deadline) = Instant::now() + IDLE_MAX;
            Ok::<_, Infallible>(response)
        });
        let mut http = http1::Builder::new();
        // The deadline of the connection limits the wait for headers.
        http.header_read_timeout(None).max_buf_size(HEAD_BYTES_MAX);
        http.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
    }

    /// `refusal` is that of the whole connection.
    async fn respond(&self, request: hyper::Request<Incoming>, peer: IpAddr, refusal: Option<&Refusal>) -> Response<Full<Bytes>> {
        let began = Instant::now();
        let (head, mut body) = request.into_parts();
        let path = head.uri.path();
        let route = route::find(if head.method == Method::HEAD { "GET" } else { head.method.as_str() }, path);
        let api = route.as_ref().map_or("other", Route::name);
        let offered = route::media_types(path);
        let media = media::of_response(header(&head, "accept"), offered);
        let content_type = media.clone().unwrap_or(offered[0]);
        let mut is_read = body.is_end_stream();
        let result = async {
            refusal.cloned().map_or(Ok(()), Err)?;
            self.admit(&head)?;
            // Before the login: serializers probe for newer paths, and expect 404 whoever they are.
            let route = route?;
            let (account, login) = self.user(header(&head, "authorization"), peer).await?;
            let has_body = head.method == Method::POST || head.method == Method::PUT;
            let media = if has_body { media.and(media::of_body(header(&head, "content-type"), offered))? } else { media? };
            let lease = self.service.memory.empty_lease();
            let late = || Refusal::new(408, format!("The body did not arrive within {} s.", BODY_WITHIN.as_secs()));
            let body = timeout(BODY_WITHIN, read(&mut body, &lease)).await.map_err(|_| late())??;
            is_read = true;
            let query = Query::parse(head.uri.query().unwrap_or_default());
            self.work(Request { route, query, media, body, account, login, lease }).await
        };
        let answer = result.await.unwrap_or_else(Answer::from);
        if !is_read && header(&head, "expect").is_empty() {
            // Most clients read no response while they still send.
            let drained = timeout(Duration::from_secs(2), async { while let Some(Ok(_)) = body.frame().await {} });
            is_read = drained.await.is_ok();
        }
        let mut response = self.response(answer, content_type, path);
        if !is_read || refusal.is_some() {
            response.headers_mut().insert("connection", HeaderValue::from_static("close"));
        }
        self.counts.answered(api, response.status().as_u16(), began.elapsed());
        response
    }

    /// Any website can make a browser call this port. Programs send no `Origin`.
    fn admit(&self, head: &Parts) -> Result<(), Refusal> {
        let (options, host) = (&self.service.options, header(head, "host"));
        let knows = |name: &str| {
            // No website has a name without a dot, and containers call each other by such names.
            let is_local_name = !self.bound.is_loopback() && !name.contains('.');
            let is_listed = options.host_names.iter().any(|known| known.eq_ignore_ascii_case(name));
            name.is_empty() || is_local_name || is_listed || self.service.process.has_certificate_for(name)
        };
        // A website that points its name at this host gains nothing if it also needs a login.
        if options.mechanisms.is_none()
            && let Some(name) = guard::unknown_name(host, self.bound, &knows)
        {
            let why = format!("This port is not known as '{}'. If that name is yours, add it to http.host.names.", shown(name));
            return Err(Refusal::new(403, why));
        }
        let claims = Claims {
            is_post: false,
            host,
            origin: header(head, "origin"),
            fetch_site: header(head, "sec-fetch-site"),
            fetch_dest: header(head, "sec-fetch-dest"),
        };
        if guard::is_foreign(claims, self.has_tls) {
            return Err(Refusal::new(403, "Pages of other sites may not use this port: an Origin must match the Host."));
        }
        Ok(())
    }

    /// Without SASL, credentials are ignored: clients are often configured with some for another registry.
    async fn user(&self, authorization: &str, peer: IpAddr) -> Result<(Arc<Account>, Login), Refusal> {
        let Some(mechanisms) = &self.service.options.mechanisms else { return Ok((Arc::clone(&self.service.anonymous), Login::default())) };
        let credentials = Credentials::parse(authorization, mechanisms)?;
        let account = locked(&self.service.accounts).of(authorization, Instant::now());
        if let Some(login) = account.login(Instant::now()) {
            return Ok((account, login));
        }
        let turn = queue_for(&account.turn).await?;
        if let Some(login) = account.login(Instant::now()) {
            return Ok((account, login));
        }
        let place = queue_for(&self.logins).await?;
        let service = Arc::clone(&self.service);
        let check = tokio::task::spawn_blocking(move || {
            let login = service.log_in(&account, credentials, peer);
            drop((turn, place));
            Ok((account, login?))
        });
        check.await.map_err(|_| failed())?
    }

    /// The place and the memory stay taken until the work ends, also if the client leaves.
    async fn work(&self, request: Request) -> Result<Answer, Refusal> {
        if let Some(answer) = self.service.answer_at_once(&request) {
            return Ok(answer);
        }
        let lane = request.route.lane(&request.query);
        let place = match lane {
            Lane::Lookup => queue_for(&self.lookups).await?,
            Lane::SchemaChange => queue_for(&self.schema_changes).await?,
            Lane::Transfer => queue_for(&self.transfers).await?,
            Lane::WaitingRead => Arc::clone(&self.waiting_reads).try_acquire_owned().map_err(|_| {
                Refusal::new(503, format!("{WAITING_READS_MAX} reads are waiting already. Try again, or read without a timeout."))
            })?,
        };
        let presence = (lane == Lane::WaitingRead).then(|| self.counts.enter(|counted| &mut counted.waiting_reads));
        let service = Arc::clone(&self.service);
        let (done, result) = oneshot::channel();
        tokio::task::spawn_blocking(move || {
            let answer = service.answer(&request, &|| done.is_closed());
            drop((place, presence, request));
            // The client may have left.
            let _ = done.send(answer);
        });
        result.await.map_err(|_| failed())?
    }

    fn response(&self, mut answer: Answer, content_type: &'static str, path: &str) -> Response<Full<Bytes>> {
        /// Connections bound the number of such responses. A change that was made must not be reported as refused.
        const ALWAYS_SENT_BYTES: usize = 16 << 10;
        answer.body.shrink_to_fit();
        let lease = self.service.memory.empty_lease();
        if answer.body.len() > ALWAYS_SENT_BYTES && !lease.admit(answer.body.len()) {
            answer = Refusal::no_memory().into();
        }
        let mut response = Response::new(Full::new(Bytes::from_owner(Unsent { body: answer.body, _lease: lease })));
        *response.status_mut() = StatusCode::from_u16(answer.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let headers = response.headers_mut();
        for (name, value) in [("content-type", content_type), ("x-content-type-options", "nosniff"), ("cache-control", "no-store")] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        match answer.status {
            401 => {
                let mechanisms = self.service.options.mechanisms.as_deref().unwrap_or_default();
                let is_for_tokens = mechanisms.iter().all(|name| ["OAUTHBEARER", "GSSAPI"].contains(&name.as_str()));
                let challenge = if is_for_tokens { "Bearer realm=\"coreline\"" } else { "Basic realm=\"coreline\", charset=\"UTF-8\"" };
                headers.insert("www-authenticate", HeaderValue::from_static(challenge));
            }
            405 => headers.extend(HeaderValue::from_str(&route::methods(path)).map(|methods| (hyper::header::ALLOW, methods))),
            429 | 503 => drop(headers.insert("retry-after", HeaderValue::from_static(if answer.status == 429 { "60" } else { "2" }))),
            _ => {}
        }
        response
    }
}

/// A response counts as used memory until the client has taken it.
struct Unsent {
    body: Vec<u8>,
    _lease: Lease,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

/// Empty if it is missing.
fn header<'a>(head: &'a Parts, name: &str) -> &'a str {
    head.headers.get(name).map_or("", |value| str::from_utf8(value.as_bytes()).unwrap_or("?"))
}

async fn queue_for(places: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Refusal> {
    let waited = timeout(QUEUED_FOR_MAX, Arc::clone(places).acquire_owned()).await;
    waited.ok().and_then(Result::ok).ok_or_else(|| Refusal::new(503, "This port is busy with other requests. Try again in a moment."))
}

fn failed() -> Refusal {
    Refusal::new(500, "The server has failed on this request. The broker's log says where.")
}

async fn read(body: &mut Incoming, lease: &Lease) -> Result<Vec<u8>, Refusal> {
    let mut bytes = Vec::new();
    loop {
        if body.size_hint().lower().saturating_add(bytes.len() as u64) > BODY_BYTES_MAX as u64 {
            return Err(Refusal::new(413, format!("A body may have at most {} MiB.", BODY_BYTES_MAX >> 20)));
        }
        if !lease.admit(bytes.len() * COPIES_OF_BODY) {
            return Err(Refusal::no_memory());
        }
        let Some(frame) = body.frame().await else { return Ok(bytes) };
        let frame = frame.map_err(|error| Refusal::new(400, format!("The body is incomplete: {error}.")))?;
        bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
}
