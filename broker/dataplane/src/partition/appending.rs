//! `Appending`: the batches of one request on their owner shard, on their way through validation, placement and acknowledgement.
//!
//! Plain functions do the work. [`Appending::place`] says why it cannot go on, and only then a future waits and calls it again. A request
//! that waits for its acknowledgement is an entry with a watermark.
//!
//! Only the placement is ordered: a request's batches are placed in their order, before those of a later request of the same connection.
//! Validation and waiting overlap with other requests. `append.rs` has the rules.

use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::record::batch::ValidBatch;
use futures_util::FutureExt;

use super::append::{self, Awaited, COPIED_BYTES_MAX, Hindrance, Placed, Placement, Stored, Terms, in_log, with_leader};
use super::first_batch::{self, TRY_AGAIN, Waiting};
use super::messages::{Acks, Appender, ProducePart, Produced};
use super::transaction::Turn;
use super::validation::{self, Validation, leading};
use super::{Partition, PartitionManager};
use crate::limits::SPARE_LIST_BYTES;
use crate::runtime::clock::Alarm;
use crate::runtime::planted_delay::{self, planted};
use crate::runtime::yield_budget::{Pace, PolledPace, STEPS_PER_TURN};
use crate::runtime::{busy, credits};
use crate::spare::{self, BoxedFuture, List, rarely};
use crate::stage::{Stage, StageStamps};
use crate::time::{self, monotonic_us};

/// An append takes about as long as this number of lookups.
const STEPS_OF_AN_APPEND: usize = 4;
/// Checking or copying so many bytes takes as long as one more.
const BYTES_PER_STEP: usize = 2 << 10;

/// The appends of one request after another, whatever disk they go to.
pub trait Appends {
    /// Begins a request. The last one must have been cleared.
    fn begin(&mut self, terms: Terms);
    /// Adds its next batch.
    fn add(&mut self, partition: TopicPartition, records: Bytes);
    /// Goes as far as it can. The part that has to happen in order is over after the first call. The last call updates the `stamps`.
    fn poll(&mut self, stamps: &mut StageStamps, cx: &mut Context<'_>) -> Poll<()>;
    /// When it has to be polled again without a wake-up, on the clock of `monotonic_us`.
    fn deadline_us(&self) -> u64;
    /// What became of a batch, after the last poll.
    fn take_answer(&mut self, at: usize) -> Result<Stored, Box<Produced>>;
    /// Lets go of everything but its own memory.
    fn clear(&mut self);
}

/// See the head of the file.
pub(super) struct Appending<D: Disk> {
    terms: Terms,
    stamps: StageStamps,
    /// When its first batch was looked at; 0 before that.
    began_us: u64,
    batches: Vec<Batch<D>>,
    progress: Progress,
    /// The batches that need the word of their coordinator.
    unadmitted: Vec<Waiting<D>>,
    pace: PolledPace,
}

/// So many batches have passed each step, and what the next one has to know.
#[derive(Default)]
struct Progress {
    validated: usize,
    placed: usize,
    acknowledged: usize,
    answered: usize,
    /// Work since the last yield, until all are placed.
    steps: usize,
    /// No other request is before this one in the append queue.
    has_turn: bool,
    /// Other tasks have run since the validation, so a partition may have been deleted.
    has_waited: bool,
    /// The next batch has met a hindrance, and goes on with the partition that it had.
    is_hindered: bool,
    /// Set from the first wait for an acknowledgement.
    deadline_us: Option<u64>,
    /// The entry of the next unacknowledged batch among the waiters of its partition.
    entry: Option<(Awaited, u64)>,
    is_charged: bool,
}

struct Batch<D: Disk> {
    id: TopicPartition,
    /// What its validation counts for the request's pace, and its placement again.
    steps: usize,
    /// Set from its validation on.
    partition: Option<Rc<Partition<D>>>,
    /// Until its validation begins.
    records: Option<Bytes>,
    /// From then until it is placed or refused.
    validation: Option<Validation>,
    state: State,
    /// Set in the states `Invalid` and `Refused`.
    refusal: Option<Box<Produced>>,
}

/// Plain data, so that a change has nothing to drop.
#[derive(Clone, Copy)]
enum State {
    Unplaced,
    /// Its validation has failed after a wait.
    Invalid,
    Placed(Placed),
    Stored(Stored),
    Refused,
}

/// Why [`Appending::place`] cannot go on.
enum Wait {
    /// It has had the shard for long enough.
    Yield,
    /// Earlier requests are in the append queue.
    Turn,
    /// The validation of the next batch has not ended.
    Validation,
    Hindrance(Hindrance),
    /// The others are placed.
    Coordinator,
}

impl<D: Disk> Default for Appending<D> {
    fn default() -> Self {
        Appending {
            terms: Terms { acks: Acks::None, timeout_ms: 0, appender: Appender::Client { zstd_allowed: false }, claim: None },
            stamps: StageStamps::start(0),
            began_us: 0,
            batches: Vec::new(),
            progress: Progress::default(),
            unadmitted: Vec::new(),
            pace: PolledPace::default(),
        }
    }
}

impl<D: Disk> Appending<D> {
    /// The batches of a message.
    pub(super) fn of(terms: Terms, stamps: &StageStamps, parts: List<ProducePart>) -> Box<Appending<D>> {
        let mut appending: Box<Appending<D>> = spare::take().unwrap_or_default();
        appending.terms = terms;
        appending.stamps = *stamps;
        for part in parts {
            appending.add(part.partition, part.records);
        }
        appending
    }

