//! Followers that are slow in a cluster with a latency objective: the fault of the seeds, and situations that are played step by step.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coreline_cli::health::judge;
use coreline_dataplane::metrics::{Counter, Gauge};
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::{SimulatedTask, pause, resume};
use coreline_dataplane::shard::node::health::facts;
use coreline_metadata::PartitionImage;
use coreline_metadata::node::DRAINED_KEY;
use coreline_metadata::objective::{EVICTION_KEY, OBJECTIVE_KEY};
use coreline_storage::io::sim::Rng;
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};

use super::client::{Network, text};
use super::load::Load;
use super::nodes::{Loss, Nodes, SLOW_POLLS, address, number};
use super::replicas::{newest_image, replicas};
use super::scene::{Scene, TOPIC, play, sleep_ms};
use super::shape::{Shape, pick};
use super::{DURABLE, spawn};

/// Gives a seed an objective that its nodes keep while they have no fault.
pub(super) fn with_objective(mut shape: Shape, rng: &mut Rng) -> Shape {
    shape.latency = shape.latency.min(Duration::from_millis(5));
    shape.pause = shape.pause.min(Duration::from_millis(150));
    // Mostly the objective has to remove a follower, and not its lag.
    if rng.percent(80) {
        shape.settings.retain(|setting| !setting.starts_with("replica.lag.time.max.ms"));
        shape.settings.push("replica.lag.time.max.ms=3000".to_owned());
    }
    shape.settings.push(format!("{OBJECTIVE_KEY}={}", 4 * shape.latency.as_millis() + 10));
    shape.settings.retain(|setting| !setting.starts_with("replica.slow.return.ms"));
    shape.settings.push(format!("replica.slow.return.ms={}", pick(rng, &[100, 400])));
    Shape { has_objective: true, ..shape }
}

/// Makes a follower of the durable topic slow until the round heals. The round's faults begin when its eviction is requested, when that
/// is committed, or at any time.
pub(super) async fn slow_down_a_follower(nodes: &Nodes, rng: &mut Rng) {
    let Some(partition) = first_partition(nodes, DURABLE) else { return };
    let followers: Vec<usize> = partition.isr.iter().filter(|id| **id != partition.leader).filter_map(|id| nodes.with_id(*id)).collect();
    let Some(leader) = nodes.with_id(partition.leader).filter(|_| !followers.is_empty()) else { return };
    let slow = pick(rng, &followers);
    tracing::info!("FAULT: n{} is a slow follower", number(slow));
    nodes.count("slow followers");
    match rng.below(4) {
        0 => nodes.slow_down(slow, pick(rng, &[SLOW_POLLS, 10_000])),
        1 => nodes.network().delay_node(&address(slow), Duration::from_millis(25)),
        _ => nodes.network().delay_node(&address(slow), Duration::from_millis(140)),
    }
    let is_evicting = || replicas(nodes, leader).iter().any(|replica| replica.partition.as_leader(|led| led.is_evicting()) == Some(true));
    let requested = async {
        while !is_evicting() {
            sleep_ms(2).await;
        }
    };
    clock::within(Duration::from_millis(pick(rng, &[500, 4_000, 4_000])), requested).await;
    sleep_ms(pick(rng, &[0, 0, 10, 400])).await;
}

fn first_partition(nodes: &Nodes, topic: &str) -> Option<PartitionImage> {
    newest_image(nodes)?.topic_by_name(topic)?.partition(0).cloned()
}

const OBJECTIVE: Duration = Duration::from_millis(20);
const SETTINGS: &[&str] = &["latency.objective.ms=20", "replica.slow.return.ms=2000"];
/// With these an evicted follower returns only if it is needed.
const FOR_AN_HOUR: &[&str] = &["latency.objective.ms=20", "replica.slow.return.ms=3600000"];

/// A producer that writes so steadily that a delayed follower never has all that the others have.
struct Writer {
    load: Arc<Load>,
    task: SimulatedTask<()>,
}

