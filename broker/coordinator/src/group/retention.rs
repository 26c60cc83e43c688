//! Removes expired offsets and empty groups without offsets. Also repeats failed writes of groups and removals of deleted topics.
//!
//! Runs once per `offsets.retention.check.interval.ms`. The offsets of an empty group expire `offsets.retention.minutes` after it became
//! empty. Offsets that were committed without group management, or whose topic no consumer of a stable group subscribes to, expire that
//! long after their commit. Offsets with an individual retention (OffsetCommit v2 to v4) expire after that time.

use std::collections::BTreeMap;

use coreline_wire::error_code::ErrorCode;

use super::admin::{append_in_parts, tombstone};
use super::state::ClassicState;
use super::write::{PendingWrite, Removal};
use super::{Action, ClassicGroup, Context, Group, GroupCoordinator, Slot, Timer};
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
            slot.retention(&mut ctx);
            slot.consumer_retention(&mut ctx);
            slot.streams_retention(&mut ctx);
            actions.append(&mut ctx.actions);
        }
        actions
    }
}

impl Slot {
    fn retention(&mut self, ctx: &mut Context<'_>) {
        let retention_ms = ctx.cluster.offsets_retention_ms(ctx.config.offsets_retention_ms);
        for (id, group) in &mut self.groups {
            let is_in_use = ctx.writes.any_of_group(id) || self.converting.contains(id) || self.image.pending.has_group(id);
            if is_in_use || ctx.writes.len() >= ctx.config.max_pending_writes {
                continue;
            }
            let offsets = self.image.offsets.get(&**id);
            if let (Group::Classic(group), Some(_)) = (&mut *group, offsets)
                && group.unwritten
            {
                // First the log must record when the group became empty.
                group.write_state(ctx);
                continue;
            }
            let expiry = match offsets {
                Some(offsets) => group.expire(offsets, |topic| self.image.subscribes(id, topic), ctx.now.passed_ms(), retention_ms),
                None => Some(Expiry::NOTHING_LEFT),
            };
            let Some(Expiry { mut expired, all }) = expiry else { continue };
            // No member can subscribe to a deleted topic, so that says nothing about its offsets.
            expired.retain(|(topic, _)| all || !coreline_metadata::deleted::is_hidden_name(topic));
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

/// The expired offsets of a group, and whether these are all its offsets.
struct Expiry<'a> {
    expired: Vec<(&'a str, i32)>,
    all: bool,
}

impl Expiry<'_> {
    const NOTHING_LEFT: Expiry<'static> = Expiry { expired: Vec::new(), all: true };
}

/// Offsets of one group, by topic and partition.
type Offsets = BTreeMap<String, BTreeMap<i32, OffsetValue>>;

impl Group {
    /// The expired offsets of the group; `None` if none can expire in its current state. Offsets of subscribed topics never expire.
    fn expire<'a>(&self, offsets: &'a Offsets, is_read: impl Fn(&str) -> bool, now_ms: i64, retention_ms: i64) -> Option<Expiry<'a>> {
        let is_subscribed = |topic: &str| match self {
            Group::Classic(group) => group.is_subscribed(topic),
            _ => is_read(topic),
        };
        let since_ms = match self {
            Group::Classic(group) => group.expires_since_ms()?,
            _ => None,
        };
        let mut expiry = Expiry { expired: Vec::new(), all: true };
        for (topic, partitions) in offsets {
            if is_subscribed(topic) {
                expiry.all = false;
                continue;
            }
            for (partition, value) in partitions {
                let is_expired = match value.expire_timestamp_ms {
                    at_ms @ 0.. => now_ms >= at_ms,
                    _ => now_ms.saturating_sub(since_ms.unwrap_or(value.commit_timestamp_ms)) >= retention_ms,
                };
                if is_expired {
                    expiry.expired.push((topic, *partition));
                } else {
                    expiry.all = false;
                }
            }
        }
        Some(expiry)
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

    fn is_unused(&self) -> bool {
        self.is(ClassicState::Empty) && self.pending_joins.is_empty()
    }
}
