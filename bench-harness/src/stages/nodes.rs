//! Asks every node of a cluster for its samples of latency when the measured phase begins, and again after the run.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use coreline_status::latency::samples::Question;
use coreline_status::latency::{Missing, NodeSamples, Samples, Window};

use super::measured;
use crate::client::admin::{Admin, resolve};
use crate::client::samples::{Advertised, Described};
use crate::client::stream::Tls;
use crate::interrupt::{self, Flag};

/// Longest wait for a connection or an answer. A node that takes longer is left out, and the report says so.
const PATIENCE: Duration = Duration::from_secs(5);
/// Nodes that are asked at the same time, each by a thread.
const AT_ONCE: usize = 16;
/// The interval that is still open.
const NOW: Question = Question { window: Window { last_ms: 1, until_ms: None }, with_host_check: false };

/// What the nodes of a cluster say about the measured phase.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sampled {
    pub(crate) samples: Samples,
    /// The nodes that run on this host.
    pub(crate) here: Vec<NodeHere>,
    /// Sentences on the nodes whose samples cover other seconds than the measured ones.
    pub(crate) inexact: Vec<String>,
}

/// A node whose address and data directory are both on this host.
#[derive(Clone, Debug)]
pub(crate) struct NodeHere {
    pub(crate) node: i32,
    pub(crate) data_dir: PathBuf,
}

/// Why a run has no samples.
#[derive(Clone, Debug)]
pub(crate) enum Unsampled {
    /// The server is not Coreline, or an early release of it.
    NotKept,
    /// It has refused or not answered.
    Failed(String),
}

/// The first question, which is asked beside the run so that a slow node does not hold it up.
pub(crate) struct Asking {
    first: io::Result<JoinHandle<Result<Vec<Begun>, Unsampled>>>,
    began: Instant,
    access: Option<Tls>,
}

struct Begun {
    broker: Advertised,
    samples: Option<NodeSamples>,
    /// When it answered.
    at: Instant,
}

impl Asking {
    pub(crate) fn begin(bootstrap: String, access: Option<Tls>) -> Asking {
        let own = access.clone();
        let first = std::thread::Builder::new().spawn(move || ask_first(&bootstrap, own.as_ref()));
        Asking { first, began: Instant::now(), access }
    }

    /// Asks again. The load has ended by now, so the late answers to measured records count too.
    pub(crate) fn end(self, flag: &Flag) -> Result<Sampled, Unsampled> {
        let ended = interrupt::on_thread(flag, Duration::ZERO, move || self.ask_again());
        ended.unwrap_or_else(|| Err(Unsampled::Failed("interrupted".to_owned())))
    }

    fn ask_again(self) -> Result<Sampled, Unsampled> {
        let first = self.first.map_err(|error| Unsampled::Failed(error.to_string()))?;
        let nodes = first.join().map_err(|_| Unsampled::Failed("the thread that asks the nodes has failed".to_owned()))??;
        let answers = each(&nodes, |begun| {
            let window = match &begun.samples {
                Some(before) => measured::window(before, begun.at.elapsed()),
                None => Window { last_ms: self.began.elapsed().as_millis() as i64, until_ms: None },
            };
            let (mut admin, address) = connect(&begun.broker, self.access.as_ref())?;
            let samples = ask(&mut admin, &begun.broker, Question { window, with_host_check: true })?;
            Ok((samples, data_dir_here(&mut admin, address)))
        });
        let mut sampled = Sampled::default();
        for (begun, answer) in nodes.iter().zip(answers) {
            let node = begun.broker.id;
            match answer {
                Ok((mut samples, data_dir)) => {
                    sampled.inexact.extend(measured::leave_out(&mut samples, begun.samples.as_ref()).err());
                    sampled.samples.nodes.push(samples);
                    sampled.here.extend(data_dir.map(|data_dir| NodeHere { node, data_dir }));
                }
                Err(error) => sampled.samples.missing.push(Missing { node, why: error.to_string() }),
            }
        }
        match sampled.samples.missing.first().filter(|_| sampled.samples.nodes.is_empty()) {
            Some(Missing { node, why }) => Err(Unsampled::Failed(format!("node {node}: {why}"))),
            None => Ok(sampled),
        }
    }
}

fn ask_first(bootstrap: &str, access: Option<&Tls>) -> Result<Vec<Begun>, Unsampled> {
    let described = resolve(bootstrap, &Flag::default())
        .and_then(|address| Admin::connect_within(address, access, PATIENCE))
        .and_then(|mut admin| admin.latency_samples(NOW));
    let Described { mut brokers, .. } = described.map_err(|error| Unsampled::Failed(error.to_string()))?.ok_or(Unsampled::NotKept)?;
    brokers.sort_by_key(|broker| broker.id);
    let answers = each(&brokers, |broker| Ok((ask(&mut connect(broker, access)?.0, broker, NOW)?, Instant::now())));
    let begun = |(broker, answer): (Advertised, io::Result<(NodeSamples, Instant)>)| match answer {
        Ok((samples, at)) => Begun { broker, samples: Some(samples), at },
        Err(_) => Begun { broker, samples: None, at: Instant::now() },
    };
    Ok(brokers.into_iter().zip(answers).map(begun).collect())
}

fn connect(broker: &Advertised, access: Option<&Tls>) -> io::Result<(Admin, SocketAddr)> {
    let address = resolve(&format!("{}:{}", broker.host, broker.port), &Flag::default())?;
    let access = access.map(|access| access.to(&broker.host));
    Ok((Admin::connect_within(address, access.as_ref(), PATIENCE)?, address))
}

fn ask(admin: &mut Admin, broker: &Advertised, question: Question) -> io::Result<NodeSamples> {
    let samples = admin.latency_samples(question)?.ok_or_else(|| io::Error::other("its release keeps no samples of latency"))?.samples;
    if samples.node != broker.id {
        return Err(io::Error::other(format!("node {} answers at its address", samples.node)));
    }
    Ok(samples)
}

/// The address alone proves nothing: a tunnel or a container's published port is local too.
fn data_dir_here(admin: &mut Admin, address: SocketAddr) -> Option<PathBuf> {
    // Only an address of this host can be bound.
    UdpSocket::bind((address.ip(), 0)).ok()?;
    admin.log_dirs().ok()?.into_iter().next().filter(|dir| dir.is_absolute() && dir.is_dir())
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
