//! `StorageError`: the closed list of what can go wrong below a log, each naming the file and position it happened at.
//!
//! Four answers (see the crate's conventions): a failed write or flush poisons the log directory ([`StorageError::Poisoned`] from then on);
//! a failed read or checksum concerns one file; `Full` is back-pressure and not a failure; a refused start says what the operator can do.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use coreline_wire::ids::Offset;

/// What was being done when an I/O error happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoOp {
    /// Opening or creating a file.
    Open,
    /// Reading.
    Read,
    /// Writing.
    Write,
    /// Flushing a file, a directory or the file system.
    Sync,
    /// Renaming a file.
    Rename,
    /// Removing a file or directory.
    Remove,
    /// Creating a directory.
    CreateDir,
    /// Listing a directory or reading its metadata.
    List,
    /// Reserving space.
    Allocate,
    /// Changing a file's size.
    Truncate,
}

impl std::fmt::Display for IoOp {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            IoOp::Open => "open",
            IoOp::Read => "read",
            IoOp::Write => "write",
            IoOp::Sync => "flush",
            IoOp::Rename => "rename",
            IoOp::Remove => "remove",
            IoOp::CreateDir => "create directory",
            IoOp::List => "list",
            IoOp::Allocate => "reserve space",
            IoOp::Truncate => "truncate",
        })
    }
}

/// An operating-system error with the file and position it happened at.
#[derive(Debug, thiserror::Error)]
#[error("{op} of {}{}: {source}", path.display(), at(position))]
pub struct IoError {
    /// The operation.
    pub op: IoOp,
    /// The file or directory.
    pub path: PathBuf,
    /// Byte position, where there is one.
    pub position: Option<u64>,
    /// The operating system's error.
    pub source: std::io::Error,
}

impl IoError {
    /// An error of `op` on `path`.
    pub fn new(op: IoOp, path: &Path, position: Option<u64>, source: std::io::Error) -> IoError {
        IoError { op, path: path.to_path_buf(), position, source }
    }

    /// The same for an error number, at no particular position.
    pub(crate) fn os(op: IoOp, path: &Path, errno: i32) -> IoError {
        IoError::new(op, path, None, std::io::Error::from_raw_os_error(errno))
    }

    /// True when the device is out of space or quota.
    pub fn is_disk_full(&self) -> bool {
        matches!(self.source.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT | libc::EFBIG))
    }

    /// True when the process, or the host, has no file descriptor left.
    pub fn is_out_of_descriptors(&self) -> bool {
        matches!(self.source.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
    }

    /// True for a lack of descriptors or memory, after which the call can be repeated. A flush cannot: it may have lost data.
    pub(crate) fn is_shortage(&self) -> bool {
        self.is_out_of_descriptors() || self.source.raw_os_error() == Some(libc::ENOMEM) && self.op != IoOp::Sync
    }

    /// True when the file or directory does not exist.
    pub fn is_not_found(&self) -> bool {
        self.source.kind() == std::io::ErrorKind::NotFound
    }
}

/// Result of a disk operation.
pub type IoResult<T> = Result<T, IoError>;

/// Result of a storage operation.
pub type StorageResult<T> = Result<T, StorageError>;

/// What went wrong below a log.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The operating system refused an operation. A failed write, flush, rename or truncate has also poisoned the log directory.
    #[error(transparent)]
    Io(#[from] IoError),
    /// Bytes on the disk are not what was written, or files contradict each other.
    #[error("{} is damaged{}: {why}", path.display(), at(position))]
    Corrupt {
        /// The file (or directory, when files contradict each other).
        path: PathBuf,
        /// Byte position in the file, where there is one.
        position: Option<u64>,
        /// What was expected and what was found.
        why: String,
    },
    /// An earlier write or flush failed; nothing may be acknowledged by this log directory until the process was restarted.
    #[error("no more writes to the data directory after a device error: {cause}")]
    Poisoned {
        /// The first failure.
        cause: Arc<str>,
    },
    /// The journal (or its queue in memory) is at its bound: wait for space and try again. Nothing was written.
    #[error("the journal is full")]
    Full,
    /// One entry is larger than the journal can ever take.
    #[error("an entry of {bytes} bytes is larger than the {bytes_max} bytes the journal can take: see journal.max.bytes")]
    EntryTooLarge {
        /// Size of the entry in bytes.
        bytes: u64,
        /// The largest that fits.
        bytes_max: u64,
    },
    /// The component was closed; nothing more is written.
    #[error("closed")]
    Closed,
    /// The records that a task waited for were removed by `Log::truncate` or `Log::reset`.
    #[error("the log was truncated below offset {offset}")]
    Truncated {
        /// The offset that was waited for.
        offset: Offset,
    },
    /// A log cannot be truncated to a negative offset, nor begin at one.
    #[error("cannot truncate a log to the negative offset {0}")]
    NegativeOffset(Offset),
    /// Another process holds the data directory.
    #[error("data directory {} is in use by another process{}", path.display(), pid_text(pid))]
    InUse {
        /// The data directory.
        path: PathBuf,
        /// Its process id, when the lock file says it.
        pid: Option<u32>,
    },
    /// The file was written by a newer version of this program.
    #[error("{} has format version {found}, this version reads up to {supported}: start the newer version, or restore a backup", path.display())]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// Version in the file.
        found: u32,
        /// Newest version this program reads.
        supported: u32,
    },
    /// The data directory belongs to another node or cluster.
    #[error("data directory {} belongs to {found}, this node is {expected}", path.display())]
    WrongIdentity {
        /// The data directory.
        path: PathBuf,
        /// What the directory says.
        found: String,
        /// What the configuration says.
        expected: String,
    },
    /// A setting is out of its range.
    #[error("{name} = {value}: {why}")]
    InvalidConfig {
        /// The setting.
        name: &'static str,
        /// Its value.
        value: u64,
        /// The rule it breaks.
        why: &'static str,
    },
}

