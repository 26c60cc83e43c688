//! What can be asked of the owner shard of partitions, and its answers. All of it is owned and `Send`, since it crosses the mesh.
//!
//! Answers keep the order of the parts. Sent by the handlers through `shard/route.rs`; answered by `serve.rs` on the owner shard.

use std::sync::Arc;

use bytes::Bytes;
use coreline_storage::log::Reader;
use coreline_storage::log::aborted::Aborted;
use coreline_storage::log::producer_state::ActiveProducer;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};
use coreline_wire::message::import;
use futures_channel::oneshot;

use super::append::ProduceOptions;
use super::append::order::Sender;
use super::claim::Claim;
use super::lifecycle::loss_forecast::{Forecast, Question};
use super::read::watch::Signal;
use super::read::watch_list::{Change, ListId};
use crate::fetch_session::FetchWant;
use crate::request::Chunk;
use crate::spare::List;
use crate::stage::StageStamps;

/// One batch for one partition.
#[derive(Debug)]
pub struct ProducePart {
    /// Where it goes.
    pub partition: TopicPartition,
    /// The batch as the client sent it.
    pub records: Bytes,
}

/// How many replicas a produce waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// None: answered (or not answered at all) once the batch has its place.
    None,
    /// The leader's durability class.
    Leader,
    /// The durability class on every in-sync replica.
    All,
}

/// Who appends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appender {
    /// A client through the Produce API.
    Client {
        /// False for Produce below version 7, which predates zstd (KIP-110).
        zstd_allowed: bool,
    },
    /// A coordinator of this broker; the only one that may write to internal topics.
    Coordinator {
        /// The leader epoch in which it decided: in any other one the partition refuses what it writes.
        epoch: LeaderEpoch,
    },
}

impl Appender {
    /// The only leader epoch in which it may append, -1 for any.
    pub fn leader_epoch(self) -> LeaderEpoch {
        match self {
            Appender::Client { .. } => LeaderEpoch::NONE,
            Appender::Coordinator { epoch } => epoch,
        }
    }
}

/// The leader of a partition, for a client that has asked another node or named an old epoch (KIP-951).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CurrentLeader {
    /// Its node.
    pub id: BrokerId,
    /// Its epoch.
    pub epoch: LeaderEpoch,
}

/// What became of a [`ProducePart`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Produced {
    /// The code, `None` for success.
    pub error: ErrorCode,
    /// Offset of the first record, -1 on error.
    pub base_offset: Offset,
    /// The time the broker gave the batch, or -1 when it kept the client's times.
    pub log_append_time_ms: i64,
    /// First offset of the log, -1 on error.
    pub log_start_offset: Offset,
    /// Records that caused the error: place in the batch, and why.
    pub record_errors: Vec<(i32, String)>,
    /// A sentence for a person.
    pub message: Option<String>,
    /// Where to try again.
    pub leader: Option<CurrentLeader>,
}

impl Produced {
    /// A failed part.
    #[inline]
    pub fn failed(error: ErrorCode, message: Option<String>) -> Produced {
        Produced {
            error,
            base_offset: Offset::NONE,
            log_append_time_ms: -1,
            log_start_offset: Offset::NONE,
            record_errors: Vec::new(),
            message,
            leader: None,
        }
    }
}

/// The replicas that may answer a fetch (KIP-392).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// Only the leader.
    Leader,
    /// Any replica in sync.
    InSync {
        /// A follower in the consumer's rack, to which the leader sends the consumer if it can.
        nearby: Option<BrokerId>,
    },
}

/// What a consumer wants from one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPart {
    /// The partition.
    pub partition: TopicPartition,
    /// From where, how much.
    pub want: FetchWant,
    /// Who may answer.
    pub source: Source,
    /// Only records below the last stable offset (`read_committed`).
    pub committed_only: bool,
    /// How the consumer's connection sends old records.
    pub reader: Reader,
}

/// What a part of a fetch may read. Several shards share one `max_bytes`, and none may read from the disk what is then not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grant {
    /// Records in memory. Of others it reports the size.
    Memory,
    /// Also records on the disk, within the limits.
    Disk,
    /// Also a first batch on the disk that exceeds them (KIP-74).
    FirstBatch,
}

/// The offsets that a fetch tells of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ends {
    /// High watermark.
    pub high_watermark: Offset,
    /// Last stable offset.
    pub last_stable_offset: Offset,
    /// First offset of the log.
    pub log_start_offset: Offset,
}

impl Ends {
    /// Whether this part has nothing to read.
    #[inline]
    pub(crate) fn are_reached_by(self, part: &FetchPart) -> bool {
        part.want.fetch_offset >= if part.committed_only { self.last_stable_offset } else { self.high_watermark }
    }
}

