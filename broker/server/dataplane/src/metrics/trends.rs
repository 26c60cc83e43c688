//! `Trends`: a node's rates by topic and lags by group over the last 30 minutes, for the console's charts. Pure.
//!
//! Rates are differences of the counters that `/metrics` has too, so no request pays for them. The series take at most 1 MB.

use std::collections::BTreeMap;

use coreline_health::activity::{KEPT_MS, Rates, STEP_MS};
use coreline_wire::TopicId;
use hashbrown::HashMap;

use super::topics::{Lag, Traffic};

/// Topics with a history; those with the highest peak of bytes stay.
const TOPICS_MAX: usize = 200;
/// Pairs of group and topic with a history; those with the highest peak stay.
pub const LAGS_MAX: usize = 400;
const POINTS: usize = (KEPT_MS / STEP_MS) as usize;
/// A present rate is taken over at least this time, if the node has run that long.
const SPAN_MIN_MS: i64 = 3_000;

/// The counters of the topics that have had traffic, at one time.
#[derive(Debug, Default)]
pub struct Counters {
    /// That time, on a clock that is never set.
    pub monotonic_ms: i64,
    /// Since the process started.
    pub topics: HashMap<TopicId, Traffic>,
}

/// See the head of the file. Each series has a value for every point, at the same place as in `points`.
#[derive(Debug, Default)]
pub struct Trends {
    older: Counters,
    newer: Counters,
    /// A ring.
    points: Vec<Point>,
    /// The place of the newest point.
    newest: usize,
    topics: HashMap<TopicId, Series<Rates>>,
    /// By group, as a label, and topic.
    lags: BTreeMap<(String, String), Series<f32>>,
}

#[derive(Clone, Copy, Debug)]
struct Point {
    at_ms: i64,
    total: Rates,
    /// A topic with traffic at this time has no series, so one without a series is not known to have been idle.
    is_crowded: bool,
}

/// NaN stands for a value that is not known.
#[derive(Debug)]
struct Series<T> {
    values: Vec<T>,
    /// Of the weights of the values; computed when a point is added.
    peak: f32,
}

const UNKNOWN: Rates = Rates { records_in: f32::NAN, bytes_in: f32::NAN, bytes_out: f32::NAN };

fn weight(rates: &Rates) -> f32 {
    rates.bytes_in + rates.bytes_out
}

impl Trends {
    /// Those of a node that begins to serve at this time.
    pub fn new(monotonic_ms: i64) -> Trends {
        let nothing = || Counters { monotonic_ms, topics: HashMap::new() };
        Trends { older: nothing(), newer: nothing(), ..Trends::default() }
    }

    /// Adds the point of this wall clock time.
    pub fn add_traffic(&mut self, at_ms: i64, counters: Counters) {
        let mut active: Vec<(TopicId, Rates)> = rates(&self.newer, &counters).collect();
        self.older = std::mem::replace(&mut self.newer, counters);
        let mut total = Rates::default();
        active.iter().for_each(|(_, rates)| total += *rates);
        let point = Point { at_ms, total, is_crowded: active.len() > TOPICS_MAX };
        if point.is_crowded {
            active.select_nth_unstable_by(TOPICS_MAX, |a, b| weight(&b.1).total_cmp(&weight(&a.1)));
            active.truncate(TOPICS_MAX);
        }
        let place = self.open(point);
        for (topic, rates) in active {
            let values = || (0..POINTS).map(|place| self.points.get(place).map_or(UNKNOWN, Point::of_others)).collect();
            self.topics.entry(topic).or_insert_with(|| Series { values: values(), peak: 0.0 }).values[place] = rates;
        }
        self.topics.values_mut().for_each(|series| series.peak = series.values.iter().map(weight).fold(0.0, f32::max));
        self.topics.retain(|_, series| series.peak > 0.0);
        for topic in lowest(self.topics.iter().map(|(topic, series)| (*topic, series.peak)), TOPICS_MAX) {
            let values = self.topics.remove(&topic).map(|series| series.values).unwrap_or_default();
            self.points.iter_mut().zip(&values).for_each(|(point, rates)| point.is_crowded |= weight(rates) > 0.0);
        }
    }

