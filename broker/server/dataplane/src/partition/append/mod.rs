//! The rules of an append to a partition that this node leads: whether a batch enters the log, and when it is acknowledged.
//!
//! Nothing here waits. If a batch cannot be appended now, [`append`] says why and has changed nothing. Callers: `driver.rs` and
//! `waiting_batch.rs`.

pub mod driver;
pub mod import;
pub mod order;
pub(super) mod own_appends;
pub mod recode;
pub mod refusals;
pub mod schema_check;
pub(super) mod validation;
pub(super) mod waiting_batch;

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_storage::{AppendContext, AppendError, AppendOrigin, Appended};
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{Offset, ProducerId};
use coreline_wire::record::batch::ValidBatch;

use super::claim::Claim;
use super::replica::leader::LeaderState;
use super::transaction::AdmissionOrder;
use super::transaction::admission::Admission;
use super::transaction::first_batch::TRY_AGAIN;
use super::{Partition, PartitionManager};
use crate::error::append_error_code;
use crate::partition::messages::{Acks, Appender, Produced};
use crate::purgatory::Watermark;
use crate::runtime::clock;
use crate::time::{self, monotonic_us};
use refusals::{BatchIdentity, Earlier, FirstBatch, Topic};

/// A batch that is in the log but not yet acknowledged.
#[derive(Clone, Copy)]
pub(super) struct Unacknowledged {
    stored: Stored,
    /// The offset that its acknowledgement waits for.
    pub(super) end: Offset,
    /// How often the partition had lost its lead before. After one more time, another batch may have these offsets.
    lost_leads: u64,
    /// The reading of the partition's `FollowerWait` when the request came.
    pub(super) follower_wait_us: u64,
}

/// The answer for a batch without an error.
#[derive(Clone, Copy, Debug)]
pub struct Stored {
    /// As in [`Produced`].
    pub base_offset: Offset,
    /// As in [`Produced`].
    pub log_append_time_ms: i64,
    /// As in [`Produced`].
    pub log_start_offset: Offset,
}

impl Stored {
    /// For a marker that was there already.
    const BEFORE: Stored = Stored { base_offset: Offset::NONE, log_append_time_ms: -1, log_start_offset: Offset::NONE };

    /// From the answer of another shard, if it has given one.
    pub(crate) fn of(answer: Option<Produced>) -> Result<Stored, Box<Produced>> {
        match answer.unwrap_or_else(|| Produced::failed(ErrorCode::UnknownServerError, None)) {
            Produced { error: ErrorCode::None, base_offset, log_append_time_ms, log_start_offset, .. } => {
                Ok(Stored { base_offset, log_append_time_ms, log_start_offset })
            }
            refusal => Err(Box::new(refusal)),
        }
    }
}

impl From<Stored> for Produced {
    fn from(Stored { base_offset, log_append_time_ms, log_start_offset }: Stored) -> Produced {
        Produced { base_offset, log_append_time_ms, log_start_offset, ..Produced::failed(ErrorCode::None, None) }
    }
}

/// What became of a batch that is not refused.
pub(super) enum Attempt {
    Appended(Unacknowledged),
    /// It needs the word of its coordinator first.
    Unadmitted,
    Blocked(AppendBlocked),
}

/// Why a batch has to be tried again after a wait.
#[derive(Clone, Copy)]
pub(super) enum AppendBlocked {
    /// The lead is being handed over, for at most this long.
    Handover(Duration),
    /// The journal or the tail has no room for so many bytes.
    NoRoom(usize),
    /// This is the log's first append since the start.
    NotLoaded,
}

/// What holds for all batches of a request.
#[derive(Clone, Debug)]
pub struct ProduceOptions {
    /// What they wait for.
    pub acks: Acks,
    /// Milliseconds to wait at most.
    pub timeout_ms: i32,
    /// Who asks.
    pub appender: Appender,
    /// What lets batches of a transaction in.
    pub claim: Option<Arc<Claim>>,
}

