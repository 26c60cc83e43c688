//! Starts the quorum, submits records to it, and stops it.
//!
//! This is the start of a node that runs alone; `member.rs` has that of a node of a cluster.
//!
//! A start on an empty directory creates a quorum with one voter. Later starts read its log, and the node leads again at once: the vote on
//! disk is already accepted, and with a single voter every flushed entry is committed. No timer runs while there is a single voter.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
#[cfg(test)]
use std::time::Duration;

use coreline_dataplane::purgatory::Watermark;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::{MetadataDelta, MetadataImage};
use coreline_storage::error::{StorageError, StorageResult};
use coreline_storage::io::Disk;
use coreline_wire::ids::BrokerId;
use futures_util::future::LocalBoxFuture;
use openraft::errors::Fatal;
use openraft::{Raft, SnapshotPolicy};

use super::alone::Alone;
use super::log_file::LogFileConfig;
use super::mark::{Mark, shorter_than_mark};
use super::state_machine::{MetadataState, Snapshots, StateMachine};
use super::store::{LogReader, LogStore};
use super::types::{LogId, Membership, QuorumTypes, RecordBatch};

/// Settings of the quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumConfig {
    /// This node.
    pub node_id: BrokerId,
    /// A snapshot is made after this many log entries.
    pub snapshot_entries: u64,
    /// A snapshot is made after this many bytes of log.
    pub snapshot_bytes: u64,
    /// Sizes of the log's files.
    pub log: LogFileConfig,
    /// Set if the node had a quorum before: the error message for a start without its files. Such a start fails instead of creating a new
    /// quorum.
    pub founded: Option<String>,
    /// A number that differs from start to start, such as a random one.
    pub salt: u64,
    /// In a cluster: the time for one round of an election. The other times of the quorum follow from it.
    pub election_timeout_ms: u64,
}

impl QuorumConfig {
    /// The defaults for a node.
    pub fn new(node_id: BrokerId, salt: u64) -> QuorumConfig {
        QuorumConfig {
            node_id,
            snapshot_entries: 1_000,
            snapshot_bytes: 16 * 1024 * 1024,
            log: LogFileConfig::default(),
            founded: None,
            salt,
            election_timeout_ms: 300,
        }
    }

    /// With small files, and by the salt with frequent snapshots, so that a short simulation has several of both.
    pub fn shrunk(self) -> QuorumConfig {
        let log = LogFileConfig { file_bytes_max: 128 * 1024, prewrite_bytes: 16 * 1024 };
        let by_salt = if self.salt.is_multiple_of(3) { 8 } else { self.snapshot_entries };
        QuorumConfig { log, snapshot_entries: coreline_dataplane::runtime::simulation::snapshot_entries().unwrap_or(by_salt), ..self }
    }
}

/// Errors of starting the quorum and of submitting records.
#[derive(Debug, thiserror::Error)]
pub enum QuorumError {
    /// The log or the snapshot cannot be used, or a write failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The quorum has failed and accepts no more records. The process must end.
    #[error("the metadata quorum has failed: {0}")]
    Failed(String),
    /// Another node leads the quorum, or no node does.
    #[error("this node does not lead the metadata quorum")]
    NotLeader,
    /// The lead was lost while an entry was on its way. The next leader may still commit it.
    #[error("the lead of the metadata quorum has changed, and the change may or may not be made")]
    Unknown,
    /// The quorum was shut down.
    #[error("the metadata quorum is stopped")]
    Stopped,
}

/// A log of metadata records and the image that they produce. The controller's driver uses the quorum through this trait.
pub trait MetadataLog {
    /// Resolves when this node leads and the image has every earlier entry. The next submission must be decided on that image; it fails if
    /// another node has led in between.
    fn prepare(&self) -> LocalBoxFuture<'_, Result<(), QuorumError>> {
        Box::pin(async { Ok(()) })
    }
    /// Submits records as one batch. Resolves when they are committed and applied.
    fn submit(&self, records: Vec<MetadataRecord>) -> LocalBoxFuture<'_, Result<(), QuorumError>>;
    /// The applied image.
    fn image(&self) -> Arc<MetadataImage>;
    /// Takes the changes that were applied since the last call.
    fn take_delta(&self) -> MetadataDelta;
    /// Index of the last applied entry. It increases with every change of the image, including changes that other nodes wrote.
    fn applied(&self) -> &Watermark<i64>;
    /// Sets whether submissions wait for space on a full disk or fail.
    fn wait_for_room(&self, _waits: bool) {}
    /// Shuts down the log. Later submissions fail.
    fn shutdown(&self) -> LocalBoxFuture<'_, ()>;
}

