//! `Setbacks`: the background work on single logs that has failed, and when it is tried again. Pure; at most three entries for each log.

use std::collections::BTreeMap;
use std::time::Duration;

use coreline_wire::ids::TopicPartition;

use crate::error::StorageError;

/// The wait after the first failure, which doubles up to the second value.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(300));

/// A kind of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Chore {
    /// Compaction of a log.
    Compaction,
    /// Retention of a log.
    Retention,
    /// Removal of the files of a deleted log.
    Removal,
}

impl Chore {
    /// Its name for operators.
    pub fn name(self) -> &'static str {
        match self {
            Chore::Compaction => "compaction",
            Chore::Retention => "retention",
            Chore::Removal => "removal of deleted files",
        }
    }
}

/// Work whose last attempt has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setback {
    /// The kind of work.
    pub chore: Chore,
    /// The log.
    pub partition: TopicPartition,
    /// The last error.
    pub error: String,
    wait: Duration,
    retry_at: Duration,
}

/// See the module documentation.
#[derive(Default)]
pub(crate) struct Setbacks(BTreeMap<(Chore, TopicPartition), Setback>);

impl Setbacks {
    /// Notes a failure, and returns the wait before the next attempt. After a full disk there is none, because the work may make room.
    pub(crate) fn note(&mut self, chore: Chore, partition: TopicPartition, error: &StorageError, now: Duration) -> Duration {
        let doubled = self.0.get(&(chore, partition)).map_or(RETRY.0, |known| (known.wait * 2).clamp(RETRY.0, RETRY.1));
        let wait = if error.is_disk_full() && chore == Chore::Compaction { Duration::ZERO } else { doubled };
        self.0.insert((chore, partition), Setback { chore, partition, error: error.to_string(), wait, retry_at: now + wait });
        wait
    }

    /// The work has succeeded, or is not needed any more.
    pub(crate) fn clear(&mut self, chore: Chore, partition: TopicPartition) {
        self.0.remove(&(chore, partition));
    }

    /// True until the next attempt is due.
    pub(crate) fn waits(&self, chore: Chore, partition: TopicPartition, now: Duration) -> bool {
        self.0.get(&(chore, partition)).is_some_and(|setback| now < setback.retry_at)
    }

    /// A log whose next attempt is due.
    pub(crate) fn due(&self, chore: Chore, now: Duration) -> Option<TopicPartition> {
        self.all().find(|setback| setback.chore == chore && setback.retry_at <= now).map(|setback| setback.partition)
    }

    pub(crate) fn retain(&mut self, stays: impl Fn(&Setback) -> bool) {
        self.0.retain(|_, setback| stays(setback));
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Setback> {
        self.0.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_up_to_a_bound_and_begins_anew_after_a_success() {
        let (mut setbacks, tp, now) = (Setbacks::default(), TopicPartition::default(), Duration::from_secs(50));
        let waits = [(); 11].map(|()| setbacks.note(Chore::Removal, tp, &StorageError::Full, now).as_secs());
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        assert!(setbacks.waits(Chore::Removal, tp, now) && !setbacks.waits(Chore::Compaction, tp, now));
        assert_eq!([now, now + RETRY.1].map(|now| setbacks.due(Chore::Removal, now)), [None, Some(tp)]);
        setbacks.clear(Chore::Removal, tp);
        assert_eq!(setbacks.note(Chore::Removal, tp, &StorageError::Full, now), RETRY.0);
    }
}