/// Minimum time that a produce request waits for this node's own disk. The client's timeout is meant for replicas: in Kafka, acks=1 ignores
/// it, and with one replica a timeout of 0 or less never ends a wait.
const OWN_DISK_MIN_MS: i32 = 1_000;

impl ProduceOptions {
    /// Stands in until a request is decoded.
    pub(crate) const UNSET: ProduceOptions =
        ProduceOptions { acks: Acks::All, timeout_ms: 0, appender: Appender::Client { zstd_allowed: false }, claim: None };

    /// The limit for appending the batches, and once more for their acknowledgement.
    pub(super) fn limit_us(&self) -> u64 {
        self.timeout_ms.max(OWN_DISK_MIN_MS) as u64 * 1000
    }

    pub(super) fn deadline(&self, began_us: u64) -> AppendDeadline {
        // A producer with acks=0 cannot receive an error, so it is slowed down for as long as necessary.
        AppendDeadline { began_us, limit: (self.acks != Acks::None).then(|| Duration::from_micros(self.limit_us())) }
    }
}

/// Time limit of a request for appending its batches, which may have to wait while a disk is full. A batch that is not in the log by then
/// is refused, and its records never appear.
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

/// Largest batch of a partition with followers: it has to fit into one frame between nodes, after the other records of an answer.
pub(super) const COPIED_BYTES_MAX: usize = coreline_wire::cluster::frame::FRAME_BYTES_MAX - (6 << 20);

#[inline(always)]
pub(super) fn check_min_isr<D: Disk>(partition: &Partition<D>, acks: Acks) -> Result<(), Produced> {
    match partition.below_min_isr().filter(|_| acks == Acks::All) {
        None => Ok(()),
        Some((in_sync, min)) => Err(too_few_in_sync(partition, in_sync, min)),
    }
}

/// What an ISR that is too small has, and the setting that asks for more.
pub(super) fn shortage<D: Disk>(partition: &Partition<D>, in_sync: usize, min: usize) -> String {
    let (config, isr) = (partition.config(), partition.isr());
    match config.racks.are_met_by(&isr) {
        true => format!("{in_sync} replica(s) in sync, and min.insync.replicas is {min}"),
        false => format!("replicas in sync in {} rack(s), and min.insync.racks is {}", config.racks.count(&isr), config.racks.min()),
    }
}

#[cold]
fn too_few_in_sync<D: Disk>(partition: &Partition<D>, in_sync: usize, min: usize) -> Produced {
    let message = format!("{}-{} has {}", partition.name(), partition.id.partition, shortage(partition, in_sync, min));
    in_log(partition, Produced::failed(ErrorCode::NotEnoughReplicas, Some(message)))
}

#[cold]
fn too_large_to_copy(batch: &ValidBatch) -> Produced {
    let why = format!("batch of {} bytes exceeds the {COPIED_BYTES_MAX} bytes that followers can copy", batch.size_bytes());
    Produced::failed(ErrorCode::MessageTooLarge, Some(why))
}

/// The code for a batch whose partition was closed under it: deleted, moved, or on a disk that has failed.
#[cold]
pub(super) fn why_closed<D: Disk>(partitions: &PartitionManager<D>, closed: &Partition<D>) -> ErrorCode {
    match partitions.get(closed.id) {
        Err(code) => code,
        Ok(listed) if std::ptr::eq(&*listed, closed) => ErrorCode::KafkaStorageError,
        // It has been opened again since.
        Ok(_) => ErrorCode::NotLeaderOrFollower,
    }
}

pub(super) fn with_leader<D: Disk>(partitions: &PartitionManager<D>, id: TopicPartition, refused: Produced) -> Produced {
    Produced { leader: partitions.leader_for(id, refused.error), ..refused }
}

