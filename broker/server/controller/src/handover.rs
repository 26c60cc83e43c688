//! Decides the planned changes of leader: a preferred replica's return, an election by command, a drain, the end of a reassignment.
//!
//! Such a change takes two steps. The controller names a successor in the partition's state. The leader asks for the change when the
//! successor has every record that was acknowledged, also with `acks=1`. A leader that has failed or has a bad disk is replaced at once,
//! and one with a slow disk goes after a second. The data plane's `partition/election/handover.rs` is the leader's side.
//! `ReplicaState::is_move_complete` says when a reassignment may end.

use coreline_metadata::MetadataImage;
use coreline_wire::ids::BrokerId;

use super::changes::Changes;
use super::decision::Decision;
use super::replica_state::Nodes;
use crate::api::{ControllerResponse, Handover};

/// Lets the successors lead. A request for the current partition epoch always moves it, so the leader learns that it is settled.
pub(super) fn hand_over(image: &MetadataImage, leader: BrokerId, ready: &[Handover]) -> Decision<ControllerResponse> {
    let nodes = Nodes::of(image);
    let mut changes = Changes::new(image, &nodes);
    for asked in ready {
        // A new run of either node, or another successor, has moved the partition epoch.
        if changes.get(asked.partition).is_some_and(|now| now.leader == leader && now.partition_epoch == asked.partition_epoch) {
            changes.edit(asked.partition, |state| {
                state.hand_over();
                super::set_aside::release_followers(image, state);
            });
        }
    }
    Decision { records: changes.into_records(), answer: ControllerResponse::Maintained }
}
