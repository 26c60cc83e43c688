//! `ReadBatches`: a stretch of a log in memory, from which several fetches take their records.
//!
//! A batch of which a fetch has acquired only a part is cut down to that part. Kafka sends all of it each time.

use std::ops::Range;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use coreline_storage::log::Reader;
use coreline_storage::log::aborted::Aborted;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::message::share::Acquired;
use coreline_wire::record::excerpt::IndexedBatch;
use coreline_wire::record::{BatchHeader, Compression, Record};

use super::queue::ShareQueue;
use crate::coordinator::share::acquire::Extent;
use crate::fetch_session::FetchWant;
use crate::limits;
use crate::partition::messages::{FetchPart, Fetched, PartitionReply, PartitionRequest, Source};
use crate::request::Chunk;
use crate::runtime::blocking;
use crate::shard::{Shard, ShardReply};
use crate::spare::List;

/// Larger batches, and all compressed ones, are indexed on a pool thread.
const INDEXED_HERE_BYTES_MAX: usize = 1 << 20;

pub(super) struct ReadBatches {
    from: Offset,
    committed_only: bool,
    bytes: Bytes,
    extents: Vec<Extent>,
    /// The number of the batch that was cut last, and its index unless it cannot be cut.
    indexed: Option<(usize, Option<IndexedBatch>)>,
}

/// Reads a queue's log like a consumer.
pub(super) async fn fetch(shard: &Shard, queue: &ShareQueue, from: Offset, max_bytes: i32, committed_only: bool) -> Fetched {
    let want = FetchWant { fetch_offset: from, max_bytes, current_leader_epoch: queue.epoch, last_fetched_epoch: LeaderEpoch::NONE };
    let parts =
        List::of(FetchPart { partition: queue.key.partition, want, source: Source::Leader, committed_only, reader: Reader::Copying });
    let fetched = match Rc::clone(&shard.partitions).serve(PartitionRequest::FetchRead { parts, max_bytes }).await {
        ShardReply::Partition(PartitionReply::Fetched(answers)) => answers.into_iter().next(),
        _ => None,
    };
    fetched.unwrap_or_else(|| Fetched::failed(ErrorCode::UnknownServerError))
}

impl ReadBatches {
    pub(super) async fn read(shard: &Shard, queue: &ShareQueue, from: Offset, committed_only: bool) -> Result<ReadBatches, ErrorCode> {
        let mut fetched = fetch(shard, queue, from, limits::SHARE_READ_BYTES, committed_only).await;
        match fetched.error {
            ErrorCode::None if fetched.bytes == 0 && fetched.limited => return Err(ErrorCode::KafkaStorageError),
            // The second: the log start offset has just passed `from`.
            ErrorCode::None | ErrorCode::OffsetOutOfRange => {}
            error => return Err(error),
        }
        fetched.aborted.sort_unstable_by_key(|aborted| (aborted.producer_id, aborted.last_offset));
        let (bytes, mut extents, mut position) = (join(&fetched.records).await?, Vec::new(), 0);
        while position < bytes.len() {
            let header = BatchHeader::parse(&bytes[position..]).ok().filter(|header| header.size_bytes() <= bytes.len() - position);
            let header = header.ok_or(ErrorCode::CorruptMessage)?;
            extents.push(Extent {
                offsets: header.base_offset.into()..header.next_offset().into(),
                bytes: position..position + header.size_bytes(),
                is_void: header.record_count == 0 || header.attributes.is_control() || is_aborted(&header, &fetched.aborted),
            });
            position += header.size_bytes();
        }
        let end = if committed_only { fetched.last_stable_offset } else { fetched.high_watermark };
        if extents.is_empty() && from < end {
            // Compaction has left nothing.
            extents.push(Extent { offsets: from..end, bytes: 0..0, is_void: true });
        }
        Ok(ReadBatches { from, committed_only, bytes, extents, indexed: None })
    }

    pub(super) fn extents(&self) -> &[Extent] {
        &self.extents
    }