    /// Does all of it for a caller that has a task. The answers have the order of the parts.
    pub(super) async fn run(mut self: Box<Self>, partitions: &PartitionManager<D>) -> (List<Produced>, StageStamps) {
        self.arrive(partitions, monotonic_us());
        if let Err(wait) = self.place(partitions) {
            rarely(|| self.place_after(partitions, wait)).await;
        }
        let mut alarm = Alarm::default();
        poll_fn(|cx| {
            let polled = self.poll_answers(partitions, cx);
            if let Some(deadline_us) = self.progress.deadline_us.filter(|_| polled.is_pending()) {
                alarm.wake_by(deadline_us, cx.waker());
            }
            polled
        })
        .await;
        if planted_delay::is_planned() {
            rarely(|| self.delay_answers()).await;
        }
        let ended = (
            (0..self.batches.len()).map(|at| self.batches[at].take_answer().map_or_else(|refusal| *refusal, Produced::from)).collect(),
            self.stamps,
        );
        self.clear();
        spare::keep(self);
        ended
    }

    #[inline]
    fn add(&mut self, id: TopicPartition, records: Bytes) {
        let steps = STEPS_OF_AN_APPEND + records.len() / BYTES_PER_STEP;
        let batch =
            || Batch { id, steps, partition: None, records: Some(records), validation: None, state: State::Unplaced, refusal: None };
        // `push` would build it on the stack first.
        self.batches.extend(std::iter::once_with(batch));
    }

    /// Validates and places the batches that are left. After an error, [`Appending::place_after`] must be polled in the same turn.
    fn place(&mut self, partitions: &PartitionManager<D>) -> Result<(), Wait> {
        let now_ms = time::now_ms();
        // Before this request's turn, so that batches of different requests are decompressed in parallel.
        while let Some(batch) = self.batches.get_mut(self.progress.validated) {
            batch.validate(partitions, &self.terms, now_ms);
            self.progress.validated += 1;
            self.progress.count(batch.steps)?;
        }
        if !self.progress.has_turn {
            return Err(Wait::Turn);
        }
        while let Some(steps) = self.batches.get(self.progress.placed).map(|batch| batch.steps) {
            self.place_next(partitions, now_ms)?;
            self.progress.placed += 1;
            // The append queue prevents other requests from placing batches between those of this one. They need not wait after its last.
            if self.progress.placed < self.batches.len() {
                self.progress.count(steps)?;
            }
        }
        busy::mark(&mut self.stamps, Stage::JournalWait, partitions.disk_waited_us.get());
        busy::mark(&mut self.stamps, Stage::Validate, monotonic_us());
        if self.unadmitted.is_empty() { Ok(()) } else { Err(Wait::Coordinator) }
    }

