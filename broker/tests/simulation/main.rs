//! Runs a whole broker, and a whole cluster, on one thread in virtual time, with real storage on simulated disks and the real quorum.
//!
//! Again and again processes are killed, the power is cut, disks fail or links are cut, while clients retry. No acknowledged record may be
//! lost, duplicated, changed or out of order.
//!
//! `CORELINE_SEEDS=1000` runs 1000 seeds, `CORELINE_SEEDS=1000..2000` the next ones. `CORELINE_SEED=7` runs one seed, with the brokers' log
//! on standard error; `CORELINE_LOG=debug` makes it longer. `docs/internals/testing.md` has the commands for long runs.
#![allow(clippy::unwrap_used)]

mod cluster;
mod connection;
mod import;
mod lone_clients;
mod membership;
mod seeds;
mod sites;
mod world;

#[global_allocator]
static ALLOCATOR: coreline_dataplane::sys::Allocator = coreline_dataplane::sys::Allocator;

use coreline_testkit::seeds::effort;
use seeds::{explore, outcome};
use world::Plan;

#[test]
fn nothing_acknowledged_is_lost() {
    explore("nothing_acknowledged", world::run, 8, &[]);
}

#[test]
fn one_seed_twice_gives_the_same_run() {
    let run = |seed| outcome(world::run, seed, Plan::default()).unwrap();
    (0..effort(2)).for_each(|seed| assert_eq!(run(seed), run(seed), "seed {seed}"));
    assert_ne!(run(0).trace, run(1).trace);
}

#[test]
fn a_disk_that_lies_is_found_out() {
    let found = (0..100).find(|seed| outcome(world::run, *seed, Plan { lies: true }).is_err());
    assert!(found.is_some(), "a disk that ignores flushes loses acknowledged records, but no seed detected it");
}

#[test]
fn a_cluster_keeps_its_promises() {
    explore("a_cluster_keeps", cluster::run, 15, &cluster::coverage());
}

#[test]
fn transactions_are_whole_or_not_at_all() {
    explore("transactions_are_whole", cluster::run_with_transactions, 3, &[]);
}

#[test]
fn a_share_group_finishes_every_record_once() {
    explore("a_share_group_finishes", cluster::run_with_share_group, 3, &[("share deliveries", 1), ("dead letters", 2)]);
}

#[test]
fn commits_leave_out_late_followers_and_nothing_is_lost() {
    explore("commits_leave_out", cluster::run_with_commit_wait, 8, cluster::COVERAGE_OF_WAITS);
}

#[test]
fn records_are_in_enough_racks_and_the_loss_of_one_is_foretold() {
    explore("records_are_in_enough_racks", cluster::run_with_racks, 6, cluster::COVERAGE_OF_RACKS);
}

#[test]
fn partitions_move_between_shards_and_no_log_has_two_owners() {
    explore("partitions_move_between", cluster::run_with_balancer, 2, &[("random moves between shards", 2), ("balanced shards", 100)]);
}

#[test]
fn one_seed_twice_gives_the_same_cluster() {
    let run = |seed| outcome(cluster::run, seed, Plan::default()).unwrap();
    (0..effort(2)).for_each(|seed| assert_eq!(run(seed), run(seed), "seed {seed}"));
}
