//! The API's port: checks headers, finds the user, reads the body, and hands it to a thread that may block.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_http::server::{self, Connection, Handler, Limits, Pending, Response};
use coreline_reports::embed::{Login, Room};
use hyper::Method;
use hyper::body::{Body, Incoming};
use hyper::header::HeaderValue;
use hyper::http::request::Parts;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;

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
use crate::memory::Lease;
use crate::message::{self, Unread, header};
use crate::{guard, locked};

const LIMITS: Limits = Limits {
    connections: CONNECTIONS_MAX,
    life: IDLE_MAX,
    surplus: REFUSALS_MAX,
    surplus_life: Duration::from_secs(5),
    opened_within: OPENED_WITHIN,
    head_within: None,
    head_bytes: HEAD_BYTES_MAX,
    workers: ("http-request", THREADS_MAX),
    sweep_every: Some(Duration::from_secs(10)),
    is_for_probes: false,
};

struct Server {
    service: Arc<Service>,
    counts: Arc<Counts>,
    bound: IpAddr,
    has_tls: bool,
    logins: Arc<Semaphore>,
    lookups: Arc<Semaphore>,
    schema_changes: Arc<Semaphore>,
    transfers: Arc<Semaphore>,
    waiting_reads: Arc<Semaphore>,
}

pub(super) fn run(port: std::net::TcpListener, service: Service, counts: Arc<Counts>) -> io::Result<()> {
    let places = |count| Arc::new(Semaphore::new(count));
    let handler = Arc::new(Server {
        bound: port.local_addr()?.ip(),
        has_tls: service.process.tls().is_some(),
        service: Arc::new(service),
        counts,
        logins: places(LOGINS_MAX),
        lookups: places(LOOKUPS_MAX),
        schema_changes: places(SCHEMA_CHANGES_MAX),
        transfers: places(TRANSFERS_MAX),
        waiting_reads: places(WAITING_READS_MAX),
    });
    server::serve(port, LIMITS, handler)
}

impl Handler for Server {
    fn respond<'a>(&'a self, request: server::Request, connection: &'a Connection) -> Pending<'a> {
        Box::pin(async move {
            connection.deadline.set(REQUEST_MAX);
            let response = self.answer(request, connection).await;
            connection.deadline.set(IDLE_MAX);
            Some(response)
        })
    }

    fn tls(&self) -> Option<Arc<rustls::ServerConfig>> {
        self.service.process.tls()
    }

    fn connected(&self) -> Box<dyn Send> {
        Box::new(self.counts.enter(|counted| &mut counted.connections))
    }

    fn sweep(&self) {
        self.service.sweep(Instant::now());
    }
}

impl Server {
    async fn answer(&self, request: server::Request, connection: &Connection) -> Response {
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
            if connection.is_surplus {
                let why = format!("This port has {CONNECTIONS_MAX} connections already. Try again in a moment, or on another node.");
                return Err(Refusal::new(503, why));
            }
            if connection.lacks_tls {
                return Err(Refusal::new(400, "This port has TLS. Begin its address with https://."));
            }
            self.admit(&head)?;
            // Before the login: serializers probe for newer paths, and expect 404 whoever they are.
            let route = route?;
            let (account, login) = self.user(header(&head, "authorization"), connection.peer).await?;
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
            is_read = message::drain(&mut body, Duration::from_secs(2)).await;
        }
        let mut response = self.response(answer, content_type, path);
        if !is_read || connection.is_surplus || connection.lacks_tls {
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
        if guard::is_foreign(message::claims(head, false), self.has_tls) {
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

    fn response(&self, mut answer: Answer, content_type: &'static str, path: &str) -> Response {
        /// Connections bound the number of such responses. A change that was made must not be reported as refused.
        const ALWAYS_SENT_BYTES: usize = 16 << 10;
        answer.body.shrink_to_fit();
        let lease = self.service.memory.empty_lease();
        if answer.body.len() > ALWAYS_SENT_BYTES && !lease.admit(answer.body.len()) {
            answer = Refusal::no_memory().into();
        }
        let always = [("content-type", content_type), ("x-content-type-options", "nosniff"), ("cache-control", "no-store")];
        let mut response = server::response(answer.status, always, message::leased(answer.body, Some(lease)));
        let headers = response.headers_mut();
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

async fn queue_for(places: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Refusal> {
    let waited = timeout(QUEUED_FOR_MAX, Arc::clone(places).acquire_owned()).await;
    waited.ok().and_then(Result::ok).ok_or_else(|| Refusal::new(503, "This port is busy with other requests. Try again in a moment."))
}

fn failed() -> Refusal {
    Refusal::new(500, "The server has failed on this request. The broker's log says where.")
}

async fn read(body: &mut Incoming, lease: &Lease) -> Result<Vec<u8>, Refusal> {
    message::read(body, BODY_BYTES_MAX, COPIES_OF_BODY, lease).await.map_err(|unread| match unread {
        Unread::TooLarge => Refusal::new(413, format!("A body may have at most {} MiB.", BODY_BYTES_MAX >> 20)),
        Unread::NoMemory => Refusal::no_memory(),
        Unread::Incomplete(error) => Refusal::new(400, format!("The body is incomplete: {error}.")),
    })
}
