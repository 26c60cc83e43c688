//! `Plan`: the offsets that a shrink gives to records and to groups. Pure.
//!
//! Partition `p` is appended to `p mod M`, in the order of the numbers. All its offsets move by the same amount, gaps included.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Offset;

/// It is stored as the note of the successor, so that any host can resume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The number of partitions afterwards.
    pub(super) to: usize,
    /// The leader epoch of moved batches. It is above all of the old topic, so a group offset that has it is a new one.
    pub(super) epoch: i32,
    /// The old partitions.
    pub(super) sources: Vec<Source>,
    /// The old offsets of share groups. They go by topic id, so they cannot be read once the successor has the name.
    pub(super) share_groups: Vec<GroupOffsets>,
}

/// An old partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Source {
    pub(super) start: i64,
    pub(super) end: i64,
    /// From here on it has only markers and aborted records. Many clients commit no further.
    pub(super) read_end: i64,
    /// The node that it is copied from.
    pub(super) leader: i32,
    /// What is added to its offsets.
    pub(super) shift: i64,
}

/// The offsets of one group in the topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupOffsets {
    /// The group.
    pub name: String,
    /// They are the start offsets of a share group.
    pub is_share: bool,
    /// By partition.
    pub offsets: BTreeMap<i32, Offset>,
}

/// What a shrink does to a group.
#[derive(Debug)]
pub(super) struct Moved {
    pub(super) group: GroupOffsets,
    /// Offsets that it has yet to read.
    pub(super) lag: i64,
    /// Those of them that it had read before.
    pub(super) twice: i64,
}

impl Plan {
    /// Gives the sources their shifts. `None` if offsets do not reach that far.
    pub(super) fn new(to: usize, epoch: i32, mut sources: Vec<Source>) -> Option<Plan> {
        assert!((1..=sources.len()).contains(&to), "{} partitions cannot become {to}", sources.len());
        for index in to..sources.len() {
            let before = sources[index - to];
            sources[index].shift = before.end + before.shift - sources[index].start;
            sources[index].end.checked_add(sources[index].shift)?;
        }
        Some(Plan { to, epoch, sources, share_groups: Vec::new() })
    }

    /// The old partitions that make up a new one, in their order.
    pub(super) fn sources_of(&self, target: usize) -> impl Iterator<Item = (usize, &Source)> {
        self.sources.iter().enumerate().skip(target).step_by(self.to)
    }

    /// The end of a new partition.
    pub(super) fn end_of(&self, target: usize) -> i64 {
        self.sources_of(target).last().map_or(0, |(_, last)| last.end + last.shift)
    }

    /// The old partition and offset that come next in a new partition that has reached `offset`; `None` if it is complete.
    pub(super) fn next(&self, target: usize, offset: i64) -> Option<(usize, i64)> {
        self.sources_of(target).find_map(|(index, source)| Some((index, source.reached(offset))).filter(|(_, next)| *next < source.end))
    }

    /// A group continues at the first record that it has not read. Moving offsets that are moved already changes nothing.
    pub(super) fn move_group(&self, group: &GroupOffsets) -> Moved {
        let mut moved = Moved { group: GroupOffsets { offsets: BTreeMap::new(), ..group.clone() }, lag: 0, twice: 0 };
        let committed = |index: usize| group.offsets.get(&(index as i32));
        for target in 0..self.to {
            let Some(first) = self.sources_of(target).find_map(|(index, _)| committed(index)) else { continue };
            let read = |index, source: &Source| committed(index).map_or(source.start, |at| at.offset.clamp(source.start, source.end));
            let all = self.sources_of(target).map(|(index, source)| (index, source, read(index, source)));
            let mut behind = all.skip_while(|(_, source, read)| *read >= source.read_end);
            let (offset, leader_epoch) = match behind.next() {
                _ if committed(target).is_some_and(|at| at.leader_epoch == self.epoch) => (first.offset, self.epoch),
                // librdkafka commits no position whose epoch is below the committed one.
                Some((index, _, read)) if index == target => {
                    (read, committed(index).filter(|at| at.offset == read).map_or(-1, |at| at.leader_epoch))
                }
                Some((_, source, read)) => (read + source.shift, self.epoch),
                None => (self.end_of(target), self.epoch),
            };
            moved.twice += behind.map(|(_, source, read)| read.min(source.read_end) - source.start).sum::<i64>();
            moved.lag += self.end_of(target) - offset;
            moved.group.offsets.insert(target as i32, Offset { offset, leader_epoch, metadata: first.metadata.clone() });
        }
        moved
    }
}

impl Source {
    /// How far it is copied when its new partition has reached `offset`.
    pub(super) fn reached(&self, offset: i64) -> i64 {
        offset.saturating_sub(self.shift).clamp(self.start, self.end)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_group_skips_nothing_and_reads_twice_what_is_announced(
            shapes in prop::collection::vec((0..9i64, 0..5i64, 0..2i64, prop::option::of(0..20i64)), 3..9),
            to in 1..3usize,
        ) {
            let source = |&(start, records, markers, _)| Source { start, read_end: start + records, end: start + records + markers, ..Source::default() };
            let plan = Plan::new(to, 7, shapes.iter().map(source).collect()).expect("small offsets");
            let at = |offset| Offset { offset, leader_epoch: 3, metadata: String::new() };
            let offsets = (0..).zip(&shapes).filter_map(|(index, shape)| Some((index, at(shape.3?)))).collect();
            let mut group = GroupOffsets { name: "g".into(), is_share: false, offsets };
            let (moved, mut twice) = (plan.move_group(&group), 0);
            for (target, new) in &moved.group.offsets {
                let mut first_unread = plan.end_of(*target as usize);
                for (index, source) in plan.sources_of(*target as usize) {
                    for offset in source.start..source.read_end {
                        prop_assert_eq!(plan.next(*target as usize, offset + source.shift), Some((index, offset)));
                        match Some(offset) < shapes[index].3 {
                            true => twice += i64::from(offset + source.shift >= new.offset),
                            false => first_unread = first_unread.min(offset + source.shift),
                        }
                    }
                }
                prop_assert_eq!(new.offset, first_unread);
            }
            prop_assert_eq!(moved.twice, twice);
            group.offsets.extend(moved.group.offsets.clone());
            prop_assert_eq!(plan.move_group(&group).group, moved.group);
        }
    }
}
