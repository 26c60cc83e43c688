//! Fetches batches as they are stored, for copies: with markers and aborted records, up to the high watermark, and never decompressed.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::world;
use bytes::Bytes;
use coreline_wire::ErrorCode;
use coreline_wire::record::{BatchError, BatchHeader};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{ApiKey, FetchRequest};
use uuid::Uuid;

use super::backoff::Backoff;
use super::cluster::Lane;
use super::connection::Sent;
use super::session::Session;
use super::{ClientError, Cluster, Partition, To, millis, named, topic_name};

/// Most bytes of one response. A larger batch is returned alone (KIP-74).
pub const RESPONSE_BYTES: usize = 8 << 20;
/// [`Cluster::read_batches`] asks no further leader once it has this much.
const READ_BYTES: usize = 32 << 20;
/// Longest wait for records that a leader has and does not return at once. Before 3.8, Kafka cancels a read of tiered storage after it.
const PATIENCE_MAX: Duration = Duration::from_secs(10);
/// Most bytes that [`Cluster::first_batches`] takes of a partition, unless it is the first of a response.
const FIRST_BYTES: i32 = 32 << 10;
/// The first version of Fetch that names topics by id (KIP-516).
const BY_ID_VERSION: i16 = 13;
/// Position of the format's number, which is the same in all formats.
const MAGIC_AT: usize = 16;

/// Where to read.
#[derive(Clone, Debug)]
pub struct Position {
    /// The partition.
    pub partition: Partition,
    /// The first offset to read.
    pub offset: i64,
    /// Unless it is nil, a new topic of the same name is not read.
    pub topic_id: Uuid,
    /// Unless it is -1, the fetch fails after an election.
    pub leader_epoch: i32,
}

impl Position {
    /// In whichever topic has the name, from whichever broker leads.
    pub fn new(partition: Partition, offset: i64) -> Position {
        Position { partition, offset, topic_id: Uuid::nil(), leader_epoch: -1 }
    }
}

/// What a leader returned for one partition.
#[derive(Clone, Debug)]
pub struct Chunk {
    /// The partition.
    pub partition: Partition,
    /// The requested offset. The first batch may begin before it, and after a compaction behind it.
    pub offset: i64,
    /// Whole batches, whose checksums are not verified. None if other partitions have filled the response.
    pub batches: Bytes,
    /// Where to continue. It is behind the batches' end only if there are none, and no record is left below the high watermark.
    pub next_offset: i64,
    /// The log start offset.
    pub log_start: i64,
    /// Negative if the leader did not tell.
    pub high_watermark: i64,
    /// UNSUPPORTED_FOR_MESSAGE_FORMAT stands for the formats 0 and 1, INVALID_RECORD for bytes that are no batch, and OFFSET_NOT_AVAILABLE
    /// also for records that the leader does not return.
    pub error: ErrorCode,
}

impl Chunk {
    /// Its error, with the place.
    pub fn check(&self) -> Result<(), ClientError> {
        let why = "the leader returns no records although its log goes on; its storage may be slow, and a gap ends with the next record";
        let hint = (self.error == ErrorCode::OffsetNotAvailable && self.offset < self.high_watermark).then_some(why);
        ClientError::check(self.error.code(), hint, || format!("cannot fetch {} at offset {}", named(&self.partition), self.offset))
    }

    /// Whether it has no batch, although it does not show the end of the log. AutoMQ answers a late read with a high watermark of -1.
    pub fn is_unanswered(&self) -> bool {
        let is_at_end = (0..=self.offset).contains(&self.high_watermark);
        self.error == ErrorCode::None && self.batches.is_empty() && !is_at_end
    }
}

/// A fetch in flight.
#[derive(Debug)]
pub struct Asked {
    node: i32,
    sent: Sent,
    wait: Duration,
    bytes: usize,
    positions: Vec<Position>,
    session: Option<Session>,
}

