//! `Core`: one core's part of a broker, from the store's recovery to the last flush, on any executor and disk.
//!
//! `shards` runs it on a pinned thread and the host's disk, `simulated` in a simulation of both.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::{Arc, OnceLock, PoisonError};
use std::time::Duration;

use coreline_coordinator::GroupClient;
use coreline_dataplane::error::{Fatal, judge_storage, no_randomness};
use coreline_dataplane::fetch_session::SessionCache;
use coreline_dataplane::metrics::ShardMetrics;
use coreline_dataplane::partition::append::refusals::RefusedBatches;
use coreline_dataplane::partition::{PartitionConfig, PartitionManager};
use coreline_dataplane::peer::Peers;
use coreline_dataplane::purgatory::Watermark;
use coreline_dataplane::quota::{QuotaRegistry, ShardQuotas};
use coreline_dataplane::record_path::{self, RecordPath};
use coreline_dataplane::replication::Replication;
use coreline_dataplane::request::response_memory::ResponseMemory;
use coreline_dataplane::runtime::placement::Layout;
use coreline_dataplane::runtime::task_queue::{self, Queue, Task};
use coreline_dataplane::runtime::watchdog::Pulse;
use coreline_dataplane::runtime::{ShardId, simulation};
use coreline_dataplane::security::kerberos::Kerberos;
use coreline_dataplane::security::logins::Logins;
use coreline_dataplane::security::oauth::Providers;
use coreline_dataplane::shard::group::fence::CheckedGroups;
use coreline_dataplane::shard::group::{self, ShardGroupDriver};
use coreline_dataplane::shard::lifecycle::{Lifecycle, Phase};
use coreline_dataplane::shard::messages::Mesh;
use coreline_dataplane::shard::node::{cordon, defaults};
use coreline_dataplane::shard::remote::{MeshController, MeshGroups, MeshPublisher};
use coreline_dataplane::shard::share::ShareGroups;
use coreline_dataplane::shard::transaction::{self, hanging, markers, owed, relay};
use coreline_dataplane::shard::{Connections, Shard};
use coreline_dataplane::telemetry::TelemetryStore;
use coreline_dataplane::tier::{self, NodeTier, TierSettings, Tiering};
use coreline_dataplane::{random, sys};
use coreline_metadata::config::live::LiveConfig;
use coreline_metadata::config::{Config, effective};
use coreline_metadata::{Endpoint, MetadataDelta, MetadataImage, Publication};
use coreline_storage::StorageError;
use coreline_storage::data_dir::{CleanShutdown, DataDir, JournalId, Meta};
use coreline_storage::disks::Stores;
use coreline_storage::disks::start::OpenDisks;
use coreline_storage::io::Disk;

use crate::cluster::further_dirs;
use crate::cluster::node_file::NodeFile;
use crate::controller::ControllerClient;
use crate::quorum::QuorumHandle;
use crate::start::metadata::{self, Boot, Metadata};
use crate::start::{cleaner, first_user, maintenance, node, stores};
use crate::transaction_lines;

/// In a controlled stop, the longest wait for the followers to have every record.
const APPENDS_HELD_MAX: Duration = Duration::from_millis(100);

/// State that all cores of a broker share.
#[derive(Clone)]
pub(super) struct Process {
    pub(super) config: Arc<Config>,
    pub(super) lifecycle: Arc<Lifecycle>,
    /// Addresses of the listeners for clients.
    pub(super) endpoints: Vec<Endpoint>,
    /// Id of this boot of the machine; zero if it is unknown or not needed.
    pub(super) boot_id: [u8; 16],
    pub(super) buckets: Arc<QuotaRegistry>,
    pub(super) refused_batches: Arc<RefusedBatches>,
    pub(super) telemetry: Arc<TelemetryStore>,
    pub(super) providers: Arc<Providers>,
    pub(super) kerberos: Arc<Kerberos>,
    /// The store for tiered topics, if there is one.
    pub(super) tier: Option<Arc<NodeTier>>,
    /// Set by shard 0 before `Recovered`.
    pub(super) boot: Arc<OnceLock<Boot>>,
}

