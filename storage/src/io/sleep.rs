//! `Sleep`: waits on the executor for a duration.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// Completes after a duration, never early. Must be polled on an executor of `coreline_reactor`.
pub struct Sleep(coreline_reactor::Timer);

impl Sleep {
    /// Completes `duration` from now, at most after a hundred years.
    #[must_use]
    pub fn new(duration: Duration) -> Sleep {
        Sleep(coreline_reactor::sleep(duration))
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.0).poll(cx)
    }
}
