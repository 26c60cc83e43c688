//! The admin listener: HTTP/1.1 `GET` and `HEAD` for /metrics and its views, /health, /ready and /cluster/health. It runs on shard 0,
//! which queries the others over the mesh.
//!
//! One request per connection (`Connection: close`). Connections, size of the request head and time per request are limited. Only method,
//! path and the Authorization header are parsed. With TLS the same port still speaks plain HTTP, so that probes need no certificate.

mod guard;
mod share_lags;
mod topics;
mod trends;

use std::cell::{Cell, OnceCell};
use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, Shutdown};
use std::os::fd::OwnedFd;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use coreline_reactor::PollableFd;
use coreline_status::health::limits::Uses;
use coreline_status::health::{Health, Report};
use coreline_status::inspect::Files;
use socket2::{SockRef, Socket};

pub use guard::Guard;
pub use trends::record_trends;

use crate::config::print;
use crate::handler::describe_cluster::hide_topics;
use crate::join::join_all;
use crate::limits;
use crate::metadata::Endpoint;
use crate::metrics::registry::{CLUSTER_HEALTH, OPEN_PORTS};
use crate::metrics::render::{Scope, render};
use crate::metrics::vitals;
use crate::metrics::{ProcessFacts, seconds};
use crate::net::handshake::{self, HandshakeError, Other};
use crate::net::send;
use crate::net::strangers::Stranger;
use crate::net::transport::Transport;
use crate::request::Chunk;
use crate::runtime::task_queue::{self, Queue, Task};
use crate::runtime::{blocking, clock};
use crate::security::gate::Gate;
use crate::shard::Shard;
use crate::shard::health::{disk_silence, facts, hung_node, verdict};
use crate::shard::lifecycle::{Lifecycle, Phase};
use crate::shard::messages::{ShardReply, ShardRequest};
use guard::{Reader, Refusal};

/// The source of the responses.
struct Source {
    lifecycle: Arc<Lifecycle>,
    /// Set once the store is recovered.
    shard: Rc<OnceCell<Weak<Shard>>>,
    guard: Guard,
}

/// Starts listening; serves requests until the task is cancelled.
pub fn start(lifecycle: Arc<Lifecycle>, shard: Rc<OnceCell<Weak<Shard>>>, listener: Socket, guard: Guard) -> io::Result<Task<()>> {
    listener.listen(limits::ADMIN_CONNECTIONS_MAX as i32)?;
    let listener = PollableFd::new(listener);
    Ok(task_queue::spawn(Queue::Background, "admin", accept_loop(Rc::new(Source { lifecycle, shard, guard }), listener)))
}

