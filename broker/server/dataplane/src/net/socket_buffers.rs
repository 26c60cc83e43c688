//! The buffers of clients' sockets on a node with little memory: small for all, and left to the kernel for a few that are far and busy.
//!
//! A connection moves at most one buffer in each round trip. On a node with ample memory nothing here applies.

use std::os::fd::BorrowedFd;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use socket2::SockRef;

use crate::sys;

/// A nearer client is fast enough with small buffers.
const FAR_FROM_US: u64 = 1_000;

static LIMITS: OnceLock<Limits> = OnceLock::new();

struct Limits {
    small_bytes: usize,
    free_places: AtomicU64,
}

/// Gives each direction of a client's socket `small_bytes`, except for so many `places`. Call it once, before the first connection.
pub fn limit(small_bytes: usize, places: u64) {
    LIMITS.get_or_init(|| Limits { small_bytes, free_places: AtomicU64::new(places) });
}

/// The buffers of one connection.
#[derive(Default)]
pub(super) struct Buffers {
    /// Bytes in both directions, as of the last second.
    moved_bytes: u64,
    has_place: bool,
}

impl Buffers {
    /// Makes them small. That is not done on the listener, because the handshake would then fix a small scale for the window.
    pub(super) fn of(socket: Option<BorrowedFd<'_>>) -> Buffers {
        if let Some((socket, limits)) = socket.zip(LIMITS.get()) {
            make_small(socket, limits);
        }
        Buffers::default()
    }

    /// Takes a place or gives it back. Call it once a second.
    pub(super) fn review(&mut self, socket: BorrowedFd<'_>, is_active: bool) {
        let Some(limits) = LIMITS.get().filter(|_| is_active || self.has_place) else { return };
        let Some(counts) = sys::tcp_counts(socket) else { return };
        let moved_bytes = counts.acknowledged + counts.received;
        let bytes_per_s = moved_bytes.saturating_sub(std::mem::replace(&mut self.moved_bytes, moved_bytes));
        let needs_place = is_held_back(bytes_per_s, counts.least_round_trip_us.into(), limits.small_bytes);
        if needs_place && !self.has_place {
            self.has_place = limits.free_places.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |free| free.checked_sub(1)).is_ok();
            if self.has_place && sys::unlock_buffers(socket).is_err() {
                self.give_back();
            }
        // What a stalled reader has not taken stays in the kernel, however small the buffer is made.
        } else if !needs_place && self.has_place && sys::unacknowledged_bytes(socket) == Some(0) {
            make_small(socket, limits);
            self.give_back();
        }
    }

    fn give_back(&mut self) {
        if let Some(limits) = LIMITS.get().filter(|_| std::mem::take(&mut self.has_place)) {
            limits.free_places.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Drop for Buffers {
    fn drop(&mut self) {
        self.give_back();
    }
}

/// If that fails, the kernel sizes them.
fn make_small(socket: BorrowedFd<'_>, limits: &Limits) {
    let socket = SockRef::from(&socket);
    let _ = socket.set_recv_buffer_size(limits.small_bytes).and_then(|()| socket.set_send_buffer_size(limits.small_bytes));
}

/// True if a far connection moves a good part of a small buffer in each round trip.
fn is_held_back(bytes_per_s: u64, round_trip_us: u64, small_bytes: usize) -> bool {
    round_trip_us >= FAR_FROM_US && bytes_per_s.saturating_mul(round_trip_us) / 1_000_000 >= small_bytes as u64 / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_connection_that_is_far_and_busy_needs_a_place() {
        let cases = [(4_000_000, 80_000), (100_000, 80_000), (1_000_000_000, 200), (4_000_000, 2_000)];
        assert_eq!(cases.map(|(rate, round_trip_us)| is_held_back(rate, round_trip_us, 256 << 10)), [true, false, false, false]);
    }
}
