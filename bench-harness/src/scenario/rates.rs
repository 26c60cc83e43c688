//! The rate of a load over time, which part of a list of rates a short run measures, and whether that is the whole load. Pure.

use std::ops::Range;

use super::{Load, Scenario, Shape, Stream};
use crate::number::number;
use crate::result::validity::NOTE_ON_PART;

/// Steps of a sine period.
const SINE_PIECES: f64 = 500.0;
/// The longest run. No more of a list is looked at.
const CYCLE_S_MAX: f64 = 604_800.0;
/// So much of the highest rate is that rate.
const NEARLY: f64 = 0.9;

/// The seconds of thin traffic differ by chance, by about the root of their records.
fn reaches(rate: f64, highest: f64) -> bool {
    rate > 0.0 && rate >= (NEARLY * highest).min(highest - 2.0 * highest.sqrt())
}

impl Load {
    /// Records per second in the long run, or over all steps; `None` for a closed loop.
    pub(crate) fn mean_rate(&self) -> Option<f64> {
        let mean = |values: &[f64]| values.iter().sum::<f64>() / values.len().max(1) as f64;
        self.rate.map(|rate| match &self.shape {
            Shape::Constant | Shape::Sine { .. } => rate,
            Shape::Step { factors, .. } => rate * mean(factors),
            Shape::Burst { factor, burst_s, period_s } => rate * (1.0 + (factor - 1.0) * burst_s / period_s),
            Shape::Replay { rates, .. } => mean(rates),
        })
    }

    /// The same at the busiest moment; of a list with shorter entries, in the busiest second.
    pub(crate) fn highest_rate(&self) -> Option<f64> {
        self.rate.map(|_| self.highest_in(0..self.cycle_s()))
    }

    /// The rate at this second of the schedule, and the end of that rate.
    pub(crate) fn piece(&self, at_s: f64) -> (f64, f64) {
        let rate = self.rate.unwrap_or(0.0);
        match &self.shape {
            Shape::Constant => (rate, f64::INFINITY),
            Shape::Step { factors, each_s } => {
                let i = (at_s / each_s) as usize;
                match factors.get(i) {
                    Some(f) if i + 1 < factors.len() => (rate * f, (i + 1) as f64 * each_s),
                    _ => (rate * factors.last().copied().unwrap_or(1.0), f64::INFINITY),
                }
            }
            Shape::Sine { amplitude, period_s } => {
                let piece_s = period_s / SINE_PIECES;
                let i = (at_s / piece_s).floor();
                let middle = (i + 0.5) * piece_s;
                let factor = 1.0 + amplitude * (std::f64::consts::TAU * middle / period_s).sin();
                (rate * factor.max(0.0), (i + 1.0) * piece_s)
            }
            Shape::Burst { factor, burst_s, period_s } => {
                let i = (at_s / period_s).floor();
                let within = at_s - i * period_s;
                if within < *burst_s { (rate * factor, i * period_s + burst_s) } else { (rate, (i + 1.0) * period_s) }
            }
            Shape::Replay { rates, each_s, from_s } => {
                let i = ((at_s + from_s) / each_s).floor();
                let rate = rates.get((i as i64).rem_euclid(rates.len().max(1) as i64) as usize).copied().unwrap_or(0.0);
                (rate, (i + 1.0) * each_s - from_s)
            }
        }
    }

    /// Each rate of this time, with its seconds.
    fn pieces(&self, Range { start: mut at_s, end }: Range<f64>) -> impl Iterator<Item = (f64, f64)> {
        // A look just behind the border of two pieces, which rounding may put on either side.
        const INSIDE_S: f64 = 1e-6;
        std::iter::from_fn(move || {
            let (rate, end_s) = Some(self.piece(at_s + INSIDE_S)).filter(|_| at_s + INSIDE_S < end)?;
            let from_s = at_s;
            at_s = end_s.min(end).max(at_s + INSIDE_S);
            Some((rate, at_s - from_s))
        })
    }

    /// The records that are due in this time.
    pub(crate) fn records_in(&self, seconds: Range<f64>) -> f64 {
        self.pieces(seconds).map(|(rate, seconds)| rate * seconds).sum()
    }

    /// Whether it is a list with several rates in a second.
    pub(crate) fn has_short_steps(&self) -> bool {
        matches!(self.shape, Shape::Replay { each_s, .. } if each_s < 1.0)
    }

