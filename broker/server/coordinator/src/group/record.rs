//! Records of `__consumer_offsets`, byte by byte as Kafka writes them: committed offsets and groups, keys and values, tombstones.
//!
//! | record | key | value |
//! |---|---|---|
//! | offset | `version i16 = 0 or 1, group, topic, partition i32` | v0: offset, metadata, committed at; v1: + expires at; v2: as v0; v3: offset, leader epoch, metadata, committed at; v4: v3 in flexible form |
//! | group | `version i16 = 2, group` | v0: type, generation, protocol, leader, members; v1: + rebalance timeout; v2: + time of the state; v3: + instance id; v4: v3 in flexible form |
//!
//! Everything is big-endian. Strings have an i16 length and blobs an i32 length; v4 has compact lengths and tagged fields, of which only
//! the topic id is known. A record without a value is a tombstone. Like Kafka 4.3, this writes offset key v1 with value v4 (v3 without a
//! topic id, v1 with an individual expiry), and group key v2 with value v3. Unlike Kafka, it puts the topic id after a value v1, and a
//! count of partitions (i32) after that id or under tag 10,000 of v4. An [`Interruption`] (i64, u64) has
//! tag 10,001 of v4. The records of the other kinds of groups are in `roster`.
//! Other key versions are skipped.
//!
//! Used by the driver for both directions and by `group::image` for replay.

use bytes::Bytes;
use coreline_wire::encode::Sink;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::primitive::{put_nullable_string, put_string};
use coreline_wire::{DecodeError, Decoder, TopicId};

use crate::group::consumer::record::Consumer;
use crate::group::roster::RosterRecord;
use crate::group::share::Share;
use crate::group::streams::Streams;
use crate::machine::{Encoded, LogRecord};

/// A record of `__consumer_offsets` of a supported kind.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record {
    /// The committed offset of one partition in one group.
    Offset {
        /// The group.
        group: String,
        /// The topic's name.
        topic: String,
        /// The partition.
        partition: i32,
        /// `None` removes it.
        value: Option<OffsetValue>,
    },
    /// A classic group and its members.
    Group {
        /// The group.
        group: String,
        /// `None` removes it.
        value: Option<GroupValue>,
    },
    /// A part of a consumer group (KIP-848).
    Consumer(RosterRecord<Consumer>),
    /// A part of a share group (KIP-932).
    Share(RosterRecord<Share>),
    /// A part of a streams group (KIP-1071).
    Streams(RosterRecord<Streams>),
}

/// A committed offset.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetValue {
    /// Offset of the next record to consume.
    pub offset: Offset,
    /// Leader epoch of the record before that offset; -1 when unknown.
    pub leader_epoch: LeaderEpoch,
    /// Metadata string of the client.
    pub metadata: String,
    /// Wall clock of the commit, milliseconds.
    pub commit_timestamp_ms: i64,
    /// Individual expiry (OffsetCommit v2 to v4), milliseconds; -1 for none.
    pub expire_timestamp_ms: i64,
    /// Id of the topic; zero when unknown.
    pub topic_id: TopicId,
    /// How many partitions that topic had at the group's first offset in it; see `added_partitions.rs`. Stored only with a topic id.
    pub first_partitions: Option<i32>,
    /// With the offset -1: how the place is found that a member had when the topic was deleted. Stored only with a topic id.
    pub interruption: Option<Interruption>,
}

/// Who has asked a partition's leader where to begin, and when; see `interruption.rs`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Interruption {
    /// It has not asked before this time, in milliseconds since 1970.
    pub since_ms: i64,
    /// Its [`client_key`](crate::messages::client_key).
    pub client: u64,
}

impl Interruption {
    /// No leader remembers that far back, so the place is the first record.
    pub const UNKNOWN: Interruption = Interruption { since_ms: 0, client: 0 };

