//! `Walk`: which offsets to look up by time, to learn when the records of one topic came. Pure.
//!
//! A lookup returns the next record with its timestamp, so a silence costs nothing. If the lookups do not suffice, the walk takes longer
//! strides, or only the busiest partitions, which then stand for all.

use coreline_client::offsets::OffsetAt;

use super::timeline::{Grid, Span};

#[derive(Debug)]
pub(super) struct Walk {
    legs: Vec<Leg>,
    /// Ticks from one lookup to the next.
    pub(super) stride: u32,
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

impl Leg {
    fn records(&self) -> u64 {
        (self.end - self.at.offset).max(0) as u64
    }
}

/// The most lookups that these partitions take.
pub(super) fn cost(legs: &[Leg], grid: Grid, stride: u32) -> u64 {
    legs.iter().map(|leg| leg.records().min(grid.ticks.div_ceil(stride).into())).sum()
}

/// Divides `total` by weight. Nobody gets more than they need, and the rest goes to the others. Each pair is a weight and a need.
pub(super) fn divide(total: u64, claims: &[(f64, u64)]) -> Vec<u64> {
    let mut order: Vec<usize> = (0..claims.len()).collect();
    order.sort_by(|a, b| (claims[*a].1 as f64 / claims[*a].0).total_cmp(&(claims[*b].1 as f64 / claims[*b].0)));
    let (mut left, mut weights) = (total, claims.iter().map(|(weight, _)| weight).sum::<f64>());
    let mut shares = vec![0; claims.len()];
    for index in order {
        let (weight, need) = claims[index];
        shares[index] = need.min((left as f64 * weight / weights).round() as u64).min(left);
        (left, weights) = (left - shares[index], (weights - weight).max(f64::MIN_POSITIVE));
    }
    shares
}

impl Walk {
    pub(super) fn new(mut legs: Vec<Leg>, grid: Grid, lookups: u64, batch_records: f64, is_thinned: bool) -> Walk {
        let records = |legs: &[Leg]| legs.iter().map(|leg| leg.records() as f64).sum::<f64>().max(1.0);
        let all = (legs.len(), records(&legs));
        let stride = (1..=grid.ticks_per_step).find(|stride| cost(&legs, grid, *stride) <= lookups).unwrap_or_else(|| {
            let at_full_resolution = lookups / u64::from(grid.ticks.div_ceil(grid.ticks_per_step));
            legs.sort_by_key(|leg| std::cmp::Reverse(leg.records()));
            legs.truncate(at_full_resolution.max((lookups / 8).clamp(1, 16)) as usize);
            let by_cost = f64::from(grid.ticks) * legs.len() as f64 / lookups.max(1) as f64;
            // Scaled up, the chance of few batches in few partitions would look like bursts.
            let by_chance = if legs.len() < all.0 { f64::from(grid.ticks) * BATCHES_MIN * batch_records / records(&legs) } else { 0.0 };
            (by_cost.max(by_chance).ceil() as u32).clamp(1, grid.ticks)
        });
        Walk { factor: all.1 / records(&legs), legs, stride, is_thinned, spans: Vec::new() }
    }

    /// The partitions to ask, each with its time. The walk is over when there are none.
    pub(super) fn lookups(&self, grid: Grid) -> impl Iterator<Item = (usize, i64)> {
        self.legs.iter().map(move |leg| (leg.partition, grid.time_of(next_tick(leg, grid, self.stride))))
    }

    pub(super) fn is_over(&self) -> bool {
        self.legs.is_empty()
    }

    /// Takes the answers to [`Walk::lookups`]. `answer` has `None` for a partition that was given up.
    pub(super) fn take(&mut self, grid: Grid, answer: impl Fn(usize) -> Option<OffsetAt>) {
        self.legs.retain_mut(|leg| {
            let asked = next_tick(leg, grid, self.stride);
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
}

fn next_tick(leg: &Leg, grid: Grid, stride: u32) -> u32 {
    ((grid.tick_of(leg.at.timestamp) / stride + 1) * stride).min(grid.ticks)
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
            let asked: Vec<(usize, i64)> = walk.lookups(grid).collect();
            made += asked.len();
            walk.take(grid, |partition| {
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
        assert_eq!(made, 2);
    }

    #[test]
    fn any_limit_is_kept_and_no_record_is_lost() {
        let logs = vec![(0..6_000).map(|turn| 10 * turn).collect::<Vec<i64>>(); 40];
        for lookups in [1, 50, 1_000, 3_000, 100_000] {
            let (walk, made) = walk(&logs, lookups);
            assert!(made as u64 <= lookups + 16, "{made} of {lookups}");
            assert_eq!(walk.spans.iter().map(|span| f64::from(span.records)).sum::<f64>().round(), 240_000.0);
        }
    }

    #[test]
    fn what_one_does_not_need_goes_to_the_others() {
        assert_eq!(divide(100, &[(1.0, 500), (1.0, 4), (3.0, 500)]), [24, 4, 72]);
    }
}
