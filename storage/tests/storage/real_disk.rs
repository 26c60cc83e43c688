//! A store on the real file system: what `sendfile` would serve, and what is in the files, is what was appended.

#![allow(clippy::unwrap_used)] // what a test takes for granted may panic

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coreline_storage::data_dir::{DataDir, JournalId};
use coreline_storage::io::{DirectDisk, page_cache};
use coreline_storage::log::Reader;
use coreline_storage::log::read_plan::ReadRequest;
use coreline_storage::{AppendContext, AppendError, AppendOrigin, Log, LogConfig, ReadPlan, ReadSpan, Store, StoreConfig, recover};
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::record::batch::{patch_base_offset, patch_leader_epoch};
use coreline_wire::record::{BatchBuilder, Origin, RawBatch, ValidBatch};
use coreline_wire::{TopicId, TopicPartition};

type Disk = DirectDisk;

fn tp(partition: i32) -> TopicPartition {
    TopicPartition { topic: TopicId([3; 16]), partition }
}

fn config() -> StoreConfig {
    StoreConfig {
        journal_file_bytes: 1 << 20,
        journal_bytes_max: 4 << 20,
        tail_budget_bytes: 1 << 20,
        uncached_budget_bytes: 1 << 20,
        flush_chunk_bytes: 64 << 10,
        flush_interval: Duration::from_millis(20),
        ..StoreConfig::default()
    }
}

fn log_config() -> LogConfig {
    LogConfig { segment_bytes: 512 << 10, ..LogConfig::default() }
}

fn request(offset: Offset, max_bytes: u32) -> ReadRequest {
    ReadRequest { offset, max_bytes, upper: Offset::MAX, at_least_one: true }
}

fn batch(number: u64) -> ValidBatch {
    let mut builder = BatchBuilder::new();
    let len = 100 + (number * 7919 % 9000) as usize;
    let value: Vec<u8> = (0..len).map(|i| (i as u64 * 31 + number) as u8).collect();
    builder.push(1_000_000 + number as i64, None, Some(&value), &[]);
    builder.push(1_000_000 + number as i64, None, Some(b"second"), &[]);
    RawBatch::new(builder.build().unwrap()).validate(Origin::Client { zstd_allowed: true }).unwrap()
}

/// Appends a batch, waits for space as long as it must, and returns its bytes as they lie in the log.
async fn append(store: &Store<Disk>, log: &Log<Disk>, number: u64) -> Vec<u8> {
    let batch = batch(number);
    let ctx = AppendContext { now_ms: 1_000_000, leader_epoch: LeaderEpoch::new(4), origin: AppendOrigin::Client };
    loop {
        match log.append(&batch, ctx) {
            Ok(appended) => {
                let mut bytes = batch.bytes().to_vec();
                patch_base_offset(&mut bytes, appended.base_offset.get());
                patch_leader_epoch(&mut bytes, 4);
                return bytes;
            }
            Err(AppendError::Backpressure) => store.wait_space(batch.size_bytes()).await.unwrap(),
            Err(error) => panic!("{error}"),
        }
    }
}

/// Reads the whole log; returns its bytes and how many of them came as file spans.
async fn read_all(log: &Log<Disk>) -> (Vec<u8>, usize) {
    log.set_high_watermark(log.log_end_offset());
    let (mut bytes, mut from_files) = (Vec::new(), 0);
    let mut offset = log.log_start_offset().get();
    while offset < log.log_end_offset().get() {
        let plan = log.read(Offset::new(offset), 100_000, Offset::MAX, true).await.unwrap();
        assert!(plan.next_offset.get() > offset);
        let before = bytes.len();
        for span in &plan.spans {
            match span {
                ReadSpan::Memory(slice) => bytes.extend_from_slice(slice),
                ReadSpan::File { file, position, len, .. } => {
                    // As sendfile does: through the page cache, by position.
                    let file = File::from(file.as_fd().try_clone_to_owned().unwrap());
                    let mut piece = vec![0; *len as usize];
                    file.read_exact_at(&mut piece, position.get()).unwrap();
                    bytes.extend_from_slice(&piece);
                    from_files += piece.len();
                }
            }
        }
        assert_eq!(bytes.len() - before, plan.bytes);
        offset = plan.next_offset.get();
    }
    (bytes, from_files)
}

