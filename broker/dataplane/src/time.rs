//! What time it is. The only place of a shard that asks the system, so that a simulation can set the time of its thread.

use std::cell::Cell;
use std::time::{Duration, Instant};

pub use coreline_reactor::Tick;

/// When a simulation begins, milliseconds since 1970.
const SIMULATION_BEGINS_MS: i64 = 1_750_000_000_000;

thread_local! {
    /// Time since the begin of the simulation that runs on this thread.
    static SIMULATED: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// This moment on the monotonic clock.
#[inline]
pub fn tick() -> Tick {
    match SIMULATED.get() {
        None => Tick::now(),
        Some(since) => Tick::origin() + since,
    }
}

/// The same as an `Instant`, which costs more.
pub fn now() -> Instant {
    tick().instant()
}

/// Microseconds on the same clock; near 0 at the first call.
#[inline]
pub fn monotonic_us() -> u64 {
    us_at(tick())
}

/// A moment on the clock of [`monotonic_us`].
#[inline]
pub fn us_at(moment: Tick) -> u64 {
    // One more than the truth, so that a stamp of 0 can mean "never".
    moment.us_since(Tick::origin()) + 1
}

/// The same for an `Instant`.
pub fn monotonic_us_at(moment: Instant) -> u64 {
    us_at(moment.into())
}

/// The first moment at which [`monotonic_us`] gives this value.
#[inline]
pub fn tick_at(us: u64) -> Tick {
    Tick::origin().plus_us(us.saturating_sub(1))
}

/// Time of day, milliseconds since 1970.
pub fn now_ms() -> i64 {
    match SIMULATED.get() {
        None => coreline_reactor::epoch_ms(),
        Some(since) => SIMULATION_BEGINS_MS + since.as_millis() as i64,
    }
}

/// Sets the time of this thread, or gives it back to the system.
pub fn simulate(since_begin: Option<Duration>) {
    SIMULATED.set(since_begin);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_simulation_sets_all_clocks_of_its_thread_and_of_no_other() {
        simulate(Some(Duration::from_secs(1)));
        let (before, us, ms) = (now(), monotonic_us(), now_ms());
        simulate(Some(Duration::from_secs(3)));
        assert_eq!(now() - before, Duration::from_secs(2));
        assert_eq!((monotonic_us() - us, now_ms() - ms), (2_000_000, 2_000));
        let elsewhere = std::thread::spawn(now_ms).join().expect("the clock does not panic");
        assert_ne!(elsewhere, now_ms());
        simulate(None);
        assert!(now_ms() > SIMULATION_BEGINS_MS + 3_000, "the system has its own time again");
    }
}
