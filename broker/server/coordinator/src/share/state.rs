//! The share coordinator as a sans-I/O machine: keeps the snapshots of `__share_group_state`, and fences their writers.
//!
//! A change applies to memory at once and is answered when it is committed. A failed append is not undone: its caller must treat the
//! outcome as unknown anyway, and nobody acts on a state without a successful write of all of it, since a load writes too.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use coreline_metadata::image::SHARE_STATE_TOPIC;
use coreline_metadata::planted::planted;
use coreline_metadata::{MetadataImage, Publication};
use coreline_wire::TopicId;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use super::record::{Key, Record, Snapshot, Stamp, Value};
use crate::Now;
use crate::group::append_error;
use crate::machine::{self, Machine, Token, WriteId};
use crate::partition::partition_of;

type Event = machine::Event<ShareCoordinator>;
type Action = machine::Action<ShareCoordinator>;

/// What to do with the state of a key. Travels between nodes: new variants go at the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Step {
    /// Only read it.
    Read,
    /// Create it if needed, and refuse writes below this leader epoch and sequence from now on.
    Load(LeaderEpoch, i64),
    /// Replace the snapshot. With the stored stamp, only one that has no start offset.
    Write(Stamp, Arc<Snapshot>),
    /// Start anew at this offset.
    Reset(Offset),
    /// Remove it.
    Delete,
}

/// The outcome of a step. Only `Read` and `Load` return the state.
pub type Response = Result<Option<Value>, ErrorCode>;

/// The share coordinator of one shard.
#[derive(Debug, Default)]
pub struct ShareCoordinator {
    partitions: i32,
    /// The partitions of the state topic that this shard leads.
    slots: BTreeMap<i32, Slot>,
    /// The partition of each write in flight, and who waits for it.
    writes: BTreeMap<WriteId, (i32, Option<(Token, Option<Value>)>)>,
    next_write: u64,
    image: Option<Arc<MetadataImage>>,
    /// In place of [`STATES_MAX`].
    states_max: Option<usize>,
}

#[derive(Debug, Default)]
struct Slot {
    is_loaded: bool,
    /// An append is overdue. Changes are refused until it ends, so that retries do not pile up behind it.
    is_stuck: bool,
    states: BTreeMap<Key, Value>,
}

impl Machine for ShareCoordinator {
    const TOPIC: &'static str = SHARE_STATE_TOPIC;

    type Request = (Key, Step);
    type Response = Response;
    type Record = Record;
    type Timer = ();
    type Event = Publication;

    fn apply(&mut self, event: Event, now: Now) -> Vec<Action> {
        match event {
            Event::Request { token, request: (key, step), .. } => {
                return vec![self.step(token, key, step, now).unwrap_or_else(|error| Action::Answer(token, Err(error)))];
            }
            Event::Appended(write) => return self.answer(write, Ok(()), true),
            Event::AppendFailed(write, error) => return self.answer(write, Err(append_error(error)), true),
            Event::Overdue(write) => return self.answer(write, Err(ErrorCode::CoordinatorNotAvailable), false),
            Event::TopicFound { partitions } => self.partitions = partitions,
            Event::Elected { partition, .. } => drop(self.slots.insert(partition, Slot::default())),
            Event::Loaded { partition } => {
                self.slots.entry(partition).or_default().is_loaded = true;
                let image = self.image.clone();
                let is_gone = |image: &MetadataImage, topic| image.may_have_had(topic) || image.imports.reborn.contains_key(&topic);
                return self.forget(partition, |topic| image.as_ref().is_some_and(|image| is_gone(image, topic)));
            }
            Event::Resigned { partition } => {
                self.slots.remove(&partition);
                self.writes.retain(|_, (of, _)| *of != partition);
            }
            Event::Own(Publication { image, delta }) => {
                // The state of an earlier life may have outlasted its deletion, in a log that was offline then.
                let reborn = image.imports.reborn.keys().filter(|id| delta.topics_created.contains(id));
                let deleted = BTreeSet::from_iter(delta.topics_deleted.keys().chain(reborn).copied());
                self.image = Some(image);
                let partitions = 0..if deleted.is_empty() { 0 } else { self.partitions };
                return partitions.flat_map(|partition| self.forget(partition, |topic| deleted.contains(&topic))).collect();
            }
            Event::Unreadable { .. } | Event::Cancelled { .. } | Event::Expired(()) => {}
        }
        Vec::new()
    }

    fn replay(&mut self, partition: i32, record: &Record) {
        let Some(slot) = self.slots.get_mut(&partition) else { return };
        match &record.value {
            Some(value) => slot.states.insert(record.key.clone(), value.clone()),
            None => slot.states.remove(&record.key),
        };
    }

    fn key((key, _): &(Key, Step)) -> Option<&str> {
        Some(key.text())
    }

    fn refuse(_: &(Key, Step), error: ErrorCode) -> Response {
        Err(error)
    }
}

impl ShareCoordinator {
    /// One that stores at most so many states.
    pub fn within(states_max: usize) -> ShareCoordinator {
        ShareCoordinator { states_max: Some(states_max), ..ShareCoordinator::default() }
    }

    /// The number of stored states.
    pub fn count(&self) -> usize {
        self.slots.values().map(|slot| slot.states.len()).sum()
    }

