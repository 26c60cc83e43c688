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
pub mod error;
pub mod fetch_session;
pub mod handler;
pub mod limits;
pub mod log_level;
pub mod metrics;
pub mod net;
pub mod partition;
pub mod peer;
pub mod purgatory;
pub mod quorum;
pub mod quota;
pub mod random;
pub mod replication;
pub mod request;
pub mod runtime;
pub mod sandbox;
pub mod security;
pub mod shard;
pub mod spare;
pub mod stage;
pub mod start;
pub mod sys;
pub mod telemetry;
pub mod tier;
pub mod time;
pub mod tls;
pub mod transaction_lines;

pub use coreline_auth::secret;
pub use coreline_coordinator as coordinator;
pub use coreline_metadata::{self as metadata, config, planted, protocol_text};
pub use coreline_text::visible;