fn segment_files(dir: &Path) -> Vec<u8> {
    let mut names: Vec<PathBuf> =
        std::fs::read_dir(dir).unwrap().map(|e| e.unwrap().path()).filter(|p| p.extension().is_some_and(|x| x == "log")).collect();
    names.sort();
    names.iter().flat_map(|p| std::fs::read(p).unwrap()).collect()
}

async fn open(root: &Path) -> (Store<Disk>, Vec<coreline_reactor::Task<()>>) {
    let disk = DirectDisk::open(root).await.unwrap();
    let dir = DataDir::new(root);
    let report = recover(&disk, &dir, &|_| true, 0).await.unwrap();
    assert!(report.notes.is_empty() || report.entries_redone > 0, "{:?}", report.notes);
    let id = report.journals.first().copied().unwrap_or(JournalId(7));
    let store = Store::open(disk, &dir, id, config()).await.unwrap();
    let (a, b) = (store.clone(), store.clone());
    let tasks = vec![
        coreline_reactor::spawn(async move { a.run_journal().await.unwrap() }),
        coreline_reactor::spawn(async move { b.run_flusher().await.unwrap() }),
    ];
    (store, tasks)
}

async fn close(store: Store<Disk>, tasks: Vec<coreline_reactor::Task<()>>) {
    store.shutdown().await.unwrap();
    for task in tasks {
        task.await;
    }
}

#[test]
fn file_spans_and_files_hold_what_was_appended() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().to_path_buf();
    let shard = coreline_reactor::Executor::default().spawn(move || async move {
        let mut expected = [Vec::new(), Vec::new()];
        let (store, tasks) = open(&root).await;
        let logs = [store.open_log(tp(0), log_config()).await.unwrap(), store.open_log(tp(1), log_config()).await.unwrap()];
        for number in 0..900 {
            let which = (number % 3 == 0) as usize;
            expected[which].extend(append(&store, &logs[which], number).await);
            if number % 100 == 99 {
                // While more is appended, older bytes come from the files.
                assert!(read_all(&logs[which]).await.0 == expected[which], "after {number}");
            }
        }
        for log in &logs {
            log.wait_durable(log.log_end_offset()).await.unwrap();
        }
        let stats = store.stats();
        assert!(stats.tail_bytes <= stats.tail_bytes_max && stats.checkpoints > 0, "{stats:?}");
        let (bytes, from_files) = read_all(&logs[0]).await;
        assert!(bytes == expected[0]);
        assert!(from_files > 1 << 20, "{from_files} bytes came as file spans");
        close(store, tasks).await;

        // After a clean end the files alone hold everything; only the active one is padded.
        for (which, expected) in expected.iter().enumerate() {
            let mut on_disk = segment_files(&DataDir::new(&root).partition(tp(which as i32)));
            assert!(on_disk.len() - expected.len() < 4096);
            assert!(on_disk.split_off(expected.len()).iter().all(|b| *b == 0));
            assert!(on_disk == *expected);
        }
        let (store, tasks) = open(&root).await;
        for (which, expected) in expected.iter_mut().enumerate() {
            let log = store.open_log(tp(which as i32), log_config()).await.unwrap();
            let (bytes, from_files) = read_all(&log).await;
            assert!(bytes == *expected);
            assert!(bytes.len() - from_files < 4096, "all but the last block comes from files");
            // Going on after a partly filled block.
            expected.extend(append(&store, &log, 5000).await);
            log.wait_durable(log.log_end_offset()).await.unwrap();
            assert!(read_all(&log).await.0 == *expected);
            let found = log.offset_for_timestamp(1_000_000 + 450, Offset::MAX).await.unwrap().unwrap();
            assert!(found.timestamp_ms >= 1_000_450 && found.timestamp_ms <= 1_000_452);
        }
        // No shutdown: the next open recovers from the journal.
        drop(store);
        for task in tasks {
            task.cancel().await;
        }
        let (store, tasks) = open(&root).await;
        for (which, expected) in expected.iter_mut().enumerate() {
            let log = store.open_log(tp(which as i32), log_config()).await.unwrap();
            assert!(read_all(&log).await.0 == *expected);
            assert_eq!(store.delete_records(&log, Offset::new(300)).await.unwrap().get(), 300);
            store.delete_log(tp(which as i32)).await.unwrap();
        }
        close(store, tasks).await;
    });
    shard.unwrap().join().unwrap();
}

