//! `Template`: a record batch built once; sending it again patches headers and checksum in place, so that a record costs four stores.
//!
//! Where all records have the same sizes, the batch of the first `n` records is a prefix of the full one. With a pool of values each batch
//! is written anew into the same buffer, which costs a copy of each value.

use std::sync::Arc;

use coreline_wire::encode::Sink;
use coreline_wire::record::Compression;
use coreline_wire::record::batch::{self, HEADER_BYTES, LOG_OVERHEAD_BYTES};
use coreline_wire::record::{Attributes, BatchHeader, compression};
use coreline_wire::varint;

use crate::load::payload::{STAMP_BYTES, Stamp};
use crate::scenario::Producers;
use crate::scenario::value_pool::{FillerBytes, ValuePool};

/// Space before the batch for the head of the request.
pub(crate) const HEAD_ROOM: usize = 512;
/// Space after the batch for the end of the request.
const TAIL_ROOM: usize = 3;

/// When the records of a batch were due.
#[derive(Clone, Debug, Default)]
pub struct Intended {
    /// Of every record, when `each` is empty.
    pub same: u64,
    /// Of each record in order.
    pub each: Vec<u64>,
}

/// The variable data of a batch.
#[derive(Debug)]
pub struct Fill<'a> {
    /// Records, 1 to the template's most.
    pub records: usize,
    /// Run id.
    pub run: u32,
    /// Producer and partition.
    pub strand: u32,
    /// Number of the first record in its strand.
    pub first_sequence: u64,
    /// When they were due.
    pub intended: &'a Intended,
    /// The current time, for service times.
    pub sent_ns: u64,
    /// The records' timestamp, milliseconds since 1970.
    pub timestamp_ms: i64,
    /// Producer id, epoch and sequence number of the first record; -1 each for none.
    pub producer: (i64, i16, i32),
    /// Keys to use in turn by sequence number; empty without keys.
    pub keys: &'a [u8],
    /// For each record the number of its key in `keys`; empty to use them in turn.
    pub chosen_keys: &'a [u32],
}

impl Fill<'_> {
    /// The key of a record of the batch; empty if there are no keys.
    #[inline]
    fn key(&self, record: usize, key_bytes: usize) -> &[u8] {
        if self.keys.is_empty() {
            return &[];
        }
        let in_turn = || ((self.first_sequence + record as u64) % (self.keys.len() / key_bytes) as u64) as usize;
        let number = self.chosen_keys.get(record).map_or_else(in_turn, |number| *number as usize);
        &self.keys[number * key_bytes..][..key_bytes]
    }

    #[inline]
    fn stamp(&self, record: usize) -> Stamp {
        Stamp {
            run: self.run,
            strand: self.strand,
            sequence: self.first_sequence + record as u64,
            intended_ns: self.intended.each.get(record).copied().unwrap_or(self.intended.same),
            sent_ns: self.sent_ns,
        }
    }
}

/// The size of a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) records: u64,
    /// Of the whole batch before compression; 0 while it has no record.
    pub(super) bytes: usize,
    /// Of its keys and values.
    pub(super) payload_bytes: u64,
    /// The next record would not fit.
    pub(super) is_full: bool,
}

/// The batch and the positions of its values.
#[derive(Debug)]
pub struct Template {
    /// Room for the request's head, then the batch.
    buf: Vec<u8>,
    /// Position of each record's value in the batch.
    values: Vec<u32>,
    /// End position of each record in the batch.
    ends: Vec<u32>,
    /// End of the batch that was filled last.
    end: usize,
    key_bytes: usize,
    value_bytes: usize,
    batch_bytes_max: usize,
    pool: Option<Arc<ValuePool>>,
    is_transactional: bool,
    codec: Compression,
    packed: Vec<u8>,
}

impl Template {
    /// Builds a batch with as many records as fit into `batch_bytes`, at least one.
    pub fn new(p: &Producers) -> Template {
        let (value, key) = (p.value_bytes as usize, p.key_bytes as usize);
        let mut t = Template {
            buf: vec![0; HEAD_ROOM + HEADER_BYTES],
            values: Vec::new(),
            ends: Vec::new(),
            end: 0,
            key_bytes: key,
            value_bytes: value,
            batch_bytes_max: p.batch_bytes as usize,
            pool: p.pool.clone(),
            is_transactional: p.transactions.is_some(),
            codec: p.compression,
            packed: Vec::new(),
        };
        let mut filler = FillerBytes::new(p.filler);
        loop {
            let index = t.values.len() as i32;
            let size = t.buf.len() - HEAD_ROOM + record_bytes(index, key, value);
            if index > 0 && size > p.batch_bytes as usize {
                t.buf.resize(t.buf.len() + TAIL_ROOM, 0);
                return t;
            }
            let w = &mut t.buf;
            put_front(w, index, key, value);
            t.values.push((w.len() - HEAD_ROOM) as u32);
            w.resize(w.len() + STAMP_BYTES, 0);
            filler.append(w, value - STAMP_BYTES);
            w.varint(0);
            t.ends.push((w.len() - HEAD_ROOM) as u32);
        }
    }