/// The response to a fetch, as it came.
struct Answer<T> {
    chunks: Vec<Chunk>,
    positions: Vec<Position>,
    is_throttled: bool,
    session: Option<Session>,
    admitted: T,
}

impl Cluster {
    /// Fetches once from the leaders, with retries. An error that no retry mends is in its chunk. Earlier positions are served first;
    /// later ones may get an empty chunk or none.
    pub fn read_batches(&mut self, positions: &[Position]) -> Result<Vec<Chunk>, ClientError> {
        let by_partition: BTreeMap<&Partition, &Position> = positions.iter().map(|position| (&position.partition, position)).collect();
        let partitions: Vec<Partition> = positions.iter().map(|position| position.partition.clone()).collect();
        self.retry(|cluster| {
            let mut chunks: Vec<Chunk> = Vec::new();
            let mut leaders = Vec::from_iter(cluster.by_leader(&partitions)?);
            leaders.sort_by_key(|(_, led)| led.first() != partitions.first());
            for (node, led) in leaders {
                let led = led.iter().map(|partition| by_partition[partition].clone()).collect();
                let asked = cluster.ask_batches(node, led, RESPONSE_BYTES, Duration::ZERO)?;
                chunks.extend(cluster.take_batches(asked, |_| ())?.0);
                if chunks.iter().map(|chunk| chunk.batches.len()).sum::<usize>() >= READ_BYTES {
                    break;
                }
            }
            chunks.iter().filter(|chunk| chunk.error.is_retriable()).try_for_each(Chunk::check)?;
            Ok(chunks)
        })
    }

    /// Sends a fetch to one broker, which waits up to `wait` for a first byte.
    pub fn ask_batches(&mut self, node: i32, positions: Vec<Position>, bytes: usize, wait: Duration) -> Result<Asked, ClientError> {
        self.ask_in(None, node, positions, bytes, wait)
    }

    /// The same in a session, which comes back with the response.
    pub fn ask_in(
        &mut self,
        mut session: Option<Session>,
        node: i32,
        positions: Vec<Position>,
        bytes: usize,
        wait: Duration,
    ) -> Result<Asked, ClientError> {
        let node = self.route(&To::Node(node))?;
        let connection = self.connection(node, Lane::Long)?;
        let has_ids = connection.about().api_keys.iter().any(|api| api.api_key == ApiKey::Fetch as i16 && api.max_version >= BY_ID_VERSION);
        let by_id = has_ids && positions.iter().all(|position| !position.topic_id.is_nil());
        let version = if by_id { BY_ID_VERSION } else { connection.version::<FetchRequest>()? };
        let request = match &mut session {
            None => request(&positions, bytes, wait, version),
            Some(session) => {
                let (changed, forgotten) = session.changes(&positions);
                let forget = |run: &[Position]| {
                    let topic = ForgottenTopic::default().with_partitions(run.iter().map(|position| position.partition.1).collect());
                    if by_id { topic.with_topic_id(run[0].topic_id) } else { topic.with_topic(topic_name(&run[0].partition.0)) }
                };
                let forgotten = forgotten.chunk_by(|a, b| a.partition.0 == b.partition.0).map(forget).collect();
                let request = request(&changed, bytes, wait, version).with_forgotten_topics_data(forgotten);
                request.with_session_id(session.id).with_session_epoch(session.epoch)
            }
        };
        let sent = connection.send_in(version, &request);
        Ok(Asked { node, sent: self.after(node, Lane::Long, sent)?, wait, bytes, positions, session })
    }

    /// Waits for the response. `admit` gets its size before it is read, and may wait for memory.
    pub fn take_batches<T>(&mut self, asked: Asked, admit: impl FnOnce(usize) -> T) -> Result<(Vec<Chunk>, T), ClientError> {
        self.take_in(asked, admit).map(|(chunks, admitted, _)| (chunks, admitted))
    }

