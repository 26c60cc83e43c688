//! Answers what other parts of the broker ask of a shard's partitions.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coreline_balancer::ReplicaLoad;
use coreline_storage::cleaner::setbacks::Setback;
use coreline_storage::data_dir::tails::Tail;
use coreline_storage::io::Disk;
use coreline_storage::log::KeepError;
use coreline_storage::log::producer_state::ActiveProducer;
use coreline_storage::{StorageError, StoreStats};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::message::standby::Room;
use coreline_wire::{TopicId, TopicPartition};
use futures_util::future::LocalBoxFuture;

use super::PartitionManager;
use super::append::ProduceOptions;
use super::append::driver::{Appending, Appends};
use super::append::import;
use super::append::order::Sender;
use super::append::own_appends::OwnAppends;
use super::led::LedPartition;
use super::lifecycle::delete_records;
use super::read::own_watch::{Own, OwnWatch};
use super::read::watch::Watching;
use super::read::{fetch, lookup};
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::metrics::Gauge;
use crate::partition::messages::{ClientProduce, PartitionReply, PartitionRequest};
use crate::spare::BoxedFuture;

/// Id and bytes of a log, with its log start offset and high watermark.
type LogEnds = (TopicPartition, u64, std::ops::Range<Offset>);

/// Most setbacks, and most replicas without a leader, that a [`Survey`] names.
const SETBACKS_MAX: usize = 3;
const LEADERLESS_MAX: usize = 1_000;

/// What health needs to know of a shard's logs.
#[derive(Default)]
pub struct Survey {
    /// The producers of the log that has most.
    pub most_producers: usize,
    /// The end offsets of the replicas without a leader.
    pub leaderless: Vec<(TopicPartition, Offset)>,
    /// The most bytes of `lost/tails/` that a replica waits for.
    pub(crate) lost_bytes_needed: u64,
    /// The background work that has failed.
    pub setbacks: Vec<Setback>,
}

/// The partitions of a shard as the rest of it sees them, whatever disk they are on. `R` is what a reply becomes on its way.
pub trait Partitions<R> {
    /// Answers a request. The part that has to happen in order is over at the first wait.
    fn serve(self: Rc<Self>, request: PartitionRequest) -> BoxedFuture<R>;
    /// Something that takes the batches of this shard's own connections, one request after another.
    fn appends(self: Rc<Self>) -> Box<dyn Appends>;
    /// A watch list for one of this shard's own connections.
    fn own_watch(self: Rc<Self>) -> Box<dyn OwnWatch>;
    /// Brings the partitions to what `image` says, looking only at what `delta` names.
    fn apply<'a>(&'a self, image: &'a Arc<MetadataImage>, delta: &'a MetadataDelta) -> LocalBoxFuture<'a, Result<(), StorageError>>;
    /// The replicas that cannot be opened or read completely, and the state of the store.
    fn condition(&self) -> (Vec<TopicPartition>, StoreStats);
    /// Looks at all logs, and other tasks run in between.
    fn survey(&self) -> LocalBoxFuture<'_, Survey>;
    /// True while a disk that works may have a log of a deleted topic whose id has returned.
    fn has_earlier_life(&self) -> bool;
    /// Stamps the node's data directories: no shard has a log of an id that has returned up to this position of the metadata log.
    fn stamp(&self, position: u64) -> LocalBoxFuture<'_, Result<(), StorageError>>;
    /// See [`coreline_storage::disks::Stores::keep_batches`].
    fn keep<'a>(&'a self, topic: &'a str, tail: Tail, batches: &'a [u8], bytes_max: u64) -> LocalBoxFuture<'a, Result<(), KeepError>>;
    /// What `keep` can add within this bound.
    fn room_to_keep(&self, bytes_max: u64) -> LocalBoxFuture<'_, Result<Room, StorageError>>;
    /// Counts the partitions that this node leads and that acknowledge nothing within `limit`, although they have enough replicas in sync.
    fn stalled(&self, limit: Duration) -> LocalBoxFuture<'_, usize>;
    /// Has the watches of consumers look at their partitions again. Called once a second.
    fn sweep_watches(&self);
    /// The number of connections that have been fetching from a topic and are still open.
    fn readers(&self, topic: TopicId) -> usize;
    /// One partition, for share groups.
    fn led(&self, id: TopicPartition) -> Result<Rc<dyn LedPartition>, ErrorCode>;
    /// The size and the offsets of each log. Other tasks run in between.
    fn ends(&self) -> LocalBoxFuture<'_, Vec<LogEnds>>;
    /// The load of each replica, for the balancer.
    fn loads(&self) -> LocalBoxFuture<'_, Vec<ReplicaLoad>>;
    /// Moves a replica to a disk for the balancer, or names the disk for one that is about to come. False if that is refused.
    fn balance_to(&self, id: TopicPartition, disk: usize) -> LocalBoxFuture<'_, bool>;
    /// Takes a step for a log that comes from another shard.
    fn receive(&self, step: super::lifecycle::shard_move::PassingStep) -> LocalBoxFuture<'_, Result<(), StorageError>>;
    /// Notes the free space of a node's only disk in its volume.
    fn look_at_space(&self) -> LocalBoxFuture<'_, ()>;
    /// The producers whose transaction has been open since before this time, in partitions that this node leads.
    /// Other tasks run in between.
    fn open_since(&self, before_ms: i64) -> LocalBoxFuture<'_, Vec<(TopicPartition, LeaderEpoch, ActiveProducer)>>;

    /// The shard's access to tiered storage, if the node has a store.
    fn tiering(&self) -> Option<Rc<crate::tier::Tiering>>;

    /// The tiered partitions that this node is elected to lead.
    fn tier_report(&self) -> LocalBoxFuture<'_, Vec<coreline_tier::report::LedPartition>>;

    /// What is wrong with tiered storage on this shard.
    fn tier_condition(&self) -> LocalBoxFuture<'_, super::tier::tasks::TierCondition>;

    /// Brings the metrics of the store up to date, before they are read. Other tasks run in between.
    fn observe(&self) -> LocalBoxFuture<'_, ()>;
}

