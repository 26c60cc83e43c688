//! A live group has one kind at a time: classic, consumer protocol (KIP-848), share or streams. All kinds share the group ids.

use super::{ClassicGroup, Slot};
use crate::group::consumer::ConsumerGroup;
use crate::group::share::ShareGroup;
use crate::group::streams::StreamsGroup;

/// A live group.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::large_enum_variant)] // Most groups are classic.
pub enum Group {
    /// Members coordinate with JoinGroup and SyncGroup. Also a group that has only offsets.
    Classic(ClassicGroup),
    /// The coordinator computes the assignment, and members follow it by heartbeats.
    Consumer(Box<ConsumerGroup>),
    /// Members read the same partitions and acknowledge single records (KIP-932).
    Share(ShareGroup),
    /// The coordinator assigns the tasks of a Kafka Streams application (KIP-1071).
    Streams(Box<StreamsGroup>),
}

impl Group {
    /// The classic group, if it is one.
    pub fn classic(&self) -> Option<&ClassicGroup> {
        match self {
            Group::Classic(group) => Some(group),
            _ => None,
        }
    }
}

impl Slot {
    /// The classic group of this name; `None` for a group of another kind.
    pub(super) fn classic(&self, group_id: &str) -> Option<&ClassicGroup> {
        self.groups.get(group_id).and_then(Group::classic)
    }

    /// The classic group of this name, to change; `None` for a group of another kind.
    pub(super) fn classic_mut(&mut self, group_id: &str) -> Option<&mut ClassicGroup> {
        match self.groups.get_mut(group_id) {
            Some(Group::Classic(group)) => Some(group),
            _ => None,
        }
    }
}
