//! Commits without a late follower: when a topic allows them, and how the metadata say which replicas may lack committed records. Pure.
//!
//! A leader asks for a [`Slack`] and uses it once it is published. While a partition has one, nobody leaves the ELR by time, and an
//! elected replica leads only after a comparison with so many members that they cannot all lack a committed record. A leader ends the
//! slack when its whole ISR has all such records. The dataplane's `partition/replica/majority.rs` is the leader's side, and
//! `partition/election/comparison.rs` the successor's.

use std::sync::Arc;

use coreline_wire::ids::BrokerId;
use serde::{Deserialize, Serialize};

use crate::config::Value;
use crate::objective::isr_floor;
use crate::racks::RackRules;
use crate::{MetadataImage, PartitionImage, feature};

/// The setting that says how long a batch waits for all replicas in sync, for topics and for all brokers.
pub const COMMIT_WAIT_KEY: &str = "replica.commit.wait.ms";
/// Without that setting the wait is this part of the latency objective. The rest is left for the request's other stages.
const WAITS_IN_OBJECTIVE: u64 = 4;
/// Without an objective, a follower counts as late with a batch that it stores after this time.
const LATE_US: u64 = 10_000;
/// Most followers that a commit leaves out. It bounds the sets that [`CommitRule::slack`] tries.
const SLACK_MAX: usize = 3;

/// The members of the ISR and the ELR that may lack committed records. Records and snapshots store its fields in this order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slack {
    /// Every other member has all of them.
    pub members: Vec<BrokerId>,
    /// At most so many of `members` lack any.
    pub count: usize,
    /// The highest broker epoch when the controller granted it. A node with a higher one has started since, perhaps from a snapshot.
    pub broker_epoch: i64,
}

impl Slack {
    /// True if all these replicas may lack the same record. If not, the longest of their logs has every committed one.
    pub fn allows(&self, lacking: impl IntoIterator<Item = BrokerId>) -> bool {
        lacking.into_iter().enumerate().all(|(before, id)| before < self.count && self.members.contains(&id))
    }

    /// True if it allows all that `other` does.
    pub fn covers(&self, other: &Slack) -> bool {
        self.count >= other.count && other.members.iter().all(|id| self.members.contains(id))
    }
}

/// What the settings of a topic allow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitRule {
    /// How long a batch waits for all replicas in sync.
    pub wait_us: u64,
    /// A follower that stores a batch later than this is late.
    pub late_us: u64,
    /// The nodes that have a rack.
    racks: Vec<(BrokerId, Arc<str>)>,
}

impl CommitRule {
    /// The rule of the topic with this name; `None` if its batches wait for all replicas in sync.
    pub fn of(image: &MetadataImage, topic: &str) -> Option<CommitRule> {
        if !image.is_cluster() || !image.has_level(feature::SAFETY, 1) || image.keeps_slow_followers(topic) {
            return None;
        }
        let objective_us = image.latency_objective_us();
        let wait_us = match image.topic_value(topic, COMMIT_WAIT_KEY) {
            Some(Value::Int(ms)) => u64::try_from(ms).ok()? * 1_000,
            _ => objective_us? / WAITS_IN_OBJECTIVE,
        };
        let racks = image.brokers().filter_map(|node| Some((node.id, node.rack.clone()?))).collect();
        Some(CommitRule { wait_us, late_us: objective_us.unwrap_or(LATE_US), racks })
    }

    /// A rule for nodes without racks.
    pub fn with_wait(wait_us: u64) -> CommitRule {
        CommitRule { wait_us, late_us: LATE_US, racks: Vec::new() }
    }

