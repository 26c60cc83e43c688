//! `Scenario`: one workload, parsed from TOML, with all limits checked.
//!
//! `parse` reads files and overrides, and `reader` types their values. `settings`, `values`, `extent` and `neighbour` have the keys and
//! their limits, `committed` the built-in scenarios. `heading` says what a scenario runs, and `show` prints it.
//! A scenario has one or more of `stream`, whose tables `stream_keys` reads. `value_pool` has the values of a load whose records differ,
//! `batches` the records that are due together, and `rates` the rate over time.
//!
//! Other files become keys of a scenario (`import`): OpenMessaging Benchmark's `workload` and `driver`, which are `yaml`, and the
//! `client_settings` of a driver or of `-F`, with the `client_defaults` for what `-F` leaves out.

mod batches;
mod client_defaults;
mod client_settings;
mod committed;
mod driver;
mod extent;
mod heading;
mod import;
mod neighbour;
mod parse;
mod rates;
mod reader;
mod settings;
mod show;
mod stream;
mod stream_keys;
pub mod value_pool;
mod values;
mod workload;
mod yaml;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use coreline_wire::record::Compression;
use nix::sys::signal::Signal;
use strum::{EnumString, VariantNames};

pub use batches::Batches;
pub(crate) use client_defaults::NO_LINGER;
pub(crate) use client_settings::brokers_of_file;
pub use committed::{COMMITTED, names};
pub(crate) use driver::protection as driver_protection;
pub use import::{ClientFiles, Named};
pub(crate) use import::{has_protection, protection_settings};
pub use neighbour::Neighbour;
pub(crate) use parse::of_text;
pub use parse::{Overrides, load, load_with};
pub use settings::{KeyDoc, key_table, keys};
pub use show::show;
pub use stream::Stream;

use crate::guard::Guard;
use crate::scenario::value_pool::ValuePool;

/// Bytes at the front of every value that prove its delivery; see `payload`.
pub(crate) const VALUE_BYTES_MIN: u64 = 32;

/// A workload.
#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    /// Name of the built-in scenario, or of the file without `.toml`.
    pub name: String,
    /// One line about the measurement and its durability.
    pub title: String,
    /// Duration of the measured phase, seconds.
    pub duration_s: u32,
    /// Duration of the warm-up, seconds.
    pub warmup_s: u32,
    /// Longest warm-up until the run is steady, seconds; equal to `warmup_s` if that is not required.
    pub warmup_max_s: u32,
    /// Time for responses and consumers after the measured phase, seconds.
    pub drain_s: u32,
    /// Seconds per window of the time line in the result.
    pub window_s: u32,
    /// At least one.
    pub streams: Vec<Stream>,
    /// The factor that their rates have been multiplied by.
    pub scale: f64,
    /// Idle connections and unused partitions.
    pub background: Background,
    /// A load on another topic, whose latency is not measured.
    pub neighbour: Option<Neighbour>,
    /// Data written before the run.
    pub preload: Option<Preload>,
    /// The consumers pause until a backlog is built, and then read it.
    pub backlog: Option<Backlog>,
    /// Measures the preload, until all of it is on the disk.
    pub is_bulk: bool,
    /// A stock client makes the load.
    pub tool: Option<Tool>,
    /// The server goes down and comes back during the run.
    pub restart: Option<Restart>,
    /// Followers stop for moments during the run.
    pub pauses: Option<Pauses>,
    /// Measures starts of the server instead of load.
    pub start_up: Option<StartUp>,
    /// The generator's own settings.
    pub generator: Generator,
    /// Every key with its value, as text.
    pub settings: BTreeMap<String, String>,
    /// What the command line changed, also by a driver or `-F`.
    pub overrides: BTreeMap<String, String>,
    /// What the files have and the run does not use as written, each with its place and the reason.
    pub unused: Vec<String>,
    /// What a reader of the result must know about the settings that those files leave out.
    pub notes: Vec<String>,
    /// The `bootstrap.servers` of a driver or of `-F`, unless the command line names a target.
    pub brokers: Option<String>,
    /// The running servers whose disks a run must not fill.
    pub guard: Guard,
}

