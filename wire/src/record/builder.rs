//! Builds record batches: for coordinator records, transaction markers, tests and the bench client.
//!
//! Records are written behind a header-sized gap in one buffer; an uncompressed batch is therefore built without copying.

use bytes::Bytes;

use super::attributes::{Compression, TimestampType};
use super::batch::{BatchHeader, HEADER_BYTES};
use super::compression::{self, CompressionError};
use super::iter::Record;
use crate::encode::Sink;
use crate::varint;

/// A header of a record to be written: name and value.
pub type HeaderPair<'a> = (&'a str, Option<&'a [u8]>);

/// A batch under construction.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    buf: Vec<u8>,
    header: BatchHeader,
    level: Option<i32>,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl BatchBuilder {
    /// An empty batch: not compressed, no producer, base offset 0, leader epoch -1, `CreateTime`.
    pub fn new() -> BatchBuilder {
        BatchBuilder { buf: vec![0; HEADER_BYTES], header: BatchHeader::EMPTY, level: None }
    }

    /// Reserves room for this many bytes of records.
    pub fn capacity(mut self, bytes: usize) -> Self {
        self.buf.reserve(bytes);
        self
    }

    /// Compresses the records with this codec when the batch is built; `None` is the codec's default level.
    pub fn compression(mut self, codec: Compression, level: Option<i32>) -> Self {
        self.header.attributes = self.header.attributes.with_compression(codec);
        self.level = level;
        self
    }

    /// Names the idempotent producer and the sequence number of the first record.
    pub fn producer(mut self, id: i64, epoch: i16, base_sequence: i32) -> Self {
        self.header.producer_id = id;
        self.header.producer_epoch = epoch;
        self.header.base_sequence = base_sequence;
        self
    }

    /// Marks the batch as part of a transaction.
    pub fn transactional(mut self) -> Self {
        self.header.attributes = self.header.attributes.with_transactional(true);
        self
    }

    /// Marks the batch as holding control records.
    pub fn control(mut self) -> Self {
        self.header.attributes = self.header.attributes.with_control(true);
        self
    }

    /// Sets the timestamp type.
    pub fn timestamp_type(mut self, timestamp_type: TimestampType) -> Self {
        self.header.attributes = self.header.attributes.with_timestamp_type(timestamp_type);
        self
    }

    /// Sets the offset of the first record.
    pub fn base_offset(mut self, base_offset: i64) -> Self {
        self.header.base_offset = base_offset;
        self
    }

    /// Sets the partition leader epoch.
    pub fn leader_epoch(mut self, leader_epoch: i32) -> Self {
        self.header.partition_leader_epoch = leader_epoch;
        self
    }

    /// Appends a record with the next offset. `timestamp_ms` counts from 1970. A batch holds at most `i32::MAX` records and bytes, which is
    /// for the caller to keep.
    pub fn push(&mut self, timestamp_ms: i64, key: Option<&[u8]>, value: Option<&[u8]>, headers: &[HeaderPair<'_>]) {
        self.push_at(self.header.last_offset_delta + 1, timestamp_ms, key, value, headers);
    }

    /// Appends a record at a given offset delta, above all before it: compaction leaves gaps.
    pub fn push_at(&mut self, offset_delta: i32, timestamp_ms: i64, key: Option<&[u8]>, value: Option<&[u8]>, headers: &[HeaderPair<'_>]) {
        self.push_named(offset_delta, timestamp_ms, key, value, headers.iter().map(|(name, value)| (name.as_bytes(), *value)));
    }

    /// Appends a record of another batch as it is, with the next offset.
    pub fn push_record(&mut self, timestamp_ms: i64, record: &Record<'_>) {
        self.push_record_at(self.header.last_offset_delta + 1, timestamp_ms, record);
    }

    /// The same at a given offset delta, above all before it.
    pub fn push_record_at(&mut self, offset_delta: i32, timestamp_ms: i64, record: &Record<'_>) {
        let headers = record.headers.iter().map(|header| (header.key, header.value));
        self.push_named(offset_delta, timestamp_ms, record.key, record.value, headers);
    }

    fn push_named<'h>(
        &mut self,
        offset_delta: i32,
        timestamp_ms: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl Iterator<Item = (&'h [u8], Option<&'h [u8]>)> + Clone,
    ) {
        assert!(offset_delta > self.header.last_offset_delta, "offset delta {offset_delta} after {}", self.header.last_offset_delta);
        if self.header.record_count == 0 {
            self.header.base_timestamp = timestamp_ms;
            self.header.max_timestamp = timestamp_ms;
        }
        self.header.max_timestamp = self.header.max_timestamp.max(timestamp_ms);
        let timestamp_delta = timestamp_ms.wrapping_sub(self.header.base_timestamp);
        let body = 1
            + varint::len_u64(varint::unzigzag_i64(timestamp_delta))
            + varint_len(offset_delta)
            + nullable_len(key)
            + nullable_len(value)
            + varint_len(headers.clone().count() as i32)
            + headers.clone().map(|(name, value)| nullable_len(Some(name)) + nullable_len(value)).sum::<usize>();
        let w = &mut self.buf;
        w.reserve(body + 5);
        w.varint(body as i32);
        let start = w.len();
        w.i8(0);
        w.varlong(timestamp_delta);
        w.varint(offset_delta);
        put_nullable(w, key);
        put_nullable(w, value);
        w.varint(headers.clone().count() as i32);
        for (name, value) in headers {
            put_nullable(w, Some(name));
            put_nullable(w, value);
        }
        debug_assert_eq!(w.len() - start, body, "both passes agree");
        self.header.record_count += 1;
        self.header.last_offset_delta = offset_delta;
    }

    /// Number of records so far.
    pub fn record_count(&self) -> i32 {
        self.header.record_count
    }

    /// Size of the batch so far in bytes, before compression.
    pub fn size_bytes(&self) -> usize {
        self.buf.len()
    }

    /// Builds the batch. It must hold a record: the protocol knows empty batches only as a trace of compaction.
    pub fn build(self) -> Result<Bytes, CompressionError> {
        assert!(self.header.record_count > 0, "a batch holds at least one record");
        let mut batch = match self.header.compression().unwrap_or_default() {
            Compression::None => self.buf,
            codec => {
                let mut out = vec![0; HEADER_BYTES];
                compression::compress(codec, self.level, &self.buf[HEADER_BYTES..], &mut out)?;
                out
            }
        };
        self.header.seal(&mut batch);
        Ok(Bytes::from(batch))
    }
}

fn varint_len(value: i32) -> usize {
    varint::len_u32(varint::unzigzag_i32(value))
}

fn nullable_len(bytes: Option<&[u8]>) -> usize {
    match bytes {
        Some(bytes) => varint_len(bytes.len() as i32) + bytes.len(),
        None => varint_len(-1),
    }
}

fn put_nullable(w: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        Some(bytes) => {
            w.varint(bytes.len() as i32);
            w.put(bytes);
        }
        None => w.varint(-1),
    }
}
