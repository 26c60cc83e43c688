//! `Placement`: which node gets a partition or a replica of the watcher's topic, and which is left alone. Pure.
//!
//! A node that is up loses a replica only because somebody wants that, so it gets nothing back for a while. A node without any replica
//! gets one only if something shows that it was not emptied.

use std::collections::{BTreeMap, BTreeSet};

use coreline_health::health::Spared;

use super::SECOND;
use crate::admin::promise::Layout;

/// The load thread has room for so many partitions.
pub(super) const PARTITIONS_MAX: u32 = 1_024;
/// The topic does not grow beyond so many partitions for each node.
const PER_NODE_MAX: usize = 3;
/// The replicas of the topic if there are as many nodes. With fewer, the restart of one node would fail records.
pub(super) const REPLICAS: usize = 3;
/// A node that leads nothing for so long gets a partition. This is also the time between two attempts.
const IDLE_NS: u64 = 10 * SECOND;
/// Time between two looks at the other topics, which may be many.
const LOOK_NS: u64 = 60 * SECOND;
/// For so long after it has lost a replica, a node counts as being emptied.
const EMPTYING_NS: u64 = 3_600 * SECOND;

/// Why a node is left alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub(super) enum Spare {
    Drained,
    Sick,
    Emptied,
}

impl Spare {
    pub(super) fn words(self) -> &'static str {
        match self {
            Spare::Drained => "drained, cordoned or being decommissioned",
            Spare::Sick => "on probation, or too slow for the cluster's objective",
            Spare::Emptied => "losing replicas or leads to other nodes",
        }
    }
}

/// What is to be done for a node that leads nothing.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    Elect(i32),
    Add,
    Wait,
    /// Find out whether it leads partitions of other topics.
    Look,
}

#[derive(Debug, Default)]
struct Record {
    /// Its replicas of the topic, and those of them that are the preferred leader.
    held: (usize, usize),
    /// It is new, has lost its replicas to a repair, or works for other topics.
    is_welcome: bool,
    lost_ns: Option<u64>,
    spare: Option<Spare>,
    /// While it leads nothing: the time of the next attempt.
    due_ns: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Placement {
    nodes: BTreeMap<i32, Record>,
    growth_due_ns: u64,
}

impl Placement {
    /// `is_new` says that this process sees the topic for the first time.
    pub(super) fn observe(&mut self, now_ns: u64, layout: &Layout, members: &BTreeSet<i32>, spared: &Spared, is_new: bool) {
        let held = |node: i32| {
            let places = || layout.partitions.iter().filter_map(|partition| partition.all.iter().position(|replica| *replica == node));
            (places().count(), places().filter(|place| *place == 0).count())
        };
        // The topic has a partition for each node that was ever measured, and keeps that of an emptied one.
        let without = members.iter().filter(|node| held(**node).0 == 0).count();
        let are_newcomers = !is_new || without + layout.partitions.len() <= members.len();
        let idle: BTreeSet<i32> = layout.idle().collect();
        self.nodes.retain(|node, _| members.contains(node));
        for &node in members {
            let record = self.nodes.entry(node).or_insert_with(|| Record { is_welcome: are_newcomers, ..Record::default() });
            let before = std::mem::replace(&mut record.held, held(node));
            let has_lost = !is_new && (record.held.0 < before.0 || record.held.1 < before.1);
            if has_lost && layout.brokers.contains(&node) {
                record.lost_ns = Some(now_ns);
                record.is_welcome = false;
            } else if has_lost {
                record.is_welcome = record.lost_ns.is_none();
            } else if record.held.0 > before.0 || record.held.1 > before.1 {
                record.lost_ns = None;
            }
            let is_emptied = record.lost_ns.is_some_and(|lost_ns| now_ns < lost_ns + EMPTYING_NS || !record.is_wanted());
            record.spare = match () {
                () if spared.drained.contains(&node) => Some(Spare::Drained),
                () if spared.sick.contains(&node) => Some(Spare::Sick),
                () => is_emptied.then_some(Spare::Emptied),
            };
            let is_resting = record.lost_ns.is_some_and(|lost_ns| now_ns < lost_ns + EMPTYING_NS)
                || matches!(record.spare, Some(Spare::Drained | Spare::Sick));
            record.due_ns = (idle.contains(&node) && !is_resting).then(|| record.due_ns.unwrap_or(now_ns + IDLE_NS));
        }
        if is_new {
            self.growth_due_ns = now_ns + IDLE_NS;
        }
    }

