//! Decides the next change of the quorum's members from the registered nodes. Pure.
//!
//! Every registered log is a member. One of them votes in a cluster of one or two nodes, three from three nodes on, five on request. A
//! voter stays until its log is replaced, its node is decommissioned, or another can vote that is in an emptier rack or takes the place of
//! a node under repair (`absences.rs`). Only a node that is live and has caught up gets a vote.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coreline_metadata::MetadataImage;
use coreline_wire::ids::BrokerId;

use crate::quorum::member::{MemberChange, QuorumStatus};

/// Voters of a cluster with at least as many nodes.
pub(in crate::cluster) const VOTERS: usize = 3;
/// A member that lacks more entries has not caught up.
const LAG_MAX: u64 = 16;
/// A member that has not answered the leader for this long does not count as present.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// A registered node.
#[derive(Clone, Debug)]
pub(in crate::cluster) struct Candidate {
    member: u64,
    rack: Option<Arc<str>>,
    /// It is neither fenced nor stopping.
    active: bool,
    /// It is not being decommissioned.
    stays: bool,
    /// It has been fenced for `balance.repair.after.ms`. It votes only if no other node can, so the voters never become fewer.
    is_lost: bool,
}

/// The registered nodes, by node id.
pub(in crate::cluster) fn candidates(image: &MetadataImage) -> Vec<Candidate> {
    candidates_with(image, &[])
}

/// The same, of which some have been absent for too long.
pub(super) fn candidates_with(image: &MetadataImage, lost: &[BrokerId]) -> Vec<Candidate> {
    let nodes = image.brokers().filter_map(|broker| {
        let (member, rack) = (broker.node.as_ref()?.member, broker.rack.clone());
        let is_lost = broker.fenced && lost.contains(&broker.id);
        Some(Candidate { member, rack, active: broker.is_active(), stays: !image.is_decommissioning(broker.id), is_lost })
    });
    nodes.collect()
}

/// The next change, if one is due and possible. `status` is the leader's, `wanted` is 3 or 5.
pub(super) fn next_change(status: &QuorumStatus, nodes: &[Candidate], wanted: usize) -> Option<MemberChange> {
    let voters = status.voters.last().filter(|_| !nodes.is_empty())?;
    // A leader that has removed itself is about to step down, and the library takes no change from it.
    if status.leader.is_some_and(|leader| !status.members.contains(&leader)) {
        return None;
    }
    if status.voters.len() > 1 {
        // An earlier leader has made half of a change.
        return Some(MemberChange::Voters(voters.clone()));
    }
    let registered: BTreeSet<u64> = nodes.iter().map(|node| node.member).collect();
    let (new, gone) = (&registered - &status.members, &(&status.members - &registered) - voters);
    if !new.is_empty() {
        return Some(MemberChange::Add(new));
    }
    if !gone.is_empty() {
        return Some(MemberChange::Remove(gone));
    }
    let staying = nodes.iter().filter(|node| node.stays).count();
    let count = [wanted, VOTERS].into_iter().find(|count| *count <= staying).unwrap_or(1);
    // While five are wanted and not ready, three are kept complete.
    let three = || choose(status, voters, nodes, VOTERS).filter(|_| count > VOTERS && voters.len() <= VOTERS);
    let chosen = choose(status, voters, nodes, count).or_else(three)?;
    assert!([count, VOTERS].contains(&chosen.len()), "{chosen:?} are chosen where {count} voters are due");
    assert!(chosen.is_subset(&status.members), "the voters {chosen:?} are not all among the members {:?}", status.members);
    assert!(chosen.difference(voters).all(|new| is_caught_up(status, *new)), "one of {chosen:?} gets a vote too early: {status:?}");
    (chosen != *voters && is_majority(status, &chosen)).then_some(MemberChange::Voters(chosen))
}

/// What has to happen before a member's log closes for good.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Relief {
    /// The other voters are a majority.
    Needless,
    /// These become the voters, while the member's vote still counts.
    Voters(BTreeSet<u64>),
    /// Nothing can be done at the moment.
    NotYet,
}

