//! A follower's log on the simulated disk: what cuts cost, what waiters and producers see, full and failing disks, and `verify`.
#![allow(clippy::unwrap_used)] // what a test takes for granted may panic

use std::cell::RefCell;
use std::future::Future;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::data_dir::{DataDir, JournalId, Meta};
use coreline_storage::io::sim::{CrashMode, Fault, SimDisk};
use coreline_storage::io::{Disk, IoOp};
use coreline_storage::journal::SyncMode;
use coreline_storage::verify::{self, Item, Severity};
use coreline_storage::{AppendContext, AppendError, AppendOrigin, Appended, Log, LogConfig, StorageError, Store, StoreConfig, recover};
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::record::{BatchBuilder, Origin, RawBatch, ValidBatch};
use coreline_wire::{TopicId, TopicPartition};
use futures_lite::future::{block_on, or, pending, poll_once, yield_now, zip};
use futures_util::future::join_all;

const ROOT: &str = "/data";
const REPLICA: AppendContext = AppendContext { now_ms: 5_000, leader_epoch: LeaderEpoch::new(99), origin: AppendOrigin::Replica };

fn tp(partition: i32) -> TopicPartition {
    TopicPartition { topic: TopicId([1; 16]), partition }
}

fn at(offset: i64) -> Offset {
    Offset::new(offset)
}

fn disk() -> SimDisk {
    let disk = SimDisk::new(1);
    disk.mkdir(ROOT);
    disk
}

/// Runs `body` with the log of partition 0 after a start, beside the store's tasks.
fn live<T>(disk: &SimDisk, body: impl AsyncFnOnce(&Store<SimDisk>, Log<SimDisk>) -> T) -> T {
    block_on(async {
        let dir = DataDir::new(ROOT);
        dir.open_or_format(disk, &Meta { cluster_id: String::new(), node_id: 1, directory_id: [7; 16] }).await.unwrap();
        recover(disk, &dir, &|_| true, 0).await.unwrap();
        let config = StoreConfig {
            journal_file_bytes: 1 << 20,
            journal_bytes_max: 3 << 20,
            journal_sync_mode: SyncMode::Dsync,
            flush_interval: Duration::from_millis(50),
            free_bytes_min: Some(300 << 10),
            ..StoreConfig::default()
        };
        let store = Store::open(disk.clone(), &dir, JournalId(1), config).await.unwrap();
        let log = store.open_log(tp(0), LogConfig { segment_bytes: 256 << 10, ..LogConfig::default() }).await.unwrap();
        let tasks = async {
            // Their errors reach the body through the poisoned store.
            drop(zip(store.run_journal(), store.run_flusher()).await);
            pending().await
        };
        or(body(&store, log), tasks).await
    })
}

/// The leader's batch of two records.
fn batch(builder: BatchBuilder, offset: i64, epoch: i32, len: usize) -> ValidBatch {
    let mut builder = builder.base_offset(offset).leader_epoch(epoch);
    builder.push(4_000 + offset, None, Some(&vec![offset as u8; len]), &[]);
    builder.push(4_000 + offset, None, None, &[]);
    RawBatch::new(builder.build().unwrap()).validate(Origin::Log).unwrap()
}

fn append(log: &Log<SimDisk>, offset: i64, epoch: i32, len: usize) -> Appended {
    log.append(&batch(BatchBuilder::new(), offset, epoch, len), REPLICA).unwrap()
}

/// Appends batches at 0, 10, 20 and so on, and waits until a checkpoint covers them.
async fn fill(store: &Store<SimDisk>, log: &Log<SimDisk>, batches: i64, len: usize) {
    for number in 0..batches {
        append(log, 10 * number, 1, len);
    }
    at_rest(store).await;
}

async fn at_rest(store: &Store<SimDisk>) {
    while store.stats().dirty_logs > 0 {
        yield_now().await;
    }
}

async fn or_halted(disk: &SimDisk, body: impl Future<Output = ()>) -> bool {
    let done = async {
        body.await;
        true
    };
    let halted = async {
        disk.halted().await;
        false
    };
    or(done, halted).await
}