/// What is in the page cache is checked once, the last and partly filled block included, however often and in whatever pieces it is read.
#[test]
fn what_stays_in_the_page_cache_is_checked_once() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().to_path_buf();
    let shard = coreline_reactor::Executor::default().spawn(move || async move {
        let (store, tasks) = open(&root).await;
        let log = store.open_log(tp(0), log_config()).await.unwrap();
        for number in 0..300 {
            append(&store, &log, number).await;
        }
        log.wait_durable(log.log_end_offset()).await.unwrap();
        while store.stats().dirty_logs > 0 {
            coreline_reactor::sleep(Duration::from_millis(5)).await;
        }
        let (_, from_files) = read_all(&log).await;
        let checked = store.stats().checked_bytes;
        assert!(checked >= from_files as u64 && from_files > 512 << 10, "{checked} bytes checked, {from_files} served from files");
        for most in [100_000, 3_000] {
            let mut offset = log.log_start_offset().get();
            while offset < log.log_end_offset().get() {
                offset = log.read(Offset::new(offset), most, Offset::MAX, true).await.unwrap().next_offset.get();
            }
        }
        assert_eq!(store.stats().checked_bytes, checked);
        close(store, tasks).await;
    });
    shard.unwrap().join().unwrap();
}

#[test]
fn a_direct_read_gives_the_same_bytes_and_leaves_the_page_cache_alone() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().to_path_buf();
    let shard = coreline_reactor::Executor::default().spawn(move || async move {
        let (store, tasks) = open(&root).await;
        let log = store.open_log(tp(0), log_config()).await.unwrap();
        let mut expected = Vec::new();
        for number in 0..300 {
            expected.extend(append(&store, &log, number).await);
        }
        close(store, tasks).await;
        let (store, tasks) = open(&root).await;
        let log = store.open_log(tp(0), log_config()).await.unwrap();
        log.set_high_watermark(log.log_end_offset());
        let (mut offset, mut found) = (Offset::ZERO, Vec::new());
        while offset < log.log_end_offset() {
            let plan = log.read_for(Reader::Once, request(offset, 100_000)).await.unwrap();
            for span in plan.spans {
                let ReadSpan::Memory(bytes) = span else { panic!("a file span at offset {offset}") };
                found.extend_from_slice(&bytes);
            }
            offset = plan.next_offset;
        }
        assert!(found == expected);
        assert_eq!(store.stats().checked_bytes, 0, "bytes that came through the page cache");
        assert!(read_all(&log).await.1 > 512 << 10, "an ordinary read uses the files");
        close(store, tasks).await;
    });
    shard.unwrap().join().unwrap();
}

/// A closed store with a sealed segment of 4 MiB and more that is not in the page cache; the segment's path and the log's bytes.
async fn cold_log(root: &Path) -> (PathBuf, Vec<u8>) {
    let (store, tasks) = open(root).await;
    let log = store.open_log(tp(0), LogConfig { segment_bytes: 4 << 20, ..log_config() }).await.unwrap();
    let mut bytes = Vec::new();
    for number in 0..1100 {
        bytes.extend(append(&store, &log, number).await);
    }
    close(store, tasks).await;
    (DataDir::new(root).partition(tp(0)).join("00000000000000000000.log"), bytes)
}

/// What a reader gets if all of it is in memory.
fn copied(plan: &ReadPlan) -> Option<Vec<u8>> {
    let parts = plan.spans.iter().map(|span| if let ReadSpan::Memory(bytes) = span { Some(&bytes[..]) } else { None });
    Some(parts.collect::<Option<Vec<_>>>()?.concat())
}