    fn to_bytes(self) -> Vec<u8> {
        [self.since_ms.to_be_bytes(), self.client.to_be_bytes()].concat()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Interruption> {
        let (since, client) = bytes.split_first_chunk()?;
        Some(Interruption { since_ms: i64::from_be_bytes(*since), client: u64::from_be_bytes(client.try_into().ok()?) })
    }
}

/// The state of a classic group between rebalances.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GroupValue {
    /// `consumer`, `connect`, ...; empty for a group that never had a member.
    pub protocol_type: String,
    /// The generation.
    pub generation: i32,
    /// The assignor of the generation; `None` in an empty group.
    pub protocol: Option<String>,
    /// Member id of the leader.
    pub leader: Option<String>,
    /// When the group entered this state, wall clock milliseconds; -1 if unknown.
    pub state_timestamp_ms: i64,
    /// The members; this broker writes them in order of their ids.
    pub members: Vec<MemberValue>,
}

/// A member of a classic group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberValue {
    /// Its id.
    pub member_id: String,
    /// Its static name.
    pub instance_id: Option<String>,
    /// The client's name for itself.
    pub client_id: String,
    /// Its address, `/127.0.0.1`.
    pub client_host: String,
    /// Time in which it must rejoin; -1 in records of version 0, where the session timeout applies.
    pub rebalance_timeout_ms: i32,
    /// The member is removed after this time without a heartbeat.
    pub session_timeout_ms: i32,
    /// Its metadata for the generation's protocol; opaque.
    pub subscription: Bytes,
    /// Its assignment; opaque.
    pub assignment: Bytes,
}

/// Why a record cannot be encoded or decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecordError {
    /// The bytes end inside a field, or a length exceeds them.
    #[error("a record of a coordinator's topic ends inside a field")]
    Truncated,
    /// A string is not UTF-8.
    #[error("a text in a record of a coordinator's topic is not UTF-8")]
    NotUtf8,
    /// A required field is null.
    #[error("a field of a record of a coordinator's topic is null and must not be")]
    UnexpectedNull,
    /// The version of the value is newer than the supported ones.
    #[error("version {0} of a value in a coordinator's topic is not known")]
    ValueVersion(i16),
    /// The state of a transaction is none that is written to the log.
    #[error("state {0} of a transaction is not known")]
    State(u8),
    /// A string has more than 32,767 bytes, or a blob more than 2^31 - 1.
    #[error("a text or blob is too long for a record of a coordinator's topic")]
    TooLong,
}

impl From<DecodeError> for RecordError {
    fn from(_: DecodeError) -> Self {
        RecordError::Truncated
    }
}

const OFFSET_KEY_VERSION: i16 = 1;
const GROUP_KEY_VERSION: i16 = 2;
/// The first version with a field for the topic id.
const OFFSET_VALUE_VERSION_WITH_TOPIC_ID: i16 = 4;
const OFFSET_VALUE_VERSION: i16 = 3;
/// The last version with a field for an individual expiry.
const OFFSET_VALUE_VERSION_WITH_EXPIRY: i16 = 1;
const GROUP_VALUE_VERSION: i16 = 3;
const TOPIC_ID_TAG: u32 = 0;
/// Far from the tags that Kafka will give next. Its tools and earlier releases skip it.
const FIRST_PARTITIONS_TAG: u32 = 10_000;
const INTERRUPTION_TAG: u32 = 10_001;
const NEWEST_VALUE_VERSION: i16 = 4;
const FIRST_FLEXIBLE_VALUE_VERSION: i16 = 4;
/// Smallest encoding of a member: two empty strings and a session timeout, two empty blobs, one member id (flexible form).
const MEMBER_BYTES_MIN: usize = 3 + 4 + 2 + 1;

impl Record {
    /// The group that the record belongs to.
    pub fn group(&self) -> &str {
        match self {
            Record::Offset { group, .. } | Record::Group { group, .. } => group,
            Record::Consumer(record) => &record.group,
            Record::Share(record) => &record.group,
            Record::Streams(record) => &record.group,
        }
    }
}

