//! `Appending`: the batches of one request on their owner shard, from their arrival to their answers.
//!
//! ```text
//!          all at once, nearly always
//! Offer ──────────────────────────────────► Acknowledge ──► Answer
//!   └─► Wait: each batch for itself ──► Admit ──┘
//!       (waiting_batch.rs)         (first_batch.rs)
//! ```
//!
//! - **Offer** validates each batch and appends it, refuses it, or puts it into its queue of `order.rs`. This fixes the order.
//! - **Wait** and **Admit** are the only stages that are a future, [`Appending::append_rest`].
//! - **Acknowledge** waits at the watermarks of the partitions, one batch after the other, and **Answer** reads the outcomes.
//!
//! `append/mod.rs` has the rules. `own_appends.rs` drives this for the shard's own connections, and [`Appending::run`] for a message.

use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::record::batch::ValidBatch;
use futures_channel::oneshot;
use futures_util::stream::{FuturesUnordered, StreamExt};

use super::order::{Key, Sender};
use super::refusals::{BatchIdentity, Topic};
use super::validation::{self, Validation, leading};
use super::waiting_batch::{Arrival, Waited, WaitingBatch};
use super::{Attempt, Awaited, ProduceOptions, Stored, Unacknowledged, with_leader};
use crate::limits::SPARE_LIST_BYTES;
use crate::partition::append;
use crate::partition::messages::{Acks, Appender, ProducePart, Produced};
use crate::partition::transaction::AdmissionOrder;
use crate::partition::transaction::first_batch::{self, TRY_AGAIN, Unadmitted};
use crate::partition::{Partition, PartitionManager};
use crate::runtime::clock::Alarm;
use crate::runtime::planted_delay::{self, planted};
use crate::runtime::yield_budget::{Pace, PolledPace, STEPS_PER_TURN};
use crate::runtime::{busy, credits};
use crate::spare::{self, List, rarely};
use crate::stage::{Stage, StageStamps};
use crate::time::{self, monotonic_us};

pub use super::own_appends::Appends;

/// Validating a batch takes about as long as this number of lookups, and so does appending it.
const STEPS_OF_A_BATCH: usize = 4;
/// Checking or copying so many bytes takes as long as one more.
const BYTES_PER_STEP: usize = 2 << 10;

/// One request after another. Only the memory of `batches` outlasts [`Appending::clear`].
pub(crate) struct Appending<D: Disk> {
    batches: Vec<Batch<D>>,
    request: Request<D>,
}

/// All that is known of a request beside its batches.
struct Request<D: Disk> {
    options: ProduceOptions,
    sender: Sender,
    stamps: StageStamps,
    /// When its first batch was looked at; `None` before that.
    began_us: Option<u64>,
    progress: Progress,
    /// What Offer leaves to the later stages; `None` if that is nothing.
    deferred: Option<Box<Deferred<D>>>,
    /// Set during Acknowledge, from its first wait.
    deadline_us: Option<u64>,
    /// The entry of the next unacknowledged batch among the waiters of its partition.
    waiter: Option<(Awaited, u64)>,
    /// Acknowledge is over, and its time is accounted for.
    is_charged: bool,
    pace: PolledPace,
}

/// So many batches have passed each stage: `answered <= acknowledged <= offered <= batches`.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    offered: usize,
    acknowledged: usize,
    answered: usize,
}

struct Deferred<D: Disk> {
    /// Offer has yielded between the validation of the next batch and its append. With the steps that each of the two counts.
    validated: Option<(Validation, usize)>,
    waiting: Vec<WaitingBatch<D>>,
    unadmitted: Vec<Unadmitted<D>>,
}

struct Batch<D: Disk> {
    id: TopicPartition,
    identity: BatchIdentity,
    /// Until its validation begins.
    records: Option<Bytes>,
    /// From then until it is answered, if this node leads the partition.
    partition: Option<Rc<Partition<D>>>,
    state: State,
    /// Set in the state `Refused`.
    refusal: Option<Box<Produced>>,
}

