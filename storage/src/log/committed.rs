//! What a log says about producers and transactions: their standing, its last stable offset, and reads with their aborted transactions.
//!
//! All of it comes from the producer state, which a log that was just opened may not have read yet: see [`Log::knows_producers`].

use coreline_wire::ids::{LeaderEpoch, Offset, ProducerId};
use coreline_wire::record::BatchHeader;

use super::aborted::{Aborted, AbortedIndex};
use super::producer_state::{ActiveProducer, ProducerAges, ProducerVerdict};
use super::read::read_plan::ReadRequest;
use super::shard_logs::ShardLogs;
use super::transactions::Transaction;
use super::write::append_plan::producer_batch;
use super::{Log, LogInner, ReadError, ReadPlan, Reader, aborted_file};
use crate::error::StorageResult;
use crate::io::Disk;

impl<D: Disk> Log<D> {
    /// False until `Log::load` has read the producer state. The other answers of this file are not to be relied on before.
    pub fn knows_producers(&self) -> bool {
        !self.0.state.borrow().producers_missing
    }

    /// The lowest of the high watermark and the first offsets of all transactions that are open or whose markers are not below it. Never
    /// below the log start.
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        self.0.state.borrow().stable_below(high_watermark)
    }

    /// The producers with state in this log, by id.
    pub async fn producers(&self) -> StorageResult<Vec<ActiveProducer>> {
        self.load().await?;
        Ok(self.0.state.borrow().producers.active())
    }

    /// Forgets producers idle for longer than the configured time. Call now and then.
    pub fn expire_producers(&self, now_ms: i64) {
        let expiration_ms = self.0.config.borrow().producer_id_expiration_ms;
        let mut state = self.0.state.borrow_mut();
        if state.producers_missing {
            return;
        }
        // Not saved for that alone: what is saved would be written over in place, and after a start they expire again.
        state.producers.expire(now_ms, expiration_ms);
        let log_start = state.log_start;
        state.forget_aborted_below(log_start);
    }

    /// Forgets idle producers beyond the configured number, and returns how many. Call now and then.
    pub fn forget_surplus_producers(&self, now_ms: i64) -> usize {
        self.0.state.borrow_mut().producers.forget_surplus(now_ms, self.producers_kept())
    }

    /// Idle producers must leave room for new ones.
    fn producers_kept(&self) -> usize {
        (self.0.config.borrow().producers_max as usize).min(super::producer_state::PRODUCERS_MAX / 2)
    }

    /// How old the producers of the committed batches are, for a replica that copies them. `None` until the log knows its producers.
    pub fn producer_ages(&self, now_ms: i64) -> Option<ProducerAges> {
        let state = self.0.state.borrow();
        (!state.producers_missing).then(|| state.producers.ages(now_ms, state.high_watermark))
    }

    /// Call after a batch was copied from a leader that has told these ages.
    pub fn backdate_producer(&self, header: &BatchHeader, ages: ProducerAges, now_ms: i64) {
        if header.base_offset < ages.recent_from.get() {
            let limits = (self.0.config.borrow().producer_id_expiration_ms, self.producers_kept());
            self.0.state.borrow_mut().producers.backdate(header, ages, now_ms, limits);
        }
    }

    /// Number of producers with state in this log.
    pub fn producer_count(&self) -> usize {
        self.0.state.borrow().producers.len()
    }

    /// What is remembered of a producer.
    pub fn producer(&self, id: ProducerId) -> Option<ActiveProducer> {
        self.0.state.borrow().producers.get(id)
    }

    /// Whether a client's batch is a retry of one in the log.
    pub fn is_duplicate(&self, header: &BatchHeader) -> bool {
        let verdict = |batch| self.0.state.borrow().producers.check_as(&batch, header.attributes.is_transactional());
        matches!(producer_batch(header).map(verdict), Some(Ok(ProducerVerdict::Duplicate(_))))
    }

    /// Lets a client's batch begin with any sequence if the log has nothing of its producer from this leader epoch on.
    pub fn release_sequence(&self, header: &BatchHeader, since: LeaderEpoch) {
        let Some(batch) = producer_batch(header).filter(|_| !header.attributes.is_control() && self.knows_producers()) else { return };
        let state = &mut *self.0.state.borrow_mut();
        let first = state.epochs.entries().iter().rev().take_while(|one| one.epoch >= since).last();
        state.producers.release(&batch, header.max_timestamp, first.map_or(Offset::MAX, |one| one.start_offset));
    }

    /// The open transactions, by producer.
    pub fn open_transactions(&self) -> Vec<Transaction> {
        self.0.state.borrow().producers.transactions().into_iter().flat_map(|all| all.open()).collect()
    }

    /// The aborted transactions that a reader of `from..to` has to know of; `None` if some of them are in files.
    pub fn aborted_cached(&self, from: Offset, to: Offset) -> Option<Vec<Aborted>> {
        let state = self.0.state.borrow();
        let Some(index) = state.producers.transactions().map(|all| &all.aborted) else { return Some(Vec::new()) };
        index.files_for(from, to).next().is_none().then(|| index.recent_for(from, to).collect())
    }

    /// As `read_for`, below a last stable offset, with the aborted transactions that overlap the batches. Empty if the index of these has
    /// changed meanwhile, or has to be made again.
    pub async fn read_committed(&self, reader: Reader, request: ReadRequest) -> Result<(ReadPlan, Vec<Aborted>), ReadError> {
        let _reading = self.begin_read().await;
        let offset = request.offset;
        let void_below = || self.0.state.borrow().producers.transactions().map_or(Offset::ZERO, |all| all.aborted.void_below());
        let (cuts, void_before) = (self.0.state.borrow().cuts, void_below());
        let plan = self.read_for(reader, request).await?;
        let aborted = aborted(&*self.0.store()?, &self.0, offset, plan.next_offset).await?;
        // Batches from before a compaction need the transactions that it has made void.
        let is_steady = self.0.state.borrow().cuts.none_since(cuts) && (void_below() == void_before || void_below() <= offset);
        Ok(aborted.filter(|_| is_steady).map_or_else(|| (ReadPlan::empty(offset), Vec::new()), |aborted| (plan, aborted)))
    }
}

