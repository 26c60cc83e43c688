//! Scenes of a cluster that has had a long life: frequent snapshots of the metadata, forgotten producers, a directory that returns.
//!
//! The seed draws their timing. `CORELINE_SEEDS` plays more of them.

use std::time::Duration;

use coreline_dataplane::runtime::simulation::{Simulation, set_snapshot_entries, spawn_on};
use coreline_dataplane::time::now_ms;
use coreline_metadata::planted::bugs::Bug;
use coreline_storage::io::sim::Rng;
use coreline_wire::record::BatchBuilder;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{DeleteTopicsRequest, OffsetCommitRequest, OffsetFetchRequest, ProduceRequest};

use super::client::{Client, Network, text};
use super::nodes::{Loss, Nodes, State, address};
use super::scene::{Scene, TOPIC, finds, produced, sleep_ms};
use super::shape::pick;
use super::wait_for;

const ALL: i16 = -1;
const UNKNOWN_TOPIC: i16 = 3;

/// As `scene::play`, with a snapshot after every few changes, and with the seed's draws.
fn play(settings: &'static [&str], scene: impl AsyncFn(&Scene, &mut Rng) + Copy + 'static) {
    for seed in crate::seeds::seeds(1) {
        let (simulation, mut rng) = (Simulation::new(seed), Rng::new(seed));
        set_snapshot_entries(2 + rng.below(5));
        let playing = async move {
            let set = Scene::set(Nodes::fixed(5, settings, seed), &[("min.insync.replicas", "2")]).await;
            scene(&set, &mut rng).await;
            set.nodes.end();
        };
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| simulation.run(spawn_on(0, playing))));
        let ended = outcome.inspect_err(|_| eprintln!("FAILED seed {seed}")).unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        ended.expect("all tasks wait, but no timer is left");
    }
}

async fn start_and_wait(scene: &Scene, node: usize) {
    scene.nodes.start(node);
    wait_for("a ready node", async || if scene.nodes.state(node) == State::Ready { Ok(()) } else { Err(format!("node {node}")) }).await;
}

/// The offset of the group `g`, as soon as its coordinator answers.
async fn committed(scene: &Scene, coordinator: usize) -> i64 {
    let topic = OffsetFetchRequestTopic::default().with_name(text("again").into()).with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default().with_group_id(text("g").into()).with_topics(Some(vec![topic]));
    let ask = async || scene.call(coordinator, 5, request.clone()).await;
    wait_for("a coordinator", async || Some(ask().await.error_code).filter(|code| *code != 0).map_or(Ok(()), |code| Err(code.to_string())))
        .await;
    ask().await.topics[0].partitions[0].committed_offset
}

fn make_a_topic_anew_while_the_coordinator_is_away(delay_ms: &'static str) {
    play(&["offsets.topic.replication.factor=1", "offsets.topic.num.partitions=1"], async move |scene, rng| {
        let (nodes, mut client) = (&scene.nodes, Client::new(&scene.nodes));
        client.create_topic("again", 1, 3, &[("file.delete.delay.ms", delay_ms)]).await.unwrap();
        wait_for("a coordinator", async || {
            client.back_off().await;
            client.coordinator("g").await.map(drop).map_err(|failed| format!("{failed:?}"))
        })
        .await;
        let found = client.coordinator("g").await.unwrap();
        let away = nodes.addresses().iter().position(|address| *address == found).unwrap();
        assert_eq!(committed(scene, away).await, -1);
        let offset = OffsetCommitRequestPartition::default().with_committed_offset(100);
        let topic = OffsetCommitRequestTopic::default().with_name(text("again").into()).with_partitions(vec![offset]);
        scene.call(away, 7, OffsetCommitRequest::default().with_group_id(text("g").into()).with_topics(vec![topic])).await;
        assert_eq!(committed(scene, away).await, 100);

        nodes.kill(away, pick(rng, &[Loss::Process, Loss::Power]));
        let other = Scene { outsider: (away + 1) % 5, ..scene.clone() };
        let deletion = DeleteTopicsRequest::default().with_topic_names(vec![text("again").into()]).with_timeout_ms(30_000);
        wait_for("the deletion", async || match other.call(other.outsider, 5, deletion.clone()).await.responses[0].error_code {
            0 | UNKNOWN_TOPIC => Ok(()),
            code => Err(code.to_string()),
        })
        .await;
        let mut create = async || client.create_topic("again", 1, 1, &[]).await.map_err(|failed| format!("{failed:?}"));
        wait_for("the new topic", &mut create).await;
        for change in 0..20 + rng.below(10) {
            other.set_config(None, "max.message.bytes", &(100_000 + change).to_string()).await;
        }
        // Entries are purged when the attempt to send them has failed.
        sleep_ms(5_000 + rng.below(1_000)).await;
        start_and_wait(scene, away).await;
        assert_eq!(committed(scene, away).await, -1, "the group skips records of the new topic");
        assert!(nodes.broker(away).unwrap().shards()[0].image().knows_all_removed(), "a restore would wait for all nodes");
    });
}

#[test]
fn a_group_skips_no_record_of_a_topic_that_was_made_anew_behind_a_snapshot() {
    ["0", "3600000"].into_iter().for_each(make_a_topic_anew_while_the_coordinator_is_away);
    finds(Bug::OldOffsetServed, "the group skips records", || make_a_topic_anew_while_the_coordinator_is_away("0"));
}

