//! Allocates blocks of producer ids. A broker assigns the ids of its block by itself; ids left over at a restart are never used.

use coreline_metadata::MetadataImage;
use coreline_metadata::record::MetadataRecord;
use coreline_wire::ids::BrokerId;

use super::decision::Decision;
use crate::api::ControllerResponse;

/// Number of ids in a block, as in Kafka.
pub(crate) const BLOCK_LEN: i32 = 1000;

/// Allocates the next block.
pub(crate) fn allocate_block(image: &MetadataImage, broker: BrokerId) -> Decision<ControllerResponse> {
    let first = image.next_producer_id;
    // 2^63 ids in blocks of a thousand do not run out.
    let next_producer_id = first + i64::from(BLOCK_LEN);
    Decision {
        records: vec![MetadataRecord::ProducerIdBlock { broker, next_producer_id }],
        answer: ControllerResponse::ProducerIds { first, len: BLOCK_LEN },
    }
}
