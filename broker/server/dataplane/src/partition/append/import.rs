//! ImportAppend on the owner shard: appends batches with their own offsets and leader epochs, and waits until the whole log is committed.
//!
//! Elections leave no trace in such a log, so a follower may keep an end that it got from an earlier leader. That end is a copy of the
//! same offsets of the same source. It differs at most by compaction, as the replicas of a compacted partition always may.

use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use coreline_storage::io::Disk;
use coreline_storage::{AppendContext, AppendError, AppendOrigin};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::message::import::{Arrival, LogState, Part, Refusal, Run};
use coreline_wire::record::{BatchHeader, Batches, Origin, RawBatch, ValidBatch, retain};

use super::{COPIED_BYTES_MAX, held_for};
use crate::error::{append_error_code, storage_error_code};
use crate::partition::lifecycle::closed::{Closed, NOT_YET};
use crate::partition::lifecycle::delete_records;
use crate::partition::{Partition, PartitionManager};
use crate::planted::planted;
use crate::runtime::yield_budget::Pace;
use crate::runtime::{clock, task_queue};
use crate::time;

/// An append takes about as long as this number of lookups, and one more for each of so many bytes.
const STEPS_OF_AN_APPEND: usize = 4;
const BYTES_PER_STEP: usize = 2048;
/// The answer waits this long if the flusher is behind, so that the producers of other topics find room in journal and memory.
const PRESSED_PAUSE: Duration = Duration::from_millis(10);

/// Appends each part. The answers have the order of the parts.
pub async fn import<D: Disk>(
    partitions: &PartitionManager<D>,
    run: Run,
    parts: &[Part],
    timeout_ms: i32,
) -> Vec<Result<LogState, Refusal>> {
    let deadline = time::now() + Duration::from_millis(timeout_ms.max(0) as u64);
    let (mut pace, mut all) = (Pace::new(), Vec::with_capacity(parts.len()));
    for part in parts {
        pace.step().await;
        all.push(Filling::place(partitions, run, part, deadline, &mut pace).await);
    }
    let (mut places, mut starts) = (Vec::new(), Vec::new());
    for (place, (outcome, part)) in all.iter_mut().zip(parts).enumerate() {
        pace.step().await;
        let Ok(filling) = outcome.as_ref() else { continue };
        let start = Offset::new(part.log_start).min(filling.end);
        match filling.committed().await {
            Ok(closed) if closed.is_filling() && filling.is_applied && start > filling.partition.log_start() => {
                places.push(place);
                starts.push(Ok((Rc::clone(&filling.partition), start)));
            }
            Ok(_) => {}
            Err(refusal) => *outcome = Err(refusal),
        }
    }
    if !starts.is_empty() {
        let moved = delete_records::move_starts(partitions, starts, deadline).await;
        for (place, failed) in places.into_iter().zip(moved).filter(|(_, moved)| !moved.error.is_ok()) {
            all[place] = Err(Refusal::new(failed.error, "cannot move the log start"));
        }
    }
    if partitions.stores().is_pressed() {
        clock::sleep(PRESSED_PAUSE).await;
    }
    all.into_iter().map(|outcome| outcome?.state()).collect()
}

/// One part on its way. It ends if the leader epoch or the run changes, or if anything else is appended.
struct Filling<'a, D: Disk> {
    partitions: &'a PartitionManager<D>,
    partition: Rc<Partition<D>>,
    run: Run,
    epoch: LeaderEpoch,
    end: Offset,
    is_applied: bool,
    arrival: Arrival,
    deadline: Instant,
}

impl<'a, D: Disk> Filling<'a, D> {
    async fn place(
        partitions: &'a PartitionManager<D>,
        run: Run,
        part: &Part,
        deadline: Instant,
        pace: &mut Pace,
    ) -> Result<Self, Refusal> {
        let partition = partitions.get(part.partition)?;
        let (epoch, end) = (partition.leader_epoch(), partition.log.log_end_offset());
        let (is_applied, arrival) = (part.expected_end == Some(end.get()), part.arrival);
        let mut filling = Filling { partitions, partition, run, epoch, end, is_applied, arrival, deadline };
        filling.check()?;
        if !filling.is_applied {
            return Ok(filling);
        }
        for batch in Batches::new(part.batches.clone()) {
            let batch = filling.validate(batch.map_err(|error| filling.invalid(&error))?.1)?;
            pace.steps(STEPS_OF_AN_APPEND + batch.size_bytes() / BYTES_PER_STEP).await;
            if !(planted!(ImportedMarkerSkipped) && batch.header().attributes.is_control()) {
                filling.append(batch, part.batches.len()).await?;
            }
        }
        if part.fill_to > filling.end.get() {
            // With an epoch from before a cut, it would count as void.
            let lowest_epoch = filling.partition.last_cut().map_or(0, |cut| cut.last_epoch + 1);
            let filler = retain::filler(part.fill_to - 1, filling.partition.log.latest_epoch().get().max(lowest_epoch));
            let filler = filling.validate(RawBatch::new(filler.into()))?;
            filling.append(filler, 0).await?;
        }
        Ok(filling)
    }

