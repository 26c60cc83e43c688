//! One run of a whole cluster: its clients, rounds of faults, and the checks when everything has come to rest.
//!
//! The clients and their checker are those of the trials on real processes.

mod ageing;
mod balance;
mod changed_bits;
mod clocks;
mod disks;
mod faults;
mod garbage;
mod handover;
mod health;
mod invariants;
mod keys;
mod late_followers;
mod ledger;
mod liveness;
mod moments;
mod moving_log;
mod nodes;
mod only_copy;
mod operator;
#[cfg(debug_assertions)]
mod planted;
mod probe;
mod racks;
mod reach;
mod repair;
mod replicas;
mod replication;
mod returns;
mod scene;
mod schema_writers;
mod schemas;
mod several_disks;
mod shape;
mod shard_moves;
mod share_groups;
mod share_load;
mod share_starts;
mod sick_nodes;
mod streams;
mod tier;
pub(crate) mod transaction_requests;
mod transactional;
mod transactions;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use client::{Client, Failed, Network};
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::{SimulatedTask, Simulation, spawn_on};
use coreline_storage::io::sim::Rng;
use coreline_testkit::{client, history, load, member, requests};
use coreline_wire::ErrorCode;
use history::CheckResult;
use load::Load;
use member::GROUPS;

use crate::world::{Plan, Ran};
use faults::Faults;
use invariants::Watch;
use ledger::Ledger;
use nodes::Nodes;
use probe::Probe;
use shape::Shape;

/// After the last fault, everything must be at rest within this time.
const REST_WITHIN: Duration = Duration::from_secs(60);
const DURABLE: &str = "durable";
/// A topic of the class `replicated` or `memory`, whose records survive fewer faults.
const WEAK: &str = "weak";

/// What the seeds must not lose sight of: each is counted at least once in so many of them.
pub(crate) fn coverage() -> Vec<(&'static str, u64)> {
    let checks = [
        ("healthy proved", 4),
        ("tasks started", 10),
        ("healthy proved amid faults", 100),
        ("healthy taken back", 100),
        ("not healthy", 4),
        ("unknown", 200),
        ("writes beside a lasting fault", 12),
        ("writes resumed after more than 1 s", 100),
        ("aborts with a batch under way", 50),
        ("aborts with an unanswered batch", 50),
        ("reused sequences refused", 100),
        ("shared memory lost in class replicated", 200),
        ("shared memory lost in class memory", 400),
        ("snapshots restored in place", 200),
        ("faults during a repair", 100),
        (clocks::JUMPS, 20),
        (sick_nodes::PROBATIONS, 50),
        (shard_moves::RANDOM_MOVES, 20),
        ("balanced shards", 1_000),
        ("snapshots that lack committed records", 200),
    ];
    faults::NAMES.iter().map(|name| (*name, 200)).chain(checks).collect()
}

/// A quarter of the seeds have transactions.
pub(crate) fn run(seed: u64, _: Plan) -> Ran {
    run_seed(seed, seed % 4 == 3, false)
}

pub(crate) fn run_with_transactions(seed: u64, _: Plan) -> Ran {
    run_seed(seed, true, false)
}

pub(crate) fn run_with_share_group(seed: u64, _: Plan) -> Ran {
    run_seed(seed, false, true)
}

/// What the seeds with a wait for commits must not lose sight of.
pub(crate) const COVERAGE_OF_WAITS: &[(&str, u64)] =
    &[("late followers", 2), (late_followers::SKIPS, 1), (late_followers::TRAPS, 5), (late_followers::COMPARISONS, 10)];

/// Each seed commits without late followers. Some also have transactions, racks, repair, a share group or the balancer.
pub(crate) fn run_with_commit_wait(seed: u64, _: Plan) -> Ran {
    let (simulation, mut rng) = (Simulation::new(seed), Rng::new(seed));
    let shape = late_followers::with_commit_wait(Shape::new(&mut rng), &mut rng);
    let shape = match seed % 16 {
        3 | 7 | 11 => shape.with_transactions(&mut rng),
        5 | 13 => racks::with_racks(shape, &mut rng),
        6 | 14 if shape.nodes > 3 => shape.with_repair(),
        9 => shape.with_share_group(),
        15 => shard_moves::with_balancer(shape, &mut rng),
        _ => shape,
    };
    run_shape(&simulation, shape, rng)
}

