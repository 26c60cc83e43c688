//! `WatchList`: the partitions of this shard at whose end one consumer waits, with the offsets that its shard presumes.
//!
//! The list outlasts the fetches, which send only its changes. A partition that moves puts itself among the list's suspects, and only
//! suspects are compared again. An entry stays wrong until the consumer's shard changes it, so an answer that is dropped loses no news.
//! Callers: `watch.rs` for the consumers of other shards, `own_watch.rs` for those of this one.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{self, Arc};
use std::task::{Context, Poll, Wake, ready};

use coreline_storage::io::Disk;
use coreline_wire::error_code::ErrorCode;

use super::fetch;
use super::fetch::{Room, Sight};
use super::watch::Signal;
use crate::partition::messages::{Ends, FetchPart, Fetched, Grant};
use crate::partition::{Partition, PartitionManager};
use crate::purgatory::Watermark;
use crate::purgatory::marks::Marks;
use crate::purgatory::watermark::Listener;
use crate::runtime::credits::WakerCell;
use crate::runtime::task_queue::{self, Queue};
use crate::runtime::yield_budget::{Pace, PolledPace, STEPS_PER_TURN};
use crate::spare::{BoxedFuture, List};

/// Names a list on its owner shard. The list ends when the consumer's shard drops this.
#[derive(Debug, Default)]
pub struct ListId {
    /// One more than the list's index among those of its shard, or 0. Only the owner shard touches it.
    index: AtomicUsize,
}

/// A new entry for an index of a list, or its removal.
#[derive(Clone, Copy, Debug)]
pub struct Change {
    /// The index in the list. The consumer's shard chooses it, and uses the free ones first.
    pub place: usize,
    /// What the consumer wants, and the offsets that it presumes.
    pub entry: Option<(FetchPart, Ends)>,
}

/// Takes what is read for the indexes of a list.
pub(crate) trait Results {
    /// Adds a blank result for an index, or replaces the one that it has.
    fn blank(&mut self, index: usize) -> &mut Fetched;
}

impl Results for (List<usize>, List<Fetched>) {
    fn blank(&mut self, index: usize) -> &mut Fetched {
        self.0.push(index);
        self.1.push(Fetched::blank());
        self.1.last_mut().expect("it was just added")
    }
}

/// What a comparison has found. The worst of several counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::partition) enum Finding {
    /// The presumed offsets are right.
    Right,
    /// They are wrong, but a reader of committed records has nothing to read.
    Hidden,
    /// The consumer has to hear of it.
    News,
}

/// One consumer's partitions on this shard. Each entry waits for its partition, is a suspect, or is among the wrong ones.
pub(in crate::partition) struct WatchList<D: Disk> {
    id: sync::Weak<ListId>,
    /// The changes that are not applied yet. They wait here, because the call that has brought them may be cancelled.
    changes: RefCell<VecDeque<<List<Change> as IntoIterator>::IntoIter>>,
    entries: RefCell<Vec<Option<Entry<D>>>>,
    suspects: Rc<Suspects>,
    /// The entries that the present call has found wrong.
    wrong: RefCell<Marks>,
    /// The indexes below this one are to be compared for a sweep.
    unswept: Cell<usize>,
}

struct Entry<D: Disk> {
    part: FetchPart,
    presumed: Ends,
    /// The partition that it found last. Weak, because a consumer that has gone quiet must not keep a deleted log open.
    partition: Weak<Partition<D>>,
    /// Its wait for that partition to move.
    wait: Option<Wait>,
}

/// The read of the wrong entries that takes long: their indexes, and what it has found.
pub(in crate::partition) type LongRead = BoxedFuture<(List<usize>, List<Fetched>)>;

/// The part of a list that its partitions write to.
#[derive(Default)]
struct Suspects {
    /// The entries that have to be compared again.
    indexes: RefCell<Marks>,
    /// The signal of the last call from another shard.
    signal: RefCell<Option<Arc<Signal>>>,
    /// A fetch of this shard that waits.
    fetch: WakerCell,
}

impl Listener for Suspects {
    fn tell(&self, index: usize) {
        self.indexes.borrow_mut().mark(index);
        self.signal.borrow().iter().for_each(Wake::wake_by_ref);
        self.fetch.wake();
    }
}

impl<D: Disk> WatchList<D> {
    /// Begins a call, which replaces the one before.
    pub(in crate::partition) fn attend(&self, signal: &Arc<Signal>, changes: List<Change>) {
        self.suspects.signal.replace(Some(Arc::clone(signal)));
        self.suspect_the_wrong();
        if !changes.is_empty() {
            self.changes.borrow_mut().push_back(changes.into_iter());
        }
    }

    /// Has the entries that were found wrong compared again.
    #[inline(always)]
    pub(in crate::partition) fn suspect_the_wrong(&self) {
        let wrong = &mut *self.wrong.borrow_mut();
        while let Some(index) = wrong.pop() {
            self.suspects.indexes.borrow_mut().mark(index);
        }
    }

