//! The start-up steps of the metadata shard: the quorum, the controller, the registration of this broker, and the recovery of the store,
//! which needs the list of partitions. This is the start of a node that runs alone; `node.rs` has that of a node of a cluster.

use std::rc::Rc;
use std::sync::{Arc, Mutex};

use coreline_controller::deletion::{DeletionRequest, Ending};
use coreline_controller::deletion_due::Reason;
use coreline_dataplane::error::{Fatal, judge_recovery, judge_storage, no_randomness, unknown_partition};
use coreline_dataplane::runtime::task_queue::Task;
use coreline_dataplane::shard::lifecycle::Lifecycle;
use coreline_dataplane::{random, time};
use coreline_metadata::config::{Config, effective};
use coreline_metadata::{Endpoint, MetadataImage};
use coreline_storage::data_dir::DataDir;
use coreline_storage::disks::start::{Inventory, OpenDisks};
use coreline_storage::io::Disk;
use coreline_storage::{RecoveryReport, StorageError};
use coreline_wire::TopicPartition;

use crate::cluster::Node;
use crate::cluster::join::register::{NodeStartup, judge_quorum, run_controller};
use crate::controller::driver::Controller;
use crate::controller::{BrokerRegistration, ControllerClient, ControllerRequest};
use crate::quorum::{QuorumConfig, QuorumHandle, relocation};

/// Refuses a `--cluster-id` that is not this cluster's.
pub(super) fn check_founding_id(config: &Config, image: &MetadataImage) -> Result<(), Fatal> {
    let Some(wanted) = config.cluster_founding_id.as_ref().filter(|id| ***id != *image.cluster_id) else { return Ok(()) };
    let (id, how) = (&image.cluster_id, "omit --cluster-id, or found a new cluster with it on empty data directories");
    Err(Fatal::new(format!("this node's cluster has the id {id}, which cannot become {wanted}: {how}")))
}

/// What shard 0 found out for all.
#[derive(Debug)]
pub(super) struct Boot {
    /// The configuration with this node's id.
    pub(super) config: Arc<Config>,
    /// The metadata of the last run, with this run's registration.
    pub(super) image: Arc<MetadataImage>,
    /// What recovery found in the data directories.
    pub(super) inventory: Inventory,
    /// Partitions that are deleted in the metadata log but whose files still exist.
    pub(super) removed: Vec<TopicPartition>,
    /// Random id of the data directory.
    pub(super) directory_id: [u8; 16],
    /// In a cluster: the partitions that the shards could not open, complete in the phase `Meshed`.
    pub(super) damaged: Mutex<Vec<TopicPartition>>,
}

/// The running quorum and controller.
pub(super) enum Metadata<D: Disk> {
    /// The controller of a node that runs alone, the task that serves its requests, and its log.
    Alone(Controller, Task<()>, QuorumHandle<D>),
    Cluster(Box<NodeStartup<D>>),
}

impl<D: Disk> Metadata<D> {
    /// The controller over this node's metadata log.
    pub(super) fn controller(&self) -> Controller {
        match self {
            Metadata::Alone(controller, ..) => controller.clone(),
            Metadata::Cluster(joined) => joined.controller(),
        }
    }

    /// The metadata log, if it is open.
    pub(super) fn log(&self) -> Option<QuorumHandle<D>> {
        match self {
            Metadata::Alone(.., quorum) => Some(quorum.clone()),
            Metadata::Cluster(joined) => joined.node().quorum(),
        }
    }

    /// The way to the controller that decides.
    pub(super) fn client(&self) -> ControllerClient {
        match self.node() {
            Some(node) => ControllerClient::new(Rc::clone(node) as _),
            None => self.controller().client(),
        }
    }

    /// This node, if it is one of a cluster.
    pub(super) fn node(&self) -> Option<&Rc<Node<D>>> {
        match self {
            Metadata::Alone(..) => None,
            Metadata::Cluster(joined) => Some(joined.node()),
        }
    }

    /// Stops the controller and the quorum; everything they acknowledged is on disk.
    pub(super) async fn close(self) {
        match self {
            Metadata::Alone(controller, running, _) => {
                controller.shutdown().await;
                running.cancel().await;
            }
            Metadata::Cluster(joined) => joined.node().close().await,
        }
    }
}

