//! A shard: everything that one core owns, such as its partitions, connections, metrics and its end of the mesh.
//!
//! Always held as `Rc<Shard>` on the shard's own thread. Other shards are reached by messages, never by pointer.
//!
//! Invariant: [`Shard::metadata_generation`] rises in the same turn in which `image`, `authorizer` or `config` is replaced. Connections
//! keep what they derive from those three for as long as it stays the same.

pub mod ask;
pub mod catch_up;
pub mod consumers;
pub mod group;
pub mod lifecycle;
pub mod messages;
pub mod node;
pub mod producer_ids;
pub mod quorum;
pub mod remote;
pub mod route;
pub mod schema_view;
pub mod share;
pub mod topic;
pub mod topic_log;
pub mod transaction;

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;

use bytes::Bytes;
use coreline_health::health::limits::Uses;
use coreline_health::inspect::Files;
use coreline_storage::StorageError;
use coreline_storage::disks::{NodeDisks, Trouble};
use coreline_wire::api::ApiKey;
use coreline_wire::ids::BrokerId;
use futures_util::future::{LocalBoxFuture, join};

use lifecycle::Lifecycle;
use producer_ids::ProducerIdBlock;

pub use messages::{Mesh, ShardReply, ShardRequest};

use crate::config::live::LiveConfig;
use crate::config::{Config, Settings};
use crate::controller::ControllerClient;
use crate::coordinator::GroupClient;
use crate::coordinator::cluster::ClusterChange;
use crate::coordinator::group::GroupEvent;
use crate::fetch_session::SessionCache;
use crate::metadata::{ConfigResource, ConfigResourceKind, MetadataDelta, MetadataImage, Publication};
use crate::metrics::clients::ShardClients;
use crate::metrics::{Counter, Gauge, ShardMetrics, ShardSnapshot};
use crate::partition::append::refusals::RefusedBatches;
use crate::partition::owners::Owners;
use crate::partition::serve::Partitions;
use crate::purgatory::Watermark;
use crate::quota::ShardQuotas;
use crate::random;
use crate::request::response_memory::ResponseMemory;
use crate::request::{Begun, RequestContext};
use crate::runtime::placement::Layout;
use crate::runtime::watchdog::Pulse;
use crate::runtime::{ShardId, task_queue};
use crate::security::authorizer::{Authorizer, Policy};
use crate::security::gate::Gate;
use crate::security::logins::Logins;
use crate::sys;
use crate::telemetry::TelemetryStore;
use crate::tls::Certificates;

/// The operations that a shard needs on its accepted connections.
pub trait Connections {
    /// Names the shard once it exists.
    fn attach(&self, shard: Weak<Shard>);
    /// Goes on with a connection that has left another shard.
    fn adopt(self: Rc<Self>, shard: Rc<Shard>, connection: Box<dyn Any + Send>);
    /// Applies the connection limits from the settings.
    fn set_limits(&self, settings: &Settings);
    /// The keys and certificates of the ports with TLS.
    fn certificates(&self) -> Arc<Certificates>;
    /// Updates the gauges of connections before they are read.
    fn observe(&self);
    /// Notes how much the node uses of the limits of connections.
    fn note_uses(&self, uses: &mut Uses);
    /// The figures of its clients; with a topic, their bytes are those of that topic.
    fn clients(self: Rc<Self>, topic: Option<coreline_wire::TopicId>) -> LocalBoxFuture<'static, ShardClients>;
}

