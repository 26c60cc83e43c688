//! `AppendProbe`: times the appends of a shard's followers until they are stored, one at a time. Pure.
//!
//! The appends that come meanwhile wait for the same disk, so they count with the one that is timed. Caller: `fetcher.rs`.

use coreline_wire::TopicPartition;
use coreline_wire::ids::Offset;

/// An append that is not stored after this time is given up: its partition may have left this shard.
const GIVEN_UP_US: u64 = 5_000_000;

/// See the head of the file.
#[derive(Default)]
pub(super) struct AppendProbe(Option<Timed>);

/// The append that is timed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Timed {
    partition: TopicPartition,
    end: Offset,
    pub(super) began_us: u64,
    /// This one and those since.
    pub(super) appends: u64,
}

impl AppendProbe {
    /// Notes an append that has made a log end at `end`.
    pub(super) fn appended(&mut self, partition: TopicPartition, end: Offset, began_us: u64) {
        match &mut self.0 {
            Some(timed) if began_us.saturating_sub(timed.began_us) < GIVEN_UP_US => timed.appends += 1,
            _ => self.0 = Some(Timed { partition, end, began_us, appends: 1 }),
        }
    }

    /// Returns the timed append if it is among the records that a partition has stored below `ack_end`.
    pub(super) fn stored(&mut self, partition: TopicPartition, ack_end: Offset) -> Option<Timed> {
        self.0.take_if(|timed| timed.partition == partition && timed.end <= ack_end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_during_a_wait_count_with_it_and_a_lost_one_is_given_up() {
        let [one, other] = [0, 1].map(|partition| TopicPartition { partition, ..TopicPartition::default() });
        let mut probe = AppendProbe::default();
        probe.appended(one, 10.into(), 100);
        probe.appended(other, 5.into(), 200);
        assert_eq!((probe.stored(other, 99.into()), probe.stored(one, 9.into())), (None, None));
        assert_eq!(probe.stored(one, 10.into()).map(|timed| (timed.began_us, timed.appends)), Some((100, 2)));
        probe.appended(one, 11.into(), 300);
        probe.appended(other, 6.into(), 300 + GIVEN_UP_US);
        assert_eq!(probe.stored(other, 6.into()).map(|timed| timed.appends), Some(1));
    }
}
