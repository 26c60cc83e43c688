//! Keeps the place of a running group in the partitions in which it has committed nothing, when its members lose their positions: with a
//! deleted topic, or at a switch to a standby.
//!
//! No broker knows their `auto.offset.reset`. But a member that is told of no offset asks the partition's leader where to begin, and the
//! leader remembers its answer (`dataplane/src/shard/group/told.rs`). So the coordinator notes who was told of none, and when. A deletion
//! stores that note in the place of an offset, until the first OffsetFetch after the return has had the leader's answer.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::{TopicId, TopicPartition};

use super::admin::append_in_parts;
use super::write::{PendingWrite, Removal};
use super::{Context, Group, Slot, Token, embedded};
use crate::cluster::Cluster;
use crate::group::record::{Interruption, OffsetValue, Record};
use crate::messages::{CommitAnswer, FetchedOffset, GroupResponse, OffsetCommit, client_key};

/// What a coordinator has seen of the members of one group.
#[derive(Debug, Default)]
pub(super) struct Readers {
    /// The last owner of each partition that was told of no offset. At most one entry for each partition that a member has had.
    told: BTreeMap<TopicPartition, (String, Interruption)>,
    /// The members that an earlier coordinator has served, so that nobody knows what they were told.
    inherited: BTreeSet<String>,
    /// The places in deleted topics that are still to be stored.
    pub(super) due: BTreeMap<TopicPartition, Interruption>,
}

