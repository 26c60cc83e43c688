//! Writes the captured traffic as the text of a scenario, with comments on what is measured, given or assumed. Pure.

use std::collections::{BTreeMap, BTreeSet};

use coreline_text::dates::show_time;
use coreline_text::figures::{count, show_bytes};
use coreline_text::visible::{harmless, harmless_json};
use coreline_wire::record::Compression;

use super::Request;
use super::excerpt::{Excerpt, Replay};
use super::merge::{Stream, merge};
use super::mix::{self, rounded};
use super::notes::names;
use super::profile::{DURABILITY, GroupKind, Profile, Settings, Traffic, usual_acks};
use super::tally::Sums;
use crate::scenario::VALUE_BYTES_MIN;

/// The scenario; `None` if no topic has traffic.
pub(crate) fn write(traffic: &Traffic, request: &Request) -> Option<String> {
    let excerpt = traffic.excerpt?;
    let streams = merge(&traffic.profiles, request.streams_max);
    let strands_max = STRANDS_MAX / streams.len();
    let tables: Vec<Table<'_>> = streams.iter().map(|stream| Table::new(stream, excerpt, request, strands_max)).collect();
    let mut out = Lines::default();
    head(&mut out, traffic, excerpt, request, &tables);
    let mut taken = BTreeSet::new();
    for (number, table) in tables.iter().enumerate() {
        let name = if request.is_anonymous { format!("stream-{}", number + 1) } else { table.name() };
        out.line(format!("\n[streams.{}]", key(&unique(&name, &mut taken))));
        table.write(&mut out);
    }
    Some(out.0)
}

fn head(out: &mut Lines, traffic: &Traffic, excerpt: Excerpt, request: &Request, tables: &[Table<'_>]) {
    let (topics, seconds) = (count(traffic.profiles.len(), "topic"), excerpt.period.seconds());
    let read = show_bytes(traffic.fetched_bytes as i64);
    out.comment(&format!(
        "The traffic of {topics} in the {} s before {}, from a sample of {read}.",
        request.last_s,
        show_time(traffic.end_ms)
    ));
    if excerpt.seconds < seconds {
        out.comment(&format!(
            "The rates are those of its busiest {} s, from {} (--duration).",
            excerpt.seconds,
            show_time(excerpt.start_ms())
        ));
    } else if seconds < request.last_s {
        out.comment(&format!("Records were seen to come during {seconds} s of that time, and the rates are those of these seconds."));
    }
    out.comment("Topics and groups that the user may not describe, and consumers without a group, cannot be seen.");
    traffic.notes.lines(request.is_anonymous).for_each(|line| out.comment(&line));
    out.line(format!("title = \"Captured traffic of {topics}\""));
    out.line(format!("duration_s = {}\nwarmup_s = 5", excerpt.seconds.min(DURATION_S_MAX)));
    let load: f64 = tables.iter().map(|table| table.peak_batches() / BATCHES_PER_THREAD + table.peak_bytes() / BYTES_PER_THREAD).sum();
    if load > 1.0 {
        out.line(format!("generator.threads = {}", load.ceil().min(16.0)));
    }
    if !traffic.idle.is_empty() {
        let partitions: usize = traffic.idle.iter().map(|(_, partitions)| partitions).sum();
        let named = if request.is_anonymous { String::new() } else { format!(": {}", names(traffic.idle.iter().map(|idle| &*idle.0), 20)) };
        let idle = format!("{} with {}", count(traffic.idle.len(), "topic"), count(partitions, "partition"));
        out.comment(&format!("No record is dated in that time in {idle}{named}."));
        out.line(format!("background.partitions = {}", partitions.min(IDLE_PARTITIONS_MAX)));
    }
}

/// One stream.
struct Table<'a> {
    stream: &'a Stream<'a>,
    /// The topic that stands for all.
    first: &'a Profile,
    request: &'a Request,
    /// Of one second.
    sums: Sums,
    replay: Replay,
    /// Records per second in the busiest step of the whole captured time.
    highest_rate: f64,
    /// Of each topic.
    partitions: usize,
    strands_max: usize,
}

/// Groups that are alike.
struct Set {
    name: String,
    kind: GroupKind,
    copies: usize,
    members: usize,
    is_assumed: bool,
}

