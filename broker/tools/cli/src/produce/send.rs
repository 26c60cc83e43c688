//! `Sender`: collects records, sends them in batches, and tracks how much of the input is acknowledged.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use coreline_reports::receipt::{self, Writer};
use coreline_transfer::expiry::expired_before_ms;
use coreline_transfer::settings;
use coreline_wire::TopicId;
use coreline_wire::record::Compression;
use serde::{Serialize, Serializer};

use super::homes::Homes;
use super::placement::{Origin, Placement};
use super::receipts::{self, Receipts};
use crate::client::partitioner::{Partitioner, Spread};
use crate::client::produce::{Placed, Producer, Producing};
use crate::client::{ClientError, Cluster, Partition};
use crate::decode::Part;
use crate::decode::encode::Encoder;
use crate::failure::Failure;
use crate::moment::show_time;
use crate::now_ms;
use crate::remote::Session;
use crate::template::read::Described;
use crate::topic::show::count;

/// A lost record of this size begins a batch, which may otherwise become too large for its topic.
const LARGE_BYTES: usize = 256 << 10;
/// About what a batch and a record add to key and value.
const OVERHEAD_BYTES: usize = 80;

/// Where records go.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) topic: Option<String>,
    pub(crate) partition: Option<i32>,
    /// Records specify everything themselves; options of the command line override them.
    pub(crate) whole: bool,
    pub(crate) keep_partitions: bool,
    /// Without it, keys go where the topic has them.
    pub(crate) spread: Option<Spread>,
    /// `--tombstone`.
    pub(crate) is_deletion: bool,
    /// Missing topics may be created.
    pub(crate) create: bool,
    pub(crate) allows_expired: bool,
    pub(crate) verbose: bool,
    pub(crate) records_per_flush: usize,
}

/// Defaults for what a record does not specify.
#[derive(Debug)]
pub(crate) struct Base {
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) headers: Vec<(String, Option<Vec<u8>>)>,
    pub(crate) timestamp: Option<i64>,
    /// Use the time of sending as the timestamp, whatever the record specifies.
    pub(crate) now: bool,
}

/// What was sent.
#[derive(Debug, Default, Serialize)]
struct Sent {
    records: u64,
    batches: u64,
    /// The input line (or record number) up to which everything is acknowledged; null without input.
    read_to: Option<u64>,
    /// The last batch of this run in each partition.
    #[serde(serialize_with = "rows")]
    placed: BTreeMap<Partition, PlacedRow>,
}

fn rows<S: Serializer>(placed: &BTreeMap<Partition, PlacedRow>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(placed.values())
}

/// A key and a value as their encoders have made them, or why not; `None` where nothing is to be encoded.
type Encoded = [Option<Result<Vec<u8>, String>>; 2];

#[derive(Clone, Debug, Serialize)]
struct PlacedRow {
    topic: String,
    partition: i32,
    /// Offset of the batch's first record; -1 with acks=0.
    offset: i64,
    records: i32,
}

/// See the head of the file.
pub(crate) struct Sender {
    target: Target,
    base: Base,
    producer: Producer,
    /// For keys and for values.
    encoders: [Option<Encoder>; 2],
    partitioner: Partitioner,
    /// Number of partitions by topic, for topics seen so far.
    counts: BTreeMap<String, u32>,
    /// By topic, from its first record with a key on.
    placements: BTreeMap<String, Placement>,
    /// By topic, from its first record with a given timestamp on: the timestamp below which its records had expired then.
    expiries: BTreeMap<String, Option<i64>>,
    homes: Homes,
    /// From the first lost record on.
    receipts: Option<Receipts>,
    /// Each is printed once.
    notes_given: BTreeSet<&'static str>,
    collected: usize,
    /// Records that the producer has had to send.
    handed: u64,
    /// For each round in flight: `handed` and `place` at its end.
    ends: VecDeque<(u64, u64)>,
    /// Nothing is sent after a failure, to keep the order.
    has_failed: bool,
    /// `line` or `record`: what a place in the input counts.
    unit: Option<&'static str>,
    /// The place in the input of the last added record.
    place: u64,
    sent: Sent,
}

