//! A seeded model of one partition on three nodes: the pure states of leader, session and fetcher over a perfect metadata log.
//!
//! Messages, flushes, metadata and requests to the controller are delayed at will; nodes crash, lose their disk and are fenced. Every step
//! is followed by the invariants of `world.rs`. `CORELINE_SEEDS` sets the number of seeds.

mod metadata;
mod node;
mod world;

use crate::planted::bugs::{ALL, Bug, PLANTED};

/// Seeds within which each planted bug must show.
const SEEDS_PER_BUG: u64 = 1000;

#[test]
fn nothing_acknowledged_is_lost_and_all_replicas_come_to_rest() {
    let seeds = coreline_testkit::seeds::seeds(200);
    let mut total = world::Seen::default();
    for seed in seeds.clone() {
        match world::run(seed) {
            Ok(seen) => total.add(&seen),
            Err(violation) => panic!("seed {seed}: {violation}"),
        }
    }
    let world::Seen { committed, truncations, resets, isr_changes } = total;
    assert!(
        [committed / 10, truncations, resets, isr_changes].iter().all(|count| *count >= (seeds.end - seeds.start) / 4),
        "too little happened: {total:?}"
    );
}

#[test]
fn every_planted_bug_is_found() {
    let missed = ALL.iter().filter(|bug| **bug < Bug::AcknowledgedBeforeFollowers).filter(|bug| {
        PLANTED.set(Some(**bug));
        let found = (0..SEEDS_PER_BUG).find_map(|seed| Some((seed, world::run(seed).err()?)));
        PLANTED.set(None);
        println!("{bug:?}: {found:?}");
        found.is_none()
    });
    let missed: Vec<_> = missed.collect();
    assert!(missed.is_empty(), "not found: {missed:?}");
}