    pub(super) fn end(&self) -> Offset {
        self.extents.last().map_or(self.from, |last| last.offsets.end)
    }

    /// Whether a read from this offset would start with these batches.
    pub(super) fn has(&self, offset: Offset, committed_only: bool) -> bool {
        self.committed_only == committed_only && (self.from..self.end()).contains(&offset)
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.bytes.len() + self.indexed.iter().flat_map(|(_, batch)| batch).map(IndexedBatch::size_bytes).sum::<usize>()
    }

    /// Adds the batches that have these offsets.
    pub(super) async fn add_records(&mut self, mut acquired: &[Acquired], records: &mut Vec<Bytes>) {
        // Whole batches that follow each other go out as one piece.
        let mut whole: Option<Range<usize>> = None;
        let mut at = acquired.first().map_or(0, |first| self.locate(first.first_offset.into()));
        while !acquired.is_empty() {
            let Extent { offsets, bytes, .. } = self.extents[at].clone();
            let (first, last) = (offsets.start.get(), offsets.end.previous().get());
            let inside = acquired.iter().take_while(move |range| range.first_offset <= last);
            let inside = inside.map(move |range| range.first_offset.max(first)..=range.last_offset.min(last));
            let count: i64 = inside.clone().map(|range| range.end() - range.start() + 1).sum();
            let is_cut = count > 0 && 3 * count <= 2 * (offsets.end - offsets.start);
            let excerpt = if is_cut { self.index(at).await.and_then(|batch| batch.excerpt(inside)) } else { None };
            if count > 0 && excerpt.is_none() {
                whole = Some(whole.map_or(bytes.start, |whole| whole.start)..bytes.end);
            } else {
                records.extend(whole.take().map(|whole| self.bytes.slice(whole)).into_iter().chain(excerpt));
            }
            acquired = &acquired[acquired.partition_point(|range| range.last_offset <= last)..];
            at += 1;
        }
        records.extend(whole.map(|whole| self.bytes.slice(whole)));
    }

    /// The record with this offset, if it is still there and can be unpacked.
    pub(super) async fn record(&mut self, offset: Offset) -> Option<Record<'_>> {
        self.index(self.locate(offset)).await?.record(offset.get())
    }

    fn locate(&self, offset: Offset) -> usize {
        self.extents.partition_point(|extent| extent.offsets.end <= offset)
    }

    async fn index(&mut self, at: usize) -> Option<&IndexedBatch> {
        if self.indexed.as_ref().is_none_or(|(known, _)| *known != at) {
            let batch = self.bytes.slice(self.extents.get(at)?.bytes.clone());
            let is_quick = batch.len() <= INDEXED_HERE_BYTES_MAX && BatchHeader::parse(&batch).ok()?.compression()? == Compression::None;
            let index = move || IndexedBatch::new(batch, limits::SHARE_UNPACKED_BYTES_MAX);
            self.indexed = Some((at, if is_quick { index() } else { blocking::compute(index).await }));
        }
        self.indexed.as_ref()?.1.as_ref()
    }
}

/// `aborted` is sorted by producer and offset.
fn is_aborted(header: &BatchHeader, aborted: &[Aborted]) -> bool {
    let (producer, offset) = (header.producer_id.into(), Offset::new(header.base_offset));
    let next = aborted.get(aborted.partition_point(|one| (one.producer_id, one.last_offset) < (producer, offset)));
    header.attributes.is_transactional() && next.is_some_and(|one| one.producer_id == producer && one.first_offset <= offset)
}

/// The bytes of a read in one piece.
async fn join(chunks: &[Chunk]) -> Result<Bytes, ErrorCode> {
    let mut joined = BytesMut::new();
    for chunk in chunks {
        let bytes = chunk.load().await.map_err(|_| ErrorCode::KafkaStorageError)?;
        if chunks.len() == 1 {
            return Ok(bytes);
        }
        if joined.is_empty() {
            joined.reserve(chunks.iter().map(Chunk::len).sum());
        }
        joined.extend_from_slice(&bytes);
    }
    Ok(joined.freeze())
}
