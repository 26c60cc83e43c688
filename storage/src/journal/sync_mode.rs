//! Chooses how a journal makes its frames durable if the configuration does not, from the device's properties and a measurement of both
//! modes.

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
    let mode = choose(one_request, dsync, flush);
    let times = if mode == SyncMode::Dsync { dsync_times } else { flush_times };
    times.iter().for_each(|time| costs.durable.push(time.as_nanos() as u64));
    let (dsync_us, flush_us) = (dsync.as_micros() as u64, flush.as_micros() as u64);
    tracing::info!(dsync_us, flush_us, ?one_request, ?mode, "journal sync mode chosen");
    Ok(mode)
}

/// Chooses the mode with the lower median.
///
/// On a device without FUA but with a volatile cache, a durable write is followed by a flush of its own. The kernel runs that flush on the
/// submitting thread or on a worker of the CPU that took the interrupt, where it waits for whatever else runs there. The shared flush waits
/// for neither, so it wins a tie there.
fn choose(one_request: Option<bool>, dsync: Duration, flush: Duration) -> SyncMode {
    if dsync < flush || dsync == flush && one_request != Some(false) { SyncMode::Dsync } else { SyncMode::Flush }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_faster_is_chosen_and_on_a_tie_the_flush_where_both_flush() {
        let us = Duration::from_micros;
        for one_request in [None, Some(true)] {
            assert_eq!(choose(one_request, us(100), us(150)), SyncMode::Dsync);
            assert_eq!(choose(one_request, us(100), us(100)), SyncMode::Dsync, "one request instead of two");
            assert_eq!(choose(one_request, us(150), us(100)), SyncMode::Flush);
        }
        assert_eq!(choose(Some(false), us(100), us(100)), SyncMode::Flush);
        assert_eq!(choose(Some(false), us(100), us(150)), SyncMode::Dsync);
        assert_eq!(choose(Some(false), us(100), us(199)), SyncMode::Dsync);
        assert_eq!(choose(Some(false), us(100), us(200)), SyncMode::Dsync);
    }
}