    #[inline]
    fn arrive(&mut self, partitions: &PartitionManager<D>, now_us: u64) {
        self.began_us = now_us;
        busy::mark(&mut self.stamps, Stage::ShardHop, self.began_us);
        partitions.metrics().keep_sampling();
        let largest = self.batches.iter().max_by_key(|batch| batch.records.as_ref().map_or(0, Bytes::len));
        if let Some(largest) = largest {
            self.stamps.locate(largest.id, partitions.metrics().shard(), None);
        }
        // A request that never waits needs no place in the queue.
        self.progress.has_turn = partitions.appends.is_empty() && !planted_delay::is_planned();
    }

    #[inline]
    fn place_next(&mut self, partitions: &PartitionManager<D>, now_ms: i64) -> Result<(), Wait> {
        let (at, terms) = (self.progress.placed, &self.terms);
        let next = &mut self.batches[at];
        let was_hindered = std::mem::take(&mut self.progress.is_hindered);
        let refused = 'refused: {
            match (next.state, &next.validation) {
                (State::Refused, _) => break 'refused next.take_refusal(),
                (State::Invalid, _) | (_, Some(Validation::Done(_))) => {}
                _ => return Err(Wait::Validation),
            }
            if self.progress.has_waited && !was_hindered {
                match leading(partitions, next.id, terms.appender) {
                    Ok(found) => next.partition = Some(found),
                    Err(refused) => break 'refused refused,
                }
            }
            let partition = next.partition.as_ref().expect("a batch is validated for its partition");
            let Some(Validation::Done(batch)) = &next.validation else {
                break 'refused in_log(&Rc::clone(partition), next.take_refusal());
            };
            if let Some(refused) = too_large_to_copy(partition, batch) {
                break 'refused refused;
            }
            match append::place(partitions, partition, batch, terms, Turn::Arrived, (self.began_us, now_ms)) {
                Ok(Placement::Done(placed)) => {
                    next.validation = None;
                    next.state = State::Placed(placed);
                    return Ok(());
                }
                Ok(Placement::Hindered(hindrance)) => return Err(Wait::Hindrance(hindrance)),
                Ok(Placement::Unadmitted) => {
                    let line = partition.line_up(batch.header());
                    self.unadmitted.extend(line.map(|turn| Waiting { at, partition: Rc::clone(partition), batch: batch.clone(), turn }));
                    Produced::failed(TRY_AGAIN, None)
                }
                Err(refused) => refused,
            }
        };
        next.refuse(with_leader(partitions, next.id, refused));
        Ok(())
    }

    /// Waits for what keeps [`Appending::place`] from going on, until all batches are placed or refused.
    async fn place_after(&mut self, partitions: &PartitionManager<D>, mut wait: Wait) {
        // Before the first await, so that later requests queue after this one.
        let mut line = (Some(partitions.appends.enter()), None);
        let deadline = self.terms.deadline(self.began_us);
        loop {
            self.progress.has_waited = true;
            match wait {
                Wait::Yield => Pace::new().steps(STEPS_PER_TURN).await,
                Wait::Turn => {
                    line.1 = deadline.bound(line.0.take().expect("a request waits for its turn once")).await;
                    if line.1.is_none() {
                        return self.time_out();
                    }
                    self.progress.has_turn = true;
                    planted(Stage::ShardHop, &mut self.stamps).await;
                }
                // Later requests in the append queue wait too, which keeps a producer's batches in order.
                Wait::Validation => {
                    let batch = &mut self.batches[self.progress.placed];
                    let running = batch.validation.take().expect("it has said so");
                    match validation::end(partitions, batch.id, running, self.terms.appender).await {
                        Ok(valid) => batch.validation = Some(Validation::Done(valid)),
                        Err(refusal) => {
                            batch.refuse(refusal);
                            batch.state = State::Invalid;
                        }
                    }
                }
                Wait::Hindrance(hindrance) => {
                    let batch = &mut self.batches[self.progress.placed];
                    let partition = batch.partition.as_ref().expect("it has met that partition's hindrance");
                    if let Err(code) = rarely(|| hindrance.wait(partitions, partition, &deadline)).await {
                        batch.refuse(Produced::failed(code, None));
                    }
                    self.progress.is_hindered = true;
                }
                Wait::Coordinator => {
                    // Leaves the append queue, which the coordinator and its markers may need.
                    if !crate::planted::planted!(QueueHeldWhileAsking) {
                        line = (None, None);
                    }
                    rarely(|| self.place_unadmitted(partitions)).await;
                    break;
                }
            }
            match self.place(partitions) {
                Ok(()) => break,
                Err(next) => wait = next,
            }
        }
        drop(line);
        planted(Stage::Validate, &mut self.stamps).await;
    }

