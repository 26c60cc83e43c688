//! Set-up and tear-down of a run: topics, offsets, producer ids, coordinators, dropped caches.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use coreline_wire::ErrorCode;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

use crate::admin::{Admin, members};
use crate::client::topology::Topology;
use crate::error::BenchError;
use crate::interrupt::{self, Flag, pause};
use crate::load::worker::group_name;
use crate::scenario::{Assignment, Scenario, Stream, Topic};
use crate::target::Target;
use crate::target::contact::{connect, failed, is_final};

/// Time limit until new topics have leaders, and until leaders and coordinators are ready.
const LEADER_WAIT: Duration = Duration::from_secs(300);
/// Time between two attempts.
const PAUSE: Duration = Duration::from_millis(20);

/// The brokers that are up, by whether this host reaches them.
#[derive(Debug, Default)]
pub(super) struct Reach {
    pub(super) reached: Vec<i32>,
    /// With the error.
    pub(super) others: BTreeMap<i32, String>,
}

impl Reach {
    /// Tries each broker of a cluster that this program has not started.
    pub(super) fn of(admin: &mut Admin, target: &dyn Target, flag: &Flag) -> Result<Reach, BenchError> {
        let mut reach = Reach::default();
        if target.nodes() > 0 {
            return Ok(reach);
        }
        let topology = admin.leaders(&[], 1, &Topology::default()).map_err(|error| failed(&target.bootstrap(), flag, error))?;
        for node in &topology.nodes {
            let error = match topology.unresolved.get(&node.id) {
                Some(why) => Some(why.clone()),
                None if topology.nodes.len() == 1 => None,
                None => Admin::connect(node.address, topology.access(node).as_ref(), flag)
                    .err()
                    .map(|error| format!("broker {} at {}: {error}", node.id, node.address)),
            };
            match error {
                Some(why) => _ = reach.others.insert(node.id, why),
                None => reach.reached.push(node.id),
            }
        }
        match reach.others.values().next().filter(|_| reach.reached.is_empty()) {
            Some(why) => Err(failed(&target.bootstrap(), flag, why)),
            None => Ok(reach),
        }
    }

    /// The replicas of a new topic whose leaders are all reached; none if the server may choose.
    fn place(&self, admin: &mut Admin, name: &str, topic: &Topic) -> std::io::Result<Vec<Vec<i32>>> {
        let nodes = Vec::from_iter(self.reached.iter().chain(self.others.keys()).copied());
        // The server explains why it cannot have so many.
        if self.others.is_empty() || topic.replication as isize > nodes.len() as isize {
            return Ok(Vec::new());
        }
        let replication = usize::try_from(topic.replication).or_else(|_| admin.default_replication(name))?;
        Ok(members::place(topic.partitions, replication, &self.reached, &nodes))
    }
}