/// Appends a batch that no earlier one of its sender waits before, for a request that came at `began_us`.
#[inline(always)]
pub(super) fn append<D: Disk>(
    partitions: &PartitionManager<D>,
    partition: &Partition<D>,
    batch: &ValidBatch,
    options: &ProduceOptions,
    order: AdmissionOrder,
    (began_us, now_ms): (u64, i64),
) -> Result<Attempt, Produced> {
    let refuse = |code: ErrorCode| Produced::failed(code, None);
    let in_the_log = |stored, end| {
        let follower_wait_us = partition.follower_wait.get().read(began_us).0;
        Ok(Attempt::Appended(Unacknowledged { stored, end, lost_leads: partition.lost_leads.get().count, follower_wait_us }))
    };
    let (acks, appender, claim) = (options.acks, options.appender, options.claim.as_deref());
    let is_transactional = batch.header().attributes.is_transactional();
    let origin = match appender {
        Appender::Client { .. } => AppendOrigin::Client,
        Appender::Coordinator { .. } => AppendOrigin::Coordinator,
    };
    if batch.size_bytes() > COPIED_BYTES_MAX && partition.replica_count() > 1 {
        return Err(too_large_to_copy(batch));
    }
    // After each wait: the lead may have been lost, or won again in another epoch.
    if !crate::planted::planted!(AppendAfterLostLead) {
        partition.check_epoch(appender.leader_epoch()).map_err(refuse)?;
    }
    if let Some(left) = held_for(partitions, partition) {
        return Ok(Attempt::Blocked(AppendBlocked::Handover(left)));
    }
    if origin == AppendOrigin::Client && partition.is_cut_off() {
        return Err(refuse(ErrorCode::NotLeaderOrFollower));
    }
    if let Some(closed) = partition.closed().filter(|_| !crate::planted::planted!(ClosedTopicTakesRecords)) {
        match claim {
            Some(Claim::Marker(marker)) if partition.may_have_own_transaction(marker.producer.id) => {}
            // Its transaction has no record here, and must be able to end.
            Some(Claim::Marker(marker)) if marker.moment().is_some() => return in_the_log(Stored::BEFORE, partition.log.log_end_offset()),
            _ if closed.is_deleted => return Err(refuse(ErrorCode::UnknownTopicOrPartition)),
            _ => {
                let (code, why) = closed.refusal(&partition.name());
                return Err(Produced::failed(code, Some(why)));
            }
        }
    }
    if partition.may_lack_batches() {
        // At a gap the log would forget the producer's batches, and then store a retry of one again.
        let known = partition.log.producer(ProducerId::new(batch.header().producer_id));
        if known.is_some_and(|known| known.last_sequence >= 0 && batch.header().base_sequence > known.last_sequence.saturating_add(1)) {
            check_order(partitions, partition, batch, began_us, true)?;
        }
        if !partition.make_way_for(batch.header(), claim) {
            return Err(refuse(ErrorCode::NotEnoughReplicas));
        }
        // Another shard may not have noted yet that it has refused the earlier batch.
        check_first_batch(partitions, partition, batch, began_us)?;
    }
    check_min_isr(partition, acks)?;
    // A log that does not know its producers takes no batch.
    if is_transactional && partition.log.knows_producers() {
        match partition.admit(batch.header(), claim, order) {
            Admission::Append => {}
            Admission::Repeated => return in_the_log(Stored::BEFORE, partition.log.log_end_offset()),
            Admission::Ask => return Ok(Attempt::Unadmitted),
            Admission::Refuse(code) => return Err(in_log(partition, refuse(code))),
        }
    }
    if partition.may_repeat_tiered(batch.header()) {
        return Err(Produced::failed(TRY_AGAIN, Some("the leader has not read the producers of its tier yet".to_owned())));
    }
    let context = AppendContext { now_ms, leader_epoch: partition.leader_epoch(), origin };
    let committed = partition.high_watermark.get();
    // Nearly always the log has records and nothing was refused lately, which saves looking up the producer.
    let may_overtake = origin == AppendOrigin::Client && (committed == Offset::ZERO || partitions.refused.has_recent(began_us));
    let first = if may_overtake { check_first_batch(partitions, partition, batch, began_us)? } else { None };
    if acks == Acks::Leader && partitions.replicator().is_some() {
        partition.note_lone_end(partition.log.log_end_offset().next());
    }
    match partition.log.append(batch, context) {
        Ok(appended) => {
            if !appended.duplicate {
                assert!(
                    appended.base_offset >= committed,
                    "partition {}: {appended:?} is below the high watermark {committed}",
                    partition.id
                );
                if let Some(first) = &first {
                    partitions.refused.forget(first);
                }
                if is_transactional {
                    partition.admitted(batch.header(), claim, order);
                }
                partitions.metrics().appended(partition.id.topic, batch.header().record_count as u64, batch.size_bytes() as u64);
                partition.count_produce(batch.size_bytes());
                partition.appended(appended.base_offset, batch.size_bytes());
                if acks != Acks::All {
                    let records = batch.header().record_count as u64;
                    partitions.metrics().appended_without_all_acks(partition.id.topic, records, acks == Acks::Leader);
                    partition.time_unreadable(appended.last_offset.next(), acks == Acks::None);
                }
                if let Some(replicator) = partitions.replicator() {
                    replicator.appended(partition);
                }
            }
            let Appended { base_offset, log_append_time_ms, log_start_offset, .. } = appended;
            let stored = Stored { base_offset, log_append_time_ms: log_append_time_ms.unwrap_or(-1), log_start_offset };
            in_the_log(stored, appended.last_offset.next())
        }
        Err(AppendError::Backpressure) => Ok(Attempt::Blocked(AppendBlocked::NoRoom(batch.size_bytes()))),
        Err(AppendError::NotLoaded) => Ok(Attempt::Blocked(AppendBlocked::NotLoaded)),
        Err(error) => Err(refused_by_log(partitions, partition, batch, &error, began_us)),
    }
}

