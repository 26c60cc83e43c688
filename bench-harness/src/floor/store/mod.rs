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

use std::fmt;

pub(super) use disk::Disk;
pub(super) use logs_state::{LogsState, Sizes};
use serde::{Deserialize, Serialize};

/// How the storing floor writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Route {
    /// Flushed before the answer: to a journal, and later to each partition's file.
    Twice,
    /// Flushed before the answer: a partition's whole blocks straight to its file if it has 32 KiB, and the rest to the journal.
    Placed,
    /// Unflushed: answers at once, writes pieces of 1 MiB or more, and flushes every second.
    Behind,
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Route::Twice => "twice",
            Route::Placed => "placed",
            Route::Behind => "behind",
        })
    }
}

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
