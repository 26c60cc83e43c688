//! How often each route copies and hashes a byte on its way to the disk. `routes.rs` counts the requests to the device.
#![allow(clippy::unwrap_used)] // what a test takes for granted may panic

use coreline_storage::config::DurabilityClass::{Durable, Replicated};
use coreline_storage::config::{Bypass, DurabilityClass};
use coreline_storage::journal::SyncMode;
use coreline_storage::{StoreConfig, tally};
use futures_lite::future::{block_on, yield_now};

use crate::bulk::{acked, append, settle};
use crate::durability::{beside, config, disk, of_class, open, tp, until};

/// Enough for several chunks, writes and settled runs of each log.
const BYTES_PER_LOG: usize = 3 << 20;
/// The part of a pass that is allowed for blocks that lie in two chunks or two runs, and for the entries of runs.
const REST: f64 = 0.1;

#[derive(Clone, Copy, Debug)]
struct Load {
    class: DurabilityClass,
    bypass: Bypass,
    logs: i32,
    batch_bytes: usize,
}

/// For each byte that was appended.
#[derive(Clone, Copy, Debug)]
struct Passes {
    copies: f64,
    hashes: f64,
}

fn passes_of(load: Load) -> Passes {
    block_on(async {
        let disk = disk(1);
        let config = StoreConfig {
            bypass: load.bypass,
            shared_memory_bytes: 2 << 20,
            arena_bytes: 8 << 20,
            journal_bytes_max: 64 << 20,
            tail_budget_bytes: 64 << 20,
            ..config(SyncMode::Dsync)
        };
        let store = open(&disk, config).await;
        beside(&store, async {
            let mut logs = Vec::new();
            for partition in 0..load.logs {
                let log = store.open_log(tp(partition), of_class(load.class)).await.unwrap();
                // Makes the log busy, and its chunks large.
                acked(&store, &log, 4, 64_000).await;
                logs.push(log);
            }
            settle().await;
            let size = || logs.iter().map(|log| log.size_bytes()).sum::<u64>();
            let size_before = size();
            tally::take();
            for _ in 0..BYTES_PER_LOG / load.batch_bytes {
                for log in &logs {
                    append(&store, log, load.batch_bytes).await;
                }
                until(|| logs.iter().all(|log| log.ack_end_offset() == log.log_end_offset())).await;
                yield_now().await;
            }
            store.shutdown().await.unwrap();
            let tally = tally::take();
            let bytes = (size() - size_before) as f64;
            Passes { copies: tally.copied as f64 / bytes, hashes: tally.hashed as f64 / bytes }
        })
        .await
    })
}

fn assert_passes(load: Load, whole: Passes) {
    let found = passes_of(load);
    eprintln!("{load:?}: {found:.3?}");
    assert!((whole.copies..whole.copies + REST).contains(&found.copies), "{load:?}: {found:?}");
    assert!((whole.hashes..whole.hashes + REST).contains(&found.hashes), "{load:?}: {found:?}");
}

#[test]
fn the_journal_copies_and_hashes_a_byte_twice() {
    for class in [Durable, Replicated] {
        let load = Load { class, bypass: Bypass::Never, logs: 4, batch_bytes: 16_000 };
        assert_passes(load, Passes { copies: 2.0, hashes: 2.0 });
    }
}

#[test]
fn placing_copies_and_hashes_a_byte_once() {
    let load = Load { class: Durable, bypass: Bypass::From(48 << 10), logs: 4, batch_bytes: 64_000 };
    assert_passes(load, Passes { copies: 1.0, hashes: 1.0 });
}

#[test]
fn writing_behind_copies_a_byte_twice_and_hashes_it_once() {
    for (logs, batch_bytes) in [(4, 64_000), (12, 16_000)] {
        let load = Load { class: Replicated, bypass: Bypass::Auto, logs, batch_bytes };
        assert_passes(load, Passes { copies: 2.0, hashes: 1.0 });
    }
}
