//! Decides which journal entries recovery writes to a partition's segments: a pure function of its checkpoint and the entries, in journal
//! order.
//!
//! Redo is physical and idempotent: an entry names the position of its bytes. Entries that the checkpoint covers are skipped. Entries that
//! continue the log are taken. The image of a block replaces the result of a torn write. An entry that returns to an earlier batch boundary
//! removes the batches after it (the log was truncated). Any other entry stops the partition there. Callers: `write.rs`, which reads and
//! writes, and the offline check (`verify/held.rs`).

use bytes::Bytes;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::{BatchHeader, Origin, RawBatch};

use crate::checkpoint::table::RecoveryPoint;
use crate::journal::{EntryHeader, EntryKind};
use crate::log::write::bulk::placed::Placed;
use crate::recovery::journal_end::is_beyond;
use crate::segment::sums::{SUM_BLOCK_BYTES, SavedSums, SegmentSums};

/// Bytes to write to one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedoSegment {
    /// Its base offset.
    pub base_offset: Offset,
    /// Position of the first byte.
    pub start: u32,
    /// Position after the last byte.
    pub end: u32,
    /// Batches, one after the other, as the journal's reader gave them out.
    pub batches: Vec<Bytes>,
    /// What lies between them and is in the file already, each with the number of `batches` before it.
    pub(crate) placed: Vec<(usize, Placed)>,
}

impl RedoSegment {
    /// Nothing, from a position on.
    pub fn empty(base_offset: Offset, start: u32) -> RedoSegment {
        RedoSegment { base_offset, start, end: start, batches: Vec::new(), placed: Vec::new() }
    }

    /// If some of it is placed: the part after the last placed block, which is all that the file may lack.
    pub(crate) fn after_placed(&self) -> Option<RedoSegment> {
        let (before, last) = self.placed.last()?;
        let batches = std::iter::once(&last.rest).chain(&self.batches[*before..]).cloned().collect();
        Some(RedoSegment { end: self.end, batches, ..RedoSegment::empty(self.base_offset, last.file_end()) })
    }

    /// Carries checksums on from its start to its end.
    pub(crate) fn extend_sums(&self, sums: &mut SegmentSums) {
        let mut placed = self.placed.iter().peekable();
        for index in 0..=self.batches.len() {
            while let Some((_, run)) = placed.next_if(|(before, _)| *before == index) {
                sums.skip_to(run.end, &run.sums);
            }
            if let Some(batch) = self.batches.get(index) {
                sums.extend(sums.end(), batch, SUM_BLOCK_BYTES, self.end);
            }
        }
    }

    fn push(&mut self, batch: Bytes) {
        self.end += batch.len() as u32;
        self.batches.push(batch);
    }

    /// Leaves out what comes after `end`, the end of a batch.
    fn cut(&mut self, end: u32) {
        while self.end > end
            && let Some(batch) = self.batches.pop()
        {
            self.end -= batch.len() as u32;
        }
    }
}

/// What became of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RedoVerdict {
    /// Its bytes will be written.
    Taken,
    /// The segment has them already.
    Skipped,
    /// It does not follow on: this partition takes nothing more.
    Stopped,
}

/// A batch that was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RedoBatch {
    /// Where it starts.
    pub at: RecoveryPoint,
    /// Its header.
    pub header: BatchHeader,
    /// Its content, if it is a marker.
    pub marker: Option<EndTransactionMarker>,
}

/// Redo of one partition.
#[derive(Clone, Debug, Default)]
pub struct Redo {
    /// What the checkpoint says; `None` when there was none.
    saved: Option<RecoveryPoint>,
    /// Where the log begins that is written: the checkpoint, or the first entry of a partition that had none.
    pub(crate) start: RecoveryPoint,
    /// Where the log ends.
    pub(crate) end: RecoveryPoint,
    epoch: LeaderEpoch,
    /// What is to be written, in order.
    pub(crate) segments: Vec<RedoSegment>,
    /// The batches in it.
    pub(crate) batches: Vec<RedoBatch>,
    /// Bytes of the block that holds the start, up to the start, when the journal has an image of it.
    pub(crate) head: Option<Vec<u8>>,
    /// Why the partition stopped, if it did.
    pub(crate) stopped: Option<String>,
    /// The log was truncated: its files may be longer than it.
    went_back: bool,
    /// The journal has an anchor: the files may have loose batches after the end.
    anchored: bool,
    /// The end of the last entry taken that a leader may have acknowledged alone.
    pub(crate) lone_end: Offset,
    alignment: u32,
}