    /// Most records of a batch; with mixed sizes, of records of the mean size.
    pub(crate) fn records_max(&self) -> usize {
        self.values.len()
    }

    /// Bytes of a batch of `records` before compression.
    pub fn batch_bytes(&self, records: usize) -> usize {
        self.ends[records - 1] as usize
    }

    /// Adds up to `most` records to a batch of `strand` that is not full and begins with the sequence number `first`.
    #[inline]
    pub(super) fn grow(&self, extent: &mut Extent, strand: u32, first: u64, most: u64) {
        let Some(pool) = &self.pool else {
            let records = extent.records.saturating_add(most).min(self.records_max() as u64);
            *extent = Extent {
                records,
                bytes: self.batch_bytes(records as usize),
                payload_bytes: records * (self.key_bytes + self.value_bytes) as u64,
                is_full: records == self.records_max() as u64,
            };
            return;
        };
        let mut value = pool.len_of(strand, first + extent.records);
        for _ in 0..most {
            extent.bytes = extent.bytes.max(HEADER_BYTES) + record_bytes(extent.records as i32, self.key_bytes, value);
            extent.payload_bytes += (self.key_bytes + value) as u64;
            extent.records += 1;
            value = pool.len_of(strand, first + extent.records);
            extent.is_full = extent.bytes + record_bytes(extent.records as i32, self.key_bytes, value) > self.batch_bytes_max;
            if extent.is_full {
                return;
            }
        }
    }

    /// The fewest further records with which a batch can be full.
    pub(super) fn records_until_full(&self, extent: &Extent) -> u64 {
        let Some(pool) = &self.pool else { return (self.records_max() as u64).saturating_sub(extent.records) };
        let room = self.batch_bytes_max.saturating_sub(extent.bytes.max(HEADER_BYTES));
        (room / record_bytes(i32::MAX, self.key_bytes, pool.longest())) as u64
    }

    /// Writes headers and keys into the records that are there. Returns the end of the batch.
    fn patch(&mut self, f: &Fill<'_>) -> usize {
        let batch = &mut self.buf[HEAD_ROOM..];
        // All values are alike; the key ends where the value's length begins.
        let key_back = varint_bytes(self.value_bytes as i32) + self.key_bytes;
        for (i, at) in self.values[..f.records].iter().enumerate() {
            let at = *at as usize;
            if let Some(out) = batch[at..].first_chunk_mut() {
                f.stamp(i).write(out);
            }
            if !f.keys.is_empty() {
                batch[at - key_back..][..self.key_bytes].copy_from_slice(f.key(i, self.key_bytes));
            }
        }
        self.ends[f.records - 1] as usize
    }

    /// Fills the batch, which [`Template::batch`] then returns.
    pub fn fill(&mut self, f: &Fill<'_>) {
        let end = match &self.pool {
            Some(pool) => write_from_pool(&mut self.buf, pool, self.key_bytes, f),
            None => self.patch(f),
        };
        self.end = end;
        let batch = &mut self.buf[HEAD_ROOM..HEAD_ROOM + end];
        let header = BatchHeader {
            base_offset: 0,
            batch_length: (end - LOG_OVERHEAD_BYTES) as i32,
            partition_leader_epoch: -1,
            magic: batch::MAGIC,
            crc: 0,
            attributes: Attributes::default().with_compression(self.codec).with_transactional(self.is_transactional),
            last_offset_delta: f.records as i32 - 1,
            base_timestamp: f.timestamp_ms,
            max_timestamp: f.timestamp_ms,
            producer_id: f.producer.0,
            producer_epoch: f.producer.1,
            base_sequence: f.producer.2,
            record_count: f.records as i32,
        };
        if self.codec == Compression::None {
            seal(batch, header);
            return;
        }
        self.packed.clear();
        self.packed.resize(HEAD_ROOM + HEADER_BYTES, 0);
        // The default level of the codec. The input is valid, so only a lack of memory could fail.
        if compression::compress(self.codec, None, &batch[HEADER_BYTES..], &mut self.packed).is_ok() {
            let batch = &mut self.packed[HEAD_ROOM..];
            let header = BatchHeader { batch_length: (batch.len() - LOG_OVERHEAD_BYTES) as i32, ..header };
            seal(batch, header);
        }
    }

