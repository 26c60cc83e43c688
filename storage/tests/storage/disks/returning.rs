//! Files that an operator takes away after a kill and brings back later, while some of their records are known only to a journal.

use std::path::Path;

use coreline_storage::repair::{self, Keep};
use coreline_storage::verify::{self, Item, Severity};
use futures_lite::future::poll_once;

use super::by_hand::*;
use super::*;

/// Enough for two segments.
const PLACED: i64 = 24;

fn folder_of(disk: usize, partition: usize) -> PathBuf {
    DataDir::new(path(disk)).partition(tp(partition))
}

/// Files by name.
type Shelf = Vec<(String, Vec<u8>)>;

fn shelve(disk: &SimDisk, folder: &Path) -> Shelf {
    files(disk, folder).into_iter().map(|name| (name.clone(), disk.peek(folder.join(name)).unwrap())).collect()
}

/// Leaves an empty folder.
fn take_files(disk: &SimDisk, folder: &Path) -> Shelf {
    let shelf = shelve(disk, folder);
    remove(disk, folder, &files(disk, folder));
    put_files(disk, folder, &Shelf::new());
    shelf
}

fn put_files(disk: &SimDisk, folder: &Path, shelf: &Shelf) {
    disk.mkdir(folder);
    shelf.iter().for_each(|(name, bytes)| block_on(disk.write_file(&folder.join(name), bytes)).unwrap());
    block_on(disk.sync_all()).unwrap();
}

/// Moves each of two partitions to the other disk.
fn swap(disks: &[SimDisk], homes: [usize; 2], leaves_folders: bool) {
    for (partition, from) in homes.into_iter().enumerate() {
        let shelf = take_files(&disks[from], &folder_of(from, partition));
        put_files(&disks[1 - from], &folder_of(1 - from, partition), &shelf);
        if !leaves_folders {
            remove(&disks[from], &folder_of(from, partition), &[]);
        }
    }
}

/// Appends bulk data to all partitions, and kills the node before a checkpoint has any of it. Returns their disks too.
fn killed_with_bulk_data(disks: &[SimDisk], partitions: usize) -> (Vec<SimDisk>, Vec<usize>) {
    disks.iter().for_each(|disk| disk.set_clock_runs(false));
    let node = block_on(Node::start_with(disks, 1, partitions, Options { places: true, ..Options::default() })).unwrap();
    let checkpoints = node.of(0).stats().checkpoints;
    block_on(node.run(async {
        for _ in 0..PLACED {
            join_all(node.logs.iter().flatten().map(produce)).await;
        }
    }));
    let stats = node.of(0).stats();
    assert!(stats.checkpoints == checkpoints && stats.placed_bytes > 100_000 * partitions as u64, "{stats:?}");
    (disks.iter().map(|disk| disk.kill(1, CrashMode::KeepAll)).collect(), node.homes())
}

/// Two disks. Partition 0 has left the first and has got its first records on the second, and partition 1 the other way round.
fn crossed() -> Vec<SimDisk> {
    let mut disks = vec![new_disk(0), new_disk(1)];
    let node = block_on(Node::start(&disks, 1, 2)).unwrap();
    assert_eq!(node.homes(), [0, 1]);
    stop(&node);
    disks = after_power_cut(&disks);
    swap(&disks, [0, 1], false);
    let (disks, homes) = killed_with_bulk_data(&disks, 2);
    assert_eq!(homes, [1, 0]);
    disks
}

#[track_caller]
fn serves_both(disks: &mut Vec<SimDisk>, homes: [usize; 2], end: i64) {
    let node = block_on(Node::start(disks, 1, 2)).unwrap();
    assert_eq!((node.homes(), node.ends()), (homes.into(), vec![Some(end); 2]));
    block_on(node.run(join_all(node.logs.iter().flatten().map(check_and_append))));
    *disks = after_power_cut(disks);
}

#[test]
fn folders_with_their_first_bulk_data_are_served_after_a_swap_back_to_the_disks_that_they_had_left() {
    for leaves_folders in [false, true] {
        let mut disks = crossed();
        swap(&disks, [1, 0], leaves_folders);
        serves_both(&mut disks, [0, 1], PLACED);
        serves_both(&mut disks, [0, 1], PLACED + 1);
        assert!(!disks.iter().any(has_lost));
    }
}

#[test]
fn no_power_cut_during_the_start_loses_swapped_folders() {
    let disks = crossed();
    swap(&disks, [1, 0], false);
    disks.iter().for_each(|disk| disk.set_delay(1));
    let mut starting = Box::pin(Node::start(&disks, 1, 2));
    let mut seen = 0;
    let mut cuts = 0;
    while block_on(poll_once(&mut starting)).is_none() {
        let events: u64 = disks.iter().map(|disk| disk.stats().events).sum();
        if events >= seen + 11 {
            seen = events;
            cuts += 1;
            serves_both(&mut disks.iter().map(|disk| disk.crash(events, CrashMode::Mixed)).collect(), [0, 1], PLACED);
        }
    }
    assert!(cuts > 10, "{cuts}");
}

