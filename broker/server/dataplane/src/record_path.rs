//! Starts the work that records pass through, from functions that are compiled in this crate.
//!
//! Generic and `async` code is compiled in the crate that names its types or polls it, at that crate's level of optimization. So start-up,
//! which is generic over the disk and hardly optimized, reaches this work only through the pointers of a [`RecordPath`].

use std::rc::Rc;
use std::sync::Arc;

use coreline_storage::StorageError;
use coreline_storage::io::{DirectDisk, Disk};
use futures_util::future::LocalBoxFuture;

use crate::config::live::LiveConfig;
use crate::error::judge_storage;
use crate::partition::serve::Partitions;
use crate::partition::{PartitionManager, tier};
use crate::peer::Peers;
use crate::replication::Replication;
use crate::runtime::mesh::MeshEnd;
use crate::runtime::task_queue::{self, Queue, Task};
use crate::shard::{Mesh, Shard, ShardReply, ShardRequest, messages};
use crate::spare::BoxedFuture;
use crate::tier::Tiering;

type Manager<D> = Rc<PartitionManager<D>>;
type Tasks = Vec<Task<()>>;

/// The ways into the path of a record, for one kind of disk.
pub struct RecordPath<D: Disk> {
    /// The partitions as requests use them.
    pub for_requests: fn(Manager<D>) -> Rc<dyn Partitions<ShardReply>>,
    /// Starts the journal writers and flushers.
    pub run_stores: fn(&Rc<Shard>, &Manager<D>) -> Tasks,
    /// [`Replication::start`].
    pub replicate: fn(&Rc<Shard>, &Manager<D>, Rc<Peers>) -> Replication,
    /// Starts the work for tiered partitions.
    pub run_tiers: fn(&Manager<D>, &Rc<Tiering>, Rc<LiveConfig>) -> Tasks,
}

impl<D: Disk> RecordPath<D> {
    /// The path for any disk, compiled in the caller's crate.
    pub fn compiled_by_caller() -> RecordPath<D> {
        RecordPath { for_requests: |partitions| partitions, run_stores, replicate: Replication::start, run_tiers: tier::tasks::start }
    }
}

/// The path for the host's disks, compiled here.
#[inline(never)]
pub fn on_host() -> RecordPath<DirectDisk> {
    RecordPath::compiled_by_caller()
}

/// Starts the tasks of this shard's end of the mesh.
#[inline(never)]
pub fn join_mesh(end: MeshEnd<ShardRequest, ShardReply>) -> LocalBoxFuture<'static, Mesh> {
    Box::pin(end.join())
}

/// Answers the messages of other shards from now on.
#[inline(never)]
pub fn answer_mesh(shard: &Rc<Shard>) {
    // The shard owns the mesh, so the mesh must not keep the shard alive.
    let serving = Rc::downgrade(shard);
    shard.mesh.serve(Rc::new(move |request| match serving.upgrade() {
        Some(shard) => messages::serve(shard, request),
        None => BoxedFuture::new(std::future::pending()),
    }));
}

fn run_stores<D: Disk>(shard: &Rc<Shard>, partitions: &Rc<PartitionManager<D>>) -> Vec<Task<()>> {
    let (mut tasks, is_only_disk) = (Vec::new(), !shard.disks.are_several());
    for (disk, store) in partitions.stores().each() {
        let (id, lifecycle, volume) = (shard.id, Arc::clone(&shard.lifecycle), Arc::clone(&shard.disks.volumes()[disk]));
        let fail = move |what: &str, outcome: Result<(), StorageError>| match outcome {
            Err(error) if is_only_disk => lifecycle.fail(judge_storage(&error).of(format!("shard {id}: {what}"))),
            Err(error) => volume.poison.set(error),
            Ok(()) => {}
        };
        let (watched, metrics) = (Rc::downgrade(partitions), Rc::clone(&shard.metrics));
        store.set_on_frame(move |cost| {
            if let Some(partitions) = watched.upgrade() {
                partitions.frame_cost.set(cost);
            }
            metrics.observe_frame(cost);
        });
        let (writing, flushing, failed) = (store.clone(), store.clone(), fail.clone());
        tasks.push(task_queue::spawn(
            Queue::Produce,
            "journal",
            async move { failed("cannot write the journal", writing.run_journal().await) },
        ));
        tasks.push(task_queue::spawn(Queue::Background, "checkpoint", async move {
            fail("cannot write segments", flushing.run_flusher().await)
        }));
    }
    tasks
}