    /// The same, with the session for the next fetch.
    pub fn take_in<T>(&mut self, asked: Asked, admit: impl FnOnce(usize) -> T) -> Result<(Vec<Chunk>, T, Option<Session>), ClientError> {
        let node = asked.node;
        // A second answer is not admitted, so it is kept small.
        let bytes = asked.bytes.min(RESPONSE_BYTES / 4);
        let Answer { mut chunks, positions, is_throttled, session, admitted } = self.receive_chunks(asked, admit)?;
        // The first partition that has a batch gets it whatever its size. Those after it may be empty for lack of room.
        let first = chunks.iter_mut().take_while(|chunk| chunk.batches.is_empty() && !is_throttled).find(|chunk| chunk.is_unanswered());
        if let Some(chunk) = first
            && let Some(position) = positions.iter().find(|position| position.partition == chunk.partition)
        {
            *chunk = self.insist(node, position, bytes)?;
            self.pass_gap(node, position, chunk)?;
        }
        Ok((chunks, admitted, session))
    }

    /// The headers of the batches at these positions, as far as a few responses of this size have them. A missing one says nothing.
    pub fn first_batches(
        &mut self,
        mut positions: BTreeMap<Partition, i64>,
        bytes: usize,
    ) -> Result<BTreeMap<Partition, BatchHeader>, ClientError> {
        let mut found = BTreeMap::new();
        loop {
            let (by_leader, before) = (self.by_leader(&Vec::from_iter(positions.keys().cloned()))?, found.len());
            let make = |node, version| {
                let led = Vec::from_iter(by_leader[&node].iter().map(|partition| Position::new(partition.clone(), positions[partition])));
                let mut request = request(&led, bytes, Duration::ZERO, version);
                request.topics.iter_mut().flat_map(|topic| &mut topic.partitions).for_each(|one| one.partition_max_bytes = FIRST_BYTES);
                request
            };
            for answer in self.call_each(&Vec::from_iter(by_leader.keys().copied()), make) {
                for (name, data) in answer?.responses.iter().flat_map(|topic| topic.partitions.iter().map(|data| (&topic.topic, data))) {
                    let partition = (name.to_string(), data.partition_index);
                    let Some(offset) = positions.get(&partition) else { continue };
                    let header = BatchHeader::parse(&chunk(partition.clone(), *offset, data.clone()).batches).ok();
                    found.extend(header.map(|header| (partition, header)));
                }
            }
            positions.retain(|partition, _| !found.contains_key(partition));
            if found.len() == before {
                return Ok(found);
            }
        }
    }

    /// Fetches one partition and gives its leader time, but draws no conclusion from an empty answer: for a check of a copy.
    pub fn read_patiently(&mut self, position: &Position) -> Result<Chunk, ClientError> {
        let node = self.by_leader(std::slice::from_ref(&position.partition))?.into_keys().next().unwrap_or(-1);
        self.insist(node, position, RESPONSE_BYTES)
    }

    /// The aborted transaction of the batch at this position, and perhaps others that are open there: producer ids and first offsets.
    pub fn aborted_at(&mut self, position: &Position) -> Result<Vec<(i64, i64)>, ClientError> {
        self.retry(|cluster| {
            let node = cluster.by_leader(std::slice::from_ref(&position.partition))?.into_keys().next().unwrap_or(-1);
            let wait = cluster.patience().min(cluster.settings.answer / 2);
            let make = |version| request(std::slice::from_ref(position), 1, wait, version).with_isolation_level(1);
            let data =
                cluster.call(&To::Node(node), make)?.responses.pop().and_then(|mut topic| topic.partitions.pop()).unwrap_or_default();
            // Without a batch the answer says nothing, as while a new leader learns its transactions.
            let is_silent = data.error_code == 0 && data.records.is_none_or(|records| records.is_empty());
            let code = if is_silent { ErrorCode::OffsetNotAvailable.code() } else { data.error_code };
            ClientError::check(code, None, || format!("cannot fetch {} at offset {}", named(&position.partition), position.offset))?;
            Ok(data.aborted_transactions.into_iter().flatten().map(|one| (*one.producer_id, one.first_offset)).collect())
        })
    }

