//! Decides whether a log has no record between an offset and its end, after its leader has returned none.
//!
//! Empty answers prove nothing, however many they are: a broker also gives them while it waits for slow storage. So the topic must be one
//! that has gaps, the leader's time index must know no record there, and the leader must be seen to return the records that it does know.

use std::time::Duration;

use super::batches::Position;
use super::configs::{self, Resource};
use super::{ClientError, Cluster, Partition};

/// Timestamp in ListOffsets that requests the record with the greatest timestamp (KIP-734).
const NEWEST: i64 = -3;
/// Topic settings by which Apache Kafka and Confluent keep records outside the broker.
const TIERING: [&str; 2] = ["remote.storage.enable", "confluent.tier.enable"];

/// What the leader tells about a partition in other ways than by the fetch in question.
#[derive(Clone, Copy, Debug)]
struct Evidence {
    /// The offset of its first record, by the time index.
    first: Option<i64>,
    /// The offset of its newest record, by the time index.
    newest: Option<i64>,
    /// A fetch of the first record has returned it.
    returns_first: bool,
}

impl Evidence {
    fn shows_gap_from(self, offset: i64) -> bool {
        let knows_later_record = [self.first, self.newest].into_iter().flatten().any(|known| known >= offset);
        !knows_later_record && (self.first.is_none() || self.returns_first)
    }
}

impl Cluster {
    /// Whether compaction has left no record from this position to the end of the log.
    pub(super) fn is_gap(&mut self, node: i32, position: &Position) -> Result<bool, ClientError> {
        if !self.may_have_gaps(&position.partition.0)? {
            return Ok(false);
        }
        let first = self.record_by_time(&position.partition, 0)?;
        let newest = self.record_by_time(&position.partition, NEWEST)?;
        let returns_first = match first {
            Some(offset) => !self.fetch_alone(node, &Position { offset, ..position.clone() }, 1, Duration::ZERO)?.batches.is_empty(),
            None => false,
        };
        Ok(Evidence { first, newest, returns_first }.shows_gap_from(position.offset))
    }

    /// The offset of the first record with at least this timestamp.
    pub fn record_by_time(&mut self, partition: &Partition, time: i64) -> Result<Option<i64>, ClientError> {
        let found = self.offsets_at(std::slice::from_ref(partition), time, false)?;
        // Kafka answers for an empty log with its start and no timestamp.
        Ok(found.get(partition).filter(|at| at.offset >= 0 && at.timestamp >= 0).map(|at| at.offset))
    }

    /// A topic that is no longer compacted can have a gap too. Its copy waits for the next record, which loses nothing.
    fn may_have_gaps(&mut self, topic: &str) -> Result<bool, ClientError> {
        let rows = configs::describe(self, &Resource::Topic(topic.to_owned()), None)?;
        let value = |name: &str| rows.iter().find(|row| row.name == name).and_then(|row| row.value.as_deref());
        let is_compacted = value("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        Ok(is_compacted && TIERING.iter().all(|name| value(name) != Some("true")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_witness_can_refute_a_gap() {
        let gap = Evidence { first: Some(2), newest: Some(9), returns_first: true };
        assert!(gap.shows_gap_from(10));
        assert!(Evidence { first: None, newest: None, returns_first: false }.shows_gap_from(0), "no record is left");
        assert!(!gap.shows_gap_from(9), "the newest record is still to come");
        assert!(!Evidence { first: Some(10), newest: None, ..gap }.shows_gap_from(10));
        assert!(!Evidence { returns_first: false, ..gap }.shows_gap_from(10), "the leader returns nothing at all");
    }
}