/// Everything that one core owns.
pub struct Shard {
    /// Number of this shard.
    pub id: ShardId,
    /// Number of shards.
    pub count: u16,
    /// Which of them owns a partition, unless the balancer has moved it. It never moves those of coordinators.
    pub layout: Layout,
    /// Which of them owns a partition now.
    pub owners: Rc<Owners>,
    /// This shard's end of the mesh.
    pub mesh: Mesh,
    /// Activity of this shard, for the watchdog.
    pub pulse: Arc<Pulse>,
    /// The configuration of this process; a reload replaces it.
    pub config: Rc<LiveConfig>,
    /// The cluster metadata; each publication replaces the whole image.
    pub image: RefCell<Arc<MetadataImage>>,
    /// Decides what clients may do; replaced with the image.
    pub authorizer: RefCell<Rc<Authorizer>>,
    /// Counts the publications and reloads that this shard has applied. Numbers of different shards cannot be compared.
    ///
    /// Until it changes, a connection reuses ACL verdicts, topic ids, partition counts and owner shards (`request/handles.rs`,
    /// `handler/fetch/subscription.rs`). Whatever changes one of those must call `begin_generation`.
    pub metadata_generation: Cell<u64>,
    /// The partitions that this shard owns.
    pub partitions: Rc<dyn Partitions<ShardReply>>,
    /// The node's recent refusals of idempotent producers.
    pub refused_batches: Arc<RefusedBatches>,
    /// The memory of responses that clients have not read yet.
    pub unread_responses: Rc<ResponseMemory>,
    /// Client of the controller.
    pub controller: ControllerClient,
    /// Those who wait until the image is as new as the controller's.
    pub catch_up: catch_up::CatchUp,
    /// The state of the quorum; only on the metadata shard of a node of a cluster.
    pub quorum: Option<Rc<dyn quorum::QuorumSource>>,
    /// Client of the group coordinator.
    pub groups: GroupClient,
    /// The group coordinator itself; only on the metadata shard.
    pub coordinator: Option<group::ShardGroupDriver>,
    /// The transaction coordinator for the partitions of `__transaction_state` that this shard owns.
    pub transactions: transaction::TransactionDriver,
    /// The lines for transactions; only on the metadata shard of a node of a cluster.
    pub other_nodes: OnceCell<Box<dyn transaction::relay::OtherNodes>>,
    /// Client quotas.
    pub quotas: Rc<ShardQuotas>,
    /// Sessions, deliveries and state of share groups.
    pub share: share::ShareGroups,
    /// Checks passwords and tokens.
    pub logins: Logins,
    /// Metrics that clients push.
    pub telemetry: Arc<TelemetryStore>,
    /// Number of changes to the client metrics subscriptions; the same on all shards.
    pub telemetry_version: Cell<u64>,
    /// The number of its connections that have a subscription.
    pub consumers: Rc<consumers::ConsumerCount>,
    /// Fetch sessions of its connections.
    pub sessions: RefCell<SessionCache>,
    /// Producer ids that this shard can still assign.
    pub producer_ids: RefCell<ProducerIdBlock>,
    /// The shard's metrics.
    pub metrics: Rc<ShardMetrics>,
    /// Its samples of latency.
    pub sampling: node::latency::Sampling,
    /// The node's recent rates and lags.
    pub activity: node::activity::Activity,
    /// Collects the node's files for a debug bundle; only on the shard of the operator socket.
    pub inspector: OnceCell<fn(Rc<Shard>) -> LocalBoxFuture<'static, Files>>,
    /// Starts the requests that carry no records.
    pub other_requests: fn(&Rc<Shard>, ApiKey, RequestContext, Bytes) -> Begun,
    /// The phase of the process.
    pub lifecycle: Arc<Lifecycle>,
    /// Connections accepted here.
    pub net: Rc<dyn Connections>,
    /// Held by whoever lists the node's clients, because each list is a copy of the figures of all connections.
    pub lists_clients: futures_util::lock::Mutex<()>,
    /// Random id of the data directory.
    pub directory_id: [u8; 16],
    /// The data directories.
    pub disks: Arc<NodeDisks>,
    /// Counts the changes of the brokers' settings and of the features.
    pub settings_changes: Watermark<i64>,
    /// 0, and 1 once the broker drains; long polls wait for this value too.
    pub stopping: Watermark<i64>,
}

