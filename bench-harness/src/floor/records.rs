//! `Topics`: the floor's offsets, and its records for Produce, Fetch and ShareFetch. No I/O.
//!
//! Readers at the end get the real batches, which pass through memory. For a backlog they get the partition's largest batch over and over.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use coreline_wire::message::fetch::{FetchPartitionResponse, FetchTopicResponse};
use coreline_wire::message::produce::{ProducePartitionResponse, ProduceTopicResponse};
use coreline_wire::message::share::{Acquired, Outcome, SharePartition};
use coreline_wire::message::{FetchRequest, FetchResponse, ProduceRequest, ProduceResponse};
use coreline_wire::record::BatchHeader;
use coreline_wire::record::batch::patch_base_offset;
use coreline_wire::{ErrorCode, TopicId, TopicPartition};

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
}

#[derive(Clone, Default)]
struct Partition {
    end: i64,
    has_readers: bool,
    /// Each with its base offset.
    passing: VecDeque<(i64, Bytes)>,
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
    /// Batches that were produced.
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
        ErrorCode::None
    }

    pub(super) fn delete(&mut self, name: &str) -> ErrorCode {
        let Some(id) = self.ids.remove(name) else { return ErrorCode::UnknownTopicOrPartition };
        self.partition_count -= self.partitions.remove(&id).map_or(0, |partitions| partitions.len());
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
                let appended = self.append(id, asked.index, asked.records.as_deref().unwrap_or_default());
                let (error_code, base_offset) = (appended.err().unwrap_or(ErrorCode::None), appended.unwrap_or(-1));
                ProducePartitionResponse { index: asked.index, error_code, base_offset, log_append_time_ms: -1, ..Default::default() }
            });
            ProduceTopicResponse { name: topic.name.clone(), topic_id: topic.topic_id, partitions: partitions.collect() }
        });
        ProduceResponse { topics: topics.collect(), ..Default::default() }
    }

    fn append(&mut self, id: u128, index: i32, batch: &[u8]) -> Result<i64, ErrorCode> {
        let header = BatchHeader::parse(batch).ok().filter(|header| header.record_count > 0).ok_or(ErrorCode::CorruptMessage)?;
        let partition = self.partition(id, index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let (base_offset, records) = (partition.end, i64::from(header.record_count));
        partition.end += records;
        if records > partition.largest.0 {
            partition.largest = (records, Bytes::copy_from_slice(&batch[BASE_OFFSET_BYTES..]));
        }
        if partition.has_readers {
            let mut copy = batch.to_vec();
            patch_base_offset(&mut copy, base_offset);
            partition.passing.push_back((base_offset, copy.into()));
            self.passing.push_back((id, index, batch.len()));
            self.passing_bytes += batch.len();
        }
        while self.passing_bytes > PASSING_BYTES_MAX
            && let Some((id, index, bytes)) = self.passing.pop_front()
        {
            self.passing_bytes -= bytes;
            self.partition(id, index).and_then(|partition| partition.passing.pop_front());
        }
        self.batches += 1;
        Ok(base_offset)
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
            room = room.saturating_sub(batch.len());
            pieces.push(batch.clone());
        }
        pieces
    }
}