/// What the seeds with racks must not lose sight of.
pub(crate) const COVERAGE_OF_RACKS: &[(&str, u64)] = &[(racks::LOSSES, 2), (racks::WENT_ON, 20), (racks::STOPPED, 20)];

/// Each seed has racks, and loses one. Some also have transactions, a wait for commits, repair or the balancer.
pub(crate) fn run_with_racks(seed: u64, _: Plan) -> Ran {
    let (simulation, mut rng) = (Simulation::new(seed), Rng::new(seed));
    let shape = Shape::new(&mut rng);
    let shape = match seed % 8 {
        3 => shape.with_transactions(&mut rng),
        5 => late_followers::with_commit_wait(shape, &mut rng),
        6 if shape.nodes > 3 => shape.with_repair(),
        7 if seed % 16 == 7 => shard_moves::with_balancer(shape, &mut rng),
        _ => shape,
    };
    run_shape(&simulation, racks::with_racks(shape, &mut rng), rng)
}

/// The balancer is in every seed. A quarter have transactions, and another quarter a share group.
pub(crate) fn run_with_balancer(seed: u64, _: Plan) -> Ran {
    run_mixed(seed, seed % 4 == 3, seed % 4 == 1, true)
}

/// One of eleven seeds has the balancer.
fn run_seed(seed: u64, has_transactions: bool, has_share_group: bool) -> Ran {
    run_mixed(seed, has_transactions, has_share_group, seed % 11 == 4)
}

fn run_mixed(seed: u64, has_transactions: bool, has_share_group: bool, has_balancer: bool) -> Ran {
    let (simulation, mut rng) = (Simulation::new(seed), Rng::new(seed));
    let shape = Shape { has_streams: seed % 5 == 1, ..Shape::new(&mut rng) };
    // Clocks that drift by a tenth soon have no majority.
    let shape = Shape { has_wrong_clock: shape.drift < 100 && seed % 3 == 1, ..shape };
    let shape = if has_transactions { shape.with_transactions(&mut rng) } else { shape };
    let shape = if has_share_group { shape.with_share_group() } else { shape };
    let shape = if shape.nodes > 3 && seed % 3 == 2 { shape.with_repair() } else { shape };
    let shape = if has_balancer { shard_moves::with_balancer(shape, &mut rng) } else { shape };
    run_shape(&simulation, shape, rng)
}

fn run_shape(simulation: &Simulation, shape: Shape, mut rng: Rng) -> Ran {
    tracing::info!(?shape);
    shape.snapshot_entries.into_iter().for_each(coreline_dataplane::runtime::simulation::set_snapshot_entries);
    let (nodes, weak) = (Nodes::new(&shape, rng.next_u64()), Load::new(WEAK, 1));
    let watch = Watch::new(&nodes, &weak);
    let mut watch = if shape.has_balancer { watch.with_owners() } else { watch };
    let main = spawn_on(0, live(nodes.clone(), shape, weak, rng));
    simulation.run_watched(main, |node| watch.look(node)).expect("all tasks wait, but no timer is left");
    Ran { trace: simulation.trace(), time: simulation.since_begin(), counts: nodes.end() }
}

/// Runs a client. A broken promise ends the simulation.
fn spawn(client: impl Future<Output = CheckResult> + 'static) -> SimulatedTask<()> {
    spawn_on(0, async { client.await.unwrap_or_else(|promise| panic!("{promise}")) })
}

