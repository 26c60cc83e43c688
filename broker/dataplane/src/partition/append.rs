//! Appends to partitions in stages: check the leadership, validate the records, place them in the log, and wait until the topic's
//! durability class and `acks` are satisfied.
//!
//! Only the placement is ordered: a request's batches are placed in their order, before those of a later request of the same connection.
//! Validation and waiting overlap with other requests. Caller: `messages.rs` on the owner shard.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::Bytes;
use coreline_storage::io::Disk;
use coreline_storage::{AppendContext, AppendError, AppendOrigin, Appended};
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::Offset;
use coreline_wire::record::batch::{BatchHeader, Origin, RawBatch, ValidBatch};

use super::admission::Admission;
use super::claim::Claim;
use super::first_batch::{self, TRY_AGAIN, Waiting};
use super::leader::LeaderState;
use super::recode::{ReadHere, Unread};
use super::schema_check::{SchemaCheck, UNSURE};
use super::transaction::Turn;
use super::{Partition, PartitionConfig, PartitionManager};
use crate::error::{append_error_code, storage_error_code};
use crate::partition::messages::{Acks, Appender, ProducePart, Produced};
use crate::purgatory::Watermark;
use crate::runtime::blocking::compute;
use crate::runtime::planted_delay::planted;
use crate::runtime::task_queue::{self, Queue, Task};
use crate::runtime::yield_budget::Pace;
use crate::runtime::{busy, clock, credits};
use crate::spare::{List, rarely};
use crate::stage::{Stage, StageStamps};
use crate::time::{self, monotonic_us};

/// A batch that is placed in the log but not yet acknowledged.
pub(super) struct Placed<D: Disk> {
    partition: Rc<Partition<D>>,
    /// `None` for a marker that was there already.
    appended: Option<Appended>,
    /// The offset that its acknowledgement waits for.
    end: Offset,
    /// How often the partition had lost its lead before. After one more time, another batch may have these offsets.
    lost_leads: u64,
    /// The reading of the partition's `FollowerWait` when the request came.
    follower_wait_us: u64,
}

/// A placed batch, or its refusal.
pub(super) type Outcome<D> = Result<Placed<D>, Produced>;

/// What holds for all batches of a request.
pub(super) struct Terms<'a> {
    acks: Acks,
    appender: Appender,
    pub(super) claim: Option<&'a Claim>,
    pub(super) deadline: AppendDeadline,
}

/// Minimum time that a produce request waits for this node's own disk. The client's timeout is meant for replicas: in Kafka, acks=1 ignores
/// it, and with one replica a timeout of 0 or less never ends a wait.
const OWN_DISK_MIN_MS: i32 = 1_000;

