//! The assignor of share groups: every partition gets a member and every member a partition, and members keep what they can.
//!
//! Topics with the same subscribers form a pool. Its partitions all get equally many members, as few as leave no member idle.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::TopicId;

use super::{Share, StateTopic, Target};
use crate::group::roster::{Quota, Roster};

/// Kafka's name for the assignor with these goals.
pub(super) const NAME: &str = "simple";

/// For each partition of a pool, the members that read it, by their places in the pool.
type Readers = BTreeMap<(TopicId, i32), Vec<usize>>;

/// The targets in the order of the members. Each topic must have a subscriber.
pub(super) fn assign(roster: &Roster<Share>, topics: &[StateTopic]) -> Vec<Target> {
    let mut pools: BTreeMap<Vec<usize>, Vec<&StateTopic>> = BTreeMap::new();
    for topic in topics {
        let subscribers = roster.members.values().enumerate().filter(|(_, member)| member.topics.contains(&topic.name));
        pools.entry(subscribers.map(|(place, _)| place).collect()).or_default().push(topic);
    }
    let previous: Vec<_> = roster.members.keys().map(|member| roster.target_of(member)).collect();
    let mut targets = vec![Target::default(); previous.len()];
    for (members, topics) in pools {
        for ((topic, partition), readers) in share_out(&topics, &members.iter().map(|member| &*previous[*member]).collect::<Vec<_>>()) {
            for reader in readers {
                targets[members[reader]].partitions.entry(topic).or_default().insert(partition);
            }
        }
    }
    targets
}

fn share_out(topics: &[&StateTopic], previous: &[&Target]) -> Readers {
    let mut all: Readers = topics.iter().flat_map(|topic| topic.partitions.iter().map(|p| ((topic.id, *p), Vec::new()))).collect();
    let sharing = previous.len().div_ceil(all.len().max(1));
    let mut loads = vec![0; previous.len()];
    let mut quota = Quota::new(&loads, all.len() * sharing);
    for (member, had) in previous.iter().enumerate() {
        for partition in topics.iter().flat_map(|topic| had.partitions.get(&topic.id).into_iter().flatten().map(|p| (topic.id, *p))) {
            if let Some(readers) = all.get_mut(&partition).filter(|readers| readers.len() < sharing && quota.take(loads[member])) {
                readers.push(member);
                loads[member] += 1;
            }
        }
    }
    let mut by_load: BTreeSet<(usize, usize)> = loads.into_iter().zip(0..).collect();
    for readers in all.values_mut() {
        let least: Vec<_> = by_load.iter().filter(|(_, member)| !readers.contains(member)).take(sharing - readers.len()).copied().collect();
        for (load, member) in least {
            by_load.remove(&(load, member));
            by_load.insert((load + 1, member));
            readers.push(member);
        }
    }
    all
}
