//! What a handler knows about a request beside its body, and what is measured of it while it runs.

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell, RefMut};
use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use coreline_metadata::access::{Origin, Who};

use super::affinity::Affinity;
use super::handles::Handles;
use super::principal::Principal;
use crate::config::Protocol;
use crate::limits::SPARES_MAX;
use crate::metrics::clients::Meter;
use crate::quota::shard::{QuotaClient, ResolvedCell};
use crate::runtime::busy;
use crate::runtime::parked::parked;
use crate::runtime::planted_delay;
use crate::runtime::watchdog::{Pulse, WorkGuard};
use crate::runtime::work::Account;
use crate::stage::{Stage, StageStamps};
use crate::time::{self, monotonic_us};

/// What a handler knows about the request beside its body.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// API key as on the wire.
    pub api_key: i16,
    /// Version of the request, already known to be served.
    pub api_version: i16,
    /// The client's number for this request, repeated in the response.
    pub correlation_id: i32,
    /// The client's name for itself, if it gave one.
    pub client_id: Option<Rc<str>>,
    /// Address of the client.
    pub peer: SocketAddr,
    /// The connection it came on.
    pub connection: Rc<ConnectionState>,
    /// When the last byte of the request was received.
    pub received_at: Instant,
    /// Its stage stamps and its claim on the watchdog.
    pub track: Rc<Track>,
}

impl Origin for RequestContext {
    fn who(&self) -> Who<'_> {
        Who { principal: self.principal(), address: self.peer.ip(), listener: &self.connection.listener }
    }

    fn api_key(&self) -> i16 {
        self.api_key
    }

    fn member(&self) -> Option<Principal> {
        self.connection.member.borrow().clone()
    }

    fn claims_to_import(&self) -> bool {
        self.client_id.as_deref() == Some(coreline_wire::message::import::CLIENT_ID)
    }
}

impl RequestContext {
    /// Whether the client of this connection has named librdkafka as its software.
    pub fn uses_librdkafka(&self) -> bool {
        let software = self.connection.client_software.borrow();
        let Some((name, version)) = software.as_ref() else { return false };
        // Confluent's bindings give their own names. Others may name the library only in their version.
        name == "librdkafka" || name.starts_with("confluent-kafka-") || version.contains("rdkafka")
    }

    /// Ends a stage of this request.
    #[inline(always)]
    pub fn mark(&self, stage: Stage) {
        let now_us = monotonic_us();
        busy::mark(&mut self.stamps_mut(), stage, now_us);
    }

    /// Changes the stamps of this request.
    #[inline(always)]
    pub fn stamp(&self, change: impl FnOnce(&mut StageStamps)) {
        change(&mut self.track.stamps.borrow_mut());
    }

    /// The stamps, for a step that ends several stages.
    #[inline]
    pub(crate) fn stamps_mut(&self) -> RefMut<'_, StageStamps> {
        self.track.stamps.borrow_mut()
    }

    /// Who sent the request.
    pub fn principal(&self) -> &Principal {
        self.connection.principal()
    }

    /// The client as quotas see it.
    pub fn quota_client(&self) -> QuotaClient<'_> {
        let connection = &*self.connection;
        QuotaClient {
            user: connection.principal().name(),
            client_id: self.client_id.as_ref(),
            kept: &connection.quotas,
            is_importer: false,
        }
    }

    /// Waits out a delay planted in the stage just ended, see `runtime/planted_delay.rs`.
    pub async fn planted(&self, stage: Stage) {
        let mut stamps = self.stamps();
        planted_delay::planted(stage, &mut stamps).await;
        self.track.stamps.replace(stamps);
    }

    /// The stamps so far, to send along with a part of this request.
    pub fn stamps(&self) -> StageStamps {
        *self.track.stamps.borrow()
    }

    /// Waits for something that may take long and is nobody's fault (a long poll, a rebalance): meanwhile the request is not work that
    /// the watchdog expects to progress (until it is woken), and its time is charged to the park stage.
    pub async fn parked<T>(&self, wait: impl Future<Output = T>) -> T {
        let released = self.begin_park();
        let out = match &released {
            None => wait.await,
            Some(pulse) => parked(Arc::clone(pulse), wait).await,
        };
        self.end_park(released, monotonic_us());
        out
    }

    /// The first half of that, for a wait that only this shard's own thread ends. Returns the pulse of the request's shard.
    #[inline]
    pub(crate) fn begin_park(&self) -> Option<Arc<Pulse>> {
        self.stamp(StageStamps::park_again);
        self.track.work.take().as_ref().map(WorkGuard::pulse)
    }

    /// The second half.
    #[inline(always)]
    pub(crate) fn end_park(&self, released: Option<Arc<Pulse>>, now_us: u64) {
        self.track.work.replace(released.map(|pulse| pulse.work()));
        busy::mark(&mut self.stamps_mut(), Stage::Park, now_us);
    }

    /// When its last stage ended, on the clock of [`monotonic_us`].
    #[inline]
    pub(crate) fn marked_us(&self) -> u64 {
        self.track.stamps.borrow().last_us()
    }

    /// A context as a client on this host would have, for tests of handlers.
    pub fn for_test(api_key: i16, api_version: i16) -> Self {
        let peer = SocketAddr::from(([127, 0, 0, 1], 40_000));
        RequestContext {
            api_key,
            api_version,
            correlation_id: 1,
            client_id: Some(Rc::from("test")),
            peer,
            connection: Rc::new(ConnectionState::new(1, peer, Arc::from("PLAINTEXT"), Protocol::Plaintext, Principal::ANONYMOUS)),
            received_at: time::now(),
            track: Track::start(monotonic_us(), None),
        }
    }
}