    /// Has this fetch woken when there is something to compare.
    #[inline]
    pub(in crate::partition) fn fetch(&self) -> &WakerCell {
        &self.suspects.fetch
    }

    /// Compares the entries that may be wrong, and raises `worst` to what it finds.
    #[inline(always)]
    pub(in crate::partition) fn compare(
        &self,
        partitions: &PartitionManager<D>,
        worst: &mut Finding,
        pace: &mut PolledPace,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        loop {
            ready!(pace.poll(cx));
            let next = self.apply_next().or_else(|| self.suspects.indexes.borrow_mut().pop()).or_else(|| self.sweep_next());
            let Some(index) = next else { return Poll::Ready(()) };
            pace.add(1);
            let mut entries = self.entries.borrow_mut();
            let finding = entries[index].as_mut().map_or(Finding::Right, |entry| entry.compare(partitions, &self.suspects, index));
            if finding != Finding::Right {
                self.wrong.borrow_mut().mark(index);
                *worst = finding.max(*worst);
            }
        }
    }

    /// Gives `results` the indexes that were found wrong, and their records that are in memory. Returns the read of those that take long.
    #[inline(always)]
    pub(in crate::partition) fn read_wrong(
        &self,
        partitions: &Rc<PartitionManager<D>>,
        max_bytes: i32,
        results: &mut dyn Results,
    ) -> Option<LongRead> {
        let (wrong, entries) = (self.wrong.borrow(), &mut *self.entries.borrow_mut());
        let mut room = Room::new(partitions, max_bytes);
        let mut rest = Vec::new();
        // This loop cannot yield, so many entries are left to the long read.
        let is_few = wrong.len_max() < STEPS_PER_TURN;
        for index in wrong.iter() {
            let Some(entry) = &mut entries[index] else { continue };
            let partition = entry.partition(partitions);
            if is_few && rest.is_empty() && fetch::needs_no_wait(&partition, &entry.part) {
                room.read_at_once(partitions, &partition, &entry.part, results.blank(index));
            } else {
                rest.push((index, entry.part));
            }
        }
        (!rest.is_empty()).then(|| read_long(Rc::clone(partitions), room, rest))
    }

    /// Makes a change, and has its entry compared.
    #[inline]
    pub(in crate::partition) fn change(&self, change: Change) {
        self.apply(change);
        self.suspects.indexes.borrow_mut().mark(change.place);
    }

    #[inline]
    fn apply_next(&self) -> Option<usize> {
        let mut changes = self.changes.borrow_mut();
        let change = loop {
            match changes.front_mut()?.next() {
                Some(change) => break change,
                None => changes.pop_front(),
            };
        };
        self.apply(change);
        self.suspects.indexes.borrow_mut().unmark(change.place);
        Some(change.place)
    }

    #[inline(always)]
    fn apply(&self, Change { place: index, entry }: Change) {
        let mut entries = self.entries.borrow_mut();
        if entries.len() <= index {
            entries.resize_with(index + 1, || None);
        }
        match (&mut entries[index], entry) {
            (Some(known), Some((part, presumed))) if known.part.partition == part.partition => {
                known.part = part;
                known.presumed = presumed;
            }
            (known, entry) => *known = entry.map(|(part, presumed)| Entry { part, presumed, partition: Weak::new(), wait: None }),
        }
    }

    fn sweep_next(&self) -> Option<usize> {
        self.unswept.set(self.unswept.get().checked_sub(1)?);
        Some(self.unswept.get())
    }
}

#[cold]
fn read_long<D: Disk>(partitions: Rc<PartitionManager<D>>, room: Room, parts: Vec<(usize, FetchPart)>) -> LongRead {
    BoxedFuture::made_by(|| async move {
        let fetched = room.read_granted(&partitions, parts.iter().map(|(_, part)| (part, Grant::Memory))).await;
        (parts.iter().map(|(index, _)| *index).collect(), fetched)
    })
}

impl<D: Disk> Entry<D> {
    /// Unless there is news, the entry waits for its partition from this moment on.
    fn compare(&mut self, partitions: &PartitionManager<D>, suspects: &Rc<Suspects>, index: usize) -> Finding {
        self.end_wait();
        let Ok(partition) = self.partition(partitions) else { return Finding::News };
        let has_moved = !self.part.committed_only && partition.high_watermark.get() != self.presumed.high_watermark;
        if has_moved || partition.has_remote_answer(partitions.tiering.get(), self.part.want.fetch_offset) {
            return Finding::News;
        }
        let finding = match fetch::sight(&partition, &self.part) {
            Sight::Plain(ends) if ends == self.presumed => Finding::Right,
            Sight::Plain(ends) if self.part.committed_only && ends.are_reached_by(&self.part) => Finding::Hidden,
            _ => return Finding::News,
        };
        // With hidden records the entry is wrong already, and only the end of a transaction can make that news.
        let is_for_stable = finding == Finding::Hidden;
        let mark = current_watermark(&partition, is_for_stable);
        self.wait = Some(Wait { is_for_stable, key: mark.listen(mark.get().next(), Rc::clone(suspects) as _, index) });
        finding
    }

