//! `Sampler`: which batches of one topic to fetch next. Pure.
//!
//! The offsets of all partitions are cut into cells of equal length, which are visited in an order that spreads evenly over partitions and
//! time. A batch belongs to the cell of its first offset, and a cell is read to its end, so every batch has the same chance. Reading a
//! fixed number of bytes instead would stop short of each large batch, and so miss rare large records.
//!
//! | stage | reads | for |
//! |---|---|---|
//! | pilot | the last offsets of the busiest partition | the length of a cell |
//! | cells | one cell after the other, until all are read or the topic's bytes are spent | the tally |
//! | section | after the first cells, the same last moments of all partitions | what was sent together |

use std::ops::Range;

use bytes::Bytes;
use coreline_wire::record::BatchHeader;

use super::tally::{Rank, Tally};
use super::together::{SECTION_BATCHES, Section};

/// Most bytes of one response. A larger batch comes alone (KIP-74).
pub(super) const RESPONSE_BYTES: usize = 1 << 20;

/// What to fetch from a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Want {
    pub(super) offset: i64,
    pub(super) bytes: usize,
}

/// What a leader has returned for a partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Fetched {
    /// The last batch may be cut off.
    pub(super) bytes: Bytes,
    /// What was left of the response's limit; `None` if no partition got anything.
    pub(super) room: Option<usize>,
    /// The offset is no longer in the log.
    pub(super) is_gone: bool,
}

#[derive(Debug)]
pub(super) struct Sampler {
    /// The offsets to sample, by partition.
    ranges: Vec<Range<i64>>,
    /// Compaction has removed records below these offsets, by partition.
    thinned_below: Vec<i64>,
    cell: Option<Cell>,
    order: Option<Order>,
    /// The cells of the section that are still to be read; `None` before it.
    section_cells: Option<Vec<Cell>>,
    rank: Rank,
    /// Cells for which the leader has returned no batch.
    failed_cells: u32,
    pub(super) spent_bytes: u64,
    pub(super) tally: Tally,
    pub(super) section: Section,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Pilot,
    Cells,
    Section,
}

#[derive(Clone, Debug)]
struct Cell {
    stage: Stage,
    partition: usize,
    offsets: Range<i64>,
    /// Where the next fetch begins.
    next: i64,
    /// Fetches in a row that have brought no whole batch.
    misses: u32,
}

impl Cell {
    fn new(stage: Stage, partition: usize, offsets: Range<i64>) -> Cell {
        Cell { stage, partition, next: offsets.start, offsets, misses: 0 }
    }
}

/// The cells, and how many have been visited.
#[derive(Debug)]
struct Order {
    length: i64,
    /// The number of cells up to the end of each partition.
    ends: Vec<u64>,
    /// It has no factor in common with their number, so each cell comes once.
    stride: u64,
    visited: u64,
}

impl Sampler {
    /// `dates` are the timestamps that records at these offsets should have.
    pub(super) fn new(ranges: Vec<Range<i64>>, dates: Range<i64>, rank: Rank) -> Sampler {
        let busiest = ranges.iter().enumerate().max_by_key(|(_, range)| range.end - range.start).filter(|(_, range)| !range.is_empty());
        let cell = busiest.map(|(partition, range)| Cell::new(Stage::Pilot, partition, last(range, PILOT_OFFSETS)));
        let tally = Tally::new(ranges.len(), dates, rank);
        let thinned_below = vec![0; ranges.len()];
        Sampler {
            ranges,
            thinned_below,
            cell,
            order: None,
            section_cells: None,
            rank,
            failed_cells: 0,
            spent_bytes: 0,
            tally,
            section: Section::default(),
        }
    }

    /// The next partition and what to fetch from it; `None` at the end.
    pub(super) fn want(&self) -> Option<(usize, Want)> {
        let cell = self.cell.as_ref().filter(|_| self.spent_bytes < TOPIC_BYTES_MAX && self.failed_cells < FAILED_CELLS_MAX)?;
        let sums = &self.tally.sums;
        let expected = match sums.batches > 0.0 {
            true => 1.1 * (cell.offsets.end - cell.next) as f64 * sums.bytes_per_offset() + sums.log_bytes() / sums.batches,
            false => PILOT_BYTES,
        };
        let bytes = (expected.max(FETCH_BYTES_MIN) * 4f64.powi(cell.misses as i32)) as usize;
        Some((cell.partition, Want { offset: cell.next, bytes: bytes.min(RESPONSE_BYTES) }))
    }

    pub(super) fn is_thinned(&self) -> bool {
        self.thinned_below.iter().any(|offset| *offset > 0)
    }