impl Redo {
    /// Starts at a partition's checkpoint; `epoch` is the newest leader epoch below it.
    pub fn new(saved: Option<RecoveryPoint>, epoch: LeaderEpoch, alignment: u32) -> Redo {
        let start = saved.unwrap_or_default();
        Redo { saved, start, end: start, epoch, alignment, ..Redo::default() }
    }

    /// Whether a segment's file has bytes after the end, which only this journal can have put there.
    pub(crate) fn is_exceeded_by(&self, segment_base: Offset, size: u64) -> bool {
        !self.may_be_exceeded() && is_beyond(&self.end, segment_base, size)
    }

    /// Files may be longer than the log without anything being lost: it was truncated or anchored, or not all of it was taken.
    pub(crate) fn may_be_exceeded(&self) -> bool {
        self.went_back || self.stopped.is_some() || self.anchored && !planted!(LooseIsEvidence)
    }

    /// Whether the files may have bytes after the end that were never durable, and are to be removed.
    pub(crate) fn has_leftovers(&self) -> bool {
        self.anchored && self.stopped.is_none()
    }

    /// The checksums that the checkpoint has of the bytes before its point, carried on over what was taken. They do not come from the disk:
    /// what the disk has damaged below the old point shows against them.
    pub fn sums(&self, saved: &SavedSums) -> SavedSums {
        let Some(last) = self.segments.last() else { return saved.clone() };
        let end = last.end;
        // What is taken begins at the checkpoint, or at the front of a segment.
        let before = if last.start == 0 { SavedSums::empty() } else { saved.clone() };
        if before.prefix.is_none() && !last.start.is_multiple_of(SUM_BLOCK_BYTES) {
            return SavedSums { first: end / SUM_BLOCK_BYTES, ..SavedSums::default() };
        }
        let mut sums = SegmentSums::from_saved(&before, last.start);
        last.extend_sums(&mut sums);
        sums.to_saved(end, sums.marks().sum_at(end))
    }

    /// True when nothing has to be written.
    pub fn is_empty(&self) -> bool {
        self.segments.is_empty() && self.head.is_none() && !self.anchored
    }

    /// After everything was written: what was taken lies below the checkpoint from now on.
    pub fn written(&mut self) {
        self.went_back |= std::mem::take(&mut self.anchored);
        self.saved = Some(self.end);
        self.start = self.end;
        self.segments.clear();
        self.batches.clear();
        self.head = None;
    }

    /// Takes the next entry of the journal.
    pub fn offer(&mut self, header: &EntryHeader, data: &Bytes) -> RedoVerdict {
        if self.stopped.is_some() {
            return RedoVerdict::Stopped;
        }
        let verdict = match header.kind {
            EntryKind::Batch => self.offer_batch(header, data),
            EntryKind::BlockImage => self.offer_image(header, data),
            EntryKind::Placed => self.offer_placed(header, data),
            EntryKind::Anchor => {
                self.anchored = true;
                Ok(RedoVerdict::Skipped)
            }
            EntryKind::Loose => self.offer_loose(header, data),
        };
        if header.is_lone && verdict == Ok(RedoVerdict::Taken) {
            self.lone_end = self.end.offset;
        }
        verdict.unwrap_or_else(|why| {
            self.stopped = Some(format!("{:?} at position {} of segment {}: {why}", header.kind, header.position, header.segment_base));
            RedoVerdict::Stopped
        })
    }

    fn offer_batch(&mut self, entry: &EntryHeader, data: &Bytes) -> Result<RedoVerdict, String> {
        let position = u32::try_from(entry.position.get()).or(Err("position beyond a segment"))?;
        let end = u32::try_from(data.len()).ok().and_then(|len| position.checked_add(len)).ok_or("longer than a segment")?;
        if self.saved.is_some_and(|saved| (entry.segment_base, end) <= (saved.segment_base, saved.position)) {
            return Ok(RedoVerdict::Skipped);
        }
        let batch = RawBatch::new(data.clone()).validate(Origin::Log).map_err(|e| e.to_string())?;
        let header = *batch.header();
        if Offset::new(header.base_offset) != entry.base_offset || Offset::new(header.last_offset()) != entry.last_offset {
            return Err(format!("holds offset {}, the entry says {}", header.base_offset, entry.base_offset));
        }
        self.take(entry.segment_base, position, header, EndTransactionMarker::of_batch(&header, data))?.push(data.clone());
        Ok(RedoVerdict::Taken)
    }

