//! The thread of the admin listener: speaks HTTP, and passes each request to shard 0 as a `Call`.
//!
//! Each connection has one request. With TLS the same port still speaks plain HTTP, so that probes need no certificate.

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use coreline_dataplane::limits::{ADMIN_CONNECTIONS_MAX, ADMIN_HEAD_BYTES_MAX, ADMIN_SECONDS};
use coreline_dataplane::metrics::render::Scope;
use coreline_dataplane::tls::TlsContext;
use coreline_http::server::{self, Connection, Handler, Limits, Pending, Request};
use futures_channel::{mpsc, oneshot};
use rustls::ServerConfig;
use socket2::Socket;

use super::guard::Guard;

/// Shard 0's end of the admin listener.
pub struct Calls {
    pub(super) queue: mpsc::Receiver<(Call, oneshot::Sender<Page>)>,
    pub(super) guard: Guard,
}

/// A `GET` or `HEAD` of a known path.
pub(super) struct Call {
    pub(super) path: Path,
    /// That header; empty if it is missing.
    pub(super) authorization: String,
    pub(super) peer: IpAddr,
    pub(super) is_tls: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Path {
    Metrics(Scope),
    Health,
    Ready,
    ClusterHealth,
}

/// Status, content type and body.
pub(super) type Page = (u16, &'static str, String);

/// A page of one line.
pub(super) fn line(status: u16, text: &str) -> Page {
    (status, "text/plain; charset=utf-8", format!("{text}\n"))
}

struct Port {
    /// Never cloned, because each clone would add a place to the queue.
    queue: Mutex<mpsc::Sender<(Call, oneshot::Sender<Page>)>>,
    tls: Option<Arc<TlsContext>>,
}

/// Listens until the process ends. Called by the main thread, which is not pinned.
pub fn listen(socket: Socket, guard: Guard) -> io::Result<Calls> {
    socket.listen(ADMIN_CONNECTIONS_MAX as i32)?;
    let (sender, queue) = mpsc::channel(ADMIN_CONNECTIONS_MAX);
    let port = Arc::new(Port { queue: Mutex::new(sender), tls: guard.tls.clone() });
    let limits = Limits::for_probes(ADMIN_CONNECTIONS_MAX, Duration::from_secs(ADMIN_SECONDS), ADMIN_HEAD_BYTES_MAX);
    std::thread::Builder::new().name("admin".into()).spawn(move || {
        if let Err(error) = server::serve(socket.into(), limits, port) {
            tracing::error!(%error, "the admin listener has stopped");
        }
    })?;
    Ok(Calls { queue, guard })
}

impl Handler for Port {
    fn respond<'a>(&'a self, request: Request, connection: &'a Connection) -> Pending<'a> {
        Box::pin(async move {
            let (status, kind, body) = match route(request.method().as_str(), request.uri().path()) {
                Ok(path) => self.call(path, &request, connection)?.await.ok()?,
                Err(refusal) => refusal,
            };
            let of_status = match status {
                401 => Some(("www-authenticate", "Basic realm=\"coreline\", Bearer")),
                405 => Some(("allow", "GET, HEAD")),
                _ => None,
            };
            Some(server::response(status, [("content-type", kind)].into_iter().chain(of_status), body.into()))
        })
    }

    fn tls(&self) -> Option<Arc<ServerConfig>> {
        self.tls.as_ref().map(|context| context.server())
    }

    fn accept_failed(&self, error: &io::Error) {
        tracing::warn!(%error, "cannot accept admin connections");
    }
}

impl Port {
    /// `None` if shard 0 has ended, or has been stuck for so long that the queue is full.
    fn call(&self, path: Path, request: &Request, connection: &Connection) -> Option<oneshot::Receiver<Page>> {
        let authorization = request.headers().get("authorization").and_then(|value| str::from_utf8(value.as_bytes()).ok());
        let (peer, is_tls) = (connection.peer.to_canonical(), connection.is_tls);
        let call = Call { path, authorization: authorization.unwrap_or_default().to_owned(), peer, is_tls };
        let (reply, page) = oneshot::channel();
        self.queue.lock().unwrap_or_else(PoisonError::into_inner).try_send((call, reply)).ok()?;
        Some(page)
    }
}

fn route(method: &str, path: &str) -> Result<Path, Page> {
    if method != "GET" && method != "HEAD" {
        return Err(line(405, "GET and HEAD only"));
    }
    match path {
        "/metrics" => Ok(Path::Metrics(Scope::Shards)),
        "/metrics/node" => Ok(Path::Metrics(Scope::Node)),
        "/metrics/brief" => Ok(Path::Metrics(Scope::Brief)),
        "/health" => Ok(Path::Health),
        "/ready" => Ok(Path::Ready),
        "/cluster/health" => Ok(Path::ClusterHealth),
        _ => Err(line(404, "not found; available: /metrics, /health, /ready, /cluster/health, /metrics/node, /metrics/brief")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_routed_by_method_and_path() {
        for (method, path, expected) in [
            ("GET", "/metrics", Ok(Path::Metrics(Scope::Shards))),
            ("HEAD", "/ready", Ok(Path::Ready)),
            ("GET", "/health", Ok(Path::Health)),
            ("GET", "/", Err(404)),
            ("GET", "/metricsx", Err(404)),
            ("POST", "/metrics", Err(405)),
        ] {
            assert_eq!(route(method, path).map_err(|(status, ..)| status), expected, "{method} {path}");
        }
    }
}