    /// Makes room for a point in all series, and returns its place.
    fn open(&mut self, point: Point) -> usize {
        if self.points.len() < POINTS {
            self.newest = self.points.len();
            self.points.push(point);
        } else {
            self.newest = (self.newest + 1) % POINTS;
            self.points[self.newest] = point;
        }
        self.topics.values_mut().for_each(|series| series.values[self.newest] = point.of_others());
        self.lags.values_mut().for_each(|series| series.values[self.newest] = f32::NAN);
        self.newest
    }

    /// Completes the newest point with at most [`LAGS_MAX`] lags.
    pub fn add_lags(&mut self, lags: Vec<Lag>) {
        for Lag { group, topic, records, .. } in lags {
            let series = self.lags.entry((group, topic)).or_insert_with(|| Series { values: vec![f32::NAN; POINTS], peak: 0.0 });
            series.values[self.newest] = records as f32;
        }
        // `max` passes over NaN, so the peak is NaN only if all values are.
        self.lags.values_mut().for_each(|series| series.peak = series.values.iter().copied().fold(f32::NAN, f32::max));
        self.lags.retain(|_, series| !series.peak.is_nan());
        let unwanted: Vec<_> = lowest(self.lags.iter().map(|(key, series)| (key, series.peak)), LAGS_MAX).cloned().collect();
        for key in unwanted {
            self.lags.remove(&key);
        }
    }

    /// The rates of the last seconds, without the idle topics.
    pub fn present(&self, now: &Counters) -> Vec<(TopicId, Rates)> {
        rates(if now.monotonic_ms - self.newer.monotonic_ms >= SPAN_MIN_MS { &self.newer } else { &self.older }, now).collect()
    }

    /// The history of a topic, or of all together.
    pub fn traffic(&self, topic: Option<TopicId>, now_ms: i64) -> Vec<(i64, Option<Rates>)> {
        let value = |place: usize, point: &Point| match topic {
            None => point.total,
            Some(topic) => self.topics.get(&topic).map_or(point.of_others(), |series| series.values[place]),
        };
        self.kept(now_ms).map(|(place, point)| (point.at_ms, Some(value(place, point)).filter(|rates| !weight(rates).is_nan()))).collect()
    }

    /// The history of a group by topic. The group is named as in a label.
    pub fn lags(&self, group: &str, now_ms: i64) -> BTreeMap<String, Vec<(i64, f32)>> {
        let history = |series: &Series<f32>| {
            self.kept(now_ms).map(|(place, point)| (point.at_ms, series.values[place])).filter(|(_, lag)| !lag.is_nan()).collect()
        };
        self.lags.iter().filter(|(key, _)| key.0 == group).map(|(key, series)| (key.1.clone(), history(series))).collect()
    }

    /// The points with their places, oldest first. After the clock was set back, only those that are older than all that follow.
    fn kept(&self, now_ms: i64) -> impl Iterator<Item = (usize, &Point)> {
        let count = self.points.len();
        let mut before_ms = now_ms + 1;
        let mut kept = Vec::new();
        for place in (0..count).map(|age| (self.newest + count - age) % count) {
            let point = &self.points[place];
            if (now_ms - KEPT_MS..before_ms).contains(&point.at_ms) {
                before_ms = point.at_ms;
                kept.push((place, point));
            }
        }
        kept.into_iter().rev()
    }
}

impl Point {
    /// The rates of a topic that is not among its busiest.
    fn of_others(&self) -> Rates {
        if self.is_crowded { UNKNOWN } else { Rates::default() }
    }
}

/// The keys beyond the `kept` highest peaks.
fn lowest<K>(peaks: impl Iterator<Item = (K, f32)>, kept: usize) -> std::vec::IntoIter<K> {
    let mut peaks: Vec<(K, f32)> = peaks.collect();
    peaks.sort_by(|a, b| b.1.total_cmp(&a.1));
    Vec::from_iter(peaks.into_iter().skip(kept).map(|(key, _)| key)).into_iter()
}

