//! Runs the seeds that the environment asks for on all cores or `CORELINE_THREADS`, and names the ones that fail.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use coreline_dataplane::runtime::simulation;
use coreline_dataplane::time;
use coreline_testkit::seeds::{effort, number};
use tracing_subscriber::fmt::format::Writer;

use crate::world::{Plan, Ran};

/// A line says how far the search is after so many seeds.
const PROGRESS_EVERY: u64 = 2_000;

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
pub(crate) fn seeds(default: u64) -> Range<u64> {
    if number("CORELINE_SEED").is_some() {
        let level = std::env::var("CORELINE_LOG").map_or(tracing::Level::INFO, |level| level.parse().expect("a log level"));
        let log = tracing_subscriber::fmt().with_writer(std::io::stderr).with_timer(stamp as fn(&mut Writer<'_>) -> fmt::Result);
        // Another test may have set it up already.
        let _ = log.with_max_level(level).with_ansi(false).try_init();
    }
    coreline_testkit::seeds::seeds(default)
}

/// What the seeds have done so far.
#[derive(Default)]
struct Summary {
    passed: u64,
    failures: Vec<String>,
    time: Duration,
    counts: BTreeMap<&'static str, u64>,
}

impl Summary {
    fn print(&self, first: u64, began: Instant) {
        let (passed, failed, seconds) = (self.passed, self.failures.len() as u64, self.time.as_secs());
        let counts: String = self.counts.iter().map(|(what, count)| format!(", {count} {what}")).collect();
        let ms = began.elapsed().as_secs_f64() * 1000.0 / (passed + failed) as f64;
        eprintln!("from seed {first}: {passed} passed, {failed} failed, {ms:.0} ms each; {seconds} virtual seconds{counts}");
    }
}

/// Runs the seeds of the test `test`, `default` of them in CI, and goes on after one that fails.
/// `coverage` has what must be counted at least once in so many seeds.
pub(crate) fn explore(test: &str, run: fn(u64, Plan) -> Ran, default: u64, coverage: &[(&str, u64)]) {
    let (seeds, began) = (seeds(effort(default)), Instant::now());
    let (next, summary) = (AtomicU64::new(seeds.start), Mutex::new(Summary::default()));
    let run_some = || {
        while let seed = next.fetch_add(1, Ordering::Relaxed)
            && seed < seeds.end
        {
            let outcome = outcome(run, seed, Plan::default());
            let mut summary = summary.lock().unwrap();
            match outcome {
                Ok(ran) => {
                    (summary.passed, summary.time) = (summary.passed + 1, summary.time + ran.time);
                    ran.counts.into_iter().for_each(|(what, count)| *summary.counts.entry(what).or_default() += count);
                }
                Err(error) => {
                    eprintln!("FAILED {error:.600}");
                    let again = format!("CORELINE_SEED={seed} cargo test -p coreline-broker --test simulation {test}");
                    summary.failures.push(format!("{error:.1000}\nrepeat it with {again}"));
                }
            }
            let failed = summary.failures.len() as u64;
            if (summary.passed + failed).is_multiple_of(PROGRESS_EVERY) && seed + 1 < seeds.end {
                summary.print(seeds.start, began);
            }
        }
    };
    let threads = number("CORELINE_THREADS").unwrap_or_else(|| std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64));
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(run_some))));
    let summary = summary.into_inner().unwrap();
    summary.print(seeds.start, began);
    assert!(summary.failures.is_empty(), "these seeds failed:\n{}", summary.failures.join("\n"));
    assert!(summary.counts["answers"] > 5 * summary.passed && summary.counts["starts"] > summary.passed, "there are answers and restarts");
    for (what, every) in coverage {
        let (count, seeds) = (summary.counts.get(what).copied().unwrap_or(0), summary.passed);
        assert!(count >= seeds / every, "only {count} times \"{what}\" in {seeds} seeds");
    }
}
