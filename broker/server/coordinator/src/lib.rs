//! Coordinators: their common structure, and their interfaces to the log, the clock and the other shards.
//!
//! A coordinator is a sans-I/O machine: `(state, event, now) -> actions`. State that must survive a restart is written as records to the
//! coordinator's partition of an internal topic, and the response waits until they are durable. `replay` applies records to the durable
//! image, both at start-up and after an append, and cannot fail. [`machine`] has the trait, [`driver`] runs any machine.
//!
//! ```text
//!  handler -> client -> (mesh) -> driver -> machine: decide -> records -> [log append] -> replay -> answer
//!  publication -> leadership -> driver: load or drop partitions
//! ```

mod batch;
pub mod client;
pub mod cluster;
pub mod config;
#[cfg(test)]
mod consumer_test;
pub mod driver;
pub mod group;
pub mod leadership;
pub mod machine;
pub mod messages;
mod messages_admin;
mod messages_roster;
pub mod partition;
pub mod share;
mod timer;
pub mod transaction;

pub use group::consumer::record as consumer_record;
pub use group::record;

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};

pub use client::{GroupClient, GroupTransport};
pub use config::{DriverConfig, GroupConfig};
pub use driver::Driver;
pub use group::GroupCoordinator;

use coreline_metadata::claim::Claim;

/// The group coordinator of a node.
pub type GroupDriver<L, R> = Driver<GroupCoordinator, L, R>;

/// A boxed future that stays on its shard.
pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The topic of a coordinator, as used by its driver. Implemented on top of this node's partitions.
///
/// Errors are the Kafka error codes that a producer or consumer would get. Appends and reads contain the leader epoch of the coordinator's
/// election, and the partition refuses other epochs.
pub trait CoordinatorLog: 'static {
    /// Creates the topic if it does not exist. When this returns, the driver has been informed of the topic and of the partitions that this
    /// node leads.
    fn create_topic(&self) -> impl Future<Output = Result<(), ErrorCode>>;

    /// Appends one record batch (magic 2, base offset 0). Returns its base offset when it is durable and committed (acks=all). A
    /// marker that is there already fails with `DUPLICATE_SEQUENCE_NUMBER`, once that is committed.
    fn append(
        &self,
        partition: i32,
        epoch: LeaderEpoch,
        batch: Bytes,
        claim: Option<Claim>,
    ) -> impl Future<Output = Result<Offset, ErrorCode>>;

    /// The log end offset; the records below it may not be committed yet.
    fn end(&self, partition: i32, epoch: LeaderEpoch) -> impl Future<Output = Result<Offset, ErrorCode>>;

    /// Reads committed batches from `from`, or from the log start offset if that is higher.
    fn read(&self, partition: i32, epoch: LeaderEpoch, from: Offset) -> impl Future<Output = Result<LogRead, ErrorCode>>;
}

/// The result of a read.
#[derive(Clone, Debug, Default)]
pub struct LogRead {
    /// Whole batches; none if everything below the high watermark was read.
    pub batches: Vec<Bytes>,
    /// Offset for the next read.
    pub next: Offset,
    /// The high watermark: everything below it is committed.
    pub high_watermark: Offset,
}

/// Both clocks: the monotonic one for deadlines and the wall clock for records.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// Milliseconds of a monotonic clock with an arbitrary origin.
    pub ticks_ms: i64,
    /// Milliseconds since 1970.
    pub wall_ms: i64,
    /// How far `wall_ms` may be ahead of the true time. It is 0 unless the clocks of the cluster are in dispute.
    pub doubt_ms: i64,
}

impl Now {
    /// A wall time that has certainly passed. Expiries go by this one.
    pub(crate) fn passed_ms(self) -> i64 {
        self.wall_ms - self.doubt_ms
    }
}

/// The executor, as used by the driver: glommio in production, virtual time in tests.
pub trait Runtime: 'static {
    /// The time.
    fn now(&self) -> Now;
    /// Completes after this time. Dropping the future ends the wait.
    fn sleep(&self, duration: Duration) -> LocalFuture<'static, ()>;
    /// Runs a task on this shard, detached.
    fn spawn(&self, task: LocalFuture<'static, ()>);
    /// Sixteen random bytes for a member id.
    fn random(&self) -> [u8; 16];
}
