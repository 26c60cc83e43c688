//! Requests to the transaction coordinator and its responses. They are owned and `Send`, to cross the mesh, and independent of versions.

use std::sync::Arc;

use coreline_metadata::claim::{Marker, Membership, Producer};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::ProducerId;

use super::record::{Named, State, Value};

/// A request to the transaction coordinator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Creates `__transaction_state` if needed. Answered by the driver, with `Refused` and no error if it exists.
    Locate,
    /// A step of the producer with this transactional id. May be parked for a few seconds.
    Step(Arc<str>, Step),
    /// DescribeTransactions of one id.
    Describe(Arc<str>),
    /// ListTransactions, of all partitions of this coordinator.
    List,
    /// Parked until there are markers to write. Only one caller asks.
    Markers,
}

/// What a producer asks for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// InitProducerId.
    Init {
        /// The timeout of its transactions.
        timeout_ms: i32,
        /// What it was until now, if it is not a new instance (KIP-360).
        current: Option<Producer>,
        /// The cluster has given up the producer ids below this one, so a new instance does not inherit such an id.
        lowest_id: ProducerId,
        /// A producer id that was never used, after `NeedsProducerId`.
        fresh: Option<ProducerId>,
    },
    /// Adds partitions to its transaction, which begins with the first, or verifies that they are in it.
    Add {
        /// The producer.
        producer: Producer,
        /// The partitions; they exist.
        partitions: Vec<Named>,
        /// Nothing is to be added.
        verify_only: bool,
    },
    /// EndTxn.
    End {
        /// The producer.
        producer: Producer,
        /// Commit, or else abort.
        committed: bool,
        /// The producer goes on in the next epoch (KIP-890).
        raises_epoch: bool,
        /// As in `Init`.
        fresh: Option<ProducerId>,
    },
}

/// The response to a [`Request`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Response {
    /// To any request.
    Refused(ErrorCode),
    /// To `Init` and `End`: what the producer is from now on.
    Producer(Producer),
    /// To `Init` and `End`: ask again with a fresh producer id.
    NeedsProducerId,
    /// To `Add`.
    Added(Membership),
    /// To `Describe`. While markers are written, the partitions are those that lack theirs.
    Described(Box<Value>),
    /// To `List`.
    Listed(Vec<Listed>),
    /// To `Markers`.
    Markers(Vec<Delivery>),
}

/// A transactional id in a list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listed {
    /// The id.
    pub id: Arc<str>,
    /// Its producer.
    pub producer_id: ProducerId,
    /// Its state.
    pub state: State,
    /// Wall clock of the start of its transaction; -1 without one.
    pub started_ms: i64,
}

/// The markers of one transaction. Whoever takes them writes them until all are confirmed, or the coordinator no longer waits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delivery {
    /// The transactional id.
    pub id: Arc<str>,
    /// The marker.
    pub marker: Marker,
    /// The partitions.
    pub partitions: Vec<Named>,
}

impl Response {
    /// The error of a response that is not the expected one.
    pub fn error(&self) -> ErrorCode {
        if let Response::Refused(error) = self { *error } else { ErrorCode::UnknownServerError }
    }

    /// The response to `Add` with this many partitions.
    pub fn membership(self, partitions: usize) -> Membership {
        match self {
            Response::Added(membership) => membership,
            other => Membership::refused(other.error(), partitions),
        }
    }
}
