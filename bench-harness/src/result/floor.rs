//! What a result says of the floors: the distance from them, the storing floor's promise and route, and what held the run back.

use serde::{Deserialize, Serialize};

/// One figure of the same load on the floor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Distance {
    /// Name and unit.
    pub figure: String,
    /// The floor's value.
    pub floor: f64,
    /// How many times worse the target is.
    pub times: f64,
}

/// The same load on the storing floor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoringFloor {
    /// What it has kept.
    pub promise: Promise,
    /// The fastest of its routes that keep it.
    pub route: Route,
    /// How many times worse the target is.
    pub distances: Vec<Distance>,
}

impl StoringFloor {
    /// For people.
    pub(crate) fn name(&self) -> String {
        format!("{} ({})", if self.promise == Promise::Flushed { "flushed" } else { "unflushed" }, self.route)
    }
}

/// Where a record is when it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Promise {
    /// On the disk.
    Flushed,
    /// In memory, and on its way to the disk.
    Unflushed,
}

/// How the storing floor writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum, strum::Display)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum Route {
    /// Flushed before the answer: to a journal, and later to each partition's file.
    Twice,
    /// Flushed before the answer: a partition's whole blocks straight to its file if it has 32 KiB, and the rest to the journal.
    Placed,
    /// Unflushed: answers at once, writes pieces of 1 MiB or more, and flushes every second.
    Behind,
}

/// How much of each resource a run used, from 0 to 1. `None` where that was not measured.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Limit {
    /// `schedule`, `client`, `cpu`, `disk`, or `unknown` if nothing that was measured is used up.
    pub cause: String,
    /// The busiest load thread.
    pub client: Option<f64>,
    /// The CPUs of this host, or those of `--server-cpus` if they were busier.
    pub cpu: Option<f64>,
    /// The same without what other programs took.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_cpu: Option<f64>,
    /// The server's reads and writes, of the raw disk's rate; or their number, of `--disk-iops`, if that is more.
    pub disk: Option<f64>,
    /// The time in which the busiest disk of the server's host had a request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_busy: Option<f64>,
}
