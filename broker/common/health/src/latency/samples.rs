//! The question for a node's latency samples, and its answer. Both are JSON in a tagged field of DescribeCluster.
//!
//! Other clients never see that field, and other brokers ignore it. Stages go by name, so that nodes of different releases add up.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The tagged field: a [`Question`] in the request, [`NodeSamples`] in the response.
pub const TAG: i32 = 17_229;
/// Length of a sample. Samples begin at multiples of it since 1970.
pub const INTERVAL_MS: i64 = 5_000;
/// How long a node keeps a sample.
pub const KEPT_MS: i64 = 15 * 60_000;
/// Upper bounds of the bands of latency, inclusive: six per decade from 10 us to 10 s, then a minute. One more band lies above the last.
pub const BOUNDS_US: [u64; 38] = [
    10, 15, 20, 30, 50, 70, 100, 150, 200, 300, 500, 700, 1_000, 1_500, 2_000, 3_000, 5_000, 7_000, 10_000, 15_000, 20_000, 30_000, 50_000,
    70_000, 100_000, 150_000, 200_000, 300_000, 500_000, 700_000, 1_000_000, 1_500_000, 2_000_000, 3_000_000, 5_000_000, 7_000_000,
    10_000_000, 60_000_000,
];
/// Number of bands.
pub const BANDS: usize = BOUNDS_US.len() + 1;

/// The requests that are sampled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
pub enum Api {
    /// Produce requests.
    Produce,
    /// Fetch requests, without their wait for new records, but with the time for which those were stored and could not be read.
    Fetch,
}

impl Api {
    /// Both.
    pub const ALL: [Api; 2] = [Api::Produce, Api::Fetch];

    /// Its name in the protocol guide.
    pub fn name(self) -> &'static str {
        match self {
            Api::Produce => "Produce",
            Api::Fetch => "Fetch",
        }
    }
}

/// The time in question. Every sample that overlaps it counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// Its length; at most [`KEPT_MS`] count.
    pub last_ms: i64,
    /// Its end in milliseconds since 1970, exclusive; `None` is now, by each node's clock.
    pub until_ms: Option<i64>,
}

impl Window {
    /// The whole intervals that a window with an end overlaps, which is the time that samples really cover.
    pub fn rounded(self) -> Window {
        let Some(until_ms) = self.until_ms else { return self };
        let down = |ms: i64| ms.saturating_sub(ms.rem_euclid(INTERVAL_MS));
        let (from_ms, until_ms) = (down(until_ms.saturating_sub(self.last_ms)), down(until_ms.saturating_add(INTERVAL_MS - 1)));
        Window { last_ms: until_ms.saturating_sub(from_ms).min(KEPT_MS), until_ms: Some(until_ms) }
    }
}

/// What a node is asked. An older one reads only the window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// The time in question.
    #[serde(flatten)]
    pub window: Window,
    /// Also asks for [`NodeSamples::host_check`].
    #[serde(default)]
    pub with_host_check: bool,
}

/// The requests of one topic, of one client id, or of both. Its fields stand beside those of a [`Question`]; an older node ignores them.
///
/// A node counts a scope from the first question about it until [`KEPT_MS`] after the last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scope {
    /// A request for several topics counts for the one that it waited for longest or read most from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Only its first [`NAME_CHARS_MAX`] characters count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
}

/// The scopes that a node counts at once. A further one ends the one that was asked for longest ago.
pub const SCOPES_MAX: usize = 4;
/// Client ids and user names are cut to this many characters.
pub const NAME_CHARS_MAX: usize = 128;

impl Scope {
    /// Whether it has all requests.
    pub fn is_everything(&self) -> bool {
        self.topic.is_none() && self.client.is_none()
    }

    /// Whether it has requests with this client id.
    pub fn has_client(&self, id: Option<&str>) -> bool {
        let is_same = |own: &String| id.is_some_and(|id| id.chars().take(NAME_CHARS_MAX).eq(own.chars().take(NAME_CHARS_MAX)));
        self.client.as_ref().is_none_or(is_same)
    }
}

/// How much a node knows of a [`Scope`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Scoped {
    /// The node has begun to count with this question. [`NodeSamples::started_ms`] says when it began.
    pub is_new: bool,
    /// From before that time: the requests of the scope that were among the slowest of the whole node.
    pub earlier: Vec<SlowRequest>,
}

/// Microseconds by the name of a stage, without `park`.
pub type StageTimes = BTreeMap<String, u64>;

/// A node's samples of a window, added up.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeSamples {
    /// The node.
    pub node: i32,
    /// When it began to take samples, in milliseconds since 1970.
    pub started_ms: i64,
    /// Start of the window's first interval.
    pub from_ms: i64,
    /// End of the window.
    pub until_ms: i64,
    /// The intervals with requests.
    pub intervals: Vec<Interval>,
    /// All shards in order.
    pub shards: Vec<ShardSamples>,
    /// The slowest requests of each API.
    pub slowest: Vec<SlowRequest>,
    /// By shard and cause. `None` from an older release, which also does not count the time in a socket.
    #[serde(default)]
    pub standstills: Option<Vec<Standstill>>,
    /// Those of them that came close to requests of each API. `None` before 0.3.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub felt_standstills: Option<BTreeMap<Api, Vec<Standstill>>>,
    /// What is wrong with its host. `None` unless it was asked for, from an older release, or if the check took too long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_check: Option<Vec<HostFinding>>,
    /// Set if the samples are only those of a [`Scope`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scoped: Option<Scoped>,
    /// As of now, whatever the window. `None` without `latency.objective.ms`, and from an older release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objective: Option<NodeObjective>,
    /// The node's version. `None` from an older release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The commit that it was built from. `None` before 0.2.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// Its I/O mode, `uring` or `epoll`. `None` before 0.2.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub io: Option<String>,
}

