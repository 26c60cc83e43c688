//! Membership of share groups (KIP-932). Members share partitions, so nothing is revoked: each gets its target at its next heartbeat.
//!
//! The handler of a heartbeat fixes the start offsets before it passes an assignment on (`crate::share::origin`). The group only lists
//! the topics that may have delivery state, for administrators (`admin`).

mod admin;
mod assignor;
mod heartbeat;

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::{TopicId, TopicPartition, flexible};

pub(super) use admin::{administer, describe};
pub(super) use heartbeat::{heartbeat, remove, validate};

use super::consumer::record::{Partitions, Target};
use super::pacing::{Epochs, Pacing};
use super::record::Record;
use super::roster::{FIRST_EPOCH, Index, Keys, Kind, Roster, RosterRecord};
use super::tally::Tally;
use crate::Now;

/// The type of these groups in ListGroups.
pub(super) const NAME: &str = "share";

/// The data of a live share group that is not in the log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShareGroup {
    /// The subscribed topics are known to be those of the group's epoch.
    pub(super) topics_checked: bool,
    /// Until when an administrator changes the delivery state, in ticks.
    held_until_ms: Option<i64>,
    pacing: Pacing,
}

impl ShareGroup {
    pub(super) fn written(&mut self, roster: &Roster<Share>, is_durable: bool, now: Now) {
        self.pacing.written(Epochs { group: roster.group_epoch(), assignment: roster.assignment_epoch() }, now.ticks_ms);
        self.topics_checked = false;
        self.held_until_ms.take_if(|_| !is_durable);
    }
}

/// The records of share groups.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Share;

impl Kind for Share {
    const KEYS: Keys = Keys { member: 10, epoch: 11, target_epoch: 12, target: 13, current: 14, topics: 15 };
    type Epoch = Epoch;
    type Topics = Topics;
    type Member = Member;
    type Target = Target;
    type Current = Current;
    type Index = Tally;

    fn record(record: RosterRecord<Self>) -> Record {
        Record::Share(record)
    }
}

/// The subscribers of each topic.
impl Index<Member, Current> for Tally {
    fn member_changed(&mut self, _: &str, old: Option<&Member>, new: Option<&Member>) {
        self.exchange(old.into_iter().flat_map(|old| &old.topics), new.into_iter().flat_map(|new| &new.topics));
    }

    fn current_changed(&mut self, _: &str, _: Option<&Current>, _: Option<&Current>) {}
}

flexible! {
    /// The group's epoch, with the hash of its subscribed topics.
    pub struct Epoch {
        epoch: i32 = FIRST_EPOCH,
        metadata_hash: i64,
    }

    /// A member's description of itself.
    pub struct Member {
        rack_id: Option<String>,
        client_id: String,
        client_host: String,
        topics: BTreeSet<String>,
    }

    /// The partitions that a member was told to read.
    pub struct Current {
        epoch: i32,
        previous_epoch: i32,
        /// Always 0, stable.
        state: i8,
        partitions: Partitions,
    }

    /// The partitions that may have delivery state. Only Kafka fills the first and the last list.
    pub struct Topics {
        initializing: Vec<StateTopic>,
        initialized: Vec<StateTopic>,
        deleting: BTreeMap<TopicId, String>,
    }

    /// Those of one topic.
    pub struct StateTopic {
        id: TopicId = TopicId::ZERO,
        name: String,
        partitions: Vec<i32>,
    }
}

impl StateTopic {
    /// The partitions that are listed. The topic may have grown since.
    pub fn ids(&self) -> impl Iterator<Item = TopicPartition> {
        self.partitions.iter().map(|partition| TopicPartition { topic: self.id, partition: *partition })
    }
}

impl Roster<Share> {
    pub(super) fn state(&self) -> &'static str {
        if self.members.is_empty() { "Empty" } else { "Stable" }
    }

    fn group_epoch(&self) -> i32 {
        self.epoch.as_ref().map_or(FIRST_EPOCH, |value| value.epoch)
    }

    fn subscribed(&self) -> impl Iterator<Item = &String> {
        self.index.names()
    }

    /// The partitions that may have delivery state.
    pub fn state_topics(&self) -> impl Iterator<Item = &StateTopic> {
        self.topics.iter().flat_map(|topics| &topics.initialized)
    }
}