/// The rates between two times, without the idle topics.
fn rates(before: &Counters, after: &Counters) -> impl Iterator<Item = (TopicId, Rates)> {
    let seconds = (after.monotonic_ms - before.monotonic_ms).max(1) as f32 / 1e3;
    after.topics.iter().filter_map(move |(topic, now)| {
        let then = before.topics.get(topic).copied().unwrap_or_default();
        let per_second = |now: u64, then: u64| now.saturating_sub(then) as f32 / seconds;
        let rates = Rates {
            records_in: per_second(now.records_in, then.records_in),
            bytes_in: per_second(now.bytes_in, then.bytes_in),
            bytes_out: per_second(now.bytes_out, then.bytes_out),
        };
        (weight(&rates) > 0.0).then_some((*topic, rates))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u64) -> TopicId {
        TopicId(u128::from(number).to_be_bytes())
    }

    /// Each topic has taken so many bytes since the start.
    fn counters(monotonic_ms: i64, topics: impl IntoIterator<Item = (u64, u64)>) -> Counters {
        let topics = topics.into_iter().map(|(topic, bytes_in)| (id(topic), Traffic { bytes_in, ..Traffic::default() }));
        Counters { monotonic_ms, topics: topics.collect() }
    }

    fn bytes(trends: &Trends, topic: Option<u64>, now_ms: i64) -> Vec<Option<f32>> {
        trends.traffic(topic.map(id), now_ms).iter().map(|(_, rates)| rates.map(|rates| rates.bytes_in)).collect()
    }

    #[test]
    fn an_idle_topic_has_zeros_and_a_displaced_one_has_gaps() {
        let mut trends = Trends::new(0);
        trends.add_traffic(STEP_MS, counters(STEP_MS, [(0, 100)]));
        assert_eq!([Some(0), Some(1), None].map(|topic| bytes(&trends, topic, STEP_MS)), [[Some(10.0)], [Some(0.0)], [Some(10.0)]]);
        assert_eq!(trends.present(&counters(STEP_MS + 5_000, [(0, 200)]))[0].1.bytes_in, 20.0);
        assert_eq!(trends.present(&counters(STEP_MS + 2_500, [(0, 100)]))[0].1.bytes_in, 8.0, "over the step before too");

        trends.add_traffic(2 * STEP_MS, counters(2 * STEP_MS, (0..1_000).map(|topic| (topic, 1_000 + 10 * topic))));
        assert_eq!(trends.topics.len(), TOPICS_MAX);
        assert_eq!(bytes(&trends, Some(0), 2 * STEP_MS), [None, None]);
        assert_eq!(bytes(&trends, Some(999), 2 * STEP_MS), [Some(0.0), Some(1_099.0)]);
    }

    #[test]
    fn series_are_bounded_and_end_with_their_last_value() {
        let mut trends = Trends::new(0);
        let lag = |group: usize| Lag { group: group.to_string(), topic: "t".into(), partition: None, records: group as u64 };
        for step in 1..=POINTS as i64 + 2 {
            trends.add_traffic(step * STEP_MS, counters(step * STEP_MS, [(0, 100)]));
            trends.add_lags((0..LAGS_MAX).filter(|_| step <= 2).map(|group| lag(group + step as usize)).collect());
            if step == 2 {
                assert_eq!(trends.lags("7", 2 * STEP_MS)["t"], [(STEP_MS, 7.0), (2 * STEP_MS, 7.0)]);
                assert!(trends.lags.len() == LAGS_MAX && trends.lags("1", 2 * STEP_MS).is_empty());
            }
        }
        assert_eq!((trends.points.len(), trends.topics.len(), trends.lags.len()), (POINTS, 0, 0));
        trends.add_traffic(100 * STEP_MS, Counters::default());
        let times: Vec<i64> = trends.traffic(None, 100 * STEP_MS).iter().map(|(at_ms, _)| at_ms / STEP_MS).collect();
        assert_eq!(times, Vec::from_iter(4..=100), "the clock was set back");
    }
}
