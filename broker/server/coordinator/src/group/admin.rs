//! ListGroups, DescribeGroups, DeleteGroups and OffsetDelete, for administrators.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use coreline_metadata::protocol_text;
use coreline_wire::error_code::ErrorCode;

use super::added_partitions::deletions;
use super::embedded::CONSUMER;
use super::member::Member;
use super::state::ClassicState;
use super::write::{PendingWrite, Removal};
use super::{ClassicGroup, Context, Group, GroupCoordinator, Slot, SlotState, Token, share, streams};
use crate::group::record::Record;
use crate::messages::{
    DescribeAnswer, DescribedMember, GroupResponse, ListAnswer, ListGroups, ListedGroup, OffsetDelete, OffsetDeleteAnswer,
};

/// The type of classic groups in ListGroups.
const CLASSIC: &str = "classic";
/// Most tombstones per write; a group with more offsets takes several writes.
const TOMBSTONES_PER_WRITE: usize = 1_000;

impl GroupCoordinator {
    /// The groups whose members subscribe to a topic and keep positions in it; `None` while groups are being loaded.
    pub fn subscribers(&self, topic: &str) -> Option<Vec<String>> {
        let mut found = Vec::new();
        for slot in &self.slots {
            if slot.state == SlotState::Loading {
                return None;
            }
            found.extend(slot.groups.keys().filter(|id| slot.has_subscriber(id, topic)).map(|id| id.to_string()));
        }
        Some(found)
    }

    /// The groups of all partitions that match the filters.
    pub(crate) fn list(&self, request: &ListGroups) -> ListAnswer {
        if self.slots.iter().any(|slot| slot.state == SlotState::Loading) {
            return ListAnswer { error: ErrorCode::CoordinatorLoadInProgress, groups: Vec::new() };
        }
        let passes =
            |filter: &[String], value: &str| filter.is_empty() || filter.iter().any(|text| text.trim().eq_ignore_ascii_case(value));
        let groups = self.slots.iter().flat_map(|slot| slot.groups.iter().map(|(id, group)| slot.listed(id, group)));
        let groups = groups.filter(|group| passes(&request.states, group.state) && passes(&request.types, group.kind));
        ListAnswer { error: ErrorCode::None, groups: groups.collect() }
    }
}

impl Slot {
    /// Whether a member of the group subscribes to this name.
    pub(super) fn has_subscriber(&self, group_id: &str, topic: &str) -> bool {
        let is_running = self.groups.get(group_id).is_some_and(|group| group.classic().is_none_or(|group| !group.members.is_empty()));
        is_running && self.is_subscribed(group_id, topic)
    }

    pub(super) fn describe(&self, ctx: &mut Context<'_>, token: Token, group_id: &str) {
        let missing = |message: String| DescribeAnswer {
            error: ErrorCode::GroupIdNotFound,
            message: Some(message),
            state: ClassicState::Dead.name(),
            ..DescribeAnswer::default()
        };
        let answer = match self.groups.get(group_id) {
            Some(Group::Classic(group)) => group.described(),
            Some(Group::Consumer(_)) => missing(format!("Group {group_id} uses the consumer protocol; ask with ConsumerGroupDescribe.")),
            Some(Group::Share(_)) => missing(format!("Group {group_id} is a share group; ask with ShareGroupDescribe.")),
            Some(Group::Streams(_)) => missing(format!("Group {group_id} is a streams group; ask with StreamsGroupDescribe.")),
            None => missing(protocol_text::unknown_group(group_id)),
        };
        ctx.answer(token, GroupResponse::Described(answer));
    }

