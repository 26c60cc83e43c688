//! Chooses how a journal makes its frames durable if the configuration does not, from a measurement of both modes.

use std::rc::Rc;
use std::time::Duration;

use super::SyncMode;
use super::costs::Costs;
use crate::error::StorageResult;
use crate::io::{Disk, DiskFile, OpenMode, Poison};

/// Measurements per mode.
const PROBE_ROUNDS: usize = 12;

/// Measures both modes on the first block of a file without live content, and chooses one.
pub(super) async fn probe<D: Disk>(disk: &D, plain: &D::File, poison: &Poison, costs: &mut Costs) -> StorageResult<SyncMode> {
    let dsync = disk.open(plain.path(), OpenMode::ReadWriteDsync).await?;
    let block = Rc::new(disk.buffer(disk.alignment()));
    let (mut dsync_times, mut flush_times) = (Vec::new(), Vec::new());
    for _ in 0..PROBE_ROUNDS {
        let start = disk.now();
        poison.guard(dsync.write_at(block.clone(), 0).await)?;
        let middle = disk.now();
        poison.guard(plain.write_at(block.clone(), 0).await)?;
        costs.plain.push(disk.now().saturating_sub(middle).as_nanos() as u64);
        poison.guard(plain.sync().await)?;
        dsync_times.push(middle.saturating_sub(start));
        flush_times.push(disk.now().saturating_sub(middle));
    }
    dsync_times.sort();
    flush_times.sort();
    let (dsync, flush) = (dsync_times[PROBE_ROUNDS / 2], flush_times[PROBE_ROUNDS / 2]);
    let one_request = disk.durable_write_is_one_request();
    let mode = choose(&dsync_times, &flush_times);
    let quickest_us = dsync_times[0].min(flush_times[0]).as_micros() as u64;
    let times = if mode == SyncMode::Dsync { dsync_times } else { flush_times };
    times.iter().for_each(|time| costs.durable.push(time.as_nanos() as u64));
    let (dsync_us, flush_us) = (dsync.as_micros() as u64, flush.as_micros() as u64);
    tracing::info!(dsync_us, flush_us, quickest_us, ?one_request, ?mode, "journal sync mode chosen");
    Ok(mode)
}

/// Chooses durable writes unless they take a third longer, by the median and at their quickest. The times are sorted.
///
/// Without FUA both modes send the device the same two requests, and chance decides which median is lower. But a write and a flush go
/// through a write thread, which costs the broker up to half as much CPU time again. The shards measure at the same time, and
/// a median may mostly be the wait for another shard's flush.
fn choose(dsync: &[Duration], flush: &[Duration]) -> SyncMode {
    let is_slower_at = |rank: usize| dsync[rank] > flush[rank] + flush[rank] / 3;
    if is_slower_at(0) && is_slower_at(dsync.len() / 2) { SyncMode::Flush } else { SyncMode::Dsync }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flushes_are_chosen_only_if_they_are_clearly_faster() {
        let chosen = |dsync_us| choose(&[Duration::from_micros(dsync_us); 3], &[Duration::from_micros(100); 3]);
        assert_eq!([50, 67, 100, 110, 130].map(chosen), [SyncMode::Dsync; 5]);
        assert_eq!([140, 150, 1000].map(chosen), [SyncMode::Flush; 3]);
    }

    #[test]
    fn neither_a_disturbed_median_nor_one_lucky_flush_decides() {
        let chosen =
            |dsync_us: [u64; 3], flush_us: [u64; 3]| choose(&dsync_us.map(Duration::from_micros), &flush_us.map(Duration::from_micros));
        assert_eq!(chosen([100, 300, 300], [100, 100, 300]), SyncMode::Dsync);
        assert_eq!(chosen([200, 200, 200], [100, 200, 200]), SyncMode::Dsync);
    }
}
