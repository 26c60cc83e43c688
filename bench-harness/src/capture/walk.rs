//! `Walk`: which offsets to look up by time, to learn when the records of one topic came. Pure.
//!
//! A lookup returns the next record with its timestamp, so a silence costs nothing. Each partition earns its lookups over the time, and can
//! spend on a burst what it has saved in the silence before. Without savings it takes longer strides. If there is not even one lookup for
//! each step, only the busiest partitions are walked, which then stand for all.

use coreline_client::offsets::OffsetAt;

use super::budget::divide;
use super::timeline::{Grid, Span};

#[derive(Debug)]
pub(super) struct Walk {
    grid: Grid,
    legs: Vec<(Leg, Allowance)>,
    /// The fewest ticks from one lookup to the next.
    stride: u32,
    /// The records of all partitions, for each of those that are walked.
    factor: f64,
    /// Compaction has removed records, so those that are missing before the next one may have come at any time up to it.
    is_thinned: bool,
    pub(super) spans: Vec<Span>,
}

/// What is left of a partition's records.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leg {
    pub(super) partition: usize,
    pub(super) at: OffsetAt,
    pub(super) end: i64,
}

/// The lookups of one partition.
#[derive(Clone, Copy, Debug)]
struct Allowance {
    made: u64,
    /// `None` if they suffice for any stride.
    most: Option<u64>,
}

impl Allowance {
    /// The tick at which the next one is earned. A fifth is there from the start.
    fn earned_at(self, ticks: u32) -> u32 {
        let Some(most) = self.most else { return 0 };
        let ahead = most / 5;
        (u64::from(ticks) * (self.made + 1).saturating_sub(ahead)).div_ceil(most - ahead + 1).min(ticks.into()) as u32
    }
}

impl Leg {
    fn records(&self) -> u64 {
        (self.end - self.at.offset).max(0) as u64
    }
}

/// The most lookups that these partitions take.
pub(super) fn cost(legs: &[Leg], grid: Grid, stride: u32) -> u64 {
    legs.iter().map(|leg| leg.records().min(grid.ticks.div_ceil(stride).into())).sum()
}

impl Walk {
    pub(super) fn new(mut legs: Vec<Leg>, grid: Grid, lookups: u64, batch_records: f64, is_thinned: bool) -> Walk {
        let records = |legs: &[Leg]| legs.iter().map(|leg| leg.records() as f64).sum::<f64>().max(1.0);
        let all = (legs.len(), records(&legs));
        let mut stride = 1;
        if cost(&legs, grid, grid.ticks_per_step) > lookups {
            let at_full_resolution = lookups / u64::from(grid.ticks.div_ceil(grid.ticks_per_step));
            legs.sort_by_key(|leg| std::cmp::Reverse(leg.records()));
            legs.truncate(at_full_resolution.max((lookups / 8).clamp(1, 16)) as usize);
            let by_cost = f64::from(grid.ticks) * legs.len() as f64 / lookups.max(1) as f64;
            // Scaled up, the chance of few batches in few partitions would look like bursts.
            let by_chance = if legs.len() < all.0 { f64::from(grid.ticks) * BATCHES_MIN * batch_records / records(&legs) } else { 0.0 };
            stride = (by_cost.max(by_chance).ceil() as u32).clamp(1, grid.ticks);
        }
        let needs = Vec::from_iter(legs.iter().map(|leg| (1.0, cost(&[*leg], grid, stride))));
        let allowance = |(most, (_, need)): (u64, &(f64, u64))| Allowance { made: 0, most: (most < *need && stride == 1).then_some(most) };
        let factor = all.1 / records(&legs);
        let legs = legs.into_iter().zip(divide(lookups, &needs).into_iter().zip(&needs).map(allowance)).collect();
        Walk { grid, factor, legs, stride, is_thinned, spans: Vec::new() }
    }

    /// The partitions to ask, each with its time. The end of a partition is known.
    pub(super) fn lookups(&self) -> impl Iterator<Item = (usize, i64)> {
        let ticks = self.legs.iter().map(|(leg, allowance)| (leg.partition, next_tick(leg, *allowance, self.grid, self.stride)));
        ticks.filter(|(_, tick)| *tick < self.grid.ticks).map(|(partition, tick)| (partition, self.grid.time_of(tick)))
    }

    pub(super) fn is_over(&self) -> bool {
        self.legs.is_empty()
    }

