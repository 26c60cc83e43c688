//! Folders that an operator has moved or copied while the node was down, and logs of a topic id that is used again.

use std::path::Path;

use coreline_storage::ReadSpan;
use futures_lite::future::poll_once;

use super::*;

/// Enough for four segments.
pub(super) const RECORDS: i64 = 60;

/// How a run ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Stop,
    /// The last records are only in the journal.
    Kill,
    /// No table has the partition yet.
    EarlyKill,
}

pub(super) fn folder(disk: usize) -> PathBuf {
    DataDir::new(path(disk)).partition(tp(0))
}

pub(super) fn start(disks: &[SimDisk]) -> Node {
    block_on(Node::start(disks, 1, 1)).unwrap()
}

pub(super) fn refusal(disks: &[SimDisk]) -> String {
    block_on(Node::start(disks, 1, 1)).err().expect("the partition is fenced").to_string()
}

pub(super) fn add(node: &Node, records: i64) {
    block_on(node.run(async {
        for _ in 0..records {
            produce(node.log(0)).await;
        }
    }));
}

pub(super) fn stop(node: &Node) {
    block_on(node.run(join_all(node.of(0).each().map(|(_, store)| store.shutdown())))).into_iter().for_each(Result::unwrap);
}

/// Disks of which the first has a partition with [`RECORDS`] records.
pub(super) fn filled(count: usize, end: End) -> Vec<SimDisk> {
    let mut disks = Vec::from_iter((0..count).map(new_disk));
    let mut records = RECORDS;
    if end != End::EarlyKill {
        records = if end == End::Stop { 0 } else { 3 };
        // The stores' tasks are dropped between the two steps, which must not happen within a checkpoint.
        disks.iter().for_each(|disk| disk.set_clock_runs(false));
        let node = start(&disks);
        add(&node, RECORDS - records);
        stop(&node);
        disks = after_power_cut(&disks);
    }
    disks.iter().for_each(|disk| disk.set_clock_runs(false));
    let node = start(&disks);
    assert_eq!(node.homes(), [0]);
    add(&node, if end == End::EarlyKill { 5 } else { records });
    if end == End::Stop {
        stop(&node);
    }
    disks.iter().map(|disk| disk.kill(1, CrashMode::KeepAll)).collect()
}

fn records(end: End) -> i64 {
    if end == End::EarlyKill { 5 } else { RECORDS }
}

pub(super) fn files(disk: &SimDisk, folder: &Path) -> Vec<String> {
    block_on(disk.list_dir(folder)).unwrap_or_default().into_iter().map(|file| file.name).collect()
}

fn copy(disks: &[SimDisk], from: usize, to: usize, names: &[String]) {
    disks[to].mkdir(path(to).join("topics"));
    disks[to].mkdir(folder(to));
    for name in names {
        let bytes = block_on(disks[from].read_file(&folder(from).join(name), usize::MAX)).unwrap().unwrap();
        block_on(disks[to].write_file(&folder(to).join(name), &bytes)).unwrap();
    }
    block_on(disks[to].sync_all()).unwrap();
}

pub(super) fn remove(disk: &SimDisk, folder: &Path, names: &[String]) {
    names.iter().for_each(|name| block_on(disk.remove_file(&folder.join(name))).unwrap());
    if files(disk, folder).is_empty() {
        block_on(disk.remove_dir_all(folder)).unwrap();
    }
    block_on(disk.sync_all()).unwrap();
}

fn move_files(disks: &[SimDisk], from: usize, to: usize, names: &[String]) {
    copy(disks, from, to, names);
    remove(&disks[from], &folder(from), names);
}

pub(super) fn move_folder(disks: &[SimDisk], from: usize, to: usize) {
    move_files(disks, from, to, &files(&disks[from], &folder(from)));
}

pub(super) fn has_lost(disk: &SimDisk) -> bool {
    disk.files().iter().any(|file| file.components().any(|part| part.as_os_str() == "lost"))
}

/// Starts, checks every record and the producer, appends one, and cuts the power.
#[track_caller]
pub(super) fn serves(disks: &mut Vec<SimDisk>, home: usize, end: i64) {
    let node = start(disks);
    assert_eq!((node.homes(), node.ends()), (vec![home], vec![Some(end)]));
    block_on(node.run(check_and_append(node.log(0))));
    *disks = after_power_cut(disks);
}

