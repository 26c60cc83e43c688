//! `Keeper`: the thread of `watch` that follows the cluster's nodes and leaders, creates its topic, and gives every node a partition of it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use coreline_text::visible::harmless;
use coreline_wire::TopicId;

use super::{Settings, log};
use crate::client::admin::{Admin, resolve};
use crate::client::promise::Layout;
use crate::client::topology::Topology;
use crate::error::BenchError;
use crate::interrupt::{self, Flag};

/// The load thread has room for so many partitions, and for so many nodes that have ever been there. With more nodes it begins anew.
const PARTITIONS_MAX: u32 = 1_024;
const NODES_MAX: usize = 512;
/// The topic does not grow beyond so many partitions for each node.
const PER_NODE_MAX: usize = 3;
/// Time between two questions, and the same while the load thread doubts its leaders or the cluster does not answer.
const EVERY: Duration = Duration::from_secs(3);
const HURRIED: Duration = Duration::from_millis(500);
/// After so many hurried questions in a row another node is asked, because this one may be cut off from the rest.
const HURRIED_MAX: u32 = 6;
/// A node that leads nothing for so long gets a partition. This is also the time between two attempts.
const IDLE: Duration = Duration::from_secs(10);

/// The cluster after a change.
pub(super) struct Seen {
    /// Every partition has a leader: its last one, while the cluster names none.
    pub(super) topology: Topology,
    /// The nodes that the cluster lists as up.
    pub(super) listed: Vec<i32>,
    /// Those, and the nodes that are down and still have a replica of the topic.
    pub(super) members: BTreeSet<i32>,
    /// For a topic that is new to this process: the offsets at which its reader begins.
    pub(super) starts: Option<Vec<i64>>,
}

pub(super) struct Keeper {
    settings: Arc<Settings>,
    is_stale: Flag,
    flag: Flag,
    admin: Option<Admin>,
    /// Counts the nodes that were tried.
    turn: usize,
    topic: Option<TopicId>,
    topology: Topology,
    nodes: (Vec<i32>, BTreeSet<i32>),
    /// For each node that leads nothing: since when, and why the last attempt to change that failed.
    idle: BTreeMap<i32, (Instant, Option<String>)>,
}

/// How a node gets a partition to lead.
#[derive(Debug, PartialEq, Eq)]
enum Remedy {
    Elect(i32),
    Add,
    Wait,
}

/// Pure.
fn remedy(layout: &Layout, node: i32) -> Remedy {
    let mut preferred = (0..).zip(&layout.partitions).filter(|(_, partition)| partition.all.first() == Some(&node)).peekable();
    let has_room = layout.partitions.len() < (PER_NODE_MAX * layout.brokers.len()).min(PARTITIONS_MAX as usize);
    match preferred.peek() {
        None if has_room => Remedy::Add,
        _ => preferred.find(|(_, partition)| partition.in_sync.contains(&node)).map_or(Remedy::Wait, |(index, _)| Remedy::Elect(index)),
    }
}

impl Keeper {
    pub(super) fn new(settings: &Arc<Settings>, is_stale: &Flag, flag: &Flag) -> Keeper {
        let (settings, is_stale, flag) = (Arc::clone(settings), Arc::clone(is_stale), Arc::clone(flag));
        let (topology, nodes, idle) = Default::default();
        Keeper { settings, is_stale, flag, admin: None, turn: 0, topic: None, topology, nodes, idle }
    }

