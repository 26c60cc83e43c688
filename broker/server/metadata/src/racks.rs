//! `RackRules`: what a topic asks of racks, with `min.insync.racks` and `leader.racks`. Pure.
//!
//! Leaders and the controller apply the same rules, each to the image that has the ISR in question. The rack of a member of an ISR cannot
//! change, because a node leaves all ISRs when it registers.

use std::collections::BTreeSet;
use std::sync::Arc;

use coreline_wire::ids::BrokerId;

use crate::{BrokerImage, MetadataImage, feature};

/// The setting with the number of racks that must have a record, for topics and for all brokers.
pub const MIN_RACKS_KEY: &str = "min.insync.racks";
/// The setting with the racks that are to lead, likewise.
pub const LEADER_RACKS_KEY: &str = "leader.racks";

/// The rules of one topic. The default asks for nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RackRules {
    /// `None` for 1.
    min: Option<usize>,
    /// The best first.
    leader_racks: Vec<String>,
    /// The nodes that have a rack, by id. Empty without a rule.
    racks: Vec<(BrokerId, Arc<str>)>,
}

impl RackRules {
    /// The rules of the topic with this name.
    pub fn of(image: &MetadataImage, topic: &str) -> RackRules {
        let own = image.topic_config(topic);
        RackRules::with(image, |key| Some(own?.get(key)?))
    }

    /// The rules of a topic that has these settings of its own.
    pub fn with<'a>(image: &'a MetadataImage, own: impl Fn(&str) -> Option<&'a str>) -> RackRules {
        if !image.has_rack_rules() {
            return RackRules::default();
        }
        let value = |key: &str| own(key).or_else(|| image.cluster_texts(key).next());
        let min = value(MIN_RACKS_KEY).and_then(asked_racks);
        let names = value(LEADER_RACKS_KEY).unwrap_or_default().split(',').map(str::trim);
        let leader_racks = Vec::from_iter(names.filter(|name| !name.is_empty()).map(str::to_owned));
        let has_rule = min.is_some() || !leader_racks.is_empty();
        let racks = image.brokers().take_while(|_| has_rule).filter_map(|node| Some((node.id, node.rack.clone()?)));
        RackRules { min, racks: racks.collect(), leader_racks }
    }

    /// `min.insync.racks`.
    pub fn min(&self) -> usize {
        self.min.unwrap_or(1)
    }

    /// `leader.racks`.
    pub fn leader_racks(&self) -> &[String] {
        &self.leader_racks
    }

    /// The racks that these nodes are in, from 1 to [`RackRules::min`]. A node without a rack could stand anywhere, so it adds none.
    pub fn count(&self, nodes: &[BrokerId]) -> usize {
        let Some(min) = self.min else { return 1 };
        let named = || nodes.iter().filter_map(|id| self.rack(*id));
        let distinct = named().enumerate().filter(|(place, rack)| !named().take(*place).any(|earlier| earlier == *rack));
        distinct.count().clamp(1, min)
    }

    /// True if these nodes are in enough racks.
    pub fn are_met_by(&self, nodes: &[BrokerId]) -> bool {
        self.count(nodes) == self.min()
    }

    /// The size that an ISR with these members needs: min ISR, and at least one more member if it lacks a rack.
    pub fn needed(&self, members: &[BrokerId], min_isr: usize) -> usize {
        if self.are_met_by(members) { min_isr } else { min_isr.max(members.len() + 1) }
    }

    /// The place of a node's rack in `leader.racks`. All other nodes share the place after the last.
    pub fn rank(&self, node: BrokerId) -> usize {
        let rack = self.rack(node);
        self.leader_racks.iter().position(|name| Some(name.as_str()) == rack).unwrap_or(self.leader_racks.len())
    }

    /// The same replicas with one from their best rack in front, or `None` if one is there. Of several, that is the `leader`, so that
    /// nothing has to move; otherwise they take turns.
    pub fn reordered(&self, replicas: &[BrokerId], leader: BrokerId, turn: usize) -> Option<Vec<BrokerId>> {
        let best_rank = replicas.iter().map(|id| self.rank(*id)).min().filter(|rank| *rank < self.rank(replicas[0]))?;
        let mut best = Vec::from_iter(replicas.iter().copied().filter(|id| self.rank(*id) == best_rank));
        best.sort_unstable();
        let first = if best.contains(&leader) { leader } else { best[turn % best.len()] };
        Some([first].into_iter().chain(replicas.iter().copied().filter(|id| *id != first)).collect())
    }

    fn rack(&self, node: BrokerId) -> Option<&str> {
        let at = self.racks.binary_search_by_key(&node, |(id, _)| *id).ok()?;
        Some(&self.racks[at].1)
    }
}