/// The aborted transactions that overlap `from..to`. `None` if a file has gone meanwhile, or is lost: then the next `load` reads the log.
pub(crate) async fn aborted<D: Disk>(
    store: &ShardLogs<D>,
    log: &LogInner<D>,
    from: Offset,
    to: Offset,
) -> StorageResult<Option<Vec<Aborted>>> {
    let (from, files, recent): (_, Vec<_>, Vec<_>) = {
        let state = log.state.borrow();
        if state.producers_missing {
            return Ok(None);
        }
        let Some(index) = state.producers.transactions().map(|all| &all.aborted) else { return Ok(Some(Vec::new())) };
        // Compaction may have removed the marker of a void transaction, and a client would wait for it in vain.
        let from = from.max(index.void_below());
        (from, index.files_for(from, to).collect(), index.recent_for(from, to).collect())
    };
    let mut all = Vec::new();
    for file in files {
        match aborted_file::read(&store.disk, &log.dir, file).await {
            Ok(some) => all.extend(some.into_iter().filter(|one| one.overlaps(from, to))),
            Err(error) if error.is_unreadable() => {
                let mut state = log.state.borrow_mut();
                let is_named = |index: &AbortedIndex| index.files().contains(&file);
                if !state.cuts.is_running() && !state.deleted && state.producers.transactions().is_some_and(|all| is_named(&all.aborted)) {
                    tracing::warn!(partition = %log.tp, %error, "cannot use a file of aborted transactions, rebuilding it from the log");
                    (state.producers_missing, state.producers_spoiled) = (true, true);
                }
                return Ok(None);
            }
            Err(error) => return Err(error),
        }
    }
    all.extend(recent);
    Ok(Some(all))
}
