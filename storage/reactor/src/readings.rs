//! Shares readings of the clock between the executor and those who time its polls: the end of one poll or turn is the start of the next.

use std::cell::Cell;

use crate::tick::Tick;

thread_local! {
    /// The last reading, if no task has run since.
    static ENDED: Cell<Option<Tick>> = const { Cell::new(None) };
    /// The reading just before the present poll, until somebody takes it.
    static BEGAN: Cell<Option<Tick>> = const { Cell::new(None) };
}

/// When the present poll or submission began. Call first in it.
#[inline]
pub fn poll_began() -> Tick {
    BEGAN.take().unwrap_or_else(Tick::now)
}

/// Reads the clock. Call last in a poll.
#[inline]
pub fn poll_ends() -> Tick {
    let now = Tick::now();
    ENDED.replace(Some(now));
    now
}

/// The executor calls this before each poll, because not every task says when it ends.
#[inline]
pub(crate) fn poll_begins() {
    BEGAN.replace(ENDED.take());
}

/// This moment, for the executor between two polls.
#[inline]
pub(crate) fn between_polls() -> Tick {
    ENDED.get().unwrap_or_else(poll_ends)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_serves_only_the_poll_that_follows_it_at_once() {
        let later = |than: Tick| while Tick::now() == than {};
        let ended = poll_ends();
        later(ended);
        assert_eq!(between_polls(), ended);
        poll_begins();
        assert_eq!(poll_began(), ended);
        assert!(poll_began() > ended, "it is taken once");

        let ended = poll_ends();
        later(ended);
        poll_begins();
        poll_begins();
        assert!(poll_began() > ended, "a task that reads no clock has run in between");
    }
}
