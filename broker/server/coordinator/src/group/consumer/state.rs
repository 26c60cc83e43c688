//! The durable state of a consumer group, and what follows from its records: the owners of partitions, static members and subscriptions.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::TopicId;

use crate::group::consumer::record::{Consumer, CurrentValue, MemberState, MemberValue, OwnedPartitions};
use crate::group::record::Record;
use crate::group::roster::{self, Entry, Roster, RosterRecord};
use crate::group::tally::Tally;

/// Epoch of a static member that has left temporarily.
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;
/// Epoch of a member that leaves.
pub(super) const LEAVE_EPOCH: i32 = -1;

/// The durable state of a consumer group. Without an epoch, the group is not one.
pub type ConsumerState = Roster<Consumer>;

/// What is derived from the members and their current assignments.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Index {
    owners: BTreeMap<TopicId, BTreeMap<i32, String>>,
    instances: BTreeMap<String, String>,
    named_topics: Tally,
    patterns: Tally,
    assignors: Tally,
}

impl roster::Index<MemberValue, CurrentValue> for Index {
    fn member_changed(&mut self, member: &str, old: Option<&MemberValue>, value: Option<&MemberValue>) {
        self.named_topics.exchange(old.into_iter().flat_map(|old| &old.topics), value.into_iter().flat_map(|new| &new.topics));
        self.patterns.exchange(old.and_then(|old| old.regex.as_ref()), value.and_then(|new| new.regex.as_ref()));
        self.assignors.exchange(old.and_then(|old| old.assignor.as_ref()), value.and_then(|new| new.assignor.as_ref()));
        let before = old.and_then(|value| value.instance_id.clone());
        if let Some(instance) = before
            && self.instances.get(&instance).is_some_and(|current| current == member)
        {
            self.instances.remove(&instance);
        }
        if let Some(instance) = value.and_then(|value| value.instance_id.clone()) {
            self.instances.insert(instance, member.to_owned());
        }
    }

    fn current_changed(&mut self, member: &str, old: Option<&CurrentValue>, value: Option<&CurrentValue>) {
        if let Some(before) = old {
            for (topic, partition) in each(&before.assigned).chain(each(&before.revoking)) {
                let Some(owners) = self.owners.get_mut(&topic) else { continue };
                if owners.get(&partition).is_some_and(|owner| owner == member) {
                    owners.remove(&partition);
                }
                if owners.is_empty() {
                    self.owners.remove(&topic);
                }
            }
        }
        if let Some(value) = value {
            for (topic, partition) in each(&value.assigned).chain(each(&value.revoking)) {
                self.owners.entry(topic).or_default().insert(partition, member.to_owned());
            }
        }
    }
}

impl ConsumerState {
    /// The group's epoch; 0 before the first.
    pub(crate) fn group_epoch(&self) -> i32 {
        self.epoch.as_ref().map_or(0, |epoch| epoch.epoch)
    }

    /// The member that has a partition, including one that must still give it up.
    pub fn owner(&self, topic: TopicId, partition: i32) -> Option<&str> {
        self.index.owners.get(&topic)?.get(&partition).map(String::as_str)
    }

    /// The topics of which a member has a partition.
    pub(crate) fn owned_topics(&self) -> impl Iterator<Item = TopicId> {
        self.index.owners.keys().copied()
    }

    /// The member with this instance id.
    pub fn static_member(&self, instance: &str) -> Option<&str> {
        self.index.instances.get(instance).map(String::as_str)
    }

    /// Epoch of a member.
    pub fn member_epoch(&self, member: &str) -> i32 {
        self.current.get(member).map_or(0, |current| current.epoch)
    }

