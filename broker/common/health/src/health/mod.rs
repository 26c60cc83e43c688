//! The health of a cluster: the facts, and the verdict that follows from them. Pure.
//!
//! A broker gathers the facts and judges them for `coreline cluster health`, `/cluster/health` and `/metrics`. The command judges by itself
//! only for Kafka and for releases that do not. What could not be seen makes the verdict "unknown", never "healthy".

pub mod clocks;
mod closed;
pub mod copies;
mod defaults;
mod denials;
mod io_modes;
mod judge;
pub mod limits;
pub mod links;
mod majority;
mod queues;
mod racks;
mod sick;
pub mod standby;
mod symptom;
mod tails;

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::message::import::Run;
use serde::{Deserialize, Serialize};

pub use crate::state::{Node, Placed, State};
pub use closed::{ANY_RUN, Closed, RESTORE_SOURCE, TIER_RESTORE_SOURCE};
pub use judge::judge;
pub use majority::lost_majority;
pub use queues::StuckQueue;
pub use sick::Probation;
pub use symptom::Symptom;
pub use tails::{KeptTail, KeptTails};

/// Coreline's tagged field in DescribeCluster, far above Kafka's. A request has [`ASK_NODE`] or [`ASK_HEALTH`], a response an [`Answer`].
pub const TAG: i32 = 17_228;
/// Asks only who answers.
pub const ASK_NODE: &[u8] = b"node";
/// Asks for the verdict too.
pub const ASK_HEALTH: &[u8] = b"health";
/// Asks who the client is; the response has a [`Caller`].
pub const ASK_CALLER: &[u8] = b"caller";
/// Asks which nodes are to get no work; the response has [`Spared`]. An older release sends an [`Answer`], which reads as none.
pub const ASK_SPARED: &[u8] = b"spared";

/// The nodes that are to get no work. Empty for a client that may not describe the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Spared {
    /// By an operator's wish: drained, being decommissioned, or wholly cordoned.
    pub drained: BTreeSet<i32>,
    /// By the controller's verdict: on probation, or too slow for the latency objective.
    pub sick: BTreeSet<i32>,
}

/// A client as the broker sees it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Caller {
    /// The name of its user.
    pub user: String,
    /// A rule for single hosts applies to that user.
    pub is_bound_to_hosts: bool,
    /// Its login has groups, so the name alone does not tell its rights.
    #[serde(default)]
    pub has_groups: bool,
    /// A listener of the node takes groups from OAuth tokens.
    #[serde(default)]
    pub node_reads_groups: bool,
    /// An ACL or `super.users` lets it change ACLs, whatever the mode.
    #[serde(default)]
    pub is_administrator: bool,
    /// The cluster that it has reached is a standby.
    #[serde(default)]
    pub is_on_standby: bool,
}

/// The content of [`TAG`] in a response, as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub struct Answer {
    /// The node that answers.
    pub node: i32,
    /// The client may operate the cluster, but not describe all topics.
    pub hides_topics: bool,
    /// The verdict, if it was asked for.
    pub health: Option<Health>,
}