impl Sender {
    /// Looks up the topic and gets a producer id. The encoders are for keys and for values.
    pub(crate) fn new(
        session: &mut Session,
        target: Target,
        base: Base,
        producing: Producing,
        encoders: [Option<Encoder>; 2],
    ) -> Result<Sender, Failure> {
        let mut counts = BTreeMap::new();
        if let Some(topic) = &target.topic {
            counts.insert(topic.clone(), partition_count(session, topic, &target)?);
        }
        let producer = Producer::new(&mut session.cluster, producing)?;
        let seed = now_ms() as u64 ^ u64::from(std::process::id()) << 32;
        let partitioner = Partitioner::new(target.spread.unwrap_or(Spread::Hash), seed);
        Ok(Sender {
            target,
            base,
            producer,
            encoders,
            partitioner,
            counts,
            placements: BTreeMap::new(),
            expiries: BTreeMap::new(),
            homes: Homes::default(),
            receipts: None,
            notes_given: BTreeSet::new(),
            collected: 0,
            handed: 0,
            ends: VecDeque::new(),
            has_failed: false,
            unit: None,
            place: 0,
            sent: Sent::default(),
        })
    }

    /// Sets what places in the input count.
    pub(crate) fn count_by(&mut self, unit: &'static str) {
        self.unit = Some(unit);
    }

    /// True if no records wait to be sent or acknowledged.
    pub(crate) fn is_settled(&self) -> bool {
        self.collected == 0 && self.ends.is_empty()
    }

    /// Number of records that were sent, acknowledged or not.
    pub(crate) fn handed(&self) -> u64 {
        self.handed
    }

    /// Number of acknowledged records.
    pub(crate) fn records(&self) -> u64 {
        self.sent.records
    }

    /// Adds records, and sends the collected ones whenever there are enough. The parser of schemas gets them all at once.
    pub(crate) fn add_all(&mut self, session: &mut Session, all: Vec<Described>) -> Result<(), Failure> {
        let mut encoded = vec![Encoded::default(); all.len()];
        for (part, encoder) in Part::ALL.into_iter().zip(&self.encoders) {
            let Some(encoder) = encoder else { continue };
            let texts = all
                .iter()
                .map(|one| if part == Part::Key { one.record.key.as_ref().or(self.base.key.as_ref()) } else { one.record.value.as_ref() });
            let (cells, texts): (Vec<_>, Vec<_>) =
                encoded.iter_mut().zip(texts).filter_map(|(cell, text)| Some((cell, &text?[..]))).unzip();
            cells.into_iter().zip(encoder.encode(&texts)).for_each(|(cell, bytes)| cell[part as usize] = Some(bytes));
        }
        all.into_iter().zip(encoded).try_for_each(|(described, encoded)| self.add(session, described, encoded))
    }

