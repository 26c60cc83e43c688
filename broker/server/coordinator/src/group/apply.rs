//! The group coordinator's [`Machine`]: passes each event to the responsible part, and handles the election, loading and loss of
//! partitions.

use std::collections::BTreeSet;
use std::rc::Rc;

use coreline_metadata::claim::Claim;
use coreline_metadata::image::GROUP_OFFSETS_TOPIC;
use coreline_wire::TopicId;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, ProducerId};

use super::{Action, ClassicGroup, DeletedTopic, Deletion, Event, Group, GroupCoordinator, GroupEvent, Slot, SlotState, Timer};
use crate::Now;
use crate::group::record::Record;
use crate::machine::{Machine, Transactional, WriteId};
use crate::messages::{GroupRequest, GroupResponse};

impl Machine for GroupCoordinator {
    const TOPIC: &'static str = GROUP_OFFSETS_TOPIC;
    type Request = GroupRequest;
    type Response = GroupResponse;
    type Record = Record;
    type Timer = Timer;
    type Event = GroupEvent;

    fn apply(&mut self, event: Event, now: Now) -> Vec<Action> {
        match event {
            Event::TopicFound { partitions } => {
                self.slots.resize_with(usize::try_from(partitions).unwrap_or(0), Slot::default);
                Vec::new()
            }
            Event::Elected { partition, epoch } => self.elected(partition, epoch, now),
            Event::Loaded { partition } => self.loaded(partition, now),
            Event::Unreadable { partition } => {
                if let Some(slot) = self.slot_mut(partition) {
                    slot.state = SlotState::Unreadable;
                }
                self.log_when_loaded();
                Vec::new()
            }
            Event::Resigned { partition } => {
                if let Some(slot) = self.slot_mut(partition) {
                    *slot = Slot::default();
                }
                self.writes.forget(partition)
            }
            Event::Request { token, request, nonce } => {
                // Afterwards, so that a group which returns is no longer idle.
                let mut actions = self.request(token, request, nonce, now);
                actions.extend(self.make_room(now));
                actions
            }
            Event::Cancelled { token, key } => self.cancelled(token, &key, now),
            Event::Expired(timer) => self.expired(timer, now),
            Event::Appended(write) => self.written(write, Ok(()), now),
            Event::AppendFailed(write, error) => self.written(write, Err(error), now),
            Event::Overdue(write) => self.overdue(write, now),
            Event::Own(GroupEvent::Published(change)) => self.published(change),
            Event::Own(GroupEvent::TopicsDeleted { partition, topics }) => self.topics_deleted(partition, &topics, now),
            Event::Own(GroupEvent::GroupsMax(most)) => {
                self.config.max_groups = most;
                Vec::new()
            }
            Event::Own(GroupEvent::LogStarts(starts)) => {
                self.idle.log_starts = starts;
                Vec::new()
            }
            Event::Own(GroupEvent::Search(mut search)) => {
                if search.step() {
                    return vec![Action::Later(GroupEvent::Search(search))];
                }
                let (pattern, version) = (search.pattern.clone(), search.version);
                self.searched(&pattern, version, search.found(), now)
            }
        }
    }

    fn replay(&mut self, partition: i32, record: &Record) {
        if let Some(slot) = self.slot_mut(partition) {
            assert!(!slot.is_loaded(), "partition {partition} is loaded twice");
            slot.image.replay(record);
        }
    }

    fn replay_transactional(&mut self, partition: i32, producer: ProducerId, part: &Transactional<Record>) {
        match (self.slot_mut(partition), part) {
            (Some(slot), Transactional::Record(record)) => slot.image.pending.add(producer, record),
            (Some(slot), Transactional::End { committed }) => slot.image.end_transaction(producer, *committed),
            (None, _) => {}
        }
    }

    fn claim(&self, write: WriteId) -> Option<Claim> {
        self.writes.claim(write)
    }

    fn key(request: &GroupRequest) -> Option<&str> {
        request.group_id()
    }

