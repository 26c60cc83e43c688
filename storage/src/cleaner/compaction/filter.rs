//! Decides for each record whether compaction keeps it, and builds the compacted batches. Pure: bytes in, bytes out.
//!
//! The rules are Kafka's. Of each key the newest record stays. A tombstone stays until the delete horizon that the first compaction sets on
//! its batch has passed (KIP-534). A transaction marker stays until its records are gone and the horizon has passed. Records of aborted
//! transactions are removed. The batch with a producer's last sequence number stays, empty if necessary. Records without a key are removed.
//! Batches that cannot be decoded stay unchanged. Runs on pool threads; caller: `compaction/pass.rs`.

use bytes::Bytes;
use coreline_wire::ids::{Offset, ProducerId};
use coreline_wire::record::batch::Batches;
use coreline_wire::record::control::ControlType;
use coreline_wire::record::retain::{self, Rewriter, delete_horizon_ms};
use coreline_wire::record::{BatchHeader, Compression, Origin, Records, ValidBatch, compression};
use hashbrown::{HashMap, HashSet};

use super::key_map::KeyMap;
use crate::log::aborted::Aborted;

/// Everything a pass knows while it walks over batches.
#[derive(Debug)]
pub struct Pass {
    /// Newest offset of each key.
    pub keys: KeyMap,
    /// Wall clock, ms: one moment for the whole pass.
    pub now_ms: i64,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// No delete horizon counts as passed, because another replica may still lack the tombstone or marker.
    pub holds_deletions: bool,
    /// Last offset that each producer with state has written.
    pub last_of_producer: HashMap<ProducerId, Offset>,
    /// The log end offset. The batch before it stays, empty if necessary, so that followers and consumers reach that offset.
    pub log_end: Offset,
    /// Every aborted transaction that begins below the end of the pass, wherever its marker is: by producer, in order.
    pub aborted: HashMap<ProducerId, Vec<Aborted>>,
    /// An abort marker from this offset on stays: a start would list its transaction again, and clients would never see it end.
    pub void_below: Offset,
    /// Producers of whose transaction a batch was met since its last marker.
    pub open_transactions: HashSet<ProducerId>,
    /// Decompressed records, reused.
    pub scratch: Vec<u8>,
}

/// A batch in the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlacedBatch {
    /// Offset of its first record, as it was.
    pub base_offset: Offset,
    /// Its bytes.
    pub bytes: u32,
    /// Largest timestamp, ms; `i64::MIN` for a batch without records.
    pub max_timestamp_ms: i64,
}

/// What a chunk has come to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filtered {
    /// Batches that stay, one after the other.
    pub bytes: Vec<u8>,
    /// The same, one by one.
    pub batches: Vec<PlacedBatch>,
    /// Records left out.
    pub dropped: u64,
}

impl Filtered {
    fn keep_whole(&mut self, batch: &ValidBatch) {
        let (header, start) = (batch.header(), self.bytes.len());
        self.bytes.extend_from_slice(batch.bytes());
        self.note(header, start, if header.record_count == 0 { i64::MIN } else { header.max_timestamp });
    }

    /// Notes the batch that was appended to `bytes` from `start` on.
    fn note(&mut self, header: &BatchHeader, start: usize, max_timestamp_ms: i64) {
        // A batch is below 2 GiB.
        let bytes = (self.bytes.len() - start) as u32;
        self.batches.push(PlacedBatch { base_offset: Offset::new(header.base_offset), bytes, max_timestamp_ms });
    }
}

/// Why a chunk was not processed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stop {
    /// A batch is damaged: byte within the chunk, and why.
    Damaged(usize, String),
}

impl Pass {
    /// Puts the keys of a chunk's records from `from` on into the map. True when all of it went in; the map's `latest` tells how far it
    /// came.
    pub fn learn(&mut self, chunk: Bytes, from: Offset) -> Result<bool, Stop> {
        let mut position = 0;
        for batch in Batches::new(chunk) {
            let (header, batch) = batch.map_err(|e| Stop::Damaged(position, e.to_string()))?;
            if Offset::new(header.last_offset()) >= from {
                let batch = batch.validate(Origin::Log).map_err(|e| Stop::Damaged(position, e.to_string()))?;
                if !self.learn_batch(&batch, from) {
                    return Ok(false);
                }
            }
            self.keys.set_latest(Offset::new(header.last_offset()));
            position += header.size_bytes();
        }
        Ok(true)
    }

