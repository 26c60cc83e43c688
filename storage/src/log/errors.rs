//! Why a log refuses an append or a read.

use coreline_wire::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

use super::producer_state;
use crate::error::StorageError;

/// Why a batch was not appended. Nothing was written.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// Kafka's OUT_OF_ORDER_SEQUENCE_NUMBER (45).
    #[error("producer {producer_id}: out-of-order sequence number {found}, expected {expected}")]
    OutOfOrderSequence {
        /// The producer.
        producer_id: ProducerId,
        /// The sequence number that continues the last batch.
        expected: i32,
        /// Sequence of the batch.
        found: i32,
    },
    /// Kafka's INVALID_PRODUCER_EPOCH (47).
    #[error("producer {producer_id}: epoch {found} is older than the current epoch {current}")]
    InvalidProducerEpoch {
        /// The producer.
        producer_id: ProducerId,
        /// Newest epoch seen.
        current: ProducerEpoch,
        /// Epoch of the batch.
        found: ProducerEpoch,
    },
    /// A batch outside of any transaction while its producer has one open: INVALID_TXN_STATE (48).
    #[error("producer {0} has an open transaction, and the batch is not part of it")]
    InTransaction(ProducerId),
    /// The log cannot remember another producer until some have been idle for long enough: try again.
    #[error(
        "the partition has {} producers that may still repeat a batch: reuse producers instead of creating new ones",
        producer_state::PRODUCERS_MAX
    )]
    TooManyProducers,
    /// Larger than `max.message.bytes`: MESSAGE_TOO_LARGE (10).
    #[error("batch of {bytes} bytes exceeds max.message.bytes = {bytes_max}")]
    TooLarge {
        /// Size of the batch.
        bytes: usize,
        /// Limit.
        bytes_max: usize,
    },
    /// Larger than a segment or than the memory for new batches: RECORD_LIST_TOO_LARGE (18).
    #[error("batch of {bytes} bytes exceeds the limit of {bytes_max} bytes, the smaller of segment.bytes and tail.memory.bytes")]
    LargerThanSegment {
        /// Size of the batch.
        bytes: usize,
        /// Limit.
        bytes_max: usize,
    },
    /// A timestamp too far from the broker's clock, or a timestamp type that only the broker may set: INVALID_TIMESTAMP (32).
    #[error("timestamp {timestamp_ms} is outside the allowed range {min_ms}..={max_ms}")]
    InvalidTimestamp {
        /// The timestamp.
        timestamp_ms: i64,
        /// Smallest allowed.
        min_ms: i64,
        /// Largest allowed.
        max_ms: i64,
    },
    /// The base offset of a replica's batch is below the log end offset.
    #[error("batch has base offset {found}, expected {expected} or later")]
    OffsetMismatch {
        /// The log end offset.
        expected: Offset,
        /// Base offset of the batch.
        found: Offset,
    },
    /// The leader epoch is lower than that of the previous batch.
    #[error("leader epoch {found} is older than the current epoch {current}")]
    EpochBackwards {
        /// Epoch of the last batch.
        current: LeaderEpoch,
        /// Epoch of the new batch.
        found: LeaderEpoch,
    },
    /// The journal or the tail budget is full: await `Store::wait_space` and try again.
    #[error("no space in the journal or in memory")]
    Backpressure,
    /// The log was opened without reading its end, or is being truncated: await `Log::load` and try again.
    #[error("the end of the log is not loaded yet")]
    NotLoaded,
    /// Little space is left on the device: try again when some was freed.
    #[error("disk full: {free_bytes} bytes are free, appends are rejected until space is freed")]
    DiskFull {
        /// Free bytes.
        free_bytes: u64,
    },
    /// The batch would exceed the largest offset, or its offset delta is negative.
    #[error("offset {0} is too large for another batch")]
    OffsetOverflow(Offset),
    /// The disk or the journal has failed, or the log was closed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Why a read was refused.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// OFFSET_OUT_OF_RANGE (1).
    #[error("offset {offset} is outside the log's range {log_start}..={log_end}")]
    OffsetOutOfRange {
        /// Asked for.
        offset: Offset,
        /// First offset.
        log_start: Offset,
        /// Offset after the last.
        log_end: Offset,
    },
    /// The disk failed or its bytes are damaged.
    #[error(transparent)]
    Storage(#[from] StorageError),
}
