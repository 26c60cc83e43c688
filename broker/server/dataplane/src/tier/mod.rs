//! `Tiering`: a shard's access to tiered storage. No shard calls the store: it hands jobs to threads, and goes on.
//!
//! | file | owns |
//! |---|---|
//! | `node.rs` | what the shards of a node share: the store, the right to change it, and the bounds of memory and rates |
//! | `threads.rs` | the threads that call the store |
//! | `shared_disk.rs` | lets producers go first where the store is on their disk |
//! | `backlog.rs` | whether uploads fall behind; pure |
//! | `buffers.rs` | the memory of uploads |
//! | `extents.rs` | the extents in memory, and which of them go first; pure |
//! | `reads.rs` | reads for consumers, and reading ahead |
//! | `lease.rs` | keeps the cluster's claim to the store |
//! | `newer.rs` | packs that the metadata of a copy do not know |
//! | `describing.rs` | keeps the topics' settings in the store |
//! | `removal.rs` | removes objects |
//!
//! `partition/tier/` decides what is uploaded and what expires.

pub mod backlog;
pub mod buffers;
pub mod describing;
mod extents;
pub mod lease;
mod newer;
pub mod node;
pub mod reads;
pub mod removal;
mod shared_disk;
mod threads;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coreline_storage::cleaner::pace::{Pacer, Work};
use coreline_tier::Flaw;
use coreline_tier::lease::{Standing, UNKNOWN_OWNER};
use coreline_tier::library::Library;
use coreline_tier::name::Id;
use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, Offset};

use crate::config::{Config, effective};
use crate::controller::{ControllerClient, ControllerRequest, ControllerResponse};
use crate::metadata::MetadataImage;
use crate::metrics::{Counter, ShardMetrics};
use crate::purgatory::Watermark;
use crate::quota::objective::Objective;
use crate::random;
use crate::runtime::clock;
use crate::time;
use coreline_controller::tiers::{TierChange, TierRequest};
pub use node::NodeTier;
use node::UploadSlot;
pub use threads::Lane;

/// Most troubles of partitions that a shard remembers. Further ones are only counted as errors.
const TROUBLES_MAX: usize = 1_000;
/// Longest sleep of work that waits for its share, because the share may grow.
const PACE_PAUSE_MAX: Duration = Duration::from_millis(100);
/// Time between two looks for a free slot of the node's uploads.
pub(crate) const SLOT_PAUSE: Duration = Duration::from_millis(20);
/// An upload that has waited so long gets a further slot, with its memory.
const FURTHER_SLOT_AFTER: Duration = Duration::from_millis(300);

/// See the head of the file.
pub struct Tiering {
    /// What all shards share.
    pub node: Arc<NodeTier>,
    /// This node.
    pub broker: BrokerId,
    controller: ControllerClient,
    /// The shard's metrics.
    pub metrics: Rc<ShardMetrics>,
    objective: Rc<Objective>,
    settings: Cell<TierSettings>,
    reads: RefCell<reads::Reads>,
    /// Counts the reads that have ended.
    arrivals: Watermark<i64>,
    /// Tells the fetches of a partition that a read has ended.
    pub on_arrival: OnceCell<Box<dyn Fn(TopicPartition)>>,
    troubles: RefCell<BTreeMap<(TopicPartition, Duty), String>>,
    /// On the metadata shard: why the objects of a deleted tier cannot be removed.
    removal_trouble: RefCell<Option<String>>,
    /// Why the description of a topic cannot be written.
    describing_trouble: RefCell<Option<String>>,
    /// Whether its uploads keep up.
    pub backlog: Cell<backlog::Backlog>,
    stopping: Watermark<i64>,
}

/// The broker's settings that may change while it runs.
#[derive(Clone, Copy, Debug)]
pub struct TierSettings {
    /// Time between two rounds of retention.
    pub round: Duration,
    /// Longest search by time.
    pub search_within: Duration,
    /// How long the objects of a dropped tier stay.
    pub delete_delay: Duration,
    copy_bytes_per_s: u64,
    fetch_bytes_per_s: u64,
}

/// The work for a partition that can fail by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Duty {
    /// Making its log and its tier meet.
    Recovery,
    /// Uploads.
    Upload,
    /// Retention.
    Retention,
    /// Removing its expired objects.
    Sweep,
    /// Finding out whether the store still has its packs, and uploading them again.
    Audit,
    /// Reading records from the store before they leave the disk.
    Proof,
    /// A read at this offset.
    Read(Offset),
}

