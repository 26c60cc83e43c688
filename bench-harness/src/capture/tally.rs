//! `Tally`: what the sampled batches of one topic show. It keeps no key, value or header, and its size has a bound. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use coreline_client::partitioner::{Partitioner, Spread};
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::{BatchHeader, Compression, Records, compression};

use super::SLACK_MS;
use super::keys::KeySample;
use super::mix::Mix;

/// Only the busiest topics get large samples of keys and producers, so that thousands of topics fit into memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rank {
    Major,
    Minor,
}

/// What can be added up over topics. Markers count as neither batches nor records.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Sums {
    pub(super) batches: f64,
    pub(super) records: f64,
    /// Bytes of records as they are stored, and before compression, without the headers of batches.
    pub(super) stored_bytes: f64,
    pub(super) plain_bytes: f64,
    /// The latter by the number of the codec.
    codec_bytes: [f64; Compression::ALL.len()],
    /// Of the largest batch before compression.
    pub(super) largest_bytes: usize,
    pub(super) keyed_records: f64,
    pub(super) key_bytes: f64,
    pub(super) header_bytes: f64,
    idempotent_records: f64,
    pub(super) transactional_records: f64,
    pub(super) markers: f64,
    pub(super) aborts: f64,
    /// Bytes of each record's value and headers.
    pub(super) values: Mix,
    pub(super) batch_records: Mix,
}

impl Sums {
    pub(super) fn absorb(&mut self, other: &Sums, times: f64) {
        self.batches += other.batches * times;
        self.records += other.records * times;
        self.stored_bytes += other.stored_bytes * times;
        self.plain_bytes += other.plain_bytes * times;
        self.codec_bytes.iter_mut().zip(other.codec_bytes).for_each(|(own, more)| *own += more * times);
        self.largest_bytes = self.largest_bytes.max(other.largest_bytes);
        self.keyed_records += other.keyed_records * times;
        self.key_bytes += other.key_bytes * times;
        self.header_bytes += other.header_bytes * times;
        self.idempotent_records += other.idempotent_records * times;
        self.transactional_records += other.transactional_records * times;
        self.markers += other.markers * times;
        self.aborts += other.aborts * times;
        self.values.absorb(&other.values, times);
        self.batch_records.absorb(&other.batch_records, times);
    }

    pub(super) fn offsets(&self) -> f64 {
        self.records + self.markers
    }

    pub(super) fn log_bytes(&self) -> f64 {
        self.stored_bytes + self.batches * HEADER_BYTES as f64 + self.markers * MARKER_BYTES
    }

    pub(super) fn bytes_per_offset(&self) -> f64 {
        self.log_bytes() / self.offsets()
    }

    /// Of key, value and headers.
    pub(super) fn record_bytes(&self) -> f64 {
        self.values.mean() + self.key_bytes / self.records
    }

    pub(super) fn compressed_share(&self) -> f64 {
        self.stored_bytes / self.plain_bytes
    }

    /// librdkafka leaves a batch uncompressed if its codec gains nothing, so a codec needs no majority.
    pub(super) fn codec(&self) -> Compression {
        let bytes = |codec: &Compression| self.codec_bytes[usize::from(codec.code())];
        let most = Compression::ALL.into_iter().filter(|codec| *codec != Compression::None).max_by(|a, b| bytes(a).total_cmp(&bytes(b)));
        most.filter(|codec| bytes(codec) > 0.1 * self.plain_bytes).unwrap_or(Compression::None)
    }

    pub(super) fn is_keyed(&self) -> bool {
        2.0 * self.keyed_records > self.records
    }

    pub(super) fn is_idempotent(&self) -> bool {
        2.0 * self.idempotent_records > self.records
    }

    pub(super) fn is_transactional(&self) -> bool {
        2.0 * self.transactional_records > self.records
    }
}

#[derive(Debug)]
pub(super) struct Tally {
    pub(super) sums: Sums,
    pub(super) keys: KeySample,
    /// Of the keys that the sample has kept: how many, and how many are where librdkafka puts them.
    placed_keys: (u32, u32),
    /// By partition.
    pub(super) is_seen: Vec<bool>,
    pub(super) producers: BTreeMap<i64, Life>,
    producers_max: usize,
    /// The timestamps that batches should have.
    dates: Range<i64>,
    /// The first and the last that they had.
    pub(super) dated: Option<(i64, i64)>,
    /// The newest timestamp among the batches just before.
    preceding_ms: i64,
    /// Batches with a timestamp that cannot be their arrival.
    strays: f64,
    /// Batches whose records cannot be read.
    pub(super) unreadable: u64,
    /// The sum of each batch's stored bytes times its records.
    bytes_by_records: f64,
}

