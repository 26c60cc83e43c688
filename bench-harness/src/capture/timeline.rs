//! The rate over the captured time: from spans of records to a short list of rates. Pure.
//!
//! A *step* is a second, or more if the list would be too long. It has several *ticks*, so that a burst which lies across two steps is
//! not halved.

/// The ticks from the first record to the end of the captured time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Grid {
    start_ms: i64,
    pub(super) step_s: u32,
    pub(super) ticks_per_step: u32,
    pub(super) ticks: u32,
}

/// Records that came evenly from one tick up to another.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Span {
    pub(super) first: u32,
    pub(super) end: u32,
    pub(super) records: f32,
}

/// When the offsets of a topic were written.
#[derive(Clone, Debug)]
pub(super) enum Timeline {
    /// By its timestamps. Before the tick `known_from` its records are gone.
    Dated { spans: Vec<Span>, known_from: u32 },
    /// By the ends of its logs: records per second at equal intervals of `each_ms`.
    Watched { rates: Vec<f32>, each_ms: i64 },
}

/// The ticks in which the cluster had traffic, a whole number of steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Period {
    pub(super) grid: Grid,
    pub(super) steps: u32,
    /// The tick after the last record.
    active_end: u32,
    /// The ticks from this one on only complete the last step.
    pub(super) length: u32,
}

/// Records per second, each for the same time.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Rates {
    pub(super) each_s: u32,
    pub(super) list: Vec<f64>,
    pub(super) mean: f64,
    /// In the busiest step.
    pub(super) peak: f64,
}

impl Grid {
    pub(super) fn new(start_ms: i64, end_ms: i64) -> Grid {
        let length_ms = (end_ms - start_ms).max(1) as u64;
        let step_s = length_ms.div_ceil(1_000 * STEPS_MAX) as u32;
        let ticks_per_step = if length_ms <= 240_000 { 10 } else { 4 };
        let ticks = length_ms.div_ceil(u64::from(1_000 * step_s / ticks_per_step)) as u32;
        Grid { start_ms, step_s, ticks_per_step, ticks }
    }

    /// The finest ticks of which a scenario of so many seconds can have a list, over the first `length_ms` of it.
    pub(super) fn fine(start_ms: i64, length_ms: i64, seconds: u32) -> Grid {
        let ticks_per_step = [100, 10].into_iter().find(|ticks| seconds * ticks <= FINE_TICKS_MAX).unwrap_or(1);
        let grid = Grid { start_ms, step_s: seconds.div_ceil(FINE_TICKS_MAX), ticks_per_step, ticks: 0 };
        Grid { ticks: (length_ms.max(1) as u64).div_ceil(grid.tick_ms() as u64) as u32, ..grid }
    }

    pub(super) fn tick_ms(self) -> i64 {
        i64::from(1_000 * self.step_s / self.ticks_per_step)
    }

    pub(super) fn tick_of(self, ms: i64) -> u32 {
        (ms.saturating_sub(self.start_ms) / self.tick_ms()).clamp(0, i64::from(self.ticks) - 1) as u32
    }

    pub(super) fn time_of(self, tick: u32) -> i64 {
        self.start_ms + i64::from(tick) * self.tick_ms()
    }
}

