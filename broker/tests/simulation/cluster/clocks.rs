//! Wrong clocks: the one that seeds draw, and scenes with retention, stamps and transactions.

use std::time::Duration;

use coreline_dataplane::runtime::clock;
use coreline_dataplane::time;
use coreline_metadata::image::TRANSACTION_STATE_TOPIC;
use coreline_metadata::planted::bugs::Bug;
use coreline_storage::io::sim::Rng;

use super::client::Client;
use super::nodes::{Loss, Nodes, number};
use super::replicas::newest_image;
use super::scene::{Scene, TOPIC, finds, play, sleep_ms};
use super::shape::pick;
use super::{health, transactions, wait_for};

pub(super) const JUMPS: &str = "jumps of a clock";

const HOUR_MS: i64 = 3_600_000;
const SETTINGS: &[&str] = &["log.retention.check.interval.ms=100", "transaction.state.log.num.partitions=1"];
const RETENTION_MS: u64 = 6_000;
const EXPIRING: &[(&str, &str)] = &[("retention.ms", "6000")];

fn set_clock(node: usize, error_ms: i64) {
    tracing::info!("FAULT: the clock of n{} is {error_ms} ms ahead", number(node));
    time::simulate_clock_error(number(node), error_ms);
}

/// Lets the clock of one node jump to and fro, until it is dropped.
pub(super) async fn keep_jumping(nodes: Nodes, calm: Duration, seed: u64) {
    let mut rng = Rng::new(seed);
    let node = rng.below(nodes.all().len() as u64) as usize;
    loop {
        // Less than an hour behind: a node that starts beside only one other cannot tell, and would refuse the producers' timestamps.
        set_clock(node, pick(&mut rng, &[600_000, -600_000, 24 * 365 * HOUR_MS, -3_000_000, 0]));
        nodes.count(JUMPS);
        clock::sleep(calm.mul_f64(rng.below(400) as f64 / 100.0)).await;
    }
}

fn log_starts(scene: &Scene) -> [i64; 3] {
    scene.replicas.map(|node| scene.replica(node).unwrap().log.log_start_offset().get())
}

async fn wait_for_log_start(scene: &Scene, offset: i64) {
    wait_for("retention", async || if log_starts(scene) == [offset; 3] { Ok(()) } else { Err(format!("{:?}", log_starts(scene))) }).await;
}

/// Without words, it waits until no clock is named.
async fn wait_for_health(scene: &Scene, is_healthy: bool, words: Option<&str>) {
    let mut client = Client::new(&scene.nodes);
    wait_for("the verdict", async || {
        let health = health::verdict(&mut client, scene.outsider).await.ok_or("no verdict")?;
        let said = format!("{health:?}");
        let has_words = words.map_or(!said.contains("clock"), |words| said.contains(words));
        if health.healthy == is_healthy && has_words { Ok(()) } else { Err(said) }
    })
    .await;
}

fn jump_of_a_leader() {
    for error_ms in [2 * HOUR_MS, -2 * HOUR_MS] {
        play(SETTINGS, EXPIRING, async move |scene| {
            let leader = scene.replicas[0];
            assert_eq!(scene.produce(leader, -1, 100).await, Ok(0));
            set_clock(leader, error_ms);
            assert_eq!(scene.produce(leader, -1, 100).await, Ok(1), "a right timestamp is refused");
            sleep_ms(1_500).await;
            assert_eq!(log_starts(&scene), [0; 3], "fresh records are deleted");
            let side = if error_ms > 0 { "ahead of" } else { "behind" };
            wait_for_health(&scene, true, Some(&format!("the clock of node {leader} is 7200 s {side} those of most"))).await;
            wait_for_log_start(&scene, 2).await;
        });
    }
}

#[test]
fn a_leader_whose_clock_jumps_takes_keeps_and_expires_records_by_the_time_of_the_majority() {
    jump_of_a_leader();
    finds(Bug::OwnClockTrusted, "fresh records are deleted", jump_of_a_leader);
}

#[test]
fn a_node_that_starts_with_a_wrong_clock_stamps_and_deletes_nothing_by_it() {
    play(SETTINGS, &[("retention.ms", "600000"), ("message.timestamp.type", "LogAppendTime")], async |scene| {
        let leader = scene.replicas[0];
        scene.reassign(&[leader]).await;
        scene.wait_for_isr(&[leader]).await;
        for error_ms in [HOUR_MS, -HOUR_MS] {
            scene.nodes.kill(leader, Loss::Process);
            set_clock(leader, error_ms);
            scene.nodes.start(leader);
            scene.wait_for_isr(&[leader]).await;
            let mut client = Client::new(&scene.nodes);
            wait_for("the start", async || health::verdict(&mut client, leader).await.map(drop).ok_or_else(String::new)).await;
            let response = scene.send_batch(leader, -1, &[("key", None)]).await.unwrap();
            let stamp_ms = response.responses[0].partition_responses[0].log_append_time_ms;
            assert!(stamp_ms.abs_diff(time::now_ms()) < 1_000, "{response:?}");
            sleep_ms(500).await;
            assert_eq!(scene.replica(leader).unwrap().log.log_start_offset().get(), 0);
        }
    });
}

