//! The transaction coordinator as a sans-I/O machine: `(state, event, now) -> actions`.
//!
//! ```text
//!  step -> entry -> decide -> record -> [log] -> answer
//!                                         `-> Prepare: markers -> [shard/transaction] -> confirmed -> Complete -> steps that waited
//! ```
//! This file has the partitions of `__transaction_state` and passes each event to its transactional id. The coordinator epoch is the leader
//! epoch of the id's partition.

mod decide;
mod entry;
pub mod messages;
pub mod record;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, ProducerId};

pub use entry::PARKED_MS;

use coreline_metadata::claim::{Marker, Moment};
use coreline_metadata::image::TRANSACTION_STATE_TOPIC;
use entry::Entry;
use messages::{Delivery, Listed, Request, Response, Step};
use record::{Named, Record};

use super::Now;
use super::group::append_error;
use super::machine::{self, Machine, Token, WriteId};
use super::partition::partition_of;

type Event = machine::Event<TransactionCoordinator>;
type Action = machine::Action<TransactionCoordinator>;

/// Settings of the transaction coordinator. Fixed while it runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionConfig {
    /// `transaction.max.timeout.ms`: a longer timeout is refused with `INVALID_TRANSACTION_TIMEOUT`.
    pub max_timeout_ms: i32,
    /// `transactional.id.expiration.ms`: an id without a transaction is forgotten after this time.
    pub id_expiration_ms: i64,
    /// Most transactional ids of this coordinator; new ones beyond it are refused with `COORDINATOR_NOT_AVAILABLE`.
    pub max_ids: usize,
}

/// The one deadline of a transactional id.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Timer(Arc<str>);

/// The event that markers are written: the partitions of this delivery have theirs, or do not exist any more.
#[derive(Debug)]
pub struct Confirmed(pub Delivery);

/// What the coordinator has done since its start, and what it holds now.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Counts {
    /// Commits whose markers are written.
    pub committed: u64,
    /// Aborts whose markers are written.
    pub aborted: u64,
    /// Aborts that were begun because of a timeout.
    pub timed_out: u64,
    /// Transactional ids.
    pub ids: usize,
    /// Markers that are not confirmed.
    pub markers: usize,
    /// Steps that wait.
    pub parked: usize,
}

/// The transaction coordinator of one node.
#[derive(Debug)]
pub struct TransactionCoordinator {
    config: TransactionConfig,
    /// By partition; `None` where another node leads.
    slots: Vec<Option<Slot>>,
    shared: Shared,
    /// The caller that waits for markers.
    courier: Option<Token>,
}

/// One partition of `__transaction_state` that this node leads.
#[derive(Debug)]
struct Slot {
    epoch: LeaderEpoch,
    is_loaded: bool,
    is_unreadable: bool,
    entries: BTreeMap<Arc<str>, Entry>,
    /// The ids that have a transaction or waiting steps.
    busy: BTreeSet<Arc<str>>,
}

/// What all ids share.
#[derive(Debug, Default)]
struct Shared {
    next_write: u64,
    writes: BTreeMap<WriteId, (i32, Arc<str>)>,
    /// The number in the latest [`Moment`]. It goes on when a partition is loaded again in the same epoch.
    endings: u64,
    /// Markers that the courier has not taken yet; at most one entry for each id and load.
    outbox: Vec<Delivery>,
    counts: Counts,
}

/// The inputs and outputs of a decision.
struct Context<'a> {
    now: Now,
    config: &'a TransactionConfig,
    shared: &'a mut Shared,
    partition: i32,
    epoch: LeaderEpoch,
    actions: Vec<Action>,
}

impl Context<'_> {
    fn answer(&mut self, token: Token, response: Response) {
        self.actions.push(Action::Answer(token, response));
    }

    fn moment(&self) -> Moment {
        Moment { coordinator_epoch: self.epoch.get(), number: self.shared.endings }
    }
}

impl Machine for TransactionCoordinator {
    const TOPIC: &'static str = TRANSACTION_STATE_TOPIC;

    type Request = Request;
    type Response = Response;
    type Record = Record;
    type Timer = Timer;
    type Event = Confirmed;

