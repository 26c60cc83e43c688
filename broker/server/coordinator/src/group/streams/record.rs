//! The values of the records of streams groups, and sets of tasks.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::flexible;
use coreline_wire::message::streams_group_heartbeat::{Endpoint, KeyValue, TaskIds, Topology};

use super::index::Index;
use crate::group::record::Record;
use crate::group::roster::{FIRST_EPOCH, Keys, Kind, RosterRecord};

/// A subtopology and a partition.
pub(super) type Task<'a> = (&'a str, i32);
/// Partitions by subtopology, without empty sets.
pub type Tasks = BTreeMap<String, BTreeSet<i32>>;

/// The records of streams groups.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Streams;

impl Kind for Streams {
    const KEYS: Keys = Keys { epoch: 17, member: 19, target_epoch: 20, target: 21, current: 22, topics: 23 };
    type Epoch = Epoch;
    type Topics = Topology;
    type Member = Member;
    type Target = Target;
    type Current = Current;
    type Index = Index;

    fn record(record: RosterRecord<Self>) -> Record {
        Record::Streams(record)
    }
}

flexible! {
    /// The group's epoch, and the inputs of the assignor whose change raises it.
    pub struct Epoch {
        epoch: i32 = FIRST_EPOCH,
        metadata_hash: i64,
    } tagged {
        /// The topology's epoch if all its topics are in order.
        0 => ready_topology: i32 = -1,
        1 => settings: Option<Vec<KeyValue>>,
    }

    /// A member's description of itself.
    pub struct Member {
        instance_id: Option<String>,
        rack_id: Option<String>,
        client_id: String,
        client_host: String,
        rebalance_timeout_ms: i32,
        topology_epoch: i32,
        process_id: String,
        endpoint: Option<Endpoint>,
        tags: BTreeMap<String, String>,
    }

    /// The tasks that a member should run.
    pub struct Target {
        active: Tasks,
        standby: Tasks,
        warmup: Tasks,
    }

    /// The tasks that a member was told to run, and those that it must give up.
    pub struct Current {
        epoch: i32,
        previous_epoch: i32,
        state: i8 = STABLE,
        active: Vec<ActiveTasks>,
        standby: Tasks,
        warmup: Tasks,
        revoking_active: Vec<ActiveTasks>,
        revoking_standby: Tasks,
        revoking_warmup: Tasks,
    }

    /// Active tasks of one subtopology.
    pub struct ActiveTasks {
        subtopology: String,
        partitions: Vec<i32>,
    } tagged {
        /// For each partition, the member epoch in which it was assigned.
        0 => epochs: Option<Vec<i32>>,
    }
}

/// The member has its target.
pub(super) const STABLE: i8 = 1;
/// The member must give up tasks.
pub(super) const REVOKING: i8 = 2;
/// The member waits for others to give up tasks.
pub(super) const WAITING: i8 = 3;

impl Current {
    pub(in crate::group) fn must_revoke(&self) -> bool {
        self.state == REVOKING
    }

    pub(super) fn is_settled_at(&self, epoch: i32) -> bool {
        self.state == STABLE && self.epoch == epoch
    }

    /// What the member was told to run.
    pub(super) fn assigned(&self) -> Target {
        Target { active: collect(with_epochs(&self.active).map(|(task, _)| task)), standby: self.standby.clone(), warmup: Tasks::new() }
    }

    /// The active tasks that it may still run.
    pub(super) fn held_active(&self) -> impl Iterator<Item = Task<'_>> {
        with_epochs(&self.active).chain(with_epochs(&self.revoking_active)).map(|(task, _)| task)
    }

    /// The standby tasks that it may still run.
    pub(super) fn held_standby(&self) -> impl Iterator<Item = Task<'_>> {
        each(&self.standby).chain(each(&self.revoking_standby))
    }
}

pub(super) fn each(tasks: &Tasks) -> impl Iterator<Item = Task<'_>> {
    tasks.iter().flat_map(|(subtopology, partitions)| partitions.iter().map(|partition| (subtopology.as_str(), *partition)))
}

pub(super) fn has(tasks: &Tasks, (subtopology, partition): Task<'_>) -> bool {
    tasks.get(subtopology).is_some_and(|partitions| partitions.contains(&partition))
}

pub(super) fn insert(tasks: &mut Tasks, (subtopology, partition): Task<'_>) {
    match tasks.get_mut(subtopology) {
        Some(partitions) => _ = partitions.insert(partition),
        None => _ = tasks.insert(subtopology.to_owned(), BTreeSet::from([partition])),
    }
}

pub(super) fn collect<'a>(all: impl IntoIterator<Item = Task<'a>>) -> Tasks {
    let mut tasks = Tasks::new();
    all.into_iter().for_each(|task| insert(&mut tasks, task));
    tasks
}

pub(super) fn to_wire(tasks: &Tasks) -> Vec<TaskIds> {
    tasks.iter().map(|(id, partitions)| TaskIds { subtopology: id.clone(), partitions: partitions.iter().copied().collect() }).collect()
}

pub(super) fn from_wire(ids: &[TaskIds]) -> Tasks {
    collect(ids.iter().flat_map(|ids| ids.partitions.iter().map(|partition| (ids.subtopology.as_str(), *partition))))
}

/// Each task with the epoch in which it was assigned.
pub(super) fn with_epochs(active: &[ActiveTasks]) -> impl Iterator<Item = (Task<'_>, i32)> {
    active.iter().flat_map(|tasks| {
        let epochs = tasks.epochs.iter().flatten().copied().chain(std::iter::repeat(0));
        tasks.partitions.iter().map(|partition| (tasks.subtopology.as_str(), *partition)).zip(epochs)
    })
}

/// The reverse of [`with_epochs`].
pub(super) fn active_tasks(tasks: BTreeMap<Task<'_>, i32>) -> Vec<ActiveTasks> {
    let tasks: Vec<_> = tasks.into_iter().map(|((subtopology, partition), epoch)| (subtopology, (partition, epoch))).collect();
    let runs = tasks.chunk_by(|a, b| a.0 == b.0).map(|run| {
        let (partitions, epochs) = run.iter().map(|(_, task)| *task).unzip();
        ActiveTasks { subtopology: run[0].0.to_owned(), partitions, epochs: Some(epochs) }
    });
    runs.collect()
}
