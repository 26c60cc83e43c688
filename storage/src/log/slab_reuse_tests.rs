//! How many slabs a bulk load takes, and what it leaves in them for readers.

use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::record::{BatchBuilder, Origin, RawBatch};
use coreline_wire::{TopicId, TopicPartition};
use futures_lite::future::{block_on, or};

use crate::config::Bypass;
use crate::data_dir::{DataDir, JournalId};
use crate::io::SimDisk;
use crate::io::slabs::{Pages, SLAB_BYTES};
use crate::journal::SyncMode;
use crate::{AppendContext, AppendOrigin, Log, LogConfig, ReadPlan, ReadSpan, Store, StoreConfig, recover};

const BATCH_BYTES: usize = 250_000;
const BATCHES_PER_SLAB: usize = SLAB_BYTES / (256 << 10);

/// Runs a test with a store whose appends may map slabs. No other task adds or removes any, and no checkpoint is written.
fn with_store(spare_bytes: usize, test: impl AsyncFnOnce(&Store<SimDisk>)) {
    block_on(async {
        let disk = SimDisk::new(1);
        disk.mkdir("/data");
        let dir = DataDir::new("/data");
        recover(&disk, &dir, &|_| true, 0).await.unwrap();
        let config = StoreConfig {
            journal_file_bytes: 4 << 20,
            journal_sync_mode: SyncMode::Dsync,
            bypass: Bypass::From(BATCH_BYTES),
            ..StoreConfig::default()
        };
        let store = Store::open(disk, &dir, JournalId(1), config).await.unwrap();
        let memory = &store.logs().memory;
        memory.pool().slabs().grow_on_demand(memory.pool().budget_bytes(), Pages::Small);
        memory.set_spare(spare_bytes, 0);
        or(test(&store), async { panic!("the journal has ended: {:?}", store.run_journal().await) }).await;
    });
}

async fn open_log(store: &Store<SimDisk>, partition: i32) -> Log<SimDisk> {
    store.open_log(TopicPartition { topic: TopicId([1; 16]), partition }, LogConfig::default()).await.unwrap()
}

async fn append(log: &Log<SimDisk>, batches: usize, bytes: usize) {
    append_value(log, batches, &vec![7; bytes]).await;
}

async fn append_value(log: &Log<SimDisk>, batches: usize, value: &[u8]) {
    let mut builder = BatchBuilder::new();
    builder.push(1, None, Some(value), &[]);
    let batch = RawBatch::new(builder.build().unwrap()).validate(Origin::Client { zstd_allowed: true }).unwrap();
    for _ in 0..batches {
        let context = AppendContext { now_ms: 1, leader_epoch: LeaderEpoch::new(1), origin: AppendOrigin::Client };
        let appended = log.append(&batch, context).unwrap();
        log.wait_durable(appended.last_offset.next()).await.unwrap();
    }
}

fn slabs(store: &Store<SimDisk>) -> usize {
    store.logs().memory.pool().slabs().bytes() / SLAB_BYTES
}

fn batches_in_memory(log: &Log<SimDisk>) -> usize {
    log.inner().state.borrow().tail.batches_from_offset(Offset::ZERO).count()
}

#[test]
fn a_stream_of_placed_batches_needs_three_slabs_and_leaves_more_than_one_for_readers() {
    for spare_bytes in [0, 1 << 30] {
        with_store(spare_bytes, async |store| {
            let log = open_log(store, 0).await;
            append(&log, 3 * BATCHES_PER_SLAB, BATCH_BYTES).await;
            for _ in 0..2 * BATCHES_PER_SLAB {
                append(&log, 1, BATCH_BYTES).await;
                assert!(batches_in_memory(&log) > BATCHES_PER_SLAB * 3 / 2, "{} batches", batches_in_memory(&log));
            }
            assert_eq!(slabs(store), 3);
        });
    }
}

#[test]
fn an_unflushed_batch_keeps_its_slab_and_the_others_are_used_again() {
    with_store(0, async |store| {
        let quiet = open_log(store, 0).await;
        let busy = open_log(store, 1).await;
        append(&quiet, 1, 100).await;
        append(&busy, 3 * BATCHES_PER_SLAB, BATCH_BYTES).await;
        for _ in 0..3 * BATCHES_PER_SLAB {
            append(&busy, 1, BATCH_BYTES).await;
            assert!(batches_in_memory(&busy) >= BATCHES_PER_SLAB, "{} batches", batches_in_memory(&busy));
        }
        assert_eq!((slabs(store), batches_in_memory(&quiet)), (4, 1));
    });
}

fn bytes_of(plan: &ReadPlan) -> Vec<u8> {
    let mut all = Vec::new();
    for span in &plan.spans {
        let ReadSpan::Memory(bytes) = span else { panic!("the batch is not in memory") };
        all.extend_from_slice(bytes);
    }
    all
}

#[test]
fn a_response_that_is_not_sent_yet_keeps_its_bytes_while_the_slabs_are_used_again() {
    for spare_bytes in [0, 1 << 30] {
        with_store(spare_bytes, async |store| {
            let log = open_log(store, 0).await;
            append_value(&log, 1, &vec![1; BATCH_BYTES]).await;
            let response = log.read(Offset::ZERO, 1, Offset::MAX, true).await.unwrap();
            let as_read = bytes_of(&response);
            append(&log, 6 * BATCHES_PER_SLAB, BATCH_BYTES).await;
            assert!(log.is_only_on_disk(Offset::ZERO));
            assert!(as_read.len() > BATCH_BYTES && bytes_of(&response) == as_read, "the response has changed");
            assert_eq!(slabs(store), 4, "the response holds one of them");
        });
    }
}