    /// Takes the answer to [`Sampler::want`]. `plain` is a buffer for decompression.
    pub(super) fn take(&mut self, fetched: &Fetched, plain: &mut Vec<u8>) {
        let (Some((_, want)), Some(mut cell)) = (self.want(), self.cell.take()) else { return };
        self.spent_bytes += fetched.bytes.len() as u64;
        let own = || batches(&fetched.bytes).filter(|(header, _)| header.next_offset() > want.offset);
        let mut has_gap = false;
        for (header, _) in own() {
            has_gap |= header.base_offset > cell.next || i64::from(header.record_count) <= i64::from(header.last_offset_delta);
            cell.next = header.next_offset();
            if cell.next >= cell.offsets.end {
                break;
            }
        }
        let thinned_below = &mut self.thinned_below[cell.partition];
        *thinned_below = if has_gap { cell.next.max(*thinned_below) } else { *thinned_below };
        self.tally.forget_order();
        for (header, batch) in own().take_while(|(header, _)| header.base_offset < cell.offsets.end) {
            match cell.stage {
                // The pilot takes what there is, so that a topic that is compacted up to its end has a sample.
                Stage::Pilot => {
                    let range = &mut self.ranges[cell.partition];
                    range.end = header.base_offset.clamp(range.start, range.end);
                    self.tally.add(cell.partition, &header, batch, plain);
                }
                // What compaction leaves has each key once, and smaller batches than were sent.
                _ if has_gap => {}
                Stage::Cells if header.base_offset < cell.offsets.start => {}
                Stage::Cells => self.tally.add(cell.partition, &header, batch, plain),
                Stage::Section => self.section.add(cell.partition, &header),
            }
        }
        let was_crowded_out = fetched.room.is_some_and(|room| room < want.bytes);
        cell.misses = if cell.next > want.offset { 0 } else { cell.misses + u32::from(!was_crowded_out) };
        let is_over = cell.next >= cell.offsets.end || cell.misses > MISSES_MAX || fetched.is_gone;
        self.failed_cells += u32::from(cell.misses > MISSES_MAX);
        self.cell = if is_over { self.next_cell() } else { Some(cell) };
    }

    /// Goes on without the partition of [`Sampler::want`].
    pub(super) fn skip_partition(&mut self) {
        if let Some(cell) = self.cell.take() {
            let range = &mut self.ranges[cell.partition];
            range.end = range.start;
            self.cell = self.next_cell();
        }
    }

    fn next_cell(&mut self) -> Option<Cell> {
        let sums = &self.tally.sums;
        let order = self.order.get_or_insert_with(|| {
            let length = if sums.batches > 0.0 { (CELL_BYTES / sums.bytes_per_offset()).max(sums.offsets() / sums.batches) } else { 0.0 };
            Order::new(&self.ranges, (length as i64).max(PILOT_OFFSETS))
        });
        if self.section_cells.is_none() && order.visited >= order.count().min(CELLS_BEFORE_SECTION) {
            self.section_cells = Some(if self.rank == Rank::Major { section_cells(&self.ranges, &self.tally) } else { Vec::new() });
        }
        if let Some(cell) = self.section_cells.as_mut().and_then(Vec::pop) {
            return Some(cell);
        }
        // With billions of offsets, all of which are compacted, this must still end soon.
        while order.visited < order.count().min(CELLS_MAX) {
            let (partition, index) = order.next();
            let range = &self.ranges[partition];
            let start = range.start + index * order.length;
            let offsets = start.max(self.thinned_below[partition])..start.saturating_add(order.length).min(range.end);
            if !offsets.is_empty() {
                return Some(Cell::new(Stage::Cells, partition, offsets));
            }
        }
        None
    }
}

/// The last offsets of each partition, in proportion to its records, so that all cover about the same time.
fn section_cells(ranges: &[Range<i64>], tally: &Tally) -> Vec<Cell> {
    let sums = &tally.sums;
    let active = || ranges.iter().enumerate().filter(|(_, range)| !range.is_empty());
    // Without producer ids nothing tells which batches belong together.
    if !sums.is_idempotent() || !(2..=SECTION_BATCHES).contains(&active().count()) {
        return Vec::new();
    }
    let all: f64 = active().map(|(_, range)| (range.end - range.start) as f64).sum();
    let wanted = (SECTION_BATCHES as f64 * sums.offsets() / sums.batches).min(SECTION_BYTES / sums.bytes_per_offset());
    let share = |range: &Range<i64>| ((range.end - range.start) as f64 * wanted / all).ceil() as i64;
    active().map(|(partition, range)| Cell::new(Stage::Section, partition, last(range, share(range)))).collect()
}

fn last(range: &Range<i64>, count: i64) -> Range<i64> {
    range.start.max(range.end.saturating_sub(count))..range.end
}

/// The whole batches at the front.
fn batches(mut bytes: &[u8]) -> impl Iterator<Item = (BatchHeader, &[u8])> {
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(bytes).ok()?;
        header.base_offset.checked_add(i64::from(header.last_offset_delta) + 1)?;
        let batch;
        (batch, bytes) = bytes.split_at_checked(header.size_bytes())?;
        Some((header, batch))
    })
}