pub(super) async fn check_and_append(log: &Log<SimDisk>) {
    let end = log.log_end_offset().get();
    log.load().await.unwrap();
    assert!(log.is_duplicate(batch(end - 1).header()), "the producer is forgotten");
    for offset in 0..end {
        let mut bytes = Vec::new();
        for span in log.read(Offset::new(offset), 1, Offset::MAX, true).await.unwrap().spans {
            let ReadSpan::Memory(some) = span else { panic!("a simulated disk has no sendfile") };
            bytes.extend_from_slice(&some);
        }
        assert!(bytes == batch(offset).bytes()[..], "offset {offset} has other bytes");
    }
    produce(log).await;
}

#[test]
fn a_moved_folder_is_served_with_the_records_of_the_old_journal_and_can_be_moved_back() {
    for end in [End::Stop, End::Kill, End::EarlyKill] {
        let mut disks = filled(2, end);
        move_folder(&disks, 0, 1);
        serves(&mut disks, 1, records(end));
        serves(&mut disks, 1, records(end) + 1);
        move_folder(&disks, 1, 0);
        serves(&mut disks, 0, records(end) + 2);
        move_folder(&disks, 0, 1);
        serves(&mut disks, 1, records(end) + 3);
        assert!(!disks.iter().any(has_lost), "{end:?}");
    }
}

#[test]
fn a_folder_is_served_from_a_directory_that_is_added_with_it() {
    for end in [End::Stop, End::Kill] {
        let mut disks = filled(1, end);
        disks.extend([new_disk(1), new_disk(2)]);
        move_folder(&disks, 0, 2);
        serves(&mut disks, 2, RECORDS);
        serves(&mut disks, 2, RECORDS + 1);
    }
}

#[test]
fn a_folder_that_is_put_back_after_a_move_by_the_node_is_not_emptied() {
    let mut disks = filled(2, End::Stop);
    let node = start(&disks);
    block_on(node.run(async {
        node.of(0).move_log(tp(0), 1).await.unwrap();
        node.wait_for_move(0).await;
        while !files(&disks[0], &path(0).join("moving")).is_empty() {
            yield_now().await;
        }
        produce(node.log(0)).await;
    }));
    disks = after_power_cut(&disks);
    move_folder(&disks, 1, 0);
    serves(&mut disks, 0, RECORDS + 1);
}

#[test]
fn a_folder_that_is_missing_for_some_starts_gets_the_records_of_the_journal_when_it_is_back() {
    for count in [1, 2] {
        let mut disks = filled(count, End::Kill);
        let shelf = disks[0].fork(1);
        let all = files(&shelf, &folder(0));
        remove(&disks[0], &folder(0), &all);
        for _ in 0..2 {
            assert!(refusal(&disks).contains("put the folder back"));
            disks = after_power_cut(&disks);
        }
        disks[0].mkdir(folder(0));
        for name in &all {
            let bytes = block_on(shelf.read_file(&folder(0).join(name), usize::MAX)).unwrap().unwrap();
            block_on(disks[0].write_file(&folder(0).join(name), &bytes)).unwrap();
        }
        serves(&mut disks, 0, RECORDS);
    }
}

#[test]
fn of_two_folders_the_whole_one_is_served_and_the_other_is_kept() {
    for end in [End::Stop, End::Kill] {
        let whole = filled(2, end);
        let all = files(&whole[0], &folder(0));
        let segments = Vec::from_iter(all.iter().filter(|name| name.ends_with(".log")).cloned());
        assert!(segments.len() > 2);
        // A copy, and moves that were broken off before or after it was complete.
        let cases = segments.iter().flat_map(|name| [(1, vec![name.clone()]), (0, vec![name.clone()])]);
        for (partial, lacks) in cases.chain([(1, Vec::new())]) {
            let mut disks = Vec::from_iter(whole.iter().map(|disk| disk.fork(1)));
            copy(&disks, 0, 1, &all);
            remove(&disks[partial], &folder(partial), &lacks);
            serves(&mut disks, 1 - partial, RECORDS);
            assert_eq!(files(&disks[partial], &path(partial).join("lost").join(tp(0).to_string())).len(), all.len() - lacks.len());
        }
    }
}

#[test]
fn a_half_moved_folder_is_fenced_and_unchanged_until_the_move_is_finished_or_undone() {
    for (end, home) in [(End::Stop, 1), (End::Kill, 1), (End::Kill, 0)] {
        let mut disks = filled(2, end);
        let all = files(&disks[0], &folder(0));
        move_files(&disks, 0, 1, &all[..all.len() / 2]);
        for _ in 0..2 {
            assert!(refusal(&disks).contains("put all its files into one of these folders"));
            disks = after_power_cut(&disks);
            assert_eq!([files(&disks[1], &folder(1)), files(&disks[0], &folder(0))].concat(), all);
        }
        move_folder(&disks, 1 - home, home);
        serves(&mut disks, home, RECORDS);
    }
}

