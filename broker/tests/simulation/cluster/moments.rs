//! `Moments`: tells the faults when something delicate has just happened on a node, so that they can aim at it.

use std::cell::Cell;
use std::rc::Rc;

use futures_channel::oneshot;

#[derive(Clone, Copy, Debug)]
pub(super) enum Moment {
    /// It has begun to lead a partition.
    Elected,
    /// The ISR of a partition that it leads has changed.
    IsrChanged,
    /// It has removed the end of a log.
    Truncated,
    /// It has voted in the quorum.
    Voted,
    /// It has registered and opened its partitions.
    Opened,
    /// It leads the quorum and has an entry that nobody has applied.
    Proposed,
    /// It has records that are not settled.
    Appended,
    /// One of its logs has been given another shard.
    Passing,
}

#[derive(Default)]
pub(super) struct Moments {
    /// A bit for each kind of moment that is waited for.
    wanted: Cell<u64>,
    waiting: Cell<Option<oneshot::Sender<usize>>>,
    timed: Rc<()>,
}

impl Moments {
    /// Says that a check with a time limit runs, until the result is dropped.
    pub(super) fn begin_timing(&self) -> Rc<()> {
        Rc::clone(&self.timed)
    }

    pub(super) fn is_timed(&self) -> bool {
        Rc::strong_count(&self.timed) > 1
    }

    pub(super) fn note(&self, moment: Moment, node: usize) {
        if self.wanted.get() & (1 << moment as u32) != 0
            && let Some(waiting) = self.waiting.take()
        {
            // The fault may have given up waiting.
            let _ = waiting.send(node);
        }
    }

    /// Waits for a moment of the kinds whose bits are set, and returns its node.
    pub(super) async fn next(&self, kinds: u64) -> usize {
        let (waiting, moment) = oneshot::channel();
        self.wanted.set(kinds);
        self.waiting.set(Some(waiting));
        moment.await.expect("only one fault waits at a time")
    }
}