    fn apply(&mut self, event: Event, now: Now) -> Vec<Action> {
        let mut actions = match event {
            Event::Request { token, request, .. } => self.request(token, request, now),
            Event::Cancelled { token, key } => self.change(&key.into(), now, |entry, _| entry.cancel(token)),
            Event::Expired(Timer(id)) => self.change(&id, now, |_, _| {}),
            Event::Appended(write) => self.written(write, Ok(()), now),
            Event::AppendFailed(write, error) => self.written(write, Err(append_error(error)), now),
            Event::Overdue(write) => match self.shared.writes.get(&write).cloned() {
                Some((_, id)) => self.change(&id, now, |entry, ctx| entry.refuse_all(ctx, ErrorCode::CoordinatorNotAvailable)),
                None => Vec::new(),
            },
            Event::Own(Confirmed(Delivery { id, marker, partitions })) => {
                self.change(&id, now, |entry, ctx| entry.confirmed(ctx, marker, &partitions))
            }
            Event::Loaded { partition } => self.loaded(partition, now),
            other => {
                self.lead(&other);
                Vec::new()
            }
        };
        if let Some(token) = self.courier.take_if(|_| !self.shared.outbox.is_empty()) {
            actions.push(Action::Answer(token, Response::Markers(std::mem::take(&mut self.shared.outbox))));
        }
        actions
    }

    fn replay(&mut self, partition: i32, record: &Record) {
        match (self.slot_mut(partition), &record.value) {
            (Some(slot), Some(value)) => drop(slot.entries.insert(record.id.clone(), Entry::of(value.clone()))),
            (Some(slot), None) => drop(slot.entries.remove(&record.id)),
            (None, _) => {}
        }
    }

    fn key(request: &Request) -> Option<&str> {
        match request {
            Request::Step(id, _) | Request::Describe(id) => Some(id),
            Request::Locate | Request::List | Request::Markers => None,
        }
    }

    fn refuse(_: &Request, error: ErrorCode) -> Response {
        Response::Refused(error)
    }
}

impl TransactionCoordinator {
    /// Creates a coordinator without partitions.
    pub fn new(config: TransactionConfig) -> Self {
        TransactionCoordinator { config, slots: Vec::new(), shared: Shared::default(), courier: None }
    }

    /// Whether the transaction of this id still waits for this marker.
    pub fn waits_for(&self, id: &str, marker: Marker) -> bool {
        self.entry(id).is_ok_and(|entry| entry.is_some_and(|entry| entry.marker == Some(marker)))
    }

    /// When the latest transaction of this id began, in ticks; `None` if this coordinator has not seen that.
    pub fn began_ms(&self, id: &str) -> Option<i64> {
        self.entry(id).ok()??.began_ms
    }

    /// The loaded partitions, each with its epoch, in which no transaction of this producer has this partition.
    pub fn strangers_to(&self, producer: ProducerId, partition: &Named) -> Vec<(i32, LeaderEpoch)> {
        let holds =
            |entry: &Entry| entry.value.as_ref().is_some_and(|value| value.producer.id == producer && value.partitions.contains(partition));
        let slots = (0..).zip(&self.slots).filter_map(|(index, slot)| Some((index, slot.as_ref()?)));
        slots.filter(|(_, slot)| slot.is_loaded && !slot.busy().any(holds)).map(|(index, slot)| (index, slot.epoch)).collect()
    }

    /// The numbers for the metrics.
    pub fn counts(&self) -> Counts {
        let mut counts = Counts { ids: self.id_count(), ..self.shared.counts };
        for entry in self.slots.iter().flatten().flat_map(Slot::busy) {
            counts.parked += entry.parked();
            counts.markers += entry.value.as_ref().filter(|_| entry.marker.is_some()).map_or(0, |value| value.partitions.len());
        }
        counts
    }

    /// The number of transactional ids, and its limit.
    pub fn ids_and_limit(&self) -> (usize, usize) {
        (self.id_count(), self.config.max_ids)
    }

    fn id_count(&self) -> usize {
        self.slots.iter().flatten().map(|slot| slot.entries.len()).sum()
    }

    fn lead(&mut self, event: &Event) {
        match *event {
            Event::TopicFound { partitions } => self.slots.resize_with(usize::try_from(partitions).unwrap_or(0), || None),
            Event::Elected { partition, epoch } => {
                let slot = Slot { epoch, is_loaded: false, is_unreadable: false, entries: BTreeMap::new(), busy: BTreeSet::new() };
                if let Some(place) = self.slots.get_mut(partition as usize) {
                    *place = Some(slot);
                }
            }
            Event::Unreadable { partition } => self.slot_mut(partition).into_iter().for_each(|slot| slot.is_unreadable = true),
            Event::Resigned { partition } => {
                self.slots.get_mut(partition as usize).map(Option::take);
                self.shared.writes.retain(|_, (of, _)| *of != partition);
            }
            _ => {}
        }
    }

    fn loaded(&mut self, partition: i32, now: Now) -> Vec<Action> {
        let Some(slot) = self.slot_mut(partition) else { return Vec::new() };
        slot.is_loaded = true;
        let ids: Vec<Arc<str>> = slot.entries.keys().cloned().collect();
        ids.iter().flat_map(|id| self.change(id, now, |entry, ctx| entry.begin_state(ctx, id))).collect()
    }