    fn add(&mut self, session: &mut Session, described: Described, encoded: Encoded) -> Result<(), Failure> {
        let Described { mut record, mut topic, topic_id, partition, offset, writer, timestamp, time_note, were_encoded, place } = described;
        let is_lost = topic_id.is_some() && self.target.topic.is_none();
        let mut ticket = None;
        if let Some(id) = topic_id.filter(|_| is_lost) {
            let Some(name) = self.homes.name_of(session, &id, topic.as_deref().unwrap_or_default())? else { return Ok(()) };
            if let (Some(id), Some(index), Some(offset), Some(timestamp)) = (TopicId::parse(&id), partition, offset, timestamp) {
                record.timestamp = timestamp;
                let writer = writer.unwrap_or(Writer { producer_id: -1, sequence: None, origin: None });
                ticket = self.receipts(session)?.check(&mut session.cluster, (id, (name.clone(), index), offset), (&record, writer))?;
                if ticket.is_none() {
                    return Ok(());
                }
            }
            topic = Some(name);
        }
        let is_empty_line =
            self.unit == Some("line") && record.key.is_none() && record.value.as_ref().is_some_and(|value| value.trim_ascii().is_empty());
        record.key = record.key.or_else(|| self.base.key.clone());
        let warning = "it was decoded by a schema, and is sent as the text that it is now; --schema and --key-schema encode it again";
        if were_encoded.iter().zip(&encoded).any(|(was, is)| *was && is.is_none()) && self.notes_given.insert(warning) {
            note!("{} {place} of the input: {warning}", self.unit.unwrap_or("record"));
        }
        for ((part, bytes), encoded) in Part::ALL.into_iter().zip([&mut record.key, &mut record.value]).zip(encoded) {
            let Some(encoded) = encoded else { continue };
            match encoded {
                Ok(encoded) => *bytes = Some(encoded),
                // It is no record, unless the schema is that of a string.
                Err(_) if is_empty_line && part == Part::Value => return Ok(()),
                Err(why) => {
                    // As after any mistake in the input, the records before it are sent.
                    self.flush(session)?;
                    let at = self.unit.map(|unit| format!("{unit} {place} of the input: ")).unwrap_or_default();
                    return Err(Failure::Failed(format!("{at}the {} {why}", part.name())));
                }
            }
        }
        record.headers.extend(self.base.headers.iter().cloned());
        let (target, own) = (&self.target, !self.target.whole);
        let time = if own { timestamp.or(self.base.timestamp) } else { self.base.timestamp.or(timestamp) };
        record.timestamp = time.filter(|_| !self.base.now).unwrap_or_else(now_ms);
        if let Some(note) = time_note.filter(|note| timestamp == Some(record.timestamp) && self.notes_given.insert(note)) {
            note!("{} {place} of the input: {note}", self.unit.unwrap_or("record"));
        }
        let is_same_topic = topic.is_some() && (target.topic.is_none() || topic == target.topic);
        let origin = Origin { partition: partition.filter(|_| is_same_topic), is_deletion: target.is_deletion };
        let topic = if own { topic.or_else(|| target.topic.clone()) } else { target.topic.clone().or(topic) };
        let topic =
            topic.ok_or_else(|| Failure::Failed(format!("record {place} of the input has no topic; use `coreline produce TOPIC`")))?;
        let partition =
            if own { partition.or(target.partition) } else { target.partition.or(partition.filter(|_| target.keep_partitions)) };
        let count = match self.counts.get(&topic) {
            Some(count) => *count,
            None => {
                let count = partition_count(session, &topic, target)?;
                *self.counts.entry(topic.clone()).or_insert(count)
            }
        };
        let keeps_partition = is_lost && target.spread.is_none();
        let index = match partition.or(origin.partition.filter(|index| keeps_partition && (*index as u32) < count)) {
            None => match record.key.as_deref().filter(|key| target.spread.is_none() && count > 1 && !key.is_empty()) {
                Some(key) => self.place_key(session, &topic, count, key, origin),
                None => self.partitioner.choose(record.key.as_deref(), count),
            },
            Some(index) if index >= 0 && (index as u32) < count => index,
            Some(index) => return Err(no_partition(&topic, index, count)),
        };
        if time.is_some() && !self.base.now && !self.target.allows_expired && self.has_expired(session, &topic, record.timestamp) {
            // The other lost records must get through.
            if is_lost {
                self.homes.count_expired(topic);
                return Ok(());
            }
            let at = self.unit.map(|unit| format!("{unit} {place} of the input: ")).unwrap_or_default();
            return Err(Failure::Failed(format!(
                "{at}the timestamp {} is beyond the retention.ms of topic '{topic}', so the record would be deleted at once; \
                 raise retention.ms, or add --timestamp now or --allow-expired",
                show_time(record.timestamp)
            )));
        }
        let fields = [&record.key, &record.value].into_iter().chain(record.headers.iter().map(|(_, value)| value));
        let bytes: usize = fields.flatten().map(Vec::len).sum();
        let is_large = is_lost && bytes > LARGE_BYTES;
        if is_large {
            self.flush(session)?;
        }
        self.collected += 1;
        self.place = place;
        let partition = (topic, index);
        self.receipts.iter_mut().for_each(|receipts| receipts.expect(&partition, ticket));
        let full = self.producer.push(&partition, &record);
        if is_large && bytes + OVERHEAD_BYTES > batch_bytes_max(session, &partition.0) {
            // The topic has taken it in a compressed batch. Every client reads gzip.
            let usual = self.producer.compress_with((Compression::Gzip, None));
            let flushed = self.flush(session);
            self.producer.compress_with(usual);
            return flushed;
        }
        if full || self.collected >= self.target.records_per_flush { self.hand_over(session, Producer::send) } else { Ok(()) }
    }

