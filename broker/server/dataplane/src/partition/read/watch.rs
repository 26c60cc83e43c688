//! Watches a consumer's partitions on their owner shard, from one fetch to the next, so that a shard without news is never woken.
//!
//! A watch is a call for a list of presumed offsets (`watch_list.rs`). If they are right it stands, and is answered when one changes.
//! Both shards share a [`Signal`], which turns stale in the moment that a high watermark moves. So a fetch that relies on a standing watch
//! misses no record that was acknowledged before it. Caller: `serve.rs`, for `handler/fetch/watches.rs`.
//!
//! The consumer's shard never wakes the owner through the signal, and never waits for it without knowing that an answer will come. Each
//! side sets its bit and reads the other's in one atomic operation, so whichever comes second sees the first.
//!
//! ```text
//!  the owner's task (WatchStage)                                       the consumer's shard
//!
//!  ┌─► Compare ──── wrong ───────┐                                     a fetch begins: set AWAITED
//!  │     │ right                 ▼                                       saw STALE            drop the call
//!  │   Stand ── saw STALE ──► TurnStale ── no AWAITED ──► Outdated
//!  │   set STANDS  or HURRIED   set STALE                              it is to be answered: hurry
//!  │     │                       │    └──── otherwise ───► Answer        saw STANDS alone     use the presumed offsets
//!  │     │                       │ only hidden records       ▲           saw LINGERS          drop the call, and ask anew
//!  │     ▼                       ▼                           │           otherwise            set HURRIED, await the answer
//!  └── Wait ◄── no HURRIED ── Linger ──── saw HURRIED ───────┘
//!  MOVED                      set LINGERS                              it ends: clear AWAITED
//!                                                                        saw STALE            drop the call
//!  a partition moves: set STALE and MOVED, wake the task
//! ```
//!
//! One race: a watch stands between two fetches. A record arrives and sets `STALE`, and the owner's task is woken just as a fetch begins.
//!
//! - If the task reaches `TurnStale` first, it sees no `AWAITED` and gives up for good. The fetch then sets `AWAITED`, sees `STALE`, drops
//!   the call and sends a new one. The entry is still wrong in the list, so the new call brings the record.
//! - If the fetch is first, it also sees `STALE` and sends a new call. The task sees `AWAITED` and answers a call that was dropped, which
//!   costs a read and loses nothing.
//! - Only if the fetch has set `AWAITED` before the record arrived does it keep the call. Then the task must see `AWAITED`, and answers.
//!
//! The test at the bottom runs every order of these steps.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, ready};

use coreline_storage::io::Disk;
use futures_util::task::AtomicWaker;

use super::watch_list::{Change, Finding, ListId, WatchList};
use crate::partition::PartitionManager;
use crate::partition::messages::Fetched;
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
pub(crate) enum WatchStatus {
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

    /// Demands the answer of an awaited watch, unless it stands or lingers: then the owner sleeps, and would not see the demand.
    pub(crate) fn hurry(&self) -> WatchStatus {
        let verdict = |state: u8| match state & (STANDS | STALE | LINGERS) {
            STANDS => WatchStatus::Unchanged,
            state if state & LINGERS != 0 => WatchStatus::Outdated,
            _ => WatchStatus::Answering,
        };
        let mut state = self.state.load(Ordering::Acquire);
        // The bit is set only on the state that gave the verdict. Otherwise the owner might go to sleep in between.
        while verdict(state) == WatchStatus::Answering
            && let Err(changed) = self.state.compare_exchange(state, state | HURRIED, Ordering::AcqRel, Ordering::Acquire)
        {
            state = changed;
        }
        verdict(state)
    }

    /// Has the list compared again, although nothing is known to have changed.
    pub(in crate::partition) fn sweep(&self) {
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

    /// Returns the bits as they were before, like `clear`.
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
pub(crate) struct Watching<D: Disk> {
    /// Keeps the list.
    _id: Arc<ListId>,
    list: Rc<WatchList<D>>,
    pace: PolledPace,
    side: OwnerSide,
}

/// The owner's half of the protocol, without the list.
struct OwnerSide {
    signal: Arc<Signal>,
    /// The worst that any comparison of this call has found.
    worst: Finding,
    stage: WatchStage,
}

/// What the owner does next. Each stage touches the signal at most once, so the consumer's shard can only come in between two of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum WatchStage {
    /// Compare the entries that may be wrong. It sets `STALE` early if it has to yield after it has found one.
    Compare,
    /// They are right: say so.
    Stand,
    /// They are wrong, a partition has moved, or the answer was demanded: stop vouching, and see whether a fetch waits.
    TurnStale,
    /// Only records of open transactions have come: say that the answer is put off.
    Linger,
    /// Sleep until a partition moves.
    Wait,
    /// The news have come between two fetches, so nobody wants the answer. The call stays until the consumer's shard drops it.
    Outdated,
    /// The consumer has to hear of the entries that are wrong.
    Answer,
}

impl OwnerSide {
    fn new(signal: Arc<Signal>) -> OwnerSide {
        OwnerSide { signal, worst: Finding::Right, stage: WatchStage::Compare }
    }