    pub(super) fn spared(&self) -> BTreeMap<i32, Spare> {
        self.nodes.iter().filter_map(|(node, record)| Some((*node, record.spare?))).collect()
    }

    /// The nodes that are up and may get a replica.
    pub(super) fn takers(&self, layout: &Layout) -> Vec<i32> {
        let takes = |node: &i32| self.nodes.get(node).is_some_and(|record| record.spare.is_none() && record.is_wanted());
        layout.brokers.iter().copied().filter(takes).collect()
    }

    /// The node has turned out to work for other topics.
    pub(super) fn welcome(&mut self, node: i32) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.is_welcome = true;
            record.due_ns = Some(0);
        }
    }

    /// One of the nodes that have led nothing for a while.
    pub(super) fn remedy(&mut self, now_ns: u64, layout: &Layout) -> Option<(i32, Remedy)> {
        let (&node, record) = self.nodes.iter_mut().find(|(_, record)| record.due_ns.is_some_and(|due_ns| due_ns <= now_ns))?;
        let mut preferred = (0..).zip(&layout.partitions).filter(|(_, partition)| partition.all.first() == Some(&node)).peekable();
        let has_room = layout.partitions.len() < (PER_NODE_MAX * layout.brokers.len()).min(PARTITIONS_MAX as usize);
        let remedy = match preferred.peek() {
            None if !record.is_wanted() => Remedy::Look,
            None if has_room => Remedy::Add,
            _ => preferred.find(|(_, partition)| partition.in_sync.contains(&node)).map_or(Remedy::Wait, |(index, _)| Remedy::Elect(index)),
        };
        record.due_ns = Some(now_ns + if remedy == Remedy::Look { LOOK_NS } else { IDLE_NS });
        Some((node, remedy))
    }

    /// The partitions that have too few replicas for the cluster as it has grown, with those that they are to have.
    pub(super) fn growth(&mut self, now_ns: u64, layout: &Layout) -> Vec<(i32, Vec<i32>)> {
        if now_ns < self.growth_due_ns {
            return Vec::new();
        }
        self.growth_due_ns = now_ns + IDLE_NS;
        let takers = self.takers(layout);
        let wanted = takers.len().min(REPLICAS);
        let short = (0..).zip(&layout.partitions).filter(|(_, it)| it.all.len() < wanted && it.in_sync.len() == it.all.len());
        let grown = short.map(|(index, partition)| {
            let others = takers.iter().cycle().skip(index as usize).take(takers.len()).filter(|node| !partition.all.contains(node));
            (index, partition.all.iter().chain(others).copied().take(wanted).collect())
        });
        grown.collect()
    }
}