/// State that belongs to one core.
pub(super) struct CoreResources {
    pub(super) id: ShardId,
    /// Maximum number of open segment files.
    pub(super) segment_files: usize,
    /// Whether records in files may be sent by `sendfile`.
    pub(super) sendfile: bool,
    pub(super) pulse: Arc<Pulse>,
    pub(super) mesh: Mesh,
    pub(super) metrics: Rc<ShardMetrics>,
    pub(super) connections: Rc<dyn Connections>,
    /// Only on a node of a cluster.
    pub(super) peers: Option<Rc<Peers>>,
    /// Set when the shard exists. Code that is created before the shard finds it here.
    pub(super) known: Rc<OnceCell<Weak<Shard>>>,
}

/// A core whose store and partitions are open.
pub(super) struct Core<D: Disk> {
    shard: Rc<Shard>,
    partitions: Rc<PartitionManager<D>>,
    disks: OpenDisks<D>,
    path: RecordPath<D>,
    boot: Arc<OnceLock<Boot>>,
    metadata: Option<Metadata<D>>,
    /// In a cluster: the connections to other nodes, and the task that accepts them.
    peers: Option<(Rc<Peers>, Task<()>)>,
    groups: Option<ShardGroupDriver>,
    storing: Vec<Task<()>>,
}

/// A core that serves requests.
pub(super) struct Serving<D: Disk> {
    core: Core<D>,
    replication: Option<Replication>,
    coordinating: Vec<Task<()>>,
    maintaining: Task<()>,
    cleaning: Vec<Task<()>>,
}

