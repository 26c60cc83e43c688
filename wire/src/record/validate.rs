//! Deep validation: what can only be known by decompressing a batch and reading its records.
//!
//! Record count and consecutive offset deltas, keys where the topic is compacted, timestamps within the topic's bounds, the true max
//! timestamp. A batch that fails this would stop every consumer that meets it. One [`Unpacker`] serves every batch; nothing is allocated
//! per record. Callers: the produce path; who reads records takes [`records`].

use super::attributes::{Compression, TimestampType};
use super::batch::{BatchHeader, HEADER_BYTES, ValidBatch};
use super::compression::{self, CompressionError};
use super::glance::glance;
use super::iter::{Record, Records};
use super::scan::Scan;
use super::unpack::{Source, Unpacker};
use crate::decode::{DecodeError, DecodeErrorKind};
use crate::error_code::ErrorCode;

/// The most records at fault that one error lists.
pub const MAX_FAULTS: usize = 10_000;

/// The most bytes of a field that a [`Watcher`] sees.
pub const FRONT_BYTES: usize = 24;

/// A part of a record that has a length.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Field {
    /// The key, which comes first.
    Key,
    /// The value.
    Value,
    /// The name of a header.
    HeaderName,
    /// The value of the header that was named last.
    HeaderValue,
}

/// Sees how each field begins while a batch is validated. What it has seen means nothing if the validation fails.
pub trait Watcher {
    /// False spares the work of showing it fields.
    const WATCHES: bool = true;
    /// The next field: up to [`FRONT_BYTES`] of its first bytes, or `None` for null.
    fn field(&mut self, field: Field, front: Option<&[u8]>);
    /// The record with this number has no more fields.
    fn record_ends(&mut self, index: i32);
}

/// Nobody watches.
impl Watcher for () {
    const WATCHES: bool = false;

    #[inline(always)]
    fn field(&mut self, _: Field, _: Option<&[u8]>) {}

    #[inline(always)]
    fn record_ends(&mut self, _: i32) {}
}

/// What the topic demands of records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordRules {
    /// The most bytes the records may take once decompressed.
    pub unpacked_bytes_max: usize,
    /// True when the records' offsets have to be 0, 1, 2, ...
    pub offsets_in_order: bool,
    /// True when every record needs a key: compacted topics.
    pub keys_required: bool,
    /// Bounds on `CreateTime`; `None` when the topic uses `LogAppendTime`, which overwrites whatever came.
    pub timestamps: Option<TimestampBounds>,
}

/// How far a record's timestamp may lie from now, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimestampBounds {
    /// Now, milliseconds since 1970.
    pub now_ms: i64,
    /// `message.timestamp.before.max.ms`; `i64::MAX` for no bound.
    pub before_max_ms: i64,
    /// `message.timestamp.after.max.ms`; `i64::MAX` for no bound (KIP-1030: one hour by default).
    pub after_max_ms: i64,
}

impl TimestampBounds {
    /// The first and the last timestamp that a record may carry.
    #[inline]
    pub fn range(&self) -> (i64, i64) {
        (self.now_ms.saturating_sub(self.before_max_ms), self.now_ms.saturating_add(self.after_max_ms))
    }

    /// True when a record may carry this timestamp. -1, "no timestamp", always may.
    #[inline]
    pub fn allow(&self, timestamp_ms: i64) -> bool {
        let (first, last) = self.range();
        timestamp_ms == -1 || (first..=last).contains(&timestamp_ms)
    }
}

/// What the records turned out to hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordSummary {
    /// Largest timestamp of all records. When it differs from the header's, the header is to be patched before the append.
    pub max_timestamp: i64,
}

/// What is wrong with the records of a batch.
#[derive(Debug, thiserror::Error)]
pub enum RecordsError {
    /// The payload could not be decompressed.
    #[error(transparent)]
    Compression(#[from] CompressionError),
    /// A record is malformed.
    #[error("record {index}: {error}")]
    Malformed {
        /// Number of the record within the batch.
        index: i32,
        /// What was wrong, at which byte of the decompressed payload.
        error: DecodeError,
    },
    /// Offset deltas are not 0, 1, 2, ...
    #[error("record {index} has offset delta {offset_delta}")]
    OffsetDelta {
        /// Number of the record within the batch.
        index: i32,
        /// As it stands in the record.
        offset_delta: i32,
    },
    /// Records that the topic does not take, at most [`MAX_FAULTS`] of them: their numbers, and why.
    #[error("{} records that the topic does not take", .0.len())]
    Refused(Vec<(i32, Fault)>),
    /// A compressed record is longer than the topic allows.
    #[error("record {index} unpacks to {length} bytes, more than max.decompressed.message.bytes")]
    TooLong {
        /// Number of the record within the batch.
        index: i32,
        /// Its length.
        length: i32,
    },
}

/// Why a topic does not take a record; of several reasons the first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// It has no key, and the topic is compacted.
    MissingKey,
    /// Its timestamp is out of bounds.
    Timestamp(i64),
    /// It is marked with the broker's time, which the topic takes from the broker alone.
    TimestampType,
}

