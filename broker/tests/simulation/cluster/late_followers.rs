//! Commits without a late follower: the seeds and their faults, and situations that are played step by step.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coreline_dataplane::metrics::Gauge;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::{SimulatedTask, pause, resume, spawn_on};
use coreline_dataplane::shard::node::health::facts;
use coreline_health::health::judge;
use coreline_metadata::PartitionImage;
use coreline_metadata::objective::{EVICTION_KEY, OBJECTIVE_KEY};
use coreline_metadata::slack::COMMIT_WAIT_KEY;
use coreline_storage::io::sim::Rng;
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};

use super::client::{Client, Network, text};
use super::load::Load;
use super::moments::Moment;
use super::nodes::{Loss, Nodes, SLOW_POLLS, State, address, number};
use super::replicas::newest_image;
use super::replication::cut;
use super::scene::{Scene, TOPIC, play, sleep_ms};
use super::shape::{Shape, pick};
use super::{DURABLE, spawn};

pub(super) const SKIPS: &str = "commits without a member";
pub(super) const COMPARISONS: &str = "elections of a replica that lacks committed records";
pub(super) const TRAPS: &str = "failures beside a late follower";

/// Gives a seed a wait for commits, or an objective that its nodes keep while they have no fault.
pub(super) fn with_commit_wait(mut shape: Shape, rng: &mut Rng) -> Shape {
    shape.latency = shape.latency.min(Duration::from_millis(5));
    shape.pause = shape.pause.min(Duration::from_millis(150));
    shape.min_isr = if rng.percent(90) { "2" } else { shape.min_isr };
    shape.replicas = if rng.percent(30) { shape.nodes as i16 } else { 3 };
    // Mostly a late follower stays in the ISR.
    if rng.percent(70) {
        shape.settings.retain(|setting| !setting.starts_with("replica.lag.time.max.ms"));
        shape.settings.push("replica.lag.time.max.ms=3000".to_owned());
    }
    shape.settings.push(match rng.percent(30) {
        true => format!("{OBJECTIVE_KEY}={}", 4 * shape.latency.as_millis() + 10),
        false => format!("{COMMIT_WAIT_KEY}={}", pick(rng, &[0, 0, 2, 20])),
    });
    Shape { has_commit_wait: true, ..shape }
}

/// Pauses one node after the other for a moment, until the task is dropped.
pub(super) async fn keep_pausing(nodes: Nodes, seed: u64) {
    let mut rng = Rng::new(seed);
    loop {
        sleep_ms(100 + rng.below(900)).await;
        let (node, lasts) = (rng.below(nodes.all().len() as u64) as usize, Duration::from_millis(pick(&mut rng, &[5, 30, 120])));
        if nodes.state(node) == State::Ready {
            nodes.hiccup(node, lasts);
        }
    }
}

/// The replicas of the durable topic when a round begins.
pub(super) struct Roles {
    pub(super) leader: usize,
    /// It is in the ISR, and falls behind until the round heals.
    pub(super) late: usize,
    /// It keeps up.
    pub(super) quick: usize,
}

/// Makes a follower of the durable topic late, and waits for a record. It may also change the wait, so that the next fault meets that.
pub(super) async fn delay_a_follower(nodes: &Nodes, rng: &mut Rng) -> Option<Roles> {
    let partition = first_partition(nodes, DURABLE)?;
    let mut followers: Vec<usize> =
        partition.isr.iter().filter(|id| **id != partition.leader).filter_map(|id| nodes.with_id(*id)).collect();
    // The first one is the successor.
    if rng.percent(25) {
        followers.reverse();
    }
    let (leader, [late, quick, ..]) = (nodes.with_id(partition.leader)?, &followers[..]) else { return None };
    let roles = Roles { leader, late: *late, quick: *quick };
    tracing::info!("FAULT: n{} is a late follower", number(roles.late));
    nodes.count("late followers");
    match rng.below(5) {
        0 => nodes.slow_down(roles.late, pick(rng, &[SLOW_POLLS, 10_000])),
        1 => nodes.network().delay_node(&address(roles.late), Duration::from_millis(pick(rng, &[25, 140]))),
        _ => nodes.network().cut(&address(leader), &address(roles.late)),
    }
    if rng.percent(25) {
        let (nodes, wait) = (nodes.clone(), pick(rng, &["0", "0", "-1", "5"]));
        let changing = async move {
            let config = AlterableConfig::default().with_name(text(COMMIT_WAIT_KEY)).with_value(Some(text(wait)));
            let topic = AlterConfigsResource::default().with_resource_type(2).with_resource_name(text(DURABLE)).with_configs(vec![config]);
            let request = IncrementalAlterConfigsRequest::default().with_resources(vec![topic]);
            // The other faults may keep it from taking effect.
            let _ = Client::new(&nodes).call(&nodes.addresses()[leader], 1, &request, Duration::from_secs(1)).await;
        };
        sleep_ms(rng.below(200)).await;
        spawn_on(0, changing).detach();
    }
    clock::within(Duration::from_millis(300), nodes.moments().next(1 << Moment::Appended as u32)).await;
    sleep_ms(pick(rng, &[0, 3, 20, 200])).await;
    Some(roles)
}

