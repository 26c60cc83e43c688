//! The delivery check: finds lost, duplicate and reordered records by the sequence numbers of each strand. Its memory depends on the number
//! of strands.
//!
//! A record in order costs one comparison and one addition. Skipped numbers are stored as gaps, [`GAPS_MAX`] per strand. A later record in
//! a gap was reordered, any other earlier number is a duplicate. Only acknowledged records can be lost.

use crate::result::ConsumerDelivery;

/// Gaps remembered per strand.
pub(crate) const GAPS_MAX: usize = 64;
const UNORDERED_GAPS_MAX: usize = 10_000;

/// Ranges of records without acknowledgement remembered per strand.
pub(crate) const NOT_ACKED_MAX: usize = 4096;

/// Most losses that a result lists for a set of consumers.
pub const LOSSES_MAX: usize = 1_000;

/// Sequence numbers from the first up to, not including, the second.
pub type Range = (u64, u64);

/// The records of a producer in one strand.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sent {
    /// Number of records: their sequence numbers are below this.
    pub assigned: u64,
    /// Ranges that were not acknowledged, ascending and disjoint; they may or may not be stored.
    pub not_acked: Vec<Range>,
}

impl Sent {
    /// Adds a range that was not acknowledged. Beyond [`NOT_ACKED_MAX`] ranges the last one is extended, which can hide a loss but never
    /// reports a false one.
    pub(crate) fn not_acked(&mut self, range: Range) {
        let full = self.not_acked.len() >= NOT_ACKED_MAX;
        match self.not_acked.last_mut() {
            Some(last) if last.1 == range.0 || full => *last = (last.0.min(range.0), last.1.max(range.1)),
            _ => self.not_acked.push(range),
        }
    }

    /// Sorts and joins; call before [`Checker::finish`].
    pub fn settle(&mut self) {
        self.not_acked.sort_unstable();
        let mut joined: Vec<Range> = Vec::with_capacity(self.not_acked.len());
        for range in self.not_acked.drain(..) {
            match joined.last_mut() {
                Some(last) if range.0 <= last.1 => last.1 = last.1.max(range.1),
                _ => joined.push(range),
            }
        }
        self.not_acked = joined;
    }
}

/// The strands as one set of consumers received them.
#[derive(Clone, Debug, Default)]
pub struct Checker {
    strands: Vec<Strand>,
    /// Records seen, repeats included.
    pub received: u64,
    /// Seen more than once.
    pub duplicates: u64,
    /// Seen after a later one.
    pub reordered: u64,
    /// Damaged batches and values.
    pub corrupt: u64,
    /// Records of other runs.
    pub foreign: u64,
    /// Records of aborted transactions that a reader of committed records got.
    pub aborted: u64,
    /// Records in gaps that were dropped because there were too many.
    forgotten: u64,
    overflowed: bool,
    /// False for a share group, whose members overtake each other.
    is_ordered: bool,
}

#[derive(Clone, Debug, Default)]
struct Strand {
    next: u64,
    gaps: Vec<Range>,
}

impl Checker {
    /// A checker of so many strands.
    pub fn new(strands: usize) -> Checker {
        Checker { strands: vec![Strand::default(); strands], is_ordered: true, ..Checker::default() }
    }

    /// Allows any order, with a gap for each record that a share group can have in flight.
    pub(crate) fn allow_any_order(&mut self) {
        self.is_ordered = false;
    }

    /// Adds a record. An unknown strand counts as damage.
    #[inline]
    pub fn see(&mut self, strand: usize, sequence: u64) {
        let Some(s) = self.strands.get_mut(strand) else {
            self.corrupt += 1;
            return;
        };
        self.received += 1;
        if sequence == s.next {
            s.next += 1;
            return;
        }
        self.out_of_line(strand, sequence);
    }

