//! A node with several simulated disks: placement, missing and replaced directories, shared flushes. `crashes.rs` explores its crashes.
#![allow(clippy::unwrap_used)] // what a test takes for granted may panic

mod by_hand;
mod crashes;
mod lives;
mod passing;
mod returning;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coreline_storage::config::{Bypass, CleanupPolicy};
use coreline_storage::data_dir::{DataDir, JournalId, Meta};
use coreline_storage::disks::roster::Roster;
use coreline_storage::disks::start::OpenDisks;
use coreline_storage::disks::survey::{Found, Survey};
use coreline_storage::disks::{Lives, NodeDisks, Stores, Trouble};
use coreline_storage::io::Disk;
use coreline_storage::io::sim::{CrashMode, Event, Hang, Op, SimDisk};
use coreline_storage::journal::SyncMode;
use coreline_storage::{AppendContext, AppendError, AppendOrigin, Appended, Log, LogConfig, StoreConfig};
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::record::{BatchBuilder, Origin, RawBatch, ValidBatch};
use coreline_wire::{TopicId, TopicPartition};
use futures_lite::future::{block_on, or, pending, yield_now, zip};
use futures_util::future::join_all;

const META: Meta = Meta { cluster_id: String::new(), node_id: 1, directory_id: [7; 16] };

fn tp(partition: usize) -> TopicPartition {
    TopicPartition { topic: TopicId([1; 16]), partition: partition as i32 }
}

fn path(disk: usize) -> PathBuf {
    format!("/disk{disk}").into()
}

fn new_disk(number: usize) -> SimDisk {
    let disk = SimDisk::new(number as u64);
    disk.mkdir(path(number));
    disk
}

fn after_power_cut(disks: &[SimDisk]) -> Vec<SimDisk> {
    disks.iter().map(|disk| disk.crash(1, CrashMode::LoseAll)).collect()
}

/// What differs from an ordinary start.
#[derive(Default)]
struct Options {
    /// Most batches go straight to their segments.
    places: bool,
    /// What the node's own metadata know.
    known_lives: Lives,
    /// What they know when they have caught up.
    lives: Lives,
}

struct Node {
    shards: Vec<Stores<SimDisk>>,
    /// By partition; `None` if it is offline.
    logs: Vec<Option<Log<SimDisk>>>,
    /// Partitions that the start does not trust.
    doubted: Vec<TopicPartition>,
}

impl Node {
    async fn start(disks: &[SimDisk], shards: usize, partitions: usize) -> Result<Node, Box<dyn std::error::Error>> {
        Node::start_with(disks, shards, partitions, Options::default()).await
    }

    async fn start_with(disks: &[SimDisk], shards: usize, partitions: usize, options: Options) -> Result<Node, Box<dyn std::error::Error>> {
        let mut found = Vec::new();
        for (number, disk) in disks.iter().enumerate() {
            let dir = DataDir::new(path(number));
            let roster = if dir.read_meta(disk).await?.is_some() { Some(Roster::read(disk, &dir, &META).await?) } else { None };
            found.push((path(number), roster.map_or(Found::Empty, |roster| Found::Formatted { roster, is_of_cluster: false })));
        }
        let node = Arc::new(NodeDisks::new(Survey::of(&found)?));
        let open = OpenDisks { disks: (0..node.volumes().len()).map(|number| disks.get(number).cloned()).collect(), node };
        open.first().1.open_or_format(open.first().0, &META).await?;
        let mut all = open.recover_lives(&|_| true, &options.known_lives, 0).await?;
        let emptied = all.disown(&options.lives);
        let mut doubted = open.account_for(&mut all, (0..partitions).map(tp));
        doubted.extend(&all.suspect | &emptied);
        open.clear_earlier_lives(&options.lives).await?;
        open.enrol(0).await?;
        let config = StoreConfig {
            journal_file_bytes: 128 << 10,
            journal_bytes_max: 512 << 10,
            journal_sync_mode: SyncMode::Dsync,
            free_bytes_min: Some(0),
            bypass: if options.places { Bypass::From(4096) } else { Bypass::Auto },
            ..StoreConfig::default()
        };
        let mut node = Node { shards: Vec::new(), logs: Vec::new(), doubted };
        for shard in 0..shards {
            let owns = |tp: TopicPartition| tp.partition as usize % shards == shard;
            node.shards.push(Stores::open(&open, &all, (shard, JournalId(shard as u64 + 1)), &config, owns).await?);
        }
        for number in 0..partitions {
            let opened =
                node.of(number).open_log_unloaded(tp(number), LogConfig { segment_bytes: 100 << 10, ..LogConfig::default() }).await;
            node.logs.push(if node.of(number).trouble_of(tp(number)) == Some(Trouble::Offline) { None } else { Some(opened?) });
        }
        node.shards.iter().for_each(Stores::end_start);
        Ok(node)
    }

    fn of(&self, partition: usize) -> &Stores<SimDisk> {
        &self.shards[partition % self.shards.len()]
    }

