//! A log with transactions against a list of its batches: random appends, cuts, deletions, compactions, crashes and lost files.
//!
//! After every step the last stable offset must be that of the list, and a reader of committed records, who drops aborted ones as Kafka's
//! consumer does, must get what the list says. `CORELINE_SEEDS=10000` runs more seeds.
#![allow(clippy::unwrap_used)] // what a test takes for granted may panic

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::BytesMut;
use coreline_storage::cleaner::compaction::CompactionConfig;
use coreline_storage::config::{CleanupPolicy, DurabilityClass};
use coreline_storage::data_dir::{DataDir, JournalId, Meta};
use coreline_storage::io::Disk;
use coreline_storage::io::sim::{CrashMode, Rng, SimDisk};
use coreline_storage::log::Reader;
use coreline_storage::log::read_plan::ReadRequest;
use coreline_storage::{AppendContext, AppendError, AppendOrigin, Log, LogConfig, ReadSpan, Store, StoreConfig, recover};
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::{BatchBuilder, Batches, Origin, RawBatch};
use coreline_wire::{TopicId, TopicPartition};
use futures_lite::future::{block_on, or, pending, yield_now, zip};

const ROOT: &str = "/data";
const PRODUCERS: u64 = 4;

/// A batch. Each has one offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Batch {
    Record { producer: Option<i64>, key: u8 },
    Marker { producer: i64, committed: bool },
}

/// What takes records out of the log, besides cuts above the high watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Removal {
    Compaction,
    /// Also of the records of open transactions, which only the saved state then knows. No file is lost.
    Deletion,
    DeletionOfStable,
    /// Cuts below the high watermark, as after an unclean election.
    DeepCuts,
}

struct Model {
    rng: Rng,
    removal: Removal,
    class: DurabilityClass,
    batches: Vec<Batch>,
    high_watermark: usize,
    /// Everything below survives any crash.
    safe: usize,
    now_ms: i64,
}

fn at(offset: usize) -> Offset {
    Offset::new(offset as i64)
}

fn place(offset: Offset) -> usize {
    offset.get() as usize
}

impl Model {
    fn between(&mut self, from: usize, to: usize) -> usize {
        from + self.rng.below((to - from + 1) as u64) as usize
    }

    /// Offset and result of the marker that ends the transaction of a record.
    fn end_of(&self, producer: i64, offset: usize) -> Option<(usize, bool)> {
        self.batches.iter().enumerate().skip(offset).find_map(|(at, batch)| match *batch {
            Batch::Marker { producer: of, committed } if of == producer => Some((at, committed)),
            _ => None,
        })
    }

    fn stable(&self, high_watermark: usize) -> usize {
        let is_unstable = |offset: &usize| match self.batches[*offset] {
            Batch::Record { producer: Some(producer), .. } => self.end_of(producer, *offset).is_none_or(|(end, _)| end >= high_watermark),
            _ => false,
        };
        (0..high_watermark).find(is_unstable).unwrap_or(high_watermark)
    }

    /// The key of the record at this offset, if it counts.
    fn committed(&self, offset: usize) -> Option<u8> {
        let Batch::Record { producer, key } = self.batches[offset] else { return None };
        producer.is_none_or(|producer| self.end_of(producer, offset).is_some_and(|(_, committed)| committed)).then_some(key)
    }

    /// One start of the store, and some steps.
    async fn live(&mut self, disk: &SimDisk) {
        let dir = DataDir::new(ROOT);
        dir.open_or_format(disk, &Meta { cluster_id: String::new(), node_id: 1, directory_id: [7; 16] }).await.unwrap();
        recover(disk, &dir, &|_| true, self.now_ms).await.unwrap();
        let flush_interval = Duration::from_millis([5, 500][self.between(0, 1)]);
        let config = StoreConfig { journal_file_bytes: 1 << 18, journal_bytes_max: 3 << 18, flush_interval, ..StoreConfig::default() };
        let store = Store::open(disk.clone(), &dir, JournalId(1), config).await.unwrap();
        let compact = self.removal == Removal::Compaction;
        let config = LogConfig {
            segment_bytes: 1_500,
            cleanup_policy: CleanupPolicy { compact, delete: !compact },
            delete_retention_ms: 1_000,
            min_cleanable_dirty_ppm: 0,
            durability: self.class,
            ..LogConfig::default()
        };
        let log = store.open_log_unloaded(TopicPartition { topic: TopicId([1; 16]), partition: 0 }, config).await.unwrap();
        let end = place(log.log_end_offset());
        assert!((self.safe..=self.batches.len()).contains(&end), "the log ends at {end}, but {} was acknowledged", self.safe);
        self.batches.truncate(end);
        self.high_watermark = self.high_watermark.clamp(place(log.log_start_offset()), end);
        log.set_high_watermark(at(self.high_watermark));
        if self.rng.percent(50) {
            disk.halt_after(self.rng.below(400));
        }
        let steps = async {
            self.check(&log).await;
            for _ in 0..self.rng.below(60) {
                self.step(&store, &log).await;
                self.check(&log).await;
            }
        };
        let tasks = async {
            let (journal, flusher) = zip(store.run_journal(), store.run_flusher()).await;
            journal.and(flusher).unwrap();
            pending().await
        };
        or(steps, or(tasks, disk.halted())).await;
    }

