//! A connection's use of the node's network port: it applies `giving_way.rs` and `socket_buffers.rs` to the socket.

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::Connection;
use crate::net::giving_way::{GivingWay, LOOK_EVERY_US, Look, PAUSE_US};
use crate::net::socket_buffers::Buffers;
use crate::net::transport::Transport;
use crate::runtime::busy;
use crate::sys;

/// Until this time of the monotonic clock, the node has producers.
static PRODUCERS_UNTIL_US: AtomicU64 = AtomicU64::new(0);
/// They count for this long after their last request.
const PRODUCERS_FOR_US: u64 = 5_000_000;

/// Notes that a shard has appended records in the last second.
pub(in crate::net) fn note_producers(now_us: u64) {
    PRODUCERS_UNTIL_US.store(now_us + PRODUCERS_FOR_US, Ordering::Relaxed);
}

/// What a connection keeps for that.
pub(super) struct Port {
    buffers: RefCell<Buffers>,
    /// From the first large response beside producers.
    giving_way: RefCell<Option<Box<GivingWay>>>,
    look_at_us: Cell<u64>,
}

impl Port {
    pub(super) fn new(transport: &Transport) -> Port {
        Port { buffers: RefCell::new(Buffers::of(transport.socket())), giving_way: RefCell::default(), look_at_us: Cell::new(0) }
    }
}

impl Connection {
    /// Call it after each step of a large response.
    #[inline]
    pub(super) fn give_way(&self) {
        let now_us = busy::resumed_us();
        if now_us >= self.port.look_at_us.get() {
            self.port.look_at_us.set(now_us + LOOK_EVERY_US);
            self.look_for_queue(now_us);
        }
    }

    #[cold]
    fn look_for_queue(&self, now_us: u64) {
        // A reader on this host passes no port.
        if now_us >= PRODUCERS_UNTIL_US.load(Ordering::Relaxed) || self.state.peer.ip().to_canonical().is_loopback() {
            return self.stop_giving_way();
        }
        let Some((socket, counts)) = self.transport.socket().and_then(|socket| Some((socket, sys::tcp_counts(socket)?))) else { return };
        let mut giving_way = self.port.giving_way.borrow_mut();
        let giving_way = giving_way.get_or_insert_default();
        let before = giving_way.rate();
        giving_way.follow(Look {
            at_us: now_us,
            acknowledged: counts.acknowledged,
            round_trip_us: counts.round_trip_us.into(),
            least_round_trip_us: counts.least_round_trip_us.into(),
        });
        if giving_way.rate() != before {
            // A socket that refuses goes on at its old rate.
            let _ = sys::limit_rate(socket, giving_way.rate());
        }
    }

    /// Also before the socket goes to another shard, which would not know of the limit.
    pub(super) fn stop_giving_way(&self) {
        let was_limited = self.port.giving_way.take().is_some_and(|giving_way| giving_way.rate().is_some());
        if let Some(socket) = self.transport.socket().filter(|_| was_limited) {
            let _ = sys::limit_rate(socket, None);
        }
    }

    pub(super) fn sweep_port(&self, now: Instant) {
        if !self.is_sending.get() && busy::resumed_us() >= self.port.look_at_us.get() + PAUSE_US {
            self.stop_giving_way();
        }
        if let Some(socket) = self.transport.socket() {
            let is_active = now.saturating_duration_since(self.active_at()) < Duration::from_secs(1);
            self.port.buffers.borrow_mut().review(socket, is_active);
        }
    }
}