    /// The slack for a partition with this ISR, such that any followers that it allows leave enough replicas in enough racks.
    ///
    /// One of those is outside the leader's rack if the ISR has any. So the rest can still compare their logs when that rack is lost.
    pub fn slack(&self, partition: &PartitionImage, isr: &[BrokerId], min_isr: usize, rules: &RackRules) -> Option<Slack> {
        // A change that is under way ends with an election or with other replicas, which need all members to be complete.
        if partition.is_moving() || partition.successor().is_some() || !partition.elr.is_empty() {
            return None;
        }
        let rack = |id: BrokerId| self.racks.iter().find(|(node, _)| *node == id).map(|(_, rack)| rack);
        let are_apart = |nodes: &[BrokerId]| nodes.iter().any(|id| rack(*id) != rack(partition.leader));
        let floor = isr_floor(partition.replicas.len(), min_isr);
        let is_enough = |nodes: &[BrokerId]| {
            let has_other_rack = are_apart(nodes) || !are_apart(isr) || crate::planted::planted!(LastRackSkipped);
            nodes.len() >= floor && rules.are_met_by(nodes) && has_other_rack
        };
        let members = Vec::from_iter(isr.iter().copied().filter(|id| *id != partition.leader && is_enough(&without(isr, *id))));
        let count = (1..=members.len().min(SLACK_MAX)).take_while(|count| spares_any(isr, &members, *count, &is_enough)).last()?;
        Some(Slack { members, count, broker_epoch: 0 })
    }
}

/// True if `nodes` are enough without any `count` of the `candidates`.
fn spares_any(nodes: &[BrokerId], candidates: &[BrokerId], count: usize, is_enough: &impl Fn(&[BrokerId]) -> bool) -> bool {
    let spares = |(at, id): (usize, &BrokerId)| spares_any(&without(nodes, *id), &candidates[at + 1..], count - 1, is_enough);
    is_enough(nodes) && (count == 0 || candidates.iter().enumerate().all(spares))
}

fn without(nodes: &[BrokerId], absent: BrokerId) -> Vec<BrokerId> {
    nodes.iter().copied().filter(|id| *id != absent).collect()
}

#[cfg(test)]
mod tests {
    use coreline_wire::ids::LeaderEpoch;

    use super::*;

    /// The slack of a partition that node 0 leads, with a replica in each of these racks.
    fn slack(racks: &str, in_sync: usize, min_isr: usize) -> Option<(Vec<i32>, usize)> {
        let replicas = Vec::from_iter((0..racks.len() as i32).map(BrokerId::new));
        let racks = replicas.iter().zip(racks.chars()).map(|(id, rack)| (*id, Arc::from(rack.to_string()))).collect();
        let partition = PartitionImage::new(&replicas, &replicas[..in_sync], replicas[0], LeaderEpoch::ZERO);
        let slack = CommitRule { racks, ..CommitRule::with_wait(0) }.slack(&partition, &partition.isr, min_isr, &RackRules::default())?;
        Some((slack.members.iter().map(|id| id.get()).collect(), slack.count))
    }

    #[test]
    fn a_commit_needs_min_isr_a_majority_two_replicas_and_another_rack() {
        assert_eq!([slack("aaa", 3, 1), slack("abc", 3, 2), slack("abb", 3, 2)], [(); 3].map(|()| Some((vec![1, 2], 1))));
        assert_eq!([slack("aaa", 3, 3), slack("aaa", 2, 1), slack("aa", 2, 1), slack("aaaa", 3, 2)], [None, None, None, None]);
        assert_eq!(slack("aab", 3, 2), Some((vec![1], 1)));
        assert_eq!([slack("aaaaa", 5, 2), slack("aaabb", 5, 2)], [2, 1].map(|count| Some((vec![1, 2, 3, 4], count))));
    }

    #[test]
    fn a_comparison_needs_one_more_than_the_slack_or_a_replica_outside_it() {
        let slack = Slack { members: vec![1.into(), 2.into()], count: 1, broker_epoch: 0 };
        let allows = |nodes: &[i32]| slack.allows(nodes.iter().copied().map(BrokerId::new));
        assert_eq!([&[][..], &[1], &[2], &[1, 2], &[0]].map(allows), [true, true, true, false, false]);
    }
}
