//! What a log tells and takes when its older records are in another tier. Its own log start is then only the *local start*.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes;
use coreline_wire::ids::Offset;

use super::producer_state::ProducerTable;
use super::read::read_plan::SegmentRange;
use super::shard_logs::ShardLogs;
use super::write::segment_writer::segment_file;
use super::{Log, index_loader};
use crate::data_dir::lost;
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, DiskBuffer, DiskFile, OpenMode};
use crate::segment::name;

/// Bytes that are copied at once, a multiple of any alignment.
const COPY_BYTES: u32 = 512 << 10;

impl<D: Disk> Log<D> {
    /// With a tier, a log that is reset, or whose producers are rebuilt from its batches, lacks the producers before its start.
    pub fn set_has_tier(&self, has_tier: bool) {
        self.0.has_tier.set(has_tier);
    }

    /// True from then on until [`Log::adopt_producers`], also after a crash. False while the producers are not loaded.
    pub fn lacks_earlier_producers(&self) -> bool {
        self.0.state.borrow().producers.lacks_earlier
    }

    /// The base offset of the segment that has this offset, or would get it. The log start for an earlier one.
    pub fn segment_start(&self, offset: Offset) -> Offset {
        let state = self.0.state.borrow();
        state.segments.floor(offset).map_or(state.log_start, |segment| segment.base_offset.max(state.log_start))
    }

    /// The bytes from this offset on, if the records of its segment are of equal size. Reads nothing.
    pub fn estimate_bytes_from(&self, offset: Offset) -> u64 {
        let state = self.0.state.borrow();
        let later = state.segments.iter().rev().take_while(|segment| segment.next_offset > offset);
        let bytes = later.map(|segment| {
            let records = (segment.next_offset - segment.base_offset).max(1) as u128;
            let wanted = (segment.next_offset - segment.base_offset.max(offset)) as u128;
            (u128::from(segment.size) * wanted / records) as u64
        });
        bytes.sum()
    }

    /// The bytes of the batches from this offset on, and at most `index.interval.bytes` more. May read an index.
    pub async fn bytes_from(&self, offset: Offset) -> StorageResult<u64> {
        let _reading = self.begin_read().await;
        Ok(self.ranges_from(offset).await?.iter().map(|range| u64::from(range.to - range.from)).sum())
    }

    /// Where those bytes are, in order. The first range begins with a batch.
    pub(super) async fn ranges_from(&self, offset: Offset) -> StorageResult<Vec<SegmentRange>> {
        let is_inside = |segment: &&crate::segment::Segment| segment.base_offset < offset && offset < segment.next_offset;
        let split = self.0.state.borrow().segments.floor(offset).filter(is_inside).map(|segment| segment.base_offset);
        if let Some(base) = split {
            index_loader::ensure(&*self.0.store()?, &self.0, base).await?;
        }
        let state = self.0.state.borrow();
        let later = state.segments.iter().rev().take_while(|segment| segment.next_offset > offset);
        let ranges = later.map(|segment| {
            let entry =
                Some(segment).filter(is_inside).and_then(|segment| segment.index.offsets.floor_by_offset(offset - segment.base_offset));
            SegmentRange { segment_base: segment.base_offset, from: entry.map_or(0, |entry| entry.position), to: segment.size }
        });
        let mut ranges = Vec::from_iter(ranges);
        ranges.reverse();
        Ok(ranges)
    }

    /// Takes over the batches that `earlier` remembers below the log start, so that their retries are recognized. Saved with the next
    /// checkpoint. False if the log's own producers are not loaded, or it is being cut.
    pub fn adopt_producers(&self, earlier: ProducerTable) -> bool {
        let mut state = self.0.state.borrow_mut();
        if state.producers_missing || state.closed || state.cuts.is_running() {
            return false;
        }
        let log_start = state.log_start;
        if state.producers.adopt(earlier, log_start) {
            state.producers_changed = true;
            state.producers_amended = None;
            self.0.store().iter().for_each(|store| store.mark_dirty(self.0.tp));
        }
        true
    }