    async fn place_unadmitted(&mut self, partitions: &PartitionManager<D>) {
        let settle = |one: &Waiting<D>, outcome: Result<Placed, Produced>| match outcome {
            Ok(placed) => self.batches[one.at].state = State::Placed(placed),
            Err(refusal) => self.batches[one.at].refuse(refusal),
        };
        first_batch::place_all(partitions, std::mem::take(&mut self.unadmitted), &self.terms, self.began_us, settle).await;
        busy::mark(&mut self.stamps, Stage::CoordinatorWait, monotonic_us());
    }

    /// The request has not got its turn in time.
    fn time_out(&mut self) {
        self.stamps.mark(Stage::JournalWait, monotonic_us());
        self.batches.iter_mut().for_each(|batch| batch.refuse(Produced::failed(ErrorCode::RequestTimedOut, None)));
        self.progress.is_charged = true;
    }

    /// Ready when each placed batch has its answer. The caller also polls at the deadline.
    fn poll_answers(&mut self, partitions: &PartitionManager<D>, cx: &mut Context<'_>) -> Poll<()> {
        if !self.progress.is_charged {
            ready!(self.poll_acknowledgements(partitions, cx));
            self.charge(partitions);
        }
        while let Some(batch) = self.batches.get_mut(self.progress.answered) {
            ready!(self.pace.poll(cx));
            if let (State::Placed(placed), Some(partition)) = (&batch.state, batch.partition.take()) {
                match placed.answer(&partition, &self.terms) {
                    Ok(stored) => batch.state = State::Stored(stored),
                    Err(code) => batch.refuse(with_leader(partitions, batch.id, Produced::failed(code, None))),
                }
            }
            self.progress.answered += 1;
            self.pace.add(1);
        }
        Poll::Ready(())
    }

    #[inline]
    fn poll_acknowledgements(&mut self, partitions: &PartitionManager<D>, cx: &mut Context<'_>) -> Poll<()> {
        self.leave_waiters();
        while let Some(batch) = self.batches.get(self.progress.acknowledged) {
            ready!(self.pace.poll(cx));
            if let (State::Placed(placed), Some(partition)) = (&batch.state, &batch.partition)
                && let Err(awaited) = placed.outcome(partition, &self.terms)
            {
                let deadline_us = *self.progress.deadline_us.get_or_insert(self.stamps.last_us() + self.terms.limit_us());
                if busy::resumed_us() >= deadline_us {
                    break;
                }
                if self.terms.acks == Acks::All && partitions.replicator().is_some() {
                    credits::waits_for_nodes();
                }
                self.progress.entry = Some((awaited, awaited.of(partition).watch(placed.end, cx.waker().clone())));
                return Poll::Pending;
            }
            self.progress.acknowledged += 1;
            self.pace.add(1);
        }
        Poll::Ready(())
    }

    #[inline(always)]
    fn leave_waiters(&mut self) {
        if let Some((awaited, key)) = self.progress.entry.take()
            && let Some(partition) = &self.batches[self.progress.acknowledged].partition
        {
            awaited.of(partition).unwatch(key);
        }
    }

