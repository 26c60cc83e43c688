//! Nodes and disks that stay away, played step by step. Each trap also runs with its bug planted.

use coreline_metadata::planted::bugs::Bug;
use coreline_storage::io::sim::Fault;
use coreline_storage::io::{Disk, IoOp};

use super::client::{Client, Network};
use super::nodes::{Loss, State};
use super::replicas::newest_image;
use super::scene::{Scene, finds, play, sleep_ms};
use super::wait_for;

const ALL: i16 = -1;
const AFTER_5_S: &[&str] = &["balance.repair.after.ms=5000"];
const UNCLEAN: &[(&str, &str)] = &[("unclean.leader.election.enable", "true")];

fn replicas(scene: &Scene) -> Vec<usize> {
    scene.partition().replicas.iter().map(|id| id.get() as usize).collect()
}

async fn wait_until_replaced(scene: &Scene, absent: usize) {
    let is_whole = || !replicas(scene).contains(&absent) && scene.partition().isr.len() == 3;
    wait_for("three copies", async || is_whole().then_some(()).ok_or_else(|| format!("{:?}", scene.partition()))).await;
}

async fn voters(scene: &Scene, via: usize) -> Vec<usize> {
    let quorum = Client::new(&scene.nodes).quorum(&scene.nodes.addresses()[via]).await.unwrap();
    quorum.current_voters.iter().map(|voter| *voter.replica_id as usize).collect()
}

#[test]
fn a_node_that_stays_away_loses_its_replicas_and_its_vote_and_may_return() {
    play(AFTER_5_S, &[], async |scene| {
        let [leader, _, voter] = scene.replicas;
        assert_eq!(scene.produce(leader, ALL, 10).await, Ok(0));
        scene.nodes.kill(voter, Loss::Power);
        sleep_ms(3_000).await;
        scene.nodes.start(voter);
        sleep_ms(6_000).await;
        assert_eq!(replicas(&scene), scene.replicas, "it has returned in time");
        scene.nodes.kill(voter, Loss::Power);
        sleep_ms(4_500).await;
        assert!(replicas(&scene) == scene.replicas && voters(&scene, leader).await.contains(&voter));
        wait_until_replaced(&scene, voter).await;
        sleep_ms(1_000).await;
        let voters = voters(&scene, leader).await;
        assert!(voters.len() == 3 && !voters.contains(&voter), "{voters:?}");
        scene.nodes.start(voter);
        scene.come_to_rest().await;
        assert!(scene.replica(voter).is_none());
        assert_eq!(scene.produce(leader, ALL, 10).await, Ok(1));
    });
}

#[test]
fn a_new_controller_counts_from_its_election() {
    play(AFTER_5_S, &[], async |scene| {
        let absent = scene.replicas[1];
        scene.nodes.kill(absent, Loss::Power);
        sleep_ms(4_000).await;
        scene.nodes.stop(scene.outsider);
        while scene.nodes.state(scene.outsider) != State::Down {
            sleep_ms(10).await;
        }
        scene.nodes.start(scene.outsider);
        sleep_ms(3_500).await;
        assert_eq!(replicas(&scene), scene.replicas);
        wait_until_replaced(&scene, absent).await;
    });
}

#[test]
fn a_return_cancels_a_repair_that_still_copies() {
    play(AFTER_5_S, &[], async |scene| {
        let [leader, absent, _] = scene.replicas;
        scene.set_config(Some(leader), "leader.replication.throttled.rate", "50000").await;
        scene.set_config(None, "leader.replication.throttled.replicas", "*").await;
        for _ in 0..40 {
            scene.produce(leader, ALL, 50_000).await.unwrap();
        }
        scene.nodes.kill(absent, Loss::Process);
        sleep_ms(8_000).await;
        assert!(scene.partition().is_moving());
        scene.nodes.start(absent);
        scene.wait_for_isr(&scene.replicas).await;
        sleep_ms(1_500).await;
        assert_eq!(replicas(&scene), scene.replicas);
        scene.come_to_rest().await;
    });
}

#[test]
fn the_replicas_of_a_failed_disk_are_replaced_on_another_node() {
    play(&["balance.repair.after.ms=5000", "log.dirs=/data,/more"], &[], async |scene| {
        let [leader, ailing, _] = scene.replicas;
        let before: Vec<u64> = scene.nodes.all_disks(ailing).iter().map(|disk| disk.used_bytes()).collect();
        scene.produce(leader, ALL, 200_000).await.unwrap();
        sleep_ms(5_000).await;
        let disks = scene.nodes.all_disks(ailing).into_iter().zip(before);
        let (disk, _) = disks.max_by_key(|(disk, before)| disk.used_bytes().saturating_sub(*before)).unwrap();
        disk.inject(Fault { op: IoOp::Write, path_part: String::new(), skip: 0, times: 1_000_000, errno: libc::EIO });
        assert_eq!(scene.produce(leader, ALL, 10).await, Ok(1));
        wait_until_replaced(&scene, ailing).await;
        assert!(newest_image(&scene.nodes).unwrap().is_active((ailing as i32).into()));
    });
}

