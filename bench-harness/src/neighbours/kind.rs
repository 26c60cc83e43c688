//! `Kind`: the neighbours by name, and the words for the work that each has done.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use serde::Serialize;

use super::crew::Work;
use crate::report::number;

/// The rows run in this order. Metadata is last, because a broker is busy for a while with deleting its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// No neighbour, as the reference.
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

impl Kind {
    /// The work of a measured phase of this length, for people.
    pub(super) fn describe(self, work: Work, duration: Duration) -> String {
        let count = number(work.count as f64);
        let per_s = number((work.count as f64 / duration.as_secs_f64() * 10.0).round() / 10.0);
        let mb_per_s = number((work.bytes as f64 / duration.as_secs_f64() / 1e5).round() / 10.0);
        match self {
            Kind::Alone => String::new(),
            Kind::Recompression | Kind::Zstd => format!("{mb_per_s} MB/s uncompressed"),
            Kind::Quota => format!("{mb_per_s} MB/s, throttled {count} times"),
            Kind::StalledReader => format!("{count} readers stalled"),
            Kind::Logins => format!("{per_s} logins/s"),
            Kind::Rebalances => format!("{per_s} rebalances/s"),
            Kind::Metadata => format!("{per_s} answers/s, {mb_per_s} MB/s"),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.pad(value.get_name()))
    }
}
