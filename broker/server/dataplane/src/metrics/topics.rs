//! Metrics by topic and lags of groups: counted on every shard, aggregated for each request of `/metrics`, and limited in number.
//!
//! They have the names of Kafka's JMX exporter and of `kafka_exporter`, so that existing dashboards and alerts work.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;
use std::sync::Arc;

use coreline_health::lag::lag;
use coreline_wire::TopicId;
use coreline_wire::ids::Offset;
use coreline_wire::message::gaps::Gaps;
use hashbrown::HashMap;

use super::registry::{self, MetricSpec};

/// Traffic of a topic through one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes of batches appended.
    pub bytes_in: u64,
    /// Records in them.
    pub records_in: u64,
    /// Those of them that came with acks=0, and with acks=1.
    pub records_by_acks: [u64; 2],
    /// Batches appended: one per partition of a produce request.
    pub produces: u64,
    /// Bytes of batches in fetch responses.
    pub bytes_out: u64,
    /// Partitions in fetch responses.
    pub fetches: u64,
    /// Batches that were refused.
    pub refused: u64,
}

impl Traffic {
    /// Adds that of another shard.
    pub fn add(&mut self, other: &Traffic) {
        self.bytes_in += other.bytes_in;
        self.records_in += other.records_in;
        self.records_by_acks = [0, 1].map(|acks| self.records_by_acks[acks] + other.records_by_acks[acks]);
        self.produces += other.produces;
        self.bytes_out += other.bytes_out;
        self.fetches += other.fetches;
        self.refused += other.refused;
    }
}

/// One shard's part of a topic's metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicShare {
    /// The topic.
    pub topic: TopicId,
    /// Traffic through this shard, whichever shard owns the partitions.
    pub traffic: Traffic,
    /// Size of the logs that this shard owns, in bytes.
    pub log_bytes: u64,
    /// Log start offset and high watermark of those that this node leads, by partition.
    pub logs: Vec<(i32, Range<Offset>)>,
}

impl TopicShare {
    /// Its logs as they travel between nodes: each high watermark under its partition's number, followed by the log start offset under
    /// the complement of that number. Releases that know only high watermarks pass over negative numbers.
    pub fn to_ends(&self) -> Vec<(i32, Offset)> {
        self.logs.iter().flat_map(|(partition, log)| [(*partition, log.end), (!partition, log.start)]).collect()
    }

    /// The reverse of [`TopicShare::to_ends`]. The logs of a node that sends no start offsets count from offset 0, as it counts itself.
    pub fn of_ends(topic: TopicId, ends: &[(i32, Offset)]) -> TopicShare {
        let mut logs: Vec<(i32, Range<Offset>)> = Vec::new();
        for &(number, offset) in ends {
            match logs.last_mut() {
                Some((partition, log)) if number == !*partition => log.start = offset,
                _ => logs.push((number, Offset::ZERO..offset)),
            }
        }
        TopicShare { topic, logs, ..TopicShare::default() }
    }
}

/// The metrics of a topic, over all shards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicFigures {
    /// Traffic since the process started.
    pub traffic: Traffic,
    /// Size of its logs, in bytes.
    pub log_bytes: u64,
    /// Log start offset and high watermark of the partitions whose leader has reported them.
    logs: HashMap<i32, Range<Offset>>,
    /// By partition, the offsets that takeovers have left out.
    pub gaps: Option<Arc<BTreeMap<i32, Gaps>>>,
}

impl TopicFigures {
    /// Adds the part of one shard.
    pub fn add(&mut self, share: &TopicShare) {
        self.traffic.add(&share.traffic);
        self.log_bytes += share.log_bytes;
        self.logs.extend(share.logs.iter().cloned());
    }

    /// The lag of a group with this offset, which is -1 for none; `None` if the partition's leader has not reported its log.
    pub fn lag(&self, partition: i32, committed: Offset) -> Option<u64> {
        let log = self.logs.get(&partition)?;
        let gaps = self.gaps.as_ref().and_then(|all| all.get(&partition).copied()).unwrap_or_default();
        Some(lag(Some(committed.get()).filter(|offset| *offset >= 0), log.start.get()..log.end.get(), gaps).unsigned_abs())
    }

    /// The order in which topics are kept: by traffic, then by size.
    fn weight(&self) -> (u64, u64) {
        (self.traffic.bytes_in + self.traffic.bytes_out, self.log_bytes)
    }
}

/// Topics by id.
pub type Topics = HashMap<TopicId, TopicFigures>;

/// The `most` largest items, and the number of the others. The order of the result is not defined.
pub fn largest<T, W: Ord>(mut all: Vec<T>, most: usize, weight: impl Fn(&T) -> W) -> (Vec<T>, usize) {
    let left_out = all.len().saturating_sub(most);
    if left_out > 0 {
        if most > 0 {
            all.select_nth_unstable_by(most - 1, |a, b| weight(b).cmp(&weight(a)));
        }
        all.truncate(most);
    }
    (all, left_out)
}

/// The topics to show, sorted by name, and the number of the others. Topics with the most traffic since the start are shown.
pub fn shown<'a>(topics: &'a Topics, names: impl Iterator<Item = (&'a str, TopicId, usize)>, most: usize) -> (Vec<Shown<'a>>, usize) {
    let all: Vec<Shown<'a>> =
        names.filter_map(|(name, id, partitions)| Some(Shown { name, partitions, figures: topics.get(&id)? })).collect();
    let (mut kept, left_out) = largest(all, most, |topic| (topic.figures.weight(), std::cmp::Reverse(topic.name)));
    kept.sort_unstable_by_key(|topic| topic.name);
    (kept, left_out)
}

