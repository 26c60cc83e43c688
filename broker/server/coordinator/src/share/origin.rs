//! `Origin`: what a share group found when it first met a topic, and where that makes it start in a partition without a start offset.
//!
//! `share.auto.offset.reset` applies once, to the partitions that the topic has at that moment. The origin keeps that moment, so the
//! choice does not depend on when a partition is first fetched. It is stored like the state of a partition with the number -1, which the
//! nodes of every release can keep, and which goes with the topic.

use coreline_metadata::config::resource_keys::ShareStart;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::{TopicId, TopicPartition};

use super::record::{Snapshot, Value};

/// See the module documentation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Origin {
    /// The partitions from this number on start at their first record.
    partitions: i32,
    /// In the others, the records from this time on are for the group.
    since_ms: i64,
}

/// Where a group starts in a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// At its stored start offset.
    Stored,
    /// At the first record.
    First,
    /// At the first record from this time on, which only the partition's leader can find.
    Since(i64),
    /// `share.auto.offset.reset` has yet to be applied.
    Open,
}

impl Origin {
    /// The origin of a group that gets every record. A group that has state in a topic but no origin has this one: an administrator or an
    /// earlier release has written the state, and nothing proves that the records of the other partitions are unwanted.
    pub const EVERYTHING: Origin = Origin { partitions: 0, since_ms: 0 };

    /// The origin of a group that meets a topic now.
    pub fn new(setting: ShareStart, partitions: i32, now_ms: i64) -> Origin {
        match setting {
            ShareStart::Earliest => Origin::EVERYTHING,
            // A record of this very millisecond may be in the log already.
            ShareStart::Latest => Origin { partitions, since_ms: now_ms.saturating_add(1) },
            ShareStart::Ago { ms } => Origin { partitions, since_ms: now_ms.saturating_sub(ms).max(0) },
        }
    }

    /// The partition under which the origin of a topic is stored.
    pub fn place(topic: TopicId) -> TopicPartition {
        TopicPartition { topic, partition: -1 }
    }

    /// Its stored form.
    pub fn to_snapshot(self) -> Snapshot {
        Snapshot { start: Offset::new(self.since_ms), log_epoch: LeaderEpoch::new(self.partitions), ranges: Vec::new() }
    }

    /// The reverse of [`Origin::to_snapshot`].
    pub fn of(snapshot: &Snapshot) -> Origin {
        Origin { partitions: snapshot.log_epoch.get(), since_ms: snapshot.start.get() }
    }
}

impl Start {
    /// Where a group with this origin and this state starts in a partition.
    pub fn of(origin: Option<Origin>, partition: i32, state: Option<&Value>) -> Start {
        match (state, origin) {
            (Some(state), _) if state.snapshot.start >= Offset::ZERO => Start::Stored,
            // An administrator has set the offset to -1.
            (Some(state), _) if state.stamp.state_epoch != 0 => Start::Open,
            (_, Some(origin)) if partition >= origin.partitions => Start::First,
            (_, Some(origin)) => Start::Since(origin.since_ms),
            (_, None) => Start::Open,
        }
    }
}

/// Whether a state shows that the group knows its topic. A leader that has only loaded it has chosen nothing yet.
pub fn shows_use(state: &Value) -> bool {
    state.snapshot.start >= Offset::ZERO || state.stamp.state_epoch != 0
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coreline_wire::ErrorCode;

    use super::*;
    use crate::share::record::Stamp;
    use crate::share::state::{Step, decide};

    fn after(known: Option<&Value>, step: Step) -> Value {
        decide(known, step, 0).unwrap().unwrap()
    }

    #[test]
    fn the_setting_applies_only_to_the_partitions_that_the_group_has_met() {
        let starts = |setting| [0, 1, 2, 9].map(|partition| Start::of(Some(Origin::new(setting, 2, 500)), partition, None));
        assert_eq!(starts(ShareStart::Latest), [Start::Since(501), Start::Since(501), Start::First, Start::First]);
        assert_eq!(starts(ShareStart::Ago { ms: 200 }), [Start::Since(300), Start::Since(300), Start::First, Start::First]);
        assert_eq!(starts(ShareStart::Earliest), [Start::First; 4]);
        assert_eq!(Start::of(None, 0, None), Start::Open);
        let origin = Origin::new(ShareStart::Ago { ms: i64::MAX }, 7, 500);
        assert_eq!(Origin::of(&origin.to_snapshot()), origin);
    }

    #[test]
    fn a_load_chooses_nothing_and_a_reset_overrides_the_origin() {
        let start = |state: &Value| Start::of(Some(Origin::EVERYTHING), 3, Some(state));
        let loaded = after(None, Step::Load(LeaderEpoch::new(2), 5));
        assert_eq!((start(&loaded), shows_use(&loaded)), (Start::First, false));
        let set = after(Some(&loaded), Step::Reset(Offset::new(8)));
        assert_eq!((start(&set), shows_use(&set)), (Start::Stored, true));
        let unset = after(Some(&set), Step::Reset(Offset::NONE));
        assert_eq!((start(&unset), shows_use(&unset)), (Start::Open, true));
    }

    #[test]
    fn a_first_start_offset_replaces_neither_another_one_nor_the_work_of_a_leader() {
        let choose = |stamp, start| Step::Write(stamp, Arc::new(Snapshot::at(Offset::new(start))));
        let chosen = after(None, choose(Stamp::NONE, 10));
        assert_eq!(decide(Some(&chosen), choose(Stamp::NONE, 20), 0), Err(ErrorCode::FencedStateEpoch));
        let loaded = after(None, Step::Load(LeaderEpoch::new(0), 1));
        assert_eq!(decide(Some(&loaded), choose(Stamp::NONE, 20), 0), Err(ErrorCode::FencedLeaderEpoch));
        let unset = after(Some(&loaded), Step::Reset(Offset::NONE));
        assert_eq!(after(Some(&unset), choose(unset.stamp, 30)).snapshot.start, Offset::new(30));
    }
}
