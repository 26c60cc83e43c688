//! The words for the work that each kind of neighbour has done.

use std::time::Duration;

use super::crew::Work;
use crate::number::number;
use crate::result::neighbours::Kind;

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