    /// Goes on to the next stage. `compare` raises its argument to what it finds.
    #[inline(always)]
    fn step(&mut self, compare: impl FnOnce(&mut Finding, &mut Context<'_>) -> Poll<()>, cx: &mut Context<'_>) -> Poll<()> {
        self.stage = match self.stage {
            WatchStage::Compare => {
                if compare(&mut self.worst, cx).is_pending() {
                    // A wrong entry no longer waits for the high watermark, so a record that comes during the yield would not set the bit.
                    if self.worst != Finding::Right {
                        self.signal.set(STALE);
                    }
                    return Poll::Pending;
                }
                if self.worst == Finding::Right { WatchStage::Stand } else { WatchStage::TurnStale }
            }
            WatchStage::Stand => {
                let before = self.signal.set(STANDS);
                if before & (STALE | HURRIED) == 0 { WatchStage::Wait } else { WatchStage::TurnStale }
            }
            WatchStage::TurnStale => {
                let before = self.signal.set(STALE);
                if before & AWAITED == 0 {
                    WatchStage::Outdated
                } else if self.worst == Finding::Hidden {
                    WatchStage::Linger
                } else {
                    WatchStage::Answer
                }
            }
            WatchStage::Linger => {
                let before = self.signal.set(LINGERS);
                debug_assert!(before & STALE != 0, "a watch lingers while it vouches: {before:#b}");
                if before & HURRIED == 0 { WatchStage::Wait } else { WatchStage::Answer }
            }
            WatchStage::Wait if self.signal.has_moved(cx) => WatchStage::Compare,
            WatchStage::Wait | WatchStage::Outdated => return Poll::Pending,
            WatchStage::Answer => unreachable!("a watch goes on after its answer"),
        };
        Poll::Ready(())
    }
}

impl<D: Disk> Watching<D> {
    /// Applies the changes to a list, and replaces its last call.
    pub(crate) fn begin(partitions: &PartitionManager<D>, id: Arc<ListId>, changes: List<Change>, signal: Arc<Signal>) -> Watching<D> {
        let list = partitions.watches.get(&id);
        list.attend(&signal, changes);
        partitions.metrics().keep_sampling();
        Watching { _id: id, list, pace: PolledPace::default(), side: OwnerSide::new(signal) }
    }

    /// Ready when the consumer has to hear of the entries that are wrong. Never if the news come between two fetches.
    fn poll_news(&mut self, partitions: &PartitionManager<D>, cx: &mut Context<'_>) -> Poll<()> {
        while self.side.stage != WatchStage::Answer {
            ready!(self.side.step(|worst, cx| self.list.compare(partitions, worst, &mut self.pace, cx), cx));
        }
        Poll::Ready(())
    }

