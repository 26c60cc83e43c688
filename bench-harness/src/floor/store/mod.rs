//! The storing floor's files: the least that a server must do to keep a promise. It cannot recover from them, so it is no broker.
//!
//! Each partition has a file `TOPIC-PARTITION.log`, named by the topic's number, with its batches back to back and zeros after them.
//! A flushed batch may be only in `journal-0` or `journal-1` for a while; `frame` has their format.
//!
//! | file | owns |
//! |---|---|
//! | `blocks` | the memory that batches are copied to, and written and read from |
//! | `log` | one partition's bytes that are not in its file yet |
//! | `frame` | one write to the journal |
//! | `logs_state` | what is written when, and when a batch may be acknowledged |
//! | `disk` | the files, and the kernel's queue of writes |

mod blocks;
mod disk;
mod frame;
mod log;
mod logs_state;
#[cfg(test)]
mod tests;

pub(super) use disk::Disk;
pub(super) use logs_state::{LogsState, Sizes};

use crate::result::floor::Route;

/// A partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogId {
    pub(super) topic: u64,
    pub(super) partition: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FileId {
    /// 0 or 1.
    Journal(u8),
    Log(LogId),
}

impl FileId {
    /// Whether a write to it is durable when it ends.
    fn is_synchronous(self, route: Route) -> bool {
        route == Route::Placed || matches!(self, FileId::Journal(_))
    }
}

/// One thing for the disk to do.
#[derive(Debug)]
struct Step {
    purpose: Purpose,
    action: Action,
}

/// What `LogsState` must know when a write or a flush has ended.
#[derive(Clone, Copy, Debug)]
struct Purpose {
    file: FileId,
    /// Answers wait for it.
    is_awaited: bool,
}

#[derive(Debug)]
enum Action {
    /// Done at once, as is `Remove`.
    Create,
    Remove,
    Write {
        position: u64,
        blocks: Vec<bytes::Bytes>,
    },
    Flush,
}
