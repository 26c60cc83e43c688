//! The crash explorer for logs that pass between shards, beside appends, cuts, deletions and moves between disks.
//!
//! `CORELINE_SEED` is the first seed, and `EXPLORE_IMAGES` the number of images.

use std::cell::Cell;

use coreline_storage::io::sim::Rng;
use futures_lite::future::poll_once;

use super::crashes::{PARTITIONS, Promised, check, read};
use super::*;

/// Images by the step that some log was in, from 1 to 4. The first counts all images.
type Seen = [u64; 5];

/// What the explorer knows of one partition.
#[derive(Default)]
struct Known {
    /// The log start and log end that were acknowledged.
    promised: Cell<(i64, i64)>,
    /// The highest log end that a start may find.
    end_max: Cell<i64>,
    step: Cell<usize>,
}

async fn pass(from: &Stores<SimDisk>, to: &Stores<SimDisk>, id: TopicPartition, step: &Cell<usize>) -> Log<SimDisk> {
    step.set(1);
    let parcel = from.release_log(id).await.unwrap();
    assert!(from.log(id).is_none() && to.log(id).is_none());
    step.set(2);
    to.list_log(&parcel).await.unwrap();
    step.set(3);
    from.unlist_log(&parcel).await.unwrap();
    step.set(4);
    to.take_log(parcel).await.unwrap();
    step.set(0);
    to.log(id).unwrap()
}

async fn work(node: &Node, number: usize, known: &Known, mut rng: Rng) {
    let (mut log, mut shard, id, promised) = (node.log(number).clone(), number % node.shards.len(), tp(number), &known.promised);
    for _ in 0..24 {
        known.end_max.set(log.log_end_offset().get() + 1);
        produce(&log).await;
        let (stores, start, end) = (&node.shards[shard], log.log_start_offset().get(), log.log_end_offset().get());
        promised.set((promised.get().0, end));
        log.set_high_watermark(Offset::new(end - 1));
        let some = start + rng.below((end - start) as u64) as i64;
        match rng.below(12) {
            0..=3 => {
                // A batch that nobody has waited for goes along.
                known.end_max.set(end + 1);
                let end = append(&log, end).await.last_offset.next();
                shard = (shard + 1 + rng.below(node.shards.len() as u64 - 1) as usize) % node.shards.len();
                log = pass(stores, &node.shards[shard], id, &known.step).await;
                let offsets = (log.log_start_offset().get(), log.recovered_high_watermark().get(), log.log_end_offset());
                assert_eq!(offsets, (start, end.get() - 2, end));
                promised.set((promised.get().0, end.get()));
                assert!(append(&log, end.get() - 1).await.duplicate);
                if rng.percent(40) && end.get() > start + 2 {
                    cut(&log, known, end.get() - 2).await;
                }
            }
            4 | 5 => stores.move_log(id, rng.below(stores.node().volumes().len() as u64) as usize).await.unwrap(),
            6 => {
                while stores.arrival(id).is_some() {
                    yield_now().await;
                }
            }
            7 if stores.delete_records_of_many(&[(&log, Offset::new(some))]).await.unwrap()[0].is_ok() => promised.set((some, end)),
            8 if end > start + 1 => cut(&log, known, end - 1).await,
            _ => read(&log, some).await.unwrap(),
        }
    }
}

async fn cut(log: &Log<SimDisk>, known: &Known, end: i64) {
    known.promised.set((known.promised.get().0, end));
    log.truncate(Offset::new(end)).await.unwrap();
    known.end_max.set(end);
}

fn check_image(image: &[SimDisk], promised: &Promised, ends_max: [i64; PARTITIONS]) -> Result<(), Box<dyn std::error::Error>> {
    let tried: Vec<_> = image.iter().map(|disk| disk.fork(1)).collect();
    block_on(check(&tried, promised, None))?;
    let ends = block_on(Node::start(&after_power_cut(&tried), 2, PARTITIONS))?.ends();
    let is_within = ends.iter().zip(ends_max).all(|(end, most)| *end <= Some(most));
    if is_within { Ok(()) } else { Err(format!("records that were cut have returned: {ends:?} beyond {ends_max:?}").into()) }
}

