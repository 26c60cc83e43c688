//! A decision about a consumer group in progress: its durable state, changed by the records that the decision will write.

use std::sync::Arc;

use super::record::{Consumer, CurrentValue, MemberValue, Partitions, RegexValue, Target};
use super::state::ConsumerState;
use crate::group::roster::{self, Entry, TargetEpoch};

/// A state and the records that lead to it.
pub(super) type Draft<'a> = roster::Draft<'a, Consumer>;

impl Draft<'_> {
    pub(super) fn state(&self) -> &ConsumerState {
        &self.roster
    }

    /// Notes that the target assignment is that of the group's present epoch.
    pub(super) fn set_target_epoch(&mut self, timestamp_ms: i64) {
        self.push(Entry::TargetEpoch(Some(TargetEpoch { epoch: self.roster.group_epoch(), timestamp_ms }.into())));
    }

    pub(super) fn set_member(&mut self, member: &str, value: impl Into<Arc<MemberValue>>) {
        self.push(Entry::Member(member.to_owned(), Some(value.into())));
    }

    pub(super) fn set_target(&mut self, member: &str, partitions: Partitions) {
        self.push(Entry::Target(member.to_owned(), Some(Target { partitions }.into())));
    }

    pub(super) fn set_current(&mut self, member: &str, value: CurrentValue) {
        self.push(Entry::Current(member.to_owned(), Some(value.into())));
    }

    pub(super) fn set_regex(&mut self, regex: &str, value: Option<RegexValue>) {
        self.push(Entry::Regex(regex.to_owned(), value.map(Arc::new)));
    }

    /// Removes a member and frees its partitions. Only the entries that it has get tombstones.
    pub(super) fn remove_member(&mut self, member: &str) {
        if self.roster.current.contains_key(member) {
            self.push(Entry::Current(member.to_owned(), None));
        }
        if self.roster.targets.contains_key(member) {
            self.push(Entry::Target(member.to_owned(), None));
        }
        self.push(Entry::Member(member.to_owned(), None));
    }
}