#[test]
fn a_copy_that_is_older_than_the_table_is_not_served() {
    let mut disks = filled(2, End::Stop);
    let old = disks[0].fork(1);
    serves(&mut disks, 0, RECORDS);
    stop(&start(&disks));
    disks = after_power_cut(&disks);
    copy(&[old.clone(), disks[1].clone()], 0, 1, &files(&old, &folder(0)));
    remove(&disks[0], &folder(0), &files(&disks[0], &folder(0)));
    assert!(refusal(&disks).contains("cannot take its place"));
    assert_eq!(files(&disks[1], &folder(1)), files(&old, &folder(0)));
}

#[test]
fn a_moved_folder_outlasts_starts_without_its_new_disk_or_its_old_one() {
    let mut disks = filled(3, End::Kill);
    move_folder(&disks, 0, 1);
    assert!(refusal(&disks[..1]).contains("which is offline"));
    disks = after_power_cut(&disks);
    serves(&mut disks, 1, RECORDS);
    move_folder(&disks, 1, 2);
    let without = [disks[0].clone(), new_disk(1), disks[2].clone()];
    assert!(refusal(&without).contains("no checkpoint contains this partition"));
    disks = after_power_cut(&disks);
    serves(&mut disks, 2, RECORDS + 1);
}

#[test]
fn no_power_cut_during_the_start_loses_a_moved_folder() {
    for (end, known) in [(End::Kill, 2), (End::EarlyKill, 2), (End::Kill, 1)] {
        let mut disks = filled(known, end);
        disks.extend((known..2).map(new_disk));
        move_folder(&disks, 0, 1);
        disks.iter().for_each(|disk| disk.set_delay(1));
        let mut starting = Box::pin(Node::start(&disks, 1, 1));
        let mut seen = 0;
        let mut cuts = 0;
        while block_on(poll_once(&mut starting)).is_none() {
            let events: u64 = disks.iter().map(|disk| disk.stats().events).sum();
            if events >= seen + 7 {
                seen = events;
                cuts += 1;
                let mut image = Vec::from_iter(disks.iter().map(|disk| disk.crash(events, CrashMode::Mixed)));
                serves(&mut image, 1, records(end));
            }
        }
        assert!(cuts > 10, "{cuts}");
    }
}

#[test]
fn a_deleted_log_does_not_return_when_its_id_is_used_on_another_disk() {
    for (end, is_renewed) in [(End::Stop, true), (End::Kill, true), (End::Kill, false)] {
        let mut disks = filled(2, end);
        let node = start(&disks);
        let stores = node.of(0);
        block_on(node.run(async {
            produce(node.log(0)).await;
            stores.delete_log(tp(0)).await.unwrap();
            assert!(stores.has_remains_of(tp(0).topic));
            stores.void_remains(&[tp(0).topic]).await.unwrap();
            assert!(!stores.has_remains_of(tp(0).topic));
            stores.prefer(tp(0), usize::from(is_renewed));
            let log = match is_renewed {
                true => stores.renew_log(tp(0), LogConfig::default()).await,
                // A partition that is added to the topic later is opened like any new one.
                false => stores.open_log_unloaded(tp(0), LogConfig::default()).await,
            };
            produce(&log.unwrap()).await;
        }));
        disks = after_power_cut(&disks);
        serves(&mut disks, usize::from(is_renewed), 1);
        assert!(!disks.iter().any(has_lost));
    }
}

#[test]
fn nothing_is_kept_of_a_deleted_log_and_it_does_not_return() {
    // The note of a partition that the start has found stays until the next start, so this one is new.
    for home in 0..2 {
        let mut disks = Vec::from_iter((0..2).map(new_disk));
        let node = start(&disks);
        let stores = node.of(0);
        disks.iter().for_each(|disk| disk.set_clock_runs(true));
        block_on(node.run(async {
            produce(node.log(0)).await;
            stores.delete_log(tp(0)).await.unwrap();
            while stores.stats().cleaned.logs_removed == 0 {
                futures_lite::future::yield_now().await;
            }
            assert_eq!((stores.drop_remains(2).await.unwrap(), stores.has_remains_of(tp(0).topic)), (0, true));
            assert_eq!((stores.drop_remains(1).await.unwrap(), stores.has_remains_of(tp(0).topic)), (1, false));
            stores.prefer(tp(0), home);
            produce(&stores.open_log_unloaded(tp(0), LogConfig::default()).await.unwrap()).await;
        }));
        disks = after_power_cut(&disks);
        serves(&mut disks, home, 1);
        assert!(!disks.iter().any(has_lost));
    }
}
