//! The cut that copies its segment. The simulated disk has no `sendfile`, so the test marks the bytes as sent.

use coreline_wire::TopicPartition;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::record::{BatchBuilder, Origin, RawBatch};
use futures_lite::future::{block_on, or, pending, zip};

use crate::data_dir::{DataDir, JournalId};
use crate::io::sim::{CrashMode, SimDisk};
use crate::{AppendContext, AppendOrigin, Log, LogConfig, ReadSpan, Store, StoreConfig, recover};

/// Runs `body` with the log after a start. `None` if the disk halts first.
fn live<T>(disk: &SimDisk, body: impl AsyncFnOnce(Log<SimDisk>) -> T) -> Option<T> {
    block_on(async {
        let dir = DataDir::new("/data");
        recover(disk, &dir, &|_| true, 0).await.unwrap();
        let config = StoreConfig { journal_file_bytes: 1 << 20, journal_bytes_max: 3 << 20, ..StoreConfig::default() };
        let store = Store::open(disk.clone(), &dir, JournalId(1), config).await.unwrap();
        let log = store.open_log(TopicPartition::default(), LogConfig::default()).await.unwrap();
        let tasks = async {
            let (journal, flusher) = zip(store.run_journal(), store.run_flusher()).await;
            journal.and(flusher).unwrap();
            pending().await
        };
        let halted = async {
            disk.halted().await;
            None
        };
        or(async { Some(body(log).await) }, or(tasks, halted)).await
    })
}

fn batch(offset: i64, epoch: i32) -> bytes::Bytes {
    let mut builder = BatchBuilder::new().base_offset(offset).leader_epoch(epoch);
    builder.push(1, None, Some(&[offset as u8 + 16 * epoch as u8; 30_000]), &[]);
    builder.build().unwrap()
}

async fn append(log: &Log<SimDisk>, offset: i64, epoch: i32) {
    let context = AppendContext { now_ms: 1, leader_epoch: LeaderEpoch::NONE, origin: AppendOrigin::Replica };
    log.append(&RawBatch::new(batch(offset, epoch)).validate(Origin::Log).unwrap(), context).unwrap();
    log.wait_durable(Offset::new(offset + 1)).await.unwrap();
}

async fn content(log: Log<SimDisk>) -> Vec<u8> {
    let (mut bytes, mut offset) = (Vec::new(), Offset::ZERO);
    while offset < log.log_end_offset() {
        let plan = log.read(offset, 1 << 20, Offset::MAX, true).await.unwrap();
        bytes.extend(plan.spans.iter().flat_map(|span| if let ReadSpan::Memory(slice) = span { slice.to_vec() } else { Vec::new() }));
        offset = plan.next_offset;
    }
    bytes
}

#[test]
fn a_cut_that_copies_its_segment_survives_a_power_cut_at_any_event() {
    let first = |batches: i64| (0..batches).flat_map(|offset| batch(offset, 1)).collect::<Vec<u8>>();
    let stages = [first(5), first(3), [first(3), batch(3, 2).to_vec()].concat()];
    let has_copy = |disk: &SimDisk| disk.files().iter().any(|path| path.extension().is_some_and(|end| end == "kept"));
    let mut copies = 0;
    for events in 0.. {
        let disk = SimDisk::new(events);
        disk.mkdir("/data");
        let mut stage = 0;
        let done = live(&disk, async |log| {
            for offset in 0..5 {
                append(&log, offset, 1).await;
            }
            log.inner().state.borrow_mut().segments.active_mut().sent = 120_000;
            disk.halt_after(disk.stats().events + events);
            log.truncate(Offset::new(3)).await.unwrap();
            stage = 1;
            append(&log, 3, 2).await;
            stage = 2;
        });
        let left = disk.crash(events, CrashMode::Mixed);
        copies += u32::from(has_copy(&left));
        let found = live(&left, content).unwrap();
        assert!(stages[stage..].iter().take(2).any(|expected| *expected == found), "crash after {events} events, in stage {stage}");
        assert!(!has_copy(&left), "crash after {events} events");
        if done.is_some() {
            break;
        }
    }
    assert!(copies > 5, "{copies} crashes left a copy");
}
