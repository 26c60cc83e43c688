//! `Partition`: a partition on its owner shard, with its log, its role, its configuration and its high watermark.
//!
//! A partition lives on one shard as `Rc<Partition<D>>`. Code between two awaits is the critical section, so no lock is needed.
//! `manager.rs` creates, changes and deletes partitions as the metadata requires, and `serve.rs` answers the requests to them.
//!
//! | folder | subject |
//! |---|---|
//! | `append/` | validating, ordering, appending and acknowledging batches |
//! | `read/` | fetches, lookups and watches |
//! | `replica/` | the leader's and the follower's side of replication |
//! | `isr/` | which followers are in sync |
//! | `election/` | changes of the leader |
//! | `transaction/` | transactional producers and the last stable offset |
//! | `lifecycle/` | closing, moving, trimming and deleting |
//! | `tier/` | remote storage |

pub mod append;
pub mod election;
pub mod isr;
pub mod led;
pub mod lifecycle;
pub mod load;
pub mod manager;
pub mod messages;
pub mod owners;
pub mod read;
mod relations;
pub mod replica;
pub mod role;
pub mod serve;
pub mod tier;
pub mod transaction;
pub mod walk;

pub use coreline_metadata::claim;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_storage::Log;
use coreline_storage::config::{CleanupPolicy, DurabilityClass, LogConfig};
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};
use coreline_wire::record::attributes::Compression;
use futures_util::FutureExt;
use futures_util::future::Shared;

pub use manager::PartitionManager;

use crate::config::tiering::TierRules;
use crate::config::{Config, effective};
use crate::error::storage_error_code;
use crate::metadata::deleted::{Past, former_name};
use crate::metadata::image::is_coordinator_topic;
use crate::metadata::racks::RackRules;
use crate::metadata::slack::CommitRule;
use crate::metadata::{MetadataImage, PartitionImage};
use crate::purgatory::Watermark;
use crate::runtime::task_queue::{self, Queue, Task};
use crate::runtime::{busy, clock};
use crate::time;
use election::comparison::Comparison;
use election::succession::Trust;
use lifecycle::closed::Closed;
use replica::changes::{Changes, Number};
use replica::divergence::LogShape;
use replica::throttle::ThrottledReplicas;
use role::{LostLeads, Role};

/// The configuration of a partition, derived from the settings of its topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionConfig {
    /// The name by which people know the topic now; empty for a topic that the image lacks.
    pub(crate) name: Arc<str>,
    /// Configuration of the log.
    pub log: LogConfig,
    /// `min.insync.replicas`.
    pub min_insync_replicas: i32,
    /// `min.insync.racks`, with the racks of the nodes. It must come from the same image as the ISR.
    pub(crate) racks: RackRules,
    /// Set if a batch may be committed without a late follower. Its racks must come from that image too.
    pub(crate) commit: Option<CommitRule>,
    /// `compression.type`: the codec of stored batches, or `None` to keep the producer's codec.
    pub compression: Option<Compression>,
    /// `compression.*.level` of that codec, `None` for its default.
    pub compression_level: Option<i32>,
    /// `max.decompressed.message.bytes`.
    pub record_bytes_max: i32,
    /// `leader.replication.throttled.replicas`.
    pub throttled_leaders: ThrottledReplicas,
    /// `follower.replication.throttled.replicas`.
    pub throttled_followers: ThrottledReplicas,
    /// `replica.slow.eviction.enable`.
    pub evicts_slow_followers: bool,
    /// Set while the topic is closed to clients.
    pub closed: Option<Closed>,
    /// Set if the topic has belonged to a standby that has named offsets of it.
    pub(crate) bounds: Option<Arc<coreline_metadata::standby::Bounds>>,
    /// Set if the topic was ever deleted.
    pub(crate) past: Option<Arc<Past>>,
    /// A producer may have sent batches that the log lacks: the topic was deleted once, or is a copy that a takeover has opened.
    pub(crate) may_lack_batches: bool,
    /// The last of these.
    pub(crate) is_taken_over: bool,
    /// Set if the topic validates the schema ids of records.
    pub schemas: Option<append::schema_check::SchemaRules>,
    /// Set if the topic has a tier.
    pub tier: Option<TierRules>,
}

/// Names the records that retention has removed.
pub fn log_retention(topic: &str, partition: i32, offsets: std::ops::Range<Offset>) {
    let (first_offset, last_offset) = (offsets.start.get(), offsets.end.get() - 1);
    tracing::info!(%topic, partition, first_offset, last_offset, "retention removed records");
}