    /// Deletes a group without members, with all of its offsets.
    pub(super) fn delete(&mut self, ctx: &mut Context<'_>, token: Token, group_id: &str) {
        let refusal = match self.groups.get(group_id) {
            None => Some(ErrorCode::GroupIdNotFound),
            Some(Group::Classic(group)) if !group.is(ClassicState::Empty) => Some(ErrorCode::NonEmptyGroup),
            Some(_) => None,
        };
        if let Some(error) = refusal {
            return ctx.answer(token, GroupResponse::Deleted(error));
        }
        let mut records = self.offset_tombstones(ctx, group_id);
        records.push(Record::Group { group: group_id.to_owned(), value: None });
        append_in_parts(ctx, records, PendingWrite::Deleted { token, error: ErrorCode::None });
    }

    /// Deletes offsets that no member uses.
    pub(super) fn delete_offsets(&mut self, ctx: &mut Context<'_>, token: Token, request: OffsetDelete) {
        // On a standby only its commands get here, and members use no offsets.
        let is_copy = ctx.cluster.is_standby();
        let error = match self.groups.get(request.group_id.as_str()) {
            None => ErrorCode::GroupIdNotFound,
            Some(Group::Classic(group)) if !is_copy => group.validate_offset_delete(),
            Some(_) => ErrorCode::None,
        };
        if !error.is_ok() {
            return ctx.answer(token, GroupResponse::DeletedOffsets(OffsetDeleteAnswer { error, topics: Vec::new() }));
        }
        let subscribed = |topic: &str| !is_copy && self.is_subscribed(&request.group_id, topic);
        let outcome = |topic: &str| if subscribed(topic) { ErrorCode::GroupSubscribedToTopic } else { ErrorCode::None };
        let topics = request.topics.into_iter().map(|(topic, partitions)| {
            let error = outcome(&topic);
            (topic, partitions.into_iter().map(|partition| (partition, error)).collect::<Vec<_>>())
        });
        let answer = OffsetDeleteAnswer { error: ErrorCode::None, topics: topics.collect() };
        let asked =
            answer.topics.iter().flat_map(|(topic, partitions)| partitions.iter().map(move |(p, error)| (topic.as_str(), *p, *error)));
        let asked = asked.filter(|(.., error)| error.is_ok()).map(|(topic, partition, _)| (topic, partition));
        let on_the_way = offsets_on_the_way(ctx, &request.group_id);
        let known = |(topic, partition): &(&str, i32)| {
            self.image.offset(&request.group_id, topic, *partition).is_some()
                || self.image.pending.has(&request.group_id, topic, *partition)
                || on_the_way.contains(&(*topic, *partition))
        };
        let (mut records, mut by_topic) = (Vec::new(), BTreeMap::<&str, BTreeSet<i32>>::new());
        asked.for_each(|(topic, partition)| _ = by_topic.entry(topic).or_default().insert(partition));
        for (topic, partitions) in by_topic {
            let keys = partitions.iter().map(|partition| (topic, *partition)).filter(known);
            records.extend(keys.map(|(topic, partition)| tombstone(&request.group_id, topic, partition)));
            if let Some(stored) = self.image.offsets.get(&request.group_id).and_then(|topics| topics.get(topic)) {
                records.extend(deletions(ctx, (&request.group_id, topic), stored, &partitions));
            }
        }
        if records.is_empty() {
            return ctx.answer(token, GroupResponse::DeletedOffsets(answer));
        }
        append_in_parts(ctx, records, PendingWrite::DeletedOffsets { token, answer });
    }

    /// Tombstones for all offsets of a group, including commits in flight and those of open transactions.
    pub(super) fn offset_tombstones(&self, ctx: &Context<'_>, group_id: &str) -> Vec<Record> {
        let mut keys = offsets_on_the_way(ctx, group_id);
        keys.extend(self.image.pending.of(group_id).map(|(topic, partition, _)| (topic.as_str(), partition)));
        for (topic, partitions) in self.image.offsets.get(group_id).into_iter().flatten() {
            keys.extend(partitions.keys().map(|partition| (topic.as_str(), *partition)));
        }
        keys.into_iter().map(|(topic, partition)| tombstone(group_id, topic, partition)).collect()
    }
}