#[test]
fn a_copying_reader_gets_long_ranges_past_the_page_cache_while_there_is_memory() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().to_path_buf();
    let shard = coreline_reactor::Executor::default().spawn(move || async move {
        let (path, expected) = cold_log(&root).await;
        let (store, tasks) = open(&root).await;
        let log = store.open_log(tp(0), log_config()).await.unwrap();
        log.set_high_watermark(log.log_end_offset());
        let read = async |offset, most| log.read_for(Reader::Copying, request(offset, most)).await.unwrap();
        let (mut offset, mut at, mut unsent) = (Offset::ZERO, 0, Vec::new());
        let file = File::open(&path).unwrap();
        loop {
            let plan = read(offset, 300_000).await;
            if copied(&plan).is_none() {
                break;
            }
            assert!(copied(&plan).as_deref() == Some(&expected[at..at + plan.bytes]), "at {at}");
            (offset, at) = (plan.next_offset, at + plan.bytes);
            unsent.push(plan);
        }
        assert!(!page_cache::is_resident(file.as_fd(), 0, 4096));
        assert!((850_000..=3 << 19).contains(&at), "answers hold up to one and a half times the budget, not {at}");
        drop(unsent);
        assert!(copied(&read(offset, 300_000).await).is_none(), "it is in the page cache now");
        assert!(copied(&read(Offset::new(1000), 200_000).await).is_none(), "the range is short");
        let last = read(Offset::new(1600), 700_000).await;
        let end = file.metadata().unwrap().len() as usize;
        assert!(
            !end.is_multiple_of(4096) && copied(&last).as_deref() == Some(&expected[end - last.bytes..end]),
            "up to the end of the file"
        );
        close(store, tasks).await;
    });
    shard.unwrap().join().unwrap();
}

#[test]
fn a_copying_reader_gets_what_lies_before_damage_and_then_the_error() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().to_path_buf();
    let shard = coreline_reactor::Executor::default().spawn(move || async move {
        let (path, expected) = cold_log(&root).await;
        let file = File::options().write(true).open(&path).unwrap();
        file.write_all_at(&[!expected[1_000_000]], 1_000_000).unwrap();
        file.sync_all().unwrap();
        nix::fcntl::posix_fadvise(&file, 0, 0, nix::fcntl::PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
        let (store, tasks) = open(&root).await;
        let log = store.open_log(tp(0), log_config()).await.unwrap();
        log.set_high_watermark(log.log_end_offset());
        let (mut offset, mut served) = (Offset::ZERO, 0);
        let error = loop {
            match log.read_for(Reader::Copying, request(offset, 400_000)).await {
                Ok(plan) if plan.bytes > 0 => (offset, served) = (plan.next_offset, served + plan.bytes),
                Ok(_) => panic!("all was served"),
                Err(error) => break error.to_string(),
            }
        };
        assert!(error.contains("checksum mismatch in bytes 983040..") && (970_000..=983_040).contains(&served), "{served}: {error}");
        close(store, tasks).await;
    });
    shard.unwrap().join().unwrap();
}

/// Bytes that the calling thread has had read from devices. A shard's direct reads count for it.
fn bytes_read_from_disks() -> u64 {
    let counts = std::fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
    counts.lines().find_map(|line| line.strip_prefix("read_bytes: ")).map_or(0, |bytes| bytes.parse().unwrap())
}

#[test]
fn searches_by_time_read_and_check_a_block_once_and_again_when_it_has_left_the_page_cache() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().to_path_buf();
    let shard = coreline_reactor::Executor::default().spawn(move || async move {
        let (path, expected) = cold_log(&root).await;
        let (store, tasks) = open(&root).await;
        let log = store.open_log(tp(0), log_config()).await.unwrap();
        let end = log.log_end_offset();
        log.set_high_watermark(end);
        let search = async |number: i64| log.offset_for_timestamp(1_000_000 + number, end).await.map(|found| found.unwrap().offset.get());
        let search_all = async || {
            for number in (0..1100).step_by(7) {
                assert_eq!(search(number).await.unwrap(), 2 * number);
            }
            assert_eq!(log.max_timestamp(end).await.unwrap().unwrap().offset.get(), 2 * 1099);
            (store.stats().checked_bytes, bytes_read_from_disks())
        };
        let first = search_all().await;
        assert!((1 << 20..=expected.len() as u64).contains(&first.0), "{first:?}");
        assert_eq!(search_all().await, first);

        let at: usize = (0..210).map(|number| batch(number).size_bytes()).sum();
        let file = File::options().write(true).open(&path).unwrap();
        file.write_all_at(&[!expected[at + 100]], at as u64 + 100).unwrap();
        file.sync_all().unwrap();
        nix::fcntl::posix_fadvise(&file, 0, 0, nix::fcntl::PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
        let error = search(210).await.unwrap_err().to_string();
        assert!(error.contains("checksum mismatch"), "{error}");
        assert_eq!(search(700).await.unwrap(), 1400);
        close(store, tasks).await;
    });
    shard.unwrap().join().unwrap();
}

