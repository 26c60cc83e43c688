//! A shard's listeners and connections: accepting, limits, closing idle connections, draining.
//!
//! Each shard listens on the same addresses (`SO_REUSEPORT`); the kernel spreads connections over them. One accept task per listener waits
//! for readiness and accepts without blocking. At `max.connections` a new connection waits until another one ends, as in Kafka.

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use coreline_auth::certificate::Certificate;
use coreline_health::health::limits::Uses;
use coreline_reactor::PollableFd;
use coreline_storage::io::{aligned, descriptors};
use coreline_wire::TopicId;
use futures_util::future::LocalBoxFuture;
use socket2::{Domain, SockAddr, SockRef, Socket, Type};

use super::connection::{self, Connection};
use super::handshake::{self, HandshakeError, Other};
use super::quota::{AcceptRate, ConnectionLimits, ConnectionPermit, ConnectionQuota};
pub use super::request_memory::{HeldMemory, RequestMemory};
use super::strangers::{NoPlace, Stranger};
use super::transport::Transport;
use crate::config::{Config, Protocol, Settings};
use crate::error::Fatal;
use crate::limits;
use crate::metrics::clients::ShardClients;
use crate::metrics::{Counter, Gauge, ShardMetrics};
use crate::request::{ConnectionState, Principal, affinity};
use crate::runtime::credits::WakerCell;
use crate::runtime::task_queue::{self, Queue, Task};
use crate::runtime::{ShardId, busy, clock, simulation};
use crate::security::audit;
use crate::shard::lifecycle::{Lifecycle, Phase};
use crate::shard::node::limit_uses;
use crate::shard::{Connections, Shard};
use crate::time::{self, monotonic_us};
use crate::tls::{Certificates, TlsContext};

/// The network side of one shard.
pub struct Net {
    /// Largest request frame in bytes.
    pub request_bytes_max: usize,
    /// Idle time in milliseconds after which a connection is closed.
    pub idle_ms: i64,
    /// Open connections by number.
    pub connections: RefCell<BTreeMap<u64, Rc<Connection>>>,
    /// Memory of requests in flight.
    pub memory: RequestMemory,
    /// The shard's metrics.
    pub metrics: Rc<ShardMetrics>,
    /// The keys and certificates of the process; not in a simulation.
    pub certificates: OnceCell<Arc<Certificates>>,
    /// Tells the sweep when to close the connections of all clients.
    pub lifecycle: OnceCell<Arc<Lifecycle>>,
    /// Woken when a connection has ended.
    pub(crate) ended: WakerCell,
    /// So many of the connections that have moved here are to go back before the next sweep.
    pub(super) surplus: Cell<usize>,
    #[allow(clippy::vec_box, reason = "an entry is large, and is not copied when a request takes it")]
    pub(super) spare_entries: RefCell<Vec<Box<super::connection::producing::Entry>>>,
    pub(super) ring_sends: Rc<super::connection::ring_sends::RingSends>,
    pub(super) clients: super::clients::Clients,
    shard: OnceCell<Weak<Shard>>,
    quota: Arc<ConnectionQuota>,
}

impl Net {
    /// Creates the network side without connections.
    pub fn new(config: &Config, metrics: Rc<ShardMetrics>, quota: Arc<ConnectionQuota>) -> Rc<Self> {
        Rc::new(Net {
            request_bytes_max: usize::try_from(config.socket_request_max_bytes).unwrap_or(0),
            idle_ms: config.idle_ms(),
            connections: RefCell::default(),
            memory: RequestMemory::new(usize::try_from(config.request_memory_bytes).unwrap_or(usize::MAX)),
            metrics,
            certificates: OnceCell::new(),
            spare_entries: RefCell::default(),
            ring_sends: Rc::default(),
            lifecycle: OnceCell::new(),
            ended: WakerCell::default(),
            surplus: Cell::new(0),
            clients: super::clients::Clients::new(),
            shard: OnceCell::new(),
            quota,
        })
    }