    /// The group's state in ConsumerGroupDescribe and ListGroups.
    pub fn state(&self) -> &'static str {
        if self.members.is_empty() {
            return "Empty";
        }
        if self.group_epoch() > self.assignment_epoch() {
            return "Assigning";
        }
        let reconciled = |member| {
            let current = self.current.get(member);
            current.is_some_and(|current| current.state == MemberState::Stable && current.epoch == self.assignment_epoch())
        };
        if self.members.keys().all(reconciled) { "Stable" } else { "Reconciling" }
    }

    /// Whether any member subscribes to the topic, by name or by regular expression.
    pub fn subscribes(&self, topic: &str) -> bool {
        self.index.named_topics.count(topic) > 0 || self.matches_in_use().any(|names| names.contains(topic))
    }

    /// The topics of all members.
    pub(super) fn subscribed(&self) -> BTreeSet<&str> {
        self.index.named_topics.names().chain(self.matches_in_use().flatten()).map(String::as_str).collect()
    }

    fn matches_in_use(&self) -> impl Iterator<Item = &BTreeSet<String>> {
        self.regexes.iter().filter(|(pattern, _)| !pattern.is_empty() && self.uses_pattern(pattern)).map(|(_, value)| &value.topics)
    }

    /// Whether a member subscribes by this regular expression.
    pub(super) fn uses_pattern(&self, pattern: &str) -> bool {
        self.index.patterns.count(pattern) > 0
    }

    /// The matches of a member's regular expression, if they are known.
    pub fn matched(&self, member: &MemberValue) -> Option<&BTreeSet<String>> {
        let regex = member.regex.as_deref().filter(|regex| !regex.is_empty())?;
        self.regexes.get(regex).map(|value| &value.topics)
    }

    /// Names of a member's subscribed topics, by name or by regular expression.
    pub fn topics_of<'a>(&'a self, member: &'a MemberValue) -> impl Iterator<Item = &'a str> {
        member.topics.iter().chain(self.matched(member).into_iter().flatten()).map(String::as_str)
    }

    /// The assignor that most members prefer; with equal votes the first by name.
    pub(crate) fn preferred_assignor(&self) -> Option<&str> {
        self.index.assignors.most_frequent().map(String::as_str)
    }

    /// The records that delete the group from the log.
    pub(super) fn tombstones(&self, group: &str) -> Vec<Record> {
        let mut entries = Vec::from_iter(self.current.keys().map(|member| Entry::Current(member.clone(), None)));
        entries.extend(self.targets.keys().map(|member| Entry::Target(member.clone(), None)));
        entries.extend(self.target_epoch.is_some().then_some(Entry::TargetEpoch(None)));
        entries.extend(self.members.keys().map(|member| Entry::Member(member.clone(), None)));
        entries.extend(self.regexes.keys().map(|regex| Entry::Regex(regex.clone(), None)));
        entries.extend(self.epoch.is_some().then_some(Entry::Epoch(None)));
        entries.into_iter().map(|entry| Record::Consumer(RosterRecord { group: group.to_owned(), entry })).collect()
    }

    /// Asserts the invariants of a completely loaded state.
    pub fn check(&self, group: &str) {
        let mut owned = 0;
        for (member, current) in &self.current {
            assert!(self.members.contains_key(member), "group {group:?}: {member:?} has partitions and is no member");
            for (topic, partition) in each(&current.assigned).chain(each(&current.revoking)) {
                owned += 1;
                assert_eq!(self.owner(topic, partition), Some(member.as_str()), "group {group:?}: {topic}-{partition} has two owners");
            }
        }
        assert_eq!(owned, self.index.owners.values().map(BTreeMap::len).sum::<usize>(), "group {group:?}: owners without members");
        for member in self.targets.keys() {
            assert!(self.members.contains_key(member), "group {group:?}: {member:?} has a target and is no member");
        }
        for (instance, member) in &self.index.instances {
            let carried = self.members.get(member).and_then(|value| value.instance_id.as_ref());
            assert_eq!(carried, Some(instance), "group {group:?}: static {instance:?} maps to {member:?}");
        }
        assert!(self.assignment_epoch() <= self.group_epoch(), "group {group:?}: the target is ahead of the group");
    }
}

/// Iterates over the single partitions.
pub(super) fn each(owned: &OwnedPartitions) -> impl Iterator<Item = (TopicId, i32)> {
    owned.iter().flat_map(|(topic, partitions)| partitions.keys().map(|partition| (*topic, *partition)))
}
