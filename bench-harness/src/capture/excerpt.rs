//! `Excerpt`: the busiest part of the captured time, which a scenario replays, and the rates in it down to 10 ms. Pure.

use super::profile::Profile;
use super::timeline::{Grid, Period, Rates};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Excerpt {
    pub(super) period: Period,
    /// Its fine ticks. They end early if the traffic does.
    pub(super) grid: Grid,
    /// A whole number of steps.
    pub(super) seconds: u32,
    /// The period's tick at which it begins.
    first: u32,
}

/// The load of one stream in a scenario.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Replay {
    pub(super) rates: Rates,
    /// The records of each fine tick.
    ticks: Vec<f64>,
    grid: Grid,
    /// The stream was silent in the excerpt, so this is its own busiest part.
    pub(super) is_moved: bool,
}

impl Excerpt {
    /// `load` has a figure for each tick of the period.
    fn of_load(period: Period, load: &[f64], seconds: u32) -> Excerpt {
        let (seconds, tick_ms) = (seconds.min(period.seconds()), period.grid.tick_ms());
        let length = (1_000 * u64::from(seconds)).div_ceil(tick_ms as u64).min(load.len() as u64) as usize;
        let sums = Vec::from_iter(load.windows(length).map(|ticks| ticks.iter().sum::<f64>()));
        let most = sums.iter().copied().fold(0.0, f64::max);
        // Of equally busy parts the first that begins with records, because it may be shorter than a tick.
        let busiest = || (0..sums.len()).filter(|first| sums[*first] >= most * (1.0 - 1e-9));
        let first = busiest().find(|first| load[*first] > 0.0).or(busiest().next()).unwrap_or(0) as u32;
        let length_ms = (i64::from(period.length.saturating_sub(first)) * tick_ms).min(1_000 * i64::from(seconds));
        let grid = Grid::fine(period.grid.time_of(first), length_ms, seconds);
        Excerpt { period, grid, seconds: seconds.next_multiple_of(grid.step_s), first }
    }

    /// At most so many seconds. Records and bytes count alike, each as its share of the whole traffic.
    pub(super) fn busiest(period: Period, topics: &[Profile], seconds: u32) -> Excerpt {
        let sum = |of: fn(&Profile) -> f64| topics.iter().map(of).sum::<f64>().max(f64::MIN_POSITIVE);
        let mean_bytes = sum(Profile::bytes_per_s) / sum(|topic| topic.rate);
        let weight = |topic: &Profile| topic.sample.record_share() * (1.0 + topic.sample.sums.record_bytes() / mean_bytes);
        Excerpt::of_load(period, &period.ticks(topics.iter().map(|topic| (&topic.timeline, weight(topic)))), seconds)
    }

    pub(super) fn start_ms(self) -> i64 {
        self.grid.time_of(0)
    }

    /// `None` if no record of the captured time comes later.
    pub(super) fn end_ms(self) -> Option<i64> {
        Some(self.grid.time_of(self.grid.ticks)).filter(|ms| *ms < self.period.grid.time_of(self.period.length))
    }

    /// The records of each of its ticks, from those of each tick of the period.
    fn spread(self, coarse: &[f64]) -> Vec<f64> {
        let (fine_ms, coarse_ms) = (self.grid.tick_ms(), self.period.grid.tick_ms());
        let of_tick = |tick: i64| {
            let (from, to) = (tick * fine_ms, (tick + 1) * fine_ms);
            let part = |own: i64| {
                let shared_ms = to.min((own + 1) * coarse_ms) - from.max(own * coarse_ms);
                coarse.get(self.first as usize + own as usize).map_or(0.0, |records| records * shared_ms as f64 / coarse_ms as f64)
            };
            (from / coarse_ms..=(to - 1) / coarse_ms).map(part).sum()
        };
        (0..1_000 * i64::from(self.seconds) / fine_ms).map(of_tick).collect()
    }

    /// Of these topics together.
    pub(super) fn replay(self, topics: &[&Profile]) -> Replay {
        let coarse = |is_wanted: fn(&Profile) -> bool| {
            self.period.ticks(topics.iter().filter(|topic| is_wanted(topic)).map(|topic| (&topic.timeline, topic.sample.record_share())))
        };
        let (whole, mut ticks) = (coarse(|_| true), self.spread(&coarse(|topic| topic.detail.is_none())));
        // The period completes its last step.
        let walked = self.grid.ticks as usize;
        ticks.splice(walked.., self.spread(&whole).split_off(walked));
        for topic in topics {
            for span in topic.detail.iter().flatten() {
                let own = &mut ticks[span.first as usize..span.end.max(span.first + 1) as usize];
                let each = f64::from(span.records) * topic.sample.record_share() / own.len() as f64;
                own.iter_mut().for_each(|records| *records += each);
            }
        }
        let is_moved = ticks.iter().all(|records| *records == 0.0);
        if is_moved {
            ticks = Excerpt::of_load(self.period, &whole, self.seconds).spread(&whole);
        }
        Replay::of(ticks, self.grid, is_moved)
    }
}

