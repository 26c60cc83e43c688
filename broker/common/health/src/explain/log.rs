//! The entries of a node's log of slow requests, as they stand in its files (`storage/FORMAT.md`) and in the answer to a [`Question`].
//!
//! Question and answer are JSON in a tagged field of DescribeCluster. All times are milliseconds since 1970.

use serde::{Deserialize, Serialize};

use crate::latency::Scope;
use crate::latency::samples::{SlowRequest, StandstillCause};

/// The tagged field: a [`Question`] in the request, a [`NodeLog`] in the response.
pub const TAG: i32 = 17_283;
/// A request is logged when it ends, and most clients give one up after this time.
pub const IN_FLIGHT_MS_MAX: i64 = 30_000;

/// What a node is asked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// The start of the time in question.
    pub from_ms: i64,
    /// Its end.
    pub until_ms: i64,
    /// Only the entries with this topic, and those that are or may be of this client.
    #[serde(flatten)]
    pub scope: Scope,
    /// Only those with this partition of the topic.
    pub partition: Option<i32>,
    /// Asks instead for the entries of any time that have this record of the partition, and for all others of the time in question.
    pub offset: Option<i64>,
}

/// A node's answer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeLog {
    /// The node.
    pub node: i32,
    /// The slowest entries that were asked for.
    pub entries: Vec<Entry>,
    /// The number of slow requests in the others.
    pub left_out: u64,
    /// The longest standstills of that time.
    pub standstills: Vec<Stood>,
    /// The periods that lack no line, from that time until [`IN_FLIGHT_MS_MAX`] later, in order.
    pub periods: Vec<Period>,
    /// The start of the oldest period that lacks no line.
    pub begins_ms: Option<i64>,
}

/// One line of a log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum Line {
    Entry(Box<Entry>),
    Standstill(Stood),
    Period(Period),
}

/// One request, or several that have the same API, kind and cause.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// Why they are logged.
    pub kind: Kind,
    /// Their number.
    pub requests: u32,
    /// When the first one arrived.
    pub from_ms: i64,
    /// When the last one ended.
    pub until_ms: i64,
    /// The time of the quickest.
    pub least_us: u64,
    /// The slowest. It has no names of a client if the requests are of several.
    pub slowest: SlowRequest,
    /// The records that they have stored or delivered.
    pub topics: Vec<Topic>,
    /// They had further partitions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_more: bool,
    /// An error that producers retry after, if a batch was refused with one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Why requests are logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// They took the threshold or longer, without what a quota intends.
    Slow,
    /// They were quick, but a quota held their client back. That is their only stage.
    Throttled,
    /// They were quick, but their producer had to send a batch again. Or the kind is one of a newer release.
    #[serde(other)]
    Refused,
}

/// The records of one topic in an [`Entry`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// Its name at that time.
    pub name: String,
    /// Its id, since a later topic may have that name.
    pub id: String,
    /// The records.
    pub spans: Vec<Span>,
}

/// Offsets of one partition, written as an array of its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(i32, i64, i64, bool)", into = "(i32, i64, i64, bool)")]
pub struct Span {
    /// The partition.
    pub partition: i32,
    /// The first offset; -1 for a batch that was refused.
    pub from: i64,
    /// The offset after the last; -1 likewise.
    pub end: i64,
    /// Otherwise some of these records were in other requests.
    pub is_exact: bool,
}

/// A time in which a shard could not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stood {
    /// Its start.
    pub from_ms: i64,
    /// Its end.
    pub until_ms: i64,
    /// The shard.
    pub shard: u16,
    /// Why.
    pub cause: StandstillCause,
}

/// Ends a time in which a node served clients and logged by one threshold. A log vouches only for periods whose lines are all there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    /// Its start: the end of the one before, unless the node has started.
    pub from_ms: i64,
    /// Its end.
    pub until_ms: i64,
    /// `None` if the log was off.
    pub threshold_us: Option<u64>,
    /// The number of its other lines, including those that could not be written.
    pub lines: u64,
    /// The nodes that the cluster had.
    pub nodes: Vec<i32>,
    /// What follows it.
    pub end: End,
}

/// What follows a period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum End {
    /// The node stops, and has logged all its requests.
    Stop,
    /// Nothing yet. Only answers have this.
    Now,
    /// The next period, unless the node fails.
    #[serde(other)]
    Next,
}

impl Entry {
    /// Its spans in a partition, or in all of a topic.
    pub fn spans<'a>(&'a self, topic: &'a str, partition: Option<i32>) -> impl Iterator<Item = &'a Span> {
        let all = self.topics.iter().filter(move |one| one.name == topic).flat_map(|one| &one.spans);
        all.filter(move |span| partition.is_none_or(|partition| partition == span.partition))
    }
}

impl Span {
    /// Whether the offset lies in it.
    pub fn has(&self, offset: i64) -> bool {
        (self.from..self.end).contains(&offset)
    }

    /// Whether it stands for a batch that was refused.
    pub fn is_refused(&self) -> bool {
        self.from < 0
    }
}

impl From<(i32, i64, i64, bool)> for Span {
    fn from((partition, from, end, is_exact): (i32, i64, i64, bool)) -> Span {
        Span { partition, from, end, is_exact }
    }
}

impl From<Span> for (i32, i64, i64, bool) {
    fn from(span: Span) -> Self {
        (span.partition, span.from, span.end, span.is_exact)
    }
}
