//! ShareFetch and ShareAcknowledge, API keys 78 and 79, versions 1 and 2, both directions. The second is the first without its fetch.
//!
//! - v1: the first stable version (KIP-932)
//! - v2: `record_limit` (KIP-1206) and renewal (KIP-1222)
//!
//! Always flexible; unknown tagged fields are skipped. Partitions are one flat list, where neighbors with the same topic share its entry.

use bytes::{Bytes, BytesMut};

use super::{LeaderIdAndEpoch, NodeEndpoint, read_array, served};
use crate::api::ApiKey;
use crate::decode::{DecodeError, DecodeErrorKind, Decoder};
use crate::encode::Sink;
use crate::error_code::ErrorCode;
use crate::ids::{TopicId, TopicPartition};
use crate::primitive::{WireString, put_array, put_bytes_len, put_nullable_bytes, put_nullable_string};
use crate::tagged_field::{skip, write_none};

/// The session epoch that opens a session.
pub const OPENING_EPOCH: i32 = 0;
/// The session epoch that closes it.
pub const CLOSING_EPOCH: i32 = -1;
/// The acquire mode that never exceeds `max_records`. In mode 0 an acquisition runs to the end of its batch.
pub const RECORD_LIMIT: i8 = 1;

/// Acknowledgement of an offset that has no record.
pub const GAP: u8 = 0;
/// The record is processed.
pub const ACCEPT: u8 = 1;
/// The record should be delivered again.
pub const RELEASE: u8 = 2;
/// The record cannot be processed.
pub const REJECT: u8 = 3;
/// The consumer needs more time.
pub const RENEW: u8 = 4;

/// A request of either API.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShareRequest {
    /// The share group.
    pub group_id: Option<WireString>,
    /// The member, which names the session.
    pub member_id: Option<WireString>,
    /// Counts the requests of the session.
    pub session_epoch: i32,
    /// All zero in ShareAcknowledge.
    pub limits: FetchLimits,
    /// Whether acknowledgements may be [`RENEW`]. From version 2.
    pub renews: bool,
    /// Partitions with their acknowledgements. ShareFetch also adds them to the session.
    pub partitions: Vec<(TopicPartition, Vec<Acknowledgement>)>,
    /// Partitions that ShareFetch removes from the session.
    pub forgotten: Vec<TopicPartition>,
}

/// How much a ShareFetch asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FetchLimits {
    /// Longest wait for `min_bytes`.
    pub max_wait_ms: i32,
    /// Bytes that end the wait.
    pub min_bytes: i32,
    /// Bytes of all batches; the first one may be larger.
    pub max_bytes: i32,
    /// Records of all partitions.
    pub max_records: i32,
    /// Preferred number of records in one [`Acquired`].
    pub batch_size: i32,
    /// 0 or [`RECORD_LIMIT`]. From version 2.
    pub acquire_mode: i8,
}

/// A consumer's verdict on a range of offsets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acknowledgement {
    /// The first offset.
    pub first_offset: i64,
    /// The last offset, inclusive.
    pub last_offset: i64,
    /// One type for all offsets, or one for each.
    pub types: Bytes,
}

/// A response of either API.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareResponse {
    /// How long the connection is muted.
    pub throttle_time_ms: i32,
    /// The outcome of the whole request.
    pub outcome: Outcome,
    /// How long records stay locked. Not in version 1 of ShareAcknowledge.
    pub lock_timeout_ms: i32,
    /// The partitions that have something to report.
    pub partitions: Vec<SharePartition>,
    /// Addresses of the leaders that the partitions name.
    pub node_endpoints: Vec<NodeEndpoint>,
}

/// An error code with its message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// The code, `None` for success.
    pub error: ErrorCode,
    /// The cause, for a person.
    pub message: Option<WireString>,
}

/// One partition of a response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SharePartition {
    /// The partition.
    pub id: TopicPartition,
    /// The outcome of its fetch.
    pub fetched: Outcome,
    /// The outcome of its acknowledgements.
    pub acknowledged: Outcome,
    /// Where to try again.
    pub current_leader: LeaderIdAndEpoch,
    /// Pieces of whole batches; at most one piece after decoding. They may hold records that are not acquired.
    pub records: Vec<Bytes>,
    /// The offsets that the member now holds, ascending.
    pub acquired: Vec<Acquired>,
}

/// A range of offsets that is locked for a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Acquired {
    /// The first offset.
    pub first_offset: i64,
    /// The last offset, inclusive.
    pub last_offset: i64,
    /// Deliveries, including this one.
    pub delivery_count: i16,
}

