//! `WatchList`: the partitions of this shard at whose end one consumer waits, with the offsets that its shard presumes.
//!
//! The list outlasts the fetches, which send only its changes. A partition that moves puts itself among the list's suspects, and only
//! suspects are compared again. An entry stays wrong until the consumer's shard changes it, so an answer that is dropped loses no news.
//! Caller: `watch.rs`.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{self, Arc};
use std::task::Wake;

use coreline_storage::io::Disk;

use super::messages::{Ends, FetchPart};
use super::watch::Signal;
use super::{Partition, PartitionManager, fetch};
use crate::purgatory::Watermark;
use crate::purgatory::marks::Marks;
use crate::purgatory::watermark::Listener;
use crate::runtime::task_queue::{self, Queue};
use crate::runtime::yield_budget::{Pace, STEPS_PER_TURN};
use crate::spare::List;

/// Names a list on its owner shard. The list ends when the consumer's shard drops this.
#[derive(Debug, Default)]
pub struct ListId {
    /// One more than the list's place among those of its shard, or 0. Only the owner shard touches it.
    place: AtomicUsize,
}

/// A new entry for a place of a list, or its removal.
#[derive(Clone, Copy, Debug)]
pub struct Change {
    /// The consumer's shard chooses the places, and uses the free ones first.
    pub place: usize,
    /// What the consumer wants, and the offsets that it presumes.
    pub entry: Option<(FetchPart, Ends)>,
}

/// What a comparison has found. The worst of several counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Finding {
    /// The presumed offsets are right.
    Right,
    /// They are wrong, but a reader of committed records has nothing to read.
    Hidden,
    /// The consumer has to hear of it.
    News,
}

/// See the head of the file.
pub(super) struct WatchList<D: Disk> {
    id: sync::Weak<ListId>,
    /// Those not yet applied. They wait here, because the call that has brought them may be cancelled.
    changes: RefCell<VecDeque<<List<Change> as IntoIterator>::IntoIter>>,
    entries: RefCell<Vec<Option<Entry<D>>>>,
    suspects: Rc<Suspects>,
    /// The entries that the present call has found wrong.
    wrong: RefCell<Marks>,
    /// The places below this one are to be compared for a sweep.
    unswept: Cell<usize>,
}

struct Entry<D: Disk> {
    part: FetchPart,
    presumed: Ends,
    wait: Option<Wait<D>>,
}

/// The part of a list that its partitions write to.
#[derive(Default)]
struct Suspects {
    places: RefCell<Marks>,
    /// That of the last call.
    signal: RefCell<Option<Arc<Signal>>>,
}

impl Listener for Suspects {
    fn tell(&self, place: usize) {
        self.places.borrow_mut().mark(place);
        self.signal.borrow().iter().for_each(Wake::wake_by_ref);
    }
}

impl<D: Disk> WatchList<D> {
    /// Begins a call, which replaces the one before.
    pub(super) fn attend(&self, signal: &Arc<Signal>, changes: List<Change>) {
        self.suspects.signal.replace(Some(Arc::clone(signal)));
        while let Some(place) = self.wrong.borrow_mut().pop() {
            self.suspects.places.borrow_mut().mark(place);
        }
        if !changes.is_empty() {
            self.changes.borrow_mut().push_back(changes.into_iter());
        }
    }

    /// Compares one entry that may be wrong. `None` if there is none left.
    pub(super) fn compare_next(&self, partitions: &PartitionManager<D>) -> Option<Finding> {
        let place = self.apply_next().or_else(|| self.suspects.places.borrow_mut().pop()).or_else(|| self.sweep_next())?;
        let mut entries = self.entries.borrow_mut();
        let Some(entry) = &mut entries[place] else { return Some(Finding::Right) };
        let finding = entry.compare(partitions, &self.suspects, place);
        if finding != Finding::Right {
            self.wrong.borrow_mut().mark(place);
        }
        Some(finding)
    }

    /// The entries that the present call has found wrong, with their places.
    pub(super) fn wrong(&self) -> List<(usize, FetchPart)> {
        let entries = self.entries.borrow();
        let mut wrong = List::default();
        for place in self.wrong.borrow().iter() {
            entries[place].iter().for_each(|entry| wrong.push((place, entry.part)));
        }
        wrong
    }

