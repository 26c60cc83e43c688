//! What the handlers of transactions share.

use coreline_wire::ids::{ProducerEpoch, ProducerId};

use crate::partition::claim::Producer;

/// The producer that a request names.
pub(super) fn producer(id: kafka_protocol::messages::ProducerId, epoch: i16) -> Producer {
    Producer { id: ProducerId::new(id.0), epoch: ProducerEpoch::new(epoch) }
}