async fn accept_loop(source: Rc<Source>, listener: PollableFd) {
    let open = Rc::new(Cell::new(0usize));
    loop {
        let (socket, peer) = match SockRef::from(&listener).accept() {
            Ok((socket, peer)) => (socket, peer.as_socket()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if listener.readable().await.is_err() {
                    return;
                }
                continue;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept admin connections");
                clock::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        if open.get() >= limits::ADMIN_CONNECTIONS_MAX || socket.set_nonblocking(true).is_err() {
            continue;
        }
        let Some(peer) = peer else { continue };
        let transport = Transport::plain(OwnedFd::from(socket));
        let (source, open) = (Rc::clone(&source), Rc::clone(&open));
        open.set(open.get() + 1);
        task_queue::spawn(Queue::Background, "admin", async move {
            let answered = answer(&source, transport, peer.ip().to_canonical());
            let deadline = clock::sleep(Duration::from_secs(limits::ADMIN_SECONDS));
            futures_lite::pin!(answered, deadline);
            futures_util::future::select(answered, deadline).await;
            open.set(open.get() - 1);
        })
        .detach();
    }
}

/// Reads one request and answers it.
async fn answer(source: &Source, mut transport: Transport, peer: IpAddr) {
    let mut head = BytesMut::new();
    if let Some(context) = &source.guard.tls {
        match handshake::run(&transport, context, Other::Caller, &Stranger::known()).await {
            Ok(session) => transport = transport.with_tls(session),
            Err(HandshakeError::NotTls(bytes)) => head = bytes,
            Err(error) => return tracing::debug!(%peer, %error, "no TLS connection on the admin listener"),
        }
    }
    let request = loop {
        if let Some(request) = parse(&head) {
            break request;
        }
        head.reserve(1024);
        match transport.receive(&mut head, 1024) {
            Ok(0) => return,
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if transport.readable().await.is_err() {
                    return;
                }
            }
            Err(_) => return,
        }
    };
    let (status, kind, body) = match request {
        Request::Get { path: path @ (Path::Metrics(_) | Path::ClusterHealth), .. } => match source.shard.get().and_then(Weak::upgrade) {
            Some(shard) => match source.guard.check(&shard, &head, peer, transport.is_tls()).await {
                Ok(reader) => match path {
                    Path::Metrics(scope) => (Status::Ok, TEXT_METRICS, metrics(&shard, scope, &reader).await),
                    _ => cluster_health(&shard, &reader).await,
                },
                Err(Refusal::NeedsTls) => (Status::Forbidden, TEXT, "/metrics needs https\n".to_string()),
                Err(Refusal::Unknown) => (Status::Unauthorized, TEXT, "/metrics needs the token, or a user and password\n".to_string()),
                Err(Refusal::NotAllowed) => (Status::Forbidden, TEXT, "this user may not describe the cluster\n".to_string()),
            },
            None => (Status::Unavailable, TEXT, "starting\n".to_string()),
        },
        Request::Get { path: Path::Health, .. } => match health(source).await {
            Ok(()) => (Status::Ok, TEXT, "ok\n".to_string()),
            Err(reason) => (Status::Unavailable, TEXT, format!("{reason}\n")),
        },
        Request::Get { path: Path::Ready, .. } => match source.lifecycle.phase() {
            Phase::Serving => match not_ready(source) {
                None => (Status::Ok, TEXT, "ready\n".to_string()),
                Some(reason) => (Status::Unavailable, TEXT, format!("{reason}\n")),
            },
            phase if phase < Phase::Serving => (Status::Unavailable, TEXT, "starting\n".to_string()),
            _ => (Status::Unavailable, TEXT, "stopping\n".to_string()),
        },
        Request::Get { path: Path::Other, .. } => (
            Status::NotFound,
            TEXT,
            "not found; available: /metrics, /health, /ready, /cluster/health, /metrics/node, /metrics/brief\n".to_string(),
        ),
        Request::OtherMethod => (Status::MethodNotAllowed, TEXT, "GET and HEAD only\n".to_string()),
        Request::Malformed => (Status::BadRequest, TEXT, "not an HTTP request\n".to_string()),
        Request::TooLarge => (Status::TooLarge, TEXT, "request head too large\n".to_string()),
    };
    let with_body = !matches!(request, Request::Get { head_only: true, .. });
    let mut parts = VecDeque::from([Chunk::Bytes(Bytes::from(response_head(status, kind, body.len())))]);
    if with_body {
        parts.push_back(Chunk::Bytes(Bytes::from(body)));
    }
    // The client went away: nobody to tell.
    let _ = send::send_all(&transport, &mut parts, |_| {}).await;
    transport.shutdown(Shutdown::Write);
}

fn not_ready(source: &Source) -> Option<String> {
    let shard = source.shard.get()?.upgrade()?;
    hung_node(&shard).or_else(|| shard.quorum.as_ref()?.not_ready()).or_else(|| without_own_address(&shard))
}

/// Containers from one image begin like this. Clients would reach only one of the nodes.
fn without_own_address(shard: &Shard) -> Option<String> {
    let (image, id) = (shard.image(), shard.node_id());
    let own = &image.broker(id)?.endpoints;
    let is_in = |others: &[Endpoint], one: &Endpoint| others.iter().any(|other| other.host == one.host && other.port == one.port);
    let mut live = image.brokers().filter(|other| other.id != id && !other.fenced);
    let twin = live.find(|other| !own.is_empty() && own.iter().all(|one| is_in(&other.endpoints, one)))?;
    Some(format!("node {} advertises the same address: give each node its own in advertised.listeners", twin.id))
}

/// The verdict on the cluster, and this node's use of its limits. A node that is starting or stopping does not know.
async fn judged<T: Send + 'static>(shard: &Shard, gate: Option<Gate<'_>>, render: fn(Health) -> T) -> (T, Uses) {
    if shard.lifecycle.phase() != Phase::Serving {
        return (render(Health::default()), Uses::default());
    }
    let mut facts = facts(shard, "").await;
    if let Some(gate) = gate {
        hide_topics(&gate, &mut facts).await;
    }
    let uses = if let Some(Report::Given(own)) = facts.reports.get(&shard.node_id().get()) { own.limits.clone() } else { Uses::default() };
    (verdict(facts, render).await, uses)
}

/// What `coreline cluster health --json` prints. A stranger gets only the verdict, as in the metrics.
async fn cluster_health(shard: &Shard, reader: &Reader) -> (Status, &'static str, String) {
    let respond = |health: Health| {
        let json = serde_json::to_string(&health).expect("it has only texts and numbers");
        (if health.healthy { Status::Ok } else { Status::Unavailable }, "application/json", json + "\n")
    };
    let (status, kind, body) = judged(shard, reader.gate(shard), respond).await.0;
    let verdict_alone = || format!("{}\n", serde_json::json!({ "healthy": matches!(status, Status::Ok) }));
    (status, kind, if matches!(reader, Reader::Stranger) { verdict_alone() } else { body })
}

