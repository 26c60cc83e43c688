//! The offsets that are older than the retention, while no `offsets.retention.minutes` is set: they last as long as their records.
//!
//! Such groups have no metrics of lag. Near the limit of groups they go first, the oldest before the others.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use coreline_wire::ids::{Offset, TopicId, TopicPartition};

use super::deleted_topics::look_again_soon;
use super::{Action, Group, GroupCoordinator, Slot};
use crate::Now;
use crate::cluster::Cluster;
use crate::group::record::OffsetValue;

/// From this share of the limit on, idle groups are removed.
const CROWDED_PERCENT: usize = 90;
/// They are removed down to this share, so that not every new group causes a search.
const ROOMY_PERCENT: usize = 85;
/// Pause after a search that has left idle groups.
const SEARCH_PAUSE_MS: i64 = 1_000;

/// What the coordinator knows for them.
#[derive(Debug, Default)]
pub(super) struct Idle {
    /// A log that is missing here counts as whole.
    pub(super) log_starts: BTreeMap<TopicPartition, Offset>,
    /// The earliest tick of the next search for groups to remove.
    pub(super) search_from_ms: i64,
}

impl Idle {
    /// Whether the record at an offset may exist, or is yet to come. A deleted topic counts while it can be brought back.
    pub(super) fn may_have_record(&self, cluster: &Cluster, (topic, partition): (&str, i32), value: &OffsetValue) -> bool {
        let id = match value.topic_id {
            TopicId::ZERO => cluster.topic(topic).map(|(id, _)| id),
            id => Some(id).filter(|id| !cluster.is_gone(*id)),
        };
        id.is_some_and(|topic| value.offset >= self.log_starts.get(&TopicPartition { topic, partition }).copied().unwrap_or(Offset::ZERO))
    }
}

impl GroupCoordinator {
    /// Whether a check of retention needs [`GroupEvent::LogStarts`](super::GroupEvent::LogStarts).
    pub fn has_idle_offsets(&self) -> bool {
        self.slots.iter().any(|slot| slot.has_idle_offsets)
    }

    /// Near the limit of groups: removes those that have been idle for longest.
    pub(super) fn make_room(&mut self, now: Now) -> Vec<Action> {
        let most = self.config.max_groups;
        if now.ticks_ms < self.idle.search_from_ms || self.group_count() * 100 < most.saturating_mul(CROWDED_PERCENT) {
            return Vec::new();
        }
        let (retention, mut idle) = (self.cluster.offsets_retention(&self.config), Vec::new());
        for (partition, slot) in (0..).zip(&self.slots).filter(|(_, slot)| slot.is_loaded() && retention.keeps_idle) {
            let since = slot.groups.iter().filter_map(|(id, group)| Some((slot.unused_since_ms(id, group)?, partition, id.clone())));
            // A group without offsets may be writing its first ones.
            let since = since.filter(|(since_ms, _, id)| *since_ms > i64::MIN || !self.writes.any_of_group(id));
            idle.extend(since.filter(|(since_ms, ..)| now.passed_ms().saturating_sub(*since_ms) >= retention.ms));
        }
        let wanted = (self.group_count() - most * ROOMY_PERCENT / 100).min(self.config.max_pending_writes / 4);
        let has_more = idle.len() > wanted;
        self.idle.search_from_ms =
            now.ticks_ms.saturating_add(if has_more { SEARCH_PAUSE_MS } else { self.config.retention_check_interval_ms });
        if has_more {
            idle.select_nth_unstable(wanted);
            idle.truncate(wanted);
        }
        if !idle.is_empty() {
            tracing::warn!(
                groups = idle.len(),
                limit = most,
                "near group.coordinator.max.groups: removing the groups that were idle for longest"
            );
        }
        let mut by_partition: BTreeMap<i32, BTreeSet<Rc<str>>> = BTreeMap::new();
        for (_, partition, id) in idle {
            by_partition.entry(partition).or_default().insert(id);
        }
        let mut actions = Vec::new();
        for (partition, evicted) in by_partition {
            let Some((slot, mut ctx)) = self.open(partition, now) else { continue };
            slot.retention(&mut ctx, &evicted);
            // A group of the newer protocols goes at the check after its offsets.
            look_again_soon(&mut ctx);
            actions.append(&mut ctx.actions);
        }
        actions
    }
}

impl Slot {
    /// Since when nobody has used a group; `None` if it has members or offsets in use.
    fn unused_since_ms(&self, id: &str, group: &Group) -> Option<i64> {
        let is_empty = match group {
            Group::Classic(group) => group.is_unused(),
            Group::Consumer(_) => self.image.consumer.get(id)?.members.is_empty(),
            Group::Streams(_) => self.image.streams.get(id)?.members.is_empty(),
            Group::Share(_) => false,
        };
        // One whose offsets are gone already comes first, so that no other group goes in its place.
        let mut values = self.image.offsets.get(id).into_iter().flat_map(BTreeMap::values).flat_map(BTreeMap::values);
        is_empty.then(|| values.try_fold(i64::MIN, |latest, value| Some(latest.max(group.unused_since_ms(value)?))))?
    }
}
