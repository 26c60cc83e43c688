//! `RunResult`: the complete result of a run as one JSON document with a versioned schema.
//!
//! Times on the time line are whole seconds from the start of the schedule; durations are nanoseconds in histograms and seconds elsewhere,
//! as the names say. The session adds server cost, host, disk and stages.
//!
//! Nothing in this folder depends on code that runs a load, so a result can be read, merged and reported without a server.
//!
//! | file | owns |
//! |---|---|
//! | `metric`, `validity`, `conclusion` | the latencies of a run; whether it is valid; whether it met its objective |
//! | `disk`, `floor`, `load_host` | its parts about the disk, the floors and each load host |
//! | `figures`, `distance` | its figures by name; its distance from a floor, and what held it back |
//! | `merge` | the sum of the results of several load hosts |
//! | `comparison`, `search`, `neighbours` | the results of `compare`, `slo` and `neighbours` |

pub mod comparison;
pub mod conclusion;
pub mod disk;
pub mod distance;
pub mod figures;
pub mod floor;
pub mod load_host;
pub mod merge;
mod metric;
pub(crate) mod neighbours;
pub mod search;
pub mod validity;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use metric::Metric;
pub use validity::Validity;

use crate::result::conclusion::Conclusion;
use crate::result::floor::{Distance, Limit, StoringFloor};
use crate::result::load_host::LoadHost;
use crate::stats::latency::Latency;
use crate::stats::quiet::Quiet;

/// Version of the schema; raised by incompatible changes.
pub const SCHEMA: u32 = 1;
/// The figure that has the rate which a neighbour reached in the measured phase.
pub(crate) const NEIGHBOUR_MB_PER_S: &str = "neighbour.mb_per_s";
/// The same in records.
pub(crate) const NEIGHBOUR_RECORDS_PER_S: &str = "neighbour.records_per_s";
/// A load thread that is busy for a larger share of the time counts as the bottleneck.
const BUSY_SHARE: f64 = 0.95;

/// Result of one run of one scenario against one target.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RunResult {
    /// [`SCHEMA`].
    pub schema: u32,
    /// Why the run was interrupted, if that was to spare a disk. The verdict has it too.
    #[serde(skip)]
    pub stopped: Option<String>,
    /// Version of the harness.
    pub tool_version: String,
    /// Name of the scenario.
    pub scenario: String,
    /// Its title, which names the durability.
    pub title: String,
    /// Every key of the scenario with its value.
    pub settings: BTreeMap<String, String>,
    /// Changes by the command line: key and value.
    pub overrides: BTreeMap<String, String>,
    /// What a workload, a driver or the file of `-F` has and the run did not use as written, each with its place and the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unused: Vec<String>,
    /// When the run started, milliseconds since 1970.
    pub started_unix_ms: i64,
    /// When second 0 of the time line began, by the same clock. Not in a merged result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule_unix_ms: Option<i64>,
    /// Id of the run in every payload.
    pub run_id: u32,
    /// The server.
    pub target: TargetInfo,
    /// Durability of an acknowledgement: acks, retries, idempotence, topic settings.
    pub durability: String,
    /// True if the run was interrupted; the result is incomplete.
    pub interrupted: bool,
    /// Whether it is valid.
    pub verdict: Validity,
    /// Whether it met `--objective`, and why not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objective: Option<Conclusion>,
    /// Parts of the time line, in order.
    pub phases: Vec<Phase>,
    /// The measured phase.
    pub measured: Measured,
    /// Per-window counts and histograms, warm-up and drain included.
    pub timeline: Vec<Window>,
    /// The delivery check.
    pub delivery: Delivery,
    /// The part of each stream of a scenario with `[streams.NAME]`. Cost, stages, host and the generator's CPU belong to the whole run.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub streams: BTreeMap<String, RunResult>,
    /// Errors by kind: Kafka's error names, or `connect`, `disconnect`, `timeout`, `malformed`.
    pub errors: BTreeMap<String, u64>,
    /// What the failure of one node cost, in a scenario that has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<NodeFailure>,
    /// The performance of the load generator.
    pub generator: GeneratorCheck,
    /// Single figures of the scenario's kind, such as `start_to_first_ack_s` or `consumer.cold.mb_per_s`.
    pub figures: BTreeMap<String, f64>,
    /// Server-side cost of the measured phase.
    pub server_cost: Option<serde_json::Value>,
    /// Share of each stage of the server at each quantile.
    pub stages: Option<serde_json::Value>,
    /// The first 16 digits of the SHA-256 of this program's executable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tool_sha256: Option<String>,
    /// Fingerprint of the host.
    pub host: Option<serde_json::Value>,
    /// The hosts that made the load, with `run --hosts`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub load_hosts: Vec<LoadHost>,
    /// Disk probe before and after.
    pub disk: Option<serde_json::Value>,
    /// What held the run back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<Limit>,
    /// The same load on the floor, with `run --floor`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub floor: Vec<Distance>,
    /// The same on the storing floor with the target's promise; with both promises if that is not known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub storing_floor: Vec<StoringFloor>,
}

