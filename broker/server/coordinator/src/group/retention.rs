//! Removes expired offsets and empty groups without offsets. Also repeats failed writes of groups and removals of deleted topics.
//!
//! Runs once per `offsets.retention.check.interval.ms`. The offsets of an empty group expire `offsets.retention.minutes` after it became
//! empty. Offsets that were committed without group management, or whose topic no consumer of a stable group subscribes to, expire that
//! long after their commit. Offsets with an individual retention (OffsetCommit v2 to v4) expire after that time. For the others,
//! `idle.rs` applies unless the setting is given.

use std::collections::BTreeSet;
use std::rc::Rc;

use coreline_wire::error_code::ErrorCode;

use super::added_partitions::{added, is_deletion};
use super::admin::{append_in_parts, tombstone};
use super::state::ClassicState;
use super::write::{PendingWrite, Removal};
use super::{Action, ClassicGroup, Context, Group, GroupCoordinator, Image, Slot, Timer};
use crate::Now;
use crate::group::record::{OffsetValue, Record};

impl GroupCoordinator {
    /// Checks one partition: removes expired offsets and empty groups without offsets, and repeats failed writes. Each partition is checked
    /// once per interval, at different times, so that no check takes long.
    pub(super) fn retention(&mut self, partition: i32, now: Now) -> Vec<Action> {
        let at_ms = now.ticks_ms + self.config.retention_check_interval_ms;
        let next = Action::SetTimer { partition, timer: Timer::Retention(partition), at_ms };
        let mut actions = vec![next];
        if let Some((slot, mut ctx)) = self.open(partition, now)
            && slot.is_loaded()
        {
            let deleted = std::mem::take(&mut slot.deleted_topics);
            slot.forget_topics(&mut ctx, deleted.into_iter().collect());
            slot.follow_renamed(&mut ctx);
            slot.retention(&mut ctx, &BTreeSet::new());
            slot.count_partitions(&mut ctx);
            slot.forget_readers(ctx.cluster);
            slot.consumer_retention(&mut ctx);
            slot.streams_retention(&mut ctx);
            actions.append(&mut ctx.actions);
        }
        actions.extend(self.make_room(now));
        actions
    }
}

impl Slot {
    /// The offsets of the `evicted` groups go although their records exist.
    pub(super) fn retention(&mut self, ctx: &mut Context<'_>, evicted: &BTreeSet<Rc<str>>) {
        let retention = ctx.cluster.offsets_retention(ctx.config);
        (self.has_idle_offsets, self.idle_groups) = (false, 0);
        for id in &Vec::from_iter(self.groups.keys().cloned()) {
            if self.is_in_use(ctx, id) || ctx.writes.len() >= ctx.config.max_pending_writes {
                continue;
            }
            let Some(group) = self.groups.get_mut(id) else { continue };
            let offsets = self.image.offsets.get(&**id);
            if let (Group::Classic(group), Some(_)) = (&mut *group, offsets)
                && group.unwritten
            {
                // First the log must record when the group became empty.
                group.write_state(ctx);
                continue;
            }
            let (mut expired, mut all, mut are_all_due) = (Vec::new(), true, true);
            for (topic, partitions) in offsets.into_iter().flatten() {
                let is_read = group.reads(&self.image, id, topic);
                // The place in an added partition is its first record, and would go with the last offset in the topic.
                let has_unread = !is_read && added(ctx.cluster, topic, partitions).any(|partition| !partitions.contains_key(&partition));
                let (deletions, offsets): (Vec<_>, Vec<_>) =
                    partitions.iter().partition(|(partition, value)| is_deletion(**partition, value));
                let expired_before = expired.len();
                for &(partition, value) in &offsets {
                    let key = (topic.as_str(), *partition);
                    let is_due = !is_read && group.is_overdue(value, ctx.now.passed_ms(), retention.ms);
                    let may_stay = retention.keeps_idle && value.expire_timestamp_ms < 0 && !evicted.contains(id);
                    let is_idle = is_due && may_stay && (has_unread || ctx.idle.may_have_record(ctx.cluster, key, value));
                    self.has_idle_offsets |= is_idle;
                    are_all_due &= is_due;
                    if is_due && !is_idle {
                        expired.push(key);
                    } else {
                        all = false;
                    }
                }
                if expired.len() - expired_before == offsets.len() {
                    expired.extend(deletions.into_iter().map(|(partition, _)| (topic.as_str(), *partition)));
                }
            }
            self.idle_groups += usize::from(are_all_due && !all);
            // No member can subscribe to a deleted topic, so that says nothing about its offsets.
            expired.retain(|(topic, _)| all || !coreline_metadata::deleted::is_hidden_name(topic));
            if let Some((topic, _)) = expired.first() {
                tracing::info!(group = &**id, topic, offsets = expired.len(), for_room = evicted.contains(id), "offsets of a group expire");
            }
            let mut records: Vec<Record> = expired.into_iter().map(|(topic, partition)| tombstone(id, topic, partition)).collect();
            let Group::Classic(group) = group else {
                if !records.is_empty() {
                    append_in_parts(ctx, records, PendingWrite::Offsets(Removal::default()));
                }
                continue;
            };
            if all && group.is_unused() {
                records.push(Record::Group { group: id.to_string(), value: None });
                append_in_parts(ctx, records, PendingWrite::Tombstone);
            } else if group.unwritten {
                group.write_state(ctx);
            } else if !records.is_empty() {
                append_in_parts(ctx, records, PendingWrite::Offsets(Removal::default()));
            }
        }
    }

