//! Tests of rates, allocations and contention, and the measured trials of a single node. Those are ignored, and begin with `turn::alone()`.
#![allow(clippy::unwrap_used)]
#![allow(clippy::disallowed_methods, reason = "a test process has no shards: it sleeps while it waits for its brokers")]

mod allocations;
mod causes;
mod contention;
mod counts;
mod explain;
mod latency;
mod quotas;
mod storm;

/// The program under test.
const CORELINE: &str = env!("CARGO_BIN_EXE_coreline");
