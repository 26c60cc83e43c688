//! A decision in progress: the group's durable state, changed by the records that the decision will write.
//!
//! [`ConsumerState::replay`] defines the effect of each record, so it is implemented only once.

use super::state::ConsumerState;
use crate::group::consumer::record::{ConsumerRecord, CurrentValue, EpochValue, MemberValue, Partitions, RegexValue, TargetEpochValue};
use crate::group::trial::{Reversible, Trial};

/// A state and the records that lead to it.
pub(super) struct Draft<'a> {
    group: &'a str,
    state: Trial<'a, ConsumerState>,
    pub(super) records: Vec<ConsumerRecord>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(group: &'a str, state: Option<&'a mut ConsumerState>) -> Self {
        Draft { group, state: Trial::new(state), records: Vec::new() }
    }

    pub(super) fn state(&self) -> &ConsumerState {
        &self.state
    }

    pub(super) fn push(&mut self, record: ConsumerRecord) {
        self.state.take(&record);
        self.records.push(record);
    }

    pub(super) fn set_epoch(&mut self, value: EpochValue) {
        self.push(ConsumerRecord::Epoch { group: self.group.to_owned(), value: Some(value) });
    }

    pub(super) fn set_target_epoch(&mut self, value: TargetEpochValue) {
        self.push(ConsumerRecord::TargetEpoch { group: self.group.to_owned(), value: Some(value) });
    }

    pub(super) fn set_member(&mut self, member: &str, value: MemberValue) {
        self.push(ConsumerRecord::Member { group: self.group.to_owned(), member: member.to_owned(), value: Some(Box::new(value)) });
    }

    pub(super) fn set_target(&mut self, member: &str, value: Partitions) {
        self.push(ConsumerRecord::Target { group: self.group.to_owned(), member: member.to_owned(), value: Some(value) });
    }

    pub(super) fn set_current(&mut self, member: &str, value: CurrentValue) {
        self.push(ConsumerRecord::Current { group: self.group.to_owned(), member: member.to_owned(), value: Some(value) });
    }

    pub(super) fn set_regex(&mut self, regex: &str, value: Option<RegexValue>) {
        self.push(ConsumerRecord::Regex { group: self.group.to_owned(), regex: regex.to_owned(), value });
    }

    /// Removes a member and frees its partitions.
    pub(super) fn remove(&mut self, member: &str) {
        let (group, member) = (|| self.group.to_owned(), || member.to_owned());
        let records = [
            self.state.current.contains_key(&member()).then(|| ConsumerRecord::Current { group: group(), member: member(), value: None }),
            self.state.targets.contains_key(&member()).then(|| ConsumerRecord::Target { group: group(), member: member(), value: None }),
            Some(ConsumerRecord::Member { group: group(), member: member(), value: None }),
        ];
        records.into_iter().flatten().for_each(|record| self.push(record));
    }
}

impl Reversible for ConsumerState {
    type Step = ConsumerRecord;

    fn take(&mut self, record: &ConsumerRecord) {
        self.replay(record);
    }

    fn inverse(&self, record: &ConsumerRecord) -> ConsumerRecord {
        // Replay does not look at the group's name.
        let group = String::new();
        match record {
            ConsumerRecord::Epoch { .. } => ConsumerRecord::Epoch { group, value: self.epoch },
            ConsumerRecord::TargetEpoch { .. } => ConsumerRecord::TargetEpoch { group, value: self.target_epoch },
            ConsumerRecord::Member { member, .. } => {
                ConsumerRecord::Member { group, member: member.clone(), value: self.members.get(member).cloned().map(Box::new) }
            }
            ConsumerRecord::Target { member, .. } => {
                ConsumerRecord::Target { group, member: member.clone(), value: self.targets.get(member).cloned() }
            }
            ConsumerRecord::Current { member, .. } => {
                ConsumerRecord::Current { group, member: member.clone(), value: self.current.get(member).cloned() }
            }
            ConsumerRecord::Regex { regex, .. } => {
                ConsumerRecord::Regex { group, regex: regex.clone(), value: self.regexes.get(regex).cloned() }
            }
        }
    }
}
