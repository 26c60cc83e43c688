//! `coreline-bench series`: several comparisons, of which each hands its disk and its warm Kafka to the next.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use clap::{Args, Parser};

use super::compare::{self, Held};
use super::{interrupt, print};
use crate::compare::Series;
use crate::error::{BenchError, EXIT_INTERRUPTED, EXIT_OK, graver};
use crate::interrupt::is_raised;
use crate::units;

/// Each part of a disk probe; shorter than in one comparison, because a series has many.
const PROBE: Duration = Duration::from_millis(300);

#[derive(Args)]
pub(super) struct Arguments {
    /// Longest warm-up of a Kafka that is warm from earlier comparisons.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = units::seconds_within(1..=86_400))]
    rewarm_max: u32,
    /// The arguments of each `compare`, with the word `then` between them.
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    comparisons: Vec<String>,
}

#[derive(Parser)]
#[command(name = "coreline-bench series", no_binary_name = true)]
struct One {
    #[command(flatten)]
    arguments: compare::Arguments,
}

/// Checks all comparisons before the first, and goes on after one that fails. The exit code is the gravest.
pub(super) fn run(arguments: &Arguments) -> Result<u8, BenchError> {
    let mut all = Vec::new();
    for words in arguments.comparisons.split(|word| word == "then") {
        let wrong = |why: String| BenchError::Config(format!("comparison {}: {why}", all.len() + 1));
        let one = One::try_parse_from(words).map_err(|error| wrong(error.to_string()))?.arguments;
        let mut checked = one.check().map_err(|error| if let BenchError::Config(why) = error { wrong(why) } else { error })?;
        checked.plan.probe = checked.plan.probe.and(Some(PROBE));
        all.push((one, checked));
    }
    let (flag, mut worst) = (interrupt()?, EXIT_OK);
    let mut held = Held::new(Some(Series { rewarm_max_s: arguments.rewarm_max, loaded_s: [0; 2] }));
    for (i, (one, checked)) in all.iter().enumerate() {
        let begun = Instant::now();
        let code = one.measure(checked, &mut held, &flag).unwrap_or_else(|error| {
            let _ = writeln!(io::stderr(), "coreline-bench: {error}");
            error.exit_code()
        });
        print(&format!("-- {} of {}, {}: {} s, exit code {code}\n", i + 1, all.len(), one.name(), begun.elapsed().as_secs()))?;
        if is_raised(&flag) {
            return Ok(EXIT_INTERRUPTED);
        }
        worst = graver(worst, code);
    }
    Ok(worst)
}
