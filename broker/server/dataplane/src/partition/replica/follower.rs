//! The follower's side of a partition: appends the leader's batches, takes over its offsets, and truncates a log that diverges.
//!
//! Every step names the leader epoch of its subscription and has no effect in another one. Callers: `replication/fetcher.rs`, `repairs.rs`.

use std::rc::Rc;

use coreline_storage::io::Disk;
use coreline_storage::log::KeepError;
use coreline_storage::log::producer_state::ProducerAges;
use coreline_storage::{AppendContext, AppendError, AppendOrigin, StorageError};
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};
use coreline_wire::record::{BatchHeader, ValidBatch};

use super::changes::{Changes, Number};
use super::divergence::{LogPosition, LogShape, Mismatch, Repair};
use crate::partition::role::{FollowerState, Role};
use crate::partition::{Partition, Watcher};
use crate::planted::planted;
use crate::time;

/// Why a follower's log was not repaired.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// This replica may be the last one with acknowledged records.
    #[error(
        "the leader lacks records from offset {end} on, below this replica's high watermark {high_watermark}, and there was no unclean \
         election. The replica keeps its records and stays out of sync; to give them up, move the replica off this node"
    )]
    WouldLoseRecords {
        /// Where the logs diverge.
        end: Offset,
        /// This replica's high watermark.
        high_watermark: Offset,
    },
    /// The leader has removed all of this log's records, and the store may have lost them since.
    #[error("remote storage is not known to have the records of this log yet")]
    AwaitsProof,
    /// See `only_copy.rs`.
    #[error(
        "the leader lacks offsets {from} to {to}, and they cannot be kept: {why}. The replica stays out of sync; see log.dir.lost.max.bytes"
    )]
    NotKept {
        /// The first offset.
        from: Offset,
        /// The last one.
        to: Offset,
        /// The obstacle.
        why: KeepError,
    },
    /// The log could not be changed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Whether a replica has missed tombstones or markers since it was last in sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::partition) enum Absence {
    /// It comes from the disk, which may be a snapshot. The others may have removed deletions while they counted this one as in sync.
    #[default]
    Unknown,
    /// It has been in sync since it was opened, so the others have kept their deletions for it from the moment that it fell behind.
    Watched,
    /// It was short, or the log was begun anew. The other replicas keep their deletions until this one is in sync.
    Harmless,
    /// The log has to be emptied.
    TooLong,
}

impl<D: Disk> Partition<D> {
    /// The node that this replica has to copy from, with its leader epoch.
    pub(crate) fn leader_to_follow(&self) -> Option<(BrokerId, LeaderEpoch)> {
        let (assigned, is_follower) = (self.assigned.borrow(), matches!(*self.role.borrow(), Role::Follower(_)));
        let has_other_leader = assigned.leader != BrokerId::NONE && assigned.leader != self.broker;
        (is_follower && has_other_leader).then_some((assigned.leader, assigned.leader_epoch))
    }

    /// What it knows of the leader; `None` unless it follows in `epoch` and its log may be used.
    pub fn following(&self, epoch: LeaderEpoch) -> Option<FollowerState> {
        match *self.role.borrow() {
            Role::Follower(leader) if leader.epoch == epoch && !self.repairing.get() => Some(leader),
            _ => None,
        }
    }

    /// The position to report to the leader of `epoch`.
    pub(crate) fn follower_position(&self, epoch: LeaderEpoch) -> Option<LogPosition> {
        self.following(epoch).map(|_| LogPosition { ack_end: self.reported_end(epoch), ..self.log.position() })
    }

    /// Tells `changes` whenever the position of this follower has moved.
    pub(crate) fn report_to(&self, number: Number, changes: &Rc<Changes>) {
        let mut watchers = self.watchers.borrow_mut();
        watchers.clear();
        watchers.push(Watcher { node: self.assigned.borrow().leader, number, changes: Rc::clone(changes) });
    }

