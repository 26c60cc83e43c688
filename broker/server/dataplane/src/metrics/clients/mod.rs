//! The figures of clients. Each connection counts for itself, and leaves its figures to its shard when it ends.
//!
//! Nothing is added up until somebody asks. So a request needs no lookup, and no flood of client ids can displace an open connection.
//!
//! | file | owns |
//! |---|---|
//! | `meter` | the counters of one connection |
//! | `usage` | figures in all and in the last two periods |
//! | `gone` | what ended connections have left, within a fixed size |
//! | `render` | the heaviest clients in `/metrics` |

pub(crate) mod gone;
pub(crate) mod meter;
pub mod render;
pub(crate) mod usage;

use std::net::IpAddr;
use std::sync::Arc;

use coreline_health::clients::Counts;
use coreline_wire::TopicId;

pub use meter::{Meter, TopicRef};

/// A client. Its names are cut to `NAME_CHARS_MAX`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Who {
    pub(crate) client_id: String,
    pub(crate) user: String,
    pub(crate) address: IpAddr,
}

/// A copy of the figures of one open connection, or of all ended ones of a client. Times are on the clock of `monotonic_us`.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) who: Who,
    /// Id, listener and the client's port of an open connection.
    pub(crate) connection: Option<(u64, Arc<str>, u16)>,
    pub(crate) software: Option<String>,
    pub(crate) since_ms: u64,
    pub(crate) last_ms: u64,
    pub(crate) total: Counts,
    pub(crate) recent: Counts,
    pub(crate) last_error: Option<usage::Error>,
    /// The heaviest first.
    pub(crate) topics: Vec<TopicId>,
    /// Whether it has used the topic that was asked for; `None` if that cannot be told.
    pub(crate) has_topic: Option<bool>,
}

/// The rows of one shard.
#[derive(Debug, Default)]
pub struct ShardClients {
    /// In small parts, so that no step of a shard has to move them all.
    pub(crate) rows: Vec<Vec<Row>>,
    /// The time that their recent figures cover.
    pub(crate) recent_ms: u64,
    pub(crate) has_forgotten: bool,
    pub(crate) started_ms: u64,
}
