//! The heading of a scenario, made from what it runs.

use coreline_wire::record::Compression;

use super::{Acks, Assignment, GroupProtocol, KeyDistribution, Partitioner, Scenario, Shape, Stream, Topic};
use crate::number::number;

/// Existing topics that a heading names.
const NAMES_MAX: usize = 3;

/// Whether a title stays true when this key changes.
pub(super) fn keeps_title(key: &str) -> bool {
    ["title", "description", "duration_s", "drain_s", "window_s", "topic.keep", "backlog.longest_s"].contains(&key)
        || ["warmup_", "generator."].iter().any(|start| key.starts_with(start))
}

fn counted(count: u64, thing: &str) -> String {
    format!("{} {thing}{}", number(count as f64), if count == 1 { "" } else { "s" })
}

fn size(bytes: u64) -> String {
    let exact = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1_000_000_000, "GB"), (1_000_000, "MB"), (1 << 10, "KiB")];
    match exact.iter().find(|(unit, _)| bytes.is_multiple_of(*unit) && (1..1_000).contains(&(bytes / unit))) {
        Some((unit, name)) => format!("{} {name}", bytes / unit),
        None if bytes >= 10_000_000 => format!("{} MB", number(bytes as f64 / 1e6)),
        None => counted(bytes, "byte"),
    }
}

impl Scenario {
    /// One line that says what it runs.
    pub fn heading(&self) -> String {
        if !self.has_named_streams() {
            return self.heading_after(self.stream().records());
        }
        let times = if self.scale == 1.0 { String::new() } else { format!(" ({} times the scenario's)", number(self.scale)) };
        let rate = number(self.mean_rate().unwrap_or_default());
        self.heading_after(format!("{} with {rate} records/s on average{times}", counted(self.streams.len() as u64, "stream")))
    }

    /// The same for a command that tries many rates.
    pub(crate) fn heading_without_rate(&self) -> String {
        match self.has_named_streams() {
            true => self.heading_after(counted(self.streams.len() as u64, "stream")),
            false => self.heading_after(format!("Records of {}", self.stream().values())),
        }
    }

    fn heading_after(&self, records: String) -> String {
        let preload = self.preload.map(|preload| size(preload.bytes));
        let stream = self.stream();
        let mut parts = Vec::new();
        if let Some(tool) = &self.tool {
            let load = match (tool.program.produces(), &preload) {
                (true, _) | (_, None) => counted(tool.records, "record"),
                (_, Some(bytes)) => format!("a backlog of {bytes} in records"),
            };
            parts.push(format!("{}: {load} of {}{}", tool.program.name(), if tool.json { "JSON of " } else { "" }, stream.values()));
            parts.extend(stream.load.rate.map(|rate| format!("{} records/s", number(rate))));
            parts.push(stream.topics());
            parts.extend(tool.config.iter().map(|(name, value)| format!("{name}={value}")).filter(|text| is_harmless(text)));
            return parts.join(", ");
        }
        parts.push(match (self.start_up, &preload) {
            (Some(start_up), _) => format!("{} after {}", counted(start_up.repeats.into(), "start"), signal(start_up.kill)),
            (None, Some(bytes)) if self.is_bulk => format!("Bulk load of {bytes} in records of {}", stream.values()),
            _ => records,
        });
        if self.has_named_streams() {
            let sum = |of: fn(&Topic) -> u32| self.streams.iter().map(|stream| u64::from(of(&stream.topic))).sum();
            parts.push(format!("{} with {}", counted(sum(|topic| topic.count), "topic"), counted(sum(Topic::all_partitions), "partition")));
            parts.extend([counted(self.producer_count(), "producer"), counted(self.consumer_count(), "consumer")]);
        } else {
            stream.add_parts(&mut parts);
        }
        parts.extend(preload.filter(|_| !self.is_bulk).map(|bytes| format!("{bytes} written before")));
        parts.extend(self.backlog.map(|backlog| format!("a backlog of {}", size(backlog.bytes))));
        parts.extend(self.restart.map(|restart| {
            let whom = restart.node.map_or(String::new(), |node| format!(" to node {node}"));
            format!("{}{whom} after {} s", restart.signal(), restart.at_s)
        }));
        parts.extend(self.pauses.map(|pauses| format!("a follower stops for {} ms in every {} ms", pauses.ms, pauses.every_ms)));
        for (count, thing) in [(self.background.connections, "idle connection"), (self.background.partitions, "unused partition")] {
            parts.extend((count > 0).then(|| counted(count.into(), thing)));
        }
        parts.extend(self.neighbour.map(|neighbour| format!("beside {} MB/s to another topic", number(neighbour.mb_per_s()))));
        parts.join(", ")
    }
}

impl Stream {
    /// One line that says what it is.
    pub(crate) fn heading(&self) -> String {
        let mut parts = vec![self.records()];
        self.add_parts(&mut parts);
        parts.join(", ")
    }

