//! The answer half of Fetch: record data between encoded fields, and its codec. Versions are listed in the parent module.

use bytes::{Bytes, BytesMut};

use crate::api::ApiKey;
use crate::decode::{DecodeError, Decoder};
use crate::encode::{Sink, joined};
use crate::error_code::ErrorCode;
use crate::ids::{PartitionIndex, TopicId};
use crate::message::chunk::{Chunk, SpanLen};
use crate::message::current_leader::{LeaderIdAndEpoch, NodeEndpoint};
use crate::message::topic::{min_topic_size, read_topic, skip_tags, write_no_tags, write_topic};
use crate::message::{read_array, served};
use crate::primitive::{WireString, put_array, put_bytes_len, put_null_array};
use crate::tagged_field;

/// The answer to a Fetch request, with `S` standing for record data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchResponse<S> {
    /// How long the client is muted because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// Outcome of the request as a whole (v7 on).
    pub error_code: ErrorCode,
    /// Fetch session (v7 on), 0 for none.
    pub session_id: i32,
    /// Results, by topic.
    pub topics: Vec<FetchTopicResponse<S>>,
    /// Endpoints of the leaders named in the partitions (v16 on).
    pub node_endpoints: Vec<NodeEndpoint>,
}

impl<S> Default for FetchResponse<S> {
    fn default() -> Self {
        FetchResponse { throttle_time_ms: 0, error_code: ErrorCode::None, session_id: 0, topics: Vec::new(), node_endpoints: Vec::new() }
    }
}

/// Results for one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchTopicResponse<S> {
    /// Name; empty from v13 on.
    pub name: WireString,
    /// Id; zero before v13.
    pub topic_id: TopicId,
    /// Results, by partition.
    pub partitions: Vec<FetchPartitionResponse<S>>,
}

/// Result for one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchPartitionResponse<S> {
    /// Partition number.
    pub partition: PartitionIndex,
    /// Outcome.
    pub error_code: ErrorCode,
    /// High watermark, -1 when unknown.
    pub high_watermark: i64,
    /// Last stable offset, -1 when unknown.
    pub last_stable_offset: i64,
    /// First offset of the log (v5 on), -1 when unknown.
    pub log_start_offset: i64,
    /// Where the fetcher's log diverges from ours (v12 on).
    pub diverging_epoch: Option<EpochEndOffset>,
    /// Leader to turn to instead (v12 on).
    pub current_leader: Option<LeaderIdAndEpoch>,
    /// Snapshot to fetch instead (v12 on; metadata quorum only).
    pub snapshot_id: Option<SnapshotId>,
    /// Transactions aborted within the returned range; `None` under read uncommitted.
    pub aborted_transactions: Option<Vec<AbortedTransaction>>,
    /// Replica to read from instead (v11 on), -1 for none.
    pub preferred_read_replica: i32,
    /// Record data, whole batches, in order. Empty means none.
    pub records: Vec<S>,
}

impl<S> Default for FetchPartitionResponse<S> {
    fn default() -> Self {
        FetchPartitionResponse {
            partition: 0,
            error_code: ErrorCode::None,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            diverging_epoch: None,
            current_leader: None,
            snapshot_id: None,
            aborted_transactions: None,
            preferred_read_replica: -1,
            records: Vec::new(),
        }
    }
}

impl<S> FetchPartitionResponse<S> {
    /// The answer for a partition that failed with `error_code`, everything else unset.
    pub fn failed(partition: PartitionIndex, error_code: ErrorCode) -> Self {
        FetchPartitionResponse { partition, error_code, ..Self::default() }
    }
}

/// The largest epoch the leader has at or below the fetcher's, and where it ends (KIP-595).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochEndOffset {
    /// Leader epoch, -1 when none.
    pub epoch: i32,
    /// Its end offset, exclusive, -1 when none.
    pub end_offset: i64,
}

/// Names a metadata snapshot (KIP-630).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotId {
    /// End offset of the snapshot.
    pub end_offset: i64,
    /// Its epoch.
    pub epoch: i32,
}

