//! `Status`: the load of the nodes, the balancer's moves with their reasons, and why nothing moves.
//!
//! It travels as JSON in a tagged field of DescribeCluster. Topics are named only in fields of their own, so that a node can leave out
//! those that the client may not describe.

use serde::{Deserialize, Serialize};

use super::cluster::Metadata;
use super::planner::Stuck;
use super::step::Step;

/// The tagged field of DescribeCluster that asks for the status, and carries it.
pub const TAG: i32 = 17_256;

/// What the controller knew after its last round.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// `balance.mode`.
    pub mode: String,
    /// `balance.window.ms`.
    pub window_ms: u64,
    /// What the balancer is doing, or what it waits for.
    pub summary: String,
    /// The number of shards, disks and counts that it is working on.
    pub uneven: usize,
    /// Sorted by id.
    pub nodes: Vec<NodeStatus>,
    /// Those that run, then those that would follow, then the last that have ended.
    pub moves: Vec<MoveStatus>,
    /// What is uneven and cannot be helped.
    pub notes: Vec<Note>,
}

/// The load of a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStatus {
    /// Its id.
    pub node: i32,
    /// `live`, or why it gets no more work.
    pub state: String,
    /// Its replicas once all reassignments are done.
    pub replicas: usize,
    /// The partitions that prefer it as leader.
    pub leaders: usize,
    /// Each shard's share of time in tasks, over the last sample. Empty if that is not known.
    pub busy: Vec<f64>,
    /// Empty if it has not reported.
    pub disks: Vec<DiskStatus>,
}

/// The use of a data directory's file system.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskStatus {
    /// The directory.
    pub path: String,
    /// The share in use; `None` if the disk does not work.
    pub full: Option<f64>,
    /// Its size.
    pub total_bytes: u64,
    /// It is in `cordoned.log.dirs`.
    pub cordoned: bool,
}

/// One move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveStatus {
    /// `running`, `next`, `advised`, `done`, `cancelled` or `abandoned`.
    pub state: String,
    /// `leader`, `replica`, `disk` or `shard`.
    pub kind: String,
    /// `None` if the client may not describe it.
    pub topic: Option<String>,
    /// The number of the partition.
    pub partition: i32,
    /// A node, with its directory if it has several, or with a shard.
    pub from: String,
    /// The same.
    pub to: String,
    /// What is copied.
    pub bytes: u64,
    /// Why.
    pub reason: String,
}

/// Why something stays uneven.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Note {
    /// What is uneven, and what stands in the way.
    pub text: String,
    /// The topic of a partition that causes much of it, unless the client may not describe that.
    pub topic: Option<String>,
    /// The number of that partition.
    pub partition: i32,
    /// Its share of a shard's time.
    pub busy: f64,
}

impl Status {
    /// Leaves out the names of the topics that fail a test.
    pub fn keep_topics(&mut self, is_visible: impl Fn(&str) -> bool) {
        let topics = self.moves.iter_mut().map(|one| &mut one.topic).chain(self.notes.iter_mut().map(|note| &mut note.topic));
        topics.for_each(|topic| drop(topic.take_if(|name| !is_visible(name))));
    }
}

impl NodeStatus {
    /// The mean of its shards, and the busiest one.
    pub fn busy_mean_and_max(&self) -> Option<(f64, f64)> {
        let max = self.busy.iter().copied().max_by(f64::total_cmp)?;
        Some((self.busy.iter().sum::<f64>() / self.busy.len() as f64, max))
    }
}

impl DiskStatus {
    /// `42 %`, and whether it is cordoned.
    pub fn describe(&self) -> String {
        let full = self.full.map_or_else(|| "offline".to_owned(), percent);
        if self.cordoned { format!("{full} (cordoned)") } else { full }
    }
}

impl MoveStatus {
    pub(super) fn of(metadata: &impl Metadata, step: &Step, state: &str) -> MoveStatus {
        MoveStatus {
            state: state.to_owned(),
            kind: step.kind.to_string(),
            topic: metadata.topic_name(step.partition).map(str::to_owned),
            partition: step.partition.partition,
            from: step.from.to_string(),
            to: step.to.to_string(),
            bytes: step.size_bytes,
            reason: step.reason.clone(),
        }
    }
}

impl Note {
    pub(super) fn of(metadata: &impl Metadata, stuck: &Stuck) -> Note {
        let text = format!("{}, but {}", stuck.finding, stuck.obstacles.explain());
        match stuck.hot {
            Some((id, busy)) => Note { text, topic: metadata.topic_name(id).map(str::to_owned), partition: id.partition, busy },
            None => Note { text, ..Note::default() },
        }
    }

    /// The text, with the hot partition if there is one.
    pub fn sentence(&self) -> String {
        match &self.topic {
            Some(topic) => format!("{}. {topic}:{} alone takes {} of a shard.", self.text, self.partition, percent(self.busy)),
            None => format!("{}.", self.text),
        }
    }
}

/// A share as `42 %`.
pub fn percent(share: f64) -> String {
    format!("{:.0} %", share.max(0.0) * 100.0)
}
