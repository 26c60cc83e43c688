//! The keys of existing topics, transactions and a backlog, and the limits that concern a scenario as a whole.

use super::reader::Reader;
use super::{Assignment, Backlog, Scenario, Stream, Transactions};
use crate::number::number;

/// Most strands (producer and partition) times their readers, which limits the memory of the delivery check.
const STRANDS_MAX: u64 = 8 << 20;
/// Most partitions of all topics, and so most topics. The offsets of so many topics are the most that fit one answer of 64 MiB, which is
/// the largest that the set-up reads.
pub(super) const PARTITIONS_MAX: u64 = 1_000_000;
/// Most names in `topic.existing`.
const TOPICS_MAX: usize = 10_000;
/// Most consumers of one set: with more, some would have no strand to read. What one host can connect is checked by its run.
const MEMBERS_MAX: u64 = STRANDS_MAX;
const WEEK_S: i64 = 604_800;
/// What a record takes in a log beside its key and value, in a batch of its own.
const RECORD_OVERHEAD_BYTES: u32 = 80;

impl Scenario {
    /// The most that a run writes to a node, without compression and retention; `None` if only the server's speed limits it.
    pub(crate) fn bytes_max(&self) -> Option<u64> {
        let seconds = f64::from(self.warmup_s.max(self.warmup_max_s) + self.backlog.map_or(0, |it| it.longest_s).max(self.duration_s));
        let of_stream = |Stream { load, producers, .. }: &Stream| {
            let records = match &self.tool {
                Some(tool) if tool.program.produces() => tool.records as f64,
                _ if self.is_counted() || producers.count == 0 => 0.0,
                _ => seconds * load.highest_rate()?,
            };
            Some(records * f64::from(producers.value_bytes + producers.key_bytes + RECORD_OVERHEAD_BYTES))
        };
        let beside = self.neighbour.map_or(0.0, |it| seconds * it.rate * f64::from(it.value_bytes + RECORD_OVERHEAD_BYTES));
        let timed = self.streams.iter().map(of_stream).sum::<Option<f64>>()? + beside;
        Some((timed as u64).saturating_add(self.preload.map_or(0, |preload| preload.bytes)))
    }
}

pub(super) fn existing(r: &mut Reader) -> Result<Vec<String>, String> {
    const KEY: &str = "topic.existing";
    let names = r.names(KEY, "topics to write to and read instead of new ones; they are never deleted or altered")?;
    if names.is_empty() {
        return Ok(names);
    }
    if names.len() > TOPICS_MAX {
        return Err(r.complain(KEY, format!("{} topics are more than {TOPICS_MAX}", names.len())));
    }
    for (i, name) in names.iter().enumerate() {
        if name.len() > 249 || !name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)) {
            return Err(r.complain(KEY, format!("`{name}` is not the name of a topic; write them as in [\"orders\", \"payments\"]")));
        }
        if name.starts_with("__") {
            return Err(r.complain(KEY, format!("{name} is an internal topic, and the run would write to it")));
        }
        if names[..i].contains(name) {
            return Err(r.complain(KEY, format!("{name} is named twice")));
        }
    }
    r.settle("topic.count", names.len());
    Ok(names)
}

/// Whether a key only concerns topics that the run creates.
pub(super) fn is_for_new_topics(key: &str) -> bool {
    ["topic.count", "topic.partitions", "topic.replication"].contains(&key) || key.starts_with("topic.config.")
}

pub(super) fn transactions(r: &mut Reader) -> Result<Option<Transactions>, String> {
    let records = r.int("producers.transaction_records", 0, 0..=1 << 40, "a producer commits after so many records; 0: not by number")?;
    let after_ms =
        r.int("producers.transaction_ms", 0, 0..=450_000, "it commits so long after the first record; both 0: no transactions")?;
    let timeout_ms = r.int("producers.transaction_timeout_ms", 60_000, 1_000..=3_600_000, "`transaction.timeout.ms`")?;
    let abort_every = r.int("producers.transaction_abort_every", 0, 0..=1 << 40, "one of so many transactions is aborted; 0: none")?;
    if records == 0 && after_ms == 0 {
        let why = "needs producers.transaction_records or producers.transaction_ms";
        return if abort_every == 0 { Ok(None) } else { Err(r.complain("producers.transaction_abort_every", why)) };
    }
    if abort_every == 1 {
        return Err(r.complain("producers.transaction_abort_every", "must be at least 2, or no record would be delivered"));
    }
    if after_ms * 2 > timeout_ms {
        return Err(r.complain("producers.transaction_ms", format!("must not exceed half of transaction_timeout_ms ({timeout_ms})")));
    }
    Ok(Some(Transactions {
        records: if records == 0 { u64::MAX } else { records as u64 },
        // At a low rate the coordinator would otherwise abort a transaction before it is full.
        longest_ms: if after_ms == 0 { timeout_ms / 2 } else { after_ms } as u32,
        timeout_ms: timeout_ms as u32,
        abort_every: abort_every as u64,
    }))
}

pub(super) fn backlog(r: &mut Reader, duration_s: u32) -> Result<Option<Backlog>, String> {
    let meaning = "the consumers pause from the start of the measured phase until so many bytes are written; 0: they do not";
    let bytes = r.int("backlog.bytes", 0, 0..=1 << 50, meaning)? as u64;
    let drain_share = r.float("backlog.drain_share", 1.0, 0.0..=1.0, "the measured phase goes on until they have read this share of it")?;
    let longest_s = r.u32("backlog.longest_s", 86_400, 1..=WEEK_S, "but at most so many seconds in all (`--duration` sets it too)")?;
    Ok((bytes > 0).then_some(Backlog { bytes, drain_share, longest_s: longest_s.max(duration_s) }))
}