#[test]
fn a_cut_that_removes_nothing_is_answered_at_once() {
    let disk = disk();
    live(&disk, async |store, log| {
        fill(store, &log, 3, 100).await;
        let events = disk.stats().events;
        for offset in [22, 1000] {
            assert_eq!(poll_once(log.truncate(at(offset))).await.unwrap().unwrap(), at(22));
        }
        assert!(matches!(log.truncate(at(-1)).await, Err(StorageError::NegativeOffset(_))));
        assert!(matches!(log.reset(at(-1)).await, Err(StorageError::NegativeOffset(_))));
        assert_eq!(disk.stats().events, events);
    });
}

#[test]
fn many_cuts_share_their_flushes() {
    let disk = disk();
    live(&disk, async |store, _| {
        let mut logs = Vec::new();
        for partition in 1..=300 {
            logs.push(store.open_log(tp(partition), LogConfig::default()).await.unwrap());
        }
        logs.iter().for_each(|log| (0..2).for_each(|number| assert!(!append(log, 10 * number, 1, 100).duplicate)));
        at_rest(store).await;
        let syncs = disk.stats().syncs;
        let ends = join_all(logs.iter().map(|log| log.truncate(at(11)))).await;
        assert!(ends.into_iter().all(|end| end.unwrap() == at(2)));
        assert!(disk.stats().syncs - syncs <= 12, "{} flushes", disk.stats().syncs - syncs);
    });
}

#[test]
fn nothing_above_a_cut_is_acknowledged() {
    live(&disk(), async |_, log| {
        let reported = Rc::new(RefCell::new(Vec::new()));
        let list = reported.clone();
        log.on_ack_end(move |end| list.borrow_mut().push(end.get()));
        append(&log, 0, 1, 100);
        append(&log, 2, 1, 100);
        let mut late = std::pin::pin!(log.wait_durable(at(4)));
        assert!(poll_once(&mut late).await.is_none());
        let ((kept, removed), end) = zip(zip(log.wait_durable(at(2)), log.wait_durable(at(4))), log.truncate(at(3))).await;
        assert!(kept.is_ok() && matches!(removed, Err(StorageError::Truncated { .. })), "{kept:?} {removed:?}");
        assert_eq!((end.unwrap(), &*reported.borrow()), (at(2), &vec![2]));
        append(&log, 2, 2, 100);
        log.wait_durable(at(4)).await.unwrap();
        assert!(matches!(late.await, Err(StorageError::Truncated { .. })), "other records have these offsets now");
    });
}

#[test]
fn a_cut_is_finished_although_its_caller_gives_up() {
    live(&disk(), async |store, log| {
        fill(store, &log, 3, 100).await;
        assert!(poll_once(log.truncate(at(10))).await.is_none());
        assert!(matches!(log.append(&batch(BatchBuilder::new(), 30, 1, 10), REPLICA), Err(AppendError::NotLoaded)));
        log.load().await.unwrap();
        assert_eq!(log.log_end_offset(), at(2));
    });
}

#[test]
fn an_epoch_without_records_is_cut_for_good() {
    let disk = disk();
    live(&disk, async |store, log| {
        append(&log, 0, 7, 100);
        at_rest(store).await;
        store.delete_records(&log, at(2)).await.unwrap();
        assert_eq!(log.latest_epoch().get(), 7);
        assert_eq!((log.truncate(at(2)).await.unwrap(), log.latest_epoch()), (at(2), LeaderEpoch::NONE));
        append(&log, 2, 5, 100);
        log.wait_durable(at(4)).await.unwrap();
    });
    live(&disk.crash(1, CrashMode::LoseAll), async |_, log| assert_eq!((log.log_end_offset(), log.latest_epoch().get()), (at(4), 5)));
}

#[test]
fn the_log_start_may_lie_inside_a_batch_or_a_gap() {
    let disk = disk();
    live(&disk, async |store, log| {
        fill(store, &log, 3, 100).await;
        for (asked, start) in [(5, 5), (11, 11), (3, 11)] {
            assert_eq!(store.delete_records(&log, at(asked)).await.unwrap(), at(start));
            assert_eq!(log.read(at(start), 1, Offset::MAX, true).await.unwrap().next_offset.get().min(12), 12);
        }
    });
    live(&disk.crash(1, CrashMode::LoseAll), async |_, log| {
        assert_eq!(log.log_start_offset(), at(11));
        assert_eq!((log.truncate(at(11)).await.unwrap(), log.log_start_offset()), (at(10), at(10)), "the whole batch comes again");
        append(&log, 10, 1, 100);
    });
}