/// Offsets of a group whose commit is not durable yet.
fn offsets_on_the_way<'a>(ctx: &'a Context<'_>, group_id: &'a str) -> BTreeSet<(&'a str, i32)> {
    let key = |record: &'a Record| match record {
        Record::Offset { topic, partition, value: Some(_), .. } => Some((topic.as_str(), *partition)),
        _ => None,
    };
    ctx.writes.records_of_group(group_id).filter_map(key).collect()
}

/// The record that removes an offset.
pub(super) fn tombstone(group_id: &str, topic: &str, partition: i32) -> Record {
    Record::Offset { group: group_id.to_owned(), topic: topic.to_owned(), partition, value: None }
}

/// Appends records in writes of limited size. `last` waits for the last write, and so for all; it fails if any of them fails.
pub(super) fn append_in_parts(ctx: &mut Context<'_>, mut records: Vec<Record>, last: PendingWrite) {
    let last_count = (records.len().max(1) - 1) % TOMBSTONES_PER_WRITE + 1;
    let rest = records.split_off(records.len() - last_count.min(records.len()));
    let of = if let PendingWrite::Offsets(removal) = &last { removal.clone() } else { Removal::default() };
    append_parts(ctx, &records, of);
    ctx.append(rest, last);
}

/// Appends the first parts of a removal. The next write of the context completes it.
pub(super) fn append_parts(ctx: &mut Context<'_>, records: &[Record], removal: Removal) {
    for part in records.chunks(TOMBSTONES_PER_WRITE) {
        ctx.append(part.to_vec(), PendingWrite::Offsets(removal.clone()));
    }
    ctx.parts = Some(removal.parts);
}

impl Slot {
    fn listed(&self, id: &str, group: &Group) -> ListedGroup {
        let (kind, state) = match group {
            Group::Classic(group) => return group.listed(),
            Group::Consumer(_) => (CONSUMER, self.image.consumer.get(id).map(|state| state.state())),
            Group::Share(_) => (share::NAME, self.image.share.get(id).map(|roster| roster.state())),
            Group::Streams(_) => (streams::NAME, self.image.streams.get(id).map(|roster| roster.state())),
        };
        ListedGroup { group_id: id.to_owned(), protocol_type: kind.to_owned(), state: state.unwrap_or(ClassicState::Empty.name()), kind }
    }

    /// Whether offsets of this topic are in use.
    pub(super) fn is_subscribed(&self, group_id: &str, topic: &str) -> bool {
        self.groups.get(group_id).is_some_and(|group| group.reads(&self.image, group_id, topic))
    }
}

impl ClassicGroup {
    fn listed(&self) -> ListedGroup {
        ListedGroup {
            group_id: self.id.to_string(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            state: self.state.name(),
            kind: CLASSIC,
        }
    }

    /// Describes the group. Metadata is included only for a stable generation, because otherwise the protocol is not known.
    fn described(&self) -> DescribeAnswer {
        let protocol = self.protocol_name.clone().filter(|_| self.is(ClassicState::Stable));
        let describe = |member: &Member| DescribedMember {
            member_id: member.id.to_string(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: protocol.as_deref().map_or_else(Bytes::new, |protocol| member.metadata(protocol)),
            assignment: member.assignment.clone(),
        };
        DescribeAnswer {
            error: ErrorCode::None,
            message: None,
            state: self.state.name(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            members: self.members.values().map(describe).collect(),
            protocol: protocol.clone().unwrap_or_default(),
        }
    }

    /// Checks whether offsets may be deleted. Only groups of consumers show which offsets they use; in other groups all are in use while
    /// they have members.
    fn validate_offset_delete(&self) -> ErrorCode {
        match self.state {
            ClassicState::Dead => ErrorCode::GroupIdNotFound,
            ClassicState::Empty => ErrorCode::None,
            _ if self.is_of_consumers() => ErrorCode::None,
            _ => ErrorCode::NonEmptyGroup,
        }
    }
}
