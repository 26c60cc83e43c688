//! The start of a node of a cluster, up to its registration.
//!
//! ```text
//!  open:      identity and metadata log of the directory, if it has them; then the port
//!  (the caller recovers the journals, without asking anybody)
//!  register:  an empty node founds a cluster or finds one; the leader registers it; an empty node learns its id and formats its directory;
//!             the broker epoch is saved; the metadata catch up
//! ```
//! A node registers before it is a member of the quorum: the leader adds the members that the metadata name. A metadata log that is damaged
//! or outdated is moved to `quorum.old/` only after a leader has accepted a new one.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_dataplane::error::{Fatal, advise_in_cluster, judge_metadata_log, judge_storage, no_randomness};
use coreline_dataplane::peer::{Peers, Purpose};
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::task_queue::{self, Queue, Task};
use coreline_dataplane::shard::lifecycle::{Event, Lifecycle};
use coreline_dataplane::{random, time};
use coreline_metadata::config::Config;
use coreline_metadata::planted::planted;
use coreline_metadata::{Endpoint, MetadataImage, NodeFacts};
use coreline_storage::StorageError;
use coreline_storage::data_dir::{DataDir, Meta};
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;
use futures_util::StreamExt;
use futures_util::future::join;
use futures_util::stream::FuturesUnordered;

use super::copied_log::{CopiedLog, LogPlan};
use super::discovery::{Leader, REPLY_WITHIN};
use super::ran_alone;
use crate::cluster::node_file::NodeFile;
use crate::cluster::place_file::{self, Provenance};
use crate::cluster::rpc::messages::{Admission, Call, Reply, exchange};
use crate::cluster::rpc::raft_transport::RaftTransport;
use crate::cluster::{Member, Node, TICK};
use crate::controller::Controller;
use crate::controller::api::NodeRegistration;
use crate::quorum::types::LogId;
use crate::quorum::{QuorumConfig, QuorumError, QuorumHandle, log_file, member};

/// Time for the reply to a registration. Then it is sent again, which changes nothing if it was made.
const REGISTERED_WITHIN: Duration = Duration::from_secs(10);
/// A start waits this long for the others to say that its directory is an old copy. It is less than the shortest election timeout.
const ASKED_WITHIN: Duration = Duration::from_millis(250);
/// The directory of a metadata log that was replaced, in the data directory.
pub(crate) const OLD_LOG: &str = "quorum.old";

/// What a node says of itself when it registers, beyond its Hello.
#[derive(Clone, Debug)]
pub struct Presence {
    /// Addresses of the listeners for clients.
    pub endpoints: Vec<Endpoint>,
    /// Id of this boot of the machine; zero if it is unknown.
    pub boot_id: [u8; 16],
}

/// A node between its start and its registration.
pub struct NodeStartup<D: Disk> {
    pub(super) node: Rc<Node<D>>,
    pub(super) disk: D,
    pub(super) dir: DataDir,
    presence: Presence,
    /// `None` until the directory is formatted.
    pub(super) meta: Option<Meta>,
    /// `None` while the directory belongs to no cluster.
    pub(super) file: Option<NodeFile>,
    /// Number of nodes that have answered this one while it was empty.
    pub(super) neighbours: usize,
    /// The directory has run alone and was emptied by this start.
    pub(super) emptied: bool,
    /// The port between nodes is open. Before that, nobody could reach a controller here.
    listens: bool,
    /// Whether the directory is a copy, until the controller knows.
    place: Provenance,
    /// The entries that create topics, as the metadata log had them at the start.
    topic_entries: BTreeMap<[u8; 16], LogId>,
    /// The start takes it; `None` without a metadata log.
    pub lives: Option<crate::cluster::lives::Lives>,
}

