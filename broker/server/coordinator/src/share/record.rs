//! Records of `__share_group_state`: Kafka's ShareSnapshot for each group and partition, with two tags of our own.
//!
//! Diverges: there are no updates between snapshots, so the topic is simply compacted. A snapshot has only the ranges in flight, and the
//! acknowledgements that arrive during one write share the next.

use std::sync::Arc;

use bytes::Bytes;
use coreline_wire::decode::{DecodeError, DecodeErrorKind, Decoder};
use coreline_wire::encode::Sink;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::message::describe_share_group_offsets::{FINISHED_RANGES_MAX, FinishedRange};
use coreline_wire::primitive::{put_array, put_string};
use coreline_wire::{TopicId, TopicPartition, tagged_field};
use serde::{Deserialize, Serialize};

use crate::machine::{Encoded, LogRecord};

/// A group and a partition that it consumes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Key {
    /// The partition.
    pub partition: TopicPartition,
    /// `group:topic id:partition`, whose hash chooses the partition of the state topic, as in Kafka.
    text: Arc<str>,
}

/// How far a group has come in a partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Snapshot {
    /// All records below it are finished; -1 until a leader has chosen it.
    pub start: Offset,
    /// The leader epoch whose log the offsets refer to; -1 until a leader has written.
    pub log_epoch: LeaderEpoch,
    /// Ascending from `start`. Offsets between them are available, without an earlier delivery.
    pub ranges: Vec<StoredRange>,
}

/// Offsets with the same state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredRange {
    /// The first offset.
    pub first: Offset,
    /// The offset after the last.
    pub end: Offset,
    /// Their state.
    pub state: Stored,
    /// Deliveries that have ended.
    pub deliveries: i16,
}

/// The durable states of a record, with Kafka's numbers. Locks are not stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Stored {
    /// To be delivered.
    Available = 0,
    /// Accepted.
    Acknowledged = 2,
    /// To be written to the dead-letter topic.
    Archiving = 3,
    /// Finished without being accepted.
    Archived = 4,
}

/// Who may write a state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Stamp {
    /// Raised by each reset of the offsets.
    pub state_epoch: i32,
    /// Of the leader that has loaded it last.
    pub leader_epoch: LeaderEpoch,
    /// Orders that leader's writes, which may overtake each other after a timeout.
    pub sequence: i64,
}

/// What the log says of a key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Value {
    /// Its writer.
    pub stamp: Stamp,
    /// The state.
    pub snapshot: Arc<Snapshot>,
    /// Wall clock of the first write.
    pub created_ms: i64,
    /// Wall clock of this write.
    pub written_ms: i64,
}

/// A record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// Its key.
    pub key: Key,
    /// `None` removes it.
    pub value: Option<Value>,
}

impl Key {
    /// The key of a group in a partition.
    pub fn new(group: &str, partition: TopicPartition) -> Key {
        Key { partition, text: format!("{group}:{}:{}", partition.topic, partition.partition).into() }
    }

    /// The key as FindCoordinator takes it.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The group.
    pub fn group(&self) -> &str {
        self.text.rsplitn(3, ':').last().unwrap_or_default()
    }
}

impl Stamp {
    /// That of a state which does not exist yet.
    pub const NONE: Stamp = Stamp { state_epoch: 0, leader_epoch: LeaderEpoch::NONE, sequence: 0 };
}

impl Snapshot {
    /// The state before any delivery.
    pub fn at(start: Offset) -> Snapshot {
        Snapshot { start, log_epoch: LeaderEpoch::NONE, ranges: Vec::new() }
    }

    /// The state before any delivery, in which these offsets are finished already. `None` unless they ascend from `start`.
    pub fn with_finished(start: Offset, finished: &[FinishedRange]) -> Option<Snapshot> {
        if finished.len() > FINISHED_RANGES_MAX || start < Offset::ZERO && !finished.is_empty() {
            return None;
        }
        let mut snapshot = Snapshot::at(start);
        for range in finished {
            let floor = snapshot.ranges.last().map_or(start, |before| before.end);
            if range.first < floor.get() || range.end <= range.first {
                return None;
            }
            snapshot.ranges.push(StoredRange { first: range.first.into(), end: range.end.into(), state: Stored::Archived, deliveries: 1 });
        }
        Some(snapshot)
    }

    /// The finished offsets above the start offset. Neighbors are joined.
    pub fn finished_ranges(&self) -> Vec<FinishedRange> {
        let mut all: Vec<FinishedRange> = Vec::new();
        for range in self.finished() {
            match all.last_mut() {
                Some(last) if last.end == range.first.get() => last.end = range.end.get(),
                _ => all.push(FinishedRange { first: range.first.get(), end: range.end.get() }),
            }
        }
        all
    }