    /// Seconds in which it has each of its rates once.
    fn cycle_s(&self) -> u32 {
        let seconds = match &self.shape {
            Shape::Constant => 1.0,
            Shape::Step { factors, each_s } => factors.len() as f64 * each_s,
            Shape::Sine { period_s, .. } | Shape::Burst { period_s, .. } => *period_s,
            Shape::Replay { rates, each_s, .. } => rates.len() as f64 * each_s,
        };
        (seconds - 1e-6).ceil().clamp(1.0, CYCLE_S_MAX) as u32
    }

    fn highest_in(&self, seconds: Range<u32>) -> f64 {
        let seconds = seconds.start..seconds.end.min(seconds.start + self.cycle_s());
        match self.has_short_steps() {
            true => seconds.map(f64::from).map(|second| self.records_in(second..second + 1.0)).fold(0.0, f64::max),
            false => self.pieces(seconds.start.into()..seconds.end.into()).map(|(rate, _)| rate).fold(0.0, f64::max),
        }
    }

    fn start_list_at(&mut self, second: f64) {
        if let Shape::Replay { from_s, .. } = &mut self.shape {
            *from_s = second;
        }
    }
}

impl Stream {
    /// Seconds in which it has all its rates, and each producer sends something.
    fn whole_s(&self) -> u32 {
        let round = self.producers.batches.as_ref().map_or(1.0, |batches| batches.at_once * batches.mean_records());
        let turn_s = self.load.mean_rate().map_or(0.0, |rate| round * f64::from(self.producers.count) / rate);
        (turn_s.ceil().min(CYCLE_S_MAX) as u32).max(self.load.cycle_s())
    }

    /// The highest rate in these seconds and that of the whole load, if they differ.
    fn falls_short(&self, seconds: Range<u32>) -> Option<(f64, f64)> {
        let is_whole = seconds.len() >= self.load.cycle_s() as usize && !matches!(self.load.shape, Shape::Step { .. });
        let (reached, highest) = (self.load.highest_in(seconds), self.load.highest_rate()?);
        (!is_whole && !reaches(reached, highest)).then_some((reached, highest))
    }

    /// Says that the `measured` seconds, in which so many records were due, were not its whole load.
    pub(crate) fn note_on_part(&self, measured: Range<u32>, records: u64) -> Option<String> {
        let what = match self.falls_short(measured.clone()) {
            _ if self.load.rate.is_none() || self.producers.count == 0 || measured.is_empty() => return None,
            _ if records == 0 => "have none of its records".to_owned(),
            Some((reached, highest)) => format!("reach {} of its {} records/s", number(reached), number(highest)),
            None => return None,
        };
        Some(match self.load.shape {
            Shape::Step { .. } if self.load.cycle_s() <= measured.end => format!("{NOTE_ON_PART}{what}. Use a shorter --warmup"),
            _ if self.whole_s() as usize <= measured.len() => format!("{NOTE_ON_PART}{what}. Use a longer --duration"),
            _ => format!("{NOTE_ON_PART}{what}. Use --duration {}", self.whole_s()),
        })
    }
}

impl Scenario {
    /// Moves the lists of rates together, so that a measured phase which is shorter than they are gets their busiest part.
    pub(crate) fn aim_at_busiest(&mut self) {
        self.streams.iter_mut().for_each(|stream| stream.load.start_list_at(0.0));
        let lists = || self.streams.iter().map(|stream| &stream.load).filter(|load| matches!(load.shape, Shape::Replay { .. }));
        let (cycle_s, length) = (lists().map(Load::cycle_s).max().unwrap_or(0) as usize, self.duration_s as usize);
        if length >= cycle_s {
            return;
        }
        // By the second at which the measured phase would begin.
        let has_peak = |seconds: &[f64]| {
            let highest = seconds.iter().copied().fold(0.0, f64::max);
            sums(seconds.iter().map(|records| f64::from(reaches(*records, highest))), length).into_iter().map(|peaks| peaks > 0.0)
        };
        let (mut all, mut whole_streams) = (vec![0.0; cycle_s + length - 1], vec![0; cycle_s]);
        for load in lists() {
            let own = Vec::from_iter((0..all.len()).map(|second| load.records_in(second as f64..second as f64 + 1.0)));
            all.iter_mut().zip(&own).for_each(|(sum, records)| *sum += records);
            whole_streams.iter_mut().zip(has_peak(&own)).for_each(|(count, has)| *count += u32::from(has));
        }
        let (peaks, records) = (Vec::from_iter(has_peak(&all).zip(whole_streams)), sums(all.iter().copied(), length));
        let best = (0..cycle_s).rev().max_by_key(|start| (peaks[*start], records[*start].round() as u64)).unwrap_or(0);
        let as_written = self.warmup_s as usize % cycle_s;
        if peaks[as_written] < peaks[best] || records[as_written] < NEARLY * records[best] {
            let from_s = best as f64 - f64::from(self.warmup_s);
            self.streams.iter_mut().for_each(|stream| stream.load.start_list_at(from_s));
        }
    }

