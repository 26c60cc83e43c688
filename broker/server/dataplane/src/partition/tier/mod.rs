//! A partition with a tier: its log start, its epochs, and the tasks of its shard that upload, expire and recover.
//!
//! The log's own start is then the *local start*. The log start of the partition is in the metadata, and the tier has all between them.
//!
//! | file | owns |
//! |---|---|
//! | `read.rs` | fetches and searches below the local start |
//! | `upload.rs` | which records are due, and their way into a pack |
//! | `expiry.rs` | retention over both tiers, DeleteRecords, and the removal of expired packs |
//! | `release.rs` | local retention: the proof that the store has records, before they leave this replica |
//! | `audit.rs` | what a replica has seen in the store, and what it has found missing |
//! | `tier/repair.rs` | uploads again what the store has lost |
//! | `recovery.rs` | a log and a tier that do not meet |
//! | `producers.rs` | a log that lacks the producers of the tier |
//! | `tier/upload_loop.rs` | the loop that begins uploads |
//! | `tasks.rs` | the other loops, and what they report |

mod audit;
pub(super) mod expiry;
mod producers;
pub(super) mod read;
mod recovery;
mod release;
mod repair;
pub mod tasks;
mod upload;
mod upload_loop;

use std::cell::{Cell, RefCell, RefMut};
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use coreline_controller::tiers::TierChange;
use coreline_storage::cleaner::pace::Credit;
use coreline_storage::io::Disk;
use coreline_tier::entry::{Change, Entry};
use coreline_tier::name::{Folder, Id};
use coreline_wire::ids::{LeaderEpoch, Offset};

use super::Partition;
use super::replica::divergence::LogPosition;
use crate::config::tiering::TierRules;
use crate::planted::planted;

/// What a replica keeps about its tier.
#[derive(Debug, Default)]
pub(super) struct TierState {
    /// The entry in the newest metadata, with its tier.
    entry: RefCell<Option<(Id, Arc<Entry>)>>,
    /// With a copy lag, the records below this offset have waited long enough.
    ripe_to: Cell<Offset>,
    /// A pack that is written, and whose commit has not been answered.
    written: RefCell<Option<Box<TierChange>>>,
    /// A pack whose write has failed, and which the store may have taken all the same.
    attempted: RefCell<Option<Box<TierChange>>>,
    /// The uploads in a row that have failed before the last one, and the time of the next try.
    failures: Cell<Option<(u32, Instant)>>,
    /// While uploads are behind: what new records have earned for the next pack.
    credit: RefCell<Option<Box<Credit>>>,
    /// The packs up to this offset may be removed at this time.
    sweep: Cell<Option<(Offset, Instant)>>,
    /// When it first refused a batch because it lacks the producers of the tier.
    refuses_since: Cell<Option<Instant>>,
    /// The last epoch and the end of the log when it was copied to `lost/`, so that a reset which fails makes no further copies.
    kept: Cell<Option<(LeaderEpoch, Offset)>>,
    /// From the first use on, so that partitions without a tier stay small.
    knowledge: RefCell<Option<Box<audit::Knowledge>>>,
}

/// A partition's tier at one moment.
#[derive(Clone, Debug)]
pub(super) struct Tier {
    rules: TierRules,
    folder: Folder,
    entry: Arc<Entry>,
}

impl TierState {
    pub(super) fn new(entry: Option<(Id, Arc<Entry>)>) -> TierState {
        TierState { entry: RefCell::new(entry), ..TierState::default() }
    }
}

impl<D: Disk> Partition<D> {
    /// The first offset that clients may read, in either tier.
    #[inline]
    pub fn log_start(&self) -> Offset {
        let local_start = self.log.log_start_offset();
        if !self.has_tier() {
            return local_start;
        }
        self.start_with_tier(local_start)
    }

    #[inline(never)]
    fn start_with_tier(&self, local_start: Offset) -> Offset {
        // A new leader's high watermark may not have reached the committed start yet.
        self.tier().map_or(local_start, |tier| tier.entry.start_with(local_start).min(self.high_watermark.get().max(local_start)))
    }

    /// True if its topic has a tier.
    pub fn has_tier(&self) -> bool {
        self.config.borrow().tier.is_some()
    }

    /// `None` unless its topic has a tier.
    pub(super) fn tier(&self) -> Option<Tier> {
        let rules = self.config.borrow().tier?;
        let entry = self.tiered.entry.borrow().as_ref().filter(|(id, _)| *id == rules.id).map(|(_, entry)| Arc::clone(entry));
        Some(Tier { rules, folder: Folder { tier: rules.id, partition: self.id.partition }, entry: entry.unwrap_or_default() })
    }

    /// The offset below which the log's records are in the tier, or deleted; `None` without a tier.
    pub(super) fn agrees_with_tier_up_to(&self) -> Option<Offset> {
        Some(self.tier()?.entry.agrees_up_to(&self.log.newest_epochs(usize::MAX)))
    }

