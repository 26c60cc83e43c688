//! Records of `__transaction_state`, byte by byte as Kafka writes them: one for each transactional id, a tombstone when it expires.
//!
//! The key is `version i16 = 0, transactional id`. The value has producer id, epoch, timeout, state, partitions, and the times of the last
//! change and of the start. Version 1, which is written, is version 0 in flexible form, with four more fields as tags.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use coreline_metadata::claim::Producer;
use coreline_wire::Decoder;
use coreline_wire::encode::Sink;
use coreline_wire::ids::{ProducerEpoch, ProducerId};
use coreline_wire::message::flexible::write_tagged;

use crate::group::record::{Form, RecordError, put_compact_text, put_text};
use crate::machine::{Encoded, LogRecord};

/// A partition of a transaction: the name of its topic, and its number.
pub type Named = (Arc<str>, i32);

/// A record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// The transactional id.
    pub id: Arc<str>,
    /// `None` removes it.
    pub value: Option<Value>,
}

/// The state of a transactional id, in the order of Kafka's numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// The producer has its epoch and has not begun a transaction.
    Empty,
    /// A transaction takes partitions and records.
    Ongoing,
    /// The commit is decided, and markers are being written.
    PrepareCommit,
    /// The abort is decided, and markers are being written.
    PrepareAbort,
    /// All markers of a commit are written.
    CompleteCommit,
    /// All markers of an abort are written.
    CompleteAbort,
}

/// What the log says of a transactional id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Value {
    /// The only instance that may use it. While markers are written, the epoch is theirs.
    pub producer: Producer,
    /// The epoch before, if the instance that had it may still ask for the current one; else -1.
    pub last_epoch: ProducerEpoch,
    /// The producer id before, whose epochs are used up; else -1.
    pub previous_id: ProducerId,
    /// The producer id that follows when the markers are written; else -1.
    pub next_id: ProducerId,
    /// A transaction is aborted after this time.
    pub timeout_ms: i32,
    /// The state.
    pub state: State,
    /// The partitions of the transaction.
    pub partitions: BTreeSet<Named>,
    /// Wall clock of the last change.
    pub updated_ms: i64,
    /// Wall clock of the start of the transaction; -1 without one.
    pub started_ms: i64,
    /// The end of the transaction has raised the epoch. Kafka's transaction version 2.
    pub raised_epoch: bool,
}

impl State {
    /// All of them.
    pub const ALL: [State; 6] =
        [State::Empty, State::Ongoing, State::PrepareCommit, State::PrepareAbort, State::CompleteCommit, State::CompleteAbort];

    /// Whether markers are being written.
    pub fn is_ending(self) -> bool {
        matches!(self, State::PrepareCommit | State::PrepareAbort)
    }

    /// Whether the last transaction is committed, if that is decided.
    pub fn committed(self) -> Option<bool> {
        match self {
            State::Empty | State::Ongoing => None,
            State::PrepareCommit | State::CompleteCommit => Some(true),
            State::PrepareAbort | State::CompleteAbort => Some(false),
        }
    }

    /// Its name in Kafka.
    pub fn name(self) -> &'static str {
        ["Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort"][self as usize]
    }
}

const KEY_VERSION: i16 = 0;
const VALUE_VERSION: i16 = 1;
const PREVIOUS_ID_TAG: u32 = 0;
const NEXT_ID_TAG: u32 = 1;
const CLIENT_VERSION_TAG: u32 = 2;
const LAST_EPOCH_TAG: u32 = 4;
/// The transaction version in which every end raises the epoch.
const RAISING_VERSION: i16 = 2;

impl LogRecord for Record {
    type Error = RecordError;