    /// Appends a batch of the leader of `epoch`; `None` if this replica no longer follows it.
    pub(crate) fn append_from_leader(&self, epoch: LeaderEpoch, batch: &ValidBatch) -> Option<Result<(), AppendError>> {
        // Its leader may still have the deleted topic of this id.
        self.following(epoch).filter(|_| self.closed().is_none_or(|closed| !closed.is_reborn))?;
        self.count_copy(batch.size_bytes());
        let origin = if self.uses_reserve() { AppendOrigin::ReplicaOfCoordinator } else { AppendOrigin::Replica };
        let context = AppendContext { now_ms: time::now_ms(), leader_epoch: epoch, origin };
        let (now_ms, appended) = (context.now_ms, self.log.append(batch, context).map(drop));
        if let Some((_, ages)) = self.producer_ages.get().filter(|(told_in, _)| *told_in == epoch && appended.is_ok()) {
            self.log.backdate_producer(batch.header(), ages, now_ms);
        }
        Some(appended)
    }

    /// Takes over how old the producers are on the leader of `epoch`, so that a copy of its history keeps no more of them than it does.
    pub(crate) fn learn_ages(&self, epoch: LeaderEpoch, ages: ProducerAges) {
        self.producer_ages.set(Some((epoch, ages)).filter(|_| !planted!(CopiedProducersKept)));
    }

    /// True if compaction has removed records between this log and the end of the leader's next batch, and that may matter.
    pub(crate) fn meets_compacted(&self, next: &BatchHeader) -> bool {
        let end = self.log.log_end_offset();
        if end == self.log.log_start_offset() {
            self.absence.set(Absence::Harmless);
        }
        self.absence.get() != Absence::Harmless && next.next_offset() - end.get() > next.intact_offsets()
    }

    /// After [`Partition::meets_compacted`]: true if the log has to be copied again, because tombstones or markers for its records may be
    /// among what was removed. Nobody has kept those for a replica that returns from a backup.
    pub(crate) async fn may_miss_deletions(&self) -> bool {
        // No setting of today tells how long deletions were kept while this log was away.
        if self.absence.get() != Absence::Watched {
            self.absence.set(Absence::TooLong);
            return true;
        }
        // A replica that learns late of a smaller ISR may not have kept them, so a long absence is not trusted either.
        let kept_since_ms = time::now_ms().saturating_sub(self.config().log.delete_retention_ms);
        let is_recent = matches!(self.log.offset_for_timestamp(kept_since_ms.max(0), self.log.log_end_offset()).await, Ok(Some(_)));
        self.absence.set(if is_recent { Absence::Harmless } else { Absence::TooLong });
        !is_recent
    }

    /// Takes over the offsets of a leader that has accepted this log.
    pub fn learn(&self, leader: FollowerState) {
        if self.following(leader.epoch).is_some() {
            *self.role.borrow_mut() = Role::Follower(leader);
            self.move_high_watermark();
        }
    }

    /// The leader's log start offset, if this log still starts below it and can move there.
    pub(crate) fn start_to_adopt(&self) -> Option<Offset> {
        let start = Some(self.following(self.leader_epoch())?.log_start).filter(|start| self.log.log_start_offset() < *start)?;
        let start = self.deleted_below(start);
        (self.log.log_start_offset() < start && start <= self.high_watermark.get()).then_some(start)
    }

    /// Committed records that this replica lacks, as far as it knows.
    pub fn offset_lag(&self) -> i64 {
        self.following(self.leader_epoch()).map_or(0, |leader| (leader.high_watermark - self.log.log_end_offset()).max(0))
    }

    /// Reserves the log for [`Partition::repair`]: until that has ended, this replica neither follows nor leads.
    pub fn begin_repair(&self, epoch: LeaderEpoch) -> bool {
        self.following(epoch).is_some() && !self.repairing.replace(true)
    }

    /// Truncates or empties the log as the leader of `epoch` requires, unless there is a newer one. Must not be cancelled.
    pub async fn repair(&self, epoch: LeaderEpoch, mismatch: Mismatch) -> Result<(), RepairError> {
        self.repair_within(epoch, mismatch, u64::MAX).await
    }

