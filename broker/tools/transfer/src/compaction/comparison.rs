//! Decides from the records alone whether the gaps in the copy of a partition are harmless. Pure.
//!
//! A gap may hide a tombstone or a transaction marker that compaction has removed. Settings say nothing about that, since they may have
//! been different yesterday. But compaction removes either only after the records that it concerns. So the copy is laid beside the
//! partition, and each stored record that has vanished from the partition needs an explanation:
//!
//! - A later committed record has its key. Otherwise the key was deleted, and the copy would bring it back.
//! - Or the copy has the marker that aborts it. If a gap follows the vanished batches of a transaction, the next stored marker of its
//!   producer may be that of a later transaction, and would commit aborted records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use coreline_wire::record::BatchHeader;
use coreline_wire::record::control::EndTransactionMarker;

use super::{Batch, SOURCE, align};

/// Most keys and transactions that wait for an explanation, which is about 100 MiB. With more, the partition is copied anew.
const WAITING_MAX: usize = 2_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the copy cannot be shown to be right")]
pub(crate) struct Unproven;

/// Takes the batches of the copy and of the partition in the order of their offsets.
#[derive(Debug, Default)]
pub(crate) struct Comparison<'a> {
    /// Of the copy.
    offsets: Range<i64>,
    /// Gaps below it are known to be harmless.
    proven_to: i64,
    /// The offsets at which this command's fetches began, ascending. Nothing is known of the fetches below the first.
    fetches: &'a [i64],
    /// Where the last stored batch ended.
    reached: i64,
    /// Where the last run of offsets without any stored batch ended.
    hole_end: i64,
    /// Stored values that the partition no longer has.
    vanished: BTreeSet<Keyed>,
    /// By producer id.
    open: BTreeMap<i64, Transaction>,
    /// The entries in the lists of `open`.
    listed: usize,
}

/// A record, ordered by key first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Keyed {
    key_hash: u128,
    offset: i64,
}

#[derive(Debug, Default)]
struct Transaction {
    /// Where its last batch ended.
    end: i64,
    /// The partition still has some of its records, and so has the marker that follows them.
    has_survivors: bool,
    may_lack_marker: bool,
    /// These need no explanation if it aborts.
    vanished: Vec<Keyed>,
    /// These explain earlier records of their keys if it commits.
    replacing: Vec<Keyed>,
}