impl Scenario {
    /// Whether a run ends after a number of records instead of a time.
    pub fn is_counted(&self) -> bool {
        self.is_bulk || self.tool.is_some()
    }

    /// Whether these consumers follow the end of the log from the first record on.
    pub(crate) fn is_tail(&self, set: &Consumers) -> bool {
        set.start_at_s == 0 && !(set.from_start && (self.preload.is_some() || !self.stream().topic.existing.is_empty()))
    }
}

/// A backlog that is built and read in the measured phase.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Backlog {
    /// Bytes of keys and values that are written while the consumers pause.
    pub bytes: u64,
    /// The share of it that they must read before the phase ends.
    pub drain_share: f64,
    /// Longest measured phase, seconds.
    pub longest_s: u32,
}

/// The transactions of each producer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Transactions {
    /// Most records of each.
    pub records: u64,
    /// Milliseconds after its first record when it takes no more.
    pub longest_ms: u32,
    /// `transaction.timeout.ms`.
    pub timeout_ms: u32,
    /// Every so many one is aborted; 0: none.
    pub abort_every: u64,
}

/// How often each key is used.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum KeyDistribution {
    /// At random, all alike.
    Uniform,
    /// In turn.
    RoundRobin,
    /// At random; the key of rank `r` has the weight `1 / r^exponent`.
    Zipf {
        /// 0 is uniform.
        exponent: f64,
    },
}

/// The protocol of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, VariantNames)]
#[strum(serialize_all = "lowercase")]
pub enum GroupProtocol {
    /// JoinGroup and SyncGroup; a member assigns.
    Classic,
    /// KIP-848; the coordinator assigns.
    Consumer,
}

/// A stock client and its load.
#[derive(Clone, Debug, PartialEq)]
pub struct Tool {
    /// The client.
    pub program: Program,
    /// Records that the producer sends.
    pub records: u64,
    /// They are JSON instead of the producer's random letters.
    pub json: bool,
    /// They have one of so many keys, at random; 0 for no key.
    pub keys: u32,
    /// Its settings.
    pub config: BTreeMap<String, String>,
    /// Its longest run, seconds.
    pub timeout_s: u32,
    /// `--kafka-libs`.
    pub libs: Option<PathBuf>,
}

/// The stock clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// Kafka's perf test for producers.
    JavaProducer,
    /// Java's producer at a fixed rate, and a group of its consumers.
    JavaApplication,
    /// Kafka's perf test for consumers.
    JavaConsumer,
    /// kcat as a consumer.
    Kcat,
}

impl Program {
    /// The name of its command.
    pub fn name(self) -> &'static str {
        match self {
            Program::JavaProducer => "kafka-producer-perf-test",
            Program::JavaConsumer => "kafka-consumer-perf-test",
            Program::JavaApplication => "java-application",
            Program::Kcat => "kcat",
        }
    }

    /// Whether it writes its own records. The others read the preload.
    pub fn produces(self) -> bool {
        matches!(self, Program::JavaProducer | Program::JavaApplication)
    }
}

/// Topics of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct Topic {
    /// Number of topics.
    pub count: u32,
    /// Partitions of each; of the largest, if they differ.
    pub partitions: u32,
    /// Nobody has said how many partitions it has, so `run` and `slo` give each node some to lead.
    pub may_spread: bool,
    /// Names of topics that exist already and are used instead of new ones.
    pub existing: Vec<String>,
    /// Their partitions, once the server has told them.
    pub counts: Vec<u32>,
    /// Replicas; -1 is the server's default.
    pub replication: i16,
    /// Keep them after the run.
    pub keep: bool,
    /// Topic settings.
    pub config: BTreeMap<String, String>,
}

impl Topic {
    /// Partitions of all topics together.
    pub fn all_partitions(&self) -> u32 {
        self.count * self.partitions
    }
}

/// When records are due.
#[derive(Clone, Debug, PartialEq)]
pub struct Load {
    /// Records per second of all producers together; `None`: a closed loop.
    pub rate: Option<f64>,
    /// How the rate changes over time.
    pub shape: Shape,
}

