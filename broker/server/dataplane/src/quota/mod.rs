//! Client quotas: which quota applies to a client, how much of it is used, and how long a connection is muted (KIP-219, KIP-599, KIP-612).
//!
//! `table` finds the quota for a user and client id, `window` measures a rate, `tokens` limits controller mutations, `registry` keeps one
//! bucket per entity for the whole process, and `shard` is the interface for a shard. The current time is an argument.
//!
//! The connections of one client may be on several shards and share its quota: a bucket consists of a few atomics that all shards update
//! without locks or messages. A connection caches its buckets until a quota changes. Without any quota, a request costs one branch.
//!
//! Background work has limits too: `byte_debt` has Kafka's throttles for replicas, and `objective` the node's `budget`, which follows the
//! latency objective or the learned `waits`.

mod budget;
pub mod byte_debt;
pub mod objective;
pub mod registry;
pub mod shard;
pub mod table;
pub mod tokens;
mod waits;
pub mod window;

pub use registry::{Bucket, QuotaRegistry};
pub use shard::{Resolved, ShardQuotas};
pub use table::QuotaTable;
pub use window::WindowSpec;