/// An aborted transaction that overlaps the returned range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AbortedTransaction {
    /// Producer of the transaction.
    pub producer_id: i64,
    /// Its first offset in the partition.
    pub first_offset: i64,
}

/// Encodes an answer piece by piece: the head, then each topic with its partitions, then the end. The number of topics and of each topic's
/// partitions is said beforehand. So an answer of very many partitions need not be encoded at one go.
#[derive(Debug)]
pub struct FetchEncoder {
    version: i16,
    fields: BytesMut,
}

/// Fields are collected in blocks of so many bytes, which the chunks between record data share.
const FIELD_BLOCK_BYTES: usize = 8 * 1024;
/// The first block: enough for an answer of one or two partitions.
const FIRST_BLOCK_BYTES: usize = 256;

impl Sink for BlockSink<'_> {
    #[inline]
    fn put(&mut self, bytes: &[u8]) {
        if self.0.capacity() - self.0.len() < bytes.len() {
            self.0.reserve(bytes.len().max(FIELD_BLOCK_BYTES));
        }
        self.0.extend_from_slice(bytes);
    }
}

struct BlockSink<'a>(&'a mut BytesMut);

/// Writes the fields of an answer to any sink, in the order that [`FetchEncoder`] describes. It has no state but the sink.
#[derive(Debug)]
pub struct FetchFields<'a, W> {
    w: &'a mut W,
    version: i16,
    flexible: bool,
}

impl<'a, W: Sink> FetchFields<'a, W> {
    /// Goes on wherever the answer in `w` has got to. `version` must be a served one.
    #[inline]
    pub fn new(w: &'a mut W, version: i16) -> Self {
        FetchFields { w, version, flexible: ApiKey::Fetch.spec().is_flexible(version) }
    }

    /// The head of an answer of so many topics.
    #[inline(always)]
    pub fn head(&mut self, throttle_time_ms: i32, error_code: ErrorCode, session_id: i32, topics: usize) {
        assert!(ApiKey::Fetch.spec().serves(self.version), "Fetch v{} is not served", self.version);
        self.w.i32(throttle_time_ms);
        if self.version >= 7 {
            self.w.i16(error_code.code());
            self.w.i32(session_id);
        }
        put_array(self.w, topics, self.flexible);
    }

    /// Begins a topic of so many partitions.
    #[inline]
    pub fn topic(&mut self, name: &str, topic_id: TopicId, partitions: usize) {
        write_topic(self.w, name, topic_id, self.version, self.flexible);
        put_array(self.w, partitions, self.flexible);
    }

    /// The fields of a partition that come before its `records_len` bytes of records.
    #[inline(always)]
    pub fn before_records<S: SpanLen>(&mut self, partition: &FetchPartitionResponse<S>, records_len: usize) {
        partition.write_before_records(self.w, self.version, self.flexible);
        put_bytes_len(self.w, records_len, self.flexible);
    }

    /// Those that come after them.
    #[inline(always)]
    pub fn after_records<S>(&mut self, partition: &FetchPartitionResponse<S>) {
        if self.flexible {
            write_tags(self.w, partition.diverging_epoch, partition.current_leader, partition.snapshot_id);
        }
    }

    /// Ends a topic, behind its last partition.
    #[inline]
    pub fn topic_end(&mut self) {
        write_no_tags(self.w, self.flexible);
    }

    /// Ends the answer.
    #[inline]
    pub fn end(self, node_endpoints: &[NodeEndpoint]) {
        if !self.flexible {
            return;
        }
        if self.version >= 16 && !node_endpoints.is_empty() {
            self.w.unsigned_varint(1);
            tagged_field::write_field(self.w, 0, |w| NodeEndpoint::write_array(node_endpoints, w));
        } else {
            tagged_field::write_none(self.w);
        }
    }
}

