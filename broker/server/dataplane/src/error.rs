//! The broker's error types, and the mapping of storage errors to Kafka error codes.
//!
//! Invalid requests get a Kafka error code or a closed connection ([`HandlerError`]). Errors that end the process have a message for the
//! operator ([`Fatal`]).

use std::fmt;
use std::path::Path;

use coreline_storage::{AppendError, StorageError};
use coreline_wire::error_code::ErrorCode;

/// Why a handler returns no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HandlerError {
    /// Close the connection and log client id, address, API and this reason.
    #[error("{0}")]
    Close(String),
    /// Close the connection because a required part of the broker is stopping.
    #[error("the broker is stopping")]
    Stopping,
}

impl HandlerError {
    /// Closes the connection with a reason.
    pub fn close(reason: impl Into<String>) -> Self {
        HandlerError::Close(reason.into())
    }
}

/// The error code for a failure of a partition's log. Most make the client look for another leader or retry.
pub(crate) fn storage_error_code(error: &StorageError) -> ErrorCode {
    match error {
        StorageError::Full => ErrorCode::NotEnoughReplicas,
        StorageError::EntryTooLarge { .. } => ErrorCode::RecordListTooLarge,
        StorageError::Closed => ErrorCode::NotLeaderOrFollower,
        // Clients report this code to the application, with the offset. With the code below, they would retry forever.
        StorageError::Corrupt { .. } => ErrorCode::CorruptMessage,
        _ => ErrorCode::KafkaStorageError,
    }
}

/// The code for a producer whose batch was not appended.
pub(crate) fn append_error_code(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
        AppendError::InvalidProducerEpoch { .. } => ErrorCode::InvalidProducerEpoch,
        AppendError::TooLarge { .. } => ErrorCode::MessageTooLarge,
        AppendError::InTransaction(_) => ErrorCode::InvalidTxnState,
        AppendError::LargerThanSegment { .. } => ErrorCode::RecordListTooLarge,
        AppendError::InvalidTimestamp { .. } => ErrorCode::InvalidTimestamp,
        AppendError::OffsetMismatch { .. } | AppendError::OffsetOverflow(_) => ErrorCode::InvalidRecord,
        AppendError::EpochBackwards { .. } => ErrorCode::FencedLeaderEpoch,
        // Nothing was appended. After this code, clients refresh their metadata and retry.
        AppendError::DiskFull { .. } => ErrorCode::KafkaStorageError,
        // Callers wait for space instead of returning this error. If it were returned, producers could safely retry.
        AppendError::Backpressure | AppendError::NotLoaded => ErrorCode::NotEnoughReplicas,
        // Every client tries again after this code.
        AppendError::TooManyProducers => ErrorCode::NotEnoughReplicas,
        AppendError::Storage(error) => storage_error_code(error),
    }
}

/// An error that ends the process: one sentence with the problem and what to do about it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{sentence}")]
pub struct Fatal {
    /// The sentence, without a trailing line break.
    pub sentence: String,
}

impl Fatal {
    /// An error with this sentence; the exit code is 1.
    pub fn new(sentence: impl Into<String>) -> Self {
        Fatal { sentence: sentence.into() }
    }

    /// Adds the failed operation before the sentence.
    pub fn of(self, what: impl fmt::Display) -> Self {
        Fatal { sentence: format!("{what}: {}", self.sentence) }
    }
}

/// The message for an error of the data directory.
pub fn judge_storage(error: &StorageError) -> Fatal {
    Fatal::new(match error {
        StorageError::InUse { .. } => format!("{error}: stop that process or choose another directory with --data-dir"),
        StorageError::WrongIdentity { .. } => {
            format!("{error}: start it with that node's --node-id or choose another directory with --data-dir")
        }
        StorageError::Io(io) if error.is_disk_full() => {
            format!("the disk of {} is full: free some space and start again", io.path.display())
        }
        StorageError::Io(io) if io.source.kind() == std::io::ErrorKind::PermissionDenied => {
            format!(
                "{error}: the file belongs to another user, perhaps because root once started the broker: change the owner of the data directory (chown -R)"
            )
        }
        StorageError::Corrupt { .. } => {
            let text = error.to_string();
            let advice = restore(&text);
            text + advice
        }
        error => error.to_string(),
    })
}