/// What one partition gives to a fetch.
#[derive(Debug)]
pub struct Fetched {
    /// The code, `None` for success.
    pub error: ErrorCode,
    /// High watermark, -1 on error.
    pub high_watermark: Offset,
    /// Last stable offset, -1 on error.
    pub last_stable_offset: Offset,
    /// First offset of the log, -1 on error.
    pub log_start_offset: Offset,
    /// Where the client's log diverges: (epoch, end offset).
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// Where to try again after an error.
    pub leader: Option<CurrentLeader>,
    /// The follower that the consumer should read from.
    pub preferred_replica: Option<BrokerId>,
    /// Whole batches, in offset order.
    pub records: List<Chunk>,
    /// For a reader of committed records: the aborted transactions that overlap `records`.
    pub aborted: Vec<Aborted>,
    /// Bytes of `records`.
    pub bytes: u64,
    /// The offset after them; -1 for those from a tier.
    pub next_offset: Offset,
    /// True when more could be read at once, had the byte limits been larger: waiting would not fill the answer.
    pub limited: bool,
    /// At most so many bytes wait on the disk for a grant.
    pub unread_bytes: u32,
    /// How long the read has waited for the disk.
    pub disk_us: u64,
    /// How long the records were stored before they could be read.
    pub waited: super::read::read_delay::Waited,
}

impl Fetched {
    /// A failed part.
    #[inline]
    pub fn failed(error: ErrorCode) -> Fetched {
        Fetched {
            error,
            high_watermark: Offset::NONE,
            last_stable_offset: Offset::NONE,
            log_start_offset: Offset::NONE,
            diverging: None,
            leader: None,
            preferred_replica: None,
            records: List::default(),
            aborted: Vec::new(),
            bytes: 0,
            next_offset: Offset::NONE,
            limited: false,
            unread_bytes: 0,
            disk_us: 0,
            waited: Default::default(),
        }
    }

    /// One to be filled in where it is, because it is too large to be moved for each partition of a fetch.
    #[inline(always)]
    pub(crate) fn blank() -> Fetched {
        Fetched::failed(ErrorCode::None)
    }

    #[inline]
    pub(super) fn set_ends(&mut self, ends: Ends) {
        self.high_watermark = ends.high_watermark;
        self.last_stable_offset = ends.last_stable_offset;
        self.log_start_offset = ends.log_start_offset;
    }

    /// A part that has only its offsets.
    #[inline]
    pub fn without_records(Ends { high_watermark, last_stable_offset, log_start_offset }: Ends) -> Fetched {
        Fetched { high_watermark, last_stable_offset, log_start_offset, ..Fetched::failed(ErrorCode::None) }
    }

    /// Its offsets, unless it has failed or sends the consumer elsewhere.
    #[inline]
    pub fn ends(&self) -> Option<Ends> {
        let Fetched { high_watermark, last_stable_offset, log_start_offset, .. } = *self;
        let is_plain = self.error == ErrorCode::None && self.diverging.is_none() && self.preferred_replica.is_none();
        is_plain.then_some(Ends { high_watermark, last_stable_offset, log_start_offset })
    }

    /// Whether the partition has records, and a limit has kept all of them back.
    #[inline]
    pub fn is_withheld(&self) -> bool {
        self.limited && self.bytes == 0
    }
}

/// Which offset ListOffsets asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetQuery {
    /// The partition.
    pub partition: TopicPartition,
    /// A timestamp in milliseconds, or one of the protocol's negative markers.
    pub timestamp: i64,
    /// The client's idea of the leader epoch, -1 for none.
    pub current_leader_epoch: LeaderEpoch,
    /// Only records below the last stable offset count (`read_committed`).
    pub committed_only: bool,
}

/// The answer to an [`OffsetQuery`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetFound {
    /// The code, `None` for success.
    pub error: ErrorCode,
    /// The offset, -1 when nothing matches.
    pub offset: Offset,
    /// Its timestamp, -1 when none was looked up.
    pub timestamp: i64,
    /// Its leader epoch, -1 when unknown.
    pub leader_epoch: LeaderEpoch,
}

impl OffsetFound {
    /// A failed query.
    #[inline]
    pub fn failed(error: ErrorCode) -> OffsetFound {
        OffsetFound { error, offset: Offset::NONE, timestamp: -1, leader_epoch: LeaderEpoch::NONE }
    }
}

/// Which epoch OffsetForLeaderEpoch asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochQuery {
    /// The partition.
    pub partition: TopicPartition,
    /// The epoch whose end is wanted.
    pub leader_epoch: LeaderEpoch,
    /// The client's idea of the leader epoch, -1 for none.
    pub current_leader_epoch: LeaderEpoch,
}

/// The answer to an [`EpochQuery`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochFound {
    /// The code, `None` for success.
    pub error: ErrorCode,
    /// Largest epoch not above the asked one, -1 when unknown.
    pub leader_epoch: LeaderEpoch,
    /// Its end offset, -1 when unknown.
    pub end_offset: Offset,
}

impl EpochFound {
    /// The end that comes with the error for an epoch which is still being copied.
    pub const OPEN_END: Offset = Offset::MAX;
}

