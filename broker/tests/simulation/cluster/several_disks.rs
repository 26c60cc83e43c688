//! Nodes with two disks under load. Replicas move between the disks all the time, while one disk after the other gets full, hangs, fails,
//! is not mounted or is replaced. Each fault must take the replicas of that disk and no others, and lose no record.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coreline_dataplane::runtime::simulation::{Simulation, spawn_on};
use coreline_metadata::disks::Disks;
use coreline_metadata::feature::CORELINE;
use coreline_storage::data_dir::DataDir;
use coreline_storage::disks::roster::Roster;
use coreline_storage::io::sim::{Fault, Hang, Rng};
use coreline_storage::io::{IoOp, SimDisk};
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};

use super::client::{Client, Network, text};
use super::load::Load;
use super::moving_log::place_of_log;
use super::nodes::{Loss, Nodes, State};
use super::replicas::{self, newest_image};
use super::scene::sleep_ms;
use super::{DURABLE, spawn, wait_for, wait_until_whole};

const PATHS: [&str; 2] = ["/data", "/more"];
const PARTITIONS: i32 = 4;
const SETTINGS: &[&str] = &["log.dirs=/data,/more", "log.dir.free.min.bytes=200000"];
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Full,
    Hung,
    Failed,
    NotMounted,
    Replaced,
    PowerCut,
}

async fn move_replica(nodes: &Nodes, node: usize, partition: i32, disk: usize) {
    let topic = AlterReplicaLogDirTopic::default().with_name(text(DURABLE).into()).with_partitions(vec![partition]);
    let dir = AlterReplicaLogDir::default().with_path(text(PATHS[disk])).with_topics(vec![topic]);
    // The node may be down; DescribeLogDirs tells the outcome.
    let _ =
        Client::new(nodes).call(&nodes.addresses()[node], 2, &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]), PATIENCE).await;
}

/// Puts the partitions with the parity of `turn` on the disk, and the others beside it.
async fn arrange(nodes: &Nodes, (node, disk): (usize, usize), turn: i32) -> BTreeSet<i32> {
    let wanted: BTreeSet<i32> = (0..PARTITIONS).filter(|partition| partition % 2 == turn % 2).collect();
    for partition in 0..PARTITIONS {
        move_replica(nodes, node, partition, if wanted.contains(&partition) { disk } else { 1 - disk }).await;
    }
    wait_for("the moves", async || {
        let described = Client::new(nodes)
            .call(&nodes.addresses()[node], 4, &DescribeLogDirsRequest::default().with_topics(None), PATIENCE)
            .await
            .unwrap();
        let topics = &described.results.iter().find(|dir| *dir.log_dir == *PATHS[disk]).unwrap().topics;
        let there = topics
            .iter()
            .filter(|topic| **topic.name == *DURABLE)
            .flat_map(|topic| &topic.partitions)
            .filter(|p| !p.is_future_key)
            .map(|p| p.partition_index);
        if there.eq(wanted.iter().copied()) { Ok(()) } else { Err(format!("{described:?}")) }
    })
    .await;
    wanted
}

async fn wait_until_out(nodes: &Nodes, node: usize, partitions: &BTreeSet<i32>, load: &Load) {
    let are_out = || {
        let image = newest_image(nodes).ok_or("no node is ready")?;
        let all = &image.topic_by_name(DURABLE).unwrap().partitions;
        let out = (0..PARTITIONS).filter(|at| !all[*at as usize].isr.contains(&(node as i32).into()));
        if out.eq(partitions.iter().copied()) && all.iter().all(|p| p.isr.len() >= 2) { Ok(()) } else { Err(format!("{all:?}")) }
    };
    wait_for("the replicas of one disk to leave", async || are_out()).await;
    let before = load.history().records();
    sleep_ms(3_000).await;
    are_out().unwrap();
    let image = newest_image(nodes).unwrap();
    assert!(image.partitions().all(|(id, p)| !Disks::of(&image).is_offline(p.leader, id)), "an offline replica leads");
    assert!(load.history().records() > before, "nothing is acknowledged");
}

async fn give_up_other(disk: &SimDisk, dir: &DataDir) {
    let mut roster = Roster::read(disk, dir, &dir.read_meta(disk).await.unwrap().unwrap()).await.unwrap();
    roster.give_up(roster.members.iter().find(|member| member.id != roster.own).unwrap().id, 0);
    roster.write(disk, dir).await.unwrap();
}