/// A gap in the sequences is no fault of the producer if this node has just sent the missing batch away. After
/// OUT_OF_ORDER_SEQUENCE_NUMBER librdkafka sends all open batches again in a new epoch, also those that are stored already.
#[cold]
fn refused_by_log<D: Disk>(
    partitions: &PartitionManager<D>,
    partition: &Partition<D>,
    batch: &ValidBatch,
    error: &AppendError,
    arrived_us: u64,
) -> Produced {
    let is_gap = matches!(error, AppendError::OutOfOrderSequence { expected, found, .. } if found > expected);
    let early = is_gap.then(|| check_order(partitions, partition, batch, arrived_us, true).err()).flatten();
    early.unwrap_or_else(|| in_log(partition, not_appended(error)))
}

/// Refuses a batch that would overtake an earlier one of a producer whose sequences the log does not know. Describes it otherwise.
#[inline(never)]
fn check_first_batch<D: Disk>(
    partitions: &PartitionManager<D>,
    partition: &Partition<D>,
    batch: &ValidBatch,
    arrived_us: u64,
) -> Result<Option<Box<FirstBatch>>, Produced> {
    let (header, log) = (batch.header(), &partition.log);
    let has_sequence = || log.producer(ProducerId::new(header.producer_id)).is_some_and(|known| known.last_sequence >= 0);
    // A log that does not know its producers takes no batch.
    if header.producer_id < 0 || !log.knows_producers() || has_sequence() {
        return Ok(None);
    }
    check_order(partitions, partition, batch, arrived_us, false).map(|first| Some(Box::new(first)))
}

/// Refuses a batch for now, if an earlier one of its producer may still come.
fn check_order<D: Disk>(
    partitions: &PartitionManager<D>,
    partition: &Partition<D>,
    batch: &ValidBatch,
    arrived_us: u64,
    is_gap: bool,
) -> Result<FirstBatch, Produced> {
    let (header, log) = (batch.header(), &partition.log);
    let earlier = if log.log_end_offset() == Offset::ZERO {
        Earlier::AnyNode
    } else if !is_gap && (partition.may_lack_batches() || !partitions.image().deletions_of(&partition.topic).is_empty()) {
        Earlier::OtherTopic
    } else {
        Earlier::Here
    };
    let first = FirstBatch {
        identity: BatchIdentity::of(batch.bytes()),
        topic: [Topic::Id(partition.id.topic), Topic::named(partition.topic.as_bytes())],
        partition: partition.id.partition,
        arrived_us,
        earlier,
        is_gap,
    };
    if partitions.refused.holds_back(&first, monotonic_us()) {
        let why =
            format!("sequence {} of producer {} comes before an earlier batch of that producer", header.base_sequence, header.producer_id);
        return Err(in_log(partition, Produced::failed(TRY_AGAIN, Some(why))));
    }
    Ok(first)
}

