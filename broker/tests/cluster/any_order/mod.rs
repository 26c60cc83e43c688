//! Operations in any order on real clusters, against a model of what clients must see.
//!
//! A seed draws operations from `operation.rs`, and after each one compares every topic's records and offsets with `model.rs`.
//! Workers check finished jobs, and `rights.rs` judges ACLs, quotas and group settings. `schemas.rs` changes the registry in between.
//! `tiers.rs` says which seeds have tiered topics.
//!
//! A seed fixes the operations, but not the timing of the processes. `CORELINE_SEEDS` takes a number or a range, such as `100..200`.

mod backups;
mod disks;
mod groups;
mod migration;
mod model;
mod operation;
mod planted;
mod queue;
mod records;
mod rights;
mod schemas;
mod shrink;
mod site;
mod tiers;
mod transactions;
mod undelete;
mod world;

use std::cmp::Reverse;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::time::Instant;

use coreline_testkit::nodes::report;
use coreline_testkit::seeds::seeds_from;
use coreline_testkit::turn;

use self::world::{Counts, World, nodes_of};

const STEPS: usize = 30;
/// Of these two seeds, one has single nodes and the other clusters.
const FIRST_SEED: u64 = 2;
const SEEDS: u64 = 2;
/// Seeds that run at once. They wait for timers and processes much of the time.
const THREADS: usize = 3;
/// A run of [`MANY_SEEDS`] has had each of these. Otherwise a command refuses everything, or the test has stopped trying it.
const OUTCOMES: [&str; 12] = [
    "shrunk",
    "shrink refused",
    "purged",
    "restored",
    "replaced",
    "copied",
    "cut over",
    "cancelled",
    "read from a tier",
    "undeleted",
    "undeleted in place of a new topic",
    "tail kept",
];
const MANY_SEEDS: u64 = 64;

#[test]
fn clients_see_what_the_model_says() {
    let seeds = seeds_from(FIRST_SEED, SEEDS);
    // The seeds with three nodes take longest. They go first, so that none of them runs alone at the end.
    let mut order = Vec::from_iter(seeds.clone());
    order.sort_by_key(|seed| Reverse(nodes_of(*seed)));
    let left = Mutex::new(order.into_iter());
    let outcomes = Mutex::new(Vec::new());
    let next = || left.lock().unwrap().next();
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            // A cluster names its thread in the command that repeats it.
            let thread = std::thread::Builder::new().name(std::thread::current().name().unwrap_or_default().to_owned());
            let work = || {
                while let Some(seed) = next() {
                    let began = Instant::now();
                    let outcome = run(seed, None);
                    let verdict = if outcome.is_ok() { "passed" } else { "FAILED" };
                    report(&format!("seed {seed} of operations in any order {verdict} after {} s", began.elapsed().as_secs()));
                    outcomes.lock().unwrap().push(outcome);
                }
            };
            thread.spawn_scoped(scope, work).unwrap();
        }
    });
    let mut counts = Counts::new();
    let mut failures = Vec::new();
    for outcome in outcomes.into_inner().unwrap() {
        match outcome {
            Ok(of_seed) => of_seed.into_iter().for_each(|(event, count)| *counts.entry(event).or_default() += count),
            Err(failure) => failures.push(failure),
        }
    }
    report(&format!("operations in any order: seeds {seeds:?}, {} failed; {counts:?}", failures.len()));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    if seeds.end - seeds.start >= MANY_SEEDS {
        OUTCOMES.iter().for_each(|outcome| assert!(counts.contains_key(*outcome), "no seed has {outcome}"));
    }
}

/// Runs one seed. The error names it.
fn run(seed: u64, planted: Option<&'static str>) -> Result<Counts, String> {
    let _turn = turn::shared();
    let ran = catch_unwind(AssertUnwindSafe(|| {
        let mut world = World::start(seed, planted);
        world.run(STEPS);
        std::mem::take(&mut world.counts)
    }));
    ran.map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
        format!("CORELINE_SEED={seed}: {}", text.unwrap_or_default())
    })
}
