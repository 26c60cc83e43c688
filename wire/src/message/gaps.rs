//! `Gaps`: the offsets of a partition that takeovers have left out. No record has ever had them, so no lag and no count includes them.
//!
//! The log has [one empty batch](crate::record::retain::gap) for each. The metadata remember where those are.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// A tagged field of ListOffsets. Any broker that knows it answers with the same tag and an [`Answer`] for the topics of the request.
pub const TAG: i32 = 17_232;
/// Most gaps that are remembered of a partition.
const GAPS_MAX: usize = 4;

/// By topic and partition, in postcard.
pub type Answer = Vec<((String, i32), Gaps)>;

/// The newest gaps, ascending. Unused places come first, and are empty. The metadata log stores this.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gaps([(i64, i64); GAPS_MAX]);

impl Gaps {
    /// The fewest offsets of a gap. A shorter log need not be asked about.
    pub const OFFSETS_MIN: i64 = 1_000_000;

    /// Notes the gap at the end of the log.
    pub fn add(&mut self, gap: Range<i64>) {
        self.cut(gap.start);
        self.0.rotate_left(1);
        self.0[GAPS_MAX - 1] = (gap.start, gap.end);
    }

    /// Forgets those that a log loses when it is cut at this offset.
    pub fn cut(&mut self, offset: i64) {
        self.0.iter_mut().filter(|(_, end)| *end > offset).for_each(|gap| *gap = (0, 0));
        self.0.sort_unstable();
    }

    /// Their parts that lie in these offsets.
    pub fn within(self, offsets: Range<i64>) -> impl DoubleEndedIterator<Item = Range<i64>> {
        self.0.into_iter().map(move |(start, end)| start.max(offsets.start).max(0)..end.min(offsets.end)).filter(|part| !part.is_empty())
    }

    /// The number of these offsets that lie in no gap.
    pub fn count_beside(self, offsets: Range<i64>) -> i64 {
        let all = offsets.end.saturating_sub(offsets.start);
        self.within(offsets).fold(all, |left, gap| left.saturating_sub(gap.end - gap.start)).max(0)
    }

    /// The offset that lies so many such offsets before `end`.
    pub fn step_back(self, end: i64, count: i64) -> i64 {
        let over = |at: i64, gap: Range<i64>| if at < gap.end { at.saturating_sub(gap.end - gap.start) } else { at };
        self.within(0..end).rev().fold(end.saturating_sub(count), over)
    }

    /// The offset that lies so many such offsets after `start`.
    pub fn step_on(self, start: i64, count: i64) -> i64 {
        let over = |at: i64, gap: Range<i64>| if at > gap.start { at.saturating_add(gap.end - gap.start) } else { at };
        self.within(start..i64::MAX).fold(start.saturating_add(count), over)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_and_steps_leave_out_exactly_the_offsets_of_the_gaps() {
        let mut gaps = Gaps::default();
        // The oldest is forgotten, one is noted twice, and the last is cut.
        [1..2, 3..6, 8..9, 8..9, 9..12, 15..20].into_iter().for_each(|gap| gaps.add(gap));
        gaps.cut(15);
        let is_used = |offset: &i64| !(3..6).contains(offset) && !(8..12).contains(offset);
        for (start, end) in (0..22).flat_map(|start| (0..22).map(move |end| (start, end))) {
            let used = Vec::from_iter((start..end).filter(is_used));
            let count = gaps.count_beside(start..end);
            assert_eq!(count, used.len() as i64, "{start}..{end}");
            if let Some((first, last)) = used.first().zip(used.last()) {
                assert_eq!((gaps.step_back(end, count), gaps.step_on(start, count)), (*first, last + 1), "{start}..{end}");
            }
        }
    }
}
