//! Watches a consumer's partitions on their owner shard, from one fetch to the next, so that a shard without news is never woken.
//!
//! A watch names the offsets that the consumer's shard presumes. If they are right it stands, and is answered when one of them changes.
//! Both shards share a [`Signal`], which turns stale in the moment that a high watermark moves. So a fetch that relies on a standing watch
//! misses no record that was acknowledged before it. Caller: `serve.rs`, for `handler/fetch/owners.rs`.

use std::cell::RefCell;
use std::future::{pending, poll_fn};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Poll, Wake, Waker};

use coreline_storage::io::Disk;
use futures_util::task::AtomicWaker;

use super::fetch::{self, Watched};
use super::messages::{Ends, FetchPart, Fetched, Grant};
use super::{Partition, PartitionManager};
use crate::runtime::yield_budget::Pace;
use crate::spare::List;

/// Set by the owner: it has found the offsets right.
const STANDS: u8 = 1;
/// Set by the owner: they are not right any more.
const STALE: u8 = 2;
/// Set by the owner: only records of open transactions have come, so it does not answer yet.
const LINGERS: u8 = 4;
/// Set by the owner for itself: the offsets are to be compared again.
const SWEPT: u8 = 8;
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
        self.set(STALE);
        self.task.wake();
    }
}

/// The watches that stand on a shard: at most one for each connection of the node.
#[derive(Default)]
pub(super) struct Watches {
    slots: RefCell<Vec<Option<Arc<Signal>>>>,
    free: RefCell<Vec<usize>>,
}

impl Watches {
    /// Has all of them look for what changes without a high watermark: retention, a leader that is cut off, a follower to read from.
    pub(super) fn sweep(&self) {
        for signal in self.slots.borrow().iter().flatten() {
            signal.set(SWEPT);
            signal.task.wake();
        }
    }

    fn enter(&self, signal: &Arc<Signal>) -> Standing<'_> {
        let mut slots = self.slots.borrow_mut();
        let slot = self.free.borrow_mut().pop().unwrap_or(slots.len());
        if slot == slots.len() {
            slots.push(None);
        }
        assert!(slots[slot].replace(Arc::clone(signal)).is_none(), "slot {slot} has two watches");
        Standing(self, slot)
    }
}

/// A slot among the watches, until it is dropped.
struct Standing<'a>(&'a Watches, usize);

impl Drop for Standing<'_> {
    fn drop(&mut self) {
        if let Some(signal) = self.0.slots.borrow_mut()[self.1].take() {
            signal.task.take();
        }
        self.0.free.borrow_mut().push(self.1);
    }
}

/// Waits for news, and returns the records that are in memory. Never ends if the news come between two fetches.
pub async fn watch<D: Disk>(
    partitions: &PartitionManager<D>,
    parts: &[(FetchPart, Ends)],
    signal: &Arc<Signal>,
    max_bytes: i32,
) -> List<Fetched> {
    stand(partitions, parts, signal).await;
    loop {
        let state = signal.set(STALE);
        if state & AWAITED == 0 {
            return pending().await;
        }
        let answers = fetch::read_granted(partitions, parts.iter().map(|(part, _)| (part, Grant::Memory)), max_bytes).await;
        let both = || parts.iter().map(|(part, _)| part).zip(answers.iter());
        let is_hidden = both().all(|(part, found)| part.committed_only && found.ends().is_some_and(|ends| ends.are_reached_by(part)));
        if !is_hidden || state & LINGERS != 0 || signal.set(LINGERS) & HURRIED != 0 {
            return answers;
        }
        fetch::wait(partitions, both().map(|(part, found)| (*part, found.high_watermark.next()))).await;
    }
}

/// Returns when the presumed offsets are wrong, or the answer is demanded.
async fn stand<D: Disk>(partitions: &PartitionManager<D>, parts: &[(FetchPart, Ends)], signal: &Arc<Signal>) {
    let mut watched = List::default();
    let subscribe = |partition| watched.push(Watched::next_move(partition, Waker::from(Arc::clone(signal))));
    if are_right(partitions, parts, subscribe).await && signal.set(STANDS) & HURRIED == 0 {
        let _standing = partitions.watches.enter(signal);
        let is_swept = || {
            poll_fn(|cx| {
                signal.task.register(cx.waker());
                let state = signal.clear(SWEPT);
                if state & (STALE | SWEPT) == 0 { Poll::Pending } else { Poll::Ready(state & STALE == 0) }
            })
        };
        while is_swept().await && are_right(partitions, parts, drop).await {}
    }
    let mut pace = Pace::new();
    for _ in watched {
        pace.step().await;
    }
}

/// Compares the offsets, and passes each partition to `right` in the moment that it is found so.
async fn are_right<D: Disk>(
    partitions: &PartitionManager<D>,
    parts: &[(FetchPart, Ends)],
    mut right: impl FnMut(Rc<Partition<D>>),
) -> bool {
    let mut pace = Pace::new();
    for (part, presumed) in parts {
        pace.step().await;
        match partitions.get(part.partition) {
            Ok(partition) if partition.has_remote_answer(partitions.tiering.get(), part.want.fetch_offset) => return false,
            Ok(partition) if fetch::inspect(&partition, part).ends() == Some(*presumed) => right(partition),
            _ => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_demanded_only_from_a_watch_that_will_give_it() {
        let table = [
            (0, Verdict::Answering),
            (STANDS, Verdict::Unchanged),
            (STANDS | SWEPT, Verdict::Unchanged),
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
