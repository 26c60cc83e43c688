//! Decides what happens to partitions while a node is set aside: on probation, or drained with `--now`.
//!
//! Which node goes on probation is decided in the broker's `cluster/sick/probation.rs`.
//!
//! Its leads go to any other replica in sync that works, and it leaves each ISR that keeps its floor without it. The leaders keep it out
//! by the same rule, and admit it as soon as an ISR needs it. No replica is removed or copied for it.

use coreline_metadata::MetadataImage;
use coreline_metadata::probation::{PROBATION_KEY, Verdict};
use coreline_metadata::replay::replay_batch;
use coreline_wire::ids::BrokerId;
use serde::{Deserialize, Serialize};

use super::changes::Changes;
use super::decision::Decision;
use super::disks::set;
use super::replica_state::{Nodes, ReplicaState};
use crate::api::ControllerResponse;

/// A change of the verdict on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ruling {
    /// The node.
    pub id: BrokerId,
    /// `None` forgets the last one.
    pub verdict: Option<Verdict>,
    /// The node cannot take part in a planned change of leader, so its leads move at once.
    pub is_helpless: bool,
}

/// Stores a verdict, with all that follows from it in the same entry.
pub(super) fn judge(image: &MetadataImage, ruling: &Ruling) -> Decision<ControllerResponse> {
    let note = image.broker(ruling.id).and_then(|_| set(image, ruling.id, PROBATION_KEY, ruling.verdict.as_ref().map(Verdict::to_string)));
    let mut records = Vec::from_iter(note);
    let mut after = image.clone();
    replay_batch(&mut after, &mut Default::default(), &records);
    let nodes = Nodes::of(&after);
    let mut changes = Changes::new(&after, &nodes);
    relieve_all(&mut changes, ruling.is_helpless.then_some(ruling.id));
    records.extend(changes.into_records());
    Decision { records, answer: ControllerResponse::Maintained }
}

/// Applies the rule to all partitions.
pub(super) fn relieve_all(changes: &mut Changes<'_>, helpless: Option<BrokerId>) {
    let (image, set_aside) = (changes.image, &changes.nodes.set_aside);
    if set_aside.is_empty() {
        return;
    }
    for (tp, _) in image.partitions().filter(|(_, partition)| partition.isr.iter().any(|id| set_aside.contains(id))) {
        changes.edit(tp, |state| {
            let leader = state.now.leader;
            match state.relief().filter(|_| set_aside.contains(&leader)) {
                Some(better) if helpless == Some(leader) || image.is_drained_now(leader) => state.lead(better),
                Some(better) => state.pass_lead(better),
                None => {}
            }
            release_followers(image, state);
        });
    }
}

/// Takes the followers that are set aside out of an ISR that can spare them.
pub(super) fn release_followers(image: &MetadataImage, state: &mut ReplicaState<'_>) {
    let nodes = state.nodes;
    let min_isr = state.now.min_isr(state.promise.min_insync_replicas);
    for &id in &nodes.set_aside {
        if id != state.now.leader && image.can_spare(&nodes.disks, (state.id, &state.now), min_isr, &nodes.set_aside) {
            state.leave_isr(id);
        }
    }
}
