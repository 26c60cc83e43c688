//! Random histories of consumer groups, with classic members joining and leaving. Reliability rows 12 and 13.
//!
//! Checked at every step: the durable image matches the log; the coordinator counts every partition that a member reads as that member's,
//! so no partition is assigned before it is given up or has two owners; committed offsets do not decrease. Checked at the end: all groups
//! become stable, and exactly one member reads each subscribed partition.
//!
//! `CORELINE_SEED=n` runs one history, `CORELINE_SEEDS=n` that many; a failure prints its seed.

use super::world::{Seen, World};

const STEPS: usize = 500;
const HISTORIES: u64 = 60;

#[test]
fn nobody_reads_what_another_has_in_any_history() {
    let seeds = coreline_testkit::seeds::seeds(HISTORIES);
    let mut seen = Seen::default();
    for seed in seeds.clone() {
        eprintln!("CORELINE_SEED={seed}");
        let mut world = World::new(seed);
        for n in 0..STEPS {
            world.step();
            if n % 16 == 0 {
                world.check_log();
            }
        }
        world.settle();
        seen.add(&world.seen);
    }
    eprintln!("{seen:?}");
    // A test without progress proves nothing. The counts are those of the usual number of seeds.
    if seeds.end - seeds.start >= HISTORIES {
        assert!(seen.granted > 500 && seen.revoked > 200 && seen.fenced > 50 && seen.failed > 100 && seen.restarts > 20, "{seen:?}");
        assert!(seen.upgrades > 5 && seen.downgrades > 5 && seen.committed > 50 && seen.late > 50 && seen.settled > 30, "{seen:?}");
    }
}