impl ShareRequest {
    /// Decodes a request body, and ignores what follows it. Strings and types share `body`'s memory.
    pub fn decode(api: ApiKey, body: &Bytes, version: i16) -> Result<ShareRequest, DecodeError> {
        served(api, version)?;
        let (d, fetches) = (&mut Decoder::new(body), api == ApiKey::ShareFetch);
        let (group_id, member_id, session_epoch) = (d.nullable_string(body, true)?, d.nullable_string(body, true)?, d.i32()?);
        let limits = if fetches { FetchLimits::decode(d, version)? } else { FetchLimits::default() };
        let renews = version >= 2 && d.bool()?;
        let partitions = read_topics(d, |d, id| {
            let acknowledgements = read_array(d, true, 8 + 8 + 1 + 1, |d| {
                let (first_offset, last_offset) = (d.i64()?, d.i64()?);
                let types = d.nullable_bytes(true)?.ok_or_else(|| d.error(DecodeErrorKind::UnexpectedNull))?;
                d.charge(types.len())?;
                skip(d).map(|()| Acknowledgement { first_offset, last_offset, types: body.slice(types) })
            })?;
            skip(d).map(|()| (id, acknowledgements))
        })?;
        let forgotten = if fetches { read_topics(d, |_, id| Ok(id))? } else { Vec::new() };
        skip(d).map(|()| ShareRequest { group_id, member_id, session_epoch, limits, renews, partitions, forgotten })
    }

    /// Writes the request body.
    pub fn write<W: Sink>(&self, api: ApiKey, version: i16, w: &mut W) {
        put_nullable_string(w, self.group_id.as_deref(), true);
        put_nullable_string(w, self.member_id.as_deref(), true);
        w.i32(self.session_epoch);
        if api == ApiKey::ShareFetch {
            let FetchLimits { max_wait_ms, min_bytes, max_bytes, max_records, batch_size, acquire_mode } = self.limits;
            [max_wait_ms, min_bytes, max_bytes, max_records, batch_size].into_iter().for_each(|limit| w.i32(limit));
            if version >= 2 {
                w.i8(acquire_mode);
            }
        }
        if version >= 2 {
            w.u8(u8::from(self.renews));
        }
        let fields = |w: &mut W, (_, acknowledgements): &(TopicPartition, Vec<Acknowledgement>)| {
            put_array(w, acknowledgements.len(), true);
            for one in acknowledgements {
                w.i64(one.first_offset);
                w.i64(one.last_offset);
                put_nullable_bytes(w, Some(&one.types), true);
                write_none(w);
            }
            write_none(w);
        };
        write_topics(w, &self.partitions, |(id, _)| *id, fields);
        if api == ApiKey::ShareFetch {
            write_topics(w, &self.forgotten, |id| *id, |_, _| {});
        }
        write_none(w);
    }
}

impl FetchLimits {
    fn decode(d: &mut Decoder<'_>, version: i16) -> Result<FetchLimits, DecodeError> {
        Ok(FetchLimits {
            max_wait_ms: d.i32()?,
            min_bytes: d.i32()?,
            max_bytes: d.i32()?,
            max_records: d.i32()?,
            batch_size: d.i32()?,
            acquire_mode: if version >= 2 { d.i8()? } else { 0 },
        })
    }
}

impl Acknowledgement {
    /// The same type for all offsets from `first_offset` to `last_offset`.
    pub fn all(first_offset: i64, last_offset: i64, kind: u8) -> Acknowledgement {
        Acknowledgement { first_offset, last_offset, types: Bytes::from(vec![kind]) }
    }
}

impl ShareResponse {
    /// A response without partitions.
    pub fn of(outcome: Outcome) -> ShareResponse {
        ShareResponse { throttle_time_ms: 0, outcome, lock_timeout_ms: 0, partitions: Vec::new(), node_endpoints: Vec::new() }
    }

    /// Passes the body to `send` piece by piece. The fields are written into `w`; records are not copied.
    pub fn encode(&self, api: ApiKey, version: i16, mut w: BytesMut, mut send: impl FnMut(Bytes)) {
        let fetches = api == ApiKey::ShareFetch;
        w.i32(self.throttle_time_ms);
        self.outcome.write(&mut w);
        if fetches || version >= 2 {
            w.i32(self.lock_timeout_ms);
        }
        write_topics(&mut w, &self.partitions, |partition| partition.id, |w, partition| partition.write(fetches, w, &mut send));
        NodeEndpoint::write_array(&self.node_endpoints, &mut w);
        write_none(&mut w);
        send(w.freeze());
    }

