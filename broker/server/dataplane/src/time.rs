//! What time it is. The only place of a shard that asks the system, so that a simulation can set the time of its thread.
//!
//! In a cluster, the time of day is the monotonic clock plus an origin that most nodes agree on (`cluster/clock/majority.rs`). A clock that
//! is wrong, or jumps, therefore reaches no stamp and no decision. A node without others compares its clock with the time that it last
//! believed (`start/clock_watch.rs`).

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime};

pub use coreline_reactor::Tick;

/// When a simulation begins, milliseconds since 1970.
const SIMULATION_BEGINS_MS: i64 = 1_750_000_000_000;
/// In place of an origin: the system's clock applies.
const SYSTEM: i64 = i64::MIN;
/// In place of the earliest origin: it is not known.
const UNKNOWN: i64 = i64::MIN + 1;

/// The fields of [`Origins`], for all threads. Each is valid by itself.
static ORIGINS: [AtomicI64; 3] = [const { AtomicI64::new(SYSTEM) }; 3];

/// A clock that moves further than this against the monotonic one has jumped.
pub const JUMP_MIN_MS: i64 = 600_000;
/// The origin of the time that the node last believed, in milliseconds; [`SYSTEM`] before that.
static BELIEVED: AtomicI64 = AtomicI64::new(SYSTEM);

/// What a node of a cluster takes for the time of day at which [`monotonic_us`] was 0, in microseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origins {
    /// For [`now_ms`].
    pub now_us: i64,
    /// For [`passed_ms`]; `None` if the node cannot tell.
    pub earliest_us: Option<i64>,
    /// For [`latest_ms`].
    pub latest_us: i64,
}

/// The places in [`ORIGINS`].
#[derive(Clone, Copy)]
enum Origin {
    Now,
    Earliest,
    Latest,
}

/// The time of day of a simulated node.
#[derive(Clone, Copy)]
struct SimulatedClock {
    /// How far its system's clock is ahead.
    error_ms: i64,
    origins: [i64; 3],
}