impl<D: Disk> Core<D> {
    /// Opens the core's part of the store and its partitions; shard 0 opens the metadata first. Returns when all cores answer messages.
    pub(super) async fn open(process: &Process, place: CoreResources, disks: OpenDisks<D>, path: RecordPath<D>) -> Result<Core<D>, Fatal> {
        let Process { config, lifecycle, endpoints, buckets, telemetry, boot, .. } = process.clone();
        let CoreResources { id, segment_files, sendfile, pulse, mesh, metrics, connections, peers, known } = place;
        let peers = peers.map(|peers| (Rc::clone(&peers), peers.serve()));
        let failed = |what: &str, error: &dyn std::fmt::Display| Fatal::new(format!("shard {id}: {what}: {error}"));
        let (disk, dir) = disks.first();
        let metadata = match (id, &peers) {
            (ShardId::METADATA, Some((peers, _))) => {
                let (opened, joined) = node::open(process, peers, &disks).await?;
                let _ = boot.set(opened);
                Some(Metadata::Cluster(Box::new(joined)))
            }
            (ShardId::METADATA, None) => {
                if NodeFile::read(disk, dir).await.map_err(|error| judge_storage(&error))?.is_some() {
                    return Err(metadata::belongs_to_cluster(dir));
                }
                let (formatted, directory_id) = identify(&config, disk, dir).await.map_err(|error| judge_storage(&error))?;
                let freed = lifecycle.deletions.freed.get().map_or(&[][..], Vec::as_slice);
                let (opened, metadata) =
                    metadata::open(&config, &disks, (formatted, directory_id), (endpoints, freed), Arc::clone(&lifecycle)).await?;
                // No other code sets it, so this cannot fail.
                let _ = boot.set(opened);
                Some(metadata)
            }
            _ => None,
        };
        enter(id, &lifecycle, Phase::Recovered).await;

        let opened = boot.get().ok_or_else(|| failed("start", &"shard 0 did not finish start-up"))?;
        let config = Arc::clone(&opened.config);
        if let Some(name) = opened.image.tiers.topics.keys().find_map(|id| opened.image.topic_name(*id)).filter(|_| process.tier.is_none())
        {
            let mut settings = "set remote.log.storage.system.enable and remote.log.storage.url".to_owned();
            if coreline_metadata::deleted::is_hidden_name(name) {
                settings += ", until `coreline topic delete --purge --deleted` has removed the topic from there";
            }
            return Err(Fatal::new(format!(
                "topic '{name}' has records in tiered storage, and this node has no remote storage: {settings}"
            )));
        }
        let mut store_config = effective::store_config(&config, segment_files);
        store_config.sendfile &= sendfile;
        let layout = peers.as_ref().and_then(|_| opened.image.layout(config.broker_id())).unwrap_or(Layout::alone(mesh.count()));
        if layout.shards() != mesh.count() {
            return Err(failed("start", &"another process has registered as this node meanwhile"));
        }
        let journal = (id.index(), JournalId(random::number().map_err(no_randomness)?));
        let store = Stores::open(&disks, &opened.inventory, journal, &store_config, |tp| layout.owner(tp) == id).await;
        let store = store.map_err(|error| judge_storage(&error).of(format!("shard {id}: cannot open its logs")))?;
        let quotas = Rc::new(ShardQuotas::new(buckets, Rc::clone(&metrics)));
        let live = Rc::new(LiveConfig::new(Arc::clone(&config)));
        let resolve = {
            let config = Rc::clone(&live);
            Rc::new(move |image: &MetadataImage, topic: &str| PartitionConfig::of_topic(&config, image, topic))
        };
        let controller = match &metadata {
            Some(metadata) => metadata.client(),
            None => ControllerClient::new(Rc::new(MeshController(mesh.clone()))),
        };
        let groups = metadata.as_ref().map(|_| group::driver(&config, Rc::clone(&known)));
        let refused = Arc::clone(&process.refused_batches);
        let partitions = Rc::new(PartitionManager::new(id, layout, config.broker_id(), store, resolve, Rc::clone(&metrics), refused));
        let shards = mesh.count();
        let shard = Rc::new(Shard {
            id,
            count: mesh.count(),
            layout,
            owners: Rc::clone(partitions.owners()),
            groups: match &groups {
                Some(groups) if peers.is_some() => GroupClient::new(Rc::new(CheckedGroups(groups.clone(), Rc::clone(&known)))),
                Some(groups) => GroupClient::local(groups),
                None => GroupClient::new(Rc::new(MeshGroups(mesh.clone()))),
            },
            partitions: (path.for_requests)(Rc::clone(&partitions)),
            sessions: RefCell::new(SessionCache::new(usize::try_from(config.max_incremental_fetch_session_cache_slots).unwrap_or(0))),
            image: RefCell::new(Arc::new(MetadataImage::empty())),
            consumers: Rc::default(),
            authorizer: RefCell::default(),
            metadata_generation: Cell::new(1),
            producer_ids: RefCell::default(),
            refused_batches: Arc::clone(&process.refused_batches),
            unread_responses: ResponseMemory::new(usize::try_from(config.request_memory_bytes).unwrap_or(usize::MAX)),
            catch_up: Default::default(),
            quotas,
            telemetry,
            logins: Logins::new(Arc::clone(&process.providers), Arc::clone(&process.kerberos)),
            share: ShareGroups::new(&config, Rc::clone(&known)),
            telemetry_version: Cell::new(0),
            sampling: Default::default(),
            activity: Default::default(),
            inspector: OnceCell::new(),
            lists_clients: Default::default(),
            other_requests: crate::dispatch::begin_other,
            mesh,
            pulse,
            config: live,
            metrics,
            lifecycle: Arc::clone(&lifecycle),
            net: connections,
            settings_changes: Watermark::new(0),
            stopping: Watermark::new(0),
            coordinator: groups.clone(),
            transactions: transaction::driver(&config, shards, Rc::clone(&known)),
            other_nodes: OnceCell::new(),
            directory_id: opened.directory_id,
            disks: Arc::clone(&disks.node),
            controller,
            quorum: metadata.as_ref().and_then(Metadata::node).map(|node| Rc::clone(node) as _),
        });
        let _ = known.set(Rc::downgrade(&shard));
        shard.net.attach(Rc::downgrade(&shard));
        let _ = partitions.ask_coordinator.set(relay::asking(&shard));
        let _ = partitions.ask_replicas.set(relay::confirming(&shard));
        let _ = partitions.catch_up.set(coreline_dataplane::shard::catch_up::for_appends(&shard));
        shard.set_objective(&opened.image);
        let _ = partitions.objective.set(Rc::clone(&shard.quotas.objective));
        partitions.stores().each().for_each(|(_, store)| store.pace_with(Rc::clone(&shard.quotas.objective) as _));
        if let Some(node) = process.tier.clone() {
            let (settings, metrics, objective) =
                (TierSettings::of(&config, &opened.image), Rc::clone(&shard.metrics), Rc::clone(&shard.quotas.objective));
            let _ = partitions.tiering.set(Tiering::new(node, config.broker_id(), settings, shard.controller.clone(), metrics, objective));
        }
        let mut storing = (path.run_stores)(&shard, &partitions);
        if peers.is_some() {
            // Not in the background as on a node that runs alone, because a partition may come back to this node.
            for &gone in opened.removed.iter().filter(|gone| shard.layout.owner(**gone) == id) {
                partitions.give_up_found(&opened.image, gone).await.map_err(|error| failed("cannot remove a partition", &error))?;
            }
        }
        let everything = Publication { image: Arc::clone(&opened.image), delta: Arc::new(MetadataDelta::full(&opened.image)) };
        shard.publish(&everything).await.map_err(|error| failed("cannot open the partitions", &error))?;
        partitions.stores().end_start();
        opened.damaged.lock().unwrap_or_else(PoisonError::into_inner).extend(partitions.fenced_ids());
        record_path::answer_mesh(&shard);
        enter(id, &lifecycle, Phase::Meshed).await;
        storing.extend(stores::watch(&shard, &partitions, &disks));
        Ok(Core { shard, partitions, disks, path, boot, metadata, peers, groups, storing })
    }

