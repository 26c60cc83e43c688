//! The trait of all coordinators: a machine that decides without I/O, `(state, event, now) -> actions`. [`super::Driver`] runs it.
//!
//! ```text
//!  TopicFound -> Elected -> replay ... replay -> Loaded -> requests, timers, writes -> Resigned -> Elected -> ...
//!                                            `-> Unreadable -> replay ... -> Loaded
//! ```
//! Each partition of the coordinator's topic goes through these events independently. After `Resigned` the machine gets no further events
//! for the partition's requests, timers and writes.

use std::fmt::{Debug, Display};
use std::rc::Rc;

use bytes::Bytes;
use coreline_metadata::claim::Claim;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, ProducerId};

use super::Now;

/// A coordinator of one node. It makes decisions; only records change its view of the log.
pub trait Machine: Debug + Sized + 'static {
    /// The internal topic that holds its records.
    const TOPIC: &'static str;
    /// Requests to the coordinator.
    type Request: Clone + Debug;
    /// Responses to the requests.
    type Response: Debug;
    /// Records in the log.
    type Record: LogRecord;
    /// The purposes of deadlines. Setting a timer again replaces its deadline.
    type Timer: Clone + Ord + Debug;
    /// Events that only this machine has.
    type Event: Debug;

    /// Applies one event. Every request is answered exactly once, either at once or by a later event, unless it is cancelled or its
    /// partition is resigned. A request that was answered because its write was overdue may be answered again when the write ends; that
    /// response is ignored.
    #[must_use = "the actions are the machine's only effect"]
    fn apply(&mut self, event: Event<Self>, now: Now) -> Vec<Action<Self>>;

    /// Applies a record while its partition is loaded. Cannot fail.
    fn replay(&mut self, partition: i32, record: &Self::Record);

    /// The same for a part of a transaction. Only the topic of groups has those.
    fn replay_transactional(&mut self, _partition: i32, _producer: ProducerId, _part: &Transactional<Self::Record>) {}

    /// What makes a write in flight a part of a transaction. Such a write is a batch of its own; that of a marker has no records.
    fn claim(&self, _write: WriteId) -> Option<Claim> {
        None
    }

    /// The name that a request concerns; its hash determines the partition. `None` if the request does not concern a single name.
    fn key(request: &Self::Request) -> Option<&str>;

    /// The response that refuses a request.
    fn refuse(request: &Self::Request, error: ErrorCode) -> Self::Response;
}

/// A record of a coordinator's topic.
pub trait LogRecord: Sized + Debug + 'static {
    /// Why a record cannot be encoded or decoded.
    type Error: Display;

    /// Encodes key and value; a tombstone has no value.
    fn encode(&self) -> Result<Encoded, Self::Error>;

    /// Decodes a key and its value; `None` for a record of another kind.
    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, Self::Error>;
}

/// A part of a transaction in a coordinator's topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Transactional<T> {
    /// A record that counts if the transaction is committed.
    Record(T),
    /// The marker.
    End {
        /// Commit, or else abort.
        committed: bool,
    },
}

/// Encoded key and value of a record; a tombstone has no value.
pub type Encoded = (Bytes, Option<Bytes>);

/// Identifies a request that waits for its response. Assigned by the driver, unique while it runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Token(pub u64);

/// Identifies a write. Assigned by the machine, in the order of the writes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct WriteId(pub u64);

/// An event for a machine.
#[derive(Debug)]
pub enum Event<M: Machine> {
    /// The topic exists with this many partitions. Sent once, before all events of partitions.
    TopicFound {
        /// Its partition count.
        partitions: i32,
    },
    /// This node leads the partition. Its records follow.
    Elected {
        /// The partition.
        partition: i32,
        /// The epoch in which it leads.
        epoch: LeaderEpoch,
    },
    /// The partition is loaded: its requests are served from now on.
    Loaded {
        /// The partition.
        partition: i32,
    },
    /// The partition cannot be loaded, because its files are damaged.
    Unreadable {
        /// The partition.
        partition: i32,
    },
    /// This node has lost the partition. The driver refuses the pending requests and drops timers and writes.
    Resigned {
        /// The partition.
        partition: i32,
    },
    /// A request of a client.
    Request {
        /// Identifies the request.
        token: Token,
        /// The request.
        request: M::Request,
        /// Random bytes for a new id.
        nonce: [u8; 16],
    },
    /// The client of a parked request is gone.
    Cancelled {
        /// Identifies the request.
        token: Token,
        /// The name that the request concerned; empty if none.
        key: String,
    },
    /// A deadline has passed. Its timer is no longer set.
    Expired(M::Timer),
    /// A write is durable. The writes of a partition complete in order.
    Appended(WriteId),
    /// A write has failed and will never appear in the log.
    AppendFailed(WriteId, ErrorCode),
    /// A write takes longer than clients should wait. It continues: `Appended` or `AppendFailed` follows.
    Overdue(WriteId),
    /// An event that only this machine has.
    Own(M::Event),
}

/// The actions that the driver must carry out, in order.
#[derive(Debug)]
pub enum Action<M: Machine> {
    /// Answer a request.
    Answer(Token, M::Response),
    /// Append records to a partition, in one batch; `Appended` or `AppendFailed` follows.
    Append {
        /// Identifies the write.
        write: WriteId,
        /// The partition.
        partition: i32,
        /// The records to append.
        records: Rc<Vec<M::Record>>,
    },
    /// Set or replace a deadline.
    SetTimer {
        /// The partition that it belongs to.
        partition: i32,
        /// Its purpose.
        timer: M::Timer,
        /// The deadline in ticks.
        at_ms: i64,
    },
    /// Remove a deadline, if it is set.
    ClearTimer {
        /// The partition that it belongs to.
        partition: i32,
        /// Its purpose.
        timer: M::Timer,
    },
    /// Apply this event after other tasks of the shard have run. The machine uses it to split long work.
    Later(M::Event),
}