impl Period {
    /// From the first record to the last. Of the `length_s` that were captured, the silence before and after counts only as far as it is
    /// usual in between: a load of one minute is not thinned out by nine idle ones, and bursts keep their distance when they repeat.
    /// `newest_ms` is the timestamp of some late record.
    pub(super) fn of<'a>(timelines: impl Iterator<Item = &'a Timeline>, grid: Grid, length_s: u32, newest_ms: i64) -> Period {
        let mut is_active = vec![false; grid.ticks as usize];
        let (mut active_end, mut watched_ticks) = (grid.tick_of(newest_ms) + 1, 0);
        for timeline in timelines {
            match timeline {
                Timeline::Dated { spans, .. } => spans.iter().for_each(|span| {
                    is_active[span.first as usize..span.end as usize].fill(true);
                    active_end = active_end.max(span.first + 1);
                }),
                Timeline::Watched { rates, each_ms } => watched_ticks = (rates.len() as i64 * each_ms / grid.tick_ms()) as u32,
            }
        }
        let runs = is_active[..active_end as usize].chunk_by(|a, b| a == b).filter(|run| !run[0]);
        let mut silences: Vec<u32> = runs.map(|run| run.len() as u32).collect();
        silences.sort_unstable();
        // The pauses within bursts say nothing of those between them.
        if silences.last().is_some_and(|longest| *longest >= grid.ticks_per_step) {
            silences.retain(|ticks| *ticks >= grid.ticks_per_step);
        }
        let usual = silences.get(silences.len() / 2).copied().unwrap_or(0);
        let captured = length_s / grid.step_s * grid.ticks_per_step;
        // Two bursts in a much longer time show no rhythm.
        let is_accident = silences.len() == 1 && captured.saturating_sub(active_end) > 2 * usual;
        let usual = if is_accident { usual.min(grid.ticks - active_end) } else { usual };
        let ticks = (active_end + usual).min(captured).max(active_end).max(watched_ticks);
        Period { grid, steps: ticks.div_ceil(grid.ticks_per_step), active_end, length: ticks }
    }

    pub(super) fn seconds(self) -> u32 {
        self.steps * self.grid.step_s
    }

    /// The records of each tick. Each timeline comes with the share of its offsets that are records.
    pub(super) fn ticks<'a>(self, timelines: impl Iterator<Item = (&'a Timeline, f64)>) -> Vec<f64> {
        let count = (self.steps * self.grid.ticks_per_step) as usize;
        let (mut all, mut own) = (vec![0.0; count], vec![0.0; count]);
        for (timeline, share) in timelines {
            match timeline {
                Timeline::Dated { spans, known_from } => {
                    own.fill(0.0);
                    for span in spans {
                        let ticks = &mut own[span.first as usize..span.end.min(self.active_end).max(span.first + 1) as usize];
                        let each = f64::from(span.records) / ticks.len() as f64;
                        ticks.iter_mut().for_each(|records| *records += each);
                    }
                    // What is gone was like what is left. Less than a step is too little to go by.
                    let end = spans.iter().map(|span| span.end).max().unwrap_or(0).min(self.active_end);
                    let known = end.saturating_sub(*known_from).max(self.grid.ticks_per_step) as usize;
                    (0..*known_from as usize).rev().for_each(|tick| own[tick] = own.get(tick + known).copied().unwrap_or(0.0));
                    // A load of 10.1 s must not lose a tenth of its rate. One that has ended, or a single burst, must not grow.
                    if self.steps >= LASTING_STEPS {
                        let (measured, rest) = own.split_at_mut(self.length as usize);
                        let last_steps = measured.rchunks(self.grid.ticks_per_step as usize).take(2);
                        rest.fill(last_steps.map(mean).fold(f64::INFINITY, f64::min));
                    }
                }
                Timeline::Watched { rates, each_ms } => {
                    let tick_ms = self.grid.tick_ms();
                    // A tick that is longer than an interval gets their mean.
                    let per_tick = (tick_ms / each_ms).clamp(1, rates.len() as i64) as usize;
                    for (tick, records) in own.iter_mut().enumerate() {
                        let first = (tick as i64 * tick_ms / each_ms) as usize;
                        let sum: f32 = (first..first + per_tick).map(|index| rates[index % rates.len()]).sum();
                        *records = f64::from(sum) / per_tick as f64 * tick_ms as f64 / 1e3;
                    }
                }
            }
            all.iter_mut().zip(&own).for_each(|(sum, records)| *sum += records * share);
        }
        all
    }

    /// The rate of each step. The steps are moved by less than one, so that one of them is the busiest time of that length.
    pub(super) fn rates<'a>(self, timelines: impl Iterator<Item = (&'a Timeline, f64)>) -> Rates {
        Rates::of(self.ticks(timelines), self.grid)
    }
}

impl Rates {
    /// Of the records of each tick, which fill a whole number of steps.
    pub(super) fn of(mut ticks: Vec<f64>, grid: Grid) -> Rates {
        let per_step = grid.ticks_per_step as usize;
        let mut sum: f64 = ticks[..per_step].iter().sum();
        let mut busiest = (0, sum);
        for first in 1..=ticks.len() - per_step {
            sum += ticks[first + per_step - 1] - ticks[first - 1];
            busiest = if sum > busiest.1 { (first, sum) } else { busiest };
        }
        let is_in_step = ticks.chunks(per_step).any(|step| step.iter().sum::<f64>() >= 0.98 * busiest.1);
        ticks.rotate_left(if is_in_step { 0 } else { busiest.0 % per_step });
        let step_s = f64::from(grid.step_s);
        let list: Vec<f64> = ticks.chunks(per_step).map(|step| step.iter().sum::<f64>() / step_s).collect();
        Rates { each_s: grid.step_s, mean: mean(&list), peak: list.iter().copied().fold(0.0, f64::max), list }
    }

