//! Asks every node of a cluster for the samples of a run's own requests when the measured phase begins, and again after the load.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use coreline_health::latency::samples::Question;
use coreline_health::latency::{Missing, NodeSamples, Scope, Window};

use crate::admin::Admin;
use crate::admin::samples::{Described, NOW};
use crate::client::topology::{Node, Topology};
use crate::interrupt::{self, Flag};
use crate::stages::measured;
use crate::stages::sampled::{NodeHere, Sampled, Unsampled};

/// Longest wait for a connection or an answer. A node that takes longer is left out, and the report says so.
const PATIENCE: Duration = Duration::from_secs(5);
/// Nodes that are asked at the same time, each by a thread.
const AT_ONCE: usize = 16;

/// Whom to ask, and about which requests.
#[derive(Clone, Debug)]
pub(crate) struct Subject {
    pub(crate) topology: Arc<Topology>,
    pub(crate) scope: Scope,
}

/// The first question, which is asked beside the run so that a slow node does not hold it up.
pub(crate) struct Asking {
    first: io::Result<JoinHandle<Vec<io::Result<Begun>>>>,
    began: Instant,
    subject: Subject,
}

struct Begun {
    samples: NodeSamples,
    /// When it answered.
    at: Instant,
    round_trip: Option<Duration>,
}

/// A node's second answer.
struct Ended {
    described: Described,
    round_trip: Option<Duration>,
    data_dir: Option<PathBuf>,
    unused_dirs: Vec<String>,
    in_sync: BTreeSet<i32>,
}

impl Asking {
    /// From this question on the nodes count the subject's requests apart.
    pub(crate) fn begin(subject: Subject) -> Asking {
        let own = subject.clone();
        let first = std::thread::Builder::new().spawn(move || each(&own.topology.nodes, |node| own.ask_first(node)));
        Asking { first, began: Instant::now(), subject }
    }

    /// Asks again. The load has ended by now, so the late answers to measured records count too. The topics must still exist.
    pub(crate) fn end(self, flag: &Flag) -> Result<Sampled, Unsampled> {
        let ended = interrupt::on_thread(flag, Duration::ZERO, move || self.ask_again());
        ended.unwrap_or_else(|| Err(Unsampled::Failed("interrupted".to_owned())))
    }

    fn ask_again(self) -> Result<Sampled, Unsampled> {
        let Asking { first, began, subject } = self;
        let first = first.map_err(|error| Unsampled::Failed(error.to_string()))?;
        let first = first.join().map_err(|_| Unsampled::Failed("the thread that asks the nodes has failed".to_owned()))?;
        let is_not_kept = |answer: &io::Result<Begun>| answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unsupported);
        if first.iter().any(is_not_kept) && first.iter().all(Result::is_err) {
            return Err(Unsampled::NotKept);
        }
        let mut nodes: Vec<(&Node, Option<Begun>)> = subject.topology.nodes.iter().zip(first.into_iter().map(Result::ok)).collect();
        nodes.sort_by_key(|(node, _)| node.id);
        let answers = each(&nodes, |(node, begun)| {
            subject.ask_last(node, || match begun {
                Some(begun) => measured::window(&begun.samples, begun.at.elapsed()),
                None => Window { last_ms: began.elapsed().as_millis() as i64, until_ms: None },
            })
        });
        let (mut sampled, mut brokers) = (Sampled::default(), None);
        for ((&Node { id: node, .. }, begun), answer) in nodes.into_iter().zip(answers) {
            match answer {
                Ok(Ended { described: Described { mut samples, brokers: listed }, round_trip, data_dir, unused_dirs, in_sync }) => {
                    sampled.in_sync.insert(node, in_sync);
                    sampled.inexact.extend(measured::leave_out(&mut samples, begun.as_ref().map(|begun| &begun.samples)).err());
                    sampled.samples.nodes.push(samples);
                    sampled.here.extend(data_dir.map(|data_dir| NodeHere { node, data_dir }));
                    sampled.unused_dirs.extend(unused_dirs.into_iter().map(|dir| (node, dir)));
                    let both = round_trip.zip(begun.and_then(|begun| begun.round_trip));
                    sampled.round_trips.extend(both.map(|(after, before)| (node, after.min(before))));
                    brokers = Some(listed);
                }
                Err(error) => sampled.samples.missing.push(Missing { node, why: error.to_string() }),
            }
        }
        let Some(brokers) = brokers else {
            let first = sampled.samples.missing.first();
            return Err(first.map_or(Unsampled::NotKept, |Missing { node, why }| Unsampled::Failed(format!("node {node}: {why}"))));
        };
        // A node that has left the cluster is not missing.
        sampled.samples.missing.retain(|missing| brokers.contains(&missing.node));
        let absent = brokers.into_iter().filter(|id| subject.topology.nodes.iter().all(|node| node.id != *id));
        sampled.samples.missing.extend(absent.map(|node| Missing { node, why: "it was not up when the load began".to_owned() }));
        Ok(sampled)
    }
}