    /// Takes the answers to [`Walk::lookups`]. `answer` has `None` for a partition that was not asked or was given up.
    pub(super) fn take(&mut self, answer: impl Fn(usize) -> Option<OffsetAt>) {
        let grid = self.grid;
        self.legs.retain_mut(|(leg, allowance)| {
            let asked = next_tick(leg, *allowance, grid, self.stride);
            allowance.made += 1;
            let answer = answer(leg.partition);
            // An answer that does not lead forward would never end the walk.
            let leads_on = |next: &OffsetAt| next.offset > leg.at.offset && next.timestamp >= grid.time_of(asked) && asked < grid.ticks;
            let next = answer.filter(|next| leads_on(next) && next.offset < leg.end);
            let end_tick = match next {
                Some(next) if self.is_thinned => grid.tick_of(next.timestamp),
                None if answer.is_none() => grid.ticks,
                _ => asked,
            };
            let records = (next.map_or(leg.end, |next| next.offset) - leg.at.offset) as f64 * self.factor;
            self.spans.push(Span { first: grid.tick_of(leg.at.timestamp), end: end_tick, records: records as f32 });
            next.map(|next| leg.at = next).is_some()
        });
    }

    /// The length of the span that the median record is in.
    pub(super) fn resolution_ms(&self) -> i64 {
        let mut spans = Vec::from_iter(self.spans.iter().map(|span| (span.end - span.first, f64::from(span.records))));
        spans.sort_unstable_by_key(|(ticks, _)| *ticks);
        let mut half = spans.iter().map(|(_, records)| records).sum::<f64>() / 2.0;
        let median = spans.into_iter().find(|(_, records)| {
            half -= records;
            half <= 0.0
        });
        median.map_or(1, |(ticks, _)| i64::from(ticks)) * self.grid.tick_ms()
    }
}

fn next_tick(leg: &Leg, allowance: Allowance, grid: Grid, stride: u32) -> u32 {
    ((grid.tick_of(leg.at.timestamp) / stride + 1) * stride).max(allowance.earned_at(grid.ticks)).min(grid.ticks)
}

/// In a stride of the partitions that stand for all.
const BATCHES_MIN: f64 = 100.0;

#[cfg(test)]
mod tests {
    use super::*;

    /// Walks partitions with these timestamps over a minute. Returns the walk and its lookups.
    fn walk(logs: &[Vec<i64>], lookups: u64) -> (Walk, usize) {
        let grid = Grid::new(0, 60_000);
        let leg =
            |(partition, log): (usize, &Vec<i64>)| Leg { partition, at: OffsetAt { offset: 0, timestamp: log[0] }, end: log.len() as i64 };
        let (mut walk, mut made) = (Walk::new(logs.iter().enumerate().map(leg).collect(), grid, lookups, 1.0, false), 0);
        while !walk.is_over() {
            let asked: Vec<(usize, i64)> = walk.lookups().collect();
            made += asked.len();
            walk.take(|partition| {
                let (log, time) = (&logs[partition], asked.iter().find(|(own, _)| *own == partition)?.1);
                let offset = log.partition_point(|ms| *ms < time);
                Some(
                    log.get(offset).map_or(OffsetAt { offset: -1, timestamp: -1 }, |ms| OffsetAt { offset: offset as i64, timestamp: *ms }),
                )
            });
        }
        (walk, made)
    }

    #[test]
    fn a_silence_costs_no_lookup() {
        let (walk, made) = walk(&[vec![0, 1, 2, 59_950]], 1_000);
        assert_eq!(walk.spans, [Span { first: 0, end: 1, records: 3.0 }, Span { first: 599, end: 600, records: 1.0 }]);
        assert_eq!(made, 1);
    }

    #[test]
    fn any_limit_is_kept_and_no_record_is_lost() {
        let logs = vec![(0..6_000).map(|turn| 10 * turn).collect::<Vec<i64>>(); 40];
        for lookups in [1, 50, 1_000, 3_000, 100_000] {
            let (walk, made) = walk(&logs, lookups);
            assert!(made as u64 <= lookups, "{made} of {lookups}");
            assert_eq!(walk.spans.iter().map(|span| f64::from(span.records)).sum::<f64>().round(), 240_000.0);
        }
    }

    #[test]
    fn bursts_keep_their_length_with_lookups_that_would_blur_a_steady_load() {
        let bursts = vec![(0..6_000).map(|record| record / 100 * 1_000 + record % 100).collect::<Vec<i64>>(); 4];
        let steady = vec![(0..6_000).map(|record| 10 * record).collect::<Vec<i64>>(); 4];
        assert_eq!([bursts, steady].map(|logs| walk(&logs, 400).0.resolution_ms()), [100, 700]);
    }
}
