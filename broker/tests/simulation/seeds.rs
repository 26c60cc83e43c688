//! Runs the seeds that the environment asks for on all cores, and names the ones that fail.

use std::fmt;
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use coreline_broker::runtime::simulation;
use coreline_broker::time;
use tracing_subscriber::fmt::format::Writer;

use crate::world::{Plan, Ran};

/// The search ends after this many failed seeds.
const FAILURES_MAX: usize = 5;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// Runs a seed. The error names the seed.
pub(crate) fn outcome(run: fn(u64, Plan) -> Ran, seed: u64, plan: Plan) -> Result<Ran, String> {
    std::panic::catch_unwind(AssertUnwindSafe(|| run(seed, plan))).map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned().or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        format!("seed {seed}: {}", text.unwrap_or_default())
    })
}

/// Begins a log line with the virtual time and the node.
fn stamp(line: &mut Writer<'_>) -> fmt::Result {
    write!(line, "{:.4} n{}", time::monotonic_us() as f64 / 1e6, simulation::node())
}

/// The seeds to run: one, a number of them, or `FROM..TO`.
fn seeds(default: u64) -> Range<u64> {
    if let Some(seed) = number("CORELINE_SEED") {
        let level = std::env::var("CORELINE_LOG").map_or(tracing::Level::INFO, |level| level.parse().expect("a log level"));
        let log = tracing_subscriber::fmt().with_writer(std::io::stderr).with_timer(stamp as fn(&mut Writer<'_>) -> fmt::Result);
        // Another test may have set it up already.
        let _ = log.with_max_level(level).with_ansi(false).try_init();
        return seed..seed + 1;
    }
    match std::env::var("CORELINE_SEEDS").ok().as_deref().and_then(|text| text.split_once("..")) {
        Some((from, to)) => from.parse().expect("FROM..TO")..to.parse().expect("FROM..TO"),
        None => 0..number("CORELINE_SEEDS").unwrap_or(default),
    }
}

/// Runs the seeds of the test `test`, `default` of them unless the environment says otherwise.
pub(crate) fn explore(test: &str, run: fn(u64, Plan) -> Ran, default: u64) {
    let (seeds, began) = (seeds(default), Instant::now());
    let count = seeds.end - seeds.start;
    let (next, ran, failures) = (AtomicU64::new(seeds.start), Mutex::new(Vec::new()), Mutex::new(Vec::new()));
    let run_some = || {
        while failures.lock().unwrap().len() < FAILURES_MAX {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            match outcome(run, seed, Plan::default()) {
                Ok(one) => ran.lock().unwrap().push(one),
                Err(error) => {
                    let again = format!("CORELINE_SEED={seed} cargo test -p coreline-broker --test simulation {test}");
                    failures.lock().unwrap().push(format!("{error}\nrepeat it with {again}"));
                }
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(run_some))));
    let (ran, failures) = (ran.into_inner().unwrap(), failures.into_inner().unwrap());
    assert!(failures.is_empty(), "{} seeds passed, these failed:\n{}", ran.len(), failures.join("\n"));
    let sum = |part: fn(&Ran) -> u64| ran.iter().map(part).sum::<u64>();
    let (answers, lives, seconds) = (sum(|ran| ran.answers), sum(|ran| ran.lives), sum(|ran| ran.time.as_secs()));
    let per_minute = count as f64 * 60.0 / began.elapsed().as_secs_f64();
    eprintln!("{count} seeds, {seconds} virtual seconds, {lives} starts of a broker, {answers} answers, {per_minute:.0} seeds per minute");
    assert!(answers > 100 * count && lives > count, "there are answers and restarts");
}