impl Subject {
    fn connect(&self, node: &Node) -> io::Result<Admin> {
        Admin::connect_within(node.address, self.topology.access(node).as_ref(), PATIENCE)
    }

    fn ask_first(&self, node: &Node) -> io::Result<Begun> {
        let mut admin = self.connect(node)?;
        let samples = self.ask(&mut admin, node, NOW)?.samples;
        Ok(Begun { samples, at: Instant::now(), round_trip: admin.round_trip().ok() })
    }

    fn ask_last(&self, node: &Node, window: impl Fn() -> Window) -> io::Result<Ended> {
        let mut admin = self.connect(node)?;
        let described = self.ask(&mut admin, node, Question { window: window(), with_host_check: true })?;
        if described.samples.scoped.as_ref().is_some_and(|scoped| scoped.is_new) {
            return Err(io::Error::other("it has restarted, or has counted too many other topics and clients apart meanwhile"));
        }
        let (round_trip, dirs) = (admin.round_trip().ok(), admin.log_dirs().unwrap_or_default());
        let unused_dirs = match &self.topology.topics[..] {
            [topic] if dirs.len() > 1 => admin.log_dirs_without(topic, self.topology.partitions_of(0)).unwrap_or_default(),
            _ => Vec::new(),
        };
        let unused_dirs = if unused_dirs.len() < dirs.len() { unused_dirs } else { Vec::new() };
        let partitions = match &self.topology.topics[..] {
            [topic] if self.topology.nodes.len() > 1 => admin.layout(topic).unwrap_or_default().partitions,
            _ => Vec::new(),
        };
        let in_sync = partitions.into_iter().filter(|it| it.leader == node.id).flat_map(|it| it.in_sync).collect();
        Ok(Ended { described, round_trip, data_dir: data_dir_here(dirs, node.address), unused_dirs, in_sync })
    }

    fn ask(&self, admin: &mut Admin, node: &Node, question: Question) -> io::Result<Described> {
        let answer = match admin.latency_samples(question, &self.scope) {
            // A client's requests to several topics need Describe on all topics.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => admin.latency_samples(question, &Scope::default()),
            answer => answer,
        };
        let described = answer?.ok_or_else(|| io::Error::new(ErrorKind::Unsupported, "its release keeps no samples of latency"))?;
        if described.samples.node != node.id {
            return Err(io::Error::other(format!("node {} answers at its address", described.samples.node)));
        }
        Ok(described)
    }
}

/// The address alone proves nothing: a tunnel or a container's published port is local too.
fn data_dir_here(dirs: Vec<PathBuf>, address: SocketAddr) -> Option<PathBuf> {
    // Only an address of this host can be bound.
    UdpSocket::bind((address.ip(), 0)).ok()?;
    dirs.into_iter().next().filter(|dir| dir.is_absolute() && dir.is_dir())
}

/// The answers in the order of the nodes.
fn each<N: Sync, T: Send>(nodes: &[N], ask: impl Fn(&N) -> io::Result<T> + Sync) -> Vec<io::Result<T>> {
    let mut answers = Vec::new();
    for some in nodes.chunks(AT_ONCE) {
        std::thread::scope(|scope| {
            let threads: Vec<_> = some.iter().map(|node| std::thread::Builder::new().spawn_scoped(scope, || ask(node))).collect();
            for thread in threads {
                answers.push(thread.and_then(|thread| thread.join().unwrap_or_else(|_| Err(io::Error::other("its thread has failed")))));
            }
        });
    }
    answers
}