    /// The number of offsets in `from..to` that are still to be finished.
    pub fn lag(&self, from: Offset, to: Offset) -> i64 {
        let inside = |first: Offset, end: Offset| (end.min(to) - first.max(from)).max(0);
        inside(self.start, to) - self.finished().map(|range| inside(range.first, range.end)).sum::<i64>()
    }

    fn finished(&self) -> impl Iterator<Item = &StoredRange> {
        self.ranges.iter().filter(|range| matches!(range.state, Stored::Acknowledged | Stored::Archived))
    }
}

impl LogRecord for Record {
    type Error = DecodeError;

    fn encode(&self) -> Result<Encoded, DecodeError> {
        let (mut key, group) = (Vec::with_capacity(self.key.text.len()), self.key.group());
        i16::try_from(group.len()).map_err(|_| DecodeError { at: 0, kind: DecodeErrorKind::BadLength(group.len() as i64) })?;
        key.i16(SNAPSHOT);
        put_string(&mut key, group, false);
        key.put(&self.key.partition.topic.0);
        key.i32(self.key.partition.partition);
        Ok((key.into(), self.value.as_ref().map(encode_value)))
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, DecodeError> {
        let mut d = Decoder::new(key);
        if d.i16()? != SNAPSHOT {
            return Ok(None);
        }
        let len = d.i16()? as u16;
        let group = String::from_utf8_lossy(d.bytes(len.into())?);
        let key = Key::new(&group, TopicPartition { topic: TopicId(d.uuid()?), partition: d.i32()? });
        Ok(Some(Record { key, value: value.map(decode_value).transpose()? }))
    }
}

fn encode_value(Value { stamp, snapshot, created_ms, written_ms }: &Value) -> Bytes {
    let mut w = Vec::with_capacity(80 + RANGE_BYTES * snapshot.ranges.len());
    w.i16(0);
    // The first is Kafka's snapshot epoch, which ties updates to their snapshot.
    [0, stamp.state_epoch, stamp.leader_epoch.get()].into_iter().for_each(|epoch| w.i32(epoch));
    [snapshot.start.get(), *created_ms, *written_ms].into_iter().for_each(|number| w.i64(number));
    put_array(&mut w, snapshot.ranges.len(), true);
    for range in &snapshot.ranges {
        w.i64(range.first.get());
        w.i64(range.end.previous().get());
        w.i8(range.state as i8);
        w.i16(range.deliveries);
        tagged_field::write_none(&mut w);
    }
    let finished: i64 = snapshot.finished().map(|range| range.end - range.first).sum();
    w.unsigned_varint(3);
    tagged_field::write_field(&mut w, FINISHED_TAG, |w| w.i32(i32::try_from(finished).unwrap_or(i32::MAX)));
    tagged_field::write_field(&mut w, SEQUENCE_TAG, |w| w.i64(stamp.sequence));
    tagged_field::write_field(&mut w, LOG_EPOCH_TAG, |w| w.i32(snapshot.log_epoch.get()));
    w.into()
}

fn decode_value(bytes: &[u8]) -> Result<Value, DecodeError> {
    let d = &mut Decoder::new(bytes);
    let (_version, _snapshot_epoch) = (d.i16()?, d.i32()?);
    let mut stamp = Stamp { state_epoch: d.i32()?, leader_epoch: d.i32()?.into(), sequence: 0 };
    let (mut snapshot, created_ms, written_ms) = (Snapshot::at(d.i64()?.into()), d.i64()?, d.i64()?);
    for _ in 0..d.array(true, RANGE_BYTES)? {
        let (first, end, code) = (Offset::new(d.i64()?), Offset::new(d.i64()?.saturating_add(1)), d.i8()?);
        if first < snapshot.ranges.last().map_or(Offset::ZERO, |before| before.end) || end <= first {
            return Err(d.error(DecodeErrorKind::BadLength(first.get())));
        }
        let known = [Stored::Acknowledged, Stored::Archiving, Stored::Archived].into_iter().find(|state| *state as i8 == code);
        snapshot.ranges.push(StoredRange { first, end, state: known.unwrap_or(Stored::Available), deliveries: d.i16()? });
        tagged_field::skip(d)?;
    }
    tagged_field::read(d, |d, tag, _| {
        match tag {
            SEQUENCE_TAG => stamp.sequence = d.i64()?,
            LOG_EPOCH_TAG => snapshot.log_epoch = d.i32()?.into(),
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok(Value { stamp, snapshot: Arc::new(snapshot), created_ms, written_ms })
}

/// The kind of record, which starts its key.
const SNAPSHOT: i16 = 0;
pub(super) const RANGE_BYTES: usize = 20;
const FINISHED_TAG: u32 = 0;
const SEQUENCE_TAG: u32 = 100;
const LOG_EPOCH_TAG: u32 = 101;