impl Writer {
    async fn start(scene: &Scene) -> Writer {
        let load = Load::new(TOPIC, 1);
        let task = spawn(Arc::clone(&load).produce(scene.nodes.clone(), 0, 0, Duration::from_millis(60), 1));
        while load.history().records() == 0 {
            sleep_ms(50).await;
        }
        Writer { load, task }
    }

    /// The longest wait of the next half second's requests.
    async fn longest_wait(&self, scene: &Scene) -> Duration {
        let since = scene.nodes.now();
        sleep_ms(500).await;
        let all = self.load.acknowledgements.lock().unwrap();
        all[&0].iter().filter(|(sent, _)| *sent >= since).map(|(sent, answered)| *answered - *sent).max().expect("a write")
    }

    /// Heals everything, and checks that no acknowledged record is lost.
    async fn finish(self, scene: &Scene) {
        scene.nodes.heal();
        self.load.is_written.store(true, Ordering::Relaxed);
        self.task.await;
        self.load.check(&scene.nodes).await.unwrap();
    }
}

/// 80 ms there and back.
fn delay(scene: &Scene, node: usize) {
    scene.nodes.network().delay_node(&address(node), Duration::from_millis(40));
}

fn in_sync(scene: &Scene) -> usize {
    first_partition(&scene.nodes, TOPIC).unwrap().isr.len()
}

/// Waits for this ISR, which must come within so many milliseconds. Returns the leader.
async fn expect_isr(scene: &Scene, isr: &[usize], ms: u64) -> usize {
    let leader = clock::within(Duration::from_millis(ms), scene.wait_for_isr(isr)).await;
    leader.unwrap_or_else(|| panic!("the ISR is not {isr:?} after {ms} ms: {:?}", first_partition(&scene.nodes, TOPIC)))
}

/// Delays the third replica until it is evicted.
async fn evict(scene: &Scene) {
    delay(scene, scene.replicas[2]);
    expect_isr(scene, &scene.replicas[..2], 4_000).await;
}

#[test]
fn a_slow_follower_leaves_keeps_copying_is_named_and_returns_when_it_is_quick_again() {
    play(SETTINGS, &[], async |scene| {
        let ([leader, _, slow], writer) = (scene.replicas, Writer::start(&scene).await);
        delay(&scene, slow);
        assert!(writer.longest_wait(&scene).await > OBJECTIVE);
        evict(&scene).await;
        assert!(writer.longest_wait(&scene).await < OBJECTIVE);
        sleep_ms(3_000).await;
        assert_eq!(in_sync(&scene), 2, "its delay is still measured");
        let [own, copied] = [leader, slow].map(|node| scene.replica(node).unwrap().log.log_end_offset());
        assert!(own - copied < 50, "it has {copied} of {own} records");
        assert!(scene.counter(leader, Counter::SlowEvictions) == 1 && scene.gauge(leader, Gauge::SlowFollowers) > 0);
        assert!(scene.counter(leader, Counter::ObjectiveMisses) >= 15);
        let health = judge(&facts(&scene.nodes.broker(scene.outsider).unwrap().shards()[0], "PLAINTEXT").await);
        assert!(!health.healthy && health.problems[0].what.starts_with(&format!("node {slow} is too slow")), "{health:?}");

        scene.nodes.network().heal();
        sleep_ms(1_500).await;
        assert_eq!(in_sync(&scene), 2, "it has to keep the objective for a while");
        expect_isr(&scene, &scene.replicas, 2_500).await;
        assert_eq!(scene.gauge(leader, Gauge::SlowFollowers), 0);
        writer.finish(&scene).await;
    });
}

