//! `Topics`: the floor's offsets, and its records for Produce, Fetch and ShareFetch. No I/O.
//!
//! Readers at the end get the real batches, which pass through memory. For a backlog they get the partition's largest batch over and over.
//! With a store, they get a batch only once it may be acknowledged.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use coreline_wire::message::fetch::{FetchPartitionResponse, FetchTopicResponse};
use coreline_wire::message::produce::{ProducePartitionResponse, ProduceTopicResponse};
use coreline_wire::message::share::{Acquired, Outcome, SharePartition};
use coreline_wire::message::{FetchRequest, FetchResponse, ProduceRequest, ProduceResponse};
use coreline_wire::record::batch::patch_base_offset;
use coreline_wire::record::{BatchHeader, Origin, RawBatch};
use coreline_wire::{ErrorCode, TopicId, TopicPartition};

use super::store::{LogId, LogsState};

/// Batches for readers at the end, over all partitions. The oldest give way. Also the most for one fetch.
const PASSING_BYTES_MAX: usize = 64 << 20;
/// With more, topics are refused. The largest scenario fits, with its unused partitions.
const PARTITIONS_MAX: usize = 1_200_000;
/// Share groups of one partition. More get an error.
const SHARE_GROUPS_MAX: usize = 1_000;
const BASE_OFFSET_BYTES: usize = 8;

#[derive(Default)]
pub(super) struct Topics {
    ids: BTreeMap<String, u128>,
    partitions: BTreeMap<u128, Vec<Partition>>,
    partition_count: usize,
    last_id: u128,
    /// Topic, partition and size of each batch in memory, oldest first.
    passing: VecDeque<(u128, i32, usize)>,
    passing_bytes: usize,
    batches: u64,
    /// Only the storing floor has them.
    pub(super) logs: Option<LogsState>,
    /// In the order of their tickets.
    undurable: VecDeque<Undurable>,
}

/// A batch that waits for its commit.
struct Undurable {
    ticket: u64,
    topic: u128,
    index: i32,
    records: i64,
    pieces: Vec<Bytes>,
}

#[derive(Clone, Default)]
struct Partition {
    /// For readers.
    end: i64,
    next_offset: i64,
    has_readers: bool,
    /// The pieces of each, with its base offset.
    passing: VecDeque<(i64, Vec<Bytes>)>,
    /// Its records, and its bytes after the base offset.
    largest: (i64, Bytes),
    /// The next offset of each share group.
    shared: BTreeMap<String, i64>,
}

/// What a share fetch may still take.
pub(super) struct Room {
    records: i64,
    bytes: usize,
    /// Otherwise it takes the whole of its last batch.
    is_exact: bool,
}

impl Room {
    pub(super) fn new(records: i32, bytes: i32, is_exact: bool) -> Room {
        Room { records: records.into(), bytes: usize::try_from(bytes).unwrap_or(0).min(PASSING_BYTES_MAX), is_exact }
    }
}

impl Topics {
    pub(super) fn new(logs: Option<LogsState>) -> Topics {
        Topics { logs, ..Topics::default() }
    }

    /// The answer to a Produce that was just taken may be sent when `durable()` reaches this.
    pub(super) fn ticket(&self) -> u64 {
        self.logs.as_ref().map_or(0, LogsState::ticket)
    }

    pub(super) fn durable(&self) -> u64 {
        self.logs.as_ref().map_or(0, LogsState::durable)
    }

    /// Whether the disk is too far behind for more requests.
    pub(super) fn is_full(&self) -> bool {
        self.logs.as_ref().is_some_and(LogsState::is_full)
    }

    /// Batches that readers can get.
    pub(super) fn batches(&self) -> u64 {
        self.batches
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.ids.keys().cloned().collect()
    }

    /// Id and number of partitions.
    pub(super) fn describe(&self, name: &str) -> Option<(u128, i32)> {
        let id = self.ids.get(name)?;
        Some((*id, self.partitions.get(id)?.len() as i32))
    }

    pub(super) fn create(&mut self, name: &str, partitions: i32) -> ErrorCode {
        let count = partitions.max(1) as usize;
        if self.ids.contains_key(name) {
            return ErrorCode::TopicAlreadyExists;
        }
        if count + self.partition_count > PARTITIONS_MAX {
            return ErrorCode::InvalidPartitions;
        }
        self.partition_count += count;
        // Kafka reserves the id 1.
        self.last_id += 2;
        self.ids.insert(name.to_owned(), self.last_id);
        self.partitions.insert(self.last_id, vec![Partition::default(); count]);
        if let Some(logs) = &mut self.logs {
            (0..count).for_each(|index| logs.create(log_id(self.last_id, index)));
        }
        ErrorCode::None
    }

    pub(super) fn delete(&mut self, name: &str) -> ErrorCode {
        let Some(id) = self.ids.remove(name) else { return ErrorCode::UnknownTopicOrPartition };
        let count = self.partitions.remove(&id).map_or(0, |partitions| partitions.len());
        self.partition_count -= count;
        if let Some(logs) = &mut self.logs {
            (0..count).for_each(|index| logs.remove(log_id(id, index)));
        }
        ErrorCode::None
    }

