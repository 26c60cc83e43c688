//! The self-test of a cluster: its steps and their figures. Pure. `judge.rs` says what follows from them.
//!
//! The command asks for one step at a time, in a tagged field of DescribeCluster. A step ends by itself within seconds, and a node keeps
//! nothing from one to the next. So a test is cancelled by asking no further.

mod judge;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use judge::{ClassRow, Report, show_rate};

/// The tagged field: a [`Step`] in the request, an [`Outcome`] in the response, both as JSON.
pub const TAG: i32 = 17_259;
/// A node answers a step within this time.
pub const STEP_WITHIN: Duration = Duration::from_secs(20);

/// What a node is asked to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// To name its data directories.
    List,
    /// To measure the one with this index.
    Disk(usize),
    /// To measure its link to this node.
    Link(i32),
}

/// The answer to a step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The node's id and its data directories.
    List(i32, Vec<String>),
    /// Of a disk.
    Disk(DiskFigures),
    /// Of a link.
    Link(LinkFigures),
    /// The disk or the link does not work, for this reason.
    Broken(String),
    /// It was not measured, for this reason.
    Skipped(String),
}

/// The speed of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskFigures {
    /// The median of a write of 4 KiB with its flush.
    pub flush_us: u64,
    /// Their 99th percentile.
    pub flush_p99_us: u64,
    /// Of large appends, each with a flush.
    pub bytes_per_s: u64,
}

/// The speed of one direction of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkFigures {
    /// The median for a small message.
    pub round_trip_us: u64,
    /// Of one connection; `None` if full-size packets vanish.
    pub bytes_per_s: Option<u64>,
    /// How far the other node's clock is ahead.
    pub clock_ahead_ms: i64,
}

/// A node that is tested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TestedNode {
    /// Its id.
    pub id: i32,
    /// Its rack.
    pub rack: Option<String>,
    /// False if it is cordoned, as a third voter is. It may then be slow.
    pub holds_partitions: bool,
}

/// A disk that was measured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DiskRow {
    /// Its node.
    pub node: i32,
    /// Its data directory.
    pub path: String,
    /// Its speed.
    #[serde(flatten)]
    pub figures: DiskFigures,
}

/// A link that was measured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LinkRow {
    /// The node that has sent.
    pub from: i32,
    /// The node that has answered.
    pub to: i32,
    /// Its speed.
    #[serde(flatten)]
    pub figures: LinkFigures,
}

impl DiskFigures {
    /// The better figures of two measurements.
    pub fn best(self, other: DiskFigures) -> DiskFigures {
        DiskFigures {
            flush_us: self.flush_us.min(other.flush_us),
            flush_p99_us: self.flush_p99_us.min(other.flush_p99_us),
            bytes_per_s: self.bytes_per_s.max(other.bytes_per_s),
        }
    }
}

impl LinkFigures {
    /// The same for a link.
    pub fn best(self, other: LinkFigures) -> LinkFigures {
        let quicker = if other.round_trip_us < self.round_trip_us { other } else { self };
        LinkFigures { bytes_per_s: self.bytes_per_s.max(other.bytes_per_s), ..quicker }
    }
}