#[test]
fn a_silent_follower_leaves_at_once_and_returns_when_a_setting_or_a_drain_asks_for_it() {
    play(&["replica.slow.return.ms=3600000"], &[], async |scene| {
        // Not in the files, whose value would apply when this one is removed.
        scene.set_cluster_config(OBJECTIVE_KEY, "20").await;
        let ([_, second, slow], writer) = (scene.replicas, Writer::start(&scene).await);
        pause(number(slow));
        expect_isr(&scene, &scene.replicas[..2], 700).await;
        delay(&scene, slow);
        resume(number(slow));
        let changes = [(None, EVICTION_KEY, ["false", "true"]), (None, "min.insync.replicas", ["3", "2"])];
        for (node, name, [needs_it, spares_it]) in changes.into_iter().chain([(Some(second), DRAINED_KEY, ["true", "false"])]) {
            scene.set_config(node, name, needs_it).await;
            expect_isr(&scene, &scene.replicas, 2_000).await;
            sleep_ms(1_000).await;
            assert_eq!(in_sync(&scene), 3, "{name}={needs_it}");
            scene.set_config(node, name, spares_it).await;
            expect_isr(&scene, &scene.replicas[..2], 1_000).await;
        }
        let unset = AlterableConfig::default().with_name(text(OBJECTIVE_KEY)).with_config_operation(1);
        let all_brokers = AlterConfigsResource::default().with_resource_type(4).with_configs(vec![unset]);
        scene.call(scene.outsider, 1, IncrementalAlterConfigsRequest::default().with_resources(vec![all_brokers])).await;
        expect_isr(&scene, &scene.replicas, 2_000).await;
        writer.finish(&scene).await;
    });
}

#[test]
fn an_evicted_follower_returns_under_load_when_the_leader_is_killed() {
    // With min ISR 1 the new leader's high watermark does not stand still by itself.
    play(FOR_AN_HOUR, &[("min.insync.replicas", "1")], async |scene| {
        let writer = Writer::start(&scene).await;
        evict(&scene).await;
        scene.nodes.kill(scene.replicas[0], Loss::Process);
        assert_eq!(expect_isr(&scene, &scene.replicas[1..], 3_000).await, scene.replicas[1]);
        sleep_ms(500).await;
        assert!(writer.longest_wait(&scene).await > OBJECTIVE, "two copies come before the objective");
        writer.finish(&scene).await;
    });
}

#[test]
fn nobody_leaves_if_all_followers_are_slow_or_the_partition_moves_or_has_two_replicas() {
    play(SETTINGS, &[], async |scene| {
        let ([leader, second, third], writer) = (scene.replicas, Writer::start(&scene).await);
        let stays = async |members: usize| {
            sleep_ms(4_000).await;
            assert!(writer.longest_wait(&scene).await > OBJECTIVE);
            assert_eq!((in_sync(&scene), scene.counter(leader, Counter::SlowEvictions)), (members, 0));
        };
        [second, third].into_iter().for_each(|node| delay(&scene, node));
        stays(3).await;
        scene.nodes.network().heal();

        // The new replica never catches up.
        let spare = scene.nodes.all().find(|node| !scene.replicas.contains(node) && *node != scene.outsider).unwrap();
        scene.nodes.network().cut(&address(spare), &address(leader));
        scene.reassign(&[leader, third, spare]).await;
        delay(&scene, third);
        stays(3).await;
        scene.reassign(&[leader, third]).await;
        stays(2).await;
        writer.finish(&scene).await;
    });
}

#[test]
fn a_slow_follower_of_a_compacted_topic_returns_once_in_the_retention_of_tombstones() {
    play(FOR_AN_HOUR, &[("cleanup.policy", "compact"), ("delete.retention.ms", "5000")], async |scene| {
        let [leader, _, slow] = scene.replicas;
        scene.produce(leader, -1, 10).await.unwrap();
        pause(number(slow));
        scene.produce(leader, -1, 10).await.unwrap();
        resume(number(slow));
        sleep_ms(4_500).await;
        assert_eq!(in_sync(&scene), 2);
        expect_isr(&scene, &scene.replicas, 2_000).await;
        assert!(scene.gauge(leader, Gauge::SlowFollowers) > 0, "it still counts as slow");
    });
}
