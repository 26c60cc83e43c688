//! The batches and markers that come late, twice or from a deposed coordinator.

use coreline_storage::log::transactions::Transaction;
use coreline_wire::ids::Offset;

use super::Admission::{Append, Ask, Refuse, Repeated};
use super::*;
use crate::partition::claim::Producer;
use crate::planted::bugs::{Bug, PLANTED};

const LEADER: LeaderEpoch = LeaderEpoch::new(3);
const EPOCH: ProducerEpoch = ProducerEpoch::new(5);

fn moment(coordinator_epoch: i32, number: u64) -> Moment {
    Moment { coordinator_epoch, number }
}

/// A producer in epoch 5 whose last marker had the moment 2.10.
fn standing(is_open: bool) -> Standing {
    let (producer_id, first_offset, last_offset) = (7.into(), Offset::new(40), Offset::new(42));
    let transaction = is_open.then_some(Transaction { producer_id, epoch: EPOCH, first_offset, last_offset, since_ms: 0 });
    let last_marker = Some(Offset::new(30));
    let known = ActiveProducer {
        producer_id,
        epoch: EPOCH,
        last_sequence: 8,
        last_timestamp_ms: 0,
        coordinator_epoch: 2,
        last_marker,
        transaction,
    };
    Standing { leader_epoch: LEADER, known: Some(known), note: Note { marker: Some((LEADER, moment(2, 10))), ..Note::default() } }
}

fn marker(epoch: i16, raises_epoch: bool, Moment { coordinator_epoch, number }: Moment) -> Marker {
    let producer = Producer { id: 7.into(), epoch: epoch.into() };
    Marker { producer, committed: true, coordinator_epoch, raises_epoch, cause: Cause::Coordinator(number) }
}

fn permit(moment: Moment) -> Option<Permit> {
    Some(Permit { moment, leader_epoch: LEADER })
}

#[test]
fn a_first_batch_needs_a_permit_that_no_marker_has_overtaken() {
    let (closed, open) = (standing(false), standing(true));
    assert_eq!([closed.records(EPOCH, None), open.records(EPOCH, None), open.records(6.into(), None)], [Ask, Append, Ask]);
    assert_eq!(closed.records(EPOCH, permit(moment(2, 10))), Append);
    assert_eq!(closed.records(EPOCH, permit(moment(2, 9))), Refuse(ErrorCode::TransactionAbortable));
    assert_eq!(closed.records(EPOCH, permit(moment(1, 99))), Refuse(ErrorCode::NotEnoughReplicas));
    assert_eq!(closed.records(4.into(), permit(moment(2, 10))), Refuse(ErrorCode::InvalidProducerEpoch));
    assert_eq!(open.records(6.into(), permit(moment(2, 10))), Refuse(ErrorCode::TransactionAbortable));
    let next_leader = Standing { leader_epoch: LeaderEpoch::new(4), ..closed };
    assert_eq!(next_leader.records(EPOCH, permit(moment(2, 10))), Refuse(ErrorCode::NotEnoughReplicas));
}

#[test]
fn an_old_marker_does_not_end_the_next_transaction() {
    let mut open = standing(true);
    assert_eq!([10, 9, 11].map(|number| open.marker(&marker(5, false, moment(2, number)))), [Repeated, Repeated, Append]);
    // Coordinator 3 never knew the open transaction, which coordinator 4 has let in.
    open.note.permit = Some((LEADER, moment(4, 0)));
    assert_eq!([3, 4].map(|epoch| open.marker(&marker(5, false, moment(epoch, 1)))), [Repeated, Append]);
    open.note = Note::default();
    assert_eq!(open.marker(&marker(5, false, moment(1, 1))), Refuse(ErrorCode::TransactionCoordinatorFenced));
    assert_eq!(open.marker(&marker(4, false, moment(3, 1))), Refuse(ErrorCode::InvalidProducerEpoch));
}

#[test]
fn a_marker_that_raises_the_epoch_ends_only_a_transaction_of_an_earlier_one() {
    let by_next_coordinator = |epoch| marker(epoch, true, moment(3, 1));
    assert_eq!(standing(true).marker(&by_next_coordinator(6)), Append);
    assert_eq!(standing(true).marker(&by_next_coordinator(5)), Refuse(ErrorCode::InvalidProducerEpoch));
    assert_eq!(standing(false).marker(&by_next_coordinator(5)), Repeated);
}

#[test]
fn a_transaction_that_has_grown_is_not_hanging() {
    let abort = |last| Marker { committed: false, cause: Cause::Hanging(Offset::new(last)), ..marker(5, false, moment(2, 0)) };
    assert_eq!([42, 41].map(|last| standing(true).marker(&abort(last))), [Append, Refuse(ErrorCode::InvalidTxnState)]);
    assert_eq!(standing(false).marker(&abort(42)), Refuse(ErrorCode::InvalidTxnState));
}

#[test]
fn a_batch_does_not_overtake_one_that_was_sent_away() {
    let unknown = |first_sequence| Standing { leader_epoch: LEADER, known: None, note: Note { first_sequence, ..Note::default() } };
    assert_eq!([3, 4].map(|sequence| unknown(Some((EPOCH, 3))).skips_sequences(EPOCH, sequence, false)), [false, true]);
    assert_eq!([false, true].map(|adds| unknown(None).skips_sequences(EPOCH, 4, adds)), [false, true]);
}

#[test]
fn the_planted_bugs_are_found() {
    let finders: [(Bug, fn()); 3] = [
        (Bug::PermitOutlivesMarker, a_first_batch_needs_a_permit_that_no_marker_has_overtaken),
        (Bug::LateMarkerAccepted, an_old_marker_does_not_end_the_next_transaction),
        (Bug::EqualEpochEndsTransaction, a_marker_that_raises_the_epoch_ends_only_a_transaction_of_an_earlier_one),
    ];
    for (bug, test) in finders {
        PLANTED.set(Some(bug));
        assert!(std::panic::catch_unwind(test).is_err(), "{bug:?}");
    }
    PLANTED.set(None);
}
