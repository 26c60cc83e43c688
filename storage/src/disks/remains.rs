//! `Remains`: the partitions of a shard that have no open log, although files, tables or journals may still have one of theirs.
//!
//! Restore and migration bring topic ids back. A log of an earlier life looks like any other, so all its traces have to go beforehand.
//! A note is dropped once no disk has anything of its partition, so the notes do not grow with the age of the process.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::ids::{LeaderEpoch, TopicId, TopicPartition};

use super::{Stores, folder};
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::recovery::deferred;

/// Most partitions that a shard remembers, which it reaches only while a disk does not work. After more deletions than that, no topic id
/// may return until the node has restarted.
const REMAINS_MAX: usize = 1 << 20;

/// What is left of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Trace {
    /// The start has found it with an entry in its disk's table, or without a topic, and nobody has asked for it.
    Unopened,
    /// Its files are not known to be a replica of this node, or belong to somebody's link. Only a deletion of the topic removes them.
    Foreign,
    /// The same, and it must not be opened for this reason.
    Fenced(String),
    /// It could not be opened. This is the leader epoch of its last batch.
    Unreadable(LeaderEpoch),
    /// It was deleted or given up in this run. A table or a journal may still have it.
    Removed,
    /// The same, and the tables of all disks durably say that nothing of it counts.
    Voided,
}

/// See the module documentation.
#[derive(Default)]
pub(super) struct Remains {
    traces: RefCell<BTreeMap<TopicPartition, Trace>>,
    /// The partitions that the start has found. The base table has them until the next one, so their notes stay.
    old: RefCell<BTreeSet<TopicPartition>>,
    /// The other partitions whose note says that they were removed.
    droppable: RefCell<BTreeSet<TopicPartition>>,
    /// Those of them that have not changed since [`Stores::drop_remains`] began.
    dropping: RefCell<BTreeSet<TopicPartition>>,
    has_forgotten: Cell<bool>,
}

impl Remains {
    pub(super) fn of(&self, tp: TopicPartition) -> Option<Trace> {
        self.traces.borrow().get(&tp).cloned()
    }

    pub(super) fn note(&self, tp: TopicPartition, trace: Trace) {
        let (mut traces, is_removed) = (self.traces.borrow_mut(), matches!(trace, Trace::Removed | Trace::Voided));
        match traces.get(&tp) {
            Some(Trace::Voided) if trace == Trace::Removed => {}
            None if trace == Trace::Removed && traces.len() >= REMAINS_MAX => return self.has_forgotten.set(true),
            _ => drop(traces.insert(tp, trace)),
        }
        self.set_droppable(tp, is_removed && !self.is_old(tp));
    }

    pub(super) fn forget(&self, tp: TopicPartition) {
        self.traces.borrow_mut().remove(&tp);
        self.set_droppable(tp, false);
    }

    pub(super) fn note_old(&self, tp: TopicPartition) {
        self.old.borrow_mut().insert(tp);
        self.set_droppable(tp, false);
    }

    pub(super) fn is_old(&self, tp: TopicPartition) -> bool {
        self.old.borrow().contains(&tp)
    }

    fn set_droppable(&self, tp: TopicPartition, is_droppable: bool) {
        self.dropping.borrow_mut().remove(&tp);
        let mut droppable = self.droppable.borrow_mut();
        if is_droppable {
            droppable.insert(tp)
        } else {
            droppable.remove(&tp)
        };
    }

    fn not_voided(&self, topic: TopicId) -> Vec<TopicPartition> {
        let traces = self.traces.borrow();
        let of_topic = traces.range(TopicPartition { topic, partition: 0 }..=TopicPartition { topic, partition: i32::MAX });
        of_topic.filter(|(_, trace)| **trace != Trace::Voided).map(|(tp, _)| *tp).collect()
    }
}

impl<D: Disk> Stores<D> {
    /// True while a disk that works may have something of this topic that is not an open log.
    pub fn has_remains_of(&self, topic: TopicId) -> bool {
        self.0.remains.has_forgotten.get() || !self.0.remains.not_voided(topic).is_empty()
    }

