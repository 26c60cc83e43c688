//! The topics that a classic group's members subscribe to. They are known only for consumers, from the metadata of their protocol.
//!
//! Offsets of subscribed topics are in use, so they neither expire nor can be deleted. Used by `admin` and `retention`.

use std::collections::BTreeSet;

use super::embedded::{self, CONSUMER};
use super::{ClassicGroup, ClassicState};

impl ClassicGroup {
    /// Whether the members are consumers, whose metadata contains their topics.
    pub(super) fn is_of_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Whether offsets of this topic are in use. If the subscriptions of consumers cannot be decoded, all offsets are.
    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        self.subscribed.as_ref().map_or(self.is_of_consumers(), |topics| topics.contains(topic))
    }

    /// The topics of all members for a new generation. `None` if they are unknown.
    pub(super) fn subscriptions(&self) -> Option<BTreeSet<String>> {
        if !self.is_of_consumers() {
            return None;
        }
        let mut topics = BTreeSet::new();
        if self.is(ClassicState::Empty) && self.members.is_empty() {
            return Some(topics);
        }
        let protocol = self.protocol_name.as_deref();
        for member in self.members.values() {
            let metadata = member.metadata(protocol?);
            topics.extend(embedded::topics(&metadata).ok()?);
        }
        Some(topics)
    }
}
