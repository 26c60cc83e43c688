//! Decides whether a follower's log continues into the leader's, and how the follower repairs it if not (KIP-101, KIP-279). Pure.
//!
//! Two logs that have a batch of the same leader epoch at the same offset are equal up to there. The leader names the end of the follower's
//! last epoch, the follower truncates and asks again, until they agree.

use coreline_storage::Log;
use coreline_storage::io::Disk;
use coreline_wire::ids::{LeaderEpoch, Offset};

use crate::planted::planted;

/// The offsets and epochs of a log.
pub trait LogShape {
    /// Its offsets and its last epoch.
    fn position(&self) -> LogPosition;
    /// The largest epoch with records that is not above `epoch`, and its end. `current` is the partition's leader epoch.
    fn epoch_end(&self, epoch: LeaderEpoch, current: LeaderEpoch) -> (LeaderEpoch, Offset);
}

impl<D: Disk> LogShape for Log<D> {
    fn position(&self) -> LogPosition {
        LogPosition {
            start: self.log_start_offset(),
            ack_end: self.ack_end_offset(),
            end: self.log_end_offset(),
            last_epoch: self.latest_epoch(),
        }
    }

    fn epoch_end(&self, epoch: LeaderEpoch, current: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.epoch_end_offset(epoch, current)
    }
}

/// How far a replica's log is. Part of the messages between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct LogPosition {
    /// The log start offset.
    pub start: Offset,
    /// Records below this offset satisfy the topic's durability class.
    pub ack_end: Offset,
    /// The log end offset.
    pub end: Offset,
    /// Epoch of the last batch, -1 for none.
    pub last_epoch: LeaderEpoch,
}

/// Why the leader's records cannot be appended to a follower's log. Part of the messages between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Mismatch {
    /// The follower has records that the leader does not have.
    Diverging {
        /// The leader's largest epoch that is not above the follower's last one; -1 if there is none to compare.
        epoch: LeaderEpoch,
        /// Its end in the leader's log.
        end: Offset,
    },
    /// The follower has no record that the leader still has. Its log has to begin anew at this offset.
    StartAt(Offset),
}

/// Compares a follower's position with the log of the leader of `epoch`. Returns the offset from which the follower needs records.
pub fn compare(log: &impl LogShape, epoch: LeaderEpoch, follower: LogPosition) -> Result<Offset, Mismatch> {
    let leader = log.position();
    if follower.end <= leader.start && follower.start < leader.start {
        // The log start may lie inside a batch. An empty follower gets that batch, begins its log there, and moves its start afterwards.
        let takes_gap = follower.start == follower.end && follower.last_epoch == LeaderEpoch::NONE && leader.start < leader.end;
        return if takes_gap { Ok(leader.start) } else { Err(Mismatch::StartAt(leader.start)) };
    }
    let (common, end) = match log.epoch_end(follower.last_epoch, epoch) {
        _ if follower.last_epoch == LeaderEpoch::NONE => (LeaderEpoch::NONE, leader.end),
        (LeaderEpoch::NONE, _) => (LeaderEpoch::NONE, leader.start),
        known => known,
    };
    if common < follower.last_epoch || end < follower.end { Err(Mismatch::Diverging { epoch: common, end }) } else { Ok(follower.end) }
}

/// What a follower does to its log after a [`Mismatch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// Remove the records from this offset on.
    Truncate(Offset),
    /// Remove all records and continue at this offset.
    Reset(Offset),
}

impl Repair {
    /// Decides for a follower in the leader epoch `current`.
    pub fn of(log: &impl LogShape, current: LeaderEpoch, high_watermark: Offset, mismatch: Mismatch) -> Repair {
        let end = match mismatch {
            Mismatch::StartAt(start) => return Repair::Reset(start),
            _ if planted!(TruncatedAtWatermark) && high_watermark < log.position().end => high_watermark,
            Mismatch::Diverging { epoch, end } if epoch == LeaderEpoch::NONE || planted!(OwnEpochEndIgnored) => end,
            Mismatch::Diverging { epoch, end } => end.min(log.epoch_end(epoch, current).1),
        };
        if end > log.position().start { Repair::Truncate(end) } else { Repair::Reset(end) }
    }