    pub(super) fn shard(&self) -> Option<Rc<Shard>> {
        self.shard.get()?.upgrade()
    }

    /// Whether a failed handshake or login from this address is to be logged: one a minute is.
    pub(crate) fn may_log(&self, address: IpAddr) -> bool {
        self.quota.strangers.may_log(address, time::now())
    }

    /// Waits for a place among the strangers. Meanwhile further connections stay in the listener's backlog.
    async fn stranger(&self, address: IpAddr) -> Result<Stranger, String> {
        loop {
            match self.quota.strangers.enter(address, self.quota.stranger_limits(address), time::now()) {
                Ok(stranger) => return Ok(stranger),
                Err(NoPlace::Full) => clock::sleep(Duration::from_millis(5)).await,
                Err(NoPlace::OfAddress(count)) => {
                    let advice = "name it in max.connections.per.ip.overrides if it is a proxy";
                    return Err(format!("this address has {count} connections that are not authenticated yet; {advice}"));
                }
            }
        }
    }

    /// Closes connections that have been idle or stuck for too long, once a second.
    pub async fn sweep(self: Rc<Self>, shard: ShardId) {
        // A sweep also wakes a reader that waits for too many bytes, which would hide that fault from its test.
        if cfg!(debug_assertions) && std::env::var_os("CORELINE_NO_SWEEP").is_some() {
            return;
        }
        let (mut waits, mut warnings) = (aligned::waits_for_readers(), limit_uses::Warnings::default());
        let mut seen_while_cut_off = Vec::new();
        for round in 1_u64.. {
            let (began, (worked, without_cpu)) = (time::now(), busy::totals());
            let copied = || self.metrics.counter(Counter::ReplicaBytesSent) + self.metrics.counter(Counter::ReplicaBytesReceived);
            let copied_before = copied();
            clock::sleep(Duration::from_secs(1)).await;
            if let Some(shard) = self.shard.get().and_then(Weak::upgrade) {
                // Here, because a timer of their own would wake an idle shard once more.
                shard.partitions.sweep_watches();
                shard.lifecycle.vitals.note_copied((copied() - copied_before) * u64::from(shard.count), Duration::from_secs(1));
                let worked = (busy::totals().0 - worked).saturating_sub(busy::totals().1 - without_cpu);
                let average = self.quota.connections() / usize::from(shard.count);
                self.surplus.set(affinity::surplus(self.connections.borrow().len(), average, worked, time::now() - began));
                if round.is_multiple_of(SWEEPS_PER_WARNING) {
                    warnings.renew(&shard).await;
                }
            }
            if self.lifecycle.get().is_some_and(|lifecycle| lifecycle.are_clients_shut_out()) {
                self.shut_out_clients();
            }
            if round.is_multiple_of(SWEEPS_WHILE_CUT_OFF) {
                self.send_clients_on(&mut seen_while_cut_off);
            }
            let now = time::now();
            let all: Vec<_> = self.connections.borrow().values().cloned().collect();
            // The nodes of all simulations share that count.
            let producers_wait = std::mem::replace(&mut waits, aligned::waits_for_readers()) != waits && !simulation::is_running();
            let are_responses_full = self.shard.get().and_then(Weak::upgrade).is_some_and(|shard| shard.unread_responses.is_full());
            for some in all.chunks(SWEPT_PER_TURN) {
                some.iter().filter(|_| are_responses_full).for_each(|connection| connection.take_back_long_responses(now));
                some.iter().filter(|_| producers_wait).for_each(|connection| connection.take_back_responses(now));
                some.iter().for_each(|connection| connection.sweep(now, self.idle_ms));
                some.iter().for_each(|connection| connection.sweep_reader(&self.metrics));
                some.iter().for_each(|connection| self.log_refusal(connection.state()));
                task_queue::reactor_turn().await;
            }
            self.close_most_idle(shard, all);
            self.sweep_clients().await;
        }
    }