/// What commits the entries.
#[derive(Clone)]
pub(super) enum Writer<D: Disk> {
    /// A node that runs alone.
    Alone(Rc<Alone<D>>),
    /// The consensus library, on a node of a cluster.
    Member(Raft<QuorumTypes, StateMachine<D>>),
}

/// The running quorum. Clones share it.
#[derive(Clone)]
pub struct QuorumHandle<D: Disk> {
    pub(super) writer: Writer<D>,
    pub(super) state: MetadataState,
    pub(super) log: LogReader,
    pub(super) bytes_written: Rc<Cell<u64>>,
    pub(super) bytes_at_snapshot: Rc<Cell<u64>>,
    pub(super) snapshot_bytes: u64,
    pub(super) snapshots: Rc<Snapshots<D>>,
    pub(super) mark: Mark<D>,
    /// In a cluster: the quorum epoch in which the next submission is decided.
    pub(super) deciding_in: Rc<Cell<u64>>,
    /// The last quorum epoch whose leader has told this member that it hands over.
    pub(super) handed_over_in: Rc<Cell<Option<u64>>>,
}

impl<D: Disk> QuorumHandle<D> {
    /// Starts the quorum with the files in `dir` (the data directory's `quorum/`), or creates it if there are none. When this returns, the
    /// node leads and the image has every acknowledged change.
    ///
    /// # Errors
    /// `Storage` for damage, another node's files, a newer format or a disk error. The message names the path and, where known, the
    /// position.
    pub async fn start(disk: D, dir: &Path, config: QuorumConfig) -> Result<QuorumHandle<D>, QuorumError> {
        let node =
            u64::try_from(config.node_id.get()).map_err(|_| QuorumError::Failed(format!("node id {} is negative", config.node_id)))?;
        let (store, machine) = open(&disk, dir, node, &config).await?;
        let log = store.reader();
        let members = newest_membership(&log, &machine);
        if members.as_ref().is_some_and(|members| members.nodes().count() > 1) {
            return Err(QuorumError::Failed(format!("{} is the metadata log of a cluster: start the node with --join", dir.display())));
        }
        check_together(dir, &log, &machine, true)?;

        let fresh = log.with(|content| content.vote.is_none() && content.last().is_none());
        if let Some(why) = config.founded.as_ref().filter(|_| fresh) {
            return Err(StorageError::corrupt(dir, None, why.clone()).into());
        }
        let (mark, durable) = Mark::open(Rc::clone(&store.home), disk, dir).await?;
        if log.last().map_or(0, |last| last.index) < durable {
            return Err(StorageError::corrupt(dir, None, shorter_than_mark(log.last(), durable)).into());
        }
        if !fresh && !members.is_some_and(|members| members.voter_ids().eq([node])) {
            return Err(StorageError::corrupt(dir, None, format!("the metadata log does not name node {node} as its voter")).into());
        }
        let start = async |store, machine| match Alone::start(node, store, machine, &config).await {
            Ok(alone) => Ok(Writer::Alone(alone)),
            Err(error) => Err(QuorumError::Failed(error.to_string())),
        };
        let handle = QuorumHandle::over(store, machine, mark, &config, start).await?;
        handle.mark.reached(handle.state.last_applied());
        handle.state.set_controller(config.node_id);
        Ok(handle)
    }