/// Appends each part and waits as `acks` requires. The answers have the order of the parts.
pub async fn produce<D: Disk>(
    partitions: &PartitionManager<D>,
    parts: List<ProducePart>,
    acks: Acks,
    timeout_ms: i32,
    appender: Appender,
    claim: Option<&Claim>,
    stamps: &mut StageStamps,
) -> List<Produced> {
    let began_us = monotonic_us();
    busy::mark(stamps, Stage::ShardHop, began_us);
    partitions.metrics().keep_sampling();
    if let Some(largest) = parts.iter().max_by_key(|part| part.records.len()) {
        stamps.locate(largest.partition, partitions.metrics().shard(), None);
    }
    let deadline = Duration::from_millis(timeout_ms.max(OWN_DISK_MIN_MS) as u64);
    // A producer with acks=0 cannot receive an error, so it is slowed down for as long as necessary.
    let terms = Terms { acks, appender, claim, deadline: AppendDeadline { began_us, limit: (acks != Acks::None).then_some(deadline) } };
    // Enter the queue before the first await, so that later requests queue after this one even if it has to wait for space.
    let entering = partitions.appends.enter();
    let mut pace = Pace::new();
    // Validate before this request's turn, so that batches of different requests are decompressed in parallel.
    let mut unplaced = List::default();
    for part in parts {
        let steps = STEPS_OF_AN_APPEND + part.records.len() / BYTES_PER_STEP;
        unplaced.push(UnplacedBatch { partition: part.partition, steps, batch: check_part(partitions, part, acks, appender) });
        pace.steps(steps).await;
    }
    let Some(inside) = terms.deadline.bound(entering).await else {
        stamps.mark(Stage::JournalWait, monotonic_us());
        return unplaced.iter().map(|_| Produced::failed(ErrorCode::RequestTimedOut, None)).collect();
    };
    planted(Stage::ShardHop, stamps).await;
    let (mut placed, mut waiting) = (List::default(), Vec::new());
    let batches = unplaced.len();
    for batch in unplaced {
        let (id, steps) = (batch.partition, batch.steps);
        let outcome = arrive(partitions, batch, &terms, placed.len(), &mut waiting).await;
        placed.push(outcome.map_err(|refused| with_leader(partitions, id, refused)));
        // The append queue prevents other requests from placing batches between those of this one. They need not wait after its last.
        if placed.len() < batches {
            pace.steps(steps).await;
        }
    }
    // Leaves the append queue, which the coordinator and its markers may need.
    let inside = Some(inside).filter(|_| crate::planted::planted!(QueueHeldWhileAsking));
    busy::mark(stamps, Stage::JournalWait, partitions.disk_waited_us.get());
    busy::mark(stamps, Stage::Validate, monotonic_us());
    if !waiting.is_empty() {
        rarely(|| first_batch::place_all(partitions, waiting, &terms, &mut placed)).await;
        busy::mark(stamps, Stage::CoordinatorWait, monotonic_us());
    }
    drop(inside);
    planted(Stage::Validate, stamps).await;
    let replicator = partitions.replicator();
    if replicator.is_some() && acks == Acks::All {
        credits::waits_for_nodes();
    }
    clock::within(deadline, pin!(wait_all(&placed, acks, appender))).await;
    if acks != Acks::None {
        charge_wait(stamps, partitions, if replicator.is_some() && acks == Acks::All { &placed[..] } else { &[] });
        for stage in [Stage::JournalWait, Stage::DeviceWrite, Stage::Flush] {
            planted(stage, stamps).await;
        }
    }
    // A node that runs alone paces nothing unless it has an objective.
    let objective = partitions.objective.get().filter(|objective| replicator.is_some() || objective.us().is_some());
    if let (Some(objective), Appender::Client { .. }) = (objective, appender) {
        objective.produced(began_us, monotonic_us());
    }
    let mut produced = List::default();
    for outcome in placed {
        produced.push(outcome.map_or_else(|failed| failed, |p| finish(partitions, &p, acks, appender)));
        pace.step().await;
    }
    produced
}

/// Time limit of a request for placing its batches, which may have to wait while a disk is full. A batch that has no place by then is
/// refused, and its records never appear.
pub(super) struct AppendDeadline {
    began_us: u64,
    /// `None` means no limit.
    limit: Option<Duration>,
}

impl AppendDeadline {
    /// Waits for a future. Returns `None` when the time limit ends first.
    pub(super) async fn bound<F: Future>(&self, wait: F) -> Option<F::Output> {
        let mut wait = pin!(wait);
        // Most waits are over at once, and then need no reading of the clock.
        if let Poll::Ready(output) = futures_util::poll!(wait.as_mut()) {
            return Some(output);
        }
        match self.limit {
            None => Some(wait.await),
            Some(limit) => clock::within(limit.saturating_sub(Duration::from_micros(monotonic_us() - self.began_us)), wait).await,
        }
    }
}

/// Maximum time that a shard's appends wait for one log to load before its first append.
const LOADING_MAX: Duration = Duration::from_secs(1);

/// Largest batch of a partition with followers: it has to fit into one frame between nodes, after the other records of an answer.
pub(super) const COPIED_BYTES_MAX: usize = coreline_wire::cluster::frame::FRAME_BYTES_MAX - (6 << 20);

/// An append takes about as long as this number of lookups.
const STEPS_OF_AN_APPEND: usize = 4;
/// Checking or copying so many bytes takes as long as one more.
const BYTES_PER_STEP: usize = 2 << 10;

/// A batch that is not placed yet.
struct UnplacedBatch {
    partition: TopicPartition,
    /// What its validation counts for the request's pace, and its placement again.
    steps: usize,
    batch: Result<Validation, Produced>,
}

/// State of a batch's validation.
enum Validation {
    Done(ValidBatch),
    /// The validation runs on a thread of the pool.
    Running(Task<Result<ValidBatch, Produced>>),
    /// The batch may name a schema that this node has not heard of yet. Its records are kept for a second validation.
    Unsure(Box<(Result<Validation, Produced>, Bytes, Instant)>),
}