    /// The shard that requests use.
    pub(super) fn shard(&self) -> Rc<Shard> {
        Rc::clone(&self.shard)
    }

    /// The shard's partitions.
    pub(super) fn partitions(&self) -> &Rc<PartitionManager<D>> {
        &self.partitions
    }

    /// On the metadata shard of a node of a cluster: its metadata log.
    pub(super) fn quorum(&self) -> Option<QuorumHandle<D>> {
        self.metadata.as_ref()?.node()?.quorum()
    }

    /// Starts the background tasks. Returns when all cores are ready.
    pub(super) async fn serve(mut self) -> Result<Serving<D>, Fatal> {
        if let Some(metadata) = &self.metadata {
            metadata.controller().attach_publisher(Rc::new(MeshPublisher(self.shard.mesh.clone())));
        }
        if let Some(node) = self.metadata.as_ref().and_then(Metadata::node) {
            node.attach(&self.shard);
        }
        let replication = self.follow().await?;
        if let Some(quorum) = self.metadata.as_ref().and_then(Metadata::log) {
            self.storing.extend(stores::keep_metadata(&self.shard, quorum, &self.disks));
        }
        let mut coordinating = self.coordinate();
        coordinating.push(self.coordinate_shares());
        let maintaining =
            maintenance::start(&self.partitions, self.shard.id.0 == 0 && !coreline_dataplane::runtime::simulation::is_running());
        let removed = self.boot.get().filter(|_| self.peers.is_none()).map_or(&[][..], |boot| &boot.removed);
        let mut cleaning = Vec::from(cleaner::start(&self.shard, &self.partitions, removed));
        cleaning.extend(self.keep_tiers());
        if let Some(Metadata::Cluster(joined)) = &self.metadata {
            joined.node().go_live(joined.neighbours(), self.disks.node.volumes()[0].claims.clone()).await;
        }
        if self.metadata.is_some() {
            first_user::create(&self.shard).await?;
        }
        // The nodes of a simulation share one heap.
        if !simulation::is_running() {
            sys::give_back_memory();
        }
        enter(self.shard.id, &self.shard.lifecycle, Phase::Serving).await;
        Ok(Serving { core: self, replication, coordinating, maintaining, cleaning })
    }

