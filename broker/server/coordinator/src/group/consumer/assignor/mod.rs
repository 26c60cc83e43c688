//! Server-side assignors (KIP-848). They compute the target assignment from the members, their topics and their previous targets. Pure
//! functions.
//!
//! `uniform`: balanced and sticky. `range`: the same ranges of every topic, so that topics with equal partition counts are co-partitioned.

mod range;
#[cfg(test)]
mod tests;
mod uniform;

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::TopicId;

use crate::group::consumer::record::Partitions;

/// A member, as passed to an assignor.
#[derive(Clone, Debug, Default)]
pub(super) struct Subscriber<'a> {
    /// KIP-345: its group instance id.
    pub(super) instance_id: Option<&'a str>,
    /// Its subscribed topics; all of them exist.
    pub(super) topics: BTreeSet<TopicId>,
    /// Its previous target assignment.
    pub(super) target: Option<&'a Partitions>,
}

/// The input of an assignor.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupSpec<'a> {
    /// Members by id.
    pub(super) members: BTreeMap<&'a str, Subscriber<'a>>,
    /// Partition count of each subscribed topic.
    pub(super) topics: BTreeMap<TopicId, i32>,
}

/// A server-side assignor.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Assignor {
    /// Balanced and sticky.
    Uniform,
    /// Contiguous ranges of each topic.
    Range,
}

impl Assignor {
    /// All of them, by name.
    pub const ALL: [Assignor; 2] = [Assignor::Range, Assignor::Uniform];

    /// Its name in the protocol and in `group.consumer.assignors`.
    pub const fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// The assignor of this name.
    pub fn from_name(name: &str) -> Option<Assignor> {
        Assignor::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// Computes the target assignment. Members without partitions are left out.
    pub(super) fn assign(self, spec: &GroupSpec<'_>) -> BTreeMap<String, Partitions> {
        if spec.members.is_empty() {
            return BTreeMap::new();
        }
        match self {
            Assignor::Uniform => uniform::assign(spec),
            Assignor::Range => range::assign(spec),
        }
    }
}
