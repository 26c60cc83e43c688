//! The start-up steps of the metadata shard on a node of a cluster: the journals are recovered first, then the node registers.
//!
//! Nodes therefore come back from a common power cut side by side. The local metadata may be old at that time, so recovery keeps the
//! records of every topic that is not known as deleted; the metadata decide what stays when they have caught up.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use coreline_dataplane::error::{Fatal, advise_in_cluster, judge_recovery, judge_storage};
use coreline_dataplane::peer::Peers;
use coreline_dataplane::time;
use coreline_metadata::MetadataImage;
use coreline_metadata::config::effective;
use coreline_metadata::planted::planted;
use coreline_storage::data_dir::DataDir;
use coreline_storage::disks::start::{Inventory, OpenDisks};
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;

use super::core::Process;
use super::metadata::{Boot, log_loss, log_recovery};
use crate::cluster::further_dirs;
use crate::cluster::join::register::{NodeStartup, Presence};
use crate::controller::ControllerClient;

/// Recovers the store of the whole process and registers the node.
pub(super) async fn open<D: Disk>(process: &Process, peers: &Rc<Peers>, disks: &OpenDisks<D>) -> Result<(Boot, NodeStartup<D>), Fatal> {
    let (disk, dir) = disks.first();
    let presence = Presence { endpoints: process.endpoints.clone(), boot_id: process.boot_id };
    let mut startup = NodeStartup::open((&process.config, &process.lifecycle), Rc::clone(peers), (disk, dir), presence).await?;
    let not_recovered = |error| advise_in_cluster(&error, judge_recovery(&error, &dir.topics()), true);
    let old = startup.local_image();
    let mut inventory = match &old {
        Some(old) => {
            let recovered = disks.recover_lives(&|id| !startup.is_deleted(old, id), &old.lives(), time::now_ms()).await;
            recovered.inspect(|found| log_recovery(&found.report))
        }
        None => further_dirs::empty(disks).await.map(|()| Inventory::default()),
    }
    .map_err(not_recovered)?;
    startup.note_memory_loss(inventory.report.memory_loss);
    let generation_before = peers.identity().get().generation;
    startup.register(inventory.suspect.iter().copied().collect()).await?;
    // At once, because this registration may be the one that ends an upgrade.
    let registered = startup.controller().image();
    if old.is_none() {
        coreline_storage::begin_empty(disk, dir).await.map_err(not_recovered)?;
    }
    let leader = ControllerClient::new(Rc::clone(startup.node()) as _);
    super::authorization::settle(&process.config, old.as_deref(), &registered, leader).await?;
    startup.node().learn_the_time().await;
    // Only now are all replicas of this node known.
    let (id, newest) = (peers.identity().get().node_id, startup.controller().image());
    let lives = newest.lives();
    let noted_lives = newest.noted_lives();
    let emptied = inventory.disown(&lives);
    let mut lost = disks.account_for(&mut inventory, newest.all_partitions().filter(|(_, p)| p.replicas.contains(&id)).map(|(tp, _)| tp));
    lost.retain(|partition| !emptied.contains(partition));
    lost.extend(emptied);
    log_loss(&lost);
    let of_earlier_life = fence_earlier_lives(&mut startup, disks, &mut inventory);
    lost.extend(&of_earlier_life);
    if !lost.is_empty() {
        startup.register(lost).await?;
    }
    disks.clear_earlier_lives(&noted_lives).await.map_err(|error| judge_storage(&error))?;
    disks.enrol(time::now_ms()).await.map_err(|error| judge_storage(&error))?;
    let (own, controller) = (peers.identity().get(), startup.controller());
    controller.wait_for_room();
    let (image, config) = (controller.first_image(), Arc::new(process.config.with_node_id(own.node_id)));
    for note in effective::stored_notes(&config, &image) {
        tracing::warn!("{note}");
    }
    let mut removed = Vec::new();
    for (&partition, &home) in &inventory.homes {
        let Some((_, disk, dir)) = disks.online().find(|(index, ..)| *index == home) else { continue };
        match fate(&image, own.node_id, partition, (generation_before, own.generation)) {
            Fate::Open if of_earlier_life.contains(&partition) => removed.push(partition),
            Fate::Open => {}
            Fate::Remove => {
                if startup.is_forgotten(partition) {
                    rescue(disk, dir, partition).await.map_err(|error| judge_storage(&error))?;
                }
                removed.push(partition);
            }
            Fate::Keep => {
                let path = dir.partition(partition);
                tracing::warn!(%partition, path = %path.display(), "kept the files of a partition that the recovered metadata do not place here");
            }
        }
    }
    if !removed.is_empty() {
        tracing::info!(partitions = removed.len(), "removing partitions that were deleted or moved away");
    }
    super::metadata::check_founding_id(&config, &image)?;
    Ok((Boot { config, image, inventory, removed, directory_id: own.directory, damaged: Default::default() }, startup))
}