    fn request(&mut self, token: Token, request: Request, now: Now) -> Vec<Action> {
        let response = match request {
            Request::Step(id, step) => match self.check(&id, &step) {
                Ok(()) => return self.change(&id, now, |entry, ctx| entry.step(ctx, token, step)),
                Err(error) => Response::Refused(error),
            },
            Request::Describe(id) => match self.entry(&id).map(|entry| entry.and_then(|entry| entry.value.clone())) {
                Ok(Some(value)) => Response::Described(Box::new(value)),
                Ok(None) => Response::Refused(ErrorCode::TransactionalIdNotFound),
                Err(error) => Response::Refused(error),
            },
            Request::List => self.list(),
            Request::Markers => {
                self.courier = Some(token);
                return Vec::new();
            }
            Request::Locate => Response::Refused(ErrorCode::InvalidRequest),
        };
        vec![Action::Answer(token, response)]
    }

    fn check(&self, id: &str, step: &Step) -> Result<(), ErrorCode> {
        let Step::Init { timeout_ms, .. } = step else { return self.entry(id).map(drop) };
        if !id.is_empty() && !(1..=self.config.max_timeout_ms).contains(timeout_ms) {
            return Err(ErrorCode::InvalidTransactionTimeout);
        }
        if self.entry(id)?.is_none() && self.id_count() >= self.config.max_ids { Err(ErrorCode::CoordinatorNotAvailable) } else { Ok(()) }
    }

    fn list(&self) -> Response {
        let slots = || self.slots.iter().flatten();
        if slots().any(|slot| !slot.is_loaded && !slot.is_unreadable) {
            return Response::Refused(ErrorCode::CoordinatorLoadInProgress);
        }
        let entries = slots().filter(|slot| slot.is_loaded).flat_map(|slot| &slot.entries);
        let listed = entries.filter_map(|(id, entry)| {
            let value = entry.value.as_ref()?;
            Some(Listed { id: id.clone(), producer_id: value.producer.id, state: value.state, started_ms: value.started_ms })
        });
        Response::Listed(listed.collect())
    }

    fn written(&mut self, write: WriteId, outcome: Result<(), ErrorCode>, now: Now) -> Vec<Action> {
        let Some((_, id)) = self.shared.writes.remove(&write) else { return Vec::new() };
        self.change(&id, now, |entry, ctx| entry.written(ctx, &id, outcome))
    }

    /// The entry of an id, or why this node cannot answer for it.
    fn entry(&self, id: &str) -> Result<Option<&Entry>, ErrorCode> {
        match self.slots.get(self.partition_of(id) as usize).and_then(Option::as_ref) {
            _ if id.is_empty() => Err(ErrorCode::InvalidRequest),
            None => Err(ErrorCode::NotCoordinator),
            Some(slot) if !slot.is_loaded => Err(ErrorCode::CoordinatorLoadInProgress),
            Some(slot) => Ok(slot.entries.get(id)),
        }
    }

    /// Changes the entry of an id whose partition is loaded, and lets it go on from there.
    fn change(&mut self, id: &Arc<str>, now: Now, change: impl FnOnce(&mut Entry, &mut Context<'_>)) -> Vec<Action> {
        let partition = self.partition_of(id);
        let Some(Some(slot)) = self.slots.get_mut(partition as usize).filter(|slot| slot.as_ref().is_some_and(|slot| slot.is_loaded))
        else {
            return Vec::new();
        };
        let mut ctx = Context { now, config: &self.config, shared: &mut self.shared, partition, epoch: slot.epoch, actions: Vec::new() };
        let entry = slot.entries.entry(id.clone()).or_default();
        change(entry, &mut ctx);
        entry.settle(&mut ctx, id);
        if entry.is_busy() {
            slot.busy.insert(id.clone());
        } else {
            slot.busy.remove(id);
        }
        if entry.is_gone() {
            slot.entries.remove(id);
        }
        ctx.actions
    }

    fn partition_of(&self, id: &str) -> i32 {
        partition_of(id, self.slots.len().max(1) as i32)
    }

    fn slot_mut(&mut self, partition: i32) -> Option<&mut Slot> {
        self.slots.get_mut(usize::try_from(partition).ok()?)?.as_mut()
    }
}

impl Slot {
    fn busy(&self) -> impl Iterator<Item = &Entry> {
        self.busy.iter().filter_map(|id| self.entries.get(id))
    }
}

#[cfg(test)]
mod tests;
