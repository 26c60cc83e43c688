//! Decides what to read for one page of records, forwards or backwards, and merges partitions by time. The log is an argument.
//!
//! Offsets are no count of records: compaction, markers and aborted transactions leave gaps. So a read ends by position, and reading
//! backwards widens its window until it finds records. What is left of each partition is a range, from which the next page goes on.

use std::collections::VecDeque;
use std::ops::Range;

use crate::limits::ROWS;
use crate::reply::Trouble;

/// Rows that wait in all partitions together.
const WAITING_MAX: usize = 2_000;
/// Offsets in the first window of a search. Each smaller one would fetch the same batch again.
const SEARCH_WINDOW: i64 = 512;
/// A window grows while its records have fewer bytes.
const WINDOW_BYTES: usize = 512 << 10;
/// A window that began in a gap may reach far into dense records. After so many bytes it is halved.
const WINDOW_BYTES_MAX: usize = 8 * WINDOW_BYTES;

/// A record that was read.
pub(crate) struct Seen<T> {
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) bytes: usize,
    /// Set if it is wanted.
    pub(crate) row: Option<T>,
}

pub(crate) trait Log<T> {
    /// Passes the first few records of a range to `each` while it returns true. Returns where to go on, after the range's start.
    fn read(&mut self, partition: i32, offsets: Range<i64>, each: &mut dyn FnMut(Seen<T>) -> bool) -> Result<i64, Trouble>;
    /// Whether this page has read enough.
    fn is_spent(&self) -> bool;
    /// Whether most records are expected to be unwanted.
    fn is_search(&self) -> bool;
    /// The rows that the page has room for.
    fn rows_max(&self) -> usize {
        ROWS
    }
}

/// Offsets by partition.
pub(crate) type Ranges = Vec<(i32, Range<i64>)>;

struct Lane<T> {
    partition: i32,
    unread: Range<i64>,
    /// In the order of the page.
    waiting: VecDeque<Seen<T>>,
    /// The timestamp up to which it was read.
    reached: Option<i64>,
    window: i64,
}

/// The rows of a page, and what is left for the next one.
pub(crate) fn scan<T>(log: &mut dyn Log<T>, ranges: Ranges, is_backward: bool) -> Result<(Vec<T>, Ranges), Trouble> {
    let count = ranges.len().max(1);
    let window = if log.is_search() { SEARCH_WINDOW } else { ROWS.div_ceil(count) as i64 };
    let waiting_max = (WAITING_MAX / count).clamp(1, ROWS);
    let lane = |(partition, unread)| Lane { partition, unread, waiting: VecDeque::new(), reached: None, window };
    let (mut lanes, mut rows): (Vec<Lane<T>>, _) = (ranges.into_iter().map(lane).collect(), Vec::new());
    while rows.len() < log.rows_max() {
        let may_read = !log.is_spent();
        let open = lanes.iter_mut().filter(|lane| !lane.waiting.is_empty() || may_read && !lane.unread.is_empty());
        let Some(lane) = open.min_by_key(|lane| lane.turn(is_backward)) else { break };
        match lane.waiting.pop_front() {
            Some(seen) => rows.extend(seen.row),
            None if is_backward => lane.read_backward(log, waiting_max)?,
            None => lane.read_forward(log, waiting_max)?,
        }
    }
    let rest = lanes.into_iter().map(|lane| match lane.waiting.front() {
        Some(seen) if is_backward => (lane.partition, lane.unread.start..seen.offset + 1),
        Some(seen) => (lane.partition, seen.offset..lane.unread.end),
        None => (lane.partition, lane.unread),
    });
    Ok((rows, rest.filter(|(_, offsets)| !offsets.is_empty()).collect()))
}

impl<T> Lane<T> {
    /// The lowest comes first: a partition of which nothing is known, then by time, and a row before a read.
    fn turn(&self, is_backward: bool) -> (Option<i64>, bool) {
        let time = self.waiting.front().map(|seen| seen.timestamp).or(self.reached);
        (time.map(|time| if is_backward { time.saturating_neg() } else { time }), self.waiting.is_empty())
    }

