//! Moves between the shards of a node: the balancer's part in random seeds, and a scene with several disks and topics that come and go.
//!
//! The balancer alone moves a few partitions in a seed. So further moves are asked of the controller at random, through all faults.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coreline_broker::controller::api::{FeatureUpdate, UpgradeType};
use coreline_broker::controller::shard_moves::ShardMove;
use coreline_broker::controller::{ControllerRequest, ControllerResponse};
use coreline_dataplane::metrics::Counter;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::{Simulation, spawn_on};
use coreline_metadata::feature::SHARD;
use coreline_metadata::image::is_coordinator_topic;
use coreline_storage::io::sim::Rng;
use coreline_wire::TopicPartition;
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, DeleteTopicsRequest};

use super::balance::{STEADY_MS, counted};
use super::client::{Client, Network, TIMEOUT, text};
use super::history::CheckResult;
use super::invariants::Watch;
use super::load::Load;
use super::moments::Moment;
use super::nodes::{Loss, Nodes};
use super::operator::{BRIEFLY_KEPT, SHORT_LIVED};
use super::replicas::{self, newest_image};
use super::scene::sleep_ms;
use super::shape::{Shape, pick};
use super::share_load::on_node;
use super::{DURABLE, WEAK, spawn, wait_for, wait_until_whole};

/// The moves that the controller has made at random.
pub(super) const RANDOM_MOVES: &str = "random moves between shards";

/// Gives a seed several shards and a window of a second. A third get the load and the time that the balancer needs, which is costly.
pub(super) fn with_balancer(mut shape: Shape, rng: &mut Rng) -> Shape {
    shape.settings.push("balance.window.ms=1000".to_owned());
    let shape = Shape { has_balancer: true, shards_max: 3, ..shape };
    if rng.below(3) > 0 {
        return shape;
    }
    Shape { is_uneven: true, partitions: 4, pause: Duration::from_millis(60), ..shape }
}

/// Waits until the nodes may be targets of the balancer.
pub(super) async fn wait_until_steady() {
    sleep_ms(STEADY_MS).await;
}

/// Lets the balancer watch a window and begin its moves, so that the first faults meet them.
pub(super) async fn let_balance(nodes: &Nodes, rng: &mut Rng) {
    sleep_ms(1_000 + rng.below(1_000)).await;
    nodes.add("balanced leaders", counted(nodes, Counter::BalanceLeaderMoves));
    nodes.add("balanced replicas", counted(nodes, Counter::BalanceReplicaMoves));
    nodes.add("balanced shards", counted(nodes, Counter::BalanceShardMoves));
}

async fn submit(nodes: &Nodes, request: ControllerRequest) -> Option<ControllerResponse> {
    let controller = nodes.with_id(newest_image(nodes)?.controller_id)?;
    clock::within(TIMEOUT, on_node(nodes, controller, async |shard| shard.controller.submit(request).await)).await??.ok()
}

/// Asks for one move. Returns its node if it was made.
async fn move_any(nodes: &Nodes, rng: &mut Rng) -> Option<usize> {
    let image = newest_image(nodes)?;
    let may_move = |id: &TopicPartition| image.topic_name(id.topic).is_some_and(|name| !is_coordinator_topic(name));
    let all = Some(Vec::from_iter(image.partitions().filter(|(id, _)| may_move(id)))).filter(|all| !all.is_empty())?;
    let (partition, now) = pick(rng, &all);
    let node = if rng.percent(50) { now.leader } else { pick(rng, &now.replicas) };
    let shards = image.layout(node).map(|layout| layout.shards()).filter(|shards| *shards > 1)?;
    let shard = (image.shard_of(node, partition)?.0 + 1 + rng.below(u64::from(shards) - 1) as u16) % shards;
    let asked = ShardMove { partition, partition_epoch: now.partition_epoch, node, shard };
    let is_made = submit(nodes, ControllerRequest::MoveShards(vec![asked])).await? == ControllerResponse::Balanced(vec![true]);
    tracing::info!(?asked, is_made, "FAULT: a move between shards");
    nodes.with_id(node).filter(|_| is_made)
}

/// Runs until the producers end.
pub(super) async fn move_at_random(nodes: Nodes, load: Arc<Load>, seed: u64) -> CheckResult {
    move_until(nodes, seed, &[2, 50, 400], || load.is_written.load(Ordering::Relaxed)).await;
    Ok(())
}

/// Each pause is at most one of `pauses_ms`. After a short one a log is still on its way.
pub(super) async fn move_until(nodes: Nodes, seed: u64, pauses_ms: &[u64], is_over: impl Fn() -> bool) {
    let mut rng = Rng::new(seed);
    while !is_over() {
        // Each leader epoch times its followers anew, so endless moves would keep a lost one in the ISR. The balancer
        // lets a partition rest instead.
        if !nodes.moments().is_timed()
            && let Some(node) = move_any(&nodes, &mut rng).await
        {
            nodes.count(RANDOM_MOVES);
            nodes.moments().note(Moment::Passing, node);
        }
        let longest_ms = pick(&mut rng, pauses_ms);
        sleep_ms(1 + rng.below(longest_ms)).await;
    }
}

