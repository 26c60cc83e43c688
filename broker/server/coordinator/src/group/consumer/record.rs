//! Records of consumer groups (KIP-848) in `__consumer_offsets`, byte by byte as Kafka 4.3 writes them.
//!
//! | record | key | value, version 0, flexible |
//! |---|---|---|
//! | epoch | `3, group` | group epoch; tag 0: hash of the subscribed topics |
//! | member | `5, group, member` | the member's description of itself; tag 0: its protocols, if it uses the classic protocol |
//! | target epoch | `6, group` | epoch of the target assignment; tag 0: when it was computed |
//! | target | `7, group, member` | the partitions assigned to the member in the target assignment |
//! | current | `8, group, member` | epochs, state, partitions that it has and partitions that it must give up; tag 0 of each topic: the
//! epochs in which it got them |
//! | regex | `16, group, regex` | the topics that a subscribed expression matched, with the metadata's version and the time |
//!
//! Keys have the classic encoding. Key 4 (subscription metadata) belongs to Kafka before 4.1 and is neither written nor read. Used by
//! `record`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes};
use coreline_wire::TopicId;

use crate::group::record::{Form, RecordError, get_i16, get_i32, get_i64, get_varint, put_text, put_varint, take};

/// Partitions by topic, without empty sets.
pub type Partitions = BTreeMap<TopicId, BTreeSet<i32>>;
/// Partitions by topic, each with the epoch in which the member got it; without empty maps.
pub type OwnedPartitions = BTreeMap<TopicId, BTreeMap<i32, i32>>;

/// One record of a consumer group. A `value` of `None` removes the entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConsumerRecord {
    /// The group and its epoch.
    Epoch {
        /// The group.
        group: String,
        /// Its epoch.
        value: Option<EpochValue>,
    },
    /// A member's description of itself.
    Member {
        /// The group.
        group: String,
        /// The member.
        member: String,
        /// Its description.
        value: Option<Box<MemberValue>>,
    },
    /// The epoch of the target assignment.
    TargetEpoch {
        /// The group.
        group: String,
        /// Its epoch.
        value: Option<TargetEpochValue>,
    },
    /// A member's partitions in the target assignment.
    Target {
        /// The group.
        group: String,
        /// The member.
        member: String,
        /// The partitions.
        value: Option<Partitions>,
    },
    /// A member's current partitions.
    Current {
        /// The group.
        group: String,
        /// The member.
        member: String,
        /// Its epochs and partitions.
        value: Option<CurrentValue>,
    },
    /// The topics that match a subscribed regular expression.
    Regex {
        /// The group.
        group: String,
        /// The expression.
        regex: String,
        /// The matches.
        value: Option<RegexValue>,
    },
}

/// A group's epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EpochValue {
    /// Increases with each change of the members' subscriptions or of the topics.
    pub epoch: i32,
    /// Hash of all subscribed topics at the last increase of the epoch.
    pub metadata_hash: i64,
}

/// A member's description of itself.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberValue {
    /// KIP-345: its group instance id.
    pub instance_id: Option<String>,
    /// Its rack.
    pub rack_id: Option<String>,
    /// The client's name for itself.
    pub client_id: String,
    /// Its address, `/127.0.0.1`.
    pub client_host: String,
    /// Subscribed topic names.
    pub topics: BTreeSet<String>,
    /// The subscribed regular expression; empty after the member has removed it.
    pub regex: Option<String>,
    /// Time in which it must give up partitions; -1 if unknown.
    pub rebalance_timeout_ms: i32,
    /// The assignor that it prefers.
    pub assignor: Option<String>,
    /// Set for a member that uses the classic protocol.
    pub classic: Option<ClassicValue>,
}

/// JoinGroup data of a member that uses the classic protocol.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClassicValue {
    /// The member is removed after this time without a heartbeat.
    pub session_timeout_ms: i32,
    /// The assignors that it supports, the preferred one first, each with its subscription.
    pub protocols: Vec<(String, Bytes)>,
}

/// The epoch of the target assignment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TargetEpochValue {
    /// The group epoch that it was computed for.
    pub epoch: i32,
    /// Time of the computation, wall clock milliseconds.
    pub timestamp_ms: i64,
}