    pub(super) fn end(&mut self, name: &str, index: i32) -> Option<i64> {
        Some(self.partition(self.id(name, TopicId::ZERO), index)?.end)
    }

    fn id(&self, name: &str, id: TopicId) -> u128 {
        if id.is_zero() { self.ids.get(name).copied().unwrap_or(0) } else { u128::from_be_bytes(id.0) }
    }

    fn partition(&mut self, id: u128, index: i32) -> Option<&mut Partition> {
        self.partitions.get_mut(&id)?.get_mut(usize::try_from(index).ok()?)
    }

    pub(super) fn produce(&mut self, request: &ProduceRequest) -> ProduceResponse {
        let topics = request.topics.iter().map(|topic| {
            let id = self.id(&topic.name, topic.topic_id);
            let partitions = topic.partitions.iter().map(|asked| {
                let appended = self.append(id, asked.index, asked.records.as_ref().unwrap_or(&Bytes::new()));
                let (error_code, base_offset) = (appended.err().unwrap_or(ErrorCode::None), appended.unwrap_or(-1));
                ProducePartitionResponse { index: asked.index, error_code, base_offset, log_append_time_ms: -1, ..Default::default() }
            });
            ProduceTopicResponse { name: topic.name.clone(), topic_id: topic.topic_id, partitions: partitions.collect() }
        });
        ProduceResponse { topics: topics.collect(), ..Default::default() }
    }

    fn append(&mut self, id: u128, index: i32, batch: &Bytes) -> Result<i64, ErrorCode> {
        let header = BatchHeader::parse(batch).ok().filter(|header| header.record_count > 0).ok_or(ErrorCode::CorruptMessage)?;
        if self.logs.is_some() {
            RawBatch::new(batch.clone()).validate(Origin::Client { zstd_allowed: true }).map_err(|error| error.error_code())?;
        }
        let partition = self.partition(id, index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let base_offset = partition.next_offset;
        let records = i64::from(header.record_count);
        partition.next_offset += records;
        if let Some(logs) = &mut self.logs {
            let pieces = logs.append(log_id(id, index as usize), base_offset, batch);
            self.undurable.push_back(Undurable { ticket: logs.ticket(), topic: id, index, records, pieces });
            self.show_durable();
        } else {
            self.show(id, index, records, || {
                let mut copy = batch.to_vec();
                patch_base_offset(&mut copy, base_offset);
                vec![copy.into()]
            });
        }
        Ok(base_offset)
    }

    /// Gives readers the batches whose commit has ended.
    pub(super) fn show_durable(&mut self) {
        let durable = self.durable();
        while let Some(batch) = self.undurable.pop_front_if(|batch| batch.ticket <= durable) {
            self.show(batch.topic, batch.index, batch.records, || batch.pieces);
        }
    }

    /// Gives readers a partition's next batch. Its pieces are made only if somebody may ask for them.
    fn show(&mut self, id: u128, index: i32, records: i64, pieces: impl FnOnce() -> Vec<Bytes>) {
        let Some(partition) = self.partition(id, index) else { return };
        let base_offset = partition.end;
        partition.end += records;
        let is_largest = records > partition.largest.0;
        let pieces = if is_largest || partition.has_readers { pieces() } else { Vec::new() };
        if is_largest {
            partition.largest = (records, Bytes::from(pieces.concat()).slice(BASE_OFFSET_BYTES..));
        }
        if partition.has_readers {
            let bytes = pieces.iter().map(Bytes::len).sum();
            partition.passing.push_back((base_offset, pieces));
            self.passing.push_back((id, index, bytes));
            self.passing_bytes += bytes;
        }
        while self.passing_bytes > PASSING_BYTES_MAX
            && let Some((id, index, bytes)) = self.passing.pop_front()
        {
            self.passing_bytes -= bytes;
            self.partition(id, index).and_then(|partition| partition.passing.pop_front());
        }
        self.batches += 1;
    }

    pub(super) fn has(&mut self, id: TopicPartition) -> bool {
        self.partition(self.id("", id.topic), id.partition).is_some()
    }

    /// The next records for a share group, if there are some and there is room.
    pub(super) fn acquire(&mut self, group: &str, id: TopicPartition, room: &mut Room) -> Option<SharePartition> {
        let (partition, mut answer) = (self.partition(self.id("", id.topic), id.partition)?, SharePartition::new(id));
        partition.has_readers = true;
        let known = partition.shared.get(group).copied();
        if known.is_none() && partition.shared.len() >= SHARE_GROUPS_MAX {
            answer.fetched = Outcome::new(ErrorCode::InvalidRequest, format!("the floor takes {SHARE_GROUPS_MAX} share groups"));
            return Some(answer);
        }
        let first_offset = known.unwrap_or(0);
        let mut next = first_offset;
        while next < partition.end && room.records > 0 && room.bytes > 0 {
            let (offsets, pieces) = partition.batch_with(next);
            // Clients skip what they have only at the start of an answer.
            if offsets.start < next && next > first_offset {
                break;
            }
            let taken = (offsets.end - next).min(if room.is_exact { room.records } else { i64::MAX });
            (next, room.records) = (next + taken, room.records - taken);
            room.bytes = room.bytes.saturating_sub(pieces.iter().map(Bytes::len).sum());
            answer.records.extend(pieces);
        }
        (next > first_offset).then(|| {
            partition.shared.insert(group.to_owned(), next);
            SharePartition { acquired: vec![Acquired { first_offset, last_offset: next - 1, delivery_count: 1 }], ..answer }
        })
    }

    /// `None` if the fetch has to wait.
    pub(super) fn fetch(&mut self, request: &FetchRequest, is_due: bool) -> Option<FetchResponse<Bytes>> {
        let size = |bytes: i32| usize::try_from(bytes).unwrap_or(0).min(PASSING_BYTES_MAX);
        let (mut sum, most) = (0, size(request.max_bytes).max(1));
        let topics = request.topics.iter().map(|topic| {
            let id = self.id(&topic.name, topic.topic_id);
            let partitions = topic.partitions.iter().map(|asked| {
                let answer = FetchPartitionResponse { partition: asked.partition, preferred_read_replica: -1, ..Default::default() };
                let Some(partition) = self.partition(id, asked.partition) else {
                    return FetchPartitionResponse { error_code: ErrorCode::UnknownTopicOrPartition, ..answer };
                };
                let records = partition.read(asked.fetch_offset.max(0), size(asked.partition_max_bytes).min(most.saturating_sub(sum)));
                sum += records.iter().map(Bytes::len).sum::<usize>();
                FetchPartitionResponse { records, high_watermark: partition.end, last_stable_offset: partition.end, ..answer }
            });
            FetchTopicResponse { name: topic.name.clone(), topic_id: topic.topic_id, partitions: partitions.collect() }
        });
        let topics = topics.collect();
        (is_due || sum >= size(request.min_bytes)).then(|| FetchResponse { topics, ..Default::default() })
    }
}

fn log_id(topic: u128, index: usize) -> LogId {
    LogId { topic: topic as u64, partition: index as u32 }
}

impl Partition {
    /// The offsets and bytes of the batch that has an offset below the end.
    fn batch_with(&mut self, offset: i64) -> (Range<i64>, Vec<Bytes>) {
        let later = self.passing.partition_point(|(base, _)| *base <= offset);
        let end = self.passing.get(later).map_or(self.end, |(base, _)| *base);
        let base = later.checked_sub(1).map_or(offset.min(end - self.largest.0).max(0), |own| self.passing[own].0);
        (base..end.min(base + self.largest.0), self.read(offset, 1))
    }