/// Opens the quorum, registers this broker with its endpoints, recovers the store of the whole process. The first directory
/// comes with whether it was formatted just now, and with its id. `freed` are deleted topics whose files are gone.
pub(super) async fn open<D: Disk>(
    config: &Arc<Config>,
    disks: &OpenDisks<D>,
    (formatted, directory_id): (bool, [u8; 16]),
    (endpoints, freed): (Vec<Endpoint>, &[coreline_wire::TopicId]),
    lifecycle: Arc<Lifecycle>,
) -> Result<(Boot, Metadata<D>), Fatal> {
    let (disk, dir) = disks.first();
    let salt = random::number().map_err(no_randomness)?;
    relocation::discard_old_logs(disks).await.map_err(|error| Fatal::new(error.to_string()))?;
    let partitions = dir.list_partitions(disk).await.map_err(|error| judge_quorum(error.into()))?;
    let unknown = |tp: &TopicPartition| unknown_partition(&dir.partition(*tp));
    let settings = QuorumConfig { founded: partitions.first().map(unknown), ..QuorumConfig::new(config.broker_id(), salt) };
    let quorum = QuorumHandle::start(disk.clone(), &dir.quorum(), settings).await.map_err(judge_quorum)?;
    let whole_history = quorum.has_whole_history();
    let controller = Controller::of_config(Rc::new(quorum.clone()), config);
    if controller.image().is_cluster() {
        return Err(belongs_to_cluster(dir));
    }
    let running = run_controller(controller.clone(), lifecycle);
    // Before the registration, which replaces the listeners of the last run.
    super::authorization::settle(config, None, &controller.image(), controller.client()).await?;
    let mut incarnation = [0; 16];
    random::fill(&mut incarnation).map_err(no_randomness)?;
    let registration = BrokerRegistration { id: config.broker_id(), incarnation, endpoints, rack: config.broker_rack.clone() };
    let registered = controller.client().submit(ControllerRequest::RegisterBroker(registration)).await;
    registered.map_err(|error| Fatal::new(format!("cannot register this broker in the metadata: {error}")))?;
    // Before the recovery, which would put their last records aside.
    let before = controller.image();
    for topic in freed.iter().filter_map(|id| before.deleted_topic(*id)) {
        let ending = before.note_of(topic).map(|note| Ending { hidden_name: topic.name.to_string(), position: note.position });
        let ended = controller.client().submit(ControllerRequest::Deletion(DeletionRequest::End(Vec::from_iter(ending)))).await;
        ended.map_err(|error| Fatal::new(format!("cannot remove a deleted topic from the metadata: {error}")))?;
        coreline_dataplane::shard::topic::deletion::log_removal(&topic.name, Reason::Space);
    }
    controller.wait_for_room();

    let image = controller.first_image();
    for note in effective::stored_notes(config, &image) {
        tracing::warn!("{note}");
    }
    let lives = image.lives();
    let recovered = match formatted {
        true => coreline_storage::begin_empty(disk, dir).await.map(|_| Inventory::default()),
        false => disks.recover_lives(&|id| image.contains(id), &lives, time::now_ms()).await,
    };
    let mut inventory = recovered.map_err(|error| judge_recovery(&error, &dir.topics()))?;
    let mut lost = inventory.disown(&lives);
    lost.extend(disks.account_for(&mut inventory, image.all_partitions().map(|(id, _)| id)));
    log_loss(&Vec::from_iter(lost));
    let (report, path) = (&inventory.report, |tp: &TopicPartition| disks.node.volumes()[inventory.homes[tp]].dir.partition(*tp));
    // Check this before a journal is opened with a new generation: its records of such a partition are kept until the metadata are
    // restored.
    let knows_all = whole_history && image.knows_all_removed();
    let is_deleted = |tp: &TopicPartition| image.was_removed(tp.topic) || image.imports.reborn.contains_key(&tp.topic);
    if let Some(partition) = report.forgotten.iter().find(|tp| knows_all && !is_deleted(tp)) {
        return Err(judge_quorum(StorageError::corrupt(&dir.quorum(), None, unknown_partition(&path(partition))).into()));
    }
    log_recovery(report);
    let (removed, strange): (Vec<_>, Vec<_>) = report.unknown.iter().copied().partition(|id| image.was_removed(id.topic));
    if !removed.is_empty() {
        tracing::info!(partitions = removed.len(), "resuming the removal of deleted partitions");
    }
    for partition in &strange {
        // Files are removed only if the metadata log has the deletion, since this might be the wrong metadata log.
        tracing::warn!(%partition, path = %path(partition).display(), "kept the files of a partition that is not in the metadata; if its topic was deleted, remove the directory");
    }
    check_founding_id(config, &image)?;
    disks.clear_earlier_lives(&image.noted_lives()).await.map_err(|error| judge_storage(&error))?;
    disks.enrol(time::now_ms()).await.map_err(|error| judge_storage(&error))?;
    let boot = Boot { config: Arc::clone(config), image, inventory, removed, directory_id, damaged: Mutex::default() };
    Ok((boot, Metadata::Alone(controller, running, quorum)))
}

pub(super) fn log_loss(lost: &[TopicPartition]) {
    if !lost.is_empty() {
        tracing::warn!(partitions = lost.len(), "replicas of a data directory that was given up or restored begin empty");
    }
}

pub(super) fn log_recovery(report: &RecoveryReport) {
    for note in &report.notes {
        tracing::warn!("recovery: {note}");
    }
    tracing::info!(
        partitions = report.partitions,
        entries = report.entries_redone,
        bytes = report.bytes_redone,
        "recovered from the journals"
    );
}

/// The refusal to serve alone: the other nodes go on with the same partitions.
pub(super) fn belongs_to_cluster(dir: &DataDir) -> Fatal {
    Fatal::new(format!("{} belongs to a cluster: start this node with --join and the addresses of its nodes", dir.root().display()))
}