/// Progress of a member towards its target assignment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
#[repr(i8)]
pub enum MemberState {
    /// It has all partitions of its epoch.
    #[default]
    Stable = 0,
    /// It must give up partitions.
    UnrevokedPartitions = 1,
    /// It waits for partitions that other members must give up.
    UnreleasedPartitions = 2,
    /// Written by a newer version.
    Unknown = 127,
}

impl MemberState {
    fn from_code(code: i8) -> MemberState {
        match code {
            0 => MemberState::Stable,
            1 => MemberState::UnrevokedPartitions,
            2 => MemberState::UnreleasedPartitions,
            _ => MemberState::Unknown,
        }
    }
}

/// A member's current assignment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CurrentValue {
    /// The epoch that its heartbeats must contain; -2 for a static member that has left temporarily.
    pub epoch: i32,
    /// The previous epoch, which it repeats if a response was lost.
    pub previous_epoch: i32,
    /// Progress towards the target.
    pub state: MemberState,
    /// Its partitions.
    pub assigned: OwnedPartitions,
    /// Partitions that it still has but must give up.
    pub revoking: OwnedPartitions,
}

/// The matches of a regular expression.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RegexValue {
    /// Names of topics.
    pub topics: BTreeSet<String>,
    /// Version of the searched metadata.
    pub version: i64,
    /// Time of the search, wall clock milliseconds.
    pub timestamp_ms: i64,
}

const EPOCH_KEY: i16 = 3;
const MEMBER_KEY: i16 = 5;
const TARGET_EPOCH_KEY: i16 = 6;
const TARGET_KEY: i16 = 7;
const CURRENT_KEY: i16 = 8;
const REGEX_KEY: i16 = 16;
const VALUE_VERSION: i16 = 0;
/// Smallest encoding of an array element: an empty string.
const ELEMENT_BYTES_MIN: usize = 1;

impl ConsumerRecord {
    /// The group that the record belongs to.
    pub fn group(&self) -> &str {
        match self {
            ConsumerRecord::Epoch { group, .. }
            | ConsumerRecord::Member { group, .. }
            | ConsumerRecord::TargetEpoch { group, .. }
            | ConsumerRecord::Target { group, .. }
            | ConsumerRecord::Current { group, .. }
            | ConsumerRecord::Regex { group, .. } => group,
        }
    }

    /// Encodes key and value; a tombstone has no value.
    pub(crate) fn encode(&self) -> Result<(Bytes, Option<Bytes>), RecordError> {
        let (key, value) = match self {
            ConsumerRecord::Epoch { group, value } => (key(EPOCH_KEY, group, None)?, value.as_ref().map(encode_epoch)),
            ConsumerRecord::Member { group, member, value } => {
                (key(MEMBER_KEY, group, Some(member))?, value.as_ref().map(|value| encode_member(value)).transpose()?)
            }
            ConsumerRecord::TargetEpoch { group, value } => (key(TARGET_EPOCH_KEY, group, None)?, value.as_ref().map(encode_target_epoch)),
            ConsumerRecord::Target { group, member, value } => (key(TARGET_KEY, group, Some(member))?, value.as_ref().map(encode_target)),
            ConsumerRecord::Current { group, member, value } => {
                (key(CURRENT_KEY, group, Some(member))?, value.as_ref().map(encode_current))
            }
            ConsumerRecord::Regex { group, regex, value } => {
                (key(REGEX_KEY, group, Some(regex))?, value.as_ref().map(encode_regex).transpose()?)
            }
        };
        Ok((key.into(), value.map(Bytes::from)))
    }