/// Plain data, so that a change has nothing to drop.
#[derive(Clone, Copy)]
enum State {
    /// It is not offered yet, or waits.
    Unappended,
    /// It waits for its coordinator.
    Unadmitted,
    Unacknowledged(Unacknowledged),
    Stored(Stored),
    Refused,
}

impl<D: Disk> Default for Appending<D> {
    fn default() -> Self {
        Appending { batches: Vec::new(), request: Request::new() }
    }
}

impl<D: Disk> Request<D> {
    #[inline]
    fn new() -> Request<D> {
        Request {
            options: ProduceOptions::UNSET,
            sender: Sender::Broker,
            stamps: StageStamps::start(0),
            began_us: None,
            progress: Progress::default(),
            deferred: None,
            deadline_us: None,
            waiter: None,
            is_charged: false,
            pace: PolledPace::default(),
        }
    }
}

impl<D: Disk> Appending<D> {
    /// The batches of a message.
    pub(crate) fn of(options: ProduceOptions, sender: Sender, stamps: &StageStamps, parts: List<ProducePart>) -> Box<Appending<D>> {
        let mut appending: Box<Appending<D>> = spare::take().unwrap_or_default();
        appending.set_options(options, sender);
        appending.request.stamps = *stamps;
        for part in parts {
            appending.add(part.partition, part.records);
        }
        appending
    }

    /// Does all of it for a caller that has a task. The answers have the order of the parts.
    pub(crate) async fn run(
        mut self: Box<Self>,
        partitions: &PartitionManager<D>,
        records_held: Option<oneshot::Sender<()>>,
    ) -> (List<Produced>, StageStamps) {
        if !self.append_at_once(partitions, monotonic_us()) {
            rarely(|| self.append_rest(partitions)).await;
        }
        drop(records_held);
        let mut alarm = Alarm::default();
        poll_fn(|cx| {
            let polled = self.poll_answers(partitions, cx);
            if polled.is_pending() {
                alarm.wake_by(self.deadline_us(), cx.waker());
            }
            polled
        })
        .await;
        if planted_delay::is_planned() {
            rarely(|| self.delay_answers()).await;
        }
        let answers = self.batches.iter_mut().map(|batch| batch.take_answer().map_or_else(|refusal| *refusal, Produced::from)).collect();
        let stamps = self.request.stamps;
        self.clear();
        spare::keep(self);
        (answers, stamps)
    }

    #[inline]
    pub(in crate::partition) fn add(&mut self, id: TopicPartition, records: Bytes) {
        let identity = BatchIdentity::of(&records);
        let batch = || Batch { id, identity, records: Some(records), partition: None, state: State::Unappended, refusal: None };
        // `push` would build it on the stack first.
        self.batches.extend(std::iter::once_with(batch));
    }

    #[inline]
    pub(in crate::partition) fn set_options(&mut self, options: ProduceOptions, sender: Sender) {
        self.request.options = options;
        self.request.sender = sender;
    }

    #[inline]
    pub(in crate::partition) fn stamps(&mut self) -> &mut StageStamps {
        &mut self.request.stamps
    }

    #[inline]
    pub(in crate::partition) fn has_begun(&self) -> bool {
        self.request.began_us.is_some()
    }

    /// Begins Offer. False if [`Appending::append_rest`] has to follow; it must then be polled in the same turn.
    #[inline]
    pub(in crate::partition) fn append_at_once(&mut self, partitions: &PartitionManager<D>, now_us: u64) -> bool {
        let request = &mut self.request;
        debug_assert!(request.began_us.is_none(), "a request begins twice");
        request.began_us = Some(now_us);
        busy::mark(&mut request.stamps, Stage::ShardHop, now_us);
        partitions.metrics().keep_sampling();
        if let Some(largest) = self.batches.iter().max_by_key(|batch| batch.records.as_ref().map_or(0, Bytes::len)) {
            request.stamps.locate(largest.id, partitions.metrics().shard(), None);
        }
        if partitions.order.has(Key::Requests(request.sender)) || planted_delay::is_planned() {
            return false;
        }
        let arrival = Arrival { partitions, options: &request.options, sender: request.sender, began_us: now_us };
        let is_over = offer(arrival, &mut self.batches, &mut request.progress, &mut request.deferred) && request.deferred.is_none();
        if is_over {
            busy::mark(&mut request.stamps, Stage::Validate, monotonic_us());
        }
        is_over
    }

