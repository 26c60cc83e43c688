//! The crash explorer for several disks. A node gains disks and moves its logs between them under load; its power is cut or its process
//! killed at random events of any disk, also during a start. Each image is recovered whole, and with one disk missing.
//!
//! `CORELINE_SEED` is the first seed, and `EXPLORE_IMAGES` the number of images.

use std::cell::Cell;

use coreline_storage::ReadSpan;
use coreline_storage::io::sim::Rng;
use futures_lite::future::poll_once;

use super::*;

pub(super) const PARTITIONS: usize = 3;

/// The log start and log end that were acknowledged, by partition.
pub(super) type Promised = [(i64, i64); PARTITIONS];

/// Images, and those among them with a move in each of its states.
type Seen = [u64; 4];

pub(super) async fn read(log: &Log<SimDisk>, offset: i64) -> Result<(), Box<dyn std::error::Error>> {
    let mut bytes = Vec::new();
    for span in log.read(Offset::new(offset), 1, Offset::MAX, true).await?.spans {
        let ReadSpan::Memory(some) = span else { panic!("a simulated disk has no sendfile") };
        bytes.extend_from_slice(&some);
    }
    if bytes == batch(offset).bytes()[..] { Ok(()) } else { Err(format!("{log:?} has other bytes at offset {offset}").into()) }
}

async fn work(node: &Node, number: usize, promised: &Cell<(i64, i64)>, mut rng: Rng) {
    let (log, stores) = (node.log(number), node.of(number));
    for _ in 0..24 {
        produce(log).await;
        let (start, end) = (log.log_start_offset().get(), log.log_end_offset().get());
        promised.set((promised.get().0, end));
        log.set_high_watermark(Offset::new(end - 1));
        let some = start + rng.below((end - start) as u64) as i64;
        match rng.below(12) {
            0..=2 => stores.move_log(tp(number), rng.below(stores.node().volumes().len() as u64) as usize).await.unwrap(),
            3 => node.wait_for_move(number).await,
            4 if stores.delete_records_of_many(&[(log, Offset::new(some))]).await.unwrap()[0].is_ok() => promised.set((some, end)),
            5 if end > start + 1 => {
                promised.set((promised.get().0, end - 1));
                log.truncate(Offset::new(end - 1)).await.unwrap();
            }
            6 => assert!(append(log, end - 1).await.duplicate),
            _ => read(log, some).await.unwrap(),
        }
    }
    node.wait_for_move(number).await;
}

pub(super) async fn check(disks: &[SimDisk], promised: &Promised, missing: Option<usize>) -> Result<(), Box<dyn std::error::Error>> {
    let node = Node::start(disks, 1, PARTITIONS).await?;
    if !node.doubted.is_empty() {
        return Err(format!("{:?} are in doubt", node.doubted).into());
    }
    if missing.is_none() {
        node.of(0).node().volumes().iter().try_for_each(|volume| volume.check())?;
    }
    for (log, promised) in node.logs.iter().zip(promised).filter_map(|(log, promised)| Some((log.as_ref()?, promised))) {
        let (start, end) = (log.log_start_offset().get(), log.log_end_offset().get());
        log.load().await?;
        if start < promised.0 || end < promised.1 || end > start && !log.is_duplicate(batch(end - 1).header()) {
            return Err(format!("{log:?} has {start}..{end} after {promised:?}, or has lost its producer").into());
        }
        for offset in start..end {
            read(log, offset).await?;
        }
    }
    Ok(())
}

fn explore(seed: u64, seen: &mut Seen) -> Result<(), String> {
    let (mut rng, mut disks, mut promised) = (Rng::new(seed), Vec::new(), Promised::default());
    for life in 0..4 {
        disks.extend((life < 3).then(|| new_disk(life)));
        disks.iter().for_each(|disk| disk.set_delay(1 + rng.below(6)));
        let (cells, shards, salt) = (promised.map(Cell::new), [1, 3][rng.below(2) as usize], rng.next_u64());
        let mut living = Box::pin(async {
            let node = Node::start(&disks, shards, PARTITIONS).await.unwrap();
            node.run(join_all((0..PARTITIONS).map(|number| work(&node, number, &cells[number], Rng::new(salt ^ number as u64))))).await;
        });
        let (mut events, mut images, mut next, mut is_over) = (0, 0, Vec::new(), false);
        while !is_over {
            is_over = block_on(poll_once(&mut living)).is_some();
            let now: u64 = disks.iter().map(|disk| disk.stats().events).sum();
            if !is_over && (std::mem::replace(&mut events, now) == now || rng.below(60) > 0) {
                continue;
            }
            let end = if rng.percent(25) { SimDisk::kill } else { SimDisk::crash };
            let image: Vec<_> = disks.iter().map(|disk| end(disk, rng.next_u64(), CrashMode::Mixed)).collect();
            let (files, then) = (format!("{:?}", image.iter().map(SimDisk::files).collect::<Vec<_>>()), cells.each_ref().map(Cell::get));
            seen.iter_mut().zip(["", ".partial/", ".ready/", ".left/"]).for_each(|(count, name)| *count += u64::from(files.contains(name)));
            let mut tried: Vec<_> = image.iter().map(|disk| disk.fork(1)).collect();
            // Only a disk that the first one knows of can be missed.
            let known = block_on(Roster::read(&tried[0], &DataDir::new(path(0)), &META)).map_or(0, |roster| roster.members.len());
            let missing = Some(1 + rng.below(3) as usize).filter(|disk| *disk < known && known == disks.len());
            let fail = |error| format!("seed {seed}, life {life}, event {now}, missing {missing:?}: {error}");
            if let Some(missing) = missing {
                let mut without = tried.clone();
                without[missing] = new_disk(missing);
                block_on(check(&without, &then, Some(missing))).map_err(fail)?;
                tried = after_power_cut(&tried);
            }
            block_on(check(&tried, &then, None)).map_err(fail)?;
            images += 1;
            if rng.below(images) == 0 {
                (next, promised) = (image, then);
            }
        }
        drop(living);
        disks = next;
    }
    Ok(())
}

#[test]
fn no_crash_loses_a_record_of_a_log_that_moves() {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let (mut seen, mut seed) = (Seen::default(), number("CORELINE_SEED").unwrap_or(0));
    while seen[0] < number("EXPLORE_IMAGES").unwrap_or(200) {
        explore(seed, &mut seen).unwrap();
        seed += 1;
    }
    eprintln!("images; with a copy that is partial, ready, left behind: {seen:?}");
    assert!(seen.iter().all(|count| *count > 2), "not everything was reached: {seen:?}");
}

#[test]
#[cfg(any(feature = "planted-bugs", debug_assertions))]
fn planted_bugs_of_moves_and_shared_flushes_are_found() {
    use coreline_storage::planted::{Bug, plant};
    for bug in [Bug::EarlierSyncCounts, Bug::MovedBeforeSync, Bug::MovedLogStays] {
        plant(Some(bug));
        let found = (0..20).find_map(|seed| explore(seed, &mut Seen::default()).err());
        plant(None);
        eprintln!("{bug:?}: {}", found.unwrap_or_else(|| panic!("{bug:?} was not found")));
    }
}
