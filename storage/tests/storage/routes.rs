//! What placing and writing behind cost, counted on a simulated disk: requests to the device, memory and checkpoints. Also the files whose
//! size was set ahead, after a stop and as older copies.
#![allow(clippy::unwrap_used)] // what a test takes for granted may panic

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use coreline_storage::StoreConfig;
use coreline_storage::config::Bypass;
use coreline_storage::config::DurabilityClass::{Durable, Replicated};
use coreline_storage::data_dir::DataDir;
use coreline_storage::io::sim::{CrashMode, Hang, SimDisk};
use coreline_storage::io::{Disk, DiskBuffer, DiskFile, IoOp, OpenMode};
use coreline_storage::journal::SyncMode;
use coreline_storage::{Log, LogConfig, Store};
use coreline_wire::ids::Offset;
use futures_lite::future::{block_on, or, poll_fn, zip};

use crate::bulk::{BYTES, acked, append, bulk, readable, settle, with_arena};
use crate::durability::{ROOT, batch, beside, context, disk, of_class, open, tp, until};

fn first_segment() -> PathBuf {
    DataDir::new(ROOT).partition(tp(0)).join("00000000000000000000.log")
}

#[test]
fn a_round_takes_one_write_for_each_run_and_one_for_the_frame() {
    block_on(async {
        let disk = disk(1);
        let store = open(&disk, StoreConfig { journal_sync_mode: SyncMode::Dsync, ..bulk() }).await;
        beside(&store, async {
            let mut logs = Vec::new();
            for partition in 0..3 {
                let log = store.open_log(tp(partition), of_class(Durable)).await.unwrap();
                // The size is set ahead in doubling steps, the last one at the 16th batch.
                acked(&store, &log, 17, BYTES).await;
                logs.push(log);
            }
            settle().await;
            let before = disk.stats();
            for _ in 0..5 {
                for log in &logs {
                    append(&store, log, BYTES).await;
                }
                until(|| logs.iter().all(|log| log.ack_end_offset() == log.log_end_offset())).await;
            }
            let after = disk.stats();
            assert_eq!((after.writes - before.writes, after.syncs - before.syncs), (5 * (3 + 1), 0));
        })
        .await;
    });
}

#[test]
fn a_stream_of_placed_batches_leaves_the_memory_without_a_checkpoint() {
    block_on(async {
        let disk = disk(2);
        let store = open(&disk, bulk()).await;
        let budget = store.stats().tail_bytes_max;
        let batches = 2 * budget / BYTES;
        beside(&store, async {
            let log = store.open_log(tp(0), of_class(Durable)).await.unwrap();
            for _ in 0..batches {
                acked(&store, &log, 1, BYTES).await;
                assert!(store.stats().tail_bytes < budget / 2, "{:?}", store.stats());
            }
            assert_eq!((store.stats().checkpoints, store.stats().backpressure), (0, 0));
            let oldest = log.read(Offset::ZERO, 1, Offset::MAX, true).await.unwrap();
            assert!(!oldest.spans.is_empty());
        })
        .await;
        assert_eq!(readable(&disk.crash(0, CrashMode::LoseAll)).await, vec![true; batches]);
    });
}

#[test]
fn so_does_a_stream_across_many_segments_with_the_checkpoints_that_finish_them() {
    block_on(async {
        let disk = disk(3);
        let store = open(&disk, bulk()).await;
        let batches = 3 * store.stats().tail_bytes_max / BYTES;
        beside(&store, async {
            let log = store.open_log(tp(0), LogConfig { segment_bytes: 1 << 20, ..of_class(Durable) }).await.unwrap();
            acked(&store, &log, batches, BYTES).await;
            assert_eq!(store.stats().backpressure, 0);
        })
        .await;
        assert_eq!(readable(&disk.crash(0, CrashMode::LoseAll)).await, vec![true; batches]);
    });
}

#[test]
fn a_slow_checkpoint_keeps_the_entries_of_batches_that_have_left_the_memory_meanwhile() {
    // With some seeds the flush ends before it can be held.
    (0..4).for_each(stream_during_a_checkpoint);
}