/// How the rate changes over time; factors multiply the rate.
#[derive(Clone, Debug, PartialEq)]
pub enum Shape {
    /// Always the same.
    Constant,
    /// One factor after the other, each for some seconds; the last one stays.
    Step {
        /// Factors in order.
        factors: Vec<f64>,
        /// Seconds of each.
        each_s: f64,
    },
    /// `1 + amplitude * sin(2 pi t / period)`.
    Sine {
        /// 0 to 1.
        amplitude: f64,
        /// Seconds.
        period_s: f64,
    },
    /// `factor` for the first `burst_s` of every `period_s`, 1 otherwise.
    Burst {
        /// Factor during a burst.
        factor: f64,
        /// Seconds of a burst.
        burst_s: f64,
        /// Seconds from burst to burst.
        period_s: f64,
    },
    /// A recorded list of rates, records per second, one per interval; starts over at its end.
    Replay {
        /// The rates.
        rates: Arc<[f64]>,
        /// Seconds of each.
        each_s: f64,
        /// The second of the list at which the schedule begins; below 0 it counts from the end.
        from_s: f64,
    },
}

/// `acks` of a produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// Nothing; there is no response.
    None,
    /// The leader.
    Leader,
    /// All in-sync replicas.
    All,
}

impl Acks {
    /// As on the wire.
    pub fn code(self) -> i16 {
        match self {
            Acks::None => 0,
            Acks::Leader => 1,
            Acks::All => -1,
        }
    }
}

/// How records are assigned to partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, VariantNames)]
#[strum(serialize_all = "kebab-case")]
pub enum Partitioner {
    /// A batch of records to one partition, or those of a short time; then the next partition.
    Sticky,
    /// One record each, in turn.
    RoundRobin,
    /// By the hash of a random key, as Kafka's clients do.
    Keyed,
}

/// Content of the values after the delivery header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, VariantNames)]
#[strum(serialize_all = "lowercase")]
pub enum Filler {
    /// Random bytes: do not compress.
    Random,
    /// Words: compress about as well as JSON does.
    Text,
    /// Zeros: compress to nothing.
    Zeros,
}

/// The producers.
#[derive(Clone, Debug, PartialEq)]
pub struct Producers {
    /// Number of producers, each with its own connection per broker.
    pub count: u32,
    /// `acks`.
    pub acks: Acks,
    /// Each writes to one topic; `count` is then a multiple of the topics.
    pub per_topic: bool,
    /// Bytes of each value; the mean, if they differ.
    pub value_bytes: u32,
    /// The values, unless all are `filler` of one size.
    pub pool: Option<Arc<ValuePool>>,
    /// How often each key is used.
    pub key_distribution: KeyDistribution,
    /// Set if their records are due in batches, which take the place of `partitioner`.
    pub batches: Option<Arc<Batches>>,
    /// The bytes of a batch's records after compression as a share of those before, if the values are to be fitted to that.
    pub compressed_share: Option<f64>,
    /// Their transactions.
    pub transactions: Option<Transactions>,
    /// Bytes of each key; 0 for none.
    pub key_bytes: u32,
    /// Number of different keys.
    pub keys: u32,
    /// How records are assigned to partitions.
    pub partitioner: Partitioner,
    /// Most bytes of a batch before compression.
    pub batch_bytes: u32,
    /// Milliseconds a batch waits for more records.
    pub linger_ms: f64,
    /// Codec.
    pub compression: Compression,
    /// Content of the values.
    pub filler: Filler,
    /// Produce requests in flight per connection.
    pub in_flight: u32,
    /// Idempotent: retries create no duplicates.
    pub idempotent: bool,
    /// Whether a failed batch is sent again until `delivery_timeout_ms`.
    pub retries: bool,
    /// Milliseconds until an unanswered request closes its connection.
    pub request_timeout_ms: u32,
    /// Milliseconds until a batch is given up.
    pub delivery_timeout_ms: u32,
    /// Most bytes of records that wait in one producer; further records wait in the schedule, and response times grow.
    pub buffer_bytes: u64,
}

impl Producers {
    /// Bytes of the value of a record.
    #[inline]
    pub(crate) fn value_len(&self, strand: u32, sequence: u64) -> usize {
        self.pool.as_ref().map_or(self.value_bytes as usize, |pool| pool.len_of(strand, sequence))
    }
}

