//! What the log and `coreline cluster health` say of one of several data directories that does not work.

use coreline_health::health::{Finding, Symptom};
use coreline_storage::disks::{Trouble, Volume};

/// `None` while it works.
pub(in crate::shard) fn describe(volume: &Volume) -> Option<Finding> {
    let (trouble, path) = (volume.trouble()?, volume.dir.absolute());
    Some(match trouble {
        Trouble::Full => Symptom::FullDisk.finding(
            format!("the disk of {path} is full, and its replicas take no records"),
            "free space there, lower retention, or move partitions to another directory",
        ),
        Trouble::Hung => Symptom::FailedDisk.finding(
            format!("the disk of {path} does not answer, and its replicas take no records"),
            "read the kernel's log; they return when it answers",
        ),
        Trouble::Offline => Symptom::FailedDisk.finding(
            format!("the data directory {path} is offline with its replicas: {}", volume.poison.cause()?),
            format!(
                "bring it back and restart the node; if its data are lost, stop the node and run `coreline log give-up {path} --data-dir OTHER_DIR`"
            ),
        ),
    })
}

/// Logs why a directory is offline.
pub fn log_offline(volume: &Volume) {
    if let Some(Finding { what, next, .. }) = describe(volume) {
        tracing::error!("{what}; {next}");
    }
}