    async fn step(&mut self, store: &Store<SimDisk>, log: &Log<SimDisk>) {
        let (start, end) = (place(log.log_start_offset()), self.batches.len());
        self.now_ms += self.rng.below(200) as i64;
        match (self.rng.below(20), self.removal) {
            (0..=10, _) => {
                for _ in 0..=self.rng.below(4) {
                    self.append(log).await;
                }
            }
            (11..=13, _) => {
                while log.ack_end_offset() < at(end) {
                    yield_now().await;
                }
                let of_transaction = self.batches.iter().rposition(|batch| !matches!(batch, Batch::Record { producer: None, .. }));
                self.safe = self.safe.max(of_transaction.map_or(0, |offset| offset + 1));
                self.high_watermark = self.between(self.high_watermark, end).max(self.between(self.high_watermark, end));
                log.set_high_watermark(at(self.high_watermark));
            }
            (14, _) => {
                while store.stats().dirty_logs > 0 {
                    yield_now().await;
                }
            }
            (15, _) => log.expire_producers(self.now_ms + (1 << 40)),
            (16, _) | (17, Removal::DeepCuts) => {
                let lowest = if self.removal == Removal::DeepCuts { end.saturating_sub(40) } else { self.high_watermark };
                let cut = self.between(lowest, end);
                self.safe = self.safe.min(cut);
                assert_eq!(log.truncate(at(cut)).await.unwrap(), at(cut));
                self.batches.truncate(cut);
                self.high_watermark = self.high_watermark.min(cut);
                log.set_high_watermark(at(self.high_watermark));
            }
            (_, Removal::Compaction) => {
                let config = CompactionConfig { keys_bytes: [300, 1 << 12][self.between(0, 1)], ..CompactionConfig::default() };
                store.compact_next(self.now_ms, &config).await.unwrap();
            }
            (17, Removal::Deletion | Removal::DeletionOfStable) => {
                let limit = if self.removal == Removal::Deletion { self.high_watermark } else { self.stable(self.high_watermark) };
                store.delete_records(log, at(self.between(start, limit.max(start)))).await.unwrap();
            }
            _ => {}
        }
    }

    async fn append(&mut self, log: &Log<SimDisk>) {
        let (producer, key) = (self.rng.below(PRODUCERS) as i64, self.rng.below(12) as u8);
        // The first producer has long transactions.
        let batch = match self.rng.below(10) {
            0 => Batch::Record { producer: None, key },
            1..=4 if producer > 0 || self.rng.percent(20) => Batch::Marker { producer, committed: self.rng.percent(40) },
            _ => Batch::Record { producer: Some(producer), key },
        };
        log.load().await.unwrap();
        let (bytes, origin) = match batch {
            Batch::Marker { committed, .. } => {
                (EndTransactionMarker { committed, coordinator_epoch: 0 }.batch(producer, 0, self.now_ms), AppendOrigin::Coordinator)
            }
            Batch::Record { producer, .. } => {
                // A producer that the log has forgotten goes on with a sequence that it has never used.
                let last = |id: i64| log.producer(id.into()).map(|known| known.last_sequence).filter(|last| *last >= 0);
                let sequence = |id| last(id).unwrap_or(1_000 * self.batches.len() as i32) + 1;
                let mut builder =
                    producer.map_or_else(BatchBuilder::new, |id| BatchBuilder::new().producer(id, 0, sequence(id)).transactional());
                builder.push(self.now_ms, Some(&[key]), Some(&[0; 100]), &[]);
                (builder.build().unwrap(), AppendOrigin::Client)
            }
        };
        let context = AppendContext { now_ms: self.now_ms, leader_epoch: LeaderEpoch::ZERO, origin };
        match log.append(&RawBatch::new(bytes).validate(Origin::Log).unwrap(), context) {
            Err(AppendError::Backpressure) => yield_now().await,
            appended => {
                assert_eq!(appended.unwrap().base_offset, at(self.batches.len()));
                self.batches.push(batch);
            }
        }
    }