impl StorageError {
    /// A `Corrupt` error.
    pub fn corrupt(path: &Path, position: Option<u64>, why: impl Into<String>) -> StorageError {
        StorageError::Corrupt { path: path.to_path_buf(), position, why: why.into() }
    }

    /// The same error for one more caller of a shared write in `dir`.
    pub(crate) fn repeated(&self, dir: &Path) -> StorageError {
        match self {
            StorageError::Closed => StorageError::Closed,
            StorageError::Poisoned { cause } => StorageError::Poisoned { cause: cause.clone() },
            other => IoError::new(IoOp::Write, dir, None, std::io::Error::other(other.to_string())).into(),
        }
    }

    /// True for bytes that cannot be read or are not what was written: it concerns one log; the others continue.
    pub fn is_of_one_log(&self) -> bool {
        match self {
            StorageError::Corrupt { .. } => true,
            StorageError::Io(e) => matches!(e.op, IoOp::Open | IoOp::Read | IoOp::List | IoOp::CreateDir) && !e.is_disk_full(),
            _ => false,
        }
    }

    /// True for bytes that are damaged or that the device cannot read: trying again does not help.
    pub fn is_unreadable(&self) -> bool {
        matches!(self, StorageError::Corrupt { .. }) || matches!(self, StorageError::Io(e) if e.op == IoOp::Read && !e.is_shortage())
    }

    /// Where in its file, for an error that says so.
    pub fn position(&self) -> Option<u64> {
        match self {
            StorageError::Corrupt { position, .. } => *position,
            StorageError::Io(e) => e.position,
            _ => None,
        }
    }

    /// True when the device is out of space (or quota): the caller may free some and try again.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, StorageError::Io(e) if e.is_disk_full())
    }

    /// True when a file or directory does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, StorageError::Io(e) if e.is_not_found())
    }

    /// True when no file descriptor was left.
    pub fn is_out_of_descriptors(&self) -> bool {
        matches!(self, StorageError::Io(e) if e.is_out_of_descriptors())
    }
}

/// For a write that can be done without when the device has no room for it.
pub(crate) fn fine_if_full(result: StorageResult<()>) -> StorageResult<()> {
    result.or_else(|error| if error.is_disk_full() { Ok(()) } else { Err(error) })
}

fn at(position: &Option<u64>) -> String {
    position.map(|p| format!(" at byte {p}")).unwrap_or_default()
}

fn pid_text(pid: &Option<u32>) -> String {
    pid.map(|p| format!(" (pid {p})")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_name_the_file_and_the_position() {
        let e = StorageError::corrupt(Path::new("/d/journal/1"), Some(4096), "checksum is 1, not 2");
        assert_eq!(e.to_string(), "/d/journal/1 is damaged at byte 4096: checksum is 1, not 2");
        let e = StorageError::InUse { path: "/d".into(), pid: Some(7) };
        assert_eq!(e.to_string(), "data directory /d is in use by another process (pid 7)");
    }

    #[test]
    fn a_shortage_is_no_damage_and_a_failed_flush_is_no_shortage() {
        let error = |op, errno| IoError::new(op, Path::new("f"), None, std::io::Error::from_raw_os_error(errno));
        for errno in [libc::EMFILE, libc::ENFILE, libc::ENOMEM] {
            assert!(error(IoOp::Open, errno).is_shortage() && !StorageError::from(error(IoOp::Read, errno)).is_unreadable());
        }
        assert!(!error(IoOp::Sync, libc::ENOMEM).is_shortage() && StorageError::from(error(IoOp::Read, libc::EIO)).is_unreadable());
    }
}