    /// Starts the work for transactions, and on the metadata shard the group coordinator and the reports of the node's settings.
    fn coordinate(&self) -> Vec<Task<()>> {
        let shard = self.shard();
        let mut tasks = vec![task_queue::spawn(Queue::Background, "hanging_transactions", async move { hanging::run(&shard).await })];
        let (shard, timers) = (self.shard(), self.shard.transactions.clone());
        tasks.push(task_queue::spawn(Queue::Background, "coordinator", async move { timers.run().await }));
        tasks.push(task_queue::spawn(Queue::Net, "markers", async move { markers::run(&shard, &shard.transactions).await }));
        let Some(groups) = self.groups.clone() else { return tasks };
        tasks.push(self.maintain(async |shard| cordon::report(&shard).await));
        tasks.push(self.maintain(async |shard| coreline_dataplane::shard::topic::deletion::expire(&shard).await));
        tasks.push(self.maintain(async |shard| owed::deliver(&shard).await));
        tasks.push(self.maintain(async |shard| coreline_dataplane::shard::group::log_starts::report(&shard).await));
        if let Some((peers, _)) = &self.peers {
            transaction_lines::start(&self.shard, peers);
        }
        tasks.push(self.maintain(async |shard| defaults::report(&shard).await));
        tasks.push(task_queue::spawn(Queue::Background, "coordinator", async move { groups.run().await }));
        tasks
    }

    fn maintain<F: Future<Output = ()> + 'static>(&self, work: impl FnOnce(Rc<Shard>) -> F) -> Task<()> {
        task_queue::spawn(Queue::Background, "maintenance", work(self.shard()))
    }

    /// Starts the work for tiered partitions, and on the metadata shard that for the store as a whole.
    fn keep_tiers(&self) -> Vec<Task<()>> {
        let Some(tiering) = self.partitions.tiering.get() else { return Vec::new() };
        let mut tasks = (self.path.run_tiers)(&self.partitions, tiering, Rc::clone(&self.shard.config));
        if self.metadata.is_some() {
            let (shard, (disk, dir)) = (self.shard(), self.disks.first());
            let images: tier::lease::Images = Rc::new(move || shard.image());
            let lease = tier::lease::keep(Rc::clone(tiering), Rc::clone(&images), disk.clone(), dir.clone());
            tasks.push(task_queue::spawn(Queue::Background, "tier_lease", lease));
            tasks.push(task_queue::spawn(Queue::Background, "tier_upload", tier::describing::keep(Rc::clone(tiering), Rc::clone(&images))));
            tasks.push(task_queue::spawn(Queue::Background, "tier_retention", tier::removal::empty_dropped(Rc::clone(tiering), images)));
        }
        tasks
    }

    /// Starts this shard's share coordinator.
    fn coordinate_shares(&self) -> Task<()> {
        if let Some((peers, _)) = &self.peers {
            transaction_lines::start_for_shares(&self.shard, peers);
        }
        let driver = self.shard.share.driver.clone();
        task_queue::spawn(Queue::Background, "coordinator", async move { driver.run().await })
    }

    /// In a cluster: reports damaged partitions, then starts to copy. Returns when all cores do.
    async fn follow(&mut self) -> Result<Option<Replication>, Fatal> {
        let Some((peers, _)) = &self.peers else { return Ok(None) };
        if let (Some(Metadata::Cluster(joined)), Some(boot)) = (&mut self.metadata, self.boot.get()) {
            let damaged = std::mem::take(&mut *boot.damaged.lock().unwrap_or_else(PoisonError::into_inner));
            if !damaged.is_empty() {
                joined.register(damaged).await?;
            }
            further_dirs::prepare_heirs(&self.disks).await.map_err(|error| judge_storage(&error))?;
        }
        enter(self.shard.id, &self.shard.lifecycle, Phase::Registered).await;
        let replication = (self.path.replicate)(&self.shard, &self.partitions, Rc::clone(peers));
        enter(self.shard.id, &self.shard.lifecycle, Phase::Following).await;
        Ok(Some(replication))
    }
}