    /// The same with a bound for the records in `lost/tails/`.
    pub(crate) async fn repair_within(&self, epoch: LeaderEpoch, mismatch: Mismatch, lost_bytes_max: u64) -> Result<(), RepairError> {
        assert!(self.repairing.get(), "partition {}: its log is repaired while it is in use", self.id);
        let is_current = || self.leader_to_follow().is_some_and(|(_, current)| current == epoch);
        let steps = async {
            if is_current() {
                let end = Repair::of(&self.log, epoch, self.high_watermark.get(), mismatch).end();
                self.keep_only_copy(mismatch, end, lost_bytes_max).await?;
            }
            // This replica may have been elected during the copy.
            if is_current() { self.change_log(epoch, mismatch).await } else { Ok(()) }
        };
        let repaired = steps.await;
        self.end_repair();
        repaired
    }

    /// Ends what [`Partition::begin_repair`] has begun.
    pub(in crate::partition) fn end_repair(&self) {
        self.repairing.set(false);
        // The replica has moved away meanwhile, so its log may be emptied or have another owner.
        if self.ack_end.is_closed() {
            return;
        }
        // A write may have ended meanwhile, also if the log was not changed.
        self.ack_end.advance(self.log.ack_end_offset());
        self.take_role();
    }

    pub(in crate::partition) async fn change_log(&self, epoch: LeaderEpoch, mismatch: Mismatch) -> Result<(), RepairError> {
        let (own, high_watermark) = (self.log.position(), self.high_watermark.get());
        assert!(self.as_leader(|_| ()).is_none(), "partition {}: the log of a leader is cut after {mismatch:?}", self.id);
        let repair = Repair::of(&self.log, epoch, high_watermark, mismatch);
        let (partition, topic, end) = (self.id, &self.topic, repair.end());
        if matches!(mismatch, Mismatch::StartAt(_)) && !self.may_begin_at(end) {
            return Err(RepairError::AwaitsProof);
        }
        let loses_records = repair.loses_records(own, high_watermark);
        if self.void_from().is_some_and(|from| from <= end) {
            tracing::debug!(%partition, %topic, log_end = %own.end, ?repair, "removing what a standby has cut");
        } else if !loses_records && end.max(own.start) < own.end && !self.assigned.borrow().isr.contains(&self.broker) {
            // The stored high watermark lags, so a replica that returns cannot know what was committed.
            tracing::warn!(
                %partition, %topic, from = %end, to = %own.end,
                "removing records that the leader lacks; they were not committed, unless its disk was rolled back or its election unclean"
            );
        } else if !loses_records {
            tracing::debug!(%partition, %topic, log_end = %own.end, ?repair, "adjusting the log to the leader's");
        } else if self.absence.get() == Absence::TooLong && matches!(mismatch, Mismatch::StartAt(_)) {
            tracing::info!(%partition, %topic, "copying a compacted log again: compaction has passed its end, and it may have missed deletions");
        } else if self.assigned.borrow().unclean_epoch > own.last_epoch {
            tracing::warn!(%partition, %topic, from = %end, to = %high_watermark, "acknowledged records are lost after an unclean election");
        } else if self.closed().map_or(self.config().log.cleanup_policy.compact, |closed| closed.is_compacted) && !self.is_electable() {
            // The leader may never have seen an epoch whose records were all compacted away.
            tracing::info!(%partition, %topic, from = %end, "copying a compacted log again from where its leader epochs differ");
        } else {
            return Err(RepairError::WouldLoseRecords { end, high_watermark });
        }
        if let Role::Follower(leader) = &mut *self.role.borrow_mut() {
            (leader.high_watermark, leader.log_start) = (Offset::NONE, Offset::NONE);
        }
        // Retention and compaction must not rely on records that are about to go.
        self.log.set_high_watermark(high_watermark.min(end).max(own.start));
        let changed = match repair {
            Repair::Truncate(end) => self.log.truncate(end).await.map(drop),
            Repair::Reset(start) => self.log.reset(start).await,
        };
        let now = self.log.position();
        assert!(now.end <= own.end.max(end), "partition {partition}: {repair:?} has made {now:?} of {own:?}");
        let high_watermark = high_watermark.min(now.ack_end).max(now.start);
        self.log.set_high_watermark(high_watermark);
        self.high_watermark.reset(high_watermark);
        self.stable.interrupt();
        self.ack_end.reset(now.ack_end);
        Ok(changed?)
    }

    pub(in crate::partition) fn is_electable(&self) -> bool {
        let assigned = self.assigned.borrow();
        assigned.isr.contains(&self.broker) || assigned.elr.contains(&self.broker)
    }
}
