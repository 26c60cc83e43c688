//! `Clocks`: a load host's clocks as the leader sees them, from questions and their round trips.
//!
//! The host has read its clocks somewhere between question and answer. Taking the middle is wrong by at most half the round trip, so the
//! shortest round trip counts.

use serde::{Deserialize, Serialize};

use crate::clock::{now_ns, unix_ns};
use crate::result::load_host::ClockOffset;

/// Questions to each host. The first ones meet cold caches and sleeping CPUs.
const READINGS: u32 = 8;

/// Both clocks of one host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Moment {
    pub(super) monotonic_ns: u64,
    pub(super) unix_ns: i64,
}

impl Moment {
    pub(super) fn now() -> Moment {
        Moment { monotonic_ns: now_ns(), unix_ns: unix_ns() }
    }
}

/// What is known of one host's clocks.
#[derive(Clone, Debug, Default)]
pub(super) struct Clocks {
    readings: u32,
    /// When the open question was asked.
    asked_ns: Option<u64>,
    best: Option<Reading>,
}

/// By how much the host's clocks are ahead.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) round_trip_ns: u64,
    monotonic_ns: i64,
    unix_ns: i64,
}

impl Clocks {
    /// Whether to ask now.
    pub(super) fn asks(&mut self, now_ns: u64) -> bool {
        let is_due = self.asked_ns.is_none() && self.readings < READINGS;
        if is_due {
            self.asked_ns = Some(now_ns);
        }
        is_due
    }

    /// Takes the host's answer, which came at `heard` by the leader's clocks.
    pub(super) fn hear(&mut self, of_host: Moment, heard: Moment) {
        let Some(asked_ns) = self.asked_ns.take() else { return };
        let round_trip_ns = heard.monotonic_ns.saturating_sub(asked_ns);
        let half_ns = (round_trip_ns / 2) as i64;
        let reading = Reading {
            round_trip_ns,
            monotonic_ns: of_host.monotonic_ns as i64 - (heard.monotonic_ns as i64 - half_ns),
            unix_ns: of_host.unix_ns - (heard.unix_ns - half_ns),
        };
        self.readings += 1;
        self.best = self.best.filter(|best| best.round_trip_ns <= round_trip_ns).or(Some(reading));
    }

    /// `None` until all questions are answered.
    pub(super) fn reading(&self) -> Option<Reading> {
        self.best.filter(|_| self.readings == READINGS)
    }
}

impl Reading {
    /// A time of the leader's monotonic clock by the host's.
    pub(super) fn on_host(self, ns: u64) -> u64 {
        ns.saturating_add_signed(self.monotonic_ns)
    }

    pub(super) fn offset(self) -> ClockOffset {
        ClockOffset { offset_ms: self.unix_ns as f64 / 1e6, error_ms: self.round_trip_ns as f64 / 2e6 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_round_trip_gives_the_offset_and_its_error() {
        const MS: u64 = 1_000_000;
        let mut clocks = Clocks::default();
        let mut now_ns = 9_000 * MS;
        // The host was booted 5 s later, and its time of day is 70 ms behind.
        for (there_ms, back_ms) in [(40, 2), (9, 1), (1, 1), (1, 30), (2, 2), (5, 1), (1, 5), (3, 3)] {
            assert!(clocks.reading().is_none() && clocks.asks(now_ns) && !clocks.asks(now_ns));
            now_ns += there_ms * MS;
            let of_host = Moment { monotonic_ns: now_ns - 5_000 * MS, unix_ns: (now_ns - 70 * MS) as i64 };
            now_ns += back_ms * MS;
            clocks.hear(of_host, Moment { monotonic_ns: now_ns, unix_ns: now_ns as i64 });
        }
        let reading = clocks.reading().unwrap();
        assert_eq!((reading.offset(), reading.on_host(20_000 * MS)), (ClockOffset { offset_ms: -70.0, error_ms: 1.0 }, 15_000 * MS));
        assert!(!clocks.asks(now_ns));
    }
}