impl Slot {
    /// The id, the client id and the host of each member that keeps positions.
    fn members(&self, group: &str) -> Vec<(&str, &str, &str)> {
        match self.groups.get(group) {
            Some(Group::Classic(group)) if group.is_of_consumers() => {
                group.members.values().map(|one| (&*one.id, &*one.client_id, &*one.client_host)).collect()
            }
            Some(Group::Consumer(_)) => {
                let all = self.image.consumer.get(group).into_iter().flat_map(|roster| &roster.members);
                all.map(|(id, one)| (&**id, &*one.client_id, &*one.client_host)).collect()
            }
            Some(Group::Streams(_)) => {
                let all = self.image.streams.get(group).into_iter().flat_map(|roster| &roster.members);
                all.map(|(id, one)| (&**id, &*one.client_id, &*one.client_host)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// After the load.
    pub(super) fn inherit_members(&mut self) {
        for group in self.groups.keys() {
            let inherited = BTreeSet::from_iter(self.members(group).into_iter().map(|(id, ..)| id.to_owned()));
            if !inherited.is_empty() {
                self.readers.insert(group.to_string(), Readers { inherited, ..Readers::default() });
            }
        }
    }

    /// Notes the partitions without an offset in an answer to their owner. A member keeps its position, so only its first question counts.
    pub(super) fn note_readers(&mut self, ctx: &Context<'_>, group: &str, client: u64, answer: &[(String, Vec<FetchedOffset>)]) {
        let mut open = Vec::new();
        for (name, offsets) in answer {
            let Some((topic, count)) = ctx.cluster.topic(name) else { continue };
            let none = offsets.iter().filter(|one| one.offset < Offset::ZERO && one.error.is_ok() && (0..count).contains(&one.partition));
            open.extend(none.map(|one| (name, TopicPartition { topic, partition: one.partition })));
        }
        let members = if open.is_empty() { Vec::new() } else { self.members(group) };
        let mut owned = Vec::new();
        for (member, ..) in members.into_iter().filter(|(_, client_id, host)| client_key(client_id, host) == client) {
            let classic = self.classic(group).and_then(|group| group.members.get(member));
            let assigned = classic.map(|one| embedded::assignment(&one.assignment).unwrap_or_default());
            let owns = |(name, id): &&(&String, TopicPartition)| match (&assigned, self.image.consumer.get(group)) {
                (Some(assigned), _) => assigned.get(*name).is_some_and(|partitions| partitions.contains(&id.partition)),
                (None, Some(roster)) => roster.owner(id.topic, id.partition) == Some(member),
                // Kafka Streams asks only for the partitions of its own tasks.
                (None, None) => true,
            };
            owned.extend(open.iter().filter(owns).map(|(_, id)| (*id, member.to_owned())));
        }
        for (id, member) in owned {
            let readers = self.readers.entry(group.to_owned()).or_default();
            if readers.told.get(&id).is_none_or(|(known, _)| *known != member) {
                let is_known = !readers.inherited.contains(&member);
                let note = if is_known { Interruption { since_ms: ctx.now.wall_ms, client } } else { Interruption::UNKNOWN };
                readers.told.insert(id, (member, note));
            }
        }
    }

    /// The partitions of a topic in which the members may have positions without an offset.
    pub(super) fn positions(&self, group: &str, name: &str, (topic, count): (TopicId, i32)) -> BTreeMap<i32, Interruption> {
        let Some(readers) = self.readers.get(group).filter(|_| self.has_subscriber(group, name)) else { return BTreeMap::new() };
        let is_blind = !readers.inherited.is_empty() && self.members(group).iter().any(|(id, ..)| readers.inherited.contains(*id));
        let note = |partition| readers.told.get(&TopicPartition { topic, partition }).map(|(_, note)| *note);
        (0..count).filter_map(|partition| Some((partition, note(partition).or(is_blind.then_some(Interruption::UNKNOWN))?))).collect()
    }

    /// Makes the places in these topics due. Each has just been deleted under this name, or has returned to it.
    pub(super) fn interrupt(&mut self, topics: &[(&str, (TopicId, i32))]) {
        for group in Vec::from_iter(self.readers.keys().cloned()) {
            for &(name, (topic, count)) in topics {
                let places = self.positions(&group, name, (topic, count));
                let Some(readers) = self.readers.get_mut(&group) else { continue };
                readers.due.extend(places.into_iter().map(|(partition, note)| (TopicPartition { topic, partition }, note)));
            }
        }
    }

    /// The records for the places that are due, each with the present name of its topic. `known` are all offsets of the group.
    pub(super) fn due_places<'a, 'v>(
        &self,
        ctx: &Context<'a>,
        group: &str,
        known: impl Iterator<Item = (i32, &'v OffsetValue)>,
    ) -> Vec<((&'a str, i32), OffsetValue)> {
        let Some(due) = self.readers.get(group).map(|readers| &readers.due).filter(|due| !due.is_empty()) else { return Vec::new() };
        let (mut taken, mut first_partitions) = (BTreeSet::new(), BTreeMap::new());
        for (partition, value) in known {
            taken.insert(TopicPartition { topic: value.topic_id, partition });
            first_partitions.extend(value.first_partitions.map(|count| (value.topic_id, count)));
        }
        let record = |(id, note): (&TopicPartition, &Interruption)| {
            let (name, count) = ctx.cluster.live_or_kept(id.topic).filter(|_| !taken.contains(id))?;
            let value = OffsetValue {
                offset: Offset::NONE,
                leader_epoch: LeaderEpoch::NONE,
                metadata: String::new(),
                commit_timestamp_ms: ctx.now.wall_ms,
                expire_timestamp_ms: -1,
                topic_id: id.topic,
                first_partitions: Some(first_partitions.get(&id.topic).copied().unwrap_or(count)),
                interruption: Some(*note),
            };
            Some(((name, id.partition), value))
        };
        due.iter().filter_map(record).collect()
    }

    /// Stores what the leaders have answered in the place of the notes, because their memory does not last. No commit is overwritten.
    pub(super) fn settle_places(&self, ctx: &mut Context<'_>, token: Token, request: &OffsetCommit) {
        let (group, mut records) = (&request.group_id, Vec::new());
        let in_flight = BTreeSet::from_iter(ctx.writes.offsets_of_group(group).filter_map(|(record, _)| match record {
            Record::Offset { topic, partition, .. } => Some((topic.as_str(), *partition)),
            _ => None,
        }));
        for (topic, found) in request.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |found| (topic, found))) {
            let (name, partition) = (&*topic.name, found.partition);
            let is_free = !in_flight.contains(&(name, partition)) && !self.image.pending.has(group, name, partition);
            let note = self.image.offset(group, name, partition).filter(|value| value.interruption.is_some() && value.topic_id == topic.id);
            if let Some(note) = note.filter(|_| is_free) {
                let value = Some(OffsetValue { offset: found.offset, interruption: None, ..note.clone() });
                records.push(Record::Offset { group: group.clone(), topic: name.to_owned(), partition, value });
            }
        }
        if !records.is_empty() {
            append_in_parts(ctx, records, PendingWrite::Offsets(Removal::default()));
        }
        ctx.answer(token, GroupResponse::Commit(CommitAnswer::default()));
    }

    /// Forgets the groups without members, and what concerns no partition any more.
    pub(super) fn forget_readers(&mut self, cluster: &Cluster) {
        let mut all = std::mem::take(&mut self.readers);
        all.retain(|group, readers| {
            let members = BTreeSet::from_iter(self.members(group).into_iter().map(|(id, ..)| id));
            readers.inherited.retain(|id| members.contains(&**id));
            readers.told.retain(|id, _| cluster.live_or_kept(id.topic).is_some());
            !members.is_empty() || !readers.due.is_empty()
        });
        self.readers = all;
    }
}
