//! The crash explorer on the code as it is: a quick run, its determinism, and a disk that lies as its control.
//!
//! `CORELINE_SEED` is the first seed, and `EXPLORE_IMAGES` the number of images. `.ci/long explorer` makes the long runs.

use coreline_testkit::seeds::{effort, number};

use crate::explorer::{BULK_SEEDS, Effort, Explored, FOLLOWER_SEEDS, SHORT_SEEDS, explore, run};

fn go(first: u64, images: u64, effort: Effort, test: &str) -> Explored {
    let (total, took, failure) = run(first, images, effort);
    eprintln!("{total:?} in {took:.1?}");
    if let Some(failure) = failure {
        panic!(
            "seed {} after {} images: {}\nrepeat: CORELINE_SEED={} cargo test -p coreline-storage --test storage crash_explorer::{test} -- --include-ignored",
            failure.seed, failure.images, failure.text, failure.seed
        );
    }
    total
}

#[test]
fn quick() {
    match number("CORELINE_SEED") {
        Some(seed) => drop(go(seed, 2000, Effort::QUICK, "quick")),
        None => {
            let images = number("EXPLORE_IMAGES").unwrap_or(effort(2000));
            let total = go(0, images, Effort::QUICK, "quick");
            assert!(
                images < 2000 || (total.kills > 100 && total.second_crashes > 500 && total.exhaustive_points > 50),
                "not everything was reached: {total:?}"
            );
            assert!(
                images < 2000 || (total.compactions > 20 && total.exchanges > 20 && total.segments_removed > 20 && total.logs_removed > 5),
                "not everything was reached: {total:?}"
            );
        }
    }
}

#[test]
fn followers() {
    let images = number("EXPLORE_IMAGES").unwrap_or(effort(1500));
    let total = go(number("CORELINE_SEED").unwrap_or(FOLLOWER_SEEDS), images, Effort::QUICK, "followers");
    let all = [total.truncations, total.resets, total.during_cuts, total.compactions, total.kills];
    assert!(images < 1500 || all.iter().all(|n| *n > 20), "not everything was reached: {total:?}");
}

#[test]
fn bulk() {
    let images = number("EXPLORE_IMAGES").unwrap_or(effort(700));
    for first in number("CORELINE_SEED").map_or(vec![BULK_SEEDS, FOLLOWER_SEEDS + BULK_SEEDS], |seed| vec![seed]) {
        let total = go(first, images, Effort::QUICK, "bulk");
        assert!(images < 700 || total.placed_bytes > 1 << 20 && total.kills > 20, "not everything was reached: {total:?}");
    }
}

#[test]
fn short_runs() {
    let images = number("EXPLORE_IMAGES").unwrap_or(500);
    for first in number("CORELINE_SEED").map_or(vec![SHORT_SEEDS, FOLLOWER_SEEDS + SHORT_SEEDS], |seed| vec![seed]) {
        let total = go(first, images, Effort::QUICK, "short_runs");
        assert!(images < 500 || total.placed_bytes > 300_000 && total.kills > 20, "not everything was reached: {total:?}");
    }
}

#[test]
#[ignore = "long: a hundred thousand images take minutes"]
fn long() {
    go(number("CORELINE_SEED").unwrap_or(1000), number("EXPLORE_IMAGES").unwrap_or(100_000), Effort::LONG, "long");
}

#[test]
fn the_same_seed_gives_the_same_events() {
    let hash = |seed| {
        let mut total = Explored::default();
        explore(seed, Effort { points_max: 2, random_images: 1, ..Effort::QUICK }, u64::MAX, &mut total).expect("nothing fails");
        total.hash
    };
    for seed in (0..4).chain([FOLLOWER_SEEDS, BULK_SEEDS, SHORT_SEEDS]) {
        assert_eq!(hash(seed), hash(seed), "seed {seed}");
        assert_ne!(hash(seed), hash(seed + 100));
    }
}