impl PartitionConfig {
    /// Derives the configuration from the effective settings of a topic.
    pub fn of_topic(config: &Config, image: &MetadataImage, topic: &str) -> PartitionConfig {
        let settings = effective::topic_settings(config, image, topic);
        let bounds = image.topic_id(topic).and_then(|id| image.imports.standby.bounds.get(&id)).cloned();
        let past = image.topic_id(topic).and_then(|id| image.past(id)).cloned();
        let is_taken_over = image.has_taken_over() && bounds.as_ref().is_some_and(|bounds| !bounds.forks.is_empty());
        // The value `producer` is not a codec and gives `None`.
        let compression = Compression::from_name(&settings.compression_type);
        let mut log = LogConfig {
            producer_id_expiration_ms: effective::producer_id_expiration_ms(config, image),
            ages_from_arrival: !image.topic_config(topic).is_some_and(|own| own.contains_key("retention.ms")),
            ..effective::log_config(config, topic, &settings)
        };
        if is_coordinator_topic(topic) {
            // Ignore the topic's setting: deletion by age or size would lose the offsets of active groups, or open transactions.
            log.cleanup_policy = CleanupPolicy { delete: false, compact: true };
        }
        let closed = Closed::of(image, topic, log.cleanup_policy.compact);
        if let Some(closed) = closed {
            // The log start follows the source's, but a standby has to compact by itself.
            log.cleanup_policy =
                CleanupPolicy { delete: false, compact: closed.is_compacted && closed.is_of_standby && closed.is_filling() };
            // The source is given up as soon as the copy is acknowledged.
            if !closed.is_deleted && !crate::planted::planted!(ImportNotFlushed) {
                log.durability = DurabilityClass::Durable;
            }
        }
        let tier = TierRules::of(image, topic, &settings);
        if tier.is_some() {
            // `tier/expiry.rs` decides what goes, because it knows what is uploaded.
            log.cleanup_policy = CleanupPolicy { delete: false, compact: false };
        }
        let name = image.topic_by_any_name(topic).map_or("", |topic| former_name(image.public_name(topic)));
        PartitionConfig {
            name: Arc::from(name),
            log,
            tier,
            closed,
            bounds,
            may_lack_batches: past.is_some() || is_taken_over,
            is_taken_over,
            past,
            schemas: append::schema_check::SchemaRules::of(&settings),
            min_insync_replicas: settings.min_insync_replicas,
            racks: RackRules::of(image, topic),
            // An import gives up its source for the copy, and a deleted topic may rest before a slack can end.
            commit: CommitRule::of(image, topic).filter(|_| closed.is_none()),
            evicts_slow_followers: settings.replica_slow_eviction_enable,
            compression,
            record_bytes_max: settings.max_decompressed_message_bytes,
            compression_level: compression.and_then(|codec| settings.compression_level(codec)),
            throttled_leaders: ThrottledReplicas::of(&settings.leader_replication_throttled_replicas),
            throttled_followers: ThrottledReplicas::of(&settings.follower_replication_throttled_replicas),
        }
    }

    /// The size that this ISR needs for the high watermark to move.
    fn needed_in_sync(&self, assigned: &PartitionImage) -> usize {
        let min_isr = assigned.min_isr(self.min_insync_replicas);
        if crate::planted::planted!(MinRacksIgnored) { min_isr } else { self.racks.needed(&assigned.isr, min_isr) }
    }
}

/// Minimum time between two logged errors of a partition's readers or of its replication.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A subscription that is told when its partition changes.
struct Watcher {
    /// The node at the other end of its connection.
    node: BrokerId,
    number: Number,
    changes: Rc<Changes>,
}

impl Watcher {
    fn tell(&self) {
        self.changes.push(self.number);
    }
}

