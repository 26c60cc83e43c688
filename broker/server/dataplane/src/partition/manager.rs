//! `PartitionManager`: the partitions of a shard. It opens, reconfigures and deletes them as the metadata requires.
//!
//! `metadata/publish` provides the image and the delta. A publication is acknowledged when the shard's partitions match it, so a client can
//! produce to a new topic at once. Every request looks up its partitions here.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Instant;

use coreline_storage::disks::{Stores, Trouble};
use coreline_storage::error::StorageError;
use coreline_storage::io::Disk;
use coreline_storage::journal::FrameCost;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, TopicId};
use futures_util::future::LocalBoxFuture;
use futures_util::lock::Mutex;
use hashbrown::{HashMap, HashSet};

use super::append::order::AppendOrder;
use super::append::refusals::RefusedBatches;
use super::lifecycle::deleted_topics::STEPS_OF_A_CLOSING;
use super::messages::CurrentLeader;
use super::owners::{Owners, Stay};
use super::transaction::first_batch::{AskCoordinator, AskReplicas};
use super::{Partition, PartitionConfig};
use crate::config::keeping;
use crate::metadata::{ConfigResource, ConfigResourceKind, MetadataDelta, MetadataImage, PartitionImage, TopicImage};
use crate::metrics::{Counter, ShardMetrics};
use crate::planted::planted;
use crate::purgatory::Watermark;
use crate::quota::objective::Objective;
use crate::runtime::ShardId;
use crate::runtime::placement::Layout;
use crate::runtime::yield_budget::{Pace, STEPS_PER_TURN};

/// Determines the configuration of a topic's partitions.
pub type ResolveConfig = Rc<dyn Fn(&MetadataImage, &str) -> PartitionConfig>;

/// The part of a cluster's node that copies partitions between nodes.
pub trait Replicator<D: Disk> {
    /// A partition was opened or closed, or its leader, ISR or replicas have changed.
    fn assigned(&self, partition: &Partition<D>);
    /// A leader has appended records.
    fn appended(&self, partition: &Partition<D>);
    /// The settings of a partition have changed.
    fn reconfigured(&self, partition: &Partition<D>);
    /// All partitions match a new image.
    fn published(&self, delta: &MetadataDelta);
    /// A log has come from another shard. It may be one that this node has to give up.
    fn arrived(&self);
    /// Updates the metrics of replication before they are read. Other tasks run in between.
    fn observe(&self) -> LocalBoxFuture<'_, ()>;
}

/// Maximum number of logs that are opened at the same time. It limits the files and reads in flight.
const OPENING_MAX: usize = 32;

/// New settings take about as long as this number of lookups, because they may have to be resolved for each topic.
const STEPS_OF_A_SETTING: usize = 8;

/// Resolves the configuration of each topic once. All partitions of the topic share it.
struct TopicConfigs<'a> {
    resolve: &'a ResolveConfig,
    image: &'a MetadataImage,
    known: HashMap<TopicId, Rc<PartitionConfig>>,
}

impl TopicConfigs<'_> {
    fn of(&mut self, id: TopicId, name: &str) -> Rc<PartitionConfig> {
        // A partition knows only the public name of a hidden topic.
        let name = || self.image.topic_name(id).map_or(name, |name| &**name);
        self.known.entry(id).or_insert_with(|| Rc::new((self.resolve)(self.image, name()))).clone()
    }
}