impl<'a> Comparison<'a> {
    pub(crate) fn new(offsets: Range<i64>, proven_to: i64, fetches: &'a [i64]) -> Comparison<'a> {
        Comparison { reached: offsets.start, hole_end: offsets.start, offsets, proven_to, fetches, ..Comparison::default() }
    }

    /// A batch of the copy, with the partition's batch of the same base offset.
    pub(crate) fn stored(&mut self, stored: &Batch, live: Option<&Batch>) -> Result<(), Unproven> {
        let header = &stored.header;
        let identity = |it: &BatchHeader| (it.last_offset_delta, it.producer_id, it.partition_leader_epoch);
        if live.is_some_and(|live| identity(&live.header) != identity(header)) {
            return Err(Unproven);
        }
        let marker = EndTransactionMarker::of_batch(header, &stored.bytes);
        if header.attributes.is_control() && marker.is_none() {
            // An emptied marker no longer says how its transaction ended, so it counts as a hole.
            return Ok(());
        }
        self.reach(header.base_offset);
        self.reached = header.next_offset();
        self.doubt(header.producer_id);
        if let Some(marker) = marker {
            let of_live = live.and_then(|live| EndTransactionMarker::of_batch(&live.header, &live.bytes));
            if of_live.is_some_and(|other| other.committed != marker.committed) {
                return Err(Unproven);
            }
            return self.end_transaction(header.producer_id, marker.committed);
        }
        let is_unchanged = live.is_some_and(|live| live.header.crc == header.crc);
        if header.attributes.is_transactional() {
            let transaction = self.open.entry(header.producer_id).or_default();
            transaction.end = header.next_offset();
            transaction.has_survivors |= is_unchanged || live.is_some_and(|live| live.header.record_count > 0);
        }
        if is_unchanged {
            self.survivors(stored);
        } else {
            self.changed(stored, live)?;
        }
        self.check_bound()
    }

    /// A batch of the partition within the copy's offsets that the copy lacks. The partition then has another history.
    pub(crate) fn unstored(&self, live: &Batch) -> Result<(), Unproven> {
        if live.header.record_count == 0 { Ok(()) } else { Err(Unproven) }
    }

    /// After the last stored batch.
    pub(crate) fn end_of_copy(&mut self) -> Result<(), Unproven> {
        self.reach(self.offsets.end);
        for producer_id in Vec::from_iter(self.open.keys().copied()) {
            self.doubt(producer_id);
        }
        for transaction in self.open.values_mut() {
            // A later backup would store the next marker without another comparison.
            if transaction.may_lack_marker {
                return Err(Unproven);
            }
            // A restore aborts what is open.
            for record in &transaction.vanished {
                self.vanished.remove(record);
            }
        }
        Ok(())
    }

    /// A batch of the partition behind the copy.
    pub(crate) fn later(&mut self, live: &Batch) -> Result<(), Unproven> {
        let header = &live.header;
        match EndTransactionMarker::of_batch(header, &live.bytes) {
            Some(marker) => self.end_transaction(header.producer_id, marker.committed)?,
            None if header.attributes.is_control() => {}
            None => self.survivors(live),
        }
        self.check_bound()
    }

    /// Whether every vanished record so far has its explanation.
    pub(crate) fn is_explained(&self) -> bool {
        self.vanished.is_empty()
    }

    fn reach(&mut self, offset: i64) {
        if offset > self.reached {
            self.hole_end = offset;
        }
    }

    /// Notes if the producer's marker can have been in a hole since its last batch.
    fn doubt(&mut self, producer_id: i64) {
        let Some(transaction) = self.open.get_mut(&producer_id) else { return };
        let has_hole = self.hole_end > transaction.end.max(self.proven_to);
        // One fetch shows one state of the log, in which no batch has lost its marker.
        let next_fetch = self.fetches.partition_point(|offset| *offset < transaction.end);
        let is_fetched_apart = next_fetch == 0 || self.fetches.get(next_fetch).is_some_and(|offset| *offset < self.hole_end);
        transaction.may_lack_marker |= has_hole && is_fetched_apart && !transaction.has_survivors;
    }

    fn end_transaction(&mut self, producer_id: i64, is_committed: bool) -> Result<(), Unproven> {
        let Some(transaction) = self.open.remove(&producer_id) else { return Ok(()) };
        self.listed -= transaction.vanished.len() + transaction.replacing.len();
        if !is_committed {
            transaction.vanished.iter().for_each(|record| _ = self.vanished.remove(record));
        } else if transaction.may_lack_marker {
            return Err(Unproven);
        } else {
            transaction.replacing.into_iter().for_each(|record| self.explain(record));
        }
        Ok(())
    }

    /// Compaction learns no key from a batch that it cannot decode, so neither does this.
    fn survivors(&mut self, batch: &Batch) {
        if self.vanished.is_empty() {
            return;
        }
        for record in align([Some(batch), None]).unwrap_or_default() {
            if let Some(key_hash) = record.key {
                self.replace(&batch.header, Keyed { key_hash, offset: record.offset });
            }
        }
    }

    fn changed(&mut self, stored: &Batch, live: Option<&Batch>) -> Result<(), Unproven> {
        for record in align([live, Some(stored)]).map_err(|_| Unproven)? {
            match (record.only_on, record.key) {
                // The partition has another history.
                (Some(SOURCE), _) => return Err(Unproven),
                _ if record.offset < self.offsets.start => {}
                (only_on, Some(key_hash)) => {
                    let keyed = Keyed { key_hash, offset: record.offset };
                    self.replace(&stored.header, keyed);
                    if only_on.is_some() && !record.is_tombstone {
                        self.vanish(&stored.header, keyed);
                    }
                }
                // No later record can explain one without a key.
                (Some(_), None) => return Err(Unproven),
                (None, None) => {}
            }
        }
        Ok(())
    }

    fn vanish(&mut self, header: &BatchHeader, record: Keyed) {
        self.vanished.insert(record);
        if header.attributes.is_transactional() {
            self.open.entry(header.producer_id).or_default().vanished.push(record);
            self.listed += 1;
        }
    }

    /// The record explains the earlier ones of its key, at once or when its transaction commits.
    fn replace(&mut self, header: &BatchHeader, record: Keyed) {
        if !header.attributes.is_transactional() {
            self.explain(record);
        } else if self.first_before(record).is_some() {
            self.open.entry(header.producer_id).or_default().replacing.push(record);
            self.listed += 1;
        }
    }

    fn explain(&mut self, record: Keyed) {
        while let Some(earlier) = self.first_before(record) {
            self.vanished.remove(&earlier);
        }
    }

    fn first_before(&self, record: Keyed) -> Option<Keyed> {
        self.vanished.range(Keyed { offset: i64::MIN, ..record }..record).next().copied()
    }

    fn check_bound(&self) -> Result<(), Unproven> {
        if self.vanished.len() + self.open.len() + self.listed > WAITING_MAX { Err(Unproven) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::record::batch::patch_base_offset;
    use coreline_wire::record::retain::Rewriter;
    use coreline_wire::record::{BatchBuilder, Records};

    use super::*;

    #[derive(Debug, PartialEq)]
    enum Outcome {
        Sound,
        SoundWithLater,
        Anew,
    }

    fn batch(bytes: Vec<u8>) -> Batch {
        Batch { header: BatchHeader::parse(&bytes).unwrap(), bytes: bytes.into() }
    }

    /// `3:a=x` is a record at offset 3 and `3:a=` a tombstone. With `T` before the key they are in a transaction, which `3:commit` ends.
    fn log(text: &str) -> Vec<Batch> {
        let one = |word: &str| {
            let (offset, content) = word.split_once(':').unwrap();
            let mut bytes = match content.split_once('=') {
                None => EndTransactionMarker { committed: content == "commit", coordinator_epoch: 0 }.batch(7, 0, 0).to_vec(),
                Some((key, value)) => {
                    let mut builder =
                        if key.starts_with('T') { BatchBuilder::new().producer(7, 0, 0).transactional() } else { BatchBuilder::new() };
                    let key = Some(key.trim_start_matches('T').as_bytes()).filter(|key| !key.is_empty());
                    builder.push(0, key, Some(value.as_bytes()).filter(|value| !value.is_empty()), &[]);
                    builder.build().unwrap().to_vec()
                }
            };
            patch_base_offset(&mut bytes, offset.parse().unwrap());
            batch(bytes)
        };
        text.split(' ').map(one).collect()
    }

    fn compare(mut comparison: Comparison<'_>, copy: &[Batch], live: &[Batch]) -> Result<Outcome, Unproven> {
        let at = |log: &'_ [Batch], offset| log.iter().find(|batch| batch.header.base_offset == offset).cloned();
        let end = comparison.offsets.end;
        for offset in 0..end {
            match (at(copy, offset), at(live, offset)) {
                (Some(stored), live) => comparison.stored(&stored, live.as_ref())?,
                (None, Some(live)) => comparison.unstored(&live)?,
                (None, None) => {}
            }
        }
        comparison.end_of_copy()?;
        if comparison.is_explained() {
            return Ok(Outcome::Sound);
        }
        live.iter().filter(|batch| batch.header.base_offset >= end).try_for_each(|batch| comparison.later(batch))?;
        if comparison.is_explained() { Ok(Outcome::SoundWithLater) } else { Err(Unproven) }
    }

    /// The copy ends at offset 10. An earlier backup has copied it up to `earlier`.
    fn outcome(earlier: i64, copy: &str, live: &str) -> Outcome {
        compare(Comparison::new(0..10, earlier, &[earlier]), &log(copy), &log(live)).unwrap_or(Outcome::Anew)
    }

    #[test]
    fn a_vanished_value_needs_a_later_committed_record_of_its_key() {
        for (case, copy, live, expected) in [
            ("nothing vanished", "0:a=1 9:z=1", "0:a=1 9:z=1", Outcome::Sound),
            ("replaced", "0:a=1 5:a=3 9:z=1", "5:a=3 9:z=1", Outcome::Sound),
            ("its tombstone was missed", "0:a=1 9:z=1", "9:z=1", Outcome::Anew),
            ("its tombstone was copied in time", "0:a=1 1:a= 9:z=1", "9:z=1", Outcome::Sound),
            ("written again after a copied tombstone", "0:a=1 1:a= 2:a=2 9:z=1", "9:z=1", Outcome::Anew),
            ("replaced behind the copy", "0:a=1 9:z=1", "9:z=1 12:a=2", Outcome::SoundWithLater),
            ("replaced by a transaction", "0:a=1 5:Ta=2 6:commit", "5:Ta=2 6:commit", Outcome::Sound),
            ("only an aborted record follows", "0:a=1 5:Ta=2 6:abort", "5:Ta=2 6:abort", Outcome::Anew),
            ("only an open transaction follows", "0:a=1 9:Ta=2", "9:Ta=2", Outcome::Anew),
            ("that commits behind the copy", "0:a=1 9:Ta=2", "9:Ta=2 10:commit", Outcome::SoundWithLater),
            ("an older record commits later", "0:Ta=1 1:a=2 2:commit 9:z=1", "0:Ta=1 2:commit 9:z=1", Outcome::Anew),
            ("no key", "0:=1 9:z=1", "9:z=1", Outcome::Anew),
        ] {
            assert_eq!(outcome(3, copy, live), expected, "{case}");
        }
    }

    #[test]
    fn a_transaction_whose_marker_may_be_in_a_gap_is_not_committed() {
        for (case, earlier, copy, live, expected) in [
            ("its own abort", 1, "0:Ta=1 1:abort 9:z=1", "9:z=1", Outcome::Sound),
            ("the next one's commit", 1, "0:Ta=1 2:Tb=1 3:commit 9:a=2", "2:Tb=1 3:commit 9:a=2", Outcome::Anew),
            ("the next one's commit is yet to come", 1, "0:Ta=1 9:a=2", "9:a=2", Outcome::Anew),
            ("its records are still there", 1, "0:Ta=1 3:commit 9:z=1", "0:Ta=1 3:commit 9:z=1", Outcome::Sound),
            ("the gap was proven before", 5, "0:Ta=1 3:commit 9:a=2", "9:a=2", Outcome::Sound),
            ("one fetch had it all", 1, "0:z=1 2:Ta=1 5:commit 9:a=2", "0:z=1 9:a=2", Outcome::Sound),
            ("a committed tombstone would be aborted", 2, "0:a=1 1:Ta= 5:Tb=1 6:abort", "5:Tb=1 6:abort", Outcome::Anew),
        ] {
            assert_eq!(outcome(earlier, copy, live), expected, "{case}");
        }
    }

    #[test]
    fn another_history_under_the_same_topic_id_is_found() {
        assert_eq!(outcome(3, "0:a=1 9:z=1", "0:a=2 9:z=1"), Outcome::Anew);
        assert_eq!(outcome(3, "0:a=1 9:z=1", "0:a=1 1:b=1 9:z=1"), Outcome::Anew);
        assert_eq!(outcome(3, "0:Ta=1 1:commit", "0:Ta=1 1:abort"), Outcome::Anew);
    }

    #[test]
    fn a_batch_that_has_lost_some_records_is_compared_record_by_record() {
        let mut builder = BatchBuilder::new();
        [b"a", b"b"].into_iter().for_each(|key| builder.push(0, Some(key), Some(b"1"), &[]));
        let whole = batch(builder.build().unwrap().to_vec());
        let payload = &whole.bytes[coreline_wire::record::batch::HEADER_BYTES..];
        let mut records = Records::new(payload, 2).unwrap();
        records.next();
        let raw = &payload[records.position()..];
        let mut rewriter = Rewriter::new(&whole.header, None);
        rewriter.push(&whole.header, &records.next().unwrap().unwrap(), raw).unwrap();
        let mut bytes = Vec::new();
        rewriter.finish(&mut bytes).unwrap();
        let only_b = batch(bytes);
        let with = |first: &Batch, rest: &str| [vec![first.clone()], log(rest)].concat();
        let run = |start, rest| compare(Comparison::new(start..10, 2, &[2]), &with(&whole, rest), &with(&only_b, rest));
        assert_eq!(run(0, "9:a=2"), Ok(Outcome::Sound));
        assert_eq!(run(0, "9:b=2"), Err(Unproven));
        // The vanished record is below the log start.
        assert_eq!(run(1, "9:b=2"), Ok(Outcome::Sound));
    }
}