    /// Accounts for the time until the acknowledgements.
    #[inline]
    fn charge(&mut self, partitions: &PartitionManager<D>) {
        self.progress.is_charged = true;
        let is_replicated = partitions.replicator().is_some();
        if self.progress.deadline_us.take().is_some() {
            let copied = if is_replicated && self.terms.acks == Acks::All { &self.batches[..] } else { &[] };
            charge_wait(&mut self.stamps, partitions, copied);
        }
        // A node that runs alone paces nothing unless it has an objective.
        let objective = partitions.objective.get().filter(|objective| is_replicated || objective.us().is_some());
        if let (Some(objective), Appender::Client { .. }) = (objective, self.terms.appender) {
            objective.produced(self.began_us, self.stamps.last_us().max(self.began_us));
        }
    }

    async fn delay_answers(&mut self) {
        if self.terms.acks != Acks::None {
            for stage in [Stage::JournalWait, Stage::DeviceWrite, Stage::Flush] {
                planted(stage, &mut self.stamps).await;
            }
        }
    }

    #[inline]
    fn clear(&mut self) {
        self.leave_waiters();
        self.batches.clear();
        self.batches.shrink_to(SPARE_LIST_BYTES / size_of::<Batch<D>>());
        self.unadmitted.clear();
        self.terms.claim = None;
        self.began_us = 0;
        self.progress = Progress::default();
        self.pace = PolledPace::default();
    }
}

impl<D: Disk> Drop for Appending<D> {
    fn drop(&mut self) {
        self.leave_waiters();
    }
}

impl Progress {
    #[inline]
    fn count(&mut self, steps: usize) -> Result<(), Wait> {
        self.steps += steps;
        if self.steps < STEPS_PER_TURN {
            return Ok(());
        }
        self.steps = 0;
        Err(Wait::Yield)
    }
}

impl<D: Disk> Batch<D> {
    #[inline]
    fn validate(&mut self, partitions: &PartitionManager<D>, terms: &Terms, now_ms: i64) {
        let records = self.records.take().expect("a batch is validated once");
        let begun = leading(partitions, self.id, terms.appender).and_then(|partition| {
            let partition = self.partition.insert(partition);
            append::check_min_isr(partition, terms.acks)?;
            validation::begin(partitions, partition, records, terms.appender, now_ms)
        });
        match begun {
            Ok(validation) => self.validation = Some(validation),
            Err(refusal) => self.refuse(refusal),
        }
    }

    #[cold]
    fn refuse(&mut self, refusal: Produced) {
        self.validation = None;
        self.state = State::Refused;
        self.refusal = Some(Box::new(refusal));
    }

    #[cold]
    fn take_refusal(&mut self) -> Produced {
        *self.refusal.take().expect("its state says so")
    }

    #[inline]
    fn take_answer(&mut self) -> Result<Stored, Box<Produced>> {
        if let State::Stored(stored) = self.state { Ok(stored) } else { Err(self.refusal.take().expect("the batch has its answer")) }
    }
}

#[inline]
fn too_large_to_copy<D: Disk>(partition: &Partition<D>, batch: &ValidBatch) -> Option<Produced> {
    (batch.size_bytes() > COPIED_BYTES_MAX && partition.replica_count() > 1).then(|| {
        let why = format!("batch of {} bytes exceeds the {COPIED_BYTES_MAX} bytes that followers can copy", batch.size_bytes());
        Produced::failed(ErrorCode::MessageTooLarge, Some(why))
    })
}

