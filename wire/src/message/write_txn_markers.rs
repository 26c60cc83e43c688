//! The request of WriteTxnMarkers, API key 27, versions 1 and 2. `kafka-protocol` ends at version 1; the response is the same in both.

use crate::flexible;
use crate::ids::PartitionIndex;

/// The first version that has the transaction version.
pub const VERSION: i16 = 2;

flexible! {
    /// A WriteTxnMarkers request.
    pub struct WriteTxnMarkersRequest {
        markers: Vec<WritableMarker>,
    }

    /// The end of one transaction.
    pub struct WritableMarker {
        producer_id: i64,
        /// The epoch that the marker carries.
        producer_epoch: i16,
        /// Commit, or else abort.
        committed: bool,
        /// The partitions that get the marker, by topic name.
        topics: Vec<(String, Vec<PartitionIndex>)>,
        /// The epoch of the coordinator that decided.
        coordinator_epoch: i32,
        /// 2 if the end of the transaction raised the producer's epoch (KIP-890); 0 before version 2.
        transaction_version: i8 => VERSION..,
    }
}
