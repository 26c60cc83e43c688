//! Planned changes of leader beside a producer with `acks=1`. Each scene also runs with the bug planted that it is there to find.

use std::cell::Cell;
use std::time::Duration;

use coreline_cli::health::judge;
use coreline_dataplane::shard::node::health::facts;
use coreline_dataplane::time;
use coreline_metadata::node::{DECOMMISSION_KEY, DRAINED_KEY};
use coreline_metadata::planted::bugs::Bug;
use coreline_wire::ErrorCode;
use futures_util::future::join;
use kafka_protocol::messages::ElectLeadersRequest;

use super::nodes::{SLOW_POLLS, address};
use super::replicas::{are_led_by_preferred, newest_image};
use super::replication::cut;
use super::scene::{Scene, finds, play, sleep_ms};
use super::wait_for;

const REPLICATED: &[(&str, &str)] = &[("durability.class", "replicated")];
const LOST: &str = "acknowledged records are lost";

#[derive(Clone, Copy, Debug)]
enum Plan {
    PreferredLeader,
    Election,
    Reassignment,
    Drain,
    Decommission,
}

async fn elect(scene: &Scene) -> ErrorCode {
    let request = ElectLeadersRequest::default().with_topic_partitions(None).with_timeout_ms(30_000);
    let elected = scene.call(scene.outsider, 2, request).await;
    ErrorCode::from_code(elected.replica_election_results[0].partition_result[0].error_code)
}

/// Writes with `acks=1` to the first leader until that refuses. Returns the offset after the last acknowledged record.
async fn write_until_refused(scene: &Scene, pause_ms: u64) -> i64 {
    let (mut acknowledged, began) = (0, time::now());
    while let Ok(offset) = scene.produce(scene.replicas[0], 1, 10).await {
        acknowledged = offset + 1;
        assert!((time::now() - began).as_secs() < 60, "the lead does not move: {:?}", scene.partition());
        sleep_ms(pause_ms).await;
    }
    acknowledged
}

/// The offset that the next leader gives to its first record.
async fn next_offset(scene: &Scene, acknowledged: i64) -> i64 {
    sleep_ms(1000).await;
    let leader = scene.partition().leader.get() as usize;
    assert_ne!(leader, scene.replicas[0]);
    let next = scene.produce(leader, 1, 10).await.unwrap();
    assert!(next >= acknowledged, "{} {LOST}", acknowledged - next);
    next
}

fn change_leader(plan: Plan) {
    play(&[], REPLICATED, async move |scene| {
        let [old, second, third] = scene.replicas;
        if matches!(plan, Plan::PreferredLeader) {
            // Only a node that has been live for 30 s gets its partitions back.
            sleep_ms(30_000).await;
        }
        scene.nodes.network().set_latency(Duration::from_millis(10));
        let planning = async {
            sleep_ms(100).await;
            match plan {
                Plan::PreferredLeader => scene.reassign(&[second, old, third]).await,
                Plan::Election => {
                    scene.reassign(&[second, old, third]).await;
                    assert_eq!((elect(&scene).await, scene.partition().leader.get() as usize), (ErrorCode::None, second));
                }
                Plan::Reassignment => scene.reassign(&[scene.outsider, second, third]).await,
                Plan::Drain => scene.set_config(Some(old), DRAINED_KEY, "true").await,
                Plan::Decommission => {
                    scene.nodes.expect_removal(old);
                    scene.set_config(Some(old), DECOMMISSION_KEY, "true").await;
                }
            }
        };
        let (acknowledged, ()) = join(write_until_refused(&scene, 2), planning).await;
        assert_eq!(next_offset(&scene, acknowledged).await, acknowledged, "{plan:?}: a refused record is in the log");
    });
}

#[test]
fn a_planned_change_of_leader_loses_and_repeats_no_record_with_acks_1() {
    for plan in [Plan::PreferredLeader, Plan::Election, Plan::Reassignment, Plan::Drain, Plan::Decommission] {
        change_leader(plan);
        finds(Bug::LeadMovedAtOnce, LOST, || change_leader(plan));
    }
    finds(Bug::AppendAfterLostLead, LOST, || change_leader(Plan::Election));
}

