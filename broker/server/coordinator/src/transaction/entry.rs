//! `Entry`: one transactional id over time: its write in flight, the steps that wait, its markers and its deadline.
//!
//! An id has one write at a time, and every step is decided on what is durable. A step that meets a write or unwritten markers waits and is
//! then decided as if it had just come, so a client never has to back off between two transactions.
//!
//! One change is not written first: Complete. After a crash its Prepare sends the markers again, which is harmless until the next
//! transaction begins, and the record that begins it says that they are written. So Complete gets a record only if nothing follows soon.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use coreline_metadata::claim::{Cause, Marker};
use coreline_metadata::planted::planted;
use coreline_wire::error_code::ErrorCode;

use super::decide::{Decision, complete, decide, fence, needs_proof};
use super::messages::{Delivery, Response, Step};
use super::record::{Named, Record, State, Value};
use super::{Action, Context, Timer};
use crate::machine::{Token, WriteId};

/// After this time a waiting step is answered with `CONCURRENT_TRANSACTIONS`. Well below every client's request timeout.
pub const PARKED_MS: i64 = 5_000;
/// Most steps that wait for one id; further ones get that answer at once.
const PARKED_MAX: usize = 4096;
/// Complete is written after this time, unless another record of the id comes first.
const COMPLETE_AFTER_MS: i64 = 20;
/// Wait after a failed write before the coordinator writes by itself again.
const RETRY_MS: i64 = 1_000;

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Entry {
    /// `None` before the first record and after the tombstone.
    pub(super) value: Option<Value>,
    /// The log still says Prepare.
    is_ahead_of_log: bool,
    write: Option<Write>,
    waiting: VecDeque<Waiting>,
    /// While markers are written: their marker.
    pub(super) marker: Option<Marker>,
    /// In ticks: the timeout of the transaction, the time to write Complete, or the expiry of the id.
    due_ms: i64,
    /// In ticks: when its latest transaction began; `None` if that was under an earlier coordinator.
    pub(super) began_ms: Option<i64>,
}

#[derive(Debug)]
struct Write {
    records: Rc<Vec<Record>>,
    answer: Option<(Token, Response)>,
    /// It repeats the state, only to prove that this node is still the coordinator.
    is_proof: bool,
    /// In ticks.
    began_ms: i64,
}

#[derive(Debug)]
struct Waiting {
    token: Token,
    step: Step,
    until_ms: i64,
}

impl Entry {
    /// An id as the log has it.
    pub(super) fn of(value: Value) -> Entry {
        Entry { value: Some(value), ..Entry::default() }
    }

    /// True if nothing is left of it.
    pub(super) fn is_gone(&self) -> bool {
        self.value.is_none() && self.write.is_none() && self.waiting.is_empty()
    }

    /// True if it has a transaction, or steps that wait.
    pub(super) fn is_busy(&self) -> bool {
        self.marker.is_some() || self.state() == Some(State::Ongoing) || !self.waiting.is_empty()
    }

    /// Number of steps that wait.
    pub(super) fn parked(&self) -> usize {
        self.waiting.len()
    }

    fn state(&self) -> Option<State> {
        self.value.as_ref().map(|value| value.state)
    }

    /// Starts what a new state needs: its markers or its deadline.
    pub(super) fn begin_state(&mut self, ctx: &mut Context<'_>, id: &Arc<str>) {
        let Some(value) = &self.value else { return };
        let (since_ms, limit_ms) = match value.state {
            State::Ongoing => (value.started_ms, i64::from(value.timeout_ms)),
            _ => (value.updated_ms, ctx.config.id_expiration_ms),
        };
        // A wall clock that was set back does not prolong it.
        self.due_ms = ctx.now.ticks_ms + (limit_ms - ctx.now.passed_ms().saturating_sub(since_ms).clamp(0, limit_ms.max(0)));
        if let Some(committed) = value.state.committed().filter(|_| value.state.is_ending()) {
            ctx.shared.endings += 1;
            let (coordinator_epoch, cause) = (ctx.epoch.get(), Cause::Coordinator(ctx.shared.endings));
            let marker = Marker { producer: value.producer, committed, coordinator_epoch, raises_epoch: value.raised_epoch, cause };
            ctx.shared.outbox.push(Delivery { id: id.clone(), marker, partitions: value.partitions.iter().cloned().collect() });
            self.marker = Some(marker);
        }
    }

    /// Takes a step of the producer.
    pub(super) fn step(&mut self, ctx: &mut Context<'_>, token: Token, step: Step) {
        // Batches for partitions that are in already need not wait for the write that adds others.
        let only_adds =
            |write: &Write| write.records.iter().all(|record| record.value.as_ref().is_some_and(|to| to.state == State::Ongoing));
        if self.write.as_ref().is_some_and(only_adds)
            && let Decision::Answer(Response::Added(added)) = decide(self.value.as_ref(), &step, ctx.moment(), ctx.now.wall_ms)
            && added.errors.iter().all(|error| error.is_ok())
        {
            return ctx.answer(token, Response::Added(added));
        }
        if self.waiting.len() >= PARKED_MAX {
            return ctx.answer(token, Response::Refused(ErrorCode::ConcurrentTransactions));
        }
        self.waiting.push_back(Waiting { token, step, until_ms: ctx.now.ticks_ms + PARKED_MS });
    }

    /// Drops a step whose client has gone away.
    pub(super) fn cancel(&mut self, token: Token) {
        self.waiting.retain(|waiting| waiting.token != token);
    }