    fn learn_batch(&mut self, batch: &ValidBatch, from: Offset) -> bool {
        let header = batch.header();
        if header.attributes.is_control() || self.is_aborted(header) {
            return true;
        }
        let mut scratch = std::mem::take(&mut self.scratch);
        // What cannot be decoded keeps its keys to itself, and stays whole.
        if let Some(records) = records_of(batch, &mut scratch)
            && records.clone().all(|r| r.is_ok())
        {
            for record in records.flatten() {
                let offset = Offset::new(header.base_offset) + i64::from(record.offset_delta);
                if offset < from {
                    continue;
                }
                if let Some(key) = record.key
                    && !self.keys.put(key, offset)
                {
                    self.keys.set_latest(offset.previous());
                    self.scratch = scratch;
                    return false;
                }
            }
        }
        self.scratch = scratch;
        true
    }

    /// Filters a chunk of whole batches.
    pub fn filter(&mut self, chunk: Bytes) -> Result<Filtered, Stop> {
        let mut out = Filtered { bytes: Vec::with_capacity(chunk.len()), ..Filtered::default() };
        let mut position = 0;
        for batch in Batches::new(chunk) {
            let damaged = |e: String| Stop::Damaged(position, e);
            let (header, batch) = batch.map_err(|e| damaged(e.to_string()))?;
            let batch = batch.validate(Origin::Log).map_err(|e| damaged(e.to_string()))?;
            self.filter_batch(&batch, &mut out).ok_or_else(|| damaged("it cannot be compressed again".into()))?;
            position += header.size_bytes();
        }
        Ok(out)
    }

    /// `None` if the batch cannot be written again.
    fn filter_batch(&mut self, batch: &ValidBatch, out: &mut Filtered) -> Option<()> {
        let header = *batch.header();

        let mut scratch = std::mem::take(&mut self.scratch);
        let payload = payload_of(batch, &mut scratch);
        let horizon = delete_horizon_ms(&header);
        let passed = !self.holds_deletions && horizon.is_some_and(|horizon| horizon <= self.now_ms);
        // KIP-534: a marker may go once nothing of its transaction was met.
        let mut marks_nothing = false;
        let mut discard = false;
        if header.attributes.is_control() {
            let ends = payload.is_none_or(|payload| ends_transaction(&header, payload));
            marks_nothing = ends && !self.open_transactions.remove(&ProducerId::new(header.producer_id));
            let is_abort = payload.is_some_and(|payload| control_type(&header, payload) == Some(ControlType::Abort));
            discard = marks_nothing && passed && !(is_abort && Offset::new(header.base_offset) >= self.void_below);
        } else if header.attributes.is_transactional() {
            self.open_transactions.insert(ProducerId::new(header.producer_id));
            discard = self.is_aborted(&header);
        }
        let is_last = self.last_of_producer.get(&ProducerId::new(header.producer_id)) == Some(&Offset::new(header.last_offset()))
            || Offset::new(header.next_offset()) == self.log_end;
        // Aborted records go even if they cannot be decoded, because the index forgets their transaction.
        let (payload, verdicts) = match payload.and_then(|payload| self.judge_records(&header, payload, discard, passed)) {
            None if discard => (Some(&[][..]), Some(Verdicts { kept: Vec::new(), tombstones: false })),
            verdicts => (payload, verdicts),
        };
        let start = out.bytes.len();
        match (&verdicts, payload) {
            (Some(verdicts), Some(payload)) => {
                let kept = verdicts.kept.iter().filter(|keep| **keep).count();
                out.dropped += (verdicts.kept.len() - kept) as u64;
                let new_horizon = ((verdicts.tombstones || marks_nothing) && horizon.is_none())
                    .then(|| self.now_ms.saturating_add(self.delete_retention_ms));
                if kept == 0 && is_last {
                    retain::empty(&header, &mut out.bytes);
                    out.note(&header, start, i64::MIN);
                } else if kept > 0 && kept == verdicts.kept.len() && new_horizon.is_none() {
                    out.keep_whole(batch);
                } else if kept > 0 {
                    let max_timestamp_ms = rewrite(&header, payload, &verdicts.kept, new_horizon, &mut out.bytes)?;
                    out.note(&header, start, max_timestamp_ms);
                }
            }
            _ => out.keep_whole(batch),
        }
        self.scratch = scratch;
        Some(())
    }