    /// Decodes a key, after its version, and its value. `None` if the key belongs to another kind of record.
    pub(crate) fn decode(key_version: i16, mut key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, RecordError> {
        let key = &mut key;
        let text = |key: &mut &[u8]| Form::Classic.text(key);
        Ok(Some(match key_version {
            EPOCH_KEY => ConsumerRecord::Epoch { group: text(key)?, value: value.map(decode_epoch).transpose()? },
            MEMBER_KEY => {
                ConsumerRecord::Member { group: text(key)?, member: text(key)?, value: value.map(decode_member).transpose()?.map(Box::new) }
            }
            TARGET_EPOCH_KEY => ConsumerRecord::TargetEpoch { group: text(key)?, value: value.map(decode_target_epoch).transpose()? },
            TARGET_KEY => ConsumerRecord::Target { group: text(key)?, member: text(key)?, value: value.map(decode_target).transpose()? },
            CURRENT_KEY => ConsumerRecord::Current { group: text(key)?, member: text(key)?, value: value.map(decode_current).transpose()? },
            REGEX_KEY => ConsumerRecord::Regex { group: text(key)?, regex: text(key)?, value: value.map(decode_regex).transpose()? },
            _ => return Ok(None),
        }))
    }
}

fn key(version: i16, group: &str, other: Option<&str>) -> Result<Vec<u8>, RecordError> {
    let mut out = Vec::with_capacity(64);
    out.put_i16(version);
    put_text(&mut out, group)?;
    other.map_or(Ok(()), |other| put_text(&mut out, other))?;
    Ok(out)
}

fn value() -> Vec<u8> {
    let mut out = Vec::with_capacity(128);
    out.put_i16(VALUE_VERSION);
    out
}

fn put_tags(out: &mut Vec<u8>, tags: &[(u32, &[u8])]) {
    put_varint(out, tags.len() as u32);
    for (tag, bytes) in tags {
        put_varint(out, *tag);
        put_varint(out, bytes.len() as u32);
        out.put_slice(bytes);
    }
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    // Compact lengths are stored plus one; zero means null.
    put_varint(out, count as u32 + 1);
}

fn put_compact(out: &mut Vec<u8>, text: Option<&str>) -> Result<(), RecordError> {
    match text {
        Some(text) => crate::group::record::put_compact_text(out, text),
        None => {
            put_varint(out, 0);
            Ok(())
        }
    }
}

fn get_tag_i64(bytes: &[u8]) -> i64 {
    bytes.try_into().map_or(0, i64::from_be_bytes)
}

fn encode_epoch(epoch: &EpochValue) -> Vec<u8> {
    let mut out = value();
    out.put_i32(epoch.epoch);
    let hash = epoch.metadata_hash.to_be_bytes();
    let tag: [(u32, &[u8]); 1] = [(0, &hash)];
    put_tags(&mut out, if epoch.metadata_hash == 0 { &[] } else { &tag });
    out
}

fn decode_epoch(mut bytes: &[u8]) -> Result<EpochValue, RecordError> {
    let cursor = opened(&mut bytes)?;
    let mut value = EpochValue { epoch: get_i32(cursor)?, metadata_hash: 0 };
    Form::Flexible.tags(cursor, |tag, bytes| {
        if tag == 0 {
            value.metadata_hash = get_tag_i64(bytes);
        }
    })?;
    Ok(value)
}

fn encode_target_epoch(epoch: &TargetEpochValue) -> Vec<u8> {
    let mut out = value();
    out.put_i32(epoch.epoch);
    let time = epoch.timestamp_ms.to_be_bytes();
    let tag: [(u32, &[u8]); 1] = [(0, &time)];
    put_tags(&mut out, if epoch.timestamp_ms == 0 { &[] } else { &tag });
    out
}

fn decode_target_epoch(mut bytes: &[u8]) -> Result<TargetEpochValue, RecordError> {
    let cursor = opened(&mut bytes)?;
    let mut value = TargetEpochValue { epoch: get_i32(cursor)?, timestamp_ms: 0 };
    Form::Flexible.tags(cursor, |tag, bytes| {
        if tag == 0 {
            value.timestamp_ms = get_tag_i64(bytes);
        }
    })?;
    Ok(value)
}

fn encode_member(member: &MemberValue) -> Result<Vec<u8>, RecordError> {
    let mut out = value();
    put_compact(&mut out, member.instance_id.as_deref())?;
    put_compact(&mut out, member.rack_id.as_deref())?;
    put_compact(&mut out, Some(&member.client_id))?;
    put_compact(&mut out, Some(&member.client_host))?;
    put_count(&mut out, member.topics.len());
    for topic in &member.topics {
        put_compact(&mut out, Some(topic))?;
    }
    put_compact(&mut out, member.regex.as_deref())?;
    out.put_i32(member.rebalance_timeout_ms);
    put_compact(&mut out, member.assignor.as_deref())?;
    match &member.classic {
        None => put_tags(&mut out, &[]),
        Some(classic) => {
            let classic = encode_classic(classic)?;
            put_tags(&mut out, &[(0, &classic)]);
        }
    }
    Ok(out)
}

fn encode_classic(classic: &ClassicValue) -> Result<Vec<u8>, RecordError> {
    // A nullable structure starts with a marker that it is present.
    let mut out = vec![1];
    out.put_i32(classic.session_timeout_ms);
    put_count(&mut out, classic.protocols.len());
    for (name, metadata) in &classic.protocols {
        put_compact(&mut out, Some(name))?;
        put_count(&mut out, metadata.len());
        out.put_slice(metadata);
        put_tags(&mut out, &[]);
    }
    put_tags(&mut out, &[]);
    Ok(out)
}

fn decode_member(mut bytes: &[u8]) -> Result<MemberValue, RecordError> {
    let cursor = opened(&mut bytes)?;
    let form = Form::Flexible;
    let mut member = MemberValue {
        instance_id: form.nullable_text(cursor)?,
        rack_id: form.nullable_text(cursor)?,
        client_id: form.text(cursor)?,
        client_host: form.text(cursor)?,
        topics: texts(cursor)?,
        regex: form.nullable_text(cursor)?,
        rebalance_timeout_ms: get_i32(cursor)?,
        assignor: form.nullable_text(cursor)?,
        classic: None,
    };
    let mut classic = None;
    form.tags(cursor, |tag, bytes| {
        if tag == 0 {
            classic = Some(decode_classic(bytes));
        }
    })?;
    member.classic = classic.transpose()?.flatten();
    Ok(member)
}

fn decode_classic(mut bytes: &[u8]) -> Result<Option<ClassicValue>, RecordError> {
    let cursor = &mut bytes;
    if cursor.try_get_i8().map_err(|_| RecordError::Truncated)? < 0 {
        return Ok(None);
    }
    let session_timeout_ms = get_i32(cursor)?;
    let mut protocols = Vec::new();
    for _ in 0..count(cursor)? {
        protocols.push((Form::Flexible.text(cursor)?, Form::Flexible.blob(cursor)?));
        Form::Flexible.tags(cursor, |_, _| {})?;
    }
    Form::Flexible.tags(cursor, |_, _| {})?;
    Ok(Some(ClassicValue { session_timeout_ms, protocols }))
}

fn encode_target(partitions: &Partitions) -> Vec<u8> {
    let mut out = value();
    put_count(&mut out, partitions.len());
    for (topic, partitions) in partitions {
        out.put_slice(&topic.0);
        put_count(&mut out, partitions.len());
        partitions.iter().for_each(|partition| out.put_i32(*partition));
        put_tags(&mut out, &[]);
    }
    put_tags(&mut out, &[]);
    out
}

fn decode_target(mut bytes: &[u8]) -> Result<Partitions, RecordError> {
    let cursor = opened(&mut bytes)?;
    let mut all = Partitions::new();
    for _ in 0..count(cursor)? {
        let topic = topic_id(cursor)?;
        let partitions: BTreeSet<i32> = numbers(cursor)?.into_iter().collect();
        Form::Flexible.tags(cursor, |_, _| {})?;
        if !partitions.is_empty() {
            all.entry(topic).or_default().extend(partitions);
        }
    }
    Form::Flexible.tags(cursor, |_, _| {})?;
    Ok(all)
}

fn encode_current(current: &CurrentValue) -> Vec<u8> {
    let mut out = value();
    out.put_i32(current.epoch);
    out.put_i32(current.previous_epoch);
    out.put_i8(current.state as i8);
    put_owned(&mut out, &current.assigned);
    put_owned(&mut out, &current.revoking);
    put_tags(&mut out, &[]);
    out
}

fn put_owned(out: &mut Vec<u8>, owned: &OwnedPartitions) {
    put_count(out, owned.len());
    for (topic, partitions) in owned {
        out.put_slice(&topic.0);
        put_count(out, partitions.len());
        partitions.keys().for_each(|partition| out.put_i32(*partition));
        let mut epochs = Vec::with_capacity(4 + 4 * partitions.len());
        put_count(&mut epochs, partitions.len());
        partitions.values().for_each(|epoch| epochs.put_i32(*epoch));
        put_tags(out, &[(0, &epochs)]);
    }
}

fn decode_current(mut bytes: &[u8]) -> Result<CurrentValue, RecordError> {
    let cursor = opened(&mut bytes)?;
    let epoch = get_i32(cursor)?;
    let previous_epoch = get_i32(cursor)?;
    let state = MemberState::from_code(cursor.try_get_i8().map_err(|_| RecordError::Truncated)?);
    let assigned = owned(cursor, epoch)?;
    let revoking = owned(cursor, epoch)?;
    Form::Flexible.tags(cursor, |_, _| {})?;
    Ok(CurrentValue { epoch, previous_epoch, state, assigned, revoking })
}

/// Decodes partitions with the epochs in which the member got them. Older records without them get the member's epoch.
fn owned(cursor: &mut &[u8], member_epoch: i32) -> Result<OwnedPartitions, RecordError> {
    let mut all = OwnedPartitions::new();
    for _ in 0..count(cursor)? {
        let topic = topic_id(cursor)?;
        let partitions = numbers(cursor)?;
        let mut epochs = None;
        Form::Flexible.tags(cursor, |tag, mut bytes| {
            if tag == 0 {
                epochs = numbers(&mut bytes).ok();
            }
        })?;
        let epochs = epochs.filter(|epochs| epochs.len() == partitions.len()).unwrap_or_else(|| vec![member_epoch; partitions.len()]);
        if !partitions.is_empty() {
            all.entry(topic).or_default().extend(partitions.into_iter().zip(epochs));
        }
    }
    Ok(all)
}

fn encode_regex(regex: &RegexValue) -> Result<Vec<u8>, RecordError> {
    let mut out = value();
    put_count(&mut out, regex.topics.len());
    for topic in &regex.topics {
        put_compact(&mut out, Some(topic))?;
    }
    out.put_i64(regex.version);
    out.put_i64(regex.timestamp_ms);
    put_tags(&mut out, &[]);
    Ok(out)
}

fn decode_regex(mut bytes: &[u8]) -> Result<RegexValue, RecordError> {
    let cursor = opened(&mut bytes)?;
    let value = RegexValue { topics: texts(cursor)?, version: get_i64(cursor)?, timestamp_ms: get_i64(cursor)? };
    Form::Flexible.tags(cursor, |_, _| {})?;
    Ok(value)
}

/// Skips the version of a value.
fn opened<'a, 'b>(cursor: &'b mut &'a [u8]) -> Result<&'b mut &'a [u8], RecordError> {
    match get_i16(cursor)? {
        VALUE_VERSION => Ok(cursor),
        other => Err(RecordError::ValueVersion(other)),
    }
}

/// Reads the length of an array and checks that the remaining bytes can hold it.
fn count(cursor: &mut &[u8]) -> Result<usize, RecordError> {
    let count = Form::Flexible.count(cursor)?;
    if count > cursor.len() / ELEMENT_BYTES_MIN { Err(RecordError::Truncated) } else { Ok(count) }
}

fn texts(cursor: &mut &[u8]) -> Result<BTreeSet<String>, RecordError> {
    (0..count(cursor)?).map(|_| Form::Flexible.text(cursor)).collect()
}

fn numbers(cursor: &mut &[u8]) -> Result<Vec<i32>, RecordError> {
    let count = get_varint(cursor)? as usize;
    // Null means no numbers.
    let count = count.saturating_sub(1);
    if count > cursor.len() / size_of::<i32>() {
        return Err(RecordError::Truncated);
    }
    (0..count).map(|_| get_i32(cursor)).collect()
}

fn topic_id(cursor: &mut &[u8]) -> Result<TopicId, RecordError> {
    let mut id = TopicId::ZERO;
    id.0.copy_from_slice(take(cursor, size_of::<TopicId>())?);
    Ok(id)
}

#[cfg(test)]
mod tests;