    /// Handles the end of its write.
    pub(super) fn written(&mut self, ctx: &mut Context<'_>, id: &Arc<str>, outcome: Result<(), ErrorCode>) {
        if let Err(error) = outcome {
            self.refuse_all(ctx, error);
            (self.write, self.due_ms) = (None, self.due_ms.max(ctx.now.ticks_ms + RETRY_MS));
            return;
        }
        let Some(Write { records, answer, is_proof, began_ms: write_began_ms }) = self.write.take() else { return };
        if !is_proof {
            let was_ongoing = self.state() == Some(State::Ongoing);
            (self.value, self.is_ahead_of_log) = (records.first().and_then(|record| record.value.clone()), false);
            if !was_ongoing && self.state() == Some(State::Ongoing) {
                self.began_ms = Some(write_began_ms);
            }
            if !was_ongoing || self.state() != Some(State::Ongoing) {
                self.begin_state(ctx, id);
            }
        }
        answer.into_iter().for_each(|(token, response)| ctx.answer(token, response));
    }

    /// Refuses all steps that wait, also the one of the write in flight.
    pub(super) fn refuse_all(&mut self, ctx: &mut Context<'_>, error: ErrorCode) {
        let of_write = self.write.as_mut().and_then(|write| write.answer.take()).map(|(token, _)| token);
        for token in of_write.into_iter().chain(self.waiting.drain(..).map(|waiting| waiting.token)) {
            ctx.answer(token, Response::Refused(error));
        }
    }

    /// Notes that these partitions have the marker, durably and on all replicas in sync.
    pub(super) fn confirmed(&mut self, ctx: &mut Context<'_>, marker: Marker, partitions: &[Named]) {
        let Some(value) = self.value.as_mut().filter(|_| self.marker == Some(marker)) else { return };
        partitions.iter().for_each(|partition| _ = value.partitions.remove(partition));
        if value.partitions.len() <= usize::from(planted!(UnparkedOneMarkerEarly)) {
            *value = complete(value, ctx.now.wall_ms);
            (self.marker, self.is_ahead_of_log, self.due_ms) = (None, true, ctx.now.ticks_ms + COMPLETE_AFTER_MS);
            *if marker.committed { &mut ctx.shared.counts.committed } else { &mut ctx.shared.counts.aborted } += 1;
        }
    }

    /// Called after every event: decides what can be decided, and sets the timer.
    pub(super) fn settle(&mut self, ctx: &mut Context<'_>, id: &Arc<str>) {
        let is_due = self.due_ms <= ctx.now.ticks_ms;
        if let Some(value) = self.value.as_ref().filter(|value| value.state == State::Ongoing && is_due && self.write.is_none()) {
            tracing::info!(transactional_id = %coreline_text::visible::visible(id), timeout_ms = value.timeout_ms, "aborting a transaction that has timed out");
            ctx.shared.counts.timed_out += 1;
            self.append(ctx, id, Some(fence(value, ctx.now.wall_ms)), None);
        }
        self.decide_waiting(ctx, id);
        if is_due && self.write.is_none() && self.marker.is_none() && self.value.is_some() {
            self.append(ctx, id, self.value.clone().filter(|_| self.is_ahead_of_log), None);
        }
        let late = self.waiting.partition_point(|waiting| waiting.until_ms <= ctx.now.ticks_ms);
        for late in self.waiting.drain(..late) {
            ctx.answer(late.token, Response::Refused(ErrorCode::ConcurrentTransactions));
        }
        let due_ms = Some(self.due_ms).filter(|_| self.write.is_none() && self.marker.is_none() && self.value.is_some());
        let (partition, timer) = (ctx.partition, Timer(id.clone()));
        ctx.actions.push(match due_ms.into_iter().chain(self.waiting.front().map(|waiting| waiting.until_ms)).min() {
            Some(at_ms) => Action::SetTimer { partition, timer, at_ms },
            None => Action::ClearTimer { partition, timer },
        });
    }

    /// Decides the waiting steps in their order, up to the first one that writes.
    fn decide_waiting(&mut self, ctx: &mut Context<'_>, id: &Arc<str>) {
        let mut at = 0;
        while let Some(Waiting { token, step, .. }) = self.waiting.get(at).filter(|_| self.write.is_none()) {
            let token = *token;
            match decide(self.value.as_ref(), step, ctx.moment(), ctx.now.wall_ms) {
                Decision::Park => at += 1,
                Decision::Answer(response) if needs_proof(self.value.as_ref(), step, &response) => {
                    self.waiting.remove(at);
                    self.append(ctx, id, self.value.clone(), Some((token, response)));
                    self.write.iter_mut().for_each(|write| write.is_proof = true);
                }
                Decision::Answer(response) => {
                    self.waiting.remove(at);
                    ctx.answer(token, response);
                }
                Decision::Write(value, Some(response)) => {
                    self.waiting.remove(at);
                    self.append(ctx, id, Some(value), Some((token, response)));
                }
                Decision::Write(mut value, None) => {
                    // A produce request for many partitions must not cost a write for each.
                    for waiting in self.waiting.range(at..).take_while(|waiting| matches!(waiting.step, Step::Add { .. })) {
                        if let Step::Add { producer, partitions, verify_only: false } = &waiting.step
                            && *producer == value.producer
                        {
                            value.partitions.extend(partitions.iter().cloned());
                        }
                    }
                    self.append(ctx, id, Some(value), None);
                }
            }
        }
    }

    fn append(&mut self, ctx: &mut Context<'_>, id: &Arc<str>, value: Option<Value>, answer: Option<(Token, Response)>) {
        let (write, records) = (WriteId(ctx.shared.next_write), Rc::new(vec![Record { id: id.clone(), value }]));
        ctx.shared.next_write += 1;
        ctx.shared.writes.insert(write, (ctx.partition, id.clone()));
        ctx.actions.push(Action::Append { write, partition: ctx.partition, records: records.clone() });
        self.write = Some(Write { records, answer, is_proof: false, began_ms: ctx.now.ticks_ms });
    }
}
