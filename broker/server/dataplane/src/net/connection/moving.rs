//! Moves a connection to another shard between two requests. `request/affinity.rs` decides when and where.
//!
//! The reader holds back a request until all earlier ones are answered, so the ring has no operation on the socket. That request and the
//! bytes behind it travel with the socket, its TLS session, its login and its fetch sessions. The client sees only a short pause.

use std::any::Any;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_storage::io::descriptors;
use coreline_wire::api::ApiKey;

use super::{Connection, Reader};
use crate::fetch_session::MovingSessions;
use crate::limits;
use crate::metrics::Counter;
use crate::net::accept::Net;
use crate::net::operator;
use crate::net::quota::ConnectionPermit;
use crate::net::receive_buffer::ReceiveBuffer;
use crate::net::strangers::Stranger;
use crate::net::tls::Session;
use crate::net::transport::Transport;
use crate::request::context::MovingState;
use crate::runtime::parked::parked;
use crate::runtime::task_queue::{self, Queue};
use crate::runtime::{ShardId, clock};
use crate::security::sasl::SaslState;
use crate::shard::lifecycle::Phase;
use crate::shard::{Shard, ShardRequest};

/// What a connection has been used for on this shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Traffic {
    NoRecords,
    Records,
    /// It stays, because share sessions belong to the shard.
    Shares,
}

/// A move that nothing stands in the way of.
pub(super) struct Departure {
    to: ShardId,
    /// A second descriptor: the first one belongs to this shard's ring.
    socket: OwnedFd,
}

/// A connection between two shards.
struct Moving {
    socket: OwnedFd,
    tls: Option<Box<Session>>,
    buffer: ReceiveBuffer,
    state: MovingState,
    sasl: Option<SaslState>,
    sessions: MovingSessions,
    permit: ConnectionPermit,
    muted_until: Option<Instant>,
}

impl Reader {
    /// The shard that should serve this request and the later ones, if it is another.
    #[inline]
    pub(super) fn better_shard(&mut self, api: Option<ApiKey>) -> Option<ShardId> {
        let (shard, state) = (&self.shard, &self.connection.state);
        let traffic = match api.filter(|_| shard.count > 1)? {
            ApiKey::Fetch => Traffic::Records,
            // It would have to wait for the long poll; the next fetch does that anyway.
            ApiKey::Produce if !self.connection.pipeline.borrow().has_long_poll() => Traffic::Records,
            ApiKey::ShareFetch | ApiKey::ShareAcknowledge => Traffic::Shares,
            _ => return None,
        };
        let before = self.traffic;
        self.traffic = before.max(traffic);
        if before == Traffic::Shares || state.id >= operator::FIRST_ID || !self.connection.stranger.is_known() {
            return None;
        }
        if before == Traffic::NoRecords && !shard.layout.carries_data(shard.id) {
            return first_home(shard, state.id);
        }
        if self.net.surplus.get() > 0
            && let Some(home) = first_home(shard, state.id).filter(|home| *home != shard.id)
        {
            self.net.surplus.set(self.net.surplus.get() - 1);
            state.affinity.borrow_mut().retreat(self.received_us);
            return Some(home);
        }
        state.affinity.borrow_mut().better_shard(shard.id, (state.id + (state.id >> 48)) as usize, self.received_us)
    }

    /// Waits until all responses are sent. `None` if the connection stays for now.
    pub(super) async fn prepare_move(&self, to: ShardId) -> Option<Departure> {
        let connection = &self.connection;
        let socket = connection.transport.second_descriptor().filter(|socket| !descriptors::is_reserved(socket))?;
        let is_ending = || connection.is_closing() || connection.draining.get();
        let quiet = connection.room.wait_until(|| is_ending() || (connection.pipeline.borrow().is_empty() && !connection.is_sending.get()));
        parked(Arc::clone(&self.shard.pulse), clock::within(limits::MOVE_WAIT_MAX, quiet)).await?;
        (!is_ending() && connection.wake_from(1).is_ok()).then_some(Departure { to, socket })
    }
}

/// The shard that has accepted a connection, or any with data if that one has none.
fn first_home(shard: &Shard, connection: u64) -> Option<ShardId> {
    let (accepted, with_data) = (ShardId((connection >> 48) as u16), || shard.mesh.shards().filter(|id| shard.layout.carries_data(*id)));
    if shard.layout.carries_data(accepted) {
        Some(accepted)
    } else {
        with_data().nth((connection as usize).checked_rem(with_data().count())?)
    }
}

/// Hands over a connection whose reader and writer have ended.
pub(super) async fn depart(reader: Reader, Departure { to, socket }: Departure, buffer: ReceiveBuffer) {
    let Reader { shard, net, connection, .. } = reader;
    net.connections.borrow_mut().remove(&connection.state.id);
    net.ended.wake();
    // A sweep that is under way still has it, and may close it.
    while Rc::strong_count(&connection) > 1 {
        clock::sleep(Duration::from_millis(1)).await;
    }
    let Some(connection) = Rc::into_inner(connection).filter(|connection| !connection.is_closing()) else { return };
    let Some(permit) = connection.permit.take() else { return };
    assert!(connection.pipeline.borrow().is_empty(), "a connection moves with {} requests in flight", connection.in_flight());
    let moving = Moving {
        socket,
        tls: connection.transport.into_session(),
        buffer,
        state: connection.state.depart(),
        sasl: connection.login.map(|login| login.state.take()),
        sessions: shard.sessions.borrow_mut().depart(connection.state.id),
        permit,
        muted_until: connection.muted_until.get(),
    };
    // If that shard is gone, the broker is stopping, and the socket closes.
    let _ = shard.mesh.call(to, ShardRequest::Connection(Box::new(moving))).await;
}

/// Goes on with a connection that another shard has handed over.
pub(in crate::net) fn arrive(shard: Rc<Shard>, net: Rc<Net>, moving: Box<dyn Any + Send>) {
    let Moving { socket, tls, buffer, state, sasl, sessions, permit, muted_until } = *moving.downcast().expect("only `depart` sends it");
    let serve = async move {
        // A drain that has begun does not know this connection. It has no request to finish.
        if shard.lifecycle.phase() >= Phase::Draining {
            return;
        }
        let transport = tls.into_iter().fold(Transport::plain(socket), Transport::with_tls);
        let connection = Connection::new(&shard, &net, transport, state.arrive(), permit, Stranger::known());
        connection.muted_until.set(muted_until);
        if let (Some(login), Some(sasl)) = (&connection.login, sasl) {
            login.state.replace(sasl);
        }
        shard.sessions.borrow_mut().arrive(sessions, net.connections.borrow().len() + 1);
        net.metrics.inc(Counter::ConnectionsMoved);
        super::run(shard, net, connection, buffer).await;
    };
    task_queue::spawn(Queue::Net, "receive", serve).detach();
}
