//! One small fetch from one partition, without a group and without waiting for new records, within the memory of a client's host.

use std::convert::Infallible;
use std::ops::Range;
use std::time::{Duration, Instant};

use coreline_wire::ErrorCode;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;

use super::host::{NO_ROOM, cost_of_response};
use super::offsets::EARLIEST;
use super::records::{Fetched, WalkError, Want, aborted_of, walk};
use super::{ClientError, Cluster, Partition, To, millis, named, topic_name};

/// Limits of a decompressed batch, in bytes. Memory for the second is asked for only when a batch exceeds the first.
pub(super) const UNPACKED_MAX: [usize; 2] = [2 << 20, 16 << 20];
/// Timestamp in ListOffsets that requests the first offset on the leader's disk (KIP-405).
const EARLIEST_LOCAL: i64 = -4;
/// Longest wait of one fetch for records in tiered storage.
const TIER_WAIT: Duration = Duration::from_secs(1);

/// What to fetch from a partition.
#[derive(Clone, Debug)]
pub struct Peek {
    /// The offsets of interest.
    pub offsets: Range<i64>,
    /// Most bytes; a larger batch comes alone.
    pub bytes: i32,
    /// Leave out open and aborted transactions.
    pub committed: bool,
}

/// The result of a fetch.
#[derive(Clone, Debug)]
pub struct Peeked {
    /// Where to go on: after the first offset of interest, and at most at their end.
    pub next: i64,
    /// How much was read.
    pub bytes: usize,
    /// How long the leader took to answer.
    pub waited: Duration,
    /// The offsets of a batch that is too large to decompress.
    pub skipped: Option<Range<i64>>,
    /// The leader's log ends before the offsets of interest do.
    pub is_short: bool,
}

impl Cluster {
    /// Passes records to `each` while it returns true.
    pub fn peek(&mut self, partition: &Partition, peek: &Peek, each: &mut dyn FnMut(&Fetched<'_>) -> bool) -> Result<Peeked, ClientError> {
        let (mut from, end) = (peek.offsets.start, peek.offsets.end);
        let asked = Instant::now();
        let data = self.retry(|cluster| cluster.fetch_from_either_tier(partition, peek))?;
        let waited = asked.elapsed();
        if data.error_code == ErrorCode::OffsetOutOfRange.code() {
            let first = self.offsets_at(std::slice::from_ref(partition), EARLIEST, false)?.get(partition).map_or(0, |at| at.offset);
            let next = if first > from { first.min(end) } else { end };
            return Ok(Peeked { next, bytes: 0, waited, skipped: None, is_short: first <= from });
        }
        let aborted = aborted_of(&data, peek.committed);
        // After an election, the new leader may not yet offer all that the old one did.
        let ends_early = readable_end(&data, peek.committed) < end;
        let (batches, mut skipped) = (data.records.unwrap_or_default(), None);
        let is_short = batches.is_empty() && ends_early;
        let failed = |offset, why| ClientError::Protocol { at: format!("{} at offset {offset}", named(partition)), why };
        for limit in UNPACKED_MAX {
            if !self.has_room_for(batches.len() + limit) {
                return Err(failed(from, NO_ROOM.into()));
            }
            // A large buffer that grew step by step would leave its earlier copies with the allocator.
            let mut scratch = Vec::with_capacity(if skipped.is_some() { limit + UNPACKED_MAX[0] } else { 0 });
            let take = |record: &Fetched<'_>| match record.offset < end {
                true => Ok::<_, Infallible>(if each(record) && record.offset + 1 < end { Want::More } else { Want::Enough }),
                false => Ok(Want::NotThis),
            };
            match walk(batches.clone(), &partition.0, partition.1, from, aborted.clone(), (&mut scratch, limit), take) {
                // An empty response: the last offsets hold no record.
                Ok((next, _)) => {
                    let next = if next > from { next.min(end) } else { end };
                    return Ok(Peeked { next, bytes: batches.len(), waited, skipped: None, is_short });
                }
                Err(WalkError::TooLarge { offsets }) => (from, skipped) = (from.max(offsets.start), Some(offsets)),
                Err(WalkError::Batch { offset, why }) => return Err(failed(offset, format!("the batch is damaged: {why}"))),
            }
        }
        let next = skipped.as_ref().map_or(end, |offsets| offsets.end.min(end));
        Ok(Peeked { next, bytes: batches.len() + UNPACKED_MAX[0], waited, skipped, is_short })
    }