    /// The arena also has batches that were bound since, and unacknowledged ones after a batch that it had no room for.
    fn offer_loose(&mut self, entry: &EntryHeader, data: &Bytes) -> Result<RedoVerdict, String> {
        let position = u32::try_from(entry.position.get()).or(Err("position beyond a segment"))?;
        let at = RecoveryPoint { segment_base: entry.segment_base, position, offset: entry.base_offset };
        if self.continues_at(&at) { self.offer_batch(entry, data) } else { Ok(RedoVerdict::Skipped) }
    }

    fn offer_placed(&mut self, entry: &EntryHeader, data: &Bytes) -> Result<RedoVerdict, String> {
        self.anchored = true;
        let mut position = u32::try_from(entry.position.get()).or(Err("position beyond a segment"))?;
        let mut placed = Placed::decode(position, data.clone())?;
        let batches = std::mem::take(&mut placed.batches);
        // All of them are taken or none, because the checksums are of all.
        let follows =
            |a: &BatchHeader, b: &BatchHeader| a.next_offset() <= b.base_offset && a.partition_leader_epoch <= b.partition_leader_epoch;
        if !batches.is_sorted_by(|(a, _), (b, _)| follows(a, b)) {
            return Err("offsets or leader epochs go back".to_string());
        }
        for (header, marker) in batches {
            let end = position + header.size_bytes() as u32;
            if self.saved.is_none_or(|saved| (entry.segment_base, end) > (saved.segment_base, saved.position)) {
                let segment = self.take(entry.segment_base, position, header, marker)?;
                if end == placed.end.at {
                    segment.end = end;
                    segment.placed.push((segment.batches.len(), placed));
                    return Ok(RedoVerdict::Taken);
                }
            }
            position = end;
        }
        Ok(RedoVerdict::Skipped)
    }

    /// Makes a batch the end of the log, and returns the segment for its bytes.
    fn take(
        &mut self,
        segment_base: Offset,
        position: u32,
        header: BatchHeader,
        marker: Option<EndTransactionMarker>,
    ) -> Result<&mut RedoSegment, String> {
        if self.saved.is_none() && self.segments.is_empty() {
            // The first entry of a partition without a checkpoint: it must be the first batch of a segment.
            self.start = RecoveryPoint { segment_base, position: 0, offset: segment_base };
            self.end = self.start;
        }
        let at = RecoveryPoint { segment_base, position, offset: Offset::new(header.base_offset) };
        if !self.continues_at(&at) {
            self.cut_to(&at)?;
        }
        if LeaderEpoch::new(header.partition_leader_epoch) < self.epoch {
            return Err(format!("leader epoch {} after {}", header.partition_leader_epoch, self.epoch));
        }
        if self.segments.last().is_none_or(|s| s.base_offset != at.segment_base) {
            self.segments.push(RedoSegment::empty(at.segment_base, position));
        }
        self.batches.push(RedoBatch { at, header, marker });
        self.epoch = LeaderEpoch::new(header.partition_leader_epoch);
        self.end =
            RecoveryPoint { segment_base, position: position + header.size_bytes() as u32, offset: Offset::new(header.next_offset()) };
        Ok(self.segments.last_mut().expect("added above"))
    }

    /// Whether a batch lies at the end of the log, or in a new segment that begins there. A follower's offsets may have gaps.
    fn continues_at(&self, at: &RecoveryPoint) -> bool {
        let follows = (at.segment_base, at.position) == (self.end.segment_base, self.end.position);
        let rolls = at.position == 0 && at.segment_base > self.end.segment_base && at.segment_base == self.end.offset;
        (follows || rolls) && at.offset >= self.end.offset
    }