impl<D: Disk, R: From<PartitionReply> + 'static> Partitions<R> for PartitionManager<D> {
    fn serve(self: Rc<Self>, request: PartitionRequest) -> BoxedFuture<R> {
        // A future of its own for each kind: one for all would be as large as the largest, and is copied into its box.
        macro_rules! reply {
            ($reply:expr) => {
                BoxedFuture::made_by(move || async move { $reply.into() })
            };
        }
        match request {
            PartitionRequest::Produce { acks, timeout_ms, appender, claim, stamps, parts } => {
                let appending = Appending::of(ProduceOptions { acks, timeout_ms, appender, claim }, Sender::Broker, &stamps, parts);
                reply!({
                    let (produced, stamps) = appending.run(&self, None).await;
                    PartitionReply::Produced(produced, stamps)
                })
            }
            PartitionRequest::ClientProduce(ClientProduce { options, sender, stamps, parts, records_held }) => {
                let appending = Appending::of(options, sender, &stamps, parts);
                reply!({
                    let (produced, stamps) = appending.run(&self, records_held).await;
                    PartitionReply::Produced(produced, stamps)
                })
            }
            PartitionRequest::FetchRead { parts, max_bytes } => {
                reply!(PartitionReply::Fetched(fetch::read(&self, parts.iter(), max_bytes).await))
            }
            PartitionRequest::FetchGranted { parts, max_bytes } => reply!({
                PartitionReply::Fetched(fetch::read_granted(&self, parts.iter().map(|(part, grant)| (part, *grant)), max_bytes).await)
            }),
            PartitionRequest::FetchNews { list, changes, signal, max_bytes } => reply!({
                let (places, fetched) = Watching::begin(&self, list, changes, signal).news(&self, max_bytes).await;
                PartitionReply::News(places, fetched)
            }),
            PartitionRequest::ListOffsets(queries) => reply!(PartitionReply::Offsets(lookup::list_offsets(&self, &queries).await)),
            PartitionRequest::EpochEnd(queries) => reply!(PartitionReply::Epochs(lookup::epoch_ends(&self, &queries).await)),
            PartitionRequest::DeleteRecords { parts, timeout_ms } => {
                reply!(PartitionReply::Deleted(delete_records::delete_records(&self, &parts, timeout_ms).await))
            }
            PartitionRequest::MoveLogs(parts) => reply!(PartitionReply::LogsMoving(self.move_logs(&parts).await)),
            PartitionRequest::Import { run, parts, timeout_ms } => {
                reply!(PartitionReply::Imported(import::import(&self, run, &parts, timeout_ms).await))
            }
            PartitionRequest::Losses(parts) => reply!(PartitionReply::Losses(super::lifecycle::loss_forecast::losses(&self, &parts).await)),
            PartitionRequest::LogSizes(parts) => reply!(PartitionReply::LogSizes(lookup::log_sizes(&self, &parts).await)),
            PartitionRequest::Producers(parts) => reply!(PartitionReply::Producers(lookup::producers(&self, &parts).await)),
        }
    }

    fn appends(self: Rc<Self>) -> Box<dyn Appends> {
        Box::new(OwnAppends::new(&self))
    }

    fn own_watch(self: Rc<Self>) -> Box<dyn OwnWatch> {
        Box::new(Own::new(&self))
    }

    fn apply<'a>(&'a self, image: &'a Arc<MetadataImage>, delta: &'a MetadataDelta) -> LocalBoxFuture<'a, Result<(), StorageError>> {
        Box::pin(PartitionManager::apply(self, image, delta))
    }

    fn condition(&self) -> (Vec<TopicPartition>, StoreStats) {
        (self.unusable().into_iter().chain(self.stores().damaged_logs()).collect(), self.stores().stats())
    }

    fn survey(&self) -> LocalBoxFuture<'_, Survey> {
        Box::pin(async move {
            let mut survey = Survey { setbacks: self.stores().setbacks().into_iter().take(SETBACKS_MAX).collect(), ..Survey::default() };
            let mut walk = self.walk();
            while let Some(one) = walk.next().await {
                survey.most_producers = survey.most_producers.max(one.log.producer_count());
                survey.lost_bytes_needed = survey.lost_bytes_needed.max(one.lost_bytes_needed());
                if one.assigned.borrow().leader.get() < 0 && survey.leaderless.len() < LEADERLESS_MAX {
                    survey.leaderless.push((one.id, one.log.log_end_offset()));
                }
            }
            survey
        })
    }

    fn has_earlier_life(&self) -> bool {
        PartitionManager::has_earlier_life(self)
    }

    fn stamp(&self, position: u64) -> LocalBoxFuture<'_, Result<(), StorageError>> {
        Box::pin(self.stores().stamp(position))
    }

    fn keep<'a>(&'a self, topic: &'a str, tail: Tail, batches: &'a [u8], bytes_max: u64) -> LocalBoxFuture<'a, Result<(), KeepError>> {
        Box::pin(self.stores().keep_batches(topic, tail, batches, bytes_max))
    }

    fn room_to_keep(&self, bytes_max: u64) -> LocalBoxFuture<'_, Result<Room, StorageError>> {
        Box::pin(self.stores().room_to_keep(bytes_max))
    }

    fn stalled(&self, limit: Duration) -> LocalBoxFuture<'_, usize> {
        Box::pin(self.count_stalled(limit))
    }

    fn sweep_watches(&self) {
        self.watches.sweep();
    }

    fn readers(&self, topic: TopicId) -> usize {
        self.watches.readers(topic)
    }

    fn led(&self, id: TopicPartition) -> Result<Rc<dyn LedPartition>, ErrorCode> {
        Ok(self.get(id)?)
    }

    fn ends(&self) -> LocalBoxFuture<'_, Vec<LogEnds>> {
        Box::pin(async move {
            // A list that grows is copied in one turn.
            let mut all = Vec::with_capacity(self.stores().stats().logs);
            let mut walk = self.walk();
            while let Some(one) = walk.next().await {
                all.push((one.id, one.log.size_bytes(), one.log_start()..one.high_watermark.get()));
            }
            all
        })
    }

    fn loads(&self) -> LocalBoxFuture<'_, Vec<ReplicaLoad>> {
        Box::pin(PartitionManager::loads(self))
    }

    fn balance_to(&self, id: TopicPartition, disk: usize) -> LocalBoxFuture<'_, bool> {
        Box::pin(PartitionManager::balance_to(self, id, disk))
    }

    fn receive(&self, step: super::lifecycle::shard_move::PassingStep) -> LocalBoxFuture<'_, Result<(), StorageError>> {
        Box::pin(PartitionManager::receive(self, step))
    }

    fn look_at_space(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.stores().look_at_space())
    }

    fn open_since(&self, before_ms: i64) -> LocalBoxFuture<'_, Vec<(TopicPartition, LeaderEpoch, ActiveProducer)>> {
        Box::pin(async move {
            let mut all = Vec::new();
            let mut walk = self.walk();
            while let Some(partition) = walk.next().await {
                all.extend(partition.open_since(before_ms).into_iter().map(|producer| (partition.id, partition.leader_epoch(), producer)));
            }
            all
        })
    }

    fn tiering(&self) -> Option<Rc<crate::tier::Tiering>> {
        self.tiering.get().cloned()
    }

    fn tier_report(&self) -> LocalBoxFuture<'_, Vec<coreline_tier::report::LedPartition>> {
        Box::pin(PartitionManager::tier_report(self))
    }

    fn tier_condition(&self) -> LocalBoxFuture<'_, super::tier::tasks::TierCondition> {
        Box::pin(PartitionManager::tier_condition(self))
    }

    fn observe(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            self.metrics().observe_store(&self.stores().stats());
            self.metrics().set(Gauge::FailedCleanups, self.stores().setbacks().len() as i64);
            self.metrics().set(Gauge::FencedPartitions, self.fenced_count() as i64);
            if let Some(objective) = self.objective.get() {
                objective.observe();
            }
            if let Some(replicator) = self.replicator() {
                replicator.observe().await;
            }
        })
    }
}