    /// Closes the connections of all clients but the local operator.
    pub fn shut_out_clients(&self) {
        self.connections.borrow().range(..super::operator::FIRST_ID).for_each(|(_, connection)| connection.shut_out());
    }

    /// On a node that reaches no other: ends the connections that the last call has `seen` after their answers, so that their
    /// clients try another node. New ones are served for a while, because this node cannot tell whether it is the last one that runs.
    fn send_clients_on(&self, seen: &mut Vec<u64>) {
        let (connections, old) = (self.connections.borrow(), std::mem::take(seen));
        if self.lifecycle.get().is_some_and(|lifecycle| lifecycle.vitals.is_cut_off()) {
            old.iter().filter_map(|id| connections.get(id)).for_each(|connection| connection.drain());
            seen.extend(connections.range(..super::operator::FIRST_ID).map(|(id, _)| *id));
        }
    }

    /// Closes connections above a lowered `max.connections`.
    fn close_most_idle(&self, shard: ShardId, mut all: Vec<Rc<Connection>>) {
        if !self.quota.is_too_many(shard, all.iter().map(|connection| connection.active_at()).min()) {
            return;
        }
        all.sort_by_key(|connection| connection.active_at());
        let mut all = all.iter().take(SWEPT_PER_TURN).peekable();
        while self.quota.is_too_many(shard, all.peek().map(|connection| connection.active_at()))
            && let Some(connection) = all.next()
        {
            connection.make_room();
        }
    }

    /// Stops reading on every connection and waits up to `at_most` until all requests in flight are answered.
    pub async fn drain(&self, at_most: Duration) {
        let all: Vec<_> = self.connections.borrow().values().cloned().collect();
        for connection in all {
            connection.drain();
        }
        let done = self.ended.wait_until(|| self.connections.borrow().is_empty());
        let deadline = clock::sleep(at_most);
        futures_lite::pin!(done, deadline);
        if let futures_util::future::Either::Right(_) = futures_util::future::select(done, deadline).await {
            tracing::warn!(connections = self.connections.borrow().len(), "requests were still in flight at the end of the drain time");
        }
    }
}

impl Connections for Net {
    fn attach(&self, shard: Weak<Shard>) {
        let _ = self.shard.set(shard);
    }

    fn adopt(self: Rc<Self>, shard: Rc<Shard>, connection: Box<dyn Any + Send>) {
        connection::moving::arrive(shard, self, connection);
    }

    fn set_limits(&self, settings: &Settings) {
        self.quota.set_limits(ConnectionLimits::from_settings(settings));
    }

    fn certificates(&self) -> Arc<Certificates> {
        self.certificates.get().cloned().unwrap_or_default()
    }

    fn note_uses(&self, uses: &mut Uses) {
        self.quota.note_uses(uses);
    }

    fn clients(self: Rc<Self>, topic: Option<TopicId>) -> LocalBoxFuture<'static, ShardClients> {
        Box::pin(async move { self.client_rows(topic).await })
    }

    fn observe(&self) {
        let connections = self.connections.borrow();
        let in_flight: usize = connections.values().map(|connection| connection.in_flight()).sum();
        self.metrics.set(Gauge::Connections, connections.len() as i64);
        self.metrics.set(Gauge::RequestsInFlight, in_flight as i64);
        self.metrics.set(Gauge::RequestBytes, self.memory.used() as i64);
        let unread_bytes = self.shard.get().and_then(Weak::upgrade).map_or(0, |shard| shard.unread_responses.unread_bytes());
        self.metrics.set(Gauge::UnreadResponseBytes, unread_bytes as i64);
    }
}

/// Sweeps between two looks at the limits, for the log.
const SWEEPS_PER_WARNING: u64 = 10;
/// A node that reaches no other keeps a connection for at least so many sweeps, which is longer than a verdict of health takes.
const SWEEPS_WHILE_CUT_OFF: u64 = 4;
/// Connections that the sweep checks before it yields to other tasks.
const SWEPT_PER_TURN: usize = 512;

