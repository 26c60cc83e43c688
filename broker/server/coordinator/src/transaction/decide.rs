//! The state table of a transactional id: what a step of its producer comes to. Pure.
//!
//! | | Empty | Ongoing | Prepare... | Complete... |
//! |---|---|---|---|---|
//! | InitProducerId | next epoch | aborts, then as in Complete | parks | next epoch, Empty |
//! | add | Ongoing | more partitions | parks | Ongoing |
//! | verify | refused | ok if it is in | parks | refused |
//! | EndTxn | refused | Prepare | ok if the same result | ok if the same result |
//! | EndTxn that raises the epoch | abort: next epoch | Prepare, next epoch | parks | abort: next epoch |
//! | the same with the epoch before | fenced | fenced | ok if the same result | ok if the same result |

use coreline_metadata::claim::{Membership, Moment, Producer};
use coreline_metadata::planted::planted;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{ProducerEpoch, ProducerId};

use super::messages::{Response, Step};
use super::record::{Named, State, Value};

/// The last epoch that a producer gets. The one above is left for the marker that ends its transaction.
const LAST_EPOCH: ProducerEpoch = ProducerEpoch::new(i16::MAX - 1);

/// What a step comes to.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use]
pub(super) enum Decision {
    /// This response, and nothing changes.
    Answer(Response),
    /// Decide again when the markers are written.
    Park,
    /// Write this value, then respond; without a response, decide again.
    Write(Value, Option<Response>),
}

fn refuse(error: ErrorCode) -> Decision {
    Decision::Answer(Response::Refused(error))
}

/// Decides one step. `moment` is what a permit gets.
pub(super) fn decide(value: Option<&Value>, step: &Step, moment: Moment, now_ms: i64) -> Decision {
    match (step, value) {
        (&Step::Init { timeout_ms, current, lowest_id, fresh }, _) => init(value, current, lowest_id, fresh, timeout_ms, now_ms),
        (_, None) => refuse(ErrorCode::InvalidProducerIdMapping),
        // It has been told its next producer id, which counts when the markers are written.
        (Step::Add { producer, .. } | Step::End { producer, .. }, Some(value))
            if value.state.is_ending() && producer.id == value.next_id =>
        {
            Decision::Park
        }
        (Step::Add { producer, partitions, verify_only }, Some(value)) => add(value, *producer, partitions, *verify_only, moment, now_ms),
        (&Step::End { producer, committed, raises_epoch: false, .. }, Some(value)) => end(value, producer, committed, now_ms),
        (&Step::End { producer, committed, fresh, .. }, Some(value)) => end_and_raise(value, producer, committed, fresh, now_ms),
    }
}

/// Whether an answer may be wrong if another node has become the coordinator unnoticed. It is then given only after a write has succeeded.
/// Above all, the commit of a later transaction in the same epoch would be taken for a repetition, and acknowledged.
pub(super) fn needs_proof(value: Option<&Value>, step: &Step, response: &Response) -> bool {
    let producer = match step {
        Step::Init { current, .. } => *current,
        Step::Add { producer, .. } | Step::End { producer, .. } => Some(*producer),
    };
    match response {
        Response::NeedsProducerId => false,
        // A partition knows the permit of a deposed coordinator by its moment.
        Response::Added(added) if added.errors.iter().all(|error| error.is_ok()) => false,
        // An epoch that is over stays over.
        _ => {
            !value.zip(producer).is_some_and(|(value, producer)| producer.id == value.producer.id && producer.epoch < value.producer.epoch)
        }
    }
}

fn init(
    value: Option<&Value>,
    current: Option<Producer>,
    lowest_id: ProducerId,
    fresh: Option<ProducerId>,
    timeout_ms: i32,
    now_ms: i64,
) -> Decision {
    let empty = |producer, last_epoch, previous_id| {
        let value = Value { last_epoch, previous_id, ..Value::empty(producer, timeout_ms, now_ms) };
        Decision::Write(value, Some(Response::Producer(producer)))
    };
    let anew = |last_epoch, previous_id| match fresh {
        Some(id) => empty(Producer { id, epoch: ProducerEpoch::new(0) }, last_epoch, previous_id),
        None => Decision::Answer(Response::NeedsProducerId),
    };
    let Some(value) = value else { return anew(ProducerEpoch::NONE, ProducerId::NONE) };
    if value.state.is_ending() {
        return Decision::Park;
    }
    let Producer { id, epoch } = value.producer;
    // Its answer was lost, or its transaction was ended meanwhile, and no other instance has come since.
    let is_behind = current.is_some_and(|current| {
        let is_same = current.id == id || (current.id == value.previous_id && epoch.get() == 0);
        is_same && current.epoch == value.last_epoch && value.state != State::Ongoing
    });
    if current.is_some_and(|current| current != value.producer) && !is_behind {
        return refuse(ErrorCode::ProducerFenced);
    }
    let last_epoch = current.map_or(ProducerEpoch::NONE, |current| current.epoch);
    match value.state {
        State::Ongoing => Decision::Write(fence(value, now_ms), None),
        _ if is_behind && epoch <= LAST_EPOCH => empty(value.producer, last_epoch, value.previous_id),
        _ if epoch >= LAST_EPOCH || current.is_none() && id < lowest_id => anew(last_epoch, id),
        _ => empty(Producer { id, epoch: next(epoch) }, last_epoch, value.previous_id),
    }
}