/// A topic with its name.
#[derive(Clone, Debug)]
pub struct Shown<'a> {
    /// Its name, which never needs escaping in a label.
    pub name: &'a str,
    /// Number of partitions, including unavailable ones.
    pub partitions: usize,
    /// Its metrics.
    pub figures: &'a TopicFigures,
}

/// A value of a topic.
type Figure = fn(&Shown<'_>) -> u64;

/// The metrics by topic, each with its value.
pub const FAMILIES: [(MetricSpec, Figure); 8] = [
    (registry::TOPIC_BYTES_IN, |topic| topic.figures.traffic.bytes_in),
    (registry::TOPIC_BYTES_OUT, |topic| topic.figures.traffic.bytes_out),
    (registry::TOPIC_RECORDS_IN, |topic| topic.figures.traffic.records_in),
    (registry::TOPIC_PRODUCES, |topic| topic.figures.traffic.produces),
    (registry::TOPIC_REFUSED, |topic| topic.figures.traffic.refused),
    (registry::TOPIC_FETCHES, |topic| topic.figures.traffic.fetches),
    (registry::TOPIC_LOG_BYTES, |topic| topic.figures.log_bytes),
    (registry::TOPIC_PARTITIONS, |topic| topic.partitions as u64),
];

/// Appends one of [`FAMILIES`].
pub fn append_family(text: &mut String, (spec, figure): &(MetricSpec, Figure), topics: &[Shown<'_>]) {
    spec.append_head(text);
    for topic in topics {
        let _ = writeln!(text, "{}{{topic=\"{}\"}} {}", spec.name, topic.name, figure(topic));
    }
}

/// The lag of a group in one topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lag {
    /// The group id, escaped for a label.
    pub group: String,
    /// The topic.
    pub topic: String,
    /// One partition, or all of them.
    pub partition: Option<i32>,
    /// Records that the group has yet to read.
    pub records: u64,
}

/// Appends the lags, sorted by group and topic, and the number of those left out.
pub fn append_lags(text: &mut String, lags: &[Lag], left_out: usize) {
    registry::GROUP_LAG.append_head(text);
    for lag in lags {
        let _ = writeln!(text, "{}{{consumergroup=\"{}\",topic=\"{}\"}} {}", registry::GROUP_LAG.name, lag.group, lag.topic, lag.records);
    }
    registry::GROUP_LAGS_LEFT_OUT.append(text, left_out);
}

/// The same for lags by partition.
pub fn append_partition_lags(text: &mut String, lags: &[Lag], left_out: usize) {
    let spec = registry::PARTITION_LAG;
    spec.append_head(text);
    for (Lag { group, topic, records, .. }, partition) in lags.iter().filter_map(|lag| Some((lag, lag.partition?))) {
        let _ = writeln!(text, "{}{{consumergroup=\"{group}\",topic=\"{topic}\",partition=\"{partition}\"}} {records}", spec.name);
    }
    registry::PARTITION_LAGS_LEFT_OUT.append(text, left_out);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share(topic: u8, bytes_in: u64, ends: &[(i32, Offset)]) -> TopicShare {
        let traffic = Traffic { bytes_in, produces: 1, ..Traffic::default() };
        TopicShare { traffic, log_bytes: 10, ..TopicShare::of_ends(TopicId([topic; 16]), ends) }
    }

    #[test]
    fn shares_of_shards_and_nodes_add_up_and_tell_the_lag() {
        let mut figures = TopicFigures::default();
        figures.add(&share(1, 5, &[(2, Offset::new(100))]));
        let trimmed = TopicShare { logs: vec![(0, Offset::new(3)..Offset::new(8))], ..TopicShare::default() };
        figures.add(&share(1, 7, &trimmed.to_ends()));
        assert_eq!((figures.traffic.bytes_in, figures.traffic.produces, figures.log_bytes), (12, 2, 20));
        let lags = [(0, 4), (0, 1), (0, -1), (2, 100), (2, 101), (1, 0), (3, 0), (-1, 0)];
        let lags = lags.map(|(partition, committed)| figures.lag(partition, Offset::new(committed)));
        assert_eq!(lags, [Some(4), Some(5), Some(5), Some(0), Some(0), None, None, None]);
    }

    #[test]
    fn the_topics_with_the_most_traffic_are_shown_and_the_others_are_counted() {
        let mut topics = Topics::new();
        for (id, bytes) in [(1, 5), (2, 50), (3, 0), (4, 500)] {
            topics.entry(TopicId([id; 16])).or_default().add(&share(id, bytes, &[]));
        }
        let names = || [("a", 1), ("z", 2), ("c", 3), ("b", 4), ("gone", 5)].into_iter().map(|(name, id)| (name, TopicId([id; 16]), 1));
        let of = |most| {
            let (kept, left_out) = shown(&topics, names(), most);
            (kept.iter().map(|topic| topic.name).collect::<Vec<_>>(), left_out)
        };
        assert_eq!((of(2), of(10), of(0)), ((vec!["b", "z"], 2), (vec!["a", "b", "c", "z"], 0), (vec![], 4)));
        let mut text = String::new();
        append_family(&mut text, &FAMILIES[0], &shown(&topics, names(), 1).0);
        assert!(text.ends_with("kafka_server_brokertopicmetrics_bytesin_total{topic=\"b\"} 500\n"), "{text}");
    }
}
