//! Power cuts on real file systems: images of ext4 and XFS are taken while a store is under load on each route, and recovered. Each must
//! have every record that was durable before it was taken, and nothing but what was appended. `.ci/long power-cuts` runs it.
//!
//! `POWER_CUTS` is the number of images of each file system, and `CORELINE_SEED` the first seed of the loads. The moments are not
//! repeatable.
#![allow(clippy::unwrap_used)] // what a test takes for granted may panic

mod device;

use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::time::Duration;

use coreline_reactor::{Executor, sleep};
use coreline_storage::config::{Bypass, DurabilityClass};
use coreline_storage::data_dir::{DataDir, JournalId};
use coreline_storage::io::DirectDisk;
use coreline_storage::io::sim::Rng;
use coreline_storage::journal::SyncMode;
use coreline_storage::planted::{Bug, plant};
use coreline_storage::space::bandwidth::ShortRuns;
use coreline_storage::{AppendError, Log, LogConfig, ReadSpan, Store, StoreConfig, recover};
use coreline_wire::ids::Offset;
use coreline_wire::record::ValidBatch;
use coreline_wire::record::batch::HEADER_BYTES;
use futures_util::future::{join_all, join3};

use crate::durability::{batch, context, tp};
use device::{Device, FileSystem};

/// Logs of the route with the most.
const LOGS: usize = 24;
/// Images of one load. More would make the logs long, which each check reads whole.
const IMAGES_PER_LOAD: usize = 8;
const BATCHES_MAX: i64 = 400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Route {
    Journal,
    Placed,
    Behind,
    /// Short runs of many logs are placed, as on a disk that is short of bandwidth.
    Short,
}

/// One run of a store.
#[derive(Clone, Copy, Debug)]
struct Load {
    file_system: FileSystem,
    route: Route,
    seed: u64,
    bug: Option<Bug>,
}

/// What the store's thread shares with the one that takes the images.
#[derive(Default)]
struct Progress {
    /// Of each log: the end of what it has promised to be durable.
    promised: [AtomicI64; LOGS],
    has_begun: AtomicBool,
    is_over: AtomicBool,
}

impl Load {
    fn store_config(self) -> StoreConfig {
        StoreConfig {
            journal_file_bytes: 2 << 20,
            journal_bytes_max: 32 << 20,
            journal_sync_mode: [SyncMode::Dsync, SyncMode::Flush][self.seed as usize % 2],
            bypass: match self.route {
                Route::Journal => Bypass::Never,
                Route::Placed | Route::Behind => Bypass::From(20_000),
                Route::Short => Bypass::Auto,
            },
            shared_memory_bytes: 1 << 20,
            arena_bytes: 2 << 20,
            tail_budget_bytes: 8 << 20,
            // A checkpoint's flush of the whole file system would hide what an acknowledgement lacks, so some loads have hardly any.
            flush_interval: Duration::from_millis([100, 60_000][self.seed as usize / 2 % 2]),
            sendfile: false,
            ..StoreConfig::default()
        }
    }

    fn logs(self) -> usize {
        if self.route == Route::Short { LOGS } else { 3 }
    }

    fn log_config(self) -> LogConfig {
        let durability = if self.route == Route::Behind { DurabilityClass::Replicated } else { DurabilityClass::Durable };
        LogConfig { durability, segment_bytes: 3 << 20, ..LogConfig::default() }
    }

    /// Small batches among the large ones make a log change between the journal and the other route.
    fn batch(self, log: usize, offset: i64) -> ValidBatch {
        let mut rng = Rng::new(self.seed << 32 | (log as u64) << 24 | offset as u64);
        let large = if self.route == Route::Short { 5_000 } else { 20_000 };
        let bytes = if rng.percent(30) { 1 + rng.below(3000) } else { large + rng.below(3 * large) };
        batch(offset as u64 * LOGS as u64 + log as u64, bytes as usize)
    }

    async fn open(self, root: &Path, memory_dir: Option<&Path>) -> Result<Store<DirectDisk>, String> {
        let disk = DirectDisk::open(root).await.map_err(|error| error.to_string())?;
        if let Some(memory_dir) = memory_dir {
            disk.set_memory_dir(memory_dir.to_path_buf());
        }
        let dir = DataDir::new(root);
        recover(&disk, &dir, &|_| true, 0).await.map_err(|error| format!("the start is refused: {error}"))?;
        Store::open(disk, &dir, JournalId(1), self.store_config()).await.map_err(|error| error.to_string())
    }

    async fn produce(self, store: &Store<DirectDisk>, index: usize, progress: &Progress) {
        let log = store.open_log(tp(index as i32), self.log_config()).await.unwrap();
        while !progress.is_over.load(SeqCst) {
            let offset = log.log_end_offset().get();
            if offset < BATCHES_MAX && offset - log.ack_end_offset().get() < 3 {
                let batch = self.batch(index, offset);
                match log.append(&batch, context(5_000)) {
                    Err(AppendError::Backpressure) => store.wait_space(batch.size_bytes()).await.unwrap(),
                    appended => drop(appended.unwrap()),
                }
            }
            sleep(Duration::from_millis(2)).await;
            // A durable log promises what it acknowledges, a replicated one only what it calls durable.
            let promised = if self.route == Route::Behind { log.durable_end_offset() } else { log.ack_end_offset() };
            progress.promised[index].store(promised.get(), SeqCst);
            progress.has_begun.fetch_or(promised.get() > 0, SeqCst);
        }
    }