/// The message for an error of recovery. Recovery accesses files below `topics` only if the journals have records for them.
pub fn judge_recovery(error: &StorageError, topics: &Path) -> Fatal {
    let lost = match error {
        StorageError::Corrupt { path, .. } => path.starts_with(topics),
        StorageError::Io(io) => io.is_not_found() && io.path.starts_with(topics),
        _ => false,
    };
    if error.is_disk_full() {
        return judge_storage(error);
    }
    let text = error.to_string();
    let unreadable = matches!(error, StorageError::Io(io) if io.path.starts_with(topics) && io.source.raw_os_error() == Some(libc::EIO));
    let advice = match lost && !text.contains("Restore") {
        true => ". The journal still holds records for this file: put the file back, or restore the data directory from a copy",
        false if unreadable => ". If the disk cannot be repaired, move the file away: then only its partition is unavailable",
        false if matches!(error, StorageError::Corrupt { .. }) => restore(&text),
        false => "",
    };
    Fatal::new(format!("cannot recover the data directory: {text}{advice}"))
}

/// On a node of a cluster, damage needs no backup. `is_repairable` says whether `coreline log repair` can mend this kind.
pub fn advise_in_cluster(error: &StorageError, fatal: Fatal, is_repairable: bool) -> Fatal {
    if !matches!(error, StorageError::Corrupt { .. }) {
        return fatal;
    }
    let damage =
        [". Restore ", ". The journal still holds"].iter().fold(&*fatal.sentence, |text, advice| text.split(advice).next().unwrap_or(text));
    let way_out = match is_repairable {
        true => "Run `coreline log repair` on this node's data directories and start it again",
        false => "Put the file back from any copy of this directory, or keep the directory and start the node with an empty one",
    };
    Fatal::new(format!("{damage}. {way_out}; it then copies what it lacks from the other replicas"))
}

/// The message for an error of the metadata log.
pub fn judge_metadata_log(error: &StorageError) -> Fatal {
    let text = error.to_string();
    let advice = if matches!(error, StorageError::Corrupt { .. }) { restore(&text) } else { "" };
    Fatal::new(format!("cannot start the metadata quorum: {text}{advice}"))
}

/// Advice for damage that cannot be repaired, unless the text already has it.
fn restore(text: &str) -> &'static str {
    if text.contains("estore") { "" } else { ". Restore the data directory from a copy" }
}

/// The error message when a metadata log with its whole history does not know the partition in `path`.
pub fn unknown_partition(path: &std::path::Path) -> String {
    format!(
        "the metadata log has no record of the partition in {}: the log or its end was lost. Restore quorum/ from a copy, or move the directories of such partitions away",
        path.display()
    )
}

/// The end of a start without random numbers.
pub fn no_randomness(error: crate::random::Error) -> Fatal {
    Fatal::new(format!("cannot get random numbers from the operating system: {error}"))
}

/// The text of a panic, if it has one.
pub fn panic_text(panic: &(dyn std::any::Any + Send)) -> &str {
    panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&'static str>().copied()).unwrap_or("no text")
}

#[cfg(test)]
mod tests {
    use super::*;
    use coreline_storage::io::{IoError, IoOp};
    use nix::errno::Errno;

    #[test]
    fn what_recovery_cannot_do_says_what_to_do() {
        let io = |errno: Errno| StorageError::Io(IoError::new(IoOp::Open, Path::new("/d/topics/0.log"), None, errno.into()));
        for (error, expected) in [
            (io(Errno::ENOSPC), "free some space and start again"),
            (io(Errno::ENOENT), "/d/topics/0.log: No such file or directory"),
            (io(Errno::ENOENT), "put the file back"),
            (StorageError::corrupt(Path::new("/d/topics/0.log"), Some(7), "ends before its checkpoint"), "put the file back"),
            (
                StorageError::corrupt(Path::new("/d"), None, "it is old. Restore this directory from a copy"),
                "old. Restore this directory from a copy",
            ),
        ] {
            let message = judge_recovery(&error, Path::new("/d/topics")).to_string();
            assert!(message.contains(expected) && message.matches("estore this").count() <= 1, "{message}");
        }
        assert!(judge_recovery(&io(Errno::EIO), Path::new("/d/topics")).to_string().contains("move the file away"));
        // No file has to be restored here.
        let message = judge_recovery(&io(Errno::EACCES), Path::new("/d/topics")).to_string();
        assert!(message.ends_with(&io(Errno::EACCES).to_string()), "{message}");
        let damaged = || StorageError::corrupt(Path::new("/d/checkpoint"), None, "neither copy can be read");
        for message in [judge_recovery(&damaged(), Path::new("/d/topics")), judge_metadata_log(&damaged())] {
            assert!(message.to_string().ends_with("neither copy can be read. Restore the data directory from a copy"), "{message}");
        }
    }
}
