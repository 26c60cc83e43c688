//! `Backlog`: the requests that lay in a socket for a long time, and when each of them reached this host.
//!
//! The kernel tells when the last byte came. That is exact for one request; several are taken to have come evenly since the shard was held.

use super::Reader;
use crate::net::receive_buffer::PREFIX_BYTES;
use crate::runtime::gap::{self, Arrivals};
use crate::stage::{LONG_WAIT_US, Stage};

#[derive(Clone, Copy, Debug)]
pub(super) struct Backlog {
    arrivals: Arrivals,
    bytes: u64,
    /// The bytes of the requests that have started.
    taken: u64,
}

impl Backlog {
    /// When the next frame was complete.
    fn take(&mut self, frame_bytes: usize) -> u64 {
        let Arrivals { first_us, last_us, .. } = self.arrivals;
        self.taken = self.bytes.min(self.taken + frame_bytes as u64);
        first_us + (last_us - first_us).saturating_mul(self.taken) / self.bytes
    }
}

impl Reader {
    /// Call after a read of so many bytes that begins a frame, if the read before it was long ago.
    #[cold]
    pub(super) fn look_for_backlog(&mut self, previous_us: u64, ready_us: u64, read_bytes: usize) {
        if self.backlog.is_some() {
            return;
        }
        let transport = &self.connection.transport;
        let read = gap::Read { previous_us, ready_us, now_us: self.received_us, estimate_us: self.unnoticed_us };
        let Some(arrivals) = gap::arrivals(read, || transport.last_arrival_age_us()) else { return };
        self.unnoticed_us = 0;
        if arrivals.first_us + LONG_WAIT_US <= self.received_us {
            let unread_bytes = if self.emptied.get() { 0 } else { transport.unread_bytes() };
            self.backlog = Some(Backlog { arrivals, bytes: (read_bytes + unread_bytes) as u64, taken: 0 });
        }
    }

    /// When the frame that starts now reached this host, and the stage of its time in the socket.
    #[inline]
    pub(super) fn arrival(&mut self, frame_bytes: usize) -> (Stage, u64) {
        let Some(backlog) = &mut self.backlog else { return (Stage::ShardWait, self.frame_us - self.unnoticed_us) };
        let arrival = (backlog.arrivals.stage, backlog.take(PREFIX_BYTES + frame_bytes).min(self.frame_us));
        self.backlog.take_if(|backlog| backlog.taken == backlog.bytes);
        arrival
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_request_came_when_the_kernel_says_and_several_came_evenly() {
        let arrivals = Arrivals { first_us: 1_000, last_us: 401_000, stage: Stage::SocketWait };
        let mut backlog = Backlog { arrivals, bytes: 400, taken: 0 };
        assert_eq!({ backlog }.take(400), 401_000);
        assert_eq!([100, 100, 900].map(|bytes| backlog.take(bytes)), [101_000, 201_000, 401_000]);
    }
}