    /// A partition is closed when its shard lets go of it, so an open one needs no lookup.
    #[inline(always)]
    fn partition(&mut self, partitions: &PartitionManager<D>) -> Result<Rc<Partition<D>>, ErrorCode> {
        self.partition.upgrade().filter(|known| !known.high_watermark.is_closed()).map_or_else(|| self.look_up(partitions), Ok)
    }

    #[cold]
    fn look_up(&mut self, partitions: &PartitionManager<D>) -> Result<Rc<Partition<D>>, ErrorCode> {
        self.end_wait();
        partitions.get(self.part.partition).inspect(|found| self.partition = Rc::downgrade(found))
    }

    #[inline(always)]
    fn end_wait(&mut self) {
        if let Some(Wait { is_for_stable, key }) = self.wait.take()
            && let Some(partition) = self.partition.upgrade()
        {
            watermark(&partition, is_for_stable).unwatch(key);
        }
    }
}

impl<D: Disk> Drop for Entry<D> {
    fn drop(&mut self) {
        self.end_wait();
    }
}

/// An entry's wait for the last stable offset or the high watermark, with its key among the waiters.
struct Wait {
    is_for_stable: bool,
    key: u64,
}

/// The watermark for a new wait. The last stable offset is brought up to date first.
#[inline(always)]
fn current_watermark<D: Disk>(partition: &Partition<D>, is_for_stable: bool) -> &Watermark {
    if is_for_stable {
        partition.move_stable();
    }
    watermark(partition, is_for_stable)
}

fn watermark<D: Disk>(partition: &Partition<D>, is_for_stable: bool) -> &Watermark {
    if is_for_stable { &partition.stable } else { &partition.high_watermark }
}

/// The lists of a shard: one for each connection of the node that waits here, and for up to a second those that have ended.
pub(in crate::partition) struct WatchLists<D: Disk> {
    all: RefCell<Vec<Rc<WatchList<D>>>>,
    /// At this number the ended ones are removed without waiting for the sweep.
    crowded_at: Cell<usize>,
}

impl<D: Disk> Default for WatchLists<D> {
    fn default() -> Self {
        WatchLists { all: RefCell::default(), crowded_at: Cell::new(0) }
    }
}

impl<D: Disk> WatchLists<D> {
    /// The list with this id, which is empty at first.
    pub(in crate::partition) fn get(&self, id: &Arc<ListId>) -> Rc<WatchList<D>> {
        if let Some(index) = id.index.load(Ordering::Relaxed).checked_sub(1) {
            let list = Rc::clone(&self.all.borrow()[index]);
            assert!(list.id.as_ptr() == Arc::as_ptr(id), "index {index} has the watch list of another consumer");
            return list;
        }
        if self.all.borrow().len() >= self.crowded_at.get() {
            self.remove_ended();
        }
        let list = Rc::new(WatchList {
            id: Arc::downgrade(id),
            changes: RefCell::default(),
            entries: RefCell::default(),
            suspects: Rc::default(),
            wrong: RefCell::default(),
            unswept: Cell::new(0),
        });
        self.all.borrow_mut().push(Rc::clone(&list));
        id.index.store(self.all.borrow().len(), Ordering::Relaxed);
        list
    }

    /// Has all lists look for what only time changes: a leader that is cut off, and a follower to read from.
    pub(in crate::partition) fn sweep(&self) {
        self.remove_ended();
        for list in self.all.borrow().iter() {
            list.unswept.set(list.entries.borrow().len());
            list.suspects.signal.borrow().iter().for_each(|signal| signal.sweep());
            list.suspects.fetch.wake();
        }
    }

    /// The number of consumers whose list has a partition of this topic.
    pub(in crate::partition) fn readers(&self, topic: coreline_wire::TopicId) -> usize {
        let reads = |list: &WatchList<D>| list.entries.borrow().iter().flatten().any(|entry| entry.part.partition.topic == topic);
        self.all.borrow().iter().filter(|list| list.id.strong_count() > 0 && reads(list)).count()
    }

    fn remove_ended(&self) {
        let mut all = self.all.borrow_mut();
        let mut ended = Vec::new();
        let mut kept = 0;
        all.retain(|list| match list.id.upgrade() {
            Some(id) => {
                kept += 1;
                id.index.store(kept, Ordering::Relaxed);
                true
            }
            None => {
                ended.push(list.entries.take());
                false
            }
        });
        self.crowded_at.set(2 * kept + 4);
        // Each entry has to end its wait, so many of them are dropped over several turns.
        if ended.iter().map(Vec::len).sum::<usize>() > STEPS_PER_TURN {
            let dropping = async {
                let mut pace = Pace::new();
                for _ in ended.into_iter().flatten() {
                    pace.step().await;
                }
            };
            task_queue::spawn(Queue::Fetch, "connection_sweep", dropping).detach();
        }
    }
}
