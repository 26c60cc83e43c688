//! The balancer in a simulated cluster: a hot node, a new node beside a power cut, a full disk, and cordoned directories.
//!
//! A request counts as 10 ms of its shard here. The model in `broker/common/health` tries the planner on many more clusters.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coreline_balancer::{Status, TAG};
use coreline_dataplane::metrics::Counter;
use coreline_dataplane::runtime::simulation::{Simulation, spawn_on};
use coreline_metadata::{MetadataImage, PartitionImage};
use coreline_storage::io::sim::Rng;
use coreline_wire::ErrorCode;
use coreline_wire::ids::BrokerId;
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, CreateTopicsRequest, DescribeClusterRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::Request;

use super::client::{Client, Network, text};
use super::invariants::Watch;
use super::load::Load;
use super::nodes::{Loss, Nodes};
use super::replicas::{self, newest_image};
use super::scene::sleep_ms;
use super::{DURABLE, WEAK, spawn, wait_for, wait_until_whole};

/// A node is the target of a move only when it has been live for this long.
pub(super) const STEADY_MS: u64 = 30_000;
const CORDONED: &str = "cordoned.log.dirs";

/// Plays a scene on nodes of one shard, with the invariants of every simulated cluster.
fn play(seed: u64, count: usize, settings: &[&str], scene: impl AsyncFnOnce(Nodes, Rng) + 'static) {
    let simulation = Simulation::new(seed);
    let nodes = Nodes::with_one_shard(count, settings, seed);
    let mut watch = Watch::new(&nodes, &Load::new(WEAK, 1));
    let playing = nodes.clone();
    let main = spawn_on(0, async move { scene(playing, Rng::new(seed)).await });
    simulation.run_watched(main, |node| watch.look(node)).expect("all tasks wait, but no timer is left");
    nodes.end();
}

async fn start(nodes: &Nodes, load: &Load) {
    wait_until_whole(nodes, load).await;
    wait_for("the features", async || if image(nodes).has_balance() { Ok(()) } else { Err(String::new()) }).await;
}

fn image(nodes: &Nodes) -> Arc<MetadataImage> {
    newest_image(nodes).expect("a node runs")
}

fn partitions(nodes: &Nodes, topic: &str) -> Vec<PartitionImage> {
    image(nodes).topic_by_name(topic).expect("the topic exists").partitions.clone()
}

async fn call<R: Request>(nodes: &Nodes, node: usize, version: i16, request: R) -> R::Response {
    Client::new(nodes).call(&nodes.addresses()[node], version, &request, Duration::from_secs(10)).await.unwrap()
}

async fn set(nodes: &Nodes, node: usize, resource: &str, name: &str, value: &str) -> ErrorCode {
    let config = AlterableConfig::default().with_name(text(name)).with_value(Some(text(value)));
    let resource = AlterConfigsResource::default().with_resource_type(4).with_resource_name(text(resource)).with_configs(vec![config]);
    ErrorCode::from_code(
        call(nodes, node, 1, IncrementalAlterConfigsRequest::default().with_resources(vec![resource])).await.responses[0].error_code,
    )
}

async fn cordon(nodes: &Nodes, node: usize, dirs: &str) -> ErrorCode {
    set(nodes, node, &node.to_string(), CORDONED, dirs).await
}

async fn status(nodes: &Nodes, node: usize) -> Status {
    let described = call(nodes, node, 0, DescribeClusterRequest::default().with_unknown_tagged_field(TAG, Default::default())).await;
    serde_json::from_slice(&described.unknown_tagged_fields[&TAG]).unwrap()
}

pub(super) fn counted(nodes: &Nodes, counter: Counter) -> u64 {
    nodes.all().filter_map(|node| nodes.broker(node)).flat_map(|broker| broker.shards()).map(|shard| shard.metrics.counter(counter)).sum()
}

async fn compare(nodes: &Nodes) {
    wait_for("equal replicas", async || replicas::are_in_sync(nodes).and_then(|()| replicas::are_at_rest(nodes))).await;
    replicas::compare(nodes, &Default::default()).await;
}

