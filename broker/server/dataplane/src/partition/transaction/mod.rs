//! The transactional producers of a partition: what its leader remembers of them, their waiting batches, and the last stable offset.
//!
//! `admission.rs` decides. Callers: `append/mod.rs`, `append/driver.rs`, `first_batch.rs`, `fetch.rs`, `lookup.rs`.

pub(super) mod admission;
pub mod first_batch;

use std::collections::BTreeMap;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_storage::log::producer_state::ActiveProducer;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{Offset, ProducerEpoch, ProducerId};
use coreline_wire::record::BatchHeader;

use super::Partition;
use super::claim::{Claim, Permit};
use crate::purgatory::AppendQueue;
use crate::purgatory::append_queue::Enter;
use admission::{Admission, Note, Standing};

/// Producers that a leader remembers beyond twice those of its log. First batches of further ones are sent away until some are forgotten.
const STRANGERS_MAX: usize = 10_000;
/// Longest wait of a reader for the producer state after a start. The load goes on.
const LOADING_MAX: Duration = Duration::from_secs(1);

/// The notes of a partition, by producer.
#[derive(Default)]
pub(super) struct Notes(BTreeMap<ProducerId, Entry>);

#[derive(Default)]
struct Entry {
    note: Note,
    /// Its batches that wait for the coordinator, or behind one that does.
    line: AppendQueue,
    /// No batch has joined the line since the last round of forgetting.
    is_idle: bool,
}

/// How far a client's batch is on its way through the line of its producer.
#[derive(Clone, Copy, Debug)]
pub(super) enum AdmissionOrder {
    /// It has just arrived.
    Arrived,
    /// It is first in the line, with the coordinator's word if it needed that.
    First(Option<Permit>),
}

impl<D: Disk> Partition<D> {
    /// Decides about a transactional batch. The log must know its producers.
    pub(super) fn admit(&self, header: &BatchHeader, claim: Option<&Claim>, order: AdmissionOrder) -> Admission {
        let (id, epoch) = (ProducerId::new(header.producer_id), ProducerEpoch::new(header.producer_epoch));
        let notes = self.notes.borrow();
        let entry = notes.0.get(&id);
        let note = entry.map(|entry| entry.note).unwrap_or_default();
        let standing = Standing { leader_epoch: self.leader_epoch(), known: self.log.producer(id), note };
        match (claim, order) {
            (None, _) => Admission::Refuse(ErrorCode::TransactionalIdAuthorizationFailed),
            (Some(Claim::Marker(marker)), _) => standing.marker(marker),
            (Some(Claim::Offsets(_, permit)), _) => standing.records(epoch, Some(*permit)),
            (Some(Claim::Client { adds, .. }), _) if self.log.is_duplicate(header) => {
                // A leader that is cut off may have missed the marker, and a retry does not wait for followers that would tell.
                let is_confirmed = matches!(order, AdmissionOrder::First(Some(permit)) if permit.leader_epoch == standing.leader_epoch);
                let may_have_ended = !adds && self.replica_count() > 1 && !is_confirmed;
                if may_have_ended { Admission::Ask } else { Admission::Append }
            }
            (_, AdmissionOrder::Arrived) if entry.is_some_and(|entry| !entry.line.is_empty()) => Admission::Ask,
            (_, AdmissionOrder::Arrived) => standing.records(epoch, None),
            (Some(Claim::Client { adds, .. }), AdmissionOrder::First(permit)) => match standing.records(epoch, permit) {
                Admission::Append if standing.skips_sequences(epoch, header.base_sequence, *adds) => {
                    Admission::Refuse(ErrorCode::OutOfOrderSequenceNumber)
                }
                admission => admission,
            },
        }
    }