    /// False once the partitions that this shard leads are known to have no state of these topics, and all removals are committed.
    pub fn may_have_state(&self, is_meant: &dyn Fn(TopicId) -> bool) -> bool {
        let is_removing = self.writes.values().any(|(_, caller)| caller.is_none());
        is_removing || self.slots.values().any(|slot| !slot.is_loaded || slot.states.keys().any(|key| is_meant(key.partition.topic)))
    }

    fn step(&mut self, token: Token, key: Key, step: Step, now: Now) -> Result<Action, ErrorCode> {
        let partition = partition_of(key.text(), self.partitions.max(1));
        let slot = self.slots.get(&partition).ok_or(ErrorCode::NotCoordinator)?;
        if !slot.is_loaded {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        let (known, loads) = (slot.states.get(&key), matches!(step, Step::Load(..)));
        if matches!(step, Step::Read) {
            return Ok(Action::Answer(token, Ok(known.cloned())));
        }
        let value = decide(known, step, now.wall_ms)?;
        let is_new = known.is_none() && value.is_some();
        if is_new && self.image.as_ref().is_some_and(|image| image.was_removed(key.partition.topic)) {
            return Err(ErrorCode::UnknownTopicId);
        }
        // It could not be told from the state of an earlier life, for whose removal the import waits, or from that of a deleted topic.
        let is_in_doubt = |image: &MetadataImage, topic| image.imports.reborn.contains_key(&topic) || image.may_have_had(topic);
        if is_new && self.image.as_ref().is_some_and(|image| is_in_doubt(image, key.partition.topic)) {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        if slot.is_stuck || self.writes.len() >= WRITES_MAX || is_new && self.count() >= self.states_max.unwrap_or(STATES_MAX) {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        let caller = (token, value.as_ref().filter(|_| loads).cloned());
        Ok(self.append(partition, Record { key, value }, Some(caller)))
    }

    fn append(&mut self, partition: i32, record: Record, caller: Option<(Token, Option<Value>)>) -> Action {
        self.replay(partition, &record);
        self.next_write += 1;
        let write = WriteId(self.next_write);
        self.writes.insert(write, (partition, caller));
        Action::Append { write, partition, records: Rc::new(vec![record]) }
    }

    fn answer(&mut self, write: WriteId, outcome: Result<(), ErrorCode>, has_ended: bool) -> Vec<Action> {
        let Some((partition, caller)) = self.writes.remove(&write) else { return Vec::new() };
        if !has_ended {
            self.writes.insert(write, (partition, None));
        }
        self.slots.entry(partition).and_modify(|slot| slot.is_stuck = !has_ended);
        caller.map(|(token, value)| Action::Answer(token, outcome.map(|()| value))).into_iter().collect()
    }

    /// Removes the states of deleted topics.
    fn forget(&mut self, partition: i32, is_deleted: impl Fn(TopicId) -> bool) -> Vec<Action> {
        let keys = self.slots.get(&partition).filter(|slot| slot.is_loaded).into_iter().flat_map(|slot| slot.states.keys());
        let gone: Vec<Key> = keys.filter(|key| is_deleted(key.partition.topic)).cloned().collect();
        gone.into_iter().map(|key| self.append(partition, Record { key, value: None }, None)).collect()
    }
}

/// The state after a step.
pub(super) fn decide(known: Option<&Value>, step: Step, now_ms: i64) -> Response {
    let old = known.map_or(Stamp::NONE, |known| known.stamp);
    let has_start = known.is_some_and(|known| known.snapshot.start >= Offset::ZERO);
    let (stamp, snapshot) = match step {
        Step::Read => return Ok(known.cloned()),
        Step::Delete => return Ok(None),
        Step::Reset(start) => (Stamp { state_epoch: old.state_epoch.wrapping_add(1), ..old }, Arc::new(Snapshot::at(start))),
        Step::Load(leader_epoch, _) if leader_epoch < old.leader_epoch => return Err(ErrorCode::FencedLeaderEpoch),
        Step::Load(leader_epoch, sequence) => {
            let snapshot = known.map_or_else(|| Arc::new(Snapshot::at(Offset::NONE)), |known| Arc::clone(&known.snapshot));
            (Stamp { leader_epoch, sequence: sequence.max(old.sequence), ..old }, snapshot)
        }
        Step::Write(stamp, snapshot) if planted!(ShareStateUnfenced) => (stamp, snapshot),
        Step::Write(stamp, _) if stamp.leader_epoch < old.leader_epoch => return Err(ErrorCode::FencedLeaderEpoch),
        // Leaders raise the sequence with each write. This one comes from a member's join, and somebody else has chosen first.
        Step::Write(stamp, _) if stamp == old && has_start => return Err(ErrorCode::FencedStateEpoch),
        Step::Write(stamp, snapshot) if stamp == (Stamp { sequence: stamp.sequence.max(old.sequence), ..old }) => (stamp, snapshot),
        Step::Write(..) => return Err(ErrorCode::FencedStateEpoch),
    };
    Ok(Some(Value { stamp, snapshot, created_ms: known.map_or(now_ms, |known| known.created_ms), written_ms: now_ms }))
}

/// Most states of one shard by default, and most writes that wait for its logs. More are refused with `COORDINATOR_NOT_AVAILABLE`.
const STATES_MAX: usize = 1_000_000;
const WRITES_MAX: usize = 20_000;