/// Everything that is judged.
#[derive(Debug, Default)]
pub struct Facts {
    /// The controller is the quorum's leader. Partitions that are in sync, at rest, intact and replicated may be left out.
    pub state: State,
    /// The number of all partitions.
    pub partitions: usize,
    /// The voters of the quorum, if it is Coreline's and has a leader.
    pub voters: Option<Vec<i32>>,
    /// Why a quorum without a leader will not elect one; see [`lost_majority`].
    pub lost_majority: Option<Finding>,
    /// The nodes that have all metadata and answer the quorum's leader.
    pub following: Vec<i32>,
    /// What was learned from each live node.
    pub reports: BTreeMap<i32, Report>,
    /// The replicas that a partition needs in sync.
    pub min_isr: BTreeMap<(String, i32), usize>,
    /// `min.insync.racks` of the partitions whose ISR is in fewer racks.
    pub min_racks: BTreeMap<(String, i32), usize>,
    /// The names in `leader.racks` that no node has as its rack.
    pub unknown_racks: BTreeSet<String>,
    /// The nodes that a partition without a leader waits for.
    pub awaited: BTreeMap<(String, i32), Vec<i32>>,
    /// The live nodes that give each address to clients.
    pub advertised: BTreeMap<String, BTreeSet<i32>>,
    /// Addresses of `cluster.join` without a node of this cluster.
    pub apart: Vec<(String, Apart)>,
    /// What could not be seen.
    pub unseen: Vec<Finding>,
    /// Topics that are closed to clients.
    pub closed: BTreeMap<String, Closed>,
    /// The newest run of an import or a shrink before the nodes were asked. Their reports cannot name a later one.
    pub last_run: Run,
    /// The standbys that a live site remembers.
    pub standbys: Vec<coreline_wire::message::site::Watch>,
    /// The most that a takeover may lose.
    pub standby_age_max_ms: i64,
    /// The time of the node that judges, in milliseconds since 1970.
    pub now_ms: i64,
    /// The client may not describe every topic, and the reason for which a migration is stuck can name any.
    pub hides_holds: bool,
    /// Topics that count, but must not be named.
    pub hidden: BTreeSet<String>,
    /// The defaults that decide which records stay, and in which the nodes differ.
    pub unequal_defaults: Vec<UnequalDefault>,
    /// The nodes whose retention is not known.
    pub unknown_defaults: Vec<i32>,
    /// Tiered topics that have `compact` from the defaults of the nodes.
    pub compacted_tiers: Vec<String>,
    /// See [`Condition::repairs_without_room`]; of the node that judges.
    pub repairs_without_room: usize,
    /// The number of partitions that are in fewer racks than they could be, with the first of them.
    pub crowded: Option<(usize, (String, i32))>,
    /// The nodes that the controller finds sick.
    pub probations: BTreeMap<i32, Probation>,
    /// The number of deleted topics that can be brought back.
    pub deleted_topics: usize,
    /// Those of them whose name a topic with other partitions or settings has now.
    pub unlike_successors: usize,
    /// The nodes that an operator has drained with `--now`.
    pub drained_now: BTreeSet<i32>,
}

/// A setting in which the nodes differ.
#[derive(Debug)]
pub struct UnequalDefault {
    /// Its name.
    pub name: String,
    /// The value that keeps most.
    pub applied: String,
    /// The nodes by their values.
    pub nodes: BTreeMap<String, Vec<i32>>,
}

/// The outcome of asking a node about itself.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "most nodes answer")]
pub enum Report {
    /// It has answered.
    Given(Condition),
    /// It has not answered, for this reason.
    Missing(String),
}

/// What only a node itself knows. Nodes send it to each other as JSON, so fields may be added.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Condition {
    /// Why it cannot work, such as a disk or a shard that does not answer.
    pub failure: Option<String>,
    /// It refuses records for lack of room.
    pub full: bool,
    /// With several data directories: those that do not work.
    pub directories: Vec<Finding>,
    /// The first of those that is offline.
    pub offline_directory: Option<String>,
    /// Free space of its disk.
    pub free_bytes: Option<i64>,
    /// Replicas that cannot be opened or read completely, as `TOPIC:PARTITION`.
    pub damaged: BTreeSet<String>,
    /// Number of partitions that it leads and that acknowledge nothing, although enough replicas count as in sync.
    pub stalled: usize,
    /// The nodes that its leaders find often late.
    pub slow_followers: BTreeSet<i32>,
    /// It gives up its leads, because its disk is too slow for the latency objective.
    pub has_slow_disk: bool,
    /// It does not catch up with the controller's metadata.
    pub lacks_metadata: bool,
    /// It has emptied the logs of topics that were imported under a used id, up to this position of the metadata log.
    pub emptied_to: Option<u64>,
    /// Its data directories are stamped with that position. Earlier releases do not do that.
    pub is_stamped: bool,
    /// The runs of imports and shrinks whose command has a connection to it. `None` from a release that does not tell.
    pub runs: Option<BTreeSet<Run>>,
    /// On the controller: the partitions whose repair waits until a node has room.
    pub repairs_without_room: usize,
    /// It is starting or stopping.
    pub is_not_serving: bool,
    /// Ports whose certificate has expired, or whose new files were refused.
    pub bad_certificates: Vec<String>,
    /// What is wrong with tiered storage.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub tier_troubles: BTreeSet<String>,
    /// About so many bytes of its tiered replicas are not uploaded.
    pub tier_pending_bytes: u64,
    /// How fast they grow during an outage of the store, if that is known.
    pub tier_growth_bytes_per_s: Option<u64>,
    /// The records that its replicas have kept in `lost/tails/`.
    pub kept_tails: Vec<KeptTails>,
    /// Listeners that other hosts can use without authentication.
    pub open: Vec<String>,
    /// Its `authorization.mode`, if clients log in and that is not `on`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unenforced_mode: Option<String>,
    /// The number of denials that deny nothing on it.
    pub futile_denials: usize,
    /// There are denials for groups, and a listener takes OAuth tokens without their groups.
    pub ignores_groups: bool,
    /// The settings in which it does not do what its file says: a sentence, and the next step.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unapplied: Vec<(String, String)>,
    /// How much it uses of each limit.
    pub limits: limits::Uses,
    /// Some of the background work that has failed, and waits for its next attempt.
    pub setbacks: Vec<Setback>,
    /// Some of the share groups whose dead letters wait for their topic.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub stuck_queues: BTreeSet<StuckQueue>,
    /// Work on files waits for a file descriptor or for memory.
    pub is_short: bool,
    /// The end offsets of some of its replicas without a leader, by `TOPIC:PARTITION`.
    pub leaderless_ends: BTreeMap<String, i64>,
    /// Its links to other nodes on which something is wrong.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bad_links: Vec<links::Link>,
    /// How far its host's clock is ahead, if it uses the time of the majority instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_ahead_ms: Option<i64>,
    /// It cannot tell what time it is.
    pub expires_nothing: bool,
    /// How far its clock has jumped ahead, while it has no other node to ask and does not believe that yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_jump_ms: Option<i64>,
    /// Its I/O mode, `uring` or `epoll`. `None` before 0.2.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub io: Option<String>,
}