impl<D: Disk> NodeStartup<D> {
    /// Opens what the data directory has, and the port.
    ///
    /// # Errors
    /// When the directory or the port cannot be used.
    pub async fn open(
        (config, lifecycle): (&Arc<Config>, &Arc<Lifecycle>),
        peers: Rc<Peers>,
        (disk, dir): (&D, &DataDir),
        presence: Presence,
    ) -> Result<NodeStartup<D>, Fatal> {
        let node = Node::new(Arc::clone(config), Arc::clone(lifecycle), peers);
        let without_identity = |error| advise_in_cluster(&error, judge_storage(&error), false);
        let meta = dir.read_meta(disk).await.map_err(without_identity)?;
        let file = NodeFile::read(disk, dir).await.map_err(without_identity)?;
        let mut startup = NodeStartup {
            node,
            disk: disk.clone(),
            dir: dir.clone(),
            presence,
            meta: None,
            file,
            neighbours: 0,
            emptied: false,
            listens: false,
            place: Provenance::Unknown,
            topic_entries: BTreeMap::new(),
            lives: None,
        };
        let mut copied_log = None;
        let has_run_alone = meta.is_some() && startup.file.is_none();
        if has_run_alone && startup.holds_nothing().await? {
            tracing::info!("the data directory has no topics, users or settings: it joins like an empty one");
            stored(ran_alone::empty(disk, dir).await)?;
            startup.emptied = true;
        } else if let Some(meta) = meta {
            if let Some(id) = config.chosen_node_id().filter(|id| has_run_alone && id.get() != meta.node_id) {
                let (path, was) = (dir.root().display(), meta.node_id);
                let how = format!("start with --node-id {was} to keep its topics, users and settings, or with a new --data-dir");
                return Err(Fatal::new(format!("{path} has run alone as node {was} and cannot become node {id}: {how}")));
            }
            startup.format(config.chosen_node_id().unwrap_or(BrokerId::new(meta.node_id))).await?;
            startup.open_directory().await?;
            startup.topic_entries = startup.node.quorum().map(|log| log.topic_entries()).unwrap_or_default();
            startup.lives = startup.node.quorum().map(crate::cluster::lives::Lives::of);
            if startup.place == Provenance::Copy {
                copied_log = startup.node.close_copied_log().await;
            }
            if !has_run_alone {
                startup.note_start().await?;
            }
        } else if startup.file.is_some() {
            let why = "it belongs to a cluster, but has no identity (meta.a or meta.b). Restore them, or keep it and use a new --data-dir";
            return stored(Err(StorageError::corrupt(dir.root(), None, why)));
        }
        let node = &Rc::clone(&startup.node);
        for (purpose, accept) in [(Purpose::Control, Node::accept_calls as fn(&_, _)), (Purpose::Quorum, Node::accept_raft)] {
            let weak = Rc::downgrade(node);
            node.peers.on_accept(purpose, Rc::new(move |link| weak.upgrade().map_or((), |node| accept(&node, link))));
        }
        let listening = node.peers.listen().map_err(|error| Fatal::new(format!("cluster.listen cannot be used: {error}")))?;
        node.spawn(async |_| listening.await);
        startup.listens = true;
        if let Some(quorum) = node.quorum() {
            quorum.allow_elections(true);
        }
        if let Some(log) = copied_log {
            startup.wait_as_copy(&log).await?;
        }
        if node.image().brokers().count() == 1 {
            node.refuse_second_cluster().await?;
        }
        if has_run_alone && !startup.emptied {
            // Only now, so that a directory that is refused can still run alone.
            startup.note_start().await?;
        }
        node.spawn_controller_tasks();
        Ok(startup)
    }

    /// True if a directory that belongs to no cluster has nothing worth keeping. Errors of its log are left to `open_directory`.
    async fn holds_nothing(&self) -> Result<bool, Fatal> {
        if !stored(self.dir.list_partitions(&self.disk).await)?.is_empty() {
            return Ok(false);
        }
        Ok(match log_file::owner(&self.disk, &self.dir.quorum()).await {
            Ok(None) => true,
            // The log of a node that runs alone is named by the node id.
            Ok(Some(member)) if i32::try_from(member).is_ok() && self.open_log(member, false).await.is_ok() => {
                let image = self.node.image();
                self.node.close_log().await;
                !image.cluster_id.is_empty() && ran_alone::holds_nothing(&image, &self.node.config)
            }
            _ => false,
        })
    }

    /// Makes each loss of the journals' shared memory count as a boot of the machine, by mixing its number into the boot id.
    pub(crate) fn note_memory_loss(&mut self, loss: u32) {
        if self.presence.boot_id != [0; 16] {
            self.presence.boot_id = (u128::from_be_bytes(self.presence.boot_id) ^ u128::from(loss)).to_be_bytes();
        }
    }

    /// The metadata that this node has, which may be old; `None` if its directory is not formatted.
    pub(crate) fn local_image(&self) -> Option<Arc<MetadataImage>> {
        self.meta.as_ref().map(|_| self.node.image())
    }