fn stream_during_a_checkpoint(seed: u64) {
    block_on(async {
        let disk = disk(seed);
        let store = open(&disk, bulk()).await;
        let batches = 2 * store.stats().tail_bytes_max / BYTES;
        // The checkpoint stands still in its flush of the file system.
        let is_held = Rc::new(Cell::new(false));
        let holder = Rc::clone(&is_held);
        disk.watch(move |op, path, _, _| holder.set(holder.get() || op == IoOp::Sync && path == Path::new("/")));
        let mut flusher = pin!(store.run_flusher());
        let flusher = poll_fn(|context| if is_held.get() { Poll::Pending } else { flusher.as_mut().poll(context) });
        let tasks = async { panic!("the store has ended: {:?}", zip(store.run_journal(), flusher).await) };
        let writing = async {
            let log = store.open_log(tp(0), of_class(Durable)).await.unwrap();
            acked(&store, &log, 1, BYTES).await;
            until(|| {
                disk.advance(Duration::from_secs(1));
                is_held.get()
            })
            .await;
            acked(&store, &log, batches, BYTES).await;
            is_held.set(false);
            until(|| store.stats().checkpoints == 1).await;
        };
        or(writing, tasks).await;
        assert_eq!(readable(&disk.crash(0, CrashMode::LoseAll)).await, vec![true; 1 + batches], "seed {seed}");
    });
}

/// Random work seldom streams that much during one checkpoint.
#[cfg(any(feature = "planted-bugs", debug_assertions))]
#[test]
fn the_slow_checkpoint_finds_its_planted_bug() {
    use coreline_storage::planted::{Bug, plant};
    plant(Some(Bug::SettledEntriesReleased));
    assert!(std::panic::catch_unwind(a_slow_checkpoint_keeps_the_entries_of_batches_that_have_left_the_memory_meanwhile).is_err());
    plant(None);
}

#[test]
fn a_placed_run_makes_the_flushers_writes_before_it_durable_too() {
    block_on(async {
        let disk = disk(8);
        let store = open(&disk, StoreConfig { flush_chunk_bytes: 32 << 10, ..bulk() }).await;
        let end = beside(&store, async {
            let log = store.open_log(tp(0), of_class(Durable)).await.unwrap();
            // The size is then set ahead far enough, so that no flush for it comes between.
            acked(&store, &log, 7, BYTES).await;
            let placed = store.stats().segment_bytes_written;
            while store.stats().segment_bytes_written == placed {
                acked(&store, &log, 1, 10_000).await;
                settle().await;
            }
            acked(&store, &log, 1, BYTES).await;
            assert_eq!(store.stats().checkpoints, 0);
            log.log_end_offset()
        })
        .await;
        let store = open(&disk.crash(0, CrashMode::LoseAll), bulk()).await;
        let log = store.open_log(tp(0), of_class(Durable)).await.unwrap();
        for offset in 0..end.get() {
            assert!(log.read(Offset::new(offset), 1, Offset::MAX, true).await.unwrap().bytes > 10_000);
        }
    });
}

/// Random work seldom has the flusher write just before a run, with neither a checkpoint nor a new size between them.
#[cfg(any(feature = "planted-bugs", debug_assertions))]
#[test]
fn that_finds_its_planted_bug() {
    use coreline_storage::planted::{Bug, plant};
    plant(Some(Bug::PlacedAfterUnflushed));
    assert!(std::panic::catch_unwind(a_placed_run_makes_the_flushers_writes_before_it_durable_too).is_err());
    plant(None);
}