/// The server as the harness saw it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TargetInfo {
    /// Name of the target.
    pub name: String,
    /// `HOST:PORT`.
    pub bootstrap: String,
    /// Process id, when known.
    pub pid: Option<u32>,
    /// Brokers that its metadata names.
    pub brokers: u32,
    /// The partitions of the run that each of them led at its start, by the broker's id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub leaders: BTreeMap<i32, u32>,
    /// What the run's topics promise, as the server describes them: `replicas`, `min.insync.replicas`, `durability.class` and the like.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub promise: BTreeMap<String, String>,
    /// Its version, as far as it tells.
    pub version: Option<String>,
    /// Coreline's I/O mode: `uring`, `epoll`, or `epoll and uring` for a cluster of both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub io: Option<String>,
    /// Settings that differ from its defaults, for servers that the harness starts.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// The first 16 digits of the SHA-256 of its executable, or of the list of sums of Kafka's jars, for servers that the harness starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// Why it counts as dead, if it does.
    pub died: Option<String>,
    /// In a comparison: the user's name for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// In a comparison: the commit that it was built from, by `--commit`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// In a comparison: what held its blocks back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<Limit>,
    /// In a comparison with `--floor`: its distances.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub floor: Vec<Distance>,
    /// The same from the storing floor.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub storing_floor: Vec<StoringFloor>,
}

impl TargetInfo {
    /// Whether it is a running server, whose host and disks are not those that were examined.
    pub(crate) fn is_elsewhere(&self) -> bool {
        self.pid.is_none() && self.sha256.is_none()
    }
}

/// A part of the time line.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Phase {
    /// `warmup`, `measured` or `drain`.
    pub name: String,
    /// First second.
    pub from_s: u32,
    /// End: the second after the last.
    pub to_s: u32,
    /// For the warm-up: whether the run was steady at its end; `None` if not required.
    pub steady: Option<bool>,
}

/// The measured phase, all threads merged.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Measured {
    /// Seconds it lasted.
    pub seconds: f64,
    /// Counts.
    pub counts: Counts,
    /// Histograms by metric; see [`Metric`].
    pub latency: BTreeMap<Metric, Latency>,
    /// The same for the records of each node, by its id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub nodes: ByNode,
    /// CPU seconds of the generator in this phase, user and system together.
    pub generator_cpu_s: f64,
}

/// Histograms by node and metric.
pub type ByNode = BTreeMap<i32, BTreeMap<Metric, Latency>>;

/// The failure of one node under load.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeFailure {
    /// Its id.
    pub node: i32,
    /// The signal that it got.
    pub signal: String,
    /// The second of the time line in which it did.
    pub at_s: u32,
    /// The second in which it was started or continued; `None` if that was after the run.
    pub back_s: Option<u32>,
    /// The longest wait of a record for its acknowledgement from then on, seconds.
    pub pause_s: Option<f64>,
    /// The same until a consumer had it.
    pub read_pause_s: Option<f64>,
    /// The measured seconds before the failure.
    pub before: Window,
    /// Until the node is back and the pause is over.
    pub during: Window,
    /// The rest.
    pub after: Window,
}

