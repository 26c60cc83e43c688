//! Takes the logs that leave a shard to their new shards, by the steps of `storage/src/disks/passing.rs`.
//!
//! A step that fails is repeated, for example until a full disk has room. A step is never cancelled, because it writes checkpoint tables.
//! A stop between two steps leaves the log closed, and the next start finds it in one table or in both.

use std::rc::Rc;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use futures_lite::future::or;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::Replicas;
use crate::partition::lifecycle::shard_move::PassingStep;
use crate::runtime::{ShardId, clock};
use crate::shard::{ShardReply, ShardRequest};
use crate::time;

/// Pause before a step is repeated. It doubles with each failure, up to the second value.
const RETRY: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(500));
/// A step that has failed for this long is logged.
const LOGGED_AFTER: Duration = Duration::from_secs(5);

/// Runs until replication ends, and the steps that have begun are over.
pub(super) async fn run<D: Disk>(replicas: Rc<Replicas<D>>) {
    let (departures, mut running) = (&replicas.partitions.departures, FuturesUnordered::new());
    loop {
        let drive = async {
            while running.next().await.is_some() {}
            std::future::pending().await
        };
        let Some((id, to)) = replicas.unless_stopped(or(departures.next(), drive)).await else { break };
        running.push(pass(Rc::clone(&replicas), id, to));
    }
    if !running.is_empty() {
        replicas.partitions.unless_a_disk_hangs("replica_moves", running.count()).await;
    }
}

/// `None` if replication ends first.
async fn pass<D: Disk>(replicas: Rc<Replicas<D>>, id: TopicPartition, to: ShardId) -> Option<()> {
    let (replicas, partitions, began) = (&*replicas, &replicas.partitions, time::now());
    let ask = async |step: PassingStep| match replicas.shard.mesh.call(to, ShardRequest::PassLog(Box::new(step))).await {
        Ok(ShardReply::LogMoves(true)) => Ok(()),
        _ => Err(format!("shard {to} cannot write its checkpoint")),
    };
    let parcel = repeat(replicas, id, async || partitions.release(id).await.map_err(|error| error.to_string())).await?;
    repeat(replicas, id, async || ask(PassingStep::List(parcel.clone(), partitions.image().position.index)).await).await?;
    repeat(replicas, id, async || partitions.let_go(&parcel).await.map_err(|error| error.to_string())).await?;
    // Only once. It fails only if the process is ending.
    ask(PassingStep::Take(parcel)).await.ok()?;
    partitions.departures.finish();
    let closed_ms = (time::now() - began).as_millis() as u64;
    tracing::info!(partition = %id, from = %replicas.shard.id, %to, closed_ms, "moved the partition to another shard");
    Some(())
}

async fn repeat<D: Disk, T>(replicas: &Replicas<D>, id: TopicPartition, step: impl AsyncFn() -> Result<T, String>) -> Option<T> {
    let (mut pause, mut log_at) = (RETRY.0, Some(time::now() + LOGGED_AFTER));
    loop {
        let error = match step().await {
            Ok(done) => return Some(done),
            Err(error) => error,
        };
        if log_at.take_if(|at| time::now() >= *at).is_some() {
            tracing::warn!(partition = %id, %error, "cannot move the partition to another shard, trying again; it is not served meanwhile");
        }
        replicas.unless_stopped(clock::sleep(pause)).await?;
        pause = (pause * 2).min(RETRY.1);
    }
}