impl<D: Disk> Serving<D> {
    /// Returns when the broker is to drain. Before that, a node of a cluster hands its work to the others.
    pub(super) async fn until_stopped(&self) {
        let (id, lifecycle) = (self.core.shard.id, &self.core.shard.lifecycle);
        lifecycle.reached(Phase::Leaving).await;
        let Some(replication) = &self.replication else { return };
        let node = self.core.metadata.as_ref().and_then(Metadata::node);
        if let Some(node) = node {
            node.hand_over().await;
        }
        replication.wait_for_shard_moves().await;
        enter(id, lifecycle, Phase::Holding).await;
        replication.hold_appends(APPENDS_HELD_MAX).await;
        enter(id, lifecycle, Phase::Moving).await;
        if let Some(node) = node {
            node.leave().await;
        }
        enter(id, lifecycle, Phase::Draining).await;
    }

    /// Ends long polls, cleaning and the coordinators. Requests in flight continue.
    pub(super) fn drain(&self) {
        self.core.shard.stop_parked();
        self.core.partitions.stores().stop_cleaning();
        self.core.partitions.tiering.get().inspect(|tiering| tiering.stop());
        if let Some(groups) = &self.core.groups {
            groups.stop();
        }
        self.core.shard.transactions.stop();
    }

    /// Writes and flushes everything. Messages from other cores are answered until all cores have drained.
    pub(super) async fn close(self) -> Result<(), Fatal> {
        let Serving { core, replication, coordinating, maintaining, cleaning } = self;
        let (id, lifecycle) = (core.shard.id, Arc::clone(&core.shard.lifecycle));
        enter(id, &lifecycle, Phase::Stopping).await;
        maintaining.cancel().await;
        if let Some(replication) = replication {
            replication.stop().await;
        }
        for task in cleaning {
            task.await;
        }
        for task in coordinating {
            task.cancel().await;
        }
        if let Some(metadata) = core.metadata {
            metadata.close().await;
        }
        drop(core.peers);
        stores::close(id, &core.partitions, core.storing).await?;
        enter(id, &lifecycle, Phase::Flushed).await;
        // A directory that is offline has not been flushed.
        if id == ShardId::METADATA && core.disks.node.offline().is_none() {
            let (disk, dir) = core.disks.first();
            let broker_epoch = core.shard.image().broker(core.shard.node_id()).map_or(-1, |broker| broker.epoch);
            dir.write_clean_shutdown(disk, CleanShutdown { broker_epoch }).await.map_err(|error| judge_storage(&error))?;
        }
        Ok(())
    }
}

/// Reports that this shard is ready for a phase, and waits until all shards are.
async fn enter(id: ShardId, lifecycle: &Lifecycle, phase: Phase) {
    lifecycle.arrive(id, phase);
    lifecycle.reached(phase).await;
}

/// Checks on shard 0 which node the data directory belongs to, and whether the last stop was clean. The directory does not name the
/// cluster, whose id is in the metadata log. Returns whether the directory is new, and its id.
async fn identify<D: Disk>(config: &Config, disk: &D, dir: &DataDir) -> Result<(bool, [u8; 16]), StorageError> {
    let mut directory_id = [0; 16];
    // The id is only a name, so a directory without a random one is still usable.
    let _ = random::fill(&mut directory_id);
    let meta = dir.open_or_format(disk, &Meta { cluster_id: String::new(), node_id: config.node_id, directory_id }).await?;
    // Without a random id, a new directory cannot be distinguished from an old one. It is treated as an old one.
    let formatted = meta.directory_id == directory_id && directory_id != [0; 16];
    match dir.take_clean_shutdown(disk).await? {
        Some(_) => tracing::debug!("previous shutdown was clean"),
        None if formatted => tracing::debug!("new data directory"),
        None => tracing::warn!("previous shutdown was not clean: recovering from the journals"),
    }
    Ok((formatted, meta.directory_id))
}