impl Drop for RequestContext {
    #[inline]
    fn drop(&mut self) {
        if Rc::strong_count(&self.track) == 1 {
            self.track.work.take();
            // There are no spares while the thread ends.
            let _ = SPARE_TRACKS.try_with(|spares| {
                let spares = &mut *spares.borrow_mut();
                if spares.len() < SPARES_MAX {
                    spares.push(Rc::clone(&self.track));
                }
            });
        }
    }
}

thread_local! {
    static SPARE_TRACKS: RefCell<Vec<Rc<Track>>> = const { RefCell::new(Vec::new()) };
}

/// What is measured of a request while it runs.
#[derive(Debug)]
pub struct Track {
    stamps: RefCell<StageStamps>,
    /// Time on the shards' threads that no quota has counted yet, nanoseconds.
    worked_ns: Cell<u64>,
    /// For how long the connection is to be muted, milliseconds.
    throttle_ms: Cell<u64>,
    /// Tells the watchdog that this request must make progress; released while it is parked.
    work: RefCell<Option<WorkGuard>>,
}

impl Track {
    /// Starts the clock, at the first byte of the request on the clock of [`monotonic_us`].
    #[inline(always)]
    pub fn start(first_byte_us: u64, work: Option<WorkGuard>) -> Rc<Track> {
        let mut counted = SPARE_TRACKS.with_borrow_mut(Vec::pop).unwrap_or_else(Track::new);
        let track = Rc::get_mut(&mut counted).expect("it was kept by its last owner");
        *track.stamps.get_mut() = StageStamps::start(first_byte_us);
        *track.work.get_mut() = work;
        track.worked_ns.set(0);
        track.throttle_ms.set(0);
        counted
    }

    #[cold]
    fn new() -> Rc<Track> {
        let stamps = RefCell::new(StageStamps::start(0));
        Rc::new(Track { stamps, worked_ns: Cell::new(0), throttle_ms: Cell::new(0), work: RefCell::new(None) })
    }

    /// What was not counted yet, nanoseconds; from now on it is.
    pub(crate) fn take_worked_ns(&self) -> u64 {
        self.worked_ns.take()
    }

    /// The connection is to be muted for at least so long, and the client told.
    pub fn throttle(&self, ms: u64) {
        self.throttle_ms.set(self.throttle_ms.get().max(ms));
    }

    /// For how long, milliseconds.
    pub fn throttle_ms(&self) -> u64 {
        self.throttle_ms.get()
    }
}

impl Account for Track {
    fn charge(&self, ns: u64) {
        self.worked_ns.set(self.worked_ns.get().saturating_add(ns));
    }
}