/// All partitions that a shard owns.
pub struct PartitionManager<D: Disk> {
    shard: ShardId,
    owners: Rc<Owners>,
    /// The logs that leave for other shards.
    pub departures: super::lifecycle::shard_move::Departures,
    pub(super) broker: BrokerId,
    stores: Stores<D>,
    pub(super) resolve: ResolveConfig,
    metrics: Rc<ShardMetrics>,
    partitions: RefCell<HashMap<TopicPartition, Rc<Partition<D>>>>,
    /// The keys of that table, for walks that outlast a change of it.
    in_order: RefCell<BTreeSet<TopicPartition>>,
    /// Partitions whose files cannot be used. This does not affect other partitions.
    pub(super) fenced: RefCell<HashSet<TopicPartition>>,
    /// Fenced partitions that are not damaged: their disk was full when they were created, hangs or is offline.
    pub(super) roomless: RefCell<HashSet<TopicPartition>>,
    /// The replicas of deleted topics that are not open; see `lifecycle/deleted_topics.rs`.
    pub(super) resting: RefCell<BTreeMap<TopicPartition, bool>>,
    /// The task that closes their logs.
    pub(super) closer: crate::runtime::credits::WakerCell,
    /// Replicas that have come to this node or left it, and are not open; see `lifecycle/reassignment.rs`.
    pub(super) moved: RefCell<BTreeSet<TopicPartition>>,
    /// Those that wait until their logs are compared with their leaders'.
    pub(super) passed_over: super::lifecycle::deletion_hold::PassedOver,
    pub(super) due_cuts: super::lifecycle::cuts::DueCuts,
    /// Those that are being emptied or opened.
    pub(super) settling: RefCell<BTreeSet<TopicPartition>>,
    /// The newest image, which the partitions match or are being changed to.
    image: RefCell<Arc<MetadataImage>>,
    replicator: RefCell<Option<Weak<dyn Replicator<D>>>>,
    /// Until this time, appends to partitions with followers wait for the next leader, because this node is stopping.
    pub held_until: Cell<Option<Instant>>,
    /// Locked while partitions are opened, changed or deleted.
    pub(super) changes: Mutex<()>,
    /// The queues of the batches that wait.
    pub(super) order: AppendOrder,
    /// The node's recent refusals of idempotent producers.
    pub(super) refused: Arc<RefusedBatches>,
    pub(super) watches: super::read::watch_list::WatchLists<D>,
    /// Set when the shard exists.
    pub ask_coordinator: OnceCell<AskCoordinator>,
    /// Likewise.
    pub ask_replicas: OnceCell<AskReplicas>,
    /// Likewise.
    pub catch_up: OnceCell<super::append::schema_check::CatchUpForAppend>,
    /// Likewise.
    pub objective: OnceCell<Rc<Objective>>,
    /// Likewise, on a node with a store for tiered topics.
    pub tiering: OnceCell<Rc<crate::tier::Tiering>>,
    /// Those whose retention has become tighter, until a round has applied it.
    pub shortened: RefCell<BTreeSet<TopicPartition>>,
    /// Grows with each change of the metadata that has left such partitions.
    pub shortenings: Watermark<i64>,
    /// Cost of the last group commit. A finished produce request uses it to divide its wait among the stages.
    pub frame_cost: Cell<FrameCost>,
}

impl<D: Disk> PartitionManager<D> {
    /// An empty manager over a shard's store. It shares the table of refusals with the node's other shards.
    pub fn new(
        shard: ShardId,
        layout: impl Into<Layout>,
        broker: BrokerId,
        stores: impl Into<Stores<D>>,
        resolve: ResolveConfig,
        metrics: Rc<ShardMetrics>,
        refused: Arc<RefusedBatches>,
    ) -> PartitionManager<D> {
        PartitionManager {
            shard,
            owners: Rc::new(Owners::new(shard, layout.into())),
            departures: Default::default(),
            broker,
            stores: stores.into(),
            settling: RefCell::default(),
            resolve,
            metrics,
            partitions: RefCell::new(HashMap::new()),
            in_order: RefCell::default(),
            fenced: RefCell::default(),
            roomless: RefCell::default(),
            resting: RefCell::default(),
            closer: Default::default(),
            moved: RefCell::default(),
            passed_over: Default::default(),
            due_cuts: Default::default(),
            image: RefCell::new(Arc::new(MetadataImage::empty())),
            replicator: RefCell::default(),
            held_until: Cell::new(None),
            changes: Mutex::default(),
            order: AppendOrder::default(),
            refused,
            watches: Default::default(),
            ask_coordinator: OnceCell::new(),
            ask_replicas: OnceCell::new(),
            catch_up: OnceCell::new(),
            objective: OnceCell::new(),
            tiering: OnceCell::new(),
            shortened: RefCell::default(),
            shortenings: Watermark::new(0),
            frame_cost: Cell::new(FrameCost { bytes: 0, entries: 0, queued_ns: 0, write_ns: 0, flush_ns: 0 }),
        }
    }