#[test]
fn a_copy_on_the_disk_that_a_folder_had_left_is_kept_and_half_a_folder_is_fenced() {
    let whole = crossed();
    let shelf = shelve(&whole[1], &folder(1));
    let mut disks = Vec::from_iter(whole.iter().map(|disk| disk.fork(1)));
    put_files(&disks[0], &folder(0), &shelf);
    serves_both(&mut disks, [1, 0], PLACED);
    assert_eq!(shelve(&disks[0], &path(0).join("lost").join(tp(0).to_string())), shelf);

    let mut disks = whole;
    let first = Vec::from_iter(shelf.into_iter().filter(|(name, _)| name == "00000000000000000000.log"));
    put_files(&disks[0], &folder(0), &first);
    remove(&disks[1], &folder(1), &[first[0].0.clone()]);
    for _ in 0..2 {
        assert!(refusal(&disks).contains("put all its files into one of these folders"));
        disks = after_power_cut(&disks);
        assert_eq!(shelve(&disks[0], &folder(0)), first);
    }
    move_folder(&disks, 0, 1);
    serves_both(&mut disks, [1, 0], PLACED);
}

/// Disks whose first has a partition of which a journal knows more than the table, each with the number of its records.
fn killed(count: usize) -> [(Vec<SimDisk>, i64); 3] {
    let new = Vec::from_iter((0..count).map(new_disk));
    [
        (filled(count, End::Kill), RECORDS),
        (killed_with_bulk_data(&filled(count, End::Stop), 1).0, RECORDS + PLACED),
        (killed_with_bulk_data(&new, 1).0, PLACED),
    ]
}

#[test]
fn an_emptied_folder_is_left_alone_and_served_whole_when_its_files_are_back() {
    for (count, is_removed) in [(1, false), (2, false), (1, true)] {
        for (mut disks, end) in killed(count) {
            let shelf = take_files(&disks[0], &folder(0));
            if is_removed {
                remove(&disks[0], &folder(0), &[]);
            }
            for _ in 0..2 {
                let refusal = refusal(&disks);
                assert!(refusal.contains("put the folder back"), "{refusal}");
                disks = after_power_cut(&disks);
                assert_eq!(files(&disks[0], &folder(0)), [""; 0]);
            }
            put_files(&disks[0], &folder(0), &shelf);
            serves(&mut disks, 0, end);
            serves(&mut disks, 0, end + 1);
        }
    }
}

#[test]
fn the_files_of_an_emptied_folder_are_served_from_another_disk() {
    for starts_between in [false, true] {
        for (mut disks, end) in killed(2) {
            let shelf = take_files(&disks[0], &folder(0));
            if starts_between {
                refusal(&disks);
                disks = after_power_cut(&disks);
            }
            put_files(&disks[1], &folder(1), &shelf);
            serves(&mut disks, 1, end);
            serves(&mut disks, 1, end + 1);
        }
    }
}

#[test]
fn a_cut_is_finished_in_files_that_come_back() {
    let mut disks = filled(1, End::Stop);
    let uncut = shelve(&disks[0], &folder(0));
    disks[0].set_clock_runs(false);
    let node = start(&disks);
    block_on(node.run(node.log(0).truncate(Offset::new(30)))).unwrap();
    disks = after_power_cut(&disks);
    let mut shelf = take_files(&disks[0], &folder(0));
    // The power cut may undo the shortening of the segments.
    shelf.extend(uncut.into_iter().filter(|(name, _)| name.ends_with(".log")));
    refusal(&disks);
    disks = after_power_cut(&disks);
    put_files(&disks[0], &folder(0), &shelf);
    serves(&mut disks, 0, 30);
}

#[test]
fn a_repair_knows_the_deferred_records_of_files_that_never_come_back() {
    for ((disks, end), kept) in killed(1).into_iter().zip([Some(3), None, None]) {
        take_files(&disks[0], &folder(0));
        refusal(&disks);
        let root = tempfile::tempdir().unwrap();
        for file in disks[0].files() {
            let copy = root.path().join(file.strip_prefix(path(0)).unwrap());
            std::fs::create_dir_all(copy.parent().unwrap()).unwrap();
            std::fs::write(copy, disks[0].peek(&file).unwrap()).unwrap();
        }
        let dir = DataDir::new(root.path());
        let is_damaged = || {
            let mut is_damaged = false;
            let mut visit = |item: Item<'_>| is_damaged |= matches!(item, Item::Finding(found) if found.severity == Severity::Damage);
            block_on(verify::walk(&dir, &mut visit)).unwrap();
            is_damaged
        };
        assert!(is_damaged(), "{end}");
        let plan = repair::survey(&dir, root.path(), &|_| Keep::Everything, &mut |_| ()).unwrap();
        let (_, outcome) = plan.outcomes().next().unwrap();
        assert!(outcome.end == end && kept.is_none_or(|kept| outcome.records >= kept), "{outcome:?}");
        plan.stage(JournalId(9), &mut |_| ()).unwrap();
        repair::commit(&dir).unwrap();
        assert!(!is_damaged(), "{end}");
    }
}