    /// The shortest list that has the same mean and nearly the same peak and course. Differences below `unnoticed` records per second do
    /// not count.
    pub(super) fn shortened(&self, unnoticed: f64) -> Rates {
        let steps = self.list.len();
        let fits = |length: usize| {
            let means = || self.list.chunks(length).map(mean);
            // The clients of a load neither begin nor end on the tick, so a few steps may be lower.
            let mut dips = 0;
            for (rates, mean) in self.list.chunks(length).zip(means()) {
                let tolerance = (TOLERANCE * mean).max(0.03 * self.peak).max(unnoticed);
                dips += rates.iter().filter(|rate| **rate < mean - tolerance).count();
                if rates.iter().any(|rate| *rate > mean + tolerance) {
                    return false;
                }
            }
            dips <= 2 && means().fold(0.0, f64::max) + (TOLERANCE * self.peak).max(unnoticed) >= self.peak
        };
        let is_allowed = |length: usize| length == steps || steps.is_multiple_of(length) && self.each_s * length as u32 <= EACH_S_MAX;
        let length = (1..=steps).rev().find(|length| is_allowed(*length) && fits(*length)).unwrap_or(1);
        Rates { each_s: self.each_s * length as u32, list: self.list.chunks(length).map(mean).collect(), ..*self }
    }
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

const STEPS_MAX: u64 = 600;
/// The lists of 64 streams still fit into the file of a scenario.
const FINE_TICKS_MAX: u32 = 6_000;
/// The limit of a scenario.
const EACH_S_MAX: u32 = 86_400;
const LASTING_STEPS: u32 = 4;
const TOLERANCE: f64 = 0.12;

#[cfg(test)]
mod tests {
    use super::*;

    /// Each span is its first tick, its end and its records. Ten ticks are a second, and a minute was captured.
    fn rates(spans: &[(u32, u32, f32)], known_from: u32) -> Rates {
        let spans = spans.iter().flat_map(|&(first, end, records)| {
            (first..end).map(move |tick| Span { first: tick, end: tick + 1, records: records / (end - first) as f32 })
        });
        let timeline = Timeline::Dated { spans: spans.collect(), known_from };
        Period::of([&timeline].into_iter(), Grid::new(0, 60_000), 60, 0).rates([(&timeline, 1.0)].into_iter()).shortened(0.0)
    }

    #[test]
    fn a_steady_load_is_one_rate_without_the_silence_after_it() {
        assert_eq!(rates(&[(0, 200, 20_000.0)], 0), Rates { each_s: 20, list: vec![1_000.0], mean: 1_000.0, peak: 1_000.0 });
        assert_eq!((rates(&[(0, 101, 10_100.0)], 0).list, rates(&[(0, 2, 500.0)], 0).list), (vec![1_000.0], vec![500.0]));
    }

    #[test]
    fn a_burst_across_two_seconds_keeps_its_height() {
        let rates = rates(&[(0, 100, 1_000.0), (35, 45, 5_000.0)], 0);
        assert_eq!((rates.each_s, rates.peak, rates.list[3], rates.mean), (1, 5_100.0, 5_100.0, 600.0));
    }

    #[test]
    fn bursts_keep_their_distance_when_the_list_starts_over() {
        let rates = rates(&[(0, 10, 900.0), (100, 110, 900.0), (200, 210, 900.0)], 0);
        assert_eq!((rates.list.len(), rates.mean), (30, 90.0));
    }

    #[test]
    fn no_records_and_no_time_are_made_up() {
        let one = |first| Span { first, end: first + 1, records: 500.0 };
        let dated = |spans| Timeline::Dated { spans, known_from: 0 };
        let (once, steady) = (dated(vec![one(0)]), dated((0..53).map(one).collect()));
        let period = Period::of([&once, &steady].into_iter(), Grid::new(0, 5_300), 600, 0);
        assert_eq!(period.rates([(&once, 1.0)].into_iter()).list, [500.0, 0.0, 0.0, 0.0, 0.0, 0.0]);
        assert_eq!(period.rates([(&steady, 1.0)].into_iter()).list, [5_000.0; 6]);
        let twice = dated(vec![one(0), one(599)]);
        assert_eq!(Period::of([&twice].into_iter(), Grid::new(0, 60_000), 600, 0).seconds(), 60);
    }

    #[test]
    fn what_retention_has_removed_was_like_the_rest() {
        assert_eq!(rates(&[(400, 600, 2_000.0)], 400).list, [100.0]);
    }

    #[test]
    fn watched_rates_repeat_over_any_period() {
        let timeline = Timeline::Watched { rates: vec![100.0, 300.0], each_ms: 1_000 };
        for length_ms in [60_000, 86_400_000] {
            let period = Period::of([&timeline].into_iter(), Grid::new(0, length_ms), 86_400, length_ms);
            assert_eq!(period.rates([(&timeline, 1.0)].into_iter()).mean.round(), 200.0);
        }
    }
}