/// How long an append still has to wait because this node is handing the partition to a follower, or all of them before it stops.
#[inline(always)]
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
pub(super) fn not_appended(error: &AppendError) -> Produced {
    Produced::failed(append_error_code(error), Some(error.to_string()))
}

/// Adds the log start offset to an error from the log's rules, as Kafka does, so that a producer learns of deleted records.
pub(super) fn in_log<D: Disk>(partition: &Partition<D>, refused: Produced) -> Produced {
    use ErrorCode::{CorruptMessage, KafkaStorageError, MessageTooLarge, NotLeaderOrFollower, RecordListTooLarge, UnknownTopicOrPartition};
    let without = [CorruptMessage, KafkaStorageError, MessageTooLarge, NotLeaderOrFollower, RecordListTooLarge, UnknownTopicOrPartition];
    if without.contains(&refused.error) {
        return refused;
    }
    Produced { log_start_offset: partition.log_start(), ..refused }
}

/// The offsets of a partition that an acknowledgement can wait for.
#[derive(Clone, Copy)]
pub(super) enum Awaited {
    AckEnd,
    AcksLimit,
    HighWatermark,
}

impl Awaited {
    #[inline]
    pub(super) fn of<D: Disk>(self, partition: &Partition<D>) -> &Watermark {
        match self {
            Awaited::AckEnd => &partition.ack_end,
            Awaited::AcksLimit => &partition.acks_limit,
            Awaited::HighWatermark => &partition.high_watermark,
        }
    }
}

impl Unacknowledged {
    /// The code for the producer, or what has to reach the batch's end first.
    #[inline]
    pub(super) fn outcome<D: Disk>(&self, partition: &Partition<D>, options: &ProduceOptions) -> Result<ErrorCode, Awaited> {
        let (acks, appender, end) = (options.acks, options.appender, self.end);
        let awaited = match acks {
            Acks::None => return Ok(ErrorCode::None),
            Acks::Leader if partition.acks_limit.get() < end => Awaited::AcksLimit,
            Acks::Leader => Awaited::AckEnd,
            Acks::All if crate::planted::planted!(AcknowledgedBeforeFollowers) => Awaited::AckEnd,
            Acks::All => Awaited::HighWatermark,
        };
        let mark = awaited.of(partition);
        let lost = partition.lost_leads.get();
        if lost.count != self.lost_leads {
            let was_committed = lost.count == self.lost_leads + 1 && lost.high_watermark >= end;
            let refusal = if partition.is_deleted() { ErrorCode::UnknownTopicOrPartition } else { ErrorCode::NotLeaderOrFollower };
            return Ok(if was_committed { ErrorCode::None } else { refusal });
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
            Err(awaited)
        }
    }

    /// The answer after the wait. It depends on the offset that was reached, not on whether the deadline passed.
    #[inline]
    pub(super) fn answer<D: Disk>(
        &self,
        partitions: &PartitionManager<D>,
        partition: &Partition<D>,
        options: &ProduceOptions,
    ) -> Result<Stored, ErrorCode> {
        match self.outcome(partition, options).unwrap_or(ErrorCode::RequestTimedOut) {
            // With a tier, the log's own start is not the partition's.
            ErrorCode::None => Ok(Stored { log_start_offset: self.stored.log_start_offset.min(partition.log_start()), ..self.stored }),
            ErrorCode::KafkaStorageError => Err(why_closed(partitions, partition)),
            error => Err(error),
        }
    }
}