/// Binds one socket per shard to the same address, without listening yet. Port 0 selects a free port, the same for all shards.
pub fn bind(address: SocketAddr, shards: u16, setting: &str) -> Result<(Vec<Socket>, SocketAddr), Fatal> {
    let fail = |error: io::Error| match error.kind() {
        io::ErrorKind::AddrInUse => {
            Fatal::new(format!("{setting} {address} is in use by another process: stop that process or choose another address"))
        }
        io::ErrorKind::AddrNotAvailable => {
            Fatal::new(format!("{setting} {address} is not an address of this host: choose one that is, or 0.0.0.0 for all"))
        }
        io::ErrorKind::PermissionDenied => {
            Fatal::new(format!("{setting} {address} may not be used by this user: choose a port above 1023"))
        }
        _ => Fatal::new(format!("{setting} {address} cannot be used: {error}")),
    };
    let open = |address: SocketAddr, shared: bool| -> io::Result<Socket> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking().cloexec(), Some(socket2::Protocol::TCP))?;
        socket.set_reuse_address(true)?;
        socket.set_reuse_port(shared)?;
        socket.bind(&address.into())?;
        Ok(socket)
    };
    if shards > 1 {
        // With SO_REUSEPORT a second broker of the same user could bind the same port unnoticed, so try without it first. The kernel
        // refuses that if any other socket listens on the port. This socket must never listen itself: clients that connect to it would be
        // disconnected.
        once_released(|| open(address, false)).map_err(fail)?;
    }
    let first = once_released(|| open(address, shards > 1)).map_err(fail)?;
    let bound = first.local_addr().ok().and_then(|a| a.as_socket()).unwrap_or(address);
    let mut listeners = vec![first];
    for _ in 1..shards {
        listeners.push(open(bound, true).map_err(fail)?);
    }
    Ok((listeners, bound))
}

/// Retries for a moment while the address is in use. The kernel frees an io_uring only after its process has ended, and until then the ring
/// keeps the polled listener open (measured: 4 to 13 ms after kill -9). Otherwise a broker that restarts at once would find its own port
/// taken.
pub(super) fn once_released<T>(mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let deadline = time::now() + limits::ADDRESS_RELEASE;
    loop {
        match attempt() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && time::now() < deadline => {
                #[allow(clippy::disallowed_methods, reason = "no shard runs yet")]
                std::thread::sleep(Duration::from_millis(1));
            }
            done => return done,
        }
    }
}

/// One shard's socket of a listener.
#[derive(Debug)]
pub struct BoundListener {
    /// What the shards share of the listener.
    pub entrance: Entrance,
    /// The bound socket; it must be listening before it is passed to [`start`].
    pub socket: Socket,
}

/// What a listener does with its connections.
#[derive(Clone, Debug)]
pub struct Entrance {
    /// The listener's name.
    pub name: Arc<str>,
    /// Its protocol.
    pub protocol: Protocol,
    /// Set if that has TLS.
    pub tls: Option<Arc<TlsContext>>,
}

/// Accepts on each listener until its task is cancelled. Earlier connections wait in the backlogs.
pub fn start(shard: &Rc<Shard>, net: &Rc<Net>, listeners: Vec<BoundListener>, per_second: u32) -> Vec<Task<()>> {
    let acceptor = Rc::new(Acceptor {
        shard: Rc::clone(shard),
        net: Rc::clone(net),
        rate: RefCell::new(AcceptRate::new(per_second, time::now())),
        last_id: Cell::new(u64::from(shard.id.0) << 48),
        full_notice: Default::default(),
    });
    let accept_on = |listener: BoundListener| {
        let socket = PollableFd::new(listener.socket);
        task_queue::spawn(Queue::Net, "accept", accept_loop(Rc::clone(&acceptor), listener.entrance, socket))
    };
    listeners.into_iter().map(accept_on).collect()
}

/// State shared by the accept tasks of a shard.
struct Acceptor {
    shard: Rc<Shard>,
    net: Rc<Net>,
    rate: RefCell<AcceptRate>,
    last_id: Cell<u64>,
    full_notice: time::LogLimit,
}

