//! Appends the machine's writes to the log. Pending writes of a partition share a batch, and each partition has one batch in flight.

use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use coreline_metadata::claim::Claim;
use coreline_wire::error_code::ErrorCode;
use futures_util::future::Either;

use super::timers::TIMER_STEP;
use super::{Inner, Term};
use crate::batch;
use crate::machine::{Encoded, Event, LogRecord, Machine, WriteId};
use crate::{CoordinatorLog, Runtime};

/// A write that waits for its batch.
pub(super) struct Queued<M: Machine> {
    write: Write,
    records: Rc<Vec<M::Record>>,
    claim: Option<Claim>,
}

#[derive(Clone, Copy)]
struct Write {
    id: WriteId,
    /// Time of the decision, in ticks.
    since_ms: i64,
}

/// Writes that are appended together.
#[derive(Default)]
struct Batch {
    writes: Vec<Write>,
    records: Vec<Encoded>,
    claim: Option<Claim>,
}

impl<M: Machine, L: CoordinatorLog, R: Runtime> Inner<M, L, R> {
    pub(super) fn enqueue(self: &Rc<Self>, id: WriteId, partition: i32, records: Rc<Vec<M::Record>>) {
        let mut all = self.served.borrow_mut();
        let Some(served) = all.get_mut(&partition) else { return };
        let claim = self.machine.borrow().claim(id);
        served.writes.push_back(Queued { write: Write { id, since_ms: self.runtime.now().ticks_ms }, records, claim });
        if !std::mem::replace(&mut served.has_writer, true) {
            let (inner, term) = (self.clone(), served.term);
            self.runtime.spawn(Box::pin(async move { inner.write(term).await }));
        }
    }

    /// Appends the queued writes of a partition, batch by batch, until the queue is empty or `term` has ended.
    async fn write(self: Rc<Self>, term: Term) {
        let (topic, Term { partition, epoch, .. }) = (M::TOPIC, term);
        while let Some(Batch { writes, records, claim }) = self.next_batch(term) {
            let is_claimed = claim.is_some();
            if records.is_empty() && !is_claimed {
                continue;
            }
            let outcome = match batch::encode(&records, claim.as_ref(), self.config.compression, self.runtime.now().wall_ms) {
                Ok(batch) => self.watch(term, &writes, self.log.append(partition, epoch, batch, claim)).await.map(|_| ()),
                Err(error) => {
                    tracing::error!(topic, partition, %error, "a batch of a coordinator's topic does not encode");
                    Err(ErrorCode::UnknownServerError)
                }
            };
            match outcome {
                Ok(()) => {}
                Err(error @ (ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch)) => {
                    tracing::debug!(topic, partition, %error, "the leader of a coordinator's partition changed during an append");
                }
                // Fenced producers and repeated markers are ordinary.
                Err(error) if is_claimed => tracing::debug!(topic, partition, %error, "a part of a transaction was not appended"),
                Err(error) => tracing::warn!(topic, partition, %error, writes = writes.len(), "an append to a coordinator's topic failed"),
            }
            if !self.holds(term) {
                return;
            }
            if outcome.is_err_and(leaves_log_unknown) {
                return self.begin(partition, epoch);
            }
            for Write { id, .. } in writes {
                self.apply(match outcome {
                    Ok(()) => Event::Appended(id),
                    Err(error) => Event::AppendFailed(id, error),
                });
            }
        }
    }

