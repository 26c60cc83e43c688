//! Short runs of many logs on a simulated disk: when they are written once, and what a round leaves to a later one.
#![allow(clippy::unwrap_used)] // what a test takes for granted may panic

use std::time::Duration;

use coreline_storage::config::DurabilityClass::{Durable, Memory, Replicated};
use coreline_storage::config::{Bypass, DurabilityClass};
use coreline_storage::io::Disk;
use coreline_storage::io::sim::{CrashMode, Hang, SimDisk};
use coreline_storage::journal::SyncMode;
use coreline_storage::space::bandwidth::ShortRuns;
use coreline_storage::{Log, Store, StoreConfig};
use futures_lite::future::block_on;

use crate::bulk::{BYTES, acked, append, bulk, settle, with_arena};
use crate::durability::{beside, disk, of_class, open, tp, until};

const LOGS: i32 = 20;
const SHORT: usize = 15_500;

fn config() -> StoreConfig {
    StoreConfig { bypass: Bypass::Auto, journal_bytes_max: 64 << 20, arena_bytes: 8 << 20, tail_budget_bytes: 64 << 20, ..with_arena() }
}

async fn open_logs(store: &Store<SimDisk>, class: DurabilityClass) -> Vec<Log<SimDisk>> {
    let mut logs = Vec::new();
    for partition in 0..LOGS {
        logs.push(store.open_log(tp(partition), of_class(class)).await.unwrap());
    }
    logs
}

/// One batch for each log. Time passes until all are durable.
async fn one_each(disk: &SimDisk, store: &Store<SimDisk>, logs: &[Log<SimDisk>], bytes: usize) {
    for log in logs {
        append(store, log, bytes).await;
    }
    until(|| {
        disk.advance(Duration::from_millis(1));
        logs.iter().all(|log| log.durable_end_offset() == log.log_end_offset())
    })
    .await;
}

#[test]
fn they_are_written_once_as_far_as_the_class_and_the_disk_allow() {
    use ShortRuns::{ByClass, Journaled, Placed};
    let (once, twice) = (1.0..1.25, 2.0..2.4);
    for (class, short_runs, expected) in [
        (Durable, Placed, &once),
        (Durable, ByClass, &twice),
        (Durable, Journaled, &twice),
        (Replicated, Placed, &once),
        (Replicated, ByClass, &once),
        (Memory, ByClass, &once),
        (Replicated, Journaled, &twice),
    ] {
        block_on(async {
            let disk = disk(1);
            disk.set_clock_runs(false);
            let store = open(&disk, StoreConfig { flush_interval: Duration::from_secs(2), ..config() }).await;
            store.impose(short_runs);
            beside(&store, async {
                let logs = open_logs(&store, class).await;
                // That asks for the arena.
                one_each(&disk, &store, &logs[..1], SHORT).await;
                for _ in 0..10 {
                    one_each(&disk, &store, &logs, SHORT).await;
                }
                store.shutdown().await.unwrap();
                let written = store.stats().journal_stats.bytes + store.stats().segment_bytes_written;
                let per_byte = written as f64 / logs.iter().map(Log::size_bytes).sum::<u64>() as f64;
                assert!(expected.contains(&per_byte), "{class:?} {short_runs:?}: {per_byte}");
            })
            .await;
        });
    }
}

#[test]
fn a_quiet_log_keeps_the_journal_and_busy_ones_return_to_it() {
    block_on(async {
        let disk = disk(2);
        let store = open(&disk, config()).await;
        store.impose(ShortRuns::Placed);
        beside(&store, async {
            let logs = open_logs(&store, Durable).await;
            one_each(&disk, &store, &logs[1..], SHORT).await;
            assert_eq!(store.stats().journaled_bytes, 0);
            append(&store, &logs[0], 1_000).await;
            assert_eq!(store.stats().journaled_bytes, logs[0].size_bytes(), "at once, without a round");

            // These are loose when the decision changes, and longer than a run that is placed for its own sake.
            for _ in 0..4 {
                append(&store, &logs[1], SHORT).await;
            }
            let placed = store.stats().placed_bytes;
            store.impose(ShortRuns::Journaled);
            one_each(&disk, &store, &logs, SHORT).await;
            one_each(&disk, &store, &logs, SHORT).await;
            assert_eq!(store.stats().placed_bytes, placed);
        })
        .await;
    });
}

