//! Share groups: assignments through random histories, refusals, and the hold of administrators.

use std::collections::{BTreeMap, BTreeSet};

use coreline_testkit::random::Random;
use coreline_wire::ErrorCode;

use super::{GROUP, World};
use crate::messages::{ConsumerHeartbeatAnswer, GroupRequest, GroupResponse, HOLD_MS, ShareHeartbeat, ShareStep, ShareTopics};

impl World {
    pub(super) fn share(&mut self, member: impl ToString, member_epoch: i32, topics: &[&str]) -> ConsumerHeartbeatAnswer {
        let topics = (!topics.is_empty()).then(|| topics.iter().map(ToString::to_string).collect());
        let request = ShareHeartbeat { group_id: GROUP.into(), member_id: member.to_string(), member_epoch, topics, ..Default::default() };
        let GroupResponse::ConsumerHeartbeat(answer) = self.call(GroupRequest::ShareHeartbeat(request.into())) else { panic!() };
        answer
    }

    fn step(&mut self, step: ShareStep) -> Result<ShareTopics, ErrorCode> {
        let GroupResponse::ShareAdmin(answer) = self.call(GroupRequest::ShareAdmin(GROUP.into(), step)) else { panic!() };
        answer
    }
}

#[test]
fn every_partition_has_a_member_and_every_member_a_partition() {
    for seed in 0..30 {
        let (mut random, mut world, mut members) = (Random::new(seed), World::new(&[("a", 1), ("b", 2)]), BTreeMap::new());
        for _ in 0..40 {
            let (id, topics) = (random.below(12), [&["a", "b"][..], &["a"], &["b", "missing"]][random.below(1 + seed % 3) as usize]);
            match random.below(8) {
                0 => world.reload(),
                1 => world.resize("a", world.topics["a"] + random.below(4) as i32),
                2 | 3 => assert_eq!(world.share(id, -1, &[]).error.is_ok(), members.remove(&id).is_some()),
                _ => {
                    let joined = world.share(id, 0, topics);
                    members.insert(id, (topics, joined.member_epoch, joined.assignment.filter(|first| !first.is_empty()).unwrap()));
                }
            }
            let (mut wanted, mut read, mut loads) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
            for (id, (topics, epoch, partitions)) in &mut members {
                // Every other response is lost.
                let answer = (0..=random.below(2)).fold(Default::default(), |_, _| world.share(id, *epoch, &[]));
                (*epoch, *partitions) = (answer.member_epoch, answer.assignment.unwrap_or(partitions.clone()));
                let may: BTreeSet<_> =
                    topics.iter().flat_map(|t| (0..*world.topics.get(t).unwrap_or(&0)).map(|p| (t.as_bytes()[0], p))).collect();
                let has: BTreeSet<_> = partitions.iter().flat_map(|(id, all)| all.iter().map(|p| (id.0[0], *p))).collect();
                assert!(answer.error.is_ok() && !has.is_empty() && has.is_subset(&may), "seed {seed}: member {id} has {has:?}");
                loads.insert(has.len());
                wanted.extend(may);
                read.extend(has);
            }
            assert_eq!(read, wanted, "seed {seed}");
            let is_even =
                loads.first().zip(loads.last()).is_none_or(|(least, most)| most - least <= 1 + usize::from(members.len() > read.len()));
            assert!(is_even || seed % 3 != 0, "seed {seed}: {loads:?}");
        }
    }
}

#[test]
fn refused_heartbeats_write_nothing_and_silent_members_go() {
    let mut world = World::new(&[("a", 1)]);
    assert_eq!(world.share(0, 1, &[]).error, ErrorCode::GroupIdNotFound);
    assert_eq!((world.share(0, 0, &[]).error, world.listed()), (ErrorCode::InvalidRequest, None));
    (0..12).for_each(|id| assert_eq!(world.share(id, 0, &["a"]).member_epoch, id + 2));
    let written = world.log.len();
    let errors = [("12", 0), ("12", 3), ("0", 9), ("0", -2), (" ", 0)].map(|(id, epoch)| world.share(id, epoch, &["a"]).error);
    use ErrorCode::{FencedMemberEpoch, GroupMaxSizeReached, InvalidRequest, UnknownMemberId};
    assert_eq!(
        (errors, world.log.len()),
        ([GroupMaxSizeReached, UnknownMemberId, FencedMemberEpoch, InvalidRequest, InvalidRequest], written)
    );
    world.reload();
    world.pass(44_999);
    assert_eq!(world.listed(), Some(("share", "Stable")));
    world.pass(1);
    assert!(world.end_write(false));
    world.pass(5_000);
    assert_eq!(world.listed(), Some(("share", "Empty")));
}

#[test]
fn nobody_joins_while_offsets_change() {
    let (mut world, take) = (World::new(&[("a", 2)]), || ShareStep::Hold { add: None });
    assert_eq!(world.step(take()), Err(ErrorCode::GroupIdNotFound));
    world.share(0, 0, &["a"]);
    assert_eq!(world.step(take()), Err(ErrorCode::NonEmptyGroup));
    world.share(0, -1, &[]);
    let ShareTopics { hold, topics } = world.step(take()).unwrap();
    assert_eq!(topics[0].partitions, [0, 1]);
    let later = ErrorCode::CoordinatorLoadInProgress;
    assert_eq!((world.share(0, 0, &["a"]).error, world.step(take())), (later, Err(later)));
    world.pass(HOLD_MS.into());
    assert!(world.share(0, 0, &["a"]).error.is_ok() && world.share(0, -1, &[]).error.is_ok());
    assert_eq!(world.step(ShareStep::Delete { hold }), Err(later), "the member may have left new state");
    let hold = world.step(take()).unwrap().hold;
    assert_eq!(world.step(ShareStep::Release { hold, forget: vec![topics[0].id] }).unwrap().topics, []);
    let hold = world.step(take()).unwrap().hold;
    assert_eq!((world.step(ShareStep::Delete { hold }).is_ok(), world.listed()), (true, None));
}