/// Returns the partitions whose topic was deleted and made again under its id while the data directory was away.
fn fence_earlier_lives<D: Disk>(startup: &mut NodeStartup<D>, disks: &OpenDisks<D>, inventory: &mut Inventory) -> BTreeSet<TopicPartition> {
    let Some((lives, log)) = startup.lives.take().zip(startup.node().quorum()) else { return BTreeSet::new() };
    let ended = if planted!(OldLogsKept) { BTreeSet::new() } else { lives.ended(&log) };
    // A metadata log that is older than a disk says nothing of that disk's logs.
    let is_as_old = |disk: usize| disks.is_outdated(disk) || !disks.is_outdated(0);
    let found = inventory.homes.iter().filter(|(partition, disk)| ended.contains(&partition.topic) && is_as_old(**disk));
    let found = BTreeSet::from_iter(found.map(|(partition, _)| *partition));
    for &partition in &found {
        inventory.fence(partition, "it is of a deleted topic with the same id");
    }
    if !found.is_empty() {
        tracing::warn!(partitions = found.len(), "replicas of topics that were deleted and imported again meanwhile begin anew");
    }
    found
}

/// Moves the files of a partition to `lost/`, where nothing removes them.
async fn rescue<D: Disk>(disk: &D, dir: &DataDir, partition: TopicPartition) -> Result<(), coreline_storage::StorageError> {
    if !dir.list_partitions(disk).await?.contains(&partition) {
        return Ok(());
    }
    let (from, lost) = (dir.partition(partition), dir.root().join("lost"));
    let to = lost.join(from.file_name().unwrap_or_default());
    disk.create_dir(&lost).await?;
    disk.sync_dir(dir.root()).await?;
    disk.rename(&from, &to).await?;
    tracing::error!(
        %partition, path = %to.display(),
        "the cluster has lost a topic: a voter's disk was rolled back while this node was down. The records are kept; `coreline log dump` reads them"
    );
    Ok(disk.sync_dir(&lost).await?)
}

/// What happens to the files of a partition.
#[derive(Debug, PartialEq, Eq)]
enum Fate {
    Open,
    Remove,
    /// They may be what `coreline cluster recover` has lost track of.
    Keep,
}

/// `image` has this run's registration, so it is newer than any that this node has acted on.
fn fate(image: &MetadataImage, node: BrokerId, partition: TopicPartition, (generation_before, generation): (u64, u64)) -> Fate {
    match image.partition(partition) {
        Some(known) if known.replicas.contains(&node) => Fate::Open,
        Some(_) if generation_before == generation => Fate::Remove,
        None if generation == 0 || image.was_removed(partition.topic) => Fate::Remove,
        _ => Fate::Keep,
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::TopicId;

    use super::*;
    use crate::controller::testing::World;

    #[test]
    fn files_go_only_if_metadata_that_know_everything_say_so() {
        let image = World::with_topics(&["t"]).image;
        let known = TopicPartition { topic: image.topic_id("t").expect("created"), partition: 0 };
        let unknown = TopicPartition { topic: TopicId([9; 16]), partition: 0 };
        for (node, partition, generations, expected) in [
            (1, known, (0, 5), Fate::Open),
            (2, known, (5, 5), Fate::Remove),
            (2, known, (0, 5), Fate::Keep),
            (1, unknown, (0, 0), Fate::Remove),
            (1, unknown, (5, 5), Fate::Keep),
        ] {
            assert_eq!(fate(&image, BrokerId::new(node), partition, generations), expected, "{node} {partition} {generations:?}");
        }
    }
}