fn explore(seed: u64, seen: &mut Seen) -> Result<(), String> {
    let mut rng = Rng::new(seed);
    let (mut disks, mut promised) = (Vec::from_iter((0..1 + seed as usize % 2).map(new_disk)), Promised::default());
    for life in 0..3 {
        disks.iter().for_each(|disk| disk.set_delay(1 + rng.below(6)));
        let known = promised.map(|promised| Known { promised: Cell::new(promised), end_max: Cell::new(i64::MAX), ..Known::default() });
        let (shards, salt, places) = (2 + rng.below(2) as usize, rng.next_u64(), rng.percent(30));
        let mut living = Box::pin(async {
            let node = Node::start_with(&disks, shards, PARTITIONS, Options { places, ..Options::default() }).await.unwrap();
            node.run(join_all((0..PARTITIONS).map(|number| work(&node, number, &known[number], Rng::new(salt ^ number as u64))))).await;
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
            let (then, ends_max) = (known.each_ref().map(|one| one.promised.get()), known.each_ref().map(|one| one.end_max.get()));
            check_image(&image, &then, ends_max).map_err(|error| format!("seed {seed}, life {life}, event {now}: {error}"))?;
            (0..seen.len()).filter(|step| *step == 0 || known.iter().any(|one| one.step.get() == *step)).for_each(|step| seen[step] += 1);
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
fn no_crash_loses_a_record_of_a_log_that_passes_between_shards() {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let (mut seen, mut seed) = (Seen::default(), number("CORELINE_SEED").unwrap_or(0));
    while seen[0] < number("EXPLORE_IMAGES").unwrap_or(200) {
        explore(seed, &mut seen).unwrap();
        seed += 1;
    }
    eprintln!("images; with a log in step 1, 2, 3, 4: {seen:?}");
    // Step 4 is short, and writes nothing.
    assert!(seen[..4].iter().all(|count| *count > 2), "not everything was reached: {seen:?}");
}

#[test]
#[cfg(any(feature = "planted-bugs", debug_assertions))]
fn planted_bugs_of_passing_logs_are_found() {
    use coreline_storage::planted::{Bug, plant};
    for bug in [Bug::PassedLogUnlisted, Bug::PassedLogStaysListed] {
        plant(Some(bug));
        let found = (0..20).find_map(|seed| explore(seed, &mut Seen::default()).err());
        plant(None);
        eprintln!("{bug:?}: {}", found.unwrap_or_else(|| panic!("{bug:?} was not found")));
    }
}

#[test]
fn a_log_whose_disk_fails_on_the_way_is_offline_on_its_new_shard_and_whole_after_a_start() {
    let disks = [0, 1].map(new_disk);
    let node = block_on(Node::start(&disks, 2, 1)).unwrap();
    let (first, second, step) = (&node.shards[0], &node.shards[1], Cell::new(0));
    block_on(node.run(async {
        produce(node.log(0)).await;
        first.move_log(tp(0), 1).await.unwrap();
        node.wait_for_move(0).await;
        let log = pass(first, second, tp(0), &step).await;
        produce(&log).await;
        disks[1].fail_sync(0, libc::EIO);
        let parcel = loop {
            if let Ok(parcel) = second.release_log(tp(0)).await {
                break parcel;
            }
        };
        first.list_log(&parcel).await.unwrap();
        second.unlist_log(&parcel).await.unwrap();
        first.take_log(parcel).await.unwrap();
        assert_eq!((first.trouble_of(tp(0)), second.trouble_of(tp(0))), (Some(Trouble::Offline), None));
        assert!(first.open_log_unloaded(tp(0), LogConfig::default()).await.is_err());
    }));
    let node = block_on(Node::start(&after_power_cut(&disks), 1, 1)).unwrap();
    assert_eq!((node.homes(), node.ends()), (vec![1], vec![Some(2)]));
}
