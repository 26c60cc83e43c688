//! Turns fetched batches into those of the new partition. Pure.
//!
//! A moved batch loses its producer. That producer has other sequence numbers in the new partition, and its next batch there could be taken
//! for a duplicate. So committed records become plain ones, and aborted records and markers leave a gap.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::error::Error;
use std::ops::Range;

use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::{BatchBuilder, BatchError, BatchHeader, Batches, Origin, RawBatch, ValidBatch, retain, validate};
use kafka_protocol::messages::fetch_response::PartitionData;

/// Most bytes of a batch that has to be decompressed, for its keys or because the log starts inside it.
const UNPACKED_BYTES_MAX: usize = 128 << 20;

/// A batch of an old partition.
pub(super) struct Fetched {
    pub(super) batch: ValidBatch,
    /// It has records that a reader of committed records gets.
    pub(super) is_visible: bool,
}

/// The whole batches of a fetch of committed records that have offsets in `range`.
pub(super) fn of_response(data: PartitionData, range: &Range<i64>) -> Result<Vec<Fetched>, BatchError> {
    let mut aborted = data.aborted_transactions.unwrap_or_default();
    aborted.sort_by_key(|transaction| Reverse(transaction.first_offset));
    let (mut aborting, mut all) = (BTreeSet::new(), Vec::new());
    for batch in Batches::new(data.records.unwrap_or_default()).filter(|batch| !matches!(batch, Err(BatchError::Truncated { .. }))) {
        let batch = batch?.1.validate(Origin::Log)?;
        let header = *batch.header();
        while let Some(begun) = aborted.pop_if(|transaction| transaction.first_offset <= header.last_offset()) {
            aborting.insert(*begun.producer_id);
        }
        if EndTransactionMarker::of_batch(&header, batch.bytes()).is_some_and(|marker| !marker.committed) {
            aborting.remove(&header.producer_id);
        }
        let is_aborted = header.attributes.is_transactional() && aborting.contains(&header.producer_id);
        if header.next_offset() > range.start && header.base_offset < range.end {
            all.push(Fetched { batch, is_visible: header.record_count > 0 && !header.attributes.is_control() && !is_aborted });
        }
    }
    Ok(all)
}

/// Calls `take` with the key of each record in `range` that has one.
pub(super) fn for_each_key(
    batch: &ValidBatch,
    range: &Range<i64>,
    scratch: &mut Vec<u8>,
    mut take: impl FnMut(&[u8]),
) -> Result<(), Box<dyn Error>> {
    let header = batch.header();
    for record in validate::records(header, batch.bytes(), UNPACKED_BYTES_MAX, scratch)? {
        let record = record?;
        let offset = header.base_offset.saturating_add(record.offset_delta.into());
        if let Some(key) = record.key.filter(|_| range.contains(&offset)) {
            take(key);
        }
    }
    Ok(())
}

/// Appends the records of a batch from offset `from` on, at their new offsets.
pub(super) fn write_moved(batch: &ValidBatch, from: i64, shift: i64, epoch: i32, out: &mut Vec<u8>) -> Result<(), Box<dyn Error>> {
    let old = batch.header();
    if old.base_offset < from {
        return without_deleted(batch, from)?.map_or(Ok(()), |rest| write_moved(&rest, from, shift, epoch, out));
    }
    let header = BatchHeader {
        base_offset: old.base_offset + shift,
        partition_leader_epoch: epoch,
        attributes: old.attributes.with_transactional(false),
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        ..*old
    };
    retain::with_header(&header, batch.payload(), out);
    Ok(())
}

/// A batch that begins at the log start. `None` if no record is left.
fn without_deleted(batch: &ValidBatch, start: i64) -> Result<Option<ValidBatch>, Box<dyn Error>> {
    let (header, mut scratch) = (batch.header(), Vec::new());
    let (deleted, codec) = (i32::try_from(start - header.base_offset)?, header.compression().ok_or("its codec is unknown")?);
    let mut rest = BatchBuilder::new().base_offset(start).compression(codec, None).timestamp_type(header.attributes.timestamp_type());
    let mut last = deleted - 1;
    for record in validate::records(header, batch.bytes(), UNPACKED_BYTES_MAX, &mut scratch)? {
        let record = record?;
        if record.offset_delta >= deleted {
            if std::mem::replace(&mut last, record.offset_delta) >= record.offset_delta {
                return Err("the offsets of its records do not rise".into());
            }
            rest.push_record_at(record.offset_delta - deleted, validate::timestamp_of(header, &record), &record);
        }
    }
    Ok(if rest.record_count() == 0 { None } else { Some(RawBatch::new(rest.build()?).validate(Origin::Log)?) })
}
