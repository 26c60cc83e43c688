//! Derives from a validated topology and the cluster's topics how many tasks there are, and which internal topics they need. Pure.
//!
//! A repartition topic without a fixed count gets the largest count upstream of it, and then that of the topics it is joined with. A
//! subtopology has as many tasks, and its changelogs as many partitions, as its largest source.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::streams_group_heartbeat::{InternalTopic, Status, Subtopology, Topology};

use super::TASKS_MAX;
use crate::cluster::Cluster;
use crate::group::roster::{Refusal, metadata_hash, refuse};

/// A topology on the present topics.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Layout {
    pub(super) metadata_hash: i64,
    /// Why no task can run.
    pub(super) obstacle: Option<Status>,
    /// By subtopology; empty with an obstacle.
    pub(super) tasks: BTreeMap<String, TaskSet>,
    /// The partition counts of the internal topics, as far as they are known.
    pub(super) partitions: BTreeMap<String, i32>,
    pub(super) missing_topics: Vec<InternalTopic>,
}

/// The tasks of a subtopology.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct TaskSet {
    pub(super) count: i32,
    pub(super) has_state: bool,
}

/// Partition counts by topic.
type Counts<'a> = BTreeMap<&'a String, i32>;

impl Layout {
    pub(super) fn of(topology: &Topology, cluster: &Cluster) -> Result<Layout, Refusal> {
        let parts = &topology.subtopologies;
        let mut layout = Layout { metadata_hash: metadata_hash(cluster, topology.topics()), ..Layout::default() };
        let sources = parts.iter().flat_map(|part| &part.source_topics);
        let mut counts: Counts<'_> = sources.clone().filter_map(|name| Some((name, cluster.topic(name)?.1))).collect();
        let missing: BTreeSet<&String> = sources.filter(|name| !counts.contains_key(name)).collect();
        if !missing.is_empty() {
            return Ok(layout.blocked(Status::MISSING_SOURCE_TOPICS, format!("Missing source topics: {}.", some_of(missing))));
        }
        propagate(parts, &mut counts)?;
        if let Err(detail) = parts.iter().try_for_each(|part| copartition(part, &mut counts)) {
            return Ok(layout.blocked(Status::INCORRECTLY_PARTITIONED_TOPICS, detail));
        }
        let mut internal = BTreeMap::new();
        for part in parts {
            let count = part.sources().map(|name| counts[name]).max().unwrap_or(0);
            layout.tasks.insert(part.id.clone(), TaskSet { count, has_state: !part.changelog_topics.is_empty() });
            // A source that is also a changelog keeps its own count.
            let topics = part.repartition_source_topics.iter().chain(&part.changelog_topics);
            internal.extend(topics.map(|topic| (&topic.name, (topic, counts.get(&topic.name).copied().unwrap_or(count)))));
        }
        let tasks: u64 = layout.tasks.values().map(|set| u64::from(set.count.unsigned_abs())).sum();
        if tasks > TASKS_MAX as u64 {
            return refuse(ErrorCode::StreamsInvalidTopology, format!("the topology has {tasks} tasks; at most {TASKS_MAX} are possible"));
        }
        let mut missing_topics = Vec::new();
        for (name, (topic, partitions)) in internal {
            layout.partitions.insert(name.clone(), partitions);
            match cluster.topic(name) {
                None => missing_topics.push(InternalTopic { partitions, ..topic.clone() }),
                Some((_, found)) if found != partitions => {
                    let detail = format!("Internal topic {name} has {found} partitions, but needs {partitions}.");
                    return Ok(layout.blocked(Status::INCORRECTLY_PARTITIONED_TOPICS, detail));
                }
                Some(_) => {}
            }
        }
        if missing_topics.is_empty() {
            return Ok(layout);
        }
        let detail = format!("Missing internal topics: {}.", some_of(missing_topics.iter().map(|topic| &topic.name)));
        Ok(Layout { missing_topics, ..layout }.blocked(Status::MISSING_INTERNAL_TOPICS, detail))
    }

    fn blocked(self, code: i8, detail: String) -> Layout {
        Layout { obstacle: Some(Status { code, detail }), tasks: BTreeMap::new(), ..self }
    }
}

/// Adds the counts of all repartition topics. The largest counts spread first, so each subtopology is visited once, even in a cycle.
fn propagate<'a>(parts: &'a [Subtopology], counts: &mut Counts<'a>) -> Result<(), Refusal> {
    let mut repartitions = parts.iter().flat_map(|part| &part.repartition_source_topics);
    counts.extend(repartitions.clone().filter(|topic| topic.partitions > 0).map(|topic| (&topic.name, topic.partitions)));
    let mut readers: BTreeMap<&String, Vec<&Subtopology>> = BTreeMap::new();
    for part in parts {
        part.sources().for_each(|name| readers.entry(name).or_default().push(part));
    }
    let mut known: BinaryHeap<(i32, &String)> = counts.iter().map(|(name, count)| (*count, *name)).collect();
    let mut visited = BTreeSet::new();
    while let Some((count, name)) = known.pop() {
        let reached = readers.remove(name).into_iter().flatten().filter(|part| visited.insert(part.id.as_str()));
        for sink in reached.flat_map(|part| &part.repartition_sink_topics) {
            known.push((*counts.entry(sink).or_insert(count), sink));
        }
    }
    match repartitions.find(|topic| !counts.contains_key(&topic.name)) {
        Some(topic) => refuse(ErrorCode::StreamsInvalidTopology, format!("no source topic leads to repartition topic {}", topic.name)),
        None => Ok(()),
    }
}

/// Gives the topics of each join the same count, or says which ones cannot have it.
fn copartition<'a>(part: &'a Subtopology, counts: &mut Counts<'a>) -> Result<(), String> {
    for group in &part.copartition_groups {
        let repartitions = group.repartition_source_topics.iter().filter_map(|index| part.repartition_source_topics.get(*index as usize));
        let (fixed, free): (Vec<_>, Vec<_>) = repartitions.partition(|topic| topic.partitions > 0);
        let sources = group.source_topics.iter().filter_map(|index| part.source_topics.get(*index as usize));
        let given: Counts<'_> = sources.chain(fixed.iter().map(|topic| &topic.name)).map(|name| (name, counts[name])).collect();
        let Some(count) = given.values().copied().max().or_else(|| free.iter().map(|topic| counts[&topic.name]).max()) else { continue };
        if given.values().any(|other| *other != count) {
            let topics = given.iter().map(|(name, count)| format!("{name} has {count}"));
            return Err(format!("Topics that are joined need equally many partitions: {}.", some_of(topics)));
        }
        counts.extend(free.into_iter().map(|topic| (&topic.name, count)));
    }
    Ok(())
}

/// The start of a list, for a message.
fn some_of(items: impl IntoIterator<Item = impl ToString>) -> String {
    let mut items = items.into_iter();
    let first = items.by_ref().take(10).map(|item| item.to_string()).collect::<Vec<_>>().join(", ");
    match items.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