/// The metrics of all shards in Prometheus format, followed by those of topics, groups and clients.
async fn metrics(shard: &Rc<Shard>, scope: Scope, reader: &Reader) -> String {
    // All at once, because a busy shard with many partitions answers only after many turns.
    let asked = shard.mesh.shards().map(|id| async move {
        if id == shard.id {
            return Some(shard.snapshot_in_turns().await);
        }
        match within_seconds(2, shard.mesh.call(id, ShardRequest::Metrics)).await {
            Some(Ok(ShardReply::Metrics(snapshot))) => Some(*snapshot),
            _ => None,
        }
    });
    let mut snapshots: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
    if scope != Scope::Shards && snapshots.len() < shard.count.into() {
        // A partial sum would look like a counter reset.
        snapshots.clear();
    }
    // This takes a millisecond or two for each shard.
    let snapshots = Arc::new(snapshots);
    let mut text = blocking::compute_soon(move || render(&snapshots, &ProcessFacts::read(), scope)).await;
    vitals::append(&mut text, &signs(shard));
    OPEN_PORTS.append_head(&mut text);
    text += &format!("{} {}\n", OPEN_PORTS.name, shard.config.open_ports().len());
    super::console::append_http_metrics(&mut text);
    let mut certificates = String::new();
    shard.net.certificates().append_metrics(&mut certificates);
    text += &seconds::with_twins(&certificates, scope == Scope::Shards);
    let (sees, has_names) = (reader.sight(shard), !matches!(reader, Reader::Stranger));
    let named = async {
        if has_names {
            topics::append(&mut text, shard, scope, &sees).await;
        }
    };
    let ((), (found, uses)) = futures_lite::future::zip(named, judged(shard, None, |health| health.state())).await;
    crate::metrics::limits::append(&mut text, &uses);
    CLUSTER_HEALTH.append_head(&mut text);
    for state in Health::STATES {
        text += &format!("{}{{state=\"{}\"}} {}\n", CLUSTER_HEALTH.name, state.replace(' ', "_"), u8::from(state == found));
    }
    if scope != Scope::Brief && has_names {
        crate::telemetry::render::append(&mut text, &shard.telemetry, crate::time::monotonic_us() / 1000, &sees);
    }
    text
}

fn signs(shard: &Shard) -> vitals::Signs {
    let (image, stuck) = (shard.image(), shard.lifecycle.vitals.stuck());
    vitals::Signs {
        // A stuck shard does not collect the answers of a disk that works.
        disk_silent: if stuck.is_some() { Duration::ZERO } else { disk_silence(Duration::from_secs(1)) },
        shard_stuck: stuck.map_or(Duration::ZERO, |(_, time)| time),
        uncommitted: shard.quorum.as_ref().map_or(Duration::ZERO, |quorum| quorum.uncommitted_for()),
        on_probation: image.brokers().filter(|node| image.probation(node.id).is_some()).count(),
        is_drained: image.is_drained(shard.node_id()),
        shards: shard.count.into(),
        links: shard.quorum.as_ref().map_or_else(Vec::new, |quorum| quorum.links()),
    }
}

/// What only the running broker can add to a debug bundle.
pub(super) async fn inspect(shard: Rc<Shard>) -> Files {
    Files::from([
        ("metrics.txt".into(), metrics(&shard, Scope::Shards, &Reader::Trusted).await),
        (super::bundle::SETTINGS.into(), print::toml(&shard.config)),
        ("broker.log".into(), super::logging::recent()),
    ])
}

/// Checks that the disk answers, and every shard within two seconds. Before the mesh is connected, a running shard 0 is enough.
async fn health(source: &Source) -> Result<(), String> {
    let Some(shard) = source.shard.get().and_then(Weak::upgrade).filter(|_| source.lifecycle.phase() >= Phase::Meshed) else {
        return Ok(());
    };
    for id in shard.mesh.shards().filter(|id| *id != shard.id) {
        match within_seconds(2, shard.mesh.call(id, ShardRequest::Ping)).await {
            Some(Ok(ShardReply::Pong)) => {}
            _ => return Err(format!("shard {id} does not respond")),
        }
    }
    hung_node(&shard).map_or(Ok(()), Err)
}

async fn within_seconds<T>(seconds: u64, future: impl Future<Output = T>) -> Option<T> {
    let deadline = clock::sleep(Duration::from_secs(seconds));
    futures_lite::pin!(future, deadline);
    match futures_util::future::select(future, deadline).await {
        futures_util::future::Either::Left((out, _)) => Some(out),
        futures_util::future::Either::Right(_) => None,
    }
}