    /// The last batch may exceed the room.
    fn read(&mut self, mut offset: i64, mut room: usize) -> Vec<Bytes> {
        self.has_readers = true;
        let (mut pieces, (records, body)) = (Vec::new(), &self.largest);
        let backlog_end = self.passing.front().map_or(self.end, |(base, _)| *base);
        while room > 0 && offset < backlog_end {
            // The last one overlaps with that before it, and clients skip what they have. They do so only at the start of an answer.
            let base = offset.min(backlog_end - records).max(0);
            if base < offset && !pieces.is_empty() {
                return pieces;
            }
            pieces.extend([Bytes::copy_from_slice(&base.to_be_bytes()), body.clone()]);
            (offset, room) = (base + records, room.saturating_sub(BASE_OFFSET_BYTES + body.len()));
        }
        let first = self.passing.partition_point(|(base, _)| *base <= offset).saturating_sub(1);
        for (_, batch) in self.passing.range(first..) {
            if room == 0 || offset >= self.end {
                break;
            }
            room = room.saturating_sub(batch.iter().map(Bytes::len).sum());
            pieces.extend_from_slice(batch);
        }
        pieces
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::record::batch::patch_crc;

    use super::*;
    use crate::floor::store::Sizes;
    use crate::result::floor::Route;

    #[test]
    fn the_storing_floor_refuses_a_damaged_batch_and_shows_no_batch_before_its_commit() {
        let mut batch = vec![0; 80];
        // Its length, its format, and one record of no producer.
        (batch[11], batch[16], batch[60]) = (68, 2, 1);
        batch[43..57].fill(0xff);
        patch_crc(&mut batch);
        let mut damaged = batch.clone();
        damaged[70] ^= 1;
        for (route, shown) in [(Route::Twice, 0), (Route::Behind, 1)] {
            let mut topics = Topics::new(Some(LogsState::new(route, Sizes::SMALL)));
            topics.create("orders", 1);
            assert_eq!(topics.append(2, 0, &damaged.clone().into()), Err(ErrorCode::CorruptMessage));
            assert_eq!(topics.append(2, 0, &batch.clone().into()), Ok(0));
            assert_eq!((topics.end("orders", 0), topics.ticket() <= topics.durable()), (Some(shown), shown == 1));
        }
    }
}