impl FetchEncoder {
    /// Begins an answer of so many topics in the empty buffer `fields`. `version` must be a served one.
    pub fn begin(fields: BytesMut, version: i16, throttle_time_ms: i32, error_code: ErrorCode, session_id: i32, topics: usize) -> Self {
        let mut encoder = FetchEncoder { version, fields };
        FetchFields::new(&mut encoder.sink(), version).head(throttle_time_ms, error_code, session_id, topics);
        encoder
    }

    /// Begins a topic of so many partitions.
    pub fn topic(&mut self, name: &str, topic_id: TopicId, partitions: usize) {
        FetchFields::new(&mut BlockSink(&mut self.fields), self.version).topic(name, topic_id, partitions);
    }

    /// A partition of the topic with `records_len` bytes of records, which the caller sends itself. If there are any, returns the fields
    /// that come before them.
    pub fn partition<S: SpanLen>(&mut self, partition: &FetchPartitionResponse<S>, records_len: usize) -> Option<Bytes> {
        let version = self.version;
        FetchFields::new(&mut self.sink(), version).before_records(partition, records_len);
        let before = (records_len > 0).then(|| self.fields.split().freeze());
        FetchFields::new(&mut self.sink(), version).after_records(partition);
        before
    }

    /// Ends a topic, behind its last partition.
    pub fn topic_end(&mut self) {
        FetchFields::new(&mut BlockSink(&mut self.fields), self.version).topic_end();
    }

    /// Ends the answer. Returns the fields after the last records, if there are any.
    pub fn end(mut self, node_endpoints: &[NodeEndpoint]) -> Option<Bytes> {
        FetchFields::new(&mut BlockSink(&mut self.fields), self.version).end(node_endpoints);
        (!self.fields.is_empty()).then(|| self.fields.freeze())
    }

    fn sink(&mut self) -> BlockSink<'_> {
        BlockSink(&mut self.fields)
    }
}

impl<S: SpanLen> FetchResponse<S> {
    /// Encodes the body at one go; see [`FetchEncoder`].
    pub fn encode(self, version: i16) -> Vec<Chunk<S>> {
        let (fields, mut chunks) = (BytesMut::with_capacity(FIRST_BLOCK_BYTES), Vec::new());
        let mut encoder = FetchEncoder::begin(fields, version, self.throttle_time_ms, self.error_code, self.session_id, self.topics.len());
        for topic in self.topics {
            encoder.topic(&topic.name, topic.topic_id, topic.partitions.len());
            for partition in topic.partitions {
                chunks.extend(encoder.partition(&partition, partition.records_len()).map(Chunk::Bytes));
                // An empty span would read as the end of a file to whoever sends it.
                chunks.extend(partition.records.into_iter().filter(|span| span.span_len() > 0).map(Chunk::Span));
            }
            encoder.topic_end();
        }
        chunks.extend(encoder.end(&self.node_endpoints).map(Chunk::Bytes));
        chunks
    }
}

impl<S: SpanLen> FetchPartitionResponse<S> {
    /// Bytes of record data.
    pub(crate) fn records_len(&self) -> usize {
        self.records.iter().map(SpanLen::span_len).sum()
    }

    #[inline(always)]
    fn write_before_records<W: Sink>(&self, w: &mut W, version: i16, flexible: bool) {
        w.put(&joined::<22>(&[
            &self.partition.to_be_bytes(),
            &self.error_code.code().to_be_bytes(),
            &self.high_watermark.to_be_bytes(),
            &self.last_stable_offset.to_be_bytes(),
        ]));
        if version >= 5 {
            w.i64(self.log_start_offset);
        }
        match &self.aborted_transactions {
            Some(aborted) => {
                put_array(w, aborted.len(), flexible);
                for transaction in aborted {
                    w.i64(transaction.producer_id);
                    w.i64(transaction.first_offset);
                    write_no_tags(w, flexible);
                }
            }
            None => put_null_array(w, flexible),
        }
        if version >= 11 {
            w.i32(self.preferred_read_replica);
        }
    }
}