    /// The rest of Offer, then Wait and Admit. At its end each batch is in the log or refused.
    pub(in crate::partition) async fn append_rest(&mut self, partitions: &PartitionManager<D>) {
        credits::waits_for_nodes();
        let Request { options, sender, stamps, began_us, progress, deferred, .. } = &mut self.request;
        let arrival = Arrival { partitions, options, sender: *sender, began_us: began_us.expect("the request has begun") };
        let unsettled = RefusesTheRest { partitions, batches: &mut self.batches };
        let batches = &mut *unsettled.batches;
        if progress.offered < batches.len() {
            // Before the first await, so that the sender's later requests queue after this one.
            let mut entry = partitions.order.enter(Key::Requests(arrival.sender));
            let has_yet_to_yield = progress.offered > 0 || deferred.is_some();
            if arrival.deadline().bound(entry.until_first()).await.is_some() {
                planted(Stage::ShardHop, stamps).await;
                Pace::new().steps(if has_yet_to_yield { STEPS_PER_TURN } else { 0 }).await;
                while !offer(arrival, batches, progress, deferred) {
                    Pace::new().steps(STEPS_PER_TURN).await;
                }
            }
            progress.offered = batches.len();
        }
        let Deferred { waiting, mut unadmitted, .. } = *deferred.take().unwrap_or_else(Deferred::empty);
        let disk_waited_us = wait_for_each(arrival, waiting, batches, &mut unadmitted).await;
        busy::mark(stamps, Stage::JournalWait, disk_waited_us);
        busy::mark(stamps, Stage::Validate, monotonic_us());
        if !unadmitted.is_empty() {
            let _held = crate::planted::planted!(QueueHeldWhileAsking).then(|| partitions.order.enter(Key::Requests(arrival.sender)));
            first_batch::append_all(arrival, unadmitted, |index, outcome| batches[index].settle(partitions, outcome)).await;
            busy::mark(stamps, Stage::CoordinatorWait, monotonic_us());
        }
        drop(unsettled);
        planted(Stage::Validate, stamps).await;
    }

    /// Acknowledge and Answer. The caller also polls at [`Appending::deadline_us`].
    pub(in crate::partition) fn poll_answers(&mut self, partitions: &PartitionManager<D>, cx: &mut Context<'_>) -> Poll<()> {
        debug_assert!(self.request.progress.offered == self.batches.len() && self.request.deferred.is_none(), "a batch still waits");
        if !self.request.is_charged {
            ready!(self.poll_acknowledgements(partitions, cx));
            self.charge(partitions);
        }
        let Request { options, progress, pace, .. } = &mut self.request;
        while let Some(batch) = self.batches.get_mut(progress.answered) {
            ready!(pace.poll(cx));
            if let (State::Unacknowledged(appended), Some(partition)) = (&batch.state, batch.partition.take()) {
                match appended.answer(partitions, &partition, options) {
                    Ok(stored) => batch.state = State::Stored(stored),
                    Err(code) => batch.fail(partitions, Produced::failed(code, None)),
                }
            }
            progress.answered += 1;
            pace.add(1);
            debug_assert!(progress.answered <= progress.acknowledged, "{progress:?}");
        }
        Poll::Ready(())
    }

