//! `GivingWay`: the rate for a reader whose large responses queue up in the network, where the answers to producers wait behind them. Pure.
//!
//! The sign is the reader's own round trip. While that is well above its least, the rate falls below what the reader gets, so that the
//! queue drains; otherwise the rate rises until it is no limit. Caller: `connection/port.rs`.

/// Shortest time between two looks.
pub(super) const LOOK_EVERY_US: u64 = 100_000;
/// After a longer pause in large responses, nothing that was seen before counts.
pub(super) const PAUSE_US: u64 = 3_000_000;
/// A round trip shows a queue if it exceeds the least by this much, and by half.
const QUEUE_US: u64 = 10_000;
/// No reader gets fewer bytes per second.
const FLOOR: f64 = 250e3;
/// The part of its rate that a reader keeps while there is a queue.
const KEPT: f64 = 0.8;
/// Without a queue the rate doubles in this time, and the limit ends after the second one.
const DOUBLES_IN_US: f64 = 3e6;
const FREE_AFTER_US: u64 = 20_000_000;
/// A round trip that stays long for this time is not this reader's doing: the route has changed, or others fill the port.
const IN_VAIN_AFTER_US: u64 = 5_000_000;

/// What the kernel says of the reader's connection.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Look {
    pub(super) at_us: u64,
    /// Bytes that the reader's host has acknowledged.
    pub(super) acknowledged: u64,
    pub(super) round_trip_us: u64,
    pub(super) least_round_trip_us: u64,
}

/// See the head of the file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GivingWay {
    last: Option<Look>,
    /// Bytes per second.
    rate: Option<f64>,
    /// Since when every look has shown a queue, and when the last one did.
    queue_since_us: Option<u64>,
    queue_at_us: u64,
    /// The round trip that giving way could not shorten.
    accepted_us: u64,
}

impl GivingWay {
    /// Bytes per second; `None` for no limit.
    pub(super) fn rate(&self) -> Option<u64> {
        self.rate.map(|rate| rate as u64)
    }

    /// Takes a look. Call it only while the node has producers.
    pub(super) fn follow(&mut self, look: Look) {
        let Some(last) = self.last.filter(|last| look.at_us - last.at_us < PAUSE_US) else {
            self.last = Some(look);
            return;
        };
        let elapsed_us = look.at_us - last.at_us;
        // A change takes a round trip to show.
        if elapsed_us < LOOK_EVERY_US.max(look.round_trip_us) {
            return;
        }
        self.last = Some(look);
        self.accepted_us = self.accepted_us.min(look.round_trip_us);
        let usual_us = look.least_round_trip_us.max(self.accepted_us);
        if look.round_trip_us <= usual_us + QUEUE_US.max(usual_us / 2) {
            self.queue_since_us = None;
            let raised = self.rate.map(|rate| rate * (elapsed_us as f64 / DOUBLES_IN_US).exp2());
            self.rate = raised.filter(|_| look.at_us - self.queue_at_us < FREE_AFTER_US);
        } else if look.at_us - *self.queue_since_us.get_or_insert(look.at_us) >= IN_VAIN_AFTER_US {
            *self = GivingWay { last: Some(look), accepted_us: look.round_trip_us, ..GivingWay::default() };
        } else {
            self.queue_at_us = look.at_us;
            // A queue that shrinks needs no more.
            if self.rate.is_none() || look.round_trip_us >= last.round_trip_us {
                let delivered = look.acknowledged.saturating_sub(last.acknowledged) as f64 * 1e6 / elapsed_us as f64;
                // A reader that has paused between two fetches has not lost its rate.
                let present = self.rate.map_or(delivered, |rate| delivered.clamp(rate / 2.0, rate));
                self.rate = Some((KEPT * present).max(FLOOR));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PORT: f64 = 12.5e6;

    /// A minute of readers on a port with a queue of 600 ms. `distance_us` gives the round trip without it, for each second. Returns the
    /// median wait in the queue in milliseconds, and the readers' percentage of the port.
    fn minute(readers: usize, wanted: f64, distance_us: impl Fn(u64) -> u64) -> (u64, u64) {
        let mut all = vec![(GivingWay::default(), 0.0); readers];
        let (mut queued, mut waits) = (0.0, Vec::new());
        for step in 0..6_000 {
            let rate = |reader: &GivingWay| reader.rate.unwrap_or(f64::MAX).min(wanted);
            let offered: f64 = all.iter().map(|(reader, _)| rate(reader) / 100.0).sum();
            let carried = (queued + offered).min(PORT / 100.0);
            queued = (queued + offered - carried).min(0.6 * PORT);
            let (at_us, wait_us) = (step * 10_000, (queued / PORT * 1e6) as u64);
            waits.push(wait_us / 1_000);
            for (reader, got) in &mut all {
                *got += carried * rate(reader) / 100.0 / offered;
                let round_trip_us = distance_us(step / 100) + wait_us;
                reader.follow(Look { at_us, acknowledged: *got as u64, round_trip_us, least_round_trip_us: distance_us(0) });
            }
        }
        waits.sort_unstable();
        (waits[waits.len() / 2], (all.iter().map(|(_, got)| got).sum::<f64>() / 60.0 / PORT * 100.0).round() as u64)
    }

    #[test]
    fn readers_that_fill_a_port_keep_its_queue_short_and_most_of_its_rate() {
        for readers in [1, 4, 16] {
            let (wait_ms, percent) = minute(readers, 1e8, |_| 10_000);
            assert!(wait_ms <= 10 && percent >= 75, "{readers} readers: {wait_ms} ms, {percent} %");
        }
    }

    #[test]
    fn a_reader_that_causes_no_queue_keeps_its_rate_also_on_a_longer_route() {
        assert_eq!(minute(1, PORT / 2.0, |_| 80_000), (0, 50));
        let (_, percent) = minute(1, PORT / 2.0, |second| if second < 10 { 2_000 } else { 80_000 });
        assert!(percent >= 45, "{percent} %");
    }
}