    /// Whether the client's host lets it hold so many bytes of records.
    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        self.settings.host.as_ref().is_none_or(|host| host.room.admit(cost_of_response("Fetch", bytes)))
    }

    /// A leader answers without records while it reads them from tiered storage, which must not pass for offsets without a record.
    fn fetch_from_either_tier(&mut self, partition: &Partition, peek: &Peek) -> Result<PartitionData, ClientError> {
        let from = peek.offsets.start;
        let is_unanswered = |data: &PartitionData| {
            data.error_code == 0
                && from < readable_end(data, peek.committed)
                && data.records.as_ref().is_none_or(|records| records.is_empty())
        };
        let data = self.fetch_one(partition, peek, Duration::ZERO)?;
        if !is_unanswered(&data) || !self.is_below_local_start(partition, from)? {
            return Ok(data);
        }
        let data = self.fetch_one(partition, peek, TIER_WAIT)?;
        if !is_unanswered(&data) {
            return Ok(data);
        }
        let what = format!("cannot fetch {} at offset {from}", named(partition));
        Err(ClientError::kafka(ErrorCode::KafkaStorageError.code(), Some("tiered storage has not returned the records yet"), what))
    }

    fn is_below_local_start(&mut self, partition: &Partition, offset: i64) -> Result<bool, ClientError> {
        match self.offsets_at(std::slice::from_ref(partition), EARLIEST_LOCAL, false) {
            Ok(found) => Ok(found.get(partition).is_some_and(|start| offset < start.offset)),
            // A broker that does not know the question has no tiered storage.
            Err(ClientError::Kafka { code: ErrorCode::UnsupportedVersion | ErrorCode::InvalidRequest, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// `wait` is the longest wait for a first record.
    pub(super) fn fetch_one(&mut self, partition: &Partition, peek: &Peek, wait: Duration) -> Result<PartitionData, ClientError> {
        let leader = self.by_leader(std::slice::from_ref(partition))?.into_keys().next().map_or(To::Any, To::Node);
        let asked = FetchPartition::default()
            .with_partition(partition.1)
            .with_fetch_offset(peek.offsets.start)
            .with_partition_max_bytes(peek.bytes);
        let topic = FetchTopic::default().with_topic(topic_name(&partition.0)).with_partitions(vec![asked]);
        let request =
            FetchRequest::default().with_max_bytes(peek.bytes).with_isolation_level(peek.committed.into()).with_topics(vec![topic]);
        let answer = self.call(&leader, |_| request.with_max_wait_ms(millis(wait)).with_min_bytes(millis(wait).min(1)))?;
        let what = || format!("cannot fetch {}", named(partition));
        ClientError::check(answer.error_code, None, what)?;
        // A client above its quota gets no partition at all, which must not pass for the end of the log.
        let throttled = || ClientError::kafka(ErrorCode::ThrottlingQuotaExceeded.code(), None, what());
        let data = answer.responses.into_iter().flat_map(|topic| topic.partitions).next().ok_or_else(throttled)?;
        if data.error_code != ErrorCode::OffsetOutOfRange.code() {
            ClientError::check(data.error_code, None, what)?;
        }
        Ok(data)
    }
}

/// The offset below which a reader gets records.
pub(super) fn readable_end(data: &PartitionData, committed: bool) -> i64 {
    if committed && data.last_stable_offset >= 0 { data.last_stable_offset } else { data.high_watermark }
}