    /// Runs until the flag is raised.
    pub(super) fn run(mut self, out: &SyncSender<Result<Seen, BenchError>>) {
        let (mut failures, mut hurried, mut looked) = (0, 0, None::<Instant>);
        while !interrupt::is_raised(&self.flag) {
            let is_hurried = self.is_stale.swap(false, Ordering::Relaxed) || failures > 0 || self.topic.is_none();
            if is_hurried || looked.is_none_or(|at| at.elapsed() >= EVERY) {
                hurried = if is_hurried { (hurried + 1) % HURRIED_MAX } else { 1 };
                self.admin.take_if(|_| hurried == 0);
                let news = self.look();
                failures = self.note(failures, news.as_ref().err());
                let told = match news {
                    Ok(seen) => seen.map(Ok),
                    // A wrong password or a missing right at the start is the user's to mend. Later it may pass.
                    Err(error) if self.topic.is_none() && matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidData) => {
                        Some(Err(BenchError::target(self.settings.seeds.join(","), error.to_string())))
                    }
                    Err(_) => None,
                };
                if told.is_some_and(|told| out.send(told).is_err()) {
                    return;
                }
                looked = Some(Instant::now());
            }
            #[allow(clippy::disallowed_methods, reason = "not a shard, and nobody waits for this thread to end")]
            std::thread::sleep(HURRIED);
        }
    }

    /// Returns the failures in a row. An outage is logged once every node has been tried, and so is its end.
    fn note(&mut self, before: usize, error: Option<&io::Error>) -> usize {
        let all = self.topology.nodes.len() + self.settings.seeds.len();
        match error {
            Some(error) if before + 1 == all => {
                log(&format!("cannot follow the cluster, and keeps trying: {}", harmless(&error.to_string())))
            }
            None if before >= all => log("the cluster answers again"),
            _ => {}
        }
        error.map_or(0, |_| before + 1)
    }

    /// To the next of the known nodes and the seeds, whose names may stand for other addresses by now.
    fn connect(&mut self) -> io::Result<Admin> {
        let (nodes, seeds) = (&self.topology.nodes, &self.settings.seeds);
        let place = self.turn % (nodes.len() + seeds.len());
        self.turn += 1;
        if let Some(node) = nodes.get(place) {
            let connected = Admin::connect_briefly(node.address, self.topology.access(node).as_ref(), &self.flag);
            return connected.map_err(|error| io::Error::new(error.kind(), format!("node {}: {error}", node.id)));
        }
        let seed = &seeds[place - nodes.len()];
        let access = self.settings.access.as_ref().map(|access| access.to(seed.rsplit_once(':').map_or(seed, |(host, _)| host)));
        let connected = resolve(seed, &self.flag).and_then(|address| Admin::connect_briefly(address, access.as_ref(), &self.flag));
        connected.map_err(|error| io::Error::new(error.kind(), format!("{seed}: {error}")))
    }

    /// `None` if nothing has changed.
    fn look(&mut self) -> io::Result<Option<Seen>> {
        let mut admin = self.admin.take().map_or_else(|| self.connect(), Ok)?;
        let (settings, topics) = (Arc::clone(&self.settings), [self.settings.topic.clone()]);
        let layout = admin.layout(&settings.topic)?;
        if layout.id.is_none() {
            let (partitions, topic) = (layout.brokers.len().clamp(1, PARTITIONS_MAX as usize) as u32, &settings.scenario.topic);
            admin.create_topics(&topics, partitions, topic.replication, &topic.config)?;
            log(&format!("created the topic {}", settings.topic));
            self.admin = Some(admin);
            return Ok(None);
        }
        let is_new = layout.id != self.topic || self.topology.nodes.len() > NODES_MAX;
        let counts = vec![(layout.partitions.len() as u32).min(PARTITIONS_MAX)];
        let known = if is_new { Topology { counts, ..Topology::default() } } else { self.widened(counts[0]) };
        let mut next = admin.leaders(&topics, PARTITIONS_MAX, &known)?;
        if next.nodes.is_empty() || is_new && next.leaders.iter().all(Option::is_none) {
            return Err(io::Error::other(format!("no partition of {} has a leader", settings.topic)));
        }
        let starts = is_new.then(|| self.ends(&next));
        for partition in 0..next.counts[0] {
            next.leaders[partition as usize] = next.leader(partition).or(known.leader(partition)).or(Some(0));
        }
        let mut listed = layout.brokers.clone();
        listed.sort_unstable();
        let members = layout.partitions.iter().flat_map(|partition| &partition.all).chain(&listed).copied().collect();
        let nodes = (listed, members);
        let is_same = !is_new && next.leaders == self.topology.leaders && next.nodes == self.topology.nodes && nodes == self.nodes;
        next.changes = self.topology.changes + u64::from(!is_same);
        (self.topic, self.topology, self.nodes) = (layout.id, next, nodes);
        self.employ(&mut admin, &layout);
        self.admin = Some(admin);
        let (listed, members) = self.nodes.clone();
        Ok((!is_same).then(|| Seen { topology: self.topology.clone(), listed, members, starts }))
    }

    /// A node that lags may not know the newest partitions.
    fn widened(&self, count: u32) -> Topology {
        Topology { counts: vec![count.max(self.topology.partitions_of(0))], ..self.topology.clone() }
    }

    /// The end offsets. Where a leader does not tell, the reader begins at the start and skips the records of earlier processes.
    fn ends(&self, topology: &Topology) -> Vec<i64> {
        let mut ends = vec![0; PARTITIONS_MAX as usize];
        for (index, node) in (0..).zip(&topology.nodes).filter(|(index, _)| topology.leaders.contains(&Some(*index))) {
            let admin = Admin::connect_briefly(node.address, topology.access(node).as_ref(), &self.flag);
            let _ = admin.and_then(|mut admin| admin.offsets(topology, index, -1, &mut ends));
        }
        ends
    }

    /// Gives one of the nodes that have led nothing for a while a partition.
    fn employ(&mut self, admin: &mut Admin, layout: &Layout) {
        let idle: Vec<i32> = layout.idle().collect();
        self.idle.retain(|node, _| idle.contains(node));
        idle.into_iter().for_each(|node| _ = self.idle.entry(node).or_insert((Instant::now(), None)));
        let Some((&node, (since, why))) = self.idle.iter_mut().find(|(_, (since, _))| since.elapsed() >= IDLE) else { return };
        let topic = &self.settings.topic;
        let done = match remedy(layout, node) {
            Remedy::Elect(partition) => admin.elect_preferred(topic, partition),
            Remedy::Add => {
                admin.add_partition(topic, layout, node).inspect(|()| log(&format!("added a partition for node {node} to lead")))
            }
            Remedy::Wait => Err(io::Error::other("it is not in sync, or the topic has too many partitions already")),
        };
        let error = done.err().map(|error| harmless(&error.to_string()));
        if let Some(error) = error.as_ref().filter(|_| error != *why) {
            log(&format!("node {node} leads no partition of {topic}, so it gets no records: {error}"));
        }
        (*since, *why) = (Instant::now(), error);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::promise::Replicas;

    #[test]
    fn a_node_that_is_back_leads_its_own_partition_again_and_a_new_one_gets_another_up_to_a_limit() {
        let partition = |all: [i32; 2], in_sync: &[i32]| Replicas { leader: 1, all: all.to_vec(), in_sync: in_sync.to_vec() };
        let partitions = vec![partition([1, 2], &[1, 2]), partition([2, 1], &[1, 2]), partition([3, 1], &[1])];
        let mut layout = Layout { brokers: vec![1, 2, 3, 4], id: None, partitions };
        assert_eq!([2, 3, 4].map(|node| remedy(&layout, node)), [Remedy::Elect(1), Remedy::Wait, Remedy::Add]);
        layout.partitions.resize(12, partition([1, 2], &[1, 2]));
        assert_eq!(remedy(&layout, 4), Remedy::Wait);
    }
}