const TEXT: &str = "text/plain; charset=utf-8";
const TEXT_METRICS: &str = crate::metrics::render::CONTENT_TYPE;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Path {
    Metrics(Scope),
    Health,
    Ready,
    ClusterHealth,
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    Get { path: Path, head_only: bool },
    OtherMethod,
    Malformed,
    TooLarge,
}

/// Parses a request head once it is complete (ends with an empty line) or known to be invalid.
fn parse(head: &[u8]) -> Option<Request> {
    let complete = head.windows(4).any(|w| w == b"\r\n\r\n") || head.windows(2).any(|w| w == b"\n\n");
    if !complete {
        return (head.len() >= limits::ADMIN_HEAD_BYTES_MAX).then_some(Request::TooLarge);
    }
    let mut headers = vec![httparse::EMPTY_HEADER; head.iter().filter(|b| **b == b'\n').count()];
    let mut request = httparse::Request::new(&mut headers);
    let parsed = httparse::ParserConfig::default().ignore_invalid_headers_in_requests(true).parse_request(&mut request, head);
    let (Ok(_), Some(method), Some(target)) = (parsed, request.method.map(str::as_bytes), request.path.map(str::as_bytes)) else {
        return Some(Request::Malformed);
    };
    let head_only = match method {
        b"GET" => false,
        b"HEAD" => true,
        _ => return Some(Request::OtherMethod),
    };
    let path = match target.split(|b| *b == b'?').next().unwrap_or_default() {
        b"/metrics" => Path::Metrics(Scope::Shards),
        b"/metrics/node" => Path::Metrics(Scope::Node),
        b"/metrics/brief" => Path::Metrics(Scope::Brief),
        b"/health" => Path::Health,
        b"/ready" => Path::Ready,
        b"/cluster/health" => Path::ClusterHealth,
        _ => Path::Other,
    };
    Some(Request::Get { path, head_only })
}

#[derive(Debug, Clone, Copy)]
enum Status {
    Ok,
    BadRequest,
    Unauthorized,
    Forbidden,
    NotFound,
    MethodNotAllowed,
    TooLarge,
    Unavailable,
}

fn response_head(status: Status, kind: &str, body_bytes: usize) -> String {
    let line = match status {
        Status::Ok => "200 OK",
        Status::BadRequest => "400 Bad Request",
        Status::Unauthorized => "401 Unauthorized\r\nWWW-Authenticate: Basic realm=\"coreline\", Bearer",
        Status::Forbidden => "403 Forbidden",
        Status::NotFound => "404 Not Found",
        Status::MethodNotAllowed => "405 Method Not Allowed\r\nAllow: GET, HEAD",
        Status::TooLarge => "431 Request Header Fields Too Large",
        Status::Unavailable => "503 Service Unavailable",
    };
    format!("HTTP/1.1 {line}\r\nContent-Type: {kind}\r\nContent-Length: {body_bytes}\r\nConnection: close\r\n\r\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_read_by_method_and_path() {
        let get = |path| Some(Request::Get { path, head_only: false });
        for (head, expected) in [
            (&b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n"[..], get(Path::Metrics(Scope::Shards))),
            (b"GET /metrics?x=1 HTTP/1.0\r\n\r\n", get(Path::Metrics(Scope::Shards))),
            (b"HEAD /ready HTTP/1.1\r\n\r\n", Some(Request::Get { path: Path::Ready, head_only: true })),
            (b"GET /health HTTP/1.1\n\n", get(Path::Health)),
            (b"GET / HTTP/1.1\r\n\r\n", get(Path::Other)),
            (b"GET /metricsx HTTP/1.1\r\n\r\n", get(Path::Other)),
            (b"POST /metrics HTTP/1.1\r\n\r\n", Some(Request::OtherMethod)),
            (b"GET /metrics\r\n\r\n", Some(Request::Malformed)),
            (b"GET /metrics SMTP/1.1\r\n\r\n", Some(Request::Malformed)),
            (b"\x00\x00\x00\x10\r\n\r\n", Some(Request::Malformed)),
            (b"", None),
            (b"GET /metrics HTTP/1.1\r\n", None),
        ] {
            assert_eq!(parse(head), expected, "{}", String::from_utf8_lossy(head));
        }
        assert_eq!(parse(&vec![b'a'; limits::ADMIN_HEAD_BYTES_MAX - 1]), None);
        assert_eq!(parse(&vec![b'a'; limits::ADMIN_HEAD_BYTES_MAX]), Some(Request::TooLarge));
    }
}
