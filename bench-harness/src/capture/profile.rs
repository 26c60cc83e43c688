//! `Profile`: the traffic of one topic, and `Traffic`: that of the cluster. Pure.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::excerpt::Excerpt;
use super::keys::KeySample;
use super::notes::Notes;
use super::sampler::Sampler;
use super::tally::Sums;
use super::timeline::{Span, Timeline};

const NEVER: &str = "9223372036854775807";
/// Coreline's own, which Kafka would refuse.
pub(super) const DURABILITY: &str = "durability.class";
/// The settings of a topic that change what its load costs, with Kafka's defaults.
pub(super) const SETTINGS: [(&str, &str); 15] = [
    ("cleanup.policy", "delete"),
    ("compression.type", "producer"),
    (DURABILITY, ""),
    ("flush.messages", NEVER),
    ("flush.ms", NEVER),
    ("max.compaction.lag.ms", NEVER),
    ("max.message.bytes", "1048588"),
    ("message.timestamp.type", "CreateTime"),
    ("min.cleanable.dirty.ratio", "0.5"),
    ("min.compaction.lag.ms", "0"),
    ("min.insync.replicas", "1"),
    ("retention.bytes", "-1"),
    ("retention.ms", "604800000"),
    ("segment.bytes", "1073741824"),
    ("segment.ms", "604800000"),
];

/// Those of [`SETTINGS`] that somebody has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Settings(pub(super) BTreeMap<&'static str, String>);

impl Settings {
    /// Each row is a name, a value, and whether that is the server's default.
    pub(super) fn of<'a>(rows: impl Iterator<Item = (&'a str, &'a str, bool)>) -> Settings {
        let changed = rows.filter_map(|(name, value, is_default)| {
            let (name, usual) = SETTINGS.iter().find(|(known, _)| *known == name)?;
            // These are part of the promise, and their defaults differ between servers.
            let is_promise = ["min.insync.replicas", DURABILITY].contains(name);
            (value != *usual && (is_promise || !is_default)).then(|| (*name, value.to_owned()))
        });
        Settings(changed.collect())
    }

    pub(super) fn number(&self, name: &str) -> i64 {
        let usual = || SETTINGS.iter().find(|(known, _)| *known == name).map(|(_, usual)| *usual);
        self.0.get(name).map(String::as_str).or_else(usual).and_then(|value| value.parse().ok()).unwrap_or(-1)
    }

    pub(super) fn has_policy(&self, policy: &str) -> bool {
        self.0.get("cleanup.policy").map_or("delete", String::as_str).contains(policy)
    }

    /// How long records stay at least, if only their age removes them.
    pub(super) fn retention_ms(&self) -> Option<i64> {
        Some(self.number("retention.ms")).filter(|ms| *ms >= 0 && self.has_policy("delete"))
    }
}

/// What was captured.
#[derive(Debug)]
pub(crate) struct Traffic {
    /// The end of the captured time.
    pub(super) end_ms: i64,
    /// `None` if no topic has traffic.
    pub(super) excerpt: Option<Excerpt>,
    /// The topics with traffic, the one with the most bytes first.
    pub(super) profiles: Vec<Profile>,
    /// The topics without, each with its partitions.
    pub(super) idle: Vec<(String, usize)>,
    pub(crate) notes: Notes,
    pub(crate) fetched_bytes: u64,
    pub(crate) lookups: u64,
    /// What the brokers have read for both.
    pub(crate) spent_bytes: u64,
}

#[derive(Debug)]
pub(super) struct Profile {
    pub(super) name: String,
    pub(super) replicas: usize,
    /// `None` if they may not be read.
    pub(super) settings: Option<Settings>,
    /// The share of the records of each partition, the hottest first.
    pub(super) shares: Vec<f64>,
    /// The skew is more than chance.
    pub(super) is_skewed: bool,
    pub(super) timeline: Timeline,
    /// Its offsets in the fine ticks of the excerpt, if those were looked up.
    pub(super) detail: Option<Vec<Span>>,
    /// Its records with acks=0, with acks=1 and with acks=all, as far as the brokers tell.
    pub(super) acks: [u64; 3],
    /// Records per second: the mean, and in the busiest step.
    pub(super) rate: f64,
    pub(super) peak: f64,
    /// That of another topic, if its own could not be taken.
    pub(super) sample: Rc<Sample>,
    pub(super) readers: Vec<Reader>,
}

