//! Checkpoints beside many idle partitions and producers: what they write, and what a power cut leaves of it. An idle store's free space.
#![allow(clippy::unwrap_used)] // what a test takes for granted may panic

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use coreline_storage::data_dir::{DataDir, JournalId};
use coreline_storage::io::Disk;
use coreline_storage::io::sim::{CrashMode, SimDisk};
use coreline_storage::{AppendError, LogConfig, Store, StoreConfig, recover};
use futures_lite::future::{block_on, or};

use crate::store::{CLIENT, beside, config, dir, disk, idempotent, open, tp, until};

/// The number of acknowledged batches, by partition and producer.
type Acked = RefCell<BTreeMap<(i32, i64), i32>>;

/// Appends the next batch of each, and waits for the checkpoint.
async fn write(store: &Store<SimDisk>, acked: &Acked, writers: impl Iterator<Item = (i32, i64)>) {
    let mut sent = Vec::new();
    for writer @ (partition, producer) in writers {
        let log = store.open_log(tp(partition), LogConfig::default()).await.unwrap();
        let batch = idempotent(producer, acked.borrow().get(&writer).copied().unwrap_or(0));
        while let Err(error) = log.append(&batch, CLIENT) {
            assert!(matches!(error, AppendError::Backpressure), "{error}");
            store.wait_space(8192).await.unwrap();
        }
        sent.push((writer, log));
    }
    for (writer, log) in sent {
        log.wait_durable(log.log_end_offset()).await.unwrap();
        *acked.borrow_mut().entry(writer).or_default() += 1;
    }
    until(|| store.stats().dirty_logs == 0).await;
}

async fn crowd(store: &Store<SimDisk>, acked: &Acked, idle: i32) {
    for partition in 0..idle {
        store.open_log(tp(partition), LogConfig::default()).await.unwrap();
    }
    write(store, acked, (0..idle).map(|producer| (0, producer.into())).chain([(1, 0)])).await;
}

fn assert_all_is_known(disk: &SimDisk, acked: &Acked, when: &str) {
    let acked = acked.borrow().clone();
    block_on(async {
        let store = open(disk).await;
        for ((partition, producer), count) in acked {
            let log = store.open_log(tp(partition), LogConfig::default()).await.unwrap();
            let retry = log.append(&idempotent(producer, count - 1), CLIENT);
            assert!(retry.is_ok_and(|retry| retry.duplicate), "{when}: producer {producer} in partition {partition}");
        }
    });
}

#[test]
fn a_checkpoint_writes_no_more_beside_ten_times_the_idle_state() {
    let [few, many] = [300, 3_000].map(|idle| {
        let (disk, acked) = (disk(), Acked::default());
        let store = block_on(open(&disk));
        block_on(beside(&store, async {
            crowd(&store, &acked, idle).await;
            write(&store, &acked, (0..idle).map(|producer| (0, producer.into()))).await;
            let (before, checkpoints) = (disk.stats().bytes_written, store.stats().checkpoints);
            for _ in 0..10 {
                write(&store, &acked, [(0, 7), (2, 0)].into_iter()).await;
            }
            (disk.stats().bytes_written - before) / (store.stats().checkpoints - checkpoints)
        }))
    });
    assert!(many < 2 * few && many < 40_000, "{few} and {many} bytes per checkpoint");
}

#[test]
fn a_power_cut_at_any_step_of_a_new_basis_or_amendment_loses_nothing() {
    let (disk, acked) = (disk(), Acked::default());
    let store = block_on(open(&disk));
    block_on(beside(&store, async {
        crowd(&store, &acked, 260).await;
        let work = async {
            for round in 0..16 {
                write(&store, &acked, [(0, round.into()), (10 + round, 0), (40 + round, 0)].into_iter()).await;
                store.delete_log(tp(200 + round)).await.unwrap();
                store.open_log(tp(300 + round), LogConfig::default()).await.unwrap();
            }
            assert!(disk.files().iter().any(|file| file.extension().is_some_and(|end| end == "basis1")), "the basis was renewed");
            store.shutdown().await.unwrap();
        };
        let mut images = Vec::new();
        let cutting = async {
            // Cuts come close together after the names of the basis or of producer files have changed.
            let (mut names, mut close) = (Vec::new(), 0_u32);
            loop {
                let events = disk.stats().events;
                until(|| disk.stats().events > events).await;
                let mut now = disk.files();
                now.retain(|file| file.extension().is_some_and(|end| end == "basis0" || end == "basis1" || end == "producers"));
                close = if std::mem::replace(&mut names, now) == names { close.saturating_sub(1) } else { 6 };
                if close > 0 || events % 37 == 0 {
                    images.push((events, disk.crash(events, CrashMode::Mixed), acked.clone()));
                }
            }
        };
        or(work, cutting).await;
        images
    }))
    .iter()
    .for_each(|(events, image, acked)| assert_all_is_known(image, acked, &format!("after {events} events")));
    for table in disk.files().iter().filter(|file| file.starts_with("/data/checkpoint")) {
        assert_eq!(disk.peek(table).unwrap()[12], 3, "a clean stop leaves {} in the oldest version", table.display());
    }
    assert_all_is_known(&disk.crash(0, CrashMode::LoseAll), &acked, "after a clean stop");
}

#[test]
fn a_damaged_basis_is_named() {
    let disk = disk();
    let store = block_on(open(&disk));
    block_on(beside(&store, crowd(&store, &Acked::default(), 260)));
    let left = disk.crash(0, CrashMode::KeepAll);
    left.damage("/data/checkpoint/0000000000000001.basis0", 500, 4);
    let refusal = block_on(recover(&left, &DataDir::new("/data"), &|_| true, 0)).unwrap_err().to_string();
    assert!(refusal.contains(".basis0"), "{refusal}");
}

#[test]
fn an_idle_store_notices_that_another_program_has_filled_its_disk() {
    for free_bytes_min in [Some(1 << 20), Some(0)] {
        block_on(async {
            let disk = disk();
            disk.set_capacity(Some(1 << 30));
            recover(&disk, &dir(), &|_| true, 0).await.unwrap();
            let store = Store::open(disk.clone(), &dir(), JournalId(1), StoreConfig { free_bytes_min, ..config() }).await.unwrap();
            beside(&store, async {
                disk.sleep(Duration::from_secs(30)).await;
                assert!(store.stats().free_bytes > 1 << 29);
                let used: u64 = disk.files().iter().map(|path| disk.peek(path).unwrap().len() as u64).sum();
                disk.set_capacity(Some(used + 4_096));
                disk.sleep(Duration::from_secs(11)).await;
                assert_eq!((store.stats().free_bytes < 1 << 20, store.stats().space_low), (true, free_bytes_min != Some(0)));
            })
            .await;
        });
    }
}
