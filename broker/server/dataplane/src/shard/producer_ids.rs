//! The block of producer ids that a shard assigns from. When it is used up, the controller assigns a new one.

use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::ProducerId;

use super::Shard;
use crate::controller::{ControllerRequest, ControllerResponse};

/// A producer id that was never used. After a crash the rest of a block is lost.
pub async fn next(shard: &Shard) -> Result<ProducerId, ErrorCode> {
    loop {
        let taken = shard.producer_ids.borrow_mut().take();
        // A block of a range that the cluster has given up is replaced.
        if let Some(id) = taken.filter(|id| *id >= shard.image().imports.own_producers_from) {
            return Ok(id);
        }
        // The wait for a controller would hold the client here, although another node may have an id for it.
        if shard.lifecycle.vitals.is_cut_off() {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        match shard.controller.submit(ControllerRequest::AllocateProducerIds { broker: shard.node_id() }).await {
            // Two concurrent requests may each get a block. The second replaces the first, which only wastes ids.
            Ok(ControllerResponse::ProducerIds { first, len }) if len > 0 => {
                *shard.producer_ids.borrow_mut() = ProducerIdBlock::new(first, len);
            }
            Ok(_) => return Err(ErrorCode::UnknownServerError),
            // As in Kafka. Some clients give up on the controller's own codes, such as NOT_CONTROLLER during an election.
            Err(_) => return Err(ErrorCode::CoordinatorLoadInProgress),
        }
    }
}

/// The producer ids that a shard can still assign.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProducerIdBlock {
    next: ProducerId,
    end: ProducerId,
}

impl ProducerIdBlock {
    /// Ids `first .. first + len`.
    pub fn new(first: ProducerId, len: i32) -> ProducerIdBlock {
        ProducerIdBlock { next: first, end: first + i64::from(len.max(0)) }
    }

    /// The next id, or `None` when the block is used up.
    pub fn take(&mut self) -> Option<ProducerId> {
        let id = self.next;
        (id < self.end).then(|| {
            self.next = id + 1;
            id
        })
    }
}