    #[inline]
    fn poll_acknowledgements(&mut self, partitions: &PartitionManager<D>, cx: &mut Context<'_>) -> Poll<()> {
        self.leave_waiters();
        let Request { options, stamps, progress, deadline_us, waiter, pace, .. } = &mut self.request;
        while let Some(batch) = self.batches.get(progress.acknowledged) {
            ready!(pace.poll(cx));
            if let (State::Unacknowledged(appended), Some(partition)) = (&batch.state, &batch.partition)
                && let Err(awaited) = appended.outcome(partition, options)
                // After the deadline each batch is answered as it stands.
                && busy::resumed_us() < *deadline_us.get_or_insert(stamps.last_us() + options.limit_us())
            {
                if options.acks == Acks::All && partitions.replicator().is_some() {
                    credits::waits_for_nodes();
                }
                *waiter = Some((awaited, awaited.of(partition).watch(appended.end, cx.waker().clone())));
                return Poll::Pending;
            }
            progress.acknowledged += 1;
            pace.add(1);
            debug_assert!(progress.acknowledged <= progress.offered, "{progress:?}");
        }
        Poll::Ready(())
    }

    #[inline(always)]
    fn leave_waiters(&mut self) {
        if let Some((awaited, key)) = self.request.waiter.take()
            && let Some(partition) = &self.batches[self.request.progress.acknowledged].partition
        {
            awaited.of(partition).unwatch(key);
        }
    }

    /// Accounts for the time until the acknowledgements.
    #[inline]
    fn charge(&mut self, partitions: &PartitionManager<D>) {
        let Request { options, stamps, began_us, deadline_us, is_charged, .. } = &mut self.request;
        *is_charged = true;
        let is_replicated = partitions.replicator().is_some();
        if deadline_us.take().is_some() {
            let copied = if is_replicated && options.acks == Acks::All { &self.batches[..] } else { &[] };
            charge_wait(stamps, partitions, copied);
        }
        // A node that runs alone paces nothing unless it has an objective.
        let objective = partitions.objective.get().filter(|objective| is_replicated || objective.us().is_some());
        if let (Some(objective), Appender::Client { .. }, Some(began_us)) = (objective, options.appender, *began_us) {
            objective.produced(began_us, stamps.last_us().max(began_us));
        }
    }

    /// When it has to be polled again without a wake-up, on the clock of `monotonic_us`.
    #[inline]
    pub(in crate::partition) fn deadline_us(&self) -> u64 {
        self.request.deadline_us.unwrap_or(u64::MAX)
    }

    pub(in crate::partition) async fn delay_answers(&mut self) {
        if self.request.options.acks != Acks::None {
            for stage in [Stage::JournalWait, Stage::DeviceWrite, Stage::Flush] {
                planted(stage, &mut self.request.stamps).await;
            }
        }
    }

    /// What became of a batch, after Answer.
    #[inline]
    pub(in crate::partition) fn take_answer(&mut self, index: usize) -> Result<Stored, Box<Produced>> {
        self.batches[index].take_answer()
    }

    /// Ends the request at any stage.
    #[inline]
    pub(in crate::partition) fn clear(&mut self) {
        self.leave_waiters();
        let Appending { batches, request } = self;
        batches.clear();
        batches.shrink_to(SPARE_LIST_BYTES / size_of::<Batch<D>>());
        *request = Request::new();
    }
}

impl<D: Disk> Drop for Appending<D> {
    fn drop(&mut self) {
        self.leave_waiters();
    }
}

/// Offers the next batches, for at most one turn. True when all are offered.
fn offer<D: Disk>(
    arrival: Arrival<'_, D>,
    batches: &mut [Batch<D>],
    progress: &mut Progress,
    deferred: &mut Option<Box<Deferred<D>>>,
) -> bool {
    let (now_ms, mut steps) = (time::now_ms(), 0);
    while let Some(batch) = batches.get_mut(progress.offered) {
        if steps >= STEPS_PER_TURN {
            return false;
        }
        let validated = match batch.records.take() {
            Some(records) => {
                let own_steps = STEPS_OF_A_BATCH + records.len() / BYTES_PER_STEP;
                steps += own_steps;
                match batch.validate(arrival, records, now_ms) {
                    Ok(validation) if steps >= STEPS_PER_TURN => {
                        deferred.get_or_insert_with(Deferred::empty).validated = Some((validation, own_steps));
                        return false;
                    }
                    validated => {
                        steps += own_steps;
                        validated
                    }
                }
            }
            None => {
                let kept = deferred.as_mut().and_then(|deferred| deferred.validated.take());
                let (validation, own_steps) = kept.expect("a batch without records is validated");
                steps += own_steps;
                // Its partition may have been deleted during the yield.
                batch.find_partition(arrival).map(|_| validation)
            }
        };
        if let Err(refusal) =
            validated.and_then(|validation| batch.append_or_defer(arrival, progress.offered, validation, deferred, now_ms))
        {
            batch.refuse(arrival.partitions, refusal);
        }
        progress.offered += 1;
    }
    true
}

