//! Share groups on a shard: the I/O around the machines of `coordinator/src/share/`. Every shard has all three parts.
//!
//! ```text
//!  shard of the connection      shard of the partition               shard of the state partition, on any node
//!  handler -> session, fetch ==> serve -> queue -> batches
//!                                           `-> keeper, dead_letters ==> calls -> driver -> __share_group_state
//! ```

pub mod admin;
mod batches;
pub mod calls;
pub(super) mod dead_letters;
pub mod fetch;
mod keeper;
mod queue;
pub mod serve;
pub mod session;
pub mod starts;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::sync::Arc;

use coreline_health::health::limits::{SHARE_PARTITIONS, SHARE_SESSIONS, SHARE_STATES, Uses};
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;

use queue::ShareQueue;

use super::Shard;
use super::group::ShardRuntime;
use super::topic_log::{TopicLog, compacted_topic, if_set};
use crate::config::{Config, GroupSettings};
use crate::controller::NewTopic;
use crate::coordinator::leadership::Leadership;
use crate::coordinator::share::delivery::Rules;
use crate::coordinator::share::record::Key;
use crate::coordinator::share::state::ShareCoordinator;
use crate::coordinator::{Driver, DriverConfig};
use crate::limits;
use crate::metadata::image::SHARE_STATE_TOPIC;
use crate::metadata::{ConfigResourceKind, Publication, feature};
use crate::metrics::Gauge;
use crate::runtime::task_queue::{self, Queue};

/// Everything that one shard has of share groups.
pub struct ShareGroups {
    /// The coordinator of the state partitions that this shard owns.
    pub driver: Driver<ShareCoordinator, TopicLog, ShardRuntime>,
    /// Only on a node of a cluster.
    pub other_nodes: OnceCell<Box<dyn calls::OtherNodes>>,
    sessions: session::SessionTable,
    /// By group and partition.
    queues: RefCell<BTreeMap<Arc<str>, BTreeMap<TopicPartition, Rc<ShareQueue>>>>,
    /// A cache, by group.
    terms: RefCell<BTreeMap<Arc<str>, Rc<Terms>>>,
    /// The origins that are being created: at most one for each waiting heartbeat or loading queue.
    meeting: RefCell<BTreeSet<Key>>,
    /// The last number for a write, a session or a waiting fetch.
    sequence: Cell<i64>,
}

/// The effective settings of a share group.
#[derive(Debug)]
pub struct Terms {
    /// Those of the delivery.
    pub rules: Rules,
    committed_only: bool,
    settings: GroupSettings,
}

impl ShareGroups {
    /// `shard` may be set later, because nothing is loaded before the driver runs.
    pub fn new(config: &Config, shard: Rc<OnceCell<Weak<Shard>>>) -> ShareGroups {
        let machine = ShareCoordinator::within(config.share_coordinator_max_states.unsigned_abs() as usize);
        let log = TopicLog::new(shard, SHARE_STATE_TOPIC, new_topic);
        ShareGroups {
            driver: Driver::new(machine, DriverConfig::default(), log, ShardRuntime),
            other_nodes: OnceCell::new(),
            sessions: Default::default(),
            queues: RefCell::default(),
            terms: RefCell::default(),
            meeting: RefCell::default(),
            sequence: Cell::new(0),
        }
    }

    /// Ends all deliveries and waits, because the broker drains.
    pub fn stop(&self) {
        self.driver.stop();
        self.queues.borrow().values().flat_map(BTreeMap::values).for_each(|queue| queue.retire(ErrorCode::NotLeaderOrFollower));
    }

    fn next_number(&self) -> i64 {
        self.sequence.set(self.sequence.get() + 1);
        self.sequence.get()
    }

    /// The queue of a group in a partition, if it has one in the current leader epoch.
    fn find(&self, group: &str, id: TopicPartition) -> Option<Rc<ShareQueue>> {
        self.queues.borrow().get(group)?.get(&id).filter(|queue| queue.bounds().is_ok()).cloned()
    }

    /// Removes a retired queue, unless another one has its place.
    fn remove(&self, queue: &Rc<ShareQueue>) {
        let (mut queues, key) = (self.queues.borrow_mut(), &queue.key);
        let Some(of_group) = queues.get_mut(key.group()) else { return };
        if of_group.get(&key.partition).is_some_and(|known| Rc::ptr_eq(known, queue)) {
            of_group.remove(&key.partition);
        }
        if of_group.is_empty() {
            queues.remove(key.group());
        }
    }
}