impl<'a> Table<'a> {
    fn new(stream: &'a Stream<'a>, excerpt: Excerpt, request: &'a Request, strands_max: usize) -> Table<'a> {
        let mut sums = Sums::default();
        stream.topics.iter().for_each(|topic| sums.absorb(&topic.sample.sums, topic.rate.max(1e-6) / topic.sample.sums.records));
        let highest_rate = excerpt.period.rates(stream.topics.iter().map(|topic| (&topic.timeline, topic.sample.record_share()))).peak;
        let replay = excerpt.replay(&stream.topics);
        let partitions = stream.topics.iter().map(|topic| topic.shares.len()).sum::<usize>() as f64 / stream.topics.len() as f64;
        Table { stream, first: stream.topics[0], request, sums, replay, highest_rate, partitions: partitions.round() as usize, strands_max }
    }

    /// Of its only topic, or what the names of its topics begin with.
    fn name(&self) -> String {
        let first = &self.first.name;
        let shared = |topic: &&Profile| first.bytes().zip(topic.name.bytes()).take_while(|(a, b)| a == b).count();
        let start = first.get(..self.stream.topics.iter().map(shared).min().unwrap_or(0)).unwrap_or_default();
        // Only whole words count.
        let start = start.rfind(['-', '_', '.']).map_or(start.trim_end_matches(char::is_numeric), |end| &start[..end]);
        match self.stream.topics.len() {
            1 => label(first, "._-"),
            _ if start.len() >= 3 => label(start, "._-"),
            _ => label(first, "._-") + "-and-others",
        }
    }

    fn peak_batches(&self) -> f64 {
        self.replay.rates.peak / self.sums.batch_records.mean()
    }

    /// The records that a producer sends together.
    fn round_records(&self) -> f64 {
        self.sums.batch_records.mean() * self.first.sample.batches_at_once.unwrap_or(1.0)
    }

    /// Whether a producer had so many batches waiting in a burst that they would have grown if its client let them.
    fn has_full_batches(&self) -> bool {
        let strands = self.first.sample.producers_at_once.max(1) * self.stream.topics.len() * self.partitions;
        let most = self.replay.most_at_once().filter(|_| self.replay.bursts(self.sums.batch_records.mean()).is_some());
        most.is_some_and(|records| records / self.sums.batch_records.mean() / strands as f64 > BATCHES_WAITING)
    }

    fn peak_bytes(&self) -> f64 {
        self.replay.rates.peak * self.sums.record_bytes()
    }

    fn write(&self, out: &mut Lines) {
        let topics = &self.stream.topics;
        if topics.len() > 1 || !self.request.is_anonymous && self.name() != self.first.name {
            let how = if self.stream.is_mixed { ", merged although they differ (--streams)" } else { "" };
            let named =
                if self.request.is_anonymous { String::new() } else { format!(": {}", names(topics.iter().map(|own| &*own.name), 8)) };
            out.comment(&format!("{}{how}{named}.", count(topics.len(), "topic")));
        }
        let (sums, step_s) = (&self.sums, self.replay.rates.each_s);
        let step = if step_s == 1 { "second".to_owned() } else { format!("{step_s} s") };
        let hottest = topics.iter().map(|topic| topic.shares[0] * topic.rate.max(1e-6)).sum::<f64>() / sums.records;
        out.comment(&format!(
            "Measured: {} records/s, and {} in the busiest {step}.",
            rounded(self.replay.rates.mean),
            rounded(self.replay.rates.peak)
        ));
        if self.replay.is_moved {
            out.comment("It was silent in the busiest seconds of the cluster, so these are its own.");
        } else if self.highest_rate > 1.2 * self.replay.rates.peak + UNNOTICED_RECORDS {
            out.comment(&format!("At another moment of the captured time it had {} records/s.", rounded(self.highest_rate)));
        }
        out.comment(&format!(
            "Bytes per record: {}. Records per batch: {}. Size as stored: {} %. Share of the hottest partition: {} %.",
            rounded(sums.record_bytes()),
            rounded(sums.batch_records.mean()),
            rounded(100.0 * sums.compressed_share()),
            rounded(100.0 * hottest)
        ));
        let sets = self.sets();
        self.write_topic(out);
        self.write_producers(out, sets.iter().map(|set| set.copies).sum());
        self.write_records(out);
        self.write_batches(out);
        self.write_consumers(out, &sets);
        self.write_load(out);
    }

    fn settings(&self) -> Settings {
        self.first.settings.clone().unwrap_or_default()
    }

    fn write_topic(&self, out: &mut Lines) {
        let topics = self.stream.topics.len();
        if topics > 1 {
            out.line(format!("topic.count = {topics}"));
        }
        out.line(format!("topic.partitions = {}\ntopic.replication = {}", self.partitions, self.first.replicas));
        if self.first.settings.is_none() {
            out.comment("The settings of the topic are assumed to be the defaults, because the user may not read them.");
        }
        for (name, value) in self.settings().0 {
            // With more, a run could write nothing.
            let value = if name == "min.insync.replicas" {
                self.settings().number(name).min(self.first.replicas as i64).to_string()
            } else {
                value
            };
            let line = format!("topic.config.{} = {}", key(name), quoted(&value));
            out.line(if name == DURABILITY { format!("# {line}  # only Coreline has it") } else { line });
        }
    }

    /// A key that a log cannot show.
    fn write_unseen(&self, out: &mut Lines, key: &str, assumed: &str) {
        match self.request.given.get(key) {
            Some(value) => out.line(format!("{key} = {}  # from -F", toml_value(value))),
            None => out.line(format!("{key} = {}  # assumed", toml_value(assumed))),
        }
    }

    fn write_producers(&self, out: &mut Lines, copies: usize) {
        let topics = self.stream.topics.len();
        let most = (self.strands_max / (topics * self.partitions * copies.max(1))).clamp(1, CLIENTS_MAX);
        // With fewer rounds than producers, a run could end before any of them has had its turn.
        let rounds = (self.replay.records() / self.round_records()).round().max(1.0) as usize;
        let given = |key: &str| self.request.given.get(key).map(String::as_str);
        let is_idempotent = self.sums.is_idempotent();
        if is_idempotent {
            let samples = || self.stream.topics.iter().map(|topic| &topic.sample);
            let ids = || samples().flat_map(|sample| &sample.producer_ids);
            // A producer that writes to several of the topics counts once.
            let different = ids().collect::<BTreeSet<_>>().len() as f64 / ids().count().max(1) as f64;
            let seen = ((samples().map(|sample| sample.producers_at_once).sum::<usize>() as f64 * different).round() as usize).max(1);
            out.line(match seen {
                _ if rounds < seen.min(most) => {
                    format!("producers.count = {rounds}  # {seen} were seen, but not all send in these seconds")
                }
                _ if topics > 1 && different > 0.9 && (topics..=CLIENTS_MAX).contains(&seen) => {
                    format!("producers.count = {}\nproducers.per_topic = true", (seen + topics / 2) / topics)
                }
                _ if seen > most => format!("producers.count = {most}  # {seen} were seen, which is too many for one load host"),
                _ => format!("producers.count = {seen}"),
            });
            out.line("producers.acks = \"all\"  # they are idempotent");
        } else {
            let assumed = ((self.peak_batches() / BATCHES_PER_PRODUCER).ceil() as usize).clamp(1, most);
            out.line(format!("producers.count = {assumed}  # assumed: they have no ids\nproducers.idempotent = false"));
            self.write_acks(out);
        }
        let is_possible = |in_flight: &str| !is_idempotent || in_flight.parse::<u32>().is_ok_and(|in_flight| in_flight <= 5);
        if given("producers.in_flight").is_none_or(is_possible) {
            // Small batches in a burst do not wait for each other: without idempotence librdkafka has no such limit to speak of.
            self.write_unseen(out, "producers.in_flight", if !is_idempotent && self.has_full_batches() { "1000" } else { "5" });
        }
    }

    /// What the brokers have seen counts before `-F`, which is the file of only one application.
    fn write_acks(&self, out: &mut Lines) {
        let records = [0, 1, 2].map(|acks| self.stream.topics.iter().map(|topic| topic.acks[acks]).fold(0, u64::saturating_add));
        let Some(usual) = usual_acks(records) else { return self.write_unseen(out, "producers.acks", "all") };
        let percent = (100.0 * records[usual] as f64 / records.iter().map(|records| *records as f64).sum::<f64>()).floor();
        out.line(format!("producers.acks = {}  # as {percent} % of its records had", toml_value(["0", "1", "all"][usual])));
    }

    fn write_records(&self, out: &mut Lines) {
        let (sums, sample) = (&self.sums, &self.first.sample);
        let has_keys = sums.is_keyed() || self.settings().has_policy("compact");
        let key_bytes =
            if has_keys { (sums.key_bytes / sums.keyed_records.max(f64::MIN_POSITIVE)).round().clamp(8.0, 1_024.0) } else { 0.0 };
        // What the keys of a run cannot have goes to the values.
        let rest = sums.key_bytes / sums.records - key_bytes;
        let sizes = sums.values.sizes(|bytes| (bytes + rest).clamp(VALUE_BYTES_MIN as f64, VALUE_BYTES_MAX));
        let mean: f64 = sizes.iter().map(|(size, share)| *size as f64 * share).sum();
        let remark = match () {
            () if mean + key_bytes > 1.03 * sums.record_bytes() => format!("  # larger than measured: a run needs {VALUE_BYTES_MIN} bytes"),
            () if sums.header_bytes >= sums.records => format!("  # with {:.0} bytes of headers", sums.header_bytes / sums.records),
            () => String::new(),
        };
        out.line(match sizes[..] {
            [(bytes, _)] => format!("producers.value_bytes = {bytes}{remark}"),
            _ => format!("producers.value_mix = \"{}\"{remark}", mix::show(&sizes)),
        });
        if has_keys {
            let keys = sample.keys.fit(sample.seen_share);
            out.line(format!("producers.key_bytes = {key_bytes}\nproducers.keys = {}", keys.count));
            if keys.exponent > 0.0 {
                out.line(format!("producers.key_distribution = \"zipf\"\nproducers.key_exponent = {}", rounded(keys.exponent)));
            }
        }
        let shares = self.hot_shares();
        if !shares.is_empty() {
            // Rounding down keeps the sum below 1.
            out.list("producers.partition_shares", shares.iter().map(|share| ((share * 1e4).floor() / 1e4).to_string()));
        }
    }

    /// The shares of the hottest partitions, as far as they differ from the even share of the rest.
    fn hot_shares(&self) -> Vec<f64> {
        let alike = || self.stream.topics.iter().filter(|topic| topic.shares.len() == self.partitions);
        if !alike().any(|topic| topic.is_skewed) {
            return Vec::new();
        }
        let rate = alike().map(|topic| topic.rate).sum::<f64>().max(f64::MIN_POSITIVE);
        let (mut shares, mut rest) = (Vec::new(), 1.0);
        for rank in 0..(self.partitions - 1).min(HOT_PARTITIONS_MAX) {
            let own = |topic: &&Profile| topic.rate * if topic.is_skewed { topic.shares[rank] } else { 1.0 / self.partitions as f64 };
            let share = alike().map(own).sum::<f64>() / rate;
            if share < 1e-4 || share <= 1.03 * rest / (self.partitions - rank) as f64 {
                break;
            }
            shares.push(share);
            rest -= share;
        }
        shares
    }

    fn write_batches(&self, out: &mut Lines) {
        let (sums, sample, settings) = (&self.sums, &self.first.sample, self.settings());
        let codec = sums.codec();
        if codec != Compression::None {
            let remark = if settings.0.contains_key("compression.type") { "  # assumed: the topic sets the codec" } else { "" };
            out.line(format!("producers.compression = \"{codec}\"{remark}"));
            out.line(format!("producers.compressed_share = {}", rounded(sums.compressed_share().clamp(0.01, 1.0))));
        }
        out.line(match &sums.batch_records.sizes(|records| records)[..] {
            [(records, _)] => format!("producers.batch_records = {records}"),
            sizes => format!("producers.batch_records = \"{}\"", mix::show(sizes)),
        });
        let accepted = settings.number("max.message.bytes");
        if sums.largest_bytes > BATCH_BYTES_USUAL
            || self.has_full_batches()
            || codec == Compression::None && (0..BATCH_BYTES_USUAL as i64).contains(&accepted)
        {
            out.line(format!("producers.batch_bytes = {}", sums.largest_bytes.clamp(128, 32 << 20)));
        }
        if let Some(at_once) = sample.batches_at_once.filter(|at_once| *at_once > 1.05) {
            out.line(format!("producers.batches_at_once = {}", rounded(at_once)));
        }
        if !sums.is_transactional() {
            return;
        }
        if sums.markers == 0.0 {
            return out.line("producers.transaction_ms = 10000  # assumed: no transaction was seen to end");
        }
        let records = (sums.transactional_records / sums.markers * sample.markers_at_once.unwrap_or(1.0)).round().max(1.0);
        let remark = if sample.markers_at_once.is_none() && self.partitions > 1 { "  # assumed to be in one partition" } else { "" };
        out.line(format!("producers.transaction_records = {records}{remark}"));
        // Without it, the last records before a pause would wait for the end of the pause.
        let fill_ms = 1e3 * records * sample.producers_at_once.max(1) as f64 / self.first.rate.max(1e-6);
        out.line(format!("producers.transaction_ms = {:.0}  # assumed", (3.0 * fill_ms).clamp(100.0, 30_000.0)));
        if sums.aborts > 0.0 {
            out.line(format!("producers.transaction_abort_every = {}", (sums.markers / sums.aborts).round().max(2.0)));
        }
    }

    /// A few groups that read all topics keep their names. Others are counted by the share of the topics that they read.
    fn sets(&self) -> Vec<Set> {
        let topics = self.stream.topics.len();
        let mut groups: BTreeMap<&str, (usize, Set)> = BTreeMap::new();
        for reader in self.stream.topics.iter().flat_map(|topic| &topic.readers) {
            // A run cannot combine share groups with transactions.
            let kind = if reader.kind == GroupKind::Share && self.sums.is_transactional() { GroupKind::Classic } else { reader.kind };
            let new = || (0, Set { name: label(&reader.group, "_-"), kind, copies: 1, members: 1, is_assumed: true });
            let (read, set) = groups.entry(&reader.group).or_insert_with(new);
            *read += 1;
            set.members = set.members.max(reader.members.unwrap_or(1)).min(CLIENTS_MAX);
            set.is_assumed &= reader.members.is_none();
        }
        if groups.len() <= SETS_MAX && groups.values().all(|(read, _)| *read == topics) {
            return groups.into_values().map(|(_, set)| set).collect();
        }
        let set = |(kind, name): (GroupKind, &str)| {
            let own = || groups.values().filter(|(_, set)| set.kind == kind);
            own().next()?;
            let most = (self.strands_max / (topics * self.partitions)).clamp(1, CLIENTS_MAX);
            let copies = ((own().map(|(read, _)| read).sum::<usize>() + topics / 2) / topics).clamp(1, most);
            let members = own().map(|(_, set)| set.members).sum::<usize>().min(CLIENTS_MAX) as f64 / copies as f64;
            let is_assumed = own().all(|(_, set)| set.is_assumed);
            Some(Set { name: name.to_owned(), kind, copies, members: (members.round() as usize).max(1), is_assumed })
        };
        [(GroupKind::Classic, "groups"), (GroupKind::Consumer, "new-groups"), (GroupKind::Share, "share-groups")]
            .into_iter()
            .filter_map(set)
            .collect()
    }

    fn write_consumers(&self, out: &mut Lines, sets: &[Set]) {
        if sets.is_empty() {
            out.comment("No group reads it. For its end-to-end latency, add: consumers.tail = {}");
        }
        let mut taken = BTreeSet::new();
        for (number, set) in sets.iter().enumerate() {
            let name = if self.request.is_anonymous { format!("group-{}", number + 1) } else { unique(&set.name, &mut taken) };
            let mut keys = vec![match set.kind {
                GroupKind::Classic => "assignment = \"group\"".to_owned(),
                GroupKind::Consumer => "assignment = \"group\", protocol = \"consumer\"".to_owned(),
                GroupKind::Share => "assignment = \"share\", from = \"start\"".to_owned(),
            }];
            keys.extend((set.copies > 1).then(|| format!("copies = {}", set.copies)));
            keys.push(format!("members = {}", set.members));
            let mut unseen = BTreeMap::new();
            if set.kind != GroupKind::Share {
                unseen.insert("commit_ms", "5000");
                unseen.extend(self.sums.is_transactional().then_some(("isolation", "read_committed")));
            }
            let given = self.request.given.iter().filter_map(|(key, value)| Some((key.strip_prefix("consumers.")?, value.as_str())));
            let given: BTreeMap<&str, &str> = given.filter(|(key, _)| set.kind != GroupKind::Share || *key == "max_wait_ms").collect();
            unseen.retain(|key, _| !given.contains_key(key));
            keys.extend(given.iter().chain(&unseen).map(|(key, value)| format!("{key} = {}", toml_value(value))));
            let assumed = set.is_assumed.then_some("members").into_iter().chain(unseen.into_keys());
            let origins = [("from -F", Vec::from_iter(given.into_keys())), ("assumed", assumed.collect())];
            let origins =
                origins.iter().filter(|(_, keys)| !keys.is_empty()).map(|(origin, keys)| format!("  # {origin}: {}", keys.join(", ")));
            out.line(format!("consumers.{name} = {{ {} }}{}", keys.join(", "), origins.collect::<String>()));
        }
    }

    fn write_load(&self, out: &mut Lines) {
        if let Some((each_s, rates)) = self.replay.bursts(self.sums.batch_records.mean()) {
            out.line(format!("load.each_s = {each_s}  # it has bursts within a second"));
            return out.list("load.rates", rates.map(rounded));
        }
        let rates = self.replay.rates.shortened(UNNOTICED_RECORDS.min(UNNOTICED_BYTES / self.sums.record_bytes().max(1.0)));
        if rates.list.len() == 1 {
            return out.line(format!("load.rate = {}", rounded(rates.mean.max(0.001))));
        }
        out.line(format!("load.each_s = {}", rates.each_s));
        out.list("load.rates", rates.list.iter().map(|rate| rounded(*rate)));
    }
}

#[derive(Default)]
struct Lines(String);

impl Lines {
    fn line(&mut self, line: impl AsRef<str>) {
        self.0.push_str(line.as_ref());
        self.0.push('\n');
    }