/// The number in a value of `min.insync.racks`, if it is above 1.
pub fn asked_racks(value: &str) -> Option<usize> {
    value.trim().parse().ok().filter(|racks| *racks > 1)
}

impl MetadataImage {
    /// True in a cluster whose nodes all obey [`RackRules`].
    pub fn has_rack_rules(&self) -> bool {
        self.is_cluster() && self.has_level(feature::RACK, 1)
    }

    /// The racks that have a node which takes new replicas.
    pub fn open_racks(&self) -> BTreeSet<&str> {
        let is_open = |node: &&Arc<BrokerImage>| !self.is_decommissioning(node.id) && !self.is_cordoned(node.id);
        self.brokers().filter(is_open).filter_map(|node| node.rack.as_deref()).collect()
    }

    /// True unless all these nodes have the same rack, or all have none.
    pub(crate) fn are_apart(&self, nodes: &[BrokerId]) -> bool {
        let rack = |id: BrokerId| self.broker(id).and_then(|node| node.rack.as_deref());
        nodes.iter().any(|id| rack(*id) != rack(nodes[0]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId::new).collect()
    }

    /// Nodes 1 and 2 are in rack a, 3 and 4 in b, 5 in c, and 6 in none.
    fn rules(min: Option<usize>, leader_racks: &[&str]) -> RackRules {
        let racks = (1..).zip(["a", "a", "b", "b", "c"]).map(|(id, rack)| (BrokerId::new(id), Arc::from(rack)));
        RackRules { min, leader_racks: leader_racks.iter().map(ToString::to_string).collect(), racks: racks.collect() }
    }

    #[test]
    fn an_isr_that_lacks_a_rack_needs_one_more_member() {
        for (min, isr, needed) in [
            (None, &[1, 2][..], 2),
            (None, &[6], 2),
            (Some(2), &[1, 3], 2),
            (Some(2), &[1, 2], 3),
            (Some(2), &[1, 2, 6], 4),
            (Some(2), &[], 2),
            (Some(3), &[1, 2, 3, 4], 5),
            (Some(3), &[1, 3, 5], 2),
        ] {
            assert_eq!(rules(min, &[]).needed(&ids(isr), 2), needed, "{min:?} racks of {isr:?}");
        }
    }

    #[test]
    fn the_best_rack_comes_first_and_its_replicas_take_turns() {
        let order = |racks: &[&str], replicas: &[i32], leader: i32, turn| rules(None, racks).reordered(&ids(replicas), leader.into(), turn);
        assert_eq!(order(&["b", "a"], &[1, 4, 3], 1, 0), Some(ids(&[3, 1, 4])));
        assert_eq!(order(&["b", "a"], &[1, 4, 3], 1, 1), Some(ids(&[4, 1, 3])));
        assert_eq!(order(&["b", "a"], &[1, 4, 3], 3, 1), Some(ids(&[3, 1, 4])), "it leads already");
        assert_eq!(order(&["b", "a"], &[6, 5, 2], 6, 0), Some(ids(&[2, 6, 5])));
        for racks in [&[][..], &["x"], &["x", "a"]] {
            assert_eq!(order(racks, &[2, 1, 3], 3, 0), None, "{racks:?}");
        }
    }
}
