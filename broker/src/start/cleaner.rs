//! Background tasks of a shard: retention, compaction, scrubbing, moves between disks, and removals that a shutdown interrupted.
//!
//! Storage decides what is due (`cleaner/retention/plan.rs`, `cleaner/compaction/plan.rs`). Settings are read in each round, so that
//! changes take effect immediately. A log whose retention becomes tighter gets a round of its own.

use std::rc::Rc;
use std::time::{Duration, Instant};

use coreline_dataplane::partition::{PartitionManager, log_retention};
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::task_queue::{self, Queue, Task};
use coreline_dataplane::shard::Shard;
use coreline_dataplane::time;
use coreline_storage::Store;
use coreline_storage::cleaner::compaction::CompactionConfig;
use coreline_storage::cleaner::scrub::ScrubTerms;
use coreline_storage::config::CleanupPolicy;
use coreline_storage::disks::{Stores, Trouble};
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use futures_lite::future::{or, zip};

use crate::join::join_all;

/// Starts the loops. `removed` are deleted partitions of any shard whose files still exist. The loops end when the shard stops: await them
/// after `Store::stop_cleaning`.
pub fn start<D: Disk>(shard: &Rc<Shard>, partitions: &Rc<PartitionManager<D>>, removed: &[TopicPartition]) -> [Task<()>; 3] {
    let stores = partitions.stores();
    let mine = removed.iter().copied().filter(|id| shard.layout.owner(*id) == shard.id).collect();
    let own = Rc::clone(partitions);
    let retaining = on_each_disk(Rc::clone(shard), stores.clone(), async move |shard, store| retain(shard, store, &own).await);
    let removing = remove(Rc::clone(shard), stores.clone(), mine);
    let rewriting = zip(on_each_disk(Rc::clone(shard), stores.clone(), compact), move_logs(Rc::clone(shard), Rc::clone(partitions)));
    [
        task_queue::spawn(Queue::Background, "retention", async { _ = zip(removing, retaining).await }),
        task_queue::spawn(Queue::Background, "compaction", async { _ = rewriting.await }),
        task_queue::spawn(Queue::Background, "scrub", on_each_disk(Rc::clone(shard), stores.clone(), scrub)),
    ]
}

/// The loop of one of several disks is dropped when that goes offline, or hangs while the shard stops.
async fn on_each_disk<D: Disk>(shard: Rc<Shard>, stores: Stores<D>, work: impl AsyncFn(Rc<Shard>, Store<D>)) {
    let lost = async |disk: usize| {
        if !shard.disks.are_several() {
            return std::future::pending().await;
        }
        let volume = &shard.disks.volumes()[disk];
        while volume.trouble() != Some(Trouble::Offline) && !stops_within(&shard, OFFLINE_NOTICED_MS).await {}
        if let Err(error) = stores.unless_lost(disk, std::future::pending::<()>()).await {
            // Nothing may be written after work that was dropped.
            volume.poison.set(error);
        }
    };
    join_all(stores.each().map(|(disk, store)| or(work(Rc::clone(&shard), store.clone()), lost(disk)))).await;
}

async fn move_logs<D: Disk>(shard: Rc<Shard>, partitions: Rc<PartitionManager<D>>) {
    if !shard.disks.are_several() {
        return;
    }
    let (own, stores) = (Rc::clone(&shard), partitions.stores().clone());
    let rate = move || own.config.effective(&own.image()).replica_alter_log_dirs_io_max_bytes_per_second.map(i64::unsigned_abs);
    let moving = task_queue::spawn(Queue::Background, "replica_moves", async move { stores.run_moves(&rate).await });
    shard.stopping.at_least(1).await;
    partitions.unless_a_disk_hangs("replica_moves", moving).await;
}

/// Waits this long; true if the shard is stopping.
async fn stops_within(shard: &Shard, ms: i64) -> bool {
    let pause = Duration::from_millis(u64::try_from(ms).unwrap_or(0)).max(PAUSE_MIN);
    clock::within(pause, shard.stopping.at_least(1)).await.is_some()
}

async fn remove<D: Disk>(shard: Rc<Shard>, store: Stores<D>, removed: Vec<TopicPartition>) {
    // A replica may have come back to this node since the start.
    let is_back = |id| store.log(id).is_some() || shard.image().partition(id).is_some_and(|now| now.replicas.contains(&shard.node_id()));
    for id in removed.into_iter().filter(|id| !is_back(*id)) {
        if let Err(error) = store.delete_log(id).await {
            tracing::error!(partition = %id, %error, "cannot remove the files of a deleted partition");
        }
    }
}

/// Tests that write old timestamps put the first round off with `CORELINE_RETENTION_FIRST_MS`, which only a debug build reads.
/// Its largest value also makes a tighter limit wait for that round.
fn retention_first_ms() -> i64 {
    let of_test = std::env::var("CORELINE_RETENTION_FIRST_MS").ok().and_then(|ms| ms.parse().ok());
    if cfg!(debug_assertions) { of_test.unwrap_or(RETENTION_FIRST_MS) } else { RETENTION_FIRST_MS }
}

