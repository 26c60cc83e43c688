//! What the handlers of transactions share.

use coreline_dataplane::partition::claim::Producer;
use coreline_wire::ids::{ProducerEpoch, ProducerId};

/// The producer that a request names.
pub(super) fn producer(id: kafka_protocol::messages::ProducerId, epoch: i16) -> Producer {
    Producer { id: ProducerId::new(id.0), epoch: ProducerEpoch::new(epoch) }
}