/// When a producer was seen.
#[derive(Clone, Copy, Debug)]
pub(super) struct Life {
    first_ms: i64,
    last_ms: i64,
    /// A batch had the sequence number 0. Otherwise the producer is older than the sample shows.
    was_seen_beginning: bool,
}

impl Tally {
    pub(super) fn new(partitions: usize, dates: Range<i64>, rank: Rank) -> Tally {
        let (keys_max, producers_max) = if rank == Rank::Major { (8_192, 1_000) } else { (128, 16) };
        Tally {
            sums: Sums::default(),
            keys: KeySample::new(keys_max),
            placed_keys: (0, 0),
            is_seen: vec![false; partitions],
            producers: BTreeMap::new(),
            producers_max,
            dates,
            dated: None,
            preceding_ms: i64::MIN,
            strays: 0.0,
            unreadable: 0,
            bytes_by_records: 0.0,
        }
    }

    /// The next batch does not follow the last one in its log.
    pub(super) fn forget_order(&mut self) {
        self.preceding_ms = i64::MIN;
    }

    /// `batch` is whole. `plain` is a buffer for decompression.
    pub(super) fn add(&mut self, partition: usize, header: &BatchHeader, batch: &[u8], plain: &mut Vec<u8>) {
        if header.attributes.is_control() {
            self.sums.markers += 1.0;
            self.sums.aborts += f64::from(EndTransactionMarker::of_batch(header, batch).is_some_and(|marker| !marker.committed));
        } else if header.record_count > 0 {
            match self.add_records(partition, header, &batch[HEADER_BYTES..], plain) {
                Some(()) => self.add_origin(header),
                None => self.unreadable += 1,
            }
        }
    }

    fn add_records(&mut self, partition: usize, header: &BatchHeader, stored: &[u8], plain: &mut Vec<u8>) -> Option<()> {
        let codec = header.compression()?;
        plain.clear();
        let payload = match codec {
            Compression::None => stored,
            _ => compression::decompress(codec, stored, PLAIN_BYTES_MAX, plain).ok().map(|()| &plain[..])?,
        };
        let sums = &mut self.sums;
        let mut count = 0;
        for record in Records::new(payload, header.record_count).ok()?.map_while(Result::ok) {
            let header_bytes: usize = record.headers.iter().map(|header| header.key.len() + header.value.map_or(0, <[u8]>::len) + 2).sum();
            sums.header_bytes += header_bytes as f64;
            sums.values.add(record.value.map_or(0, <[u8]>::len) + header_bytes);
            count += 1;
            let Some(key) = record.key else { continue };
            sums.keyed_records += 1.0;
            sums.key_bytes += key.len() as f64;
            if self.keys.offer(key) {
                let by_librdkafka = Partitioner::new(Spread::Crc32, 0).choose(Some(key), self.is_seen.len() as u32);
                self.placed_keys = (self.placed_keys.0 + 1, self.placed_keys.1 + u32::from(by_librdkafka as usize == partition));
            }
        }
        if count == 0 {
            return None;
        }
        sums.batches += 1.0;
        sums.records += count as f64;
        sums.batch_records.add(count);
        sums.stored_bytes += stored.len() as f64;
        sums.plain_bytes += payload.len() as f64;
        sums.codec_bytes[usize::from(codec.code())] += payload.len() as f64;
        sums.largest_bytes = sums.largest_bytes.max(payload.len() + HEADER_BYTES);
        sums.idempotent_records += if header.has_producer_id() { count as f64 } else { 0.0 };
        sums.transactional_records += if header.attributes.is_transactional() { count as f64 } else { 0.0 };
        self.bytes_by_records += (count * (stored.len() + HEADER_BYTES)) as f64;
        self.is_seen[partition] = true;
        Some(())
    }

