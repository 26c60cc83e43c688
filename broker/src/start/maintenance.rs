//! Periodic tasks of a shard: forget idle producers and removed partitions, close the logs of deleted topics, open partitions that
//! lacked disk space, and watch the clock.

use std::rc::Rc;
use std::time::Duration;

use coreline_dataplane::metrics::Counter;
use coreline_dataplane::partition::PartitionManager;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::task_queue::{self, Queue, Task};
use coreline_dataplane::time;
use coreline_storage::io::Disk;
use futures_util::future::{OptionFuture, join, join5};

/// How often idle producers are expired: at most this long after `producer.id.expiration.ms`.
const PRODUCERS_EVERY: Duration = Duration::from_secs(60);
/// The notes of removed partitions are dropped when there are so many, since that takes checkpoints.
const REMOVED_KEPT: usize = 1024;
/// How often disk space is checked.
const ROOM_EVERY: Duration = Duration::from_secs(5);
/// Time between two attempts to close the logs of deleted topics.
const RESTING_EVERY: Duration = Duration::from_secs(1);
/// So many closed logs free about a megabyte, which then returns to the system.
const CLOSED_PER_RELEASE: usize = 256;

/// Starts the tasks; cancel the returned task to end them.
pub fn start<D: Disk>(partitions: &Rc<PartitionManager<D>>, watches_clock: bool) -> Task<()> {
    let partitions = Rc::clone(partitions);
    task_queue::spawn(Queue::Background, "maintenance", async move {
        let watching = OptionFuture::from(watches_clock.then(super::clock_watch::follow));
        join5(
            forget_producers(&partitions),
            forget_removed(&partitions),
            join(close_resting(&partitions), partitions.make_cuts()),
            open_partitions(&partitions),
            watching,
        )
        .await;
    })
}

async fn forget_producers<D: Disk>(partitions: &PartitionManager<D>) {
    loop {
        clock::sleep(PRODUCERS_EVERY).await;
        let now_ms = time::now_ms();
        let mut walk = partitions.walk();
        while let Some(partition) = walk.next().await {
            partition.expire_producers(time::passed_ms());
            let forgotten = partition.log.forget_surplus_producers(now_ms);
            partitions.metrics().add(Counter::ProducersForgotten, forgotten as u64);
        }
    }
}

async fn forget_removed<D: Disk>(partitions: &PartitionManager<D>) {
    loop {
        clock::sleep(PRODUCERS_EVERY).await;
        if let Err(error) = partitions.stores().drop_remains(REMOVED_KEPT).await {
            tracing::warn!(%error, "cannot drop the notes of removed partitions yet");
        }
    }
}

async fn close_resting<D: Disk>(partitions: &PartitionManager<D>) {
    let mut closed = 0;
    loop {
        partitions.wait_for_logs_to_close().await;
        clock::sleep(RESTING_EVERY).await;
        closed += partitions.stores().close_resting().await;
        // The nodes of a simulation share one heap.
        if closed >= CLOSED_PER_RELEASE
            && !partitions.stores().has_logs_to_close()
            && !coreline_dataplane::runtime::simulation::is_running()
        {
            closed = 0;
            coreline_dataplane::sys::give_back_memory();
        }
    }
}

async fn open_partitions<D: Disk>(partitions: &PartitionManager<D>) {
    loop {
        clock::sleep(ROOM_EVERY).await;
        if let Err(error) = partitions.open_roomless().await {
            tracing::error!(%error, "cannot open partitions");
        }
    }
}
