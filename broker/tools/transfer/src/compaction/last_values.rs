//! `LastValues`: decides whether two logs agree although compaction has removed different records from each. Pure.
//!
//! The caller first gives it the batches of both sides, from which it learns the keys of the records that only one side has. Then it
//! gives it the committed records of each side. Each of those keys must have the same last value on both. If the keys are too many, they
//! are taken in several passes.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::record::BatchHeader;

use super::{Batch, align, fingerprint, with_records};

/// Most keys of one pass, which take about 110 MiB.
pub(crate) const KEYS_MAX: usize = 2_000_000;
/// What messages call the two sides.
pub(crate) const SIDES: [&str; 2] = ["source", "target"];

pub(crate) struct LastValues {
    /// By the fingerprint of a key, the offset of its last value on each side; -1 if it has none.
    last: BTreeMap<u128, [i64; 2]>,
    keys_max: usize,
    /// The lowest and highest fingerprint of this pass.
    slice: (u128, u128),
    /// Producers in a transaction of which both sides have records. Compaction keeps its marker.
    open: BTreeSet<i64>,
}

impl LastValues {
    pub(crate) fn new(keys_max: usize) -> LastValues {
        LastValues { last: BTreeMap::new(), keys_max, slice: (0, u128::MAX), open: BTreeSet::new() }
    }

    /// Takes a batch that both sides have.
    pub(crate) fn take_equal(&mut self, header: &BatchHeader) {
        if header.attributes.is_control() {
            self.open.remove(&header.producer_id);
        } else if header.attributes.is_transactional() && header.record_count > 0 {
            self.open.insert(header.producer_id);
        }
    }

    /// Takes the batches at one offset. Fails if compaction does not explain their difference.
    pub(crate) fn take_unequal(&mut self, pair: &[Option<Batch>; 2]) -> Result<(), String> {
        let [theirs, ours] = pair.each_ref().map(|batch| with_records(batch.as_ref()));
        let Some(Batch { header, .. }) = theirs.or(ours) else { return Ok(()) };
        let records = align([theirs, ours])?;
        if theirs.and(ours).is_some() {
            self.take_equal(header);
        } else if header.attributes.is_control() && self.open.contains(&header.producer_id) {
            return Err(format!("is a transaction marker that only the {} has", SIDES[usize::from(theirs.is_none())]));
        }
        // Kafka's compaction drops a record without a key, so such a record is no difference.
        let alone = records.iter().filter(|record| record.only_on.is_some() && !header.attributes.is_control());
        alone.filter_map(|record| record.key).for_each(|key| self.add(key));
        Ok(())
    }

    /// The number of keys that this pass has to compare.
    pub(crate) fn count(&self) -> usize {
        self.last.len()
    }

    /// Takes a committed record of one side, in the order of the offsets. A key that was written again from `stable` on is left out.
    pub(crate) fn take_committed(&mut self, side: usize, key: Option<&[u8]>, offset: i64, has_value: bool, stable: i64) {
        match key.map(fingerprint) {
            Some(key) if offset >= stable => _ = self.last.remove(&key),
            Some(key) => _ = self.last.entry(key).and_modify(|last| last[side] = if has_value { offset } else { -1 }),
            None => {}
        }
    }

    /// The first offset from `start` on that is the last value of its key on one side only.
    pub(crate) fn first_difference(&self, start: i64) -> Option<i64> {
        let unequal = self.last.values().filter(|[theirs, ours]| theirs != ours).map(|[theirs, ours]| *theirs.max(ours));
        unequal.filter(|offset| *offset >= start).min()
    }

    /// Turns to the keys that did not fit; false if there are none.
    pub(crate) fn next_pass(&mut self) -> bool {
        (self.last, self.open) = Default::default();
        self.slice = (self.slice.1.wrapping_add(1), u128::MAX);
        self.slice.0 > 0
    }

    fn add(&mut self, key: u128) {
        if (self.slice.0..=self.slice.1).contains(&key) {
            self.last.insert(key, [-1; 2]);
        }
        if self.last.len() > self.keys_max {
            self.slice.1 = self.last.pop_last().map_or(0, |(highest, _)| highest - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::record::BatchBuilder;
    use coreline_wire::record::control::EndTransactionMarker;

    use super::*;

    fn batch(records: &[(i32, &str, &str)]) -> Option<Batch> {
        let mut builder = BatchBuilder::new().producer(7, 0, 0).transactional();
        records.iter().for_each(|(delta, key, value)| builder.push_at(*delta, 5, Some(key.as_bytes()), Some(value.as_bytes()), &[]));
        builder.build().ok().map(|bytes| Batch { header: BatchHeader::parse(&bytes).unwrap(), bytes })
    }

    #[test]
    fn compaction_explains_missing_records_but_no_changed_one_and_no_missing_marker() {
        let (mut last_values, whole) = (LastValues::new(9), batch(&[(0, "a", "1"), (1, "b", "2")]));
        let marker = EndTransactionMarker { committed: false, coordinator_epoch: 0 }.batch(7, 0, 5);
        let skipped = [Some(Batch { header: BatchHeader::parse(&marker).unwrap(), bytes: marker }), None];
        assert_eq!(last_values.take_unequal(&skipped), Ok(()), "its transaction has no records left");
        assert_eq!(last_values.take_unequal(&[batch(&[(1, "b", "2")]), whole.clone()]), Ok(()));
        assert!(last_values.last.keys().eq([&fingerprint(b"a")]));
        assert!(last_values.take_unequal(&[batch(&[(1, "b", "3")]), whole]).is_err());
        assert!(last_values.take_unequal(&skipped).unwrap_err().contains("only the source"));
    }

    #[test]
    fn every_key_is_in_exactly_one_pass() {
        let (mut last_values, keys, mut seen) = (LastValues::new(3), [5, u128::MAX, 0, 9, 6, 5, 1, 7, 8], Vec::<u128>::new());
        while seen.is_empty() || last_values.next_pass() {
            keys.into_iter().for_each(|key| last_values.add(key));
            assert!(last_values.last.len() <= 3);
            seen.extend(last_values.last.keys());
        }
        assert_eq!(seen, [0, 1, 5, 6, 7, 8, 9, u128::MAX]);
    }
}