    fn refuse(request: &GroupRequest, error: ErrorCode) -> GroupResponse {
        request.refuse(error)
    }
}

impl GroupCoordinator {
    fn elected(&mut self, partition: i32, epoch: LeaderEpoch, now: Now) -> Vec<Action> {
        let (interval_ms, partitions) = (self.config.retention_check_interval_ms, self.slots.len() as i64);
        let Some(slot) = self.slot_mut(partition) else { return Vec::new() };
        (slot.state, slot.epoch) = (SlotState::Loading, Some(epoch));
        // Spread the checks over the interval.
        let after_ms = interval_ms.saturating_add(interval_ms.saturating_mul(partition.into()) / partitions);
        vec![Action::SetTimer { partition, timer: Timer::Retention(partition), at_ms: now.ticks_ms.saturating_add(after_ms) }]
    }

    /// Creates the live groups from the image. Every member gets a full session.
    fn loaded(&mut self, partition: i32, now: Now) -> Vec<Action> {
        let config = self.config.clone();
        let removed = self.removed_topics(partition);
        let Some((slot, mut ctx)) = self.open(partition, now) else { return Vec::new() };
        slot.state = SlotState::Loaded;
        for id in slot.image.consumer.keys().cloned().collect::<Vec<_>>() {
            slot.resume_consumer(&mut ctx, &id);
        }
        slot.resume_rosters(&mut ctx);
        let ids = slot.image.groups.keys().chain(slot.image.offsets.keys()).chain(slot.image.pending.groups());
        for id in ids {
            if slot.groups.contains_key(id.as_str()) {
                continue;
            }
            let mut group = match slot.image.groups.get(id) {
                Some(value) => ClassicGroup::from_value(id, value),
                None => ClassicGroup::new(Rc::from(id.as_str()), now.wall_ms),
            };
            group.was_written = true;
            group.resume(&mut ctx, config.max_size);
            group.check();
            slot.groups.insert(group.id.clone(), Group::Classic(group));
        }
        slot.inherit_members();
        let mut deleted = std::mem::take(&mut slot.deleted_topics);
        deleted.extend(removed);
        slot.forget_topics(&mut ctx, deleted.into_iter().collect());
        // The previous coordinator may have ended before it moved them.
        slot.may_have_misplaced = true;
        slot.follow_renamed(&mut ctx);
        slot.count_partitions(&mut ctx);
        let actions = ctx.actions;
        self.idle.search_from_ms = now.ticks_ms;
        self.log_when_loaded();
        actions
    }

    /// Deleted topics that still have offsets, because the previous coordinator ended before it removed them.
    fn removed_topics(&self, partition: i32) -> BTreeSet<Deletion> {
        let slot = usize::try_from(partition).ok().and_then(|partition| self.slots.get(partition));
        let topics = slot.into_iter().flat_map(|slot| slot.image.offsets.values().flatten());
        let topics = topics.flat_map(|(name, partitions)| partitions.values().map(move |value| (name, value.topic_id)));
        let pending = slot.into_iter().flat_map(|slot| slot.image.pending.groups().flat_map(|group| slot.image.pending.of(group)));
        let topics = topics.chain(pending.map(|(name, _, value)| (name, value.topic_id)));
        let topics: BTreeSet<(&String, TopicId)> = topics.filter(|(_, id)| *id != TopicId::ZERO).collect();
        let removed = topics.into_iter().filter(|(_, id)| self.cluster.is_gone(*id));
        removed.map(|(name, id)| Deletion { topic: DeletedTopic { name: name.clone(), id }, seen_ms: None }).collect()
    }

    fn log_when_loaded(&self) {
        if !self.slots.iter().any(|slot| slot.state == SlotState::Loading) {
            let partitions = self.slots.iter().filter(|slot| slot.state != SlotState::Elsewhere).count();
            tracing::info!(partitions, groups = self.group_count(), "the group coordinator is loaded");
        }
    }
}