impl Order {
    fn new(ranges: &[Range<i64>], length: i64) -> Order {
        let mut count = 0u64;
        let end = |range: &Range<i64>| {
            count = count.saturating_add(((range.end - range.start) as u64).div_ceil(length as u64));
            count
        };
        let ends = ranges.iter().map(end).collect();
        // The multiples of the golden ratio spread most evenly.
        let stride = ((count as f64 * 0.618_033_988_75) as u64..).find(|stride| common_divisor(*stride, count.max(1)) == 1).unwrap_or(1);
        Order { length, ends, stride, visited: 0 }
    }

    fn count(&self) -> u64 {
        self.ends.last().copied().unwrap_or(0)
    }

    /// A partition, and the number of a cell in it.
    fn next(&mut self) -> (usize, i64) {
        self.visited += 1;
        let cell = (u128::from(self.visited) * u128::from(self.stride) % u128::from(self.count())) as u64;
        let partition = self.ends.partition_point(|end| *end <= cell);
        (partition, (cell - partition.checked_sub(1).map_or(0, |before| self.ends[before])) as i64)
    }
}

fn common_divisor(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { common_divisor(b, a % b) }
}

/// More would not change an estimate.
const TOPIC_BYTES_MAX: u64 = 16 << 20;
const PILOT_OFFSETS: i64 = 8;
const PILOT_BYTES: f64 = 17_000.0;
const CELL_BYTES: f64 = 32_768.0;
const CELLS_MAX: u64 = 2_000;
const CELLS_BEFORE_SECTION: u64 = 8;
const SECTION_BYTES: f64 = 2e6;
const FETCH_BYTES_MIN: f64 = 1_024.0;
/// Enough for the smallest fetch to grow to a whole response, and for two tries with that.
const MISSES_MAX: u32 = 6;
const FAILED_CELLS_MAX: u32 = 4;

#[cfg(test)]
mod tests {
    use coreline_wire::record::BatchBuilder;

    use super::*;

    /// Samples logs of single records, whose sizes are a function of partition and offset. `None` is a record that compaction has removed.
    fn sample(ranges: Vec<Range<i64>>, size: impl Fn(usize, i64) -> Option<usize>) -> Sampler {
        let mut sampler = Sampler::new(ranges.clone(), 0..1, Rank::Major);
        while let Some((partition, want)) = sampler.want() {
            let mut bytes = Vec::new();
            for (offset, size) in (want.offset..ranges[partition].end).filter_map(|offset| Some((offset, size(partition, offset)?))) {
                let mut builder = BatchBuilder::new().base_offset(offset);
                builder.push(0, None, Some(&vec![0; size]), &[]);
                bytes.extend_from_slice(&builder.build().unwrap());
                if bytes.len() >= want.bytes {
                    break;
                }
            }
            bytes.truncate(want.bytes);
            sampler.take(&Fetched { bytes: bytes.into(), room: Some(RESPONSE_BYTES), is_gone: false }, &mut Vec::new());
        }
        sampler
    }

    #[test]
    fn a_small_topic_is_read_whole_and_each_batch_counts_once() {
        let sampler = sample(vec![5..905, 0..0, 0..3, 70..400], |partition, _| Some(100 + partition));
        assert_eq!(sampler.tally.sums.records, 900.0 + 3.0 + 330.0);
        assert!(!sampler.is_thinned());
    }

    #[test]
    fn rare_large_records_have_their_share_in_the_sample_of_a_huge_topic() {
        let size = |_, offset: i64| Some(if offset % 97 == 50 { 97_000 } else { 1_000 });
        let sampler = sample(vec![0..1 << 40, 0..1 << 30], size);
        let mean = sampler.tally.sums.values.mean();
        assert!((mean / 1_990.0 - 1.0).abs() < 0.1, "{mean}");
        assert!(sampler.spent_bytes < TOPIC_BYTES_MAX + RESPONSE_BYTES as u64);
    }

    #[test]
    fn what_compaction_has_left_does_not_count() {
        let size = |_, offset: i64| if offset >= 3_000 { Some(200) } else { (offset % 9 == 0).then_some(5_000) };
        let sampler = sample(vec![0..4_000, 0..4_000], size);
        assert!(sampler.is_thinned() && sampler.tally.sums.records > 1_000.0);
        assert_eq!(sampler.tally.sums.values.mean(), 200.0);
    }

    #[test]
    fn a_leader_that_returns_nothing_is_not_asked_forever() {
        let mut sampler = Sampler::new(vec![0..i64::MAX, 0..9], 0..1, Rank::Major);
        (0..=MISSES_MAX * FAILED_CELLS_MAX + FAILED_CELLS_MAX).for_each(|_| sampler.take(&Fetched::default(), &mut Vec::new()));
        assert_eq!(sampler.want(), None);
    }
}
