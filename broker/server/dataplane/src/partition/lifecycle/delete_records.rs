//! DeleteRecords on the owner shard: moves log start offsets durably, but never beyond the high watermark, and waits for the followers.

use std::rc::Rc;
use std::time::{Duration, Instant};

use coreline_storage::io::Disk;
use coreline_storage::{ReadError, StorageError};
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};

use crate::error::storage_error_code;
use crate::partition::messages::RecordsDeleted;
use crate::partition::{Partition, PartitionManager};
use crate::runtime::clock;
use crate::runtime::task_queue::{self, Queue};
use crate::runtime::yield_budget::Pace;
use crate::time;

/// The offset that stands for the high watermark.
const HIGH_WATERMARK: Offset = Offset::NONE;
/// Time between two looks at the followers' log start offsets.
const FOLLOWERS_EVERY: Duration = Duration::from_millis(5);

/// A partition with the first offset to keep.
type Checked<D> = Result<(Rc<Partition<D>>, Offset), ErrorCode>;

/// Moves each partition's log start offset, all with one durable write. The answers have the order of the parts.
pub async fn delete_records<D: Disk>(
    partitions: &PartitionManager<D>,
    parts: &[(TopicPartition, Offset)],
    timeout_ms: i32,
) -> Vec<RecordsDeleted> {
    let deadline = time::now() + Duration::from_millis(timeout_ms.max(0) as u64);
    let (mut pace, mut checked) = (Pace::new(), Vec::with_capacity(parts.len()));
    for &(id, before) in parts {
        pace.step().await;
        checked.push(check(partitions, id, before));
    }
    move_starts(partitions, checked, deadline).await
}

/// The same for parts that are checked.
pub(in crate::partition) async fn move_starts<D: Disk>(
    partitions: &PartitionManager<D>,
    mut checked: Vec<Checked<D>>,
    deadline: Instant,
) -> Vec<RecordsDeleted> {
    crate::partition::tier::expiry::commit_starts(partitions, &mut checked).await;
    let mut pace = Pace::new();
    let moves: Vec<_> = checked.iter().flatten().map(|(partition, before)| (partition.log.clone(), *before)).collect();
    let count = moves.len();
    let store = partitions.stores().clone();
    // This task also completes when the client disconnects; otherwise partly removed files would remain.
    let moving = task_queue::spawn(Queue::Background, "DeleteRecords", async move {
        let moves: Vec<_> = moves.iter().map(|(log, before)| (log, *before)).collect();
        store.delete_records_of_many(&moves).await
    });
    let mut moved = match moving.detach().await.unwrap_or(Err(StorageError::Closed)) {
        Ok(moved) => moved.into_iter(),
        Err(error) => {
            if !matches!(error, StorageError::Closed) {
                tracing::error!(partitions = count, %error, "cannot delete records");
            }
            let code = storage_error_code(&error);
            return checked.iter().map(|checked| failed(checked.as_ref().err().copied().unwrap_or(code))).collect();
        }
    };
    let mut answers = Vec::with_capacity(checked.len());
    for checked in &checked {
        pace.step().await;
        answers.push(match checked {
            Err(code) => failed(*code),
            Ok((partition, before)) => {
                partition.tell_watchers();
                // The next fetch tells the new start, also that of a tier, which the log does not know.
                partition.high_watermark.interrupt();
                answer(partition, *before, moved.next())
            }
        });
    }
    for (checked, answer) in checked.iter().zip(&mut answers) {
        pace.step().await;
        if let (Ok((partition, before)), ErrorCode::None) = (checked, answer.error)
            && let Err(code) = followers_follow(partition, *before, deadline).await
        {
            *answer = failed(code);
        }
    }
    answers
}

/// Waits until every follower that is connected or in sync has deleted the records too.
async fn followers_follow<D: Disk>(partition: &Partition<D>, before: Offset, deadline: Instant) -> Result<(), ErrorCode> {
    while partition.replica_count() > 1
        && !partition.as_leader(|leader| leader.followers_start_at(before)).ok_or(ErrorCode::NotLeaderOrFollower)?
    {
        if time::now() >= deadline {
            return Err(ErrorCode::RequestTimedOut);
        }
        crate::runtime::credits::waits_for_nodes();
        clock::sleep(FOLLOWERS_EVERY).await;
    }
    Ok(())
}

fn failed(error: ErrorCode) -> RecordsDeleted {
    RecordsDeleted { error, low_watermark: Offset::NONE }
}

fn answer<D: Disk>(partition: &Partition<D>, before: Offset, moved: Option<Result<Offset, ReadError>>) -> RecordsDeleted {
    match moved {
        Some(Ok(_)) if partition.tier().is_some() => RecordsDeleted { error: ErrorCode::None, low_watermark: partition.log_start() },
        Some(Ok(low_watermark)) => RecordsDeleted { error: ErrorCode::None, low_watermark },
        Some(Err(ReadError::OffsetOutOfRange { .. })) => failed(ErrorCode::OffsetOutOfRange),
        // The log is changing its disk, or the shard is stopping. The client tries again.
        Some(Err(ReadError::Storage(error @ StorageError::Closed))) => failed(storage_error_code(&error)),
        Some(Err(ReadError::Storage(error))) => {
            tracing::error!(partition = %partition.id, topic = %partition.topic, before = before.get(), %error, "cannot delete records");
            failed(storage_error_code(&error))
        }
        None => failed(ErrorCode::UnknownServerError),
    }
}

/// Checks a part and returns its partition with the first offset to keep.
fn check<D: Disk>(partitions: &PartitionManager<D>, id: TopicPartition, before: Offset) -> Checked<D> {
    let partition = partitions.get(id)?;
    partition.check_epoch(LeaderEpoch::NONE)?;
    let policy = partition.config().log.cleanup_policy;
    if policy.compact && !policy.delete || partition.closed().is_some() {
        return Err(ErrorCode::PolicyViolation);
    }
    let high_watermark = partition.high_watermark.get();
    let before = if before == HIGH_WATERMARK { high_watermark } else { before };
    if before < Offset::ZERO || before > high_watermark { Err(ErrorCode::OffsetOutOfRange) } else { Ok((partition, before)) }
}