impl Replay {
    fn of(ticks: Vec<f64>, grid: Grid, is_moved: bool) -> Replay {
        Replay { rates: Rates::of(ticks.clone(), grid), ticks, grid, is_moved }
    }

    pub(super) fn records(&self) -> f64 {
        self.ticks.iter().sum()
    }

    /// The most records that came within 10 ms, if its ticks are that short.
    pub(super) fn most_at_once(&self) -> Option<f64> {
        self.ticks.iter().copied().reduce(f64::max).filter(|_| self.grid.tick_ms() <= 10)
    }

    /// The seconds of a tick and the rate of each, if a rate for each second would flatten bursts. A batch is sent at once at any rate.
    pub(super) fn bursts(&self, batch_records: f64) -> Option<(f64, impl Iterator<Item = f64>)> {
        let per_step = self.grid.ticks_per_step as usize;
        let in_bursts = |length: usize, more_batches: f64| -> f64 {
            let of_step = |step: &[f64]| -> f64 {
                // Independent senders come together by chance, as Poisson has it.
                let mean = step.iter().sum::<f64>() / batch_records * length as f64 / per_step as f64;
                let chance = (mean + 4.0 * mean.sqrt() + more_batches).max(BURST * mean) * batch_records;
                step.chunks(length).map(|ticks| ticks.iter().sum::<f64>()).filter(|records| *records > chance).sum()
            };
            self.ticks.chunks(per_step).map(of_step).sum()
        };
        // Two batches meet by chance now and then, but not for half of all records.
        let is_more_than_chance =
            |length| in_bursts(length, 2.0) >= IN_BURSTS_MIN * self.records() || in_bursts(length, 1.0) >= self.records() / 2.0;
        let has_bursts = [1, 10].into_iter().any(|length| length < per_step && is_more_than_chance(length));
        let tick_s = self.grid.tick_ms() as f64 / 1e3;
        has_bursts.then(|| (tick_s, self.ticks.iter().map(move |records| records / tick_s)))
    }
}

/// A rate of so many times that of its second is a burst.
const BURST: f64 = 1.5;
/// Fewer records decide no p99.9.
const IN_BURSTS_MIN: f64 = 0.001;

#[cfg(test)]
mod tests {
    use super::super::timeline::{Span, Timeline};
    use super::*;
    use crate::stats::SplitMix64;

    #[test]
    fn the_excerpt_is_the_busiest_half_minute_with_all_its_records() {
        for (length_s, busy_from_s) in [(600, 412), (600, 570), (86_400, 36_000)] {
            let grid = Grid::new(0, 1_000 * length_s);
            let is_busy = |tick| (busy_from_s..busy_from_s + 30).contains(&(grid.time_of(tick) / 1_000));
            let records = |tick| grid.tick_ms() as f32 * if is_busy(tick) { 9.0 } else { 1.0 };
            let spans = (0..grid.ticks).map(|tick| Span { first: tick, end: tick + 1, records: records(tick) }).collect();
            let timeline = Timeline::Dated { spans, known_from: 0 };
            let period = Period::of([&timeline].into_iter(), grid, length_s as u32, 0);
            let load = period.ticks([(&timeline, 1.0)].into_iter());
            let excerpt = Excerpt::of_load(period, &load, 30);
            assert_eq!((excerpt.start_ms(), excerpt.seconds, excerpt.grid.tick_ms()), (1_000 * busy_from_s, 30, 10));
            assert_eq!((excerpt.spread(&load).iter().sum::<f64>().round(), excerpt.end_ms().is_none()), (270_000.0, busy_from_s == 570));
        }
    }

    #[test]
    fn bursts_get_a_list_and_chance_does_not() {
        let has_bursts =
            |ticks: Vec<f64>, batch_records| Replay::of(ticks, Grid::fine(0, 30_000, 30), false).bursts(batch_records).is_some();
        let each_second = |records: f64| Vec::from_iter((0..3_000).map(|tick| if tick % 100 == 7 { records } else { 0.0 }));
        assert!([1.0, 54.0, 300.0].into_iter().all(|batch_records| has_bursts(each_second(600.0), batch_records)));
        assert!(!has_bursts(each_second(600.0), 600.0), "one batch is due at once at any rate");
        let mut random = SplitMix64::new(5);
        for rate in [2, 50, 1_000, 20_000] {
            let mut ticks = vec![0.0; 3_000];
            (0..30 * rate).for_each(|_| ticks[random.below(3_000)] += 1.0);
            assert!(!has_bursts(ticks, 1.0), "{rate}");
        }
    }
}
