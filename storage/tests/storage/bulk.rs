//! Batches that bypass the journal: what they cost the device, and what damage, a full journal and a full disk do to them. The crash
//! explorer has the crashes.
#![allow(clippy::unwrap_used)] // what a test takes for granted may panic

use std::time::Duration;

use coreline_storage::config::Bypass;
use coreline_storage::config::DurabilityClass::{Durable, Memory, Replicated};
use coreline_storage::data_dir::{DataDir, Meta};
use coreline_storage::io::sim::{CrashMode, SimDisk};
use coreline_storage::io::{Disk, DiskFile, OpenMode};
use coreline_storage::journal::SyncMode;
use coreline_storage::verify::{self, Item, Visitor};
use coreline_storage::{AppendContext, AppendError, AppendOrigin, Log, ReadSpan, Store, StoreConfig};
use coreline_wire::ids::Offset;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::{BatchBuilder, Origin, RawBatch};
use futures_lite::future::{block_on, yield_now};

use crate::durability::{ROOT, batch, beside, config, context, disk, of_class, open, tp, until};

pub(crate) const BYTES: usize = 100_000;

pub(crate) fn bulk() -> StoreConfig {
    StoreConfig { bypass: Bypass::From(BYTES), ..config(SyncMode::Flush) }
}

pub(crate) fn with_arena() -> StoreConfig {
    StoreConfig { shared_memory_bytes: 512 << 10, arena_bytes: 1 << 20, ..bulk() }
}

pub(crate) async fn append(store: &Store<SimDisk>, log: &Log<SimDisk>, bytes: usize) {
    let batch = batch(log.log_end_offset().get() as u64, bytes);
    while let Err(error) = log.append(&batch, context(5_000)) {
        assert!(matches!(error, AppendError::Backpressure), "{error}");
        store.wait_space(batch.size_bytes()).await.unwrap();
    }
}

pub(crate) async fn acked(store: &Store<SimDisk>, log: &Log<SimDisk>, batches: usize, bytes: usize) {
    for _ in 0..batches {
        append(store, log, bytes).await;
        until(|| log.ack_end_offset() == log.log_end_offset()).await;
    }
}

pub(crate) async fn settle() {
    for _ in 0..3000 {
        yield_now().await;
    }
}

/// For each batch of the first partition after a start, whether it can be read. If so, it is the one that was appended.
pub(crate) async fn readable(disk: &SimDisk) -> Vec<bool> {
    let store = open(disk, bulk()).await;
    let log = store.open_log(tp(0), of_class(Durable)).await.unwrap();
    let mut found = Vec::new();
    for offset in 0..log.log_end_offset().get() {
        let read = log.read(Offset::new(offset), 1, Offset::MAX, true).await;
        if let Ok(plan) = &read {
            let spans: Vec<&[u8]> =
                plan.spans.iter().map(|span| if let ReadSpan::Memory(bytes) = span { &bytes[..] } else { &[] }).collect();
            assert!(spans.concat()[HEADER_BYTES..] == batch(offset as u64, BYTES).bytes()[HEADER_BYTES..], "offset {offset}");
        }
        found.push(read.is_ok());
    }
    found
}