async fn round(nodes: &Nodes, load: &Load, (kind, has_metadata): (Kind, bool), rng: &mut Rng) {
    let node = rng.below(3) as usize;
    let first = place_of_log(nodes, node, &PATHS);
    let at = if has_metadata { first } else { 1 - first };
    tracing::info!("FAULT: {kind:?} of {} on n{}", PATHS[at], node + 1);
    let (own, disk) = (arrange(nodes, (node, at), rng.below(2) as i32).await, nodes.all_disks(node).swap_remove(at));
    let (moving, mut dice) = (nodes.clone(), Rng::new(rng.next_u64()));
    let _moving = spawn_on(0, async move {
        loop {
            let other = (node + 1 + dice.below(if kind == Kind::PowerCut { 3 } else { 2 }) as usize) % 3;
            move_replica(&moving, other, dice.below(PARTITIONS as u64) as i32, dice.below(2) as usize).await;
            sleep_ms(dice.below(if kind == Kind::PowerCut { 5 } else { 800 })).await;
        }
    });
    let mut unmounted = None;
    match kind {
        Kind::Full => disk.set_capacity(Some(disk.used_bytes() + 190_000)),
        Kind::Hung => disk.set_hang(Some(if rng.percent(50) { Hang::Changes } else { Hang::Everything })),
        Kind::Failed => {
            disk.inject(Fault { op: IoOp::Write, path_part: String::new(), skip: rng.below(5), times: u64::MAX, errno: libc::EIO })
        }
        Kind::NotMounted | Kind::Replaced => {
            nodes.kill(node, Loss::Power);
            unmounted = Some(nodes.swap_disk(node, at, SimDisk::new(1)));
            nodes.start(node);
            wait_for("a start", async || if nodes.state(node) == State::Ready { Ok(()) } else { Err(String::new()) }).await;
        }
        Kind::PowerCut => {
            sleep_ms(20 + rng.below(100)).await;
            return nodes.all().for_each(|node| nodes.kill(node, Loss::Power));
        }
    }
    wait_until_out(nodes, node, &own, load).await;
    disk.set_capacity(None);
    disk.set_hang(None);
    if kind == Kind::Failed {
        nodes.stop(node);
    } else if let Some(disk) = unmounted {
        assert!(nodes.all_disks(node)[at].files().is_empty(), "the mount point was written to");
        nodes.kill(node, Loss::Process);
        match kind {
            Kind::Replaced => give_up_other(&nodes.all_disks(node)[1 - at], &DataDir::new(PATHS[1 - at])).await,
            _ => drop(nodes.swap_disk(node, at, disk)),
        }
    }
}

async fn live(seed: u64) {
    let (nodes, load, mut rng) = (Nodes::fixed(3, SETTINGS, seed), Load::new(DURABLE, PARTITIONS), Rng::new(seed));
    nodes.all().for_each(|node| nodes.add_disk(node));
    wait_until_whole(&nodes, &load).await;
    wait_for("the features", async || newest_image(&nodes).filter(|image| image.has_level(CORELINE, 1)).map(drop).ok_or_else(String::new))
        .await;
    Client::new(&nodes).create_topic(DURABLE, PARTITIONS, 3, &[("internal.segment.bytes", "65536")]).await.unwrap();
    // These have no leader while their disk is offline, and must get one again.
    Client::new(&nodes).create_topic("single", 6, 1, &[]).await.unwrap();
    sleep_ms(200).await;
    let producer = |id| spawn(Arc::clone(&load).produce(nodes.clone(), id, id as u32, Duration::from_millis(400), seed + id as u64));
    let producers: Vec<_> = (0..PARTITIONS).map(producer).collect();
    // Until a disk has a trace of a new replica, a start takes that for one of the missing disk.
    sleep_ms(3_000).await;
    let mut faults =
        Vec::from([Kind::Full, Kind::Hung, Kind::Failed, Kind::NotMounted, Kind::Replaced, Kind::PowerCut].map(|kind| (kind, false)));
    faults.extend([Kind::Full, Kind::Hung, Kind::Failed, Kind::NotMounted, Kind::Replaced].map(|kind| (kind, true)));
    while !faults.is_empty() {
        round(&nodes, &load, faults.swap_remove(rng.below(faults.len() as u64) as usize), &mut rng).await;
        wait_until_whole(&nodes, &load).await;
    }
    load.is_written.store(true, Ordering::Relaxed);
    futures_util::future::join_all(producers).await;
    load.check(&nodes).await.unwrap();
    wait_for("equal replicas", async || replicas::are_at_rest(&nodes)).await;
    replicas::compare(&nodes, &Default::default()).await;
    nodes.end();
}

#[test]
fn a_disk_takes_only_its_own_replicas_and_no_record_is_lost() {
    for seed in crate::seeds::seeds(1) {
        eprintln!("CORELINE_SEED={seed}");
        Simulation::new(seed).run(spawn_on(0, live(seed))).expect("all tasks wait, but no timer is left");
    }
}
