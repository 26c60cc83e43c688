//! Writes the markers of transactions to `__consumer_offsets`. They go through the queue of the other writes, so that image and log agree
//! on the order.

use coreline_metadata::claim::Marker;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::LeaderEpoch;

use super::write::PendingWrite;
use super::{Action, GroupCoordinator, Token};
use crate::Now;
use crate::messages::GroupResponse;

impl GroupCoordinator {
    /// Appends a marker. The partition decides whether it counts.
    pub(super) fn end_transaction(
        &mut self,
        token: Token,
        (partition, epoch): (i32, LeaderEpoch),
        marker: Marker,
        now: Now,
    ) -> Vec<Action> {
        let refuse = |error| vec![Action::Answer(token, GroupResponse::TransactionEnded(error))];
        if self.writes.len() >= self.config.max_pending_writes {
            return refuse(ErrorCode::CoordinatorNotAvailable);
        }
        match self.open(partition, now) {
            Some((slot, mut ctx)) if slot.epoch == Some(epoch) && slot.is_loaded() => {
                ctx.append(Vec::new(), PendingWrite::Marker { token, marker });
                ctx.actions
            }
            Some((slot, _)) if slot.epoch == Some(epoch) => refuse(ErrorCode::CoordinatorLoadInProgress),
            _ => refuse(ErrorCode::NotLeaderOrFollower),
        }
    }
}

/// The code for the sender of a marker whose write has this outcome.
pub(super) fn answer(outcome: Result<(), ErrorCode>) -> GroupResponse {
    GroupResponse::TransactionEnded(outcome.err().filter(|error| *error != ErrorCode::DuplicateSequenceNumber).unwrap_or_default())
}
