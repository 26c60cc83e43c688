//! `Pipeline`: one connection that sends without waiting for answers, and the flood of requests that neighbours make with it.

use std::io;
use std::time::Duration;

use super::crew::{Tally, Work};
use super::site::Endpoint;
use crate::client::connection::Connection;
use crate::client::poll::{Poll, Ready};
use crate::clock::now_ns;
use crate::interrupt::LOOK;

/// Bytes of the correlation id. It is not checked, because answers come in the order of their requests.
pub(super) const CORRELATION_BYTES: usize = 4;

pub(super) struct Pipeline {
    connection: Connection,
    poll: Poll,
    ready: Vec<Ready>,
    sent: u64,
    answered: u64,
}

/// Requests that are sent in turn, as fast as the broker takes them.
pub(super) struct Flood {
    pub(super) requests: Vec<Vec<u8>>,
    pub(super) in_flight_max: u64,
    /// Limits the mean rate, so that a fast broker fills neither the disk nor the CPUs of the load.
    pub(super) per_s_max: u64,
    /// Longest wait for the last answers, so that the next row does not meet this one's backlog.
    pub(super) drain: Duration,
}

impl Pipeline {
    pub(super) fn open(endpoint: &Endpoint) -> io::Result<Pipeline> {
        let connection = Connection::open(endpoint.address, endpoint.access.as_ref())?;
        let poll = Poll::new(0)?;
        poll.watch(connection.socket(), 0)?;
        Ok(Pipeline { connection, poll, ready: Vec::new(), sent: 0, answered: 0 })
    }

    pub(super) fn in_flight(&self) -> u64 {
        self.sent - self.answered
    }

    /// Whether the socket has taken all requests. Sending only then keeps at most one in this process.
    pub(super) fn has_room(&self) -> bool {
        self.connection.is_flushed()
    }

    pub(super) fn send(&mut self, request: &[u8]) -> io::Result<()> {
        self.sent += 1;
        self.connection.send(request)
    }

    /// Waits for the socket, at most until `deadline_ns` and for [`LOOK`], and passes on each answer without its correlation id.
    pub(super) fn turn(&mut self, deadline_ns: u64, mut each: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        self.poll.wait(deadline_ns.min(now_ns() + LOOK.as_nanos() as u64), &mut self.ready)?;
        let mut may_have_more = !self.ready.is_empty();
        while may_have_more {
            may_have_more = self.connection.fill()?;
            while let Some(range) = self.connection.next_frame()? {
                let body = self.connection.frame(range).get(CORRELATION_BYTES..).filter(|_| self.in_flight() > 0);
                each(body.ok_or_else(|| io::Error::other("a response to no request"))?)?;
                self.answered += 1;
            }
        }
        self.connection.flush().map(drop)
    }
}

impl Flood {
    /// Runs until the row ends. `judge` says what an answer is worth.
    pub(super) fn run(&self, endpoint: &Endpoint, tally: &Tally, judge: impl Fn(&[u8]) -> io::Result<Work>) -> io::Result<()> {
        let mut pipeline = Pipeline::open(endpoint)?;
        let start_ns = now_ns();
        while !tally.is_stopped() {
            // The first requests fill the pipeline at once.
            let due_ns = start_ns + pipeline.sent.saturating_sub(self.in_flight_max) * 1_000_000_000 / self.per_s_max;
            let may_send = pipeline.has_room() && pipeline.in_flight() < self.in_flight_max;
            if may_send && due_ns <= now_ns() {
                pipeline.send(&self.requests[pipeline.sent as usize % self.requests.len()])?;
                continue;
            }
            pipeline.turn(if may_send { due_ns } else { u64::MAX }, |answer| judge(answer).map(|work| tally.add(work)))?;
        }
        let end_ns = now_ns() + self.drain.as_nanos() as u64;
        while pipeline.in_flight() > 0 && now_ns() < end_ns && !tally.is_interrupted() {
            pipeline.turn(end_ns, |_| Ok(()))?;
        }
        Ok(())
    }
}