    async fn check(&mut self, log: &Log<SimDisk>) {
        log.load().await.unwrap();
        let start = place(log.log_start_offset());
        let stable = self.stable(self.high_watermark).max(start);
        assert_eq!(log.last_stable_offset(at(self.high_watermark)), at(stable), "below {}", self.high_watermark);
        for open in log.open_transactions() {
            assert_eq!(log.producer(open.producer_id).and_then(|known| known.transaction), Some(open), "its producer is forgotten");
        }
        if !self.rng.percent(30) {
            return;
        }
        let from = [start, self.between(start, stable), stable.saturating_sub(1).max(start), stable][self.between(0, 3)];
        let (read, expected) = (self.read(log, from, stable).await, (from..stable).filter_map(|at| Some((at, self.committed(at)?))));
        let mut expected: BTreeMap<usize, u8> = expected.collect();
        if self.removal == Removal::Compaction {
            let last: BTreeMap<u8, usize> = expected.iter().map(|(offset, key)| (*key, *offset)).collect();
            expected.retain(|offset, key| last[key] == *offset || read.contains(offset));
        }
        assert_eq!(read, expected.into_keys().collect(), "committed records of {from}..{stable}");
    }

    /// The offsets that a consumer gets.
    async fn read(&mut self, log: &Log<SimDisk>, from: usize, stable: usize) -> BTreeSet<usize> {
        let (mut next, mut read, mut empty) = (at(from), BTreeSet::new(), 0);
        while next < at(stable) && empty < 3 {
            log.load().await.unwrap();
            let request =
                ReadRequest { offset: next, max_bytes: [1, 700, 1 << 20][self.between(0, 2)], upper: at(stable), at_least_one: true };
            let (plan, aborted) = log.read_committed(Reader::Sendfile, request).await.unwrap();
            let mut bytes = BytesMut::new();
            for span in &plan.spans {
                let ReadSpan::Memory(part) = span else { panic!("the simulated disk has no sendfile") };
                bytes.extend_from_slice(part);
            }
            let mut listed: BTreeSet<_> = aborted.iter().map(|one| (one.first_offset.get(), one.producer_id.get())).collect();
            let mut aborting = BTreeSet::new();
            for (header, batch) in Batches::new(bytes.freeze()).map(Result::unwrap) {
                aborting.extend(listed.extract_if(.., |(first, _)| *first <= header.last_offset()).map(|(_, producer)| producer));
                if EndTransactionMarker::of_batch(&header, batch.bytes()).is_some_and(|marker| !marker.committed) {
                    aborting.remove(&header.producer_id);
                } else if !header.attributes.is_control() && header.record_count > 0 && !aborting.contains(&header.producer_id) {
                    read.insert(header.base_offset as usize);
                }
            }
            empty = if plan.next_offset > next { 0 } else { empty + 1 };
            next = plan.next_offset;
        }
        read
    }
}

fn run(seed: u64) {
    let mut rng = Rng::new(seed);
    let removal = [Removal::Compaction, Removal::Deletion, Removal::Compaction, Removal::DeletionOfStable, Removal::DeepCuts];
    let class = [DurabilityClass::Durable, DurabilityClass::Replicated, DurabilityClass::Memory][rng.below(3) as usize];
    let mut model =
        Model { rng, removal: removal[seed as usize % 5], class, batches: Vec::new(), high_watermark: 0, safe: 0, now_ms: 1 << 30 };
    let mut disk = SimDisk::new(seed);
    disk.mkdir(ROOT);
    for _ in 0..6 {
        block_on(model.live(&disk));
        let (seed, mode) = (model.rng.next_u64(), [CrashMode::Mixed, CrashMode::LoseAll][model.between(0, 1)]);
        disk = if model.rng.percent(70) { disk.crash(seed, mode) } else { disk.kill(seed, mode) };
        let is_derived = |path: &std::path::PathBuf| path.extension().is_some_and(|kind| kind == "aborted" || kind == "producers");
        for path in disk.files().into_iter().filter(is_derived).filter(|_| model.removal != Removal::Deletion) {
            match model.rng.below(20) {
                0 => block_on(disk.remove_file(&path)).unwrap(),
                1 => disk.damage(&path, 20, 4),
                _ => {}
            }
        }
    }
}

fn fails(seed: u64) -> bool {
    std::panic::catch_unwind(|| run(seed)).is_err()
}

#[test]
fn readers_of_committed_records_get_what_the_list_says() {
    let failed: Vec<u64> = coreline_testkit::seeds::seeds(40).filter(|seed| fails(*seed)).take(5).collect();
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}

#[test]
#[cfg(debug_assertions)]
fn every_planted_bug_is_found() {
    use coreline_storage::planted::{Bug, plant};
    let bugs = [
        Bug::StableOffsetOneTooHigh,
        Bug::OpenProducerExpired,
        Bug::MarkerInTopicsClass,
        Bug::LaterAbortMarkerMissed,
        Bug::TransactionNotReopened,
    ];
    for bug in bugs {
        plant(Some(bug));
        let seed = (0..200).find(|seed| fails(*seed)).unwrap_or_else(|| panic!("{bug:?} is not found"));
        plant(None);
        assert!(!fails(seed), "seed {seed} fails without {bug:?} too");
        println!("{bug:?}: seed {seed}");
    }
}