/// Wait. Returns when one of the batches last waited for a disk.
async fn wait_for_each<D: Disk>(
    arrival: Arrival<'_, D>,
    waiting: Vec<WaitingBatch<D>>,
    batches: &mut [Batch<D>],
    unadmitted: &mut Vec<Unadmitted<D>>,
) -> u64 {
    let (mut unstarted, mut started) = (waiting.into_iter(), FuturesUnordered::new());
    let (mut pace, mut disk_waited_us) = (Pace::new(), 0);
    loop {
        // One at a time, so that a request with thousands of them yields in between.
        let ended = if let Some(next) = unstarted.next() {
            started.push(async move { (next.index, next.wait(arrival).await) });
            futures_lite::future::poll_once(started.next()).await.flatten()
        } else if started.is_empty() {
            return disk_waited_us;
        } else {
            started.next().await
        };
        if let Some((index, waited)) = ended {
            let batch = &mut batches[index];
            disk_waited_us = disk_waited_us.max(batch.partition.as_ref().map_or(0, |partition| partition.last_disk_wait_us()));
            match waited {
                Ok(Waited::Appended(partition, appended)) => {
                    batch.partition = Some(partition);
                    batch.state = State::Unacknowledged(appended);
                }
                Ok(Waited::Unadmitted(partition, valid)) => {
                    batch.partition = Some(partition);
                    batch.line_up(arrival.partitions, index, valid, unadmitted);
                }
                Err(refusal) => batch.refuse(arrival.partitions, refusal),
            }
        }
        pace.steps(4 * STEPS_OF_A_BATCH).await;
    }
}

/// Refuses the batches that are not in the log when it is dropped: because their time has run out, or their request is cancelled.
struct RefusesTheRest<'a, D: Disk> {
    partitions: &'a PartitionManager<D>,
    batches: &'a mut [Batch<D>],
}

impl<D: Disk> Drop for RefusesTheRest<'_, D> {
    fn drop(&mut self) {
        for batch in &mut *self.batches {
            match batch.state {
                State::Unappended => batch.refuse(self.partitions, Produced::failed(ErrorCode::RequestTimedOut, None)),
                State::Unadmitted => batch.refuse(self.partitions, Produced::failed(TRY_AGAIN, None)),
                State::Unacknowledged(_) | State::Stored(_) | State::Refused => {}
            }
        }
    }
}

impl<D: Disk> Deferred<D> {
    #[cold]
    fn empty() -> Box<Deferred<D>> {
        Box::new(Deferred { validated: None, waiting: Vec::new(), unadmitted: Vec::new() })
    }
}

impl<D: Disk> Batch<D> {
    #[inline(always)]
    fn find_partition(&mut self, arrival: Arrival<'_, D>) -> Result<&Partition<D>, Produced> {
        Ok(self.partition.insert(leading(arrival.partitions, self.id, arrival.options.appender)?))
    }

    #[inline(always)]
    fn validate(&mut self, arrival: Arrival<'_, D>, records: Bytes, now_ms: i64) -> Result<Validation, Produced> {
        let partition = self.find_partition(arrival)?;
        append::check_min_isr(partition, arrival.options.acks)?;
        validation::begin(arrival.partitions, partition, records, arrival.options.appender, now_ms)
    }

