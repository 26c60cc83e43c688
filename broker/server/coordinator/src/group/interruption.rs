//! Tells where a running group goes on after an undelete, in the partitions in which it has committed nothing.
//!
//! Its members lose their positions with the topic, and no broker knows their `auto.offset.reset`. With `latest` they began at the end that
//! a partition had when they got it, so the place is the first record since that time, and at most the end at the deletion. But a group
//! that was reading older records elsewhere may not have reached this partition yet, so it begins at the first record.
//!
//! As in `added_partitions.rs`, each offset carries what is needed and hands it on to the next commit.

use coreline_wire::TopicId;
use coreline_wire::ids::Offset;

use super::added_partitions::{Stored, is_place_in};
use super::state::ClassicState;
use super::{Group, Slot};
use crate::group::record::{Interruption, OffsetValue};
use crate::messages::Resumption;

/// Most partitions whose leaders are asked whether the group was behind.
const WITNESSES_MAX: usize = 8;

impl Slot {
    /// For an offset whose topic loses or gets a name that the group reads.
    pub(super) fn interruption(&self, group: &str, value: &OffsetValue) -> Interruption {
        let assigned_ms = match self.groups.get(group) {
            Some(Group::Classic(group)) => group.is(ClassicState::Stable).then_some(group.state_timestamp_ms),
            Some(Group::Consumer(_)) => self.image.consumer.get(group).and_then(|roster| Some(roster.target_epoch.as_ref()?.timestamp_ms)),
            Some(Group::Streams(_)) => self.image.streams.get(group).and_then(|roster| Some(roster.target_epoch.as_ref()?.timestamp_ms)),
            Some(Group::Share(_)) | None => None,
        };
        let assigned_ms = assigned_ms.filter(|ms| *ms > 0);
        // A commit since then shows that the record before it was read. An earlier one shows only that its own record was not.
        let is_recent = assigned_ms.is_some_and(|ms| value.commit_timestamp_ms > ms);
        let backlog_from =
            if is_recent || value.offset < Offset::ZERO { value.offset } else { Offset::new(value.offset.get().saturating_add(1)) };
        Interruption { since_ms: assigned_ms.unwrap_or(value.commit_timestamp_ms), backlog_from }
    }
}

/// What the offsets of a group tell about its place in the other partitions of this topic.
pub(super) fn resumption(stored: &Stored, id: TopicId) -> Option<Resumption> {
    let all = || {
        stored.iter().filter(|(_, value)| is_place_in(value, id)).filter_map(|(partition, value)| Some((*partition, value.interruption?)))
    };
    let since_ms = all().map(|(_, one)| one.since_ms).max()?;
    let mut backlogs = Vec::from_iter(all().map(|(partition, one)| (partition, one.backlog_from)).filter(|(_, from)| *from > Offset::ZERO));
    backlogs.sort_unstable_by_key(|(partition, from)| (*from, *partition));
    backlogs.truncate(WITNESSES_MAX);
    Some(Resumption { since_ms, backlogs })
}

/// What a commit in a partition takes over.
pub(super) fn handed_on(stored: &Stored, id: TopicId, partition: i32, since_ms: i64) -> Interruption {
    let own = stored.get(&partition).filter(|value| value.topic_id == id).and_then(|value| value.interruption);
    Interruption { since_ms, backlog_from: own.map_or(Offset::NONE, |own| own.backlog_from) }
}
