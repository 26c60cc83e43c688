//! What takes the place of lost offsets: markers for the transactions that were open there, and a batch without records at the end.
//!
//! The empty batch keeps the offsets from being given out again. Without the markers, a producer's next commit would show aborted records,
//! and its next abort would hide committed ones.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use coreline_wire::ids::{Offset, ProducerId};
use coreline_wire::record::batch::{MAGIC, patch_base_offset, patch_leader_epoch};
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::{Attributes, BatchHeader, retain};
use futures_lite::future::block_on;

use super::Outcome;
use crate::io::OfflineDisk;
use crate::log::aborted_file;
use crate::log::producer_state::ProducerTable;

/// Follows the transactions of a log, batch by batch.
pub(super) struct Gaps<'a> {
    dir: &'a Path,
    /// The producer snapshot and the offset up to which it knows the outcomes.
    pub(super) saved: Option<(ProducerTable, Offset)>,
    /// By producer: the first batch of its open transaction.
    open: BTreeMap<i64, BatchHeader>,
    timestamp: i64,
}

/// What the producer snapshot says of a transaction that is open before a gap. Those that need a marker most come first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Ending {
    AbortedInGap,
    Unknown,
    Committed,
    AfterGap,
}

impl<'a> Gaps<'a> {
    pub(super) fn new(dir: &'a Path, saved: Option<(ProducerTable, Offset)>) -> Gaps<'a> {
        Gaps { dir, saved, open: BTreeMap::new(), timestamp: -1 }
    }

    pub(super) fn observe(&mut self, header: &BatchHeader) {
        self.timestamp = header.max_timestamp;
        if header.attributes.is_control() {
            self.open.remove(&header.producer_id);
        } else if header.attributes.is_transactional() {
            self.open.entry(header.producer_id).or_insert(*header);
        }
    }

    /// The batches for lost offsets.
    pub(super) fn fill(&mut self, gap: &Range<i64>, epoch: i32, outcome: &mut Outcome) -> Vec<u8> {
        let mut open: Vec<_> = self.open.values().map(|first| (self.ending(first, gap.end).unwrap_or(Ending::Unknown), *first)).collect();
        open.sort_by_key(|(ending, _)| *ending);
        let (mut out, mut free) = (Vec::new(), gap.clone());
        for (ending, first) in open.into_iter().filter(|(ending, _)| *ending != Ending::AfterGap) {
            let Some(offset) = free.next() else {
                outcome.undecided.push((first.producer_id, first.base_offset));
                continue;
            };
            outcome.aborted.extend((ending == Ending::Unknown).then_some((first.producer_id, first.base_offset)));
            let (marker, at) = (EndTransactionMarker { committed: ending == Ending::Committed, coordinator_epoch: 0 }, out.len());
            out.extend_from_slice(&marker.batch(first.producer_id, first.producer_epoch, self.timestamp));
            patch_base_offset(&mut out[at..], offset);
            patch_leader_epoch(&mut out[at..], epoch);
            self.open.remove(&first.producer_id);
        }
        out.extend(free.next_back().map(|last| self.empty_batch(last, epoch)).unwrap_or_default());
        out
    }

    pub(super) fn empty_batch(&self, offset: i64, epoch: i32) -> Vec<u8> {
        let header = BatchHeader {
            base_offset: offset,
            batch_length: 0,
            partition_leader_epoch: epoch,
            magic: MAGIC,
            crc: 0,
            attributes: Attributes::default(),
            last_offset_delta: 0,
            base_timestamp: -1,
            max_timestamp: self.timestamp,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            record_count: 0,
        };
        let mut out = Vec::new();
        retain::empty(&header, &mut out);
        out
    }

    fn ending(&self, first: &BatchHeader, gap_end: i64) -> Option<Ending> {
        let (producer, from, gap_end) = (ProducerId::new(first.producer_id), Offset::new(first.base_offset), Offset::new(gap_end));
        let (table, covered) = self.saved.as_ref().filter(|(_, covered)| from < *covered)?;
        let all = table.transactions()?;
        if all.open_of(producer).is_some_and(|open| open.first_offset <= from) {
            return (gap_end <= *covered).then_some(Ending::AfterGap);
        }
        let mut aborted: Vec<_> = all.aborted.recent_for(from, from + 1).collect();
        for file in all.aborted.files_for(from, from + 1) {
            aborted.extend(block_on(aborted_file::read(&OfflineDisk, self.dir, file)).ok()?);
        }
        Some(match aborted.iter().find(|one| one.producer_id == producer && one.overlaps(from, from + 1)) {
            Some(one) if one.last_offset < gap_end => Ending::AbortedInGap,
            Some(_) => Ending::AfterGap,
            None => Ending::Committed,
        })
    }
}