    /// Notes that a batch with this claim was appended.
    pub(super) fn admitted(&self, header: &BatchHeader, claim: Option<&Claim>, order: AdmissionOrder) {
        let (id, notes) = (ProducerId::new(header.producer_id), &mut self.notes.borrow_mut().0);
        match (claim, order) {
            (Some(Claim::Marker(marker)), _) if marker.moment().is_some() => {
                notes.entry(id).or_default().note.marker = marker.moment().map(|moment| (self.leader_epoch(), moment));
            }
            (Some(&Claim::Offsets(_, permit)), _) | (_, AdmissionOrder::First(Some(permit))) => {
                let note = &mut notes.entry(id).or_default().note;
                note.permit = note.permit.max(Some((permit.leader_epoch, permit.moment)));
            }
            _ => {}
        }
        if let Some(entry) = notes.get_mut(&id) {
            entry.note.first_sequence = None;
        }
    }

    /// Joins the line of a batch's producer; `None` if too many producers are remembered.
    pub(super) fn line_up(&self, header: &BatchHeader) -> Option<Enter> {
        let (id, notes) = (ProducerId::new(header.producer_id), &mut self.notes.borrow_mut().0);
        if notes.len() >= 2 * self.log.producer_count().max(self.config().log.producers_max as usize) + STRANGERS_MAX
            && !notes.contains_key(&id)
        {
            return None;
        }
        let (entry, epoch) = (notes.entry(id).or_default(), ProducerEpoch::new(header.producer_epoch));
        let lowest = entry.note.first_sequence.filter(|(of, _)| *of == epoch).map_or(i32::MAX, |(_, sequence)| sequence);
        (entry.note.first_sequence, entry.is_idle) = (Some((epoch, lowest.min(header.base_sequence))), false);
        Some(entry.line.enter())
    }

    /// Forgets idle producers. Called about once a minute.
    pub fn expire_producers(&self, now_ms: i64) {
        self.log.expire_producers(now_ms);
        self.notes.borrow_mut().0.retain(|id, entry| {
            let was_idle = std::mem::replace(&mut entry.is_idle, true);
            !was_idle || !entry.line.is_empty() || !self.log.knows_producers() || self.log.producer(*id).is_some()
        });
    }

    /// The producers whose transaction has been open since before this time, if this node leads.
    pub(crate) fn open_since(&self, before_ms: i64) -> Vec<ActiveProducer> {
        let open = self.as_leader(|_| self.log.open_transactions()).filter(|_| self.ends_transactions()).unwrap_or_default();
        open.iter().filter(|open| open.since_ms < before_ms).filter_map(|open| self.log.producer(open.producer_id)).collect()
    }

    /// False if this producer has no open transaction that this cluster has to end.
    pub(super) fn may_have_own_transaction(&self, id: ProducerId) -> bool {
        self.ends_transactions() && (!self.log.knows_producers() || self.log.producer(id).is_some_and(|known| known.transaction.is_some()))
    }

    /// The markers of imported transactions come from their source.
    fn ends_transactions(&self) -> bool {
        !self.is_filling() || crate::planted::planted!(ImportedTransactionAborted)
    }

    /// No record below this offset belongs to a transaction whose end is not committed. The high watermark while the log does not know its
    /// producers: readers of committed records wait for [`Partition::knows_transactions`] first.
    pub fn last_stable_offset(&self) -> Offset {
        self.log.last_stable_offset(self.high_watermark.get())
    }

    /// Loads the producer state if necessary. False if that takes long or fails.
    pub async fn knows_transactions(&self) -> bool {
        if !self.log.knows_producers() {
            Box::pin(self.wait_for_load(LOADING_MAX)).await;
        }
        self.log.knows_producers()
    }

    /// Brings `stable` to the last stable offset, which wakes the readers that wait for it.
    pub(super) fn move_stable(&self) {
        let stable = self.last_stable_offset();
        assert!(stable <= self.high_watermark.get(), "{self:?}: the last stable offset is {stable}");
        if stable >= self.stable.get() { self.stable.advance(stable) } else { self.stable.reset(stable) }
    }
}
