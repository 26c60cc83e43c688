//! Watches a consumer's partitions on their owner shard, from one fetch to the next, so that a shard without news is never woken.
//!
//! A watch is a call for a list of presumed offsets (`watch_list.rs`). If they are right it stands, and is answered when one changes.
//! Both shards share a [`Signal`], which turns stale in the moment that a high watermark moves. So a fetch that relies on a standing watch
//! misses no record that was acknowledged before it. Caller: `serve.rs`, for `handler/fetch/watches.rs`.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, ready};

use coreline_storage::io::Disk;
use futures_util::task::AtomicWaker;

use super::messages::{Ends, FetchPart, Fetched, Grant};
use super::watch_list::{Change, Finding, ListId, WatchList};
use super::{PartitionManager, fetch};
use crate::runtime::yield_budget::PolledPace;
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
        if is_awaited { self.mark_awaited() } else { self.mark_idle() }
    }

    /// A fetch begins, so the owner may answer. False if the watch is stale and has to be dropped: the owner may have given up.
    #[must_use]
    pub(crate) fn mark_awaited(&self) -> bool {
        self.set(AWAITED) & STALE == 0
    }

    /// The fetch ends, so the owner must not answer. False if the watch is stale and has to be dropped: it may have answered.
    #[must_use]
    pub(crate) fn mark_idle(&self) -> bool {
        self.clear(AWAITED) & STALE == 0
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

    /// Whether there is something to compare. If not, the task is woken then.
    fn has_moved(&self, cx: &Context<'_>) -> bool {
        if self.clear(MOVED) & MOVED != 0 {
            return true;
        }
        // Only this thread sets the bit, so it cannot come in between.
        self.task.register(cx.waker());
        false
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

/// A call of a watch list, on its owner shard.
pub(super) struct Watching<D: Disk> {
    /// Keeps the list.
    _id: Arc<ListId>,
    list: Rc<WatchList<D>>,
    signal: Arc<Signal>,
    worst: Finding,
    pace: PolledPace,
    step: Step,
}

enum Step {
    Comparing,
    /// Until a partition moves.
    Waiting,
    /// The news have come between two fetches, so nobody wants the answer.
    Outdated,
}

impl<D: Disk> Watching<D> {
    /// Applies the changes to a list, and replaces its last call.
    pub(super) fn begin(partitions: &PartitionManager<D>, id: Arc<ListId>, changes: List<Change>, signal: Arc<Signal>) -> Watching<D> {
        let list = partitions.watches.get(&id);
        list.attend(&signal, changes);
        partitions.metrics().keep_sampling();
        Watching { _id: id, list, signal, worst: Finding::Right, pace: PolledPace::default(), step: Step::Comparing }
    }

    /// Ready when the consumer has to hear of the entries that are wrong. Never if the news come between two fetches.
    fn poll_news(&mut self, partitions: &PartitionManager<D>, cx: &mut Context<'_>) -> Poll<()> {
        let signal = &self.signal;
        loop {
            match self.step {
                Step::Comparing => {}
                Step::Waiting if signal.has_moved(cx) => self.step = Step::Comparing,
                _ => return Poll::Pending,
            }
            ready!(self.list.compare(partitions, &mut self.worst, &mut self.pace, cx));
            self.step = if self.worst == Finding::Right && signal.set(STANDS) & (STALE | HURRIED) == 0 {
                Step::Waiting
            } else if signal.set(STALE) & AWAITED == 0 {
                Step::Outdated
            } else if self.worst == Finding::Hidden && signal.set(LINGERS) & HURRIED == 0 {
                Step::Waiting
            } else {
                return Poll::Ready(());
            };
        }
    }

    /// Waits for news. Returns the places whose offsets are wrong, and their records that are in memory.
    pub(super) async fn news(mut self, partitions: &Rc<PartitionManager<D>>, max_bytes: i32) -> (List<usize>, List<Fetched>) {
        poll_fn(|cx| self.poll_news(partitions, cx)).await;
        let mut news = (List::default(), List::default());
        if let Some(reading) = self.list.read_wrong(partitions, max_bytes, &mut news) {
            let (places, fetched) = reading.await;
            news.0.extend(places);
            news.1.extend(fetched);
        }
        news
    }
}

impl<D: Disk> Drop for Watching<D> {
    fn drop(&mut self) {
        self.signal.task.take();
    }
}

/// Waits for news, and returns the records of all parts that are in memory. Never ends if the news come between two fetches.
pub async fn watch<D: Disk>(
    partitions: &PartitionManager<D>,
    parts: &[(FetchPart, Ends)],
    signal: &Arc<Signal>,
    max_bytes: i32,
) -> List<Fetched> {
    let changes = parts.iter().enumerate().map(|(place, entry)| Change { place, entry: Some(*entry) }).collect();
    let mut watching = Watching::begin(partitions, Arc::default(), changes, Arc::clone(signal));
    poll_fn(|cx| watching.poll_news(partitions, cx)).await;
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