    /// Waits for an append, however long it takes, because only its outcome shows the content of the log. Meanwhile reports overdue writes
    /// to the machine: first those in `writes`, which are being appended, then the queued ones.
    async fn watch<T>(self: &Rc<Self>, term: Term, writes: &[Write], append: impl Future<Output = T>) -> T {
        let mut append = std::pin::pin!(append);
        let timeout_ms = self.config.write_timeout_ms;
        // Number of writes already reported. Only this task takes writes off the queue, so their order does not change.
        let mut known = 0;
        while self.holds(term) {
            let now_ms = self.runtime.now().ticks_ms;
            let (overdue, next_ms) = self.overdue_writes(term.partition, writes, known, now_ms);
            if known == 0 && !overdue.is_empty() {
                tracing::warn!(
                    topic = M::TOPIC,
                    partition = term.partition,
                    timeout_ms,
                    "an append to a coordinator's topic takes too long; the requests that wait for it are refused and may be sent again"
                );
            }
            known += overdue.len();
            for write in overdue {
                self.apply(Event::Overdue(write));
            }
            let wait = Duration::from_millis(u64::try_from(next_ms.saturating_sub(now_ms)).unwrap_or(0)).max(TIMER_STEP);
            match futures_util::future::select(append.as_mut(), self.runtime.sleep(wait)).await {
                Either::Left((outcome, _)) => return outcome,
                Either::Right(_) => {}
            }
        }
        append.await
    }

    /// Returns the overdue writes of a partition, without the first `known` ones, and the time of the next check.
    fn overdue_writes(&self, partition: i32, writes: &[Write], known: usize, now_ms: i64) -> (Vec<WriteId>, i64) {
        let timeout_ms = self.config.write_timeout_ms;
        let served = self.served.borrow();
        let queued = served.get(&partition).into_iter().flat_map(|served| served.writes.iter().map(|queued| queued.write));
        let mut waiting = writes.iter().copied().chain(queued).skip(known).peekable();
        let mut overdue = Vec::new();
        while let Some(write) = waiting.next_if(|write| write.since_ms.saturating_add(timeout_ms) <= now_ms) {
            overdue.push(write.id);
        }
        let oldest_ms = waiting.peek().map_or(now_ms, |write| write.since_ms);
        (overdue, oldest_ms.saturating_add(timeout_ms))
    }

    /// Takes the next batch from the queue. If it is empty, records that the task has ended.
    fn next_batch(self: &Rc<Self>, term: Term) -> Option<Batch> {
        let mut all = self.served.borrow_mut();
        let served = all.get_mut(&term.partition).filter(|served| served.term == term)?;
        if served.writes.is_empty() {
            served.has_writer = false;
            return None;
        }
        let (mut batch, mut bytes, mut failed) = (Batch::default(), 0, Vec::new());
        while let Some(queued) = served.writes.pop_front() {
            let mut one = match queued.records.iter().map(LogRecord::encode).collect::<Result<Vec<Encoded>, _>>() {
                Ok(one) => one,
                Err(error) => {
                    tracing::warn!(topic = M::TOPIC, partition = term.partition, %error, "a record of a coordinator does not encode");
                    failed.push(queued.write.id);
                    continue;
                }
            };
            let one_bytes: usize = one.iter().map(batch::size_bytes).sum();
            if bytes > 0 && (bytes + one_bytes > self.config.append_batch_max_bytes || queued.claim.is_some()) {
                served.writes.push_front(queued);
                break;
            }
            bytes += one_bytes;
            batch.writes.push(queued.write);
            batch.records.append(&mut one);
            batch.claim = queued.claim;
            if batch.claim.is_some() {
                break;
            }
        }
        drop(all);
        for write in failed {
            self.apply(Event::AppendFailed(write, ErrorCode::UnknownServerError));
        }
        Some(batch)
    }
}

/// Whether the batch may be in the log in spite of this error, or another coordinator may have written. In both cases the machine's state
/// may be wrong.
fn leaves_log_unknown(error: ErrorCode) -> bool {
    use ErrorCode::{FencedLeaderEpoch, NotEnoughReplicasAfterAppend, NotLeaderOrFollower, RequestTimedOut, UnknownLeaderEpoch};
    matches!(error, NotLeaderOrFollower | FencedLeaderEpoch | UnknownLeaderEpoch | NotEnoughReplicasAfterAppend | RequestTimedOut)
}
