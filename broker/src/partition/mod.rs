//! `Partition`: a partition on its owner shard, with its log, its role, its configuration and its high watermark.
//!
//! A partition lives on one shard as `Rc<Partition<D>>`. Code between two awaits is the critical section, so no lock is needed.
//! `manager.rs` creates, changes and deletes partitions as the metadata requires, and `messages.rs` serves the requests to them.

pub mod append;
pub mod delete_records;
pub mod fetch;
pub mod leader;
pub mod lookup;
pub mod manager;
pub mod messages;
pub mod recode;
pub mod role;
pub mod serve;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_storage::Log;
use coreline_storage::config::{CleanupPolicy, LogConfig};
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};
use coreline_wire::record::attributes::Compression;
use futures_util::FutureExt;
use futures_util::future::Shared;

pub use manager::PartitionManager;

use crate::config::{Config, effective};
use crate::error::storage_error_code;
use crate::metadata::image::GROUP_OFFSETS_TOPIC;
use crate::metadata::{MetadataImage, PartitionImage};
use crate::purgatory::Watermark;
use crate::runtime::clock;
use crate::runtime::task_queue::{self, Queue, Task};
use crate::time;
use leader::LeaderState;
use role::Role;

/// The configuration of a partition, derived from the settings of its topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionConfig {
    /// Configuration of the log.
    pub log: LogConfig,
    /// `min.insync.replicas`.
    pub min_insync_replicas: i32,
    /// `compression.type`: the codec of stored batches, or `None` to keep the producer's codec.
    pub compression: Option<Compression>,
    /// `compression.*.level` of that codec, `None` for its default.
    pub compression_level: Option<i32>,
}

impl PartitionConfig {
    /// Derives the configuration from the effective settings of a topic.
    pub fn of_topic(config: &Config, image: &MetadataImage, topic: &str) -> PartitionConfig {
        let settings = effective::topic_settings(config, image, topic);
        // The value `producer` is not a codec and gives `None`.
        let compression = Compression::from_name(&settings.compression_type);
        let mut log = LogConfig {
            producer_id_expiration_ms: effective::producer_id_expiration_ms(config, image),
            ..effective::log_config(config, topic, &settings)
        };
        if topic == GROUP_OFFSETS_TOPIC {
            // Ignore the topic's setting: deletion by age or size would lose the offsets of active groups.
            log.cleanup_policy = CleanupPolicy { delete: false, compact: true };
        }
        PartitionConfig {
            log,
            min_insync_replicas: settings.min_insync_replicas,
            compression,
            compression_level: compression.and_then(|codec| settings.compression_level(codec)),
        }
    }
}

/// Minimum time between two logged read errors of a partition.
const READ_ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// One partition of which this shard has a replica.
pub struct Partition<D: Disk> {
    /// Topic id and number.
    pub id: TopicPartition,
    /// Name of its topic.
    pub topic: Arc<str>,
    /// Its log.
    pub log: Log<D>,
    /// All in-sync replicas have the records below this offset. Consumers can read them, and acks=all waits for this offset.
    pub high_watermark: Watermark,
    /// Records below this offset satisfy the topic's durability class on this node (flushed, unless the topic requires less). acks=1 waits
    /// for this offset.
    pub ack_end: Watermark,
    broker: BrokerId,
    role: RefCell<Role>,
    replicas: Cell<usize>,
    config: RefCell<Rc<PartitionConfig>>,
    read_error_logged_at: Cell<Option<Instant>>,
    /// The task that loads the log for its first append.
    loading: RefCell<Option<Shared<Task<Result<(), ErrorCode>>>>>,
}

impl<D: Disk> Partition<D> {
    /// Creates a partition from an opened log, with the role that the metadata assigns to this node.
    pub fn new(
        id: TopicPartition,
        topic: Arc<str>,
        broker: BrokerId,
        image: &PartitionImage,
        config: Rc<PartitionConfig>,
        log: Log<D>,
    ) -> Rc<Partition<D>> {
        // Start with the high watermark from before the restart. If this node is the only in-sync replica, the high watermark then moves to
        // the end of its log at once.
        let high_watermark = log.recovered_high_watermark();
        log.set_high_watermark(high_watermark);
        let partition = Rc::new(Partition {
            id,
            topic,
            high_watermark: Watermark::new(high_watermark),
            ack_end: Watermark::new(high_watermark),
            broker,
            role: RefCell::new(Role::of(broker, image, high_watermark)),
            replicas: Cell::new(image.replicas.len()),
            config: RefCell::new(config),
            read_error_logged_at: Cell::default(),
            loading: RefCell::default(),
            log,
        });
        partition.local_end(partition.log.ack_end_offset());
        let weak = Rc::downgrade(&partition);
        partition.log.on_ack_end(move |end| {
            if let Some(partition) = weak.upgrade() {
                partition.local_end(end);
            }
        });
        partition
    }

