//! `Courses`: the latency of each stream over the measured seconds, with the blocks of a side laid over each other. Pure.
//!
//! Every block has the same schedule, so a second of one has the burst that the same second of the others has.

use std::collections::BTreeMap;

use crate::result::comparison::{Course, Moment, Side};
use crate::result::merge::add_histograms;
use crate::result::{Metric, RunResult, Window};

/// A plot has no more points, so more windows are joined.
const MOMENTS_MAX: usize = 300;

/// The latencies that an objective can have.
const JUDGED: [Metric; 3] = [Metric::ProduceResponse, Metric::ProduceService, Metric::E2eResponse];

/// By stream.
#[derive(Default)]
pub(super) struct Courses(BTreeMap<String, (Course, [BTreeMap<u32, Window>; 2])>);

impl Courses {
    pub(super) fn add(&mut self, side: Side, result: &RunResult) {
        let Some(phase) = result.measured_phase() else { return };
        for (name, own) in result.parts() {
            let (course, sums) = self.0.entry(name.to_owned()).or_default();
            (course.stream, course.title, course.durability) = (name.to_owned(), own.title.clone(), own.durability.clone());
            course.promise[side as usize].clone_from(&own.target.promise);
            // The result has those of a scenario's only stream.
            for (metric, latency) in own.measured.latency.iter().filter(|(metric, _)| result.streams.len() > 1 && JUDGED.contains(metric)) {
                course.latency.entry(*metric).or_default()[side as usize].merge(latency);
            }
            let window_s = own.timeline.first().map_or(1, |window| window.seconds.max(1));
            let step_s = (phase.to_s - phase.from_s).div_ceil(MOMENTS_MAX as u32).max(1).next_multiple_of(window_s);
            for window in own.measured_windows() {
                let sum = sums[side as usize].entry((window.from_s - phase.from_s) / step_s * step_s).or_default();
                sum.seconds += window.seconds;
                sum.counts.add(&window.counts);
                add_histograms(&mut sum.latency, &window.latency);
            }
        }
    }

    pub(super) fn finish(self) -> Vec<Course> {
        let moment = |(at_s, sum): (u32, Window)| {
            // A second has few records, and a gap would hide just the slow ones.
            let times = |metric| sum.latency.get(&metric).and_then(|all| Some([all.at_rank(0.5)?, all.at_rank(0.99)?]));
            let records_per_s = sum.counts.scheduled as f64 / f64::from(sum.seconds.max(1));
            Moment { at_s, records_per_s, produce_ns: times(Metric::ProduceResponse), e2e_ns: times(Metric::E2eResponse) }
        };
        let course = |(course, sums): (Course, [BTreeMap<u32, Window>; 2])| Course {
            moments: sums.map(|sums| sums.into_iter().map(moment).collect()),
            ..course
        };
        self.0.into_values().map(course).collect()
    }
}
