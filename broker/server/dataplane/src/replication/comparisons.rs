//! Compares the logs that `partition/lifecycle/deletion_hold.rs` holds back with their leaders', and copies what those lack to
//! `lost/tails/`.
//!
//! A replica waits for as long as its partition has no leader or the folder no room. Only a damaged one is missed meanwhile.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::Log;
use coreline_storage::io::Disk;
use coreline_storage::log::KeepError;
use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};

use super::Replicas;
use crate::metadata::PartitionImage;
use crate::partition::replica::only_copy::first_to_keep;
use crate::runtime::clock;
use crate::shard::transaction::relay::{self, Call, Reply};

/// Time between two rounds.
const EVERY: Duration = Duration::from_millis(500);

/// Why a replica has to go on waiting.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("no leader answers")]
    NoLeader,
    #[error("{0}; see log.dir.lost.max.bytes")]
    NotKept(#[from] KeepError),
}

/// Runs until replication ends. A copy that has begun by then is completed.
pub(super) async fn run<D: Disk>(replicas: Rc<Replicas<D>>) {
    let has_work = || !replicas.partitions.to_compare().is_empty();
    let (mut logged, running) = (BTreeSet::new(), Rc::new(RefCell::new(BTreeSet::new())));
    while replicas.unless_stopped(replicas.repairs.comparisons.wait_until(has_work)).await.is_some() {
        let waiting = replicas.partitions.to_compare();
        logged.retain(|id| waiting.binary_search(id).is_ok());
        // A copy of an earlier round may still wait for a disk that hangs.
        for id in waiting.into_iter().filter(|id| running.borrow_mut().insert(*id)) {
            let (own, running) = (Rc::clone(&replicas), Rc::clone(&running));
            let work = async move {
                let kept = keep_only_copy(&own, id).await;
                running.borrow_mut().remove(&id);
                kept
            };
            match replicas.partitions.unless_a_disk_hangs("replica_moves", work).await {
                Some(Ok(())) => {
                    replicas.partitions.end_comparison(id);
                    replicas.repairs.moves.wake();
                }
                Some(Err(why)) if logged.insert(id) => {
                    tracing::warn!(partition = %id, %why, "a replica is not emptied yet: it may have the only copy of records");
                }
                Some(Err(_)) | None => {}
            }
        }
        if replicas.unless_stopped(clock::sleep(EVERY)).await.is_none() {
            return;
        }
    }
}

async fn keep_only_copy<D: Disk>(replicas: &Replicas<D>, id: TopicPartition) -> Result<(), Obstacle> {
    let image = replicas.partitions.image();
    let bytes_max = replicas.shard.config.log_dir_lost_max_bytes.unsigned_abs();
    let Some(topic) = image.topic(id.topic).filter(|_| bytes_max > 0) else { return Ok(()) };
    let Some((log, partition)) = replicas.partitions.stores().log(id).zip(topic.partition(id.partition)) else { return Ok(()) };
    let agreed = match partition.leader != replicas.shard.node_id() {
        true => replicas.unless_stopped(agrees_up_to(replicas, &log, id, partition)).await.flatten().ok_or(Obstacle::NoLeader)?,
        false => Offset::ZERO,
    };
    if let Some(from) = first_to_keep(&log, agreed, partition.unclean_epoch > log.latest_epoch()) {
        let file = log.keep_tail(image.public_name(topic), from, bytes_max).await?;
        tracing::warn!(
            partition = %id, topic = %topic.name, %from, to = %log.log_end_offset().previous(),
            "the leader lacks these records, which may have been acknowledged: they stay in {}, which `coreline log lost` reads", file.display()
        );
    }
    Ok(())
}

/// The offset at which a follower would cut this log (KIP-279); `None` if the leader does not tell.
async fn agrees_up_to<D: Disk>(replicas: &Replicas<D>, log: &Log<D>, id: TopicPartition, partition: &PartitionImage) -> Option<Offset> {
    if partition.leader == BrokerId::NONE {
        return None;
    }
    let mut asked = log.latest_epoch();
    loop {
        let call = Call::EpochEnd { partition: id, current: partition.leader_epoch, asked };
        let Reply::EpochEnd(Some((common, leader_end))) = relay::call(&replicas.shard, partition.leader, call).await? else { return None };
        if common == LeaderEpoch::NONE {
            return Some(Offset::ZERO);
        }
        let (own, own_end) = log.epoch_end_offset(common, partition.leader_epoch);
        if own >= common.min(asked) {
            return Some(own_end.min(leader_end));
        }
        asked = own;
    }
}
