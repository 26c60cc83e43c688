//! Metrics. `registry.rs` declares each metric with name, help and type. Each shard updates its own counters without synchronisation and
//! sends a snapshot over the mesh for `/metrics`.
//!
//! Memory is limited: fixed arrays, one histogram per (API, stage) that occurs, and one row per topic with traffic. `topics.rs` aggregates
//! metrics of topics and groups, `render.rs` writes the Prometheus text format 0.0.4, and `process.rs` reads `/proc`.
//! `recorder.rs`, `history.rs` and `standstills.rs` keep the samples for `coreline cluster latency`, and `slow_log/` the slow requests.

pub mod clients;
pub mod history;
pub mod limits;
mod node;
pub mod observe;
pub mod process;
pub mod recorder;
pub mod registry;
pub mod render;
pub mod shard;
pub mod slow_log;
mod spec;
pub mod standstills;
pub mod topics;
pub mod trends;
pub mod vitals;
mod watches;

pub use process::ProcessFacts;
pub use registry::{Counter, Gauge, MetricKind, MetricSpec, Timing};
pub use shard::{ShardMetrics, ShardSnapshot};