    /// How long a leader gets to return records that it has. An operation's time limit allows for further tries.
    pub fn patience(&self) -> Duration {
        (self.timeout() / 3).min(PATIENCE_MAX)
    }

    /// Asks for one partition until its leader returns a batch, or [`Cluster::patience`] is over.
    fn insist(&mut self, node: i32, position: &Position, bytes: usize) -> Result<Chunk, ClientError> {
        let deadline = world::now() + self.patience();
        let mut backoff = Backoff::until(deadline);
        loop {
            let chunk = self.fetch_alone(node, position, bytes, deadline.saturating_duration_since(world::now()))?;
            if !chunk.is_unanswered() || !self.pause(&mut backoff)? {
                return Ok(chunk);
            }
        }
    }

    /// One fetch of one partition. The empty answer of a leader that throttles tells nothing, so it has no high watermark.
    pub(super) fn fetch_alone(&mut self, node: i32, position: &Position, bytes: usize, wait: Duration) -> Result<Chunk, ClientError> {
        let asked = self.ask_batches(node, vec![position.clone()], bytes, wait)?;
        let mut answer = self.receive_chunks(asked, |_| ())?;
        let nothing = || chunk(position.partition.clone(), position.offset, PartitionData::default().with_high_watermark(-1));
        let is_told = |chunk: &Chunk| !answer.is_throttled || !chunk.is_unanswered();
        Ok(answer.chunks.pop().filter(is_told).unwrap_or_else(nothing))
    }

    /// Moves a chunk that has stayed empty to the end of the log if that is a gap, and otherwise gives it a retriable error.
    fn pass_gap(&mut self, node: i32, position: &Position, chunk: &mut Chunk) -> Result<(), ClientError> {
        if !chunk.is_unanswered() {
            return Ok(());
        }
        if chunk.high_watermark < 0 || !self.is_gap(node, position)? {
            chunk.error = ErrorCode::OffsetNotAvailable;
            return Ok(());
        }
        let offsets = format!("offsets {} to {}", chunk.offset, chunk.high_watermark - 1);
        let notice = format!("{}: {offsets} are skipped, because compaction has left no record there", named(&chunk.partition));
        (self.settings.notify)(&notice);
        chunk.next_offset = chunk.high_watermark;
        Ok(())
    }

    fn receive_chunks<T>(&mut self, asked: Asked, admit: impl FnOnce(usize) -> T) -> Result<Answer<T>, ClientError> {
        let (node, wait) = (asked.node, asked.wait + self.settings.answer);
        let size = self.connection(node, Lane::Long)?.announced("Fetch", wait);
        let admitted = admit(self.after(node, Lane::Long, size)?);
        let answer = self.receive::<FetchRequest>(node, Lane::Long, asked.sent, wait)?;
        let (is_throttled, mut session) = (answer.throttle_time_ms > 0, asked.session);
        if matches!(ErrorCode::from_code(answer.error_code), ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch) {
            return Ok(Answer { chunks: Vec::new(), positions: asked.positions, is_throttled, session: None, admitted });
        }
        ClientError::check(answer.error_code, None, || format!("fetching from broker {node}"))?;
        let names: BTreeMap<Uuid, &str> = asked.positions.iter().map(|position| (position.topic_id, &*position.partition.0)).collect();
        let offsets: BTreeMap<&Partition, i64> = asked.positions.iter().map(|position| (&position.partition, position.offset)).collect();
        let mut chunks = Vec::new();
        for topic in answer.responses {
            let name = if topic.topic.is_empty() { names.get(&topic.topic_id).copied().unwrap_or_default() } else { topic.topic.as_str() };
            for data in topic.partitions {
                let partition = (name.to_owned(), data.partition_index);
                chunks.extend(offsets.get(&partition).copied().map(|offset| chunk(partition, offset, data)));
            }
        }
        session.iter_mut().for_each(|session| session.complete(answer.session_id, &mut chunks, is_throttled));
        Ok(Answer { chunks, positions: asked.positions, is_throttled, session, admitted })
    }
}

