//! The values of the records of consumer groups (KIP-848), byte by byte as Kafka 4.3 writes them. `roster/record.rs` has their keys.
//!
//! Key 4 (subscription metadata) belongs to Kafka before 4.1 and is neither written nor read.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use coreline_wire::message::flexible::Flexible;
use coreline_wire::{DecodeError, Decoder, TopicId, flexible};

use super::state::Index;
use crate::group::TEXT_BYTES_MAX;
use crate::group::record::Record;
use crate::group::roster::{Keys, Kind, RosterRecord};

/// Partitions by topic, without empty sets.
pub type Partitions = BTreeMap<TopicId, BTreeSet<i32>>;
/// Partitions by topic, each with the epoch in which the member got it; without empty maps.
pub type OwnedPartitions = BTreeMap<TopicId, BTreeMap<i32, i32>>;

/// The records of consumer groups.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Consumer;

impl Kind for Consumer {
    const KEYS: Keys = Keys { epoch: 3, member: 5, target_epoch: 6, target: 7, current: 8, topics: 16 };
    const FIRST_EPOCH: i32 = 0;
    const HAS_REGEXES: bool = true;
    type Epoch = EpochValue;
    type Topics = RegexValue;
    type Member = MemberValue;
    type Target = Target;
    type Current = CurrentValue;
    type Index = Index;

    fn record(record: RosterRecord<Self>) -> Record {
        Record::Consumer(record)
    }

    /// Only the client id comes from a request's header, where the replacement of unreadable bytes may have made it longer.
    fn fits(member: &MemberValue) -> bool {
        member.client_id.len() <= TEXT_BYTES_MAX
    }
}

flexible! {
    /// A group's epoch.
    pub struct EpochValue {
        /// Increases with each change of the members' subscriptions or of the topics.
        epoch: i32,
    } tagged {
        /// Hash of all subscribed topics at the last increase of the epoch.
        0 => metadata_hash: i64,
    }

    /// A member's description of itself.
    pub struct MemberValue {
        /// KIP-345: its group instance id.
        instance_id: Option<String>,
        rack_id: Option<String>,
        client_id: String,
        /// Its address, `/127.0.0.1`.
        client_host: String,
        /// Subscribed topic names.
        topics: BTreeSet<String>,
        /// The subscribed regular expression; empty after the member has removed it.
        regex: Option<String>,
        /// Time in which it must give up partitions; -1 if unknown.
        rebalance_timeout_ms: i32,
        /// The assignor that it prefers.
        assignor: Option<String>,
    } tagged {
        /// Set for a member that uses the classic protocol.
        0 => classic: Option<ClassicValue>,
    }

    /// JoinGroup data of a member that uses the classic protocol.
    pub struct ClassicValue {
        /// The member is removed after this time without a heartbeat.
        session_timeout_ms: i32,
        /// The assignors that it supports, the preferred one first, each with its subscription.
        protocols: Vec<(String, Bytes)>,
    }

    /// The partitions that a member should read.
    pub struct Target {
        partitions: Partitions,
    }

    /// The topics that match a subscribed regular expression.
    pub struct RegexValue {
        topics: BTreeSet<String>,
        /// Version of the searched metadata.
        version: i64,
        /// Time of the search, wall clock milliseconds.
        timestamp_ms: i64,
    }

    /// The stored form of a [`CurrentValue`].
    struct StoredCurrent {
        epoch: i32,
        previous_epoch: i32,
        state: i8,
        assigned: Vec<StoredTopic>,
        revoking: Vec<StoredTopic>,
    }

    /// The stored form of one topic of [`OwnedPartitions`].
    struct StoredTopic {
        id: TopicId,
        partitions: Vec<i32>,
    } tagged {
        /// For each partition, the epoch in which the member got it.
        0 => epochs: Option<Vec<i32>>,
    }
}

/// Progress of a member towards its target assignment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(i8)]
pub enum MemberState {
    /// It has all partitions of its epoch.
    Stable = 0,
    /// It must give up partitions.
    UnrevokedPartitions = 1,
    /// It waits for partitions that other members must give up.
    UnreleasedPartitions = 2,
    /// Written by a newer version.
    Unknown = 127,
}

/// A member's current assignment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CurrentValue {
    /// The epoch that its heartbeats must contain; -2 for a static member that has left temporarily.
    pub epoch: i32,
    /// The previous epoch, which it repeats if a response was lost.
    pub previous_epoch: i32,
    /// Progress towards the target.
    pub state: MemberState,
    /// Its partitions.
    pub assigned: OwnedPartitions,
    /// Partitions that it still has but must give up.
    pub revoking: OwnedPartitions,
}

/// That of a new member.
impl Default for CurrentValue {
    fn default() -> Self {
        CurrentValue { epoch: 0, previous_epoch: -1, state: MemberState::Stable, assigned: BTreeMap::new(), revoking: BTreeMap::new() }
    }
}

impl Flexible for CurrentValue {
    fn read(d: &mut Decoder<'_>, version: i16) -> Result<Self, DecodeError> {
        let StoredCurrent { epoch, previous_epoch, state, assigned, revoking } = StoredCurrent::read(d, version)?;
        let state = match state {
            0 => MemberState::Stable,
            1 => MemberState::UnrevokedPartitions,
            2 => MemberState::UnreleasedPartitions,
            _ => MemberState::Unknown,
        };
        Ok(CurrentValue { epoch, previous_epoch, state, assigned: owned(assigned, epoch), revoking: owned(revoking, epoch) })
    }

    fn write(&self, out: &mut Vec<u8>, version: i16) {
        let (state, assigned, revoking) = (self.state as i8, stored(&self.assigned), stored(&self.revoking));
        StoredCurrent { epoch: self.epoch, previous_epoch: self.previous_epoch, state, assigned, revoking }.write(out, version);
    }
}

/// The partitions of older records have no epochs, and get the member's.
fn owned(topics: Vec<StoredTopic>, member_epoch: i32) -> OwnedPartitions {
    let mut all = OwnedPartitions::new();
    for StoredTopic { id, partitions, epochs } in topics.into_iter().filter(|topic| !topic.partitions.is_empty()) {
        let epochs = epochs.filter(|epochs| epochs.len() == partitions.len()).unwrap_or_else(|| vec![member_epoch; partitions.len()]);
        all.entry(id).or_default().extend(partitions.into_iter().zip(epochs));
    }
    all
}

fn stored(owned: &OwnedPartitions) -> Vec<StoredTopic> {
    let topics = owned.iter().map(|(id, epochs)| StoredTopic {
        id: *id,
        partitions: epochs.keys().copied().collect(),
        epochs: Some(epochs.values().copied().collect()),
    });
    topics.collect()
}

#[cfg(test)]
mod tests;