/// Background work that has failed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Setback {
    /// Its kind, such as `compaction`.
    pub work: String,
    /// Topic and index, unless the partition is deleted.
    pub partition: Option<(String, i32)>,
    /// The last error.
    pub error: String,
}

/// What is at an address of `cluster.join` instead of a node of this cluster.
#[derive(Debug)]
pub enum Apart {
    /// A node of another cluster.
    OtherCluster,
    /// A node that has not registered, or refuses the connection.
    NotJoined,
    /// Nothing that answers.
    Silent,
}

/// The verdict.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs)]
pub struct Health {
    /// Nothing is wrong, and everything was seen.
    pub healthy: bool,
    pub brokers: usize,
    pub controller: Option<i32>,
    pub partitions: usize,
    pub unwell: Vec<UnwellRow>,
    /// The worst first.
    pub problems: Vec<Finding>,
    /// What could not be seen.
    pub unknown: Vec<Finding>,
    /// What is worth knowing about a healthy cluster too.
    pub notes: Vec<Finding>,
    /// Partitions that are being reassigned.
    pub moving: usize,
    /// The client will not see more by waiting.
    pub refused: bool,
    /// The nodes that have told their I/O mode, by that mode.
    pub io: BTreeMap<String, Vec<i32>>,
    /// For the metrics.
    #[serde(skip)]
    pub copies: copies::Copies,
    /// The same for this cluster as a standby, or for its standbys.
    #[serde(skip)]
    pub standbys: copies::Copies,
}

impl Health {
    /// The values of [`Health::state`].
    pub const STATES: [&str; 3] = ["healthy", "not healthy", "unknown"];

    /// The verdict for a user who lacks this right.
    pub fn without_right(right: &str) -> Health {
        let next = "ask for that permission, or run `coreline cluster health --local DATA_DIR` on a node";
        Health { unknown: vec![Symptom::LockedOut.finding(format!("this user may not {right}"), next)], refused: true, ..Health::default() }
    }

    /// The verdict in a word or two.
    pub fn state(&self) -> &'static str {
        let [healthy, not_healthy, unknown] = Health::STATES;
        match self.healthy {
            true => healthy,
            false if self.problems.is_empty() && self.unwell.is_empty() => unknown,
            false => not_healthy,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct UnwellRow {
    pub topic: String,
    pub partition: i32,
    /// `no leader`, `damaged`, `below min ISR`, `too few racks` or `under-replicated`.
    pub problem: String,
    pub leader: Option<i32>,
    /// Replicas that are out of sync.
    pub missing: Vec<i32>,
}

/// A statement with the operator's next step.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Finding {
    pub what: String,
    pub next: String,
    /// The page and section of the manual that have the steps. Empty from an earlier release.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub see: String,
}
