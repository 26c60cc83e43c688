//! What a result says of the disk: its speed before and after the run, and its cap.

use serde::{Deserialize, Serialize};

/// The name of the cap among a target's settings.
pub(crate) const RATE: &str = "--disk-rate";
/// The same for the cap on operations.
pub(crate) const IOPS: &str = "--disk-iops";

/// Latencies, microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Spread {
    /// Number of samples.
    pub samples: u64,
    /// Median.
    pub p50: f64,
    /// 90th percentile.
    pub p90: f64,
    /// 99th percentile; `None` below a thousand samples.
    pub p99: Option<f64>,
    /// The maximum.
    pub max: f64,
}

/// Speed of the disk with the data.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DiskProbe {
    /// False if the file system does not support direct I/O: the figures are then those of the page cache.
    pub is_direct: bool,
    /// Direct sequential writes of 1 MiB.
    pub write_1mib: Spread,
    /// Write of 4 KiB and flush: the minimum for a durable acknowledgement.
    pub write_flush_4kib: Spread,
    /// The same 500 times a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_flush_4kib_paced: Option<Spread>,
    /// Appends of 8 MiB, each with a flush: the rate at which the disk keeps data. `None` if it had no room.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flushed_mb_per_s: Option<f64>,
}

/// The probes before and after a run; a difference shows other programs on the disk.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DiskProbes {
    /// Before the server started.
    pub before: DiskProbe,
    /// After the run; `None` if it failed.
    pub after: Option<DiskProbe>,
}