#[inline]
fn write_tags<W: Sink>(w: &mut W, diverging: Option<EpochEndOffset>, leader: Option<LeaderIdAndEpoch>, snapshot: Option<SnapshotId>) {
    let leader = leader.filter(|leader| *leader != LeaderIdAndEpoch::UNKNOWN);
    let count = diverging.is_some() as u32 + leader.is_some() as u32 + snapshot.is_some() as u32;
    w.unsigned_varint(count);
    if let Some(diverging) = diverging {
        tagged_field::write_field(w, 0, |w| {
            w.i32(diverging.epoch);
            w.i64(diverging.end_offset);
            w.u8(0);
        });
    }
    if let Some(leader) = leader {
        tagged_field::write_field(w, 1, |w| leader.write(w));
    }
    if let Some(snapshot) = snapshot {
        tagged_field::write_field(w, 2, |w| {
            w.i64(snapshot.end_offset);
            w.i32(snapshot.epoch);
            w.u8(0);
        });
    }
}

impl FetchResponse<Bytes> {
    /// Decodes a response body, as a client does. Records and strings share `body`'s memory.
    pub fn decode(body: &Bytes, version: i16) -> Result<Self, DecodeError> {
        let flexible = served(ApiKey::Fetch, version)?.is_flexible(version);
        let mut d = Decoder::new(body);
        let mut out = FetchResponse { throttle_time_ms: d.i32()?, ..Default::default() };
        if version >= 7 {
            out.error_code = ErrorCode::from_code(d.i16()?);
            out.session_id = d.i32()?;
        }
        out.topics = read_array(&mut d, flexible, min_topic_size(version, flexible), |d| {
            let (name, topic_id) = read_topic(d, body, version, flexible)?;
            let partitions = read_array(d, flexible, 25, |d| FetchPartitionResponse::decode(d, body, version, flexible))?;
            skip_tags(d, flexible)?;
            Ok(FetchTopicResponse { name, topic_id, partitions })
        })?;
        if flexible {
            tagged_field::read(&mut d, |d, tag, _| {
                if tag == 0 && version >= 16 {
                    out.node_endpoints = NodeEndpoint::decode_array(d, body)?;
                    return Ok(true);
                }
                Ok(false)
            })?;
        }
        d.finish()?;
        Ok(out)
    }
}

impl FetchPartitionResponse<Bytes> {
    fn decode(d: &mut Decoder<'_>, body: &Bytes, version: i16, flexible: bool) -> Result<Self, DecodeError> {
        let mut out = FetchPartitionResponse {
            partition: d.i32()?,
            error_code: ErrorCode::from_code(d.i16()?),
            high_watermark: d.i64()?,
            last_stable_offset: d.i64()?,
            ..Default::default()
        };
        if version >= 5 {
            out.log_start_offset = d.i64()?;
        }
        if let Some(count) = d.nullable_array(flexible, 16)? {
            let mut aborted = Vec::with_capacity(count);
            for _ in 0..count {
                aborted.push(AbortedTransaction { producer_id: d.i64()?, first_offset: d.i64()? });
                skip_tags(d, flexible)?;
            }
            out.aborted_transactions = Some(aborted);
        }
        if version >= 11 {
            out.preferred_read_replica = d.i32()?;
        }
        if let Some(range) = d.nullable_bytes(flexible)?.filter(|range| !range.is_empty()) {
            out.records.push(body.slice(range));
        }
        if flexible {
            tagged_field::read(d, |d, tag, _| {
                match tag {
                    0 => {
                        out.diverging_epoch = Some(EpochEndOffset { epoch: d.i32()?, end_offset: d.i64()? });
                        tagged_field::skip(d)?;
                    }
                    1 => out.current_leader = Some(LeaderIdAndEpoch::decode(d)?),
                    2 => {
                        out.snapshot_id = Some(SnapshotId { end_offset: d.i64()?, epoch: d.i32()? });
                        tagged_field::skip(d)?;
                    }
                    _ => return Ok(false),
                }
                Ok(true)
            })?;
        }
        Ok(out)
    }
}