/// The queue of a group in a partition that this shard leads. A new one starts to load.
fn open(shard: &Rc<Shard>, group: &Arc<str>, id: TopicPartition) -> Result<Rc<ShareQueue>, ErrorCode> {
    if let Some(queue) = shard.share.find(group, id) {
        // Its locks stay, in case it still leads.
        return if queue.bounds()?.is_cut_off { Err(ErrorCode::NotLeaderOrFollower) } else { Ok(queue) };
    }
    let partition = shard.partitions.led(id)?;
    let bounds = partition.bounds(false)?;
    if shard.stopping.get() > 0 || bounds.is_cut_off {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    if shard.metrics.gauge(Gauge::SharePartitions) >= partitions_max(shard) {
        // Every client tries again after this code.
        return Err(ErrorCode::KafkaStorageError);
    }
    let queue = Rc::new(ShareQueue::new(Key::new(group, id), partition, bounds.epoch, terms(shard, group), &shard.metrics));
    shard.share.queues.borrow_mut().entry(Arc::clone(group)).or_default().insert(id, Rc::clone(&queue));
    task_queue::spawn(Queue::Fetch, "share_partition", keeper::run(Rc::clone(shard), Rc::clone(&queue), bounds)).detach();
    Ok(queue)
}

/// This shard's part of `group.share.max.partitions`.
fn partitions_max(shard: &Shard) -> i64 {
    (i64::from(shard.config.group_share_max_partitions) / i64::from(shard.count)).max(1)
}

/// Notes how much this shard uses of the limits of share groups.
pub(super) fn note_uses(shard: &Shard, uses: &mut Uses) {
    let (config, states) = (&shard.config, shard.share.driver.inspect(ShareCoordinator::count));
    uses.note(&SHARE_SESSIONS, (shard.share.sessions.count(), config.group_share_max_share_sessions as usize));
    uses.note(&SHARE_PARTITIONS, (shard.metrics.gauge(Gauge::SharePartitions) as usize, partitions_max(shard) as usize));
    uses.note(&SHARE_STATES, (states, config.share_coordinator_max_states as usize));
}

/// The settings of a group.
pub fn terms(shard: &Shard, group: &Arc<str>) -> Rc<Terms> {
    let mut cached = shard.share.terms.borrow_mut();
    if let Some(terms) = cached.get(group) {
        return Rc::clone(terms);
    }
    if cached.len() >= limits::SHARE_GROUPS_CACHED {
        cached.pop_first();
    }
    let image = shard.image();
    let settings = GroupSettings::of(&shard.config, &image, group);
    let rules = Rules {
        lock_ms: settings.share_record_lock_duration_ms,
        deliveries_max: i16::try_from(settings.share_delivery_count_limit).unwrap_or(i16::MAX),
        locks_max: settings.share_partition_max_record_locks,
        may_renew: settings.share_renew_acknowledge_enable,
        has_dead_letters: !settings.errors_deadletterqueue_topic_name.is_empty() && image.has_level(feature::SHARE, 2),
    };
    let terms = Rc::new(Terms { rules, committed_only: settings.share_isolation_level == "read_committed", settings });
    cached.insert(Arc::clone(group), Rc::clone(&terms));
    terms
}

/// Applies a publication, which is the shard's image by now.
pub(super) fn follow(shard: &Shard, publication: &Publication) {
    let (share, delta) = (&shard.share, &publication.delta);
    if let Some(topic) = publication.image.topic_id(SHARE_STATE_TOPIC) {
        share.driver.send_event(publication.clone());
        for change in Leadership::changes(publication, SHARE_STATE_TOPIC, shard.node_id()) {
            match change {
                Leadership::Elected { partition, .. } if shard.layout.owner(TopicPartition { topic, partition }) != shard.id => {}
                change => share.driver.lead(change),
            }
        }
    }
    if !delta.topics_deleted.is_empty() || !delta.topics_renamed.is_empty() || !delta.partitions_changed.is_empty() {
        // Retires those whose partition is gone or has another leader.
        share.queues.borrow().values().flat_map(BTreeMap::values).for_each(|queue| _ = queue.bounds());
    }
    let groups = || delta.configs_changed.iter().filter(|resource| resource.kind == ConfigResourceKind::Group);
    if delta.features_changed || groups().next().is_some() {
        let is_changed = |group: &str| delta.features_changed || groups().any(|resource| *resource.name == *group);
        share.terms.borrow_mut().retain(|group, _| !is_changed(group));
        for (group, queues) in share.queues.borrow().iter().filter(|(group, _)| is_changed(group)) {
            queues.values().for_each(|queue| queue.set_terms(terms(shard, group)));
        }
    }
}

/// Updates the metrics of share groups before they are read.
pub(super) fn observe(shard: &Shard) {
    shard.metrics.set(Gauge::ShareSessions, shard.share.sessions.count() as i64);
    shard.metrics.set(Gauge::ShareStates, shard.share.driver.inspect(ShareCoordinator::count) as i64);
}

/// Settings for creating `__share_group_state`.
fn new_topic(config: &Config) -> NewTopic {
    let configs = [
        ("compression.type", "producer".to_owned()),
        // The broker's own limit may be below the size of a snapshot.
        ("max.message.bytes", "1048576".to_owned()),
        ("segment.bytes", config.share_coordinator_state_topic_segment_bytes.to_string()),
        ("unclean.leader.election.enable", "false".to_owned()),
    ];
    let min_isr = if_set(config, "share.coordinator.state.topic.min.isr", config.share_coordinator_state_topic_min_isr);
    let configs = configs.into_iter().chain(min_isr.map(|count| ("min.insync.replicas", count.to_string())));
    let factor =
        if_set(config, "share.coordinator.state.topic.replication.factor", config.share_coordinator_state_topic_replication_factor);
    compacted_topic(SHARE_STATE_TOPIC, config.share_coordinator_state_topic_num_partitions, factor, configs)
}