/// A store whose clock stands still, with a short run of the first log in its arena.
async fn with_run_in_arena(disk: &SimDisk, store: &Store<SimDisk>) -> Log<SimDisk> {
    let log = store.open_log(tp(0), of_class(Replicated)).await.unwrap();
    acked(store, &log, 1, SHORT).await;
    log.wait_durable(log.log_end_offset()).await.unwrap();
    settle().await;
    disk.set_clock_runs(false);
    acked(store, &log, 1, SHORT).await;
    log
}

#[test]
fn rounds_of_durable_logs_leave_short_runs_in_the_arena_for_a_second() {
    block_on(async {
        let disk = disk(3);
        let store = open(&disk, config()).await;
        let killed = beside(&store, async {
            let behind = with_run_in_arena(&disk, &store).await;
            let began = disk.now();
            acked(&store, &store.open_log(tp(1), of_class(Durable)).await.unwrap(), 5, BYTES).await;
            assert!(store.stats().placed_bytes > BYTES as u64);
            acked(&store, &behind, 1, SHORT).await;
            assert_eq!(behind.durable_end_offset().get(), 1);
            let killed = disk.kill(0, CrashMode::LoseAll);

            disk.advance(began + Duration::from_secs(1) - disk.now());
            until(|| behind.durable_end_offset().get() == 3).await;
            assert!(store.stats().behind_bytes > 2 * SHORT as u64);
            killed
        })
        .await;
        let log = open(&killed, bulk()).await.open_log(tp(0), of_class(Replicated)).await.unwrap();
        assert_eq!(log.log_end_offset().get(), 3);
    });
}

#[test]
fn a_short_run_that_is_late_for_its_flush_takes_the_journal() {
    block_on(async {
        let disk = disk(4);
        let store = open(&disk, config()).await;
        beside(&store, async {
            let log = with_run_in_arena(&disk, &store).await;
            disk.set_hang(Some(Hang::Changes));
            disk.advance(Duration::from_millis(1_500));
            settle().await;
            disk.set_hang(None);
            disk.set_clock_runs(true);
            until(|| log.durable_end_offset().get() == 2).await;
            assert_eq!(store.stats().placed_bytes, 0);
        })
        .await;
    });
}

#[test]
fn a_new_journal_file_gets_its_zeros_only_when_the_disk_has_time_for_them() {
    block_on(async {
        let disk = disk(5);
        let store = open(&disk, StoreConfig { journal_file_bytes: 16 << 20, journal_sync_mode: SyncMode::Dsync, ..config() }).await;
        store.impose(ShortRuns::Placed);
        let crashed = beside(&store, async {
            let log = store.open_log(tp(0), of_class(Durable)).await.unwrap();
            acked(&store, &log, 100, 1_000).await;
            assert!(store.stats().journal_stats.bytes > 256 << 10, "that is what the file had at first");
            assert_eq!(store.stats().journal_stats.zero_bytes, 0);
            let crashed = disk.crash(0, CrashMode::LoseAll);
            store.impose(ShortRuns::ByClass);
            until(|| store.stats().journal_stats.zero_bytes > 7 << 20).await;
            crashed
        })
        .await;
        let store = open(&crashed, StoreConfig { journal_file_bytes: 16 << 20, ..config() }).await;
        assert_eq!(store.open_log(tp(0), of_class(Durable)).await.unwrap().log_end_offset().get(), 100);
    });
}

/// Random work seldom ends with a run in the arena that a round has passed, or before a checkpoint has flushed a new journal file.
#[cfg(any(feature = "planted-bugs", debug_assertions))]
#[test]
fn those_find_their_planted_bugs() {
    use coreline_storage::planted::{Bug, plant};
    let trials: [(Bug, fn()); 2] = [
        (Bug::WaitingRunsLeaveArena, rounds_of_durable_logs_leave_short_runs_in_the_arena_for_a_second),
        (Bug::JournalSizeNotFlushed, a_new_journal_file_gets_its_zeros_only_when_the_disk_has_time_for_them),
    ];
    for (bug, trial) in trials {
        plant(Some(bug));
        let outcome = std::panic::catch_unwind(trial);
        plant(None);
        assert!(outcome.is_err(), "{bug:?} is not found");
    }
}