/// Creates the topics of a stream and waits until every partition has a leader. Each name is added to `created` before its request, so
/// that the topic can always be deleted. `idle_partitions` get a topic of their own.
pub(super) fn create_topics(
    admin: &mut Admin,
    (stream, idle_partitions): (&Stream, u32),
    reach: &Reach,
    run_id: u32,
    created: &mut Vec<String>,
    name: &str,
    flag: &AtomicBool,
) -> Result<Topology, BenchError> {
    let fail = |e: std::io::Error| failed(name, flag, e);
    let t = &stream.topic;
    let new_count = if t.existing.is_empty() { t.count } else { 0 };
    let label = if stream.name.is_empty() { String::new() } else { format!("{}-", stream.name) };
    let new: Vec<String> = (0..new_count).map(|i| format!("coreline-bench-{run_id:08x}-{label}{i}")).collect();
    // Only these are ever deleted.
    created.extend(new.iter().filter(|_| !t.keep).cloned());
    let topics = [&new[..], &t.existing].concat();
    let placed = new.first().map_or(Ok(Vec::new()), |first| reach.place(admin, first, t)).map_err(fail)?;
    admin.create_topics(&new, t.partitions, t.replication, &t.config, &placed).map_err(|e| match e.kind() {
        std::io::ErrorKind::UnexpectedEof | std::io::ErrorKind::ConnectionReset => {
            failed(name, flag, format!("the server closed the connection at the first request. {}", admin.advice()))
        }
        _ if t.replication != 1 && e.to_string().ends_with(ErrorCode::InvalidReplicationFactor.name()) => {
            failed(name, flag, format!("{e}. For a single node add --set topic.replication=1 --set topic.config.min.insync.replicas=1"))
        }
        _ => fail(e),
    })?;
    if idle_partitions > 0 {
        let idle = format!("coreline-bench-{run_id:08x}-background");
        created.push(idle.clone());
        admin.create_topics(&[idle], idle_partitions, t.replication, &BTreeMap::new(), &[]).map_err(fail)?;
    }
    let topology = await_leaders(admin, &topics, t, name, flag)?;
    let led = topology.led();
    match reach.others.iter().find(|(node, _)| led.get(node).is_some_and(|led| *led > 0)) {
        Some((_, why)) => Err(failed(name, flag, format!("a leader of the topic cannot be reached: {why}"))),
        None => Ok(topology),
    }
}

/// Waits until every partition of these topics has a leader.
pub(super) fn await_leaders(
    admin: &mut Admin,
    topics: &[String],
    t: &Topic,
    name: &str,
    flag: &AtomicBool,
) -> Result<Topology, BenchError> {
    let begun = Instant::now();
    loop {
        let asked = Instant::now();
        match admin.topology(topics, t.partitions, &Topology { counts: t.counts.clone(), ..Topology::default() }) {
            Ok(Some(topology)) => return Ok(topology),
            // With thousands of partitions the request itself costs the server time.
            Ok(None) if begun.elapsed() < LEADER_WAIT => pause(PAUSE.max(asked.elapsed() * 3), flag)?,
            Ok(None) => return Err(BenchError::target(name, "not all partitions of the topics have leaders")),
            Err(e) => return Err(failed(name, flag, e)),
        }
    }
}

/// Offsets of all partitions (-2 first, -1 end) from their leaders.
pub(crate) fn offsets(topology: &Topology, which: i64, flag: &Flag) -> std::io::Result<Vec<i64>> {
    let mut out = vec![0; topology.count() as usize];
    for (i, node) in topology.nodes.iter().enumerate() {
        if topology.leaders.contains(&Some(i as u16)) {
            let named = |e: std::io::Error| std::io::Error::new(e.kind(), format!("broker {} at {}: {e}", node.id, node.address));
            let mut admin = Admin::connect(node.address, topology.access(node).as_ref(), flag).map_err(named)?;
            admin.offsets(topology, i as u16, which, &mut out)?;
        }
    }
    Ok(out)
}

/// [`offsets`] with retries, because a new leader may not be ready yet.
pub(super) fn offsets_patiently(topology: &Topology, which: i64, name: &str, flag: &Flag) -> Result<Vec<i64>, BenchError> {
    patiently(name, flag, || offsets(topology, which, flag))
}

/// Repeats a request until it succeeds, or waiting cannot help.
fn patiently<T>(name: &str, flag: &AtomicBool, mut request: impl FnMut() -> std::io::Result<T>) -> Result<T, BenchError> {
    let begun = Instant::now();
    loop {
        match request() {
            Ok(answer) => return Ok(answer),
            Err(e) if begun.elapsed() > LEADER_WAIT || is_final(&e) => return Err(failed(name, flag, e)),
            Err(_) => pause(PAUSE, flag)?,
        }
    }
}