    #[cold]
    fn out_of_line(&mut self, strand: usize, sequence: u64) {
        let s = &mut self.strands[strand];
        let gaps_max = if self.is_ordered { GAPS_MAX } else { UNORDERED_GAPS_MAX };
        if sequence > s.next {
            if s.gaps.len() < gaps_max {
                s.gaps.push((s.next, sequence));
            } else {
                self.forgotten += sequence - s.next;
                self.overflowed = true;
            }
            s.next = sequence + 1;
            return;
        }
        match s.gaps.iter().position(|g| (g.0..g.1).contains(&sequence)) {
            None => self.duplicates += 1,
            Some(i) => {
                self.reordered += u64::from(self.is_ordered);
                let (from, to) = s.gaps[i];
                match (from < sequence, sequence + 1 < to) {
                    (false, false) => {
                        s.gaps.remove(i);
                    }
                    (true, false) => s.gaps[i] = (from, sequence),
                    (false, true) => s.gaps[i] = (sequence + 1, to),
                    (true, true) => {
                        s.gaps[i] = (from, sequence);
                        if s.gaps.len() < gaps_max {
                            s.gaps.insert(i + 1, (sequence + 1, to));
                        } else {
                            self.forgotten += to - sequence - 1;
                            self.overflowed = true;
                        }
                    }
                }
            }
        }
    }

    /// Adds another part of the same set. Each strand is read by one part, because a partition has one reader.
    pub fn join(&mut self, other: &Checker) {
        for (mine, theirs) in self.strands.iter_mut().zip(&other.strands) {
            // If two parts read the same strand, each has gaps that the other fills; the counts are then lower bounds.
            self.overflowed |= mine.next > 0 && theirs.next > 0;
            if theirs.next > mine.next {
                mine.clone_from(theirs);
            }
        }
        self.received += other.received;
        self.duplicates += other.duplicates;
        self.reordered += other.reordered;
        self.corrupt += other.corrupt;
        self.foreign += other.foreign;
        self.aborted += other.aborted;
        self.forgotten += other.forgotten;
        self.overflowed |= other.overflowed;
    }

    /// Whether a strand's record with this number has come, or a later one.
    pub(crate) fn has_passed(&self, strand: usize, sequence: u64) -> bool {
        self.strands.get(strand).is_some_and(|s| s.next > sequence)
    }

    /// The acknowledged records of a strand below `end` that have not come. It forgets those that were skipped.
    pub(crate) fn take_lost(&mut self, strand: usize, sent: &Sent, end: u64) -> Vec<Range> {
        let Some(s) = self.strands.get_mut(strand) else { return Vec::new() };
        let mut lost = Vec::new();
        for (mut from, to) in s.gaps.iter().copied().chain([(s.next, end)]).map(|gap| (gap.0, gap.1.min(end))) {
            for excused in &sent.not_acked {
                lost.push((from, excused.0.min(to)));
                from = from.max(excused.1);
            }
            lost.push((from, to));
            lost.retain(|range| range.0 < range.1);
        }
        s.gaps.iter_mut().for_each(|gap| gap.0 = gap.0.max(end));
        s.gaps.retain(|gap| gap.0 < gap.1);
        lost
    }

    /// The result after the set has read to the end. `sent` is by strand.
    pub fn finish(&self, name: &str, sent: &[Sent], caught_up: bool, duplicates_expected: bool) -> ConsumerDelivery {
        let (mut lost, mut expected) = (self.forgotten, 0);
        for (s, sent) in self.strands.iter().zip(sent) {
            expected += sent.assigned - sent.not_acked.iter().map(|r| r.1 - r.0).sum::<u64>();
            if !caught_up {
                continue;
            }
            let tail = (s.next < sent.assigned).then_some((s.next, sent.assigned));
            lost += s.gaps.iter().copied().chain(tail).map(|gap| without(gap, &sent.not_acked)).sum::<u64>();
        }
        ConsumerDelivery {
            name: name.to_string(),
            received: self.received,
            lost,
            losses: Vec::new(),
            duplicates: self.duplicates,
            reordered: self.reordered,
            corrupt: self.corrupt,
            foreign: self.foreign,
            aborted: self.aborted,
            overflowed: self.overflowed,
            duplicates_expected,
            expected,
            caught_up,
        }
    }
}