    /// Applies a change of leader, epoch, ISR or replicas from the metadata.
    fn apply_metadata(&self, image: &PartitionImage) {
        *self.role.borrow_mut() = Role::of(self.broker, image, self.high_watermark.get());
        self.replicas.set(image.replicas.len());
        self.local_end(self.ack_end.get());
    }

    /// Notes that this node's log satisfies its durability class up to `end`.
    fn local_end(&self, end: Offset) {
        self.ack_end.advance(end);
        let moved = self.role.borrow_mut().replica_end(self.broker, end);
        if let Some(high_watermark) = moved {
            self.log.set_high_watermark(high_watermark);
            self.high_watermark.advance(high_watermark);
        }
        self.check_order();
    }

    /// Asserts log start <= high watermark <= acknowledged end <= log end.
    fn check_order(&self) {
        let (start, high_watermark) = (self.log.log_start_offset(), self.high_watermark.get());
        let (ack_end, end) = (self.ack_end.get(), self.log.log_end_offset());
        debug_assert!(
            start <= high_watermark && high_watermark <= ack_end && ack_end <= end,
            "partition {}: log start {start}, high watermark {high_watermark}, acknowledged end {ack_end}, log end {end}",
            self.id
        );
    }

    /// The leader epoch.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.role.borrow().epoch()
    }

    /// The largest epoch that is not above `epoch`, and its end offset. The current epoch ends at the end of the log, even if it has no
    /// records. Returns `(-1, -1)` for future epochs.
    pub fn epoch_end_offset(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.log.epoch_end_offset(epoch, self.leader_epoch())
    }

    /// Number of assigned replicas, in sync or not.
    pub fn replica_count(&self) -> usize {
        self.replicas.get()
    }

    /// Number of in-sync replicas, including this node; 0 if this node is not the leader.
    pub fn in_sync_count(&self) -> usize {
        self.role.borrow().leader().map_or(0, LeaderState::in_sync_count)
    }

    /// No record below this offset belongs to an open transaction. There are no transactions, so this is the high watermark.
    pub fn last_stable_offset(&self) -> Offset {
        self.high_watermark.get()
    }

    /// Returns whether to log a read error now. Consumers retry all the time, so this is true at most once a minute.
    pub fn should_log_read_error(&self) -> bool {
        let now = time::now();
        let is_due =
            self.read_error_logged_at.get().is_none_or(|logged_at| now.saturating_duration_since(logged_at) >= READ_ERROR_LOG_INTERVAL);
        if is_due {
            self.read_error_logged_at.set(Some(now));
        }
        is_due
    }

    /// Loads the log for its first append. If this takes longer than `limit`, the load continues in the background and the result is
    /// `None`. Later callers get `None` at once until the load ends.
    pub async fn load_within(&self, limit: Duration) -> Option<Result<(), ErrorCode>> {
        let known = self.loading.borrow().clone();
        let limit = if known.is_some() { Duration::ZERO } else { limit };
        let loading = known.unwrap_or_else(|| {
            let (log, id, topic) = (self.log.clone(), self.id, Arc::clone(&self.topic));
            let load = async move {
                log.load().await.map_err(|error| {
                    tracing::error!(partition = %id, %topic, %error, "cannot read the end of the log");
                    storage_error_code(&error)
                })
            };
            let loading = task_queue::spawn(Queue::Background, "log_load", load).shared();
            *self.loading.borrow_mut() = Some(loading.clone());
            loading
        });
        let done = clock::within(limit, loading).await;
        if done.is_some() {
            // If the log needs another load, the next caller starts it.
            self.loading.borrow_mut().take();
        }
        done
    }

    /// The current configuration.
    pub fn config(&self) -> Rc<PartitionConfig> {
        self.config.borrow().clone()
    }

    /// Applies a changed configuration.
    pub fn set_config(&self, config: Rc<PartitionConfig>) {
        self.log.update_config(config.log.clone());
        *self.config.borrow_mut() = config;
    }

    /// Checks the leader epoch that a client sent (KIP-320). -1 means that it sent none.
    pub fn check_epoch(&self, current_leader_epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        let epoch = self.leader_epoch();
        if self.role.borrow().leader().is_none() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        match current_leader_epoch {
            LeaderEpoch::NONE => Ok(()),
            e if e < epoch => Err(ErrorCode::FencedLeaderEpoch),
            e if e > epoch => Err(ErrorCode::UnknownLeaderEpoch),
            _ => Ok(()),
        }
    }

    /// Ends every wait, because the partition is deleted or its log accepts no more writes.
    pub fn close(&self) {
        let epoch = self.leader_epoch();
        *self.role.borrow_mut() = Role::Closed { epoch };
        self.high_watermark.close();
        self.ack_end.close();
    }
}

impl<D: Disk> std::fmt::Debug for Partition<D> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Partition")
            .field("id", &self.id)
            .field("topic", &self.topic)
            .field("high_watermark", &self.high_watermark.get())
            .finish_non_exhaustive()
    }
}