/// A block that was found good, has left the page cache and comes back changed.
#[test]
fn what_comes_from_the_disk_again_is_checked_again() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().to_path_buf();
    let shard = coreline_reactor::Executor::default().spawn(move || async move {
        let (store, tasks) = open(&root).await;
        let log = store.open_log(tp(0), log_config()).await.unwrap();
        for number in 0..300 {
            append(&store, &log, number).await;
        }
        log.wait_durable(log.log_end_offset()).await.unwrap();
        while store.stats().dirty_logs > 0 {
            coreline_reactor::sleep(Duration::from_millis(5)).await;
        }
        let (_, from_files) = read_all(&log).await;
        assert!(from_files > 512 << 10, "{from_files} bytes came as file spans");
        let first = DataDir::new(&root).partition(tp(0)).join("00000000000000000000.log");
        let file = File::options().read(true).write(true).open(&first).unwrap();
        let mut byte = [0];
        file.read_exact_at(&mut byte, 100_000).unwrap();
        file.write_all_at(&[byte[0] ^ 1], 100_000).unwrap();
        file.sync_all().unwrap();
        nix::fcntl::posix_fadvise(&file, 0, 0, nix::fcntl::PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
        let mut offset = 0;
        let error = loop {
            match log.read(Offset::new(offset), 20_000, Offset::MAX, true).await {
                Ok(plan) if plan.next_offset.get() > offset => offset = plan.next_offset.get(),
                Ok(plan) => panic!("all was served: {plan:?}"),
                Err(error) => break error.to_string(),
            }
        };
        assert!(error.contains("00000000000000000000.log") && offset > 0 && offset < 100, "{offset}: {error}");
        close(store, tasks).await;
    });
    shard.unwrap().join().unwrap();
}

/// A file span that a reader holds stands for the pages that `sendfile` has left in a socket.
#[test]
fn a_cut_changes_no_block_that_was_returned_as_a_file_span() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().to_path_buf();
    let shard = coreline_reactor::Executor::default().spawn(move || async move {
        // The first log is cut at its high watermark, the second below it.
        for (partition, cut) in [(0, 60), (1, 30)] {
            let (store, tasks) = open(&root).await;
            let log = store.open_log(tp(partition), log_config()).await.unwrap();
            let mut batches = Vec::new();
            for number in 0..50 {
                batches.push(append(&store, &log, number).await);
            }
            close(store, tasks).await;

            let (store, tasks) = open(&root).await;
            let log = store.open_log(tp(partition), log_config()).await.unwrap();
            log.set_high_watermark(Offset::new(60));
            for from in [0, 58, 60] {
                let plan = log.read(Offset::new(from), 1 << 20, log.log_end_offset(), true).await.unwrap();
                assert!(plan.next_offset.get() > 60 && plan.spans.iter().all(|span| matches!(span, ReadSpan::Memory(_))), "from {from}");
            }
            let plan = log.read(Offset::ZERO, 1 << 20, Offset::new(60), true).await.unwrap();
            let [ReadSpan::File { file, len, .. }] = &plan.spans[..] else { panic!("{plan:?}") };
            let held = File::from(file.as_fd().try_clone_to_owned().unwrap());

            assert_eq!(log.truncate(Offset::new(cut)).await.unwrap().get(), cut);
            let mut expected = batches[..cut as usize / 2].concat();
            for number in 100..140 {
                expected.extend(append(&store, &log, number).await);
            }
            assert!(read_all(&log).await.0 == expected);
            close(store, tasks).await;
            let mut blocks = vec![0; (*len as usize).next_multiple_of(4096)];
            let read = held.read_at(&mut blocks, 0).unwrap();
            assert!(read >= *len as usize && blocks[..read] == batches.concat()[..read], "cut at {cut}");

            let (store, tasks) = open(&root).await;
            let log = store.open_log(tp(partition), log_config()).await.unwrap();
            assert!(read_all(&log).await.0 == expected);
            close(store, tasks).await;
        }
    });
    shard.unwrap().join().unwrap();
}