/// Repeats `attempt` until it succeeds, for at most [`REST_WITHIN`].
async fn wait_for(what: &str, mut attempt: impl AsyncFnMut() -> CheckResult) {
    let deadline = coreline_dataplane::time::now() + REST_WITHIN;
    while let Err(why) = attempt().await {
        assert!(coreline_dataplane::time::now() < deadline, "gave up waiting for {what}: {why}");
        clock::sleep(Duration::from_millis(50)).await;
    }
}

/// Starts the nodes that are down or end meanwhile, until all are live and all replicas in sync.
async fn wait_until_whole(nodes: &Nodes, weak: &Load) {
    let (mut client, addresses, began) = (Client::new(nodes), nodes.addresses(), coreline_dataplane::time::now());
    wait_for("a whole cluster", async || {
        nodes.start_all();
        // Not at once, so that a decommission that has other nodes to choose from must get along without the drained ones.
        if coreline_dataplane::time::now() - began > Duration::from_secs(30) {
            operator::resume_for_decommission(&mut client).await;
        }
        if weak.history().is_excused() {
            operator::give_up_lost_records(&mut client, WEAK).await;
        }
        replicas::are_in_sync(nodes)?;
        client.whole(&addresses).await
    })
    .await;
}

async fn create_topics(nodes: &Nodes, shape: &Shape) {
    let small = ("internal.segment.bytes", "65536");
    let mut topics = vec![(DURABLE, shape.partitions, shape.replicas, vec![small, ("min.insync.replicas", shape.min_isr)])];
    topics[0].3.extend(shape.racks.setting());
    topics.extend(shape.weak.map(|class| (WEAK, 1, 3, vec![small, ("durability.class", class)])));
    topics.extend(shape.keyed.map(|cleanup| (keys::TOPIC, 1, 3, cleanup.configs().to_vec())));
    topics.extend(
        shape
            .transactions
            .as_ref()
            .map(|transactions| (ledger::TOPIC, ledger::PARTITIONS, shape.replicas, transactions.configs(shape.min_isr))),
    );
    let mut client = Client::new(nodes);
    for (topic, partitions, replicas, configs) in topics {
        wait_for("a new topic", async || match client.create_topic(topic, partitions, replicas, &configs).await {
            Ok(()) | Err(Failed::Refused(ErrorCode::TopicAlreadyExists)) => Ok(()),
            Err(failed) => Err(format!("{failed:?}")),
        })
        .await;
    }
}