/// Six producers with `acks=1` write to the partitions that node 0 leads. First the balancer advises, then it acts.
fn hot_node(seed: u64) {
    play(seed, 3, &["balance.window.ms=4000", "balance.mode=advise"], async |nodes: Nodes, mut rng: Rng| {
        let load = Load::with_acks(DURABLE, 18, 1);
        start(&nodes, &load).await;
        Client::new(&nodes).create_topic(DURABLE, 18, 3, &[]).await.unwrap();
        sleep_ms(STEADY_MS).await;
        let (first, before) = (BrokerId::new(0), partitions(&nodes, DURABLE));
        let hot: Vec<usize> = (0..before.len()).filter(|at| before[*at].leader == first).collect();
        let producer =
            |at: &usize| Arc::clone(&load).produce(nodes.clone(), *at as i32, *at as u32, Duration::from_millis(150), rng.next_u64());
        let producers: Vec<_> = hot.iter().map(producer).map(spawn).collect();
        wait_for("advice", async || {
            sleep_ms(400).await;
            let status = status(&nodes, 2).await;
            let is_advised = status.moves.iter().any(|one| one.state == "advised" && one.reason.starts_with("shard 0 of node 0"));
            if is_advised { Ok(()) } else { Err(format!("{status:?}")) }
        })
        .await;
        assert_eq!(partitions(&nodes, DURABLE), before);
        assert_eq!(set(&nodes, 1, "", "balance.mode", "leaders").await, ErrorCode::None);
        sleep_ms(8_000).await;
        load.is_written.store(true, Ordering::Relaxed);
        futures_util::future::join_all(producers).await;
        wait_for("the preferred leaders", async || replicas::are_led_by_preferred(&nodes)).await;
        let after = partitions(&nodes, DURABLE);
        let kept = hot.iter().filter(|at| after[**at].leader == first).count();
        assert!((1..hot.len()).contains(&kept), "node 0 leads {kept} of the hot partitions: {:?}", status(&nodes, 0).await);
        assert!(counted(&nodes, Counter::BalanceLeaderMoves) <= 18, "partitions have moved twice");
        compare(&nodes).await;
        load.check(&nodes).await.unwrap();
    });
}

/// Node 3 is cordoned while two topics are created, one of them by hand. Then it fills, and some node loses its power meanwhile.
fn new_node(seed: u64) {
    play(seed, 4, &["balance.window.ms=2000"], async |nodes: Nodes, mut rng: Rng| {
        let load = Load::new(DURABLE, 8);
        start(&nodes, &load).await;
        assert_eq!(cordon(&nodes, 3, "*").await, ErrorCode::None);
        Client::new(&nodes).create_topic(DURABLE, 8, 3, &[]).await.unwrap();
        let by_hand = |index: i32| {
            let replicas = [0, 1, 2].map(|place: i32| kafka_protocol::messages::BrokerId((index + place) % 3));
            CreatableReplicaAssignment::default().with_partition_index(index).with_broker_ids(replicas.to_vec())
        };
        let topic = CreatableTopic::default().with_name(text("placed").into()).with_num_partitions(-1).with_replication_factor(-1);
        let request = CreateTopicsRequest::default().with_topics(vec![topic.with_assignments((0..6).map(by_hand).collect())]);
        assert_eq!(call(&nodes, 0, 5, request.with_timeout_ms(10_000)).await.topics[0].error_code, 0);
        let assigned = |topic| partitions(&nodes, topic).into_iter().map(|now| now.replicas).collect::<Vec<_>>();
        let (placed, new) = (assigned("placed"), BrokerId::new(3));
        let held = || partitions(&nodes, DURABLE).iter().filter(|now| now.replicas.contains(&new)).count();
        assert_eq!(held(), 0, "a cordoned node has got new replicas");
        let producer = |id| spawn(Arc::clone(&load).produce(nodes.clone(), id, id as u32, Duration::from_secs(6), rng.next_u64()));
        let producers: Vec<_> = (0..8).map(producer).collect();
        sleep_ms(STEADY_MS).await;
        assert_eq!(held(), 0, "a cordoned node was a target");

        assert_eq!(cordon(&nodes, 3, "").await, ErrorCode::None);
        let has_at_least = |least: usize| {
            let copying = image(&nodes).partitions().filter(|(_, now)| now.adding.contains(&new)).count();
            assert!(copying <= 2, "node 3 copies {copying} partitions at a time");
            assert_eq!(assigned("placed"), placed, "the operator's placement has changed");
            if held() >= least { Ok(()) } else { Err(format!("{:?}", partitions(&nodes, DURABLE))) }
        };
        let begun = 1 + rng.below(4) as usize;
        wait_for("the first moves", async || has_at_least(begun)).await;
        sleep_ms(rng.below(50)).await;
        nodes.kill(rng.below(4) as usize, Loss::Power);
        sleep_ms(rng.below(2_000)).await;
        wait_until_whole(&nodes, &load).await;
        sleep_ms(STEADY_MS).await;
        wait_for("its share", async || has_at_least(7)).await;
        load.is_written.store(true, Ordering::Relaxed);
        futures_util::future::join_all(producers).await;
        compare(&nodes).await;
        load.check(&nodes).await.unwrap();
    });
}

