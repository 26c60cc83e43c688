//! The planted bugs that the simulation of a cluster must find, and the search for each.

use coreline_metadata::planted::bugs::{Bug, PLANTED};
use coreline_storage::planted::{Bug as OfStorage, plant};

use crate::seeds::{outcome, seeds};
use crate::world::Plan;

/// Seeds within which each bug must show. The rarest needs a reset of a log beside an unfinished append.
const SEEDS: u64 = 5000;

const OF_BROKER: [Bug; 24] = [
    Bug::AcknowledgedBeforeFollowers,
    Bug::WatermarkByArrivedEnd,
    Bug::MinIsrIgnored,
    Bug::PendingShrinkCounts,
    Bug::DivergingCounts,
    Bug::OldSubscriptionAccepted,
    Bug::StaleBrokerEpochAdmits,
    Bug::ElrKept,
    Bug::UncleanNodeEligible,
    Bug::TruncatedAtWatermark,
    Bug::MemberIdKept,
    Bug::VoteNotFlushed,
    Bug::AppliedBeforeCommitted,
    Bug::CoordinatorHalfLoaded,
    Bug::OldCoordinatorAppends,
    Bug::TaskAssignedEarly,
    Bug::AppendAfterLostLead,
    Bug::LeaderFromOutside,
    Bug::RestartedLogTrusted,
    Bug::StallUnreported,
    Bug::ShortIsrUnreported,
    Bug::HungDiskUnreported,
    Bug::UnreachableLeaderKept,
    Bug::VoteDialsAnew,
];
const OF_STORAGE: [OfStorage; 8] = [
    OfStorage::CutEntriesRedone,
    OfStorage::OldCompletionCounts,
    OfStorage::ProducersNotCut,
    OfStorage::EpochsNotCut,
    OfStorage::RetentionAboveWatermark,
    OfStorage::TombstonesAtOnce,
    OfStorage::LostMemoryUnnoticed,
    OfStorage::ShortageIsFailure,
];

/// Searched in seeds that all have transactions. The tests of the storage, of admission and of groups find the other bugs of transactions.
const OF_TRANSACTIONS: [(Option<Bug>, Option<OfStorage>); 5] = [
    (Some(Bug::QueueHeldWhileAsking), None),
    (Some(Bug::EpochRaisedTwice), None),
    (Some(Bug::UnparkedOneMarkerEarly), None),
    (None, Some(OfStorage::StableOffsetOneTooHigh)),
    (None, Some(OfStorage::DuplicateOfEndedTransaction)),
];

/// Searched in seeds that commit without late followers.
const OF_WAITS: [Bug; 6] = [
    Bug::CommittedBelowFloor,
    Bug::SlackEndsWithLeaver,
    Bug::OldAnswerCounts,
    Bug::LostLogAnswers,
    Bug::SlackUnannounced,
    Bug::SlackEndedEarly,
];

/// Searched in seeds that have the balancer.
const OF_BALANCER: [(Option<Bug>, Option<OfStorage>); 3] =
    [(Some(Bug::LogTakenAtOnce), None), (None, Some(OfStorage::PassedLogUnlisted)), (None, Some(OfStorage::PassedLogStaysListed))];

/// Searches the bugs with these names, or all. Prints the first seed that finds each, and what it has seen.
fn search(names: Option<&str>) {
    let all = OF_BROKER.map(|bug| (Some(bug), None)).into_iter().chain(OF_STORAGE.map(|bug| (None, Some(bug)))).chain(OF_TRANSACTIONS);
    let all = all.chain(OF_WAITS.map(|bug| (Some(bug), None))).chain(OF_BALANCER).chain([(Some(Bug::MinRacksIgnored), None)]);
    let name = |of_broker: Option<Bug>, of_storage: Option<OfStorage>| {
        of_broker.map_or_else(|| format!("{:?}", of_storage.unwrap()), |bug| format!("{bug:?}"))
    };
    let all = all.map(|(of_broker, of_storage)| (name(of_broker, of_storage), of_broker, of_storage));
    let chosen: Vec<_> = all.filter(|(name, ..)| names.is_none_or(|names| names.split(',').any(|wanted| wanted == name))).collect();
    assert!(names.is_none_or(|names| names.split(',').count() == chosen.len()), "not all of {names:?} are planted bugs");
    let mut missed = Vec::new();
    for (name, of_broker, of_storage) in chosen {
        let run = |seed, is_planted| {
            PLANTED.set(of_broker.filter(|_| is_planted));
            plant(of_storage.filter(|_| is_planted));
            if of_broker.is_some_and(|bug| OF_WAITS.contains(&bug)) {
                return outcome(super::run_with_commit_wait, seed, Plan::default());
            }
            if of_broker == Some(Bug::MinRacksIgnored) {
                return outcome(super::run_with_racks, seed, Plan::default());
            }
            if OF_BALANCER.contains(&(of_broker, of_storage)) {
                return outcome(super::run_with_balancer, seed, Plan::default());
            }
            outcome(
                if OF_TRANSACTIONS.contains(&(of_broker, of_storage)) { super::run_with_transactions } else { super::run },
                seed,
                Plan::default(),
            )
        };
        // A seed that also fails without the bug proves nothing.
        match seeds(SEEDS).find_map(|seed| run(seed, true).err().filter(|_| run(seed, false).is_ok())) {
            Some(found) => eprintln!("{name}: {:.200}", found.lines().next().unwrap_or_default()),
            None => missed.push(name),
        }
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}

#[test]
#[ignore = "long: searches up to 5,000 seeds for each bug"]
fn every_planted_bug_is_found() {
    search(std::env::var("CORELINE_PLANTED").ok().as_deref());
}

#[test]
fn the_plainest_bugs_are_found() {
    search(Some("AcknowledgedBeforeFollowers,ElrKept,UnparkedOneMarkerEarly"));
}
