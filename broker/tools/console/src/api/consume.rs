//! `GET /topics/T/partitions/P/records`: committed records from an offset, and the offset to go on with. The port keeps no position.
//!
//! Nothing is skipped. A response ends before a record that cannot be shown, and a request that begins at that record gets an error.

use std::time::{Duration, Instant};

use coreline_client::Partition;
use coreline_client::offsets::{EARLIEST, LATEST};
use coreline_client::poll::{Poll, Polled};
use coreline_client::produce::NewRecord;
use coreline_client::records::{Fetched, Want};
use coreline_reports::coding::base64;
use coreline_reports::decode::Part;
use coreline_reports::embed::copied;

use super::answer::{Answer, Refusal, shown};
use super::coding::{self, Decoder, Stored};
use super::limits::{READ_BYTES_DEFAULT, READ_BYTES_MAX, READ_WAIT_MAX, READ_WAIT_STEP};
use super::raw::{Array, Object};
use super::service::Call;
use super::topics;

/// What a record or a header counts towards `max_bytes` beside its bytes.
const ITEM_BYTES: usize = 64;
/// JSON can be much larger than its records, so they are decoded in steps, until the response has [`RESPONSE_BYTES`].
const RECORDS_PER_STEP: usize = 256;
const RESPONSE_BYTES: usize = 2 * READ_BYTES_MAX;

struct Record {
    offset: i64,
    content: NewRecord,
}

/// What the fetches of a request have brought.
struct Haul {
    records: Vec<Record>,
    bytes: usize,
    next: i64,
    end: i64,
}

pub(super) fn answer(call: &mut Call<'_>, partition: &Partition) -> Result<Answer, Refusal> {
    let query = &call.request.query;
    let mut keys = Decoder::new(coding::format(call, Part::Key)?);
    let mut values = Decoder::new(coding::format(call, Part::Value)?);
    let bytes_max = query.number::<usize>("max_bytes")?.unwrap_or(READ_BYTES_DEFAULT).clamp(1, READ_BYTES_MAX);
    let wait = Duration::from_millis(query.number("timeout")?.unwrap_or(0)).min(READ_WAIT_MAX);
    topics::check_partition(call.cluster, partition)?;
    let offset = match query.get("offset").unwrap_or("earliest") {
        "earliest" => topics::offset_at(call.cluster, partition, EARLIEST)?,
        "latest" => topics::offset_at(call.cluster, partition, LATEST)?,
        text => text
            .parse()
            .map_err(|_| Refusal::new(400, format!("The offset must be a number, earliest or latest, not '{}'.", shown(text))))?,
    };
    let mut haul = fetch(call, partition, offset, bytes_max, wait)?;
    let mut written = Array::new();
    'steps: for step in haul.records.chunks(RECORDS_PER_STEP) {
        let [key_cells, value_cells] =
            [Part::Key, Part::Value].map(|part| step.iter().map(|record| record.stored(part)).collect::<Vec<_>>());
        let texts = keys.decode(call, &key_cells)?.into_iter().zip(values.decode(call, &value_cells)?);
        for (record, texts) in step.iter().zip(texts) {
            match texts {
                (Ok(key), Ok(value)) if written.bytes() < RESPONSE_BYTES => written.push(record.shown(partition, &key, &value)),
                (Err(why), _) if written.is_empty() => return Ok(undecodable(record.offset, Part::Key, &why)),
                (_, Err(why)) if written.is_empty() => return Ok(undecodable(record.offset, Part::Value, &why)),
                _ => {
                    haul.next = record.offset;
                    break 'steps;
                }
            }
        }
        call.hold(haul.bytes + 3 * written.bytes())?;
    }
    Ok(Object::new().with("next_offset", &haul.next).with("end_offset", &haul.end).with_raw("records", written.end()).into())
}

/// Fetches until there is a record, the wait is over, or the client has left.
fn fetch(call: &mut Call<'_>, partition: &Partition, offset: i64, bytes_max: usize, wait: Duration) -> Result<Haul, Refusal> {
    let deadline = Instant::now() + wait;
    let mut haul = Haul { records: Vec::new(), bytes: 0, next: offset, end: offset };
    loop {
        let from = haul.next;
        let wait = deadline.saturating_duration_since(Instant::now()).min(READ_WAIT_STEP);
        let poll = Poll { offset: from, bytes: i32::try_from(bytes_max).unwrap_or(i32::MAX), wait };
        let polled =
            if from < 0 { Polled::OutOfRange } else { call.cluster.poll(partition, poll, &mut |record| haul.take(record, bytes_max))? };
        call.hold(haul.bytes)?;
        (haul.next, haul.end) = match polled {
            Polled::Read { next, end } => (next, end),
            Polled::Unreadable { offset, end, .. } if !haul.records.is_empty() => (offset, end),
            Polled::Unreadable { offset, why, .. } => {
                return Err(Refusal::new(50002, format!("The record at offset {offset} cannot be read over HTTP: {why}.")));
            }
            Polled::OutOfRange => {
                let beginning = topics::offset_at(call.cluster, partition, EARLIEST)?;
                let end = topics::offset_at(call.cluster, partition, LATEST)?;
                return Err(Refusal::new(
                    416,
                    format!("Offset {from} is out of range: the partition begins at {beginning} and ends at {end}."),
                ));
            }
        };
        // Markers and aborted records may fill a fetch, also when the client does not want to wait.
        let has_more = from < haul.next && haul.next < haul.end;
        let is_over = Instant::now() >= deadline + if has_more { READ_WAIT_STEP } else { Duration::ZERO };
        if !haul.records.is_empty() || is_over || (call.has_left)() {
            return Ok(haul);
        }
    }
}

impl Haul {
    /// The first record is taken whatever its size.
    fn take(&mut self, record: &Fetched<'_>, bytes_max: usize) -> Want {
        let bytes = record.size_bytes() + ITEM_BYTES * (1 + record.headers.len());
        if self.bytes + bytes > bytes_max && !self.records.is_empty() {
            return Want::NotThis;
        }
        self.bytes += bytes;
        self.records.push(Record { offset: record.offset, content: copied(record) });
        Want::More
    }
}

impl Record {
    fn stored(&self, part: Part) -> Stored<'_> {
        let bytes = if part == Part::Key { &self.content.key } else { &self.content.value };
        let header = self.content.headers.iter().rfind(|(name, _)| name == part.header()).and_then(|(_, value)| value.as_deref());
        Stored { bytes: bytes.as_deref(), header }
    }

    fn shown(&self, (topic, partition): &Partition, key: &str, value: &str) -> Object {
        let mut headers = Array::new();
        for (name, value) in &self.content.headers {
            headers.push(Object::new().with("name", name).with("value", &value.as_deref().map(base64)));
        }
        let placed = Object::new().with("topic", topic).with("partition", partition).with("offset", &self.offset);
        placed.with("timestamp", &self.content.timestamp).with_raw("key", key).with_raw("value", value).with_raw("headers", headers.end())
    }
}

/// It names the offset, so that a client can choose to go on after it.
fn undecodable(offset: i64, part: Part, why: &str) -> Answer {
    let hint = if part == Part::Key { "key_format=string or key_format=binary" } else { "format=binary" };
    let message = format!("The {} at offset {offset} cannot be decoded: {}. Read it with {hint}.", part.name(), why.trim_end_matches('.'));
    Answer { status: 422, ..Object::new().with("error_code", &42203).with("message", &message).with("offset", &offset).into() }
}