impl Acceptor {
    fn next_id(&self) -> u64 {
        self.last_id.set(self.last_id.get() + 1);
        self.last_id.get()
    }
}

async fn accept_loop(acceptor: Rc<Acceptor>, listener: Entrance, socket: PollableFd) {
    let Acceptor { shard, net, .. } = &*acceptor;
    loop {
        let taken = acceptor.rate.borrow_mut().take(time::now());
        if let Err(wait) = taken {
            // Further connections wait in the backlog.
            clock::sleep(wait).await;
            continue;
        }
        match next_connection(&socket).await {
            Ok(_) if shard.lifecycle.are_clients_shut_out() => net.metrics.inc(Counter::ConnectionsRefused),
            Ok((socket, address)) => {
                let wait = net.quota.creation_wait(monotonic_us() / 1000);
                if !wait.is_zero() {
                    clock::sleep(wait).await;
                }
                let permit = match net.quota.free_permit() {
                    Some(permit) => permit,
                    None => {
                        if acceptor.full_notice.is_due(Duration::from_secs(60)) {
                            let connections = net.quota.connections();
                            tracing::warn!(connections, "max.connections is reached: new connections wait until others end");
                        }
                        net.quota.permit().await
                    }
                };
                // A socket for both families shows a client of IPv4 as `::ffff:a.b.c.d`.
                let peer = address.as_socket().map(|peer| SocketAddr::new(peer.ip().to_canonical(), peer.port()));
                if let Err(error) = admit(&acceptor, &listener, socket, peer, permit).await {
                    net.metrics.inc(Counter::ConnectionsRefused);
                    if peer.is_some_and(|peer| net.may_log(peer.ip())) {
                        tracing::warn!(?peer, %error, "refused a connection");
                    }
                }
            }
            Err(error) => {
                // Out of descriptors or memory. The connection stays in the backlog; retry when others may have closed.
                tracing::warn!(shard = shard.id.0, %error, "cannot accept connections");
                clock::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Waits for the next connection of a listening socket.
pub(crate) async fn next_connection(listener: &PollableFd) -> io::Result<(Socket, SockAddr)> {
    loop {
        match SockRef::from(listener).accept() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => listener.readable().await?,
            Err(error) if matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::ConnectionAborted) => {}
            accepted => return accepted,
        }
    }
}

/// Keeps a socket open for `ms` milliseconds without reading it, then closes it, so that a client above its quota does not reconnect at
/// once (KIP-612).
fn hold(shard: &Rc<Shard>, socket: Socket, ms: u64) {
    // Too many are held already: close this one at once.
    if shard.metrics.gauge(Gauge::HeldConnections) >= limits::HELD_CONNECTIONS_MAX {
        return;
    }
    let held = shard.metrics.held(Gauge::HeldConnections);
    let wait = async move {
        clock::sleep(Duration::from_millis(ms)).await;
        drop((socket, held));
    };
    task_queue::spawn(Queue::Background, "accept", wait).detach();
}

/// Starts the connection's task. If the connection is refused, its socket is closed.
async fn admit(
    acceptor: &Acceptor,
    listener: &Entrance,
    socket: Socket,
    peer: Option<SocketAddr>,
    permit: ConnectionPermit,
) -> Result<(), String> {
    let Acceptor { shard, net, .. } = acceptor;
    let peer = peer.ok_or("not an internet address")?;
    if net.quota.exceeds_files() || descriptors::is_reserved(&socket) {
        return Err("the process has hardly any file descriptors left: raise the limit (`ulimit -n`) or lower max.connections".to_string());
    }
    if let Err(ms) = shard.quotas.connected(peer.ip()) {
        hold(shard, socket, ms);
        return Ok(());
    }
    let permit = permit.of(peer.ip()).map_err(|refusal| refusal.to_string())?;
    // `accept` sets close-on-exec.
    let prepare = || socket.set_nonblocking(true).and_then(|()| socket.set_tcp_nodelay(true)).and_then(|()| socket.set_keepalive(true));
    prepare().map_err(|error| error.to_string())?;
    let stranger = if listener.protocol == Protocol::Plaintext { Stranger::known() } else { net.stranger(peer.ip()).await? };
    let (shard, net, listener, id) = (Rc::clone(shard), Rc::clone(net), listener.clone(), acceptor.next_id());
    let serve = async move {
        let plain = Transport::plain(OwnedFd::from(socket));
        let entered = match &listener.tls {
            // Boxed, so that connections without TLS do not carry its state.
            Some(context) => Box::pin(secure(&net, plain, context, peer, &stranger)).await,
            None => Some((plain, Principal::ANONYMOUS, None)),
        };
        // A drain that began during the handshake does not know this connection.
        let Some((transport, principal, ends_ms)) = entered.filter(|_| listener.tls.is_none() || shard.lifecycle.phase() < Phase::Draining)
        else {
            return;
        };
        if !listener.protocol.is_sasl() {
            stranger.admit();
        }
        let mut state = ConnectionState::new(id, peer, listener.name, listener.protocol, principal);
        state.copies_files = !transport.has_sendfile();
        state.login_ends_ms.set(ends_ms);
        connection::serve(shard, net, transport, state, permit, stranger).await;
    };
    task_queue::spawn(Queue::Net, "receive", serve).detach();
    Ok(())
}

/// Runs the TLS handshake of a client, and finds out who it is and until when, if its certificate says so.
async fn secure(
    net: &Net,
    plain: Transport,
    context: &TlsContext,
    peer: SocketAddr,
    stranger: &Stranger,
) -> Option<(Transport, Principal, Option<i64>)> {
    let reason = match handshake::run(&plain, context, Other::Client, stranger).await {
        Ok(session) => match session.certificate().map_or(Ok(None), |certificate| context.user(certificate)) {
            Ok(user) => {
                net.metrics.inc(Counter::TlsHandshakes);
                let log =
                    |principal: &Principal| audit::login(audit::Who { principal, address: peer.ip(), listener: context.name() }, "TLS", "");
                let principal = user.map(Principal::user).inspect(log);
                let ends_ms = session.certificate().and_then(Certificate::parse).map(|own| own.not_after.saturating_mul(1000));
                return Some((plain.with_tls(session), principal.unwrap_or(Principal::ANONYMOUS), ends_ms));
            }
            Err(reason) => reason,
        },
        Err(HandshakeError::Closed) => return None,
        Err(error) => error.to_string(),
    };
    net.metrics.inc(Counter::TlsHandshakeFailures);
    if audit::is_kept() {
        audit::login_failed(None, peer.ip(), context.name(), "TLS", &reason);
    }
    if net.may_log(peer.ip()) {
        tracing::warn!(%peer, listener = context.name(), reason, "refused a TLS connection");
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_is_released_in_a_moment_is_waited_for() {
        let mut attempts = 0;
        let done = once_released(|| {
            attempts += 1;
            if attempts < 3 { Err(io::Error::from(io::ErrorKind::AddrInUse)) } else { Ok(attempts) }
        });
        assert_eq!(done.expect("the third attempt succeeds"), 3);
        let mut attempts = 0;
        let refused = once_released::<()>(|| {
            attempts += 1;
            Err(io::Error::from(io::ErrorKind::PermissionDenied))
        });
        assert_eq!((refused.expect_err("not in use").kind(), attempts), (io::ErrorKind::PermissionDenied, 1));
    }

    #[test]
    fn an_address_that_stays_in_use_is_refused_in_one_sentence() {
        let held = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = held.local_addr().expect("bound");
        for shards in [1, 2] {
            let refused = bind(address, shards, "listeners").map(|(_, bound)| bound).expect_err("it is in use");
            assert!(refused.to_string().contains(&format!("listeners {address} is in use")), "{refused}");
        }
    }
}