impl Shard {
    /// The current metadata image of this shard.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.borrow().clone()
    }

    /// What the client of a request may do, by the current metadata.
    pub fn gate<'a>(&self, ctx: &'a RequestContext) -> Gate<'a> {
        Gate::new(Rc::clone(&self.authorizer.borrow()), ctx)
    }

    /// Whether a request is of the commands that import, such as those of a standby.
    pub fn is_importer(&self, ctx: &RequestContext) -> bool {
        use coreline_metadata::access::Origin;
        ctx.claims_to_import() && self.gate(ctx).as_for(coreline_wire::ApiKey::ImportControl).quiet().admits()
    }

    /// The client of a fetch as quotas see it.
    pub(crate) fn fetching_client<'a>(&self, ctx: &'a RequestContext) -> crate::quota::shard::QuotaClient<'a> {
        crate::quota::shard::QuotaClient { is_importer: self.quotas.active() && self.is_importer(ctx), ..ctx.quota_client() }
    }

    /// Counts the shards that a produce or fetch request has used, and whether it has sent a message to another one.
    pub(crate) fn count_use(&self, ctx: &RequestContext, used: impl Iterator<Item = ShardId>, has_crossed: bool) {
        if self.count > 1 {
            ctx.connection.affinity.borrow_mut().count(used);
            self.metrics.add(Counter::CrossShardRequests, has_crossed.into());
        }
    }

    /// Call after `image` or `config` was replaced, before any wait: requests must not see new metadata under the old generation.
    fn begin_generation(&self) {
        // Also if no ACL has changed, because connections keep more than verdicts.
        self.metadata_generation.set(self.metadata_generation.get() + 1);
        self.authorizer.replace(Rc::new(Authorizer::new(Arc::new(Policy::of(&self.config)), &self.image())));
        schema_view::follow(self);
        node::slow_requests::follow(self);
    }

    /// Applies a publication: first to the partitions, then to the image that requests see.
    pub async fn publish(&self, publication: &Publication) -> Result<(), StorageError> {
        let brokers = |resource: &ConfigResource| resource.kind == ConfigResourceKind::Broker;
        let is_first = self.settings_changes.get() == 0;
        let has_settings = is_first || publication.delta.features_changed || publication.delta.configs_changed.iter().any(brokers);
        if has_settings {
            node::cordon::apply(self, &publication.image);
        }
        if self.id == ShardId::METADATA {
            self.lifecycle.told.follow(self.node_id(), &self.image(), publication, crate::time::monotonic_ms());
        }
        self.partitions.apply(&publication.image, &publication.delta).await?;
        if publication.delta.client_quotas_changed {
            self.quotas.set(publication.image.client_quotas());
        }
        if publication.delta.configs_changed.iter().any(|resource| resource.kind == ConfigResourceKind::ClientMetrics) {
            self.telemetry_version.set(self.telemetry_version.get() + 1);
        }
        if self.id == ShardId::METADATA && publication.delta.configs_changed.iter().any(brokers) {
            self.net.set_limits(&self.config.effective(&publication.image));
        }
        if publication.delta.configs_changed.iter().any(brokers) {
            self.set_objective(&publication.image);
        }
        if !publication.delta.topics_deleted.is_empty() {
            self.metrics.keep_topics(|id| publication.image.topic(id).is_some());
        }
        node::latency::name_topics(self);
        let has_deletions = publication.image.has_other_deletions_than(&self.image.replace(publication.image.clone()));
        if self.id == ShardId::METADATA && (is_first || has_deletions) {
            self.lifecycle.deletions.see(&publication.image);
        }
        if has_settings {
            self.limit_groups();
        }
        if has_settings || has_deletions || !publication.delta.topics_renamed.is_empty() {
            self.settings_changes.advance(self.settings_changes.get() + 1);
        }
        self.begin_generation();
        share::follow(self, publication);
        if let Some(groups) = &self.coordinator {
            groups.follow(publication, self.node_id());
            if let Some(change) = ClusterChange::of(publication) {
                groups.send_event(GroupEvent::Published(change));
            }
        }
        transaction::follow(self, publication);
        Ok(())
    }

    /// Applies a reloaded configuration: its dynamic settings take effect for all partitions and connections.
    pub async fn reconfigure(&self, config: &'static Config) -> Result<(), StorageError> {
        self.config.replace(config);
        self.begin_generation();
        let delta = MetadataDelta { configs_changed: [ConfigResource::broker_default()].into(), ..MetadataDelta::default() };
        loop {
            let image = self.image();
            self.partitions.apply(&image, &delta).await?;
            // If a publication came in between, its topic settings were just overwritten by older ones: apply again.
            if Arc::ptr_eq(&image, &self.image()) {
                break;
            }
        }
        if self.id == ShardId::METADATA {
            self.net.set_limits(&self.config.effective(&self.image()));
            node::cordon::apply(self, &self.image());
            self.settings_changes.advance(self.settings_changes.get() + 1);
        }
        self.set_objective(&self.image());
        self.limit_groups();
        Ok(())
    }

    fn limit_groups(&self) {
        if let Some(groups) = &self.coordinator {
            let most = self.config.effective(&self.image()).group_coordinator_max_groups;
            groups.send_event(GroupEvent::GroupsMax(usize::try_from(most).unwrap_or(1)));
        }
    }

    /// Applies `latency.objective.ms`, from the metadata or the settings of this node.
    pub fn set_objective(&self, image: &MetadataImage) {
        let objective_ms = self.config.effective(image).latency_objective_ms;
        self.quotas.objective.set(objective_ms.map(|ms| ms.unsigned_abs() * 1_000));
    }

    /// Ends the long polls of this shard when the broker is stopping.
    pub fn stop_parked(&self) {
        self.stopping.advance(1);
        self.share.stop();
    }

    /// Increases with each change of the client metrics subscriptions.
    pub fn telemetry_version(&self) -> u64 {
        self.telemetry_version.get()
    }

    /// Id of this node.
    pub fn node_id(&self) -> BrokerId {
        self.config.broker_id()
    }

    /// A random number that clients cannot guess.
    pub(crate) fn random_i32(&self) -> i32 {
        random::number().map_or(1, |r| r as i32)
    }

    /// All metrics of this shard, updated first. Other tasks run while it visits the partitions.
    pub async fn snapshot(&self) -> ShardSnapshot {
        // Side by side, because each turn of a busy shard delays the answer.
        join(transaction::observe(self), self.partitions.observe()).await;
        self.net.observe();
        let metrics = &self.metrics;
        task_queue::stalls().observe();
        metrics.total(Counter::Rescues, self.pulse.rescues());
        metrics.total(Counter::AuthorizationRefusals, crate::security::audit::refusals());
        metrics.total(Counter::Allocations, sys::allocations());
        share::observe(self);
        metrics.set(Gauge::FetchSessions, self.sessions.borrow().len() as i64);
        if self.id == ShardId::METADATA {
            self.quotas.observe();
            metrics.set(
                Gauge::OfflineLogDirs,
                self.disks.volumes().iter().filter(|volume| volume.trouble() > Some(Trouble::Full)).count() as i64,
            );
            match &self.quorum {
                Some(quorum) => quorum.observe(metrics),
                None => metrics.set(Gauge::QuorumHasLeader, 1),
            }
        }
        if let Some(groups) = &self.coordinator {
            metrics.set(Gauge::Groups, groups.inspect(|machine| machine.group_count()) as i64);
        }
        let objective_us = self.quotas.objective.us().unwrap_or(0);
        ShardSnapshot { standstill_us: self.pulse.standstills().total_us(self.id.0), objective_us, ..metrics.snapshot() }
    }
}
