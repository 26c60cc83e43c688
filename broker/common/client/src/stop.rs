//! `Stop`: records a signal to end the program, and how long running operations may still take.

use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Time to finish operations after a signal: records in flight, the last offset commit.
const GRACE: Duration = Duration::from_secs(5);
/// Longest single read: a signal that arrives just before a read does not interrupt it, so reads return regularly to check.
const LOOK_UP: Duration = Duration::from_secs(1);

/// A flag raised by a signal; it ends waits on sockets.
#[derive(Clone, Debug, Default)]
pub struct Stop(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    raised: Arc<AtomicBool>,
    /// Number of the signal, 0 for none.
    signal: Arc<AtomicUsize>,
    finishing: AtomicBool,
    /// When the signal was first noticed.
    since: OnceLock<Instant>,
    /// Replaces [`LOOK_UP`].
    look_up: Option<Duration>,
}

impl Stop {
    /// Ends waits when a flag of the caller's is raised. No signal interrupts a read then, so waits look at it this often.
    pub fn on(raised: Arc<AtomicBool>, look_up: Duration) -> Stop {
        Stop(Arc::new(Shared { raised, look_up: Some(look_up), ..Shared::default() }))
    }

    /// Whether a signal was received.
    pub fn is_raised(&self) -> bool {
        self.0.raised.load(Ordering::Relaxed)
    }

    /// The received signal.
    pub fn signal(&self) -> Option<i32> {
        i32::try_from(self.0.signal.load(Ordering::Relaxed)).ok().filter(|signal| *signal > 0)
    }

    /// The flag and the signal number, for signal handlers.
    pub fn flags(&self) -> (Arc<AtomicBool>, Arc<AtomicUsize>) {
        (Arc::clone(&self.0.raised), Arc::clone(&self.0.signal))
    }

    /// After this call, a signal does not end waits immediately: running operations may finish within [`GRACE`].
    pub fn finish_first(&self) {
        self.0.finishing.store(true, Ordering::Relaxed);
    }

    /// The longest single read.
    pub(super) fn look_up(&self) -> Duration {
        self.0.look_up.unwrap_or(LOOK_UP)
    }

    /// Whether a wait must end.
    pub(super) fn ends_wait(&self) -> bool {
        self.is_raised() && (!self.0.finishing.load(Ordering::Relaxed) || crate::world::since(self.since()) >= GRACE)
    }

    /// The deadline of a wait, which is earlier after a signal.
    pub(super) fn deadline(&self, deadline: Instant) -> Instant {
        if self.is_raised() { deadline.min(self.since() + GRACE) } else { deadline }
    }

    fn since(&self) -> Instant {
        *self.0.since.get_or_init(crate::world::now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_ends_waits_or_shortens_them() {
        let stop = Stop::default();
        let far = Instant::now() + Duration::from_secs(60);
        assert_eq!((stop.ends_wait(), stop.deadline(far), stop.signal()), (false, far, None));
        let (raised, signal) = stop.flags();
        raised.store(true, Ordering::Relaxed);
        signal.store(15, Ordering::Relaxed);
        assert_eq!((stop.ends_wait(), stop.signal()), (true, Some(15)));
        stop.finish_first();
        assert!(!stop.ends_wait(), "what is under way is finished");
        assert!(stop.deadline(far) <= Instant::now() + GRACE);
    }
}