impl LogRecord for Record {
    type Error = RecordError;

    fn encode(&self) -> Result<Encoded, RecordError> {
        let mut key = Vec::with_capacity(64);
        let value = match self {
            Record::Offset { group, topic, partition, value } => {
                key.i16(OFFSET_KEY_VERSION);
                put_text(&mut key, group)?;
                put_text(&mut key, topic)?;
                key.i32(*partition);
                value.as_ref().map(encode_offset).transpose()?
            }
            Record::Group { group, value } => {
                key.i16(GROUP_KEY_VERSION);
                put_text(&mut key, group)?;
                value.as_ref().map(encode_group).transpose()?
            }
            Record::Consumer(record) => return record.encode(),
            Record::Share(record) => return record.encode(),
            Record::Streams(record) => return record.encode(),
        };
        Ok((key.into(), value.map(Bytes::from)))
    }

    /// Ignores bytes after the last known field, as Kafka does. Other versions of keys belong to other kinds of groups.
    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, RecordError> {
        let key = &mut Decoder::new(key);
        let record = match key.i16()? {
            0 | 1 => {
                let group = Form::Classic.text(key)?;
                let topic = Form::Classic.text(key)?;
                let partition = key.i32()?;
                Record::Offset { group, topic, partition, value: value.map(decode_offset).transpose()? }
            }
            GROUP_KEY_VERSION => Record::Group { group: Form::Classic.text(key)?, value: value.map(decode_group).transpose()? },
            number @ 10..=15 => return Ok(RosterRecord::decode(number, key, value)?.map(Record::Share)),
            number @ 17..=23 => return Ok(RosterRecord::decode(number, key, value)?.map(Record::Streams)),
            other => return Ok(RosterRecord::decode(other, key, value)?.map(Record::Consumer)),
        };
        Ok(Some(record))
    }
}

fn encode_offset(value: &OffsetValue) -> Result<Vec<u8>, RecordError> {
    let mut out = Vec::with_capacity(64 + value.metadata.len());
    if value.expire_timestamp_ms >= 0 {
        out.i16(OFFSET_VALUE_VERSION_WITH_EXPIRY);
        out.i64(value.offset.get());
        put_text(&mut out, &value.metadata)?;
        out.i64(value.commit_timestamp_ms);
        out.i64(value.expire_timestamp_ms);
        // No version has both fields. Kafka's tools and earlier releases ignore what follows the last one.
        if value.topic_id != TopicId::ZERO {
            out.put(&value.topic_id.0);
            out.extend(value.first_partitions.into_iter().flat_map(i32::to_be_bytes));
        }
    } else if value.topic_id != TopicId::ZERO {
        out.i16(OFFSET_VALUE_VERSION_WITH_TOPIC_ID);
        out.i64(value.offset.get());
        out.i32(value.leader_epoch.get());
        put_compact_text(&mut out, &value.metadata)?;
        out.i64(value.commit_timestamp_ms);
        out.unsigned_varint(1 + u32::from(value.first_partitions.is_some()) + u32::from(value.interruption.is_some()));
        out.unsigned_varint(TOPIC_ID_TAG);
        out.unsigned_varint(value.topic_id.0.len() as u32);
        out.put(&value.topic_id.0);
        if let Some(count) = value.first_partitions {
            out.unsigned_varint(FIRST_PARTITIONS_TAG);
            out.unsigned_varint(size_of::<i32>() as u32);
            out.i32(count);
        }
        if let Some(bytes) = value.interruption.map(Interruption::to_bytes) {
            out.unsigned_varint(INTERRUPTION_TAG);
            out.unsigned_varint(bytes.len() as u32);
            out.put(&bytes);
        }
    } else {
        out.i16(OFFSET_VALUE_VERSION);
        out.i64(value.offset.get());
        out.i32(value.leader_epoch.get());
        put_text(&mut out, &value.metadata)?;
        out.i64(value.commit_timestamp_ms);
    }
    Ok(out)
}

