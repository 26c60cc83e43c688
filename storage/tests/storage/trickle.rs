//! Light loads on a simulated disk: what many logs with a few records each cost, and how large the flusher's writes are beside a producer.
#![allow(clippy::unwrap_used)] // what a test takes for granted may panic

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::config::Bypass;
use coreline_storage::config::DurabilityClass::{Durable, Replicated};
use coreline_storage::io::sim::{CrashMode, SimDisk};
use coreline_storage::io::{Disk, IoOp};
use coreline_storage::journal::SyncMode;
use coreline_storage::{Log, LogConfig, Store, StoreConfig};
use futures_lite::future::block_on;

use crate::bulk::{acked, append};
use crate::durability::{beside, config, disk, of_class, open, tp};

const LOGS: i32 = 300;
const INTERVAL: Duration = Duration::from_secs(2);

fn with_checkpoints() -> StoreConfig {
    StoreConfig { flush_interval: INTERVAL, ..config(SyncMode::Flush) }
}

async fn open_logs(store: &Store<SimDisk>, config: LogConfig) -> Vec<Log<SimDisk>> {
    let mut logs = Vec::new();
    for partition in 0..LOGS {
        logs.push(store.open_log(tp(partition), config.clone()).await.unwrap());
    }
    logs
}

async fn append_to_each(store: &Store<SimDisk>, logs: &[Log<SimDisk>], bytes: usize) {
    for log in logs {
        append(store, log, bytes).await;
    }
}

#[test]
fn records_that_trickle_into_many_logs_are_flushed_in_time_and_stay_in_the_journal_while_they_come() {
    block_on(async {
        let disk = disk(1);
        let store = open(&disk, with_checkpoints()).await;
        let after_power_cut = beside(&store, async {
            let logs = open_logs(&store, of_class(Replicated)).await;
            for round in 1..=12 {
                append_to_each(&store, &logs, 100).await;
                disk.sleep(INTERVAL / 2).await;
                // The task looks four times in each interval.
                assert!(logs.iter().all(|log| log.durable_end_offset().get() >= round - 3), "round {round}");
            }
            assert_eq!((store.stats().checkpoints, store.stats().segment_bytes_written), (0, 0));
            let after_power_cut = disk.fork(2).crash(0, CrashMode::LoseAll);
            while store.stats().dirty_logs > 0 {
                disk.sleep(INTERVAL).await;
            }
            assert_eq!(store.stats().segment_bytes_written, 4096 * LOGS as u64);
            after_power_cut
        })
        .await;
        let store = open(&after_power_cut, with_checkpoints()).await;
        assert!(open_logs(&store, of_class(Replicated)).await.iter().all(|log| log.log_end_offset().get() >= 9));
    });
}

#[test]
fn two_blocks_for_each_log_or_a_new_segment_end_that_wait() {
    let cases = [(1_500, 1 << 20, false), (2_100, 1 << 20, false), (4_200, 1 << 20, true), (1_500, 2_000, true)];
    for (bytes, segment_bytes, is_soon) in cases {
        block_on(async {
            let disk = disk(3);
            let store = open(&disk, with_checkpoints()).await;
            beside(&store, async {
                let logs = open_logs(&store, LogConfig { segment_bytes, ..of_class(Durable) }).await;
                append_to_each(&store, &logs, bytes).await;
                append_to_each(&store, &logs, bytes).await;
                while store.stats().segment_bytes_written == 0 {
                    append(&store, &logs[0], 1).await;
                    disk.sleep(INTERVAL / 2).await;
                }
                // The simulated clock also runs while the checkpoint works.
                assert_eq!(disk.now() < INTERVAL * 30, is_soon, "{bytes} bytes twice, in segments of {segment_bytes}: {:?}", disk.now());
            })
            .await;
        });
    }
}

#[test]
fn segment_writes_stay_small_up_to_the_checkpoint_while_the_flusher_keeps_up() {
    block_on(async {
        let (disk, largest) = (disk(4), Rc::new(Cell::new(0)));
        let noted = Rc::clone(&largest);
        disk.watch(move |op, path, _, bytes| {
            if op == IoOp::Write && path.extension().is_some_and(|extension| extension == "log") {
                noted.set(noted.get().max(bytes.len()));
            }
        });
        let roomy =
            StoreConfig { journal_file_bytes: 4 << 20, journal_bytes_max: 64 << 20, tail_budget_bytes: 64 << 20, ..with_checkpoints() };
        let store = open(&disk, StoreConfig { bypass: Bypass::Never, flush_interval: Duration::from_secs(3600), ..roomy }).await;
        beside(&store, async {
            let log = store.open_log(tp(0), of_class(Durable)).await.unwrap();
            // 24 MB at no more than 10 MB/s.
            for _ in 0..240 {
                disk.sleep(Duration::from_millis(10)).await;
                acked(&store, &log, 1, 100_000).await;
            }
            assert!(store.stats().checkpoints == 0 && store.stats().segment_bytes_written > 20_000_000, "{:?}", store.stats());
        })
        .await;
        assert!(largest.get() <= 128 << 10, "a write of {} bytes", largest.get());
    });
}
