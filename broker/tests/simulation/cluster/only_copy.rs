//! Scenes in which a replica returns with acknowledged records that an election has passed over.

use std::path::PathBuf;

use coreline_dataplane::shard::node::health;
use coreline_health::health::{Health, judge};
use coreline_metadata::planted::bugs::Bug;
use coreline_storage::data_dir::DataDir;
use coreline_storage::data_dir::tails::Tail;
use coreline_storage::io::Disk;
use coreline_wire::record::{Batches, Origin};

use super::nodes::{Loss, State};
use super::replication::cut;
use super::scene::{Scene, finds, play, sleep_ms};
use super::wait_for;

const ALL: i16 = -1;
const UNCLEAN: &[(&str, &str)] =
    &[("unclean.leader.election.enable", "true"), ("min.insync.replicas", "1"), ("internal.segment.bytes", "65536")];

/// The first replica alone acknowledges `count` records of 10 kB after `from`, and ends. Another one leads and takes a record.
async fn pass_over(scene: &Scene, from: i64, count: i64, loss: Loss) {
    let [only, second, third] = scene.replicas;
    for _ in scene.replica(only).unwrap().log.log_end_offset().get()..from {
        scene.produce(only, ALL, 10_000).await.unwrap();
    }
    [second, third].into_iter().for_each(|node| scene.nodes.kill(node, Loss::Process));
    scene.wait_for_isr(&[only]).await;
    for offset in from..from + count {
        assert_eq!(scene.produce(only, ALL, 10_000).await, Ok(offset));
    }
    scene.nodes.kill(only, loss);
    [second, third].into_iter().for_each(|node| scene.nodes.start(node));
    let leader = scene.wait_for_isr(&[second, third]).await;
    assert_eq!(scene.produce(leader, ALL, 10).await, Ok(from));
}

/// The offsets of the batches that were cut, for each file of a node.
async fn kept(scene: &Scene, node: usize) -> Vec<Vec<i64>> {
    let (disk, folder, mut all) = (scene.nodes.disk(node), Tail::folder(&DataDir::new("/data")), Vec::new());
    for entry in disk.list_dir(&folder).await.unwrap_or_default() {
        let tail = Tail::parse(&entry.name).unwrap_or_else(|| panic!("{} is left", entry.name));
        let mut bytes = disk.read_file(&folder.join(&entry.name), 1 << 24).await.unwrap().unwrap();
        let batches = bytes.split_off(bytes.iter().position(|byte| *byte == b'\n').unwrap() + 1);
        let offsets = Batches::new(batches.into()).map(|batch| batch.unwrap().1.validate(Origin::Log).unwrap().header().base_offset);
        all.push(offsets.filter(|offset| *offset >= tail.from.get()).collect());
    }
    all
}

impl Scene {
    pub(super) async fn wait_for_health(&self, what: &str, holds: impl Fn(&Health) -> bool) {
        let shard = self.nodes.broker(self.outsider).unwrap().shards().swap_remove(0);
        wait_for(what, async || {
            let health = judge(&health::facts(&shard, "PLAINTEXT").await);
            if holds(&health) { Ok(()) } else { Err(format!("{health:?}")) }
        })
        .await;
    }
}

fn names(health: &Health, offsets: &str) -> bool {
    health.notes.iter().any(|note| note.what.ends_with(offsets))
}

#[test]
fn the_records_are_kept_once_and_named_until_they_are_removed() {
    let scene = || {
        play(&[], UNCLEAN, async |scene| {
            let only = scene.replicas[0];
            pass_over(&scene, 9, 40, Loss::Power).await;
            // Some of these power cuts fall into the copy, and between the copy and the truncation.
            scene.nodes.slow_down(only, 50);
            for steps in 0..12 {
                scene.nodes.start(only);
                let folder = Tail::folder(&DataDir::new("/data"));
                let has_begun = || scene.nodes.disk(only).files().iter().any(|file| file.starts_with(&folder));
                while !has_begun() && !scene.partition().isr.contains(&(only as i32).into()) {
                    sleep_ms(1).await;
                }
                sleep_ms(steps).await;
                scene.nodes.kill(only, Loss::Power);
            }
            scene.nodes.heal();
            scene.come_to_rest().await;
            assert_eq!(kept(&scene, only).await, [Vec::from_iter(9..49)], "the only copy is erased");
            scene.wait_for_health("a note", |health| health.healthy && names(health, ": scene:0 offsets 9 to 48")).await;
            scene.nodes.disk(only).remove_dir_all("/data/lost".as_ref()).await.unwrap();
            scene.wait_for_health("no note", |health| health.healthy && !names(health, "9 to 48")).await;
        });
    };
    scene();
    finds(Bug::OnlyCopyErased, "the only copy is erased", scene);
}

