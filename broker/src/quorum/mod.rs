//! The metadata quorum: the consensus library on the shard's executor, its log and vote on disk, and the driver that starts and stops it.
//!
//! `runtime` adapts the executor. `frame`, `stored`, `log_content`, `log_file` and `store` keep the log and the vote, `mark` records the
//! log's length, and `disk_full_retry` repeats writes on a full disk. `snapshot` and `state_machine` apply entries to the metadata image.
//! `alone` writes the log of a single node. `relocation` and `home` move the files to another disk.
//! In a cluster, `member` takes part in the quorum and `network` sends its messages. `offline` changes the log of a stopped broker. The
//! quorum runs only on the metadata shard. Callers: `controller/driver.rs` through [`MetadataLog`], start-up.

mod alone;
pub mod disk_full_retry;
pub mod driver;
pub mod frame;
mod home;
pub mod log_content;
pub mod log_file;
pub mod mark;
pub mod member;
pub mod network;
pub mod offline;
pub mod relocation;
pub mod rename;
pub mod runtime;
pub mod snapshot;
mod snapshot_cluster;
pub mod state_machine;
pub mod store;
pub mod stored;
pub mod types;

pub use driver::{MetadataLog, QuorumConfig, QuorumError, QuorumHandle};

#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod format_tests;
#[cfg(test)]
mod store_tests;
#[cfg(test)]
mod tests;
