//! The schema registry of a simulated cluster: 16 writers, faults of the metadata quorum, and in every other seed a recovery.
//!
//! `schema_writers.rs` has the promises.

use std::sync::Arc;
use std::time::Duration;

use coreline_broker::start::simulated;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::{Simulation, spawn_on};
use coreline_metadata::MetadataImage;
use coreline_storage::data_dir::DataDir;
use coreline_storage::io::sim::Rng;
use coreline_wire::ids::BrokerId;

use super::client::{Client, Network};
use super::nodes::{Loss, Nodes, State, address};
use super::replicas::newest_image;
use super::schema_writers::Writers;
use super::shape::pick;
use super::wait_for;
use crate::seeds::explore;
use crate::world::{Plan, Ran};

const WRITERS: usize = 16;
const SETTINGS: &[&str] = &["broker.session.timeout.ms=1200", "broker.heartbeat.interval.ms=200"];

#[test]
fn a_schema_id_keeps_its_meaning() {
    let coverage = [("ids resolved", 1), ("incompatible schemas", 1), ("hard deletes", 1), ("versions lost in recoveries", 4)];
    explore("a_schema_id_keeps", run, 4, &coverage);
}

#[test]
#[cfg(debug_assertions)]
fn the_planted_bugs_of_schemas_are_found() {
    use coreline_metadata::planted::bugs::{Bug, PLANTED};
    for (bug, broken) in [
        (Bug::StaleSubjectAccepted, "incompatible neighbours"),
        (Bug::SchemaIdUsedAgain, "two meanings"),
        (Bug::SchemaIdsNotJumped, "two meanings"),
    ] {
        PLANTED.set(Some(bug));
        let found = (0..50).find_map(|seed| crate::seeds::outcome(run, seed, Plan::default()).err());
        assert!(found.as_ref().is_some_and(|found| found.contains(broken)), "{bug:?}: {found:?}");
    }
}

fn run(seed: u64, _: Plan) -> Ran {
    let (simulation, mut rng) = (Simulation::new(seed), Rng::new(seed));
    let nodes = Nodes::fixed(pick(&mut rng, &[3, 3, 4]), SETTINGS, rng.next_u64());
    simulation.run(spawn_on(0, live(nodes.clone(), seed.is_multiple_of(2), rng))).expect("all tasks wait, but no timer is left");
    Ran { trace: simulation.trace(), time: simulation.since_begin(), counts: nodes.end() }
}

async fn live(nodes: Nodes, has_recovery: bool, mut rng: Rng) {
    let writers = Writers::new(&nodes);
    heal(&nodes).await;
    let running: Vec<_> = (0..WRITERS).map(|writer| spawn_on(0, writers.clone().write(writer, Rng::new(rng.next_u64())))).collect();
    await_versions(&writers).await;
    for _ in 0..2 {
        round(&nodes, &mut rng).await;
        await_versions(&writers).await;
    }
    if has_recovery {
        recover(&nodes, &writers, &mut rng).await;
        await_versions(&writers).await;
    }
    writers.stop();
    futures_util::future::join_all(running).await;
    for node in nodes.all() {
        await_current(&writers, node).await;
        writers.check(&image(&nodes, node).schemas);
    }
}

/// One to three faults that overlap, of which only the first may take a disk. Then everything heals.
async fn round(nodes: &Nodes, rng: &mut Rng) {
    for fault in 0..1 + rng.below(3) {
        // Mostly just after a tick of the writers, while their registrations are on their way.
        let after_tick = Duration::from_micros(rng.below(15_000));
        clock::sleep(Writers::until_tick(nodes) + after_tick).await;
        let controller = newest_image(nodes).and_then(|image| nodes.with_id(image.controller_id));
        let node = controller.filter(|_| rng.percent(60)).unwrap_or_else(|| rng.below(nodes.all().len() as u64) as usize);
        let loss = pick(rng, &[Loss::Process, Loss::Power]);
        match rng.below(6) {
            0 => nodes.all().for_each(|node| nodes.kill(node, loss)),
            1 if fault == 0 => nodes.kill(node, Loss::Disk),
            2 => nodes.pause(node),
            3 => cut_off(nodes, node),
            _ => nodes.kill(node, loss),
        }
        if nodes.state(node) == State::Down && rng.percent(50) {
            nodes.start(node);
        }
    }
    clock::sleep(Duration::from_millis(rng.below(1_500))).await;
    heal(nodes).await;
}

/// The others go on without one node, and are then lost for good. That node becomes the only voter, and empty ones join it.
async fn recover(nodes: &Nodes, writers: &Writers, rng: &mut Rng) {
    // One that `cluster.join` names. If all of those are empty, they found a new cluster.
    let (survivor, safe) = (rng.below(3) as usize, writers.kept());
    await_current(writers, survivor).await;
    cut_off(nodes, survivor);
    await_versions(writers).await;
    await_versions(writers).await;
    let image = image(nodes, survivor);
    nodes.all().for_each(|node| nodes.kill(node, if node == survivor { Loss::Process } else { Loss::Disk }));
    // Answers that are on their way arrive before the verdict on what is lost.
    clock::sleep(Duration::from_millis(100)).await;
    writers.note_recovery(&image.schemas, safe);
    let (disk, dir) = (nodes.disk(survivor), DataDir::new("/data"));
    simulated::recover(&disk, &dir, MetadataImage::clone(&image), BrokerId::new(survivor as i32)).await.unwrap();
    nodes.network().heal();
    nodes.start(survivor);
    await_current(writers, survivor).await;
    heal(nodes).await;
}

fn cut_off(nodes: &Nodes, node: usize) {
    for other in nodes.all().filter(|other| *other != node) {
        nodes.network().cut(&address(node), &address(other));
        nodes.network().cut(&address(other), &address(node));
    }
}

async fn heal(nodes: &Nodes) {
    nodes.heal();
    let mut client = Client::new(nodes);
    wait_for("a whole cluster", async || client.whole(&nodes.addresses()).await).await;
}

/// Waits until some more versions are acknowledged.
async fn await_versions(writers: &Writers) {
    let wanted = writers.kept() + 3;
    wait_for("new versions", async || if writers.kept() >= wanted { Ok(()) } else { Err(String::new()) }).await;
}

async fn await_current(writers: &Writers, node: usize) {
    wait_for("a node that has caught up", async || writers.is_current(node).await.then_some(()).ok_or_else(String::new)).await;
}

/// The newest image among the shards of a node that runs.
fn image(nodes: &Nodes, node: usize) -> Arc<MetadataImage> {
    nodes.broker(node).unwrap().shards().iter().map(|shard| shard.image()).max_by_key(|image| image.position).unwrap()
}