/// Both replicas crash, an empty directory takes the follower's place, and the follower's own returns.
async fn return_after_an_empty_directory(scene: &Scene, is_silent: bool, pauses_ms: [u64; 3]) {
    let (nodes, pair) = (&scene.nodes, [scene.replicas[0], scene.replicas[1]]);
    let leader = scene.wait_for_isr(&pair).await;
    let (follower, end) = (pair[0] + pair[1] - leader, scene.produce(leader, ALL, 10).await.unwrap() + 1);
    // Then only the end of its session tells the controller.
    for other in nodes.all().filter(|other| is_silent && *other != leader) {
        nodes.network().cut(&address(leader), &address(other));
        nodes.network().cut(&address(other), &address(leader));
    }
    nodes.kill(leader, Loss::Process);
    sleep_ms(pauses_ms[0]).await;
    nodes.kill(follower, Loss::Process);
    let intact = nodes.disk(follower);
    nodes.kill(follower, Loss::Disk);
    sleep_ms(pauses_ms[1]).await;
    start_and_wait(scene, follower).await;
    sleep_ms(pauses_ms[2]).await;
    nodes.kill(follower, Loss::Process);
    nodes.restore(follower, intact);
    start_and_wait(scene, follower).await;
    let leads =
        async || Some(scene.partition()).filter(|now| now.leader.get() != follower as i32).map_or(Ok(()), |now| Err(format!("{now:?}")));
    wait_for("the lead of the intact replica", leads).await;
    assert_eq!((scene.partition().unclean_epoch.get(), scene.replica(follower).unwrap().log.log_end_offset().get()), (-1, end));
    nodes.heal();
    scene.come_to_rest().await;
}

fn return_intact_directories() {
    play(&["broker.session.timeout.ms=4000"], async |scene, rng| {
        scene.reassign(&scene.replicas[..2]).await;
        return_after_an_empty_directory(scene, true, [0, 0, 0]).await;
        let pauses_ms = [(); 3].map(|()| pick(rng, &[0, 20, 500, 5_000])).map(|longest| rng.below(longest + 1));
        return_after_an_empty_directory(scene, rng.percent(70), pauses_ms).await;
    });
}

#[test]
fn an_intact_replica_leads_whenever_it_returns_after_an_empty_directory() {
    return_intact_directories();
    finds(Bug::EligibleDirectoryForgotten, "the lead of the intact replica", return_intact_directories);
}

async fn produce_as(scene: &Scene, node: usize, producer: i64) -> i64 {
    let mut batch = BatchBuilder::new().producer(producer, 0, 0);
    // Timestamps are the producer's choice, and tell nothing.
    batch.push(if producer % 2 == 0 { now_ms() } else { 1 }, None, Some(b"value"), &[]);
    let data = PartitionProduceData::default().with_records(Some(batch.build().unwrap()));
    let topic = TopicProduceData::default().with_name(text(TOPIC).into()).with_partition_data(vec![data]);
    produced(&scene.call(node, 11, ProduceRequest::default().with_acks(ALL).with_timeout_ms(50_000).with_topic_data(vec![topic])).await)
        .unwrap()
}

fn copy_the_history_of_forgotten_producers() {
    play(&["producer.id.expiration.ms=600000", "log.retention.ms=-1"], async |scene, rng| {
        let (leader, new, old) = (scene.wait_for_isr(&scene.replicas).await, scene.outsider, 10 + rng.below(20) as i64);
        for producer in 0..old {
            produce_as(scene, leader, producer).await;
        }
        scene.replica(leader).unwrap().expire_producers(now_ms() + 600_001);
        assert_eq!(produce_as(scene, leader, 101).await, old);
        let replicas = [new, leader];
        scene.reassign(&replicas).await;
        scene.wait_for_isr(&replicas).await;
        assert_eq!(scene.replica(new).unwrap().log.producer_count(), 1, "the new replica keeps other producers than its leader");
        scene.reassign(&[new]).await;
        assert_eq!(produce_as(scene, scene.wait_for_isr(&[new]).await, 101).await, old, "a retry is stored again");
    });
}

#[test]
fn a_new_replica_knows_the_producers_of_its_leader_and_no_others() {
    copy_the_history_of_forgotten_producers();
    finds(Bug::CopiedProducersKept, "keeps other producers", copy_the_history_of_forgotten_producers);
}

#[test]
fn no_node_ends_while_all_lack_descriptors() {
    play(&[], async |scene, rng| {
        let (leader, lives) =
            (scene.wait_for_isr(&scene.replicas).await, || Vec::from_iter(scene.nodes.all().map(|n| scene.nodes.life(n))));
        let before = lives();
        scene.set_config(None, "segment.ms", "100").await;
        scene.nodes.all().for_each(|node| scene.nodes.impaired_disk(node).lack_descriptors(Duration::from_millis(500 + rng.below(2_000))));
        for offset in 0..4 {
            assert_eq!(scene.produce(leader, ALL, 10).await, Ok(offset));
            sleep_ms(rng.below(400)).await;
        }
        scene.come_to_rest().await;
        assert_eq!(lives(), before);
    });
}