    /// Which records stay; `None` when the records cannot be read.
    fn judge_records(&self, header: &BatchHeader, payload: &[u8], discard: bool, passed: bool) -> Option<Verdicts> {
        let mut verdicts = Verdicts { kept: Vec::new(), tombstones: false };
        for record in Records::new(payload, header.record_count).ok()? {
            let record = record.ok()?;
            let offset = Offset::new(header.base_offset) + i64::from(record.offset_delta);
            let keep = !discard
                && (header.attributes.is_control()
                    || offset > self.keys.latest()
                    || record.key.is_some_and(|key| {
                        offset >= self.keys.get(key).unwrap_or(Offset::NONE)
                            && (record.value.is_some() || !(passed || planted!(TombstonesAtOnce)))
                    }));
            verdicts.tombstones |= keep && record.value.is_none() && !header.attributes.is_control();
            verdicts.kept.push(keep);
        }
        Some(verdicts)
    }

    fn is_aborted(&self, header: &BatchHeader) -> bool {
        let offset = Offset::new(header.base_offset);
        let of_producer = self.aborted.get(&ProducerId::new(header.producer_id)).filter(|_| header.attributes.is_transactional());
        let next = of_producer.and_then(|all| all.get(all.partition_point(|one| one.last_offset < offset)));
        next.is_some_and(|next| next.first_offset <= offset)
    }
}

struct Verdicts {
    kept: Vec<bool>,
    /// A tombstone is among those that stay.
    tombstones: bool,
}

fn is_marker(kind: ControlType) -> bool {
    matches!(kind, ControlType::Commit | ControlType::Abort)
}

fn control_type(header: &BatchHeader, payload: &[u8]) -> Option<ControlType> {
    let record = Records::new(payload, header.record_count).ok()?.next()?.ok()?;
    ControlType::parse(record.key?).ok()
}

/// True for a marker, and for a control batch whose record is gone.
fn ends_transaction(header: &BatchHeader, payload: &[u8]) -> bool {
    header.record_count == 0 || control_type(header, payload).is_some_and(is_marker)
}

fn payload_of<'a>(batch: &'a ValidBatch, scratch: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    match batch.header().compression()? {
        Compression::None => Some(batch.payload()),
        codec => {
            scratch.clear();
            compression::decompress(codec, batch.payload(), BATCH_BYTES_MAX, scratch).ok()?;
            Some(scratch)
        }
    }
}

fn records_of<'a>(batch: &'a ValidBatch, scratch: &'a mut Vec<u8>) -> Option<Records<'a>> {
    Records::new(payload_of(batch, scratch)?, batch.header().record_count).ok()
}

fn rewrite(header: &BatchHeader, payload: &[u8], kept: &[bool], horizon: Option<i64>, out: &mut Vec<u8>) -> Option<i64> {
    let mut rewriter = Rewriter::new(header, horizon);
    let mut records = Records::new(payload, header.record_count).ok()?;
    let (mut at, mut max_timestamp_ms) = (0, i64::MIN);
    for keep in kept {
        let record = records.next()?.ok()?;
        if *keep {
            max_timestamp_ms = max_timestamp_ms.max(coreline_wire::record::validate::timestamp_of(header, &record));
            rewriter.push(header, &record, &payload[at..records.position()]).ok()?;
        }
        at = records.position();
    }
    rewriter.finish(out).ok()?;
    Some(max_timestamp_ms)
}

/// Largest size that one batch may unpack to, bytes; a larger one stays as it is.
const BATCH_BYTES_MAX: usize = crate::limits::UNPACKED_BYTES_MAX;

#[cfg(test)]
#[path = "filter_tests.rs"]
mod tests;
