//! Coreline: a Kafka-protocol broker, one pinned executor per core, no locks on the data path.
//!
//! ```text
//!  main thread            shard 0 .. n-1 (one pinned thread each)          watchdog thread
//!  args, config,          net: accept -> connection -> pipeline -> send    wakes a shard that has
//!  preflight,             dispatch -> handler -> partition / coordinator   work but does not run;
//!  signals, exit code     mesh: typed requests to the other shards         ends the process if one is dead
//! ```
//!
//! Modules are listed one per line in alphabetical order, to avoid merge conflicts.

pub mod cluster;
pub mod controller;
pub mod dispatch;
pub mod handler;
mod join;
pub mod log_level;
pub mod quorum;
pub mod start;
pub mod transaction_lines;