    /// Who has sent a batch, and when.
    fn add_origin(&mut self, header: &BatchHeader) {
        let ms = header.max_timestamp;
        self.dated = Some(self.dated.map_or((ms, ms), |(first, last)| (first.min(ms), last.max(ms))));
        // The markers of transactions have the broker's time, and date the log whatever its records say.
        let is_stray = !self.dates.contains(&ms) || ms.saturating_add(SLACK_MS) < self.preceding_ms;
        self.strays += f64::from(is_stray && !header.attributes.is_transactional());
        self.preceding_ms = self.preceding_ms.max(ms);
        if header.has_producer_id() && (self.producers.len() < self.producers_max || self.producers.contains_key(&header.producer_id)) {
            let life = self.producers.entry(header.producer_id).or_insert(Life { first_ms: ms, last_ms: ms, was_seen_beginning: false });
            let was_seen_beginning = life.was_seen_beginning || header.base_sequence == 0;
            *life = Life { first_ms: life.first_ms.min(ms), last_ms: life.last_ms.max(ms), was_seen_beginning };
        }
    }

    /// The stored bytes of the batch that a lookup finds, which is more often one with many records.
    pub(super) fn found_batch_bytes(&self) -> Option<u64> {
        let sums = &self.sums;
        (sums.records > 0.0).then(|| (self.bytes_by_records / sums.records).max(sums.log_bytes() / sums.batches) as u64)
    }

    /// Whether most timestamps are out of order or out of the time that was asked for, or all are the same.
    pub(super) fn has_made_up_dates(&self) -> bool {
        let is_fixed = self.dated.is_some_and(|(first, last)| first == last) && self.sums.batches >= 100.0;
        2.0 * self.strays > self.sums.batches || is_fixed && !self.sums.is_transactional()
    }

    /// librdkafka sends each batch in a request of its own. Its hash of keys gives it away.
    pub(super) fn is_of_librdkafka(&self) -> bool {
        let (all, placed) = self.placed_keys;
        all >= 20 && placed >= all - all / 20
    }

    /// The most producers that lived at the same time. A program that is started every second is one producer.
    pub(super) fn producers_at_once(&self) -> usize {
        let lives = || self.producers.values().filter(|life| life.was_seen_beginning);
        let living_at = |ms: i64| lives().filter(|life| (life.first_ms..=life.last_ms).contains(&ms)).count();
        self.producers.len() - lives().count() + lives().map(|life| living_at(life.first_ms)).max().unwrap_or(0)
    }
}

const MARKER_BYTES: f64 = 78.0;
/// The largest batch of a scenario.
const PLAIN_BYTES_MAX: usize = 32 << 20;

#[cfg(test)]
mod tests {
    use coreline_wire::record::BatchBuilder;

    use super::*;

    /// Each batch is a producer, a sequence number and a timestamp.
    fn of(batches: impl IntoIterator<Item = (i64, i32, i64)>) -> Tally {
        let mut tally = Tally::new(1, 0..600_000, Rank::Major);
        for (producer, sequence, ms) in batches {
            let mut builder = BatchBuilder::new().producer(producer, 0, sequence);
            builder.push(ms, Some(b"key"), None, &[("trace", Some(b"123"))]);
            let batch = builder.build().unwrap();
            tally.add(0, &BatchHeader::parse(&batch).unwrap(), &batch, &mut Vec::new());
        }
        tally
    }

    #[test]
    fn producers_that_follow_each_other_are_one() {
        assert_eq!(of((0..50).map(|run| (run, 0, 1_000 * run))).producers_at_once(), 1);
        assert_eq!(of((0..50).map(|producer| (producer, 7, 1_000 * producer))).producers_at_once(), 50);
        assert_eq!(of((0..50).map(|turn| (turn % 2, turn as i32 / 2, turn))).producers_at_once(), 2);
    }

    #[test]
    fn made_up_timestamps_are_told_from_a_few_late_ones() {
        let is_made_up = |date: fn(i64) -> i64| of((0..200).map(|turn| (1, 0, date(turn)))).has_made_up_dates();
        assert!(!is_made_up(|turn| 1_000 * turn) && !is_made_up(|turn| if turn % 5 == 4 { 0 } else { 1_000 * turn }));
        assert!(is_made_up(|_| 5_000) && is_made_up(|turn| turn * 370_001 % 600_000) && is_made_up(|turn| i64::MAX - 200 + turn));
    }

    #[test]
    fn headers_count_as_bytes_of_the_value() {
        assert_eq!(of([(1, 0, 0)]).sums.record_bytes(), 13.0);
    }
}