    async fn run_store(self, root: &Path, progress: &Progress) {
        let memory_dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let store = self.open(root, Some(memory_dir.path())).await.unwrap();
        if self.route == Route::Short {
            store.impose(ShortRuns::Placed);
        }
        let producers = async {
            join_all((0..self.logs()).map(|index| self.produce(&store, index, progress))).await;
            store.shutdown().await
        };
        let (stopped, journal, flusher) = join3(producers, store.run_journal(), store.run_flusher()).await;
        stopped.and(journal).and(flusher).unwrap();
        assert_eq!(store.stats().placed_bytes > 0, self.route != Route::Journal, "{self:?} took another route");
    }

    async fn check_image(self, root: &Path, promised: [i64; LOGS]) -> Result<(), String> {
        let store = self.open(root, None).await?;
        for (index, promised) in promised.into_iter().enumerate().take(self.logs()) {
            let log = store.open_log(tp(index as i32), self.log_config()).await.map_err(|error| error.to_string())?;
            let end = log.log_end_offset().get();
            if end < promised {
                return Err(format!("log {index} ends at offset {end}, but {promised} records were durable"));
            }
            self.check_records(&log, index).await?;
        }
        Ok(())
    }

    async fn check_records(self, log: &Log<DirectDisk>, index: usize) -> Result<(), String> {
        let mut offset = 0;
        while offset < log.log_end_offset().get() {
            let plan = log.read(Offset::new(offset), 1 << 20, Offset::MAX, true).await.map_err(|error| error.to_string())?;
            let mut bytes = Vec::new();
            for span in &plan.spans {
                let ReadSpan::Memory(part) = span else { panic!("a file span without sendfile") };
                bytes.extend_from_slice(part);
            }
            assert!(plan.next_offset.get() > offset, "log {index} returns nothing at offset {offset}");
            let mut rest = &bytes[..];
            for offset in offset..plan.next_offset.get() {
                let appended = self.batch(index, offset);
                let found = rest.split_off(..appended.size_bytes());
                if found.is_none_or(|found| found[HEADER_BYTES..] != appended.bytes()[HEADER_BYTES..]) {
                    return Err(format!("log {index} has another record at offset {offset} than was appended"));
                }
            }
            offset = plan.next_offset.get();
        }
        Ok(())
    }

    /// Takes images and checks them. Returns the records that they had to have.
    #[allow(clippy::disallowed_methods, reason = "this thread takes the images; the store has another")]
    fn cut_power(self) -> Result<i64, String> {
        let device = Device::new(self.file_system);
        let progress = Progress::default();
        let mut rng = Rng::new(self.seed);
        let mut promises = Vec::new();
        std::thread::scope(|scope| {
            let store = scope.spawn(|| {
                plant(self.bug);
                Executor::default().run(self.run_store(&device.mounted.path, &progress)).unwrap();
            });
            while !progress.has_begun.load(SeqCst) && !store.is_finished() {
                std::thread::sleep(Duration::from_millis(1));
            }
            for number in 0..IMAGES_PER_LOAD {
                std::thread::sleep(Duration::from_millis(rng.below(80)));
                promises.push(progress.promised.each_ref().map(|end| end.load(SeqCst)));
                device.take_image(number);
            }
            progress.is_over.store(true, SeqCst);
        });
        for (number, promised) in promises.iter().enumerate() {
            let booted = device.boot(number);
            let checked = Executor::default().run(self.check_image(&booted.path, *promised)).unwrap();
            checked.map_err(|why| format!("{self:?}, image {number}: {why}"))?;
        }
        Ok(promises.iter().flatten().sum())
    }
}

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

#[test]
#[ignore = "needs root, loop devices, mkfs.ext4 and mkfs.xfs"]
fn every_durable_record_is_in_every_image() {
    let routes = [Route::Journal, Route::Placed, Route::Behind, Route::Short];
    let loads = number("POWER_CUTS", 200).div_ceil((IMAGES_PER_LOAD * routes.len()) as u64);
    let first = number("CORELINE_SEED", 0);
    for file_system in [FileSystem::Ext4, FileSystem::Xfs] {
        for route in routes {
            let mut records = 0;
            for seed in first..first + loads {
                let repeat = format!("CORELINE_SEED={seed} cargo test -p coreline-storage --test storage power_cuts:: -- --ignored");
                records += Load { file_system, route, seed, bug: None }.cut_power().unwrap_or_else(|why| panic!("{why}\nrepeat: {repeat}"));
            }
            println!("{file_system:?}, {route:?}: {} images had all of their {records} durable records", loads * IMAGES_PER_LOAD as u64);
        }
    }
}

#[test]
#[ignore = "needs root, loop devices, mkfs.ext4 and mkfs.xfs"]
fn an_acknowledgement_that_comes_too_early_is_found() {
    let planted = [
        (Route::Journal, Bug::JournalFlushSkipped),
        (Route::Placed, Bug::PlacedBeforeSync),
        (Route::Behind, Bug::PlacedBeforeSync),
        (Route::Short, Bug::PlacedBeforeSync),
    ];
    for file_system in [FileSystem::Ext4, FileSystem::Xfs] {
        for (route, bug) in planted {
            // These seeds have a journal with separate flushes, and hardly a checkpoint.
            let mut loads = (3..40).step_by(4).map(|seed| Load { file_system, route, seed, bug: Some(bug) });
            let found = loads.find_map(|load| load.cut_power().err());
            println!("{}", found.unwrap_or_else(|| panic!("{bug:?} is not found on {file_system:?} by the route {route:?}")));
        }
    }
}