impl TierSettings {
    /// Takes as long as resolving all of the broker's settings.
    pub fn of(config: &Config, image: &MetadataImage) -> TierSettings {
        let settings = effective::broker_settings(config, image);
        let millis = |ms: i64| Duration::from_millis(u64::try_from(ms).unwrap_or(0));
        TierSettings {
            round: millis(settings.remote_log_manager_task_interval_ms.min(settings.log_retention_check_interval_ms)),
            search_within: millis(settings.remote_list_offsets_request_timeout_ms),
            delete_delay: millis(effective::topic_settings(config, image, "").file_delete_delay_ms),
            copy_bytes_per_s: settings.remote_log_manager_copy_max_bytes_per_second.unsigned_abs(),
            fetch_bytes_per_s: settings.remote_log_manager_fetch_max_bytes_per_second.unsigned_abs(),
        }
    }
}

impl Tiering {
    /// Starts no task and no thread.
    pub fn new(
        node: Arc<NodeTier>,
        broker: BrokerId,
        settings: TierSettings,
        controller: ControllerClient,
        metrics: Rc<ShardMetrics>,
        objective: Rc<Objective>,
    ) -> Rc<Tiering> {
        Rc::new(Tiering {
            node,
            broker,
            controller,
            metrics,
            objective,
            settings: Cell::new(settings),
            reads: RefCell::default(),
            arrivals: Watermark::new(0),
            on_arrival: OnceCell::new(),
            troubles: RefCell::default(),
            removal_trouble: RefCell::default(),
            describing_trouble: RefCell::default(),
            backlog: Cell::default(),
            stopping: Watermark::new(0),
        })
    }

    /// The settings.
    pub fn settings(&self) -> TierSettings {
        self.settings.get()
    }

    /// Applies changed settings.
    pub fn set_settings(&self, settings: TierSettings) {
        self.settings.set(settings);
    }

