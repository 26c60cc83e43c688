//! `Stream`: one kind of traffic, with its own topics, producers, rate and consumers. A scenario without `[streams.NAME]` has one.

use std::collections::BTreeMap;

use super::{Consumers, Load, Producers, Scenario, Shape, Topic};
use crate::number::number;
use crate::result::validity::NOTE_ON_LOAD;

/// Topics, and the clients that write to and read them.
#[derive(Clone, Debug, PartialEq)]
pub struct Stream {
    /// From `[streams.NAME]`; empty for the only stream of a scenario without such tables.
    pub name: String,
    /// Topics created for the run.
    pub topic: Topic,
    /// When records are due.
    pub load: Load,
    /// The producers.
    pub producers: Producers,
    /// The consumers, by name.
    pub consumers: Vec<Consumers>,
}

impl Stream {
    /// The partitions that each producer writes to.
    pub(crate) fn partitions_per_producer(&self) -> u32 {
        if self.producers.per_topic { self.topic.partitions } else { self.topic.all_partitions() }
    }

    /// The consumers of all sets.
    pub(crate) fn consumer_count(&self) -> u64 {
        let groups = |set: &Consumers| u64::from(set.copies) * if set.per_topic { u64::from(self.topic.count) } else { 1 };
        self.consumers.iter().map(|set| groups(set) * u64::from(set.members)).sum()
    }

    /// What its keys begin with in a scenario.
    pub(crate) fn prefix(&self) -> String {
        if self.name.is_empty() { String::new() } else { format!("streams.{}.", self.name) }
    }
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

    /// The same at the busiest moment.
    pub(crate) fn highest_rate(&self) -> Option<f64> {
        let highest = |values: &[f64]| values.iter().copied().fold(0.0, f64::max);
        self.rate.map(|rate| match &self.shape {
            Shape::Constant => rate,
            Shape::Sine { amplitude, .. } => rate * (1.0 + amplitude),
            Shape::Step { factors, .. } => rate * highest(factors),
            Shape::Burst { factor, .. } => rate * factor.max(1.0),
            Shape::Replay { rates, .. } => highest(rates),
        })
    }
}

impl Scenario {
    /// Its first stream. Preloads, backlogs, stock clients, existing topics and load hosts go only with a scenario that has no other.
    pub fn stream(&self) -> &Stream {
        &self.streams[0]
    }

    /// The same to change it.
    pub fn stream_mut(&mut self) -> &mut Stream {
        &mut self.streams[0]
    }

    /// Whether it has tables `[streams.NAME]`.
    pub fn has_named_streams(&self) -> bool {
        !self.stream().name.is_empty()
    }

    /// The producers of all streams.
    pub(crate) fn producer_count(&self) -> u64 {
        self.streams.iter().map(|stream| u64::from(stream.producers.count)).sum()
    }

    /// The consumers of all streams.
    pub(crate) fn consumer_count(&self) -> u64 {
        self.streams.iter().map(Stream::consumer_count).sum()
    }

    /// Records per second of all streams in the long run; `None` for a closed loop.
    pub(crate) fn mean_rate(&self) -> Option<f64> {
        self.streams.iter().map(|stream| stream.load.mean_rate()).sum()
    }

    /// Multiplies every rate. Bursts keep their times, and batches their sizes.
    pub(crate) fn scale_by(&mut self, factor: f64) {
        self.scale *= factor;
        self.settings.insert("scale".to_owned(), self.scale.to_string());
        for stream in &mut self.streams {
            let prefix = stream.prefix();
            let Some(rate) = &mut stream.load.rate else { continue };
            *rate *= factor;
            self.settings.insert(format!("{prefix}load.rate"), rate.to_string());
            if let Shape::Replay { rates, .. } = &mut stream.load.shape {
                rates.iter_mut().for_each(|rate| *rate *= factor);
                self.settings.insert(format!("{prefix}load.rates"), format!("{rates:?}"));
            }
        }
        self.settle_sums();
    }

    /// The figures of a whole run go by these keys, whatever its streams are.
    pub(super) fn settle_sums(&mut self) {
        if let Some(rate) = self.mean_rate().filter(|_| self.has_named_streams()) {
            self.settings.insert("load.rate".to_owned(), rate.to_string());
            self.settings.insert("producers.count".to_owned(), self.producer_count().to_string());
        }
    }

    /// Says that the measured phase is too short for a stream's list of rates, if it may miss the busiest.
    pub(crate) fn note_on_rates(&self, stream: &Stream) -> Option<String> {
        let Shape::Replay { rates, each_s } = &stream.load.shape else { return None };
        let entries = (f64::from(self.warmup_s) / each_s) as usize..(f64::from(self.warmup_s + self.duration_s) / each_s).ceil() as usize;
        let reached = entries.take(rates.len()).map(|entry| rates[entry % rates.len()]).fold(0.0, f64::max);
        let highest = stream.load.highest_rate().filter(|highest| *highest > reached)?;
        let [reached, highest, seconds] = [reached, highest, (rates.len() as f64 * each_s).ceil()].map(number);
        Some(format!("{NOTE_ON_LOAD}the measured seconds reach {reached} of its {highest} records/s; all rates take {seconds} s"))
    }

    /// The keys in force, as if this stream were the only one.
    pub(crate) fn settings_of(&self, stream: &Stream) -> BTreeMap<String, String> {
        let prefix = stream.prefix();
        let common = self.settings.iter().filter(|(key, _)| !key.starts_with("streams.")).map(|(key, value)| (key.as_str(), value));
        let own = self.settings.iter().filter_map(|(key, value)| Some((key.strip_prefix(&prefix)?, value)));
        common.chain(own).map(|(key, value)| (key.to_owned(), value.clone())).collect()
    }
}