    async fn open_directory(&mut self) -> Result<(), Fatal> {
        let (disk, dir) = (&self.disk.clone(), &self.dir.clone());
        if self.file.is_some() {
            self.place = stored(place_file::read(disk, dir).await.map_err(StorageError::from))?;
        }
        let opened = match log_file::owner(disk, &dir.quorum()).await {
            Ok(Some(member)) => self.open_log(member, self.file.as_ref().is_none_or(|file| file.cluster_id.is_empty())).await,
            other => other.map(drop).map_err(QuorumError::from),
        };
        match (opened, &self.file) {
            (Ok(()), _) => {}
            (Err(QuorumError::Storage(error @ StorageError::Corrupt { .. })), Some(_)) => {
                tracing::error!(%error, "the metadata log cannot be used; this node will copy it from the others");
            }
            (Err(error), _) => return Err(judge_quorum(error)),
        }
        let image = self.node.image();
        // A founder that has lost its log before it had a cluster begins again.
        self.file.take_if(|file| file.cluster_id.is_empty() && self.node.member().is_none());
        if self.file.is_none() && self.node.member().is_some() {
            // It has run alone until now.
            let epoch = image.broker(self.node.peers.identity().get().node_id).map_or(-1, |broker| broker.epoch);
            self.file = Some(NodeFile { cluster_id: image.cluster_id.to_string(), generation: 0, epoch, clean: false });
        } else if self.file.is_none() && !stored(dir.list_partitions(disk).await)?.is_empty() {
            let why = "there are partitions but no metadata log. Restore quorum/ from a copy, or keep them and use a new --data-dir";
            return Err(judge_metadata_log(&StorageError::corrupt(&dir.quorum(), None, why)));
        }
        if let Some(file) = self.file.as_mut().filter(|file| file.cluster_id.is_empty()) {
            file.cluster_id = image.cluster_id.to_string();
        }
        self.introduce();
        let (is_old_copy, has_lost_entries) =
            join(self.is_old_copy(&image), clock::within(ASKED_WITHIN, self.node.has_lost_entries())).await;
        if let Some(original) = self.node.uninvited_by(&image, is_old_copy).await {
            self.node.close_log().await;
            let path = dir.root().display();
            return Err(Fatal::new(format!(
                "{path} is a copy of a node whose cluster still runs, and --join names none of its nodes. To start the copies as a new \
                 cluster, first run `coreline cluster clone --data-dir {path} --name NAME` on each. To take the node's place, add \
                 {original} to --join"
            )));
        }
        if has_lost_entries == Some(true) && self.place != Provenance::Copy {
            self.place = Provenance::Copy;
            if let Err(error) = place_file::mark_copy(disk, dir).await {
                tracing::warn!(%error, "cannot note that the data directory is a copy");
            }
        }
        if planted!(RestartedLogTrusted) {
            self.place = Provenance::Unknown;
        }
        if is_old_copy {
            tracing::warn!("the data directory is an older copy; this node will copy the metadata from the others");
            self.node.close_log().await;
        }
        if let Some(file) = self.file.as_mut().filter(|_| is_old_copy && !(self.place == Provenance::Copy && image.is_cluster())) {
            // The copy may have run alone since, and so have counted epochs that the cluster has never given it.
            file.epoch = 0;
        }
        Ok(())
    }

    /// Waits until it is known whether the closed log of a copy is replaced or needed, and opens it if it is needed.
    async fn wait_as_copy(&self, log: &CopiedLog) -> Result<(), Fatal> {
        let (mut notice, path) = (Notice::new(), place_file::path(&self.dir));
        loop {
            match self.node.judge_copied_log(log).await {
                LogPlan::Replace => {
                    tracing::warn!("the data directory is a copy; this node will copy the metadata from the others");
                    return Ok(());
                }
                LogPlan::Wait(whom) if !matches!(place_file::read(&self.disk, &self.dir).await, Ok(Provenance::Unknown)) => {
                    let how = format!("To go on now, and lose what only absent nodes know, remove {}", path.display());
                    notice
                        .wait(
                            &self.node.lifecycle,
                            &format!("the data directory is a copy and may be out of date: waiting for {whom}. {how}"),
                        )
                        .await;
                }
                LogPlan::Keep | LogPlan::Wait(_) => {
                    tracing::warn!("the data directory is a copy, and the metadata quorum needs it: changes after the copy may be lost");
                    return self.open_log(log.member, false).await.map_err(judge_quorum);
                }
            }
        }
    }