/// The coordinator of each consumer group, by the consumers' index. Retries until there is one.
pub(super) fn coordinators(
    admin: &mut Admin,
    stream: &Stream,
    run_id: u32,
    name: &str,
    flag: &AtomicBool,
) -> Result<BTreeMap<usize, SocketAddr>, BenchError> {
    let mut found = BTreeMap::new();
    for (i, consumers) in stream.consumers.iter().enumerate().filter(|(_, c)| c.assignment != Assignment::Manual) {
        for copy in (0..consumers.copies).filter(|_| consumers.assignment == Assignment::Share) {
            admin
                .prepare_share_group(&group_name(run_id, &consumers.name, copy), consumers.record_limit)
                .map_err(|e| failed(name, flag, e))?;
        }
        found.insert(i, patiently(name, flag, || admin.coordinator(&group_name(run_id, &consumers.name, 0)))?);
    }
    Ok(found)
}

/// Restarts a server that this program has started, and drops its files from the page cache; returns a note if its caches stay warm.
pub(super) fn drop_caches(target: &mut dyn Target, flag: &Flag) -> Result<Option<String>, BenchError> {
    let Some(dir) = target.data_dir() else {
        return Ok(Some("the server was not restarted after the preload (this program did not start it): its caches are warm".to_owned()));
    };
    target.stop()?;
    // Writing back gigabytes takes time; an interrupted run does not wait for it.
    let dropped = interrupt::on_thread(flag, Duration::ZERO, move || uncache(&dir)).ok_or(BenchError::Interrupted)?;
    target.start()?;
    connect(target, flag)?;
    let why = dropped.map_or_else(|error| Some(error.to_string()), |files| (files == 0).then(|| "its directory has no files".to_owned()));
    Ok(why.map(|why| format!("the page cache was not dropped after the preload: {why}")))
}

/// Drops the files below a directory from the page cache, and counts them. What other programs of this host have cached stays.
fn uncache(dir: &Path) -> std::io::Result<u64> {
    let mut files = 0;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            files += uncache(&entry.path())?;
        } else if entry.file_type()?.is_file() {
            let file = File::open(entry.path())?;
            // Dirty pages would stay.
            file.sync_data()?;
            posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
            files += 1;
        }
    }
    Ok(files)
}

/// Raises the limit of open files of this process.
pub(super) fn raise_file_limit(wanted: u64) -> Result<(), BenchError> {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    let fail = |e: nix::Error| BenchError::host("limit of open files", e.into());
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).map_err(fail)?;
    if soft < wanted.min(hard) {
        setrlimit(Resource::RLIMIT_NOFILE, wanted.min(hard), hard).map_err(fail)?;
    }
    if hard < wanted {
        let why = format!("{wanted} open files are needed, the limit is {hard} (ulimit -Hn); raise it, or {}", smaller(wanted, hard));
        return Err(BenchError::host("limit of open files", std::io::Error::other(why)));
    }
    Ok(())
}

/// Refuses more clients than this host has ports for, before it creates their topics.
pub(super) fn check_ports(admin: &mut Admin, scenario: &Scenario, name: &str, flag: &AtomicBool) -> Result<(), BenchError> {
    let needed = scenario.producer_count() + scenario.consumer_count();
    let Some(ports) = local_ports().filter(|ports| needed > *ports) else { return Ok(()) };
    // A port serves one connection to each broker.
    let topology = admin.topology(&[], 1, &Topology::default()).map_err(|error| failed(name, flag, error))?;
    let possible = ports * topology.map_or(1, |topology| topology.nodes.len().max(1) as u64);
    if needed <= possible {
        return Ok(());
    }
    let why = format!("{needed} clients need a connection each, and it allows {possible} to these brokers; {}", smaller(needed, possible));
    Err(BenchError::host("net.ipv4.ip_local_port_range", std::io::Error::other(why)))
}

fn local_ports() -> Option<u64> {
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok()?;
    let mut ends = range.split_whitespace().map(str::parse::<u64>);
    let first = ends.next()?.ok()?;
    Some(ends.next()?.ok()?.checked_sub(first)? + 1)
}

/// Advice for a load of which one host can make only a part.
fn smaller(needed: u64, possible: u64) -> String {
    format!("share this load among {} or more hosts with --hosts, or --set fewer topics or clients", needed.div_ceil(possible.max(1)))
}