/// What became of a DeleteRecords part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordsDeleted {
    /// The code, `None` for success.
    pub error: ErrorCode,
    /// First offset of the log afterwards, -1 on error.
    pub low_watermark: Offset,
}

/// The size of a replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogSize {
    /// Bytes of its batches.
    pub bytes: u64,
    /// Offsets from its end to the partition's high watermark.
    pub offset_lag: i64,
    /// Index of its disk.
    pub disk: usize,
    /// Its copy on another disk while it moves, and about how many records that lacks.
    pub future: Option<(coreline_storage::disks::Arrival, i64)>,
}

/// The batches of a Produce request that belong to one other shard than its connection's.
#[derive(Debug)]
pub struct ClientProduce {
    pub(crate) options: ProduceOptions,
    pub(crate) sender: Sender,
    /// Where the request has spent its time so far.
    pub(crate) stamps: StageStamps,
    /// In request order.
    pub(crate) parts: List<ProducePart>,
    /// Dropped when the owner holds none of the records any more. Set only if request memory is short, because it costs a wake-up.
    pub(crate) records_held: Option<oneshot::Sender<()>>,
}

/// A request to the owner of partitions.
#[derive(Debug)]
pub enum PartitionRequest {
    /// Append batches that the broker writes itself.
    Produce {
        /// How long to wait.
        acks: Acks,
        /// Milliseconds to wait at most.
        timeout_ms: i32,
        /// Who asks.
        appender: Appender,
        /// What lets batches of a transaction in. A marker that is there already is answered without an error and without an offset.
        claim: Option<Arc<Claim>>,
        /// Where the request has spent its time so far.
        stamps: StageStamps,
        /// The batches; at most one per partition, in request order.
        parts: List<ProducePart>,
    },
    /// Append batches of a client's request.
    ClientProduce(ClientProduce),
    /// Read what is there.
    FetchRead {
        /// From where.
        parts: List<FetchPart>,
        /// Bytes of all parts together; the first batch is given even when it is larger.
        max_bytes: i32,
    },
    /// Read what is there and is granted.
    FetchGranted {
        /// From where.
        parts: List<(FetchPart, Grant)>,
        /// As for `FetchRead`.
        max_bytes: i32,
    },
    /// Wait until the offsets of a watch list are not the presumed ones, then read the partitions with news from memory; see `watch.rs`.
    FetchNews {
        /// Which list.
        list: Arc<ListId>,
        /// How it differs from that of the last call.
        changes: List<Change>,
        /// Shared with the caller.
        signal: Arc<Signal>,
        /// As for `FetchRead`.
        max_bytes: i32,
    },
    /// Look offsets up by time.
    ListOffsets(List<OffsetQuery>),
    /// Where epochs end.
    EpochEnd(List<EpochQuery>),
    /// Move log start offsets.
    DeleteRecords {
        /// Partition and first offset to keep, -1 for the high watermark.
        parts: List<(TopicPartition, Offset)>,
        /// Milliseconds to wait for followers at most.
        timeout_ms: i32,
    },
    /// The records that logs would lose by a change of settings.
    Losses(List<(TopicPartition, Question)>),
    /// Bytes of logs.
    LogSizes(List<TopicPartition>),
    /// Move logs to the disks with these indexes.
    MoveLogs(List<(TopicPartition, usize)>),
    /// The producers that logs remember.
    Producers(List<TopicPartition>),
    /// Append batches of an import.
    Import {
        /// The run that sends them.
        run: import::Run,
        /// What each partition gets.
        parts: List<import::Part>,
        /// Longest wait for disks and followers.
        timeout_ms: i32,
    },
}

/// The answer to a [`PartitionRequest`], variant by variant.
#[derive(Debug)]
pub enum PartitionReply {
    /// To `Produce`: what became of each batch, and where the time went.
    Produced(List<Produced>, StageStamps),
    /// To `FetchRead` and `FetchGranted`.
    Fetched(List<Fetched>),
    /// To `FetchNews`: indexes in the list, and what was read for each.
    News(List<usize>, List<Fetched>),
    /// To `ListOffsets`.
    Offsets(Vec<OffsetFound>),
    /// To `EpochEnd`.
    Epochs(Vec<EpochFound>),
    /// To `DeleteRecords`.
    Deleted(Vec<RecordsDeleted>),
    /// To `Losses`: `None` if this node cannot tell.
    Losses(Vec<Option<Forecast>>),
    /// To `LogSizes`: `None` for a partition that is not here or cannot be used.
    LogSizes(Vec<Option<LogSize>>),
    /// To `MoveLogs`.
    LogsMoving(Vec<ErrorCode>),
    /// To `Producers`.
    Producers(Vec<Result<Vec<ActiveProducer>, ErrorCode>>),
    /// To `Import`.
    Imported(Vec<Result<import::LogState, import::Refusal>>),
}
