//! Decides the ISR changes that leaders ask for (KIP-497, KIP-903).
//!
//! A change that names the current partition epoch moves that epoch, even if it is refused. The leader then sees in the image that its
//! request is settled, and a delayed copy of the request cannot take effect later.
//!
//! An ISR of one replica that is not the leader asks for that replica to lead (`partition/election/succession.rs`).

use std::sync::Arc;

use coreline_metadata::slack::Slack;
use coreline_metadata::{MetadataImage, feature};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::BrokerId;

use super::changes::Changes;
use super::decision::Decision;
use super::replica_state::{Fitness, Nodes, ReplicaState};
use crate::api::{ApiError, IsrChange};

/// Returns one result per change, in order.
pub(super) fn alter_partitions(
    image: &MetadataImage,
    broker: BrokerId,
    broker_epoch: i64,
    asked: &[IsrChange],
) -> Decision<Vec<Result<(), ApiError>>> {
    let asked = asked.iter().map(|change| (change, ()));
    alter(image, (broker, broker_epoch), asked, |state, isr, ()| {
        let is_handover = state.now.leader == broker && !isr.contains(&broker);
        if is_handover && state.now.unclean_epoch == state.now.leader_epoch {
            // The election goes on. The successor's log may contradict that of the leader, and of all that have copied from it.
            state.lead_unclean(isr[0]);
        } else if is_handover && state.now.isr.contains(&isr[0]) {
            state.lead(isr[0]);
        } else {
            state.set_isr(isr);
        }
        Ok(())
    })
}

/// The same for changes of the slack. Only the leader knows that one may end, and it is free to use less than it has asked for.
pub(super) fn alter_slacks(
    image: &MetadataImage,
    broker: BrokerId,
    broker_epoch: i64,
    asked: &[(IsrChange, Option<Slack>)],
) -> Decision<Vec<Result<(), ApiError>>> {
    let highest_epoch = super::registration::highest_epoch(image);
    alter(image, (broker, broker_epoch), asked.iter().map(|(change, slack)| (change, slack.as_ref())), |state, isr, slack| {
        let (now, refuse) = (&state.now, |message: &str| Err(ApiError::new(ErrorCode::InvalidRequest, message)));
        // A smaller ISR leaves its former members in the ELR, and those may lack records.
        if now.leader != broker || !now.isr.iter().all(|id| isr.contains(id)) || !state.suffice(isr) {
            return refuse("The slack changes only with an ISR that is large enough, and that loses no member.");
        }
        let is_wider = |slack: &Slack| !slack.members.contains(&broker) && now.slack.as_ref().is_none_or(|before| slack.covers(before));
        if slack.is_some_and(|slack| !is_wider(slack) || !now.elr.is_empty() || !image.has_level(feature::SAFETY, 1)) {
            return refuse("A slack needs safety.version 1 and an empty ELR, and can only grow or end.");
        }
        state.set_isr(isr);
        state.now.slack = slack.map(|slack| Arc::new(Slack { broker_epoch: highest_epoch, ..slack.clone() }));
        Ok(())
    })
}