/// Checks a part before its turn. A validation that takes long continues on another thread.
fn check_part<D: Disk>(
    partitions: &PartitionManager<D>,
    part: ProducePart,
    acks: Acks,
    appender: Appender,
) -> Result<Validation, Produced> {
    let partition = leading(partitions, part.partition, appender)?;
    let config = partition.config();
    check_min_isr(&partition, acks)?;
    if config.schemas.is_none() {
        return validate(&partition, part.records, &config, appender, None);
    }
    let schemas = schema_check(partitions, &config, false);
    match validate(&partition, part.records.clone(), &config, appender, schemas) {
        Ok(Validation::Done(batch)) => Ok(Validation::Done(batch)),
        Err(refused) if refused.error != UNSURE => Err(refused),
        first => Ok(Validation::Unsure(Box::new((first, part.records, time::now())))),
    }
}

fn schema_check<D: Disk>(partitions: &PartitionManager<D>, config: &PartitionConfig, is_current: bool) -> Option<SchemaCheck> {
    config.schemas.map(|rules| SchemaCheck { rules, image: Arc::clone(&partitions.image().schemas), is_current })
}

/// Finishes a validation. After an unknown schema id it catches up with the controller, and validates again.
async fn settle<D: Disk>(
    partitions: &PartitionManager<D>,
    id: TopicPartition,
    (first, records, arrived): (Result<Validation, Produced>, Bytes, Instant),
    appender: Appender,
) -> Result<ValidBatch, Produced> {
    let finish = async |validation: Result<Validation, Produced>| match validation? {
        Validation::Done(batch) => Ok(batch),
        Validation::Running(validation) => validation.await,
        Validation::Unsure(_) => Err(Produced::failed(UNSURE, None)),
    };
    let again = async |is_current: bool| {
        let partition = leading(partitions, id, appender)?;
        let config = partition.config();
        finish(validate(&partition, records.clone(), &config, appender, schema_check(partitions, &config, is_current))).await
    };
    let is_unsure = |outcome: &Result<ValidBatch, Produced>| outcome.as_ref().is_err_and(|refused| refused.error == UNSURE);
    let mut outcome = finish(first).await;
    // A batch before this one in the queue may have waited for the same schema.
    if is_unsure(&outcome) {
        outcome = again(false).await;
    }
    match partitions.catch_up.get() {
        Some(catch_up) if is_unsure(&outcome) && catch_up(arrived).await => again(true).await,
        _ => outcome,
    }
}

fn check_min_isr<D: Disk>(partition: &Partition<D>, acks: Acks) -> Result<(), Produced> {
    let Some((in_sync, min)) = partition.below_min_isr().filter(|_| acks == Acks::All) else { return Ok(()) };
    let message =
        format!("{}-{} has {in_sync} replica(s) in sync, and min.insync.replicas is {min}", partition.topic, partition.id.partition);
    Err(in_log(partition, Produced::failed(ErrorCode::NotEnoughReplicas, Some(message))))
}

fn with_leader<D: Disk>(partitions: &PartitionManager<D>, id: TopicPartition, refused: Produced) -> Produced {
    Produced { leader: partitions.leader_for(id, refused.error), ..refused }
}

/// The partition, if this node leads it, and in the epoch that the appender expects.
fn leading<D: Disk>(partitions: &PartitionManager<D>, id: TopicPartition, appender: Appender) -> Result<Rc<Partition<D>>, Produced> {
    let partition = partitions.get(id);
    let partition = partition.and_then(|partition| partition.check_epoch(appender.leader_epoch()).map(|()| partition));
    partition.map_err(|code| Produced::failed(code, None))
}

/// Places a batch whose turn has come, or puts it among those that wait for their coordinator.
async fn arrive<D: Disk>(
    partitions: &PartitionManager<D>,
    unplaced: UnplacedBatch,
    terms: &Terms<'_>,
    at: usize,
    waiting: &mut Vec<Waiting<D>>,
) -> Outcome<D> {
    let batch = match unplaced.batch? {
        Validation::Done(batch) => Ok(batch),
        // Later requests in the append queue wait too, which keeps a producer's batches in order. The shard's other tasks continue.
        Validation::Running(validation) => validation.await,
        Validation::Unsure(unsure) => rarely(|| settle(partitions, unplaced.partition, *unsure, terms.appender)).await,
    };
    // The partition may have been deleted meanwhile.
    let partition = leading(partitions, unplaced.partition, terms.appender)?;
    let batch = batch.map_err(|refused| in_log(&partition, refused))?;
    if batch.size_bytes() > COPIED_BYTES_MAX && partition.replica_count() > 1 {
        let why = format!("batch of {} bytes exceeds the {COPIED_BYTES_MAX} bytes that followers can copy", batch.size_bytes());
        return Err(Produced::failed(ErrorCode::MessageTooLarge, Some(why)));
    }
    if let Some(placed) = place(partitions, &partition, &batch, terms, Turn::Arrived).await? {
        return Ok(placed);
    }
    waiting.extend(partition.line_up(batch.header()).map(|turn| Waiting { at, partition, batch, turn }));
    Err(Produced::failed(TRY_AGAIN, None))
}