#[test]
fn a_stop_cuts_the_file_back_to_its_records_also_after_a_crash() {
    block_on(async {
        let running = disk(4);
        let store = open(&running, bulk()).await;
        let (killed, size) = beside(&store, async {
            let log = store.open_log(tp(0), of_class(Durable)).await.unwrap();
            acked(&store, &log, 5, BYTES).await;
            // A checkpoint, after which no start sees the log's anchor.
            store.delete_records(&log, Offset::ZERO).await.unwrap();
            let killed = running.kill(0, CrashMode::Mixed);
            let size = log.size_bytes().next_multiple_of(4096) as usize;
            assert!(running.peek(first_segment()).unwrap().len() > size);
            store.shutdown().await.unwrap();
            (killed, size)
        })
        .await;
        let store = open(&killed, bulk()).await;
        beside(&store, async {
            store.open_log(tp(0), of_class(Durable)).await.unwrap();
            store.shutdown().await.unwrap();
        })
        .await;
        for disk in [running, killed] {
            assert_eq!(disk.peek(first_segment()).unwrap().len(), size);
            assert_eq!(readable(&disk).await, [true; 5]);
        }
    });
}

#[test]
fn an_older_copy_of_a_segment_is_refused_although_it_is_long_enough() {
    block_on(async {
        let disk = disk(5);
        let store = open(&disk, bulk()).await;
        let older = beside(&store, async {
            let log = store.open_log(tp(0), of_class(Durable)).await.unwrap();
            acked(&store, &log, 4, BYTES).await;
            let older = disk.peek(first_segment()).unwrap();
            acked(&store, &log, 1, BYTES).await;
            assert!(older.len() as u64 > log.size_bytes());
            older
        })
        .await;
        let disk = disk.crash(0, CrashMode::LoseAll);
        let mut buffer = disk.buffer(older.len());
        buffer.bytes_mut().copy_from_slice(&older);
        disk.open(&first_segment(), OpenMode::ReadWrite).await.unwrap().write_at(Rc::new(buffer), 0).await.unwrap();
        for _ in 0..2 {
            let error = open(&disk, bulk()).await.open_log(tp(0), of_class(Durable)).await.unwrap_err().to_string();
            assert!(error.contains("00000000000000000000.log"), "{error}");
        }
    });
}

async fn checkpoint(disk: &SimDisk, store: &Store<SimDisk>) {
    until(|| {
        disk.advance(Duration::from_secs(1));
        store.stats().dirty_logs == 0
    })
    .await;
}

/// A folder is copied while its node runs, or the copy is broken off. The start with it must not use up the journal.
#[test]
fn a_copy_that_is_completed_after_a_start_has_all_records() {
    for (config, class) in [(StoreConfig { bypass: Bypass::Never, ..bulk() }, Durable), (bulk(), Durable), (with_arena(), Replicated)] {
        for (last_bytes, is_checkpointed, is_broken_off) in (0..8).map(|case| ([300, BYTES][case & 1], case & 2 > 0, case & 4 > 0)) {
            let case = format!("{:?}, {class:?}, {last_bytes} bytes, checkpoint: {is_checkpointed}, cut: {is_broken_off}", config.bypass);
            block_on(async {
                let disk = disk(5);
                let store = open(&disk, config.clone()).await;
                let (mut copy, disk) = beside(&store, async {
                    let log = store.open_log(tp(0), of_class(class)).await.unwrap();
                    acked(&store, &log, 4, BYTES).await;
                    checkpoint(&disk, &store).await;
                    let copy = disk.peek(first_segment()).unwrap();
                    acked(&store, &log, 1, BYTES).await;
                    if is_checkpointed {
                        checkpoint(&disk, &store).await;
                    }
                    acked(&store, &log, 1, last_bytes).await;
                    (copy, disk.kill(0, CrashMode::KeepAll))
                })
                .await;
                let whole = disk.peek(first_segment()).unwrap();
                copy.truncate(if is_broken_off { 64 << 10 } else { usize::MAX });
                disk.write_file(&first_segment(), &copy).await.unwrap();
                let store = open(&disk, config.clone()).await;
                let is_served = store.open_log(tp(0), of_class(class)).await.is_ok();
                assert!(!(is_served && (is_broken_off || is_checkpointed)), "{case}");
                drop(store);
                // Otherwise the journal had all that the copy lacked.
                if !is_served {
                    disk.write_file(&first_segment(), &whole).await.unwrap();
                }
                let store = open(&disk, config.clone()).await;
                let log = store.open_log(tp(0), of_class(class)).await.unwrap();
                assert_eq!(log.log_end_offset().get(), 6, "{case}");
                for offset in 0..6 {
                    assert!(log.read(Offset::new(offset), 1, Offset::MAX, true).await.is_ok(), "{case}: offset {offset}");
                }
            });
        }
    }
}

