//! Offers the CPU to other threads between records and between rows, and leaves the shard alone between fetches.
//!
//! A low priority is not enough: measured on two cores, bursts of 300 us at idle priority added 200 us to a producer's p99, and the same
//! work with yields added 20 us.

use std::cell::Cell;
use std::time::{Duration, Instant};

use coreline_reports::embed::Peeked;

/// After a fetch, a reader rests so many times as long as it has waited for the answer.
const REST_PER_WAIT: u32 = 3;
/// It never rests longer than this rate needs: a wait for a distant leader or for the tier is no load on a shard.
const RESTED_BYTES_PER_SECOND: f64 = (16 << 20) as f64;
/// What a fetch counts at least.
pub(crate) const FETCH_COST_BYTES: usize = 4 << 10;
/// Work between two offers.
const BURST: Duration = Duration::from_micros(20);
/// An offer that is taken for longer shows a saturated host. There each would cost a whole turn, so they become rare.
const TAKEN_FOR_LONG: Duration = Duration::from_millis(2);

thread_local! {
    static NEXT: Cell<Option<Instant>> = const { Cell::new(None) };
}

pub(crate) fn step() {
    let now = Instant::now();
    if NEXT.get().is_none_or(|next| next <= now) {
        std::thread::yield_now();
        let away = now.elapsed();
        NEXT.set(Some(now + away + if away > TAKEN_FOR_LONG { 10 * away } else { BURST }));
    }
}

/// Pauses after a fetch. An idle node answers at once, and is asked again soon.
pub(crate) fn rest_after(peeked: &Peeked) {
    #[allow(clippy::disallowed_methods, reason = "a thread of the console, not a shard")]
    std::thread::sleep(rest(peeked.bytes, peeked.waited));
}

fn rest(bytes: usize, waited: Duration) -> Duration {
    (REST_PER_WAIT * waited).min(Duration::from_secs_f64(bytes.max(FETCH_COST_BYTES) as f64 / RESTED_BYTES_PER_SECOND))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_rests_longer_the_slower_the_node_answers_up_to_a_limit() {
        let rests = [100, 1_000, 30_000].map(|us| rest(64 << 10, Duration::from_micros(us)).as_micros());
        assert_eq!(rests, [300, 3_000, 3_906]);
    }
}