#[test]
fn bulk_data_is_written_once() {
    for (class, bypass, bytes, is_burst, expected) in [
        (Durable, Bypass::Auto, 1_000_000, true, 1.0..1.15),
        (Replicated, Bypass::Auto, 64_000, true, 1.0..1.15),
        (Memory, Bypass::Auto, 64_000, true, 1.0..1.15),
        (Replicated, Bypass::Never, 64_000, true, 2.0..2.2),
        (Durable, Bypass::Auto, 64_000, true, 1.0..1.2),
        // Each batch is a run of its own, and a run costs about two more blocks.
        (Durable, Bypass::Auto, 64_000, false, 1.1..1.2),
        (Durable, Bypass::Auto, 40_000, true, 1.0..1.2),
        (Durable, Bypass::Auto, 40_000, false, 2.0..2.3),
        (Durable, Bypass::Never, 1_000_000, true, 2.0..2.2),
    ] {
        block_on(async {
            let disk = disk(1);
            let store =
                open(&disk, StoreConfig { bypass, journal_bytes_max: 16 << 20, flush_interval: Duration::from_millis(4), ..with_arena() })
                    .await;
            let written = || store.stats().journal_stats.bytes + store.stats().segment_bytes_written;
            beside(&store, async {
                let log = store.open_log(tp(0), of_class(class)).await.unwrap();
                // The arena is made for a log that is busy.
                acked(&store, &log, 3, 64_000).await;
                settle().await;
                let (written_before, size_before) = (written(), log.size_bytes());
                for _ in 0..40 {
                    append(&store, &log, bytes).await;
                    until(|| is_burst || log.ack_end_offset() == log.log_end_offset()).await;
                }
                store.shutdown().await.unwrap();
                let per_byte = (written() - written_before) as f64 / (log.size_bytes() - size_before) as f64;
                assert!(expected.contains(&per_byte), "{class:?} {bypass:?} {bytes}: {per_byte}");
            })
            .await;
        });
    }
}

#[test]
fn damage_to_placed_batches_never_shortens_the_log() {
    block_on(async {
        let disk = disk(2);
        let store = open(&disk, bulk()).await;
        beside(&store, async {
            for partition in 0..2 {
                acked(&store, &store.open_log(tp(partition), of_class(Durable)).await.unwrap(), 6, BYTES).await;
            }
        })
        .await;
        assert!(store.stats().checkpoints == 0 && store.stats().placed_bytes > 12 * BYTES as u64);
        let path = DataDir::new(ROOT).partition(tp(0)).join("00000000000000000000.log");
        let [rotten, short, gone] = [0; 3].map(|seed| disk.crash(seed, CrashMode::LoseAll));
        rotten.damage(&path, 150_000, 1);
        let found = readable(&rotten).await;
        assert_eq!(found[1..], [false, true, true, true, true]);

        short.open(&path, OpenMode::ReadWrite).await.unwrap().truncate(8192).await.unwrap();
        gone.remove_file(&path).await.unwrap();
        for disk in [&short, &short, &gone, &gone] {
            let store = open(disk, bulk()).await;
            let error = store.open_log(tp(0), of_class(Durable)).await.unwrap_err().to_string();
            assert!(error.contains("00000000000000000000.log"), "{error}");
            assert_eq!(store.open_log(tp(1), of_class(Durable)).await.unwrap().log_end_offset().get(), 6);
        }
    });
}

#[test]
fn on_a_full_disk_the_journal_takes_what_cannot_be_placed() {
    for class in [Durable, Replicated] {
        block_on(async {
            let disk = disk(3);
            let store = open(&disk, StoreConfig { free_bytes_min: Some(0), ..with_arena() }).await;
            beside(&store, async {
                let log = store.open_log(tp(0), of_class(class)).await.unwrap();
                acked(&store, &log, 2, BYTES).await;
                settle().await;
                let placed = store.stats().placed_bytes;
                for _ in 0..3 {
                    append(&store, &log, BYTES).await;
                }
                disk.set_capacity(Some(disk.used_bytes()));
                assert!(store.shutdown().await.unwrap_err().is_disk_full());
                assert_eq!((log.durable_end_offset().get(), store.stats().placed_bytes), (5, placed));
            })
            .await;
            disk.set_capacity(None);
            assert_eq!(readable(&disk.crash(0, CrashMode::LoseAll)).await, [true; 5]);
        });
    }
}