async fn retain<D: Disk>(shard: Rc<Shard>, store: Store<D>, partitions: &PartitionManager<D>) {
    // If the compaction loop is enabled, it applies retention to compacted logs, as in Kafka.
    let is_own = |policy: CleanupPolicy| !policy.compact || !shard.config.log_cleaner_enable;
    let take_shortened = |id: TopicPartition| partitions.shortened.borrow_mut().remove(&id);
    // The first round comes early, so that a broker that restarts often also applies retention.
    let mut pause_ms = retention_first_ms();
    let mut shortenings = if pause_ms == i64::MAX { i64::MAX - 1 } else { 0 };
    loop {
        let mut left_ms = pause_ms.min(shard.config.effective(&shard.image()).log_retention_check_interval_ms);
        loop {
            let began = time::now();
            let shortened = async {
                partitions.shortenings.at_least(shortenings + 1).await;
                None
            };
            match or(async { Some(stops_within(&shard, left_ms).await) }, shortened).await {
                Some(true) => return,
                Some(false) => break,
                None => shortenings = partitions.shortenings.get(),
            }
            apply_retention(&shard, &store, |id, policy| take_shortened(id) && is_own(policy)).await;
            left_ms -= i64::try_from((time::now() - began).as_millis()).unwrap_or(left_ms);
        }
        shortenings = partitions.shortenings.get();
        let concerns = |id, policy| {
            take_shortened(id);
            is_own(policy)
        };
        apply_retention(&shard, &store, concerns).await;
        pause_ms = if store.setbacks().is_empty() { i64::MAX } else { RETRY_MS };
    }
}

async fn apply_retention<D: Disk>(shard: &Shard, store: &Store<D>, concerns: impl Fn(TopicPartition, CleanupPolicy) -> bool) {
    match store.apply_retention_where(time::passed_ms(), concerns).await {
        Ok(report) => {
            for (id, offsets) in report.removed {
                log_retention(shard.image().topic_name(id.topic).map_or("", AsRef::as_ref), id.partition, offsets);
                task_queue::reactor_turn().await;
            }
        }
        Err(error) => tracing::error!(%error, "cannot apply retention"),
    }
}

async fn compact<D: Disk>(shard: Rc<Shard>, store: Store<D>) {
    let (mut pause_ms, mut retained_at) = (0, None::<Instant>);
    loop {
        if stops_within(&shard, pause_ms).await {
            return;
        }
        let settings = shard.config.effective(&shard.image());
        pause_ms = settings.log_cleaner_backoff_ms;
        if !settings.log_cleaner_enable {
            continue;
        }
        let disks = shard.disks.volumes().len();
        let config = CompactionConfig {
            keys_bytes: usize::try_from(settings.log_cleaner_dedupe_buffer_size).unwrap_or(usize::MAX) / disks,
            load_factor: settings.log_cleaner_io_buffer_load_factor,
            read_bytes: u32::try_from(settings.log_cleaner_io_buffer_size).unwrap_or(0),
            bytes_per_second: settings.log_cleaner_io_max_bytes_per_second / disks as f64,
        };
        // A pass stamps tombstones with the time of their removal, so it waits while the time is not known.
        // The store logs a failure, and lets that log wait for a while.
        if let passed_ms @ 1.. = time::passed_ms()
            && let Ok(Some(done)) = store.compact_next(passed_ms, &config).await
        {
            tracing::info!(partition = %done.partition, ?done, "compacted");
            // More logs may be due: continue without a pause.
            pause_ms = 0;
        }
        // At most once per backoff, not after each of many consecutive compactions.
        let backoff = Duration::from_millis(u64::try_from(settings.log_cleaner_backoff_ms).unwrap_or(0));
        if retained_at.is_none_or(|at| time::now() - at >= backoff) {
            apply_retention(&shard, &store, |_, policy| policy.compact).await;
            retained_at = Some(time::now());
        }
    }
}

async fn scrub<D: Disk>(shard: Rc<Shard>, store: Store<D>) {
    let terms = || {
        let settings = shard.config.effective(&shard.image());
        let bytes_per_second = settings.log_scrub_bytes_per_second.unsigned_abs().div_ceil(shard.disks.volumes().len() as u64);
        ScrubTerms { bytes_per_second, interval_ms: settings.log_scrub_interval_ms, now_ms: time::now_ms() }
    };
    let is_stopped = async || stops_within(&shard, terms().interval_ms.min(SCRUB_LOOK_MS)).await;
    let measuring = async {
        while !is_stopped().await {
            store.measure_scrub(terms()).await;
        }
    };
    let scrubbing = async {
        // When the next log is due, and by which interval.
        let mut due: (i64, i64) = (0, 0);
        while !is_stopped().await {
            let now = terms();
            if now.bytes_per_second == 0 || now.interval_ms == due.1 && (due.0.saturating_sub(due.1)..due.0).contains(&now.now_ms) {
                continue;
            }
            match store.scrub_due(&terms).await {
                Ok((seen, next_ms)) => {
                    due = (next_ms, now.interval_ms);
                    if seen.damaged > 0 {
                        tracing::error!(?seen, "scrub found damage; stop the broker and run `coreline log verify` for details");
                    } else if seen.bytes > 0 {
                        tracing::info!(?seen, "scrub finished: no damage in closed segments");
                    }
                }
                Err(error) => tracing::error!(%error, "scrub failed"),
            }
        }
    };
    zip(measuring, scrubbing).await;
}

/// Delay of the first retention round after a start (`log.initial.task.delay.ms` in Kafka).
const RETENTION_FIRST_MS: i64 = 30_000;
/// Longest time until failed retention or a failed removal is looked at again.
const RETRY_MS: i64 = 10_000;
/// Longest time between two looks whether a log is due for the scrub, and from the start to the first.
const SCRUB_LOOK_MS: i64 = 300_000;
/// Time between two looks whether a disk is offline.
const OFFLINE_NOTICED_MS: i64 = 1_000;
/// Shortest pause between two rounds, whatever the settings say.
const PAUSE_MIN: Duration = Duration::from_millis(10);