fn first_partition(nodes: &Nodes, topic: &str) -> Option<PartitionImage> {
    newest_image(nodes)?.topic_by_name(topic)?.partition(0).cloned()
}

const OBJECTIVE: Duration = Duration::from_millis(20);
const AT_ONCE: &[&str] = &["replica.commit.wait.ms=0"];
const ALL: i16 = -1;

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

fn skipped(scene: &Scene, leader: usize, follower: usize) -> u64 {
    let counts = scene.nodes.broker(leader).unwrap().shards().into_iter().flat_map(|shard| shard.metrics.snapshot().skipped);
    counts.filter(|(node, _)| *node == follower as i32).map(|(_, batches)| batches).sum()
}

/// Commits offset 0 everywhere, and offset 1 without the second replica, which is the first choice of an election.
async fn commit_without_successor(scene: &Scene) {
    let [leader, late, _] = scene.replicas;
    assert_eq!(scene.produce(leader, ALL, 10).await, Ok(0));
    sleep_ms(100).await;
    cut(scene, leader, &[late]);
    assert_eq!((scene.produce(leader, ALL, 10).await, in_sync(scene)), (Ok(1), 3));
}

#[test]
fn a_late_follower_stays_in_sync_delays_nobody_and_is_named() {
    play(&["latency.objective.ms=20"], &[], async |scene| {
        let ([leader, quick, late], writer) = (scene.replicas, Writer::start(&scene).await);
        sleep_ms(2_000).await;
        assert_eq!([quick, late].map(|node| skipped(&scene, leader, node)), [0, 0], "while all is well, each batch has three copies");
        delay(&scene, late);
        let longest = writer.longest_wait(&scene).await;
        assert!((OBJECTIVE / 4..OBJECTIVE).contains(&longest), "{longest:?}");
        sleep_ms(4_000).await;
        assert_eq!((in_sync(&scene), skipped(&scene, leader, quick), scene.gauge(leader, Gauge::SlowFollowers) > 0), (3, 0, true));
        assert!(skipped(&scene, leader, late) > 50);
        let health = judge(&facts(&scene.nodes.broker(scene.outsider).unwrap().shards()[0], "PLAINTEXT").await);
        assert!(
            health.healthy && health.notes.iter().any(|note| note.what.starts_with(&format!("node {late} is often late"))),
            "{health:?}"
        );

        scene.nodes.network().heal();
        sleep_ms(31_000).await;
        assert_eq!(scene.gauge(leader, Gauge::SlowFollowers), 0);
        writer.finish(&scene).await;
    });
}

#[test]
fn without_a_wait_or_against_a_setting_every_batch_waits_for_all() {
    play(&[], &[], async |scene| {
        let ([leader, _, late], writer) = (scene.replicas, Writer::start(&scene).await);
        delay(&scene, late);
        let waits_for_all = async || {
            sleep_ms(400).await;
            let waits = writer.longest_wait(&scene).await > OBJECTIVE;
            assert_eq!((scene.partition().slack.is_none(), in_sync(&scene)), (waits, 3));
            waits
        };
        assert!(waits_for_all().await && !newest_image(&scene.nodes).unwrap().has_had_slack && skipped(&scene, leader, late) == 0);
        scene.set_cluster_config(COMMIT_WAIT_KEY, "0").await;
        for (name, [needs_it, spares_it]) in
            [(EVICTION_KEY, ["false", "true"]), ("min.insync.replicas", ["3", "2"]), (COMMIT_WAIT_KEY, ["-1", "1"])]
        {
            assert!(!waits_for_all().await);
            scene.set_config(None, name, needs_it).await;
            assert!(waits_for_all().await, "{name}={needs_it}");
            scene.set_config(None, name, spares_it).await;
        }
        writer.finish(&scene).await;
    });
}