    /// The log end offset afterwards.
    pub fn end(self) -> Offset {
        match self {
            Repair::Truncate(end) | Repair::Reset(end) => end,
        }
    }

    /// True if it removes records below the high watermark, which producers and consumers may rely on.
    pub(crate) fn loses_records(self, own: LogPosition, high_watermark: Offset) -> bool {
        self.end().max(own.start) < high_watermark
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use coreline_storage::log::leader_epoch::LeaderEpochs;

    use super::*;

    /// A log by its start, its end and the first offset of each epoch.
    pub(crate) struct Shape(pub i64, pub i64, pub &'static [(i32, i64)]);

    impl Shape {
        fn epochs(&self) -> LeaderEpochs {
            let mut epochs = LeaderEpochs::default();
            self.2.iter().for_each(|&(epoch, offset)| epochs.observe(epoch.into(), offset.into()));
            epochs
        }
    }

    impl LogShape for Shape {
        fn position(&self) -> LogPosition {
            LogPosition { start: self.0.into(), ack_end: self.1.into(), end: self.1.into(), last_epoch: self.epochs().latest() }
        }

        fn epoch_end(&self, epoch: LeaderEpoch, current: LeaderEpoch) -> (LeaderEpoch, Offset) {
            self.epochs().end_offset(epoch, current, self.1.into())
        }
    }

    fn outcome(leader: &Shape, follower: &Shape) -> Result<i64, Repair> {
        let current = LeaderEpoch::new(9);
        compare(leader, current, follower.position()).map(Offset::get).map_err(|found| Repair::of(follower, current, Offset::ZERO, found))
    }

    #[test]
    fn a_follower_continues_truncates_or_begins_anew() {
        let leader = Shape(10, 50, &[(1, 10), (3, 20), (6, 40)]);
        let (truncate, reset) = (|end: i64| Err(Repair::Truncate(end.into())), |end: i64| Err(Repair::Reset(end.into())));
        for (why, follower, expected) in [
            ("behind", Shape(0, 30, &[(1, 0), (3, 20)]), Ok(30)),
            ("level, with epochs without records since", Shape(10, 50, &[(1, 10), (3, 20), (6, 40)]), Ok(50)),
            ("longer in its last epoch", Shape(0, 45, &[(1, 0), (3, 20)]), truncate(40)),
            ("an epoch that the leader never had", Shape(0, 35, &[(1, 0), (2, 15)]), truncate(15)),
            ("only deleted records", Shape(0, 10, &[(0, 0)]), reset(10)),
            ("new", Shape(0, 0, &[]), Ok(10)),
            ("empty and ahead", Shape(60, 60, &[]), reset(50)),
            ("diverges before its own start", Shape(45, 48, &[(3, 45)]), reset(40)),
            ("an epoch from the future", Shape(10, 30, &[(12, 10)]), reset(10)),
        ] {
            assert_eq!(outcome(&leader, &follower), expected, "{why}");
        }
        assert_eq!(outcome(&Shape(10, 10, &[]), &Shape(0, 0, &[])), reset(10), "no batch could bring it to the start");
        assert_eq!(outcome(&Shape(10, 10, &[]), &Shape(10, 10, &[(4, 10)])), Ok(10), "both are empty");
    }

    #[test]
    fn only_records_below_the_high_watermark_are_a_loss() {
        let own = Shape(10, 50, &[(1, 10)]).position();
        let loses = |repair: Repair, high_watermark: i64| repair.loses_records(own, high_watermark.into());
        assert!(loses(Repair::Truncate(29.into()), 30) && !loses(Repair::Truncate(30.into()), 30));
        assert!(loses(Repair::Reset(5.into()), 11) && !loses(Repair::Reset(5.into()), 10) && !loses(Repair::Reset(70.into()), 50));
    }
}