    /// The shard's stores.
    pub fn stores(&self) -> &Stores<D> {
        &self.stores
    }

    /// Which shard serves a partition.
    pub fn owners(&self) -> &Rc<Owners> {
        &self.owners
    }

    /// The shard's metrics.
    pub fn metrics(&self) -> &ShardMetrics {
        &self.metrics
    }

    /// Number of partitions.
    pub fn len(&self) -> usize {
        self.partitions.borrow().len()
    }

    /// True when there are no partitions.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The partitions whose files cannot be used, unless they rest.
    pub(super) fn unusable(&self) -> Vec<TopicPartition> {
        let image = self.image.borrow();
        self.fenced.borrow().iter().copied().filter(|id| !image.is_resting(*id)).collect()
    }

    /// Their number.
    pub(crate) fn fenced_count(&self) -> usize {
        self.unusable().len()
    }

    /// The partitions whose files are damaged.
    pub fn fenced_ids(&self) -> Vec<TopicPartition> {
        let mut ids = self.unusable();
        ids.retain(|id| !self.roomless.borrow().contains(id));
        ids.sort_unstable();
        ids
    }

    /// Looks up a partition. The error is KAFKA_STORAGE_ERROR if its files cannot be used, NOT_LEADER_OR_FOLLOWER if only other nodes have
    /// it or it is on its way between two shards, and UNKNOWN_TOPIC_OR_PARTITION otherwise.
    #[inline]
    pub fn get(&self, id: TopicPartition) -> Result<Rc<Partition<D>>, ErrorCode> {
        let found = self.partitions.borrow().get(&id).cloned();
        found.ok_or_else(|| self.why_missing(id))
    }

    #[cold]
    fn why_missing(&self, id: TopicPartition) -> ErrorCode {
        match self.image.borrow().partition(id) {
            _ if self.fenced.borrow().contains(&id) => ErrorCode::KafkaStorageError,
            Some(partition) if !partition.replicas.contains(&self.broker) || !self.owners.serves(id) => ErrorCode::NotLeaderOrFollower,
            _ => ErrorCode::UnknownTopicOrPartition,
        }
    }

    /// The leader to name to a client that gets `error` (KIP-951).
    pub(crate) fn leader_for(&self, id: TopicPartition, error: ErrorCode) -> Option<CurrentLeader> {
        let excluded = match error {
            ErrorCode::NotLeaderOrFollower => self.broker,
            ErrorCode::FencedLeaderEpoch => BrokerId::NONE,
            _ => return None,
        };
        let image = self.image.borrow();
        let partition = image.partition(id).filter(|partition| partition.leader != BrokerId::NONE && partition.leader != excluded)?;
        // A client that has seen the epochs of a standby would ignore the leaders of the live site.
        if image.standby().is_some() {
            return None;
        }
        Some(CurrentLeader { id: partition.leader, epoch: partition.leader_epoch })
    }