/// Segments below the log start are removed without the checkpoint lock, and a reset brings one of their names back.
#[test]
fn a_reset_to_a_lower_offset_keeps_its_new_segment() {
    let disk = disk();
    live(&disk, async |store, log| {
        // The files of the other log go first, which takes a while.
        let other = store.open_log(tp(1), LogConfig { segment_bytes: 1024, ..LogConfig::default() }).await.unwrap();
        fill(store, &other, 400, 800).await;
        fill(store, &log, 2, 200_000).await;
        let reset = async {
            while log.log_start_offset() < at(12) {
                yield_now().await;
            }
            log.reset(at(0)).await.unwrap();
            append(&log, 0, 1, 100);
            at_rest(store).await;
        };
        zip(store.delete_records_of_many(&[(&other, at(3992)), (&log, at(12))]), reset).await.0.unwrap();
    });
    live(&disk.crash(1, CrashMode::KeepAll), async |_, log| {
        assert_eq!(log.read(at(0), 1000, Offset::MAX, true).await.unwrap().next_offset, at(2));
    });
}

#[test]
fn a_producer_whose_remembered_batches_are_all_cut_is_found_in_the_log() {
    let disk = disk();
    let state =
        async |log: &Log<SimDisk>| log.producers().await.unwrap().iter().map(|p| (p.epoch.get(), p.last_sequence)).collect::<Vec<_>>();
    live(&disk, async |_, log| {
        // Any sequence is accepted from the leader.
        log.append(&batch(BatchBuilder::new().producer(8, 3, 40), 0, 1, 100), REPLICA).unwrap();
        (1..20).for_each(|number| assert!(!append(&log, 10 * number, 1, 30_000).duplicate));
        log.append(&batch(BatchBuilder::new().producer(8, 4, 0), 200, 1, 100), REPLICA).unwrap();
        log.append(&batch(BatchBuilder::new().producer(9, 0, 0), 202, 1, 100), REPLICA).unwrap();
        log.truncate(at(200)).await.unwrap();
        assert_eq!(state(&log).await, [(3, 41)]);
    });
    live(&disk.crash(1, CrashMode::LoseAll), async |_, log| assert_eq!(state(&log).await, [(3, 41)]));
}

#[test]
fn replica_appends_leave_the_reserve_of_a_full_disk_alone() {
    let disk = disk();
    live(&disk, async |store, log| {
        fill(store, &log, 1, 100).await;
        let used: u64 = disk.files().iter().map(|path| disk.peek(path).unwrap().len() as u64).sum();
        disk.set_capacity(Some(used + (3 << 20)));
        disk.advance(Duration::from_secs(2));
        let refused = loop {
            match log.append(&batch(BatchBuilder::new(), log.log_end_offset().get(), 1, 10_000), REPLICA) {
                Ok(_) | Err(AppendError::Backpressure) => disk.sleep(Duration::from_millis(20)).await,
                Err(error) => break error,
            }
        };
        assert!(matches!(refused, AppendError::DiskFull { .. }), "{refused}");
        at_rest(store).await;
        assert!(disk.space().await.unwrap().free > 200 << 10);
        assert_eq!(log.truncate(at(2)).await.unwrap(), at(2), "a cut may use the reserve");
    });
}

