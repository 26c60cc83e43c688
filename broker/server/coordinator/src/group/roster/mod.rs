//! The roster: the durable state that consumer groups, share groups and streams groups have in common, and drafts of changes to it.
//!
//! Each kind has an epoch, members, a target assignment with its epoch, each member's current assignment, and records about its topics.
//! The kinds differ in the values, which a [`Kind`] names. Each record replaces one entry, so replay does not depend on what compaction
//! has left. A decision works on a [`Draft`]; `slot` or `consumer/slot.rs` appends its records and answers when they are durable.

mod quota;
mod record;
mod slot;
#[cfg(test)]
mod tests;
mod trial;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::rc::Rc;
use std::sync::Arc;

use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::flexible::Flexible;

pub(super) use quota::Quota;
pub use record::{Entry, Keys, RosterRecord, TargetEpoch};
pub(super) use slot::RosterWrite;

use super::Timer;
use super::record::Record;
use crate::cluster::Cluster;
use trial::Trial;

/// The value of a record.
pub trait Value: Flexible + Clone + Eq + Debug + Default {}

impl<T: Flexible + Clone + Eq + Debug + Default> Value for T {}

/// What is derived from the members and their current assignments, so that a heartbeat need not visit them all.
pub trait Index<Member, Current>: Clone + Eq + Debug + Default {
    /// Follows a record of a member's description.
    fn member_changed(&mut self, id: &str, old: Option<&Member>, new: Option<&Member>);
    /// Follows a record of a member's current assignment.
    fn current_changed(&mut self, id: &str, old: Option<&Current>, new: Option<&Current>);
}

/// The records of one kind of group.
pub trait Kind: Clone + Eq + Debug + Default {
    /// Their numbers.
    const KEYS: Keys;
    /// The epoch of its empty assignment before the first one is stored.
    const FIRST_EPOCH: i32 = FIRST_EPOCH;
    /// Whether it has one record of [`Kind::Topics`] for each subscribed regular expression, in place of one for the group.
    const HAS_REGEXES: bool = false;
    /// The group's epoch, and what it was raised for.
    type Epoch: Value;
    /// What the group knows about its topics.
    type Topics: Value;
    /// A member's description of itself.
    type Member: Value;
    /// What a member should have.
    type Target: Value;
    /// What a member has, and its epoch.
    type Current: Value;
    /// Its look-ups.
    type Index: Index<Self::Member, Self::Current>;

    /// The record as one of `__consumer_offsets`.
    fn record(record: RosterRecord<Self>) -> Record;

    /// False refuses the record of a member. Otherwise its texts are cut to what a record can hold.
    fn fits(_member: &Self::Member) -> bool {
        true
    }
}

/// A group as the log has it. Values are shared with its records.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Roster<K: Kind> {
    pub(super) epoch: Option<Arc<K::Epoch>>,
    pub(super) topics: Option<Arc<K::Topics>>,
    pub(crate) regexes: BTreeMap<String, Arc<K::Topics>>,
    pub(super) target_epoch: Option<Arc<TargetEpoch>>,
    pub(crate) members: BTreeMap<String, Arc<K::Member>>,
    pub(super) targets: BTreeMap<String, Arc<K::Target>>,
    pub(super) current: BTreeMap<String, Arc<K::Current>>,
    pub(super) index: K::Index,
}

impl<K: Kind> Roster<K> {
    /// Applies a record to the groups of its kind, and drops a group of which nothing is left.
    pub(super) fn replay(groups: &mut BTreeMap<String, Self>, record: &RosterRecord<K>) {
        let roster = groups.entry(record.group.clone()).or_default();
        roster.take(&record.entry);
        if *roster == Roster::default() {
            groups.remove(&record.group);
        }
    }

    pub(super) fn assignment_epoch(&self) -> i32 {
        self.target_epoch.as_ref().map_or(K::FIRST_EPOCH, |target| target.epoch)
    }

    pub(super) fn target_of(&self, member: &str) -> Arc<K::Target> {
        self.targets.get(member).cloned().unwrap_or_default()
    }

    pub(super) fn current_of(&self, member: &str) -> Arc<K::Current> {
        self.current.get(member).cloned().unwrap_or_default()
    }

    fn take(&mut self, entry: &Entry<K>) {
        fn replace<T>(all: &mut BTreeMap<String, Arc<T>>, member: &str, value: Option<Arc<T>>) -> Option<Arc<T>> {
            match value {
                Some(value) => all.insert(member.to_owned(), value),
                None => all.remove(member),
            }
        }
        match entry {
            Entry::Epoch(value) => self.epoch = value.clone(),
            Entry::Topics(value) => self.topics = value.clone(),
            Entry::TargetEpoch(value) => self.target_epoch = value.clone(),
            Entry::Regex(regex, value) => _ = replace(&mut self.regexes, regex, value.clone()),
            Entry::Target(member, value) => _ = replace(&mut self.targets, member, value.clone()),
            Entry::Member(member, value) => {
                let old = replace(&mut self.members, member, value.clone());
                self.index.member_changed(member, old.as_deref(), value.as_deref());
            }
            Entry::Current(member, value) => {
                let old = replace(&mut self.current, member, value.clone());
                self.index.current_changed(member, old.as_deref(), value.as_deref());
            }
        }
    }

