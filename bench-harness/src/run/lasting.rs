//! Set-up and tear-down of what outlives a run: topics that exist already, the groups that read them, and transactional ids.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use coreline_wire::ApiKey;

use crate::admin::Admin;
use crate::client::topology::Topology;
use crate::error::BenchError;
use crate::interrupt::{self, Flag};
use crate::load::worker::{group_of_topic, transactional_id};
use crate::scenario::{Assignment, GroupProtocol, Scenario, Stream};
use crate::target::{Target, contact};

/// Time limit until a coordinator is ready for a transactional id.
const READY_WAIT: Duration = Duration::from_secs(120);
/// Time limit for each step of the tear-down, and the same after an interruption.
const TIDY_WAIT: Duration = Duration::from_secs(5);
const HURRIED_WAIT: Duration = Duration::from_millis(500);
/// Time between two attempts.
const PAUSE: Duration = Duration::from_millis(20);

/// The scenario with the partitions that its existing topics have.
pub(super) fn fit(scenario: &Scenario, target: &mut dyn Target, flag: &Flag) -> Result<Scenario, BenchError> {
    let name = target.bootstrap();
    let topics = &scenario.stream().topic.existing;
    let counts = contact::connect(target, flag)?.0.partition_counts(topics).map_err(|error| contact::failed(&name, flag, error))?;
    let missing: Vec<&str> = topics.iter().zip(&counts).filter(|(_, count)| count.is_none()).map(|(topic, _)| topic.as_str()).collect();
    if !missing.is_empty() {
        return Err(BenchError::target(name, format!("it has no topic {}, and topic.existing creates none", missing.join(", "))));
    }
    scenario.with_partitions(counts.into_iter().flatten().collect()).map_err(BenchError::Config)
}

/// Refuses a server that lacks an API which the stream needs.
pub(super) fn check_apis(stream: &Stream, admin: &Admin, name: &str) -> Result<(), BenchError> {
    let lacks = |api: ApiKey| admin.versions().of(api).is_none();
    if stream.producers.transactions.is_some() && (lacks(ApiKey::AddPartitionsToTxn) || lacks(ApiKey::EndTxn)) {
        return Err(BenchError::target(name, "it has no transactions"));
    }
    if stream.consumers.iter().any(|set| set.protocol == GroupProtocol::Consumer) && lacks(ApiKey::ConsumerGroupHeartbeat) {
        return Err(BenchError::target(name, "it does not have the new consumer protocol (KIP-848); Kafka has it from 4.0 on"));
    }
    Ok(())
}

/// Connections to the nodes of a cluster, at most one to each, opened when they are needed.
struct Nodes<'a> {
    topology: &'a Topology,
    open: BTreeMap<SocketAddr, Admin>,
    /// Ends every wait; without it each wait ends after `patience`.
    flag: Option<&'a Flag>,
    patience: Duration,
}

impl Nodes<'_> {
    fn at(&mut self, address: SocketAddr) -> io::Result<&mut Admin> {
        let entry = match self.open.entry(address) {
            Entry::Occupied(entry) => return Ok(entry.into_mut()),
            Entry::Vacant(entry) => entry,
        };
        let node = self.topology.nodes.iter().find(|node| node.address == address);
        let access = node.map_or_else(|| self.topology.tls.clone(), |node| self.topology.access(node));
        Ok(entry.insert(match self.flag {
            Some(flag) => Admin::connect(address, access.as_ref(), flag)?,
            None => Admin::connect_within(address, access.as_ref(), self.patience)?,
        }))
    }

    /// Repeats a step, which may ask any node first, until it succeeds or waiting cannot help.
    fn patiently<T>(&mut self, mut step: impl FnMut(&mut Self, SocketAddr) -> io::Result<T>) -> io::Result<T> {
        let begun = Instant::now();
        let never = AtomicBool::new(false);
        let mut attempts = 0;
        loop {
            let any = self.topology.nodes.get(attempts % self.topology.nodes.len().max(1)).ok_or(ErrorKind::NotConnected)?;
            match step(self, any.address) {
                Err(error) if begun.elapsed() < self.patience && !contact::is_final(&error) => {
                    // An error code leaves a connection usable.
                    if error.kind() != ErrorKind::Other {
                        self.open.clear();
                    }
                }
                done => return done,
            }
            attempts += 1;
            interrupt::pause(PAUSE, self.flag.map_or(&never, |flag| flag)).map_err(|_| interrupt::as_io())?;
        }
    }

    fn init_transactions(&mut self, id: &str, timeout_ms: u32) -> io::Result<Transactional> {
        self.patiently(|nodes, any| {
            let coordinator = nodes.at(any)?.transaction_coordinator(id)?;
            Ok(Transactional { id: nodes.at(coordinator)?.init_transactions(id, timeout_ms)?, coordinator })
        })
    }
}

/// A transactional producer that is ready to begin.
pub(super) struct Transactional {
    /// Producer id and epoch.
    pub(super) id: (i64, i16),
    pub(super) coordinator: SocketAddr,
}

/// Starts the transactional producers; none if the stream has no transactions.
pub(super) fn start_transactional(stream: &Stream, run_id: u32, topology: &Topology, flag: &Flag) -> io::Result<Vec<Transactional>> {
    let Some(config) = stream.producers.transactions else { return Ok(Vec::new()) };
    let mut nodes = Nodes { topology, open: BTreeMap::new(), flag: Some(flag), patience: READY_WAIT };
    (0..stream.producers.count).map(|producer| nodes.init_transactions(&transactional_id(run_id, producer), config.timeout_ms)).collect()
}

/// Removes what would disturb the other users of topics that stay: open transactions hold their readers up, and the run's groups would
/// show a growing lag. Returns notes about what is left.
pub(super) fn tidy(stream: &Stream, run_id: u32, topology: &Topology, flag: &Flag) -> Vec<String> {
    let patience = if interrupt::is_raised(flag) { HURRIED_WAIT } else { TIDY_WAIT };
    let mut nodes = Nodes { topology, open: BTreeMap::new(), flag: None, patience };
    let is_existing = !stream.topic.existing.is_empty();
    let mut notes = Vec::new();
    if let Some(config) = stream.producers.transactions.filter(|_| is_existing || stream.topic.keep) {
        let abort = |producer| nodes.init_transactions(&transactional_id(run_id, producer), config.timeout_ms).map(drop);
        if let Err(error) = (0..stream.producers.count).try_for_each(abort) {
            notes.push(format!("a transaction of this run may stay open for {} s: {error}", config.timeout_ms / 1_000));
        }
    }
    let mut groups = Vec::new();
    for set in stream.consumers.iter().filter(|set| is_existing && set.assignment != Assignment::Manual) {
        let topics: Vec<Option<u32>> = if set.per_topic { (0..stream.topic.count).map(Some).collect() } else { vec![None] };
        groups.extend((0..set.copies).flat_map(|copy| topics.iter().map(move |topic| group_of_topic(run_id, &set.name, copy, *topic))));
    }
    let delete = |group: &String| {
        nodes.patiently(|nodes, any| {
            let coordinator = nodes.at(any)?.coordinator(group)?;
            nodes.at(coordinator)?.delete_group(group)
        })
    };
    if let Err(error) = groups.iter().try_for_each(delete) {
        notes.push(format!("groups whose names begin with coreline-bench-{run_id:08x} are left; delete them: {error}"));
    }
    notes
}