    /// Copies the segments with records from this offset on to a new folder of `lost/`, durably, and returns that. Damaged bytes are
    /// copied as they are. The log must not be appended to or cut meanwhile.
    pub async fn copy_to_lost(&self, offset: Offset) -> StorageResult<PathBuf> {
        let _reading = self.begin_read().await;
        let store = self.0.store()?;
        let segments = {
            let state = self.0.state.borrow();
            let wanted = state.segments.iter().filter(|segment| segment.next_offset > offset && segment.size > 0);
            Vec::from_iter(wanted.map(|segment| (segment.base_offset, segment.size)))
        };
        store.check_space_for(&self.0.dir, segments.iter().map(|(_, size)| u64::from(*size)).sum()).await?;
        let folder = lost::free_path(&store.disk, &store.dir, &self.0.tp.to_string()).await?;
        store.disk.create_dir(&folder).await?;
        let copied = async {
            for &(base, size) in &segments {
                self.copy_segment(&store, base, size, &folder).await?;
            }
            for changed in folder.ancestors().take(2) {
                store.disk.sync_dir(changed).await?;
            }
            Ok::<(), StorageError>(())
        };
        if let Err(error) = copied.await {
            // The log still has all of it, and the next try begins anew.
            store.disk.remove_dir_all(&folder).await?;
            return Err(error);
        }
        Ok(folder)
    }

    async fn copy_segment(&self, store: &ShardLogs<D>, base: Offset, size: u32, folder: &Path) -> StorageResult<()> {
        let copy = store.disk.open(&folder.join(name::log_file(base)), OpenMode::CreateNew).await?;
        for from in (0..size).step_by(COPY_BYTES as usize) {
            let to = size.min(from + COPY_BYTES);
            let bytes = self.read_unchecked(store, base, from..to).await?;
            let mut buffer = store.disk.buffer(((to - from) as usize).next_multiple_of(store.disk.alignment()));
            buffer.bytes_mut()[..bytes.len()].copy_from_slice(&bytes);
            copy.write_at(Rc::new(buffer), u64::from(from)).await?;
        }
        copy.truncate(u64::from(size)).await?;
        Ok(copy.sync().await?)
    }

    /// Bytes of a segment as they are, also if they are damaged.
    pub(super) async fn read_unchecked(&self, store: &ShardLogs<D>, base: Offset, range: Range<u32>) -> StorageResult<Bytes> {
        match store.segment(&self.0, base).read_raw(range.start, range.end).await {
            // The file is too short, or its last block is damaged.
            Err(StorageError::Corrupt { .. }) => {
                Ok(segment_file(store, &self.0, base).await?.read_at(u64::from(range.start), range.len()).await?.into())
            }
            read => read?.ok_or(StorageError::Closed),
        }
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::ids::{ProducerEpoch, ProducerId};

    use super::super::producer_state::{ProducerBatch, ProducerVerdict};
    use super::*;

    /// Producer, epoch and sequence of a batch with one record.
    type Sent = (i64, i16, i32);

    fn batch((id, epoch, first_sequence): Sent) -> ProducerBatch {
        ProducerBatch { producer_id: ProducerId::new(id), epoch: ProducerEpoch::new(epoch), first_sequence, last_offset_delta: 0 }
    }

    #[test]
    fn a_snapshot_remembers_that_earlier_producers_are_missing() {
        let start = Offset::new(7);
        let mut table = ProducerTable::default();
        table.lacks_earlier = true;
        assert!(!table.is_empty());
        table.apply(&batch((1, 0, 0)), start, -1, 0, 10);
        let (mut read, _) = ProducerTable::decode(&table.encode(start)).unwrap();
        assert_eq!((&read, read.len()), (&table, 1));
        assert!(read.adopt(ProducerTable::default(), start));
        assert!(!ProducerTable::decode(&read.encode(start)).unwrap().0.lacks_earlier);
    }

    #[test]
    fn a_table_adopts_the_last_batches_below_its_start_and_changes_none_of_its_own() {
        let log: [Sent; 11] =
            [(1, 0, 0), (2, 0, 0), (2, 0, 1), (2, 0, 2), (3, 0, 0), (4, 0, 0), (2, 0, 3), (4, 0, 1), (2, 0, 4), (2, 0, 5), (3, 1, 0)];
        let table = |offsets: std::ops::Range<usize>| {
            let mut table = ProducerTable::default();
            offsets.for_each(|at| table.apply(&batch(log[at]), Offset::new(at as i64), -1, 0, 10));
            table
        };
        let stored_at = |table: &ProducerTable, sent| match table.check(&batch(sent)) {
            Ok(ProducerVerdict::Duplicate(mark)) => Some(mark.base_offset.get()),
            _ => None,
        };
        // The pack ends after the start of the log.
        let (earlier, start, mut own) = (table(0..8), Offset::new(6), table(6..11));
        assert!(own.adopt(earlier.clone(), start));
        assert_eq!(log.map(|sent| stored_at(&own, sent)), log.map(|sent| stored_at(&table(0..11), sent)));
        assert!(!own.adopt(earlier.clone(), start));
        // A batch that is still to be copied must not pass for stored.
        let mut empty = ProducerTable::default();
        assert!(empty.adopt(earlier, start));
        assert_eq!([0, 6, 7].map(|at| stored_at(&empty, log[at])), [Some(0), None, None]);
    }
}