#[test]
fn the_only_copy_waits_for_its_node_even_if_unclean_elections_are_allowed() {
    let scene = || {
        play(AFTER_5_S, UNCLEAN, async |scene| {
            let only = scene.replicas[0];
            scene.reassign(&[only]).await;
            assert_eq!(scene.produce(only, ALL, 10).await, Ok(0));
            scene.nodes.kill(only, Loss::Power);
            sleep_ms(9_000).await;
            assert_eq!(replicas(&scene), [only], "the only copy is given up");
            scene.nodes.start(only);
            scene.come_to_rest().await;
            assert_eq!(scene.produce(only, ALL, 10).await, Ok(1));
        });
    };
    scene();
    finds(Bug::RepairWithoutLeader, "the only copy is given up", scene);
}

#[test]
fn a_replica_with_records_that_an_unclean_election_has_passed_over_is_kept() {
    let scene = || {
        play(AFTER_5_S, UNCLEAN, async |scene| {
            let [complete, behind, _] = scene.replicas;
            scene.reassign(&[complete, behind]).await;
            scene.nodes.kill(behind, Loss::Process);
            scene.wait_for_isr(&[complete]).await;
            assert_eq!(scene.produce(complete, ALL, 10).await, Ok(0));
            scene.nodes.kill(complete, Loss::Power);
            scene.nodes.start(behind);
            scene.wait_for_isr(&[behind]).await;
            sleep_ms(12_000).await;
            assert_eq!(replicas(&scene), [complete, behind], "the only copy is given up");
        });
    };
    scene();
    finds(Bug::RepairAfterUncleanElection, "the only copy is given up", scene);
}

#[test]
fn a_power_cut_at_the_end_of_a_move_takes_nothing_that_the_old_replica_had_flushed() {
    for configs in [&[("durability.class", "memory")][..], &[("durability.class", "replicated")]] {
        let scene = || {
            play(&[], configs, async |scene| {
                let (old, new) = (scene.replicas[0], scene.outsider);
                scene.reassign(&[old]).await;
                for _ in 0..20 {
                    scene.produce(old, ALL, 1_000).await.unwrap();
                }
                sleep_ms(3_000).await;
                scene.reassign(&[new]).await;
                scene.wait_for_isr(&[new]).await;
                let flushed = scene.replica(new).unwrap().log.durable_end_offset().get();
                assert_eq!(flushed, 20, "the old replica has gone before the flush");
                scene.nodes.kill(new, Loss::Power);
                scene.nodes.start(new);
                scene.come_to_rest().await;
                assert_eq!(scene.produce(new, ALL, 10).await, Ok(20));
            });
        };
        scene();
        finds(Bug::RemovedBeforeFlush, "before the flush", scene);
    }
}

#[test]
fn repair_waits_for_a_disk_with_room() {
    play(AFTER_5_S, &[], async |scene| {
        let [leader, absent, _] = scene.replicas;
        for _ in 0..20 {
            scene.produce(leader, ALL, 50_000).await.unwrap();
        }
        let spare = Vec::from_iter(scene.nodes.all().filter(|node| !scene.replicas.contains(node)));
        for &node in &spare {
            let disk = scene.nodes.disk(node);
            // The copy would fit, and leave the disk over four fifths full.
            disk.set_capacity(Some(24_000_000));
            disk.write_file("/data/other".as_ref(), &vec![0; (18_800_000 - disk.used_bytes()) as usize]).await.unwrap();
        }
        scene.nodes.kill(absent, Loss::Process);
        let mut client = Client::new(&scene.nodes);
        wait_for("the verdict", async || {
            assert_eq!(replicas(&scene), scene.replicas, "a copy has begun");
            let health = super::health::verdict(&mut client, leader).await.ok_or("no answer")?;
            health.problems.iter().find(|found| found.what.contains("no node has room")).map(drop).ok_or_else(|| format!("{health:?}"))
        })
        .await;
        scene.nodes.disk(spare[1]).set_capacity(None);
        wait_until_replaced(&scene, absent).await;
        assert!(replicas(&scene).contains(&spare[1]));
    });
}
