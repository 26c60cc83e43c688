//! Two ways to wait on the executor: for a duration, and for one turn of the reactor.

use std::future::Future;
use std::io::{self, PipeReader};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use glommio::io::PollableFd;
use glommio::timer::Timer;

/// A long timeout in place of none.
const LONGEST: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Completes after a duration, never early. Must be polled on a glommio executor.
pub struct Sleep {
    until: Instant,
    timer: Option<Timer>,
}

impl Sleep {
    /// Completes `duration` from now, at most after a hundred years.
    #[must_use]
    pub fn new(duration: Duration) -> Sleep {
        Sleep { until: Instant::now() + duration.min(LONGEST), timer: None }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let until = self.until;
        Pin::new(self.timer.get_or_insert_with(|| Timer::new(until.saturating_duration_since(Instant::now())))).poll(cx).map(drop)
    }
}

/// Yields so that the reactor checks its rings and the other queues run.
///
/// A plain yield is not enough. A shard's preempt timer never fires, so the executor first runs everything runnable in the task's own
/// queue, including the yielding task. Disk completions and the other queues would wait until the loop ends.
#[derive(Debug)]
pub struct ReactorTurn {
    /// The read end of a pipe whose write end is closed. It is always ready, so waiting for it is one pass through the reactor.
    ready: PollableFd<PipeReader>,
}

impl ReactorTurn {
    /// Creates one for the current executor. Holds one descriptor.
    ///
    /// # Errors
    /// If no descriptor is left.
    pub fn new() -> io::Result<ReactorTurn> {
        let (reader, writer) = io::pipe()?;
        drop(writer);
        Ok(ReactorTurn { ready: PollableFd::new(reader).map_err(io::Error::from)? })
    }

    /// Waits for one turn of the reactor.
    pub async fn take(&self) {
        // A failed poll has gone through the reactor too.
        drop(self.ready.readable().await);
    }
}
