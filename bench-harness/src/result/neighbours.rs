//! The result of `neighbours`, as `--json` writes it. `schema/result-v1.json` describes each field.

use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;

use crate::result::TargetInfo;

/// All rows of all targets.
#[derive(Debug, Serialize)]
pub(crate) struct NeighboursResult {
    pub(crate) schema: u32,
    pub(crate) tool_version: &'static str,
    pub(crate) started_unix_ms: i64,
    pub(crate) rate: u32,
    pub(crate) warmup_s: u32,
    pub(crate) duration_s: u32,
    pub(crate) partitions: u32,
    pub(crate) in_flight: u32,
    pub(crate) realtime: u32,
    pub(crate) interrupted: bool,
    pub(crate) targets: Vec<TargetRows>,
    pub(crate) host: Value,
}

/// The rows of one target. Some are missing if it has died or the run was interrupted.
#[derive(Debug, Serialize)]
pub(crate) struct TargetRows {
    pub(crate) target: TargetInfo,
    pub(crate) rows: Vec<Row>,
}

/// The quiet client beside one neighbour.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Row {
    pub(crate) neighbour: Kind,
    /// Acknowledged records that were due in the measured phase.
    pub(crate) samples: u64,
    pub(crate) p50_ns: Option<u64>,
    pub(crate) p99_ns: Option<u64>,
    pub(crate) max_ns: Option<u64>,
    /// From when a record was due until it was sent. It is part of the latency.
    pub(crate) lateness_p99_ns: Option<u64>,
    /// The neighbour's work: batches, throttled answers, stalled readers, logins, rebalances or answers.
    pub(crate) count: u64,
    pub(crate) bytes: u64,
    /// The same for people.
    pub(crate) work: String,
    /// Why the row proves nothing.
    pub(crate) cannot_tell: Option<String>,
    /// What could not be removed from the broker, each with the reason.
    pub(crate) left_behind: Vec<String>,
    /// Nodes of the target; the JSON has it once for all rows.
    #[serde(skip)]
    pub(crate) brokers: u32,
}

/// The rows run in this order. Metadata is last, because a broker is busy for a while with deleting its partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Kind {
    /// No neighbour, as the reference.
    #[default]
    Alone,
    /// A producer of uncompressed batches of 1 MB, to a topic with compression.type=gzip.
    Recompression,
    /// A producer of zstd batches that hold 6 MB each.
    Zstd,
    /// A producer that ignores its quota of 1 MB/s.
    Quota,
    /// Consumers that fetch 16 MB at a time and never read it.
    StalledReader,
    /// A storm of connections with TLS and SCRAM.
    Logins,
    /// Consumer groups that rebalance all the time.
    Rebalances,
    /// A flood of Metadata requests for many partitions.
    Metadata,
}