/// Acknowledged records that follow each other and never came.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// Their partition, counted over all topics of the run.
    pub partition: u32,
    /// Their producer; `None` if the end of the log went back.
    pub producer: Option<u32>,
    /// The number of the first among that producer's records in the partition; without a producer, its offset.
    pub first: u64,
    /// How many they are.
    pub records: u64,
}

impl std::fmt::Display for Loss {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (partition, first, last) = (self.partition, self.first, (self.first + self.records).saturating_sub(1));
        match self.producer {
            Some(producer) => write!(f, "partition {partition}: records {first} to {last} of producer {producer}"),
            None => write!(f, "partition {partition}: offsets {first} to {last}, which had been read"),
        }
    }
}

/// One window of the time line.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Window {
    /// First second.
    pub from_s: u32,
    /// Seconds it covers.
    pub seconds: u32,
    /// What happened in it.
    pub counts: Counts,
    /// Histograms of the records that were due in it, however late they completed.
    pub latency: BTreeMap<Metric, Latency>,
}

/// Counts of a period. Bytes are those of keys and values, without overhead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Records the schedule asked for.
    pub scheduled: u64,
    /// Records sent for the first time.
    pub sent: u64,
    /// Records acknowledged (with acks=0: sent).
    pub acked: u64,
    /// Bytes of the acknowledged records.
    pub acked_bytes: u64,
    /// Records given up.
    pub failed: u64,
    /// Produce requests sent, repeats included.
    pub produce_requests: u64,
    /// Records that consumers received.
    pub received: u64,
    /// Bytes of the received records.
    pub received_bytes: u64,
    /// Fetch answers received.
    pub fetch_responses: u64,
    /// Errors of any kind.
    pub errors: u64,
    /// Bytes of the batches as they were sent, after compression.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub wire_bytes: u64,
    /// Responses that had a throttle time.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub throttled: u64,
    /// The sum of those times, milliseconds.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub throttle_ms: u64,
    /// Acknowledged records, once for each set of consumers that follows the end of the log.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub awaited: u64,
    /// Records that those sets received.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub arrived: u64,
}

fn is_zero<T: Default + PartialEq>(count: &T) -> bool {
    *count == T::default()
}

impl Counts {
    /// Adds another period.
    pub fn add(&mut self, o: &Counts) {
        self.scheduled += o.scheduled;
        self.sent += o.sent;
        self.acked += o.acked;
        self.acked_bytes += o.acked_bytes;
        self.failed += o.failed;
        self.produce_requests += o.produce_requests;
        self.received += o.received;
        self.received_bytes += o.received_bytes;
        self.fetch_responses += o.fetch_responses;
        self.errors += o.errors;
        self.wire_bytes += o.wire_bytes;
        self.throttled += o.throttled;
        self.throttle_ms += o.throttle_ms;
        self.awaited += o.awaited;
        self.arrived += o.arrived;
    }

    /// Counts the throttle time of a response.
    pub(crate) fn throttle(&mut self, ms: i32) {
        self.throttled += u64::from(ms > 0);
        self.throttle_ms += u64::try_from(ms).unwrap_or(0);
    }
}

/// Delivery of the records over the whole run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// True if consumers checked every record; false without consumers.
    pub verified: bool,
    /// Records given a sequence number.
    pub produced: u64,
    /// Records acknowledged.
    pub acked: u64,
    /// Records given up by the producer; they may or may not be there.
    pub failed: u64,
    /// Records without a final answer when the run ended.
    pub unanswered: u64,
    /// Per group of consumers.
    pub consumers: Vec<ConsumerDelivery>,
}