    /// Takes its entry from new metadata. That comes before a new role, which depends on it.
    pub(super) fn set_tier_entry(&self, entry: Option<(Id, Arc<Entry>)>) {
        let is_same_tier = self.tiered.entry.borrow().as_ref().map(|(id, _)| *id) == entry.as_ref().map(|(id, _)| *id);
        if !is_same_tier {
            self.tiered.sweep.set(None);
            self.tiered.knowledge.take();
        }
        let before = self.log_start();
        self.tiered.entry.replace(entry);
        if self.log_start() != before {
            // The next fetch tells the new start, also if it relies on a watch.
            self.high_watermark.interrupt();
        }
        if self.as_leader(|_| ()).is_none() {
            // A follower may have waited for the commit of its leader's log start.
            self.tell_watchers();
        }
    }

    /// The part of a leader's local start that a follower takes over without a proof of its own: records that are deleted in both tiers.
    pub(super) fn deleted_below(&self, leaders_start: Offset) -> Offset {
        if !self.has_tier() || planted!(LeadersLocalStartTrusted) {
            return leaders_start;
        }
        self.tier().map_or(leaders_start, |tier| leaders_start.min(tier.entry.log_start))
    }

    /// True if the tier has the last record of a follower's log, from the same leader.
    pub(super) fn ends_as_tier(&self, follower: LogPosition) -> bool {
        let is_uploaded = self.tier().is_some_and(|tier| tier.entry.log_start < follower.end && follower.end <= tier.entry.end);
        is_uploaded && follower.last_epoch > LeaderEpoch::NONE && self.epoch_at(follower.end.previous()) == follower.last_epoch
    }

    fn knowledge(&self) -> RefMut<'_, audit::Knowledge> {
        RefMut::map(self.tiered.knowledge.borrow_mut(), |known| &mut **known.get_or_insert_default())
    }

    /// The offsets that both this log and the committed packs have.
    fn held(&self, entry: &Entry) -> Range<Offset> {
        let (start, end) = (self.log.log_start_offset().max(entry.log_start), self.log.log_end_offset());
        let agrees = end >= entry.end && !self.contradicts(entry);
        let end = if agrees { entry.end } else { entry.agrees_up_to(&self.log.newest_epochs(usize::MAX)).min(end) };
        start..end.max(start)
    }

    /// False if the answer of the store is about an earlier tier, or about packs that may have expired meanwhile.
    fn still_has(&self, tier: &Tier) -> bool {
        self.tier().is_some_and(|now| now.folder == tier.folder && now.entry.log_start == tier.entry.log_start)
    }

    /// True if the log lacks uploaded records or their markers, or has others in their place. It must not lead like that.
    pub(super) fn is_behind_tier(&self) -> bool {
        let Some(Tier { entry, .. }) = self.tier().filter(|_| !planted!(LeaderBehindTier)) else { return false };
        let end = self.log.log_end_offset();
        // An import brings the markers with the next batches of its source.
        let lacks_markers = entry.has_open_transactions && end == entry.end && !self.is_filling() && !planted!(TierMarkersNotWritten);
        end < entry.end || lacks_markers || self.contradicts(&entry)
    }

    /// True if the log has another leader's record where the tier ends.
    fn contradicts(&self, entry: &Entry) -> bool {
        let has_last = self.log.log_start_offset() < entry.end && entry.end <= self.log.log_end_offset();
        let (own, uploaded) = (self.log.leader_epoch_at(entry.end.previous()), entry.last_epoch());
        has_last && own.min(uploaded) > LeaderEpoch::NONE && own != uploaded
    }

    /// Corrects the log's answer about the end of an epoch, if the tier has the records after it.
    pub(super) fn epoch_end_with_tier(&self, asked: LeaderEpoch, of_log: (LeaderEpoch, Offset)) -> (LeaderEpoch, Offset) {
        let Some(Tier { entry, .. }) = self.tier().filter(|_| of_log.0 > LeaderEpoch::NONE && asked != self.leader_epoch()) else {
            return of_log;
        };
        match entry.epochs.iter().position(|(epoch, _)| *epoch > asked) {
            Some(next) => {
                let end = entry.epochs[next].1.max(entry.log_start);
                (next.checked_sub(1).map_or(asked, |floor| entry.epochs[floor].0), end)
            }
            None if !entry.epochs.is_empty() && of_log.1 <= entry.end => (entry.last_epoch(), entry.end),
            None => of_log,
        }
    }

    /// The leader epoch of the batch at an offset in either tier; -1 if it is not known.
    pub(super) fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        match self.tier().filter(|tier| offset < tier.entry.end && tier.entry.packs.is_some()) {
            Some(tier) => tier.entry.epochs.iter().rfind(|(_, start)| *start <= offset).map_or(LeaderEpoch::NONE, |(epoch, _)| *epoch),
            None => self.log.leader_epoch_at(offset),
        }
    }

    /// The tier with the leader epoch, if this node leads.
    fn led_tier(&self) -> Option<(Tier, LeaderEpoch)> {
        let epoch = self.as_leader(|leader| leader.epoch()).filter(|_| self.closed().is_none_or(|closed| !closed.is_reborn))?;
        Some((self.tier()?, epoch))
    }

    fn tier_change(&self, tier: &Tier, leader_epoch: LeaderEpoch, change: Change) -> TierChange {
        TierChange { partition: self.id, tier: tier.rules.id, leader_epoch, change }
    }
}