    fn encode(&self) -> Result<Encoded, RecordError> {
        let mut key = Vec::with_capacity(4 + self.id.len());
        key.i16(KEY_VERSION);
        put_text(&mut key, &self.id)?;
        Ok((key.into(), self.value.as_ref().map(encode_value).transpose()?.map(Bytes::from)))
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, RecordError> {
        let key = &mut Decoder::new(key);
        if key.i16()? != KEY_VERSION {
            return Ok(None);
        }
        Ok(Some(Record { id: Form::Classic.text(key)?.into(), value: value.map(decode_value).transpose()? }))
    }
}

fn encode_value(value: &Value) -> Result<Vec<u8>, RecordError> {
    let mut out = Vec::with_capacity(128);
    out.i16(VALUE_VERSION);
    out.i64(value.producer.id.get());
    out.i16(value.producer.epoch.get());
    out.i32(value.timeout_ms);
    out.i8(value.state as i8);
    let partitions: Vec<&Named> = value.partitions.iter().collect();
    let topics = || partitions.chunk_by(|a, b| a.0 == b.0);
    out.unsigned_varint(if value.state == State::Empty { 0 } else { topics().count() as u32 + 1 });
    for topic in topics() {
        put_compact_text(&mut out, &topic[0].0)?;
        out.unsigned_varint(topic.len() as u32 + 1);
        topic.iter().for_each(|(_, partition)| out.i32(*partition));
        out.unsigned_varint(0);
    }
    out.i64(value.updated_ms);
    out.i64(value.started_ms);
    let tag = |tag, is_set: bool, bytes: &[u8]| is_set.then(|| (tag, bytes.to_vec()));
    let tags = [
        tag(PREVIOUS_ID_TAG, value.previous_id != ProducerId::NONE, &value.previous_id.get().to_be_bytes()),
        tag(NEXT_ID_TAG, value.next_id != ProducerId::NONE, &value.next_id.get().to_be_bytes()),
        tag(CLIENT_VERSION_TAG, value.raised_epoch, &RAISING_VERSION.to_be_bytes()),
        tag(LAST_EPOCH_TAG, value.last_epoch != ProducerEpoch::NONE, &value.last_epoch.get().to_be_bytes()),
    ];
    write_tagged(&mut out, &tags);
    Ok(out)
}

fn decode_value(bytes: &[u8]) -> Result<Value, RecordError> {
    let cursor = &mut Decoder::new(bytes);
    let form = match cursor.i16()? {
        0 => Form::Classic,
        VALUE_VERSION => Form::Flexible,
        other => return Err(RecordError::ValueVersion(other)),
    };
    let producer = Producer { id: ProducerId::new(cursor.i64()?), epoch: ProducerEpoch::new(cursor.i16()?) };
    let timeout_ms = cursor.i32()?;
    let state = cursor.u8()?;
    let state = *State::ALL.get(usize::from(state)).ok_or(RecordError::State(state))?;
    let topics = match form.count(cursor) {
        Err(RecordError::UnexpectedNull) => 0,
        count => count?,
    };
    let mut partitions = BTreeSet::new();
    for _ in 0..topics {
        let topic: Arc<str> = form.text(cursor)?.into();
        for _ in 0..form.count(cursor)? {
            partitions.insert((topic.clone(), cursor.i32()?));
        }
        form.tags(cursor, |_, _| {})?;
    }
    let (updated_ms, started_ms) = (cursor.i64()?, cursor.i64()?);
    let mut value = Value { state, partitions, started_ms, ..Value::empty(producer, timeout_ms, updated_ms) };
    form.tags(cursor, |tag, bytes| match tag {
        PREVIOUS_ID_TAG => value.previous_id = Decoder::new(bytes).i64().map_or(ProducerId::NONE, ProducerId::new),
        NEXT_ID_TAG => value.next_id = Decoder::new(bytes).i64().map_or(ProducerId::NONE, ProducerId::new),
        CLIENT_VERSION_TAG => value.raised_epoch = Decoder::new(bytes).i16().is_ok_and(|version| version >= RAISING_VERSION),
        LAST_EPOCH_TAG => value.last_epoch = Decoder::new(bytes).i16().map_or(ProducerEpoch::NONE, ProducerEpoch::new),
        _ => {}
    })?;
    Ok(value)
}

impl Value {
    /// The value of an id whose producer has not begun a transaction.
    pub fn empty(producer: Producer, timeout_ms: i32, now_ms: i64) -> Value {
        Value {
            producer,
            last_epoch: ProducerEpoch::NONE,
            previous_id: ProducerId::NONE,
            next_id: ProducerId::NONE,
            timeout_ms,
            state: State::Empty,
            partitions: BTreeSet::new(),
            updated_ms: now_ms,
            started_ms: -1,
            raised_epoch: false,
        }
    }
}
