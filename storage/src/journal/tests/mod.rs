//! The journal on the simulated disk and on the real one.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use coreline_wire::ids::{LeaderEpoch, Offset, Position, TopicId, TopicPartition};
use futures_lite::future::{block_on, or, yield_now, zip};

use super::*;
use crate::io::sim::{CrashMode, Fault, Rng};
use crate::io::{Poison, SimDisk};
use crate::space::budget::Claims;

mod behaviour;
mod crash;
mod files;
mod real_disk;

const DIR: &str = "/d/00000000000000ab";
const MODES: [SyncMode; 2] = [SyncMode::Dsync, SyncMode::Flush];

fn disk(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.mkdir("/d");
    disk
}

fn config(mode: SyncMode) -> JournalConfig {
    JournalConfig {
        file_bytes: 1 << 20,
        journal_bytes_max: 3 << 20,
        in_flight_max: 2,
        pending_bytes_max: 1 << 20,
        shared_memory_bytes: 0,
        arena_bytes: 0,
        sync_mode: mode,
        poison: Poison::new(),
        claims: Claims::default(),
        base_table: 0,
    }
}

fn header(n: u64) -> EntryHeader {
    EntryHeader {
        partition: TopicPartition { topic: TopicId([(n % 7) as u8; 16]), partition: (n % 3) as i32 },
        segment_base: Offset::new(100),
        position: Position::new(n),
        base_offset: Offset::new(n as i64),
        last_offset: Offset::new(n as i64 + 1),
        leader_epoch: LeaderEpoch::new(5),
        kind: if n.is_multiple_of(9) { EntryKind::BlockImage } else { EntryKind::Batch },
        is_lone: n.is_multiple_of(5),
    }
}

/// The data of entry n; length and content depend only on n and `len`.
fn data(n: u64, len: usize) -> Vec<u8> {
    // The period is neither a multiple nor a divisor of a sector, so all sectors of an entry differ.
    let mut rng = Rng::new(n);
    let period: [u8; 509] = std::array::from_fn(|_| rng.next_u64() as u8);
    let mut out = period.repeat(len.div_ceil(509));
    out.truncate(len);
    out
}

async fn open<D: Disk>(disk: &D, dir: &Path, config: JournalConfig) -> Journal<D> {
    Journal::open(disk.clone(), dir.to_path_buf(), config).await.unwrap()
}

/// Runs `body` beside the journal's writer. The journal ends with `body`.
async fn beside_writer<D: Disk, T>(journal: &Journal<D>, body: impl Future<Output = T>) -> T {
    let writer = async {
        let ended = journal.run(|_| ()).await;
        ended.expect("the writer goes on while the body runs");
        std::future::pending().await
    };
    or(body, writer).await
}

type Replayed = Vec<(EntryHeader, Vec<u8>)>;

async fn read_back<D: Disk>(disk: &D, dir: &Path) -> (Replayed, ReplayReport) {
    let mut entries = Vec::new();
    let report = replay(disk, dir, &|_| 0, &mut |_, header, data| {
        entries.push((header, data.to_vec()));
        Ok(())
    })
    .await
    .unwrap();
    assert_eq!(report.entries, entries.len() as u64);
    (entries, report)
}

fn numbers(entries: &Replayed) -> Vec<u64> {
    for (header, bytes) in entries {
        assert_eq!(*bytes, data(header.position.get(), bytes.len()));
        assert_eq!(*header, self::header(header.position.get()));
    }
    entries.iter().map(|(h, _)| h.position.get()).collect()
}

/// Makes entries durable in frames that are small, grow, overflow the slab and outlast it. Returns their number.
async fn fill_through_a_slab<D: Disk>(disk: &D, dir: &Path, mode: SyncMode) -> u64 {
    let roomy = JournalConfig { file_bytes: 16 << 20, journal_bytes_max: 48 << 20, pending_bytes_max: 12 << 20, ..config(mode) };
    let journal = open(disk, dir, roomy).await;
    journal.set_slab(Slab::map());
    let mut count = 0;
    let rounds = async {
        for (entries, len, takes_slab_away) in [(9, 30_001, false), (1, 10, false), (30, 300_003, false), (3, 70_000, true)] {
            let last = (count..count + entries).map(|n| journal.push(header(n), &data(n, len)).unwrap()).max().unwrap();
            count += entries;
            let is_unused = || journal.0.state.borrow().frames.huge.as_ref().map(|huge| huge.take((8 << 20) - (64 << 10)).is_some());
            assert_eq!(is_unused(), Some(false));
            if takes_slab_away {
                journal.set_slab(None);
            }
            journal.wait(last).await.unwrap();
            assert_ne!(is_unused(), Some(false));
        }
    };
    beside_writer(&journal, rounds).await;
    count
}