    fn records(&self) -> String {
        match (self.load.rate, &self.load.shape) {
            _ if self.producers.count == 0 => "No new records".to_owned(),
            (None, _) => format!("Full speed with records of {}", self.values()),
            (Some(_), Shape::Replay { .. }) => {
                let [mean, highest] = [self.load.mean_rate(), self.load.highest_rate()].map(|rate| number(rate.unwrap_or_default()));
                format!("Replayed rates (mean {mean}, at most {highest} records/s) of {}", self.values())
            }
            (Some(rate), shape) => {
                let change = match shape {
                    Shape::Step { .. } => " in steps",
                    Shape::Sine { .. } => " as a sine",
                    Shape::Burst { .. } => " with bursts",
                    Shape::Constant | Shape::Replay { .. } => "",
                };
                format!("{} records/s of {}{change}", number(rate), self.values())
            }
        }
    }

    fn add_parts(&self, parts: &mut Vec<String>) {
        parts.push(self.topics());
        if self.producers.count > 0 {
            self.producer_parts(parts);
        }
        self.consumer_parts(parts);
    }

    fn values(&self) -> String {
        let mean = size(self.producers.value_bytes.into());
        match self.producers.pool.as_ref().filter(|pool| pool.shortest() < pool.longest()) {
            Some(pool) => format!("{} to {} (mean {mean})", size(pool.shortest() as u64), size(pool.longest() as u64)),
            None => mean,
        }
    }

    fn topics(&self) -> String {
        let topic = &self.topic;
        let partitions = counted(topic.partitions.into(), "partition");
        let names = match &topic.existing[..] {
            [] => {
                let replicas =
                    if topic.replication > 0 { format!(" with {}", counted(topic.replication as u64, "replica")) } else { String::new() };
                let topics = if topic.count > 1 { format!("{} of ", counted(topic.count.into(), "topic")) } else { String::new() };
                return format!("{topics}{partitions}{replicas}");
            }
            [name] => format!("the topic {name}"),
            names if names.len() <= NAMES_MAX => format!("the topics {}", names.join(" and ")),
            names => counted(names.len() as u64, "existing topic"),
        };
        let all: u32 = topic.counts.iter().sum();
        if all == 0 { names } else { format!("{names} with {}", counted(all.into(), "partition")) }
    }

    fn producer_parts(&self, parts: &mut Vec<String>) {
        let p = &self.producers;
        parts.push(counted(p.count.into(), "producer"));
        parts.push(if p.acks == Acks::All { "acks=all".to_owned() } else { format!("acks={}", p.acks.code()) });
        parts.push(match (&p.batches, self.load.rate) {
            (Some(batches), _) if batches.most_records() == 1 => "single records".to_owned(),
            (Some(batches), _) => format!("batches of {} records", number(batches.mean_records())),
            (None, Some(_)) => format!("linger {} ms", p.linger_ms),
            // Without a rate every batch is full at once.
            (None, None) => format!("batches of {}", size(p.batch_bytes.into())),
        });
        parts.extend((p.compression != Compression::None).then(|| p.compression.name().to_owned()));
        if p.partitioner == Partitioner::Keyed || p.batches.is_some() && p.key_bytes > 0 {
            let skew = if matches!(p.key_distribution, KeyDistribution::Zipf { .. }) { "skewed key" } else { "key" };
            parts.push(counted(p.keys.into(), skew));
        }
        parts.extend(p.transactions.map(|transactions| match transactions.records {
            u64::MAX => format!("transactions of {} ms", transactions.longest_ms),
            records => format!("transactions of up to {}", counted(records, "record")),
        }));
    }

    fn consumer_parts(&self, parts: &mut Vec<String>) {
        for set in &self.consumers {
            let sets = u64::from(set.copies) * if set.per_topic { u64::from(self.topic.count) } else { 1 };
            let members = counted(set.members.into(), "consumer");
            let mut text = match set.assignment {
                Assignment::Manual => counted(sets * u64::from(set.members), "consumer"),
                Assignment::Group => format!("{} of {members}", counted(sets, "group")),
                Assignment::Share => format!("{} of {members}", counted(sets, "share group")),
            };
            let traits = [
                (set.protocol == GroupProtocol::Consumer, "new protocol"),
                (set.read_committed, "read_committed"),
                (set.churn_ms > 0, "with churn"),
                (set.start_at_s > 0, "starting late"),
            ];
            let traits: Vec<&str> = traits.iter().filter(|(has, _)| *has).map(|(_, name)| *name).collect();
            if !traits.is_empty() {
                text.push_str(&format!(" ({})", traits.join(", ")));
            }
            parts.push(text);
        }
    }
}

fn signal(kill: bool) -> &'static str {
    if kill { "SIGKILL" } else { "SIGTERM" }
}

/// Settings of TLS and SASL may hold secrets.
fn is_harmless(setting: &str) -> bool {
    !coreline_client::access::Protection::takes(setting)
}