/// Moves logs between disks, and creates and deletes a topic, until the producers end.
async fn operate(nodes: Nodes, load: Arc<Load>, seed: u64) -> CheckResult {
    let (mut rng, mut client) = (Rng::new(seed), Client::new(&nodes));
    while !load.is_written.load(Ordering::Relaxed) {
        let address = nodes.addresses().swap_remove(rng.below(3) as usize);
        match rng.below(4) {
            0 => drop(client.create_topic(SHORT_LIVED, 3, 3, &[BRIEFLY_KEPT]).await),
            1 => {
                let request = DeleteTopicsRequest::default().with_topic_names(vec![text(SHORT_LIVED).into()]).with_timeout_ms(1_000);
                let _ = client.call(&address, 4, &request, TIMEOUT).await;
            }
            _ => {
                let topic = AlterReplicaLogDirTopic::default().with_name(text(DURABLE).into()).with_partitions(vec![0, 1]);
                let dir = AlterReplicaLogDir::default().with_path(text(pick(&mut rng, &["/data", "/more"]))).with_topics(vec![topic]);
                let _ = client.call(&address, 2, &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]), TIMEOUT).await;
            }
        }
        sleep_ms(rng.below(150)).await;
    }
    Ok(())
}

async fn on_two_disks(nodes: Nodes, mut rng: Rng) {
    let load = Load::new(DURABLE, 2);
    nodes.all().for_each(|node| nodes.add_disk(node));
    wait_until_whole(&nodes, &load).await;
    Client::new(&nodes).create_topic(DURABLE, 2, 3, &[]).await.unwrap();
    let producer = |id| spawn(Arc::clone(&load).produce(nodes.clone(), id, id as u32, Duration::from_millis(60), rng.next_u64()));
    let mut clients: Vec<_> = (0..2).map(producer).collect();
    clients.push(spawn(operate(nodes.clone(), Arc::clone(&load), rng.next_u64())));
    clients.push(spawn(move_at_random(nodes.clone(), Arc::clone(&load), rng.next_u64())));
    for _ in 0..3 {
        sleep_ms(1_000).await;
        // Without a node of several shards nothing moves.
        let node = clock::within(Duration::from_secs(1), nodes.moments().next(1 << Moment::Passing as u32)).await.unwrap_or(0);
        clock::sleep(Duration::from_micros(rng.below(10_000))).await;
        nodes.kill(node, pick(&mut rng, &[Loss::Process, Loss::Power]));
        wait_until_whole(&nodes, &load).await;
    }
    sleep_ms(1_000).await;
    let updates = vec![FeatureUpdate { name: SHARD.to_owned(), level: 0, direction: UpgradeType::SafeDowngrade }];
    let downgrade = ControllerRequest::UpdateFeatures { updates, validate_only: false, node: 0.into() };
    wait_for("the downgrade", async || match submit(&nodes, downgrade.clone()).await {
        Some(ControllerResponse::UpdateFeatures(Ok(()))) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    load.is_written.store(true, Ordering::Relaxed);
    futures_util::future::join_all(clients).await;
    wait_for("equal replicas", async || replicas::are_in_sync(&nodes).and_then(|()| replicas::are_at_rest(&nodes))).await;
    wait_for("the shards of the layouts", async || are_all_back(&nodes)).await;
    wait_for("equal replicas", async || replicas::are_at_rest(&nodes)).await;
    replicas::compare(&nodes, &Default::default()).await;
    load.check(&nodes).await.unwrap();
    wait_for("the release of files", async || replicas::hold_nothing_else(&nodes).await).await;
}

/// Checks that each replica is where a node of an older release would look for it.
fn are_all_back(nodes: &Nodes) -> CheckResult {
    for broker in nodes.all().filter_map(|node| nodes.broker(node)) {
        let is_back = broker.cores().all(|core| core.partitions.all().iter().all(|one| core.shard.layout.owner(one.id) == core.shard.id));
        is_back.then_some(()).ok_or("a replica is on another shard")?;
    }
    Ok(())
}

#[test]
fn logs_pass_between_shards_beside_moves_between_disks_deleted_topics_and_a_downgrade() {
    let mut moves = 0;
    for seed in crate::seeds::seeds(1) {
        let simulation = Simulation::new(seed);
        let nodes = Nodes::fixed(3, &["log.dirs=/data,/more", "log.dir.free.min.bytes=0"], seed);
        let mut watch = Watch::new(&nodes, &Load::new(WEAK, 1)).with_owners();
        let main = spawn_on(0, on_two_disks(nodes.clone(), Rng::new(seed)));
        simulation.run_watched(main, |node| watch.look(node)).expect("all tasks wait, but no timer is left");
        moves += nodes.end().get(RANDOM_MOVES).copied().unwrap_or(0);
    }
    eprintln!("{moves} {RANDOM_MOVES}");
    assert!(moves > 0);
}
