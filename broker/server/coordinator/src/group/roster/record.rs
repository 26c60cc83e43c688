//! Records of consumer groups, share groups and streams groups in `__consumer_offsets`, byte by byte as Kafka 4.4 writes them.
//!
//! A key is the record's number, the group and perhaps a member or a regular expression, in the classic encoding. A value is version 0
//! and a flexible structure.

use std::sync::Arc;

use bytes::Bytes;
use coreline_wire::encode::Sink;
use coreline_wire::message::flexible::Flexible;
use coreline_wire::{Decoder, flexible};

use super::Kind;
use crate::group::record::{Form, RecordError, put_text};
use crate::machine::Encoded;

/// One record of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RosterRecord<K: Kind> {
    /// The group.
    pub group: String,
    /// The entry that it replaces.
    pub entry: Entry<K>,
}

/// An entry of a roster; a value of `None` removes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Entry<K: Kind> {
    /// See [`Kind::Epoch`].
    Epoch(Option<Arc<K::Epoch>>),
    /// See [`Kind::Topics`].
    Topics(Option<Arc<K::Topics>>),
    /// See [`Kind::HAS_REGEXES`].
    Regex(String, Option<Arc<K::Topics>>),
    /// See [`TargetEpoch`].
    TargetEpoch(Option<Arc<TargetEpoch>>),
    /// See [`Kind::Member`].
    Member(String, Option<Arc<K::Member>>),
    /// See [`Kind::Target`].
    Target(String, Option<Arc<K::Target>>),
    /// See [`Kind::Current`].
    Current(String, Option<Arc<K::Current>>),
}

/// The number that starts the key of each [`Entry`].
#[derive(Clone, Copy, Debug)]
pub struct Keys {
    pub(crate) epoch: i16,
    pub(crate) topics: i16,
    pub(crate) target_epoch: i16,
    pub(crate) member: i16,
    pub(crate) target: i16,
    pub(crate) current: i16,
}

flexible! {
    /// The group epoch for which the target assignment was computed, and when.
    pub struct TargetEpoch {
        epoch: i32,
    } tagged {
        0 => timestamp_ms: i64,
    }
}

impl<K: Kind> RosterRecord<K> {
    pub(crate) fn encode(&self) -> Result<Encoded, RecordError> {
        let (number, member, value) = match &self.entry {
            Entry::Epoch(value) => (K::KEYS.epoch, None, value.as_deref().map(write)),
            Entry::Topics(value) => (K::KEYS.topics, None, value.as_deref().map(write)),
            Entry::TargetEpoch(value) => (K::KEYS.target_epoch, None, value.as_deref().map(write)),
            Entry::Regex(regex, value) => (K::KEYS.topics, Some(regex), value.as_deref().map(write)),
            Entry::Member(_, Some(value)) if !K::fits(value) => return Err(RecordError::TooLong),
            Entry::Member(member, value) => (K::KEYS.member, Some(member), value.as_deref().map(write)),
            Entry::Target(member, value) => (K::KEYS.target, Some(member), value.as_deref().map(write)),
            Entry::Current(member, value) => (K::KEYS.current, Some(member), value.as_deref().map(write)),
        };
        let mut key = Vec::new();
        key.i16(number);
        [&self.group].into_iter().chain(member).try_for_each(|name| put_text(&mut key, name))?;
        Ok((key.into(), value))
    }

    /// Decodes the rest of a key and its value; `None` if the number belongs to another kind.
    pub(crate) fn decode(number: i16, key: &mut Decoder<'_>, value: Option<&[u8]>) -> Result<Option<Self>, RecordError> {
        let (group, member) = (Form::Classic.text(key), Form::Classic.text(key));
        let entry = match number {
            n if n == K::KEYS.epoch => Entry::Epoch(read(value)?),
            n if n == K::KEYS.topics && K::HAS_REGEXES => Entry::Regex(member?, read(value)?),
            n if n == K::KEYS.topics => Entry::Topics(read(value)?),
            n if n == K::KEYS.target_epoch => Entry::TargetEpoch(read(value)?),
            n if n == K::KEYS.member => Entry::Member(member?, read(value)?),
            n if n == K::KEYS.target => Entry::Target(member?, read(value)?),
            n if n == K::KEYS.current => Entry::Current(member?, read(value)?),
            _ => return Ok(None),
        };
        Ok(Some(RosterRecord { group: group?, entry }))
    }
}

fn write(value: &impl Flexible) -> Bytes {
    let mut out = VERSION.to_be_bytes().to_vec();
    value.write(&mut out, VERSION);
    out.into()
}

fn read<T: Flexible>(value: Option<&[u8]>) -> Result<Option<Arc<T>>, RecordError> {
    let Some(bytes) = value else { return Ok(None) };
    let cursor = &mut Decoder::new(bytes);
    match cursor.i16()? {
        VERSION => Ok(Some(Arc::new(T::read(cursor, VERSION)?))),
        other => Err(RecordError::ValueVersion(other)),
    }
}

const VERSION: i16 = 0;