/// One partition of which this shard has a replica.
pub struct Partition<D: Disk> {
    /// Topic id and number.
    pub id: TopicPartition,
    /// Name of its topic when it was opened, for the log. See [`Partition::name`].
    pub topic: Arc<str>,
    /// Its log.
    pub log: Log<D>,
    /// The records below this offset are committed. Consumers can read them, and acks=all waits for this offset.
    pub high_watermark: Watermark,
    /// Records below this offset satisfy the topic's durability class on this node (flushed, unless the topic requires less). acks=1 waits
    /// for this offset.
    pub ack_end: Watermark,
    /// acks=1 also waits for this offset. It is `Offset::MAX` except during a planned change of leader.
    acks_limit: Watermark,
    /// The last stable offset, for readers of committed records. Only kept up to date while they wait for it.
    stable: Watermark,
    notes: RefCell<transaction::Notes>,
    /// The next round of `replication/isr_keeper.rs` looks at it.
    pub is_watched: Cell<bool>,
    /// The time for which `replication/commit_waits.rs` lists it; `u64::MAX` for none.
    pub(crate) due_us: Cell<u64>,
    /// Bytes that it has appended as a leader with followers.
    appended_bytes: Cell<u64>,
    /// Its bytes and requests, for the balancer.
    work: Cell<u64>,
    /// When an operator last chose its disk.
    placed_at: Cell<Option<Instant>>,
    broker: BrokerId,
    role: RefCell<Role>,
    trust: RefCell<Trust>,
    /// Set while it is elected and the slack says that it may lack committed records.
    comparison: RefCell<Option<Box<Comparison>>>,
    /// When this replica learnt of the present leader epoch, if the leader was alone in the ISR then.
    lone_election_us: Cell<Option<u64>>,
    absence: Cell<replica::follower::Absence>,
    only_copy: replica::only_copy::Keeping,
    /// What the leader of an epoch has told of its producers.
    producer_ages: Cell<Option<(LeaderEpoch, coreline_storage::log::producer_state::ProducerAges)>>,
    copy_flush: Cell<isr::new_replica::CopyFlush>,
    /// The partition in the newest metadata.
    assigned: RefCell<PartitionImage>,
    lost_leads: Cell<LostLeads>,
    follower_wait: Cell<replica::follower_wait::FollowerWait>,
    /// Set from the first record whose wait for its readers no Produce request shows.
    unreadable: RefCell<Option<Box<read::read_delay::Unreadable>>>,
    /// On the leader one for each subscribed follower, on a follower its own.
    watchers: RefCell<Vec<Watcher>>,
    tiered: tier::TierState,
    /// The log is being truncated or emptied.
    repairing: Cell<bool>,
    config: RefCell<Rc<PartitionConfig>>,
    error_log: time::LogLimit,
    /// Appends that wait for room in the journal or the tail.
    space_waiters: Cell<u32>,
    /// When an append last stopped waiting for room or for the log's load.
    disk_waited_us: Cell<u64>,
    /// The task that loads the log for its first append, and its start.
    loading: RefCell<Option<(Shared<Task<Result<(), ErrorCode>>>, Instant)>>,
}

impl<D: Disk> Partition<D> {
    /// Creates a partition from an opened log, with the role that the metadata assigns to this node.
    fn new(
        id: TopicPartition,
        topic: Arc<str>,
        broker: BrokerId,
        image: &PartitionImage,
        config: Rc<PartitionConfig>,
        log: Log<D>,
        (tiered, is_proven): (tier::TierState, bool),
    ) -> Rc<Partition<D>> {
        // Start with the high watermark from before the restart. If this node is the only in-sync replica, the high watermark then moves to
        // the end of its log at once.
        let high_watermark = log.recovered_high_watermark();
        log.set_high_watermark(high_watermark);
        let partition = Rc::new(Partition {
            id,
            topic,
            high_watermark: Watermark::new(high_watermark),
            ack_end: Watermark::new(log.ack_end_offset()),
            acks_limit: Watermark::new(Offset::MAX),
            stable: Watermark::new(Offset::ZERO),
            notes: RefCell::default(),
            is_watched: Cell::new(false),
            due_us: Cell::new(u64::MAX),
            appended_bytes: Cell::new(0),
            work: Cell::new(0),
            placed_at: Cell::new(None),
            broker,
            role: RefCell::new(Role::follower(LeaderEpoch::NONE)),
            trust: RefCell::new(Trust::at_opening(image, broker, is_proven)),
            comparison: RefCell::default(),
            lone_election_us: Cell::new(None),
            absence: Cell::default(),
            only_copy: replica::only_copy::Keeping::default(),
            producer_ages: Cell::default(),
            copy_flush: Cell::default(),
            assigned: RefCell::new(image.clone()),
            lost_leads: Cell::default(),
            follower_wait: Cell::default(),
            unreadable: RefCell::default(),
            watchers: RefCell::default(),
            tiered,
            repairing: Cell::new(false),
            config: RefCell::new(config),
            error_log: Default::default(),
            space_waiters: Cell::new(0),
            disk_waited_us: Cell::new(0),
            loading: RefCell::default(),
            log,
        });
        partition.take_role();
        let weak = Rc::downgrade(&partition);
        partition.log.on_ack_end(move |end| {
            if let Some(partition) = weak.upgrade() {
                partition.local_end(end);
            }
        });
        let weak = Rc::downgrade(&partition);
        partition.log.on_log_start(move || weak.upgrade().iter().for_each(|partition| partition.high_watermark.tell_listeners()));
        partition
    }