    /// The batch that was filled last, of `records` records.
    pub fn batch(&self, records: usize) -> &[u8] {
        debug_assert!(self.pool.is_some() || self.end == self.batch_bytes(records));
        match self.codec {
            Compression::None => &self.buf[HEAD_ROOM..HEAD_ROOM + self.end],
            _ => &self.packed[HEAD_ROOM..],
        }
    }

    /// Returns the same with `head` before it and `tail` zero bytes after it, in one piece. `head` is at most [`HEAD_ROOM`] bytes,
    /// `tail` at most [`TAIL_ROOM`].
    pub fn framed<R>(&mut self, records: usize, head: &[u8], tail: usize, send: impl FnOnce(&[u8]) -> R) -> R {
        debug_assert!(self.pool.is_some() || self.end == self.batch_bytes(records));
        let from = HEAD_ROOM - head.len();
        if self.codec == Compression::None {
            // This overwrites the next record of the full batch, which is restored later.
            let end = HEAD_ROOM + self.end;
            let mut kept = [0; TAIL_ROOM];
            kept[..tail].copy_from_slice(&self.buf[end..end + tail]);
            self.buf[end..end + tail].fill(0);
            self.buf[from..HEAD_ROOM].copy_from_slice(head);
            let sent = send(&self.buf[from..end + tail]);
            self.buf[end..end + tail].copy_from_slice(&kept[..tail]);
            return sent;
        }
        let end = self.packed.len();
        self.packed.resize(end + tail, 0);
        self.packed[from..HEAD_ROOM].copy_from_slice(head);
        let sent = send(&self.packed[from..]);
        self.packed.truncate(end);
        sent
    }
}

fn varint_bytes(number: i32) -> usize {
    varint::len_u32(varint::unzigzag_i32(number))
}

/// Bytes of a record behind its length: attributes, timestamp delta, offset delta, key, value, number of headers.
fn body_bytes(index: i32, key: usize, value: usize) -> usize {
    2 + varint_bytes(index) + varint_bytes(key as i32) + key + varint_bytes(value as i32) + value + 1
}

fn record_bytes(index: i32, key: usize, value: usize) -> usize {
    let body = body_bytes(index, key, value);
    varint_bytes(body as i32) + body
}

/// Appends a record up to its value, with a key of zeros. Returns the position of the key.
fn put_front(out: &mut Vec<u8>, index: i32, key: usize, value: usize) -> usize {
    out.varint(body_bytes(index, key, value) as i32);
    out.put(&[0, 0]); // attributes, timestamp delta
    out.varint(index);
    out.varint(if key == 0 { -1 } else { key as i32 });
    let key_at = out.len();
    out.resize(key_at + key, 0);
    out.varint(value as i32);
    key_at
}

/// Writes the records behind the batch's header. Returns the end of the batch.
fn write_from_pool(buf: &mut Vec<u8>, pool: &ValuePool, key_bytes: usize, f: &Fill<'_>) -> usize {
    buf.truncate(HEAD_ROOM + HEADER_BYTES);
    for i in 0..f.records {
        let stamp = f.stamp(i);
        let value = pool.value(stamp.strand, stamp.sequence);
        let key_at = put_front(buf, i as i32, key_bytes, value.len());
        let key = f.key(i, key_bytes);
        buf[key_at..][..key.len()].copy_from_slice(key);
        let mut header = [0; STAMP_BYTES];
        stamp.write(&mut header);
        buf.extend_from_slice(&header);
        buf.extend_from_slice(&value[STAMP_BYTES..]);
        buf.varint(0);
    }
    let end = buf.len() - HEAD_ROOM;
    buf.resize(buf.len() + TAIL_ROOM, 0);
    end
}

