//! State shared by the main thread and the load threads, and the context of a load thread's actors.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use coreline_wire::ApiKey;

use super::cells::Cells;
use super::compressible;
use super::keys::{self, Keys};
use super::template::Template;
use crate::client::poll::Poll;
use crate::client::topology::{PartitionNumber, Topology};
use crate::scenario::{Partitioner, Scenario, Stream};

/// A start that is not known yet.
pub const FAR: u64 = u64::MAX / 2;

/// State shared by the main thread and the load threads of one stream.
#[derive(Debug, Default)]
pub struct Shared {
    /// Start of the schedule, ns of the monotonic clock; [`FAR`] while it is not known.
    start_ns: AtomicU64,
    /// End of the schedule; `u64::MAX` while it is not known.
    pub end_ns: AtomicU64,
    /// Start of the measured phase; `u64::MAX` while it is not known.
    pub measured_ns: AtomicU64,
    /// The load threads must report and end.
    pub stop: AtomicBool,
    /// Time of the last response.
    pub answered_ns: AtomicU64,
    /// A load thread has noticed a wrong leader.
    pub stale: AtomicBool,
    /// Producers with pending records.
    pub producers_busy: AtomicUsize,
    /// Sets of readers that have not read to the end offsets.
    pub readers_busy: AtomicUsize,
    /// Load threads whose readers and idle connections are not all ready yet.
    pub unready: AtomicUsize,
    /// End offset of each partition after the last record was produced.
    pub end_offsets: OnceLock<Vec<i64>>,
    /// Time of the first produce response after the server went down; 0: none.
    pub first_ack_ns: AtomicU64,
    /// When the server went down; 0: it did not.
    pub down_ns: AtomicU64,
    /// Thread ids of the load threads.
    pub threads: Mutex<Vec<i32>>,
    /// The consumers must not fetch in the measured phase, because a backlog is being built.
    pub(crate) builds_backlog: AtomicBool,
    /// Records sent with acks=0.
    pub(crate) sent_unasked: AtomicU64,
    pub(crate) transactions: TransactionCounts,
    /// The first error after which records were given up, with the words of the server.
    pub(crate) refusal: OnceLock<String>,
    topology: Mutex<Arc<Topology>>,
    topology_version: AtomicU64,
}

/// The transactions of all producers.
#[derive(Debug, Default)]
pub(crate) struct TransactionCounts {
    pub(crate) committed: AtomicU64,
    /// Aborted on purpose.
    pub(crate) aborted: AtomicU64,
    /// Given up after an error.
    pub(crate) failed: AtomicU64,
    /// Nanoseconds of all commits, from the request to its success.
    pub(crate) commit_ns: AtomicU64,
}

impl Shared {
    /// Of a run that has not started.
    pub fn new(now: u64, topology: Topology) -> Shared {
        Shared {
            start_ns: AtomicU64::new(FAR),
            end_ns: AtomicU64::new(u64::MAX),
            measured_ns: AtomicU64::new(u64::MAX),
            answered_ns: AtomicU64::new(now),
            topology: Mutex::new(Arc::new(topology)),
            ..Shared::default()
        }
    }

    /// Start of the schedule; [`FAR`] while it is not known.
    pub(crate) fn start_ns(&self) -> u64 {
        self.start_ns.load(Ordering::Relaxed)
    }

    /// Sets the start.
    pub(crate) fn start_at(&self, ns: u64) {
        self.start_ns.store(ns, Ordering::Relaxed);
    }

    /// Whether the consumers pause at this time.
    pub(super) fn holds_consumers(&self, now: u64) -> bool {
        self.builds_backlog.load(Ordering::Relaxed) && now >= self.measured_ns.load(Ordering::Relaxed)
    }

    /// The current topology and its version.
    pub fn topology(&self) -> (Arc<Topology>, u64) {
        let guard = self.topology.lock().unwrap_or_else(PoisonError::into_inner);
        (Arc::clone(&guard), self.topology_version.load(Ordering::Acquire))
    }

    /// The version alone, cheap.
    pub(crate) fn topology_version(&self) -> u64 {
        self.topology_version.load(Ordering::Acquire)
    }

    /// Replaces the topology.
    pub(crate) fn set_topology(&self, topology: Topology) {
        let mut guard = self.topology.lock().unwrap_or_else(PoisonError::into_inner);
        *guard = Arc::new(topology);
        self.topology_version.fetch_add(1, Ordering::Release);
    }
}

