//! Leader epochs of one log: epoch -> first offset written under it; where two logs diverge (KIP-101, KIP-279).
//!
//! Epochs and their start offsets both strictly increase. Lives in memory, is saved in the checkpoint table and rebuilt above the recovery
//! point by replaying batches. Callers: appender, `recovery/write.rs`, `Log::epoch_end_offset`.

use coreline_wire::ids::{LeaderEpoch, Offset};

/// One epoch and the first offset written under it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// Offset of the first batch with this epoch.
    pub start_offset: Offset,
}

/// The epochs of a log, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderEpochs {
    entries: Vec<EpochStart>,
}

impl LeaderEpochs {
    /// Builds from saved entries; an error text when they do not strictly increase.
    pub(crate) fn from_entries(entries: Vec<EpochStart>) -> Result<LeaderEpochs, &'static str> {
        let ordered = entries.windows(2).all(|w| w[0].epoch < w[1].epoch && w[0].start_offset < w[1].start_offset);
        let positive = entries.iter().all(|e| e.epoch > LeaderEpoch::NONE && e.start_offset > Offset::NONE);
        if ordered && positive { Ok(LeaderEpochs { entries }) } else { Err("leader epochs do not strictly increase") }
    }

    /// Entries, oldest first.
    pub fn entries(&self) -> &[EpochStart] {
        &self.entries
    }

    /// Epoch of the newest entry, -1 when there is none.
    #[inline]
    pub fn latest(&self) -> LeaderEpoch {
        self.entries.last().map_or(LeaderEpoch::NONE, |e| e.epoch)
    }

    /// Notes that a batch at `offset` has `epoch`. Epochs that are not newer than the latest change nothing (batches without an
    /// epoch have -1).
    #[inline(always)]
    pub fn observe(&mut self, epoch: LeaderEpoch, offset: Offset) {
        if epoch > self.latest() {
            self.begin(epoch, offset);
        }
    }

    #[cold]
    fn begin(&mut self, epoch: LeaderEpoch, offset: Offset) {
        // An epoch without records is replaced by the next one that starts at the same offset.
        while self.entries.last().is_some_and(|e| e.start_offset >= offset) {
            self.entries.pop();
        }
        self.entries.push(EpochStart { epoch, start_offset: offset });
    }

    /// Answer to OffsetForLeaderEpoch by a leader of epoch `current`: the largest epoch with records that is not above `epoch`, and the
    /// offset at which it ended (the start of the next epoch, or the log end: epochs under which nothing was written are known anyway). An
    /// epoch below all with records is answered with itself and the start of what follows: what it covered is gone from the log. `(-1, -1)`
    /// for epochs above `current`.
    pub fn end_offset(&self, epoch: LeaderEpoch, current: LeaderEpoch, log_end: Offset) -> (LeaderEpoch, Offset) {
        if epoch <= LeaderEpoch::NONE || epoch > current.max(self.latest()) {
            return (LeaderEpoch::NONE, Offset::NONE);
        }
        if epoch == current {
            return (epoch, log_end);
        }
        let after = self.entries.partition_point(|e| e.epoch <= epoch);
        let end = self.entries.get(after).map_or(log_end, |next| next.start_offset);
        // An epoch whose records are all deleted ends where it starts: skip it.
        let floor = after.checked_sub(1).map(|at| self.entries[at]).filter(|floor| floor.start_offset < end);
        (floor.map_or(epoch, |floor| floor.epoch), end)
    }

    /// Epoch of the batch at `offset`, -1 when unknown.
    pub fn at(&self, offset: Offset) -> LeaderEpoch {
        let after = self.entries.partition_point(|e| e.start_offset <= offset);
        after.checked_sub(1).map_or(LeaderEpoch::NONE, |at| self.entries[at].epoch)
    }

    /// Forgets epochs that end at or below the new log start; the one that covers it now starts there.
    pub fn truncate_front(&mut self, log_start: Offset) {
        let after = self.entries.partition_point(|e| e.start_offset <= log_start);
        if after > 1 {
            self.entries.drain(..after - 1);
        }
        if let Some(first) = self.entries.first_mut() {
            first.start_offset = first.start_offset.max(log_start);
        }
    }

    /// Forgets epochs that start at or above `end`.
    pub fn truncate_back(&mut self, end: Offset) {
        self.entries.retain(|e| e.start_offset < end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(entries: &[(i32, i64)]) -> LeaderEpochs {
        LeaderEpochs::from_entries(
            entries
                .iter()
                .map(|&(epoch, start_offset)| EpochStart { epoch: LeaderEpoch::new(epoch), start_offset: Offset::new(start_offset) })
                .collect(),
        )
        .unwrap()
    }

    /// Of a log that ends at 44.
    fn end_offset(epochs: &LeaderEpochs, asked: i32, current: i32) -> (i32, i64) {
        let (epoch, end) = epochs.end_offset(LeaderEpoch::new(asked), LeaderEpoch::new(current), Offset::new(44));
        (epoch.get(), end.get())
    }

    #[test]
    fn observe_keeps_both_columns_strictly_increasing() {
        let mut e = LeaderEpochs::default();
        for (epoch, offset) in [(-1, 0), (0, 0), (0, 5), (2, 9), (1, 12), (3, 9)] {
            e.observe(LeaderEpoch::new(epoch), Offset::new(offset));
        }
        assert_eq!(e, epochs(&[(0, 0), (3, 9)]));
    }

    #[test]
    fn end_offset_follows_kip_279() {
        let e = epochs(&[(1, 10), (3, 20), (6, 30)]);
        for (asked, expected) in
            [(0, (0, 10)), (1, (1, 20)), (2, (1, 20)), (3, (3, 30)), (5, (3, 30)), (6, (6, 44)), (7, (-1, -1)), (-1, (-1, -1))]
        {
            assert_eq!(end_offset(&e, asked, 6), expected, "epoch {asked}");
        }
    }

    /// As Kafka 4.3 answers after restarts without writes, also on a log whose records are all deleted or that never had any.
    #[test]
    fn epochs_without_records_are_known() {
        let e = epochs(&[(1, 10), (3, 20)]);
        for (asked, expected) in [(2, (1, 20)), (3, (3, 44)), (4, (3, 44)), (6, (3, 44)), (7, (7, 44)), (8, (-1, -1))] {
            assert_eq!(end_offset(&e, asked, 7), expected, "epoch {asked}");
        }
        for e in [epochs(&[(3, 44)]), epochs(&[])] {
            for (asked, expected) in [(0, (0, 44)), (3, (3, 44)), (5, (5, 44)), (7, (7, 44)), (8, (-1, -1)), (-1, (-1, -1))] {
                assert_eq!(end_offset(&e, asked, 7), expected, "epoch {asked}");
            }
        }
    }

    #[test]
    fn epoch_at_an_offset() {
        let e = epochs(&[(1, 10), (3, 20)]);
        for (offset, expected) in [(9, -1), (10, 1), (19, 1), (20, 3), (99, 3)] {
            assert_eq!(e.at(Offset::new(offset)).get(), expected);
        }
    }

    #[test]
    fn truncation_at_both_ends() {
        let mut e = epochs(&[(1, 10), (3, 20), (6, 30)]);
        e.truncate_front(Offset::new(25));
        assert_eq!(e, epochs(&[(3, 25), (6, 30)]));
        e.truncate_back(Offset::new(30));
        assert_eq!(e, epochs(&[(3, 25)]));
        assert_eq!(e.latest().get(), 3);
    }

    #[test]
    fn saved_entries_out_of_order_are_refused() {
        let bad = vec![
            EpochStart { epoch: LeaderEpoch::new(2), start_offset: Offset::new(5) },
            EpochStart { epoch: LeaderEpoch::new(2), start_offset: Offset::new(6) },
        ];
        assert!(LeaderEpochs::from_entries(bad).is_err());
    }
}