fn request(positions: &[Position], bytes: usize, wait: Duration, version: i16) -> FetchRequest {
    let bytes = i32::try_from(bytes).unwrap_or(i32::MAX);
    // Several partitions share a response, so that several shards and nodes of the target write at once.
    let share = bytes / positions.len().clamp(1, 4) as i32;
    let partition = |position: &Position| {
        FetchPartition::default()
            .with_partition(position.partition.1)
            .with_current_leader_epoch(position.leader_epoch)
            .with_fetch_offset(position.offset)
            .with_partition_max_bytes(share)
    };
    let topics = positions.chunk_by(|a, b| a.partition.0 == b.partition.0).map(|run| {
        let topic = FetchTopic::default().with_partitions(run.iter().map(partition).collect());
        if version >= BY_ID_VERSION { topic.with_topic_id(run[0].topic_id) } else { topic.with_topic(topic_name(&run[0].partition.0)) }
    });
    FetchRequest::default().with_max_wait_ms(millis(wait)).with_min_bytes(1).with_max_bytes(bytes).with_topics(topics.collect())
}

/// Keeps the whole batches that reach `offset`. A response may end in the middle of a batch.
fn chunk(partition: Partition, offset: i64, data: PartitionData) -> Chunk {
    let records = data.records.unwrap_or_default();
    let (mut start, mut end, mut next_offset, mut error) = (0, 0, offset, ErrorCode::from_code(data.error_code));
    while error == ErrorCode::None {
        let rest = &records[end..];
        match BatchHeader::parse(rest) {
            Ok(header) if header.size_bytes() > rest.len() => break,
            Ok(header) if header.base_offset.checked_add(i64::from(header.last_offset_delta) + 1).is_some() => {
                end += header.size_bytes();
                next_offset = next_offset.max(header.next_offset());
                start = if next_offset == offset { end } else { start };
            }
            // The next fetch begins with these bytes, and reports them.
            _ if start < end => break,
            _ if matches!(rest.get(MAGIC_AT), Some(0 | 1)) => error = ErrorCode::UnsupportedForMessageFormat,
            Err(BatchError::Truncated { .. }) => break,
            _ => error = ErrorCode::InvalidRecord,
        }
    }
    let (log_start, high_watermark) = (data.log_start_offset, data.high_watermark);
    Chunk { partition, offset, batches: records.slice(start..end), next_offset, log_start, high_watermark, error }
}

#[cfg(test)]
mod tests {
    use coreline_wire::record::BatchBuilder;

    use super::*;

    #[test]
    fn only_whole_batches_of_the_present_format_are_kept() {
        let batch = |offset| {
            let mut builder = BatchBuilder::new().base_offset(offset);
            (0..2).for_each(|_| builder.push(0, None, Some(b"v"), &[]));
            builder.build().unwrap()
        };
        let read = |offset, parts: &[&[u8]]| {
            let chunk = chunk(("t".into(), 0), offset, PartitionData::default().with_records(Some(parts.concat().into())));
            (chunk.batches.len() / batch(0).len(), chunk.next_offset, chunk.error)
        };
        let (first, second, old) = (batch(4), batch(10), [1; 34]);
        assert_eq!(read(5, &[&first, &second]), (2, 12, ErrorCode::None));
        assert_eq!(read(6, &[&first, &second]), (1, 12, ErrorCode::None));
        (0..second.len()).for_each(|cut| assert_eq!(read(4, &[&first, &second[..cut]]), (1, 6, ErrorCode::None)));
        assert_eq!(read(4, &[&first, &old]), (1, 6, ErrorCode::None));
        assert_eq!(read(6, &[&old]), (0, 6, ErrorCode::UnsupportedForMessageFormat));
        assert_eq!(read(6, &[&[9; 80]]), (0, 6, ErrorCode::InvalidRecord));
    }
}
