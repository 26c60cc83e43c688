//! Decides whether a node has caught up after its start, so that the next one may be stopped. Pure.

use coreline_metadata::MetadataImage;
use coreline_metadata::disks::Disks;
use coreline_wire::ids::BrokerId;

use super::status::node_of;
use crate::quorum::member::QuorumStatus;

/// How far a node is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    /// The sentence says what it waits for.
    Behind(String),
    /// Some replicas have no disk, or no leader to copy from. That must not hold up a start of all nodes, which may bring the leader back.
    ForNow,
    CaughtUp,
}

/// `member` is the node's log in the quorum.
pub(super) fn decide(image: &MetadataImage, status: &QuorumStatus, (id, member): (BrokerId, u64)) -> Readiness {
    let (mut behind, mut leaderless, disks) = (0, 0, Disks::of(image));
    let is_kept_out = image.is_drained_now(id);
    for (tp, p) in image.partitions().filter(|(_, p)| p.replicas.contains(&id) && !p.adding.contains(&id) && !p.isr.contains(&id)) {
        *(if p.leader == BrokerId::NONE || disks.is_offline(id, tp) || is_kept_out { &mut leaderless } else { &mut behind }) += 1;
    }
    // While the log of a lost disk is still a voter, the loss of one more disk ends the quorum for good.
    let has_lost_voter = status.voters.iter().flatten().any(|voter| node_of(image, *voter).is_none());
    if behind > 0 {
        Readiness::Behind(format!("catching up: {behind} of this node's replicas are not in sync"))
    } else if has_lost_voter && !status.voters.iter().all(|voters| voters.contains(&member)) {
        Readiness::Behind("catching up: the metadata quorum has not replaced a lost voter yet".to_owned())
    } else if leaderless > 0 {
        Readiness::ForNow
    } else {
        Readiness::CaughtUp
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::testing::World;

    #[test]
    fn a_node_waits_for_its_replicas_and_its_vote_but_not_for_a_missing_leader() {
        let mut world = World::cluster(2);
        world.create_with_assignment("t", vec![vec![1, 2]]);
        let of_second = |world: &World, lost_voter: Option<u64>| {
            let member = |id| world.image.broker(BrokerId::new(id)).unwrap().node.as_ref().unwrap().member;
            let status = QuorumStatus { voters: vec![lost_voter.into_iter().chain([member(1)]).collect()], ..QuorumStatus::default() };
            decide(&world.image, &status, (BrokerId::new(2), member(2)))
        };
        assert_eq!(of_second(&world, None), Readiness::CaughtUp);
        assert!(matches!(of_second(&world, Some(u64::MAX)), Readiness::Behind(why) if why.contains("lost voter")));
        world.join(2);
        assert!(matches!(of_second(&world, None), Readiness::Behind(why) if why.contains("1 of this node's replicas")));
        world.fence(1);
        assert_eq!(of_second(&world, None), Readiness::ForNow);
    }
}
