//! `Metric`: the latencies that a run measures.

use serde::{Deserialize, Serialize};

/// A latency. All are in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Metric {
    /// From the intended time of a record to its acknowledgement.
    ProduceResponse,
    /// From handing the request to the socket to its acknowledgement.
    ProduceService,
    /// From the intended time of a record to its arrival at a consumer.
    E2eResponse,
    /// From handing the record to the socket to its arrival at a consumer.
    E2eService,
    /// Lateness of the load generator: from the earliest possible time of sending a record to the actual one.
    Lateness,
    /// The same without the time in which the load thread had no CPU; see `client::poll`.
    LatenessOwn,
}

impl Metric {
    /// All of them.
    pub const ALL: [Metric; 6] =
        [Metric::ProduceResponse, Metric::ProduceService, Metric::E2eResponse, Metric::E2eService, Metric::Lateness, Metric::LatenessOwn];
}