fn decode_offset(bytes: &[u8]) -> Result<OffsetValue, RecordError> {
    let cursor = &mut Decoder::new(bytes);
    let version = value_version(cursor)?;
    let form = Form::of(version);
    let offset = Offset::new(cursor.i64()?);
    let leader_epoch = if version >= 3 { LeaderEpoch::new(cursor.i32()?) } else { LeaderEpoch::NONE };
    let metadata = form.text(cursor)?;
    let commit_timestamp_ms = cursor.i64()?;
    let expire_timestamp_ms = if version == 1 { cursor.i64()? } else { -1 };
    let mut topic_id = cursor.rest().first_chunk().filter(|_| version == 1).map_or(TopicId::ZERO, |id| TopicId(*id));
    let count = |bytes: &[u8]| bytes.first_chunk().copied().map(i32::from_be_bytes);
    let after_id = cursor.rest().get(size_of::<TopicId>()..).filter(|_| version == 1).unwrap_or_default();
    let (mut first_partitions, mut interruption) = (count(after_id), None);
    form.tags(cursor, |tag, bytes| match tag {
        TOPIC_ID_TAG => topic_id = bytes.try_into().map_or(topic_id, TopicId),
        FIRST_PARTITIONS_TAG => first_partitions = count(bytes),
        INTERRUPTION_TAG => interruption = Interruption::from_bytes(bytes),
        _ => {}
    })?;
    Ok(OffsetValue { offset, leader_epoch, metadata, commit_timestamp_ms, expire_timestamp_ms, topic_id, first_partitions, interruption })
}

fn encode_group(value: &GroupValue) -> Result<Vec<u8>, RecordError> {
    let mut out = Vec::with_capacity(256);
    out.i16(GROUP_VALUE_VERSION);
    put_text(&mut out, &value.protocol_type)?;
    out.i32(value.generation);
    put_nullable_text(&mut out, value.protocol.as_deref())?;
    put_nullable_text(&mut out, value.leader.as_deref())?;
    out.i64(value.state_timestamp_ms);
    out.i32(i32::try_from(value.members.len()).map_err(|_| RecordError::TooLong)?);
    for member in &value.members {
        put_text(&mut out, &member.member_id)?;
        put_nullable_text(&mut out, member.instance_id.as_deref())?;
        put_text(&mut out, &member.client_id)?;
        put_text(&mut out, &member.client_host)?;
        out.i32(member.rebalance_timeout_ms);
        out.i32(member.session_timeout_ms);
        put_blob(&mut out, &member.subscription)?;
        put_blob(&mut out, &member.assignment)?;
    }
    Ok(out)
}

fn decode_group(bytes: &[u8]) -> Result<GroupValue, RecordError> {
    let cursor = &mut Decoder::new(bytes);
    let version = value_version(cursor)?;
    let form = Form::of(version);
    let protocol_type = form.text(cursor)?;
    let generation = cursor.i32()?;
    let protocol = form.nullable_text(cursor)?;
    let leader = form.nullable_text(cursor)?;
    let state_timestamp_ms = if version >= 2 { cursor.i64()? } else { -1 };
    let count = form.count(cursor)?;
    if count > cursor.remaining() / MEMBER_BYTES_MIN {
        return Err(RecordError::Truncated);
    }
    let members = (0..count).map(|_| decode_member(cursor, version)).collect::<Result<_, _>>()?;
    form.tags(cursor, |_, _| {})?;
    Ok(GroupValue { protocol_type, generation, protocol, leader, state_timestamp_ms, members })
}

fn decode_member(cursor: &mut Decoder<'_>, version: i16) -> Result<MemberValue, RecordError> {
    let form = Form::of(version);
    let member = MemberValue {
        member_id: form.text(cursor)?,
        instance_id: if version >= 3 { form.nullable_text(cursor)? } else { None },
        client_id: form.text(cursor)?,
        client_host: form.text(cursor)?,
        rebalance_timeout_ms: if version >= 1 { cursor.i32()? } else { -1 },
        session_timeout_ms: cursor.i32()?,
        subscription: form.blob(cursor)?,
        assignment: form.blob(cursor)?,
    };
    form.tags(cursor, |_, _| {})?;
    Ok(member)
}