#[test]
fn a_hot_node_gives_leads_away_and_no_record_with_acks_1_is_lost() {
    crate::seeds::seeds(1).for_each(hot_node);
}

#[test]
fn a_new_node_gets_its_share_beside_a_power_cut_but_nothing_that_an_operator_has_placed() {
    crate::seeds::seeds(1).for_each(new_node);
}

#[test]
fn a_full_disk_gives_logs_to_its_neighbour_once_that_is_no_longer_cordoned() {
    for seed in crate::seeds::seeds(1) {
        play(seed, 3, &["balance.window.ms=1000", "log.dirs=/data,/more", "log.dir.free.min.bytes=0"], async |nodes: Nodes, _| {
            nodes.all().for_each(|node| nodes.add_disk(node));
            start(&nodes, &Load::new(DURABLE, 6)).await;
            for (dirs, code) in [("/other", ErrorCode::InvalidRequest), ("*,/more", ErrorCode::InvalidRequest), ("/more", ErrorCode::None)]
            {
                assert_eq!(cordon(&nodes, 0, dirs).await, code, "{dirs}");
            }
            fill(&nodes).await;
            let on_second = || {
                let broker = nodes.broker(0).unwrap();
                let manager = &broker.cores().next().unwrap().partitions;
                let is_there = |id| manager.stores().node().volumes()[manager.stores().home(id).unwrap()].dir.absolute() == "/more";
                manager.all().iter().filter(|replica| is_there(replica.id)).count()
            };
            let topic = AlterReplicaLogDirTopic::default().with_name(text(DURABLE).into()).with_partitions(vec![0]);
            let dir = AlterReplicaLogDir::default().with_path(text("/more")).with_topics(vec![topic]);
            let moved = call(&nodes, 0, 2, AlterReplicaLogDirsRequest::default().with_dirs(vec![dir])).await;
            assert_eq!(moved.results[0].partitions[0].error_code, ErrorCode::InvalidReplicaAssignment.code());
            let disks = nodes.all_disks(0);
            let capacity = disks[0].used_bytes() * 4 / 3;
            disks.iter().for_each(|disk| disk.set_capacity(Some(capacity)));
            sleep_ms(3_000).await;
            let status = status(&nodes, 1).await;
            assert!(on_second() == 0 && status.notes.iter().any(|note| note.text.starts_with("the disk of node 0 /data is")), "{status:?}");

            assert_eq!(cordon(&nodes, 0, "").await, ErrorCode::None);
            wait_for("logs on the second disk", async || if on_second() >= 2 { Ok(()) } else { Err(String::new()) }).await;
            sleep_ms(3_000).await;
            assert!(on_second() < 6 && counted(&nodes, Counter::BalanceDiskMoves) <= 6, "logs go back and forth");
            compare(&nodes).await;
        });
    }
}

/// Creates six partitions of 400 KB, which is much more than the journals hold.
async fn fill(nodes: &Nodes) {
    let mut client = Client::new(nodes);
    client.create_topic(DURABLE, 6, 3, &[]).await.unwrap();
    sleep_ms(200).await;
    client.refresh().await;
    for partition in 0..6 {
        let mut producer = client.producer().await.unwrap();
        for _ in 0..20 {
            client.produce(DURABLE, partition, -1, producer, &[vec![7; 20_000]]).await.unwrap();
            producer.sequence += 1;
        }
    }
}

#[test]
#[cfg(debug_assertions)]
#[ignore = "long: plays a scene for each bug"]
fn every_planted_bug_of_the_balancer_is_found() {
    use coreline_metadata::planted::bugs::{Bug, PLANTED};

    let cases: [(Bug, fn(u64), &str); 3] = [
        (Bug::BalancedByElection, hot_node, "of the hot partitions"),
        (Bug::OperatorOverruled, new_node, "the operator's placement has changed"),
        (Bug::CordonIgnored, new_node, "a cordoned node has got new replicas"),
    ];
    for (bug, scene, sign) in cases {
        PLANTED.set(Some(bug));
        let panic = std::panic::catch_unwind(|| scene(0)).expect_err("the bug is not found");
        assert!(panic.downcast_ref::<String>().is_some_and(|message| message.contains(sign)), "{bug:?} is found by another sign");
    }
}
