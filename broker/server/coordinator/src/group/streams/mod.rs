//! Streams groups (KIP-1071): the coordinator derives tasks from an application's topology and assigns them to its threads.
//!
//! ```text
//!  heartbeat -> member -> topology -> layout -> epoch -> target (assignor) -> reconcile -> records -> [log] -> replay -> answer
//! ```
//! A task has at most one active owner, and at most one copy in each process. As with Kafka's assignor, there are no warm-up tasks.

mod assignor;
mod describe;
mod endpoints;
mod heartbeat;
mod index;
mod layout;
mod offset;
mod reconcile;
pub mod record;
mod validate;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use coreline_wire::message::streams_group_heartbeat::{TaskOffset, Topology};

pub(super) use describe::describe;
pub(super) use heartbeat::{heartbeat, remove};
pub(super) use offset::{check_commit, check_fetch};
pub use record::Streams;
pub(super) use validate::validate;

use super::pacing::{Epochs, Pacing, Sweep};
use super::roster::{FIRST_EPOCH, Refusal, Roster};
use crate::Now;
use crate::cluster::Cluster;
use layout::Layout;

/// The type of these groups in ListGroups.
pub(super) const NAME: &str = "streams";
/// Most tasks of a topology: their assignment with two standbys must fit into one batch of `__consumer_offsets`.
pub(super) const TASKS_MAX: usize = 50_000;
/// The epoch of a static member that has left and will return.
const AWAY_EPOCH: i32 = -2;

/// The data of a live streams group that is not in the log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StreamsGroup {
    /// Kept until topics change.
    layout: Option<(Arc<Topology>, Rc<Layout>)>,
    /// Until when the first assignment waits for more members, in ticks.
    delayed_until_ms: Option<i64>,
    /// The member that has asked all to stop.
    shutdown_by: Option<String>,
    /// Changes with each write. It starts from the clock, so that a new coordinator does not repeat a number of the previous one.
    revision: u32,
    endpoints: Option<endpoints::EndpointTable>,
    /// Those of former members stay until the next sweep.
    reports: BTreeMap<String, Report>,
    pacing: Pacing,
    sweep: Sweep,
}

/// What a member has last said about its tasks.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Report {
    tasks: Option<record::Target>,
    offsets: Vec<TaskOffset>,
    end_offsets: Vec<TaskOffset>,
}

impl StreamsGroup {
    pub(super) fn new(now: Now) -> Self {
        StreamsGroup { revision: now.wall_ms as u32, ..StreamsGroup::default() }
    }

    pub(super) fn topics_changed(&mut self) {
        self.layout = None;
        self.endpoints = None;
    }

    pub(super) fn written(&mut self, roster: &Roster<Streams>, now: Now) {
        self.revision = self.revision.wrapping_add(1);
        self.pacing.written(Epochs { group: roster.group_epoch(), assignment: roster.assignment_epoch() }, now.ticks_ms);
        self.shutdown_by.take_if(|_| roster.members.is_empty());
        if self.sweep.is_due(roster.members.len()) {
            self.reports.retain(|member, _| roster.members.contains_key(member));
        }
    }

    fn layout(&mut self, roster: &Roster<Streams>, cluster: &Cluster) -> Result<Rc<Layout>, Refusal> {
        let topology = roster.topics.clone().unwrap_or_default();
        if let Some((_, layout)) = self.layout.as_ref().filter(|(of, _)| Arc::ptr_eq(of, &topology)) {
            return Ok(layout.clone());
        }
        let layout = Rc::new(Layout::of(&topology, cluster)?);
        self.layout = Some((topology, layout.clone()));
        Ok(layout)
    }
}

impl Roster<Streams> {
    pub(super) fn state(&self) -> &'static str {
        let is_ready =
            self.epoch.as_ref().zip(self.topics.as_ref()).is_some_and(|(epoch, topology)| epoch.ready_topology == topology.epoch);
        let epoch = self.assignment_epoch();
        if self.members.is_empty() {
            "Empty"
        } else if !is_ready {
            "NotReady"
        } else if self.group_epoch() > epoch {
            "Assigning"
        } else if self.members.keys().all(|member| self.current_of(member).is_settled_at(epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// Whether members read this topic.
    pub(super) fn subscribes(&self, topic: &str) -> bool {
        !self.members.is_empty() && self.reader_of(topic).is_some()
    }

    /// The topics that the active tasks of members read.
    pub(super) fn active_sources(&self) -> impl Iterator<Item = &String> {
        let running: BTreeSet<&String> =
            self.current.values().flat_map(|current| &current.active).map(|tasks| &tasks.subtopology).collect();
        let parts = self.topics.iter().flat_map(|topology| &topology.subtopologies);
        parts.filter(move |part| running.contains(&part.id)).flat_map(|part| part.sources())
    }

    /// The subtopology that reads this topic.
    fn reader_of(&self, topic: &str) -> Option<&str> {
        self.topics.as_ref()?.subtopologies.iter().find(|part| part.sources().any(|source| source == topic)).map(|part| part.id.as_str())
    }

    fn group_epoch(&self) -> i32 {
        self.epoch.as_ref().map_or(FIRST_EPOCH, |value| value.epoch)
    }

    /// Asserts the relations of the module documentation for the tasks of one member.
    fn check_tasks_of(&self, group: &str, member: &str) {
        let current = self.current_of(member);
        let process_of = |member: &str| self.members.get(member).map(|member| &member.process_id);
        let own_process = process_of(member);
        for task in current.held_active().chain(current.held_standby()) {
            let holders = self.index.holders(task);
            assert!(holders.iter().filter(|holder| holder.is_active).count() <= 1, "group {group}: task {task:?} has two active owners");
            let in_process = holders.iter().filter(|holder| process_of(&holder.member) == own_process).count();
            assert!(in_process == 1, "group {group}: task {task:?} is {in_process} times in process {own_process:?}");
        }
    }
}
