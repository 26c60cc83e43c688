//! The runtime of a shard: task queues, clock, the mesh to other shards, blocking work, and the watchdog. It does not depend on the rest of
//! the broker.

pub mod blocking;
pub mod busy;
pub mod clock;
pub mod compute;
pub mod credits;
pub(crate) mod fair_queue;
pub mod gap;
mod link;
pub mod mesh;
pub mod parked;
mod pause_cause;
pub mod planted_delay;
pub mod simulation;
pub mod stall;
pub mod standstill;
mod standstill_cause;
pub mod task;
pub mod task_queue;
pub mod watchdog;
pub mod work;
pub mod yield_budget;

pub use coreline_metadata::placement::{self, ShardId};

pub use coreline_reactor::deadlines;