/// What a node does for its latency objective.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeObjective {
    /// The p99 of Produce that it tries to hold; 0 for none.
    pub objective_us: u64,
    /// Bytes per second that its background work may use; `None` while nothing is paced.
    pub budget_bytes_per_s: Option<u64>,
    /// It has missed the objective with background work at its floors, and now paces by the learned p99.
    pub is_out_of_reach: bool,
    /// The nodes that its leaders find often late.
    pub slow_followers: BTreeSet<i32>,
}

/// The times that a shard could not run, for one cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standstill {
    /// The shard.
    pub shard: u16,
    /// Why.
    pub cause: StandstillCause,
    /// How often.
    pub count: u32,
    /// For how long in all.
    pub total_us: u64,
    /// The longest.
    pub longest_us: u64,
}

/// Why a shard could not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StandstillCause {
    /// A signal had stopped the process.
    Stop,
    /// Its control group had used up its CPU quota.
    CpuQuota,
    /// The hypervisor had taken its CPU.
    Hypervisor,
    /// Its CPU ran another thread.
    OtherProgram,
    /// The kernel does not tell, or the cause is one of a newer release.
    #[serde(other)]
    Unknown,
}

impl StandstillCause {
    /// All of them.
    pub const ALL: [StandstillCause; 5] = [Self::Stop, Self::CpuQuota, Self::Hypervisor, Self::OtherProgram, Self::Unknown];

    /// Its name in JSON and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Stop => "stop",
            Self::CpuQuota => "cpu_quota",
            Self::Hypervisor => "hypervisor",
            Self::OtherProgram => "other_program",
            Self::Unknown => "unknown",
        }
    }
}

/// A finding of `coreline-tune check` on a node's host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostFinding {
    /// The name of the setting.
    pub id: String,
    /// The part of the host: `cpu`, `memory`, `disk`, `network` and others.
    pub group: String,
    /// Its value.
    pub current: String,
    /// The recommended one.
    pub wanted: String,
    /// What the difference does.
    pub effect: String,
    /// How to change it.
    pub remedy: String,
}

/// The requests of one API that ended in one interval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interval {
    /// Its start.
    pub at_ms: i64,
    /// The API.
    pub api: Api,
    /// Requests by band.
    pub requests: Vec<u32>,
}

/// The requests for a shard's partitions, and those of its connections that mostly waited for it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ShardSamples {
    /// The bands with requests.
    pub bands: Vec<Band>,
    /// The share of the sampled time in which it had tasks to run, 0 to 1.
    pub busy: f64,
    /// The share in which it was ready while its CPU ran another thread.
    pub cpu_wait: f64,
    /// When the bandwidth of a disk of its node was used up; `None` if never, and from an older release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saturated: Option<Saturated>,
    /// Tasks that held it for a millisecond or more.
    pub pauses: Vec<Pause>,
    /// It has not answered, so its newest requests are missing.
    pub silent: bool,
}

/// The times in which the bandwidth of a disk was used up.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Saturated {
    /// Their share of the sampled time, 0 to 1.
    pub share: f64,
    /// What the disk took in them.
    pub bytes_per_s: f64,
    /// The bytes that it got for each byte of records.
    pub amplification: f64,
}

/// The requests of one band.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Band {
    /// Their API.
    pub api: Api,
    /// Index into [`BOUNDS_US`].
    pub band: u8,
    /// Their number.
    pub requests: u32,
    /// Their times, added up.
    pub stage_us: StageTimes,
}

/// The times that one task held its shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    /// The task, or the API of a request.
    pub task: String,
    /// `broker`; `host` if other threads had the CPU for most of the time; `unknown` if the shard was blocked or a hypervisor had it.
    pub cause: String,
    /// How often.
    pub count: u32,
    /// The longest.
    pub longest_us: u64,
}

/// One of the slowest requests. All names are `None` if the caller may not describe its topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowRequest {
    /// Its API.
    pub api: Api,
    /// When it ended, in milliseconds since 1970.
    pub at_ms: i64,
    /// The shard on which it counts.
    pub shard: u16,
    /// The sum of its stages.
    pub total_us: u64,
    /// Its stages.
    pub stage_us: StageTimes,
    /// Of several topics, the one that it waited for longest or read most from.
    pub topic: Option<String>,
    /// The partition in that topic.
    pub partition: Option<i32>,
    /// The node that `replica_wait` waited for.
    pub follower: Option<i32>,
    /// The client id: untrusted text.
    pub client: Option<String>,
    /// The client's user.
    pub user: Option<String>,
    /// The client's address and port.
    pub address: Option<String>,
}

impl SlowRequest {
    /// Whether a quota intends most of its time.
    pub fn is_mostly_throttled(&self) -> bool {
        self.stage_us.get("throttle").is_some_and(|us| *us > self.total_us / 2)
    }
}