impl RecordsError {
    /// The Kafka error code that the producer gets. None of them is retriable: the checksum held, so the same bytes would come again.
    pub fn error_code(&self) -> ErrorCode {
        match self {
            RecordsError::Compression(error) => error.error_code(),
            // One timestamp decides, whatever else is wrong.
            RecordsError::Refused(faults) if faults.iter().any(|(_, fault)| *fault != Fault::MissingKey) => ErrorCode::InvalidTimestamp,
            RecordsError::Malformed { .. } | RecordsError::OffsetDelta { .. } | RecordsError::Refused(_) | RecordsError::TooLong { .. } => {
                ErrorCode::InvalidRecord
            }
        }
    }
}

/// The records of a batch, decompressed into `scratch` if need be, at most `limit` bytes of them. `batch` is the whole batch; its header
/// must have been parsed from it.
pub fn records<'a>(header: &BatchHeader, batch: &'a [u8], limit: usize, scratch: &'a mut Vec<u8>) -> Result<Records<'a>, RecordsError> {
    let payload = &batch[HEADER_BYTES..];
    let malformed = |error| RecordsError::Malformed { index: 0, error };
    match header.compression() {
        Some(Compression::None) => Records::new(payload, header.record_count).map_err(malformed),
        Some(codec) => {
            scratch.clear();
            compression::decompress(codec, payload, limit, scratch)?;
            Records::new(scratch, header.record_count).map_err(malformed)
        }
        None => Err(malformed(DecodeError { at: 0, kind: DecodeErrorKind::BadLength(header.attributes.0 as i64) })),
    }
}

/// Looks at every record of a batch and holds it against the rules. A compressed one is unpacked on the way, and what comes out not kept.
pub fn validate(batch: &ValidBatch, rules: &RecordRules, unpacker: &mut Unpacker) -> Result<RecordSummary, RecordsError> {
    validate_within(batch, rules, i32::MAX, unpacker)
}

/// The same with a limit for the length of each compressed record.
pub fn validate_within(
    batch: &ValidBatch,
    rules: &RecordRules,
    longest: i32,
    unpacker: &mut Unpacker,
) -> Result<RecordSummary, RecordsError> {
    validate_watched(batch, rules, longest, unpacker, &mut ())
}

/// The summary of a batch that is not compressed and keeps all rules, as nearly all do. `None` is no verdict.
#[inline]
pub fn at_a_glance(batch: &ValidBatch, rules: &RecordRules) -> Option<RecordSummary> {
    let header = batch.header();
    if header.compression().unwrap_or_default() == Compression::None { glance(header, rules, batch.payload()) } else { None }
}

/// The same as [`validate_within`] with a watcher.
pub fn validate_watched<W: Watcher>(
    batch: &ValidBatch,
    rules: &RecordRules,
    longest: i32,
    unpacker: &mut Unpacker,
    watcher: &mut W,
) -> Result<RecordSummary, RecordsError> {
    let header = batch.header();
    let codec = header.compression().unwrap_or_default();
    if codec == Compression::None {
        if !W::WATCHES
            && let Some(summary) = glance(header, rules, batch.payload())
        {
            return Ok(summary);
        }
        return look(header, rules, i32::MAX, &mut batch.payload(), watcher);
    }
    let mut pieces = unpacker.open(codec, batch.payload(), rules.unpacked_bytes_max)?;
    // Where a stream could not be read on, what is missing of the records is its fault.
    look(header, rules, longest, &mut pieces, watcher).map_err(|error| pieces.into_error().map_or(error, RecordsError::Compression))
}

/// Looks at the records of a payload.
pub(super) fn look(
    header: &BatchHeader,
    rules: &RecordRules,
    longest: i32,
    source: &mut impl Source,
    watcher: &mut impl Watcher,
) -> Result<RecordSummary, RecordsError> {
    let mut scan = Scan::new(source);
    let mut summary = RecordSummary { max_timestamp: i64::MIN };
    let mut faults = Vec::new();
    for index in 0..header.record_count {
        let Some(record) = scan.record(watcher) else { return Err(RecordsError::Malformed { index, error: scan.error() }) };
        if record.length > longest {
            return Err(RecordsError::TooLong { index, length: record.length });
        }
        if rules.offsets_in_order && record.offset_delta != index {
            return Err(RecordsError::OffsetDelta { index, offset_delta: record.offset_delta });
        }
        watcher.record_ends(index);
        let timestamp = header.base_timestamp.wrapping_add(record.timestamp_delta);
        summary.max_timestamp = summary.max_timestamp.max(timestamp);
        let fault = if rules.keys_required && !record.has_key {
            Some(Fault::MissingKey)
        } else {
            rules.timestamps.filter(|bounds| !bounds.allow(timestamp)).map(|_| Fault::Timestamp(timestamp))
        };
        faults.extend(fault.filter(|_| faults.len() < MAX_FAULTS).map(|fault| (index, fault)));
    }
    if scan.end().is_none() {
        return Err(RecordsError::Malformed { index: header.record_count, error: scan.error() });
    }
    if faults.is_empty() { Ok(summary) } else { Err(RecordsError::Refused(faults)) }
}

/// The timestamp of a record in milliseconds since 1970, as consumers see it.
pub fn timestamp_of(header: &BatchHeader, record: &Record<'_>) -> i64 {
    match header.attributes.timestamp_type() {
        TimestampType::LogAppendTime => header.max_timestamp,
        TimestampType::CreateTime => header.base_timestamp.wrapping_add(record.timestamp_delta),
    }
}
