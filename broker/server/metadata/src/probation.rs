//! The controller's verdict on a sick node as the metadata keep it, and the ISRs that can spare such a node. Pure.
//!
//! It is a setting of the node, which earlier releases carry along unread. `cluster/sick/probation.rs` of the broker finds the verdicts.

use std::fmt;

use coreline_wire::ids::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::disks::Disks;
use crate::{ConfigResource, MetadataImage, PartitionImage};

/// The setting of a node that holds its last [`Verdict`].
pub const PROBATION_KEY: &str = "broker.probation";
/// The setting of a node by which an operator takes its leads and its places in ISRs, without its help.
pub const DRAINED_NOW_KEY: &str = "broker.drained.now";

/// What the cluster remembers of a node that is sick, or was.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// What follows from it.
    pub effect: Effect,
    /// The broker epoch of the run that was judged. A restart ends the probation, and leaves the count.
    pub epoch: i64,
    /// The node's probations since it was last sound for long, this one included.
    pub count: u32,
    /// The part and the evidence, as a clause about the node.
    pub reason: String,
}

/// What follows from a [`Verdict`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum Effect {
    /// The node is set aside.
    Enforced,
    /// Health names the node, and nothing moves.
    Advised,
    /// Nothing: the node is sound again.
    Over,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} epoch={} count={} {}", self.effect, self.epoch, self.count, self.reason)
    }
}

impl Verdict {
    fn parse(text: &str) -> Option<Verdict> {
        let mut words = text.splitn(4, ' ');
        Some(Verdict {
            effect: words.next()?.parse().ok()?,
            epoch: words.next()?.strip_prefix("epoch=")?.parse().ok()?,
            count: words.next()?.strip_prefix("count=")?.parse().ok()?,
            reason: words.next()?.to_owned(),
        })
    }
}

impl MetadataImage {
    /// The last verdict on a node, also if it is over.
    pub fn verdict(&self, id: BrokerId) -> Option<Verdict> {
        Verdict::parse(self.config(&ConfigResource::broker(id))?.get(PROBATION_KEY)?)
    }

    /// The verdict on a node's present run, while it lasts.
    pub fn probation(&self, id: BrokerId) -> Option<Verdict> {
        let epoch = self.broker(id)?.epoch;
        self.verdict(id).filter(|verdict| verdict.epoch == epoch && verdict.effect != Effect::Over)
    }

    /// True after `coreline cluster drain --now`.
    pub fn is_drained_now(&self, id: BrokerId) -> bool {
        self.is_drained(id) && self.is_set(id, DRAINED_NOW_KEY)
    }

    /// True if the node leads nothing that another can lead, is in no ISR that can spare it, and does not lead the quorum.
    pub fn is_set_aside(&self, id: BrokerId) -> bool {
        self.is_drained_now(id) || self.probation(id).is_some_and(|verdict| verdict.effect == Effect::Enforced)
    }

    /// All such nodes.
    pub fn set_aside(&self) -> Vec<BrokerId> {
        self.brokers().map(|broker| broker.id).filter(|id| self.is_set_aside(*id)).collect()
    }

    /// True if the ISR of a partition can do without all nodes that are `set_aside`, and its topic allows that.
    pub fn can_spare(
        &self,
        disks: &Disks,
        (tp, partition): (TopicPartition, &PartitionImage),
        min_isr: usize,
        set_aside: &[BrokerId],
    ) -> bool {
        let is_allowed = self.topic_name(tp.topic).is_some_and(|topic| !self.keeps_slow_followers(topic));
        is_allowed && self.has_floor(disks, (tp, partition), min_isr, |id| !set_aside.contains(&id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verdict_is_read_as_it_was_written_and_other_text_is_none() {
        for effect in [Effect::Enforced, Effect::Advised, Effect::Over] {
            let verdict = Verdict { effect, epoch: 17, count: 2, reason: "its shard 1 is stuck".to_owned() };
            assert_eq!(Verdict::parse(&verdict.to_string()), Some(verdict));
        }
        for text in ["", "enforced", "enforced epoch=1 count=x why", "pardoned epoch=1 count=1 why"] {
            assert_eq!(Verdict::parse(text), None, "{text}");
        }
    }
}
