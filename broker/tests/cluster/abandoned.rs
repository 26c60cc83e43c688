//! Every node's verdict on a migration that follows, rests or was killed.

use std::process::Stdio;

use coreline_testkit::nodes::Cluster;
use coreline_testkit::process::Ended;
use coreline_testkit::{PATIENCE, cli};
use nix::sys::signal::Signal;

use crate::CORELINE;
use crate::backup::{attempt, run, single};

const NOTE: &str = "note: 1 topic locked for an import: t; the copy is ";
const PROBLEM: &str = "problem: 1 topic locked for an import: t; its command has stopped";

/// Waits until all nodes say this, and whether the cluster is healthy.
fn await_verdict(target: &mut Cluster, is_healthy: bool, finding: &str) {
    for node in target.running() {
        target.wait_for(finding, |target| {
            let verdict = target.try_coreline(node, &["cluster", "health"], "");
            let (Ok(said) | Err(said)) = &verdict;
            if verdict.is_ok() == is_healthy && said.contains(finding) { Ok(()) } else { Err(said.clone()) }
        });
    }
}

#[test]
fn a_migration_is_a_problem_only_after_it_was_killed() {
    let source = single();
    let mut target = Cluster::start(CORELINE, 3);
    run(&source, "topic create t");
    let from = source.address(0);
    let once = format!("migrate --from {from} --once");
    target.wait_for("the first copy", |target| attempt(target, &once));
    await_verdict(&mut target, true, NOTE);

    // The follower has begun when it has copied a record that came after the last command.
    let follow = |target: &mut Cluster, value: &str| {
        run(&source, &format!("produce t -v {value}"));
        let mut command = cli::command(CORELINE, target.address(1), &["migrate", "--from", &from]);
        let follower = Ended(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        let ends = run(&source, "offsets get t");
        target
            .wait_for("the record", |target| attempt(target, "offsets get t").and_then(|own| if own == ends { Ok(()) } else { Err(own) }));
        await_verdict(target, true, NOTE);
        follower
    };
    drop(follow(&mut target, "first"));
    await_verdict(&mut target, false, PROBLEM);

    let mut follower = follow(&mut target, "second");
    follower.signal(Signal::SIGINT);
    follower.wait(PATIENCE).unwrap().expect("the command ends");
    await_verdict(&mut target, true, NOTE);
}