/// Passes each change whose new ISR is valid to `make`.
fn alter<'a, T>(
    image: &MetadataImage,
    sender: (BrokerId, i64),
    asked: impl Iterator<Item = (&'a IsrChange, T)>,
    make: impl Fn(&mut ReplicaState<'_>, &[BrokerId], T) -> Result<(), ApiError>,
) -> Decision<Vec<Result<(), ApiError>>> {
    let nodes = Nodes::of(image);
    let mut changes = Changes::new(image, &nodes);
    let one = |(change, more): (&IsrChange, T)| {
        let result = changes.edit(change.partition, |state| {
            let checked = check(image, state, sender, change);
            if change.partition_epoch == state.now.partition_epoch {
                state.now.partition_epoch += 1;
            }
            make(state, &checked?, more)
        });
        result.unwrap_or_else(|| Err(ApiError::new(ErrorCode::UnknownTopicId, format!("Partition {} does not exist.", change.partition))))
    };
    let answer = asked.map(one).collect();
    Decision { records: changes.into_records(), answer }
}

/// Returns the new ISR.
fn check(image: &MetadataImage, state: &ReplicaState<'_>, sender: (BrokerId, i64), change: &IsrChange) -> Result<Vec<BrokerId>, ApiError> {
    let (now, disks) = (&state.now, &state.nodes.disks);
    let refuse = |code, message: String| Err(ApiError::new(code, message));
    let is_current = |(id, epoch): (BrokerId, i64)| image.broker(id).is_some_and(|broker| broker.epoch == epoch);
    if !is_current(sender) {
        return refuse(ErrorCode::StaleBrokerEpoch, format!("Broker epoch {} of node {} is not the current one.", sender.1, sender.0));
    }
    let is_nomination = matches!(change.isr[..], [(only, _)] if may_nominate(state, sender.0, only));
    let may_ask = now.leader == sender.0 || is_nomination || change.isr == [sender] && may_take_over(state, sender.0);
    if !may_ask || now.leader_epoch != change.leader_epoch {
        return refuse(ErrorCode::FencedLeaderEpoch, format!("The leader is {} in epoch {}.", now.leader, now.leader_epoch));
    }
    if now.partition_epoch != change.partition_epoch {
        return refuse(ErrorCode::InvalidUpdateVersion, format!("The partition epoch is {}.", now.partition_epoch));
    }
    let isr: Vec<BrokerId> = now.replicas.iter().copied().filter(|id| change.isr.iter().any(|(member, _)| member == id)).collect();
    let names_successor = matches!(isr[..], [only] if !now.isr.contains(&only) || now.may_lack(now.leader));
    if isr.len() != change.isr.len() || !(isr.contains(&now.leader) || names_successor || is_nomination) {
        return refuse(ErrorCode::InvalidRequest, format!("The ISR must have the leader and distinct replicas of {:?}.", now.replicas));
    }
    // A member that stays needs no check: fencing or a new registration would have moved the partition epoch.
    // A damaged replica that is out of the ISR may be emptied at any time.
    let is_usable = |id| !disks.damaged.contains(&(id, change.partition)) && !disks.is_offline(id, change.partition);
    let may_join = |(id, epoch)| image.is_active(id) && is_current((id, epoch)) && is_usable(id);
    let is_ineligible = |member: &&(BrokerId, i64)| !(now.isr.contains(&member.0) || may_join(**member));
    match change.isr.iter().find(is_ineligible) {
        Some((id, _)) => refuse(ErrorCode::IneligibleReplica, format!("Node {id} is fenced, is stopping, has restarted or is damaged.")),
        None => Ok(isr),
    }
}

/// True if a follower is eligible, and enough replicas are live to take writes without the leader.
pub(super) fn may_take_over(state: &ReplicaState<'_>, id: BrokerId) -> bool {
    // With a slack the ELR also has members while the leader gets along without them.
    let is_needless = state.now.slack.is_some() && state.suffice(&state.now.isr) && !state.now.may_lack(state.now.leader);
    state.now.elr.contains(&id) && !is_needless && can_replace_leader(state, id)
}

/// True if a follower outside the ISR may name one inside it as the leader. Only an ISR that commits nothing is given up for that.
fn may_nominate(state: &ReplicaState<'_>, sender: BrokerId, nominee: BrokerId) -> bool {
    let now = &state.now;
    let is_outside = now.replicas.contains(&sender) && !now.isr.contains(&sender) && !now.elr.contains(&sender);
    let is_short = !state.suffice(&now.isr);
    is_outside && is_short && nominee != now.leader && now.isr.contains(&nominee) && can_replace_leader(state, nominee)
}

fn can_replace_leader(state: &ReplicaState<'_>, id: BrokerId) -> bool {
    let (now, nodes) = (&state.now, state.nodes);
    let is_able = |id: BrokerId| nodes.is_active(id) && nodes.fitness(state.id, id) <= Fitness::SetAside;
    let others = Vec::from_iter(now.replicas.iter().copied().filter(|id| *id != now.leader && is_able(*id)));
    is_able(id) && state.suffice(&others)
}