/// The error for a producer that is not the current one.
fn stranger(value: &Value, producer: Producer) -> Option<ErrorCode> {
    if producer.id != value.producer.id {
        return Some(ErrorCode::InvalidProducerIdMapping);
    }
    (producer.epoch != value.producer.epoch || producer.epoch > LAST_EPOCH).then_some(ErrorCode::ProducerFenced)
}

fn add(value: &Value, producer: Producer, partitions: &[Named], verify_only: bool, moment: Moment, now_ms: i64) -> Decision {
    if let Some(error) = stranger(value, producer) {
        return refuse(error);
    }
    if value.state.is_ending() {
        return Decision::Park;
    }
    let is_ongoing = value.state == State::Ongoing;
    let is_in = |partition: &Named| is_ongoing && value.partitions.contains(partition);
    if verify_only || is_ongoing && partitions.iter().all(is_in) {
        let errors = partitions.iter().map(|partition| if is_in(partition) { ErrorCode::None } else { ErrorCode::TransactionAbortable });
        return Decision::Answer(Response::Added(Membership { moment, errors: errors.collect() }));
    }
    let started_ms = if is_ongoing { value.started_ms } else { now_ms };
    let mut ongoing = Value { state: State::Ongoing, started_ms, updated_ms: now_ms, raised_epoch: false, ..value.clone() };
    ongoing.partitions.extend(partitions.iter().cloned());
    Decision::Write(ongoing, None)
}

fn end(value: &Value, producer: Producer, committed: bool, now_ms: i64) -> Decision {
    match stranger(value, producer) {
        Some(error) => refuse(error),
        None if value.state == State::Ongoing => Decision::Write(prepare(value, committed, now_ms), Some(Response::Producer(producer))),
        None => repeated(value, committed),
    }
}

fn end_and_raise(value: &Value, producer: Producer, committed: bool, fresh: Option<ProducerId>, now_ms: i64) -> Decision {
    let before = match value.producer.epoch.get() {
        0 => Producer { id: value.previous_id, epoch: LAST_EPOCH },
        epoch => Producer { id: value.producer.id, epoch: ProducerEpoch::new(epoch.saturating_sub(1)) },
    };
    if producer == before && producer.id != ProducerId::NONE {
        // If another instance has come since, the answer would give both the same epoch.
        let is_own = value.last_epoch == producer.epoch;
        return if is_own && value.state.committed().is_some() { repeated(value, committed) } else { refuse(ErrorCode::ProducerFenced) };
    }
    if let Some(error) = stranger(value, producer) {
        return refuse(error);
    }
    if value.state.is_ending() {
        return Decision::Park;
    }
    if committed && value.state != State::Ongoing {
        return refuse(ErrorCode::InvalidTxnState);
    }
    let mut ending = raised(prepare(value, committed, now_ms));
    if producer.epoch == LAST_EPOCH {
        let Some(fresh) = fresh else { return Decision::Answer(Response::NeedsProducerId) };
        ending.next_id = fresh;
    }
    let answer = Some(Response::Producer(successor(&ending)));
    // A client aborts also if it does not know whether its first batch has arrived.
    Decision::Write(if value.state == State::Ongoing { ending } else { Value { started_ms: now_ms, ..complete(&ending, now_ms) } }, answer)
}

/// The answer to an EndTxn that may have been carried out before.
fn repeated(value: &Value, committed: bool) -> Decision {
    match successor(value) {
        _ if value.state.committed() != Some(committed) => refuse(ErrorCode::InvalidTxnState),
        producer if producer.epoch > LAST_EPOCH => refuse(ErrorCode::ProducerFenced),
        producer => Decision::Answer(Response::Producer(producer)),
    }
}

fn prepare(value: &Value, committed: bool, now_ms: i64) -> Value {
    let state = if committed { State::PrepareCommit } else { State::PrepareAbort };
    Value { state, updated_ms: now_ms, raised_epoch: false, ..value.clone() }
}

fn raised(value: Value) -> Value {
    let Producer { id, epoch } = value.producer;
    Value { producer: Producer { id, epoch: next(epoch) }, last_epoch: epoch, raised_epoch: true, ..value }
}

/// The abort of an ongoing transaction without its producer. The epoch rises, so that the producer cannot go on as if nothing had happened.
pub(super) fn fence(value: &Value, now_ms: i64) -> Value {
    let fenced = raised(prepare(value, false, now_ms));
    if planted!(EpochRaisedTwice) { raised(fenced) } else { fenced }
}

/// The value once all markers are written.
pub(super) fn complete(value: &Value, now_ms: i64) -> Value {
    let state = if value.state == State::PrepareCommit { State::CompleteCommit } else { State::CompleteAbort };
    let previous_id = if value.next_id == ProducerId::NONE { value.previous_id } else { value.producer.id };
    let (producer, partitions) = (successor(value), Default::default());
    Value { producer, previous_id, next_id: ProducerId::NONE, state, partitions, updated_ms: now_ms, ..*value }
}

/// The producer that runs the next transaction.
fn successor(value: &Value) -> Producer {
    if value.next_id == ProducerId::NONE { value.producer } else { Producer { id: value.next_id, epoch: ProducerEpoch::new(0) } }
}

fn next(epoch: ProducerEpoch) -> ProducerEpoch {
    ProducerEpoch::new(epoch.get().saturating_add(1))
}
