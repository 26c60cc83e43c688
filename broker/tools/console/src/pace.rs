//! Offers the CPU to other threads between records and between rows.
//!
//! A low priority is not enough: measured on two cores, bursts of 300 us at idle priority added 200 us to a producer's p99, and the same
//! work with yields added 20 us.

use std::cell::Cell;
use std::time::{Duration, Instant};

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