/// Constant data of one stream of a run.
#[derive(Debug)]
pub struct Plan {
    /// The scenario.
    pub scenario: Scenario,
    /// The stream, with values that are fitted to its `compressed_share`.
    pub stream: Stream,
    /// Its place among the scenario's streams.
    pub(super) number: u32,
    /// What a reader of the result must know about its values.
    pub(crate) note: Option<String>,
    /// Id of this stream of this run, in payloads and in the names of groups and transactions.
    pub run_id: u32,
    /// Id of the preload's payloads, if there is one.
    pub preload_id: Option<u32>,
    /// Most records of each producer; `u64::MAX`: no limit.
    pub records_max: u64,
    /// The keys of the keyed partitioner.
    pub(super) keys: Keys,
    /// For the other partitioners: the keys of each partition, by partition within its topic.
    pub keys_of: Vec<Vec<u8>>,
    /// The coordinator of each transactional producer.
    pub(crate) transaction_coordinators: Vec<SocketAddr>,
    /// The sets of consumers that follow the end of the log.
    pub(super) tails: u64,
    /// The load of `watch`: it spares the CPU, gives up what has waited too long, takes on new nodes, and reports losses as it goes.
    pub(crate) is_endless: bool,
}

impl Plan {
    /// For the scenario's stream of this number. Assigns the keys to partitions.
    pub fn new(scenario: &Scenario, number: usize, run_id: u32, preload_id: Option<u32>, records_max: u64) -> Plan {
        let stream = &scenario.streams[number];
        let p = &stream.producers;
        let partitions = stream.topic.partitions;
        let mut plan = Plan {
            scenario: scenario.clone(),
            stream: stream.clone(),
            number: number as u32,
            note: None,
            run_id: stream_id(run_id, number),
            preload_id,
            records_max,
            keys: Keys::default(),
            transaction_coordinators: Vec::new(),
            tails: stream.consumers.iter().filter(|set| scenario.is_tail(set)).map(|set| u64::from(set.copies)).sum(),
            is_endless: false,
            keys_of: vec![Vec::new(); partitions as usize],
        };
        if p.key_bytes > 0 && (p.partitioner == Partitioner::Keyed || p.batches.is_some()) {
            plan.keys = Keys::new(p, if p.batches.is_some() { partitions } else { 1 });
        } else if p.key_bytes > 0 {
            (0..p.keys).for_each(|k| plan.keys_of[(k % partitions) as usize].extend_from_slice(&keys::key(k, p.key_bytes)));
        }
        if let Some(fitted) = compressible::fit(stream, &plan.keys) {
            (plan.stream.producers.pool, plan.note) = (Some(fitted.pool), fitted.note);
        }
        plan
    }

    /// Whether a node that is silent makes the load ask for new leaders. Otherwise that waits for a timeout, as with a stock client.
    pub(super) fn expects_failures(&self) -> bool {
        self.is_endless || self.scenario.restart.is_some_and(|restart| restart.node.is_some())
    }

    /// Its producers times the partitions of each.
    pub fn strands(&self) -> usize {
        // A backlog is written by one producer if the scenario has none.
        self.stream.producers.count.max(self.preload_id.is_some().into()) as usize * self.stream.partitions_per_producer() as usize
    }

    /// The first partition that a producer writes to.
    pub(super) fn first_partition(&self, producer: u32) -> PartitionNumber {
        let topic = &self.stream.topic;
        if self.stream.producers.per_topic { producer % topic.count * topic.partitions } else { 0 }
    }

    /// The partition of a strand.
    pub(crate) fn partition_of(&self, strand: u32) -> PartitionNumber {
        let each = self.stream.partitions_per_producer();
        self.first_partition(strand / each) + strand % each
    }

    /// The run id in the records of transactions that are aborted on purpose.
    pub(super) fn aborted_id(&self) -> u32 {
        self.run_id ^ 0x4000_0000
    }
}

/// The id of a run's stream. That of the first is the run's, and all are odd.
pub(crate) fn stream_id(run_id: u32, number: usize) -> u32 {
    run_id.wrapping_add(2 * number as u32)
}

/// The context of an event.
#[derive(Debug)]
pub struct Context<'a> {
    /// The time, just read.
    pub now: u64,
    /// The thread's poll.
    pub poll: &'a Poll,
    /// Where to record.
    pub cells: &'a mut Cells,
    /// The main thread.
    pub shared: &'a Shared,
    /// Who leads what.
    pub topology: &'a Topology,
    /// The run.
    pub plan: &'a Plan,
    /// The batch to fill.
    pub template: &'a mut Template,
    /// Buffer for requests.
    pub request: &'a mut Vec<u8>,
    /// Buffer for decompressed batches.
    pub plain: &'a mut Vec<u8>,
    /// Buffer for answers.
    pub answers: &'a mut Vec<(Option<PartitionNumber>, i16)>,
}

impl Context<'_> {
    /// The version of Produce. From version 12 on, a transactional producer would promise a new epoch for each transaction (KIP-890).
    pub(super) fn produce_version(&self) -> i16 {
        let version = self.topology.versions.of(ApiKey::Produce).unwrap_or(3);
        if self.plan.stream.producers.transactions.is_some() { version.min(11) } else { version }
    }
}