    /// The handle of the writer that `start` makes of the opened files.
    pub(super) async fn over(
        store: LogStore<D>,
        machine: StateMachine<D>,
        mark: Mark<D>,
        config: &QuorumConfig,
        start: impl AsyncFnOnce(LogStore<D>, StateMachine<D>) -> Result<Writer<D>, QuorumError>,
    ) -> Result<QuorumHandle<D>, QuorumError> {
        Ok(QuorumHandle {
            state: machine.state(),
            log: store.reader(),
            bytes_written: Rc::clone(&store.bytes_written),
            bytes_at_snapshot: Rc::default(),
            snapshot_bytes: config.snapshot_bytes,
            snapshots: Rc::clone(&machine.snapshots),
            mark,
            deciding_in: Rc::default(),
            handed_over_in: Rc::default(),
            writer: Box::pin(start(store, machine)).await?,
        })
    }

    /// The applied image, shared with its readers.
    pub fn state(&self) -> MetadataState {
        self.state.clone()
    }

    /// A reader of the log.
    pub fn log(&self) -> LogReader {
        self.log.clone()
    }

    /// True when the log still has its first entry. A topic that is neither in the image nor removed has then never existed.
    pub(crate) fn has_whole_history(&self) -> bool {
        self.log.with(|content| content.purged.is_none())
    }

    /// Starts a snapshot and the removal of the log entries that it covers. Returns before the snapshot is complete.
    pub async fn snapshot(&self) -> Result<(), QuorumError> {
        self.bytes_at_snapshot.set(self.bytes_written.get());
        match &self.writer {
            Writer::Alone(alone) => alone.check().map(|()| alone.snapshot()),
            Writer::Member(raft) => raft.trigger().snapshot().await.map_err(fatal),
        }
    }

    /// Makes a snapshot of everything applied and waits for it.
    #[cfg(test)]
    pub(crate) async fn snapshot_of_all(&self) -> Result<(), QuorumError> {
        self.snapshot().await?;
        self.wait_for_snapshot(self.state.last_applied().map_or(0, |last| last.index), Duration::from_secs(30)).await
    }

    /// Waits until a snapshot covers the log up to an index.
    #[cfg(test)]
    pub(crate) async fn wait_for_snapshot(&self, index: u64, within: Duration) -> Result<(), QuorumError> {
        use coreline_dataplane::runtime::clock;
        let purged = async {
            while self.log.with(|content| content.purged.is_none_or(|last| last.index < index)) {
                clock::sleep(Duration::from_millis(1)).await;
            }
        };
        clock::within(within, purged).await.ok_or_else(|| QuorumError::Failed(format!("no snapshot covers entry {index}")))
    }

    async fn write(&self, records: Vec<MetadataRecord>) -> Result<(), QuorumError> {
        let batch = RecordBatch(records.into());
        match &self.writer {
            Writer::Alone(alone) => alone.write(batch).await?,
            Writer::Member(_) => self.write_in(self.deciding_in.get(), batch).await?,
        }
        self.mark.reached(self.state.last_applied());
        if self.bytes_written.get() - self.bytes_at_snapshot.get() > self.snapshot_bytes {
            self.snapshot().await?;
        }
        Ok(())
    }
}

impl<D: Disk> MetadataLog for QuorumHandle<D> {
    fn prepare(&self) -> LocalBoxFuture<'_, Result<(), QuorumError>> {
        Box::pin(async {
            if let Writer::Member(_) = self.writer {
                self.deciding_in.set(self.ready_to_decide().await?);
            }
            Ok(())
        })
    }

    fn submit(&self, records: Vec<MetadataRecord>) -> LocalBoxFuture<'_, Result<(), QuorumError>> {
        Box::pin(self.write(records))
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.state.image()
    }

    fn take_delta(&self) -> MetadataDelta {
        self.state.take_delta()
    }

    fn applied(&self) -> &Watermark<i64> {
        self.state.applied()
    }

    fn wait_for_room(&self, waits: bool) {
        self.snapshots.retry.set(waits);
    }

    fn shutdown(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async {
            self.snapshots.retry.set(false);
            match &self.writer {
                Writer::Alone(alone) => alone.shutdown().await,
                Writer::Member(raft) => {
                    if let Err(error) = raft.shutdown().await {
                        tracing::error!(%error, "the metadata quorum did not stop cleanly");
                    }
                }
            }
            self.mark.write().await;
        })
    }
}

