//! Runs a whole broker on one thread in virtual time, with real storage on a simulated disk and the real quorum.
//!
//! Again and again the process is killed, the power is cut or the disk fails, while clients retry. No acknowledged record may be lost,
//! duplicated, changed or out of order.
//!
//! `CORELINE_SEEDS=1000` runs 1000 seeds, `CORELINE_SEEDS=1000..2000` the next ones. `CORELINE_SEED=7` runs one seed, with the broker's log
//! on standard error.
#![allow(clippy::unwrap_used)]

#[path = "simulation/client.rs"]
mod client;
#[path = "simulation/history.rs"]
mod history;
#[path = "simulation/load.rs"]
mod load;
#[path = "simulation/membership.rs"]
mod membership;
#[path = "simulation/world.rs"]
mod world;

use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use world::{Plan, run};

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// Runs a seed. The error names the seed.
fn outcome(seed: u64, plan: Plan) -> Result<world::Ran, String> {
    std::panic::catch_unwind(AssertUnwindSafe(|| run(seed, plan))).map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned().or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        format!("seed {seed}: {}", text.unwrap_or_default())
    })
}

/// The seeds to run: one, a number of them, or `FROM..TO`.
fn seeds() -> Range<u64> {
    if let Some(seed) = number("CORELINE_SEED") {
        tracing_subscriber::fmt().with_writer(std::io::stderr).without_time().init();
        return seed..seed + 1;
    }
    match std::env::var("CORELINE_SEEDS").ok().as_deref().and_then(|text| text.split_once("..")) {
        Some((from, to)) => from.parse().expect("FROM..TO")..to.parse().expect("FROM..TO"),
        None => 0..number("CORELINE_SEEDS").unwrap_or(60),
    }
}

#[test]
fn nothing_acknowledged_is_lost() {
    let (seeds, began) = (seeds(), Instant::now());
    let count = seeds.end - seeds.start;
    let next = AtomicU64::new(seeds.start);
    let run_some = || {
        let (mut answers, mut lives) = (0, 0);
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return Ok((answers, lives));
            }
            let ran = outcome(seed, Plan::default()).map_err(|error| {
                next.store(seeds.end, Ordering::Relaxed);
                format!("{error}\nrepeat it with CORELINE_SEED={seed} cargo test -p coreline-broker --test simulation nothing_ack")
            })?;
            answers += ran.answers;
            lives += ran.lives;
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let ran: Result<Vec<(u64, u64)>, String> = std::thread::scope(|scope| {
        let running: Vec<_> = (0..threads).map(|_| scope.spawn(run_some)).collect();
        running.into_iter().map(|thread| thread.join().expect("panics are caught")).collect()
    });
    let ran = ran.unwrap_or_else(|error| panic!("{error}"));
    let (answers, lives) = ran.iter().fold((0, 0), |(a, l), (answers, lives)| (a + answers, l + lives));
    let per_minute = count as f64 * 60.0 / began.elapsed().as_secs_f64();
    println!("{count} seeds, {lives} starts of the broker, {answers} answers, {per_minute:.0} seeds per minute");
    assert!(answers > 100 * count && lives > count, "there are answers and restarts");
}

#[test]
fn one_seed_twice_gives_the_same_run() {
    for seed in 0..10 {
        let [first, second] = [0, 1].map(|_| outcome(seed, Plan::default()).unwrap());
        assert_eq!(first, second, "seed {seed}");
    }
    assert_ne!(outcome(0, Plan::default()).unwrap().trace, outcome(1, Plan::default()).unwrap().trace);
}

#[test]
fn a_disk_that_lies_is_found_out() {
    let found = (0..100).find(|seed| outcome(*seed, Plan { lies: true }).is_err());
    assert!(found.is_some(), "a disk that ignores flushes loses acknowledged records, but no seed detected it");
}