#[test]
fn batches_wait_if_all_followers_are_late_or_the_partition_moves_or_has_two_replicas() {
    play(AT_ONCE, &[("min.insync.replicas", "1")], async |scene| {
        let ([leader, second, third], writer) = (scene.replicas, Writer::start(&scene).await);
        let waits = async |members: usize| {
            sleep_ms(1_000).await;
            assert_eq!((writer.longest_wait(&scene).await > OBJECTIVE, in_sync(&scene)), (true, members));
        };
        [second, third].into_iter().for_each(|node| delay(&scene, node));
        waits(3).await;
        scene.nodes.network().heal();

        // The new replica never catches up.
        let spare = scene.nodes.all().find(|node| !scene.replicas.contains(node) && *node != scene.outsider).unwrap();
        scene.nodes.network().cut(&address(spare), &address(leader));
        scene.reassign(&[leader, third, spare]).await;
        delay(&scene, third);
        waits(3).await;
        scene.reassign(&[leader, third]).await;
        waits(2).await;
        writer.finish(&scene).await;
    });
}

#[test]
fn a_follower_that_stays_late_returns_to_the_isr_under_load() {
    play(AT_ONCE, &[], async |scene| {
        let ([.., late], writer) = (scene.replicas, Writer::start(&scene).await);
        pause(number(late));
        assert!(writer.longest_wait(&scene).await < OBJECTIVE);
        expect_isr(&scene, &scene.replicas[..2], 5_000).await;
        delay(&scene, late);
        resume(number(late));
        expect_isr(&scene, &scene.replicas, 40_000).await;
        writer.finish(&scene).await;
    });
}

#[test]
fn the_longest_log_leads_and_a_failover_takes_little_longer() {
    for has_wait in [false, true] {
        play(if has_wait { AT_ONCE } else { &[] }, &[], async move |scene| {
            let [leader, late, quick] = scene.replicas;
            match has_wait {
                true => commit_without_successor(&scene).await,
                false => assert_eq!([scene.produce(leader, ALL, 10).await, scene.produce(leader, ALL, 10).await], [Ok(0), Ok(1)]),
            }
            scene.nodes.kill(leader, Loss::Disk);
            while scene.partition().leader.get() == leader as i32 {
                sleep_ms(1).await;
            }
            let (elected_at, next) = (scene.nodes.now(), if has_wait { quick } else { late });
            while scene.produce(next, ALL, 10).await != Ok(2) {
                assert!(scene.nodes.now() - elected_at < Duration::from_millis(100), "{:?}", scene.partition());
            }
            assert!(scene.nodes.now() - elected_at < Duration::from_millis(100), "in virtual time");
        });
    }
}

#[test]
fn a_partition_waits_for_enough_members_and_an_unclean_election_keeps_what_it_cuts() {
    for is_unclean in [false, true] {
        play(AT_ONCE, &[], async move |scene| {
            let [leader, late, quick] = scene.replicas;
            commit_without_successor(&scene).await;
            [leader, quick].into_iter().for_each(|node| scene.nodes.kill(node, Loss::Power));
            sleep_ms(20_000).await;
            let health = super::health::verdict(&mut Client::new(&scene.nodes), scene.outsider).await.unwrap();
            let next = format!("start node {} or {}", leader, quick);
            assert!(scene.partition().leader.get() < 0 && health.problems.iter().any(|found| found.next.starts_with(&next)), "{health:?}");
            if is_unclean {
                // A client tries the nodes in turn, and two are down.
                let mut client = Client::new(&scene.nodes);
                for _ in scene.nodes.all() {
                    super::operator::elect_unclean(&mut client, TOPIC).await;
                }
                scene.wait_for_isr(&[late]).await;
            }
            scene.nodes.start(quick);
            let new_leader = scene.wait_for_isr(&[late, quick]).await;
            assert_eq!(scene.produce(new_leader, ALL, 10).await, Ok(if is_unclean { 1 } else { 2 }));
            let has_tail = scene.nodes.disk(quick).files().iter().any(|path| path.to_string_lossy().contains("lost/tails"));
            assert_eq!(has_tail, is_unclean);
        });
    }
}