    fn read_forward(&mut self, log: &mut dyn Log<T>, waiting_max: usize) -> Result<(), Trouble> {
        let next = log.read(self.partition, self.unread.clone(), &mut |seen| {
            self.reached = Some(seen.timestamp);
            self.waiting.extend(seen.row.is_some().then_some(seen));
            self.waiting.len() < waiting_max
        })?;
        assert!(next > self.unread.start, "a read of {:?} ended at {next}", self.unread);
        self.unread.start = next;
        Ok(())
    }

    fn read_backward(&mut self, log: &mut dyn Log<T>, waiting_max: usize) -> Result<(), Trouble> {
        let end = self.unread.end;
        let start = end.saturating_sub(self.window).max(self.unread.start);
        let (mut next, mut bytes, mut first_time, mut unread_end) = (start, 0, None, start);
        while next < end {
            if bytes > WINDOW_BYTES_MAX {
                self.waiting.clear();
                self.window = ((end - next) / 2).max(1);
                return self.read_backward(log, waiting_max);
            }
            next = log.read(self.partition, next..end, &mut |seen| {
                bytes += seen.bytes;
                first_time.get_or_insert(seen.timestamp);
                if seen.row.is_some() {
                    self.waiting.push_front(seen);
                }
                if self.waiting.len() > waiting_max
                    && let Some(dropped) = self.waiting.pop_back()
                {
                    (unread_end, first_time) = (dropped.offset + 1, Some(dropped.timestamp));
                }
                true
            })?;
        }
        if bytes < WINDOW_BYTES && unread_end == start {
            self.window = self.window.saturating_mul(4);
        }
        assert!(unread_end < end, "a read before {end} has left {unread_end}");
        (self.unread.end, self.reached) = (unread_end, first_time.or(self.reached));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The offsets of each partition. A record's timestamp is its offset.
    struct Model {
        offsets: Vec<Vec<i64>>,
        one_in: i64,
        reads_left: usize,
    }

    impl Log<(i64, i32)> for Model {
        fn read(&mut self, partition: i32, range: Range<i64>, each: &mut dyn FnMut(Seen<(i64, i32)>) -> bool) -> Result<i64, Trouble> {
            self.reads_left = self.reads_left.saturating_sub(1);
            for (count, &offset) in self.offsets[partition as usize].iter().filter(|offset| range.contains(offset)).enumerate() {
                let row = (offset % self.one_in == 0).then_some((offset, partition));
                if !each(Seen { offset, timestamp: offset, bytes: 20_000, row }) || count == 30 {
                    return Ok(offset + 1);
                }
            }
            Ok(range.end)
        }

        fn is_spent(&self) -> bool {
            self.reads_left == 0
        }

        fn is_search(&self) -> bool {
            self.one_in > 7
        }
    }

    #[test]
    fn pages_hold_each_wanted_record_once_whatever_the_gaps() {
        let offsets = vec![(0..700).collect(), vec![], (0..90).map(|n| n * n).collect(), vec![5, i64::MAX - 1], (300..420).collect()];
        for case in 0..12 {
            let (is_backward, reads, one_in) = (case % 2 == 0, [100, usize::MAX][case / 2 % 2], [1, 7, 400][case / 4]);
            let mut log = Model { offsets: offsets.clone(), one_in, reads_left: 0 };
            let (mut found, mut ranges): (_, Ranges) =
                (Vec::new(), (0..).zip([1 << 30, 9, 8_000, i64::MAX, 421].map(|end| 0..end)).collect());
            while !ranges.is_empty() {
                log.reads_left = reads;
                let (rows, rest) = scan(&mut log, ranges.clone(), is_backward).unwrap();
                assert!(rest != ranges && (rows.len() == ROWS || rest.is_empty() || log.is_spent()), "case {case}");
                found.extend(rows);
                ranges = rest;
            }
            assert!(reads == 100 || found.is_sorted_by_key(|row| if is_backward { -row.0 } else { row.0 }), "case {case}");
            let all = offsets.iter().zip(0..).flat_map(|(offsets, partition)| offsets.iter().map(move |offset| (*offset, partition)));
            let mut wanted: Vec<_> = all.filter(|row| row.0 % one_in == 0).collect();
            wanted.sort_unstable();
            found.sort_unstable();
            assert_eq!(found, wanted, "case {case}");
        }
    }
}