/// Divides a finished wait among the stages by the cost of the group commit that ended it. The write and the flush came last; before them,
/// the batch waited for the journal to accept it. Followers of the `copied` batches work meanwhile, so only their time beyond that counts.
fn charge_wait<D: Disk>(stamps: &mut StageStamps, partitions: &PartitionManager<D>, copied: &[Batch<D>]) {
    let (now, cost) = (monotonic_us(), partitions.frame_cost.get());
    busy::mark_holds(stamps, now);
    let waits = copied.iter().filter_map(|batch| {
        let (State::Placed(placed), Some(partition)) = (&batch.state, &batch.partition) else { return None };
        let (us, follower) = partition.follower_wait.get().read(now);
        Some((us.saturating_sub(placed.follower_wait_us), partition.id, follower))
    });
    if let Some((us @ 1.., partition, follower)) = waits.max_by_key(|(us, ..)| *us) {
        stamps.locate(partition, partitions.metrics().shard(), follower);
        stamps.spend(Stage::ReplicaWait, us, now.saturating_sub((cost.write_ns + cost.flush_ns) / 1000));
    }
    let flush_began = now.saturating_sub(cost.flush_ns / 1000);
    stamps.mark(Stage::JournalWait, flush_began.saturating_sub(cost.write_ns / 1000));
    stamps.mark(Stage::DeviceWrite, flush_began);
    stamps.mark(Stage::Flush, now);
}

/// [`Appends`] for a connection of the owner shard itself, which needs no message.
pub(super) struct OnShard<D: Disk> {
    /// Spare ones outlast their requests, and must not keep the logs open.
    partitions: Weak<PartitionManager<D>>,
    /// `None` while `rare` has it.
    appending: Option<Box<Appending<D>>>,
    rare: Option<BoxedFuture<Box<Appending<D>>>>,
    is_delayed: bool,
}

impl<D: Disk> OnShard<D> {
    pub(super) fn new(partitions: &Rc<PartitionManager<D>>) -> OnShard<D> {
        OnShard { partitions: Rc::downgrade(partitions), appending: Some(Box::default()), rare: None, is_delayed: false }
    }

    #[inline]
    fn appending(&mut self) -> &mut Appending<D> {
        self.appending.as_mut().expect("no future has it")
    }

    /// Gives it to a future, which waits for something rare and gives it back.
    #[cold]
    fn lend<F: Future<Output = Box<Appending<D>>> + 'static>(&mut self, waiting: impl FnOnce(Box<Appending<D>>) -> F) {
        let appending = self.appending.take().expect("no future has it");
        self.rare = Some(BoxedFuture::made_by(|| waiting(appending)));
    }
}

impl<D: Disk> Appends for OnShard<D> {
    fn begin(&mut self, terms: Terms) {
        self.appending().terms = terms;
    }

    fn add(&mut self, partition: TopicPartition, records: Bytes) {
        self.appending().add(partition, records);
    }

    fn poll(&mut self, stamps: &mut StageStamps, cx: &mut Context<'_>) -> Poll<()> {
        // The shard is gone, and so is the connection in a moment.
        let Some(partitions) = self.partitions.upgrade() else { return Poll::Pending };
        if let Some(appending) = self.appending.as_mut().filter(|appending| appending.began_us == 0) {
            appending.stamps = *stamps;
            // There is no hop to time, so the last reading of the clock serves.
            appending.arrive(&partitions, stamps.last_us().max(busy::resumed_us()));
            if let Err(wait) = appending.place(&partitions) {
                let partitions = Rc::clone(&partitions);
                self.lend(|mut appending| async move {
                    appending.place_after(&partitions, wait).await;
                    appending
                });
            }
        }
        loop {
            if let Some(rare) = &mut self.rare {
                self.appending = Some(ready!(rare.poll_unpin(cx)));
                self.rare = None;
            }
            ready!(self.appending().poll_answers(&partitions, cx));
            if !planted_delay::is_planned() || std::mem::replace(&mut self.is_delayed, true) {
                stamps.adopt(&self.appending().stamps);
                return Poll::Ready(());
            }
            self.lend(|mut appending| async move {
                appending.delay_answers().await;
                appending
            });
        }
    }

    fn deadline_us(&self) -> u64 {
        self.appending.as_ref().and_then(|appending| appending.progress.deadline_us).unwrap_or(u64::MAX)
    }

    fn take_answer(&mut self, at: usize) -> Result<Stored, Box<Produced>> {
        self.appending().batches[at].take_answer()
    }

    fn clear(&mut self) {
        self.rare = None;
        self.is_delayed = false;
        self.appending.get_or_insert_default().clear();
    }
}