    fn apply_next(&self) -> Option<usize> {
        let mut changes = self.changes.borrow_mut();
        let Change { place, entry } = loop {
            match changes.front_mut()?.next() {
                Some(change) => break change,
                None => changes.pop_front(),
            };
        };
        let mut entries = self.entries.borrow_mut();
        if entries.len() <= place {
            entries.resize_with(place + 1, || None);
        }
        entries[place] = entry.map(|(part, presumed)| Entry { part, presumed, wait: None });
        self.suspects.places.borrow_mut().unmark(place);
        Some(place)
    }

    fn sweep_next(&self) -> Option<usize> {
        self.unswept.set(self.unswept.get().checked_sub(1)?);
        Some(self.unswept.get())
    }
}

impl<D: Disk> Entry<D> {
    /// Unless there is news, the entry waits for its partition from this moment on.
    fn compare(&mut self, partitions: &PartitionManager<D>, suspects: &Rc<Suspects>, place: usize) -> Finding {
        self.wait = None;
        let Ok(partition) = partitions.get(self.part.partition) else { return Finding::News };
        let has_moved = !self.part.committed_only && partition.high_watermark.get() != self.presumed.high_watermark;
        if has_moved || partition.has_remote_answer(partitions.tiering.get(), self.part.want.fetch_offset) {
            return Finding::News;
        }
        let finding = match fetch::inspect(&partition, &self.part).ends() {
            Some(ends) if ends == self.presumed => Finding::Right,
            Some(ends) if self.part.committed_only && ends.are_reached_by(&self.part) => Finding::Hidden,
            _ => return Finding::News,
        };
        let is_for_stable = finding == Finding::Hidden;
        if is_for_stable {
            partition.move_stable();
        }
        let mark = watermark(&partition, is_for_stable);
        let key = mark.listen(mark.get().next(), Rc::clone(suspects) as _, place);
        self.wait = Some(Wait { partition: Rc::downgrade(&partition), is_for_stable, key });
        finding
    }
}

/// An entry's place among the waiters of its partition, until it is dropped.
struct Wait<D: Disk> {
    /// A consumer that has gone quiet must not keep a deleted log open.
    partition: Weak<Partition<D>>,
    is_for_stable: bool,
    key: u64,
}

fn watermark<D: Disk>(partition: &Partition<D>, is_for_stable: bool) -> &Watermark {
    if is_for_stable { &partition.stable } else { &partition.high_watermark }
}

impl<D: Disk> Drop for Wait<D> {
    fn drop(&mut self) {
        if let Some(partition) = self.partition.upgrade() {
            watermark(&partition, self.is_for_stable).unwatch(self.key);
        }
    }
}

/// The lists of a shard: one for each connection of the node that waits here, and for up to a second those that have ended.
pub(super) struct WatchLists<D: Disk> {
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
    pub(super) fn get(&self, id: &Arc<ListId>) -> Rc<WatchList<D>> {
        if let Some(place) = id.place.load(Ordering::Relaxed).checked_sub(1) {
            let list = Rc::clone(&self.all.borrow()[place]);
            assert!(list.id.as_ptr() == Arc::as_ptr(id), "place {place} has the watch list of another consumer");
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
        id.place.store(self.all.borrow().len(), Ordering::Relaxed);
        list
    }

    /// Has all lists look for what only time changes: a leader that is cut off, and a follower to read from.
    pub(super) fn sweep(&self) {
        self.remove_ended();
        for list in self.all.borrow().iter() {
            list.unswept.set(list.entries.borrow().len());
            list.suspects.signal.borrow().iter().for_each(|signal| signal.sweep());
        }
    }

    fn remove_ended(&self) {
        let (mut all, mut ended) = (self.all.borrow_mut(), Vec::new());
        let mut kept = 0;
        all.retain(|list| match list.id.upgrade() {
            Some(id) => {
                kept += 1;
                id.place.store(kept, Ordering::Relaxed);
                true
            }
            None => {
                ended.push(list.entries.take());
                false
            }
        });
        self.crowded_at.set(2 * kept + 4);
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
