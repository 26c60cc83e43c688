//! `Plan`: the offsets that a shrink gives to records and to groups. Pure.
//!
//! Partition `p` is appended to `p mod M`, in the order of the numbers. All its offsets move by the same amount, gaps included.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::Offset;
use crate::groups::finished_jobs::{Finished, Repeats, offsets_in};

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
    /// Its keys have passed their check, or the operator has accepted the outcome. Earlier releases made no check.
    #[serde(default)]
    pub(super) are_keys_judged: bool,
}

/// An old partition, as its leader has it.
#[derive(Clone, Debug)]
pub(super) struct Log {
    pub(super) offsets: Range<i64>,
    /// Node and leader epoch.
    pub(super) leader: (i32, i32),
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
    pub(super) twice: Repeats,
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
        Some(Plan { to, epoch, sources, share_groups: Vec::new(), are_keys_judged: false })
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

    /// The groups to move once the names are exchanged: the consumer groups among those that were found, and its own share groups.
    pub(super) fn all_groups(&self, mut found: Vec<GroupOffsets>) -> Vec<GroupOffsets> {
        found.retain(|group| !group.is_share);
        found.extend(self.share_groups.iter().cloned());
        found.sort_by(|a, b| a.name.cmp(&b.name));
        found
    }

    /// A group continues at the first record that it has not read. Moving offsets that are moved already changes nothing.
    pub(super) fn move_group(&self, group: &GroupOffsets) -> Moved {
        let mut moved = Moved { group: GroupOffsets { offsets: BTreeMap::new(), ..group.clone() }, lag: 0, twice: Repeats::default() };
        if group.is_share {
            (0..self.to).for_each(|target| self.move_queue(group, target, &mut moved));
            return moved;
        }
        let committed = |index: usize| group.offsets.get(&(index as i32));
        for target in 0..self.to {
            let Some(first) = self.sources_of(target).find_map(|(index, _)| committed(index)) else {
                // A partition without an offset counts with its whole log, as in `coreline group lag`.
                moved.lag += self.end_of(target) - self.sources[target].start;
                continue;
            };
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
            moved.twice.count += behind.map(|(_, source, read)| read.min(source.read_end) - source.start).sum::<i64>();
            moved.lag += self.end_of(target) - offset;
            moved.group.offsets.insert(target as i32, Offset::committed(offset, leader_epoch, first.metadata.clone()));
        }
        moved
    }

    /// A share group starts at its first unfinished job in a new partition, and keeps those above it that are known to be finished.
    fn move_queue(&self, group: &GroupOffsets, target: usize, moved: &mut Moved) {
        let mut start = None;
        let mut ranges: Vec<Range<i64>> = Vec::new();
        for (index, source) in self.sources_of(target) {
            let at = group.offsets.get(&(index as i32));
            let mut finished = source.finished(at);
            if start.is_none() {
                let first_open =
                    finished.iter().fold(source.start, |open, range| if range.start <= open { open.max(range.end) } else { open });
                finished.retain(|range| range.start > first_open);
                start = (first_open < source.read_end).then_some(first_open + source.shift);
            }
            ranges.extend(finished.iter().map(|range| range.start + source.shift..range.end + source.shift));
            if let Some(at) = at.filter(|at| at.offset < source.read_end && !matches!(at.finished, Finished::Ranges(_))) {
                moved.twice.add(at.finished.repeats());
            }
        }
        let start = start.unwrap_or(self.end_of(target));
        assert!(ranges.first().is_none_or(|first| first.start > start), "the job at offset {start} is not finished: {ranges:?}");
        let all = Finished::Ranges(ranges);
        moved.twice.add(all.repeats());
        moved.lag += self.end_of(target) - start - offsets_in(all.kept());
        moved.group.offsets.insert(target as i32, Offset::of_queue(start, Finished::Ranges(all.kept().to_vec())));
    }
}

impl Source {
    /// The offsets of its records that a share group is known to have finished, ascending. A group without state has finished none.
    fn finished(&self, at: Option<&Offset>) -> Vec<Range<i64>> {
        let Some(at) = at else { return Vec::new() };
        let above = if let Finished::Ranges(all) = &at.finished { &all[..] } else { &[] };
        let all = std::iter::once(self.start..at.offset).chain(above.iter().cloned());
        all.map(|range| range.start.max(self.start)..range.end.min(self.read_end)).filter(|range| !range.is_empty()).collect()
    }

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
            let at = |offset| Offset::committed(offset, 3, String::new());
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
            prop_assert_eq!(moved.twice, Repeats { count: twice, may_be_more: false });
            group.offsets.extend(moved.group.offsets.clone());
            prop_assert_eq!(plan.move_group(&group).group, moved.group);
        }

        #[test]
        fn a_queue_gets_exactly_its_unfinished_jobs(
            shapes in prop::collection::vec((0..4i64, prop::collection::vec(any::<bool>(), 0..7), 0..2i64, any::<bool>()), 3..7),
            to in 1..3usize,
        ) {
            let mut sources = Vec::new();
            let mut group = GroupOffsets { name: "q".into(), is_share: true, offsets: BTreeMap::new() };
            for (index, (trimmed, is_finished, markers, has_state)) in (0..).zip(&shapes) {
                let read_end = is_finished.len() as i64;
                sources.push(Source { start: read_end.min(*trimmed), read_end, end: read_end + markers, ..Source::default() });
                let start = is_finished.iter().take_while(|is| **is).count() as i64;
                let above = (start..read_end).filter(|offset| is_finished[*offset as usize]).map(|offset| offset..offset + 1);
                group.offsets.extend(has_state.then(|| (index, Offset::of_queue(start, Finished::Ranges(above.collect())))));
            }
            let plan = Plan::new(to, 7, sources).expect("small offsets");
            let moved = plan.move_group(&group);
            for (index, (source, (_, is_finished, _, has_state))) in plan.sources.iter().zip(&shapes).enumerate() {
                let at = &moved.group.offsets[&((index % to) as i32)];
                for offset in source.start..source.read_end {
                    let new = offset + source.shift;
                    let is_kept = at.finished.kept().iter().any(|range| range.contains(&new));
                    prop_assert_eq!(new < at.offset || is_kept, *has_state && is_finished[offset as usize]);
                }
            }
            prop_assert_eq!(moved.twice, Repeats::default());
        }
    }
}
