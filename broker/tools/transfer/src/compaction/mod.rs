//! Judges whether compaction explains how a log and its copy differ. Pure.
//!
//! Compaction removes records and changes none. [`align`] holds two batches to that rule, and says which records only one side has.
//! Such a record is harmless if its key ends with the same committed value on both sides. How that is shown depends on the copy:
//!
//! | file | for a copy that | reads it |
//! |---|---|---|
//! | `comparison` | is never compacted, such as a backup | once, because each of its gaps is a gap of the source |
//! | `last_values` | is a topic, which its own cluster compacts | again, because either side may lack a tombstone whose value both have |

pub(crate) mod comparison;
pub(crate) mod last_values;

use std::hash::{DefaultHasher, Hasher};

use bytes::Bytes;
use coreline_wire::record::iter::Record;
use coreline_wire::record::{BatchHeader, validate};

/// The indexes of the two sides in every pair.
pub(crate) const SOURCE: usize = 0;
pub(crate) const COPY: usize = 1;
/// A batch that unpacks to more counts as unreadable.
const UNPACKED_BYTES_MAX: usize = 128 << 20;

#[derive(Clone, Debug)]
pub(crate) struct Batch {
    pub(crate) header: BatchHeader,
    pub(crate) bytes: Bytes,
}

/// A record that at least one side has.
#[derive(Clone, Copy, Debug)]
struct Aligned {
    offset: i64,
    /// The [`fingerprint`] of its key.
    key: Option<u128>,
    is_tombstone: bool,
    /// [`SOURCE`] or [`COPY`]; `None` if both have it.
    only_on: Option<usize>,
}

/// The records of the batches that the two sides have at one offset, in order. The error completes "the batch at offset N".
fn align(pair: [Option<&Batch>; 2]) -> Result<Vec<Aligned>, String> {
    let pair = pair.map(with_records);
    let Some(either) = pair[SOURCE].or(pair[COPY]) else { return Ok(Vec::new()) };
    let headers = pair.map(|batch| &batch.unwrap_or(either).header);
    if !is_same(headers[SOURCE], headers[COPY]) {
        return Err("differs".into());
    }
    let (mut source_scratch, mut copy_scratch) = (Vec::new(), Vec::new());
    let mut sides =
        [records(pair[SOURCE], &mut source_scratch)?, records(pair[COPY], &mut copy_scratch)?].map(|all| all.into_iter().peekable());
    let is_equal = |theirs: &Record<'_>, ours: &Record<'_>| {
        let is_same_time = validate::timestamp_of(headers[SOURCE], theirs) == validate::timestamp_of(headers[COPY], ours);
        theirs.key == ours.key && theirs.value == ours.value && is_same_time && theirs.headers.iter().eq(ours.headers.iter())
    };
    let mut aligned = Vec::new();
    while let Some(delta) = sides.iter_mut().filter_map(|side| Some(side.peek()?.offset_delta)).min() {
        let (record, only_on) = match sides.each_mut().map(|side| side.next_if(|record| record.offset_delta == delta)) {
            [Some(theirs), Some(ours)] if is_equal(&theirs, &ours) => (ours, None),
            [Some(theirs), None] => (theirs, Some(SOURCE)),
            [None, Some(ours)] => (ours, Some(COPY)),
            _ => return Err("differs".into()),
        };
        let offset = either.header.base_offset.saturating_add(delta.into());
        aligned.push(Aligned { offset, key: record.key.map(fingerprint), is_tombstone: record.value.is_none(), only_on });
    }
    Ok(aligned)
}

/// A batch without records only fills a gap, or keeps a producer's sequence number.
fn with_records(batch: Option<&Batch>) -> Option<&Batch> {
    batch.filter(|batch| batch.header.record_count > 0)
}

fn records<'a>(batch: Option<&'a Batch>, scratch: &'a mut Vec<u8>) -> Result<Vec<Record<'a>>, String> {
    let Some(Batch { header, bytes }) = batch else { return Ok(Vec::new()) };
    let records = validate::records(header, bytes, UNPACKED_BYTES_MAX, scratch).map_err(|error| format!("cannot be read: {error}"))?;
    records.collect::<Result<_, _>>().map_err(|error| format!("cannot be read: {error}"))
}

/// Whether these are one batch, of which a compaction may have rewritten either.
pub(crate) fn is_same(a: &BatchHeader, b: &BatchHeader) -> bool {
    let origin = |of: &BatchHeader| (of.base_offset, of.last_offset_delta, of.partition_leader_epoch, of.producer_id, of.base_sequence);
    let is_rewritten = |of: &BatchHeader| of.record_count <= of.last_offset_delta || of.attributes.has_delete_horizon();
    origin(a) == origin(b) && (a.crc == b.crc || is_rewritten(a) || is_rewritten(b))
}

/// Stands for a key. With 128 bits, no two keys of any topic are taken for the same.
pub(crate) fn fingerprint(key: &[u8]) -> u128 {
    let half = |salt: u8| {
        let mut hasher = DefaultHasher::new();
        hasher.write_u8(salt);
        hasher.write(key);
        u128::from(hasher.finish())
    };
    (half(0) << 64) | half(1)
}