/// Appends a batch inside the append queue. `None` if it needs the word of its coordinator first.
pub(super) async fn place<D: Disk>(
    partitions: &PartitionManager<D>,
    partition: &Rc<Partition<D>>,
    batch: &ValidBatch,
    terms: &Terms<'_>,
    turn: Turn,
) -> Result<Option<Placed<D>>, Produced> {
    let refuse = |code: ErrorCode| Produced::failed(code, None);
    let placed = |appended, end| {
        Ok(Some(Placed {
            partition: Rc::clone(partition),
            appended,
            end,
            lost_leads: partition.lost_leads.get().count,
            follower_wait_us: partition.follower_wait.get().read(terms.deadline.began_us).0,
        }))
    };
    let (&Terms { acks, appender, claim, ref deadline }, is_transactional) = (terms, batch.header().attributes.is_transactional());
    let origin = match appender {
        Appender::Client { .. } => AppendOrigin::Client,
        Appender::Coordinator { .. } => AppendOrigin::Coordinator,
    };
    loop {
        // After each wait: the lead may have been lost, or won again in another epoch.
        if !crate::planted::planted!(AppendAfterLostLead) {
            partition.check_epoch(appender.leader_epoch()).map_err(refuse)?;
        }
        if let Some(left) = held_for(partitions, partition) {
            // Ends when the lead has moved. Later requests in the append queue wait too.
            rarely(|| clock::within(left, partition.high_watermark.at_least(Offset::MAX))).await;
            continue;
        }
        if origin == AppendOrigin::Client && partition.is_cut_off() {
            return Err(refuse(ErrorCode::NotLeaderOrFollower));
        }
        if let Some(closed) = partition.closed().filter(|_| !crate::planted::planted!(ClosedTopicTakesRecords)) {
            match claim {
                Some(Claim::Marker(marker)) if partition.may_have_own_transaction(marker.producer.id) => {}
                // Its transaction has no record here, and must be able to end.
                Some(Claim::Marker(marker)) if marker.moment().is_some() => return placed(None, partition.log.log_end_offset()),
                // Every client tries again after this code.
                _ => return Err(Produced::failed(ErrorCode::NotEnoughReplicas, Some(closed.reason(&partition.topic)))),
            }
        }
        check_min_isr(partition, acks)?;
        // A log that does not know its producers takes no batch.
        if is_transactional && partition.log.knows_producers() {
            match partition.admit(batch.header(), claim, turn) {
                Admission::Append => {}
                Admission::Repeated => return placed(None, partition.log.log_end_offset()),
                Admission::Ask => return Ok(None),
                Admission::Refuse(code) => return Err(in_log(partition, refuse(code))),
            }
        }
        if partition.may_repeat_tiered(batch.header()) {
            return Err(Produced::failed(TRY_AGAIN, Some("the leader has not read the producers of its tier yet".to_owned())));
        }
        let context = AppendContext { now_ms: time::now_ms(), leader_epoch: partition.leader_epoch(), origin };
        let committed = partition.high_watermark.get();
        match partition.log.append(batch, context) {
            Ok(appended) => {
                if !appended.duplicate {
                    assert!(
                        appended.base_offset >= committed,
                        "partition {}: {appended:?} is below the high watermark {committed}",
                        partition.id
                    );
                    if is_transactional {
                        partition.admitted(batch.header(), claim, turn);
                    }
                    partitions.metrics().appended(partition.id.topic, batch.header().record_count as u64, batch.size_bytes() as u64);
                    partition.count_produce(batch.size_bytes());
                    partition.appended(appended.base_offset, batch.size_bytes());
                    if acks != Acks::All {
                        partition.time_unreadable(appended.last_offset.next(), acks == Acks::None);
                    }
                    if let Some(replicator) = partitions.replicator() {
                        replicator.appended(partition);
                        if acks == Acks::All {
                            replicator.awaits_followers(partition, origin == AppendOrigin::Client);
                        }
                    }
                }
                return placed(Some(appended), appended.last_offset.next());
            }
            Err(AppendError::Backpressure) => {
                // Nothing was placed. Later requests in the append queue wait too, which keeps a producer's batches in order.
                let waited = rarely(|| deadline.bound(partition.wait_space(batch.size_bytes()))).await;
                partitions.disk_waited_us.set(monotonic_us());
                match waited {
                    None => return Err(refuse(ErrorCode::RequestTimedOut)),
                    Some(Err(error)) => return Err(refuse(storage_error_code(&error))),
                    // Yield to the reactor, so that other tasks run even if the store reports space that the append does not get.
                    Some(Ok(())) => task_queue::reactor_turn().await,
                }
                if partition.high_watermark.is_closed() {
                    return Err(refuse(partitions.get(partition.id).err().unwrap_or(ErrorCode::UnknownTopicOrPartition)));
                }
            }
            // This is the log's first append since the start. Later requests in the append queue wait here too.
            Err(AppendError::NotLoaded) => {
                let loaded = rarely(|| partition.load_within(LOADING_MAX)).await;
                partitions.disk_waited_us.set(monotonic_us());
                match loaded {
                    Some(Ok(())) => {}
                    Some(Err(code)) => return Err(refuse(code)),
                    // The load still searches the whole log for producers. Every client retries after this code.
                    None => return Err(refuse(ErrorCode::NotEnoughReplicas)),
                }
            }
            Err(error) => return Err(in_log(partition, not_appended(&error))),
        }
    }
}

