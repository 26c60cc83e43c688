//! One run of a whole cluster: its clients, rounds of faults, and the checks when everything has come to rest.
//!
//! The clients and their checker are those of the trials on real processes.

#[path = "../../cluster/client.rs"]
mod client;
mod disks;
mod faults;
mod garbage;
#[path = "../../cluster/history.rs"]
mod history;
mod invariants;
#[path = "../../cluster/load.rs"]
mod load;
#[path = "../../cluster/member.rs"]
mod member;
mod nodes;
mod operator;
mod replicas;
mod replication;
#[path = "../../cluster/requests.rs"]
mod requests;
mod scene;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coreline_broker::runtime::clock;
use coreline_broker::runtime::simulation::{SimulatedTask, Simulation, spawn_on};
use coreline_storage::io::sim::Rng;
use coreline_wire::ErrorCode;

use crate::world::{Plan, Ran};
use client::{Client, Failed, Network};
use faults::Faults;
use history::Verdict;
use load::Load;
use member::GROUPS;
use nodes::Nodes;

/// After the last fault, everything must be at rest within this time.
const REST_WITHIN: Duration = Duration::from_secs(60);
const DURABLE: &str = "durable";
/// A topic of the class `replicated`: its records survive the end of all processes, but not the power cut of all machines.
const WEAK: &str = "weak";

pub(crate) fn run(seed: u64, plan: Plan) -> Ran {
    let simulation = Simulation::new(seed);
    let (answers, lives) = simulation.run(spawn_on(0, live(seed, plan))).expect("all tasks wait, but no timer is left");
    Ran { trace: simulation.trace(), time: simulation.since_begin(), answers, lives }
}

/// Runs a client. A broken promise ends the simulation.
fn spawn(client: impl Future<Output = Verdict> + 'static) -> SimulatedTask<()> {
    spawn_on(0, async { client.await.unwrap_or_else(|promise| panic!("{promise}")) })
}

/// Repeats `attempt` until it succeeds, for at most [`REST_WITHIN`].
async fn wait_for(what: &str, mut attempt: impl AsyncFnMut() -> Verdict) {
    let deadline = coreline_broker::time::now() + REST_WITHIN;
    while let Err(why) = attempt().await {
        assert!(coreline_broker::time::now() < deadline, "gave up waiting for {what}: {why}");
        clock::sleep(Duration::from_millis(200)).await;
    }
}

async fn wait_until_whole(nodes: &Nodes, weak: &Load) {
    let (mut client, addresses) = (Client::new(nodes), nodes.addresses());
    wait_for("a whole cluster", async || {
        if weak.history().is_excused() {
            operator::give_up_lost_records(&mut client, WEAK).await;
        }
        client.whole(&addresses).await
    })
    .await;
}

/// Returns the number of responses and of starts of nodes.
async fn live(seed: u64, plan: Plan) -> (u64, u64) {
    let mut rng = Rng::new(seed);
    let nodes = Nodes::new(&mut rng);
    let (durable, weak) = (Load::with_acks(DURABLE, 3, if plan.lies { 1 } else { -1 }), Load::new(WEAK, 1));
    let watching = spawn_on(0, invariants::watch(nodes.clone(), Arc::clone(&weak)));
    let mut faults = Faults::new(&nodes, &weak, rng.next_u64());
    faults.found().await;

    let mut client = Client::new(&nodes);
    for (load, class) in [(&durable, "durable"), (&weak, "replicated")] {
        let configs = [("internal.segment.bytes", "65536"), ("durability.class", class)];
        wait_for("a new topic", async || match client.create_topic(load.topic, load.partitions, 3, &configs).await {
            Ok(()) | Err(Failed::Refused(ErrorCode::TopicAlreadyExists)) => Ok(()),
            Err(failed) => Err(format!("{failed:?}")),
        })
        .await;
    }
    let pause = Duration::from_millis(100 + rng.below(300));
    let mut producers = Vec::new();
    for load in [&durable, &weak] {
        for id in 0..2 * load.partitions {
            producers.push(spawn(Arc::clone(load).produce(nodes.clone(), id / 2, id as u32, pause, seed)));
        }
    }
    let member = |number: u32| spawn(member::consume(Arc::clone(&durable), nodes.clone(), GROUPS[number as usize % 2], number, 2 * pause));
    let mut others: Vec<_> = (0..4).map(member).collect();
    others.push(spawn(operator::operate(nodes.clone(), Arc::clone(&durable), rng.next_u64())));

    for _ in 0..2 + rng.below(3) {
        faults.round().await;
    }

    tracing::info!("FAULT: no more");
    [&durable, &weak].iter().for_each(|load| load.is_written.store(true, Ordering::Relaxed));
    wait_until_whole(&nodes, &weak).await;
    let written = clock::within(REST_WITHIN, futures_util::future::join_all(producers)).await;
    assert!(written.is_some(), "a producer has no acknowledgement {REST_WITHIN:?} after the cluster is whole");
    let behind = || GROUPS.into_iter().find(|group| !durable.is_consumed(group));
    wait_for("the groups", async || behind().map_or(Ok(()), |group| Err(format!("group {group} is behind")))).await;
    durable.is_over.store(true, Ordering::Relaxed);
    futures_util::future::join_all(others).await;
    for load in [&durable, &weak] {
        load.check(&nodes).await.unwrap_or_else(|promise| panic!("topic {}: {promise}", load.topic));
    }
    wait_for("equal replicas", async || replicas::are_at_rest(&nodes)).await;
    replicas::compare(&nodes).await;
    if rng.percent(10) {
        wait_for("the preferred leaders", async || replicas::are_led_by_preferred(&nodes)).await;
    }
    drop(watching);
    tracing::info!(durable = durable.history().records(), weak = weak.history().records(), "all records are checked");
    nodes.end()
}