#[test]
fn nothing_is_acknowledged_after_a_failed_write_or_flush_of_the_segment() {
    type Fail = fn(&SimDisk, u64, i32);
    // A run of one write needs no separate flush.
    let cases: [(Fail, usize); 3] = [(SimDisk::fail_write, 1 << 20), (SimDisk::fail_write, 4096), (SimDisk::fail_sync, 4096)];
    for (fail, flush_chunk_bytes) in cases {
        block_on(async {
            let disk = disk(4);
            let store = open(&disk, StoreConfig { flush_chunk_bytes, ..bulk() }).await;
            let produce = async {
                let log = store.open_log(tp(0), of_class(Durable)).await.unwrap();
                acked(&store, &log, 1, BYTES).await;
                settle().await;
                fail(&disk, 0, libc::EIO);
                let ticket = log.append(&batch(1, BYTES), context(5_000)).unwrap().ticket;
                let error = store.wait_durable(ticket).await.unwrap_err().to_string();
                assert!(error.contains(".log") && log.ack_end_offset().get() == 1, "{error}");
            };
            assert!(futures_lite::future::zip(produce, store.run_journal()).await.1.is_err());
            assert_eq!(readable(&disk.kill(0, CrashMode::Mixed)).await, [true]);
        });
    }
}

#[test]
fn the_arena_acknowledges_at_once_until_it_is_half_full_and_outlives_the_process() {
    block_on(async {
        let disk = disk(5);
        let store = open(&disk, StoreConfig { journal_bytes_max: 16 << 20, ..with_arena() }).await;
        let killed = beside(&store, async {
            let log = store.open_log(tp(0), of_class(Replicated)).await.unwrap();
            for _ in 0..4 {
                acked(&store, &log, 1, BYTES).await;
                settle().await;
            }
            for _ in 0..12 {
                append(&store, &log, BYTES).await;
            }
            assert_eq!((log.durable_end_offset().get(), log.ack_end_offset().get()), (4, 9));
            let killed = disk.kill(0, CrashMode::Mixed);
            until(|| log.ack_end_offset().get() == 16).await;
            killed
        })
        .await;
        assert_eq!(readable(&killed).await, [true; 14]);
    });
}

#[test]
fn the_arena_acknowledges_nothing_after_a_batch_that_a_kill_would_take() {
    block_on(async {
        let disk = disk(6);
        let store = open(&disk, with_arena()).await;
        beside(&store, async {
            let log = store.open_log(tp(0), of_class(Replicated)).await.unwrap();
            acked(&store, &log, 1, BYTES).await;
            settle().await;
            // More than the shared frames take.
            log.update_config(of_class(Memory));
            for _ in 0..8 {
                append(&store, &log, BYTES).await;
            }
            log.update_config(of_class(Replicated));
            acked(&store, &log, 1, BYTES).await;
        })
        .await;
        assert_eq!(readable(&disk.kill(0, CrashMode::LoseAll)).await, [true; 10]);
    });
}

#[test]
fn other_logs_cannot_fill_the_journal_before_loose_batches_have_their_entries() {
    block_on(async {
        let disk = disk(7);
        let store = open(&disk, bulk()).await;
        beside(&store, async {
            let log = store.open_log(tp(0), of_class(Durable)).await.unwrap();
            let other = store.open_log(tp(1), of_class(Durable)).await.unwrap();
            append(&store, &log, BYTES).await;
            for _ in 0..1000 {
                append(&store, &log, 1).await;
            }
            while other.append(&batch(0, 10_000), context(5_000)).is_ok() {}
            until(|| log.durable_end_offset().get() == 1001).await;
        })
        .await;
    });
}

/// Random work seldom fills the journal or the shared frames at the right moment.
#[cfg(any(feature = "planted-bugs", debug_assertions))]
#[test]
fn those_two_find_their_planted_bugs() {
    use coreline_storage::planted::{Bug, plant};
    plant(Some(Bug::LooseAfterUnshared));
    assert!(std::panic::catch_unwind(the_arena_acknowledges_nothing_after_a_batch_that_a_kill_would_take).is_err());
    plant(Some(Bug::BindingWithoutRoom));
    assert!(std::panic::catch_unwind(other_logs_cannot_fill_the_journal_before_loose_batches_have_their_entries).is_err());
    plant(None);
}

