//! Reads the traffic of a running cluster and describes it as a scenario. It only reads.
//!
//! Offsets tell how many records each partition got, and lookups by time tell when. Only what the records are like comes from a sample.
//!
//! | file | owns |
//! |---|---|
//! | `source`, `budget` | the requests; what they cost the brokers |
//! | `survey`, `lookups` | the order in which they are made; the steps that look offsets up by time |
//! | `sampler`, `walk` | which batches to fetch; which offsets to look up |
//! | `tally`, `mix`, `keys`, `together` | what the batches show: sums, sizes, the skew of keys, requests and transactions |
//! | `timeline`, `excerpt` | the rate over time; its busiest part, with the bursts within a second |
//! | `profile`, `merge` | one topic's traffic; similar topics as one stream |
//! | `text`, `notes` | the file; what it says of single topics |
//!
//! Only `source`, `survey` and `lookups` do I/O.

mod budget;
mod excerpt;
mod keys;
mod lookups;
mod merge;
mod mix;
mod notes;
mod profile;
mod sampler;
mod source;
mod survey;
mod tally;
mod text;
mod timeline;
mod together;
mod walk;

use std::collections::BTreeMap;

pub(crate) use survey::{Failure, Step, survey};
pub(crate) use text::write;

/// How far a timestamp may be from the arrival of its record: producers wait and retry, and clocks differ.
const SLACK_MS: i64 = 10_000;

/// What to capture, and how to write it.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    /// The time before now.
    pub(crate) last_s: u32,
    /// The longest scenario.
    pub(crate) duration_s: u32,
    /// How long the ends of the logs are watched.
    pub(crate) watch_s: u32,
    /// Names, or their beginnings followed by `*`. None stands for all.
    pub(crate) topics: Vec<String>,
    pub(crate) bytes_max: u64,
    pub(crate) bytes_per_s_max: u64,
    pub(crate) streams_max: usize,
    pub(crate) is_anonymous: bool,
    /// The keys of a scenario that `-F` sets, with their values. Those of consumers begin with `consumers.` and have no name of a set.
    pub(crate) given: BTreeMap<String, String>,
}