    /// Applies a change of leader, epoch, ISR or replicas, together with the configuration from the same metadata image.
    fn apply_metadata(&self, image: &PartitionImage, config: Rc<PartitionConfig>) {
        *self.assigned.borrow_mut() = image.clone();
        self.set_config(config);
    }

    /// Brings the role to what the metadata and the configuration say, and ends the waits that this decides.
    fn take_role(&self) {
        let (assigned, mut role) = (self.assigned.borrow(), self.role.borrow_mut());
        let (led, epoch, high_watermark) = (role.leader().is_some(), role.epoch(), self.high_watermark.get());
        let min_isr = self.config.borrow().needed_in_sync(&assigned);
        // A node that is elected during a repair leads when that has ended.
        if !(self.repairing.get() && assigned.leader == self.broker) {
            let awaits_reset = assigned.leader == self.broker && (!led && self.is_behind_tier() || self.void_from().is_some());
            let compares = self.update_comparison(&assigned);
            match self.update_trust(&assigned, &role) || compares || awaits_reset {
                true => role.stand_by(assigned.leader_epoch),
                false => role.apply(self.broker, &assigned, min_isr, self.log.position(), high_watermark, time::monotonic_us()),
            }
        }
        if let Some(leader) = role.leader_mut() {
            leader.want_slack(self.config.borrow().commit.as_ref(), self.slack_with(&assigned.isr));
        }
        self.log.set_has_tier(self.has_tier());
        self.log.compact_below(self.settled_end());
        // Followers hold them too, because any of them may be the leader when the absent replica returns.
        self.log.hold_deletions(assigned.isr.len() < assigned.replicas.len());
        if assigned.isr.contains(&self.broker) && !self.repairing.get() {
            self.absence.set(replica::follower::Absence::Watched);
        }
        let leads = role.leader().is_some();
        if led && !leads {
            self.lost_leads.set(LostLeads { count: self.lost_leads.get().count + 1, high_watermark });
        }
        let is_new = led != leads || epoch != role.epoch();
        let ends_waits = is_new || if leads { assigned.isr.len() < min_isr } else { !assigned.isr.contains(&self.broker) };
        drop((assigned, role));
        self.tell_watchers();
        if is_new {
            self.watchers.borrow_mut().clear();
            self.unreadable.take();
            self.settle_lone_end(led && !leads);
        }
        self.check_role();
        self.move_high_watermark();
        if ends_waits {
            self.high_watermark.interrupt();
            self.stable.interrupt();
            self.ack_end.interrupt();
        }
    }

    /// Notes that this node's log satisfies its durability class up to `end`.
    #[inline]
    fn local_end(&self, end: Offset) {
        // A repair sets both offsets when it ends.
        if self.repairing.get() {
            return;
        }
        self.ack_end.advance(end);
        self.move_high_watermark();
        if matches!(*self.role.borrow(), Role::Follower(_)) {
            self.tell_watchers();
        }
    }

    fn move_high_watermark(&self) {
        if self.repairing.get() {
            return;
        }
        let (mut role, before) = (self.role.borrow_mut(), self.high_watermark.get());
        let high_watermark = role.high_watermark(self.ack_end.get(), before);
        assert!(high_watermark >= before, "partition {}: the high watermark falls from {before} to {high_watermark}", self.id);
        let (awaited, wait) = (role.leader().and_then(replica::leader::LeaderState::awaited), self.follower_wait.get());
        if awaited.is_some() || wait.is_running() {
            self.follower_wait.set(wait.after(awaited, high_watermark > before, busy::resumed_us()));
        }
        if high_watermark > before {
            self.log.set_high_watermark(high_watermark);
            self.high_watermark.advance(high_watermark);
            self.time_readable(high_watermark);
            if self.stable.waiting() > 0 {
                self.move_stable();
            }
            if let Some(leader) = role.leader() {
                // A message for each move would cost half as much again as the records, so only followers with consumers get one.
                for watcher in self.watchers.borrow().iter() {
                    if leader.serves_consumers(watcher.node) { watcher.tell() } else { watcher.changes.defer(watcher.number) }
                }
            }
        }
        let acks_limit = role.leader().map_or(Offset::MAX, replica::leader::LeaderState::acks_limit);
        if acks_limit < self.acks_limit.get() {
            self.acks_limit.reset(acks_limit);
        } else {
            self.acks_limit.advance(acks_limit);
        }
        self.check_offsets(&role);
    }