impl Record {
    fn is_wanted(&self) -> bool {
        self.held.0 > 0 || self.is_welcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::promise::Replicas;

    /// A watcher of the nodes 1 to 4.
    #[derive(Default)]
    struct Trial {
        placement: Placement,
        spared: Spared,
        now_s: u64,
    }

    impl Trial {
        /// What it does while the cluster stays like this for two hours. The first replica that is up and not drained leads.
        fn does(&mut self, up: &[i32], partitions: &[&[i32]]) -> Vec<(i32, Remedy)> {
            let partition = |all: &&[i32]| {
                let in_sync = Vec::from_iter(all.iter().copied().filter(|node| up.contains(node)));
                let leader = in_sync.iter().copied().find(|node| !self.spared.drained.contains(node)).unwrap_or(-1);
                Replicas { leader, all: all.to_vec(), in_sync }
            };
            let layout = Layout { brokers: up.to_vec(), partitions: partitions.iter().map(partition).collect(), ..Layout::default() };
            let mut done = Vec::new();
            for _ in 0..720 {
                self.placement.observe(self.now_s * SECOND, &layout, &[1, 2, 3, 4].into(), &self.spared, self.now_s == 0);
                done.extend(self.placement.remedy(self.now_s * SECOND, &layout).filter(|remedy| !done.contains(remedy)));
                self.now_s += 10;
            }
            done
        }
    }

    const ALL: [i32; 4] = [1, 2, 3, 4];
    const EVEN: [&[i32]; 4] = [&[1, 2], &[2, 3], &[3, 4], &[4, 1]];
    const WITHOUT_4: [&[i32]; 4] = [&[1, 2], &[2, 3], &[3, 1], &[2, 1]];

    #[test]
    fn an_emptied_node_gets_nothing_also_from_a_watcher_that_has_not_seen_it_happen() {
        let mut seeing = Trial::default();
        assert_eq!(seeing.does(&ALL, &EVEN), []);
        assert_eq!(seeing.does(&ALL, &WITHOUT_4), [(4, Remedy::Look)]);
        assert_eq!(seeing.placement.spared(), [(4, Spare::Emptied)].into());
        let mut late = Trial::default();
        assert_eq!(late.does(&ALL, &WITHOUT_4), [(4, Remedy::Look)]);
        late.placement.welcome(4);
        assert_eq!(late.does(&ALL, &WITHOUT_4), [(4, Remedy::Add)]);
    }

    #[test]
    fn a_drained_node_gets_nothing() {
        let mut trial = Trial { spared: Spared { drained: [4].into(), ..Spared::default() }, ..Trial::default() };
        assert_eq!(trial.does(&ALL, &EVEN), []);
        assert_eq!(trial.does(&ALL, &EVEN[..3]), [] as [(i32, Remedy); 0]);
    }

    #[test]
    fn a_new_node_gets_a_partition_and_so_does_one_that_is_back_after_a_repair() {
        assert_eq!(Trial::default().does(&ALL, &WITHOUT_4[..3]), [(4, Remedy::Add)]);
        let mut trial = Trial::default();
        assert_eq!(trial.does(&ALL, &EVEN), []);
        assert_eq!(trial.does(&ALL[..3], &WITHOUT_4), []);
        assert_eq!(trial.does(&ALL, &WITHOUT_4), [(4, Remedy::Add)]);
    }

    #[test]
    fn a_node_that_is_back_leads_its_own_partition_again_and_a_new_one_gets_another_up_to_a_limit() {
        let partition = |all: [i32; 2], in_sync: &[i32]| Replicas { leader: 1, all: all.to_vec(), in_sync: in_sync.to_vec() };
        let partitions = vec![partition([1, 2], &[1, 2]), partition([2, 1], &[1, 2]), partition([3, 1], &[1])];
        let mut layout = Layout { brokers: ALL.to_vec(), partitions, ..Layout::default() };
        let mut placement = Placement::default();
        placement.observe(0, &layout, &ALL.into(), &Spared::default(), true);
        assert_eq!(placement.remedy(IDLE_NS - 1, &layout), None);
        let remedies = Vec::from_iter(std::iter::from_fn(|| placement.remedy(IDLE_NS, &layout)));
        assert_eq!(remedies, [(2, Remedy::Elect(1)), (3, Remedy::Wait), (4, Remedy::Add)]);
        layout.partitions.resize(12, partition([1, 2], &[1, 2]));
        assert_eq!(std::iter::from_fn(|| placement.remedy(2 * IDLE_NS, &layout)).last(), Some((4, Remedy::Wait)));
    }

    #[test]
    fn the_topic_of_one_node_grows_with_the_cluster_but_not_onto_a_drained_node() {
        let partitions = vec![Replicas { leader: 1, all: vec![1], in_sync: vec![1] }];
        let layout = Layout { brokers: ALL.to_vec(), partitions, ..Layout::default() };
        let mut placement = Placement::default();
        placement.observe(0, &layout, &ALL.into(), &Spared { drained: [2].into(), ..Spared::default() }, true);
        assert_eq!(placement.growth(IDLE_NS, &layout), [(0, vec![1, 3, 4])]);
    }
}
