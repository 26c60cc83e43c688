//! Decides whether a leader appends a transactional batch or a marker. Pure; `append/mod.rs` asks in the same step in which it appends.
//!
//! The log knows each producer's epochs and open transaction. What a leader knows beyond that is a [`Note`]. It may be lost with the
//! leader epoch, because every marker and every permit is for one leader epoch only.

use coreline_storage::log::producer_state::ActiveProducer;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, ProducerEpoch};

use crate::partition::claim::{Cause, Marker, Moment, Permit};
use crate::planted::planted;

/// What to do with a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(in crate::partition) enum Admission {
    /// Give it to the log, which has its own checks.
    Append,
    /// The marker is in the log already, or something later is.
    Repeated,
    /// It needs a permit of the coordinator.
    Ask,
    /// Refuse it.
    Refuse(ErrorCode),
}

/// What a leader remembers of a transactional producer.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::partition) struct Note {
    /// Its latest marker from a coordinator, with the leader epoch in which that was appended.
    pub(in crate::partition) marker: Option<(LeaderEpoch, Moment)>,
    /// Its latest permit that was used, likewise. A coordinator that was elected without the records of its predecessor, and deposed
    /// before it wrote any, sends the markers of a transaction that is over, in an epoch that no marker has fenced.
    pub(in crate::partition) permit: Option<(LeaderEpoch, Moment)>,
    /// The lowest sequence that has waited for a permit and is not in the log. The log takes any sequence of a producer that it does not
    /// know, so the next batch could overtake one that was sent away.
    pub(in crate::partition) first_sequence: Option<(ProducerEpoch, i32)>,
}

/// All that is known of the producer of a batch.
#[derive(Clone, Copy, Debug)]
pub(in crate::partition) struct Standing {
    pub(in crate::partition) leader_epoch: LeaderEpoch,
    pub(in crate::partition) known: Option<ActiveProducer>,
    pub(in crate::partition) note: Note,
}

impl Standing {
    /// Decides about a marker.
    pub(in crate::partition) fn marker(&self, marker: &Marker) -> Admission {
        let latest = self.remembered(self.note.marker).max(self.remembered(self.note.permit));
        if marker.moment().is_some_and(|moment| Some(moment) <= latest) && !planted!(LateMarkerAccepted) {
            return Admission::Repeated;
        }
        let open = self.known.and_then(|known| known.transaction);
        if matches!(marker.cause, Cause::FormerName(_)) && open.is_none() {
            return Admission::Repeated;
        }
        if matches!(marker.cause, Cause::Hanging(last) if open.is_none_or(|open| open.last_offset != last)) {
            return Admission::Refuse(ErrorCode::InvalidTxnState);
        }
        let Some(known) = self.known else { return Admission::Append };
        let epoch = marker.producer.epoch;
        // KAFKA-19446: the marker is that of the transaction before the open one.
        let is_late = marker.raises_epoch && open.is_some_and(|open| open.epoch >= epoch) && !planted!(EqualEpochEndsTransaction);
        if epoch < known.epoch || is_late {
            return Admission::Refuse(ErrorCode::InvalidProducerEpoch);
        }
        if marker.coordinator_epoch < known.coordinator_epoch {
            return Admission::Refuse(ErrorCode::TransactionCoordinatorFenced);
        }
        let is_there = marker.raises_epoch && epoch == known.epoch && open.is_none() && known.last_marker.is_some();
        if is_there && marker.moment().is_some() { Admission::Repeated } else { Admission::Append }
    }

    /// Decides about records of this epoch.
    pub(in crate::partition) fn records(&self, epoch: ProducerEpoch, permit: Option<Permit>) -> Admission {
        if self.known.is_some_and(|known| epoch < known.epoch) {
            return Admission::Refuse(ErrorCode::InvalidProducerEpoch);
        }
        let open = self.known.and_then(|known| known.transaction);
        let Some(permit) = permit else {
            return if open.is_some_and(|open| open.epoch == epoch) { Admission::Append } else { Admission::Ask };
        };
        let is_deposed = self.known.is_some_and(|known| known.coordinator_epoch > permit.moment.coordinator_epoch);
        if permit.leader_epoch != self.leader_epoch || is_deposed {
            // Every client tries again after this code, and that asks again.
            return Admission::Refuse(ErrorCode::NotEnoughReplicas);
        }
        // KAFKA-14402: behind its own marker the batch would open a transaction that nobody ends.
        let is_late = self.remembered(self.note.marker) > Some(permit.moment) && !planted!(PermitOutlivesMarker);
        // The coordinator has lost that transaction. The abort that follows this refusal ends it; a commit would show its records.
        let joins_another = open.is_some_and(|open| open.epoch != epoch);
        if is_late || joins_another { Admission::Refuse(ErrorCode::TransactionAbortable) } else { Admission::Append }
    }

    /// Whether a batch comes too early, of a producer whose sequence the log does not know. With `adds` a transaction starts at 0.
    pub(in crate::partition) fn skips_sequences(&self, epoch: ProducerEpoch, sequence: i32, adds: bool) -> bool {
        let first = if adds { Some((epoch, 0)) } else { self.note.first_sequence };
        self.known.is_none_or(|known| known.last_sequence < 0 && known.transaction.is_none())
            && first.is_some_and(|first| first.0 == epoch && first.1 < sequence)
    }

    fn remembered(&self, noted: Option<(LeaderEpoch, Moment)>) -> Option<Moment> {
        noted.filter(|(leader_epoch, _)| *leader_epoch == self.leader_epoch).map(|(_, moment)| moment)
    }
}

#[cfg(test)]
#[path = "admission_tests.rs"]
mod tests;