#[test]
fn a_replica_whose_records_do_not_fit_keeps_them_in_its_log_until_there_is_room() {
    play(&["log.dir.lost.max.bytes=150000"], UNCLEAN, async |scene| {
        let only = scene.replicas[0];
        pass_over(&scene, 1, 10, Loss::Process).await;
        scene.nodes.start(only);
        scene.come_to_rest().await;
        wait_for("the lead", async || scene.replica(only).and_then(|own| own.led_partition_epoch()).map(drop).ok_or(String::new())).await;
        pass_over(&scene, 2, 10, Loss::Process).await;
        scene.nodes.start(only);
        let names_limit = |health: &Health| health.problems.iter().any(|problem| problem.next.contains("log.dir.lost.max.bytes"));
        scene.wait_for_health("a problem", names_limit).await;
        assert_eq!(scene.replica(only).unwrap().log.log_end_offset().get(), 12);
        assert_eq!(kept(&scene, only).await, [Vec::from_iter(1..11)]);
        scene.nodes.disk(only).remove_dir_all("/data/lost".as_ref()).await.unwrap();
        scene.come_to_rest().await;
        assert_eq!(kept(&scene, only).await, [Vec::from_iter(2..12)]);
        scene.wait_for_health("health", |health| health.healthy).await;
    });
}

#[test]
fn nothing_is_kept_with_a_bound_of_0() {
    play(&["log.dir.lost.max.bytes=0"], UNCLEAN, async |scene| {
        pass_over(&scene, 1, 3, Loss::Process).await;
        scene.nodes.start(scene.replicas[0]);
        scene.come_to_rest().await;
        assert!(kept(&scene, scene.replicas[0]).await.is_empty());
    });
}

/// What becomes of a leader that has lost its lead.
#[derive(Clone, Copy, Debug)]
enum Fate {
    RunsOn,
    /// It starts again so many times, and at first reaches nobody.
    Restarts(Loss, usize),
    StopsCleanly,
    MovesAway,
}

/// The leader commits a record with `acks=1`, is cut off, and takes two more records with these acks. Returns what it keeps.
async fn fail_over(scene: &Scene, acks: i16, fate: Fate) -> Vec<Vec<i64>> {
    let [old, second, third] = scene.replicas;
    assert_eq!(scene.produce(old, 1, 10).await, Ok(0));
    scene.come_to_rest().await;
    cut(scene, old, &Vec::from_iter(scene.nodes.all().filter(|node| *node != old)));
    for offset in 1..3 {
        let sent = scene.send_batch(old, acks, &[("key", None)]);
        wait_for(
            "the record",
            async || if scene.replica(old).unwrap().ack_end.get() > offset.into() { Ok(()) } else { Err(String::new()) },
        )
        .await;
        drop(sent);
    }
    match fate {
        Fate::RunsOn => {}
        Fate::Restarts(loss, _) => scene.nodes.kill(old, loss),
        Fate::StopsCleanly => {
            scene.nodes.stop(old);
            while scene.nodes.state(old) != State::Down {
                sleep_ms(10).await;
            }
        }
        Fate::MovesAway => scene.nodes.kill(old, Loss::Process),
    }
    let new = scene.wait_for_isr(&[second, third]).await;
    assert_eq!(scene.produce(new, ALL, 10).await, Ok(1));
    if let Fate::Restarts(loss, times) = fate {
        for _ in 1..times {
            scene.nodes.start(old);
            sleep_ms(5_000).await;
            scene.nodes.kill(old, loss);
        }
    }
    if let Fate::MovesAway = fate {
        scene.reassign(&[second, third, scene.outsider]).await;
        scene.wait_for_isr(&[second, third, scene.outsider]).await;
    }
    scene.nodes.network().heal();
    if !matches!(fate, Fate::RunsOn) {
        scene.nodes.start(old);
    }
    if let Fate::MovesAway = fate {
        // Only the start writes these few records to a segment.
        while scene.nodes.state(old) != State::Ready {
            sleep_ms(10).await;
        }
        wait_until_emptied(scene, old).await;
    } else {
        scene.come_to_rest().await;
    }
    kept(scene, old).await
}

const FATES: [Fate; 5] =
    [Fate::RunsOn, Fate::Restarts(Loss::Process, 1), Fate::Restarts(Loss::Power, 2), Fate::StopsCleanly, Fate::MovesAway];

#[test]
fn a_failover_keeps_the_records_with_acks_1() {
    for fate in FATES {
        play(&[], &[], async move |scene| {
            assert_eq!(fail_over(&scene, 1, fate).await, [[1, 2]], "{fate:?}");
            scene.wait_for_health("a note", |health| health.healthy && names(health, ": scene:0 offsets 1 to 2")).await;
        });
    }
}

