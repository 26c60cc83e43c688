//! What comes with a batch of a transaction on its way to a partition, and what partitions and coordinators say to each other.
//!
//! All of it may cross the mesh, and most of it goes between nodes: new variants go at the end.

use std::sync::Arc;

use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use serde::{Deserialize, Serialize};

/// Why a transactional batch may be appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// A client names its transactional id. The partition asks the coordinator about the first batch of a transaction.
    Client {
        /// The id.
        transactional_id: Arc<str>,
        /// The first batch adds the partition to the transaction (KIP-890). Otherwise the client must have added it.
        adds: bool,
    },
    /// The group coordinator writes offsets, and has asked before.
    Offsets(Producer, Permit),
    /// The batch is this marker.
    Marker(Marker),
}

/// One instance of a transactional producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Producer {
    /// Its id.
    pub id: ProducerId,
    /// Its epoch.
    pub epoch: ProducerEpoch,
}

/// The place of a decision among all decisions about one producer, whichever node has made them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Moment {
    /// The coordinator epoch.
    pub coordinator_epoch: i32,
    /// The number of transactions that this coordinator has begun to end.
    pub number: u64,
}

/// The coordinator's word that a partition is part of an ongoing transaction. A marker of a later moment makes it void.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permit {
    /// When the coordinator said so.
    pub moment: Moment,
    /// The partition's leader epoch before the question. A leader knows the moments of markers only within one epoch.
    pub leader_epoch: LeaderEpoch,
}

/// The end of a transaction in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// The producer, with the epoch that the marker carries.
    pub producer: Producer,
    /// Commit, or else abort.
    pub committed: bool,
    /// The epoch of the coordinator that decided.
    pub coordinator_epoch: i32,
    /// Its epoch is above that of the transaction, and the next transaction may run in it.
    pub raises_epoch: bool,
    /// Who sends it.
    pub cause: Cause,
}

/// The sender of a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The coordinator, which may send it several times under this number of its [`Moment`].
    Coordinator(u64),
    /// WriteTxnMarkers.
    Operator,
    /// No coordinator knows the transaction. The marker counts only while this is the last offset of the transaction.
    Hanging(Offset),
    /// As `Coordinator`, for a topic that was deleted under a name which the transaction has. The marker counts only if the producer has
    /// an open transaction there. Sent only at `deletion.version` 1.
    FormerName(u64),
}

/// A partition's question to the coordinator: does this producer have an ongoing transaction with these partitions?
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// The transactional id.
    pub transactional_id: String,
    /// The producer.
    pub producer: Producer,
    /// Partitions that are missing are to be added.
    pub adds: bool,
    /// The partitions.
    pub partitions: Vec<TopicPartition>,
}

/// The answer to a [`Question`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// When it was decided.
    pub moment: Moment,
    /// For each partition in order, no error if it is part of the transaction.
    pub errors: Vec<ErrorCode>,
}

impl Marker {
    /// When its coordinator decided it.
    pub fn moment(&self) -> Option<Moment> {
        let (Cause::Coordinator(number) | Cause::FormerName(number)) = self.cause else { return None };
        Some(Moment { coordinator_epoch: self.coordinator_epoch, number })
    }

    /// The batch that carries it.
    pub fn batch(&self, now_ms: i64) -> bytes::Bytes {
        let (committed, coordinator_epoch) = (self.committed, self.coordinator_epoch);
        let content = coreline_wire::record::control::EndTransactionMarker { committed, coordinator_epoch };
        content.batch(self.producer.id.get(), self.producer.epoch.get(), now_ms)
    }
}

impl Membership {
    /// The same error for this many partitions.
    pub fn refused(error: ErrorCode, partitions: usize) -> Membership {
        Membership { moment: Moment::default(), errors: vec![error; partitions] }
    }

    /// The outcome for the partition at `place`. Every error that asking again may cure becomes `again`.
    pub fn of(&self, place: usize, again: ErrorCode) -> Result<Moment, ErrorCode> {
        use ErrorCode::{InvalidProducerIdMapping, InvalidRequest, ProducerFenced, TransactionAbortable};
        match self.errors.get(place) {
            Some(ErrorCode::None) => Ok(self.moment),
            Some(error @ (InvalidProducerIdMapping | InvalidRequest | ProducerFenced | TransactionAbortable)) => Err(*error),
            _ => Err(again),
        }
    }
}