    fn receipts(&mut self, session: &mut Session) -> Result<&mut Receipts, Failure> {
        let receipts = match self.receipts.take() {
            Some(receipts) => receipts,
            None => {
                // The receipts are counted off from here on.
                self.flush(session)?;
                self.producer.begin_epoch(&mut session.cluster, receipt::EPOCH)?;
                Receipts::open(&mut session.cluster).map_err(receipts::unusable)?
            }
        };
        Ok(self.receipts.insert(receipts))
    }

    /// False if the user may not read the topic's settings, since producing needs no such right.
    fn has_expired(&mut self, session: &mut Session, topic: &str, timestamp_ms: i64) -> bool {
        let limit_ms = self.expiries.get(topic).copied().unwrap_or_else(|| {
            let settings = settings::read(&mut session.cluster, &[topic.to_owned()]).ok().and_then(|mut all| all.remove(topic));
            let settings = settings.filter(|settings| settings.get("message.timestamp.type") != Some("LogAppendTime"));
            *self.expiries.entry(topic.to_owned()).or_insert(settings.and_then(|settings| expired_before_ms(&settings, now_ms())))
        });
        limit_ms.is_some_and(|limit_ms| (0..limit_ms).contains(&timestamp_ms))
    }

    fn place_key(&mut self, session: &mut Session, topic: &str, count: u32, key: &[u8], origin: Origin) -> i32 {
        let placement = match self.placements.get_mut(topic) {
            Some(placement) => placement,
            None => {
                let sample = session.cluster.sample_keys(topic, count);
                self.placements.entry(topic.to_owned()).or_insert(Placement::new(topic, count, &sample))
            }
        };
        let index = placement.choose(key, origin);
        for note in placement.take_notes() {
            note!("{note}");
        }
        index
    }

    /// Sends the collected records and waits until they are acknowledged.
    pub(crate) fn flush(&mut self, session: &mut Session) -> Result<(), Failure> {
        self.hand_over(session, Producer::flush)
    }

    /// Has the producer send the collected records, and notes what is acknowledged meanwhile.
    fn hand_over(
        &mut self,
        session: &mut Session,
        send: fn(&mut Producer, &mut Cluster, &mut Vec<Placed>) -> Result<(), ClientError>,
    ) -> Result<(), Failure> {
        if self.is_settled() || self.has_failed {
            return Ok(());
        }
        if self.collected > 0 {
            self.handed += std::mem::take(&mut self.collected) as u64;
            self.ends.push_back((self.handed, self.place));
            self.partitioner.batch_sent();
        }
        let (cluster, mut placed) = (&mut session.cluster, Vec::new());
        let (result, stored) = match &mut self.receipts {
            None => (send(&mut self.producer, cluster, &mut placed), Ok(())),
            // No lost record is under way while others lack their receipts.
            Some(receipts) => match receipts.announce(cluster, &self.producer) {
                Ok(()) => (self.producer.flush(cluster, &mut placed), receipts.confirm(cluster, &self.producer, &placed)),
                failed => (Ok(()), failed),
            },
        };
        self.has_failed = result.is_err() || stored.is_err();
        self.sent.records += placed.iter().map(|p| u64::from(p.records.unsigned_abs())).sum::<u64>();
        while let Some(&(_, place)) = self.ends.front().filter(|(records, _)| *records <= self.producer.leading_records) {
            self.sent.read_to = self.unit.map(|_| place);
            self.ends.pop_front();
        }
        for Placed { partition: (topic, partition), base_offset, records } in placed {
            self.sent.batches += 1;
            let row = PlacedRow { topic, partition, offset: base_offset, records };
            if self.target.verbose && !session.out.json {
                let line = format!("topic {} partition {} offset {}: {} records", row.topic, row.partition, row.offset, row.records);
                match session.out.line(&line).and_then(|()| session.out.flush()) {
                    // A closed output does not stop the records from being sent.
                    Err(Failure::Closed) => self.target.verbose = false,
                    printed => printed?,
                }
            }
            self.sent.placed.insert((row.topic.clone(), row.partition), row);
        }
        stored?;
        Ok(result?)
    }