    /// Appends it, or leaves it to a later stage.
    #[inline(always)]
    fn append_or_defer(
        &mut self,
        arrival: Arrival<'_, D>,
        index: usize,
        validation: Validation,
        deferred: &mut Option<Box<Deferred<D>>>,
        now_ms: i64,
    ) -> Result<(), Produced> {
        let Arrival { partitions, options, began_us, .. } = arrival;
        let partition = self.partition.as_ref().expect("a batch is validated for its partition");
        if let Validation::Done(batch) = &validation
            && !arrival.must_queue(partition, batch)
        {
            match append::append(partitions, partition, batch, options, AdmissionOrder::Arrived, (began_us, now_ms))? {
                Attempt::Appended(appended) => {
                    self.state = State::Unacknowledged(appended);
                    return Ok(());
                }
                Attempt::Unadmitted => {
                    self.line_up(partitions, index, batch.clone(), &mut deferred.get_or_insert_with(Deferred::empty).unadmitted);
                    return Ok(());
                }
                Attempt::Blocked(_) => {}
            }
        }
        deferred.get_or_insert_with(Deferred::empty).waiting.push(WaitingBatch::new(arrival, index, partition, validation));
        Ok(())
    }

    /// Puts it into the line of its producer, where it waits for the coordinator.
    #[cold]
    fn line_up(&mut self, partitions: &PartitionManager<D>, index: usize, batch: ValidBatch, unadmitted: &mut Vec<Unadmitted<D>>) {
        let partition = self.partition.clone().expect("its partition has asked for the coordinator");
        let Some(entry) = partition.line_up(batch.header()) else { return self.refuse(partitions, Produced::failed(TRY_AGAIN, None)) };
        self.state = State::Unadmitted;
        unadmitted.push(Unadmitted { index, partition, batch, entry });
    }

    fn settle(&mut self, partitions: &PartitionManager<D>, outcome: Result<Unacknowledged, Produced>) {
        match outcome {
            Ok(appended) => self.state = State::Unacknowledged(appended),
            Err(refusal) => self.refuse(partitions, refusal),
        }
    }

    /// It will not enter the log.
    #[cold]
    fn refuse(&mut self, partitions: &PartitionManager<D>, refusal: Produced) {
        if refusal.error == ErrorCode::CorruptMessage {
            partitions.refused.note_damaged(self.identity, Topic::Id(self.id.topic), self.id.partition, monotonic_us());
        } else if refusal.error.is_retriable() {
            partitions.refused.note(self.identity, Topic::Id(self.id.topic), self.id.partition, monotonic_us());
        }
        self.records = None;
        self.fail(partitions, refusal);
    }

    #[cold]
    fn fail(&mut self, partitions: &PartitionManager<D>, refusal: Produced) {
        self.state = State::Refused;
        self.refusal = Some(Box::new(with_leader(partitions, self.id, refusal)));
    }

    #[inline]
    fn take_answer(&mut self) -> Result<Stored, Box<Produced>> {
        if let State::Stored(stored) = self.state { Ok(stored) } else { Err(self.refusal.take().expect("the batch has its answer")) }
    }
}

/// Divides a finished wait among the stages by the cost of the group commit that ended it. The write and the flush came last; before them,
/// the batch waited for the journal to accept it. Followers of the `copied` batches work meanwhile, so only their time beyond that counts.
fn charge_wait<D: Disk>(stamps: &mut StageStamps, partitions: &PartitionManager<D>, copied: &[Batch<D>]) {
    let (now, cost) = (monotonic_us(), partitions.frame_cost.get());
    busy::mark_holds(stamps, now);
    let waits = copied.iter().filter_map(|batch| {
        let (State::Unacknowledged(appended), Some(partition)) = (&batch.state, &batch.partition) else { return None };
        let (us, follower) = partition.follower_wait.get().read(now);
        Some((us.saturating_sub(appended.follower_wait_us), partition.id, follower))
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