/// What a connection remembers between its requests. Owned by the connection's task; everything else only borrows it.
#[derive(Debug)]
pub struct ConnectionState {
    /// Unique in this process.
    pub id: u64,
    /// When it was accepted, in milliseconds since 1970.
    pub opened_ms: i64,
    /// Address of the client.
    pub peer: SocketAddr,
    /// Who the client is without SASL: by its certificate, or by the socket that it came through. Ask [`ConnectionState::principal`].
    pub principal: Principal,
    /// Who has logged in by SASL. Re-authentication cannot change it.
    pub login: OnceCell<Principal>,
    /// The same with the groups of its latest login, if that has any.
    member: RefCell<Option<Principal>>,
    /// When the token, ticket or certificate ends with which it has last authenticated, in milliseconds since 1970.
    pub login_ends_ms: std::cell::Cell<Option<i64>>,
    /// A change of users is under way. If that ends its own session, the client must still get the answer.
    pub changes_users: Cell<bool>,
    /// Name of the listener that it came in by: clients are told the addresses of that one.
    pub listener: Arc<str>,
    /// The protocol of that listener.
    pub protocol: Protocol,
    /// Old records pass through the broker's memory, because it encrypts them.
    pub copies_files: bool,
    /// The shards that its requests use.
    pub affinity: RefCell<Affinity>,
    /// When its last fetch began, and what that has left for the next one (`handler/fetch.rs`).
    pub fetched: RefCell<Option<(Instant, Box<dyn Any>)>>,
    /// The topics that it has produced to.
    pub(crate) written: RefCell<Handles>,
    /// Name and version of the client library, as told by ApiVersions v3 and later.
    pub client_software: RefCell<Option<(String, String)>>,
    /// What it has sent and received.
    pub meter: Meter,
    /// The quotas that bind its client.
    pub quotas: ResolvedCell,
    /// The import whose appends the audit log was told of last.
    pub audited_run: Cell<u64>,
    /// The run of an import or a shrink that its client has used last. `shard/topic/import_runs.rs` knows the run for as long as this is
    /// held.
    pub attended_run: RefCell<Option<Arc<u64>>>,
}

impl ConnectionState {
    /// The state before the first request. The principal is that of the client's certificate, or the anonymous one.
    pub fn new(id: u64, peer: SocketAddr, listener: Arc<str>, protocol: Protocol, principal: Principal) -> ConnectionState {
        ConnectionState {
            id,
            opened_ms: crate::time::now_ms(),
            peer,
            principal,
            login: OnceCell::new(),
            member: RefCell::new(None),
            login_ends_ms: None.into(),
            changes_users: Cell::new(false),
            listener,
            protocol,
            copies_files: false,
            affinity: RefCell::default(),
            fetched: RefCell::new(None),
            written: RefCell::default(),
            audited_run: Cell::new(0),
            attended_run: RefCell::new(None),
            client_software: RefCell::new(None),
            meter: Meter::default(),
            quotas: ResolvedCell::default(),
        }
    }

    /// Who the client is.
    pub fn principal(&self) -> &Principal {
        self.login.get().unwrap_or(&self.principal)
    }

    /// Whether the client has sent a Produce request on it.
    pub fn has_produced(&self) -> bool {
        self.written.borrow().are_used()
    }

    /// Takes the groups of a login. No request may be under way.
    pub(crate) fn follow_groups(&self, principal: &Principal) {
        let member = Some(principal).filter(|principal| !principal.groups().is_empty());
        if self.member.replace(member.cloned()).as_ref() != member {
            // These keep verdicts for the earlier groups.
            self.written.take();
            self.fetched.take();
        }
    }

    /// Takes out what goes along to another shard. Quotas are looked up again there, and watches begin anew.
    pub(crate) fn depart(&self) -> MovingState {
        let ConnectionState { id, opened_ms, peer, protocol, copies_files, .. } = *self;
        let (listener, principal, login) = (Arc::clone(&self.listener), self.principal.clone(), self.login.clone());
        let (login_ends_ms, affinity, software) = (self.login_ends_ms.clone(), self.affinity.take(), self.client_software.take());
        let audited_run = self.audited_run.clone();
        let attended_run = self.attended_run.clone();
        let (member, meter) = (self.member.clone(), self.meter.clone());
        MovingState(Box::new(move || {
            let mut state = ConnectionState::new(id, peer, listener, protocol, principal);
            (state.login, state.login_ends_ms, state.copies_files) = (login, login_ends_ms, copies_files);
            (state.affinity, state.client_software, state.audited_run) = (affinity.into(), software.into(), audited_run);
            (state.attended_run, state.opened_ms) = (attended_run, opened_ms);
            (state.member, state.meter) = (member, meter);
            state
        }))
    }
}

/// The state of a connection between two shards.
pub(crate) struct MovingState(Box<dyn FnOnce() -> ConnectionState + Send>);

impl MovingState {
    /// The state on the new shard.
    pub(crate) fn arrive(self) -> ConnectionState {
        self.0()
    }
}