    /// Makes sure, durably, that nothing counts of what the disks that work have of these topics, except their open logs. Records whose
    /// deletion this run has not seen go to `lost/`. Needs `run_flusher`.
    pub async fn void_remains(&self, topics: &[TopicId]) -> StorageResult<()> {
        let partitions = Vec::from_iter(topics.iter().flat_map(|topic| self.0.remains.not_voided(*topic)));
        if partitions.is_empty() {
            return Ok(());
        }
        for &tp in &partitions {
            self.end_move(tp).await;
            self.keep_unproven(tp, "is of an earlier topic with the same id").await?;
        }
        for disk in self.not_offline() {
            let store = self.working(disk)?;
            let voided = async {
                for &tp in &partitions {
                    store.give_up_log(tp).await?;
                }
                for &tp in &partitions {
                    store.cleaner().wait_removed(tp).await?;
                }
                store.checkpoints().save_departures(&partitions).await
            };
            self.unless_lost(disk, voided).await??;
        }
        for tp in partitions {
            self.set_home(tp, None);
            self.0.remains.note(tp, Trace::Voided);
        }
        Ok(())
    }

    /// Drops the notes of removed partitions, if there are `at_least` so many and all disks work. First it sees to it that no folder, table
    /// or journal has them any more, which takes checkpoints. Returns their number. Needs `run_journal` and `run_flusher`.
    pub async fn drop_remains(&self, at_least: usize) -> StorageResult<usize> {
        let remains = &self.0.remains;
        if remains.droppable.borrow().len() < at_least || self.node().volumes().iter().any(|volume| volume.trouble().is_some()) {
            return Ok(0);
        }
        let candidates = remains.droppable.borrow().clone();
        remains.dropping.replace(candidates.clone());
        for (_, store) in self.each() {
            let (logs, checkpoints) = (store.logs(), store.checkpoints());
            for &tp in &candidates {
                if !logs.disk.list_dir(&logs.dir.partition(tp)).await.is_err_and(|error| error.is_not_found()) {
                    remains.dropping.borrow_mut().remove(&tp);
                }
            }
            // The first table covers their journal entries, and the second takes the place of the older copy.
            for _ in 0..2 {
                checkpoints.cover_present().await?;
            }
        }
        let dropped = remains.dropping.take();
        for &tp in &dropped {
            self.each().for_each(|(_, store)| store.checkpoints().forget_departure(tp));
            remains.forget(tp);
        }
        Ok(dropped.len())
    }

    /// A log that could not be opened, and has no batch of this leader epoch or a later one, goes to `lost/` when it is emptied.
    pub fn spare_unreadable_before(&self, tp: TopicPartition, epoch: LeaderEpoch) {
        if matches!(self.0.remains.of(tp), Some(Trace::Unreadable(last)) if last < epoch) {
            self.0.remains.note(tp, Trace::Foreign);
        }
    }

    /// Before a partition is emptied: moves what the start has found of it to `lost/`.
    pub(super) async fn keep_unproven(&self, tp: TopicPartition, why: &str) -> StorageResult<()> {
        if !matches!(self.0.remains.of(tp), Some(Trace::Unopened | Trace::Foreign | Trace::Fenced(_))) {
            return Ok(());
        }
        for disk in self.not_offline() {
            let logs = self.working(disk)?.logs();
            let kept = async {
                folder::keep_in_lost(&logs.disk, &logs.dir, tp, &logs.dir.partition(tp), why).await?;
                if let Some(path) = deferred::keep_in_lost(&logs.disk, &logs.dir, tp).await? {
                    tracing::warn!(partition = %tp, "its last records from the journal are kept in {}", path.display());
                }
                Ok::<_, StorageError>(())
            };
            self.unless_lost(disk, kept).await??;
        }
        Ok(())
    }

    pub(super) fn not_offline(&self) -> impl Iterator<Item = usize> {
        self.each().map(|(disk, _)| disk).filter(|disk| self.is_online(*disk))
    }
}