/// Each write, flush, removal, rename and truncation of a cut fails in turn.
#[test]
fn a_cut_that_fails_leaves_a_whole_log() {
    let filled = disk();
    live(&filled, async |store, log| fill(store, &log, 20, 30_000).await);
    let failures = [IoOp::Write, IoOp::Sync, IoOp::Remove, IoOp::Rename, IoOp::Truncate].map(|op| (op, libc::EIO));
    for (op, errno) in failures.into_iter().chain([(IoOp::Write, libc::ENOSPC)]) {
        for skip in 0.. {
            let disk = filled.fork(skip);
            let failed = live(&disk, async |_, log| {
                disk.inject(Fault { op, path_part: ["topics", "checkpoint"][skip as usize % 2].into(), skip: skip / 2, times: 1, errno });
                let Err(error) = log.truncate(at(130)).await else { return false };
                let appended = log.append(&batch(BatchBuilder::new(), 500, 1, 10), REPLICA);
                match errno {
                    libc::EIO => {
                        assert!(matches!(appended, Err(AppendError::Storage(StorageError::Poisoned { .. }))), "{op} {skip}: {error}")
                    }
                    _ => assert!(error.is_disk_full() && appended.is_ok() && log.truncate(at(130)).await.is_ok(), "{op} {skip}: {error}"),
                }
                true
            });
            let end = live(&disk.crash(skip, CrashMode::Mixed), async |_, log| {
                let mut offset = at(0);
                while offset < log.log_end_offset() {
                    offset = log.read(offset, 1 << 20, Offset::MAX, true).await.unwrap().next_offset;
                }
                offset.get()
            });
            assert!(end == 122 || (end == 192 && failed && errno == libc::EIO), "{op} {skip}: the log ends at {end}");
            if !failed && skip > 8 {
                break;
            }
        }
    }
}

#[test]
fn only_tables_with_a_cut_have_the_new_version() {
    let disk = disk();
    let newest = |disk: &SimDisk| {
        let tables = disk.files().into_iter().filter(|path| path.starts_with("/data/checkpoint"));
        tables.map(|path| disk.peek(path).unwrap()[12]).max().unwrap()
    };
    live(&disk, async |store, log| {
        fill(store, &log, 3, 100).await;
        assert_eq!(newest(&disk), 3);
        log.truncate(at(10)).await.unwrap();
        assert_eq!(newest(&disk), 4);
    });
    let disk = disk.crash(1, CrashMode::LoseAll);
    live(&disk, async |_, log| assert_eq!((log.log_end_offset(), newest(&disk)), (at(2), 3)));
}

/// The damage that `verify` reports of a disk, and the end of the last batch that it finds.
fn verified(disk: &SimDisk) -> (Vec<String>, Option<i64>) {
    struct Seen(Vec<String>, Option<i64>);
    impl verify::Visitor for Seen {
        fn item(&mut self, item: Item<'_>) {
            match item {
                Item::Finding(finding) if finding.severity == Severity::Damage => self.0.push(format!("{finding:?}")),
                Item::Batch { header, .. } => self.1 = Some(header.next_offset()),
                _ => {}
            }
        }
        fn wants_journal_batches(&self) -> bool {
            true
        }
    }
    let root = tempfile::tempdir().unwrap();
    for path in disk.files() {
        let copy = root.path().join(path.strip_prefix(Path::new(ROOT)).unwrap());
        std::fs::create_dir_all(copy.parent().unwrap()).unwrap();
        std::fs::write(copy, disk.peek(&path).unwrap()).unwrap();
    }
    let mut seen = Seen(Vec::new(), None);
    block_on(verify::walk(&DataDir::new(root.path()), &mut seen)).unwrap();
    (seen.0, seen.1)
}

/// The power fails at every third event of a cut and of the append after it.
#[test]
fn verify_finds_the_log_that_a_start_finds() {
    for reset in [None, Some(0), Some(1000)] {
        for events in (0..).step_by(3) {
            let disk = disk();
            let done = live(&disk, async |store, log| {
                fill(store, &log, 10, 30_000).await;
                append(&log, 3 << 30, 2, 300_000);
                log.wait_durable(log.log_end_offset()).await.unwrap();
                disk.halt_after(disk.stats().events + events);
                or_halted(&disk, async {
                    match reset {
                        Some(start) => log.reset(at(start)).await.unwrap(),
                        None => assert_eq!(log.truncate(at(45)).await.unwrap(), at(42)),
                    }
                    append(&log, 1005, 1, 100);
                    log.wait_durable(at(1007)).await.unwrap();
                })
                .await
            });
            let left = disk.crash(events, CrashMode::Mixed);
            let (damage, end) = verified(&left);
            let started = live(&left, async |_, log| (log.size_bytes() > 0).then(|| log.log_end_offset().get()));
            assert_eq!((damage, end), (Vec::new(), started), "reset {reset:?}, crash after {events} events");
            if done {
                assert_eq!(end, Some(1007));
                break;
            }
        }
    }
}
