//! `Index`: who holds each task of a streams group, and other look-ups that would otherwise visit all members. Derived from its records.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::record::{Current, Member, Task};
use crate::group::roster;

/// A member that may still run a copy of a task.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Holder {
    pub(super) member: Arc<str>,
    pub(super) is_active: bool,
}

/// See the module documentation. It has no empty entries, so that equal rosters have equal indexes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Index {
    /// By subtopology and partition, sorted.
    holders: BTreeMap<String, BTreeMap<i32, Vec<Holder>>>,
    /// The member of each instance id.
    instances: BTreeMap<String, String>,
    members_with_endpoint: usize,
}

impl Index {
    pub(super) fn holders(&self, (subtopology, partition): Task<'_>) -> &[Holder] {
        self.holders.get(subtopology).and_then(|tasks| tasks.get(&partition)).map_or(&[], Vec::as_slice)
    }

    pub(super) fn static_member(&self, instance: &str) -> Option<&String> {
        self.instances.get(instance)
    }

    pub(super) fn has_endpoints(&self) -> bool {
        self.members_with_endpoint > 0
    }

    fn hold(&mut self, (subtopology, partition): Task<'_>, holder: Holder) {
        let tasks = match self.holders.get_mut(subtopology) {
            Some(tasks) => tasks,
            None => self.holders.entry(subtopology.to_owned()).or_default(),
        };
        let holders = tasks.entry(partition).or_default();
        holders.insert(holders.partition_point(|other| *other < holder), holder);
    }

    fn release(&mut self, (subtopology, partition): Task<'_>, member: &str) {
        let Some(tasks) = self.holders.get_mut(subtopology) else { return };
        let Some(holders) = tasks.get_mut(&partition) else { return };
        holders.retain(|holder| *holder.member != *member);
        if holders.is_empty() {
            tasks.remove(&partition);
        }
        if tasks.is_empty() {
            self.holders.remove(subtopology);
        }
    }
}

impl roster::Index<Member, Current> for Index {
    fn member_changed(&mut self, id: &str, old: Option<&Member>, new: Option<&Member>) {
        // After compaction, the record of a static member's new id may come before the tombstone of its old one.
        if let Some(instance) = old.and_then(|old| old.instance_id.as_ref())
            && self.static_member(instance).is_some_and(|member| member == id)
        {
            self.instances.remove(instance);
        }
        self.instances.extend(new.and_then(|new| new.instance_id.clone()).map(|instance| (instance, id.to_owned())));
        let has_endpoint = |member: Option<&Member>| usize::from(member.is_some_and(|member| member.endpoint.is_some()));
        self.members_with_endpoint = self.members_with_endpoint + has_endpoint(new) - has_endpoint(old);
    }

    fn current_changed(&mut self, id: &str, old: Option<&Current>, new: Option<&Current>) {
        if let Some(old) = old {
            old.held_active().chain(old.held_standby()).for_each(|task| self.release(task, id));
        }
        if let Some(new) = new {
            let member: Arc<str> = id.into();
            new.held_active().for_each(|task| self.hold(task, Holder { member: member.clone(), is_active: true }));
            new.held_standby().for_each(|task| self.hold(task, Holder { member: member.clone(), is_active: false }));
        }
    }
}