    fn comment(&mut self, text: &str) {
        self.wrapped("#", "#", harmless(text).split(' '));
    }

    fn list(&mut self, key: &str, items: impl Iterator<Item = String>) {
        let text = format!("{key} = [{}]", items.collect::<Vec<_>>().join(", "));
        let (first, rest) = text.split_once(' ').unwrap_or_default();
        self.wrapped(first, " ", rest.split(' '));
    }

    fn wrapped<'w>(&mut self, first: &str, indent: &str, words: impl Iterator<Item = &'w str>) {
        let mut line = first.to_owned();
        for word in words {
            if line.len() + word.len() >= COLUMNS && line.len() > first.len() {
                self.line(std::mem::replace(&mut line, indent.to_owned()));
            }
            line.push(' ');
            line.push_str(word);
        }
        self.line(line);
    }
}

/// A name of letters, digits and these signs, with room for an ending.
fn label(name: &str, signs: &str) -> String {
    let label: String = name.chars().take(80).map(|c| if c.is_ascii_alphanumeric() || signs.contains(c) { c } else { '-' }).collect();
    if label.contains(|c: char| c.is_ascii_alphanumeric()) { label } else { "unnamed".to_owned() }
}

/// Kafka takes topics whose names differ only in `.` and `_` for the same.
fn unique(name: &str, taken: &mut BTreeSet<String>) -> String {
    let mut names = std::iter::once(name.to_owned()).chain((2..).map(|number| format!("{name}-{number}")));
    names.find(|name| taken.insert(name.replace('.', "_"))).unwrap_or_default()
}