#[test]
fn a_node_that_is_cut_off_when_its_clock_jumps_deletes_nothing() {
    play(SETTINGS, &[("retention.ms", "600000")], async |scene| {
        let leader = scene.replicas[0];
        assert_eq!(scene.produce(leader, -1, 100).await, Ok(0));
        scene.nodes.all().filter(|node| *node != leader).for_each(|node| scene.nodes.pause(node));
        sleep_ms(5_000).await;
        set_clock(leader, HOUR_MS);
        sleep_ms(5_000).await;
        assert_eq!(log_starts(&scene), [0; 3]);
    });
}

#[test]
fn without_a_majority_only_sizes_count_until_the_clocks_are_set() {
    play(SETTINGS, EXPIRING, async |scene| {
        let leader = scene.replicas[0];
        // The records have expired by each of these clocks.
        scene.nodes.all().for_each(|node| set_clock(node, (node as i64 + 1) * HOUR_MS));
        wait_for_health(&scene, false, Some(&format!("node {leader} cannot tell which clock is right"))).await;
        sleep_ms(1_500).await;
        assert_eq!(scene.produce(leader, -1, 100).await, Ok(0));
        scene.set_config(None, "retention.bytes", "0").await;
        wait_for_log_start(&scene, 1).await;
        scene.set_config(None, "retention.bytes", "-1").await;
        sleep_ms(200).await;
        assert_eq!(scene.produce(leader, -1, 100).await, Ok(1));
        sleep_ms(RETENTION_MS + 1_000).await;
        assert_eq!(log_starts(&scene), [1; 3]);
        scene.nodes.all().for_each(|node| set_clock(node, 0));
        wait_for_log_start(&scene, 2).await;
        wait_for_health(&scene, true, None).await;
    });
}

#[test]
fn clocks_that_are_all_set_are_followed() {
    play(SETTINGS, &[("retention.ms", "600000")], async |scene| {
        assert_eq!(scene.produce(scene.replicas[0], -1, 100).await, Ok(0));
        scene.nodes.all().for_each(|node| set_clock(node, HOUR_MS));
        wait_for_log_start(&scene, 1).await;
        wait_for_health(&scene, true, None).await;
    });
}

/// `error_of` gives a node's error from its place among the replicas of the coordinator's log, where the coordinator is the first.
fn fail_over_in_a_transaction(error_of: fn(Option<usize>) -> i64) {
    play(SETTINGS, &[], async move |scene| {
        let (instance, mut client, coordinator) = transactions::start(&scene, "one", true).await;
        let log = newest_image(&scene.nodes).unwrap().topic_by_name(TRANSACTION_STATE_TOPIC).unwrap().partitions[0].clone();
        let place = |node: usize| log.replicas.iter().position(|id| id.get() as usize == node);
        scene.nodes.all().for_each(|node| set_clock(node, error_of(place(node))));
        sleep_ms(1_200).await;
        instance.add(&mut client, &coordinator, TOPIC, 0).await.unwrap();
        scene.nodes.kill(log.leader.get() as usize, Loss::Process);
        sleep_ms(2_000).await;
        let coordinator = instance.coordinator(&mut client).await.unwrap();
        let ended = instance.end(&mut client, &coordinator, true).await;
        assert!(ended.is_ok(), "a young transaction is aborted: {ended:?}");
    });
}

#[test]
fn a_new_coordinator_aborts_no_young_transaction_whichever_clocks_are_wrong() {
    let successors_ahead = || fail_over_in_a_transaction(|place| if place > Some(0) { HOUR_MS } else { 0 });
    let predecessor_behind = || fail_over_in_a_transaction(|place| if place == Some(0) { -HOUR_MS } else { 0 });
    let no_majority = || fail_over_in_a_transaction(|place| place.map_or(0, |place| (place as i64 + 1) * HOUR_MS));
    for scene in [&successors_ahead as &dyn Fn(), &predecessor_behind, &no_majority] {
        scene();
        finds(Bug::OwnClockTrusted, "a young transaction is aborted", scene);
    }
}