    /// Says which part that is.
    pub(crate) fn note_on_aim(&self) -> Option<String> {
        let moved = |stream: &Stream| if let Shape::Replay { from_s, .. } = stream.load.shape { Some(from_s) } else { None };
        let start = self.streams.iter().find_map(moved).filter(|from_s| *from_s != 0.0)? + f64::from(self.warmup_s);
        Some(format!("the measured seconds replay the busiest part of load.rates, from its second {start} on"))
    }

    /// Aims it, and makes it longer, up to `most_s`, if it would still leave out a stream or its highest rate.
    pub(crate) fn fit_whole_load(&mut self, most_s: u32) {
        self.aim_at_busiest();
        let measured = self.warmup_s..self.warmup_s + self.duration_s;
        let is_cut = |stream: &&Stream| stream.falls_short(measured.clone()).is_some() || stream.whole_s() > stream.load.cycle_s();
        let needed_s = self.streams.iter().filter(is_cut).map(Stream::whole_s).max().unwrap_or(0);
        self.duration_s = self.duration_s.max(needed_s.min(most_s));
        self.aim_at_busiest();
    }
}

/// The sum of each run of so many values.
fn sums(values: impl Iterator<Item = f64>, length: usize) -> Vec<f64> {
    let mut before = vec![0.0];
    values.for_each(|value| before.push(before[before.len() - 1] + value));
    before.windows(length + 1).map(|run| run[length] - run[0]).collect()
}

#[cfg(test)]
mod tests {
    use crate::scenario::of_text;

    /// What is due in each measured second of the first stream, and the notes of all.
    fn measured(text: &str, warmup_s: u32, duration_s: u32) -> (Vec<f64>, Vec<String>) {
        let scenario = of_text("t", text, vec![format!("warmup_s={warmup_s}"), format!("duration_s={duration_s}")]).unwrap();
        let seconds = warmup_s..warmup_s + duration_s;
        let due = seconds.clone().map(f64::from).map(|second| scenario.stream().load.records_in(second..second + 1.0).round());
        (due.collect(), scenario.streams.iter().filter_map(|stream| stream.note_on_part(seconds.clone(), 1)).collect())
    }

    #[test]
    fn a_short_run_measures_the_busiest_part_whatever_its_warm_up_is() {
        let text = "[streams.a]\nload.rates = [700, 700, 700, 0, 5, 2000, 10, 0]\n[streams.b]\nload.rates = [0, 0, 0, 0, 50, 0, 0, 0]";
        for warmup_s in [0, 1, 4, 7, 30] {
            assert_eq!(measured(text, warmup_s, 2), (vec![5.0, 2_000.0], Vec::new()), "{warmup_s}");
        }
        assert_eq!(measured(text, 1, 8).0, [700.0, 700.0, 0.0, 5.0, 2_000.0, 10.0, 0.0, 700.0], "a whole list stays as it is");
        assert!(measured(text, 0, 1).1[0].ends_with("reach 0 of its 50 records/s. Use --duration 8"));
        let bursts =
            format!("load.each_s = 0.01\nload.rates = {:?}", Vec::from_iter((0..300).map(|step| if step == 299 { 6e4 } else { 0.0 })));
        assert_eq!(measured(&bursts, 5, 1), (vec![600.0], Vec::new()));
    }

    #[test]
    fn any_shape_that_is_cut_short_says_so() {
        for (shape, duration_s) in [("'step'\nload.factors = [1, 1, 1, 9]", 3), ("'burst'", 10), ("'sine'\nload.period_s = 40", 8)] {
            let text = format!("load.rate = 1000\nload.shape = {shape}");
            assert_eq!([1, duration_s].map(|duration_s| measured(&text, 1, duration_s).1.len()), [1, 0], "{shape}");
        }
    }

    #[test]
    fn a_trial_gets_long_enough_for_every_stream() {
        let fitted = |text: &str| {
            let mut scenario = of_text("t", text, vec!["duration_s=1".into()]).unwrap();
            scenario.fit_whole_load(300);
            scenario.duration_s
        };
        assert_eq!(fitted("[streams.a]\nload.rates = [0, 900, 0, 0]\n[streams.b]\nload.rates = [0, 0, 0, 900]"), 4);
        assert_eq!([fitted("load.rates = [0, 900, 0, 0]"), fitted("load.rate = 0.05")], [1, 20]);
    }
}