    /// Goes back to a batch boundary that this redo has passed.
    fn cut_to(&mut self, at: &RecoveryPoint) -> Result<(), String> {
        let Some(index) = self.batches.iter().position(|b| b.at == *at).filter(|_| !self.anchored) else {
            return Err(format!(
                "offset {} does not follow on offset {} at position {} of segment {}",
                at.offset, self.end.offset, self.end.position, self.end.segment_base
            ));
        };
        self.went_back = true;
        self.batches.truncate(index);
        self.segments.retain(|s| s.base_offset <= at.segment_base);
        if let Some(segment) = self.segments.last_mut() {
            segment.cut(at.position);
        }
        self.epoch = self.batches.last().map_or(LeaderEpoch::NONE, |b| LeaderEpoch::new(b.header.partition_leader_epoch));
        self.end = *at;
        Ok(())
    }

    fn offer_image(&mut self, entry: &EntryHeader, data: &[u8]) -> Result<RedoVerdict, String> {
        let position = u32::try_from(entry.position.get()).or(Err("position beyond a segment"))?;
        let end = u32::try_from(data.len()).ok().and_then(|len| position.checked_add(len)).ok_or("longer than a segment")?;
        let Some(saved) = self.saved else {
            // Nothing was ever checkpointed, so all of the block is in the journal before this.
            return Ok(RedoVerdict::Skipped);
        };
        let covers_start =
            self.start == saved && position == saved.position & !(self.alignment - 1) && entry.segment_base == saved.segment_base;
        let follows = (entry.segment_base, end) == (self.end.segment_base, self.end.position);
        if self.head.is_none() && covers_start && follows && end >= saved.position && saved.position > position {
            self.head = Some(data[..(saved.position - position) as usize].to_vec());
            return Ok(RedoVerdict::Taken);
        }
        // Older than the checkpoint, or of bytes that this redo writes anyway.
        Ok(RedoVerdict::Skipped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coreline_wire::ids::{Position, TopicPartition};
    use coreline_wire::record::BatchBuilder;

    fn batch(offset: i64, records: i64, epoch: i32) -> Vec<u8> {
        let mut b = BatchBuilder::new().base_offset(offset).leader_epoch(epoch);
        for i in 0..records {
            b.push(1000 + i, None, Some(b"value"), &[]);
        }
        b.build().unwrap().to_vec()
    }

    fn entry(kind: EntryKind, segment_base: i64, position: u32, base_offset: i64, last_offset: i64) -> EntryHeader {
        EntryHeader {
            partition: TopicPartition::default(),
            segment_base: Offset::new(segment_base),
            position: Position::from(position),
            base_offset: Offset::new(base_offset),
            last_offset: Offset::new(last_offset),
            leader_epoch: LeaderEpoch::new(1),
            kind,
            is_lone: false,
        }
    }

    fn offer(redo: &mut Redo, segment_base: i64, position: u32, offset: i64, records: i64, epoch: i32) -> RedoVerdict {
        redo.offer(&entry(EntryKind::Batch, segment_base, position, offset, offset + records - 1), &batch(offset, records, epoch).into())
    }

    fn point(segment_base: i64, position: u32, offset: i64) -> RecoveryPoint {
        RecoveryPoint { segment_base: Offset::new(segment_base), position, offset: Offset::new(offset) }
    }

    #[test]
    fn what_the_checkpoint_covers_is_skipped_and_the_rest_follows() {
        let size = batch(0, 2, 1).len() as u32;
        let mut redo = Redo::new(Some(point(0, size, 2)), LeaderEpoch::new(1), 4096);
        assert_eq!(offer(&mut redo, 0, 0, 0, 2, 1), RedoVerdict::Skipped);
        assert_eq!(offer(&mut redo, 0, size, 2, 2, 1), RedoVerdict::Taken);
        assert_eq!(offer(&mut redo, 4, 0, 4, 2, 1), RedoVerdict::Taken);
        assert_eq!(redo.end, point(4, size, 6));
        assert_eq!(
            redo.segments.iter().map(|s| (s.base_offset.get(), s.start, s.end - s.start)).collect::<Vec<_>>(),
            [(0, size, size), (4, 0, size)]
        );
    }

    #[test]
    fn a_partition_without_checkpoint_starts_with_its_first_batch() {
        let mut redo = Redo::new(None, LeaderEpoch::new(-1), 4096);
        assert_eq!(offer(&mut redo, 7, 0, 7, 1, 0), RedoVerdict::Taken);
        assert_eq!((redo.start, redo.end.offset.get()), (point(7, 0, 7), 8));
        let mut torn = Redo::new(None, LeaderEpoch::new(-1), 4096);
        assert_eq!(offer(&mut torn, 7, 100, 9, 1, 0), RedoVerdict::Stopped);
    }

    #[test]
    fn offsets_may_have_gaps() {
        let size = batch(0, 1, 1).len() as u32;
        let mut redo = Redo::new(None, LeaderEpoch::new(-1), 4096);
        for (segment, position, offset) in [(0, 0, 3), (0, size, 9), (10, 0, 20)] {
            assert_eq!(offer(&mut redo, segment, position, offset, 1, 1), RedoVerdict::Taken, "{offset}");
        }
        assert_eq!((redo.start, redo.end), (point(0, 0, 0), point(10, size, 21)));
    }

    #[test]
    fn missing_bytes_bad_bytes_and_older_epochs_stop_the_partition() {
        let size = batch(0, 1, 1).len() as u32;
        for (segment, position, offset, epoch) in [(0, size + 1, 1, 1), (0, size, 0, 1), (1, 5, 1, 1), (2, 0, 2, 1), (0, size, 1, 0)] {
            let mut redo = Redo::new(None, LeaderEpoch::new(-1), 4096);
            assert_eq!(offer(&mut redo, 0, 0, 0, 1, 1), RedoVerdict::Taken);
            assert_eq!(
                offer(&mut redo, segment, position, offset, 1, epoch),
                RedoVerdict::Stopped,
                "{segment} {position} {offset} {epoch}"
            );
            assert_eq!(offer(&mut redo, 0, size, 1, 1, 1), RedoVerdict::Stopped, "nothing is taken behind a stop");
            assert_eq!(redo.end, point(0, size, 1));
        }
        let mut redo = Redo::new(None, LeaderEpoch::new(-1), 4096);
        let mut bad = batch(0, 1, 1);
        *bad.last_mut().unwrap() ^= 1;
        assert_eq!(redo.offer(&entry(EntryKind::Batch, 0, 0, 0, 0), &bad.into()), RedoVerdict::Stopped);
    }

    #[test]
    fn the_image_of_the_checkpointed_block_is_kept() {
        let size = batch(0, 1, 1).len() as u32;
        let mut redo = Redo::new(Some(point(0, 4096 + 100, 5)), LeaderEpoch::new(1), 4096);
        // An older image, of what the checkpoint has overtaken.
        assert_eq!(redo.offer(&entry(EntryKind::BlockImage, 0, 4096, 4, 3), &Bytes::from(vec![1; 50])), RedoVerdict::Skipped);
        assert_eq!(redo.offer(&entry(EntryKind::BlockImage, 0, 4096, 5, 4), &Bytes::from(vec![2; 100])), RedoVerdict::Taken);
        assert_eq!(offer(&mut redo, 0, 4196, 5, 1, 1), RedoVerdict::Taken);
        // A later image of the same block, which was written again by a checkpoint that did not finish.
        let mut again = vec![3; 100];
        again.extend_from_slice(&batch(5, 1, 1));
        assert_eq!(redo.offer(&entry(EntryKind::BlockImage, 0, 4096, 6, 5), &again.into()), RedoVerdict::Skipped);
        assert_eq!(redo.head.as_deref(), Some(&[2; 100][..]));
        assert_eq!(redo.end, point(0, 4196 + size, 6));
    }

    #[test]
    fn going_back_to_a_boundary_cuts() {
        let size = batch(0, 1, 1).len() as u32;
        let mut redo = Redo::new(None, LeaderEpoch::new(-1), 4096);
        for i in 0..3 {
            offer(&mut redo, 0, i * size, i64::from(i), 1, 1);
        }
        assert_eq!(offer(&mut redo, 0, size, 1, 1, 2), RedoVerdict::Taken);
        assert_eq!(redo.end, point(0, 2 * size, 2));
        assert_eq!(redo.segments[0].batches.concat(), [batch(0, 1, 1), batch(1, 1, 2)].concat());
    }

    #[test]
    fn the_same_entries_again_change_nothing() {
        let size = batch(0, 1, 1).len() as u32;
        let mut redo = Redo::new(None, LeaderEpoch::new(-1), 4096);
        for i in 0..3 {
            offer(&mut redo, 0, i * size, i64::from(i), 1, 1);
        }
        redo.written();
        for i in 0..3 {
            assert_eq!(offer(&mut redo, 0, i * size, i64::from(i), 1, 1), RedoVerdict::Skipped);
        }
        assert!(redo.is_empty());
    }
}