    /// The newest image. During a publication it is newer than the one that requests see.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.borrow().clone()
    }

    /// Reports all further changes to `replicator`, for as long as that exists.
    pub(crate) fn replicate_with(&self, replicator: Weak<dyn Replicator<D>>) {
        *self.replicator.borrow_mut() = Some(replicator);
    }

    /// `None` on a node that runs alone.
    #[inline]
    pub(super) fn replicator(&self) -> Option<Rc<dyn Replicator<D>>> {
        self.replicator.borrow().as_ref()?.upgrade()
    }

    pub(super) fn assigned(&self, partition: &Partition<D>) {
        self.note_due_cut(partition);
        if let Some(replicator) = self.replicator() {
            replicator.assigned(partition);
        }
    }

    /// The partition with the lowest id above `last`.
    pub(super) fn first_after(&self, last: Option<TopicPartition>) -> Option<Rc<Partition<D>>> {
        let from = last.map_or(Bound::Unbounded, Bound::Excluded);
        let id = *self.in_order.borrow().range((from, Bound::Unbounded)).next()?;
        Some(Rc::clone(&self.partitions.borrow()[&id]))
    }

    /// All partitions, in no particular order. Work that recurs uses `walk`, which does not hold the shard.
    pub fn all(&self) -> Vec<Rc<Partition<D>>> {
        let mut all: Vec<_> = self.partitions.borrow().values().cloned().collect();
        // The order of the table differs from run to run, and a seed must repeat its run.
        if crate::runtime::simulation::is_running() {
            all.sort_unstable_by_key(|partition| partition.id);
        }
        all
    }

    /// Changes the partitions of this shard to match `image`, and checks only those in `delta`. It yields to other tasks in between. Until
    /// it returns, some partitions match the image and others do not, as between any two shards.
    pub async fn apply(&self, image: &Arc<MetadataImage>, delta: &MetadataDelta) -> Result<(), StorageError> {
        let _changes = self.changes.lock().await;
        // A reload of the configuration may have waited for a publication. Its older `min.insync.replicas` must not meet the newer ISR.
        if image.position.index >= self.image.borrow().position.index {
            *self.image.borrow_mut() = Arc::clone(image);
        }
        let image = &*self.image();
        let mut configs = TopicConfigs { resolve: &self.resolve, image, known: HashMap::new() };
        let mut pace = Pace::new();
        // Nothing moves before replication has begun, and a node that runs alone may have the metadata of a cluster.
        if self.replicator().is_some() && delta.configs_changed.contains(&ConfigResource::broker(self.broker)) {
            self.owners.follow(image.moved_shards(self.broker));
        }
        for &id in delta.tiers_changed.iter().filter(|id| self.owners.holds(**id)) {
            pace.step().await;
            self.get(id).iter().for_each(|partition| partition.set_tier_entry(image.tiers.of(id)));
        }
        // Roles come next, because clients wait for new leaders.
        for &id in &delta.partitions_changed {
            pace.step().await;
            if planted!(LogTakenAtOnce) && self.owners.of(id) == self.shard && !self.owners.holds(id) {
                self.stores.open_log_unloaded(id, Default::default()).await?;
            }
            let Some(changed) = image.partition(id).filter(|_| self.owners.holds(id)) else { continue };
            if self.owners.of(id) != self.shard && self.get(id).is_ok() {
                self.send_away(id);
                continue;
            }
            if let Ok(partition) = self.get(id) {
                // A node that joins the ISR may be new, or have another rack.
                let has_racks = partition.config().racks.min() > 1 || partition.config().commit.is_some();
                let is_current = delta.configs_changed.is_empty() && !delta.features_changed && !has_racks;
                let config = if is_current { partition.config() } else { configs.of(id.topic, &partition.topic) };
                self.change(&partition, changed, config);
                pace.steps(STEPS_OF_A_SETTING).await;
            }
            let has_moved = match changed.replicas.contains(&self.broker) {
                true => !self.partitions.borrow().contains_key(&id) && !self.fenced.borrow().contains(&id) && !self.rests(id),
                false => self.remove(id),
            };
            if has_moved {
                self.moved.borrow_mut().insert(id);
            }
        }
        for topic in delta.topics_deleted.values() {
            for index in 0..topic.partitions.len() as i32 {
                let id = TopicPartition { topic: topic.id, partition: index };
                if self.remove(id) {
                    self.stores.delete_log(id).await?;
                }
                pace.steps(STEPS_OF_A_CLOSING).await;
            }
        }
        self.void_earlier_lives().await;
        let mut wanted = Vec::new();
        for &id in delta.partitions_created.union(&delta.partitions_changed) {
            pace.step().await;
            if self.owners.holds(id)
                && let Some(topic) = image.topic(id.topic)
                && topic.partition(id.partition).is_some_and(|partition| partition.replicas.contains(&self.broker))
                && !self.partitions.borrow().contains_key(&id)
            {
                // A fenced log whose entry is no longer known would begin empty.
                let is_retried = self.fenced.borrow().contains(&id) && !delta.topics_renamed.contains(&id.topic);
                match (delta.partitions_created.contains(&id), image.is_resting(id)) {
                    (true, true) => self.rest(id, false),
                    (is_new, false) if is_new || is_retried || self.rests(id) => wanted.push((id, topic.clone())),
                    _ => {}
                }
            }
        }
        for some in wanted.chunks(OPENING_MAX) {
            let opened = some.iter().map(|(id, topic)| self.open(*id, topic, configs.of(topic.id, &topic.name)));
            futures_util::future::try_join_all(opened).await?;
            pace.steps(STEPS_PER_TURN).await;
        }
        self.reconfigure(image, delta, &mut configs, &mut pace).await;
        if !self.shortened.borrow().is_empty() {
            self.shortenings.advance(self.shortenings.get() + 1);
        }
        self.rest_deleted(image, delta, &mut pace).await;
        if let Some(replicator) = self.replicator() {
            replicator.published(delta);
        }
        Ok(())
    }

    fn change(&self, partition: &Partition<D>, changed: &PartitionImage, config: Rc<PartitionConfig>) {
        let (before, led) = (partition.isr(), partition.as_leader(|_| ()).is_some());
        self.note_shortening(partition, &config);
        partition.apply_metadata(changed, config);
        if led && changed.leader == self.broker {
            self.metrics.add(Counter::IsrShrinks, before.iter().any(|id| !changed.isr.contains(id)).into());
            self.metrics.add(Counter::IsrExpands, changed.isr.iter().any(|id| !before.contains(id)).into());
        }
        self.assigned(partition);
    }

    /// A preview has said that the expired records go at once. A topic that opens after an import has had none.
    fn note_shortening(&self, partition: &Partition<D>, new: &PartitionConfig) {
        let old = partition.config();
        let is_tighter = |old_limit: i64, limit: i64| limit >= 0 && (!old.log.cleanup_policy.delete || !(0..=limit).contains(&old_limit));
        let keeps_less = is_tighter(old.log.retention_ms, new.log.retention_ms)
            || is_tighter(old.log.retention_bytes, new.log.retention_bytes)
            || old.log.ages_from_arrival && !new.log.ages_from_arrival;
        if keeps_less && new.log.cleanup_policy.delete && old.closed.is_none() {
            self.shortened.borrow_mut().insert(partition.id);
        }
    }

    /// Applies changed settings to the partitions of the topics in `delta`, or to all partitions if a broker's settings have changed.
    async fn reconfigure(&self, image: &MetadataImage, delta: &MetadataDelta, configs: &mut TopicConfigs<'_>, pace: &mut Pace) {
        let of_kind = |kind: ConfigResourceKind| delta.configs_changed.iter().filter(move |resource| resource.kind == kind);
        // A node whose defaults are not known holds retention back, from its registration to its removal.
        let has_unknown_node = delta.brokers_changed.iter().any(|id| image.is_cluster() && keeping::reported(image, *id).is_none());
        let concerned: Vec<Rc<Partition<D>>> =
            if has_unknown_node || delta.features_changed || of_kind(ConfigResourceKind::Broker).next().is_some() {
                self.all()
            } else {
                let mut concerned = Vec::new();
                for topic in of_kind(ConfigResourceKind::Topic).filter_map(|resource| image.topic_by_any_name(&resource.name)) {
                    for index in 0..topic.partitions.len() as i32 {
                        concerned.extend(self.get(TopicPartition { topic: topic.id, partition: index }).ok());
                        pace.step().await;
                    }
                }
                concerned
            };
        for partition in concerned {
            let config = configs.of(partition.id.topic, &partition.topic);
            if partition.config() != config {
                self.note_shortening(&partition, &config);
                partition.set_config(config);
                self.replicator().inspect(|replicator| replicator.reconfigured(&partition));
            }
            pace.steps(STEPS_OF_A_SETTING).await;
        }
    }

    pub(super) async fn open(&self, id: TopicPartition, topic: &Arc<TopicImage>, config: Rc<PartitionConfig>) -> Result<(), StorageError> {
        assert_ne!(self.owners.stay(id), Stay::Elsewhere, "partition {id} is opened on a shard that does not have its log");
        if self.owners.stay(id) == Stay::Leaving {
            return Ok(());
        }
        let Some(partition_image) = topic.partition(id.partition) else { return Ok(()) };
        let is_proven = self.resting.borrow_mut().remove(&id).unwrap_or(true);
        let opened = match config.closed.is_some_and(|closed| closed.is_reborn) {
            true if self.stores.has_remains_of(id.topic) => {
                self.wait_for_disk(id);
                return Ok(());
            }
            true => Box::pin(self.stores.renew_log(id, config.log.clone())).await,
            false => self.stores.open_log_unloaded(id, config.log.clone()).await,
        };
        let log = match opened {
            Ok(log) => log,
            Err(error) if error.is_disk_full() && !self.stores.has_saved(id) => {
                if self.roomless.borrow_mut().insert(id) {
                    tracing::error!(partition = %id, topic = %topic.name, %error, "disk full: the partition is opened when there is space");
                }
                self.fenced.borrow_mut().insert(id);
                return Ok(());
            }
            Err(error) if (error.is_of_one_log() || error.is_disk_full()) && self.stores.trouble_of(id) != Some(Trouble::Offline) => {
                tracing::error!(
                    partition = %id, topic = %topic.name, %error,
                    "the partition is offline and its files are not changed: see `coreline log verify`, restore them and start again, or delete the topic"
                );
                self.fenced.borrow_mut().insert(id);
                return Ok(());
            }
            // The shard is stopping. The next start opens the partition.
            Err(StorageError::Closed) => return Ok(()),
            Err(_) if self.stores.node().are_several() => {
                self.wait_for_disk(id);
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        if self.owners.of(id) != self.shard {
            self.send_away(id);
            return Ok(());
        }
        if self.image().is_resting(id) {
            self.remove(id);
            self.rest(id, false);
            return Ok(());
        }
        let name = match topic.is_deleted() {
            true => Arc::clone(&config.name),
            false => Arc::clone(self.image().public_name(topic)),
        };
        let tiered = super::tier::TierState::new(self.image().tiers.of(id));
        let partition = Partition::new(id, name, self.broker, partition_image, config, log, (tiered, is_proven));
        self.partitions.borrow_mut().insert(id, Rc::clone(&partition));
        self.in_order.borrow_mut().insert(id);
        if self.roomless.borrow_mut().remove(&id) {
            self.fenced.borrow_mut().remove(&id);
        }
        self.assigned(&partition);
        Ok(())
    }

    /// Tries again to open partitions that could not be created because the disk was full.
    pub async fn open_roomless(&self) -> Result<(), StorageError> {
        let ids: Vec<TopicPartition> =
            self.roomless.borrow().iter().copied().filter(|id| self.stores.trouble_of(*id) < Some(Trouble::Hung)).collect();
        for id in ids {
            // The lock keeps out deletions and new settings.
            let _changes = self.changes.lock().await;
            if self.fenced.borrow().contains(&id) {
                self.void_earlier_lives().await;
                let image = self.image();
                let Some(topic) = image.topic(id.topic) else { continue };
                self.open(id, topic, Rc::new((self.resolve)(&image, &topic.name))).await?;
                if !self.partitions.borrow().contains_key(&id) && !self.rests(id) {
                    continue;
                }
                self.fenced.borrow_mut().remove(&id);
            }
            self.roomless.borrow_mut().remove(&id);
        }
        Ok(())
    }

    /// Closes a partition. True if this shard had it, usable or not.
    pub(super) fn remove(&self, id: TopicPartition) -> bool {
        let gone = self.partitions.borrow_mut().remove(&id);
        self.shortened.borrow_mut().remove(&id);
        let was_listed = self.in_order.borrow_mut().remove(&id);
        assert_eq!(was_listed, gone.is_some(), "partition {id} was in only one of the shard's two tables");
        if let Some(partition) = &gone {
            partition.close();
            self.assigned(partition);
        }
        let has_rested = self.resting.borrow_mut().remove(&id).is_some();
        self.fenced.borrow_mut().remove(&id) || gone.is_some() || has_rested
    }

    /// Ends every wait, because the shard is stopping or its log directory accepts no more writes.
    pub fn close(&self) {
        self.all().iter().for_each(|p| p.close());
    }
}
