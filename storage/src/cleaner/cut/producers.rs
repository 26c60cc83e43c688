//! The producers of a log after a cut: each has the epoch and the sequence of its last batch that stays.
//!
//! Most keep one of their remembered batches. The others are searched backwards from the cut, for a bounded number of bytes. A producer
//! that is not found counts as expired: it may continue with any sequence.

use std::collections::BTreeSet;

use coreline_wire::ids::{Offset, Position, ProducerId};

use crate::checkpoint::table::{RecoveryPoint, SavedProducers};
use crate::error::StorageResult;
use crate::io::Disk;
use crate::log::producer_state::ProducerTable;
use crate::log::producers_file::save_producers;
use crate::log::read::locate::Located;
use crate::log::shard_logs::ShardLogs;
use crate::log::write::append_plan::producer_batch;
use crate::log::{LogInner, index_loader, load};

/// Bytes before the cut that are searched at most.
const SEARCH_BYTES_MAX: u64 = 64 << 20;
/// Bytes of the first step back; each further step is as long as all before it.
const STEP_BYTES_MIN: u64 = 32 << 10;

/// The producers of a log that ends at `point`.
pub(super) async fn at<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, point: RecoveryPoint) -> StorageResult<ProducerTable> {
    let before = log.state.borrow().producers.clone();
    if planted!(ProducersNotCut) {
        return Ok(before);
    }
    if !before.can_truncate_back(point.offset) {
        // Markers below the high watermark go, as after an unclean election.
        return load::rebuild_producers(store, log, point.offset).await;
    }
    let mut wanted: BTreeSet<ProducerId> = before.lost_by_cut(point.offset).collect();
    let mut table = before.clone();
    table.truncate_back(point.offset);
    let (mut base, mut to, mut searched) = (point.segment_base, point.position, 0);
    while !wanted.is_empty() && searched < SEARCH_BYTES_MAX {
        if to == 0 {
            let state = log.state.borrow();
            let previous = state.segments.iter().rev().find(|s| s.base_offset < base).filter(|s| s.next_offset <= point.offset);
            let Some(previous) = previous else { break };
            (base, to) = (previous.base_offset, previous.size);
            continue;
        }
        let (mut found, from) = match search(store, log, (base, to), searched.max(STEP_BYTES_MIN) as u32, &wanted).await {
            Err(error) if error.is_unreadable() => break,
            step => step?,
        };
        wanted.retain(|id| !table.restore(*id, &mut found, &before));
        searched += u64::from(to - from);
        to = from;
    }
    Ok(table)
}

/// The wanted producers in about `bytes` before a position of a segment, and the position at which those batches begin.
async fn search<D: Disk>(
    store: &ShardLogs<D>,
    log: &LogInner<D>,
    (base, to): (Offset, u32),
    bytes: u32,
    wanted: &BTreeSet<ProducerId>,
) -> StorageResult<(ProducerTable, u32)> {
    index_loader::ensure(store, log, base).await?;
    let near = Position::from(to.saturating_sub(bytes));
    let from = log.state.borrow().segments.get(base).and_then(|s| s.index.offsets.floor_by_position(near)).map_or(0, |e| e.position);
    let mut found = ProducerTable::default();
    let visit = |batch: &Located| {
        if let Some(header) = batch.header
            && let Some(producer) = producer_batch(&header).filter(|producer| wanted.contains(&producer.producer_id))
        {
            found.apply(&producer, Offset::new(header.base_offset), header.max_timestamp, header.max_timestamp, usize::MAX);
        }
        true
    };
    store.segment(log, base).locate(from, to, visit).await?;
    Ok((found, from))
}

/// Saves the producers of a log that ends at `end`; durable with the next sync of the file system.
pub(super) async fn save<D: Disk>(
    store: &ShardLogs<D>,
    log: &LogInner<D>,
    table: &ProducerTable,
    end: Offset,
) -> StorageResult<SavedProducers> {
    // The snapshot of exactly this offset is right, and a file that the table names is never written again.
    if log.state.borrow().saved.producers.file() == Some(end) {
        return Ok(SavedProducers::File(end));
    }
    save_producers(&store.disk, &log.dir, table, end).await.inspect_err(|error| {
        if !error.is_disk_full() && !error.is_out_of_descriptors() {
            store.poison.set(error);
        }
    })
}
