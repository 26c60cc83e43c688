//! `Keeper`: the thread of `watch` that follows the cluster's nodes and leaders, creates its topic, and carries out [`Placement`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use coreline_health::health::Spared;
use coreline_text::figures::list;
use coreline_text::visible::harmless;
use coreline_wire::TopicId;

use super::evidence::{Cause, Trouble};
use super::placement::{PARTITIONS_MAX, Placement, REPLICAS, Remedy, Spare};
use super::{Settings, log};
use crate::admin::promise::{Layout, Replicas};
use crate::admin::{Admin, members};
use crate::client::names;
use crate::client::obstacle::{self, Obstacle};
use crate::client::topology::Topology;
use crate::clock::now_ns;
use crate::error::BenchError;
use crate::interrupt::{self, Flag};

/// The load thread has room for so many nodes that have ever been there. With more it begins anew.
const NODES_MAX: usize = 512;
/// Time between two questions, and the same while the load thread doubts its leaders or the cluster does not answer.
const EVERY: Duration = Duration::from_secs(3);
const HURRIED: Duration = Duration::from_millis(500);
/// After so many hurried questions in a row another node is asked, because this one may be cut off from the rest.
const HURRIED_MAX: u32 = 6;

pub(super) enum News {
    Seen(Box<Seen>),
    /// No node and no seed has told it anything.
    Blind(Trouble),
    /// A wrong password or a missing right at the start is the user's to mend. Later it may pass.
    Refused(BenchError),
}

/// The cluster at one look.
pub(super) struct Seen {
    /// Every partition has a leader: its last one, while the cluster names none.
    pub(super) topology: Topology,
    pub(super) partitions: Vec<Replicas>,
    /// The nodes that the cluster lists as up.
    pub(super) listed: Vec<i32>,
    /// Those, and the nodes that are down.
    pub(super) members: BTreeSet<i32>,
    pub(super) spared: BTreeMap<i32, Spare>,
    /// For a topic that is new to this process: the offsets at which its reader begins.
    pub(super) starts: Option<Vec<i64>>,
    /// What is known about the end of the topic before it.
    pub(super) gone: Option<Gone>,
}

pub(super) struct Gone {
    /// The old and the new cluster id, if they differ.
    pub(super) cluster_ids: Option<(String, String)>,
    /// A connection has failed since that topic was seen last.
    pub(super) is_after_failure: bool,
}

pub(super) struct Keeper {
    settings: Arc<Settings>,
    is_stale: Flag,
    flag: Flag,
    admin: Option<Admin>,
    /// Counts the nodes that were tried.
    turn: usize,
    /// The errors since the last answer; at most one for each node and seed.
    failures: VecDeque<io::Error>,
    has_failed: bool,
    /// The ids of the cluster and of the topic that it writes to.
    known: Option<(Option<String>, TopicId)>,
    /// It has created the topic and not seen it yet. Old servers have no id to tell that by.
    has_created: bool,
    /// Another cluster has answered at every address.
    other_cluster: Option<String>,
    topology: Topology,
    placement: Placement,
    /// The last thing that was logged about each node's partition, and under `None` about the replicas.
    told: BTreeMap<Option<i32>, String>,
}

impl Keeper {
    pub(super) fn new(settings: &Arc<Settings>, is_stale: &Flag, flag: &Flag) -> Keeper {
        Keeper {
            settings: Arc::clone(settings),
            is_stale: Arc::clone(is_stale),
            flag: Arc::clone(flag),
            admin: None,
            turn: 0,
            failures: VecDeque::new(),
            has_failed: false,
            known: None,
            has_created: false,
            other_cluster: None,
            topology: Topology::default(),
            placement: Placement::default(),
            told: BTreeMap::new(),
        }
    }

    /// Runs until the flag is raised.
    pub(super) fn run(mut self, out: &SyncSender<News>) {
        let (mut hurried, mut looked) = (0, None::<Instant>);
        while !interrupt::is_raised(&self.flag) {
            let is_hurried = self.is_stale.swap(false, Ordering::Relaxed) || !self.failures.is_empty() || self.has_created;
            if is_hurried || looked.is_none_or(|at| at.elapsed() >= EVERY) {
                hurried = if is_hurried { (hurried + 1) % HURRIED_MAX } else { 1 };
                self.admin.take_if(|_| hurried == 0);
                let news = match self.look() {
                    Ok(seen) => {
                        self.failures.clear();
                        seen.map(Box::new).map(News::Seen)
                    }
                    Err(error) => self.fail(error),
                };
                if news.is_some_and(|news| out.send(news).is_err()) {
                    return;
                }
                looked = Some(Instant::now());
            }
            #[allow(clippy::disallowed_methods, reason = "not a shard, and nobody waits for this thread to end")]
            std::thread::sleep(HURRIED);
        }
    }