    fn log(&self, partition: usize) -> &Log<SimDisk> {
        self.logs[partition].as_ref().unwrap()
    }

    fn homes(&self) -> Vec<usize> {
        (0..self.logs.len()).map(|number| self.of(number).home(tp(number)).unwrap()).collect()
    }

    fn ends(&self) -> Vec<Option<i64>> {
        self.logs.iter().map(|log| Some(log.as_ref()?.log_end_offset().get())).collect()
    }

    /// Runs `body` beside the tasks of the stores.
    async fn run<T>(&self, body: impl Future<Output = T>) -> T {
        let tasks = async {
            let stores = self.shards.iter().flat_map(Stores::each).map(|(_, store)| zip(store.run_journal(), store.run_flusher()));
            zip(join_all(stores), join_all(self.shards.iter().map(|stores| stores.run_moves(&|| None)))).await;
            pending().await
        };
        or(body, tasks).await
    }

    async fn wait_for_move(&self, partition: usize) {
        while self.of(partition).arrival(tp(partition)).is_some() {
            yield_now().await;
        }
    }
}

/// The batch at an offset: one record of an idempotent producer.
fn batch(offset: i64) -> ValidBatch {
    let mut builder = BatchBuilder::new().producer(5, 0, offset as i32).base_offset(offset).leader_epoch(1);
    builder.push(4_000, None, Some(&vec![offset as u8; (offset as usize * 7_919) % 12_000]), &[]);
    RawBatch::new(builder.build().unwrap()).validate(Origin::Log).unwrap()
}

async fn append(log: &Log<SimDisk>, offset: i64) -> Appended {
    loop {
        match log.append(&batch(offset), AppendContext { now_ms: 5_000, leader_epoch: LeaderEpoch::new(1), origin: AppendOrigin::Client }) {
            Err(AppendError::NotLoaded) => log.load().await.unwrap(),
            Err(AppendError::Backpressure) => log.wait_space(batch(offset).size_bytes()).await.unwrap(),
            appended => return appended.unwrap(),
        }
    }
}

async fn produce(log: &Log<SimDisk>) {
    log.wait_durable(append(log, log.log_end_offset().get()).await.last_offset.next()).await.unwrap();
}

/// Starts a node with four partitions, and appends a record to each that is online.
fn live(disks: &mut Vec<SimDisk>) -> Node {
    let node = block_on(Node::start(disks, 1, 4)).unwrap();
    block_on(node.run(join_all(node.logs.iter().flatten().map(produce))));
    *disks = after_power_cut(disks);
    node
}

#[test]
fn disks_get_partitions_by_their_free_space() {
    let disks = [0, 1].map(new_disk);
    disks[0].set_capacity(Some(100 << 20));
    disks[1].set_capacity(Some(300 << 20));
    assert_eq!(block_on(Node::start(&disks, 2, 40)).unwrap().homes().iter().sum::<usize>(), 30);
}

#[test]
fn a_missing_directory_is_neither_formatted_nor_taken_for_empty_until_it_is_given_up() {
    let mut disks = vec![new_disk(0), new_disk(1)];
    assert_eq!(live(&mut disks).homes(), [0, 1, 0, 1]);
    let unmounted = disks.remove(1);
    assert_eq!(live(&mut disks).ends(), [Some(2), None, Some(2), None]);
    disks.extend([new_disk(1), new_disk(2)]);
    assert_eq!(live(&mut disks).ends(), [Some(3), None, Some(3), None]);
    assert!(disks.drain(1..).all(|disk| disk.files().is_empty()));
    let refusal = |disks: &[SimDisk]| block_on(Node::start(disks, 1, 4)).err().unwrap().to_string();
    assert!(refusal(&[new_disk(0), unmounted.clone()]).contains("/disk0, which has the metadata"));

    disks.push(unmounted.fork(1));
    let node = live(&mut disks);
    assert_eq!((node.ends(), node.doubted), ([4, 2, 4, 2].map(Some).into(), Vec::new()));
    disks[1] = unmounted;
    assert_eq!(live(&mut disks).doubted, [tp(1), tp(3)], "an older copy");

    let dir = DataDir::new(path(0));
    let mut roster = block_on(Roster::read(&disks[0], &dir, &META)).unwrap();
    roster.give_up(roster.members[1].id, 0);
    block_on(roster.write(&disks[0], &dir)).unwrap();
    assert!(refusal(&disks).contains("/disk1 was given up"));
    disks[1] = new_disk(1);
    let node = live(&mut disks);
    assert_eq!((node.ends(), node.doubted), ([6, 1, 6, 1].map(Some).into(), vec![tp(1), tp(3)]));
    assert_eq!(live(&mut disks).doubted, []);
}

#[test]
fn a_replica_that_was_made_again_wins_against_the_one_on_a_disk_that_returns() {
    let mut disks = vec![new_disk(0), new_disk(1)];
    live(&mut disks);
    let node = block_on(Node::start(&disks[..1], 1, 4)).unwrap();
    block_on(node.run(async {
        let log = node.of(1).renew_log(tp(1), LogConfig::default()).await.unwrap();
        produce(&log).await;
        produce(&log).await;
    }));
    disks = after_power_cut(&disks);
    for end in [3, 4] {
        let node = live(&mut disks);
        assert_eq!((node.homes()[1], node.ends()[1]), (0, Some(end)));
    }
    assert!(disks[1].files().iter().any(|file| file.starts_with("/disk1/lost")));
}

