//! `Remains`: the partitions of a shard that have no open log, although files, tables or journals may still have one of theirs.
//!
//! Restore and migration bring topic ids back. A log of an earlier life looks like any other, so all its traces have to go beforehand.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use coreline_wire::ids::{TopicId, TopicPartition};

use super::{Stores, Trouble, folder};
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::recovery::deferred;

/// Most partitions that a shard remembers. After more deletions than that, no topic id may return until the node has restarted.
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
    /// It was deleted or given up in this run. A table or a journal may still have it.
    Removed,
    /// The same, and the tables of all disks durably say that nothing of it counts.
    Voided,
}

/// See the module documentation.
#[derive(Default)]
pub(super) struct Remains {
    traces: RefCell<BTreeMap<TopicPartition, Trace>>,
    has_forgotten: Cell<bool>,
}

impl Remains {
    pub(super) fn of(&self, tp: TopicPartition) -> Option<Trace> {
        self.traces.borrow().get(&tp).cloned()
    }

    pub(super) fn note(&self, tp: TopicPartition, trace: Trace) {
        let mut traces = self.traces.borrow_mut();
        match traces.get(&tp) {
            Some(Trace::Voided) if trace == Trace::Removed => {}
            None if trace == Trace::Removed && traces.len() >= REMAINS_MAX => self.has_forgotten.set(true),
            _ => drop(traces.insert(tp, trace)),
        }
    }

    pub(super) fn forget(&self, tp: TopicPartition) {
        self.traces.borrow_mut().remove(&tp);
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
        self.each()
            .map(|(disk, _)| disk)
            .filter(|disk| !self.node().are_several() || self.node().volumes()[*disk].trouble() != Some(Trouble::Offline))
    }
}