async fn live(nodes: Nodes, shape: Shape, weak: Arc<Load>, mut rng: Rng) {
    let (durable, pause) = (Load::new(DURABLE, shape.partitions), shape.pause);
    let probe = Probe::new(&nodes, [&durable, &weak]);
    let mut faults = Faults::new(&probe, &shape, &weak, rng.next_u64());
    let _jumping = shape.has_wrong_clock.then(|| spawn_on(0, clocks::keep_jumping(nodes.clone(), shape.calm, rng.next_u64())));
    faults.found().await;
    create_topics(&nodes, &shape).await;
    if shape.is_uneven {
        shard_moves::wait_until_steady().await;
    }
    let share_load = if shape.has_share_group { Some(share_load::ShareLoad::start(&nodes, rng.next_u64()).await) } else { None };

    let loads: Vec<&Arc<Load>> = [&durable].into_iter().chain(shape.weak.map(|_| &weak)).collect();
    let mut producers = Vec::new();
    for load in &loads {
        for id in 0..=load.partitions {
            producers.push(spawn(Arc::clone(load).produce(nodes.clone(), id % load.partitions, id as u32, pause, rng.next_u64())));
        }
    }
    let keyed = shape.keyed.map(|_| spawn_on(0, keys::write(nodes.clone(), Arc::clone(&durable), pause / 2)));
    let member =
        |(number, group): (u32, &usize)| spawn(member::consume(Arc::clone(&durable), nodes.clone(), GROUPS[*group], number, pause));
    let members: Vec<_> = (0..).zip(&shape.members).map(member).collect();
    producers.extend(shape.operator.map(|pause| spawn(operator::operate(nodes.clone(), Arc::clone(&durable), pause, rng.next_u64()))));
    let application = shape.has_streams.then(streams::Application::default);
    let thread = |at| application.clone().map(|application| spawn(application.run(at, nodes.clone(), Arc::clone(&durable))));
    let threads: Vec<_> = (0..streams::THREADS).filter_map(thread).collect();
    let ledger = Ledger::default();
    producers.extend(shape.transactions.iter().flat_map(|transactions| transactions.start(&nodes, &shape, &ledger, &durable, &mut rng)));
    if rng.percent(10) {
        faults.overtake_at_once().await;
    }
    wait_for("the first record", async || if durable.history().records() > 0 { Ok(()) } else { Err(String::new()) }).await;

    if shape.is_uneven {
        shard_moves::let_balance(&nodes, &mut rng).await;
    }
    if shape.has_balancer {
        producers.push(spawn(shard_moves::move_at_random(nodes.clone(), Arc::clone(&durable), rng.next_u64())));
        clock::sleep(shape.calm / 2).await;
    }

    let checking = spawn_on(0, health::keep_checking(probe.clone(), shape.calm, rng.next_u64()));
    let _judging = spawn_on(0, sick_nodes::no_sound_node_is_accused(nodes.clone()));
    faults.back_up().await;
    let pausing = shape.has_commit_wait.then(|| spawn_on(0, late_followers::keep_pausing(nodes.clone(), rng.next_u64())));
    for _ in 0..shape.rounds {
        faults.round().await;
    }
    drop(pausing);
    if !shape.racks.of_nodes.is_empty() {
        faults.lose_a_rack().await;
    }

    tracing::info!("FAULT: no more");
    loads.iter().for_each(|load| load.is_written.store(true, Ordering::Relaxed));
    // A node may still end: one that stops, has had errors, or is taken out.
    let restarting = spawn_on(0, nodes.clone().keep_started());
    wait_until_whole(&nodes, &weak).await;
    drop(checking);
    if rng.percent(20) {
        let node = rng.below(nodes.all().len() as u64) as usize;
        wait_for("health", async || health::check(&probe, node).await.then_some(()).ok_or_else(|| "the cluster is whole".to_owned())).await;
    }
    let written = clock::within(REST_WITHIN, futures_util::future::join_all(producers)).await;
    assert!(written.is_some(), "a producer has no acknowledgement {REST_WITHIN:?} after the cluster is whole");
    let behind = || shape.members.iter().map(|group| GROUPS[*group]).find(|group| !durable.is_consumed(group));
    wait_for("the groups", async || behind().map_or(Ok(()), |group| Err(format!("group {group} is behind")))).await;
    wait_for("the streams group", async || application.iter().try_for_each(|application| application.is_settled(&durable))).await;
    if let Some(share_load) = share_load {
        share_load.check(&durable).await;
    }
    durable.is_over.store(true, Ordering::Relaxed);
    futures_util::future::join_all(members).await;
    futures_util::future::join_all(threads).await;
    let fates = futures_util::future::OptionFuture::from(keyed).await.flatten().unwrap_or_default();
    for load in &loads {
        load.check(&nodes).await.unwrap_or_else(|promise| panic!("topic {}: {promise}", load.topic));
        nodes.add("records", load.history().records() as u64);
    }
    if shape.transactions.is_some() {
        transactional::check(&nodes, &ledger, &durable).await;
    }
    wait_for("equal replicas", async || replicas::are_in_sync(&nodes).and_then(|()| replicas::are_at_rest(&nodes))).await;
    replicas::compare(&nodes, &fates).await;
    wait_for("the release of files and connections", async || replicas::hold_nothing_else(&nodes).await).await;
    if shape.is_long && rng.percent(25) {
        wait_for("the preferred leaders", async || replicas::are_led_by_preferred(&nodes)).await;
    }
    if !shape.racks.of_nodes.is_empty() && rng.percent(10) {
        wait_for("the leaders' rack", async || racks::are_led_from_best_rack(&nodes)).await;
    }
    drop(restarting);
}