/// Delivery to one set of consumers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerDelivery {
    /// Name of the consumers in the scenario, and number of the copy.
    pub name: String,
    /// Records of this run received, duplicates included.
    pub received: u64,
    /// Acknowledged records that never came.
    pub lost: u64,
    /// Which they are; at most [`crate::load::delivery::LOSSES_MAX`] entries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<Loss>,
    /// Records that came more than once.
    pub duplicates: u64,
    /// Records that came after a later one of the same producer and partition.
    pub reordered: u64,
    /// Records with a changed payload, batches with a wrong checksum.
    pub corrupt: u64,
    /// Records of other runs, not counted otherwise.
    pub foreign: u64,
    /// Records of aborted transactions that it got although it reads only committed ones.
    #[serde(default)]
    pub aborted: u64,
    /// True if there were too many gaps to remember all: `lost` and `reordered` are then lower bounds.
    pub overflowed: bool,
    /// True when repeats are expected here (group consumers that rebalance, producers without idempotence that retry).
    pub duplicates_expected: bool,
    /// Records it should have received.
    pub expected: u64,
    /// Whether it read to the end; otherwise missing records do not count as lost.
    pub caught_up: bool,
}

/// The performance of the load generator.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GeneratorCheck {
    /// Limit for the p99 of the lateness in microseconds.
    pub late_limit_us: f64,
    /// The p99 of the intended-time error in the measured phase, microseconds; `None` for a closed loop or too few samples.
    pub late_p99_us: Option<f64>,
    /// The quantile and its value in microseconds that the verdict uses: the p99, or p90 or p50 with fewer samples.
    pub late_carried: Option<(f64, f64)>,
    /// The p99 of the lateness without the time in which load threads had no CPU: an upper limit for the generator's own part.
    pub late_own_p99_us: Option<f64>,
    /// Largest intended-time error in the measured phase, microseconds.
    pub late_max_us: Option<f64>,
    /// Records sent as a share of those scheduled in the measured phase; 1 for a closed loop.
    pub sent_share: f64,
    /// CPU seconds of the whole run: user.
    pub cpu_user_s: f64,
    /// CPU seconds of the whole run: system.
    pub cpu_system_s: f64,
    /// CPU seconds per 10^9 bytes sent and received, measured phase; `None` without bytes.
    pub cpu_s_per_gb: Option<f64>,
    /// CPU seconds per million records sent and received, measured phase; `None` without records.
    pub cpu_s_per_million: Option<f64>,
    /// Load threads.
    pub threads: u32,
    /// Microseconds of spinning before each deadline.
    pub spin_us: u64,
    /// Share of the measured phase in which the busiest load thread ran, with spinning. In a closed loop a value near 1 means that the load
    /// generator is the bottleneck.
    pub busiest_thread: Option<f64>,
    /// Seconds of the measured phase in which load threads waited for a CPU, in total.
    pub waited_for_cpu_s: Option<f64>,
    /// Steal time of all CPUs in the measured phase, CPU seconds; `None` if not available.
    pub steal_s: Option<f64>,
    /// The intended-time error of the seconds in which the hypervisor took nothing from the load threads' CPUs (of any, where they are not
    /// kept on some); `None` for a closed loop and where the host does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quiet: Option<Quiet>,
}

impl GeneratorCheck {
    /// With only the figures of the lateness in a measured phase.
    pub(crate) fn of_lateness(measured: &Measured) -> GeneratorCheck {
        let us = |metric, quantile| Some(measured.latency.get(&metric)?.quantile(quantile)? as f64 / 1e3);
        GeneratorCheck {
            late_p99_us: us(Metric::Lateness, 0.99),
            late_carried: [0.99, 0.9, 0.5].into_iter().find_map(|quantile| Some((quantile, us(Metric::Lateness, quantile)?))),
            late_own_p99_us: us(Metric::LatenessOwn, 0.99),
            late_max_us: measured.latency.get(&Metric::Lateness).and_then(Latency::max).map(|ns| ns as f64 / 1e3),
            ..GeneratorCheck::default()
        }
    }
}