/// Opens the log and the snapshot, which wait for room and move to another disk together.
pub(super) async fn open<D: Disk>(
    disk: &D,
    dir: &Path,
    member: u64,
    config: &QuorumConfig,
) -> StorageResult<(LogStore<D>, StateMachine<D>)> {
    // Boxed, or the future of a node's start is nested too deeply for the compiler.
    let mut store = Box::pin(LogStore::open(disk.clone(), dir, member, config.salt, config.log)).await?;
    let machine = Box::pin(StateMachine::open(disk.clone(), dir)).await?;
    (store.retry, store.home) = (machine.snapshots.retry.clone(), Rc::clone(&machine.snapshots.home));
    Ok((store, machine))
}

pub(super) fn library_config(config: &QuorumConfig) -> Result<openraft::Config, QuorumError> {
    let settings = openraft::Config {
        cluster_name: "coreline".to_owned(),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_entries),
        purge_batch_size: 1,
        api_channel_size: Some(256),
        notification_channel_size: Some(256),
        state_machine_channel_size: Some(64),
        enable_tick: true,
        enable_heartbeat: true,
        enable_elect: true,
        enable_pre_vote: Some(true),
        heartbeat_interval: config.election_timeout_ms / 3,
        election_timeout_min: config.election_timeout_ms,
        election_timeout_max: config.election_timeout_ms * 5 / 3,
        backoff: Some("20ms 40ms ...200ms".to_owned()),
        // A leader that hears nobody falls silent, so that those who still hear it elect another.
        quorum_loss_probe_interval: Some(config.election_timeout_ms * 5),
        // The commit position reaches the disk late, so a leader that restarts must be elected again.
        enable_leader_restore: Some(false),
        // A member that was restored from a copy must not stop the leader. It gets a new id when it registers. The leader
        // learns of a copy from the member's last run only by the shorter log, so it cannot allow single reversions beforehand.
        allow_log_reversion: Some(true),
        // A node that was away for a moment gets entries, not a snapshot.
        max_in_snapshot_log_to_keep: config.snapshot_entries,
        ..openraft::Config::default()
    };
    settings.validate().map_err(|error| QuorumError::Failed(error.to_string()))
}

/// The newest membership in the log or in the snapshot.
pub(super) fn newest_membership<D: Disk>(log: &LogReader, machine: &StateMachine<D>) -> Option<Membership> {
    let in_log = log.with(|content| content.membership().filter(|_| content.last() >= machine.snapshot_last()).cloned());
    in_log.or_else(|| machine.snapshot_membership().map(|members| members.membership().clone()))
}

/// Returns an error if the snapshot and the log cannot belong to the same history.
pub(super) fn check_together<D: Disk>(dir: &Path, log: &LogReader, machine: &StateMachine<D>, alone: bool) -> Result<(), QuorumError> {
    let snapshot = machine.snapshot_last();
    let refuse = |why: String| Err(QuorumError::Storage(StorageError::corrupt(dir, None, why)));
    log.with(|content| {
        if content.purged > snapshot {
            let (purged, held) = (content.purged.map(|id| id.index), snapshot.map(|id| id.index));
            return refuse(format!("the metadata log begins after entry {purged:?}, but the newest readable snapshot ends at {held:?}"));
        }
        if snapshot.is_some() && content.vote.is_none() {
            return refuse("there is a metadata snapshot but no metadata log: the log files were lost".to_owned());
        }
        // A member without others makes snapshots only from the entries of its own log.
        if alone && content.last() < snapshot {
            return refuse(shorter_than_snapshot(content.last(), snapshot));
        }
        Ok(())
    })
}

/// The error message when the log ends before the newest snapshot.
pub(crate) fn shorter_than_snapshot(last: Option<LogId>, snapshot: Option<LogId>) -> String {
    format!(
        "the metadata log ends at entry {:?}, but the newest snapshot ends at {:?}: the end of the log was lost, with all changes after the snapshot. Restore quorum/ from a copy",
        last.map(|id| id.index),
        snapshot.map(|id| id.index)
    )
}

pub(super) fn fatal(error: Fatal<QuorumTypes>) -> QuorumError {
    match error {
        Fatal::Stopped => QuorumError::Stopped,
        other => QuorumError::Failed(other.to_string()),
    }
}
