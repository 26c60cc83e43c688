//! Watches a consumer's partitions on their owner shard, from one fetch to the next, so that a shard without news is never woken.
//!
//! A watch is a call for a list of presumed offsets (`watch_list.rs`). If they are right it stands, and is answered when one changes.
//! Both shards share a [`Signal`], which turns stale in the moment that a high watermark moves. So a fetch that relies on a standing watch
//! misses no record that was acknowledged before it. Caller: `serve.rs`, for `handler/fetch/owners.rs`.

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Poll, Wake};

use coreline_storage::io::Disk;
use futures_util::task::AtomicWaker;

use super::messages::{Ends, FetchPart, Fetched, Grant};
use super::watch_list::{Change, Finding, ListId};
use super::{PartitionManager, fetch};
use crate::runtime::yield_budget::Pace;
use crate::spare::List;

/// Set by the owner: it has found the offsets right.
const STANDS: u8 = 1;
/// Set by the owner: they are not right any more.
const STALE: u8 = 2;
/// Set by the owner: only records of open transactions have come, so it does not answer yet.
const LINGERS: u8 = 4;
/// Set by the owner for itself: the offsets are to be compared again.
const MOVED: u8 = 8;
/// Set by the consumer's shard during a fetch. Between fetches no answer is sent, because it would hold records.
const AWAITED: u8 = 16;
/// Set by the consumer's shard: it needs the answer now, with or without news.
const HURRIED: u8 = 32;

/// The state of one watch, which the consumer's shard reads without waking the owner.
#[derive(Debug, Default)]
pub struct Signal {
    state: AtomicU8,
    /// Only the owner shard touches it.
    task: AtomicWaker,
}

/// What a watch means for a fetch that is about to be answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The presumed offsets are right.
    Unchanged,
    /// Its answer is on the way.
    Answering,
    /// The partitions have to be read.
    Outdated,
}

impl Signal {
    /// Prepares for a new watch.
    pub fn reset(&mut self, is_awaited: bool) {
        *self.state.get_mut() = if is_awaited { AWAITED } else { 0 };
    }

    /// Marks the start or the end of a fetch. False if the watch is of no more use.
    pub fn set_awaited(&self, is_awaited: bool) -> bool {
        (if is_awaited { self.set(AWAITED) } else { self.clear(AWAITED) }) & STALE == 0
    }

    /// Demands the answer of an awaited watch, unless it stands.
    pub fn hurry(&self) -> Verdict {
        let verdict = |state: u8| match state & (STANDS | STALE | LINGERS) {
            STANDS => Verdict::Unchanged,
            state if state & LINGERS != 0 => Verdict::Outdated,
            _ => Verdict::Answering,
        };
        let mut state = self.state.load(Ordering::Acquire);
        while verdict(state) == Verdict::Answering
            && let Err(changed) = self.state.compare_exchange(state, state | HURRIED, Ordering::AcqRel, Ordering::Acquire)
        {
            state = changed;
        }
        verdict(state)
    }

    /// Has the list compared again, although nothing is known to have changed.
    pub(super) fn sweep(&self) {
        self.set(MOVED);
        self.task.wake();
    }

    pub(super) fn forget_task(&self) {
        self.task.take();
    }

    /// Waits until there is something to compare.
    fn moved(&self) -> impl Future<Output = ()> {
        poll_fn(|cx| {
            self.task.register(cx.waker());
            if self.clear(MOVED) & MOVED == 0 { Poll::Pending } else { Poll::Ready(()) }
        })
    }

    fn set(&self, bit: u8) -> u8 {
        self.state.fetch_or(bit, Ordering::AcqRel)
    }

    fn clear(&self, bit: u8) -> u8 {
        self.state.fetch_and(!bit, Ordering::AcqRel)
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.set(STALE | MOVED);
        self.task.wake();
    }
}

/// Applies the changes to a list and waits for news. Returns the places whose offsets are wrong, and their records that are in memory.
/// Never ends if the news come between two fetches.
pub(super) async fn news<D: Disk>(
    partitions: &PartitionManager<D>,
    id: &Arc<ListId>,
    changes: List<Change>,
    signal: &Arc<Signal>,
    max_bytes: i32,
) -> (List<usize>, List<Fetched>) {
    let list = partitions.watches.get(id);
    let _attending = list.attend(signal, changes);
    partitions.metrics().keep_sampling();
    let (mut pace, mut worst) = (Pace::new(), Finding::Right);
    loop {
        while let Some(finding) = list.compare_next(partitions) {
            worst = worst.max(finding);
            pace.step().await;
        }
        if worst == Finding::Right && signal.set(STANDS) & (STALE | HURRIED) == 0 {
            signal.moved().await;
            continue;
        }
        if signal.set(STALE) & AWAITED == 0 {
            return pending().await;
        }
        if worst != Finding::Hidden || signal.set(LINGERS) & HURRIED != 0 {
            break;
        }
        signal.moved().await;
    }
    let wrong = list.wrong();
    let fetched = fetch::read_granted(partitions, wrong.iter().map(|(_, part)| (part, Grant::Memory)), max_bytes).await;
    (wrong.iter().map(|(place, _)| *place).collect(), fetched)
}

/// Waits for news, and returns the records of all parts that are in memory. Never ends if the news come between two fetches.
pub async fn watch<D: Disk>(
    partitions: &PartitionManager<D>,
    parts: &[(FetchPart, Ends)],
    signal: &Arc<Signal>,
    max_bytes: i32,
) -> List<Fetched> {
    let changes = parts.iter().enumerate().map(|(place, entry)| Change { place, entry: Some(*entry) }).collect();
    news(partitions, &Arc::default(), changes, signal, 0).await;
    fetch::read_granted(partitions, parts.iter().map(|(part, _)| (part, Grant::Memory)), max_bytes).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_demanded_only_from_a_watch_that_will_give_it() {
        let table = [
            (0, Verdict::Answering),
            (STANDS, Verdict::Unchanged),
            (STANDS | MOVED, Verdict::Unchanged),
            (STANDS | STALE, Verdict::Answering),
            (STALE, Verdict::Answering),
            (STANDS | STALE | LINGERS, Verdict::Outdated),
        ];
        for (state, verdict) in table {
            let signal = Signal::default();
            signal.set(AWAITED | state);
            assert_eq!((signal.hurry(), signal.set(0) & HURRIED != 0), (verdict, verdict == Verdict::Answering), "{state:#b}");
        }
    }
}