#[test]
fn a_target_that_fails_or_hangs_during_a_move_leaves_the_log_at_work() {
    let mut stayed = 0;
    for (events, hangs) in (0..60).step_by(5).flat_map(|events| [(events, false), (events, true)]) {
        let disks = [0, 1].map(new_disk);
        let node = block_on(Node::start(&disks, 1, 1)).unwrap();
        block_on(node.run(async {
            produce(node.log(0)).await;
            node.of(0).move_log(tp(0), 1).await.unwrap();
            let until = disks[1].stats().events + events;
            while disks[1].stats().events < until && !disks[1].files().iter().any(|file| file.to_string_lossy().contains(".ready")) {
                yield_now().await;
            }
            if hangs {
                disks[1].set_hang(Some(Hang::Everything));
                node.of(0).node().volumes()[1].note_hang(true);
            } else {
                disks[1].fail_sync(0, libc::EIO);
                node.wait_for_move(0).await;
            }
            // Once the source has let go, the log shares the fate of the target.
            if node.homes() == [0] {
                produce(node.log(0)).await;
            }
        }));
        let before = (node.homes(), node.ends());
        assert_eq!(node.of(0).trouble_of(tp(0)), (before.0 == [1]).then_some(Trouble::Offline));
        stayed += usize::from(before == (vec![0], vec![Some(2)]));
        let node = block_on(Node::start(&after_power_cut(&disks), 1, 1)).unwrap();
        assert_eq!((node.homes(), node.ends()), before, "after {events} events");
    }
    assert!(stayed >= 18, "{stayed} of 24");
}

#[test]
fn a_compacted_log_with_an_open_transaction_is_the_same_after_a_move() {
    let disks = [0, 1].map(new_disk);
    let node = block_on(Node::start(&disks, 1, 1)).unwrap();
    let seen = async |log: &Log<SimDisk>| {
        log.load().await.unwrap();
        let first = log.offset_for_timestamp(0, Offset::MAX).await.unwrap().unwrap().offset;
        (first, log.size_bytes(), log.log_end_offset(), log.open_transactions().len())
    };
    let before = block_on(node.run(async {
        let (log, store) = (node.log(0), node.of(0).first());
        log.update_config(LogConfig {
            segment_bytes: 20_000,
            cleanup_policy: CleanupPolicy { delete: false, compact: true },
            ..LogConfig::default()
        });
        for offset in 0..20 {
            let mut builder = if offset < 19 { BatchBuilder::new() } else { BatchBuilder::new().producer(9, 0, 0).transactional() };
            builder.push(4_000, Some(b"key"), Some(&[0; 5_000]), &[]);
            let batch = RawBatch::new(builder.build().unwrap()).validate(Origin::Log).unwrap();
            log.append(&batch, AppendContext { now_ms: 5_000, leader_epoch: LeaderEpoch::new(1), origin: AppendOrigin::Client }).unwrap();
            log.wait_durable(Offset::new(offset + 1)).await.unwrap();
        }
        log.set_high_watermark(Offset::new(20));
        while store.stats().dirty_logs > 0 {
            yield_now().await;
        }
        store.compact_next(6_000, &Default::default()).await.unwrap().unwrap();
        let before = seen(log).await;
        node.of(0).move_log(tp(0), 1).await.unwrap();
        node.wait_for_move(0).await;
        assert!(before.0 > Offset::ZERO && before.3 == 1 && seen(log).await == before, "{before:?}");
        before
    }));
    let node = block_on(Node::start(&after_power_cut(&disks), 1, 1)).unwrap();
    assert_eq!((node.homes(), block_on(seen(node.log(0)))), (vec![1], before));
}

#[test]
fn under_a_trickle_64_shards_flush_their_disk_at_most_once_a_second() {
    const SECONDS: u64 = 12;
    let disk = new_disk(0);
    let node = block_on(Node::start(std::slice::from_ref(&disk), 64, 64)).unwrap();
    disk.set_delay(0);
    disk.set_clock_runs(false);
    disk.record();
    block_on(node.run(async {
        for step in 0..SECONDS as usize * 32 {
            produce(node.log(step % 64)).await;
            disk.advance(Duration::from_secs(1) / 32);
            disk.sleep(Duration::ZERO).await;
        }
    }));
    let flushes = disk.take_recording().unwrap().events().iter().filter(|event| matches!(event, Event::Submitted(_, Op::SyncAll))).count();
    let fewest = node.shards.iter().map(|stores| stores.stats().checkpoints).min().unwrap();
    assert!(flushes as u64 <= SECONDS && fewest >= 3, "{flushes} flushes in {SECONDS} s, and a shard with {fewest} checkpoints");
}