    /// Waits for news. Returns the indexes whose offsets are wrong, and their records that are in memory.
    pub(in crate::partition) async fn news(mut self, partitions: &Rc<PartitionManager<D>>, max_bytes: i32) -> (List<usize>, List<Fetched>) {
        poll_fn(|cx| self.poll_news(partitions, cx)).await;
        let mut news = (List::default(), List::default());
        if let Some(reading) = self.list.read_wrong(partitions, max_bytes, &mut news) {
            let (indexes, fetched) = reading.await;
            news.0.extend(indexes);
            news.1.extend(fetched);
        }
        news
    }
}

impl<D: Disk> Drop for Watching<D> {
    fn drop(&mut self) {
        self.side.signal.task.take();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::atomic::AtomicBool;
    use std::task::Waker;

    use hashbrown::HashSet;

    use super::*;

    /// What can happen next. Each touches the signal at most once; `hurry` counts as once, since only its last access decides.
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Event {
        /// The owner's task takes one step.
        OwnerSteps,
        /// The same, and a comparison yields before it ends.
        OwnerStepsAndYields,
        /// Between two polls of that task: the partition gets a record that the consumer may read,
        Record,
        /// or one of an open transaction,
        HiddenRecord,
        /// or ends its waits although nothing has changed.
        Interruption,
        /// The list is swept, and nothing has changed,
        Sweep,
        /// or time has changed something, which no partition reports.
        SweepWithNews,
        FetchBegins,
        FetchHurries,
        FetchEnds,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    enum Consumer {
        BetweenFetches,
        /// A fetch relies on the watch to answer if there is news.
        Waiting,
        /// A fetch was promised the answer, and does nothing else until it comes.
        Promised,
        /// It has dropped the call. The next call compares the wrong entries again.
        Gone,
    }

    /// All of a watch but the real signal and owner side: a list with one entry, the owner's thread, and the consumer.
    #[derive(Clone, Copy, PartialEq, Eq, Hash)]
    struct Model {
        /// What the records so far make of the presumed offsets.
        truth: Finding,
        has_timed_news: bool,
        was_interrupted: bool,
        is_suspect: bool,
        /// What the entry had found when it began to wait for its partition.
        waits_since: Option<Finding>,
        /// The owner's task is in the middle of a poll.
        is_running: bool,
        consumer: Consumer,
    }

    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    struct World {
        owner: OwnerSide,
        woken: Arc<Woken>,
        model: Model,
    }

    impl World {
        /// A call on its way to the owner, made as `handler/fetch/watches.rs` makes it for a consumer in this state.
        fn new(consumer: Consumer) -> World {
            let mut signal = Signal::default();
            signal.reset(consumer != Consumer::BetweenFetches);
            if consumer == Consumer::Promised {
                assert_eq!(signal.hurry(), WatchStatus::Answering);
            }
            let model = Model {
                truth: Finding::Right,
                has_timed_news: false,
                was_interrupted: false,
                is_suspect: true,
                waits_since: None,
                is_running: false,
                consumer,
            };
            World { owner: OwnerSide::new(Arc::new(signal)), woken: Arc::new(Woken(AtomicBool::new(true))), model }
        }

        /// All that the future depends on.
        fn state(&self) -> (Model, WatchStage, Finding, u8, bool, bool) {
            let bits = self.owner.signal.state.load(Ordering::Relaxed);
            let is_registered = Arc::strong_count(&self.woken) > 1;
            (self.model, self.owner.stage, self.owner.worst, bits, self.woken.0.load(Ordering::Relaxed), is_registered)
        }

        fn has_answered(&self) -> bool {
            self.owner.stage == WatchStage::Answer
        }

        fn owner_can_step(&self) -> bool {
            !self.has_answered() && (self.model.is_running || self.woken.0.load(Ordering::Relaxed))
        }

        fn possible_events(&self) -> Vec<Event> {
            let mut events = match self.model.consumer {
                Consumer::BetweenFetches => vec![Event::FetchBegins],
                Consumer::Waiting => vec![Event::FetchHurries, Event::FetchEnds],
                Consumer::Promised => Vec::new(),
                Consumer::Gone => return Vec::new(),
            };
            if self.owner_can_step() {
                events.extend([Event::OwnerSteps, Event::OwnerStepsAndYields]);
            }
            // Partitions are on the thread of the owner's task.
            if !self.model.is_running {
                events.extend([Event::Record, Event::HiddenRecord, Event::Interruption, Event::Sweep, Event::SweepWithNews]);
            }
            events
        }

        fn apply(&mut self, event: Event) -> Result<(), &'static str> {
            let signal = Arc::clone(&self.owner.signal);
            match event {
                Event::OwnerSteps | Event::OwnerStepsAndYields => self.step_owner(event == Event::OwnerStepsAndYields),
                Event::Record => {
                    self.model.truth = Finding::News;
                    self.tell_entry();
                }
                Event::HiddenRecord => {
                    self.model.truth = self.model.truth.max(Finding::Hidden);
                    // An entry that has seen hidden records waits for the last stable offset, which these do not move.
                    if self.model.waits_since == Some(Finding::Right) {
                        self.tell_entry();
                    }
                }
                Event::Interruption => {
                    self.model.was_interrupted = true;
                    self.tell_entry();
                }
                Event::Sweep | Event::SweepWithNews => {
                    self.model.has_timed_news |= event == Event::SweepWithNews;
                    self.model.is_suspect = true;
                    signal.sweep();
                }
                Event::FetchBegins => self.model.consumer = if signal.mark_awaited() { Consumer::Waiting } else { Consumer::Gone },
                Event::FetchEnds => self.model.consumer = if signal.mark_idle() { Consumer::BetweenFetches } else { Consumer::Gone },
                Event::FetchHurries => match signal.hurry() {
                    WatchStatus::Unchanged if self.model.truth != Finding::Right => return Err("a fetch is answered with old offsets"),
                    WatchStatus::Unchanged => {}
                    WatchStatus::Answering => self.model.consumer = Consumer::Promised,
                    WatchStatus::Outdated => self.model.consumer = Consumer::Gone,
                },
            }
            self.check()
        }

        /// As `Suspects::tell`: a wait ends once.
        fn tell_entry(&mut self) {
            if self.model.waits_since.take().is_some() {
                self.model.is_suspect = true;
                self.owner.signal.wake_by_ref();
            }
        }

        fn step_owner(&mut self, yields: bool) {
            let model = &mut self.model;
            if !model.is_running {
                self.woken.0.store(false, Ordering::Relaxed);
            }
            // As `WatchList::compare`.
            let compare = |worst: &mut Finding, cx: &mut Context<'_>| {
                if std::mem::take(&mut model.is_suspect) {
                    let finding = if model.has_timed_news { Finding::News } else { model.truth };
                    model.waits_since = (finding != Finding::News).then_some(finding);
                    *worst = finding.max(*worst);
                }
                if yields {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Poll::Ready(())
            };
            let polled = self.owner.step(compare, &mut Context::from_waker(&Waker::from(Arc::clone(&self.woken))));
            self.model.is_running = polled.is_ready() && !self.has_answered();
        }

        fn check(&self) -> Result<(), &'static str> {
            let has_news = self.model.truth == Finding::News || self.model.has_timed_news;
            let sleeps = !self.has_answered() && !self.owner_can_step();
            match self.model.consumer {
                Consumer::Promised if sleeps => Err("the promised answer never comes"),
                Consumer::Waiting if sleeps && has_news => Err("a fetch sleeps although there is news"),
                Consumer::Waiting if self.has_answered() && !has_news && !self.model.was_interrupted => Err("a fetch is woken for nothing"),
                Consumer::BetweenFetches if self.has_answered() => Err("an answer holds records between two fetches"),
                _ => Ok(()),
            }
        }
    }