#[test]
fn placed_markers_end_their_transactions_after_a_power_cut() {
    block_on(async {
        let disk = disk(8);
        let store = open(&disk, bulk()).await;
        beside(&store, async {
            let log = store.open_log(tp(0), of_class(Replicated)).await.unwrap();
            let valid = |bytes| RawBatch::new(bytes).validate(Origin::Log).unwrap();
            for (producer, committed) in [(1, Some(true)), (2, Some(false)), (3, None)] {
                let mut builder = BatchBuilder::new().producer(producer, 0, 0).transactional();
                builder.push(4_000, None, Some(&[7; BYTES]), &[]);
                log.append(&valid(builder.build().unwrap()), context(5_000)).unwrap();
                if let Some(committed) = committed {
                    let marker = EndTransactionMarker { committed, coordinator_epoch: 0 }.batch(producer, 0, 5_000);
                    log.append(&valid(marker), AppendContext { origin: AppendOrigin::Coordinator, ..context(5_000) }).unwrap();
                }
            }
            until(|| log.ack_end_offset().get() == 5).await;
            assert_eq!(store.stats().placed_bytes, log.size_bytes());
        })
        .await;
        let store = open(&disk.crash(0, CrashMode::LoseAll), bulk()).await;
        let log = store.open_log(tp(0), of_class(Replicated)).await.unwrap();
        log.set_high_watermark(Offset::new(5));
        assert_eq!(log.last_stable_offset(Offset::new(5)).get(), 4);
        let aborted = |from, to| log.aborted_cached(Offset::new(from), Offset::new(to)).unwrap().len();
        assert_eq!((aborted(0, 1), aborted(2, 4)), (0, 1));
    });
}

#[test]
fn the_offline_check_reads_placed_batches_from_their_segment() {
    #[derive(Default)]
    struct Seen {
        batches: usize,
        damaged: Vec<Option<u64>>,
    }
    impl Visitor for Seen {
        fn item(&mut self, item: Item<'_>) {
            match item {
                Item::Batch { .. } => self.batches += 1,
                Item::Finding(finding) if finding.path.extension().is_some_and(|end| end == "log") => self.damaged.push(finding.position),
                _ => {}
            }
        }

        fn wants_journal_batches(&self) -> bool {
            true
        }
    }
    let check = async |disk: &SimDisk| {
        let (temp, mut seen) = (tempfile::tempdir().unwrap(), Seen::default());
        for file in disk.files() {
            let copy = temp.path().join(file.strip_prefix(ROOT).unwrap());
            std::fs::create_dir_all(copy.parent().unwrap()).unwrap();
            std::fs::write(copy, disk.peek(&file).unwrap()).unwrap();
        }
        verify::walk(&DataDir::new(temp.path()), &mut seen).await.unwrap();
        (seen.batches, seen.damaged)
    };
    block_on(async {
        let (disk, dir) = (disk(9), DataDir::new(ROOT));
        dir.open_or_format(&disk, &Meta { cluster_id: String::new(), node_id: 1, directory_id: [1; 16] }).await.unwrap();
        let store = open(&disk, bulk()).await;
        beside(&store, async {
            let log = store.open_log(tp(0), of_class(Durable)).await.unwrap();
            for bytes in [100, BYTES, 100, BYTES, 100] {
                acked(&store, &log, 1, bytes).await;
            }
        })
        .await;
        assert_eq!(check(&disk).await, (5, vec![]));
        disk.damage(dir.partition(tp(0)).join("00000000000000000000.log"), 50_000, 1);
        assert_eq!(check(&disk).await, (4, vec![Some(batch(0, 100).size_bytes() as u64)]));
    });
}
