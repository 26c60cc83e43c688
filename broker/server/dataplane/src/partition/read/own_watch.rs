//! A consumer's partitions on the shard of its own connection. Its fetch uses their watch list directly, without a message or a signal.
//!
//! Callers: `handler/fetch/watches.rs` and `handler/fetch/read.rs`.

use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use coreline_storage::io::Disk;
use futures_util::FutureExt;

use super::fetch::{Room, needs_no_wait};
use super::watch_list::{Change, Finding, ListId, LongRead, Results, WatchList};
use crate::partition::PartitionManager;
use crate::partition::messages::{FetchPart, Fetched};
use crate::runtime::yield_budget::PolledPace;

/// What a fetch asks of its watch.
pub struct Demand<'a> {
    pub(crate) max_bytes: i32,
    /// The answer is needed now, with or without news.
    pub(crate) is_hurried: bool,
    pub(crate) pace: &'a mut PolledPace,
    /// Gets the indexes whose offsets are wrong, and their records that are in memory.
    pub(crate) results: &'a mut dyn Results,
}

/// The list of one connection, whatever disk its partitions are on.
pub trait OwnWatch {
    /// Changes an entry, and discards what was found so far.
    fn change(&mut self, change: Change);
    /// Waits for news.
    fn poll(&mut self, demand: Demand<'_>, cx: &mut Context<'_>) -> Poll<()>;
    /// The fetch has ended.
    fn rest(&mut self);
    /// Reads the parts of `next` from memory, and gives it the result of the one before. Stops at a part that needs the disk or a wait.
    fn read(&self, max_bytes: i32, next: &mut dyn FnMut(Option<Fetched>) -> Option<FetchPart>);
}

/// The [`OwnWatch`] for the partitions on one kind of disk.
pub(in crate::partition) struct Own<D: Disk> {
    /// A connection must not keep the logs open.
    partitions: Weak<PartitionManager<D>>,
    /// Keeps the list.
    _id: Arc<ListId>,
    list: Rc<WatchList<D>>,
    /// The worst that was found since the last answer or change.
    worst: Finding,
    /// The rest of an answer, if some of its entries take long to read.
    reading: Option<LongRead>,
}

impl<D: Disk> Own<D> {
    pub(in crate::partition) fn new(partitions: &Rc<PartitionManager<D>>) -> Own<D> {
        let id = Arc::default();
        Own { partitions: Rc::downgrade(partitions), list: partitions.watches.get(&id), _id: id, worst: Finding::Right, reading: None }
    }

    /// Forgets what was found. The entries that were wrong are compared again, so no news is lost.
    #[inline(always)]
    fn begin_anew(&mut self) {
        debug_assert!(self.reading.is_none() || self.worst != Finding::Right, "entries are read although none is wrong");
        if self.worst != Finding::Right {
            self.worst = Finding::Right;
            self.reading = None;
            self.list.suspect_the_wrong();
        }
    }
}

impl<D: Disk> OwnWatch for Own<D> {
    fn change(&mut self, change: Change) {
        self.begin_anew();
        self.list.change(change);
    }

    fn poll(&mut self, Demand { max_bytes, is_hurried, pace, results }: Demand<'_>, cx: &mut Context<'_>) -> Poll<()> {
        // The shard is gone, and so is the connection in a moment.
        let Some(partitions) = self.partitions.upgrade() else { return Poll::Pending };
        if self.reading.is_none() {
            ready!(self.list.compare(&partitions, &mut self.worst, pace, cx));
            if self.worst != Finding::News && !is_hurried {
                self.list.fetch().set(cx.waker());
                return Poll::Pending;
            }
            self.reading = self.list.read_wrong(&partitions, max_bytes, results);
        }
        if let Some(reading) = &mut self.reading {
            let (indexes, fetched) = ready!(reading.poll_unpin(cx));
            indexes.iter().zip(fetched).for_each(|(&index, fetched)| *results.blank(index) = fetched);
        }
        self.begin_anew();
        Poll::Ready(())
    }

    fn rest(&mut self) {
        self.begin_anew();
        self.list.fetch().take();
    }

    fn read(&self, max_bytes: i32, next: &mut dyn FnMut(Option<Fetched>) -> Option<FetchPart>) {
        let Some(partitions) = self.partitions.upgrade() else { return };
        let (mut room, mut fetched) = (Room::new(&partitions, max_bytes), None);
        while let Some(part) = next(fetched.take()) {
            let partition = partitions.get(part.partition);
            let is_on_disk = partition.as_ref().is_ok_and(|partition| partition.log.is_only_on_disk(part.want.fetch_offset));
            if is_on_disk || !needs_no_wait(&partition, &part) {
                return;
            }
            room.read_at_once(&partitions, &partition, &part, fetched.insert(Fetched::blank()));
        }
    }
}
