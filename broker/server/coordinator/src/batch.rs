//! Encodes and decodes the record batches of a coordinator's topic, with any compression codec.

use bytes::Bytes;
use coreline_metadata::claim::Claim;
use coreline_wire::ids::ProducerId;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::compression::CompressionError;
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::validate::{self, RecordsError};
use coreline_wire::record::{BatchBuilder, BatchError, Batches, Compression, Origin};

use super::machine::{Encoded, LogRecord, Machine, Transactional};

/// Number of records that the machine cannot use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Skipped {
    /// Records of other kinds.
    pub(super) unknown: usize,
    /// Records that cannot be decoded.
    pub(super) malformed: usize,
}

/// What the log holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Logged<T> {
    Record(T),
    Of(ProducerId, Transactional<T>),
}

impl<T> Logged<T> {
    /// Gives it to the machine whose partition is being loaded.
    pub(super) fn replay(&self, machine: &mut impl Machine<Record = T>, partition: i32) {
        match self {
            Logged::Record(record) => machine.replay(partition, record),
            Logged::Of(producer, part) => machine.replay_transactional(partition, *producer, part),
        }
    }
}

/// Why a batch of the log cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("{0}")]
    Batch(#[from] BatchError),
    #[error("{0}")]
    Records(#[from] RecordsError),
    #[error("{0}")]
    Record(#[from] coreline_wire::decode::DecodeError),
}

/// Largest size of a decompressed batch. The largest batch that a log accepts is far below.
const DECOMPRESSED_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Upper bound of the bytes that a record takes in a batch.
pub(super) fn size_bytes(record: &Encoded) -> usize {
    const FRAMING_BYTES_MAX: usize = 32;
    record.0.len() + record.1.as_ref().map_or(0, Bytes::len) + FRAMING_BYTES_MAX
}

/// Encodes one batch (magic 2, base offset 0) with the wall clock as its timestamp. `records` must not be empty, except for a marker.
pub(super) fn encode(records: &[Encoded], claim: Option<&Claim>, codec: Compression, wall_ms: i64) -> Result<Bytes, CompressionError> {
    let size: usize = HEADER_BYTES + records.iter().map(size_bytes).sum::<usize>();
    let mut batch = BatchBuilder::new().capacity(size).compression(codec, None);
    match claim {
        Some(Claim::Marker(marker)) => return Ok(marker.batch(wall_ms)),
        Some(Claim::Offsets(producer, _)) => batch = batch.producer(producer.id.get(), producer.epoch.get(), -1).transactional(),
        Some(Claim::Client { .. }) | None => {}
    }
    for (key, value) in records {
        batch.push(wall_ms, Some(key), value.as_deref(), &[]);
    }
    batch.build()
}

/// Decodes whole batches of the log and appends their records to `records`. Skips and counts a record that cannot be decoded, so that it
/// does not prevent a whole partition from loading. After an error, `records` has everything before it.
pub(super) fn decode<T: LogRecord>(batches: &Bytes, records: &mut Vec<Logged<T>>, skipped: &mut Skipped) -> Result<(), ReadError> {
    for batch in Batches::new(batches.clone()) {
        let (_, raw) = batch?;
        let batch = raw.validate(Origin::Log)?;
        let header = batch.header();
        let producer = ProducerId::new(header.producer_id);
        if header.attributes.is_control() {
            let marker = EndTransactionMarker::of_batch(header, batch.bytes());
            records.extend(marker.map(|marker| Logged::Of(producer, Transactional::End { committed: marker.committed })));
            continue;
        }
        for record in validate::records(header, batch.bytes(), DECOMPRESSED_BYTES_MAX, &mut Vec::new())? {
            let record = record?;
            match record.key.map(|key| T::decode(key, record.value)) {
                Some(Ok(Some(record))) if header.attributes.is_transactional() => {
                    records.push(Logged::Of(producer, Transactional::Record(record)))
                }
                Some(Ok(Some(record))) => records.push(Logged::Record(record)),
                Some(Ok(None)) => skipped.unknown += 1,
                Some(Err(_)) | None => skipped.malformed += 1,
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use coreline_metadata::claim::{Cause, Marker, Moment, Permit, Producer};

    use super::*;
    use crate::group::record::Record;

    fn record(group: &str) -> Record {
        Record::Group { group: group.into(), value: None }
    }

    #[test]
    fn several_batches_in_a_row_and_compressed_ones_are_read() {
        let (key, _) = record("zipped").encode().expect("encodes");
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
            let plain =
                encode(&[record("a").encode().expect("encodes"), record("b").encode().expect("encodes")], None, Compression::None, 7)
                    .expect("builds");
            let mut zipped = BatchBuilder::new().compression(codec, None);
            zipped.push(7, Some(&key), None, &[]);
            let both = [plain, zipped.build().expect("builds")].concat();
            let mut skipped = Skipped::default();
            let mut records = Vec::new();
            decode(&Bytes::from(both), &mut records, &mut skipped).expect("reads");
            assert_eq!(records, [record("a"), record("b"), record("zipped")].map(Logged::Record), "{codec:?}");
            assert_eq!(skipped, Skipped::default());
        }
    }

    #[test]
    fn what_a_transaction_wrote_comes_with_its_producer() {
        let producer = Producer { id: ProducerId::new(7), epoch: 3.into() };
        let permit = Permit { moment: Moment::default(), leader_epoch: 0.into() };
        let marker = Marker { producer, committed: true, coordinator_epoch: 1, raises_epoch: false, cause: Cause::Operator };
        let offsets = encode(&[record("g").encode().expect("encodes")], Some(&Claim::Offsets(producer, permit)), Compression::None, 7);
        let both = [offsets, encode(&[], Some(&Claim::Marker(marker)), Compression::None, 7)].map(|batch| batch.expect("builds")).concat();
        let mut records = Vec::new();
        decode(&both.into(), &mut records, &mut Skipped::default()).expect("reads");
        let parts = [Transactional::Record(record("g")), Transactional::End { committed: true }];
        assert_eq!(records, parts.map(|part| Logged::Of(producer.id, part)));
    }

    #[test]
    fn damage_is_an_error() {
        let batch = encode(&[record("g").encode().expect("encodes")], None, Compression::None, 7).expect("builds");
        for at in 0..batch.len() {
            let mut damaged = batch.to_vec();
            damaged[at] ^= 0x40;
            // Only the base offset and the leader epoch lie outside the checksum.
            let harmless = at < 8 || (12..16).contains(&at);
            let is_ok = |bytes: Bytes| decode::<Record>(&bytes, &mut Vec::new(), &mut Skipped::default()).is_ok();
            assert_eq!(is_ok(Bytes::from(damaged)), harmless, "byte {at}");
            assert!(at == 0 || !is_ok(batch.slice(..at)), "cut at {at}");
        }
    }
}