    /// Moves the mark of a clean stop into the node's file. From here on the directory no longer runs alone.
    async fn note_start(&mut self) -> Result<(), Fatal> {
        let (disk, dir) = (&self.disk, &self.dir);
        let clean = stored(dir.take_clean_shutdown(disk).await)?.is_some();
        let Some(file) = &mut self.file else { return Ok(()) };
        file.clean |= clean;
        if !file.clean {
            tracing::warn!("previous shutdown was not clean: recovering from the journals");
        }
        stored(file.write(disk, dir).await)
    }

    /// Asks the others whether they know better, before the log votes. The only voter needs nobody's consent later, so it waits for all.
    async fn is_old_copy(&self, image: &MetadataImage) -> bool {
        let own = self.node.peers.identity().get();
        let Some(member) = self.node.member().filter(|_| !own.cluster_id.is_empty()) else { return false };
        let is_only_voter = member.quorum.status().voters == [[member.quorum.member()].into()];
        let knows_better = async |address: String| {
            let Ok((link, found)) = self.node.ask(&address).await else { return false };
            let has_joined = link.other().cluster_id == own.cluster_id && link.other().member.is_some();
            found.asker_is_old_copy && link.other().generation >= own.generation || is_only_voter && has_joined && !image.is_cluster()
        };
        let asking: FuturesUnordered<_> = self.node.known_addresses().into_iter().map(knows_better).collect();
        let anybody = asking.any(async |knows| knows);
        if is_only_voter { anybody.await } else { clock::within(ASKED_WITHIN, anybody).await.unwrap_or(false) }
    }

    /// Puts what the directory says into the Hello.
    pub(super) fn introduce(&self) {
        self.node.peers.identity().change(|hello| {
            if let Some(meta) = &self.meta {
                (hello.node_id, hello.directory) = (BrokerId::new(meta.node_id), meta.directory_id);
            }
            if let Some(file) = &self.file {
                (hello.cluster_id, hello.generation) = (file.cluster_id.clone(), file.generation);
                hello.broker_epoch = file.epoch;
            }
        });
    }

    /// Formats the directory, or checks that it is this node's.
    pub(super) async fn format(&mut self, id: BrokerId) -> Result<(), Fatal> {
        let wanted = Meta { cluster_id: String::new(), node_id: id.get(), directory_id: self.node.peers.identity().get().directory };
        self.meta = Some(stored(self.dir.open_or_format(&self.disk, &wanted).await)?);
        self.introduce();
        Ok(())
    }

    pub(super) async fn open_log(&self, member: u64, founds: bool) -> Result<(), QuorumError> {
        let node = &self.node;
        assert!(node.member().is_none(), "the metadata log of member {member} is opened while another one is open");
        let id = node.peers.identity().get().node_id;
        let settings = QuorumConfig::new(id, random::number().map_err(|error| QuorumError::Failed(error.to_string()))?);
        let settings = if coreline_dataplane::runtime::simulation::is_running() { settings.shrunk() } else { settings };
        let settings = QuorumConfig { election_timeout_ms: node.config.cluster_election_timeout_ms as u64, ..settings };
        let network = Rc::new(RaftTransport::new(node, Duration::from_millis(settings.election_timeout_ms)));
        let quorum = QuorumHandle::open_member(self.disk.clone(), &self.dir.quorum(), (member, founds), settings, network).await?;
        quorum.allow_elections(self.listens);
        let controller = Controller::of_config(Rc::new(quorum.clone()), &Arc::new(node.config.with_node_id(id)));
        let running = run_controller(controller.clone(), Arc::clone(&node.lifecycle));
        *node.member.borrow_mut() = Some(Rc::new(Member { quorum, controller, running }));
        node.peers.identity().change(|hello| hello.member = Some(member));
        Ok(())
    }

    pub(super) async fn set_log_aside(&self) -> Result<(), Fatal> {
        assert!(self.node.member().is_none(), "the metadata log is moved while it is open");
        stored(member::set_aside(&self.disk, &self.dir.quorum(), &self.dir.root().join(OLD_LOG)).await)
    }

