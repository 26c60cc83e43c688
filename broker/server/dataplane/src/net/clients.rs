//! `Clients`: a shard's part of the list of clients, and the lines that its log has about refused requests.
//!
//! Whatever visits all connections or all gone clients does so in paced steps.

use std::cell::{Cell, RefCell};
use std::ops::Bound;
use std::rc::Rc;

use coreline_health::clients::{NOT_LOGGED_IN, PERIOD_MS};
use coreline_wire::TopicId;
use coreline_wire::api::ApiKey;

use super::accept::Net;
use super::connection::Connection;
use crate::metrics::clients::gone::Gone;
use crate::metrics::clients::{Row, ShardClients, Who};
use crate::request::ConnectionState;
use crate::runtime::yield_budget::Pace;
use crate::shard::node::clients::topic_name;
use crate::time::{self, monotonic_us};

/// A shard logs each error of a client once in this time,
const LOG_ROUND_MS: u64 = 60_000;
/// but at most so many lines,
const LINES_MAX: usize = 30;
/// and of those at most so many about one user on one host, who can make up any number of client ids.
const LINES_OF_HOST_MAX: usize = 10;
const ROWS_PER_PART: usize = 64;

pub(super) struct Clients {
    started_ms: u64,
    /// The number of the period, which all shards derive from the same clock.
    period: Cell<u64>,
    /// When the sweep has begun the previous period, and this one.
    began_ms: Cell<[u64; 2]>,
    gone: RefCell<Gone>,
    /// The round of the log, and the clients and errors that have had their line in it.
    logged: RefCell<(u64, Vec<(Who, &'static str)>)>,
}

impl Clients {
    pub(super) fn new() -> Clients {
        let now_ms = now_ms();
        let (period, began_ms) = (Cell::new(now_ms / PERIOD_MS), Cell::new([now_ms; 2]));
        Clients { started_ms: now_ms, period, began_ms, gone: RefCell::default(), logged: RefCell::default() }
    }

    fn may_log(&self, who: &Who, error: &'static str) -> bool {
        let (round, lines) = &mut *self.logged.borrow_mut();
        if std::mem::replace(round, now_ms() / LOG_ROUND_MS) != *round {
            lines.clear();
        }
        let of_host = lines.iter().filter(|(other, _)| other.address == who.address && other.user == who.user).count();
        let may = lines.len() < LINES_MAX && of_host < LINES_OF_HOST_MAX && !lines.iter().any(|line| line.1 == error && line.0 == *who);
        lines.extend(may.then(|| (who.clone(), error)));
        may
    }
}

impl Net {
    pub(super) fn client_arrives(&self, state: &ConnectionState) {
        state.meter.begin(self.clients.period.get(), now_ms());
    }

    /// Call before a request with this client id is counted. Responses that are still due count for the new id.
    pub(super) fn client_is_named(&self, state: &ConnectionState, client_id: &str) {
        if !state.meter.is_named(client_id) {
            self.client_leaves(state, false);
            state.meter.rename(client_id);
        }
    }

    pub(super) fn client_leaves(&self, state: &ConnectionState, is_closed: bool) {
        self.log_refusal(state);
        let now_ms = now_ms();
        if let Some(usage) = state.meter.take(is_closed, now_ms) {
            self.clients.gone.borrow_mut().add(who(state), software(state), usage, now_ms);
        }
    }

    /// The sweep calls this each second, so that no request waits for a line.
    pub(super) fn log_refusal(&self, state: &ConnectionState) {
        let Some(refusal) = state.meter.take_unlogged() else { return };
        let who = who(state);
        if !self.clients.may_log(&who, refusal.error) {
            return;
        }
        let topic = refusal.topic.as_ref().and_then(|topic| topic_name(&self.shard()?.image(), topic));
        let (client_id, user, peer, request, error) = (&*who.client_id, &*who.user, state.peer, refusal.api, refusal.error);
        if request == ApiKey::Produce.spec().name {
            tracing::warn!(client_id, user, %peer, topic, error, "refused a client's records");
        } else {
            tracing::info!(client_id, user, %peer, request, topic, error, "refused a client's request");
        }
    }

    /// Begins the next period if it is due, and then forgets the clients that have been gone for long enough.
    pub(super) async fn sweep_clients(&self) {
        let (clients, now_ms, mut pace) = (&self.clients, now_ms(), Pace::new());
        let (period, [_, current_ms]) = (now_ms / PERIOD_MS, clients.began_ms.get());
        match period.saturating_sub(clients.period.replace(period)) {
            0 => return,
            1 => clients.began_ms.set([current_ms, now_ms]),
            _ => clients.began_ms.set([now_ms; 2]),
        }
        let (mut id, mut last) = (None, None);
        while let Some(connection) = self.connection_after(&mut id) {
            connection.state().meter.file(period);
            drop(connection);
            pace.steps(2).await;
        }
        while let Some(who) = self.gone_after(&mut last) {
            clients.gone.borrow_mut().expire(&who, now_ms);
            pace.steps(4).await;
        }
    }

    /// The figures of all its clients. With a topic, their bytes are those of that topic.
    pub(super) async fn client_rows(&self, topic: Option<TopicId>) -> ShardClients {
        let (clients, mut pace) = (&self.clients, Pace::new());
        let (period, recent_ms) = (clients.period.get(), now_ms().saturating_sub(clients.began_ms.get()[0]));
        let mut rows: Vec<Vec<Row>> = Vec::new();
        let mut keep = |(row, steps): (Row, usize)| {
            match rows.last_mut().filter(|part| part.len() < ROWS_PER_PART) {
                Some(part) => part.push(row),
                None => rows.push(vec![row]),
            }
            steps
        };
        // The gone ones first: a connection that ends meanwhile is then left out once, and never counted twice.
        let (mut id, mut last) = (None, None);
        while let Some(who) = self.gone_after(&mut last) {
            let steps = clients.gone.borrow().row(&who, period, topic).map_or(1, &mut keep);
            pace.steps(steps).await;
        }
        while let Some(connection) = self.connection_after(&mut id) {
            let state = connection.state();
            let idle_ms = time::now().saturating_duration_since(connection.active_at()).as_millis() as u64;
            let (row, steps) = state.meter.row(who(state), now_ms().saturating_sub(idle_ms), period, topic);
            let place = (state.id, state.listener.clone(), state.peer.port());
            keep((Row { connection: Some(place), software: software(state), ..row }, steps));
            // A connection that moves to another shard waits until nobody has it.
            drop(connection);
            pace.steps(steps).await;
        }
        ShardClients { rows, recent_ms, has_forgotten: clients.gone.borrow().has_forgotten(now_ms()), started_ms: clients.started_ms }
    }

    fn connection_after(&self, last: &mut Option<u64>) -> Option<Rc<Connection>> {
        let connections = self.connections.borrow();
        let (id, connection) = connections.range((last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)).next()?;
        *last = Some(*id);
        Some(Rc::clone(connection))
    }

    fn gone_after(&self, last: &mut Option<Rc<Who>>) -> Option<Rc<Who>> {
        *last = self.clients.gone.borrow().after(last.as_deref());
        last.clone()
    }
}

fn who(state: &ConnectionState) -> Who {
    let lacks_login = state.protocol.is_sasl() && state.login.get().is_none();
    state.meter.who(if lacks_login { NOT_LOGGED_IN } else { state.principal().name() }, state.peer.ip())
}

fn software(state: &ConnectionState) -> Option<String> {
    state.client_software.borrow().as_ref().map(|(name, version)| [name.as_str(), version].join(" "))
}

fn now_ms() -> u64 {
    monotonic_us() / 1_000
}