/// Numbers in `gap` outside of all `ranges` (disjoint).
fn without(gap: Range, ranges: &[Range]) -> u64 {
    let overlap = |r: &Range| r.1.min(gap.1).saturating_sub(r.0.max(gap.0));
    (gap.1 - gap.0).saturating_sub(ranges.iter().map(overlap).sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_is_listed_once_without_the_records_that_were_not_acknowledged() {
        let mut checker = Checker::new(1);
        [0, 7, 8, 12].into_iter().for_each(|sequence| checker.see(0, sequence));
        let sent = Sent { assigned: 15, not_acked: vec![(3, 5), (14, 15)] };
        assert_eq!(checker.take_lost(0, &sent, 10), [(1, 3), (5, 7), (9, 10)]);
        assert_eq!(checker.take_lost(0, &sent, 15), [(10, 12), (13, 14)]);
    }

    fn checked(seen: &[u64], assigned: u64, not_acked: &[Range]) -> ConsumerDelivery {
        let mut checker = Checker::new(1);
        seen.iter().for_each(|s| checker.see(0, *s));
        let mut sent = Sent { assigned, not_acked: not_acked.to_vec() };
        sent.settle();
        checker.finish("t", &[sent], true, false)
    }

    #[test]
    fn each_fault_is_counted_as_what_it_is() {
        // (seen, lost, duplicates, reordered)
        for (seen, lost, duplicates, reordered) in [
            (&[0, 1, 2, 3, 4, 5][..], 0, 0, 0),
            (&[0, 1, 3, 4, 5], 1, 0, 0),
            (&[0, 1, 2, 3], 2, 0, 0),
            (&[2, 3, 4, 5], 2, 0, 0),
            (&[0, 1, 1, 2, 3, 4, 5], 0, 1, 0),
            (&[0, 1, 2, 0, 1, 2, 3, 4, 5], 0, 3, 0),
            (&[0, 2, 1, 3, 4, 5], 0, 0, 1),
            (&[3, 4, 5, 0, 1, 2], 0, 0, 3),
            (&[5, 2, 4, 0, 3, 1], 0, 0, 5),
            (&[5, 2, 2], 4, 1, 1),
            (&[], 6, 0, 0),
        ] {
            let d = checked(seen, 6, &[]);
            assert_eq!((d.lost, d.duplicates, d.reordered), (lost, duplicates, reordered), "{seen:?}");
            assert_eq!((d.expected, d.received), (6, seen.len() as u64));
        }
    }

    #[test]
    fn only_what_was_acknowledged_can_be_lost() {
        assert_eq!(checked(&[0, 1, 4], 8, &[(6, 8), (2, 3)]).lost, 2, "3 and 5");
        assert_eq!(checked(&[0, 1, 4], 8, &[(2, 4), (3, 8)]).lost, 0);
    }

    #[test]
    fn parts_of_a_set_add_up_to_what_one_reader_would_have_seen() {
        let seen: &[(usize, u64)] = &[(0, 0), (1, 0), (2, 1), (0, 1), (1, 2), (1, 1), (0, 1), (3, 0), (0, 3), (2, 2), (9, 0)];
        let sent: Vec<Sent> = (0..4).map(|_| Sent { assigned: 4, not_acked: Vec::new() }).collect();
        let mut whole = Checker::new(4);
        seen.iter().for_each(|(strand, sequence)| whole.see(*strand, *sequence));
        let mut parts = [Checker::new(4), Checker::new(4)];
        seen.iter().for_each(|(strand, sequence)| parts[strand % 2].see(*strand, *sequence));
        let [mut joined, other] = parts;
        joined.join(&other);
        let verdict = |checker: &Checker| checker.finish("t", &sent, true, false);
        assert_eq!(verdict(&joined), verdict(&whole));
        assert!(verdict(&whole).lost > 0 && whole.duplicates > 0 && whole.reordered > 0 && whole.corrupt > 0 && !joined.overflowed);
        let mut again = joined.clone();
        again.join(&whole);
        assert!(again.overflowed, "a strand that two have read");
    }

    #[test]
    fn many_gaps_stay_bounded_and_are_still_counted() {
        let mut checker = Checker::new(1);
        (0..10_000).filter(|s| s % 2 == 1).for_each(|s| checker.see(0, s));
        let d = checker.finish("t", &[Sent { assigned: 10_000, not_acked: Vec::new() }], true, false);
        assert_eq!((d.lost, d.overflowed), (5_000, true));
        assert!(checker.strands[0].gaps.len() <= GAPS_MAX);
        checker.see(7, 0);
        assert_eq!(checker.corrupt, 1, "no such strand");
    }
}