fn key(name: &str) -> String {
    if name.contains('.') { quoted(name) } else { name.to_owned() }
}

/// A string of JSON is one of TOML too.
fn quoted(text: &str) -> String {
    harmless_json(&serde_json::Value::from(text).to_string())
}

fn toml_value(text: &str) -> String {
    if text.parse::<u64>().is_ok() { text.to_owned() } else { quoted(text) }
}

const COLUMNS: usize = 130;
const DURATION_S_MAX: u32 = 604_800;
const SETS_MAX: usize = 6;
const HOT_PARTITIONS_MAX: usize = 32;
/// Producers, groups, or members of a set. Each has a connection to every broker.
const CLIENTS_MAX: usize = 1_000;
/// Producers times partitions times groups, of all streams: half of what a run can check.
const STRANDS_MAX: usize = 4 << 20;
/// Kafka creates no more in one request.
const IDLE_PARTITIONS_MAX: usize = 10_000;
const VALUE_BYTES_MAX: f64 = (16 << 20) as f64;
/// What a run allows unless it is told otherwise.
const BATCH_BYTES_USUAL: usize = 1_000_000;
/// For one partition, more than a client has in flight.
const BATCHES_WAITING: f64 = 5.0;
/// Per second, with room to spare.
const BATCHES_PER_PRODUCER: f64 = 1_000.0;
const BATCHES_PER_THREAD: f64 = 30_000.0;
const BYTES_PER_THREAD: f64 = 100e6;
/// A change of the rate by less than both of these per second is not worth a list.
const UNNOTICED_RECORDS: f64 = 5.0;
const UNNOTICED_BYTES: f64 = 100e3;
