//! The explorer held to finding bugs: each one planted in turn. `.ci/long planted` runs it.
//!
//! `CORELINE_PLANTED=Name,Name` tries some, `PLANTED_IMAGES=n` bounds the images for each, and `CORELINE_SEED` is the first seed.

use coreline_storage::planted::{Bug, plant};

use crate::explorer::{BULK_SEEDS, Effort, FOLLOWER_SEEDS, SHORT_SEEDS, run};

#[test]
#[ignore = "long: up to 20,000 crash images for each bug"]
fn each_planted_bug_is_found() {
    let only = std::env::var("CORELINE_PLANTED").ok();
    let images: u64 = std::env::var("PLANTED_IMAGES").ok().and_then(|n| n.parse().ok()).unwrap_or(20_000);
    let mut missed = Vec::new();
    println!("| bug | seed | images until found | what was seen |\n|---|---|---|---|");
    for bug in Bug::ALL
        .iter()
        .copied()
        // The simulation of a cluster finds that one, and `transactions.rs` those after it.
        .filter(|bug| *bug < Bug::RetentionAboveWatermark)
        // `bulk.rs` and `routes.rs` find these.
        .filter(|bug| {
            ![Bug::LooseAfterUnshared, Bug::BindingWithoutRoom, Bug::PlacedAfterUnflushed, Bug::SettledEntriesReleased].contains(bug)
        })
        // `short_runs.rs` finds these.
        .filter(|bug| ![Bug::WaitingRunsLeaveArena, Bug::JournalSizeNotFlushed].contains(bug))
        .filter(|bug| only.as_ref().is_none_or(|names| names.split(',').any(|name| name == format!("{bug:?}"))))
    {
        plant(Some(bug));
        let first = match bug {
            Bug::RoundNotFlushed => SHORT_SEEDS,
            _ if bug >= Bug::BulkDuringCut => FOLLOWER_SEEDS + BULK_SEEDS,
            _ if bug >= Bug::PlacedBeforeSync => BULK_SEEDS,
            _ if bug >= Bug::CutNotPersisted => FOLLOWER_SEEDS,
            _ => 0,
        };
        let first = std::env::var("CORELINE_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(first);
        let (total, took, failure) = run(first, images, Effort::QUICK);
        plant(None);
        match failure {
            Some(failure) => {
                let why = failure.text.lines().next().unwrap_or_default();
                println!("| {bug:?} | {} | {} | {why} |", failure.seed, failure.images);
                if only.is_some() {
                    println!("{}", failure.text);
                }
            }
            None => {
                println!("| {bug:?} | none | more than {} in {took:.0?} | |", total.images);
                // Since the journal's state is written for each new file too, random images seldom meet it: `journal/tests/crash.rs` sweeps
                // over it.
                if bug != Bug::RecycledBeforeMark {
                    missed.push(bug);
                }
            }
        }
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}