    fn has_tried_all(&self) -> bool {
        self.failures.len() >= self.topology.nodes.len() + self.settings.seeds.len()
    }

    /// One node's error says nothing about the cluster.
    fn fail(&mut self, error: io::Error) -> Option<News> {
        if self.has_tried_all() {
            self.failures.pop_front();
        }
        self.failures.push_back(error);
        self.has_failed = true;
        if !self.has_tried_all() {
            return None;
        }
        let is_final = |error: &&io::Error| matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidData);
        if let Some(error) = self.failures.iter().find(is_final).filter(|_| self.known.is_none()) {
            return Some(News::Refused(BenchError::target(self.settings.seeds.join(","), error.to_string())));
        }
        // One bad name does not explain why the other addresses fail.
        let rank = |error: &&io::Error| Obstacle::of(error).map_or(1, |obstacle| if obstacle == Obstacle::Name { 0 } else { 2 });
        let error = self.failures.iter().max_by_key(rank)?;
        Some(News::Blind(Trouble {
            cause: Obstacle::of(error).map_or(Cause::Unreachable, Cause::Own),
            words: harmless(&error.to_string()),
        }))
    }

    /// To the next of the known nodes and the seeds, whose names may stand for other addresses by now.
    fn connect(&mut self) -> io::Result<Admin> {
        let (nodes, seeds) = (&self.topology.nodes, &self.settings.seeds);
        let place = self.turn % (nodes.len() + seeds.len());
        self.turn += 1;
        if let Some(node) = nodes.get(place) {
            let connected = Admin::connect_briefly(node.address, self.topology.access(node).as_ref(), &self.flag);
            return connected.map_err(|error| obstacle::at(format_args!("node {}", node.id), &error));
        }
        let seed = &seeds[place - nodes.len()];
        let access = self.settings.access.as_ref().map(|access| names::access_to(seed, access));
        let reached = Admin::reach(seed, access.as_ref(), &self.flag, Admin::connect_briefly);
        reached.map(|(admin, _)| admin).map_err(|error| obstacle::at(seed, &error))
    }

    /// `None` if it has only created the topic.
    fn look(&mut self) -> io::Result<Option<Seen>> {
        let mut admin = self.admin.take().map_or_else(|| self.connect(), Ok)?;
        let topics = [self.settings.topic.clone()];
        let layout = admin.layout(&topics[0])?;
        let cluster_ids = self.check_cluster(&layout)?;
        let told = admin.members()?;
        let Some(id) = layout.id else {
            self.create(&mut admin, &layout, &told.spared)?;
            self.admin = Some(admin);
            return Ok(None);
        };
        let is_another = self.has_created || cluster_ids.is_some() || self.known.as_ref().is_none_or(|(_, known)| *known != id);
        let is_new = is_another || self.topology.nodes.len() > NODES_MAX;
        let counts = vec![(layout.partitions.len() as u32).min(PARTITIONS_MAX)];
        let known = if is_new { Topology { counts, ..Topology::default() } } else { self.widened(counts[0]) };
        let mut next = admin.leaders(&topics, PARTITIONS_MAX, &known)?;
        if next.nodes.is_empty() || is_new && next.leaders.iter().all(Option::is_none) {
            return Err(io::Error::other(format!("no partition of {} has a leader", topics[0])));
        }
        let starts = is_new.then(|| self.ends(&next));
        for partition in 0..next.counts[0] {
            next.leaders[partition as usize] = next.leader(partition).or(known.leader(partition)).or(Some(0));
        }
        let is_same =
            !is_new && next.leaders == self.topology.leaders && next.nodes == self.topology.nodes && next.hosts == self.topology.hosts;
        next.changes = self.topology.changes + u64::from(!is_same);
        self.topology = next;
        let is_after_failure = std::mem::take(&mut self.has_failed);
        let before = self.known.replace((layout.cluster_id.clone(), id));
        let gone = (is_another && before.is_some()).then_some(Gone { cluster_ids, is_after_failure });
        self.has_created = false;
        self.other_cluster = None;
        // A server that lists no fenced brokers shows them only as replicas.
        let mut members = told.registered.unwrap_or_else(|| layout.partitions.iter().flat_map(|it| &it.all).copied().collect());
        members.extend(&layout.brokers);
        self.placement.observe(now_ns(), &layout, &members, &told.spared, is_another);
        self.told.retain(|node, _| node.is_none_or(|node| layout.idle().any(|idle| idle == node)));
        self.employ(&mut admin, &layout);
        self.grow(&mut admin, &layout);
        self.admin = Some(admin);
        let (topology, spared) = (self.topology.clone(), self.placement.spared());
        Ok(Some(Seen { topology, partitions: layout.partitions, listed: layout.brokers, members, spared, starts, gone }))
    }

    /// The old and the new id, if another cluster has taken the place of the known one. A stranger at one address is only an error.
    fn check_cluster(&mut self, layout: &Layout) -> io::Result<Option<(String, String)>> {
        let known = self.known.as_ref().and_then(|(cluster_id, _)| cluster_id.clone());
        let Some((old, new)) = known.zip(layout.cluster_id.clone()).filter(|(old, new)| old != new) else { return Ok(None) };
        if !self.has_tried_all() && self.other_cluster.as_ref() != Some(&new) {
            return Err(io::Error::other(format!("another cluster answers, with the id {new}")));
        }
        self.other_cluster = Some(new.clone());
        Ok(Some((old, new)))
    }

    fn create(&mut self, admin: &mut Admin, layout: &Layout, spared: &Spared) -> io::Result<()> {
        let emptied = self.placement.spared();
        let is_spared =
            |node: &i32| spared.drained.contains(node) || spared.sick.contains(node) || emptied.get(node) == Some(&Spare::Emptied);
        let takers = Vec::from_iter(layout.brokers.iter().copied().filter(|node| !is_spared(node)));
        let takers = if takers.is_empty() { &layout.brokers } else { &takers };
        let topic = &self.settings.scenario.stream().topic;
        let partitions = takers.len().clamp(1, PARTITIONS_MAX as usize) as u32;
        let replication = usize::try_from(topic.replication).unwrap_or(takers.len().clamp(1, REPLICAS));
        // The server's own choice regards racks.
        let is_narrowed = (replication..layout.brokers.len()).contains(&takers.len());
        let placed = if is_narrowed { members::place(partitions, replication, takers, takers) } else { Vec::new() };
        admin.create_topics(std::slice::from_ref(&self.settings.topic), partitions, replication as i16, &topic.config, &placed)?;
        log(&format!("created the topic {}", self.settings.topic));
        self.has_created = true;
        Ok(())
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
        let Some((node, remedy)) = self.placement.remedy(now_ns(), layout) else { return };
        let topic = &self.settings.topic;
        let done = match remedy {
            Remedy::Elect(partition) => admin.elect_preferred(topic, partition),
            Remedy::Add => {
                let among_takers = Layout { brokers: self.placement.takers(layout), ..layout.clone() };
                admin.add_partition(topic, &among_takers, node).inspect(|()| log(&format!("added a partition for node {node} to lead")))
            }
            Remedy::Wait => Err(io::Error::other("it is not in sync, or the topic has too many partitions already")),
            Remedy::Look => match admin.leading_nodes() {
                Ok(leading) if leading.contains(&node) => return self.placement.welcome(node),
                Ok(_) => Err(io::Error::other("it may have been emptied. To have it measured, move a replica of the topic there")),
                Err(error) => Err(error),
            },
        };
        if let Err(error) = done {
            self.tell(Some(node), format!("node {node} leads no partition of {topic}, so it gets no records: {error}"));
        }
    }

    /// Adds replicas once the cluster has the nodes for them, unless the user has chosen their number.
    fn grow(&mut self, admin: &mut Admin, layout: &Layout) {
        let growth = self.placement.growth(now_ns(), layout);
        let Some((_, replicas)) = growth.first().filter(|_| self.settings.scenario.stream().topic.replication < 0) else { return };
        let (topic, count) = (&self.settings.topic, replicas.len());
        let partitions = list(&Vec::from_iter(growth.iter().map(|(index, _)| *index)));
        let line = match admin.reassign(topic, &growth) {
            Ok(()) => format!("gave {count} replicas to these partitions of {topic}: {partitions}"),
            Err(error) => {
                format!("cannot give {topic} {count} replicas, so a restart may fail records: {error}. Delete it to have it made anew")
            }
        };
        self.tell(None, line);
    }

    /// Logs a line unless it is the last one on its subject.
    fn tell(&mut self, subject: Option<i32>, line: String) {
        if self.told.get(&subject) != Some(&line) {
            log(&harmless(&line));
            self.told.insert(subject, line);
        }
    }
}