/// Decides how the quorum keeps a majority without `leaving`. A voter that is down may never return, so it loses its vote with it. As
/// always, there are three voters again as soon as three nodes can vote. `answering` are the members that have just been reached.
pub(super) fn relief(status: &QuorumStatus, nodes: &[Candidate], answering: &BTreeSet<u64>, leaving: u64) -> Relief {
    let [voters] = &status.voters[..] else { return Relief::NotYet };
    // The silence of a process that has just ended is too short to notice, and a new leader may not have fenced it yet.
    let runs = |node: &Candidate| node.active && answering.contains(&node.member);
    let is_there = |node: &&Candidate| (runs(node) || Some(node.member) == status.leader) && is_present(status, node.member);
    let others: Vec<Candidate> = nodes.iter().filter(|node| node.member != leaving).filter(is_there).cloned().collect();
    if !voters.contains(&leaving) || 2 * others.iter().filter(|node| voters.contains(&node.member)).count() > voters.len() {
        return Relief::Needless;
    }
    let chosen = [VOTERS, 1].into_iter().find_map(|count| choose(status, voters, &others, count));
    chosen.map_or(Relief::NotYet, Relief::Voters)
}

/// So many voters, if there are as many: the leader, then by turns from the racks, where those that vote already go first.
fn choose(status: &QuorumStatus, voters: &BTreeSet<u64>, nodes: &[Candidate], count: usize) -> Option<BTreeSet<u64>> {
    let is_able = |node: &&Candidate| node.stays && (voters.contains(&node.member) || node.active && is_caught_up(status, node.member));
    let mut chosen: Vec<&Candidate> = Vec::new();
    while chosen.len() < count {
        let free = nodes.iter().filter(is_able).filter(|node| chosen.iter().all(|voter| voter.member != node.member));
        let best = free.min_by_key(|node| {
            let in_rack = chosen.iter().filter(|voter| voter.rack == node.rack).count();
            (Some(node.member) != status.leader, node.is_lost, in_rack, !voters.contains(&node.member), !is_caught_up(status, node.member))
        });
        chosen.push(best?);
    }
    Some(chosen.iter().map(|node| node.member).collect())
}

/// True if the leader hears from a majority of the voters.
pub(in crate::cluster) fn has_majority(status: &QuorumStatus) -> bool {
    status.leads && status.voters.iter().all(|voters| is_majority(status, voters))
}

/// The voter that a leader that stops hands over to.
pub(in crate::cluster) fn successor(status: &QuorumStatus, nodes: &[Candidate]) -> Option<u64> {
    let votes = |member: u64| Some(member) != status.leader && status.voters.last().is_some_and(|voters| voters.contains(&member));
    let able = nodes.iter().filter(|node| votes(node.member) && is_caught_up(status, node.member));
    able.max_by_key(|node| (node.active, status.progress.get(&node.member).map(|progress| progress.entries))).map(|node| node.member)
}

/// The same for a leader that is sick, which must not hand over to a node that is no better off.
pub(in crate::cluster) fn sound_successor(status: &QuorumStatus, image: &MetadataImage) -> Option<u64> {
    let is_sound = |id: BrokerId| image.is_active(id) && !image.is_set_aside(id) && !image.is_full(id);
    let mut nodes = candidates(image);
    nodes.retain(|node| crate::cluster::status::node_of(image, node.member).is_some_and(|broker| is_sound(broker.id)));
    successor(status, &nodes)
}

fn is_majority(status: &QuorumStatus, voters: &BTreeSet<u64>) -> bool {
    2 * voters.iter().filter(|member| is_present(status, **member)).count() > voters.len()
}

pub(super) fn is_present(status: &QuorumStatus, member: u64) -> bool {
    status.progress.get(&member).and_then(|progress| progress.silent_for).is_some_and(|silence| silence < SILENCE_MAX)
}

