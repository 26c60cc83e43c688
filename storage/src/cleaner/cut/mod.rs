//! Executes `Log::truncate` and `Log::reset`. A cut is a checkpoint that moves the recovery point back; all waiting cuts share one.
//!
//! | file | owns |
//! |---|---|
//! | `prepare.rs` | finds the new end of a log and builds its checkpoint entry |
//! | `producers.rs` | the producer state at the new end |
//! | `files.rs` | the files of a partition before and after the commit, also at the next start |
//! | `state.rs` | the log in memory after the commit; pure |
//!
//! Under the checkpoint lock: wait for the journal, write the logs to their segments, prepare, sync, **write the table**, change memory and
//! files. Everything before the table leaves a valid uncut log. `FORMAT.md` says why this is safe.

pub(crate) mod files;
mod prepare;
mod producers;
mod state;

use std::collections::BTreeMap;

use futures_util::stream::{self, StreamExt, TryStreamExt};

use super::Cleaner;
use crate::checkpoint::cycle::{unless_full, write_table};
use crate::checkpoint::table::{CheckpointFile, SavedCut};
use crate::error::{IoError, IoOp, StorageError, StorageResult};
use crate::io::Disk;
use crate::journal::FrameId;
use crate::log::cut::{Cut, CutQueue, CutRequest};
use crate::log::shard_logs::ShardLogs;
use crate::log::write::flusher::{FlushMode, flush_all};
use crate::log::write::write_size::WriteSize;
use prepare::{Prepared, prepare};

/// Logs whose files are read or changed at the same time.
pub(crate) const LOGS_AT_ONCE: usize = 16;

impl<D: Disk> Cleaner<D> {
    /// The background task: ends when the store closes, or when the device has failed.
    pub(crate) async fn run_cuts(&self) -> StorageResult<()> {
        /// No request waits for a task that has ended or was dropped.
        struct Closer<'a, D: Disk>(&'a CutQueue<D>);
        impl<D: Disk> Drop for Closer<'_, D> {
            fn drop(&mut self) {
                self.0.close();
            }
        }
        let store = &self.logs;
        let _closer = Closer(&store.cuts);
        // A compaction of the log gives up at its next step.
        let is_ready = |request: &CutRequest<D>| self.compacting.get() != Some(request.log.tp);
        loop {
            let since = store.cuts.changed.generation();
            if store.is_closing() {
                return Ok(());
            }
            store.poison.check()?;
            if !store.cuts.has(is_ready) {
                store.cuts.changed.changed(since).await;
                continue;
            }
            let mut file = self.checkpoints.lock().await;
            let mut requests = store.cuts.take(is_ready);
            // Boxed, so that a store that never cuts does not pay for the size of this future.
            match Box::pin(self.cut_all(&mut file, &mut requests)).await {
                Err(error) if error.is_disk_full() && !store.poison.is_poisoned() => {
                    for request in requests {
                        let error = IoError::os(IoOp::Write, &request.log.dir, libc::ENOSPC);
                        request.answer(Err(error.into()));
                    }
                }
                done => done.inspect_err(|error| store.poison.set(error))?,
            }
        }
    }

    /// Answers the requests. After an error that concerns all of them, the unanswered ones are left in `requests`.
    async fn cut_all(&self, file: &mut CheckpointFile, requests: &mut Vec<CutRequest<D>>) -> StorageResult<()> {
        let store = &*self.logs;
        store.poison.check()?;
        // These logs take no appends, so this frame is the last with entries of them. Once it is durable and reported, later appends get
        // later frames, and no completion from before the cut is left.
        let newest = unless_full(store, store.wait_bound()).await??;
        let only_resets = requests.iter().all(|request| matches!(request.cut, Cut::Reset(_)));
        if !(planted!(OldCompletionCounts) && only_resets) {
            unless_full(store, store.wait_durable(newest)).await??;
        }
        let truncated = requests.iter().filter(|request| matches!(request.cut, Cut::Truncate(_)));
        let logs: Vec<_> = truncated.filter_map(|request| store.log(request.log.tp)).collect();
        flush_all(store, &logs, FlushMode::Checkpoint(newest), WriteSize::urgent(&store.config)).await?;

        let frame = FrameId { generation: store.journal.generation(), sequence: newest };
        let mark = SavedCut { journal: self.checkpoints.journal_id.0, frame, unfinished: true };
        let preparing = stream::iter(requests.iter().enumerate()).map(async |(index, request)| {
            store.give_way(index).await;
            prepare(store, &request.log, request.cut, mark).await
        });
        let results: Vec<_> = preparing.buffered(LOGS_AT_ONCE).collect().await;
        store.poison.check()?;
        let mut prepared = Vec::new();
        for (request, result) in std::mem::take(requests).into_iter().zip(results) {
            match result {
                _ if request.log.state.borrow().deleted => request.answer(Err(StorageError::Closed)),
                Err(error) => request.answer(Err(error)),
                Ok(cut) => {
                    requests.push(request);
                    prepared.push(cut);
                }
            }
        }
        if requests.is_empty() {
            return Ok(());
        }
        if requests.iter().zip(&prepared).any(|(request, cut)| cut.entry.log_start < request.log.state.borrow().log_start) {
            self.checkpoints.wait_for_removals().await;
        }
        if !planted!(CutBeforeFlush) {
            store.poison.guard(store.disk.sync_all().await)?;
        }
        let entries: BTreeMap<_, _> = requests.iter().zip(&prepared).map(|(request, cut)| (request.log.tp, cut.entry.clone())).collect();
        if !planted!(CutNotPersisted) {
            write_table(&self.checkpoints, file, &entries).await?;
        }
        // The table counts now: any failure leaves memory and disk in disagreement.
        let finishing = stream::iter(requests.drain(..).zip(prepared).enumerate()).map(async |(index, (request, cut))| {
            store.give_way(index).await;
            finish(store, request, cut).await.inspect_err(|error| store.poison.set(error))
        });
        finishing.buffer_unordered(LOGS_AT_ONCE).try_collect().await
    }
}

/// Brings a log's memory and files to the committed entry, and answers.
async fn finish<D: Disk>(store: &ShardLogs<D>, request: CutRequest<D>, cut: Prepared) -> StorageResult<()> {
    let log = request.log.clone();
    if log.state.borrow().deleted {
        request.answer(Err(StorageError::Closed));
        return Ok(());
    }
    let (entry, has_copy, old_end) = (cut.entry.clone(), cut.has_copy, log.state.borrow().log_end());
    let gate = log.begin_swap();
    let released = state::apply(&mut log.state.borrow_mut(), cut, store.disk.alignment() as u32);
    released.chunks.into_iter().for_each(|id| store.memory.forget_chunk(id));
    released.segments.into_iter().for_each(|base| store.open.forget_segment((log.tp, base)));
    store.memory.flushed(released.unflushed);
    store.mark_dirty(log.tp);
    store.wake_appends();
    let trimmed = async {
        if has_copy {
            files::use_copy(&store.disk, &log.dir, entry.point).await?;
        }
        files::trim(&store.disk, &log.dir, &entry).await
    };
    trimmed.await.inspect_err(|error| store.poison.set(error))?;
    drop(gate);
    tracing::debug!(partition = %log.tp, from = old_end.get(), to = entry.point.offset.get(), "truncated the log");
    request.answer(Ok(entry.point.offset));
    Ok(())
}

#[cfg(test)]
mod tests;