/// What the records of a topic are like.
#[derive(Debug)]
pub(super) struct Sample {
    pub(super) sums: Sums,
    pub(super) keys: KeySample,
    /// The share of the partitions with records from which the keys come.
    pub(super) seen_share: f64,
    pub(super) producer_ids: Vec<i64>,
    pub(super) producers_at_once: usize,
    pub(super) batches_at_once: Option<f64>,
    pub(super) markers_at_once: Option<f64>,
}

/// A group that reads a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Reader {
    pub(super) group: Rc<str>,
    pub(super) kind: GroupKind,
    /// Those that have partitions of the topic; `None` if only its commits show that it reads.
    pub(super) members: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GroupKind {
    Classic,
    Consumer,
    Share,
}

impl Sample {
    /// `None` if it has seen no record.
    pub(super) fn of(sampler: Sampler, active_partitions: usize) -> Option<Sample> {
        let Sampler { tally, section, .. } = sampler;
        let seen = tally.is_seen.iter().filter(|is_seen| **is_seen).count();
        (tally.sums.records > 0.0).then(|| Sample {
            seen_share: (seen as f64 / active_partitions as f64).min(1.0),
            producer_ids: tally.producers.keys().copied().collect(),
            producers_at_once: tally.producers_at_once(),
            batches_at_once: section.batches_at_once().filter(|_| !tally.is_of_librdkafka()),
            markers_at_once: section.markers_at_once(),
            sums: tally.sums,
            keys: tally.keys,
        })
    }

    /// The share of the offsets that are records and not markers.
    pub(super) fn record_share(&self) -> f64 {
        self.sums.records / self.sums.offsets()
    }
}

/// The index of the `acks` that most of these records have, if there are any.
pub(super) fn usual_acks(records: [u64; 3]) -> Option<usize> {
    (0..3).filter(|acks| records[*acks] > 0).max_by_key(|acks| records[*acks])
}

impl Profile {
    pub(super) fn bytes_per_s(&self) -> f64 {
        // A record costs something even if it is empty.
        self.rate * (self.sample.sums.record_bytes() + 20.0)
    }
}

/// The shares of these counts, the largest first, and whether so many batches would hardly differ so much by chance.
pub(super) fn skew(counts: &[i64], batch_records: f64) -> (Vec<f64>, bool) {
    let all = counts.iter().map(|count| *count as f64).sum::<f64>().max(1.0);
    let mut shares: Vec<f64> = counts.iter().map(|count| *count as f64 / all).collect();
    shares.sort_by(|a, b| b.total_cmp(a));
    let even = 1.0 / counts.len() as f64;
    let chance = 2.0 * (even * (1.0 - even) * batch_records / all).sqrt() + batch_records / all;
    let is_skewed = shares.first().is_some_and(|hottest| hottest - even > chance.max(0.03 * even));
    (shares, is_skewed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_records_show_no_skew() {
        assert_eq!(skew(&[100, 700, 200], 1.0), (vec![0.7, 0.2, 0.1], true));
        assert!(!skew(&[0, 1, 0], 1.0).1 && !skew(&[0, 500, 0], 500.0).1 && !skew(&[99_000, 101_000], 1.0).1);
    }

    #[test]
    fn only_changed_settings_and_the_promise_are_kept() {
        let rows =
            [("segment.bytes", "5", true), ("retention.ms", "604800000", false), ("min.insync.replicas", "2", true), ("x", "y", false)];
        let settings = Settings::of(rows.into_iter().chain([("cleanup.policy", "compact", false)]));
        assert_eq!(settings.0.keys().copied().collect::<Vec<_>>(), ["cleanup.policy", "min.insync.replicas"]);
        assert_eq!((settings.retention_ms(), Settings::default().retention_ms()), (None, Some(604_800_000)));
    }
}