#[test]
fn a_failover_keeps_nothing_that_nobody_was_told_of() {
    for fate in FATES {
        play(&[], &[], async move |scene| {
            assert!(fail_over(&scene, ALL, fate).await.is_empty(), "{fate:?}");
            scene
                .wait_for_health("no note", |health| health.healthy && !health.notes.iter().any(|note| note.what.contains("only copy")))
                .await;
        });
    }
}

#[test]
fn a_follower_keeps_records_with_acks_1_while_their_leader_is_gone() {
    play(&[], &[], async |scene| {
        let [old, second, third] = scene.replicas;
        assert_eq!(scene.produce(old, ALL, 10).await, Ok(0));
        cut(&scene, old, &[second]);
        assert_eq!(scene.produce(old, 1, 10).await, Ok(1));
        wait_for("the copy", async || if scene.replica(third).unwrap().ack_end.get() > 1.into() { Ok(()) } else { Err(String::new()) })
            .await;
        scene.nodes.kill(old, Loss::Power);
        assert_eq!(scene.wait_for_isr(&[second, third]).await, second);
        assert_eq!(scene.produce(second, ALL, 10).await, Ok(1));
        assert_eq!(kept(&scene, third).await, [[1]]);
    });
}

#[test]
fn a_replica_that_was_moved_away_meanwhile_keeps_only_what_the_leader_lacks() {
    let scene = || {
        play(&[], UNCLEAN, async |scene| {
            let [only, second, third] = scene.replicas;
            pass_over(&scene, 9, 40, Loss::Power).await;
            scene.reassign(&[second, third, scene.outsider]).await;
            scene.wait_for_isr(&[second, third, scene.outsider]).await;
            scene.nodes.start(only);
            wait_until_emptied(&scene, only).await;
            assert_eq!(kept(&scene, only).await, [Vec::from_iter(9..49)], "the only copy is erased");
            scene.wait_for_health("a note", |health| names(health, ": scene:0 offsets 9 to 48")).await;
        });
    };
    scene();
    finds(Bug::OnlyCopyErased, "the only copy is erased", scene);
}

#[test]
fn a_replica_that_leaves_after_an_unclean_election_keeps_nothing_if_the_leader_has_all() {
    play(&[], UNCLEAN, async |scene| {
        let [first, second, third] = scene.replicas;
        assert_eq!(scene.produce(first, ALL, 10).await, Ok(0));
        [second, third].into_iter().for_each(|node| scene.nodes.kill(node, Loss::Process));
        scene.wait_for_isr(&[first]).await;
        scene.nodes.kill(first, Loss::Process);
        [second, third].into_iter().for_each(|node| scene.nodes.start(node));
        scene.wait_for_isr(&[second, third]).await;
        assert!(scene.partition().unclean_epoch.get() > 0);
        scene.reassign(&[second, scene.outsider]).await;
        scene.nodes.start(first);
        for node in [first, third] {
            wait_until_emptied(&scene, node).await;
            assert!(kept(&scene, node).await.is_empty());
        }
    });
}

#[test]
fn a_damaged_replica_is_kept_before_it_is_copied_anew() {
    play(&[], UNCLEAN, async |scene| {
        let only = scene.replicas[0];
        pass_over(&scene, 9, 40, Loss::Process).await;
        // One start brings all records from the journal into the segments, and finds no leader to compare them with.
        cut(&scene, only, &Vec::from_iter(scene.nodes.all().filter(|node| *node != only)));
        scene.nodes.start(only);
        sleep_ms(5_000).await;
        scene.nodes.kill(only, Loss::Process);
        let before = segments(&scene, only, "/data/topics");
        scene.nodes.disk(only).remove_file(before.last().unwrap()).await.unwrap();
        scene.nodes.network().heal();
        scene.nodes.start(only);
        scene.come_to_rest().await;
        assert_eq!(segments(&scene, only, "/data/lost").len(), before.len() - 1);
    });
}

fn segments(scene: &Scene, node: usize, folder: &str) -> Vec<PathBuf> {
    let is_segment = |file: &PathBuf| file.starts_with(folder) && file.extension().is_some_and(|extension| extension == "log");
    scene.nodes.disk(node).files().into_iter().filter(is_segment).collect()
}

async fn wait_until_emptied(scene: &Scene, node: usize) {
    let look = async || match &segments(scene, node, "/data/topics")[..] {
        [] => Ok(()),
        left => Err(format!("{left:?}")),
    };
    wait_for("the removal of the replica", look).await;
}
