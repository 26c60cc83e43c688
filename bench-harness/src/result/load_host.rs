//! `LoadHost`: one host's part in a run with `--hosts`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::metric::Metric;

/// One load host of a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LoadHost {
    /// As in `--hosts`.
    pub name: String,
    /// In the names of its topics, groups and transactional ids.
    pub run_id: u32,
    /// Its share of the rate, from 0 to 1.
    pub share: f64,
    /// Its clock before the start; `None` if the run did not get so far.
    pub clock: Option<ClockOffset>,
    /// Why its records are in no figure, if they are not.
    pub missing: Option<String>,
    /// Acknowledged records per second.
    pub acked_per_s: Option<f64>,
    /// The p99 of its own records in nanoseconds, where it has enough of them.
    pub p99_ns: BTreeMap<Metric, u64>,
    /// Fingerprint of the host.
    pub host: Option<serde_json::Value>,
}

/// How far a host's time of day is ahead of the leader's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClockOffset {
    /// Milliseconds; negative if it is behind.
    pub offset_ms: f64,
    /// The most by which that, and the host's start, can be wrong: half a round trip.
    pub error_ms: f64,
}
