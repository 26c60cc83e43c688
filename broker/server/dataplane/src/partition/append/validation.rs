//! Validates a batch for its partition: on the shard's thread, on a compute thread, or twice if it names a schema that is new here.
//!
//! Callers: `driver.rs` and `waiting_batch.rs`. `recode.rs` has the rules for the records.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use coreline_storage::AppendError;
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::record::batch::{BatchHeader, Origin, RawBatch, ValidBatch};

use super::recode::{self, ReadHere, Unread};
use super::schema_check::{SchemaCheck, UNSURE};
use super::waiting_batch::Arrival;
use super::{in_log, not_appended};
use crate::partition::messages::{Appender, Produced};
use crate::partition::{Partition, PartitionConfig, PartitionManager};
use crate::runtime::compute;
use crate::time;

/// State of a batch's validation.
pub(in crate::partition) enum Validation {
    Done(ValidBatch),
    /// The rest takes too long for the shard's thread.
    Long(Box<Unread>),
    /// The batch may name a schema that this node has not heard of yet. Its records are kept for a second validation.
    Unsure(Box<(Result<Validation, Produced>, Bytes, Instant)>),
}

/// The partition, if this node leads it, and in the epoch that the appender expects.
#[inline(always)]
pub(in crate::partition) fn leading<D: Disk>(
    partitions: &PartitionManager<D>,
    id: TopicPartition,
    appender: Appender,
) -> Result<Rc<Partition<D>>, Produced> {
    let partition = partitions.get(id);
    let partition = partition.and_then(|partition| partition.check_epoch(appender.leader_epoch()).map(|()| partition));
    partition.map_err(|code| Produced::failed(code, None))
}

/// Begins a validation. One that takes long is left to [`end`].
#[inline]
pub(in crate::partition) fn begin<D: Disk>(
    partitions: &PartitionManager<D>,
    partition: &Partition<D>,
    records: Bytes,
    appender: Appender,
    now_ms: i64,
) -> Result<Validation, Produced> {
    let config = partition.config();
    if config.schemas.is_none() {
        return validate(partition, records, &config, appender, None, now_ms);
    }
    begin_with_schemas(partitions, partition, records, &config, appender, now_ms)
}

#[inline(never)]
fn begin_with_schemas<D: Disk>(
    partitions: &PartitionManager<D>,
    partition: &Partition<D>,
    records: Bytes,
    config: &PartitionConfig,
    appender: Appender,
    now_ms: i64,
) -> Result<Validation, Produced> {
    match validate(partition, records.clone(), config, appender, schema_check(partitions, config, false), now_ms) {
        Ok(Validation::Done(batch)) => Ok(Validation::Done(batch)),
        Err(refused) if refused.error != UNSURE => Err(refused),
        first => Ok(Validation::Unsure(Box::new((first, records, time::now())))),
    }
}

/// Brings a validation to its end.
pub(in crate::partition) async fn end<D: Disk>(
    arrival: Arrival<'_, D>,
    id: TopicPartition,
    validation: Validation,
) -> Result<ValidBatch, Produced> {
    match validation {
        Validation::Unsure(unsure) => Box::pin(settle(arrival, id, *unsure)).await,
        begun => finish(arrival, begun).await,
    }
}

async fn finish<D: Disk>(arrival: Arrival<'_, D>, validation: Validation) -> Result<ValidBatch, Produced> {
    match validation {
        Validation::Done(batch) => Ok(batch),
        Validation::Long(unread) => {
            // Only the wait for a thread has a limit. A batch that takes longer by itself could otherwise never be stored.
            let thread = arrival.deadline().bound(compute::thread_for(arrival.sender.as_client())).await;
            thread.ok_or_else(|| Produced::failed(ErrorCode::RequestTimedOut, None))?.run(move || unread.read()).await
        }
        Validation::Unsure(_) => Err(Produced::failed(UNSURE, None)),
    }
}

fn schema_check<D: Disk>(partitions: &PartitionManager<D>, config: &PartitionConfig, is_current: bool) -> Option<SchemaCheck> {
    config.schemas.map(|rules| SchemaCheck { rules, image: Arc::clone(&partitions.image().schemas), is_current })
}

/// Finishes a validation. After an unknown schema id it catches up with the controller, and validates again.
async fn settle<D: Disk>(
    arrival: Arrival<'_, D>,
    id: TopicPartition,
    (first, records, arrived): (Result<Validation, Produced>, Bytes, Instant),
) -> Result<ValidBatch, Produced> {
    let (partitions, appender) = (arrival.partitions, arrival.options.appender);
    let finish = async |validation: Result<Validation, Produced>| finish(arrival, validation?).await;
    let again = async |is_current: bool| {
        let partition = leading(partitions, id, appender)?;
        let config = partition.config();
        finish(validate(&partition, records.clone(), &config, appender, schema_check(partitions, &config, is_current), time::now_ms()))
            .await
    };
    let is_unsure = |outcome: &Result<ValidBatch, Produced>| outcome.as_ref().is_err_and(|refused| refused.error == UNSURE);
    let mut outcome = finish(first).await;
    // The schema may have come while the batch waited for a thread.
    if is_unsure(&outcome) {
        outcome = again(false).await;
    }
    match partitions.catch_up.get() {
        Some(catch_up) if is_unsure(&outcome) && catch_up(arrived).await => again(true).await,
        _ => outcome,
    }
}

#[inline(always)]
fn validate<D: Disk>(
    partition: &Partition<D>,
    records: Bytes,
    config: &PartitionConfig,
    appender: Appender,
    schemas: Option<SchemaCheck>,
    now_ms: i64,
) -> Result<Validation, Produced> {
    let origin = match appender {
        Appender::Client { zstd_allowed } => Origin::Client { zstd_allowed },
        Appender::Coordinator { .. } => Origin::Broker,
    };
    let (bytes, most) = (records.len(), config.log.max_message_bytes as usize);
    if origin != Origin::Broker && bytes > most && BatchHeader::parse(&records).is_ok_and(|header| header.size_bytes() == bytes) {
        // Refuse it before any other check and before decompression. The log refuses a batch that becomes too large later.
        return Err(not_appended(&AppendError::TooLarge { bytes, bytes_max: most }));
    }
    let batch = RawBatch::new(records).validate(origin).map_err(|error| {
        let refused = Produced::failed(error.error_code(), Some(error.to_string()));
        if error.is_before_log() { refused } else { in_log(partition, refused) }
    })?;
    if origin == Origin::Broker {
        // The topic's settings do not apply to the coordinator's batches, so that groups always work.
        return Ok(Validation::Done(batch));
    }
    if schemas.is_none() && recode::is_plainly_right(&batch, config, now_ms) {
        return Ok(Validation::Done(batch));
    }
    read(partition, batch, config, schemas, now_ms)
}

#[inline(never)]
fn read<D: Disk>(
    partition: &Partition<D>,
    batch: ValidBatch,
    config: &PartitionConfig,
    schemas: Option<SchemaCheck>,
    now_ms: i64,
) -> Result<Validation, Produced> {
    let unread = Unread::new(batch, config, (partition.name(), partition.id.partition), now_ms).with_schemas(schemas);
    match unread.read_here() {
        ReadHere::Read(read) => read.map(Validation::Done).map_err(|refused| in_log(partition, refused)),
        ReadHere::TakesLong(unread) => Ok(Validation::Long(Box::new(unread))),
    }
}