    /// Runs a job on a thread of the store. A stop of the shard ends the wait, and not the job.
    pub async fn run<T: Send + 'static>(
        &self,
        lane: Lane,
        job: impl FnOnce(&Library) -> Result<T, Flaw> + Send + 'static,
    ) -> Result<T, Flaw> {
        let library = Arc::clone(&self.node.library);
        let outcome = self.unless_stopped(self.node.threads.run(lane, move || job(&library))).await;
        let outcome = outcome.ok_or_else(|| Flaw::Outage("the node is stopping".to_owned()))?.and_then(|outcome| outcome);
        outcome.inspect_err(|_| self.metrics.inc(Counter::TierErrors))
    }

    /// Whether the controller has granted each change. After an error that is not known, and the metadata tell.
    pub async fn commit(&self, changes: Vec<TierChange>) -> Vec<bool> {
        let count = changes.len();
        let granted = if count == 0 { None } else { self.ask(TierRequest::Change { leader: self.broker, changes }).await };
        granted.filter(|granted| granted.len() == count).unwrap_or_else(|| vec![false; count])
    }

    async fn ask(&self, request: TierRequest) -> Option<Vec<bool>> {
        match self.unless_stopped(self.controller.submit(ControllerRequest::Tier(request))).await? {
            Ok(ControllerResponse::Tier(granted)) => Some(granted),
            _ => None,
        }
    }

    /// Waits until these bytes fit the rate that is set for their work, and with `yields` its share of the latency objective's budget.
    pub async fn pace(&self, work: Work, bytes: u64, yields: bool) {
        let rate = || if work == Work::Upload { self.settings().copy_bytes_per_s } else { self.settings().fetch_bytes_per_s };
        let take = || (rate(), time::now() + self.node.take_rate(work, bytes, rate(), time::monotonic_us()));
        let (mut limit, mut until) = take();
        while time::now() < until && self.sleep(until.saturating_duration_since(time::now()).min(PACE_PAUSE_MAX)).await {
            if limit != rate() {
                (limit, until) = take();
            }
        }
        while yields
            && let Err(wait) = self.objective.take(work, bytes)
            && self.sleep(wait.min(PACE_PAUSE_MAX)).await
        {}
    }

    /// Waits for one of the node's uploads; `None` if the store is out or the shard is stopping.
    pub(crate) async fn upload_slot(&self) -> Option<UploadSlot<'_>> {
        let began = time::now();
        while self.node.may_upload() {
            let has_waited = time::now() - began >= FURTHER_SLOT_AFTER;
            if let Some(slot) = if has_waited { self.node.take_further_slot() } else { self.node.take_upload_slot() } {
                return Some(slot);
            }
            self.sleep(SLOT_PAUSE).await.then_some(())?;
        }
        None
    }

    /// Waits; false if the shard is stopping.
    pub async fn sleep(&self, duration: Duration) -> bool {
        self.unless_stopped(clock::sleep(duration)).await.is_some()
    }

    /// Ends all waits for the store and the controller.
    pub fn stop(&self) {
        self.stopping.advance(1);
    }

    /// True from [`Tiering::stop`] on.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.get() > 0
    }

    async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let stopped = async {
            self.stopping.at_least(1).await;
            None
        };
        futures_lite::future::or(stopped, async { Some(work.await) }).await
    }

    /// Notes how a duty has ended, for health and the log.
    pub fn note<T, E: std::fmt::Display>(&self, partition: TopicPartition, duty: Duty, outcome: &Result<T, E>) {
        let mut troubles = self.troubles.borrow_mut();
        match outcome {
            Ok(_) => _ = troubles.remove(&(partition, duty)),
            Err(_) if self.is_stopping() || troubles.len() >= TROUBLES_MAX => {}
            // The work waits for its next try. If this lasts, the keeper of the lease reports an outage.
            Err(why) if why.to_string().ends_with(UNKNOWN_OWNER) => {}
            Err(why) => {
                let is_first = !troubles.keys().any(|(troubled, _)| *troubled == partition);
                if is_first && self.node.outage().is_none() {
                    tracing::warn!(%partition, ?duty, "tiered storage: {why}");
                }
                troubles.insert((partition, duty), why.to_string());
            }
        }
    }

    /// The duties that have failed at their last try, each with the reason.
    pub fn troubles(&self) -> BTreeMap<(TopicPartition, Duty), String> {
        self.troubles.borrow().clone()
    }

    /// Whether this duty has failed at its last try.
    pub(crate) fn has_trouble(&self, partition: TopicPartition, duty: Duty) -> bool {
        self.troubles.borrow().contains_key(&(partition, duty))
    }

    /// Whether this node does the work that concerns whole topics.
    fn is_in_charge(&self, image: &MetadataImage) -> bool {
        !image.is_cluster() || image.controller_id == self.broker
    }

    /// The troubles of that work, and of the uploads as a whole.
    pub(crate) fn general_troubles(&self) -> impl Iterator<Item = String> {
        [self.removal_trouble.borrow().clone(), self.describing_trouble.borrow().clone(), self.backlog.get().trouble()]
            .into_iter()
            .flatten()
    }

    /// Whether a read of the partition has failed at its last try.
    pub(crate) fn has_failed_read(&self, partition: TopicPartition) -> bool {
        self.troubles.borrow().range((partition, Duty::Read(Offset::MIN))..=(partition, Duty::Read(Offset::MAX))).next().is_some()
    }

    /// Forgets the troubles that do not matter any more.
    pub(crate) fn keep_troubles(&self, matters: impl Fn(TopicPartition, Duty) -> bool) {
        self.troubles.borrow_mut().retain(|(partition, duty), _| matters(*partition, *duty));
    }
}

/// A check for a job: the store must be this cluster's, as far as this image knows.
pub(crate) fn ownership(image: &MetadataImage) -> impl Fn(&Library) -> Result<(), Flaw> + Clone + Send + use<> {
    let (tiers, cluster_id) = (Arc::clone(&image.tiers), Arc::clone(&image.cluster_id));
    move |library| match Standing::of(tiers.lease.as_ref(), &cluster_id, library.marker()?.as_ref()) {
        Standing::Owned { .. } => Ok(()),
        Standing::Unclaimed => Err(Flaw::Outage(format!("{} is not claimed yet", library.url()))),
        Standing::Foreign(why) => Err(Flaw::Outage(format!("{} {why}", library.url()))),
    }
}

/// A new id.
pub(crate) fn random_id() -> Result<Id, Flaw> {
    let mut bytes = [0; 16];
    random::fill(&mut bytes).map_err(|error| Flaw::Outage(format!("the system gives no random numbers: {error}")))?;
    Ok(Id(bytes))
}
