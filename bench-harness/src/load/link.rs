//! `Link`: a connection to one broker that reconnects at fixed intervals.

use std::io;
use std::sync::atomic::Ordering;

use super::shared::Context;
use crate::client::connection::Connection;
use crate::client::topology::Node;

/// Nanoseconds between two attempts to connect.
const RETRY_NS: u64 = 20_000_000;
/// The same for a load that never ends, and may have to wait for hours.
const ENDLESS_RETRY_NS: u64 = 250_000_000;
/// Timeout of an attempt, nanoseconds.
const CONNECT_NS: u64 = 5_000_000_000;

/// A connection that reconnects.
#[derive(Debug, Default)]
pub struct Link {
    /// Its poll token.
    pub token: u64,
    connection: Option<Connection>,
    /// Start of the current attempt, or earliest start of the next one.
    at_ns: u64,
}

impl Link {
    /// Not connected yet.
    pub fn new(token: u64) -> Link {
        Link { token, connection: None, at_ns: 0 }
    }

    /// Opens the connection if there is none and the next attempt is due. Counts errors.
    pub fn open_to(&mut self, node: &Node, c: &mut Context<'_>) {
        if let Some(connection) = &self.connection {
            if !connection.is_connected() && c.now >= self.at_ns + CONNECT_NS {
                self.close("connect", c);
            }
            return;
        }
        if c.now < self.at_ns {
            return;
        }
        self.at_ns = c.now;
        let opened = Connection::open(node.address, c.topology.access(node).as_ref());
        match opened.and_then(|connection| c.poll.watch(connection.socket(), self.token).map(|()| connection)) {
            Ok(connection) => self.connection = Some(connection),
            Err(_) => self.close("connect", c),
        }
    }

    /// The connection, once it is connected.
    pub fn ready(&mut self) -> Option<&mut Connection> {
        self.connection.as_mut().filter(|c| c.is_connected())
    }

    /// Whether it is connected and has written everything.
    pub(crate) fn can_write(&self) -> bool {
        self.connection.as_ref().is_some_and(|c| c.is_connected() && c.is_flushed())
    }

    /// The socket is writable: completes the connection and writes buffered data. An error does not close it yet.
    pub(crate) fn on_writable(&mut self) -> io::Result<()> {
        if let Some(connection) = &mut self.connection
            && connection.check_connected()?
        {
            connection.flush()?;
        }
        Ok(())
    }

    /// True if there is a connection or an attempt.
    pub fn is_open(&self) -> bool {
        self.connection.is_some()
    }

    /// Closes it, counts an error of this kind (unless empty), and allows the next attempt a little later.
    pub fn close(&mut self, kind: &'static str, c: &mut Context<'_>) {
        // A failed attempt counts as `connect`, whatever the error.
        let connected = self.connection.take().is_some_and(|c| c.is_connected());
        if !kind.is_empty() {
            c.cells.error(if connected || kind == "timeout" { kind } else { "connect" });
            // A node that is down names no other leader.
            c.shared.stale.fetch_or(c.topology.nodes.len() > 1, Ordering::Relaxed);
        }
        self.at_ns = c.now + if c.plan.is_endless { ENDLESS_RETRY_NS } else { RETRY_NS };
    }

    /// Time of the next attempt; never while it is open.
    pub(crate) fn wake_ns(&self) -> u64 {
        match &self.connection {
            None => self.at_ns,
            Some(c) if !c.is_connected() => self.at_ns + CONNECT_NS,
            Some(_) => u64::MAX,
        }
    }
}
