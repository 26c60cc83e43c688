//! `Tick`: a moment of the monotonic clock as one integer. Reading and comparing it costs a third of what an `Instant` does.

#![allow(unsafe_code)]

use std::ops::Add;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// Nanoseconds of `CLOCK_MONOTONIC`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tick(u64);

/// One moment in both forms. The tick is read second, so [`Tick::instant`] is never ahead of `Instant::now`.
static ORIGIN: LazyLock<(Tick, Instant)> = LazyLock::new(|| {
    // The thread may lose its CPU between two readings, so the closest of several pairs counts.
    let tries = [(); 4].map(|()| (Tick::now(), Instant::now(), Tick::now()));
    let (_, instant, tick) = tries.into_iter().min_by_key(|(before, _, after)| after.0 - before.0).expect("there are four");
    (tick, instant)
});

#[inline]
fn read(clock: libc::clockid_t) -> libc::timespec {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call only writes to `time`. It cannot fail for the two clocks of this file.
    unsafe { libc::clock_gettime(clock, &raw mut time) };
    time
}

/// The time of day in milliseconds since 1970; 0 before that.
#[inline]
pub fn epoch_ms() -> i64 {
    let time = read(libc::CLOCK_REALTIME);
    (time.tv_sec * 1000 + time.tv_nsec / 1_000_000).max(0)
}

impl Tick {
    /// This moment.
    #[inline]
    pub fn now() -> Tick {
        let time = read(libc::CLOCK_MONOTONIC);
        Tick(time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64)
    }

    /// A fixed moment of this process, no later than the first call.
    #[inline]
    pub fn origin() -> Tick {
        ORIGIN.0
    }

    /// Nanoseconds since an earlier moment; 0 if that is later.
    #[inline]
    pub fn ns_since(self, earlier: Tick) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// The same in microseconds, rounded down.
    #[inline]
    pub fn us_since(self, earlier: Tick) -> u64 {
        self.ns_since(earlier) / 1000
    }

    /// The same as a duration.
    #[inline]
    pub fn since(self, earlier: Tick) -> Duration {
        Duration::from_nanos(self.ns_since(earlier))
    }

    /// So many microseconds later, at most at the end of the clock's range.
    #[inline]
    pub fn plus_us(self, us: u64) -> Tick {
        Tick(self.0.saturating_add(us.saturating_mul(1000)))
    }

    /// The same moment as an `Instant`. [`Tick::from`] gives it back exactly.
    #[inline]
    pub fn instant(self) -> Instant {
        let (tick, instant) = *ORIGIN;
        if self >= tick { instant + self.since(tick) } else { instant - tick.since(self) }
    }
}

impl From<Instant> for Tick {
    fn from(moment: Instant) -> Tick {
        let (tick, instant) = *ORIGIN;
        match moment.checked_duration_since(instant) {
            Some(after) => tick + after,
            None => Tick(tick.0.saturating_sub(nanoseconds(instant - moment))),
        }
    }
}

/// A sum beyond the clock's range of 584 years is its end.
impl Add<Duration> for Tick {
    type Output = Tick;

    #[inline]
    fn add(self, time: Duration) -> Tick {
        Tick(self.0.saturating_add(nanoseconds(time)))
    }
}

#[inline]
fn nanoseconds(time: Duration) -> u64 {
    time.as_secs().saturating_mul(1_000_000_000).saturating_add(time.subsec_nanos().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_a_moment_agree_before_and_after_the_origin() {
        let origin = Tick::origin();
        for tick in [Tick(origin.0 - 1_000_000_001), origin, Tick::now(), origin + Duration::from_secs(86_400)] {
            assert_eq!(Tick::from(tick.instant()), tick);
        }
        assert!(Tick::now().instant() <= Instant::now());
        assert_eq!([origin + Duration::MAX, origin.plus_us(u64::MAX)], [Tick(u64::MAX); 2]);
    }
}
