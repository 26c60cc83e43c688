//! The log of a shard: journal, segments, indexes, recovery.
//!
//! Knows batches and disks; never sockets, groups or replicas. Only `io/` and the offline `repair/` touch the kernel.

/// True where a bug is planted; false, at no cost, in a release build.
#[cfg(any(feature = "planted-bugs", debug_assertions))]
macro_rules! planted {
    ($bug:ident) => {
        crate::planted::is_planted(crate::planted::Bug::$bug)
    };
}
#[cfg(not(any(feature = "planted-bugs", debug_assertions)))]
macro_rules! planted {
    ($bug:ident) => {
        false
    };
}

/// Counts work on the bytes of records for tests, see `tally.rs`; nothing in a release build.
macro_rules! tally {
    ($work:ident, $bytes:expr) => {
        #[cfg(debug_assertions)]
        crate::tally::add(|tally| tally.$work += $bytes);
    };
}

mod aside;
pub mod checkpoint;
pub mod cleaner;
pub mod config;
pub mod data_dir;
pub mod disks;
pub mod error;
pub mod io;
pub mod journal;
pub mod limits;
pub mod log;
mod notify;
#[cfg(any(feature = "planted-bugs", debug_assertions))]
pub mod planted;
pub mod recovery;
pub mod repair;
pub mod segment;
mod signal;
pub mod snapshot_file;
pub mod space;
pub mod store;
#[cfg(debug_assertions)]
pub mod tally;
pub mod verify;

pub use cleaner::stats::CleanedStats;
pub use config::{LogConfig, StoreConfig};
pub use error::StorageError;
pub use io::SendFile;
pub use log::{AppendContext, AppendError, AppendOrigin, Appended, Log, ReadError, ReadPlan, ReadSpan, TimestampOffset};
pub use recovery::run::{RecoveryReport, SegmentListing, begin_empty, recover};
pub use space::budget::Claims;
pub use store::{Store, StoreStats};