    /// Sends the remaining records, also after an error, and reports how much was sent; if that is not everything, in the error message.
    pub(crate) fn finish(mut self, session: &mut Session, result: Result<(), Failure>) -> Result<(), Failure> {
        let flushed = self.flush(session);
        let result = result.and(flushed);
        let printed = self.print(session, result.is_ok());
        let so_far = self.so_far();
        let stopped = session.stop.is_raised();
        result.map_err(|failure| match failure {
            Failure::Failed(why) if stopped => session.interrupted(format!("{why}; {so_far}")),
            Failure::Failed(why) => Failure::Failed(format!("{why}; {so_far}")),
            Failure::Interrupted { signal, so_far: why } => Failure::Interrupted { signal, so_far: format!("{why}; {so_far}") },
            other => other,
        })?;
        if let Some(repeated @ 1..) = self.receipts.as_ref().map(|receipts| receipts.repeated) {
            note!("left out: {} that the cluster has already; to send any again, name their topic", count(repeated, "record"));
        }
        self.homes.report(self.sent.records).and(printed)
    }

    fn print(&self, session: &mut Session, all: bool) -> Result<(), Failure> {
        if session.out.json {
            session.out.value(&self.sent)?;
        } else if all && !self.target.verbose && session.out.terminal {
            let records = count(usize::try_from(self.sent.records).unwrap_or(usize::MAX), "record");
            session.out.line(&format!("{records} sent"))?;
        }
        session.out.flush()
    }

    fn so_far(&self) -> String {
        let records = |n: u64| count(usize::try_from(n).unwrap_or(usize::MAX), "record");
        let were = |n: u64| if n == 1 { "was" } else { "were" };
        let (later, unanswered) = (self.sent.records - self.producer.leading_records, self.handed - self.sent.records);
        let mut said = match (self.sent.records, self.unit, self.sent.read_to) {
            (0, _, _) => "nothing was sent".to_string(),
            (n, Some(unit), Some(place)) if later > 0 => {
                format!("{} {} sent: all up to {unit} {place} of the input, and {later} after it", records(n), were(n))
            }
            (n, Some(unit), Some(place)) => format!("{} {} sent, up to {unit} {place} of the input", records(n), were(n)),
            (n, _, _) => format!("{} {} sent", records(n), were(n)),
        };
        let rest = format!("{} {}", records(unanswered), were(unanswered));
        match (unanswered, self.producer.in_doubt, self.sent.records) {
            (0, ..) | (_, 0, 0) => {}
            (_, 0, _) => said.push_str(&format!("; another {rest} not stored")),
            (_, _, 0) => said = format!("{rest} not acknowledged and may or may not be stored"),
            _ => said.push_str(&format!("; another {rest} not acknowledged and may or may not be stored")),
        }
        said
    }
}

/// Number of partitions of a topic.
fn partition_count(session: &mut Session, topic: &str, target: &Target) -> Result<u32, Failure> {
    let topics = session.cluster.topics(&[topic.to_string()], target.create)?;
    let count = topics.first().map_or(0, |t| t.partitions.len());
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    match target.partition {
        Some(index) if index as u32 >= count => Err(no_partition(topic, index, count)),
        _ => Ok(count),
    }
}

fn no_partition(topic: &str, index: i32, count: u32) -> Failure {
    Failure::Failed(format!("topic '{topic}' has no partition {index}, only 0 to {}", i64::from(count) - 1))
}

/// No limit if the user may not see the topic's settings.
fn batch_bytes_max(session: &mut Session, topic: &str) -> usize {
    let all = settings::read(&mut session.cluster, &[topic.to_owned()]).unwrap_or_default();
    all.get(topic).and_then(|settings| settings.get("max.message.bytes")?.parse().ok()).unwrap_or(usize::MAX)
}