    /// To be called after each wait.
    fn check(&self) -> Result<Closed, Refusal> {
        let partition = &self.partition;
        partition.check_epoch(self.epoch).map_err(|_| ErrorCode::NotLeaderOrFollower)?;
        if partition.is_cut_off() || held_for(self.partitions, partition).is_some() {
            return Err(ErrorCode::NotLeaderOrFollower.into());
        }
        let is_open = || {
            let image = self.partitions.image();
            image.imports.last_run >= self.run && image.closure(partition.id.topic).is_none()
        };
        let closed = match partition.closed() {
            Some(closed) if closed.is_deleted => return Err(Refusal::new(ErrorCode::ProducerFenced, "the topic was deleted")),
            Some(closed) if closed.run == self.run && !closed.is_reborn => closed,
            Some(closed) if closed.run > self.run => {
                return Err(Refusal::new(ErrorCode::ProducerFenced, "another command has taken the topic over"));
            }
            None if is_open() => return Err(Refusal::new(ErrorCode::ProducerFenced, "the topic is open to clients")),
            _ => return Err(Refusal::new(NOT_YET, "the leader has not learned of this run")),
        };
        if partition.log.log_end_offset() != self.end {
            return Err(Refusal::new(ErrorCode::RequestTimedOut, "another request has appended meanwhile"));
        }
        Ok(closed)
    }

    fn check_replicas(&self) -> Result<(), Refusal> {
        let Some((in_sync, min)) = self.partition.below_min_isr() else { return Ok(()) };
        Err(Refusal::new(ErrorCode::NotEnoughReplicas, format!("the partition has {}", super::shortage(&self.partition, in_sync, min))))
    }

    async fn append(&mut self, mut batch: ValidBatch, run_bytes: usize) -> Result<(), Refusal> {
        let (partitions, bytes) = (self.partitions, batch.size_bytes());
        if bytes > COPIED_BYTES_MAX && self.partition.replica_count() > 1 {
            return Err(Refusal::new(ErrorCode::MessageTooLarge, format!("followers cannot copy a batch of {bytes} bytes")));
        }
        let producer_id = self.check()?.admit(batch.header(), self.epoch, partitions.image().reserved_producer_ids())?;
        if producer_id != batch.header().producer_id {
            let mut copy = Vec::with_capacity(bytes);
            retain::with_header(&BatchHeader { producer_id, ..*batch.header() }, batch.payload(), &mut copy);
            batch = self.validate(RawBatch::new(Bytes::from(copy)))?;
        }
        loop {
            self.check_replicas()?;
            let context = AppendContext { now_ms: time::now_ms(), leader_epoch: self.epoch, origin: AppendOrigin::Replica };
            let (before_ms, retention_ms) = (self.partition.log.arrival_ms(self.end), self.partition.config().log.retention_ms);
            let arrival_ms = self.arrival.of_batch(batch.header().max_timestamp, before_ms, retention_ms, context.now_ms);
            match self.partition.log.append_in_run(&batch, context, run_bytes) {
                Ok(appended) => {
                    arrival_ms.inspect(|ms| self.partition.log.backdate(*ms));
                    partitions.metrics().appended(self.partition.id.topic, batch.header().record_count as u64, bytes as u64);
                    self.partition.appended(std::mem::replace(&mut self.end, appended.last_offset.next()), bytes);
                    partitions.replicator().inspect(|replicator| replicator.appended(&self.partition));
                    return Ok(());
                }
                Err(AppendError::Backpressure) => {
                    self.within(self.partition.log.wait_space(bytes)).await?.map_err(|error| storage_error_code(&error))?;
                }
                Err(AppendError::NotLoaded) => self.partition.wait_for_load(self.left()).await.ok_or(ErrorCode::RequestTimedOut)??,
                Err(error @ (AppendError::OffsetMismatch { .. } | AppendError::EpochBackwards { .. })) => return Err(self.invalid(&error)),
                Err(error) => return Err(Refusal::new(append_error_code(&error), error.to_string())),
            }
            // Producers that wait for the same space go first.
            task_queue::reactor_turn().await;
            self.check()?;
        }
    }

    async fn committed(&self) -> Result<Closed, Refusal> {
        if !self.partition.knows_transactions().await {
            return Err(Refusal::new(ErrorCode::RequestTimedOut, "the log is being loaded"));
        }
        loop {
            let closed = self.check()?;
            if self.partition.high_watermark.get() >= self.end {
                return Ok(closed);
            }
            self.check_replicas()?;
            self.within(self.partition.high_watermark.at_least(self.end)).await?;
        }
    }

    fn state(&self) -> Result<LogState, Refusal> {
        self.check()?;
        let (log, last_stable) = (&self.partition.log, self.partition.last_stable_offset().get());
        let (start, last_epoch) = (self.partition.log_start().get(), log.latest_epoch().get());
        Ok(LogState { is_applied: self.is_applied, start, end: self.end.get(), last_stable, last_epoch })
    }

    fn validate(&self, batch: RawBatch) -> Result<ValidBatch, Refusal> {
        batch.validate(Origin::Log).map_err(|error| self.invalid(&error))
    }

    fn invalid(&self, error: &dyn std::fmt::Display) -> Refusal {
        Refusal::new(ErrorCode::InvalidRecord, format!("the batch that follows offset {} is invalid: {error}", self.end))
    }

    fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(time::now())
    }

    async fn within<F: Future>(&self, wait: F) -> Result<F::Output, ErrorCode> {
        clock::within(self.left(), wait).await.ok_or(ErrorCode::RequestTimedOut)
    }
}