#[test]
fn a_leader_that_does_not_hear_of_its_successors_election_acknowledges_nothing_alone() {
    let scene = || {
        play(&[], REPLICATED, async |scene| {
            let (old, network) = (scene.replicas[0], scene.nodes.network());
            network.set_latency(Duration::from_millis(10));
            let planning = async {
                scene.set_config(Some(old), DRAINED_KEY, "true").await;
                while scene.partition().leader.get() as usize == old {
                    sleep_ms(1).await;
                }
                network.cut(&address(scene.outsider), &address(old));
                sleep_ms(2000).await;
                network.heal();
            };
            let (acknowledged, ()) = join(write_until_refused(&scene, 5), planning).await;
            next_offset(&scene, acknowledged).await;
        });
    };
    scene();
    finds(Bug::AcknowledgedDuringHandover, LOST, scene);
}

#[test]
fn a_leader_gives_up_after_100_ms_and_hands_over_when_its_successor_has_caught_up() {
    play(&["replica.lag.time.max.ms=60000"], REPLICATED, async |scene| {
        let [old, second, third] = scene.replicas;
        scene.reassign(&[second, old, third]).await;
        cut(&scene, second, &[old]);
        assert_eq!(scene.produce(old, 1, 10).await, Ok(0));
        let (began, slowest) = (time::now(), Cell::new(Duration::ZERO));
        let writing = async {
            while time::now() - began < Duration::from_secs(1) {
                let sent = time::now();
                scene.produce(old, 1, 10).await.unwrap();
                slowest.set(slowest.get().max(time::now() - sent));
                sleep_ms(5).await;
            }
        };
        assert_eq!(join(elect(&scene), writing).await.0, ErrorCode::PreferredLeaderNotAvailable);
        assert!((90..120).contains(&slowest.get().as_millis()), "a record has waited for {slowest:?}");
        scene.nodes.network().heal();
        next_offset(&scene, write_until_refused(&scene, 20).await).await;
    });
}

#[test]
fn a_successor_that_is_always_more_than_100_ms_behind_gets_the_lead_too() {
    play(&["cluster.election.timeout.ms=800"], REPLICATED, async |scene| {
        scene.nodes.network().set_latency(Duration::from_millis(90));
        let draining = scene.set_config(Some(scene.replicas[0]), DRAINED_KEY, "true");
        let (acknowledged, ()) = join(write_until_refused(&scene, 5), draining).await;
        next_offset(&scene, acknowledged).await;
    });
}

#[test]
fn a_leader_with_a_slow_disk_hands_over_is_named_and_leads_again_when_the_disk_is_quick() {
    play(&["latency.objective.ms=20", "replica.slow.return.ms=2000"], &[], async |scene| {
        let old = scene.replicas[0];
        let is_slow = || newest_image(&scene.nodes).unwrap().is_slow((old as i32).into());
        // Returns the time of the last write.
        let write_for = async |seconds: u64| {
            let (began, mut last) = (time::now(), Duration::MAX);
            while (time::now() - began).as_secs() < seconds {
                let sent = time::now();
                last = scene.produce(scene.partition().leader.get() as usize, 1, 10).await.map_or(Duration::MAX, |_| time::now() - sent);
                sleep_ms(30).await;
            }
            last
        };
        scene.nodes.slow_down(old, 3 * SLOW_POLLS);
        write_for(1).await;
        assert!(!is_slow(), "one second is not enough");
        let last = write_for(7).await;
        assert!(is_slow() && last < Duration::from_millis(20), "{last:?} at {:?}", scene.partition());
        write_for(4).await;
        assert!(is_slow() && scene.partition().isr.len() == 3, "its appends as a follower are still timed");
        let health = judge(&facts(&scene.nodes.broker(scene.outsider).unwrap().shards()[0], "PLAINTEXT").await);
        assert!(
            health.problems.iter().any(|problem| problem.what.starts_with(&format!("the disk of node {old} is too slow"))),
            "{health:?}"
        );
        scene.nodes.heal();
        write_for(5).await;
        assert!(!is_slow());
        wait_for("the preferred leader", async || are_led_by_preferred(&scene.nodes)).await;
    });
}
