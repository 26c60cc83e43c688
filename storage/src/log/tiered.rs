//! What a log tells and takes when its older records are in another tier. Its own log start is then only the *local start*.

use coreline_wire::ids::Offset;

use super::producer_state::ProducerTable;
use super::{Log, index_loader};
use crate::error::StorageError;
use crate::io::Disk;

impl<D: Disk> Log<D> {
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
    pub async fn bytes_from(&self, offset: Offset) -> Result<u64, StorageError> {
        let _reading = self.begin_read().await;
        let is_inside = |segment: &&crate::segment::Segment| segment.base_offset < offset && offset < segment.next_offset;
        let split = self.0.state.borrow().segments.floor(offset).filter(is_inside).map(|segment| segment.base_offset);
        if let Some(base) = split {
            index_loader::ensure(&*self.0.store()?, &self.0, base).await?;
        }
        let state = self.0.state.borrow();
        let later = state.segments.iter().rev().take_while(|segment| segment.next_offset > offset);
        let bytes = later.map(|segment| {
            let entry =
                Some(segment).filter(is_inside).and_then(|segment| segment.index.offsets.floor_by_offset(offset - segment.base_offset));
            u64::from(segment.size - entry.map_or(0, |entry| entry.position))
        });
        Ok(bytes.sum())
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
