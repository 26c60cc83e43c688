//! `Entry`: what the metadata know of one partition's tier, and the changes that its leader may ask for. Pure.
//!
//! Standing relations: the log start and the end never go back, and the packs cover the offsets between them without a gap.

use coreline_wire::ids::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use crate::catalog::{Link, Pack};
use crate::name::PackName;

/// Most leader epochs of an entry. A consumer that names an older one is not told of a truncation before them.
const EPOCHS_MAX: usize = 64;

/// The tier of one partition. Part of the metadata log and its snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// No record below it is served from either tier.
    pub log_start: Offset,
    /// The tier end: all records from the log start up to here are in packs.
    pub end: Offset,
    /// `None` if no pack reaches above the log start.
    pub packs: Option<Packs>,
    /// The leader epochs of those records, each with its first offset.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// Markers of transactions with records in the tier follow its end.
    pub has_open_transactions: bool,
    /// The objects that end at or below this offset have been removed.
    pub swept_to: Offset,
}

/// The two ends of the chain of packs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packs {
    /// The one with the log start. After DeleteRecords it may be an earlier one, until the leader has looked it up.
    pub first: Pack,
    /// The one with the tier end.
    pub newest: Link,
}

/// A change of an entry. Variants are only added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A pack is written.
    Add {
        /// The newest pack that its writer knew.
        after: Option<PackName>,
        /// The new one.
        pack: Pack,
        /// The leader epochs of its batches.
        epochs: Vec<(LeaderEpoch, Offset)>,
        /// See [`Entry::has_open_transactions`].
        has_open_transactions: bool,
    },
    /// Retention or DeleteRecords moves the log start.
    Trim {
        /// The new log start.
        log_start: Offset,
        /// The pack that has it, if that is known.
        first: Option<Pack>,
    },
    /// The metadata have lost commits, and the store has the packs.
    Adopt {
        /// The newest pack that the metadata knew.
        after: Option<PackName>,
        /// What the store has.
        found: Box<Entry>,
    },
    /// See [`Entry::swept_to`].
    Swept(Offset),
}

impl Entry {
    /// The name of the newest pack.
    pub fn newest(&self) -> Option<PackName> {
        self.packs.map(|packs| packs.newest.pack.name)
    }

    /// Bytes of the batches in packs that reach above the log start.
    pub fn bytes(&self) -> u64 {
        self.packs.map_or(0, |Packs { first, newest }| newest.pack.position + u64::from(newest.pack.bytes) - first.position)
    }

    /// The leader epoch of the last record; -1 if it is not known.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epochs.last().map_or(LeaderEpoch::NONE, |(epoch, _)| *epoch)
    }

    /// The log start of a replica whose own log begins at `local_start`. Without packs, a tier holds nothing back.
    pub fn start_with(&self, local_start: Offset) -> Offset {
        if self.packs.is_some() { self.log_start } else { self.log_start.max(local_start) }
    }

    /// The offset below which the records of a log are in the tier, or deleted. `of_log` has the log's leader epochs with their ends.
    pub fn agrees_up_to(&self, of_log: &[(LeaderEpoch, Offset)]) -> Offset {
        let ends = self.epochs.iter().skip(1).map(|(_, start)| *start).chain([self.end]);
        // Two logs that have a batch of the same epoch at the same offset are equal up to there.
        let common = self.epochs.iter().zip(ends).filter_map(|((epoch, _), end)| {
            let (_, own_end) = of_log.iter().find(|(own, _)| own == epoch)?;
            Some(end.min(*own_end))
        });
        common.fold(self.log_start, Offset::max)
    }

    /// The entry after a change; `None` if the change does not fit, because another one came first.
    pub fn after(&self, change: &Change) -> Option<Entry> {
        let mut next = self.clone();
        match change {
            Change::Add { after, pack, epochs, has_open_transactions } => {
                let continues = self.packs.is_none() || pack.from == self.end;
                if *after != self.newest() || !continues || pack.end() <= self.end.max(pack.from) {
                    return None;
                }
                let newest = Link { pack: *pack, before: self.packs.map(|packs| packs.newest.pack) };
                next.log_start = self.start_with(pack.from);
                next.end = pack.end();
                next.packs = Some(Packs { first: self.packs.map_or(*pack, |packs| packs.first), newest });
                next.has_open_transactions = *has_open_transactions;
                next.add_epochs(epochs);
            }
            Change::Trim { log_start, first } => next.trim(*log_start, *first),
            Change::Adopt { after, found } => {
                if *after != self.newest() || found.end <= self.end || found.packs.is_none() {
                    return None;
                }
                next = Entry { swept_to: self.swept_to, ..Entry::clone(found) };
                next.trim(self.log_start, None);
            }
            Change::Swept(offset) => next.swept_to = self.swept_to.max(self.log_start.min(*offset)),
        }
        let is_sound = next.log_start >= self.log_start && next.end >= self.end && next.packs.is_some() == (next.log_start < next.end);
        is_sound.then_some(next)
    }

    /// Notes epochs as a log does: one that is not newer than the last changes nothing.
    pub fn add_epochs(&mut self, epochs: &[(LeaderEpoch, Offset)]) {
        for &(epoch, start) in epochs {
            if epoch > self.last_epoch() && self.epochs.last().is_none_or(|(_, last)| start > *last) {
                self.epochs.push((epoch, start));
            }
        }
        self.epochs.drain(..self.epochs.len().saturating_sub(EPOCHS_MAX));
    }

    fn trim(&mut self, log_start: Offset, first: Option<Pack>) {
        self.log_start = self.log_start.max(log_start);
        if self.log_start >= self.end {
            *self = Entry { log_start: self.log_start, end: self.log_start, swept_to: self.swept_to, ..Entry::default() };
            return;
        }
        if let Some((packs, first)) = self.packs.as_mut().zip(first)
            && first.from <= self.log_start
            && (packs.first.position..=packs.newest.pack.position).contains(&first.position)
        {
            packs.first = first;
        }
        let begun = self.epochs.partition_point(|(_, start)| *start <= self.log_start);
        self.epochs.drain(..begun.saturating_sub(1));
    }
}
