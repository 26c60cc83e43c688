//! Stock clients keep running through every operation. A seed draws operations on three nodes, while the applications of `programs.rs`
//! write and read one topic. `trial.rs` has the operations, and `ledger.rs` what must hold.
//!
//! An application is only stopped if a command has refused to run beside it. A seed fixes the operations, but not the timing.

mod ledger;
mod programs;
mod switches;
mod trial;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use coreline_testkit::nodes::report;
use coreline_testkit::seeds::seeds;

use self::programs::Commands;
use self::trial::{OPERATIONS, Trial};

/// Operations of a seed.
const STEPS: u64 = 5;

#[test]
fn stock_clients_keep_running() {
    let Some(commands) = Commands::prepare() else { return };
    let (mut failed, mut counts) = (Vec::new(), BTreeMap::<&str, u32>::new());
    for seed in seeds(2) {
        let began = Instant::now();
        let ran = catch_unwind(AssertUnwindSafe(|| {
            let mut trial = Trial::start(&commands, seed);
            // Any two seeds in a row have each operation, in an order of their own.
            let mut left = Vec::from_iter((seed * STEPS..(seed + 1) * STEPS).map(|step| OPERATIONS[step as usize % OPERATIONS.len()]));
            left.push(OPERATIONS[trial.below(OPERATIONS.len())]);
            while !left.is_empty() {
                let operation = left.swap_remove(trial.below(left.len()));
                trial.step(operation);
            }
            trial.finish()
        }));
        report(&format!(
            "seed {seed} with running clients {} after {} s",
            if ran.is_ok() { "passed" } else { "FAILED" },
            began.elapsed().as_secs()
        ));
        match ran {
            Ok(events) => events.into_iter().for_each(|event| *counts.entry(event).or_default() += 1),
            Err(_) => failed.push(seed),
        }
    }
    report(&format!("running clients: {counts:?}"));
    assert!(
        failed.is_empty(),
        "the seeds {failed:?} fail; repeat one with CORELINE_SEED=N cargo test --test clients stock_clients_keep_running"
    );
}