    /// Makes the replica connections of this partition look at it.
    pub(crate) fn tell_watchers(&self) {
        self.watchers.borrow().iter().for_each(Watcher::tell);
    }

    /// The leader epoch.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.role.borrow().epoch()
    }

    /// The largest epoch that is not above `epoch`, and its end offset. The current epoch ends at the end of the log, even if it has no
    /// records. Returns `(-1, -1)` for future epochs.
    pub fn epoch_end_offset(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.epoch_end_with_tier(epoch, self.log.epoch_end_offset(epoch, self.leader_epoch()))
    }

    /// Number of assigned replicas, in sync or not.
    pub fn replica_count(&self) -> usize {
        self.assigned.borrow().replicas.len()
    }

    /// The published ISR.
    pub fn isr(&self) -> Arc<[BrokerId]> {
        Arc::clone(&self.assigned.borrow().isr)
    }

    /// True if coordinators write this log. It may use the reserve of a full disk.
    pub fn uses_reserve(&self) -> bool {
        is_coordinator_topic(&self.topic)
    }

    /// The size of the ISR and its minimum, if this node leads and the ISR is too small for acks=all.
    #[inline(always)]
    pub(crate) fn below_min_isr(&self) -> Option<(usize, usize)> {
        self.as_leader(|leader| (leader.in_sync_count(), leader.min_isr())).filter(|(in_sync, min)| in_sync < min)
    }

    /// Returns whether to log an error now. Consumers and followers retry all the time, so this is true at most once a minute.
    pub(crate) fn should_log_error(&self) -> bool {
        self.error_log.is_due(ERROR_LOG_INTERVAL)
    }

    /// Loads the log for its first append. If this takes longer than `limit`, the load continues in the background and the result is
    /// `None`. Later callers get `None` at once until the load ends.
    pub(crate) async fn load_within(&self, limit: Duration) -> Option<Result<(), ErrorCode>> {
        let is_loading = self.loading.borrow().is_some();
        self.wait_for_load(if is_loading { Duration::ZERO } else { limit }).await
    }

    /// The same, but later callers wait too, until `limit` after the start of the load.
    async fn load_until(&self, limit: Duration) -> Option<Result<(), ErrorCode>> {
        let spent = self.loading.borrow().as_ref().map_or(Duration::ZERO, |(_, began)| time::now().saturating_duration_since(*began));
        self.wait_for_load(limit.saturating_sub(spent)).await
    }

    /// The same, but every caller waits for `limit`.
    async fn wait_for_load(&self, limit: Duration) -> Option<Result<(), ErrorCode>> {
        let known = self.loading.borrow().as_ref().map(|(loading, _)| loading.clone());
        let loading = known.unwrap_or_else(|| {
            let (log, id, topic) = (self.log.clone(), self.id, Arc::clone(&self.topic));
            let load = async move {
                log.load().await.map_err(|error| {
                    tracing::error!(partition = %id, %topic, %error, "cannot read the end of the log");
                    storage_error_code(&error)
                })
            };
            let loading = task_queue::spawn(Queue::Background, "log_load", load).shared();
            *self.loading.borrow_mut() = Some((loading.clone(), time::now()));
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

    /// The present name of its topic, which may have been deleted and brought back under another one.
    pub(crate) fn name(&self) -> Arc<str> {
        let config = self.config.borrow();
        Arc::clone(if config.name.is_empty() { &self.topic } else { &config.name })
    }

    /// Set while the topic is closed to clients.
    pub fn closed(&self) -> Option<Closed> {
        self.config.borrow().closed
    }

    /// True while batches are imported into it.
    fn is_filling(&self) -> bool {
        self.closed().is_some_and(Closed::is_filling)
    }

    /// Applies a changed configuration.
    pub fn set_config(&self, config: Rc<PartitionConfig>) {
        if self.config.borrow().log != config.log {
            self.log.update_config(config.log.clone());
        }
        let was_deleted = self.is_deleted();
        *self.config.borrow_mut() = config;
        if self.is_deleted() && !was_deleted {
            self.end_waits();
        }
        self.take_role();
    }

    /// Checks the leader epoch that a client sent (KIP-320). -1 means that it sent none.
    #[inline]
    pub fn check_epoch(&self, current_leader_epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        if self.role.borrow().leader().is_none() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        self.compare_epoch(current_leader_epoch)
    }

    #[inline]
    fn compare_epoch(&self, current_leader_epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        let epoch = self.leader_epoch();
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
        self.stable.close();
        self.ack_end.close();
        self.acks_limit.close();
        self.watchers.take().iter().for_each(Watcher::tell);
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