    /// Decodes a response body. Strings and records share `body`'s memory.
    pub fn decode(api: ApiKey, body: &Bytes, version: i16) -> Result<ShareResponse, DecodeError> {
        served(api, version)?;
        let (d, fetches) = (&mut Decoder::new(body), api == ApiKey::ShareFetch);
        let response = ShareResponse {
            throttle_time_ms: d.i32()?,
            outcome: Outcome::decode(d, body)?,
            lock_timeout_ms: if fetches || version >= 2 { d.i32()? } else { 0 },
            partitions: read_topics(d, |d, id| SharePartition::decode(id, fetches, d, body))?,
            node_endpoints: NodeEndpoint::decode_array(d, body)?,
        };
        skip(d).map(|()| response)
    }
}

impl SharePartition {
    /// A partition without errors and records.
    pub fn new(id: TopicPartition) -> SharePartition {
        let (records, acquired) = (Vec::new(), Vec::new());
        SharePartition { id, fetched: Outcome::OK, acknowledged: Outcome::OK, current_leader: LeaderIdAndEpoch::UNKNOWN, records, acquired }
    }

    /// Bytes of its records.
    pub fn record_bytes(&self) -> usize {
        self.records.iter().map(Bytes::len).sum()
    }

    fn write(&self, fetches: bool, w: &mut BytesMut, send: &mut impl FnMut(Bytes)) {
        if fetches {
            self.fetched.write(w);
        }
        self.acknowledged.write(w);
        self.current_leader.write(w);
        if fetches {
            put_bytes_len(w, self.record_bytes(), true);
            if !self.records.is_empty() {
                send(w.split().freeze());
                self.records.iter().cloned().for_each(send);
            }
            put_array(w, self.acquired.len(), true);
            for range in &self.acquired {
                w.i64(range.first_offset);
                w.i64(range.last_offset);
                w.i16(range.delivery_count);
                write_none(w);
            }
        }
        write_none(w);
    }

    fn decode(id: TopicPartition, fetches: bool, d: &mut Decoder<'_>, body: &Bytes) -> Result<SharePartition, DecodeError> {
        let mut partition = SharePartition::new(id);
        if fetches {
            partition.fetched = Outcome::decode(d, body)?;
        }
        (partition.acknowledged, partition.current_leader) = (Outcome::decode(d, body)?, LeaderIdAndEpoch::decode(d)?);
        if fetches {
            partition.records.extend(d.nullable_bytes(true)?.filter(|range| !range.is_empty()).map(|range| body.slice(range)));
            partition.acquired = read_array(d, true, 8 + 8 + 2 + 1, |d| {
                let range = Acquired { first_offset: d.i64()?, last_offset: d.i64()?, delivery_count: d.i16()? };
                skip(d).map(|()| range)
            })?;
        }
        skip(d).map(|()| partition)
    }
}

impl Outcome {
    /// Success.
    pub const OK: Outcome = Outcome { error: ErrorCode::None, message: None };

    /// An error with its cause.
    pub fn new(error: ErrorCode, message: impl Into<WireString>) -> Outcome {
        Outcome { error, message: Some(message.into()) }
    }

    fn write(&self, w: &mut BytesMut) {
        w.i16(self.error.code());
        put_nullable_string(w, self.message.as_deref(), true);
    }

    fn decode(d: &mut Decoder<'_>, body: &Bytes) -> Result<Outcome, DecodeError> {
        Ok(Outcome { error: ErrorCode::from_code(d.i16()?), message: d.nullable_string(body, true)? })
    }
}

impl From<ErrorCode> for Outcome {
    fn from(error: ErrorCode) -> Outcome {
        Outcome { error, message: None }
    }
}

/// Reads topics with their partitions. `fields` reads what follows the number of a partition.
fn read_topics<'a, T>(
    d: &mut Decoder<'a>,
    mut fields: impl FnMut(&mut Decoder<'a>, TopicPartition) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let mut all = Vec::new();
    for _ in 0..d.array(true, 16 + 1 + 1)? {
        let topic = TopicId(d.uuid()?);
        for _ in 0..d.array(true, 4)? {
            let partition = d.i32()?;
            all.push(fields(d, TopicPartition { topic, partition })?);
        }
        skip(d)?;
    }
    Ok(all)
}

fn write_topics<W: Sink, T>(w: &mut W, all: &[T], id: impl Fn(&T) -> TopicPartition, mut fields: impl FnMut(&mut W, &T)) {
    let topics = || all.chunk_by(|a, b| id(a).topic == id(b).topic);
    put_array(w, topics().count(), true);
    for partitions in topics() {
        w.put(&id(&partitions[0]).topic.0);
        put_array(w, partitions.len(), true);
        for partition in partitions {
            w.i32(id(partition).partition);
            fields(w, partition);
        }
        write_none(w);
    }
}