fn seal(batch: &mut [u8], header: BatchHeader) {
    if let Some(gap) = batch.first_chunk_mut::<HEADER_BYTES>() {
        header.write(gap);
    }
    batch::patch_crc(batch);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{Overrides, load};
    use coreline_wire::record::{Origin, RawBatch, Records};

    fn template(set: &[&str]) -> Template {
        let o = Overrides { set: set.iter().map(ToString::to_string).collect(), ..Default::default() };
        Template::new(&load("keyed-small", &o).expect("parses").stream().producers)
    }

    #[test]
    fn every_prefix_in_every_codec_is_a_sound_batch_with_its_stamps() {
        for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
            let set = format!("producers.compression={codec}");
            let mut t = template(&[&set, "producers.batch_bytes=20000", "producers.filler=text"]);
            let keys: Vec<u8> = (0..3u8).flat_map(|k| [k; 16]).collect();
            for n in [1, 2, 64, 65, t.records_max()] {
                let intended = Intended { same: 0, each: (0..n as u64).map(|i| 1000 + i).collect() };
                let f = Fill {
                    records: n,
                    run: 7,
                    strand: 9,
                    first_sequence: 100,
                    intended: &intended,
                    sent_ns: 55,
                    timestamp_ms: 1_700_000_000_000,
                    producer: (4, 1, 100),
                    keys: &keys,
                    chosen_keys: &[],
                };
                t.fill(&f);
                let batch = t.batch(n).to_vec();
                let whole = t.framed(n, b"head", 3, <[u8]>::to_vec);
                assert_eq!(whole, [&b"head"[..], &batch, &[0; 3]].concat(), "{codec}, {n} records");
                t.fill(&f);
                let raw = RawBatch::new(bytes::Bytes::copy_from_slice(t.batch(n)));
                let valid = raw.validate(Origin::Client { zstd_allowed: true }).expect("sound");
                let h = *valid.header();
                assert_eq!((h.record_count, h.producer_id, h.base_sequence), (n as i32, 4, 100));
                let mut plain = Vec::new();
                match h.compression().expect("known") {
                    Compression::None => plain.extend_from_slice(valid.payload()),
                    c => compression::decompress(c, valid.payload(), 1 << 20, &mut plain).expect("unpacks"),
                }
                for (i, record) in Records::new(&plain, h.record_count).expect("fits").enumerate() {
                    let record = record.expect("sound");
                    assert_eq!(record.offset_delta, i as i32);
                    assert_eq!(record.key, Some(&[((100 + i) % 3) as u8; 16][..]));
                    let value = record.value.expect("a value");
                    assert_eq!(value.len(), 100);
                    let stamp = Stamp { run: 7, strand: 9, sequence: 100 + i as u64, intended_ns: 1000 + i as u64, sent_ns: 55 };
                    assert_eq!(Stamp::read(value), Some(stamp));
                }
            }
        }
    }

    #[test]
    fn a_batch_of_mixed_sizes_is_as_large_as_was_reckoned_and_has_the_chosen_keys() {
        let mut t = template(&["producers.batch_bytes=9000", "producers.value_mix=40:6,200:3,5000:1"]);
        let keys: Vec<u8> = (0..3u8).flat_map(|k| [k; 16]).collect();
        let mut first = 0;
        for _ in 0..50 {
            let mut extent = Extent::default();
            let soonest = t.records_until_full(&extent);
            t.grow(&mut extent, 9, first, u64::MAX);
            assert!(extent.is_full && extent.bytes <= 9000 && extent.records >= soonest, "{extent:?}");
            let records = extent.records as usize;
            t.fill(&Fill {
                records,
                run: 7,
                strand: 9,
                first_sequence: first,
                intended: &Intended::default(),
                sent_ns: 0,
                timestamp_ms: 1,
                producer: (-1, -1, -1),
                keys: &keys,
                chosen_keys: &vec![2; records],
            });
            assert_eq!(t.batch(records).len(), extent.bytes);
            let raw = RawBatch::new(bytes::Bytes::copy_from_slice(t.batch(records)));
            let valid = raw.validate(Origin::Client { zstd_allowed: true }).expect("sound");
            let mut payload_bytes = 0;
            for record in Records::new(valid.payload(), records as i32).expect("fits") {
                let record = record.expect("sound");
                let value = record.value.expect("a value");
                assert_eq!((record.key, Stamp::read(value).map(|stamp| stamp.sequence)), (Some(&[2; 16][..]), Some(first)));
                payload_bytes += 16 + value.len() as u64;
                first += 1;
            }
            assert_eq!(payload_bytes, extent.payload_bytes);
        }
    }

    #[test]
    fn a_batch_never_exceeds_its_bound_unless_one_record_does() {
        let t = template(&["producers.batch_bytes=4096"]);
        assert!(t.batch_bytes(t.records_max()) <= 4096 && t.records_max() > 20);
        let t = template(&["producers.batch_bytes=128", "producers.value_bytes=5000"]);
        assert_eq!(t.records_max(), 1);
    }
}
