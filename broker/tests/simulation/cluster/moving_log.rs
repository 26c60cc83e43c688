//! Of two nodes, the voter has three disks. They hang, fail or fill up under its metadata log while topics are created, and power is
//! cut at any step of a move. No other node could make up for a lost entry, so every topic that was acknowledged shows one.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use coreline_dataplane::runtime::simulation::{Simulation, spawn_on};
use coreline_metadata::planted::bugs::{Bug, PLANTED};
use coreline_storage::io::sim::{Fault, Hang, Rng};
use coreline_storage::io::{IoOp, SimDisk};

use super::client::Client;
use super::nodes::{Loss, Nodes, State};
use super::scene::sleep_ms;
use super::wait_for;

const PATHS: [&str; 3] = ["/data", "/more", "/most"];
const SETTINGS: &[&str] = &["cluster.join=n1,n2", "log.dirs=/data,/more,/most", "log.dir.free.min.bytes=200000"];
const ROUNDS: usize = 4;

/// The place in `paths` of the directory with a node's metadata log.
pub(super) fn place_of_log(nodes: &Nodes, node: usize, paths: &[&str]) -> usize {
    let disks = nodes.broker(node).unwrap().shards()[0].disks.clone();
    paths.iter().position(|path| *path == disks.volumes()[disks.metadata_disk()].dir.absolute()).unwrap()
}

fn spoil(disk: &SimDisk, rng: &mut Rng) {
    match rng.below(4) {
        0 => disk.set_hang(Some(Hang::Changes)),
        1 => disk.set_hang(Some(Hang::Everything)),
        2 => disk.inject(Fault { op: IoOp::Write, path_part: String::new(), skip: 0, times: u64::MAX, errno: libc::EIO }),
        _ => disk.inject(Fault { op: IoOp::Write, path_part: "quorum".into(), skip: 0, times: u64::MAX, errno: libc::ENOSPC }),
    }
}

async fn round(nodes: &Nodes, created: &RefCell<Vec<String>>, rng: &mut Rng) {
    let (from, disks) = (place_of_log(nodes, 0, &PATHS), nodes.all_disks(0));
    // The disk that gets the copy, and the number of its operations for that.
    let steps = Rc::new(Cell::new((from, 0)));
    for (at, disk) in disks.iter().enumerate().filter(|(at, _)| *at != from) {
        let steps = Rc::clone(&steps);
        disk.watch(move |_, path, _, _| {
            if ["quorum", "disks"].iter().any(|part| path.to_string_lossy().contains(part)) {
                steps.set((at, steps.get().1 + 1));
            }
        });
    }
    spoil(&disks[from], rng);
    let (step, next) = (1 + rng.below(60), rng.below(4));
    for _ in 0..20_000 {
        if steps.get().1 < step && place_of_log(nodes, 0, &PATHS) == from {
            sleep_ms(1).await;
        }
    }
    tracing::info!("FAULT: variant {next} after step {:?} of the move from {}", steps.get(), PATHS[from]);
    if next == 0 {
        return;
    }
    if next >= 2 {
        spoil(&disks[steps.get().0], rng);
    }
    if next == 3 {
        disks[from].set_hang(None);
    }
    let wanted = created.borrow().len() + 2;
    wait_for("new topics", async || if created.borrow().len() >= wanted { Ok(()) } else { Err("none is created".into()) }).await;
    disks.iter().for_each(|disk| disk.set_hang(None));
    sleep_ms(rng.below(2_000)).await;
}

async fn live(seed: u64) {
    let (nodes, mut rng, created) = (Nodes::fixed(2, SETTINGS, seed), Rng::new(seed), Rc::<RefCell<Vec<String>>>::default());
    nodes.all().for_each(|node| (1..PATHS.len()).for_each(|_| nodes.add_disk(node)));
    let (theirs, noted) = (nodes.clone(), Rc::clone(&created));
    let _creating = spawn_on(0, async move {
        for name in (0..u32::MAX).map(|number| format!("t{number}")) {
            if Client::new(&theirs).create_topic(&name, 1, 1, &[]).await.is_ok() {
                noted.borrow_mut().push(name);
            }
            sleep_ms(300).await;
        }
    });
    for turn in 0..=ROUNDS {
        nodes.start_all();
        wait_for("a start", async || if nodes.state(0) == State::Ready { Ok(()) } else { Err(String::new()) }).await;
        let image = nodes.broker(0).unwrap().shards()[0].image();
        created.borrow().iter().for_each(|name| assert!(image.topic_by_name(name).is_some(), "topic {name} is lost"));
        if turn < ROUNDS {
            sleep_ms(rng.below(2_000)).await;
            round(&nodes, &created, &mut rng).await;
            nodes.kill(0, Loss::Power);
        }
    }
    nodes.end();
}

fn run(seed: u64) {
    eprintln!("CORELINE_SEED={seed}");
    Simulation::new(seed).run(spawn_on(0, live(seed))).expect("all tasks wait, but no timer is left");
}

#[test]
fn the_metadata_log_leaves_a_bad_disk_and_loses_no_entry() {
    crate::seeds::seeds(3).for_each(run);
}

#[test]
fn an_entry_that_misses_the_move_is_found() {
    PLANTED.set(Some(Bug::OvertakenWriteDropped));
    let seed = (0..10).find(|seed| std::panic::catch_unwind(|| run(*seed)).is_err()).expect("no seed finds the bug");
    PLANTED.set(None);
    run(seed);
}