    /// The entry that restores what `entry` is about to replace.
    fn inverse(&self, entry: &Entry<K>) -> Entry<K> {
        match entry {
            Entry::Epoch(_) => Entry::Epoch(self.epoch.clone()),
            Entry::Topics(_) => Entry::Topics(self.topics.clone()),
            Entry::TargetEpoch(_) => Entry::TargetEpoch(self.target_epoch.clone()),
            Entry::Regex(regex, _) => Entry::Regex(regex.clone(), self.regexes.get(regex).cloned()),
            Entry::Member(member, _) => Entry::Member(member.clone(), self.members.get(member).cloned()),
            Entry::Target(member, _) => Entry::Target(member.clone(), self.targets.get(member).cloned()),
            Entry::Current(member, _) => Entry::Current(member.clone(), self.current.get(member).cloned()),
        }
    }
}

/// What a decision does.
#[derive(Debug, Default)]
#[must_use]
pub(super) struct Change {
    pub(super) records: Vec<Record>,
    /// Deadlines to set, in milliseconds, or to clear, once the records are durable.
    timers: Vec<(Timer, Option<i32>)>,
}

/// A decision in progress: the roster as it will be, and the change that leads there.
pub(super) struct Draft<'a, K: Kind> {
    pub(super) group: Rc<str>,
    pub(super) roster: Trial<'a, K>,
    pub(super) change: Change,
}

impl<'a, K: Kind> Draft<'a, K> {
    pub(super) fn new(groups: &'a mut BTreeMap<String, Roster<K>>, group: &Rc<str>) -> Self {
        Draft { group: group.clone(), roster: Trial::new(groups.get_mut(&**group)), change: Change::default() }
    }

    pub(super) fn push(&mut self, entry: Entry<K>) {
        self.roster.take(&entry);
        self.change.records.push(K::record(RosterRecord { group: self.group.to_string(), entry }));
    }

    /// Stores a target assignment, given in the order of the members.
    pub(super) fn set_targets(&mut self, targets: Vec<K::Target>, epoch: TargetEpoch) {
        let members: Vec<String> = self.roster.members.keys().cloned().collect();
        assert_eq!(members.len(), targets.len(), "one target for each member");
        tracing::info!(group = %self.group, epoch = epoch.epoch, members = members.len(), "a target assignment is computed");
        for (member, target) in members.into_iter().zip(targets) {
            if *self.roster.target_of(&member) != target {
                self.push(Entry::Target(member, Some(target.into())));
            }
        }
        self.push(Entry::TargetEpoch(Some(epoch.into())));
    }

    /// Sets or clears the time in which a member must send a heartbeat.
    pub(super) fn session(&mut self, member: &str, after_ms: Option<i32>) {
        self.change.timers.push((Timer::Session { group: self.group.clone(), member: member.into() }, after_ms));
    }

    /// Sets or clears the time in which a member must give up tasks.
    pub(super) fn revocation(&mut self, member: &str, after_ms: Option<i32>) {
        self.change.timers.push((Timer::Reconcile { group: self.group.clone(), member: member.into() }, after_ms));
    }

    pub(super) fn remove(&mut self, member: &str) {
        self.push(Entry::Current(member.to_owned(), None));
        self.push(Entry::Target(member.to_owned(), None));
        self.push(Entry::Member(member.to_owned(), None));
        self.session(member, None);
        self.revocation(member, None);
    }

    /// Removes the group, which must have no members.
    pub(super) fn delete(&mut self) {
        assert!(self.roster.members.is_empty(), "group {} is deleted with members", self.group);
        // Entries without a member remain if a record of the log could not be decoded.
        while let Some(member) = self.roster.targets.keys().chain(self.roster.current.keys()).next().cloned() {
            self.remove(&member);
        }
        [Entry::TargetEpoch(None), Entry::Topics(None), Entry::Epoch(None)].into_iter().for_each(|entry| self.push(entry));
    }
}

/// Why a request changes nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Refusal(pub(super) ErrorCode, pub(super) String);

pub(super) fn refuse<T>(error: ErrorCode, message: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal(error, message.into()))
}

pub(super) fn unknown_member<T>(member: &str) -> Result<T, Refusal> {
    refuse(ErrorCode::UnknownMemberId, format!("member {member} is not known"))
}

pub(super) fn fenced<T>(epoch: i32, asked: i32) -> Result<T, Refusal> {
    refuse(ErrorCode::FencedMemberEpoch, format!("the member is at epoch {epoch}, not {asked}; it must rejoin"))
}

/// Refuses blank names, and those that no record could hold.
pub(super) fn check_names(names: &[(&str, Option<&String>)]) -> Result<(), Refusal> {
    match names.iter().find(|(_, name)| name.is_some_and(|name| name.trim().is_empty() || name.len() > super::TEXT_BYTES_MAX)) {
        Some((what, _)) => refuse(ErrorCode::InvalidRequest, format!("the {what} is blank or too long")),
        None => Ok(()),
    }
}

/// Hash of the ids and partition counts of those topics that exist. It is stored, so it is FNV-1a in every release.
pub(super) fn metadata_hash<'a>(cluster: &Cluster, names: impl IntoIterator<Item = &'a String>) -> i64 {
    let bytes =
        names.into_iter().filter_map(|name| cluster.topic(name)).flat_map(|(id, count)| id.0.into_iter().chain(count.to_be_bytes()));
    bytes.fold(0xcbf2_9ce4_8422_2325u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)) as i64
}

/// The epoch of a group and of its empty assignment before the first member joins, as in Kafka.
pub(super) const FIRST_EPOCH: i32 = 1;
