//! InitProducerId (key 22, v0-5): assigns an id to an idempotent producer.
//!
//! Each shard assigns ids from its own block, which the controller allocates. Ids are never reused; after a crash, the rest of a block is
//! lost. Transactional ids are not supported.

use std::rc::Rc;

use bytes::Bytes;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::ProducerId;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};

use super::codec;
use crate::controller::{ControllerRequest, ControllerResponse};
use crate::request::{HandlerResult, RequestContext};
use crate::shard::Shard;
use crate::shard::producer_ids::ProducerIdBlock;

/// Assigns a producer id.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: InitProducerIdRequest = codec::decode(ctx, body)?;
    let gate = shard.gate(ctx);
    let answer = match request.transactional_id.as_ref().map(|id| id.as_str()) {
        Some(id) if !gate.allows(ResourceType::TransactionalId, id) => failed(ErrorCode::TransactionalIdAuthorizationFailed),
        None if !gate.allows_any(ResourceType::Topic) => failed(ErrorCode::ClusterAuthorizationFailed),
        Some("") => failed(ErrorCode::InvalidRequest),
        // Transactions are not supported. This error is fatal for the producer; others would make it retry forever.
        Some(_) => failed(ErrorCode::TransactionalIdAuthorizationFailed),
        // Id and epoch must be given together or not at all (KIP-360). They are otherwise ignored: producers without transactions get a new
        // id.
        None if (request.producer_id.0 == -1) != (request.producer_epoch == -1) => failed(ErrorCode::InvalidRequest),
        None => match next_id(shard).await {
            Ok(id) => InitProducerIdResponse::default().with_producer_id(id.get().into()).with_producer_epoch(0),
            Err(code) => failed(code),
        },
    };
    codec::encode(ctx, &answer)
}

fn failed(code: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse::default().with_error_code(code.code()).with_producer_id((-1).into()).with_producer_epoch(-1)
}

async fn next_id(shard: &Rc<Shard>) -> Result<ProducerId, ErrorCode> {
    loop {
        let taken = shard.producer_ids.borrow_mut().take();
        if let Some(id) = taken {
            return Ok(id);
        }
        match shard.controller.submit(ControllerRequest::AllocateProducerIds { broker: shard.node_id() }).await {
            // Two concurrent requests may each get a block. The second replaces the first, which only wastes ids.
            Ok(ControllerResponse::ProducerIds { first, len }) if len > 0 => {
                *shard.producer_ids.borrow_mut() = ProducerIdBlock::new(first, len);
            }
            Ok(_) => return Err(ErrorCode::UnknownServerError),
            Err(error) => return Err(error.code()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_gives_each_id_once() {
        let mut block = ProducerIdBlock::new(ProducerId::new(1000), 3);
        let ids: Vec<_> = std::iter::from_fn(|| block.take().map(ProducerId::get)).collect();
        assert_eq!(ids, [1000, 1001, 1002]);
        assert_eq!(block.take(), None);
        assert_eq!(ProducerIdBlock::default().take(), None);
    }
}