thread_local! {
    /// The node whose task the simulation runs.
    static SIMULATED_NODE: Cell<u32> = const { Cell::new(0) };
    static SIMULATED_CLOCKS: RefCell<BTreeMap<u32, SimulatedClock>> = const { RefCell::new(BTreeMap::new()) };
    /// Time since the begin of the simulation that runs on this thread.
    static SIMULATED: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Keeps a log line from coming too often.
#[derive(Debug, Default)]
pub(crate) struct LogLimit(Cell<Option<Instant>>);

impl LogLimit {
    /// True at most once in this time.
    pub(crate) fn is_due(&self, every: Duration) -> bool {
        let now = now();
        let is_due = self.0.get().is_none_or(|logged_at| now.saturating_duration_since(logged_at) >= every);
        if is_due {
            self.0.set(Some(now));
        }
        is_due
    }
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

/// The same in milliseconds.
pub fn monotonic_ms() -> i64 {
    (monotonic_us() / 1_000) as i64
}

/// A moment on the clock of [`monotonic_us`].
#[inline]
pub fn us_at(moment: Tick) -> u64 {
    // One more than the truth, so that a stamp of 0 can mean "never".
    moment.us_since(Tick::origin()) + 1
}

/// The first moment at which [`monotonic_us`] gives this value.
#[inline]
pub(crate) fn tick_at(us: u64) -> Tick {
    Tick::origin().plus_us(us.saturating_sub(1))
}

/// Time of day, milliseconds since 1970.
pub fn now_ms() -> i64 {
    time_of_day(Origin::Now)
}

/// A time of day that has certainly passed, for decisions that remove or abort something. It is [`now_ms`] unless the clocks of the
/// cluster are in dispute, and 0 if the node cannot tell.
pub fn passed_ms() -> i64 {
    let passed_ms = time_of_day(Origin::Earliest);
    // In this order, so that a jump between the two readings does no harm.
    if jump_ms().is_some() { 0 } else { passed_ms }
}

/// How far the clock has jumped ahead since [`believe`], if it has and no other node can tell whether it is right.
pub fn jump_ms() -> Option<i64> {
    let believed_ms = BELIEVED.load(Ordering::Relaxed);
    if believed_ms == SYSTEM || SIMULATED.get().is_some() || ORIGINS[Origin::Now as usize].load(Ordering::Relaxed) != SYSTEM {
        return None;
    }
    Some(system_ms() - believed_ms - monotonic_ms()).filter(|ms| ms.abs() > JUMP_MIN_MS)
}

/// Takes this for the right time of day at this moment.
pub fn believe(now_ms: i64) {
    if SIMULATED.get().is_none() {
        BELIEVED.store(now_ms - monotonic_ms(), Ordering::Relaxed);
    }
}

/// The latest that the time of day may be, for a stamp from which another node counts an expiry.
pub(crate) fn latest_ms() -> i64 {
    time_of_day(Origin::Latest)
}

#[inline]
fn time_of_day(origin: Origin) -> i64 {
    let origin_us = match SIMULATED.get() {
        None => ORIGINS[origin as usize].load(Ordering::Relaxed),
        Some(_) => with_simulated_clock(SIMULATED_NODE.get(), |clock| clock.origins[origin as usize]),
    };
    match origin_us {
        SYSTEM => system_ms(),
        UNKNOWN => 0,
        _ => ((origin_us + monotonic_us() as i64) / 1_000).max(0),
    }
}

/// The time of day by this host's own clock, which may be wrong.
#[inline]
pub fn system_ms() -> i64 {
    match SIMULATED.get() {
        None => coreline_reactor::epoch_ms(),
        Some(since) => simulated_system_us(since) / 1_000,
    }
}

/// What this host's own clock showed when [`monotonic_us`] was 0, if it was not set since.
pub fn system_origin_us() -> i64 {
    let read = || {
        let system_us = match SIMULATED.get() {
            None => SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as i64),
            Some(since) => simulated_system_us(since),
        };
        system_us - monotonic_us() as i64
    };
    // The thread may lose its CPU between the two clocks, which makes a result too small.
    read().max(read()).max(read())
}

/// Sets the time of day of the whole node, or gives it back to the system's clock.
pub fn follow(origins: Option<Origins>) {
    let all = origins.map_or([SYSTEM; 3], |origins| [origins.now_us, origins.earliest_us.unwrap_or(UNKNOWN), origins.latest_us]);
    match SIMULATED.get() {
        None => ORIGINS.iter().zip(all).for_each(|(shared, origin_us)| shared.store(origin_us, Ordering::Relaxed)),
        Some(_) => with_simulated_clock(SIMULATED_NODE.get(), |clock| clock.origins = all),
    }
}

/// Sets the time of this thread, or gives it back to the system.
pub fn simulate(since_begin: Option<Duration>) {
    SIMULATED.set(since_begin);
    if since_begin.is_none() {
        SIMULATED_NODE.set(0);
        SIMULATED_CLOCKS.take();
    }
}

/// Gives this thread the time of day of a simulated node.
pub(crate) fn simulate_node(node: u32) {
    SIMULATED_NODE.set(node);
}

/// Sets the system's clock of a simulated node this far ahead. Its monotonic clock does not change.
pub fn simulate_clock_error(node: u32, error_ms: i64) {
    with_simulated_clock(node, |clock| clock.error_ms = error_ms);
}

#[cold]
fn simulated_system_us(since: Duration) -> i64 {
    let error_ms = with_simulated_clock(SIMULATED_NODE.get(), |clock| clock.error_ms);
    (SIMULATION_BEGINS_MS + error_ms) * 1_000 + since.as_micros() as i64
}

#[cold]
fn with_simulated_clock<T>(node: u32, act: impl FnOnce(&mut SimulatedClock) -> T) -> T {
    SIMULATED_CLOCKS.with_borrow_mut(|clocks| act(clocks.entry(node).or_insert(SimulatedClock { error_ms: 0, origins: [SYSTEM; 3] })))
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

    #[test]
    fn a_jump_of_the_system_clock_moves_only_a_node_that_follows_no_origin() {
        simulate(Some(Duration::from_secs(1)));
        let (before_ms, origin_us) = (now_ms(), system_origin_us());
        follow(Some(Origins { now_us: origin_us, earliest_us: None, latest_us: origin_us + 7_000 }));
        simulate_clock_error(0, 600_000);
        assert_eq!([system_ms(), now_ms(), passed_ms(), latest_ms()], [before_ms + 600_000, before_ms, 0, before_ms + 7]);
        follow(None);
        assert_eq!([now_ms(), passed_ms(), latest_ms()], [before_ms + 600_000; 3]);
        simulate(None);
    }
}
