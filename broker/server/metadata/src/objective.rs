//! The latency objective in the metadata, and the rule for how few replicas may have a record for its sake. Pure.
//!
//! Leaders and the controller apply the same rule, each to the metadata that it has.

use coreline_wire::ids::{BrokerId, TopicPartition};

use crate::config::Value;
use crate::disks::Disks;
use crate::planted::planted;
use crate::racks::RackRules;
use crate::{MetadataImage, PartitionImage};

/// The setting with the p99 of Produce that the cluster tries to hold.
pub const OBJECTIVE_KEY: &str = "latency.objective.ms";
/// The setting that says for how long a sick node is set aside.
pub(crate) const RETURN_KEY: &str = "replica.slow.return.ms";
/// The setting of a topic that waits for slow and sick followers where it is `false`.
pub const EVICTION_KEY: &str = "replica.slow.eviction.enable";

/// The fewest replicas that a commit needs, and that probation leaves in the ISR: min ISR, a majority of the replicas, and two.
pub fn isr_floor(replicas: usize, min_isr: usize) -> usize {
    if planted!(CommittedBelowFloor) { 1 } else { min_isr.max(replicas / 2 + 1).max(2) }
}

impl MetadataImage {
    /// The objective of a cluster in microseconds, if it has one. A node that runs alone may also have it in its own settings.
    pub fn latency_objective_us(&self) -> Option<u64> {
        match self.cluster_value(OBJECTIVE_KEY)? {
            Value::Int(ms) => Some(ms.unsigned_abs() * 1_000),
            _ => None,
        }
    }

    pub(crate) fn keeps_slow_followers(&self, topic: &str) -> bool {
        let stored = self.topic_config(topic).and_then(|settings| settings.get(EVICTION_KEY));
        stored.is_some_and(|value| value.trim().eq_ignore_ascii_case("false"))
    }

    /// True if a partition can do without the members of its ISR that do not `stay`. A member that is drained, is stopping or has a bad
    /// disk may be gone at any moment, so it does not count toward the floor. The floor includes the racks that the topic asks for, and in
    /// any case a second one if the replicas have one: nobody should lose a site's records for the sake of latency.
    pub fn has_floor(
        &self,
        disks: &Disks,
        (tp, partition): (TopicPartition, &PartitionImage),
        min_isr: usize,
        stays: impl Fn(BrokerId) -> bool,
    ) -> bool {
        let has_sound_disk = |id: BrokerId| !disks.refuses(id, tp) && !disks.damaged.contains(&(id, tp));
        let is_firm = |id: BrokerId| stays(id) && self.is_active(id) && !self.is_drained(id) && has_sound_disk(id);
        let firm = Vec::from_iter(partition.isr.iter().copied().filter(|id| is_firm(*id)));
        if partition.is_moving() || firm.len() < isr_floor(partition.replicas.len(), min_isr) {
            return false;
        }
        // Otherwise there is no rack to lose, and the settings need not be read.
        if !self.are_apart(&partition.replicas) {
            return true;
        }
        self.are_apart(&firm) && self.topic_name(tp.topic).is_some_and(|topic| RackRules::of(self, topic).are_met_by(&firm))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_is_min_isr_a_majority_and_two() {
        let cases = [((1, 1), 2), ((2, 1), 2), ((3, 1), 2), ((3, 2), 2), ((3, 3), 3), ((4, 2), 3), ((5, 2), 3), ((5, 4), 4)];
        for ((replicas, min_isr), floor) in cases {
            assert_eq!(isr_floor(replicas, min_isr), floor, "{replicas} replicas, min ISR {min_isr}");
        }
    }
}
