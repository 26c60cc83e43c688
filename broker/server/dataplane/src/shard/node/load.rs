//! Gathers the node's load report for the controller's balancer, and passes its moves between disks to the owner shards.

use std::time::Duration;

use coreline_balancer::{Ask, DiskLoad, LoadReport, REQUEST_WORK, ShardLoad, Status};
use coreline_storage::disks::{Trouble, Volume};
use coreline_storage::io::DiskSpace;
use coreline_wire::TopicPartition;
use futures_util::future::join_all;

use super::health;
use crate::config::balance::BalanceMode;
use crate::error::Fatal;
use crate::partition::lifecycle::shard_move::PassingStep;
use crate::runtime::{busy, clock, simulation};
use crate::shard::{Shard, ShardReply, ShardRequest};
use crate::time;

/// Time for the answer of a shard.
const SHARD_WITHIN: Duration = Duration::from_secs(2);
/// Tasks take no time in a simulation, so there a request counts as this long.
const SIMULATED_REQUEST_US: u64 = 10_000;

/// One shard's part of the report.
pub(in crate::shard) async fn of_shard(shard: &Shard, ask: Ask) -> ShardLoad {
    let replicas = if ask == Ask::Replicas { shard.partitions.loads().await } else { Vec::new() };
    let busy_us = match simulation::is_running() {
        true => shard.partitions.loads().await.iter().map(|replica| replica.work).sum::<u64>() * SIMULATED_REQUEST_US / REQUEST_WORK,
        false => busy::totals().0.as_micros() as u64,
    };
    ShardLoad { at_us: time::monotonic_us(), busy_us, carries_data: shard.layout.carries_data(shard.id), replicas }
}

/// The report of the node; `None` if a shard does not respond.
pub async fn of_node(shard: &Shard, ask: Ask) -> Option<LoadReport> {
    let of_shard = async |id| match clock::within(SHARD_WITHIN, shard.mesh.call(id, ShardRequest::Load(ask))).await {
        Some(Ok(ShardReply::Load(load))) => Some(load),
        _ => None,
    };
    let shards = join_all(shard.mesh.shards().map(of_shard)).await.into_iter().collect::<Option<_>>()?;
    // The controller takes the sizes of the replicas for bytes on the disks. So what a running copy writes meanwhile must count twice
    // rather than not at all: first the replicas, then what waits in memory, and last the file system.
    let unwritten = Vec::from_iter(shard.disks.volumes().iter().map(|volume| volume.claims.claimed()));
    // Several disks are watched all the time. A look at one that hangs would take one more thread of the pool.
    if !shard.disks.are_several() && health::hung_disk(&shard.config).is_none() {
        shard.partitions.look_at_space().await;
    }
    let reserve = u64::try_from(shard.config.log_dir_free_min_bytes).unwrap_or(0);
    let disks = shard.disks.volumes().iter().zip(unwritten).map(|(volume, unwritten)| of_disk(volume, unwritten, reserve));
    Some(LoadReport { shards, disks: disks.collect() })
}

/// `reserve` is the free space that is set for a disk to refuse records at.
fn of_disk(volume: &Volume, unwritten: u64, reserve: u64) -> DiskLoad {
    let DiskSpace { free, total } = match volume.trouble() {
        Some(Trouble::Hung | Trouble::Offline) => DiskSpace { free: 0, total: 0 },
        Some(Trouble::Full) | None => volume.space(),
    };
    // The marks for copies leave a tenth of a disk free. A reserve of more than half of that does not count as part of the disk.
    let reserve = if reserve > total / 20 { reserve.min(total.saturating_sub(1)) } else { 0 };
    let (free, total) = (free.saturating_sub(unwritten).saturating_sub(reserve), total - reserve);
    DiskLoad { path: volume.dir.absolute(), total_bytes: total, free_bytes: free.min(total), is_cordoned: volume.is_cordoned() }
}

/// Begins to move a replica to a disk, or names the disk for one that is about to come. False if the node refuses.
pub async fn move_log(shard: &Shard, partition: TopicPartition, disk: usize) -> bool {
    let reply = shard.mesh.call(shard.owners.of(partition), ShardRequest::BalanceLog(partition, disk)).await;
    matches!(reply, Ok(ShardReply::LogMoves(true)))
}

/// Takes a step for a log that comes from another shard. False if it has to be repeated.
pub(in crate::shard) async fn receive_log(shard: &Shard, step: PassingStep) -> bool {
    let is_last = matches!(step, PassingStep::Take(_));
    let Err(error) = shard.partitions.receive(step).await else { return true };
    if is_last {
        // As after the same error in a publication.
        shard.lifecycle.fail(Fatal::new(format!("shard {} cannot open a partition that comes from another shard: {error}", shard.id)));
    }
    is_last
}

/// On the metadata shard: what the controller's balancer shows. `None` if the controller does not answer.
pub(in crate::shard) async fn status(shard: &Shard) -> Option<Status> {
    let Some(quorum) = &shard.quorum else {
        let summary = "Nothing is measured or moved, because this node runs alone.".to_owned();
        return Some(Status { mode: BalanceMode::Off.name().to_owned(), summary, ..Status::default() });
    };
    quorum.balance().await
}