/// How long an append still has to wait because this node is handing the partition to a follower, or all of them before it stops.
pub(super) fn held_for<D: Disk>(partitions: &PartitionManager<D>, partition: &Partition<D>) -> Option<Duration> {
    if let Some(until_us) = partition.as_leader(LeaderState::held_until_us).flatten()
        && let left_us @ 1.. = until_us.saturating_sub(monotonic_us())
    {
        return Some(Duration::from_micros(left_us));
    }
    let left = partitions.held_until.get()?.saturating_duration_since(time::now());
    (!left.is_zero() && partition.isr().len() > 1).then_some(left)
}

/// The answer for a batch that the log refused.
fn not_appended(error: &AppendError) -> Produced {
    Produced::failed(append_error_code(error), Some(error.to_string()))
}

/// Adds the log start offset to an error from the log's rules, as Kafka does, so that a producer learns of deleted records.
fn in_log<D: Disk>(partition: &Partition<D>, refused: Produced) -> Produced {
    use ErrorCode::{CorruptMessage, KafkaStorageError, MessageTooLarge, NotLeaderOrFollower, RecordListTooLarge, UnknownTopicOrPartition};
    let without = [CorruptMessage, KafkaStorageError, MessageTooLarge, NotLeaderOrFollower, RecordListTooLarge, UnknownTopicOrPartition];
    if without.contains(&refused.error) {
        return refused;
    }
    Produced { log_start_offset: partition.log_start(), ..refused }
}

fn validate<D: Disk>(
    partition: &Partition<D>,
    records: Bytes,
    config: &PartitionConfig,
    appender: Appender,
    schemas: Option<SchemaCheck>,
) -> Result<Validation, Produced> {
    let origin = match appender {
        Appender::Client { zstd_allowed } => Origin::Client { zstd_allowed },
        Appender::Coordinator { .. } => Origin::Broker,
    };
    let (bytes, most) = (records.len(), config.log.max_message_bytes as usize);
    if origin != Origin::Broker && bytes > most && BatchHeader::parse(&records).is_ok_and(|header| header.size_bytes() == bytes) {
        // Refuse it before any other check and before decompression. The log refuses a batch that becomes too large later.
        return Err(not_appended(&AppendError::TooLarge { bytes, bytes_max: most }));
    }
    let batch = RawBatch::new(records).validate(origin).map_err(|error| {
        let refused = Produced::failed(error.error_code(), Some(error.to_string()));
        if error.is_before_log() { refused } else { in_log(partition, refused) }
    })?;
    if origin == Origin::Broker {
        // The topic's settings do not apply to the coordinator's batches, so that groups always work.
        return Ok(Validation::Done(batch));
    }
    let unread = Unread::new(batch, config, (Arc::clone(&partition.topic), partition.id.partition), time::now_ms()).with_schemas(schemas);
    match unread.read_here() {
        ReadHere::Read(read) => read.map(Validation::Done).map_err(|refused| in_log(partition, refused)),
        ReadHere::TakesLong(unread) => {
            Ok(Validation::Running(task_queue::spawn(Queue::Produce, "validation", compute(move || unread.read()))))
        }
    }
}