fn value_version(cursor: &mut Decoder<'_>) -> Result<i16, RecordError> {
    match cursor.i16()? {
        version @ 0..=NEWEST_VALUE_VERSION => Ok(version),
        other => Err(RecordError::ValueVersion(other)),
    }
}

/// How lengths are encoded: fixed up to v3, compact with tagged fields from v4.
#[derive(Clone, Copy)]
pub(crate) enum Form {
    Classic,
    Flexible,
}

impl Form {
    fn of(value_version: i16) -> Self {
        if value_version >= FIRST_FLEXIBLE_VALUE_VERSION { Form::Flexible } else { Form::Classic }
    }

    pub(crate) fn text(self, cursor: &mut Decoder<'_>) -> Result<String, RecordError> {
        self.nullable_text(cursor)?.ok_or(RecordError::UnexpectedNull)
    }

    pub(crate) fn nullable_text(self, cursor: &mut Decoder<'_>) -> Result<Option<String>, RecordError> {
        let len = match self {
            Form::Classic => i64::from(cursor.i16()?),
            Form::Flexible => i64::from(cursor.unsigned_varint()?) - 1,
        };
        let Ok(len) = usize::try_from(len) else { return Ok(None) };
        let text = std::str::from_utf8(cursor.bytes(len)?).map_err(|_| RecordError::NotUtf8)?;
        Ok(Some(text.to_owned()))
    }

    pub(crate) fn blob(self, cursor: &mut Decoder<'_>) -> Result<Bytes, RecordError> {
        let len = self.count(cursor)?;
        Ok(Bytes::copy_from_slice(cursor.bytes(len)?))
    }

    pub(crate) fn count(self, cursor: &mut Decoder<'_>) -> Result<usize, RecordError> {
        let count = match self {
            Form::Classic => i64::from(cursor.i32()?),
            Form::Flexible => i64::from(cursor.unsigned_varint()?) - 1,
        };
        usize::try_from(count).map_err(|_| RecordError::UnexpectedNull)
    }

    /// Reads the tagged fields and passes them to `visit`, which ignores unknown ones.
    pub(crate) fn tags(self, cursor: &mut Decoder<'_>, mut visit: impl FnMut(u32, &[u8])) -> Result<(), RecordError> {
        if let Form::Flexible = self {
            for _ in 0..cursor.unsigned_varint()? {
                let tag = cursor.unsigned_varint()?;
                let len = cursor.unsigned_varint()?;
                visit(tag, cursor.bytes(len as usize)?);
            }
        }
        Ok(())
    }
}

pub(crate) fn put_text(out: &mut Vec<u8>, text: &str) -> Result<(), RecordError> {
    put_nullable_text(out, Some(text))
}

fn put_nullable_text(out: &mut Vec<u8>, text: Option<&str>) -> Result<(), RecordError> {
    put_nullable_string(out, text.map(fitting).transpose()?, false);
    Ok(())
}

pub(crate) fn put_compact_text(out: &mut Vec<u8>, text: &str) -> Result<(), RecordError> {
    put_string(out, fitting(text)?, true);
    Ok(())
}

/// Refuses a text that would be cut. Both forms have the limit of the classic one, so that a value can be written in either.
fn fitting(text: &str) -> Result<&str, RecordError> {
    if text.len() <= super::TEXT_BYTES_MAX { Ok(text) } else { Err(RecordError::TooLong) }
}

fn put_blob(out: &mut Vec<u8>, blob: &[u8]) -> Result<(), RecordError> {
    out.i32(i32::try_from(blob.len()).map_err(|_| RecordError::TooLong)?);
    out.put(blob);
    Ok(())
}

#[cfg(test)]
mod tests;