/// Whether a load thread was busy nearly all the time. With spinning that is always so and means nothing.
pub(crate) fn is_bound(generator: &GeneratorCheck) -> bool {
    generator.spin_us == 0 && generator.busiest_thread.is_some_and(|share| share > BUSY_SHARE)
}

impl RunResult {
    /// An error if the run was stopped to spare a disk, so that no further run follows.
    pub(crate) fn unless_stopped(self) -> Result<RunResult, crate::error::BenchError> {
        match self.stopped {
            Some(why) => Err(crate::error::BenchError::target(self.target.name, why)),
            None => Ok(self),
        }
    }

    /// Each stream with its name, which is empty for the only one of a scenario without named streams.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (&str, &RunResult)> + Clone {
        self.streams.iter().map(|(name, own)| (name.as_str(), own)).chain(self.streams.is_empty().then_some(("", self)))
    }

    /// The stream of this name, or else the whole run.
    pub(crate) fn part(&self, name: Option<&str>) -> &RunResult {
        name.and_then(|name| self.streams.get(name)).unwrap_or(self)
    }

    /// The histogram of a metric in the measured phase, if there is one.
    pub fn latency(&self, metric: Metric) -> Option<&Latency> {
        self.measured.latency.get(&metric)
    }

    /// The measured phase, if the run has reached it.
    pub(crate) fn measured_phase(&self) -> Option<&Phase> {
        self.phases.iter().find(|phase| phase.name == "measured")
    }

    /// The windows that lie wholly in it.
    pub(crate) fn measured_windows(&self) -> impl Iterator<Item = &Window> {
        let phase = self.measured_phase();
        let is_inside = |window: &Window, phase: &Phase| window.from_s >= phase.from_s && window.from_s + window.seconds <= phase.to_s;
        self.timeline.iter().filter(move |window| phase.is_some_and(|phase| is_inside(window, phase)))
    }

    /// Acknowledged records per second in the measured phase.
    pub(crate) fn acked_per_s(&self) -> f64 {
        per_second(self.measured.counts.acked, self.measured.seconds)
    }

    /// Acknowledged bytes per second in the measured phase.
    pub(crate) fn acked_bytes_per_s(&self) -> f64 {
        per_second(self.measured.counts.acked_bytes, self.measured.seconds)
    }

    /// Records per second that consumers received in the measured phase.
    pub(crate) fn received_per_s(&self) -> f64 {
        per_second(self.measured.counts.received, self.measured.seconds)
    }

    /// Bytes per second that consumers received in the measured phase.
    pub(crate) fn received_bytes_per_s(&self) -> f64 {
        per_second(self.measured.counts.received_bytes, self.measured.seconds)
    }

    /// The counts of the measured phase with the neighbour's acknowledged records, since the server's cost covers both.
    pub(crate) fn counts_with_neighbour(&self) -> Counts {
        let in_all =
            |figure: &str, unit: f64| self.figures.get(figure).map_or(0, |rate| (rate * unit * self.measured.seconds).round() as u64);
        let mut counts = self.measured.counts;
        counts.acked += in_all(NEIGHBOUR_RECORDS_PER_S, 1.0);
        counts.acked_bytes += in_all(NEIGHBOUR_MB_PER_S, 1e6);
        counts
    }

    /// Whether records were sent as fast as the server took them, instead of on a schedule.
    pub(crate) fn is_closed_loop(&self) -> bool {
        self.settings.get("load.rate").is_some_and(|rate| rate == "max")
    }

    /// Whether records were sent on a schedule. A result without a load is neither this nor a closed loop.
    pub(crate) fn is_paced(&self) -> bool {
        self.settings.get("load.rate").is_some_and(|rate| rate != "max")
    }

    /// Errors of the measured phase.
    pub(crate) fn error_count(&self) -> u64 {
        self.measured.counts.errors
    }
}

fn per_second(count: u64, seconds: f64) -> f64 {
    if seconds > 0.0 { count as f64 / seconds } else { 0.0 }
}
