//! Closes the stores of a shard, and watches the disks of a node that has several.
//!
//! A disk that fails goes offline with its partitions. The failure of the last one ends the process.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coreline_dataplane::error::{Fatal, judge_storage};
use coreline_dataplane::partition::PartitionManager;
use coreline_dataplane::runtime::task_queue::{self, Queue, Task};
use coreline_dataplane::runtime::{ShardId, clock};
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::node::{disks, health};
use coreline_storage::StorageError;
use coreline_storage::disks::Volume;
use coreline_storage::disks::start::OpenDisks;
use coreline_storage::io::Disk;

use crate::join::join_all;
use crate::quorum::QuorumHandle;

/// Time between two looks at a disk.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// With several disks: has the shard's partitions follow their state, which the metadata shard finds out.
pub(super) fn watch<D: Disk>(shard: &Shard, partitions: &Rc<PartitionManager<D>>, disks: &OpenDisks<D>) -> Option<Task<()>> {
    let (partitions, disks, limit, looks) =
        (Rc::clone(partitions), disks.clone(), health::hung_after(&shard.config), shard.id == ShardId::METADATA);
    let watching = async move {
        let opened = disks.disks.iter().zip(disks.node.volumes()).filter(|_| looks);
        let looking = opened.filter_map(|(disk, volume)| Some(watch_one(disk.as_ref()?, volume, limit)));
        let following = async {
            loop {
                clock::sleep(LOOK_EVERY).await;
                partitions.follow_disks();
            }
        };
        futures_lite::future::zip(join_all(looking), following).await;
    };
    shard.disks.are_several().then(|| task_queue::spawn(Queue::Background, "maintenance", watching))
}

/// With several disks: keeps the metadata log on one that works.
pub(super) fn keep_metadata<D: Disk>(shard: &Shard, quorum: QuorumHandle<D>, disks: &OpenDisks<D>) -> Option<Task<()>> {
    let (lifecycle, disks, limit) = (Arc::clone(&shard.lifecycle), disks.clone(), health::hung_after(&shard.config));
    let keeping = async move {
        quorum.keep_on_working_disk(disks, limit).await;
        lifecycle.fail(Fatal::new("all data directories are offline"));
    };
    shard.disks.are_several().then(|| task_queue::spawn(Queue::Net, "metadata", keeping))
}

async fn watch_one<D: Disk>(disk: &D, volume: &Volume, limit: Duration) {
    // Looks are counted in place of time, because the process may have been paused.
    let unanswered = std::cell::Cell::new(0u32);
    let asking = async {
        loop {
            if let Err(error) = ask(disk, volume).await {
                volume.fail_unless_short(&error);
            }
            unanswered.set(0);
            clock::sleep(LOOK_EVERY).await;
        }
    };
    let judging = async {
        let mut was_silent = false;
        while !volume.poison.is_poisoned() {
            let is_silent = disk.silent_work(limit).is_some() || LOOK_EVERY * unanswered.replace(unanswered.get() + 1) >= limit;
            let (hangs, path) = (std::mem::replace(&mut was_silent, is_silent) && is_silent, volume.dir.root().display());
            match volume.note_hang(hangs) {
                true if hangs => tracing::error!("the disk of {path} does not answer: its partitions take no records until it does"),
                true => tracing::info!("the disk of {path} answers again"),
                false => {}
            }
            clock::sleep(LOOK_EVERY).await;
        }
    };
    futures_lite::future::or(judging, asking).await;
    disks::log_offline(volume);
}

/// Creating a directory that exists writes nothing, but waits on a frozen file system. So an idle disk is noticed too.
async fn ask<D: Disk>(disk: &D, volume: &Volume) -> Result<(), StorageError> {
    volume.note_space(disk.space().await?);
    // This fails if it was unmounted, so that nothing is created in the mount point.
    disk.list_dir(&volume.dir.journals()).await?;
    Ok(disk.create_dir(&volume.dir.journals()).await?)
}

/// Writes and flushes everything, in the phase `Stopping`. One of several disks that cannot is left offline.
pub(super) async fn close<D: Disk>(id: ShardId, partitions: &PartitionManager<D>, running: Vec<Task<()>>) -> Result<(), Fatal> {
    partitions.close();
    let stores = partitions.stores();
    let closing = stores.each().map(async |(disk, store)| match stores.unless_lost(disk, store.shutdown()).await.flatten() {
        Err(error) if stores.node().are_several() => {
            stores.node().volumes()[disk].poison.set(&error);
            Err(error)
        }
        closed => closed,
    });
    let closed = join_all(closing).await.into_iter().reduce(Result::or).unwrap_or(Ok(()));
    for task in running {
        task.cancel().await;
    }
    closed.map_err(|error| judge_storage(&error).of(format!("shard {id}: final flush failed")))
}
