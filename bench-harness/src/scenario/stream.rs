//! `Stream`: one kind of traffic, with its own topics, producers, rate and consumers. A scenario without `[streams.NAME]` has one.

use std::collections::BTreeMap;

use super::{Consumers, Load, Producers, Scenario, Shape, Topic};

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
                *rates = rates.iter().map(|rate| rate * factor).collect();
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

    /// The keys in force, as if this stream were the only one.
    pub(crate) fn settings_of(&self, stream: &Stream) -> BTreeMap<String, String> {
        let prefix = stream.prefix();
        let common = self.settings.iter().filter(|(key, _)| !key.starts_with("streams.")).map(|(key, value)| (key.as_str(), value));
        let own = self.settings.iter().filter_map(|(key, value)| Some((key.strip_prefix(&prefix)?, value)));
        common.chain(own).map(|(key, value)| (key.to_owned(), value.clone())).collect()
    }
}