/// Divides a finished wait among the stages by the cost of the group commit that ended it. The write and the flush came last; before them,
/// the batch waited for the journal to accept it. Followers of the `copied` batches work meanwhile, so only their time beyond that counts.
fn charge_wait<D: Disk>(stamps: &mut StageStamps, partitions: &PartitionManager<D>, copied: &[Outcome<D>]) {
    let (now, cost) = (monotonic_us(), partitions.frame_cost.get());
    busy::mark_holds(stamps, now);
    let waits = copied.iter().flatten().map(|placed| {
        let (us, follower) = placed.partition.follower_wait.get().read(now);
        (us.saturating_sub(placed.follower_wait_us), placed.partition.id, follower)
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

async fn wait_all<D: Disk>(placed: &[Result<Placed<D>, Produced>], acks: Acks, appender: Appender) {
    let mut pace = Pace::new();
    for p in placed.iter().flatten() {
        pace.step().await;
        while let Err(mark) = p.outcome(acks, appender) {
            mark.at_least(p.end).await;
        }
    }
}

impl<D: Disk> Placed<D> {
    /// The code for the producer, or the offset that it still has to wait for.
    fn outcome(&self, acks: Acks, appender: Appender) -> Result<ErrorCode, &Watermark> {
        let (partition, end) = (&self.partition, self.end);
        let mark = match acks {
            Acks::None => return Ok(ErrorCode::None),
            Acks::Leader if partition.acks_limit.get() < end => &partition.acks_limit,
            Acks::Leader => &partition.ack_end,
            Acks::All if crate::planted::planted!(AcknowledgedBeforeFollowers) => &partition.ack_end,
            Acks::All => &partition.high_watermark,
        };
        let lost = partition.lost_leads.get();
        if lost.count != self.lost_leads {
            let was_committed = lost.count == self.lost_leads + 1 && lost.high_watermark >= end;
            return Ok(if was_committed { ErrorCode::None } else { ErrorCode::NotLeaderOrFollower });
        }
        if mark.get() >= end {
            Ok(ErrorCode::None)
        } else if mark.is_closed() {
            Ok(ErrorCode::KafkaStorageError)
        } else if matches!(appender, Appender::Client { .. }) && partition.log.is_disk_hung() {
            // Later answers of the connection, from other disks, wait behind this one.
            Ok(ErrorCode::RequestTimedOut)
        } else if acks == Acks::All && matches!(appender, Appender::Client { .. }) && partition.below_min_isr().is_some() {
            // A coordinator waits on, because it must know whether its batch counts.
            Ok(ErrorCode::NotEnoughReplicasAfterAppend)
        } else {
            Err(mark)
        }
    }
}

/// The answer after the wait. It depends on the offset that was reached, not on whether the deadline passed.
fn finish<D: Disk>(partitions: &PartitionManager<D>, placed: &Placed<D>, acks: Acks, appender: Appender) -> Produced {
    match placed.outcome(acks, appender).unwrap_or(ErrorCode::RequestTimedOut) {
        ErrorCode::None => match &placed.appended {
            // With a tier, the log's own start is not the partition's.
            Some(appended) => Produced { log_start_offset: appended.log_start_offset.min(placed.partition.log_start()), ..done(appended) },
            None => Produced::failed(ErrorCode::None, None),
        },
        error => with_leader(partitions, placed.partition.id, Produced::failed(error, None)),
    }
}

fn done(appended: &Appended) -> Produced {
    Produced {
        error: ErrorCode::None,
        base_offset: appended.base_offset,
        log_append_time_ms: appended.log_append_time_ms.unwrap_or(-1),
        log_start_offset: appended.log_start_offset,
        record_errors: Vec::new(),
        message: None,
        leader: None,
    }
}

#[cfg(test)]
mod tests {
    use coreline_storage::io::SimDisk;

    use super::*;

    #[test]
    fn the_future_of_an_append_stays_small_because_each_request_copies_it() {
        fn size_of_result<A, F>(_: impl FnOnce(A) -> F) -> usize {
            size_of::<F>()
        }
        let bytes = size_of_result(|(partitions, stamps): (&'static PartitionManager<SimDisk>, &'static mut StageStamps)| {
            produce(partitions, List::default(), Acks::All, 0, Appender::Client { zstd_allowed: true }, None, stamps)
        });
        assert!(bytes <= 2048, "{bytes} bytes: wrap the waits of rare paths in `rarely`");
    }
}