    /// Registers this run of the node, and waits until its metadata have the registration. `damaged` are its replicas that may lack
    /// records; a run may register again to name more. It waits for as long as the cluster cannot be reached.
    ///
    /// # Errors
    /// When the cluster refuses the node for good, or the directory cannot be written.
    pub async fn register(&mut self, mut damaged: Vec<TopicPartition>) -> Result<(), Fatal> {
        // A copy of a stopped node is complete, unless the node has run since. The controller knows that by its epoch.
        if self.place == Provenance::Copy && self.file.as_ref().is_some_and(|file| !file.clean) {
            damaged.push(NodeRegistration::COPY);
        }
        if self.file.is_none() {
            self.find_cluster().await?;
        }
        let (node, new_member, mut notice) = (Rc::clone(&self.node), new_member_id()?, Notice::new());
        let of_address = || u64::from(crc32fast::hash(node.peers.identity().get().address.as_bytes())) | 1 << 62;
        let new_member = if planted!(MemberIdKept) { of_address() } else { new_member };
        let is_first = node.registered_at.replace(u64::MAX) == 0;
        let (id, file, index) = loop {
            let mut admission = self.ask_to_register(new_member, is_first, &damaged).await;
            if node.member().is_some() && node.newest_generation.get() > node.peers.identity().get().generation {
                admission = Admission::NewLog("it is from before `coreline cluster recover`".to_owned());
            }
            match admission {
                Admission::Registered { id, epoch, cluster_id, generation, index } => {
                    break (id, NodeFile { cluster_id, generation, epoch, clean: false }, index);
                }
                Admission::NewLog(why) if is_first => {
                    tracing::warn!("the metadata log is outdated ({why}); this node will copy it from the others");
                    node.close_log().await;
                }
                Admission::Later(why) => notice.wait(&node.lifecycle, &why).await,
                Admission::NewLog(why) | Admission::Refused(why) => return Err(Fatal::new(format!("cannot join the cluster: {why}"))),
            }
        };
        let served_before = is_first && self.file.as_ref().is_some_and(|file| file.epoch >= 0) && node.member().is_none();
        if self.meta.is_none() {
            self.format(id).await?;
        }
        if node.member().is_none() {
            self.set_log_aside().await?;
        }
        stored(file.write(&self.disk, &self.dir).await)?;
        if std::mem::replace(&mut self.place, Provenance::Same) != Provenance::Same
            && let Err(error) = place_file::settle(&self.disk, &self.dir).await
        {
            tracing::warn!(%error, "cannot note where the data directory is; the next start tries again");
        }
        let (epoch, cluster) = (file.epoch, file.cluster_id.clone());
        self.file = Some(file);
        self.introduce();
        if node.member().is_none() {
            self.open_log(new_member, false).await.map_err(judge_quorum)?;
        }
        let own = node.peers.identity().get();
        assert_eq!((own.broker_epoch, own.member), (epoch, node.quorum().map(|log| log.member())), "the Hello names another run or log");
        node.registered_at.set(index);
        if is_first {
            node.spawn(async |node| node.send_heartbeats().await);
        }
        while clock::within(REGISTERED_WITHIN, self.controller().reached(index)).await.is_none() {
            tracing::warn!("waiting for the metadata up to entry {index}; this node has {}", node.image().position.index);
        }
        if served_before && node.image().broker(id).is_some_and(|broker| broker.directory_epochs.first == epoch) {
            tracing::warn!("another data directory was node {id} meanwhile; this data directory takes its place again and catches up");
        }
        tracing::info!(cluster, epoch, "registered as node {id}");
        Ok(())
    }