pub(super) fn is_caught_up(status: &QuorumStatus, member: u64) -> bool {
    let lacks_little = |entries: u64| entries > 0 && entries + LAG_MAX >= status.committed;
    is_present(status, member) && status.progress.get(&member).is_some_and(|progress| lacks_little(progress.entries))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::member::Progress;

    /// Member 1 leads, and all have caught up.
    fn status(voters: &[u64], members: &[u64]) -> QuorumStatus {
        QuorumStatus {
            leader: Some(1),
            leads: true,
            voters: vec![voters.iter().copied().collect()],
            members: members.iter().copied().collect(),
            committed: 100,
            progress: members.iter().map(|member| (*member, Progress { entries: 100, silent_for: Some(Duration::ZERO) })).collect(),
            ..QuorumStatus::default()
        }
    }

    fn nodes(members: &[u64]) -> Vec<Candidate> {
        members.iter().map(|member| Candidate { member: *member, rack: None, active: true, stays: true, is_lost: false }).collect()
    }

    fn next_change(status: &QuorumStatus, nodes: &[Candidate]) -> Option<MemberChange> {
        super::next_change(status, nodes, VOTERS)
    }

    fn voters<const N: usize>(members: [u64; N]) -> Option<MemberChange> {
        Some(MemberChange::Voters(members.into()))
    }

    #[test]
    fn one_votes_until_three_have_caught_up() {
        assert_eq!(next_change(&status(&[1], &[1]), &nodes(&[1, 2])), Some(MemberChange::Add([2].into())));
        assert_eq!(next_change(&status(&[1], &[1, 2]), &nodes(&[1, 2])), None);
        let mut three = status(&[1], &[1, 2, 3]);
        assert_eq!(next_change(&three, &nodes(&[1, 2, 3])), voters([1, 2, 3]));
        three.progress.insert(3, Progress { entries: 10, silent_for: Some(Duration::ZERO) });
        assert_eq!(next_change(&three, &nodes(&[1, 2, 3])), None);
        assert_eq!(next_change(&status(&[1, 2, 3], &[1, 2, 3, 4]), &nodes(&[1, 2, 3, 4])), None);
    }

    #[test]
    fn a_leader_that_is_no_member_any_more_changes_nothing() {
        let (removed, nodes) = (status(&[2, 3, 4], &[2, 3, 4]), nodes(&[2, 3, 4, 5]));
        assert_eq!(next_change(&removed, &nodes), None);
        assert_eq!(next_change(&QuorumStatus { leader: Some(2), ..removed }, &nodes), Some(MemberChange::Add([5].into())));
    }

    #[test]
    fn new_voters_come_from_other_racks() {
        let mut nodes = nodes(&[1, 2, 3, 4]);
        nodes.iter_mut().zip(["a", "a", "b", "c"]).for_each(|(node, rack)| node.rack = Some(rack.into()));
        assert_eq!(next_change(&status(&[1], &[1, 2, 3, 4]), &nodes), voters([1, 3, 4]));
        assert_eq!(next_change(&status(&[1, 2, 3], &[1, 2, 3, 4]), &nodes), voters([1, 3, 4]), "a rack that has come later");
        assert_eq!(next_change(&status(&[1, 3, 4], &[1, 2, 3, 4]), &nodes), None);
    }

    #[test]
    fn five_vote_on_request_if_there_are_five() {
        let all = [1, 2, 3, 4, 5, 6];
        let mut nodes = nodes(&all);
        nodes.iter_mut().zip(["a", "a", "a", "b", "b", "c"]).for_each(|(node, rack)| node.rack = Some(rack.into()));
        assert_eq!(super::next_change(&status(&[1, 4, 6], &all), &nodes, 5), voters([1, 2, 4, 5, 6]));
        assert_eq!(super::next_change(&status(&[1, 2, 4, 5, 6], &all), &nodes, 5), None);
        assert_eq!(next_change(&status(&[1, 2, 4, 5, 6], &all), &nodes), voters([1, 4, 6]));
        assert_eq!(super::next_change(&status(&[1, 2, 4], &all[..4]), &nodes[..4], 5), None);
        (nodes[1].active, nodes[2].active) = (false, false);
        assert_eq!(super::next_change(&status(&[1], &all), &nodes, 5), voters([1, 4, 6]), "only four are ready");
    }

    #[test]
    fn a_replaced_log_loses_its_vote_and_is_forgotten() {
        assert_eq!(next_change(&status(&[1, 2, 3], &[1, 2, 3, 9]), &nodes(&[1, 2, 9])), voters([1, 2, 9]));
        assert_eq!(next_change(&status(&[1, 2, 9], &[1, 2, 3, 9]), &nodes(&[1, 2, 9])), Some(MemberChange::Remove([3].into())));
    }

    #[test]
    fn a_decommissioned_node_gives_up_its_vote() {
        for (members, expected) in [(&[1, 2, 3, 4][..], voters([2, 3, 4])), (&[1, 2, 3], voters([2]))] {
            let mut nodes = nodes(members);
            nodes[0].stays = false;
            assert_eq!(next_change(&status(&[1, 2, 3], members), &nodes), expected);
        }
    }

    #[test]
    fn a_lost_node_gives_its_vote_to_any_other_but_keeps_it_if_there_is_none() {
        for (members, expected) in [(&[1, 2, 3, 4][..], voters([1, 3, 4])), (&[1, 2, 3], None)] {
            let mut nodes = nodes(members);
            nodes[1] = Candidate { rack: Some("its own".into()), active: false, is_lost: true, ..nodes[1].clone() };
            assert_eq!(next_change(&status(&[1, 2, 3], members), &nodes), expected);
        }
    }

    #[test]
    fn a_voter_is_put_out_only_when_the_others_are_a_majority() {
        let without = |voters: &[u64], members: &[u64], down: &[u64], leaving: u64| {
            let mut status = status(voters, members);
            status.progress.retain(|member, _| !down.contains(member));
            relief(&status, &nodes(members), &status.members, leaving)
        };
        assert_eq!(without(&[1, 2, 3], &[1, 2, 3], &[], 3), Relief::Needless);
        assert_eq!(without(&[1, 2, 3], &[1, 2, 3, 4], &[2], 4), Relief::Needless, "it has no vote");
        assert_eq!(without(&[1, 2, 3], &[1, 2, 3], &[2], 3), Relief::Voters([1].into()));
        assert_eq!(without(&[1, 2, 3], &[1, 2, 3], &[2], 1), Relief::Voters([3].into()), "it leads");
        assert_eq!(without(&[1, 2, 3], &[1, 2, 3, 4, 5], &[2], 3), Relief::Voters([1, 4, 5].into()));
        assert_eq!(without(&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5], &[2], 3), Relief::Needless);
        assert_eq!(without(&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5], &[2, 4], 3), Relief::Voters([1].into()));
        assert_eq!(without(&[1], &[1, 2], &[2], 1), Relief::NotYet);
        let mut just_fenced = nodes(&[1, 2, 3]);
        just_fenced[1].active = false;
        let unsuspecting = status(&[1, 2, 3], &[1, 2, 3]);
        assert_eq!(relief(&unsuspecting, &just_fenced, &[1, 2, 3].into(), 3), Relief::Voters([1].into()));
        assert_eq!(relief(&unsuspecting, &nodes(&[1, 2, 3]), &[3].into(), 3), Relief::Voters([1].into()), "it has just been killed");
    }

    #[test]
    fn half_a_change_is_completed_and_silent_voters_are_no_majority() {
        let mut joint = status(&[1], &[1, 2, 3]);
        joint.voters.push([1, 2, 3].into());
        assert_eq!(next_change(&joint, &nodes(&[1, 2, 3])), voters([1, 2, 3]));
        joint.progress.remove(&3);
        assert_eq!((has_majority(&joint), successor(&joint, &nodes(&[1, 2, 3]))), (true, Some(2)));
        joint.progress.insert(2, Progress { entries: 100, silent_for: Some(SILENCE_MAX) });
        assert_eq!((has_majority(&joint), successor(&joint, &nodes(&[1, 2, 3]))), (false, None));
    }
}