/// Appends until the store has its arena.
async fn make_busy(log: &Log<SimDisk>) {
    for _ in 0..3 {
        log.append(&batch(log.log_end_offset().get() as u64, BYTES), context(5_000)).unwrap();
        settle().await;
    }
}

#[test]
fn a_log_that_trickles_stays_on_the_journal_beside_a_busy_one() {
    block_on(async {
        let disk = disk(6);
        let store = open(&disk, StoreConfig { bypass: Bypass::Auto, ..with_arena() }).await;
        beside(&store, async {
            let busy = store.open_log(tp(0), of_class(Replicated)).await.unwrap();
            let trickle = store.open_log(tp(1), of_class(Replicated)).await.unwrap();
            make_busy(&busy).await;
            let is_behind = |log: &Log<_>, bytes, now_ms| {
                let ticket = log.append(&batch(0, bytes), context(now_ms)).unwrap().ticket;
                assert_eq!(log.ack_end_offset(), log.log_end_offset());
                ticket > store.stats().journal.newest
            };
            assert!(is_behind(&busy, 100, 5_000));
            assert!((0..10).all(|step| !is_behind(&trickle, 500, 5_000 + 50 * step)));
            assert!(is_behind(&trickle, 16_000, 5_500), "that makes a run within a second");
        })
        .await;
    });
}

#[test]
fn producers_slow_down_before_the_arena_is_full_and_need_no_disk_for_that() {
    block_on(async {
        let disk = disk(7);
        let store = open(&disk, StoreConfig { journal_bytes_max: 16 << 20, ..with_arena() }).await;
        beside(&store, async {
            let log = store.open_log(tp(0), of_class(Replicated)).await.unwrap();
            make_busy(&log).await;
            log.wait_durable(log.log_end_offset()).await.unwrap();
            disk.set_hang(Some(Hang::Changes));
            let mut are_put_off = Vec::new();
            for _ in 0..9 {
                append(&store, &log, BYTES).await;
                are_put_off.push(log.ack_end_offset() < log.log_end_offset());
                until(|| log.ack_end_offset() == log.log_end_offset()).await;
            }
            assert_eq!(log.durable_end_offset().get(), 3);
            assert_eq!(are_put_off, [false, false, false, false, false, true, true, true, true]);
        })
        .await;
        assert_eq!(readable(&disk.kill(0, CrashMode::LoseAll)).await, [true; 12]);
    });
}

#[test]
fn an_acknowledgement_that_was_put_off_before_a_cut_does_not_count_for_the_batches_after_it() {
    block_on(async {
        let disk = disk(9);
        let store = open(&disk, StoreConfig { journal_bytes_max: 16 << 20, ..with_arena() }).await;
        let (acknowledged, killed) = beside(&store, async {
            let log = store.open_log(tp(0), of_class(Replicated)).await.unwrap();
            make_busy(&log).await;
            log.wait_durable(log.log_end_offset()).await.unwrap();
            disk.set_clock_runs(false);
            for _ in 0..9 {
                append(&store, &log, BYTES).await;
            }
            assert_eq!((log.ack_end_offset().get(), log.log_end_offset().get()), (8, 12));

            log.truncate(Offset::new(3)).await.unwrap();
            disk.advance(Duration::from_millis(60));
            settle().await;
            for _ in 0..9 {
                append(&store, &log, BYTES).await;
            }
            (log.ack_end_offset().get(), disk.kill(0, CrashMode::LoseAll))
        })
        .await;
        // The shared frames take only two of the new batches.
        assert_eq!((acknowledged, readable(&killed).await), (5, vec![true; 5]));
    });
}