    async fn ask_to_register(&self, new_member: u64, is_first: bool, damaged: &[TopicPartition]) -> Admission {
        let leader = match self.node.find_leader().await {
            Ok(leader) => leader,
            Err(why) => return Admission::Later(format!("waiting for the cluster: {why}")),
        };
        let own = self.node.peers.identity().get();
        let member = own.member.unwrap_or(new_member);
        let registration = NodeRegistration {
            id: self.meta.as_ref().map(|meta| BrokerId::new(meta.node_id)).or(self.node.config.chosen_node_id()),
            cluster_id: own.cluster_id,
            incarnation: own.incarnation,
            endpoints: self.presence.endpoints.clone(),
            rack: self.node.config.broker_rack.clone(),
            facts: NodeFacts { member, directory: own.directory, boot_id: self.presence.boot_id, address: own.address, shards: own.shards },
            last_epoch: self.file.as_ref().map_or(-1, |file| file.epoch),
            // A run that registers again has lost nothing since its first registration.
            clean: !is_first || self.file.as_ref().is_some_and(|file| file.clean),
            damaged: damaged.to_vec(),
        };
        let call = Call::Register { registration: Box::new(registration), old_log: own.member.map(|_| own.generation) };
        let reply = match leader {
            Leader::Here => Ok(self.node.reply(call, &self.node.peers.identity().get()).await),
            Leader::There(link) => {
                futures_lite::future::or(exchange(&link, &call, REGISTERED_WITHIN), self.until_deposed(link.other().member)).await
            }
        };
        match reply {
            Ok(Reply::Admission(Admission::Later(why))) => Admission::Later(format!("waiting to register: {why}")),
            Ok(Reply::Admission(admission)) => admission,
            Ok(_) => Admission::Later("waiting for the cluster: the leader of the metadata quorum is changing".to_owned()),
            Err(error) => Admission::Later(format!("waiting for the cluster: {error}")),
        }
    }

    /// Stands in for the reply of a leader that has been replaced. It may hang, or be cut off.
    async fn until_deposed(&self, leader: Option<u64>) -> std::io::Result<Reply> {
        loop {
            clock::sleep(REPLY_WITHIN).await;
            match self.node.find_leader().await {
                Ok(Leader::There(link)) if link.other().member == leader => {}
                Ok(_) => return Ok(Reply::NotLeader),
                Err(_) => {}
            }
        }
    }

    /// True if `image` has deleted this partition's topic, and no later entry of this node's log imports it again.
    pub fn is_deleted(&self, image: &MetadataImage, partition: TopicPartition) -> bool {
        image.was_removed(partition.topic)
            && self.topic_entries.get(&partition.topic.0).is_none_or(|entry| entry.index <= image.position.index)
    }

    /// After the registration: true if the cluster has lost the creation of this partition's topic, because a voter has forgotten it.
    pub fn is_forgotten(&self, partition: TopicPartition) -> bool {
        self.topic_entries.get(&partition.topic.0).zip(self.node.quorum()).is_some_and(|(entry, log)| log.has_dropped(*entry))
    }

    /// The node.
    pub fn node(&self) -> &Rc<Node<D>> {
        &self.node
    }

    /// The controller over this node's metadata log.
    ///
    /// # Panics
    /// Before the registration, and after the node is closed.
    pub fn controller(&self) -> Controller {
        self.node.member().expect("a registered node has a metadata log").controller.clone()
    }

    /// The number of nodes that were there when this one was empty; 0 if it was not empty.
    pub fn neighbours(&self) -> usize {
        self.neighbours
    }
}

/// Says why the start waits: after a second, and then every ten.
pub(super) struct Notice(Instant);

impl Notice {
    pub(super) fn new() -> Notice {
        Notice(time::now() + Duration::from_secs(1))
    }

    pub(super) async fn wait(&mut self, lifecycle: &Lifecycle, why: &str) {
        if time::now() >= self.0 {
            self.0 = time::now() + Duration::from_secs(10);
            tracing::info!("{why}");
            lifecycle.report(Event::Waiting(why.to_owned()));
        }
        clock::sleep(TICK).await;
    }
}

/// A member id that no log has had: the logs of nodes that ran alone have their node id, which is smaller.
///
/// # Errors
/// When the system gives no random numbers.
pub(crate) fn new_member_id() -> Result<u64, Fatal> {
    Ok(random::number().map_err(no_randomness)? >> 2 | 1 << 62)
}

pub(super) fn stored<T>(outcome: Result<T, StorageError>) -> Result<T, Fatal> {
    outcome.map_err(|error| judge_storage(&error))
}

pub(crate) fn judge_quorum(error: QuorumError) -> Fatal {
    match error {
        QuorumError::Storage(error) => judge_metadata_log(&error),
        error => Fatal::new(format!("cannot start the metadata quorum: {error}")),
    }
}

/// Runs a controller in a task. Its failure ends the process.
pub(crate) fn run_controller(controller: Controller, lifecycle: Arc<Lifecycle>) -> Task<()> {
    task_queue::spawn(Queue::Net, "metadata", async move {
        if let Err(error) = controller.run().await {
            lifecycle.fail(Fatal::new(format!("controller failed: {error}")));
        }
    })
}