    /// Removes a group from memory after its deletion from the log, unless it is in use again.
    pub(super) fn tombstone_written(&mut self, ctx: &mut Context<'_>, group_id: &str, outcome: Result<(), ErrorCode>) {
        let Some(Group::Classic(group)) = self.groups.get_mut(group_id) else { return };
        if outcome.is_err() || !group.is_unused() {
            return;
        }
        if ctx.writes.any_of_group(group_id) {
            // Writes in flight may still need the group. The next check writes it again or removes it.
            group.unwritten = true;
            return;
        }
        if self.image.knows(group_id) {
            // Offsets were committed in the meantime. They belong to a new group, as they would after a restart.
            *group = ClassicGroup::new(group.id.clone(), ctx.now.wall_ms);
            return;
        }
        group.move_to(ClassicState::Dead, ctx.now.wall_ms);
        self.groups.remove(group_id);
    }
}

impl Group {
    /// Whether members subscribe to a topic. Its offsets never expire then.
    pub(super) fn reads(&self, image: &Image, id: &str, topic: &str) -> bool {
        self.classic().map_or_else(|| image.subscribes(id, topic), |group| group.is_subscribed(topic))
    }

    /// The time from which the retention of an offset counts; `None` if none can expire in the group's current state.
    pub(super) fn unused_since_ms(&self, value: &OffsetValue) -> Option<i64> {
        Some(self.classic().map_or(Some(None), ClassicGroup::expires_since_ms)?.unwrap_or(value.commit_timestamp_ms))
    }

    /// Whether the retention of an offset is over, provided that nobody reads its topic.
    pub(super) fn is_overdue(&self, value: &OffsetValue, now_ms: i64, retention_ms: i64) -> bool {
        self.unused_since_ms(value).is_some_and(|since_ms| match value.expire_timestamp_ms {
            at_ms @ 0.. => now_ms >= at_ms,
            _ => now_ms.saturating_sub(since_ms) >= retention_ms,
        })
    }
}

impl ClassicGroup {
    /// The time from which the retention counts: a fixed time, or (`Some(None)`) each offset's own commit. `None` if offsets do not expire
    /// in the group's current state.
    fn expires_since_ms(&self) -> Option<Option<i64>> {
        if self.protocol_type.is_none() {
            // Consumers without group management.
            return Some(None);
        }
        match self.state {
            // Records of older versions do not have the time of the state: use the commit times.
            ClassicState::Empty => Some(Some(self.state_timestamp_ms).filter(|at_ms| *at_ms >= 0)),
            ClassicState::Stable if self.subscribed.is_some() => Some(None),
            _ => None,
        }
    }

    pub(super) fn is_unused(&self) -> bool {
        self.is(ClassicState::Empty) && self.pending_joins.is_empty()
    }
}