    /// Tries every possible event in every state that can be reached, and so covers orders of any length. A failure prints the shortest.
    #[test]
    fn in_no_order_of_steps_is_news_lost_or_a_wake_up_missed() {
        let mut orders = VecDeque::from([Consumer::BetweenFetches, Consumer::Waiting, Consumer::Promised].map(|start| (start, Vec::new())));
        let mut seen = HashSet::new();
        while let Some((start, order)) = orders.pop_front() {
            // A signal cannot be cloned, so each order runs from the start.
            let mut world = World::new(start);
            for event in &order {
                if let Err(fault) = world.apply(*event) {
                    panic!("{fault}: from {start:?}, after {order:?}");
                }
            }
            if seen.insert(world.state()) {
                orders.extend(world.possible_events().into_iter().map(|event| (start, [&order[..], &[event]].concat())));
            }
        }
        let stages: HashSet<_> = seen.iter().map(|(_, stage, ..)| stage).collect();
        let bits = seen.iter().fold(0, |all, (_, _, _, bits, ..)| all | bits);
        assert_eq!((stages.len(), bits), (7, 0b11_1111), "{} states do not use the whole protocol", seen.len());
    }

    #[test]
    fn an_answer_is_demanded_only_from_a_watch_that_will_give_it() {
        let table = [
            (0, WatchStatus::Answering),
            (STANDS, WatchStatus::Unchanged),
            (STANDS | MOVED, WatchStatus::Unchanged),
            (STANDS | STALE, WatchStatus::Answering),
            (STALE, WatchStatus::Answering),
            (STANDS | STALE | LINGERS, WatchStatus::Outdated),
        ];
        for (state, verdict) in table {
            let signal = Signal::default();
            signal.set(AWAITED | state);
            assert_eq!((signal.hurry(), signal.set(0) & HURRIED != 0), (verdict, verdict == WatchStatus::Answering), "{state:#b}");
        }
    }
}