/// How partitions are assigned to consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, VariantNames)]
#[strum(serialize_all = "lowercase")]
pub enum Assignment {
    /// By the load tester.
    Manual,
    /// By a consumer group.
    Group,
    /// By a share group, whose members share partitions.
    Share,
}

/// One kind of consumers.
#[derive(Clone, Debug, PartialEq)]
pub struct Consumers {
    /// Name, from the table's.
    pub name: String,
    /// Number of independent sets; each reads everything.
    pub copies: u32,
    /// Connections (group members) that share one set's partitions.
    pub members: u32,
    /// Load threads that share the connections of one set.
    pub threads: u32,
    /// How they get their partitions.
    pub assignment: Assignment,
    /// The protocol of their groups.
    pub protocol: GroupProtocol,
    /// Each topic has a group of `members` of its own.
    pub per_topic: bool,
    /// Milliseconds between a group member's commits; 0: after each fetch with records.
    pub commit_ms: u32,
    /// `isolation.level=read_committed`.
    pub read_committed: bool,
    /// Read from the start of the log rather than from the end.
    pub from_start: bool,
    /// Seconds after the start of the measured phase when they begin; 0 is before the load starts.
    pub start_at_s: u32,
    /// `fetch.min.bytes`.
    pub min_bytes: u32,
    /// `fetch.max.wait.ms`.
    pub max_wait_ms: u32,
    /// `fetch.max.bytes`.
    pub max_bytes: u32,
    /// `max.partition.fetch.bytes`.
    pub partition_max_bytes: u32,
    /// Use fetch sessions.
    pub sessions: bool,
    /// Whether arrival times count as end-to-end latency.
    pub latency: bool,
    /// Milliseconds after which a group member leaves and the previous one returns; 0: never.
    pub churn_ms: u32,
    /// Group session timeout in milliseconds.
    pub session_timeout_ms: u32,
    /// Records that a member of a share group asks for.
    pub max_records: u32,
    /// Whether it never gets more, or else whole batches.
    pub record_limit: bool,
}

/// Idle connections and unused partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Background {
    /// Idle connections.
    pub connections: u32,
    /// Unused partitions.
    pub partitions: u32,
}

/// Data written before the run at full speed, with the producers' settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Preload {
    /// Bytes of keys and values.
    pub bytes: u64,
    /// Restart the server and drop the page cache afterwards. Failures are reported as notes.
    pub drop_caches: bool,
}

/// A restart of the server during the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restart {
    /// Seconds after the start of the measured phase.
    pub at_s: u32,
    /// SIGKILL rather than SIGTERM.
    pub kill: bool,
    /// SIGSTOP rather than either, and later SIGCONT.
    pub freeze: bool,
    /// The id of the only node that goes down.
    pub node: Option<i32>,
    /// Milliseconds until it is started again.
    pub down_ms: u32,
}

impl Restart {
    /// What the server gets.
    pub(crate) fn signal(self) -> Signal {
        match (self.freeze, self.kill) {
            (true, _) => Signal::SIGSTOP,
            (false, true) => Signal::SIGKILL,
            (false, false) => Signal::SIGTERM,
        }
    }
}

/// Pauses of the nodes that lead nothing, one at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pauses {
    /// How long each lasts.
    pub ms: u32,
    /// The time from the start of one to that of the next.
    pub every_ms: u32,
}

/// Starts of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartUp {
    /// How often.
    pub repeats: u32,
    /// SIGKILL before each start rather than SIGTERM.
    pub kill: bool,
}

/// The generator's own settings.
#[derive(Clone, Debug, PartialEq)]
pub struct Generator {
    /// Load threads.
    pub threads: u32,
    /// Microseconds of spinning before each deadline.
    pub spin_us: u64,
    /// CPUs of the load threads, in turn; empty: any.
    pub cpus: Vec<usize>,
    /// Priority of the load threads under SCHED_FIFO; 0 for none.
    pub realtime: u32,
    /// Highest p99 of the lateness for a valid run, microseconds.
    pub late_limit_us: f64,
    /// Smallest sent share of the schedule for a valid run.
    pub sent_share_min: f64,
    /// Seconds without any response after which the target counts as dead.
    pub dead_after_s: u32,
}