/// Refuses keys that do not go together in a scenario without named streams, and one that is too large.
pub(super) fn check(r: &Reader, s: &Scenario) -> Result<(), String> {
    let stream = s.stream();
    if !stream.topic.existing.is_empty() {
        if let Some(key) = r.given().find(|key| is_for_new_topics(key)) {
            return Err(r.complain(key, "is for new topics; those of topic.existing are used as they are"));
        }
        if s.start_up.is_some() {
            return Err(r.complain("topic.existing", "does not go with start_up, which begins with an empty server"));
        }
    }
    if s.neighbour.is_some() && s.start_up.is_some() {
        return Err(r.complain("neighbour.rate", "does not go with start_up, which measures starts instead of load"));
    }
    if let Some(transactions) = stream.producers.transactions.filter(|_| s.start_up.is_some()) {
        return Err(r.complain(key_of(transactions), WITHOUT_TRANSACTIONS));
    }
    if let Some(backlog) = s.backlog {
        check_backlog(s, backlog).map_err(|why| r.complain("backlog.bytes", why))?;
    }
    check_stream(r, stream)
}

const WITHOUT_TRANSACTIONS: &str = "transactions go neither with a share group nor with start_up";

fn key_of(transactions: Transactions) -> &'static str {
    if transactions.records == u64::MAX { "producers.transaction_ms" } else { "producers.transaction_records" }
}

fn has_share_group(stream: &Stream) -> bool {
    stream.consumers.iter().any(|set| set.assignment == Assignment::Share)
}

/// The same for the keys of one stream.
pub(super) fn check_stream(r: &Reader, s: &Stream) -> Result<(), String> {
    if let Some(transactions) = s.producers.transactions {
        if !s.producers.idempotent || !s.producers.retries {
            return Err(r.complain(key_of(transactions), "transactions need idempotent producers with acks=all and retries"));
        }
        if has_share_group(s) {
            return Err(r.complain(key_of(transactions), WITHOUT_TRANSACTIONS));
        }
    }
    if let Some(set) = s.consumers.iter().find(|set| set.per_topic && u64::from(set.members) * u64::from(s.topic.count) > MEMBERS_MAX) {
        return Err(r.complain(&format!("consumers.{}.members", set.name), format!("topics x members must not exceed {MEMBERS_MAX}")));
    }
    check_strands(std::slice::from_ref(s)).map_err(|why| r.complain("producers.count", why))
}

fn check_backlog(s: &Scenario, backlog: Backlog) -> Result<(), String> {
    let Stream { producers: p, consumers, load, .. } = s.stream();
    if p.count == 0 || consumers.is_empty() {
        return Err("a backlog needs producers and consumers".to_owned());
    }
    // These would spoil the count of the records that wait.
    let aborts = p.transactions.is_some_and(|transactions| transactions.abort_every > 0);
    let starts_late = consumers.iter().any(|set| set.start_at_s > 0);
    if has_share_group(s.stream()) || aborts || s.preload.is_some() || s.start_up.is_some() || starts_late {
        return Err("a backlog does not go with share groups, aborted transactions, preload, start_up or start_at_s".to_owned());
    }
    let Some(rate) = load.rate.filter(|_| load.shape == super::Shape::Constant) else { return Ok(()) };
    let build_s = backlog.bytes as f64 / (rate * f64::from(p.value_bytes + p.key_bytes));
    if build_s >= f64::from(backlog.longest_s) {
        return Err(format!(
            "writing this backlog takes {} s at {} records/s, but the run may last only {} s; choose a smaller one, such as --set \
             backlog.bytes=10MB, or a longer --duration",
            number(build_s),
            number(rate),
            backlog.longest_s
        ));
    }
    Ok(())
}

pub(super) fn check_strands(streams: &[Stream]) -> Result<(), String> {
    let of_stream = |s: &Stream| {
        let copies: u64 = s.consumers.iter().map(|set| u64::from(set.copies) * u64::from(set.threads)).sum();
        (u64::from(s.producers.count) * u64::from(s.partitions_per_producer())).saturating_mul(copies.max(1))
    };
    let strands = streams.iter().map(of_stream).fold(0, u64::saturating_add);
    if strands > STRANDS_MAX {
        return Err(format!("producers x partitions x copies of consumers is {strands}, the limit is {STRANDS_MAX}"));
    }
    Ok(())
}

impl Scenario {
    /// The same with so many partitions in its new topic.
    pub(crate) fn spread_over(&self, partitions: u32) -> Scenario {
        let mut scenario = self.clone();
        scenario.stream_mut().topic.partitions = partitions;
        scenario.settings.insert("topic.partitions".to_owned(), partitions.to_string());
        let is_made = self.title == self.heading() || self.title.contains(" partition");
        if partitions != self.stream().topic.partitions && is_made && !self.overrides.contains_key("title") {
            scenario.title = scenario.heading();
        }
        scenario
    }

    /// The same once the partitions of its existing topics are known.
    pub(crate) fn with_partitions(&self, counts: Vec<u32>) -> Result<Scenario, String> {
        let largest = counts.iter().copied().max().unwrap_or(1);
        if u64::from(largest) * counts.len() as u64 > PARTITIONS_MAX {
            return Err(format!("topic.existing: topics x partitions of the largest must not exceed {PARTITIONS_MAX}"));
        }
        let mut scenario = self.clone();
        scenario.stream_mut().topic.partitions = largest;
        scenario.stream_mut().topic.counts = counts;
        scenario.settings.insert("topic.partitions".to_owned(), largest.to_string());
        check_strands(&scenario.streams).map_err(|why| format!("topic.existing: {why}"))?;
        if self.title == self.heading() {
            scenario.title = scenario.heading();
        }
        Ok(scenario)
    }
}
